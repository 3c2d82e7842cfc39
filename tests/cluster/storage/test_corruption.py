"""Members whose keyspace holds something else than the others', and those that are no such thing."""

import glob
import os
import pathlib
import re
import shutil
import threading

import grpc
from etcd3.etcdrpc import rpc_pb2 as pb
from etcd3.etcdrpc import rpc_pb2_grpc as stubs

from tests import lib
from tests.cluster.shared.damage import KEYS, damage, flip, put_keys
from tests.cluster.shared.divergence import change_on_disk, make_chains_differ, refuses_reads
from tests.cluster.shared.logins import ctl as conclavectl
from tests.cluster.shared.membership import add_member, ctl, ids
from tests.cluster.shared.v2 import Keys, User
from tests.cluster.shared.workload import finish
from tests.lib import Failure, Skip, expect, options, until
from tests.lib.harness import Client, Cluster
from tests.lib.load import Load
from tests.lib.wire.protobuf import msg

CHECKED = re.compile(r"compared what (\d) of \d members hold as of entry \d+: (\d) differ")
FLAGS = ["--experimental-corrupt-check-time", "1s"]


def comparisons(cluster, marks=None):
    """How many members were compared each time, and how many of them differed."""
    return [(int(n), int(odd)) for m in cluster.members for n, odd in CHECKED.findall(m.log(marks[m] if marks else 0))]


def wait_comparisons(cluster, n, of):
    """n more, in each of which so many members took part."""
    marks = {m: m.log_mark() for m in cluster.members}
    until(lambda: f"{n} more comparisons of {of} members: {comparisons(cluster)}",
          lambda: comparisons(cluster, marks).count((of, 0)) >= n)


def changed_value_is_found(target, write, read, finding):
    """One value is another one on the disk of one member."""
    if target.is_etcd:
        raise Skip("about LevelDB")
    with Cluster(target, 3, FLAGS).start() as cluster:
        victim = cluster.pick("follower")
        write(victim)
        wait_comparisons(cluster, 1, 3)
        victim.stop()
        change_on_disk(victim, b"the right value", b"the wrong value")
        victim.launch()
        until("the repair", lambda: "repair 1 of this member is complete" in victim.log())
        victim.wait_log(finding)
        victim.wait_healthy()
        wait_comparisons(cluster, 1, 3)
        until("no alarm is left", lambda: not ctl(victim, "alarm", "list"))
        if read(victim) != "the right value":
            raise Failure("the wrong value is still served")
        write(victim)
        cluster.stop()
        return f"{len(comparisons(cluster))} comparisons"


def test_corruption_found(target):
    def write(member):
        with member.client() as c:
            c.put("key", "the right value")
            c.put("other", "value")

    return changed_value_is_found(target, write, lambda m: m.contents()[0][0][1].decode(), DAMAGED)


@options(not_on_etcd="about LevelDB")
def test_corruption_undecided(target):
    """Of two members that differ, neither can be shown to be wrong: both keep their data."""
    with Cluster(target, 2, FLAGS).start() as cluster:
        victim, other = cluster.members
        Keys(victim).do("PUT", "/key", {"value": "the right value"})
        victim.stop()
        change_on_disk(victim, b"the right value", b"the wrong value")
        victim.launch()
        until("three comparisons", lambda: comparisons(cluster).count((2, 2)) >= 3)
        said = ctl(other, "alarm", "list")
        for member in cluster.members:
            member.expect_not_logged("repair")
        if said.count("alarm:CORRUPT") != 2:
            raise Failure(f"{said}\n{victim.log_tail()}")
        cluster.stop(settle=False)
        return "two alarms and no repair"


def disarm_all(client) -> None:
    for alarm in client.call("Maintenance/Alarm", pb.AlarmRequest(), pb.AlarmResponse).alarms:
        client.call("Maintenance/Alarm", pb.AlarmRequest(action=2, memberID=alarm.memberID, alarm=alarm.alarm))


