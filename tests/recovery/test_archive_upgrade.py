"""Moments that release 0.3.0 has archived: a lease with keys gets its true TTL, or the restore is refused."""

import contextlib
import json
import os
import random
import re
import shutil
from concurrent.futures import ThreadPoolExecutor

from tests.cluster.shared import snapshots
from tests.lib import Cluster, Target, expect, options, released_build, until
from tests.recovery.archiving import ARCHIVE, CLOCK_ERROR_MS, SAVED_MAX, Site, altered, at, back_up, fetched_leases, grant, granted_ttl, leases_at, now_ms, put, read, records, replace_json, restart, revoke, settle, time_after
from tests.recovery.reverting import Ctl, delete, insist

NEEDS = ["install", "released:0.3.0"]
SEGMENT_MIB = 12


@contextlib.contextmanager
def running_earlier(missing_leases=()):
    with Cluster(1, ["--election-timeout=500"]) as cluster:
        (member,), earlier = cluster.members, released_build("0.3.0")
        member.target = Target("conclave", earlier)
        if missing_leases:
            snapshots.file_with_orphans(f"{cluster.dir}/file", missing_leases)
            snapshots.restore(cluster, f"{cluster.dir}/file")
        with Site(cluster.start()) as site, cluster.client() as client:
            site.check(member)
            archiver = site.archiver(member)
            archiver.program = f"{earlier}/libexec/conclave/conclave-archive"
            archiver.start().reach(1)
            yield site, archiver, client


def upgrade(archiver):
    archiver.stop()
    archiver.member.target, archiver.program = archiver.member.cluster.target, ARCHIVE
    restart(archiver.member)


def add_current_segment(archiver, client):
    """Its time is later than its revision, which shows that the earlier lookups were over."""
    archiver.stop()
    revision, made_ms = put(client, "plain"), now_ms()
    until("the revision is in the past", lambda: now_ms() > made_ms + CLOCK_ERROR_MS)
    archiver.start().reach(revision)


@options(needs=NEEDS, cases={"same-segment": 0, "later-segment": 5 * SEGMENT_MIB})
def test_the_ttl_of_a_successor(case):
    """The uploader of a backlog reads the TTL of the lease that has the ID by then."""
    with running_earlier() as (site, archiver, client):
        idle_ms = settle(archiver)
        settle(archiver)
        archiver.stop()
        grant(client, 1, 700)
        before = put(client, "service", lease=1)
        grant(client, 2, 3600)
        held = put(client, "lock", lease=2)
        for _ in range(case):
            put(client, "large", "x" * (1 << 20))
        revoke(client, 2)
        grant(client, 2, 900)
        settle(archiver.start())
        settle(archiver)
        expect("the error names the lease", "such as 0000000000000002" in site.refusal(held))
        expect("the override", "are guessed" in site.fetch(held, "--guess-leases")["stderr"] and fetched_leases(site), {1: 700, 2: 900})
        for to, leases in ((at(idle_ms), {}), (before, {1: 700}), (None, {1: 700})):
            expect(f"the leases at {to}", site.fetch(to) and fetched_leases(site), leases)
        if case:
            archiver.stop()
            for content in (None, b"corrupt"):
                with altered(dict.fromkeys(site.files("*/segments/*")[1:], content)):
                    expect("lost segments prove nothing", "lacks the TTLs" in site.refusal(held))


@options(needs=NEEDS, cases={"restarts": True, "current": False}, timeout_s=300)
def test_an_uploader_that_seems_to_have_caught_up(case):
    """Neither a small segment nor a current one shows that its own lookups were over."""
    with running_earlier() as (site, archiver, client):
        archiver.stop()
        grant(client, 2, 3600)
        held = put(client, "lock", lease=2)
        for _ in range(5 * SEGMENT_MIB if case else 0):
            put(client, "large", "x" * (1 << 20))
        if not case:
            archiver.start().reach(held)
        revoke(client, 2)
        grant(client, 2, 900)
        if case:
            archiver.start()
            until("the first segment", lambda: site.files("*/segments/*"), pause_s=0.001)
            archiver.stop()
            archiver.start()
        settle(archiver)
        expect("the cause", "lacks the TTLs" in site.refusal(held))


@options(needs=NEEDS)
def test_overlapping_segments_prove_no_ttl():
    with running_earlier() as (site, archiver, client):
        settle(archiver)
        (head,) = site.files("*/head.json")
        older = json.loads(read(head))
        grant(client, 1, 700)
        archiver.reach(put(client, "service", lease=1))
        archiver.stop()
        replace_json(head, older)
        for _ in range(3):
            add_current_segment(archiver, client)
        expect("the cause", "lacks the TTLs" in site.refusal())
        archiver.reach(put(client, "service", lease=1))
        settle(archiver)
        expect("after another lookup", site.fetch() and fetched_leases(site), {1: 700})


