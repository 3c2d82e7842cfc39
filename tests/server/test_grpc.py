"""gRPC and HTTP/2: framing, limits, deadlines and flow control."""

import struct

from tests.cluster.shared.odd_requests import ROWS as MALFORMED_CALLS
from tests.lib import Failure, expect, wire
from tests.lib.wire import Http2, frame, framed
from tests.lib.wire.protobuf import fields_of, msg
from tests.server.calls import (DEADLINE_EXCEEDED, INTERNAL, INVALID_ARGUMENT, OK, RESOURCE_EXHAUSTED, UNAVAILABLE,
                                UNIMPLEMENTED, expect_code, get, member_of, put_at_member, still_serves)
from tests.server.careless import create_watch
from tests.server.every_node import BULK_KEYS, LEASE, at_every_node, fill_bulk


def list_bulk(e):
    key, end = e.prefix("bulk/")
    return msg((1, key), (2, end))


@at_every_node()
def test_in_pieces(node, e):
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


@at_every_node()
def test_malformed_calls(node, e):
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


@at_every_node()
def test_writes(node, e):
    with Http2(e) as c:
        name = f"written/{e.mode}"
        expect_code("a put", c.call(wire.PUT, msg((1, e.key(name)))), OK if e.writes else UNIMPLEMENTED)
        expect("the key exists", 2 in c.receive(c.call(wire.RANGE, get(e, name))), e.writes)


@at_every_node()
def test_unknown_methods(node, e):
    """The response must not wait for a message or for the end of the request."""
    with Http2(e) as c:
        for path in ("/etcdserverpb.KV/Nothing", "/grpc.reflection.v1.ServerReflection/ServerReflectionInfo", "/nothing"):
            expect_code(f"{path}, unary", c.call(path, b""), UNIMPLEMENTED)
            expect_code(f"{path}, an open stream", c.finish(c.start(path, b"\x3a\0")), UNIMPLEMENTED)
            expect_code(f"{path}, no message", c.finish(c.open(path)), UNIMPLEMENTED)
        still_serves(c, e)


@at_every_node()
def test_message_limits(node, e):
    with Http2(e) as c:
        if e.writes:
            expect_code("1 MB", c.call(wire.PUT, msg((1, e.key("large")), (2, bytes(1000000)))), OK)
            expect_code("above max-request-bytes", c.call(wire.PUT, msg((1, e.key("large")), (2, bytes(1600000)))),
                        INVALID_ARGUMENT, "request is too large")
        for path in (wire.RANGE, wire.WATCH):
            expect_code(f"9 MB for {path}", c.call(path, msg((1, bytes(9000000)))), RESOURCE_EXHAUSTED, "larger than max")
        still_serves(c, e)


@at_every_node()
def test_deadlines(node, e):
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


@at_every_node(prepare=fill_bulk)
def test_deadline_during_response(node, e):
    """A reset with INTERNAL_ERROR would reach the application as a code that it does not retry."""
    with Http2(e, window=wire.DEFAULT_WINDOW) as c:
        stream = c.start(wire.RANGE, list_bulk(e), {"grpc-timeout": "1S"}, end=True)
        c.finish(c.start(wire.WATCH, create_watch(e.key("quiet")), {"grpc-timeout": "1500m"}))  # the server's own clock
        c.grant(stream, wire.WIDE_WINDOW)
        if c.finish(stream).reset != wire.CANCEL:
            expect_code("the read", stream, OK if stream.has_message() else DEADLINE_EXCEEDED)
        still_serves(c, e)


@at_every_node("plain", alone=True, prepare=fill_bulk)
def test_read_interrupted_by_a_restart(node, e):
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


@at_every_node(prepare=fill_bulk)
def test_unread_response_blocks_no_other_call(node, e):
    with Http2(e, window=wire.DEFAULT_WINDOW) as c:
        stream = c.start(wire.RANGE, list_bulk(e), end=True)
        c.wait(lambda: stream.data or stream.ended)
        still_serves(c, e)
        c.grant(stream, wire.WIDE_WINDOW)
        expect_code("the large read", c.finish(stream), OK)
        expect("the number of keys", len(c.receive(stream)[2]), BULK_KEYS)


@at_every_node()
def test_watch_survives_half_close(node, e):
    with Http2(e) as c:
        name = f"half-closed/{e.mode}"
        stream = c.start(wire.WATCH, create_watch(e.key(name)), end=True)
        expect("created", c.receive(stream).get(3), [1])
        put_at_member(node, name)
        expect("the number of events", len((c.receive(stream) or {}).get(11, [])), 1)


@at_every_node()
def test_h2_framing_errors(node, e):
    rows = {"DATA on stream 0": frame(wire.DATA, 0, 0, b"x"), "a short PING": frame(wire.PING, 0, 0, b"x"),
            "an invalid header block": frame(wire.HEADERS, wire.END_HEADERS, 1, b"\xff" * 8),
            "a window above 2^31": frame(wire.WINDOW_UPDATE, 0, 0, struct.pack(">I", 0x7FFFFFFF))}
    for name, data in rows.items():
        with Http2(e) as c:
            c.send(data)
            c.wait(lambda: False)
            if not c.goaway or c.goaway[0] == wire.NO_ERROR:
                raise Failure(f"{name}: closed with GOAWAY {c.goaway}")
