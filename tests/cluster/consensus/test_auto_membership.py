"""auto-membership, case by case: the bootstrap, replacements, a changing list, and the rescue."""

import os
import shutil
import subprocess
from pathlib import Path

from tests.cluster.shared.auto_membership import OPEN, PAST, SETTLE_S, AutoCluster, Writer
from tests.lib import Cluster, error_of, expect, hold, options, throughout, until
from tests.lib.certificates import etcdctl
from tests.lib.client import ROOT
from tests.lib.wire.protobuf import msg

WAITS = "waits to join: "


def has_log(member):
    return os.path.isdir(f"{member.data_dir}/member/wal") and bool(os.listdir(f"{member.data_dir}/member/wal"))


def expect_waiting(members, reason):
    for member in members:
        member.wait_log(reason, member.start_mark(), timeout_s=90)
        expect(f"{member} runs and has no log", (member.is_running, has_log(member)), (True, False))


def test_empty_disk_replaces_its_former_self():
    with AutoCluster(logins=True).start() as cluster, Writer(cluster) as writer:
        for role in ("leader", "follower"):
            lost = cluster.pick(role)
            before = {m: m.id for m in cluster.members}
            writer.check()
            cluster.take_disk(lost)
            lost.launch()
            cluster.wait_complete()
            expect("the members with a new ID", [m for m in cluster.members if m.id != before[m]], [lost])
        writer.check()
        for member in cluster.members:
            member.expect_not_logged("rejected a member's connection")
            member.expect_not_logged("refused a connection")


def test_no_client_is_served_before_logins_are_enabled():
    with AutoCluster(logins=True) as cluster:
        clients = [member.client(user=None) for member in cluster.members]
        for member in cluster.members:
            member.launch()
        for client in clients:
            def is_denied(client=client):
                errors = [error_of(client.get, "key", serializable=True), error_of(client.put, "key")]
                expect("requests without a login fail", None not in errors)
                return errors == ["etcdserver: permission denied"] * 2
            until("a request is denied", is_denied, 90, pause_s=0.005)
        cluster.wait_complete()
        cluster.client().put("key")


def test_bootstrap_continues_after_a_bad_password_file():
    with AutoCluster(1, logins=True) as cluster:
        member, = cluster.members
        os.rename(cluster.password_file, f"{cluster.dir}/good")
        for text, error in ((None, "cannot read"), ("\n", "must have one line"), ("x" * 73, "must have one line")):
            if text:
                with open(cluster.password_file, "w", encoding="ascii") as file:
                    file.write(text)
            member.launch()
            expect("the exit status", member.proc.wait(90), 1)
            member.wait_log(error, member.start_mark())
        os.rename(f"{cluster.dir}/good", cluster.password_file)
        cluster.start()
        expect("an anonymous put", error_of(member.client(user=None).put, "key"), "etcdserver: permission denied")


def test_bootstrap_needs_all_members_one_list_and_the_permission():
    with AutoCluster() as cluster:
        first, second, third = cluster.members
        first.launch()
        second.launch()
        expect_waiting([first, second], "n3 does not respond")
        cluster.configure([third], listed=[third, second, first])
        third.launch()
        expect_waiting([third], "n1 has no data, and another initial-cluster")
        cluster.stop(settle=False)
        cluster.set_until(PAST)
        for member in cluster.members:
            member.launch()
        expect_waiting(cluster.members, "set bootstrap-until")
        cluster.set_until(OPEN)
        cluster.wait_complete()


def test_reload_allows_no_bootstrap_with_former_settings():
    with AutoCluster(1) as cluster:
        member, = cluster.members
        cluster.set_until(PAST)
        member.launch()
        expect_waiting([member], "set bootstrap-until")
        Path(f"{member.dir}/new.yml").write_text(f"initial-cluster: n1={member.peer_url}\nbootstrap-until: '{OPEN}'\n"
                                                 "bootstrap-snapshot: backup.db\n", encoding="ascii")
        os.rename(f"{member.dir}/new.yml", f"{member.dir}/conclave.yml")
        member.wait_log("need a restart: bootstrap-snapshot")
        throughout("it creates no log", lambda: not has_log(member), 2)


def test_member_that_was_removed_before_its_first_entry_joins_again():
    with AutoCluster(hosts=4).start() as cluster:
        late = cluster.hosts[3]
        late.launch()
        expect_waiting([late], "does not list n4")
        late.pause(["stored"])  # Its raftd takes no entry without it.
        cluster.set_size(4)
        late.wait_log("starting member", timeout_s=90)
        late.crash()
        cluster.set_size(3)
        cluster.wait_complete()
        cluster.set_size(4)
        late.launch()
        cluster.wait_complete()


