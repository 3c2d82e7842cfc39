"""Clusters that are prepared once and restored for each case, and the steps that cases are made of."""

import contextlib
import os
import random
import re
import shutil
import signal
import ssl
import subprocess
import time

from etcd3.etcdrpc import auth_pb2
from etcd3.etcdrpc import rpc_pb2 as pb

from tests.corruption import damage
from tests.corruption.oracle import Oracle, Refused
from tests.corruption.probes import PASSWORD, USER, USER_END, USER_PREFIX, Connection, Probes
from tests.lib import Failure, harness, until
from tests.lib.certificates import Certs

SNAPSHOT_COUNT = 30
SCRUB_S = 0.5
FLAGS = ["--heartbeat-interval=25", "--election-timeout=250", f"--snapshot-count={SNAPSHOT_COUNT}",
         "--snapshot-catchup-entries=5", "--checkpoint-entries=10", "--value-cache-bytes=4096", "--busy-poll=0",
         "--bcrypt-cost=4"]


class Stuck(Exception):
    """No response was wrong, but the cluster did not recover."""


class Exited(Stuck):
    """A member exited although nobody had stopped it."""


def scrub_flags(target):
    """Releases without a scrub can be tested too, which shows that the matrix finds their faults."""
    usage = subprocess.run(["etcd", "--help"], executable=target.program, capture_output=True, text=True, check=True).stdout
    return [f"--scrub-interval={SCRUB_S * 1000:.0f}ms"] if "--scrub-interval" in usage else []


def kill_supervisor(process):
    """Returns when its daemons are gone too. They become our children, since the harness is a subreaper."""
    os.kill(process.pid, signal.SIGSTOP)
    os.waitid(os.P_PID, process.pid, os.WSTOPPED | os.WEXITED | os.WNOWAIT)
    with open(f"/proc/{process.pid}/task/{process.pid}/children", encoding="ascii") as f:
        daemons = [int(pid) for pid in f.read().split()]
    for pid in [*daemons, process.pid]:
        os.kill(pid, signal.SIGKILL)
    process.wait()
    for pid in daemons:
        os.waitpid(pid, 0)


class RootCerts(Certs):
    """The client's certificate authenticates it as root. Peers use certificates in the data directory."""

    def __init__(self):
        super().__init__()
        self.sign("client", "ca", "root")
        self.flags = self.flags[:self.flags.index("--peer-cert-file")] + ["--peer-auto-tls"]
        self.context = ssl.create_default_context(cafile=self.path("bundle.pem"))
        self.context.load_cert_chain(self.path("client.pem"), self.path("client.key"))


def open_v2(connection):
    """The oracle's v2 client has no v2 login."""
    status, body = connection.http("DELETE", "/v2/auth/roles/conclave-closed")
    if status not in (200, 404):
        raise Refused(f"opening the v2 API: {status} {body}")


