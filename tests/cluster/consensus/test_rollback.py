"""Two of three members return with older disks, and elect a leader before the newest member starts."""

import contextlib
import glob
import json
import os
import pathlib
import re
import shutil
from collections.abc import Iterator, Sequence

from tests.cluster.shared.backups import ctl, must
from tests.cluster.shared.divergence import COPIED, SHORT_LOG, has_mark, leave_behind
from tests.cluster.shared.forks import FORKED, expect_kept
from tests.cluster.shared.identity import FORCE, holds, write
from tests.lib import Cluster, RpcError, error_of, expect, options, start_together, throughout, until
from tests.lib.cluster import Member

NOT_ETCD = "etcd does not detect a rollback"
NO_CAMPAIGN = ["--election-timeout=50000", "--initial-election-tick-advance=false"]
READY = "ready to serve"
LOST_WRITES = 10
COMPACTS_SOON = [*SHORT_LOG, "--checkpoint-interval=100ms"]


def begin_a_term(*members: Member) -> None:
    """The leader comes last, so that it hands over to nobody."""
    for member in members:
        member.stop()
    start_together(list(members))


def end_log_with_a_snapshot(member: Member, leader: Member, follower: Member) -> None:
    leave_behind(member, leader)
    member.start()
    follower.stop()  # The comparison of the copy would append an entry, but waits for all members.
    member.wait_log(COPIED, member.start_mark())


@contextlib.contextmanager
def rollback(flags: Sequence[str] = (), cuts_off_a_learner: bool = False,
             more_terms: int = 0, ends_with_a_snapshot: bool = False) -> Iterator[tuple[Member, Member, Member]]:
    """Yields the running leader and follower, and the stopped newest member. Both histories end in the same term."""
    with Cluster(3, list(flags)) as cluster:
        cluster.start()
        leader, (follower, newest) = cluster.leader(), cluster.followers()
        if cuts_off_a_learner:
            learner = cluster.add_member(learner=True)
            learner.launch()
            learner.wait_state("learner")
            cluster.links.cut(learner)
            learner.wait_state("cut-off")
        for member in (follower, newest, leader):
            member.stop()
            shutil.copytree(member.data_dir, member.data_dir + ".copy")
            member.flags = ["--election-timeout=3000"] if member is leader else NO_CAMPAIGN
        leader.flags = [*leader.flags, *COMPACTS_SOON * ends_with_a_snapshot]
        start_together([leader, follower, newest])
        for _ in range(LOST_WRITES):
            write(newest, "lost")
        for _ in range(more_terms):
            begin_a_term(follower, newest, leader)
        if ends_with_a_snapshot:
            end_log_with_a_snapshot(newest, leader, follower)
            del leader.flags[1:]
        term = leader.status().raftTerm
        for member in (follower, newest, leader):
            member.stop()
        for member in (leader, follower):
            shutil.rmtree(member.data_dir)
            os.rename(member.data_dir + ".copy", member.data_dir)
        # Later notes would refuse the older disks until those have outgrown them.
        shutil.copy(newest.data_dir + ".copy/member/known-logs", newest.data_dir + "/member")
        start_together([leader, follower])
        for _ in range(more_terms):
            begin_a_term(follower, leader)
        expect("the term of the second history", leader.status().raftTerm, term)
        yield leader, follower, newest


@options(cases=("idle", "shorter", "longer", "longer-with-a-later-term"), not_on_etcd=NOT_ETCD)
def test_second_leader_of_a_term(case: str) -> None:
    with rollback() as (leader, follower, newest):
        for _ in range({"idle": 0, "shorter": 1}.get(case, 2 * LOST_WRITES)):
            write(leader, "new")
        if case == "longer-with-a-later-term":
            leader.cluster.move_leader(follower)
            write(leader, "new")
        mark = len(newest.log())
        newest.launch()
        until(f"{newest} finds the fork or serves", lambda: re.search(f"{FORKED}|{READY}", newest.log(mark)))
        write(leader, "later")
        holds(follower, "lost", False)
        leader.wait_log(FORKED)
        must(1, "-> Members ignore each other", *ctl(leader), "doctor", "--sample=0")
        newest.stop()
        expect("it has served from its own history", READY in newest.log(mark), False)
        newest.flags = FORCE
        newest.start()
        holds(newest, "lost")


@options(not_on_etcd=NOT_ETCD)
def test_fork_outlasts_the_leader_that_found_it() -> None:
    with rollback(more_terms=1) as (leader, follower, newest):
        newest.flags = []
        newest.launch()
        mark = len(newest.wait_log(FORKED))  # A heartbeat may have named the leader before.
        follower.stop()
        leader.wait_log("no leader at term", leader.start_mark())
        throughout("the two sides elect nobody", lambda: "leader of term" not in newest.log(mark), 5)


def last_index(stopped: Member) -> int:
    mark = len(stopped.log())
    stopped.launch()
    said = stopped.wait_log("takes part at term", mark)
    stopped.stop()
    return int(re.findall(r"log \d+\.\.(\d+)", said)[0])


def catch_up_by_snapshot(absent: Member, *others: Member) -> None:
    leave_behind(absent, *others)
    absent.start()
    absent.wait_log(COPIED, absent.start_mark())


