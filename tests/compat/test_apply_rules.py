"""Requests that 0.3.0 refused or applied wrongly: they work as in etcd, and no mix of releases diverges over them."""

import glob
import itertools
import json
import os
import pathlib
import re
from collections.abc import Iterable

from etcd3.etcdrpc import auth_pb2

from tests.cluster.shared import snapshots
from tests.cluster.shared.backups import backup, restore
from tests.cluster.shared.divergence import refuses_reads
from tests.lib import Client, Cluster, RpcError, Target, error_of, expect, expect_in, options, pb, released_build, throughout, until, wire
from tests.lib.cluster import Member
from tests.lib.wire.protobuf import fields_of, msg

RELEASE = "0.3.0"
WITH_RELEASE = {"needs": ["install", f"released:{RELEASE}"], "not_on_etcd": "it is about releases of Conclave"}
DENIED = "etcdserver: permission denied"
RESERVED = 0xcd3e800000000000 - 2**64
# The first v2 TTL of a cluster has RESERVED + 4, and aliases begin at three quarters of the range.
LEASES = [RESERVED + 2**47 - 1, RESERVED + 4, RESERVED + 5, RESERVED + 3 * 2**45 + 1, RESERVED - 1, -2**63, -1, 2**63 - 1]


def released() -> Target:
    return Target("conclave", released_build(RELEASE))


def restart_as(member: Member, target: Target, crash: bool = False) -> None:
    """After a crash, the next release replays the end of the log."""
    if crash:
        member.crash()
    else:
        member.stop()
    member.target = target
    member.start()
    member.cluster.wait_healthy()


def expect_agreement(cluster: Cluster) -> None:
    """Equal keys and hashes, which no repair has brought about."""
    def view(member: Member) -> tuple[bytes, int, int]:
        with member.client(wait_for_ready=True) as client:
            keys = client.call("KV/Range", pb.RangeRequest(key=b"\0", range_end=b"\0"), pb.RangeResponse)
            digest = client.call("Maintenance/HashKV", pb.HashKVRequest(), pb.HashKVResponse).hash
        return b"".join(kv.SerializeToString() for kv in keys.kvs), keys.header.revision, digest
    expect("different views", len({view(m) for m in cluster.members}), 1)
    for member in cluster.members:
        member.expect_not_logged("differ")
    expect("repaired members", [m for m in cluster.members if glob.glob(f"{m.data_dir}/member/db.corrupt*")], [])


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


@options(**WITH_RELEASE)
def test_empty_ranges() -> None:
    """An upgraded member responds as etcd does, among old ones; and its log can be replayed by either release."""
    with Cluster(1, ["--bcrypt-cost=4"], target=Target("etcd")).start() as etcd:
        add_user(etcd)
        wanted = with_empty_ranges(etcd.members[0])
    expect("etcd allows some and denies some", 0 < list(wanted.values()).count(DENIED) < len(wanted))
    with Cluster(3, ["--bcrypt-cost=4"]) as cluster:
        new, *old = cluster.members
        for member in old:
            member.target = released()
        cluster.start()
        add_user(cluster)
        expect("differences from etcd", {k: (v, wanted[k]) for k, v in with_empty_ranges(new).items() if v != wanted[k]}, {})
        expect("the responses of an old member", set(with_empty_ranges(old[0]).values()), {DENIED})
        expect_agreement(cluster)
        restart_as(old[0], cluster.target, crash=True)
        restart_as(new, released(), crash=True)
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


def joins_only_once_upgraded(cluster: Cluster, one: Member, two: Member) -> None:
    two.target = released()
    two.launch()
    one.wait_log("does not support the restore or rescue")
    two.crash()
    two.target = cluster.target
    two.launch()
    cluster.promote(two)
    cluster.wait_healthy()


