// Opens the keyspace that a screen's address names, and says so if it is that of an earlier time.
import {address, fill, h, heading, notice} from '../lib/dom.js';
import {session} from '../lib/session.js';
import {resolveMoment} from './times.js';
import {v2} from './v2.js';
import {v3, v3At} from './v3.js';

/** @param {string} screen @param {URLSearchParams} params @returns {HTMLElement} */
export function backToNow(screen, params) {
  const kept = [...params].filter(([name, value]) => name !== 'at' && !(name === 'view' && value === 'difference'));
  return h('a', {class: 'button', href: address(screen, Object.fromEntries(kept))}, 'Back to now');
}

/** @param {import('../lib/view.js').View} view @param {string} screen @returns {Promise<import('./store.js').Store>} */
export async function openStore({params, root, signal}, screen) {
  const [isV2, at] = [params.get('api') === 'v2', params.get('at')];
  if (!at) return isV2 ? v2 : v3;
  // This stays if the time is refused.
  fill(root, heading('Keys at an earlier time', backToNow(screen, params)));
  if (isV2) throw new Error('The v2 API keeps no history.');
  return v3At(await resolveMoment(at, signal));
}

function restoreHint() {
  const {read_only: reason} = session.config;
  return reason ? `Keys cannot be restored through a read-only ${reason === 'proxy' ? 'proxy' : 'console'}.` : 'To restore keys, allow changes.';
}

/**
 * @param {import('./times.js').Moment} at @param {string} screen @param {URLSearchParams} params
 * @param {import('../lib/dom.js').Child} [actions] @returns {HTMLElement}
 */
export const pastNotice = ({revision, meaning}, screen, params, actions) =>
  notice('warning', h('span', {}, h('strong', {}, `Read-only: revision ${revision}.`), ` ${meaning} `, h('span', {class: 'unless-writes'}, restoreHint())),
    h('span', {class: 'actions'}, actions, backToNow(screen, params)));
