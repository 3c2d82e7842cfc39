"""Migrated members with equal keys serve only if a majority also has their leases, users, roles, alarms and v2 data."""

import pathlib

from tests.cluster.shared.snapshots import ctl, restore_args, run
from tests.cluster.shared.v2 import Keys
from tests.lib import Cluster, Target, expect, expect_in, options, until
from tests.lib.wire.protobuf import msg
from tests.lifecycle.follower import Follower
from tests.parity.test_migration_rules import QUICK


def grant(lease, ttl):
    return "Lease/LeaseGrant", msg((1, ttl), (2, lease))


def user(name, password="secret"):
    return "Auth/UserAdd", msg((1, name), (2, password))


def role(name):
    return "Auth/RoleAdd", msg((1, name))


def give(name):
    return "Auth/UserGrantRole", msg((1, name), (2, "root"))


# The requests that make the majority's state, and those of the third member.
CASES = {
    "lease-id": ([grant(10, 600)], [grant(11, 600)]),
    "lease-ttl": ([grant(10, 600)], [grant(10, 900)]),
    "password": ([user("a"), ("Auth/UserChangePassword", msg((1, "a"), (2, "new")))], [user("a")]),
    "empty-password": ([user("a")], [user("a", "")]),
    "user": ([user("a")], [user("b")]),
    "role": ([role("a")], [role("b")]),
    "grant": ([user("a"), user("b"), give("a")], [user("a"), user("b"), give("b")]),
    "alarm": ([], [("Maintenance/Alarm", msg((1, 1), (2, 7), (3, 1)))]),
}


def save_after(requests, path):
    with Cluster(1, QUICK, target=Target("etcd")).start() as source, source.client() as client:
        client.put("key")
        for method, request in requests:
            client.call(method, request)
        ctl(source.members[0], "snapshot", "save", path)


def stop_etcd(cluster):
    """Leaves all members at the same entry, so that none becomes a copy."""
    with cluster.client() as client:
        client.call("KV/DeleteRange", msg((1, "key")))
    cluster.check_equal()
    for member in *cluster.followers(), cluster.wait_leader():
        member.stop()
        member.target = Target.from_environment()


def expect_repair_of_the_third(cluster):
    first, second, odd = cluster.members
    for member in first, odd:
        member.launch()
    for member in first, odd:
        member.wait_log("no majority has others")
        member.expect_not_logged("member state: serving")
    second.start()
    for member in cluster.members:
        member.wait_state("serving")
    odd.wait_log("its contents differ from those of the majority")
    odd.wait_log("repairing the keyspace")
    for member in first, second:
        member.expect_not_logged("repairing the keyspace")


@options(cases=list(CASES), not_on_etcd="it only opens its own")
def test_member_is_repaired_before_it_serves(case):
    with Cluster(3, target=Target("etcd")) as cluster:
        for requests, members in zip(CASES[case], (cluster.members[:2], cluster.members[2:]), strict=True):
            path = f"{members[0].dir}/file"
            save_after(requests, path)
            for member in members:
                run(["etcdctl", "snapshot", "restore", *restore_args(member, path)])
        stop_etcd(cluster.start())
        expect_repair_of_the_third(cluster)
        for member, warns in zip(cluster.members, (False, False, case == "empty-password")):
            (member.wait_log if warns else member.expect_not_logged)('user "a" has the empty password')


@options(not_on_etcd="it only opens its own")
def test_v2_values_are_compared():
    right = b"the right value"
    # A multiple of the polynomial of CRC-32C leaves the checksums of etcd's WAL as they are.
    wrong = (int.from_bytes(right, "little") ^ 0x105ec76f1).to_bytes(len(right), "little")
    with Cluster(3, ["--enable-v2=true"], target=Target("etcd")).start() as cluster:
        odd = cluster.members[2]
        Keys(odd).do("PUT", "/key", {"value": right.decode()})
        with cluster.client() as client:
            client.put("key")
        stop_etcd(cluster)
        for path in pathlib.Path(odd.data_dir).glob("member/wal/*.wal"):
            path.write_bytes(path.read_bytes().replace(right, wrong))
        expect_repair_of_the_third(cluster)
        expect("its value", Keys(odd).do("GET", "/key")[1]["node"]["value"], right.decode())


@options(not_on_etcd="it only opens its own")
def test_v2_key_that_would_be_renamed_is_refused():
    with Cluster(1, ["--enable-v2=true", *QUICK], target=Target("etcd")).start() as cluster:
        member = cluster.members[0]
        for path in "/caf%E9/key", "/key":
            Keys(member).do("PUT", path, {"value": b"\xe9"})
        cause, follower = "is not UTF-8, so its clients would no longer find it", Follower(member)
        expect_in(cause, until("an adoption is refused while etcd runs", lambda: follower.status.get("error")))
        follower.kill()
        stop_etcd(cluster)
        member.launch()
        until("the migration is refused", lambda: member.proc.poll() is not None)
        expect_in(cause, member.log())
        member.proc, member.target = None, Target("etcd")
        member.start()
        expect("etcd's status for that key", Keys(member).do("GET", "/caf%E9/key")[0], 200)
        node = Keys(member).do("GET", "/key")[1]["node"]
        Keys(member).do("DELETE", "/caf%E9?recursive=true")
        stop_etcd(cluster)
        member.start()
        expect("the other key", Keys(member).do("GET", "/key")[1]["node"], node)


@options(not_on_etcd="it only opens its own")
def test_salts_and_shortest_ttls_are_no_difference():
    with Cluster(2, ["--bcrypt-cost=4"], target=Target("etcd")) as cluster:
        cluster.members[1].flags = ["--election-timeout=50000"]
        with cluster.start().client() as client:
            client.put("key")
            for method, request in user("a"), user("b", ""), grant(10, 70):
                client.call(method, request)
        stop_etcd(cluster)
        cluster.members[1].flags = []
        for member in cluster.start().members:
            member.wait_log("2 of 2 members have the contents of this one")
        with cluster.client() as client:
            expect("the lease exists", client.keep_alive(10) > 0)
