// Leases, and Locks and elections.

import {execFileSync} from 'node:child_process';

import {shellWord} from '../../console/lib/bytes.js';
import {allowChanges, assert, base64, go, inspect, press, see, test, unit, untilEqual} from './harness.js';

const hex = (id) => BigInt(id).toString(16);
const keysShown = async (page) => (await page.locator('td[data-name=Keys] a').allTextContents()).sort();

test('leases', async (t) => {
  const page = await t.open('#/leases');
  await see(page, '/services/catalog/');
  await page.getByLabel('Filter by ID or key prefix').fill('/services/checkout');
  await untilEqual(() => keysShown(page), ['/services/checkout/10.0.1.11:8080', '/services/checkout/10.0.1.15:8080']);
  await page.getByLabel('Filter by ID or key prefix').fill(hex((await t.cluster.get('/services/search/10.0.1.14:8080')).lease));
  await untilEqual(() => keysShown(page), ['/services/search/10.0.1.14:8080']);
  await allowChanges(page);
  await inspect(page, 'leases');

  await press(page, 'Grant lease');
  await page.getByLabel('Time to live').fill('600');
  await press(page, 'Grant');
  await see(page, '0 keys');
  const lease = await page.locator('dt:text("Decimal ID") + dd').textContent();
  await t.cluster.put('/leases/<b>a</b>', '', {lease});
  await see(page, '/leases/<b>a</b>');
  await press(page, /^Renew/);
  await see(page, 'The lease was renewed for 10 min.');
  await inspect(page, 'lease');

  await press(page, `Revoke ${hex(lease)}`);
  await see(page, 'Its 1 key is deleted now.');
  await t.cluster.put('/leases/b', '', {lease});
  await press(page, 'Revoke lease');
  await see(page, 'It has 2 keys by now. Nothing was revoked.');
  assert.equal(await t.cluster.count('/leases/'), 2);
  await press(page, 'Cancel');
  await press(page, `Revoke ${hex(lease)}`);
  await press(page, 'Revoke lease');
  await see(page, 'This lease does not exist');
  assert.equal(await t.cluster.count('/leases/'), 0);

  await go(page, '#/leases?id=xyz');
  await see(page, 'This is not a lease ID');
});

