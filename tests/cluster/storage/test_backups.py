"""`conclavectl snapshot backup` and `conclave restore`: the promises of docs/backup.md."""

import os
import pwd
import re
import shutil
import socket
import subprocess
from pathlib import Path

from tests.cluster.shared.backups import PATIENT, backup, ctl, damage, must, numbers, put
from tests.lib import expect, start_together, until
from tests.lib.certificates import Certs
from tests.lib.harness import Cluster, Target


def test_backup_retention(target):
    with Cluster(target, 1).start() as cluster:
        os.chdir(cluster.dir)
        m = cluster.members[0]
        put(m, "key")
        first = backup(m)
        expect("the mode", first.stat().st_mode & 0o777, 0o600)
        foreign = [Path("saved/mine.db"), Path("saved/conclave-1.db"), Path(f"{first}.keep")]
        for path in foreign:
            shutil.copy(first, path)
        first.rename("saved/conclave-000001-29990101T000000Z.db")  # the clock has been set back since
        first.mkdir()
        backup(m, "--keep=2")
        damage(backup(m, "--keep=2"))
        expect("the newest two", numbers(), [2, 3])
        backup(m, "--keep=2", says="is damaged")
        expect("two good ones around a damaged one", numbers(), [2, 3, 4])
        backup(m, "--keep=2")
        expect("the damaged one has aged out", numbers(), [4, 5])
        m.stop()
        shutil.rmtree(m.data_dir)
        cluster.start()
        for _ in range(2):
            backup(m, "--keep=1", says="is kept")
        expect("the last backup before the cluster was wiped", numbers(), [5, 7])
        expect("foreign files that are gone", [p for p in [first, *foreign] if not p.exists()], [])
    return "the right files stay"


def compact(member):
    must(0, "", *ctl(member), "compact", str(until("a status", member.status).header.revision))


def test_wiped_cluster_that_catches_up_keeps_the_last_backup(target):
    with Cluster(target, 1).start() as cluster:
        os.chdir(cluster.dir)
        m = cluster.members[0]

        def wipe():
            m.stop()
            shutil.rmtree(m.data_dir)
            cluster.start()

        def write(*keys):
            for key in keys:
                put(m, key)
            compact(m)

        write("a")
        backup(m)
        wipe()
        write(*"bbbbbbbb")
        backup(m, "--keep=1", says="is kept")
        expect("the backups if the cluster has caught up before its first one", numbers(), [1, 2])
        wipe()
        backup(m, "--keep=1")
        for _ in range(2):
            write(*"b" * 20)  # Nothing in these backups contradicts the second one.
            backup(m, "--keep=1")
        expect("the last backup of each history", numbers(), [1, 2, 5])
        must(0, "", *ctl(m), "del", "b")
        write("c")
        backup(m, "--keep=1")
        expect("the backups after all keys were replaced without a wipe", numbers(), [1, 2, 6])
        first, second, _ = sorted(Path("saved").glob("conclave-*"))
        first.unlink()
        backup(m, "--keep=1")
        expect("the markers after a kept backup was deleted", [p.name for p in Path("saved").glob(".*.kept")], [f".{second.name}.kept"])


def restore_in_place(m, snapshot):
    """The restored member has the same IDs as before."""
    m.stop()
    shutil.rmtree(m.data_dir)
    must(0, "", m.cluster.target.program + "ctl", "snapshot", "restore", snapshot, f"--data-dir={m.data_dir}", f"--name={m.name}",
         f"--initial-cluster={m.name}={m.peer_url}", f"--initial-advertise-peer-urls={m.peer_url}",
         f"--initial-cluster-token={os.path.basename(m.cluster.dir)}")
    m.cluster.start()


def test_backup_is_removed_only_with_evidence_of_its_history(target):
    """Each new history passes the old revision and compacts it, so that nothing contradicts the older backup."""
    with Cluster(target, 1).start() as cluster:
        os.chdir(cluster.dir)
        m = cluster.members[0]

        def day(what, writes, wanted, is_recorded=True):
            for _ in range(writes):
                put(m, "key", what)
            compact(m)
            for path in [] if is_recorded else list(Path("saved").glob(".*.incarnation")):  # as release 0.3.0 leaves them
                path.unlink()
            made = backup(m, "--keep=1")
            expect(f"the backups after {what}", numbers(), wanted)
            return made

        def wipe():
            m.stop()
            shutil.rmtree(m.data_dir)
            cluster.start()

        day("the first day", 1, [1])
        wipe()
        day("a wipe", 10, [1, 2])
        m.stop()
        cluster.start()
        day("a restart", 1, [1, 3])
        wipe()
        day("a wipe without a record", 30, [1, 3, 4], is_recorded=False)
        put(m, "lasting")
        until("the v2 API takes a write", lambda: m.http("/v2/keys/lasting", "value=1")[0] == 201)
        early = shutil.copy(day("an ordinary day", 1, [1, 3, 5]), "early.db")
        last = day("an upgrade", 1, [1, 3, 6], is_recorded=False)
        expect("the records", [p.name for p in Path("saved").glob(".*.incarnation")], [f".{last.name}.incarnation"])
        restore_in_place(m, early)
        day("a restore without a record", 80, [1, 3, 6, 7], is_recorded=False)
        restore_in_place(m, early)
        day("another restore", 100, [1, 3, 6, 7, 8])


