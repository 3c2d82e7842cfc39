"""The rules of raftd/identity/README.md: incarnations, force-new-cluster, removal, and WALs of other keyspaces."""

import os
import re
import shutil
import subprocess

from tests import lib
from tests.cluster.shared.advice import follow
from tests.cluster.shared.damage import conclavectl, digests, exits
from tests.cluster.shared.identity import FORCE, forced_copy, holds, restart, write
from tests.cluster.shared.membership import add_member, ctl, ids
from tests.cluster.shared.snapshots import restore_args, run
from tests.lib import Failure, RpcError, error_of, expect, options, pb, until
from tests.lib.harness import Cluster, Member, Target
from tests.lib.ports import free_port

NOT_ETCD = "etcd has no incarnations"
QUICK = ["--heartbeat-interval", "50", "--election-timeout", "500"]


def logs(member, text):
    member.wait_log(text, member.start_mark())


def restore(member, backup):
    member.stop()
    shutil.rmtree(member.data_dir)
    run([conclavectl(member), "snapshot", "restore", *restore_args(member, backup)])


@options(not_on_etcd=NOT_ETCD)
def test_identity_forced_member_leaves_its_peers_alone(target):
    with Cluster(target, 3, QUICK).start() as cluster:
        *live, forced = cluster.members
        before = forced.status().header
        forced.stop()
        copy = forced_copy(forced)
        write(copy, "copy")
        copy.stop()
        cluster.members.remove(copy)
        restart(forced, *FORCE)
        write(forced, "forced")
        after = forced.status().header
        if (before.cluster_id, before.member_id) != (after.cluster_id, after.member_id):
            raise Failure("the IDs have changed")
        for m in live:
            logs(m, "is in another incarnation")
            write(m, m.name)
            holds(m, "forced", False)
            holds(m, "copy", False)
            holds(forced, m.name, False)
        cluster.stop(settle=False)
    return "two clusters"


@options(not_on_etcd=NOT_ETCD)
def test_identity_force_acts_once(target):
    """The setting is forgotten on the rescued host, and copied to the hosts that join it."""
    with Cluster(target, 1, QUICK).start() as cluster:
        first = cluster.members[0]
        cluster.flags += FORCE
        restart(first)
        write(first, "rescued")
        for name in ("n2", "n3"):
            add_member(cluster, first, name).start()
            cluster.wait_healthy()
        for m in cluster.members:
            m.stop()
            write(next(o for o in cluster.members if o is not m), f"without-{m.name}")
            m.start()
            holds(m, f"without-{m.name}")
            logs(m, "force-new-cluster is ignored")
        cluster.stop()
        cluster.flags = QUICK
        restart(first)
        logs(first, "takes part at term")
        restart(first, *FORCE)
        holds(first, "without-n3")
        if list(ids(first)) != [first.name]:
            raise Failure(f"the setting was not armed again: {ids(first)}")
        cluster.stop()
    return "ignored three times, then armed again"


@options(not_on_etcd=NOT_ETCD)
def test_identity_force_on_a_learner(target):
    with Cluster(target, 1, QUICK).start() as cluster:
        voter = cluster.members[0]
        write(voter, "key")
        learner = add_member(cluster, voter, "learner", "--learner")
        learner.launch()
        until("the learner is published", lambda: "learner" in ids(voter))
        logs(learner, "ready to serve client requests")
        cluster.stop()
        restart(learner, *FORCE)
        write(learner, "more")
        holds(learner, "key")
        cluster.stop()
    return "promoted"


