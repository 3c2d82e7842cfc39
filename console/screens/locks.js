// Locks and elections: who holds each, and who waits. Both are keys NAME/<lease ID in hexadecimal>, attached to that
// lease. Of all keys below NAME/, the one with the lowest create revision holds the lock or leads the election. So
// another key below NAME/, such as that of a lock NAME/nightly, is no waiter, but those that come after it wait for it.
import {call, change, isDenied, mapLimited} from '../lib/api.js';
import {compare, encode, fromBase64, parse, shellWord, show} from '../lib/bytes.js';
import {dialog} from '../lib/dialog.js';
import {address, announce, badge, button, card, empty, fill, h, heading, input, notice, table} from '../lib/dom.js';
import {listLeases, readLease} from '../lib/leases.js';
import {session} from '../lib/session.js';
import {count, hex, plural} from '../lib/units.js';
import {LeasedKeys} from '../keys/leased.js';
import {formatTime} from '../keys/moment.js';
import {prefixRange, toRequest} from '../keys/ranges.js';
import {timesOf} from '../keys/times.js';

/** @typedef {{key: string, value?: string, lease?: string, create_revision: string}} Entry as the API sends it */
/**
 * @typedef {object} Queue
 * @property {string} name
 * @property {Entry[] | null} entries oldest first, up to the last one of this name; null if there are too many to sort
 * @property {boolean} [isCut] there are more keys
 * @property {boolean} [isRefused]
 */

const NAMES_SHOWN = 30;
const ENTRIES_SHOWN = 20, ENTRIES_READ = 200;
/** The leases that are examined for names: at first, and at each later poll. */
const FIRST_BATCH = 1000, BATCH = 50;
/** Sorting more keys, or listing a lease with more, would load the server at each poll. */
const KEYS_MAX = 10000;

/** @param {Uint8Array} key @param {string | undefined} lease @returns {string[]} the name in text form, if the key has one */
function nameIn(key, lease) {
  const suffix = encode(`/${hex(lease)}`), at = key.length - suffix.length;
  return lease && at >= 0 && compare(key.subarray(at), suffix) === 0 ? [show(key.subarray(0, at))] : [];
}

/** @param {Entry} entry @param {string} name @returns {boolean} */
const isOf = (entry, name) => nameIn(fromBase64(entry.key), entry.lease).includes(name);

/** Reads the keys of all leases, a batch at a time. */
class LeaseScan {
  /** @type {string[]} */
  #waiting = [];
  /** @type {Set<string>} leases whose keys were refused, or too many */
  #skipped = new Set();
  #examined = 0;
  note = '';

  /** @param {AbortSignal} signal @returns {Promise<Map<string, Uint8Array[]> | null>} null if the user may not list the leases */
  async read(signal) {
    if (this.#waiting.length === 0) {
      const ids = await listLeases(signal);
      if (!ids) return null;
      this.#waiting = ids.filter((id) => !this.#skipped.has(id));
    }
    const isFirstPass = this.#examined === 0 || this.note !== '';
    const batch = this.#waiting.splice(0, this.#examined ? BATCH : FIRST_BATCH);
    const leases = await mapLimited(batch, (id) => readLease(id, true, signal));
    this.#examined += batch.length;
    this.note = isFirstPass && this.#waiting.length
      ? `Examined ${count(this.#examined)} of ${count(this.#examined + this.#waiting.length)} leases so far. Enter a name to find a lock at once.` : '';
    for (const {id, keys} of leases) if (!keys || keys.length > KEYS_MAX) this.#skipped.add(id);
    return new Map(leases.map(({id, keys}) => [id, keys ?? []]));
  }
}

/** @param {string} name @param {AbortSignal} signal @returns {Promise<Queue>} */
async function readQueue(name, signal) {
  const range = toRequest(prefixRange(parse(`${name}/`)));
  try {
    const total = Number((await call('kv/range', {...range, count_only: true}, {signal})).count ?? 0);
    if (total === 0 || total > KEYS_MAX) return {name, entries: total ? null : []};
    /** @type {{kvs?: Entry[], more?: boolean}} */
    const {kvs = [], more} = await call('kv/range', {...range, sort_target: 'CREATE', sort_order: 'ASCEND', limit: ENTRIES_READ}, {signal});
    return {name, entries: kvs.slice(0, kvs.findLastIndex((entry) => isOf(entry, name)) + 1), isCut: more};
  } catch (error) {
    if (isDenied(error)) return {name, entries: [], isRefused: true};
    throw error;
  }
}

/** The keyspace records no users or addresses. @param {Entry} holder @returns {HTMLElement} */
function auditHint(holder) {
  const key = shellWord(fromBase64(holder.key));
  return h('p', {class: 'muted'}, 'The audit log, if it is enabled, has the user and address of the holder. On the members, run ',
    h('code', {}, `sudo conclavectl audit ${/^\$?'?-/.test(key) ? '-- ' : ''}${key}`), session.config.namespace && ' with the namespace before the key');
}

/** The comparison spares a key that the same client has made again since. @param {string} name @param {Entry} entry @param {boolean} isHolder @returns {Promise<boolean>} */
const remove = (name, {key, create_revision}, isHolder) => dialog({
  title: isHolder ? 'Remove the holder?' : 'Remove this waiter?', action: 'Delete key', danger: true,
  body: [h('code', {}, show(fromBase64(key))), h('p', {}, isHolder
    ? 'The next waiter gets the lock at once. The holder is not stopped, and may continue as if it still had the lock.'
    : 'It loses its place. Its call fails when its turn would have come.')],
  async run(signal) {
    if (!isHolder && (await readQueue(name, signal)).entries?.[0]?.key === key) throw new Error('This waiter holds the lock by now. Nothing was changed.');
    const {succeeded} = await change('kv/txn', {compare: [{key, target: 'CREATE', result: 'EQUAL', create_revision}], success: [{request_delete_range: {key}}]});
    if (!succeeded) throw new Error('This key was deleted in the meantime. Nothing was changed.');
  },
});

