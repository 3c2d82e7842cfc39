"""Whom conclavectl asks by default, and what it says when nobody serves it."""

import contextlib
import os
import socket
import subprocess
import tempfile
from concurrent.futures import ThreadPoolExecutor

from tests.examples.support import Site
from tests.lib import Cluster, expect, hold, options, until
from tests.lib.certificates import Certs
from tests.lib.harness import Cluster as PlainCluster
from tests.lib.ports import free_port
from tests.parity.commands import BIN, must, refused
from tests.parity.proxies import Proxy

HASTY = ["--dial-timeout=1s", "--command-timeout=2s"]


@contextlib.contextmanager
def default_endpoint(cluster, name, *flags):
    proxy = Proxy(cluster, name, "--listen-client-urls=http://{},http://127.0.0.1:2379", *cluster.way(), *flags)
    proxy.launch()
    until("the proxy serves", lambda: proxy.http("/health")[0] == 200)
    yield proxy
    proxy.stop()


@options(namespaces=True)
def test_root_needs_no_login_on_a_members_host():
    with Cluster(1, flags=["--bcrypt-cost=4"]) as cluster, Cluster(1, flags=["--bcrypt-cost=4"]) as other:
        member = cluster.members[0]
        os.makedirs(f"{member.dir}/run/conclave")
        member.flags += [f"--admin-socket={member.dir}/run/conclave/admin.sock"]
        cluster.start()
        other.start()

        def plain(*words):
            return subprocess.run([f"{BIN}/conclavectl", "--dial-timeout=60s", "--command-timeout=60s", *words], timeout=90,
                                  env={**os.environ, "CONCLAVE_ROOT": member.dir}, capture_output=True, check=False)

        with default_endpoint(cluster, "open", "--proxy=on"):
            expect("without logins, the proxy is asked", plain("endpoint", "status").stdout.startswith(b"127.0.0.1:2379,"))
            cluster.enable_auth()
            expect("a put", plain("put", "k", "v").stdout, b"OK\n")
            for choice in ("--endpoints=127.0.0.1:2379", "--admin=false"):
                refused(plain(choice, "get", "k"), 1, "user name is empty")
            refused(plain("--user=nobody:wrong", "get", "k"), 2, "authentication failed")
        with ThreadPoolExecutor() as pool:
            early = pool.submit(plain, "put", "k", "v")
            hold("the command finds no proxy at first", 0.5)
            with default_endpoint(cluster, "late", "--proxy=on"):
                expect("a put while the proxy starts", early.result().stdout, b"OK\n")
        with default_endpoint(cluster, "reader", "--proxy=readonly"):
            refused(plain("put", "k", "wrong"), 1, "read-only")
        with default_endpoint(cluster, "tenant", "--proxy=on", "--proxy-namespace=tenant/"):
            refused(plain("put", "k", "wrong"), 1, "user name is empty")
        with default_endpoint(other, "foreign", "--proxy=on"):
            expect("a put in the other cluster", plain("put", "k", "other").stdout, b"OK\n")
        expect("the other cluster's value", must(other.members[0], "get", "k"), "k\nother\n")
        expect("this cluster's value", plain("--admin", "get", "k").stdout, b"k\nv\n")


@options(namespaces=True)
def test_implied_socket_names_the_way_to_other_members():
    with Site() as site:
        member = site.plan(1, ["--bcrypt-cost=4"])
        os.makedirs(f"{member.dir}/run/conclave")
        site.cluster.flags += [f"--admin-socket={member.dir}/run/conclave/admin.sock", f"--listen-client-urls={member.client_url},http://127.0.0.1:2379"]
        site.cluster.start()
        site.enable_logins("k")
        site.put("k", "value")
        for name in "ETCDCTL_USER", "ETCDCTL_ENDPOINTS":
            del site.environment[name]
        commands = [site.start("conclavectl", "--dial-timeout=10s", "--command-timeout=60s", *words, CONCLAVE_ROOT=member.dir)
                    for words in (["watch", "--rev=1", "k"], ["lock", "--ttl=600", "value"])]
        for command in commands:
            command.wait_for("value")
        member.stop()
        for command in commands:
            command.wait_for("With --user, it can continue at other members")


def expect_no_silent_wait(endpoint, directory, cause):
    """The commands that have no time limit name the cause, and those that do one thing also end."""
    def start(stack, *words):
        errors = stack.enter_context(tempfile.TemporaryFile())
        process = stack.enter_context(subprocess.Popen([f"{BIN}/conclavectl", "--endpoints", endpoint, "--dial-timeout=1s", *words],
                                                       stdout=subprocess.DEVNULL, stderr=errors))
        stack.callback(process.kill)
        return words, process, lambda: os.pread(errors.fileno(), 1 << 16, 0).decode()

    with contextlib.ExitStack() as stack:
        ending = [start(stack, "lease", "keep-alive", "--once", "1")]
        ending += [start(stack, "snapshot", "save", f"{directory}/backup.db")] if directory else []
        lasting = [start(stack, "watch", "k"), start(stack, "make-mirror", endpoint)]
        lasting += [start(stack, "lock", "l", "true"), start(stack, "elect", "e", "me")] if directory else []
        for words, process, _ in ending:
            expect(f"{words} fails", process.wait(60) != 0)
        for words, _, said in ending + lasting:
            until(lambda w=words, s=said: f"{w} names {cause!r} in {s()!r}", lambda s=said: cause in s(), 60)


def test_closed_port_is_reported():
    with tempfile.TemporaryDirectory() as directory:
        expect_no_silent_wait(f"127.0.0.1:{free_port()}", directory, "connection refused")


def test_silent_port_is_reported():
    with tempfile.TemporaryDirectory() as directory, socket.create_server(("127.0.0.1", 0)) as server:
        expect_no_silent_wait(f"127.0.0.1:{server.getsockname()[1]}", directory, "no response in time")


def test_lost_quorum_is_reported():
    with Cluster(2) as cluster:
        member, other = cluster.start().members
        other.stop()
        member.wait_metric("etcd_server_has_leader", 0)
        expect_no_silent_wait(member.client_url, None, "etcdserver: ")


def test_client_without_tls_is_told(target):
    with Certs() as certs, PlainCluster(target, 1, certs.flags, tls=certs).start() as cluster:
        address = cluster.members[0].address
        expect_no_silent_wait(address, cluster.dir, "TLS")
        for api, words in ((3, ["get", "k"]), (3, ["put", "k", "v"]), (3, ["--user=a:b", "defrag"]), (3, ["doctor"]),
                           (3, ["top"]), (2, ["get", "k"])):
            done = subprocess.run([f"{BIN}/conclavectl", f"--endpoints=http://{address}", *(HASTY if api == 3 else []), *words],
                                  env={**os.environ, "ETCDCTL_API": str(api)}, capture_output=True, text=True, timeout=60, check=False)
            expect(f"{words} fails with {done.stdout + done.stderr!r}", done.returncode != 0 and "https://" in done.stdout + done.stderr)


@options(namespaces=True)
def test_unused_https_proxy_is_named():
    """The namespace has no route, and the resolver rejects an empty label without a query."""
    for endpoint, is_named in (("http://no..name:2379", True), ("127.0.0.1:1", False)):
        done = subprocess.run([f"{BIN}/conclavectl", "--endpoints", endpoint, *HASTY, "get", "k"], capture_output=True,
                              env={**os.environ, "https_proxy": "http://127.0.0.1:1"}, timeout=60, check=False)
        expect(f"{endpoint}: {done.stderr}", (done.returncode, b"https_proxy" in done.stderr), (1, is_named))
