// The frame of the console: header, navigation, and the screen that the address names.
import {countSaved, discardSaved} from './keys/saved.js';
import {get, identify, isDenied, listenForInput, refreshIdentity, revokeToken} from './lib/api.js';
import {showName} from './lib/bytes.js';
import {dialog} from './lib/dialog.js';
import {address, badge, button, empty, fill, h, heading, messageOf, notice, protectClicks} from './lib/dom.js';
import {listenForShortcuts, showShortcuts} from './lib/keyboard.js';
import {allowChanges, session, sessionEvents, updateSession} from './lib/session.js';
import {View} from './lib/view.js';

/** Each is screens/NAME.js, which exports `render(view)`. */
const SCREENS = [
  {name: 'overview', title: 'Overview', letter: 'o'},
  {name: 'keys', title: 'Keys', letter: 'k', group: 'Data'},
  {name: 'key', title: 'Key', letter: '', parent: 'keys'},
  {name: 'watch', title: 'Watch', letter: 'w'},
  {name: 'leases', title: 'Leases', letter: 'l'},
  {name: 'locks', title: 'Locks and elections', letter: 'e'},
  {name: 'cluster', title: 'Cluster', letter: 'c', group: 'Operations'},
  {name: 'activity', title: 'Activity', letter: 'a', needsRoot: true},
  {name: 'users', title: 'Users', letter: 'u'},
  {name: 'maintenance', title: 'Maintenance', letter: 'm', needsRoot: true},
];
const DESTINATIONS = SCREENS.filter((screen) => !screen.parent);
const THEME = 'conclave:theme';

/** Identification needs a quorum, and the console must open without one. */
const IDENTIFY_WAIT_MS = 700;
const REFRESH_IDENTITY_MS = 5000;

const [header, nav, main] = ['header', 'nav', 'main'].map((id) => /** @type {HTMLElement} */ (document.getElementById(id)));

/** @type {View | undefined} */
let view;
let shownHash = '';
let shownIdentity = '';
let identityTimer = 0;

const identity = () => JSON.stringify([session.user, session.isRoot, session.permissions]);
const mayLeave = () => !view?.hasUnsavedText() || confirm('Discard your unsaved changes?');

/** @param {string} hash @returns {{name: string, params: URLSearchParams}} */
function parseAddress(hash) {
  const [, name, query] = /^#?\/?([^?]*)\??(.*)$/s.exec(hash) ?? [];
  return {name: name || 'overview', params: new URLSearchParams(query)};
}

function switchTheme() {
  const root = document.documentElement;
  const isDark = root.dataset.theme ? root.dataset.theme === 'dark' : matchMedia('(prefers-color-scheme: dark)').matches;
  root.dataset.theme = isDark ? 'light' : 'dark';
  localStorage.setItem(THEME, root.dataset.theme);
}

/** The next user of this browser must not find them. @returns {Promise<boolean>} whether none are left */
const dropSavedValues = async () => !await countSaved() || dialog({
  title: 'Discard the saved values?', action: 'Discard and log out', danger: true, run: () => discardSaved(),
  body: h('p', {}, 'This browser may have the only copy of values from a restore or an import. You can export them in Keys.'),
});

async function logOut() {
  if (!mayLeave() || !await dropSavedValues()) return;
  view?.close();
  view = undefined;
  main.replaceChildren();
  sessionStorage.clear();
  const warning = await revokeToken();
  session.token = '';
  if (warning) await dialog({title: 'Logged out of this tab only', body: h('p', {}, warning)});
  sessionStorage.clear();
  location.reload();
}

/** @returns {import('./lib/dom.js').Child} */
function changesControl() {
  const {read_only: reason} = session.config;
  if (reason) return badge('plain', reason === 'proxy' ? 'Read-only proxy' : 'Read-only console');
  if (session.changesAllowed) {
    return [badge('warning', 'Changes allowed'), button('Make read-only', () => allowChanges(false), {'aria-label': 'Make read-only', id: 'changes'})];
  }
  return [badge('plain', 'Read-only'), button('Allow changes', () => allowChanges(true), {id: 'changes'})];
}

