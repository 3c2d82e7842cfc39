"""A member that was away or paused catches up from the log or from a snapshot."""

import re
import time

from tests.cluster.shared.workload import bulk_put, finish
from tests.lib import Failure, options, until
from tests.lib.harness import Cluster
from tests.lib.load import Load


@options(timeout_s=400)
def test_away_for_100000_writes(target):
    flags = ["--snapshot-count", "10000"]
    with Cluster(target, 3, flags).start() as cluster:
        late = cluster.pick("follower")
        others = [m for m in cluster.members if m is not late]
        late.stop()
        leader = cluster.wait_leader(others)
        start = time.monotonic()
        done = bulk_put(leader, 100000, 20)
        took = time.monotonic() - start
        if done < 100000:
            raise Failure(f"only {done} of 100000 puts were answered")
        cluster.settle()
        revision = others[0].contents()[1]
        if revision < 100000:
            raise Failure(f"revision is {revision} after 100000 puts")
        with Load(others, clients=4) as load:
            load.wait_more(20)
            late.launch()
            late.wait_healthy(120)
            until("the late member caught up", lambda: late.contents()[1] >= revision, 120)
            load.wait_more(20)
            summary = finish(cluster, load)
        return f"100000 puts in {took:.0f} s; {summary}"


@options(timeout_s=400)
def test_away_beyond_the_log(target):
    """The others no longer hold what it misses, so a snapshot is sent, with writes going on."""
    with Cluster(target, 3, ["--snapshot-count", "1000"]).start() as cluster:
        late = cluster.pick("follower")
        others = [m for m in cluster.members if m is not late]
        late.stop()
        if bulk_put(cluster.wait_leader(others), 30000, 20) < 30000:
            raise Failure("not all puts were answered")
        if not target.is_etcd:
            until("the others drop the older log", lambda: min(m.raft_log_start() for m in others) > 20000, 60)
        cluster.settle()
        revision = others[0].contents()[1]
        with Load(others, clients=4) as load:
            load.press(others[0])
            load.wait_more(20)
            late.launch()
            late.wait_healthy(60)
            until("the late member caught up", lambda: late.contents()[1] >= revision, 60)
            load.wait_more(20)
            late.kill("stored")  # what was received is durable
            late.wait_healthy()
            load.wait_more(20)
            return finish(cluster, load)


def test_paused_for_many_writes(target):
    """As above, but the member is frozen, and its connections with it."""
    with Cluster(target, 3, ["--snapshot-count", "2000"]).start() as cluster:
        late = cluster.pick("follower")
        others = [m for m in cluster.members if m is not late]
        pids = late.pause(["supervisor"] if target.is_etcd else ["raftd", "stored"])
        done = bulk_put(cluster.wait_leader(others), 20000, 10)
        if done < 20000:
            raise Failure(f"only {done} of 20000 puts were answered")
        cluster.settle(others)
        revision = others[0].contents()[1]
        late.resume(pids)
        late.wait_healthy()
        until("the late member caught up", lambda: late.contents()[1] >= revision, 60)
        cluster.wait_healthy()
        cluster.check_equal()
        cluster.stop()
        return "equal"


@options(not_on_etcd="in Conclave's words", timeout_s=400)
def test_stopped_while_sent_the_keyspace(target):
    """Its kernel takes no more, so that connection ends, while the one for messages stands. Or it has room for all
    that may be under way: then the transfer goes on where it was."""
    flags = ["--snapshot-count", "100", "--experimental-snapshot-catchup-entries", "10"]
    with Cluster(target, 3, flags).start() as cluster:
        late = cluster.pick("follower")
        others = [m for m in cluster.members if m is not late]
        late.stop()
        with cluster.wait_leader(others).client() as c:
            for i in range(250):
                c.put(f"key{i % 10}", "v" * 1000000, timeout=30)
        cluster.settle()
        revision = others[0].contents()[1]
        said = lambda what: any(re.search(what, m.log()) for m in others)
        until("the log is shorter", lambda: said(r"the log begins at \d{3}"))
        late.launch()
        until("the keyspace is on its way", lambda: said("sending the state at index"))
        pids = late.pause(["raftd"])
        try:
            until("it is given up", lambda: said("failed: the connection broke"), 12)
            how = "sent anew"
        except Failure:
            how = "went on"
        late.resume(pids)
        late.wait_healthy(30)  # It serves no reads before.
        if late.contents()[1] < revision:
            raise Failure("the late member is healthy before it has caught up")
        cluster.stop()
        return how
