// The Keys screen: browsing, search, deletion of a prefix, export and import.

import {compareFile, confirmDeletion, exportFile, hold, modal, names, numbered, row} from './keys_page.js';
import {Random} from './random.js';
import {allowChanges, assert, base64, go, inspect, login, prefixRange, press, see, test, until, untilEqual} from './harness.js';

test('tree-search-and-keyboard', async (t) => {
  const page = await t.open('#/keys');
  await see(row(page, '/sessions/'), '1,204 keys');
  assert.equal(await page.getByRole('link', {name: 'New key'}).count(), 0);
  await row(page, '/config/').getByText('/config/').click();
  await see(page, 'maintenance-window');
  for (const key of ['ArrowDown', 'ArrowDown', 'ArrowRight']) await page.keyboard.press(key);
  await see(row(page, 'database'), 'db-2.internal');
  await row(page, '/flags/').getByText('/flags/').click();
  await see(row(page, 'search-v2'), '"rollout":75');
  await inspect(page, 'keys');
  await row(page, 'database').locator('.cell-value').click();
  await see(page, 'Modified at revision');
  await page.goBack();
  await see(row(page, 'search-v2'), '"rollout":75');

  await page.keyboard.press('/');
  await page.keyboard.type('CHECKOUT-0\n');
  await see(page, /Searched ([\d,]+) of \1 keys: \d+ match/);
  await see(page, 'Pod shop/checkout-0');
  await inspect(page, 'keys-search');
  await go(page, '#/keys?prefix=/sessions/&search="user":2203&values=1');
  await see(page, 'Searched 1,204 of 1,204 keys: 1 match.');
  await go(page, '#/keys?prefix=/config/checkout/&view=recent');
  await untilEqual(async () => (await names(page)).at(-1), 'database');
});

test('levels-agree-with-a-model', async (t) => {
  const random = new Random(0);
  const pieces = ['a', 'b', '/', '/', [0], [0xff]];
  const all = Array.from({length: 2500}, () => Buffer.concat([Buffer.from('/levels/'), random.bytes(7, pieces)]).toString('latin1'));
  const keys = [...new Set(all)].sort();
  await t.cluster.call('kv/deleterange', prefixRange('/levels/')); // of an earlier seed
  await t.cluster.putAll(keys.map((key) => [Buffer.from(key, 'latin1'), '']));
  const page = await t.open('#/keys?prefix=/levels/');
  await see(page, `${keys.length.toLocaleString('en-US')} keys at revision`);

  // The listings are read at this revision, after other writes.
  const revision = await t.cluster.put('/levels0', '');
  await t.cluster.putAll(Array.from({length: 300}, (_, i) => [Buffer.concat([Buffer.from('/levels/a'), random.bytes(4, pieces), Buffer.from(`${i}`)]), 'new']));
  await t.cluster.call('kv/deleterange', prefixRange('/levels/b/'));
  await t.cluster.call('kv/deleterange', prefixRange('/levels///'));

  for (let round = 0; round < 8; round++) {
    const prefix = `/levels/${Buffer.from(random.bytes(round % 2, pieces)).toString('latin1')}`;
    const separator = random.pick(['/', '/', 'ab', '\xff', '']);
    const bounds = round < 2 ? ['/', '0'] : Array.from({length: 6}, () => random.pick(keys)).sort();
    const expected = new Map();
    for (const key of keys.filter((k) => k.startsWith(prefix) && bounds.findLastIndex((bound) => bound <= k) % 2 === 0)) {
      const at = separator ? key.indexOf(separator, prefix.length) : -1;
      const name = at < 0 ? key : key.slice(0, at + separator.length);
      expected.set(name, at < 0 ? 0 : (expected.get(name) ?? 0) + 1);
    }
    const found = await page.evaluate(async ([revision, ...texts]) => {
      const {Listing} = await import('./keys/listing.js');
      const {merge} = await import('./keys/ranges.js');
      const [prefix, separator, ...bounds] = texts.map((text) => Uint8Array.from(text, (char) => char.charCodeAt(0)));
      const ranges = merge(bounds.flatMap((start, i) => i % 2 ? [] : [{start, end: bounds[i + 1]}]));
      const listing = Object.assign(new Listing(ranges, new AbortController().signal), {revision: BigInt(revision)});
      const rows = [];
      for (let cursor, items; cursor !== null;) {
        ({items, cursor} = await listing.children(prefix, separator, cursor));
        rows.push(...items.map(({key, count}) => [String.fromCharCode(...key), count ?? 0]));
      }
      return rows;
    }, [revision, prefix, separator, ...bounds]);
    assert.deepEqual(found, [...expected], `${random.name}, case ${round}`);
  }
});

