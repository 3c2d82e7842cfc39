// The dialogs that bring keys back from an earlier revision, by the rules of `conclavectl revert`. The keys are compared
// twice at the same two revisions, for the preview and for the writes, so memory does not grow with their number.
import {show} from '../lib/bytes.js';
import {dialog} from '../lib/dialog.js';
import {badge, facts, h, notice} from '../lib/dom.js';
import {count, plural} from '../lib/units.js';
import {previewOf, writePages} from './bulk.js';
import {DeletedSince} from './deleted_since.js';
import {TONES, differences, noChanges} from './difference.js';
import {formatsOf, isEncrypted} from './formats.js';
import {addressIn} from './links.js';
import {Listing} from './listing.js';
import {showProgress} from './progress.js';
import {contains} from './ranges.js';
import {v3} from './v3.js';

/** @typedef {import('./difference.js').Change} Change */
/** @typedef {import('./difference.js').Kind} Kind */
/** @typedef {import('./store.js').Write} Write */

/**
 * @typedef {object} Source
 * @property {string} title
 * @property {Uint8Array} prefix holds all of its keys
 * @property {(signal: AbortSignal) => Promise<Listing[]>} open the keys to bring back, in ranges that do not overlap
 * @property {boolean} [isUndo] other keys in those ranges are of no concern
 */

const LISTED_PER_KIND = 30;
const LISTED_BYTES = 16 << 20;

/** @param {Change} change @returns {Write} */
const writeOf = ({key, past, present}) => ({key, value: past?.value ?? new Uint8Array(), expected: present ?? null, deletes: !past});

class Plan {
  counts = noChanges();
  skipped = {leased: 0, denied: 0};
  /** @type {Change[]} */
  listed = [];
  /** The revision of the preview. Every write is guarded by what the key was then. */
  revision = 0n;

  /** @param {Listing[]} listings @param {import('./ranges.js').Range[]} writable @param {boolean} [isUndo] */
  constructor(listings, writable, isUndo) {
    this.listings = listings;
    this.writable = writable;
    this.isUndo = isUndo;
  }

  /** A revived lock would have no holder, and a live one is not ours to change. @param {Change} change @returns {'leased' | 'denied' | ''} */
  #obstacle({key, past, present}) {
    return !contains(this.writable, key) ? 'denied' : past?.lease || present?.lease ? 'leased' : '';
  }

  /** @param {AbortSignal} signal */
  async *#differences(signal) {
    for (const {ranges, revision} of this.listings) {
      const present = await Listing.open(ranges, signal, this.revision);
      this.revision = present.revision;
      const deleted = new DeletedSince(ranges, this.revision);
      for await (const {changes, compared} of differences(await Listing.open(ranges, signal, revision), present)) {
        yield {changes: changes.filter(({past}) => past || !this.isUndo), compared, deleted};
      }
    }
  }

  /** @param {HTMLElement} status @param {AbortSignal} signal */
  async compare(status, signal) {
    const total = this.listings.reduce((sum, listing) => sum + listing.count, 0);
    let done = 0, bytes = 0;
    for await (const {changes, compared} of this.#differences(signal)) {
      for (const change of changes) {
        const obstacle = this.#obstacle(change);
        if (obstacle) {
          this.skipped[obstacle]++;
        } else if (this.counts[change.kind]++ < LISTED_PER_KIND && bytes < LISTED_BYTES) {
          this.listed.push(change);
          bytes += (change.past?.value.length ?? 0) + (change.present?.value.length ?? 0);
        }
      }
      showProgress(status, 'Compared', done += compared, total);
    }
    return this;
  }

  /** @param {Kind[]} kinds @param {AbortSignal} signal */
  async *writes(kinds, signal) {
    for await (const {changes, deleted} of this.#differences(signal)) {
      const writes = changes.filter((change) => kinds.includes(change.kind) && !this.#obstacle(change)).map(writeOf);
      if (writes.some(({expected}) => !expected)) await deleted.catchUp(signal);
      yield writes.map((write) => ({...write, isStale: deleted.has(write.key)}));
    }
  }
}

