// The dialogs that bring keys back from an earlier revision, by the rules of `conclavectl revert`. The preview reads all
// values, and the browser saves them before the first write. They stay saved until every one is restored.
import {dialog} from '../lib/dialog.js';
import {button, facts, h, messageOf, notice} from '../lib/dom.js';
import {count, plural} from '../lib/units.js';
import {DeletedSince} from './deleted_since.js';
import {differences} from './difference.js';
import {exportEntries} from './export.js';
import {formatsOf, isEncrypted} from './formats.js';
import {Listing} from './listing.js';
import {Plan} from './plan.js';
import {Preview} from './preview.js';
import {showProgress} from './progress.js';
import {Room} from './room.js';
import {discardSaved, listSaved, readSaved, save} from './saved.js';
import {listAt, v3} from './v3.js';

/**
 * @typedef {object} Earlier
 * @property {{listing: Listing, newest?: bigint}[]} parts in ranges that do not overlap; with `newest`, only the keys of the
 *   listing that were written up to that revision are of concern
 * @property {number} [lost] how many more keys there were before a compaction
 */

/**
 * @typedef {object} Source
 * @property {string} id of its saved values
 * @property {string} title
 * @property {Uint8Array} prefix holds all of its keys
 * @property {(signal: AbortSignal) => Promise<Earlier>} [open] without it, the saved values are restored
 * @property {number} [lost] of the saved values
 * @property {boolean} [isUndo]
 */

/** @typedef {{plan: Plan, room: Room, deleted: DeletedSince}} Compared */
/** @typedef {{result: HTMLElement, isComplete: boolean}} Outcome complete if no value is left to restore */

const SAMPLED_VALUES = 60;

/** @param {Plan} plan @param {Earlier} earlier @param {bigint} now @param {HTMLElement} status @param {AbortSignal} signal */
async function compareHistory(plan, {parts, lost = 0}, now, status, signal) {
  const total = parts.reduce((sum, {listing}) => sum + listing.count, 0);
  let done = 0;
  plan.lost = lost;
  for (const {listing, newest} of parts) {
    for await (const {changes, compared} of differences(listing, await Listing.open(listing.ranges, signal, now))) {
      for (const {key, past, present = null} of changes) if (newest === undefined || (past && past.mod <= newest)) plan.add(key, past, present);
      showProgress(status, 'Compared', done += compared, total);
    }
  }
}

/** @param {Source} source @param {HTMLElement} status @param {AbortSignal} signal @returns {Promise<Compared>} */
async function compare({id, prefix, open, lost = 0}, status, signal) {
  const plan = Object.assign(new Plan(v3, await v3.access(), 'revert'), {lost});
  const earlier = await open?.(signal);
  const {ranges, revision} = await listAt(prefix, 'readable', 0n, signal);
  if (earlier) await compareHistory(plan, earlier, revision, status, signal);
  else await plan.compare(await readSaved(id), status, signal);
  // A lost response, or another client, may have completed the restore.
  if (!earlier && plan.wanted.every(({lease}) => lease)) await discardSaved(id);
  return {plan, room: await Room.read(signal), deleted: new DeletedSince(ranges, revision)};
}

/** @param {Source} source @param {Compared} compared @param {Preview} preview @param {AbortSignal} stop @returns {Promise<Outcome>} */
async function write({id, title, prefix, open}, {plan: {wanted, lost}, deleted}, preview, stop) {
  const isAllChosen = preview.chosen.filter(({deletes}) => !deletes).length === wanted.filter(({lease}) => !lease).length;
  const secure = async () => open && wanted.length ? save({id, title, prefix, lost}, wanted) : undefined;
  const {result, isComplete} = await preview.write({verb: 'Restored', noun: 'restore', prefix, stop, secure, deleted});
  const remark = (/** @type {string} */ text) => {
    result.firstElementChild?.append(` ${text}`);
    result.classList.replace('ok', 'warning');
  };
  if (deleted.hasSkippedForGap) {
    remark('The history was compacted after the preview, so every missing key counts as changed: another client may have deleted it meanwhile. ' +
      'The values are saved in this browser. To create the keys all the same, press Continue or Undo on the Keys screen.');
  }
  if (isComplete && isAllChosen) await discardSaved(id).catch((error) => remark(`The saved values could not be discarded: ${messageOf(error)}`));
  return {result, isComplete: isComplete && isAllChosen};
}

/** @param {Source} source @param {Compared} compared @returns {Promise<Outcome | null>} */
async function apply(source, compared) {
  const {writes: {create, overwrite, delete: newer, leased}, wanted, lost} = compared.plan;
  const preview = new Preview(compared.plan, compared.room, [
    ['create', `Recreate ${plural(create.length, 'deleted key')}`, true],
    ['overwrite', `Overwrite ${plural(overwrite.length, 'changed key')} with the earlier value`, false],
    ['delete', `Delete ${plural(newer.length, 'new key')}`, false],
  ]);
  /** @type {[string, string][]} */
  const ofNewer = source.open && !source.isUndo ? [['New since', count(newer.length)]] : [];
  /** @type {Outcome | null} */
  let outcome = null;
  await dialog({
    title: preview.isEmpty ? 'There is nothing to restore' : `${source.title}?`, wide: true, stop: 'Stop', action: preview.isEmpty ? undefined : 'Restore',
    body: [
      facts(['Deleted since', count(create.length)], ['Changed since', count(overwrite.length)], ...ofNewer),
      leased.length > 0 && notice('warning', `Skipping ${plural(leased.length, 'key')} with a lease, then or now. Such keys belong to a running client.`),
      lost > 0 && notice('warning', `The history of ${plural(lost, 'more key')} has been compacted: see conclavectl revert --from.`),
      wanted.slice(0, SAMPLED_VALUES).some(({value}) => isEncrypted(value) || formatsOf(value)[0] === 'Kubernetes') &&
        notice('warning', 'This bypasses the Kubernetes API server and its checks.'),
      ...preview.draw('A key that changes after this preview is skipped. The restore is not atomic, and can be repeated: this browser first saves the values.'),
    ],
    extra: wanted.length > 0 && button('Export values', () => exportEntries('v3', source.prefix, wanted)),
    run: async (stop) => outcome = await write(source, compared, preview, stop),
  });
  return outcome;
}

/** @param {Source} source @returns {Promise<Outcome | null>} null if nothing was tried */
export async function restoreKeys(source) {
  const status = h('div');
  /** @type {Compared | undefined} */
  let compared;
  const comparing = dialog({
    title: source.title, action: 'Compare', stop: 'Stop', body: [h('p', {}, 'You will see the differences before anything is written.'), status],
    async run(signal) {
      // The history may have lost some of the values that an earlier attempt has saved.
      if (source.isUndo) source = (await listSaved()).find(({id}) => id === source.id) ?? source;
      compared = await compare(source, status, signal);
    },
  });
  status.closest('form')?.requestSubmit();
  await comparing;
  return compared ? apply(source, compared) : null;
}
