"""etcd refuses our simple tokens at once."""

from tests.lib import Cluster, Target, expect, until
from tests.parity.tokens import flags, log_in, show


def test_etcd_with_a_shorter_log_refuses_them():
    """It would wait for the index of a token that it takes for its own, and the client would never log in again."""
    with Cluster(1, flags(600)) as cluster, Cluster(1, flags(600), target=Target("etcd")) as etcd:
        cluster.start().enable_auth()
        etcd.start().enable_auth()
        with cluster.client() as root:
            until("the log is long", lambda: root.put("k").header.revision >= 50, pause_s=0)
        token = log_in(cluster.members[0])
        with etcd.client() as root:
            expect("etcd's log is shorter", root.status(timeout=60).raftIndex < 50)
        expect("etcd refuses the token", show(etcd.members[0], token, timeout_s=30), False)
