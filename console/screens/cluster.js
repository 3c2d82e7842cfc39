// Cluster: the members in detail; adding, promoting and removing one, and moving the leadership.
import {call, change} from '../lib/api.js';
import {encode, shellWord, showName} from '../lib/bytes.js';
import {dialog} from '../lib/dialog.js';
import {announce, button, card, field, fill, h, heading, input, notice, table} from '../lib/dom.js';
import {session} from '../lib/session.js';
import {memberRow, nameOf, plainNameOf, planName, plannedNameOf, readStatus} from '../lib/status.js';
import {hex, plural, unhex} from '../lib/units.js';

/** @typedef {import('../lib/status.js').Member} Member */
/** @typedef {import('../lib/status.js').Status} Status */

const COLUMNS = ['Member', 'ID', 'Role', 'State', 'URLs', 'Version', '>Lag (entries)', '>Round trip'];

/** @param {Member} member @returns {boolean} */
const isServing = ({name}) => session.config.server === 'member' && session.config.name === name;

/** Only the leader moves the leadership, and a proxy finds it. @param {Status} status @returns {boolean} */
const reachesLeader = ({members}) => session.config.server !== 'member' || members.some((member) => member.role === 'leader' && isServing(member));

/** @param {number} voters @param {number} available @returns {string} */
function outlook(voters, available) {
  const spare = available - Math.floor(voters / 2) - 1;
  if (spare < 0) return `Only ${available} of the ${plural(voters, 'voter')} would be available, which is no quorum.`;
  return `The cluster then has ${plural(voters, 'voter')}, and ${spare ? `tolerates ${plural(spare, 'failure')}` : 'stops if one more fails'}.`;
}

/** @param {Status} status @param {Member} member @returns {Promise<boolean>} */
const remove = (status, member) => dialog({
  title: `Remove ${nameOf(member)}?`, action: 'Remove member', danger: true, typed: nameOf(member),
  body: [
    h('p', {}, 'It stops serving, and can only return as a new member without its data. ',
      member.role !== 'learner' && outlook(status.voters - 1, status.voters_available - Number(member.available))),
    isServing(member) && notice('warning', 'This member serves the console that you are using. Afterwards, open the console of another member.'),
    h('p', {class: 'muted'}, 'If its host was added with ', h('code', {}, 'conclave join'), ', use ',
      h('code', {}, `conclave remove ${shellWord(encode(member.name || member.id))}`), ' instead, which also revokes its certificate.'),
  ],
  run: () => change('cluster/member/remove', {ID: unhex(member.id)}),
});

/** @param {Status} status @param {Member} member @returns {Promise<boolean>} */
const promote = (status, member) => dialog({
  title: `Promote ${nameOf(member)} to a voter?`, action: 'Promote',
  body: h('p', {}, outlook(status.voters + 1, status.voters_available + Number(member.available))),
  run: () => change('cluster/member/promote', {ID: unhex(member.id)}),
});

/** @param {Status} status @param {Member} member @returns {Promise<boolean>} */
const moveLeader = (status, member) => dialog({
  title: `Make ${nameOf(member)} the leader?`, action: 'Move leader',
  body: h('p', {}, 'Writes wait during the transfer.'),
  run: () => change('maintenance/transfer-leadership', {targetID: unhex(member.id)}),
});

/** @param {Pick<Member, 'id' | 'name' | 'plannedName' | 'peer_urls'>[]} members @param {string} id of the one that has not started */
function showSettings(members, id) {
  const member = members.find((each) => each.id === id) ?? {id};
  const settings = {
    'name': plainNameOf(member), 'initial-advertise-peer-urls': member.peer_urls?.join(','),
    'initial-cluster': members.flatMap((each) => each.peer_urls?.map((url) => `${plainNameOf(each)}=${url}`) ?? []).join(','),
    'initial-cluster-state': 'existing',
  };
  dialog({
    title: `Settings of ${nameOf(member)}`, wide: true,
    body: [h('p', {}, 'Start it with an empty data directory, and these settings besides its own for ports and TLS. Promote it when it has caught up.'),
      h('pre', {class: 'mono'}, Object.entries(settings).map(([name, value]) => `${name}: ${JSON.stringify(value)}`).join('\n'))],
  });
}

