"""The connections between members: slow links and slow disks cost latency, and nothing else."""

import contextlib
import os
import shutil
import subprocess
import threading

from tests.lib import Cluster, error_of, expect, options, throughout, until
from tests.lib.cluster import Member
from tests.lib.ports import free_port
from tests.lib.wire.protobuf import msg

MB = 1_000_000
SNAPSHOT_FLAGS = ["--snapshot-count", "20", "--snapshot-catchup-entries", "5"]


def troubles(cluster):
    names = ("etcd_server_leader_changes_seen_total", "etcd_network_disconnected_peers_total",
             "etcd_network_peer_sent_failures_total")
    for member in cluster.members:  # A sum would be 0 for a metric that does not exist.
        until(f"{member} has {names}", lambda member=member: all(f"\n{name}" in member.http("/metrics")[1] for name in names))
    return {(member, name): member.metric_mark(name + "*") for member in cluster.members for name in names}


def expect_no_more(before):
    """The counters only grow."""
    for (member, name), count in before.items():
        member.wait_metric(name + "*", count)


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
        clients = [member.client() for member in cluster.members]
        lease = leader.grant(10)
        cluster.links.limit(20)
        with bulk_puts(writer, 40) as results:
            throughout("the leader's reads and all keep-alives are served",
                       lambda: leader.get("key") and all(client.keep_alive(lease) for client in clients), 9)
            expect_no_more(before)
            cluster.links.heal()
        expect("some puts succeeded", None in results)
        cluster.check_equal()


def fall_behind(cluster, member, megabytes):
    """Stops the member, and writes until the log no longer has what it needs."""
    member.stop()
    leader = cluster.wait_leader()
    with leader.client() as client:
        for i in range(megabytes):
            client.put(f"large{i}", os.urandom(MB))
        index = leader.status().raftIndex

        def is_compacted():
            client.put("small")
            return leader.raft_log_start() > index
        until("the leader compacts its log", is_compacted)


def change_rule(action, caller, callee):
    subprocess.run(["ip", "-n", caller.host.name, "rule", action, "to", callee.host.ip, "ipproto", "tcp",
                    "dport", callee.peer_url.rpartition(":")[2], "blackhole"], check=True)


@contextlib.contextmanager
def cannot_call(caller, callee):
    """Cuts the connections that one member dials to another, but not those in the other direction."""
    change_rule("add", caller, callee)
    yield
    change_rule("delete", caller, callee)


@options(network=True, timeout_s=400)
def test_snapshot_outlives_lost_acknowledgements():
    """The leader's own connections stay up, so only the follower knows of the loss."""
    with Cluster(3, flags=SNAPSHOT_FLAGS) as cluster:
        cluster.start()
        leader, follower = cluster.wait_leader(), cluster.followers()[0]
        fall_behind(cluster, follower, 12)
        cluster.links.limit(20, follower)
        follower.launch()
        until("the transfer begins", lambda: "receiving the keyspace" in follower.log())
        seen = follower.log_mark()
        with cannot_call(follower, leader):
            follower.wait_log("lost the connection", seen)
        until("the snapshot arrives", lambda: "has the keyspace at index" in leader.log(), timeout_s=90)
        follower.wait_log_exactly("receiving the keyspace")
        cluster.check_equal()


def test_returning_member_follows_a_leader_that_it_does_not_know():
    """The slow disk delays the member table, so that the leader's HELLO comes first."""
    with Cluster(3, flags=["--strict-reconfig-check=false"], disks=True) as cluster:
        cluster.start()
        away = cluster.followers()[0]
        away.stop()
        added = cluster.add_member()
        added.start()
        cluster.move_leader(added)
        away.disk.slow(0.3)
        away.start()
        expect("the leader", cluster.wait_leader(), added)


@options(network=True)
def test_distant_members():
    """With the settings that docs/sizing.md asks for. A TLS connection takes three round trips."""
    with Cluster(3, flags=["--heartbeat-interval", "600", "--election-timeout", "6000"], tls=True) as cluster:
        cluster.links.delay(0.6)
        cluster.start()
        before = troubles(cluster)
        for member in cluster.members:
            with member.client() as client:
                client.put(member.name, "value", timeout=30)
        cluster.check_equal()
        expect_no_more(before)


