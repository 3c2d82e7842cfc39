"""Connection and protocol cases. Each runs against a member and against every proxy mode, with the same expectations.

The documented differences: a read-only proxy refuses writes and keep-alives, and a namespace proxy refuses the v2 API.
"""

import contextlib
import json
import re
import ssl
import struct
from typing import Callable, NamedTuple

from tests.cluster.shared.odd_requests import ROWS as MALFORMED_CALLS
from tests.lib import Failure, expect, until, wire
from tests.lib.wire import Http2, WebSocket, b64, frame, framed, http_call, http_exchange, http_request
from tests.lib.wire.protobuf import fields_of, msg
from tests.server import careless
from tests.server.careless import create_watch

OK, INVALID_ARGUMENT, DEADLINE_EXCEEDED, RESOURCE_EXHAUSTED, UNIMPLEMENTED, INTERNAL, UNAVAILABLE = 0, 3, 4, 8, 12, 13, 14
GOOD_ORIGIN, LEASE, STREAMS_MAX = "http://good.example:8080", 77, 4
BULK_KEYS, BULK_VALUE_BYTES = 120, 100000


class Case(NamedTuple):
    name: str
    run: Callable
    setups: tuple
    needs_v2: bool
    alone: bool  # It disturbs the member, so it runs at one node at a time.


CASES = []


def case(*setups, v2=False, alone=False):
    def register(run):
        CASES.append(Case(run.__name__.replace("_", "-"), run, setups or ("plain", "tls"), v2, alone))
        return run
    return register


def expect_one_of(what, got, *allowed):
    expect(f"{what}: {got!r:.400} is among {allowed}", got in allowed)


def expect_code(what, stream, code, text=""):
    if stream.code != code or text not in stream.text:
        raise Failure(f"{what}: {stream}, expected code {code} {text}")


def get(e, name="present"):
    return msg((1, e.key(name)))


def get_json(e, name="present"):
    return {"key": b64(e.key(name))}


def list_bulk(e):
    key, end = e.prefix("bulk/")
    return msg((1, key), (2, end))


def still_serves(c, e):
    expect_code("the next call on the connection", c.call(wire.RANGE, get(e)), OK)


def member_of(node):
    return node.upstream[0] if node.upstream else node


def put_at_member(node, name):
    member = member_of(node).endpoint
    with Http2(member) as c:
        expect_code("a put at the member", c.call(wire.PUT, msg((1, member.key(name)), (2, "v"))), OK)


def closed_by_server(sock):
    with contextlib.suppress(ConnectionResetError, ssl.SSLError):
        while sock.recv(65536):
            pass


# ---- gRPC ----

@case()
def grpc_in_pieces(node, e):
    """One byte in each frame, and then one byte of a frame in each packet."""
    with Http2(e) as c:
        stream = c.open(wire.RANGE)
        for byte in framed(get(e)):
            c.write(stream, bytes([byte]))
        c.write(stream, b"", end=True)
        record = fields_of(c.receive(stream)[2][0])
        expect("the key and value", (record[1], record[5]), ([e.key("present").encode()], [b"here"]))
        expect_code("the trailers", c.finish(stream), OK)
        stream = c.open(wire.WATCH)
        for byte in frame(wire.DATA, 0, stream.id, framed(create_watch(e.key("a"))) + framed(create_watch(e.key("b")))):
            c.send(bytes([byte]))
        expect("two messages in one frame", [c.receive(stream).get(3) for _ in range(2)], [[1], [1]])


@case()
def grpc_malformed_calls(node, e):
    """The bodies of the table's puts are valid reads too."""
    with Http2(e) as c:
        for name, lines, body, path, status, code, text in MALFORMED_CALLS:
            headers = [line.replace("x-method", ":method").split(": ") for line in lines]
            if len(dict(headers)) < len(headers):
                continue
            stream = c.open(path or wire.RANGE, headers)
            c.write(stream, body, end=True)
            expect_code(name, c.finish(stream), code, text)
            expect(f"{name}: the HTTP status", stream.status, status)
        for path in (wire.RANGE, wire.WATCH, *([wire.KEEP_ALIVE] if e.writes else [])):
            expect_code(f"invalid protobuf for {path}", c.finish(c.start(path, b"\x0a\x7f", end=True)), INTERNAL)
        still_serves(c, e)


