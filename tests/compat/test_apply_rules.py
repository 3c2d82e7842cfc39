"""Requests that are proposed as other entries than their own: they work as in etcd, and no member diverges over them."""

import itertools
import json
import os
import pathlib
from collections.abc import Iterable

from etcd3.etcdrpc import auth_pb2

from tests.cluster.shared import snapshots
from tests.compat.restarts import expect_agreement, restart_as
from tests.lib import Client, Cluster, RpcError, Target, error_of, expect, expect_in, options, pb, until, wire
from tests.lib.cluster import Member
from tests.lib.wire.protobuf import fields_of, msg

DENIED = "etcdserver: permission denied"
RESERVED = 0xcd3e800000000000 - 2**64
# The first v2 TTL of a cluster has RESERVED + 4, and aliases begin at three quarters of the range.
LEASES = [RESERVED + 2**47 - 1, RESERVED + 4, RESERVED + 5, RESERVED + 3 * 2**45 + 1, RESERVED - 1, -2**63, -1, 2**63 - 1]


def grant(client: Client, lease: int, ttl: int = 600) -> int:
    return client.call("Lease/LeaseGrant", pb.LeaseGrantRequest(ID=lease, TTL=ttl), pb.LeaseGrantResponse).ID


def revoke(client: Client, lease: int) -> None:
    client.call("Lease/LeaseRevoke", pb.LeaseRevokeRequest(ID=lease))


def keys_of(client: Client, lease: int) -> list[bytes]:
    return list(client.call("Lease/LeaseTimeToLive", pb.LeaseTimeToLiveRequest(ID=lease, keys=True), pb.LeaseTimeToLiveResponse).keys)


def add_user(cluster: Cluster) -> None:
    """ann may read [b, f) and write [d, h)."""
    cluster.enable_auth()
    with cluster.client() as root:
        root.call("Auth/UserAdd", pb.AuthUserAddRequest(name="ann", password="pw"))
        root.call("Auth/RoleAdd", pb.AuthRoleAddRequest(name="r"))
        root.call("Auth/UserGrantRole", pb.AuthUserGrantRoleRequest(user="ann", role="r"))
        for kind, key, end in (0, b"b", b"f"), (1, b"d", b"h"):
            root.call("Auth/RoleGrantPermission", pb.AuthRoleGrantPermissionRequest(
                name="r", perm=auth_pb2.Permission(permType=kind, key=key, range_end=end)))
        for key in "abcdefgh":
            root.put(key, "v")


def with_empty_ranges(member: Member) -> dict[str, str]:
    """What ann gets for each request with an empty or inverted range."""
    results = {}
    with member.client(user=("ann", "pw")) as ann:
        for end, key in itertools.combinations_with_replacement([b"a", b"b", b"d", b"e", b"f", b"h"], 2):
            empty = {"key": key, "range_end": end}
            read, delete = pb.RangeRequest(**empty), pb.DeleteRangeRequest(**empty, prev_kv=key == end)
            put = pb.RequestOp(request_put=pb.PutRequest(key=b"e", value=key))
            for i, (method, request) in enumerate([
                    ("Range", read), ("DeleteRange", delete),
                    ("Txn", pb.TxnRequest(compare=[pb.Compare(version=0, **empty)], success=[put])),
                    ("Txn", pb.TxnRequest(success=[put, pb.RequestOp(request_range=read)])),
                    ("Txn", pb.TxnRequest(success=[pb.RequestOp(request_delete_range=delete), put]))]):
                try:
                    response = ann.call(f"KV/{method}", request, getattr(pb, f"{method}Response"))
                    response.header.cluster_id = response.header.member_id = response.header.raft_term = 0
                    results[f"{i} {empty}"] = str(response)
                except RpcError as e:
                    results[f"{i} {empty}"] = e.details()
    return results


