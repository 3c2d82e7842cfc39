"""What the service's rehearsals find, mend and cost, and `conclave backup --verify`."""

import json
import os
import re
import shutil
import signal
import subprocess
from pathlib import Path

from tests.lib import Cluster, expect, options, pb, until
from tests.lib.bucket import Bucket
from tests.recovery.archiving import Site, altered, archive, back_up, grant, new_key, now_ms, put, rehearsed, running, way_to
from tests.recovery.test_admin import host


def claimed(status):
    return status["restorable_first_revision"], status["restorable_last_revision"]


def test_a_running_service_mends_a_lost_segment():
    with running() as (site, archiver, client):
        for i in range(3):
            archiver.reach(put(client, f"key{i}"))
        archiver.period_s = 0.05
        expect("the range", claimed(rehearsed(archiver)), (1, 4))
        os.remove(site.files("*/segments/*")[1])
        status = archiver.wait("the range begins at a new backup", lambda s: claimed(s) == (4, 4))
        expect(f"{status} names the loss", re.search("revision 3 is missing|0003-", status["damage"]) and not status["is_broken"])
        expect("the newest state", site.fetch()["revision"], 4)


def test_a_forbidden_segment_and_a_head_that_nobody_writes_are_mended():
    with Bucket(page_size=100) as bucket, running(bucket) as (site, archiver, client):
        archiver.reach(put(client, "key"))
        bucket.inject("deny", r"^GET .*02-\d+\.seg")
        expect("the cause", "AccessDenied" in rehearsed(archiver)["damage"])
        archiver.wait("the first is mended", lambda s: claimed(s) == (2, 2))
        archiver.reach(put(client, "key"))
        archiver.stop()
        site.set(archive=False)
        del bucket.objects[f"prod/{archiver.status()['timeline']}/head.json"]
        archiver.start().wait("the second is mended", lambda s: claimed(s) == (3, 3) and not s["is_broken"])
        expect("the newest state", site.fetch()["revision"], 3)


def test_the_listing_names_lost_leases():
    with running() as (site, archiver, client):
        for lease in 1, 2:
            grant(client, lease, 1000)
            archiver.reach(put(client, "key", lease=lease))
        os.remove(site.files("*/leases/*")[-2])
        rehearsed(archiver)
        archiver.wait("it is mended", lambda s: claimed(s) == (3, 3))
        expect("the listing", "leases missing: from revision 1 " in archive("list", site.location).stdout)
        expect("its advice works", site.fetch(2, "--guess-leases")["revision"], 2)


def test_the_listing_names_segments_without_checksums():
    with running() as (site, archiver, client):
        site.set(recipients=[new_key(f"{site.dir}/key")])
        until("the keys are in use", lambda: site.files("*/backups/0*.age.json"))
        archiver.reach(put(client, "key"))
        archiver.stop()
        with altered(dict.fromkeys(site.files("*/receipts/*"))):
            expect("the listing", "unverified: segments up to revision 2 " in archive("list", site.location).stdout)
        expect("with their receipts", "unverified_revision" not in site.timelines()[0])
        segment = Path(site.files("*/segments/*")[-1])
        archiver.start().reach(put(client, "key"))
        segment.write_bytes(segment.read_bytes()[::-1])
        rehearsed(archiver)
        archiver.wait("it is mended", lambda s: claimed(s) == (3, 3))
        with altered(dict.fromkeys(site.files("*/receipts/*"))):
            rehearsed(archiver)
            expect("known damage outlasts the receipts", site.timelines()[0]["gaps"], [{"first_revision": 2, "last_revision": 2}])


def test_an_emptied_directory_ends_the_claim():
    with running() as (site, archiver, _):
        archiver.period_s = 0.05
        rehearsed(archiver)
        for is_missing in (False, True):
            os.rename(site.location, f"{site.dir}/away")
            if not is_missing:
                os.mkdir(site.location)
            archiver.wait("nothing is claimed", lambda s: claimed(s) == (0, 0))
            os.rename(f"{site.dir}/away", site.location)
            archiver.wait("the range returns", lambda s: claimed(s) == (1, 1))


