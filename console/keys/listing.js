// Reads ranges of v3 keys in pages, all at one revision: a given one, or that of the first response.
import {ApiError, TooLarge, call} from '../lib/api.js';
import {ZERO, compare, fromBase64, toBase64} from '../lib/bytes.js';
import {folderOf, intersect, prefixRange, startsWith, successor, toRequest} from './ranges.js';

/** @typedef {import('./ranges.js').Range} Range */
/** @typedef {import('./store.js').Entry} Entry */
/** @typedef {import('./store.js').Item} Item */
/** @typedef {{entries: Entry[], next: Uint8Array | null}} Page all keys before `next`, which is null after the last page */

const TREE_PAGE = 200;
/** Where large folders follow each other, each page yields only one of them. */
const TREE_PROBE = 8;
const SCAN_PAGE = 10000;
const SCAN_VALUES_PAGE = 2000;
const SCAN_PAGE_BYTES = 4 << 20;
const MAX_RESPONSE_BYTES = 32 << 20;
const TIMEOUT_MS = 60000;
const NO_VALUE = new Uint8Array();

/** @param {any} kv from the API @returns {Entry} */
export const entryOf = (kv) => ({
  key: fromBase64(kv.key), value: kv.value ? fromBase64(kv.value) : NO_VALUE, lease: kv.lease,
  created: BigInt(kv.create_revision ?? 0), mod: BigInt(kv.mod_revision), version: BigInt(kv.version ?? 0),
});

/** @param {unknown} error @returns {boolean} whether the revision is gone: compacted, or undone by a restore */
export const isCompacted = (error) => error instanceof ApiError && /has been compacted|future revision/.test(error.text);

/** @param {unknown} error of a read at `revision` @param {bigint} revision @returns {unknown} */
export function explainGone(error, revision) {
  if (!isCompacted(error)) return error;
  return new Error(/future/.test(String(error)) ? `The cluster has not reached revision ${revision}.`
    : `Revision ${revision} has been compacted. Only a backup has its keys: see conclavectl revert --from.`, {cause: error});
}

/** @param {unknown} error @returns {boolean} whether `explainGone` made it */
export const isGoneForGood = (error) => error instanceof Error && isCompacted(error.cause);

/**
 * Runs `task`, which opens a listing, again if a compaction overtakes it. Its result never mixes revisions.
 * @template T @param {(isRestart: boolean) => Promise<T>} task @returns {Promise<T>}
 */
export async function restartIfCompacted(task) {
  for (let attempt = 1; ; attempt++) {
    try {
      return await task(attempt > 1);
    } catch (error) {
      if (!isCompacted(error)) throw error;
      if (attempt === 3) throw new Error('The history was compacted three times while the keys were read. Choose a longer prefix.', {cause: error});
    }
  }
}

/** @param {Entry[]} entries @param {Uint8Array} prefix @param {Uint8Array} separator @returns {Item[]} */
function group(entries, prefix, separator) {
  /** @type {Item[]} */
  const items = [];
  for (const entry of entries) {
    const folder = folderOf(entry.key, prefix, separator);
    const last = items.at(-1);
    if (!folder) items.push({key: entry.key, entry});
    else if (last?.count && compare(last.key, folder) === 0) last.count++;
    else items.push({key: folder, count: 1});
  }
  return items;
}

export class Listing {
  revision = 0n;
  count = 0;
  /** No other revision will do, so a compaction is final. */
  #isPinned = false;

  /** @param {Range[]} ranges @param {AbortSignal} signal */
  constructor(ranges, signal) {
    this.ranges = ranges;
    this.signal = signal;
  }

  /** @param {Range[]} ranges @param {AbortSignal} signal @param {bigint} [revision] 0 for now @returns {Promise<Listing>} */
  static async open(ranges, signal, revision = 0n) {
    const listing = new Listing(ranges, signal);
    listing.revision = revision;
    listing.#isPinned = revision > 0n;
    listing.count = await listing.#countOf(ranges);
    return listing;
  }

