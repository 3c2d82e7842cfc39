"""Checks that disk space returns by itself.

The keyspace's files may take twice the bytes in use plus 128 MB. Every test writes much more than that.
"""

import base64
import contextlib
import http.client
import json
import random
import time

from etcd3.etcdrpc import rpc_pb2 as pb

from tests.compat.stored import unpack
from tests.lib import Failure, harness, options, until
from tests.soak import usage
from tests.soak.usage import MB, RECLAIM_S, allowed_mb


class Store:
    """One member, what was written to it, and its sizes over time."""

    def __init__(self, member):
        self.member, self.client = member, member.client()
        self.expected, self.revision = {}, 0
        self.samples = []  # (time, MB in use)
        self.peak_mb = 0

    def prepare(self, prefix, count, value_bytes):
        """Transactions that put `count` random values. They are encoded once and may be sent often."""
        items = [(b"%s/%06d" % (prefix, i), random.randbytes(value_bytes)) for i in range(count)]
        step = max(1, min(100, MB // value_bytes))
        return [(dict(items[at:at + step]),
                 pb.TxnRequest(success=[pb.RequestOp(request_put=pb.PutRequest(key=key, value=value))
                                        for key, value in items[at:at + step]]).SerializeToString())
                for at in range(0, count, step)]

    def send(self, transactions):
        txn = self.client.channel.unary_unary("/etcdserverpb.KV/Txn", None, pb.TxnResponse.FromString)
        for items, request in transactions:
            self.revision = txn(request, timeout=30).header.revision
            self.expected.update(items)

    def compact(self):
        usage.compact(self.client, self.revision)

    def check_under_load(self):
        """Space that was in use during the last minute need not have returned yet."""
        now, files = time.monotonic(), usage.keyspace_mb(self.member)
        self.samples.append((now, usage.in_use_mb(self.client)))
        self.peak_mb = max(self.peak_mb, files)
        in_use = max(mb for at, mb in self.samples if at > now - RECLAIM_S)
        if files > allowed_mb(in_use):
            raise Failure(f"under load: {files:.0f} MB of files for at most {in_use:.0f} MB in use")

    def rewrite(self, count, value_bytes, rounds):
        versions = [self.prepare(b"hot", count, value_bytes) for _ in range(2)]
        for i in range(rounds):
            self.send(versions[i % 2])
            self.check_under_load()
            self.compact()

    def settle(self, other_mb=0):
        """Waits for the space, then checks that the data is all there."""
        live = other_mb + sum(len(key) + len(value) for key, value in self.expected.items()) / MB

        def sizes():
            return f"{usage.keyspace_mb(self.member):.0f} MB of files for {usage.in_use_mb(self.client):.0f} MB in use"

        # The cap keeps an inflated dbSizeInUse from excusing large files.
        until(lambda: f"{sizes()}, with {live:.0f} MB of keys and values",
              lambda: usage.keyspace_mb(self.member) <= allowed_mb(min(usage.in_use_mb(self.client), 2 * live)),
              RECLAIM_S, 0.2)
        report = sizes() + (f", peak {self.peak_mb:.0f} MB" if self.peak_mb else "")
        self.check_contents()
        self.member.kill_and_recover("stored")
        self.check_contents()
        return report

    def check_contents(self):
        got, key = {}, b"\0"
        page = max(1, 16 * MB // max(map(len, self.expected.values()), default=MB))
        while kvs := self.client.kv.Range(pb.RangeRequest(key=key, range_end=b"\0", limit=page), timeout=30).kvs:
            got.update((kv.key, kv.value) for kv in kvs)
            key = kvs[-1].key + b"\0"
        if got != self.expected:
            raise Failure(f"the {len(got)} keys differ from the {len(self.expected)} that were written")

    def written_mb(self):
        """By stored, once it has been quiet for a second."""
        pid, counts = self.member.pid("stored"), []

        def quiet():
            counts.append(usage.proc_number(pid, "io", "write_bytes") / MB)
            return len(counts) > 5 and counts[-1] - counts[-6] < 1

        until("stored stops writing", quiet, RECLAIM_S, 0.2)
        return counts[-1]


@contextlib.contextmanager
def running(target):
    usage.keep_data_on_disk()
    with harness.Cluster(target, 1) as cluster:
        store = Store(cluster.start().members[0])
        with store.client:
            yield store


@options(cases={"100-byte": (40_000, 100, 45), "6-kb": (2000, 6000, 35), "1-mb": (12, MB, 35)}, name="space/{}-values")
def test_steady_compaction(load, target):
    count, value_bytes, rounds = load
    with running(target) as store:
        store.rewrite(count, value_bytes, rounds)
        return store.settle()


def test_one_compaction(target):
    """Everything is freed at once, and no further request comes."""
    with running(target) as store:
        store.send(store.prepare(b"keys", 2000, 6000) * 25)
        store.compact()
        return store.settle()


def test_hot_among_cold(target):
    """Cold keys are written between the hot ones, so every table has live values."""
    with running(target) as store:
        hot = store.prepare(b"hot", 2000, 6000)
        for i in range(35):
            for j, transaction in enumerate(hot):
                store.send([transaction, *store.prepare(b"cold/%d/%d" % (i, j), 3, 6000)])
            store.check_under_load()
            store.compact()
        return store.settle()


@options(timeout_s=600)
def test_cost_of_reclaiming(target):
    """The same hot keys cost about the same in an empty store and next to 200 MB of cold ones."""
    written = []
    for cold in (0, 200):
        with running(target) as store:
            store.send(store.prepare(b"cold", cold * MB // 6000, 6000))
            before = store.written_mb()
            store.rewrite(2000, 6000, 40)
            written.append(store.written_mb() - before)
            store.settle()
    report = f"480 MB of puts wrote {written[0]:.0f} MB alone and {written[1]:.0f} MB next to cold keys"
    if written[0] == 0:
        raise Failure("no writes were counted; set CLUSTER_TEST_DIR to a directory on a disk")
    if written[1] > written[0] + 150:  # Less than rewriting the cold keys once.
        raise Failure(report)
    return report


def test_v2(target):
    values = [base64.urlsafe_b64encode(random.randbytes(15_000)).decode() for _ in range(499)]
    with running(target) as store, contextlib.closing(http.client.HTTPConnection(store.member.address)) as web:
        def request(method, key, body=None):
            web.request(method, f"/v2/keys/{key}", body, {"Content-Type": "application/x-www-form-urlencoded"})
            response = web.getresponse()
            if response.status not in (200, 201):
                raise Failure(f"{method} {key}: {response.status} {response.read()[:200]}")
            return response.read()

        expected = {}
        for i in range(16_000):
            expected[f"/k{i % 500}"] = value = values[i % len(values)]
            request("PUT", f"k{i % 500}?noValueOnSuccess=true", f"value={value}")
            if i % 500 == 0:
                store.check_under_load()
        report = store.settle(other_mb=sum(map(len, expected.values())) / MB)
        if {node["key"]: node["value"] for node in json.loads(request("GET", ""))["node"]["nodes"]} != expected:
            raise Failure("the v2 keys differ from those that were written")
        return report


def test_after_upgrade(target):
    """Release 0.1.0 has rewritten and compacted the hot keys 20 times. No compaction or write follows the upgrade."""
    value = random.Random(1).randbytes(100_000)  # All keys share it, so that the archive is small.
    usage.keep_data_on_disk()
    with harness.Cluster(target, 1) as cluster:
        member = cluster.members[0]
        unpack("0.1.0-bloated", "single", member)
        bloated = usage.keyspace_mb(member)
        if bloated <= allowed_mb(50):
            raise Failure(f"the directory has only {bloated:.0f} MB, so this test shows nothing")
        cluster.start()
        store = Store(member)
        store.expected = {b"hot/%06d" % i: value for i in range(200)}
        store.expected.update({b"cold%d/%06d" % (n, i): value[:6000] for n in range(20) for i in range(10)})
        with store.client:
            return f"from {bloated:.0f} MB to {store.settle()}"
