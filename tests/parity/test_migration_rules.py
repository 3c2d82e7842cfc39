"""A migration in place opens nothing that etcd kept closed, and gives each entry of its log etcd's effect."""

import json
import os
import pathlib
import shutil

from tests.cluster.shared import logins
from tests.cluster.shared.adoption import adopt
from tests.cluster.shared.divergence import refuses_reads
from tests.cluster.shared.snapshots import ctl, file_with_orphans, restore
from tests.cluster.shared.v2 import NOBODY
from tests.compat.stored import unpack
from tests.lib import Cluster, RpcError, Target, error_of, expect, expect_in, options, pb, throughout, until
from tests.lib.client import ROOT
from tests.lib.ports import free_port
from tests.lib.wire.protobuf import fields_of, msg

QUICK = ["--bcrypt-cost=4", "--heartbeat-interval=30", "--election-timeout=300"]
WRITER = ("writer", "secret")
NOSPACE = 1


def etcd(size=1):
    """Several members keep the default timeouts, or a stall would change their leader."""
    return Cluster(size, QUICK if size == 1 else ["--bcrypt-cost=4"], target=Target("etcd"))


def switch(cluster, target=None, flags=()):
    member = cluster.members[0]
    member.stop()
    cluster.target = member.target = target or Target.from_environment()
    member.flags = list(flags)


def refusal(member):
    """Starts it. Returns None once it serves, or its last line if it exits."""
    member.launch()
    until(f"{member} serves or exits", lambda: member.proc.poll() is not None or member.healthy())
    if member.proc.poll() is None:
        return None
    status, member.proc = member.proc.returncode, None
    expect("the exit status", status, 1)
    expect("etcd's database is in place", os.path.exists(f"{member.data_dir}/member/snap/db"))
    return member.log().splitlines()[-1]


# ---- the v2 API ----

def store_old_v2_key(cluster):
    member = cluster.members[0]
    member.flags = ["--enable-v2"]
    cluster.start()
    NOBODY.must(member, "PUT", "keys/old", "swordfish")


def expect_no_v2(member):
    member.wait_healthy()
    for path, body in ("keys/old", None), ("keys/?wait=true&recursive=true&waitIndex=1", None), ("keys/queue", "value=1"):
        expect(f"/v2/{path} at {member}", member.http(f"/v2/{path}", body), (404, "404 page not found\n"))
    expect("the console's route", member.http("/console/v2/keys/old")[0], 404)


@options(cases=["anonymous", "with-logins"], not_on_etcd="it only opens its own")
def test_v2_api_stays_off(case):
    with etcd() as cluster, Cluster(1, QUICK) as restored:
        store_old_v2_key(cluster)
        if case == "with-logins":
            cluster.enable_auth()
        first = cluster.members[0]
        switch(cluster)
        expect_no_v2(cluster.start().members[0])
        expect("a v3 user", first.http("/v2/keys/old", headers={"Authorization": "Basic cm9vdDpzZWNyZXQ="})[0], 404)
        first.wait_log("set enable-v2: true")

        # A write leaves only the store's own mark to tell where it came from.
        switch(cluster, flags=["--enable-v2"])
        expect_in("swordfish", cluster.start().members[0].http("/v2/keys/old")[1])
        NOBODY.must(first, "PUT", "keys/new", "1")
        switch(cluster)
        expect_no_v2(cluster.start().members[0])

        second = cluster.add_member()
        second.start()
        expect_no_v2(second)
        second.crash()
        second.start()
        expect_no_v2(second)

        ctl(first, "snapshot", "save", f"{cluster.dir}/backup.db", user=cluster.user and ":".join(cluster.user))
        restore(restored, f"{cluster.dir}/backup.db")
        restored.user = cluster.user
        expect_no_v2(restored.start().members[0])


@options(not_on_etcd="it only opens its own")
def test_unused_v2_api_stays_off_after_a_restore():
    with etcd() as cluster, Cluster(1, QUICK) as restored:
        switch(cluster.start())
        ctl(cluster.start().members[0], "snapshot", "save", f"{cluster.dir}/backup.db")
        restore(restored, f"{cluster.dir}/backup.db")
        expect_no_v2(restored.start().members[0])