@case()
def grpc_writes(node, e):
    with Http2(e) as c:
        name = f"written/{e.mode}"
        expect_code("a put", c.call(wire.PUT, msg((1, e.key(name)))), OK if e.writes else UNIMPLEMENTED)
        expect("the key exists", 2 in c.receive(c.call(wire.RANGE, get(e, name))), e.writes)


@case()
def grpc_unknown_methods(node, e):
    """The response must not wait for a message or for the end of the request."""
    with Http2(e) as c:
        for path in ("/etcdserverpb.KV/Nothing", "/grpc.reflection.v1.ServerReflection/ServerReflectionInfo", "/nothing"):
            expect_code(f"{path}, unary", c.call(path, b""), UNIMPLEMENTED)
            expect_code(f"{path}, an open stream", c.finish(c.start(path, b"\x3a\0")), UNIMPLEMENTED)
            expect_code(f"{path}, no message", c.finish(c.open(path)), UNIMPLEMENTED)
        still_serves(c, e)


@case()
def grpc_message_limits(node, e):
    with Http2(e) as c:
        if e.writes:
            expect_code("1 MB", c.call(wire.PUT, msg((1, e.key("large")), (2, bytes(1000000)))), OK)
            expect_code("above max-request-bytes", c.call(wire.PUT, msg((1, e.key("large")), (2, bytes(1600000)))),
                        INVALID_ARGUMENT, "request is too large")
        for path in (wire.RANGE, wire.WATCH):
            expect_code(f"9 MB for {path}", c.call(path, msg((1, bytes(9000000)))), RESOURCE_EXHAUSTED, "larger than max")
        still_serves(c, e)


@case()
def grpc_deadlines(node, e):
    def expect_deadline(what, stream):
        if c.finish(stream).reset != wire.CANCEL:
            expect_code(what, stream, DEADLINE_EXCEEDED)

    with Http2(e) as c:
        timeout = {"grpc-timeout": "200m"}
        expect_deadline("a watch", c.start(wire.WATCH, create_watch(e.key("quiet")), timeout))
        expect_deadline("an observer", c.start(wire.OBSERVE, get(e, "nobody"), timeout, end=True))
        if e.writes:
            expect_deadline("a lock", c.start(wire.LOCK, msg((1, e.key("held")), (2, LEASE + 1)), timeout, end=True))
        still_serves(c, e)


@case()
def grpc_deadline_during_response(node, e):
    """A reset with INTERNAL_ERROR would reach the application as a code that it does not retry."""
    with Http2(e, window=wire.DEFAULT_WINDOW) as c:
        stream = c.start(wire.RANGE, list_bulk(e), {"grpc-timeout": "1S"}, end=True)
        c.finish(c.start(wire.WATCH, create_watch(e.key("quiet")), {"grpc-timeout": "1500m"}))  # the server's own clock
        c.grant(stream, wire.WIDE_WINDOW)
        if c.finish(stream).reset != wire.CANCEL:
            expect_code("the read", stream, OK if stream.has_message() else DEADLINE_EXCEEDED)
        still_serves(c, e)


@case("plain", alone=True)
def grpc_read_interrupted_by_a_restart(node, e):
    member = member_of(node)
    with Http2(e, window=wire.DEFAULT_WINDOW) as c:
        stream = c.start(wire.RANGE, list_bulk(e), end=True)
        c.wait(lambda: stream.data or stream.ended)
        member.kill("stored")
        c.grant(stream, wire.WIDE_WINDOW)
        if c.finish(stream).code == OK:
            expect("the number of keys", len(c.receive(stream)[2]), BULK_KEYS)
        elif stream.reset != wire.REFUSED_STREAM and not c.closed:  # Clients report both as Unavailable.
            expect_code("the read", stream, UNAVAILABLE)
    for one in (member, node):
        one.wait_serving()


@case()
def grpc_unread_response_blocks_no_other_call(node, e):
    with Http2(e, window=wire.DEFAULT_WINDOW) as c:
        stream = c.start(wire.RANGE, list_bulk(e), end=True)
        c.wait(lambda: stream.data or stream.ended)
        still_serves(c, e)
        c.grant(stream, wire.WIDE_WINDOW)
        expect_code("the large read", c.finish(stream), OK)
        expect("the number of keys", len(c.receive(stream)[2]), BULK_KEYS)


