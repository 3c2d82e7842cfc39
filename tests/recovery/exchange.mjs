// Runs the console's own reader and writer on the export in standard input, for test_export.py.
import {readFileSync} from 'node:fs';
import {WRITERS, parseExport} from '../../console/keys/exchange.js';

const file = readFileSync(0);
const {revision, prefix, keys} = JSON.parse(file.toString());
const {head, row, tail} = WRITERS.json;
const rows = parseExport(file).entries.map(({key, value, expires}, i) =>
  row({key, value, lease: expires ? String(BigInt(`0x${keys[i].lease}`)) : undefined}, i === 0));
process.stdout.write(head({api: 'v3', revision, prefix: new TextEncoder().encode(prefix)}) + rows.join('') + tail);