@options(cases=["unchanged", "expired", "written", "replaced"], not_on_etcd="it only opens its own")
def test_v2_api_after_a_migration_by_0_3_0(case):
    """etcd had the key /old. Under 0.3.0 it has expired, or a client has written /queue, or has also deleted /old.
    Only a store in which clients have replaced all of etcd's keys stays open."""
    with Cluster(1, QUICK) as cluster:
        member = cluster.members[0]
        unpack("0.3.0-migrated", case, member)
        cluster.start()
        if case == "replaced":
            expect("the clients' keys", member.http("/v2/keys/queue")[0], 200)
        else:
            expect_no_v2(member)
            for line in "conclave_gateway_v2_migrated 1", 'conclave_gateway_setting_info{name="enable-v2",value="false"} 1':
                expect_in(f"\n{line}\n", member.http("/metrics")[1])


@options(not_on_etcd="it only opens its own")
def test_v2_api_that_stays_open_is_reported():
    """After 1,000 changes of /used under 0.3.0, nothing tells etcd's keys from those of the clients. Logins are enabled."""
    with Cluster(1, QUICK) as cluster:
        member, cluster.user = cluster.members[0], ROOT
        unpack("0.3.0-migrated", "busy", member)
        cluster.start()
        expect("the clients' key", member.http("/v2/keys/used")[0], 200)
        member.wait_log("anonymous clients can use v2 keys")
        report = logins.ctl(member, f"--user={':'.join(cluster.user)}", "doctor", "--sample=0", "-w", "json")[1]
        expect("the doctor's finding", json.loads(report)["checks"]["v2-access"]["status"], "warning")


# ---- settings ----

def json_routes(member):
    """Whether the JSON gateway exists, and the console's."""
    return [member.http(f"{top}/v3/kv/range", '{"key": "aw=="}')[0] != 404 for top in ("", "/console")]


@options(not_on_etcd="it only opens its own")
def test_settings_that_would_open_something_are_refused():
    with etcd() as cluster:
        member = cluster.start().members[0]
        for flags, remedy in ((["--enable-grpc-gateway=false"], "Set console to off"),
                              (["--auth-token="], "set auth-token to simple"),
                              (["--enable-v2", "--experimental-enable-v2v3=/v2"], "Remove that setting"),
                              (["--host-whitelist="], "Name the hosts"),
                              (["--migrate-from-version=3.5"], "such as 3.5.16")):
            switch(cluster, flags=flags)
            expect_in(remedy, refusal(member) or "it serves")
        switch(cluster, flags=["--enable-grpc-gateway=false", "--console=off"])
        expect("with the remedy", refusal(member), None)
        expect("JSON", json_routes(member), [False, False])


@options(not_on_etcd="it only opens its own")
def test_adoption_keeps_the_settings_closed():
    with etcd() as cluster:
        member = cluster.members[0]
        for flags, status, text in ((["--enable-grpc-gateway=false"], 0, 'console: "off"'),
                                    (["--auth-token="], 1, "set auth-token to simple"),
                                    (["--host-whitelist="], 1, "Name the hosts"),
                                    (["--enable-v2", "--experimental-enable-v2v3=/v2"], 1, "Remove that setting")):
            member.flags = flags
            result = adopt(cluster.start().members[0], "--dry-run")
            expect_in(text, result.stdout + result.stderr)
            expect(f"the status with {flags}", result.returncode, status)
            member.stop()


