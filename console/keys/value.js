// Shows a value, or the differences between two, with line numbers. Invisible characters appear as escapes.
import {compare, encode, show} from '../lib/bytes.js';
import {button, fill, h} from '../lib/dom.js';
import {plural, size} from '../lib/units.js';
import {diffLines, splitLines} from './diff.js';
import {comparableTexts, textOf, withoutBom} from './formats.js';
import {tokenize} from './json.js';

/** @typedef {import('../lib/dom.js').Leaf} Leaf */
/** @typedef {import('./formats.js').Format} Format */

const FIRST_BYTES = 64 << 10;
const FIRST_LINES = 2000;
const CONTEXT_LINES = 3;
/** Per line. A binary value would otherwise become an element per byte. */
const MAX_MARKS = 100;
const INVISIBLE = /((?:[^\P{Cc}\t\n]|[\u200b\u200e\u200f\u2028-\u202e\u2060-\u2069\ufeff])+)/u;

/** @param {string} text @returns {Leaf[]} */
function visible(text) {
  const parts = text.split(INVISIBLE).map((part, i) => i % 2 ? show(encode(part)) : part);
  return parts.length > MAX_MARKS ? [parts.join('')] : parts.map((part, i) => i % 2 ? h('span', {class: 'escape'}, part) : part);
}

/** @param {string} line @param {Format} format @returns {Leaf[]} */
function highlight(line, format) {
  if (format === 'JSON') {
    return tokenize(line).map((token, i, tokens) => {
      const kind = tokens[i + 1] === ':' ? 'name' : token[0] === '"' ? 'string' : /^[\w-]/.test(token) && 'literal';
      return kind ? h('span', {class: `token-${kind}`}, visible(token)) : token;
    });
  }
  const [, indent, name] = (format === 'YAML' || format.startsWith('Kubernetes')) && /^( *(?:- )?)([\w./][\w./-]*)(?=:(?: |$))/.exec(line) || [];
  return name ? [indent, h('span', {class: 'token-name'}, name), ...visible(line.slice(indent.length + name.length))] : visible(line);
}

/** @param {string} label @param {string} className @returns {HTMLElement} it scrolls, so it takes the focus */
const codeBox = (label, className) => h('div', {class: `code ${className}`, role: 'group', 'aria-label': label, tabindex: 0});

/** @param {Uint8Array} bytes @param {Format} format @returns {HTMLElement} */
export function valueView(bytes, format) {
  if (!bytes.length) return h('p', {class: 'code-note'}, 'The value is empty.');
  const text = withoutBom(textOf(format === 'Hex' ? bytes.subarray(0, FIRST_BYTES) : bytes, format));
  const lines = splitLines(text.slice(0, FIRST_BYTES)).slice(0, FIRST_LINES);
  const box = codeBox('Value', format === 'Hex' ? 'hex' : 'numbered');
  // One text node stays fast where an element per line would not.
  const showAll = () => fill(box, h('pre', {}, textOf(bytes, format)));
  fill(box,
    lines.map((line) => h('div', {class: 'line'}, highlight(line.replace(/\r?\n$/, ''), format))),
    lines.join('').length < text.length && h('p', {class: 'code-note'}, button(`Show all (${size(bytes.length)})`, showAll)));
  return box;
}

/** @param {Uint8Array} before @param {Uint8Array} after @param {string} [label] @returns {HTMLElement} */
export function diffView(before, after, label = 'Changes') {
  if (compare(before, after) === 0) return h('p', {class: 'code-note'}, 'The values are the same.');
  const texts = comparableTexts(before, after);
  const endingsDiffer = texts.every(Boolean) && texts[0].endsWith('\n') !== texts[1].endsWith('\n');
  let oldNumber = 0, newNumber = 0;
  const lines = diffLines(...texts).map((line) =>
    ({...line, numbers: [line.kind === 'added' ? '' : ++oldNumber, line.kind === 'removed' ? '' : ++newNumber]}));

  /** @param {typeof lines[0]} line @returns {HTMLElement} */
  const row = ({kind, text, numbers}) => h('div', {class: `line ${kind}`},
    numbers.map((number) => h('span', {class: 'line-number', 'aria-hidden': 'true'}, number)),
    h(kind === 'added' ? 'ins' : kind === 'removed' ? 'del' : 'span', {}, visible(text.replace(/\n$/, '')),
      endingsDiffer && !text.endsWith('\n') && h('span', {class: 'escape'}, 'no newline')));

  /** A button that reveals lines. @param {typeof lines} hidden @param {string} noun @returns {HTMLElement} */
  const fold = (hidden, noun) => {
    const element = h('div', {class: 'fold'}, button(`Show ${plural(hidden.length, noun)}`, () => {
      element.replaceWith(...hidden.slice(0, FIRST_LINES).map(row), ...hidden.length > FIRST_LINES ? [fold(hidden.slice(FIRST_LINES), noun)] : []);
      box.focus({preventScroll: true});
    }, {class: 'quiet'}));
    return element;
  };

  const box = codeBox(label, 'diff');
  let at = 0;
  while (at < lines.length && box.childElementCount < FIRST_LINES) {
    let end = at;
    while (lines[end]?.kind === 'same') end++;
    const from = at === 0 ? 0 : at + CONTEXT_LINES;
    const to = end === lines.length ? end : end - CONTEXT_LINES;
    if (to - from > CONTEXT_LINES) box.append(...lines.slice(at, from).map(row), fold(lines.slice(from, to), 'unchanged line'));
    box.append(...lines.slice(to - from > CONTEXT_LINES ? to : at, end + 1).map(row));
    at = end + 1;
    while (at < lines.length && lines[at].kind !== 'same' && box.childElementCount < FIRST_LINES) box.append(row(lines[at++]));
  }
  if (at < lines.length) box.append(fold(lines.slice(at), 'more line'));
  return box;
}
