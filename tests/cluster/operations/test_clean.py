"""`conclave clean` and `conclave reset --data-dir`, on a member's real files and on made-up old data."""

import contextlib
import errno
import fcntl
import json
import subprocess
from pathlib import Path

from tests.cluster.operations.test_adopt_record import record_in
from tests.cluster.shared.backups import must
from tests.cluster.shared.host_status import site
from tests.cluster.shared.terminal import Terminal
from tests.lib import Cluster, Failure, expect, expect_in, options, until

REDUNDANT = ["etcd-20270101-120000"]
PRECIOUS = ["before-restore-1", "etcd-3.5-1.bak", "member/db.corrupt.2", "member/db.kept-a", "member/entries.kept-1-2-3",
            "member/wal/corrupt", "former-learner", "replaced-member", "replaced-member.2", "set-aside-a"]


def make(top, *names):
    for name in names:
        Path(top, name).mkdir(parents=True)
        Path(top, name, "file").write_bytes(b"x" * 8192)


def run(command, status=0):
    done = subprocess.run(command, stdin=subprocess.DEVNULL, capture_output=True, text=True, timeout=60, check=False)
    expect(f"the status of {command} after {done.stdout}{done.stderr}", done.returncode, status)
    return done.stdout if "json" in command else done.stdout + done.stderr


def listed(host, *flags):
    items = json.loads(run(host.command("clean", "-w", "json", *flags)))["items"]
    return {item["path"].removeprefix(f"{host.data_dir}/"): item for item in items}


def test_only_copies_have_to_be_named(target):
    with site(target, 1).start() as cluster:
        host, = cluster.members
        must(0, "OK", *host.admin("put", "k", "kept"))
        expect_in("Nothing is set aside", run(host.command("clean")))
        make(host.data_dir, *REDUNDANT, *PRECIOUS, "replaced-member.2/db.corrupt", "member/wal/corrupt.new")
        make(host.dir, "var/lib/conclave_trust/authority/set-aside-k", "outside")
        Path(host.data_dir, "set-aside-a/link").symlink_to(f"{host.dir}/outside")
        precious = {*PRECIOUS, f"{host.dir}/var/lib/conclave_trust/authority/set-aside-k"}
        items = listed(host)
        expect("what may be the only copy", {name: item["only_copy"] for name, item in items.items()},
               dict.fromkeys(REDUNDANT, False) | dict.fromkeys(precious, True))
        expect("the descriptions of nine kinds and the keys", len({item["description"] for item in items.values()}), 10)
        expect("the sizes", all(item["bytes"] >= 8192 for item in items.values()))
        for flags in [], ["--dry-run", "--yes"], ["set-aside-a"]:
            expect_in("Nothing was deleted", run(host.command("clean", *flags)))
        for name in "member", "db", "corrupt.new", "aside-a", "":
            expect_in("is none of the names", run(host.command("clean", "--yes", "set-aside-a", name), 1))
        expect_in("--data-dir is missing or empty", run(host.command("clean", "--yes", "--data-dir="), 2))
        expect("what the refusals have left", listed(host).keys(), items.keys())
        expect_in("Deleted 1 of 12", run(host.command("clean", "--yes")))
        expect("what is left", set(listed(host)), precious)
        expect("all is deleted by name", all(item["deleted"] for item in listed(host, "--yes", *precious).values()))
        expect("what is left at last", listed(host), {})
        expect("the target of a link", Path(host.dir, "outside/file").exists())
        Path(host.data_dir, "member/wal/corrupt.new/file").unlink()
        Path(host.data_dir, "member/wal/corrupt.new").rmdir()
        host.stop()
        host.start()
        must(0, "kept", *host.admin("get", "k"))


