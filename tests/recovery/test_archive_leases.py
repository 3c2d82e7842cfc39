"""A restore from the archive has exactly the leases of its moment, or is refused."""

import collections
import contextlib
import json
import random
import re
import shutil
import signal
import threading
from concurrent.futures import ThreadPoolExecutor

from tests.lib import Cluster, RpcError, expect, options, until
from tests.lib.bucket import Bucket, flipped
from tests.recovery.archiving import JOURNAL_MAX, SAVED_MAX, Site, altered, at, back_up, fetched_leases, grant, granted_ttl, leases_at, now_ms, put, read, replace_json, rehearsed, restart, restored, revoke, running, settle, time_after
from tests.recovery.reverting import Ctl, compact, delete, insist

CHOSEN_IDS = (1, 2, 3, -1, 0xcd3e800000000005 - (1 << 64))  # The last one is in the range of the v2 TTLs.
TIME_ERROR_MS = 3000
FAULTS = ("none", "backup", "takeover", "archivers", "restart", "crash", "stored")


def copy_disk(member):
    restart(member, lambda: (member.stop(), shutil.copytree(member.data_dir, f"{member.dir}/copy")))


def roll_back(member):
    restart(member, lambda: (member.crash(), shutil.rmtree(member.data_dir), shutil.move(f"{member.dir}/copy", member.data_dir)))


def test_changes_between_two_revisions():
    with running() as (site, archiver, client):
        grant(client, 1, 700)
        back_up(archiver)
        grant(client, 2, 800)
        both_ms = settle(archiver)
        expect("the newest state, without a revision", leases_at(site), {1: 700, 2: 800})
        revision = put(client, "key")
        settle(archiver, 1200)
        revoke(client, 1)
        grant(client, 3, 900)
        grant(client, 4, 1)
        until("the short lease expires", lambda: not granted_ttl(client, 4))
        later_ms = settle(archiver)
        expect("the newest state", leases_at(site), {2: 800, 3: 900})
        expect("its revision alone", leases_at(site, revision), {1: 700, 2: 800})
        pinned, newest = "{revision}@{lease_index}".format(**site.fetch()), site.fetched()
        with restored(site.output) as copy, copy.client() as other:
            expect("a client goes on with its lease", put(other, "lock", lease=3), revision + 1)
        revoke(client, 2)
        settle(archiver)
        expect("the revision, before it has a backup", leases_at(site, revision), {1: 700, 2: 800})
        back_up(archiver)
        archiver.reach(put(client, "next"))
        expect("the other members get the same file", site.fetch(pinned) and site.fetched() == newest)
        for malformed in (f"{revision}@", "@5", "0@5", f"{pinned}@1"):
            site.refusal(malformed, status=2)
        expect("earlier moments", [leases_at(site, to) for to in (at(both_ms), revision, at(later_ms), None)],
               [{1: 700, 2: 800}, {3: 900}, {2: 800, 3: 900}, {3: 900}])
        with altered({site.backups()[-2]["location"]: b"x"}):
            advised = re.search("--to (.*): (.*)", site.refusal(pinned))
            expect("the advice for a corrupt backup", site.fetch(advised[1], location=advised[2]) and fetched_leases(site), {2: 800, 3: 900})
        site.fetch(location=site.backups()[-2]["location"])
        expect("the backup alone", fetched_leases(site), {1: 700})


@options(cases={name: name for name in ("stays", "restarts", "crashes")})
def test_times_of_a_backlog(case):
    """The member knows when a lease was granted, unless it has crashed since."""
    with running() as (site, archiver, client):
        revision = put(client, "key")
        settle(archiver)
        archiver.stop()
        grant(client, 1, 700)
        moment_ms = now_ms() + TIME_ERROR_MS + 500
        until("the moment passes", lambda: now_ms() > moment_ms + 100)
        grant(client, 2, 800)
        if case != "stays":
            restart(archiver.member, archiver.member.crash if case == "crashes" else None)
        settle(archiver.start())
        if case == "crashes":
            expect("the advice", leases_at(site, re.search(rf"Use --to ({revision}@\d+)", site.refusal(at(moment_ms)))[1]), {})
        else:
            expect("the leases at that time", leases_at(site, at(moment_ms)), {1: 700})
        expect("the newest ones", leases_at(site), {1: 700, 2: 800})


