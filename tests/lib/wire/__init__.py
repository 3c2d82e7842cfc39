"""HTTP/1.1, HTTP/2, gRPC and WebSocket clients on bare sockets.

They send and read only what their caller asks for, so a test can misbehave at any byte. Response headers are decoded by
libnghttp2, which the product needs anyway. gRPC's library is not imported: careless clients start often.
"""

import base64
import ctypes
import hashlib
import http.client
import json
import os
import re
import socket
import ssl
import struct
from dataclasses import dataclass, field
from functools import cache
from urllib.parse import unquote

from tests.lib.checks import expect, require_awaited
from tests.lib.wire.protobuf import fields_of, msg

DATA, HEADERS, RST_STREAM, SETTINGS, PING, GOAWAY, WINDOW_UPDATE, CONTINUATION = 0, 1, 3, 4, 6, 7, 8, 9
END_STREAM = ACK = 1
END_HEADERS = 4
MAX_CONCURRENT_STREAMS, INITIAL_WINDOW_SIZE = 3, 4
NO_ERROR, PROTOCOL_ERROR, REFUSED_STREAM, CANCEL, ENHANCE_YOUR_CALM = 0, 1, 7, 8, 11
PREFACE = b"PRI * HTTP/2.0\r\n\r\nSM\r\n\r\n"
FRAME_BYTES, DEFAULT_WINDOW, WIDE_WINDOW = 16384, 65535, 1 << 30
WS_TEXT, WS_CLOSE, WS_PING, WS_PONG, WS_FINAL = 1, 8, 9, 10, 0x80
WS_CLOSE_CODES = {*range(1000, 1004), *range(1007, 1015), *range(3000, 5000)}
WS_GUID = "258EAFA5-E914-47DA-95CA-C5AB0DC85B11"  # RFC 6455 section 1.3

RANGE, PUT, TXN = (f"/etcdserverpb.KV/{name}" for name in ("Range", "Put", "Txn"))
GRANT, REVOKE, KEEP_ALIVE = (f"/etcdserverpb.Lease/Lease{name}" for name in ("Grant", "Revoke", "KeepAlive"))
WATCH, AUTHENTICATE = "/etcdserverpb.Watch/Watch", "/etcdserverpb.Auth/Authenticate"
LOCK, UNLOCK, OBSERVE = "/v3lockpb.Lock/Lock", "/v3lockpb.Lock/Unlock", "/v3electionpb.Election/Observe"
SNAPSHOT = "/etcdserverpb.Maintenance/Snapshot"
NAMESPACE = "ns/"


@cache
def tls_context(directory, protocol):
    context = ssl.create_default_context(cafile=f"{directory}/bundle.pem")
    context.load_cert_chain(f"{directory}/client.pem", f"{directory}/client.key")
    context.set_alpn_protocols([protocol])
    return context


@dataclass(frozen=True)
class Endpoint:
    mode: str  # member, proxy, readonly, grpc-proxy or namespace
    address: str
    certificates: str = ""  # a directory; empty without TLS
    timeout_s: float = 60

    @property
    def writes(self):
        return self.mode != "readonly"

    @property
    def serves_v2(self):
        return self.mode != "namespace"

    def key(self, name):
        """A name is the same key of the cluster at every endpoint."""
        return name if self.mode == "namespace" else NAMESPACE + name

    def prefix(self, name):
        """The key and range end of all names that begin with `name`."""
        return self.key(name), self.key(name[:-1] + chr(ord(name[-1]) + 1))

    def connect_tcp(self, receive_buffer=0):
        host, port = self.address.split(":")
        sock = socket.socket()
        sock.setsockopt(socket.IPPROTO_TCP, socket.TCP_NODELAY, 1)
        if receive_buffer:
            sock.setsockopt(socket.SOL_SOCKET, socket.SO_RCVBUF, receive_buffer)
        sock.settimeout(self.timeout_s)
        try:
            sock.connect((host, int(port)))
        except OSError:
            sock.close()
            raise
        return sock

    def connect(self, protocol="http/1.1", receive_buffer=0):
        sock = self.connect_tcp(receive_buffer)
        if self.certificates:
            return tls_context(self.certificates, protocol).wrap_socket(sock, server_hostname="localhost")
        return sock

    def send(self, data, receive_buffer=0):
        """A new connection on which `data` has been sent."""
        sock = self.connect("h2" if data.startswith(PREFACE[:3]) else "http/1.1", receive_buffer)
        sock.sendall(data)
        return sock


