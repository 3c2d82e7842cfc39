"""Bulk writes, lease holders, and the final checks of a test under load."""

import collections
import os
import re
import threading

import grpc
from etcd3.etcdrpc import rpc_pb2 as pb
from etcd3.etcdrpc import rpc_pb2_grpc as stubs

from tests.lib import Failure, until
from tests.lib.harness import Client
from tests.lib.load import h2load, put_body
from tests.lib.wire.protobuf import field, fields_of, msg

TTL_S = 4


class Counting:
    def __init__(self, members, clients=6):
        self.acked = collections.Counter()
        self.unknown = 0
        self.lock = threading.Lock()
        self.stopping = threading.Event()
        self.threads = [threading.Thread(target=self._run, args=(members[i % len(members)], i),
                                         daemon=True) for i in range(clients)]
        for t in self.threads:
            t.start()

    def _increment(self, client, lock, unlock, lease, who, turn):
        lease_id = 90000 + who * 10000 + turn
        lease.LeaseGrant(pb.LeaseGrantRequest(TTL=TTL_S, ID=lease_id), timeout=5)
        key = fields_of(lock(msg((1, b"mutex"), (2, lease_id)), timeout=20))[2][0]
        try:
            record, _ = client.get(key)
            counter, _ = client.get("counter")
            if record is None:
                return False  # it ended meanwhile: not ours any more
            value = int(counter.value) if counter else 0
            own = pb.Compare(result=pb.Compare.EQUAL, target=pb.Compare.CREATE, key=key,
                             create_revision=record.create_revision)
            put = pb.RequestOp(request_put=pb.PutRequest(key=b"counter", value=b"%d" % (value + 1)))
            try:
                return client.kv.Txn(pb.TxnRequest(compare=[own], success=[put]), timeout=10).succeeded
            except grpc.RpcError:
                with self.lock:
                    self.unknown += 1
                return False
        finally:
            try:
                unlock(field(1, key), timeout=5)
            except grpc.RpcError:
                pass  # the lease ends some time; what the increment came to is known all the same

    def _run(self, member, who):
        turn = 0
        with Client(member) as client:
            lock = client.channel.unary_unary("/v3lockpb.Lock/Lock")
            unlock = client.channel.unary_unary("/v3lockpb.Lock/Unlock")
            lease = stubs.LeaseStub(client.channel)
            while not self.stopping.is_set():
                turn += 1
                try:
                    if self._increment(client, lock, unlock, lease, who, turn):
                        with self.lock:
                            self.acked[member] += 1
                except grpc.RpcError:
                    self.stopping.wait(0.05)

    def count_more(self, n, members=None):
        some = lambda: sum(v for m, v in self.acked.items() if members is None or m in members)
        wanted = some() + n
        until(lambda: f"{n} more increments, {some()} of {wanted}", lambda: some() >= wanted, 60)

    def finish(self, member):
        self.stopping.set()
        for t in self.threads:
            t.join()
        with Client(member) as client:
            value = int(client.get("counter")[0].value)
        acked = sum(self.acked.values())
        if not acked <= value <= acked + self.unknown:
            raise Failure(f"the counter is {value} after {acked} increments and {self.unknown} unknown")
        return f"{acked} increments, {self.unknown} unknown"


def finish(cluster, load, **kw):
    summary = load.finish(**kw)
    cluster.check_equal()
    revision = cluster.members[0].contents()[1]
    cluster.stop()
    return f"{summary}, {revision} revisions"


def bulk_put(member, count, keys):
    """count puts over `keys` keys, by h2load: it is much faster than a Python client."""
    path = os.path.join(member.dir, "bulk")
    done = 0
    for i in range(keys):
        put_body(path, f"bulk/{i:04}".encode(), b"v" * 100)
        out = h2load(member, path, -(-count // keys)).communicate()[0]
        found = re.search(r"(\d+) succeeded", out)
        done += int(found.group(1)) if found else 0
    return done
