// Steps on the Keys screen that several test files take.

import fs from 'node:fs';

import {press, see} from './harness.js';

export const numbered = (prefix, count) => Array.from({length: count}, (_, i) => [`${prefix}${String(i).padStart(5, '0')}`, `value ${i}`]);
export const names = (page) => page.locator('.grid-body .cell-key').allTextContents();
export const row = (page, name) => page.locator('.grid-body [role=row]', {has: page.getByText(name, {exact: true})});
export const modal = (page) => page.locator('dialog[open]');

/** Holds the page's `nth` request to `path` whose body matches. Resolves, once it is held, to a function that releases it. */
export async function hold(page, path, pattern, nth = 1) {
  let seen = 0, onHeld;
  const held = new Promise((resolve) => onHeld = resolve);
  await page.route(`**/console/v3/${path}`, (route) =>
    pattern.test(route.request().postData()) && ++seen === nth ? onHeld(() => route.continue()) : route.fallback());
  return () => held;
}

export async function exportFile(page, format) {
  await press(page, 'Export');
  await modal(page).getByLabel('Format').selectOption(format);
  const [download] = await Promise.all([page.waitForEvent('download'), press(modal(page), 'Export')]);
  return fs.readFileSync(await download.path(), 'utf8');
}

export async function compareFile(page, text) {
  await press(page, 'Import');
  await modal(page).getByLabel('JSON export').setInputFiles({name: 'keys.json', mimeType: 'application/json', buffer: Buffer.from(text)});
  await press(page, 'Compare');
}

export async function confirmDeletion(page, prefix, keys) {
  await press(page, 'Delete prefix');
  await see(page, `Delete ${keys} keys with the prefix ${prefix}?`);
  await page.getByLabel(`Type ${prefix} to confirm`).fill(prefix);
}
