"""The metrics of time slices, credit and rate limits show their waits."""

import os

from tests.lib import Cluster, expect, wire
from tests.load import neighbors
from tests.load.neighbors import Flood


def test_time_slices():
    with Cluster(1, neighbors.FLAGS) as cluster:
        cluster.start()
        neighbors.fill(cluster)
        member, proxy = cluster.members[0], cluster.add_proxy()
        for flood, way_in, connections, name in [
                ("large-lists", member, 1, 'conclave_stored_work_deferred_total{work="responses"}'),
                ("watch-history", member, 1, 'conclave_stored_work_deferred_total{work="watch-history"}'),
                ("watch-fan-out", member, 1, "conclave_gateway_watch_deferred_total"),
                ("large-puts", member, 20, "conclave_gateway_io_deferred_total"),
                ("large-puts", proxy, 20, "conclave_proxyd_io_deferred_total")]:
            before = way_in.metric_mark(name)
            with Flood(flood, way_in, connections=connections):
                way_in.wait_metric(name, lambda count, before=before: count > before)


def test_an_unread_response_has_no_credit():
    name = "conclave_stored_responses_without_credit"
    with Cluster(1) as cluster:
        cluster.start()
        member = cluster.members[0]
        with member.client() as client:
            for i in range(30):
                client.put(f"large/{i}", bytes(1_000_000))
        member.wait_metric(name, 0)
        with wire.Http2(member.endpoint()) as reader:
            call = reader.start(wire.RANGE, wire.msg((1, "large/"), (2, "large0")), end=True)
            member.wait_metric(name, 1)
            expect("the code", reader.finish(call).code, 0)
        member.wait_metric(name, 0)


def test_entries_wait_for_a_peer_that_does_not_read():
    name = "conclave_raftd_peer_queued_bytes*"
    with Cluster(3) as cluster:
        cluster.start()
        leader, follower = cluster.wait_leader(), cluster.followers()[0]
        paused = follower.pause(["raftd"])
        with Flood("large-puts", leader, share=0.01):
            leader.wait_metric(name, lambda queued: queued > 2_000_000)
        follower.resume(paused)
        leader.wait_metric(name, 0)


def test_the_scrub_is_throttled_beside_clients():
    """The scrub has a fixed rate. Other jobs pause only if they have waited for a CPU or the disk, so not on an idle host."""
    name = "conclave_stored_job_throttled_seconds_total"
    with Cluster(1, [*neighbors.FLAGS, "--scrub-interval=100ms"]) as cluster:
        cluster.start()
        member = cluster.members[0]
        with member.client() as client:
            for i in range(30):
                client.put(f"large/{i}", os.urandom(1_000_000))
        with Flood("puts", member, share=0.01):
            before = member.metric_mark(name)
            member.wait_metric(name, lambda seconds: seconds > before + 0.5)
