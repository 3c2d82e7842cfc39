"""Reverts race with writers, ending leases, compactions, interruptions and leader kills.

A watch records every revision. Those of the test's own writers are marked, so all others are revert's or the end of a lease.
Each plan is compared with the recorded states, and each write of revert with the plans before it.
"""

import collections
import contextlib
import itertools
import random
import threading

from tests.lib import Cluster, RpcError, expect, hold, options, pb, until
from tests.recovery.reverting import Ctl, compact, contents, delete_op, fill, insist, put_op, txn

FAULTS = ("interruption", "leader", "compaction", "none")
KEYS, TXN_OPS = 500, 8  # Small transactions give a fault time to strike.
Version = collections.namedtuple("Version", "revision value lease")  # The value of a deletion is None.
Plan = collections.namedtuple("Plan", "present confirmed actions")
ABSENT = Version(0, None, 0)


def action(wanted, present, flags):
    if wanted.value == present.value:
        return None
    if wanted.lease or present.lease:
        return "skip_leased"
    if present.value is None:
        return "create"
    if wanted.value is None:
        return "delete" if "--delete-newer" in flags else "keep_newer"
    return "overwrite" if "--overwrite" in flags else "keep_changed"


class Round:
    def __init__(self, cluster, client, prefix, rng):
        self.cluster, self.client, self.prefix, self.rng = cluster, client, prefix, rng
        self.keys, self.mark = [b"%s%03d" % (prefix, i) for i in range(KEYS)], prefix[:-1] + b"-mark"
        self.versions, self.marked = {key: [] for key in self.keys}, set()
        self.recorded = insist(client.get, "any")[1]
        self.held = insist(client.grant, 3600)
        self.plans, self.stop, self.seen = [], threading.Event(), collections.Counter()
        self.flags = [flag for flag in ("--overwrite", "--delete-newer") if rng.random() < 0.7]

    def write(self, rng, client, count):
        lease = rng.choice([0, 0, 0, 0, self.held, None])
        brief = lease is None
        lease = client.grant(1) if brief else lease
        txn(client, put_op(self.mark, b""), *(delete_op(key) if rng.random() < 0.5 else put_op(key, rng.randbytes(8), lease)
                                              for key in rng.sample(self.keys, count)))
        if brief and rng.random() < 0.5:
            client.call("Lease/LeaseRevoke", pb.LeaseRevokeRequest(ID=lease))

    def keep_writing(self, rng):
        with self.cluster.client() as client:
            while not self.stop.is_set():
                with contextlib.suppress(RpcError):
                    self.write(rng, client, rng.randint(1, 6))

    def record(self):
        end = self.client.put(self.mark).header.revision
        with self.client.watch(self.prefix[:-1], prefix=True, start_revision=self.recorded + 1, timeout=20) as watch:
            for response in watch:
                expect("the record has no gap", response.canceled, False)
                for event in response.events:
                    kv = event.kv
                    if kv.key == self.mark:
                        self.marked.add(kv.mod_revision)
                    else:
                        self.versions[kv.key].append(Version(kv.mod_revision, None if event.type else kv.value, kv.lease))
                    self.recorded = kv.mod_revision
                if self.recorded >= end:
                    return

    def at(self, key, revision):
        return next((v for v in reversed(self.versions[key]) if v.revision <= revision), ABSENT)

    def between(self, key, after, last):
        return [v for v in self.versions[key] if after < v.revision <= last]

    def actions(self, present):
        return {key: found for key in self.keys
                if (found := action(self.at(key, self.wanted), self.at(key, present), self.flags))}

    def count(self):
        return insist(lambda: self.client.range(self.prefix, prefix=True, count_only=True).count)

    def compact(self):
        insist(self.record)
        with contextlib.suppress(RpcError):
            compact(self.client, self.recorded)

    def revert(self, fault):
        """Returns how many keys were to be changed."""
        run = Ctl(self.cluster.members, "revert", "--prefix", self.prefix, *self.source, *self.flags, "--list", "-w", "json",
                  terminal=True)
        asks = run.wait_question()
        if "Error" in run.err:
            run.end(1)
            expect(f"only a compaction ends a run: {run.err}", "compacted" in run.err and "--from" in run.err)
            self.source = ["--from", self.snapshot, "--to", self.wanted]
            return self.revert(fault)
        hold("the operator reads the plan", self.rng.uniform(0, 0.05))
        confirmed = insist(self.client.get, "any")[1]
        leader = self.cluster.wait_leader() if fault == "leader" else None
        if fault == "compaction":
            self.compact()
        if asks:
            count = self.count() + self.rng.randrange(KEYS // 3)
            run.answer()
            until("the revert is under way", lambda: run.process.poll() is not None or self.count() > count, pause_s=0)
        if fault == "interruption":
            run.process.kill()
        if leader:
            leader.crash()
        run.end(0, 77, *([-9] if fault == "interruption" else []))
        if leader:
            leader.launch()
        insist(self.record)
        present = run.lines("plan")[0]["present_revision"]
        planned = {line["key"]: line["kind"] for line in run.lines("planned")}
        expect("the plan", planned, self.actions(present))
        writes = {key: kind for key, kind in planned.items() if kind in ("create", "overwrite", "delete")}
        self.plans.append(Plan(present, confirmed, writes))
        conflicts = set(run.keys("conflict"))
        for key in writes if run.status >= 0 else ():
            since = self.between(key, present, self.recorded)
            is_unknown = writes[key] == "create" and "has been compacted" in run.err
            expect(f"{key} is written, or in conflict with a write: {since}",
                   since or is_unknown if key in conflicts else self.at(key, self.wanted).value in [v.value for v in since])
        expect("conflicts show in the status", run.status < 0 or (run.status == 77) == bool(conflicts))
        self.seen.update(conflicts=len(conflicts), runs=1, interruptions=run.status < 0)
        return len(writes)

    def check_writes(self):
        for key, versions in self.versions.items():
            for old, new in itertools.pairwise([ABSENT, *versions]):
                ends_lease = new.value is None and old.lease not in (0, self.held)
                if new.revision <= self.wanted or new.revision in self.marked or ends_lease:
                    continue
                expect(f"what revert wrote to {key}", new[1:], (self.at(key, self.wanted).value, 0))
                # Only a key that came and went while the transactions were in flight may be missed.
                expect(f"{new} of {key} replaces the {old} that a plan saw", any(
                    key in plan.actions and plan.present < new.revision and
                    (old.revision <= plan.present or (old.value is None and plan.actions[key] == "create" and not any(
                        v.value is None for v in self.between(key, plan.present, plan.confirmed))))
                    for plan in self.plans))
                self.seen["writes"] += 1

    def play(self, faults):
        rng, client = self.rng, self.client
        fill(client, {key: b"old " + key for key in self.keys if rng.random() < 0.9}, per_txn=TXN_OPS)
        for _ in range(8):
            self.write(rng, client, TXN_OPS - 1)
        self.wanted, self.snapshot = client.get("any")[1], f"{self.cluster.dir}/snapshot.db"
        self.source = ["--to", self.wanted]
        self.cluster.settle()
        Ctl(self.cluster.members[:1], "snapshot", "save", self.snapshot).end()
        writer = threading.Thread(target=self.keep_writing, args=[random.Random(rng.random())])
        writer.start()
        try:
            for fault in faults:
                first = rng.randrange(KEYS // 4)
                insist(txn, client, put_op(self.mark, b""), delete_op(self.keys[first], self.keys[first + KEYS * 3 // 4]))
                self.revert(fault)
        finally:
            self.stop.set()
            writer.join()
        until("repeating converges", lambda: self.revert("none") == 0)
        self.check_writes()
        now = contents(client, self.prefix)
        for key in self.keys:
            if self.at(key, self.recorded).lease == 0:
                expect(f"the recorded value of {key}", now.get(key), self.at(key, self.recorded).value)
        self.cluster.wait_healthy()
        return self.seen


@options(seeds=[1], long_seeds=range(1, 11))
def test_revert_search(seeds):
    seen = collections.Counter()
    with Cluster(3, ["--election-timeout=500", "--max-txn-ops", str(TXN_OPS)]) as cluster, cluster.start().client() as client:
        for seed in seeds:
            print(f"seed {seed}", flush=True)
            rng = random.Random(seed)
            seen += Round(cluster, client, b"/%05d/" % seed, rng).play(rng.sample(FAULTS, len(FAULTS)))
    expect("revert has written", seen["writes"])
    return ", ".join(f"{count} {name}" for name, count in seen.items())