function drawFrame() {
  const {label, server, name, version, namespace} = session.config;
  const shown = SCREENS.find((screen) => screen.name === parseAddress(shownHash).name);
  const hadFocus = document.activeElement?.id === 'changes';
  document.body.classList.toggle('may-change', session.changesAllowed);
  document.body.classList.toggle('is-root', session.isRoot);
  fill(header,
    button('Skip to content', () => main.focus(), {class: 'skip'}),
    h('a', {class: 'brand', href: address('overview')}, h('img', {src: 'icon.svg', alt: '', width: 22, height: 22}), 'Conclave'),
    label && badge('info', label), namespace && badge('plain', 'Namespace'),
    h('div', {class: 'actions'}, changesControl(),
      session.user && !session.token && h('span', {class: 'muted'}, showName(session.user)),
      session.token && button(`Log out ${showName(session.user)}`, logOut, {class: 'quiet'}),
      button('◐', switchTheme, {class: 'quiet', 'aria-label': 'Switch between light and dark', title: 'Light or dark'}),
      button('?', () => showShortcuts(DESTINATIONS), {class: 'quiet for-keyboard', 'aria-label': 'Keyboard shortcuts', title: 'Keyboard shortcuts'})));
  if (hadFocus) document.getElementById('changes')?.focus();
  fill(nav,
    DESTINATIONS.map((screen) => [
      screen.group && h('span', {class: 'group'}, screen.group),
      h('a', {
        href: address(screen.name), class: screen.needsRoot && 'for-root',
        'aria-current': screen.name === (shown?.parent ?? shown?.name) && 'page',
      }, screen.title),
    ]),
    h('small', {}, `${server} ${server === 'member' ? showName(name) : ''}`, h('br'), `Conclave ${version}`));
  scrollToCurrentTab();
}

function scrollToCurrentTab() {
  const current = nav.querySelector('[aria-current]');
  if (current instanceof HTMLElement) nav.scrollLeft = current.offsetLeft - (nav.clientWidth - current.offsetWidth) / 2;
}

function showScreen() {
  const {name, params} = parseAddress(shownHash = location.hash);
  const screen = SCREENS.find((candidate) => candidate.name === name);
  /** @param {string} title */
  const setTitle = (title) => document.title = [title, session.config.label, 'Conclave'].filter(Boolean).join(' · ');
  const isFirst = view === undefined;
  view?.close();
  const next = view = new View(params, setTitle);
  shownIdentity = identity();
  setTitle(screen?.title ?? 'Not found');
  drawFrame();
  main.replaceChildren(next.element);
  if (!isFirst) main.focus({preventScroll: true});
  scrollTo(0, 0);
  if (!screen) {
    fill(next.root, heading('Not found'), empty('There is no such screen', h('a', {href: address('overview')}, 'Go to Overview')));
  } else if (screen.needsRoot && !session.isRoot) {
    fill(next.root, heading(screen.title), empty('For administrators only', `The user ${showName(session.user)} does not have the root role.`));
  } else {
    next.run(async () => {
      const {render} = await import(`./screens/${screen.name}.js`);
      if (!next.signal.aborted) await render(next);
    });
  }
}

/** Repeats until the cluster responds. The screens report why it does not, or why it refuses. */
async function keepIdentifying() {
  while (!await identify().then(() => true, isDenied)) await new Promise((resolve) => setTimeout(resolve, 2000));
}

/** The screens read only what the permissions allow, so old ones would hide keys. After a refusal, only the next screen asks again. */
async function followIdentity() {
  const isRefused = !document.hidden && await refreshIdentity().then(() => false, isDenied);
  clearTimeout(identityTimer);
  if (!isRefused) identityTimer = setTimeout(followIdentity, REFRESH_IDENTITY_MS);
}

async function start() {
  const theme = localStorage.getItem(THEME);
  if (theme) document.documentElement.dataset.theme = theme;
  listenForInput();
  updateSession({config: await get('config')});
  drawFrame();
  await Promise.race([keepIdentifying(), new Promise((resolve) => setTimeout(resolve, IDENTIFY_WAIT_MS))]);
  showScreen();

  sessionEvents.addEventListener('change', () => identity() === shownIdentity || view?.hasUnsavedText() ? drawFrame() : showScreen());
  addEventListener('hashchange', (event) => mayLeave() ? showScreen() : history.pushState(null, '', event.oldURL));
  addEventListener('hashchange', followIdentity);
  identityTimer = setTimeout(followIdentity, REFRESH_IDENTITY_MS);
  addEventListener('beforeunload', (event) => view?.hasUnsavedText() && event.preventDefault());
  new ResizeObserver(scrollToCurrentTab).observe(nav);
  protectClicks();
  listenForShortcuts(DESTINATIONS, () => view?.shortcuts);
}

start().catch((error) => fill(main, notice('failure', `${messageOf(error)} Reload the page to try again.`)));