def reset(sock):
    """Closes with a TCP reset."""
    sock.setsockopt(socket.SOL_SOCKET, socket.SO_LINGER, struct.pack("ii", 1, 0))
    sock.close()


def b64(data):
    return base64.b64encode(data.encode() if isinstance(data, str) else data).decode()


def basic(credentials):
    """The header for USER:PASSWORD."""
    return {"Authorization": "Basic " + b64(credentials)}


def sample(metrics, name):
    """The value of a line in the text of /metrics. `name` includes the labels."""
    require_awaited("a metric")
    return float(expect(f"the metric {name}", re.search(rf"^{re.escape(name)} (\S+)$", metrics, re.M))[1])


# ---- HTTP/1.1 ----

def http_request(method, path, body=b"", headers=()):
    """A dict as `body` is sent as JSON."""
    body = json.dumps(body).encode() if isinstance(body, dict) else body
    lines = {"Host": "localhost", "Content-Length": len(body), **dict(headers)}
    if path.startswith("/v2/") and body:
        lines.setdefault("Content-Type", "application/x-www-form-urlencoded")
    head = "".join(f"{name}: {value}\r\n" for name, value in lines.items() if value is not None)
    return f"{method} {path} HTTP/1.1\r\n{head}\r\n".encode() + body


def http_response(sock):
    """The response, whose body is still to be read."""
    response = http.client.HTTPResponse(sock)
    response.begin()
    return response


def http_exchange(endpoint, data):
    """The status, the headers and the body. A server may refuse before it has read the whole request."""
    with endpoint.connect() as sock:
        try:
            sock.sendall(data)
        except (BrokenPipeError, ConnectionResetError):
            pass
        with http_response(sock) as response:
            return response.status, response.headers, response.read()


def http_call(endpoint, method, path, body=b"", headers=()):
    return http_exchange(endpoint, http_request(method, path, body, headers))


# ---- WebSocket ----

def websocket_request(path, headers=()):
    return http_request("GET", path, headers={
        "Content-Length": None, "Connection": "Upgrade", "Upgrade": "websocket", "Sec-WebSocket-Version": 13,
        "Sec-WebSocket-Key": b64(bytes(16)), **dict(headers)})


