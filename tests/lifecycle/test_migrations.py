"""Random migrations: a seeded workload on three etcd members, which Conclave then continues.

A seed chooses each member's snapshot-count and WAL placement, the requests (etcd_workload.py), the membership
changes, and when and how each member stops. The oracle is etcd itself, restarted on a copy of the directories.
The migrated cluster must match it, and must then stay identical while each member in turn leads and expires leases.
The seed fixes the plan but not the timing, so a failure may need several runs. `--with etcd=PATH` chooses the etcd.
"""

import contextlib
import os
import random
import re
import shutil
import signal
import subprocess

from tests.compat.stored import unpack
from tests.lib import Failure, options, until
from tests.lib.harness import HEAL_S, Cluster, Member, Target
from tests.lib.ports import free_port
from tests.lib.wire import b64
from tests.lifecycle.etcd_workload import LONG_TTL, Api, Noise, Unavailable, Workload, retried
from tests.lifecycle.follower import Follower

FLAGS = ["--bcrypt-cost", "4", "--heartbeat-interval", "50", "--election-timeout", "500",
         "--strict-reconfig-check=false"]
PLACEMENTS = ["default", "default", "spelled out", "inside member", "wal-dir", "linked wal", "linked member"]
REPAIR = "repairing the keyspace"


class Node(Member):
    """A member with its own snapshot-count and WAL placement. Its directory `disk` stands for another disk."""

    def __init__(self, cluster, rng, placements):
        super().__init__(cluster, f"n{len(cluster.members) + 1}")
        self.api = Api(self)
        self.follower = None
        self.placement = rng.choice(placements)
        self.disk = os.path.join(self.dir, "disk")
        self.flags = ["--snapshot-count", str(rng.choice([3, 7, 20, 50, 100000]))]
        wal_dir = {"spelled out": f"{self.data_dir}/member/wal", "inside member": f"{self.data_dir}/member/log",
                   "wal-dir": f"{self.disk}/wal"}.get(self.placement)
        self.wal_dir = wal_dir or ""
        if wal_dir:
            self.flags += ["--wal-dir", wal_dir]
        os.mkdir(self.disk)
        cluster.members.append(self)

    def args(self):
        return super().args() + self.flags

    def launch(self):
        # A copied installation would otherwise run the daemons at its original prefix.
        self.environment["CONCLAVE_LIBEXECDIR"] = os.path.join(os.path.dirname(self.cluster.target.program),
                                                               "../libexec/conclave")
        super().launch()

    def halt(self, signum):
        if self.proc is not None:
            self.proc.send_signal(signum)
            self.proc.wait(2 * HEAL_S)
            self.proc = None

    def link(self):
        """Moves the WAL or the whole member of a stopped etcd to the other disk."""
        path = {"linked wal": "member/wal", "linked member": "member"}.get(self.placement)
        if path:
            there = os.path.join(self.disk, os.path.basename(path))
            os.rename(os.path.join(self.data_dir, path), there)
            os.symlink(there, os.path.join(self.data_dir, path))

    def follow(self):
        if self.follower is None:
            self.follower = Follower(self, self.wal_dir, 500)
        else:
            self.follower.kill()
            self.follower.start()

    def take_copy(self):
        self.follower.install()
        self.placement, self.flags = "default", self.flags[:2]

    def check_placement(self):
        wal = {"inside member": f"{self.data_dir}/member/log", "wal-dir": f"{self.disk}/wal",
               "linked wal": f"{self.disk}/wal", "linked member": f"{self.disk}/member/wal"}.get(
                   self.placement, f"{self.data_dir}/member/wal")
        opened = {os.path.realpath(f"/proc/{pid}/fd/{fd}") for pid in [self.pid("raftd")]
                  for fd in os.listdir(f"/proc/{pid}/fd")}
        if {os.path.dirname(path) for path in opened if path.endswith(".wal")} != {os.path.realpath(wal)}:
            raise Failure(f"{self.name}: the WAL ({self.placement}) is no longer in {wal}")


