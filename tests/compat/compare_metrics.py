#!/usr/bin/python3
"""Compares the names, types and labels of /metrics with etcd's, under the same load.

    CONCLAVE_PREFIX=/tmp/c tests/compat/compare_metrics.py [--show] [--etcd PATH ...]

Three members of each server see the same calls. Every family that etcd has must be here, with its type and its
labels; counters of calls must count alike. What differs for a reason stands in ABSENT and DIFFERENT. --show
prints both values of each family that is compared. The last line says "N passed, N failed".
"""

import argparse
import re
import subprocess
import sys
import urllib.error
import urllib.request

from etcd3.etcdrpc import rpc_pb2 as pb
from etcd3.etcdrpc import rpc_pb2_grpc as stubs

from tests.compat import compare_ctl
from tests.lib import harness, outcomes, until


# families of etcd that a server in C without its parts cannot have, and why
ABSENT = {
    r"go_.*": "Go's runtime",
    r"etcd_server_go_version": "Go's runtime",
}
# counters that must be equal after the same calls to fresh members
COUNTED = [
    "etcd_mvcc_put_total", "etcd_mvcc_delete_total", "etcd_mvcc_txn_total",
    "etcd_debugging_lease_granted_total", "etcd_debugging_lease_revoked_total",
    "etcd_debugging_mvcc_keys_total", "etcd_debugging_mvcc_watcher_total",
    "etcd_debugging_mvcc_watch_stream_total", "etcd_debugging_mvcc_current_revision",
    "etcd_debugging_mvcc_compact_revision", "etcd_debugging_mvcc_db_compaction_keys_total",
]
SAMPLE = re.compile(r'^([a-zA-Z_:][\w:]*)(?:\{(.*)\})? (\S+)$')
LABEL = re.compile(r'(\w+)="((?:[^"\\]|\\.)*)"')
PARTS = re.compile(r"_(bucket|sum|count)$")


class Families:
    """What members say: types by family, and samples by name."""

    def __init__(self):
        self.types, self.labels, self.samples = {}, {}, {}

    def read(self, text):
        for line in text.splitlines():
            if line.startswith("# TYPE "):
                _, _, name, kind = line.split()
                self.types[name] = kind
            elif line and line[0] != "#":
                name, labels, value = SAMPLE.match(line).groups()
                family = name if name in self.types else PARTS.sub("", name)
                names = frozenset(k for k, _ in LABEL.findall(labels or "")) - {"le", "quantile"}
                self.labels.setdefault(family, set()).add(names)
                self.samples.setdefault(name, []).append(float(value))
        return self


def scrape(member):
    with urllib.request.urlopen(member.client_url + "/metrics", timeout=10) as r:
        return r.read().decode()


def load(cluster):
    """One of each call that counts somewhere. Leaves a watcher and a lease open until the scrape."""
    leader = until("a leader", lambda: next(
        (m for m in cluster.members if (s := m.status()) and s.leader == s.header.member_id), None))
    with leader.client() as c:
        for i in range(20):
            c.put(f"key{i:02}", "x" * 100)
        for i in range(3):
            c.put("key05", f"overwritten {i}")
        c.get("key00")
        c.get("key00", serializable=True)
        c.kv.Txn(pb.TxnRequest(success=[
            pb.RequestOp(request_put=pb.PutRequest(key=b"a", value=b"b")),
            pb.RequestOp(request_range=pb.RangeRequest(key=b"a"))]), timeout=5)
        c.kv.DeleteRange(pb.DeleteRangeRequest(key=b"key19"), timeout=5)
        lease = stubs.LeaseStub(c.channel)
        for i in (1, 2):
            lease.LeaseGrant(pb.LeaseGrantRequest(TTL=100, ID=i), timeout=5)
        lease.LeaseRevoke(pb.LeaseRevokeRequest(ID=1), timeout=5)
        next(iter(lease.LeaseKeepAlive(iter([pb.LeaseKeepAliveRequest(ID=2)]), timeout=5)))
        c.kv.Compact(pb.CompactionRequest(revision=23, physical=True), timeout=10)
        c.maintenance.Defragment(pb.DefragmentRequest(), timeout=10)
        c.maintenance.Hash(pb.HashRequest(), timeout=5)
        c.maintenance.HashKV(pb.HashKVRequest(), timeout=5)
        for _ in c.maintenance.Snapshot(pb.SnapshotRequest(), timeout=10):
            pass
    for path in ("health", "livez", "readyz"):
        try:
            urllib.request.urlopen(f"{leader.client_url}/{path}", timeout=5).close()
        except urllib.error.HTTPError:
            pass  # etcd 3.4 has not all of them
    return leader