def test_later_backup_without_a_record_may_be_of_a_restored_cluster(target):
    with Cluster(target, 1).start() as cluster:
        os.chdir(cluster.dir)
        m = cluster.members[0]
        put(m, "lasting")
        early = shutil.copy(backup(m, "--keep=1"), "early.db")
        put(m, "key", "precious")
        backup(m, "--keep=1")
        restore_in_place(m, early)
        for _ in range(20):
            put(m, "key")
        compact(m)
        later = backup(m, "--keep=2")
        Path("saved", f".{later.name}.incarnation").unlink()
        backup(m, "--keep=2")
        expect("the backups", numbers(), [2, 3, 4])


def test_clusters_that_share_a_directory_remove_only_their_own(target):
    with Cluster(target, 1).start() as one, Cluster(target, 1).start() as other:
        os.chdir(one.dir)
        for _ in range(3):
            backup(one.members[0], "--keep=2")
            backup(other.members[0], "--keep=1")
        expect("the backups", numbers(), [3, 5, 6])


def test_removed_backup_stays_whole_for_other_references(target):
    """O_PATH refers to a file without opening it, as a bind mount does."""
    with Cluster(target, 1).start() as cluster:
        os.chdir(cluster.dir)
        m = cluster.members[0]
        put(m, "key", "v" * 1000000)
        first = backup(m)
        content, reference = first.read_bytes(), os.open(first, os.O_PATH)
        backup(m, "--keep=1", says=f"Removed {first}")
        expect("the file is whole", Path(f"/proc/self/fd/{reference}").read_bytes() == content)
        os.close(reference)


def test_backup_failures(target):
    with Cluster(target, 2).start() as cluster, socket.create_server(("127.0.0.1", 0)) as silent:
        os.chdir(cluster.dir)
        m = cluster.members[0]
        backup(m)
        before = sorted(os.listdir("saved"))
        words = ["snapshot", "backup", "saved", "--keep=1", "--min-free-mib=0"]
        must(128, "at least 1", *ctl(m), *words, "--keep=0")
        must(5, "MiB free", *ctl(m), *words, f"--min-free-mib={1 << 42}")
        must(5, "file too large", "prlimit", "--fsize=5000", *ctl(m), *words)
        expect("the files after failed runs", sorted(os.listdir("saved")), before)
        program = target.program + "ctl"
        with subprocess.Popen([program, f"--endpoints=127.0.0.1:{silent.getsockname()[1]}", *PATIENT, *words]) as stuck:
            until("the first run has its file", Path("saved/.conclave-backup.part").exists)
            must(5, "another backup is running", *ctl(m), *words)
            stuck.kill()
        must(0, "No backup from", program, f"--endpoints=127.0.0.1:bad,{m.address}", *PATIENT, *words)
        expect("the files after a killed run", (numbers(), len(os.listdir("saved"))), ([2], len(before)))
        cluster.members[1].destroy()
        until("the leader is gone", lambda: (status := m.status()) and status.leader == 0)
        must(5, "untouched", *ctl(m), *words, "--command-timeout=300ms")
        expect("the files without a quorum", numbers(), [2])
    return "no failure costs a backup"


def test_backup_with_tls_and_auth(target):
    with Certs() as certs, Cluster(target, 1, [*certs.flags, "--bcrypt-cost=4"], tls=certs).start() as cluster:
        os.chdir(cluster.dir)
        m = cluster.members[0]
        os.environ.update(ETCDCTL_CACERT=certs.path("ca.pem"), ETCDCTL_CERT=certs.path("client.pem"),
                          ETCDCTL_KEY=certs.path("client.key"))
        must(0, "", *ctl(m), "user", "add", "root:secret")
        must(0, "", *ctl(m), "auth", "enable")
        must(5, "permission denied", *ctl(m), "snapshot", "backup", "saved")
        os.environ["ETCDCTL_USER"] = "root:secret"
        backup(m)
    return "the environment is enough"


