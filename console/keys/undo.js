// The notices that offer to undo this tab's deletions, and to continue unfinished restores.
import {isDenied} from '../lib/api.js';
import {parse} from '../lib/bytes.js';
import {dialog} from '../lib/dialog.js';
import {announce, button, fill, h, isAbort, messageOf, notice} from '../lib/dom.js';
import {clock, plural} from '../lib/units.js';
import {deletedKeys, deletionEvents, deletions, forget, isGone} from './deletions.js';
import {differences} from './difference.js';
import {exportEntries} from './export.js';
import {addressIn} from './links.js';
import {Listing} from './listing.js';
import {formatTime} from './moment.js';
import {restoreKeys} from './restore.js';
import {discardSaved, listSaved, readSaved, savedEvents} from './saved.js';
import {compactRevision} from './times.js';
import {v3} from './v3.js';

/** @typedef {import('./deletions.js').Deletion} Deletion */
/** @typedef {import('./saved.js').Saved} Saved */

const POLL_MS = 3000;

/** @param {Deletion} deletion @returns {string} */
const idOf = ({time, subject}) => `${time} ${subject}`;

/** @param {Deletion} deletion @returns {import('./restore.js').Source} */
const sourceOf = (deletion) => ({
  id: idOf(deletion), title: `Undo the deletion of ${deletion.subject || 'all keys'}`, prefix: parse(deletion.subject), isUndo: true,
  open: (stop) => deletedKeys(deletion, stop),
});

/** @param {Deletion} deletion @param {bigint} compacted @returns {HTMLElement | undefined} */
function linkToBefore({subject, isPrefix, runs: [first]}, compacted) {
  if (!isPrefix || !first?.revision || isGone(first, compacted)) return undefined;
  const at = String(BigInt(first.revision) - 1n);
  return h('a', {href: addressIn('keys', v3, {prefix: subject, at})}, `Keys at revision ${at}`);
}

/** @param {Saved} saved @returns {HTMLElement} */
const exportButton = ({id, prefix}) =>
  button('Export saved values', () => readSaved(id).then((entries) => exportEntries('v3', prefix, entries), (error) => announce(messageOf(error))));

/** @param {Saved} saved @returns {Promise<boolean>} */
const discard = ({id, count}) => dialog({
  title: `Discard ${plural(count, 'saved value')}?`, action: 'Discard', danger: true, run: () => discardSaved(id),
  body: h('p', {}, 'Once the history is compacted, only a backup has those that were not restored.'),
});

/** @param {Deletion} deletion @param {AbortSignal} signal @returns {Promise<boolean>} whether its keys are back with their values */
async function isUndone(deletion, signal) {
  const {parts, lost} = await deletedKeys(deletion, signal);
  for (const {listing, newest = 0n} of parts) {
    for await (const {changes} of differences(listing, await Listing.open(listing.ranges, signal))) {
      if (changes.some(({past}) => past && !past.lease && past.mod <= newest)) return false;
    }
  }
  return parts.length > 0 && !lost;
}

/** Withdraws the offers that other writes have made needless. In doubt, an offer stays. @param {AbortSignal} signal */
export async function forgetUndone(signal) {
  for (const deletion of [...deletions]) if (await isUndone(deletion, signal).catch(() => false)) forget(deletion);
}

