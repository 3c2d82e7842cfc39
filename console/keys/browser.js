// The table of the Keys screen. It reads folders and values as their rows come into view.
import {mapLimited} from '../lib/api.js';
import {show, showEnd} from '../lib/bytes.js';
import {badge, h} from '../lib/dom.js';
import {count, duration, plural, size} from '../lib/units.js';
import {TONES, countsText, kindOf} from './difference.js';
import {summaryOf} from './formats.js';
import {Grid} from './grid.js';
import {addressIn} from './links.js';
import {indexOf} from './search.js';

/** @typedef {import('./tree.js').Node} Node */
/** @typedef {import('./tree.js').Tree} Tree */
/** @typedef {{shape: import('./tree.js').Shape, scrollTop: number, selected?: string}} Place where the user is in a tree */

/** Beyond this, an inner folder waits for "Show more", so that the user can scroll past it. */
const AUTOMATIC_CHILDREN = 100;
const VALUES_PER_DRAW = 16;
/** The API reports no sizes, so large values are noticed only after some have been read. */
const VALUE_BYTES_PER_SCREEN = 8 << 20;

export class Browser {
  /** @type {Tree | undefined} */
  #tree;
  /** @type {Uint8Array} */
  #needle = new Uint8Array();
  /** @type {Tree | undefined} the tree that is being read, or whose last read has failed */
  #busy;
  /** @type {Node | undefined} the folder for which the user has asked for more */
  #wanted;
  #valueBytes = 0;

