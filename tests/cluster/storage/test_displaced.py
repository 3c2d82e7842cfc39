"""A member exits when its directories or its open WAL segment are deleted or replaced."""

import fcntl
import os
import shutil
import signal

import grpc

from tests.cluster.shared.damage import segments
from tests.cluster.shared.membership import make_spare
from tests.lib import Failure, options, until
from tests.lib.harness import Cluster, reap

STATUS = 3
MESSAGE = "was deleted, moved or replaced while the member was running"


def remove(path):
    """The daemons may create files meanwhile."""
    if os.path.isfile(path):
        os.unlink(path)
    until(f"{path} is gone", lambda: shutil.rmtree(path, ignore_errors=True) or not os.path.lexists(path))


def rename(path):
    os.rename(path, path + ".moved")


def swap(path):
    (shutil.copy if os.path.isfile(path) else shutil.copytree)(path, path + ".copy")
    rename(path)
    os.rename(path + ".copy", path)


def wait_ready(member):
    """The daemons serve before the supervisor knows it. Until then, it takes a displaced directory for a late disk."""
    member.wait_log("ready to serve client requests")


def expect_exit(member, what, status=STATUS):
    until(f"the member exits after {what}", lambda: member.proc.poll() is not None)
    until("its daemons are gone", lambda: reap() or not member.processes())
    if member.proc.returncode != status or MESSAGE not in member.log():
        raise Failure(f"after {what}: status {member.proc.returncode}, log: {member.log_tail()}")


def expect_refusal(client, what):
    try:
        client.put("late", "value")
    except grpc.RpcError:
        return
    raise Failure(f"a put was acknowledged after {what}")


@options(not_on_etcd="etcd notices only when it purges files")
def test_displaced_wal_acknowledges_nothing(target):
    cases = [(action, part) for action in (remove, rename, swap) for part in ("", "/member", "/member/wal", None)]
    for action, part in cases:
        with Cluster(target, 1).start() as cluster, cluster.members[0].client() as client:
            member = cluster.members[0]
            wait_ready(member)
            client.put("key", "value")
            path = segments(member)[-1] if part is None else member.data_dir + part
            action(path)
            expect_refusal(client, f"{action.__name__} of {path}")
            expect_exit(member, f"{action.__name__} of {path}")
    return f"{len(cases)} cases"


@options(not_on_etcd="etcd notices only when it purges files")
def test_displaced_while_idle(target):
    """With a WAL of its own, which is reached through a symbolic link."""
    def relink(path):
        shutil.copytree(path, path + ".copy")
        os.symlink(path + ".copy", path + ".link")
        os.rename(path + ".link", path)

    def remove_segments(path):
        for name in os.listdir(path):
            os.unlink(os.path.join(path, name))

    cases = [(remove, "data/member/db"), (swap, "data/member/db"), (rename, "data/member"), (relink, "wal"),
             (remove_segments, "wal")]
    for action, part in cases:
        with Cluster(target, 1, ["--wal-dir", "wal"]) as cluster:
            member = cluster.members[0]
            os.mkdir(os.path.join(member.dir, "disk"))
            os.symlink("disk", os.path.join(member.dir, "wal"))
            cluster.start()
            wait_ready(member)
            pids = member.pause(("stored",))  # A directory that is only half deleted is corrupt.
            action(os.path.join(member.dir, part))
            member.resume(pids)
            expect_exit(member, f"{action.__name__} of {part}")
    return f"{len(cases)} cases"


@options(not_on_etcd="etcd has no daemons")
def test_displaced_is_not_bootstrapped_again(target):
    """The daemons die before they can notice, so the supervisor has to."""
    with Cluster(target, 1).start() as cluster:
        member = cluster.members[0]
        pids = member.pause(("supervisor", "raftd", "stored"))
        remove(member.data_dir)
        for pid in pids[1:]:
            os.kill(pid, signal.SIGKILL)
        member.resume(pids[:1])
        expect_exit(member, "the removal")
        if os.path.exists(member.data_dir):
            raise Failure("a new data directory was created")
        return "nothing was created"


@options(not_on_etcd="etcd does not notice")
def test_displaced_by_a_late_disk(target):
    """The service manager restarts a member after status 1 only."""
    with Cluster(target, 3).start() as cluster:
        member, disk = cluster.members[0], cluster.members[0].data_dir + ".disk"
        for each in cluster.members:
            each.stop()
        os.rename(member.data_dir, disk)
        member.launch()
        pids = member.pause(("raftd", "stored", "supervisor"))
        rename(member.data_dir)
        os.rename(disk, member.data_dir)
        member.resume(pids[2:])
        expect_exit(member, "the disk has arrived", 1)
        cluster.start().check_equal()
        return "it restarted with the disk"


@options(not_on_etcd="etcd has no standbys")
def test_displaced_standby_gets_its_disk(target):
    """A standby that has become a member starts as a proxy while its disk is missing."""
    with Cluster(target, 1).start() as cluster:
        member, spare = cluster.members[0], make_spare(cluster)
        spare.start()
        member.stop()
        rename(spare.data_dir)
        os.rename(member.data_dir, spare.data_dir)
        until("the standby exits", lambda: spare.proc.poll() is not None)
        if spare.proc.returncode != 1 or "now holds a member's data" not in spare.log():
            raise Failure(f"status {spare.proc.returncode}, log: {spare.log_tail()}")
        return "with a status after which it is restarted"


@options(not_on_etcd="etcd has no daemons")
def test_displaced_before_the_daemons_start(target):
    """The supervisor has opened the directory, and waits for its lock."""
    with Cluster(target, 1).start() as cluster:
        member = cluster.members[0]
        member.stop()
        with open(os.path.join(member.data_dir, "lock"), "rb") as lock:
            fcntl.flock(lock, fcntl.LOCK_EX)
            member.launch()
            until("it waits", lambda: "waiting" in member.log(member.start_mark()))
            swap(member.data_dir)
        expect_exit(member, "the swap")
        return "no daemon is left"


@options(not_on_etcd="etcd notices only when it purges files")
def test_displaced_leader_is_replaced(target):
    with Cluster(target, 3).start() as cluster:
        leader = cluster.wait_leader()
        others = [m for m in cluster.members if m is not leader]
        wait_ready(leader)
        rename(leader.data_dir)
        expect_exit(leader, "the move")
        cluster.wait_leader(others)
        with others[0].client() as client:
            client.put("key", "value", timeout=30)
        os.rename(leader.data_dir + ".moved", leader.data_dir)
        leader.start()
        cluster.check_equal()
        return "it returned with its directory"
