// Edits a value, or creates a key. A save applies only to the version that the user has seen; otherwise it shows the conflict.
import {compare, parse, show} from '../lib/bytes.js';
import {announce, badge, button, card, field, fill, h, input, messageOf, notice, select} from '../lib/dom.js';
import {MODES, bestDraft, fromDraft, toDraft} from './draft.js';
import {expires, expiryControls} from './expiry.js';
import {formatsOf} from './formats.js';
import {reindent, syntaxError} from './json.js';
import {diffView, valueView} from './value.js';

/** @typedef {import('./store.js').Entry} Entry */

const EMPTY = new Uint8Array();
const CHECK_DELAY_MS = 300;

/** @param {Entry | null} opened @param {Entry | null} theirs @returns {string} what "Save mine" does to the key's expiry */
function expiryRemark(opened, theirs) {
  if (!expires(opened)) return expires(theirs) ? ' Their version expires. Yours expires only if you choose that below.' : '';
  if (!expires(theirs)) return ' The lease or TTL is gone. Your version expires only if you choose a new one below.';
  return theirs?.lease === opened?.lease ? '' : ' The key now has another lease, which "Keep the lease" keeps.';
}

export class Editor {
  #area = h('textarea', {
    'aria-label': 'Value', wrap: 'off', spellcheck: 'false', autocapitalize: 'off', autocomplete: 'off',
    oninput: () => this.#onInput(), onscroll: () => this.#drawGutter(),
  });
  #gutter = h('pre', {'aria-hidden': 'true'});
  #mode = select(MODES.map((mode) => [mode, mode]), {'aria-label': 'Edit as', onchange: () => this.#attempt(() => this.#switchMode())});
  #traits = h('span', {class: 'actions'});
  #problem = h('div');
  #conflict = h('div', {class: 'stack'});
  #syntax = h('div', {role: 'status'});
  #timer = 0;
  #lines = 0;
  #isSaving = false;
  #draft;
  #name;
  #expiry;

  /**
   * @param {import('./store.js').Store} store @param {Uint8Array} key @param {Entry | null} opened null creates a key
   * @param {(key: Uint8Array | null) => void} onClose gets the key, or null after Cancel
   */
  constructor(store, key, opened, onClose) {
    this.store = store;
    this.opened = opened;
    this.onClose = onClose;
    this.#name = input({class: 'mono', value: show(key)});
    this.#expiry = expiryControls(store, opened);
    this.#draft = bestDraft(opened?.value ?? EMPTY);
    this.element = h('div', {class: 'stack'},
      !opened && field('Key', this.#name, 'Write other bytes as \\xNN, and a backslash as \\\\.'),
      store.api === 'v2' && this.#draft.text.includes('\ufffd') &&
        notice('warning', 'The v2 API returns bytes that are not UTF-8 as \ufffd. If you save a change, they are replaced by that character.'),
      this.#problem, this.#conflict,
      card(opened ? 'Edit value' : 'Value', [this.#traits, button('Format JSON', () => this.#attempt(() => this.#format())), this.#mode],
        h('div', {class: 'editor'}, this.#gutter, this.#area),
        h('div', {class: 'toolbar'}, this.#expiry.elements, h('div', {class: 'actions'},
          button('Cancel', () => this.cancel()), button(opened ? 'Save' : 'Create', () => this.save(), {class: 'primary'})))),
      this.#syntax);
    this.#showDraft();
  }

  focus() {
    const target = this.opened ? this.#area : this.#name;
    const at = this.opened ? 0 : target.value.length;
    target.setSelectionRange(at, at);
    target.focus();
  }

  /** @returns {boolean} */
  isChanged() {
    try {
      return compare(this.#value(), this.opened?.value ?? EMPTY) !== 0;
    } catch {
      return true;
    }
  }

  cancel() {
    this.#discard(null);
  }

  /** @param {Uint8Array | null} key for `onClose` */
  #discard(key) {
    if (!this.#isSaving && (!this.isChanged() || confirm('Discard your unsaved changes?'))) this.onClose(key);
  }

  /** Warns of a conflict before the user saves. */
  noteChange() {
    if (this.#isSaving || this.#conflict.childElementCount) return;
    fill(this.#conflict, notice('warning', 'Another client has changed this key. Save will show both changes before anything is written.'));
  }

  /** @param {Entry | null} expected the version that the user has agreed to replace */
  async save(expected = this.opened) {
    if (this.#isSaving) return;
    this.#isSaving = this.#area.readOnly = true;
    await this.#attempt(async () => {
      const [key, value, expiry] = [this.#key(), this.#value(), this.#expiry.read()];
      if (!key.length) throw new Error('Enter a key.');
      // The user may have typed another key since the conflict was shown.
      if (expected && !this.opened && compare(expected.key, key) !== 0) expected = null;
      const keepsExpiry = expiry === 'keep' || (expiry === 'none' && !expires(expected));
      if (expected && keepsExpiry && compare(value, expected.value) === 0) {
        announce('The value is unchanged. Nothing was written.');
      } else if (await this.store.writeAll([{key, value, expected}], expiry)) {
        announce(`Saved ${show(key)}.`);
      } else {
        return this.#showConflict(value, (await this.store.read(key)).entry);
      }
      this.onClose(key);
    });
    this.#isSaving = this.#area.readOnly = false;
  }

  #key() {
    return this.opened?.key ?? parse(this.#name.value);
  }

  #value() {
    return fromDraft({...this.#draft, text: this.#area.value});
  }

  /** @param {() => unknown} task its error is shown above the text */
  async #attempt(task) {
    fill(this.#problem);
    try {
      await task();
    } catch (error) {
      fill(this.#problem, notice('failure', messageOf(error)));
    }
  }

  /** @param {Uint8Array} mine @param {Entry | null} theirs */
  #showConflict(mine, theirs) {
    const {opened} = this;
    const key = this.#key();
    const what = !opened ? 'already exists' : theirs ? 'was changed since you opened it' : 'was deleted since you opened it';
    /** @param {Uint8Array} value */
    const plain = (value) => valueView(value, formatsOf(value)[0]);
    /** @param {Uint8Array} value @param {string} label */
    const changes = (value, label) => opened ? diffView(opened.value, value, label) : plain(value);
    /** @param {Entry | null} entry */
    const revision = (entry) => entry && h('small', {}, `${this.store.api === 'v3' ? 'revision' : 'index'} ${entry.mod}`);
    fill(this.#conflict,
      h('div', {class: 'notice warning', role: 'alert'}, h('span', {}, `${show(key)} ${what}. Nothing was written.${expiryRemark(opened, theirs)}`),
        h('span', {class: 'actions'}, button('Take theirs', () => this.#discard(key)), button('Save mine', () => this.save(theirs)))),
      h('div', {class: 'conflict'},
        card('Yours', null, changes(mine, 'Your changes')),
        card('Theirs', revision(theirs), theirs ? changes(theirs.value, 'Their changes') : h('p', {class: 'code-note'}, 'The key was deleted.')),
        opened && card('What you opened', revision(opened), plain(opened.value))));
    this.#conflict.scrollIntoView({block: 'nearest'});
  }

  #switchMode() {
    const mode = MODES[this.#mode.selectedIndex];
    this.#mode.value = this.#draft.mode;
    const draft = toDraft(this.#value(), mode);
    if (!draft) throw new Error('Plain text would change this value: it has control characters, mixed line endings or bytes that are not UTF-8.');
    this.#draft = draft;
    this.#showDraft();
  }

  #format() {
    const error = this.#draft.mode === 'Text' ? syntaxError(this.#area.value) : 'it is not being edited as text';
    if (error) throw new Error(`The value cannot be formatted as JSON: ${error}`);
    this.#area.value = reindent(this.#area.value);
    this.#onInput();
  }

  #showDraft() {
    const {mode, text, crlf, bom} = this.#draft;
    this.#mode.value = mode;
    this.#area.value = text;
    fill(this.#traits, bom && badge('plain', 'BOM'), crlf && badge('plain', 'CRLF'));
    this.#onInput();
  }

  #onInput() {
    this.#drawGutter();
    clearTimeout(this.#timer);
    this.#timer = setTimeout(() => {
      const error = this.#draft.mode === 'Text' && /^\s*[{[]/.test(this.#area.value) && syntaxError(this.#area.value);
      fill(this.#syntax, error && notice('warning', `This is not valid JSON: ${error}. You can still save it.`));
    }, CHECK_DELAY_MS);
  }

  #drawGutter() {
    const lines = this.#area.value.split('\n').length;
    if (lines !== this.#lines) fill(this.#gutter, Array.from({length: lines}, (_, i) => i + 1).join('\n'));
    this.#lines = lines;
    this.#gutter.scrollTop = this.#area.scrollTop;
  }
}
