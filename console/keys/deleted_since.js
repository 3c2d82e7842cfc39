// The keys that were deleted after a revision. A transaction cannot tell those from keys that have been absent all along.
import {call} from '../lib/api.js';
import {toBase64} from '../lib/bytes.js';
import {toRequest} from './ranges.js';
import {runStream} from './stream.js';

const PROGRESS_MS = 20;

export class DeletedSince {
  /** In base64. @type {Set<string>} */
  #keys = new Set();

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
    if (now <= this.revision) return;
    const watches = this.ranges.map((range) => ({...toRequest(range), start_revision: String(this.revision + 1n), filters: ['NOPUT'], fragment: true}));
    let created = 0;
    const isComplete = await runStream(watches, (result) => {
      if (result.compact_revision) return false;
      for (const {kv} of result.events ?? []) this.#keys.add(kv.key);
      if (result.created) created++;
      const isProgress = created === watches.length && !result.created && !result.events;
      return isProgress && BigInt(result.header.revision) >= now ? true : undefined;
    }, signal, PROGRESS_MS);
    if (!isComplete) throw new Error('The history has been compacted since the preview.');
    this.revision = now;
  }
}