def start(nodes):
    for node in nodes:
        node.launch()
    for node in nodes:
        serves(node)


def serves(node):
    def look():
        if node.proc.poll() is not None:
            raise Failure(f"{node.name} ({node.placement}) exited: {node.log().splitlines()[-1]}")
        if "--enable-v2" not in node.cluster.flags:
            return node.api.must("kv/range", key=b64("k"))
        return node.api.v2("GET", "/?quorum=true")[0] == 200
    until(f"{node.name} serves", look, pause_s=0.1, despite=Unavailable)


def member_id(node):
    return retried(lambda: node.api.must("maintenance/status"))["header"]["member_id"]


class Run:
    def __init__(self, seed, cluster, is_live=False, nodes=None):
        self.is_live = is_live
        self.follow_rng = random.Random(-seed)
        self.placements = ["default", "wal-dir"] if is_live else PLACEMENTS
        self.rng = random.Random(seed)
        self.cluster = cluster
        self.nodes = nodes or [Node(cluster, self.rng, self.placements) for _ in range(self.rng.choice([2, 3, 3]))]
        self.work = Workload(random.Random(self.rng.random()), self.nodes, "--enable-v2" in cluster.flags)

    # ---- under etcd ----

    def members(self):
        return self.work.must("cluster/member/list")["members"]

    def add(self, peer_url, is_learner):
        def added():
            self.work.call("cluster/member/add", peerURLs=[peer_url], isLearner=is_learner)
            return [m["ID"] for m in self.members() if m["peerURLs"] == [peer_url]]
        return until(f"{peer_url} is added", added, pause_s=0.1)[0]

    def remove(self, ident):
        def removed():
            self.work.call("cluster/member/remove", ID=ident)
            return all(m["ID"] != ident for m in self.members())
        until(f"{ident} is removed", removed, pause_s=0.1)

    def join(self):
        node = Node(self.cluster, self.rng, self.placements)
        node.state = "existing"
        node.own_way = ["--initial-cluster", ",".join(f"{n.name}={n.peer_url}" for n in [*self.nodes, node])]
        ident = self.add(node.peer_url, True)
        for other in self.nodes:  # etcd exits if the member that it asks has not heard of it.
            until(f"{other.name} lists {node.name}", lambda api=other.api: any(
                m["ID"] == ident for m in api.must("cluster/member/list")["members"]), despite=Unavailable)
        node.launch()

        def promoted():
            if node.proc.poll() is not None:
                raise Failure(f"{node.name} exited: {node.log_tail()}")
            self.work.call("cluster/member/promote", ID=ident)
            return not any(m.get("isLearner") for m in self.members())
        until(f"{node.name} is promoted", promoted, pause_s=0.1)
        serves(node)
        self.nodes.append(node)

    def replace(self, node):
        ident = member_id(node)
        self.nodes.remove(node)
        if node.follower:
            node.follower.kill()
        node.halt(signal.SIGKILL)
        self.remove(ident)
        self.join()

    def any_signal(self):
        return self.rng.choice([signal.SIGTERM, signal.SIGKILL])

    def steps(self, count):
        """Requests, between which conversions begin, are killed, and lose the file that they have read."""
        rng = self.follow_rng
        for _ in range(count):
            self.work.steps(1)
            node = rng.choice(self.nodes)
            if self.is_live and rng.random() < 0.08:
                node.follow()
            elif self.is_live and rng.random() < 0.02 and node.proc is not None:
                retried(lambda n=node: n.api.v3("maintenance/defragment"))

    def await_copies(self):
        for node in self.nodes:
            if node.follower is None:
                node.follow()
        for node in self.nodes:
            node.follower.await_ready()

    def finish_copies(self):
        for node in self.nodes:
            error = node.follower.finish()
            # A difference from etcd is repaired by converting again, which would hide its cause.
            if error or any("but the copy has" in remark for remark in node.follower.remarks):
                raise Failure(f"{node.name}: {error}, after {node.follower.remarks}")

    def live_with_etcd(self):
        rng, work = self.rng, self.work
        start(self.nodes)
        work.prepare()
        self.steps(rng.randrange(60))
        if rng.random() < 0.3:
            self.remove(self.add(f"http://127.0.0.1:{free_port()}", True))
        if len(self.nodes) == 2:
            self.join()
        elif rng.random() < 0.3:
            self.replace(rng.choice(self.nodes))
        elif rng.random() < 0.4:
            node = rng.choice(self.nodes)
            node.halt(self.any_signal())
            self.steps(rng.randrange(20))
            start([node])
        self.steps(rng.choice([0, 10, 80]))
        noise = Noise(work) if work.uses_v3 and rng.random() < 0.6 else None
        if self.is_live:
            self.await_copies()
            work.steps(self.follow_rng.choice([0, 30]))
        first, *others = rng.sample(self.nodes, 3)
        first.halt(self.any_signal())
        work.steps(rng.choice([0, 5, 40]))
        work.settle()
        # A leader's clean stop waits seconds for a follower that is gone, so the leader stops first.
        leader = retried(lambda: others[0].api.must("maintenance/status")).get("leader")
        for node in others if leader == member_id(others[0]) else others[::-1]:
            node.halt(self.any_signal())
        if noise:
            noise.stop()
        if self.is_live:
            self.finish_copies()
        for node in self.nodes:
            node.link()

    def ask_etcd(self):
        """What etcd itself makes of the directories, which are then put back."""
        paths = [path for node in self.nodes for path in (node.data_dir, node.disk)]
        for path in paths:
            subprocess.run(["cp", "-a", "--sparse=always", path, path + ".original"], check=True)
        start(self.nodes)
        found = self.work.observe(self.nodes[0])
        for node in self.nodes:
            node.halt(signal.SIGKILL)
        for path in paths:
            shutil.rmtree(path)
            os.rename(path + ".original", path)
        return found

    # ---- under Conclave ----

    def migrate(self, target):
        self.cluster.target = target
        if not self.work.has_v2:  # The checks read v2 keys in any case.
            self.cluster.flags.append("--enable-v2")
        for node in self.cluster.members:
            os.rename(node.log_path, node.log_path + ".etcd")
        for node in self.nodes if self.is_live else []:
            node.take_copy()
        start(self.rng.sample(self.nodes, 3))

    def compare(self, wanted):
        for node in self.nodes:
            node.check_placement()
            for what, found in self.work.observe(node).items():
                if found != wanted[what]:
                    raise Failure(f"{node.name}: {what} is {found}, and etcd has {wanted[what]}")
            self.work.check_noise(node)

    def lead(self, node):
        ident = member_id(node)

        def leads():
            leader = retried(lambda: node.api.must("maintenance/status")).get("leader")
            for other in self.nodes:
                if leader != ident and member_id(other) == leader:
                    retried(lambda o=other: o.api.v3("maintenance/transfer-leadership", targetID=ident))
            return leader == ident
        until(f"{node.name} leads", leads, pause_s=0.05)

    def expiring(self, node):
        """The keys, leases and v2 keys with a short TTL that a member still has."""
        api = node.api
        leases = api.must("lease/leases").get("leases", [])
        return ([kv["key"] for kv in api.must("kv/range", key=b64("short/"), range_end=b64("short0")).get("kvs", [])] +
                [lease["ID"] for lease in leases if int(lease["ID"]) < LONG_TTL] +
                [n["key"] for n in api.v2("GET", "/short?quorum=true")[1].get("node", {}).get("nodes", [])])

    def keep_running(self):
        for node in self.rng.sample(self.nodes, 3):
            self.lead(node)
            self.work.write_short_lived(1)
            for n in self.nodes:
                until(lambda n=n, leader=node: f"under {leader.name}, {n.name} expires {self.expiring(n)}",
                      lambda n=n: not retried(lambda: self.expiring(n)), pause_s=0.2)

    def difference(self):
        """The first thing in which the members differ, or None."""
        self.work.settle()
        first, *others = [{**self.work.observe(n), "v2 index": n.api.v2_index} for n in self.nodes]
        return next((f"{what}: {found} and {first[what]}" for other in others for what, found in other.items()
                     if found != first[what]), None)

    def lease_grants(self):
        return {node.metric("conclave_stored_lease_grants") for node in self.nodes}

    def has_equal_grants(self):
        return len(counts := self.lease_grants()) == 1 and None not in counts

    def check_identical(self):
        if difference := self.difference():
            raise Failure(f"the members differ in {difference}")
        until(lambda: f"the members count the same lease grants: {self.lease_grants()}", self.has_equal_grants)

    def check_contents(self):
        marks = {node: node.log_mark() for node in self.nodes}
        until("the members compare their contents",
              lambda: any(re.search(r"compared what 3 of .*: \d+ differ", node.log(mark)) for node, mark in marks.items()), pause_s=0.1)
        for node in self.nodes:
            node.expect_not_logged(re.compile(r"compared what 3 of .*: [1-9]\d* differ"))
            node.expect_not_logged(REPAIR)  # which would hide a faulty migration