@options(cases={"times": 0, "snapshot": 1000})
def test_another_member_supplies_missed_changes(case):
    """The uploader's member returns before another takes over, and catches up from the log or by a snapshot."""
    with Cluster(3, ["--snapshot-count=500", "--snapshot-catchup-entries=100"]) as cluster, Site(cluster.start()) as site:
        member, other, _ = cluster.members
        site.check(member)
        archiver = site.archiver(member).start()
        settle(archiver)
        member.stop()
        with other.client() as client, ThreadPoolExecutor(32) as pool:
            insist(client.get, "any")
            grant(client, 1, 700)
            grant(client, 2, 800)
            moment_ms = now_ms() + TIME_ERROR_MS + 500
            until("the moment passes", lambda: now_ms() > moment_ms + 100)
            revoke(client, 1)
            list(pool.map(lambda _: put(client, "more"), range(case)))
        until("the others drop those entries", lambda: not case or all("the log begins at" in m.log() for m in cluster.members[1:]), 60)
        member.start()
        cluster.wait_healthy()
        (head,) = site.files("*/head.json")
        wanted = until("the head asks for them", lambda: json.loads(read(head)).get("leases_wanted"))
        settle(archiver)
        archiver.stop()
        replace_json(head, {**json.loads(read(head)), "leases_wanted": wanted})  # It may have lapsed on a slow machine.
        expect("the cause", "leases may have been granted" in site.refusal(at(moment_ms)))
        expect("a break", "no longer knows" in archiver.log(), case != 0)
        logs = site.files("*/leases/*")
        site.archiver(other).start()
        until("the other member uploads its leases", lambda: site.files("*/leases/*") != logs)
        expect("the leases", [leases_at(site, at(moment_ms)), leases_at(site)], [{1: 700, 2: 800}, {2: 800}])
        expect("the same by index", leases_at(site, "{revision}@{lease_index}".format(**site.fetch(at(moment_ms)))), {1: 700, 2: 800})
        if case:
            expect("a revision within the break", leases_at(site, 10), {2: 800})


def test_changes_of_leases_cause_a_takeover():
    with Cluster(2) as cluster, Site(cluster.start()) as site, cluster.client() as client:
        first, second = (site.archiver(member) for member in cluster.members)
        site.check(first.member)
        settle(first.start())
        first.stop()
        (head,) = site.files("*/head.json")
        grant(client, 1, 700)
        second.start()

        def takes_over():
            """The head goes on changing, so its silence is not the cause."""
            content = json.loads(read(head))
            return second.status().get("is_uploader") or replace_json(head, {**content, "until_ms": content["until_ms"] + 1})
        until("the other member takes over", takes_over, 60, pause_s=0.1)
        settle(second)
        expect("the leases", leases_at(site), {1: 700})


def test_lost_logs_and_retention():
    with running(compress=False, keep=1) as (site, archiver, client):
        for lease in (1, 2, 3):
            grant(client, lease, 700)
            last = put(client, f"key{lease}", lease=lease % 2 * lease)
            archiver.reach(last)
        archiver.stop()
        _, middle, newest = site.files("*/leases/*")
        for cause, changes in [("is missing", {middle: None}), ("checksum mismatch", {middle: flipped(read(middle))}),
                               ("not a lease log", {middle: b""}), ("renamed", {middle: read(newest)}), ("is missing", {newest: None})]:
            with altered(changes):
                text = site.refusal()
                expect(f"{cause} in {text}", cause in text and "--guess-leases" in text)
                expect("what precedes it", leases_at(site, last - 2), {1: 700})
                leases_at(site, re.search(r"Use --to (\d+)", text)[1])
                expect("a warning", "may differ" in site.fetch(None, "--guess-leases")["stderr"])
                expect("the leases with keys", fetched_leases(site).items() >= {1: 700, 3: 700}.items())
        with altered({middle: None}):
            Ctl([archiver.member], "revert", "key2", "--dry-run", "--from", site.location, "--to", last).end()
        settle(archiver.start())
        back_up(archiver)
        until("the logs before the only backup are removed", lambda: not site.files("*/leases/*"))

        # The location goes back to an older copy with the same revision.
        (head,) = site.files("*/head.json")
        older = json.loads(read(head))
        revoke(client, 2)
        settle(archiver)
        shutil.rmtree(head.replace("head.json", "leases"))
        until("the log is uploaded again", lambda: site.files("*/leases/*") or replace_json(head, older))
        expect("the leases", leases_at(site), {1: 700, 3: 700})


