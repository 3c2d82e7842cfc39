// The dialogs that delete one key, or all keys with a prefix.
import {show, showEnd} from '../lib/bytes.js';
import {dialog} from '../lib/dialog.js';
import {announce, fill, h, isAbort, messageOf, notice} from '../lib/dom.js';
import {session} from '../lib/session.js';
import {plural} from '../lib/units.js';
import {conclude, newDeletion} from './deletions.js';
import {progress, progressText} from './progress.js';

/** @typedef {import('./store.js').Store} Store */

/** @param {Store} store @returns {string} */
const undoHint = ({api}) => api === 'v3' ? 'Until the history is compacted, you can undo this for keys without a lease.'
  : 'The v2 API keeps no history, so this cannot be undone.';

/** @param {Store} store @param {import('./store.js').Entry} entry @returns {Promise<boolean>} */
export function removeKey(store, entry) {
  const deletion = newDeletion(showEnd(entry.key), false);
  return dialog({
    title: `Delete ${showEnd(entry.key)}?`, action: 'Delete key', danger: true,
    body: h('p', {}, entry.lease ? 'The key has a lease, so there is no Undo. History can restore its value without the lease.' : undoHint(store)),
    async run() {
      try {
        if (!await store.remove(entry, deletion)) throw new Error('Another client has just changed or deleted this key, so nothing was deleted. Cancel to see its state.');
        if (!conclude(deletion, 'ok', 'Deleted the key.')) announce('Deleted the key.');
      } catch (error) {
        conclude(deletion, 'warning', 'The key may have been deleted.');
        throw error;
      }
    },
  });
}

/**
 * @param {Store} store @param {Uint8Array} prefix @param {import('./store.js').Listing} listing made for deletion
 * @returns {Promise<HTMLElement | null>} a notice with the result, unless the user canceled or `undoNotice` shows it
 */
export async function removePrefix(store, prefix, listing) {
  const total = listing.count ?? 0;
  if (!total && store.api === 'v3') return notice('info', 'There are no keys with this prefix that you may delete.');
  const status = h('div');
  /** @type {HTMLElement | null} */
  let result = null;
  await dialog({
    title: prefix.length ? `Delete ${plural(total, 'key')} with the prefix ${show(prefix)}?` : `Delete all ${plural(total, 'key')}?`,
    action: `Delete ${plural(total, 'key')}`, danger: true, stop: 'Stop', typed: show(prefix) || 'delete all',
    body: [h('p', {}, `Keys that are written from now on are kept${session.isRoot || store.api === 'v2' ? '' : ', as are those that you may only read'}. ${undoHint(store)}`), status],
    async run(stop) {
      let deleted = 0;
      const deletion = newDeletion(showEnd(prefix), true);
      /** @param {import('../lib/dom.js').Tone} tone @param {string} remark */
      const report = (tone, remark) => {
        const text = `${progressText('Deleted', deleted, total)}. ${remark}`;
        if (!conclude(deletion, tone, text)) result = notice(tone, text);
      };
      fill(status, progress('Deleted', 0, total));
      try {
        await listing.deleteAll((done) => fill(status, progress('Deleted', deleted = done, total)), stop, deletion);
        report(deleted < total ? 'warning' : 'ok', deleted < total ? 'Other clients have changed or deleted the rest in the meantime.' : '');
      } catch (error) {
        report(isAbort(error) ? 'warning' : 'failure', isAbort(error) ? 'The deletion was stopped.' : messageOf(error));
      }
    },
  });
  return result;
}
