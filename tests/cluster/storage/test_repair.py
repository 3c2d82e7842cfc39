"""Members that repair their keyspace or WAL from the others, and those that must wait or exit."""

import glob
import json
import os
import re
import shutil
import signal
import subprocess
import urllib.error
import urllib.request

import grpc
from etcd3.etcdrpc import rpc_pb2 as pb

from tests.cluster.shared.advice import follow
from tests.cluster.shared.damage import conclavectl, damage, digests, exits, flip, put_keys
from tests.cluster.shared.membership import HEALING, add_member, ctl, ids, make_spare, wait_spare, wait_voters
from tests.cluster.shared.snapshots import restore_args, run
from tests.cluster.shared.workload import finish
from tests.lib import Failure, options, start_together, until
from tests.lib.certificates import Certs
from tests.lib.harness import Cluster
from tests.lib.load import Load

SHORT_LOG = ["--snapshot-count", "10", "--experimental-snapshot-catchup-entries", "5"]
NOT_ETCD = "about files of ours"


def path(member, *parts):
    return os.path.join(member.data_dir, "member", *parts)


def fill(member, count=30):
    with member.client() as c:
        for i in range(count):
            c.put(f"key{i}", os.urandom(200), timeout=30)


def break_keyspace(member):
    with open(path(member, "db", "CURRENT"), "w", encoding="ascii") as f:
        f.write("rubbish")


def break_wal(member, wal_dir=None):
    flip(sorted(glob.glob(os.path.join(wal_dir or path(member, "wal"), "*.wal")))[0])


def restart_with(member, harm):
    member.stop()
    harm(member)
    member.launch()


def page(member, name):
    try:
        with urllib.request.urlopen(member.client_url + name, timeout=10) as response:
            return response.read().decode()
    except urllib.error.HTTPError as e:
        return e.read().decode()
    except OSError:
        return ""


def wait_reason(member, text):
    until(lambda: f"/health of {member.name} says '{text}': {page(member, '/health')}",
          lambda: text in page(member, "/health"))
    if json.loads(page(member, "/health?serializable=true"))["health"] != "false":
        raise Failure(member.log_tail())
    member.wait_log(text)


def wait_repaired(member, count=1):
    return member.wait_log(f"repair {count} of this member is complete")


def check_hashes(cluster):
    cluster.check_equal()
    revision, hashes = cluster.members[0].contents()[1], set()
    for m in cluster.members:
        with m.client() as c:
            hashes.add(c.maintenance.HashKV(pb.HashKVRequest(revision=revision), timeout=30).hash)
    if len(hashes) != 1:
        raise Failure(f"the hashes differ: {hashes}")


def serves_nothing(member):
    try:
        member.contents()
    except grpc.RpcError as e:
        if e.code() == grpc.StatusCode.UNAVAILABLE:
            return
        raise
    raise Failure(f"{member.name} serves a serializable read")


def doctor(member):
    said = subprocess.run([conclavectl(member), "--endpoints", member.client_url, "doctor", "--sample=0"],
                          capture_output=True, text=True, check=False).stdout
    return next((line for line in said.splitlines() if " repairs " in line), said)


@options(not_on_etcd=NOT_ETCD)
def test_repair_under_load(target):
    """One member loses its files again and again while clients write; the third repair in a row is not delayed."""
    with Cluster(target, 3, SHORT_LOG).start() as cluster:
        before = ids(cluster.members[0])
        fill(cluster.members[0])
        victim = cluster.pick("leader")
        with Load(cluster.members) as load:
            for count, harm in enumerate((break_keyspace, break_wal, break_keyspace), 1):
                restart_with(victim, harm)
                wait_repaired(victim, count)
                victim.wait_healthy()
            victim.wait_metric('conclave_repairs_total{cause="keyspace"}', 2)
            victim.wait_metric('conclave_repairs_total{cause="wal"}', 1)
            victim.wait_metric("conclave_repair_in_progress", 0)
            victim.wait_metric("conclave_repair_streak", 3)
            kept = sorted(glob.glob(path(victim, "db.c*")) + glob.glob(path(victim, "wal", "c*")))
            if kept != [path(victim, name) for name in ("db.corrupt", "db.corrupt.2", "db.corrupt.3", "wal/corrupt")]:
                raise Failure(f"set aside: {kept}")
            said = doctor(victim)
            if "warning" not in said or f"{victim.name} has repaired itself: 3 in total" not in said:
                raise Failure(said)
            if ids(victim) != before:
                raise Failure("the ids have changed")
            return finish(cluster, load)


