// The login of a v2 user: for v2 keys, and for what needs root while only v2 authentication is enabled.
import {encode, toBase64} from './bytes.js';
import {dialog} from './dialog.js';
import {field, h, input} from './dom.js';

/** The v2 API takes the password with every request. It is kept only in memory. */
export let v2Authorization = '';

/** @type {Promise<boolean> | null} */
let pending = null;

/** Requests that are refused together share one dialog. @param {string} reason @returns {Promise<boolean>} whether the user has entered a password */
export function askForV2Login(reason) {
  const name = input({required: true, autocomplete: 'username'});
  const password = input({type: 'password', autocomplete: 'current-password'});
  return pending ??= dialog({
    title: 'Log in to the v2 API', action: 'Log in',
    body: [h('p', {}, reason), field('User', name), field('Password', password)],
    run: () => v2Authorization = `Basic ${toBase64(encode(`${name.value}:${password.value}`))}`,
  }).finally(() => pending = null);
}

/** @returns {Promise<boolean>} */
export const askForV2Root = () => askForV2Login(v2Authorization
  ? 'The password is wrong, or that v2 user lacks the root role.'
  : 'v2 authentication is enabled, so this needs a v2 user with the root role.');
