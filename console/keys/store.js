// What the screens need from a keyspace. v3.js and v2.js provide it.

/**
 * @typedef {object} Entry a key at one revision; for the v2 API, revisions are indexes
 * @property {Uint8Array} key
 * @property {Uint8Array} value empty if only keys were requested
 * @property {bigint} created
 * @property {bigint} mod
 * @property {bigint} [version] v3 only
 * @property {string} [lease] v3 only
 * @property {number} [ttl] v2 only: seconds left; in a listing to export, until the key or a directory above it expires
 * @property {boolean} [isDirectory] v2 only
 */

/**
 * @typedef {object} Item a key with its entry, or else a folder
 * @property {Uint8Array} key
 * @property {Entry} [entry]
 * @property {number} [count]
 * @property {boolean} [isOpen]
 * @property {import('./difference.js').Kind | ''} [change] of a key at an earlier time
 * @property {import('./difference.js').Counts} [changes] of a folder at an earlier time
 */

/** @typedef {import('./deletions.js').Deletion} Deletion v3 records in it what it deletes */
/** @typedef {'keep' | 'none' | {ttl: number} | {lease: string}} Expiry */
/** @typedef {{key: Uint8Array, value: Uint8Array, expected: Entry | null, deletes?: boolean, isDirectory?: boolean, isStale?: boolean}} Write applies only if the key is still `expected`; `isStale` if it is known to have changed */

/**
 * @typedef {object} Listing the keys with a prefix, at one revision
 * @property {bigint} revision
 * @property {number} [count]
 * @property {Entry[]} [emptyDirectories] v2 only
 * @property {(prefix: Uint8Array, separator: Uint8Array, cursor: any) => Promise<{items: Item[], cursor: any}>} children
 *   some more items of one level; the cursor starts undefined and ends null
 * @property {(withValues: boolean) => AsyncIterable<Entry[]>} pages
 * @property {(entry: Entry) => Promise<Uint8Array>} valueOf
 * @property {(onProgress: (deleted: number) => void, stop: AbortSignal, deletion: Deletion) => Promise<void>} deleteAll
 *   spares keys that were written after `revision`
 */

/**
 * @typedef {object} Store
 * @property {'v3' | 'v2'} api
 * @property {import('./times.js').Moment} [at] `list` shows this earlier revision
 * @property {number} batchSize the most keys for `readAll` and `writeAll`
 * @property {() => Promise<import('./access.js').Access>} access
 * @property {(prefix: Uint8Array, purpose: 'browse' | 'scan' | 'export' | 'delete', signal: AbortSignal) => Promise<Listing>} list
 * @property {(key: Uint8Array, signal?: AbortSignal) => Promise<{entry: Entry | null, revision: bigint}>} read
 * @property {(keys: Uint8Array[], signal: AbortSignal) => Promise<(Entry | null)[]>} readAll
 * @property {(writes: Write[], expiry: Expiry) => Promise<boolean>} writeAll all or none; only v3 can delete
 * @property {(entry: Entry, deletion: Deletion) => Promise<boolean>} remove only if the key is still `entry`
 */

export {};
