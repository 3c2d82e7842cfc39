// What a test file imports: test(), unit(), and helpers for pages. README.md has an example.

import assert from 'node:assert/strict';
import fs from 'node:fs';
import {createRequire} from 'node:module';
import {setTimeout as pause} from 'node:timers/promises';
import {isDeepStrictEqual} from 'node:util';

import {Cluster, DEADLINE_MS, PASSWORD, options} from './cluster.js';

export {assert};
export {PASSWORD, base64, prefixRange} from './cluster.js';

const require = createRequire(`${options.modules}/`);
const WIDE = {width: 1360, height: 850};
const NARROW = {width: 390, height: 760};
// Fewer processes exchange fewer messages. A page lives too briefly to repay V8 for optimizing and for collecting garbage.
const FLAGS = ['--no-proxy-server', '--disable-gpu', '--in-process-gpu', '--enable-features=NetworkServiceInProcess2,CDPScreenshotNewSurface',
  '--js-flags=--no-opt --single-threaded-gc --min-semi-space-size=32'];
// Chromium logs these for every response that is not 2xx and for every server that is down.
const NETWORK_NOISE = /^Failed to load resource|^WebSocket connection to /;

export const tests = [];

/** A test with the browser and the shared cluster. `run` gets a TestContext. */
export function test(name, run) {
  tests.push({name, run, needsCluster: true});
}

/** A test that needs no server. */
export function unit(name, run) {
  tests.push({name, run, needsCluster: false});
}

let browser;

export async function closeBrowser() {
  await browser?.close();
}

/** The page is still laid out for its viewport, but Chromium draws only the pixels of the window. */
async function shrinkWindow(page) {
  const session = await page.context().newCDPSession(page);
  const {windowId} = await session.send('Browser.getWindowForTarget');
  await session.send('Browser.setWindowBounds', {windowId, bounds: {width: 1, height: 1}});
  await session.detach();
}

/**
 * Reporting each request to Playwright takes a third of a page's load, so it begins only when a test routes or awaits requests.
 * Playwright has no public switch for this.
 */
async function reportRequestsOnDemand(page) {
  const session = page._connection.toImpl(page).delegate._mainFrameSession._client;
  let reporting;
  const report = () => reporting ??= session.send('Network.enable');
  const route = page.route.bind(page);
  page.route = (...args) => report().then(() => route(...args));
  page.on('newListener', (event) => /^(request|response)/.test(event) && report());
  await session.send('Network.disable');
}

export class TestContext {
  /** Page errors, console errors and CSP violations. */
  problems = [];
  pages = [];
  #clusters = [];

  constructor(cluster) {
    this.cluster = cluster;
  }

  /** A cluster for this test alone, with the options of Cluster.start(). */
  async startCluster(settings) {
    this.#clusters.push(await Cluster.start(settings));
    return this.#clusters.at(-1);
  }

  /** Opens a route in a page with its own storage, at a member or proxy, and logs in unless `user` is null. */
  async open(route, {at = this.cluster.proxy, user = 'root'} = {}) {
    browser ??= await require('playwright-core').chromium.launch({executablePath: options.chromium, args: FLAGS});
    const page = await browser.newPage({viewport: WIDE, ignoreHTTPSErrors: true, reducedMotion: 'reduce', locale: 'en-US'});
    this.pages.push(page);
    page.setDefaultTimeout(DEADLINE_MS);
    page.on('pageerror', (error) => this.problems.push(`page error: ${error.stack}`));
    page.on('console', (message) => {
      if (message.type() === 'error' && !NETWORK_NOISE.test(message.text())) this.problems.push(`console: ${message.text()}`);
    });
    await page.addInitScript(() => {
      document.addEventListener('pointerdown', () => window.isClickLost = true, true);
      document.addEventListener('click', ({target}) => window.isClickLost &&= target.closest('button') === null, true);
    });
    await shrinkWindow(page);
    await reportRequestsOnDemand(page);
    await page.goto(`${at.url}/console/${route}`);
    if (user) await login(page, user);
    return page;
  }

