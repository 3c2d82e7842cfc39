// Undo after a deletion, and the keys at an earlier time.

import fs from 'node:fs';

import {options} from './cluster.js';
import {allowChanges, assert, go, inspect, prefixRange, press, screenshots, see, test, until, untilEqual} from './harness.js';
import {compareFile, confirmDeletion, exportFile, hold, modal, names, numbered, row} from './keys_page.js';

const KEYS = options.undoKeys;
const count = (n) => n.toLocaleString('en-US');

async function contents(cluster, prefix) {
  const {kvs = []} = await cluster.call('kv/range', prefixRange(prefix));
  return Object.fromEntries(kvs.map(({key, value = ''}) => [atob(key), atob(value)]));
}

async function travel(page, text) {
  await page.getByLabel('At time or revision').fill(text);
  await page.keyboard.press('Enter');
}

test('prefix', async (t) => {
  const cluster = await t.startCluster();
  await cluster.putAll([...numbered('/c/', KEYS), ['/c/late', ''], [Buffer.from('/c/\xff', 'latin1'), Buffer.from([0, 0xff])]]);
  await cluster.put('/c/00000-lock', '', {lease: await cluster.grant(3600)});
  const expected = await contents(cluster, '/c/');
  const page = await t.open('#/keys?prefix=/c/', {at: cluster.entry, user: null});
  await allowChanges(page);

  // Other clients delete keys before, within and after a batch, and the response to the last batch is lost.
  let batch = 0;
  await page.route('**/v3/kv/txn', async (route) => {
    const isLast = route.request().postDataJSON().success[0].request_delete_range?.range_end === btoa('/c/\xff\0');
    if (++batch === 1) for (const key of ['/c/00001', '/c/02100']) await cluster.delete(key);
    if (!isLast) return route.fallback();
    await cluster.delete('/c/late');
    await route.fetch();
    await cluster.putAll([['/c/00002', 'written again'], ['/c/00002-new', '']]);
    return route.abort();
  });
  await confirmDeletion(page, '/c/', count(KEYS + 3));
  await press(modal(page), /^Delete/);
  await see(page, 'The change may or may not have been applied.');
  await page.unrouteAll();
  assert.equal(await cluster.count('/c/'), 2);

  await page.reload();
  await see(page, 'To undo it, allow changes.');
  await allowChanges(page);
  const secondBatch = await hold(page, 'kv/txn', /request_put/, 2);
  await press(page, 'Undo');
  await see(page, `Recreate ${count(KEYS - 2)} deleted keys`);
  await see(page, 'Skipping 1 key with a lease');
  await press(page, 'Restore');
  const release = await secondBatch();
  await press(page, 'Stop');
  await release();
  const stopped = page.getByText('The restore was stopped.');
  await stopped.waitFor();
  const restored = await cluster.count('/c/') - 2;
  assert.ok((await stopped.textContent()).startsWith(`Restored ${count(restored)} of`));

  await page.unrouteAll();
  let refusal = 'etcdserver: request is too large';
  await page.route('**/v3/kv/txn', (route) =>
    route.request().postDataJSON().success.some(({request_put: put}) => put?.key === btoa('/c/02300'))
      ? route.fulfill({status: 400, json: {code: 3, message: refusal}}) : route.fallback());
  await press(page, 'Undo');
  await see(page, `Recreate ${count(KEYS - 2 - restored)} deleted keys`);
  await cluster.put('/c/02200', 'after the preview');
  await press(page, 'Restore');
  await see(page, 'Skipped 1 key that changed after the preview: /c/02200. Skipped 1 key that would exceed max-request-bytes: /c/02300.');

  // Undo stays as long as a deleted key is left.
  refusal = 'etcdserver: mvcc: database space exceeded';
  await press(page, 'Undo');
  await press(page, 'Restore');
  await see(page, 'Compacting ends Undo, so first export');
  await page.unrouteAll();
  await press(page, 'Undo');
  await press(page, 'Restore');
  await see(page, 'Restored 1 of 3 keys. Kept the present value of 2 changed keys: /c/00002, /c/02200. Skipped 1 key with a lease.');
  for (const key of ['/c/00000-lock', '/c/00001', '/c/02100', '/c/late']) delete expected[key];
  assert.deepEqual(await contents(cluster, '/c/'), {...expected, '/c/00002': 'written again', '/c/00002-new': '', '/c/02200': 'after the preview'});
  await see(page.locator('.notice.warning'), 'Restored 1 of 3');
  await see(page, 'Keys at revision');
  await press(page, 'Undo');
  await page.getByLabel('Overwrite 2 changed keys').check();
  await press(page, 'Restore');
  await see(page, 'Restored 2 of 2 keys.');
  assert.equal(await page.getByRole('button', {name: 'Undo'}).count(), 0);

  await go(page, '#/watch?prefix=/c/00002-&from=1,000');
  await see(page, 'The cluster has not reached revision 1000.');
});