def test_the_loss_of_all_backups_is_reported():
    with Bucket(page_size=100) as bucket, running(bucket) as (_, archiver, client):
        for part, is_stopped in ("/backups/", False), ("prod/0001-", False), ("/backups/", True), ("prod/", False):
            revision = put(client, "key")
            archiver.reach(revision)
            back_up(archiver)
            until("the backup has ended", lambda: not any("/claim" in key for key in bucket.keys()))
            if is_stopped:
                archiver.stop()
            else:
                archiver.proc.send_signal(signal.SIGSTOP)
            for key in bucket.keys():
                if part in key:
                    bucket.objects.pop(key, None)
            if is_stopped:
                archiver.start()
            archiver.proc.send_signal(signal.SIGCONT)
            wanted = f"vanished from timeline {archiver.status()['timeline']}, the newest of them at revision {revision}"
            archiver.wait(f"the loss of {part} is reported", lambda s, wanted=wanted: wanted in s["damage"] and s["damage_ms"])
            archiver.wait_log(wanted)
            until("it is stored for the other members", lambda wanted=wanted: any(
                wanted.encode() in bucket.objects.get(key, b"") for key in bucket.keys() if "/rehearsal-" in key), 60)
        archiver.stop()
        shutil.rmtree(archiver.state)
        expect("a member that has not seen it reports it too", rehearsed(archiver)["damage_ms"] > 0)


def test_all_members_report_a_removed_directory():
    with Cluster(3) as cluster, Site(cluster.start()) as site:
        site.set(recipients=[new_key(f"{site.dir}/key")])
        site.check(cluster.members[0])
        archivers = [site.archiver(member).start() for member in cluster.members]
        for archiver in archivers:
            archiver.wait("a rehearsal finds no damage", lambda s: s["rehearsed_ms"] and s["backup_ms"] and not s["damage"])
        os.rename(site.files("0001-*")[0], f"{site.dir}/away")
        for archiver in archivers:
            archiver.wait("the loss outlasts the new backup", lambda s: "vanished" in s["damage"] and claimed(s) == (1, 1))


def test_intended_removals_are_no_loss():
    with running(keep=1) as (site, archiver, client):
        for _ in range(2):
            archiver.reach(put(client, "key"))
            back_up(archiver)
        archiver.stop()
        other = site.archiver(archiver.member)
        other.state += "-other"
        other.start().reach(put(client, "key"))
        back_up(other)
        until("retention has removed what the first has seen", lambda: len(site.files("*/backups/0*.json")) == 1)
        other.stop()
        expect("the damage after retention", rehearsed(archiver)["damage"], "")
        site.set(location=f"{site.location}-new")
        site.check(archiver.member)
        archiver.wait("the new location is in use", lambda s: s["location"].endswith("-new") and s["rehearsed_ms"])
        archiver.expect_not_logged("vanished")


def back_up_times(site, archiver, client, count):
    for _ in range(count):
        archiver.reach(put(client, "key"))
        back_up(archiver)
        until("retention has run", lambda: not site.files("*/backups/claim*"))


def delete_backup(site, position):
    """Returns its revision."""
    backup = site.backups()[position]
    os.remove(f"{backup['location']}.json")
    os.remove(backup["location"])
    return backup["revision"]


@options(cases={"oldest": 0, "middle": 1, "newest": 2})
def test_a_deletion_during_a_stop_is_reported(position):
    with running(keep=3) as (site, archiver, client):
        back_up_times(site, archiver, client, 3)
        archiver.stop()
        revision = delete_backup(site, position)
        with altered({site.path: b"{"}):
            archiver.start().wait("a start fails", lambda s: s["error"] and not s["timeline"])
            archiver.stop()
        status = archiver.start().wait("the loss is reported", lambda s: f"of them at revision {revision}" in s["damage"])
        expect("the time of the discovery after a restart", rehearsed(archiver)["damage_ms"], status["damage_ms"])


