"""A cluster of real members and proxies, or of etcd, and what an operator or bad luck can do to it."""

import contextlib
import glob
import os
import re
import signal

from tests.lib import disk, harness, links
from tests.lib.certificates import EXTENSIONS, Certs
from tests.lib.checks import Failure, Skip, require_awaited, until
from tests.lib.client import ROOT, Client, RpcError, error_of
from tests.lib.harness import Target, pb
from tests.lib.wire.protobuf import msg

SHARED_NAME = "store.test"  # in the certificate of all members


class Member(harness.Member):
    """A member or a proxy. `target`, `flags` and `environment` apply from its next start."""

    def __init__(self, cluster, name):
        super().__init__(cluster, name)
        self.target, self.flags, self.id = cluster.target, [], 0
        self.environment["RUNTIME_DIRECTORY"] = self.dir
        self.disk = disk.Disk(cluster.disk_program, self.dir) if cluster.disk_program else None
        self.host = cluster.links.add_host() if cluster.links else None
        if self.host:
            self.address, self.client_url, self.peer_url = (
                text.replace("127.0.0.1", self.host.ip) for text in (self.address, self.client_url, self.peer_url))

    def args(self):
        wrappers = [word for part in (self.host, self.disk) if part for word in part.command]
        return [*wrappers, self.target.program, *super().args()[1:], *self.flags]

    def _signal_all(self, number):
        for process in self.processes():
            # A process that was stopped while it started may have become the helper since.
            if process["name"] != disk.HELPER or number == signal.SIGCONT:
                with contextlib.suppress(ProcessLookupError):
                    os.kill(process["pid"], number)

    def freeze(self):
        """Pauses all of its processes. pause() pauses some daemons."""
        self.flush_log()
        self.is_paused = True
        self._signal_all(signal.SIGSTOP)

    def thaw(self):
        self._signal_all(signal.SIGCONT)
        self.is_paused = False

    def crash(self):
        """Kills all of its processes. It stays down until start()."""
        self.flush_log()
        self._signal_all(signal.SIGSTOP)  # Else a daemon may notice the death of another, and tell its clients.
        self.destroy()
        self.is_paused = False

    def lose_wal(self):
        """Deletes the WAL of a member that is down, so that it needs a repair."""
        assert not self.is_running
        for path in glob.glob(f"{self.data_dir}/member/wal/*.wal"):
            os.remove(path)

    def client(self, **settings):
        """Its calls fail at once while this member takes no connection."""
        return self.cluster.client(self, **{"wait_for_ready": False, **settings})

    def healthy(self):
        with self.client() as client:
            return error_of(client.get, "health", timeout=10) is None

    def status(self):
        """Over gRPC. None if there is no response."""
        with self.client() as client, contextlib.suppress(RpcError):
            return client.status(timeout=5)
        return None

    def unread_bytes(self):
        """What clients have sent, and the member has not read yet."""
        port = f":{int(self.address.rpartition(':')[2]):04X}"
        with open(f"/proc/{self.proc.pid}/net/tcp", encoding="ascii") as table:
            rows = [line.split() for line in table]
        return sum(int(row[4].partition(":")[2], 16) for row in rows if row[1].endswith(port))

    def state_name(self):
        """None if the member does not respond."""
        require_awaited("a member's state")
        found = re.search(r'^conclave_member_state{state="(.*)"} 1$', self.http("/metrics")[1], re.MULTILINE)
        return found and found[1]

    def wait_state(self, *names):
        until(lambda: f"{self} is {' or '.join(names)}, not {self.state_name()}", lambda: self.state_name() in names)


def _certificates():
    certificates = Certs()
    certificates.sign("server", "ca", "member", ",IP:".join([EXTENSIONS, *links.ADDRESSES]) + f",DNS:{SHARED_NAME}")
    return certificates


