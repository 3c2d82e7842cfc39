"""A client that keeps many calls in flight: python3 -m tests.load.flooder SETTINGS, a JSON object of main()'s arguments.

It prints "ready" when it has connected, floods until its input ends, and prints its counts as JSON. It writes HTTP/2
itself, because gRPC's library is slower than the server. Like Go's client, it sends the large messages of a connection
round robin, one frame at a time.
"""

import collections
import json
import mmap
import os
import select
import socket
import struct
import sys
import time
from dataclasses import dataclass

from tests.lib import wire
from tests.lib.wire import DATA, END_HEADERS, END_STREAM, FRAME_BYTES, HEADERS, framed
from tests.lib.wire.protobuf import msg

NUMBER = b"#" * 10  # in a message, it is replaced by the number of the call
PREFIX = b"flood/"  # of the keys that floods write
FILLED, FILLED_KEYS = b"filled/", 20_000  # what floods read
LARGE = b"large"  # has a value of 1 MB
LOGIN = ("flooder", "password")
HEAD = struct.Struct(">BHBBI")  # of a frame
OUT_BYTES = 256 << 10
RECEIVE_WINDOW = 16 << 20


@dataclass
class Calls:
    """Calls of one kind, of which `count` are in flight. A stream is replaced after `responses`, or with 0 never."""
    count: int
    path: str
    body: bytes
    responses: int | None = None


def put(value_bytes, key=PREFIX + NUMBER):
    return msg((1, key), (2, os.urandom(value_bytes)))


def watches(streams, each, responses, *fields):
    return Calls(streams, wire.WATCH, framed(msg((1, msg(*fields)))) * each, responses)


ALL_FILLED = ((1, FILLED), (2, FILLED[:-1] + b"0"))
FLOODS = {
    "puts": lambda: [Calls(10_000, wire.PUT, framed(put(256)))],
    "large-puts": lambda: [Calls(1000, wire.PUT, framed(put(1_000_000)))],
    "lists": lambda: [Calls(10_000, wire.RANGE, framed(msg(*ALL_FILLED, (3, 100))))],
    "large-lists": lambda: [Calls(1000, wire.RANGE, framed(msg(*ALL_FILLED)))],
    "txns": lambda: [Calls(10_000, wire.TXN, framed(msg(
        (1, msg((1, 0), (3, FILLED), (4, 0))), (2, msg((1, msg(*ALL_FILLED, (3, 10))))),
        (2, [msg((2, put(256, PREFIX + NUMBER + suffix))) for suffix in (b"", b"a", b"b", b"c")]))))],
    "large-gets": lambda: [Calls(1000, wire.RANGE, framed(msg((1, LARGE))))],
    "sorting-txns": lambda: [Calls(1000, wire.TXN, framed(msg(
        (2, [msg((2, put(256))), msg((1, msg(*ALL_FILLED, (3, 1), (5, 1), (6, 4))))]))))],
    "watch-creations": lambda: [watches(10, 10_000, 10_000, *ALL_FILLED)],
    "watch-fan-out": lambda: [watches(100, 100, 0, (1, PREFIX), (2, PREFIX[:-1] + b"0")),
                              Calls(100, wire.PUT, framed(put(256)))],
    "watch-history": lambda: [watches(100, 100, 0, *ALL_FILLED, (3, 1))],
    # Each watcher gets `created`, and one event from the end of the history.
    "watch-scans": lambda: [watches(100, 500, 1000, (1, FILLED + b"%08d" % (FILLED_KEYS - 1)), (3, 1))],
    "logins": lambda: [Calls(10_000, wire.AUTHENTICATE, framed(msg((1, LOGIN[0]), (2, LOGIN[1]))))],
    "grants": lambda: [Calls(10_000, wire.GRANT, framed(msg((1, 2))))],  # They soon expire as fast as they are granted.
}


class Tally:
    """The calls of all connections."""

    def __init__(self, key_space, first):
        self.key_space, self.started = key_space, first
        self.completed = self.received_bytes = 0
        self.failed = {}  # the errors, by number of the call


class Call:
    __slots__ = ("calls", "number", "window", "unsent", "responses", "rest")


