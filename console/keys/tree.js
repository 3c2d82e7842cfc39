// The rows of the key tree. A level is read when it is opened, and only as far as the user scrolls.
import {show} from '../lib/bytes.js';

/** @typedef {import('./store.js').Item} Item */

/**
 * @typedef {object} Branch
 * @property {Node | null} parent
 * @property {number} depth
 * @property {number} nameStart how many bytes of the key its parents show
 * @property {Node[]} [children]
 * @property {any} [cursor] of `Listing.children`
 * @property {Node} [more] the row that stands for unread children
 * @property {boolean} [isMore] this is such a row
 * @property {{summary: string, bytes: number}} [preview]
 */
/** @typedef {Pick<import('./store.js').Listing, 'count' | 'children' | 'valueOf'>} Levels */
/** @typedef {Item & Branch} Node */
/** @typedef {Map<string, number>} Shape by open folder, how many children are read */

const MAX_AUTOMATIC_DEPTH = 8;

export class Tree {
  /**
   * @param {Levels} listing @param {Uint8Array} prefix
   * @param {Uint8Array} separator empty for a flat list @param {number} nameStart
   */
  constructor(listing, prefix, separator, nameStart) {
    this.listing = listing;
    this.separator = separator;
    this.nameStart = nameStart;
    /** @type {Node} */
    this.root = {key: prefix, count: listing.count, parent: null, depth: 0, nameStart, isOpen: true};
  }

  /** @param {Node} folder @param {Item[]} items */
  append(folder, items) {
    const nameStart = folder.parent ? folder.key.length : this.nameStart;
    folder.children ??= [];
    for (const item of items) folder.children.push({...item, parent: folder, depth: folder.depth + 1, nameStart});
  }

  /** Reads more children. A folder that is the only child opens by itself. @param {Node} folder */
  async load(folder) {
    const {items, cursor} = await this.listing.children(folder.key, this.separator, folder.cursor);
    this.append(folder, items);
    folder.cursor = cursor;
    const [only, second] = folder.children ?? [];
    if (cursor === null && only && !second && !only.entry && folder.depth < MAX_AUTOMATIC_DEPTH) only.isOpen ??= true;
  }

  /** Opens the folders that another tree had open. @param {Shape} shape @param {Node} folder */
  async restore(shape, folder = this.root) {
    folder.isOpen = true;
    const wanted = Math.max(1, shape.get(show(folder.key)) ?? 0);
    while (folder.cursor !== null && (folder.children?.length ?? 0) < wanted) await this.load(folder);
    for (const child of folder.children ?? []) {
      if (!child.entry && (child.isOpen || shape.has(show(child.key)))) await this.restore(shape, child);
    }
  }

  /** @returns {Shape} */
  shape() {
    return new Map([this.root, ...this.rows()].filter(({isOpen}) => isOpen).map(({key, children}) => [show(key), children?.length ?? 0]));
  }

  /** @param {Node} folder @param {Node[]} rows @returns {Node[]} what is visible, from top to bottom */
  rows(folder = this.root, rows = []) {
    for (const child of folder.children ?? []) {
      rows.push(child);
      if (child.isOpen) this.rows(child, rows);
    }
    if (folder.cursor !== null) rows.push(folder.more ??= {key: folder.key, parent: folder, depth: folder.depth + 1, nameStart: 0, isMore: true});
    return rows;
  }
}