@options(not_on_etcd="it only opens its own")
def test_configuration_file_keeps_its_meaning():
    with etcd() as cluster:
        member, file = cluster.members[0], pathlib.Path(cluster.dir, "etcd.yml")
        text = (f"name: n1\ndata-dir: {member.data_dir}\ninitial-cluster: n1={member.peer_url}\n"
                f"listen-client-urls: {member.client_url}\nadvertise-client-urls: {member.client_url}\n"
                f"listen-peer-urls: {member.peer_url}\ninitial-advertise-peer-urls: {member.peer_url}\n")
        file.write_text(text)
        member.args = lambda: [cluster.target.program, f"--config-file={file}", *member.flags]
        member.start()
        until("etcd serves", lambda: "not_decided" not in member.http("/version")[1])
        is_off = member.http("/v3/kv/range", '{"key": "aw=="}')[0] == 404
        result = adopt(member, "--dry-run")
        expect(f"what {result} disables", [line in result.stdout + result.stderr
                                           for line in ("enable-grpc-gateway: false", 'console: "off"')], [is_off] * 2)
        file.write_text(f'{text}enable-grpc-gateway: false\nconsole: "on"\n')  # etcd ignores the second key.
        result = adopt(member, "--dry-run")
        expect(f"the settings for the console in {result}", (result.stdout + result.stderr).count("console: "), 1)

        switch(cluster)
        file.write_text(f"{text}enable-grpc-gateway: false\nconsole: off\n")
        for flag in ("--enable-grpc-gateway=true", "--enable-v2=true", "--client-cert-auth=false",
                     f"--listen-metrics-urls=http://127.0.0.1:{free_port()}"):
            member.flags = [flag]
            expect_in(f"would override it: {flag.split('=')[0]}.", refusal(member) or "it serves")
        member.flags, member.environment = [], {"CONCLAVE_ENABLE_V2": "true"}
        expect_in("would override it: CONCLAVE_ENABLE_V2.", refusal(member) or "it serves")
        member.flags = ["--name=n1", "--log-level=info", "--console-label=new"]
        member.environment = {"ETCD_ENABLE_V2": "true"}
        expect("the refusal of what changes nothing of etcd's", refusal(member), None)
        expect("JSON", json_routes(member), [False, False])
        expect_no_v2(member)
        for setting in 'name="enable-grpc-gateway",value="false"', 'name="console",value="off"':  # for `conclave join`
            expect_in(f"conclave_gateway_setting_info{{{setting}}} 1", member.http("/metrics")[1])
        switch(cluster, flags=["--enable-grpc-gateway=true"])
        expect("the refusal after the migration", refusal(member), None)
        expect("JSON once it is set", json_routes(member), [True, False])


# ---- entries that are only in the log ----

def put(key, **more):
    return pb.RequestOp(request_put=pb.PutRequest(key=key, value=b"new", **more))


def txn(client, *ops):
    error_of(client.call, "KV/Txn", pb.TxnRequest(success=ops))


def nested(*ops):
    return pb.RequestOp(request_txn=pb.TxnRequest(success=ops))


def set_alarm(root, is_raised):
    root.call("Maintenance/Alarm", msg((1, 1 if is_raised else 2), (2, 1), (3, NOSPACE)))


def denied_requests(root, writer):
    error_of(writer.put, "other", "new")
    error_of(writer.put, "key", "new", 7)
    error_of(writer.call, "KV/DeleteRange", msg((1, "key"), (2, "\0")))
    error_of(writer.call, "KV/DeleteRange", msg((1, "key"), (3, 1)))
    error_of(writer.call, "Lease/LeaseRevoke", msg((1, 7)))
    error_of(writer.call, "Auth/UserGrantRole", msg((1, "writer"), (2, "root")))
    error_of(root.call, "Lease/LeaseGrant", msg((1, 60), (2, 7)))
    txn(writer, put(b"key"), put(b"other"))
    txn(writer, put(b"key"))


def txn_options(_, writer):
    txn(writer, put(b"key", prev_kv=True))
    txn(writer, nested(put(b"other")))


def empty_password(root, _):
    root.call("Auth/UserChangePassword", msg((1, "writer")))


def forbidden_delete_without_space(root, writer):
    set_alarm(root, True)
    error_of(writer.call, "KV/DeleteRange", msg((1, "other")))


def nested_put_without_space(root, _):
    set_alarm(root, True)
    txn(root, nested(put(b"key")))


def empty_permission(root, _):
    error_of(root.call, "Auth/RoleGrantPermission", msg((1, "writer"), (2, msg((2, "z"), (3, "a")))))


def unknown_sort_order(root, _):
    txn(root, put(b"key"), pb.RequestOp.FromString(msg((1, msg((1, "key"), (5, 7))))))


def delete_up_to(end):
    return pb.RequestOp(request_delete_range=pb.DeleteRangeRequest(key=b"key", range_end=end))


def empty_ranges_and_reserved_lease(root, writer):
    root.call("Lease/LeaseGrant", msg((1, 600), (2, 0xcd3e800000000004)))
    root.put("reserved", "new", 0xcd3e800000000004 - 2**64)
    txn(writer, delete_up_to(b"key"), delete_up_to(b"a"), put(b"key"))


def inverted_range_over_a_permission(root, writer):
    root.call("Auth/RoleGrantPermission", msg((1, "writer"), (2, msg((1, 1), (2, "b")))))
    txn(writer, delete_up_to(b"a"), put(b"key"))