@options(not_on_etcd=NOT_ETCD)
def test_repair_leaves_earlier_copies(target):
    """Each of them may be the only copy of some writes."""
    with Cluster(target, 3).start() as cluster:
        victim, evidence = cluster.pick("follower"), {}
        for count, suffix in enumerate(("", ".2"), 1):
            fill(victim)
            victim.stop()
            break_wal(victim)
            evidence[f"wal/corrupt{suffix}"] = digests(path(victim, "wal"))
            victim.launch()
            wait_repaired(victim, count)
            victim.wait_healthy()
            evidence[f"db.corrupt{suffix}"] = digests(path(victim, f"db.corrupt{suffix}"))
            for name, expected in evidence.items():
                if not expected or digests(path(victim, name)) != expected:
                    raise Failure(f"{name} is missing or changed after repair {count}")
        cluster.stop()
        return "both WALs and both keyspaces are there"


@options(not_on_etcd=NOT_ETCD)
def test_repair_backs_off(target):
    with Cluster(target, 3).start() as cluster:
        victim = cluster.pick("follower")
        for count in range(1, 10):
            restart_with(victim, break_keyspace)
            if "backing off" in wait_repaired(victim, count):  # A slow machine outlasts the first delays.
                break
        victim.wait_log(f"after {count - 1} repairs in a row")
        if count < 4:
            raise Failure(victim.log_tail())
        cluster.stop()
        return f"repair {count} was delayed"


@options(not_on_etcd=NOT_ETCD)
def test_repair_waits_for_a_quorum(target):
    """Alone, neither kind of repair touches the corrupt files or serves anything."""
    with Cluster(target, 3).start() as cluster:
        first, second, healthy = cluster.members
        fill(first)
        cluster.stop()
        break_keyspace(first)
        break_wal(second)
        evidence = digests(path(first, "db")), digests(path(second, "wal"))
        for m in first, second:
            m.launch()
        wait_reason(first, "the keyspace is corrupt; waiting for a quorum")
        wait_reason(second, "the WAL is corrupt; waiting for a quorum")
        for m in first, second:
            serves_nothing(m)
        if "is repairing its data" not in doctor(first):
            raise Failure(doctor(first))
        if not os.path.exists(path(first, "db", "CORRUPT")):
            raise Failure("the finding is not durable")
        first.kill("supervisor")
        wait_reason(first, "the keyspace is corrupt; waiting for a quorum")
        if evidence != (digests(path(first, "db")), digests(path(second, "wal"))):
            raise Failure("the corrupt files were changed")
        healthy.start()  # The member with the corrupt keyspace has to vote.
        cluster.wait_healthy()
        check_hashes(cluster)
        if evidence != (digests(path(first, "db.corrupt")), digests(path(second, "wal", "corrupt"))):
            raise Failure("the set-aside copies are not the corrupt files")
        cluster.stop()
        return "two members waited, and were repaired"


@options(not_on_etcd=NOT_ETCD)
def test_repair_does_not_outvote(target):
    """A write is on two members. One is down and the other's WAL is corrupt: the third must not lead."""
    with Cluster(target, 3).start() as cluster:
        first, victim, behind = cluster.members
        behind.stop()
        cluster.wait_leader([first, victim])
        with first.client() as c:
            c.put("key", "acknowledged")
        first.stop()
        restart_with(victim, lambda m: shutil.rmtree(path(m, "wal")))
        behind.launch()
        wait_reason(victim, "waiting for a quorum of the other voters")
        until("an election has failed", lambda: "no leader" in behind.log(behind.start_mark()))
        if behind.healthy():
            raise Failure("a member without the write serves")
        first.start()
        cluster.wait_healthy()
        with victim.client() as c:
            if c.get("key")[0].value != b"acknowledged":
                raise Failure("the write is lost")
        cluster.stop()
        return "nothing was lost"


