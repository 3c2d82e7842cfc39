"""The TLS handshake: ALPN, and clients that are refused."""

import contextlib
import re
import ssl

from tests.lib import expect, until
from tests.lib.wire import http_request
from tests.server.every_node import at_every_node


@at_every_node("tls")
def test_alpn(node, e):
    for protocol in ("h2", "http/1.1"):
        with e.connect(protocol) as sock:
            expect("ALPN", sock.selected_alpn_protocol(), protocol)


def sign_stranger(deployment):
    deployment.certs.authority("other-ca")
    deployment.certs.sign("stranger", "other-ca", "stranger")


@at_every_node("tls", prepare=sign_stranger)
def test_refusals(node, e):
    def response(sock):
        with contextlib.suppress(ssl.SSLError, ConnectionError), sock:
            sock.sendall(http_request("GET", "/version"))
            return sock.recv(12)
        return b""

    for certificate, wanted in ((None, b""), ("stranger", b""), ("client", b"HTTP/1.1 200")):
        context = ssl.create_default_context(cafile=f"{e.certificates}/bundle.pem")
        if certificate:
            context.load_cert_chain(f"{e.certificates}/{certificate}.pem", f"{e.certificates}/{certificate}.key")
        sock = context.wrap_socket(e.connect_tcp(), server_hostname="localhost", do_handshake_on_connect=False)
        expect(f"the response with certificate {certificate}", response(sock), wanted)
    expect("the response without TLS", response(e.connect_tcp()), b"HTTP/1.0 400")
    until("the log names the rejected client", lambda: re.search(r"rejected .*127\.0\.0\.1", node.log()), e.timeout_s)