/** The status may be a second old. @returns {Promise<Pick<Member, 'id' | 'name' | 'plannedName' | 'peer_urls'>[]>} */
async function listMembers() {
  /** @type {{members: {ID: string, name?: string, peerURLs: string[]}[]}} */
  const {members} = await call('cluster/member/list', {linearizable: true});
  return members.map(({ID, name, peerURLs}) => ({id: hex(ID), name, plannedName: plannedNameOf(hex(ID)), peer_urls: peerURLs}));
}

/** A new member is always a learner, because a voter with a mistyped URL can cost the quorum. */
async function add() {
  const name = input({required: true, pattern: '[^=,\\s]+'}), url = input({type: 'url', required: true, placeholder: 'https://10.0.0.4:2380', class: 'mono'});
  /** @type {Awaited<ReturnType<listMembers>>} */
  let members = [];
  let id = '';
  const isAdded = await dialog({
    title: 'Add a learner', action: 'Add learner',
    body: [
      h('p', {class: 'muted'}, 'In a cluster made by ', h('code', {}, 'conclave init'), ', run ', h('code', {}, 'conclave join'), ' on the new host instead.'),
      field('Name', name), field('Peer URL', url),
    ],
    async run() {
      members = await listMembers();
      if (members.some((member) => plainNameOf(member) === name.value)) throw new Error(`Another member is named ${showName(name.value)}. Choose another name.`);
      const {member} = await change('cluster/member/add', {peerURLs: [url.value.replace(/\/$/, '')], isLearner: true});
      planName(id = hex(member.ID), name.value);
      members.push({id, plannedName: name.value, peer_urls: member.peerURLs});
    },
  });
  if (isAdded) showSettings(members, id);
}

/** @param {import('../lib/view.js').View} view */
export function render(view) {
  const content = h('div', {class: 'stack'});

  /** @param {Status} status @param {Member} member @returns {import('../lib/dom.js').Child} */
  function controls(status, member) {
    /** @param {string} text @param {typeof remove} ask @param {string} result */
    const control = (text, ask, result) => button(text, async () => {
      if (await ask(status, member)) announce(`${nameOf(member)} ${result}.`);
      refresh();
    }, {class: `writes for-root ${ask === remove ? 'danger' : ''}`, 'aria-label': `${text}: ${nameOf(member)}`});
    return [
      member.state === 'not started' && button('Settings', () => showSettings(status.members, member.id), {'aria-label': `Settings: ${nameOf(member)}`}),
      member.role === 'learner' && control('Promote', promote, 'is a voter'),
      member.role === 'voter' && member.available && reachesLeader(status) && control('Make leader', moveLeader, 'is the leader'),
      (member.role === 'learner' || status.voters > 1) && control('Remove', remove, 'was removed'),
    ];
  }

  fill(view.root, heading('Cluster', button('Add learner', add, {class: 'writes for-root primary'})), content);
  const refresh = view.poll(2000, async () => {
    const status = await readStatus(view.signal);
    fill(content,
      !status.quorum && notice('failure', h('span', {}, 'Members cannot be changed without a quorum. Start the missing ones. For the cause, run ',
        h('code', {}, 'conclave doctor'), ' on a member.')),
      card('Members', h('span', {class: 'muted'}, `${status.voters_available} of ${plural(status.voters, 'voter')} available`),
        table('Members', [...COLUMNS, ''], status.members.map((member) => [...memberRow(member, COLUMNS), controls(status, member)]))),
      status.quorum && !reachesLeader(status) &&
        h('p', {class: 'muted writes for-root'}, `To move the leadership, open the console of ${showName(status.leader ?? 'the leader')} or of a proxy.`),
      status.standbys?.length ? card('Standbys', null, table('Standbys', ['Peer URL'], status.standbys.map((url) => [h('code', {}, url)]))) : null);
  });
}
