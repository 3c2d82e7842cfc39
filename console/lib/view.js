// One visit to a screen: its element, its requests, timers and shortcuts. All of them end when the user leaves.
import {isDenied} from './api.js';
import {button, fill, h, isAbort, messageOf, notice} from './dom.js';
import {clock} from './units.js';

/** @param {Element} place @param {unknown} error @param {...import('./dom.js').Child} more */
function report(place, error, ...more) {
  if (!isAbort(error)) fill(place, notice('failure', h('span', {}, messageOf(error)), ...more));
}

export class View {
  #controller = new AbortController();
  #problem = h('div', {class: 'problem'});
  #pollProblem = h('div', {class: 'problem'});
  #pending = 0;
  #hash = location.hash;
  /** The screen fills this. */
  root = h('div', {class: 'screen'});
  element = h('div', {}, this.#problem, this.#pollProblem, this.root);
  /** Pass it to every read. */
  signal = this.#controller.signal;
  /** @type {Map<string, () => void>} by `KeyboardEvent.key`, such as "e", "/", "Escape" or "Ctrl+s" */
  shortcuts = new Map();
  /** A screen with an editor replaces this. Leaving then needs a confirmation. @type {() => boolean} */
  hasUnsavedText = () => false;

  /** @param {URLSearchParams} params from the address @param {(title: string) => void} setTitle */
  constructor(params, setTitle) {
    this.params = params;
    this.setTitle = setTitle;
  }

  close() {
    this.#controller.abort();
  }

  /** The address changes some time before `hashchange` closes the view. @returns {boolean} */
  isCurrent() {
    return !this.signal.aborted && location.hash === this.#hash;
  }

  /** Changes the address without drawing the screen again, unless the user is leaving. @param {string} hash */
  replaceAddress(hash) {
    if (!this.isCurrent()) return;
    history.replaceState(null, '', hash);
    this.#hash = location.hash;
  }

  /**
   * Runs a task behind the progress bar. An error appears above the old content, which stays.
   * @param {() => unknown} task @returns {Promise<boolean>} whether it succeeded
   */
  async run(task) {
    this.element.classList.toggle('loading', ++this.#pending > 0);
    fill(this.#problem);
    try {
      await task();
      return true;
    } catch (error) {
      report(this.#problem, error, button('Dismiss', () => fill(this.#problem)));
      return false;
    } finally {
      this.element.classList.toggle('loading', --this.#pending > 0);
    }
  }

  /** Greys the screen's data, and labels it as out of date. @param {boolean} isStale */
  markStale(isStale) {
    this.root.classList.toggle('stale', isStale);
  }

  /** Like `run`, for a task that reads the screen's data again. @param {() => unknown} task @returns {Promise<boolean>} */
  refresh(task) {
    return this.run(() => this.#read(task));
  }

  /** @param {() => unknown} task */
  async #read(task) {
    try {
      await task();
      this.markStale(false);
    } catch (error) {
      if (!isAbort(error)) this.markStale(true);
      throw error;
    }
  }

  /**
   * Runs a task now, and again `ms` after each run while the tab is visible. Runs never overlap.
   * After a refusal it runs only on request.
   * @param {number} ms @param {() => Promise<unknown>} task @returns {() => void} runs it again at once
   */
  poll(ms, task) {
    let timer = 0, isRunning = false, isDue = false, isRefused = false, succeededAt = '';
    const tick = async () => {
      clearTimeout(timer);
      isDue = isRunning;
      if (isRunning || this.signal.aborted || (document.hidden && succeededAt)) return;
      isRunning = true;
      isRefused = false;
      this.element.classList.toggle('loading', succeededAt === '');
      try {
        await this.#read(task);
        succeededAt = clock();
        fill(this.#pollProblem);
      } catch (error) {
        isRefused = isDenied(error);
        if (isRefused) report(this.#pollProblem, error, succeededAt && h('span', {}, `Showing the state of ${succeededAt}.`), button('Try again', tick));
        else report(this.#pollProblem, error, h('span', {}, succeededAt ? `Showing the state of ${succeededAt}; retrying.` : 'Retrying.'));
      }
      this.element.classList.remove('loading');
      isRunning = false;
      if (isDue || !isRefused) timer = setTimeout(tick, isDue ? 0 : ms);
    };
    document.addEventListener('visibilitychange', () => isRefused || tick(), {signal: this.signal});
    tick();
    return tick;
  }
}