class Offers {
  #list = h('div', {class: 'stack'});
  #earlier = h('details', {class: 'earlier'});
  #problem = h('div');
  element = h('div', {role: 'status', class: 'stack'}, this.#list, this.#earlier, this.#problem);
  /** @type {Saved[]} */
  #saved = [];
  #compacted = 0n;
  #timer = 0;

  /** @param {Parameters<undoNotice>} args */
  constructor(...[isRelevant, onRestored, signal, withRestores]) {
    this.isRelevant = isRelevant;
    this.onRestored = onRestored;
    this.signal = signal;
    this.withRestores = withRestores;
    for (const events of [deletionEvents, savedEvents]) events.addEventListener('change', () => this.#changed(), {signal});
    this.#changed();
  }

  #changed() {
    this.#draw();
    this.#poll();
  }

  /** Draws only what is news, because a screen reader reads it again. */
  async #poll() {
    if (this.signal.aborted) return;
    const state = () => [this.#compacted, ...this.#saved.map(({id}) => id), this.#problem.textContent].join();
    const before = state();
    let repeats = deletions.some(this.isRelevant);
    try {
      this.#saved = await listSaved();
      if (repeats) this.#compacted = await compactRevision(this.signal);
      fill(this.#problem);
    } catch (error) {
      repeats = !isDenied(error);
      if (!isAbort(error)) fill(this.#problem, h('p', {class: 'muted'}, `What can be undone is not known: ${messageOf(error)}`));
    }
    if (state() !== before) this.#draw();
    clearTimeout(this.#timer);
    if (repeats) this.#timer = setTimeout(() => this.#poll(), POLL_MS);
  }

  #draw() {
    const relevant = deletions.filter(this.isRelevant).reverse();
    const [latest, ...earlier] = relevant.map((deletion) => this.#ofDeletion(deletion));
    const restores = this.#saved.filter(({id}) => this.withRestores && !relevant.some((deletion) => idOf(deletion) === id));
    fill(this.#list, restores.map((saved) => this.#ofSaved(saved)), latest);
    fill(this.#earlier, h('summary', {}, `${plural(earlier.length, 'earlier deletion')} in this tab`), earlier);
    this.#earlier.hidden = !earlier.length;
    this.element.hidden = !latest && !restores.length && !this.#problem.firstChild;
  }

  /** @param {import('./restore.js').Source} source */
  async #restore(source) {
    const outcome = await restoreKeys(source);
    if (outcome?.isComplete) deletions.filter((deletion) => idOf(deletion) === source.id).forEach(forget);
    if (outcome) this.onRestored(outcome.result);
    else await forgetUndone(this.signal);
  }

  /** @param {Deletion} deletion @returns {HTMLElement} */
  #ofDeletion(deletion) {
    const saved = this.#saved.find(({id}) => id === idOf(deletion));
    const isFinal = !saved && deletion.runs.every((run) => isGone(run, this.#compacted));
    return notice(saved ? 'warning' : isFinal ? 'plain' : deletion.tone,
      h('span', {}, h('code', {}, deletion.subject || 'All keys'), ` at ${clock(new Date(deletion.time))}: ${deletion.text}`,
        saved && ' Undoing it is unfinished, and this browser has saved the values.',
        isFinal && ' The history has been compacted, so only a backup can undo it: see conclavectl revert --from.'),
      h('span', {class: 'actions'}, linkToBefore(deletion, this.#compacted),
        !isFinal && [h('span', {class: 'unless-writes'}, 'To undo it, allow changes.'),
          button('Undo', () => this.#restore(sourceOf(deletion)), {class: 'writes undo'})],
        saved && exportButton(saved), button('Dismiss', async () => (!saved || await discard(saved)) && forget(deletion))));
  }

  /** @param {Saved} saved @returns {HTMLElement} */
  #ofSaved(saved) {
    const what = `${plural(saved.count, 'value')} at ${formatTime(saved.time)}`;
    const text = saved.isReplaced ? `${saved.title}, this browser saved ${what}. To bring back what was replaced, export and import the values.`
      : `Unfinished: ${saved.title}. This browser saved ${what}.`;
    return notice(saved.isReplaced ? 'info' : 'warning', h('span', {}, text),
      h('span', {class: 'actions'}, !saved.isReplaced && [h('span', {class: 'unless-writes'}, 'To continue, allow changes.'),
        button('Continue', () => this.#restore(saved), {class: 'writes'})], exportButton(saved), button('Discard', () => discard(saved))));
  }
}

/**
 * @param {(deletion: Deletion) => boolean} isRelevant @param {(result: HTMLElement) => void} onRestored
 * @param {AbortSignal} signal @param {boolean} [withRestores] also those that belong to no such deletion @returns {HTMLElement}
 */
export const undoNotice = (isRelevant, onRestored, signal, withRestores) => new Offers(isRelevant, onRestored, signal, withRestores).element;

/** @returns {HTMLElement | null} that of the latest deletion, if it is visible */
export const undoButton = () => document.querySelector('.may-change .undo:not(.earlier *)');
