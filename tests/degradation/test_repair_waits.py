"""raftd keeps responding while a repair waits, for the other members or for its own disk."""

import pathlib

from tests.lib import Cluster, options, until

REPAIRS = 'conclave_repairs_total{cause="keyspace"}'
NO_REPAIRS = "etcd does not repair itself"


@options(not_on_etcd=NO_REPAIRS)
def test_metrics_without_a_wal():
    """With only one other voter up, no leader grants a new WAL."""
    with Cluster(3) as cluster:
        member = cluster.start().followers()[0]
        member.stop()
        member.lose_wal()
        cluster.wait_leader().stop()
        member.launch()
        until("it has asked the others for a while", lambda: "the repair needs a quorum" in member.log())
        until("raftd reports its metrics", lambda: member.metric(REPAIRS) is not None)


@options(not_on_etcd=NO_REPAIRS)
def test_hung_disk_does_not_block_the_loop():
    """The member has a WAL, so it must go on responding to heartbeats while it records the repair."""
    with Cluster(3, disks=True) as cluster:
        member = cluster.start().followers()[0]
        pathlib.Path(member.data_dir, "member/db/CORRUPT").write_text("marked by a test")
        paused = member.pause(["raftd"])
        member.kill("stored")
        until("stored has opened its directory", lambda: "stored: link raftd-stored has not been up" in member.log())
        member.disk.hang()
        member.resume(paused)
        until("the repair begins", lambda: "repairing the keyspace" in member.log())
        until("raftd reports its metrics", lambda: member.metric(REPAIRS) is not None, 15)
        member.disk.heal()
        until("the repair is counted", lambda: member.metric(REPAIRS) == 1, 60)
        member.stop()
        member.start()
        member.wait_metric(REPAIRS, 1)
