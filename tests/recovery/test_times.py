"""The times of revisions (History/Times), and the periodic compaction that uses them."""

import json
import os
import random
import shutil
import struct
import threading
import time

from tests.lib import Cluster, Failure, RpcError, error_of, expect, hold, options, pb, start_together, until
from tests.lib.wire.protobuf import msg
from tests.recovery.reverting import is_compacted
from tests.recovery.revision_times import HOUR_S, LATE_MS, SKEW_MS, TIMES, YEAR_S, Model, ask, now_ms, set_clock

QUIET_S = 1.1  # A write after such a pause begins a new mark.
UNSAVED_MS = 2000  # Until then, a mark need not be on a disk or at another member.
SLOT_BYTES = 44


def pause_and_note():
    hold("the open mark ends", QUIET_S)
    return now_ms()


def near(what, got_ms, wanted_ms):
    expect(f"{what}, {got_ms}, is near {wanted_ms}", abs(got_ms - wanted_ms) < 60_000)


def test_one_member():
    with Cluster(1, ["--bcrypt-cost=4"]) as cluster:
        member, model = cluster.start().members[0], Model()
        client = cluster.client()
        first = model.put(client)
        idle = pause_and_note()
        second = model.put(client)
        got = model.check(member, client, [idle, 1, -1, now_ms() + 60_000, 2**63 - 1])
        expect("the revisions", got.revisions, [first, 0, 0, 0, 0])
        expect("both writes have times", all(got.times_ms))
        expect("revisions that do not exist", ask(client, [0, -1, second + 1, 2**63 - 1]).times_ms, [0] * 4)
        expect("the oldest time", ask(client, [], [got.oldest_ms - 1, got.oldest_ms]).revisions, [0, 1])
        expect("the largest request", len(ask(client, [-1] * 10000, [-1] * 10000).revisions), 10000)
        for request in ([1] * 10001, []), ([], [1] * 10001), ([-1] * 30000, []):
            expect("a larger one is refused", "at most 10000" in error_of(ask, client, *request))
        expect("a malformed one is refused", error_of(client.call, TIMES, b"\x0a\x05\x01") is not None)

        member.stop()
        down = pause_and_note()
        member.launch()
        third = model.put(client)
        size = os.path.getsize(path := f"{member.data_dir}/member/times")
        pause_and_note()
        model.put(client)
        until("the marks are written", lambda: os.path.getsize(path) > size)
        member.crash()
        member.launch()
        # The first call may still go to the connection that the crash has closed.
        until("the client has reconnected", lambda: error_of(client.get, "key") is None)
        after = model.check(member, client, [idle, down])
        expect("the times after restarts", after.times_ms[:2], got.times_ms)
        expect("the revisions after restarts", after.revisions, [first, second])
        client.call("KV/Compact", pb.CompactionRequest(revision=second))
        got = model.check(member, client, [idle, down], [first, second, third])
        expect("what a compaction leaves", (got.revisions, got.times_ms, got.compact_revision),
               ([0, second], [0, *after.times_ms[1:3]], second))

        client.call("Auth/UserAdd", msg((1, "nobody"), (2, "secret")))
        cluster.enable_auth()
        for way in member, cluster.add_proxy(["--proxy-namespace=ns/"]), cluster.add_proxy(["--proxy=readonly"]):
            user = way.client(user=("nobody", "secret"))
            expect(f"a user without roles at {way}", ask(user, [second], [down]).revisions, [second])
            expect(f"anonymous at {way}", "user name is empty" in error_of(ask, way.client(user=None)))
            status, text = way.http("/v3/history/times", json.dumps({"revisions": [second] * 10000, "times_ms": [str(down), 1] * 5000}),
                                    headers={"Authorization": user.token})
            expect(f"JSON at {way}: {text[:200]}", (status, json.loads(text).get("revisions"), json.loads(text).get("times_ms")),
                   (200, [str(second), "0"] * 5000, [str(after.times_ms[1])] * 10000))

        member.stop()
        member.flags = ["--force-new-cluster"]
        member.launch()
        got = ask(cluster.client(member), [second, third], [down])
        expect("what another history knows", (got.times_ms, got.revisions), ([0, 0], [0]))


