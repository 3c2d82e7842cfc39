"""Returning to etcd: the agreement on a last state (lib/proto/freeze.h), and a real etcd restored from our snapshots.

tests/hosts/test_adopt_return.py tests the command that drives the agreement.
"""

import json
import os
import random
import shutil
import subprocess
import threading
import time

from tests.lib import Cluster, Target, error_of, expect, options, pb, throughout, until
from tests.lib.wire.protobuf import msg
from tests.parity.agreement import (ACTIVATE, ALARM, DEACTIVATE, EXPORTED, FINAL, FROZEN, LEARNER, LONG_NAME, OBSTACLE, READY,
                                    REFUSAL, STATE, V2_AUTH, V2_KEYS, digest, freeze, snapshot, vote)

UNUSUAL_LEASES = (-5, 2**63 - 1)
EVERYTHING = {"key": b"\0", "range_end": b"\0"}


def restore(cluster, paths):
    """Gives each member of a cluster that has not started the data of a snapshot, with its own program's tool."""
    beside = os.path.dirname(cluster.target.program)
    tool = next(filter(None, (shutil.which(name, path=beside) for name in
                              (("etcdutl", "etcdctl") if cluster.target.is_etcd else ("conclavectl",)))))
    for member, path in zip(cluster.members, paths):
        done = subprocess.run([tool, "snapshot", "restore", path, "--name", member.name, "--data-dir", member.data_dir,
                               "--initial-advertise-peer-urls", member.peer_url, "--initial-cluster",
                               ",".join(f"{m.name}={m.peer_url}" for m in cluster.members)],
                              env={"ETCDCTL_API": "3"}, capture_output=True, text=True, check=False)
        expect(f"the restore succeeds: {done.stderr}", done.returncode == 0)
    return cluster.start()


def test_lease_is_renewed_in_full_by_a_restored_etcd():
    ttl = 600

    def expect_whole_ttl(client, since):
        expect("the lease has its whole TTL", client.time_to_live(lease) >= ttl - 1 - (time.monotonic() - since))

    with Cluster(1) as ours, Cluster(1, target=Target("etcd")) as etcd, Cluster(1) as direct, Cluster(1) as back:
        with ours.start().client() as client:
            lease = client.grant(ttl)
            client.put("key", lease=lease)
            for unusual in UNUSUAL_LEASES:
                client.call("Lease/LeaseGrant", pb.LeaseGrantRequest(ID=unusual, TTL=ttl))
            until("the lease has aged", lambda: client.time_to_live(lease) <= ttl - 6, pause_s=0.2)
        path = snapshot(ours.members[0])
        with restore(etcd, [path]).client() as client:
            began = time.monotonic()
            expect("the renewal", client.keep_alive(lease), ttl)
            expect_whole_ttl(client, began)
            expect("leases with unusual IDs", [client.keep_alive(other) for other in UNUSUAL_LEASES], [ttl, ttl])
            client.put("etcd", "has gone on")
        with restore(direct, [path]).client() as client:
            expect("Conclave keeps the remaining TTL", 0 < client.time_to_live(lease) <= ttl - 3)
        began = time.monotonic()
        with restore(back, [snapshot(etcd.members[0])]).client() as client:
            expect_whole_ttl(client, began)


class Load(threading.Thread):
    """Writes each key once, so that its outcome says whether the key has to exist."""

    def __init__(self, cluster, seed):
        super().__init__(daemon=True)
        self.cluster, self.seed, self.ending = cluster, seed, threading.Event()
        self.acknowledged, self.leases, self.users, self.refused = {}, [], [], set()

    def run(self):
        rng = random.Random(self.seed)
        with self.cluster.client() as client:
            for n in range(10**9):
                if self.ending.wait(0.005):
                    return
                key = f"{self.seed}/{n}".encode()
                if error_of(self.write, client, rng, key) == REFUSAL:
                    self.refused.add(key)

    def write(self, client, rng, key):
        kind = rng.choices(("put", "leased", "churn", "delete", "brief", "user"), (8, 2, 4, 2, 1, 0.5))[0]
        if kind in ("put", "leased"):
            lease = client.grant(600, timeout=3) if kind == "leased" else 0
            self.leases += [lease] if lease else []
            value = rng.randbytes(rng.choice((0, 10, 5000)))
            self.acknowledged[key] = (value, client.put(key, value, lease, timeout=3).header.revision, lease)
        elif kind == "churn":
            client.put(f"churn/{rng.randrange(5)}", key, timeout=3)
        elif kind == "delete":
            client.call("KV/DeleteRange", pb.DeleteRangeRequest(key=b"churn/%d" % rng.randrange(5)), timeout=3)
        elif kind == "brief":
            client.put(b"brief/" + key, lease=client.grant(2, timeout=3), timeout=3)
        else:
            client.call("Auth/UserAdd", msg((1, key), (2, "password")), timeout=3)
            self.users.append(key)


