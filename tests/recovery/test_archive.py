"""conclave-archive with real members."""

import glob
import itertools
import json
import os
import re
import shutil
import signal
import subprocess
import tempfile
import time

from tests.cluster.shared import snapshots
from tests.lib import Cluster, expect, options, pb, throughout, until, wire
from tests.lib.bucket import SECRET_ACCESS_KEY, Bucket, flipped
from tests.lib.wire.protobuf import msg
from tests.recovery.archiving import (PERIOD_S, Site, altered, archive, at, back_up, granted_ttl, hash_at, new_key, now_ms, put, read,
                                      records, rehearsed, replace_json, restored, running)
from tests.recovery.reverting import CTL, Ctl, compact, delete, delete_op, fill, insist, numbered, put_op, txn
from tests.recovery.revision_times import FAKETIME

POLL_S = 0.2  # between runs of conclave-archive


def crc32c(data):
    crc = 0xffffffff
    for byte in data:
        crc ^= byte
        for _ in range(8):
            crc = crc >> 1 ^ 0x82f63b78 * (crc & 1)
    return crc ^ 0xffffffff


def test_revisions_times_and_leases():
    with running() as (site, archiver, client):
        revoked, kept, keyless = (client.grant(ttl) for ttl in (700, 800, 900))
        txn(client, put_op(b"lock", b"a", revoked), put_op(b"service", b"b", kept), put_op(b"\xff\0", b""))
        fill(client, numbered(b"shop/", 300))
        client.call("Maintenance/Alarm", msg((1, 1), (2, 7), (3, 1)))
        base = back_up(archiver)["backup_revision"]
        client.call("Maintenance/Alarm", msg((1, 2), (2, 7), (3, 1)))
        client.call("Lease/LeaseRevoke", msg((1, revoked)))
        later = client.grant(5000)
        good = txn(client, put_op(b"later", b"c", later), delete_op(b"shop/00001"), put_op(b"shop/00002", b"new"))
        quiet_ms = archiver.reach(good, now_ms() + 1200)["archive_ms"]
        before_ms = now_ms() - 1
        mistake = delete(client, b"shop/", prefix=True)
        end_ms = archiver.reach(mistake, now_ms())["archive_ms"]
        archiver.stop()

        for moment in (quiet_ms, before_ms):
            found = site.fetch(at(moment))
            expect("the moment before the mistake", (found["revision"], found["backup_revision"]), (good, base))
        expect("what was understood", f"UTC is revision {good} of timeline 0001-" in found["stderr"])
        by_time = site.fetched()
        site.fetch(good)
        expect("the same revision gives the same bytes", site.fetched() == by_time)
        subprocess.run([CTL, "snapshot", "status", site.output], check=True, stdout=subprocess.DEVNULL)
        subprocess.run(["etcdctl", "snapshot", "restore", site.output, "--data-dir", f"{site.dir}/etcd"], check=True,
                       capture_output=True, env={**os.environ, "ETCDCTL_API": "3"})
        with restored(site.output) as copy, copy.client() as other:
            expect("the records", records(other), records(client, good))
            expect("the history", hash_at(other, good), hash_at(client, good))
            expect("the leases", [granted_ttl(other, lease) for lease in (revoked, kept, keyless, later)], [0, 800, 900, 5000])
            expect("the next revision, and no alarm", put(other, "next"), mistake)
        expect("the newest", site.fetch()["revision"], mistake)
        expect("the end", site.fetch(at(end_ms))["revision"], mistake)
        for late in (at(now_ms()), mistake + 1):
            expect("after the end", f"use --to {mistake}" in site.refusal(late))
        expect("before the beginning", "before the oldest backup" in site.refusal("1h ago"))
        site.refusal("yesterday-ish", status=2)
        location = site.backups()[-1]["location"]
        for content in (b"x", b"", None):
            with altered({location: content}):
                advised = re.search('--to "(.*)": (.*)', site.refusal(at(before_ms)))
                expect("the advice for a corrupt backup", site.fetch(advised[1], location=advised[2])["revision"], good)
        expect("one backup", site.fetch(location=location)["revision"], base)
        expect("a copy of it", site.fetch(location=shutil.copy(location, site.dir))["revision"], base)
        expect("an empty location", "has no backup" in site.refusal(location=archiver.state))
        archive("fetch", site.location, "--output", site.dir, status=2)


def test_keys_whose_lease_is_missing_get_none():
    """They are permanent in the cluster, so no lease may expire and delete them."""
    _, rewritten, granted = missing = [0x1122334402, 0x1122334404, 0x1122334406]
    with Cluster(1, ["--election-timeout=500"]) as cluster:
        snapshots.file_with_orphans(f"{cluster.dir}/file", missing)
        snapshots.restore(cluster, f"{cluster.dir}/file")
        with Site(cluster.start()) as site, cluster.client() as client:
            site.check(cluster.members[0])
            archiver = site.archiver(cluster.members[0]).start()
            archiver.reach(client.get("key")[1])
            client.call("KV/Put", pb.PutRequest(key=b"orphan%d" % rewritten, value=b"new", ignore_lease=True))
            client.call("Lease/LeaseGrant", pb.LeaseGrantRequest(ID=granted, TTL=700))
            put(client, "key", lease=granted)
            last = put(client, "key", "again", granted)
            archiver.reach(last)
            expect("a warning of unknown TTLs", "are guessed" in site.fetch(last)["stderr"], False)
            with restored(site.output) as copy, copy.client() as other:
                expect("the records", records(other), records(client))
                expect("the TTLs", [granted_ttl(other, lease) for lease in missing], [0, 0, 700])


