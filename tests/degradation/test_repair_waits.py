"""raftd keeps responding while a repair waits, for the other members or for its own disk."""

from lib import Cluster, Skip, until

REPAIRS = 'conclave_repairs_total{cause="keyspace"}'


def follower_of(cluster):
    if cluster.target.is_etcd:
        raise Skip("etcd does not repair itself")
    return cluster.start().followers()[0]


def test_metrics_without_a_wal():
    """With only one other voter up, no leader grants a new WAL."""
    with Cluster(3) as cluster:
        member = follower_of(cluster)
        member.stop()
        member.lose_wal()
        cluster.wait_leader().stop()
        member.start()
        until("it has asked the others for a while", lambda: "the repair needs a quorum" in member.log())
        until("raftd reports its metrics", lambda: member.metric(REPAIRS) is not None)
