// The part of a dialog that shows a plan, lets the user choose from it, and writes the choice within the quota.
import {call} from '../lib/api.js';
import {show, showEnd, toBase64} from '../lib/bytes.js';
import {badge, button, fill, h, notice} from '../lib/dom.js';
import {plural} from '../lib/units.js';
import {namesOf, previewOf, writePages} from './bulk.js';
import {exportEntries} from './export.js';
import {addressIn, folderCounts} from './links.js';
import {Room} from './room.js';
import {discardSaved, save} from './saved.js';

/** @typedef {import('./plan.js').Action} Action */
/** @typedef {import('./store.js').Write} Write */

const LISTED_PER_ACTION = 30;
/** @type {Record<Action, import('../lib/dom.js').Tone>} */
const TONES = {create: 'ok', overwrite: 'warning', delete: 'failure', leased: 'plain'};

/** @param {Write[]} writes @returns {import('./store.js').Entry[]} */
const replacedBy = (writes) => writes.flatMap(({expected}) => expected ?? []);

/** A compaction may end the link to the earlier revision. @param {string} api @param {Write[]} writes @returns {HTMLElement | false} */
function exportReplaced(api, writes) {
  const replaced = replacedBy(writes);
  return replaced.length > 0 && button('Export replaced values', () => exportEntries(api, new Uint8Array(), replaced));
}

/**
 * v2 has no history, so its values are downloaded.
 * @param {string} api @param {Write[]} writes @param {string} noun @param {Uint8Array} prefix @returns {Promise<string | void>} the ID of saved values
 */
async function secureReplaced(api, writes, noun, prefix) {
  const [replaced, id] = [replacedBy(writes), `replaced ${Date.now()} ${Math.random()}`];
  if (!replaced.length) return;
  if (api === 'v2') return exportEntries(api, prefix, replaced);
  await save({id, title: `Before the ${noun} of ${show(prefix) || 'keys'}`, prefix, lost: 0, isReplaced: true}, replaced);
  return id;
}

export class Preview {
  #quota = h('div', {class: 'stack'});
  #partly = h('input', {type: 'checkbox'});
  #regardless = h('input', {type: 'checkbox'});
  #status = h('div');
  #choices;

