"""The soak's clients. Each is a thread that retries after errors and fails on a wrong response."""

import contextlib
import http.client
import itertools
import json
import random
import threading
import time
import traceback

import grpc
from etcd3.etcdrpc import kv_pb2
from etcd3.etcdrpc import rpc_pb2 as pb
from etcd3.etcdrpc import rpc_pb2_grpc as stubs

from tests.lib import Failure, until
from tests.lib.harness import WITHOUT_RETRIES
from tests.soak import usage

WRITERS, WATCHERS = 4, 2
COMPACTION_S = 3
KEPT_TTL = 30
V2_WAIT_S = 1


def v2_request(member, method, path, body=None, timeout=10):
    """On a connection of its own, as curl would."""
    with contextlib.closing(http.client.HTTPConnection(member.address, timeout=timeout)) as web:
        web.request(method, "/v2/keys/" + path, body, {"Content-Type": "application/x-www-form-urlencoded"})
        return json.loads(web.getresponse().read())


class Clients:
    def __init__(self, members, proxy, keys, rate, seed):
        self.members, self.proxy, self.keys, self.rate, self.seed = members, proxy, keys, rate, seed
        self.client = proxy.client()
        self.lease = stubs.LeaseStub(self.client.channel)
        self.stop_writing, self.stop_watching = threading.Event(), threading.Event()
        self.failures = []
        self.puts, self.errors = [0] * WRITERS, [0] * WRITERS
        self.acknowledged = [{} for _ in range(WRITERS)]  # key: (revision, value)
        self.watched = [1] * WATCHERS  # the last revision that each has seen
        self.reconnections = [0] * WATCHERS
        self.kept = self.lease.LeaseGrant(pb.LeaseGrantRequest(TTL=KEPT_TTL), timeout=10).ID
        self.writing = [*(self.spawn(self.write, i) for i in range(WRITERS)), self.spawn(self.compact),
                        self.spawn(self.short_lived), self.spawn(self.v2_waits)]
        self.watching = [*(self.spawn(self.watch, i) for i in range(WATCHERS)), self.spawn(self.keep_alive)]

    def spawn(self, job, *args):
        def run():
            try:
                job(random.Random(f"{self.seed} {job.__name__} {args}"), *args)
            except Exception:
                self.failures.append(traceback.format_exc())

        thread = threading.Thread(target=run, daemon=True)
        thread.start()
        return thread

    def check(self):
        if self.failures:
            raise Failure(self.failures[0])

    def write(self, rng, i):
        """Each writer has its own keys. Low numbers are hot, and most values have Kubernetes' size."""
        noise, due = rng.randbytes(4 << 20), time.monotonic()
        while not self.stop_writing.wait(max(0, due - time.monotonic())):
            due = max(due + WRITERS / self.rate, time.monotonic() - 1)
            key = b"churn/%d/%d" % (i, rng.random() ** 2 * (self.keys // WRITERS))
            at, size = rng.randrange(3 << 20), rng.choices((100, 6000, 100_000), (10, 89, 1))[0]
            value = noise[at:at + size]
            try:
                self.acknowledged[i][key] = self.client.put(key, value).header.revision, value
                self.puts[i] += 1
            except grpc.RpcError:
                self.errors[i] += 1
                self.stop_writing.wait(0.05)

    def compact(self, _):
        """Never past a watcher, so every watcher has to see every revision."""
        target = 0
        while not self.stop_writing.wait(COMPACTION_S):
            with contextlib.suppress(grpc.RpcError):
                if target:
                    usage.compact(self.client, target)
            target = min(self.watched)

    def short_lived(self, rng):
        """Keys that never recur, so whatever a member remembers of them adds up."""
        for n in itertools.count():
            if self.stop_writing.wait(0.1):
                return
            with contextlib.suppress(grpc.RpcError):
                lease = self.lease.LeaseGrant(pb.LeaseGrantRequest(TTL=rng.randint(2, 5)), timeout=5).ID
                key = b"leased/%d" % n
                self.client.kv.Put(pb.PutRequest(key=key, value=rng.randbytes(500), lease=lease), timeout=5)
                self.client.kv.Range(pb.RangeRequest(key=b"leased/", range_end=b"leased0"), timeout=5)
                if n % 3 == 0:
                    self.lease.LeaseRevoke(pb.LeaseRevokeRequest(ID=lease), timeout=5)
                elif n % 3 == 1:
                    self.client.kv.DeleteRange(pb.DeleteRangeRequest(key=key), timeout=5)
            with contextlib.suppress(OSError, ValueError, http.client.HTTPException):
                v2_request(self.proxy, "PUT", f"ttl/{n}", f"value={rng.randbytes(250).hex()}&ttl={rng.randint(1, 4)}")

    def v2_waits(self, _):
        """Long polls that their client abandons."""
        for n in itertools.count():
            if self.stop_writing.wait(0.1):
                return
            with contextlib.suppress(OSError, ValueError, http.client.HTTPException):
                v2_request(self.proxy, "GET", f"never/{n}?wait=true", timeout=V2_WAIT_S)

    def keep_alive(self, _):
        while not self.stop_watching.wait(1):
            with contextlib.suppress(grpc.RpcError):
                for response in self.lease.LeaseKeepAlive(iter([pb.LeaseKeepAliveRequest(ID=self.kept)]), timeout=2):
                    if response.TTL <= 0:
                        raise Failure("a lease expired although it was kept alive")
                    break

    def watch(self, rng, i):
        """Watcher 0 uses the proxy, and the other any member. Each connection lasts up to three seconds."""
        versions = {}
        while not self.stop_watching.wait(rng.random() * 0.3):
            member = rng.choice(self.members) if i else self.proxy
            create = pb.WatchCreateRequest(key=b"\0", range_end=b"\0", start_revision=self.watched[i] + 1)
            with member.client(WITHOUT_RETRIES) as client, contextlib.suppress(grpc.RpcError):
                for response in stubs.WatchStub(client.channel).Watch(iter([pb.WatchRequest(create_request=create)]),
                                                                      timeout=rng.uniform(0.5, 3)):
                    self.reconnections[i] += response.created
                    if response.compact_revision:
                        raise Failure(f"{member.name}: compacted at {response.compact_revision}, which is "
                                      f"beyond a watcher at {self.watched[i]}")
                    self.take_events(i, member, response.events, versions)

    def take_events(self, i, member, events, versions):
        """Revisions have no gaps, and neither have the versions of a key."""
        for revision, group in itertools.groupby(events, lambda event: event.kv.mod_revision):
            if revision != self.watched[i] + 1:
                raise Failure(f"{member.name}: a watcher got revision {revision} after {self.watched[i]}")
            for event in group:
                key, before = event.kv.key, versions.pop(event.kv.key, 0)
                if event.type == kv_pb2.Event.PUT:
                    versions[key] = event.kv.version
                if not (versions[key] == before + 1 if key in versions else before):
                    raise Failure(f"{member.name}: {key} went from version {before} to {versions.get(key, 0)}")
            self.watched[i] = revision

    def finish(self):
        """What should expire does, what was acknowledged is there, and the watchers reach the end."""
        self.stop_writing.set()
        for thread in self.writing:
            thread.join()
        member = self.members[0]
        until("all leased keys have expired",
              lambda: not any(key.startswith(b"leased/") for key, *_ in member.contents()[0]), 60, 0.5)
        until("all v2 keys have expired", lambda: not v2_request(member, "GET", "ttl")["node"].get("nodes"), 60, 0.5)
        contents, revision = member.contents()
        stored = {key: (mod_revision, value) for key, value, _, mod_revision, _ in contents}
        for key, written in itertools.chain.from_iterable(writer.items() for writer in self.acknowledged):
            # A later put that failed may have been applied all the same.
            if key not in stored or (stored[key] != written and stored[key][0] <= written[0]):
                raise Failure(f"{key} lacks the put of revision {written[0]}")
        until(lambda: f"the watchers at {self.watched} reach {revision}",
              lambda: self.check() or min(self.watched) >= revision)
        self.stop_watching.set()
        for thread in self.watching:
            thread.join()
        self.check()
        return revision
