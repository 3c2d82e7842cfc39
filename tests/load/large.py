"""Requests about very many keys and what they cost in memory, for the tests here and for bench/memory.py."""

import threading
from concurrent.futures import ThreadPoolExecutor

from tests.lib import pb, wire

FLAGS = ["--quota-backend-bytes", str(16 << 30), "--max-txn-ops", "2000"]
PREFIX, END = b"k/", b"k0"
ALL = {"key": PREFIX, "range_end": END}
PUT = pb.RequestOp(request_put=pb.PutRequest(key=b"other"))
DELETE = pb.DeleteRangeRequest(**ALL)
MIB = 1 << 20


def key(number):
    return PREFIX + b"%08d" % number


def fill(client, count, lease=0):
    """Writes the keys in revisions of 2,000 each."""
    before, after = wire.msg((2, wire.msg((2, wire.msg((1, key(0)), (2, b"v"), (3, lease)))))).split(key(0))
    for first in range(0, count, 2000):
        client.call("KV/Txn", before + (after + before).join(map(key, range(first, min(first + 2000, count)))) + after)


def has_unapplied_entries(client):
    status = wire.fields_of(client.call("Maintenance/Status"))
    return status[5] > status[7]  # raftIndex, raftAppliedIndex


def sorted_range(target, **fields):
    return pb.RangeRequest(**ALL, sort_order=pb.RangeRequest.DESCEND, sort_target=target, **fields)


def txn_of_ranges(count, **fields):
    """A put, and ranges in a nested txn."""
    ranges = [pb.RequestOp(request_range=pb.RangeRequest(**ALL, **fields))] * count
    return pb.TxnRequest(success=[PUT, pb.RequestOp(request_txn=pb.TxnRequest(success=ranges))])


def txn_of_compares(count):
    return pb.TxnRequest(compare=[pb.Compare(**ALL, result=pb.Compare.GREATER, version=0)] * count, success=[PUT])


def at_once(client, count, method, request, digest=len):
    """Makes the call `count` times concurrently. Returns the set of the digests of the responses' bytes."""
    with ThreadPoolExecutor(count) as pool:
        return set(pool.map(lambda _: digest(client.call(method, request, timeout=300)), range(count)))


class Growth:
    """After a `with` block, `bytes` is the most by which the member's anonymous memory has grown during it."""

    def __init__(self, member):
        self.pids = [process["pid"] for process in member.processes()]
        self.before, self.bytes, self.ended = self.now(), 0, threading.Event()
        self.thread = threading.Thread(target=self.sample)

    def now(self):
        total = 0
        for pid in self.pids:
            with open(f"/proc/{pid}/status") as status:
                total += sum(int(line.split()[1]) << 10 for line in status if line.startswith("RssAnon"))
        return total

    def sample(self):
        is_last = False
        while not is_last:
            is_last = self.ended.wait(0.01)
            self.bytes = max(self.bytes, self.now() - self.before)

    def __enter__(self):
        self.thread.start()
        return self

    def __exit__(self, *_):
        self.ended.set()
        self.thread.join()
