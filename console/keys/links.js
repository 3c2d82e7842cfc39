// Addresses of keys and prefixes, and a key as a row of links to its folders.
import {encode, show, showEnd} from '../lib/bytes.js';
import {address, h} from '../lib/dom.js';
import {folderOf} from './ranges.js';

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

/** @param {Uint8Array} key @param {Uint8Array} separator @param {(prefix: Uint8Array) => string} addressOf @returns {HTMLElement} */
export function path(key, separator, addressOf) {
  const folders = foldersOf(key, separator).filter((folder) => folder.length < key.length);
  return h('span', {class: 'path'},
    folders.map((folder, i) => h('a', {href: addressOf(folder)}, show(folder.subarray(folders[i - 1]?.length)))),
    showEnd(key.subarray(folders.at(-1)?.length)));
}
