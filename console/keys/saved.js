// The values of unfinished restores, and those that restores and imports replace, in the browser's IndexedDB. Their writes
// can cause a compaction, so this may be the only copy. It outlasts a reload and the tab, and is offered only
// to the same user of the same cluster.
import {messageOf} from '../lib/dom.js';
import {session} from '../lib/session.js';
import {memberStatus} from '../lib/status.js';

/** @typedef {import('./store.js').Entry} Entry */
/** @typedef {{id: string, title: string, prefix: Uint8Array, count: number, lost: number, time: number, isReplaced?: boolean}} Saved */

const STORES = ['restores', 'values'];
/** Browsers limit the size of one record. */
const RECORD_BYTES = 8 << 20;

/** Emits "change" when values have been saved or discarded. */
export const savedEvents = new EventTarget();

/**
 * Resolves once the transaction is on disk.
 * @param {IDBTransactionMode} mode @param {(restores: IDBObjectStore, values: IDBObjectStore) => IDBRequest} work
 * @returns {Promise<any>} the result of the request that `work` returns
 */
async function transact(mode, work) {
  const opening = indexedDB.open(`conclave:${location.pathname}:${session.user}`);
  opening.onupgradeneeded = () => STORES.forEach((name) => opening.result.createObjectStore(name));
  await new Promise((onsuccess, reject) => Object.assign(opening, {onsuccess, onerror: () => reject(opening.error)}));
  const transaction = opening.result.transaction(STORES, mode, {durability: 'strict'});
  opening.result.close(); // It waits for the transaction.
  let request;
  try {
    request = work(transaction.objectStore('restores'), transaction.objectStore('values'));
  } catch (error) {
    transaction.abort();
    throw error;
  }
  await new Promise((oncomplete, reject) => Object.assign(transaction, {oncomplete, onabort: () => reject(transaction.error)}));
  if (mode === 'readwrite') savedEvents.dispatchEvent(new Event('change'));
  return request.result;
}

/** One address, such as that of an SSH tunnel, can lead to several clusters in turn. @returns {Promise<string>} */
const keyspace = async () => `${(await memberStatus()).header.cluster_id}${session.config.namespace ? ' namespace' : ''}`;

/** An array sorts after every string and number. @param {...string} path @returns {IDBKeyRange} */
const below = (...path) => IDBKeyRange.bound(path, [...path, []]);

/** Of all clusters. A browser that refuses storage has none, and `save` reports that. @returns {Promise<number>} */
export const countSaved = () => transact('readonly', (restores) => restores.count()).catch(() => 0);

/** @returns {Promise<Saved[]>} */
export async function listSaved() {
  if (!await countSaved()) return [];
  const range = below(await keyspace());
  return transact('readonly', (restores) => restores.getAll(range));
}

/** @param {Omit<Saved, 'count' | 'time'>} restore @param {Entry[]} entries */
export async function save(restore, entries) {
  const path = [await keyspace(), restore.id];
  await transact('readwrite', (restores, values) => {
    values.delete(below(...path));
    for (let start = 0, end = 0; start < entries.length; start = end) {
      for (let bytes = 0; end < entries.length && bytes < RECORD_BYTES; end++) bytes += entries[end].key.length + entries[end].value.length;
      values.put(entries.slice(start, end), [...path, start]);
    }
    return restores.put({...restore, count: entries.length, time: Date.now()}, path);
  }).catch((error) => {
    throw new Error(`Nothing was written, because the browser could not save the values first (${messageOf(error) || error.name}). ` +
      (restore.isReplaced ? 'Use conclavectl revert or import.' : 'Export the values and import that file, or use conclavectl revert.'), {cause: error});
  });
}

/** @param {string} id @returns {Promise<Entry[]>} */
export async function readSaved(id) {
  const range = below(await keyspace(), id);
  const entries = (await transact('readonly', (_, values) => values.getAll(range))).flat();
  if (!entries.length) throw new Error('The saved values are gone: another tab has restored or discarded them.');
  return entries;
}

/** @param {string} [id] without it, all of this user's */
export async function discardSaved(id) {
  const range = id === undefined ? below() : below(await keyspace(), id);
  await transact('readwrite', (restores, values) => {
    values.delete(range);
    return restores.delete(range);
  });
}