test('pages-at-one-revision-and-compaction', async (t) => {
  const cluster = await t.startCluster();
  await cluster.putAll(numbered('/n/', 10500));
  const page = await t.open('#/keys?prefix=/n/', {at: cluster.members[0], user: null});
  const scrollTo = (index) => until(`row ${index} is listed`, async () => {
    await page.locator('.grid').evaluate((grid, top) => grid.scrollTo(0, top), 30 * (index - 5));
    return (await names(page)).includes(`00${index}`);
  });
  await see(page, '10,500 keys at revision');
  const unbounded = [];
  page.on('request', (request) => {
    const {revision = '0', range_end: end} = request.postDataJSON() ?? {};
    if (revision !== '0' && end === prefixRange('/n/').range_end) unbounded.push(request.postData());
  });
  await cluster.delete('/n/00210');
  await scrollTo(210);
  assert.ok((await names(page)).length < 60);
  assert.deepEqual(unbounded, [], 'at an earlier revision, the server walks the whole range of a request');

  await cluster.call('kv/compaction', {revision: await cluster.put('/other', '')});
  await scrollTo(450);
  await see(page, 'The revision of this list was compacted');
  await see(page, '10,499 keys at revision');

  const secondPage = await hold(page, 'kv/range', /"limit":10000/, 2);
  await go(page, '#/keys?prefix=/n/&search=0049');
  const release = await secondPage();
  await see(page, 'Searched 10,000 of 10,499 keys');
  await cluster.call('kv/compaction', {revision: await cluster.put('/n/x0049', '')});
  await release();
  await see(page, 'Searched 10,500 of 10,500 keys: 13 matches.');

  const firstPage = await hold(page, 'kv/range', /"limit":10000/);
  await go(page, '#/keys?prefix=/n/&search=7');
  const proceed = await firstPage();
  await press(page, 'Stop');
  await proceed();
  await see(page, /Searched 10,000 of 10,500 keys: 3,4\d\d matches. The search was stopped./);
});

test('delete-stops-and-spares-new-writes', async (t) => {
  await t.cluster.putAll([...numbered('/delete/', 4500), ['/delete0', 'neighbor']]);
  const page = await t.open('#/keys?prefix=/delete/');
  await allowChanges(page);
  const firstBatch = await hold(page, 'kv/txn', /delete_range/);
  await confirmDeletion(page, '/delete/', '4,500');
  await inspect(page, 'keys-delete');
  await press(page, 'Delete 4,500 keys');
  const release = await firstBatch();
  await press(page, 'Stop');
  await release();
  await see(page, 'Deleted 2,000 of 4,500 keys. The deletion was stopped.');
  assert.equal(await t.cluster.count('/delete/'), 2500);

  const nextBatch = await hold(page, 'kv/txn', /delete_range/);
  await confirmDeletion(page, '/delete/', '2,500');
  await t.cluster.put('/delete/04400', 'changed before the confirmation');
  await press(page, 'Delete 2,500 keys');
  const proceed = await nextBatch();
  await t.cluster.putAll([['/delete/02500', 'changed'], ['/delete/02700-new', ''], ['/delete/z', '']]);
  await proceed();
  await see(page, 'Deleted 2,498 of 2,500 keys. Other clients');
  await untilEqual(() => names(page), ['02500', '02700-new', '04400', 'z']);
  assert.ok(await t.cluster.get('/delete0'));
});

