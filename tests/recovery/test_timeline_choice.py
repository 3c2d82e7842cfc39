"""Which timeline a fetch takes, when it asks, and what becomes of a pruned one."""

import json
import os
import random
import re
import shutil
import signal
from pathlib import Path

from tests.lib import Cluster, expect, expect_in, hold, options, until
from tests.recovery.archiving import Site, altered, archive, at, back_up, now_ms, put, read, rehearsed, restart, running, time_after, way_to


def test_lost_markers_do_not_hide_the_head():
    with running() as (site, archiver, client):
        last = archiver.reach(put(client, "key"))["archive_revision"]
        archiver.stop()
        shutil.rmtree(f"{site.location}/timelines")
        expect("the newest state", site.fetch()["revision"], last)


def test_rivals_need_a_choice():
    with running() as (site, archiver, client):
        last = archiver.reach(put(client, "key"))["archive_revision"]
        archiver.stop()
        (own,) = site.timelines()
        end_ms = own["spans"][0]["last_ms"]

        def other(timeline, *minutes):
            """The choice goes by the names alone."""
            os.makedirs(f"{site.location}/{timeline}/backups", exist_ok=True)
            return altered({f"{site.location}/{timeline}/backups/{last:018}-{i:06}-{end_ms + 60000 * minute}-schedule.db{suffix}": b"{}"
                            for i, minute in enumerate(minutes) for suffix in ("", ".json")})
        for reason, rival in (("begun independently", other("0001-0-0", -9)), ("at the same time", other("0002-0-0", -9, 9))):
            with rival:
                for to in (None, 1):
                    said = site.refusal(to)
                    expect(said, (reason in said, said.count("--timeline")), (True, 2))
                expect("the chosen one", site.fetch(None, "--timeline", own["id"])["revision"], last)
        with other("0002-0-0", 9), altered({f"{site.location}/{own['id']}/segments/{last + 1:018}-{last:018}-{time_ms}.seg": b""
                                            for time_ms in (end_ms, end_ms + 3600000)}):
            expect("a clock that was set back makes no overlap", "same time" not in site.refusal(None))
        with other("0001-0-0", -9):
            expect_in("begun independently", site.refusal(None, "--timeline", 1))
        with other("0002-0-0", 9):
            advice = re.search("use (--to [^,]*)", site.refusal(at(time_after(archiver.status() | {"archive_ms": end_ms}))))[1]
            expect(f"the result of {advice}", site.fetch(None, *advice.split())["timeline"], own["id"])
            for timeline in own["id"], "0002-0-0":
                with altered(dict.fromkeys(site.files(f"{timeline}/backups/*.db*.json"))):
                    said = site.refusal(last + 1, "--timeline", 1)
                    expect(f"{said} offers a backup", f"{timeline}/backups/" in said, timeline == own["id"])


def test_a_loss_does_not_decide_between_timelines():
    with running() as (site, archiver, client):
        last = archiver.reach(put(client, "key"))["archive_revision"]
        archiver.stop()
        (own,) = site.timelines()

        def lost(*timelines):
            """Only their markers are left."""
            for timeline in timelines:
                os.makedirs(f"{site.location}/timelines/{timeline}", exist_ok=True)
            return altered({f"{site.location}/timelines/{timeline}/1": b"{}" for timeline in timelines})

        def expect_choice(reason, *words):
            expect_in(reason, site.refusal(None, *words))
            expect("the chosen one", site.fetch(None, "--timeline", own["id"])["revision"], last)
        with lost("0001-0-0"):
            expect_choice("begun independently")
            expect_choice("0001-0-0: it has no backup", "--timeline", 1)
        with lost("0002-0-0"):
            expect_choice("0002-0-0 may have newer writes")
            for to in last, at(own["spans"][0]["last_ms"]):
                expect_in("0002-0-0 may have that moment", site.refusal(to))
            with altered({f"{site.location}/timelines/0002-0-0/pruned": b"{}"}):
                expect("the newest state once it is pruned", site.fetch()["revision"], last)


