// The v2 keyspace as a Store. It has its own users, real directories, no paging and no history.
import {compare, decode, encode, show} from '../lib/bytes.js';
import {requireChanges} from '../lib/session.js';
import {askForV2Login, v2Authorization} from '../lib/v2login.js';
import {FULL_ACCESS} from './access.js';
import {SLASH, foldersOf} from './links.js';

/** @typedef {import('./store.js').Entry} Entry */
/** @typedef {{key?: string, value?: string, dir?: boolean, nodes?: Node[], ttl?: number, createdIndex: number, modifiedIndex: number}} Node */

const KEY_NOT_FOUND = 100, COMPARE_FAILED = 101, NOT_A_FILE = 102, NODE_EXISTS = 105, DIRECTORY_NOT_EMPTY = 108, UNAUTHORIZED = 110;
const TIMEOUT_MS = 60000;

/** @param {Uint8Array} key @returns {string} */
function urlOf(key) {
  const names = decode(key)?.split('/').filter(Boolean);
  // The browser would resolve dots, and so send the request to another key or route.
  if (!names || names.some((name) => name === '.' || name === '..')) {
    throw new Error(`${show(key)} is not a v2 key. It must be UTF-8, and no part of it may be "." or "..".`);
  }
  return `v2/keys/${names.map(encodeURIComponent).join('/')}`;
}

/**
 * @param {string} method @param {Uint8Array} key @param {Record<string, string>} fields
 * @param {number[]} expected error codes that are results @param {AbortSignal} [signal]
 * @returns {Promise<{node?: Node, index: bigint}>} without a node after an expected error
 */
async function request(method, key, fields, expected, signal) {
  if (method !== 'GET') requireChanges();
  const form = new URLSearchParams(fields);
  const url = method === 'PUT' ? urlOf(key) : `${urlOf(key)}?${form}`;
  for (;;) {
    const response = await fetch(url, {
      method, body: method === 'PUT' ? form : null, headers: v2Authorization ? {authorization: v2Authorization} : {},
      signal: AbortSignal.any([AbortSignal.timeout(TIMEOUT_MS), ...signal ? [signal] : []]),
    }).catch(() => {
      signal?.throwIfAborted();
      throw new Error(`No response from ${location.host}.${method === 'GET' ? '' : ' The change may or may not have been applied.'}`);
    });
    const text = await response.text();
    const json = text.startsWith('{') ? JSON.parse(text) : {};
    if (response.ok || expected.includes(json.errorCode)) {
      return {node: json.node, index: BigInt(response.headers.get('x-etcd-index') ?? 0)};
    }
    if (response.status === 404 && !json.errorCode) throw new Error('The v2 API is disabled on this server (enable-v2).');
    const reason = [json.message ?? (text.trim() || `HTTP status ${response.status}`), json.cause].filter(Boolean).join(': ');
    if (response.status !== 401 || !await askForV2Login(`The server responded: ${reason}`)) throw new Error(reason);
  }
}

/** @param {Node} node @returns {Entry} */
const entryOf = (node) => ({
  key: encode(node.key ?? '/'), value: encode(node.value ?? ''), ttl: node.ttl,
  created: BigInt(node.createdIndex ?? 0), mod: BigInt(node.modifiedIndex ?? 0),
});

/**
 * A node expires with the directories above it, and so gets their TTL if that is shorter.
 * @param {Node} node @param {number} above @returns {Node[]} it and everything below it, children first
 */
function flatten(node, above) {
  const ttl = Math.min(node.ttl ?? Infinity, above);
  return [...(node.nodes ?? []).flatMap((child) => flatten(child, ttl)), ttl < Infinity ? {...node, ttl} : node];
}

/** @param {Uint8Array} key @param {AbortSignal} signal @returns {Promise<number>} the shortest TTL of the readable directories above it */
async function ttlAbove(key, signal) {
  const parents = foldersOf(key, SLASH).filter(({length}) => length > 1 && length < key.length);
  const found = await Promise.all(parents.map((parent) => request('GET', parent, {quorum: 'true'}, [KEY_NOT_FOUND, UNAUTHORIZED], signal)));
  return Math.min(...found.map(({node}) => node?.ttl ?? Infinity));
}

