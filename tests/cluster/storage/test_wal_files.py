"""The WAL's files stay bounded in size, and the scrub verifies them."""

import re

from tests.cluster.shared.damage import hanging_syncs, segments
from tests.lib import Failure, options, throughout, until
from tests.lib.harness import Cluster


@options(not_on_etcd="etcd only counts entries")
def test_wal_bounded_in_bytes(target):
    """400 entries are far fewer than snapshot-count, but more than the limit of four segments. The scrub
    runs meanwhile, and must not take a trimmed segment for a missing one."""
    with Cluster(target, 1, ["--scrub-interval", "100ms"]).start() as cluster:
        member = cluster.members[0]
        raftd = member.pid("raftd")
        with member.client() as client:
            for i in range(400):
                client.put(f"key{i % 4}", bytes([i % 256]) * (1 << 20), timeout=30)
        until(lambda: f"at most four segments: {segments(member)}", lambda: len(segments(member)) <= 4)
        if member.pid("raftd") != raftd:
            raise Failure(f"raftd has exited: {member.log_tail()}")
        before = member.contents()
        member.kill_and_recover("supervisor")
        if member.contents() != before:
            raise Failure("the keys differ after a restart")
        return f"{len(segments(member))} segments after 400 MB"


@options(not_on_etcd="etcd only counts entries")
def test_wal_kept_for_a_slow_follower(target):
    """A follower that is connected, but lags by more than the limit in bytes, catches up from the log."""
    with Cluster(target, 3, ["--election-timeout", "3000"]).start() as cluster:
        leader, slow = cluster.pick("leader"), cluster.pick("follower")
        with hanging_syncs(slow.pid("raftd")), leader.client() as client:
            for i in range(300):
                client.put(f"key{i % 4}", bytes([i % 256]) * (1 << 20), timeout=30)
            if len(segments(leader)) <= 5:
                raise Failure(f"the leader has dropped entries that the follower needs: {segments(leader)}")
        until("the limit holds again", lambda: len(segments(leader)) <= 4, timeout_s=120)
        cluster.settle()
        cluster.check_equal()
        leader.expect_not_logged("sending the keyspace")
        return "no snapshot after a lag of 300 MB"


@options(not_on_etcd="etcd has no scrub")
def test_wal_scrub(target):
    with Cluster(target, 1, ["--scrub-interval", "200ms"]).start() as cluster:
        member = cluster.members[0]
        with member.client() as client:
            for i in range(10):
                client.put(f"key{i}", b"x" * (1 << 20), timeout=30)
        passes = member.metric_mark("conclave_raftd_scrub_passes_total")
        member.wait_metric("conclave_raftd_scrub_passes_total", lambda count: count >= passes + 2)
        # Waiting would let later passes make up for one that skips bytes.
        throughout("the metrics show the pass", lambda: member.metric("conclave_raftd_scrub_bytes_total") >= 10 << 20 and
                   member.metric("conclave_raftd_scrub_last_completed_timestamp_seconds"), 0.1)
        oldest = segments(member)[0]
        with open(oldest, "r+b") as f:
            f.seek(3 << 20)
            f.write(b"y")
        finding = re.compile(re.escape(oldest) + r": offset \d+: checksum mismatch")
        until("the scrub reports the changed byte", lambda: finding.search(member.log()))
        return "a changed byte was found"