test('created-and-deleted-after-the-preview', async (t) => {
  const cluster = await t.startCluster();
  await cluster.put('/d/a', '1');
  const revision = await cluster.put('/d/b', '2');
  await cluster.call('kv/deleterange', prefixRange('/d/'));
  const page = await t.open(`#/keys?prefix=/d/&at=${revision}`, {at: cluster.entry, user: null});
  await allowChanges(page);
  await press(page, 'Restore prefix');
  await see(page, 'Recreate 2 deleted keys');
  await cluster.put('/d/b', 'of another client');
  await cluster.delete('/d/b');
  await press(modal(page), 'Restore');
  await see(page, 'Restored 1 of 2 keys. Skipped 1 key that changed after the preview: /d/b.');
  assert.deepEqual(await contents(cluster, '/d/'), {'/d/a': '1'});
});

test('compacted-after-the-preview', async (t) => {
  const cluster = await t.startCluster();
  const revision = await cluster.put('/d/a', '1');
  await cluster.delete('/d/a');
  const page = await t.open(`#/keys?prefix=/d/&at=${revision}`, {at: cluster.entry, user: null});
  await allowChanges(page);
  await press(page, 'Restore prefix');
  await see(page, 'Recreate 1 deleted key');
  await cluster.put('/d/a', 'of another client');
  await cluster.delete('/d/a');
  await compact(cluster);
  await press(modal(page), 'Restore');
  await see(page, /Restored 0 of 1 key.*The history was compacted after the preview/);
  assert.deepEqual(await contents(cluster, '/d/'), {});
  await press(page, 'Continue');
  await press(modal(page), 'Restore');
  await see(page, 'Restored 1 of 1 key');
  assert.deepEqual(await contents(cluster, '/d/'), {'/d/a': '1'});
});