@options(not_on_etcd="etcd is the other side")
def test_empty_ranges() -> None:
    """A member responds as etcd does, and gets the same keys when it replays its log."""
    with Cluster(1, ["--bcrypt-cost=4"], target=Target("etcd")).start() as etcd:
        add_user(etcd)
        wanted = with_empty_ranges(etcd.members[0])
    expect("etcd allows some and denies some", 0 < list(wanted.values()).count(DENIED) < len(wanted))
    with Cluster(2, ["--bcrypt-cost=4"]).start() as cluster:
        one = cluster.members[0]
        add_user(cluster)
        expect("differences from etcd", {k: (v, wanted[k]) for k, v in with_empty_ranges(one).items() if v != wanted[k]}, {})
        restart_as(one, cluster.target, crash=True)
        expect_agreement(cluster)


@options(not_on_etcd="etcd ignores the field")
def test_client_cannot_mark_a_txn_as_rewritten() -> None:
    """Its response would not say which branch was taken, and the audit log would name the other one."""
    put, read = msg((2, msg((1, "key")))), msg((1, msg((1, "key"))))
    with Cluster(1).start() as cluster, cluster.client() as client:
        for stands_for, op in itertools.product([1, 3], [put, read]):
            txn = msg((2, op), (18052, stands_for))
            for request in txn, msg((2, msg((4, txn)))), msg((3, msg((4, msg((2, msg((4, txn)))))))):
                expect_in("reserved for the server", error_of(client.call, "KV/Txn", request) or "no error")
        expect("the key", client.get("key")[0], None)


def fill_with_leases(cluster: Cluster) -> None:
    with cluster.client() as client:
        for lease in LEASES:
            expect("the granted ID", grant(client, lease), lease)
            client.put(f"key{lease}", "v", lease)


def expect_leases(cluster: Cluster, leases: Iterable[int] = tuple(LEASES)) -> None:
    for member in cluster.members:
        with member.client(wait_for_ready=True) as client:
            client.get("applied")
            listed = client.call("Lease/LeaseLeases", b"", pb.LeaseLeasesResponse).leases
            expect("the listed leases", sorted(lease.ID for lease in listed), sorted(leases))
            for lease in leases:
                expect("the key's lease", client.get(f"key{lease}")[0].lease, lease)
                expect("the lease's keys", keys_of(client, lease), [b"key%d" % lease])
                expect("the renewed TTL", client.keep_alive(lease), 600)


def set_v2_ttl(member: Member, value: str, ttl: int) -> None:
    expect("a v2 write", member.http(f"/v2/keys/queue?value={value}&ttl={ttl}", "")[0], 201)


@options(not_on_etcd="etcd is the other side")
def test_any_lease_id_travels_from_etcd_and_back() -> None:
    with Cluster(1, target=Target("etcd")).start() as first, Cluster(1) as ours, Cluster(1, target=Target("etcd")) as last:
        fill_with_leases(first)
        snapshots.ctl(first.members[0], "snapshot", "save", f"{first.dir}/file")
        snapshots.restore(ours, f"{first.dir}/file")
        expect_leases(ours.start())
        with ours.client() as client:
            lock = fields_of(client.call("/v3lockpb.Lock/Lock", msg((1, b"lock"), (2, LEASES[1] % 2**64))))[2][0]
            expect("the key of a lock", lock, b"lock/%x" % LEASES[1])
            client.call("/v3lockpb.Lock/Unlock", msg((1, lock)))
        snapshots.ctl(ours.members[0], "snapshot", "save", f"{ours.dir}/file")
        snapshots.restore(last, f"{ours.dir}/file")
        expect_leases(last.start())

        with first.client() as client:  # These are only in its log, if the crash is quick.
            revoke(client, LEASES[0])
            client.put(f"key{LEASES[0]}", "v", grant(client, LEASES[0]))
        restart_as(first.members[0], ours.target, crash=True)
        expect_leases(first)


@options(not_on_etcd="its v2 API has no leases")
def test_reserved_lease_ids_beside_v2_ttls() -> None:
    with Cluster(2).start() as cluster:
        one, two = cluster.members
        set_v2_ttl(two, "lasting", 600)
        fill_with_leases(cluster)
        set_v2_ttl(one, "brief", 1)
        until("the brief v2 key expires", lambda: "brief" not in one.http("/v2/keys/?recursive=true")[1])
        restart_as(two, cluster.target, crash=True)
        expect_leases(cluster)
        with cluster.client() as client:
            revoke(client, LEASES[1])
            client.put("expiring", "v", grant(client, LEASES[1], 1))
            until("the lease expires", lambda: client.get("expiring")[0] is None)
        expect_leases(cluster, set(LEASES) - {LEASES[1]})
        expect_in("lasting", two.http("/v2/keys/?recursive=true")[1])
        expect_agreement(cluster)


