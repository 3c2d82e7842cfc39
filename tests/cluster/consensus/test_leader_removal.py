"""`member remove` of the leader succeeds at a follower, although the leader hands over first."""

from tests.cluster.shared.membership import ctl, ids
from tests.lib import Failure, options
from tests.lib.harness import Cluster


@options(not_on_etcd="its leader does not hand over")
def test_remove_leader_at_a_follower(target):
    with Cluster(target, 4, ["--strict-reconfig-check=false"]) as cluster:
        cluster.start()
        while len(cluster.members) > 1:
            leader = cluster.wait_leader()
            via = next(m for m in cluster.members if m is not leader)
            leader_id = ids(leader)[leader.name]
            ctl(via, "--command-timeout=30s", "member", "remove", leader_id)
            if leader.name in ids(via):
                raise Failure(f"{leader.name} is still a member")
            leader.proc.wait(30)
            cluster.members.remove(leader)
            leader.destroy()
        cluster.stop()
    return "from four members to one"
