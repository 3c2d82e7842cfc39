// Seeded searches of the modules in console/keys that need no page.

import {differences} from '../../console/keys/difference.js';
import {diffLines, splitLines} from '../../console/keys/diff.js';
import {MODES, bestDraft, fromDraft, toDraft} from '../../console/keys/draft.js';
import {WRITERS, parseExport} from '../../console/keys/exchange.js';
import {comparableTexts, formatsOf, summaryOf, textOf} from '../../console/keys/formats.js';
import {reindent} from '../../console/keys/json.js';
import {parseRevision, parseTime} from '../../console/keys/moment.js';
import {contains, intersect, merge, prefixRange, withinNamespace} from '../../console/keys/ranges.js';
import {indexOf} from '../../console/keys/search.js';
import {assert, unit} from './harness.js';
import {Random, search} from './random.js';
import {kubernetes} from './seed.js';

const AWKWARD = ['a', 'é', '😀', ' ', '\n', '\r\n', '\r', '\t', '\ufeff', '\u2028', '\u202e', '\\', '\\x41', '\\x0a', '"', ',', '=', '{}', [0], [0xff], [0xc3]];
const bytes = (data) => new Uint8Array(Buffer.from(data));

function longestCommon(a, b) {
  let row = new Array(b.length + 1).fill(0);
  for (const line of a) row = b.reduce((next, other, j) => [...next, line === other ? row[j] + 1 : Math.max(next[j], row[j + 1])], [0]);
  return row.at(-1);
}

unit('diff-is-minimal-and-applies', () => {
  const check = (before, after) => {
    const lines = diffLines(before, after);
    const without = (kind) => lines.filter((line) => line.kind !== kind).map(({text}) => text).join('');
    assert.deepEqual([without('added'), without('removed')], [before, after]);
    return lines.filter(({kind}) => kind === 'same').length;
  };
  search(2000, (random) => {
    const [before, after] = [0, 1].map(() => random.list(14, () => random.pick(['a\n', 'b\n', 'c\n', 'a\r\n', '\n', 'a'])).join(''));
    assert.equal(check(before, after), longestCommon(splitLines(before), splitLines(after)));
  });
  check(...['a', 'b'].map((letter) => Array.from({length: 50000}, (_, i) => `${letter}${i}\n`).join('')));
});

unit('reindent-changes-only-white-space', () => {
  const value = (random, depth) => random.pick([
    () => random.pick([null, true, -1.5, 'a"b\\', ' {[,:', '']),
    () => depth ? random.list(3, () => value(random, depth - 1)) : [],
    () => Object.fromEntries(depth ? random.list(3, () => [random.pick(['a', 'b:', '"']), value(random, depth - 1)]) : []),
  ])();
  search(1000, (random) => {
    const data = value(random, 4);
    assert.equal(reindent(JSON.stringify(data, null, random.pick([0, 1, '\t']))), JSON.stringify(data, null, 2));
  });
  assert.equal(reindent('{"a":12345678901234567890,"a":1.10}\n'), '{\n  "a": 12345678901234567890,\n  "a": 1.10\n}\n');
  assert.equal(reindent(JSON.stringify('\n'.repeat(700000))).length, 1400002);
});

unit('editing-keeps-every-byte', () => {
  search(3000, (random) => {
    const value = random.bytes(8, random.pick([AWKWARD, ['a', '\r\n', '\ufeff'], ['a', '\n', '\r\n']]));
    for (const draft of [bestDraft(value), ...MODES.map((mode) => toDraft(value, mode))].filter(Boolean)) {
      const asInTextArea = draft.text.replace(/\r\n?/g, '\n');
      assert.deepEqual(fromDraft({...draft, text: asInTextArea}), value, draft.mode);
    }
  });
  assert.throws(() => fromDraft({mode: 'Hex', text: '0a 1'}), /odd/);
  assert.throws(() => fromDraft({mode: 'Hex', text: '0x'}), /"x" is not/);
});

unit('different-values-look-different', () => {
  search(3000, (random) => {
    const pieces = random.pick([AWKWARD, ['{}', ' ', '\n', '\ufeff'], ['\\xff', [0xff]]]);
    const [a, b] = [random.bytes(3, pieces), random.bytes(3, pieces)];
    const [before, after] = comparableTexts(a, b);
    assert.equal(before === after, Buffer.compare(a, b) === 0);
  });
});

