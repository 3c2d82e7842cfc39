"""Snapshots whose SHA-256 and structure are right, but whose contents are not."""

import hashlib
import os
import random
import subprocess
import threading
from concurrent.futures import ThreadPoolExecutor
from pathlib import Path

import grpc

from tests.cluster.shared.backups import PATIENT, backup, ctl, damage, must, numbers
from tests.cluster.shared.v2 import backup as v2_backup
from tests.lib import expect, options
from tests.lib.harness import Cluster, Target, pb


class Forger(grpc.GenericRpcHandler):
    """Passes requests on to a member, but serves `self.file` as its snapshot, and `self.hash` if that is set."""

    def __init__(self, client):
        self.client, self.file, self.meanwhile = client, b"", lambda: None
        self.hash = None
        self.server = grpc.server(ThreadPoolExecutor(2), handlers=[self])
        self.address = f"127.0.0.1:{self.server.add_insecure_port('127.0.0.1:0')}"
        self.server.start()

    def snapshot(self, request, context):
        self.meanwhile()
        yield pb.SnapshotResponse(blob=self.file).SerializeToString()

    def forward(self, method, request):
        if self.hash and method.endswith("/HashKV"):
            return self.hash.SerializeToString()
        return self.client.channel.unary_unary(method)(request, timeout=30)

    def service(self, details):
        def forward(request, context):
            try:
                return self.forward(details.method, request)
            except grpc.RpcError as e:
                return context.abort(e.code(), e.details())

        if details.method.endswith("/Snapshot"):
            return grpc.unary_stream_rpc_method_handler(self.snapshot)
        return grpc.unary_unary_rpc_method_handler(forward)


def download(c):
    return b"".join(r.blob for r in c.maintenance.Snapshot(pb.SnapshotRequest(), timeout=30))


def edited(file, old, new):
    expect(f"occurrences of {old}", file.count(old), 1)
    image = file[:-32].replace(old, new)
    return image + hashlib.sha256(image).digest()


def compact(c, revision):
    c.kv.Compact(pb.CompactionRequest(revision=revision, physical=True), timeout=30)


def test_backup_incomplete_snapshots(target):
    with Cluster(target, 1).start() as cluster, cluster.members[0].client() as c:
        os.chdir(cluster.dir)
        m, forger, program = cluster.members[0], Forger(c), target.program + "ctl"
        run = [program, f"--endpoints={forger.address}", *PATIENT, "snapshot", "backup", "saved", "--keep=1", "--min-free-mib=1"]
        c.put("cold1", "one")
        compact(c, c.put("cold2", "two").header.revision)
        c.put("hot", "first")
        stale = download(c)
        c.put("hot", "second")
        forger.file = good = download(c)
        must(0, "verified", *run)
        broken_chain = edited(good, b"\x20\x02\x2a\x06second", b"\x20\x03\x2a\x06second")
        lost_key = edited(good, b"cold1", b"cold2")
        for forger.file, text in ((broken_chain, "does not follow"), (lost_key, "has 2 keys at revision 5"),
                                  (edited(good, b"first", b"wrong"), "hash at revision 5 differs"),
                                  (stale, "ends at revision 4")):
            must(5, text, *run)
        forger.file, forger.meanwhile = lost_key, lambda: compact(c, c.put("hot", "later").header.revision)
        must(5, "lacks a version", *run)
        expect("the backups after failed runs", numbers(), [1])
        forger.file = download(c)
        expect("it is verified", "verified" in must(0, "was compacted during the backup", *run))

        Path("saved/conclave-000003-20260101T000000Z.db").write_bytes(broken_chain)
        backup(m, "--keep=2", says="does not follow")
        expect("two good backups around an incomplete one", numbers(), [2, 3, 4])
        Path("bad.db").write_bytes(broken_chain)
        must(1, 'key "hot" at revision 5', program, "snapshot", "status", "bad.db")
        must(1, "--skip-hash-check", program, "snapshot", "restore", "bad.db")
        must(0, "Warning: the history is incomplete", program, "snapshot", "restore", "bad.db", "--skip-hash-check")
    return "none is verified, and none displaces a good backup"


