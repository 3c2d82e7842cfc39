// A point in the history as a person names it: a revision or a time. The forms are the usual ones of lib/cli/moment.h.
// Keys are restored to what is named, so a text with two meanings is refused.

const DAY_MS = 86400000;
/** @type {Record<string, number>} */
const UNIT_MS = {w: 7 * DAY_MS, d: DAY_MS, h: 3600000, m: 60000, s: 1000, ms: 1};
const AGO = /^(?=\d)(?:\d{1,9}w *)?(?:\d{1,9}d *)?(?:\d{1,9}h *)?(?:\d{1,9}m *)?(?:\d{1,9}s *)?(?:\d{1,9}ms *)?(?:ago)?$/;
const UNIT_WORD = /(?<=\d) ?(?:(week|day|hour|hr|minute|min|second|sec)s?|(ms|[wdhms]))(?![a-z])/g;
const TIME = /^(?:(\d{4}-\d\d-\d\d)(?:T| +))?(\d\d?):(\d\d)(?::(\d\d)(?:[.,](\d+))?)? *(.*)$/i;
const MONTHS = ['jan', 'feb', 'mar', 'apr', 'may', 'jun', 'jul', 'aug', 'sep', 'oct', 'nov', 'dec'];
const WEEKDAYS = ['sun', 'mon', 'tue', 'wed', 'thu', 'fri', 'sat'];
const WEEKDAY = new RegExp(`^(${WEEKDAYS.join('|')}),? `, 'i');
/** As date and journalctl print it in English: the month or the day first, and the year before the time, last, or absent. */
const NAMED_DATE = /^(?:([a-z]{3}) (\d\d?)|(\d\d?) ([a-z]{3})),?(?: (\d{4}),?)? (\d\d?)(:[\d:.,]+)(?: ([ap])m\b)?(.*?)(?: (\d{4}))?$/i;
/** The hours of those that have one common meaning. Browsers have no such table. @type {Record<string, number>} */
const ABBREVIATIONS = {
  WET: 0, WEST: 1, CET: 1, CEST: 2, EET: 2, EEST: 3, MSK: 3, WAT: 1, CAT: 2, SAST: 2, EAT: 3,
  IDT: 3, PKT: 5, WIB: 7, WITA: 8, WIT: 9, HKT: 8, JST: 9, KST: 9,
  AWST: 8, ACST: 9.5, ACDT: 10.5, AEST: 10, AEDT: 11, NZST: 12, NZDT: 13,
  NST: -3.5, NDT: -2.5, ADT: -3, EST: -5, EDT: -4, MST: -7, MDT: -6,
  PDT: -7, AKST: -9, AKDT: -8, HST: -10,
};
/** People write CET in summer too, so these count only in their season. */
const SEASONAL = Object.entries({
  'Europe/London': /^(WES?|BS)T$/, 'Europe/Berlin': /^CES?T$/, 'Europe/Athens': /^EES?T$/, 'Asia/Jerusalem': /^IDT$/,
  'Australia/Adelaide': /^AC[SD]T$/, 'Australia/Sydney': /^AE[SD]T$/, 'Pacific/Auckland': /^NZ[SD]T$/, 'America/St_Johns': /^N[SD]T$/,
  'America/Halifax': /^A[SD]T$/, 'America/New_York': /^E[SD]T$/, 'America/Chicago': /^C[SD]T$/, 'America/Denver': /^M[SD]T$/,
  'America/Los_Angeles': /^P[SD]T$/, 'America/Anchorage': /^AK[SD]T$/,
});
/** Others, such as CST, PST and IST, are accepted where one of these locales calls the browser's own zone so. */
const LOCALES = ['en-US', 'en-GB', 'en-IN', 'en-IE'];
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
  if (Object.hasOwn(ABBREVIATIONS, text)) return ABBREVIATIONS[text] * UNIT_MS.h;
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