@options(in_long={"remembered": JOURNAL_MAX}, timeout_s=300)
def test_a_break_is_refused(remembered=SAVED_MAX):
    with running() as (site, archiver, client):
        grant(client, 1, 700)
        before = put(client, "before")
        archiver.reach(before)
        archiver.stop()
        grant(client, 2, 3000)
        lost = put(client, "lock", lease=2)
        after = revoke(client, 2)
        many = {lease: 1000 + lease for lease in range(10, remembered + 3000)}
        with ThreadPoolExecutor(32) as pool:
            list(pool.map(lambda item: grant(client, *item), many.items()))
        revoke(client, 1)
        if remembered == SAVED_MAX:
            restart(archiver.member)
        last = insist(put, client, "last")
        archiver.start().reach(last)
        advised = re.search(rf"Use --to {before} or --to ({after}@\d+)", site.refusal(lost))[1]
        expect("the list is later than its revision", advised in site.refusal(after))
        archiver.wait_log(f"how leases changed after revision {before}")
        expect("before the break", leases_at(site, before), {1: 700})
        found = leases_at(site, advised)
        expect("the journal's first state", (len(found), found.items() - many.items()), (len(many) - remembered + 2, {(1, 700)}))
        expect("after the break", leases_at(site, last) == many)
        site.fetch(lost, "--guess-leases")
        expect("the guess", fetched_leases(site), {1: 700, 2: 60})


@options(cases={"behind": 0, "ahead": 60})
def test_a_rollback_that_differs_only_in_leases(case):
    with running() as (site, archiver, client):
        archiver.reach(put(client, "common"))
        copy_disk(archiver.member)
        insist(client.get, "any")
        for lease in range(100, 130):
            grant(client, lease, 700)
        settle(archiver)
        archiver.stop()
        roll_back(archiver.member)
        insist(client.get, "any")
        for lease in range(1, case + 2):
            grant(client, lease, 800)
        settle(archiver.start())
        expect("the present leases", leases_at(site), dict.fromkeys(range(1, case + 2), 800))


def test_a_rollback_that_ends_with_the_same_leases():
    with running() as (site, archiver, client):
        archiver.reach(put(client, "common"))
        copy_disk(archiver.member)
        for _ in range(10):
            revoke(client, insist(client.grant, 700))
        settle(archiver)
        archiver.stop()
        roll_back(archiver.member)
        lease = insist(client.grant, 800)
        held = put(client, "lock", lease=lease)
        revoke(client, lease)
        last = [put(client, "more") for _ in range(60)][-1]
        archiver.start().reach(last)
        expect("no key is restored without its lease", "lacks the leases" in site.refusal(held))
        expect("the newest state", leases_at(site), {})


