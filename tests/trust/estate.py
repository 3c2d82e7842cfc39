"""Hosts with a real trustd each, on loopback addresses, and a stand-in for the members' admin sockets.

A preloaded connect() cuts a host off from chosen addresses, and from every server that is not a test's.

The oracle for certificates is a TLS handshake by Python's ssl module between the files of two hosts.
"""

import contextlib
import copy
import fcntl
import functools
import hashlib
import http.client
import http.server
import json
import os
import re
import shutil
import signal
import socket
import socketserver
import ssl
import subprocess
import sysconfig
import tempfile
import threading
from concurrent.futures import ThreadPoolExecutor
from pathlib import Path

from cryptography import x509
from cryptography.exceptions import InvalidSignature
from cryptography.hazmat.primitives import serialization
from cryptography.hazmat.primitives.asymmetric import ec

from tests.lib import BUILD, Failure, checks, expect, options
from tests.lib.observation import Log
from tests.lib.places import GCC_BUILD
from tests.lib.ports import PORTS, free_port

PREFIX = Path(os.environ["CONCLAVE_PREFIX"])
DRIVER = os.environ.get("TRUST_DRIVER", GCC_BUILD / "tests/trust/driver")
NEEDS = ["install", "gcc:tests/trust/driver"]
FAKETIME = f"/usr/lib/{sysconfig.get_config_var('MULTIARCH')}/faketime/libfaketimeMT.so.1"
PATIENCE_S = 90
PINNED_NAME = "pinned.conclave.invalid"  # asks trustd for its certificate without the chain
CUT_SOURCE = f"""
    #include <arpa/inet.h>
    #include <errno.h>
    #include <stdio.h>
    #include <stdlib.h>
    #include <sys/syscall.h>
    #include <unistd.h>
    int connect(int fd, const struct sockaddr *to, socklen_t len) {{
        const struct sockaddr_in *in = (const struct sockaddr_in *)to;
        char path[4096], address[INET_ADDRSTRLEN];
        int type = 0, port = ntohs(in->sin_port);
        if (to->sa_family != AF_INET)
            return syscall(SYS_connect, fd, to, len);
        getsockopt(fd, SOL_SOCKET, SO_TYPE, &type, &(socklen_t){{sizeof(type)}});
        inet_ntop(AF_INET, &in->sin_addr, address, sizeof(address));
        snprintf(path, sizeof(path), "%s/%s:%d", getenv("CUTS"), address, port);
        if (access(path, F_OK) == 0 || (type == SOCK_STREAM && ntohl(in->sin_addr.s_addr) >> 24 != IN_LOOPBACKNET))
            return errno = EHOSTUNREACH, -1;
        if (type == SOCK_STREAM && (port < {PORTS.start} || port >= {PORTS.stop}))
            return errno = ECONNREFUSED, -1;
        return syscall(SYS_connect, fd, to, len);
    }}"""

needs_driver = options(needs=NEEDS)
until = functools.partial(checks.until, timeout_s=PATIENCE_S, pause_s=0.1, despite=(Failure, OSError))


class Refused(Failure):
    def __init__(self, response):
        super().__init__(f"{response['code']}: {response['message']}")
        self.code = response["code"]


class NotYet(Refused):
    """The cluster is busy or unreachable."""


def error_for(response):
    return (NotYet if response["code"] in ("busy", "unreachable") else Refused)(response)


def insist(action):
    """Repeats what the cluster cannot do yet, as the commands do."""
    return until("the cluster takes the request", lambda: [action()], despite=NotYet)[0]


def refuses(code, phrase, action):
    try:
        action()
    except Refused as e:
        if e.code == code and phrase in str(e):
            return
        raise Failure(f"expected {code} with {phrase!r}, got {e}") from e
    raise Failure(f"expected {code} with {phrase!r}, but it succeeded")


def public_bytes(key, encoding):
    return key.public_key().public_bytes(encoding, serialization.PublicFormat.SubjectPublicKeyInfo)


