// Finds leases through their keys: those with a prefix that the user may read. Only a read with values names the
// leases, so the scan is bounded, and repeated the more rarely the more it has read.
import {parse} from '../lib/bytes.js';
import {count} from '../lib/units.js';
import {restartIfCompacted} from './listing.js';
import {v3} from './v3.js';

/** A key costs as much as 1 KiB of its value, so a scan ends after about 16,000 keys or 16 MiB. */
const KEY_COST = 1024, COST_MAX = 16 << 20;
const COST_PER_MS = 512;

export class LeasedKeys {
  /** @type {Map<string, Uint8Array[]>} */
  #found = new Map();
  #dueAt = 0;
  /** Says so if the last scan was incomplete. */
  note = '';

  /** @param {string} prefix in text form */
  constructor(prefix) {
    this.prefix = prefix;
  }

  /** @param {AbortSignal} signal @returns {Promise<Map<string, Uint8Array[]>>} the keys in order, by the ID of their lease */
  async read(signal) {
    if (performance.now() >= this.#dueAt) await restartIfCompacted(() => this.#scan(signal));
    return this.#found;
  }

  /** @param {AbortSignal} signal */
  async #scan(signal) {
    const listing = await v3.list(parse(this.prefix), 'scan', signal), total = listing.count ?? 0;
    /** @type {Map<string, Uint8Array[]>} */
    const found = new Map();
    let examined = 0, cost = 0;
    for await (const entries of listing.pages(true)) {
      for (const {key, value, lease} of entries) {
        cost += KEY_COST + value.length;
        if (lease && !found.get(lease)?.push(key)) found.set(lease, [key]);
      }
      examined += entries.length;
      if (cost >= COST_MAX) break;
    }
    this.#found = found;
    this.#dueAt = performance.now() + cost / COST_PER_MS;
    this.note = examined < total ? `Examined the first ${count(examined)} of ${count(total)} keys. Enter a longer prefix.` : '';
  }
}
