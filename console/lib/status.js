// The cluster's status as /conclave/status reports it (docs/reference/status-api.md), and the cells that show a member.
import {ApiError, call, get} from './api.js';
import {parse, show, showName} from './bytes.js';
import {badge, h, meter} from './dom.js';
import {count, latency, size} from './units.js';

/**
 * @typedef {object} Member a field whose value is unknown is absent
 * @property {string} id in hexadecimal
 * @property {string} [name]
 * @property {string} [plannedName] what was typed in this browser when it was added
 * @property {'leader' | 'voter' | 'learner'} role
 * @property {string} state
 * @property {'up' | 'catching up' | 'repairing' | 'no quorum' | 'down'} [condition] A proxy may relay a member of 0.4.0, which lacks it.
 * @property {string} [reason]
 * @property {boolean} available
 * @property {number} [lag]
 * @property {string} [version]
 * @property {string[]} [peer_urls]
 * @property {string[]} [client_urls]
 * @property {number} [db_bytes]
 * @property {number} [db_bytes_in_use]
 * @property {number} [quota_bytes]
 * @property {number} [disk_free_bytes]
 * @property {number} [rtt_seconds]
 */
/** @typedef {{check: string, level: 'ok' | 'warning' | 'failure', text: string, advice?: string}} Finding */
/**
 * @typedef {object} Status
 * @property {'healthy' | 'degraded' | 'failed'} verdict
 * @property {string[]} [problems]
 * @property {string} [cluster_id]
 * @property {string} [leader]
 * @property {boolean} quorum
 * @property {number} voters
 * @property {number} voters_available
 * @property {number} [failures_tolerated]
 * @property {string[]} [alarms]
 * @property {string[]} [standbys]
 * @property {{host?: string, time: number}} [last_backup]
 * @property {Member[]} members
 * @property {Finding[]} [findings]
 */

/** The cluster learns a member's name only when that member starts. @param {string} id @param {string} name */
export const planName = (id, name) => localStorage.setItem(`conclave:member:${id}`, name);

/** @param {string} id @returns {string | undefined} */
export const plannedNameOf = (id) => localStorage.getItem(`conclave:member:${id}`) ?? undefined;

/** @param {AbortSignal} signal @returns {Promise<Status>} with the members in the order of their names */
export async function readStatus(signal) {
  /** @type {Status} */
  const status = await get('conclave/status', {signal});
  for (const member of status.members) member.plannedName = plannedNameOf(member.id);
  status.members.sort((a, b) => nameOf(a).localeCompare(nameOf(b), 'en', {numeric: true}));
  return status;
}

/** Some releases of etcd show Status only to root. Others then get just a header. @param {AbortSignal} [signal] @returns {Promise<any>} */
export const memberStatus = (signal) => call('maintenance/status', {}, {signal}).catch((error) =>
  error instanceof ApiError && /permission denied/.test(error.text) ? call('kv/txn', {}, {signal}) : Promise.reject(error));

/** @param {{name?: string, plannedName?: string, id: string}} member @returns {string} until a member starts, the status has its ID as its name */
export const plainNameOf = ({name, plannedName, id}) => (name !== id && name) || plannedName || id;

/** @param {Parameters<plainNameOf>[0]} member @returns {string} */
export const nameOf = (member) => showName(plainNameOf(member));

/** @template T @param {T | undefined} value @param {(value: T) => string} format @returns {string} */
const known = (value, format) => value === undefined ? '–' : format(value);

/** @param {Member} member @returns {import('./dom.js').Child} */
function quotaCell({db_bytes_in_use: used, quota_bytes: quota}) {
  if (used === undefined || !quota) return known(used, size);
  return [size(used), meter(used / quota, used / quota < 0.8 ? 'info' : 'warning'), h('span', {class: 'muted'}, size(quota))];
}

/** @param {Member} member @returns {import('./dom.js').Child} */
function stateCell({state, condition, reason, available}) {
  const isWaiting = condition === 'catching up' || condition === 'repairing' || state === 'not started';
  const tone = isWaiting ? 'warning' : available && condition !== 'no quorum' ? 'ok' : 'failure';
  return [badge(tone, condition ?? state), reason && h('div', {class: 'muted'}, show(parse(reason)))];
}

/** @type {Record<string, (member: Member) => import('./dom.js').Child>} by the column's name, as `table` takes it */
export const MEMBER_CELLS = {
  'Member': (m) => h('strong', {}, nameOf(m)),
  'ID': (m) => h('code', {class: 'whole'}, m.id),
  'Role': (m) => m.role === 'leader' ? badge('info', 'leader') : m.role,
  'State': stateCell,
  'URLs': (m) => [...m.client_urls ?? [], ...m.peer_urls ?? []].map((url) =>
    h('div', {class: 'mono'}, url, m.peer_urls?.includes(url) && h('span', {class: 'muted'}, ' peer'))),
  'Version': (m) => known(m.version, String),
  '>Lag (entries)': (m) => known(m.lag, count),
  '>Round trip': (m) => known(m.rtt_seconds, latency),
  '>In use of quota': quotaCell,
  '>On disk': (m) => known(m.db_bytes, size),
  '>Disk free': (m) => known(m.disk_free_bytes, size),
};

/** @param {Member} member @param {string[]} columns @returns {import('./dom.js').Child[]} */
export const memberRow = (member, columns) => columns.map((column) => MEMBER_CELLS[column](member));