@options(not_on_etcd=NOT_ETCD)
def test_repair_from_a_lagging_member(target):
    """The only healthy keyspace is behind, so a corrupt member has to lead first."""
    with Cluster(target, 3).start() as cluster:
        *victims, healthy = cluster.members
        healthy.stop()
        cluster.wait_leader(victims)
        fill(victims[0])
        cluster.stop()
        for m in victims:
            break_keyspace(m)
        start_together(cluster.members)
        check_hashes(cluster)
        if len(healthy.contents()[0]) != 30:
            raise Failure("writes are lost")
        cluster.stop()
        return "both were repaired"


@options(not_on_etcd=NOT_ETCD)
def test_repair_from_a_corrupt_member(target):
    """The sender finds that it is corrupt too, and both wait for the third member."""
    with Cluster(target, 3, ["--scrub-interval", "0"]).start() as cluster:
        victim, sender, healthy = cluster.members
        put_keys(sender)
        cluster.check_equal()
        cluster.stop()
        sender.launch()
        until("the sender has opened its keyspace", lambda: "stored is ready" in sender.log(sender.start_mark()))
        damage(sender)
        break_keyspace(victim)
        victim.launch()
        wait_reason(sender, "waiting for a member with a healthy keyspace")
        sender.wait_log("sending the keyspace")
        if os.path.exists(path(victim, "db.corrupt")):
            raise Failure(sender.log_tail())
        healthy.start()
        cluster.wait_healthy()
        check_hashes(cluster)
        cluster.stop()
        return "both were repaired"


@options(not_on_etcd=NOT_ETCD)
def test_repair_while_running(target):
    """The leader's keyspace is moved away, and then its WAL segment is deleted."""
    with Cluster(target, 3).start() as cluster:
        victim = cluster.pick("leader")
        fill(victim)
        os.rename(path(victim, "db"), victim.data_dir + ".db")
        wait_repaired(victim)
        victim.wait_healthy()
        os.unlink(glob.glob(path(victim, "wal", "*.wal"))[0])
        wait_repaired(victim, 2)
        cluster.wait_healthy()
        check_hashes(cluster)
        cluster.stop()
        return "2 repairs"


@options(not_on_etcd=NOT_ETCD)
def test_repair_disarms_the_alarm(target):
    """With auth enabled, and only the alarm of the member that was repaired."""
    with Cluster(target, 3, ["--bcrypt-cost", "4"]).start() as cluster:
        victim, other = cluster.pick("follower"), cluster.pick("leader")
        victim_id, other_id = (int(ids(other)[m.name], 16) for m in (victim, other))
        with other.client() as c:
            for member_id in victim_id, other_id:
                c.maintenance.Alarm(pb.AlarmRequest(action=pb.AlarmRequest.ACTIVATE, memberID=member_id,
                                                    alarm=pb.CORRUPT), timeout=5)
        for command in ("user add root:secret", "role add root", "user grant-role root root", "auth enable"):
            ctl(other, *command.split())
        restart_with(victim, break_keyspace)
        wait_repaired(victim)
        until("one alarm is left",
              lambda: ctl(other, "--user=root:secret", "alarm", "list") == f"memberID:{other_id} alarm:CORRUPT")
        until("it serves", lambda: "member state: serving" in victim.log(victim.start_mark()))
        with victim.client() as c:
            try:
                raise Failure(f"it serves {c.get('key', serializable=True)} without a user")
            except grpc.RpcError as e:
                if "user name is empty" not in e.details():
                    raise
        cluster.stop(settle=False)
        return "its own alarm was disarmed"


