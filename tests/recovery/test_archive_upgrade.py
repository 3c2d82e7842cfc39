"""Archives across upgrades. At a moment that 0.3.0 has archived, a lease with keys gets its true TTL, or the restore is refused.

leases-0.3.0.tar.xz has a folder for each case, with a location that 0.3.0 has written, and facts.json with the revisions
and times of its history. In the cases named upgrade*, 0.4.0 has continued it. Never make them again.
"""

import contextlib
import json
import re
import shutil
import tarfile
import tempfile
import types
from pathlib import Path

from tests.lib import Cluster, Target, expect, expect_in, options, released_build, until
from tests.recovery.archiving import ARCHIVE, Site, altered, at, fetched_leases, grant, leases_at, put, restart, revoke, settle
from tests.recovery.reverting import insist
from tests.recovery.test_archive import replace_backup


def unpack(case, folder):
    """Returns the facts."""
    with tarfile.open(Path(__file__).with_name("leases-0.3.0.tar.xz")) as tar:
        tar.extractall(folder, [entry for entry in tar if entry.name.startswith(f"{case}/")])
    Path(folder, case, "location").rename(f"{folder}/location")
    return json.loads(Path(folder, case, "facts.json").read_text(encoding="ascii"))


@contextlib.contextmanager
def stored(case):
    with tempfile.TemporaryDirectory() as folder:
        yield Site(types.SimpleNamespace(dir=folder)), unpack(case, folder)


@contextlib.contextmanager
def stored_with_member(case, *flags, **settings):
    """The member starts from the data directory that 0.3.0 has left."""
    with Cluster(1, ["--election-timeout=500", *flags]) as cluster:
        unpack(case, cluster.dir)
        shutil.move(f"{cluster.dir}/{case}/data", cluster.members[0].data_dir)
        with Site(cluster.start(), **settings) as site, cluster.client() as client:
            yield site, site.archiver(cluster.members[0]), client


@options(cases=["same-segment", "later-segment"])
def test_the_ttl_of_a_successor(case):
    """Lease 2 had a TTL of 3600 and was granted again with 900. The uploader of the backlog has read that one."""
    with stored(case) as (site, facts):
        held = facts["held"]
        expect_in("such as 0000000000000002", site.refusal(held))
        expect("the override", "are guessed" in site.fetch(held, "--guess-leases")["stderr"] and fetched_leases(site), {1: 700, 2: 900})
        for to, leases in ((at(facts["idle_ms"]), {}), (facts["before"], {1: 700}), (None, {1: 700})):
            expect(f"the leases at {to}", site.fetch(to) and fetched_leases(site), leases)
        for content in (None, b"corrupt") if case == "later-segment" else ():
            with altered(dict.fromkeys(site.files("*/segments/*")[1:], content)):
                expect("lost segments prove nothing", "lacks the TTLs" in site.refusal(held))


@options(cases=["restarts", "current", "overlap", "orphan"])
def test_what_proves_no_ttl(case):
    """Neither a small segment after a restart nor a current one shows that its own lookups were over. Nor do segments that
    overlap. An orphaned key names the ID through the revocation of one lease and the grant of the next."""
    with stored(case) as (site, facts):
        expect_in("lacks the TTLs", site.refusal(facts["held"]))


def test_a_lookup_after_overlapping_segments():
    with stored("overlap-and-lookup") as (site, _):
        expect("the leases", site.fetch() and fetched_leases(site), {1: 700})


def test_revoked_leases():
    with stored("revoked") as (site, facts):
        expect_in("release 0.3.0", site.fetch(facts["revoked"])["stderr"])
        expect("the backup's leases, but not the revoked one", fetched_leases(site), {1: 700})
        expect_in("lacks the TTLs of 1 leases", site.refusal(facts["unseen"]))


def test_a_random_history():
    """A few IDs were granted again and again, while the uploader kept up, was stopped, or caught up."""
    with stored("random") as (site, facts):
        refused = 0
        for revision, leases in facts["leases"]:
            done = site.run_fetch(revision, [], None, None)
            if done.returncode == 0:
                expect(f"the leases of revision {revision}", fetched_leases(site), dict(leases))
            else:
                expect(f"the refusal of revision {revision}: {done.stderr}",
                       revision not in facts["provable"] and "lacks the TTLs" in done.stderr)
                refused += 1
        return f"{refused} of {len(facts['leases'])} revisions are refused"


def test_the_last_revisions_before_an_upgrade():
    """The upgraded member has uploaded them, but its journal began after them."""
    with stored("upgrade") as (site, facts):
        for to in (facts["first"], at(facts["idle_ms"])):
            advised = re.search(r"Use --to (\S+)", site.refusal(to))[1]
            expect("the advice", site.fetch(advised)["revision"], facts["uploaded"])
        expect("the override", site.fetch(facts["first"], "--guess-leases") and fetched_leases(site), {1: 700})
        expect("the newest state", leases_at(site), {1: 700})


def test_an_upgrade_while_the_archive_was_off():
    """A lease was granted after the upgrade."""
    with stored("upgrade-while-off") as (site, facts):
        expect("between two backups of 0.3.0", site.fetch(at(facts["before_ms"])) and fetched_leases(site), {})
        expect_in("the archive was off", site.refusal(at(facts["after_ms"])))
        with altered({site.backups()[-1]["location"] + ".json": b"corrupt"}):
            site.refusal(at(facts["after_ms"]))
    with stored("upgrade-while-off-and-forgotten") as (site, facts):
        expect_in("lacks the times of such changes", site.refusal(at(facts["after_ms"])))


def test_the_upgrade_of_an_idle_cluster_leaves_no_fence():
    """The manifest has no digest of the role and the v2 key."""
    with stored_with_member("idle", "--enable-v2", keep=1) as (site, archiver, _):
        archiver.start().wait("the archiver uploads", lambda status: status["is_uploader"])
        expect("backups and fences", (len(replace_backup(site, archiver)), site.files("*/backups/fence-*")), (1, []))


def test_a_rollback_during_an_upgrade():
    """The head has no provenance, and its revision is made again with the same key and value."""
    with stored_with_member("rollback") as (site, archiver, client):
        insist(put, client, "first", "kept")
        put(client, "last", "both")
        archiver.start()
        until("a new timeline", lambda: len(site.timelines()) == 2)


@options(needs=["install", "released:0.4.0"])
def test_the_archive_continues_through_a_rolling_upgrade():
    earlier = released_build("0.4.0")
    with Cluster(3) as cluster:
        for member in cluster.members:
            member.target = Target("conclave", earlier)
        with Site(cluster.start()) as site:
            site.check(cluster.members[0])
            archivers, moments = [site.archiver(member) for member in cluster.members], {}
            for archiver in archivers:
                archiver.program = f"{earlier}/libexec/conclave/conclave-archive"
                archiver.start()
            archivers[0].reach(1)

            def write(archiver):
                lease = len(moments) + 1
                with archiver.member.client() as client:
                    insist(client.get, "any")
                    grant(client, lease, 700 + lease)
                    archiver.reach(revision := put(client, "service", lease=lease))
                    moments[revision] = {lease: 700 + lease}
                    revoke(client, lease)
                settle(archiver)

            write(archivers[0])
            for archiver in archivers:
                archiver.stop()
                archiver.member.target, archiver.program = cluster.target, ARCHIVE
                restart(archiver.member)
                cluster.settle()
                write(archiver.start())
            expect("the timelines and fences", (len(site.timelines()), site.files("*/backups/fence-*")), (1, []))
            expect("the leases", {revision: leases_at(site, revision) for revision in moments}, moments)