def losses(site, timeline, rng):
    """Yields the files that each round loses: the listed kinds of objects first, and then random ones."""
    kinds = ["backups/0*.zst", "backups/0*.json", "backups/rehearsal-*", "segments/*", "leases/*", "receipts/*", "head.json"]
    fixed = [kinds, ["backups/0*"], ["backups/0*.json"], ["segments/*"], ["segments/*", "head.json"], ["segments/*", "backups/*"]]
    for patterns in fixed + [rng.sample(kinds, rng.randint(1, len(kinds))) for _ in range(40)]:
        share = 1 if patterns in fixed else rng.choice([1, 1, 0.7])
        yield [path for pattern in patterns for path in site.files(f"{timeline}/{pattern}") if rng.random() < share]


@options(seeds=[1], long_seeds=[2, 3, 4])
def test_losses_do_not_hide_a_clone(seed):
    rng = random.Random(seed)
    with running() as (site, first, client), Cluster(1) as cluster, \
            Site(cluster.start(), location=site.location, continues=first.status()["cluster_id"]) as other:
        earlier, later = rehearsed(first)["timeline"], rehearsed(second := other.archiver(cluster.members[0]))["timeline"]
        with cluster.members[0].client() as theirs:
            for pause_s in 0, 5:
                hold("the overlap exceeds the error of times", pause_s)
                second.reach(put(theirs, "theirs"))
                first.reach(put(client, "key"))
        first.stop()
        rehearsed(second)
        second.wait("the clone outlasts it", lambda s: s["archive_ms"] > first.status()["archive_ms"] + 500)
        second.stop()
        for timeline, whole in (earlier, later), (later, earlier):
            for lost in losses(site, timeline, rng):
                # Release 0.3.0 marks no rivals, so the original's end and the clone's start show the overlap.
                is_dated = not any(("head.json" if timeline == earlier else "backups/0") in path for path in lost)
                with altered(dict.fromkeys(lost + (site.files("timelines/*/rival-*") if is_dated else []))):
                    for to in None, 2:
                        expect_in(timeline, site.refusal(to))
                    expect("the chosen one", site.fetch(None, "--timeline", whole)["timeline"], whole)


@options(seeds=[1], long_seeds=[2, 3, 4])
def test_losses_do_not_make_a_stranger_the_predecessor(seed):
    rng = random.Random(seed)
    with running() as (site, first, _), running() as (elsewhere, third, client), Cluster(1) as cluster, \
            Site(cluster.start(), location=site.location, continues=first.status()["cluster_id"]) as other:
        predecessor = rehearsed(first)["timeline"]
        stranger = third.reach(last := max(put(client, "theirs") for _ in range(3)))["timeline"]
        first.stop()
        third.stop()
        rehearsed(second := other.archiver(cluster.members[0]))
        second.stop()
        shutil.copytree(elsewhere.location, site.location, dirs_exist_ok=True)
        for i, lost in enumerate(losses(site, predecessor, rng)):
            markers = site.files(f"timelines/{predecessor}/*") if i % 2 == 0 else []
            with altered(dict.fromkeys(lost + markers)):
                for to in None, last:
                    expect_in("begun independently", site.refusal(to))
        for pruned, is_clear in (predecessor, False), (stranger, True):
            objects = filter(os.path.isfile, site.files(f"{pruned}/*") + site.files(f"{pruned}/*/*"))
            with altered(dict.fromkeys(objects) | {f"{site.location}/timelines/{pruned}/pruned": b"{}"}):
                expect(f"a fetch without {pruned}", site.run_fetch(None, [], None, None).returncode == 0, is_clear)


