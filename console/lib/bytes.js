// Keys and values are bytes. This file converts them to and from the API's base64 and a lossless text form.

const encoder = new TextEncoder();
const decoder = new TextDecoder('utf-8', {fatal: true, ignoreBOM: true});

/** Characters that are invisible, or that change how their neighbours are shown. */
const HIDDEN = /[\p{C}\p{Zl}\p{Zp}\p{Default_Ignorable_Code_Point}]|(?! )\p{Zs}/u;

/** @param {string} text @returns {Uint8Array} */
export const encode = (text) => encoder.encode(text);

/** @param {Uint8Array} bytes @returns {string | null} null if the bytes are not UTF-8 */
export function decode(bytes) {
  try {
    return decoder.decode(bytes);
  } catch {
    return null;
  }
}

/** @param {Uint8Array} bytes @returns {string} */
export function toBase64(bytes) {
  let text = '';
  for (let i = 0; i < bytes.length; i += 8192) text += String.fromCharCode(...bytes.subarray(i, i + 8192));
  return btoa(text);
}

/** @param {string | undefined} text the API omits empty fields @returns {Uint8Array} */
export function fromBase64(text) {
  const binary = atob(text ?? '');
  const bytes = new Uint8Array(binary.length);
  for (let i = 0; i < bytes.length; i++) bytes[i] = binary.charCodeAt(i);
  return bytes;
}

/**
 * The text form: printable UTF-8 as it is, a backslash doubled, and every other byte as \xNN.
 * @param {Uint8Array} bytes @returns {string}
 */
export function show(bytes) {
  let text = '';
  for (let i = 0; i < bytes.length;) {
    const first = bytes[i];
    const length = first < 0xc0 ? 1 : first < 0xe0 ? 2 : first < 0xf0 ? 3 : 4;
    const char = first < 0x80 ? String.fromCharCode(first) : decode(bytes.subarray(i, i + length));
    if (char === null || HIDDEN.test(char)) {
      text += `\\x${first.toString(16).padStart(2, '0')}`;
      i += 1;
    } else {
      text += char === '\\' ? '\\\\' : char;
      i += length;
    }
  }
  return text;
}

/** Like `show`, for the end of a key, where a space would be invisible. @param {Uint8Array} bytes @returns {string} */
export const showEnd = (bytes) => show(bytes).replace(/ $/, '\\x20');

/** A name of a user, role or member, in which no space can be overlooked. @param {string} name @returns {string} */
export const showName = (name) => show(encode(name)).replace(/^ | $|(?<= ) /g, '\\x20');

/** @param {Uint8Array} bytes @returns {string} one argument of a command in Bash */
export function shellWord(bytes) {
  const text = show(bytes);
  if (/^[\w/.:@%+,=-]+$/.test(text)) return text;
  return /['\\]/.test(text) ? `$'${text.replaceAll("'", '\\x27')}'` : `'${text}'`;
}

/** The inverse of `show`. Any other backslash stands for itself. @param {string} text @returns {Uint8Array} */
export function parse(text) {
  return concat(...text.split(/(\\\\|\\x[0-9a-fA-F]{2})/).map((part, i) => {
    if (i % 2 === 0) return encode(part);
    return Uint8Array.of(part === '\\\\' ? 0x5c : parseInt(part.slice(2), 16));
  }));
}

/** @param {...Uint8Array} parts @returns {Uint8Array} */
export function concat(...parts) {
  const all = new Uint8Array(parts.reduce((sum, part) => sum + part.length, 0));
  let at = 0;
  for (const part of parts) {
    all.set(part, at);
    at += part.length;
  }
  return all;
}

/** @param {Uint8Array} a @param {Uint8Array} b @returns {number} negative, zero or positive, in key order */
export function compare(a, b) {
  for (let i = 0; i < a.length && i < b.length; i++) if (a[i] !== b[i]) return a[i] - b[i];
  return a.length - b.length;
}

/** The lowest key. As a range's end it means "no end". */
export const ZERO = Uint8Array.of(0);

/** @param {Uint8Array} prefix @returns {Uint8Array} the `range_end` of all keys with this prefix */
export function prefixEnd(prefix) {
  const last = prefix.findLastIndex((byte) => byte !== 0xff);
  if (last < 0) return ZERO;
  const end = prefix.slice(0, last + 1);
  end[last] += 1;
  return end;
}