@options(not_on_etcd=NOT_ETCD)
def test_repair_interrupted(target):
    """The member is killed as each step is logged, and in the middle of moving its segments."""
    steps = ("repair: the WAL is corrupt", "the corrupt WAL is kept", "repairing the keyspace",
             "receiving the state", "received the state", "has been replaced")
    with Cluster(target, 3).start() as cluster:
        victim = cluster.pick("follower")
        fill(victim)
        restart_with(victim, break_wal)
        for step in steps:
            # A kill can fall between a step and its log line.
            until(f"'{step}' is logged", lambda step=step: re.search(f"{step}|member is complete", victim.log()),
                  pause_s=0.001)
            victim.kill("supervisor")
        wait_repaired(victim)
        victim.wait_healthy()  # If the last kill lost the record of the completion, this start writes it.
        victim.stop()
        os.mkdir(path(victim, "wal", "corrupt.new"))
        victim.launch()
        wait_repaired(victim, 2)
        victim.wait_healthy()
        check_hashes(cluster)
        if os.path.exists(path(victim, "wal", "corrupt.new")):
            raise Failure("corrupt.new is left")
        cluster.stop()
        return f"{len(steps)} kills"


@options(not_on_etcd=NOT_ETCD)
def test_repair_missing_keyspace_is_not_empty(target):
    """Until the WAL has been replayed, a new keyspace has no keys and no users."""
    with Cluster(target, 1).start() as cluster:
        m = cluster.members[0]
        fill(m)
        contents = m.contents()[0]
        raftd, supervisor = m.pause(["raftd", "supervisor"])
        m.signal("stored", signal.SIGKILL)
        until("stored has exited", lambda: not m.pid("stored"))
        shutil.rmtree(path(m, "db"))
        m.resume([supervisor])
        until("stored has an empty keyspace", lambda: m.log().count("index 0, revision 1") == 2)
        with m.client() as c:
            try:
                raise Failure(f"it serves {c.get('key0', serializable=True, timeout=1)}")
            except grpc.RpcError:
                m.resume([raftd])
        if m.contents()[0] != contents:
            raise Failure("writes are lost")
        cluster.stop()
        return "it waited for the WAL"


@options(not_on_etcd=NOT_ETCD)
def test_repair_learner_with_wal_dir(target):
    with Cluster(target, 1, SHORT_LOG).start() as cluster:
        voter = cluster.members[0]
        victim = add_member(cluster, voter, "learner", "--learner")
        wal_dir = os.path.join(victim.dir, "wal")
        victim.own_way = cluster.way() + ["--wal-dir", wal_dir]
        victim.launch()
        until("the learner is published", lambda: ids(voter).get("learner"))
        fill(voter)
        harms = (lambda m: break_wal(m, wal_dir), lambda m: shutil.rmtree(path(m, "db")))
        for count, harm in enumerate(harms, 1):
            restart_with(victim, harm)
            wait_repaired(victim, count)
            until("the learner serves", lambda: '"true"' in page(victim, "/health?serializable=true"))
            cluster.check_equal()
        cluster.stop()
        return f"{len(harms)} repairs"


@options(not_on_etcd=NOT_ETCD)
def test_repair_tls(target):
    """The member is so far behind that the leader sends a snapshot of its own accord."""
    with Certs() as certs, Cluster(target, 3, certs.flags + SHORT_LOG, tls=certs).start() as cluster:
        victim, *others = cluster.members
        for count, harm in enumerate((break_keyspace, break_wal), 1):
            victim.stop()
            harm(victim)
            leader = cluster.wait_leader(others)
            before = until("a status", leader.status).raftIndex
            fill(leader)
            cluster.stop()  # This makes the keyspaces durable, for which the compaction waits.
            start_together(others)
            for m in others:  # After a periodic sync, it has done so before the stop.
                until(f"{m.name} compacts its log", lambda m=m, before=before: any(
                    int(index) > before + 20 for index in re.findall(r"\(snapshot index (\d+)", m.log())))
            victim.launch()
            wait_repaired(victim, count)
            cluster.wait_healthy()
            check_hashes(cluster)
        cluster.stop()
        return "2 repairs"