# What a migration needs at most: nothing, etcd's release, or another run of etcd.
HISTORIES = {"denied-requests": (denied_requests, 0), "empty-password": (empty_password, 0),
             "txn-options": (txn_options, 1), "forbidden-delete-without-space": (forbidden_delete_without_space, 2),
             "nested-put-without-space": (nested_put_without_space, 2), "empty-permission": (empty_permission, 2),
             "unknown-sort-order": (unknown_sort_order, 2), "empty-ranges-and-reserved-lease": (empty_ranges_and_reserved_lease, 0),
             "inverted-range-over-a-permission": (inverted_range_over_a_permission, 2)}


def prepare(root):
    """The writer may write "key", and nothing else."""
    root.call("Auth/UserAdd", msg((1, "writer"), (2, "secret")))
    root.call("Auth/RoleAdd", msg((1, "writer")))
    root.call("Auth/UserGrantRole", msg((1, "writer"), (2, "writer")))
    root.call("Auth/RoleGrantPermission", msg((1, "writer"), (2, msg((1, 1), (2, "key")))))
    root.call("Lease/LeaseGrant", msg((1, 600), (2, 7)))
    root.put("key", "old")
    root.put("other", "old", 7)
    root.call("Maintenance/Hash")  # makes etcd write its database


def state(cluster):
    with cluster.client() as root:
        found = root.call("KV/Range", pb.RangeRequest(key=b"a", range_end=b"z"), pb.RangeResponse)
        accounts = [[value for number, value in fields_of(root.call(f"Auth/{what}Get", msg((1, "writer")))).items() if number != 1]
                    for what in ("User", "Role")]
        logins = [error_of(root.call, "Auth/Authenticate", msg((1, "writer"), (2, word))) is None for word in ("", "secret")]
        return found.header.revision, [(kv.key, kv.value, kv.lease) for kv in found.kvs], accounts, logins


@options(cases=HISTORIES, not_on_etcd="it only opens its own")
def test_log_has_etcds_effect_or_is_refused(case):
    """etcd gets its earlier database back, as if it had crashed before writing it."""
    history, needed = case
    with etcd() as cluster:
        member = cluster.start().members[0]
        version, db = json.loads(member.http("/version")[1])["etcdserver"], f"{member.data_dir}/member/snap/db"
        cluster.enable_auth()
        with cluster.client() as root, cluster.client(user=WRITER) as writer:
            prepare(root)
            shutil.copy(db, f"{member.dir}/earlier")
            history(root, writer)
        wanted = state(cluster)
        switch(cluster)
        shutil.copy(f"{member.dir}/earlier", db)
        why = refusal(member)
        if why and needed >= 1:
            expect_in("set migrate-from-version", why)
            switch(cluster, flags=[f"--migrate-from-version={version}"])
            why = refusal(member)
        if why and needed >= 2:
            expect_in("start etcd once more", why)
            switch(cluster, Target("etcd"))
            with cluster.start().client() as root:
                set_alarm(root, False)
                root.put("any", "key")
            wanted = state(cluster)
            switch(cluster)
            why = refusal(member)
        expect("the refusal", why, None)
        expect("the state", state(cluster), wanted)


@options(not_on_etcd="it only opens its own")
def test_grant_of_a_missing_lease_in_the_log_is_refused():
    """The members whose database has the grant attach the key, as this one does after the remedy."""
    lease = 0x1122334402
    with etcd() as cluster:
        member = cluster.members[0]
        db = f"{member.data_dir}/member/snap/db"
        file_with_orphans(f"{cluster.dir}/file", [lease])
        restore(cluster, f"{cluster.dir}/file")
        with cluster.start().client() as client:
            client.put("key")
            client.call("Maintenance/Hash")  # makes etcd write its database
            shutil.copy(db, f"{member.dir}/earlier")
            client.call("Lease/LeaseGrant", msg((1, 600), (2, lease)))
        switch(cluster)
        shutil.copy(f"{member.dir}/earlier", db)
        why = refusal(member) or ""
        expect_in("a lease that was missing", why)
        expect_in("start etcd once more", why)
        switch(cluster, Target("etcd"))
        with cluster.start().client() as client:
            client.put("key")
        switch(cluster)
        expect("the refusal", refusal(member), None)
        with cluster.client() as client:
            client.call("Lease/LeaseRevoke", msg((1, lease)))
            expect("the key after the revocation", client.get(f"orphan{lease}")[0], None)


