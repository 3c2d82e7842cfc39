// The progress of an operation on many keys.
import {fill, h} from '../lib/dom.js';
import {count, plural} from '../lib/units.js';

const DRAW_MS = 200;
let drawnAt = 0;

/** @param {string} verb such as "Deleted" @param {number} done @param {number} total @returns {string} */
export const progressText = (verb, done, total) => `${verb} ${count(done)} of ${plural(total, 'key')}`;

/** @param {string} verb @param {number} done @param {number} total @returns {HTMLElement[]} */
export const progress = (verb, done, total) =>
  [h('span', {}, progressText(verb, done, total)), h('progress', {value: done, max: total, 'aria-label': 'Progress'})];

/** For frequent updates: drawing each would slow the work. @param {Element} status @param {Parameters<progress>} state */
export function showProgress(status, ...state) {
  if (status.firstChild && performance.now() - drawnAt < DRAW_MS) return;
  drawnAt = performance.now();
  fill(status, progress(...state));
}
