// The notice that offers to undo this tab's latest deletion. The one before it takes its place.
import {parse} from '../lib/bytes.js';
import {button, fill, h, notice} from '../lib/dom.js';
import {clock} from '../lib/units.js';
import {deletedKeys, deletionEvents, deletions, forget} from './deletions.js';
import {addressIn} from './links.js';
import {restoreKeys} from './restore.js';
import {v3} from './v3.js';

/** @typedef {import('./deletions.js').Deletion} Deletion */

/** @param {Deletion} deletion @returns {HTMLElement | undefined} */
function linkToBefore({subject, isPrefix, runs: [first]}) {
  if (!isPrefix || !first?.revision) return undefined;
  const at = String(BigInt(first.revision) - 1n);
  return h('a', {href: addressIn('keys', v3, {prefix: subject, at})}, `Keys at revision ${at}`);
}

/**
 * @param {(deletion: Deletion) => boolean} isRelevant @param {(result: HTMLElement) => void} onRestored
 * @param {AbortSignal} signal @returns {HTMLElement}
 */
export function undoNotice(isRelevant, onRestored, signal) {
  const element = h('div', {role: 'status'});

  /** @param {Deletion} deletion */
  async function undo(deletion) {
    const outcome = await restoreKeys({
      title: `Undo the deletion of ${deletion.subject || 'all keys'}`, prefix: parse(deletion.subject), isUndo: true,
      open: (stop) => deletedKeys(deletion, stop),
    });
    if (outcome?.isComplete) forget(deletion);
    if (outcome) onRestored(outcome.result);
  }

  function draw() {
    const deletion = deletions.findLast(isRelevant);
    fill(element, deletion && notice(deletion.tone,
      h('span', {}, h('code', {}, deletion.subject || 'All keys'), ` at ${clock(new Date(deletion.time))}: ${deletion.text}`),
      h('span', {class: 'actions'}, linkToBefore(deletion), h('span', {class: 'unless-writes'}, 'To undo it, allow changes.'),
        button('Undo', () => undo(deletion), {class: 'writes'}), button('Dismiss', () => forget(deletion)))));
  }

  deletionEvents.addEventListener('change', draw, {signal});
  draw();
  return element;
}
