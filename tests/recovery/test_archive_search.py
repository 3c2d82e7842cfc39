"""Transactions, ending leases and compactions run while archivers, the leader and the bucket fail.

The model is a list of events from a watch of the test's own. Restores at random revisions and times must equal it, and a
revision may be missing only if it was compacted before the archive had it. After each fault the archive must catch up.

A second search damages the location itself. Whatever a status then claims must restore, and the newest state must be claimed again.
"""

import collections
import contextlib
import json
import random
import re
import signal
import threading

from tests.lib import Cluster, Failure, RpcError, expect, hold, options, pb, until
from tests.lib.bucket import Bucket
from tests.lib.wire.protobuf import msg
from tests.recovery.archiving import PERIOD_S, Site, at, granted_ttl, hash_at, new_key, now_ms, read, records, rehearsed, replace_json, restored
from tests.recovery.reverting import ALL, compact, delete_op, insist, is_compacted, put_op, txn

FAULTS = ("archiver", "leader", "bucket", "pause", "overtaken", "requests", "slow")
ROUNDS = len(FAULTS)  # one of each
OBJECTS = {"segment": r"\.seg", "backup": r"\.db[.a-z]*(?<!json)$", "lease log": r"\.log", "CA": "/authority-", "manifest": r"\.db.*json$",
           "receipt": "/receipts/", "head": "/head", "findings": "/rehearsal-", "WAL": "/timelines/"}
SHARE_BYTES, SHARE_OBJECTS = 1 << 20, 128  # what a rehearsal reads at least
KEYS = [b"%c%d" % (letter, i) for letter in b"abcd" for i in range(8)]
CHOSEN_IDS = (1, 2)  # They are granted again and again.
LONG_TTL_S = 3000  # No such lease expires during a search.


class Workload(threading.Thread):
    def __init__(self, cluster, rng):
        super().__init__(daemon=True)
        self.client, self.rng, self.is_over = cluster.client(), rng, False
        self.grants, self.live = collections.defaultdict(list), []  # by ID: (revision, TTL)
        self.unsure = set()
        self.begun_ms = {}  # by revision, of the writes that were acknowledged

    def step(self):
        rng, kind = self.rng, self.rng.random()
        if kind < 0.06:
            ttl = rng.choice([1, 2, LONG_TTL_S + rng.randrange(100)])
            lease = rng.choice([rng.randrange(100, 1 << 62), rng.choice(CHOSEN_IDS)])
            if lease in self.live:
                self.live.remove(lease)
                self.client.call("Lease/LeaseRevoke", msg((1, lease)), timeout=2)
            try:
                response = self.client.call("Lease/LeaseGrant", pb.LeaseGrantRequest(ID=lease, TTL=ttl), pb.LeaseGrantResponse, 2)
            except RpcError as e:
                if "already exists" in str(e):
                    self.live.append(lease)
                else:
                    self.unsure.add(lease)
                raise
            self.grants[lease].append((response.header.revision, response.TTL))
            self.live = [*self.live[-4:], lease]
        elif kind < 0.08 and self.live:
            lease = self.live.pop(rng.randrange(len(self.live)))
            self.client.call("Lease/LeaseRevoke", msg((1, lease)), timeout=2)
        elif kind < 0.11:
            letter = rng.choice(b"abcd")
            txn(self.client, delete_op(bytes([letter]), bytes([letter + 1])))
        else:
            ops = [delete_op(key) if i and rng.random() < 0.3 else
                   put_op(key, rng.randbytes(rng.choice([0, 9, 9, 5000])), rng.choice([0] * 6 + self.live))
                   for i, key in enumerate(rng.sample(KEYS, rng.randint(1, 5)))]
            if kind < 0.16:  # A deletion without an end may overlap the puts, so keys change twice in a revision.
                ops.insert(rng.randint(0, len(ops)), delete_op(rng.choice(KEYS), b"\0"))
            begun_ms = now_ms() - 1
            self.begun_ms[txn(self.client, *ops)] = begun_ms

    def ttl_at(self, lease, revision):
        """Of the lease that had this ID in that revision; 0 if it is not known."""
        earlier = [ttl for granted, ttl in self.grants[lease] if granted < revision]
        return earlier[-1] if earlier and lease not in self.unsure else 0

    def run(self):
        while not self.is_over:
            with contextlib.suppress(RpcError):
                self.step()
            hold("the writer pauses", self.rng.random() / 100)


