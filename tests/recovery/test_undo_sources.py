"""history and export read backups without a cluster. The cluster's own history is the oracle."""

import gzip
import hashlib
import json
import pathlib
import shutil
import struct
import subprocess
import types
import urllib.request

from tests.lib import Cluster, expect
from tests.recovery.archiving import Site, altered, at, back_up, new_key, put, revoke, settle
from tests.recovery.reverting import Ctl, compact, contents, delete

QUICK = ["--heartbeat-interval=10", "--election-timeout=100"]
NOBODY = [types.SimpleNamespace(address="unix:///nonexistent")]


def run(command, *words, status=0, members=NOBODY):
    return Ctl(members, command, "--prefix", "/k/", *words).end(status)


def changes(*words, **settings):
    return [{k: v for k, v in line.items() if not k.startswith("time")}
            for line in run("history", "-w", "json", *words, **settings).lines()]


def exported(*words):
    return {entry["key"]: entry["value"] for entry in json.loads(run("export", *words).out)["keys"]}


def test_empty_values():
    for command in ("revert", "export", "history"):
        for flag in ("from", "to", "timeline", "identity", "credentials-file", *["since"] * (command == "history")):
            expect(f"the error of {command}", run(command, "--from=x", "--identity=x", f"--{flag}=", status=128).err,
                   f"Error: --{flag} is empty\n")


def date_newest(daily, day):
    """Renames the newest backup and its hidden files, as if it had been made on that day of January 2020."""
    made, name = max(daily.glob("*.db")).name, f"conclave-{day:06}-202001{day:02}T030000Z.db"
    for file in list(daily.glob(f"*{made}*")):
        file.rename(daily / file.name.replace(made, name))
    return daily / name


def test_files_and_daily_backups():
    with Cluster(1, [*QUICK, "--enable-v2"]) as cluster, cluster.start().client() as client:
        top, members = pathlib.Path(cluster.dir), cluster.members
        daily, files = top / "daily", []

        def end_day():
            Ctl(members, "snapshot", "backup", daily, "--min-free-mib=0").end()
            files.append(date_newest(daily, len(files) + 1))
        first = put(client, "/k/a", "1")
        put(client, "/k/lock", "x" * 100, lease := client.grant(600))
        revoke(client, lease)
        end_day()
        middle = put(client, "/k/a", "2")
        put(client, "/k/a", "3")
        oracle = changes(members=members)
        expect("--to in the cluster", changes("--to", middle, members=members), oracle[:4])
        expect("the hint for a long value", "--full" in run("history", members=members).err)
        for words in ([], ["--from", daily]):
            expect("a deletion names the lease", f"had lease {lease:x}" in run("history", "--deletions", *words, members=members).out)
        compact(client, middle)
        end_day()
        for words, wanted in (([], oracle), (["--since", first + 1, "--to", middle], oracle[1:4]), (["--limit=1"], oracle[:1]),
                              (["--since", "2020-01-01 12:00", "--to", "2020-01-01 13:00"], oracle[3:])):
            expect(f"the changes with {words}", changes("--from", daily, *words), wanted)
        for words, value, day in (([], "3", 1), (["--to", middle], "2", 1), (["--rev", first], "1", 0),
                                  (["--to", "2020-01-02 02:59"], "1", 0), (["--to", "2020-01-02 03:00"], "3", 1)):
            expect(f"the keys with {words}", exported("--from", daily, *words), {"/k/a": value})
            expect("the file is named", files[day].name in run("export", "--from", daily, *words).err)
        for moment in ("2019-12-31 12:00", 999):
            expect("the choices", files[0].name in run("export", "--from", daily, "--to", moment, status=1).err)
        run("history", "--from", daily, "--since=1h ago", status=1)
        for source in (files[0], daily):
            expect("the source is kept", "overwrite" in run("export", "--from", source, "-o", files[0], status=128).err)
        run("export", "--from", daily, "--timeline=1", status=128)
        run("history", "--from", files[0], "--since=1h ago", status=128)

        (top / "b.gz").write_bytes(gzip.compress(files[0].read_bytes()))
        subprocess.run(["age", "-r", new_key(top / "key"), "-o", top / "b.age", top / "b.gz"], check=True)
        for words in ([files[0]], [top / "b.gz"], [top / "b.age", "--identity", top / "key"]):
            expect(f"the changes in {words}", changes("--from", *words), oracle[:3])
            expect(f"the keys in {words}", sorted(exported("--to", first + 1, "--from", *words)), ["/k/a", "/k/lock"])

        lost = delete(client, b"/k/a")
        compact(client, put(client, "mark", "x" * 333))
        run("revert", "--from", daily, "--yes", members=members)
        expect("the reverted keys", contents(client, "/k/"), {b"/k/a": b"3"})
        with urllib.request.urlopen(urllib.request.Request(f"http://{members[0].address}/v2/keys/old", b"value=1", method="PUT")):
            end_day()
        expect("a gap is reported", f"revisions {lost} to {lost}" in run("history", "--from", daily).err)
        for command in ("history", "export"):
            for words, warns in ((["/old"], True), (["/none"], False), (["/old", "--from", daily], True)):
                expect(f"{command} {words} names the v2 API", "v2 API" in Ctl(members, command, *words).end().err, warns)

        # The empty record of etcd's --bump-revision.
        sizes, data = struct.pack("<II", 17, client.get("mark")[0].ByteSize()), files[2].read_bytes()[:-32]
        expect("the record is found", sizes in data)
        data = data.replace(sizes, struct.pack("<II", 17, 0))
        files[2].write_bytes(data + hashlib.sha256(data).digest())
        expect("the keys with a raised revision", exported("--from", daily), {"/k/a": "3"})
        (daily / "conclave-000004-20200104T030000Z.db").write_bytes(files[0].read_bytes())
        expect("an ambiguous revision", "restore" in run("export", "--from", daily, "--to", first, status=1).err)


