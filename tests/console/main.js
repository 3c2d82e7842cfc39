// Runs the tests of one *.test.js, one after the other. servers.py starts it.

import {basename} from 'node:path';
import {pathToFileURL} from 'node:url';

import {PASSWORD, options} from './cluster.js';
import {TestContext, closeBrowser, tests} from './harness.js';
import {seeding} from './random.js';
import {startSeededCluster} from './seed.js';

const TEST_DEADLINE_MS = 300_000;

async function serve() {
  const cluster = await startSeededCluster();
  for (const {name, url} of [cluster.proxy, ...cluster.members]) console.log(`${name}\t${url}/console/`);
  console.log(`Log in as root, alice or viewer with the password "${PASSWORD}". The CA is ${options.ca}. Ctrl+C stops the cluster.`);
}

/** Returns the reasons for which the test failed. */
async function runTest({name, run}, context) {
  const failures = [];
  const record = (error) => failures.push(error.stack);
  const deadline = new Promise((_, reject) => setTimeout(() => reject(new Error('the test did not end')), TEST_DEADLINE_MS));
  await Promise.race([(async () => run(context))(), deadline]).catch(record);
  failures.push(...context.problems);
  for (const [i, page] of failures.length ? context.pages.entries() : []) {
    const path = `${options.failures}/${basename(options.script, '.test.js')}-${name}-${i + 1}.png`;
    await page.screenshot({path, caret: 'initial', timeout: 5000}).then(() => failures.push(`screenshot: ${path}`), () => {});
  }
  await context.close({keep: failures.length > 0}).catch(record);
  return failures;
}

/** A search is repeated with each further seed, until one fails. */
async function runSeeds(test, cluster) {
  for (const seed of options.seeds ?? [1]) {
    Object.assign(seeding, {seed, isUsed: false});
    const failures = await runTest(test, new TestContext(test.needsCluster ? cluster : undefined));
    if (failures.length || !seeding.isUsed) return failures;
  }
  return [];
}

async function runAll() {
  await import(pathToFileURL(options.script));
  let cluster;
  let hasFailed = false;
  for (const test of tests.filter(({name}) => !options.parts || options.parts.includes(name))) {
    if (test.needsCluster) cluster ??= await startSeededCluster();
    const started = Date.now();
    const failures = await runSeeds(test, cluster);
    console.log(`${failures.length ? 'FAIL' : 'ok  '} ${test.name} (${((Date.now() - started) / 1000).toFixed(1)} s)`);
    for (const failure of failures) console.log(failure.replace(/^/gm, '    '));
    hasFailed ||= failures.length > 0;
  }
  await closeBrowser();
  await cluster?.destroy({keep: hasFailed});
  process.exit(0); // The runner takes the results from the lines.
}

await (options.serve ? serve() : runAll());