@options(not_on_etcd=NOT_ETCD)
def test_identity_restore_leaves_a_member_out(target):
    """The third member is from before the restore, and then from an earlier restore of the same file."""
    with Cluster(target, 3, [*QUICK, "--strict-reconfig-check=false"]).start() as cluster:
        *restored, stale = cluster.members
        backup = os.path.join(cluster.dir, "backup")
        write(stale, "saved")
        ctl(stale, "snapshot", "save", backup)
        for turn, refusal in enumerate(("is in another incarnation", "this member was restored and that one was not")):
            for m in cluster.members:
                write(m, "later")
            for m in restored:
                m.stop()
            for m in restored:
                restore(m, backup)
                m.launch()
            for m in restored:
                logs(m, refusal)
                holds(m, "saved")
                holds(m, "later", False)
            joiner = add_member(cluster, restored[0], f"joiner{turn}", "--learner")
            joiner.own_way = cluster.way()
            joiner.launch()
            logs(joiner, "ready to serve client requests")
            joiner.stop()
            joiner.launch()  # The stale member sends its notes again.
            logs(joiner, "ready to serve client requests")
            joiner.expect_not_logged("came back with")  # It must not believe the stale one.
            joiner.stop()
            cluster.members.remove(joiner)
            if stale.proc.poll() is not None or stale.healthy():
                raise Failure("the stale member has exited, or serves")
            cluster.stop(settle=False)
            for m in cluster.members:
                restore(m, backup)
            cluster.start()
        cluster.stop()
    return "ignored twice"


@options(cases=["restored", "joined"], not_on_etcd=NOT_ETCD)
def test_identity_restore_from_different_files(third, target):
    """The files have equal revisions and counts, so the members are in one incarnation. A third member that joins gets no copy."""
    def value(member, timeout):
        with member.client(wait_for_ready=True) as client:
            read = pb.RangeRequest(key=b"key", serializable=True)
            return client.call("KV/Range", read, pb.RangeResponse, timeout=timeout).kvs[0].value

    with lib.Cluster(3, QUICK, target=target) as cluster:
        first, second, odd = cluster.members
        for text, members in ("right", [first, second]), ("wrong", [odd]):
            backup = os.path.join(cluster.dir, text)
            with Cluster(target, 1, QUICK).start() as source:
                ctl(source.members[0], "put", "key", text)
                ctl(source.members[0], "snapshot", "save", backup)
            for m in members:
                run([conclavectl(m), "snapshot", "restore", *restore_args(m, backup)])
        odd.launch()
        odd.wait_state("in-doubt")
        first.launch()
        for m in odd, first:
            logs(m, "has chain hash")
            if third == "restored":
                logs(m, "restore them from the same file")
            m.wait_state("joining")
            expect("a read fails", error_of(value, m, 0.5) is not None)
        if third == "joined":
            shutil.rmtree(second.data_dir)
            second.state = "existing"
            second.launch()
            until("the snapshot is withheld", lambda: "has to wait for its snapshot" in odd.log() + first.log())
            for m in cluster.members:
                expect(f"a read at {m} fails", error_of(value, m, 1) is not None)
            for m in cluster.members:
                m.expect_not_logged("repairing the keyspace")
            return
        second.launch()
        for m in odd, first, second:
            expect(f"the first response of {m}", until("a response", lambda m=m: value(m, 5), 60, despite=RpcError), b"right")
        odd.wait_log("repairing the keyspace")
        for m in first, second:
            m.expect_not_logged("repairing the keyspace")
        until("all are confirmed", lambda: not any(os.path.exists(f"{m.data_dir}/member/uncompared") for m in cluster.members), 60)


@options(not_on_etcd=NOT_ETCD)
def test_identity_wiped_founder_of_a_restored_cluster(target):
    """Its own flags list nobody else, so it bootstraps without asking."""
    with Cluster(target, 1, QUICK).start() as cluster:
        founder = cluster.members[0]
        founder.own_way = cluster.way()
        backup = os.path.join(cluster.dir, "backup")
        write(founder, "saved")
        ctl(founder, "snapshot", "save", backup)
        restore(founder, backup)
        cluster.start()
        for name in ("n2", "n3"):
            add_member(cluster, founder, name).start()
            cluster.wait_healthy()
        founder.stop()
        shutil.rmtree(founder.data_dir)
        exits(founder, "has lost its log")
        holds(cluster.members[1], "saved")
    return "refused"


