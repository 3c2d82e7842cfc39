// Numbers, sizes, times and IDs as people read them.

/** @typedef {number | string | bigint | undefined} Integer the API sends 64-bit numbers as strings, and omits zero */

/** @param {Integer} n @returns {string} */
export const count = (n) => BigInt(n ?? 0).toLocaleString('en-US');

/** @param {Integer} n @param {string} noun @returns {string} "1 key", "1,204 keys" */
export const plural = (n, noun) => `${count(n)} ${noun}${BigInt(n ?? 0) === 1n ? '' : 's'}`;

/** @param {number} n @returns {string} three significant digits */
const short = (n) => String(n >= 100 ? Math.round(n) : Number(n.toPrecision(n < 1 ? 2 : 3)));

/** @param {number} n @returns {string} "0.4", "12.3k" */
export function compact(n) {
  if (n >= 1e6) return `${short(n / 1e6)}M`;
  return n >= 1e3 ? `${short(n / 1e3)}k` : short(n);
}

/** @param {Integer} bytes @returns {string} */
export function size(bytes) {
  const names = ['B', 'KiB', 'MiB', 'GiB', 'TiB'];
  let n = Number(bytes ?? 0), unit = 0;
  for (; n >= 1024 && unit < names.length - 1; unit++) n /= 1024;
  return `${unit === 0 ? Math.round(n) : short(n)} ${names[unit]}`;
}

/** @param {number} seconds @returns {string} "340 µs", "1.2 ms" */
export function latency(seconds) {
  if (seconds === 0) return '0';
  if (seconds < 1e-3) return `${short(seconds * 1e6)} µs`;
  return seconds < 1 ? `${short(seconds * 1e3)} ms` : `${short(seconds)} s`;
}

/** @param {number} seconds @returns {string} "45 s", "3 min 20 s", "2 d 4 h" */
export function duration(seconds) {
  const s = Math.max(0, Math.round(seconds));
  /** @type {[number, string, number, string][]} */
  const scales = [[86400, 'd', 3600, 'h'], [3600, 'h', 60, 'min'], [60, 'min', 1, 's']];
  for (const [large, largeName, small, smallName] of scales) {
    if (s < large) continue;
    const rest = Math.floor(s % large / small);
    return `${Math.floor(s / large)} ${largeName}${rest ? ` ${rest} ${smallName}` : ''}`;
  }
  return `${s} s`;
}

/** @param {Date} [date] @returns {string} the local time of day */
export const clock = (date = new Date()) => date.toLocaleTimeString('en-GB');

/** @param {Integer} id @returns {string} a member or lease ID as conclavectl prints it */
export const hex = (id) => BigInt(id ?? 0).toString(16);

/** @param {string} id from `hex` @returns {string} the decimal form that the API takes */
export const unhex = (id) => String(id.startsWith('-') ? -BigInt(`0x${id.slice(1)}`) : BigInt(`0x${id}`));

/** @param {string} id also the unsigned form of a negative lease ID @returns {string} */
export const unhexLease = (id) => String(BigInt.asIntN(64, BigInt(unhex(id))));
