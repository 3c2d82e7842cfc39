// The Watch screen: the changes of a prefix as they happen, each with its previous value.
import {parse, show, showName} from '../lib/bytes.js';
import {address, badge, button, card, empty, field, fill, h, heading, input, notice} from '../lib/dom.js';
import {session} from '../lib/session.js';
import {clock, count, hex, plural} from '../lib/units.js';
import {download, fileNameOf} from '../keys/download.js';
import {jsonMember} from '../keys/exchange.js';
import {summaryOf} from '../keys/formats.js';
import {Grid} from '../keys/grid.js';
import {SLASH, addressIn, foldersOf, keyAddress} from '../keys/links.js';
import {entryOf} from '../keys/listing.js';
import {parseRevision} from '../keys/moment.js';
import {intersect, prefixRange} from '../keys/ranges.js';
import {indexOf} from '../keys/search.js';
import {Watch} from '../keys/stream.js';
import {v3} from '../keys/v3.js';
import {diffView} from '../keys/value.js';

/** @typedef {import('../keys/store.js').Entry} Entry */
/** @typedef {{isDelete: boolean, entry: Entry, previous?: Entry, received: Date, epoch: number, summary?: string, filter?: string, matches?: boolean}} Row */

const MAX_ROWS = 1000;
const MAX_BYTES = 64 << 20;
const DRAW_MS = 100;
const MAX_GAPS = 3;

/** @param {Row} row @returns {number} */
const bytesOf = ({entry, previous}) => entry.value.length + (previous?.value.length ?? 0);

/** @param {Row} row @param {Uint8Array} folder that all rows share @returns {import('../lib/dom.js').Child[]} */
function cellsOf(row, folder) {
  const {isDelete, entry, previous, received} = row;
  row.summary ??= summaryOf((isDelete ? previous ?? entry : entry).value);
  return [
    clock(received), String(entry.mod),
    isDelete ? badge('failure', 'delete') : entry.version === 1n ? badge('ok', 'create') : badge('info', 'update'),
    h('a', {href: keyAddress(v3, entry.key), title: show(entry.key), tabindex: -1},
      h('span', {class: 'cell-prefix cell-optional'}, show(folder)), show(entry.key.subarray(folder.length))),
    isDelete ? h('del', {}, row.summary) : row.summary,
  ];
}

/** The result is remembered, because values can be large. @param {Row} row @param {string} filter @returns {boolean} */
function matches(row, filter) {
  if (row.filter !== filter) {
    const needle = parse(row.filter = filter);
    row.matches = [row.entry.key, row.entry.value, row.previous?.value].some((bytes) => bytes && indexOf(bytes, needle) >= 0);
  }
  return row.matches === true;
}

/** @param {Row} row @returns {string} a line of JSON */
const lineOf = ({isDelete, entry, previous, received}) => `${JSON.stringify({
  received, revision: String(entry.mod), type: isDelete ? 'DELETE' : 'PUT', ...jsonMember('key', entry.key),
  ...!isDelete && jsonMember('value', entry.value), ...previous && jsonMember('previous_value', previous.value),
  lease: entry.lease && hex(entry.lease), previous_lease: previous?.lease && hex(previous.lease),
})}\n`;

class WatchScreen {
  #prefixInput = input({class: 'mono', placeholder: 'All keys'});
  #fromInput = input({placeholder: 'Now', inputmode: 'numeric', size: 12});
  #filter = input({class: 'mono', type: 'search', placeholder: 'Text in key or value', oninput: () => this.#draw()});
  #pause = button('Pause', () => this.#running.signal.aborted ? this.#resume() : this.#stop());
  #state = h('span', {role: 'status'});
  #total = h('span', {class: 'muted'});
  #problem = h('div');
  #gaps = h('div', {class: 'stack', role: 'alert'});
  #nothing = h('div');
  #detail = h('div', {class: 'detail'});
  /** Newest first. @type {Row[]} */
  #rows = [];
  #received = 0;
  #bytes = 0;
  /** Counts gaps. After a restore, newer events have lower revisions. */
  #epoch = 0;
  #timer = 0;
  #running = new AbortController();
  /** @type {Watch | undefined} */
  #watch;
  /** @type {Grid<Row>} */
  #grid;