class Connection:
    def __init__(self, address, token, tally):
        host, port = address.rsplit(":", 1)
        self.sock = socket.create_connection((host, int(port)))
        self.sock.setsockopt(socket.IPPROTO_TCP, socket.TCP_NODELAY, 1)
        self.sock.setblocking(False)
        self.tally, self.token = tally, token
        self.out = bytearray(wire.PREFACE + wire.frame(wire.SETTINGS, 0, 0, struct.pack(">HI", wire.INITIAL_WINDOW_SIZE, RECEIVE_WINDOW)) +
                             wire.frame(wire.WINDOW_UPDATE, 0, 0, struct.pack(">I", RECEIVE_WINDOW)))
        self.unparsed, self.last_id, self.open = b"", -1, {}
        self.window = self.stream_window = wire.DEFAULT_WINDOW
        self.due, self.sending = collections.deque(), collections.deque()  # Calls to start; streams that can send
        self.table, self.blocks = [], {}  # the server's HPACK table; the header block of each path
        self.decoder, self.decoded = wire.HeaderDecoder(), {}
        self.taken = collections.Counter()  # bytes that are not yet returned to the windows, by stream

    def fileno(self):
        return self.sock.fileno()

    def header_block(self, path):
        """Fields are sent once, and are references afterwards (RFC 7541)."""
        block, known = b"\x83\x86", len(self.table)
        for field in [(":path", path), (":authority", "localhost"), ("content-type", "application/grpc"),
                      ("te", "trailers"), *([("token", self.token)] if self.token else [])]:
            if field in self.table:
                block += bytes([0x80 | 62 + self.table.index(field)])
            else:
                self.table.insert(0, field)
                block += b"\x40" + b"".join(map(wire.hpack_string, field))
        self.blocks = {**self.blocks, path: block} if len(self.table) == known else {}
        return block

    def start(self, calls):
        tally, call = self.tally, Call()
        stream = self.last_id = self.last_id + 2
        self.open[stream] = call
        call.calls, call.number, call.window, call.responses, call.rest = calls, tally.started, self.stream_window, 0, b""
        tally.started += 1
        block = self.blocks.get(calls.path) or self.header_block(calls.path)
        self.out += HEAD.pack(0, len(block), HEADERS, END_HEADERS, stream) + block
        number, size = b"%010d" % (call.number % tally.key_space), len(calls.body)
        if size > FRAME_BYTES:
            call.unsent = [calls.body[:100].replace(NUMBER, number), memoryview(calls.body)[100:]]
        elif size > self.window or size > call.window or calls.responses is not None:
            call.unsent = [calls.body.replace(NUMBER, number)]
        else:
            call.unsent = None
            self.window -= size
            self.out += HEAD.pack(0, size, DATA, END_STREAM, stream) + calls.body.replace(NUMBER, number)
            return
        self.sending.append(stream)

    def send_frame(self, stream):
        call = self.open.get(stream)
        if call is None or not call.unsent or call.window <= 0:
            return
        part = call.unsent.pop(0)
        size = min(len(part), FRAME_BYTES, self.window, call.window)
        if size < len(part):
            call.unsent.insert(0, part[size:])
        self.window -= size
        call.window -= size
        self.out += HEAD.pack(0, size, DATA, END_STREAM * (not call.unsent and call.calls.responses is None), stream)
        self.out += part[:size]
        if call.unsent and call.window > 0:
            self.sending.append(stream)

    def produce(self):
        """Returns whether there is something to write."""
        while self.due and len(self.out) < OUT_BYTES:
            self.start(self.due.popleft())
        while self.sending and len(self.out) < OUT_BYTES and self.window > 0:
            self.send_frame(self.sending.popleft())
        return bool(self.out)

    def write(self):
        del self.out[:self.sock.send(self.out)]

    def end(self, stream, error=None, reset=False):
        if call := self.open.pop(stream, None):
            self.taken.pop(stream, None)
            self.due.append(call.calls)
            if error:
                self.tally.failed[call.number] = error
            elif call.calls.responses is None:
                self.tally.completed += 1
            if reset or call.unsent:
                self.out += wire.frame(wire.RST_STREAM, 0, stream, struct.pack(">I", wire.CANCEL))

    def error_in(self, block):
        """Blocks of references are decoded once, until another block may have changed the table."""
        if block not in self.decoded:
            fields = self.decoder.decode(block)
            error = fields.get("grpc-status") != "0" and f"{fields.get('grpc-status')} {fields.get('grpc-message', '')}"
            if min(block, default=0) < 0x80:
                self.decoded.clear()
                return error
            self.decoded[block] = error
        return self.decoded[block]

    def give_back(self, stream, size):
        self.taken[stream] += size
        if self.taken[stream] > RECEIVE_WINDOW // 4:
            self.out += wire.frame(wire.WINDOW_UPDATE, 0, stream, struct.pack(">I", self.taken.pop(stream)))

    def count_responses(self, stream, call, payload):
        data, at = call.rest + payload, 0
        while at + 5 <= len(data) and (end := at + 5 + int.from_bytes(data[at + 1:at + 5], "big")) <= len(data):
            at = end
            call.responses += 1
            self.tally.completed += 1
        call.rest = data[at:]
        if call.responses >= call.calls.responses:
            self.end(stream, reset=True)

    def on_control(self, kind, flags, stream, payload):
        if kind == wire.WINDOW_UPDATE and stream == 0:
            self.window += int.from_bytes(payload, "big")
        elif kind == wire.WINDOW_UPDATE and stream in self.open:
            self.widen(stream, int.from_bytes(payload, "big"))
        elif kind == wire.RST_STREAM:
            self.end(stream, "REFUSED_STREAM" if int.from_bytes(payload, "big") == wire.REFUSED_STREAM else "reset")
        elif kind == wire.SETTINGS and not flags:
            window = dict(struct.iter_unpack(">HI", payload)).get(wire.INITIAL_WINDOW_SIZE, self.stream_window)
            for each in self.open:
                self.widen(each, window - self.stream_window)
            self.stream_window = window
            self.out += wire.frame(kind, wire.ACK, 0)
        elif kind == wire.PING and not flags:
            self.out += wire.frame(kind, wire.ACK, 0, payload)
        elif kind == wire.GOAWAY:
            raise ConnectionError(f"GOAWAY {payload[8:].decode()}")

    def widen(self, stream, size):
        call = self.open[stream]
        if call.unsent and call.window <= 0 < call.window + size:
            self.sending.append(stream)
        call.window += size

    def read(self):
        received = self.sock.recv(1 << 18)
        if not received:
            raise ConnectionError("the server closed the connection")
        data, at, payload_bytes = self.unparsed + received, 0, 0
        while at + 9 <= len(data):
            _, size, kind, flags, stream = HEAD.unpack_from(data, at)
            end = at + 9 + size
            if end > len(data):
                break
            if kind == DATA:
                payload_bytes += size
                if (call := self.open.get(stream)) and (call.calls.responses is not None or size > 4096):
                    self.give_back(stream, size)
                    if call.calls.responses:
                        self.count_responses(stream, call, data[at + 9:end])
            elif kind == HEADERS:
                error = self.error_in(data[at + 9:end])
                if flags & END_STREAM:
                    self.end(stream, error)
            else:
                self.on_control(kind, flags, stream, data[at + 9:end])
            at = end
        self.unparsed = data[at:]
        self.tally.received_bytes += payload_bytes
        self.give_back(0, payload_bytes)