@case()
def grpc_watch_survives_half_close(node, e):
    with Http2(e) as c:
        name = f"half-closed/{e.mode}"
        stream = c.start(wire.WATCH, create_watch(e.key(name)), end=True)
        expect("created", c.receive(stream).get(3), [1])
        put_at_member(node, name)
        expect("the number of events", len((c.receive(stream) or {}).get(11, [])), 1)


@case()
def h2_framing_errors(node, e):
    rows = {"DATA on stream 0": frame(wire.DATA, 0, 0, b"x"), "a short PING": frame(wire.PING, 0, 0, b"x"),
            "an invalid header block": frame(wire.HEADERS, wire.END_HEADERS, 1, b"\xff" * 8),
            "a window above 2^31": frame(wire.WINDOW_UPDATE, 0, 0, struct.pack(">I", 0x7FFFFFFF))}
    for name, data in rows.items():
        with Http2(e) as c:
            c.send(data)
            c.wait(lambda: False)
            if not c.goaway or c.goaway[0] == wire.NO_ERROR:
                raise Failure(f"{name}: closed with GOAWAY {c.goaway}")


# ---- JSON, WebSocket and v2 ----

@case()
def json_framing(node, e):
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


@case()
def json_errors(node, e):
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


@case()
def json_watch(node, e):
    name = f"json-watch/{e.mode}"
    with e.send(http_request("POST", "/v3/watch", {"create_request": get_json(e, name)})) as sock, \
            wire.http_response(sock) as response:
        expect("created", json.loads(response.readline())["result"].get("created"), True)
        put_at_member(node, name)
        expect("the event", json.loads(response.readline())["result"]["events"][0]["kv"]["key"], b64(e.key(name)))


@case()
def websocket_framing(node, e):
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


@case()
def websocket_errors(node, e):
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


@case(v2=True)
def v2_requests(node, e):
    path, member = f"/v2/keys/{e.mode}", member_of(node).endpoint
    expect("a put", http_call(e, "PUT", path, b"value=1")[0], 201 if e.writes else 501)
    status, headers, text = http_call(e, "GET", "/v2/keys/absent")
    expect("a missing key", (status, json.loads(text)["errorCode"]), (404, 100))
    expect("an invalid index", http_call(e, "GET", f"{path}?wait=true&waitIndex=x")[0], 400)
    with e.send(http_request("GET", f"{path}?wait=true&waitIndex={int(headers['X-Etcd-Index']) + 1}")) as sock, \
            wire.http_response(sock) as response:
        http_call(member, "PUT", path, b"value=2")
        expect("a long poll", json.loads(response.read())["node"]["value"], "2")


@case(v2=True)
def h1_pipelining(node, e):
    requests = [http_request("GET", "/version"), http_request("POST", "/v3/kv/range", get_json(e)),
                http_request("GET", "/v2/keys/absent", headers={"Connection": "close"})]
    with e.send(b"".join(requests)) as sock, sock.makefile("rb") as responses:
        expect("the statuses", re.findall(rb"HTTP/1\.1 (\d+)", responses.read()), [b"200", b"200", b"404"])


@case()
def h1_framing_errors(node, e):
    rows = {"two lengths": b"POST /v3/kv/range HTTP/1.1\r\nHost: localhost\r\nContent-Length: 2\r\nContent-Length: 3\r\n\r\n{} ",
            "a space before the colon": b"GET /version HTTP/1.1\r\nHost : localhost\r\n\r\n",
            "a negative length": http_request("POST", "/v3/kv/range", headers={"Content-Length": -1})}
    for name, data in rows.items():
        with e.send(data) as sock:
            with wire.http_response(sock) as response:
                expect(name, response.status, 400)
            closed_by_server(sock)


@case()
def only_a_namespace_refuses_v2(node, e):
    expect("/v2/keys", http_call(e, "GET", "/v2/keys/")[0], 200 if e.serves_v2 else 501)
    expect("/health", http_call(e, "GET", "/health")[0], 200)


# ---- headers, hosts and origins ----

@case()
def header_limit(node, e):
    many = {f"x-note-{i}": "x" * 1000 for i in range(70)}
    expect("HTTP/1.1", http_call(e, "GET", "/version", headers=many)[0], 431)
    with Http2(e) as c:
        expect("HTTP/2", c.call(wire.RANGE, get(e), many).status, 431)
        still_serves(c, e)