/** @param {import('../lib/view.js').View} view */
export function render(view) {
  const prefix = view.params.get('prefix') ?? '';
  const byLease = new LeaseScan(), byKey = new LeasedKeys(prefix);
  const search = input({type: 'search', class: 'mono', value: prefix, placeholder: 'Name or prefix', 'aria-label': 'Name or prefix'});
  const list = h('div', {class: 'stack queues'});
  /** @type {Set<string>} */
  const names = new Set(), refused = new Set();
  /** @type {Map<string, number | undefined>} by revision. A compacted one has no time. */
  let times = new Map();

  /** @param {string} name @param {Entry} entry @param {number} place 0 for the holder, -1 for another key @returns {import('../lib/dom.js').Child[]} */
  function row(name, entry, place) {
    const key = show(fromBase64(entry.key)), value = fromBase64(entry.value), askedAt = times.get(entry.create_revision);
    return [
      place < 0 ? badge('warning', 'in the way') : place === 0 ? badge('ok', 'holder') : badge('plain', `waiter ${place}`),
      h('a', {class: 'mono', href: address('key', {key})}, key),
      value.length > 0 && h('span', {class: 'mono'}, show(value.subarray(0, 80)), value.length > 80 && '…'),
      entry.lease ? h('a', {class: 'mono', href: address('leases', {id: hex(entry.lease)})}, hex(entry.lease)) : badge('warning', 'never expires'),
      [askedAt ? h('div', {}, formatTime(askedAt)) : null, h('span', {class: 'muted'}, `revision ${entry.create_revision}`)],
      place >= 0 && button('Remove', async () => {
        if (await remove(name, entry, place === 0)) announce('The key was deleted.');
        refresh();
      }, {class: 'writes danger', 'aria-label': `Remove ${key}`}),
    ];
  }

  /** @param {Queue} queue @returns {HTMLElement} */
  function queueCard({name, entries, isCut}) {
    const title = h('span', {class: 'mono'}, name || '(empty name)');
    if (!entries) return card(title, null, h('p', {class: 'muted'}, 'There are too many keys below this name to sort them.'));
    const waiters = entries.slice(1).filter((entry) => isOf(entry, name)), shown = entries.slice(0, ENTRIES_SHOWN);
    return card(title,
      h('span', {class: 'muted'}, isCut && 'At least ', plural(waiters.length, 'waiter'), shown.length < entries.length && `; the first ${shown.length} keys are shown`),
      table(`Queue of ${name}`, ['Place', 'Key', 'Value', 'Lease', '>Requested at', ''],
        shown.map((entry) => row(name, entry, isOf(entry, name) ? waiters.indexOf(entry) + 1 : -1))),
      shown.some((entry) => !isOf(entry, name)) &&
        h('p', {class: 'muted'}, 'A waiter also waits for every older key below this name, even if that key belongs to another lock or to none.'),
      auditHint(entries[0]));
  }

  /** @param {Event} event */
  function onsubmit(event) {
    event.preventDefault();
    location.hash = address('locks', search.value ? {prefix: search.value} : {});
  }

  view.shortcuts.set('/', () => search.focus());
  fill(view.root, heading('Locks and elections', h('form', {class: 'actions', onsubmit}, search, h('button', {}, 'Find'))), list);
  const refresh = view.poll(2000, async () => {
    const ofAllLeases = prefix ? null : await byLease.read(view.signal);
    for (const [id, keys] of ofAllLeases ?? await byKey.read(view.signal)) {
      for (const name of keys.flatMap((key) => nameIn(key, id))) if (!refused.has(name)) names.add(name);
    }
    const {note} = ofAllLeases ? byLease : byKey;
    const queues = await mapLimited([...names].sort().slice(0, NAMES_SHOWN), (name) => readQueue(name, view.signal));
    for (const {name, entries, isRefused} of queues) {
      if (entries?.length === 0) names.delete(name);
      if (isRefused) refused.add(name);
    }
    const revisions = queues.flatMap(({entries}) => entries?.slice(0, ENTRIES_SHOWN) ?? []).map((entry) => entry.create_revision);
    // A failure is reported only after the queues are drawn.
    const asked = revisions.length ? timesOf(revisions, view.signal) : null, made = await asked?.catch(() => null);
    times = new Map(revisions.map((revision, i) => [revision, made?.[i]]));
    const next = h('div', {},
      !ofAllLeases && !session.isRoot && notice('info', 'These are the locks and elections among the keys that you may read.'),
      note && notice('info', note),
      names.size > NAMES_SHOWN && notice('info', `The first ${NAMES_SHOWN} of ${count(names.size)} names are shown. Enter a prefix to see others.`),
      queues.filter(({name}) => names.has(name)).map(queueCard),
      names.size === 0 && h('div', {class: 'card'}, empty('No lock or election was found',
        'They appear here while a client holds one, for example with ', h('code', {}, 'conclavectl lock NAME'), '.')));
    // Drawing again would end the selection of somebody who copies a command.
    if (next.textContent !== list.textContent) fill(list, [...next.children]);
    await asked;
  });
}
