// Reads from the history when the keys that are missing now existed, and counts them at the moments worth going back to.
import {Batches} from './bulk.js';
import {replayDeletions} from './deleted_since.js';
import {entryOf} from './listing.js';
import {compactRevision, timesOf} from './times.js';
import {listAt, v3} from './v3.js';

/** @typedef {{key: Uint8Array, value: Uint8Array, created: bigint, mod: bigint, deleted: bigint}} Life of a key; `value` is empty */
/** @typedef {{revision: bigint, ms?: number, count: number}} Moment `count` keys existed at `revision` and are missing now */

/** What every visit to a prefix may cost. An event costs this much besides its value. */
const GLANCE_REVISIONS = 10000n, GLANCE_BYTES = 16 << 20, EVENT_BYTES = 256;
/** The moment after such a pause between deletions is offered too, so that the earlier ones can stay deleted. */
const PAUSE_MS = 10000;

/**
 * Keys with a lease are left out, because a restore skips them.
 * @param {Uint8Array} prefix @param {boolean} isGlance @param {AbortSignal} signal
 * @returns {Promise<{lives?: Life[], compacted: bigint}>} no lives if a glance would cost too much
 */
export async function findMissing(prefix, isGlance, signal) {
  const [{ranges, revision: now, count}, compacted] = await Promise.all([listAt(prefix, 'readable', 0n, signal), compactRevision(signal)]);
  /** @type {Life[]} */
  let ended;
  // A glance looks further back until it finds a quiet stretch, so that it does not begin in the middle of a deletion.
  for (let span = isGlance && count ? GLANCE_REVISIONS : now; ; span *= 2n) {
    const after = now - span > compacted ? now - span : compacted;
    let bytes = 0;
    ended = [];
    await replayDeletions(ranges, after, now, ({mod_revision: revision}, previous) => {
      if (previous && !previous.lease) ended.push({...entryOf({...previous, value: ''}), deleted: BigInt(revision)});
      if (isGlance) bytes += EVENT_BYTES + (previous?.value?.length ?? 0);
      return bytes <= GLANCE_BYTES;
    }, signal);
    if (bytes > GLANCE_BYTES) return {compacted};
    if (after === compacted || ended.every(({deleted}) => deleted > after + span / 2n)) break;
  }
  if (!count) return {lives: ended, compacted};
  /** @type {Life[]} */
  const lives = [];
  await new Batches(v3.batchSize, async (/** @type {Life[]} */ batch) => {
    const present = await v3.readAll(batch.map(({key}) => key), signal);
    lives.push(...batch.filter((_, i) => !present[i]));
    return true;
  }, (_, error) => { throw error; }).run(ended, signal);
  return {lives, compacted};
}

/** Every key has its last value at one of the moments. @param {Life[]} lives @param {AbortSignal} signal @returns {Promise<Moment[]>} newest first */
export async function momentsOf(lives, signal) {
  const byEnd = lives.toSorted((a, b) => Number(b.deleted - a.deleted)), starts = lives.map(({created}) => created).sort((a, b) => Number(b - a));
  const revisions = [...new Set(byEnd.map(({deleted}) => deleted))], made = await timesOf(revisions, signal);
  const times = new Map(revisions.map((revision, i) => [revision, made?.[i]]));
  /** @type {Moment[]} */
  const moments = [];
  let written = 0n, unborn = 0;
  for (const [i, {mod, deleted}] of byEnd.entries()) {
    const later = moments.at(-1), revision = deleted - 1n, ms = times.get(deleted);
    // One moment does for the keys of the later one too, if they had their last values by then.
    if (later && written <= revision && !(later.ms && ms && later.ms - ms > PAUSE_MS)) moments.pop();
    else written = 0n;
    if (mod > written) written = mod;
    while (starts[unborn] > revision) unborn++;
    moments.push({revision, ms, count: i + 1 - unborn});
  }
  return moments;
}
