// Modal forms: confirmations and small editors.
import {button, field, fill, h, input, isAbort, messageOf, notice} from './dom.js';

/**
 * @typedef {object} DialogOptions
 * @property {string} title
 * @property {import('./dom.js').Child} [body]
 * @property {string} [action] the text of the submit button; without it there is only "Close"
 * @property {import('./dom.js').Child} [extra] another button, before "Cancel"
 * @property {boolean} [danger] the action destroys something, so the focus starts on "Cancel"
 * @property {string} [typed] what the user must type to enable the action
 * @property {boolean} [wide]
 * @property {boolean} [required] it cannot be canceled
 * @property {string} [stop] while `run` works, "Cancel" has this text and aborts its signal; else it is disabled
 * @property {(signal: AbortSignal) => unknown} [run] an error is shown in the dialog, which stays open
 */

/** @param {DialogOptions} options @returns {Promise<boolean>} whether the action succeeded */
export function dialog({title, body, action, extra, danger, typed, wide, required, stop, run}) {
  /** @type {AbortController | null} */
  let running = null;
  const problem = h('div');
  const proof = input({oninput: update});
  const submit = h('button', {type: 'submit', class: danger ? 'danger' : 'primary'}, action);
  const cancel = button('', leave, {autofocus: danger && typed === undefined});
  const element = h('dialog', {class: wide && 'wide', 'aria-label': title, oncancel, closedby: required && 'none'},
    h('form', {onsubmit}, h('h2', {}, title), body,
      typed !== undefined && field(`Type ${typed} to confirm`, proof), problem,
      h('div', {class: 'actions'}, extra, !required && cancel, action !== undefined && submit)));

  function update() {
    submit.disabled = running !== null || (typed !== undefined && proof.value !== typed);
    cancel.disabled = running !== null && stop === undefined;
    cancel.textContent = (running && stop) ?? (action === undefined ? 'Close' : 'Cancel');
  }

  /** A file input's "cancel" bubbles here too. @param {Event} event */
  function oncancel(event) {
    if (event.target !== element) return;
    event.preventDefault();
    leave();
  }

  function leave() {
    if (running === null && !required) element.close();
    else if (stop !== undefined) running?.abort();
  }

  /** @param {Event} event */
  async function onsubmit(event) {
    event.preventDefault();
    if (submit.disabled) return;
    running = new AbortController();
    update();
    fill(problem);
    try {
      await run?.(running.signal);
      element.close('done');
    } catch (error) {
      if (isAbort(error)) element.close();
      else fill(problem, notice('failure', messageOf(error)));
    }
    running = null;
    update();
  }

  update();
  document.body.append(element);
  element.showModal();
  return new Promise((resolve) => {
    // A confirmation must not outlive the screen that it is about.
    const navigated = () => running === null && !required && element.close();
    addEventListener('hashchange', navigated);
    element.addEventListener('close', () => {
      // Browsers do not let a second Escape be prevented.
      if (running !== null || (required && !element.returnValue)) return element.showModal();
      removeEventListener('hashchange', navigated);
      element.remove();
      resolve(element.returnValue === 'done');
    });
  });
}