test('export-and-import', async (t) => {
  const {cluster} = t;
  const binaryKey = Buffer.from('/move/\xff\x00', 'latin1');
  const awkward = [[binaryKey, Buffer.from([0xc3, 0x28])], ['/move/crlf', '\ufeffa\r\nb\r\n'], ['/move/empty', ''], ['/move/formula', '=1+1']];
  await cluster.putAll([...awkward, ...numbered('/move/n/', 300)]);
  const lease = await cluster.grant(3600);
  for (const key of ['/move/kept-lease', '/move/lost-lease']) await cluster.put(key, 'old', {lease});
  const page = await t.open('#/keys?prefix=/move/');
  await allowChanges(page);
  const secondPage = await hold(page, 'kv/range', /"keys_only":false/, 2);
  const exporting = exportFile(page, 'json');
  const release = await secondPage();
  await cluster.put('/move/n/00299', 'written during the export');
  await release();
  const text = await exporting;
  assert.equal(JSON.parse(text).keys.length, 306);
  assert.match(await exportFile(page, 'csv'), /\r\n"\/move\/formula",text,"'=1\+1",text,\d+,\d+\r\n/);

  for (const key of [...awkward.map(([key]) => key), '/move/lost-lease']) await cluster.delete(key);
  await cluster.put('/move/kept-lease', 'new', {lease});
  await cluster.put('/move/n/00007', 'new');
  await compareFile(page, text.slice(0, -9));
  await see(page, 'The file is not valid JSON');
  await press(page, 'Cancel');
  await compareFile(page, `\ufeff${text.replaceAll('\n', '\r\n')}`);
  await see(page, 'Also create 1 key that had a lease');
  assert.deepEqual(await modal(page).locator('dd').allTextContents(), ['4', '3', '298']);
  await inspect(page, 'keys-import');
  await cluster.put('/move/n/00007', 'after the preview');
  await press(modal(page), 'Import');
  await see(page, 'Imported 6 of 7 keys. Skipped 1 key that changed after the preview: /move/n/00007.');
  for (const [key, value] of [...awkward, ['/move/n/00007', 'after the preview'], ['/move/n/00299', 'value 299'], ['/move/kept-lease', 'old']]) {
    assert.deepEqual((await cluster.get(key)).value, Buffer.from(value));
  }
  assert.equal((await cluster.get('/move/kept-lease')).lease, lease);
  assert.equal(await cluster.get('/move/lost-lease'), undefined);
});

test('search-meets-large-values', async (t) => {
  const cluster = await t.startCluster();
  await cluster.putAll(numbered('/a/', 50));
  for (let i = 0; i < 20; i++) await cluster.put(`/b/${i}`, '.'.repeat(1_400_000) + (i === 9 ? 'needle' : ''));
  const page = await t.open('#/leases', {at: cluster.entry, user: null});
  const limits = [];
  page.on('request', (request) => request.postDataJSON()?.limit && limits.push(request.postDataJSON().limit));
  await see(page, 'Leases');
  await go(page, '#/keys?search=needle&values=1');
  await see(page, 'Searched 70 of 70 keys: 1 match.');
  assert.deepEqual(limits.slice(0, 4), [8, 32, 128, 8]);
});

test('of-an-ordinary-user', async (t) => {
  const page = await t.open('#/keys', {user: 'alice'});
  await untilEqual(() => names(page), ['/config/', '/flags/', '/services/']);
  await allowChanges(page);
  await page.getByRole('link', {name: 'New key'}).waitFor();
  await go(page, '#/keys?prefix=/services/');
  await see(page, /\d keys at revision/);
  assert.equal(await page.getByText(/New key|Delete prefix/).filter({visible: true}).count(), 0);
  await go(page, '#/keys?prefix=/registry/');
  await see(page, 'No permission');
  await go(page, '#/key?key=/schema-version');
  await see(page, 'permission denied');
  await go(page, '#/watch');
  await see(page, 'Live');
  await t.cluster.putAll([['/flags/dark-mode', '{"enabled":true}'], ['/not-for-alice', ''], ['/config/search/replicas', '4']]);
  await untilEqual(async () => (await names(page)).sort(), ['/config/search/replicas', '/flags/dark-mode']);
});

test('behind-read-only-and-namespace-proxies', async (t) => {
  const cluster = await t.startCluster({flags: ['--max-txn-ops', '3']});
  for (const key of ['tenant/app/a', 'tenant/app/b', 'tenant/other', 'tenant0', 'outside']) await cluster.put(key, key);
  await cluster.addUser('bob', 'app', {'tenant/app/': 'READWRITE', 'outside': 'READ'});
  const [readOnly, namespace] = [await cluster.startProxy({mode: 'readonly'}), await cluster.startProxy({flags: ['--proxy-namespace', 'tenant/']})];

  const reader = await t.open('#/keys', {at: readOnly, user: null});
  await see(reader, '5 keys at revision');
  assert.equal(JSON.parse(await exportFile(reader, 'json')).keys.length, 5);
  await go(reader, '#/key?key=outside');
  await see(reader, 'This is the whole history');
  assert.equal(await reader.getByRole('button', {name: /Allow changes|Edit|Delete/}).count(), 0);
  await reader.close();

  await cluster.enableAuth();
  const root = await t.open('#/keys', {at: namespace});
  await untilEqual(() => names(root), ['app/', 'other']);
  const bob = await t.open('#/keys', {at: namespace, user: 'bob'});
  await untilEqual(() => names(bob), ['app/', 'a', 'b']);
  await allowChanges(bob);
  const keys = [...numbered('app/', 10), ['other', 'refused']].map(([key, value]) => ({key, value}));
  await compareFile(bob, JSON.stringify({format: 'conclave-export-1', keys}));
  await see(bob, 'Skipping 1 key that you may not write.');
  await press(modal(bob), 'Import');
  await see(bob, 'Imported 10 of 11 keys. Skipped 1 key that you may not write: other.');

  await allowChanges(root);
  await press(root, 'Delete all');
  await root.getByLabel('Type delete all to confirm').fill('delete all');
  await press(root, 'Delete 13 keys');
  await see(root, 'No keys yet');
  const {kvs} = await cluster.call('kv/range', {key: base64('\0'), range_end: base64('\0')});
  assert.deepEqual(kvs.map(({key}) => atob(key)), ['outside', 'tenant0']);
});

