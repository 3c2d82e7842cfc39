"""A second process with a running member's settings and no data. etcd exits; here it is ignored."""

from tests.lib import Cluster, error_of, expect, until
from tests.lib.cluster import Member


def test_it_takes_no_part():
    with Cluster(3) as cluster:
        original, *others = cluster.start().members
        duplicate = Member(cluster, "duplicate")
        cluster.others.append(duplicate)
        duplicate.flags = ["--name", original.name, "--initial-advertise-peer-urls", original.peer_url]
        before = len(original.log())
        duplicate.start()
        until("it does not bootstrap", lambda: "not bootstrapping" in duplicate.log())
        expect("connections that the original has lost", original.log()[before:].count("lost the connection"), 0)
        cluster.move_leader(original)
        with cluster.client(original) as client:
            client.put("k", "v")
        with duplicate.client() as client:
            expect("a write at the duplicate fails", error_of(client.put, "k", "other", timeout=2))
            expect("a read at the duplicate fails", error_of(client.get, "k", timeout=2))
        cluster.check_equal()
        expect("members that took it for the original", [m.name for m in others if "two processes claim" in m.log()], [])

        duplicate.stop()
        original.stop()
        duplicate.flags += ["--listen-peer-urls", original.peer_url]
        duplicate.start()
        until("in the member's place, it exits", lambda: not duplicate.is_running)
        expect("it names the cause", "has lost its log" in duplicate.log())