def test_what_is_in_use_stays(target):
    with site(target, 1).start() as cluster:
        host, = cluster.members
        top = Path(host.data_dir)
        expect_in("stop it first", run(host.command("reset", f"--data-dir={top}"), 1))
        host.stop()
        make(top, "before-restore-1", "etcd-20270101-120000", "restore-unfinished", "taken-over")
        expect_in("a restore has not finished", run(host.command("clean", "--yes", "before-restore-1"), 1))
        expect_in("the migration has not finished", run(host.command("clean", "--yes")))
        expect_in("The old data is kept", run(host.command("reset", f"--data-dir={top}")))
        expect("the format without data", (top / "format").read_text(), "4\n")
        aside, = top.glob("set-aside-*")
        expect("without live data, all may be the only copy", [item["only_copy"] for item in listed(host).values()], [True] * 3)
        record = Path(host.dir, "etc/conclave/adoption.json")
        record.write_text(json.dumps(record_in(host.dir) | {"step": "return"}), encoding="utf-8")
        expect_in("conclave adopt has not finished", run(host.command("clean", "--yes", aside.name), 1))
        record.unlink()
        for mark in "restore-unfinished", "taken-over":
            (aside / mark).rename(Path(host.dir, mark))
        host.file.write_text(host.file.read_text().replace(f"data-dir: {top}", f"data-dir: {aside}"))
        host.start()
        expect_in("a member uses it", run(host.command("clean", "--yes", f"--data-dir={top}", aside.name), 1))


def test_reset_refuses_a_mistyped_directory(target):
    with site(target, 1).start() as cluster:
        host, = cluster.members
        host.stop()
        make(host.dir, "other/member", "other/letters")
        for path, cause in (f"{host.data_dir}x", "there is no directory"), (f"{host.data_dir}/member", "contains"), (f"{host.dir}/other", "contains letters"):
            expect_in(cause, run(host.command("reset", f"--data-dir={path}"), 1))
        expect("the other directory's files", Path(host.dir, "other/member/file").exists())
        host.file.write_text(host.file.read_text().replace(f"data-dir: {host.data_dir}", f"data-dir: {host.dir}/lost"))
        expect_in("has no data to set aside", run(host.command("reset", f"--data-dir={host.dir}/lost/")))


def test_no_member_starts_while_its_keyspace_is_reset(target):
    with Cluster(1) as cluster:
        member, = cluster.start().members
        with member.client() as client:
            client.put("key", "kept")
        member.stop()
        with Terminal([target.program, "reset", "--keyspace", f"--data-dir={member.data_dir}"]) as terminal:
            until("reset asks", lambda: b"will be set aside" in terminal.read())
            with open(f"{member.data_dir}/lock", encoding="ascii") as lock, contextlib.suppress(BlockingIOError):
                fcntl.flock(lock, fcntl.LOCK_EX | fcntl.LOCK_NB)
                raise Failure("a member could start during the question")
            terminal.type(b"yes\n")
            expect(lambda: f"the status after {terminal.shown}", terminal.end(), 0)
        member.start()
        with member.client() as client:
            expect("the rebuilt value", client.get("key")[0].value, b"kept")


def test_reset_asks_for_a_forgotten_wal_dir(target):
    with Cluster(1) as cluster:
        member, = cluster.members
        member.flags = [f"--wal-dir={member.dir}/wal"]
        member.start()
        member.stop()
        expect_in("give --wal-dir too", run([target.program, "reset", f"--data-dir={member.data_dir}"]))
        run([target.program, "reset", f"--data-dir={member.data_dir}", *member.flags])
        expect("the segments that are left", list(Path(member.dir, "wal").glob("*.wal")), [])


@options(namespaces=True)
def test_full_disk_and_plain_flags(target):
    with site(target, 0) as cluster:
        disk = Path(cluster.dir, "disk")
        disk.mkdir()
        subprocess.run(["mount", "-t", "tmpfs", "-o", "size=256k", "none", disk], check=True)
        try:
            make(disk, "data/before-restore-1", "wal/before-restore-1", "wal/corrupt")
            try:
                (disk / "filler").write_bytes(b"x" * (1 << 20))
            except OSError as e:
                expect("the error", e.errno, errno.ENOSPC)
            expect_in("Deleted 2 of 3", run(["env", f"TMPDIR={disk}", f"CONCLAVE_ROOT={disk}", target.program, "clean", "--yes",
                                             f"--data-dir={disk}/data", f"--wal-dir={disk}/wal", "before-restore-1"]))
            expect("what is left", [path.name for path in disk.glob("*/*")], ["corrupt"])
        finally:
            subprocess.run(["umount", disk], check=True)
