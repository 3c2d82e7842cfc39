"""JSON, WebSockets, the v2 API and HTTP/1.1: framing and errors."""

import contextlib
import json
import re
import ssl
import struct

from tests.lib import expect, wire
from tests.lib.wire import Http2, WebSocket, b64, http_call, http_exchange, http_request
from tests.server.calls import DEADLINE_EXCEEDED, INVALID_ARGUMENT, expect_one_of, get_json, member_of, put_at_member
from tests.server.every_node import LEASE, at_every_node


def closed_by_server(sock):
    with contextlib.suppress(ConnectionResetError, ssl.SSLError):
        while sock.recv(65536):
            pass


@at_every_node()
def test_json_framing(node, e):
    body = json.dumps(get_json(e)).encode()
    chunks = b"".join(b"1\r\n%c\r\n" % byte for byte in body) + b"0\r\n\r\n"
    chunked = http_request("POST", "/v3/kv/range", chunks, {"Content-Length": None, "Transfer-Encoding": "chunked"})
    for data in (chunked, http_request("POST", "/v3/kv/range", body), http_request("POST", "/v3beta/kv/range", body)):
        status, _, text = http_exchange(e, data)
        expect("a read", (status, json.loads(text).get("kvs", [{}])[0].get("value")), (200, b64("here")))
    with Http2(e) as c:
        stream = c.open("/v3/kv/range", {"content-type": "application/json"})
        c.write(stream, body, end=True)
        expect("over HTTP/2", (c.finish(stream).status, b64("here").encode() in stream.data), (200, True))
    expect("a put", http_call(e, "POST", "/v3/kv/put", get_json(e, "json"))[0], 200 if e.writes else 501)


@at_every_node()
def test_json_errors(node, e):
    rows = [("/v3/kv/range", b'{"key":', {}, 400, INVALID_ARGUMENT), ("/v3/kv/range", b'{"key":"?"}', {}, 400, INVALID_ARGUMENT),
            ("/v3/kv/range", b"{}", {}, 400, INVALID_ARGUMENT),
            ("/v3/kv/range", get_json(e), {"Grpc-Timeout": "1n"}, 504, DEADLINE_EXCEEDED)]
    if e.writes:
        rows += [("/v3/kv/put", {**get_json(e), "value": b64(bytes(1600000))}, {}, 400, INVALID_ARGUMENT),
                 ("/v3/lock/lock", {"name": b64(e.key("held")), "lease": LEASE + 1}, {"Grpc-Timeout": "200m"}, 504,
                  DEADLINE_EXCEEDED)]
    for path, body, headers, status, code in rows:
        got, _, text = http_call(e, "POST", path, body, headers)
        expect(f"{path} {body!r:.40} {headers}: {text!r:.200}", (got, json.loads(text).get("code")), (status, code))
    expect("an unknown path", http_call(e, "POST", "/v3/kv/nothing", b"{}")[0], 404)


@at_every_node()
def test_json_watch(node, e):
    name = f"json-watch/{e.mode}"
    with e.send(http_request("POST", "/v3/watch", {"create_request": get_json(e, name)})) as sock, \
            wire.http_response(sock) as response:
        expect("created", json.loads(response.readline())["result"].get("created"), True)
        put_at_member(node, name)
        expect("the event", json.loads(response.readline())["result"]["events"][0]["kv"]["key"], b64(e.key(name)))