@options(not_on_etcd=NOT_ETCD)
def test_repair_stuck_is_replaced(target):
    """A member that cannot store the keyspace it receives counts as lost."""
    with Cluster(target, 3, HEALING).start() as cluster:
        victim = cluster.pick("follower")
        others = [m for m in cluster.members if m is not victim]
        spare = make_spare(cluster)
        spare.start()
        for m in others + [victim]:
            m.stop()
        break_keyspace(victim)
        victim.launch()
        wait_reason(victim, "waiting for a quorum")
        os.makedirs(path(victim, "db.recv", "in", "the way"))
        start_together(others)
        wait_voters(others + [spare])
        wait_spare(victim)
        cluster.stop()
        return "replaced"


@options(not_on_etcd=NOT_ETCD)
def test_repair_refuses_another_history(target):
    """Two members are restored under their old ids, while the third waits with a newer keyspace."""
    with Cluster(target, 3).start() as cluster:
        *restored, victim = cluster.members
        backup = os.path.join(cluster.dir, "backup")
        ctl(victim, "snapshot", "save", backup)
        fill(victim, 60)
        cluster.stop()
        break_wal(victim)
        evidence = digests(path(victim, "wal"))
        for m in restored:
            shutil.rmtree(m.data_dir)
            run([conclavectl(m), "snapshot", "restore"] + restore_args(m, backup))
            m.launch()
        victim.launch()
        until("the refusal", lambda: "is in another incarnation" in victim.log())
        victim.stop()
        for m in restored:  # as if a release without incarnations had restored them
            m.stop()
            os.unlink(path(m, "identity"))
            m.launch()
        exits(victim, "the other members have another history", "the keyspace has applied")
        fill(restored[0], 100)
        exits(victim, "the other members have another history", "the leader does not have the log")
        if evidence != digests(path(victim, "wal")) or os.path.exists(path(victim, "db", "CORRUPT")):
            raise Failure("the files were changed")
        os.unlink(path(victim, "known-logs"))  # No proof is left, and the keyspace must not be continued.
        victim.launch()
        wait_repaired(victim)
        victim.wait_healthy()
        check_hashes(cluster)
        return "refused twice, then replaced"


@options(not_on_etcd=NOT_ETCD)
def test_repair_of_each_new_wal_backs_off(target):
    """Each new WAL is corrupted before the repair completes."""
    with Cluster(target, 3).start() as cluster:
        victim = cluster.pick("follower")
        victim.stop()
        break_wal(victim)
        evidence = digests(path(victim, "wal"))

        def log_with_outcome(count):
            said = victim.log()
            return ("backing off" in said or said.count("was replaced with one") == count) and said

        for count in range(1, 10):
            victim.launch()
            said = until("a new WAL, or a delay", lambda count=count: log_with_outcome(count), pause_s=0.001)
            if "backing off" in said:  # A slow machine outlasts the first delays.
                break
            victim.destroy()
            break_wal(victim)
        victim.destroy()
        if "backing off" not in victim.log() or count < 4:
            raise Failure(victim.log_tail())
        if "is complete" not in victim.log() and evidence != digests(path(victim, "wal", "corrupt")):
            raise Failure("the first set-aside copy is gone")
        return f"WAL {count} was delayed"


@options(not_on_etcd=NOT_ETCD)
def test_repair_without_a_member_list(target):
    """With both the WAL and the keyspace corrupt, a member of a cluster outwaits one that was always alone."""
    with Cluster(target, 3).start() as cluster, Cluster(target, 1).start() as single:
        victim, alone = cluster.members[0], single.members[0]
        fill(victim)
        for m in victim, alone:
            m.cluster.stop()
            break_wal(m)
            break_keyspace(m)
        victim.launch()
        wait_reason(victim, "waiting for a quorum")
        exits(alone, "If there are any, start them", "Only if there are none, restore")
        start_together(cluster.members[1:])
        wait_repaired(victim)
        cluster.wait_healthy()
        check_hashes(cluster)
        return "it waited, and was repaired"


