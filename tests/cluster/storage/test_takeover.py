"""Conclave started on what an etcd left: the same cluster goes on, with the same answers."""

import hashlib
import json
import os
import pathlib
import re
import shutil
import signal
import subprocess
import threading

import grpc

from tests.cluster.shared.snapshots import (ROOT, answer, ctl, everything, fill, hash_kv, must_equal, protect, restore,
                                            rights_hold, save, started)
from tests.cluster.shared.v2 import Keys, Unknown, fill as fill_v2, everything as tree
from tests.lib import Failure, Skip, hold, options, until
from tests.lib.harness import Cluster, Member, Target


def digests(directory: str) -> dict[str, str]:
    """Every file below it."""
    root = pathlib.Path(directory)
    return {str(f.relative_to(root)): hashlib.sha256(f.read_bytes()).hexdigest()
            for f in root.rglob("*") if f.is_file()}


def die(member: Member) -> None:
    member.signal("supervisor", signal.SIGKILL)
    member.proc.wait()
    member.proc = None


def kept(directory: str) -> str:
    """Where etcd's files are now that were there."""
    found = [d for d in os.listdir(directory) if d.startswith("etcd-")]
    if len(found) != 1:
        raise Failure(f"{directory}: {os.listdir(directory)}")
    return os.path.join(directory, found[0])


def become(cluster: Cluster, target: Target, user: str | None = None) -> None:
    """What its members left, in place."""
    before = {m: digests(os.path.join(m.data_dir, "member")) for m in cluster.members}
    cluster.target = target
    started(cluster, user)
    for m in cluster.members:
        if digests(os.path.join(kept(m.data_dir), "member")) != before[m]:
            raise Failure(f"{m.name}: etcd's files were changed")
        m.wait_log("took over etcd's data")


def members(member: Member, user: str | None) -> dict:
    return answer(member, "member", "list", user=user)[0]


@options(not_on_etcd="it only opens its own")
def test_takeover_stopped_etcd(target):
    """History, leases, users and rights, ids and members are those that etcd had; its log had a disk of its own."""
    with Cluster(Target("etcd"), 1, ["--wal-dir", "log.d", "--bcrypt-cost", "4"]) as cluster:
        cluster.start()
        m = cluster.members[0]
        log = os.path.join(m.dir, "log.d")
        revisions = fill(m)
        protect(m)
        want, there = everything(m, revisions, ROOT), members(m, ROOT)
        program = pathlib.Path(target.program).parent.parent / "libexec/conclave/conclave-restore"
        said = subprocess.run([program, "--take-over", m.data_dir, "--wal-dir", log], capture_output=True, text=True,
                              check=False)
        if said.returncode != 1 or "an etcd is running on it" not in said.stderr:
            raise Failure(f"under a running etcd: {said}")
        cluster.stop()
        before = digests(log)
        become(cluster, target, ROOT)
        if digests(kept(log)) != before:
            raise Failure("etcd's log was changed")
        must_equal("etcd and Conclave", want, everything(m, revisions, ROOT))
        must_equal("members", there, members(m, ROOT))
        rights_hold(m)
        ctl(m, "put", "k1", "value 1 new", user=ROOT)
        m.stop()
        started(cluster, ROOT)  # and there is nothing left to take over
        until("it has the new value", lambda: "new" in ctl(m, "get", "k1", user=ROOT))
        kept(m.data_dir)
        cluster.stop()
    return f"{len(want)} answers"


class Writer:
    """Puts one key after the other at a member until it is gone; the last one that was acknowledged."""

    def __init__(self, member: Member, prefix: str):
        self.member = member
        self.prefix = prefix
        self.last = -1
        self.revision = 0
        self.thread = threading.Thread(target=self.run)
        self.thread.start()

    def run(self) -> None:
        with self.member.client() as c:
            while self.member.proc is not None:
                try:
                    self.revision = c.put(f"{self.prefix}{self.last + 1}", "v").header.revision
                    self.last += 1
                except grpc.RpcError:
                    hold("the leader may have been another one, and the put is made again", 0.01)

    def check(self, member: Member) -> None:
        with member.client() as c:
            for i in range(self.last + 1):
                if c.get(f"{self.prefix}{i}")[0] is None:
                    raise Failure(f"{member.name}: {self.prefix}{i} of {self.last} is lost")


def as_etcd_goes_on(cluster: Cluster, revision: int) -> tuple:
    """HashKV after a start of etcd's own on a copy of the only member."""
    m = cluster.members[0]
    shutil.copytree(m.data_dir, m.data_dir + ".copy")
    started(cluster, None)
    found = hash_kv(m, revision, None)
    cluster.stop()
    shutil.rmtree(m.data_dir)
    os.rename(m.data_dir + ".copy", m.data_dir)
    return found


