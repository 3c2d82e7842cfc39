"""The leader commits no removal after which removed members could form a quorum with an absent one."""

import pathlib

from tests.cluster.shared.membership import HEALING, REPLACE_S, etcdctl, make_spare, seats
from tests.lib import Cluster, error_of, expect, options, start_together, throughout, until
from tests.lib.cluster import Member

NOT_ETCD = "etcd allows it"
REASON = "could then form a second cluster with the absent member"


def notes_of(member: Member) -> pathlib.Path:
    return pathlib.Path(member.data_dir, "member/known-tables")


def wait_noted(cluster: Cluster, version: int) -> None:
    """Until every member has saved that all others have the table of that version."""
    for member in cluster.members:
        notes = notes_of(member)
        wanted = {f"{other.id:016x} {version}" for other in cluster.members if other is not member}
        until(f"the notes of {member}", lambda n=notes, w=wanted: n.exists() and w <= set(n.read_text().splitlines()))


def expect_refusal(cluster: Cluster, via: Member, member: Member, absent: Member) -> None:
    def is_explained() -> bool:
        expect(f"the removal of {member} succeeds", etcdctl(via, "member", "remove", f"{member.id:x}")[0] == 0, False)
        return any(f"{REASON} {absent.id:x}" in m.log() for m in cluster.members)
    until("the leader names the absent member", is_explained, pause_s=0.3)


@options(not_on_etcd=NOT_ETCD)
def test_second_removal_waits_for_the_absent_member() -> None:
    """Only the removals that it has missed count, also after a restart of all members."""
    with Cluster(6) as cluster:
        via, _, absent, earlier, first, second = cluster.start().members
        earlier.stop()
        cluster.remove_member(earlier)
        wait_noted(cluster, 7)
        for member in cluster.members:
            member.stop()
        start_together(member for member in cluster.members if member is not absent)
        cluster.remove_member(first)
        expect_refusal(cluster, via, second, absent)
        cluster.remove_member(absent)
        cluster.remove_member(second)


@options(not_on_etcd=NOT_ETCD)
def test_removal_does_not_commit_by_the_removed_member() -> None:
    """The first leader has no check, so its log is as if the third member had failed just before the entry."""
    with Cluster(3, disks=True) as cluster:
        first, leaving, absent = cluster.members
        first.flags = ["--strict-reconfig-check=false"]
        cluster.start().move_leader(first)
        absent.stop()
        leaving.disk.hang()
        last = first.metric_mark("conclave_raftd_last_log_index")
        etcdctl(first, "--command-timeout=2s", "member", "remove", f"{leaving.id:x}")
        until("the entry is in the log", lambda: first.metric("conclave_raftd_last_log_index") > last)
        first.stop()
        leaving.disk.heal()
        first.flags = []
        first.launch()
        applied = f"removed member {leaving.id:016x}"
        throughout("the removal waits", lambda: applied not in first.log() + leaving.log(), 5)
        absent.start()
        for member in first, absent:
            member.wait_log(applied)
        with absent.client() as client:
            until("a put succeeds", lambda: error_of(client.put, "key") is None)


def test_two_dead_members_of_five_are_removed() -> None:
    with Cluster(5) as cluster:
        dead = cluster.start().members[3:]
        for member in dead:
            member.stop()
        for member in dead:
            cluster.remove_member(member)


@options(not_on_etcd="etcd adds no member while one is absent")
def test_addition_is_taken_back_beside_an_absent_member() -> None:
    with Cluster(5) as cluster:
        removed, absent = cluster.start().members[3:]
        removed.stop()
        absent.stop()
        cluster.remove_member(removed)
        cluster.remove_member(cluster.add_member())
        cluster.remove_member(absent)


@options(not_on_etcd=NOT_ETCD)
def test_dead_founders_are_removed_without_notes() -> None:
    """As after an upgrade, or a migration from etcd, that they did not live to see."""
    with Cluster(5) as cluster:
        members = sorted(cluster.start().members, key=lambda member: member.id)
        for member in members:
            member.stop()
        for member in members[2:]:
            notes_of(member).unlink(missing_ok=True)
        start_together(members[2:])
        for member in members[:2]:
            cluster.remove_member(member)


@options(not_on_etcd=NOT_ETCD)
def test_unsure_leader_refuses_until_a_member_tells_it() -> None:
    """One absent member has missed two removals. The other has not, and with old data it would complete their quorum."""
    with Cluster(7) as cluster:
        via, other, witness, late, early, *removed = cluster.start().members
        early.stop()
        for member in removed:
            cluster.remove_member(member)
        until("the witness has saved its note", lambda: f"{late.id:016x} 9" in notes_of(witness).read_text())
        for member in late, witness, other, via:
            member.stop()
        saved = notes_of(witness).read_text()
        for member in witness, other, via:
            notes_of(member).unlink()
        start_together([witness, other, via])
        expect_refusal(cluster, via, late, early)
        until("the leader names the override", lambda: any("To accept the risk" in m.log() for m in cluster.members))
        witness.stop()
        notes_of(witness).write_text(saved)
        witness.start()
        cluster.wait_leader([via, other, witness])
        cluster.move_leader(via)
        cluster.remove_member(early)
        cluster.remove_member(late)


@options(not_on_etcd=NOT_ETCD)
def test_standby_replaces_the_absent_member_first() -> None:
    """The other lost member comes first in the table, but its removal would be the third that the absent one misses."""
    with Cluster(7, HEALING) as cluster:
        spare = make_spare(cluster)
        cluster.members.remove(spare)
        cluster.others.append(spare)
        lost, via, _, _, *removed, absent = sorted(cluster.start().members, key=lambda member: member.id)
        wait_noted(cluster, 7)
        absent.stop()
        for member in removed:
            cluster.remove_member(member)
        cluster.members.remove(absent)
        cluster.others.append(absent)
        wait_noted(cluster, 9)
        lost.stop()
        cluster.move_leader(next(m for m in cluster.members if m.is_running and m is not cluster.wait_leader()))
        until("both count as lost", lambda: "no standby is available" in cluster.wait_leader().log(), REPLACE_S)
        spare.start()
        until("the standby votes", lambda: seats(via).get(spare.peer_url) == "voter", REPLACE_S)
        expect("the lost members that are left", {lost.peer_url, absent.peer_url} & set(seats(via)), {lost.peer_url})
