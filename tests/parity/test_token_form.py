"""etcd refuses our simple tokens at once, and members of earlier releases still get tokens that they accept."""

from tests.lib import Cluster, Target, expect, options, released_build, until
from tests.lib.wire.protobuf import msg
from tests.parity.tokens import SCALE, expect_valid, flags, log_in, log_out, paced, show, verdict

WITH_RELEASES = ["install", "released:0.2.0"]


def restart_without(cluster, absent):
    """Afterwards no running member has ever reached the absent one. Returns the others."""
    others = [m for m in cluster.members if m is not absent]
    for member in cluster.members:
        member.stop()
    for member in others:
        member.launch()
    return others


def start_mixed(cluster):
    """The last member runs 0.2.0, and is returned."""
    cluster.members[-1].target = Target("conclave", released_build("0.2.0"))
    cluster.start().enable_auth()
    return cluster.members[-1]


def test_etcd_with_a_shorter_log_refuses_them():
    """It would wait for the index of a token that it takes for its own, and the client would never log in again."""
    with Cluster(3, flags(600)) as cluster, Cluster(1, flags(600), target=Target("etcd")) as etcd:
        cluster.start().enable_auth()
        etcd.start().enable_auth()
        with cluster.client() as root:
            until("the log is long", lambda: root.put("k").header.revision >= 50, pause_s=0)
        tokens = {"with all members": log_in(cluster.members[0]),
                  "after a restart with a member down": log_in(restart_without(cluster, cluster.members[2])[0])}
        with etcd.client() as root:
            expect("etcd's log is shorter", root.status(timeout=60).raftIndex < 50)
        for when, token in tokens.items():
            expect(f"etcd refuses a token issued {when}", show(etcd.members[0], token, timeout_s=30), False)


@options(needs=WITH_RELEASES)
def test_an_earlier_release_that_returns_costs_one_login():
    with Cluster(3, flags(600)) as cluster:
        old = start_mixed(cluster)
        others = restart_without(cluster, old)
        log_in(others[0])
        old.launch()
        for member in others:
            until(f"a token of {member} is accepted", lambda m=member: verdict(old, log_in(m)))
        old.stop()
        token = log_in(others[0])
        expect(f"{token} has the old form while that member restarts", token[-1].isdigit())


@options(needs=WITH_RELEASES, network=True)
def test_an_earlier_release_that_only_the_leader_reaches():
    with Cluster(3, flags(600)) as cluster:
        old, (leader, restarted, _) = start_mixed(cluster), cluster.members
        cluster.move_leader(leader)
        restarted.stop()
        cluster.links.cut(restarted, old)
        restarted.launch()
        until("its token is accepted", lambda: verdict(old, log_in(restarted)))


@paced(needs=WITH_RELEASES)
def test_a_refusal_by_an_earlier_release_does_not_end_a_waiters_token(scale=SCALE):
    """That member has missed the login, and so gets a token that it cannot parse."""
    with Cluster(3, flags(8, scale)) as cluster:
        old = start_mixed(cluster)
        member, _ = restart_without(cluster, old)
        proxy, root = cluster.add_proxy(), cluster.client(member)
        for lease in 1, 2:
            root.call("Lease/LeaseGrant", msg((1, 3600), (2, lease)))
        root.call("/v3lockpb.Lock/Lock", msg((1, "l"), (2, 1)))
        token = log_in(proxy)
        waiter = cluster.client(proxy).channel.unary_unary("/v3lockpb.Lock/Lock").future(
            msg((1, "l"), (2, 2)), metadata=[("token", token)], wait_for_ready=True)
        until("it is in the queue", lambda: expect_valid("its token", verdict(member, token, passive=True)) and
              root.range("l", prefix=True).count == 2)
        old.launch()
        until("a renewal is refused", lambda: old.metric(
            'grpc_server_handled_total{grpc_code="Unauthenticated",grpc_method="Range",grpc_service="etcdserverpb.KV",'
            'grpc_type="unary"}'), pause_s=0.1)
        idle = log_in(member)
        until("a younger token expires", lambda: show(member, idle, passive=True) is False, 60 * scale, pause_s=0.2)
        expect_valid("the waiter's token", verdict(member, token, passive=True))
        expect("it still waits", not waiter.done())


@options(needs=WITH_RELEASES)
def test_proxy_takes_a_logout_to_a_member_that_knows_it():
    with Cluster(3, flags(600)) as cluster:
        start_mixed(cluster)
        new, proxy = cluster.members[0], cluster.add_proxy()
        proxy.wait_metric("conclave_proxyd_endpoints_available", 3)
        for token in [log_in(new) for _ in range(9)]:
            expect("the logout", log_out(proxy, token), (200, {"revoked": True}))
