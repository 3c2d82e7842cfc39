// What an import and a restore share: the preview of many guarded writes, and their batches. The server does not report
// its limits, so a batch is halved until it is accepted. That also finds the keys that other clients have changed.
import {isExcess} from '../lib/api.js';
import {showEnd} from '../lib/bytes.js';
import {h, isAbort, messageOf, notice} from '../lib/dom.js';
import {count, plural} from '../lib/units.js';
import {progressText, showProgress} from './progress.js';
import {diffView} from './value.js';

/** @typedef {import('./store.js').Write} Write */

const BATCH_BYTES = 512 << 10;
/** They share the round trip and the fsync. A browser has six connections to a server. */
const WRITES_IN_FLIGHT = 4;
const NAMED = 5;
/** A larger first value would push the other keys out of view. */
const OPENED_BYTES = 4096;

/** @template {{key: Uint8Array, value: Uint8Array}} T */
export class Batches {
  /** @param {number} limit @param {(batch: T[]) => Promise<boolean>} attempt @param {(item: T, error?: Error) => void} onRefused */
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
      if (!isExcess(error)) throw error;
      if (/too many operations/.test(error.text)) this.limit = Math.min(this.limit, half);
      excess = error;
    }
    if (batch.length === 1) this.onRefused(batch[0], excess);
    else await this.run(batch, stop, 1, half);
  }
}

/** The list is one tab stop. @param {KeyboardEvent} event */
function moveByArrow(event) {
  const from = /** @type {HTMLElement} */ (event.target);
  const item = from.matches('summary') ? from.parentElement : null;
  const next = {ArrowDown: item?.nextElementSibling, ArrowUp: item?.previousElementSibling}[event.key]?.querySelector('summary');
  if (!next) return;
  event.preventDefault();
  [from.tabIndex, next.tabIndex] = [-1, 0];
  next.focus();
}

/** @param {[Write, label: HTMLElement][]} listed @param {number} total @returns {HTMLElement} */
export function previewOf(listed, total) {
  return h('div', {class: 'changes', onkeydown: moveByArrow}, listed.map(([{key, value, expected}, label], i) => {
    /** @type {HTMLElement} */
    const details = h('details', {
      open: i === 0 && value.length + (expected?.value.length ?? 0) <= OPENED_BYTES,
      ontoggle: () => details.childElementCount === 1 && details.append(Object.assign(diffView(expected?.value ?? new Uint8Array(), value), {tabIndex: -1})),
    }, h('summary', {tabindex: i ? -1 : 0, autofocus: i === 0}, label, h('code', {}, showEnd(key))));
    return details;
  }), total > listed.length && h('p', {}, `and ${count(total - listed.length)} more`));
}

/** @param {Write[]} writes @returns {string} the first few keys */
export const namesOf = (writes) => writes.slice(0, NAMED + 1).map(({key}, i) => i < NAMED ? showEnd(key) : '…').join(', ');

/**
 * Does not throw: what was written before an error is part of the result. That is green only if nothing was left out.
 * @param {import('./store.js').Store} store @param {AsyncIterable<Write[]> | Write[][]} pages
 * @param {{verb: string, noun: string, total: number, omitted?: {count: number, remarks: string[]}, status: HTMLElement, stop: AbortSignal}} options
 * @returns {Promise<{result: HTMLElement, isComplete: boolean}>} complete if every write was applied
 */
export async function writePages(store, pages, {verb, noun, total, omitted = {count: 0, remarks: []}, status, stop}) {
  const [conflicts, oversized] = ['changed after the preview', 'would exceed max-request-bytes'].map((cause) => ({cause, writes: /** @type {Write[]} */ ([])}));
  let written = 0, ending = '', hasFailed = false;
  const batches = new Batches(store.batchSize, async (/** @type {Write[]} */ batch) => {
    const succeeded = !batch.some(({isStale}) => isStale) && await store.writeAll(batch, 'keep');
    if (succeeded) showProgress(status, verb, written += batch.length, total);
    return succeeded;
  }, (write, error) => (error ? oversized : conflicts).writes.push(write));
  showProgress(status, verb, 0, total);
  try {
    for await (const page of pages) await batches.run(page, stop, WRITES_IN_FLIGHT);
  } catch (error) {
    hasFailed = !isAbort(error);
    ending = hasFailed ? messageOf(error) : `The ${noun} was stopped.`;
  }
  const skipped = [conflicts, oversized].map(({cause, writes}) => writes.length && `Skipped ${plural(writes.length, 'key')} that ${cause}: ${namesOf(writes)}.`);
  const remarks = [...skipped, ...omitted.remarks, ending].filter(Boolean);
  const text = [`${progressText(verb, written, total + omitted.count)}.`, ...remarks].join(' ');
  return {result: notice(hasFailed || oversized.writes.length ? 'failure' : remarks.length ? 'warning' : 'ok', h('span', {}, text)), isComplete: written === total};
}