def test_replay_dates_nothing():
    with Cluster(1) as cluster:
        member, client = cluster.start().members[0], cluster.client()
        replayed = [client.put("key").header.revision for _ in range(5)]
        member.crash()
        os.remove(f"{member.data_dir}/member/times")
        shutil.rmtree(f"{member.data_dir}/member/db")
        member.launch()
        new = client.put("key").header.revision
        expect("which revisions have times", [made != 0 for made in ask(client, [*replayed, new]).times_ms], [False] * 5 + [True])


def test_compaction_counts_only_uptime():
    """Crashes do not postpone it, a clock does not hasten it, and history without times is compacted too."""
    retention_s = 3
    with Cluster(1, [f"--auto-compaction-retention={retention_s}s"]) as cluster:
        member = cluster.members[0]
        set_clock(member, 0)
        client = cluster.start().client()
        old = client.put("key").header.revision
        began = time.monotonic()
        client.put("key")
        member.stop()
        os.remove(f"{member.data_dir}/member/times")
        for restarts in range(40):
            set_clock(member, YEAR_S * (2 * restarts + 1))
            member.start()
            set_clock(member, YEAR_S * (2 * restarts + 2))
            hold("the member gains uptime", retention_s / 4)
            if is_compacted(client, old):
                expect("it was kept for the retention", time.monotonic() - began >= retention_s)
                return f"compacted after {restarts + 1} restarts"
            member.crash()
        raise Failure("the history was never compacted")


def test_minority_of_wrong_clocks():
    with Cluster(3) as cluster:
        bad, second, third = cluster.members
        for member, offset_s in (bad, -YEAR_S), (second, 0), (third, 0):
            set_clock(member, offset_s)
        # With one other member, nothing tells which clock is right.
        start_together([bad, second])
        bad.id = bad.status().header.member_id
        cluster.move_leader(bad)
        model, client = Model(SKEW_MS), bad.client()
        model.put(client)
        third.start()
        until("the leader is outvoted", lambda: abs(ask(client).now_ms - now_ms()) < 60_000)
        moments = []
        for offset_s in HOUR_S, YEAR_S:
            moments.append(pause_and_note() - 2 * SKEW_MS)  # The leader may date the next write early.
            set_clock(bad, offset_s)
            model.put(client)
        wanted = model.check(bad, client, moments)
        expect("all writes have times", all(wanted.times_ms))
        expect("the revisions", wanted.revisions, sorted(model.writes)[:2])
        near("the cluster's clock", wanted.now_ms, now_ms())

        second.id = second.status().header.member_id
        cluster.move_leader(second)
        model.put(client)
        for member in cluster.members:
            got = model.check(member, member.client(), moments)
            expect(f"the revisions at {member}", got.revisions, wanted.revisions)
            near(f"the clock at {member}", got.now_ms, now_ms())
        # No write is needed for the members to notice.
        set_clock(third, YEAR_S)
        until("the majority moves the clock", lambda: ask(client).now_ms > now_ms() + YEAR_S * 999)


def write_times(member, cluster_id, marks):
    """Writes the file of a member that is down. A mark is a revision and its time."""
    table = list(range(256))
    for _ in range(8):
        table = [value >> 1 ^ (0x82F63B78 if value & 1 else 0) for value in table]
    slots = [struct.pack("<4sIQQ16x", b"CTIM", 1, cluster_id, 0)]
    slots += [struct.pack("<4q2I", revision, revision, made, made - marks[0][1], 1, 0) for revision, made in marks]
    with open(f"{member.data_dir}/member/times", "wb") as file:
        for slot in slots:
            crc = 0xFFFFFFFF
            for byte in slot:
                crc = table[(crc ^ byte) & 0xFF] ^ crc >> 8
            file.write(slot + struct.pack("<I", crc ^ 0xFFFFFFFF))