def key_id_in(path):
    return private_key_id(path.read_bytes())


@functools.cache
def private_key_id(pem):
    key = serialization.load_pem_private_key(pem, None)
    return hashlib.sha256(public_bytes(key, serialization.Encoding.DER)).hexdigest()


@functools.cache
def certificates_in(text):
    return [x509.load_pem_x509_certificate(block.encode()) for block in re.findall("(?s)-+BEGIN CERT.*?END CERTIFICATE-+", text)]


@functools.cache
def leaf_key_id(chain):
    leaf, *_ = certificates_in(chain)
    return hashlib.sha256(public_bytes(leaf, serialization.Encoding.DER)).hexdigest()


@functools.cache
def leads_to(chain, authorities):
    """Whether one of the CAs has signed a certificate of the chain. A handshake for each read would cost too much."""
    for certificate in certificates_in(chain):
        for authority in certificates_in(authorities):
            with contextlib.suppress(InvalidSignature):
                authority.public_key().verify(certificate.signature, certificate.tbs_certificate_bytes,
                                              ec.ECDSA(certificate.signature_hash_algorithm))
                return True
    return False


def new_public_key():
    return public_bytes(ec.generate_private_key(ec.SECP256R1()), serialization.Encoding.PEM).decode()


@functools.lru_cache(maxsize=256)
def tls_context(protocol, authorities, certificate, key):
    """From the files' content, which OpenSSL is slow to decode. With `authorities` None, it verifies nothing."""
    context = ssl.SSLContext(protocol)
    context.set_ecdh_curve("prime256v1")
    if authorities is None:
        context.check_hostname, context.verify_mode = False, ssl.CERT_NONE
    else:
        context.verify_mode = ssl.CERT_REQUIRED
        context.verify_flags |= ssl.VERIFY_X509_STRICT
        context.load_verify_locations(cadata=authorities)
    with tempfile.NamedTemporaryFile("w") as certificate_file, tempfile.NamedTemporaryFile("w") as key_file:
        print(certificate, file=certificate_file, flush=True)
        print(key, file=key_file, flush=True)
        context.load_cert_chain(certificate_file.name, key_file.name)
    return context


def handshake(client, server, address):
    """Each side is (ca, certificate, key). Returns the client's certificate as the server has verified it."""
    ends = [tls_context(protocol, *(Path(file).read_text() for file in files))
            for files, protocol in ((client, ssl.PROTOCOL_TLS_CLIENT), (server, ssl.PROTOCOL_TLS_SERVER))]
    up, down = ssl.MemoryBIO(), ssl.MemoryBIO()
    sides = [ends[0].wrap_bio(down, up, server_hostname=address), ends[1].wrap_bio(up, down, server_side=True)]
    for side in sides * 3:
        try:
            side.do_handshake()
        except ssl.SSLWantReadError:
            pass
    return sides[1].getpeercert()


def cut_library():
    """Compiled once for all tests."""
    library = BUILD / f"trust/cut-{hashlib.sha256(CUT_SOURCE.encode()).hexdigest()[:16]}.so"
    if not library.exists():
        library.parent.mkdir(exist_ok=True)
        own = library.with_suffix(f".{os.getpid()}")
        subprocess.run(["cc", "-shared", "-fPIC", "-o", own, "-xc", "-"], check=True, text=True, input=CUT_SOURCE)
        own.rename(library)
    return library


