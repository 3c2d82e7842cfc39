// The keys that were deleted after a revision. A transaction cannot tell those from keys that have been absent all along.
import {call} from '../lib/api.js';
import {toBase64} from '../lib/bytes.js';
import {toRequest} from './ranges.js';
import {runStream} from './stream.js';

const PROGRESS_MS = 20;

/** @typedef {import('./ranges.js').Range} Range */
/** @typedef {(kv: {key: string, mod_revision: string}, previous: any) => unknown} OnDeleted ends the watch by returning false */

/**
 * @param {Range[]} ranges @param {bigint} after @param {boolean} withPrevious @param {OnDeleted} onDeleted
 * @param {(revision: bigint) => unknown} onProgress all deletions up to it are reported; ends the watch by returning false
 * @param {AbortSignal} signal @returns {Promise<bigint>} the revision of a compaction that has canceled the watch, or 0
 */
function watchDeletions(ranges, after, withPrevious, onDeleted, onProgress, signal) {
  const watches = ranges.map((range) => ({...toRequest(range), start_revision: String(after + 1n), filters: ['NOPUT'], prev_kv: withPrevious, fragment: true}));
  let created = 0;
  return runStream(watches, (result) => {
    if (result.compact_revision) return BigInt(result.compact_revision);
    for (const {kv, prev_kv: previous} of result.events ?? []) if (onDeleted(kv, previous) === false) return 0n;
    if (result.created) created++;
    if (created < watches.length || result.events) return undefined;
    return onProgress(result.created ? after : BigInt(result.header.revision)) === false ? 0n : undefined;
  }, signal, PROGRESS_MS);
}

/**
 * Reports the deletions after one revision, up to at least another. It continues after what has been compacted.
 * @param {Range[]} ranges @param {bigint} after @param {bigint} until @param {OnDeleted} onDeleted
 * @param {AbortSignal} signal
 */
export async function replayDeletions(ranges, after, until, onDeleted, signal) {
  if (until <= after) return;
  const compacted = await watchDeletions(ranges, after, true, onDeleted, (revision) => revision < until, signal);
  if (compacted) await replayDeletions(ranges, compacted - 1n, until, onDeleted, signal);
}

/** Its watch stays open during the writes, so that a compaction that they cause takes nothing that it needs. */
export class DeletedSince {
  /** In base64. @type {Set<string>} */
  #keys = new Set();
  /** @type {Promise<void> | undefined} */
  #watch;
  #onProgress = () => {};
  /** Some revisions were compacted before they were read, so any absent key may have been deleted. */
  #hasGap = false;
  /** A creation was left out for that reason. */
  hasSkippedForGap = false;

  /** @param {Range[]} ranges @param {bigint} revision */
  constructor(ranges, revision) {
    this.ranges = ranges;
    /** Deletions up to here are known, or of no interest. */
    this.revision = revision;
  }

  /** @param {AbortSignal} signal */
  async #follow(signal) {
    try {
      await watchDeletions(this.ranges, this.revision, false, ({key}) => this.#keys.add(key), (revision) => {
        if (revision > this.revision) this.revision = revision;
        this.#onProgress();
      }, signal);
      this.#hasGap = true;
    } finally {
      this.#watch = undefined;
    }
  }

  /** @param {AbortSignal} signal also closes the watch */
  async #catchUp(signal) {
    const {header} = await call('kv/range', {key: toBase64(this.ranges[0].start), count_only: true}, {signal});
    while (!this.#hasGap && (!this.#watch || this.revision < BigInt(header.revision))) {
      await Promise.race([this.#watch ??= this.#follow(signal), new Promise((resolve) => this.#onProgress = () => resolve(null))]);
    }
  }

  /** Marks the writes to such keys as stale. @param {AsyncIterable<import('./store.js').Write[]>} pages @param {AbortSignal} signal */
  async *mark(pages, signal) {
    const done = new AbortController();
    try {
      for await (const writes of pages) {
        if (writes.some(({expected}) => !expected)) {
          await this.#catchUp(AbortSignal.any([signal, done.signal]));
          this.hasSkippedForGap = this.#hasGap;
        }
        yield writes.map((write) => ({...write, isStale: (this.#hasGap && !write.expected) || this.#keys.has(toBase64(write.key))}));
      }
    } finally {
      done.abort();
    }
  }
}
