// A watch that outlives its connection. It resumes after the last revision that it has delivered, and reports a
// gap where that is impossible.
import {ApiError, Code, call, isDenied, openSocket} from '../lib/api.js';
import {toBase64} from '../lib/bytes.js';
import {messageOf} from '../lib/dom.js';
import {isCompacted} from './listing.js';
import {toRequest} from './ranges.js';

/** @typedef {import('./ranges.js').Range} Range */
/** @typedef {{type?: 'DELETE', kv: any, prev_kv?: any}} WatchEvent as the API sends it */

/**
 * @typedef {object} Cursor
 * @property {Range} range
 * @property {bigint} next the first revision that is not completely delivered
 * @property {number} delivered how many of its events are; a large revision arrives in fragments
 * @property {number} received how many of them the current stream has brought
 */

/**
 * @typedef {object} Handlers
 * @property {(events: WatchEvent[]) => void} onEvents
 * @property {(reason: string) => void} onGap
 * @property {(problem: string) => void} onState '' once the watch is established
 */

const FIRST_RETRY_MS = 250;
const LAST_RETRY_MS = 4000;
const HEARTBEAT_MS = 5000;
/** Counted, not timed, because a browser delays the timers of a hidden tab. */
const MAX_MISSED_HEARTBEATS = 3;

/** @param {bigint} a @param {bigint} b @returns {bigint} */
const max = (a, b) => a > b ? a : b;

/** @param {Cursor} cursor @param {bigint} next */
const moveTo = (cursor, next) => Object.assign(cursor, {next, delivered: 0, received: 0});

/** @typedef {{number: string, marks: string[]}} Incarnation two bootstraps share a number, but no mark */

/** @param {string} text `NUMBER;MARK,MARK...` @returns {Incarnation | undefined} nothing if the server does not say */
function parseIncarnation(text) {
  const [number, ...marks] = text.split(/[;,]/);
  return /^[0-9a-f]+$/.test(number) ? {number, marks: marks.filter((mark) => !/^0?$/.test(mark))} : undefined;
}

/** @param {Incarnation | undefined} a @param {Incarnation | undefined} b @returns {boolean} */
function areOtherHistories(a, b) {
  if (!a || !b) return false;
  return a.number !== b.number || (a.marks.length > 0 && b.marks.length > 0 && !a.marks.some((mark) => b.marks.includes(mark)));
}

/**
 * Runs one watch stream. It ends with what `onResult` returns other than undefined, and throws if it breaks.
 * @template T
 * @param {object[]} watches @param {(result: any) => T | undefined} onResult
 * @param {AbortSignal} signal @param {number} progressMs how often to request a progress notification
 * @returns {Promise<T>}
 */
export async function runStream(watches, onResult, signal, progressMs = HEARTBEAT_MS) {
  signal.throwIfAborted();
  const socket = openSocket('watch');
  const ended = new AbortController();
  let timer = 0, missed = 0;
  try {
    return await new Promise((resolve, reject) => {
      const lost = () => reject(new ApiError(Code.UNAVAILABLE, `The watch was interrupted: ${location.host} is unreachable, or has no quorum.`));
      signal.addEventListener('abort', () => reject(signal.reason), {signal: ended.signal});
      timer = setInterval(() => {
        if (++missed * progressMs > MAX_MISSED_HEARTBEATS * HEARTBEAT_MS) lost();
        else if (socket.readyState === WebSocket.OPEN) socket.send('{"progress_request":{}}');
      }, progressMs);
      socket.onclose = lost;
      socket.onopen = () => watches.forEach((watch) => socket.send(JSON.stringify({create_request: watch})));
      socket.onmessage = ({data}) => {
        missed = 0;
        const {result, error} = JSON.parse(data);
        const isRefused = error || (result.canceled && !result.compact_revision);
        const outcome = isRefused ? undefined : onResult(result);
        if (isRefused) reject(new ApiError(Code.UNKNOWN, error?.message ?? result.cancel_reason ?? 'The server canceled the watch.'));
        else if (outcome !== undefined) resolve(outcome);
      };
    });
  } finally {
    ended.abort();
    clearInterval(timer);
    socket.onmessage = null;
    socket.close();
  }
}

export class Watch {
  /** The highest revision that the cluster is known to have had. */
  #seen = 0n;
  #compacted = 1n;
  #cluster = '';
  /** @type {Incarnation | undefined} */
  #incarnation;
  /** The last put that was delivered, unless its revision deleted the key again. @type {{key: string, mod_revision: string} | undefined} */
  #witness;
  #retryMs = FIRST_RETRY_MS;

  /** @param {Range[]} ranges @param {bigint} from 0 for "now" @param {boolean} withPrevious @param {Handlers} handlers */
  constructor(ranges, from, withPrevious, handlers) {
    /** @type {Cursor[]} */
    this.cursors = ranges.map((range) => ({range, next: from, delivered: 0, received: 0}));
    this.withPrevious = withPrevious;
    this.handlers = handlers;
  }

