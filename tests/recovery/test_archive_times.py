"""Restores to a time for which the archive lacks the cluster's times, or that its clock has passed twice."""

import json
import random
import re
from pathlib import Path

from tests.lib import Cluster, expect, options, until
from tests.lib.bucket import Bucket
from tests.recovery.archiving import Site, archive, at, back_up, grant, now_ms, put, rehearsed, replace_json, restart, running, settle
from tests.recovery.reverting import CTL, compact
from tests.recovery.revision_times import ask, set_clock

HOUR_MS = 3600000


def test_a_time_within_a_late_backlog_is_refused() -> None:
    """The backlog is uploaded without a quorum, so it has only the time of its arrival."""
    with Cluster(2) as cluster, Site(cluster.start()) as site:
        member, other = cluster.members
        site.check(member)
        archiver = site.archiver(member).start()
        archiver.reach(1)
        archiver.stop()
        with member.client() as client:
            missed = client.put("missed").header.revision
        moment = now_ms() + 1500
        other.freeze()
        until("the member has no leader", lambda: (status := member.status()) and not status.leader)
        until("the moment has passed", lambda: now_ms() > moment)
        archiver.start().wait("the backlog is uploaded", lambda s: "quorum" in s["error"] and s["archive_revision"] == missed)
        said = site.refusal(at(moment))
        expect(f"no earlier time is given as the revision's: {said}", f"use --to {missed}" in said and "as of" not in said)
        expect("its time is called that of the upload", "is that of its upload" in site.fetch(missed)["stderr"])
        other.thaw()
        cluster.wait_healthy()
        with member.client() as client:
            archiver.reach(client.put("later").header.revision)
        expect("the refusal", "only when it received them" in site.refusal(at(moment)))
        expect("the revision itself", site.fetch(missed)["revision"], missed)
        expect("the listing warns of it", site.timelines()[0]["undated_ms"] > moment)
        claim = rehearsed(archiver)
        expect(f"{claim} has the revision, but not the time", claim["restorable_first_revision"] == 1 and claim["restorable_first_ms"] > moment)


def head_ms(site):
    return json.loads(Path(site.files("*/head.json")[0]).read_text())["until_ms"]


def soon_after(time_ms, read_ms):
    return until("the present time is recorded", lambda: time_ms < (ms := read_ms()) < time_ms + HOUR_MS / 2 and ms, 60)


