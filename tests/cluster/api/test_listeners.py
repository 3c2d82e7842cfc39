"""Listening sockets: 0.0.0.0 accepts both address families, and http:// and https:// share a port."""

import contextlib
import http.client
import socket
import ssl
import subprocess

import grpc

from tests.cluster.shared.appliance import Manager
from tests.cluster.shared.gateway import Gateway
from tests.lib import Skip, expect, options, until
from tests.lib.certificates import Certs, etcdctl
from tests.lib.harness import CHANNEL_OPTIONS, Cluster, pb, stubs
from tests.lib.ports import free_port

WAIT_S = 30


def status(host, port, path="/health", context=None, headers=None):
    """The HTTP status, or None without a response."""
    c = (http.client.HTTPSConnection(host, port, timeout=WAIT_S, context=context) if context else
         http.client.HTTPConnection(host, port, timeout=WAIT_S))
    with contextlib.closing(c), contextlib.suppress(OSError, http.client.HTTPException):
        c.request("GET", path, headers=headers or {})
        return c.getresponse().status
    return None


def has_ipv6():
    try:
        socket.create_server(("::1", 0), family=socket.AF_INET6).close()
    except OSError:
        return False
    return True


@options(not_on_etcd="it serves web pages there")
def test_peer_port_serves_no_web_page(target):
    with Cluster(target, 1).start() as cluster:
        port = cluster.members[0].peer_port
        expect("a program", status("127.0.0.1", port, "/members", headers={"Host": "any.test"}), 200)
        for field in {"Origin": "http://other.test"}, {"Accept-Language": "en"}, {"User-Agent": "Mozilla/5.0 (like Gecko)"}:
            expect(f"a page with {field}", status("127.0.0.1", port, "/members", headers={"Host": "rebound.test"} | field), None)


def test_any_address_accepts_both_families(target):
    if target.is_etcd or not has_ipv6():
        raise Skip("needs Conclave and ::1")
    with Cluster(target, 1) as cluster:
        m = cluster.members[0]
        metrics, both, apart, taken, mapped = (free_port() for _ in range(5))
        cluster.flags = [f"--listen-client-urls=http://0.0.0.0:{m.client_port},http://0.0.0.0:{both},"
                         f"http://[::]:{both},http://0.0.0.0:{apart},http://[::1]:{apart},"
                         f"http://0.0.0.0:{taken},http://[::]:{mapped}",
                         f"--listen-peer-urls=http://0.0.0.0:{m.peer_port}",
                         f"--listen-metrics-urls=http://0.0.0.0:{metrics}"]
        with socket.create_server(("::1", taken), family=socket.AF_INET6):
            cluster.start()
        for host in "127.0.0.1", "::1":
            for port in m.client_port, metrics, both, apart, mapped:
                expect(f"{host} at port {port}", status(host, port), 200)
            expect(f"{host} at the peer port", status(host, m.peer_port, "/members"), 200)
        expect("IPv4 where another program has IPv6", status("127.0.0.1", taken), 200)
        m.wait_log_exactly("accepts IPv4 only")

        with socket.create_connection(("127.0.0.1", mapped)) as s:
            s.sendall(b"\x16\x03\x01")
            address = f"from 127.0.0.1:{s.getsockname()[1]}"
            until("the log shows an IPv4 client as IPv4", lambda: address in m.log())

        for command in "gateway", "grpc-proxy":
            port = free_port()
            with Gateway(cluster, [m.address], f"--listen-addr=0.0.0.0:{port}", command=command):
                for host in "127.0.0.1", "::1":
                    until(f"{command} serves {host}", lambda at=(host, port): status(*at) == 200)
        cluster.stop()
    return "client, metrics and peer ports, gateway and grpc-proxy"