test('of-other-users', async (t) => {
  // Her lease also has a key that she may not read.
  const lease = await t.cluster.grant(600), key = `/flags/it's a lock/${hex(lease)}`;
  for (const each of [key, '/leases-of-other-users']) await t.cluster.put(each, '', {lease});
  const page = await t.open('#/nowhere', {user: 'alice'});
  const refused = [];
  page.on('response', (response) => response.status() === 403 && refused.push(response.url().replace(/.*\/v3\//, '')));
  const polls = async (method) => {
    for (let i = 0; i < 2; i++) await page.waitForResponse((response) => response.url().endsWith(method));
  };

  await go(page, '#/leases');
  await see(page, '7 leases');
  assert.deepEqual((await keysShown(page)).filter((each) => !each.startsWith('/services/')), [key]);
  await page.getByLabel('Filter by ID or key prefix').fill('/f');
  await untilEqual(() => keysShown(page), [key]);
  for (const route of ['#/locks', '#/locks?prefix=/']) {
    await go(page, route);
    await see(page, `conclavectl audit $'/flags/it\\x27s a lock/${hex(lease)}'`);
    assert.equal(await page.getByRole('table').count(), 1);
  }
  await see(page, /\d\d:\d\d:\d\d/);
  await page.getByText('sudo conclavectl').click();
  await polls('history/times');
  assert.match(await page.evaluate(() => String(getSelection())), /^sudo conclavectl audit/);
  await go(page, `#/leases?id=${hex(lease)}`);
  await see(page, 'You may not read all keys of this lease.');
  await polls('timetolive');
  assert.deepEqual(refused, ['lease/leases', 'lease/timetolive']);
  await t.cluster.call('lease/revoke', {ID: lease});
});

unit('locks-quote-a-key-for-bash', () => {
  const keys = Array.from({length: 255}, (_, i) => [Buffer.of(i + 1), Buffer.of(i + 1, 0x61, i + 1, 0x31)]).flat();
  keys.push(...['$(echo a) `b` !! ~ {a,b} *', "it's\\x41 ü\u202e"].map((text) => Buffer.from(text)));
  const printed = execFileSync('bash', [], {input: `printf '%s\\0' ${keys.map(shellWord).join(' ')}`});
  assert.deepEqual(printed, Buffer.concat(keys.flatMap((key) => [key, Buffer.of(0)])));
});

test('locks', async (t) => {
  // The order of the queue is that of creation, not that of the keys.
  const leases = [await t.cluster.grant(600), await t.cluster.grant(600), await t.cluster.grant(600)].reverse();
  const began = Date.now(), name = base64('/locks/deploy'), acquired = [], calls = [];
  for (const [i, lease] of leases.entries()) {
    calls.push(t.cluster.call('lock/lock', {name, lease}).then(() => acquired.push(lease), () => null));
    await untilEqual(() => t.cluster.count('/locks/deploy/'), i + 1);
  }
  const keys = leases.map((lease) => `/locks/deploy/${hex(lease)}`);

  const page = await t.open('#/locks');
  const queue = () => page.getByRole('table', {name: 'Queue of /locks/deploy'}).locator('td:nth-child(2)').allTextContents();
  await untilEqual(queue, keys);
  await page.getByRole('row').filter({hasText: 'worker-1'}).getByText('holder').waitFor();
  await see(page, `conclavectl audit ${keys[0]}`);
  const shown = await page.getByRole('table', {name: 'Queue of /locks/deploy'}).locator('[data-name="Requested at"] div').first().textContent();
  const askedAt = Date.parse(shown.replace(' ', 'T').replace(' UTC', 'Z').replace(' ', ''));
  assert.ok(askedAt >= began - 2000 && askedAt <= Date.now() + 3000, shown);
  await allowChanges(page);
  await inspect(page, 'locks');

  await page.getByLabel('Name or prefix').fill('/locks/dep');
  await press(page, 'Find');
  await page.getByText('/elections/scheduler').first().waitFor({state: 'hidden'});
  await press(page, `Remove ${keys[0]}`);
  await see(page, 'Remove the holder?');
  await press(page, 'Delete key');
  await untilEqual(queue, keys.slice(1));
  await untilEqual(() => acquired, leases.slice(0, 2));

  for (const ID of leases) await t.cluster.call('lease/revoke', {ID});
  await Promise.all(calls);
  await see(page, 'No lock or election was found');
});

test('locks-below-another-lock', async (t) => {
  const enqueue = async (name) => {
    const lease = await t.cluster.grant(600);
    await t.cluster.put(`${name}/${hex(lease)}`, '', {lease});
    return {lease, key: `${name}/${hex(lease)}`};
  };
  const [outer, inner] = [await enqueue('/j'), await enqueue('/j/nightly')];
  const page = await t.open('#/locks?prefix=/j');
  const places = (name) => page.getByRole('table', {name: `Queue of ${name}`, exact: true}).locator('[data-name=Place]').allTextContents();
  await untilEqual(() => Promise.all(['/j', '/j/nightly'].map(places)), [['holder'], ['holder']]);

  const waiter = await enqueue('/j');
  await untilEqual(() => places('/j'), ['holder', 'in the way', 'waiter 1']);
  await allowChanges(page);
  assert.equal(await page.getByRole('button', {name: `Remove ${inner.key}`}).count(), 1);
  await press(page, `Remove ${waiter.key}`);
  for (const {lease} of [outer, inner]) await t.cluster.call('lease/revoke', {ID: lease});
  await press(page, 'Delete key');
  await see(page, 'This waiter holds the lock by now.');
  await t.cluster.call('lease/revoke', {ID: waiter.lease});
});
