// A service that logs in, registers itself, follows its configuration and campaigns.
//
//     npm install etcd3 && ETCDCTL_USER=shop:PASSWORD node service.mjs web2
//
// It exits when it loses a lease or its watch, so run it under a supervisor that restarts it.

// @ts-ignore: The types of these two come with `npm install`.
import {Etcd3} from 'etcd3';
// @ts-ignore
import process from 'node:process';

const TTL = 10;

/** @param {Error | string} reason */
function fail(reason) {
  console.error(String(reason));
  process.exit(1);
}

const name = process.argv[2] ?? fail('usage: node service.mjs NAME');
const [username, ...password] = (process.env.ETCDCTL_USER ?? '').split(':');
const client = new Etcd3({
  hosts: process.env.ETCDCTL_ENDPOINTS ?? 'http://127.0.0.1:2379',
  auth: username ? {username, password: password.join(':')} : undefined,
});
const shop = client.namespace('/shop/');

const lease = shop.lease(TTL);
lease.on('lost', fail);
await lease.put(`instances/${name}`).value(name);
console.log('registered');

const config = await shop.get('config').exec();
console.log(`config: ${config.kvs[0]?.value ?? ''}`);
const watcher = shop.watch().key('config').startRevision(String(BigInt(config.header.revision) + 1n)).watcher();
watcher.on('put', (/** @type {{value: Uint8Array}} */ kv) => console.log(`config: ${kv.value}`));
watcher.on('delete', () => console.log('config: '));
watcher.on('error', fail);

// The candidates are the keys below /shop/election/web/.
const campaign = shop.election('web', TTL).campaign(name);
campaign.on('elected', () => console.log('leading'));
campaign.on('error', fail);

for (const signal of ['SIGINT', 'SIGTERM']) {
  process.once(signal, async () => {
    await Promise.allSettled([campaign.resign(), lease.revoke()]);
    process.exit(0);
  });
}
