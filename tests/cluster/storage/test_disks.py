"""Members that come back without what they had promised: they must not vote with such a log."""

import os
import shutil
import struct

from tests.cluster.shared.membership import add_member, ctl, ids
from tests.lib import Failure, options, until
from tests.lib.harness import Cluster, Member


def refused(member, *words):
    """It ends by itself, with a status that says so, and the log says why."""
    until(f"{member.name} ends", lambda: member.proc.poll() is not None, 20)
    if member.proc.returncode == 0:
        raise Failure(f"{member.name} ended with status 0")
    for text in words:
        if text not in member.log():
            raise Failure(f"{text!r} is not in the log:\n" + member.log_tail())
    member.destroy()
    member.proc = None


def replace(cluster, member, via):
    """What the log of the refused member says is typed, and it takes part again."""
    old = ids(via).get(member.name)
    if old is not None:
        ctl(via, "member", "remove", old)
    ctl(via, "member", "add", member.name, "--peer-urls", member.peer_url)
    shutil.rmtree(member.data_dir)
    member.state = "existing"
    member.start()
    until("it has another id", lambda: ids(via).get(member.name, old) != old)
    cluster.check_equal()


@options(not_on_etcd="etcd lets it vote")
def test_lost_data_dir(target):
    with Cluster(target, 3).start() as cluster:
        m = cluster.pick("follower")
        other = next(o for o in cluster.members if o is not m)
        with m.client() as c:
            for i in range(50):
                c.put(f"key{i}", "value")
            member_id = c.status().header.member_id
        m.stop()
        shutil.rmtree(m.data_dir)
        m.launch()  # --initial-cluster-state new
        refused(m, f"member {member_id:x} has already been bootstrapped")
        m.state = "existing"
        m.launch()
        refused(m, f"member {member_id:x} has lost its log", f"member remove {member_id:x}",
                f"member add {m.name} --peer-urls={m.peer_url}", f"{m.data_dir}/member")
        replace(cluster, m, other)
        cluster.stop()
        return "refused, then replaced"


@options(not_on_etcd="etcd loses the write")
def test_lost_disk_does_not_outvote(target):
    """A write is on two members. One is down, the other one's disk is gone: the third may not believe it."""
    with Cluster(target, 3).start() as cluster:
        first, lost, behind = cluster.members
        behind.stop()
        with first.client() as c:
            c.put("key", "acknowledged", timeout=30)
        first.stop()
        lost.stop()
        shutil.rmtree(lost.data_dir)
        lost.launch()  # nobody is there to be asked: it begins with an empty log
        until("it takes part", lambda: "takes part at term" in lost.log(lost.start_mark()))
        behind.launch()
        refused(lost, "has lost its log")
        lost.launch()  # it is told again
        refused(lost, "has lost its log")
        behind.wait_log("came back with another log than it had")
        first.start()
        with behind.client() as c:
            if c.get("key")[0].value != b"acknowledged":
                raise Failure("the write is lost")
        replace(cluster, lost, first)
        cluster.stop()
        return "refused, and nothing was lost"


@options(not_on_etcd="etcd lets it vote")
def test_older_disk(target):
    """A member comes back with a copy of its disk that misses what it had acknowledged."""
    with Cluster(target, 3).start() as cluster:
        m = cluster.pick("follower")
        other = next(o for o in cluster.members if o is not m)
        m.stop()
        copy = m.data_dir + ".copy"
        shutil.copytree(m.data_dir, copy)
        m.start()  # the original has not missed anything
        with m.client() as c:
            c.put("key", "value")
        until("it has the write", lambda: m.contents()[1] > 1)
        m.stop()
        shutil.rmtree(m.data_dir)
        shutil.copytree(copy, m.data_dir)
        member_id = ids(other)[m.name]
        m.launch()
        until("the repair", lambda: "repair 1 of this member is complete" in m.log())
        m.wait_log("it is an older copy")
        # Its claim may reach no member before it restarts, but the leader always grants the repair.
        until("the leader reports it", lambda: any("has lost its WAL and may rejoin" in o.log() for o in cluster.members))
        m.wait_healthy()
        cluster.check_equal()
        if ids(other)[m.name] != member_id:
            raise Failure("it has another id")
        third = next(o for o in cluster.members if o not in (m, other))
        m.stop()
        third.stop()
        shutil.rmtree(m.data_dir)
        os.rename(copy, m.data_dir)  # The repaired log has not made the older one valid.
        m.launch()
        until("it waits", lambda: "waiting for a quorum of the other voters" in m.log(m.start_mark()))
        if other.healthy():
            raise Failure("it counts for the quorum")
        third.start()
        cluster.wait_healthy()
        cluster.check_equal()
        cluster.stop()
        return "refused, and repaired twice"