def killed(target: Target, count: int) -> str:
    if target.is_etcd:
        raise Skip("it only opens its own")
    with Cluster(Target("etcd"), count) as cluster:
        cluster.start()
        writers = [Writer(m, f"{m.name}/{i}/") for m in cluster.members for i in range(3)]
        until("writes", lambda: min(w.last for w in writers) > 20)
        for i, m in enumerate(cluster.members):  # one after the other: each comes to another entry
            die(m)
            before = max(w.revision for w in writers)
            if count - i - 1 > count // 2:
                until("it goes on", lambda b=before: max(w.revision for w in writers) > b + 20)
        for w in writers:
            w.thread.join()
        revision = max(w.revision for w in writers)
        want = as_etcd_goes_on(cluster, revision) if count == 1 else None
        become(cluster, target)
        cluster.check_equal()
        for m in cluster.members:
            found = hash_kv(m, revision, None)
            if found != (want := want or found):
                raise Failure(f"{m.name}: HashKV at {revision} is {found}, not {want}")
            m.expect_not_logged(re.compile(r"^(?!\{).*orrupt", re.MULTILINE))  # etcd logs JSON.
        for w in writers:
            w.check(cluster.members[0])
        ctl(cluster.members[-1], "put", "after", "1")
        cluster.stop()
    return f"{sum(w.last + 1 for w in writers)} writes, revision {revision}"


def test_takeover_killed_etcd(target):
    """Killed under writes: what was acknowledged is there, as etcd itself would have it."""
    return killed(target, 1)


def test_takeover_three_members(target):
    """Killed one after the other under writes, started together."""
    return killed(target, 3)


@options(not_on_etcd="it only opens its own")
def test_takeover_restored_snapshot(target):
    """Directories that etcd's `snapshot restore` made and no etcd has opened: a new cluster with the old keys."""
    with Cluster(Target("etcd"), 1) as old, Cluster(Target("etcd"), 3) as cluster:
        old.start()
        revisions = fill(old.members[0])
        want = everything(old.members[0], revisions)
        path = os.path.join(old.dir, "snap")
        save(old.members[0], path)
        old.stop()
        restore(cluster, path)
        become(cluster, target)
        must_equal("etcd and Conclave", want, everything(cluster.members[0], revisions))
        cluster.check_equal()
        there = members(cluster.members[0], None)["members"]
        urls = {m["name"]: m["peerURLs"] for m in there}
        if urls != {m.name: [m.peer_url] for m in cluster.members}:
            raise Failure(f"the members are {there}")
        cluster.stop()
    return f"{len(want)} answers"


def write_by_api_2(member: Member, name: str) -> None:
    """Keys that come, change, end by themselves and go, in directories that do too, until the member is gone."""
    keys, i = Keys(member), 0
    while member.proc is not None:
        i += 1
        path = f"/{name}/{i % 7}"
        try:
            keys.do("PUT", f"{path}/{i % 5}", {"value": str(i), **({"ttl": 1 + i % 3} if i % 2 else {})})
            keys.do("PUT", path, {"dir": "true", "prevExist": "true", "ttl": 2 + i % 2 * 1000})
            keys.do("DELETE", f"{path}/{(i + 2) % 5}")
            keys.do("POST", f"/{name}/queue", {"value": str(i)})
        except Unknown:
            pass


def comparisons(marks: dict[Member, int]) -> int:
    """How often all members were compared since these marks of their logs."""
    return sum(len(re.findall(r"compared what 3 of 3 .*: \d+ differ", m.log(mark))) for m, mark in marks.items())


