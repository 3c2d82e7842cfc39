"""Leases and locks through kills, pauses and restarts.

A Holder keeps a lease alive through one member and knows until when the newest answer promised it:
the time before the renewal was sent plus the TTL it was answered with. Nobody may see the lease or its
key gone before that. How late a lease ends is not measured, only that it does.
"""

import collections
import threading
import time

import grpc
from etcd3.etcdrpc import rpc_pb2 as pb
from etcd3.etcdrpc import rpc_pb2_grpc as stubs

from tests.cluster.shared.workload import TTL_S, Counting
from tests.lib import Failure, options, until
from tests.lib.harness import WITHOUT_RETRIES, Client, Cluster
from tests.lib.wire.pipeline import Pipeline
from tests.lib.wire.protobuf import field


class Holder:
    def __init__(self, watchers, member, lease_id):
        self.member, self.id = member, lease_id
        self.key = f"hold/{lease_id}".encode()
        self.watchers = watchers  # members asked whether the key is there
        self.renewals = 0
        self.grants = 0
        self.promised = 0.0  # monotonic
        self.early = None
        self.letting_go = threading.Event()
        self.stopping = threading.Event()
        self.threads = [threading.Thread(target=self._renew, daemon=True),
                        threading.Thread(target=self._look, daemon=True)]
        for t in self.threads:
            t.start()

    def _grant(self, lease, kv):
        try:
            lease.LeaseGrant(pb.LeaseGrantRequest(TTL=TTL_S, ID=self.id), timeout=5)
        except grpc.RpcError as e:  # An earlier attempt may have ended before its put.
            if "already exists" not in (e.details() or ""):
                raise
        kv.Put(pb.PutRequest(key=self.key, value=b"x", lease=self.id), timeout=5)
        self.grants += 1

    def _renew_once(self, lease):
        sent = time.monotonic()
        answer = next(iter(lease.LeaseKeepAlive(
            iter([pb.LeaseKeepAliveRequest(ID=self.id)]), timeout=3)))
        if answer.TTL > 0:
            self.promised = max(self.promised, sent + answer.TTL)
            self.renewals += 1
            return True
        if time.monotonic() < self.promised:
            self.early = f"lease {self.id} was gone {self.promised - time.monotonic():.2f} s early"
        return False

    def _renew(self):
        with Client(self.member, WITHOUT_RETRIES) as client:
            lease, held = stubs.LeaseStub(client.channel), False
            while not self.letting_go.is_set():
                try:
                    if not held:
                        self._grant(lease, client.kv)
                    held = self._renew_once(lease)
                except grpc.RpcError as e:
                    if "lease not found" in (e.details() or ""):
                        held = False
                self.letting_go.wait(0.2)

    def _look(self):
        clients = [Client(m) for m in self.watchers]
        turn = 0
        while not self.stopping.is_set():
            turn += 1
            promised, renewals = self.promised, self.renewals
            try:
                record, _ = clients[turn % len(clients)].get(self.key, timeout=3)
                if record is None and renewals > 0 and time.monotonic() < promised:
                    self.early = (f"{self.key} was gone {promised - time.monotonic():.2f} s early,"
                                  f" asked {clients[turn % len(clients)]}")
            except grpc.RpcError:
                pass
            self.stopping.wait(0.05)
        for c in clients:
            c.close()

    def check(self):
        if self.early:
            raise Failure(self.early)

    def is_gone(self):
        self.check()
        try:
            with Client(self.watchers[0]) as client:
                return client.get(self.key)[0] is None
        except grpc.RpcError:
            return False


class Holders:
    def __init__(self, members, count=6):
        self.all = [Holder(members, members[i % len(members)], 7000 + i) for i in range(count)]

    def renew_more(self, n, members=None):
        """Everybody (at these members) renews n times more, and nobody saw anything end early."""
        some = [h for h in self.all if members is None or h.member in members]
        wanted = {h: h.renewals + n for h in some}

        def done():
            for h in self.all:
                h.check()
            return all(h.renewals >= w for h, w in wanted.items())

        until(lambda: f"{n} more renewals: {[(h.member.name, h.renewals) for h in some]}", done, 60)

    def finish(self):
        for h in self.all:
            h.letting_go.set()
        for h in self.all:
            h.threads[0].join()
        until("every lease ends when nobody renews it", lambda: all(h.is_gone() for h in self.all), 60)
        for h in self.all:
            h.stopping.set()
            h.threads[1].join()
            h.check()
        return (f"{sum(h.renewals for h in self.all)} renewals, "
                f"{sum(h.grants for h in self.all)} grants")


def finish(cluster, holders, text=""):
    summary = holders.finish()
    cluster.check_equal()
    cluster.stop()
    return text + summary