def test_retention_with_the_settings_of_another_member_is_no_loss():
    with running(keep=5) as (site, archiver, client):
        back_up_times(site, archiver, client, 2)
        archiver.stop()
        other = site.archiver(archiver.member)
        other.state += "-other"
        for keep, count in (2, 2), (5, 1):
            site.set(keep=keep)
            other.start().reach(put(client, "key"))
            rehearsed(other)
            back_up_times(site, other, client, count)
            other.stop()
        expect("the backups that remain", len(site.backups()), 3)
        expect("the report after a lower setting", rehearsed(archiver)["damage"], "")
        revision = delete_backup(site, 0)
        archiver.wait("the lower setting explains no more", lambda s: f"of them at revision {revision}" in s["damage"])


@options(cases={"deleted": False, "pruned": True})
def test_only_pruning_may_remove_an_earlier_timeline(is_pruned):
    with Bucket(page_size=100) as bucket, running(bucket) as (_, first, _), Cluster(1) as cluster, \
            Site(cluster.start(), bucket, continues=first.status()["cluster_id"]) as site:
        earlier = first.status()["timeline"]
        first.stop()
        second = site.archiver(cluster.members[0])
        rehearsed(second)
        second.stop()
        for key in bucket.keys(f"prod/{earlier}/"):
            bucket.modified[key] = 0
        if is_pruned:
            bucket.inject("deny", f"^DELETE .*{earlier}/head")
            archive("prune", site.location, "--settings", site.path, "--timeline", earlier, "--delete", *way_to(second.member), status=1)
            expect("the manifests after the interruption", [key for key in bucket.keys(f"prod/{earlier}/backups/0") if key.endswith(".json")], [])
        else:
            for key in bucket.keys(f"prod/{earlier}/"):
                del bucket.objects[key]
        expect("whether a loss is reported", f"vanished from timeline {earlier}" in rehearsed(second)["damage"], not is_pruned)


def test_thinning_is_no_loss_but_a_deletion_behind_a_fence_is():
    with running(keep=1) as (site, archiver, client):
        archiver.period_s = 0.05
        rehearsed(archiver)
        for user in "abc":
            before = archiver.reach(put(client, "key"))["backup_ms"]
            client.call("Auth/UserAdd", pb.AuthUserAddRequest(name=user, password="p"))
            archiver.wait("a backup for the user", lambda s, before=before: s["backup_ms"] != before)
        until("retention has thinned them out", lambda: len(site.backups()) == 2)
        expect("the report after that", rehearsed(archiver)["damage"], "")
        Path(site.location, archiver.status()["timeline"], f"backups/fence-{4:018}-{4:06}.json").write_bytes(b"{}")
        back_up_times(site, archiver, client, 2)
        revision = delete_backup(site, 0)
        archiver.wait("the loss is reported", lambda s: f"of them at revision {revision}" in s["damage"])


def test_the_report_claims_no_range_that_its_listing_contradicts():
    with host() as h, h.member.client() as client:
        location = h.root / "location"
        h.run("backup", "--to", location, "--encrypt-to", h.recipient)
        put(client, "key")
        h.run("backup", "--now")
        until("both backups are rehearsed", lambda: claimed(h.json("backup")["status"]) == (1, 2), 60)
        subprocess.run([h.root / "bin/systemctl", "stop"], env=h.env, check=True)
        for manifest, wanted in zip(sorted(location.glob("*/backups/0*.json")), [(2, 2), (0, 0)], strict=True):
            manifest.unlink()
            expect("the range", claimed(h.json("backup")["status"]), wanted)
            expect("the range in the text", re.findall(r"revisions (\d+) to 2 can be", h.run("backup", status=None)),
                   ["2"] if wanted[0] else [])
        shutil.rmtree(location)
        location.mkdir()
        expect("the range of an empty location", "can be restored" not in h.run("backup", status=1))