@options(cases=["majority", "removal"], not_on_etcd="about LevelDB")
def test_undecided_contents_are_not_served(remedy: str) -> None:
    """The chains stay equal, and after the restart no periodic check would find the difference again."""
    with lib.Cluster(3 if remedy == "majority" else 2, [*FLAGS, "--bcrypt-cost=4"]).start() as cluster:
        right, odd, *absent = cluster.members
        Keys(odd).do("PUT", "/key", {"value": "the right value"})
        if remedy == "removal":  # The operator then has to log in at a member that refuses reads.
            cluster.enable_auth()
        for member in *absent, odd:
            member.stop()
        change_on_disk(odd, b"the right value", b"the wrong value")
        odd.launch()
        until("both refuse reads", lambda: refuses_reads(right) and refuses_reads(odd), 60, pause_s=0.5)
        for member in cluster.members:
            member.flags = ["--experimental-corrupt-check-time", "0s"]
        for member in right, odd:
            member.crash()
            member.launch()
            expect(f"{member} refuses its first read after a restart", refuses_reads(member))
        odd.wait_state("disputed")
        with right.client() as client:
            disarm_all(client)
            error = lib.error_of(client.call, "KV/Compact", pb.CompactionRequest(revision=1), pb.CompactionResponse)
            lib.expect_in("corrupt cluster", error or "a compaction of the disputed history")
        if remedy == "majority":
            absent[0].launch()
            until("the repair", lambda: "repair 1 of this member is complete" in odd.log(), 60)
        else:
            cluster.remove_member(odd)
        for member in cluster.members:
            until(f"{member} serves", lambda m=member: not refuses_reads(m), 60, pause_s=0.5)
            expect("its value", User(*cluster.user or [None]).ask(member, "GET", "keys/key"), (200, "the right value"))
            expect("its mark", os.path.exists(f"{member.data_dir}/member/differs"), False)
        with right.client() as client:
            disarm_all(client)
            client.put("any")


@options(network=True, not_on_etcd="about LevelDB")
def test_member_that_differs_from_a_healthy_one_gets_no_clients() -> None:
    """It reaches only one of the two others, so it sees no majority that would repair it."""
    with lib.Cluster(3, FLAGS).start() as cluster:
        leader, odd, unreachable = cluster.members
        cluster.move_leader(leader)
        proxy = cluster.add_proxy()
        Keys(odd).do("PUT", "/key", {"value": "the right value"})
        odd.stop()
        change_on_disk(odd, b"the right value", b"the wrong value")
        cluster.links.cut(odd, unreachable)
        odd.launch()
        until("it differs", lambda: odd.state_name() == "differing", 60)
        until("the proxy has left it", lambda: odd.client_url not in proxy.http("/v2/config/local/proxy")[1])
        with proxy.client() as client:
            for _ in range(12):
                client.get("any")
        expect("whether a client with only that member is refused", refuses_reads(odd), True)
        ctl(odd, "endpoint", "hashkv")
        ctl(odd, "snapshot", "save", f"{cluster.dir}/odd.db")
        findings = conclavectl(leader, "doctor", "--sample=0")[1]
        lib.expect_in("repairing: its data differs", findings)
        lib.expect_in("voters: 3 of 3 available", findings)
        cluster.links.reconnect()
        until("the repair", lambda: "repair 1 of this member is complete" in odd.log(), 60)
        odd.wait_state("serving")


@options(network=True, not_on_etcd="about LevelDB")
def test_learner_that_differs_is_not_promoted() -> None:
    """It reaches only the leader, so it cannot tell that it is the one that is wrong."""
    with lib.Cluster(3).start() as cluster:
        leader, *followers = cluster.members
        cluster.move_leader(leader)
        learner = cluster.add_member(learner=True)
        cluster.links.cut(learner, followers)
        learner.launch()
        make_chains_differ(leader, learner)
        with leader.client() as client:
            lib.throughout("the promotion is refused", lambda: lib.error_of(client.call, "Cluster/MemberPromote", msg((1, learner.id))), 7, 0.5)
        cluster.links.reconnect()
        until("the repair", lambda: "repair 1 of this member is complete" in learner.log(), 60)
        cluster.promote(learner)


