// Users: v3 users, roles and their permissions (RBAC), a test of who may use a key, and the switch for authentication.
import {call, change, changePassword, identify, mapLimited} from '../lib/api.js';
import {ZERO, compare, decode, fromBase64, parse, prefixEnd, showEnd, showName, toBase64} from '../lib/bytes.js';
import {dialog} from '../lib/dialog.js';
import {announce, badge, button, card, empty, field, fill, h, heading, input, notice, select, table} from '../lib/dom.js';
import {session} from '../lib/session.js';
import {count, plural} from '../lib/units.js';

/** @typedef {import('../lib/session.js').Permission} Permission */
/** @typedef {import('../lib/dom.js').Child} Child */

const SHOWN = 100;
const ACCESS = {READ: 'read', WRITE: 'write', READWRITE: 'read, write'};

/** @param {string} name @returns {Promise<string[]>} */
const rolesOf = async (name) => (await call('auth/user/get', {name})).roles ?? [];

/** @param {string} role @returns {Promise<Permission[]>} The role root need not exist to be granted, and permits everything. */
const permissionsOf = async (role) => role === 'root' ? [] : (await call('auth/role/get', {role})).perm ?? [];

/** @param {Permission} permission @returns {string} */
function describe(permission) {
  const key = fromBase64(permission.key), end = fromBase64(permission.range_end);
  if (end.length === 0) return `key ${showEnd(key)}`;
  if (compare(end, ZERO) === 0) return compare(key, ZERO) <= 0 ? 'all keys' : `from ${showEnd(key)}`;
  return compare(end, prefixEnd(key)) === 0 ? `prefix ${showEnd(key)}` : `from ${showEnd(key)} to before ${showEnd(end)}`;
}

/** @param {Permission} permission @param {Uint8Array} key @returns {boolean} */
function covers(permission, key) {
  const start = compare(key, fromBase64(permission.key)), end = fromBase64(permission.range_end);
  return end.length === 0 ? start === 0 : start >= 0 && (compare(end, ZERO) === 0 || compare(key, end) < 0);
}

/** @param {string} user @param {Uint8Array} key @returns {Promise<Child>} */
async function explainAccess(user, key) {
  const roles = await rolesOf(user), permissions = await mapLimited(roles, permissionsOf);
  return ['READ', 'WRITE'].map((access) => {
    const granting = roles.filter((role, i) => role === 'root' || permissions[i].some((p) => (p.permType ?? 'READ').includes(access) && covers(p, key)));
    return h('div', {}, badge(granting.length ? 'ok' : 'failure', `may ${granting.length ? '' : 'not '}${access.toLowerCase()}`),
      granting.length > 0 && ` by the role ${granting.map(showName).join(', ')}`);
  });
}

/** @param {string} title @param {string} action @param {Child} more @param {(password: string) => Promise<unknown>} run @returns {Promise<boolean>} */
function askPassword(title, action, more, run) {
  const [first, second] = [0, 1].map(() => input({type: 'password', autocomplete: 'new-password', required: true}));
  return dialog({
    title, action, body: [h('div', {}, more), field('Password', first), field('Password again', second)],
    run() {
      if (first.value !== second.value) throw new Error('The passwords differ.');
      return run(first.value);
    },
  });
}

/** @returns {Promise<boolean>} */
function addUser() {
  const name = input({required: true});
  return askPassword('New user', 'Create user', field('Name', name), (password) => change('auth/user/add', {name: name.value, password}));
}

/** @returns {Promise<boolean>} */
function addRole() {
  const name = input({required: true});
  return dialog({title: 'New role', action: 'Create role', body: field('Name', name), run: () => change('auth/role/add', {name: name.value})});
}

/** @param {string} user @param {string[]} roles that it does not have @returns {Promise<boolean>} */
function grantRole(user, roles) {
  const role = select([['', ''], ...roles.map((name) => /** @type {[string, string]} */ ([name, showName(name)]))], {required: true});
  return dialog({title: `Grant a role to ${showName(user)}`, action: 'Grant', body: field('Role', role), run: () => change('auth/user/grant', {user, role: role.value})});
}

