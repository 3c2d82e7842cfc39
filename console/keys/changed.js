// The keys that differ between two listings, as the levels of a tree. A level is compared when it is opened.
import {compare} from '../lib/bytes.js';
import {differences, noChanges} from './difference.js';
import {folderOf, prefixRange} from './ranges.js';

/** @typedef {import('./listing.js').Listing} Listing */
/** @typedef {import('./store.js').Item} Item */

const PAGE_ITEMS = 10000;
/** A larger folder does not open by itself, because that compares its keys again. */
const MAX_AUTOMATIC_KEYS = 5000;

export class ChangedKeys {
  /** Of the first level that was read. @type {import('./difference.js').Counts | undefined} */
  totals;

  /** @param {Listing} past @param {Listing} present @param {(compared: number, total: number) => void} onProgress */
  constructor(past, present, onProgress) {
    this.past = past;
    this.present = present;
    this.onProgress = onProgress;
  }

  /** @param {Uint8Array} prefix @param {Uint8Array} separator @param {Uint8Array} [start] */
  async children(prefix, separator, start) {
    const range = {...prefixRange(prefix), ...start && {start}};
    const [past, present] = await Promise.all([this.past.within(range), this.present.within(range)]);
    const totals = noChanges();
    const isOpen = past.count + present.count > MAX_AUTOMATIC_KEYS ? false : undefined;
    /** @type {Item[]} */
    const items = [];
    /** @type {Uint8Array | null} */
    let cursor = null;
    let done = 0;
    for await (const {changes, compared} of differences(past, present)) {
      for (const {key, kind, ...sides} of changes) {
        const folder = folderOf(key, prefix, separator);
        const last = items.at(-1);
        const entry = /** @type {import('./store.js').Entry} */ (sides.past ?? sides.present);
        totals[kind]++;
        if (folder && last?.changes && compare(last.key, folder) === 0) last.changes[kind]++;
        else if (items.length === PAGE_ITEMS) cursor ??= key;
        else items.push(folder ? {key: folder, changes: {...noChanges(), [kind]: 1}, isOpen} : {key, entry: {...entry, value: new Uint8Array()}, change: kind});
      }
      if (cursor && this.totals) break;
      if (!this.totals) this.onProgress(done += compared, past.count);
    }
    this.totals ??= totals;
    return {items, cursor};
  }

  /** @param {import('./store.js').Entry} entry */
  valueOf(entry) {
    return (entry.mod > this.past.revision ? this.present : this.past).valueOf(entry);
  }
}