def test_abandoned_bootstrap_gets_no_quorum():
    """The first attempt fails after it has created its log. Its disk returns when another attempt has succeeded."""
    with AutoCluster(logins=True) as cluster:
        first, second, third = cluster.members
        os.rename(cluster.password_file, f"{cluster.dir}/good")
        for member in cluster.members:
            member.launch()
        expect("the exit status", first.proc.wait(90), 1)
        abandoned = cluster.take_disk(first)
        offered = [Path(f"{m.data_dir}/member/applicant").read_text(encoding="ascii") for m in (second, third)]
        os.rename(f"{cluster.dir}/good", cluster.password_file)
        first.launch()
        expect("the IDs of both attempts", {int(text, 16) for text in offered} & set(cluster.wait_complete()), set())
        expect("the first attempt has a log", bool(os.listdir(f"{abandoned}/member/wal")))


def test_replacements_need_only_a_quorum():
    with AutoCluster(5).start() as cluster, Writer(cluster) as writer:
        *others, absent = cluster.members
        absent.stop()
        for lost in others[:2]:
            cluster.take_disk(lost)
            lost.launch()
            until(f"{lost} serves", lost.healthy, SETTLE_S)
        absent.launch()
        cluster.wait_complete()
        writer.check()


def test_empty_majority_waits_until_its_disks_return():
    with AutoCluster().start() as cluster, Writer(cluster) as writer:
        writer.check()
        *lost, survivor = cluster.members
        survivor.stop()  # After a crash it could be in doubt.
        disks = [cluster.take_disk(member) for member in lost]
        for member in lost:
            member.launch()
        expect_waiting(lost, "n3 does not respond")
        survivor.launch()
        survivor.wait_state("no-quorum")
        lost[0].stop()
        lost[0].launch()
        expect_waiting(lost[:1], "n3 has data. The leader adds it")
        cluster.put_disk(lost[1], disks[1])
        lost[1].launch()
        cluster.wait_complete()
        writer.check()


def test_membership_follows_the_list():
    with AutoCluster(1, hosts=5).start() as cluster, Writer(cluster) as writer:
        cluster.hosts[2].launch()
        expect_waiting(cluster.hosts[2:3], "initial-cluster does not list n3")
        for size in (5, 3, 5):
            cluster.set_size(size)
            for host in cluster.hosts:
                if host not in cluster.members:
                    host.stop()
                elif not host.is_running:
                    host.launch()
            cluster.wait_complete()
            writer.check()
        expect("the data of the removed member is kept", os.path.isdir(f"{cluster.hosts[4].data_dir}/replaced-member/wal"))


def test_running_member_stays_although_it_is_not_listed():
    """This election timeout makes the leader wait 15 s for a member, which outlasts a stall of the machine."""
    with AutoCluster(flags=["--election-timeout=3000"]).start() as cluster:
        leader = cluster.wait_leader()
        leader.wait_log("settings reloaded")  # The first contents count as new.
        since = leader.log_mark()
        cluster.configure([leader], listed=[leader])
        leader.wait_log("settings reloaded", since)
        throughout("all three are members", lambda: len(cluster.listed()) in (0, 3), 18)
        cluster.configure([leader])
        cluster.wait_complete()


def test_leader_that_is_not_listed_hands_over():
    """An applicant asks only the listed hosts. The priority must not bring the leadership back."""
    with AutoCluster(hosts=4) as cluster:
        *kept, unlisted, new = cluster.hosts
        unlisted.flags = ["--leader-priority=2"]
        cluster.start().move_leader(unlisted)
        cluster.set_members([*kept, new])
        new.launch()
        until(f"{new} serves", new.healthy, 90)
        leader = cluster.wait_leader()
        since = leader.log_mark()
        hold("a member with a higher priority would get the leadership in this time", 5)
        leader.expect_not_logged("has a higher leader-priority", since)
        unlisted.stop()
        cluster.wait_complete()


@options(cases={"intact": False, "without-wal": True})
def test_removed_member_joins_again_although_all_its_peers_are_gone(loses_wal):
    with AutoCluster(hosts=5).start() as cluster, Writer(cluster) as writer:
        first, second, absent, *new = cluster.hosts
        former = absent.id
        absent.stop()
        cluster.set_size(5)
        for host in new:
            host.launch()
            until(f"{host} serves", host.healthy, SETTLE_S)
        for host in (first, second):
            cluster.set_members([m for m in cluster.members if m is not host])
            host.stop()
            until(f"{host} is removed", lambda host=host: (ids := [m.ID for m in cluster.listed()]) and host.id not in ids, SETTLE_S)
        expect("the absent member is listed", former in [m.ID for m in until("a list", cluster.listed)], False)
        if loses_wal:
            absent.lose_wal()
        absent.launch()
        absent.wait_log("It applies again as a new member", absent.start_mark(), timeout_s=90)
        cluster.wait_complete()
        writer.check()