@options(not_on_etcd="it only opens its own")
def test_takeover_keys_of_api_2(target):
    """Three members, killed while keys with TTLs are written; what ends later ends everywhere."""
    with Cluster(Target("etcd"), 3, ["--enable-v2", "--snapshot-count", "150",
                                     "--experimental-corrupt-check-time", "1s"]) as cluster:
        cluster.start()
        first = cluster.members[0]
        fill_v2(first)
        keys = Keys(first)
        before, want = keys.ask("GET", "/")[1], tree(first)
        writers = [threading.Thread(target=write_by_api_2, args=(m, m.name)) for m in cluster.members]
        for w in writers:
            w.start()
        for i, m in enumerate(cluster.members):
            there = keys.ask("GET", "/")[1] if i == 0 else 0
            until("writes", lambda i=i, t=there: i > 0 or keys.ask("GET", "/")[1] > t + 100)
            die(m)
        for w in writers:
            w.join()
        become(cluster, target)
        for m in cluster.members:
            Keys(m).do("PUT", "/here", {"value": m.name})
        for m in cluster.members:
            keys.do("DELETE", f"/{m.name}?recursive=true")
        keys.do("DELETE", "/here")
        must_equal("etcd and Conclave", dict(enumerate(want)), dict(enumerate(tree(first))))
        status, index, text = keys.ask("GET", f"/?wait=true&recursive=true&waitIndex={before}")
        if status != 400 or '"errorCode":401' not in text or index <= before:
            raise Failure(f"who waits for an event that only etcd knew: {status} {text}")
        cluster.members[1].kill("supervisor")  # it reads again what it executed
        cluster.members[1].wait_healthy()
        marks = {m: m.log_mark() for m in cluster.members}
        until("what they hold is compared twice more", lambda: comparisons(marks) >= 2)
        for m in cluster.members:
            m.expect_not_logged(re.compile(r"compared what 3 of 3 .*: [1-9]\d* differ"))
        cluster.stop()
    return f"index {before}, then {index}"


@options(not_on_etcd="it only opens its own")
def test_takeover_unchanged_v2_keys_survive_restarts(target):
    """The checkpoint of each stop must hold the v2 history that begins after a migration, without any v2 write."""
    with Cluster(Target("etcd"), 1, ["--enable-v2", *QUICK]) as cluster:
        cluster.start()
        member = cluster.members[0]
        Keys(member).do("PUT", "/old", {"value": "kept"})
        want = Keys(member).ask("GET", "/old")[2]
        cluster.stop()
        become(cluster, target)
        for i in range(3):
            ctl(member, "put", "v3", str(i))
            cluster.stop()
            started(cluster, None)
            must_equal("etcd and Conclave", {"/old": want}, {"/old": Keys(member).ask("GET", "/old")[2]})
            member.expect_not_logged("not of this store")  # which says that a checkpoint was ignored
        cluster.stop()
    return "3 restarts"


QUICK = ["--heartbeat-interval", "30", "--election-timeout", "300"]


def exits_with(member: Member, text: str) -> None:
    member.launch()
    status, member.proc = member.proc.wait(30), None
    if status != 1 or text not in member.log().splitlines()[-1]:
        raise Failure(f"status {status}, and not '{text}': {member.log().splitlines()[-1]}")


@options(not_on_etcd="it only opens its own")
def test_takeover_v2_backup(target):
    """What etcd's v2 `backup` made, with and without a snapshot, v3 keys, and a forced start of etcd."""
    etcd = Target("etcd")
    for count, with_v3, etcd_ran in [(1000, False, False), (1000, True, False), (4, True, False), (4, False, True),
                                     (1000, True, True)]:
        flags = ["--enable-v2", "--snapshot-count", str(count), *QUICK]
        with Cluster(etcd, 1, flags) as cluster:
            cluster.start()
            m = cluster.members[0]
            for i in range(6):
                Keys(m).do("PUT", f"/k{i}", {"value": str(i)})
            ctl(m, "put", "k", "v3")
            cluster.stop()
            subprocess.run([os.path.join(os.path.dirname(etcd.program), "etcdctl"), "backup", "--data-dir", m.data_dir,
                            "--backup-dir", m.data_dir + ".backup", *(["--with-v3"] if with_v3 else [])],
                           env={"ETCDCTL_API": "2"}, capture_output=True, check=True)
            m.data_dir += ".backup"
            cluster.flags = [*flags, "--force-new-cluster"]
            if etcd_ran:
                cluster.start().stop()
            cluster.target, cluster.flags = target, flags
            if not etcd_ran:
                exits_with(m, "start once with --force-new-cluster")
                cluster.flags = [*flags, "--force-new-cluster"]
            become(cluster, target)
            nodes = json.loads(Keys(m).ask("GET", "/")[2])["node"]["nodes"]
            must_equal("v2 keys", {f"/k{i}": str(i) for i in range(6)}, {n["key"]: n["value"] for n in nodes})
            must_equal("v3 key", {"k": with_v3}, {"k": "v3" in ctl(m, "get", "k")})
            Keys(m).do("PUT", "/after", {"value": "1"})
            cluster.stop()
    return "5 backups"


