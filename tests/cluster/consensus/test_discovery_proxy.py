"""Members that reach their discovery URL only through an HTTP proxy, or through an unreliable gateway."""

import contextlib
import http.client
import http.server
import os
import select
import socket
import socketserver
import ssl
import threading

from tests.cluster.shared.bootstrap import meet, put
from tests.lib import Failure, options, until
from tests.lib.certificates import Certs
from tests.lib.harness import Cluster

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
        member.launch()
        until(member.log, lambda: "response 403" in member.log() and "not for other.invalid" in member.log())


@options(not_on_etcd="it checks Conclave's log")
def test_birth_through_a_proxy(target):
    """The proxy is asked for an http:// URL as a whole, and for a tunnel to an https:// one."""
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


class Gateway(http.server.BaseHTTPRequestHandler):
    """Redirects /old/ to the registry, ends every long poll without an event, and loses some responses."""

    def do_GET(self):
        body = self.rfile.read(int(self.headers.get("Content-Length", 0)))
        if self.path.startswith("/old/"):
            self.server.redirects.append(self.server.redirects.pop(0))
            return self.respond(self.server.redirects[0], {"Location": self.path.replace("/old/", "/v2/keys/")})
        if "wait=true" in self.path:
            self.server.polls += 1
            return self.respond(200, {}, b"<html>" if self.server.polls % 2 == 0 else b"")
        with contextlib.closing(http.client.HTTPConnection(self.server.registry, timeout=10)) as registry:
            registry.request(self.command, self.path, body, dict(self.headers))
            response = registry.getresponse()
            if self.server.losses[self.command]:
                return self.respond(self.server.losses[self.command].pop(), {})
            return self.respond(response.status, {"X-Etcd-Index": response.getheader("X-Etcd-Index")}, response.read())

    do_PUT = do_GET

    def respond(self, status, headers, body=b""):
        self.send_response(status)
        for name, value in headers.items():
            self.send_header(name, value)
        self.end_headers()
        self.wfile.write(body)

    def log_message(self, *_):
        pass


@options(not_on_etcd="etcd takes its own registration for a duplicate")
def test_birth_through_a_gateway(target):
    """The first member's registration is applied although it gets status 504. Proxy variables are ignored."""
    with Cluster(target, 1).start() as registry, Cluster(target, 2) as cluster, \
            http.server.ThreadingHTTPServer(("127.0.0.1", 0), Gateway) as gateway:
        gateway.registry, gateway.polls = registry.members[0].address, 0
        gateway.redirects, gateway.losses = [301, 302, 303, 307, 308], {"GET": [200], "PUT": [504]}
        threading.Thread(target=gateway.serve_forever, daemon=True).start()
        put(registry.members[0], "token/_config/size", "2")
        cluster.discovery = ["--discovery", f"http://127.0.0.1:{gateway.server_address[1]}/old/token"]
        first, second = cluster.members
        first.environment = {"http_proxy": "http://127.0.0.1:1"}
        first.launch()
        until(first.log, lambda: gateway.polls >= 2)
        second.start()
        cluster.wait_healthy()
        cluster.stop()
        gateway.shutdown()
        registry.stop()
    return "redirects, empty long polls and lost responses"
