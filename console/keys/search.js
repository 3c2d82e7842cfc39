// Finds text in keys and values. The API can only select by range, so this reads every page of a listing.
import {concat, decode, encode} from '../lib/bytes.js';

/** @typedef {import('./store.js').Entry} Entry */

/** Further matches are counted but not listed. */
export const MAX_MATCHES = 10000;

/** @param {Uint8Array} char @returns {Uint8Array} the letter in the other case, if that has as many bytes */
function otherCase(char) {
  const text = decode(char) ?? '', other = encode(text === text.toLowerCase() ? text.toUpperCase() : text.toLowerCase());
  return other.length === char.length ? other : char;
}

/** @type {WeakMap<Uint8Array, Uint8Array>} each needle with its letters in the other case */
const swapped = new WeakMap();

/** @param {Uint8Array} needle @returns {Uint8Array} */
function swapCase(needle) {
  const text = decode(needle);
  const other = concat(...(text === null ? Array.from(needle, (byte) => Uint8Array.of(byte)) : Array.from(text, encode)).map(otherCase));
  swapped.set(needle, other);
  return other;
}

/** Ignores the case of letters. @param {Uint8Array} bytes @param {Uint8Array} needle @returns {number} -1 if absent */
export function indexOf(bytes, needle) {
  const other = swapped.get(needle) ?? swapCase(needle);
  for (let start = 0; start + needle.length <= bytes.length; start++) {
    let length = 0;
    // All bytes of a character must come from the same one of its two forms.
    for (let isSame = true, isOther = true; length < needle.length; length++) {
      if ((needle[length] & 0xc0) !== 0x80) isSame = isOther = true;
      isSame &&= bytes[start + length] === needle[length];
      isOther &&= bytes[start + length] === other[length];
      if (!isSame && !isOther) break;
    }
    if (length === needle.length) return start;
  }
  return -1;
}

/**
 * @param {import('./store.js').Listing} listing @param {Uint8Array} needle @param {boolean} inValues
 * @returns {AsyncGenerator<{found: Entry[], matches: number, searched: number}>} after each page, its matches and the totals
 */
export async function* search(listing, needle, inValues) {
  let matches = 0, searched = 0;
  for await (const page of listing.pages(inValues)) {
    const all = page.filter(({key, value}) => indexOf(key, needle) >= 0 || (inValues && indexOf(value, needle) >= 0));
    const found = all.slice(0, Math.max(0, MAX_MATCHES - matches));
    yield {found, matches: matches += all.length, searched: searched += page.length};
  }
}
