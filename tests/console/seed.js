// The cluster that most tests share, with the keys, leases, locks and users of a small production site.

import {Cluster, PASSWORD, base64} from './cluster.js';

const json = (value) => JSON.stringify(value, null, 2) + '\n';

function varint(n) {
  return n < 128 ? [n] : [(n % 128) + 128, ...varint(Math.floor(n / 128))];
}

/** Encodes [number, value] fields as protobuf. A value is an integer, a string, a Buffer or more fields. */
export function protobuf(fields) {
  return Buffer.concat(fields.map(([number, value]) => {
    if (typeof value === 'number') return Buffer.from([...varint(number * 8), ...varint(value)]);
    const bytes = Array.isArray(value) ? protobuf(value) : Buffer.from(value);
    return Buffer.concat([Buffer.from([...varint(number * 8 + 2), ...varint(bytes.length)]), bytes]);
  }));
}

export function kubernetes(apiVersion, kind, fields) {
  return Buffer.concat([Buffer.from('k8s\0'), protobuf([[1, [[1, apiVersion], [2, kind]]], [2, fields], [3, ''], [4, '']])]);
}

function pod(namespace, name, app) {
  const metadata = [[1, name], [2, `${app}-`], [3, namespace], [5, '6f1c2a9e-41d7-4b0a-9c55-0e8d3b7a21f4'], [7, 0],
    [8, [[1, 1767225600], [2, 0]]], [11, [[1, 'app'], [2, app]]], [11, [[1, 'tier'], [2, 'backend']]]];
  const container = [[1, app], [2, `registry.example.com/${app}:2.14.1`], [6, [[1, 'http'], [3, 8080], [4, 'TCP']]]];
  const spec = [[2, container], [3, 'Always'], [4, 30], [6, 'ClusterFirst'], [10, 'worker-3']];
  const status = [[1, 'Running'], [5, '10.0.1.13'], [6, '10.244.3.17']];
  return [`/registry/pods/${namespace}/${name}`, kubernetes('v1', 'Pod', [[1, metadata], [2, spec], [3, status]])];
}

async function seedKeys(cluster) {
  const database = {host: 'db-1.internal', port: 5432, name: 'checkout', pool: {min: 2, max: 20}, ssl: 'require'};
  for (const change of [{}, {pool: {min: 4, max: 40} }, {host: 'db-2.internal'}, {statement_timeout_ms: 5000}])
    await cluster.put('/config/checkout/database', json(Object.assign(database, change)));

  const apps = ['checkout', 'catalog', 'gateway', 'search'];
  const hash = (n) => (Math.imul(n + 1, 2654435761) >>> 0).toString(16).padStart(8, '0');
  await cluster.putAll([
    ...apps.flatMap((app) => [
      [`/config/${app}/log-level`, 'info'],
      [`/config/${app}/limits.yaml`, 'requests:\n  per_second: 500\n  burst: 1000\ntimeouts:\n  read: 5s\n  write: 10s\n'],
      [`/config/${app}/replicas`, '3']]),
    ['/config/maintenance-window', 'Sun 02:00-04:00 UTC'],
    ...['dark-mode', 'new-checkout', 'search-v2'].map((name, i) =>
      [`/flags/${name}`, JSON.stringify({enabled: i !== 1, rollout: 25 * (i + 1), owner: 'web'})]),
    ...Array.from({length: 48}, (_, i) => pod(i % 4 ? 'shop' : 'staging', `${apps[i % 3]}-${hash(i)}`, apps[i % 3])),
    pod('shop', 'checkout-0', 'checkout'),
    ...Array.from({length: 1204}, (_, i) => [`/sessions/${hash(i)}`, JSON.stringify({user: 1000 + i, cart: i % 5})]),
    ['/certs/gateway.der', Buffer.from(Array.from({length: 200}, (_, i) => (i * 73 + 48) % 256))],
    ['/schema-version', '42'],
  ]);

  for (const [i, app] of [...apps, 'checkout', 'gateway'].entries()) {
    const address = `10.0.1.${11 + i}:8080`;
    await cluster.put(`/services/${app}/${address}`, json({address, zone: `eu-${1 + (i % 3)}`}),
      {lease: await cluster.grant(3600 * (1 + (i % 2)))});
  }
  for (const [name, values] of [['/locks/schema-migration', ['', '', '']], ['/elections/scheduler', ['worker-1', 'worker-2']]]) {
    for (const value of values) {
      const lease = await cluster.grant(3600);
      await cluster.call('kv/put', {key: base64(`${name}/${BigInt(lease).toString(16)}`), value: base64(value), lease});
    }
  }
  for (const [key, value] of [['/coreos.com/network/config', '{"Network":"10.244.0.0/16"}'], ['/motd', 'Deploys are frozen until Monday.'],
    ['/service/postgres/leader', 'pg-1'], ['/service/postgres/members/pg-1', '{"role":"primary"}']])
    await cluster.v2('PUT', key, {value});
}

/** Three members with TLS, a proxy, and the users root, alice (some prefixes) and viewer (reads /config/). */
export async function startSeededCluster() {
  const label = ['--console-label', 'production'];
  const cluster = await Cluster.start({size: 3, tls: true, flags: ['--enable-v2=true', '--auth-token-ttl', '3600', ...label]});
  cluster.proxy = await cluster.startProxy({flags: label});
  await seedKeys(cluster);
  await cluster.addUser('alice', 'developer', {'/config/': 'READWRITE', '/flags/': 'READWRITE', '/services/': 'READ'});
  await cluster.addUser('viewer', 'config-reader', {'/config/': 'READ'});
  await cluster.enableAuth();
  // The tests use v2 keys without v2 users, as in a cluster whose logins an earlier release enabled.
  const opened = await fetch(`${cluster.entry.url}/v2/auth/roles/conclave-closed`, {method: 'DELETE', headers: {authorization: `Basic ${btoa(`root:${PASSWORD}`)}`}});
  if (!opened.ok) throw new Error(`the v2 API stays closed: ${await opened.text()}`);
  return cluster;
}