@options(namespaces=True)
def test_refused_promotion_names_its_cause_and_leaves_local_reads():
    with AutoCluster(1, hosts=2).start() as cluster:
        leader, full = cluster.hosts
        os.mkdir(full.data_dir)
        subprocess.run(["mount", "-t", "tmpfs", "-o", "size=512m,mode=700", "tmpfs", full.data_dir], check=True)
        try:
            full.launch()
            expect_waiting([full], "does not list n2")
            paused = full.pause(["stored"])  # The promotion waits for it.
            cluster.set_size(2)
            full.wait_log("starting member", timeout_s=90)
            space, junk = os.statvfs(full.data_dir), f"{full.data_dir}/junk"
            subprocess.run(["fallocate", "-l", str(space.f_bavail * space.f_frsize - (8 << 20)), junk], check=True)
            full.resume(paused)
            leader.wait_log("auto-membership has waited", timeout_s=90)
            with leader.client() as client:
                client.get("key")
                paused = leader.pause(["raftd"])
                error = error_of(client.get, "key", timeout=10)
                leader.resume(paused)
            expect("the error of a read without raftd", error, None)
            leader.wait_log("(n2): its state is disk-full")
            os.unlink(junk)
            cluster.wait_complete()
        finally:
            subprocess.run(["umount", "--lazy", full.data_dir], check=True)


def test_application_needs_a_certificate_for_the_listed_host():
    with AutoCluster().start() as cluster:
        lost, former = cluster.members[2], cluster.members[2].id
        cluster.tls.authority("other")
        cluster.tls.sign("foreign", "other", "member")
        cluster.tls.sign("misnamed", "ca", "member", "subjectAltName=IP:127.0.0.2")
        cluster.take_disk(lost)
        good = [f"--peer-client-{kind}-file={cluster.tls.path(name)}" for kind, name in (("cert", "server.pem"), ("key", "server.key"))]
        for name, more in (("foreign", []), ("misnamed", good)):
            lost.flags = [f"--peer-cert-file={cluster.tls.path(name)}.pem", f"--peer-key-file={cluster.tls.path(name)}.key", *more]
            lost.launch()
            expect_waiting([lost], WAITS)
            expect("the former member is listed", former in [m.ID for m in until("a list", cluster.listed)])
            lost.stop()
        lost.flags = []
        lost.launch()
        expect("the former member is replaced", former not in cluster.wait_complete())


@options(cases={"known": False, "unknown": True})
def test_old_majority_stops_after_a_rescue(is_from_an_older_disk):
    with AutoCluster().start() as cluster:
        survivor, *lost = cluster.members
        survivor.client(wait_for_ready=True).put("kept")
        cluster.settle()
        survivor.stop()
        if is_from_an_older_disk:
            older = shutil.copytree(survivor.data_dir, f"{survivor.dir}/older")
            survivor.start()
            for member in lost:
                cluster.take_disk(member)
                member.launch()
                cluster.wait_complete()
            cluster.put_disk(survivor, older)
        disks = [cluster.take_disk(member) for member in lost]
        survivor.flags = ["--force-new-cluster"]
        survivor.start()
        for member, disk in zip(lost, disks):
            cluster.put_disk(member, disk)
            member.launch()
        for member in lost:
            expect(f"the exit status of {member}", member.proc.wait(90) != 0)
            member.wait_log("a rescue has divided the cluster", member.start_mark())
        survivor.stop()
        for member in lost:
            member.launch()
            expect(f"{member} remembers that", member.proc.wait(90) != 0)
            cluster.take_disk(member)
        for member in cluster.members:
            member.launch()
        survivor.wait_log("adds no member while force-new-cluster is set", survivor.start_mark(), timeout_s=90)
        expect_waiting(lost, "but not force-new-cluster")
        survivor.stop()
        survivor.flags = []
        survivor.launch()
        cluster.wait_complete()
        expect("the key", lost[0].client(wait_for_ready=True).get("kept")[0] is not None)


def test_earlier_of_two_rescues_stops():
    with AutoCluster().start() as cluster:
        earlier, later, _ = cluster.members
        cluster.stop()
        earlier.flags = later.flags = ["--force-new-cluster"]
        earlier.start()
        earlier.stop()
        hold("an incarnation has its time in units of 16 s", 16)
        later.start()
        earlier.flags = []
        earlier.launch()
        expect("its exit status", earlier.proc.wait(90) != 0)
        earlier.wait_log("a rescue has divided the cluster", earlier.start_mark())
        later.client(wait_for_ready=True).put("key")


