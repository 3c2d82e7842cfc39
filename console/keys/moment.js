// A point in the history as a person names it: a revision or a time. The forms are those of lib/cli/moment.h.
// Keys are restored to what is named, so a text with two meanings is refused.

const DAY_MS = 86400000;
/** @type {Record<string, number>} */
const UNIT_MS = {d: DAY_MS, h: 3600000, m: 60000, s: 1000, ms: 1};
const AGO = /^(?=\d)(?:\d{1,9}d *)?(?:\d{1,9}h *)?(?:\d{1,9}m *)?(?:\d{1,9}s *)?(?:\d{1,9}ms *)?ago$/;
const TIME = /^(?:(\d{4}-\d\d-\d\d)(?:T| +))?(\d\d?):(\d\d)(?::(\d\d)(?:\.(\d+))?)? *(.*)$/i;
const OFFSET = /^([+-])([01]\d|2[0-3])(?::?([0-5]\d))?(?: [A-Z][A-Za-z]{2,})?$/;
const ZONES = 'Use UTC, an offset such as +01:00, or a name such as Europe/Berlin.';

/** @returns {string} such as "Europe/Berlin" */
export const localZone = () => new Intl.DateTimeFormat().resolvedOptions().timeZone ?? 'UTC';

/** A pasted revision may have separators between its thousands. @param {string} text @returns {bigint | null} */
export function parseRevision(text) {
  const digits = text.trim().replace(/^\d{1,3}(?:[,\s]\d{3})+$/, (grouped) => grouped.replace(/\D/g, ''));
  return /^[1-9]\d{0,17}$/.test(digits) ? BigInt(digits) : null;
}

/** @param {string} zone @returns {(ms: number) => number} its offset from UTC at a time */
function offsetsOf(zone) {
  const format = new Intl.DateTimeFormat('en-US', {timeZone: zone, timeZoneName: 'longOffset'});
  return (ms) => offsetOf(/GMT([+-]\d\d:\d\d)/.exec(format.format(ms))?.[1] ?? '+00') ?? 0;
}

/** @param {string} text @returns {number | null} */
function offsetOf(text) {
  if (/^(?:Z|UTC|GMT)$/i.test(text)) return 0;
  const [, sign, hours, minutes = '0'] = OFFSET.exec(text) ?? [];
  return sign ? Number(`${sign}1`) * (60 * Number(hours) + Number(minutes)) * 60000 : null;
}

/** @param {number} ms @param {number} offset @returns {string} */
function withOffset(ms, offset) {
  const zone = offset ? `${offset < 0 ? '-' : '+'}${new Date(Math.abs(offset)).toISOString().slice(11, 16)}` : 'UTC';
  return `${new Date(ms + offset).toISOString().slice(0, 19).replace('T', ' ')} ${zone}`;
}

/** @param {number} ms @returns {string} "2026-03-02 13:55:07 +01:00", which means the same in any zone */
export const formatTime = (ms) => withOffset(ms, -60000 * new Date(ms).getTimezoneOffset());

/** Throws an error that names the cause. @param {string} typed @param {number} nowMs @param {string} [local] a zone @returns {number} */
export function parseTime(typed, nowMs, local = localZone()) {
  const text = typed.trim();
  const refusal = (/** @type {string} */ cause) => new Error(`"${text}" ${cause}`);
  if (AGO.test(text)) return [...text.matchAll(/(\d+)(ms|[dhms])/g)].reduce((ms, [, n, unit]) => ms - Number(n) * UNIT_MS[unit], nowMs);
  const [, date, hours, minutes, seconds = '00', fraction = '', zone] = TIME.exec(text) ?? [];
  if (!hours) throw refusal('is not a revision or a time. Use a revision, 13:55, 2026-03-02 13:55 or 10m ago.');
  if (/^[ap]m$/i.test(zone)) throw refusal('is not in the 24-hour format. Write the time as in 13:55.');

  const fixed = offsetOf(zone);
  if (fixed === null && zone && !zone.includes('/')) throw refusal(`has an ambiguous or invalid time zone. ${ZONES}`);
  let offsetAt;
  try {
    offsetAt = fixed === null ? offsetsOf(zone || local) : () => fixed;
  } catch {
    throw refusal(`has an unknown time zone. ${ZONES}`);
  }
  const day = date ?? new Date(nowMs + offsetAt(nowMs)).toISOString().slice(0, 10);
  const written = `${day}T${hours.padStart(2, '0')}:${minutes}:${seconds}.${fraction.padEnd(3, '0').slice(0, 3)}Z`;
  const wall = Date.parse(written);
  if (new Date(wall).toJSON() !== written) throw refusal('names a date or a time of day that does not exist. The order is YYYY-MM-DD.');

  // No offset exceeds a day, and no zone changes twice within two.
  const offsets = [...new Set([offsetAt(wall - DAY_MS), offsetAt(wall + DAY_MS)])];
  const fitting = offsets.filter((offset) => offsetAt(wall - offset) === offset);
  if (fitting.length !== 1) {
    const cause = fitting.length ? 'is ambiguous: it occurs twice, because clocks are set back' : 'does not exist, because clocks are set forward over it';
    throw refusal(`${cause}. Write ${offsets.map((offset) => `"${withOffset(wall - offset, offset)}"`).join(' or ')}.`);
  }
  if (wall - fitting[0] > nowMs) throw refusal(`is in the future: the cluster's time is ${withOffset(nowMs, offsetAt(nowMs))}.${date ? '' : ' For an earlier day, add the date.'}`);
  return wall - fitting[0];
}