def saved_revisions(member, revisions):
    """Those of them for which the member's own file has a precise mark. A request would be served by the leader."""
    with open(f"{member.data_dir}/member/times", "rb") as file:
        content = file.read()
    marks = [struct.unpack_from("<2q16xI", content, at) for at in range(SLOT_BYTES, len(content) - SLOT_BYTES + 1, SLOT_BYTES)]
    spans = {range(first, last + 1) for first, last, width_ms in marks if width_ms <= LATE_MS}
    return {revision for revision in revisions if any(revision in span for span in spans)}


def test_compaction_does_not_wait_after_a_start():
    """With this retention, the checks are six minutes apart."""
    with Cluster(1, ["--auto-compaction-retention=1h"]) as cluster:
        member, client = cluster.start().members[0], cluster.client()
        old, new = (client.put("key").header for _ in range(2))
        member.stop()
        write_times(member, old.cluster_id, [(old.revision, now_ms() - 2000 * HOUR_S), (new.revision, now_ms())])
        member.start()
        until("the old history is compacted", lambda: is_compacted(client, old.revision - 1), pause_s=0.1)
        expect("the rest is kept", not is_compacted(client, old.revision))


def test_long_record_reaches_every_member():
    """A follower alone has several pages of marks. They get to the leader, and on to a member that joins by a snapshot."""
    with Cluster(2, ["--snapshot-count=100", "--snapshot-catchup-entries=10", "--strict-reconfig-check=false"]) as cluster:
        holder, other = cluster.start().members
        put = cluster.client().channel.unary_unary("/etcdserverpb.KV/Put")
        for call in [put.future(msg((1, "key")), wait_for_ready=True) for _ in range(2500)]:
            call.result()
        cluster_id, began = holder.status().header.cluster_id, now_ms() - HOUR_S * 1000
        revisions = list(range(2, 2502))
        times = [began + 1000 * revision for revision in revisions]
        cluster.settle()
        for member in holder, other:
            member.stop()
        write_times(holder, cluster_id, list(zip(revisions, times)))
        os.remove(f"{other.data_dir}/member/times")

        def knows(member):
            got = ask(member.client(wait_for_ready=True), revisions, times)
            return (got.times_ms, got.revisions) == (times, revisions)
        cluster.start().move_leader(other)
        until("the leader has the marks", lambda: knows(other), pause_s=0.1)
        new = cluster.add_member()
        new.start()
        path = f"{new.data_dir}/member/times"
        until("the new member has them", lambda: os.path.exists(path) and os.path.getsize(path) > SLOT_BYTES * len(times))
        for member in cluster.members:
            member.crash()
        os.remove(f"{other.data_dir}/member/times")
        start_together([other, new])
        until("they come back from there", lambda: knows(other), pause_s=0.1)


