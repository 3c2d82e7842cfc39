// Addresses of keys and prefixes, and the folders of keys as text and links.
import {encode, show, showEnd} from '../lib/bytes.js';
import {address, h} from '../lib/dom.js';
import {count} from '../lib/units.js';
import {folderOf, startsWith} from './ranges.js';

/** @typedef {{api: string, at?: {revision: bigint}}} Api */

export const SLASH = encode('/');

/** @param {string} screen @param {Api} store @param {Record<string, string>} params empty ones are left out @returns {string} */
export const addressIn = (screen, {api, at}, params) =>
  address(screen, Object.fromEntries(Object.entries({api: api === 'v2' ? api : '', ...params, ...at && {at: String(at.revision)}}).filter(([, value]) => value)));

/** @param {Api} store @param {Uint8Array} key @returns {string} */
export const keyAddress = (store, key) => addressIn('key', store, {key: show(key)});

/** @param {Uint8Array} key @param {Uint8Array} separator @returns {Uint8Array[]} the folders that hold it, outermost first */
export function foldersOf(key, separator) {
  const folders = [];
  for (let folder = folderOf(key, new Uint8Array(), separator); folder; folder = folderOf(key, folder, separator)) folders.push(folder);
  return folders;
}

/** @param {Uint8Array[]} keys not empty @returns {Uint8Array} the innermost folder that holds them all */
export const commonFolder = (keys) => foldersOf(keys[0], SLASH).findLast((folder) => keys.every((key) => startsWith(key, folder))) ?? new Uint8Array();

/**
 * Accounts for all the keys, as in "200 in /svc/, 1 in /users/, 7 elsewhere".
 * @param {Uint8Array[]} keys not empty @param {number} limit of folders @param {(folder: Uint8Array) => HTMLElement} draw
 * @returns {import('../lib/dom.js').Leaf[]}
 */
export function folderCounts(keys, limit, draw) {
  const common = commonFolder(keys);
  /** @type {Map<string, {folder: Uint8Array, n: number}>} */
  const folders = new Map();
  for (const key of keys) {
    const folder = folderOf(key, common, SLASH) ?? common, id = String(folder);
    folders.set(id, {folder, n: 1 + (folders.get(id)?.n ?? 0)});
  }
  const named = [...folders.values()].sort((a, b) => b.n - a.n).slice(0, limit), rest = named.reduce((left, {n}) => left - n, keys.length);
  return [
    ...named.flatMap(({folder, n}, i) => [`${i ? ', ' : ''}${count(n)} ${folder === common && folders.size > 1 ? 'directly in' : 'in'} `,
      folder.length ? draw(folder) : 'the top level']),
    rest > 0 && `, ${count(rest)} elsewhere`,
  ];
}

/** @param {Uint8Array} key @param {Uint8Array} separator @param {(prefix: Uint8Array) => string} addressOf @returns {HTMLElement} */
export function path(key, separator, addressOf) {
  const folders = foldersOf(key, separator).filter((folder) => folder.length < key.length);
  return h('span', {class: 'path'},
    folders.map((folder, i) => h('a', {href: addressOf(folder)}, show(folder.subarray(folders[i - 1]?.length)))),
    showEnd(key.subarray(folders.at(-1)?.length)));
}
