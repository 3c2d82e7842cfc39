"""What an operator finds in the log when a cluster is in trouble."""

import os
import re
import resource
import socket
import subprocess
import threading

from tests.lib import Failure, options
from tests.lib.harness import Cluster

QUICK = ["--heartbeat-interval", "50", "--election-timeout", "250"]


def says(member, pattern):
    member.wait_log(re.compile(pattern))


@options(not_on_etcd="in Conclave's words")
def test_log_of_missing_members(target):
    with Cluster(target, 3, QUICK) as cluster:
        first, second, third = cluster.members
        first.launch()
        says(first, r"no leader for \d+ s; cannot reach member \w+ \(http://[^)]+\), \w+ \(http")
        second.launch()
        third.launch()
        cluster.wait_healthy()
        for m in (second, third):
            says(first, rf"connected to member \w+ \((\w+, )?{m.peer_url}\)")
        cluster.settle()  # The first knows the name of the third only once it has applied it.
        third.stop()
        says(first, rf"lost the connection to member \w+ \({third.name}, {third.peer_url}\)")
        cluster.stop()
        return "each is named"


@options(not_on_etcd="in Conclave's words")
def test_log_of_slow_requests(target):
    flags = ["--experimental-warning-apply-duration=1ns", "--warning-unary-request-duration=1ns"]
    with Cluster(target, 1, flags).start() as cluster:
        member = cluster.members[0]
        with member.client() as client:
            client.put("a", "b")
        says(member, r"request took too long: etcdserverpb\.\w+/\w+ of [\d.:]+ took \d+ ms, expected at most 0 ms")
        says(member, r"apply request took too long: [\w ]+ took \d+ ms")
    return "both are told"


@options(not_on_etcd="in Conclave's words")
def test_log_without_descriptors(target):
    with Cluster(target, 1).start() as cluster:
        member = cluster.members[0]
        resource.prlimit(member.pid("gatewayd"), resource.RLIMIT_NOFILE, (64, 64))
        clients = [socket.create_connection(("127.0.0.1", member.client_port)) for _ in range(80)]
        says(member, r"clients cannot connect: Too many open files, with \d+ connections open")
        for client in clients:
            client.close()
        member.wait_healthy()
        cluster.stop()
        return "said, and over when clients leave"


def ask(port, path, *options):
    """What curl prints, errors included."""
    return subprocess.run(["curl", "-sS", "-i", "-m", "10", *options, f"127.0.0.1:{port}{path}"],
                          check=False, capture_output=True, text=True, timeout=30).stdout


@options(not_on_etcd="in Conclave's words")
def test_log_of_clients_at_the_wrong_port(target):
    """The client is told where to go, as far as its protocol allows, and the log says who it was."""
    with Cluster(target, 1).start() as cluster:
        member = cluster.members[0]
        peer_port = int(member.peer_url.rsplit(":", 1)[1])
        for port, path, options, wanted in (
                (peer_port, "/version", [], "Clients are served at listen-client-urls"),
                (member.client_port, "/etcdserverpb.KV/Put", ["-d", "x"], "gRPC requires HTTP/2"),
                (member.client_port, "/etcdserverpb.KV/Put", ["-d", "x", "--http2-prior-knowledge"],
                 "invalid gRPC request content-type"),
        ):
            answer = ask(port, path, *options)
            if wanted not in answer:
                raise Failure(f"{path} {options}: {answer}, not {wanted}")
        says(member, r"from 127\.0\.0\.1: it speaks HTTP, as clients do")
        with socket.create_connection(("127.0.0.1", member.client_port)) as client:
            client.sendall(b"\x16\x03\x01\0\x01\x01")
            says(member, r"connection from 127\.0\.0\.1:\d+: it speaks TLS to a port without TLS")
        cluster.stop()
    return "told, and in the log"


class Refuser(threading.Thread):
    """Takes every connection and ends it at once, as a server does with a client it refuses."""

    def __init__(self):
        super().__init__(daemon=True)
        self.listener = socket.create_server(("127.0.0.1", 0))
        self.address = "127.0.0.1:%d" % self.listener.getsockname()[1]
        self.count = 0

    def run(self):
        while True:
            self.listener.accept()[0].close()
            self.count += 1


@options(not_on_etcd="conclavectl's")
def test_log_of_a_refused_client(target):
    """conclavectl says why, and does not hammer at the door."""
    server = Refuser()
    server.start()
    p = subprocess.run([os.path.join(os.path.dirname(target.program), "conclavectl"), "--endpoints",
                        server.address, "--command-timeout", "1s", "get", "a"], check=False,
                       capture_output=True, text=True, timeout=60)
    if p.returncode != 1 or "error reading server preface" not in p.stderr:
        raise Failure(f"status {p.returncode}: {p.stderr}")
    if not 1 <= server.count <= 20:
        raise Failure(f"{server.count} connections within a second")
    return f"{server.count} connections"
