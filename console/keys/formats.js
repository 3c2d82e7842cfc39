// Recognizes what a value is, and turns it into text for reading.
import {decode, encode, show} from '../lib/bytes.js';
import {reindent, syntaxError} from './json.js';
import {openEnvelope} from './kubernetes.js';
import {startsWith} from './ranges.js';

/** @typedef {'Kubernetes' | 'Kubernetes in full' | 'JSON' | 'YAML' | 'Text' | 'Hex'} Format */

const ENCRYPTED = encode('k8s:enc:');
const SUMMARY_CHARS = 200;

/** @param {Uint8Array} bytes @returns {boolean} whether the API server has encrypted it at rest */
export const isEncrypted = (bytes) => startsWith(bytes, ENCRYPTED);

/** @param {string} text @returns {boolean} whether it has a control character other than a tab or a line ending */
export const hasControls = (text) => /[^\P{Cc}\t\n\r]/u.test(text);

/** @param {string} text @returns {string} */
export const withoutBom = (text) => text.replace(/^\ufeff/, '');

/** @param {Uint8Array} bytes @returns {Format[]} those that can show the value, the best one first */
export function formatsOf(bytes) {
  if (openEnvelope(bytes)) return ['Kubernetes', 'Kubernetes in full', 'Text', 'Hex'];
  const decoded = decode(bytes);
  if (decoded === null || hasControls(decoded)) return ['Hex', 'Text'];
  const text = withoutBom(decoded);
  if (/^\s*[{[]/.test(text) && !syntaxError(text)) return ['JSON', 'Text', 'Hex'];
  if (/^(?:---|[\w.-]+:)\s/m.test(text.slice(0, 4096)) && text.trim().includes('\n')) return ['YAML', 'Text', 'Hex'];
  return ['Text', 'YAML', 'Hex'];
}

/** @param {Uint8Array} bytes @returns {string[]} 16 bytes per line */
export function hexLines(bytes) {
  return Array.from({length: Math.ceil(bytes.length / 16)}, (_, line) =>
    Array.from(bytes.subarray(line * 16, line * 16 + 16), (byte) => byte.toString(16).padStart(2, '0')).join(' '));
}

/** @param {Uint8Array} bytes @returns {string} the text form of keys, but with real line breaks */
export function escapeLines(bytes) {
  return show(bytes).replace(/\\\\|\\x0a/g, (escape) => escape === '\\x0a' ? '\n' : escape);
}

/** @param {Uint8Array} bytes @param {Format} format one of `formatsOf(bytes)` @returns {string} */
export function textOf(bytes, format) {
  if (format.startsWith('Kubernetes')) return openEnvelope(bytes)?.text(format !== 'Kubernetes') ?? '';
  if (format === 'Hex') {
    return hexLines(bytes).map((line, i) => {
      const letters = String.fromCharCode(...bytes.subarray(i * 16, i * 16 + 16)).replace(/[^ -~]/g, '.');
      return `${(i * 16).toString(16).padStart(6, '0')}  ${line.padEnd(47)}  ${letters}\n`;
    }).join('');
  }
  const text = decode(bytes) ?? escapeLines(bytes);
  return format === 'JSON' ? reindent(withoutBom(text)) : text;
}

/**
 * Two values in one format, such that their texts differ whenever their bytes do. An empty value fits any format.
 * @param {Uint8Array} a @param {Uint8Array} b @returns {[string, string]}
 */
export function comparableTexts(a, b) {
  const [forA, forB] = [formatsOf(a.length ? a : b), formatsOf(b.length ? b : a)];
  for (const format of forA.filter((candidate) => forB.includes(candidate))) {
    const [before, after] = [a, b].map((bytes) => textOf(bytes, format));
    if (before !== after) return [before, after];
  }
  return [textOf(a, forA[0]), textOf(b, forA[0])];
}

/** @param {Uint8Array} bytes @returns {string} the start of a value, for a table cell */
export function summaryOf(bytes) {
  if (isEncrypted(bytes)) return 'Encrypted Kubernetes object';
  const text = openEnvelope(bytes)?.title ?? decode(bytes);
  const start = text === null ? bytes : encode(withoutBom(text).slice(0, 4 * SUMMARY_CHARS).replace(/\s+/g, ' '));
  return show(start.subarray(0, SUMMARY_CHARS));
}