@options(**WITH_RELEASE, cases={"restore": False, "rescue": True})
def test_a_recovery_needs_all_members_upgraded(is_rescue: bool) -> None:
    with Cluster(1) as cluster:
        os.chdir(cluster.dir)
        one, = cluster.start().members
        path = backup(one)
        one.stop()
        if is_rescue:
            os.mkdir(f"{one.data_dir}/member/rescuing")
            one.flags = ["--force-new-cluster"]
        else:
            restore(one, path)
        one.start()
        with one.client() as client:
            expect("the revision has jumped", client.put("key").header.revision > 1000000)
        two = cluster.add_member(learner=True)
        joins_only_once_upgraded(cluster, one, two)
        expect_agreement(cluster)
        one.crash()
        one.target = released()
        one.launch()
        expect("the start of the old release", (one.proc.wait(60), "has format 5" in one.log()), (1, True))


@options(**WITH_RELEASE)
def test_the_pause_locks_out_after_a_restart() -> None:
    with Cluster(1) as cluster:
        os.chdir(cluster.dir)
        one, = cluster.start().members
        with one.client() as client:
            client.put("session", "v", client.grant(180))
        path = backup(one)
        one.stop()
        restore(one, path)
        one.start()
        two = cluster.add_member(learner=True)
        one.stop()
        # Only the keyspace can tell now. The format shows that it does, before any entry is due for the joiner.
        format_file = pathlib.Path(one.data_dir, "format")
        format_file.write_text("3\n")
        one.start()
        until("the format is raised", lambda: format_file.read_text() == "5\n")
        joins_only_once_upgraded(cluster, one, two)


@options(**WITH_RELEASE)
def test_reserved_lease_ids_need_all_members_upgraded() -> None:
    with Cluster(3) as cluster:
        one, two, three = cluster.members
        three.target = released()
        cluster.start()
        set_v2_ttl(three, "lasting", 600)
        for leader in three, one:
            cluster.move_leader(leader)
            for member, error in (one, "not capable"), (two, "not capable"), (three, "lease already exists"):
                with member.client() as client:
                    expect_in(error, error_of(grant, client, LEASES[1]))
        one.wait_log("upgrade all members first")
        restart_as(two, released())  # Nothing has prevented a downgrade so far.
        restart_as(two, cluster.target)
        three.stop()

        cluster.members.remove(three)
        cluster.others.append(three)
        fill_with_leases(cluster)
        set_v2_ttl(one, "brief", 1)
        until("the brief v2 key expires", lambda: "brief" not in one.http("/v2/keys/?recursive=true")[1])
        expect_leases(cluster)
        three.launch()
        one.wait_log("does not support the ID of a lease")
        cluster.others.remove(three)
        cluster.members.append(three)
        restart_as(three, cluster.target)
        expect_leases(cluster)

        two.crash()
        two.target = released()
        two.launch()
        expect("the start of the old release", (two.proc.wait(60), "has format 4" in two.log()), (1, True))
        two.target = cluster.target
        two.start()
        with cluster.client() as client:
            revoke(client, LEASES[1])
            client.put("expiring", "v", grant(client, LEASES[1], 1))
            until("the lease expires", lambda: client.get("expiring")[0] is None)
        expect_leases(cluster, set(LEASES) - {LEASES[1]})
        expect_in("lasting", two.http("/v2/keys/?recursive=true")[1])
        expect_agreement(cluster)


def start_with_orphans(cluster: Cluster, missing: list[int], target: Target) -> None:
    snapshots.file_with_orphans(os.path.join(cluster.dir, "file"), missing)
    snapshots.restore(cluster, os.path.join(cluster.dir, "file"))
    for member in cluster.members:
        member.target = target
    cluster.start()


@options(not_on_etcd="its members diverge")
def test_imported_key_with_a_missing_lease() -> None:
    """Its ID is granted, and a member restarts before the revocation."""
    missing = [0x1122334402, 0x1122334404]
    with Cluster(3) as cluster:
        start_with_orphans(cluster, missing, cluster.target)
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
        start_with_orphans(cluster, [lease], cluster.target)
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