@options(not_on_etcd="etcd lets both vote")
def test_copy_beside_the_original(target):
    """A copy of a running member's data directory is started elsewhere: the original is the member."""
    with Cluster(target, 3).start() as cluster:
        m = cluster.pick("follower")
        others = [o for o in cluster.members if o is not m]
        cluster.settle()
        copy = Member(cluster, "copy")
        shutil.copytree(m.data_dir, copy.data_dir, ignore=shutil.ignore_patterns("*.tmp"))
        try:
            copy.launch()
            for o in others:
                until(f"{o.name} says so", lambda o=o: "two processes claim to be" in o.log())
            with m.client() as c:
                for i in range(20):
                    c.put(f"key{i}", "value")
            cluster.check_equal()
        finally:
            copy.destroy()
        m.stop()  # and the next process of the original is no stranger
        m.start()
        cluster.check_equal()
        m.expect_not_logged("another log of this member")
        cluster.stop()
        return "the original goes on"


def noted_range(observer, member_id):
    """Returns (from, to) of the observer's durable note on a member."""
    with open(os.path.join(observer.data_dir, "member", "known-logs"), "rb") as f:
        notes = struct.iter_unpack("<5Q", f.read()[16:-4])
    return next((note[3:] for note in notes if note[0] == member_id), (0, 0))


@options(not_on_etcd="etcd lets it vote")
def test_older_disk_that_wrote(target):
    """An older copy of a WAL writes, and a member that knows no better notes that. Both copies are then refused."""
    with Cluster(target, 4).start() as cluster:
        m, away, *informed = cluster.members
        member_id, wal = int(ids(away)[m.name], 16), os.path.join(m.data_dir, "member", "wal")
        until("a note", lambda: noted_range(away, member_id)[1] != 0)
        away.stop()
        m.stop()
        shutil.copytree(wal, m.data_dir + ".wal")
        m.start()
        with m.client() as c:
            for i in range(5):
                c.put(f"key{i}", "value")
        for member in (m, *informed):
            member.stop()
        shutil.rmtree(wal)
        os.rename(m.data_dir + ".wal", wal)
        before = noted_range(away, member_id)
        away.launch()
        m.launch()  # Its keyspace is ahead of the WAL, so it writes a snapshot marker.
        until("a note on the copy", lambda: noted_range(away, member_id)[0] != before[0])
        m.stop()
        for member in informed:
            member.launch()
        until("the refusal of both copies", lambda: all(noted_range(o, member_id)[1] > 1 << 40 for o in informed))
        m.launch()
        until(lambda: f"the repair:\n{m.log_tail()}", lambda: "repair 1 of this member is complete" in m.log())
        away.stop()  # The quorum now needs the repaired member.
        m.wait_healthy()
        away.start()
        cluster.wait_healthy()
        cluster.check_equal()
        cluster.stop()
        return "repaired"


def go_back(member, copy):
    """To an older copy of its data directory."""
    member.stop()
    shutil.rmtree(member.data_dir)
    os.rename(copy, member.data_dir)
    member.launch()


def copy_of(member):
    """Made while it does not run."""
    copy = member.data_dir + ".copy"
    member.stop()
    shutil.copytree(member.data_dir, copy)
    member.start()
    return copy


@options(not_on_etcd="etcd serves both")
def test_older_disk_from_when_it_was_alone(target):
    """By its own members this one needs nobody: it must not serve beside the cluster it became."""
    with Cluster(target, 1).start() as cluster:
        m = cluster.members[0]
        copy = copy_of(m)
        for name in ("n2", "n3"):
            other = add_member(cluster, m, name)
            other.start()
        with m.client() as c:
            c.put("key", "value")
        go_back(m, copy)
        refused(m, "has an older copy of its log")
        with other.client() as c:
            if c.get("key", timeout=30)[0].value != b"value":
                raise Failure("the write is lost")
        replace(cluster, m, other)
        cluster.stop()
        return "refused, and replaced"


@options(not_on_etcd="etcd ends")
def test_older_disk_of_the_only_voter(target):
    """A learner has more than it. It counts all the same, and also when others vote again."""
    with Cluster(target, 1).start() as cluster:
        m = cluster.members[0]
        learner = add_member(cluster, m, "n2", "--learner")
        learner.launch()
        learner_id = until("the learner is published", lambda: ids(m).get("n2"))
        copy = copy_of(m)
        with m.client() as c:
            for i in range(30):
                c.put(f"key{i}", "value")
        learner.wait_log("ready to serve client requests")
        cluster.settle()
        go_back(m, copy)
        m.wait_healthy()
        for one in cluster.members:
            until(f"{one.name} says what to do",
                  lambda one=one: f"(member remove {learner_id})" in one.log())
        ctl(m, "member", "remove", learner_id)
        learner.destroy()
        learner.proc = None
        cluster.members.remove(learner)
        for name in ("n3", "n4"):
            other = add_member(cluster, m, name)
            other.start()
        m.stop()
        m.start()
        cluster.check_equal()
        cluster.stop()
        return "it counts"
