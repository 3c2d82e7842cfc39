// The Keys screen: the keys with a prefix as a tree or a list, now or at an earlier time, and the operations on them.
import {parse, show, showName} from '../lib/bytes.js';
import {announce, button, empty, field, fill, h, heading, input, isAbort, messageOf, notice, select} from '../lib/dom.js';
import {session} from '../lib/session.js';
import {count, plural} from '../lib/units.js';
import {Browser} from '../keys/browser.js';
import {ChangedKeys} from '../keys/changed.js';
import {deletions} from '../keys/deletions.js';
import {countsText} from '../keys/difference.js';
import {exportKeys} from '../keys/export.js';
import {importKeys} from '../keys/import.js';
import {addressIn, foldersOf, path} from '../keys/links.js';
import {isCompacted, isGoneForGood, restartIfCompacted} from '../keys/listing.js';
import {backToNow, openStore, pastNotice} from '../keys/past.js';
import {progress, progressText} from '../keys/progress.js';
import {intersect, prefixRange} from '../keys/ranges.js';
import {removePrefix} from '../keys/remove.js';
import {restoreKeys} from '../keys/restore.js';
import {MAX_MATCHES, search} from '../keys/search.js';
import {UnknownTime, compactRevision, resolveMoment} from '../keys/times.js';
import {Tree} from '../keys/tree.js';
import {forgetUndone, undoButton, undoNotice} from '../keys/undo.js';
import {listAt} from '../keys/v3.js';
import {findDeletions, showRecentDeletions} from '../keys/vanished.js';

/** @typedef {import('../keys/browser.js').Place} Place */
/** @typedef {import('../keys/store.js').Listing} Listing */

const EMPTY = new Uint8Array();
const TYPING_MS = 200;
/** The API sorts by reading every key. */
const MAX_SORTED = 10000;
const PRESETS = ['1 minute ago', '5 minutes ago', '15 minutes ago', '1 hour ago', '6 hours ago', '1 day ago'];

/** Where the user was, for the way back from a key. @type {{hash: string, place: Place | undefined} | undefined} */
let lastVisit;
/** The result of a restore, for the screen that follows it. @type {HTMLElement | undefined} */
let carriedResult;

