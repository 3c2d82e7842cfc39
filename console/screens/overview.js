// Overview: the cluster's health in one sentence, its members, the doctor's findings, and the last hour as plots.
import {ALARM_ADVICE} from '../lib/advice.js';
import {get} from '../lib/api.js';
import {parse, show, showName} from '../lib/bytes.js';
import {address, badge, button, card, empty, facts, fill, h, notice, table} from '../lib/dom.js';
import {Plots, plotTable} from '../lib/plot.js';
import {session} from '../lib/session.js';
import {memberRow, nameOf, readStatus} from '../lib/status.js';
import {compact, duration, latency, plural, size} from '../lib/units.js';

/** @typedef {import('../lib/status.js').Status} Status */
/** @typedef {{id: string, name?: string, times: number[], series: Record<string, (number | null)[]>}} Samples of one member */

const COLUMNS = ['Member', 'Role', 'State', '>Lag (entries)', '>Round trip', '>In use of quota', '>Disk free'];
const HOUR = 3600;
const TEXTS_SHOWN = 5;

/** @type {Record<string, string>} the screen on which a check's problem can be solved */
const SCREEN_OF_CHECK = {
  alarms: 'maintenance', quota: 'maintenance', backup: 'maintenance', compaction: 'maintenance',
  members: 'cluster', redundancy: 'cluster', learners: 'cluster', quorum: 'cluster', open: 'users',
};

/**
 * A plot with `each` has a line per member. One with `shared` shows what all members have in common, from the leader.
 * @type {{title: string, format: (n: number) => string, each?: string, shared?: Record<string, string>}[]}
 */
const PLOTS = [
  {title: 'Writes per second', format: compact, shared: {puts: 'puts', deletes: 'deletes', txns: 'multi-op txns'}},
  {title: 'Reads per second', format: compact, each: 'ranges'},
  {title: 'WAL fsync, median', format: latency, each: 'fsync_p50'},
  {title: 'WAL fsync, p99', format: latency, each: 'fsync_p99'},
  {title: 'Database size', format: size, shared: {db_bytes_in_use: 'in use', db_bytes: 'on disk'}},
  {title: 'Keys and leases', format: compact, shared: {keys: 'keys', leases: 'leases'}},
  {title: 'Memory', format: size, each: 'memory_bytes'},
  {title: 'Peer round trip', format: latency, each: 'peer_rtt'},
  {title: 'Connections', format: compact, each: 'connections'},
  {title: 'Watchers', format: compact, each: 'watchers'},
  {title: 'Received per second', format: size, each: 'bytes_in'},
  {title: 'Sent per second', format: size, each: 'bytes_out'},
];

/** The server's sentences contain names, some of them escaped already. @param {string} text @returns {string} */
const escaped = (text) => show(parse(text));

/** @param {string} text with commands in backticks @returns {(HTMLElement | string)[]} */
const withCode = (text) => text.split('`').map((part, i) => i % 2 ? h('code', {}, part) : part);

/** The doctor names commands, where the console has buttons. @param {Status} status @returns {import('../lib/status.js').Finding[]} */
function findingsOf({findings = [], alarms = []}) {
  /** @type {import('../lib/status.js').Finding[]} */
  const known = alarms.filter((alarm) => alarm in ALARM_ADVICE)
    .map((alarm) => ({check: 'alarms', level: 'failure', text: `The alarm ${alarm} is active.`, advice: ALARM_ADVICE[alarm]}));
  return known.length ? [...known, ...findings.filter(({check}) => check !== 'alarms')] : findings;
}

/** @param {Status} status @returns {string} */
function sentence(status) {
  const {voters, voters_available: available, failures_tolerated: tolerated = 0} = status;
  if (!status.quorum) {
    const missing = status.members.filter((m) => m.role !== 'learner' && ['down', 'not started', 'foreign'].includes(m.state));
    const cause = missing.length ? `: ${missing.length} of ${voters} voters cannot be reached (${missing.map(nameOf).join(', ')})` : '';
    return `No quorum${cause}. Writes and linearizable reads fail.`;
  }
  if (status.alarms?.includes('NOSPACE')) return 'The quota is exceeded: the cluster accepts only reads and deletions.';
  if (status.verdict === 'failed') return escaped(status.problems?.[0] ?? 'The cluster has failed.');
  if (voters === 1) return 'The only voter is available.';
  return `${available} of ${voters} voters are available. The cluster tolerates ${tolerated ? plural(tolerated, 'failure') : 'no further failure'}.`;
}