def test_bucket_of_the_same_name_on_another_server_is_no_loss():
    with Bucket() as bucket, Bucket() as other, running(bucket) as (site, archiver, client):
        archiver.reach(put(client, "key"))
        back_up(archiver)
        site.set(**other.settings())
        site.check(archiver.member)
        until("the other server has a rehearsal", lambda: any("/rehearsal-" in key for key in other.keys()), 60)
        archiver.expect_not_logged("vanished")


def test_lost_markers_manifests_and_heads():
    with running() as (site, archiver, client):
        archiver.reach(put(client, "key"))
        archiver.stop()
        (manifest,), (head,) = site.files("*/backups/0*.json"), site.files("*/head.json")
        for content in None, b"{":
            with altered({manifest: content}):
                advice = re.search(r"--to (\d+) for the newest state: (\S+)", site.refusal())
                expect("the advice works", site.fetch(advice[1], location=advice[2])["revision"], 2)
        with altered({head: None}):
            expect("the history may be cut", "head is lost" in archive("changes", site.location, "--since=3", status=3).stderr)
        archiver.period_s = 0.05
        rehearsed(archiver)
        (marker,) = site.files("timelines/*/*")
        os.remove(marker)
        until("the marker is back", lambda: os.path.exists(marker))


def test_a_corrupt_backup_displaces_no_good_one():
    with Bucket(page_size=100) as bucket, running(bucket, keep=2) as (site, archiver, client):
        def revisions():
            until("the backup has ended", lambda: not any("/claim" in key for key in bucket.keys()))
            return [b["revision"] for b in site.backups() if b["reason"] == "schedule"]
        archiver.reach(put(client, "key"))
        back_up(archiver)
        expect("the backups", revisions(), [1, 2])
        bucket.inject("deny", r"^PUT .*\.db\.zst$")
        bucket.corrupt(site.backups()[-1]["location"].removeprefix("s3://backups/"))
        status = rehearsed(archiver)
        expect("nothing is claimed of it", (status["is_broken"], status["backup_revision"], claimed(status)), (True, 1, (0, 0)))
        bucket.heal()
        archiver.wait("it is mended", lambda s: claimed(s) == (2, 2))
        for wanted in [1, 3], [3, 4]:
            archiver.reach(put(client, "key"))
            back_up(archiver)
            expect("the good backups", revisions(), wanted)
        archiver.wait("the range follows retention", lambda s: claimed(s) == (3, 4))
        expect("only the last segment has a receipt", sum("/receipts/" in key for key in bucket.keys()), 1)


def test_damage_in_a_full_location_ends_the_claim():
    with Bucket(page_size=100) as bucket, running(bucket) as (_, archiver, client):
        archiver.reach(put(client, "key"))
        expect("the range", claimed(rehearsed(archiver)), (1, 2))
        archiver.stop()
        bucket.inject("deny", "^PUT ")
        bucket.corrupt(next(key for key in bucket.keys() if ".seg" in key))
        archiver.start().wait("nothing is claimed", lambda s: s["is_broken"] and claimed(s) == (0, 0))
        bucket.heal()
        archiver.wait("it is mended", lambda s: claimed(s) == (2, 2) and not s["is_broken"])


def test_the_listing_of_a_full_location_omits_what_is_refuted():
    with Bucket(page_size=100) as bucket, host() as h, h.member.client() as client:
        def status():
            return json.loads(h.status_file.read_text())
        h.run("backup", "--to", bucket.url(), "--encrypt-to", h.recipient, env=bucket.environment())
        put(client, "key")
        until("it is archived", lambda: status()["archive_revision"] == 2)
        subprocess.run([h.root / "bin/systemctl", "stop"], env=h.env, check=True)
        bucket.inject("deny", "^PUT ")
        bucket.corrupt(next(key for key in bucket.keys() if re.search(r"02-\d+\.seg", key)))
        subprocess.run([h.root / "bin/systemctl", "start"], env=h.env, check=True)
        until("a rehearsal finds it", lambda: status()["is_broken"])
        h.refuses(0, "gap: revisions 2 to 2", "backup")
        said = h.run("backup", status=1, env={"TMPDIR": str(h.root / "missing")})
        expect(f"it lists with a warning if it cannot tell: {said}", "backup: revision 1" in said and "unconfirmed" in said)


