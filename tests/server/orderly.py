"""Clients that behave as etcd's Go client does, and record what they see.

Each is a thread that repeats step(). A call that fails is recorded with its times; the generator knows whether a fault
was active then. A response that is wrong at any time is recorded as a problem.
"""

import collections
import http.client
import json
import queue
import random
import threading
import time
import traceback

import grpc

from tests.lib import checker, hold, wire
from tests.lib.harness import CHANNEL_OPTIONS, WITHOUT_RETRIES, pb
from tests.lib.wire.protobuf import fields_of, msg
from tests.lib.wire.watch_stream import Response, create_request, progress_request
from tests.server.careless import PASSWORD
from tests.server.watch_checker import ALL_WATCHES, Created, Events, Progress

REGISTERS = [f"w/registers/{i}" for i in range(4)]
QUIET = ["w/quiet/a", "w/quiet/b"]
LEASE_TTL_S = 3600  # No lease expires, however slow the machine is.
TOKEN_ERRORS = ("invalid auth token", "revision of auth store is old")
SHED = (grpc.StatusCode.UNKNOWN, "etcdserver: too many requests")  # with the code that etcd sends
now = time.monotonic_ns


class CallFailed(Exception):
    pass


class Record:
    """What the clients of one round share."""

    def __init__(self, auth, cluster_id):
        self.auth, self.cluster_id = auth, cluster_id
        self.stopping = threading.Event()
        self.revision = 1  # an acknowledged one
        self.ops, self.transcripts, self.lock_holds = [], [], []
        self.failures = []  # (start, end, text)
        self.problems = []  # (class, text)


class Session:
    """A channel and a token, which is renewed when the server refuses it."""

    options = CHANNEL_OPTIONS

    def __init__(self, node, record, name):
        self.endpoint, self.record, self.name = node.endpoint, record, name
        tls = node.cluster.tls
        self.channel = (grpc.secure_channel(node.address, tls.credentials(), self.options) if tls else
                        grpc.insecure_channel(node.address, self.options))
        self.metadata = []

    def problem(self, kind, text):
        self.record.problems.append((kind, f"{self.name}: {text}"))

    def check_cluster(self, cluster_id, what):
        if cluster_id != self.record.cluster_id:
            self.problem("foreign-cluster", f"{what} was served by cluster {cluster_id:x}")
            raise CallFailed("foreign cluster")

    def log_in(self):
        """A server may shed logins during a rush."""
        deadline = time.monotonic() + self.endpoint.timeout_s
        while self.record.auth:
            try:
                response = self.channel.unary_unary(wire.AUTHENTICATE)(msg((1, "root"), (2, PASSWORD)),
                                                                       timeout=self.endpoint.timeout_s)
                self.metadata = [("token", fields_of(response)[2][0].decode())]
                return
            except grpc.RpcError as e:
                if (e.code(), e.details()) != SHED or time.monotonic() > deadline:
                    raise CallFailed(f"login: {e.code().name}: {e.details()}") from None
                hold("a client backs off", 0.2)

    def call(self, path, request):
        if not self.metadata:
            self.log_in()
        deadline = time.monotonic() + self.endpoint.timeout_s
        while True:
            try:
                response = self.channel.unary_unary(path)(
                    request if isinstance(request, bytes) else request.SerializeToString(), metadata=self.metadata,
                    timeout=self.endpoint.timeout_s)
                self.check_cluster(fields_of(fields_of(response)[1][0]).get(1, [0])[0], path)
                return response
            except grpc.RpcError as e:
                if not is_token_error(e.details()) or time.monotonic() > deadline:
                    raise CallFailed(f"{path}: {e.code().name}: {e.details()}") from None
                self.log_in()


def is_token_error(text):
    return any(error in (text or "") for error in TOKEN_ERRORS)


class TokenRefused(CallFailed):
    """A new stream was refused because its token had expired since the login."""


