"""Which timeline a fetch takes, when it asks, and what becomes of a pruned one."""

import os
import re
import shutil
import signal
from pathlib import Path

from tests.lib import Cluster, expect, expect_in
from tests.recovery.archiving import Site, altered, archive, at, put, rehearsed, running, time_after, way_to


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
        with other("0001-0-0", -9):
            expect_in("begun independently", site.refusal(None, "--timeline", 1))
        with other("0002-0-0", 9):
            advice = re.search("use (--to [^,]*)", site.refusal(at(time_after(archiver.status() | {"archive_ms": end_ms}))))[1]
            expect(f"the result of {advice}", site.fetch(None, *advice.split())["timeline"], own["id"])
            for timeline in own["id"], "0002-0-0":
                with altered(dict.fromkeys(site.files(f"{timeline}/backups/*.db*.json"))):
                    said = site.refusal(last + 1, "--timeline", 1)
                    expect(f"{said} offers a backup", f"{timeline}/backups/" in said, timeline == own["id"])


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