def read_all(client, compacted, revision):
    """Leases of 2 s expire in etcd, so keys are read as of the last revision."""
    events = []
    with client.stream("Watch/Watch", pb.WatchResponse, 60) as stream:
        stream.send(pb.WatchRequest(create_request=pb.WatchCreateRequest(start_revision=compacted + 1, **EVERYTHING)))
        while not events or events[-1].kv.mod_revision < revision:
            events += next(stream).events
    return {"keys": list(client.call("KV/Range", pb.RangeRequest(revision=revision, **EVERYTHING), pb.RangeResponse).kvs),
            "history": [e for e in events if e.kv.mod_revision <= revision],
            "older history": error_of(client.range, "x", revision=compacted - 1),
            "users": list(client.call("Auth/UserList", b"", pb.AuthUserListResponse).users)}


def expect_closed(member, lease):
    with member.client() as client:
        for what, call in {"a write": lambda: client.put("late"), "a read": lambda: client.get("late"),
                           "a keep-alive": lambda: client.keep_alive(lease)}.items():
            expect(f"{member} refuses {what}", error_of(call), REFUSAL)


@options(seeds=[1], long_seeds=range(1, 6), timeout_s=400)
def test_etcd_gets_every_acknowledged_write(seed):
    rng = random.Random(str(seed))
    with Cluster(3, ["--bcrypt-cost=4"]) as cluster, Cluster(3, target=Target("etcd")) as etcd:
        cluster.start()
        loads = [Load(cluster, f"{seed}.{i}") for i in range(3)]

        def await_more(name):
            counts = [len(getattr(load, name)) for load in loads]
            until(f"more writes are {name}", lambda: all(len(getattr(load, name)) > n + 10
                                                         for load, n in zip(loads, counts)), 90)

        def crash_one():
            member = rng.choice(cluster.members)
            member.crash()
            member.launch()
            cluster.wait_healthy()

        for load in loads:
            load.start()
        await_more("acknowledged")
        with cluster.client() as client:
            lease = client.grant(600)
            compacted = client.put("held", lease=lease).header.revision
            client.call("KV/Compact", pb.CompactionRequest(revision=compacted))
        freeze(cluster)
        await_more("refused")
        vote(rng.choice(cluster.members), DEACTIVATE, *rng.choice([(STATE, 0), (READY, rng.choice(cluster.members).id)]))
        crash_one()
        await_more("acknowledged")

        index, paths = freeze(cluster), {}
        with cluster.client() as client:
            revision = client.get("held")[1]
            state = read_all(client, compacted, revision)
        for i, member in enumerate(rng.sample(cluster.members, 3)):
            if i == 1:
                crash_one()
            with member.client(wait_for_ready=True) as client:
                until("a keep-alive succeeds", lambda: error_of(client.keep_alive, lease) is None)  # noqa: B023
                expect("the frozen revision", client.get("held")[1], revision)
            paths[member] = snapshot(member)
            rows = vote(member, ACTIVATE, EXPORTED, index << 32 | digest(paths[member]))
            expect(f"the export of {member} equals the others", member.id in rows[EXPORTED])
            expect("whether the state is final", FINAL in rows, i == 2)
        expect("nothing cancels a final state", FINAL in vote(cluster.members[0], DEACTIVATE, STATE))
        for member in cluster.members:
            until(f"{member} knows it", lambda: FINAL in vote(member))  # noqa: B023
            expect_closed(member, lease)
        for member in cluster.members:
            member.crash()
        for member in cluster.members:
            member.launch()
        for member in cluster.members:
            expect(f"{member} still knows it", FINAL in vote(member, DEACTIVATE, STATE))
            expect_closed(member, lease)
        for load in loads:
            load.ending.set()
            load.join()
        for member in cluster.members:
            member.stop()

        restore(etcd, [paths[member] for member in cluster.members])
        for member in etcd.members:
            with member.client(wait_for_ready=True) as client:
                found = read_all(client, compacted, revision)
            for name, wanted in state.items():
                expect(f"etcd's {member} has the same {name}", found[name] == wanted)
        keys = {kv.key: (kv.value, kv.mod_revision, kv.lease) for kv in found["keys"]}
        with etcd.client() as client:
            for load in loads:
                expect("lost writes", [key for key, wanted in load.acknowledged.items() if keys.get(key) != wanted], [])
                expect("refused writes that were applied", load.refused & set(keys), set())
                expect("lost users", {name.decode() for name in load.users} - set(found["users"]), set())
                expect("lost leases", [lease for lease in load.leases if client.time_to_live(lease) <= 0], [])
            until("abandoned leases expire", lambda: client.range("brief/", prefix=True).count == 0)
            expect("alarms", len(client.call("Maintenance/Alarm", b"", pb.AlarmResponse).alarms), 0)
        return f"{sum(len(load.acknowledged) for load in loads)} acknowledged, {sum(len(load.refused) for load in loads)} refused"


