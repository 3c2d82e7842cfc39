"""Clients that misbehave: python3 -m tests.server.careless ACTION SEED ENDPOINT AUTH SCALE. ENDPOINT is a JSON object.

Each action is a process of its own, so that it does not slow down the orderly clients' threads. It prints "holding" once
its load is in place, and hangs up when its standard input ends. The server may refuse it anything. The exception is the
slow reader, which prints what it has missed.
"""

import contextlib
import http.client
import json
import random
import resource
import socket
import ssl
import struct
import sys
import time

from tests.lib import hold, wire
from tests.lib.wire import Http2, b64, frame, framed, grpc_frames, h2_preface, http_request
from tests.lib.wire.protobuf import fields_of, msg

PASSWORD = "sesame"
BULK_KEYS, BULK_VALUE_BYTES = 240, 100000  # below bulk/
REFUSALS = (OSError, http.client.HTTPException)


def create_watch(key, end="", start=0):
    return msg((1, msg((1, key), (2, end), (3, start))))


def conversations(endpoint, token, lease):
    """Everything that a client sends in one valid exchange, for each protocol and kind of call."""
    key, bulk, lock = endpoint.key("junk/key"), endpoint.prefix("bulk/0000"), endpoint.key("junk/lock")
    calls = [(wire.PUT, msg((1, key), (2, "value")), True), (wire.RANGE, msg((1, bulk[0]), (2, bulk[1])), True),
             (wire.WATCH, create_watch(*bulk, 1), False), (wire.WATCH, create_watch(key), False),
             (wire.KEEP_ALIVE, msg((1, lease)), False), (wire.LOCK, msg((1, lock), (2, lease)), True),
             (wire.OBSERVE, msg((1, lock)), True), (wire.AUTHENTICATE, msg((1, "root"), (2, PASSWORD)), True)]
    found = [h2_preface() + grpc_frames(1, path, message, token, end) for path, message, end in calls]
    bodies = {"kv/put": {"key": b64(key)}, "kv/range": {"key": b64(bulk[0]), "range_end": b64(bulk[1])},
              "watch": {"create_request": {"key": b64(key)}}, "lease/keepalive": {"ID": lease},
              "lock/lock": {"name": b64(lock), "lease": lease}}
    headers = {"Authorization": token.get("token")}
    for path, body in bodies.items():
        found.append(http_request("POST", f"/v3/{path}", body, headers))
        found.append(wire.websocket_request(f"/v3/{path}", headers) + wire.websocket_frame(body))
    return [*found, http_request("PUT", "/v2/keys/junk/key", b"value=1"), http_request("GET", "/metrics"),
            http_request("GET", "/v2/keys/junk/key?wait=true"), http_request("GET", "/v2/keys/junk?quorum=true"),
            http_request("GET", "/v2/keys/junk?wait=true&stream=true&recursive=true")]


def client_hello(endpoint):
    output = ssl.MemoryBIO()
    session = wire.tls_context(endpoint.certificates, "h2").wrap_bio(ssl.MemoryBIO(), output, server_hostname="localhost")
    with contextlib.suppress(ssl.SSLWantReadError):
        session.do_handshake()
    return output.read()


class Client:
    def __init__(self, rng, endpoint, auth, scale):
        self.rng, self.endpoint, self.auth, self.scale = rng, endpoint, auth, scale
        self.held = []  # sockets
        self.readers = {}  # A socket stays open while its reader is.
        self.control = self.connect()
        self.token, self.token_time = {}, float("-inf")
        self.problem = ""

    def count(self, least, most):
        return max(1, int(self.rng.randint(least, most) * self.scale))

    def connect(self, **options):
        connection = Http2(self.endpoint, **options)
        self.held.append(connection.sock)
        self.readers[connection.sock] = connection.input
        return connection

    def grpc_headers(self):
        if self.auth and time.monotonic() - self.token_time > 1:
            self.token, self.token_time = self.control.log_in("root", PASSWORD), time.monotonic()
        return self.token

    def post(self, path, body):
        return http_request("POST", "/v3/" + path, body, {"Authorization": self.grpc_headers().get("token")})

    def leave_open(self, data):
        with contextlib.suppress(*REFUSALS):
            self.held.append(self.endpoint.send(data, receive_buffer=16384))

    def lease(self):
        lease = self.rng.getrandbits(62) + 1
        self.control.call(wire.GRANT, msg((1, 20), (2, lease)), self.grpc_headers())
        return lease

    def hang_up(self, sock):
        how = self.rng.randrange(3)
        if sock in self.readers:
            self.readers.pop(sock).close()
        with contextlib.suppress(OSError):
            if how == 0:
                wire.reset(sock)
            else:
                sock.shutdown(socket.SHUT_WR if how == 1 else socket.SHUT_RDWR)
        sock.close()

    def uses_http(self):
        return self.rng.random() < 0.5


