// The versions of one v3 key, newest first. Older ones are read on demand by stepping back one revision at a time,
// because a watch from the start would send every version of a busy key.
import {toBase64} from '../lib/bytes.js';
import {isCompacted} from './listing.js';
import {runStream} from './stream.js';
import {readAt} from './v3.js';

/** @typedef {{revision: bigint, entry: import('./store.js').Entry | null}} Version without an entry, a deletion */

const PAGE_VERSIONS = 20;
const PAGE_BYTES = 4 << 20;
const PROGRESS_MS = 50;

/**
 * Stepping back ends where the key does not exist. Only a watch finds the deletion before that.
 * @param {Uint8Array} key @param {bigint} until @param {AbortSignal} signal
 * @returns {Promise<{revisions: bigint[], until: bigint, isCompacted: boolean}>}
 */
async function findDeletions(key, until, signal) {
  for (let from = '1'; ;) {
    /** @type {bigint[]} */
    const revisions = [];
    const compacted = await runStream([{key: toBase64(key), start_revision: from, filters: ['NOPUT']}], (result) => {
      for (const {kv} of result.events ?? []) revisions.push(BigInt(kv.mod_revision));
      const isProgress = !result.events && !result.created && BigInt(result.header.revision ?? 0) >= until;
      return result.compact_revision ?? (isProgress ? '' : undefined);
    }, signal, PROGRESS_MS);
    if (!compacted) return {revisions, until, isCompacted: from !== '1'};
    from = compacted;
  }
}

export class History {
  /** @type {Version[]} */
  versions = [];
  /** @type {'' | 'complete' | 'compacted'} why there is no older version; '' if there may be one */
  end = '';
  isLoading = false;
  /** @type {Awaited<ReturnType<findDeletions>> | undefined} */
  #deletions;
  #capacity = 2 * PAGE_VERSIONS;

  /** @param {Uint8Array} key @param {import('./store.js').Entry | null} entry @param {bigint} revision at which it was read */
  constructor(key, entry, revision) {
    this.key = key;
    this.revision = revision;
    if (entry) this.versions.push({revision: entry.mod, entry});
  }

  /** Adds a new version. The oldest ones make room, and can be read again. @param {Version} version */
  add(version) {
    this.revision = version.revision;
    // A revision may change a key several times, and a read sees only the last change.
    if (this.versions[0]?.revision === version.revision) this.versions.shift();
    if (this.versions.unshift(version) <= this.#capacity) return;
    this.versions.pop();
    this.end = '';
  }

  /** @param {AbortSignal} signal */
  async loadOlder(signal) {
    if (this.isLoading) return;
    this.isLoading = true;
    await this.#loadPage(signal).finally(() => this.isLoading = false);
  }

  /** @param {AbortSignal} signal */
  async #loadPage(signal) {
    this.#capacity = Math.max(this.#capacity, this.versions.length + 2 * PAGE_VERSIONS);
    for (let count = 0, bytes = 0; !this.end && count < PAGE_VERSIONS && bytes < PAGE_BYTES; count++) {
      const oldest = this.versions.at(-1);
      const found = await this.#versionAt(oldest ? oldest.revision - 1n : this.revision, signal);
      if (oldest !== this.versions.at(-1)) continue;
      if (typeof found === 'string') {
        this.end = found;
      } else {
        this.versions.push(found);
        bytes += found.entry?.value.length ?? 0;
      }
    }
  }

  /** @param {bigint} revision @param {AbortSignal} signal @returns {Promise<Version | 'complete' | 'compacted'>} */
  async #versionAt(revision, signal) {
    try {
      const entry = await readAt(this.key, revision, signal);
      if (entry) return {revision: entry.mod, entry};
    } catch (error) {
      if (isCompacted(error)) return 'compacted';
      throw error;
    }
    if (!this.#deletions || this.#deletions.until < revision) this.#deletions = await findDeletions(this.key, revision, signal);
    const deletion = this.#deletions.revisions.findLast((candidate) => candidate <= revision);
    if (deletion) return {revision: deletion, entry: null};
    return this.#deletions.isCompacted ? 'compacted' : 'complete';
  }
}