def exchange(connections):
    """One round of writing and reading. Returns False when the input has ended."""
    readable, writable, _ = select.select([*connections, sys.stdin], [c for c in connections if c.produce()], [])
    for connection in list(connections):
        try:
            if connection in writable:
                connection.write()
            if connection in readable:
                connection.read()
        except ConnectionError as e:
            connections.remove(connection)
            for stream in list(connection.open):
                connection.end(stream, f"broken: {e}")
    return sys.stdin not in readable


def main(flood, address, progress_fd, connections=1, share=1.0, token=None, key_space=100_000, first=0):
    """`share` scales the calls in flight, whose numbers begin at `first`. The file of `progress_fd` always has the
    number of responses, or of their bytes if the streams have no end."""
    tally, kinds = Tally(key_space, first), FLOODS[flood]()
    progress = memoryview(mmap.mmap(progress_fd, 8)).cast("Q")
    live = [Connection(address, token, tally) for _ in range(connections)]
    for calls in kinds:
        for i in range(max(1, round(calls.count * share))):
            live[i % connections].due.append(calls)
    print("ready", flush=True)
    start = time.monotonic()
    while exchange(live):
        progress[0] = tally.received_bytes if kinds[0].responses == 0 else tally.completed
    seconds = time.monotonic() - start
    json.dump({"rate": tally.completed / seconds, "received_mb_per_s": tally.received_bytes / seconds / 1e6,
               "started": tally.started, "failed": tally.failed,
               "pending": [call.number for connection in live for call in connection.open.values()]}, sys.stdout)


if __name__ == "__main__":
    main(**json.loads(sys.argv[1]))