def hang_ups(c):
    """At any byte of the TLS handshake, the request or the response."""
    lease = c.lease()
    for _ in range(c.count(150, 300)):
        data = c.rng.choice(conversations(c.endpoint, c.grpc_headers(), lease))
        cut, read, point = c.rng.random(), c.rng.choice((1, 100, 100000)), c.rng.randrange(5)
        with contextlib.suppress(*REFUSALS):
            if point == 0 and c.endpoint.certificates:
                sock, hello = c.endpoint.connect_tcp(), client_hello(c.endpoint)
                sock.sendall(hello[:int(len(hello) * cut * 1.5)])
            else:
                sock = c.endpoint.send(data[:int(len(data) * cut)] if point < 2 else data)
            if point == 3:
                sock.settimeout(0.02)
                with contextlib.suppress(TimeoutError):
                    sock.recv(read)
            if point == 4:
                c.held.append(sock)
            else:
                c.hang_up(sock)


def lock_waiters(c):
    """Waiters give up, in waves between ordinary reads, which leave their traces in recycled memory."""
    name, (key, end) = c.endpoint.key(f"junk/lock-{c.rng.getrandbits(32)}"), c.endpoint.prefix("w/history/")
    c.control.call(wire.LOCK, msg((1, name), (2, c.lease())), c.grpc_headers())
    leases = [c.lease() for _ in range(c.count(20, 60))]
    for count in (len(leases) // 4, len(leases) // 2, len(leases)):
        while len(c.held) > 1:
            c.hang_up(c.held.pop())
        wire.http_exchange(c.endpoint, c.post("kv/range", {"key": b64(key), "range_end": b64(end)}))
        for lease in leases[:count]:
            c.leave_open(c.post("lock/lock", {"name": b64(name), "lease": lease}) if c.uses_http() else
                         h2_preface() + grpc_frames(1, wire.LOCK, msg((1, name), (2, lease)), c.grpc_headers()))
        hold("the waiters are patient", 0.3)


def many_watches(c):
    """A stream with thousands of watches ends, while one with a few stays."""
    for count in (12, c.count(3500, 5000), c.count(3500, 5000)):
        if len(c.held) > 2:
            c.hang_up(c.held.pop())
            hold("the other streams stay without it", 2)
        connection = c.connect()
        stream = connection.open(wire.WATCH, c.grpc_headers())
        connection.write(stream, b"".join(framed(create_watch(c.endpoint.key(f"junk/{count}/{i}"))) for i in range(count)))
        for _ in range(count):
            connection.receive(stream)


def many_streams(c):
    """Thousands of streams on a few connections, some of which reset theirs."""
    lease = c.lease()
    for _ in range(3):
        connection, resets = c.connect(), c.rng.random() < 0.5
        for i in range(c.count(500, 1200)):
            key = c.endpoint.key(f"junk/{i}")
            path, message = c.rng.choice([(wire.WATCH, create_watch(key)), (wire.KEEP_ALIVE, msg((1, lease))),
                                          (wire.OBSERVE, msg((1, key)))])
            connection.start(path, message, c.grpc_headers(), end=path == wire.OBSERVE)
        connection.ping()
        for stream in connection.streams.values() if resets else ():
            connection.cancel(stream)


def unread_responses(c):
    """Large responses of one kind that are never read."""
    key, end = c.endpoint.prefix("bulk/")
    everything, as_json = msg((1, key), (2, end)), {"key": b64(key), "range_end": b64(end)}
    calls = [(wire.TXN, msg((2, msg((1, everything))))), (wire.WATCH, create_watch(key, end, 1)), (wire.SNAPSHOT, b"")]
    posts = [("kv/range", as_json), ("kv/txn", {"success": [{"request_range": as_json}]}),
             ("watch", {"create_request": {**as_json, "start_revision": 1}})]
    uses_http, (path, message), post = c.uses_http(), c.rng.choice(calls), c.rng.choice(posts)
    for _ in range(c.count(20, 40)):
        c.leave_open(c.post(*post) if uses_http else
                     h2_preface(wire.DEFAULT_WINDOW) + grpc_frames(1, path, message, c.grpc_headers(), path != wire.WATCH))


def paused_readers(c):
    """Hundreds of clients are paused in the middle of a list."""
    key, end = c.endpoint.prefix("bulk/000")
    for _ in range(c.count(250, 320)):
        c.leave_open(h2_preface(wire.DEFAULT_WINDOW) + grpc_frames(1, wire.RANGE, msg((1, key), (2, end)), c.grpc_headers()))


def list_storm(c):
    """Many lists at once, which are read, canceled or run into their deadline."""
    key, end = c.endpoint.prefix("bulk/0000")
    for _ in range(4):
        connection = c.connect()
        streams = [connection.start(wire.RANGE, msg((1, key), (2, end)),
                                    {"grpc-timeout": c.rng.choice(("5m", "100m", "20S")), **c.grpc_headers()}, end=True)
                   for _ in range(c.count(30, 80))]
        for stream in c.rng.sample(streams, len(streams) // 3):
            connection.cancel(stream)
        for stream in streams:
            connection.finish(stream).data.clear()


def login_rush(c):
    """Minutes of password hashing, for clients that leave at once."""
    for _ in range(c.count(25, 40)):
        login = msg((1, "crowd"), (2, PASSWORD))
        c.leave_open(h2_preface() + b"".join(grpc_frames(2 * i + 1, wire.AUTHENTICATE, login) for i in range(50)))
    hold("the clients are patient", 0.5)
    while c.held:
        c.hang_up(c.held.pop())


def v2_waits(c):
    """Long polls, and streams of the history that are never read."""
    for _ in range(10):
        wire.http_call(c.endpoint, "PUT", "/v2/keys/junk/large", b"value=" + b"x" * 100000)
    status, headers, _ = wire.http_call(c.endpoint, "GET", "/v2/keys/junk")
    first = max(1, int(headers.get("X-Etcd-Index", 1)) - 500)
    for i in range(c.count(200, 600)):
        query = f"junk?recursive=true&stream=true&waitIndex={first}" if i % 10 == 0 else f"junk/{i}?recursive=false"
        c.leave_open(http_request("GET", f"/v2/keys/{query}&wait=true"))


def protocol_errors(c):
    """Valid exchanges with a few bytes changed. None has a token or writes, so no change can hurt an orderly client."""
    key = c.endpoint.key("junk/key")
    samples = [h2_preface() + grpc_frames(1, wire.WATCH, create_watch(key), end=False) +
               frame(wire.WINDOW_UPDATE, 0, 1, struct.pack(">I", 1)) + grpc_frames(3, wire.RANGE, msg((1, key))),
               http_request("POST", "/v3/watch", {"create_request": {"key": b64(key)}}),
               wire.websocket_request("/v3/watch") + wire.websocket_frame({"create_request": {"key": b64(key)}}),
               http_request("GET", "/v2/keys/junk?wait=true&waitIndex=1")]
    for _ in range(c.count(100, 200)):
        data = bytearray(c.rng.choice(samples))
        for _ in range(c.rng.randint(1, 3)):
            data[c.rng.randrange(len(data))] = c.rng.randrange(256)
        c.leave_open(bytes(data))


def slow_reader(c):
    """Catches up on all of bulk/ more slowly than the server could send it."""
    c.problem = "the slow reader could not start"
    connection, keys = c.connect(window=1 << 18), set()
    stream = connection.start(wire.WATCH, create_watch(*c.endpoint.prefix("bulk/"), 1), c.grpc_headers())
    count = c.count(BULK_KEYS, BULK_KEYS)
    while len(keys) < count:
        c.problem = f"a watcher that kept reading got {len(keys)} of {count} keys"
        before = len(stream.data)
        connection.wait(lambda before=before: len(stream.data) > before or stream.ended)
        if len(stream.data) == before:
            c.problem += f": {stream}"
            return
        connection.grant(stream, len(stream.data) - before)
        hold("the reader is slow", (len(stream.data) - before) / 15e6)
        while stream.has_message():
            response = fields_of(stream.take_message())
            keys.update(fields_of(fields_of(event)[2][0])[1][0] for event in response.get(11, []))
            if 4 in response:
                c.problem = "" if b"invalid auth token" in response.get(6, [b""])[0] else f"{c.problem}: {response}"
                return
    c.problem = ""


ACTIONS = {action.__name__.replace("_", "-"): action for action in (
    hang_ups, lock_waiters, many_watches, many_streams, unread_responses, paused_readers, list_storm, login_rush,
    v2_waits, protocol_errors, slow_reader)}


def main():
    action, seed, endpoint, auth, scale = sys.argv[1:]
    limit = resource.getrlimit(resource.RLIMIT_NOFILE)[1]
    resource.setrlimit(resource.RLIMIT_NOFILE, (limit, limit))
    client = None
    with contextlib.suppress(*REFUSALS):
        client = Client(random.Random(seed), wire.Endpoint(**json.loads(endpoint)), auth == "True", float(scale))
        ACTIONS[action](client)
    print("holding", client.problem if client else "", flush=True)
    sys.stdin.read()
    for sock in client.held if client else ():
        client.hang_up(sock)


if __name__ == "__main__":
    main()