/** @param {string} name @returns {Promise<boolean>} */
function grantPermission(name) {
  const access = select(Object.entries(ACCESS));
  const scope = select([['prefix', 'Keys with a prefix'], ['key', 'One key'], ['range', 'A range'], ['all', 'All keys']], {onchange: update});
  const key = input({class: 'mono', required: true}), end = input({class: 'mono', required: true});
  const keyField = field('Key or prefix', key, session.config.namespace && 'Include the namespace: permissions name whole keys.');
  const endField = field('End of the range (not included)', end);
  function update() {
    keyField.hidden = key.disabled = scope.value === 'all';
    endField.hidden = end.disabled = scope.value !== 'range';
  }
  update();
  return dialog({
    title: `Grant a permission to ${showName(name)}`, action: 'Grant', body: [field('Access', access), field('Scope', scope), keyField, endField],
    async run() {
      const start = scope.value === 'all' ? ZERO : parse(key.value);
      const stop = {all: ZERO, prefix: prefixEnd(start), range: parse(end.value)}[scope.value] ?? new Uint8Array();
      const range = {key: toBase64(start), range_end: toBase64(stop)};
      // The server replaces the role's permission for the same range, which could take access away.
      const same = (await permissionsOf(name)).find((p) => p.key === range.key && (p.range_end ?? '') === range.range_end);
      const held = same && (same.permType ?? 'READ');
      if (held?.includes(access.value)) throw new Error(`The role already has "${ACCESS[held]}" for these keys. To lower that, revoke it first.`);
      await change('auth/role/grant', {name, perm: {permType: held ? 'READWRITE' : access.value, ...range}});
    },
  });
}

/** @param {string} title @param {string} action @param {string} effect @param {string} method @param {object} body @param {string} [typed] @returns {Promise<boolean>} */
const confirmChange = (title, action, effect, method, body, typed) =>
  dialog({title, action, typed, danger: true, body: h('p', {}, effect), run: () => change(method, body)});

/** @returns {Promise<boolean>} */
const switchAuth = () => session.authEnabled
  ? confirmChange('Disable authentication?', 'Disable authentication', 'Everyone who can reach the cluster can then read and change every key.', 'auth/disable', {}, 'disable')
  : confirmChange('Enable authentication?', 'Enable authentication',
    'v3 clients without a login are refused from then on, so you must know the password of root. A v2 API that is in use stays open: it has its own users.', 'auth/enable', {}, 'enable');