@options(not_on_etcd="about LevelDB")
def test_promoted_learner_ends_a_dispute() -> None:
    with lib.Cluster(2).start() as cluster:
        right, odd = cluster.members
        learner = cluster.add_member(learner=True)
        learner.launch()
        learner.wait_state("learner")
        make_chains_differ(right, odd)
        until("both refuse reads", lambda: refuses_reads(right) and refuses_reads(odd), 60, pause_s=0.5)
        cluster.move_leader(right)
        cluster.promote(learner)
        odd.wait_log("repair 1 of this member is complete")
        for member in cluster.members:
            until(f"{member} serves", lambda m=member: not refuses_reads(m), 60, pause_s=0.5)


def test_corruption_found_v2(target):
    def write(member):
        Keys(member).do("PUT", "/dir/key", {"value": "the right value"})
        Keys(member).do("PUT", "/other", {"value": "value"})

    return changed_value_is_found(
        target, write, lambda m: Keys(m).do("GET", "/dir/key")[1]["node"]["value"],
        "its contents differ from those of the majority")


def change_tree(member, n):
    """Every kind of write of API 2 that leaves something behind."""
    keys = Keys(member)
    for method, path, form in (
            ("PUT", f"/a/{n}", {"value": "1"}), ("PUT", f"/a/{n}", {"value": "2", "ttl": 600}),
            ("PUT", f"/a/{n}", {"ttl": 700, "refresh": "true", "prevExist": "true"}),
            ("POST", "/queue", {"value": str(n)}), ("PUT", f"/short{n}", {"dir": "true", "ttl": 1}),
            ("PUT", f"/short{n}/key", {"value": "x"}), ("PUT", f"/b/{n}/c", {"value": "x"}),
            ("DELETE", f"/b/{n}?recursive=true", None)):
        status, answer = keys.do(method, path, form)
        if status >= 300:
            raise Failure(f"{method} {path}: {answer}")


@options(not_on_etcd="about comparisons of ours", timeout_s=400)
def test_corruption_none(target):
    """Compactions, restarts, a learner and load are no corruption."""
    with Cluster(target, 3, FLAGS).start() as cluster:
        first, restarted = cluster.pick("leader"), cluster.pick("follower")
        with Load(cluster.members) as load, first.client() as c:
            def compact(physical):
                revision = c.get("none")[1]
                c.kv.Compact(pb.CompactionRequest(revision=revision, physical=physical), timeout=20)

            load.press(first)
            wait_comparisons(cluster, 1, 3)
            for i in range(3):
                compact(i == 1)
                change_tree(first, i)
                restarted.kill("stored" if i == 0 else "raftd" if i == 1 else "supervisor")
                compact(False)
                restarted.wait_healthy()
                wait_comparisons(cluster, 1, 3)
            late = add_member(cluster, first, "late", "--learner")
            late.launch()
            wait_comparisons(cluster, 2, 4)
            expect("the alarms", ctl(first, "alarm", "list"), "")
            for member in cluster.members:
                member.expect_not_logged(re.compile(r"compared what .*: [1-9] differ"))
            ctl(first, "member", "remove", ids(first)["late"])
            until("it ends", lambda: late.proc.poll() is not None)
            cluster.members.remove(late)
            return f"{finish(cluster, load)}, {len(comparisons(cluster))} comparisons"


DAMAGED = "the keyspace is damaged on the disk"


def wait_told(member):
    """A single member exits with a status that keeps systemd from restarting it."""
    until("the member exits", lambda: member.proc.poll() is not None)
    said = member.log()
    if member.proc.returncode != 65 or DAMAGED not in said or "conclave restore" not in said:
        raise Failure(f"status {member.proc.returncode}: {said[-1500:]}")


