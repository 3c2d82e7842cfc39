"""Paused daemons of a leader or follower cause no stale read and lose no write."""

import grpc
from etcd3.etcdrpc import rpc_pb2 as pb

from tests.cluster.shared.workload import finish
from tests.lib import Failure, until
from tests.lib.harness import Cluster
from tests.lib.load import Load


def paused_leader(target, roles):
    with Cluster(target, 3).start() as cluster:
        old = cluster.wait_leader()
        others = [m for m in cluster.members if m is not old]
        with Load(cluster.members, clients=6) as load, old.client() as direct:
            load.wait_more(40)
            direct.get("stale")
            pids = old.pause(roles)
            until("another leader", lambda: cluster.leader(others))
            load.wait_more(60, others)
            with others[0].client() as c:
                newest = c.put("stale", "new").header.revision
            # these wait inside the paused member and are looked at the moment it wakes up
            reads = [direct.kv.Range.future(pb.RangeRequest(key=b"stale"), timeout=20)
                     for _ in range(20)]
            old.resume(pids)
            answered = 0
            for f in reads:
                try:
                    r = f.result()
                except grpc.RpcError:
                    continue
                answered += 1
                if not r.kvs or r.kvs[0].value != b"new" or r.header.revision < newest:
                    raise Failure(f"the resumed leader served a stale read: {r}")
            until("the resumed member serves reads", old.healthy)
            load.wait_more(20)
            summary = finish(cluster, load, allow_timeouts=True)
            return f"{summary}; {answered} of 20 waiting reads answered"


def test_pause_raftd_of_the_leader(target):
    return paused_leader(target, ["raftd"])


def test_pause_all_of_the_leader(target):
    return paused_leader(target, ["supervisor"] if target.is_etcd else
                         ["gatewayd", "stored", "raftd", "supervisor"])


def test_pause_stored_of_a_follower(target):
    with Cluster(target, 3).start() as cluster:
        slow = cluster.pick("follower")
        others = [m for m in cluster.members if m is not slow]
        with Load(cluster.members) as load:
            load.wait_more(40)
            pids = slow.pause(["stored"])
            load.wait_more(200, others)
            slow.resume(pids)
            load.wait_more(40)
            return finish(cluster, load, allow_timeouts=True)
