"""The life of a connection: pings, the limit on streams, hang-ups, and the server's stop."""

import contextlib

from tests.lib import expect, until, wire
from tests.lib.wire import Http2, frame, framed
from tests.server import careless
from tests.server.calls import OK, UNAVAILABLE, expect_code, expect_one_of, get, put_at_member, still_serves
from tests.server.careless import create_watch
from tests.server.every_node import LEASE, STREAMS_MAX, at_every_node, fill_bulk


@at_every_node("plain")
def test_frequent_pings_are_refused(node, e):
    with Http2(e) as c:
        c.receive(c.start(wire.WATCH, create_watch(e.key("quiet"))))
        c.send(frame(wire.PING, 0, 0, bytes(8)) * 10)
        c.wait(lambda: c.goaway)
        expect("GOAWAY", c.goaway, (wire.ENHANCE_YOUR_CALM, b"too_many_pings"))


@at_every_node("keepalive")
def test_keepalive_min_time(node, e):
    """Pings 50 ms apart would be refused by default."""
    with Http2(e) as c:
        for _ in range(8):
            stream = c.start(wire.WATCH, create_watch(e.key("quiet")), {"grpc-timeout": "50m"})
            c.ping()
            c.finish(stream)
        expect("GOAWAY and pongs", (c.goaway, c.pongs), (None, 8))


@at_every_node("keepalive")
def test_keepalive_interval_and_timeout(node, e):
    with Http2(e) as c:
        c.receive(c.start(wire.WATCH, create_watch(e.key("quiet"))))
        c.wait(lambda: c.pings == 2)
        expect("pings that were answered, closed", (c.pings, c.closed), (2, False))
        c.answers_pings = False
        c.wait(lambda: False)


@at_every_node("tuned")
def test_max_concurrent_streams(node, e):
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


def half_closed_sockets(port):
    close_wait = "08"
    with open("/proc/net/tcp", encoding="ascii") as f:
        return [row for row in map(str.split, f) if row[1].endswith(f":{port:04X}") and row[3] == close_wait]


@at_every_node(prepare=fill_bulk)
def test_hang_ups_at_every_point(node, e):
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


@at_every_node(alone=True)
def test_drain_on_stop(node, e):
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