def test_daily_backups_with_reused_revisions():
    with Cluster(1, QUICK) as old, Cluster(1, QUICK) as new:
        daily = f"{old.dir}/daily"
        for cluster, values in ((old, "ab"), (new, "axy")):
            with cluster.start().client() as client:
                for value in values:
                    put(client, "/k/a", value)
            Ctl(cluster.members, "snapshot", "backup", daily, "--min-free-mib=0").end()
        expect("the changes of one history", changes("--from", daily), changes(members=new.members))
        expect("an ambiguous revision", "restore" in run("export", "--from", daily, "--to=3", status=1).err)
        for day, file in enumerate(sorted(pathlib.Path(daily).glob("*.db")), 1):
            file.rename(f"{daily}/conclave-{day:06}-202001{day:02}T030000Z.db")
        expect("the changes before the restore", changes("--from", daily, "--to=2020-01-01 02:30"), changes(members=old.members))
        for command in ("export", "history", "revert"):
            refusal = run(command, "--from", daily, "--to=2020-01-01 12:00", members=new.members, status=1).err
            expect(f"{command} refuses a time between two histories: {refusal}", "no backup covers that time" in refusal)
        expect("the keys at a backup's own time", exported("--from", daily, "--to=2020-01-01 03:00"), {"/k/a": "b"})


def test_time_between_daily_backups_that_look_alike():
    """The revisions rise in each pair of backups, and the later backup has compacted those of the earlier one."""
    with Cluster(1, QUICK) as one, Cluster(1, QUICK) as other:
        daily, member = pathlib.Path(one.dir) / "daily", one.members[0]

        def end_day(day, cluster, writes, deletes=False):
            with cluster.client() as client:
                for _ in range(writes):
                    put(client, "/k/a", str(day))
                if deletes:
                    delete(client, b"/k/a")
                    put(client, "/k/a", str(day))
                compact(client)
            Ctl(cluster.members, "snapshot", "backup", daily, "--min-free-mib=0", "--keep=1").end()
            date_newest(daily, day)

        def expect_refusal(what, day):
            expect(what, "no backup covers" in run("export", "--from", daily, f"--to=2020-01-{day:02} 12:00", status=1).err)
        end_day(1, other.start(), 1)
        end_day(2, one.start(), 10, deletes=True)
        expect_refusal("the next backup is of another cluster", 1)
        member.stop()
        shutil.rmtree(member.data_dir)
        end_day(3, one.start(), 1)
        end_day(4, one, 30, deletes=True)
        expect("the backups", sorted(int(file.name.split("-")[1]) for file in daily.glob("*.db")), [1, 2, 4])
        expect_refusal("the backup that showed the wipe is gone", 2)


def test_daily_backups_that_differ_only_in_a_deletion():
    with Cluster(1, QUICK) as cluster:
        daily, member = f"{cluster.dir}/daily", cluster.members[0]
        for write in (put, delete):
            with cluster.start().client() as client:
                put(client, "/k/a")
                revision = write(client, b"/k/a")
                for _ in range(10 * (write is delete)):  # The Raft index must not reveal the wipe.
                    put(client, "/k/b")
            Ctl(cluster.members, "snapshot", "backup", daily, "--min-free-mib=0").end()
            member.stop()
            shutil.rmtree(member.data_dir)
        expect("an ambiguous revision", "restore" in run("export", "--from", daily, "--to", revision, status=1).err)


def test_location():
    with Cluster(1, QUICK) as cluster, cluster.start().client() as client:
        (member,), key = cluster.members, f"{cluster.dir}/key"
        with Site(cluster, recipients=[new_key(key)]) as site:
            early = put(client, "/k/a", "before the archive")
            site.check(member)
            archiver = site.archiver(member).start()
            archiver.reach(early)
            archiver.reach(put(client, "/k/a", "1"))
            between = at(settle(archiver, 1100))
            archiver.reach(deletion := delete(client, b"/k/a"))
            archiver.reach(put(client, "/k/b"))
            oracle = changes(members=[member])
            expect("the cluster knows the leases", "expiry" not in run("history", members=[member]).err)
            compact(client)
            back_up(archiver)
        member.stop()
        source = ["--from", site.location, "--identity", key]
        for words, wanted in (([], oracle), (["--since", between], oracle[2:]), (["--to", between], oracle[:2]),
                              (["--since", deletion, "--to", deletion, "--timeline=1"], oracle[2:3]), (["--limit=1"], oracle[:1])):
            expect(f"the changes with {words}", changes(*source, *words), wanted)
        (line,) = run("history", *source, "--deletions", "-w", "json").lines()
        expect("the keys at the deletion's time", exported(*source, "--to", line["time"]), {"/k/a": "1"})
        expect("a segment lacks the lease", "may be an expiry" in run("history", *source, "--since", deletion).err)
        expect("an export has no users", "Users" not in run("export", *source).err)
        expect("the missing key is named", "--identity" in run("history", *source[:2], status=1).err)
        for words in (["--timeline=2"], ["--to=999"]):
            run("history", *source, *words, status=1)
        for content in (None, b"corrupt"):
            with altered(dict.fromkeys(site.files(f"*/segments/{deletion:018}-*"), content)):
                expect("what remains after a loss", changes(*source, status=1), oracle[:2] + oracle[3:])
        (own,) = site.timelines()
        shutil.copytree(f"{site.location}/{own['id']}/backups", f"{site.location}/0001-0-0/backups")
        expect("a choice is needed", "different clusters" in run("history", *source, status=1).err)
        expect("the chosen timeline", changes(*source, "--timeline", own["id"]), oracle)
