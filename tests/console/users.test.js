// Users, roles and the switch for authentication.

import {PASSWORD, allowChanges, assert, base64, go, inspect, login, prefixRange, press, see, test, untilEqual} from './harness.js';

/** Opens a dialog, fills its fields by their labels, and submits it. */
async function submit(page, opener, fields, action) {
  await press(page, opener);
  const dialog = page.getByRole('dialog').first();
  for (const [label, value] of fields) {
    const control = dialog.getByLabel(label).first();
    await (await control.evaluate((element) => element.tagName) === 'SELECT' ? control.selectOption(value) : control.fill(value));
  }
  const element = await dialog.elementHandle();
  await press(dialog, action);
  await element.waitForElementState('hidden');
}

test('users', async (t) => {
  const page = await t.open('#/users');
  await see(page, 'prefix /flags/');
  await allowChanges(page);
  for (const [key, expected] of [['/services/a', ['may read', 'may not write']], ['/config/', ['may read', 'may write']], ['/config0', ['may not read', 'may not write']]]) {
    await page.getByLabel('User', {exact: true}).fill('alice');
    await page.getByLabel('Key', {exact: true}).fill(key);
    await press(page, 'Check');
    await untilEqual(() => page.getByText(/^may /).and(page.locator('.badge')).allTextContents(), expected);
  }
  await inspect(page, 'users');

  const own = await t.open('#/users', {user: 'viewer'});
  await see(own, 'prefix /config/');
  assert.equal(await own.getByText('alice').count(), 0);
});

test('with-names-that-look-alike', async (t) => {
  const cluster = await t.startCluster();
  const names = {'shop': 'shop', 'shop ': 'shop\\x20', ' a  b': '\\x20a \\x20b', 'x\u202ey': 'x\\xe2\\x80\\xaey'};
  for (const name of Object.keys(names)) await cluster.addUser(name, name, {[`/${name}`]: 'READ'});
  const page = await t.open('#/users', {at: cluster.entry, user: null});
  for (const cell of ['[data-name=User]', '[data-name=Role]']) {
    await untilEqual(async () => (await page.locator(cell).allTextContents()).sort(), Object.values(names).sort());
  }
  await allowChanges(page);
  assert.doesNotMatch(await page.content(), /\u202e/);
  await see(page, 'prefix /shop\\x20');
  await page.getByLabel('User', {exact: true}).fill('shop\\x20');
  await page.getByLabel('Key', {exact: true}).fill('/shop 1');
  await press(page, 'Check');
  await see(page, 'by the role shop\\x20');
  await submit(page, 'Delete the user shop\\x20', [], 'Delete user');
  assert.deepEqual((await cluster.call('auth/user/list')).users, [' a  b', 'shop', 'x\u202ey']);

  await cluster.enableAuth();
  await page.reload();
  await login(page, 'x\u202ey');
  await see(page, `Log out ${names['x\u202ey']}`);
  await see(page, `Permissions of ${names['x\u202ey']}`);
});

test('from-an-open-cluster-to-a-login', async (t) => {
  const cluster = await t.startCluster();
  const page = await t.open('#/users', {at: cluster.entry, user: null});
  await see(page, 'There are no users');
  await allowChanges(page);
  for (const name of ['root', 'app']) {
    await submit(page, 'New user', [['Name', name], ['Password', PASSWORD], ['Password again', PASSWORD]], 'Create user');
    await submit(page, 'New role', [['Name', name]], 'Create role');
    await page.getByRole('button', {name: `Delete the role ${name}`}).waitFor();
    await submit(page, `Grant a role to ${name}`, [['Role', name]], 'Grant');
  }
  await submit(page, 'Grant a permission to app', [['Access', 'WRITE'], ['Key or prefix', '/app/\\xff']], 'Grant');
  await see(page, 'prefix /app/\\xff');
  assert.deepEqual((await cluster.call('auth/role/get', {role: 'app'})).perm,
    [{permType: 'WRITE', key: base64(Buffer.from('/app/\xff', 'latin1')), range_end: base64('/app0')}]);

  await submit(page, 'Enable authentication', [['to confirm', 'enable']], 'Enable authentication');
  await login(page, 'root');
  await see(page, 'Authentication is enabled.');
  await allowChanges(page);
  await assert.rejects(cluster.put('/a', ''), /user name is empty/);
  cluster.authEnabled = true;

  await submit(page, 'Revoke prefix /app/\\xff from app', [], 'Revoke');
  assert.equal((await cluster.call('auth/role/get', {role: 'app'})).perm, undefined);
  await submit(page, 'Delete the user app', [], 'Delete user');
  assert.deepEqual((await cluster.call('auth/user/list')).users, ['root']);
  await submit(page, 'Disable authentication', [['to confirm', 'disable']], 'Disable authentication');
  await see(page, 'Authentication is disabled');
});