class Stream:
    def __init__(self, session, path):
        session.log_in()
        self.path, self.requests, self.responses = path, queue.SimpleQueue(), queue.SimpleQueue()
        self.call = session.channel.stream_stream(path)(iter(self.requests.get, None), metadata=session.metadata)
        self.has_responded = False
        threading.Thread(target=self._read, daemon=True).start()

    def _read(self):
        try:
            for response in self.call:
                self.responses.put(response)
            self.responses.put(CallFailed(f"{self.path}: ended with OK"))
        except grpc.RpcError as e:
            kind = TokenRefused if is_token_error(e.details()) and not self.has_responded else CallFailed
            self.responses.put(kind(f"{self.path}: {e.code().name}: {e.details()}"))

    def receive(self, timeout_s):
        """None if nothing arrives."""
        try:
            response = self.responses.get(timeout=timeout_s)
        except queue.Empty:
            return None
        if isinstance(response, CallFailed):
            raise response
        self.has_responded = True
        return response

    def close(self):
        self.call.cancel()
        self.requests.put(None)


class Client(Session):
    pause_s = 0.03

    def __init__(self, node, record, number, seed):
        super().__init__(node, record, f"{type(self).__name__} {number} at {node.name}")
        self.number, self.rng = number, random.Random(f"{seed} {number}")
        self.stream = None
        self.steps, self.last_error = 0, ""
        self.succeeded_at = collections.deque([0] * 3, 3)  # when the last successful steps began
        self.thread = threading.Thread(target=self.run, daemon=True)

    def run(self):
        while not self.record.stopping.wait(self.rng.random() * 2 * self.pause_s):
            start = now()
            try:
                if self.step() is not False:
                    self.steps += 1
                    self.succeeded_at.append(start)
            except TokenRefused:
                self.close_stream()
            except CallFailed as e:
                self.last_error = str(e)
                self.record.failures.append((start, now(), f"{self.name}: {e}"))
                self.close_stream()
                self.record.stopping.wait(0.1)
            except Exception:
                self.problem("unexpected-response", traceback.format_exc())
                return
        self.close_stream()

    def close_stream(self):
        if self.stream:
            self.stream.close()
        self.stream = None

    def lags(self, since, revision):
        """A (class, text) unless it has been served since then. `revision` has changed every watched key."""
        if self.succeeded_at[0] < since:
            return "stall", f"{self.name} is not served; its last error: {self.last_error or 'none'}"
        return None


class Registers(Client):
    """Puts, linearizable gets and compare-and-swap transactions, for tests/lib/checker.py."""

    pause_s = 0.01
    calls = 0
    seen = None

    def step(self):
        name, kind = self.rng.choice(REGISTERS), self.rng.random()
        op, key = checker.Op(self.number, name, now(), None), self.endpoint.key(name).encode()
        self.calls += 1
        if kind < 0.4 or not self.endpoint.writes:
            response = pb.RangeResponse.FromString(self.call(wire.RANGE, pb.RangeRequest(key=key)))
            self.note_read(op, response)
        else:
            op.write = f"{self.number}-{self.calls}"
            put = pb.PutRequest(key=key, value=op.write.encode())
            try:
                response = self.put(op, put) if kind < 0.7 or not self.seen else self.swap(op, put)
            except CallFailed:
                self.record.ops.append(op)  # It may have been applied.
                raise
        op.end, op.header_revision = now(), response.header.revision
        self.record.ops.append(op)
        self.record.revision = max(self.record.revision, op.header_revision)

    def note_read(self, op, response):
        op.read, op.read_revision = checker.INITIAL, 0
        if response.kvs:
            op.read, op.read_revision = response.kvs[0].value.decode(), response.kvs[0].mod_revision
            self.seen = op

    def put(self, op, put):
        response = pb.PutResponse.FromString(self.call(wire.PUT, put))
        op.write_revision = response.header.revision
        return response

    def swap(self, op, put):
        old, op.key = self.seen, self.seen.key
        put.key = self.endpoint.key(op.key).encode()
        response = pb.TxnResponse.FromString(self.call(wire.TXN, pb.TxnRequest(
            compare=[pb.Compare(key=put.key, target="VALUE", result="EQUAL", value=old.read.encode())],
            success=[pb.RequestOp(request_put=put)], failure=[pb.RequestOp(request_range=pb.RangeRequest(key=put.key))])))
        if response.succeeded:
            op.read, op.read_revision, op.write_revision = old.read, old.read_revision, response.header.revision
        else:
            op.write = False
            self.note_read(op, response.responses[0].response_range)
        return response


