"""A keyspace that a member has received decides no difference, and replaces none that may be right."""

import glob
import os
import re
from pathlib import Path

from tests import lib
from tests.cluster.shared.divergence import COPIED, SHORT_LOG, change_on_disk, has_mark, leave_behind, make_chains_differ, refuses_reads
from tests.cluster.shared.membership import ctl
from tests.cluster.shared.v2 import Keys
from tests.lib import expect, options, throughout, until
from tests.lib.wire.protobuf import msg


def wait_withheld(*senders):
    until("the snapshot is withheld", lambda: any("has to wait for its snapshot" in m.log() for m in senders), 60)


def expect_no_repair(cluster):
    for member in cluster.members:
        member.expect_not_logged("repairing the keyspace")


@options(not_on_etcd="about comparisons of ours")
def test_copy_is_confirmed_once_all_members_run() -> None:
    with lib.Cluster(3, SHORT_LOG).start() as cluster:
        source, absent, lagging = cluster.members
        leave_behind(lagging, source, absent)
        absent.stop()
        lagging.launch()
        lagging.wait_log(COPIED)
        expect("the copy refuses reads", refuses_reads(lagging), False)
        expect("its mark", has_mark(lagging, "copied"), True)
        lagging.wait_metric("conclave_raftd_keyspace_unconfirmed", 1)
        absent.start()
        until("it is confirmed", lambda: not has_mark(lagging, "copied"), 60)
        lagging.wait_metric("conclave_raftd_keyspace_unconfirmed", 0)
        expect("the alarms", ctl(source, "alarm", "list"), "")
        expect_no_repair(cluster)


@options(cases=["contents", "chain"], not_on_etcd="about LevelDB")
def test_copy_from_before_the_first_sight_is_no_vote(kind: str) -> None:
    """The member that is right is down while the wrong one is copied."""
    role = msg((1, "the right role"))
    with lib.Cluster(3, SHORT_LOG).start() as cluster:
        source, right, lagging = cluster.members
        with source.client() as client:
            client.call("Auth/RoleAdd", role)
        Keys(source).do("PUT", "/key", {"value": "the right value"})
        for member in lagging, source:
            member.stop()
        if kind == "chain":
            change_on_disk(source, b"the right role", b"the wrong role")
        else:
            change_on_disk(source, b"the right value", b"the wrong value")
        source.start()
        leave_behind(lagging, source, right)
        right.stop()
        lagging.launch()
        lagging.wait_log(COPIED)
        expect("the source refuses reads", refuses_reads(source), False)
        with source.client() as client:
            lib.error_of(client.call, "Auth/RoleDelete", role)
        right.launch()
        for member in cluster.members:
            until(f"{member} refuses reads", lambda m=member: refuses_reads(m), 60, pause_s=0.5)
        until("the alarm", lambda: "CORRUPT" in ctl(source, "alarm", "list"), 60)
        expect_no_repair(cluster)
        expect("the value of the right member", Keys(right).do("GET", "/key")[1]["node"]["value"], "the right value")


@options(not_on_etcd="about LevelDB")
def test_undecided_contents_replace_no_keyspace() -> None:
    """The member that differs is down, so the one that lags cannot find the difference itself."""
    with lib.Cluster(3, ["--experimental-corrupt-check-time=1s", *SHORT_LOG]).start() as cluster:
        source, odd, lagging = cluster.members
        leave_behind(lagging, source, odd)
        Keys(odd).do("PUT", "/key", {"value": "the right value"})
        odd.stop()
        change_on_disk(odd, b"the right value", b"the wrong value")
        odd.launch()
        until("both refuse reads", lambda: refuses_reads(source) and refuses_reads(odd), 60, pause_s=0.5)
        odd.stop()
        lagging.launch()
        wait_withheld(source)
        lagging.expect_not_logged(COPIED)
        expect("the source refuses", refuses_reads(source))