@case()
def late_headers_count_or_are_refused(node, e):
    many = {f"x-note-{i}": "1" for i in range(150)}
    with Http2(e) as c:
        stream = c.call(wire.RANGE, get(e), {**many, "grpc-timeout": "1x"})
        expect_one_of("a malformed timeout after 150 fields", stream.status, 400, 431)
    if e.writes and e.serves_v2:
        status, _, text = http_call(e, "PUT", f"/v2/keys/late-{e.mode}", b"value=green", many)
        if status != 431:
            expect("a form whose type comes after 150 fields", json.loads(text)["node"]["value"], "green")


@case("plain")
def host_check(node, e):
    foreign = {"Host": "rebound.example"}
    for data in (http_request("GET", "/version", headers=foreign), http_request("GET", "/v2/keys/", headers=foreign),
                 http_request("POST", "/v3/kv/range", get_json(e), foreign), http_request("POST", "/v3/watch", b"", foreign),
                 wire.websocket_request("/v3/watch", foreign)):
        expect(data.split(b"\r")[0], http_exchange(e, data)[0], 421)
    with Http2(e) as c:
        expect_code("gRPC, which a browser cannot send", c.call(wire.RANGE, get(e), {":authority": "rebound.example"}), OK)


@case("tuned")
def empty_cors_refuses_foreign_origins(node, e):
    foreign = {"Origin": "http://evil.example"}
    for data in (http_request("PUT", "/v2/keys/forged", b"value=1", foreign), wire.websocket_request("/v3/watch", foreign),
                 http_request("POST", "/v3/kv/put", get_json(e, "forged"), foreign),
                 http_request("POST", "/v3/watch", b"", foreign)):
        expect(data.split(b"\r")[0], http_exchange(e, data)[0], 403)
    expect("the v3 key exists", b'"kvs"' in http_call(e, "POST", "/v3/kv/range", get_json(e, "forged"))[2], False)
    expect("the v2 key", http_call(member_of(node).endpoint, "GET", "/v2/keys/forged")[0], 404)


@case()
def cors_allows_listed_origins(node, e):
    foreign, good = {"Origin": "http://evil.example"}, {"Origin": GOOD_ORIGIN}
    for method, path, body in (("POST", "/v3/kv/range", get_json(e)), ("OPTIONS", "/v3/kv/range", b""),
                               ("GET", "/v2/keys/" if e.serves_v2 else "/version", b"")):
        status, headers, _ = http_call(e, method, path, body, good)
        expect(f"{method} {path}", (status, headers.get_all("Access-Control-Allow-Origin")), (200, [GOOD_ORIGIN]))
        expect(f"{method} {path}, foreign", http_call(e, method, path, body, foreign)[1]["Access-Control-Allow-Origin"], None)
    with WebSocket(e, "/v3/watch", good) as s:
        expect("a WebSocket of the allowed origin", s.status, 101)


# ---- connection settings ----

@case("plain")
def frequent_pings_are_refused(node, e):
    with Http2(e) as c:
        c.receive(c.start(wire.WATCH, create_watch(e.key("quiet"))))
        c.send(frame(wire.PING, 0, 0, bytes(8)) * 10)
        c.wait(lambda: c.goaway)
        expect("GOAWAY", c.goaway, (wire.ENHANCE_YOUR_CALM, b"too_many_pings"))


@case("keepalive")
def keepalive_min_time(node, e):
    """Pings 50 ms apart would be refused by default."""
    with Http2(e) as c:
        for _ in range(8):
            stream = c.start(wire.WATCH, create_watch(e.key("quiet")), {"grpc-timeout": "50m"})
            c.ping()
            c.finish(stream)
        expect("GOAWAY and pongs", (c.goaway, c.pongs), (None, 8))


@case("keepalive")
def keepalive_interval_and_timeout(node, e):
    with Http2(e) as c:
        c.receive(c.start(wire.WATCH, create_watch(e.key("quiet"))))
        c.wait(lambda: c.pings == 2)
        expect("pings that were answered, closed", (c.pings, c.closed), (2, False))
        c.answers_pings = False
        c.wait(lambda: False)


@case("tuned")
def max_concurrent_streams(node, e):
    with Http2(e) as c:
        expect("the announced limit", c.settings.get(wire.MAX_CONCURRENT_STREAMS), STREAMS_MAX)
        streams = [c.start(wire.WATCH, create_watch(e.key(f"quiet-{i}"))) for i in range(STREAMS_MAX)]
        expect("created", [c.receive(stream).get(3) for stream in streams], [[1]] * STREAMS_MAX)
        c.cancel(streams[0])
        still_serves(c, e)
        c.receive(c.start(wire.WATCH, create_watch(e.key("quiet"))))
        with Http2(e) as other:
            still_serves(other, e)
        stream = c.call(wire.RANGE, get(e))
        expect_one_of("one stream too many", stream.reset or (c.goaway and c.goaway[0]), wire.REFUSED_STREAM, wire.PROTOCOL_ERROR)