test('grant-lowers-nothing', async (t) => {
  await t.cluster.addUser('shop', 'shop', {'/shop/': 'WRITE'});
  const page = await t.open('#/users');
  await allowChanges(page);
  await submit(page, 'Grant a permission to shop', [['Key or prefix', '/shop/']], 'Grant');
  await press(page, 'Grant a permission to shop');
  await page.getByLabel('Key or prefix').fill('/shop/');
  await press(page.getByRole('dialog'), 'Grant');
  await see(page, 'The role already has "read, write" for these keys.');
  assert.deepEqual((await t.cluster.call('auth/role/get', {role: 'shop'})).perm, [{permType: 'READWRITE', ...prefixRange('/shop/')}]);

  await page.getByLabel('Scope').selectOption('range');
  await page.getByLabel('End of the range').fill('/a');
  await press(page.getByRole('dialog'), 'Grant');
  await see(page, 'The end of a range must come after its first key.');
  await press(page, 'Cancel');
  await press(page, 'Delete the user root');
  await press(page, 'Delete user');
  await see(page, 'must stay while authentication is enabled');
});

test('a-tab-follows-its-permissions', async (t) => {
  const cluster = await t.startCluster();
  const lease = await cluster.grant(3600);
  await cluster.putAll([['/own/a', ''], ['/cfg/a', '']]);
  await cluster.put(`/held/${BigInt(lease).toString(16)}`, '', {lease});
  await cluster.addUser('bob', 'bob', {'/own/': 'READ'});
  await cluster.enableAuth();
  const page = await t.open('#/keys', {at: cluster.entry, user: 'bob'});
  await see(page, '1 key at revision');
  await cluster.call('auth/role/grant', {name: 'bob', perm: {permType: 'READ', ...prefixRange('/cfg/')}});
  await see(page, '/cfg/');
  await cluster.call('auth/user/delete', {name: 'bob'});
  await cluster.call('auth/disable');
  await go(page, '#/locks');
  await page.getByRole('table', {name: 'Queue of /held'}).waitFor();
});

test('own-password-and-the-next-user', async (t) => {
  await t.cluster.call('auth/user/add', {name: 'admin', password: PASSWORD});
  await t.cluster.call('auth/user/grant', {user: 'admin', role: 'root'});
  const page = await t.open('#/users', {user: 'admin'});
  await allowChanges(page);
  await submit(page, 'Change the password of admin', [['Password', 'another'], ['Password again', 'another']], 'Change password');
  await submit(page, 'New role', [['Name', 'without-a-new-login']], 'Create role');

  await press(page, 'New role');
  await page.getByRole('dialog').getByLabel('Name').fill('of-the-earlier-user');
  await t.cluster.call('auth/user/delete', {name: 'admin'});
  for (const member of t.cluster.members) await t.cluster.call('kv/range', {key: 'aw=='}, member);
  await page.getByRole('button', {name: 'Create role', includeHidden: true}).evaluate((button) => button.click());
  await login(page, 'root');
  await see(page.getByRole('dialog'), 'The console is read-only.');
  assert.ok(!(await t.cluster.call('auth/role/list')).roles.includes('of-the-earlier-user'));
});
