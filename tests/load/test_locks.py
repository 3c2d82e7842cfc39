"""Locks and campaigns whose entry into the queue takes long, because a disk hangs or others flood."""

import contextlib

from tests.lib import expect, options, until, wire
from tests.load.clock import ClockedCluster, short_hang

PATHS = ("/v3lockpb.Lock/Lock", "/v3electionpb.Election/Campaign")
FLOOD = 300


def contend(connection, path, name, lease, headers=()):
    return connection.start(path, wire.msg((1, name), (2, lease)), headers, end=True)


def test_a_waiter_that_leaves_during_its_entry_is_withdrawn():
    with ClockedCluster(1, disks=True).start() as cluster, cluster.client() as client:
        member = cluster.members[0]
        for number, path in enumerate(PATHS):
            name, (holder, canceled, late) = f"lock{number}", (client.grant(600) for _ in range(3))
            with wire.Http2(member.endpoint()) as connection:
                expect("the first call", connection.finish(contend(connection, path, name, holder)).code, 0)
                before = client.status(10).header.revision
                with short_hang(member):
                    calls = [contend(connection, path, each, lease)
                             for each, lease in ((name + "free", canceled), (name, holder), (name, canceled))]
                    expiring = contend(connection, path, name, late, {"grpc-timeout": "300m"})
                    connection.ping()
                    cluster.clock.run_for(0.31)
                    connection.finish(expiring)
                    for call in calls:
                        connection.cancel(call)
                    connection.ping()
            until("four entries and two withdrawals", lambda before=before: client.status(10).header.revision >= before + 6)
            client.put("barrier")
            expect("the queue, in which a repeated call has left the holder",
                   [kv.lease for kv in client.range(name + "/", prefix=True).kvs], [holder])
            expect("keys that have won, which their client may be using", client.range(name + "free/", prefix=True).count, 1)


@options(cases=["member", "proxy"])
def test_a_repeated_call_that_leaves_during_its_put(place):
    """Its put has made the first call's withdrawal fail, so it has to withdraw the key itself, unless that holds the lock."""
    with ClockedCluster(1, disks=True).start() as cluster, cluster.client() as client:
        member = cluster.members[0]
        node = cluster.add_proxy() if place == "proxy" else member
        for number, path in enumerate(PATHS):
            name, holder, waiter = f"lock{number}", client.grant(600), client.grant(600)

            def queue(name=name):
                return [kv.lease for kv in client.range(name + "/", prefix=True, sort_target="CREATE").kvs]

            with wire.Http2(node.endpoint()) as connection:
                for _ in range(2):
                    expect("the holder's call", connection.finish(contend(connection, path, name, holder)).code, 0)
                first = contend(connection, path, name, waiter)
                until("the waiter is queued", lambda: len(queue()) == 2)
                with short_hang(member):
                    repeated = [contend(connection, path, name, lease) for lease in (holder, waiter)]
                    until("both puts are in flight", lambda: member.metric("etcd_server_proposals_pending") == 2)
                    for call in *repeated, first:
                        connection.cancel(call)
                    connection.ping()
            until("the waiter is withdrawn", lambda waiter=waiter: waiter not in queue())
            client.put("barrier")
            expect("the queue", queue(), [holder])


@options(cases=["member", "proxy"])
def test_a_repeated_call_does_not_withdraw_a_key_that_has_won(place):
    """The first call still waits, and the turn comes just before the withdrawal."""
    with ClockedCluster(1, disks=True).start() as cluster, cluster.client() as client:
        member = cluster.members[0]
        node = cluster.add_proxy() if place == "proxy" else member
        for number, path in enumerate(PATHS):
            name, holder, waiter = f"lock{number}", client.grant(600), client.grant(600)

            def puts(key=f"{name}/{waiter:x}"):
                return sum(kv.version for kv in client.range(key).kvs)

            with wire.Http2(node.endpoint()) as connection:
                expect("the holder's call", connection.finish(contend(connection, path, name, holder)).code, 0)
                first = contend(connection, path, name, waiter)
                until("the waiter is queued", lambda: puts() == 1)
                repeated = contend(connection, path, name, waiter)
                until("its key is put again", lambda: puts() == 2)
                with short_hang(member):
                    release = connection.start("/etcdserverpb.KV/DeleteRange", wire.msg((1, f"{name}/{holder:x}")), end=True)
                    until("the release is in flight", lambda: member.metric("etcd_server_proposals_pending") == 1)
                    connection.cancel(repeated)
                    until("the withdrawal is in flight", lambda: member.metric("etcd_server_proposals_pending") == 2)
                expect("the release and the first call", [connection.finish(call).code for call in (release, first)], [0, 0])
            client.put("barrier")
            expect("the winner's key", puts(), 2)


def lock_through_a_flooded_proxy():
    with ClockedCluster(1, disks=True).start() as cluster, contextlib.ExitStack() as stack:
        member, proxy = cluster.members[0], cluster.add_proxy()
        client = stack.enter_context(proxy.client())
        flooder, light = (stack.enter_context(wire.Http2(proxy.endpoint())) for _ in range(2))
        lease, received = client.grant(600), 'grpc_server_msg_received_total{grpc_method="Txn"*'
        with short_hang(member):
            calls = [contend(flooder, PATHS[0], f"k/{number}", lease) for number in range(FLOOD)]
            until("the member has the flood", lambda: member.metric(received) >= FLOOD)
            call = contend(light, PATHS[0], "k/light", lease)
            until("the member has the light lock", lambda: member.metric(received) > FLOOD)
        expect("the errors", {flooder.finish(each).code for each in calls} | {light.finish(call).code}, {0})
        return client.range("k/", prefix=True, sort_target="CREATE").kvs


def test_a_lock_passes_a_flood_of_locks_at_its_proxy():
    keys = lock_through_a_flooded_proxy()
    ahead = next(i for i, kv in enumerate(keys) if kv.key.startswith(b"k/light/"))
    expect(f"{ahead} locks of the flood went first, which is less than half", ahead < FLOOD // 2)