def configure(member, extra=""):
    """Moves the member's flags into a file, and returns the flag that names the file."""
    program, *flags = member.args()
    path = Path(member.dir, "conclave.yml")
    path.write_text("".join(f"{k[2:]}: {v}\n" for k, v in zip(flags[::2], flags[1::2], strict=True)) + extra)
    member.args = lambda: [program, f"--config-file={path}"]
    return member.args()[1]


def test_restore_command(target):
    with Cluster(target, 3) as cluster, Cluster(target, 1) as proxies:
        os.chdir(cluster.dir)
        split, lost, forgotten = cluster.members
        config = {m: configure(m, f"wal-dir: {m.dir}/wal\n" if m is split else "") for m in cluster.members}
        cluster.start()
        proxy = proxies.members[0]
        proxy.own_way = ["--proxy", "on", *cluster.way()]
        proxies.start()
        put(split, "before")
        cluster.check_equal()
        good, bad = backup(proxy), backup(proxy)
        damage(bad)
        put(split, "after")
        old_id = until("a status", split.status).header.cluster_id

        def restore(member, status, text, *flags, path=good):
            return must(status, text, "sh", "-c", '"$@" 2>&1', "sh", target.program, "restore", path, config[member],
                        "--bump-revision=1000", *flags)

        restore(split, 1, "is in use")
        for _ in range(2):
            restore(lost, 0, "n2 is restored", "--data-dir=drill")
        # A file without a data directory is enough while its member runs in the default one.
        for parent in "root/etc/conclave", "root/var/lib":
            os.makedirs(parent)
        Path("root/var/lib/conclave").symlink_to(lost.data_dir)
        Path("root/etc/conclave/conclave.yml").write_text(re.sub("data-dir: .*", "", Path(lost.dir, "conclave.yml").read_text()))
        must(0, "n2 is restored", "env", f"CONCLAVE_ROOT={cluster.dir}/root", target.program, "restore", good,
             f"--data-dir={cluster.dir}/drill")
        split.stop()
        before = sorted(Path(split.dir).rglob("*"))
        expect("the members to expel", sorted(restore(split, 1, "add --expel ", "--yes").split()[-1].split(",")), ["n2", "n3"])
        restore(split, 1, "nothing was changed:\n  n3: ", "--expel=n2")
        restore(split, 1, "is unchanged", "--expel=n2,n3", path=bad)
        lost.stop()
        restore(split, 1, "nothing was changed:\n  n3: ")
        restore(split, 1, "not a snapshot", path="saved")
        expect("the files after a refusal", sorted(Path(split.dir).rglob("*")), before)
        Path(split.data_dir, "restore-unfinished").mkdir()
        must(1, "run conclave restore again", *split.args())
        restore(split, 0, "wal/before-restore-1", "--expel", "n3")
        restore(split, 0, "data/before-restore-2", "--expel=n3")
        shutil.rmtree(lost.data_dir)
        restore(lost, 1, "add --expel n3")
        shutil.rmtree(lost.data_dir, ignore_errors=True)
        restore(lost, 1, "add --expel n3", f"--data-dir={lost.data_dir}/")  # The member's own directory is no drill.
        relative = os.path.relpath(lost.data_dir)
        Path("relative.yml").write_text(Path(config[lost].partition("=")[2]).read_text().replace(str(lost.data_dir), relative))
        must(1, "add --expel n3", target.program, "restore", good, "--config-file=relative.yml", f"--data-dir={relative}")
        # The member may have these from variables of its unit. Without its name, the file is not even valid.
        for flags in {"data-dir": lost.data_dir}, {"data-dir": lost.data_dir, "name": lost.name}:
            lines = Path(config[lost].partition("=")[2]).read_text().splitlines(keepends=True)
            Path("partial.yml").write_text("".join(line for line in lines if line.partition(":")[0] not in flags))
            must(1, "add --expel n3", target.program, "restore", good, "--config-file=partial.yml",
                 *(f"--{name}={value}" for name, value in flags.items()))
        must(1, "add --expel n3", "env", "--chdir=saved", target.program, "restore", good.absolute(), "--config-file=../relative.yml",
             f"--data-dir={lost.data_dir}")
        restore(lost, 0, "n2 is restored", "--expel=n3")
        start_together([split, lost])
        expect("the cluster has a new ID", until("a status", split.status).header.cluster_id != old_id, True)
        forgotten.stop()
        restore(forgotten, 0, "before-restore-1")
        restore(forgotten, 0, "before-restore-2")
        forgotten.start()
        cluster.wait_healthy()
        cluster.check_equal()
        proxy.wait_healthy()
        keys, revision = proxy.contents()
        expect("the restored keys", ([k[0] for k in keys], revision > 1002), ([b"before"], True))
    return "three members and their proxy serve the backup"