def test_agreement_needs_all_hosts_and_one_state():
    with Cluster(3, ["--bcrypt-cost=4"]) as cluster:
        a, b, c = cluster.start().members
        cluster.enable_auth()
        with cluster.client() as client:
            expect("a read through the log changes nothing", vote(a, ACTIVATE, STATE), {STATE: [0]})
            vote(a, ACTIVATE, READY)
            expect("a minority freezes nothing", FROZEN not in vote(a, ACTIVATE, FROZEN, 1))
            vote(b, ACTIVATE, READY)
            expect("a majority has to ask for it", FROZEN not in vote(a, ACTIVATE, FROZEN))
            expect("the rows are no alarms", len(client.call("Maintenance/Alarm", b"", pb.AlarmResponse).alarms), 0)
            until("it is healthy", lambda: json.loads(a.http("/health")[1])["health"] == "true")  # A check has under a second.
            expect("the status has no error", b"alarm" not in client.call("Maintenance/Status"))

            lease = client.grant(4)
            client.put("leased", lease=lease)
            first = vote(a, ACTIVATE, FROZEN, 1)[FROZEN][0]
            before = client.get("leased")
            for name, request in {"KV/DeleteRange": msg((1, "leased")), "KV/Compact": msg((1, before[1])),
                                  "Lease/LeaseRevoke": msg((1, lease)), "Lease/LeaseGrant": msg((1, 60)),
                                  "Auth/RoleAdd": msg((1, "role")), "Auth/AuthDisable": b""}.items():
                expect(name, error_of(client.call, name, request), REFUSAL)
            client.log_in()
            throughout("no lease expires", lambda: client.get("leased") == before, 5)

            expect("a host that is not ready does not count", EXPORTED not in vote(c, ACTIVATE, EXPORTED, first << 32 | 7))
            vote(a, ACTIVATE, EXPORTED, first << 32 | 7)
            expect("another state does not count", vote(b, ACTIVATE, EXPORTED, first << 32 | 8)[EXPORTED], [a.id])
            rows = vote(a, DEACTIVATE, READY, b.id)
            expect("a withdrawal thaws", (FROZEN in rows, EXPORTED in rows, rows[READY]), (False, False, [a.id]))
            until("the lease expires", lambda: client.get("leased")[0] is None)

            freeze(cluster)
            expect("an earlier freeze does not count", EXPORTED not in vote(a, ACTIVATE, EXPORTED, first << 32 | 7))
            cluster.remove_member(c)
            expect("a change of members cancels", list(vote(a, ACTIVATE, FROZEN)), [STATE])
            until("writes continue", lambda: error_of(client.put, "open") is None)


def test_what_etcd_cannot_restore_prevents_the_freeze():
    with Cluster(1) as cluster:
        member = cluster.start().members[0]

        def expect_obstacle(obstacle):
            vote(member, ACTIVATE, READY)
            rows = vote(member, ACTIVATE, FROZEN, 1)
            expect("the obstacle", (rows.get(OBSTACLE), FROZEN in rows), ([obstacle], False))

        def v2(method, path, *data):
            subprocess.run(["curl", "-sSf", "--noproxy", "*", "-X", method, f"{member.client_url}/v2/{path}", *data],
                           check=True, stdout=subprocess.DEVNULL)

        with cluster.client() as client:
            freeze(cluster)
            expect("a v2 write fails", member.http("/v2/keys/dir?value=x", "")[0] >= 500)
            vote(member, ACTIVATE, 1, member.id)
            expect("an alarm cancels", FROZEN not in vote(member))
            expect_obstacle(ALARM)
            vote(member, DEACTIVATE, 1, member.id)
            v2("PUT", "keys/key?value=x")
            expect_obstacle(V2_KEYS)
            v2("DELETE", "keys/key")
            v2("PUT", "auth/users/old", "-d", '{"user":"old","password":"x"}')
            expect_obstacle(V2_AUTH)
            v2("DELETE", "auth/users/old")
            client.call("Auth/RoleAdd", msg((1, "r" * 40000)))
            expect_obstacle(LONG_NAME)
            client.call("Auth/RoleDelete", msg((1, "r" * 40000)))
            learner = cluster.add_member(learner=True)
            cluster.members.remove(learner)
            expect_obstacle(LEARNER)
            client.call("Cluster/MemberRemove", msg((1, learner.id)))
            freeze(cluster)


def test_client_port_cannot_advance_the_agreement():
    with Cluster(1) as cluster, cluster.start().client() as client:
        for row in (READY, FROZEN, EXPORTED):
            expect("the response", error_of(client.call, "Maintenance/Alarm", msg((1, ACTIVATE), (3, row))),
                   "etcdserver: permission denied")
        expect("the rows", list(vote(cluster.members[0])), [STATE])
