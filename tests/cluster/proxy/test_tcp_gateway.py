"""`conclave gateway start`: what passes through it, what it does when a member dies, what it refuses."""

import hashlib
import os
import socket
import ssl
import struct
import threading

from tests.cluster.shared.bootstrap import name_server
from tests.cluster.shared.gateway import ETCD, Gateway, agrees, outcome
from tests.cluster.shared.proxy import Watch, ask
from tests.cluster.shared.snapshots import ctl
from tests.lib import Failure, options, until
from tests.lib.certificates import Certs
from tests.lib.harness import Client, Cluster
from tests.lib.ports import free_port


def reached(gateway):
    """The id of the member that a new connection comes to."""
    with Client(gateway) as c:
        return c.status().header.member_id


def test_gateway_of_3(target):
    """Both APIs and a watch pass; a member that dies is passed over, and used again once it is back."""
    with Cluster(target, 3).start() as cluster, \
            Gateway(cluster, [m.client_url for m in cluster.members], "--retry-delay", "100ms") as gateway:
        ids = [m.status().header.member_id for m in cluster.members]
        if {reached(gateway) for _ in ids} != set(ids):
            raise Failure("the members do not take turns")
        ctl(gateway, "put", "a", "1")
        if ctl(gateway, "get", "a") != "a\n1\n":
            raise Failure("etcdctl does not get what it put")
        if not target.is_etcd:  # there it has to be asked for
            ask(gateway, "/v2/keys/a", "PUT", b"value=1")
            status, text = ask(gateway, "/v2/keys/a?quorum=true")
            if status != 200 or '"value":"1"' not in text:
                raise Failure(f"API 2: {status} {text}")
        watch = Watch(gateway, b"w")
        victim = cluster.pick("follower")
        with Client(gateway) as c:
            values = [f"{i}" for i in range(100)]
            for value in values:
                c.put("w", value)
        until("all events have come", lambda: watch.seen == values)
        watch.end()

        gone = victim.status().header.member_id
        victim.destroy()
        if gone in {reached(gateway) for _ in range(6)}:
            raise Failure("who answered?")
        victim.start()
        until("it has its turn again", lambda: reached(gateway) == gone)
        cluster.stop()
        with gateway.connect() as s:
            if s.recv(1) != b"":
                raise Failure("who is there?")
    return f"{len(values)} events, 1 death"


def read_all(s, count=None):
    """The digest of what comes until the end of the stream, or of so many bytes."""
    digest = hashlib.sha256()
    while count is None or count > 0:
        data = s.recv(min(count or 1 << 16, 1 << 16))
        if not data:
            break
        digest.update(data)
        count = count and count - len(data)
    return digest.digest()


@options(not_on_etcd="it ends both directions with the first")
def test_gateway_streams(target):
    """Each direction ends by itself, nothing is lost or changed, and little is held for a slow reader."""
    there, back = (os.urandom(1 << 20) * n for n in (5, 64))
    with Cluster(target, 0) as cluster, socket.create_server(("127.0.0.1", 0)) as server, \
            Gateway(cluster, [f"localhost:{server.getsockname()[1]}"]) as gateway:
        def pair():
            """Both ends of a connection through the gateway."""
            client = gateway.connect()
            return client, server.accept()[0]

        def check(what, got, sent):
            if got != hashlib.sha256(sent).digest():
                raise Failure(f"{what}: something else came")

        for first in (0, 1):  # whoever ends its side first
            ends = pair()
            ends = ends[first], ends[1 - first]
            with ends[0] as a, ends[1] as b:
                sender = threading.Thread(target=lambda s=a: (s.sendall(there), s.shutdown(socket.SHUT_WR)))
                sender.start()
                check("up to the end", read_all(b), there)
                sender.join()
                sender = threading.Thread(target=lambda s=b: (s.sendall(back), s.close()))
                sender.start()
                check("the first part of the answer", read_all(a, 1 << 20), back[:1 << 20])
                if gateway.memory_kb() > 24 << 10:
                    raise Failure(f"{gateway.memory_kb()} kB while much is under way")
                check("the rest", read_all(a), back[1 << 20:])
                sender.join()

        many = [pair() for _ in range(300)]
        for i, (a, b) in enumerate(many):
            a.sendall(b"%d" % i)
            if b.recv(10) != b"%d" % i:
                raise Failure("connections are mixed up")
        for a, b in many[::2]:
            a.close()
            if b.recv(1) != b"":
                raise Failure("more than the end came")
            b.close()
        for a, b in many[1::2]:  # a reset is an end, too
            b.setsockopt(socket.SOL_SOCKET, socket.SO_LINGER, struct.pack("ii", 1, 0))
            b.close()
            if a.recv(1) != b"":
                raise Failure("more than the end came")
            a.close()
        until("all descriptors are free again", lambda: len(os.listdir(f"/proc/{gateway.proc.pid}/fd")) < 50)
    return "69 MB twice, 300 connections"


