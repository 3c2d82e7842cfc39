"""Revisions that change a key twice: a txn may put a key and delete all keys from one on."""

from tests.lib import Cluster, expect, until
from tests.lib.wire.calls import Caller
from tests.lib.wire.protobuf import fields_of, msg
from tests.recovery.reverting import delete_op, put_op, txn


def test_observe_skips_a_candidate_that_its_revision_deletes() -> None:
    with Cluster(1) as cluster, cluster.start().client() as client, Caller(cluster.members[0]) as caller:
        leaders = caller.channel.unary_stream("/v3electionpb.Election/Observe")(msg((1, "vote")), timeout=60)
        until("the observer waits", lambda: cluster.members[0].metric("etcd_debugging_mvcc_watcher_total"))
        txn(client, put_op(b"vote/a", b"v"), delete_op(b"vote/", b"\0"))
        client.put("vote/b", "v")
        expect("the first leader", fields_of(fields_of(next(leaders))[2][0])[1], [b"vote/b"])
        leaders.cancel()