@options(**WITH_RELEASE)
def test_one_upgraded_member_clears_all_missing_leases() -> None:
    """It is down when an old member grants the ID, another one restarts, and the lease is revoked."""
    missing = [0x1122334402, 0x1122334404]
    with Cluster(3) as cluster:
        new, old, other = cluster.members
        start_with_orphans(cluster, missing, released())
        restart_as(new, cluster.target)
        with old.client(wait_for_ready=True) as client:
            until("no key has a lease", lambda: [client.get(f"orphan{lease}")[0].lease for lease in missing] == [0, 0])
            new.stop()
            cluster.wait_leader()
            grant(client, missing[0])
            other.stop()
            other.start()
            cluster.wait_leader()
            new.start()
            cluster.wait_healthy()
            revoke(client, missing[0])
            expect("the value", client.get(f"orphan{missing[0]}")[0].value, b"v")
        expect_agreement(cluster)


@options(**WITH_RELEASE)
def test_releases_have_equal_contents_after_a_compaction_at_zero() -> None:
    with Cluster(2, ["--experimental-corrupt-check-time=1s"]) as cluster:
        cluster.members[0].target = released()
        with cluster.start().client() as client:
            client.put("key", "v")
            client.call("KV/Compact", pb.CompactionRequest(revision=0))
        compacted = cluster.wait_leader().status().raftIndex
        verdicts = until("the contents are compared", lambda: [
            odd for m in cluster.members for index, odd in re.findall(r"2 of 2 members hold as of entry (\d+): (\d+) differ", m.log())
            if int(index) >= compacted])
        expect("members that differ", set(verdicts), {"0"})


def compact_at_zero(cluster: Cluster) -> None:
    """That decides whether a txn that reads at revision -1 is applied, and 0.3.0 does not import it."""
    with cluster.client() as client:
        client.call("KV/Compact", pb.CompactionRequest(revision=0, physical=True))
        client.put("key", "v")
    cluster.settle()


@options(**WITH_RELEASE)
def test_releases_that_restore_a_compaction_at_zero_form_no_cluster() -> None:
    with Cluster(1, target=Target("etcd")).start() as etcd, Cluster(2) as cluster:
        compact_at_zero(etcd)
        snapshots.ctl(etcd.members[0], "snapshot", "save", f"{etcd.dir}/file")
        cluster.members[1].target = released()
        for member, target in zip(cluster.members, (cluster.target, released())):
            snapshots.run([f"{target.program}ctl", "snapshot", "restore", *snapshots.restore_args(member, f"{etcd.dir}/file")])
            member.launch()
        for member in cluster.members:
            member.wait_log("is in another incarnation of this cluster")


@options(**WITH_RELEASE)
def test_releases_that_migrate_a_compaction_at_zero_agree() -> None:
    """The repeated compaction succeeds only at the old member, which is therefore repaired."""
    put = pb.RequestOp(request_put=pb.PutRequest(key=b"txn"))
    read = pb.RequestOp(request_range=pb.RangeRequest(key=b"key", revision=-1))
    with Cluster(3, target=Target("etcd")).start() as cluster:
        compact_at_zero(cluster)
        old, leader = cluster.members[2], cluster.wait_leader()
        cluster.settle()
        # A leader that stops early hands over, which makes an entry. A member that lacks it becomes a copy, and outvotes nobody.
        for member in sorted(cluster.members, key=lambda m: m is leader):
            member.stop()
            member.target = released() if member is old else Target.from_environment()
        for member in cluster.members:
            member.launch()
        until("the old member is repaired", lambda: glob.glob(f"{old.data_dir}/member/db.corrupt*"), 60)
        for member in cluster.members:
            with member.client(wait_for_ready=True) as client:
                until("the txn is refused", lambda c=client: "compacted" in (
                    error_of(c.call, "KV/Txn", pb.TxnRequest(success=[put, read])) or ""), 60)
                until("the member has only etcd's key", lambda c=client: c.get("key")[0] and not c.get("txn")[0], 60, despite=RpcError)


