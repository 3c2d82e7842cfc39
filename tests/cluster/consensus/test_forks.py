"""Removed members return with old data, and elect a leader with a member that has missed their removal."""

import contextlib
import glob
import os
import pathlib
import re
import shutil
from collections.abc import Iterator, Sequence

from tests.cluster.shared.forks import FORKED, expect_kept
from tests.cluster.shared.identity import FORCE, holds, write
from tests.cluster.shared.membership import etcdctl
from tests.lib import Cluster, expect, options, start_together, throughout, until
from tests.lib.cluster import Member

NOT_ETCD = "etcd does not detect a fork"
STOPPED = "this member has stopped, because its log has forked"


@contextlib.contextmanager
def fork(real_writes: int, forked_writes: int, size: int = 5, absent_is_older: bool = False,
         flags: Sequence[str] = ()) -> Iterator[tuple[list[Member], list[Member], list[Member]]]:
    """Yields the real members, which are stopped, and the running fork: the absent members and the two removed ones."""
    with Cluster(size, ["--strict-reconfig-check=false", *flags]) as cluster:
        cluster.start()
        real, absent, removed = cluster.members[:size // 2], cluster.members[size // 2:-2], cluster.members[-2:]
        for member in (*absent, *removed):
            member.stop()
        for member in removed:
            shutil.copytree(member.data_dir, member.data_dir + ".copy")
        for member in absent if absent_is_older else []:
            shutil.copytree(member.data_dir, member.data_dir + ".copy")
            member.start()
            cluster.move_leader(real[0])  # The leader hears of its progress with each acknowledgement.
            for _ in range(50):  # The copy must not outgrow that in the fork.
                write(real[0], "lost")
            member.stop()
            shutil.rmtree(member.data_dir)
            os.rename(member.data_dir + ".copy", member.data_dir)
        start_together(removed)
        for member in removed:
            cluster.remove_member(member)
        for _ in range(real_writes):
            write(real[0], "real")
        for member in removed:
            member.proc.wait(60)
            shutil.rmtree(member.data_dir)
            os.rename(member.data_dir + ".copy", member.data_dir)
        for member in real:
            holds(member, "real")
        for member in real:
            member.stop()
        start_together([*absent, *removed])
        for _ in range(forked_writes):
            write(absent[0], "forked")
        yield real, absent, removed


def remove(via: Member, member: Member) -> None:
    def is_gone() -> bool:
        status, said = etcdctl(via, "member", "remove", f"{member.id:x}")
        return status == 0 or "member not found" in said
    until(f"{via} removes {member}", is_gone, pause_s=0.3)


def expect_unharmed(real: list[Member]) -> None:
    for member in real:
        write(member, member.name)
        holds(member, "real")
        holds(member, "forked", False)


def expect_stop(member: Member) -> None:
    until(f"{member} stops", lambda: not member.is_running or glob.glob(member.data_dir + "/member/db.corrupt*"))
    expect(f"the files that {member} has set aside", glob.glob(member.data_dir + "/**/*corrupt*", recursive=True), [])
    member.wait_log(STOPPED, member.start_mark())


def keep_its_side(member: Member) -> None:
    """Without a forced start, so that the member's log and peers stay as they are."""
    pathlib.Path(member.data_dir, "member/forked").unlink()
    member.launch()


@options(cases=("longer-and-running", "shorter-and-stopped"), not_on_etcd=NOT_ETCD)
def test_absent_member_stops_and_keeps_its_fork(case: str) -> None:
    is_longer = case == "longer-and-running"
    with fork(1 if is_longer else 30, 30 if is_longer else 1) as (real, (absent,), removed):
        for member in [] if is_longer else removed:
            member.stop()
        for member in real:
            member.launch()
        for member in (*real, absent):
            member.wait_log(FORKED)
        expect_stop(absent)
        expect("the endpoints in its advice", sorted(re.findall(r"--endpoints='?([^' ]+)", absent.log())[0].split(",")),
               sorted(member.client_url for member in real))
        expect_unharmed(real)
        for member in removed if is_longer else []:
            expect_stop(member)
        for member in real:
            member.stop()
        absent.launch()
        expect_stop(absent)
        absent.own_way = [*absent.cluster.way(), *FORCE]
        absent.start()
        holds(absent, "forked")
        expect("the mark after a forced start", pathlib.Path(absent.data_dir, "member/forked").exists(), False)


@options(not_on_etcd=NOT_ETCD)
def test_late_report_of_a_removal_keeps_the_fork() -> None:
    with fork(1, 1) as ((first, second), (absent,), (removed, other)):
        holds(removed, "forked")
        for member in absent, other:
            member.stop()
        first.launch()
        removed.wait_log("too few others confirm")
        second.launch()
        expect_stop(removed)


@options(not_on_etcd=NOT_ETCD)
def test_older_copy_keeps_its_fork() -> None:
    """It knows of no fork when it is accused. It is not a removed member, because the notes on those are soon dropped."""
    with fork(1, 1, absent_is_older=True) as (real, (older,), removed):
        for member in (older, *removed):
            member.stop()
        older.launch()
        older.wait_state("no-quorum")
        real[0].launch()
        expect_stop(older)
        real[0].stop()
        removed[0].launch()
        keep_its_side(older)  # It remembers the accusation, and its repair begins before it meets a rival again.
        older.wait_log("waiting for a quorum of the other voters", older.start_mark())
        removed[0].stop()
        older.freeze()
        start_together(real)
        older.thaw()
        expect_stop(older)
        expect_unharmed(real)
        older.expect_not_logged("takes part", older.start_mark())
        for member in real:
            member.stop()
        older.own_way = [*older.cluster.way(), *FORCE]
        older.start()
        holds(older, "forked")


@options(not_on_etcd=NOT_ETCD)
def test_member_without_wal_keeps_its_fork() -> None:
    """The fork is longer than the cluster's log was at its restart, so the member tables prove it."""
    with fork(1, 30) as (real, (absent,), removed):
        holds(absent, "forked")
        for member in (absent, *removed):
            member.stop()
        absent.lose_wal()
        start_together(real)
        for _ in range(60):  # A keyspace that is ahead of the leader is never repaired.
            write(real[0], "real")
        absent.launch()
        expect_stop(absent)
        expect_unharmed(real)


@options(not_on_etcd=NOT_ETCD)
def test_removed_member_without_wal_keeps_its_fork() -> None:
    with fork(1, 30) as (real, (absent,), (removed, other)):
        holds(removed, "forked")
        for member in absent, removed, other:
            member.stop()
        removed.lose_wal()
        start_together(real)
        removed.launch()
        expect_stop(removed)


@options(not_on_etcd=NOT_ETCD)
def test_fork_that_removes_a_real_member_does_not_end_it() -> None:
    with fork(1, 1) as (real, (absent,), _):
        victim, other = real
        remove(absent, victim)
        victim.launch()
        victim.wait_log(FORKED)
        throughout(f"{victim} runs without a quorum", lambda: victim.is_running, 5)
        other.start()
        expect_unharmed(real)


@options(not_on_etcd=NOT_ETCD)
def test_fork_that_looks_like_the_cluster_destroys_nothing() -> None:
    """It has made the cluster's removals too, and has removed all real members but one."""
    with fork(1, 1, size=7) as (real, absent, removed):
        for member in (*real[1:], *removed):
            remove(absent[0], member)
        for member in real[:2]:
            member.launch()
        for member in real[:2]:
            expect_stop(member)
        for member in absent:
            member.stop()
        for member in real[:2]:
            keep_its_side(member)
        real[2].start()
        expect_unharmed(real)


@options(cases=("snapshot", "wal-repair", "keyspace-repair", "double-repair"), name="forks/fork-that-a-{}-replaces-is-kept", not_on_etcd=NOT_ETCD)
def test_replaced_fork_is_kept(case: str) -> None:
    with fork(30, 1, flags=["--snapshot-count=10", "--snapshot-catchup-entries=5"]) as (real, (absent,), removed):
        holds(absent, "forked")
        for member in (absent, *removed):
            member.stop()
        fork_term = max(int(term) for term in re.findall(r"\bterm (\d+)", absent.log()))
        start_together(real)
        # A later term than the cluster's would prove the fork.
        write(real[0], "real")
        while real[0].status().raftTerm < fork_term:
            for member in real:
                member.stop()
            start_together(real)
            write(real[0], "real")
        settled = real[0].status().raftIndex
        for _ in range(30):
            write(real[0], "real")
        for member in real:
            until(f"{member} compacts its log", lambda m=member: m.raft_log_start() > settled)
        for member in real:  # Until then, its claim has the terms of the dropped entries.
            write(member, "real")
        if case in ("wal-repair", "double-repair"):
            absent.lose_wal()
        if case in ("keyspace-repair", "double-repair"):
            pathlib.Path(absent.data_dir, "member/db/CORRUPT").write_text("the test says so")
        absent.launch()
        absent.wait_log("the former keyspace is kept in")
        expect_unharmed([*real, absent])
        expect_kept(absent, "forked")
