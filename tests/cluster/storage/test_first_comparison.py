"""Directories that 0.3.0 or earlier has left can differ although their chain hashes are equal. Their first start finds that."""

import re
from pathlib import Path

from tests.cluster.shared import snapshots
from tests.cluster.shared.divergence import COPIED, SHORT_LOG, change_on_disk, has_mark, leave_behind, refuses_reads
from tests.lib import Cluster, RpcError, error_of, expect, expect_in, options, pb, until
from tests.lib.cluster import Member
from tests.lib.wire.protobuf import msg

OURS = {"not_on_etcd": "about LevelDB"}
RIGHT, WRONG = b"the right role", b"the wrong role"  # Only a comparison of the contents covers a role.


def leave_different(cluster: Cluster, unstarted_learner: bool = False) -> None:
    """Stops the cluster. The last member differs, and no directory has the note that it was ever compared."""
    with cluster.start().client() as client:
        client.call("Auth/RoleAdd", msg((1, RIGHT)))
        client.put("after")
    if unstarted_learner:
        cluster.add_member(learner=True)
        cluster.others.append(cluster.members.pop())
    cluster.stop()
    change_on_disk(cluster.members[-1], RIGHT, WRONG)
    for member in cluster.members:
        lock = Path(member.data_dir, "lock")
        text, count = re.subn("compares=1\n", "", lock.read_text())
        expect("the notes of a comparison", count, 1)
        lock.write_text(text)


def has_right_role(member: Member) -> bool:
    with member.client(wait_for_ready=True) as client:
        return RIGHT in client.call("Auth/RoleList", b"")


def expect_repair(cluster: Cluster) -> None:
    until("the members agree", lambda: all(map(has_right_role, cluster.members)), 60, despite=RpcError, pause_s=0.5)
    until("no comparison is due", lambda: not any(has_mark(m, "uncompared") for m in cluster.members[:2]), 60)


@options(cases=["plain", "interrupted", "unstarted-learner"], **OURS)
def test_a_majority_repairs(case: str) -> None:
    with Cluster(3) as cluster:
        leave_different(cluster, case == "unstarted-learner")
        cluster.start()
        if case == "interrupted":
            cluster.stop()
            cluster.start()
        expect_repair(cluster)


@options(**OURS)
def test_a_new_member_decides_nothing() -> None:
    """It copies one of two that differ."""
    with Cluster(3, ["--strict-reconfig-check=false", *SHORT_LOG]) as cluster:
        leave_different(cluster)
        right, dead, odd = cluster.members
        for member in right, odd:
            member.launch()
        leave_behind(dead, right, odd)
        new = cluster.add_member(learner=True)
        new.launch()
        new.wait_log(COPIED)
        new.wait_state("learner")
        cluster.promote(new)
        cluster.remove_member(dead)  # Until now the comparison has waited for it.
        until("all find no majority", lambda: all("no majority has others" in m.log() for m in cluster.members), 60)
        expect("the members that serve reads", [m for m in cluster.members if not refuses_reads(m)], [])
        for member in cluster.members:
            member.expect_not_logged("repairing the keyspace")


@options(cases=["plain", "disarmed", "restarted"], **OURS)
def test_a_tie_waits_for_the_absent_member(case: str) -> None:
    with Cluster(3) as cluster:
        leave_different(cluster)
        right, absent, odd = cluster.members
        for member in right, odd:
            member.launch()
        with right.client(wait_for_ready=True) as client:
            until("a read", lambda: client.get("any"), 60, despite=RpcError)
            client.call("Auth/RoleDelete", msg((1, RIGHT)))  # That makes the chains differ.
        for member in right, odd:
            with member.client() as client:
                for request in client.put, client.get:
                    until(f"{member} refuses", lambda r=request: "corrupt cluster" in (error_of(r, "any") or ""), 60, pause_s=0.5)
            member.wait_log("Start any missing members")
        if case == "disarmed":  # Without the alarm, a txn would be answered from either member's keys.
            with right.client() as client:
                for member in right, odd:
                    client.call("Maintenance/Alarm", pb.AlarmRequest(action=2, memberID=member.id, alarm=2))
                expect_in("corrupt cluster", error_of(client.put, "any") or "")
        elif case == "restarted":
            for member in odd, right:
                member.crash()
                member.launch()
                expect(f"{member} refuses its first read after a restart", refuses_reads(member))
        absent.launch()
        if case == "restarted":  # If it led before its restart, its alarm is left to the operator.
            until("the right member serves", lambda: not refuses_reads(right), 60, pause_s=0.5)
            with right.client() as client:
                disarm = pb.AlarmRequest(action=2, memberID=right.id, alarm=2)
                until("its alarm is disarmed", lambda: error_of(client.call, "Maintenance/Alarm", disarm) is None, 60)
        with odd.client(wait_for_ready=True) as client:
            until("writes are accepted again", lambda: error_of(client.put, "any") is None, 60, pause_s=0.5)
            expect("its roles", WRONG in client.call("Auth/RoleList", b""), False)


@options(**OURS)
def test_without_a_majority_the_operator_decides() -> None:
    with Cluster(2) as cluster:
        leave_different(cluster)
        kept, replaced = cluster.start().members
        with cluster.client() as client:
            until("writes are refused", lambda: "corrupt cluster" in (error_of(client.put, "any") or ""), 60, pause_s=0.5)
        until("both refuse reads", lambda: refuses_reads(kept) and refuses_reads(replaced), 60, pause_s=0.5)
        cluster.stop(settle=False)
        kept.flags = ["--force-new-cluster"]
        kept.launch()
        kept.wait_state("serving")
        until("it needs no comparison", lambda: not has_mark(kept, "uncompared"))
        expect("it refuses reads", refuses_reads(kept), False)
        snapshots.ctl(kept, "alarm", "disarm")
        cluster.members.remove(replaced)
        cluster.others.append(replaced)
        cluster.add_member().start()
        cluster.wait_healthy()
        with cluster.client() as client:
            client.put("any")
        expect("the members with the right role", list(map(has_right_role, cluster.members)), [True, True])
        expect("a comparison is due", has_mark(kept, "uncompared"), False)