@options(cases=["key-kept", "key-deleted", "lease", "forced"], not_on_etcd="it only opens its own")
def test_members_that_differ_serve_only_the_contents_of_a_majority(case):
    """The running etcd has not attached a key that is older than its lease's grant, and a start does. A member that has the
    revocation only in its log therefore deletes the key, or denies the revocation if the user may not write it."""
    lease = 0x1122334402
    key = f"orphan{lease}"

    def state(member):
        with member.client(wait_for_ready=True) as client:
            has_key = client.get(key)[0] is not None
            leases = client.call("Lease/LeaseLeases", b"", pb.LeaseLeasesResponse).leases
            return has_key, lease in [found.ID for found in leases]

    def write_database(member):
        found = state(member)
        with member.client() as client:
            client.call("Maintenance/Hash")
        return found

    with etcd(3) as cluster:
        first, second, odd = cluster.members
        replaying = [first, second] if case == "key-deleted" else [odd]
        file_with_orphans(f"{cluster.dir}/file", [lease])
        restore(cluster, f"{cluster.dir}/file")
        cluster.start()
        if case == "lease":
            with cluster.client() as client:
                client.call("Auth/UserAdd", msg((1, WRITER[0]), (2, WRITER[1])))
            cluster.enable_auth()
        with cluster.client(first) as client, cluster.client(first, user=WRITER if case == "lease" else None) as revoker:
            client.call("Lease/LeaseGrant", msg((1, 600), (2, lease)))
            if case != "lease":
                client.put("attached", lease=lease)
            # This branch is not taken, but the log looks like that of an ordinary lease.
            client.call("KV/Txn", msg((3, msg((2, msg((1, key), (3, lease)))))))
            for member in replaying:
                write_database(member)
                shutil.copy(f"{member.data_dir}/member/snap/db", f"{member.dir}/earlier")
            revoker.call("Lease/LeaseRevoke", msg((1, lease)))
            client.put("last")
        for member in cluster.members:
            expect(f"the state of etcd at {member}", write_database(member), (True, False))
        for member in cluster.members:
            member.crash()
            member.target = Target.from_environment()
            if member in replaying:
                shutil.copy(f"{member.dir}/earlier", f"{member.data_dir}/member/snap/db")
        for member in first, odd:
            member.launch()
        for member in first, odd:
            member.wait_log("no majority has others")
        odd.stop()
        odd.launch()
        until("they have compared again", lambda: odd.state_name() == "joining" and odd.log().count("no majority has others") > 1)
        for member in first, odd:
            with member.client(user=None) as client:
                read = pb.RangeRequest(key=key.encode(), serializable=True)
                expect("a serializable read fails", error_of(client.call, "KV/Range", read, timeout=0.5) is not None)
            throughout("its state stays", lambda m=member: m.state_name() == "joining", 0.1)
            member.expect_not_logged("managing the expiry")
        if case == "forced":
            for member in first, odd:
                member.stop()
            odd.flags = ["--force-new-cluster"]
            odd.launch()
            expect("the state", until("a response", lambda: state(odd), despite=RpcError), (False, False))
            return
        second.launch()
        for member in odd, first, second:
            expect(f"the first response of {member}", until("a response", lambda m=member: state(m), 60, despite=RpcError),
                   (case != "key-deleted", False))
        odd.wait_log("repairing the keyspace")
        for member in first, second:
            member.expect_not_logged("repairing the keyspace")


def is_marked(member):
    return any(os.path.exists(f"{member.data_dir}/member/{name}") for name in ("uncompared", "copied"))


