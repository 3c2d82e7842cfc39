// Finds the deletions below a prefix, whoever made them, as `conclavectl history --deletions` does.
import {call} from '../lib/api.js';
import {fromBase64, show, showEnd} from '../lib/bytes.js';
import {dialog} from '../lib/dialog.js';
import {fill, h, isAbort, messageOf, notice, table} from '../lib/dom.js';
import {count, plural} from '../lib/units.js';
import {replayDeletions} from './deleted_since.js';
import {deletions} from './deletions.js';
import {addressIn} from './links.js';
import {formatTime} from './moment.js';
import {compactRevision, timesOf} from './times.js';
import {listAt, v3} from './v3.js';

/** @typedef {{revision: bigint, key: string}} Sample a deleted key, in base64 */
/** @typedef {{first: Sample, last: Sample, count: number, ms?: number}} Found one deletion, in one revision or several */

/** What every visit to a prefix may cost. */
const GLANCE_REVISIONS = 10000n;
const GLANCE_KEYS = 50000;
const GLANCE_CHECKED = 5;
const KEPT = 2000;
const LISTED = 25;
/** Deletions that follow each other this closely count as one. So do batches of this size with other writes between them. */
const JOINED_MS = 1500;
const BATCH_KEYS = 100;

/** Expiring leases must not push a large deletion out. @param {Found[]} all @param {number} n @returns {Found[]} the n newest and the n largest, oldest first */
function notable(all, n) {
  const ordered = all.toSorted((a, b) => Number(a.first.revision - b.first.revision));
  const kept = new Set([...ordered.slice(-n), ...ordered.toSorted((a, b) => a.count - b.count).slice(-n)]);
  return ordered.filter((found) => kept.has(found));
}

/** @param {Found[]} revisions oldest first @param {AbortSignal} signal @returns {Promise<Found[]>} */
async function joinByTime(revisions, signal) {
  const times = (revisions.length && await timesOf(revisions.map(({first}) => first.revision), signal)) || [];
  /** @type {Found[]} */
  const joined = [];
  for (const [i, found] of revisions.entries()) {
    const open = joined.at(-1);
    const continues = open && times[i - 1] && times[i] && times[i] - times[i - 1] <= JOINED_MS &&
      (found.first.revision === open.last.revision + 1n || revisions[i - 1].count >= BATCH_KEYS);
    if (continues) Object.assign(open, {last: found.last, count: open.count + found.count});
    else joined.push({...found, ms: times[i]});
  }
  return joined;
}

/**
 * @param {Uint8Array} prefix @param {boolean} isGlance bounds the cost, and leaves out what `undoNotice` shows @param {AbortSignal} signal
 * @returns {Promise<{found: Found[], keys: number, compacted: bigint}>}
 */
async function scan(prefix, isGlance, signal) {
  const [{ranges, revision: now, count: left}, compacted] = await Promise.all([listAt(prefix, 'readable', 0n, signal), compactRevision(signal)]);
  const after = isGlance && left && now - GLANCE_REVISIONS > compacted ? now - GLANCE_REVISIONS : compacted;
  const own = new Set(isGlance ? deletions.flatMap(({runs}) => runs.map(({revision}) => revision)) : []);
  /** @type {Map<bigint, Found>} */
  let revisions = new Map();
  let keys = 0;
  await replayDeletions(ranges, after, now, ({key, mod_revision: revision}) => {
    const last = {key, revision: BigInt(revision)};
    const {first = last, count: before = 0} = revisions.get(last.revision) ?? {};
    if (!own.has(revision)) revisions.set(last.revision, {first, last, count: before + 1});
    if (revisions.size > 4 * KEPT) revisions = new Map(notable([...revisions.values()], KEPT).map((found) => [found.first.revision, found]));
    return ++keys <= GLANCE_KEYS || !isGlance;
  }, signal);
  return {found: await joinByTime(notable([...revisions.values()], KEPT), signal), keys, compacted};
}

/** Judges by two keys whether it was more than an expiry, and has not been undone. @param {Found} found @param {AbortSignal} signal @returns {Promise<boolean>} */
async function isMissed({first, last}, signal) {
  for (const {key, revision} of new Set([first, last])) {
    const read = async (/** @type {bigint} */ at) => (await call('kv/range', {key, revision: String(at), keys_only: true}, {signal})).kvs?.[0];
    const before = await read(revision - 1n);
    if (!before?.lease && !await read(0n)) return true;
  }
  return false;
}

/** @param {Found} found @returns {string} */
const whenOf = ({ms, first}) => ms ? formatTime(ms) : `revision ${first.revision}`;

/** @param {Uint8Array} prefix @param {Found} found @returns {HTMLElement} */
const linkTo = (prefix, {first, count: keys}) =>
  h('a', {href: addressIn('keys', v3, {prefix: show(prefix), view: 'difference', at: String(first.revision - 1n)})}, keys === 1 ? 'Show it' : 'Show them');

/** @param {Uint8Array} prefix @param {AbortSignal} signal @returns {Promise<HTMLElement[]>} of the newest deletion and the largest */
async function glance(prefix, signal) {
  const {found, keys} = await scan(prefix, true, signal);
  if (keys > GLANCE_KEYS) return [notice('info', `More than ${plural(GLANCE_KEYS, 'key')} were deleted here. To see when, select Find deletions.`)];
  const missed = [];
  for (const each of notable(found, GLANCE_CHECKED)) if (await isMissed(each, signal)) missed.push(each);
  return notable(missed, 1).reverse().map((each) =>
    notice('info', h('span', {}, `${plural(each.count, 'key')} ${each.count === 1 ? 'was' : 'were'} deleted at ${whenOf(each)}. `, linkTo(prefix, each))));
}

/** Does not throw. @param {HTMLElement} place @param {Uint8Array} prefix @param {AbortSignal} signal */
export async function showRecentDeletions(place, prefix, signal) {
  const notices = await glance(prefix, signal).catch((error) => notice('plain', `The search for deleted keys failed: ${messageOf(error)}`));
  if (!signal.aborted) fill(place, notices);
}

/** The dialog that searches the whole history. @param {Uint8Array} prefix */
export async function findDeletions(prefix) {
  const body = h('div', {class: 'stack', role: 'status'}, h('p', {}, 'Searching the history…'));
  const closed = new AbortController();
  dialog({title: prefix.length ? `Deletions with the prefix ${showEnd(prefix)}` : 'Deletions', wide: true, body}).then(() => closed.abort());
  try {
    const {found, keys, compacted} = await scan(prefix, false, closed.signal);
    const rows = notable(found, LISTED).reverse().map((each) =>
      [whenOf(each), count(each.count), h('code', {}, showEnd(fromBase64(each.first.key))), linkTo(prefix, each)]);
    fill(body,
      h('p', {}, `The history has ${plural(keys, 'deleted key')}, including expired ones.`,
        compacted > 0n && ` It was compacted at revision ${compacted}; for earlier keys, see conclavectl revert --from.`,
        rows.length < found.length && ' These are the newest and the largest deletions. For others, choose a longer prefix.'),
      rows.length > 0 && h('div', {class: 'changes'}, table('Deletions', ['Deleted at', '>Keys', 'First key', ''], rows)));
  } catch (error) {
    if (!isAbort(error)) fill(body, notice('failure', messageOf(error)));
  }
}
