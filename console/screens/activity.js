// Activity: who causes the most requests and bytes now, and which prefixes take the most space.
import {getAsRoot} from '../lib/api.js';
import {parse, showEnd} from '../lib/bytes.js';
import {address, button, card, empty, fill, h, heading, meter, notice, table} from '../lib/dom.js';
import {session} from '../lib/session.js';
import {compact, count, duration, plural, size} from '../lib/units.js';

/** @typedef {'requests' | 'writes' | 'bytes_in' | 'bytes_out'} Figure */
/** @typedef {{name: string} & Record<Figure, number>} Row per second */
/** @typedef {{name: string, requests: number, waiting: number}} HeldBack */
/** @typedef {{window_seconds: number, members: string[], missing?: string[], total: Row, clients: Row[], users: Row[], prefixes: Row[], held_back?: HeldBack[]}} Activity */
/** @typedef {{keys: number, bytes: number, history_bytes: number}} Usage `bytes` includes the history */
/** @typedef {Usage & {revision: string, exact: boolean, prefixes: (Usage & {name: string})[]}} Space */

const ROWS = 12;

/** @type {[Figure, string, (n: number) => string][]} */
const FIGURES = [['requests', 'Requests', compact], ['writes', 'Writes', compact], ['bytes_in', 'Received', size], ['bytes_out', 'Sent', size]];

/** The server escapes fewer characters than the console. @param {string} name @returns {(string | HTMLElement)[]} it may wrap after a slash */
const nameText = (name) => showEnd(parse(name)).split(/(?<=\/)/).flatMap((part) => [part, h('wbr')]);

/** @param {{name: string}} row @returns {import('../lib/dom.js').Child} */
function prefixCell({name}) {
  if (name === '(v2 event history)') return h('span', {class: 'muted'}, name);
  const prefix = name === '(all keys)' ? '' : name.replace(/ \(v2\)$/, '');
  return h('a', {class: 'mono', href: address('keys', name.endsWith(' (v2)') ? {prefix, api: 'v2'} : {prefix})}, nameText(name || '(no prefix)'));
}

/** @param {{name: string}} row @returns {import('../lib/dom.js').Child} */
const nameCell = ({name}) => name ? h('span', {class: 'mono'}, nameText(name)) : h('span', {class: 'muted'}, 'anonymous');

/** @param {HeldBack[]} rows @returns {HTMLElement} */
const heldBackCard = (rows) => card('Held back', null, table('Clients that wait for their turn', ['Client', '>Delayed requests', '>Waiting', '>Mean wait, ms'],
  rows.toSorted((a, b) => b.waiting - a.waiting).slice(0, ROWS).map((row) =>
    [nameCell(row), compact(row.requests), compact(row.waiting), compact(1000 * row.waiting / (row.requests || 1))])));

/** @param {Space} space @returns {import('../lib/dom.js').Child} */
function spaceTable(space) {
  if (space.prefixes.length === 0) return empty('There are no keys', 'The largest prefixes appear here.');
  return [
    h('p', {class: 'muted'}, `${plural(space.keys, 'key')} and ${size(space.bytes)} at revision ${space.revision}. A compaction would free ${size(space.history_bytes)}.`,
      !space.exact && ' The figures of the prefixes are estimates.'),
    table('Space by prefix', ['Prefix', '>Keys', '>History', '>Total'], space.prefixes.slice(0, ROWS).map((row) =>
      [prefixCell(row), count(row.keys), size(row.history_bytes), [size(row.bytes), meter(row.bytes / space.bytes)]])),
  ];
}

/** @param {import('../lib/view.js').View} view */
export function render(view) {
  if (session.config.namespace) {
    return fill(view.root, heading('Activity'), empty('Not available behind a namespace', 'It would show the prefixes of other namespaces. Open the console of a member.'));
  }
  const totals = h('div', {class: 'stack'}), clients = h('div'), users = h('div'), prefixes = h('div'), space = h('div', {class: 'space'});
  const caption = h('span', {class: 'muted'});
  const pause = button('Pause', () => pause.setAttribute('aria-pressed', String(isPaused = !isPaused)), {'aria-pressed': 'false'});
  let isPaused = false;
  /** @type {Figure} */
  let order = 'requests';

  /** @param {Activity} activity */
  function draw(activity) {
    /** @param {string} what @param {Row[]} rows @param {typeof nameCell} first @returns {HTMLElement} */
    function ranking(what, rows, first) {
      if (activity.window_seconds < 1) return empty('Collecting', 'Members count requests only while somebody looks.');
      if (what === 'User' && !session.authEnabled && rows.length === 0) return empty('No users', 'Authentication is disabled.');
      if (rows.length === 0 && activity.total.requests > 0) {
        return empty(`No ${what.toLowerCase()} stands out`, `The requests name no ${what.toLowerCase()}, or are spread over too many.`);
      }
      if (rows.length === 0) return empty('No requests', 'Nothing was counted in the last seconds.');
      return table(`Activity by ${what.toLowerCase()}`, [what, ...FIGURES.map(([, title]) => `>${title}`)],
        rows.toSorted((a, b) => b[order] - a[order]).slice(0, ROWS).map((row) => [first(row), ...FIGURES.map(([figure, , format]) =>
          [format(row[figure]), figure === order && meter(row[figure] / (activity.total[figure] || 1))])]));
    }
    caption.textContent = `Per second, over the last ${duration(activity.window_seconds)}`;
    fill(totals,
      activity.missing?.length ? notice('warning', `No figures from ${activity.missing.join(', ')}.`) : null,
      h('div', {class: 'tiles'}, FIGURES.map(([figure, title, format]) => h('button', {
        type: 'button', 'aria-pressed': String(figure === order), title: `Sort by ${title.toLowerCase()}`,
        onclick: () => (order = figure, draw(activity)),
      }, h('span', {}, title), ' ', h('b', {}, `${format(activity.total[figure])}/s`)))),
      activity.held_back?.length ? heldBackCard(activity.held_back) : null);
    fill(prefixes, ranking('Prefix', activity.prefixes, prefixCell));
    fill(clients, ranking('Client', activity.clients, nameCell));
    fill(users, ranking('User', activity.users, nameCell));
  }

  const measure = () => view.run(async () => fill(space, spaceTable(await getAsRoot('conclave/space', {signal: view.signal, timeoutMs: 120000}))));
  fill(view.root, heading('Activity', caption, pause), totals,
    card('Prefixes', null, prefixes),
    h('div', {class: 'columns callers'}, card('Clients', null, clients), card('Users', null, users)),
    card('Space', button('Measure again', measure), space));
  let isMeasured = false;
  view.poll(2000, async () => {
    if (!isPaused) draw(await getAsRoot('conclave/activity', {signal: view.signal}));
    // Only now, so that a refusal is not met twice.
    if (!isMeasured) measure();
    isMeasured = true;
  });
}
