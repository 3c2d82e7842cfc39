"""Writers and the history against which tests check watches."""

import random
import resource
import threading

import grpc
from etcd3.etcdrpc import rpc_pb2 as pb

from tests.lib import hold, until

PREFIX, PREFIX_END = b"w/", b"w0"


def changes(client, rng, count=1):
    """Some writes below the prefix: puts, deletions, several keys in a txn. Failed calls are fine."""
    for _ in range(count):
        keys = rng.sample(range(20), 4)
        what = rng.random()
        try:
            if what < 0.7:
                client.put(b"w/%d" % keys[0], b"v%d" % rng.randrange(1 << 30), timeout=3)
            elif what < 0.85:
                client.kv.DeleteRange(pb.DeleteRangeRequest(key=b"w/%d" % keys[0]), timeout=3)
            else:
                client.kv.Txn(pb.TxnRequest(success=[
                    pb.RequestOp(request_put=pb.PutRequest(
                        key=b"w/%d" % k, value=b"t%d" % rng.randrange(1 << 30)))
                    for k in keys]), timeout=3)
        except grpc.RpcError:
            hold("a member that is down refuses at once", 0.01)


class Writers:
    """A client per member that never stops."""

    def __init__(self, members):
        self.stop = threading.Event()
        self.rounds = 0
        self.threads = [threading.Thread(target=self._run, args=(m, i), daemon=True)
                        for i, m in enumerate(members)]
        for t in self.threads:
            t.start()

    def _run(self, member, seed):
        rng = random.Random(seed)
        with member.client() as client:
            while not self.stop.is_set():
                changes(client, rng)
                self.rounds += 1

    def wait_more(self, count):
        want = self.rounds + count
        until(f"{count} more writes", lambda: self.rounds >= want, 60)

    def finish(self):
        self.stop.set()
        for t in self.threads:
            t.join()


def last_change(cluster):
    """One more write that everybody waits for."""
    def write():
        for m in cluster.members:
            try:
                with m.client() as c:
                    return c.put(PREFIX + b"last", b"x").header.revision
            except grpc.RpcError:
                continue
        return None
    return until("a last write", write)


def want_descriptors(count):
    soft, hard = resource.getrlimit(resource.RLIMIT_NOFILE)
    if soft < count:
        resource.setrlimit(resource.RLIMIT_NOFILE, (min(count, hard), hard))
