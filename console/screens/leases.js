// Leases: the time left and the keys of each; granting, renewing and revoking one.
import {change, mapLimited} from '../lib/api.js';
import {compare, show, showEnd} from '../lib/bytes.js';
import {dialog} from '../lib/dialog.js';
import {address, announce, button, card, empty, facts, field, fill, h, heading, input, meter, notice, table} from '../lib/dom.js';
import {listLeases, readLease, sortIds} from '../lib/leases.js';
import {session} from '../lib/session.js';
import {count, duration, hex, plural, unhexLease} from '../lib/units.js';
import {LeasedKeys} from '../keys/leased.js';

/** @typedef {import('../lib/leases.js').Lease} Lease */
/** @typedef {import('../lib/view.js').View} View */

const PAGE = 25;
const KEYS_SHOWN = 500;
const TYPING_MS = 250;
/** @type {Map<string, Uint8Array[]>} */
const NO_KEYS = new Map();

/** Above this many leases or keys, a list is too large to be read again at each poll. */
const POLLED_MAX = 1000;

/** @param {Uint8Array} key @returns {HTMLElement} */
const keyLink = (key) => h('a', {class: 'mono', href: address('key', {key: show(key)})}, showEnd(key));

/** @param {Lease} lease @returns {import('../lib/dom.js').Child} */
const timeLeft = ({ttl, granted}) => ttl < 0 ? 'expired' : [duration(ttl), meter(ttl / granted)];

/** Keys that were refused, or too many, are not read again. @param {string} id @param {Lease | undefined} before @param {AbortSignal} signal @returns {Promise<Lease>} */
async function reread(id, before, signal) {
  const keepsKeys = before !== undefined && (before.keys === null || before.keys.length > POLLED_MAX);
  const lease = await readLease(id, !keepsKeys, signal);
  return keepsKeys && lease.ttl >= 0 ? {...lease, keys: before.keys} : lease;
}

async function grant() {
  const ttl = input({type: 'number', min: 1, step: 1, value: 60, required: true});
  await dialog({
    title: 'Grant a lease', action: 'Grant', body: field('Time to live, in seconds', ttl, 'The console does not keep it alive.'),
    run: async () => location.hash = address('leases', {id: hex((await change('lease/grant', {TTL: String(ttl.valueAsNumber)})).ID)}),
  });
}

/** @param {string} id */
async function renew(id) {
  const {result, error} = await change('lease/keepalive', {ID: id});
  if (error || !(Number(result.TTL) > 0)) throw new Error(error?.message ?? `The lease ${hex(id)} has expired.`);
  announce(`The lease was renewed for ${duration(Number(result.TTL))}.`);
}

/** @param {string} id @param {AbortSignal} signal */
async function revoke(id, signal) {
  const {keys} = await readLease(id, true, signal);
  const loss = keys === null ? 'All its keys are deleted now.'
    : keys.length ? `Its ${plural(keys.length, 'key')} ${keys.length === 1 ? 'is' : 'are'} deleted now.` : 'It has no keys.';
  const isRevoked = await dialog({
    title: `Revoke the lease ${hex(id)}?`, action: 'Revoke lease', danger: true,
    body: [h('p', {}, loss), session.config.namespace && h('p', {}, 'A lease that also has keys outside this namespace cannot be revoked here.')],
    async run() {
      const now = (await readLease(id, true, signal)).keys;
      if (keys && now && now.length > keys.length) throw new Error(`It has ${plural(now.length, 'key')} by now. Nothing was revoked.`);
      await change('lease/revoke', {ID: id}, {timeoutMs: 60000});
    },
  });
  if (isRevoked) announce('The lease was revoked.');
}

/** @param {View} view @param {string} id @param {() => void} refresh @returns {HTMLElement[]} */
const controls = (view, id, refresh) => [
  button('Renew', () => view.run(() => renew(id)).then(refresh), {class: 'writes', 'aria-label': `Renew ${hex(id)}`}),
  button('Revoke', () => view.run(() => revoke(id, view.signal)).then(refresh), {class: 'writes danger', 'aria-label': `Revoke ${hex(id)}`}),
];

/** @param {View} view @param {string} id */
function renderOne(view, id) {
  const summary = h('div'), keys = h('div');
  /** @type {Lease | undefined} */
  let lease;
  view.setTitle(`Lease ${hex(id)}`);
  fill(view.root, heading(`Lease ${hex(id)}`), summary, keys);
  const refresh = view.poll(1000, async () => {
    const before = lease?.keys;
    lease = await reread(id, lease, view.signal);
    if (lease.ttl < 0) {
      fill(keys);
      return fill(summary, h('div', {class: 'card'}, empty('This lease does not exist', 'It has expired or was revoked, and its keys were deleted with it.')));
    }
    fill(summary, card('Expiry', controls(view, id, refresh),
      facts(['Time left', timeLeft(lease)], ['Granted for', duration(lease.granted)], ['Decimal ID', h('code', {}, id)])));
    if (lease.keys === null) return fill(keys, notice('info', 'You may not read all keys of this lease.'));
    if (lease.keys === before) return;
    fill(keys, card(plural(lease.keys.length, 'key'), lease.keys.length > KEYS_SHOWN && `The first ${KEYS_SHOWN} are shown.`,
      lease.keys.length > 0 && table('Keys', ['Key'], lease.keys.sort(compare).slice(0, KEYS_SHOWN).map((key) => [keyLink(key)]))));
  });
}