@options(needs=NEEDS)
def test_an_orphan_proves_no_ttl():
    """It names the ID through the revocation of one lease and the grant of the next."""
    lease = 0x1122334402
    with running_earlier([lease]) as (site, archiver, client):
        archiver.stop()
        grant(client, lease, 3600)
        held = put(client, "lock", lease=lease)
        revoke(client, lease)
        grant(client, lease, 900)
        settle(archiver.start())
        settle(archiver)
        expect("the cause", "lacks the TTLs" in site.refusal(held))


@options(needs=NEEDS, seeds=[1], long_seeds=range(2, 12), in_long={"rounds": 40}, timeout_s=600)
def test_search(seed, rounds=8):
    """A few IDs are granted again and again, while the uploader keeps up, is stopped, or catches up."""
    def work():
        for _ in range(rng.randint(5, 30)):
            lease, key, way = rng.randint(1, 3), b"key%d" % rng.randrange(4), rng.random()
            if lease not in leases:
                leases[lease] = 3000 + rng.randrange(1000)
                grant(client, lease, leases[lease])
            elif way < 0.3:
                del leases[lease]
                states.setdefault(revoke(client, lease), dict(leases))
            else:
                states.setdefault(delete(client, key) if way < 0.4 else put(client, key, lease=lease), dict(leases))
    with running_earlier() as (site, archiver, client):
        rng, leases, states, provable, refused = random.Random(seed), {}, {}, set(), set()
        for _ in range(rounds):
            if rng.random() < 0.5:
                archiver.stop()
                work()
                archiver.start()
            work()
            settle(archiver)
            # Each lease is used in a new segment, and outlives two that were current at their ends.
            for kv in records(client):
                states[put(client, kv.key, lease=kv.lease)] = dict(leases)
            provable.add(max(states, default=1))
            settle(archiver)
            add_current_segment(archiver, client)
            add_current_segment(archiver, client)
        for revision, state in states.items():
            done = site.run_fetch(revision, [], None, None)
            if done.returncode != 0:
                expect(f"the refusal of revision {revision}: {done.stderr}", revision not in provable and "lacks the TTLs" in done.stderr)
                refused.add(revision)
                continue
            used = {kv.lease: state[kv.lease] for kv in records(client, revision) if kv.lease}
            expect(f"the leases of revision {revision}", fetched_leases(site), used)
        return f"{len(refused)} of {len(states)} revisions are refused"


@options(needs=NEEDS)
def test_the_last_revisions_before_an_upgrade():
    """The upgraded member uploads them, but its journal begins after them."""
    with running_earlier() as (site, archiver, client):
        uploaded = put(client, "key")
        idle_ms = settle(archiver, 1200)
        archiver.stop()
        grant(client, 1, 700)
        first, _ = put(client, "service", lease=1), put(client, "key")
        upgrade(archiver)
        archiver.start().reach(insist(put, client, "upgraded"))
        for to in (first, at(idle_ms)):
            advised = re.search(r"Use --to (\S+)", site.refusal(to))[1]
            expect("the advice", site.fetch(advised)["revision"], uploaded)
        expect("the override", site.fetch(first, "--guess-leases") and fetched_leases(site), {1: 700})
        expect("the newest state", leases_at(site), {1: 700})


@options(needs=NEEDS, timeout_s=300)
def test_an_upgrade_while_the_archive_is_off():
    with running_earlier() as (site, archiver, client):
        site.set(archive=False)
        archiver.wait("the archive is off", lambda status: not status["archive"] and status["backup_ms"])
        before_ms = time_after(archiver.status())
        back_up(archiver)
        upgrade(archiver)
        insist(client.get, "any")
        grant(client, 1, 700)
        granted_ms = now_ms()
        until("the grant is too old to be omitted", lambda: now_ms() > granted_ms + 1200)
        after_ms = time_after(archiver.status())
        os.remove(f"{archiver.state}/status.json")
        archiver.start().wait("it runs", lambda status: status["backup_ms"])
        back_up(archiver)
        expect("between two backups of 0.3.0", site.fetch(at(before_ms)) and fetched_leases(site), {})
        expect("after the upgrade", "the archive was off" in site.refusal(at(after_ms)))
        with altered({site.backups()[-1]["location"] + ".json": b"corrupt"}):
            site.refusal(at(after_ms))
        with ThreadPoolExecutor(32) as pool:
            list(pool.map(lambda _: client.grant(600), range(SAVED_MAX + 100)))
        restart(archiver.member)
        site.set(archive=True)
        settle(archiver)
        expect("once the journal has forgotten the grant", "lacks the times of such changes" in site.refusal(at(after_ms)))