unit('export-round-trip', () => {
  const editors = [
    (text) => Buffer.from(text),
    (text) => Buffer.from(`\ufeff${text.replaceAll('\n', '\r\n')}`),
  ];
  search(1000, (random) => {
    const entries = random.list(4, (_, i) => ({key: bytes([...random.bytes(4, AWKWARD), 48 + i]), value: random.bytes(6, AWKWARD)}));
    const {head, row, tail} = WRITERS.json;
    const text = head({api: 'v3', revision: 7n, prefix: random.bytes(2, AWKWARD)}) + entries.map((entry, i) => row(entry, i === 0)).join('') + tail;
    assert.deepEqual(parseExport(random.pick(editors)(text)).entries, entries.map((entry) => ({...entry, expires: false})));
  });
});

unit('import-names-the-fault', () => {
  const file = (keys) => JSON.stringify({format: 'conclave-export-1', keys});
  for (const [text, message] of [
    ['', /not valid JSON/], ['null', /not an export/], ['key,value\r\n', /CSV/], [[0x7b, 0xe9], /not valid UTF-8/],
    [[0xff, 0xfe, 0x7b, 0], /not as UTF-16/],
    [file([null]), /Entry 1 needs one string/], [file([{key: 'a', value: 5}]), /"value" or "value_base64"/],
    [file([{key: 'a', value: '', value_base64: ''}]), /needs one string/], [file([{key: '', value: ''}]), /empty/],
    [file([{key: 'a', value_base64: '*'}]), /not valid base64/], [file([{key: '\ud800', value: ''}]), /surrogate/],
    [file([{key: 'a', value: ''}, {key_base64: 'YQ==', value: ''}]), /Entry 2 repeats the key a/],
  ]) assert.throws(() => parseExport(bytes(text)), message);
});

unit('import-reads-get-and-watch', () => {
  const read = (text) => parseExport(bytes(`\ufeff${text.replaceAll('\n', '\r\n')}`));
  const entry = (key, value, expires = false) => ({key: bytes(key), value: bytes(value), expires});
  const range = (kvs, more) => `${JSON.stringify({header: {revision: 9}, kvs, more})}\n`;
  assert.deepEqual(read(range([{key: '/w==', value: 'AA=='}, {key: 'YQ==', lease: 7587869167134617000}])).entries, [entry([0xff], [0]), entry('a', '', true)]);
  assert.match(read(range([{key: 'YQ==', value: 'AA=='}], true)).remark, /--limit/);
  assert.throws(() => read(range([{key: 'YQ=='}])), /--keys-only/);
  const events = [
    {type: 'PUT', key: 'a', value: '1'}, {type: 'PUT', key: 'a', value: '2', previous_value: '1'}, {type: 'DELETE', key: 'compacted'},
    {type: 'DELETE', key: 'b', previous_value_base64: 'AA=='}, {type: 'PUT', key: 'lock', value: '', lease: '1f'},
    {type: 'PUT', key: 'gone', value: '1'}, {type: 'DELETE', key: 'gone', previous_value: '1'}, {type: 'PUT', key: 'compacted', value_base64: 'AA=='},
  ].map((event) => `${JSON.stringify({received: 'then', ...event})}\n`);
  assert.deepEqual(read(events.join('')).entries, [entry('a', '2'), entry('lock', '', true), entry('compacted', [0])]);
  assert.deepEqual(read(events[0]).entries, [entry('a', '1')]);
});