class AdminSocket(http.server.BaseHTTPRequestHandler):
    """The five methods of membership, with the rules that trustd relies on, the view, and one metric.

    As in raftd, a quorum is a majority of the voters that run, share one log, and accept each other's certificates, and
    a member has their revoked keys before a linearizable read ends. Members that share an old log are a quorum too.
    Unlike raftd, it keeps such a key only for as long as a peer's trust directory has it.
    """

    def do_POST(self):
        request, own = json.loads(self.rfile.read(int(self.headers["Content-Length"]))), self.server.host
        estate = own.estate
        with estate.lock:
            members, method, error = own.raft or estate.raft, self.path.partition("?")[0].rsplit("/", 1)[1], None
            voters = [m for m in members.values() if not m.get("isLearner")]
            listed = {m["peerURLs"][0] for m in members.values()}
            peers = [host for host in own.peers() if host.peer_url in listed]
            has_quorum = 2 * sum(m["peerURLs"][0] in {host.peer_url for host in peers} for m in voters) > len(voters)
            if has_quorum and own.peer_url in listed:
                own.relay(set().union(*(host.revoked() for host in peers)) - own.revoked())
            if all(m["peerURLs"] != [own.peer_url] for m in members.values()):
                error = 14, "no member runs on this host"
            elif not has_quorum and (method != "list" or request["linearizable"]):
                error = 14, "etcdserver: no leader"
            elif method == "add" and len(voters) < len(members):
                error = 9, "etcdserver: too many learner members in cluster"
            elif method == "add":
                estate.add_member(request["peerURLs"][0], members, isLearner=True)
            elif method == "promote":
                del members[request["ID"]]["isLearner"]
            elif method == "update" and any(m["peerURLs"] == request["peerURLs"] for m in members.values()):
                error = 9, "etcdserver: Peer URLs already exists"
            elif method == "update":
                members[request["ID"]]["peerURLs"], own.peer_url = request["peerURLs"], request["peerURLs"][0]
            elif method == "remove":
                estate.remove_member(request["ID"], raft=members)
            body = json.dumps({"code": error[0], "message": error[1]} if error else
                              {"header": {"cluster_id": "7"}, "members": list(members.values())}).encode()
        self.respond(503 if error else 200, body)

    def do_GET(self):
        own = self.server.host
        if self.path == "/metrics":
            self.respond(200, own.estate.metrics().encode())
            return
        if own.estate.view_fails:
            self.respond(503, b'{"code": 14, "message": "raftd does not respond"}')
            return
        running = {host.peer_url for host in own.peers()}
        with own.estate.lock:
            members = [{"id": f"{int(m['ID']):x}", "name": m.get("name", ""), "connected": m["peerURLs"][0] in running}
                       for m in (own.raft or own.estate.raft).values()]
            body = json.dumps({"members": members, "removed": own.estate.removed})
        self.respond(200, body.encode())

    def respond(self, status, body):
        self.send_response(status)
        self.send_header("Content-Length", str(len(body)))
        self.end_headers()
        self.wfile.write(body)

    def log_message(self, *_):
        pass