def test_returning_member_follows_a_leader_that_has_moved():
    """Only the leader can send it the `member update` that has the leader's address."""
    with Cluster(3) as cluster:
        cluster.start()
        away, moved = cluster.followers()
        away.stop()
        moved.peer_port = free_port()
        moved.peer_url = f"http://127.0.0.1:{moved.peer_port}"
        with cluster.wait_leader().client() as client:
            client.call("Cluster/MemberUpdate", msg((1, moved.id), (2, moved.peer_url)))
        moved.stop()
        moved.start()
        cluster.move_leader(moved)
        away.start()
        expect("the leader", cluster.wait_leader(), moved)


@options(not_on_etcd="etcd has no raftd")
def test_hang_counts_as_one_round_trip():
    with Cluster(3) as cluster:
        leader, hung = cluster.start().wait_leader(), cluster.followers()[0]

        def count(bound):
            return leader.metric(f'etcd_network_peer_round_trip_time_seconds_bucket{{To="{hung.id:x}",le="{bound}"}}')
        until("a round trip", lambda: count("3.2768"))
        paused = hung.pause(["raftd"])
        throughout("several pings wait for longer than the last bucket", lambda: leader.state_name() != "failed", 10)
        quick = until("the round trips so far", lambda: count("3.2768"))
        hung.resume(paused)
        until("a later ping returns", lambda: count("3.2768") > quick + 2)
        throughout("at most one round trip is long", lambda: count("+Inf") - count("3.2768") <= 1, 0.1)


ADOPTED = "takes part over connections that it makes itself"


def block_peer_port(cluster, member):
    for other in cluster.members:
        if other is not member:
            change_rule("add", other, member)


def writes(member):
    with member.client() as client:
        return error_of(client.put, "through", member.name, timeout=2) is None


@options(network=True, not_on_etcd="etcd sends snapshots only over connections that the leader dials")
def test_port_blocked_at_a_restart():
    """The member takes part over the connections that it dials."""
    with Cluster(3, SNAPSHOT_FLAGS, tls=True) as cluster:
        leader, blocked = cluster.start().wait_leader(), cluster.followers()[0]
        fall_behind(cluster, blocked, 1)
        block_peer_port(cluster, blocked)
        blocked.start()
        until("a write through it", lambda: writes(blocked))
        blocked.wait_metric("conclave_raftd_snapshots_received_total", 1)
        cluster.move_leader(blocked)
        until("a write while it leads", lambda: writes(leader))
        cluster.check_equal()


@options(network=True, not_on_etcd="it reads the log")
def test_port_blocked_while_running():
    with Cluster(3) as cluster:
        leader, (blocked, third) = cluster.start().wait_leader(), cluster.followers()
        block_peer_port(cluster, blocked)
        leader.wait_log(ADOPTED)
        third.stop()
        until("a write that needs its vote", lambda: writes(blocked))


@options(network=True, not_on_etcd="etcd lets a copy vote")
def test_copy_on_another_host_takes_no_part():
    with Cluster(3) as cluster:
        leader, original = cluster.start().wait_leader(), cluster.followers()[0]
        original.stop()
        copy = Member(cluster, "copy")
        cluster.others.append(copy)
        shutil.copytree(original.data_dir, copy.data_dir)
        copy.own_way = [*cluster.way(), "--listen-peer-urls", f"http://{copy.host.ip}:{original.peer_port}"]
        copy.launch()
        copy.wait_log("connected to member")
        throughout("the copy is not used", lambda: ADOPTED not in leader.log() and not writes(copy), 3)


@options(network=True, cases=["leader", "follower", "leader-tls"], not_on_etcd="it keeps the size of its segments")
def test_link_that_loses_large_packets(case: str) -> None:
    with Cluster(3, tls=case.endswith("tls")).start() as cluster:
        sick = cluster.followers()[0] if case == "follower" else cluster.wait_leader()
        with cluster.links.losing_above(1200, sick):
            for member in cluster.members:
                with member.client() as client:
                    until(f"a large put at {member}", lambda: error_of(client.put, "large", bytes(5000)) is None, 90, pause_s=0.5)
            sick.wait_log("Check the MTU")
            cluster.check_equal()