/** @param {Uint8Array} key @param {AbortSignal} signal @returns {Promise<boolean>} */
export const hasDirectory = async (key, signal) => Boolean((await request('GET', key, {quorum: 'true'}, [KEY_NOT_FOUND], signal)).node?.dir);

/** @param {Node | undefined} node @returns {import('./store.js').Item[]} */
const itemsOf = (node) => (node?.dir ? node.nodes ?? [] : node ? [node] : [])
  .map((child) => child.dir ? {key: encode(`${child.key}/`)} : {key: encode(child.key ?? ''), entry: entryOf(child)});

/** @type {import('./store.js').Store} */
export const v2 = {
  api: 'v2',
  batchSize: 1,
  access: async () => FULL_ACCESS,

  async list(prefix, purpose, signal) {
    /** @param {Uint8Array} key @param {boolean} recursive */
    const get = (key, recursive) => request('GET', key, {quorum: 'true', sorted: 'true', recursive: String(recursive)}, [KEY_NOT_FOUND], signal);
    const {node, index} = await get(prefix, purpose !== 'browse');
    const nodes = node ? flatten(node, purpose === 'export' ? await ttlAbove(prefix, signal) : Infinity) : [];
    const entries = nodes.filter(({dir}) => !dir).map(entryOf);
    return {
      revision: index,
      count: purpose === 'browse' ? undefined : entries.length,
      emptyDirectories: nodes.filter((each) => each.dir && each.key && each.key !== '/' && !each.nodes?.length).map(entryOf),
      children: async (key) => ({items: itemsOf(compare(key, prefix) ? (await get(key, false)).node : node), cursor: null}),
      async *pages() {
        yield entries;
      },
      valueOf: async ({value}) => value,
      // A recursive delete would also take new keys, and hidden ones, which were not counted.
      async deleteAll(onProgress, stop, deletion) {
        let deleted = 0;
        for (const each of nodes.filter(({key}) => key && key !== '/')) {
          stop.throwIfAborted();
          if (each.dir) await request('DELETE', entryOf(each).key, {dir: 'true'}, [KEY_NOT_FOUND, DIRECTORY_NOT_EMPTY]);
          else if (await v2.remove(entryOf(each), deletion)) onProgress(++deleted);
        }
      },
    };
  },

  async read(key, signal) {
    const {node, index} = await request('GET', key, {quorum: 'true'}, [KEY_NOT_FOUND], signal);
    if (node?.dir) throw new Error(`${show(key)} is a directory.`);
    return {entry: node ? entryOf(node) : null, revision: index};
  },

  readAll: async ([key], signal) => [(await v2.read(key, signal)).entry],

  async writeAll([{key, value, expected, isDirectory}], expiry) {
    const text = decode(value);
    if (text === null) throw new Error('The v2 API can only return values that are UTF-8.');
    // A write without a TTL would make the key permanent.
    const ttl = expiry === 'keep' && expected?.ttl !== undefined ? Math.max(1, (await v2.read(key)).entry?.ttl ?? 0)
      : typeof expiry === 'object' && 'ttl' in expiry ? expiry.ttl : '';
    /** @type {Record<string, string>} */
    const condition = expected ? {prevIndex: String(expected.mod)} : {prevExist: 'false'};
    /** @type {Record<string, string>} */
    const content = isDirectory ? {dir: 'true'} : {value: text};
    const {node} = await request('PUT', key, {...content, ttl: String(ttl), ...condition}, [KEY_NOT_FOUND, COMPARE_FAILED, NODE_EXISTS]);
    return node !== undefined;
  },

  async remove({key, mod}) {
    return (await request('DELETE', key, {prevIndex: String(mod)}, [KEY_NOT_FOUND, COMPARE_FAILED, NOT_A_FILE])).node !== undefined;
  },
};
