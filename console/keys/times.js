// When revisions were made, and which revision was current at a time. Only the cluster's clock counts, not the browser's.
import {ApiError, Code, call} from '../lib/api.js';
import {formatTime, localZone, parseRevision, parseTime} from './moment.js';

/** @typedef {{revision: bigint, meaning: string}} Moment with a sentence that says what was understood */

const UNIMPLEMENTED = 12;
/** In one request. */
const REVISIONS_MAX = 10000;

export const NO_TIMES = 'This server does not record the times of revisions.';

/** @param {object} request @param {AbortSignal} [signal] @returns {Promise<any>} null from etcd */
const times = (request, signal) => call('history/times', request, {signal}).catch((error) => {
  if (error instanceof ApiError && (error.code === UNIMPLEMENTED || error.code === Code.NOT_FOUND)) return null;
  throw error;
});

/** @param {any} history a response of `times` @returns {bigint} */
const compactedOf = (history) => history?.compact_revision > 0 ? BigInt(history.compact_revision) : 0n;

/** @param {any} history @returns {string} */
const formatOldest = (history) => formatTime(Math.ceil(history.oldest_ms / 1000) * 1000);

/**
 * Each time is just before the recorded one, so that entering it shows a state without that change.
 * @param {(bigint | string)[]} revisions @param {AbortSignal} [signal]
 * @returns {Promise<number[] | null>} Unix milliseconds, each 0 if it is unknown; null if the server has no times
 */
export async function timesOf(revisions, signal) {
  const made = [];
  for (let start = 0; start < revisions.length; start += REVISIONS_MAX) {
    const asked = revisions.slice(start, start + REVISIONS_MAX), response = await times({revisions: asked.map(String)}, signal);
    if (!response) return null;
    made.push(...asked.map((_, i) => Math.max(0, Number(response.times_ms?.[i] ?? 0) - 1)));
  }
  return made;
}

/** @param {AbortSignal} signal @returns {Promise<bigint>} the oldest revision that can be read; 0 if all can, or the server does not say */
export const compactRevision = async (signal) => compactedOf(await times({}, signal));

/**
 * A compaction discards the times of the versions that it keeps, so those get a bound.
 * @param {bigint[]} revisions @param {AbortSignal} signal @returns {Promise<string[] | null>} as `timesOf`, as texts
 */
export async function describeTimes(revisions, signal) {
  const made = await timesOf(revisions, signal);
  const history = made?.includes(0) ? await times({}, signal) : null;
  return made && made.map((ms, i) => ms ? formatTime(ms)
    : history?.oldest_ms && revisions[i] <= compactedOf(history) ? `Before ${formatOldest(history)}` : 'Time unknown');
}

/** The history has no revision for a time. */
export class UnknownTime extends Error {
  /** @param {string} text @param {any} history a response of `times` */
  constructor(text, history) {
    super(`No revision is known for "${text}". ${history.oldest_ms ? `The history has times from ${formatOldest(history)}.` : 'Enter a revision.'}`);
    this.oldestRevision = compactedOf(history) || 1n;
  }
}

/** @param {number} ms @returns {string} */
const withZoneName = (ms) => formatTime(ms) + (localZone() === 'UTC' ? '' : ` (${localZone()})`);

/** @param {number} ms @param {AbortSignal} signal @returns {Promise<bigint>} 0 if none is known */
const revisionAt = async (ms, signal) => ms > 0 ? BigInt((await times({times_ms: [String(ms)]}, signal))?.revisions?.[0] ?? 0) : 0n;

/** Addresses name only the revision, which does not move as "10m ago" does. @type {(Moment & {ms: number}) | undefined} */
let lastTyped;

/** Throws an error that names the cause. @param {string} text a revision or a time @param {AbortSignal} signal @returns {Promise<Moment>} */
export async function resolveMoment(text, signal) {
  const named = parseRevision(text);
  if (named !== null) {
    const typed = lastTyped;
    // A restored cluster uses the same revisions again.
    if (named === typed?.revision && named === await revisionAt(typed.ms, signal)) return typed;
    const made = await timesOf([named], signal);
    return {revision: named, meaning: !made ? NO_TIMES : made[0] ? `It was made at about ${withZoneName(made[0])}.` : 'Its time is unknown.'};
  }
  const clock = await times({}, signal);
  if (!clock) throw new Error(`${NO_TIMES} Enter a revision.`);
  const ms = parseTime(text, Number(clock.now_ms));
  const revision = await revisionAt(ms, signal);
  if (!revision) throw new UnknownTime(text.trim(), clock);
  lastTyped = {revision, ms, meaning: `It was current at ${withZoneName(ms)}.`};
  return lastTyped;
}