/** @param {string} name @param {string} zone @param {number} ms @returns {number | null} its offset, if the zone has that abbreviation at that time */
function offsetIfNamed(name, zone, ms) {
  const isNamed = LOCALES.some((locale) => new Date(ms).toLocaleString(locale, {timeZone: zone, timeZoneName: 'short'}).endsWith(` ${name}`));
  return isNamed && /^[A-Z]+$/.test(name) ? offsetsOf(zone)(ms) : null;
}

/** Some zones keep standard time all year. @param {string} name @param {number} offset @param {string} local @param {number} ms @returns {boolean} */
function isInSeason(name, offset, local, ms) {
  const [home] = SEASONAL.find(([, names]) => names.test(name)) ?? [];
  return !home || offsetsOf(home)(ms) === offset || [0, 120, 240].every((days) => offsetsOf(local)(ms - days * DAY_MS) === offset);
}

/** @param {string} text @param {number} nowMs @returns {string} with YYYY-MM-DD and 24 hours, if it has the name of a month */
function withNumericDate(text, nowMs) {
  const [, monthFirst, daySecond, day = daySecond, name = monthFirst, yearFirst, hour, rest, half, zone, yearLast] = NAMED_DATE.exec(text) ?? [];
  const month = MONTHS.indexOf(name?.toLowerCase());
  if (month < 0 || (yearFirst && yearLast) || (half && Number(hour) > 12)) return text;
  // Without a year it is the latest such day. Tomorrow counts, since it is today in some zone.
  const latest = new Date(nowMs + DAY_MS).getUTCFullYear();
  const year = yearFirst ?? yearLast ?? latest - Number(Date.UTC(latest, month, Number(day)) > nowMs + DAY_MS);
  const hours = half ? Number(hour) % 12 + (/p/i.test(half) ? 12 : 0) : hour;
  return `${year}-${String(month + 1).padStart(2, '0')}-${day.padStart(2, '0')} ${hours}${rest}${zone}`;
}

/** @param {string} text @param {number} nowMs @returns {string} in the form of TIME, if it is one of those that programs print */
function normalized(text, nowMs) {
  if (/^(?:@\d{1,11}(?:\.\d+)?|\d{10}\.\d{6})$/.test(text)) return new Date(1000 * Number(text.replace('@', ''))).toISOString();
  return withNumericDate(text.replace(WEEKDAY, '').replace(/; [\w ]+ ago$/, '').replace(/(?<=UTC|[+-]\d\d:?\d\d) \([\w/+-]+\)\.?$/, ''), nowMs);
}

/** Throws an error that names the cause. @param {string} typed @param {number} nowMs @param {string} [local] a zone @returns {number} */
export function parseTime(typed, nowMs, local = localZone()) {
  const text = typed.trim().replace(/\s+/g, ' ');
  const refusal = (/** @type {string} */ cause) => new Error(`"${text}" ${cause}`);
  const span = text.replace(UNIT_WORD, (_, word, unit) => unit ?? word[0]);
  if (AGO.test(span)) return [...span.matchAll(/(\d+)(ms|[wdhms])/g)].reduce((ms, [, n, unit]) => ms - Number(n) * UNIT_MS[unit], nowMs);
  const [, date, hours, minutes, seconds = '00', fraction = '', zone] = TIME.exec(normalized(text, nowMs)) ?? [];
  if (!hours) throw refusal('is not a revision or a time. Use a revision, 13:55, 2026-03-02 13:55 or 10m ago.');
  if (/^[ap]m$/i.test(zone)) throw refusal('is not in the 24-hour format. Write the time as in 13:55.');

  const about = Date.parse(`${date}T12:00Z`) || nowMs;
  const fixed = offsetOf(zone) ?? offsetIfNamed(zone, local, about - DAY_MS) ?? offsetIfNamed(zone, local, about + DAY_MS);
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
  const weekday = WEEKDAY.exec(text)?.[1].toLowerCase();
  if (weekday && weekday !== WEEKDAYS[new Date(wall).getUTCDay()]) throw refusal(`names another day of the week than that of ${day}.`);
  if (fixed !== null && !isInSeason(zone, fixed, local, wall - fixed)) throw refusal(`is ambiguous, because ${zone} is not in effect at that time. ${ZONES}`);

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
