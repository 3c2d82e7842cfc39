// The dialog that exports the keys with a prefix.
import {show} from '../lib/bytes.js';
import {dialog} from '../lib/dialog.js';
import {announce, field, fill, h, select} from '../lib/dom.js';
import {plural} from '../lib/units.js';
import {download, fileNameOf} from './download.js';
import {WRITERS} from './exchange.js';
import {restartIfCompacted} from './listing.js';
import {progress} from './progress.js';

/** @type {Record<string, string>} */
const HINTS = {
  json: 'Can be imported again. Keys and values that are not text are written as base64.',
  csv: 'For spreadsheets; cannot be imported. A cell that starts like a formula gets an apostrophe in front. ' +
    'A spreadsheet may still change long numbers and leading zeros.',
};

const CONTENTS = {
  v3: 'The file has the keys that you may read, and their exact values, at one revision.',
  v2: 'The file has what the v2 API lists, in one request. Keys that start with _ are left out, and ' +
    'bytes that are not UTF-8 are replaced. JSON includes empty directories, but CSV does not. ' +
    'For a complete copy, take a snapshot.',
};

/** @param {import('./store.js').Store} store @param {Uint8Array} prefix */
export function exportKeys(store, prefix) {
  const hint = h('span', {}, HINTS.json);
  const format = select([['json', 'JSON'], ['csv', 'CSV']], {onchange: () => fill(hint, HINTS[format.value])});
  const status = h('div');
  return dialog({
    title: `Export ${prefix.length ? `the keys with the prefix ${show(prefix)}` : 'all keys'}${store.at ? ` at revision ${store.at.revision}` : ''}`,
    action: 'Export', stop: 'Stop',
    body: [h('p', {}, CONTENTS[store.api]), field('Format', format, hint), status],
    run: (signal) => restartIfCompacted(async () => {
      const extension = format.value;
      const {head, row, tail, type} = WRITERS[extension];
      const listing = await store.list(prefix, 'export', signal);
      // The browser can move blobs to disk, unlike strings.
      const parts = [new Blob([head({api: store.api, revision: listing.revision, prefix, directories: listing.emptyDirectories})])];
      let done = 0;
      for await (const page of listing.pages(true)) {
        parts.push(new Blob([page.map((entry) => row(entry, done++ === 0)).join('')]));
        fill(status, progress('Read', done, listing.count ?? 0));
      }
      download(`${fileNameOf(prefix)}-${listing.revision}.${extension}`, [...parts, tail], type);
      announce(`Exported ${plural(done, 'key')} at ${store.api === 'v3' ? 'revision' : 'index'} ${listing.revision}.`);
    }),
  });
}

/** Downloads entries that the page holds. @param {string} api @param {Uint8Array} prefix @param {import('./store.js').Entry[]} entries */
export function exportEntries(api, prefix, entries) {
  const {head, row, tail, type} = WRITERS.json;
  const revision = entries.reduce((newest, {mod}) => mod > newest ? mod : newest, 0n);
  download(`${fileNameOf(prefix)}-${revision}.json`, [head({api, revision, prefix}), ...entries.map((entry, i) => row(entry, i === 0)), tail], type);
}
