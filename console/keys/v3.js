// The v3 keyspace as a Store. Every write is a transaction that compares the revision which the user has seen.
import {ApiError, call, change} from '../lib/api.js';
import {toBase64} from '../lib/bytes.js';
import {permittedRanges} from './access.js';
import {deleteRun} from './deletions.js';
import {Listing, entryOf} from './listing.js';
import {intersect, prefixRange} from './ranges.js';
import {sweep} from './sweep.js';

/** @typedef {import('./store.js').Entry} Entry */

/** A key that does not exist has the revision 0. @param {Uint8Array} key @param {Entry | null} expected */
const unchanged = (key, expected) => ({key: toBase64(key), target: 'MOD', result: 'EQUAL', mod_revision: String(expected?.mod ?? 0)});

/** @param {any} response of a range @returns {Entry | null} */
const firstEntry = ({kvs}) => kvs ? entryOf(kvs[0]) : null;

/** @param {Uint8Array} key @param {bigint} revision @param {AbortSignal} signal @returns {Promise<Entry | null>} */
export async function readAt(key, revision, signal) {
  return firstEntry(await call('kv/range', {key: toBase64(key), revision: String(revision)}, {signal}));
}

/** @param {import('./store.js').Write[]} writes @param {string | undefined} lease undefined keeps each key's own */
async function putAll(writes, lease) {
  const {succeeded} = await change('kv/txn', {
    compare: writes.map(({key, expected}) => unchanged(key, expected)),
    success: writes.map(({key, value, expected, deletes}) => deletes ? {request_delete_range: {key: toBase64(key)}} : {
      request_put: {key: toBase64(key), value: toBase64(value), lease, ignore_lease: lease === undefined && expected !== null},
    }),
  });
  return succeeded === true;
}

/**
 * @param {Uint8Array} prefix @param {'readable' | 'writable'} permitted @param {bigint} revision 0 for now
 * @param {AbortSignal} signal @returns {Promise<Listing>}
 */
export const listAt = async (prefix, permitted, revision, signal) =>
  Listing.open(intersect((await permittedRanges())[permitted], [prefixRange(prefix)]), signal, revision);

/** @type {import('./store.js').Store} */
export const v3 = {
  api: 'v3',
  batchSize: 128,
  access: permittedRanges,

  async list(prefix, purpose, signal) {
    const listing = await listAt(prefix, purpose === 'delete' ? 'writable' : 'readable', this.at?.revision ?? 0n, signal);
    /** @type {import('./store.js').Listing['deleteAll']} */
    const deleteAll = (...args) => sweep(listing, ...args);
    return Object.assign(listing, {deleteAll});
  },

  async read(key, signal) {
    const response = await call('kv/range', {key: toBase64(key)}, {signal});
    return {entry: firstEntry(response), revision: BigInt(response.header.revision)};
  },

  async readAll(keys, signal) {
    const {responses} = await call('kv/txn', {success: keys.map((key) => ({request_range: {key: toBase64(key)}}))}, {signal});
    return responses.map((/** @type {any} */ response) => firstEntry(response.response_range));
  },

  async writeAll(writes, expiry) {
    if (typeof expiry === 'string') return putAll(writes, expiry === 'none' ? '0' : undefined);
    if ('lease' in expiry) return putAll(writes, expiry.lease);
    const {ID} = await change('lease/grant', {TTL: expiry.ttl});
    // An unused lease expires by itself, so a failure to revoke it does not matter.
    const revoke = () => change('lease/revoke', {ID}).catch(() => {});
    const succeeded = await putAll(writes, ID).catch(async (error) => {
      if (error instanceof ApiError && !error.isUncertain) await revoke();
      throw error;
    });
    if (!succeeded) await revoke();
    return succeeded;
  },

  remove: async ({key, mod, lease}, deletion) => await deleteRun(deletion, {key: toBase64(key)}, 'EQUAL', mod, {isLeased: Boolean(lease)}) !== null,
};

/** @param {import('./times.js').Moment} at @returns {import('./store.js').Store} */
export const v3At = (at) => ({...v3, at});