  /** @param {Range} range @returns {Promise<Listing>} */
  within(range) {
    return Listing.open(intersect(this.ranges, [range]), this.signal, this.revision);
  }

  /** @param {object} request @param {number} [maxBytes] @returns {Promise<{entries: Entry[], count: number, head: bigint}>} */
  async #read(request, maxBytes) {
    const {header, kvs = [], count = 0} =
      await call('kv/range', {revision: String(this.revision), ...request}, {signal: this.signal, timeoutMs: TIMEOUT_MS, maxBytes})
        .catch((error) => Promise.reject(this.#isPinned ? explainGone(error, this.revision) : error));
    this.revision ||= BigInt(header.revision);
    return {entries: kvs.map(entryOf), count: Number(count), head: BigInt(header.revision)};
  }

  /** @param {Range[]} ranges @returns {Promise<number>} */
  async #countOf(ranges) {
    let count = 0;
    for (const range of ranges) count += (await this.#read({...toRequest(range), count_only: true})).count;
    return count;
  }

  /**
   * The first keys of the listing within `range`. At an earlier revision the server walks the whole range to count it,
   * so paging would be quadratic. The page is therefore read at the current revision, and only the part of the range
   * that it covers is checked at the listing's, and read again if it differs.
   * @param {Range} range @param {number} limit @param {boolean} withValues @returns {Promise<Page>}
   */
  async #page(range, limit, withValues) {
    const [part, nextPart] = intersect(this.ranges, [range]);
    if (!part) return {entries: [], next: null};
    let {end} = part;
    /** @param {bigint} revision */
    const read = async (revision) => {
      const request = {...toRequest({start: part.start, end}), limit, keys_only: !withValues, revision: String(revision)};
      const response = await this.#read(request, withValues && limit > 1 ? MAX_RESPONSE_BYTES : undefined);
      if (response.count > limit) end = successor(response.entries[limit - 1].key);
      return response;
    };
    const {entries: current, head} = await read(0n);
    const isSame = head === this.revision ||
      (current.length > 0 && current.every(({mod}) => mod <= this.revision) && await this.#countOf([{start: part.start, end}]) === current.length);
    const entries = isSame ? current : (await read(this.revision)).entries;
    return {entries, next: end === part.end ? nextPart?.start ?? null : end};
  }

  /**
   * A folder in which the page ends is counted and skipped, so its size does not matter.
   * @param {Uint8Array} prefix @param {Uint8Array} separator @param {{start: Uint8Array, limit: number}} [cursor]
   */
  async children(prefix, separator, cursor) {
    const {start, end} = prefixRange(prefix);
    const page = await this.#page({start: cursor?.start ?? start, end}, cursor?.limit ?? TREE_PAGE, false);
    const items = group(page.entries, prefix, separator);
    const last = items.at(-1);
    let {next} = page;
    if (next && last?.count && startsWith(next, last.key)) {
      last.count = await this.#countOf(intersect(this.ranges, [prefixRange(last.key)]));
      next = prefixRange(last.key).end;
    }
    return {items, cursor: next && {start: next, limit: items.length === 1 ? TREE_PROBE : TREE_PAGE}};
  }

  /** The API cannot limit a response by size, so pages with values start small and adapt. @param {boolean} withValues */
  async *pages(withValues) {
    let limit = withValues ? 8 : SCAN_PAGE;
    /** @type {Uint8Array | null} */
    let start = ZERO;
    while (start) {
      /** @type {Page | null} */
      const page = await this.#page({start, end: null}, limit, withValues).catch((error) => {
        if (error instanceof TooLarge) return null;
        throw error;
      });
      if (!page) {
        limit = Math.ceil(limit / 16);
        continue;
      }
      const bytes = page.entries.reduce((sum, {value}) => sum + value.length, 1);
      if (withValues) limit = Math.min(4 * limit, SCAN_VALUES_PAGE, Math.ceil(limit * SCAN_PAGE_BYTES / bytes));
      start = page.next;
      yield page.entries;
    }
  }

  /** @param {Entry} entry */
  async valueOf({key}) {
    return (await this.#read({key: toBase64(key)})).entries[0].value;
  }
}
