"""The replacement of a lost member while other members are not healthy."""

import re

from tests.lib import Cluster, pb, until


def test_standby_with_a_hung_stored_is_not_promoted():
    """Only one member has replace-after, so the replacement pauses while the other one leads."""
    with Cluster(3, disks=True) as cluster:
        healer, other, lost = cluster.members
        healer.flags = ["--replace-after=3s"]
        cluster.start()
        standby = cluster.add_proxy(["--standby", "--child-watchdog-timeout=10m"])
        standby.disk.hang()
        cluster.move_leader(healer)
        lost.stop()
        until("the standby is added", lambda: "step 1 of 3" in healer.log())
        cluster.move_leader(other)
        standby.disk.heal()
        with other.client() as client:
            def is_published():
                listed = client.call("Cluster/MemberList", b"", pb.MemberListResponse).members
                return any(m.name and standby.peer_url in m.peerURLs for m in listed)

            until("the learner has caught up", lambda: is_published() and "member state: learner" in standby.log())
            paused = standby.pause(["stored"])
            client.put("key", "value")
            until("the learner is stalled", lambda: "member state: stalled" in standby.log().rpartition("state: learner")[2])
            cluster.move_leader(healer)
            until("the leader warns, or promotes it", lambda: re.search("has waited for|step 3 of 3", healer.log()), 60)
            healer.wait_log("step 2 of 3")
            healer.expect_not_logged("step 3 of 3")
            standby.resume(paused)
            until("the standby is promoted", lambda: "step 3 of 3" in healer.log())
