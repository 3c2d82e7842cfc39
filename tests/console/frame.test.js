// The frame around the screens.

import {allowChanges, assert, go, inspect, login, press, see, test, until} from './harness.js';

test('login-at-a-member', async (t) => {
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

test('log-out-revokes-the-token', async (t) => {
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

test('login-expires-when-nobody-is-there', async (t) => {
  const cluster = await startWithAuth(t, ['--auth-token-ttl=8']);
  const at = await cluster.startProxy();
  await cluster.put('/a', 'one');
  // This page only has a watch, with its progress requests.
  const editor = await t.open('#/key?key=/a', {at});
  await allowChanges(editor);
  await press(editor, 'Edit');
  await editor.getByRole('textbox', {name: 'Value'}).fill('two');
  const token = await tokenOf(editor);
  await see(await t.open('#/overview', {at}), 'Your login has expired');
  await until('the token expires', async () => await statusWith(editor, token) === 401);
  await press(editor, 'Save');
  await login(editor, 'root');
  await see(editor, 'Saved /a.');
});

test('input-extends-the-login', async (t) => {
  const page = await t.open('#/overview');
  const isPassive = (request) => 'x-conclave-passive' in request.headers();
  await page.waitForRequest(isPassive);
  await Promise.all([
    page.waitForRequest((request) => 'authorization' in request.headers() && !isPassive(request)),
    page.keyboard.press('Shift'),
  ]);
  await page.waitForRequest(isPassive);
});

test('refused-requests-do-not-extend-the-login', async (t) => {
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

test('does-not-repeat-a-refused-request', async (t) => {
  const page = await t.open('#/nowhere');
  await see(page, 'There is no such screen');
  const runs = await page.evaluate(async () => {
    const [{View}, {ApiError, Code}] = await Promise.all([import('./lib/view.js'), import('./lib/api.js')]);
    const [refused, failing] = [0, 1].map(() => new View(new URLSearchParams(), () => {}));
    const counts = window.runs = {refused: 0, failing: 0};
    document.querySelector('main').append(refused.element);
    refused.poll(1, async () => {
      if (++counts.refused === 1) throw new ApiError(Code.DENIED, 'etcdserver: permission denied');
    });
    await new Promise((resolve) => failing.poll(1, async () => {
      if (++counts.failing === 10) document.dispatchEvent(new Event('visibilitychange'));
      if (counts.failing === 20) resolve(failing.close());
      throw new ApiError(Code.UNAVAILABLE, 'etcdserver: no leader');
    }));
    return counts.refused;
  });
  assert.equal(runs, 1);
  await press(page, 'Try again');
  await page.waitForFunction(() => window.runs.refused > 3);
  assert.equal(await page.getByRole('alert').count(), 0);
});

test('layout', async (t) => {
  await t.cluster.put('/frame-layout', 'one\n'.repeat(60));
  const page = await t.open('#/key?key=/frame-layout');
  await allowChanges(page);
  await press(page, 'Edit');
  for (const [width, height] of [[1360, 850], [1360, 600], [1000, 500], [390, 800]]) {
    await page.setViewportSize({width, height});
    const covered = await page.evaluate(async () => {
      (await import('./lib/dom.js')).announce(`Saved ${'/a-long-key'.repeat(12)}.`);
      scrollTo(0, document.body.scrollHeight);
      const toast = document.getElementById('toast').getBoundingClientRect();
      return [...document.querySelectorAll('a, button, input, select, textarea')].filter((control) => {
        const {left, right, top, bottom} = control.getBoundingClientRect();
        return left < toast.right && right > toast.left && top < toast.bottom && bottom > toast.top;
      }).map((control) => control.textContent);
    });
    assert.deepEqual(covered, [], `below the notice at ${width} x ${height}`);
  }

  const isTabVisible = () => page.locator('nav [aria-current]').evaluate((tab) => {
    const {left, right} = tab.getBoundingClientRect();
    return left >= 0 && right <= innerWidth;
  });
  await go(page, '#/users');
  assert.ok(await isTabVisible());
  await page.setViewportSize({width: 1360, height: 850});
  await go(page, '#/maintenance');
  await page.setViewportSize({width: 390, height: 800});
  await until('the tab is visible after the window has become narrow', isTabVisible);
});

test('keyboard', async (t) => {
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

test('opens-read-only', async (t) => {
  const page = await t.open('#/leases');
  await allowChanges(page);
  await page.reload();
  await see(page, 'Time left');
  const refusal = await page.evaluate(async () =>
    (await import('./lib/api.js')).change('lease/grant', {TTL: 60}).catch((error) => error.message));
  assert.match(refusal, /read-only/);
});

test('dialogs-survive-escape', async (t) => {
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

test('redraw-loses-no-click', async (t) => {
  const page = await t.open('#/nowhere');
  await see(page, 'There is no such screen');
  await page.evaluate(async () => {
    const {button, fill} = await import('./lib/dom.js');
    const parent = document.querySelector('main').appendChild(document.createElement('p'));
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

test('screen-that-loads-does-not-undo-a-navigation', async (t) => {
  const page = await t.open('#/keys');
  await page.getByRole('button', {name: 'Refresh'}).evaluate((refresh) => {
    location.hash = '#/leases';
    refresh.click();
  });
  assert.equal(await page.evaluate(() => location.hash), '#/leases');
  await page.locator('h1', {hasText: 'Leases'}).waitFor();
});
