// Requests to the server, and the login that they may need.
import {withAdvice} from './advice.js';
import {dialog} from './dialog.js';
import {field, h, input} from './dom.js';
import {requireChanges, session, updateSession} from './session.js';
import {askForV2Root, v2Authorization} from './v2login.js';

/** @typedef {{signal?: AbortSignal, timeoutMs?: number, maxBytes?: number, onIncarnation?: (text: string) => void, onAttempt?: () => void}} Options */

const TIMEOUT_MS = 10000;
const INCARNATION = 'x-conclave-incarnation';

/** gRPC status codes. */
export const Code = {UNKNOWN: 2, DEADLINE: 4, NOT_FOUND: 5, DENIED: 7, EXHAUSTED: 8, OUT_OF_RANGE: 11, UNAVAILABLE: 14, UNAUTHENTICATED: 16};

/** @type {Record<number, number>} for errors that come as text */
const CODE_OF_STATUS = {401: Code.UNAUTHENTICATED, 403: Code.DENIED, 404: Code.NOT_FOUND, 502: Code.UNAVAILABLE, 503: Code.UNAVAILABLE, 504: Code.DEADLINE};

const WITHOUT_LOGIN = {authEnabled: false, user: '', token: '', isRoot: true, permissions: []};

export class ApiError extends Error {
  /** @param {number} code @param {string} text the server's own sentence @param {string} [path] of the request */
  constructor(code, text, path = '') {
    super(withAdvice(text, path));
    this.code = code;
    this.text = text;
  }

  /** @returns {boolean} whether a login would help; such a request was not applied */
  get needsLogin() {
    return this.code === Code.UNAUTHENTICATED || /user name is empty|revision of auth store is old/.test(this.text);
  }

  /** @returns {boolean} whether a write that failed this way may have been applied */
  get isUncertain() {
    return (this.code === Code.UNAVAILABLE || this.code === Code.DEADLINE) && !/unhealthy cluster|not supported for learner/.test(this.text);
  }
}

/** @param {unknown} error @returns {boolean} whether the same request would be refused again, and add to the audit log */
export const isDenied = (error) => error instanceof ApiError && error.code === Code.DENIED && !error.needsLogin;

/** @param {unknown} error @returns {error is ApiError} whether a smaller transaction may be accepted */
export const isExcess = (error) => error instanceof ApiError && /too many operations|too large|larger than max/.test(error.text);

/** The response exceeds the request's `maxBytes`. */
export class TooLarge extends Error {}

/** @param {Response} response @param {number} maxBytes @returns {Promise<string>} */
async function readAtMost(response, maxBytes) {
  const reader = /** @type {ReadableStream<BufferSource>} */ (response.body).pipeThrough(new TextDecoderStream()).getReader();
  for (let text = ''; text.length <= maxBytes;) {
    const {done, value} = await reader.read();
    if (done) return text;
    text += value;
  }
  await reader.cancel();
  throw new TooLarge(`The response has more than ${maxBytes} bytes.`);
}

/** @param {Response} response @param {string} text its body @returns {ApiError} */
function errorOf(response, text) {
  const json = response.headers.get('content-type')?.includes('json') ? JSON.parse(text) : {};
  const body = typeof json.error === 'object' ? json.error : json;
  return new ApiError(body.code ?? CODE_OF_STATUS[response.status] ?? Code.UNKNOWN,
    body.message ?? (text.trim().slice(0, 400) || `HTTP status ${response.status}`), response.url);
}

/** Counts what the user does. Opening the page is the first. */
let inputCount = 1;
let reportedInputCount = 0;

/** Only requests that follow the user's input, and changes, keep the login from expiring. */
export function listenForInput() {
  for (const type of ['pointerdown', 'keydown', 'wheel', 'input']) addEventListener(type, () => inputCount++, {capture: true, passive: true});
}