class Host(Log):
    def __init__(self, estate, name):
        self.estate, self.name, self.proc = estate, name, None
        self.address = f"127.0.{21 + len(estate.hosts) // 250}.{len(estate.hosts) % 250 + 1}"
        self.peer_url = f"https://{self.address}:2380"
        self.root = estate.dir / f"{len(estate.hosts) + 1}-{name}"
        self.dir = self.root / "var/lib/conclave_trust"
        self.log_path = self.root / "log"
        self.root.mkdir()
        self.log_path.touch()
        self.files = tuple(self.dir / name for name in ("ca.pem", "host.pem", "host.key"))
        self.prefix, self.server, self.starts = estate.prefix, None, 0
        self.has_real_member = False
        self.member_stays = False  # while its trustd is stopped
        self.raft = None  # Its own member list, while its member is cut off or is a cluster of its own.
        (self.root / "cuts").mkdir()
        (self.root / "conclave-run-test").mkdir()
        self.environment = {**os.environ, "LD_PRELOAD": str(cut_library()), "CUTS": str(self.root / "cuts"),
                            "ASAN_OPTIONS": os.environ.get("ASAN_OPTIONS", "") + ":verify_asan_link_order=0"}
        estate.hosts.append(self)

    def __repr__(self):
        return self.name

    def drive(self, *args):
        done = subprocess.run([DRIVER, self.dir, *map(str, args)], capture_output=True, timeout=120, check=False,
                              env=self.environment)
        response = json.loads(done.stdout or '{"code": "crashed", "message": ""}')
        if done.returncode == 0:
            return response
        raise error_for(response)

    def ask(self, operation, **request):
        return self.drive("request", operation, json.dumps(request))

    def enroll(self, token, replace="", address=None):
        address = address or ("" if "_proxy_" in token else self.address)
        return self.drive("enroll", token, self.name, address, replace)

    def call(self, target, operation, **request):
        """Speaks the protocol itself, as a host that does not follow the rules would."""
        if operation in ("join", "terms") and request.setdefault("former_key", "") is None:
            del request["former_key"]
        if not self.files[2].exists():
            self.dir.mkdir(parents=True, exist_ok=True)
            subprocess.run(["openssl", "req", "-x509", "-newkey", "ec", "-pkeyopt", "ec_paramgen_curve:P-256", "-nodes",
                            "-subj", "/CN=x", "-keyout", self.files[2], "-out", self.files[1]],
                           check=True, capture_output=True)
        context = tls_context(ssl.PROTOCOL_TLS_CLIENT, None, *(Path(file).read_text() for file in self.files[1:]))
        connection = http.client.HTTPConnection(target.address, self.estate.port, timeout=30)
        connection.connect()
        connection.sock = context.wrap_socket(connection.sock, server_hostname=PINNED_NAME)
        connection.request("POST", f"/v1/{operation}", json.dumps(request))
        reply = connection.getresponse()
        response = json.load(reply)
        connection.close()
        if reply.status != 200:
            raise error_for(response)
        return response

    def conclave(self, *args, status=0):
        done = subprocess.run([self.prefix / "bin/conclave", *map(str, args)], capture_output=True, text=True, cwd=self.root,
                              stdin=subprocess.DEVNULL, timeout=120,
                              env={**self.environment, "CONCLAVE_ROOT": str(self.root), "PATH": str(self.root)}, check=False)
        if status is None:
            return done.stdout + done.stderr
        expect(f"status of conclave {args}, which said {done.stdout + done.stderr}", done.returncode, status)
        return done.stdout if status == 0 else done.stderr

    @contextlib.contextmanager
    def locked(self):
        """trustd does not see the steps of a change to its directory that is made in here."""
        fd = os.open(self.dir / "authority", os.O_RDONLY)
        try:
            fcntl.flock(fd, fcntl.LOCK_EX)
            yield
        finally:
            os.close(fd)

    def cut(self, *targets):
        """It can no longer connect to the trust port of these hosts."""
        for target in targets:
            (self.root / "cuts" / f"{target.address}:{self.estate.port}").touch()

    def set_clock(self, ahead_s):
        """The first call affects only the processes that start after it."""
        clock = self.root / "clock"
        if not clock.exists():
            self.environment |= {"LD_PRELOAD": f"{cut_library()} {FAKETIME}", "FAKETIME_TIMESTAMP_FILE": str(clock),
                                 "FAKETIME_NO_CACHE": "1", "FAKETIME_DONT_FAKE_MONOTONIC": "0"}
        (self.root / "clock.new").write_text(f"{ahead_s:+}")
        (self.root / "clock.new").rename(clock)

    def start(self):
        self.starts += not self.member_stays
        if not self.server and not self.has_real_member:
            self.server = socketserver.ThreadingUnixStreamServer(str(self.root / "admin.sock"), AdminSocket)
            self.server.host, self.server.handle_error = self, lambda *_: None
            threading.Thread(target=self.server.serve_forever, args=(0.1,), daemon=True).start()
        with socket.socket(socket.AF_UNIX, socket.SOCK_DGRAM) as notify, open(self.log_path, "a") as log:
            notify.bind("")
            notify.settimeout(PATIENCE_S)
            self.proc = subprocess.Popen(
                ["setpriv", "--pdeathsig=KILL", self.prefix / "libexec/conclave/conclave-trustd", "--dir", self.dir,
                 "--admin-socket", self.root / "admin.sock"],
                stderr=log, env={**self.environment, "NOTIFY_SOCKET": "@" + notify.getsockname()[1:].decode()})
            until(f"the trustd of {self} is ready", lambda: notify.recv(4096) == b"READY=1", pause_s=0, despite=TimeoutError)

    is_hung = False

    def hang(self):
        """The whole host hangs, so the other members drop their connections to it."""
        self.proc.send_signal(signal.SIGSTOP)
        self.is_hung = True

    def stop(self):
        if self.proc:
            self.flush_log()
            process, self.proc = self.proc, None
            has_ended = process.poll()
            process.kill()
            process.wait()
            expect(f"exit status of the trustd of {self}", has_ended, None)

    def read(self, name):
        return (self.dir / name).read_text()

    def revoked(self):
        with contextlib.suppress(FileNotFoundError):
            return set(self.read("revoked").split())
        return set()

    def relay(self, keys):
        (self.root / "conclave-run-test/new").write_text("".join(f"{key}\n" for key in keys))
        (self.root / "conclave-run-test/new").rename(self.root / "conclave-run-test/revoked")

    def peers(self):
        """The hosts whose members this one's can talk to, with itself."""
        listed = [m["peerURLs"][0] for m in list((self.raft or self.estate.raft).values())]
        return [host for host in self.estate.hosts if ((host.proc and not host.is_hung) or host.member_stays) and host.peer_url in listed
                and (host is self or self.is_connected_to(host))]

    def is_connected_to(self, other):
        """Only a revocation, a cut or a restart ends an open connection."""
        pair = frozenset((host, host.starts) for host in (self, other))
        try:
            is_open = other.raft is self.raft and not self.refuses_key_of(other) and not other.refuses_key_of(self) and (
                pair in self.estate.connections or self.accepts(other) and other.accepts(self))
        except (FileNotFoundError, ValueError):  # The test has removed or emptied a file.
            is_open = False
        (self.estate.connections.add if is_open else self.estate.connections.discard)(pair)
        return is_open

    def refuses_key_of(self, other):
        return leaf_key_id(other.read("host.pem")) in self.revoked()

    def accepts(self, other):
        certificate = other.read("host.pem")
        with contextlib.suppress(FileNotFoundError):
            if leaf_key_id(certificate) not in (admitted := self.read("admitted")) and not leads_to(certificate, admitted):
                return False
        return leads_to(certificate, self.read("ca.pem"))

    def has_authority(self):
        return (self.dir / "authority/registry.json").exists()

    def key_id(self):
        return key_id_in(self.files[2])

    def key_ids(self):
        """With that of its local proxy."""
        return {self.key_id()} | ({key_id_in(self.dir / "proxy.pem")} if (self.dir / "proxy.pem").exists() else set())

    def registry(self):
        return json.loads(self.read("authority/registry.json"))

    def write_registry(self, registry):
        (self.dir / "authority/registry.json").write_text(json.dumps(registry))

    def authorities(self):
        return self.read("ca.pem").count("BEGIN CERTIFICATE")

    def reaches(self, server):
        return handshake(self.files, server.files, server.address)


