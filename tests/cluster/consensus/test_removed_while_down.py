"""A member that has missed its removal serves nothing once a peer has reported it. A false report costs a member nothing."""

import os

from tests.cluster.shared.identity import FORCE, holds, restart, write
from tests.lib import Cluster, error_of, expect, options, start_together, throughout, until


@options(not_on_etcd="it reads the member's state")
def test_serves_no_read_before_it_exits() -> None:
    with Cluster(3) as cluster:
        removed = cluster.start().followers()[0]
        removed.stop()
        cluster.remove_member(removed)
        logged, served = removed.log_mark(), []
        removed.launch()

        def has_exited() -> bool:
            with removed.client() as client:
                served.append(error_of(client.get, "key", serializable=True, timeout=0.3) is None)
            return removed.proc.poll() is not None

        until("it exits", has_exited)
        expect("whether it served a read", any(served), False)
        removed.expect_not_logged("member state: no-quorum", logged)  # a state that serves
        removed.wait_log("permanently removed")


@options(cases=("serving", "without-wal"), not_on_etcd="it believes any member")
def test_outlasts_the_report_of_a_removed_member(case: str) -> None:
    """That one was forced and has lost the record of it, so it lists all others as removed."""
    with Cluster(5, ["--heartbeat-interval=50", "--election-timeout=500"]) as cluster:
        *real, absent, removed = cluster.start().members
        write(absent, "before")
        for member in absent, removed:
            member.stop()
        cluster.remove_member(removed)
        for member in real:
            member.stop()
        restart(removed, *FORCE)
        write(removed, "forced")
        removed.stop()
        os.unlink(os.path.join(removed.data_dir, "member/identity"))
        if case == "without-wal":
            absent.lose_wal()
        absent.launch()
        absent.wait_state("no-quorum" if case == "serving" else "repairing-wal")
        restart(removed)
        if case == "serving":
            absent.wait_log("too few others confirm")
            absent.wait_state("catching-up")
            with absent.client() as client:
                expect("whether it serves a read", error_of(client.get, "before", serializable=True, timeout=1) is None, False)
        else:
            removed.wait_healthy()
            throughout("it keeps running", lambda: absent.is_running, 3)
        start_together(real)
        write(absent, "after")
        holds(absent, "before")
        holds(absent, "forced", False)


@options(cases=("intact", "without-wal"), not_on_etcd="it removes the WAL's files")
def test_exits_on_the_one_report_among_three(case: str) -> None:
    with Cluster(3, ["--heartbeat-interval=50", "--election-timeout=500"]) as cluster:
        _, other, removed = cluster.start().members
        write(removed, "before")
        removed.stop()
        cluster.remove_member(removed)
        other.stop()
        if case == "without-wal":
            removed.lose_wal()
        removed.launch()
        removed.wait_log("permanently removed")


@options(not_on_etcd="it believes any member")
def test_exits_once_enough_members_report_it() -> None:
    with Cluster(5, ["--heartbeat-interval=50", "--election-timeout=500"]) as cluster:
        _, second, *others, removed = cluster.start().members
        removed.stop()
        cluster.remove_member(removed)
        cluster.settle()  # Without a quorum, no member could learn of the removal later.
        for member in second, *others:
            member.stop()
        removed.launch()
        removed.wait_log("too few others confirm")
        second.launch()
        removed.wait_log("permanently removed")
