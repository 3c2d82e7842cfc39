"""The connections between members: slow links and slow disks cost latency, and nothing else."""

import contextlib
import os
import threading

from lib import Cluster, error_of, expect, options, throughout

MB = 1_000_000


def total(member, name):
    """The sum of a metric over its labels."""
    lines = member.http("/metrics")[1].splitlines()
    values = [float(line.split()[-1]) for line in lines if line.startswith((name + " ", name + "{"))]
    expect(f"{member} has the metric {name}", values)
    return sum(values)


def troubles(cluster):
    names = ("etcd_server_leader_changes_seen_total", "etcd_network_disconnected_peers_total",
             "etcd_network_peer_sent_failures_total")
    return {(member.name, name): total(member, name) for member in cluster.members for name in names}


@contextlib.contextmanager
def bulk_puts(member, count):
    """Keeps so many puts of 1 MB in flight, and yields the list of their errors, None for a success."""
    value, done, results = os.urandom(MB), threading.Event(), []

    def run(client):
        while not done.is_set():
            results.append(error_of(client.put, "bulk", value, timeout=30))
            if results[-1] is not None:
                done.wait(0.5)

    with member.client() as client:
        threads = [threading.Thread(target=run, args=(client,), daemon=True) for _ in range(count)]
        for thread in threads:
            thread.start()
        try:
            yield results
        finally:
            done.set()
            for thread in threads:
                thread.join()


@options(network=True, cases=("leader", "follower"))
def test_bulk_writes(where):
    """The entries occupy the link for longer than a request may take. A follower's own reads need those entries."""
    with Cluster(3) as cluster:
        cluster.start()
        writer = cluster.wait_leader() if where == "leader" else cluster.followers()[0]
        leader, before = cluster.wait_leader().client(), troubles(cluster)
        cluster.links.limit(20)
        with bulk_puts(writer, 40) as results:
            throughout("the leader confirms read indexes", lambda: leader.get("key"), 9)
            expect("elections, closed connections and dropped frames", troubles(cluster), before)
            cluster.links.heal()
        expect("some puts succeeded", None in results)
        cluster.check_equal()
