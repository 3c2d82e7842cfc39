// This tab's latest deletions of v3 keys. Each is a list of transactions with a range and a revision, and removed exactly
// the keys that those ranges had one revision earlier, except the newer ones. A transaction is stored before it is sent,
// so that neither a lost response nor a reload of the page loses it.
import {ApiError, call, change} from '../lib/api.js';
import {Listing, isCompacted, isGoneForGood} from './listing.js';
import {fromRequest} from './ranges.js';

/**
 * @typedef {object} Run one transaction; its outcome is unknown without `revision`
 * @property {{key: string, range_end?: string}} range
 * @property {string} newest it deletes the keys of the range that are no newer, all or none
 * @property {boolean} [isLeased] they all have leases, so none can be restored
 * @property {string} [revision]
 * @property {number} [deleted]
 */
/** @typedef {{subject: string, isPrefix: boolean, time: number, tone: import('../lib/dom.js').Tone, text: string, runs: Run[]}} Deletion */

const STORED = `conclave:${location.pathname}:deletions`;
const MAX_DELETIONS = 10;
const TIMEOUT_MS = 60000;

/** Newest last. @type {Deletion[]} */
export const deletions = JSON.parse(sessionStorage.getItem(STORED) ?? '[]');

/** Emits "change" when a deletion has ended or is forgotten. */
export const deletionEvents = new EventTarget();

function store() {
  try {
    sessionStorage.setItem(STORED, JSON.stringify(deletions));
  } catch {
    // The storage is full. An older copy would undo too little after a reload.
    sessionStorage.removeItem(STORED);
  }
}

/** @param {string} subject the key or prefix, as shown @param {boolean} isPrefix @returns {Deletion} */
export const newDeletion = (subject, isPrefix) =>
  ({subject, isPrefix, time: Date.now(), tone: 'warning', text: 'The deletion was interrupted.', runs: []});

/** @param {Deletion} deletion */
export function forget(deletion) {
  if (deletions.includes(deletion)) deletions.splice(deletions.indexOf(deletion), 1);
  store();
  deletionEvents.dispatchEvent(new Event('change'));
}

/** @param {Deletion} deletion @param {Deletion['tone']} tone @param {string} text @returns {boolean} whether there is something to undo */
export function conclude(deletion, tone, text) {
  Object.assign(deletion, {tone, text});
  if (deletion.runs.every(({isLeased}) => isLeased)) forget(deletion);
  deletions.splice(0, deletions.length - MAX_DELETIONS);
  store();
  deletionEvents.dispatchEvent(new Event('change'));
  return deletions.includes(deletion);
}

/**
 * @param {Deletion} deletion @param {Run['range']} range @param {'LESS' | 'EQUAL'} result @param {bigint} revision of the guard
 * @param {{parts?: Run['range'][], isLeased?: boolean}} [options] `parts` is the range without its newer keys
 * @returns {Promise<number | null>} how many keys were deleted, or null if the guard failed
 */
export async function deleteRun(deletion, range, result, revision, {parts = [range], isLeased} = {}) {
  /** @type {Run} */
  const run = {range, isLeased, newest: String(result === 'LESS' ? revision - 1n : revision)};
  if (!deletions.includes(deletion)) deletions.push(deletion);
  deletion.runs.push(run);
  store();
  const {header, succeeded, responses} = await change('kv/txn', {
    compare: parts.map((part) => ({...part, target: 'MOD', result, mod_revision: String(revision)})),
    success: parts.map((part) => ({request_delete_range: part})),
  }, {timeoutMs: TIMEOUT_MS}).catch((error) => {
    if (!(error instanceof ApiError && error.isUncertain)) deletion.runs.pop();
    throw error;
  });
  const deleted = succeeded ? /** @type {any[]} */ (responses).reduce((sum, each) => sum + Number(each.response_delete_range.deleted ?? 0), 0) : null;
  if (deleted) Object.assign(run, {revision: header.revision, deleted});
  else deletion.runs.pop();
  return deleted;
}

/**
 * If the transaction was applied, its revision is the first at which none of the keys that it was meant for is left.
 * @param {Run} run @param {AbortSignal} signal @returns {Promise<bigint | null>}
 */
async function findRevision({range, newest}, signal) {
  /** @param {bigint} revision */
  const read = (revision) => call('kv/range', {...range, revision: String(revision), max_mod_revision: newest, limit: 1, keys_only: true}, {signal});
  const {kvs, header} = await read(0n);
  let [low, high] = [BigInt(newest), BigInt(header.revision)];
  if (kvs) return null;
  while (high - low > 1n) {
    const middle = (low + high) / 2n;
    const isLeft = await read(middle).then((response) => Boolean(response.kvs), (error) => isCompacted(error) || Promise.reject(error));
    if (isLeft) low = middle;
    else high = middle;
  }
  return high;
}

/** @param {Run} run @param {bigint} compacted @returns {boolean} whether its keys can no longer be read */
export const isGone = ({revision}, compacted) => revision !== undefined && BigInt(revision) <= compacted;

/** @param {Run} run @param {AbortSignal} signal @returns {Promise<Listing | null>} its range just before it, if it was applied */
async function listBefore(run, signal) {
  const revision = run.revision ? BigInt(run.revision) : await findRevision(run, signal);
  if (!revision) return null;
  const ranges = [fromRequest(run.range)];
  const [before, after] = await Promise.all([Listing.open(ranges, signal, revision - 1n), Listing.open(ranges, signal, revision)]);
  if (run.revision && before.count - after.count !== run.deleted) {
    throw new Error(`Revision ${revision} is no longer this deletion: the cluster was restored or replaced.`);
  }
  return before.count > after.count ? before : null;
}

/** @param {Deletion} deletion @param {AbortSignal} signal @returns {Promise<import('./restore.js').Earlier>} the keys that it removed */
export async function deletedKeys({runs}, signal) {
  /** A transaction without a response may have been sent again. */
  const parts = new Map();
  let lost = 0;
  for (const run of runs) {
    try {
      const listing = await listBefore(run, signal);
      if (listing) parts.set(run.range.key, {listing, newest: BigInt(run.newest)});
    } catch (error) {
      if (!isGoneForGood(error) || !run.deleted || run === runs.at(-1)) throw error;
      lost += run.deleted;
    }
  }
  return {parts: [...parts.values()], lost};
}