@options(not_on_etcd="about LevelDB")
def test_difference_outlasts_the_keyspace_of_the_other_member() -> None:
    """That member loses its WAL before either of the two refuses requests."""
    with lib.Cluster(3, SHORT_LOG).start() as cluster:
        source, other, lagging = cluster.members
        leave_behind(lagging, source, other)
        make_chains_differ(source, other)
        until("both would remember that after a restart", lambda: all(has_mark(m, "differs") for m in (source, other)))
        other.crash()
        other.lose_wal()
        other.launch()
        lagging.launch()
        wait_withheld(source)
        until("the source refuses", lambda: refuses_reads(source), 60, pause_s=0.5)
        lib.throughout("nobody copies the source", lambda: COPIED not in other.log() + lagging.log(), 5, 0.5)
        expect("the source's mark", has_mark(source, "differs"), True)


@options(not_on_etcd="about LevelDB")
def test_snapshot_keeps_a_keyspace_that_differed() -> None:
    """Its member is too far behind to learn that a majority has decided against it."""
    with lib.Cluster(3, SHORT_LOG).start() as cluster:
        source, odd, third = cluster.members
        third.stop()
        make_chains_differ(source, odd)
        until("it would remember that", lambda: has_mark(odd, "differs"))
        odd.crash()
        third.launch()
        until("the others serve", lambda: not has_mark(source, "differs") and not refuses_reads(source), 60, pause_s=0.5)
        leave_behind(odd, source, third)
        odd.launch()
        odd.wait_log(COPIED)
        expect("the kept keyspaces", len(glob.glob(f"{odd.data_dir}/member/db.kept-*")), 1)
        until("it serves", lambda: not refuses_reads(odd), 60, pause_s=0.5)
        expect("its mark", has_mark(odd, "differs"), False)


@options(not_on_etcd="about LevelDB")
def test_copy_that_missed_the_difference_repairs_no_member_in_dispute() -> None:
    with lib.Cluster(3, SHORT_LOG).start() as cluster:
        source, other, copy = cluster.members
        leave_behind(copy, source, other)
        other.stop()
        copy.launch()
        copy.wait_log(COPIED)
        copy.stop()
        other.start()
        make_chains_differ(source, other)
        until("both would remember that", lambda: all(has_mark(m, "differs") for m in (source, other)))
        other.crash()
        other.lose_wal()
        copy.launch()
        other.launch()
        other.wait_log("waiting for")
        until("the source refuses", lambda: refuses_reads(source), 60, pause_s=0.5)
        lib.throughout("the member is not repaired", lambda: "receiving the keyspace" not in other.log(), 8, 0.5)
        expect("the source's mark", has_mark(source, "differs"), True)


@options(not_on_etcd="about comparisons of ours")
def test_learner_that_never_started_leaves_no_copy_unconfirmed() -> None:
    with lib.Cluster(2, SHORT_LOG).start() as cluster:
        source, copy = cluster.members
        cluster.add_member(learner=True)
        with source.client() as client:
            client.put("key")
        copy.stop()
        os.truncate(f"{copy.data_dir}/member/db/CURRENT", 3)
        copy.launch()
        copy.wait_log("repair 1 of this member is complete")
        until("it is confirmed", lambda: not has_mark(copy, "copied"), 60)


def always_comparing(quota_mib):
    return lib.Cluster(2, ["--experimental-corrupt-check-time=100ms", f"--quota-backend-bytes={quota_mib << 20}"]).start()


def fill(client):
    """Leaves 2.5 MB of a quota of 32 MiB."""
    for i in range(310):
        client.put(f"live/{i}", bytes(100000))


def put_and_compact(client, size=0, is_physical=False):
    client.call("KV/Compact", msg((1, client.put("tick", bytes(size)).header.revision), (2, int(is_physical))))


