// The Key screen: editing, conflicts, history and restore.

import {allowChanges, assert, go, inspect, login, press, see, test, untilEqual} from './harness.js';

const editor = (page) => page.getByRole('textbox', {name: 'Value'});
const modal = (page) => page.locator('dialog[open]');
const versions = (page) => page.locator('.versions button');
const changes = (page) => page.locator('main').locator('ins, del').allTextContents();
const stored = async (t, key) => (await t.cluster.get(key))?.value.toString();

async function openKey(page, key) {
  await go(page, `#/key?key=${encodeURIComponent(key)}`);
  await page.locator('h1', {hasText: key}).waitFor();
}

async function save(page, button = 'Save') {
  await press(page, button);
  await editor(page).waitFor({state: 'detached'});
}

test('two-pages-edit-one-key', async (t) => {
  const key = '/config/two-pages/database';
  const text = (host, port) => `{\n  "host": "${host}",\n  "port": ${port}\n}`;
  const lease = await t.cluster.grant(3600);
  await t.cluster.put(key, text('db-1', 5432), {lease});
  const pages = [await t.open(`#/key?key=${key}`), await t.open(`#/key?key=${key}`, {at: t.cluster.members[1], user: 'alice'})];
  const [first, second] = pages;
  for (const page of pages) {
    await see(page, /in (\d+ min|1 h)/);
    await allowChanges(page);
    await page.keyboard.press('e');
  }
  await editor(first).fill(text('db-2', 5432));
  await editor(second).fill(text('db-1', 6432));
  await first.keyboard.press('Control+s');
  await see(second, 'Another client has changed this key');
  await press(second, 'Save');
  await see(second, `${key} was changed since you opened it`);
  assert.equal(await stored(t, key), text('db-2', 5432));
  await inspect(second, 'key-conflict');

  const [question] = await Promise.all([second.waitForEvent('dialog').then(async (asked) => (await asked.dismiss(), asked)), press(second, 'Take theirs')]);
  assert.equal(question.message(), 'Discard your unsaved changes?');

  await t.cluster.put(key, 'a third change', {lease});
  await press(second, 'Save mine');
  await see(second, 'a third change');
  assert.equal(await stored(t, key), 'a third change');
  await save(second, 'Save mine');
  await see(first, '6432');
  assert.deepEqual([await stored(t, key), (await t.cluster.get(key)).lease], [text('db-1', 6432), lease]);

  await press(first, 'Delete');
  await t.cluster.put(key, 'changed during the question');
  await press(first, 'Delete key');
  await see(first, 'nothing was deleted');
  await press(first, 'Cancel');
  await see(first, 'changed during the question');
  await press(first, 'Delete');
  await press(first, 'Delete key');
  await see(second, 'This key was deleted');
});

test('create', async (t) => {
  await t.cluster.put('/create/taken', 'theirs');
  const page = await t.open('#/keys?prefix=/create/');
  await allowChanges(page);
  await page.getByRole('link', {name: 'New key'}).click();
  await page.getByRole('textbox', {name: /^Key/}).fill('/create/taken');
  await editor(page).fill('{"id":12345678901234567890}');
  await press(page, 'Format JSON');
  await page.getByLabel('Expires').selectOption('ttl');
  await page.getByLabel('Seconds').fill('soon');
  await press(page, 'Create');
  await see(page, 'The TTL must be a whole number');
  await page.getByLabel('Seconds').fill('900');
  await press(page, 'Create');
  await see(page, '/create/taken already exists');
  await page.getByRole('textbox', {name: /^Key/}).fill('/create/\\xff\\x00 +%#&');
  await save(page, 'Create');
  await page.reload();
  await see(page, /in 1\d min/);
  assert.equal(await stored(t, Buffer.from('/create/\xff\x00 +%#&', 'latin1')), '{\n  "id": 12345678901234567890\n}');
  assert.equal(await stored(t, '/create/taken'), 'theirs');
});

test('save-mine-does-not-inherit-an-expiry', async (t) => {
  await t.cluster.put('/inherit', 'permanent');
  const page = await t.open('#/key?key=/inherit');
  await allowChanges(page);
  await press(page, 'Edit');
  await editor(page).fill('mine');
  await t.cluster.put('/inherit', 'mine', {lease: await t.cluster.grant(3600)});
  await press(page, 'Save');
  await see(page, 'Their version expires.');
  await save(page, 'Save mine');
  assert.equal((await t.cluster.get('/inherit')).lease, undefined);
});

test('editing-keeps-bytes', async (t) => {
  const values = ['\ufeffa\r\nb\r\n', 'a\r\nb\nc\r', Buffer.from('text \\x41 and \xff', 'latin1'), Buffer.from([0, 0xfe, 0x80])].map((value) => Buffer.from(value));
  await t.cluster.putAll(values.map((value, i) => [`/bytes/${i}`, value]));
  const page = await t.open('#/keys?prefix=/bytes/');
  await allowChanges(page);
  for (const [i, value] of values.entries()) {
    await openKey(page, `/bytes/${i}`);
    await press(page, 'Edit');
    await save(page);
    assert.equal((await t.cluster.get(`/bytes/${i}`)).version, '1');
    await press(page, 'Edit');
    await editor(page).press('Control+End');
    await page.keyboard.type('41');
    await save(page);
    assert.deepEqual((await t.cluster.get(`/bytes/${i}`)).value, Buffer.concat([value, Buffer.from(i === 3 ? 'A' : '41')]));
  }
});