@options(seeds=[1], long_seeds=[2, 3, 4])
def test_losses_do_not_decide_a_revision(seed):
    """Both timelines have revision 4, and several backups. The later one ends without an archive."""
    def fill(archiver, client):
        for _ in range(2):
            archiver.reach(max(put(client, "key") for _ in range(3)))
            back_up(archiver)
        return archiver.status()["timeline"]

    def traces(timeline):
        names = " ".join(site.files(f"{timeline}/backups/0*") + site.files(f"{timeline}/segments/*"))
        return [int(number) for number in re.findall(r"[/-](0\d{17})(?=-)", names)]
    rng = random.Random(seed)
    with running() as (site, first, client), Cluster(1) as cluster, \
            Site(cluster.start(), location=site.location, continues=first.status()["cluster_id"]) as other:
        earlier = fill(first, client)
        first.stop()
        with cluster.members[0].client() as theirs:
            rehearsed(second := other.archiver(cluster.members[0]))
            later = fill(second, theirs)
            second.stop()
            other.set(archive=False)
            last = max(put(theirs, "key") for _ in range(3))
            rehearsed(second)
            back_up(second)
            second.stop()
        for timeline in earlier, later:
            for lost in [site.files(f"{timeline}/backups/0*.zst")[:1], *losses(site, timeline, rng)]:
                with altered(dict.fromkeys(lost)):
                    if min(traces(timeline), default=5) <= 4 <= max(traces(timeline)):
                        expect_in("--timeline", site.refusal(4))
        with altered(dict.fromkeys(site.files(f"{later}/backups/0*.zst"))):
            expect_in(f"{later} may have that moment", site.refusal(last))


def test_a_fast_clock_does_not_hide_a_drill():
    with running() as (site, archiver, client):
        own = rehearsed(archiver)["timeline"]
        os.makedirs(drill := f"{site.location}/0002-0-1/backups")
        backup = f"{drill}/{1:018}-000001-{now_ms() + 3600000}-schedule.db"
        for path in backup, f"{backup}.json":
            Path(path).write_bytes(b"{}")
        rehearsed(archiver)
        last = archiver.reach(put(client, "key"))["archive_revision"]
        expect_in("at the same time", site.refusal(None))
        expect("the chosen one", site.fetch(None, "--timeline", own)["revision"], last)
        shutil.copytree(drill, f"{site.location}/0003-0-2/backups")
        expect_in(f"--timeline {own}", said := site.refusal(None))
        expect(f"the drill's successor is a rival too: {said}", "at the same time" in said)


def test_a_young_timeline_may_be_a_drill():
    """The original is idle and has no archive, so only its next rehearsal would show that it runs."""
    def warns(*words):
        return f"a copy for a test, use:\n  --timeline {own}" in site.fetch(None, *words)["stderr"]
    with running(archive=False, keep=1) as (site, archiver, _):
        own = rehearsed(archiver)["timeline"]
        archiver.stop()
        archiver.member.flags = ["--force-new-cluster"]
        restart(archiver.member)
        archiver.period_s = 0.05
        began_ms = archiver.start().wait("a new timeline", lambda s: s["timeline"] != own and s["rehearsed_ms"])["backup_ms"]
        archiver.stop()
        expect("warnings without and with a choice", (warns(), warns("--timeline", 2)), (True, False))
        archiver.start().wait("it has run for 128 periods", lambda s: s["rehearsed_ms"] > began_ms + 6400)
        expect("a warning after that", warns("--period", "50ms"), False)
        back_up(archiver)
        until("retention removes its first backup", lambda: len(site.backups()) == 1)
        expect("a warning without that backup", warns("--period", "50ms"), False)
        for path in site.files(f"{own}/backups/rehearsal-*"):  # Release 0.3.0 writes none.
            os.remove(path)
        expect("a warning about a silent cluster", "whether its cluster still runs" in site.fetch(None, "--period", "50ms")["stderr"])


def test_a_removed_rival_is_remembered():
    with running() as (site, archiver, _):
        own = rehearsed(archiver)["timeline"]
        archiver.stop()

        def warns(*names):
            for name in names:
                os.makedirs(os.path.dirname(f"{site.location}/{name}"), exist_ok=True)
            with altered({f"{site.location}/{name}": b"{}" for name in names}):
                return "one that has been removed" in site.fetch(at(site.timelines()[0]["spans"][0]["last_ms"]))["stderr"]
        pruned = "timelines/0002-0-1/pruned", f"timelines/0002-0-1/rival-{own}"
        later = f"0003-0-2/backups/{9:018}-000001-{now_ms() + 3600000}-schedule.db"
        expect("after a prune by its own cluster", warns(*pruned), False)
        expect("after a prune by a later one", warns(*pruned, later, f"{later}.json"))
        expect("after the deletion of a later rival", warns(f"timelines/{own}/rival-0002-0-1"), False)
        expect("after the deletion of the first", warns(f"timelines/{own}/rival-0001-0-1"))