@options(not_on_etcd=NOT_ETCD)
def test_repair_postponed_for_a_quorum(target):
    """The scrub finds corruption in the open segment while one of three members is down."""
    with Cluster(target, 3, ["--scrub-interval", "200ms"]).start() as cluster:
        victim, absent = cluster.pick("leader"), cluster.pick("follower")
        fill(victim)
        cluster.check_equal()
        absent.stop()
        break_wal(victim)
        until("the finding is logged", lambda: "The repair is postponed" in victim.log())
        fill(victim, 1)
        absent.start()
        wait_repaired(victim)
        cluster.wait_healthy()
        check_hashes(cluster)
        return "repaired when the third member was back"


@options(not_on_etcd=NOT_ETCD)
def test_repair_with_two_voters(target):
    """A corrupt segment that is applied is dropped. A corrupt WAL at the start names the way out."""
    with Cluster(target, 2, ["--scrub-interval", "200ms"]).start() as cluster:
        victim = cluster.pick("follower")
        fill(victim)
        raftd, oldest = victim.pid("raftd"), min(glob.glob(path(victim, "wal", "*.wal")))
        break_wal(victim)
        until("the finding is logged", lambda: "add a third voter" in victim.log())
        with victim.client() as c:
            for _ in range(70):
                c.put("large", bytes(1 << 20), timeout=30)
        until("the segment is dropped", lambda: "no repair is needed" in victim.log() and not os.path.exists(oldest))
        if victim.pid("raftd") != raftd:
            raise Failure(victim.log_tail())
        restart_with(victim, lambda m: None)
        victim.wait_healthy()
        check_hashes(cluster)
        restart_with(victim, break_wal)
        wait_reason(victim, "restart that other member, not this one, with --force-new-cluster")
        return "the segment was dropped"


@options(not_on_etcd=NOT_ETCD)
def test_repair_sole_voter(target):
    """The ways out that a single member names work, and keep the corrupt files."""
    with Cluster(target, 1).start() as cluster:
        m = cluster.members[0]

        def comes_back():
            m.start()
            if m.contents()[0] != contents:
                raise Failure("writes are lost")
            m.stop()

        fill(m)
        contents = m.contents()[0]
        m.stop()
        break_keyspace(m)
        evidence = digests(path(m, "db")), digests(path(m, "wal")), sorted(os.listdir(path(m)))
        said = exits(m, "The log is complete", "conclave restore")
        if evidence != (digests(path(m, "db")), digests(path(m, "wal")), sorted(os.listdir(path(m)))):
            raise Failure("the start changed files")
        follow(m, re.search(r"`(conclave reset [^`]+)`", said)[1])
        shutil.copytree(path(m, "wal"), m.data_dir + ".wal")
        comes_back()
        fill(cluster.start().members[0])
        contents = m.contents()[0]
        m.stop()
        shutil.copytree(path(m, "db"), m.data_dir + ".db")
        for harm in (lambda: shutil.copytree(m.data_dir + ".wal", path(m, "wal"), dirs_exist_ok=True),
                     lambda: break_wal(m)):
            harm()
            exits(m, "the log is damaged", "the WAL was left as it is", "--force-new-cluster", "conclave restore")
            cluster.flags = ["--force-new-cluster"]
            comes_back()
            cluster.flags = []
            comes_back()
        if not glob.glob(path(m, "wal", "corrupt", "*.wal")):
            raise Failure("the corrupt WAL is gone")
        shutil.rmtree(path(m, "db"))
        os.rename(m.data_dir + ".db", path(m, "db"))
        if "The log is complete" in exits(m, "but the log begins at", "conclave restore"):
            raise Failure("it names a way out that cannot work")
        return "4 findings"
