"""Many gRPC calls in little time, on one connection.

grpcio needs a third of a millisecond for a call; a test that wants 100,000 of them has no time for that. Response headers
are not decoded: a call that was answered with a message has succeeded, any other has not.
"""

from tests.lib import wire
from tests.lib.checks import Failure

IN_FLIGHT = 200


class Pipeline(wire.Http2):
    def __init__(self, member, timeout_s=60):
        super().__init__(wire.Endpoint("member", member.address, timeout_s=timeout_s))
        self.next_stream = 1
        self.calls = {}  # the position of each stream's request
        self.answered = []

    def _on_stream_frame(self, kind, flags, stream, payload):
        if kind == wire.DATA:
            self.answered[self.calls[stream]] = True
        if kind == wire.RST_STREAM or kind in (wire.DATA, wire.HEADERS) and flags & wire.END_STREAM:
            self.calls.pop(stream, None)

    def call_all(self, path, requests):
        """For each request: was it answered with a message?"""
        block, bodies = wire.header_block(path), [wire.framed(request) for request in requests]
        in_flight = min(IN_FLIGHT, self.settings.get(wire.MAX_CONCURRENT_STREAMS, IN_FLIGHT))
        self.answered, at = [False] * len(requests), 0

        def fits(limit):
            return at < len(bodies) and len(self.calls) < limit and self.window >= len(bodies[at])

        while at < len(bodies) or self.calls:
            frames = []
            while fits(in_flight):
                frames += [wire.frame(wire.HEADERS, wire.END_HEADERS, self.next_stream, block),
                           wire.frame(wire.DATA, wire.END_STREAM, self.next_stream, bodies[at])]
                self.window -= len(bodies[at])
                self.calls[self.next_stream] = at
                self.next_stream += 2
                at += 1
            self.send(b"".join(frames))
            self.wait(lambda sent=at: self.goaway or fits((in_flight + 1) // 2) or (sent == len(bodies) and not self.calls))
            if self.goaway or self.closed:
                raise Failure(f"the server ends the connection: GOAWAY {self.goaway}")
        return self.answered