def test_a_successor_that_goes_back_names_the_earlier_timeline():
    with running() as (site, archiver, client):
        member, saved = archiver.member, f"{site.dir}/saved"
        restart(member, lambda: (member.stop(), shutil.copytree(member.data_dir, saved)))
        archiver.reach(max(put(client, "key") for _ in range(3)))
        for number, goes_back in (2, False), (3, True), (4, False):
            archiver.stop()
            member.stop()
            if goes_back:
                shutil.rmtree(member.data_dir)
                shutil.copytree(saved, member.data_dir)
            member.flags = ["--force-new-cluster"]
            member.start()
            archiver.start().wait("a new timeline", lambda s, n=number: s["timeline"].startswith(f"000{n}") and s["rehearsed_ms"])
            said = site.fetch()["stderr"]
            expect(f"the warning for timeline {number}", "a mistake, use:\n  --timeline 0001" in said, number > 2)
            expect_in("chooses another.\n  --timeline 0001", said)
            if goes_back:
                member.flags = []  # It forces again only after a start without the flag.
                restart(member)
                archiver.reach(max(put(client, "key") for _ in range(5)))
        shutil.rmtree(site.files("0003*")[0])
        shutil.rmtree(site.files("timelines/0003*")[0])
        expect_in("may have had other data", site.fetch(2)["stderr"])


def test_the_witness_shows_a_rollback_to_after_the_backup():
    for writes in 0, 4:
        with running(archive=False) as (site, archiver, client):
            member, saved = archiver.member, f"{site.dir}/saved"
            restart(member, lambda m=member, to=saved: (m.stop(), shutil.copytree(m.data_dir, to)))
            last = max(put(client, "lost") for _ in range(3))
            until("it is witnessed", lambda r=last: any(json.loads(read(path))["revision"] == r for path in site.files("*/witness.json")))
            archiver.stop()
            restart(member, lambda m=member, to=saved: (m.stop(), shutil.rmtree(m.data_dir), shutil.copytree(to, m.data_dir)))
            for _ in range(writes):
                put(client, "other")
            archiver.start().wait("a new timeline", lambda s: s["timeline"].startswith("0002") and s["backup_ms"])
            expect_in("a mistake, use:", site.fetch()["stderr"])


def test_the_witness_shows_an_overlap():
    with running(archive=False) as (site, archiver, client):
        own = rehearsed(archiver)["timeline"]
        start_ms = now_ms()
        hold("the overlap exceeds the error of times", 5)
        last = put(client, "key")
        until("it is witnessed", lambda: any(json.loads(read(path))["revision"] == last for path in site.files("*/witness.json")))
        archiver.stop()
        for path in site.files(f"{own}/backups/rehearsal-*"):
            os.remove(path)
        os.makedirs(drill := f"{site.location}/0002-0-1/backups")
        for suffix in "", ".json":
            Path(f"{drill}/{1:018}-000001-{start_ms}-schedule.db{suffix}").write_bytes(b"{}")
        for lost in [], site.files(f"{own}/backups/0*"):
            with altered(dict.fromkeys(lost)):
                expect_in("at the same time", site.refusal(None))


def test_a_member_that_is_late_after_a_rollback_is_no_rival():
    with running(archive=False) as (site, first, client):
        member, saved, late = first.member, f"{site.dir}/saved", site.archiver(first.member)
        late.state = f"{site.dir}/late"
        restart(member, lambda: (member.stop(), shutil.copytree(member.data_dir, saved)))
        put(client, "key")
        back_up(first)
        first.stop()
        rehearsed(late)
        late.proc.send_signal(signal.SIGSTOP)
        restart(member, lambda: (member.stop(), shutil.rmtree(member.data_dir), shutil.copytree(saved, member.data_dir)))
        first.start()
        first.wait("it begins a timeline", lambda s: s["timeline"].startswith("0002") and s["rehearsed_ms"])
        for _ in range(3):  # The same changes, so that no fingerprint differs.
            put(client, "key")
        hold("the late one's rehearsal becomes due", 33 * late.period_s)
        late.proc.send_signal(signal.SIGCONT)
        late.wait("it follows", lambda s: s["timeline"].startswith("0002"))
        expect("the rivals", site.files("timelines/*/rival-*"), [])