@options(not_on_etcd="Go does not call libc")
def test_any_address_without_ipv6(target):
    """A kernel without IPv6 refuses to create its sockets; a preloaded socket() does the same."""
    with Cluster(target, 1) as cluster:
        m = cluster.members[0]
        library = f"{cluster.dir}/no_ipv6.so"
        subprocess.run(["cc", "-shared", "-fPIC", "-o", library, "-xc", "-"], check=True, text=True, input="""
            #include <errno.h>
            #include <sys/socket.h>
            #include <sys/syscall.h>
            #include <unistd.h>
            int socket(int family, int type, int protocol) {
                return family == AF_INET6 ? (errno = EAFNOSUPPORT, -1) : syscall(SYS_socket, family, type, protocol);
            }""")
        m.environment = {"LD_PRELOAD": library, "ASAN_OPTIONS": "verify_asan_link_order=0"}
        cluster.flags = [f"--listen-client-urls=http://0.0.0.0:{m.client_port}",
                         f"--listen-peer-urls=http://0.0.0.0:{m.peer_port}"]
        cluster.start()
        m.wait_log_exactly("IPv6 is not available", 2)
        cluster.stop()
    return "it serves IPv4 and says so"


def test_any_address_with_stored_sockets(target):
    """An earlier release left an IPv4 socket in the store. Later the settings change between 0.0.0.0 and [::]."""
    if target.is_etcd or not has_ipv6():
        raise Skip("needs Conclave and ::1")
    with Cluster(target, 1) as cluster:
        m = cluster.members[0]
        port = m.client_port
        manager = Manager(m)
        manager.store[f"conclave-0.0.0.0-{port}"] = socket.create_server(("0.0.0.0", port)).detach()
        for host, waiting in (("0.0.0.0", "127.0.0.1"), ("0.0.0.0", "::1"), ("[::]", None), ("0.0.0.0", None)):
            with contextlib.closing(http.client.HTTPConnection(waiting or "::1", port, timeout=WAIT_S)) as early:
                if waiting:
                    early.request("GET", "/version")
                manager.start(f"--listen-client-urls=http://{host}:{port}")
                manager.wait("READY", "1")
                if waiting:
                    expect(f"the request that waited at {waiting}", early.getresponse().status, 200)
            for client in "127.0.0.1", "::1":
                expect(f"{client} at {host}", status(client, port, "/version"), 200)
            m.stop()
    return "no client was refused"


def check_both_schemes(certs, node):
    context = ssl.create_default_context(cafile=certs.path("bundle.pem"))
    expect("https without a certificate", status("127.0.0.1", node.client_port, context=context), None)
    context.load_cert_chain(certs.path("client.pem"), certs.path("client.key"))
    with socket.create_connection(("127.0.0.1", node.client_port)):  # A silent client delays nobody.
        expect("https", status("127.0.0.1", node.client_port, context=context), 200)
        expect("http", status("127.0.0.1", node.client_port), 200)
    expect("gRPC with TLS", etcdctl(certs, node, "put", "k", node.name).returncode, 0)
    with grpc.insecure_channel(node.address, options=CHANNEL_OPTIONS) as channel:
        value = stubs.KVStub(channel).Range(pb.RangeRequest(key=b"k"), timeout=WAIT_S).kvs[0].value
    expect("gRPC without TLS", value, node.name.encode())


@options(not_on_etcd="its proxy serves only the v2 API")
def test_http_and_https_on_one_port(target):
    """As in etcd, client-cert-auth concerns the https:// URL alone, and the log warns of that."""
    with Certs() as certs, Cluster(target, 1, tls=certs) as cluster, Cluster(target, 1, tls=certs) as proxies:
        proxies.discovery = ["--proxy=on", *cluster.way()]
        for group in cluster, proxies:
            node = group.members[0]
            group.flags = [*certs.flags, f"--listen-client-urls=http://{node.address},https://{node.address}"]
            group.start()
            check_both_schemes(certs, node)
            node.wait_log("is HTTP while client cert auth")
            node.expect_not_logged("Ignored key/cert files")
        cluster.members[0].kill_and_recover("gatewayd")
        check_both_schemes(certs, cluster.members[0])
        proxies.stop()
        cluster.stop()
    return "on a member and a proxy"
