"""What a member uses: files, memory, descriptors and CPU time."""

import os

from etcd3.etcdrpc import rpc_pb2 as pb

from tests.lib.places import LOGS
from tests.lib.wire.protobuf import fields_of

MB = 1_000_000
SLACK_MB = 128
RECLAIM_S = 60


def keep_data_on_disk():
    """/tmp may be a tmpfs, which is small, and whose writes are not counted."""
    os.makedirs(os.environ.setdefault("CLUSTER_TEST_DIR", str(LOGS / "soak")), exist_ok=True)


def allowed_mb(in_use_mb):
    """The promise of docs/sizing.md."""
    return 2 * in_use_mb + SLACK_MB


def tree_mb(directory):
    total = 0
    for base, _, files in os.walk(directory):
        for name in files:
            try:
                total += os.stat(os.path.join(base, name)).st_size
            except FileNotFoundError:
                pass
    return total / MB


def wal_mb(member):
    return tree_mb(os.path.join(member.data_dir, "member/wal"))


def keyspace_mb(member):
    """Every member/db*, so that files which are being received or set aside count too."""
    directory = os.path.join(member.data_dir, "member")
    return sum(tree_mb(os.path.join(directory, name)) for name in os.listdir(directory) if name.startswith("db"))


def in_use_mb(client):
    """dbSizeInUse is newer than the Python client's StatusResponse."""
    status = client.channel.unary_unary("/etcdserverpb.Maintenance/Status")(b"", timeout=10)
    return fields_of(status).get(9, [0])[0] / MB


def compact(client, revision):
    client.kv.Compact(pb.CompactionRequest(revision=revision), timeout=30)


def proc_number(pid, file, name):
    """From a line such as "RssAnon:  123 kB"."""
    with open(f"/proc/{pid}/{file}", encoding="ascii") as f:
        return next((int(line.split()[1]) for line in f if line.startswith(name + ":")), 0)


def process_usage(member):
    """Of all its processes. CPU time includes the daemons that its supervisor has replaced."""
    usage = {"memory_mb": 0, "descriptors": 0, "cpu_s": 0}
    for process in member.processes():
        pid = process["pid"]
        # Mapped tables are left out: they are page cache.
        usage["memory_mb"] += proc_number(pid, "status", "RssAnon") * 1024 / MB
        usage["descriptors"] += len(os.listdir(f"/proc/{pid}/fd"))
        with open(f"/proc/{pid}/stat", encoding="ascii") as f:
            usage["cpu_s"] += sum(map(int, f.read().rpartition(")")[2].split()[11:15])) / os.sysconf("SC_CLK_TCK")
    return usage