unit('differences-agree-with-a-model', async () => {
  for (let round = 0; round < 300; round++) {
    const random = new Random(round);
    const [past, present] = [0, 1].map(() => new Map(random.list(20, () => [random.below(25), random.below(2)])));
    const sorted = (keys) => [...new Set(keys)].sort((a, b) => a - b);
    const [earlier, later] = [past, present].map((map) => ({
      count: map.size,
      async *pages() {
        const entries = sorted(map.keys()).map((key) => ({key: bytes([key]), value: bytes([map.get(key)])}));
        while (entries.length || random.below(2)) yield entries.splice(0, random.below(5));
      },
    }));
    const found = [];
    let total = 0;
    for await (const {changes, compared} of differences(earlier, later)) {
      found.push(...changes.map((change) => [change.key[0], change.kind, change.past?.value[0], change.present?.value[0]]));
      total += compared;
    }
    const expected = sorted([...past.keys(), ...present.keys()]).filter((key) => past.get(key) !== present.get(key))
      .map((key) => [key, !present.has(key) ? 'deleted' : past.has(key) ? 'changed' : 'new', past.get(key), present.get(key)]);
    assert.deepEqual([found, total], [expected, past.size], random.name);
  }
});

unit('moments', () => {
  for (const text of ['1084', ' 1,084 ', '1 084', '1\u202f084']) assert.equal(parseRevision(text), 1084n);
  for (const text of ['', '0', '-1', '1,08', '1.084', '13:55', '9'.repeat(19)]) assert.equal(parseRevision(text), null);
  const read = (text) => new Date(parseTime(text, Date.parse('2026-11-02T23:30:00Z'), 'Europe/Berlin')).toJSON();
  for (const [text, time] of [
    ['0:10', '11-02T23:10:00.000'], ['13:55 UTC', '11-02T13:55:00.000'], ['1h30m ago', '11-02T22:00:00.000'], ['5ms ago', '11-02T23:29:59.995'],
    ['2026-07-01 13:55:07.1239', '07-01T11:55:07.123'], ['2026-03-02T13:55:07+01:00', '03-02T12:55:07.000'],
    ['2026-10-25 02:30 +02:00 CEST', '10-25T00:30:00.000'], ['2026-10-25 02:30 CET', '10-25T01:30:00.000'], ['2026-10-25 03:00', '10-25T02:00:00.000'],
    ['2026-03-02 13:55 Asia/Kolkata', '03-02T08:25:00.000'], ['2026-03-02 13:55 -0330', '03-02T17:25:00.000'],
  ]) assert.equal(read(text), `2026-${time}Z`, text);
  for (const text of ['10m', '10 minutes ago', '9 min 60 s', '600 seconds ago']) assert.equal(read(text), '2026-11-02T23:20:00.000Z', text);
  for (const text of [
    'Mon Mar  2 13:55:07 CET 2026', 'Mon Mar  2 12:55:07 PM UTC 2026', 'Mon 02 Mar 2026 07:55:07 AM EST', 'Mon  2 Mar 12:55:07 GMT 2026',
    'Mon Mar  2 09:55:07 -03 2026', 'Mon, 02 Mar 2026 13:55:07 +0100', '2026-03-02T13:55:07,000000000+01:00', '@1772456107', 'Mar 02 13:55:07',
    '1772456107.000123', 'Mon 2026-03-02 13:55:07 CET; 3h ago',
    'Mar 02 13:55:07.000123', 'Mon 2026-03-02 13:55:07 CET', '2026-03-02 18:25:07 +05:30 (Asia/Kolkata)', '2026-03-02 12:55:07 UTC (Europe/London)',
  ]) assert.equal(read(text), '2026-03-02T12:55:07.000Z', text);
  assert.equal(read('Dec 31 13:00:00'), '2025-12-31T12:00:00.000Z');
  for (const [text, zone] of [['18:25:07 IST', 'Asia/Kolkata'], ['22:55:07 AEST', 'Australia/Brisbane'], ['04:55:07 PST', 'America/Los_Angeles']]) {
    assert.equal(parseTime(`Mon Mar  2 ${text} 2026`, Date.parse('2026-07-01'), zone), 1772456107000, text);
  }
  for (const [text, message] of [
    ['2026-10-25 02:30', /occurs twice.*"2026-10-25 02:30:00 \+02:00" or "2026-10-25 02:30:00 \+01:00"/], ['2026-03-29 02:30', /set forward/],
    ['2026-04-05 01:45 Australia/Lord_Howe', /occurs twice/], ['13:55', /future.*add the date/], ['2026-02-30 10:00', /does not exist/],
    ['24:00', /does not exist/], ['0:10 CST', /ambiguous/], ['0:10 Mars/Base', /unknown time zone/], ['1:55 pm', /24-hour/],
    ['10 months ago', /not a revision/], ['5M', /not a revision/], ['Tue 2026-03-02 13:55', /day of the week/], ['Feb 30 10:00:00', /does not exist/],
    ['2026-01-10 13:55 AST', /ambiguous/], ['2026-07-01 13:55 BST', /ambiguous/],
    ['2026-07-01 13:55 CET', /not in effect/], ['0:10 CEST', /not in effect/], ['2026-07-01 13:55 EST', /not in effect/],
    ['ago', /not a revision/], ['2026-03-02', /not a revision/], ['03/02/2026 13:55', /not a revision/],
  ]) assert.throws(() => read(text), message, text);
});

