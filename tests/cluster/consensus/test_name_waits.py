"""Members that start before their names exist. It runs in namespaces of its own, with its own name server."""

import contextlib
import socket
import struct
import subprocess
import tempfile
import threading
from concurrent.futures import ThreadPoolExecutor

from tests.cluster.shared.appliance import Manager
from tests.cluster.shared.bootstrap import ends
from tests.cluster.shared.host_status import refusal, site
from tests.cluster.shared.membership import ctl, ids
from tests.lib import Failure, expect, options, until
from tests.lib.harness import Cluster, Member
from tests.lib.network import ip

A, SRV = 1, 33
SERVFAIL, NXDOMAIN = 2, 3


def wire(name):
    return b"".join(bytes([len(label)]) + label.encode() for label in name.split(".")) + b"\0"


class Names:
    """A name server whose records a test changes at any time. Every host has the address 10.77.0.1."""

    def __init__(self, directory):
        self.hosts, self.services, self.failing, self.silent = set(), {}, set(), set()
        self.socket = socket.socket(type=socket.SOCK_DGRAM)
        self.socket.bind(("127.0.0.1", 53))
        for name, text in (("resolv.conf", "nameserver 127.0.0.1\nsearch broken.test site.test last.test\noptions timeout:30\n"),
                           ("nsswitch.conf", "hosts: dns\n")):
            with open(f"{directory}/{name}", "w") as f:
                f.write(text)
            subprocess.run(["mount", "--bind", f.name, f"/etc/{name}"], check=True)
        threading.Thread(target=self.serve, daemon=True).start()

    def serve(self):
        while True:
            query, client = self.socket.recvfrom(2048)
            at, labels = 12, []
            while query[at]:
                labels.append(query[at + 1:at + 1 + query[at]].decode())
                at += query[at] + 1
            name, kind = ".".join(labels), query[at + 2]
            if name in self.silent:
                continue
            found = [socket.inet_aton("10.77.0.1")] if kind == A and name in self.hosts else []
            if kind == SRV:
                found = [struct.pack(">3H", 0, 0, port) + wire(host) for host, port in self.services.get(name, ())]
            code = SERVFAIL if name in self.failing else 0 if found or name in self.hosts else NXDOMAIN
            records = b"".join(struct.pack(">3HIH", 0xC00C, kind, 1, 0, len(data)) + data for data in found)
            self.socket.sendto(query[:2] + struct.pack(">5H", 0x8580 | code, 1, len(found), 0, 0) +
                               query[12:at + 5] + records, client)


def url(member, host):
    return f"http://{host}:{member.peer_port}"


def advertise(member, host, *way):
    member.own_way = ["--listen-peer-urls", url(member, "10.77.0.1"),
                      "--initial-advertise-peer-urls", url(member, host), *way]


def waits(member, text):
    """Starts the member, which tells the log and the service manager what it waits for."""
    manager = Manager(member)
    manager.start()
    manager.wait("STATUS", text)
    until(f"{member.name} logs '{text}'", lambda: text in member.log())
    return manager


def srv_records(target, names):
    """The domain needs the search list, whose other entries must not matter. One lookup fails at first, then the own
    target has no address."""
    with Cluster(target, 3) as cluster:
        first, second, third = cluster.members
        names.services["_etcd-server._tcp.store.site.test"] = [(f"{m.name}.test", m.peer_port) for m in cluster.members]
        names.services["_etcd-server-ssl._tcp.store.last.test"] = [("stranger.test", 1)]
        names.failing.update(f"_etcd-server{kind}._tcp.store.broken.test" for kind in ("", "-ssl"))
        names.failing.add("_etcd-server-ssl._tcp.store.site.test")
        advertise(first, "10.77.0.1", "--discovery-srv", "store")
        manager = waits(first, "server misbehaving")
        names.failing.remove("_etcd-server-ssl._tcp.store.site.test")
        manager.wait("STATUS", "cannot resolve n1.test")
        names.hosts.add("n1.test")
        manager.wait("STATUS", "no leader: waiting for")
        manager.wait("STATUS", "(name does not resolve)")
        names.hosts.add("n2.test")
        advertise(second, "n2.test", "--discovery-srv", "store")
        second.start()
        expect("members while n3.test does not resolve", len(ids(second)), 3)
        advertise(third, "n3.test", "--discovery-srv", "store")
        third.launch()
        until("the member reports its own name", lambda: "cannot resolve n3.test" in third.log())
        names.hosts.add("n3.test")
        cluster.wait_healthy()
        cluster.stop()


def rescue_without_names(target, names):
    """A member that cannot be asked is not taken for lost."""
    with site(target, 1).start() as cluster:
        host = cluster.members[0]
        host.stop()
        names.silent.add("silent.test")
        host.configure_as_etcd(f"n1={host.peer_url},n2=http://silent.test:1,n3=http://unknown.test:1")
        said = refusal(host, "n2: it could not be asked", "rescue", "--force")
        expect(said, "n3: it could not be asked" in said, True)
        refusal(host, "n1 will become the only member", "rescue", "--force", "--expel=n2,n3")


