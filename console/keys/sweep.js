// Deletes the v3 keys of a listing in batches, and spares those that were written after it.
import {call, isExcess} from '../lib/api.js';
import {compare} from '../lib/bytes.js';
import {deleteRun} from './deletions.js';
import {entryOf} from './listing.js';
import {successor, toRequest} from './ranges.js';

/** @typedef {import('./store.js').Entry} Entry */

/** Other clients' writes wait while a batch is applied. */
const BATCH = 2000;
/** The default of max-txn-ops. */
const PARTS = 128;
const TIMEOUT_MS = 60000;

/** @param {Entry[]} entries @param {bigint} revision @returns {Entry[][]} the stretches between the entries that are newer */
function partsOf(entries, revision) {
  /** @type {Entry[][]} */
  const parts = [[]];
  for (const entry of entries) {
    if (entry.mod > revision) parts.push([]);
    else parts[parts.length - 1].push(entry);
  }
  return parts.filter((part) => part.length);
}

/** @param {Entry[]} entries */
const spanOf = (entries) => ({start: entries[0].key, end: successor(entries[entries.length - 1].key)});

/**
 * Batches are read at the current revision, so a compaction does not matter. One transaction deletes the parts of a
 * batch that are no newer than the listing, and fails if a client has written within a part since.
 * @param {import('./listing.js').Listing} listing @param {(deleted: number) => void} onProgress
 * @param {AbortSignal} stop @param {import('./deletions.js').Deletion} deletion
 */
export async function sweep({ranges, revision}, onProgress, stop, deletion) {
  let deleted = 0, limit = BATCH, maxParts = PARTS;
  for (const {start: first, end} of ranges) {
    for (let start = first; !end || compare(start, end) < 0;) {
      const {kvs} = await call('kv/range', {...toRequest({start, end}), limit, keys_only: true}, {timeoutMs: TIMEOUT_MS});
      if (!kvs) break;
      /** @type {Entry[]} */
      const entries = kvs.map(entryOf);
      const parts = partsOf(entries, revision).slice(0, maxParts);
      const batch = parts.length ? parts.flat() : entries;
      const options = {parts: parts.map((part) => toRequest(spanOf(part))), isLeased: batch.every(({lease}) => lease)};
      stop.throwIfAborted();
      const count = parts.length && await deleteRun(deletion, toRequest(spanOf(batch)), 'LESS', revision + 1n, options).catch((error) => {
        if (parts.length === 1 || !isExcess(error)) throw error;
        maxParts = Math.ceil(parts.length / 2);
        return null;
      });
      limit = count === null ? Math.ceil(batch.length / 2) : Math.min(BATCH, 4 * batch.length);
      if (count === null) continue;
      onProgress(deleted += count);
      start = spanOf(batch).end;
    }
  }
}
