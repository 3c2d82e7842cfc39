// Maintenance: alarms, history and compaction, snapshots, space, and the members' hashes.
import {ALARM_ADVICE} from '../lib/advice.js';
import {ApiError, Code, call, change, get} from '../lib/api.js';
import {ZERO, showName, toBase64} from '../lib/bytes.js';
import {dialog} from '../lib/dialog.js';
import {announce, badge, button, card, facts, field, fill, h, heading, input, notice, table} from '../lib/dom.js';
import {session} from '../lib/session.js';
import {memberRow, nameOf, readStatus} from '../lib/status.js';
import {count, duration, hex} from '../lib/units.js';
import {askForV2Root, v2Authorization} from '../lib/v2login.js';

/** @typedef {{oldest: bigint, current: bigint}} History */
/** @typedef {{memberID?: string, alarm: string}} Alarm */
/** @typedef {{id: string, name?: string, hash?: number, compact_revision?: string, error?: string}} Hash */

const COLUMNS = ['Member', 'State', '>In use of quota', '>On disk', '>Disk free'];
const LONG = {timeoutMs: 10 * 60 * 1000};

/**
 * No call returns the oldest revision, so it is found by bisection with reads of one key.
 * @param {bigint} atLeast @param {AbortSignal} signal @returns {Promise<History>}
 */
async function readHistory(atLeast, signal) {
  /** @param {bigint} revision */
  const read = (revision) => call('kv/range', {key: toBase64(ZERO), count_only: true, serializable: true, revision: String(revision)}, {signal});
  /** @param {bigint} revision */
  const exists = (revision) => read(revision).then(() => true, (error) => {
    if (error instanceof ApiError && error.code === Code.OUT_OF_RANGE) return !/compacted/.test(error.text);
    throw error;
  });
  const current = BigInt((await read(0n)).header.revision);
  let low = atLeast <= current ? atLeast : 1n, high = await exists(low) ? low : current;
  while (low < high) {
    const middle = (low + high) / 2n;
    if (await exists(middle)) high = middle;
    else low = middle + 1n;
  }
  return {oldest: low, current};
}

/** @param {History} history @returns {Promise<boolean>} */
function compactHistory({oldest, current}) {
  const revision = input({value: String(current), required: true, inputmode: 'numeric'});
  return dialog({
    title: 'Compact the history of the whole cluster?', action: 'Compact', danger: true, typed: 'compact',
    body: [
      h('p', {}, 'Versions that were replaced or deleted before this revision can no longer be read, compared or restored. Watches that are behind it are canceled.'),
      field('Oldest revision to keep', revision),
    ],
    run() {
      const text = revision.value.replaceAll(',', '').trim();
      if (!/^\d+$/.test(text) || BigInt(text) <= oldest || BigInt(text) > current) {
        throw new Error(`Enter a revision from ${oldest + 1n} to ${current}.`);
      }
      return change('kv/compaction', {revision: text}, LONG);
    },
  });
}

/** @returns {Promise<boolean>} */
const defragment = () => dialog({
  title: 'Defragment?', action: 'Defragment',
  body: h('p', {}, session.config.server === 'member' ? `The member ${showName(session.config.name)}` : 'One member, which the proxy chooses,',
    ' rewrites its files while it serves. This is rarely needed: members reclaim compacted space by themselves.'),
  run: () => change('maintenance/defragment', {}, LONG),
});

/** @param {string} alarm @param {Alarm[]} raised by each member @returns {Promise<boolean>} */
const disarm = (alarm, raised) => dialog({
  title: `Disarm ${alarm}?`, action: 'Disarm', danger: alarm !== 'NOSPACE', body: h('p', {}, ALARM_ADVICE[alarm]),
  run: () => Promise.all(raised.map(({memberID}) => change('maintenance/alarm', {action: 'DEACTIVATE', memberID, alarm}))),
});

/**
 * A form lets the browser write the file as it arrives. Its target is a hidden frame, which loads only if the response
 * is an error. No event tells that the download has begun, so the frame stays. The first call renews an expired login.
 */
async function downloadSnapshot() {
  if (session.authEnabled) await call('maintenance/status');
  const frame = h('iframe', {name: `snapshot-${performance.now()}`, hidden: true});
  const form = h('form', {method: 'post', action: 'snapshot', target: frame.name, hidden: true},
    h('input', {name: 'token', value: session.user ? session.token : v2Authorization}));
  document.body.append(frame, form);
  frame.addEventListener('load', async () => {
    if (frame.contentDocument?.URL === 'about:blank') return;
    const text = frame.contentDocument?.body.textContent || `${location.host} cannot be reached, or has refused the request.`;
    frame.remove();
    if (session.user || !/permission denied: v2 /.test(text)) dialog({title: 'The download failed', body: notice('failure', text)});
    else if (await askForV2Root()) downloadSnapshot();
  });
  form.submit();
  form.remove();
}

