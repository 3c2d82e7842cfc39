"""discovery-proxy: members reach their discovery URL only through an HTTP proxy."""

import contextlib
import os
import select
import socket
import socketserver
import ssl
import threading

from births import meet, put
from harness import Cluster, Failure, until
from tests import test
from tls import Certs

HOST = "registry.invalid"  # only the proxy knows this name


class Relay(socketserver.BaseRequestHandler):
    """Leads every connection to the registry. Inside a tunnel it also plays the registry's side of TLS."""

    def handle(self) -> None:
        with contextlib.suppress(OSError), socket.create_connection(self.server.registry) as registry:
            client = self.request
            data = client.recv(65536)
            self.server.lines.append(data.split(b"\r\n")[0].decode())
            if not data.startswith(b"CONNECT"):
                registry.sendall(data)
            elif self.server.refusals:
                client.sendall(self.server.refusals.pop())
                return
            else:
                client.sendall(b"HTTP/1.0 200 Connection established\r\nVia: test\r\n\r\n")
                client = self.server.tls.wrap_socket(client, server_side=True)
            while data:
                source = select.select([client, registry], [], [])[0][0]
                data = source.recv(65536)
                (registry if source is client else client).sendall(data)


def born_through(target, proxy, url: str, first_line: str) -> None:
    with Cluster(target, 2) as cluster:
        cluster.discovery = ["--discovery", url, "--discovery-proxy", f"127.0.0.1:{proxy.server_address[1]}"]
        meet(cluster)
        cluster.stop()
    if first_line not in proxy.lines:
        raise Failure(f"the proxy was asked {proxy.lines}")


def failures_are_logged(target, proxy) -> None:
    """First the proxy refuses; then the tunnel leads to a host with the wrong certificate."""
    proxy.refusals.append(b"HTTP/1.1 403 Forbidden\r\n\r\n")
    with Cluster(target, 1) as cluster:
        cluster.discovery = ["--discovery", "https://other.invalid/token",
                             "--discovery-proxy", f"http://127.0.0.1:{proxy.server_address[1]}"]
        member = cluster.members[0]
        member.start()
        until(member.log, lambda: "403 Forbidden" in member.log() and "not for other.invalid" in member.log())


@test("birth-through-a-proxy", 6)
def through_a_proxy(target):
    """The proxy is asked for an http:// URL as a whole, and for a tunnel to an https:// one."""
    if target.is_etcd:
        return "skipped: it checks Conclave's log"
    with Certs() as certs, Cluster(target, 1).start() as registry, \
            socketserver.ThreadingTCPServer(("127.0.0.1", 0), Relay) as proxy:
        certs.sign("server", "ca", "registry", f"subjectAltName=DNS:{HOST}")
        os.environ["SSL_CERT_FILE"] = certs.path("ca.pem")
        proxy.tls = ssl.SSLContext(ssl.PROTOCOL_TLS_SERVER)
        proxy.tls.load_cert_chain(certs.path("server.pem"), certs.path("server.key"))
        proxy.registry = ("127.0.0.1", registry.members[0].client_port)
        proxy.lines, proxy.refusals, proxy.daemon_threads = [], [], True
        threading.Thread(target=proxy.serve_forever, daemon=True).start()
        for token in ("a", "b"):
            put(registry.members[0], f"{token}/_config/size", "2")
        born_through(target, proxy, f"http://{HOST}/v2/keys/a", f"GET http://{HOST}/v2/keys/a/_config/size HTTP/1.1")
        born_through(target, proxy, f"https://{HOST}/v2/keys/b", f"CONNECT {HOST}:443 HTTP/1.1")
        failures_are_logged(target, proxy)
        proxy.shutdown()
        registry.stop()
    return "http and https, 2 failures"
