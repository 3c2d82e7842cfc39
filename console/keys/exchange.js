// The file formats of export and import. A key or value is text if it is UTF-8, and base64 marked as such otherwise.
import {decode, encode, fromBase64, show, toBase64} from '../lib/bytes.js';
import {hex} from '../lib/units.js';
import {hasControls} from './formats.js';

/** @typedef {import('./store.js').Entry} Entry */
/** @typedef {{key: Uint8Array, value: Uint8Array, expires: boolean}} Imported */
/** @typedef {{api: string, remark?: string, entries: Imported[], directories?: Imported[]}} Parsed */
/** @typedef {{api: string, revision: bigint, prefix: Uint8Array, directories?: Entry[]}} Source */
/** @typedef {{type: string, head: (source: Source) => string, row: (entry: Entry, isFirst: boolean) => string, tail: string}} Writer */

const FORMAT = 'conclave-export-1';

/** @param {Uint8Array} bytes @returns {string | null} */
function plainText(bytes) {
  const text = decode(bytes);
  return text === null || hasControls(text) ? null : text;
}

/** @param {string} name @param {Uint8Array} bytes @returns {Record<string, string>} NAME or NAME_base64 */
export function jsonMember(name, bytes) {
  const text = plainText(bytes);
  return text === null ? {[`${name}_base64`]: toBase64(bytes)} : {[name]: text};
}

/** A quote in front keeps a spreadsheet from running the cell as a formula. @param {Uint8Array} bytes @returns {string} */
function csvCells(bytes) {
  const text = plainText(bytes);
  const cell = (text ?? toBase64(bytes)).replace(/^(?=\s*[=+\-@]|['\t\r])/, "'");
  return `"${cell.replaceAll('"', '""')}",${text === null ? 'base64' : 'text'}`;
}

/** @type {Record<string, Writer>} by file name extension */
export const WRITERS = {
  json: {
    type: 'application/json',
    head: ({api, revision, prefix, directories}) => `${JSON.stringify({
      format: FORMAT, api, revision: String(revision), ...jsonMember('prefix', prefix),
      directories: directories?.length ? directories.map(({key, ttl}) => ({...jsonMember('key', key), ttl})) : undefined,
    }).slice(0, -1)},"keys":[`,
    row: ({key, value, lease, ttl}, isFirst) => `${isFirst ? '' : ','}\n` +
      JSON.stringify({...jsonMember('key', key), ...jsonMember('value', value), lease: lease ? hex(lease) : undefined, ttl}),
    tail: '\n]}\n',
  },
  csv: {
    type: 'text/csv',
    head: () => 'key,key_encoding,value,value_encoding,create_revision,mod_revision\r\n',
    row: ({key, value, created, mod}) => `${csvCells(key)},${csvCells(value)},${created},${mod}\r\n`,
    tail: '',
  },
};

/** @param {any} record @param {string} name @param {number} index @returns {Uint8Array} */
function bytesOf(record, name, index) {
  const [text, base64] = [record?.[name], record?.[`${name}_base64`]];
  if (typeof (text ?? base64) !== 'string' || (text !== undefined && base64 !== undefined)) {
    throw new Error(`Entry ${index + 1} needs one string, either "${name}" or "${name}_base64".`);
  }
  if (/\p{Cs}/u.test(text ?? '')) throw new Error(`"${name}" of entry ${index + 1} has an unpaired surrogate.`);
  try {
    return text === undefined ? fromBase64(base64) : encode(text);
  } catch {
    throw new Error(`"${name}_base64" of entry ${index + 1} is not valid base64.`);
  }
}

/** @param {Uint8Array} file @returns {any} */
function parseJson(file) {
  let text;
  try {
    text = new TextDecoder('utf-8', {fatal: true}).decode(file);
  } catch {
    throw new Error('The file is not valid UTF-8. Save it as UTF-8, not as UTF-16.');
  }
  if (text.startsWith('key,')) throw new Error('A CSV file cannot be imported. Export the keys as JSON.');
  try {
    return text.startsWith('{"received":') ? {events: text.trim().split('\n').map((line) => JSON.parse(line))} : JSON.parse(text);
  } catch (error) {
    throw new Error(`The file is not valid JSON: ${/** @type {Error} */ (error).message}`, {cause: error});
  }
}

/** @param {any[]} events of Watch, oldest first @returns {Parsed} each key with its last value, unless it was then deleted */
function fromEvents(events) {
  /** @type {Map<string, Imported>} */
  const latest = new Map();
  for (const [i, event] of events.entries()) {
    const key = bytesOf(event, 'key', i);
    if (event.type === 'DELETE') latest.delete(toBase64(key));
    else latest.set(toBase64(key), {key, value: bytesOf(event, 'value', i), expires: Boolean(event.lease)});
  }
  const remark = 'The file has events of Watch, which keeps only the newest 1,000. Each key gets its last value, unless it was then deleted.';
  return {api: 'v3', remark, entries: [...latest.values()]};
}

/** @param {any[]} kvs of `conclavectl get -w json`, which omits empty fields @returns {any[]} as in an export */
function recordsOfKvs(kvs) {
  if (kvs.length && kvs.every((kv) => kv?.value === undefined)) {
    throw new Error('The file has no values, as if it was made with --keys-only. For keys with empty values, use conclavectl export.');
  }
  return kvs.map((kv) => ({key_base64: kv?.key, value_base64: kv?.value ?? '', lease: Number(kv?.lease ?? 0) !== 0}));
}

/** Throws an error that names the first fault. @param {Uint8Array} file @returns {Parsed} */
export function parseExport(file) {
  const json = parseJson(file);
  if (Array.isArray(json?.events)) return fromEvents(json.events);
  const records = json?.format === FORMAT ? json.keys : json?.header && Array.isArray(json.kvs) && recordsOfKvs(json.kvs);
  if (!Array.isArray(records)) {
    throw new Error(`The file is not an export, which has "format": "${FORMAT}" and a list "keys", nor the output of conclavectl get -w json.`);
  }
  const seen = new Set();
  const entries = records.map((record, i) => {
    const key = bytesOf(record, 'key', i);
    if (!key.length) throw new Error(`The key of entry ${i + 1} is empty.`);
    if (seen.add(toBase64(key)).size === i) throw new Error(`Entry ${i + 1} repeats the key ${show(key)}.`);
    return {key, value: bytesOf(record, 'value', i), expires: Boolean(record.lease || record.ttl)};
  });
  if (!Array.isArray(json.directories ?? [])) throw new Error('"directories" is not a list.');
  const directories = json.directories?.map((/** @type {any} */ record, /** @type {number} */ i) =>
    ({key: bytesOf(record, 'key', i), value: new Uint8Array(), expires: Boolean(record.ttl)}));
  return {api: String(json.api ?? 'v3'), remark: json.more && 'The file lacks some keys of its range, because it was made with --limit.', entries, directories};
}