@options(**WITH_RELEASE)
def test_learner_that_differs_stops_no_voter() -> None:
    lease = 0x1122334402
    key = f"orphan{lease}"
    with Cluster(1) as cluster:
        start_with_orphans(cluster, [lease], released())
        voter, learner = cluster.members[0], cluster.add_member(learner=True)
        learner.target = released()
        learner.launch()

        def learner_has(name: str) -> bool:
            with learner.client() as client:
                return bool(client.call("KV/Range", pb.RangeRequest(key=name.encode(), serializable=True), pb.RangeResponse).kvs)

        with voter.client(wait_for_ready=True) as client:
            until("the learner has the key", lambda: learner_has(key), 60, despite=RpcError)
            grant(client, lease)
            client.put("attached", "v", lease)
            until("the learner has the grant", lambda: learner_has("attached"), 60, despite=RpcError)
            learner.stop()
            learner.launch()
            revoke(client, lease)
            until("only the learner deletes the key", lambda: not learner_has(key), 60, despite=RpcError)
        # The learner stays behind, so that no comparison of the contents is due.
        voter.stop()
        voter.target = cluster.target
        voter.start()
        with voter.client(wait_for_ready=True) as client:
            until("a write", lambda: client.put("first"), 60, despite=RpcError)
            client.call("KV/DeleteRange", pb.DeleteRangeRequest(key=key.encode()))
            until("the voter sees the difference", lambda: "has chain hash" in voter.log(), 60)
            throughout("it accepts writes", lambda: error_of(client.put, "any") is None, 7, 0.5)


@options(cases=["rolling", "all-at-once", "after-a-downgrade", "no-majority", "replacement", "tie", "tie-disarmed", "tie-restarted",
                "unstarted-learner"], **WITH_RELEASE)