class LeaseKeeper(Client):
    options = WITHOUT_RETRIES
    lease = 0

    def step(self):
        self.lease = self.lease or fields_of(self.call(wire.GRANT, msg((1, LEASE_TTL_S))))[2][0]
        self.stream = self.stream or Stream(self, wire.KEEP_ALIVE)
        self.stream.requests.put(msg((1, self.lease)))
        data = self.stream.receive(self.endpoint.timeout_s)
        if data is None:
            raise CallFailed("no response to a keep-alive")
        response = pb.LeaseKeepAliveResponse.FromString(data)
        self.check_cluster(response.header.cluster_id, "a keep-alive")
        if (response.ID, response.TTL) != (self.lease, LEASE_TTL_S):
            self.problem("lease", f"the keep-alive of lease {self.lease} returned ID {response.ID}, TTL {response.TTL}")
            self.lease = 0


class Locker(Client):
    lease, is_clean = 0, True

    def step(self):
        if not self.is_clean:  # The key of a failed call may still be queued.
            try:
                self.call(wire.REVOKE, msg((1, self.lease)))
            except CallFailed as e:
                if "lease not found" not in str(e):
                    raise
            self.lease, self.is_clean = 0, True
        self.lease = self.lease or fields_of(self.call(wire.GRANT, msg((1, LEASE_TTL_S))))[2][0]
        self.is_clean = False
        key = fields_of(self.call(wire.LOCK, msg((1, self.endpoint.key("lock")), (2, self.lease))))[2][0]
        acquired = now()
        hold("the lock is held", 0.01)
        self.record.lock_holds.append((acquired, now(), self.name))
        self.call(wire.UNLOCK, msg((1, key)))
        self.is_clean = True


class V2Waiter(Client):
    """Waits for its own write."""

    key, index, keys = None, 0, 0

    def response(self, sock):
        with wire.http_response(sock) as response:
            body = response.read()
        if response.status >= 300 or not body.strip():
            raise CallFailed(f"v2: {response.status} {body[:200]!r}")
        self.check_cluster(int(response.headers["X-Etcd-Cluster-Id"], 16), "a v2 request")
        node = json.loads(body)["node"]
        return node["modifiedIndex"], node["value"]

    def put(self, key):
        with self.endpoint.send(wire.http_request("PUT", key, b"value=%d" % self.steps)) as sock:
            return self.response(sock)

    def step(self):
        key, self.key = self.key, None  # After a failure a write may still arrive, so the key is given up.
        try:
            if key is None:
                self.keys += 1
                key = f"/v2/keys/orderly/{self.number}-{self.keys}"
                self.index = self.put(key)[0]
            with self.endpoint.send(wire.http_request("GET", f"{key}?wait=true&waitIndex={self.index + 1}")) as wait:
                written, event = self.put(key), self.response(wait)
        except (OSError, http.client.HTTPException) as e:
            raise CallFailed(f"v2: {e!r}") from None
        if event != written:
            self.problem("events", f"a v2 wait from index {self.index + 1} returned {event} instead of {written}")
        self.key, self.index = key, written[0]