class Cluster(harness.Cluster):
    """Use it in a `with` statement, and call start(). An unplanned crash of a daemon fails the test at the end."""

    def __init__(self, size=3, flags=(), tls=False, disks=False, target=None):
        super().__init__(target or Target.from_environment(), 0, flags, _certificates() if tls else None)
        self.flags += self.tls.flags if tls else []
        self.disk_program = disk.build(self.dir) if disks else None
        self.links = links.Links() if links.is_isolated() else None
        self.user = None  # as whom clients log in
        self.others = []  # proxies and removed members
        self.members = [Member(self, f"n{i + 1}") for i in range(size)]

    def __exit__(self, *exception):
        self.members += self.others
        try:
            super().__exit__(*exception)
        finally:
            if self.tls:
                self.tls.__exit__()

    def start(self):
        harness.start_together(self.members)
        for member in self.members:
            member.id = until(f"{member} reports its status", member.status).header.member_id
        return self

    def client(self, *members, **settings):
        """A client that lists these members or proxies, or else all members. user=None makes it anonymous."""
        return Client([m.address for m in members or self.members], self.tls, **{"user": self.user, **settings})

    def leader(self, among=None):
        return super().leader(among or [m for m in self.members if m.is_running])

    def followers(self):
        leader = self.wait_leader()
        return [m for m in self.members if m is not leader]

    def move_leader(self, member):
        def leads():
            leader = self.wait_leader()
            if leader is not member:
                with leader.client() as client:
                    error_of(client.call, "Maintenance/MoveLeader", msg((1, member.id)))
            return leader is member
        until(f"{member} leads", leads, pause_s=0.2)

    def enable_auth(self):
        """Clients that are made from now on log in as root."""
        name, password = ROOT
        with self.client(self.wait_leader()) as client:
            client.call("Auth/UserAdd", msg((1, name), (2, password)))
            client.call("Auth/RoleAdd", msg((1, name)))
            client.call("Auth/UserGrantRole", msg((1, name), (2, name)))
            client.call("Auth/AuthEnable")
        self.user = ROOT
        self.wait_healthy()

    def _new_member(self, letter):
        self.others.append(Member(self, f"{letter}{len(self.members) + len(self.others) + 1}"))
        return self.others[-1]

    def _change(self, what, attempt, timeout_s, already=()):
        """A change of membership is refused until the members have been connected for a while. `already` is the error that
        follows an attempt which has committed without a response."""
        errors = []

        def accepted():
            with self.client(*(m for m in self.members if m.is_running)) as client:
                errors.append(error_of(attempt, client))
            return errors[-1] is None or (errors[-1].endswith(already) and not errors[0].endswith(already))
        until(lambda: f"{what}: {errors[-1]}", accepted, timeout_s, pause_s=0.3)

    def add_member(self, learner=False, timeout_s=harness.HEAL_S):
        """Adds a member and returns it, not yet started. With timeout_s=0, the first refusal is a Failure."""
        member = self._new_member("n")

        def add(client):
            # An earlier attempt may have succeeded without a response.
            listed = client.call("Cluster/MemberList", b"", pb.MemberListResponse).members
            member.id = next((m.ID for m in listed if member.peer_url in m.peerURLs), 0) or client.call(
                "Cluster/MemberAdd", msg((1, member.peer_url), (2, learner)), pb.MemberAddResponse).member.ID
        self._change(f"{member} is added", add, timeout_s)
        self.others.remove(member)
        self.members.append(member)
        member.state, member.own_way = "existing", self.way()
        return member

    def promote(self, member, timeout_s=harness.HEAL_S):
        self._change(f"{member} is promoted", lambda c: c.call("Cluster/MemberPromote", msg((1, member.id))), timeout_s,
                     "can only promote a learner member")

    def remove_member(self, member, timeout_s=harness.HEAL_S):
        self._change(f"{member} is removed", lambda c: c.call("Cluster/MemberRemove", msg((1, member.id))), timeout_s,
                     "member not found")
        self.members.remove(member)
        self.others.append(member)

    def add_proxy(self, flags=(), way=None):
        """Starts a proxy for all members, and returns it when it serves."""
        if self.target.is_etcd:
            raise Skip("etcd has no such proxy")
        proxy = self._new_member("p")
        proxy.own_way, proxy.flags = ["--proxy", "on", *(way or self.way())], list(flags)
        proxy.start()
        return proxy

    def heal(self):
        """Ends all faults, and returns when the running members serve again."""
        self.end_faults()
        for member in self.members:
            if member.is_running:
                member.wait_healthy(harness.START_S)

    def end_faults(self):
        """Ends all faults of disks and links, and all pauses, and waits for nothing."""
        if self.links:
            self.links.heal()
        for member in self.members + self.others:
            if member.disk:
                member.disk.heal()
            if member.is_paused:
                member.thaw()

    def check_equal(self):
        """Waits until all members have the same revision, and compares their keys."""
        def contents(member, revision=0):
            with member.client(wait_for_ready=True) as client:
                return client.call("KV/Range", pb.RangeRequest(key=b"\0", range_end=b"\0", revision=revision),
                                   pb.RangeResponse)
        self.wait_healthy(4 * harness.HEAL_S)
        first = contents(self.members[0])
        for member in self.members[1:]:
            if contents(member, first.header.revision).kvs != first.kvs:
                raise Failure(f"{member} and {self.members[0]} differ at revision {first.header.revision}")
