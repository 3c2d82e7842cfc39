// What an import and a restore share: the preview of many guarded writes, and their batches. The server does not report
// its limits, so a batch is halved until it is accepted. That also finds the keys that other clients have changed.
import {ApiError} from '../lib/api.js';
import {show} from '../lib/bytes.js';
import {h, isAbort, messageOf, notice} from '../lib/dom.js';
import {count, plural} from '../lib/units.js';
import {progressText, showProgress} from './progress.js';
import {diffView} from './value.js';

/** @typedef {import('./store.js').Write} Write */

const BATCH_BYTES = 512 << 10;
/** They share the round trip and the fsync. A browser has six connections to a server. */
const WRITES_IN_FLIGHT = 4;
const NAMED = 5;

/** @template {{key: Uint8Array, value: Uint8Array}} T */
export class Batches {
  /** @param {number} limit @param {(batch: T[]) => Promise<boolean>} attempt @param {(item: T, error?: ApiError) => void} onRefused */
  constructor(limit, attempt, onRefused) {
    this.limit = limit;
    this.attempt = attempt;
    this.onRefused = onRefused;
  }

  /** Ends only when no batch is in flight, also after an error. @param {T[]} items @param {AbortSignal} stop @param {number} [inFlight] */
  async run(items, stop, inFlight = 1, limit = this.limit) {
    const queue = this.#split(items, limit);
    // An error ends one loop, which closes the generator for all.
    const outcomes = await Promise.allSettled(Array.from({length: inFlight}, async () => {
      for (const batch of queue) await this.#send(batch, stop);
    }));
    const errors = outcomes.flatMap((outcome) => outcome.status === 'rejected' ? [outcome.reason] : []);
    if (errors.length) throw errors.find((error) => !isAbort(error)) ?? errors[0];
  }

  /** @param {T[]} items @param {number} limit */
  *#split(items, limit) {
    for (let start = 0, end = 0; start < items.length; start = end) {
      for (let bytes = 0; end < items.length && end - start < Math.min(limit, this.limit) && bytes < BATCH_BYTES; end++) {
        bytes += 2 * items[end].key.length + items[end].value.length;
      }
      yield items.slice(start, end);
    }
  }

  /** @param {T[]} batch @param {AbortSignal} stop */
  async #send(batch, stop) {
    const half = Math.ceil(batch.length / 2);
    let excess;
    stop.throwIfAborted();
    try {
      if (await this.attempt(batch)) return;
    } catch (error) {
      if (!(error instanceof ApiError && /too many operations|too large|larger than max/.test(error.text))) throw error;
      if (/too many operations/.test(error.text)) this.limit = Math.min(this.limit, half);
      excess = error;
    }
    if (batch.length === 1) this.onRefused(batch[0], excess);
    else await this.run(batch, stop, 1, half);
  }
}

/** @param {[Write, label: HTMLElement][]} listed @param {number} total @returns {HTMLElement} */
export function previewOf(listed, total) {
  return h('div', {class: 'changes'}, listed.map(([{key, value, expected}, label], i) => {
    /** @type {HTMLElement} */
    const details = h('details', {
      open: i === 0,
      ontoggle: () => details.childElementCount === 1 && details.append(diffView(expected?.value ?? new Uint8Array(), value)),
    }, h('summary', {}, label, h('code', {}, show(key))));
    return details;
  }), total > listed.length && h('p', {}, `and ${count(total - listed.length)} more`));
}

/**
 * Does not throw: what was written before an error is part of the result.
 * @param {import('./store.js').Store} store @param {AsyncIterable<Write[]> | Write[][]} pages
 * @param {{verb: string, noun: string, total: number, status: HTMLElement, stop: AbortSignal}} options
 * @returns {Promise<{result: HTMLElement, isComplete: boolean}>} complete if every write was applied or in conflict
 */
export async function writePages(store, pages, {verb, noun, total, status, stop}) {
  const [conflicts, oversized] = ['changed after the preview', 'would exceed max-request-bytes']
    .map((cause) => ({cause, count: 0, names: /** @type {string[]} */ ([])}));
  let written = 0, ending = '', hasFailed = false;
  const batches = new Batches(store.batchSize, async (/** @type {Write[]} */ batch) => {
    const succeeded = !batch.some(({isStale}) => isStale) && await store.writeAll(batch, 'keep');
    if (succeeded) showProgress(status, verb, written += batch.length, total);
    return succeeded;
  }, ({key}, error) => {
    const skipped = error ? oversized : conflicts;
    if (skipped.count++ <= NAMED) skipped.names.push(skipped.count > NAMED ? '…' : show(key));
  });
  showProgress(status, verb, 0, total);
  try {
    for await (const page of pages) await batches.run(page, stop, WRITES_IN_FLIGHT);
  } catch (error) {
    hasFailed = !isAbort(error);
    ending = hasFailed ? messageOf(error) : `The ${noun} was stopped.`;
  }
  const remarks = [conflicts, oversized].map(({cause, count, names}) => count && `Skipped ${plural(count, 'key')} that ${cause}: ${names.join(', ')}.`);
  const text = [`${progressText(verb, written, total)}.`, ...remarks, ending].filter(Boolean).join(' ');
  return {result: notice(hasFailed || oversized.count ? 'failure' : written < total ? 'warning' : 'ok', h('span', {}, text)), isComplete: !ending && !oversized.count};
}
