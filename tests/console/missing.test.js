// Finding the keys that existed at an earlier moment and are missing now.

import {allowChanges, assert, base64, go, inspect, prefixRange, press, see, test} from './harness.js';
import {compareFile, confirmDeletion, exportFile, modal, numbered} from './keys_page.js';
import {Random} from './random.js';

const deleteAll = (cluster, pairs) => cluster.call('kv/txn', {success: pairs.map(([key]) => ({request_delete_range: {key: base64(key)}}))});

async function restore(page, opener, result) {
  await press(page, opener);
  await press(modal(page), 'Restore');
  await see(page, result);
}

test('deleted-one-by-one', async (t) => {
  const cluster = await t.startCluster();
  const pairs = numbered('/one/', 2200);
  await cluster.putAll(pairs);
  const queue = pairs.values();
  await Promise.all(Array.from({length: 32}, async () => {
    for (const [key] of queue) await cluster.delete(key);
  }));
  const page = await t.open('#/keys?prefix=/one/', {at: cluster.entry, user: null});
  await allowChanges(page);
  await see(page, /2,200 keys that existed at .* are missing now/);
  await press(page, 'Find deletions');
  await modal(page).getByRole('link', {name: 'Show them'}).first().click();
  await restore(page, 'Restore prefix', 'Restored 2,200 of 2,200 keys.');
  assert.equal(await cluster.count('/one/'), 2200);
});

test('between-other-writes-leases-and-new-keys', async (t) => {
  const cluster = await t.startCluster();
  const pairs = numbered('/mixed/', 200);
  await cluster.putAll(pairs);
  await cluster.put(pairs[0][0], '', {lease: await cluster.grant(3600)});
  let middle;
  for (let i = 0; i < 200; i += 50) {
    await deleteAll(cluster, pairs.slice(i, i + 50));
    const revision = await cluster.put('/elsewhere', '');
    middle ??= revision;
  }
  await cluster.put(pairs[199][0], pairs[199][1]);
  const page = await t.open('#/keys?prefix=/mixed/', {at: cluster.entry, user: null});
  await see(page, /198 keys that existed at .* are missing now/);

  await allowChanges(page);
  await go(page, `#/keys?prefix=/mixed/&at=${middle}`);
  await restore(page, 'Restore prefix', 'Restored 149 of 149 keys.');
  await see(page, /^49 keys that existed at .* are missing now/);
});

test('in-several-folders', async (t) => {
  const cluster = await t.startCluster();
  await cluster.putAll([...numbered('/svc/', 200), ['/users/fired', '']]);
  await cluster.call('kv/deleterange', prefixRange('/svc/'));
  await cluster.delete('/users/fired');
  const page = await t.open('#/keys', {at: cluster.entry, user: null});
  await allowChanges(page);
  await see(page, /201 keys that existed at .* are missing now: 200 in \/svc\/, 1 in \/users\//);
  await inspect(page, 'keys-missing');
  await page.getByRole('link', {name: 'Show them'}).first().click();
  await press(page, 'Restore all');
  await see(modal(page), '200 in /svc/, 1 in /users/');
  await press(page, 'Cancel');
  await go(page, '#/keys');
  await page.getByRole('link', {name: '/svc/'}).first().click();
  await restore(page, 'Restore prefix', 'Restored 200 of 200 keys.');
  assert.equal(await cluster.get('/users/fired'), undefined);
});

test('moments-agree-with-the-history', async (t) => {
  const page = await t.open('#/nowhere');
  await see(page, 'There is no such screen');
  for (let round = 0; round < 8; round++) {
    const random = new Random(round), prefix = `/moments/${round}/`, states = new Map(), lastValues = new Map();
    const now = new Map(), pausedAt = new Set();
    for (let step = 0; step < 40; step++) {
      const key = prefix + random.below(12), deletes = now.has(key) && random.below(3) > 0;
      const revision = deletes ? (await t.cluster.delete(key)).header.revision : await t.cluster.put(key, '');
      if (deletes) now.delete(key);
      else now.set(key, revision), lastValues.set(key, revision);
      states.set(revision, new Map(now));
      if (random.below(8) === 0) pausedAt.add(Number(revision));
    }
    const timeOf = (revision) => 1e12 + 60000 * [...pausedAt].filter((each) => each < revision).length;
    await page.route('**/history/times', (route) => route.fulfill({json: {times_ms: route.request().postDataJSON().revisions?.map(Number).map(timeOf)}}));
    const moments = await page.evaluate(async (text) => {
      const {findMissing, momentsOf} = await import('./keys/missing.js'), {signal} = new AbortController();
      const {lives} = await findMissing(new TextEncoder().encode(text), false, signal);
      return (await momentsOf(lives, signal)).map(({revision, count}) => [String(revision), count]);
    }, prefix);
    for (const [revision, count] of moments) assert.equal(count, [...states.get(revision).keys()].filter((key) => !now.has(key)).length, random.name);
    for (const [key, written] of lastValues) {
      if (now.has(key)) continue;
      const deleted = Number([...states].findLast(([, state]) => state.has(key))[0]) + 1;
      assert.ok(moments.some(([revision]) => states.get(revision).get(key) === written && timeOf(Number(revision) + 1) === timeOf(deleted)),
        `${random.name}: a moment after the last pause has the last value of ${key}`);
    }
  }
});

test('an-import-ends-the-offer-to-undo', async (t) => {
  await t.cluster.putAll(numbered('/imported/', 3));
  const page = await t.open('#/keys?prefix=/imported/');
  await allowChanges(page);
  const file = await exportFile(page, 'json');
  await confirmDeletion(page, '/imported/', '3');
  await page.keyboard.press('Enter');
  const undo = page.getByRole('button', {name: 'Undo'});
  await undo.waitFor();
  await compareFile(page, file);
  await press(modal(page), 'Import');
  await see(page, 'Imported 3 of 3 keys.');
  await undo.waitFor({state: 'detached'});
});