def test_backup_warns_of_a_hash_from_before_the_compaction(target):
    with Cluster(target, 1).start() as cluster, cluster.members[0].client() as c:
        forger = Forger(c)
        c.put("key", "first")
        revision = c.put("key", "second").header.revision
        forger.hash = c.maintenance.HashKV(pb.HashKVRequest(revision=revision), timeout=30)
        compact(c, revision)
        forger.file = download(c)
        must(0, "has not applied the last compaction", target.program + "ctl", f"--endpoints={forger.address}", *PATIENT,
             "snapshot", "backup", cluster.dir + "/saved", "--min-free-mib=1")


class SlowLink(Forger):
    """Passes the member's own snapshot on, but its end only after the hash, and after `self.meanwhile`."""

    def __init__(self, client):
        self.hashed = threading.Event()
        super().__init__(client)

    def snapshot(self, request, context):
        first, *rest = self.client.channel.unary_stream("/etcdserverpb.Maintenance/Snapshot")(request, timeout=30)
        yield first
        self.hashed.wait(20)
        self.meanwhile()
        yield from rest

    def forward(self, method, request):
        response = super().forward(method, request)
        if method.endswith("/HashKV"):
            self.hashed.set()
        return response


@options(not_on_etcd="etcd does not announce a snapshot's revision")
def test_backup_is_compared_although_a_compaction_overtakes_its_download(target):
    with Cluster(target, 1).start() as cluster, cluster.members[0].client() as c:
        link = SlowLink(c)
        run = [target.program + "ctl", f"--endpoints={link.address}", *PATIENT, "snapshot", "backup", cluster.dir + "/saved",
               "--min-free-mib=1"]
        c.put("key", "first")
        link.meanwhile = lambda: compact(c, c.put("key", "later").header.revision)
        done = subprocess.run(run, capture_output=True, text=True, timeout=120, check=False)
        expect("its status and warnings", (done.returncode, done.stderr), (0, ""))
        link.hashed.clear()
        link.hash = pb.HashKVResponse(hash=1, compact_revision=3)
        must(5, "hash at revision 3 differs", *run)
        first = next(c.maintenance.Snapshot(pb.SnapshotRequest(), timeout=30))
        expect("another client gets a header, unlike from etcd", first.HasField("header"), False)


class Election(Forger):
    """Announces the file's revision, and fails the first count once the file has been sent."""

    def __init__(self, client):
        self.revision, self.sent, self.counts = 0, threading.Event(), 0
        super().__init__(client)

    def snapshot(self, request, context):
        context.add_callback(self.sent.set)
        yield pb.SnapshotResponse(header=pb.ResponseHeader(revision=self.revision), blob=self.file).SerializeToString()

    def forward(self, method, request):
        if method.endswith("/Range") and pb.RangeRequest.FromString(request).count_only:
            self.counts += 1
            if self.counts == 1:
                self.sent.wait(20)
                raise TimeoutError
        return super().forward(method, request)


def test_backup_repeats_a_count_that_fails_beside_its_download(target):
    with Cluster(target, 1).start() as cluster, cluster.members[0].client() as c:
        server = Election(c)
        server.revision = c.put("key", "value").header.revision
        server.file = download(c)
        must(0, "verified", target.program + "ctl", f"--endpoints={server.address}", *PATIENT, "snapshot", "backup",
             cluster.dir + "/saved", "--min-free-mib=1")
        expect("the counts", server.counts, 2)