# ---- TLS ----

@case("tls")
def tls_alpn(node, e):
    for protocol in ("h2", "http/1.1"):
        with e.connect(protocol) as sock:
            expect("ALPN", sock.selected_alpn_protocol(), protocol)


@case("tls")
def tls_refusals(node, e):
    def status(sock):
        with contextlib.suppress(ssl.SSLError, ConnectionError), sock:
            sock.sendall(http_request("GET", "/version"))
            return sock.recv(12)[9:]
        return b""

    for certificate in (None, "stranger", "client"):
        context = ssl.create_default_context(cafile=f"{e.certificates}/bundle.pem")
        if certificate:
            context.load_cert_chain(f"{e.certificates}/{certificate}.pem", f"{e.certificates}/{certificate}.key")
        sock = context.wrap_socket(e.connect_tcp(), server_hostname="localhost", do_handshake_on_connect=False)
        expect(f"served with certificate {certificate}", status(sock) == b"200", certificate == "client")
    expect("served without TLS", status(e.connect_tcp()) == b"200", False)
    until("the log names the rejected client", lambda: re.search(r"rejected .*127\.0\.0\.1", node.log()), e.timeout_s)


# ---- hang-ups ----

@case()
def hang_ups_at_every_point(node, e):
    """Every byte of each request is a point without TLS, and every 53rd with it. No connection may stay open."""
    with Http2(e) as bystander:
        name = f"bystander/{e.mode}"
        watch = bystander.start(wire.WATCH, create_watch(e.key(name)))
        bystander.receive(watch)
        daemons = node.daemons()
        for data in careless.conversations(e, {}, LEASE + 2):
            for cut in (*range(0, len(data), 53 if e.certificates else 1), len(data)):
                sock = e.send(data[:cut])
                wire.reset(sock) if cut % 2 else sock.close()
            with e.send(data) as sock, contextlib.suppress(TimeoutError):  # and after the response has begun, if it does
                sock.settimeout(0.05)
                sock.recv(1)
        hello = careless.client_hello(e) if e.certificates else b""
        for cut in range(0, len(hello), 11):
            with e.connect_tcp() as sock:
                sock.sendall(hello[:cut])
        put_at_member(node, name)
        expect("events of a bystander", len((bystander.receive(watch) or {}).get(11, [])), 1)
        still_serves(bystander, e)
    expect("the daemons", node.daemons(), daemons)
    until("the server closes its ends", lambda: not half_closed_sockets(node.client_port), e.timeout_s, 0.1)


def half_closed_sockets(port):
    close_wait = "08"
    with open("/proc/net/tcp", encoding="ascii") as f:
        return [row for row in map(str.split, f) if row[1].endswith(f":{port:04X}") and row[3] == close_wait]


# ---- the completion hook ----

@case("tuned")
def every_protocol_is_logged(node, e):
    def expect_line(sock, protocol, method):
        client = "%s:%d" % sock.getsockname()
        pattern = rf"request finished: client={client} user=\S* protocol={protocol} method=.*{method}.* result=\S+"
        sock.close()
        until(f"{pattern} in the log", lambda: re.search(pattern, node.log()), e.timeout_s)
        expect(f"lines for one {protocol} request", len(re.findall(pattern, node.log())), 1)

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


# ---- the end: run.py takes the member last ----

@case(alone=True)
def drain_on_stop(node, e):
    with Http2(e) as c:
        watch = c.start(wire.WATCH, create_watch(e.key("quiet")))
        c.receive(watch)
        read, body = c.open(wire.RANGE), framed(get(e))
        c.write(read, body[:3])
        still_serves(c, e)
        node.terminate()
        c.wait(lambda: c.goaway)
        expect("the code of GOAWAY", c.goaway and c.goaway[0], wire.NO_ERROR)
        c.write(read, body[3:], end=True)
        expect_code("a read that was in flight", c.finish(read), OK)
        if c.finish(watch).ended:
            expect_code("the watch", watch, UNAVAILABLE)
    node.stop(e.timeout_s)