REFUSALS = """start --endpoints foo
start --endpoints 127.0.0.1:1,foo
start --endpoints 127.0.0.1:1,
start --endpoints ::1:4
start --endpoints https://127.0.0.1:x
start --endpoints :2379
start --endpoints no.such.host.invalid:1
start --endpoints=
start --endpoints 127.0.0.1:23790
start --endpoints http://localhost:23790/
start --listen-addr foo
start --listen-addr :23790
start --listen-addr no.such.host.invalid:1
start --listen-addr 192.0.2.1:44
start --retry-delay 5
start --retry-delay
start --insecure-discovery=maybe
start --bogus
start -x
--bogus
help
--help"""


@options(not_on_etcd="this compares with it")
def test_gateway_refusals(target):
    """What is wrong with the flags is told in etcd's words, where it tells them, and with its status."""
    for line in REFUSALS.splitlines():
        ours, theirs = (outcome(program, line.split()) for program in (target.program, ETCD))
        if not agrees(ours, theirs):
            raise Failure(f"gateway {line}:\n{ours}\netcd:\n{theirs}")
    for line, text in (("start --retry-delay -1s", "it is negative"),  # etcd would look without a pause,
                       ("start --listen-addr 0.0.0.0:23790 --endpoints localhost:23790",  # and call itself
                        "should not resolve to the gateway listen addr")):
        status, out, error = outcome(target.program, line.split())
        if status != 1 or text not in out + error:
            raise Failure(f"gateway {line}: {status} {out} {error}")
    return f"{len(REFUSALS.splitlines()) + 2} command lines"


class Server(threading.Thread):
    """Tells its name over TLS to whoever comes."""

    def __init__(self, certs, name, port, host="127.0.0.1"):
        super().__init__(daemon=True)
        self.name = name
        self.context = ssl.SSLContext(ssl.PROTOCOL_TLS_SERVER)
        self.context.load_cert_chain(certs.path(f"{name}.pem"), certs.path(f"{name}.key"))
        self.listener = socket.create_server((host, port))
        self.start()

    def run(self):
        while True:
            try:
                s = self.listener.accept()[0]
            except OSError:
                return
            try:
                with s, self.context.wrap_socket(s, server_side=True) as tls:
                    tls.sendall(self.name.encode())
            except OSError:
                pass  # who only looks at the certificate

    def stop(self):
        self.listener.shutdown(socket.SHUT_RDWR)  # accept returns
        self.listener.close()
        self.join()


def name_of(gateway):
    """Whom a connection comes to; None: to nobody."""
    context = ssl.create_default_context()
    context.check_hostname = False
    context.verify_mode = ssl.CERT_NONE
    try:
        with gateway.connect() as s, context.wrap_socket(s) as tls:
            return tls.recv(10).decode()
    except OSError:
        return None


@options(namespaces=True, not_on_etcd="it does not look at certificates")
def test_gateway_by_dns(target):
    """Endpoints of SRV records, by priority; certificates are looked at, and names may move."""
    # whose certificate has the domain, the host, nothing of the two, another authority
    signed = {"domain": "example.org", "host": "host.example.org", "other": "example.com",
              "stranger": "example.org"}
    ports = {name: free_port() for name in signed}
    records = [f"--srv-host=_etcd-client-ssl._tcp.example.org,{name}.example.org,{ports[name]},{priority}"
               for name, priority in (("domain", 2), ("host", 3), ("other", 0), ("stranger", 1))]
    records.append(f"--srv-host=_etcd-client._tcp.example.org,stranger.example.org,{ports['stranger']},1")
    with name_server() as tell, Cluster(target, 0) as cluster, Certs() as certs:
        tell("127.0.0.1", *records)
        certs.authority("another")
        for name, host in signed.items():
            certs.sign(name, "another" if name == "stranger" else "ca", name, f"subjectAltName=DNS:{host}")
        servers = {name: Server(certs, name, port) for name, port in ports.items()}
        flags = ["--discovery-srv", "example.org", "--retry-delay", "50ms"]
        with Gateway(cluster, ["127.0.0.1:1"], *flags, "--insecure-discovery") as gateway:
            if name_of(gateway) != "other":
                raise Failure("the lowest priority does not count")
        with Gateway(cluster, ["127.0.0.1:1"], *flags, "--trusted-ca-file", certs.path("ca.pem")) as gateway:
            if {name_of(gateway) for _ in range(4)} != {"domain"}:
                raise Failure(f"not the best of those that are genuine: {gateway.log_tail()}")
            servers["domain"].stop()
            if {name_of(gateway) for _ in range(4)} != {"host"}:
                raise Failure(f"not the next one: {gateway.log_tail()}")
            servers["domain"] = Server(certs, "domain", ports["domain"], "127.0.0.2")
            tell("127.0.0.2", *records)
            until("it is found where it is now", lambda: name_of(gateway) == "domain")
        status, text, error = outcome(target.program, ["start", "--discovery-srv", "example.com"])
        if status != 1 or text or "dns lookup errors: lookup _etcd-client-ssl._tcp.example.com" not in error:
            raise Failure(f"a domain without records: {status} {text} {error}")
    return "4 endpoints, 1 moves"
