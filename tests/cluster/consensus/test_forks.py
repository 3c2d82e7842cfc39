"""Removed members return with old data, and elect a leader with a member that has missed their removal."""

import contextlib
import os
import shutil
import subprocess
from collections.abc import Iterator

from tests.cluster.shared.identity import holds, write
from tests.cluster.shared.membership import ctl
from tests.lib import Cluster, expect, options, throughout, until
from tests.lib.cluster import Member

NOT_ETCD = "etcd does not detect a fork"
FORKED = "and of this member have forked"
REPAIRS = "it has forked from the cluster's"


@contextlib.contextmanager
def fork(real_writes: int, forked_writes: int) -> Iterator[tuple[list[Member], Member, list[Member]]]:
    """Yields the two real members, which are stopped, and the running fork: the absent member and the removed ones."""
    with Cluster(5) as cluster:
        cluster.start()
        *real, absent, first, second = cluster.members
        removed = [first, second]
        for member in (absent, *removed):
            member.stop()
        for member in removed:
            shutil.copytree(member.data_dir, member.data_dir + ".copy")
        for member in removed:
            member.start()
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
        for member in (absent, *removed):
            member.start()
        for _ in range(forked_writes):
            write(absent, "forked")
        yield real, absent, removed


def expect_unharmed(real: list[Member]) -> None:
    for member in real:
        write(member, member.name)
        holds(member, "real")
        holds(member, "forked", False)
        expect(f"a repair of {member}", REPAIRS in member.log(), False)


@options(cases=("longer-and-running", "shorter-and-stopped"), not_on_etcd=NOT_ETCD)
def test_absent_member_gives_up_its_fork(case: str) -> None:
    is_longer = case == "longer-and-running"
    with fork(1 if is_longer else 30, 30 if is_longer else 1) as (real, absent, removed):
        for member in [] if is_longer else removed:
            member.stop()
        for member in real:
            member.start()
        for member in (*real, absent):
            until(f"{member} logs the fork", lambda m=member: FORKED in m.log())
        until(f"{absent} sets its files aside", lambda: os.path.exists(absent.data_dir + "/member/db.corrupt"))
        expect("its WAL is kept", bool(os.listdir(absent.data_dir + "/member/wal/corrupt")))
        expect_unharmed(real)
        holds(absent, "real")
        holds(absent, "forked", False)
        expect("the members that it lists", len(ctl(absent, "member", "list").splitlines()), 3)
        absent.cluster.check_equal()


@options(not_on_etcd=NOT_ETCD)
def test_fork_that_removes_a_real_member_does_not_end_it() -> None:
    with fork(1, 1) as (real, absent, _):
        victim, other = real
        until("the fork removes a real member", lambda: subprocess.run(
            [absent.cluster.target.program + "ctl", "--endpoints", absent.address, "member", "remove", f"{victim.id:x}"],
            capture_output=True, check=False).returncode == 0, pause_s=0.3)
        victim.start()
        until(f"{victim} logs the fork", lambda: FORKED in victim.log())
        throughout(f"{victim} runs without a quorum", lambda: victim.is_running, 5)
        other.start()
        expect_unharmed(real)