@options(cases=("plain", "with-a-learner-that-kept-running"), network=True, not_on_etcd=NOT_ETCD)
def test_snapshot_keeps_the_last_copy(case: str) -> None:
    with rollback(COMPACTS_SOON, cuts_off_a_learner=case != "plain") as (leader, follower, newest):
        index = leader.status().raftIndex
        leader.cluster.end_faults()
        for learner in leader.cluster.members[3:]:
            until(f"{learner} catches up", lambda m=learner: (seen := m.status()) and seen.raftIndex >= index)
        catch_up_by_snapshot(newest, leader, follower)
        holds(newest, "lost", False)
        expect_kept(newest, "lost")


@options(not_on_etcd=NOT_ETCD)
def test_logs_that_meet_at_the_last_compacted_entry() -> None:
    with rollback() as (leader, follower, newest):
        for _ in range(3 * LOST_WRITES):
            write(leader, "new")
        for member in (follower, leader):
            member.stop()
        end, length = last_index(newest), last_index(leader)
        leader.flags = [*leader.flags, f"--snapshot-count={length}", f"--snapshot-catchup-entries={length - end - 1}"]
        leader.launch()
        leader.wait_log(f"the log begins at {end + 1} ")
        follower.flags = [*follower.flags, "--snapshot-count=1", "--snapshot-catchup-entries=1"]
        follower.start()
        newest.start()
        holds(newest, "lost", False)
        expect_kept(newest, "lost")


@options(not_on_etcd=NOT_ETCD)
def test_log_that_ends_with_a_snapshot() -> None:
    with rollback(ends_with_a_snapshot=True) as (leader, _, newest):
        end = int(re.findall(r"the keyspace is now at index (\d+)", newest.log())[-1])
        while leader.status().raftIndex <= end:
            write(leader, "new")
        newest.launch()
        with newest.client(wait_for_ready=True) as client:
            read, _ = until(f"{newest} responds", lambda: client.get("lost"), despite=RpcError)
        expect("what it has read of its own history", read, None)
        expect_kept(newest, "lost")


@options(not_on_etcd=NOT_ETCD)
def test_blind_join_of_one_history() -> None:
    """The quorum needs the member that doubts its keyspace."""
    with Cluster(3, COMPACTS_SOON) as cluster:
        cluster.start()
        leader, (absent, member) = cluster.leader(), cluster.followers()
        for each in (absent, member, leader):
            each.stop()
            each.flags = ["--election-timeout=3000"] if each is leader else NO_CAMPAIGN
        start_together(cluster.members)
        end_log_with_a_snapshot(member, leader, absent)
        member.stop()
        absent.start()
        write(leader, "ahead")  # Equal hashes before the election would leave no doubt.
        absent.stop()
        begin_a_term(member, leader)
        member.wait_log("meets the leader's only at the compacted entry", member.start_mark())
        write(member, "new")
        until("the doubt ends", lambda: not has_mark(member, "db/KEEP"))


def wait_connected(member: Member, to: Member, is_connected: bool) -> None:
    member.wait_metric(f'etcd_network_active_peers{{Local="{member.id:x}",Remote="{to.id:x}"}}', int(is_connected))


def crash_with_an_uncommitted_write(leader: Member) -> None:
    """The followers are out of reach. After a rollback of their disks, an acknowledged write looks the same."""
    segment, = pathlib.Path(leader.data_dir).glob("member/wal/*.wal")
    with leader.client() as client:
        until("the WAL has a write that has failed",
              lambda: error_of(client.put, "tail", "only-here", timeout=0.5) and b"only-here" in segment.read_bytes())
    leader.crash()


@options(cases=("append", "snapshot", "voter-that-kept-running"), network=True, not_on_etcd=NOT_ETCD)
def test_replaced_entries_are_kept(case: str) -> None:
    with Cluster(3, [*COMPACTS_SOON, "--election-timeout=3000"]) as cluster:
        cluster.start()
        newest, (one, other) = cluster.leader(), cluster.followers()
        write(one, "old")
        if case == "voter-that-kept-running":
            cluster.links.cut(other)
            wait_connected(newest, other, False)  # TCP would otherwise deliver the write later.
        else:
            other.crash()
        one.crash()
        crash_with_an_uncommitted_write(newest)
        newest.flags = NO_CAMPAIGN
        if other.is_running:
            wait_connected(other, newest, False)
            cluster.links.heal()
            newest.launch()
            wait_connected(other, newest, True)
        start_together(member for member in (one, other) if not member.is_running)
        if case == "snapshot":
            leave_behind(newest, one, other)
        if not newest.is_running:
            newest.start()
        holds(newest, "tail", False)
        kept, = pathlib.Path(newest.data_dir).glob("member/entries.kept-*")
        entry = json.loads(kept.read_text().splitlines()[-1])
        expect("the status of the repeated request", one.http(entry["path"], json.dumps(entry["request"]))[0], 200)
        holds(newest, "tail")


@options(not_on_etcd=NOT_ETCD)
def test_rolling_restart_leaves_no_copy() -> None:
    with Cluster(6, COMPACTS_SOON) as cluster:  # One voter may stall on a busy machine.
        cluster.start()
        absent, *others = cluster.members
        write(absent, "old")
        absent.stop()
        for member in others:
            member.stop()
            member.start()
        catch_up_by_snapshot(absent, *others)
        expect("the kept keyspaces", glob.glob(absent.data_dir + "/member/db.kept-*"), [])
