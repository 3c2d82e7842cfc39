"""What clients and probes see of a member in each state."""

import json
import re
import subprocess
import threading
from concurrent.futures import ThreadPoolExecutor

from tests.lib import Cluster, error_of, expect, options, pb, throughout, until
from tests.lib.wire.protobuf import msg


def make_repair_wait(cluster):
    """Returns a member that has lost its WAL and cannot reach the others."""
    member = cluster.followers()[0]
    member.stop()
    member.lose_wal()
    cluster.links.cut(member)
    member.launch()
    member.wait_state("repairing-wal")
    return member


def ctl(cluster, members, *words):
    program = cluster.target.program + "ctl"
    done = subprocess.run([program, "--command-timeout=30s", "--endpoints", ",".join(m.address for m in members), *words],
                          capture_output=True, text=True, timeout=60, check=False)
    expect(f"conclavectl {words}: {done.stderr}", done.returncode, 0)
    return done.stdout


@options(network=True)
def test_clients_avoid_a_member_under_repair():
    with Cluster(3) as cluster:
        cluster.start()
        member = make_repair_wait(cluster)
        with cluster.client() as client:
            # Long enough for the connection to become ready, and to be turned away.
            throughout("puts succeed", lambda: error_of(client.put, "key", "value") is None, 3)
        for i in range(6):
            ctl(cluster, cluster.members[i % 3:] + cluster.members[:i % 3], "put", "key", "value")
        for i in range(3):
            done = subprocess.run(["etcdctl", "--endpoints", ",".join(m.address for m in cluster.members), "put", "k", "v"],
                                  capture_output=True, text=True, timeout=60, check=False, env={"ETCDCTL_API": "3", "PATH": "/usr/bin"})
            expect(f"etcdctl put {i}: {done.stderr}", done.returncode, 0)
        throughout("its state stays", lambda: member.state_name() == "repairing-wal", 0.1)


@options(network=True)
def test_json_keep_alive_does_not_wait_under_repair():
    with Cluster(3) as cluster:
        member = make_repair_wait(cluster.start())
        until("a refusal comes before the end of a wait for a leader, which takes 5 s",
              lambda: "no leader" in member.http("/v3/lease/keepalive", '{"ID": 7}', 4)[1])


@options(network=True)
def test_probes_respond_under_repair():
    with Cluster(3) as cluster:
        cluster.start()
        member = make_repair_wait(cluster)
        status = member.status()
        expect("the member of the gRPC status", status.header.member_id, member.id)
        errors = json.loads(member.http("/v3/maintenance/status", "{}")[1])["errors"]
        expect(f"the status names the state: {errors}", any("repairing-wal" in e for e in errors))
        code, text = member.http("/health")
        expect("/health", (code, json.loads(text)["reason"][:7]), (503, "REPAIR:"))


@options(network=True)
def test_call_to_the_only_endpoint_waits():
    with Cluster(3) as cluster:
        cluster.start()
        member = make_repair_wait(cluster)
        errors = []
        with cluster.client(member, connect_timeout_s=60) as client:
            put = threading.Thread(target=lambda: errors.append(error_of(client.put, "key", "value", timeout=60)))
            put.start()
            throughout("the put waits", lambda: not errors, 3)
            cluster.end_faults()
            put.join()
        expect("the error of the put", errors, [None])


@options(network=True)
def test_cut_off_member_serves_what_it_has():
    with Cluster(3) as cluster:
        cluster.start()
        member = cluster.followers()[0]
        with member.client() as client:
            client.put("key", "value")
            cluster.links.cut(member)
            member.wait_state("no-quorum", "cut-off")
            expect("a serializable read", client.get("key", serializable=True)[0].value, b"value")
        expect("/health", member.http("/health"), (503, '{"health":"false","reason":"RAFT NO LEADER"}\n'))
        expect("/livez", member.http("/livez")[0], 200)
        cluster.heal()
        member.wait_state("serving")


@options(cases=("raftd", "stored"))
def test_probes_respond_while_paused(daemon):
    """A third of this election timeout, after which a daemon counts as silent, is longer than a probe waits."""
    with Cluster(3, ["--election-timeout=4000"]) as cluster:
        cluster.start()
        member = cluster.followers()[0]
        until("the member is healthy", lambda: member.http("/health")[0] == 200)  # A response just now must not count.
        paused = member.pause([daemon])
        try:
            # The request timeout of 13 s would exceed these.
            expect("/health", member.http("/health", timeout_s=5)[0], 503)
            expect("/metrics", member.http("/metrics", timeout_s=5)[0], 200)
            code, text = member.http("/v3/maintenance/status", "{}", timeout_s=5)
            expect(f"the status says what it lacks: {text}", (code, len(json.loads(text)["errors"])), (200, 1))
        finally:
            member.resume(paused)
        member.wait_state("serving")