def test_disk_of_an_abandoned_rescue_stops():
    with AutoCluster().start() as cluster:
        rescued = cluster.members[0]
        cluster.stop()
        rescued.flags = ["--force-new-cluster"]
        rescued.start()
        rescued.flags = []
        abandoned = cluster.take_disk(rescued)
        cluster.start().client().put("later")
        cluster.put_disk(rescued, abandoned)
        rescued.launch()
        expect("its exit status", rescued.proc.wait(90) != 0)
        rescued.wait_log("a rescue has divided the cluster", rescued.start_mark())
        cluster.take_disk(rescued)
        rescued.launch()
        cluster.wait_complete()
        expect("the later key", cluster.client().get("later")[0] is not None)


def test_old_disk_that_has_removed_the_rescued_member_stops_no_rescue():
    with AutoCluster().start() as cluster:
        rescued, old, empty = cluster.members
        rescued.stop()
        older = cluster.take_disk(rescued)
        rescued.launch()
        cluster.wait_complete()
        cluster.stop()
        cluster.put_disk(rescued, older)
        cluster.take_disk(empty)
        old.launch()
        old.wait_state("no-quorum")
        rescued.flags = ["--force-new-cluster"]
        rescued.launch()
        rescued.wait_log("is in another incarnation", rescued.start_mark(), timeout_s=90)
        rescued.client(wait_for_ready=True).put("key")
        rescued.stop()
        rescued.flags = []
        rescued.launch()
        empty.launch()
        expect("the old disk's exit status", old.proc.wait(90) != 0)
        old.wait_log("a rescue has divided the cluster", old.start_mark())
        cluster.take_disk(old)
        old.launch()
        cluster.wait_complete()


@options(cases={"with-logins": True, "without-logins": False})
def test_bootstrap_from_a_snapshot(has_logins):
    with Cluster(1, tls=True).start() as source, AutoCluster(logins=True) as cluster:
        revision = source.client().put("key", "value").header.revision
        expect("a v2 write", source.members[0].http("/v2/keys/queue?value=secret", "")[0], 201)
        login = ["--user", ":".join(ROOT)] if has_logins else []
        if has_logins:
            source.enable_auth()
            with open(cluster.password_file, "w", encoding="ascii") as file:
                file.write("not the password of the snapshot")
        else:
            source.client().call("Auth/UserAdd", msg((1, "root"), (3, msg((1, True)))))  # without a password
        snapshot = f"{cluster.dir}/snapshot.db"
        cluster.flags.append(f"--bootstrap-snapshot={snapshot}")
        for member in cluster.members:
            member.launch()
        expect_waiting(cluster.members[:1], "(bootstrap-snapshot): No such file")
        saved = etcdctl(source.tls, source.members[0], "--dial-timeout=25s", "--command-timeout=25s", *login, "snapshot", "save", snapshot)
        expect("snapshot save", saved.returncode, 0)
        cluster.wait_complete()
        later = cluster.client().put("later").header.revision
        expect("the revision leaves room for lost writes", later > revision + 1000000)
        cluster.take_disk(cluster.members[0])
        cluster.members[0].launch()
        cluster.wait_complete()
        for member in cluster.members:
            client = member.client(wait_for_ready=True)
            expect("the revisions", [client.get(key)[0].mod_revision for key in ("key", "later")], [revision, later])
            expect("an anonymous get", error_of(member.client(user=None, wait_for_ready=True).get, "key"),
                   "etcdserver: permission denied")
            expect("an anonymous v2 get", member.http("/v2/keys/queue")[0], 401)


def test_corrupt_snapshot_creates_no_cluster():
    with AutoCluster(1) as cluster:
        member, = cluster.members
        member.flags = [f"--bootstrap-snapshot={member.dir}/conclave.yml"]
        member.launch()
        expect("the exit status", member.proc.wait(90), 1)
        member.wait_log("so no cluster was created")
        expect("it has a log", has_log(member), False)


def test_unsafe_settings_are_refused():
    with AutoCluster() as cluster:
        member = cluster.members[0]
        for flag, error in (("--peer-client-cert-auth=false", "needs peer-client-cert-auth"),
                            ("--listen-peer-urls=http://127.0.0.1:1", "needs https:// in listen-peer-urls"),
                            ("--initial-cluster=n2=http://127.0.0.1:1", "needs https:// in initial-cluster"),
                            ("--initial-cluster=n1=https://localhost:1", "must spell the URLs of n1"),
                            ("--bootstrap-until=tomorrow", "must be a time such as"),
                            ("--wal-dir=wal", "cannot be combined with wal-dir"),
                            ("--replace-after=1h", "cannot be combined with replace-after"),
                            ("--auto-membership=false", "bootstrap-until needs auto-membership")):
            result = subprocess.run([*member.args(), flag, "--check-config"], capture_output=True, text=True, check=False)
            expect(f"{flag} is refused: {result.stderr}", result.returncode != 0 and error in result.stderr)
