// The dialogs that import a file: they compare it with the cluster, show the differences, and then write them.
import {compare, show} from '../lib/bytes.js';
import {dialog} from '../lib/dialog.js';
import {badge, facts, field, fill, h, notice} from '../lib/dom.js';
import {count, plural, size} from '../lib/units.js';
import {Batches, previewOf, writePages} from './bulk.js';
import {parseExport} from './exchange.js';
import {progress} from './progress.js';
import {contains} from './ranges.js';

/** @typedef {import('./store.js').Store} Store */
/** @typedef {import('./store.js').Write} Write */
/** @typedef {{api: string, remark?: string, writes: Write[], expiring: Write[], unchanged: number, denied: number}} Plan */

/** A browser's strings end at about twice this. */
const MAX_FILE_BYTES = 256 << 20;
const LISTED = 100;

/** @param {Store} store @param {File} file @param {HTMLElement} status @param {AbortSignal} signal @returns {Promise<Plan>} */
async function planImport(store, file, status, signal) {
  if (file.size > MAX_FILE_BYTES) throw new Error(`The file has ${size(file.size)}, and the limit is ${size(MAX_FILE_BYTES)}. Export smaller prefixes.`);
  const {api, remark, entries} = parseExport(new Uint8Array(await file.arrayBuffer()));
  const {writable} = await store.access();
  const permitted = entries.filter(({key}) => contains(writable, key));
  /** @type {Plan} */
  const plan = {api, remark, writes: [], expiring: [], unchanged: 0, denied: entries.length - permitted.length};
  await new Batches(store.batchSize, async (/** @type {typeof entries} */ batch) => {
    for (const [i, expected] of (await store.readAll(batch.map(({key}) => key), signal)).entries()) {
      const {key, value, expires} = batch[i];
      if (expected && compare(expected.value, value) === 0) plan.unchanged++;
      else (expires && !expected ? plan.expiring : plan.writes).push({key, value, expected});
    }
    fill(status, progress('Compared', plan.writes.length + plan.expiring.length + plan.unchanged, permitted.length));
    return true;
  }, ({key}, error) => {
    throw new Error(`${show(key)}: ${error?.message}`, {cause: error});
  }).run(permitted, signal);
  return plan;
}

/** @param {Store} store @param {Plan} plan @returns {Promise<HTMLElement | null>} the result, or null if nothing was tried */
async function applyImport(store, {api, remark, writes, expiring, unchanged, denied}) {
  const changed = writes.filter(({expected}) => expected);
  const listed = [...changed, ...writes.filter(({expected}) => !expected), ...expiring];
  /** @param {Write} write @param {number} i */
  const labelOf = ({expected}, i) => expected ? badge('warning', 'changed') : i < writes.length ? badge('ok', 'new') : badge('plain', 'leased');
  const withExpiring = h('input', {type: 'checkbox'});
  const status = h('div');
  /** @type {HTMLElement | null} */
  let result = null;
  await dialog({
    title: listed.length ? 'Import these changes?' : 'There is nothing to import', wide: true, stop: 'Stop',
    action: listed.length ? 'Import' : undefined,
    body: [
      facts(['New', count(writes.length - changed.length)], ['Changed', count(changed.length)], ['Unchanged', count(unchanged)]),
      api !== store.api && notice('warning', `The file is an export of the ${api} API. Its keys are written to the ${store.api} API.`),
      denied > 0 && notice('warning', `Skipping ${plural(denied, 'key')} that you may not write.`),
      remark && notice('info', remark),
      previewOf(listed.slice(0, LISTED).map((write, i) => [write, labelOf(write, i)]), listed.length),
      expiring.length > 0 && h('label', {class: 'check'}, withExpiring,
        `Also create ${plural(expiring.length, 'key')} that had a lease or TTL. Such keys will not expire.`),
      listed.length > 0 && h('p', {class: 'muted'}, 'No key is deleted, and existing keys keep their leases. A key that changes after this preview is skipped.'),
      status,
    ],
    async run(stop) {
      const all = withExpiring.checked ? [...writes, ...expiring] : writes;
      ({result} = await writePages(store, [all], {verb: 'Imported', noun: 'import', total: all.length, status, stop}));
    },
  });
  return result;
}

/** @param {Store} store @returns {Promise<HTMLElement | null>} a notice with the result, or null */
export async function importKeys(store) {
  const picker = h('input', {type: 'file', accept: '.json,.jsonl,application/json', required: true});
  const status = h('div');
  /** @type {Plan | undefined} */
  let plan;
  await dialog({
    title: 'Import keys', action: 'Compare', stop: 'Stop',
    body: [field('JSON export', picker, 'Or the output of conclavectl get -w json, or an export of Watch. You will see the differences before anything is written.'), status],
    run: async (signal) => plan = await planImport(store, /** @type {FileList} */ (picker.files)[0], status, signal),
  });
  return plan ? applyImport(store, plan) : null;
}