@options(not_on_etcd=NOT_ETCD)
def test_identity_no_bootstrap_beside_a_later_incarnation(target):
    """After a rescue, and after a restore that changes the cluster ID."""
    with Cluster(target, 3, QUICK).start() as cluster:
        survivor, wiped, _ = cluster.members
        backup = os.path.join(cluster.dir, "backup")
        ctl(survivor, "snapshot", "save", backup)
        cluster.stop()
        shutil.rmtree(wiped.data_dir)
        restart(survivor, *FORCE)
        survivor.wait_healthy()
        restart(survivor)  # It no longer knows the former peers' URLs.
        survivor.wait_healthy()
        exits(wiped, "may not vote without what it had")
        survivor.stop()
        run([target.program, "restore", backup, "--config-file=", "--bump-revision", "5",
             *survivor.args()[1:]])
        restart(survivor)
        logs(survivor, "takes part at term")
        exits(wiped, "its cluster was restored or rescued")
    return "refused twice"


@options(not_on_etcd=NOT_ETCD)
def test_identity_no_restore_under_etcd(target):
    with Cluster(Target("etcd"), 1).start() as cluster:
        etcd = cluster.members[0]
        backup = os.path.join(cluster.dir, "backup")
        ctl(etcd, "snapshot", "save", backup)
        done = subprocess.run([target.program, "restore", backup, "--config-file=", *etcd.args()[1:]],
                              capture_output=True, text=True, check=False)
        if done.returncode != 1 or "is in use" not in done.stderr:
            raise Failure(f"status {done.returncode}: {done.stderr}")
    return "refused"


@options(not_on_etcd=NOT_ETCD)
def test_identity_force_after_a_restore_of_three(target):
    with Cluster(target, 3, QUICK).start() as cluster:
        backup = os.path.join(cluster.dir, "backup")
        ctl(cluster.members[0], "snapshot", "save", backup)
        cluster.stop()
        for m in cluster.members:
            restore(m, backup)
        cluster.flags += FORCE
        cluster.start()
        write(cluster.members[0], "key")
        holds(cluster.members[2], "key")
        cluster.stop()
    return "one cluster"


@options(not_on_etcd=NOT_ETCD)
def test_identity_wal_of_another_keyspace(target):
    with Cluster(target, 1) as cluster:
        m = cluster.members[0]
        old, new, backup = (os.path.join(m.dir, name) for name in ("old wal", "new", "backup"))
        cluster.flags = ["--wal-dir", old]
        cluster.start()
        write(m, "saved")
        ctl(m, "snapshot", "save", backup)
        ctl(m, "del", "saved")
        m.stop()
        evidence = digests(old)
        shutil.rmtree(m.data_dir)
        run([conclavectl(m), "snapshot", "restore", *restore_args(m, backup), "--wal-dir", new])
        exits(m, f"but {old} holds WAL", "Nothing was changed")
        m.proc = None
        restore(m, backup)
        said = exits(m, "which holds another WAL")
        if digests(old) != evidence:
            raise Failure("the old WAL was changed")
        follow(m, re.search(r"`(mv [^`]+)`", said)[1])
        m.start()
        holds(m, "saved")
        cluster.stop()
    return "refused twice"


@options(not_on_etcd=NOT_ETCD)
def test_identity_removed_member_finds_out(target):
    """A learner, which never campaigns, connects before the voter has loaded its member list."""
    with Cluster(target, 1, QUICK).start() as cluster:
        voter = cluster.members[0]
        learner = add_member(cluster, voter, "learner", "--learner")
        learner.launch()
        learner_id = until("the learner is published", lambda: ids(voter).get("learner"))
        logs(learner, "ready to serve client requests")
        learner.stop()
        ctl(voter, "member", "remove", learner_id)
        restart(voter)
        voter.wait_healthy()
        paused = voter.pause(["stored"])
        voter.kill("raftd")
        learner.launch()
        logs(learner, "connected to member")
        voter.resume(paused)
        logs(learner, "permanently removed from the cluster")
        learner.proc.wait(20)
        follow(learner, re.search(r"`(conclave reset [^`]+)`", learner.log().rsplit("permanently removed")[-1])[1])
        if os.path.exists(os.path.join(learner.data_dir, "member")):
            raise Failure("the advice left the data in place")
        cluster.stop()
    return "told"


