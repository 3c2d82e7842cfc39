// Undo after a deletion, and the keys at an earlier time.

import {options} from './cluster.js';
import {allowChanges, assert, go, inspect, prefixRange, press, see, test, until, untilEqual} from './harness.js';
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
  assert.ok((await stopped.textContent()).startsWith(`Restored ${restored} of`));

  await page.unrouteAll();
  let refusal = 'etcdserver: request is too large';
  await page.route('**/v3/kv/txn', (route) =>
    route.request().postData().includes(btoa('/c/02300')) ? route.fulfill({status: 400, json: {code: 3, message: refusal}}) : route.fallback());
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
  await see(page, 'Restored 1 of 1 key. Skipped 1 key with a lease.');
  for (const key of ['/c/00000-lock', '/c/00001', '/c/02100', '/c/late']) delete expected[key];
  assert.deepEqual(await contents(cluster, '/c/'), {...expected, '/c/00002': 'written again', '/c/00002-new': '', '/c/02200': 'after the preview'});
  assert.equal(await page.getByRole('button', {name: 'Undo'}).count(), 0);

  await go(page, '#/watch?prefix=/c/00002-&from=1,000');
  await see(page, 'Live');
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
  await travel(page, time);
  await see(page, new RegExp(`Read-only: revision ${revision}. It was current at \\d{4}-`));
  assert.ok(page.url().endsWith(`&at=${revision}`));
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
  await press(page, 'Restore');
  await see(page, 'Restored 8 of 8 keys.');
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
  await press(page, 'Undo');
  await see(modal(page), /Revision \d+ has been compacted/);
  await press(page, 'Cancel');
  await go(page, `#/keys?at=${revision}`);
  await see(page, `Revision ${revision} has been compacted`);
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
