"""Transactions, ending leases and compactions run while archivers, the leader and the bucket fail.

The model is a list of events from a watch of the test's own. Restores at random revisions and times must equal it, and a
revision may be missing only if it was compacted before the archive had it. After each fault the archive must catch up.
"""

import collections
import contextlib
import random
import signal
import threading

from tests.lib import Cluster, Failure, RpcError, expect, hold, options, pb, until
from tests.lib.bucket import Bucket
from tests.lib.wire.protobuf import msg
from tests.recovery.archiving import PERIOD_S, Site, at, granted_ttl, hash_at, now_ms, records, restored
from tests.recovery.reverting import ALL, compact, delete_op, insist, put_op, txn

FAULTS = ("archiver", "leader", "bucket", "pause", "overtaken", "requests", "slow")
ROUNDS = len(FAULTS)  # one of each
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
        self.compact(revision)
        if fault == "overtaken":
            self.overtaken.add(revision - 1)
        elif revision == archived + 1:  # A member that takes over there has nothing left to compare.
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
        for archiver in search.archivers:
            archiver.stop()
        search.verify(rounds)
        expect(f"the search has met everything: {search.seen}", search.seen["gaps"] and search.seen["hashes"])
        return f"{search.model.revision} revisions; {dict(search.seen)}"
