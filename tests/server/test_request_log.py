"""A finished request is logged once, whatever its protocol."""

import re

from tests.lib import wire
from tests.lib.wire import Http2, WebSocket, http_request
from tests.server.calls import get_json, still_serves
from tests.server.every_node import at_every_node


@at_every_node("tuned")
def test_every_protocol_is_logged(node, e):
    def expect_line(sock, protocol, method):
        client = "%s:%d" % sock.getsockname()
        pattern = rf"request finished: client={client} user=\S* protocol={protocol} method=.*{method}.* result=\S+"
        sock.close()
        node.wait_log_exactly(re.compile(pattern))

    with Http2(e) as c:
        still_serves(c, e)
        expect_line(c.sock, "grpc", "Range")
    rows = [("http", "/version", http_request("GET", "/version")), ("v2", "", http_request("GET", "/v2/keys/")),
            ("json", "Range", http_request("POST", "/v3/kv/range", get_json(e)))]
    for protocol, method, data in rows:
        with e.send(data) as sock:
            with wire.http_response(sock) as response:
                response.read()
            expect_line(sock, protocol, method)
    with WebSocket(e, "/v3/watch") as s:
        s.send({"create_request": get_json(e)})
        s.message()
        s.input.close()
        expect_line(s.sock, "websocket", "Watch")
