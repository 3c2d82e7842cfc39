"""Corrupts a member's files, hangs its syncs or raises an alarm, and observes the repair."""

import glob
import hashlib
import os

from etcd3.etcdrpc import rpc_pb2 as pb

from tests.lib import Failure, until
from tests.lib.tracing import injecting

VALUE_BYTES, KEYS = 50000, 150  # several tables


def put_keys(member):
    with member.client() as c:
        for i in range(KEYS):
            c.put(f"key{i:03}", os.urandom(VALUE_BYTES), timeout=30)


def damage(member):
    """Eight bytes in the middle of the first table."""
    tables = sorted(glob.glob(os.path.join(member.data_dir, "member", "db", "*.ldb")))
    if not tables:
        raise Failure(f"{member.name} has no tables yet")
    with open(tables[0], "r+b") as f:
        at = os.path.getsize(tables[0]) // 2
        f.seek(at)
        old = f.read(8)
        f.seek(at)
        f.write(bytes(b ^ 0x55 for b in old))


def flip(path):
    """A byte in the first half of what was written."""
    with open(path, "r+b") as f:
        at = len(f.read().rstrip(b"\0")) // 3
        f.seek(at)
        old = f.read(1)
        f.seek(at)
        f.write(bytes([old[0] ^ 0x55]))


def raise_alarm(member):
    with member.client() as c:
        c.maintenance.Alarm(pb.AlarmRequest(action=pb.AlarmRequest.ACTIVATE, alarm=pb.NOSPACE,
                                            memberID=c.status(30).header.member_id), timeout=30)


def hanging_syncs(pid):
    return injecting("pwritev2,fdatasync,fsync", "delay_enter=600s", [pid], "-f")


def digests(directory):
    found = {}
    for name in glob.glob(directory + "/*"):
        if os.path.isfile(name) and os.path.basename(name) not in ("CORRUPT", "LOG", "LOG.old"):
            with open(name, "rb") as f:
                found[os.path.basename(name)] = hashlib.sha256(f.read()).hexdigest()
    return found


def conclavectl(member):
    return os.path.join(os.path.dirname(member.cluster.target.program), "conclavectl")


def exits(member, *words):
    seen = member.log_mark()
    member.launch()
    until(f"{member.name} exits", lambda: member.proc.poll() is not None)
    said = member.log(seen)
    if member.proc.returncode != 1 or not all(word in said for word in words):
        raise Failure(f"status {member.proc.returncode}: {said}")
    return said


def segments(member):
    return sorted(glob.glob(os.path.join(member.data_dir, "member/wal/*.wal")))