@options(cases={"overlap": 0, "break": SAVED_MAX // 2 + 100}, timeout_s=300)
def test_a_log_of_a_history_that_was_rolled_back(case):
    with Bucket() as bucket, running(bucket) as (site, archiver, client):
        grant(client, 1, 700)
        archiver.reach(put(client, "lock", lease=1))
        grant(client, 9, 900)
        copy_disk(archiver.member)
        insist(client.get, "any")
        settle(archiver)
        logs = sum("/leases/" in name for name in bucket.keys())
        denied = bucket.inject("deny", r"^PUT .*(\.seg|head)")
        revoke(client, 1)
        until("only the log is uploaded", lambda: denied.hits and sum("/leases/" in name for name in bucket.keys()) == logs + 1)
        archiver.stop(signal.SIGKILL)
        bucket.heal()
        roll_back(archiver.member)
        last = [insist(put, client, "more") for _ in range(3)][-1]
        archiver.start().reach(last)
        expect("the leases", leases_at(site), {1: 700, 9: 900})
        archiver.stop()
        for _ in range(50):
            put(client, "more")
        grant(client, 2, 800)
        with ThreadPoolExecutor(32) as pool:
            list(pool.map(lambda _: revoke(client, client.grant(600)), range(case)))
        restart(archiver.member)
        bucket.inject("deny", r"^PUT .*\.db\.zst$")
        settle(archiver.start())
        expect("the last revision that a rehearsal claims", rehearsed(archiver)["restorable_last_revision"], 1)
        if case:
            expect("the list after the break", leases_at(site), {1: 700, 2: 800, 9: 900})
        else:
            expect("two logs of the same entries", "disagrees" in site.refusal())
        expect("a moment before the second one's first change", "disagrees" in site.refusal(last + 10))
        expect("a guess takes nothing from those logs", site.fetch(last + 10, "--guess-leases") and fetched_leases(site), {1: 700})
        bucket.heal()
        archiver.wait("a backup mends it", lambda s: s["restorable_last_revision"] == last + 50)
        expect("after a backup", leases_at(site), {1: 700, 2: 800, 9: 900})


@options(cases={"switched-off": True, "never-on": False})
def test_a_time_while_the_archive_was_off(case):
    with Cluster(1, ["--election-timeout=500"]) as cluster, Site(cluster.start(), archive=case) as site, cluster.client() as client:
        site.check(cluster.members[0])
        grant(client, 1, 700)
        archiver = site.archiver(cluster.members[0]).start()
        if case:
            settle(archiver)
        site.set(archive=False)
        archiver.wait("the archive is off", lambda status: not status["archive"] and status["backup_ms"])
        quiet_ms = time_after(archiver.status())
        restart(archiver.member)
        insist(client.get, "any")
        backup_ms = back_up(archiver)["backup_ms"]
        revoke(client, 1)
        grant(client, 2, 800)
        moment_ms = time_after(archiver.status())
        revoke(client, 2)
        grant(client, 1, 700)
        back_up(archiver)
        text = site.refusal(at(moment_ms))
        expect(f"the cause in {text}", "the archive was off" in text)
        for to in (re.search(r"Use --to (\S+)", text)[1], at(quiet_ms), at(backup_ms), None):
            expect(f"the leases at {to}", leases_at(site, to), {1: 700})
        expect("a warning with the override", "may differ" in site.fetch(at(moment_ms), "--guess-leases")["stderr"])


def test_times_after_a_gap():
    with running() as (site, archiver, client):
        grant(client, 1, 700)
        archiver.reach(put(client, "key"))
        site.set(archive=False)
        archiver.wait("the archive is off", lambda status: not status["archive"] and status["backup_ms"])
        compact(client, [put(client, "key") for _ in range(3)][-1])
        back_up(archiver)
        revoke(client, 1)
        grant(client, 2, 800)
        moment_ms = now_ms() + TIME_ERROR_MS + 500
        until("the moment passes", lambda: now_ms() > moment_ms)
        site.set(archive=True)
        archiver.reach(1, moment_ms)
        settle(archiver)
        expect("the leases", leases_at(site, at(moment_ms)), {2: 800})


def test_v2_ttls_cause_no_break():
    with Cluster(1, ["--election-timeout=500", "--enable-v2"]) as cluster, Site(cluster.start()) as site, cluster.client() as client:
        (member,) = cluster.members
        site.check(member)
        archiver = site.archiver(member).start()
        settle(archiver)
        archiver.stop()
        expect("a v2 key", member.http("/v2/keys/queue?value=v&ttl=600", "")[0], 201)
        first, last = put(client, "key"), put(client, "key")
        restart(member)
        archiver.start().reach(last)
        expect("the leases", leases_at(site, first), {})


def test_a_stop_uploads_the_last_changes():
    with running() as (site, archiver, client):
        archiver.stop()
        archiver.period_s = 30  # Steps are rare, but rewriting the settings causes one.
        revision = put(client, "key")
        archiver.start().wait("it uploads", lambda status: status["archive_revision"] == revision or site.set())
        grant(client, 1, 700)
        archiver.stop()
        expect("the leases", leases_at(site), {1: 700})


def test_the_newest_state_after_a_crash_under_load():
    """The watch is ahead of the lease journal when the member fails."""
    def work():
        with archiver.member.client() as own, contextlib.suppress(RpcError):  # Its calls fail as soon as the member is gone.
            while True:
                lease = own.grant(700)
                leases[own.put("key", lease=lease).header.revision] = lease
    with running() as (site, archiver, client):
        leases, worker = {}, threading.Thread(target=work)
        worker.start()
        archiver.reach(200)
        archiver.member.crash()
        worker.join()
        archiver.wait("the crash is noticed", lambda status: status["error"])
        for is_restarted in (False, True):
            if is_restarted:
                archiver.member.launch()
                archiver.reach(insist(put, client, "later"))
            state = site.fetch()  # A second one could see the last upload too.
            expect(f"no warning of leases in {state['stderr']}", "leases" not in state["stderr"])
            found, used = fetched_leases(site).keys(), {lease for r, lease in leases.items() if r <= state["revision"]}
            expect("every lease up to there, and at most the next one", found >= used and len(found - used) <= 1)
        expect("the timelines", len(site.timelines()), 1)


class Search:
    """One client makes all changes, so the model knows every state of the leases."""

    def __init__(self, cluster, site, rng):
        self.cluster, self.site, self.rng = cluster, site, rng
        self.archivers = [site.archiver(member).start() for member in cluster.members]
        self.leases, self.revision = {}, 1
        self.states = collections.defaultdict(list, {1: [{}]})  # by revision

    def step(self, client):
        rng, way = self.rng, self.rng.random()
        lease, key = rng.choice([*CHOSEN_IDS, *self.leases, rng.randrange(100, 1 << 62)]), b"key%d" % rng.randrange(4)
        if way < 0.5 and lease in self.leases:
            self.revision = revoke(client, lease)
            del self.leases[lease]
        elif way < 0.5:
            self.leases[lease] = 3000 + rng.randrange(1000)
            grant(client, lease, self.leases[lease])
        elif way < 0.6:
            self.revision = delete(client, key)
        else:
            self.revision = put(client, key, lease=lease if lease in self.leases else 0)
        self.states[self.revision].append(dict(self.leases))

    def work(self):
        with self.cluster.client() as client:
            for _ in range(self.rng.randint(5, 25)):
                self.step(client)

    def round(self, fault):
        uploader = until("a member uploads", lambda: next((a for a in self.archivers if a.status().get("is_uploader")), None))
        self.work()
        if fault == "backup":
            uploader.proc.send_signal(signal.SIGUSR1)
        for archiver in {"takeover": [uploader], "archivers": self.archivers, "restart": self.archivers, "crash": self.archivers}.get(fault, []):
            archiver.stop(self.rng.choice([signal.SIGKILL, signal.SIGTERM]))
        self.work()
        if fault == "stored":
            uploader.member.kill_and_recover("stored")
        for member in self.cluster.members if fault in ("restart", "crash") else []:
            restart(member, member.crash if fault == "crash" else None)
        self.cluster.wait_healthy()
        self.work()
        if fault == "takeover":
            settle(next(a for a in self.archivers if a is not uploader))
        for archiver in self.archivers:
            if archiver.proc is None:
                archiver.start()
        for archiver in self.archivers:
            settle(archiver)
        expect(f"the newest leases after {fault}", leases_at(self.site), self.leases)

    def verify(self):
        backups = {backup["revision"] for backup in self.site.backups()}
        for revision in range(1, self.revision):
            found, states = leases_at(self.site, revision), self.states[revision]
            expect(f"revision {revision} has {found}, and had {states}", found in (states if revision in backups else states[:1]))


@options(seeds=[1], long_seeds=range(2, 8), in_long={"passes": 3}, timeout_s=600)
def test_search(seed, passes=1):
    with Cluster(3) as cluster, Site(cluster.start(), keep=1000) as site:
        site.check(cluster.members[0])
        search = Search(cluster, site, random.Random(seed))
        for archiver in search.archivers:
            archiver.reach(1)
        for _ in range(passes):
            for fault in search.rng.sample(FAULTS, len(FAULTS)):
                search.round(fault)
        for archiver in search.archivers:
            archiver.stop()
        search.verify()
        return f"{search.revision} revisions"
