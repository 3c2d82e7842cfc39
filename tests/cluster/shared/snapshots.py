"""Fills a cluster, saves and restores snapshots, and compares the results."""

import hashlib
import json
import os
import re
import subprocess

from tests.lib import Client, Cluster, Failure, Target, until
from tests.lib.wire.protobuf import msg

ROOT = "root:secret"


def ctl(member, *args, user=None, timeout=30):
    """Debian's etcdctl; its standard output, or Failure."""
    command = ["etcdctl", "--endpoints", member.address]
    if user:
        command += ["--user", user]
    return run(command + list(args), timeout)


def run(command, timeout=60):
    env = {k: v for k, v in os.environ.items() if not k.startswith("ETCD")}
    env["ETCDCTL_API"] = "3"
    r = subprocess.run(command, env=env, stdin=subprocess.DEVNULL, capture_output=True,
                       timeout=timeout, text=True, check=False)
    if r.returncode != 0:
        raise Failure(f"{' '.join(command)}: status {r.returncode}: {r.stdout}{r.stderr}")
    return r.stdout


def save(member, path, user=None):
    if len(member.cluster.members) > 1:  # Unlike settle(), a linearizable read can log in.
        ctl(member, "--command-timeout=25s", "get", "no such key", user=user)
    ctl(member, "snapshot", "save", path, user=user)
    status = run(["etcdctl", "snapshot", "status", path, "-w", "json"])
    ours = os.path.join(os.environ.get("CONCLAVE_PREFIX", ""), "bin/conclavectl")
    if os.access(ours, os.X_OK):
        for form in ("json", "simple", "table", "fields"):
            a = run(["etcdctl", "snapshot", "status", path, "-w", form])
            b = run([ours, "snapshot", "status", path, "-w", form])
            if a != b:
                raise Failure(f"snapshot status of {path} as {form}: {a!r} != {b!r}")
    return json.loads(status)


def file_with_orphans(path: str, missing: list[int]) -> None:
    """A snapshot of etcd in which the key orphanID names each of these leases, which it lacks."""
    with Cluster(1, target=Target("etcd")).start() as etcd, etcd.client() as client:
        for lease in missing:
            client.call("Lease/LeaseGrant", msg((1, 600), (2, lease - 1)))
            client.put(f"orphan{lease}", "v", lease - 1)
        ctl(etcd.members[0], "snapshot", "save", path)
    with open(path, "r+b") as f:
        data = f.read()[:-hashlib.sha256().digest_size]
        for lease in missing:
            data = data.replace(msg((6, lease - 1)), msg((6, lease)))  # KeyValue.lease
        f.seek(0)
        f.write(data + hashlib.sha256(data).digest())


def restore_args(member, path):
    c = member.cluster
    return [path, "--name", member.name, "--data-dir", member.data_dir,
            "--initial-cluster", ",".join(f"{m.name}={m.peer_url}" for m in c.members),
            "--initial-cluster-token", os.path.basename(c.dir),
            "--initial-advertise-peer-urls", member.peer_url]


def restore(cluster, path, *more):
    """Each member's directory, from the same file."""
    for m in cluster.members:
        if cluster.target.is_etcd:
            command = ["etcdctl", "snapshot", "restore"]
        else:
            prefix = os.path.dirname(os.path.dirname(cluster.target.program))
            command = [os.path.join(prefix, "bin/conclavectl"), "snapshot", "restore"]
        run(command + restore_args(m, path) + list(more))


def started(cluster, user):
    """Starts it and waits until each member answers what needs the others."""
    for m in cluster.members:
        m.launch()

    def answers(m):
        try:
            ctl(m, "get", "no such key", user=user, timeout=20)
        except (Failure, subprocess.TimeoutExpired):
            return False
        return True
    for m in cluster.members:
        until(f"{m.name} serves", lambda m=m: answers(m), 60)
    return cluster


def answer(member, *args, user=None):
    """A JSON answer without what differs between clusters."""
    reply = json.loads(ctl(member, *args, "-w", "json", user=user))
    revision = reply.get("header", {}).pop("revision", None)
    reply.pop("header", None)
    return reply, revision


def hash_kv(member, revision, user):
    """[hash, compact revision] of all history up to the revision."""
    reply = json.loads(ctl(member, "endpoint", "hashkv", "--rev", str(revision), "-w", "json",
                           user=user))[0]["HashKV"]
    return reply["hash"], reply.get("compact_revision")