class KeysScreen {
  #prefixInput = input({class: 'mono', placeholder: 'All keys', oninput: () => this.#loadSoon()});
  #searchInput = input({class: 'mono', type: 'search', placeholder: 'Text, then Enter', oninput: () => this.#searchInput.value || this.#loadSoon()});
  #inValues = h('input', {type: 'checkbox', onchange: () => this.#searchInput.value && this.load()});
  #layout = select([['', 'Tree'], ['flat', 'Flat list'], ['recent', 'Newest first']], {onchange: () => this.load()});
  #separatorInput = input({class: 'mono short', placeholder: '/', oninput: () => this.#loadSoon()});
  #atInput = input({
    placeholder: 'Now, 5m, 13:55', size: 17, list: 'presets', title: 'A revision, 13:55, 2026-03-02 13:55 or 10m ago; then Enter',
    oninput: ({inputType = 'insertReplacementText'}) =>
      inputType === 'insertReplacementText' && PRESETS.includes(this.#atInput.value) && this.view.run(() => this.#travel()),
  });
  /** A phone shows the other filters only on request. @type {HTMLElement} */
  #moreButton = button('More', () => this.#showFilters(this.#moreButton.ariaExpanded !== 'true'), {class: 'more', 'aria-label': 'More filters'});
  #vanished = h('div', {class: 'vanished', role: 'status'});
  #past = h('div');
  #restoreButton = button('', () => this.#restore(), {class: 'writes primary', hidden: true});
  #newLink = h('a', {class: 'button writes primary', hidden: true}, 'New key');
  #importButton = button('Import', () => importKeys(this.store).then((result) => result && this.#finishWriting(result)), {class: 'writes', hidden: true});
  #deleteButton = button('', () => this.#removePrefix(), {class: 'writes danger', hidden: true});
  #exportButton = button('Export', () => exportKeys(this.store, this.#prefix), {hidden: true});
  #result = h('div', {role: 'status', tabindex: -1}, carriedResult);
  #status = h('div');
  #title = h('h2');
  #total = h('span', {class: 'muted', role: 'status'});
  #nothing = h('div', {}, h('p', {class: 'padded muted'}, 'Loading…'));
  #loading = new AbortController();
  #timer = 0;
  #hash = location.hash;
  /** What the table shows, which the inputs may be ahead of. @type {Uint8Array} */
  #prefix = EMPTY;
  #isSearch = false;
  #browser;

  /** @param {import('../lib/view.js').View} view @param {import('../keys/store.js').Store} store */
  constructor(view, store) {
    const {params} = this.view = view;
    this.store = store;
    const isV3 = store.api === 'v3';
    this.#prefixInput.value = params.get('prefix') ?? '';
    this.#searchInput.value = params.get('search') ?? '';
    this.#inValues.checked = params.has('values');
    this.#atInput.value = String(store.at?.revision ?? '');
    if (store.at) this.#layout.append(h('option', {value: 'difference'}, 'Difference to now'));
    this.#layout.value = params.get('view') ?? '';
    this.#separatorInput.value = params.get('separator') ?? '';
    this.#browser = new Browser(store, (prefix) => this.#addressOf(prefix), (error) => this.#onError(error), view.signal);
    const grid = this.#browser.grid.element;
    grid.hidden = true;
    carriedResult = undefined;
    this.#showFilters(params.has('search'));

    /** @param {string} api */
    const apiButton = (api) => button(api, () => location.hash = addressIn('keys', {api}, {}), {'aria-pressed': String(api === store.api)});
    fill(view.root,
      heading('Keys', this.#restoreButton, this.#newLink, this.#importButton, this.#exportButton, this.#deleteButton,
        !session.config.namespace && h('span', {class: 'segments', role: 'group', 'aria-label': 'API'}, apiButton('v3'), apiButton('v2'))),
      h('div', {class: 'toolbar filters', role: 'search', onkeydown: (event) => this.#onToolbarKey(event)},
        grows(field(isV3 ? 'Prefix' : 'Directory', this.#prefixInput)), isV3 && field('At time or revision', this.#atInput), this.#moreButton,
        grows(field('Search', this.#searchInput)), h('label', {class: 'check'}, this.#inValues, 'Also in values'),
        isV3 && [field('View', this.#layout), field('Separator', this.#separatorInput)],
        h('datalist', {id: 'presets'}, PRESETS.map((value) => h('option', {value})))),
      this.#past, this.#result, isV3 && undoNotice(() => !store.at, (result) => this.#finish(result), view.signal, true), this.#status,
      h('section', {class: 'card'},
        h('div', {class: 'heading'}, this.#title, h('div', {class: 'actions'}, this.#total,
          isV3 && button('Find deletions', () => findDeletions(parse(this.#prefixInput.value)), {class: 'quiet'}),
          button('Refresh', () => this.#refresh(), {class: 'quiet'}))),
        grid, this.#nothing, this.#vanished));
    view.root.classList.add('fills');
    view.shortcuts.set('t', () => this.#atInput.select()).set('u', () => undoButton()?.click()).set('/', () => {
      this.#showFilters(true);
      this.#searchInput.select();
    }).set('n', () => session.changesAllowed && !this.#newLink.hidden && this.#newLink.click());
    view.signal.addEventListener('abort', () => {
      clearTimeout(this.#timer);
      lastVisit = {hash: this.#hash, place: this.#browser.place()};
    });
  }

  /** @param {Place} [place] @param {string} [remark] */
  load(place, remark) {
    clearTimeout(this.#timer);
    this.#loading.abort();
    this.#loading = new AbortController();
    const signal = AbortSignal.any([this.view.signal, this.#loading.signal]);
    if (signal.aborted) return;
    const typed = this.#prefixInput.value;
    const prefix = parse(this.store.api === 'v2' && typed ? `/${typed}/`.replace(/\/+/g, '/') : typed);
    const needle = parse(this.#searchInput.value);
    this.#hash = this.#addressOf(prefix, {search: show(needle), values: needle.length && this.#inValues.checked ? '1' : ''});
    this.view.replaceAddress(this.#hash);
    const isDifference = this.#layout.value === 'difference' && !needle.length;
    const compare = !isDifference && h('a', {class: 'button', href: this.#addressOf(prefix, {view: 'difference'})}, 'Difference to now');
    const params = new URLSearchParams(this.#hash.split('?')[1]);
    if (this.store.at) fill(this.#past, pastNotice(this.store.at, 'keys', params, compare));
    fill(this.#vanished);
    return this.view.refresh(() => restartIfCompacted(async (isRestart) => {
      fill(this.#status, (remark || isRestart) && notice('info', remark ?? 'The history was compacted, so the keys were read again at a newer revision.'));
      if (needle.length) await this.#search(prefix, needle, signal);
      else if (isDifference) await this.#compare(prefix, place, signal);
      else await this.#browse(prefix, place, signal);
      // A restore to a moment in the middle of a deletion leaves keys missing, so its result is shown with them.
      if (this.store.api === 'v3' && !needle.length && (!this.store.at || this.#result.firstChild)) showRecentDeletions(this.#vanished, prefix, signal);
    }).catch((error) => {
      if (this.store.at && isGoneForGood(error)) this.#showGone(params);
      throw error;
    })).then((succeeded) => succeeded || signal.aborted || !this.#browser.grid.element.hidden || fill(this.#nothing));
  }

  /** Nothing may look as if the revision could be read. @param {URLSearchParams} params */
  #showGone(params) {
    fill(this.#past, backToNow('keys', params));
    fill(this.#total);
    for (const element of [this.#browser.grid.element, this.#restoreButton, this.#exportButton]) element.hidden = true;
  }

  /** @param {boolean} all */
  #showFilters(all) {
    this.#moreButton.ariaExpanded = String(all);
  }

  /** A time that is refused leaves the screen as it is. */
  async #travel() {
    const text = this.#atInput.value.trim();
    const params = {...Object.fromEntries(new URLSearchParams(this.#hash.split('?')[1])), prefix: this.#prefixInput.value, at: ''};
    let at;
    try {
      if (!/^(?:now)?$/i.test(text)) at = await resolveMoment(text, this.view.signal);
    } catch (error) {
      if (!(error instanceof UnknownTime)) throw error;
      const href = addressIn('keys', {api: 'v3', at: {revision: error.oldestRevision}}, params);
      return fill(this.#status, notice('failure', h('span', {}, error.message), h('a', {href}, `Oldest keys, at revision ${error.oldestRevision}`)));
    }
    this.#atInput.value = String(at?.revision ?? '');
    const hash = addressIn('keys', {api: 'v3', at}, params);
    if (hash !== this.#hash) return location.hash = hash;
    if (at) this.store.at = at;
    return this.#refresh();
  }

  #refresh() {
    return this.load(this.#browser.place());
  }

  #loadSoon() {
    clearTimeout(this.#timer);
    this.#timer = setTimeout(() => this.load(), TYPING_MS);
  }

  /** @param {KeyboardEvent} event */
  #onToolbarKey({key, target}) {
    if (!(target instanceof HTMLInputElement)) return;
    if (key === 'Enter' && target === this.#atInput) this.view.run(() => this.#travel());
    else if (key === 'Enter') this.load();
    if (key === 'ArrowDown' && target !== this.#atInput) this.#browser.grid.element.focus();
  }

  /** A read for scrolling has failed. @param {unknown} error */
  #onError(error) {
    if (isAbort(error)) return;
    if (isCompacted(error) && !this.#isSearch) this.load(this.#browser.place(), 'The revision of this list was compacted, so the list was read again.');
    else fill(this.#result, notice('failure', h('span', {}, messageOf(error)), button('Read again', () => this.#finish(null))));
  }

  /** @param {Uint8Array} prefix @param {Record<string, string>} [more] @returns {string} */
  #addressOf(prefix, more) {
    return addressIn('keys', this.store, {prefix: show(prefix), view: this.#layout.value, separator: this.#separatorInput.value, ...more});
  }

  #separator() {
    return parse(this.#separatorInput.value || '/');
  }

  /** @param {import('../keys/tree.js').Levels} listing @param {Uint8Array} prefix @param {boolean} isFlat @returns {Tree} */
  #treeOf(listing, prefix, isFlat) {
    return new Tree(listing, prefix, isFlat ? EMPTY : this.#separator(), foldersOf(prefix, this.#separator()).at(-1)?.length ?? 0);
  }

  /** @param {Uint8Array} prefix @param {Place | undefined} place @param {AbortSignal} signal */
  async #browse(prefix, place, signal) {
    const listing = await this.store.list(prefix, 'browse', signal);
    const layout = this.store.api === 'v3' ? this.#layout.value : '';
    const tree = this.#treeOf(listing, prefix, layout !== '');
    const isTooLarge = layout === 'recent' && (listing.count ?? 0) > MAX_SORTED;
    if (layout === 'recent') {
      const entries = [];
      if (!isTooLarge) for await (const page of listing.pages(false)) entries.push(...page);
      tree.root.cursor = null;
      tree.append(tree.root, entries.sort((a, b) => Number(b.mod - a.mod)).map((entry) => ({key: entry.key, entry})));
    } else {
      await tree.restore(place?.shape ?? new Map());
    }
    const {readable} = await this.#drawFrame(prefix, listing, false, signal);
    this.#showOr(!tree.root.children?.length && (
      isTooLarge ? empty('Too many keys to sort', `Choose a prefix with at most ${plural(MAX_SORTED, 'key')}.`)
      : !intersect(readable, [prefixRange(prefix)]).length ? empty('No permission', `The roles of ${showName(session.user)} permit no reads here.`)
      : this.store.at ? empty('No keys at that time', 'Choose another time or prefix.')
      : prefix.length ? empty('No keys with this prefix', 'To find text in the middle of keys, use Search.')
      : empty('No keys yet', `Allow changes and select New key, or run conclavectl ${this.store.api === 'v3' ? 'put' : 'set'} /hello world.`)));
    this.#browser.show(tree, EMPTY, place);
    this.#browser.grid.offerFocus();
  }

  /** @param {Uint8Array} prefix @param {Place | undefined} place @param {AbortSignal} signal */
  async #compare(prefix, place, signal) {
    const [past, present] = await Promise.all([this.store.at?.revision ?? 0n, 0n].map((revision) => listAt(prefix, 'readable', revision, signal)));
    const changed = new ChangedKeys(past, present, (done, total) => fill(this.#status, notice('info', progress('Compared', done, total))));
    const tree = this.#treeOf(changed, prefix, false);
    await tree.restore(place?.shape ?? new Map()).finally(() => signal.aborted || fill(this.#status));
    await this.#drawFrame(prefix, past, false, signal);
    const text = changed.totals && countsText(changed.totals);
    fill(this.#total, text && `${text} between revisions ${past.revision} and ${present.revision}`);
    this.#showOr(!text && empty('No difference', 'The keys that you may read have the same values now.'));
    this.#browser.show(tree, EMPTY, place);
    this.#browser.grid.offerFocus();
  }

  /** @param {Uint8Array} prefix @param {Uint8Array} needle @param {AbortSignal} signal */
  async #search(prefix, needle, signal) {
    const listing = await this.store.list(prefix, 'scan', signal);
    const tree = this.#treeOf(listing, prefix, true);
    const total = listing.count ?? 0;
    let isStopped = false, state = {matches: 0, searched: 0};
    const bar = h('span', {class: 'actions grows'}, progress('Searched', 0, total));
    tree.root.cursor = null;
    await this.#drawFrame(prefix, listing, true, signal);
    this.#showOr(null);
    this.#browser.show(tree, needle);
    const remarks = [...this.#status.children];
    fill(this.#status, remarks, notice('info', bar, button('Stop', () => isStopped = true)));
    try {
      for await (const {found, ...totals} of search(listing, needle, this.#inValues.checked)) {
        state = totals;
        // Values are read again for the rows in view, so that ten thousand matches do not hold theirs.
        tree.append(tree.root, found.map((entry) => ({key: entry.key, entry: this.store.api === 'v3' ? {...entry, value: EMPTY} : entry})));
        if (found.length) this.#browser.update();
        fill(bar, progress('Searched', state.searched, total));
        if (isStopped) break;
      }
    } finally {
      const {matches, searched} = state;
      const text = `${progressText('Searched', searched, total)}: ${count(matches)} ${matches === 1 ? 'match' : 'matches'}.`;
      if (!signal.aborted) {
        fill(this.#status, remarks, h('div', {class: `notice ${searched < total ? 'warning' : 'plain'}`, role: 'status'},
          text, searched < total && ' The search was stopped.', matches > MAX_MATCHES && ` The first ${count(MAX_MATCHES)} are listed.`));
      }
    }
    if (!state.matches) this.#showOr(empty('No matches', this.#inValues.checked ? 'Keys and values were searched.' : 'Only keys were searched, not their values.'));
  }

  /** @param {HTMLElement | false | null} replacement for the table */
  #showOr(replacement) {
    this.#browser.grid.element.hidden = Boolean(replacement);
    fill(this.#nothing, replacement);
  }

  /** @param {Uint8Array} prefix @param {Pick<Listing, 'count' | 'revision'>} listing @param {boolean} isSearch @param {AbortSignal} signal */
  async #drawFrame(prefix, listing, isSearch, signal) {
    const {store} = this;
    const access = await store.access();
    signal.throwIfAborted();
    this.#prefix = prefix;
    this.#isSearch = isSearch;
    const all = session.isRoot || store.api === 'v2' ? 'All keys' : 'Your keys';
    this.view.setTitle(show(prefix) || 'Keys');
    fill(this.#title, prefix.length ? [h('a', {href: this.#addressOf(EMPTY)}, all), path(prefix, this.#separator(), (folder) => this.#addressOf(folder))] : all);
    fill(this.#total, store.api === 'v2' ? `Index ${listing.revision}`
      : listing.revision > 0n && `${plural(listing.count, 'key')} at revision ${listing.revision}`);
    const mayWrite = intersect(access.writable, [prefixRange(prefix)]).length > 0;
    this.#newLink.href = addressIn('key', store, {new: show(prefix)});
    const isPast = store.at !== undefined;
    this.#newLink.hidden = isPast || !mayWrite;
    this.#importButton.hidden = isPast || !access.writable.length;
    // Next to search results, these would seem to apply only to the matches.
    this.#exportButton.hidden = isSearch || listing.count === 0;
    this.#deleteButton.hidden = this.#exportButton.hidden || isPast || !mayWrite;
    this.#restoreButton.hidden = isSearch || !isPast || !mayWrite;
    fill(this.#restoreButton, prefix.length ? 'Restore prefix' : 'Restore all');
    fill(this.#deleteButton, prefix.length ? 'Delete prefix' : 'Delete all');
    return access;
  }

  #removePrefix() {
    const prefix = this.#prefix;
    // The view's signal would end the deletion when the user goes back in the browser. Only its dialog stops it.
    return this.view.run(async () => {
      const listing = await this.store.list(prefix, 'delete', new AbortController().signal);
      if (this.view.signal.aborted) return;
      const previous = deletions.at(-1);
      removePrefix(this.store, prefix, listing).then((result) => {
        if (deletions.at(-1) !== previous) undoButton()?.focus();
        this.#finish(result);
      });
    });
  }

  async #restore() {
    const [prefix, revision] = [this.#prefix, this.store.at?.revision ?? 0n];
    const outcome = await restoreKeys({
      id: `revision ${revision} ${show(prefix)}`, title: `Restore ${show(prefix) || 'all keys'} to revision ${revision}`, prefix,
      open: async (signal) => ({parts: [{listing: await listAt(prefix, 'readable', revision, signal)}]}),
    });
    if (outcome) await this.#finishWriting(outcome.result);
  }

  /** @param {HTMLElement} result of an import or a restore */
  #finishWriting(result) {
    forgetUndone(this.view.signal);
    return this.#finish(result);
  }

  /** @param {HTMLElement | null} result of an operation that has changed keys */
  async #finish(result) {
    const {store: {at}, view} = this;
    if (view.signal.aborted) announce(result?.textContent ?? '');
    fill(this.#result, result);
    if (result) this.#result.focus();
    // If the cluster does not respond, the refresh reports that.
    if (result && at && await compactRevision(view.signal).catch(() => 0n) > at.revision && view.isCurrent()) {
      carriedResult = result;
      return location.replace(addressIn('keys', {api: 'v3'}, {prefix: this.#prefixInput.value}));
    }
    return this.#refresh();
  }
}

/** @param {HTMLElement} element @returns {HTMLElement} */
function grows(element) {
  element.classList.add('grows');
  return element;
}

/** @param {import('../lib/view.js').View} view */
export async function render(view) {
  const place = lastVisit?.hash === location.hash ? lastVisit.place : undefined;
  const store = await openStore(view, 'keys');
  if (!view.signal.aborted) await new KeysScreen(view, store).load(place);
}
