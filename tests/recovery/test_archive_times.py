"""Restores to a time for which the archive lacks the cluster's times."""

from tests.lib import Cluster, expect, until
from tests.recovery.archiving import Site, at, now_ms, rehearsed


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
        claim = rehearsed(archiver)
        expect(f"{claim} has the revision, but not the time", claim["restorable_first_revision"] == 1 and claim["restorable_first_ms"] > moment)