def websocket_frame(payload, first=WS_FINAL | WS_TEXT, mask=bytes(4), length=None):
    """`length` replaces the bytes that state the payload's size."""
    payload = json.dumps(payload).encode() if isinstance(payload, dict) else payload
    size = len(payload)
    length = length or (bytes([0x80 | size]) if size < 126 else
                        struct.pack(">BH", 0xFE, size) if size < 1 << 16 else struct.pack(">BQ", 0xFF, size))
    masked = int.from_bytes(payload, "big") ^ int.from_bytes((mask * (size // 4 + 1))[:size], "big")
    return bytes([first]) + length + mask + masked.to_bytes(size, "big")


class WebSocket:
    def __init__(self, endpoint, path, headers=()):
        self.sock = endpoint.send(websocket_request(path, headers))
        self.input = self.sock.makefile("rb")
        self.status = int(self.input.readline().split()[1])
        self.headers = http.client.parse_headers(self.input)
        if self.status == 101:
            expect("the upgrade", [self.headers.get(name, "").lower() for name in ("Upgrade", "Connection")], ["websocket", "upgrade"])
            key = dict(headers).get("Sec-WebSocket-Key", b64(bytes(16)))
            expect("Sec-WebSocket-Accept", self.headers["Sec-WebSocket-Accept"], b64(hashlib.sha1((key + WS_GUID).encode()).digest()))

    def __enter__(self):
        return self

    def __exit__(self, *_):
        self.input.close()
        self.sock.close()

    def send(self, payload, first=WS_FINAL | WS_TEXT):
        self.sock.sendall(websocket_frame(payload, first, os.urandom(4)))

    def frame(self):
        """The opcode and the payload; None and nothing once the connection is closed."""
        try:
            head = self.input.read(2)
        except ConnectionResetError:
            head = b""
        if not head:
            return None, b""
        size = head[1] if head[1] < 126 else int.from_bytes(self.input.read(2 if head[1] == 126 else 8), "big")
        opcode, payload = head[0] & 15, self.input.read(size)
        self.is_final = bool(head[0] & WS_FINAL)
        expect("the reserved bits of a frame", head[0] & 0x70, 0)
        if opcode == WS_CLOSE and payload:
            code = int.from_bytes(payload[:2], "big")
            expect(f"{payload!r} is a valid close", 2 <= size < 126 and code in WS_CLOSE_CODES)
            payload[2:].decode()
        return opcode, payload

    def whole_frame(self):
        """As frame(), but joins the fragments of a message."""
        opcode, payload = self.frame()
        while opcode == WS_TEXT and not self.is_final:
            more = self.frame()
            expect("the opcode within a fragmented message", more[0], 0)
            payload += more[1]
        return opcode, payload

    def message(self):
        opcode, payload = self.whole_frame()
        return json.loads(payload) if opcode == WS_TEXT else {"frame": opcode, "payload": payload}


# ---- HTTP/2 ----

def frame(kind, flags, stream, payload=b""):
    return len(payload).to_bytes(3, "big") + struct.pack(">BBI", kind, flags, stream) + payload


def hpack_string(text):
    """RFC 7541 section 5.2, without Huffman coding."""
    data, rest = text.encode(), len(text.encode()) - 127
    if rest < 0:
        return bytes([len(data)]) + data
    length = bytearray([127])
    while rest >= 128:
        length.append(rest & 127 | 128)
        rest >>= 7
    return bytes(length) + bytes([rest]) + data


def header_block(path, headers=()):
    """Those of a gRPC call, unless `headers` say otherwise. A value of None removes a field."""
    all_fields = {":method": "POST", ":scheme": "http", ":path": path, ":authority": "localhost",
                  "content-type": "application/grpc", "te": "trailers", **dict(headers)}
    return b"".join(b"\0" + hpack_string(name) + hpack_string(value) for name, value in all_fields.items() if value is not None)


def header_frames(stream, path, headers=(), end=False):
    block = header_block(path, headers)
    return b"".join(frame(CONTINUATION if at else HEADERS,
                          (END_HEADERS if at + FRAME_BYTES >= len(block) else 0) | (END_STREAM if end and not at else 0),
                          stream, block[at:at + FRAME_BYTES]) for at in range(0, len(block), FRAME_BYTES))


def h2_preface(window=WIDE_WINDOW, widens_connection=True):
    return (PREFACE + frame(SETTINGS, 0, 0, struct.pack(">HI", INITIAL_WINDOW_SIZE, window)) +
            frame(WINDOW_UPDATE, 0, 0, struct.pack(">I", WIDE_WINDOW)) * widens_connection)


def framed(message, flag=0):
    return struct.pack(">BI", flag, len(message)) + message


def grpc_frames(stream, path, message, headers=(), end=True):
    """A call with one small message."""
    return header_frames(stream, path, headers) + frame(DATA, END_STREAM if end else 0, stream, framed(message))


class _Field(ctypes.Structure):  # nghttp2_nv
    _fields_ = [("name", ctypes.c_void_p), ("value", ctypes.c_void_p), ("name_bytes", ctypes.c_size_t),
                ("value_bytes", ctypes.c_size_t), ("flags", ctypes.c_uint8)]


class HeaderDecoder:
    library = ctypes.CDLL("libnghttp2.so.14")
    library.nghttp2_hd_inflate_hd2.restype = ctypes.c_ssize_t
    FINAL, EMIT = 1, 2

    def __init__(self):
        self.inflater = ctypes.c_void_p()
        self.library.nghttp2_hd_inflate_new(ctypes.byref(self.inflater))

    def __del__(self):
        self.library.nghttp2_hd_inflate_del(self.inflater)

    def decode(self, block):
        found, flags, one = {}, ctypes.c_int(), _Field()
        while not flags.value & self.FINAL:
            used = self.library.nghttp2_hd_inflate_hd2(self.inflater, ctypes.byref(one), ctypes.byref(flags), block,
                                                       ctypes.c_size_t(len(block)), 1)
            if used < 0:
                raise ValueError(f"the server sent an invalid header block: nghttp2 error {used}")
            if flags.value & self.EMIT:
                found[ctypes.string_at(one.name, one.name_bytes).decode()] = \
                    ctypes.string_at(one.value, one.value_bytes).decode()
            block = block[used:]
        self.library.nghttp2_hd_inflate_end_headers(self.inflater)
        return found


@dataclass
class Stream:
    id: int
    window: int
    headers: dict = field(default_factory=dict)  # and trailers
    data: bytearray = field(default_factory=bytearray)
    ended: bool = False
    reset: int | None = None

    @property
    def status(self):
        return int(self.headers.get(":status", 0))

    @property
    def code(self):
        return int(self.headers["grpc-status"]) if "grpc-status" in self.headers else None

    @property
    def text(self):
        return unquote(self.headers.get("grpc-message", ""))

    def has_message(self):
        return len(self.data) >= 5 + int.from_bytes(self.data[1:5], "big")

    def take_message(self):
        end = 5 + int.from_bytes(self.data[1:5], "big")
        message = bytes(self.data[5:end])
        del self.data[:end]
        return message

    def __repr__(self):
        return f"stream {self.id}: {self.headers}, {len(self.data)} bytes, ended {self.ended}, reset {self.reset}"


class Http2:
    """One connection. It reads only within wait()."""

    def __init__(self, endpoint, window=WIDE_WINDOW, receive_buffer=0, widens_connection=True):
        self.sock = endpoint.send(h2_preface(window, widens_connection), receive_buffer)
        self.input = self.sock.makefile("rb")
        self.decoder, self.block = HeaderDecoder(), b""
        self.streams, self.settings = {}, None
        self.window = DEFAULT_WINDOW
        self.goaway = None  # the code and the debug data
        self.closed = False
        self.answers_pings, self.pings, self.pongs = True, 0, 0
        self.wait(lambda: self.settings is not None)
        if self.closed:
            raise ConnectionResetError("closed before the server's SETTINGS")

    def __enter__(self):
        return self

    def __exit__(self, *_):
        self.close()

    def close(self):
        self.input.close()
        self.sock.close()

    def send(self, data):
        try:
            self.sock.sendall(data)
        except (BrokenPipeError, ConnectionResetError, ssl.SSLEOFError):
            pass  # What the server said before it closed is still to be read.

    def open(self, path, headers=(), end=False):
        stream = Stream(2 * len(self.streams) + 1, self.settings.get(INITIAL_WINDOW_SIZE, DEFAULT_WINDOW))
        self.streams[stream.id] = stream
        self.send(header_frames(stream.id, path, headers, end))
        return stream

    def write(self, stream, data, end=False):
        data = memoryview(data)
        while True:
            self.wait(lambda rest=data: not rest or stream.ended or min(self.window, stream.window) > 0)
            if stream.ended or self.closed:
                return
            size = max(0, min(len(data), FRAME_BYTES, self.window, stream.window))
            self.window -= size
            stream.window -= size
            self.send(frame(DATA, END_STREAM if end and size == len(data) else 0, stream.id, bytes(data[:size])))
            data = data[size:]
            if not data:
                return

    def start(self, path, message, headers=(), end=False):
        stream = self.open(path, headers)
        self.write(stream, framed(message), end)
        return stream

    def call(self, path, message, headers=()):
        return self.finish(self.start(path, message, headers, end=True))

    def finish(self, stream):
        self.wait(lambda: stream.ended)
        return stream

    def receive(self, stream):
        """The fields of the next message; None if the stream ends first."""
        self.wait(lambda: stream.has_message() or stream.ended)
        return fields_of(stream.take_message()) if stream.has_message() else None

    def cancel(self, stream):
        self.send(frame(RST_STREAM, 0, stream.id, struct.pack(">I", CANCEL)))
        stream.ended = True

    def grant(self, stream, count):
        self.send(frame(WINDOW_UPDATE, 0, stream.id, struct.pack(">I", count)))

    def ping(self):
        expected = self.pongs + 1
        self.send(frame(PING, 0, 0, bytes(8)))
        self.wait(lambda: self.pongs >= expected)

    def log_in(self, user, password):
        """Headers with a token; none if the login is refused."""
        response = self.receive(self.call(AUTHENTICATE, msg((1, user), (2, password))))
        return {"token": response[2][0].decode()} if response else {}

    def wait(self, condition):
        """Reads until the condition holds or the connection is closed."""
        while not self.closed and not condition():
            try:
                head = self.input.read(9)
                payload = self.input.read(int.from_bytes(head[:3], "big"))
            except (ConnectionResetError, ssl.SSLEOFError):
                head = payload = b""
            if len(head) < 9 or len(payload) < int.from_bytes(head[:3], "big"):
                self.closed = True
            elif head[5:] == bytes(4):
                self._on_connection_frame(head[3], head[4], payload)
            else:
                self._on_stream_frame(head[3], head[4], int.from_bytes(head[5:], "big"), payload)

    def _on_connection_frame(self, kind, flags, payload):
        if kind == SETTINGS and not flags & ACK:
            before = (self.settings or {}).get(INITIAL_WINDOW_SIZE, DEFAULT_WINDOW)
            self.settings = {**(self.settings or {}), **dict(struct.iter_unpack(">HI", payload))}
            for stream in self.streams.values():
                stream.window += self.settings.get(INITIAL_WINDOW_SIZE, DEFAULT_WINDOW) - before
            self.send(frame(SETTINGS, ACK, 0))
        elif kind == PING and flags & ACK:
            self.pongs += 1
        elif kind == PING:
            self.pings += 1
            if self.answers_pings:
                self.send(frame(PING, ACK, 0, payload))
        elif kind == WINDOW_UPDATE:
            self.window += int.from_bytes(payload, "big")
        elif kind == GOAWAY:
            self.goaway = int.from_bytes(payload[4:8], "big"), payload[8:]

    def _on_stream_frame(self, kind, flags, stream_id, payload):
        stream = self.streams[stream_id]
        if kind == DATA:
            stream.data += payload
        elif kind in (HEADERS, CONTINUATION):
            self.block += payload
            if flags & END_HEADERS:
                stream.headers.update(self.decoder.decode(self.block))
                self.block = b""
        elif kind == WINDOW_UPDATE:
            stream.window += int.from_bytes(payload, "big")
        elif kind == RST_STREAM and not stream.ended:
            stream.reset = int.from_bytes(payload, "big")
        stream.ended |= kind == RST_STREAM or (kind in (DATA, HEADERS) and bool(flags & END_STREAM))
