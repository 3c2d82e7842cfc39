"""The WAL's files stay bounded in size."""

import glob
import os

from harness import Cluster, Failure, until
from tests import test


def segments(member):
    return sorted(glob.glob(os.path.join(member.data_dir, "member/wal/*.wal")))


@test("wal-bounded-in-bytes", 8)
def bounded_in_bytes(target):
    """400 entries are far fewer than snapshot-count, but more than the limit of four segments."""
    if target.is_etcd:
        return "etcd only counts entries"
    with Cluster(target, 1).start() as cluster:
        member = cluster.members[0]
        with member.client() as client:
            for i in range(400):
                client.put(f"key{i % 4}", bytes([i % 256]) * (1 << 20), timeout=30)
        until(lambda: f"at most four segments: {segments(member)}", lambda: len(segments(member)) <= 4)
        before = member.contents()
        member.kill_and_recover("supervisor")
        if member.contents() != before:
            raise Failure("the keys differ after a restart")
        return f"{len(segments(member))} segments after 400 MB"
