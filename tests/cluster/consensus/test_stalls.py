"""A member whose stored makes no progress does not lead, and stalls that all share cause no election."""

import contextlib
import os
import signal

import grpc
from etcd3.etcdrpc import rpc_pb2 as pb
from etcd3.etcdrpc import rpc_pb2_grpc as stubs

from tests.lib import Failure, hold, options, until
from tests.lib.harness import Cluster
from tests.lib.tracing import injecting

# The supervisor must not end a stall by restarting stored.
FLAGS = ["--child-watchdog-timeout", "10m"]


@contextlib.contextmanager
def paused(*members):
    """All at once: a leader that is paused a moment before the others hands over."""
    pids = [until(f"{member.name} has a stored", lambda member=member: member.pid("stored")) for member in members]
    for pid in pids:
        os.kill(pid, signal.SIGSTOP)
    try:
        yield pids
    finally:
        members[0].resume(pids)


def split(cluster):
    leader = cluster.wait_leader()
    return leader, *(m for m in cluster.members if m is not leader)


def status_of(member):
    return until(f"{member.name} gives its status", member.status)


def keep_alive(client, lease):
    """The TTL of one keep-alive, or None if there was no response."""
    try:
        request = iter([pb.LeaseKeepAliveRequest(ID=lease)])
        return next(stubs.LeaseStub(client.channel).LeaseKeepAlive(request, timeout=1)).TTL
    except grpc.RpcError:
        return None


def wait_until_leads(member):
    until(f"{member.name} leads", lambda: member.cluster.leader([member]) is member)


@options(not_on_etcd="etcd has no stored")
def test_stall_of_an_idle_leader(target):
    """Only one of the three has a stored that runs, so it has to become the leader and stay it."""
    with Cluster(target, 3, FLAGS).start() as cluster:
        leader, stalled, healthy = split(cluster)
        term = status_of(leader).raftTerm
        with paused(stalled, leader):
            wait_until_leads(healthy)
            with healthy.client() as client:
                client.put("key", "value", timeout=30)
                if client.status().raftTerm != term + 1:
                    raise Failure("leadership did not go straight to the healthy member")
        cluster.check_equal()
        return "one election"


@options(not_on_etcd="etcd has no stored")
def test_stall_of_a_missing_stored(target):
    with Cluster(target, 3, FLAGS).start() as cluster:
        leader, *followers = split(cluster)
        supervisor = leader.pause(("supervisor",))
        leader.signal("stored", signal.SIGKILL)
        cluster.wait_leader(followers)
        leader.resume(supervisor)
        cluster.wait_healthy()
        leader.wait_log("stored is missing, handing leadership")
        return "a follower leads"


@options(not_on_etcd="etcd has no stored")
def test_stall_keeps_leases(target):
    with Cluster(target, 3, FLAGS).start() as cluster:
        leader, follower, _ = split(cluster)
        with follower.client() as client:
            leases = stubs.LeaseStub(client.channel)
            kept, dropped = (leases.LeaseGrant(pb.LeaseGrantRequest(TTL=ttl), timeout=30).ID for ttl in (8, 9))
            client.kv.Put(pb.PutRequest(key=b"dropped", lease=dropped), timeout=30)

            def other_has_expired():
                if keep_alive(client, kept) == 0:
                    raise Failure("the lease that was kept alive has expired")
                return client.get("dropped", serializable=True)[0] is None

            with paused(leader):
                until("the other lease expires", other_has_expired, pause_s=0.3)
            cluster.check_equal()
            until("the lease is still alive after the old leader has resumed", lambda: keep_alive(client, kept))
        return "the lease outlived its TTL"


def hanging_leveldb(member):
    """Blocks the file writes of every thread of stored but its loop."""
    pid = member.pid("stored")
    threads = [int(tid) for tid in os.listdir(f"/proc/{pid}/task") if int(tid) != pid]
    return injecting("write,fdatasync,fsync", "delay_enter=600s", threads)


@options(not_on_etcd="etcd has no stored")
def test_stall_of_leveldb(target):
    with Cluster(target, 3, FLAGS).start() as cluster:
        leader, follower, _ = split(cluster)
        leader_id = status_of(leader).leader
        with hanging_leveldb(leader), follower.client() as client:
            def handed_over():
                client.put("key", b"x" * (1 << 20), timeout=30)
                return "stored applies no entries, handing leadership" in leader.log()

            until("the leader notices that its engine's queue is full", handed_over)
            until("another leader", lambda: client.status(timeout=30).leader not in (0, leader_id))
        cluster.check_equal()
        return "the leader was replaced, and caught up later"


@options(not_on_etcd="etcd has no stored")
def test_stall_of_all_members(target):
    """Stands for an entry that takes long everywhere, and a little longer on the leader."""
    with Cluster(target, 3, FLAGS).start() as cluster:
        leader, *followers = split(cluster)
        term = status_of(leader).raftTerm
        with paused(*followers, leader) as pids:
            hold("the stall outlasts the election timeout", 3)
            leader.resume(pids[:2])
            followers[0].wait_healthy()
        cluster.wait_healthy()
        leader.expect_not_logged("handing leadership")
        if status_of(leader).raftTerm != term:
            raise Failure("a stall of all members has caused an election")
        return "no election"


@options(not_on_etcd="etcd has no stored")
def test_stall_without_a_successor_keeps_leases(target):
    """A keep-alive that waited for stored counts, although the TTL has passed meanwhile."""
    with Cluster(target, 3, FLAGS).start() as cluster:
        leader, *followers = split(cluster)
        with leader.client() as client:
            leases = stubs.LeaseStub(client.channel)
            dropped = leases.LeaseGrant(pb.LeaseGrantRequest(TTL=3), timeout=30).ID
            client.kv.Put(pb.PutRequest(key=b"dropped", lease=dropped), timeout=30)
            kept = leases.LeaseGrant(pb.LeaseGrantRequest(TTL=3), timeout=30).ID
            with paused(*followers, leader):
                responses = leases.LeaseKeepAlive(iter([pb.LeaseKeepAliveRequest(ID=kept)]), timeout=30)
                hold("the stall outlasts the TTL", 3.5)
            if next(responses).TTL == 0:
                raise Failure("the lease has expired while its keep-alive waited")
            until("the other lease expires", lambda: client.get("dropped")[0] is None)
        return "only the abandoned lease expired"


@options(not_on_etcd="etcd has no stored")
def test_stall_of_a_follower(target):
    """It is passed over when the leader is stopped, and when the leader dies."""
    with Cluster(target, 3, FLAGS).start() as cluster:
        leader, stalled, healthy = split(cluster)
        with paused(stalled):
            until("raftd notices the stall", lambda: "stored makes no progress" in stalled.log())
            for signum in signal.SIGTERM, signal.SIGKILL:
                leader.signal("supervisor", signum)
                leader.proc.wait()
                wait_until_leads(healthy)
                leader.start()
                leader, healthy = healthy, leader
            stalled.expect_not_logged("handing leadership")
        cluster.check_equal()
        return "it never led"