/** @param {import('../lib/view.js').View} view */
export async function render(view) {
  if (!session.isRoot) {
    await identify();
    return fill(view.root, heading('Users'), card(`Permissions of ${showName(session.user)}`, null,
      session.permissions.length ? table('Permissions', ['Keys', 'Access'], session.permissions.map((p) => [h('code', {}, describe(p)), ACCESS[p.permType ?? 'READ']]))
        : empty('No permissions', 'Ask an administrator to grant you a role.')));
  }
  const state = h('div'), users = h('div', {class: 'grants'}), roles = h('div', {class: 'grants'});
  const answer = h('div', {class: 'padded actions', role: 'status'});
  const filter = input({type: 'search', placeholder: 'Filter by name', 'aria-label': 'Filter by name', oninput: () => refresh()});
  const testUser = input({required: true, placeholder: 'User', 'aria-label': 'User'});
  const testKey = input({required: true, placeholder: 'Key', 'aria-label': 'Key', class: 'mono'});

  /** @param {string} text @param {string} label @param {() => Promise<boolean>} ask @param {string} [style] @returns {HTMLElement} */
  const control = (text, label, ask, style = '') => button(text, async () => {
    if (await ask()) announce(`Done: ${label}.`);
    refresh();
  }, {class: `writes ${style}`, 'aria-label': label});

  /** @param {Child} content @param {string} label @param {() => Promise<boolean>} ask @returns {HTMLElement} */
  const chip = (content, label, ask) => h('span', {class: 'chip'}, content, control('×', label, ask, 'quiet'));

  /** @param {string} name @param {string[]} held @param {string[]} all @returns {Child[]} */
  const userRow = (name, held, all) => [
    h('strong', {}, showName(name)),
    held.length ? held.map((role) => chip(showName(role), `Revoke ${showName(role)} from ${showName(name)}`, () =>
      confirmChange(`Revoke ${showName(role)} from ${showName(name)}?`, 'Revoke', 'Its clients lose these permissions at once.', 'auth/user/revoke', {name, role})))
      : h('span', {class: 'muted'}, 'none'),
    [control('Grant', `Grant a role to ${showName(name)}`, () => grantRole(name, [...new Set([...all, 'root'])].filter((role) => !held.includes(role)))),
      control('Password', `Change the password of ${showName(name)}`, () =>
        askPassword(`New password for ${showName(name)}`, 'Change password', null, (password) => changePassword(name, password))),
      control('Delete', `Delete the user ${showName(name)}`, () =>
        confirmChange(`Delete the user ${showName(name)}?`, 'Delete user', 'Its clients are refused at once.', 'auth/user/delete', {name}), 'danger')],
  ];

  /** @param {string} role @param {Permission[]} permissions @returns {Child[]} */
  const roleRow = (role, permissions) => [
    h('strong', {}, showName(role)),
    permissions.length ? permissions.map((p) => chip([h('code', {}, describe(p)), h('span', {class: 'muted'}, ACCESS[p.permType ?? 'READ'])],
      `Revoke ${describe(p)} from ${showName(role)}`, () => confirmChange(`Revoke ${describe(p)} from ${showName(role)}?`, 'Revoke',
        'The users of this role lose this permission at once.', 'auth/role/revoke', {role, key: p.key, range_end: p.range_end})))
      : h('span', {class: 'muted'}, role === 'root' ? 'everything' : 'none'),
    [role !== 'root' && control('Grant', `Grant a permission to ${showName(role)}`, () => grantPermission(role)),
      control('Delete', `Delete the role ${showName(role)}`, () =>
        confirmChange(`Delete the role ${showName(role)}?`, 'Delete role', 'All its users lose its permissions at once.', 'auth/role/delete', {role}), 'danger')],
  ];

  /** @template T @param {string} noun @param {string[]} all @param {(name: string) => Promise<T>} read @param {string[]} columns @param {(name: string, detail: T) => Child[]} row @returns {Promise<Child>} */
  async function listing(noun, all, read, columns, row) {
    const names = all.filter((name) => name.includes(filter.value) || showName(name).includes(filter.value)), shown = names.slice(0, SHOWN);
    if (names.length === 0) return all.length ? empty(`No ${noun} matches`, 'Change the filter.') : empty(`There are no ${noun}s`, 'Roles permit ranges of keys, and users have roles.');
    const details = await mapLimited(shown, read);
    return [table(`${columns[0]}s`, columns, shown.map((name, i) => row(name, details[i]))),
      names.length > SHOWN && h('p', {class: 'muted padded'}, `The first ${count(SHOWN)} of ${plural(names.length, noun)} are shown. Use the filter.`)];
  }

  /** @param {Event} event */
  function onsubmit(event) {
    event.preventDefault();
    fill(answer);
    view.run(async () => fill(answer, await explainAccess(decode(parse(testUser.value)) ?? testUser.value, parse(testKey.value))));
  }

  view.shortcuts.set('/', () => filter.focus());
  fill(view.root, heading('Users', filter), state,
    card('Users', control('New user', 'New user', addUser), users), card('Roles', control('New role', 'New role', addRole), roles),
    card('Check access', null, h('form', {class: 'actions', onsubmit}, testUser, testKey, h('button', {}, 'Check')), answer));
  const refresh = view.poll(10000, async () => {
    await identify();
    const [{users: userNames = []}, {roles: roleNames = []}] = await Promise.all(['user', 'role'].map((kind) => call(`auth/${kind}/list`, {}, {signal: view.signal})));
    const verb = session.authEnabled ? 'Disable' : 'Enable';
    fill(state, notice(session.authEnabled ? 'ok' : 'warning',
      h('span', {}, session.authEnabled ? 'Authentication is enabled. It covers the v3 API; the v2 API has its own users.' : 'Authentication is disabled: users and roles have no effect. To enable it, create the user root and grant it the role root.'),
      userNames.includes('root') && control(verb, `${verb} authentication`, switchAuth)));
    fill(users, await listing('user', userNames, rolesOf, ['User', 'Roles', ''], (name, held) => userRow(name, held, roleNames)));
    fill(roles, await listing('role', roleNames, permissionsOf, ['Role', 'Permissions', ''], roleRow));
  });
}