def responds(peer_url):
    return subprocess.run(["curl", "-fsko", "/dev/null", "--max-time", "10", peer_url + "/members"], check=False).returncode == 0


def test_restore_command_beside_restored_members(target):
    """The restored cluster does not list n3, and its members have another scheme."""
    with Cluster(target, 3).start() as cluster:
        os.chdir(cluster.dir)
        n1, n2, n3 = cluster.members
        saved = backup(n1)
        until("all have recorded the members", lambda: all(Path(m.data_dir, "member/peers").exists() for m in (n1, n2)))
        urls = {m: m.peer_url.replace("http:", "https:") for m in (n1, n2)}
        for m in (n1, n2):
            m.stop()
            flags = [re.sub(r"^n\d=.*", ",".join(f"{k.name}={url}" for k, url in urls.items()), flag).replace(m.peer_url, urls[m])
                     for flag in m.args()]
            m.args = lambda flags=flags: [*flags, "--peer-auto-tls"]

        def restore(member, status, text, *flags):
            must(status, text, target.program, "restore", saved, "--config-file=", *member.args()[1:], *flags)

        restore(n1, 0, "n1 is restored", "--expel=n3")
        n1.launch()
        until("n1 responds", lambda: responds(urls[n1]))
        restore(n2, 1, "nothing was changed:\n  n3: it responds\nconclave")
        n3.stop()
        restore(n2, 0, "n2 is restored")
        n2.start()
    return "only the member of the old cluster stops it"


def test_restore_command_on_an_emptied_host(target):
    with Cluster(target, 2).start() as cluster:
        os.chdir(cluster.dir)
        n1, n2 = cluster.members
        saved = backup(n1)
        restore = {m: [target.program, "restore", saved, "--config-file=", *m.args()[1:]] for m in cluster.members}
        n1.stop()
        shutil.rmtree(n1.data_dir)
        must(1, "add --expel n2", *restore[n1])
        expect("restored files", Path(n1.data_dir, "member").exists(), False)
        n2.stop()
        shutil.rmtree(n2.data_dir)
        for m in cluster.members:
            must(0, "is restored", *restore[m])
            m.launch()
            until("it responds", lambda m=m: responds(m.peer_url))
        cluster.wait_healthy()
    return "a member of the old cluster stops it, and a restored one does not"


def test_restore_command_over_etcd(target):
    """etcd's data does not show its cluster ID."""
    with Cluster(Target("etcd"), 2).start() as cluster:
        n1, n2 = cluster.members
        saved = cluster.dir + "/backup.db"
        must(0, "", target.program + "ctl", "--endpoints", n1.client_url, *PATIENT, "snapshot", "save", saved)
        restore = {m: [target.program, "restore", saved, "--config-file=", *m.args()[1:]] for m in cluster.members}
        n1.stop()
        must(1, "add --expel n2", *restore[n1])
        n2.stop()
        cluster.target = target
        for m in cluster.members:
            must(0, "is restored", *restore[m])
            m.launch()
            until("it responds", lambda m=m: responds(m.peer_url))
        cluster.wait_healthy()
    return "a running etcd stops it, and a restored member does not"


def test_restore_command_owner_and_spare(target):
    with Cluster(target, 1).start() as cluster:
        os.chdir(cluster.dir)
        os.chmod(".", 0o755)
        saved = backup(cluster.members[0])
        user = pwd.getpwnam("daemon") if os.geteuid() == 0 else pwd.getpwuid(os.geteuid())
        # That user may have no access to the tree under test.
        for program in ("conclave-admin", "conclave-restore"):
            os.chmod(shutil.copy(next(Path(target.program).parents[1].rglob(program)), "."), 0o755)
        Path("c.yml").write_text("cluster: {members: {a: 127.0.0.2}, spares: {b: 127.0.0.3}}\n")
        os.chown("c.yml", -1, user.pw_gid)
        command = ["env", "CONCLAVE_LIBEXECDIR=.", "CONCLAVE_CONFIG_FILE=c.yml", target.program, "restore", saved]
        must(1, "none of the members' addresses", *command, "--data-dir=new")
        for _ in range(2):
            must(0, "a is restored", *command, "--name=a", "--data-dir=new")
        must(0, "b is no member", *command, "--name=b", "--data-dir=new")
        expect("a spare's files", sorted(os.listdir("new")), ["before-restore-1", "before-restore-2", "lock"])
        expect("the owners", {p.stat().st_uid for p in [Path("new"), *Path("new").rglob("*")]}, {user.pw_uid})
    return f"the files belong to {user.pw_name}"
