"""With --discovery-srv, conclavectl prints what Debian's etcdctl prints, and what is recorded of etcdctl 3.5.

Resolvers ask the servers of /etc/resolv.conf at port 53, so the tests run in namespaces, where that file names a small
DNS server in here. The programs talk to the same two members of Conclave, a plain one and one with TLS, whose
certificate is for "localhost" alone.
"""

import contextlib
import os
import re
import socket
import struct
import subprocess
import tempfile
import threading

from tests.compat.comparison import expect_recorded, program_of_35, transcript, verdict
from tests.compat.ctl_scripts import ETCDCTL, conclavectl
from tests.lib import harness, options
from tests.lib.certificates import Certs

SRV, A = 33, 1
NOTHING_THERE = 3  # NXDOMAIN
MASKS = [
    (re.compile(r'^\{"level":.*\n', re.M), ""),
    (re.compile(r"read udp \S+: read: connection refused"), "server misbehaving"),
    (re.compile(r"host\.example\.:"), "host.example:"),  # etcdctl leaves the root's dot in one message
]

# options before "get key"; what both say is compared
COMMANDS = [
    "--discovery-srv plain.example",
    "-d plain.example --insecure-discovery=false",
    "-d named.example --discovery-srv-name x",
    "-d named.example",
    "-d nothing.example",
    "-d localhost --cacert CA --cert CERT --key KEY",
    "-d localhost --cacert CA --cert CERT --key KEY --insecure-discovery=false",
    "-d secure.example --cacert CA --cert CERT --key KEY --insecure-discovery=false",
]


class Names(threading.Thread):
    """A DNS server at 127.0.0.1:53 that knows SRV records, all for host.example, and that host."""

    def __init__(self, ports):
        super().__init__(daemon=True)
        self.ports = ports
        self.socket = socket.socket(socket.AF_INET, socket.SOCK_DGRAM)
        self.socket.bind(("127.0.0.1", 53))

    @staticmethod
    def encode(name):
        return b"".join(bytes([len(p)]) + p.encode() for p in name.split(".")) + b"\0"

    def record(self, name, kind):
        if kind == SRV and name in self.ports:
            return struct.pack(">HHH", 0, 0, self.ports[name]) + self.encode("host.example")
        if kind == A and name == "host.example":
            return bytes([127, 0, 0, 1])
        return b""

    def run(self):
        while True:
            query, client = self.socket.recvfrom(2048)
            at, labels = 12, []
            while query[at]:
                labels.append(query[at + 1:at + 1 + query[at]].decode())
                at += query[at] + 1
            name, kind = ".".join(labels).lower(), struct.unpack(">H", query[at + 1:at + 3])[0]
            data = self.record(name, kind)
            answer = b"\xc0\x0c" + struct.pack(">HHIH", kind, 1, 1, len(data)) + data if data else b""
            code = 0 if data or name == "host.example" else NOTHING_THERE
            self.socket.sendto(query[:2] + struct.pack(">HHHHH", 0x8580 | code, 1, bool(data), 0, 0) +
                               query[12:at + 5] + answer, client)


@contextlib.contextmanager
def discoverable_members(target):
    """Yields a function that runs a program with a line of COMMANDS, and returns the transcript."""
    def run(program, line):
        p = subprocess.run([program, "--command-timeout", "1s", *(files.get(word, word) for word in line.split()), "get", "key"],
                           text=True, capture_output=True, timeout=60, check=False, env={**os.environ, "ETCDCTL_API": "3"})
        said = [p.stdout, p.stderr]
        for pattern, replacement in [*MASKS, (re.compile(rf":{http}\b"), ":PLAIN"), (re.compile(rf":{https}\b"), ":SECURE")]:
            said = [pattern.sub(replacement, text) for text in said]
        return transcript(line, p.returncode, *said)

    with tempfile.NamedTemporaryFile("w") as conf, Certs() as certs, harness.Cluster(target, 1).start() as plain, \
            harness.Cluster(target, 1, certs.flags, tls=certs).start() as secure:
        print("nameserver 127.0.0.1", file=conf, flush=True)
        subprocess.run(["mount", "--bind", conf.name, "/etc/resolv.conf"], check=True)
        files = {"CA": certs.path("ca.pem"), "CERT": certs.path("client.pem"), "KEY": certs.path("client.key")}
        for cluster in (plain, secure):
            with cluster.members[0].client() as c:
                c.put("key", "plain" if cluster is plain else "secure")
        http, https = (cluster.members[0].client_port for cluster in (plain, secure))
        Names({"_etcd-client._tcp.plain.example": http, "_etcd-client-x._tcp.named.example": http,
               "_etcd-client-ssl._tcp.localhost": https,
               "_etcd-client-ssl._tcp.secure.example": https}).start()
        yield run
        for cluster in (plain, secure):
            cluster.stop()


@options(namespaces=True)
def test_srv_discovery(target):
    with discoverable_members(target) as run:
        ours, theirs = ([run(program, line) for line in COMMANDS] for program in (conclavectl(), ETCDCTL))
        expect_recorded("srv-discovery", "".join(ours))
        return verdict(len(COMMANDS), "commands", [f"etcdctl {b}conclavectl {a}" for a, b in zip(ours, theirs) if a != b])


@options(name="etcd35/recording-srv-discovery", namespaces=True)
def test_recorded_srv_discovery(target, record=False):
    etcdctl = program_of_35("etcdctl")
    with discoverable_members(target) as run:
        expect_recorded("srv-discovery", "".join(run(etcdctl, line) for line in COMMANDS), record)