def test_member_with_a_hung_disk_lags():
    with Cluster(3, disks=True) as cluster:
        cluster.start()
        leader, member = cluster.wait_leader(), cluster.followers()[0]
        member.disk.hang()
        with leader.client() as client:
            client.put("key", "value")
        member.wait_state("hung")
        until("the cluster's status calls it stalled", lambda: re.search(r'"state": ?"stalled"', leader.http("/conclave/status")[1]))
        code, text = member.http("/v3/watch", '{"create_request": {"key": "a2V5"}}', timeout_s=30)
        expect(f"a new watch over JSON ends: {text}", code != 0 and "server stopped" in text)
        with cluster.client() as client:
            throughout("puts succeed", lambda: error_of(client.put, "key", "value") is None, 2)
        with cluster.client() as client:
            throughout("reads succeed", lambda: error_of(client.get, "key") is None, 2)
        with member.client() as client:
            expect("a linearizable read fails", error_of(client.get, "key") is not None)
            expect("a serializable read", error_of(client.get, "key", serializable=True, timeout=15), None)
        cluster.heal()
        member.wait_state("serving")


@options(cases=("disk", "stored"))
def test_watch_and_lock_waiter_leave_a_hung_member(part):
    """The waiter would block the lock for all clients. Keep-alives do not need the member's disk, and continue."""
    with Cluster(3, ["--child-watchdog-timeout=10m"], disks=True) as cluster:
        cluster.start()
        leader, member = cluster.wait_leader(), cluster.followers()[0]
        with leader.client() as other, member.client() as client, ThreadPoolExecutor(1) as pool:
            def lock(who, lease):
                return who.call("/v3lockpb.Lock/Lock", msg((1, "lock"), (2, lease)), timeout=60)

            renewal = pb.LeaseKeepAliveRequest(ID=other.grant(600))
            lock(other, other.grant(600))
            waiter = pool.submit(error_of, lock, client, renewal.ID)
            until("the waiter watches the holder", lambda: member.metric("etcd_debugging_mvcc_watcher_total") == 1)
            with (client.stream("Watch/Watch", pb.WatchResponse, 60) as watch,
                  client.stream("Lease/LeaseKeepAlive", pb.LeaseKeepAliveResponse, 60) as renewals):
                watch.send(pb.WatchRequest(create_request=pb.WatchCreateRequest(key=b"quiet")))
                expect("the watch is created", next(watch).created)
                renewals.send(renewal)
                expect("the TTL", next(renewals).TTL, 600)
                paused = member.pause(["stored"]) if part == "stored" else []
                if part == "disk":
                    member.disk.hang()
                other.put("key", "value")
                expect("the end of the watch", error_of(next, watch), "etcdserver: server stopped")
                expect("the end of the wait", waiter.result(), "etcdserver: server stopped")
                if part == "disk":
                    renewals.send(renewal)
                    expect("the TTL afterwards", next(renewals).TTL, 600)
            member.resume(paused)
            cluster.heal()
            member.wait_state("serving")


@options(cases=("idle", "busy"))
def test_removal_does_not_rely_on_a_disk_that_has_just_hung(load):
    """A busy follower is always a little behind, which does not make it an unhealthy one."""
    with Cluster(3, disks=True) as cluster:
        cluster.start()
        leader, (hung, healthy) = cluster.wait_leader(), cluster.followers()
        cluster.remove_member(cluster.add_member(learner=True))  # Now all have been connected for long enough.
        hung.disk.hang()
        healthy.disk.slow(0.01)
        with leader.client() as client, ThreadPoolExecutor(9) as pool:
            client.put("key", "value")
            removal = None

            def write():
                while removal is None or not removal.done():
                    client.put("key", "value")

            writers = [pool.submit(write) for _ in range(8 if load == "busy" else 0)]
            removal = pool.submit(error_of, client.call, "Cluster/MemberRemove", msg((1, healthy.id)))
            expect("the removal fails", removal.result() is not None)
            for writer in writers:
                writer.result()
            client.put("key", "value")
        cluster.end_faults()


def test_removal_does_not_rely_on_the_leaders_own_hung_disk():
    """The log is idle, so the leader has not noticed, and the other two could commit the removal."""
    with Cluster(3, disks=True) as cluster:
        cluster.start()
        cluster.remove_member(cluster.add_member(learner=True))
        leader, (subject, other) = cluster.wait_leader(), cluster.followers()
        leader.disk.hang()
        with other.client() as client:
            expect("the removal fails", error_of(client.call, "Cluster/MemberRemove", msg((1, subject.id))) is not None)
            until("a put succeeds", lambda: error_of(client.put, "key", "value") is None)
        cluster.end_faults()