def test_lease_ids_that_are_granted_again():
    with Bucket() as bucket, running(bucket) as (site, archiver, client):
        def grant_again(ttl):
            """Returns the revision of the new lease's key."""
            if granted_ttl(client, 77):
                client.call("Lease/LeaseRevoke", msg((1, 77)))
            client.call("Lease/LeaseGrant", pb.LeaseGrantRequest(ID=77, TTL=ttl))
            return put(client, "key", lease=77)

        def restored_ttl(revision):
            warns = "are guessed" in site.fetch(revision)["stderr"]
            with restored(site.output) as copy, copy.client() as other:
                return granted_ttl(other, 77), warns
        # While no upload succeeds, two leases share a segment.
        bucket.inject("deny", r"^PUT .*\.seg")
        put(client, "stuck")
        archiver.wait("a segment fails", lambda s: ".seg" in s["error"])
        grant_again(500)
        throughout("the segment stays open", lambda: archiver.status()["archive_revision"] == 1, 2 * PERIOD_S)
        successor = grant_again(700)
        bucket.heal()
        archiver.reach(successor)
        archiver.stop()
        unseen, newest = grant_again(900), grant_again(6000)
        archiver.start().reach(newest)
        expect("the second lease of a segment", restored_ttl(successor), (700, False))
        expect("a lease that ended while the archiver was down", restored_ttl(unseen), (900, False))
        expect("the lease that lives", restored_ttl(newest), (6000, False))
        archiver.stop()
        loaded = grant_again(800)
        archiver.member.stop()
        archiver.member.start()
        archiver.start().reach(loaded)
        expect("a lease that the member has loaded", restored_ttl(loaded), (800, False))


