// When a key expires: the countdown of the Key screen, and the editor's controls.
import {address, field, fill, h, input, select} from '../lib/dom.js';
import {readLease} from '../lib/leases.js';
import {duration, hex, unhexLease} from '../lib/units.js';

/** @typedef {import('./store.js').Entry} Entry */

const TICKS_PER_READ = 5;

/** @param {Entry | null} entry @returns {boolean} */
export const expires = (entry) => Boolean(entry?.lease) || entry?.ttl !== undefined;

/** @param {AbortSignal} signal @returns {(entry: Entry) => import('../lib/dom.js').Child} draws a countdown that keeps running */
export function countdown(signal) {
  const text = h('span');
  /** @type {string | undefined} */
  let lease;
  let deadline = NaN, ticks = 0;
  const draw = () => fill(text, Number.isNaN(deadline) ? '' : `in ${duration((deadline - performance.now()) / 1000)}`);
  async function read() {
    const asked = lease;
    // The screen's watch reports a lost connection, so the countdown is merely left out.
    const ttl = asked ? await readLease(asked, false, signal).then((found) => found.ttl, () => NaN) : NaN;
    if (asked && asked === lease) deadline = performance.now() + 1000 * ttl;
    draw();
  }
  const timer = setInterval(() => ++ticks % TICKS_PER_READ || document.hidden ? draw() : read(), 1000);
  signal.addEventListener('abort', () => clearInterval(timer));
  return (entry) => {
    if (entry.lease !== lease || !lease) {
      lease = entry.lease;
      deadline = performance.now() + 1000 * (entry.ttl ?? NaN);
      read();
    }
    if (!expires(entry)) return 'Never';
    return [text, lease && [' with lease ', h('a', {class: 'mono', href: address('leases', {id: hex(lease)})}, hex(lease))]];
  };
}

/**
 * @param {import('./store.js').Store} store @param {Entry | null} entry
 * @returns {{elements: HTMLElement[], read: () => import('./store.js').Expiry}} `read` throws if the input is invalid
 */
export function expiryControls({api}, entry) {
  /** @type {[string, string][]} */
  const options = expires(entry) ? [['keep', api === 'v3' ? 'Keep the lease' : 'Keep the TTL'], ['none', 'Never']] : [['none', 'Never']];
  options.push(['ttl', api === 'v3' ? 'With a new lease' : 'After a TTL']);
  if (api === 'v3') options.push(['lease', 'With an existing lease']);
  const seconds = input({class: 'short', inputmode: 'numeric', value: 60});
  const id = input({class: 'mono'});
  const fields = {ttl: field('Seconds', seconds), lease: field('Lease ID (hex)', id)};
  const update = () => Object.entries(fields).forEach(([name, element]) => element.hidden = choice.value !== name);
  const choice = select(options, {onchange: update});
  update();
  return {
    elements: [field('Expires', choice), fields.ttl, fields.lease],
    read() {
      if (choice.value === 'ttl') {
        if (!/^[1-9]\d{0,8}$/.test(seconds.value.trim())) throw new Error('The TTL must be a whole number of seconds from 1 to 999,999,999.');
        return {ttl: Number(seconds.value)};
      }
      if (choice.value === 'lease') {
        if (!/^-?(?!0+$)[0-9a-f]{1,16}$/i.test(id.value.trim())) throw new Error('A lease ID has up to 16 hexadecimal digits, and is not 0.');
        return {lease: unhexLease(id.value.trim())};
      }
      return choice.value === 'none' ? 'none' : 'keep';
    },
  };
}
