"""conclavectl backup: from the data directory of a member to a new cluster of one."""

import os
import pathlib
import threading

from tests.cluster.shared.snapshots import ctl
from tests.cluster.shared.v2 import Keys, backup, everything, fill
from tests.lib import Failure, expect, options, until
from tests.lib.harness import Cluster, Member

LATE = 40  # writes that one member has in its log and has not executed


def log_has(member: Member, text: str) -> bool:
    return any(text.encode() in file.read_bytes()
               for file in pathlib.Path(member.data_dir, "member", "wal").glob("*.wal"))


def write_to_log_alone(member: Member) -> None:
    """Through the others, while its stored does nothing."""
    other = next(m for m in member.cluster.members if m is not member)
    member.pause(["stored"])
    for i in range(LATE):
        expect("a late write", Keys(other).do("PUT", f"/late/{i}", {"value": str(i)})[0], 201)
    until("its log has them", lambda: log_has(member, f"/late/{LATE - 1}"))


def revived(cluster: Cluster, there: tuple[str, str], v3: str) -> None:
    """The backup, started as etcd's users start one, has it all and goes on."""
    cluster.start()
    member = cluster.members[0]
    keys = Keys(member)
    late = {n["key"] for n in keys.do("GET", "/late")[1]["node"]["nodes"]}
    # of the newest its log may say that it is there, and not yet that it is committed
    expect("what was in the log alone", {f"/late/{i}" for i in range(LATE - 5)} - late, set())
    keys.do("DELETE", "/late?recursive=true")
    until("a directory ends", lambda: keys.ask("GET", "/short")[0] == 404)
    expect("the tree", everything(member), there)
    ttl = keys.do("GET", "/timed")[1]["node"]["ttl"]
    if not 900 < ttl <= 1000:
        raise Failure(f"{ttl} s are left of 1000")
    expect("the key of API 3", ctl(member, "get", "three"), v3)
    expect("a write", keys.do("PUT", "/dir1/sub/1", {"value": "new"})[0], 200)
    expect("members", len(ctl(member, "member", "list").splitlines()), 1)
    cluster.stop()


@options(not_on_etcd="it is about conclavectl")
def test_v2_backup(target):
    """Of a member that was killed, so that the last writes are in its log alone."""
    flags = ["--force-new-cluster"]
    with Cluster(target, 3) as three, Cluster(target, 1, flags) as plain, Cluster(target, 1, flags) as both:
        three.start()
        member = three.members[1]
        ctl(member, "put", "three", "3")
        fill(member)
        there = everything(member)
        Keys(member).do("PUT", "/short/key", {"value": "goes with its directory"})
        expect("a short TTL", Keys(member).do("PUT", "/short", {"dir": "true", "prevExist": "true", "ttl": 3})[0], 200)
        write_to_log_alone(member)
        member.destroy()
        for cluster, more in ((plain, []), (both, ["--with-v3", "--backup-wal-dir",
                                                   os.path.join(both.dir, "wal")])):
            r = backup(member, cluster.members[0].data_dir, *more)
            expect("backup", (r.returncode, r.stdout), (0, ""))
        both.flags = flags + ["--wal-dir", os.path.join(both.dir, "wal")]
        revived(plain, there, "")
        revived(both, there, "three\n3\n")
        r = backup(member, both.members[0].data_dir)
        if r.returncode == 0 or "not empty" not in r.stderr:
            raise Failure(f"into a directory that is in use: {r}")
        member.start()  # nothing happened to it
        three.wait_healthy()
        expect("the tree of the original", everything(member)[1], there[1])
        three.stop()
    return f"{len(there[0])} bytes of JSON"


@options(not_on_etcd="it is about conclavectl")
def test_v2_backup_of_a_running_member(target, rounds=3):
    """Each backup is a prefix of the history and has every write acknowledged before it began."""
    busy = ["--checkpoint-entries=50", "--snapshot-count=50", "--snapshot-catchup-entries=10"]
    with Cluster(target, 3, busy).start() as three:
        member = three.pick("follower")
        acknowledged, done, errors = [], threading.Event(), []

        def write():
            try:
                with member.client() as client:
                    while not done.wait(0.005):
                        client.put(f"large{len(acknowledged) % 10}", os.urandom(30000), timeout=30)
                        status = Keys(member).do("PUT", f"/n/{len(acknowledged)}", {"value": "v"})[0]
                        expect("a write during the backup", status, 201)
                        acknowledged.append(True)
            except Exception as e:  # reported by the main thread
                errors.append(e)

        writer = threading.Thread(target=write, daemon=True)
        writer.start()
        backups = []
        try:
            for i in range(rounds):
                until("more writes", lambda i=i: errors or len(acknowledged) > 30 * (i + 1))
                before, where = len(acknowledged), os.path.join(three.dir, f"backup{i}")
                r = backup(member, where, "--with-v3")
                if r.returncode != 0 or "Warning" in r.stderr:
                    raise Failure(f"backup {i}: {r.stderr}")
                backups.append((where, before))
        finally:
            done.set()
            writer.join()
        expect("errors of the writer", errors, [])
        three.check_equal()
        three.stop()
        for where, before in backups:
            with Cluster(target, 1, ["--force-new-cluster"]) as one:
                copy = one.members[0]
                os.rename(where, copy.data_dir)
                one.start()
                found = sorted(int(n["key"][3:]) for n in Keys(copy).do("GET", "/n")[1]["node"]["nodes"])
                expect("v2 keys", found, list(range(max(len(found), before))))
                v3_writes = copy.status().header.revision - 1
                if v3_writes - len(found) not in (0, 1):
                    raise Failure(f"{v3_writes} v3 writes, but {len(found)} v2 writes")
                one.stop()
    return f"{rounds} backups during {len(acknowledged)} writes"
