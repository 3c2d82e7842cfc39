// Overview, Cluster, Activity and Maintenance.

import fs from 'node:fs';
import os from 'node:os';

import {allowChanges, assert, base64, go, inspect, login, press, see, test, until, untilEqual} from './harness.js';

const row = (page, text) => page.getByRole('row').filter({hasText: text});

test('overview', async (t) => {
  const page = await t.open('#/overview');
  await see(page, '3 of 3 voters are available. The cluster tolerates 1 failure.');
  await row(page, (await t.cluster.leader()).name).getByText('leader').waitFor();
  await see(page, 'checks passed');
  await page.locator('figure', {hasText: 'Keys and leases'}).getByText(/keys [\d.]+k/).waitFor();
  await inspect(page, 'overview');
  await press(page, 'Table');
  await row(page, 'Database size').filter({hasText: 'in use'}).getByText(/iB$/).first().waitFor();
  await inspect(page, 'overview-table');

  await page.route('**/conclave/status*', async (route) => {
    const status = await (await route.fetch()).json();
    return route.fulfill({json: {...status, problems: ['a\u202eb is down'], findings: [{check: 'members', level: 'warning', text: 'c\u202ed\\x00 is slow'}]}});
  }, {times: 1});
  await until('names are escaped', async () => /a\\xe2\\x80\\xaeb is down.*c\\xe2\\x80\\xaed\\x00 is slow/.test(await page.locator('main').textContent()));
});

test('overview-without-a-quorum', async (t) => {
  const [survivor, ...others] = t.cluster.members;
  const pages = [await t.open('#/overview', {at: survivor}), await t.open('#/overview')];
  await t.cluster.kill(others[0]);
  for (const page of pages) await see(page, '2 of 3 voters are available. The cluster tolerates no further failure.');
  // During an election, the doctor rightly gives other advice.
  await until('the advice is about the member that is down, and nothing else', async () => {
    const advice = await pages[0].getByRole('region', {name: 'Doctor'}).textContent();
    return advice.includes('systemctl status conclave') && !/CORRUPT|firewall/.test(advice);
  });
  await t.cluster.kill(others[1]);
  for (const page of pages) {
    await page.reload();
    await see(page, `No quorum: 2 of 3 voters cannot be reached (${others[0].name}, ${others[1].name})`);
  }
  await inspect(pages[0], 'overview-no-quorum');

  const stranger = await t.open('#/overview', {at: survivor, user: null});
  await stranger.route('**/auth/authenticate', (route) => route.fulfill({status: 503, json: {code: 14, message: 'etcdserver: request timed out'}}));
  await stranger.getByLabel('User', {exact: true}).fill('root');
  await press(stranger, 'Log in');
  await see(stranger, /A login needs a quorum.*conclave status/);

  await t.cluster.kill(survivor);
  await see(pages[0], /Showing the state of .*retrying/);
  await see(pages[0], 'No quorum');
});

test('screens-are-marked-when-their-member-stops', async (t) => {
  const cluster = await t.startCluster();
  await cluster.put('/a', 'one');
  const pages = [];
  for (const [route, text] of [['overview', 'The only voter'], ['key?key=/a', 'whole history'], ['keys', '1 key at revision']]) {
    pages.push(await t.open(`#/${route}`, {at: cluster.entry, user: null}));
    await see(pages.at(-1), text);
  }
  const marks = () => Promise.all(pages.map((page) => page.locator('.card').first().evaluate((card) => getComputedStyle(card).filter)));
  await cluster.stop(cluster.entry);
  await press(pages[2], 'Refresh');
  await untilEqual(marks, Array(3).fill('grayscale(1)'));
  await inspect(pages[0], 'overview-stale');
  await cluster.heal();
  await press(pages[2], 'Refresh');
  await untilEqual(marks, Array(3).fill('none'));
});