unit('search-ignores-case', () => {
  const letters = ['a', 'A', 'ü', 'Ü', 'р', 'Р', 'а', 'А', 'ѐ', '1'];
  search(3000, (random) => {
    const [text, needle] = [8, 2].map((length) => random.list(length, () => random.pick(letters)).join(''));
    const at = text.toLowerCase().indexOf(needle.toLowerCase());
    assert.equal(indexOf(bytes(text), bytes(needle)), at < 0 ? at : Buffer.byteLength(text.slice(0, at)));
  });
  assert.equal(indexOf(bytes([0x62, 0xff, 0x41]), bytes([0xff, 0x61])), 1);
});

unit('csv-has-no-formulas', () => {
  const row = (value) => WRITERS.csv.row({key: bytes('k'), value: bytes(value), created: 1n, mod: 2n});
  for (const value of ['=1+1', '+1', '-1', '@a', '\tx', '\rx', ' =1', "'x"]) assert.equal(row(value), `"k",text,"'${value}",text,1,2\r\n`);
  assert.equal(row('a,"b"\n'), '"k",text,"a,""b""\n",text,1,2\r\n');
  assert.equal(row([0xfb]), `"k",text,"'+w==",base64,1,2\r\n`);
});

unit('ranges-agree-with-sets', () => {
  const letters = [[0], [1], [0xff]];
  const keys = letters.flatMap((a) => [a, ...letters.flatMap((b) => [[...a, ...b], ...letters.map((c) => [...a, ...b, ...c])])]).map(bytes);
  search(500, (random) => {
    const range = () => random.below(3) ? {start: random.pick(keys), end: random.pick([null, ...keys])} : prefixRange(random.bytes(2, letters));
    const [a, b, namespace] = [random.list(4, range), random.list(4, range), random.pick(keys)];
    const [merged, both, inside] = [merge(a), intersect(a, b), withinNamespace(a, namespace)];
    merged.slice(1).forEach(({start}, i) => assert.ok(Buffer.compare(merged[i].end, start) < 0));
    for (const key of keys) {
      assert.equal(contains(merged, key), contains(a, key));
      assert.equal(contains(both, key), contains(a, key) && contains(b, key));
      assert.equal(contains(inside, key), contains(a, bytes([...namespace, ...key])));
    }
  });
});

unit('kubernetes', () => {
  const metadata = [[1, 'web'], [3, 'shop'], [4, ''], [8, [[1, 1767225600]]], [11, [[1, 'app'], [2, 'a b']]], [14, 'x'], [14, 'y']];
  const value = bytes(kubernetes('v1', 'Pod', [[1, metadata], [2, [[2, [[1, 'main'], [2, 'nginx']]], [99, [[1, 7]]]]]]));
  assert.equal(summaryOf(value), 'Pod shop/web');
  assert.deepEqual(textOf(value, formatsOf(value)[0]).split('\n'), [
    'apiVersion: v1', 'kind: Pod', 'metadata:', '  name: web', '  namespace: shop', '  creationTimestamp: 2026-01-01T00:00:00Z',
    '  labels:', '    app: "a b"', '  finalizers:', '    - x', '    - y',
    'spec:', '  containers:', '    - name: main', '      image: nginx', '  99:', '    1: 7', '']);
  search(3000, (random) => {
    const damaged = value.slice(0, value.length - random.pick([0, 0, random.below(20)]));
    random.list(3, () => damaged[random.below(damaged.length)] = random.below(256));
    for (const format of formatsOf(damaged)) assert.notEqual(textOf(damaged, format), '');
  });
});