def test_members_that_differ_over_a_missing_lease_are_repaired(upgrade: str) -> None:
    """The lease has a second key, so the revisions and chain hashes are equal. A put even leaves no key without its lease."""
    lease = 0x1122334402
    key = f"orphan{lease}"

    def versions(serializable: bool = False) -> list[int]:
        found = []
        for member in cluster.members:
            with member.client(wait_for_ready=True) as client:
                read = pb.RangeRequest(key=key.encode(), serializable=serializable)
                found.append(sum(kv.version for kv in client.call("KV/Range", read, pb.RangeResponse).kvs))
        return found

    def restart_all_as(target: Target) -> None:
        for member in cluster.members:
            member.stop()
            member.target = target
        cluster.start()

    with Cluster(2 if upgrade == "no-majority" else 3) as cluster:
        start_with_orphans(cluster, [lease], cluster.target if upgrade == "after-a-downgrade" else released())
        if upgrade == "after-a-downgrade":
            restart_all_as(released())
        with cluster.members[0].client(wait_for_ready=True) as client:
            grant(client, lease)
            client.put("attached", "v", lease)
            cluster.settle()
            restart_as(cluster.members[-1], released())
            revoke(client, lease)
            client.put(key, "again")
        expect("the key's versions under 0.3.0", versions(), [2] * (len(cluster.members) - 1) + [1])
        if upgrade == "replacement":  # The new member copies one of two that differ, and must not decide between them.
            dead = cluster.members[1]
            dead.crash()
            for member in cluster.members[0], cluster.members[2]:
                member.stop()
                member.target, member.flags = cluster.target, ["--strict-reconfig-check=false"]
                member.launch()
            new = cluster.add_member(learner=True)
            new.launch()
            new.wait_state("learner")
            cluster.promote(new)
            cluster.remove_member(dead)  # Until now the comparison has waited for it.
            until("all find no majority", lambda: all("no majority has others" in m.log() for m in cluster.members), 60)
            expect("the key's versions", versions(serializable=True)[:2], [2, 1])
            expect("the members that serve reads", [m for m in cluster.members if not refuses_reads(m)], [])
            for member in cluster.members:
                member.expect_not_logged("repairing the keyspace")
            return
        if upgrade.startswith("tie"):  # A txn makes the chains differ, while the member that could decide is absent.
            right, absent, odd = cluster.members
            for member in cluster.members:
                member.stop()
                member.target = cluster.target
            for member in right, odd:
                member.launch()
            with right.client(wait_for_ready=True) as client:
                until("a read", lambda: client.get(key), 60, despite=RpcError)
                client.call("KV/Txn", pb.TxnRequest(compare=[pb.Compare(key=key.encode(), version=2)],
                                                    success=[pb.RequestOp(request_put=pb.PutRequest(key=b"won"))]))
            for member in right, odd:
                with member.client() as client:
                    for request in client.put, client.get:
                        until(f"{member} refuses", lambda r=request: "corrupt cluster" in (error_of(r, "any") or ""), 60, pause_s=0.5)
                member.wait_log("Start any missing members")
            if upgrade == "tie-disarmed":  # Without the alarm, a txn would be answered from either member's keys.
                with right.client() as client:
                    for member in right, odd:
                        client.call("Maintenance/Alarm", pb.AlarmRequest(action=2, memberID=member.id, alarm=2))
                    expect_in("corrupt cluster", error_of(client.put, "any") or "")
            elif upgrade == "tie-restarted":
                for member in odd, right:
                    member.crash()
                    member.launch()
                    expect(f"{member} refuses its first read after a restart", refuses_reads(member))
            absent.launch()
            if upgrade == "tie-restarted":  # If it led before its restart, its alarm is left to the operator.
                until("the right member serves", lambda: not refuses_reads(right), 60, pause_s=0.5)
                with right.client() as client:
                    disarm = pb.AlarmRequest(action=2, memberID=right.id, alarm=2)
                    until("its alarm is disarmed", lambda: error_of(client.call, "Maintenance/Alarm", disarm) is None, 60)
            with odd.client(wait_for_ready=True) as client:
                until("writes are accepted again", lambda: error_of(client.put, "any") is None, 60, pause_s=0.5)
        elif upgrade == "unstarted-learner":
            cluster.add_member(learner=True)
            cluster.others.append(cluster.members.pop())
            restart_all_as(cluster.target)
        elif upgrade == "rolling":
            for member in cluster.members:
                restart_as(member, cluster.target)
        else:
            restart_all_as(cluster.target)
        if upgrade == "all-at-once":  # The comparison is still due after a restart.
            restart_all_as(cluster.target)
        if upgrade == "no-majority":
            with cluster.client() as client:
                until("writes are refused", lambda: "corrupt cluster" in (error_of(client.put, "any") or ""), 60, pause_s=0.5)
            kept, replaced = cluster.members
            until("both refuse reads", lambda: refuses_reads(kept) and refuses_reads(replaced), 60, pause_s=0.5)
            cluster.stop(settle=False)
            kept.flags = ["--force-new-cluster"]
            kept.launch()
            kept.wait_state("serving")
            until("it needs no comparison", lambda: not os.path.exists(f"{kept.data_dir}/member/uncompared"))
            expect("it refuses reads", refuses_reads(kept), False)
            snapshots.ctl(kept, "alarm", "disarm")
            cluster.members.remove(replaced)
            cluster.others.append(replaced)
            cluster.add_member().start()
            cluster.wait_healthy()
            with cluster.client() as client:
                client.put("any")
            expect("the key's versions after the recovery", versions(), [2, 2])
            expect("comparisons that are due", glob.glob(f"{kept.data_dir}/member/uncompared"), [])
            return
        until("the members agree", lambda: versions() == [2] * 3, 60, despite=RpcError, pause_s=0.5)
        until("no comparison is due", lambda: not any(
            os.path.exists(f"{m.data_dir}/member/uncompared") for m in cluster.members[:2]), 60)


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