def test_the_listing_agrees_with_a_restore_about_spares_and_manifests():
    with Bucket(page_size=100) as bucket, running(bucket) as (site, archiver, client):
        grant(client, 1, 1000)
        archiver.reach(put(client, "key", lease=1))
        segment = next(key for key in bucket.keys() if re.search(r"02-\d+\.seg", key))
        bucket.objects[re.sub(r"\d+(?=\.seg)", lambda time_ms: str(int(time_ms[0]) + 1), segment)] = b"rot"
        expect("the spare is found corrupt", ".seg" in rehearsed(archiver)["damage"])
        archiver.stop()
        expect("it makes no gap", (site.timelines()[0]["gaps"], site.fetch()["revision"]), ([], 2))
        bucket.inject("deny", r"^GET .*\.db\.zst\.json")
        site.refusal(status=1)
        expect("the backups whose manifest is forbidden", site.backups(), [])


def test_a_refusal_recommends_nothing_that_is_known_to_be_corrupt():
    with running() as (site, archiver, client):
        for _ in range(3):
            archiver.reach(put(client, "key"))
        Path(site.files("*/segments/*")[1]).write_bytes(b"rot")
        rehearsed(archiver)
        archiver.wait("it is mended", lambda s: claimed(s) == (4, 4))
        archiver.reach(put(client, "key"))
        archiver.stop()
        os.remove(site.files("*/segments/*")[-1])
        expect("the advice", re.findall(r"revisions (\d+) to (\d+)", site.refusal()), [("4", "4")])


def test_retention_raises_no_alarm():
    with Bucket(page_size=100) as bucket, running(bucket, keep=1) as (_, archiver, client):
        archiver.reach(put(client, "key"))
        rehearsed(archiver)
        bucket.inject("deny", "^PUT .*/rehearsal-")
        segments = {key: bucket.objects[key] for key in bucket.keys() if ".seg" in key}
        back_up(archiver)
        archiver.wait("the only backup is the range", lambda s: claimed(s) == (2, 2) and not any("/claim" in key for key in bucket.keys()))
        archiver.stop()
        bucket.heal()
        bucket.objects.update(segments)
        slow, since = bucket.inject("slow", r"^GET .*\.seg", seconds=60), now_ms()
        archiver.start()
        until("a rehearsal has listed the outdated segment", lambda: slow.hits)
        for key in segments:
            del bucket.objects[key]
        bucket.heal()
        expect("the damage", archiver.wait("it ends", lambda s: s["rehearsed_ms"] > since)["damage"], "")


def test_a_requested_backup_is_retried():
    with Bucket() as bucket, running(bucket) as (_, archiver, client):
        revision, denied = put(client, "key"), bucket.inject("deny", r"^PUT .*\.db\.zst$")
        archiver.proc.send_signal(signal.SIGUSR1)
        archiver.wait("a second attempt fails", lambda s: denied.hits > 1 and "backup failed" in s["error"])
        bucket.heal()
        archiver.wait("it succeeds", lambda s: s["backup_revision"] == revision and not s["error"])


def test_a_pass_reads_each_object_once():
    with Bucket(page_size=1000) as bucket, running(bucket) as (_, archiver, client):
        for i in range(6):
            archiver.reach(put(client, f"key{i}", os.urandom(500000)))
        archiver.stop()
        archiver.period_s = 0.5
        rehearsed(archiver)
        start = len(bucket.log)
        for _ in range(4):
            rehearsed(archiver)
        log = bucket.log[start:]
        ends = [i for i, line in enumerate(log) if re.match("PUT .*/rehearsal-", line)]
        expect("3 MB of segments take four rehearsals", sorted(line for line in log[:ends[3]] if re.match(r"GET .*\.seg", line)),
               [f"GET /backups/{key}" for key in bucket.keys() if ".seg" in key])