test('cluster-changes', async (t) => {
  const cluster = await t.startCluster({size: 3});
  const leader = await cluster.leader(), [next, other] = cluster.members.filter((member) => member !== leader);
  const page = await t.open('#/cluster', {at: await cluster.startProxy(), user: null});
  await see(page, '3 of 3 voters available');
  assert.equal(await page.getByRole('button', {name: /Remove|Add learner/}).count(), 0);
  await allowChanges(page);
  await inspect(page, 'cluster');

  await press(page, `Make leader: ${next.name}`);
  await press(page, 'Move leader');
  await see(page, `${next.name} is the leader.`);
  await untilEqual(() => cluster.leader(), next);

  await press(page, 'Add learner');
  await page.getByLabel('Name', {exact: true}).fill(other.name);
  await page.getByLabel('Peer URL').fill('http://127.0.0.1:1/');
  await press(page.getByRole('dialog'), 'Add learner');
  await see(page, `Another member is named ${other.name}.`);
  await page.getByLabel('Name', {exact: true}).fill('n4');
  // A member can be added only after the others have been connected for 5 s.
  const added = page.getByText('n4=http://127.0.0.1:1');
  await until('the learner is added', async () => {
    await press(page.getByRole('dialog'), 'Add learner');
    await added.or(page.getByRole('dialog').getByText('unhealthy cluster. Start the voters that are down')).waitFor();
    return added.isVisible();
  });
  await press(page, 'Close');
  await page.reload();
  await press(page, 'Settings: n4');
  await added.waitFor();
  await press(page, 'Close');
  await allowChanges(page);
  await press(row(page, 'has never started'), /^Promote/);
  await press(page.getByRole('dialog'), 'Promote');
  await see(page, 'can only promote a learner member which is in sync');
  await press(page, 'Cancel');

  const follower = await t.open('#/cluster', {at: other, user: null});
  await allowChanges(follower);
  await see(follower, `To move the leadership, open the console of ${next.name}`);
  assert.equal(await follower.getByRole('button', {name: /^Make leader/}).count(), 0);
  await press(follower, `Remove: ${other.name}`);
  await see(follower, 'This member serves the console that you are using.');

  await press(page, `Remove: ${other.name}`);
  await see(page, 'The cluster then has 2 voters, and stops if one more fails.');
  assert.ok(await page.getByRole('button', {name: 'Remove member'}).isDisabled());
  await inspect(page, 'cluster-remove');
  await cluster.stop(other);
  await page.getByLabel(/to confirm/).fill(other.name);
  await press(page, 'Remove member');
  await see(page, `${other.name} was removed.`);
  const names = async () => (await cluster.call('cluster/member/list', {}, next)).members.map((member) => member.name ?? 'learner');
  await untilEqual(async () => (await names()).sort(), ['learner', leader.name, next.name].sort());
});

test('activity', async (t) => {
  const page = await t.open('#/activity');
  const prefixes = page.getByRole('table', {name: 'Activity by prefix'});
  await until('the load appears', async () => {
    await t.cluster.put('/activity/busy/key', 'value');
    await t.cluster.get('/config/checkout/database');
    await t.cluster.get('/registry/admissionregistration.k8s.io/validatingwebhooks/a');
    return prefixes.getByText('/activity/busy/').isVisible().then((is) => is && prefixes.getByText('webhooks').isVisible());
  });
  await press(page, 'Pause');
  await see(page.getByRole('table', {name: 'Activity by user'}), 'root');
  await see(page.getByRole('table', {name: 'Space by prefix'}), '/sessions/');
  await see(page.getByRole('table', {name: 'Activity by client'}), '(health checks)');
  await inspect(page, 'activity');
  const heights = await prefixes.getByRole('link').evaluateAll((links) => links.map((link) => link.offsetHeight));
  assert.equal(new Set(heights).size, 1, 'no prefix wraps');

  await page.route('**/conclave/activity', async (route) => route.fulfill({json: {...await (await route.fetch()).json(), prefixes: [], total: {requests: 900, writes: 0, bytes_in: 0, bytes_out: 0}}}));
  await press(page, 'Pause');
  await see(page, 'No prefix stands out');
  await page.unrouteAll({behavior: 'ignoreErrors'});

  await see(await t.open('#/activity', {user: 'alice'}), 'For administrators only');
});