test('at-an-earlier-time', async (t) => {
  const cluster = await t.startCluster({flags: ['--max-txn-ops', '3']});
  const before = Object.fromEntries([...numbered('t/app/gone/', 7), ['t/app/mode', 'live'], ['t/app/same', ''], ['t/app/z', 'z'], ['t/secret', '']]);
  let revision;
  for (const [key, value] of Object.entries(before)) revision = await cluster.put(key, value);
  const time = await until('the next write gets a time of its own', async () => {
    const {now_ms: now, times_ms: [made]} = await cluster.call('history/times', {revisions: [revision]});
    return made > 0 && now - made > 1100 && new Date(Number(now)).toJSON();
  });
  await cluster.call('kv/deleterange', prefixRange('t/app/gone/'));
  for (const key of ['t/app/z', 't/secret']) await cluster.delete(key);
  for (const [key, value] of [['t/app/mode', 'broken'], ['t/app/new', ''], ['t/app/same', '']]) await cluster.put(key, value);
  await cluster.addUser('bob', 'app', {'t/app/': 'READWRITE'});
  await cluster.enableAuth();
  const [namespace, readOnly] = [await cluster.startProxy({flags: ['--proxy-namespace', 't/']}), await cluster.startProxy({mode: 'readonly'})];

  const page = await t.open('#/keys?prefix=app/', {at: namespace, user: 'bob'});
  await allowChanges(page);
  await travel(page, '2025-10-26 02:30 Europe/Berlin');
  await see(page, 'it occurs twice');
  await travel(page, '2d ago');
  await see(page, 'No revision is known for "2d ago". The history has times from');
  await see(page.getByRole('link'), 'Oldest keys, at revision 1');
  await travel(page, time);
  await see(page, new RegExp(`Read-only: revision ${revision}. It was current at \\d{4}-`));
  assert.ok(page.url().endsWith(`&at=${revision}`));
  await page.route('**/history/times', (route) => route.fulfill({json: {}})); // as after a restore
  assert.equal(await page.evaluate(async (text) => (await (await import('./keys/times.js')).resolveMoment(text)).meaning, String(revision)), 'Its time is unknown.');
  await page.unroute('**/history/times');
  await see(row(page, 'z'), 'deleted');
  assert.equal(await page.getByText(/New key|Import|Delete prefix/).filter({visible: true}).count(), 0);
  const file = await exportFile(page, 'json');
  assert.deepEqual(JSON.parse(file).keys.map(({key, value}) => [`t/${key}`, value]), Object.entries(before).slice(0, -1));

  await page.getByRole('link', {name: 'Difference to now'}).click();
  await see(page, '8 deleted, 1 changed, 1 new between revisions');
  await see(row(page, 'gone/'), '7 deleted');
  assert.deepEqual(await names(page), ['gone/', 'mode', 'new', 'z']);
  await inspect(page, 'keys-difference');
  // A change on a whole second is shown in the second before, which can be entered to exclude it.
  await page.route('**/v3/history/times', async (route) => {
    const json = await (await route.fetch()).json();
    await route.fulfill({json: {...json, times_ms: json.times_ms?.map((ms) => String(ms - ms % 60000))}});
  });
  await page.getByRole('link', {name: 'mode'}).click();
  await untilEqual(() => page.locator('main').locator('ins, del').allTextContents(), ['live', 'broken']);
  await untilEqual(async () => (await page.locator('.versions time').allTextContents()).map((text) => /^\d{4}-.*:59 /.test(text)), [true, true]);
  await page.unrouteAll();
  assert.equal(await page.getByRole('button', {name: /^(Edit|Delete)$/}).count(), 0);
  await page.goBack();

  await press(page, 'Restore prefix');
  await untilEqual(() => modal(page).locator('.badge').allTextContents(), [...Array(8).fill('create'), 'overwrite', 'delete']);
  await press(page, 'Restore');
  await see(page, 'Restored 8 of 9 keys. Kept the present value of 1 changed key: app/mode. Kept 1 new key: app/new.');
  delete before['t/secret'];
  assert.deepEqual(await contents(cluster, 't/'), {...before, 't/app/mode': 'broken', 't/app/new': ''});
  await press(page, 'Restore prefix');
  for (const label of ['Overwrite 1 changed key', 'Delete 1 new key']) await page.getByLabel(label).check();
  await inspect(page, 'keys-restore');
  await press(page, 'Restore');
  await see(page, 'No difference');
  assert.deepEqual(await contents(cluster, 't/'), before);

  await go(page, '#/key?key=app/z');
  await press(page, 'Delete');
  await press(page, 'Delete key');
  await press(page, 'Undo');
  await press(modal(page), 'Restore');
  await see(page, 'Restored 1 of 1 key.');
  await untilEqual(() => page.locator('.versions time').count(), 5);
  await press(page, 'Delete');
  await press(page, 'Delete key');
  await see(page, 'Deleted the key.');
  // In a restored cluster, the revision of the deletion is another change.
  await page.route('**/v3/kv/range', (route) => {
    const body = route.request().postDataJSON();
    return route.fallback(body.count_only ? {postData: JSON.stringify({...body, revision})} : {});
  });
  await press(page, 'Undo');
  await see(modal(page), /Revision \d+ is no longer this deletion/);
  await press(page, 'Cancel');
  await page.unrouteAll();
  const output = await Object.assign(Object.create(cluster), {proxy: namespace}).ctl('get', 'app/', '--prefix', '--rev', revision, '-w', 'json');
  const compacted = await cluster.put('other', '');
  await cluster.call('kv/compaction', {revision: compacted});
  await see(page, 'The history has been compacted, so only a backup can undo it');
  assert.equal(await page.getByRole('button', {name: 'Undo'}).count(), 0);
  await go(page, '#/key?key=app/same');
  await see(page.locator('.versions'), /Before \d{4}-/);
  await go(page, `#/keys?at=${revision}`);
  await see(page, `Revision ${revision} has been compacted`);
  assert.equal(await page.getByText('Read-only: revision').count(), 0);
  await go(page, '#/keys');
  await compareFile(page, output);
  await press(modal(page), 'Import');
  await see(page, 'Imported 1 of 1 key.');
  assert.deepEqual(await contents(cluster, 't/'), before);

  const reader = await t.open('#/keys', {at: readOnly});
  await reader.route('**/v3/history/times', (route) => route.fulfill({status: 404, body: 'Not Found'}));
  await travel(reader, '10m ago');
  await see(reader, 'This server does not record the times of revisions. Enter a revision.');
  await go(reader, `#/keys?at=${compacted}&view=difference`);
  await see(reader, '1 new between revisions');
  await see(reader, 'Keys cannot be restored through a read-only proxy.');
  assert.equal(await reader.getByRole('button', {name: /Restore/}).count(), 0);
});