  /** @param {import('./plan.js').Plan} plan @param {Room} room @param {[Action, label: string, isChecked: boolean][]} choices in the order of writing */
  constructor(plan, room, choices) {
    this.plan = plan;
    this.room = room;
    this.#choices = choices.filter(([action]) => plan.writes[action].length).map(([action, label, checked]) =>
      ({action, label, writes: plan.writes[action], box: h('input', {type: 'checkbox', checked, onchange: () => this.#drawQuota()})}));
    this.isEmpty = !this.#choices.length;
  }

  /** @param {string} rules a sentence or two @returns {import('../lib/dom.js').Leaf[]} */
  draw(rules) {
    const {denied} = this.plan.writes;
    const refusal = denied.length > 0 && notice('warning', `Skipping ${plural(denied.length, 'key')} that you may not write.`);
    if (this.isEmpty) return [refusal];
    const listed = this.#choices.flatMap(({action, writes}) =>
      writes.slice(0, LISTED_PER_ACTION).map((write) => /** @type {[Write, HTMLElement]} */ ([write, badge(TONES[action], action)])));
    this.#drawQuota();
    return [refusal, previewOf(listed, this.#choices.reduce((sum, {writes}) => sum + writes.length, 0)),
      ...this.#choices.flatMap(({box, label, writes}) => [h('label', {class: 'check'}, box, label), writes.length > LISTED_PER_ACTION &&
        h('p', {class: 'muted'}, folderCounts(writes.map(({key}) => key), LISTED_PER_ACTION, (folder) => h('code', {}, showEnd(folder))))]),
      this.#quota, h('p', {class: 'muted'}, rules), this.#status];
  }

  /** @returns {Write[]} */
  get chosen() {
    return this.#choices.flatMap(({box, writes}) => box.checked ? writes : []);
  }

  #drawQuota() {
    const {room, chosen, plan} = this;
    const [shortage, uncertainty] = [room.shortage(chosen), room.uncertainty(chosen)];
    const text = [shortage || room.crowding(chosen), shortage && plan.command === 'revert' && 'Export the values before anybody compacts.', uncertainty]
      .filter(Boolean).join(' ');
    fill(this.#quota, text !== '' && notice('warning', text, exportReplaced(plan.store.api, chosen)),
      shortage !== '' && h('label', {class: 'check'}, this.#partly, 'Write as many keys as fit. With quota-auto-compaction, that may be all.'),
      uncertainty !== '' && h('label', {class: 'check'}, this.#regardless, 'Write without knowing the quota. Exceeding it stops the writes of all clients.'));
  }

  /** @returns {{count: number, remarks: string[]}} what is not chosen or cannot be; `count` is of the keys that a complete result would have */
  #omitted() {
    const {writes, lost} = this.plan;
    const [absent, changed, newer, leased, denied] = /** @type {const} */ (['create', 'overwrite', 'delete', 'leased', 'denied'])
      .map((name) => this.#choices.some(({action, box}) => action === name && box.checked) ? [] : writes[name]);
    const remarks = [
      absent.length && `Did not create ${plural(absent.length, 'key')}: ${namesOf(absent)}.`,
      changed.length && `Kept the present value of ${plural(changed.length, 'changed key')}: ${namesOf(changed)}.`,
      newer.length && `Kept ${plural(newer.length, 'new key')}: ${namesOf(newer)}.`,
      leased.length && `Skipped ${plural(leased.length, 'key')} with a lease.`,
      denied.length && `Skipped ${plural(denied.length, 'key')} that you may not write: ${namesOf(denied)}.`,
      lost && `Only a backup has the ${plural(lost, 'key')} whose history was compacted.`,
    ];
    return {count: absent.length + changed.length + denied.length + lost, remarks: remarks.flatMap((remark) => remark || [])};
  }

  /**
   * Throws only before the first write.
   * @param {{verb: string, noun: string, prefix: Uint8Array, stop: AbortSignal, secure?: () => Promise<void>, deleted?: import('./deleted_since.js').DeletedSince}} options
   * @returns {ReturnType<writePages>}
   */
  async write({verb, noun, prefix, stop, secure, deleted}) {
    const [{store}, {chosen}, omitted] = [this.plan, this, this.#omitted()];
    if (!chosen.length) throw new Error(`Select what to ${noun}.`);
    await secure?.();
    this.room = await Room.read(stop);
    this.#drawQuota();
    if (this.room.shortage(chosen) && !this.#partly.checked) {
      throw new Error(`Nothing was written, because the keys do not fit.${secure ? ' The values are saved in this browser, so you can continue after a compaction.' : ''}`);
    }
    if (this.room.uncertainty(chosen) && !this.#regardless.checked) throw new Error('Nothing was written, because the quota is unknown.');
    const {revision} = await store.read(chosen[0].key, stop);
    const savedId = await secureReplaced(store.api, chosen, noun, prefix);
    const mayCompact = this.room.crowding(chosen) || this.room.uncertainty(chosen);
    const pages = this.room.pages(chosen, stop);
    const outcome = await writePages(store, deleted?.mark(pages, stop) ?? pages, {verb, noun, total: chosen.length, omitted, status: this.#status, stop});
    if (savedId && outcome.isComplete && !mayCompact && !this.room.crowding([])) {
      // Unless the history can still be read, the values stay, and Keys shows that.
      await call('kv/range', {key: toBase64(chosen[0].key), revision: String(revision), count_only: true}, {signal: stop})
        .then(() => discardSaved(savedId)).catch(() => {});
    }
    const wayBack = exportReplaced(store.api, chosen);
    if (wayBack || this.plan.command === 'import') {
      outcome.result.append(h('span', {class: 'actions'},
        store.api === 'v3' && h('a', {href: addressIn('keys', store, {prefix: show(prefix), at: String(revision)})}, `Keys before the ${noun}, at revision ${revision}`),
        wayBack));
    }
    return outcome;
  }
}
