"""Connections that flap cause no election, but a leader's death or its hanging disk does."""

import contextlib
import signal
import socket
import threading

from tests.cluster.shared.damage import hanging_syncs
from tests.lib import expect, options, until
from tests.lib.harness import Cluster
from tests.lib.ports import free_port

EARLY_ELECTIONS = "conclave_raftd_early_elections_total"


def shut(sock):
    with contextlib.suppress(OSError):
        sock.shutdown(socket.SHUT_RDWR)


def copy(source, sink):
    with contextlib.suppress(OSError):
        while data := source.recv(65536):
            sink.sendall(data)
    shut(sink)


class BadLink:
    """Stands at a member's peer URL, and passes connections on until they are broken."""

    def __init__(self, member):
        self.port = free_port()
        self.listener = socket.create_server(("127.0.0.1", int(member.peer_url.rsplit(":", 1)[1])))
        self.sockets = []
        member.own_way = [*member.cluster.way(), "--listen-peer-urls", f"http://127.0.0.1:{self.port}"]
        threading.Thread(target=self.serve, daemon=True).start()

    def serve(self):
        with contextlib.suppress(OSError):
            while True:
                self.connect(self.listener.accept()[0])

    def connect(self, outer):
        try:
            inner = socket.create_connection(("127.0.0.1", self.port))
        except OSError:
            outer.close()
            return
        self.sockets += [outer, inner]
        for pair in (outer, inner), (inner, outer):
            threading.Thread(target=copy, args=pair, daemon=True).start()

    def flap(self):
        for sock in list(self.sockets):
            shut(sock)


def read_everywhere(cluster):
    """A linearizable read shows that the connections with the leader stand. Returns the term."""
    for member in cluster.members:
        with member.client() as client:
            client.get("key", timeout=30)
    return until("a status", cluster.members[0].status).raftTerm


@options(not_on_etcd="etcd always waits for the timeout")
def test_failover_only_for_a_dead_leader(target):
    # The long timeout keeps a loaded machine from causing ordinary elections.
    with Cluster(target, 3, ["--election-timeout", "4000"]) as cluster:
        links = {member: BadLink(member) for member in cluster.members}
        cluster.start()
        term = read_everywhere(cluster)
        for _ in range(8):
            for link in links.values():
                link.flap()
            expect("the term after the connections have flapped", read_everywhere(cluster), term)
            for member in cluster.members:
                member.expect_metric_at_most(EARLY_ELECTIONS, 0)

        leader = cluster.wait_leader()
        others = [m for m in cluster.members if m is not leader]
        leader.signal("supervisor", signal.SIGKILL)
        shut(links[leader].listener)
        cluster.wait_leader(others)
        until("a follower counts an election before the timeout", lambda: any(m.metric(EARLY_ELECTIONS) for m in others))
        return "8 flaps, 1 death"


@options(not_on_etcd="etcd has no raftd")
def test_failover_for_a_hanging_disk(target):
    """The leader's heartbeats go on, so it has to resign by itself. A follower's client gets no error."""
    with Cluster(target, 3) as cluster:
        cluster.start()
        leader = cluster.wait_leader()
        others = [m for m in cluster.members if m is not leader]
        with hanging_syncs(leader.pid("raftd")), others[0].client() as client:
            client.put("key", "first", timeout=30)
            until("another leader", lambda: cluster.leader(others) in others)
            client.put("key", "second", timeout=30)
        cluster.wait_healthy()
        read_everywhere(cluster)
        cluster.check_equal()
        return "the leader was replaced, and caught up later"