test('v2', async (t) => {
  const {cluster} = t;
  const odd = '/v2-test/a b/ü?#%+';
  await cluster.v2('PUT', odd, {value: 'one & two', ttl: 3600});
  await cluster.v2('PUT', '/v2-test/plain', {value: 'x'});
  const page = await t.open('#/keys?api=v2');
  await allowChanges(page);
  for (const name of ['/v2-test/', 'a b/']) await page.getByText(name, {exact: true}).click();
  await see(page, 'one & two');
  await inspect(page, 'keys-v2');
  await page.getByRole('link', {name: 'ü?#%+'}).click();
  await press(page, 'Edit');
  await page.getByRole('textbox', {name: 'Value'}).fill('mine + 1');
  await cluster.v2('PUT', odd, {value: 'theirs', ttl: 3600});
  await press(page, 'Save');
  await press(page, 'Save mine');
  await see(page, 'Saved');
  const {node} = await cluster.v2('GET', odd);
  assert.deepEqual([node.value, node.ttl > 3000], ['mine + 1', true]);

  await go(page, '#/key?api=v2&key=/../members');
  await see(page, 'is not a v2 key');
  await go(page, '#/keys?api=v2&prefix=/v2-test/');
  await see(page, 'plain');
  const text = await exportFile(page, 'json');
  await confirmDeletion(page, '/v2-test/', '2');
  await cluster.v2('PUT', '/v2-test/late', {value: ''});
  await press(page, 'Delete 2 keys');
  await untilEqual(() => names(page), ['late']);
  await compareFile(page, text);
  await page.getByLabel('Also create 1 key').check();
  await press(modal(page), 'Import');
  await see(page, 'Imported 2 of 2 keys.');
  assert.equal((await cluster.v2('GET', odd)).node.value, 'mine + 1');
});

test('v2-export-has-directories', async (t) => {
  const cluster = await t.startCluster();
  await cluster.v2('PUT', '/d/empty', {dir: true});
  await cluster.v2('PUT', '/d/brief', {dir: true, ttl: 3600});
  await cluster.v2('PUT', '/d/brief/sub/key', {value: 'expires'});
  const page = await t.open('#/keys?api=v2&prefix=/d/brief/sub/', {at: cluster.entry, user: null});
  await allowChanges(page);
  await see(page, 'expires');
  assert.ok(JSON.parse(await exportFile(page, 'json')).keys[0].ttl > 3000);
  await go(page, '#/keys?api=v2&prefix=/d/');
  await see(page, 'empty/');
  const text = await exportFile(page, 'json');
  assert.ok((await fetch(`${cluster.entry.url}/v2/keys/d?recursive=true`, {method: 'DELETE'})).ok);
  await compareFile(page, text);
  await see(modal(page), 'Also create 1 key that had a lease or TTL');
  await press(modal(page), 'Import');
  await see(page, 'Imported 1 of 1 key');
  assert.deepEqual((await cluster.v2('GET', '/d')).node.nodes.map(({key, dir}) => [key, dir]), [['/d/empty', true]]);
  await compareFile(page, text);
  await see(modal(page), 'Also create 1 key');
  assert.equal(await page.getByLabel('Create 1 new key').count(), 0);
});

test('v2-with-its-own-users', async (t) => {
  const cluster = await t.startCluster();
  await cluster.v2('PUT', '/guarded', {value: 'for root'});
  const put = (path, json) => fetch(`${cluster.entry.url}/v2/auth/${path}`, {method: 'PUT', body: JSON.stringify(json), headers: {'content-type': 'application/json'}});
  assert.ok((await put('users/root', {user: 'root', password: 'pässword'})).ok);
  assert.ok((await put('roles/guest', {role: 'guest'})).ok);
  assert.ok((await put('enable')).ok);
  const page = await t.open('#/keys?api=v2', {at: cluster.entry, user: null});
  await see(page, 'Log in to the v2 API');
  await press(page, 'Cancel');
  await see(page.getByRole('alert'), 'requires user authentication');
  await press(page, 'Refresh');
  await login(page, 'root', 'pässword');
  await see(page, 'for root');
});