const QUOTA = ['--quota-backend-bytes', String(4 << 20)];
/** Each key takes half a percent of that quota. */
const large = (prefix, n) => numbered(prefix, n).map(([key, value]) => [key, value.padEnd(20900, '.')]);
const deletePrefix = (cluster, prefix) => cluster.call('kv/deleterange', prefixRange(prefix));
const compact = async (cluster) => cluster.call('kv/compaction', {revision: await cluster.put('other', ''), physical: true});
const focused = (page) => page.evaluate(() => document.activeElement.textContent);

async function putEach(cluster, pairs) {
  let revision;
  for (const [key, value] of pairs) revision = await cluster.put(key, value);
  return revision;
}

test('outlasts-its-own-compaction', async (t) => {
  const cluster = await t.startCluster({flags: [...QUOTA, '--quota-auto-compaction=true']});
  const revision = await putEach(cluster, large('/q/', 120));
  await deletePrefix(cluster, '/q/');
  const page = await t.open(`#/keys?prefix=/q/&at=${revision}`, {at: cluster.entry, user: null});
  await allowChanges(page);
  await press(page, 'Restore prefix');
  await page.getByLabel('Write as many keys as fit').check();
  await screenshots(page, 'keys-quota');
  await press(page, 'Restore');
  await until('the screen leaves the compacted revision', () => !page.url().includes('at='));
  await see(page.locator('.notice.ok'), 'Restored 120 of 120 keys.');
  assert.deepEqual(await contents(cluster, '/q/'), Object.fromEntries(large('/q/', 120)));
});

