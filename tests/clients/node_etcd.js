/*
 * Node's node-etcd (API 2) at work: keys, directories, in-order keys, watchers, passwords.
 *
 * node_etcd.js ENDPOINT
 *
 * Prints one JSON line per observation, with nothing in it that differs between two clusters, so
 * that what two servers made of it can be compared. Needs a server without data.
 */
'use strict';

const Etcd = require('node-etcd');

const endpoint = process.argv[2];
const client = new Etcd([endpoint]);

function say(what, value) {
  console.log(JSON.stringify([what, value === undefined ? null : value]));
}

/* What a call comes to: action, key and values, or the error. */
function ask(method, ...args) {
  return new Promise((resolve) => client[method](...args, (error, reply) => {
    if (error) {
      resolve([error.message, error.errorCode, error.error && error.error.cause]);
    } else if (reply && reply.node) {
      resolve([reply.action, reply.node, reply.prevNode]);
    } else {
      resolve(reply);
    }
  }));
}

async function keys() {
  say('set', await ask('set', 'foo', 'bar & b+r'));
  say('set again', await ask('set', '/foo', 'é'));
  say('get', await ask('get', 'foo'));
  say('absent', await ask('get', 'nothing'));
  say('new', await ask('set', 'foo', 'x', { prevExist: false }));
  say('swap', await ask('compareAndSwap', 'foo', 'y', 'é'));
  say('swap again', await ask('compareAndSwap', 'foo', 'y', 'é'));
  say('delete if', await ask('compareAndDelete', 'foo', 'other'));
  say('delete', await ask('del', 'foo'));
  say('mkdir', await ask('mkdir', 'dir'));
  say('below', await ask('set', 'dir/a/b', '1'));
  say('list', await ask('get', 'dir/', { recursive: true }));
  say('rmdir', await ask('rmdir', 'dir'));
  say('rmdir all', await ask('rmdir', 'dir/', { recursive: true }));
  say('create', await ask('create', 'queue', 'first'));
  say('create', await ask('create', 'queue', 'second'));
}

/* The next `count` events of a watcher. */
function collect(watcher, count) {
  return new Promise((resolve, reject) => {
    const events = [];
    watcher.on('change', (event) => {
      events.push([event.action, event.node, event.prevNode]);
      if (events.length === count) {
        watcher.stop();
        resolve(events);
      }
    });
    watcher.on('error', reject);
  });
}

async function watches() {
  const index = (await ask('set', 'w/a', '1'))[1].modifiedIndex;
  const all = collect(client.watcher('w', index, { recursive: true }), 4);
  const one = collect(client.watcher('w/b', index), 2);
  await ask('set', 'w/b', '2');
  await ask('del', 'w/b');
  await ask('del', 'w/a');
  say('all', await all);
  say('one', await one);
  /* fallen behind: the watcher is told, and goes on */
  for (let i = 0; i < 1001; i++) await ask('set', 'w/many', String(i));
  const late = client.watcher('w/late', index);
  const seen = collect(late, 1);
  await new Promise((resolve) => late.on('resync', resolve));
  await ask('set', 'w/late', '1');
  say('late', await seen);
}

async function others() {
  say('raw', await ask('raw', 'GET', 'v2/keys/w/late', null, {}));
  say('machines', await ask('machines'));
  say('leader', await ask('leader'));
  say('self', (await ask('selfStats')).state);
  say('version', /^\{"etcdserver"/.test(JSON.stringify(await ask('version'))));
  const stranger = new Etcd([endpoint], { auth: { user: 'ann', pass: 'x' }, timeout: 5000 });
  say('password', await new Promise((resolve) => stranger.get('w/late', (error, reply) =>
    resolve(error ? error.message : reply.node.value))));
}

/* A write that takes a second reports less. This comes last, because each attempt uses up an index. */
async function ttl() {
  let left;
  for (let i = 0; i < 10 && left !== 600; i++) {
    left = (await ask('set', 'brief', 'x', { ttl: 600 }))[1].ttl;
  }
  say('ttl', left);
}

keys().then(watches).then(others).then(ttl).then(() => process.exit(0), (e) => {
  console.error(e);
  process.exit(1);
});