@options(needs=NEEDS)
def test_an_upgrade_and_a_downgrade():
    with Cluster(1, ["--election-timeout=500"]) as cluster:
        (member,), earlier = cluster.members, released_build("0.3.0")
        member.target = Target("conclave", earlier)
        with Site(cluster.start()) as site, cluster.client() as client:
            site.check(member)
            archiver = site.archiver(member)
            program, archiver.program = archiver.program, f"{earlier}/libexec/conclave/conclave-archive"
            grant(client, 1, 700)
            grant(client, 2, 800)
            held = put(client, "lock", lease=2)
            archiver.start().reach(held)
            archiver.stop()
            old = revoke(client, 2)
            grant(client, 3, 3000)
            unseen = put(client, "lock", lease=3)
            ended = revoke(client, 3)
            archiver.start().reach(ended)
            archiver.stop()
            archiver.program = program
            grant(client, 4, 900)
            mixed = put(client, "service", lease=4)
            archiver.start().reach(mixed)
            grant(client, 5, 1000)
            member.target = cluster.target
            restart(member)
            insist(client.get, "any")
            grant(client, 6, 1100)
            archiver.reach(put(client, "new"))
            expect("after the upgrade", leases_at(site), {1: 700, 4: 900, 5: 1000, 6: 1100})
            expect("a warning", "release 0.3.0" in site.fetch(old)["stderr"])
            expect("the backup's leases, but not the revoked one", fetched_leases(site), {1: 700})
            expect("an unknown TTL", "lacks the TTLs of 1 leases" in site.refusal(unseen))
            expect("the TTL from an earlier member", site.fetch(mixed) and fetched_leases(site)[4], 900)

            # Both a checkpoint and later batch records have parts of the journal.
            restart(member)
            insist(client.get, "any")
            grant(client, 7, 1200)
            revoke(client, 6)
            settle(archiver)
            member.target = Target("conclave", earlier)
            restart(member, member.crash)
            expect("the earlier release's leases", [insist(granted_ttl, client, lease) for lease in (6, 7)], [0, 1200])
            Ctl([member], "snapshot", "backup", f"{site.dir}/verified").end()
            client.call("Maintenance/Defragment")
            expect("its lease clock", 1000 < client.time_to_live(7) <= 1200)
            revoke(client, 5)
            archiver.reach(put(client, "downgraded"))
            member.target = cluster.target
            restart(member, member.crash)
            archiver.reach(insist(put, client, "again"))
            expect("after the second upgrade", leases_at(site), {1: 700, 4: 900, 7: 1200})

            # The earlier release uploads for a while, as it can in a mixed cluster.
            recorded_ms = settle(archiver, 1200)
            settle(archiver)
            archiver.stop()
            archiver.program = f"{earlier}/libexec/conclave/conclave-archive"
            revoke(client, 7)
            settle(archiver.start())
            expect("the newest leases are unknown", "release 0.3.0" in site.fetch()["stderr"])
            archiver.stop()
            archiver.program = program
            settle(archiver.start())
            expect("the journal still had them", [leases_at(site, at(recorded_ms)), leases_at(site)], [{1: 700, 4: 900, 7: 1200}, {1: 700, 4: 900}])


@options(needs=NEEDS)
def test_a_rollback_during_an_upgrade():
    """The head of 0.3.0 has no provenance, and its revision is made again with the same key and value."""
    with running_earlier() as (site, archiver, client):
        member, saved = archiver.member, f"{site.dir}/saved"
        restart(member, lambda: (member.stop(), shutil.copytree(member.data_dir, saved)))
        archiver.reach([insist(put, client, key, "lost" if key == "first" else "both") for key in ("first", "last")][-1])
        archiver.stop()
        stopped_ms = now_ms()
        until("a head's time in whole seconds is in the past", lambda: now_ms() > stopped_ms + 1000)
        member.target, archiver.program = member.cluster.target, ARCHIVE
        restart(member, lambda: (member.stop(), shutil.rmtree(member.data_dir), shutil.copytree(saved, member.data_dir)))
        insist(put, client, "first", "kept")
        put(client, "last", "both")
        archiver.start()
        until("a new timeline", lambda: len(site.timelines()) == 2)
