"""The cluster version rises once all members support it, lasts, and keeps the previous release out."""

import json
import os
from pathlib import Path

from tests.cluster.shared import snapshots
from tests.cluster.shared.backups import backup, must, restore
from tests.cluster.shared.divergence import COPIED, SHORT_LOG, leave_behind
from tests.cluster.shared.host_status import site
from tests.cluster.shared.membership import make_spare
from tests.compat.restarts import expect_agreement, restart_as
from tests.lib import Cluster, Target, expect, expect_in, options, pb, released_build, until
from tests.lib.cluster import Member

OURS = {"not_on_etcd": "it is about releases of Conclave"}
WITH_PREVIOUS = {"needs": ["install", "released:0.4.0"], **OURS}


def previous() -> Target:
    return Target("conclave", released_build("0.4.0"))


def version_at(member: Member) -> tuple[int, int]:
    """The version that it has applied, and the format of its directory."""
    return int(member.metric("conclave_cluster_version")), int(Path(member.data_dir, "format").read_text())


def holders(member: Member) -> list[str]:
    return json.loads(member.http("/conclave/status")[1])["cluster_version_held_by"]


def expect_version(version: int, *members: Member) -> None:
    for member in members:
        until(f"{member} has version {version}", lambda m=member: version_at(m) == (version, version))


def write_everywhere(*members: Member) -> None:
    """A version that had been proposed before would be applied by now."""
    for member in members:
        with member.client(wait_for_ready=True) as client:
            client.put("key")


def expect_refused_directory(member: Member) -> None:
    member.crash()
    member.target = previous()
    member.launch()
    expect("the exit status of the previous release", member.proc.wait(60), 1)
    expect_in("has format 5", member.log())


def joins_only_once_upgraded(cluster: Cluster, leader: Member) -> None:
    joiner = cluster.add_member(learner=True)
    joiner.target = previous()
    joiner.launch()
    leader.wait_log("does not support this cluster's version: upgrade that member")
    joiner.crash()
    joiner.target = cluster.target
    joiner.launch()
    cluster.promote(joiner)
    cluster.wait_healthy()
    expect_agreement(cluster)


@options(**OURS)
def test_waits_for_an_absent_member_and_lasts() -> None:
    with Cluster(3, SHORT_LOG) as cluster:
        one, two, late = cluster.members
        for member in one, two:
            member.launch()
        for member in one, two:
            member.wait_state("serving")
        leave_behind(late, one, two)
        expect_version(4, one, two)
        with one.client() as client:
            absent, = (m.name or f"{m.ID:x}" for m in client.call("Cluster/MemberList", b"", pb.MemberListResponse).members
                       if late.peer_url in m.peerURLs)
        until("the absent member holds it back", lambda: holders(one) == [absent])
        late.start()
        expect_version(5, one, two, late)
        until("nobody holds it back", lambda: holders(one) == [])
        # Without a quorum nobody can commit it again, so it has to come from the keyspace.
        cluster.stop()
        one.launch()
        one.wait_state("no-quorum", "cut-off", "in-doubt")
        expect_version(5, one)


@options(**OURS)
def test_status_names_who_holds_it_back(target: Target) -> None:
    with site(target, 3) as cluster:
        one, two, _ = cluster.members
        for host in one, two:
            host.launch()
        one.wait_healthy()
        expect_in("the cluster version stays at 4 until this release runs on ", must(1, "", *one.command("status", "--timeout=30s")))


@options(**OURS)
def test_travels_in_a_snapshot() -> None:
    with Cluster(1, SHORT_LOG).start() as cluster:
        leader = cluster.members[0]
        learner = cluster.add_member(learner=True)
        leave_behind(learner, leader)
        learner.launch()
        learner.wait_log(COPIED)
        learner.wait_state("learner")
        expect_version(5, learner)


@options(**WITH_PREVIOUS)
def test_a_downgrade_is_possible_until_it_rises() -> None:
    with Cluster(3) as cluster:
        one, two, old = cluster.members
        old.target = previous()
        cluster.start()
        for leader in old, one:
            cluster.move_leader(leader)
            write_everywhere(*cluster.members)
        expect_version(4, one, two)
        until("the old member holds it back", lambda: holders(one) == [old.name])
        restart_as(two, previous(), crash=True)
        restart_as(two, cluster.target)
        restart_as(old, cluster.target)
        expect_version(5, *cluster.members)
        expect_agreement(cluster)
        expect_refused_directory(two)
        snapshots.ctl(one, "snapshot", "save", f"{cluster.dir}/file")
        with Cluster(1, target=previous()) as back:
            member, = back.members
            snapshots.run([f"{previous().program}ctl", "snapshot", "restore", *snapshots.restore_args(member, f"{cluster.dir}/file")])
            with back.start().client() as client:
                expect("the key in a later snapshot", client.get("key")[0] is not None)


@options(**WITH_PREVIOUS, cases=["bootstrap", "restore", "rescue"])
def test_locks_out_the_previous_release(beginning: str) -> None:
    with Cluster(1) as cluster:
        os.chdir(cluster.dir)
        one, = cluster.members
        if beginning != "bootstrap":
            one.target = previous()
            cluster.start()
            one.target = cluster.target
            path = backup(one)
            one.stop()
            if beginning == "rescue":
                os.mkdir(f"{one.data_dir}/member/rescuing")
                one.flags = ["--force-new-cluster"]
            else:
                restore(one, path)
        cluster.start()
        expect_version(5, one)
        joins_only_once_upgraded(cluster, one)
        expect_refused_directory(one)


@options(**WITH_PREVIOUS)
def test_restored_members_refuse_one_that_would_skip_their_recovery() -> None:
    with Cluster(1).start() as source, Cluster(3) as cluster:
        os.chdir(cluster.dir)
        path = backup(source.members[0])
        one, two, old = cluster.members
        for member in cluster.members:
            restore(member, path)
        old.target = previous()
        for member in old, one:
            member.launch()
        one.wait_log("does not support this cluster's version: upgrade that member")
        old.crash()
        old.target = cluster.target
        for member in old, two:
            member.launch()
        cluster.wait_healthy()
        expect_version(5, *cluster.members)
        expect_agreement(cluster)


@options(**WITH_PREVIOUS)
def test_a_standby_of_the_previous_release_is_not_counted_on() -> None:
    with Cluster(1).start() as cluster:
        leader, = cluster.members
        expect_version(5, leader)
        standby, current = make_spare(cluster), cluster.target
        cluster.target = previous()
        standby.start()
        leader.wait_log("upgrade that standby")
        standby.stop()
        cluster.target = current
        standby.start()
        leader.wait_log("a standby is available")