def churn(member, stop):
    rng = random.Random(1)
    with member.client() as c:
        while not stop.is_set():
            keys = [b"k%d" % k for k in rng.sample(range(60), 3)]
            ops = [pb.RequestOp(request_put=pb.PutRequest(key=k, value=rng.randbytes(300))) for k in keys[:2]]
            ops.append(pb.RequestOp(request_delete_range=pb.DeleteRangeRequest(key=keys[2])))
            revision = c.kv.Txn(pb.TxnRequest(success=ops), timeout=30).header.revision
            if revision % 20 == 0:
                c.kv.Compact(pb.CompactionRequest(revision=revision - rng.choice([0, 1, 15])), timeout=30)


def back_up_under_load(target, cluster, runs):
    stop = threading.Event()
    with ThreadPoolExecutor(1) as pool:
        writer = pool.submit(churn, cluster.members[0], stop)
        try:
            for _ in range(runs):
                must(0, "verified", target.program + "ctl", *ctl(cluster.members[-1])[1:], "snapshot", "backup",
                     cluster.dir + "/saved", "--keep=1", "--min-free-mib=1")
        finally:
            stop.set()
        writer.result()


def test_backup_under_load(target, runs=8):
    with Cluster(target, 3).start() as cluster:
        cluster.start_proxies()
        back_up_under_load(target, cluster, runs)
    with Cluster(Target("etcd"), 1).start() as cluster:
        back_up_under_load(target, cluster, runs)
    return "writes and compactions fail no good backup, through a proxy or of etcd"


def test_backup_through_a_namespace(target):
    etcd = Target("etcd")
    with Cluster(etcd, 1).start() as cluster, Cluster(etcd, 1) as proxies:
        m, proxy = cluster.members[0], proxies.members[0]
        with m.client() as c:
            c.put("app/key", "value")
            c.put("other", "value")
        proxy.args = lambda: [etcd.program, "grpc-proxy", "start", "--namespace=app/", f"--endpoints={m.address}",
                              f"--listen-addr={proxy.address}"]
        proxies.start()
        must(0, "only the hash was compared", target.program + "ctl", *ctl(proxy)[1:], "snapshot", "backup",
             cluster.dir + "/saved", "--min-free-mib=1")
    return "the snapshot has more keys than the proxy shows"


def test_backup_v2_command_misses_no_key(target):
    """LevelDB drops a corrupt block of its log. Below the compact revision only the checkpoint shows the gap."""
    with Cluster(target, 1).start() as cluster:
        m = cluster.members[0]
        with m.client() as c:
            for i in range(100):
                revision = c.put(f"key{i:03}", os.urandom(2000)).header.revision
            compact(c, revision)
        m.stop()
        expect("the status for an intact member", v2_backup(m, cluster.dir + "/good", "--with-v3").returncode, 0)
        damage(max(Path(m.data_dir, "member/db").glob("*.l[od][gb]"), key=lambda p: p.stat().st_size))
        result = v2_backup(m, cluster.dir + "/bad", "--with-v3")
        expect(str(result.stderr), (result.returncode, os.path.exists(cluster.dir + "/bad")), (1, False))
    return result.stderr.strip()


def test_takeover_incomplete_history(target):
    """etcd starts on such a database, so the migration must too."""
    with Cluster(Target("etcd"), 1).start() as cluster:
        os.chdir(cluster.dir)
        m = cluster.members[0]
        with m.client() as c:
            c.put("hot", "first", timeout=30)
            revision = c.put("hot", "second", timeout=30).header.revision
        m.stop()
        db = Path(m.data_dir, "member/snap/db")
        db.write_bytes(db.read_bytes().replace(b"\x20\x02\x2a\x06second", b"\x20\x03\x2a\x06second"))
        cluster.target = target
        m.start()
        m.wait_log(" W | conclave: etcd's history is incomplete")
        must(5, "does not follow", *ctl(m), "snapshot", "backup", "saved", "--min-free-mib=1")
        with m.client() as c:
            expect("the value", c.get("hot", timeout=30)[0].value, b"second")
            compact(c, revision)
        backup(m, says="verified")
    return "accepted with a warning, and a compaction makes backups pass"
