"""conclavectl top: its output, the ways to reach a cluster, and its errors."""

import json
import re
import socket
import subprocess

from tests.cluster.shared.activity import ROUTES, WAIT_S, fetch
from tests.cluster.shared.admin_socket import admin, give_socket
from tests.cluster.shared.backups import PATIENT, ctl, must
from tests.cluster.shared.logins import enable_auth, proxy_of
from tests.cluster.shared.terminal import Terminal
from tests.cluster.shared.v2 import NOBODY, User
from tests.lib import Failure, expect, options, until
from tests.lib.certificates import Certs
from tests.lib.harness import Cluster, Target
from tests.lib.wire import basic
from tests.lib.wire.calls import KV, Caller
from tests.lib.wire.protobuf import msg

TOP = ["top", "--interval=1s"]
UNPRINTABLE = "/\x1b]0;title\x07\x9b/k"
ESCAPED = r"/\x1b]0;title\x07\xc2\x9b/"


def write(member):
    with Caller(member) as caller:
        for key, size, count in ("/often/k", 1, 9), ("/large/k", 50_000, 2), (UNPRINTABLE, 1, 1):
            for _ in range(count):
                caller.must(KV + "Put", msg((1, key), (2, "x" * size)))


def check_tables(member):
    def leader(*flags):
        write(member)
        shown = json.loads(must(0, "", *ctl(member), *TOP, "-w", "json", "--rows=1", *flags))
        expect("the largest prefix", [r["name"] for r in shown["space"]["prefixes"]], ["/large/"])
        return [r["name"] for r in shown["activity"]["prefixes"]]

    until("the most requests", lambda: leader() == ["/often/"], WAIT_S)
    until("the most bytes", lambda: leader("--sort=in") == ["/large/"], WAIT_S)
    text = must(0, ESCAPED, *ctl(member), *TOP)
    for pattern in r"^Last \d+ s on n1$", r"OUT/s +CLIENT$", r"^ +1 +50 kB( +\S+ .B){2}  /large/$":
        if not re.search(pattern, text, re.M):
            raise Failure(f"no {pattern} in {text}")
    expect("control characters", re.findall(r"[^\n -~]", text), [])


def check_terminal(member):
    """It refreshes, and outlasts a restart of the member."""
    with Terminal([*ctl(member), "top", "--interval=100ms"]) as terminal:
        def shows(text, count=1):
            until(lambda: f"{text} in {terminal.shown[-2000:]}", lambda: terminal.read().count(text) >= count, WAIT_S)

        shows(b"SPACE BY PREFIX", 2)
        member.stop()
        shows(b"Retrying: ")
        terminal.shown = b""
        member.start()
        shows(ESCAPED.encode())
        terminal.type(b"\x03")
        terminal.end()
        expect("the echo after Ctrl-C", terminal.echoes(), True)
        expect("a key's control character", b"\x07" in terminal.shown, False)
    with Terminal([*ctl(member), *TOP]) as terminal:
        until("it reads keys", lambda: terminal.read() is not None and not terminal.echoes(), WAIT_S)
        terminal.type(b"xq")
        expect("q", (terminal.end(), terminal.echoes()), (0, True))
    with Terminal([*ctl(member), *TOP, "--once"]) as terminal:
        until("one output", lambda: b"SPACE BY PREFIX" in terminal.read(), WAIT_S)
        expect("--once", (terminal.end(), b"\x1b" in terminal.shown), (0, False))


def check_v2_auth(member):
    NOBODY.must(member, "PUT", "auth/users/root", {"user": "root", "password": "two"})
    NOBODY.must(member, "PUT", "auth/enable")
    User("root", "two").must(member, "PUT", "auth/users/ann", {"user": "ann", "password": "a"})
    for path in ROUTES:
        for headers, status in ({}, 403), (basic("root:x"), 403), (basic("ann:a"), 403), (basic("root:two"), 200):
            expect(f"{path} with {headers}", fetch(member, path, headers)[0], status)
    must(0, "SPACE BY PREFIX", *ctl(member), "--user=root:two", *TOP)


@options(not_on_etcd="etcd has no such command")
def test_top_output(target):
    with Cluster(target, 1, ["--bcrypt-cost=4"]).start() as cluster:
        member = cluster.members[0]
        check_tables(member)
        check_terminal(member)
        for flag, error in ("--rows=0", "1 to 50"), ("--sort=x", "requests, writes"), ("--interval=0", "100ms"):
            must(128, error, *ctl(member), "top", flag)
        with socket.socket() as closed:
            closed.bind(("127.0.0.1", 0))
            nowhere = f"127.0.0.1:{closed.getsockname()[1]}"
            must(1, "connection refused", ctl(member)[0], *PATIENT, "--endpoints", nowhere, *TOP)
            must(0, "on n1", ctl(member)[0], *PATIENT, "--endpoints", f"{nowhere},{member.address}", *TOP)
        with proxy_of(cluster, ["--proxy-namespace=app/"]) as proxies:
            for path in ROUTES:
                status, body = fetch(proxies.members[0], path)
                expect(f"{path} in a namespace", (status >= 400, b"/large/" in body), (True, False))
            must(1, "namespace", *ctl(proxies.members[0]), *TOP)
            proxies.stop()
        check_v2_auth(member)
        cluster.stop()
    with Cluster(Target("etcd"), 1).start() as etcd:
        must(1, "it may be etcd", target.program + "ctl", *ctl(etcd.members[0])[1:], *TOP)
    return "tables, JSON, a terminal and errors"


@options(not_on_etcd="etcd has no such command")
def test_top_member_order(target):
    with Cluster(target, 3).start() as cluster:
        for member in cluster.members:
            shown = json.loads(must(0, "", *ctl(member), *TOP, "-w", "json"))["activity"]["members"]
            expect("the members", shown, sorted(shown))
        cluster.stop()
    return "sorted by name"


@options(not_on_etcd="etcd has no such command")
def test_top_with_tls_and_auth(target):
    with Certs() as certs, Cluster(target, 1, [*certs.flags, "--bcrypt-cost=4"], tls=certs) as cluster:
        member = give_socket(cluster.members[0])
        cluster.start()
        tls = [f"--cacert={certs.path('bundle.pem')}", f"--cert={certs.path('client.pem')}",
               f"--key={certs.path('client.key')}"]
        enable_auth(member, *tls)
        must(0, "SPACE BY PREFIX", *admin(member), *TOP)
        until("root among the users", lambda: re.search(r"USER\n.* root\n", subprocess.run(
            [*ctl(member), *tls, "--user=root:pw", *TOP], capture_output=True, text=True, check=False).stdout), WAIT_S)
        must(1, "root role", *ctl(member), *tls, "--user=ann:a", *TOP)
        must(1, "HTTP 401", *ctl(member), *tls, "--user=root:wrong", *TOP)
        certs.sign("client", "ca", "root")
        must(0, "SPACE BY PREFIX", *ctl(member), *tls, *TOP)
        cluster.stop()
    return "a password, a certificate and the admin socket"
