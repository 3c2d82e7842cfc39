"""Snapshots: taken under load, restored into etcd, made by etcd, restored into Conclave and back.

What must be equal is compared by etcd's own tools: every key with all its revision numbers, the
same at an older revision, HashKV (which covers all history that is left), what is refused as compacted,
leases, users and roles.
"""

import gzip
import json
import os
import shutil
import subprocess

from tests.cluster.shared.snapshots import (ROOT, answer, ctl, everything, fill, hash_kv, must_equal, protect, restore,
                                            rights_hold, run, save, started)
from tests.lib import TESTS, Failure, options, until
from tests.lib.harness import Client, Cluster, Target, pb
from tests.lib.load import Load
from tests.lib.wire.protobuf import msg


def there_and_back(target, with_auth):
    user = ROOT if with_auth else None
    etcd = Target("etcd")
    with Cluster(etcd, 1, ["--bcrypt-cost=4"]) as first, Cluster(target, 3) as second, Cluster(etcd, 1) as third:
        first.start()
        revisions = fill(first.members[0])
        if with_auth:
            protect(first.members[0])
        there = os.path.join(first.dir, "there.snap")
        save(first.members[0], there, user)
        want = everything(first.members[0], revisions, user)
        restore(second, there)
        started(second, user)
        for m in second.members[:1] if with_auth else second.members:  # each call costs a bcrypt
            must_equal(f"etcd and {m.name}", want, everything(m, revisions, user))
        last = revisions[-1]
        for m in second.members:
            if hash_kv(m, last, user) != want[f"hash at {last}"]:
                raise Failure(f"{m.name}: HashKV at {last} is not that of etcd")
        if with_auth:
            rights_hold(second.members[1])
            for m in second.members:
                if "value 1 " not in ctl(m, "get", "k1", user="alice:wonder"):
                    raise Failure(f"{m.name}: alice does not see k1")
        ctl(second.members[2], "put", "k1", "value 1 new", user=user)  # and it goes on
        revisions.append(revisions[-1] + 1)
        ctl(second.members[0], "get", "k1", user=user)  # linearizable: it has executed the put
        back = os.path.join(second.dir, "back.snap")
        status = save(second.members[0], back, user)
        if status["revision"] != revisions[-1]:
            raise Failure(f"the snapshot is of revision {status['revision']}, not {revisions[-1]}")
        want = everything(second.members[0], revisions, user)
        restore(third, back)
        started(third, user)
        must_equal("Conclave and etcd", want, everything(third.members[0], revisions, user))
        if with_auth:
            rights_hold(third.members[0])
        for c in (first, second, third):
            c.stop(settle=not with_auth)
        return f"{status['totalKey']} records, {status['totalSize']} bytes"


def test_snapshot_from_etcd_and_back(target):
    return there_and_back(target, False)


@options(timeout_s=400)
def test_snapshot_from_etcd_and_back_auth(target):
    return there_and_back(target, True)


def test_snapshot_alarms_stay(target):
    """There and back, under the id of the member that raised it, until it is disarmed."""
    etcd = Target("etcd")
    with Cluster(etcd, 1) as first, Cluster(target, 3) as second, Cluster(etcd, 1) as third:
        first.start()
        ctl(first.members[0], "put", "k", "1")
        with Client(first.members[0]) as c:
            ident = c.status(30).header.member_id
            c.maintenance.Alarm(pb.AlarmRequest(action=pb.AlarmRequest.ACTIVATE, memberID=ident,
                                                alarm=pb.NOSPACE), timeout=30)
        raised = f"memberID:{ident} alarm:NOSPACE"
        path = os.path.join(first.dir, "full.snap")
        save(first.members[0], path)
        for cluster in (second, third):
            restore(cluster, path)
            started(cluster, None)
            for m in cluster.members:
                if ctl(m, "alarm", "list").strip() != raised:
                    raise Failure(f"{m.name}: alarms are {ctl(m, 'alarm', 'list')!r}, not {raised!r}")
                try:
                    ctl(m, "put", "k", "2")
                except Failure as e:
                    if "database space exceeded" not in str(e):
                        raise
                else:
                    raise Failure(f"{m.name}: took a put while the alarm is raised")
            path = os.path.join(cluster.dir, "full.snap")
            save(cluster.members[0], path)
            ctl(cluster.members[0], "alarm", "disarm")
            ctl(cluster.members[0], "put", "k", "3")
            cluster.stop()
        first.stop()
        return raised


