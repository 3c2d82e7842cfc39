"""The faults of tests/lib take effect. Without that, the other tests of this folder would pass for nothing."""

import time

from tests.lib import Cluster, error_of, expect, options, until


def seconds_of(function, *args):
    start = time.monotonic()
    function(*args)
    return time.monotonic() - start


def test_disk():
    with Cluster(1, disks=True) as cluster:
        member = cluster.start().members[0]
        client = cluster.client()
        member.disk.slow(0.3)
        expect("a put waits for the slow sync", seconds_of(client.put, "key") >= 0.29)
        member.disk.hang()
        expect("a put on a hung disk fails", error_of(client.put, "key", timeout=1))
        member.disk.heal()
        until("a put succeeds", lambda: error_of(client.put, "key") is None)
        expect("syncs were counted", member.disk.delayed >= 2)
        member.stop()


@options(network=True)
def test_links():
    with Cluster(3, ["--bcrypt-cost", "4"], tls=True) as cluster:
        cluster.start().enable_auth()
        client = cluster.client(cluster.add_proxy())
        cluster.links.delay(0.2, cluster.members, cluster.members)
        expect("a put takes a round trip", seconds_of(client.put, "key", bytes(100_000)) >= 0.2)
        cluster.links.heal()
        cluster.links.limit(20)
        expect("1 MB takes its time at 20 Mbit/s", seconds_of(client.put, "key", bytes(1_000_000)) >= 0.3)
        cluster.links.heal()
        follower = cluster.followers()[0]
        cluster.links.cut(follower)
        until("the follower loses its leader", lambda: follower.metric("etcd_server_has_leader") == 0)
        cluster.heal()
        cluster.check_equal()