@options(cases=["equal", "disputed", "disputed-later", "permissions"], not_on_etcd="it only opens its own")
def test_copy_of_a_migrated_member_is_no_second_vote(case):
    """The lagging member gets the keyspace of the leader, whose log begins after the end of its own."""
    def value(member, timeout=5):
        with member.client(wait_for_ready=True) as client:
            read = pb.RangeRequest(key=b"key", serializable=True)
            return client.call("KV/Range", read, pb.RangeResponse, timeout=timeout).kvs[0].value

    with etcd(3) as cluster:
        source = cluster.start().wait_leader()
        other, lagging = cluster.followers()
        with cluster.client(source) as client:
            client.call("Auth/RoleAdd", msg((1, "reader")))
            client.call("Auth/RoleGrantPermission", msg((1, "reader"), (2, msg((2, "right range")))))
            client.put("key", "right value")
            until("the value is applied", lambda: value(lagging), despite=IndexError)
            lagging.stop()
            client.put("last")
        with cluster.client(other) as client:
            client.get("last")
        for member in other, source:
            member.stop()
        expected = b"right value" if case in ("equal", "permissions") else b"wrong value"
        db = pathlib.Path(source.data_dir, "member/snap/db")
        db.write_bytes(db.read_bytes().replace(b"right value", expected))
        if case == "permissions":
            db.write_bytes(db.read_bytes().replace(b"right range", b"wrong range"))
        for member in cluster.members:
            member.target = Target.from_environment()
        source.launch()
        if case == "disputed":
            other.launch()
            source.wait_log("no majority has others")
            lagging.launch()
        else:
            lagging.launch()
            for _ in range(2):  # A restart forgets no copy.
                for member in source, lagging:
                    expect(f"the value at {member}", until("a response", lambda m=member: value(m), despite=RpcError), expected)
                    member.stop()
                    member.launch()
            other.launch()
        if case == "disputed":
            until("the snapshot is withheld", lambda: "has to wait for its snapshot" in source.log() + other.log())
        else:
            lagging.wait_log("the keyspace is now at index")
        if case == "equal":
            expect("the value at the last member", until("a response", lambda: value(other), despite=RpcError), expected)
            until("all are confirmed", lambda: not any(map(is_marked, cluster.members)), 60)
        elif case == "permissions":
            until("both report it", lambda: all("differ in their permissions" in m.log() for m in (source, lagging)), 60)
            source.crash()
            source.launch()
            expect("the members that serve reads", [m for m in (source, lagging) if not refuses_reads(m)], [])
            expect("a read at the last member fails", error_of(value, other, 0.5) is not None)
        else:
            for member in [source, other] if case == "disputed" else cluster.members:
                member.wait_log("no majority has others")
            for member in cluster.members if case == "disputed" else [other]:
                expect(f"a read at {member} fails", error_of(value, member, 0.5) is not None)
        if case in ("disputed-later", "permissions"):
            with source.client() as client:
                until("writes are refused", lambda: "corrupt cluster" in (error_of(client.put, "any") or ""))
        for member in cluster.members:
            member.expect_not_logged("repairing the keyspace")
        if case == "disputed-later":
            cluster.stop(settle=False)
            other.flags = ["--force-new-cluster"]
            other.launch()
            expect("the value after the recovery", until("a response", lambda: value(other), despite=RpcError), b"right value")
        if case == "permissions":  # The voters that remain agree.
            cluster.remove_member(other)
            until("reads are served again", lambda: not refuses_reads(source) and not refuses_reads(lagging), 60, pause_s=0.5)


@options(cases=["voter", "learner"], not_on_etcd="it only opens its own")
def test_migration_needs_no_absent_member(case):
    with etcd(3 if case == "voter" else 1) as cluster:
        cluster.start()
        if case == "learner":
            cluster.add_member(learner=True).launch()
            cluster.members[-1].wait_log("ready to serve client requests")
        absent = cluster.members[-1]
        with cluster.client(cluster.members[0]) as client:
            client.put("key", lease=client.grant(600))
        cluster.stop(settle=False)  # A member may lag.
        for member in cluster.members:
            member.target = Target.from_environment()
        for group in [m for m in cluster.members if m is not absent], [absent]:
            for member in group:
                member.launch()
            for member in group:
                member.wait_state("learner" if member is absent and case == "learner" else "serving")
                member.wait_log("members have the contents of this one")
        # A member that lagged has a copy, and then the comparison ends only once all have taken part.
        until("all are confirmed", lambda: not any(map(is_marked, cluster.members)), 60)