/** @param {string} path @param {object | undefined} body @param {string} token @param {Options} options @returns {Promise<any>} */
async function send(path, body, token, {signal, timeoutMs = TIMEOUT_MS, maxBytes, onIncarnation}) {
  const timeout = AbortSignal.timeout(timeoutMs);
  /** @type {Record<string, string>} */
  const headers = token ? {authorization: token} : {};
  const inputs = inputCount;
  if (inputs === reportedInputCount) headers['x-conclave-passive'] = '1';
  if (body) headers['content-type'] = 'application/json';
  if (onIncarnation) headers[INCARNATION] = '?';
  let response, text;
  try {
    response = await fetch(path, {
      method: body ? 'POST' : 'GET', headers, body: JSON.stringify(body),
      signal: signal ? AbortSignal.any([signal, timeout]) : timeout,
    });
    text = await (maxBytes ? readAtMost(response, maxBytes) : response.text());
  } catch (error) {
    if (error instanceof TooLarge) throw error;
    signal?.throwIfAborted();
    if (timeout.aborted) throw new ApiError(Code.DEADLINE, `No response within ${timeoutMs / 1000} s.`, path);
    throw new ApiError(Code.UNAVAILABLE, `Cannot reach ${location.host}.`);
  }
  if (token) reportedInputCount = Math.max(reportedInputCount, inputs);
  if (!response.ok) throw errorOf(response, text);
  onIncarnation?.(response.headers.get(INCARNATION) ?? '');
  return JSON.parse(text);
}

/**
 * Sends a request, and again after a login if it needs one.
 * @param {string} path @param {object | undefined} body @param {Options} options @param {string} [v2] sent if there is no v3 user @returns {Promise<any>}
 */
async function request(path, body, options, v2 = '') {
  for (;;) {
    const token = session.token;
    options.onAttempt?.();
    try {
      return await send(path, body, session.user ? token : v2, options);
    } catch (error) {
      if (!(error instanceof ApiError && error.needsLogin)) throw error;
      if (token === session.token) await login();
    }
  }
}

/** A v3 call that changes nothing. @param {string} method such as "kv/range" @param {object} [body] @param {Options} [options] @returns {Promise<any>} */
export const call = (method, body = {}, options = {}) => request(`v3/${method}`, body, options);

/** A v3 call that changes something. @param {string} method @param {object} [body] @param {Options} [options] @returns {Promise<any>} */
export async function change(method, body = {}, options = {}) {
  inputCount++;
  try {
    // The login between two attempts may be that of another user.
    return await request(`v3/${method}`, body, {...options, onAttempt: requireChanges});
  } catch (error) {
    if (error instanceof ApiError && error.isUncertain) {
      error.message = `${error.message.replace(/\.$/, '')}. The change may or may not have been applied.`;
    }
    throw error;
  }
}

/** @param {string} route such as "conclave/status" @param {Options} [options] @returns {Promise<any>} */
export const get = (route, options = {}) => request(route, undefined, options);

/** A route that needs the root role of v3, or without v3 authentication that of v2. @param {string} route @param {Options} options @returns {Promise<any>} */
export async function getAsRoot(route, options) {
  for (;;) {
    const authorization = v2Authorization;
    try {
      return await request(route, undefined, options, authorization);
    } catch (error) {
      if (!isDenied(error) || session.user || (authorization === v2Authorization && !await askForV2Root())) throw error;
    }
  }
}

/** @param {string} method a streaming one, such as "watch" @returns {WebSocket} */
export function openSocket(method) {
  const url = new URL(`v3/${method}`, location.href);
  url.protocol = url.protocol.replace('http', 'ws');
  return new WebSocket(url, session.token ? ['Bearer', session.token] : []);
}

/**
 * Runs `task` for each item, a few at a time: a browser has six connections to a server.
 * @template T, R @param {T[]} items @param {(item: T) => Promise<R>} task @returns {Promise<R[]>}
 */
export async function mapLimited(items, task) {
  /** @type {R[]} */
  const results = [];
  const queue = items.entries();
  await Promise.all([0, 1, 2, 3].map(async () => {
    for (const [i, item] of queue) results[i] = await task(item);
  }));
  return results;
}

