"""A Watch stream that can be left alone, a thousand of them in one process.

No thread and no library reads it, so nothing is taken from the server but what the test takes.
"""

from tests.lib import wire
from tests.lib.checks import Failure
from tests.lib.wire.watch_stream import Response, create_request


class RawWatch:
    """Opens the stream and asks for a watcher; `window`: bytes the server may send unasked."""

    def __init__(self, member, window, timeout_s=120, **kw):
        self.connection = wire.Http2(wire.Endpoint("member", member.address, timeout_s=timeout_s), window,
                                     widens_connection=False)
        self.stream = self.connection.open(wire.WATCH)
        self.create(**kw)

    def create(self, **kw):
        self.connection.write(self.stream, wire.framed(create_request(**kw)))

    def open_window(self, count):
        """The server may send so many bytes more."""
        self.connection.send(wire.frame(wire.WINDOW_UPDATE, 0, 0, count.to_bytes(4, "big")))
        self.connection.grant(self.stream, count)

    def next(self):
        return Response(self.next_bytes())

    def next_bytes(self):
        connection, stream = self.connection, self.stream
        connection.wait(lambda: stream.has_message() or stream.ended or connection.goaway)
        if not stream.has_message():
            raise Failure(f"the watch has ended: {stream}, GOAWAY {connection.goaway}, closed {connection.closed}")
        return stream.take_message()

    def close(self):
        self.connection.close()
