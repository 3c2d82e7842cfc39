"""A second process with a running member's settings and no data. etcd exits; here it is ignored."""

from tests.lib import Cluster, error_of, expect, until
from tests.lib.cluster import Member


def test_it_takes_no_part():
    with Cluster(3) as cluster:
        original, *others = cluster.start().members
        duplicate = Member(cluster, "duplicate")
        cluster.others.append(duplicate)
        duplicate.flags = ["--name", original.name, "--initial-advertise-peer-urls", original.peer_url]
        before = original.log_mark()
        duplicate.launch()
        until("it does not bootstrap", lambda: "not bootstrapping" in duplicate.log())
        original.expect_not_logged("lost the connection", before)
        cluster.move_leader(original)
        with cluster.client(original) as client:
            client.put("k", "v")
        with duplicate.client() as client:
            expect("a write at the duplicate fails", error_of(client.put, "k", "other", timeout=2))
            expect("a read at the duplicate fails", error_of(client.get, "k", timeout=2))
        cluster.check_equal()
        for member in others:
            member.expect_not_logged("two processes claim")

        duplicate.stop()
        original.stop()
        duplicate.flags += ["--listen-peer-urls", original.peer_url]
        duplicate.launch()
        until("in the member's place, it exits", lambda: not duplicate.is_running)
        duplicate.wait_log("has lost its log")
