// What this tab knows about the server and the user, and whether the user has allowed changes.

/** @typedef {{version: string, label: string, server: string, name: string, read_only: string, namespace: boolean, certificate_user?: string}} Config */
/** @typedef {{permType?: 'READ' | 'WRITE' | 'READWRITE', key?: string, range_end?: string}} Permission as the API sends it */

const CHANGES_MS = 15 * 60 * 1000;

// Several clusters can be below one origin, behind a reverse proxy.
const STORED = `conclave:${location.pathname}`;

export const session = {
  /** @type {Config} */
  config: {version: '', label: '', server: '', name: '', read_only: '', namespace: false},
  /** @type {boolean | null} null: not known yet */
  authEnabled: null,
  user: '',
  token: '',
  /** The user has the root role, or authentication is disabled. */
  isRoot: true,
  /** @type {Permission[]} of all the user's roles; meaningless if `isRoot` */
  permissions: [],
  /** Never stored: a page that is loaded again is read-only. */
  changesAllowed: false,
};
Object.assign(session, JSON.parse(sessionStorage.getItem(STORED) ?? '{}'));

/** Emits "change" when `session` has changed. */
export const sessionEvents = new EventTarget();

/** @param {Partial<typeof session>} fields */
export function updateSession(fields) {
  if (JSON.stringify({...session, ...fields}) === JSON.stringify(session)) return;
  // Each user allows changes anew.
  if (fields.user && fields.user !== session.user) session.changesAllowed = false;
  const {authEnabled, user, token, isRoot, permissions} = Object.assign(session, fields);
  sessionStorage.setItem(STORED, JSON.stringify({authEnabled, user, token, isRoot, permissions}));
  sessionEvents.dispatchEvent(new Event('change'));
}

let changesTimer = 0;

/** Allows changes until 15 minutes have passed without one, or forbids them. @param {boolean} allowed */
export function allowChanges(allowed) {
  clearTimeout(changesTimer);
  if (allowed) changesTimer = setTimeout(() => allowChanges(false), CHANGES_MS);
  if (allowed !== session.changesAllowed) updateSession({changesAllowed: allowed});
}

/** Throws unless the user has allowed changes. Every request that changes something calls it first. */
export function requireChanges() {
  if (!session.changesAllowed) throw new Error('The console is read-only. Select "Allow changes" first.');
  allowChanges(true);
}