test('saved-values-outlast-a-reload', async (t) => {
  const cluster = await t.startCluster();
  await cluster.putAll(numbered('/r/', 300));
  const revision = await cluster.put('/r/ ', '');
  const expected = await contents(cluster, '/r/');
  await deletePrefix(cluster, '/r/');
  await cluster.enableAuth();
  const page = await t.open(`#/keys?prefix=/r/&at=${revision}`, {at: cluster.entry});
  await allowChanges(page);
  await press(page, 'Restore prefix');
  await see(modal(page), '/r/\\x20');
  await compact(cluster);

  await page.evaluate(() => {
    const {put} = IDBObjectStore.prototype;
    IDBObjectStore.prototype.put = () => {
      IDBObjectStore.prototype.put = put;
      throw new Error('disk full');
    };
  });
  await press(page, 'Restore');
  await see(page, /Nothing was written.*disk full.*conclavectl revert/);
  assert.equal(await cluster.count('/r/'), 0);

  await page.route('**/v3/kv/txn', (route) => route.request().postData().includes(btoa('/r/00200')) ? route.abort() : route.fallback());
  await press(page, 'Restore');
  await see(page.getByRole('alert'), 'Restored 173 of 301 keys.');
  await page.unrouteAll();
  await page.reload();
  await press(page, 'Log out root');
  await see(page, 'Discard the saved values?');
  await press(page, 'Cancel');
  const [download] = await Promise.all([page.waitForEvent('download'), press(page, 'Export saved values')]);
  assert.deepEqual(JSON.parse(fs.readFileSync(await download.path())).keys.map(({key, value}) => [key, value]), Object.entries(expected));
  await allowChanges(page);
  await screenshots(page, 'keys-unfinished');
  await press(page, 'Continue');
  await press(page, 'Restore');
  await see(page, 'Restored 128 of 128 keys.');
  assert.deepEqual(await contents(cluster, '/r/'), expected);
  await page.getByText('Unfinished').waitFor({state: 'detached'});

  await assert.rejects(page.evaluate(async () => {
    const {Plan} = await import('./keys/plan.js');
    new Plan(null, null, 'revert').add(Uint8Array.of(1), {value: {length: 512 << 20}}, null);
  }), /exceed 512 MiB.*conclavectl revert/);
});

test('replaced-values-outlast-a-reload', async (t) => {
  const cluster = await t.startCluster();
  await cluster.put('/s/a', 'first');
  const page = await t.open('#/keys', {at: cluster.entry, user: null});
  await allowChanges(page);
  await compareFile(page, JSON.stringify({format: 'conclave-export-1', keys: [{key: '/s/a', value: 'second'}]}));
  const firstBatch = await hold(page, 'kv/txn', /request_put/);
  await press(modal(page), 'Import');
  const release = await firstBatch();
  await see(page, 'Before the import of /s/');
  await release();
  await page.getByText('Before the import of /s/').waitFor({state: 'detached'});

  const revision = await cluster.put('/s/gone', '');
  await cluster.delete('/s/gone');
  await cluster.putAll([['/s/a', 'third'], ['/s/new', 'only']]);
  await go(page, `#/keys?prefix=/s/&at=${revision}`);
  await press(page, 'Restore prefix');
  for (const label of ['Overwrite 1', 'Delete 1']) await page.getByLabel(label).check();
  const restoring = await hold(page, 'kv/txn', /request_put/);
  await press(page, 'Restore');
  const proceed = await restoring();
  await compact(cluster);
  await proceed();
  await see(page.locator('.notice.ok'), 'Restored 3 of 3 keys.');
  await page.reload();
  const [download] = await Promise.all([page.waitForEvent('download'), press(page, 'Export saved values')]);
  assert.deepEqual(JSON.parse(fs.readFileSync(await download.path())).keys.map(({value}) => value), ['third', 'only']);
});