def watch(client):
    """An open watcher that has seen an event."""
    requests = iter([pb.WatchRequest(create_request=pb.WatchCreateRequest(key=b"a", start_revision=24))])
    blocked = harness.threading.Event()

    def sent():
        yield from requests
        blocked.wait()

    answers = stubs.WatchStub(client.channel).Watch(sent())
    while not next(answers).events:
        pass
    return answers, blocked


def collect(target, flags=()):
    """Families of all members, and those of the leader alone, which saw the calls."""
    with harness.Cluster(target, 3, flags).start() as cluster:
        leader = load(cluster)
        with leader.client() as c:
            answers, blocked = watch(c)
            everywhere, there = Families(), Families().read(scrape(leader))
            for m in cluster.members:
                everywhere.read(scrape(m))
            answers.cancel()
            blocked.set()
        cluster.stop()
    return everywhere, there


def reference(program):
    version = subprocess.run([program, "--version"], capture_output=True, text=True, check=True).stdout.split()[2]
    target = harness.Target("etcd")
    target.program = program
    return version, collect(target, ["--metrics=extensive", "--logger=zap"])


def compare(version, theirs, ours, show):
    passed, failed = 0, 0
    (theirs, their_leader), (ours, our_leader) = theirs, ours
    for name, kind in sorted(theirs.types.items()):
        if any(re.fullmatch(pattern, name) for pattern in ABSENT):
            continue
        fault = None
        if name not in ours.types:
            fault = "is missing"
        elif ours.types[name] != kind:
            fault = f"is a {ours.types[name]}, not a {kind}"
        elif missing := theirs.labels.get(name, set()) - ours.labels.get(name, set()):
            fault = f"has labels {[sorted(x) for x in ours.labels.get(name, [])]}, not {[sorted(x) for x in missing]}"
        elif name in COUNTED and their_leader.samples[name] != our_leader.samples[name]:
            fault = f"is {our_leader.samples[name]}, not {their_leader.samples[name]}"
        passed, failed = passed + (fault is None), failed + (fault is not None)
        if fault:
            print(f"{version}: {name} ({kind}) {fault}")
        if show:
            key = name if name in their_leader.samples else name + "_count"
            print(f"  {name}: {their_leader.samples.get(key, [])[:4]} here {our_leader.samples.get(key, [])[:4]}")
    return passed, failed


def main():
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter)
    parser.add_argument("--show", action="store_true")
    parser.add_argument("--etcd", nargs="*", help="(default: Debian's, and 3.5 where it can be had)")
    args = parser.parse_args()
    ours = collect(harness.Target.from_environment(), ["--metrics=extensive"])
    total = [0, 0]
    programs = args.etcd or sorted({"/usr/bin/etcd", compare_ctl.find_reference()[0]})
    skipped = [] if args.etcd or len(programs) > 1 else [outcomes.skip("the metrics of 3.5", "etcd 3.5 is not available")]
    for program in programs:
        total = [a + b for a, b in zip(total, compare(*reference(program), ours, args.show))]
    return outcomes.finish([True] * total[0] + [False] * total[1] + skipped)


if __name__ == "__main__":
    sys.exit(main())
