// The list of a key's versions, and the dialog that restores one.
import {showEnd} from '../lib/bytes.js';
import {dialog} from '../lib/dialog.js';
import {announce, badge, button, card, fill, h, isAbort, messageOf, notice} from '../lib/dom.js';
import {size} from '../lib/units.js';
import {arrange} from './arrange.js';
import {expires} from './expiry.js';
import {formatsOf} from './formats.js';
import {Room} from './room.js';
import {NO_TIMES, describeTimes} from './times.js';
import {diffView} from './value.js';

/** @typedef {import('./history.js').Version} Version */
/** @typedef {import('./store.js').Entry} Entry */

/** @param {KeyboardEvent} event */
function moveByArrow(event) {
  const item = /** @type {Element} */ (event.target).closest('li');
  const next = {ArrowDown: item?.nextElementSibling, ArrowUp: item?.previousElementSibling}[event.key]?.querySelector('button');
  if (!next) return;
  event.preventDefault();
  next.focus();
  next.click();
}

export class VersionList {
  #list = h('ul', {class: 'versions', 'aria-label': 'Versions', onkeydown: moveByArrow});
  #end = h('span');
  #timesNote = h('p', {class: 'muted', hidden: true});
  #hasTimes = true;
  #older;
  /** @type {WeakMap<Version, HTMLElement>} */
  #items = new WeakMap();

  /** @param {(version: Version) => void} onSelect @param {() => void} loadOlder @param {AbortSignal} signal */
  constructor(onSelect, loadOlder, signal) {
    this.signal = signal;
    this.onSelect = onSelect;
    this.#older = button('Show older versions', loadOlder);
    this.element = card('History', null, this.#list, h('p', {class: 'muted'}, this.#end, this.#older), this.#timesNote);
  }

  /** @param {import('./history.js').History} history @param {Version} shown */
  draw({versions, end, isLoading}, shown) {
    const added = versions.filter((version) => !this.#items.has(version));
    arrange(this.#list, versions.map((version, i) => {
      const item = this.#items.get(version) ?? this.#itemOf(version);
      const control = /** @type {HTMLElement} */ (item.firstChild);
      this.#items.set(version, item);
      control.setAttribute('aria-pressed', String(version.revision === shown.revision));
      control.tabIndex = version.revision === shown.revision || i === 0 ? 0 : -1;
      return item;
    }));
    this.#older.hidden = end !== '';
    this.#older.textContent = isLoading ? 'Loading…' : 'Show older versions';
    fill(this.#end, end && (end === 'complete' ? 'This is the whole history of the key.' : 'Any older versions have been compacted.'));
    if (added.length && this.#hasTimes) this.#addTimes(added);
  }

  /** The versions are of use without times, so a failure is only noted. @param {Version[]} versions */
  async #addTimes(versions) {
    let note = '';
    try {
      const times = await describeTimes(versions.map(({revision}) => revision), this.signal);
      this.#hasTimes = times !== null;
      if (!times) note = NO_TIMES;
      times?.forEach((text, i) => this.#items.get(versions[i])?.firstElementChild?.append(h('time', {}, text)));
    } catch (error) {
      if (!isAbort(error)) note = `Some times could not be read: ${messageOf(error)}`;
    }
    if (note) Object.assign(this.#timesNote, {textContent: note, hidden: false});
  }

  /** The style sheet hides the badge "current" on all but the first. @param {Version} version @returns {HTMLElement} */
  #itemOf(version) {
    const {revision, entry} = version;
    return h('li', {}, h('button', {type: 'button', onclick: () => this.onSelect(version)}, `Revision ${revision} `,
      entry ? [badge('ok', 'current'), entry.version === 1n && badge('plain', 'created')] : badge('failure', 'deleted'),
      h('small', {}, entry && ` ${size(entry.value.length)}`)));
  }
}

/** @param {import('./store.js').Store} store @param {Entry} old @param {Entry | null} current @returns {Promise<boolean>} */
export function restore(store, old, current) {
  return dialog({
    title: `Restore ${showEnd(old.key)} to revision ${old.mod}?`, action: 'Restore', wide: true,
    body: [
      h('p', {}, `The old value is written as a new version.${expires(current) ? ' The key keeps its current lease.' : ''}`),
      expires(old) && !expires(current) && notice('warning', 'That version had a lease. The restored key has none, so it will not expire.'),
      formatsOf(old.value)[0] === 'Kubernetes' && notice('warning', 'This bypasses the Kubernetes API server and its checks.'),
      diffView(current?.value ?? new Uint8Array(), old.value),
    ],
    async run(signal) {
      const writes = [{key: old.key, value: old.value, expected: current}];
      const shortage = (await Room.read(signal)).shortage(writes);
      if (shortage) throw new Error(shortage);
      if (!await store.writeAll(writes, 'keep')) {
        throw new Error('Another client has just changed this key, so nothing was written. Cancel to see the change.');
      }
      announce(`Restored revision ${old.mod}.`);
    },
  });
}
