"""The quota, early compaction and slow readers: the promises of docs/sizing.md."""

import math
import os
import re
import socket
import threading
import time
import urllib.request
from concurrent.futures import ThreadPoolExecutor

import grpc

from tests.cluster.shared.appliance import Manager
from tests.cluster.shared.backups import ctl, must
from tests.lib import Failure, expect, hold, until
from tests.lib.harness import WITHOUT_RETRIES, Cluster, pb, stubs

MIB = 1 << 20
EARLY = "--quota-auto-compaction"
IN_USE = "etcd_mvcc_db_total_size_in_use_in_bytes"
NOSPACE, CORRUPT = 1, 2
ACTIVATE, DEACTIVATE = 1, 2


def quota(mib):
    return f"--quota-backend-bytes={mib * MIB}"


def alarms(c):
    return [a.alarm for a in c.maintenance.Alarm(pb.AlarmRequest(), timeout=30).alarms]


def set_alarm(c, action, alarm):
    c.maintenance.Alarm(pb.AlarmRequest(action=action, memberID=7, alarm=alarm), timeout=30)


def compact(c):
    revision = c.put("tick", "", timeout=30).header.revision
    c.kv.Compact(pb.CompactionRequest(revision=revision), timeout=30)


def fill_until_refused(c, value):
    for i in range(10000):
        try:
            c.put(f"live/{i:05}", value, timeout=30)
        except grpc.RpcError as e:
            expect("the refusal", e.code(), grpc.StatusCode.RESOURCE_EXHAUSTED)
            return i
    raise Failure("the quota refuses nothing")