  /** @param {import('../lib/view.js').View} view */
  constructor(view) {
    this.view = view;
    this.prefix = parse(this.#prefixInput.value = view.params.get('prefix') ?? '');
    this.#fromInput.value = view.params.get('from') ?? '';
    const folder = foldersOf(this.prefix, SLASH).at(-1) ?? new Uint8Array();
    this.#grid = new Grid({
      label: 'Events', role: 'grid', cells: (row) => cellsOf(row, folder),
      columns: [['Received', 'cell-time cell-optional'], ['Revision', 'cell-number'], ['Event', 'cell-type'], ['Key', 'cell-key'], ['Value', 'cell-value cell-optional']],
      onSelect: (row) => this.#showDetail(row),
      onKey: (row, key) => key === 'Enter' && Boolean(location.hash = keyAddress(v3, row.entry.key)),
    }, view.signal);
    const fields = [field('Prefix', this.#prefixInput), field('Filter', this.#filter)];
    fields.forEach((element) => element.classList.add('grows'));
    fill(view.root,
      heading('Watch', this.#pause, button('Clear', () => this.#clear()), button('Export', () => this.#export())),
      h('form', {class: 'toolbar', onsubmit: (event) => this.#submit(event)},
        fields[0], field('From revision', this.#fromInput), h('button', {type: 'submit'}, 'Watch'), fields[1]),
      this.#problem, this.#gaps,
      card(['Events ', this.#state], this.#total, this.#grid.element, this.#nothing), this.#detail);
    view.root.classList.add('fills');
    view.setTitle(`Watch ${show(this.prefix)}`);
    view.shortcuts.set('/', () => this.#filter.select()).set('Escape', () => this.#showDetail(undefined));
  }

  async start() {
    const from = this.#fromInput.value ? parseRevision(this.#fromInput.value) : 0n;
    if (from === null) throw new Error(`"${this.#fromInput.value}" is not a revision.`);
    const ranges = intersect((await v3.access()).readable, [prefixRange(this.prefix)]);
    this.#draw();
    this.#pause.disabled = !ranges.length;
    if (!ranges.length) return fill(this.#nothing, empty('No permission', `The roles of ${showName(session.user)} permit no reads here.`));
    this.#watch = new Watch(ranges, from, true, {
      onEvents: (events) => this.#onEvents(events),
      onGap: (reason) => {
        this.#epoch++;
        fill(this.#gaps, notice('warning', reason), [...this.#gaps.children].slice(0, MAX_GAPS - 1));
      },
      onState: (problem) => this.#showState(problem ? badge('warning', 'Reconnecting') : badge('ok', 'Live'),
        problem && notice('warning', `${problem} The watch will continue where it stopped.`)),
    });
    this.#resume();
  }

  /** @param {Event} event */
  #submit(event) {
    event.preventDefault();
    location.hash = addressIn('watch', v3, {prefix: this.#prefixInput.value, from: this.#fromInput.value});
  }

  /** @param {HTMLElement} state @param {import('../lib/dom.js').Child} [problem] */
  #showState(state, problem) {
    fill(this.#state, state);
    fill(this.#problem, problem);
    fill(this.#pause, this.#running.signal.aborted ? 'Resume' : 'Pause');
  }

  #resume() {
    this.#running = new AbortController();
    this.#showState(badge('plain', 'Connecting'));
    this.#watch?.run(AbortSignal.any([this.view.signal, this.#running.signal])).catch((error) => {
      this.#running.abort();
      this.#showState(badge('failure', 'Stopped'), notice('failure', error.message));
    });
  }

  /** A paused watch has no connection and buffers nothing. It resumes from the cluster's history. */
  #stop() {
    this.#running.abort();
    this.#showState(badge('plain', 'Paused'));
  }

  #clear() {
    this.#rows = [];
    this.#received = 0;
    fill(this.#gaps);
    this.#showDetail(undefined);
  }

  #export() {
    download(`${fileNameOf(this.prefix)}-events.jsonl`, this.#grid.rows.toReversed().map(lineOf), 'application/jsonl');
  }

  /** @param {import('../keys/stream.js').WatchEvent[]} events */
  #onEvents(events) {
    const received = new Date();
    this.#received += events.length;
    for (const {type, kv, prev_kv: previous} of events.slice(-MAX_ROWS)) {
      this.#rows.unshift({isDelete: type === 'DELETE', entry: entryOf(kv), previous: previous && entryOf(previous), received, epoch: this.#epoch});
      this.#bytes += bytesOf(this.#rows[0]);
    }
    // Not left to the timer, which a hidden tab delays.
    if (this.#rows.length > 2 * MAX_ROWS || this.#bytes > 2 * MAX_BYTES) this.#trim();
    this.#timer ||= setTimeout(() => this.#draw(), DRAW_MS);
  }

  #trim() {
    this.#bytes = 0;
    // The ranges of a user catch up independently, so their events may arrive out of order.
    const rows = this.#rows.sort((a, b) => b.epoch - a.epoch || Number(b.entry.mod - a.entry.mod));
    let kept = 0;
    while (kept < Math.min(rows.length, MAX_ROWS) && this.#bytes < MAX_BYTES) this.#bytes += bytesOf(rows[kept++]);
    this.#rows = rows.slice(0, kept);
  }

  #draw() {
    clearTimeout(this.#timer);
    this.#timer = 0;
    this.#trim();
    const filter = this.#filter.value;
    const rows = this.#rows.filter((row) => matches(row, filter));
    const kept = this.#rows.length < this.#received ? `Newest ${count(this.#rows.length)} of ` : '';
    fill(this.#total, `${kept}${plural(this.#received, 'event')}${filter ? `, ${count(rows.length)} matching` : ''}`);
    fill(this.#nothing, !rows.length && (this.#rows.length ? empty('No event matches the filter')
      : empty('No changes yet', 'Writes and deletions appear here as they happen. To see earlier ones, enter a revision.')));
    const isFirst = this.#grid.element.hidden;
    this.#grid.element.hidden = !rows.length;
    if (isFirst) this.#grid.offerFocus();
    this.#grid.setRows(rows, this.#grid.element.scrollTop > 0 || this.#grid.selected !== undefined);
  }

  /** @param {Row | undefined} row */
  #showDetail(row) {
    if (!row) {
      this.#grid.selected = undefined;
      fill(this.#detail);
      return this.#draw();
    }
    const {entry, previous} = row;
    fill(this.#detail, card(h('a', {class: 'path', href: address('key', {key: show(entry.key)})}, show(entry.key)),
      [h('small', {}, `revision ${entry.mod}`), button('Close', () => this.#showDetail(undefined), {class: 'quiet'})],
      !previous && entry.version !== 1n && h('p', {class: 'code-note'}, 'The previous value has been compacted.'),
      diffView(previous?.value ?? new Uint8Array(), entry.value)));
  }
}

/** @param {import('../lib/view.js').View} view */
export const render = (view) => new WatchScreen(view).start();
