"""How connections begin and last: many TLS handshakes at once, and TCP keepalive."""

import contextlib
import resource
import subprocess

from tests.lib import Skip, expect, hold, until, wire
from tests.server.careless import client_hello
from tests.server.every_node import at_every_node

CROWD = 300
HANDSHAKE_RECORD = b"\x16"


@at_every_node("tls", alone=True, only=("proxy", "member"))
def test_crowd_of_handshakes(node, e):
    """Each turn of the loop that leaves handshakes waiting has served one, so the turns cannot outnumber the clients."""
    most = resource.getrlimit(resource.RLIMIT_NOFILE)[1]
    if most < 2 * CROWD:
        raise Skip(f"a process may open only {most} files")
    resource.setrlimit(resource.RLIMIT_NOFILE, (most, most))
    path, daemon = ("/metrics", "gateway") if node.mode == "member" else ("/proxy/metrics", "proxyd")

    def deferred():
        name = f"conclave_{daemon}_io_deferred_total"
        return until(name, lambda: [wire.sample(wire.http_call(e, "GET", path)[2].decode(), name)])[0]
    hello, before = client_hello(e), deferred()
    with contextlib.ExitStack() as stack:
        crowd = [stack.enter_context(e.connect_tcp()) for _ in range(CROWD)]
        for sock in crowd:
            sock.sendall(hello)
        expect("a client behind the crowd", wire.http_call(e, "GET", "/version")[0], 200)
        expect("the responses to the hellos", {sock.recv(1) for sock in crowd}, {HANDSHAKE_RECORD})
        turns = deferred() - before
        expect(f"{turns} deferrals are in proportion to the clients", turns <= 2 * CROWD)


@at_every_node("tls", only=("member",))
def test_crowd_may_be_slow(node, e):
    with contextlib.ExitStack() as stack:
        crowd = [stack.enter_context(e.connect_tcp()) for _ in range(CROWD)]
        late, hello = stack.enter_context(e.connect_tcp()), client_hello(e)
        for sock in crowd:
            sock.sendall(hello[:1])
        hold("header-timeout passes", 12)
        for sock in crowd:
            sock.sendall(hello[1:])
        late.sendall(hello)
        expect("the responses to late hellos", {sock.recv(1) for sock in [*crowd, late]}, {HANDSHAKE_RECORD})


@at_every_node("tls", only=("member",))
def test_silent_connections_make_no_crowd(node, e):
    with contextlib.ExitStack() as stack:
        for sock in [stack.enter_context(e.connect_tcp()) for _ in range(CROWD)]:
            sock.settimeout(100)  # A crowd would get 120 s.
            expect("what a silent connection receives", sock.recv(1), b"")


@at_every_node()
def test_quiet_client_is_probed(node, e):
    with e.connect() as sock:
        ends = f"( sport = :{sock.getpeername()[1]} and dport = :{sock.getsockname()[1]} )"
        until("a probe is due within a minute", lambda: "sec," in subprocess.check_output(
            ["ss", "-Htno", "state", "established", ends], text=True).partition("keepalive,")[2])
