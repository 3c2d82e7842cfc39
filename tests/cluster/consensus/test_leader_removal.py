"""`member remove` of the leader succeeds at a follower, although the leader hands over first."""

from tests.cluster.shared.membership import ctl, ids
from tests.lib import Failure, options, released_build
from tests.lib.harness import Cluster, Target


def remove_leaders(target, count, old=None):
    """With `old`, every second member runs that release, and one of those gets the requests."""
    with Cluster(target, count, ["--strict-reconfig-check=false"]) as cluster:
        olds = cluster.members[::2] if old else []
        for m in olds:
            m.args = lambda args=m.args: [old.program, *args()[1:]]
        cluster.start()
        while len(cluster.members) > max(len(olds), 1):
            leader = cluster.wait_leader()
            if leader in olds:
                ctl(leader, "move-leader", ids(leader)[next(m.name for m in cluster.members if m not in olds)])
                continue
            via = next(m for m in olds or cluster.members if m is not leader)
            leader_id = ids(leader)[leader.name]
            ctl(via, "--command-timeout=30s", "member", "remove", leader_id)
            if leader.name in ids(via):
                raise Failure(f"{leader.name} is still a member")
            leader.proc.wait(30)
            cluster.members.remove(leader)
            leader.destroy()
        cluster.stop()


@options(not_on_etcd="its leader does not hand over")
def test_remove_leader_at_a_follower(target):
    remove_leaders(target, 4)
    return "from four members to one"


@options(not_on_etcd="it needs the released builds", needs=("install", "released:0.1.0-early", "released:0.1.0"))
def test_remove_leader_at_a_released_follower(target):
    for release in "0.1.0-early", "0.1.0":
        remove_leaders(target, 3, Target("conclave", released_build(release)))
    return "0.1.0-early and 0.1.0"