  /** Takes the options of Cluster.destroy(). */
  async close(settings) {
    for (const page of this.pages) await page.close();
    for (const cluster of this.#clusters) await cluster.destroy(settings);
    await this.cluster?.heal();
  }
}

/** Polls until `condition` returns a true value, and returns that value. */
export async function until(what, condition) {
  for (const deadline = Date.now() + DEADLINE_MS; Date.now() < deadline; await pause(25)) {
    const value = await condition();
    if (value) return value;
  }
  throw new Error(`not within ${DEADLINE_MS / 1000} s: ${typeof what === 'function' ? what() : what}`);
}

/** Polls until `read` returns a value that deeply equals `expected`. */
export async function untilEqual(read, expected) {
  let actual;
  await until(() => `${JSON.stringify(actual)} becomes ${JSON.stringify(expected)}`,
    async () => isDeepStrictEqual((actual = await read()), expected));
}

/**
 * Waits until a text or pattern is visible in a page or locator. Playwright would ignore the case of a text, and so find
 * "Live" in "short-lived", or "Saved" in "Unsaved".
 */
export function see(scope, text) {
  const pattern = typeof text === 'string' ? new RegExp(text.trim().replace(/[\\^$.*+?()[\]{}|]/g, '\\$&').replace(/\s+/g, '\\s+')) : text;
  return scope.getByText(pattern).filter({visible: true}).first().waitFor();
}

/**
 * Clicks the button with exactly this name, or with a name that matches a pattern. The click is repeated if it was lost
 * because a poll replaced or moved the button between mousedown and mouseup. A click that loads the page again has arrived.
 */
export async function press(scope, name) {
  const target = scope.getByRole('button', {name, exact: true});
  await until(`a click reaches ${name}`, async () => {
    await target.click();
    return target.page().evaluate(() => !window.isClickLost).catch((error) => {
      if (!error.message.includes('Execution context was destroyed')) throw error;
      return true;
    });
  });
}

/** Follows a route without loading the page again. The old screen is gone when it returns. */
export function go(page, route) {
  return page.evaluate((hash) => new Promise((resolve) => {
    const before = location.hash;
    location.hash = hash;
    if (location.hash === before) resolve();
    else addEventListener('hashchange', () => resolve(), {once: true});
  }), route);
}

export async function login(page, user, password = PASSWORD) {
  const form = page.locator('form', {has: page.getByRole('button', {name: 'Log in', exact: true})});
  await form.getByLabel('User', {exact: true}).fill(user);
  await form.getByLabel('Password').fill(password);
  await press(form, 'Log in');
  await form.waitFor({state: 'hidden'});
}

export function allowChanges(page) {
  return press(page, 'Allow changes');
}

/** Fails on any WCAG AA violation in the light or the dark theme. */
export async function checkAccessibility(page) {
  if (!(await page.evaluate(() => 'axe' in window))) await page.evaluate(fs.readFileSync(require.resolve('axe-core/axe.min.js'), 'utf8'));
  // Only colors differ between the themes.
  const rules = {dark: ['color-contrast', 'link-in-text-block'], light: ['wcag2a', 'wcag2aa', 'wcag21a', 'wcag21aa', 'wcag22aa']};
  for (const [colorScheme, runOnly] of Object.entries(rules)) {
    await page.emulateMedia({colorScheme});
    const found = await page.evaluate(async (only) => {
      const {violations} = await window.axe.run({runOnly: only, preload: false, resultTypes: ['violations']});
      return violations.flatMap(({id, nodes}) => nodes.slice(0, 3).map((node) => `${id}: ${node.html}: ${node.failureSummary}`));
    }, runOnly);
    assert.deepEqual(found, [], `${colorScheme} theme of ${page.url()}:\n${found.join('\n')}`);
  }
}

/** With `--with screenshots=DIR`, writes NAME-{light,dark,narrow}.png. Always fails if the narrow page scrolls sideways. */
export async function screenshots(page, name) {
  const shoot = async (variant, colorScheme) => {
    if (!options.screenshots) return;
    await page.emulateMedia({colorScheme});
    // Hiding the caret would inject a style sheet, which the CSP refuses.
    await page.screenshot({path: `${options.screenshots}/${name}-${variant}.png`, caret: 'initial'});
  };
  await shoot('dark', 'dark');
  await shoot('light', 'light');
  await page.setViewportSize(NARROW);
  await shoot('narrow', 'light');
  const excess = await page.evaluate(() => document.documentElement.scrollWidth - innerWidth);
  await page.setViewportSize(WIDE);
  await shrinkWindow(page);
  assert.ok(excess <= 0, `${name} is ${excess} px wider than a phone`);
}

/** Both of the above: call it once for each state of a screen. */
export async function inspect(page, name) {
  await screenshots(page, name);
  await checkAccessibility(page);
}
