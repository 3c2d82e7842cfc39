// The frame around the screens.

import {allowChanges, assert, inspect, login, press, see, test} from './harness.js';

test('frame-login-at-a-member', async (t) => {
  const page = await t.open('#/leases', {at: t.cluster.members[0], user: null});
  await see(page, 'This cluster has authentication enabled.');
  await inspect(page, 'login');
  await login(page, 'alice');
  await see(page, 'Log out alice');
  await allowChanges(page);
  await see(page, 'Changes allowed');
});

/** The HTTP status of a read that does not keep the token from expiring. */
const statusWith = (page, token) => page.evaluate(async (authorization) => (await fetch('v3/kv/range', {
  method: 'POST', body: '{"key":"aw=="}', headers: {authorization, 'content-type': 'application/json', 'x-conclave-passive': '1'},
})).status, token);
const tokenOf = (page) => page.evaluate(async () => (await import('./lib/session.js')).session.token);

async function startWithAuth(t, flags) {
  const cluster = await t.startCluster({flags});
  await cluster.enableAuth();
  return cluster;
}

test('frame-log-out-revokes-the-token', async (t) => {
  const readOnly = await startWithAuth(t, ['--console=read-only']);
  for (const cluster of [t.cluster, readOnly]) {
    const page = await t.open('#/leases', {at: cluster.entry});
    const token = await tokenOf(page);
    assert.equal(await statusWith(page, token), 200);
    await Promise.all([page.waitForEvent('load'), press(page, 'Log out root')]);
    await see(page, 'This cluster has authentication enabled.');
    // The proxy may choose any member, and each has applied the logout after a linearizable read.
    for (const member of cluster.members) await cluster.call('kv/range', {key: 'aw=='}, member);
    assert.equal(await statusWith(page, token), 401);
  }
});

test('frame-login-expires-when-nobody-is-there', async (t) => {
  const cluster = await startWithAuth(t, ['--auth-token-ttl=8']);
  await see(await t.open('#/overview', {at: await cluster.startProxy()}), 'Your login has expired');
});

test('frame-input-extends-the-login', async (t) => {
  const page = await t.open('#/overview');
  const isPassive = (request) => 'x-conclave-passive' in request.headers();
  await page.waitForRequest(isPassive);
  await Promise.all([
    page.waitForRequest((request) => 'authorization' in request.headers() && !isPassive(request)),
    page.keyboard.press('Shift'),
  ]);
  await page.waitForRequest(isPassive);
});

test('frame-refused-requests-do-not-extend-the-login', async (t) => {
  const page = await t.open('#/overview');
  await see(page, 'Members');
  const sent = await page.evaluate(async () => {
    const {call} = await import(new URL('lib/api.js', document.querySelector('script[type=module]').src));
    const marks = [], original = window.fetch;
    window.fetch = (path, options) => {
      marks.push('x-conclave-passive' in options.headers);
      return Promise.resolve(new Response('{"code": 7, "message": "etcdserver: permission denied"}', {status: 403}));
    };
    dispatchEvent(new Event('input'));
    for (let i = 0; i < 2; i++) await call('kv/range', {key: 'aw=='}).catch(() => {});
    window.fetch = original;
    return marks;
  });
  assert.deepEqual([sent[0], sent.at(-1)], [false, true]);
});

test('frame-keyboard', async (t) => {
  const page = await t.open('#/overview');
  await see(page, 'Members');
  await page.keyboard.type('gl');
  await see(page, 'Time left');
  await page.keyboard.type('/gu');
  assert.equal(await page.getByLabel('Filter by ID').inputValue(), 'gu');
  await page.keyboard.press('Tab');
  await page.keyboard.type('?');
  await see(page, 'Go to Leases');
  await inspect(page, 'shortcuts');
});

test('frame-opens-read-only', async (t) => {
  const page = await t.open('#/leases');
  await allowChanges(page);
  await page.reload();
  await see(page, 'Time left');
  const refusal = await page.evaluate(async () =>
    (await import('./lib/api.js')).change('lease/grant', {TTL: 60}).catch((error) => error.message));
  assert.match(refusal, /read-only/);
});

test('frame-dialogs-survive-escape', async (t) => {
  const page = await t.open('#/overview', {user: null});
  await see(page, 'This cluster has authentication enabled.');
  for (let i = 0; i < 3; i++) await page.keyboard.press('Escape');
  await login(page, 'root');

  await page.evaluate(async () => {
    const run = () => new Promise((resolve) => window.finish = resolve);
    window.result = (await import('./lib/dialog.js')).dialog({title: 'Slow', action: 'Start', run});
  });
  await press(page, 'Start');
  for (let i = 0; i < 3; i++) await page.keyboard.press('Escape');
  await see(page, 'Slow');
  assert.equal(await page.evaluate(() => (window.finish(), window.result)), true);
});

test('frame-redraw-loses-no-click', async (t) => {
  const page = await t.open('#/nowhere');
  await see(page, 'There is no such screen');
  await page.evaluate(async () => {
    const {button, fill} = await import('./lib/dom.js');
    const parent = document.body.appendChild(document.createElement('p'));
    window.draw = (text) => fill(parent, button('Target', () => window.clicked = true), text);
    window.draw('first');
  });
  await page.getByRole('button', {name: 'Target'}).hover();
  await page.mouse.down();
  await page.evaluate(() => window.draw('second'));
  await page.mouse.up();
  await see(page, 'second');
  assert.equal(await page.evaluate(() => window.clicked), true);
});
