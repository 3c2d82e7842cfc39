// The Watch screen.

import fs from 'node:fs';
import path from 'node:path';

import {PASSWORD, assert, go, inspect, prefixRange, press, see, test} from './harness.js';

async function exportedEvents(page) {
  const [download] = await Promise.all([page.waitForEvent('download'), press(page, 'Export')]);
  return fs.readFileSync(await download.path(), 'utf8').trim().split('\n').map((line) => JSON.parse(line));
}

test('resumes-when-its-member-dies', async (t) => {
  const {cluster} = t;
  const leader = await cluster.leader();
  const [victim, survivor] = cluster.members.filter((member) => member !== leader);
  const pages = [await t.open('#/watch?prefix=/resume/', {at: victim}), await t.open('#/watch?prefix=/resume/')];
  const [direct] = pages;
  const revisions = [];
  // The proxy may lose a write together with the member, so these go to a survivor.
  const write = async () => {
    for (let i = 0; i < 10; i++) revisions.push((await cluster.call('kv/put', {key: btoa(`/resume/${i % 3}`)}, survivor)).header.revision);
  };
  for (const page of pages) await see(page, 'Live');
  await write();
  await Promise.all([cluster.kill(victim), write()]);
  await see(direct, 'Reconnecting');
  await write();
  await cluster.heal();
  await see(direct, /^Live$/);
  await write();
  for (const page of pages) {
    await see(page, /^40 events$/);
    assert.deepEqual((await exportedEvents(page)).map(({revision}) => revision), revisions);
  }
});

test('stops-when-its-user-loses-the-permission', async (t) => {
  const {cluster} = t;
  const name = 'short-lived';
  await cluster.call('auth/user/add', {name, password: PASSWORD});
  await cluster.call('auth/user/grant', {user: name, role: 'root'});
  const pages = [await t.open('#/watch?prefix=/lost/', {user: name}), await t.open('#/watch?prefix=/lost/', {user: name, at: cluster.members[0]})];
  for (const page of pages) await see(page, 'Live');
  await cluster.call('auth/user/delete', {name});
  for (const page of pages) {
    await see(page, 'Stopped');
    await see(page, /permission denied/);
    // A watch that is not established needs the token, which has ended with its user.
    await press(page, 'Resume');
    await see(page, 'Your login has expired');
  }
});

test('reports-a-gap', async (t) => {
  const cluster = await t.startCluster();
  const page = await t.open('#/watch', {at: cluster.members[0], user: null});
  await see(page, 'Live');
  await press(page, 'Pause');
  const first = await cluster.put('/a', 'while paused');
  await cluster.call('kv/compaction', {revision: first});
  await press(page, 'Resume');
  await see(page, /^1 event$/);
  assert.equal(await page.getByText('are missing').count(), 0);

  await press(page, 'Pause');
  for (const value of ['lost', 'lost too']) await cluster.put('/a', value);
  await cluster.call('kv/compaction', {revision: await cluster.put('/a', 'kept')});
  await press(page, 'Resume');
  await see(page, `Events of revisions ${Number(first) + 1} to ${Number(first) + 2} are missing`);
  await see(page, /^2 events$/);

  await cluster.putAll(Array.from({length: 2500}, (_, i) => [`/flood/${i}`, '']));
  await see(page, 'Newest 1,000 of 2,502 events');
  assert.ok(await page.getByRole('row').count() < 60);

  const wipe = async () => {
    await cluster.stop(cluster.entry);
    fs.rmSync(`${path.dirname(cluster.entry.log)}/data`, {recursive: true});
    await cluster.heal();
  };
  await wipe();
  await see(page, 'The cluster was restored or replaced. The watch continues after its revision 1.');
  await cluster.put('/a', 'in the new cluster');
  await see(page, '2,503 events');
  await see(page, 'in the new cluster');

  await press(page, 'Pause');
  await wipe();
  for (const key of ['/b', '/c']) await cluster.put(key, 'beyond the old revision');
  await press(page, 'Resume');
  await see(page, 'The watch continues after its revision 3.');

  // It has delivered no event of this cluster, so it has none to look up.
  await press(page, 'Pause');
  await wipe();
  for (const key of ['/d', '/e', '/f', '/g']) await cluster.put(key, 'beyond the old revision');
  await press(page, 'Resume');
  await see(page, 'The watch continues after its revision 5.');
});

test('resumes-after-a-put-that-its-revision-deletes', async (t) => {
  const cluster = await t.startCluster();
  const page = await t.open('#/watch?prefix=~twice/', {at: cluster.members[0], user: null});
  await see(page, 'Live');
  const key = btoa('~twice/a');
  await cluster.call('kv/txn', {success: [{request_put: {key}}, {request_delete_range: {key, range_end: btoa('\0')}}]});
  await see(page, /^2 events$/);
  await press(page, 'Pause');
  await cluster.put('~twice/b', 'while paused');
  await press(page, 'Resume');
  await see(page, /^3 events$/);
  assert.equal(await page.getByText('restored or replaced').count(), 0);
});

test('resumes-within-a-fragmented-revision', async (t) => {
  const {cluster} = t;
  for (let i = 0; i < 6; i++) await cluster.put(`/fragments/${i}`, '.'.repeat(900_000));
  const page = await t.open('#/leases');
  let isCut = false;
  await page.routeWebSocket('**/watch', (socket) => {
    let isClosed = false;
    socket.connectToServer().onMessage((message) => {
      if (isClosed) return;
      socket.send(message);
      if (isCut || !JSON.parse(message).result.fragment) return;
      isCut = isClosed = true;
      socket.close();
    });
  });
  await go(page, '#/watch?prefix=/fragments/');
  await page.reload();
  await see(page, 'Live');
  await cluster.call('kv/deleterange', prefixRange('/fragments/'));
  await cluster.put('/fragments/last', '');
  await see(page, 'last');
  assert.ok(isCut);
  assert.deepEqual(await page.locator('.grid-body .cell-key').allTextContents(), ['last', 5, 4, 3, 2, 1, 0].map((name) => `/fragments/${name}`));
});

test('shows-changes', async (t) => {
  const {cluster} = t;
  const from = await cluster.put('/deploy/checkout/state', '{"image":"checkout:2.14.0","replicas":3,"phase":"ready"}');
  const page = await t.open(`#/watch?prefix=/deploy/&from=${from}`);
  await see(page, /^1 event$/);
  await cluster.put('/deploy/checkout/state', '{"image":"checkout:2.14.1","replicas":3,"phase":"rolling"}');
  for (const host of [11, 12, 13]) {
    await cluster.put(`/deploy/checkout/hosts/10.0.1.${host}`, 'draining');
    await cluster.delete(`/deploy/checkout/hosts/10.0.1.${host}`);
    await cluster.put(`/deploy/checkout/hosts/10.0.2.${host}`, 'serving');
  }
  await see(page, /^11 events$/);
  await page.getByText('update', {exact: true}).click();
  await see(page.locator('.detail del'), '"phase": "ready"');
  await inspect(page, 'watch');
  await page.getByLabel('Filter').fill('DRAIN');
  await see(page, '11 events, 6 matching');
  assert.deepEqual((await exportedEvents(page)).slice(0, 2).map(({type, value, previous_value: previous}) => [type, value, previous]),
    [['PUT', 'draining', undefined], ['DELETE', undefined, 'draining']]);
});