@options(seeds=[1, 4], long_seeds=range(1, 17))
def test_a_clock_that_steps(seed: int) -> None:
    """No time gives a later state than it had, and the claimed ones can be restored."""
    rng, revision, seen = random.Random(seed), 1, []
    with Cluster(1, ["--heartbeat-interval=10", "--election-timeout=100"]) as cluster, Site(cluster) as site:
        (member,) = cluster.members
        archiver = site.archiver(member)
        for step, hours in enumerate([-2, -3, -1, 0] if seed == 1 else rng.sample(range(-6, 1), 5)):
            archiver.stop()
            set_clock(member, hours * 3600)
            if step == 0:
                site.check(cluster.start().members[0])
            elif seed % 5 != 0:
                restart(member)
            archiver.start().reach(revision)
            with member.client() as client:
                if seed == 1 or rng.random() < 0.7:
                    if lease := rng.choice([0, step + 1]):
                        grant(client, lease, 100000)
                    archiver.reach(revision := put(client, "key", lease=lease))
            if rng.random() < 0.2:
                back_up(archiver)
            seen.append((soon_after(now_ms() + hours * HOUR_MS, lambda: head_ms(site)), revision))
            archiver.stop()
            archiver.start()
            soon_after(seen[-1][0], lambda: archiver.status()["rehearsed_ms"])
            first, last = map(archiver.status().get, ("restorable_first_ms", "restorable_last_ms"))
            for ms in (first, (first + last) // 2, last) if 0 < first <= last else ():
                expect("a claimed time has passed", ms < now_ms() + hours * HOUR_MS + 1000)
                site.fetch(at(ms))
            expect("the listed end has passed", site.timelines()[0]["spans"][-1]["last_ms"] < now_ms() + hours * HOUR_MS + 1000)
            for ms, made in seen:
                done = site.run_fetch(at(ms), [], None, None)
                expect(f"at most revision {made} in step {step}: {done.stderr}", done.returncode == 3 or json.loads(done.stdout)["revision"] <= made)


def test_times_that_an_idle_cluster_has_passed_twice_are_refused() -> None:
    with Cluster(1, ["--election-timeout=500"]) as cluster, Site(cluster) as site:
        (member,) = cluster.members
        set_clock(member, -5 * 3600)
        site.check(cluster.start().members[0])
        archiver = site.archiver(member).start()
        archiver.reach(1)
        for hours in (-1, -3, 0):
            set_clock(member, hours * 3600)
            soon_after(now_ms() + hours * HOUR_MS, lambda: head_ms(site))
        twice = at(now_ms() - 2 * HOUR_MS)
        expect("the restore", "is ambiguous" in site.refusal(twice))
        expect("the listing", "clock set back" in archive("list", site.location).stdout)
        for flag in ("--since", "--to"):
            expect("the history", f"Give a revision with {flag}" in archive("changes", site.location, flag, twice, status=3).stderr)
        expect("a later time", site.fetch(at(head_ms(site)))["revision"], 1)


def test_a_small_step_during_an_outage_costs_only_its_own_times() -> None:
    with Bucket(page_size=100) as bucket, Cluster(1, ["--election-timeout=500"]) as cluster, Site(cluster, bucket) as site:
        (member,) = cluster.members
        set_clock(member, -7200)
        site.check(cluster.start().members[0])
        archiver = site.archiver(member).start()
        before = archiver.reach(1)["archive_ms"]
        denied = bucket.inject("deny", "^PUT ")
        with member.client() as client:
            for offset_s in (-7200, -7240, 0):
                revision = put(client, "key")
                set_clock(member, offset_s)
                until("the cluster has that clock", lambda s=offset_s: abs(ask(client).now_ms - now_ms() - 1000 * s) < 10000)
                hits = denied.hits
                until("the uploader has tried since", lambda hits=hits: denied.hits > hits + 10, 60)
        bucket.heal()
        archiver.reach(revision, now_ms())
        expect("a repeated time", "is ambiguous" in site.refusal(at(before)))
        expect("the end of those", site.timelines()[0]["repeated_times"]["last_ms"] < before + HOUR_MS)


def test_a_small_step_across_a_restart_is_noticed() -> None:
    with Cluster(1, ["--election-timeout=500"]) as cluster, Site(cluster) as site:
        (member,) = cluster.members
        set_clock(member, 0)
        site.check(cluster.start().members[0])
        archiver = site.archiver(member).start()
        before = archiver.reach(1, now_ms())["archive_ms"]
        archiver.stop()
        set_clock(member, -58)
        restart(member)
        archiver.start()
        until("it is recorded", lambda: "repeated_times" in site.timelines()[0], 60)
        expect("the restore", "is ambiguous" in site.refusal(at(before - 1000)))
        set_clock(member, 0)
        with member.client() as client:
            archiver.reach(1, now_ms())
            archiver.reach(revision := put(client, "key"))
        archiver.reach(revision, moment := settle(archiver))
        done = site.run_fetch(at(moment), [], None, None)
        expect(f"the revision after the correction: {done.stderr}", re.search(f"is revision {revision} of|again after revision {revision}", done.stderr))


def test_a_slow_backup_is_not_dated_after_writes_that_it_lacks() -> None:
    """The compaction makes the cluster forget when those writes were made."""
    with Cluster(1) as cluster, Site(cluster.start(), archive=False) as site, cluster.client() as client:
        site.check(cluster.members[0])
        slow, held = Path(site.dir, "conclavectl"), Path(site.dir, "held")
        slow.write_text(f'#!/bin/sh\n{CTL} "$@" || exit\n: >{held}\nwhile [ -e {held} ]; do /bin/sleep 0.05; done\n')
        slow.chmod(0o755)
        archiver = site.archiver(cluster.members[0])
        archiver.environment = {"CONCLAVE_BINDIR": str(site.dir)}
        archiver.start()
        until("the snapshot is taken", held.exists)
        put(client, "key")
        limit_ms = now_ms() + 3000
        compact(client, put(client, "key"))
        until("the write is older than a restore may omit", lambda: now_ms() > limit_ms + 100)
        held.unlink()
        archiver.wait("a backup", lambda s: s["backup_ms"])
        (backup,) = site.backups()
        expect(f"{backup} is of revision 1, and dated by {limit_ms}", backup["revision"] == 1 and backup["time_ms"] <= limit_ms)


def test_the_time_of_a_backup_gives_that_backup() -> None:
    """A revision that is made during a backup can have the same time."""
    with running() as (site, archiver, client):
        time_ms = archiver.reach(put(client, "key"), now_ms())["archive_ms"]
        archiver.stop()
        (path,) = site.files("*/backups/0*.zst")
        manifest = json.loads(Path(f"{path}.json").read_bytes())
        name = manifest["name"].replace(str(site.backups()[0]["time_ms"]), str(time_ms))
        Path(f"{path}.json").unlink()
        Path(path).rename(f"{site.location}/{name}")
        replace_json(f"{site.location}/{name}.json", manifest | {"name": name})
        expect("the revision", site.fetch(at(time_ms))["revision"], 1)
