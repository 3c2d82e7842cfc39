"""The clients of a trial. They record each request, and report whatever no state of the cluster can excuse.

Requests start at a fixed rate, whether or not earlier ones have ended, so one stuck member delays only its own share.
"""

import contextlib
import itertools
import json
import os
import subprocess
import threading
import time
import traceback
from dataclasses import dataclass

from tests.lib import RpcError, error_of, pb, until, wire

PREFIX = "written/"
REQUEST_INTERVAL_S, KEEP_ALIVE_INTERVAL_S, PROBE_INTERVAL_S = 0.25, 0.7, 0.2
VISIT_INTERVAL_S = 0.7
REQUEST_TIMEOUT_S = 30
BULK_BYTES_PER_S = 16_000_000  # what two cores carry beside other seeds
REPORT_TIMEOUT_S = 4  # The product promises one second. The rest is for a busy machine.


@dataclass
class Request:
    route: str
    kind: str
    start: float
    end: float = float("inf")
    error: str = ""

    @property
    def seconds(self):
        """Infinite unless it has succeeded."""
        return float("inf") if self.error else self.end - self.start


class Workload:
    def __init__(self, scenario, cluster):
        self.scenario, self.cluster = scenario, cluster
        self.requests, self.faults = [], {}
        self.attempted, self.acknowledged = set(), {}  # keys; the revision of each key
        self.latest = None  # the key that was acknowledged last
        self.numbers = itertools.count()
        self.quiet, self.ended = threading.Event(), threading.Event()  # no more writes; no more requests
        self.clients = []
        self.longest_pause_s = 0  # by which a client started a request late

    def client(self, *members, **settings):
        self.clients.append(self.cluster.client(*members, **settings))
        return self.clients[-1]

    def close(self):
        self.quiet.set()
        self.ended.set()
        for client in self.clients:
            client.close()

    def fault(self, kind, text):
        if not self.ended.is_set():
            self.faults.setdefault(kind, text)

    def spawn(self, function):
        def guarded():
            try:
                function()
            except Exception:
                self.fault("a client of the test failed", traceback.format_exc())
        threading.Thread(target=guarded, daemon=True).start()

    def repeat(self, interval_s, function, overlap=False, end=None):
        def loop():
            while True:
                due = time.monotonic() + interval_s
                if (end or self.ended).wait(interval_s):
                    return
                self.longest_pause_s = max(self.longest_pause_s, time.monotonic() - due)
                if overlap:
                    self.spawn(function)
                else:
                    with contextlib.suppress(RpcError, OSError):
                        function()
        self.spawn(loop)

    def timed(self, route, kind, function, *args):
        """The function's result, or None after an error."""
        request = Request(route, kind, time.monotonic())
        self.requests.append(request)
        try:
            return function(*args, timeout=REQUEST_TIMEOUT_S)
        except RpcError as e:
            request.error = e.details() or str(e.code())
        except StopIteration:
            request.error = "the stream ended"
        finally:
            request.end = time.monotonic()
        return None

    def start_bulk(self, members):
        """Keeps as many large puts in flight as the leader's link carries in about three seconds."""
        is_narrow = self.scenario.mbit == 20 or self.scenario.round_trip_s  # TCP gets about 1 MB/s through the delay line.
        count, size = (8, 500_000) if is_narrow else (40, 1_000_000) if self.scenario.mbit == 250 else (16, 1_000_000)
        client, value, slots = self.client(*members), os.urandom(size), threading.Semaphore(count)
        stop = threading.Event()

        def put():
            if slots.acquire(blocking=False):
                self.timed("direct", "bulk put", client.put, "bulk", value, 0)
                slots.release()
        for _ in range(count):
            self.spawn(put)
        self.repeat(size / BULK_BYTES_PER_S, put, overlap=True, end=stop)
        return stop