def test_unmarked_timelines_keep_their_origin():
    """Release 0.3.0 records none, and has the first timeline deleted by hand."""
    with running() as (site, first, _):
        root = rehearsed(first)
        first.stop()
        for number in 2, 3:
            for marker in site.files("timelines/*/origin-*"):
                os.remove(marker)
            with Cluster(1) as cluster, Site(cluster.start(), location=site.location, continues=root["cluster_id"]) as other:
                newest = rehearsed(other.archiver(cluster.members[0]))["timeline"]
                expect("its number", int(newest[:4]), number)
        for folder in site.files("0001-*") + site.files("timelines/0001-*"):
            shutil.rmtree(folder)
        expect("the newest state", site.fetch()["timeline"], newest)


def test_receipts_reveal_a_lost_archive():
    with running() as (site, archiver, client):
        last = archiver.reach(put(client, "key"))["archive_revision"]
        archiver.stop()
        with altered(dict.fromkeys(site.files("*/segments/*") + site.files("*/head.json"))):
            expect_in("later segments may be missing", site.refusal(None))
            expect("the backup", site.fetch(last - 1)["revision"], last - 1)


def test_a_successor_does_not_hide_independent_timelines():
    with running() as (site, first, _), Cluster(1) as cluster, \
            Site(cluster.start(), location=site.location, continues=first.status()["cluster_id"]) as other:
        rehearsed(first)
        first.stop()
        successor = rehearsed(second := other.archiver(cluster.members[0]))["timeline"]
        second.stop()
        fetched = site.fetch()
        expect("the newest state", fetched["timeline"], successor)
        expect_in("If that was a mistake, use:\n  --timeline 0001", fetched["stderr"])
        with altered({f"{site.files('0001*/backups')[0]}/fence-{1:018}-000001.json": b"{}"}):
            expect_in("has a fence", site.fetch()["stderr"])
        with altered(dict.fromkeys(filter(os.path.isfile, site.files("0001*/*") + site.files("0001*/*/*")))):
            fetched = site.fetch()
            expect("the newest state without the predecessor", fetched["timeline"], successor)
            expect_in("has no backup, and was not pruned", fetched["stderr"])
        os.makedirs(namesake := f"{site.location}/0001-0-0/backups")
        for path in site.files("0001*/backups/0*"):
            shutil.copy(path, namesake)
        expect_in("begun independently", site.refusal(None))
        expect("the chosen one", site.fetch(None, "--timeline", 2)["timeline"], successor)


def test_a_pruned_cluster_that_returns_is_reported_on_both_sides():
    for is_paused in False, True:
        with running() as (site, first, client), Cluster(1, ["--election-timeout=500"]) as cluster, \
                Site(cluster.start(), location=site.location, continues=first.status()["cluster_id"]) as other:
            second = other.archiver(cluster.members[0])
            first.period_s = second.period_s = 0.05
            pruned = rehearsed(first)["timeline"]
            if is_paused:  # It remembers objects that will be gone.
                first.proc.send_signal(signal.SIGSTOP)
            else:
                first.stop()
            theirs = second.start().wait("it is alone", lambda s: s["rehearsed_ms"] and not s["rival"])["timeline"]
            for path in Path(site.location, pruned).rglob("*"):
                os.utime(path, (0, 0))
            Path(site.location, pruned, f"backups/trial-{0:018}-1.json").write_bytes(b"{}")  # It shows no live cluster.
            archive("prune", site.location, "--settings", other.path, "--timeline", pruned, "--delete", *way_to(second.member))
            expect("the timelines", [t["id"] for t in site.timelines()], [theirs])
            if is_paused:
                first.proc.send_signal(signal.SIGCONT)
            else:
                first.start()
            second.wait("the successor reports it", lambda s, rival=pruned: s["rival"] == rival)
            first.wait("and is reported", lambda s, rival=theirs: s["rival"] == rival)
            last = first.reach(put(client, "key"))["archive_revision"]
            expect("its newest state", site.fetch(None, "--timeline", pruned)["revision"], last)
            until("it no longer counts as pruned", lambda: not site.files("timelines/*/pruned"), 60)
