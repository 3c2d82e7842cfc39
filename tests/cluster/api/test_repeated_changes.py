"""Revisions that change a key twice: a txn may put a key and delete all keys from one on."""

from tests.lib import Cluster, Target, expect, options, released_build, until
from tests.lib.wire.calls import Caller
from tests.lib.wire.protobuf import fields_of, msg
from tests.recovery.archiving import hash_at
from tests.recovery.reverting import compact, delete_op, insist, put_op, txn


def test_observe_skips_a_candidate_that_its_revision_deletes() -> None:
    with Cluster(1) as cluster, cluster.start().client() as client, Caller(cluster.members[0]) as caller:
        leaders = caller.channel.unary_stream("/v3electionpb.Election/Observe")(msg((1, "vote")), timeout=60)
        until("the observer waits", lambda: cluster.members[0].metric("etcd_debugging_mvcc_watcher_total"))
        txn(client, put_op(b"vote/a", b"v"), delete_op(b"vote/", b"\0"))
        client.put("vote/b", "v")
        expect("the first leader", fields_of(fields_of(next(leaders))[2][0])[1], [b"vote/b"])
        leaders.cancel()


@options(needs=["install", "released:0.3.0"])
def test_a_compaction_there_gives_the_hash_of_the_earlier_release() -> None:
    with Cluster(2) as cluster:
        old, new = cluster.members
        old.target = Target("conclave", released_build("0.3.0"))
        cluster.start()
        put, delete = put_op(b"k", b"v"), delete_op(b"a", b"\0")
        with old.client() as at_old, new.client() as at_new:
            for ops in (delete, put), (put, delete), (delete, put, delete):
                at_new.put("k", "before")
                revision = txn(at_new, *ops)
                compact(at_new, revision)
                for last in revision, txn(at_new, put_op(b"z", b"v")), txn(at_new, delete):
                    at_old.get("k")
                    expect(f"the hash of revision {last}", hash_at(at_old, last), hash_at(at_new, last))
            for member, client in (old, at_old), (new, at_new):
                member.stop()
                member.start()
                insist(client.get, "k")
            expect("the hash after restarts", insist(hash_at, at_old, 0), insist(hash_at, at_new, 0))
