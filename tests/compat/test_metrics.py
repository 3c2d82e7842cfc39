"""Compares the names, types and labels of /metrics with etcd's, under the same load.

Three members of each server see the same calls. Every family that etcd has must be here, with its type and its
labels; counters of calls must count alike. ABSENT lists the exceptions. The references are
Debian's etcd and a recording of 3.5.
"""

import re
import threading
import urllib.error
import urllib.request

from etcd3.etcdrpc import rpc_pb2 as pb
from etcd3.etcdrpc import rpc_pb2_grpc as stubs

from tests.compat.comparison import etcd_target, expect_recorded, program_of_35, recording, verdict
from tests.lib import Failure, harness, options, until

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
    with urllib.request.urlopen(member.client_url + "/metrics", timeout=30) as r:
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
            pb.RequestOp(request_range=pb.RangeRequest(key=b"a"))]), timeout=30)
        c.kv.DeleteRange(pb.DeleteRangeRequest(key=b"key19"), timeout=30)
        lease = stubs.LeaseStub(c.channel)
        for i in (1, 2):
            lease.LeaseGrant(pb.LeaseGrantRequest(TTL=100, ID=i), timeout=30)
        lease.LeaseRevoke(pb.LeaseRevokeRequest(ID=1), timeout=30)
        next(iter(lease.LeaseKeepAlive(iter([pb.LeaseKeepAliveRequest(ID=2)]), timeout=30)))
        c.kv.Compact(pb.CompactionRequest(revision=23, physical=True), timeout=30)
        c.maintenance.Defragment(pb.DefragmentRequest(), timeout=30)
        c.maintenance.Hash(pb.HashRequest(), timeout=30)
        c.maintenance.HashKV(pb.HashKVRequest(), timeout=30)
        for _ in c.maintenance.Snapshot(pb.SnapshotRequest(), timeout=30):
            pass
    for path in ("health", "livez", "readyz"):
        try:
            urllib.request.urlopen(f"{leader.client_url}/{path}", timeout=30).close()
        except urllib.error.HTTPError:
            pass  # etcd 3.4 has not all of them
    return leader


def watch(client):
    """An open watcher that has seen an event."""
    requests = iter([pb.WatchRequest(create_request=pb.WatchCreateRequest(key=b"a", start_revision=24))])
    blocked = threading.Event()

    def sent():
        yield from requests
        blocked.wait()

    answers = stubs.WatchStub(client.channel).Watch(sent(), timeout=120)
    while not next(answers).events:
        pass
    return answers, blocked


def collect(target, flags=(), judge=lambda *families: families):
    """Returns what `judge` makes of the families of all members, and of those of the leader alone, which saw the calls.
    A count may trail its call, so the pages are read until it raises no Failure."""
    def look():
        everywhere, there = Families(), Families().read(scrape(leader))
        for m in cluster.members:
            everywhere.read(scrape(m))
        return judge(everywhere, there)

    with harness.Cluster(target, 3, flags).start() as cluster:
        leader = load(cluster)
        with leader.client() as c:
            answers, blocked = watch(c)
            cluster.settle()
            result = until("the metrics are as expected", look, despite=Failure)
            answers.cancel()
            blocked.set()
        cluster.stop()
    return result


def families_of_etcd(program):
    """One line for each family: its name, its type, each set of labels, and the leader's values if they are compared."""
    everywhere, leader = collect(etcd_target(program), ["--metrics=extensive", "--logger=zap"])
    lines = []
    for name, kind in sorted(everywhere.types.items()):
        if not any(re.fullmatch(pattern, name) for pattern in ABSENT):
            values = ["=", *map(str, leader.samples[name])] if name in COUNTED else []
            lines.append(" ".join([name, kind, *label_sets(everywhere, name), *values]) + "\n")
    return "".join(lines)


def label_sets(families, name):
    return sorted("{" + ",".join(sorted(names)) + "}" for names in families.labels.get(name, ()))


def difference(line, ours, our_leader):
    description, _, values = line.partition(" = ")
    name, kind, *labels = description.split()
    if name not in ours.types:
        return "is missing"
    if ours.types[name] != kind:
        return f"is a {ours.types[name]}"
    if set(labels) - set(label_sets(ours, name)):
        return f"has the labels {' '.join(label_sets(ours, name))}"
    if values and [float(value) for value in values.split()] != our_leader.samples[name]:
        return f"is {our_leader.samples[name]}"
    return None


def test_metrics(target, etcd=("",), show=False):
    """`etcd` lists the programs to compare with instead of Debian's. `show` prints the leader's values."""
    references = {program or "Debian's etcd": families_of_etcd(program) for program in etcd} | {"3.5": recording("metrics")}
    lines = [(source, line) for source, text in references.items() for line in text.splitlines()]

    def judge(ours, our_leader):
        for source, line in lines if show else ():
            name = line.split()[0]
            print(f"{source}: {line}; here {our_leader.samples.get(name, our_leader.samples.get(f'{name}_count', []))[:4]}")
        return verdict(len(lines), "families", [f"{source}: {line}: here it {found}" for source, line in lines
                                                if (found := difference(line, ours, our_leader))])
    return collect(target, ["--metrics=extensive"], judge)


@options(name="etcd35/recording-metrics", needs=[])
def test_recorded_metrics(record=False):
    expect_recorded("metrics", families_of_etcd(program_of_35("etcd")), record)