/** @param {Source} source @param {Plan} plan @returns {Promise<{result: HTMLElement, isComplete: boolean} | null>} */
async function apply({title, prefix, isUndo}, plan) {
  const {counts, skipped: {leased, denied}} = plan;
  const all = /** @type {Kind[]} */ (Object.keys(counts));
  const listed = all.flatMap((kind) => plan.listed.filter((change) => change.kind === kind));
  const boxes = {deleted: h('input', {type: 'checkbox', checked: true}), changed: h('input', {type: 'checkbox'}), new: h('input', {type: 'checkbox'})};
  const labels = {
    deleted: `Recreate ${plural(counts.deleted, 'deleted key')}`,
    changed: `Overwrite ${plural(counts.changed, 'changed key')} with the earlier value`,
    new: `Delete ${plural(counts.new, 'new key')}`,
  };
  const leaseRemark = leased > 0 && `${plural(leased, 'key')} with a lease`;
  const status = h('div');
  /** @type {Awaited<ReturnType<writePages>> | null} */
  let outcome = null;
  await dialog({
    title: listed.length ? `${title}?` : 'There is nothing to restore', wide: true, stop: 'Stop', action: listed.length ? 'Restore' : undefined,
    body: [
      facts(['Deleted since', count(counts.deleted)], ['Changed since', count(counts.changed)], ...isUndo ? [] : [/** @type {[string, string]} */ (['New since', count(counts.new)])]),
      leaseRemark && notice('warning', `Skipping ${leaseRemark}, then or now. Such keys belong to a running client.`),
      denied > 0 && notice('warning', `Skipping ${plural(denied, 'key')} that you may not write.`),
      listed.some(({past}) => past && (isEncrypted(past.value) || formatsOf(past.value)[0] === 'Kubernetes')) &&
        notice('warning', 'This bypasses the Kubernetes API server and its checks.'),
      previewOf(listed.map((change) => [writeOf(change), badge(TONES[change.kind], change.kind)]), counts.deleted + counts.changed + counts.new),
      all.map((kind) => counts[kind] > 0 && h('label', {class: 'check'}, boxes[kind], labels[kind])),
      listed.length > 0 && h('p', {class: 'muted'}, 'A key that changes after this preview is skipped. The restore is not atomic, and can be repeated.'),
      status,
    ],
    async run(stop) {
      const kinds = all.filter((kind) => boxes[kind].checked && counts[kind]);
      if (!kinds.length) throw new Error('Select what to restore.');
      const total = kinds.reduce((sum, kind) => sum + counts[kind], 0);
      outcome = await writePages(v3, plan.writes(kinds, stop), {verb: 'Restored', noun: 'restore', total, status, stop});
      if (counts.deleted && !kinds.includes('deleted')) outcome.isComplete = false;
      if (leaseRemark) outcome.result.firstElementChild?.append(` Skipped ${leaseRemark}.`);
      if (kinds.at(-1) === 'deleted') return;
      const before = addressIn('keys', v3, {prefix: show(prefix), at: String(plan.revision)});
      outcome.result.append(h('a', {href: before}, `Keys before the restore, at revision ${plan.revision}`));
    },
  });
  return outcome;
}

/** @param {Source} source @returns {ReturnType<apply>} null if nothing was tried */
export async function restoreKeys(source) {
  const status = h('div');
  /** @type {Plan | undefined} */
  let plan;
  const comparing = dialog({
    title: source.title, action: 'Compare', stop: 'Stop', body: [h('p', {}, 'You will see the differences before anything is written.'), status],
    run: async (signal) => plan = await new Plan(await source.open(signal), (await v3.access()).writable, source.isUndo).compare(status, signal),
  });
  status.closest('form')?.requestSubmit();
  await comparing;
  return plan ? apply(source, plan) : null;
}
