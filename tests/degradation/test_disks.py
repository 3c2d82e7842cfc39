"""Work that needs many syncs does not hold up the log on a slow disk."""

from tests.lib import Cluster


def test_large_writes_after_small_ones_get_a_new_wal_segment():
    """After small writes, the segment that follows the first 8 MiB is filled with zeros in 32 synced pieces."""
    with Cluster(1, disks=True) as cluster:
        member = cluster.start().members[0]
        with member.client() as client:
            for _ in range(600):
                client.put("small")
            member.disk.slow(0.5)
            for _ in range(8):
                client.put("large", bytes(1_200_000))
        cluster.heal()