class Fixture:
    """Variants: "plain"; "secure", with TLS and auth; "rolled", whose first WAL segment is full."""

    def __init__(self, target, size, variant, patience_s):
        tls = RootCerts() if variant == "secure" else None
        self.cluster = harness.Cluster(target, size, FLAGS + scrub_flags(target) + (tls.flags if tls else []), tls)
        self.cluster.flags.append(f"--runtime-dir={self.cluster.dir}/run")
        self.members, self.variant, self.patience_s = self.cluster.members, variant, patience_s
        self.connections = {}
        self.oracle, self.prepared = Oracle(), None
        self.rng, self.probe_rng = random.Random(0), random.Random(0)
        self.copies = {member: [] for member in self.members}  # oldest first; cases start from the last
        self.may_restart = lambda member: False

    def prepare(self):
        """Three runs, each of which leaves tables, a checkpoint and a compacted Raft log."""
        os.makedirs(f"{self.cluster.dir}/run")
        for run in range(3):
            self.launch(*self.members)
            self.write(10)
            if run == 0:
                self.commit(self.oracle.grant)
                self.add_users()
            if run == 1 and self.variant == "rolled":
                for _ in range(9):
                    self.commit(lambda: self.oracle.txn([(b"ballast", bytes(1 << 20), 0)]))
                self.commit(lambda: self.oracle.txn([], [b"ballast"]))
            self.write(2 * SNAPSHOT_COUNT)
            if run > 0:
                self.compact(30)
            self.write(10)
            self.converge()
            self.stop(*self.members)
            for member in self.members:
                self.copies[member].append(damage.read_tree(member.data_dir))
        if crashed := self.cluster.crash_report():
            raise Exited(crashed)
        self.oracle.floor = self.oracle.acknowledged
        self.prepared = self.oracle

    def add_users(self):
        for role in ("root", "reader"):
            self.commit(lambda role=role: self.oracle.add_role(role))
        permission = auth_pb2.Permission(key=USER_PREFIX, range_end=USER_END)
        calls = [("RoleGrantPermission", pb.AuthRoleGrantPermissionRequest(name="reader", perm=permission))]
        for user, role in (("root", "root"), (USER, "reader")):
            calls += [("UserAdd", pb.AuthUserAddRequest(name=user, password=PASSWORD)),
                      ("UserGrantRole", pb.AuthUserGrantRoleRequest(user=user, role=role))]
        if self.variant == "secure":
            calls.append(("AuthEnable", pb.AuthEnableRequest()))
        for name, request in calls:
            send = self.oracle.once(lambda c, name=name: getattr(c.auth, name), request, "already exists")
            self.commit(lambda send=send: self.oracle.issue(send))
        if self.variant == "secure":
            self.commit(lambda: self.oracle.issue(open_v2))

    def restore(self, seed):
        self.oracle = self.prepared.fork()
        self.rng, self.probe_rng = random.Random(f"{seed} writes"), random.Random(f"{seed} probes")
        self.may_restart = lambda member: False
        shutil.rmtree(self.cluster.dir)
        os.makedirs(f"{self.cluster.dir}/run")
        for member in self.members:
            member.environment, member.supervisor_crashes, member.proc = {}, [], None
            damage.write_tree(member.data_dir, self.copies[member][-1])

    # Processes. The harness finds them by scanning /proc, which would cost more than a case does.

    def launch(self, *members):
        """Does not wait: a member may refuse to start, and what it serves in its first moments is probed too."""
        for member in members:
            member.launch()
            self.connections[member] = Connection(member)

    def kill(self, *members):
        for member in members:
            if member in self.connections:
                self.connections.pop(member).close()
                if member.proc.poll() is None:
                    kill_supervisor(member.proc)

    def stop(self, *members):
        for member in members:
            self.connections[member].close()
            member.proc.terminate()
        for member in members:
            try:
                member.proc.wait(self.patience_s)
            except subprocess.TimeoutExpired:
                raise Stuck(f"{member.name} ignores SIGTERM") from None
        self.kill(*members)

    def retry(self, what, attempt):
        """Repeats attempt() until it is not refused, and returns its result."""
        start = time.monotonic()

        def once():
            for member in list(self.connections):
                if member.proc.poll() is not None:
                    if not self.may_restart(member):
                        raise Exited(f"{member.name} exited with status {member.proc.returncode}")
                    self.kill(member)
                    self.launch(member)
            waited = time.monotonic() - start
            for connection in self.connections.values():
                connection.timeout = 0.5 + waited / 4
            return [attempt()]
        try:
            return until(what, once, self.patience_s, 0.05, despite=Refused)[0]
        except Failure as e:
            raise Stuck(e) from None

    # Requests

    def flush(self):
        self.retry("a write is acknowledged",
                   lambda: self.oracle.flush(self.probe_rng.choice(list(self.connections.values()))))

    def commit(self, issue):
        self.flush()
        issue()
        self.flush()

    def write(self, count):
        for _ in range(count):
            self.commit(lambda: self.oracle.issue_random(self.rng))

    def outrun(self):
        """Writes and waits until the Raft logs are compacted, so that a member which is down needs a snapshot.

        That follows a checkpoint, which is due within a second. The wait is limited, because a
        leader may keep entries for a follower.
        """
        def ask():
            return max(c.call(c.maintenance.Status, pb.StatusRequest()).raftIndex for c in self.connections.values())

        index = self.retry("the last index", ask)
        self.write(SNAPSHOT_COUNT + 20)
        with contextlib.suppress(Failure):
            until("the Raft logs are compacted", lambda: min(m.raft_log_start() for m in self.connections) > index + 1, 2.5, 0.05)

    def compact(self, keep):
        if self.oracle.last.revision - keep > self.oracle.last.compacted:
            self.commit(lambda: self.oracle.compact(self.oracle.last.revision - keep))

    def probes(self, member, current=False):
        return Probes(self.oracle, self.connections[member], self.probe_rng, current)

    def probe(self, *members):
        """Errors are allowed."""
        for member in members:
            try:
                self.probes(member).run()
            except Refused:
                pass

    def leader(self):
        def ask():
            for member, connection in self.connections.items():
                status = connection.call(connection.maintenance.Status, pb.StatusRequest())
                if status.leader == status.header.member_id:
                    return member
            raise Refused("no member is the leader")
        return self.retry("a leader", ask)

    def make_leader(self, member):
        def move():
            connection = self.connections[member]
            status = connection.call(connection.maintenance.Status, pb.StatusRequest())
            if status.leader != status.header.member_id:
                leader = self.connections[self.leader()]
                leader.call(leader.maintenance.MoveLeader, pb.MoveLeaderRequest(targetID=status.header.member_id))
        self.retry(f"{member.name} becomes the leader", move)

    def converge(self, *members):
        """Each member passes every probe with the newest state, is healthy, and reports the same hash."""
        def check(member):
            self.probes(member, current=True).run()
            status, body = self.connections[member].http("GET", "/health")
            if status != 200:
                raise Refused(f"/health: {status} {body}")

        if self.oracle.pending:
            self.flush()
        for member in members or list(self.connections):
            self.retry(f"{member.name} is healthy", lambda member=member: check(member))

    def repaired(self, member):
        """Whether the member has counted a repair."""
        _, metrics = self.retry("metrics", lambda: self.connections[member].http("GET", "/metrics"))
        return re.search(rb"^conclave_repair\w*_total\S* [1-9]", metrics, re.M) is not None