def test_a_failed_trial_has_the_newest_state_read_once():
    with Bucket(page_size=1000) as bucket, running(bucket) as (site, archiver, client):
        def count_reads(rehearse):
            start = len(bucket.log)
            rehearse()
            log = bucket.log[start:]
            end = next(i for i, line in enumerate(log) if re.match("PUT .*/rehearsal-", line))
            return len({line for line in log[:end] if re.match(r"GET .*\.seg", line)})

        def fail_trial():
            archive("note-trial", site.location, "--to=0", "--timeline=1", env=bucket.environment())
            status = archiver.wait("a rehearsal", lambda s: s["rehearsed_ms"] > last_ms)
            expect("it has not waited for its turn", status["rehearsed_ms"] - last_ms < 32 * archiver.period_s * 1000)
        for i in range(6):
            archiver.reach(put(client, f"key{i}", os.urandom(500000)))
        archiver.stop()
        archiver.period_s = 3
        last_ms, segments = rehearsed(archiver)["rehearsed_ms"], sum(".seg" in key for key in bucket.keys())
        expect("the segments that the next rehearsal reads", count_reads(fail_trial), segments)
        expect("later ones read their share", min(count_reads(lambda: rehearsed(archiver)) for _ in range(2)) < segments)


def test_a_failed_trial_counts_only_against_the_timeline_that_it_tried():
    with running() as (site, first, _), Cluster(1) as cluster, host() as h, \
            Site(cluster.start(), location=site.location, continues=first.status()["cluster_id"]) as other:
        def notes():
            return [re.search(r"(\d+)-[^/]*/backups/trial-0*(\d+)-", name).groups() for name in site.files("*/backups/trial-*")]

        def fail_trial(*words):
            h.refuses(1, "FAILED", "backup", "--verify", site.location, *words)
        second = other.archiver(cluster.members[0])
        first.period_s = second.period_s = 0.05
        rehearsed(first)
        theirs = second.start().wait("both upload", lambda s: s["rival"])["timeline"]
        first.wait("the earlier one goes on", lambda s: s["rival"])
        archive("note-trial", site.location, "--to=1", f"--timeline={theirs}")
        until("a restore has to choose", lambda: "at the same time" in site.run_fetch(None, [], None, None).stderr, 120)
        fail_trial()
        expect("the trials after that refusal", notes(), [("0002", "1")])
        first.stop()
        with cluster.members[0].client() as client:
            second.reach(put(client, "key"))
        second.stop()
        os.makedirs(namesake := f"{site.location}/0001-0-0/backups")
        for path in site.files("0001*/backups/0*"):
            shutil.copy(path, namesake)
        fail_trial("--timeline=1")
        expect("the trials after a number that two timelines have", notes(), [("0002", "1")])
        shutil.rmtree(os.path.dirname(namesake))
        for backup in site.files("0001*/backups/*.zst"):
            Path(backup).write_bytes(Path(backup).read_bytes()[::-1])
        fail_trial("--timeline=1")
        expect("the trials after a failure", notes(), [("0001", "0"), ("0002", "1")])
        # Without its findings and the rivals' markers, the later one looks like a successor.
        for path in site.files(f"{theirs}/backups/[0r]*") + site.files("0001*/backups/trial-*") + site.files("timelines/*/rival-*"):
            os.remove(path)
        with altered(dict.fromkeys(path for name in ("segments/*", "receipts/*", "head.json") for path in site.files(f"{theirs}/{name}"))):
            fail_trial()
        expect("the trials once the later timeline has lost its data", notes(), [("0002", "0")])
        archive("note-trial", site.location, "--to=1", f"--timeline={theirs}")
        fail_trial()
        expect("the trials while the later one has writes but no backup", notes(), [("0002", "0")])