def test_format_1_stays_readable():
    """Never make this location again: it stands for those of all users."""
    with tempfile.TemporaryDirectory() as top:
        subprocess.run(["tar", "-xf", f"{os.path.dirname(__file__)}/archive-format-1.tar.xz", "-C", top], check=True)
        found = json.loads(archive("fetch", f"{top}/location", "--output", f"{top}/file.db", "--json").stdout)
        expect("the end", (found["revision"], found["time_ms"] // 1000), (3, 1798578353))
        with restored(f"{top}/file.db") as copy, copy.client() as client:
            (kept,) = records(client)
            expect("the key and its lease", (kept.key, kept.value, granted_ttl(client, kept.lease)), (b"kept", b"a", 800))
            expect("the history", [kv.key for kv in records(client, 2)], [b"gone", b"kept"])


def test_corrupt_objects_are_reported():
    with running(compress=False) as (site, archiver, client):
        for i in range(3):
            archiver.reach(put(client, f"key{i}", "original"))
        archiver.stop()
        _, middle, last = site.files("*/segments/*")
        (head,), (backup,) = site.files("*/head.json"), site.files("*/backups/*.db")
        content, timeline = read(middle), site.timelines()[0]["id"].encode()

        def resealed(old, new):
            body = content[:-4].replace(old, new)
            return body + crc32c(body).to_bytes(4, "big")
        for cause, changes in [("no segment has revision 3", {middle: None}),
                               ("checksum mismatch", {middle: content[:-5]}),
                               ("not a segment", {middle: b""}),
                               ("checksum mismatch", {middle: flipped(content)}),
                               ("renamed", {middle: read(last)}),
                               ("another cluster", {middle: resealed(timeline, b"0002" + timeline[4:])})]:
            with altered(changes):
                for to in (None, 4):
                    text = site.refusal(to)
                    expect(f"{cause} in {text}", cause in text and re.search("--to 2|revisions 1 to 2 ", text))
                expect("what comes before is restorable", site.fetch(2)["revision"], 2)
        (member,) = site.files("timelines/*/*")
        number = re.search("^wal=(.*)", read(f"{archiver.member.data_dir}/member/identity").decode(), re.M)[1]
        expect("the WAL number stays secret", int(os.path.basename(member), 16) != int(number, 16))
        with altered({member: None, f"{os.path.dirname(member)}/1": b"{}"}):
            expect("segments of a reinstalled cluster", "another cluster with the same ID" in site.refusal())
        with altered(dict.fromkeys([head, *site.files("*/segments/*"), *site.files("*/receipts/*")])):
            expect("a backup alone", "has no archive" in site.fetch()["stderr"])
        with altered({last: None}):
            expect("the last segment is missed", "no segment has revision 4" in site.refusal())
            expect("the gap", site.timelines()[0]["gaps"], [{"first_revision": 4, "last_revision": 4}])
        until_ms = int(re.search(r"(\d+)\.seg", last)[1])
        with altered({middle: None, re.sub(r"\d+\.seg", f"{until_ms + 3600000}.seg", middle): content}):
            expect("a clock that was set back", "revision 2, and again after revision 4" in site.refusal(at(until_ms)))
        with altered({head: b"{"}):
            expect("without a head the end is unknown", "use --to 4" in site.refusal())
            site.fetch(4)
        with altered({backup: flipped(read(backup))}):
            expect("a corrupt backup", "not what was uploaded" in site.refusal())
        with altered({f"{site.location}/conclave-archive.json": b'{"format":2}'}):
            expect("a later format", "newer release" in site.refusal(status=1))

        # Another member's segments overlap these.
        site.fetch()
        whole = site.fetched()
        replace_json(head, {**json.loads(read(head)), "revision": 1, "tail": 0})
        archiver.start()
        until("the revisions are uploaded again", lambda: json.loads(read(head))["revision"] == 4)
        archiver.stop()
        expect("an overlap changes nothing", site.fetch() and site.fetched() == whole)
        with altered({middle: flipped(content)}):
            expect("a spare segment is reported", "checksum mismatch" in site.fetch()["stderr"] and site.fetched() == whole)
        with altered({middle: resealed(b"original", b"replaced")}):
            expect("overlaps must agree", "disagrees" in site.refusal())
            with altered(dict.fromkeys(site.files("*/receipts/*"))):
                expect("which a rehearsal finds too", "disagrees" in rehearsed(archiver)["damage"])


def test_gaps_compactions_and_a_large_revision(deletions=3000):
    with running() as (site, archiver, client):
        # The deletion takes several responses, and more than a segment's size.
        first = fill(client, numbered(b"large/" + b"k" * (17000000 // deletions), deletions))
        archiver.reach(first)
        archiver.proc.send_signal(signal.SIGSTOP)
        archiver.member.kill_and_recover("gatewayd")  # That ends the watch, but the disk is the same.
        large = insist(delete, client, b"large/", True)
        compact(client, large)
        after = put(client, "after")
        archiver.proc.send_signal(signal.SIGCONT)
        expect("a compaction at the first missing revision makes no gap", archiver.reach(after)["gap_ms"], 0)
        quiet_ms = archiver.reach(after, now_ms() + 1200)["archive_ms"]
        archiver.stop()
        site.fetch()
        with restored(site.output) as copy, copy.client() as other:
            expect("the deletions", records(other), records(client))
            expect("the compaction is applied", hash_at(other, after), hash_at(client, after))
        lost, last = put(client, "lost"), put(client, "last")
        compact(client, last)
        status = archiver.start().reach(last)
        expect("the gap and its backup", [status[k] for k in ("gap_first", "gap_last", "backup_revision")], [lost, lost, last])
        expect("the listing", site.timelines()[0]["gaps"], [{"first_revision": lost, "last_revision": lost}])
        text = site.refusal(lost)
        expect(f"both sides in {text}", f"revisions 1 to {after} " in text and f"revisions {last} to " in text)
        expect("the quiet time before it", site.fetch(at(quiet_ms))["revision"], after)
        archiver.reach(put(client, "goes on"))
        expect("the new chain", site.fetch()["revision"], last + 1)


@options(cases=["finished", "unfinished"])
def test_a_gap_ends_at_the_first_backup(state):
    with running() as (site, archiver, client):
        kept = put(client, "kept")
        archiver.reach(kept)
        site.set(archive=False)
        archiver.wait("the archive is off", lambda status: not status["archive"] and status["backup_ms"])
        compact(client, [put(client, "key") for _ in range(3)][-1])
        for _ in range(2):
            back_up(archiver)
            last = [put(client, "key") for _ in range(3)][-1]
        archiver.stop()
        site.set(archive=True)
        manifests = site.files("*/backups/0*.json")[1:]
        expect("the manifests since the compaction", len(manifests), 2)
        with altered(dict.fromkeys(manifests if state == "unfinished" else [])):
            (head,) = site.files("*/head.json")
            archiver.start().reach(last)
            until("the segments reach the last revision", lambda: json.loads(read(head))["revision"] == last)
            archiver.stop()
        expect("the gaps", site.timelines()[0]["gaps"], [{"first_revision": kept + 1, "last_revision": kept + 2}])
        expect("a revision between the backups", site.fetch(kept + 4)["revision"], kept + 4)


def test_settings_that_keep_no_backup():
    with Cluster(1) as cluster, Site(cluster) as site:
        for keep in (0, -1, "7"):
            site.set(keep=keep)
            said = archive("backup", "--settings", site.path, "--state", site.dir, "--endpoints", f"unix://{site.dir}/unused.sock",
                           "--timeline", "0001-380fa501d145e7dc-0/1/1", "--reason", "schedule", status=1).stderr
            expect(f"the reason in {said}", "at least one backup must be kept" in said)


def test_an_older_location_and_a_slow_backup():
    with running() as (site, archiver, client):
        archiver.reach(put(client, "kept"))
        (head,) = site.files("*/head.json")
        older, segments = json.loads(read(head)), site.files("*/segments/*")
        archiver.reach(put(client, "forgotten"))
        # As if the location had gone back to an older copy, between two requests.
        for path in set(site.files("*/segments/*")) - set(segments):
            os.remove(path)
        until("the segment is uploaded again", lambda: len(site.files("*/segments/*")) > len(segments) or replace_json(head, older))
        last = put(client, "later")
        archiver.reach(last)
        expect("nothing is missing", site.fetch()["revision"], last)
        site.refusal(None, "--output", "-", status=2)
        Ctl([archiver.member], "revert", "later", "--dry-run", "--from", site.backups()[0]["location"], "--to", last).end()

        archiver.stop()
        # The pause puts the end of the backup measurably after the write.
        with open(f"{site.dir}/conclavectl", "w", encoding="utf-8") as file:
            file.write(f'#!/bin/sh\n"{CTL}" "$@" && "{CTL}" "$1" "$2" put meanwhile v && sleep 0.3\n')
        os.chmod(file.name, 0o755)
        archiver.environment = {"CONCLAVE_BINDIR": site.dir}
        last = put(client, "before")
        archiver.start().reach(last)
        backup_ms = back_up(archiver)["backup_ms"]
        archiver.reach(last + 1)
        expect("a backup claims no time after the next write", backup_ms <= site.fetch(last + 1)["time_ms"])


def test_progress_lines_do_not_displace_the_reason_of_a_failure():
    with running() as (site, archiver, client):
        archiver.reach(put(client, "key"))
        archiver.stop()
        with open(f"{site.dir}/conclavectl", "w", encoding="utf-8") as file:
            file.write("#!/bin/sh\nfor i in $(seq 60); do echo 'Verifying the snapshot: 3.0 GB of 16 GB, about 40s left'; done >&2\n"
                       "echo 'Error: the reason' >&2\nexit 1\n")
        os.chmod(file.name, 0o755)
        archiver.environment = {"CONCLAVE_BINDIR": site.dir}
        archiver.start().reach(put(client, "later"))
        archiver.proc.send_signal(signal.SIGUSR1)
        archiver.wait("the reason is shown", lambda status: "the backup failed: the reason" in json.dumps(status))


def test_retention():
    with Bucket(page_size=20) as bucket, running(bucket, keep=2) as (site, archiver, client):
        timeline = site.timelines()[0]["id"]
        foreign = {f"prod/{name}": b"x" for name in ("notes", f"{timeline}/backups/0-mine.db", f"{timeline}/segments/0.seg")}
        bucket.objects.update(foreign)

        def objects():
            return {key for key in bucket.keys() if "/rehearsal-" not in key}
        archiver.reach(put(client, "key0"))
        back_up(archiver)
        archiver.reach(put(client, "key1"))
        until("the backup has ended", lambda: not bucket.keys(f"prod/{timeline}/backups/claim"))
        before, since = objects(), archiver.log_mark()
        faults = bucket.inject("deny", r"^PUT .*\.db\.zst$"), bucket.inject("rot", r"^GET .*03-\d{6}-.*\.db\.zst$")
        archiver.proc.send_signal(signal.SIGUSR1)
        for fault, cause in zip(faults, ("AccessDenied", "differs from what was uploaded")):
            archiver.wait_log(cause, since, timeout_s=60)
            until("a failed upload removes and leaves nothing", lambda: objects() == before)
            fault.times = 0
        until("the next attempt leaves two backups", lambda: [b["revision"] for b in site.backups()] == [2, 3], 60, POLL_S)
        until("and the segment between them", lambda: len(bucket.keys(f"prod/{timeline}/segments/00")) == 1)
        archiver.reach(put(client, "key"))
        bucket.inject("deny", "^PUT .*/rehearsal-")  # Retention must notice a truncated backup by itself.
        client.call("Auth/RoleAdd", msg((1, "role")))
        until("a change of roles causes a backup", lambda: site.backups()[-1]["reason"] == "access", pause_s=POLL_S)
        expect("which displaces none", [b["revision"] for b in site.backups()], [2, 3, 4])
        scheduled, access = (b["location"].removeprefix("s3://backups/") for b in site.backups()[1:])
        for number in ("000010", "000011"):
            copy = re.sub(r"-\d{6}-", f"-{number}-", access)
            manifest = bucket.objects[f"{access}.json"].replace(os.path.basename(access).encode(), os.path.basename(copy).encode())
            bucket.objects.update({copy: bucket.objects[access], f"{copy}.json": manifest})
        bucket.objects[scheduled] = bucket.objects[scheduled][:-1]
        back_up(archiver)
        until("a truncated backup does not count, and of those for roles two stay",
              lambda: [(b["revision"], b["reason"][0]) for b in site.backups()] == [(2, "s"), (3, "s"), (4, "a"), (4, "a"), (4, "s")],
              pause_s=POLL_S)
        expect("foreign objects stay", set(foreign) <= set(bucket.keys()))

        until("the backup has ended", lambda: not bucket.keys(f"prod/{timeline}/backups/claim"))
        bucket.heal()
        archiver.wait("it is rehearsed", lambda s: s["restorable_last_ms"] >= s["backup_ms"] and not s["error"])
        start, began = len(bucket.log), time.monotonic()
        archiver.reach(4, now_ms() + 8 * PERIOD_S * 1000)
        idle = list(itertools.takewhile(lambda line: "conclave-archive.json" not in line, bucket.log[start:]))
        expect(f"few requests until the next rehearsal: {idle}", len(idle) <= 8 + (time.monotonic() - began) / PERIOD_S)

        bucket.inject("deny", r"^PUT .*\.seg")
        revision = put(client, "denied")
        archiver.wait("a segment fails", lambda s: ".seg" in s["error"])
        expect("which prevents no backup", back_up(archiver)["backup_revision"], revision)
        bucket.heal()

        site.set(archive=False, interval_s=1)
        archiver.wait("the new settings", lambda s: not s["archive"])
        bucket.inject("deny", r"^PUT .*\.db\.zst$")
        archiver.wait("the failure is reported", lambda s: "backup failed" in s["error"] and not s["error"].count("\n"))
        bucket.heal()
        revision = put(client, "unarchived")
        until("the schedule replaces all backups", lambda: {b["revision"] for b in site.backups()} == {revision}, pause_s=POLL_S)
        until("no segment is left", lambda: not bucket.keys(f"prod/{timeline}/segments/00"))
        os.remove(site.path)
        until("without settings there is no status", lambda: not archiver.status())
        archiver.expect_not_logged(SECRET_ACCESS_KEY)


def test_fetch_refuses_older_users_and_warns_of_later_ones():
    """At first only the head knows of the changes, and then a later backup."""
    with Bucket() as bucket, Cluster(1, ["--bcrypt-cost=4"]) as cluster, Site(cluster.start(), bucket) as site, cluster.client() as client:
        site.check(cluster.members[0])
        archiver = site.archiver(cluster.members[0]).start()
        archiver.reach(1)
        archiver.reach(put(client, "key"))
        expect("no warning while nothing has changed", "Warning" not in site.fetch()["stderr"])
        bucket.inject("deny", r"^PUT .*\.db\.zst$")
        archiver.reach(put(client, "key"))
        client.call("Auth/RoleAdd", msg((1, "role")))
        allowed = "--allow-older-users"
        until("the change of roles is reported", lambda: "roles were changed" in site.fetch(None, allowed)["stderr"], pause_s=POLL_S)
        for moment in None, 3:
            said = site.refusal(moment)
            expect(said, (allowed in said, said.endswith("use --to 1\n")), (True, True))
        for moment in 1, 2, at(site.backups()[0]["time_ms"]):
            expect(f"{moment} needs no flag", "roles were changed" in site.fetch(moment)["stderr"])
        expect("the keys need no flag", site.fetch(None, "--keys-only")["revision"], 3)
        cluster.enable_auth()
        until("authentication is reported", lambda: "authentication was enabled" in site.fetch(None, allowed)["stderr"], pause_s=POLL_S)
        bucket.heal()
        until("a backup has the users", lambda: "Warning" not in site.fetch(None, allowed)["stderr"], pause_s=POLL_S)
        expect("the newest state needs no flag", site.fetch()["revision"], 3)
        expect("an earlier moment lacks them", "authentication was enabled" in site.fetch(2)["stderr"])
        last, older = site.backups()[-1], "s3://backups/" + min(key for key in bucket.keys() if key.endswith(".db.zst"))
        expect("an older backup alone", site.fetch(location=older)["revision"], 1)
        archiver.reach(3, last["time_ms"] + 1)
        expect("a time that a later backup has", allowed in site.refusal(at(last["time_ms"]), location=older))


def wrong_clock(offset):
    return {"LD_PRELOAD": FAKETIME, "FAKETIME": offset, "FAKETIME_DONT_FAKE_MONOTONIC": "1", "ASAN_OPTIONS": "verify_asan_link_order=0"}


def test_wrong_clock_removes_nothing():
    with running(keep=1) as (site, archiver, client):
        backups = site.backups()
        for offset in ("+400d", "-400d"):
            archiver.stop()
            archiver.environment = wrong_clock(offset)
            status = archiver.start().reach(put(client, offset), now_ms())
            expect("times are the cluster's", abs(status["archive_ms"] - now_ms()) < 600000)
            expect("the backups", site.backups(), backups)


def test_a_start_without_a_quorum_ignores_the_own_clock():
    with Cluster(2) as cluster, Site(cluster.start()) as site:
        member, other = cluster.members
        site.check(member)
        archiver = site.archiver(member).start()
        archiver.reach(1)
        archiver.stop()
        other.freeze()
        until("the member has no leader", lambda: (status := member.status()) and not status.leader)
        archiver.environment = wrong_clock("+400d")
        archiver.start().wait("it sees that", lambda s: "quorum" in s["error"])
        other.thaw()
        cluster.wait_healthy()
        archiver.reach(1, now_ms() + 2000)
        expect("the backups", len(site.backups()), 1)


def test_encryption_and_the_ca():
    with running() as (site, archiver, client):
        registry, stored = f"{site.dir}/registry.json", f"{site.dir}/ca.json"

        def set_registry(version):
            replace_json(registry, {"keys": {"k": "CA-KEY"}, "hosts": {"h": {"version": version}}})

        def fetched_version(to=None):
            return site.fetch(to, "--authority-output", stored)["authority"] and json.loads(read(stored))["version"]
        set_registry(1)
        archiver.reach(put(client, "plain"))
        expect("no CA without encryption", (site.files("*/backups/auth*"), fetched_version()), ([], False))
        for name in ("old", "new"):
            count = len(site.backups())
            site.set(recipients=[new_key(f"{site.dir}/{name}.key")], compress=False)
            until("new recipients cause a backup", lambda c=count: len(site.backups()) > c, pause_s=POLL_S)
            archiver.reach(put(client, name, "CONFIDENTIAL"))
        site.refusal(status=4)
        site.refusal(None, "--identity", f"{site.dir}/old.key", status=4)
        site.identity = ["--identity", f"{site.dir}/new.key"]
        expect("one key is enough", fetched_version(), 1)
        set_registry(5)
        until("the newest CA, also for an early revision", lambda: fetched_version(3) == 5, pause_s=POLL_S)
        archiver.stop()
        set_registry(3)
        archiver.start().reach(put(client, "stale"))
        archiver.wait("a stale member has checked", lambda s: s["has_authority"])
        expect("and has not undone the change", fetched_version(), 5)
        until("the new CA causes a backup", lambda: site.backups()[-1]["reason"] == "access", pause_s=POLL_S)
        archiver.reach(put(client, "last"))  # No backup has it, so a fetch needs the last segment.
        archiver.stop()
        for path in filter(os.path.isfile, glob.glob(f"{site.location}/**", recursive=True)):
            expect(f"{path} has no secret", not re.search(b"CA-KEY|CONFIDENTIAL", read(path)))
        segment = site.files("*/segments/*")[-1]
        with altered({segment: read(segment)[:-1]}):
            expect("a truncated encrypted segment", os.path.basename(segment) in site.refusal())
        with altered({segment: None, segment.removesuffix(".age"): subprocess.check_output(["age", "-d", "-i", site.identity[1], segment])}):
            expect("a segment in the clear", "is not encrypted, but its backup is" in site.refusal())
        ca = site.files("*/backups/auth*")[-1]
        for path, advice in ((segment, "use --to"), (ca, "--new-ca")):
            for content in (b"", subprocess.check_output(["age", "-d", "-i", site.identity[1], path])):
                with altered({path: content}):
                    text = site.refusal(None, "--authority-output", stored)
                    expect(f"plaintext in {text}", "not encrypted" in text and advice in text)
        with altered({re.sub(r"authority-0(.*)\.age", r"authority-1\1", ca): b'{"version":9}'}):
            expect("a CA in the clear is foreign", fetched_version(), 5)
        site.set(recipients=[])
        archiver.start()
        until("a backup without encryption", lambda: not site.backups()[-1]["encrypted"], pause_s=POLL_S)
        expect("a CA that is no longer kept current is withheld", fetched_version(), False)


def test_stored_recipients_are_checked_against_the_identity():
    with running() as (site, archiver, _):
        keys = [new_key(f"{site.dir}/{name}.key") for name in ("own", "planted")]
        stored = {"location": "/mnt/planted", "recipients": [*keys, " ".join(keys)]}
        replace_json(f"{site.dir}/registry.json", {"keys": {}, "settings": {"offsite": {"value": stored, "version": 1}}})
        site.set(recipients=keys[:1])
        until("a backup has the CA", lambda: archiver.status()["has_authority"] and site.backups()[-1]["encrypted"], pause_s=POLL_S)
        site.identity = ["--identity", f"{site.dir}/own.key"]
        report = site.fetch(None, "--authority-output", f"{site.dir}/ca.json", location=site.files("*/backups/0*.age")[-1])
        expect("what the restore may suggest", (report["location"], report["own_recipients"]), (site.location, keys[:1]))


def test_timelines():
    with running(keep=1) as (site, archiver, client):
        fork = put(client, "key", "common")
        old_ms = archiver.reach(put(client, "key", "old"), now_ms() + 1200)["archive_ms"]
        archiver.stop()
        old_objects, old_id = site.files("0001*/*/*"), site.fetch(fork)["cluster_id"]
        with restored(site.output) as copy, copy.client() as other:
            (member,) = copy.members
            expect("another cluster is refused", old_id in site.check(member, status=5))
            second = site.archiver(member).start()
            second.wait("also by the service", lambda s: "another cluster" in s["error"])
            site.set(continues=old_id)
            site.check(member)
            second.reach(fork)
            new_ms = second.reach(put(other, "key", "new"), now_ms() + 1200)["archive_ms"]
            second.stop()
        expect("a revision of both", site.refusal(fork + 1).count("--timeline"), 2)
        for words, number in (((at(old_ms),), 1), ((at(new_ms),), 2), ((fork + 1, "--timeline", 1), 1), ((), 2)):
            expect(f"the timeline of {words}", int(site.fetch(*words)["timeline"][:4]), number)
            expect("its data", (b"old" in site.fetched(), b"new" in site.fetched()), (number == 1, number == 2))
        with altered(dict.fromkeys(site.files("0002*/backups/*.db*"))):
            expect("a newer timeline without a backup is not passed over", "--timeline 0001-" in site.refusal())

        # A wiped member bootstraps with the same IDs, and neither its revision nor its history gives it away.
        member, saved = archiver.member, f"{site.dir}/saved"

        def replace_disk(source, writes):
            member.crash()
            shutil.rmtree(member.data_dir)
            if source:
                shutil.copytree(source, member.data_dir)
            member.start()
            return [put(client, f"{writes}-{i}") for i in range(writes)]

        def begins(number):
            archiver.start()
            until(f"timeline {number} begins", lambda: site.files(f"000{number}*/backups/*-schedule.*.json"))
            archiver.reach(put(client, "key"), now_ms())
            archiver.stop()
        compact(client, replace_disk(None, 5)[-1])
        site.set(interval_s=1)
        site.check(member)
        member.stop()
        shutil.copytree(member.data_dir, saved)
        member.start()
        begins(3)
        # An older copy of its disk has a higher revision than the archive, and then a lower one.
        # A backup is due before it may take over.
        (head,) = site.files("0003*/head.json")
        replace_json(head, {**json.loads(read(head)), "uploader": "1"})
        for number, writes in ((4, 5), (5, 0)):
            replace_disk(saved, writes)
            begins(number)
        site.set(interval_s=3600)
        archiver.start().reach(put(client, "key"), now_ms())
        (head,) = site.files("0005*/head.json")
        ahead = {**json.loads(read(head)), "revision": 100}
        until("it leaves the timeline to a clone that has its ID", lambda: site.files("0006*") or replace_json(head, ahead))
        until("that timeline has a backup", lambda: site.files("0006*/backups/*.db*.json"))
        archiver.stop()
        os.rename(site.location, f"{site.dir}/unmounted")
        os.mkdir(site.location)
        expect("a check does not replace a missing mount", "mounted?" in site.check(archiver.member, status=1))
        os.rename(f"{site.dir}/unmounted", site.location)  # It fails unless the directory is still empty.
        expect("the first timeline is untouched", site.files("0001*/*/*"), old_objects)
        expect("and restorable", site.fetch(at(old_ms))["revision"], fork + 1)


def check_rollback(archive_mode, compaction):
    """The disk goes back to revision 2 and passes the archived revision 4 before the service sees it again."""
    with running(keep=1, archive=archive_mode) as (site, archiver, client):
        member, saved = archiver.member, f"{site.dir}/saved"
        put(client, "common")
        member.stop()
        shutil.copytree(member.data_dir, saved)
        member.start()
        last = [insist(put, client, f"original{i}") for i in range(2)][-1]
        back_up(archiver)
        archiver.reach(last)
        until("a restart alone displaces the first backup", lambda: [b["revision"] for b in site.backups()] == [last], pause_s=POLL_S)
        archiver.proc.send_signal(signal.SIGSTOP)
        member.crash()
        shutil.rmtree(member.data_dir)
        shutil.copytree(saved, member.data_dir)
        member.start()
        for i in range(5):
            insist(put, client, f"other{i}")
        if compaction:
            compact(client, last + compaction)
        archiver.proc.send_signal(signal.SIGCONT)
        for _ in range(2):
            newest = put(client, "more")
            archiver.proc.send_signal(signal.SIGUSR1)
            until("a backup displaces its predecessor", lambda n=newest: [
                b["revision"] for b in site.backups() if b["revision"] > last] == [n], pause_s=POLL_S)
        expect("timelines and fences", (len(site.timelines()), len(site.files("*/backups/fence-*"))), (1, 1) if compaction else (2, 0))
        expect("the list names a fence", f"fence: all up to revision {last} " in archive("list", site.location).stdout, bool(compaction))
        site.fetch(last, "--timeline", 1)
        expect("the original history", b"original1" in site.fetched() and b"other" not in site.fetched())
        said = site.fetch()["stderr"]
        expect("the new history", b"other4" in site.fetched() and b"original" not in site.fetched())
        advice = re.search(r"follows a fence.* --to (\d+) with the location (.*)", said)
        expect(f"a fence in {said}", bool(advice), bool(compaction))
        if advice:
            expect("no warning before the fence", "fence" not in site.fetch(advice[1], location=advice[2])["stderr"])
            expect("the advised history", b"original1" in site.fetched() and b"other" not in site.fetched())
            (fence,) = site.files("*/backups/fence-*")
            with altered({f"{os.path.dirname(fence)}/fence-{newest:018}-000099.json": b"{}"}):
                expect("a later fence hides no earlier one", advice[0] in site.fetch()["stderr"])


def test_a_rollback_that_has_compacted_displaces_nothing():
    for compaction in 1, 3:
        check_rollback(True, compaction)


def test_a_rollback_without_an_archive_displaces_nothing():
    for compaction in 0, 3:
        check_rollback(False, compaction)


def stored_json(site, pattern):
    return next((json.loads(read(path)) for path in site.files(pattern)), {})


def test_a_restart_without_an_archive_leaves_no_fence():
    with running(keep=1, archive=False) as (site, archiver, client):
        put(client, "key")
        back_up(archiver)
        for restarts_service in False, True:
            last = [put(client, "key") for _ in range(2)][-1]
            until("the witness has the revision", lambda r=last: stored_json(site, "*/witness.json").get("revision") == r)
            compact(client, last)
            if restarts_service:
                archiver.stop()
            archiver.member.stop()
            archiver.member.start()
            if restarts_service:
                archiver.start()
            last = [insist(put, client, "key") for _ in range(2)][-1]
            until("the witness is renewed", lambda r=last: stored_json(site, "*/witness.json")["revision"] == r)
            compact(client, last)
            back_up(archiver)
            until("the backup displaces its predecessor", lambda r=last: [b["revision"] for b in site.backups()] == [r], pause_s=POLL_S)
            expect("timelines and fences", (len(site.timelines()), site.files("*/backups/fence-*")), (1, []))


def test_a_rollback_that_differs_only_in_values_displaces_nothing():
    for archive_mode, record in (True, "*/head.json"), (False, "*/backups/0*.json"):
        with running(keep=1, archive=archive_mode) as (site, archiver, client):
            member, saved = archiver.member, f"{site.dir}/saved"
            member.stop()
            shutil.copytree(member.data_dir, saved)
            member.start()
            last = insist(put, client, "key", "original")
            back_up(archiver)
            made_ms = until("the revision's time is recorded", lambda r=record: stored_json(site, r).get("made_ms"), despite=FileNotFoundError)
            archiver.stop()
            member.crash()
            shutil.rmtree(member.data_dir)
            shutil.copytree(saved, member.data_dir)
            member.start()
            until("the times can be told apart", lambda t=made_ms: now_ms() > t + 5000)
            expect("the same revision", insist(put, client, "key", "replaced"), last)
            archiver.start()
            until("a second timeline has a backup", lambda: site.files("0002*/backups/0*.json"))
            site.fetch(last, "--timeline", 1)
            expect("the original history", b"original" in site.fetched())


def add_role(member, name):
    with member.client() as client:
        insist(client.call, "Auth/RoleAdd", msg((1, name)))


def set_v2_key(member, name):
    status, _ = wire.http_call(member.endpoint(), "PUT", f"/v2/keys/{name}")[:2]
    expect("the status of a v2 write", status, 201)


def test_a_rollback_without_a_revision_displaces_nothing():
    for change, archive_mode in (add_role, False), (set_v2_key, True):
        with Cluster(1, ["--election-timeout=500", "--enable-v2"]) as cluster, Site(cluster.start(), keep=1, archive=archive_mode) as site:
            member, saved = cluster.members[0], f"{site.dir}/saved"
            site.check(member)
            member.stop()
            shutil.copytree(member.data_dir, saved)
            member.start()
            for i in range(20):
                change(member, f"lost{i}")
            archiver = site.archiver(member).start()
            archiver.reach(1)
            archiver.stop()
            backups = site.files("0001*/backups/0*")
            member.stop()
            shutil.rmtree(member.data_dir)
            shutil.copytree(saved, member.data_dir)
            member.start()
            archiver.start()
            until("a second timeline has a backup", lambda s=site: s.files("0002*/backups/0*.json"))
            expect("the first one's backups", site.files("0001*/backups/0*"), backups)


def replace_backup(site, archiver):
    """Returns the manifests that retention leaves. The claim outlasts it."""
    before = set(site.files("*/backups/0*.json"))
    archiver.proc.send_signal(signal.SIGUSR1)
    until("a new backup", lambda: set(site.files("*/backups/0*.json")) - before and not site.files("*/backups/claim.json"))
    return site.files("*/backups/0*.json")


def await_first_backup(site):
    until("the first backup", lambda: site.files("*/backups/0*.json") and not site.files("*/backups/claim.json"))


@options(cases=["all-stop", "follower-crashes"])
def test_restarts_after_v2_changes_leave_no_fence(case):
    """The second backup is made by another member than the first, and that one has restarted twice."""
    with Cluster(3, ["--enable-v2"]) as cluster, Site(cluster.start(), keep=1, archive=False) as site:
        first, second = cluster.followers()
        site.check(first)
        set_v2_key(first, "early")
        archiver = site.archiver(first).start()
        await_first_backup(site)
        archiver.stop()
        for i in range(2):
            set_v2_key(second, f"late{i}")
            if case == "all-stop":
                cluster.settle()
                for member in cluster.members:
                    member.stop()
                cluster.start()
            else:
                second.crash()
                second.start()
                cluster.wait_healthy()
        if case == "follower-crashes":  # A busy machine may have caused an election.
            cluster.move_leader(first)
        archiver = site.archiver(second).start()
        until("the archiver handles signals", archiver.status)
        expect("backups and fences", (len(replace_backup(site, archiver)), site.files("*/backups/fence-*")), (1, []))


@options(cases={"roles": (add_role, False, False), "v2-keys": (set_v2_key, True, False), "partial": (add_role, False, True)})
def test_a_rollback_that_has_passed_all_counters_displaces_nothing(case):
    """The Raft index, the term and the auth revision are beyond the backup's before the archiver sees the disk."""
    change, archive_mode, keeps_predecessors = case

    def restart(exchange=lambda: None):
        member.stop()
        exchange()
        member.start()

    def roll_back():
        if keeps_predecessors:
            shutil.copy(f"{member.data_dir}/member/predecessors", f"{saved}/member")
        shutil.rmtree(member.data_dir)
        shutil.copytree(saved, member.data_dir)

    with Cluster(1, ["--election-timeout=500", "--enable-v2"]) as cluster, Site(cluster.start(), keep=1, archive=archive_mode) as site:
        member, saved = cluster.members[0], f"{site.dir}/saved"
        site.check(member)
        restart(lambda: shutil.copytree(member.data_dir, saved))
        change(member, "lost")
        archiver = site.archiver(member).start()
        await_first_backup(site)
        restart(lambda: os.remove(f"{member.data_dir}/member/predecessors"))  # The snapshots are compared then.
        (original,) = replace_backup(site, archiver)
        expect("fences after a restart alone", site.files("*/backups/fence-*"), [])
        archiver.stop()
        restart(roll_back)
        for i in range(20):
            change(member, f"other{i}")
        if keeps_predecessors:  # The log has grown past the backup's index by then.
            member.crash()
            member.start()
        for _ in range(2):
            restart()
        os.remove(f"{archiver.state}/status.json")
        archiver.start()
        until("the archiver handles signals", archiver.status)
        expect("the original backup is kept", original in replace_backup(site, archiver))
        expect("timelines and fences", (len(site.timelines()), len(site.files("*/backups/fence-*"))), (1, 1))


def test_a_timeline_outlives_its_members_but_not_a_wipe():
    with Cluster(1) as cluster, Site(cluster.start(), archive=False, keep=1) as site:
        (old,) = cluster.members
        old.own_way = cluster.way()
        site.check(old)
        first = site.archiver(old).start()
        first.reach(1)
        new = cluster.add_member()
        new.start()
        until("the new member is enrolled", lambda: len(site.files("timelines/*/*")) == 2)
        first.stop()
        cluster.move_leader(new)
        cluster.remove_member(old)
        old.crash()
        second = site.archiver(new).start()
        second.reach(1)
        shutil.rmtree(f"{site.location}/timelines")  # A backup writes them again.
        back_up(second)
        second.stop()
        expect("one timeline", len(site.timelines()), 1)
        new.crash()
        backups = site.backups()
        shutil.rmtree(old.data_dir)
        old.start()
        expect("it cannot be set up there unasked", "same ID" in site.check(old, status=5))
        site.set(continues=site.timelines()[0]["cluster_id"], interval_s=1)
        first.start()
        until("the wiped cluster makes backups", lambda: site.files("0002*/backups/*-000002-*.json"))
        expect("which displace none", site.timelines()[0]["backups"], backups)


def test_members_take_over():
    with Bucket() as bucket, Cluster(3, ["--bcrypt-cost=4"]) as cluster, Site(cluster.start(), bucket) as site:
        cluster.enable_auth()
        client, archivers = cluster.client(), [site.archiver(m).start() for m in cluster.members]

        def sole_uploader(among):
            revision = put(client, "key")
            for archiver in among:
                archiver.reach(revision)
            found = [a for a in among if a.status()["is_uploader"]]
            return len(found) == 1 and found[0]
        first = until("one member uploads", lambda: sole_uploader(archivers), 60)
        others = [a for a in archivers if a is not first]
        # Its route to the bucket fails.
        first.stop(signal.SIGKILL)
        with Bucket() as unreachable:
            unreachable.inject("hang")
            first.settings = f"{site.dir}/unreachable.json"
            replace_json(first.settings, {**site.settings, **unreachable.settings()})
            first.start()
            second = until("another one takes over", lambda: sole_uploader(others), 60)
            first.stop()
        # The next one is killed while the cluster is idle.
        second.stop(signal.SIGKILL)
        (third,) = (a for a in others if a is not second)
        third.reach(1, now_ms() + 1000)

        stalled = bucket.inject("hang", r"^PUT .*\.db\.zst$")
        third.proc.send_signal(signal.SIGUSR1)
        until("a backup hangs", lambda: stalled.hits)
        third.reach(put(client, "meanwhile"))
        bucket.heal()
        bucket.down()
        last = put(client, "last")
        third.wait("the outage is reported", lambda s: s["error"] and s["archive_revision"] < last)
        with third.member.client() as local:
            local.get("last")
        for archiver in (first, second):
            archiver.member.crash()
        crashed_ms = now_ms()
        bucket.up()
        third.wait("without a quorum it uploads what it has", lambda s: "quorum" in s["error"] and s["archive_revision"] == last)
        throughout("but it claims no later time", lambda: third.status()["archive_ms"] < crashed_ms + 1000, 8 * PERIOD_S)
        third.stop()
        (head,) = (name for name in bucket.keys() if name.endswith("head.json"))
        bucket.objects[head] = json.dumps({**json.loads(bucket.objects[head]), "revision": last - 1, "tail": 0}).encode()
        third.start()
        until("it uploads that again after a start", lambda: json.loads(bucket.objects[head])["revision"] == last)
        expect("and does not date it by its own clock", site.timelines()[0]["spans"][-1]["last_ms"] < crashed_ms + 1000)
        site.fetch()
        with restored(site.output, cluster.user) as copy, copy.client() as other:
            expect("the users and the last write", other.get("last")[0].mod_revision, last)


def test_times_just_before_a_member_stops():
    """The last segment is closed when the member can no longer tell the times of its revisions."""
    with Bucket() as bucket, running(bucket) as (site, archiver, client):
        bucket.inject("deny", r"^PUT .*\.seg")
        before = put(client, "stuck")
        archiver.wait("a segment fails", lambda s: ".seg" in s["error"])
        moment_ms = now_ms() + 1200
        until("the moment passes", lambda: now_ms() > moment_ms + 50)
        last = put(client, "last")
        throughout("the next segment stays open", lambda: archiver.status()["archive_revision"] == 1, 2 * PERIOD_S)
        archiver.member.stop()
        bucket.heal()
        archiver.reach(before)
        archiver.member.start()
        archiver.reach(last, now_ms())
        expect("the revision at that time", site.fetch(at(moment_ms))["revision"], before)


def test_a_backlog_waits_for_the_quorum():
    with Cluster(2) as cluster, Site(cluster.start()) as site:
        member, other = cluster.members
        site.check(member)
        archiver = site.archiver(member).start()
        archiver.reach(1)
        archiver.stop()
        os.remove(f"{archiver.state}/status.json")
        archiver.period_s = 30  # The wait outlasts the test. Rewriting the settings causes a step.
        archiver.start().wait("it uploads", lambda s: s["is_uploader"])

        archiver.proc.send_signal(signal.SIGSTOP)
        member.crash()
        member.start()
        cluster.wait_healthy()
        with member.client() as client, other.client() as second:
            missed = put(client, "missed")
            second.get("missed")
        other.freeze()
        until("the member has no leader", lambda: (status := member.status()) and not status.leader)
        resumed_ms = now_ms()
        archiver.proc.send_signal(signal.SIGCONT)
        archiver.wait("it sees that", lambda s: site.set() or "quorum" in s["error"])
        throughout("the backlog waits", lambda: site.set() or not site.files("*/segments/*"), 1.2)
        other.thaw()
        archiver.wait("it is uploaded", lambda s: site.set() or s["archive_revision"] == missed)
        expect("with the cluster's time, not that of its arrival", site.fetch(missed)["time_ms"] <= resumed_ms)
