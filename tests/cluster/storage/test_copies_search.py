"""Members copy each other's keyspaces in a seeded order: by snapshots, repairs and replacements, between kills.

The oracle is the acknowledged writes. Equal members must never be taken to differ, and every copy must be confirmed in the end.
If one member starts with a wrong value, no number of its copies may replace the keyspace of a member that is right.
"""

import os
import random
import re

from etcd3.etcdrpc import rpc_pb2 as pb

from tests import lib
from tests.cluster.shared.divergence import COPIED, SHORT_LOG, change_on_disk, has_mark, refuses_reads
from tests.cluster.shared.membership import ctl
from tests.cluster.shared.v2 import Keys
from tests.lib import error_of, expect, options, until

RIGHT, WRONG = "the right value", "the wrong value"
DIFFERENCE = r".*(?:has chain hash|found to differ|of the majority|other metadata|CORRUPT alarm).*"


class Dispute(Exception):
    """The members refuse requests, so no further step is possible."""


class Search:
    def __init__(self, cluster, seed):
        self.cluster, self.random = cluster, random.Random(seed)
        self.acknowledged = {}
        self.witness = None  # It is right, and no step takes its keyspace.

    def running(self):
        return [m for m in self.cluster.members if m.is_running]

    def wait(self, what, predicate):
        def look():
            if self.witness and any("no majority has others" in m.log() for m in self.cluster.members):
                raise Dispute
            return predicate()

        until(what, look, 120, pause_s=0.1, despite=lib.RpcError)

    def write(self, count):
        with self.cluster.client(*self.running()) as client:
            for _ in range(count):
                key = f"key/{len(self.acknowledged)}".encode()
                self.wait("a write", lambda k=key: client.put(k, k))
                self.acknowledged[key] = key

    def change_metadata(self):
        """These may fail, but must do so at all members alike."""
        lease = self.random.randint(1, 3)
        delete_and_put = pb.TxnRequest(success=[
            pb.RequestOp(request_delete_range=pb.DeleteRangeRequest(key=b"z", range_end=b"\0")),
            pb.RequestOp(request_put=pb.PutRequest(key=b"z", lease=lease))])
        requests = [("Lease/LeaseGrant", pb.LeaseGrantRequest(ID=lease, TTL=self.random.choice([2, 600]))),
                    ("KV/Txn", delete_and_put),
                    ("Lease/LeaseRevoke", pb.LeaseRevokeRequest(ID=self.random.randint(1, 3))),
                    ("Auth/RoleAdd", pb.AuthRoleAddRequest(name=f"role-{lease}")),
                    ("KV/Compact", pb.CompactionRequest(revision=len(self.acknowledged), physical=lease == 1))]
        with self.cluster.client(*self.running()) as client:
            for method, request in requests:
                if self.random.random() < 0.7:
                    error_of(client.call, method, request)

    def start_for_copy(self, member):
        """A daemon of any member may die while the keyspace is under way."""
        begun = member.log_mark()
        victim, daemon = self.random.choice(self.cluster.members), self.random.choice(["raftd", "stored", None, None])
        member.launch()
        self.wait(f"{member} receives a keyspace or serves", lambda: "receiving the keyspace" in member.log(begun)
                  or member.state_name() in ("serving", "learner"))
        if daemon:
            print(f"  killing {daemon} of {victim}")
            until(f"{victim} has a {daemon}", lambda: victim.pid(daemon))
            victim.kill(daemon)

    def lag(self, member):
        member.stop()
        self.write(200)
        self.change_metadata()
        self.start_for_copy(member)

    def lose_wal(self, member):
        member.crash()
        member.lose_wal()
        self.start_for_copy(member)

    def corrupt(self, member):
        member.stop()
        os.truncate(f"{member.data_dir}/member/db/CURRENT", 3)
        self.start_for_copy(member)

    def replace(self, member):
        member.stop()
        self.cluster.remove_member(member)
        learner = self.cluster.add_member(learner=True)
        self.start_for_copy(learner)
        self.wait(f"{learner} has caught up", lambda: learner.state_name() == "learner")
        self.cluster.promote(learner)

    def crash_all(self, _):
        for member in self.cluster.members:
            member.crash()
        for member in self.cluster.members:
            member.launch()

    def take(self, step, member):
        print(step.__name__, member, flush=True)
        step(member)
        self.wait("all serve", lambda: all(m.state_name() == "serving" for m in self.cluster.members))
        self.write(3)
        self.change_metadata()

    def run(self, steps, count):
        for _ in range(count):
            self.take(self.random.choice(steps), self.random.choice([m for m in self.cluster.members if m is not self.witness]))
        self.wait("all copies are confirmed", lambda: not any(has_mark(m, "copied") for m in self.cluster.members))

    def check_writes(self, member):
        with member.client(wait_for_ready=True) as client:
            def has_all():
                return self.acknowledged.items() <= {(kv.key, kv.value) for kv in client.range("key/", True, serializable=True).kvs}

            until(f"{member} has the acknowledged writes", has_all, despite=lib.RpcError)


@options(seeds=[1], long_seeds=range(2, 12), in_long={"steps": 12}, not_on_etcd="about comparisons of ours")
def test_equal(seed, steps=5):
    flags = ["--experimental-corrupt-check-time=1s"] if seed % 3 == 0 else []
    with lib.Cluster(5 if seed % 4 == 0 else 3, SHORT_LOG + flags).start() as cluster:
        search = Search(cluster, seed)
        search.write(200)
        search.take(search.corrupt, cluster.members[0])
        search.run([search.lag, search.lose_wal, search.corrupt, search.replace, search.crash_all], steps)
        cluster.check_equal()
        search.check_writes(cluster.members[0])
        expect("the alarms", ctl(cluster.members[0], "alarm", "list"), "")
        cluster.stop()
        logs = "".join(m.log() for m in cluster.members + cluster.others)
        expect("the reported differences", re.findall(DIFFERENCE, logs), [])
        return f"{logs.count('receiving the keyspace')} transfers"


@options(seeds=[1, 4], long_seeds=[2, 3, *range(5, 12)], not_on_etcd="about LevelDB")
def test_one_wrong(seed, steps=2):
    def value_at(member):
        return Keys(member).do("GET", "/key")[1]["node"]["value"]

    with lib.Cluster(3, SHORT_LOG).start() as cluster:
        search = Search(cluster, seed)
        search.witness, odd, third = cluster.members
        Keys(odd).do("PUT", "/key", {"value": RIGHT})
        odd.stop()
        change_on_disk(odd, RIGHT.encode(), WRONG.encode())
        odd.launch()
        cluster.move_leader(odd if seed % 2 == 1 else search.witness)
        try:
            search.take(search.lag, third)
            search.run([search.lag, search.lose_wal, search.corrupt, search.crash_all], steps)
            outcome = "mended"
        except Dispute:
            outcome = "disputed"
        for member in cluster.members:
            if not member.is_running:
                member.launch()
        for member in cluster.members:
            until(lambda m=member: f"{m}, which is {m.state_name()}, is right or refuses reads",
                  lambda m=member: m.state_name() in ("serving", "disputed", "differing") and (
                      value_at(m) == RIGHT or refuses_reads(m)), 120, pause_s=0.5)
        expect("the value of the right member", value_at(search.witness), RIGHT)
        search.witness.expect_not_logged(COPIED)
        search.check_writes(search.witness)
        return outcome