@options(not_on_etcd=NOT_ETCD)
def test_identity_quorum_outweighs_a_removal_notice(target):
    """A forced member has lost its record, and so no longer knows that it left the others."""
    with Cluster(target, 3).start() as cluster:
        *live, forced = cluster.members
        restart(forced, *FORCE)
        write(forced, "forced")
        forced.stop()
        write(live[0], "live")
        os.unlink(os.path.join(forced.data_dir, "member/identity"))
        restart(forced)
        for m in live:
            logs(m, "lists this member as removed, but a quorum does not")
            holds(m, "live")
        cluster.stop(settle=False)
    return "ignored"


@options(not_on_etcd=NOT_ETCD)
def test_identity_all_disks_rolled_back(target):
    """The copies are of different ages, so only the newest is a WAL that nobody refuses."""
    with Cluster(target, 3, QUICK).start() as cluster:
        *older, newest = cluster.members
        for m, other in (older, reversed(older)):
            m.stop()
            shutil.copytree(m.data_dir, m.data_dir + ".copy")
            m.start()
            other.stop()  # so that `newest` certainly hears of m's progress
            for _ in range(2):
                write(m, "key")
            other.start()
        cluster.stop()
        shutil.copytree(newest.data_dir, newest.data_dir + ".copy")
        for m in reversed(cluster.members):
            shutil.rmtree(m.data_dir)
            os.rename(m.data_dir + ".copy", m.data_dir)
            m.launch()
            logs(m, "takes part at term" if m is newest else "waiting for a quorum of the other voters")
        logs(newest, "restart one member with --force-new-cluster")
        restart(newest, *FORCE)
        holds(newest, "key")
        cluster.members = [newest]
        for m in older:
            m.stop()
            shutil.rmtree(m.data_dir)
            ctl(newest, "member", "add", m.name, "--peer-urls", m.peer_url)
            cluster.members.append(m)
            m.state = "existing"
            m.start()
        cluster.check_equal()
        cluster.stop()
    return "rescued"


@options(not_on_etcd=NOT_ETCD)
def test_identity_copy_calls_before_the_original_answers(target):
    """The original is behind a forwarder, which starts only when the copy has the newest connection."""
    with Cluster(target, 1, QUICK).start() as cluster:
        voter = cluster.members[0]
        original = add_member(cluster, voter, "original", "--learner")
        original.launch()
        logs(original, "ready to serve client requests")
        ctl(voter, "member", "promote", ids(voter)["original"])
        original.wait_healthy()
        original.stop()
        copy, hidden = Member(cluster, "copy"), f"127.0.0.1:{free_port()}"
        shutil.copytree(original.data_dir, copy.data_dir)
        cluster.members.append(copy)
        original.own_way = [*cluster.way(), "--listen-peer-urls", f"http://{hidden}"]
        for m in copy, original:  # A connection displaces only those of earlier starts.
            m.launch()
            logs(m, "connected to member")
        paused = copy.pause(["raftd"])
        for m, event in (original, lambda: restart(voter)), (copy, lambda: copy.resume(paused)):
            before = m.log_mark()
            event()
            m.wait_log("connected to member", before)
        with subprocess.Popen([target.program, "gateway", "start", f"--listen-addr=127.0.0.1:{original.peer_port}",
                               f"--endpoints={hidden}"], stdout=subprocess.DEVNULL, stderr=subprocess.DEVNULL) as forwarder:
            try:
                write(voter, "key")
            finally:
                forwarder.terminate()
    return "the original counts"