@options(not_on_etcd="it stores what is left every five minutes, and only if told to")
def test_snapshot_rest_of_a_lease(target):
    """What is left of a lease runs on after a restore; etcd reads the file too."""
    with Cluster(target, 1) as one, Cluster(target, 3) as three, Cluster(Target("etcd"), 1) as etcd:
        one.start()
        ident = int(ctl(one.members[0], "lease", "grant", "1000").split()[1], 16)
        path = os.path.join(one.dir, "snap")
        grant = msg((1, ident), (2, 1000)) + b"\xc8\x3e"  # field 1001, which etcd skips

        def rest():
            """In the file, once the deadline is one that all members know and time has passed."""
            ctl(one.members[0], "snapshot", "save", path)
            with open(path, "rb") as f:
                data = f.read()
            _, found, after = data.partition(grant)
            left = (after[0] & 0x7f) + (after[1] << 7) if found else 1000  # above 127: two bytes
            return left if left < 999 else 0

        left = until("what is left of the lease is in the file", rest, 60, 0.3)
        for cluster in (three, etcd):
            restore(cluster, path)
            started(cluster, None)
            for m in cluster.members:
                reply = json.loads(ctl(m, "lease", "timetolive", f"{ident:x}", "-w", "json"))
                if reply["granted-ttl"] != 1000:
                    raise Failure(f"{m.name}: {reply}")
                if cluster is three and reply["ttl"] > left:
                    raise Failure(f"{m.name}: {reply}, in the file {left}")
            cluster.stop()
        one.stop()
        return f"{left} of 1000 s"


@options(not_on_etcd="3.4 has no such option")
def test_snapshot_restored_cluster_raised_revision(target):
    """--bump-revision: clients that cache by revision see that history was cut."""
    with Cluster(target, 1) as one, Cluster(target, 3) as three:
        one.start()
        fill(one.members[0])
        path = os.path.join(one.dir, "snap")
        old = save(one.members[0], path)["revision"]
        keys, _ = answer(one.members[0], "get", "", "--prefix")
        restore(three, path, "--bump-revision", "1000", "--mark-compacted")
        started(three, None)
        for m in three.members:
            got, revision = answer(m, "get", "", "--prefix")
            if got != keys or revision != old + 1000:
                raise Failure(f"{m.name}: revision {revision}, was {old}; keys equal: {got == keys}")
        try:
            ctl(three.members[0], "get", "k1", "--rev", str(old))
        except Failure as e:
            if "compacted" not in str(e):
                raise
        else:
            raise Failure("history below the raised revision is still served")
        ctl(three.members[1], "put", "k1", "on")
        three.check_equal()
        one.stop()
        three.stop()
        return f"revision {old} to {old + 1000}"


@options(not_on_etcd="3.4 has no such option")
def test_snapshot_raised_by_etcd(target):
    """A database whose revision etcd 3.5 raised: it has versions without a key. The hash is what
    etcd's own `endpoint hashkv` said of it."""
    packed = os.path.join(TESTS, "compat", "etcd",
                          "3.5-raised-revision.db.gz")
    with Cluster(target, 1) as cluster:
        path = os.path.join(cluster.dir, "snap")
        with gzip.open(packed) as f, open(path, "wb") as out:
            shutil.copyfileobj(f, out)
        said = run([os.path.join(os.environ["CONCLAVE_PREFIX"], "bin/conclavectl"), "hashkv", path])
        if said != "1605878886, 106, 104\n":
            raise Failure(f"hashkv of {path}: {said!r}")
        restore(cluster, path)
        started(cluster, None)
        got, revision = answer(cluster.members[0], "get", "", "--prefix")
        if revision != 106 or got["count"] != 4:
            raise Failure(f"revision {revision}, {got['count']} keys")
        cluster.stop()
        return "revision 106"


