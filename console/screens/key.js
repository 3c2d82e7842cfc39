// The Key screen: one key's value and versions as they change, with editing, restore and deletion.
import {parse, show, showEnd} from '../lib/bytes.js';
import {badge, button, empty, facts, fill, h, heading, notice} from '../lib/dom.js';
import {session} from '../lib/session.js';
import {count, size} from '../lib/units.js';
import {Editor} from '../keys/editor.js';
import {countdown} from '../keys/expiry.js';
import {formatsOf, isEncrypted} from '../keys/formats.js';
import {History} from '../keys/history.js';
import {SLASH, addressIn, keyAddress, path} from '../keys/links.js';
import {entryOf, explainGone} from '../keys/listing.js';
import {backToNow, openStore, pastNotice} from '../keys/past.js';
import {contains, keyRange} from '../keys/ranges.js';
import {removeKey} from '../keys/remove.js';
import {Watch} from '../keys/stream.js';
import {undoButton, undoNotice} from '../keys/undo.js';
import {readAt} from '../keys/v3.js';
import {VersionList, restore} from '../keys/versions.js';
import {Viewer} from '../keys/viewer.js';

/** @typedef {import('../lib/view.js').View} View */
/** @typedef {import('../keys/store.js').Entry} Entry */
/** @typedef {import('../keys/store.js').Store} Store */
/** @typedef {import('../keys/history.js').Version} Version */

/** A busy key is drawn no more often than this. */
const DRAW_MS = 200;

/** @param {View} view @param {Editor | undefined} editor the one that is open */
function bindEditor(view, editor) {
  view.hasUnsavedText = () => editor?.isChanged() ?? false;
  view.shortcuts.delete('Ctrl+s');
  view.shortcuts.delete('Escape');
  if (editor) view.shortcuts.set('Ctrl+s', () => editor.save()).set('Escape', () => editor.cancel());
  editor?.focus();
}

/** @param {View} view @param {Store} store @param {Uint8Array} prefix */
function renderNew(view, store, prefix) {
  const editor = new Editor(store, prefix, null, (key) => {
    bindEditor(view, undefined);
    if (view.isCurrent()) location.replace(key ? keyAddress(store, key) : addressIn('keys', store, {prefix: show(prefix)}));
  });
  view.setTitle('New key');
  fill(view.root, heading(store.api === 'v2' ? 'New v2 key' : 'New key'), editor.element);
  bindEditor(view, editor);
}

class KeyScreen {
  /** The version that is drawn. Buttons act on it, even if a newer one has arrived since. @type {Entry | null} */
  #current = null;
  #editButton = button('Edit', () => this.#edit(), {class: 'writes primary', hidden: true});
  #deleteButton = button('Delete', () => this.#remove(), {class: 'writes danger', hidden: true});
  #moment = h('div');
  #connection = h('div');
  #summary = h('div');
  #viewer = new Viewer();
  #versions;
  #result = h('div', {role: 'status', tabindex: -1});
  #reading = h('div', {class: 'key-layout', hidden: true});
  #editing = h('div');
  /** Ends the watch and the reads of `#history`. */
  #loaded = new AbortController();
  #history;
  /** @type {Version | undefined} undefined follows the newest value */
  #selected;
  /** The key at the earlier time of the address. @type {Entry | null} */
  #past = null;
  /** @type {Editor | undefined} */
  #editor;
  #isWritable = false;
  #timer = 0;
  #countdown;

