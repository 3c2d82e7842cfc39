"""Who leads: leader-priority, and a leader's slow disk."""

from tests.lib import Cluster, error_of, expect, options, throughout, until
from tests.lib.checks import WAIT_S
from tests.lib.wire.protobuf import msg


def with_priorities(cluster, *priorities):
    for member, priority in zip(cluster.members, priorities):
        member.flags = [f"--leader-priority={priority}"]
    return cluster.start().members


def wait_leads(cluster, member, timeout_s=WAIT_S):
    until(f"{member} leads", lambda: cluster.leader() is member, timeout_s, pause_s=0.2)


def test_preferred_member_leads_whenever_it_is_up():
    with Cluster(3) as cluster:
        _, second, first = with_priorities(cluster, 0, 1, 2)
        wait_leads(cluster, first)
        first.crash()
        wait_leads(cluster, second)
        first.start()
        wait_leads(cluster, first)


def test_tie_breaker_leads_if_it_has_the_only_complete_log():
    with Cluster(3) as cluster:
        small, behind, first = with_priorities(cluster, 0, 1, 2)
        wait_leads(cluster, first)
        behind.stop()
        with first.client() as client:
            client.put("key", "value")
        first.crash()
        behind.start()
        wait_leads(cluster, behind)
        with behind.client(wait_for_ready=True) as client:
            expect("the value", client.get("key")[0].value, b"value")
        small.wait_log("has a higher leader-priority")


@options(network=True, cases=("stop", "removal"))
def test_preferred_leader_that_leaves_does_not_lead_again(how):
    """Its successor needs the distant member for the removal, and a client that is slow to leave delays the stop."""
    with Cluster(3, ["--child-watchdog-timeout=10m"]) as cluster:
        distant, second, first = with_priorities(cluster, 0, 1, 2)
        wait_leads(cluster, first)
        cluster.remove_member(cluster.add_member(learner=True))  # Now it is steady, and all are connected for long enough.
        cluster.links.delay(0.3, distant)
        seen = second.log_mark()
        if how == "removal":
            with first.client() as client:
                client.call("Cluster/MemberRemove", msg((1, first.id)))
            cluster.members.remove(first)
            cluster.others.append(first)
        else:
            paused = first.pause(["gatewayd"])
            first.terminate()
            until(f"{second} leads", lambda: "this one" in second.log()[seen:])
            throughout(f"{second} does not hand back", lambda: "handing leadership" not in second.log()[seen:], 1)
            first.resume(paused)
            first.stop()
        second.expect_not_logged("handing leadership", seen)
        cluster.heal()


def test_member_that_lags_with_a_hung_stored_refuses_to_lead():
    with Cluster(3) as cluster:
        cluster.start()
        leader, member = cluster.wait_leader(), cluster.followers()[0]
        paused, seen = member.pause(["stored"]), member.log_mark()
        with leader.client() as client:
            client.put("key", "value")
            member.wait_state("lagging", "hung")
            expect("the move fails", error_of(client.call, "Maintenance/MoveLeader", msg((1, member.id)), timeout=3) is not None)
        member.expect_not_logged("this one", seen)
        member.resume(paused)


@options(cases=("slow", "hung"), timeout_s=400)
def test_leader_gives_way_to_faster_disks(how):
    """Even the preferred one, which does not take over again while its disk stays as it is."""
    with Cluster(3, disks=True) as cluster:
        first, other, _ = with_priorities(cluster, 2, 1, 1)
        wait_leads(cluster, first)
        if how == "hung":
            first.disk.hang()
        else:
            first.disk.slow(0.3)
        with other.client() as client:
            def another_leads():
                error_of(client.put, "key", "value")
                return cluster.leader() not in (first, None)
            until("another member leads", another_leads)
            throughout("another member leads", another_leads, 5)
        cluster.heal()
        wait_leads(cluster, first, 90)


def test_leader_stays_if_all_disks_are_slow():
    with Cluster(3, disks=True) as cluster:
        cluster.start()
        leader = cluster.wait_leader()
        for member in cluster.members:
            member.disk.slow(1.2)
        with cluster.followers()[0].client() as client:
            for _ in range(5):
                client.put("key", "value", timeout=30)
        leader.expect_not_logged("giving up leadership")
        cluster.heal()


@options(network=True)
def test_preferred_member_that_misses_a_voter_stays_follower():
    with Cluster(3) as cluster:
        leader, preferred, third = with_priorities(cluster, 1, 0, 0)
        wait_leads(cluster, leader)
        preferred.stop()
        cluster.links.cut(preferred, [third])
        preferred.flags = ["--leader-priority=2"]
        preferred.start()
        throughout(f"{leader} has no reason to give way", lambda: "has a higher leader-priority" not in leader.log(), 6)
        cluster.heal()
        wait_leads(cluster, preferred)
