// What an import or a restore would change. It holds all values, so the writes need no history.
import {show} from '../lib/bytes.js';
import {count, size} from '../lib/units.js';
import {Batches} from './bulk.js';
import {kindOf} from './difference.js';
import {showProgress} from './progress.js';
import {contains} from './ranges.js';

/** @typedef {import('./store.js').Entry} Entry */
/** @typedef {import('./store.js').Write} Write */
/** @typedef {'create' | 'overwrite' | 'delete' | 'leased'} Action */

/** Of the keys, the values to write, and the values that they replace. */
const MAX_BYTES = 512 << 20;
const MAX_KEYS = 1000000;
const NO_VALUE = new Uint8Array();

export class Plan {
  /** @type {Record<Action | 'denied', Write[]>} */
  writes = {create: [], overwrite: [], delete: [], leased: [], denied: []};
  /** The entries of the source that the cluster lacks, whether or not they can be written. @type {Entry[]} */
  wanted = [];
  unchanged = 0;
  /** Keys of the source that were compacted before they could be read. */
  lost = 0;
  #keys = 0;
  #bytes = 0;

  /** @param {import('./store.js').Store} store @param {import('./access.js').Access} access @param {'revert' | 'import'} command whose rules apply */
  constructor(store, access, command) {
    this.store = store;
    this.access = access;
    this.command = command;
  }

  /** @param {Uint8Array} key @param {Entry | undefined} wanted @param {Entry | null} present */
  add(key, wanted, present) {
    const value = wanted?.value ?? NO_VALUE;
    this.#bytes += key.length + value.length + (present?.value.length ?? 0);
    if (this.#bytes > MAX_BYTES || ++this.#keys > MAX_KEYS) {
      throw new Error(`The differences exceed ${size(MAX_BYTES)} or ${count(MAX_KEYS)} keys, which is all that the console can hold. ` +
        `Nothing was written. Use conclavectl ${this.command}.`);
    }
    // A revived lock would have no holder, and a live one is not for a restore to change.
    const isLeased = this.command === 'revert' ? wanted?.lease || present?.lease : wanted?.lease && !present;
    const action = !contains(this.access.writable, key) ? 'denied' : isLeased ? 'leased' : !wanted ? 'delete' : present ? 'overwrite' : 'create';
    this.writes[action].push({key, value, expected: present, deletes: !wanted, isDirectory: wanted?.isDirectory});
    if (wanted) this.wanted.push(wanted);
  }

  /** Adds those that differ from the present keys. @param {Entry[]} entries @param {HTMLElement} status @param {AbortSignal} signal */
  async compare(entries, status, signal) {
    const permitted = [];
    for (const entry of entries) {
      if (contains(this.access.writable, entry.key)) permitted.push(entry);
      else this.add(entry.key, entry, null);
    }
    await new Batches(this.store.batchSize, async (/** @type {Entry[]} */ batch) => {
      for (const [i, present] of (await this.store.readAll(batch.map(({key}) => key), signal)).entries()) {
        if (kindOf(batch[i], present)) this.add(batch[i].key, batch[i], present);
        else this.unchanged++;
      }
      showProgress(status, 'Compared', this.#keys + this.unchanged, entries.length);
      return true;
    }, ({key}, error) => {
      throw new Error(`${show(key)}: ${error?.message}`, {cause: error});
    }).run(permitted, signal);
  }
}