test('markup-stays-text', async (t) => {
  const markup = '<img src=x onerror="console.error(1)"><b id=injected>';
  const key = `/markup/${markup}`;
  const page = await t.open('#/watch?prefix=/markup/');
  const isText = async (scope) => {
    await see(scope, markup);
    assert.equal(await page.locator('#injected, main img, dialog img').count(), 0);
  };
  await see(page, 'Live');
  for (const value of [markup, `${markup}\u202e`]) await t.cluster.put(key, value);
  await page.getByText('update', {exact: true}).click();
  await isText(page.locator('.detail .code'));
  await see(page.locator('.detail'), '\\xe2\\x80\\xae');
  await go(page, '#/keys?prefix=/markup/');
  await isText(page.getByRole('treegrid').locator('.cell-value'));
  await page.getByRole('link', {name: markup}).click();
  await isText(page.locator('.code'));
  await allowChanges(page);
  await press(page, 'Delete');
  await isText(modal(page));
});

test('history-and-restore', async (t) => {
  const cluster = await t.startCluster();
  const revisions = [];
  for (let i = 0; i < 24; i++) {
    revisions.push(await cluster.put('/h', `same\nvalue ${i}\n`));
    if (i === 2 || i === 23) await cluster.delete('/h');
    await cluster.put('/noise', '');
  }
  const page = await t.open('#/key?key=/h', {at: await cluster.startProxy(), user: null});
  await see(page, 'This key was deleted');
  await see(page, 'value 23');
  await press(page, 'Show older versions');
  await see(page, 'This is the whole history');
  assert.equal(await versions(page).count(), 26);

  await versions(page).last().click();
  await press(page, 'Changes');
  await page.getByLabel('Compare with revision').selectOption(revisions[10]);
  await untilEqual(() => changes(page), ['value 0', 'value 10']);
  await allowChanges(page);
  await press(page, 'Restore');
  await cluster.put('/h', 'created during the question');
  await press(modal(page), 'Restore');
  await see(page, 'nothing was written');
  await press(page, 'Cancel');
  await see(page, /^current$/);
  await press(page, 'Restore');
  await press(modal(page), 'Restore');
  await see(page, 'Restored revision');
  assert.equal((await cluster.get('/h')).value.toString(), 'same\nvalue 0\n');

  await cluster.call('kv/compaction', {revision: revisions[22]});
  await page.reload();
  await see(page, 'Any older versions have been compacted.');
  assert.equal(await versions(page).count(), 5);
  await openKey(page, '/never');
  await see(page, 'If it once existed');
});

test('formats', async (t) => {
  const page = await t.open('#/key?key=/config/checkout/database');
  await allowChanges(page);
  await see(page, 'This is the whole history');
  await inspect(page, 'key');
  await versions(page).first().press('ArrowDown');
  await press(page, 'Changes');
  await untilEqual(() => changes(page), ['  "host": "db-1.internal",', '  "host": "db-2.internal",']);
  await inspect(page, 'key-changes');
  await openKey(page, '/registry/pods/shop/checkout-0');
  await see(page, 'image: registry.example.com/checkout:2.14.1');
  assert.equal(await page.getByRole('button', {name: 'Edit'}).count(), 0);
  await inspect(page, 'key-kubernetes');
  await openKey(page, '/certs/gateway.der');
  await see(page, '000000  30 79 c2');
  await t.cluster.put('/formats/large', `${'a line of a large value\n'.repeat(5000)}the end`);
  await openKey(page, '/formats/large');
  await press(page, 'Show all (117 KiB)');
  await see(page, 'the end');
});

test('unsaved-text-survives-a-login', async (t) => {
  await t.cluster.addUser('carol', 'drafts', {'/draft/': 'READWRITE'});
  await t.cluster.put('/draft/a', 'old');
  const page = await t.open('#/key?key=/draft/a', {user: 'carol'});
  await see(page, 'This is the whole history');
  await allowChanges(page);
  await press(page, 'Edit');
  await editor(page).fill('unsaved');
  // A new password also ends the screen's watch, whose login dialog would cover the button.
  await page.route('**/v3/kv/txn', async (route) => {
    await t.cluster.call('auth/user/changepw', {name: 'carol', password: 'another'});
    await route.continue();
  }, {times: 1});
  await press(page, 'Save');
  await see(page, 'Unsaved text is kept');
  await login(page, 'carol', 'another');
  await untilEqual(() => stored(t, '/draft/a'), 'unsaved');
});

test('before-it-existed', async (t) => {
  const revision = await t.cluster.put('/before/other', '');
  await t.cluster.put('/before/late', 'of today');
  const page = await t.open(`#/key?key=/before/late&at=${revision}`);
  await see(page, 'The key did not exist then.');
  assert.equal(await page.getByText('of today').filter({visible: true}).count(), 0);
});