class Estate:
    def __init__(self, lifetime_s=0, prefix=PREFIX):
        self.prefix = prefix
        self.dir, self.port = Path(tempfile.mkdtemp(prefix="ct-", dir=os.environ.get("CLUSTER_TEST_DIR"))), free_port()
        self.hosts, self.raft, self.lock, self.serial = [], {}, threading.Lock(), 2**63
        self.client_port, self.connections, self.removed = free_port(), set(), {}
        self.auth_token, self.jwt_key, self.view_fails = "simple", None, False
        self.first = Host(self, "n1")
        self.bootstrap(lifetime_s)

    def bootstrap(self, lifetime_s):
        self.first.drive("create", "n1", self.first.address, self.port, lifetime_s, self.client_port)
        self.add_member(self.first.peer_url, name="n1")
        self.first.start()

    def __enter__(self):
        return self

    def __exit__(self, kind, *_):
        try:
            for host in self.hosts:
                host.stop()
        finally:
            for host in self.hosts:
                if host.proc:
                    host.proc.kill()
                if host.server:
                    host.server.shutdown()
                    host.server.server_close()
        if kind is None:
            shutil.rmtree(self.dir)
        else:
            print(f"logs and data are kept in {self.dir}")

    def metrics(self):
        settings = {"auth-token": self.auth_token, "jwt-key": self.jwt_key}
        return "\n" + "".join(f'conclave_stored_setting_info{{name="{name}",value="{value}"}} 1\n'
                              for name, value in settings.items() if value)

    def isolate(self, host):
        """Cuts its trust port off, in both directions."""
        others = [other for other in self.hosts if other is not host]
        host.cut(*others)
        for other in others:
            other.cut(host)

    def heal(self):
        for host in self.hosts:
            for path in (host.root / "cuts").iterdir():
                path.unlink()

    def add_member(self, url, raft=None, **fields):
        self.serial += 1
        (raft or self.raft)[str(self.serial)] = {"ID": str(self.serial), "peerURLs": [url], **fields}

    def remove_member(self, key, cause="requested", raft=None):
        """As in raftd, the view has no cause for a learner."""
        if not (raft or self.raft).pop(key).get("isLearner"):
            self.removed[f"{int(key):x}"] = cause

    def member_of(self, host):
        return next(key for key, m in self.raft.items() if m["peerURLs"] == [host.peer_url])

    def replace_member(self, old, new):
        """What the leader does with a standby."""
        with self.lock:
            self.remove_member(self.member_of(old), "replaced")
            self.add_member(new.peer_url, name=new.name)

    def token(self, role="member", at=None, ttl_s=3600, **more):
        return insist(lambda: (at or self.first).ask("token-create", role=role, ttl_s=ttl_s, **more))["token"]

    def join(self, name, role="member", token=None, replace=""):
        host, token = Host(self, name), token or self.token(role)
        insist(lambda: host.enroll(token, replace))
        host.start()
        if role == "member":
            self.become_member(host)
        return host

    def become_member(self, host):
        added = insist(lambda: host.ask("add"))
        self.raft[str(int(added["id"], 16))]["name"] = host.name
        insist(lambda: host.ask("promote"))
        until(f"{host} has the CA key", host.has_authority)
        until(f"{host} serves", lambda: host.call(host, "refresh"))

    def client(self, name, at=None):
        """The holder of a new client certificate."""
        host = Host(self, name)
        (at or self.first).conclave("cert", "issue", name, "--out", host.dir, "--timeout", f"{PATIENCE_S}s")
        host.files = tuple(host.dir / file for file in ("ca.pem", "client.pem", "client.key"))
        return host

    def proxy_of(self, host):
        """Whoever can read what the local proxy of `host` can."""
        proxy = copy.copy(host)
        proxy.name, proxy.files = f"the proxy of {host}", (host.dir / "ca.pem", *[host.dir / "proxy.pem"] * 2)
        return proxy

    def race(self, pairs, token):
        """Each (host, member) tries the token at the same time. Returns the hosts that were admitted."""
        def attempt(pair):
            fields = token.split("_")
            try:
                insist(lambda: pair[0].enroll("_".join([*fields[:2], pair[1].address, *fields[3:]])))
            except Refused as refusal:
                if "used up" not in str(refusal):
                    raise
                return None
            return pair[0]
        with ThreadPoolExecutor(len(pairs)) as pool:
            return [host for host in pool.map(attempt, pairs) if host]

    def force(self, host):
        """What a rescue or restore does to its member."""
        with self.lock:
            host.raft = {key: m for key, m in self.raft.items() if m["peerURLs"] == [host.peer_url]}

    def three(self):
        token = self.token()
        return self.first, self.join("n2", token=token), self.join("n3", token=token)
