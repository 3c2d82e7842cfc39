"""A watch ends when its user is deleted or loses the permission, and an anonymous one at `auth enable`."""

import contextlib
import os
import signal

import grpc

from tests.cluster.security.test_token_renewal import Command
from tests.lib import Cluster, expect, options, pb, until
from tests.lib.client import ROOT
from tests.lib.wire.protobuf import msg
from tests.parity.tokens import add_reader, flags

DENIED = "rpc error: code = PermissionDenied desc = etcdserver: permission denied"
NO_LATER_CHECK = "etcd checks a watch only when it begins"
LOSSES = {
    "RoleRevokePermission": lambda name: msg((1, name), (2, "a")),
    "UserRevokeRole": lambda name: msg((1, name), (2, name)),
    "RoleDelete": lambda name: msg((1, name)),
    "UserDelete": lambda name: msg((1, name)),
}


def open_watches(cluster, node, user):
    """One stream, whose watch 0 is on "a" and watch 1 on "b"."""
    stream = cluster.client(node, user=user).watch("a", timeout=120)
    stream.send(pb.WatchRequest(create_request=pb.WatchCreateRequest(key=b"b")))
    expect("the watches start", [(r.watch_id, r.canceled) for r in (next(stream), next(stream))], [(0, False), (1, False)])
    return stream


def news(stream, count):
    return {r.watch_id: r.cancel_reason if r.canceled else r.events[0].kv.value.decode()
            for r in (next(stream) for _ in range(count))}


@options(not_on_etcd=NO_LATER_CHECK)
def test_v3():
    with Cluster(3, flags(600)) as cluster:
        nodes = [cluster.start().followers()[0], cluster.add_proxy()]
        cluster.enable_auth()
        root = cluster.client()
        streams = {}
        for name in LOSSES:
            user = add_reader(root, name, "a", "b")
            streams[name] = [open_watches(cluster, node, user) for node in nodes * 2]
        add_reader(root, "other")
        root.call("Auth/UserChangePassword", msg((1, "other"), (2, "new")))
        for name, request in LOSSES.items():
            root.call(f"Auth/{name}", request(name))
            root.put("a", name)
            root.put("b", name)
            hit = streams.pop(name)
            for stream in hit:
                expect(f"after {name}", news(stream, 2), {0: DENIED, 1: name if name == "RoleRevokePermission" else DENIED})
                stream.close()
            for stream in [s for others in streams.values() for s in others]:
                expect("the watches of others", news(stream, 2), {0: name, 1: name})


@options(not_on_etcd=NO_LATER_CHECK)
def test_user_replaced_while_the_member_is_behind():
    """The member gets the deletion, the new user and its role together."""
    with Cluster(3, flags(600)) as cluster:
        cluster.start().enable_auth()
        behind = cluster.followers()[0]
        root = cluster.client(*(m for m in cluster.members if m is not behind))
        stream = open_watches(cluster, behind, add_reader(root, "u", "a", "b"))
        stored = behind.pid("stored")
        os.kill(stored, signal.SIGSTOP)
        try:
            root.call("Auth/UserDelete", msg((1, "u")))
            root.call("Auth/UserAdd", msg((1, "u"), (2, "other")))
            root.call("Auth/UserGrantRole", msg((1, "u"), (2, "u")))
            root.put("a", "secret")
            root.put("b", "secret")
        finally:
            os.kill(stored, signal.SIGCONT)
        expect("the watches of the deleted user", news(stream, 2), {0: DENIED, 1: DENIED})


def end_of(read):
    """The status code with which a call ends, or else what it has got."""
    try:
        return read()
    except grpc.RpcError as e:
        return e.code()


@options(not_on_etcd=NO_LATER_CHECK)
def test_auth_enable_ends_anonymous_streams():
    with Cluster(1, flags(600)) as cluster, contextlib.ExitStack() as stack:
        nodes = [cluster.start().members[0], cluster.add_proxy()]
        client = cluster.client(user=None)
        streams = [open_watches(cluster, node, None) for node in nodes * 2]  # Two share a watch at the proxy.
        channel = stack.enter_context(grpc.insecure_channel(nodes[0].address))
        lock = channel.unary_unary("/v3lockpb.Lock/Lock")
        lock(msg((1, "l"), (2, client.grant(600))), timeout=60)
        waiter = lock.future(msg((1, "l"), (2, client.grant(600))), timeout=60)
        observer = channel.unary_stream("/v3electionpb.Election/Observe")(msg((1, "l")), timeout=60)
        next(observer)
        until("the waiter is queued", lambda: client.range("l/", prefix=True).count == 2)
        login = "--user=" + ":".join(ROOT)
        commands = [Command(stack, node, login, "watch", "--rev=1", "c") for node in nodes]
        client.put("c", "before")
        for command in commands:
            command.wait_for("before")

        cluster.enable_auth()
        root = cluster.client()
        for key in "abc":
            root.put(key, "after")
        for stream in *streams, observer:
            expect("the end of a stream", end_of(stream.__next__), grpc.StatusCode.UNAVAILABLE)
        expect("the waiter fails", end_of(waiter.result) in (grpc.StatusCode.UNAVAILABLE, grpc.StatusCode.UNKNOWN))
        for command in commands:
            command.wait_for("after")
            expect("the events of a client with a login", command.output().split(), "PUT c before PUT c after".split())


@options(not_on_etcd=NO_LATER_CHECK)
def test_a_second_auth_enable_checks_users_again():
    with Cluster(1, flags(600)) as cluster:
        cluster.start().enable_auth()
        root = cluster.client()
        stream = open_watches(cluster, cluster.members[0], add_reader(root, "u", "a", "b"))
        root.call("Auth/AuthDisable")
        anonymous = cluster.client(user=None)
        anonymous.call("Auth/RoleRevokePermission", LOSSES["RoleRevokePermission"]("u"))
        anonymous.call("Auth/AuthEnable")
        root = cluster.client()
        root.put("a", "later")
        root.put("b", "later")
        expect("the watches", news(stream, 2), {0: DENIED, 1: "later"})