  /** @param {View} view @param {Store} store @param {Uint8Array} key */
  constructor(view, store, key) {
    this.view = view;
    this.store = store;
    this.key = key;
    this.#history = new History(key, null, 0n);
    this.#versions = new VersionList((version) => this.#select(version), () => view.run(() => this.#loadOlder()), view.signal);
    this.#countdown = countdown(view.signal);
    view.setTitle(show(key));
    view.shortcuts.set('e', () => session.changesAllowed && this.#edit()).set('u', () => undoButton()?.click());
    fill(this.#reading, this.#viewer.element, store.api === 'v3' && this.#versions.element);
    const title = path(key, SLASH, (prefix) => addressIn('keys', store, {prefix: show(prefix)}));
    const follow = store.api === 'v2' ? button('Refresh', () => this.#reload())
      : !store.at && h('a', {class: 'button', href: addressIn('watch', store, {prefix: show(key)})}, 'Watch');
    const undo = store.api === 'v3' && !store.at && undoNotice(({subject, isPrefix}) => !isPrefix && subject === showEnd(key), (result) => {
      fill(this.#result, result);
      this.#result.focus();
      this.#reload();
    }, view.signal);
    fill(view.root, heading([title, store.api === 'v2' && [' ', badge('plain', 'v2')]], follow, this.#editButton, this.#deleteButton),
      this.#moment, this.#result, undo, this.#connection, this.#summary, this.#editing, this.#reading);
  }

  async load() {
    const {view, store, key} = this;
    const [{entry, revision}, {writable}] = await Promise.all([store.read(key, view.signal), store.access()]);
    const {at} = store;
    if (at) {
      this.#past = await readAt(key, at.revision, view.signal).catch((error) => {
        fill(this.#moment, backToNow('key', view.params));
        throw explainGone(error, at.revision);
      });
      fill(this.#moment, pastNotice(at, 'key', view.params));
    }
    this.#loaded.abort();
    this.#loaded = new AbortController();
    const signal = AbortSignal.any([view.signal, this.#loaded.signal]);
    this.#isWritable = contains(writable, key);
    this.#history = new History(key, entry, revision);
    this.#selected = this.#past ? {revision: this.#past.mod, entry: this.#past} : undefined;
    if (this.#past && entry) this.#viewer.compareWith(entry.mod, view.params.get('view') === 'difference');
    if (store.api === 'v2') {
      this.#history.end = 'complete';
      return this.#draw();
    }
    new Watch([keyRange(key)], revision + 1n, false, {
      onEvents: (events) => this.#onEvents(events),
      onGap: () => this.#reload(),
      onState: (problem) => {
        view.markStale(problem !== '');
        fill(this.#connection, problem && notice('warning', `${problem} The value may be out of date; reconnecting.`));
      },
    }).run(signal).catch((error) => view.refresh(() => Promise.reject(error)));
    await this.#loadOlder();
  }

  #reload() {
    return this.view.refresh(() => this.load());
  }

  async #remove() {
    fill(this.#result);
    if (this.#current && await removeKey(this.store, this.#current)) undoButton()?.focus();
    await this.#reload();
  }

  async #loadOlder() {
    const loading = this.#history.loadOlder(AbortSignal.any([this.view.signal, this.#loaded.signal]));
    this.#draw();
    await loading.finally(() => this.#draw());
  }

  /** @param {Version} version */
  #select(version) {
    this.#selected = version === this.#history.versions[0] && version.entry ? undefined : version;
    this.#draw();
  }

  /** @param {import('../keys/stream.js').WatchEvent[]} events */
  #onEvents(events) {
    for (const {type, kv} of events) this.#history.add({revision: BigInt(kv.mod_revision), entry: type ? null : entryOf(kv)});
    this.#editor?.noteChange();
    this.#timer ||= setTimeout(() => this.#draw(), DRAW_MS);
  }

  /** @returns {boolean} */
  #mayEdit() {
    const value = this.#current?.value;
    return this.#isWritable && !this.store.at && !this.#editor && !(value && (isEncrypted(value) || formatsOf(value)[0] === 'Kubernetes'));
  }

  #edit() {
    const entry = this.#current;
    if (!this.#mayEdit()) return;
    if (!entry) return void (location.hash = addressIn('key', this.store, {new: show(this.key)}));
    this.#editor = new Editor(this.store, this.key, entry, (key) => {
      bindEditor(this.view, this.#editor = undefined);
      fill(this.#editing);
      this.#draw();
      this.#editButton.focus();
      if (key) this.#reload();
    });
    fill(this.#editing, this.#editor.element);
    this.#draw();
    bindEditor(this.view, this.#editor);
  }

  #draw() {
    const {store} = this;
    const {versions} = this.#history;
    const current = this.#current = versions[0]?.entry ?? null;
    clearTimeout(this.#timer);
    this.#timer = 0;
    fill(this.#editButton, current ? 'Edit' : 'Create');
    this.#editButton.hidden = !this.#mayEdit();
    this.#deleteButton.hidden = !this.#isWritable || store.at !== undefined || !current || this.#editor !== undefined;

    const shown = store.at && !this.#past ? undefined : this.#selected ?? versions.find(({entry}) => entry) ?? versions[0];
    fill(this.#summary, store.at ? this.#summaryOfPast() : this.#summaryOfNewest());
    this.#reading.hidden = !shown || this.#editor !== undefined;
    if (!shown) return;
    const {entry} = shown;
    const restoreShown = () => entry && restore(store, entry, this.#current).then((done) => done && this.#reload());
    this.#viewer.show(shown, versions,
      this.#isWritable && entry && entry.mod !== current?.mod && button('Restore', restoreShown, {class: 'writes'}));
    this.#versions.draw(this.#history, shown);
  }

  /** @returns {HTMLElement} */
  #summaryOfPast() {
    const [past, current] = [this.#past, this.#current];
    const since = !current ? 'has been deleted' : current.mod === past?.mod ? 'has not changed' : 'has been written';
    return notice('plain', past ? `The key ${since} since then.` : 'The key did not exist then.');
  }

  /** @returns {import('../lib/dom.js').Child} */
  #summaryOfNewest() {
    const {versions: [newest], end} = this.#history;
    if (!newest) {
      const help = {'': 'Looking for earlier versions…', complete: 'Check the spelling, or browse its folder.', compacted: 'If it once existed, its versions have been compacted.'};
      return h('div', {class: 'card'}, empty('This key does not exist', help[end]));
    }
    const {entry} = newest;
    if (!entry) return notice('warning', `This key was deleted at revision ${newest.revision}.`);
    const unit = this.store.api === 'v3' ? 'revision' : 'index';
    /** @type {[string, import('../lib/dom.js').Child][]} */
    const version = entry.version ? [['Version', count(entry.version)]] : [];
    return h('div', {class: 'card key-facts'}, facts(...version, [`Modified at ${unit}`, String(entry.mod)],
      [`Created at ${unit}`, String(entry.created)], ['Size', size(entry.value.length)], ['Expires', this.#countdown(entry)]));
  }
}

/** @param {View} view */
export async function render(view) {
  const store = await openStore(view, 'key');
  const key = parse(view.params.get('key') ?? '');
  if (key.length) await new KeyScreen(view, store, key).load();
  else if (store.at) throw new Error('A key cannot be created at an earlier time.');
  else renderNew(view, store, parse(view.params.get('new') ?? ''));
}