def has_v2(etcd):
    return "--enable-v2" in subprocess.run([etcd.program, "--help"], stdout=subprocess.PIPE, stderr=subprocess.STDOUT,
                                           text=True, check=False).stdout


@contextlib.contextmanager
def stopped_etcd(seed, etcd, is_live=False):
    """A Run whose etcd members have had their workload."""
    if etcd:
        os.environ["CLUSTER_ETCD"] = os.path.abspath(etcd)
    with Cluster(Target("etcd"), 0, FLAGS + ["--enable-v2"] * has_v2(Target("etcd"))) as cluster:
        run = Run(seed, cluster, is_live)
        run.live_with_etcd()
        yield run


def check_migration(run, target):
    wanted = run.ask_etcd()
    run.cluster.flags += ["--experimental-corrupt-check-time", "1s"]
    run.migrate(target)
    run.compare(wanted)
    run.keep_running()
    run.check_identical()
    run.check_contents()


@options(seeds=[1, 2, 4], long_seeds=range(1, 16))
def test_offline(target, seed, etcd=""):
    with stopped_etcd(seed, etcd) as run:
        check_migration(run, target)


@options(seeds=[3], long_seeds=range(1, 9))
def test_live(target, seed, etcd=""):
    """Each member is converted while etcd runs, as by `conclave adopt`, from a seeded moment on and with kills."""
    with stopped_etcd(seed, etcd, is_live=True) as run:
        check_migration(run, target)


@options(namespaces=True)
def test_upgrade(target):
    """Release 0.1.0 has migrated these members, and has expired v2 keys until they disagreed. They must converge.
    The directories name their peer ports, which are certain to be free only in a namespace."""
    with Cluster(target, 0, [*FLAGS, "--enable-v2"]) as cluster:
        nodes = [Node(cluster, random.Random(0), ["default"]) for _ in range(3)]
        for node, port in zip(nodes, (22931, 11418, 13828), strict=True):
            node.peer_url = f"http://127.0.0.1:{port}"
            unpack("0.1.0-migrated", node.name, node)
        run = Run(0, cluster, nodes=nodes)
        start(nodes)
        until(lambda: f"the members converge: {run.difference()}, lease grants {run.lease_grants()}",
              lambda: not run.difference() and run.has_equal_grants(), pause_s=0.2)
        until("a member reports its repair", lambda: any(REPAIR in node.log() for node in nodes))
        run.keep_running()
        run.check_identical()
