// The dialogs that import a file: they compare it with the cluster, show the differences, and then write them.
import {dialog} from '../lib/dialog.js';
import {facts, field, h, notice} from '../lib/dom.js';
import {count, plural, size} from '../lib/units.js';
import {parseExport} from './exchange.js';
import {commonFolder} from './links.js';
import {Plan} from './plan.js';
import {Preview} from './preview.js';
import {Room} from './room.js';
import {hasDirectory} from './v2.js';

/** @typedef {import('./store.js').Store} Store */
/** @typedef {{api: string, remark?: string, plan: Plan, room: Room}} Compared */

/** A browser's strings end at about twice this. */
const MAX_FILE_BYTES = 256 << 20;

/** @param {import('./exchange.js').Imported} imported @returns {import('./store.js').Entry} */
const entryOf = ({key, value, expires}) => ({key, value, created: 0n, mod: 0n, lease: expires ? 'unknown' : undefined});

/** @param {Store} store @param {File} file @param {HTMLElement} status @param {AbortSignal} signal @returns {Promise<Compared>} */
async function planImport(store, file, status, signal) {
  if (file.size > MAX_FILE_BYTES) {
    throw new Error(`The file has ${size(file.size)}, and the limit is ${size(MAX_FILE_BYTES)}. Export smaller prefixes. For larger files, use conclavectl import.`);
  }
  const {api, remark, entries, directories = []} = parseExport(new Uint8Array(await file.arrayBuffer()));
  const plan = new Plan(store, await store.access(), 'import');
  await plan.compare(entries.map(entryOf), status, signal);
  for (const directory of store.api === 'v2' ? directories : []) {
    if (!await hasDirectory(directory.key, signal)) plan.add(directory.key, {...entryOf(directory), isDirectory: true}, null);
  }
  return {api, remark, plan, room: await Room.read(signal)};
}

/** @param {Store} store @param {Compared} compared @returns {Promise<HTMLElement | null>} the result, or null if nothing was tried */
async function applyImport(store, {api, remark, plan, room}) {
  const {create, overwrite, leased} = plan.writes;
  const preview = new Preview(plan, room, [
    ['overwrite', `Overwrite ${plural(overwrite.length, 'changed key')} with the file's value`, true],
    ['create', `Create ${plural(create.length, 'new key')}`, true],
    ['leased', `Also create ${plural(leased.length, 'key')} that had a lease or TTL. Such keys will not expire.`, false],
  ]);
  /** @type {HTMLElement | null} */
  let result = null;
  await dialog({
    title: preview.isEmpty ? 'There is nothing to import' : 'Import these changes?', wide: true, stop: 'Stop',
    action: preview.isEmpty ? undefined : 'Import',
    body: [
      facts(['New', count(create.length)], ['Changed', count(overwrite.length)], ['Unchanged', count(plan.unchanged)]),
      api !== store.api && notice('warning', `The file is an export of the ${api} API. Its keys are written to the ${store.api} API.`),
      remark && notice('info', remark),
      ...preview.draw('No key is deleted, and existing keys keep their leases. A key that changes after this preview is skipped.'),
    ],
    async run(stop) {
      ({result} = await preview.write({verb: 'Imported', noun: 'import', prefix: commonFolder(plan.wanted.map(({key}) => key)), stop}));
    },
  });
  return result;
}

/** @param {Store} store @returns {Promise<HTMLElement | null>} a notice with the result, or null */
export async function importKeys(store) {
  const picker = h('input', {type: 'file', accept: '.json,.jsonl,application/json', required: true});
  const status = h('div');
  /** @type {Compared | undefined} */
  let compared;
  await dialog({
    title: 'Import keys', action: 'Compare', stop: 'Stop',
    body: [field('JSON export', picker, 'Or the output of conclavectl get -w json, or an export of Watch. You will see the differences before anything is written.'), status],
    run: async (signal) => compared = await planImport(store, /** @type {FileList} */ (picker.files)[0], status, signal),
  });
  return compared ? applyImport(store, compared) : null;
}