@at_every_node()
def test_websocket_framing(node, e):
    name = f"websocket/{e.mode}"
    with WebSocket(e, "/v3/watch") as s:
        expect("the upgrade", s.status, 101)
        text = json.dumps({"create_request": get_json(e, name)}).encode()
        s.send(text[:7], wire.WS_TEXT)
        s.send(b"there?", wire.WS_FINAL | wire.WS_PING)
        s.send(text[7:], wire.WS_FINAL)
        expect("a ping between fragments", s.frame(), (wire.WS_PONG, b"there?"))
        expect("created", s.message()["result"].get("created"), True)
        put_at_member(node, name)
        expect("the event", s.message()["result"]["events"][0]["kv"]["key"], b64(e.key(name)))
        s.send(struct.pack(">H", 1000), wire.WS_FINAL | wire.WS_CLOSE)
        expect("the closing handshake", [s.frame()[0], s.frame()[0]], [wire.WS_CLOSE, None])
    with WebSocket(e, "/v3/kv/range") as s:
        s.send(get_json(e))
        expect("a unary call", s.message()["kvs"][0]["value"], b64("here"))


@at_every_node()
def test_websocket_errors(node, e):
    rows = {"an unmasked frame": (b"\x81\x02{}", 1002), "a reserved opcode": (wire.websocket_frame(b"", 0x83), 1002),
            "a continuation of nothing": (wire.websocket_frame(b"{}", wire.WS_FINAL), 1002),
            "a frame of a terabyte": (struct.pack(">BBQI", 0x81, 0xFF, 1 << 40, 0), 1009)}
    for name, (data, code) in rows.items():
        with WebSocket(e, "/v3/watch") as s:
            s.sock.sendall(data)
            opcode, payload = s.frame()
            expect(name, (opcode, payload[:2]), (wire.WS_CLOSE, struct.pack(">H", code)))
    with WebSocket(e, "/v3/kv/range") as s:
        s.send(b'{"key":"?"}')
        expect("invalid base64", s.message().get("code"), INVALID_ARGUMENT)
    with WebSocket(e, "/v3/watch", {"Sec-WebSocket-Version": 7}) as s:
        expect_one_of("an unknown version", s.status, 400, 426)


@at_every_node(v2=True)
def test_v2_requests(node, e):
    path, member = f"/v2/keys/{e.mode}", member_of(node).endpoint
    expect("a put", http_call(e, "PUT", path, b"value=1")[0], 201 if e.writes else 501)
    status, headers, text = http_call(e, "GET", "/v2/keys/absent")
    expect("a missing key", (status, json.loads(text)["errorCode"]), (404, 100))
    expect("an invalid index", http_call(e, "GET", f"{path}?wait=true&waitIndex=x")[0], 400)
    with e.send(http_request("GET", f"{path}?wait=true&waitIndex={int(headers['X-Etcd-Index']) + 1}")) as sock, \
            wire.http_response(sock) as response:
        http_call(member, "PUT", path, b"value=2")
        expect("a long poll", json.loads(response.read())["node"]["value"], "2")


@at_every_node(v2=True)
def test_h1_pipelining(node, e):
    requests = [http_request("GET", "/version"), http_request("POST", "/v3/kv/range", get_json(e)),
                http_request("GET", "/v2/keys/absent", headers={"Connection": "close"})]
    with e.send(b"".join(requests)) as sock, sock.makefile("rb") as responses:
        expect("the statuses", re.findall(rb"HTTP/1\.1 (\d+)", responses.read()), [b"200", b"200", b"404"])


@at_every_node()
def test_h1_framing_errors(node, e):
    rows = {"two lengths": b"POST /v3/kv/range HTTP/1.1\r\nHost: localhost\r\nContent-Length: 2\r\nContent-Length: 3\r\n\r\n{} ",
            "a space before the colon": b"GET /version HTTP/1.1\r\nHost : localhost\r\n\r\n",
            "a negative length": http_request("POST", "/v3/kv/range", headers={"Content-Length": -1})}
    for name, data in rows.items():
        with e.send(data) as sock:
            with wire.http_response(sock) as response:
                expect(name, response.status, 400)
            closed_by_server(sock)


@at_every_node()
def test_only_a_namespace_refuses_v2(node, e):
    expect("/v2/keys", http_call(e, "GET", "/v2/keys/")[0], 200 if e.serves_v2 else 501)
    expect("/health", http_call(e, "GET", "/health")[0], 200)