def churn(member, mib, writers=8, size=100000):
    """Rewrites a few keys as fast as it can. Any refusal fails the test."""
    def write(number):
        with member.client() as c:
            for _ in range(mib * MIB // size // writers):
                c.put(f"hot/{number}", bytes(size), timeout=30)
    with ThreadPoolExecutor(writers) as pool:
        list(pool.map(write, range(writers)))


def test_quota_figures_and_notices(target):
    with Cluster(target, 1, [quota(8)]) as cluster:
        m = cluster.members[0]
        manager = Manager(m)
        manager.start()
        m.wait_healthy()
        with m.client() as c:
            churn(m, 4)
            m.expect_not_logged("of its quota")
            fill_until_refused(c, bytes(100000))
            m.expect_metric_at_most("etcd_debugging_mvcc_compact_revision", 0)
        manager.wait("STATUS", "alarm NOSPACE")
        m.wait_log_exactly("over 80% of its quota")
        m.stop()
        manager.start()  # LevelDB now turns its log into compressed tables
        manager.wait("STATUS", "alarm NOSPACE")
        m.wait_healthy()
        with m.client() as c:
            status = c.status()
            m.wait_metric(IN_USE, lambda size: status.dbSize >= size > 7.8 * MIB)
            m.wait_metric("conclave_stored_disk_bytes", lambda size: 2 * size < 7.8 * MIB)
            m.wait_metric("conclave_stored_history_bytes", lambda size: 3 * MIB < size < 4 * MIB)
            must(2, "of 8 MiB", *ctl(m), "doctor")
            c.kv.Compact(pb.CompactionRequest(revision=status.header.revision, physical=True), timeout=30)
            until("the log reports the end", lambda: "back below 70%" in m.log())
            set_alarm(c, ACTIVATE, CORRUPT)
            manager.wait("STATUS", "alarm CORRUPT, alarm NOSPACE")
            must(0, "", *ctl(m), "alarm", "disarm")
        until("the status line has no alarm", lambda: "alarm" not in manager.state["STATUS"])
    return "the figure is the one that the quota counts"


def test_quota_early_compaction(target):
    with Cluster(target, 3, [quota(8), EARLY]).start() as cluster:
        for _ in range(2):
            leader = cluster.wait_leader()
            churn(leader, 40)
            churn(cluster.pick("follower"), 40)
            leader.stop()
            leader.start()
            cluster.wait_healthy()
        for m in cluster.members:
            settled = m.wait_metric(IN_USE, lambda size: size <= 6 * MIB)
            expect("most of the history is kept", settled > 4.5 * MIB, True)
            m.expect_not_logged("raising the NOSPACE")
        cluster.check_equal()
    return "20 times the quota was written, and nothing was refused"


def test_quota_live_data_and_clearing(target):
    with Cluster(target, 3, [quota(8), "--bcrypt-cost=4"]) as cluster:
        # Only a follower has the setting, as during an upgrade.
        chosen, *others = cluster.members
        chosen.own_way = [*cluster.way(), EARLY]
        cluster.start()
        if cluster.wait_leader() is chosen:
            must(0, "", *ctl(chosen), "move-leader", f"{others[0].status().header.member_id:x}")
        with others[0].client() as c:
            count = fill_until_refused(c, bytes(100000))
            set_alarm(c, ACTIVATE, NOSPACE)  # of a member that is gone
            hold("longer than a follower waits before it clears an alarm", 2)
            chosen.expect_not_logged(re.compile("compacting|clearing"))
            expect("the alarms stay", len(alarms(c)) >= 2, True)
            c.kv.DeleteRange(pb.DeleteRangeRequest(key=b"live/", range_end=b"live/%05d" % (count // 8)), timeout=30)
        must(0, "", *ctl(chosen), "user", "add", "root:secret")
        must(0, "", *ctl(chosen), "auth", "enable")
        root = [*ctl(others[1]), "--user=root:secret"]
        until("all alarms are cleared", lambda: must(0, "", *root, "alarm", "list") == "", pause_s=0.2)
        must(0, "OK", *root, "put", "key", "value")
    return "a follower makes room and clears every member's alarm"


def test_quota_does_not_flap(target):
    with Cluster(target, 2, []) as cluster:
        large, small = cluster.members
        large.own_way, small.own_way = [*cluster.way(), quota(2), EARLY], [*cluster.way(), quota(1)]
        cluster.start()
        with large.client() as c:
            c.put("a", bytes(800000))
            expect("writes that can never fit", fill_until_refused(c, bytes(1400000)), 0)
            expect("alarms after an oversized write", alarms(c), [])
            began = time.monotonic()  # The first attempt may precede the response.
            c.put("b", bytes(400000))
        until("three attempts", lambda: large.log().count("clearing the NOSPACE") >= 3)
        expect("the attempts back off", time.monotonic() - began >= 3, True)
    return "neither an oversized write nor a smaller quota makes the alarm flap"


class Relay:
    """A connection to a member over which responses arrive at `rate` bytes per second; 0 pauses it."""

    def __init__(self, member, rate):
        self.rate, self.passed = rate, 0
        self.server = socket.socket()
        self.server.setsockopt(socket.SOL_SOCKET, socket.SO_RCVBUF, 65536)
        self.server.connect(("127.0.0.1", int(member.address.split(":")[1])))
        self.listener = socket.create_server(("127.0.0.1", 0))
        self.address = f"127.0.0.1:{self.listener.getsockname()[1]}"
        threading.Thread(target=self.run, daemon=True).start()

    def run(self):
        client = self.listener.accept()[0]
        threading.Thread(target=self.copy, args=(client, self.server, False), daemon=True).start()
        self.copy(self.server, client, True)

    def copy(self, source, sink, paced):
        try:
            while data := source.recv(65536):
                if paced and self.passed > 100000:
                    rate = until("the paused reader resumes", lambda: self.rate, math.inf, 0.1)
                    hold("the reader is slow", len(data) / rate)
                self.passed += len(data) if paced else 0
                sink.sendall(data)
            sink.shutdown(socket.SHUT_WR)
        except OSError:
            pass


class Reader:
    """Reads all keys, or a snapshot, through a relay."""

    def __init__(self, member, kind, rate):
        self.relay = Relay(member, rate)
        self.channel = grpc.insecure_channel(self.relay.address, options=WITHOUT_RETRIES)
        self.future = ThreadPoolExecutor(1).submit(getattr(self, kind))
        until("the response has begun", lambda: self.relay.passed > 100000)

    def range(self):
        return len(stubs.KVStub(self.channel).Range(pb.RangeRequest(key=b"big/", range_end=b"big0")).kvs)

    def snapshot(self):
        return sum(len(r.blob) for r in stubs.MaintenanceStub(self.channel).Snapshot(pb.SnapshotRequest()))

    def listing(self):
        with urllib.request.urlopen(f"http://{self.relay.address}/v2/keys/?recursive=true") as r:
            return len(r.read())

    def expect_canceled(self, text=""):
        self.relay.rate = 1 << 30
        error = self.future.exception(60)
        if not isinstance(error, grpc.RpcError) or error.code() != grpc.StatusCode.UNAVAILABLE or text not in error.details():
            raise Failure(f"the read ended with {error!r}")


def fill_big(c):
    for i in range(240):
        c.put(f"big/{i:03}", os.urandom(100000), timeout=30)


def test_quota_stalled_readers(target):
    with Cluster(target, 1, ["--read-stall-timeout=1s"]).start() as cluster:
        m = cluster.members[0]
        with m.client() as c:
            fill_big(c)
            for i in range(24):
                request = urllib.request.Request(f"{m.client_url}/v2/keys/k{i}", b"value=" + b"x" * 500000, method="PUT")
                urllib.request.urlopen(request, timeout=30).close()
            listing = Reader(m, "listing", 0)
            readers = [Reader(m, kind, rate) for kind in ("range", "snapshot") for rate in (0, 500000)]
            cluster.start_proxies()
            readers += [Reader(m, kind, 0) for kind in ("range", "snapshot")]
            compact(c)
            m.wait_metric("conclave_stored_slow_reads_canceled_total", 7)
        for reader in readers:
            reader.expect_canceled("too slow" if readers.index(reader) in (2, 3, 5) else "")
        listing.relay.rate = 1 << 30
        expect("the end of the listing", type(listing.future.exception(60)).__name__, "IncompleteRead")
        m.wait_metric("etcd_mvcc_db_open_read_transactions", 0)
    return "paused and trickling readers end with Unavailable, also through a proxy"


def test_quota_steady_readers(target):
    with Cluster(target, 1, ["--read-stall-timeout=3s"]).start() as cluster:
        m = cluster.members[0]
        with m.client() as c:
            fill_big(c)
            keys, snapshot = Reader(m, "range", 5 * MIB), Reader(m, "snapshot", 5 * MIB)
            c.kv.DeleteRange(pb.DeleteRangeRequest(key=b"big/", range_end=b"big0"), timeout=30)
            compact(c)
        expect("what was read", (keys.future.result(60), snapshot.future.result(60) > 24000000), (240, True))
    return "reads that outlast the timeout and a compaction are complete"


def test_quota_reader_cannot_cause_nospace(target):
    with Cluster(target, 1, [quota(40), "--read-stall-timeout=0"]).start() as cluster:
        m = cluster.members[0]
        with m.client() as c:
            fill_big(c)
            reader = Reader(m, "range", 0)
            for _ in range(8):
                churn(m, 5)
                compact(c)
            expect("alarms", alarms(c), [])
        reader.expect_canceled()
    return "writes wait for the reader's end instead of raising the alarm"