  /** Delivers events until the signal aborts; another call continues there. Throws if it is not permitted. @param {AbortSignal} signal */
  async run(signal) {
    while (!signal.aborted) {
      try {
        await this.#locate(signal);
        await this.#stream(signal);
      } catch (error) {
        if (signal.aborted) return;
        if (!(error instanceof ApiError) || isDenied(error) || /permission denied/.test(error.text)) throw error;
        this.handlers.onState(messageOf(error));
        await new Promise((resolve) => setTimeout(resolve, this.#retryMs));
        this.#retryMs = Math.min(2 * this.#retryMs, LAST_RETRY_MS);
      }
    }
  }

  /** A linearizable read renews the login, and reveals a restore, after which revisions repeat. @param {AbortSignal} signal */
  async #locate(signal) {
    let reported = '';
    const {header} = await call('kv/range', {key: toBase64(this.cursors[0].range.start), count_only: true},
      {signal, onIncarnation: (text) => reported = text});
    const incarnation = parseIncarnation(reported);
    const revision = BigInt(header.revision);
    if (this.#cluster === '' && this.cursors[0].next > revision + 1n) {
      throw new Error(`The cluster has not reached revision ${this.cursors[0].next}. It is at revision ${revision}.`);
    }
    const isRestored = this.#cluster !== '' && (revision < this.#seen || header.cluster_id !== this.#cluster ||
      areOtherHistories(incarnation, this.#incarnation) || await this.#isRewritten(signal));
    if (isRestored) {
      this.#compacted = 1n;
      this.#witness = undefined;
      this.handlers.onGap(`The cluster was restored or replaced. The watch continues after its revision ${revision}.`);
    }
    for (const cursor of this.cursors) if (isRestored || !cursor.next) moveTo(cursor, revision + 1n);
    this.#seen = revision;
    this.#cluster = header.cluster_id;
    if (incarnation || isRestored) this.#incarnation = incarnation;
  }

  /** Finds a restored cluster that has passed the old revision and reports no incarnation, such as etcd. @param {AbortSignal} signal @returns {Promise<boolean>} */
  async #isRewritten(signal) {
    if (!this.#witness) return false;
    const {key, mod_revision: revision} = this.#witness;
    if (this.cursors.some(({next, delivered}) => delivered && next === BigInt(revision))) return false;
    try {
      return (await call('kv/range', {key, revision, keys_only: true}, {signal})).kvs?.[0].mod_revision !== revision;
    } catch (error) {
      if (isCompacted(error)) return false;
      throw error;
    }
  }

  /** Ends after a compaction. @param {AbortSignal} signal */
  #stream(signal) {
    // A watch that starts in the future gets no progress notifications, so each starts one revision early.
    const watches = this.cursors.map(({range, next}, i) => ({
      ...toRequest(range), watch_id: i + 1, start_revision: String(max(next - 1n, this.#compacted)),
      prev_kv: this.withPrevious, fragment: true,
    }));
    for (const cursor of this.cursors) cursor.received = 0;
    return runStream(watches, (result) => {
      if (result.compact_revision) return this.#skipTo(BigInt(result.compact_revision));
      this.#retryMs = FIRST_RETRY_MS;
      if (result.created) this.handlers.onState('');
      else if (result.events) this.#deliver(this.cursors[result.watch_id - 1], result.events, result.fragment);
      else this.cursors.forEach((cursor) => this.#advance(cursor, BigInt(result.header.revision)));
      return undefined;
    }, signal);
  }

  /** @param {Cursor} cursor @param {bigint} revision is complete */
  #advance(cursor, revision) {
    if (revision >= cursor.next) moveTo(cursor, revision + 1n);
    this.#seen = max(this.#seen, revision);
  }

  /** @param {Cursor} cursor @param {WatchEvent[]} events @param {boolean} [isFragment] the last revision may continue */
  #deliver(cursor, events, isFragment) {
    const fresh = events.filter(({kv}) => {
      const revision = BigInt(kv.mod_revision);
      if (revision > cursor.next) moveTo(cursor, revision);
      if (revision < cursor.next || cursor.received++ < cursor.delivered) return false;
      cursor.delivered++;
      return true;
    });
    this.#advance(cursor, BigInt(events[events.length - 1].kv.mod_revision) - (isFragment ? 1n : 0n));
    for (const {type, kv} of fresh) {
      if (!type) this.#witness = kv;
      else if (kv.key === this.#witness?.key && kv.mod_revision === this.#witness?.mod_revision) this.#witness = undefined;
    }
    if (fresh.length) this.handlers.onEvents(fresh);
  }

  /** @param {bigint} oldest the oldest revision that the cluster has kept */
  #skipTo(oldest) {
    const first = this.cursors.reduce((lowest, {next}) => next < lowest ? next : lowest, oldest);
    if (first < oldest) this.handlers.onGap(`Events of revisions ${first} to ${oldest - 1n} are missing, because they were compacted.`);
    for (const cursor of this.cursors) if (cursor.next < oldest) moveTo(cursor, oldest);
    return this.#compacted = oldest;
  }
}