/** @param {View} view */
function renderList(view) {
  const list = h('div', {class: 'stack'});
  const filter = input({type: 'search', class: 'mono', placeholder: 'ID or key prefix', 'aria-label': 'Filter by ID or key prefix', oninput});
  /** @type {string[] | null} null: the user may not list them */
  let ids = [];
  const own = new LeasedKeys('');
  let scan = own, typing = 0;
  /** @type {Lease[]} */
  let shown = [];
  let first = 0;

  function oninput() {
    clearTimeout(typing);
    typing = setTimeout(() => {
      scan = filter.value ? new LeasedKeys(filter.value) : own;
      turnTo(0);
    }, TYPING_MS);
  }

  /** @param {number} index */
  function turnTo(index) {
    first = index;
    refresh();
  }

  /** @param {Lease} lease @param {Uint8Array | undefined} match the key that the filter has found @returns {import('../lib/dom.js').Child[]} */
  const row = (lease, match) => [
    h('a', {class: 'mono', href: address('leases', {id: hex(lease.id)})}, hex(lease.id)),
    lease.keys === null ? h('span', {class: 'muted'}, 'not permitted')
      : [lease.keys.length > 0 && keyLink(match ?? lease.keys.reduce((a, b) => compare(a, b) <= 0 ? a : b)),
        lease.keys.length !== 1 && h('span', {class: 'muted'}, lease.keys.length ? ` and ${count(lease.keys.length - 1)} more` : 'none')],
    timeLeft(lease), lease.ttl < 0 ? '–' : duration(lease.granted), lease.ttl >= 0 && controls(view, lease.id, refresh),
  ];

  view.shortcuts.set('/', () => filter.focus()).set('n', () => session.changesAllowed && grant());
  fill(view.root, heading('Leases', filter, button('Grant lease', grant, {class: 'writes primary'})), list);
  const refresh = view.poll(2000, async () => {
    const {signal} = view, byKey = scan;
    const all = ids = ids && ids.length > POLLED_MAX ? ids : await listLeases(signal);
    const ownKeysOf = all ? NO_KEYS : await own.read(signal), keysOf = byKey === own ? ownKeysOf : await byKey.read(signal);
    const digits = byKey.prefix.trim().toLowerCase().replace(/^0+/, '');
    const matching = sortIds([...keysOf.keys(), ...(all ?? [...ownKeysOf.keys()]).filter((id) => hex(id).includes(digits))]);
    if (first >= matching.length) first = 0;
    shown = await mapLimited(matching.slice(first, first + PAGE), async (id) => {
      if (all) return reread(id, shown.find((lease) => lease.id === id), signal);
      return {...await readLease(id, false, signal), keys: keysOf.get(id) ?? ownKeysOf.get(id) ?? []};
    });
    const notes = [!all && notice('info', 'These are the leases of the keys that you may read.'), byKey.note && notice('info', byKey.note)];
    if (shown.length === 0) {
      return fill(list, notes, h('div', {class: 'card'}, byKey.prefix ? empty('No lease matches', 'Enter the start of a key, or hexadecimal digits of an ID.')
        : empty('There are no leases', 'A lease deletes its keys when its client stops renewing it. Locks, elections and service registrations use one.')));
    }
    fill(list, notes, card(plural(matching.length, 'lease'), [
      all && all.length > POLLED_MAX && button('Refresh list', () => (ids = [], refresh())),
      matching.length > PAGE && h('span', {class: 'muted'}, `${count(first + 1)} to ${count(first + shown.length)}`),
      matching.length > PAGE && button('Previous', () => turnTo(first - PAGE), {disabled: first === 0}),
      matching.length > PAGE && button('Next', () => turnTo(first + PAGE), {disabled: first + PAGE >= matching.length}),
    ], table('Leases', ['ID', 'Keys', '>Time left', '>Granted for', ''], shown.map((lease) => row(lease, keysOf.get(lease.id)?.[0])))));
  });
}

/** @param {View} view */
export function render(view) {
  const id = view.params.get('id');
  if (id === null) renderList(view);
  else if (/^-?[0-9a-f]{1,16}$/i.test(id)) renderOne(view, unhexLease(id));
  else fill(view.root, heading('Leases'), empty('This is not a lease ID', 'An ID has up to 16 hexadecimal digits.'));
}