test('import-leaves-room-for-others', async (t) => {
  const cluster = await t.startCluster({flags: QUOTA});
  await cluster.put('n/app/00000', 'kept');
  await cluster.addUser('bob', 'app', {'n/app/': 'READWRITE'});
  await cluster.enableAuth();
  const page = await t.open('#/keys', {at: await cluster.startProxy({flags: ['--proxy-namespace', 'n/']}), user: 'bob'});
  const file = (n) => JSON.stringify({format: 'conclave-export-1', keys: large('app/', n).map(([key, value]) => ({key, value}))});
  await allowChanges(page);
  await compareFile(page, file(200));
  await see(page, /the quota of 4 MiB has room for 3.92 MiB.*raise quota-backend-bytes/);
  await press(modal(page), 'Import');
  await see(page, 'Nothing was written');
  assert.equal(await cluster.count('n/'), 1);
  await press(page, 'Cancel');

  const firstBatch = await hold(page, 'kv/txn', /request_put/);
  await compareFile(page, file(120));
  await page.getByLabel('Overwrite 1 changed key').uncheck();
  await press(modal(page), 'Import');
  const release = await firstBatch();
  await putEach(cluster, large('neighbour/', 120));
  await release();
  await see(page.getByRole('alert'), /Imported \d\d of 120 keys. Kept the present value of 1 changed key.*has room for/);
  await cluster.put('neighbour/late', '');
  assert.equal((await cluster.call('maintenance/alarm')).alarms, undefined);
  assert.equal(String((await cluster.get('n/app/00000')).value), 'kept');
  await page.getByRole('link', {name: 'Keys before the import'}).click();
  await see(page, '1 key at revision');

  await page.route('**/conclave/status', (route) => route.fulfill({status: 404}));
  const judge = async (status, response, bytes) => {
    await page.route('**/v3/maintenance/status', (route) => route.fulfill({status, json: response}));
    return page.evaluate(async (length) => {
      const room = await (await import('./keys/room.js')).Room.read(new AbortController().signal);
      const writes = [{key: [], value: {length}}];
      return room.shortage(writes) || room.uncertainty(writes) || room.crowding(writes);
    }, bytes);
  };
  const sizes = {version: '3.6.0', dbSize: '4096000', dbSizeQuota: '4200000'};
  assert.match(await judge(200, {...sizes, dbSizeInUse: '4150001'}, 100), /^About 99%/);
  assert.match(await judge(200, {...sizes, dbSizeInUse: '4096'}, 200000), /has room for.*defragment/);
  assert.match(await judge(200, {...sizes, dbSizeInUse: '4096'}, 30000), /has room for/, 'etcd copies the value at its next commits');
  assert.match(await page.evaluate(async () => {
    const room = await (await import('./keys/room.js')).Room.read(new AbortController().signal);
    return room.shortage(new Array(2000).fill({key: [1], value: [], deletes: true}));
  }), /has room for/, 'deletions grow the file of etcd');
  assert.match(await judge(200, {...sizes, dbSizeInUse: '100'}, 2 << 20), /A member does not report its quota/);
  // A grpc-proxy serves a member's metrics.
  await page.route(new URL('/metrics', page.url()).href, async (route) => route.fulfill({response: await route.fetch({url: `${cluster.members[0].url}/metrics`})}));
  assert.match(await judge(400, {code: 2, message: 'auth: permission denied'}, 1 << 30), /has room for/);
  await page.route('**/metrics', (route) => route.fulfill({status: 404}));
  assert.match(await judge(200, {version: '3.5.0', dbSize: '5000', dbSizeInUse: '100'}, 100), /does not report its quota/);
  assert.match(await judge(400, {code: 2, message: 'auth: permission denied'}, 2 << 20), /does not report its quota/);

  await go(page, '#/keys?prefix=app/');
  await compareFile(page, JSON.stringify({format: 'conclave-export-1', keys: [{key: 'app/small', value: ''}]}));
  await press(modal(page), 'Import');
  await see(page, 'Nothing was written, because the quota is unknown.');
  await page.getByLabel('Write without knowing the quota').check();
  await press(modal(page), 'Import');
  await see(page, 'Imported 1');
});