class Service:
    """An orderly client: it puts, reads, watches, and keeps a lease with a key alive."""

    def __init__(self, workload, route, members):
        self.load, self.route = workload, route
        # Each has its own round robin, so that none falls into step with another.
        self.writer, self.reader, self.keeper, self.other = (workload.client(*members) for _ in range(4))
        for client in (self.writer, self.reader, self.keeper):
            until(f"the {route} client is served", lambda client=client: error_of(client.get, "any") is None)
        self.lease = self.other.grant(workload.scenario.ttl_s)
        workload.repeat(KEEP_ALIVE_INTERVAL_S, self.keep_alive, overlap=True)
        self.key = f"service/{route}"
        self.watched_revision = self.other.put(self.key, lease=self.lease).header.revision
        self.events, self.has_lock = {}, threading.Event()
        workload.repeat(PROBE_INTERVAL_S, self.watch)

    def start(self):
        self.load.repeat(REQUEST_INTERVAL_S, self.put, overlap=True, end=self.load.quiet)
        self.load.repeat(REQUEST_INTERVAL_S, self.read, overlap=True, end=self.load.quiet)

    def put(self):
        key = f"{PREFIX}{next(self.load.numbers)}"
        self.load.attempted.add(key)
        if response := self.load.timed(self.route, "put", self.writer.put, key, key, 0):
            self.load.acknowledged[key] = response.header.revision
            self.load.latest = key

    def read(self):
        key = self.load.latest
        if result := self.load.timed(self.route, "read", self.reader.get, key or "any", False):
            if key and (result[0] is None or result[0].mod_revision != self.load.acknowledged[key]):
                self.load.fault("stale read", f"{self.route}: {key} of revision {self.load.acknowledged[key]} read as {result}")

    def keep_alive(self):
        self.load.timed(self.route, "keep-alive", self.keeper.keep_alive, self.lease)

    def watch(self):
        """Resumes after the last event. A stream that is silent for long may be at a lost member, so it is replaced."""
        with self.other.watch(PREFIX, prefix=True, start_revision=self.watched_revision + 1, timeout=8) as stream:
            for response in stream:
                if response.canceled:
                    self.other.token = None
                    return
                for event in response.events:
                    if event.kv.mod_revision <= self.watched_revision:
                        self.load.fault("watch", f"{self.route}: revision {event.kv.mod_revision} after {self.watched_revision}")
                    self.watched_revision = self.events[event.kv.key.decode()] = event.kv.mod_revision

    def lock(self, timeout=REQUEST_TIMEOUT_S):
        """Returns the key of the lock."""
        key = wire.fields_of(self.other.call(wire.LOCK, wire.msg((1, "lock"), (2, self.lease)), timeout=timeout))[2][0]
        self.has_lock.set()
        return key

    def queue_for_lock(self):
        self.load.repeat(0.5, lambda: self.has_lock.is_set() or self.lock(timeout=8))


class Visitors:
    """Short-lived clients that come by a shared name or a load balancer. etcd's Go client puts, and grpcio reads."""

    def __init__(self, workload, entry):
        self.load, self.entry = workload, entry

    def start(self):
        for visit in (self.put, self.read):
            self.load.repeat(VISIT_INTERVAL_S, visit, overlap=True, end=self.load.quiet)
        self.load.repeat(3 * VISIT_INTERVAL_S, self.time_start, end=self.load.quiet)

    def time_start(self):
        """A busy machine can take seconds to start the program, which is no fault of a member."""
        began = time.monotonic()
        subprocess.run(["etcdctl", "version"], capture_output=True, check=True)
        self.load.longest_pause_s = max(self.load.longest_pause_s, time.monotonic() - began)

    def put(self):
        key, request = f"{PREFIX}{next(self.load.numbers)}", Request("shared", "put", time.monotonic())
        self.load.attempted.add(key)
        self.load.requests.append(request)
        revision, request.error = self.entry.put(key, REQUEST_TIMEOUT_S)
        if revision:
            self.load.acknowledged[key] = revision
        request.end = time.monotonic()

    def read(self):
        with self.entry.client() as client:
            self.load.timed("shared", "read", client.get, "any", False)


class Probe:
    """Asks one member or proxy for what it must not give, as soon as it takes connections."""

    def __init__(self, workload, member):
        self.load, self.member, self.floor = workload, member, 0

    def start_anonymous(self):
        client = self.load.client(self.member, user=None)
        for attempt in (self.range_anonymously, self.watch_anonymously):
            self.load.repeat(PROBE_INTERVAL_S, lambda attempt=attempt: attempt(client))
        self.load.repeat(PROBE_INTERVAL_S, self.watch_anonymously_with_json)

    def leak(self, text):
        self.load.fault("anonymous access", f"{self.member} {text}")

    def range_anonymously(self, client):
        response = client.range(PREFIX, prefix=True, serializable=True, count_only=True)
        self.leak(f"served a range at revision {response.header.revision}")

    def watch_anonymously(self, client):
        with client.watch(PREFIX, prefix=True) as stream:
            for response in stream:
                if response.canceled:
                    return
                self.leak("accepted a watch")

    def watch_anonymously_with_json(self):
        body = json.dumps({"create_request": {"key": wire.b64(PREFIX), "range_end": wire.b64(PREFIX + "~")}})
        with self.member.endpoint().send(wire.http_request("POST", "/v3/watch", body.encode())) as sock:
            for line in sock.makefile("rb"):
                if b'"created"' in line and b'"canceled"' not in line:
                    self.leak("accepted a watch over JSON")
                if b"}" in line:
                    return

    def start_serializable(self, floor):
        self.floor, client = floor, self.load.client(self.member)
        if client.user:  # A login would wait for a quorum, and miss the moment.
            client.token = self.load.clients[0].token

        def read():
            revision = client.call("KV/Range", pb.RangeRequest(key=b"any", serializable=True), pb.RangeResponse).header.revision
            if revision < self.floor:
                self.load.fault("old state served", f"{self.member} served revision {revision} after {self.floor}")
            self.floor = revision
        self.load.repeat(PROBE_INTERVAL_S, read)

    def start_reports(self):
        def ask():
            for path, body in (("/health", None), ("/metrics", None), ("/v3/maintenance/status", "{}")):
                status, text = self.member.http(path, body, REPORT_TIMEOUT_S)
                if status == 0 and "timed out" in text:
                    self.load.fault("no report", f"{self.member} did not respond to {path} within {REPORT_TIMEOUT_S} s")
        self.load.repeat(0.5, ask)