/** @param {Status} status @returns {HTMLElement} */
function verdict(status) {
  const tone = {healthy: 'ok', degraded: 'warning', failed: 'failure'}[status.verdict];
  const backup = status.last_backup?.time;
  return h('section', {class: `card verdict ${tone}`},
    h('div', {},
      h('h2', {}, status.verdict[0].toUpperCase() + status.verdict.slice(1)), h('p', {}, withCode(sentence(status))),
      status.quorum && status.problems?.map(escaped).filter((problem) => problem !== sentence(status)).map((problem) => h('p', {class: 'muted'}, withCode(problem)))),
    facts(['Leader', showName((status.quorum && status.leader) || 'none')],
      ['Alarms', status.alarms?.length ? h('a', {href: address('maintenance')}, status.alarms.join(', ')) : 'none'],
      ['Last backup', backup ? `${duration(Date.now() / 1000 - backup)} ago` : 'none'],
      ['Cluster ID', h('code', {}, status.cluster_id ?? '–')]));
}

/** One row per check, with the text for each member. @param {import('../lib/status.js').Finding[]} findings of one level @returns {HTMLElement[]} */
function findingItems(findings) {
  return [...new Set(findings.map((finding) => finding.check))].map((check) => {
    const own = findings.filter((finding) => finding.check === check), {level} = own[0];
    const texts = own.map((finding) => escaped(finding.text)).sort(), screen = level === 'ok' ? undefined : SCREEN_OF_CHECK[check];
    return h('li', {}, badge(level, level), screen ? h('a', {href: address(screen)}, check) : h('span', {}, check),
      h('div', {}, texts.slice(0, TEXTS_SHOWN).map((text) => h('p', {}, withCode(text))),
        texts.length > TEXTS_SHOWN && h('p', {}, `and ${texts.length - TEXTS_SHOWN} more`),
        [...new Set(own.map((finding) => finding.advice))].map((advice) => advice && h('p', {class: 'muted'}, withCode(advice)))));
  });
}

/** Appends new samples, and forgets those older than an hour. @param {Samples | undefined} old @param {Samples} fresh @returns {Samples} */
function extend(old, fresh) {
  if (!old) return fresh;
  if (fresh.times.length === 0) return old;
  const from = old.times.findIndex((time) => time >= fresh.times[fresh.times.length - 1] - HOUR);
  const to = from < 0 ? from : old.times.findLastIndex((time) => time < fresh.times[0]) + 1;
  const series = Object.entries(fresh.series).map(([name, values]) =>
    [name, [...(old.series[name] ?? old.times.map(() => null)).slice(from, to), ...values]]);
  return {...fresh, times: [...old.times.slice(from, to), ...fresh.times], series: Object.fromEntries(series)};
}

/** @param {Samples[]} members @param {string | undefined} leader @returns {import('../lib/plot.js').Plot[]} */
function plotsOf(members, leader) {
  const source = members.find((member) => member.name === leader) ?? members[0];
  /** @param {Samples} member @param {string} series @param {string} name @param {number} color */
  const line = (member, series, name, color) => ({name, color, times: member.times, values: member.series[series] ?? []});
  return PLOTS.map(({title, format, each, shared = {}}) => ({
    title, format, isBytes: format === size,
    lines: each ? members.map((member, i) => line(member, each, nameOf(member), i))
      : Object.entries(shared).map(([series, name], i) => line(source, series, name, i)),
  }));
}