test('of-a-live-prefix-by-keyboard', async (t) => {
  const cluster = await t.startCluster();
  await cluster.putAll([...numbered('/k/', 600), ...numbered('/first/', 2)]);
  await cluster.put('/lock', '', {lease: await cluster.grant(3600)});
  const page = await t.open('#/key?key=/lock', {at: cluster.entry, user: null});
  await see(page, 'Modified at revision');
  await page.keyboard.press('Shift+A');
  await press(page, 'Delete');
  await press(page, 'Delete key');
  await see(page, 'Deleted the key.');
  assert.equal(await page.getByRole('button', {name: 'Undo'}).count(), 0);
  await go(page, '#/keys?prefix=/first/');
  await confirmDeletion(page, '/first/', '2');
  await page.keyboard.press('Enter');
  await see(page, 'No keys with this prefix');

  await go(page, '#/keys?prefix=/k/');
  await confirmDeletion(page, '/k/', '600');
  await cluster.putAll(numbered('/k/', 600).filter((_, i) => i % 4 === 1));
  let transactions = 0;
  page.on('request', (request) => transactions += Number(request.url().endsWith('kv/txn') && request.postData().includes('request_delete_range')));
  await page.keyboard.press('Enter');
  await see(page, '150 keys at revision');
  assert.equal(transactions, 2);
  assert.equal(await focused(page), 'Undo');
  await cluster.delete('/k/00005');
  await page.getByText('1 earlier deletion').click();
  await inspect(page, 'keys-undo');
  await page.keyboard.press('u');
  await see(page, 'Recreate 450 deleted keys');
  await page.keyboard.press('ArrowDown');
  assert.equal(await focused(page), 'create/k/00002');
  for (const key of ['Tab', 'Tab', 'Tab', 'Tab', 'Enter']) await page.keyboard.press(key);
  await see(page, 'Restored 450 of 450 keys.');
  assert.equal(await cluster.count('/k/'), 599);
  await page.keyboard.press('t');
  await page.keyboard.type('99999999\n');
  await see(page, 'has not reached revision 99999999');
  assert.equal(await page.getByText('Read-only: revision').count(), 0);
});

test('deletion-of-another-client', async (t) => {
  const {cluster} = t;
  await cluster.putAll([...numbered('/config/gone/', 2), ['/not-for-alice', '']]);
  await deletePrefix(cluster, '/config/gone/');
  await cluster.delete('/not-for-alice');
  const lease = await cluster.grant(3600);
  await cluster.put('/config/gone-lock', '', {lease});
  await cluster.call('lease/revoke', {ID: lease});
  const page = await t.open('#/keys?prefix=/config/gone', {user: 'alice'});
  await see(page, /2 keys that existed at \d{4}-.* are missing now/);
  assert.equal(await page.getByText('1 key that existed').count(), 0);
  await go(page, '#/keys');
  await see(page, '2 keys that existed');
  await screenshots(page, 'keys-vanished');
  await press(page, 'Find deletions');
  await see(modal(page), '2 in /config/gone/');
  assert.doesNotMatch(await modal(page).textContent(), /not-for-alice/);
  await inspect(page, 'keys-deletions');
  await modal(page).getByRole('link', {name: 'Show them'}).first().click();
  await see(page, '2 deleted between revisions');
  await page.setViewportSize({width: 390, height: 760});
  assert.ok((await page.locator('.grid-body').boundingBox()).y < 760 - 8 * 30, 'a phone has room for eight keys');
});

test('of-a-partly-compacted-deletion', async (t) => {
  const cluster = await t.startCluster({flags: ['--max-txn-ops', '2']});
  await putEach(cluster, numbered('/p/', 7));
  const page = await t.open('#/keys?prefix=/p/', {at: cluster.entry, user: null});
  await allowChanges(page);
  await confirmDeletion(page, '/p/', '7');
  const revision = await putEach(cluster, numbered('/p/', 7).filter((_, i) => i % 2));
  await page.keyboard.press('Enter');
  await see(page, 'Deleted 4 of 7 keys.');
  await cluster.call('kv/compaction', {revision: Number(revision) + 1});
  const left = (await cluster.call('kv/range', {...prefixRange('/p/'), revision: Number(revision) + 1})).kvs.length;
  await press(page, 'Undo');
  await press(page, 'Restore');
  await see(page.locator('.notice.warning'), `Restored ${left - 3} of 4 keys. Only a backup has the ${7 - left} key`);
  assert.equal(await cluster.count('/p/'), left);
});