def own_name(target, names):
    """The name is needed to check initial-cluster, or to find this host in a cluster block."""
    with Cluster(target, 3) as cluster:
        listed, in_block, stopped = cluster.members
        advertise(listed, "10.77.0.1", "--initial-cluster", f"n1={url(listed, 'listed.test')}")
        advertise(stopped, "10.77.0.1", "--initial-cluster", f"n3={url(stopped, 'never.test')}")
        in_block.address = f"10.77.0.1:{in_block.client_port}"
        in_block.args = lambda: [target.program, "--data-dir", in_block.data_dir, "--cluster-members=n2=block.test",
                                 f"--cluster-client-port={in_block.client_port}",
                                 f"--cluster-peer-port={in_block.peer_port}"]
        check = subprocess.run([*in_block.args(), "--check-config"], capture_output=True, text=True, timeout=30,
                               check=False)
        expect("--check-config", (check.returncode, "cannot resolve block.test" in check.stderr), (1, True))
        for member, name in (listed, "listed.test"), (in_block, "block.test"), (stopped, "never.test"):
            waits(member, f"cannot resolve {name}")
        names.hosts.update(("listed.test", "block.test"))
        listed.wait_healthy()
        in_block.wait_healthy()
        cluster.stop(settle=False)


def joins(target, names):
    """Three members wait for longer than a join without names may take: for the own name, for the other member's
    name, and for a name server that does not respond. The last one is stopped in the middle of its lookup."""
    with contextlib.ExitStack() as stack:
        own, peer, stuck, refused = (stack.enter_context(Cluster(target, 1)) for _ in range(4))
        for cluster in own, peer:
            advertise(cluster.members[0], "10.77.0.1", "--initial-cluster", f"n1={url(cluster.members[0], '10.77.0.1')}")
            cluster.start()
        waiting = []
        for cluster, host, other, text in ((own, "own.test", "10.77.0.1", "own.test, this member's own host"),
                                           (peer, "10.77.0.1", "peer.test", "peer.test, the host of n1")):
            first, member = cluster.members[0], Member(cluster, "n2")
            cluster.members.append(member)
            member.state = "existing"
            ctl(first, "member", "add", "n2", "--peer-urls", url(member, host))
            advertise(member, host, "--initial-cluster", f"n1={url(first, other)},n2={url(member, host)}")
            waiting.append((member, text))
        names.silent.add("silent.test")
        member = stuck.members[0]
        member.state = "existing"
        member.own_way = ["--initial-cluster", f"n1={member.peer_url},other=http://silent.test:1"]
        waiting.append((member, "silent.test, the host of other"))
        for member, text in waiting:
            waits(member, f"cannot resolve {text}")
        member = refused.members[0]
        member.state = "existing"
        member.own_way = ["--initial-cluster", f"n1={member.peer_url},other=http://127.0.0.1:1"]
        ends(member, "other at http://127.0.0.1:1: Connection refused")
        expect("exit statuses of the waiting members", [m.proc.poll() for m, _ in waiting], [None] * 3)
        stuck.stop()
        if "kill" in stuck.members[0].log():
            raise Failure("a lookup has delayed the stop")
        names.hosts.update(("own.test", "peer.test"))
        for cluster in own, peer:
            cluster.wait_healthy()
            cluster.stop()


@options(namespaces=True, not_on_etcd="it checks Conclave's log")
def test_bootstrap_waits_for_names(target):
    ip("address add 10.77.0.1/32 dev lo")
    with tempfile.TemporaryDirectory() as directory:
        names = Names(directory)
        with ThreadPoolExecutor() as pool:  # The parts mostly wait, and they share no name.
            list(pool.map(lambda part: part(target, names), (srv_records, own_name, joins, rescue_without_names)))
    return "SRV records, own names, joins and a rescue"


@options(not_on_etcd="it checks Conclave's log")
def test_join_names_the_differing_members(target):
    """Each refusal says what to change, and the member joins once that is done."""
    with Cluster(target, 1).start() as cluster:
        first = cluster.members[0]
        member = Member(cluster, "n2")
        cluster.members.append(member)
        member.state = "existing"
        ends(member, "`member add` has not been run for it")
        ctl(first, "member", "add", "n2", "--learner", "--peer-urls", member.peer_url)
        member.own_way = ["--initial-cluster", f"{cluster.way()[1]},gone=http://127.0.0.1:1"]
        ends(member, "the cluster does not have gone=http://127.0.0.1:1")
        member.own_way = None
        member.launch()
        until("the member has joined", lambda: "n2" in ids(first), pause_s=0.2)
        cluster.stop()
    return "2 refusals"
