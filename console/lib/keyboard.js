// Keyboard shortcuts, and the dialog that lists them.
import {dialog} from './dialog.js';
import {address, h} from './dom.js';

/** @typedef {{name: string, title: string, letter: string}} Destination */

const LETTERS_OFF = 'conclave:letters-off';

/** @param {Destination[]} destinations */
export function showShortcuts(destinations) {
  const letters = h('input', {type: 'checkbox', checked: !localStorage.getItem(LETTERS_OFF)});
  letters.onchange = () => localStorage.setItem(LETTERS_OFF, letters.checked ? '' : 'yes');
  const rows = [
    ['/', 'Search or filter'], ['↑ ↓', 'Previous or next row'], ['n', 'New'], ['e', 'Edit'], ['Ctrl+S', 'Save'],
    ['Shift+A', 'Allow changes, or make read-only'], ['u', 'Undo the latest deletion'], ['t', 'Enter a time or revision'],
    ['Esc', 'Close or cancel'], ['?', 'This list'],
    ...destinations.map(({letter, title}) => [`g ${letter}`, `Go to ${title}`]),
  ];
  dialog({
    title: 'Keyboard shortcuts', wide: true,
    body: [
      h('dl', {class: 'shortcuts'}, rows.map(([keys, text]) =>
        h('div', {}, h('dt', {}, keys.split(' ').map((key) => h('kbd', {}, key))), h('dd', {}, text)))),
      h('label', {class: 'check'}, letters, 'Use single-key shortcuts'),
    ],
  });
}

/** Moves the focus to the first control of another table row. @param {Element} from @param {boolean} down @returns {boolean} */
function moveByRow(from, down) {
  const row = from.closest('tbody > tr');
  const next = (down ? row?.nextElementSibling : row?.previousElementSibling)?.querySelector('a, button');
  if (next instanceof HTMLElement) next.focus();
  return next instanceof HTMLElement;
}

/** @param {Destination[]} destinations @param {() => Map<string, () => void> | undefined} screenShortcuts */
export function listenForShortcuts(destinations, screenShortcuts) {
  let previous = '';
  addEventListener('keydown', (event) => {
    if (event.defaultPrevented || event.altKey || !event.key || document.querySelector('dialog[open]')) return;
    const target = /** @type {Element} */ (event.target);
    const key = event.ctrlKey || event.metaKey ? `Ctrl+${event.key.toLowerCase()}` : event.key;
    const isTyping = target.matches('input, textarea, select');
    const isAfterG = previous === 'g';
    if (key.length === 1 && (isTyping || localStorage.getItem(LETTERS_OFF))) return;
    previous = key;

    const destination = isAfterG && destinations.find(({letter}) => letter === key);
    const action = screenShortcuts()?.get(key);
    if (destination) location.hash = address(destination.name);
    else if (key === '?') showShortcuts(destinations);
    else if (key === 'A' && event.shiftKey) document.getElementById('changes')?.click();
    else if (action) action();
    else if (isTyping || !/^Arrow(Up|Down)$/.test(key) || !moveByRow(target, key === 'ArrowDown')) return;
    event.preventDefault();
  });
}
