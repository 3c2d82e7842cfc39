// The card that shows one version of a key: its value in a format, or its changes since another version.
import {compare, decode, show} from '../lib/bytes.js';
import {badge, button, card, fill, h, select} from '../lib/dom.js';
import {download, fileNameOf} from './download.js';
import {formatsOf, isEncrypted} from './formats.js';
import {diffView, valueView} from './value.js';

/** @typedef {import('./history.js').Version} Version */

const EMPTY = new Uint8Array();

export class Viewer {
  element = h('div');
  /** The user's choices. They hold for as long as they fit the version that is shown. */
  #showsChanges = false;
  #format = '';
  #base = '';
  /** What the card shows. It is not drawn again for the same, so that scrolling and selected text stay. */
  #drawn = '';
  /** @type {Uint8Array} */
  #drawnValue = EMPTY;
  #redraw = () => {};

  /** @param {bigint} revision @param {boolean} showsChanges */
  compareWith(revision, showsChanges) {
    this.#base = String(revision);
    this.#showsChanges = showsChanges;
  }

  /** @param {Version} version @param {Version[]} versions newest first @param {import('../lib/dom.js').Child} actions */
  show(version, versions, actions) {
    this.#redraw = () => this.show(version, versions, actions);
    const value = version.entry?.value ?? EMPTY;
    const others = versions.filter(({revision}) => revision !== version.revision);
    const base = others.find(({revision}) => String(revision) === this.#base) ??
      others.find(({revision}) => revision < version.revision) ?? others.at(-1);
    const showsChanges = base !== undefined && (this.#showsChanges || !version.entry);
    const isCurrent = version.revision === versions[0].revision;
    const state = [version.revision, isCurrent, base?.revision, showsChanges, showsChanges && others.length, this.#format].join();
    if (state === this.#drawn && compare(value, this.#drawnValue) === 0) return;
    this.#drawn = state;
    this.#drawnValue = value;

    /** @param {string} text @param {boolean} isChanges */
    const tab = (text, isChanges) => button(text, () => {
      this.#showsChanges = isChanges;
      this.#redraw();
    }, {'aria-pressed': String(isChanges === showsChanges)});
    const title = isCurrent && version.entry ? 'Current value' : `Revision ${version.revision}`;
    const tabs = base && version.entry && h('span', {class: 'segments'}, tab('Value', false), tab('Changes', true));
    const {controls, body} = showsChanges ? this.#changes(version, base, others) : this.#value(version, value);
    fill(this.element, card(title, [controls, tabs, actions].flat(2), body));
  }

  /** @param {Version} version @param {Version} base @param {Version[]} others */
  #changes(version, base, others) {
    const choice = select(others.map(({revision, entry}) => [String(revision), `Compared with ${revision}${entry ? '' : ' (deleted)'}`]), {
      'aria-label': 'Compare with revision',
      onchange: () => {
        this.#base = choice.value;
        this.#redraw();
      },
    });
    choice.value = String(base.revision);
    const [older, newer] = base.revision < version.revision ? [base, version] : [version, base];
    return {controls: [choice], body: [diffView(older.entry?.value ?? EMPTY, newer.entry?.value ?? EMPTY)]};
  }

  /** @param {Version} version @param {Uint8Array} value */
  #value({entry}, value) {
    if (!entry) return {controls: [], body: [h('p', {class: 'code-note'}, 'The key was deleted.')]};
    const formats = formatsOf(value);
    const format = formats.find((candidate) => candidate === this.#format) ?? formats[0];
    const choice = select(formats.map((name) => [name, name]), {
      'aria-label': 'Format',
      onchange: () => {
        this.#format = choice.value;
        this.#redraw();
      },
    });
    choice.value = format;
    const text = (formats[0] !== 'Kubernetes' && decode(value)) || '';
    const note = isEncrypted(value) ? `The Kubernetes API server has encrypted this object (${show(value.subarray(0, 64)).split(':')[2]}). Read and change it with kubectl.`
      : formats[0] === 'Kubernetes' && 'This is a Kubernetes object. Change it with kubectl.';
    return {
      controls: [
        text.startsWith('\ufeff') && badge('plain', 'BOM'), text.includes('\r\n') && badge('plain', 'CRLF'),
        button('Download', () => download(fileNameOf(entry.key), [value], 'application/octet-stream'), {class: 'quiet'}), choice,
      ],
      body: [valueView(value, format), note && h('p', {class: 'code-note'}, note)],
    };
  }
}