class Model:
    def __init__(self, client):
        self.client, self.events, self.revision = client, [], 1

    def follow(self):
        """Returns the cluster's revision, which the model then has."""
        goal = self.client.get("any")[1]
        if goal > self.revision:
            with self.client.stream("Watch/Watch", pb.WatchResponse, 20) as stream:
                stream.send(pb.WatchRequest(create_request=pb.WatchCreateRequest(**ALL, start_revision=self.revision + 1)))
                while self.revision < goal:
                    self.events += next(stream).events
                    self.revision = self.events[-1].kv.mod_revision if self.events else 1
        return self.revision

    def at(self, revision):
        newest = {e.kv.key: e for e in self.events if e.kv.mod_revision <= revision}
        return [e.kv for _, e in sorted(newest.items()) if e.type == 0]


class Search:
    def __init__(self, cluster, bucket, site, seed):
        self.cluster, self.bucket, self.site, self.rng = cluster, bucket, site, random.Random(seed)
        self.client, self.workload = cluster.client(), Workload(cluster, random.Random(seed))
        self.model, self.archivers = Model(self.client), [site.archiver(m).start() for m in cluster.members]
        self.hashes, self.overtaken, self.seen = {}, set(), collections.Counter()

    def uploader(self):
        return next((a for a in self.archivers if a.status().get("is_uploader")), self.archivers[0])

    def write(self):
        goal = insist(self.model.follow) + self.rng.randint(5, 40)
        until("the workload goes on", lambda: insist(self.model.follow) >= goal, 60, pause_s=0.05)

    def catch_up(self):
        revision = insist(self.model.follow)
        until(lambda: f"the archive reaches revision {revision}: {[a.status() for a in self.archivers]}",
              lambda: any(a.status().get("archive_revision", 0) >= revision for a in self.archivers), 60)
        return revision

    def compact(self, revision):
        with contextlib.suppress(RpcError):
            compact(self.client, revision)

    def compact_everywhere(self, revision):
        def has_compacted(member):
            self.compact(revision)
            with member.client() as client:
                return is_compacted(client, revision - 1)
        for member in self.cluster.members:
            until(f"{member} has compacted", lambda m=member: has_compacted(m), 60)

    def round(self, fault, archived):
        victim = self.uploader()
        if fault == "archiver":
            victim.stop(signal.SIGKILL)
            self.catch_up()
        elif fault == "pause":
            victim.proc.send_signal(signal.SIGSTOP)
            self.write()
            self.catch_up()
            victim.proc.send_signal(signal.SIGCONT)
        elif fault == "leader":
            leader = self.cluster.wait_leader()
            leader.crash()
            self.write()
            self.catch_up()
            leader.start()
        elif fault == "bucket":
            self.bucket.down()
        elif fault == "slow":
            self.bucket.inject("slow", seconds=PERIOD_S)
            self.write()
            self.catch_up()
        elif fault == "requests":
            for name in self.rng.sample(["drop", "lose", "slow", "throttle", "error", "deny", "cut", "flip"], 3):
                self.bucket.inject(name, self.rng.choice(["head", "segments", "backups"]), times=2, seconds=3 * PERIOD_S)
            self.rng.choice(self.archivers).proc.send_signal(signal.SIGUSR1)
        elif fault == "overtaken":
            for archiver in self.archivers:
                archiver.stop(signal.SIGKILL)
        self.write()
        revision = self.model.revision if fault == "overtaken" else self.rng.randint(archived // 2 + 1, archived + 1)
        if fault == "overtaken":
            self.compact_everywhere(revision)
            self.overtaken.add(revision - 1)
        else:
            self.compact(revision)
            if revision == archived + 1:  # A member that takes over there has nothing left to compare.
                self.overtaken.add(revision)
        self.write()
        self.hashes[self.model.revision] = insist(hash_at, self.client, self.model.revision)
        self.bucket.heal()
        for archiver in self.archivers:
            if archiver.proc is None:
                archiver.start()
        return self.catch_up()

    def compare(self, to):
        found = self.site.fetch(to)
        revision = found["revision"]
        expect("the revision", revision, to)
        expect(f"no lease is guessed: {found['stderr']}", "leases" not in found["stderr"])
        wanted = self.model.at(revision)
        with restored(self.site.output) as copy, copy.client() as other:
            # Short leases go on expiring in the copy.
            expect(f"the records at revision {revision}", records(other, revision), wanted)
            for lease in {kv.lease for kv in wanted if self.workload.ttl_at(kv.lease, revision) >= LONG_TTL_S}:
                ttl, real = granted_ttl(other, lease), self.workload.ttl_at(lease, revision)
                expect(f"the TTL of {lease} at revision {revision}", ttl, real)
                self.seen["leases"] += 1
            if revision in self.hashes and hash_at(other, revision)[1] <= self.hashes[revision][1]:
                with contextlib.suppress(RpcError):
                    other.call("KV/Compact", pb.CompactionRequest(revision=self.hashes[revision][1], physical=True))
                if hash_at(other, revision)[1] == self.hashes[revision][1]:
                    expect(f"the hash at revision {revision}", hash_at(other, revision), self.hashes[revision])
                    self.seen["hashes"] += 1
        self.seen["restores"] += 1

    def verify(self, count):
        (timeline,) = self.site.timelines()
        spans = timeline["spans"]
        for gap in timeline["gaps"]:
            expect(f"{gap} has a cause among {self.overtaken}", any(gap["first_revision"] <= r <= gap["last_revision"] for r in self.overtaken))
            expect("it is refused", "gap" in self.site.refusal(self.rng.randint(gap["first_revision"], gap["last_revision"])))
            self.seen["gaps"] += 1
        reachable = [r for s in spans for r in range(s["first_revision"], min(s["last_revision"], self.model.revision) + 1)]
        hashed = sorted(set(self.hashes) & set(reachable))
        for revision in self.rng.sample(hashed, min(len(hashed), count // 2)) + self.rng.choices(reachable, k=count // 2):
            self.compare(revision)
        for span in self.rng.choices(spans, k=count):
            moment = self.rng.randint(span["first_ms"], span["last_ms"])
            try:
                revision = self.site.fetch(at(moment))["revision"]
            except Failure:
                said = self.site.refusal(at(moment))
                expect("only an unknown time is refused", "only when it received them" in said or "lacks the times of such changes" in said)
                continue
            expect(f"revision {revision} is not later than {moment}",
                   all(ms <= moment for r, ms in self.workload.begun_ms.items() if r <= revision))


@options(seeds=[1], long_seeds=[2], in_long={"rounds": 5 * ROUNDS}, timeout_s=600)
def test_archive_search(seed, rounds=ROUNDS):
    with Bucket(page_size=50) as bucket, Cluster(3, ["--election-timeout=500"]) as cluster, Site(cluster.start(), bucket, keep=1000) as site:
        search = Search(cluster, bucket, site, seed)
        archived = search.catch_up()
        search.workload.start()
        for number in range(rounds):
            if number % len(FAULTS) == 0:
                order = search.rng.sample(FAULTS, len(FAULTS))
            print(f"round {number}: {order[number % len(FAULTS)]}", flush=True)
            archived = search.round(order[number % len(FAULTS)], archived)
        search.workload.is_over = True
        search.workload.join()
        search.catch_up()
        claim = rehearsed(search.uploader())
        for archiver in search.archivers:
            archiver.stop()
        for _ in range(rounds if claim["restorable_first_ms"] <= claim["restorable_last_ms"] else 0):
            site.fetch(at(search.rng.randint(claim["restorable_first_ms"], claim["restorable_last_ms"])))
        search.verify(rounds)
        expect(f"the search has met everything: {search.seen}", search.seen["gaps"] and search.seen["hashes"])
        return f"{search.model.revision} revisions; {dict(search.seen)}"


class DamageSearch(Search):
    def __init__(self, cluster, bucket, site, seed):
        self.ca = {"keys": {"k": "CA-KEY"}, "hosts": {"h": {"version": 1}}}
        replace_json(f"{site.dir}/registry.json", self.ca)
        super().__init__(cluster, bucket, site, seed)
        self.is_encrypted = bool(site.settings.get("recipients"))

    def write(self):
        for _ in range(2):
            self.client.call("Lease/LeaseGrant", pb.LeaseGrantRequest(TTL=LONG_TTL_S))
            self.client.put("key", "value")
            for _ in range(self.rng.randint(1, 10)):
                with contextlib.suppress(RpcError):
                    self.workload.step()
            self.catch_up()

    def damage(self, kind):
        keys = [key for key in self.bucket.keys() if re.search(OBJECTS[kind], key)]
        if not keys:
            return
        key = self.rng.choice(keys[-2:] if self.rng.random() < 0.7 else keys)
        how = self.rng.choice(["lost", "altered", "altered", "cut", "archived" if key.endswith((".age", ".zst")) else "lost"])
        print(f"{key}: {how}", flush=True)
        with self.bucket.lock:
            if how == "lost" or not self.bucket.objects.get(key):
                self.bucket.objects.pop(key, None)
            elif how == "altered":
                self.bucket.corrupt(key)
            elif how == "cut":
                self.bucket.objects[key] = self.bucket.objects[key][:-3]
            else:
                self.bucket.inject("archived", f"^GET .*{re.escape(key)}$")

    def rehearse(self):
        """Returns a status after a whole pass. A start causes a rehearsal; a release without them claims what it has uploaded."""
        sizes = [len(data) for key, data in list(self.bucket.objects.items()) if "/receipts/" not in key]
        archiver = self.rng.choice(self.archivers)
        for _ in range(1 << max(sum(sizes) // SHARE_BYTES, len(sizes) // SHARE_OBJECTS).bit_length()):
            archiver.stop()
            since = now_ms()
            status = archiver.start().wait("a rehearsal", lambda s, t=since: s["updated_ms"] > t and (
                s.get("rehearsed_ms", t) >= t and s["has_authority"] == self.is_encrypted if s["backup_ms"] else s["error"]))
        return status

    def check_claim(self, status):
        first, last = (status.get(f"restorable_{end}_revision", status[old]) for end, old in (("first", "backup_revision"), ("last", "archive_revision")))
        print(f"claimed: {first} to {last}; {status.get('damage')}", flush=True)
        if first == 0:
            return
        insist(self.model.follow)
        ca_path = f"{self.site.dir}/ca.json"
        for revision in {first, last, *self.rng.choices(range(first, last + 1), k=4)}:
            found = self.site.fetch(revision, "--authority-output", ca_path)
            expect("the revision and the CA", (found["revision"], found["authority"]), (revision, self.is_encrypted))
            if self.is_encrypted:
                expect("the hosts of the CA", json.loads(read(ca_path))["hosts"], self.ca["hosts"])
        for end in ("first", "last"):
            if status.get("restorable_first_ms", 1) <= status.get("restorable_last_ms", 0):
                self.site.fetch(at(status[f"restorable_{end}_ms"]))
        if not status.get("is_broken"):
            self.site.fetch()
        self.compare(self.rng.randint(first, last))

    def damaged_round(self, kind):
        self.write()
        unmended = self.bucket.inject("deny", r"^PUT .*\.db[.a-z]*$")
        self.damage(kind)
        self.bucket.inject(self.rng.choice(["throttle", "error", "drop"]), times=2)
        status = self.rehearse()
        self.seen["broken"] += status.get("is_broken", False)
        self.check_claim(status)
        unmended.times = 0
        revision = self.model.revision
        until("the chain is mended", lambda: any(not s["is_broken"] and s["restorable_last_revision"] >= revision
                                                 for s in (a.status() for a in self.archivers)), 120)


@options(seeds=[1], long_seeds=[2, 3, 4], in_long={"rounds": 3 * len(OBJECTS)}, timeout_s=900)
def test_damaged_location(seed, rounds=5):
    """Odd seeds encrypt."""
    rng = random.Random(seed)
    habits = {name: seed == 1 or rng.random() < 0.5 for name in ("unsorted", "object_lock")}
    with Bucket(page_size=20, max_versions=40, **habits) as bucket, Cluster(2, ["--election-timeout=500"]) as cluster, \
            Site(cluster.start(), bucket, keep=1000) as site:
        if seed % 2:
            site.set(recipients=[new_key(f"{site.dir}/key")])
            site.identity = ["--identity", f"{site.dir}/key"]
        search = DamageSearch(cluster, bucket, site, seed)
        search.catch_up()
        for number in range(rounds):
            search.damaged_round(list(OBJECTS)[number] if number < len(OBJECTS) else rng.choice(list(OBJECTS)))
        search.check_claim(search.rehearse())
        return f"{search.model.revision} revisions; {dict(search.seen)}"