/** Hashes are comparable only between members that have compacted equally far. @param {{revision: string, members: Hash[]}} result @returns {import('../lib/dom.js').Child} */
function hashTable({revision, members}) {
  const known = members.filter((member) => member.hash !== undefined);
  const differ = known.some((a) => known.some((b) => a.compact_revision === b.compact_revision && a.hash !== b.hash));
  const isComplete = known.length === members.length && new Set(known.map((member) => member.compact_revision)).size === 1;
  return [
    h('p', {}, differ ? badge('failure', 'Different') : isComplete ? badge('ok', 'Equal') : badge('warning', 'Not all comparable'), ` at revision ${revision}`),
    table('Hashes', ['Member', 'Hash', '>Compacted to'], members.map((member) =>
      [nameOf(member), member.error ?? h('code', {}, member.hash), member.error ? '–' : String(BigInt(member.compact_revision ?? 0) > 0n ? member.compact_revision : 0)])),
  ];
}

/** @param {import('../lib/view.js').View} view */
export function render(view) {
  const {signal} = view;
  const alarms = h('div', {class: 'stack'}), space = h('div'), historyFacts = h('div', {class: 'padded'}), backup = h('div', {class: 'padded'});
  const hashes = h('div', {class: 'hashes'});
  /** @type {History} */
  let history = {oldest: 1n, current: 1n};

  /** @param {string} text @param {() => Promise<boolean>} ask @param {string} result @returns {HTMLButtonElement} */
  const control = (text, ask, result) => button(text, async () => {
    if (await ask()) announce(result);
    refresh();
  }, {class: 'writes'});
  const compactButton = control('Compact', () => compactHistory(history), 'The history was compacted.');
  const compare = button('Compare hashes', async () => {
    compare.disabled = true;
    await view.run(async () => fill(hashes, hashTable(await get('conclave/hashes', {signal, ...LONG}))));
    compare.disabled = false;
  });

  compactButton.disabled = true;
  fill(view.root, heading('Maintenance'), alarms,
    h('div', {class: 'columns'},
      card('History', !session.config.namespace && compactButton, historyFacts, h('p', {class: 'muted'}, 'Every version of a key is kept, and counts against the quota, until it is compacted.')),
      card('Backup', !session.config.namespace && button('Download snapshot', () => view.run(downloadSnapshot)), backup,
        h('p', {class: 'muted'}, 'A snapshot holds all keys, users and password hashes. Restore it with ', h('code', {}, 'conclave restore'), '.'))),
    card('Space', control('Defragment', defragment, 'The member was defragmented.'), space),
    card('Consistency', compare, h('p', {class: 'muted'}, 'Each member reads its whole history and returns a hash of it.'), hashes));

  const refresh = view.poll(3000, async () => {
    const status = await readStatus(signal);
    const last = status.last_backup;
    fill(space, table('Space', COLUMNS, status.members.map((member) => memberRow(member, COLUMNS))));
    fill(backup, facts(['Last scheduled backup', last?.time ? `${duration(Date.now() / 1000 - last.time)} ago${last.host ? `, on ${showName(last.host)}` : ''}` : 'none']));

    history = await readHistory(history.oldest, signal);
    compactButton.disabled = history.oldest === history.current;
    fill(historyFacts, facts(['Current revision', String(history.current)], ['Oldest revision', String(history.oldest)],
      ['Revisions kept', count(history.current - history.oldest + 1n)]));

    /** @type {Alarm[]} */
    const active = status.alarms?.length ? (await call('maintenance/alarm', {}, {signal})).alarms ?? [] : [];
    fill(alarms, [...new Set(active.map(({alarm}) => alarm))].map((type) => {
      const raised = active.filter(({alarm}) => alarm === type);
      const names = raised.map(({memberID}) => hex(memberID)).map((id) => nameOf(status.members.find((m) => m.id === id) ?? {id}));
      return notice('warning', h('span', {}, h('strong', {}, `${type} on ${names.join(', ')}. `), ALARM_ADVICE[type]),
        control('Disarm', () => disarm(type, raised), 'The alarm was disarmed.'));
    }));
  });
}
