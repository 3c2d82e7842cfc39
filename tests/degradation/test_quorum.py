"""Changes of membership that look harmless at the leader keep the quorum, or are refused."""

import os
import subprocess

from tests.lib import Cluster, error_of, expect, options, until
from tests.lib.ports import free_port
from tests.lib.wire.protobuf import msg


@options(cases=("founders", "joined"))
def test_updated_members_vote_until_their_restart(origin):
    """A member that joins has responded to its first connections before it knew its ID."""
    with Cluster(3 if origin == "founders" else 1) as cluster:
        cluster.start()
        if origin == "joined":
            joined = cluster.add_member()
            joined.start()
        followers = cluster.followers()
        with cluster.wait_leader().client() as client:
            for member in followers:
                member.peer_port = free_port()
                member.peer_url = f"http://127.0.0.1:{member.peer_port}"
                client.call("Cluster/MemberUpdate", msg((1, member.id), (2, member.peer_url)))
            client.put("key", "value")
        for member in followers:
            member.stop()
            member.start()
        cluster.heal()


@options(cases=("undone", "renamed"))
def test_removal_does_not_rely_on_a_mistyped_url(repair):
    with Cluster(3) as cluster:
        cluster.start()
        cluster.remove_member(cluster.add_member(learner=True))  # Now all have been connected for long enough.
        mistyped, healthy = cluster.followers()
        with cluster.wait_leader().client() as client:
            client.call("Cluster/MemberUpdate", msg((1, mistyped.id), (2, f"http://127.0.0.1:{free_port()}")))
            expect("the removal", error_of(client.call, "Cluster/MemberRemove", msg((1, healthy.id))),
                   "etcdserver: unhealthy cluster")
            url = mistyped.peer_url if repair == "undone" else f"http://localhost:{mistyped.peer_port}"
            client.call("Cluster/MemberUpdate", msg((1, mistyped.id), (2, url)))
        cluster.remove_member(healthy)


def test_removal_does_not_rely_on_a_mistyped_leader():
    with Cluster(3) as cluster:
        cluster.start()
        cluster.remove_member(cluster.add_member(learner=True))  # Now all have been connected for long enough.
        leader, follower = cluster.wait_leader(), cluster.followers()[0]
        with leader.client() as client:
            client.call("Cluster/MemberUpdate", msg((1, leader.id), (2, f"http://127.0.0.1:{free_port()}")))
            expect("the removal", error_of(client.call, "Cluster/MemberRemove", msg((1, follower.id))),
                   "etcdserver: unhealthy cluster")
            client.call("Cluster/MemberUpdate", msg((1, leader.id), (2, leader.peer_url)))
        cluster.remove_member(follower)


@options(namespaces=True)
def test_removal_does_not_rely_on_a_full_disk():
    with Cluster(3) as cluster:
        leader, healthy, full = cluster.members
        os.mkdir(full.data_dir)
        subprocess.run(["mount", "-t", "tmpfs", "-o", "size=512m,mode=700", "tmpfs", full.data_dir], check=True)
        try:
            cluster.start().move_leader(leader)
            cluster.remove_member(cluster.add_member(learner=True))  # Now all have been connected for long enough.
            space, junk = os.statvfs(full.data_dir), os.path.join(full.data_dir, "junk")
            subprocess.run(["fallocate", "-l", str(space.f_bavail * space.f_frsize - (8 << 20)), junk], check=True)
            full.wait_state("disk-full")
            with leader.client() as client:
                expect("the removal", error_of(client.call, "Cluster/MemberRemove", msg((1, healthy.id))),
                       "etcdserver: unhealthy cluster")
            os.unlink(junk)
            full.wait_state("serving")
            cluster.remove_member(healthy)
        finally:
            subprocess.run(["umount", "--lazy", full.data_dir], check=True)


@options(network=True)
def test_leader_stays_while_the_others_do_not_reach_each_other():
    with Cluster(3) as cluster:
        cluster.start()
        leader, (first, second) = cluster.wait_leader(), cluster.followers()
        seen = {member: member.log_mark() for member in cluster.members}
        cluster.links.cut(first, second)
        until("both have noticed", lambda: all("cannot reach member" in m.log()[seen[m]:] for m in (first, second)))
        with leader.client() as client:
            expect("the removal", error_of(client.call, "Cluster/MemberRemove", msg((1, leader.id))),
                   "etcdserver: request timed out")
        expect("the leader", cluster.wait_leader(), leader)
        first.wait_state("serving")
        second.wait_state("serving")