/** @param {string} user @param {string} token @returns {Promise<{isRoot: boolean, permissions: import('./session.js').Permission[]}>} */
async function readPermissions(user, token) {
  /** @type {{roles?: string[]}} */
  const {roles = []} = await send('v3/auth/user/get', {name: user}, token, {});
  if (roles.includes('root')) return {isRoot: true, permissions: []};
  const granted = await mapLimited(roles, (role) => send('v3/auth/role/get', {role}, token, {}));
  return {isRoot: false, permissions: granted.flatMap((role) => role.perm ?? [])};
}

/** @type {Promise<void> | null} */
let pendingLogin = null;

/** Asks for a login. The screen below stays as it is, with any unsaved text. @returns {Promise<void>} */
export function login() {
  pendingLogin ??= askForLogin().finally(() => pendingLogin = null);
  return pendingLogin;
}

/** @param {string} user @param {string} password */
async function authenticate(user, password) {
  try {
    const {token} = await send('v3/auth/authenticate', {name: user, password}, '', {});
    updateSession({authEnabled: true, user, token, ...await readPermissions(user, token)});
  } catch (error) {
    if (!(error instanceof ApiError && /authentication is not enabled/.test(error.text))) throw error;
    updateSession(WITHOUT_LOGIN);
  }
}

/** A new password ends the user's logins, so this tab logs in with it. @param {string} name @param {string} password */
export async function changePassword(name, password) {
  await change('auth/user/changepw', {name, password});
  if (name !== session.user || !session.token) return;
  await (pendingLogin ??= authenticate(name, password).catch(askForLogin).finally(() => pendingLogin = null));
}

async function askForLogin() {
  const name = input({value: session.user, required: true, autocomplete: 'username'});
  const password = input({type: 'password', autocomplete: 'current-password', autofocus: session.user !== ''});
  await dialog({
    title: 'Log in', action: 'Log in', required: true,
    body: [
      h('p', {}, session.token ? 'Your login has expired. Unsaved text is kept.' : 'This cluster has authentication enabled.'),
      field('User', name), field('Password', password),
    ],
    run: () => authenticate(name.value, password.value),
  });
}

/** Revokes the token. @returns {Promise<string>} why it may still be valid, or nothing if it is not */
export async function revokeToken() {
  try {
    const {revoked, reason} = await send('conclave/logout', {}, session.token, {});
    return revoked ? '' : reason;
  } catch (error) {
    if (!(error instanceof ApiError)) throw error;
    if (error.code === Code.UNAUTHENTICATED || /authentication is not enabled/.test(error.text)) return '';
    return `The token may not have been revoked, and then is valid until it expires. ${error.message}`;
  }
}

/** @returns {Promise<boolean>} whether the browser's certificate names a user of the cluster */
async function identifyByCertificate() {
  const user = session.config.certificate_user;
  if (!user) return false;
  try {
    updateSession({authEnabled: true, user, ...await readPermissions(user, '')});
    return true;
  } catch (error) {
    if (error instanceof ApiError && !error.isUncertain) return false;
    throw error;
  }
}

/** Finds out whether authentication is enabled, logs in if so, and reads the user's permissions. */
export async function identify() {
  const {enabled} = await call('auth/status').catch((error) => {
    // etcd tells only root.
    if (!(error instanceof ApiError && /permission denied/.test(error.text))) throw error;
    return {enabled: true};
  });
  if (!enabled) updateSession(WITHOUT_LOGIN);
  else if (session.token) updateSession({authEnabled: true, ...await readPermissions(session.user, session.token)});
  else if (!await identifyByCertificate()) await login();
}

/** Reads again what `identify` has found. It never asks for a login, since nobody may be there. */
export async function refreshIdentity() {
  const {user, token} = session;
  const {enabled} = await send('v3/auth/status', {}, token, {});
  const fields = enabled ? user && await readPermissions(user, token) : WITHOUT_LOGIN;
  if (fields && user === session.user && token === session.token) updateSession(fields);
}
