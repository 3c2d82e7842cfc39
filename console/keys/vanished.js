// The notices and the dialog that say which keys below a prefix existed at an earlier moment and are missing now.
import {show, showEnd} from '../lib/bytes.js';
import {dialog} from '../lib/dialog.js';
import {fill, h, isAbort, messageOf, notice, table} from '../lib/dom.js';
import {count, plural} from '../lib/units.js';
import {deletions} from './deletions.js';
import {addressIn, folderCounts} from './links.js';
import {findMissing, momentsOf} from './missing.js';
import {formatTime} from './moment.js';
import {v3} from './v3.js';

/** @typedef {import('./missing.js').Life} Life */
/** @typedef {import('./missing.js').Moment} Moment */

const LISTED = 25;
const FOLDERS_NAMED = 3;

/** @param {Moment[]} moments newest first @param {number} n @returns {Moment[]} the n that lack the most keys, then the n newest */
const notable = (moments, n) => [...new Set([...moments.toSorted((a, b) => b.count - a.count).slice(0, n), ...moments.slice(0, n)])];

/** @param {Moment} moment @returns {string} */
const whenOf = ({ms, revision}) => ms ? formatTime(ms) : `revision ${revision}`;

/** @param {Uint8Array} prefix @param {Moment} moment @param {string} text @returns {HTMLElement} */
const link = (prefix, {revision}, text) => h('a', {href: addressIn('keys', v3, {prefix: show(prefix), view: 'difference', at: String(revision)})}, text);

/** Each folder has a link, so that it can be restored without the others. @param {Life[]} lives @param {Moment} moment @returns {HTMLElement} */
function places(lives, moment) {
  const keys = lives.filter(({created, deleted}) => created <= moment.revision && moment.revision < deleted).map(({key}) => key);
  return h('span', {}, folderCounts(keys, FOLDERS_NAMED, (folder) => link(folder, moment, showEnd(folder))));
}

/** @param {Uint8Array} prefix @param {AbortSignal} signal @returns {Promise<HTMLElement[]>} */
async function glance(prefix, signal) {
  const {lives} = await findMissing(prefix, true, signal);
  if (!lives) return [notice('info', 'Many keys were deleted here. To see which are missing, select Find deletions.')];
  const offeredByUndo = new Set(deletions.flatMap(({runs}) => runs.map(({revision}) => revision)));
  if (lives.every(({deleted}) => offeredByUndo.has(String(deleted)))) return [];
  const moments = await momentsOf(lives, signal), shown = notable(moments, 1);
  return shown.map((moment, i) => notice('info', h('span', {},
    `${plural(moment.count, 'key')} that existed at ${whenOf(moment)} ${moment.count === 1 ? 'is' : 'are'} missing now: `, places(lives, moment), '. ',
    link(prefix, moment, moment.count === 1 ? 'Show it' : 'Show them'),
    i === shown.length - 1 && moments.length > shown.length && '. Find deletions lists other moments.')));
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
  dialog({title: prefix.length ? `Missing keys with the prefix ${showEnd(prefix)}` : 'Missing keys', wide: true, body}).then(() => closed.abort());
  try {
    const {lives = [], compacted} = await findMissing(prefix, false, closed.signal);
    const moments = await momentsOf(lives, closed.signal);
    const rows = notable(moments, LISTED).map((moment) => [whenOf(moment), count(moment.count), places(lives, moment), link(prefix, moment, 'Show them')]);
    fill(body,
      h('p', {}, rows.length ? 'Keys with a lease are not counted.' : 'No key of the history is missing now, except keys that had a lease.',
        compacted > 0n && ` The history was compacted at revision ${compacted}; for earlier keys, see conclavectl revert --from.`,
        rows.length < moments.length && ' These are the newest moments, and those with the most missing keys. For others, choose a longer prefix.'),
      rows.length > 0 && h('div', {class: 'changes'}, table('Missing keys', ['Existed at', '>Missing now', 'Where', ''], rows)));
  } catch (error) {
    if (!isAbort(error)) fill(body, notice('failure', messageOf(error)));
  }
}