def test_lease_kill_leader_of_3(target):
    with Cluster(target, 3).start() as cluster:
        holders = Holders(cluster.members)
        holders.renew_more(5)
        for role in ("raftd", "stored", "gatewayd", "supervisor"):
            victim = cluster.wait_leader()
            victim.kill(role)
            holders.renew_more(5, [m for m in cluster.members if m is not victim])
            victim.wait_healthy()
            holders.renew_more(5)
        return finish(cluster, holders)


def test_lease_pause_leader_of_3(target):
    """The leader stops for longer than an election; what it believed when it goes on counts for nothing."""
    with Cluster(target, 3).start() as cluster:
        holders = Holders(cluster.members)
        holders.renew_more(5)
        for roles in (("raftd", "stored", "gatewayd"), ("raftd",), ("stored",)):
            victim = cluster.wait_leader()
            others = [m for m in cluster.members if m is not victim]
            pids = victim.pause(roles)
            if "raftd" in roles:  # else it leads on, and nobody can renew until it goes on
                holders.renew_more(8, others)
            victim.resume(pids)
            victim.wait_healthy()
            holders.renew_more(5)
        return finish(cluster, holders)


def test_lease_restart_of_1(target):
    with Cluster(target, 1).start() as cluster:
        holders = Holders(cluster.members, 3)
        member = cluster.members[0]
        holders.renew_more(5)
        for role in ("raftd", "stored"):
            member.kill_and_recover(role)
            holders.renew_more(5)
        member.stop()
        member.start()
        holders.renew_more(5)
        return finish(cluster, holders)


def test_lock_counter_of_3(target):
    with Cluster(target, 3).start() as cluster:
        counting = Counting(cluster.members)
        counting.count_more(30)
        for role in ("raftd", "stored", "gatewayd"):
            victim = cluster.wait_leader()
            victim.kill(role)
            counting.count_more(10, [m for m in cluster.members if m is not victim])
            victim.wait_healthy()
        victim = cluster.wait_leader()
        pids = victim.pause(("raftd", "stored", "gatewayd"))
        counting.count_more(10, [m for m in cluster.members if m is not victim])
        victim.resume(pids)
        victim.wait_healthy()
        counting.count_more(20)
        summary = counting.finish(cluster.members[0])
        cluster.check_equal()
        cluster.stop()
        return summary


# ---- very many that end together ----

MANY = 100000
MANY_PER_TXN = 125
# Nobody may be elected, however busy the machine is: that is what is looked at.
PATIENT = ("--heartbeat-interval", "300", "--election-timeout", "3000")


class Putter:
    """Puts to a key of its own, one after the other; none may fail."""

    def __init__(self, member, name):
        self.member, self.key = member, name
        self.count, self.slowest, self.error = 0, 0.0, None
        self.stopping = threading.Event()
        self.thread = threading.Thread(target=self._run, daemon=True)
        self.thread.start()

    def _run(self):
        with Client(self.member) as client:
            while not self.stopping.is_set() and self.error is None:
                began = time.monotonic()
                try:
                    client.put(self.key, b"%d" % self.count, timeout=10)
                except grpc.RpcError as e:
                    self.error = f"put {self.count} at {self.member.name}: {e.code()} {e.details()}"
                self.slowest = max(self.slowest, time.monotonic() - began)
                self.count += 1
                self.stopping.wait(0.005)

    def check(self):
        if self.error:
            raise Failure(self.error)

    def finish(self):
        self.stopping.set()
        self.thread.join()
        self.check()


def _many_key(lease_id):
    return b"many/%d" % lease_id


def _grant(lease_id, ends):
    """A moment of an end for all: each second that goes by, the TTL is one less."""
    return field(1, max(2, round(ends - time.monotonic()))) + field(2, lease_id)


def _attaching(ids):
    put = lambda i: field(2, field(1, _many_key(i)) + field(2, b"v") + field(3, i))
    return b"".join(field(2, put(i)) for i in ids)


def _grant_with_keys(pipe, ids, ends):
    """Leases that end then, and a key on each; those that have one."""
    held = []
    for at in range(0, len(ids), MANY_PER_TXN * 8):
        some = ids[at:at + MANY_PER_TXN * 8]
        if not all(pipe.call_all("/etcdserverpb.Lease/LeaseGrant", [_grant(i, ends) for i in some])):
            raise Failure("a grant was refused")
        txns = [some[i:i + MANY_PER_TXN] for i in range(0, len(some), MANY_PER_TXN)]
        # on a machine that has become slow, a lease may be over by now: then these have no key
        done = pipe.call_all("/etcdserverpb.KV/Txn", [_attaching(t) for t in txns])
        held += [i for txn, ok in zip(txns, done) if ok for i in txn]
    return held


