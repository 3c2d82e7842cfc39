"""Migrated members with equal keys serve only if a majority also has their leases, users, roles and alarms."""

from tests.cluster.shared.snapshots import ctl, restore_args, run
from tests.lib import Cluster, Target, expect, options
from tests.lib.wire.protobuf import msg
from tests.parity.test_migration_rules import QUICK


def grant(lease, ttl):
    return "Lease/LeaseGrant", msg((1, ttl), (2, lease))


def user(name):
    return "Auth/UserAdd", msg((1, name), (2, "secret"))


def role(name):
    return "Auth/RoleAdd", msg((1, name))


def give(name):
    return "Auth/UserGrantRole", msg((1, name), (2, "root"))


# The requests that make the majority's state, and those of the third member.
CASES = {
    "lease-id": ([grant(10, 600)], [grant(11, 600)]),
    "lease-ttl": ([grant(10, 600)], [grant(10, 900)]),
    "password": ([user("a"), ("Auth/UserChangePassword", msg((1, "a"), (2, "new")))], [user("a")]),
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
    followers, leader = cluster.followers(), cluster.wait_leader()
    with leader.client() as client:
        client.call("KV/DeleteRange", msg((1, "key")))
    cluster.check_equal()
    for member in *followers, leader:
        member.stop()
        member.target = Target.from_environment()


@options(cases=list(CASES), not_on_etcd="it only opens its own")
def test_member_is_repaired_before_it_serves(case):
    with Cluster(3, QUICK, target=Target("etcd")) as cluster:
        first, second, odd = cluster.members
        for requests, members in zip(CASES[case], ([first, second], [odd]), strict=True):
            path = f"{members[0].dir}/file"
            save_after(requests, path)
            for member in members:
                run(["etcdctl", "snapshot", "restore", *restore_args(member, path)])
        stop_etcd(cluster.start())
        for member in first, odd:
            member.start()
        for member in first, odd:
            member.wait_log("no majority has others")
            expect(f"whether {member} has served", "member state: serving" in member.log(), False)
        second.start()
        for member in cluster.members:
            member.wait_state("serving")
        odd.wait_log("its contents differ from those of the majority")
        expect("the repaired members", [m for m in cluster.members if "repairing the keyspace" in m.log()], [odd])


@options(not_on_etcd="it only opens its own")
def test_salts_and_shortest_ttls_are_no_difference():
    with Cluster(2, QUICK, target=Target("etcd")) as cluster:
        cluster.members[1].flags = ["--election-timeout=5000"]
        with cluster.start().client() as client:
            client.put("key")
            for method, request in user("a"), grant(10, 7):
                client.call(method, request)
        stop_etcd(cluster)
        for member in cluster.start().members:
            member.wait_log("2 of 2 members have the contents of this one")