class Search:
    """One writer with bursts and pauses, and faults one after another."""

    def __init__(self, cluster, seed):
        self.cluster, self.rng, self.model = cluster, random.Random(seed), Model()
        self.began, self.is_over, self.pause = now_ms(), threading.Event(), threading.Lock()
        self.writer = threading.Thread(target=self.write, args=(random.Random(seed),), daemon=True)
        self.remembered = {}  # revision: the time that every member has had for a while
        self.resolved = []  # whether each random moment had a revision
        self.losses = []  # when a fault has destroyed marks

    def write(self, rng):
        while not self.is_over.wait(rng.choice([0, 0, 0.01, 0.01, 0.1, 0.1, 0.3, 1.2])):
            with self.pause, self.cluster.client() as client:
                for _ in range(rng.choice([1, 5, 20])):
                    if error_of(self.model.put, client, timeout=2):
                        break

    def victim(self):
        return self.rng.choice([self.cluster.wait_leader(), self.rng.choice(self.cluster.members)])

    def outage(self):
        hold("the outage lasts", self.rng.choice([0, 0.5, 4]))

    def crash(self):
        (member := self.victim()).crash()
        self.outage()
        member.launch()

    def crash_all(self):
        for member in self.cluster.members:
            member.crash()
        self.losses.append(now_ms())
        self.outage()
        for member in self.cluster.members:
            member.launch()

    def kill_daemon(self):
        self.victim().kill(self.rng.choice(["stored", "raftd"]))

    def pause_daemons(self):
        member = self.victim()
        pids = member.pause(self.rng.choice([["stored"], ["raftd"], ["stored", "raftd"]]))
        self.outage()
        member.resume(pids)

    def move_leader(self):
        self.cluster.move_leader(self.rng.choice(self.cluster.members))

    def lose(self, name):
        (member := self.victim()).crash()
        self.losses.append(now_ms())
        if name == "wal":
            member.lose_wal()
        elif os.path.exists(path := f"{member.data_dir}/member/times"):
            with open(path, "r+b") as file:
                file.seek(int(self.rng.random() * os.path.getsize(path)))
                file.write(b"\xff" * 100)
        member.launch()
        self.cluster.move_leader(member)

    def lose_wal(self):
        self.lose("wal")

    def corrupt_times(self):
        self.lose("times")

    def replace(self):
        member = self.victim()
        self.cluster.remove_member(member)
        member.crash()
        self.losses.append(now_ms())
        self.cluster.add_member().launch()

    def safe_writes(self):
        """The others may have had their only precise mark in memory, or at the member that lost it."""
        return [revision for revision, (began, ended) in sorted(self.model.writes.copy().items())[-10000:]
                if not any(began <= loss <= ended + UNSAVED_MS for loss in self.losses)]

    def await_times(self):
        """The writer must be running, because a follower offers its marks only while there are writes."""
        until("there are writes that no loss excuses", lambda: len(self.safe_writes()) >= 50)
        revisions = self.safe_writes()
        with self.cluster.client(wait_for_ready=True) as client:
            until(f"most of {len(revisions)} writes have times", lambda: ask(client, revisions).times_ms.count(0) < len(revisions) / 2,
                  pause_s=0.1, despite=RpcError)

    def check(self):
        """No response is wrong, all members respond alike, and no known time gets lost. Returns how many writes it has checked."""
        self.cluster.wait_healthy(120)
        # With randint, the clock would decide how much is drawn, and so which faults follow.
        moments = [int(self.rng.uniform(self.began, now_ms())) for _ in range(50)]
        revisions, responses = sorted(self.model.writes)[-10000:], []

        def agree():
            responses.clear()
            for member in self.cluster.members:
                with member.client(wait_for_ready=True) as client:
                    try:
                        responses.append(self.model.check(member, client, moments, revisions))
                    except RpcError:
                        return False
            return all((r.times_ms, r.revisions) == (responses[0].times_ms, responses[0].revisions) for r in responses) and \
                all(made for revision, made in zip(revisions, responses[0].times_ms) if revision in self.remembered)
        with self.pause:
            until("the members agree, and know what they knew", agree, 30, 0.2)
        known = {revision: made for revision, made in zip(revisions, responses[0].times_ms) if made}
        for member in self.cluster.members:  # A follower compares its marks with the leader's only while there are writes.
            until(f"{member} has saved the last marks", lambda m=member: saved_revisions(m, known) == known.keys(),
                  pause_s=0.1, despite=FileNotFoundError)
        self.resolved += [revision != 0 for revision in responses[0].revisions]
        self.remembered |= known
        return len(revisions)


@options(seeds=[1], long_seeds=range(1, 4), in_long={"faults": 12}, timeout_s=400)
def test_search(seed, faults=3):
    with Cluster(3, ["--snapshot-count=50", "--snapshot-catchup-entries=10"]) as cluster:
        search = Search(cluster.start(), seed)
        kinds = [search.crash, search.crash_all, search.kill_daemon, search.pause_daemons, search.move_leader,
                 search.lose_wal, search.corrupt_times, search.replace]
        search.writer.start()
        try:
            until("the first writes", lambda: len(search.model.writes) >= 10)
            for _ in range(faults):
                hold("the writer works between faults", search.rng.uniform(0.2, 1))
                fault = search.rng.choice(kinds)
                print(now_ms(), fault.__name__, flush=True)
                fault()
                search.check()
            search.await_times()
            count = search.check()
        finally:
            search.is_over.set()
            search.writer.join()
        known = len(search.remembered)
        resolved = f"{sum(search.resolved)} of {len(search.resolved)} moments have revisions"
        expect(resolved, any(search.resolved))
        return f"seed {seed}: {faults} faults, {known} of {count} writes have times, {resolved}"
