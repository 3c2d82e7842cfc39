"""Each fsync of every member takes two election timeouts."""

import threading

from tests.lib import Cluster, error_of, expect, throughout, until

FSYNC_S = 2


def slow_down(cluster):
    leader, followers = cluster.wait_leader(), cluster.followers()
    for member in cluster.members:
        member.disk.slow(FSYNC_S)
    return leader, followers


def test_dead_leader_is_replaced():
    with Cluster(3, disks=True) as cluster:
        cluster.start()
        leader, followers = slow_down(cluster)
        leader.crash()
        with followers[0].client() as client:
            until("a put succeeds", lambda: error_of(client.put, "key", "value") is None, timeout_s=60)


def test_reads_go_on_during_an_fsync():
    """Each read takes a ready from the core, so they outnumber the writes that may be in flight."""
    with Cluster(3, disks=True) as cluster:
        cluster.start()
        leader = cluster.wait_leader()
        with leader.client() as client:
            client.put("key", "value")
            term = client.status().raftTerm
            for member in cluster.members:
                member.disk.hang()
            writer = threading.Thread(target=error_of, args=(client.put, "other", "value"))
            writer.start()
            until("the leader writes", lambda: leader.disk.delayed)
            for _ in range(200):
                client.get("key")
            throughout("the term stays", lambda: client.status().raftTerm == term, FSYNC_S)
            cluster.heal()
            writer.join()
            expect("the term", client.status().raftTerm, term)
