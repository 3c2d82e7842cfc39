// The keys that were deleted after a revision. A transaction cannot tell those from keys that have been absent all along.
import {call} from '../lib/api.js';
import {toBase64} from '../lib/bytes.js';
import {toRequest} from './ranges.js';
import {runStream} from './stream.js';

const PROGRESS_MS = 20;

/**
 * Reports the deletions after one revision, up to at least another. It continues after what has been compacted.
 * @param {import('./ranges.js').Range[]} ranges @param {bigint} after @param {bigint} until
 * @param {(kv: {key: string, mod_revision: string}) => unknown} onDeleted ends the replay by returning false
 * @param {AbortSignal} signal @returns {Promise<boolean>} whether no revision was missing
 */
export async function replayDeletions(ranges, after, until, onDeleted, signal) {
  if (until <= after) return true;
  const watches = ranges.map((range) => ({...toRequest(range), start_revision: String(after + 1n), filters: ['NOPUT'], fragment: true}));
  let created = 0;
  const compacted = await runStream(watches, (result) => {
    if (result.compact_revision) return BigInt(result.compact_revision);
    for (const {kv} of result.events ?? []) if (onDeleted(kv) === false) return 0n;
    if (result.created) created++;
    const isProgress = created === watches.length && !result.created && !result.events;
    return isProgress && BigInt(result.header.revision) >= until ? 0n : undefined;
  }, signal, PROGRESS_MS);
  if (compacted) await replayDeletions(ranges, compacted - 1n, until, onDeleted, signal);
  return !compacted;
}

export class DeletedSince {
  /** In base64. @type {Set<string>} */
  #keys = new Set();
  /** Some revisions were compacted before they were read. */
  hasGap = false;

  /** @param {import('./ranges.js').Range[]} ranges @param {bigint} revision */
  constructor(ranges, revision) {
    this.ranges = ranges;
    /** Deletions up to here are known, or of no interest. */
    this.revision = revision;
  }

  /** @param {Uint8Array} key @returns {boolean} as of the last `catchUp` */
  has(key) {
    return this.#keys.has(toBase64(key));
  }

  /** @param {AbortSignal} signal */
  async catchUp(signal) {
    const {header} = await call('kv/range', {key: toBase64(this.ranges[0].start), count_only: true}, {signal});
    const now = BigInt(header.revision);
    if (!await replayDeletions(this.ranges, this.revision, now, ({key}) => this.#keys.add(key), signal)) this.hasGap = true;
    this.revision = now;
  }

  /** Marks the writes to such keys as stale. @param {AsyncIterable<import('./store.js').Write[]>} pages @param {AbortSignal} signal */
  async *mark(pages, signal) {
    for await (const writes of pages) {
      if (writes.some(({expected}) => !expected)) await this.catchUp(signal);
      yield writes.map((write) => ({...write, isStale: this.has(write.key)}));
    }
  }
}