def test_two_clusters_report_each_other():
    with running() as (site, first, _), Cluster(1) as cluster, \
            Site(cluster.start(), location=site.location, continues=first.status()["cluster_id"]) as other:
        second = other.archiver(cluster.members[0])
        first.period_s = second.period_s = 0.05
        rehearsed(first)
        theirs = second.start().wait("the later one reports it", lambda s: s["rival"] == first.status()["timeline"])["timeline"]
        first.wait("and so does the earlier one", lambda s: s["rival"] == theirs)
        second.stop()
        first.wait("the report ends", lambda s: not s["rival"])
        for backup in site.files(f"{theirs}/backups/*.zst"):
            Path(backup).write_bytes(Path(backup).read_bytes()[::-1])
        expect("damage to the other timeline is found", theirs in rehearsed(first)["damage"])
        expect("what is listed of it", site.timelines()[1]["spans"], [])


def test_trial_restore():
    with Bucket() as bucket, host() as h:
        env, url = bucket.environment(), bucket.url()
        elsewhere = env | {"CONCLAVE_ROOT": str(h.root / "tmp")}
        h.refuses(2, "LOCATION", "backup", "--verify")
        said = h.run("backup", "--to", url, "--encrypt-to", h.recipient, env=env)
        expect(f"the setup has rehearsed: {said}", "revisions 1 to 1 can be restored" in said and "Last trial:   none" in said)
        h.refuses(2, "--verify", "backup", "--identity=key")
        h.refuses(2, "--verify", "backup", url)
        h.refuses(2, "empty", "backup", "--encrypt-to", h.recipient, "--encrypt-to", "")
        h.refuses(2, "--keep", "backup", "--verify", "--keep=1")
        h.refuses(2, "empty", "backup", "--verify", "")
        h.refuses(2, "does not take --to", "backup", "--verify", "--to=1")
        for words in [], ["--identity=key", "--timeline=9"], ["--identity=key", f"{url}-mistyped"]:
            said = h.run("backup", "--verify", *words, status=1)
            expect(f"no backup helps against {said}", "FAILED" in said and "--now" not in said)
        bucket.inject("deny", "^PUT .*/trial-")
        h.refuses(0, "cannot be recorded", "backup", "--verify", url, "--identity=key", env=elsewhere)
        expect("no trial is shown", h.json("backup")["status"]["trial_ms"], 0)
        bucket.heal()
        single = h.json("backup")["contents"]["timelines"][0]["backups"][0]["location"]
        h.refuses(0, "will not show this trial", "backup", "--verify", single, "--identity=key")
        h.refuses(0, "has succeeded", "backup", "--verify", url, "--identity=key", env=elsewhere)
        until("the member shows it", lambda: h.json("backup")["status"]["trial_revision"] == 1)
        expect("on a member, it needs only the key", h.json("backup", "--verify", "--identity=key")["recorded"])
        expect("the files that are left", os.listdir(h.root / "tmp"), [])
        marker = f"prod/timelines/{h.json('backup')['status']['timeline']}/1.ca"
        bucket.objects[marker] = b"{}"
        h.refuses(1, "the CA is missing", "backup", "--verify", "--identity=key")
        until("the success is withdrawn", lambda: h.json("backup")["status"]["trial_ms"] == 0)
        expect("the report does not deny the trial", "Last trial:   none recorded as successful" in h.run("backup"))
        del bucket.objects[marker]
        h.run("backup", "--verify", "--identity=key")
        until("the member shows the next one", lambda: h.json("backup")["status"]["trial_revision"] == 1)
        said = h.run("backup", "--encrypt-to", h.recipient, "--encrypt-to", new_key(h.root / "other"))
        expect(f"other keys are untried: {said}", "Last trial:   none" in said)
        bucket.inject("rot", r"^GET .*\.db\.zst\.age$")
        said = h.run("backup", "--verify", "--identity=key", status=1)
        expect(said, re.search("FAILED.*a real restore would report.*backup --now", said))
        expect("the recorded trials", [int(key.rpartition("/")[2].split("-")[1]) for key in bucket.keys() if "/trial-" in key], [0])
