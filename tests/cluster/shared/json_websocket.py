"""Messages of the JSON gateway over a WebSocket."""

import json
import os
import struct

from tests.lib import Failure, expect, wire
from tests.lib.wire import b64

WAIT_S = 60
GONE = "the connection is gone"
CONTINUATION, TEXT, BINARY, CLOSE, PING, PONG = 0, 1, 2, 8, 9, 10


class Socket(wire.WebSocket):
    """One WebSocket; everything is waited for, nothing for ever."""

    def __init__(self, member, path, subprotocols=(), cookie=None):
        super().__init__(wire.Endpoint("member", member.address, timeout_s=WAIT_S), path, {
            "Host": member.address, "Origin": f"http://{member.address}", "Cookie": cookie,
            "Sec-WebSocket-Protocol": ",".join(subprotocols) or None})
        expect(f"the status of {path}", self.status, 101)

    def frame(self):
        """(opcode, payload) as it came, control frames included; GONE at the end."""
        opcode, payload = super().frame()
        return GONE if opcode is None else opcode, payload

    def next(self):
        opcode, data = self.whole_frame()
        if opcode != TEXT:
            raise Failure(f"frame {opcode} {data!r} instead of a message")
        return json.loads(data)

    def result(self):
        message = self.next()
        if "result" not in message:
            raise Failure(f"{message} instead of a result")
        return message["result"]

    def raw(self, data):
        self.sock.sendall(data)

    def ended(self):
        """The close code it was ended with; GONE without one (etcd does not say goodbye)."""
        opcode, data = self.frame()
        if opcode == CLOSE:
            if self.frame()[0] != GONE:
                raise Failure("there is something after the close")
            return struct.unpack(">H", data[:2])[0] if data else 1005
        if opcode != GONE:
            raise Failure(f"frame {opcode} {data!r} instead of the end")
        return GONE


def masked(first, payload, length=None):
    """A frame as a client sends it; length: what it says of itself instead."""
    return wire.websocket_frame(payload, first, os.urandom(4), length)


def create(key, **more):
    return {"create_request": {"key": b64(key), **more}}
