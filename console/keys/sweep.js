// Deletes the v3 keys of a listing in batches, and spares those that were written after it.
import {call} from '../lib/api.js';
import {compare} from '../lib/bytes.js';
import {deleteRun} from './deletions.js';
import {entryOf} from './listing.js';
import {successor, toRequest} from './ranges.js';

/** @typedef {import('./store.js').Entry} Entry */

/** Other clients' writes wait while a batch is applied. */
const BATCH = 2000;
const TIMEOUT_MS = 60000;

/**
 * Batches are read at the current revision, so a compaction does not matter. Each is a run of keys that are no
 * newer than the listing, and its transaction fails if a client has written within the run since.
 * @param {import('./listing.js').Listing} listing @param {(deleted: number) => void} onProgress
 * @param {AbortSignal} stop @param {import('./deletions.js').Deletion} deletion
 */
export async function sweep({ranges, revision}, onProgress, stop, deletion) {
  const isNewer = (/** @type {Entry} */ entry) => entry.mod > revision;
  let deleted = 0;
  let limit = BATCH;
  for (const {start: first, end} of ranges) {
    for (let start = first; !end || compare(start, end) < 0;) {
      const {kvs} = await call('kv/range', {...toRequest({start, end}), limit, keys_only: true}, {timeoutMs: TIMEOUT_MS});
      if (!kvs) break;
      /** @type {Entry[]} */
      const entries = kvs.map(entryOf);
      const isSpared = isNewer(entries[0]);
      const boundary = entries.findIndex((entry) => isNewer(entry) !== isSpared);
      const length = boundary < 0 ? entries.length : boundary;
      const run = {start: entries[0].key, end: successor(entries[length - 1].key)};
      stop.throwIfAborted();
      const count = isSpared ? 0 : await deleteRun(deletion, toRequest(run), 'LESS', revision + 1n);
      limit = count === null ? Math.ceil(length / 2) : Math.min(BATCH, 4 * length);
      if (count === null) continue;
      onProgress(deleted += count);
      start = run.end;
    }
  }
}