def _deletions(member, prefix):
    """The key of every deletion below the prefix that the event log has."""
    request = pb.WatchCreateRequest(key=prefix, range_end=prefix[:-1] + bytes((prefix[-1] + 1,)),
                                    start_revision=1, filters=[pb.WatchCreateRequest.NOPUT])
    found, done = [], threading.Event()

    def requests():
        yield pb.WatchRequest(create_request=request)
        done.wait()

    with Client(member) as client:
        client.put(prefix + b"end", b"x")
        last = client.kv.DeleteRange(pb.DeleteRangeRequest(key=prefix + b"end")).header.revision
        for answer in stubs.WatchStub(client.channel).Watch(requests(), timeout=60):
            if answer.canceled:
                raise Failure(f"the watch was canceled: {answer}")
            found += [e.kv.key for e in answer.events]
            if answer.events and answer.events[-1].kv.mod_revision >= last:
                break
        done.set()
    return found[:-1]


@options(timeout_s=400)
def test_lease_100000_at_once(target):
    """They end at the same moment, each with a key, while others put: nobody notices."""
    with Cluster(target, 3, PATIENT).start() as cluster:
        leader = cluster.wait_leader()
        term = leader.status().header.raft_term
        follower = next(m for m in cluster.members if m is not leader)
        ids = list(range(1, MANY + 1))
        with Pipeline(leader) as pipe:
            began = time.monotonic()
            held = _grant_with_keys(pipe, ids[:MANY // 20], began + 3)
            took = time.monotonic() - began
            # as long as it seems to take, and a third of it more
            ends = time.monotonic() + 3 + 26 * took
            held += _grant_with_keys(pipe, ids[MANY // 20:], ends)
        cluster.wait_healthy()
        putters = [Putter(m, f"put-by-{m.name}") for m in cluster.members]
        with Client(follower) as client:
            lease = stubs.LeaseStub(client.channel)

            def count():
                for p in putters:
                    p.check()
                return client.kv.Range(pb.RangeRequest(key=b"many/", range_end=b"many0", count_only=True),
                                       timeout=20).count

            began = time.monotonic()
            while left := count():
                goal = max(left - MANY // 20, 0)
                until(lambda: f"the keys go from {left} to {goal}, {count()} are left", lambda: count() <= goal,
                      max(ends - time.monotonic(), 0) + 30, 0.2)
            took = time.monotonic() - began
            until("every lease is gone",
                  lambda: not lease.LeaseLeases(pb.LeaseLeasesRequest(), timeout=20).leases, 30)
        for p in putters:
            p.finish()
        now = {m.status().header.raft_term for m in cluster.members}
        if now != {term}:
            raise Failure(f"the term was {term} and is {now}")
        deleted = collections.Counter(_deletions(follower, b"many/"))
        if deleted != collections.Counter(_many_key(i) for i in held):
            twice = [k for k, n in deleted.items() if n > 1]
            raise Failure(f"{len(held)} keys, {len(deleted)} deleted, twice: {twice[:5]}")
        cluster.check_equal()
        cluster.stop()
        return (f"{len(held)} keys, gone after {took:.1f} s, {sum(p.count for p in putters)} puts, "
                f"slowest {max(p.slowest for p in putters) * 1000:.0f} ms")


def test_lease_with_many_keys(target):
    """Writes go on, and one stored dies, while the keys of one large lease are being deleted."""
    keys = sorted(_many_key(i) for i in range(MANY))
    with Cluster(target, 3, PATIENT).start() as cluster:
        leader = cluster.wait_leader()
        victim, reader = (m for m in cluster.members if m is not leader)
        with Client(leader) as client, Pipeline(leader) as pipe:
            lease = stubs.LeaseStub(client.channel)
            lease.LeaseGrant(pb.LeaseGrantRequest(ID=7, TTL=3600))
            puts = [field(2, field(2, field(1, key) + field(3, 7))) for key in keys]
            if not all(pipe.call_all("/etcdserverpb.KV/Txn", [b"".join(puts[i:i + MANY_PER_TXN])
                                                          for i in range(0, MANY, MANY_PER_TXN)])):
                raise Failure("a key was not attached")
            putter = Putter(reader, "beside")
            lease.LeaseRevoke(pb.LeaseRevokeRequest(ID=7), timeout=30)
            client.put(keys[-1], b"again", timeout=30)
            if not target.is_etcd:
                victim.kill_and_recover("stored")
            left = client.kv.Range(pb.RangeRequest(key=b"many/", range_end=b"many0"), timeout=30).kvs
            if [(kv.key, kv.version) for kv in left] != [(keys[-1], 1)]:
                raise Failure(f"{len(left)} keys are left: {left[:2]}")
            putter.finish()
        for member in victim, reader:
            if [key for key in _deletions(member, b"many/") if key != b"many/end"] != keys:
                raise Failure(f"{member.name} has other deletions than the lease had keys")
        cluster.check_equal()
        cluster.stop()
        return f"{MANY} keys, {putter.count} puts beside"
