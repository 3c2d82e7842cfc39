"""A new or repaired member catches up with one transfer, while clients keep writing."""

import contextlib
import functools
import glob
import os
import shutil
import subprocess
import threading

from tests.degradation.test_links import MB, SNAPSHOT_FLAGS, fall_behind
from tests.lib import Cluster, Skip, error_of, expect, options, pb, until

RECEIVING = "receiving the keyspace at index"
LIMIT = "conclave_raftd_catch_up_write_limit"
HELD = "conclave_raftd_wal_held_bytes"
NOT_ETCD = "etcd sends another snapshot"


@functools.cache
def log_only(size):
    """A transaction whose comparison fails, so it adds to the log but not to the keyspace."""
    return pb.TxnRequest(compare=[pb.Compare(key=b"absent", target="VERSION", result="EQUAL", version=1)],
                         success=[pb.RequestOp(request_put=pb.PutRequest(key=b"key", value=bytes(size)))]).SerializeToString()


def add_learner_behind(cluster, megabytes):
    """Returns a learner that has not started yet, and needs a snapshot of that size."""
    leader = cluster.wait_leader()
    with leader.client() as client:
        for i in range(megabytes):
            client.put(f"large{i}", os.urandom(MB))
        until("the leader compacts its log", lambda: client.put("small") and "compacted the Raft log" in leader.log())
    return cluster.add_member(learner=True)


def distance(leader, member):
    status = member.status()
    return leader.status().raftIndex - (status.raftIndex if status else 0)


@contextlib.contextmanager
def closed_loop(endpoint, request):
    """Keeps a few requests in flight, and yields the list of their errors, None for a success."""
    done, results = threading.Event(), []

    def run(client):
        while not done.is_set():
            results.append(error_of(client.call, "KV/Txn", request, timeout=30))

    with endpoint.client() as client:
        threads = [threading.Thread(target=run, args=(client,), daemon=True) for _ in range(4)]
        for thread in threads:
            thread.start()
        try:
            yield results
        finally:
            done.set()
            for thread in threads:
                thread.join()


@options(network=True, timeout_s=400, not_on_etcd=NOT_ETCD)
def test_gigabytes_are_written_during_the_transfer():
    with Cluster(1, [*SNAPSHOT_FLAGS, "--child-watchdog-timeout=10m"]) as cluster:
        if shutil.disk_usage(cluster.dir).free < 8000 * MB:
            raise Skip("it needs 8 GB of free disk space")
        leader = cluster.start().wait_leader()
        learner = add_learner_behind(cluster, 12)
        cluster.links.limit(20, learner)
        learner.launch()
        learner.wait_log(RECEIVING)
        paused = learner.pause(["stored"])
        cluster.links.heal()
        with leader.client() as client:
            for _ in range(1800):
                client.call("KV/Txn", log_only(1_500_000), timeout=60)
        learner.resume(paused)
        until("the learner has caught up", lambda: distance(leader, learner) == 0, 200)
        learner.wait_log_exactly(RECEIVING)
        learner.wait_state("learner")
        leader.wait_metric(HELD, 0)


@contextlib.contextmanager
def small_disk(member, megabytes):
    os.makedirs(member.data_dir, exist_ok=True)
    subprocess.run(["mount", "-t", "tmpfs", "-o", f"size={megabytes}m,mode=700", "tmpfs", member.data_dir], check=True)
    try:
        yield
    finally:
        subprocess.run(["umount", "--lazy", member.data_dir], check=True)


@contextlib.contextmanager
def learner_on_small_disk(cluster, megabytes):
    learner = cluster.add_member(learner=True)
    with small_disk(learner, megabytes):
        learner.launch()
        learner.wait_state("learner")
        yield learner


def outrun(leader, learner, grows=False):
    """Writes a gigabyte that the learner's stored does not get to see, and lets it catch up."""
    paused = learner.pause(["stored"])
    with leader.client() as client:
        for _ in range(700):
            client.call("KV/Txn", log_only(1_500_000), timeout=60)
        learner.wait_log("takes no entries until")
        if grows:  # The leader's keyspace then exceeds the learner's free space, for a while.
            for _ in range(400):
                client.put("history", bytes(1_500_000))
            client.call("KV/Compact", pb.CompactionRequest(revision=client.put("history").header.revision), timeout=60)
    learner.resume(paused)
    until("the learner has caught up", lambda: distance(leader, learner) == 0, 200)


