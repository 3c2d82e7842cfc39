"""A stream whose server stops ends for a client that waits for readiness or has no retries. Otherwise gRPC 1.51 hangs."""

import contextlib
import socket
import threading

from tests.lib import error_of, expect, options, until, wire
from tests.lib.harness import CHANNEL_OPTIONS, WITHOUT_RETRIES, grpc

ROUNDS = 30  # The hang needs a certain order of events in gRPC.
WAYS = {"without-retries": (WITHOUT_RETRIES, False), "waiting-for-ready": (CHANNEL_OPTIONS, True)}


@contextlib.contextmanager
def stopping_server(declined, reconnections):
    """Yields its address. It declines the first call with GOAWAY, and closes each later connection at once."""
    def decline(connection):
        connection.sendall(wire.frame(wire.SETTINGS, 0, 0))
        received = b""
        while data := connection.recv(4096):
            received += data
            if b"/etcdserverpb." in received:
                connection.sendall(wire.frame(wire.GOAWAY, 0, 0, bytes(8)))
                declined.append(True)
                return

    def serve():
        with contextlib.suppress(OSError):
            with listener.accept()[0] as connection:
                decline(connection)
            while True:
                with listener.accept()[0]:
                    reconnections.append(True)

    with socket.create_server(("127.0.0.1", 0)) as listener:
        threading.Thread(target=serve, daemon=True).start()
        yield f"127.0.0.1:{listener.getsockname()[1]}"
        listener.shutdown(socket.SHUT_RDWR)


def read_stream(channel, has_many_requests, wait_for_ready, errors):
    arguments = {"timeout": 0.2, "wait_for_ready": wait_for_ready}
    call = (channel.stream_stream(wire.WATCH)(iter([b""]), **arguments) if has_many_requests else
            channel.unary_stream(wire.SNAPSHOT)(b"", **arguments))
    errors.append(error_of(list, call))


@options(cases=list(WAYS), needs=[])
def test_ends_when_the_server_stops(way):
    (settings, wait_for_ready), declined, reconnections = WAYS[way], [], []
    idle = grpc.insecure_channel("unix:/dev/null")  # gRPC would shut down after each round, which can hang too.

    def play_round():
        with stopping_server(declined, reconnections) as address:
            channel, errors = grpc.insecure_channel(address, settings), []
            arguments = (channel, len(declined) % 2, wait_for_ready, errors)
            threading.Thread(target=read_stream, args=arguments, daemon=True).start()
            expect("the stream ends with an error", until("the stream ends", errors.copy)[0])
            channel.close()  # It would block after a failure.
        return len(declined) >= ROUNDS  # A round does not count if the deadline came first.
    until(f"the server has declined {ROUNDS} calls", play_round, 180, pause_s=0)
    expect("gRPC has tried to repeat a call", bool(reconnections) or not wait_for_ready)
    idle.close()
