"""The log that a leader holds for a follower does not cost it the disk space that it needs itself."""

import os
import subprocess

from tests.lib import Cluster, options, pb, until

MIB = 1 << 20
QUOTA = 16 * MIB
DISK = 2 * QUOTA + 512 * MIB  # docs/sizing.md


@options(namespaces=True, timeout_s=500)
def test_hung_follower_does_not_fill_the_leaders_disk():
    """The log is held first for the follower's appends, and then for its snapshot."""
    # Its comparison fails, so it adds to the log but not to the keyspace.
    write = pb.TxnRequest(compare=[pb.Compare(key=b"absent", target="VERSION", result="EQUAL", version=1)],
                          success=[pb.RequestOp(request_put=pb.PutRequest(key=b"key", value=bytes(MIB)))])
    with Cluster(3, [f"--quota-backend-bytes={QUOTA}", "--election-timeout=3000", "--child-watchdog-timeout=10m"],
                 disks=True) as cluster:
        leader, _, follower = cluster.members
        os.mkdir(leader.data_dir)
        subprocess.run(["mount", "-t", "tmpfs", "-o", f"size={DISK},mode=700", "tmpfs", leader.data_dir], check=True)
        try:
            cluster.start().move_leader(leader)
            client = leader.client()
            follower.disk.hang()
            for _ in range(900):
                client.call("KV/Txn", write, timeout=60)
            leader.expect_not_logged("No space left")
            follower.disk.heal()
            revision = client.put("key", "value").header.revision
            until("the follower has caught up", lambda: (s := follower.status()) and s.header.revision >= revision, 120)
        finally:
            subprocess.run(["umount", "--lazy", leader.data_dir], check=True)