@options(network=True, timeout_s=300, not_on_etcd=NOT_ETCD)
def test_held_log_does_not_fill_a_small_disk():
    with Cluster(1, [*SNAPSHOT_FLAGS, "--child-watchdog-timeout=10m"]) as cluster, small_disk(cluster.members[0], 250):
        leader = cluster.start().wait_leader()
        processes = leader.processes()
        learner = add_learner_behind(cluster, 12)
        cluster.links.limit(20, learner)
        learner.launch()
        learner.wait_log(RECEIVING)
        paused = learner.pause(["stored"])
        cluster.links.heal()
        with leader.client() as client:
            for _ in range(2000):
                client.call("KV/Txn", log_only(150_000), timeout=60)
        leader.wait_log("the disk has no room")
        learner.resume(paused)
        until("the learner has caught up", lambda: distance(leader, learner) == 0, 200)
        expect("the leader's processes", [p["pid"] for p in leader.processes()], [p["pid"] for p in processes])


@options(namespaces=True, timeout_s=300, not_on_etcd=NOT_ETCD)
def test_backlog_does_not_fill_the_members_own_disk():
    with Cluster(1, [*SNAPSHOT_FLAGS, "--child-watchdog-timeout=10m"]) as cluster:
        leader = cluster.start().wait_leader()
        with learner_on_small_disk(cluster, 900) as learner:
            processes = learner.processes()
            outrun(leader, learner)
            expect("its processes", [p["pid"] for p in learner.processes()], [p["pid"] for p in processes])


@options(namespaces=True, timeout_s=300, not_on_etcd=NOT_ETCD)
def test_backlog_leaves_room_for_the_copy_of_a_repair():
    with Cluster(1, [*SNAPSHOT_FLAGS, "--child-watchdog-timeout=10m"]) as cluster:
        leader = cluster.start().wait_leader()
        with learner_on_small_disk(cluster, 1400) as learner:
            with leader.client() as client:
                for i in range(700):
                    client.put(f"large{i}", os.urandom(MB))
            cluster.settle()
            learner.stop()
            for table in glob.glob(f"{learner.data_dir}/member/db/*.ldb"):
                os.remove(table)
            mark = learner.log_mark()
            learner.launch()
            learner.wait_log(RECEIVING, mark)
            outrun(leader, learner, grows=True)
            learner.wait_log_exactly(RECEIVING, since=mark)


@options(network=True, cases=("snapshot", "repair"), not_on_etcd=NOT_ETCD)
def test_transfer_outlives_a_broken_connection(case):
    with Cluster(3, SNAPSHOT_FLAGS) as cluster:
        member = cluster.start().followers()[0]
        if case == "snapshot":
            fall_behind(cluster, member, 20)
        else:
            with member.client() as client:
                for i in range(20):
                    client.put(f"large{i}", os.urandom(MB))
            cluster.settle()
            member.stop()
            with open(f"{member.data_dir}/member/db/CURRENT", "w", encoding="ascii") as f:
                f.write("rubbish")
        cluster.links.limit(20, member)
        others = [m for m in cluster.members if m is not member]
        sent = f'etcd_network_peer_sent_bytes_total{{To="{member.id:x}"}}'
        before = {m: m.metric_mark(sent) for m in others}
        member.launch()
        until("more than a window has been sent", lambda: any(m.metric(sent) > before[m] + 6 * MB for m in others))
        marks = {m: m.log_mark() for m in cluster.members}
        cluster.links.cut(member)
        for m, mark in marks.items():
            m.wait_log("lost the connection", mark)
        cluster.heal()
        member.wait_log_exactly(RECEIVING)
        cluster.check_equal()


@options(network=True, timeout_s=300, not_on_etcd=NOT_ETCD)
def test_clients_wait_for_a_member_that_does_not_gain():
    """The proxy's link sets the clients' rate, and the learner's link is a little slower."""
    with Cluster(1, SNAPSHOT_FLAGS) as cluster:
        leader = cluster.start().wait_leader()
        proxy = cluster.add_proxy()
        learner = add_learner_behind(cluster, 5)
        cluster.links.limit(20, proxy)
        cluster.links.limit(18, learner)
        with closed_loop(proxy, log_only(50_000)) as results, leader.client() as client:
            learner.launch()
            until("the limit begins, or the learner is close",
                  lambda: leader.metric(LIMIT) or distance(leader, learner) < 50, 60)
            client.grant(60)
            until("the learner is a second behind", lambda: distance(leader, learner) < 50, 120)
            leader.wait_metric(LIMIT, 0)
        expect("the errors of clients", set(results), {None})
        learner.wait_log_exactly(RECEIVING)
        return "with a limit" if "limiting client writes" in until("the leader has a log", leader.log) else "without a limit"