@options(not_on_etcd="3.4 wants none")
def test_snapshot_restored_into_a_volume(target):
    """The data directory exists: nothing can be renamed over it when it is a mount point, or a link as
    here."""
    with Cluster(target, 1) as one, Cluster(target, 1) as two:
        one.start()
        fill(one.members[0])
        path = os.path.join(one.dir, "snap")
        save(one.members[0], path)
        there = two.members[0].data_dir
        volume = there + ".volume"
        os.makedirs(os.path.join(volume, "lost+found"))
        os.makedirs(os.path.join(volume, "restoring", "member", "of a run that was killed"))
        os.symlink(volume, there)
        restore(two, path)
        if sorted(os.listdir(volume)) != ["lost+found", "member"]:
            raise Failure(f"the volume has {os.listdir(volume)}")
        started(two, None)
        for cluster in (one, two):
            cluster.keys = answer(cluster.members[0], "get", "", "--prefix")
            cluster.stop()
        if one.keys != two.keys:
            raise Failure(f"{two.keys} != {one.keys}")
        return f"revision {two.keys[1]}"


# ---- taken while everything moves ----

def test_snapshot_under_load(target):
    """Each snapshot is the state of exactly one revision: restored, it equals what the living
    cluster says of that revision."""
    with Cluster(target, 3).start() as cluster:
        taken = []  # path, revision
        with Load(cluster.members, keys=40) as load:
            load.wait_more(200)
            for i in range(3):
                path = os.path.join(cluster.dir, f"{i}.snap")
                taken.append((path, save(cluster.members[i % 3], path)["revision"]))
                load.wait_more(100)
            load.finish()
        for path, revision in taken:
            with Cluster(Target("etcd"), 1) as other:
                restore(other, path)
                started(other, None)
                want, _ = answer(cluster.members[0], "get", "", "--prefix", "--rev", str(revision))
                got, now = answer(other.members[0], "get", "", "--prefix")
                if got != want or now != revision:
                    raise Failure(f"the snapshot of revision {revision} restores to another state "
                                  f"at {now}")
                hashes = [hash_kv(m, revision, None) for m in (cluster.members[0],
                                                               other.members[0])]
                if hashes[0] != hashes[1]:
                    raise Failure(f"HashKV at {revision}: {hashes}")
                other.stop()
        cluster.stop()
        return f"revisions {', '.join(str(r) for _, r in taken)}"


# ---- a member that joins a restored cluster gets what no log holds ----

def test_snapshot_restored_cluster_grows(target):
    with Cluster(target, 1) as one, Cluster(target, 2) as two:
        one.start()
        fill(one.members[0])
        path = os.path.join(one.dir, "snap")
        save(one.members[0], path)
        late = two.members.pop()
        restore(two, path)
        started(two, None)
        ctl(two.members[0], "member", "add", late.name, "--peer-urls", late.peer_url)
        two.members.append(late)
        late.state = "existing"
        late.start()
        ctl(late, "put", "through", "the new member")
        two.check_equal()
        one.stop()
        two.stop()
        return "the new member has what the others have"


# ---- daemons die while it is sent ----

@options(not_on_etcd="it has one process, whose restart the harness mixes up with the client's end")
def test_snapshot_while_daemons_die(target):
    """A save either fails or gives a whole file; the next one works again."""
    with Cluster(target, 1).start() as cluster:
        member = cluster.members[0]
        with member.client() as c:
            for i in range(60):
                c.put(f"big{i}", f"{i} " + "v" * 120000, timeout=30)
        path = os.path.join(cluster.dir, "snap")
        command = ["etcdctl", "--endpoints", member.address, "snapshot", "save", path]
        env = dict(os.environ, ETCDCTL_API="3")
        failed = whole = 0
        for role in ["stored", "gatewayd", "raftd"] * 3:
            with subprocess.Popen(command, env=env, stdin=subprocess.DEVNULL,
                                  stdout=subprocess.DEVNULL, stderr=subprocess.DEVNULL) as saving:
                until("the file is begun", lambda: os.path.exists(path + ".part")
                      or saving.poll() is not None)
                member.kill(role)
                if saving.wait(60) == 0:
                    whole += 1
                    run(["etcdctl", "snapshot", "restore", path, "--data-dir", path + ".etcd"])
                    shutil.rmtree(path + ".etcd")
                else:
                    failed += 1
            for left in (path, path + ".part"):
                if os.path.exists(left):
                    os.remove(left)
            member.wait_healthy()
        status = save(member, path)
        if status["revision"] != 61:
            raise Failure(f"the snapshot is of revision {status['revision']}")
        cluster.stop()
        return f"{failed} failed, {whole} whole"
