// The servers of a test, which servers.py starts and stops on request, and a client for their API.

import {execFile} from 'node:child_process';
import http from 'node:http';
import https from 'node:https';
import net from 'node:net';
import readline from 'node:readline';
import {text as readText} from 'node:stream/consumers';
import {setTimeout as pause} from 'node:timers/promises';

export const options = JSON.parse(process.env.CONSOLE_TEST);
export const PASSWORD = 'secret';
export const DEADLINE_MS = 60_000;

const channel = new net.Socket({fd: options.channel});
const waiting = [];
readline.createInterface({input: channel}).on('line', (line) => waiting.shift()(JSON.parse(line)));

async function request(method, args) {
  channel.write(JSON.stringify({method, ...args}) + '\n');
  const {result, error} = await new Promise((resolve) => waiting.push(resolve));
  if (error) throw new Error(error);
  return result;
}

/** Some tests send thousands of requests, and each would cost several times as much with fetch(). */
async function post(url, json, headers = {}) {
  const response = await new Promise((resolve, reject) =>
    (url.startsWith('https:') ? https : http).request(url, {method: 'POST', headers}, resolve).on('error', reject).end(JSON.stringify(json)));
  return {status: response.statusCode, text: await readText(response)};
}

export const base64 = (data) => Buffer.from(data).toString('base64');

/** The range of all keys with a prefix that does not end in 0xff. */
export function prefixRange(prefix) {
  const end = Buffer.from(prefix);
  end[end.length - 1]++;
  return {key: base64(prefix), range_end: base64(end)};
}

export class Cluster {
  /** `members` and `proxy` are servers: {name, url, log}. Authentication is off until enableAuth(). */
  static async start({size = 1, tls = false, flags = []} = {}) {
    return Object.assign(new Cluster(), await request('create', {size, tls, flags}));
  }

  /** Starts a proxy without TLS towards its clients. `mode` is 'on' or 'readonly'. */
  startProxy({mode = 'on', flags = []} = {}) {
    return request('proxy', {cluster: this.id, mode, flags});
  }

  /** SIGKILL to all processes of a member or proxy. It stays down until restart() or heal(). */
  kill(server) {
    return request('kill', {cluster: this.id, name: server.name});
  }

  stop(server) {
    return request('stop', {cluster: this.id, name: server.name});
  }

  /** Does not wait for the server, which may have no quorum to join. */
  restart(server) {
    return request('start', {cluster: this.id, name: server.name});
  }

  /** Starts whatever is down and waits until all servers are healthy. */
  heal() {
    return request('heal', {cluster: this.id});
  }

  /** Fails if a daemon has crashed. With `keep`, the logs and data stay. */
  destroy({keep = false} = {}) {
    return request('destroy', {cluster: this.id, keep});
  }

  get entry() {
    return this.proxy ?? this.members[0];
  }

  /** A v3 call as root, such as call('kv/range', {key}). It logs in again when its token has become invalid. */
  async call(path, body = {}, at = this.entry) {
    for (let attempt = 0; ; attempt++) {
      if (this.authEnabled && !this.token)
        this.token = JSON.parse((await post(`${at.url}/v3/auth/authenticate`, {name: 'root', password: PASSWORD})).text).token;
      const {status, text} = await post(`${at.url}/v3/${path}`, body, this.token ? {Authorization: this.token} : {});
      if (status === 200) return JSON.parse(text);
      if (attempt === 3 || !/invalid auth token|revision of auth store is old/.test(text))
        throw new Error(`${path}: ${status} ${text}`);
      this.token = undefined;
    }
  }

  /** Keys and values are strings or Buffers. Returns the revision. */
  async put(key, value, more = {}) {
    return (await this.call('kv/put', {key: base64(key), value: base64(value), ...more})).header.revision;
  }

  /** Writes [key, value] pairs in transactions of 128. */
  async putAll(pairs) {
    const batches = [];
    for (let i = 0; i < pairs.length; i += 128) batches.push(pairs.slice(i, i + 128));
    const write = async () => {
      while (batches.length) {
        const success = batches.shift().map(([key, value]) => ({request_put: {key: base64(key), value: base64(value)} }));
        await this.call('kv/txn', {success});
      }
    };
    await Promise.all([write(), write(), write(), write()]);
  }

  /** The key's record with its value as a Buffer, or undefined. */
  async get(key) {
    const kv = (await this.call('kv/range', {key: base64(key)})).kvs?.[0];
    return kv && {...kv, value: Buffer.from(kv.value ?? '', 'base64')};
  }

  delete(key) {
    return this.call('kv/deleterange', {key: base64(key)});
  }

  async count(prefix) {
    return Number((await this.call('kv/range', {...prefixRange(prefix), count_only: true})).count ?? 0);
  }

  /** Returns the ID of a new lease. */
  async grant(seconds) {
    return (await this.call('lease/grant', {TTL: seconds})).ID;
  }

  /** A v2 request for a key; `form` is its body. A read is linearizable. */
  async v2(method, key, form) {
    const url = `${this.entry.url}/v2/keys${key.split('/').map(encodeURIComponent).join('/')}`;
    return (await fetch(method === 'GET' ? `${url}?quorum=true` : url, {method, body: form && new URLSearchParams(form)})).json();
  }

  /** Adds a user with a role of its own. `permissions` maps prefixes to 'READ', 'WRITE' or 'READWRITE'. */
  async addUser(name, role, permissions = {}) {
    await this.call('auth/role/add', {name: role});
    for (const [prefix, permType] of Object.entries(permissions))
      await this.call('auth/role/grant', {name: role, perm: {permType, ...prefixRange(prefix)} });
    await this.call('auth/user/add', {name, password: PASSWORD});
    await this.call('auth/user/grant', {user: name, role});
  }

  async enableAuth() {
    await this.addUser('root', 'root');
    await this.call('auth/enable');
    this.authEnabled = true;
  }

  /** Waits if an election or a transfer is under way. */
  async leader() {
    for (const deadline = Date.now() + DEADLINE_MS; Date.now() < deadline; await pause(25)) {
      for (const member of this.members) {
        const status = await this.call('maintenance/status', {}, member).catch(() => null);
        if (status && status.leader === status.header.member_id) return member;
      }
    }
    throw new Error('no member is the leader');
  }

  /** Runs conclavectl as root and returns its output. */
  ctl(...args) {
    const env = {ETCDCTL_ENDPOINTS: this.entry.url};
    if (this.entry.url.startsWith('https:')) env.ETCDCTL_CACERT = options.ca;
    if (this.authEnabled) env.ETCDCTL_USER = `root:${PASSWORD}`;
    return new Promise((resolve, reject) => {
      execFile(`${process.env.CONCLAVE_PREFIX}/bin/conclavectl`, args, {env}, (error, stdout) =>
        error ? reject(error) : resolve(stdout)).stdin.end();
    });
  }
}