def start_with_orphans(cluster: Cluster, missing: list[int]) -> None:
    snapshots.file_with_orphans(os.path.join(cluster.dir, "file"), missing)
    snapshots.restore(cluster, os.path.join(cluster.dir, "file"))
    cluster.start()


@options(not_on_etcd="its members diverge")
def test_imported_key_with_a_missing_lease() -> None:
    """Its ID is granted, and a member restarts before the revocation."""
    missing = [0x1122334402, 0x1122334404]
    with Cluster(3) as cluster:
        start_with_orphans(cluster, missing)
        with cluster.members[0].client(wait_for_ready=True) as client:
            key = f"orphan{missing[0]}"
            expect("the lease that the key names", client.get(key)[0].lease, missing[0])
            grant(client, missing[0])
            expect("its lease after the grant", client.get(key)[0].lease, 0)
            restart_as(cluster.members[1], cluster.target)
            revoke(client, missing[0])
            expect("its value", client.get(key)[0].value, b"v")
            expect("a key whose ID nobody has granted", client.get(f"orphan{missing[1]}")[0].lease, missing[1])
        expect_agreement(cluster)


@options(not_on_etcd="it has no audit log")
def test_missing_lease_is_cleared_with_an_audit_line() -> None:
    lease = 0x1122334402
    key = f"orphan{lease}"
    with Cluster(2) as cluster:
        logs = [pathlib.Path(cluster.dir, f"{member.name}.audit") for member in cluster.members]
        for member, log in zip(cluster.members, logs):
            member.flags = [f"--audit-log={log}"]
        start_with_orphans(cluster, [lease])
        with cluster.members[0].client(wait_for_ready=True) as client:
            client.put("first")
            expect("the grant of too large a TTL fails", error_of(grant, client, lease, 2**62) is not None)
            expect("the lease after that", client.get(key)[0].lease, lease)
            grant(client, lease)
            revision = client.get(key)[0].mod_revision
            client.put("last")
        until("each member has a line", lambda: all("LeaseDetach" in log.read_text() for log in logs))
        found = json.loads(snapshots.run([f"{cluster.target.program}ctl", "audit", "-w", "json", *(f"--log={log}" for log in logs), key]))
        expect("the changes", [(c["op"], c["line"]["revision"]) for c in found["changes"]], [("put", revision)])
        expect("warnings of lost lines", [w for w in found["warnings"] if "lost" in w], [])


@options(not_on_etcd="etcd runs the calls of a connection in any order")
def test_put_does_not_overtake_a_grant() -> None:
    with Cluster(1).start() as cluster, cluster.client() as client, \
            wire.Http2(wire.Endpoint("member", cluster.members[0].address)) as connection:
        client.put("applied", "v")
        frames = b""
        for stream, path, request in (1, "Lease/LeaseGrant", msg((1, 600), (2, 7))), (3, "KV/Put", msg((1, "key"), (3, 7))):
            frames += wire.frame(wire.HEADERS, wire.END_HEADERS, stream, wire.header_block(f"/etcdserverpb.{path}"))
            frames += wire.frame(wire.DATA, wire.END_STREAM, stream, wire.framed(request))
        connection.send(frames)
        until("the lease has its key", lambda: keys_of(client, 7) == [b"key"])


def test_lease_metrics_count_as_in_etcd() -> None:
    """Every member counts each end of a lease as a revocation, and only the leader counts an expiry."""
    with Cluster(3).start() as cluster, cluster.client() as client:
        revoke(client, client.grant(600))
        client.grant(1)
        until("all have counted both", lambda: [m.metric("etcd_debugging_lease_revoked_total") for m in cluster.members] == [2] * 3)
        until("one has counted the expiry", lambda: sorted(
            m.metric("etcd_debugging_server_lease_expired_total") for m in cluster.members) == [0, 0, 1])