def compacted(member, revision, user):
    """What is said to who asks for history that is not there any more."""
    said = []
    for command in (["get", "k1"], ["endpoint", "hashkv"], ["watch", "k1"]):
        try:
            ctl(member, *command, "--rev", str(revision), user=user)
        except Failure as e:
            said.append(re.findall(r"etcdserver: mvcc: [a-z ]+|canceled by the server", str(e)))
        else:
            raise Failure(f"{member.name}: {command[0]} at {revision}, which is compacted, is answered")
    try:
        ctl(member, "compact", str(revision), user=user)
    except Failure as e:
        return said + [re.findall(r"etcdserver: mvcc: [a-z ]+", str(e))]
    raise Failure(f"{member.name}: compacted twice at {revision}")


def everything(member, revisions, user=None):
    """What a member says, as text that can be compared."""
    out = {}
    for revision in revisions:
        reply, _ = answer(member, "get", "", "--prefix", "--rev", str(revision), user=user)
        out[f"keys at {revision}"] = reply
        out[f"hash at {revision}"] = hash_kv(member, revision, user)
    out["compacted"] = compacted(member, revisions[0] - 2, user)
    out["leases"] = sorted(str(l) for l in answer(member, "lease", "list", user=user)[0]
                           .get("leases", []))
    for lease in out["leases"]:
        identity = json.loads(lease.replace("'", '"'))["id"]
        reply = json.loads(ctl(member, "lease", "timetolive", "--keys", f"{identity:x}", "-w",
                               "json", user=user))
        out[f"lease {identity:x}"] = (reply["granted-ttl"], sorted(reply.get("keys") or []))
    for kind in ("user", "role"):
        names = ctl(member, kind, "list", user=user).split()
        out[kind] = sorted(names)
        for name in names:
            out[f"{kind} {name}"] = answer(member, kind, "get", name, user=user)[0]
    return out


def must_equal(what, a, b):
    for key in sorted(set(a) | set(b)):
        if a.get(key) != b.get(key):
            raise Failure(f"{what}: {key}: {str(a.get(key))[:600]} != {str(b.get(key))[:600]}")


def fill(member, first=0):
    """Keys, deletions, versions, txn-like ranges, leases. The revisions to look at."""
    with Client([member.address]) as client:
        for i in range(first, first + 40):
            client.put(f"k{i}", f"value {i} " + "x" * (i * 37))
        for i in range(first, first + 40, 3):
            client.put(f"k{i}", f"again {i}")
        client.put("big", "B" * 100000)
    ctl(member, "del", f"k{first + 5}")
    ctl(member, "del", f"k{first + 7}", f"k{first + 9}")
    ctl(member, "put", f"k{first + 5}", "reborn")
    for ttl in ("3600", "7200"):
        lease = ctl(member, "lease", "grant", ttl).split()[1]
        ctl(member, "put", "--lease", lease, f"leased/{ttl}", "1")
        ctl(member, "put", "--lease", lease, f"leased/{ttl}/too", "2")
    _, now = answer(member, "get", "no such key")
    ctl(member, "compact", str(now - 20))
    ctl(member, "put", "after", "compaction")
    ctl(member, "del", "after")
    return [now - 19, now - 7, now + 2]


def protect(member):
    ctl(member, "role", "add", "reader")
    ctl(member, "role", "grant-permission", "reader", "read", "k", "--prefix")
    ctl(member, "role", "grant-permission", "reader", "readwrite", "own")
    ctl(member, "user", "add", "alice:wonder")
    ctl(member, "user", "grant-role", "alice", "reader")
    ctl(member, "role", "add", "root")
    ctl(member, "user", "add", ROOT)
    ctl(member, "user", "grant-role", "root", "root")
    ctl(member, "auth", "enable")


def rights_hold(member):
    """A password made by the other kind of cluster is good, and so are the limits."""
    if "value 1 " not in ctl(member, "get", "k1", user="alice:wonder"):
        raise Failure(f"{member.name}: alice does not see k1")
    for args, user in ((("put", "k1", "x"), "alice:wonder"), (("get", "k1"), "alice:wrong"),
                       (("get", "big"), "alice:wonder"), (("get", "k1"), None)):
        try:
            ctl(member, *args, user=user)
        except Failure:
            continue
        raise Failure(f"{member.name}: {args} as {user} was allowed")