  /**
   * @param {import('./store.js').Store} store @param {(prefix: Uint8Array) => string} addressOf
   * @param {(error: unknown) => void} onError @param {AbortSignal} signal
   */
  constructor(store, addressOf, onError, signal) {
    this.store = store;
    this.addressOf = addressOf;
    this.onError = onError;
    this.signal = signal;
    /** @type {Grid<Node>} */
    this.grid = new Grid({
      label: 'Keys', role: 'treegrid',
      columns: [['Key', 'cell-key'], ['Value', 'cell-value'], ['Size', 'cell-number cell-optional'],
        [store.api === 'v3' ? 'Version' : 'Created', 'cell-number cell-optional'],
        [store.api === 'v3' ? 'Revision' : 'Modified', 'cell-number cell-optional']],
      cells: (node) => this.#cells(node),
      attributes: ({depth, entry, isMore, isOpen}) => ({'aria-level': depth, 'aria-expanded': entry || isMore ? undefined : Boolean(isOpen)}),
      onKey: (node, key) => this.#onKey(node, key),
      onDraw: () => this.#readVisible(),
    }, signal);
    this.grid.element.addEventListener('scroll', () => this.#valueBytes = 0);
  }

  /** @param {Tree} tree @param {Uint8Array} needle is marked in keys @param {Place} [place] */
  show(tree, needle, place) {
    this.#tree = tree;
    this.#needle = needle;
    this.update();
    this.grid.selected = place?.selected ? this.grid.rows.find(({key}) => show(key) === place.selected) : undefined;
    this.grid.element.scrollTop = place?.scrollTop ?? 0;
    this.grid.draw();
  }

  update() {
    this.#valueBytes = 0;
    this.grid.setRows(this.#tree?.rows() ?? []);
  }

  /** @returns {Place | undefined} */
  place() {
    const {selected, element} = this.grid;
    return this.#tree && {shape: this.#tree.shape(), scrollTop: element.scrollTop, selected: selected && show(selected.key)};
  }

  /** @param {Node} folder @returns {boolean} */
  #loadsByItself(folder) {
    return !folder.parent || folder === this.#wanted || (folder.children?.length ?? 0) < AUTOMATIC_CHILDREN;
  }

  async #readVisible() {
    const tree = this.#tree;
    if (!tree || this.#busy === tree) return;
    const folder = this.grid.shown.find(({isMore, parent}) => isMore && parent && this.#loadsByItself(parent))?.parent;
    const keys = this.grid.shown.filter(({entry, preview}) => entry && !preview).slice(0, VALUES_PER_DRAW);
    if (!folder && (!keys.length || this.#valueBytes > VALUE_BYTES_PER_SCREEN)) return;
    this.#busy = tree;
    try {
      if (folder) await tree.load(folder);
      else await mapLimited(keys, (node) => this.#readValue(tree, node));
    } catch (error) {
      if (tree === this.#tree) this.onError(error);
      return;
    }
    if (tree !== this.#tree) return;
    this.#busy = undefined;
    if (folder === this.#wanted) this.#wanted = undefined;
    if (!folder) return this.grid.draw();
    const {selected, rows} = this.grid;
    // The selection stays in its position, which is now the first new row.
    if (selected && selected === folder.more) this.grid.selected = tree.rows()[rows.indexOf(selected)];
    this.update();
  }

  /** @param {Tree} tree @param {Node} node */
  async #readValue(tree, node) {
    const entry = /** @type {import('./store.js').Entry} */ (node.entry);
    const value = await tree.listing.valueOf(entry);
    if (this.store.at) node.change ??= kindOf({...entry, value}, (await this.store.read(node.key, this.signal)).entry);
    node.preview = {summary: summaryOf(value), bytes: value.length};
    this.#valueBytes += value.length;
  }

  /** @param {Node} node @returns {string} */
  #addressOfKey({key, change}) {
    return addressIn('key', this.store, {key: show(key), view: change === 'changed' ? 'difference' : ''});
  }

  /** @param {Node} node @returns {import('../lib/dom.js').Leaf[]} */
  #name({key, nameStart}) {
    const name = nameStart < key.length ? key.subarray(nameStart) : key;
    const start = this.#needle.length ? indexOf(name, this.#needle) : -1;
    const end = start + this.#needle.length;
    return start < 0 ? [showEnd(name)] : [show(name.subarray(0, start)), h('mark', {}, show(name.subarray(start, end))), showEnd(name.subarray(end))];
  }

  /** @param {Node} node @returns {import('../lib/dom.js').Child[]} */
  #cells(node) {
    const {key, entry, preview, parent} = node;
    const twisty = h('span', {class: `twisty${entry || node.isMore ? '' : ' folder'}`});
    twisty.style.marginLeft = `${Math.min(node.depth - 1, 8) * 18}px`;
    if (node.isMore) return [[twisty, h('span', {class: 'muted'}, parent && this.#loadsByItself(parent) ? 'Loading…' : 'Show more')], '', '', '', ''];
    if (!entry) {
      const text = node.changes ? countsText(node.changes) : node.count ? plural(node.count, 'key') : 'Open directory';
      return [[twisty, this.#name(node)], h('a', {href: this.addressOf(key), tabindex: -1}, text), '', '', ''];
    }
    return [
      [twisty, h('a', {href: this.#addressOfKey(node), title: show(key), tabindex: -1}, this.#name(node))],
      [node.change && badge(TONES[node.change], node.change), entry.lease && badge('plain', 'lease'), entry.ttl !== undefined && badge('plain', `TTL ${duration(entry.ttl)}`), preview?.summary],
      preview && size(preview.bytes), entry.version ? count(entry.version) : String(entry.created), String(entry.mod),
    ];
  }

  /** @param {Node} node @param {string} key @returns {boolean} */
  #onKey(node, key) {
    const isFolder = !node.entry && !node.isMore;
    const activates = key === 'Click' || key === 'Enter' || key === ' ';
    if (node.entry && activates) {
      location.hash = this.#addressOfKey(node);
    } else if (node.isMore && activates) {
      this.#wanted = node.parent ?? undefined;
      this.update();
    } else if (isFolder && key === 'Enter') {
      location.hash = this.addressOf(node.key);
    } else if (isFolder && (activates || key === (node.isOpen ? 'ArrowLeft' : 'ArrowRight'))) {
      node.isOpen = !node.isOpen;
      this.update();
    } else if (key === 'ArrowLeft' || key === 'ArrowRight') {
      this.grid.select(key === 'ArrowLeft' ? node.parent ?? undefined : node.children?.[0]);
    } else {
      return false;
    }
    return true;
  }
}