test('maintenance-snapshot-and-hashes', async (t) => {
  await t.cluster.put('/maintenance/before', 'in the snapshot');
  const page = await t.open('#/maintenance');
  await press(page, 'Compare hashes');
  await see(page, 'Equal');
  await see(page, 'Oldest revision');
  await inspect(page, 'maintenance');

  const directory = fs.mkdtempSync(`${os.tmpdir()}/console-snapshot-`);
  try {
    const [download] = await Promise.all([page.waitForEvent('download'), press(page, 'Download snapshot')]);
    await download.saveAs(`${directory}/snapshot.db`);
    await t.cluster.ctl('snapshot', 'restore', `${directory}/snapshot.db`, '--data-dir', `${directory}/data`);
    const restored = await t.startCluster({flags: ['--data-dir', `${directory}/data`]});
    restored.authEnabled = true;
    assert.equal(String((await restored.get('/maintenance/before')).value), 'in the snapshot');
    assert.equal(await restored.count('/sessions/'), await t.cluster.count('/sessions/'));
    await restored.stop(restored.members[0]);
  } finally {
    fs.rmSync(directory, {recursive: true});
  }
});

test('activity-and-snapshot-with-only-v2-authentication', async (t) => {
  const cluster = await t.startCluster();
  const at = await cluster.startProxy();
  for (const [path, json] of [['users/root', {user: 'root', password: 'pässword'}], ['enable']]) {
    const headers = {'content-type': 'application/json'};
    assert.ok((await fetch(`${cluster.entry.url}/v2/auth/${path}`, {method: 'PUT', body: JSON.stringify(json), headers})).ok);
  }
  const page = await t.open('#/activity', {at, user: null});
  await see(page, 'this needs a v2 user with the root role');
  await press(page, 'Cancel');
  await press(page, 'Try again');
  await login(page, 'root', 'pässword');
  await see(page, 'Per second, over the last');
  await see(page, 'There are no keys');
  await go(page, '#/maintenance');
  await Promise.all([page.waitForEvent('download'), press(page, 'Download snapshot')]);

  await page.reload();
  await press(page, 'Download snapshot');
  await page.getByLabel('User', {exact: true}).fill('nobody');
  await press(page, 'Log in');
  await see(page, 'The password is wrong');
  const [download] = await Promise.all([page.waitForEvent('download'), login(page, 'root', 'pässword')]);
  assert.ok(fs.statSync(await download.path()).size > 4096);

  await cluster.kill(at);
  await press(page, 'Download snapshot');
  await see(page.getByRole('dialog'), 'cannot be reached');
  await see(page, 'Last scheduled backup');
});

test('maintenance-compaction-and-alarms', async (t) => {
  const cluster = await t.startCluster();
  for (let i = 0; i < 20; i++) await cluster.put('/a', String(i));
  const {header} = await cluster.call('maintenance/status');
  await cluster.call('maintenance/alarm', {action: 'ACTIVATE', alarm: 'NOSPACE', memberID: header.member_id});
  const page = await t.open('#/overview', {at: cluster.entry, user: null});
  await see(page, 'The quota is exceeded');
  await see(page, 'Authentication is disabled');
  await see(page, 'select Compact in Maintenance, and after that Disarm');
  assert.doesNotMatch(await page.locator('main').textContent(), /`|CORRUPT|conclavectl (compaction|alarm)/);
  await go(page, '#/maintenance');
  await allowChanges(page);

  await press(page, 'Compact');
  await page.getByLabel('Oldest revision to keep').fill('22');
  await page.getByLabel(/to confirm/).fill('compact');
  await press(page.getByRole('dialog'), 'Compact');
  await see(page, 'Enter a revision from 2 to 21.');
  await page.getByLabel('Oldest revision to keep').fill('13');
  await press(page.getByRole('dialog'), 'Compact');
  await untilEqual(() => page.locator('dt:text("Oldest revision") + dd').textContent(), '13');
  await assert.rejects(cluster.call('kv/range', {key: base64('/a'), revision: 12}), /compacted/);

  await see(page, 'NOSPACE on');
  await inspect(page, 'maintenance-alarm');
  await press(page, 'Disarm');
  await press(page.getByRole('dialog'), 'Disarm');
  await see(page, 'The alarm was disarmed.');
  await cluster.put('/a', 'accepted again');
  await press(page, 'Defragment');
  await press(page.getByRole('dialog'), 'Defragment');
  await see(page, 'The member was defragmented.');

  const tenant = await t.open('#/maintenance', {at: await cluster.startProxy({flags: ['--proxy-namespace', '/app/']}), user: null});
  await allowChanges(tenant);
  await see(tenant, 'Oldest revision');
  assert.equal(await tenant.getByRole('button', {name: 'Compact', exact: true}).count(), 0);
});