def cut(path):
    os.truncate(path, os.path.getsize(path) // 2)


def other_id(path):
    """The keyspace of another member."""
    with open(path, "r+", encoding="ascii") as f:
        text = f.read().replace("member=", "member=1", 1)
        f.seek(0)
        f.write(re.sub("member=(.{16}).*", r"member=\1", text).splitlines(True)[0])
        f.truncate()  # as an older release wrote it, without the checksum


AT_START = [
    ("db/CURRENT", cut, "the keyspace is damaged on the disk", "conclave restore"),
    ("db/MANIFEST-*", flip, "the keyspace is damaged on the disk", "conclave restore"),
    ("db/MANIFEST-*", os.remove, "the keyspace is damaged on the disk", "conclave restore"),
    ("db/*.ldb", cut, "the keyspace is damaged on the disk", "conclave restore"),
    ("db/*.ldb", os.remove, "the keyspace is damaged on the disk", "conclave restore"),
    ("db.id", other_id, "the keyspace in ", "have to be of one member"),
    ("wal/*.wal", flip, "the log is damaged", "conclave restore"),
    ("wal/*.wal", os.remove, "its log is gone", "--force-new-cluster"),
]


@options(not_on_etcd="about files of ours")
def test_damaged_at_start(target):
    """No restart mends what cannot be read: the member ends, and says what does."""
    with Cluster(target, 1).start() as cluster:
        member = cluster.members[0]
        with member.client() as c:
            for i in range(10):
                c.put(f"key{i}", "value")
        for _ in range(2):  # the second start makes a table of LevelDB's log
            member.stop()
            member.start()
        member.stop()
        whole = member.data_dir + ".whole"
        os.rename(member.data_dir, whole)
        for pattern, harm, what, remedy in AT_START:
            shutil.copytree(whole, member.data_dir)
            harm(sorted(glob.glob(os.path.join(member.data_dir, "member", pattern)))[0])
            before = len(member.log())
            member.launch()
            until(f"it ends without {pattern}", lambda: member.proc.poll() is not None)
            said = member.log()[before:]
            if member.proc.returncode != 1 or what not in said or remedy not in said:
                raise Failure(f"{harm.__name__} {pattern}: status {member.proc.returncode}: {said}")
            shutil.rmtree(member.data_dir)
        os.rename(whole, member.data_dir)
        owner = pathlib.Path(member.data_dir, "member/db.id")
        text = owner.read_text()
        cut(owner)
        member.start()
        expect("db.id, which is written again, and the keys", (owner.read_text(), len(member.contents()[0])), (text, 10))
        cluster.stop()
        return f"{len(AT_START)} kinds of damage"


@options(not_on_etcd="about LevelDB")
def test_damaged_table_watch(target):
    """A watcher that reads history is not given what is left of it, as if that were all."""
    with Cluster(target, 1).start() as cluster:
        member = cluster.members[0]
        put_keys(member)
        member.stop()
        member.start()  # The values leave the cache.
        damage(member)
        seen, over = [], threading.Event()

        def requests():
            yield pb.WatchRequest(create_request=pb.WatchCreateRequest(
                key=b"key", range_end=b"kez", start_revision=2))
            over.wait()

        def read(answers):
            try:
                for answer in answers:
                    seen.extend(e.kv.mod_revision for e in answer.events)
            except grpc.RpcError:
                pass  # canceled below

        with Client(member) as c:
            answers = stubs.WatchStub(c.channel).Watch(requests())
            reader = threading.Thread(target=read, args=(answers,))
            reader.start()
            until("the damage is met, or passed", lambda: KEYS + 1 in seen or DAMAGED in member.log())
            answers.cancel()
            over.set()
            reader.join()
        if seen != list(range(2, 2 + len(seen))):
            raise Failure(f"revisions {sorted(set(range(2, KEYS + 2)) - set(seen))} were left out")
        wait_told(member)
        return f"{len(seen)} events before the damage"


@options(not_on_etcd="about LevelDB")
def test_damaged_table(target):
    """The leader's disk rots while it runs: another one leads, and the member is repaired."""
    with Cluster(target, 3, FLAGS).start() as cluster:
        victim = cluster.pick("leader")
        put_keys(victim)
        damage(victim)
        until("the repair", lambda: "repair 1 of this member is complete" in victim.log())
        leader = cluster.wait_leader()
        with leader.client() as c:  # leases need the leader's stored
            lease = stubs.LeaseStub(c.channel)
            lease.LeaseGrant(pb.LeaseGrantRequest(TTL=1, ID=7), timeout=5)
            c.kv.Put(pb.PutRequest(key=b"leased", value=b"x", lease=7), timeout=5)
            until("the lease ends", lambda: c.get("leased")[0] is None)
        cluster.wait_healthy()
        cluster.check_equal()
        cluster.stop()
        return f"{victim.log().count('stored')} lines about stored"
