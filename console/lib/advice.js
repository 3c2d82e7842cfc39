// What to do next in the console, for each error of the server and for each alarm.

/** @type {Record<string, string>} */
export const ALARM_ADVICE = {
  NOSPACE: 'Only reads and deletions work. Delete the keys that you do not need. Then select Compact in Maintenance, and after that Disarm.',
  CORRUPT: 'Members hold different data, and the one that the alarm names may be the right one. Start any missing members, and a majority ' +
    'repairs those that differ. Without a majority, see docs/emergencies.md#data-differs. Then select Disarm in Maintenance.',
};

/** A pattern sees the request's path and then etcd's error string, which is part of the API. The first match counts. @type {[RegExp, string][]} */
const ERROR_ADVICE = [
  [/authenticate .*(no leader|timed out|deadline exceeded|No response)/,
    'A login needs a quorum, which the cluster may have lost. To see which members are missing, run "sudo conclave status" on one of its hosts.'],
  [/no leader|request timed out|context deadline exceeded/, 'The cluster may have lost its quorum: see Overview.'],
  [/database space exceeded/, `Compacting ends Undo, so first export any earlier keys that you still want to restore. ${ALARM_ADVICE.NOSPACE}`],
  [/corrupt cluster/, ALARM_ADVICE.CORRUPT],
  [/permission denied/, 'Your roles, or the mode of this proxy, do not permit this.'],
  [/request is too large/, 'The limit is the setting max-request-bytes, 1.5 MiB by default.'],
  [/too many requests/, 'The cluster is overloaded. Try again later; Activity shows who causes the load.'],
  [/not supported for learner/, 'This member is a learner. Open the console of a voter or of a proxy.'],
  [/not leader/, 'Open the console of the leader or of a proxy.'],
  [/unhealthy cluster|not enough started members/, 'Start the voters that are down, and try again when they have been connected for 5 seconds.'],
  [/member URLs are invalid/, 'A peer URL has a scheme, a host and a port, and nothing after them, as in https://10.0.0.4:2380.'],
  [/Peer URLs already exists/, 'Another member has this URL. Choose another one, or remove that member first.'],
  [/too many learner members/, 'Promote or remove a learner first.'],
  [/in sync with leader/, 'Start the learner, and try again when it has caught up.'],
  [/role\/grant .*invalid auth management/, 'The end of a range must come after its first key.'],
  [/(delete|revoke) .*invalid auth management/, 'The user root and its role root must stay while authentication is enabled.'],
  [/root user does not/, 'Create the user root, and grant it the role root.'],
];

/** @param {string} text the server's sentence @param {string} path of the request @returns {string} the sentence, and the next step if there is one */
export function withAdvice(text, path) {
  const advice = ERROR_ADVICE.find(([pattern]) => pattern.test(`${path} ${text}`))?.[1];
  return advice ? `${text.replace(/\.$/, '')}. ${advice}` : text;
}
