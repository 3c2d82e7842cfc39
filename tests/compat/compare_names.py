#!/usr/bin/python3
"""Runs etcdctl and conclavectl with --discovery-srv beside each other, and compares.

    CONCLAVE_PREFIX=/tmp/c tests/compat/compare_names.py

Resolvers ask the servers of /etc/resolv.conf at port 53, so it starts itself again in namespaces of
its own, where that file names a small DNS server in here. Both programs talk to the same two members
of Conclave, a plain one and one with TLS, whose certificate is for "localhost" alone. The last line
says "N passed, N failed".
"""

import fcntl
import os
import re
import socket
import struct
import subprocess
import sys
import tempfile
import threading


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


def run(program, args):
    env = {k: v for k, v in os.environ.items() if not k.startswith("ETCD")}
    p = subprocess.run([program, "--command-timeout", "1s"] + args + ["get", "key"], text=True,
                       capture_output=True, timeout=60, check=False, env={**env, "ETCDCTL_API": "3"})
    said = [p.stdout, p.stderr]
    for pattern, replacement in MASKS:
        said = [pattern.sub(replacement, text) for text in said]
    return [p.returncode] + said


def compare(etcdctl, certs):
    import harness
    target = harness.Target.from_environment()
    conclavectl = os.path.join(os.environ["CONCLAVE_PREFIX"], "bin/conclavectl")
    files = {"CA": certs.path("ca.pem"), "CERT": certs.path("client.pem"),
             "KEY": certs.path("client.key")}
    failed = 0
    with harness.Cluster(target, 1).start() as plain, \
            harness.Cluster(target, 1, certs.flags, tls=certs).start() as secure:
        for cluster in (plain, secure):
            with cluster.members[0].client() as c:
                c.put("key", "plain" if cluster is plain else "secure")
        http, https = (cluster.members[0].client_port for cluster in (plain, secure))
        Names({"_etcd-client._tcp.plain.example": http, "_etcd-client-x._tcp.named.example": http,
               "_etcd-client-ssl._tcp.localhost": https,
               "_etcd-client-ssl._tcp.secure.example": https}).start()
        for line in COMMANDS:
            args = [files.get(word, word) for word in line.split()]
            theirs, ours = run(etcdctl, args), run(conclavectl, args)
            if theirs != ours:
                failed += 1
                print(f"{line}\n  etcdctl:     {theirs}\n  conclavectl: {ours}")
        for cluster in (plain, secure):
            cluster.stop()
    return failed


def main():
    if sys.argv[2:] != ["inside"]:  # outside: the reference may have to be fetched
        if sys.argv[1:]:
            sys.exit("compare_names.py takes no arguments")
        import compare_ctl
        os.execvp("unshare", ["unshare", "--map-root-user", "--mount", "--net", sys.executable, __file__,
                              compare_ctl.find_reference()[1], "inside"])
    with socket.socket() as s:
        fcntl.ioctl(s, 0x8914, struct.pack("16sH14x", b"lo", 1))  # SIOCSIFFLAGS, IFF_UP
    with tempfile.NamedTemporaryFile("w") as conf:
        conf.write("nameserver 127.0.0.1\n")
        conf.flush()
        subprocess.run(["mount", "--bind", conf.name, "/etc/resolv.conf"], check=True)
        import tls
        with tls.Certs() as certs:
            failed = compare(sys.argv[1], certs)
    print(f"{len(COMMANDS) - failed} passed, {failed} failed", flush=True)
    os._exit(1 if failed else 0)  # not waiting for gRPC's threads


if __name__ == "__main__":
    main()
