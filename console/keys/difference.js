// Compares the keys of two revisions. It merges their pages in key order, so it holds one page of each.
import {compare} from '../lib/bytes.js';
import {count} from '../lib/units.js';

/** @typedef {import('./store.js').Entry} Entry */
/** @typedef {'deleted' | 'changed' | 'new'} Kind what has happened to a key since the earlier revision */
/** @typedef {{key: Uint8Array, kind: Kind, past?: Entry, present?: Entry}} Change */
/** @typedef {Record<Kind, number>} Counts */
/** @typedef {Pick<import('./store.js').Listing, 'count' | 'pages'>} Side */

/** @type {Record<Kind, import('../lib/dom.js').Tone>} */
export const TONES = {deleted: 'failure', changed: 'warning', new: 'ok'};

/** @returns {Counts} */
export const noChanges = () => ({deleted: 0, changed: 0, new: 0});

/** @param {Counts} counts @returns {string} "2,500 deleted, 3 new" */
export const countsText = (counts) => Object.entries(counts).filter(([, n]) => n).map(([kind, n]) => `${count(n)} ${kind}`).join(', ');

/** A restored key has another revision, so only values count. @param {Entry | null} [past] @param {Entry | null} [present] @returns {Kind | ''} */
export const kindOf = (past, present) => !present ? 'deleted' : !past ? 'new' : compare(past.value, present.value) ? 'changed' : '';

class Reader {
  /** @type {Entry[]} */
  entries = [];
  at = 0;

  /** @param {Side} side */
  constructor(side) {
    this.pages = side.pages(true)[Symbol.asyncIterator]();
    this.isDone = side.count === 0;
  }

  get needsPage() {
    return !this.isDone && this.at === this.entries.length;
  }

  async refill() {
    while (this.needsPage) {
      const {done = false, value = []} = await this.pages.next();
      Object.assign(this, {isDone: done, entries: value, at: 0});
    }
  }
}

/**
 * @param {Side} earlier @param {Side} later
 * @returns {AsyncGenerator<{changes: Change[], compared: number}>} in key order; `compared` is how many more keys of `earlier` were read
 */
export async function* differences(earlier, later) {
  const [a, b] = [new Reader(earlier), new Reader(later)];
  for (;;) {
    await Promise.all([a.refill(), b.refill()]);
    if (a.isDone && b.isDone) return;
    /** @type {Change[]} */
    const changes = [];
    const first = a.at;
    while (!a.needsPage && !b.needsPage) {
      const order = a.isDone ? 1 : b.isDone ? -1 : compare(a.entries[a.at].key, b.entries[b.at].key);
      const {key} = order <= 0 ? a.entries[a.at] : b.entries[b.at];
      const past = order <= 0 ? a.entries[a.at++] : undefined;
      const present = order >= 0 ? b.entries[b.at++] : undefined;
      const kind = kindOf(past, present);
      if (kind) changes.push({key, kind, past, present});
    }
    yield {changes, compared: a.at - first};
  }
}