@options(network=True, cases=("removal", "removal-of-a-sick-one", "promotion"))
def test_change_does_not_rely_on_a_member_that_was_just_cut_off(change):
    """The log is idle, so the member has all of it, and its silence does not show yet."""
    with Cluster(1 if change == "promotion" else 3) as cluster:
        leader = cluster.start().wait_leader()
        learner = cluster.add_member(learner=True)
        if change != "promotion":
            cluster.remove_member(learner)  # Now all have been connected for long enough.
            lost, subject = cluster.followers()
        else:
            learner.launch()
            learner.wait_state("learner")
            lost = subject = learner
        paused = subject.pause(["stored"]) if change == "removal-of-a-sick-one" else []
        with leader.client() as client:
            revision = client.put("key", "value").header.revision
            if paused:
                subject.wait_state("stalled", "lagging", "hung")
            until("it has the whole log", lambda: lost.status().header.revision == revision)
            cluster.links.cut(lost)
            method = "Cluster/MemberPromote" if change == "promotion" else "Cluster/MemberRemove"
            expect("the change fails", error_of(client.call, method, msg((1, subject.id))) is not None)
            client.put("key", "value")
        subject.resume(paused)
        cluster.end_faults()


@options(network=True)
def test_distant_learner_of_a_short_log_is_promoted_at_once():
    with Cluster(1) as cluster:
        leader, learner = cluster.start().wait_leader(), cluster.add_member(learner=True)
        learner.launch()
        learner.wait_state("learner")
        until("it has the whole log", lambda: learner.status().raftIndex == leader.status().raftIndex)
        cluster.links.delay(0.3, learner)
        with leader.client() as client:
            expect("the error", error_of(client.call, "Cluster/MemberPromote", msg((1, learner.id))), None)


def test_writes_pass_a_membership_change_that_waits():
    """With an election timeout of 4 s, the change waits for seconds before the hung member is known to lag."""
    with Cluster(3, ["--election-timeout=4000"], disks=True) as cluster:
        cluster.start()
        leader, (hung, healthy) = cluster.wait_leader(), cluster.followers()
        cluster.remove_member(cluster.add_member(learner=True))
        hung.disk.hang()
        with leader.client() as client, ThreadPoolExecutor(1) as pool:
            client.put("key", "value")
            removal = pool.submit(error_of, client.call, "Cluster/MemberRemove", msg((1, healthy.id)))
            leader.wait_metric("etcd_server_proposals_pending", 1)
            for _ in range(3):
                client.put("key", "value")
            expect("the change still waits", not removal.done())
            expect("the removal fails", removal.result() is not None)
        cluster.end_faults()


@options(network=True, cases=("cut", "raftd", "stored"))
def test_keep_alive_stream_leaves_a_member(trouble):
    """With an election timeout of 4 s, the stream is due to end after 6 s, and its request to time out after 13 s."""
    with Cluster(3, ["--election-timeout=4000"]) as cluster:
        cluster.start()
        member = cluster.followers()[0]
        with member.client() as client:
            request = pb.LeaseKeepAliveRequest(ID=client.grant(60))
            with client.stream("Lease/LeaseKeepAlive", pb.LeaseKeepAliveResponse, 11) as stream:
                stream.send(request)
                expect("the TTL", next(stream).TTL, 60)
                paused = [] if trouble == "cut" else member.pause([trouble])
                if trouble == "cut":
                    cluster.links.cut(member)
                try:
                    stream.send(request)
                    expect("the end of the stream", error_of(next, stream), "etcdserver: request timed out")
                finally:
                    member.resume(paused)
        cluster.end_faults()


def test_keep_alive_does_not_wait_for_its_token_at_a_hung_stored():
    """With an election timeout of 4 s, a stream that waited would fail after 13 s, which is later than its deadline."""
    with Cluster(3, ["--election-timeout=4000", "--child-watchdog-timeout=10m", "--bcrypt-cost=4"]) as cluster:
        cluster.start()
        cluster.enable_auth()
        member = cluster.followers()[0]
        with member.client() as client:
            lease = client.grant(600)
            client.log_in()  # gatewayd has to ask stored about the new token.
            paused = member.pause(["stored"])
            expect("the keep-alive", error_of(client.keep_alive, lease, timeout=11), "etcdserver: request timed out")
            member.resume(paused)
            member.wait_state("serving")
            expect("the TTL afterwards", client.keep_alive(lease), 600)