@options(not_on_etcd="it only opens its own")
def test_takeover_new_member(target):
    """A member whose database is older than the entry that added it, as after a crash soon after it joined."""
    with Cluster(Target("etcd"), 1, QUICK) as cluster:
        cluster.start()
        first, second = cluster.members[0], Member(cluster, "n2")
        ctl(first, "put", "k", "before")
        ctl(first, "member", "add", "n2", "--peer-urls", second.peer_url)
        cluster.members.append(second)
        second.state = "existing"
        cluster.flags = [*QUICK, "--backend-batch-interval", "1h"]
        second.start()
        ctl(second, "put", "k", "after")
        there = members(first, None)["members"]
        die(second)
        die(first)
        become(cluster, target)
        for m in cluster.members:
            must_equal("members", {"": there}, {"": members(m, None)["members"]})
            must_equal("key", {"k": "k\nafter\n"}, {"k": ctl(m, "get", "k")})
        cluster.stop()
    return "it is a member"


@options(not_on_etcd="it only opens its own")
def test_takeover_removed_member(target):
    with Cluster(Target("etcd"), 2, [*QUICK, "--strict-reconfig-check=false"]) as cluster:
        cluster.start()
        removed = cluster.wait_leader()  # A follower may exit before it learns that the entry is committed.
        try:
            ctl(removed, "member", "remove", f"{removed.status().header.member_id:x}")
        except Failure as e:  # etcd may stop before it responds to its own removal.
            if "etcdserver: server stopped" not in str(e):
                raise
        until("etcd exits", lambda: removed.proc.poll() is not None)
        removed.proc = None
        cluster.target = target
        exits_with(removed, "was removed from its cluster. Migrate the remaining members without it")
        if "conclave restore" in removed.log():
            raise Failure("it advises a restore of a healthy cluster")
    return "it is told to join anew"


@options(not_on_etcd="it only opens its own")
def test_takeover_received_snapshot(target):
    """etcd stopped after it logged a snapshot from the leader but before it applied it, or before it logged it."""
    with Cluster(Target("etcd"), 1, [*QUICK, "--snapshot-count", "3"]) as cluster:
        cluster.start()
        first, second = cluster.members[0], Member(cluster, "n2")
        for i in range(8):
            ctl(first, "put", "k", str(i))
        ctl(first, "member", "add", "n2", "--learner", "--peer-urls", second.peer_url)
        cluster.members.append(second)
        second.state, cluster.flags = "existing", QUICK
        second.launch()
        until("the learner has the key", lambda: second.status() and second.status().header.revision == 9)
        second.stop()
        for i in range(8, 16):
            ctl(first, "put", "k", str(i))
        first.stop()
        snap = pathlib.Path(second.data_dir, "member/snap")
        (snap / "db").rename(snap / f"{max(snap.glob('*.snap')).stem.split('-')[1]}.snap.db")
        ctl(second, "defrag", "--data-dir", second.data_dir)  # makes an empty database
        shutil.copy(max(pathlib.Path(first.data_dir, "member/snap").glob("*.snap")), snap)
        cluster.target = target
        first.launch()
        second.launch()
        first.wait_healthy()
        until("the learner catches up", lambda: second.status() and second.status().header.revision == 17)
        cluster.check_equal()
        cluster.stop()
    return "it caught up"


@options(not_on_etcd="it only opens its own")
def test_takeover_stray_files(target):
    """What etcd and its tools leave by accident blocks neither a bootstrap nor a restart; etcd's real data does."""
    with Cluster(target, 1) as cluster:
        m = cluster.members[0]
        member = pathlib.Path(m.data_dir, "member")
        (member / "snap").mkdir(parents=True)
        ctl(m, "defrag", "--data-dir", m.data_dir)
        cluster.start()
        ctl(m, "put", "k", "kept")
        cluster.stop()
        etcd = [Target("etcd").program, *m.args()[1:]]
        if subprocess.run(etcd, capture_output=True, timeout=30, check=False).returncode == 0:
            raise Failure("etcd opened Conclave's directory")
        for name in ("wal/0.tmp", "snap/db.tmp.1", "snap/0000000000000005.snap.db"):
            (member / name).touch()
        cluster.start()
        must_equal("key", {"k": "k\nkept\n"}, {"k": ctl(m, "get", "k")})
        m.wait_log_exactly(f"ignoring {member}/snap/db", 2)
        cluster.stop()

        shutil.rmtree(member / "wal")
        cluster.target = Target("etcd")
        cluster.start()
        ctl(m, "put", "k", "of etcd")
        cluster.stop()
        cluster.target = target
        exits_with(m, "both etcd's data")
        (member / "db").rename(member / "db.aside")
        (member / "wal").rename(member / "wal.unmounted")
        exits_with(m, f"{member}/wal")
        (member / "wal.unmounted").rename(member / "wal")
        cluster.start()
        must_equal("key", {"k": "k\nof etcd\n"}, {"k": ctl(m, "get", "k")})
        cluster.stop()
    return "ignored twice"