@options(cases=["before", "after"], not_on_etcd="it only opens its own")
def test_repeated_grant_in_the_log_is_no_sign_of_an_older_key(case):
    """The failed grant is before or after the entry up to which the database reaches."""
    with etcd() as cluster:
        member = cluster.members[0]
        db = f"{member.data_dir}/member/snap/db"
        with cluster.start().client() as client:
            client.call("Lease/LeaseGrant", msg((1, 600), (2, 7)))
            client.put("attached", lease=7)
            ctl(member, "snapshot", "save", f"{cluster.dir}/file")
        cluster.stop()
        shutil.rmtree(member.data_dir)
        restore(cluster, f"{cluster.dir}/file")  # The log no longer has the first grant.
        with cluster.start().client() as client:
            def repeat_grant():
                expect_in("already exists", error_of(client.call, "Lease/LeaseGrant", msg((1, 600), (2, 7))))

            if case == "before":
                repeat_grant()
            client.put("before")
            client.call("Maintenance/Hash")  # makes etcd write its database
            shutil.copy(db, f"{member.dir}/earlier")
            client.put("after")
            if case == "after":
                repeat_grant()
            client.call("Lease/LeaseRevoke", msg((1, 7)))
        switch(cluster)
        shutil.copy(f"{member.dir}/earlier", db)
        expect("the refusal", refusal(member), None)
        with cluster.client() as client:
            expect("the keys that exist", [client.get(key)[0] is not None for key in ("after", "attached")], [True, False])


@options(cases=["put", "txn", "revocation", "alarm", "ordinary"], not_on_etcd="it only opens its own")
def test_failed_write_does_not_succeed_in_the_replay(case):
    """etcd 3.4 stores a grant or the end of an alarm without its index. Later releases need no refusal."""
    with etcd() as cluster:
        member = cluster.start().members[0]
        db = f"{member.data_dir}/member/snap/db"
        is_ahead = json.loads(member.http("/version")[1])["etcdserver"].startswith("3.4.") and case != "ordinary"
        with cluster.client() as client:
            def grant():
                error_of(client.call, "Lease/LeaseGrant", msg((1, 600), (2, 7)))

            client.put("first")
            if case == "alarm":
                set_alarm(client, True)
                client.call("KV/DeleteRange", msg((1, "first")))  # moves the index past the alarm
            elif case == "ordinary":
                grant()
                client.put("second")
                client.call("Maintenance/Hash")  # makes etcd write its database
                shutil.copy(db, f"{member.dir}/earlier")
            if case == "txn":
                txn(client, nested(put(b"key", lease=7)))
            else:
                error_of(client.put, "key", "new", 0 if case == "alarm" else 7)
            if case == "revocation":
                error_of(client.call, "Lease/LeaseRevoke", msg((1, 7)))
            if case == "alarm":
                set_alarm(client, False)
            else:
                grant()
            expect("etcd has the key", client.get("key")[0] is not None, case == "ordinary")
        switch(cluster)
        if case == "ordinary":
            shutil.copy(f"{member.dir}/earlier", db)
        why = refusal(member)
        if is_ahead:
            expect_in("may have failed in etcd", why or "it serves")
            switch(cluster, Target("etcd"))
            with cluster.start().client() as client:
                client.put("any")
            switch(cluster)
            why = refusal(member)
        expect("the refusal", why, None)
        if not is_ahead:
            with cluster.client() as client:
                expect("the key exists", client.get("key")[0] is not None, case == "ordinary")


@options(not_on_etcd="it only opens its own")
def test_repeated_removal_in_the_log_keeps_the_tombstone():
    """The first removal precedes etcd's snapshot, and the second one is only in its log."""
    with etcd() as cluster:
        member = cluster.members[0]
        member.flags, snap = ["--snapshot-count=5"], pathlib.Path(member.data_dir, "member/snap")
        with cluster.start().client() as client:
            added = client.call("Cluster/MemberAdd", msg((1, f"http://127.0.0.1:{free_port()}"), (2, 1)), pb.MemberAddResponse).member.ID
            client.call("Cluster/MemberRemove", msg((1, added)))
            removed_at = member.status().raftIndex
            until("etcd takes a snapshot", lambda: client.put("key") and any(
                int(file.stem.split("-")[1], 16) >= removed_at for file in snap.glob("*.snap")))
        switch(cluster, Target("etcd"))
        with cluster.start().client() as client:
            client.put("key")
            client.call("Maintenance/Hash")  # makes etcd write its database
            shutil.copy(snap / "db", f"{member.dir}/earlier")
            client.put("key")
            expect("etcd refuses the second removal", error_of(client.call, "Cluster/MemberRemove", msg((1, added))) is not None)
        switch(cluster)
        shutil.copy(f"{member.dir}/earlier", snap / "db")
        expect("the refusal", refusal(member), None)
        ctl(member, "snapshot", "save", f"{cluster.dir}/backup.db")
        expect("the member's tombstone", f"{added:x}removed".encode() in pathlib.Path(cluster.dir, "backup.db").read_bytes())