class Watching(Client):
    """One stream at a time, whose responses go into a transcript."""

    options = WITHOUT_RETRIES

    def open(self):
        self.stream = Stream(self, wire.WATCH)
        self.transcript, self.creating, self.watches = [], collections.deque(), {}
        self.record.transcripts.append((self.name, self.transcript))

    def create(self, watch):
        """`watch` has a prefix, and the revision at which it continues, or 0 for now."""
        key, end = self.endpoint.prefix(watch.prefix)
        self.creating.append(watch)
        self.stream.requests.put(create_request(key=key, range_end=end, start_revision=watch.next,
                                                progress_notify=watch.notify))

    def receive(self, timeout_s):
        data = self.stream.receive(timeout_s)
        if data is None:
            return None
        response = Response(data)
        if response.canceled and not (response.created and not self.creating):
            kind = TokenRefused if response.created and is_token_error(response.cancel_reason) else CallFailed
            raise kind(f"a watch was canceled: {response.cancel_reason}")
        if response.cluster_id:
            self.check_cluster(response.cluster_id, "a watch")
        if response.created and not self.creating:
            self.problem("silent-watch", f"a second `created`, which Go's client drops: {response.all()}")
        elif response.created:
            watch = self.watches[response.watch_id] = self.creating.popleft()
            watch.next = watch.next or response.revision + 1
            self.transcript.append(Created(response.watch_id, watch.prefix, watch.next))
        elif response.events:
            self.transcript.append(Events(response.watch_id, events_of(self.endpoint, response)))
            self.watches[response.watch_id].advance(response.events[-1].revision, True)
        else:
            self.transcript.append(Progress(response.watch_id, response.revision))
            for watch in self.watches.values() if response.watch_id == ALL_WATCHES else [self.watches[response.watch_id]]:
                watch.advance(response.revision, False)
        return response


def events_of(endpoint, response):
    return [(e.revision, e.kv.key.decode().removeprefix(endpoint.key("")), e.kv.value) for e in response.events]


class Watch:
    def __init__(self, prefix, start=0, notify=False):
        self.prefix, self.next, self.notify, self.delivered = prefix, start, notify, 0

    def advance(self, revision, is_event):
        self.next = max(self.next, revision + 1)
        self.delivered = revision if is_event else self.delivered


class Watcher(Watching):
    """Keeps its watches for the whole round, far longer than its token lives, and resumes them after an error."""

    pause_s = 0

    def __init__(self, *args):
        super().__init__(*args)
        self.all = [Watch(prefix, self.record.revision + 1, self.rng.random() < 0.5) for prefix in ("w/registers/", *QUIET)]

    def step(self):
        if self.stream is None:
            self.open()
            for watch in self.all:
                self.create(watch)
        response = self.receive(0.5)
        if response and response.events and self.rng.random() < 0.3:
            self.stream.requests.put(progress_request())
        return response is not None

    def lags(self, since, revision):
        for watch in self.all:
            if watch.delivered < revision:
                return "silent-watch" if self.stream else "stall", (
                    f"{self.name}: the watch of {watch.prefix} has not delivered revision {revision}, only "
                    f"{watch.delivered}; its last error: {self.last_error or 'none'}")
        return None


class Visitor(Watching):
    """Short streams, with watches that start now, in the past and in the future."""

    pause_s = 0.1

    def step(self):
        self.open()
        revision, rng = self.record.revision, self.rng
        for prefix in rng.sample(QUIET, rng.randrange(3)):
            self.create(Watch(prefix, 0, rng.random() < 0.5))
        self.read_until(lambda: not self.creating)
        busy = Watch("w/registers/", rng.choice((0, max(1, revision - rng.randrange(100)), revision + rng.randrange(40))),
                     rng.random() < 0.5)
        past = [Watch("w/history/", 1)] if rng.random() < 0.5 else []
        for watch in (*past, busy):
            self.create(watch)
            self.stream.requests.put(progress_request())
        self.read_until(lambda: not self.creating and busy.delivered and all(watch.delivered for watch in past))
        self.close_stream()

    def read_until(self, condition):
        deadline = time.monotonic() + self.endpoint.timeout_s
        while not condition() and not self.record.stopping.is_set():
            self.receive(0.5)
            if time.monotonic() > deadline:
                raise CallFailed("a new watch stays silent")


def clients_for(endpoint):
    kinds = [Registers, Watcher, Visitor]
    if endpoint.writes:
        kinds += [LeaseKeeper, Locker] + ([V2Waiter] if endpoint.serves_v2 else [])
    return kinds