@options(cases=["near-the-quota", "physical", "defragmented"], not_on_etcd="about comparisons of ours")
def test_comparison_gives_way_to_a_compaction(case: str) -> None:
    """A comparison holds no quota. It holds files, so only a defragmentation ends it."""
    with always_comparing(32 if case == "near-the-quota" else 256) as cluster:
        leader = cluster.wait_leader()
        with leader.client() as client:
            def compact():
                for size in 1400000, 0:
                    put_and_compact(client, size, case == "physical")
                if case == "defragmented":
                    client.call("Maintenance/Defragment", timeout=60)
                until("the space is free", lambda: all(m.metric("etcd_mvcc_db_total_size_in_use_in_bytes") < 32e6 for m in cluster.members))
                return "so that space can be freed" in leader.log()

            fill(client)
            if case == "defragmented":
                until("a hash is given up", compact, 60)
            else:
                throughout("no hash is given up", lambda: not compact(), 3)
        marks = {m: m.log_mark() for m in cluster.members}  # The load may have moved the leadership.
        until("a comparison is complete", lambda: any("compared what 2 of 2" in m.log(mark) for m, mark in marks.items()), 60)
        expect("the alarms", ctl(leader, "alarm", "list"), "")


@options(not_on_etcd="about comparisons of ours")
def test_compactions_of_a_nearly_full_store_postpone_no_comparison() -> None:
    with always_comparing(32) as cluster:
        leader = cluster.wait_leader()
        with leader.client() as client:
            def count():
                return sum(m.log(mark).count("compared what 2 of 2") for m, mark in marks.items())

            fill(client)
            marks = {m: m.log_mark() for m in cluster.members}
            until("no hash is older than the data", lambda: count() >= 2, 60)
            until("further ones are complete", lambda: put_and_compact(client) or count() >= 7, 60)
        leader.expect_not_logged("is postponed")


@options(not_on_etcd="about LevelDB")
def test_no_keyspace_is_given_up_for_one_in_dispute() -> None:
    """The counts of grants differ, as after a migration by 0.1.0, so the fingerprints alone would choose a winner."""
    grants = 333
    with lib.Cluster(2, ["--experimental-corrupt-check-time=1s"]).start() as cluster:
        odd = cluster.members[1]
        with odd.client() as client:
            for _ in range(grants):
                client.grant(6000)
        Keys(odd).do("PUT", "/key", {"value": "the right value"})
        odd.stop()
        change_on_disk(odd, b"the right value", b"the wrong value")
        odd.launch()
        until("both refuse reads", lambda: all(map(refuses_reads, cluster.members)), 60, pause_s=0.5)
        cluster.stop(settle=False)
        count, higher = (n.to_bytes(8, "little") for n in (grants, grants + 1))
        log = b"".join(path.read_bytes() for path in Path(odd.data_dir).glob("member/db/*.log"))
        records = set(re.findall(count + b".{16}" + count, log, re.DOTALL))
        expect("a record with the count", records)
        for record in records:
            change_on_disk(odd, record, higher + record[8:])
        for member in cluster.members:
            member.launch()
        for member in cluster.members:
            member.wait_state("disputed")
        lib.throughout("both keep their keyspaces", lambda: not any("repairing the keyspace" in m.log() for m in cluster.members), 8, 0.5)


@options(not_on_etcd="about LevelDB")
def test_learner_that_is_a_copy_delays_no_repair() -> None:
    """It cannot be confirmed while a voter differs, and two of four members are no majority."""
    role = msg((1, "the right role"))
    with lib.Cluster(3, SHORT_LOG).start() as cluster:
        source, second, odd = cluster.members
        learner = cluster.add_member(learner=True)
        with source.client() as client:
            client.call("Auth/RoleAdd", role)
        leave_behind(learner, source, second, odd)
        odd.stop()
        change_on_disk(odd, b"the right role", b"the wrong role")
        learner.launch()
        learner.wait_log(COPIED)
        with source.client(wait_for_ready=True) as client:
            client.call("Auth/RoleDelete", role)
        odd.launch()
        odd.wait_log("repair 1 of this member is complete")
        until("all are confirmed", lambda: not any(has_mark(m, "copied") for m in cluster.members), 60)