/** @param {import('../lib/view.js').View} view */
export function render(view) {
  const top = h('div', {class: 'stack'}), spoken = h('p', {class: 'unseen', role: 'status'});
  const problems = h('ul', {class: 'findings'}), passed = h('ul', {class: 'findings'}), summary = h('summary');
  const doctor = h('section', {class: 'card', hidden: true, 'aria-label': 'Doctor'}, problems, h('details', {}, summary, passed));
  const metrics = h('div', {class: 'stack'}), controls = h('div', {class: 'heading'}), body = h('div');
  const plots = new Plots();
  /** @type {Map<string, Samples>} */
  const samples = new Map();
  /** @type {Status | undefined} */
  let status;
  let span = HOUR, interval = 5, asTable = false, since = 0, sampledAt = -Infinity;

  function drawMetrics() {
    const members = (status?.members ?? []).flatMap((member) => samples.get(member.id) ?? []).filter((member) => member.times.length);
    if (members.length === 0) return fill(body, h('div', {class: 'card'}, empty('No samples yet', 'Each member records its metrics every 5 seconds, and keeps an hour.')));
    const to = Math.max(...members.map((member) => member.times[member.times.length - 1]));
    const first = Math.min(to - 60, ...members.map((member) => member.times[0]));
    const axis = {from: Math.max(to - span, first), to, interval};
    /** @param {string} text @param {number} seconds */
    const spanButton = (text, seconds) => button(text, () => (span = seconds, drawMetrics()), {'aria-pressed': String(span === seconds)});
    fill(controls, h('h2', {}, `Last ${duration(to - axis.from)}`), h('div', {class: 'actions'},
      spanButton('5 min', 300), spanButton('15 min', 900), spanButton('1 h', HOUR),
      button('Table', () => (asTable = !asTable, drawMetrics()), {'aria-pressed': String(asTable)})));
    const list = plotsOf(members, status?.leader);
    if (!asTable) plots.draw(list, axis);
    fill(body, asTable ? h('div', {class: 'card'}, plotTable(list, axis)) : plots.element);
  }

  async function drawStatus() {
    const now = status = await readStatus(view.signal);
    const findings = findingsOf(now), good = findings.filter((finding) => finding.level === 'ok');
    if (spoken.textContent !== sentence(now)) spoken.textContent = sentence(now);
    fill(top, verdict(now),
      session.authEnabled === false && notice('warning',
        h('span', {}, 'Authentication is disabled: everyone who can reach this address can change every key.'),
        h('a', {href: address('users')}, 'Set up users')),
      card('Members', h('a', {href: address('cluster')}, 'Manage'), table('Members', COLUMNS, now.members.map((m) => memberRow(m, COLUMNS)))));
    fill(problems, ['failure', 'warning'].map((level) => findingItems(findings.filter((finding) => finding.level === level))));
    fill(passed, findingItems(good));
    const checks = new Set(findings.map((finding) => finding.check));
    const failed = new Set(findings.filter((finding) => finding.level !== 'ok').map((finding) => finding.check));
    summary.textContent = `Doctor: ${checks.size - failed.size} of ${plural(checks.size, 'check')} passed`;
    doctor.hidden = findings.length === 0;
  }

  async function readSamples() {
    /** @type {{interval: number, members: Samples[]}} */
    const fresh = await get(`conclave/samples?since=${since}`, {signal: view.signal});
    for (const member of fresh.members) samples.set(member.id, extend(samples.get(member.id), member));
    interval = fresh.interval;
    sampledAt = performance.now();
    // The times are those of whichever member responds, so the requests overlap. After a clock step, all is read again.
    const ends = fresh.members.map((member) => member.times.at(-1) ?? 0);
    since = ends.length ? Math.max(0, Math.min(...ends) - 60) : 0;
  }

  fill(metrics, controls, body);
  fill(view.root, h('h1', {class: 'unseen'}, 'Overview'), spoken, top, doctor, metrics);
  view.poll(2500, async () => {
    const isDue = performance.now() - sampledAt > interval * 900;
    await Promise.all([drawStatus(), isDue && readSamples()]);
    if (isDue) drawMetrics();
  });
}
