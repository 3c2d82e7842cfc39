"""Streams through a proxy outlive both their token and their member, for as long as their user is allowed."""

import contextlib
import pathlib

import grpc

from tests.lib import Cluster, error_of, expect, expect_in, options, until
from tests.lib.client import ROOT
from tests.lib.wire.calls import Caller
from tests.lib.wire.protobuf import fields_of, msg
from tests.lib.wire.watch_stream import WatchStream
from tests.parity.tokens import SCALE, flags, log_in, log_out, show

NOT_ON_ETCD = "etcd has no such proxy"
KEY, TTL_S, WAIT_S = "e/k", 4, 240
PERMISSION = msg((1, 2), (2, "e/"), (3, "l"))  # also for the key that show() reads
LOCK = "/v3lockpb.Lock/Lock"


def start(cluster, kind):
    if kind == "jwt":
        pathlib.Path(cluster.dir, "key").write_bytes(b"k" * 32)
        cluster.flags.append(f"--auth-token=jwt,sign-method=HS256,priv-key={cluster.dir}/key,ttl={2 * TTL_S}s")
    cluster.start().enable_auth()


def as_root(cluster, name, request):
    with cluster.client(cluster.wait_leader()) as root:
        return root.call(name, request)


def add_user(cluster, name):
    for call, request in (("RoleAdd", msg((1, name))), ("RoleGrantPermission", msg((1, name), (2, PERMISSION))),
                          ("UserAdd", msg((1, name), (2, "pw"))), ("UserGrantRole", msg((1, name), (2, name)))):
        as_root(cluster, f"Auth/{call}", request)
    return name, "pw"


def put(cluster, value):
    as_root(cluster, "KV/Put", msg((1, KEY), (2, value)))


def watch(stack, proxy, token):
    stream = stack.enter_context(WatchStream(proxy.address, [("token", token)]))
    stream.create(key=KEY.encode())
    expect("the refusal of the watch", stream.next().cancel_reason, "")
    return stream


def next_value(stream):
    """None if the watch has ended."""
    response = stream.responses.get(timeout=60)
    return None if isinstance(response, grpc.RpcError) or response.canceled else response.events[0].kv.value.decode()


def wait_expired(cluster, *tokens):
    until("the tokens expire", lambda: all(show(cluster.wait_leader(), token, passive=True) is False for token in tokens),
          90, pause_s=0.3)


def ticket_of(member, token):
    status, text = member.http("/conclave/ticket", "", 30, {"Authorization": token})
    return text if status == 200 else status


def lose_power(cluster):
    for member in cluster.members:
        member.crash()
    cluster.start()


def wait_for_ticket(proxy, token):
    """A proxy asks for the ticket at once, and nothing shows that it has it. This takes a TTL, and keeps the token valid."""
    idle = log_in(proxy, ROOT)
    until("another token expires", lambda: show(proxy, token) and show(proxy, idle, passive=True) is False, pause_s=0.2)


@options(cases=["simple-rolling", "jwt-rolling", "simple-all", "simple-single"], not_on_etcd=NOT_ON_ETCD, timeout_s=600)
def test_streams_survive_restarts(case):
    kind, way = case.split("-")
    with Cluster(1 if way == "single" else 3, flags(TTL_S)) as cluster, contextlib.ExitStack() as stack:
        start(cluster, kind)
        proxy, ann = cluster.add_proxy(), add_user(cluster, "ann")
        put(cluster, "first")
        for lease in 1, 2:
            as_root(cluster, "Lease/LeaseGrant", msg((1, 600), (2, lease)))
        as_root(cluster, "KV/Put", msg((1, "e/lock/holder"), (3, 1)))

        client = stack.enter_context(proxy.client(user=ann))
        renewals = stack.enter_context(client.stream("Lease/LeaseKeepAlive", timeout=WAIT_S))

        def renew():
            renewals.send(msg((1, 1)))
            return fields_of(next(renewals))[3][0]

        expect("a renewal", renew(), 600)
        events = watch(stack, proxy, token := log_in(proxy, ann))
        caller = stack.enter_context(Caller(proxy, token))
        leaders = caller.channel.unary_stream("/v3electionpb.Election/Observe")(
            msg((1, "e")), metadata=caller.metadata, timeout=WAIT_S)
        next(leaders)
        waiter = caller.channel.unary_unary(LOCK).future(
            msg((1, "e/lock"), (2, 2)), metadata=[("token", last := log_in(proxy, ann))], timeout=WAIT_S)
        wait_expired(cluster, client.token, token, *[last] * (kind == "jwt"))  # A waiter uses a simple token.
        add_user(cluster, "bob")
        expect("a renewal after a change of another user", renew(), 600)

        for member in cluster.members[:3 if way == "rolling" else 1]:
            if way == "all":
                lose_power(cluster)
            else:
                member.stop()
                member.start()
            until(f"{member} knows the tokens", lambda member=member: show(member, token, passive=True) is False)
            put(cluster, member.name)
            expect("the event", next_value(events), member.name)
            expect("the leader's value", fields_of(fields_of(next(leaders))[2][0])[5], [member.name.encode()])
            expect("a renewal", renew(), 600)
        as_root(cluster, "KV/DeleteRange", msg((1, "e/lock/holder")))
        expect("the key of the lock", fields_of(waiter.result())[2], [b"e/lock/2"])

        expect("a read with the token", show(proxy, token), False)
        events.create(key=KEY.encode())
        expect_in("invalid auth token", events.next().cancel_reason)
        put(cluster, "last")
        expect("the event after a refused watch", next_value(events), "last")


@options(cases=["simple", "jwt"], not_on_etcd=NOT_ON_ETCD, timeout_s=600)
def test_watch_ends_with_a_revocation_that_the_proxy_has_missed(kind):
    with Cluster(3, flags(TTL_S, SCALE)) as cluster, contextlib.ExitStack() as stack:
        start(cluster, kind)
        proxy = cluster.add_proxy(["--child-watchdog-timeout=10m"])
        users = {name: add_user(cluster, name) for name in ("deleted", "replaced", "changed", "revoked", "allowed")}
        tokens, watches = {}, {}
        for name, user in users.items():
            tokens[name] = log_in(proxy, user)
            watches[name] = watch(stack, proxy, tokens[name])
        wait_expired(cluster, *tokens.values())
        if kind == "simple":
            watches["logged out"] = watch(stack, proxy, leaver := log_in(proxy, users["allowed"]))
            wait_for_ticket(proxy, leaver)

        proxy.freeze()
        if kind == "simple":
            expect("the logout", log_out(cluster.wait_leader(), leaver)[0], 200)
        for member in cluster.members:
            member.kill_and_recover("gatewayd")
        for name in "deleted", "replaced":
            as_root(cluster, "Auth/UserDelete", msg((1, name)))
        as_root(cluster, "Auth/UserAdd", msg((1, "replaced"), (2, "pw")))
        as_root(cluster, "Auth/UserGrantRole", msg((1, "replaced"), (2, "replaced")))
        as_root(cluster, "Auth/UserChangePassword", msg((1, "changed"), (2, "new")))
        as_root(cluster, "Auth/UserRevokeRole", msg((1, "revoked"), (2, "revoked")))
        put(cluster, "secret")
        proxy.thaw()
        expect("who gets the event", {name for name, stream in watches.items() if next_value(stream) is not None}, {"allowed"})


@options(not_on_etcd=NOT_ON_ETCD, timeout_s=600)
def test_revocations_outlast_the_table_of_tokens():
    with Cluster(1, flags(TTL_S, SCALE)) as cluster, contextlib.ExitStack() as stack:
        start(cluster, "simple")
        proxy, member = cluster.add_proxy(["--child-watchdog-timeout=10m"]), cluster.members[0]
        users = {name: add_user(cluster, name) for name in ("replaced", "changed", "allowed")}
        watches = {name: watch(stack, proxy, log_in(proxy, user)) for name, user in users.items()}
        as_root(cluster, "Lease/LeaseGrant", msg((1, 600), (2, 1)))
        client = stack.enter_context(proxy.client(user=users["allowed"]))
        renewals = stack.enter_context(client.stream("Lease/LeaseKeepAlive", timeout=WAIT_S))
        renewals.send(msg((1, 1)))
        next(renewals)
        leaver = watch(stack, proxy, client.token)
        wait_for_ticket(proxy, client.token)
        expect("the logout", log_out(member, client.token)[0], 200)
        expect("the watch after its logout", next_value(leaver), None)
        expect_in("invalid auth token", str(error_of(next, renewals)))

        proxy.freeze()
        member.kill_and_recover("gatewayd")
        as_root(cluster, "Auth/UserDelete", msg((1, "replaced")))
        as_root(cluster, "Auth/UserAdd", msg((1, "replaced"), (2, "pw")))
        as_root(cluster, "Auth/UserGrantRole", msg((1, "replaced"), (2, "replaced")))
        as_root(cluster, "Auth/UserChangePassword", msg((1, "changed"), (2, "new")))
        lose_power(cluster)
        put(cluster, "secret")
        proxy.thaw()
        expect("who gets the event", {name for name, stream in watches.items() if next_value(stream) is not None}, {"allowed"})


@options(cases=["simple", "jwt"], not_on_etcd="etcd has no tickets")
def test_ticket_permits_nothing_else(kind):
    with Cluster(1, flags(TTL_S)) as cluster, contextlib.ExitStack() as stack:
        start(cluster, kind)
        member, ann = cluster.members[0], add_user(cluster, "ann")
        ticket = ticket_of(member, token := log_in(member, ann))
        other = log_in(member)
        wait_expired(cluster, token, other)
        expect("a ticket for an expired token", ticket_of(member, token), 401)
        caller = stack.enter_context(Caller(member))

        def code_of(method, request, shown_token=token, shown_ticket=ticket):
            caller.metadata = [("token", shown_token), ("x-conclave-ticket", shown_ticket)]
            return caller.call("/etcdserverpb." + method, request)[0][0]

        oldest = msg((1, KEY), (3, 1), (6, 2))
        look, read = (msg((2, msg((1, oldest + msg((8, keys_only)))))) for keys_only in (1, 0))
        write, guess = msg((2, msg((2, msg((1, KEY)))))), msg((1, msg((2, 3), (3, KEY), (7, "value"))))
        expect("the look of a waiter", code_of("KV/Txn", look), grpc.StatusCode.OK)
        expect("the others", {
            code_of("KV/Txn", read), code_of("KV/Txn", guess + look), code_of("KV/Txn", look + write),
            code_of("KV/Put", msg((1, KEY))), code_of("KV/Range", msg((1, KEY))),
            code_of("Lease/LeaseGrant", msg((1, 60))), code_of("KV/Txn", look, other),
            code_of("KV/Txn", look, other, ticket.removesuffix(token) + other),
            code_of("KV/Txn", look, token, "f" + ticket[1:]),
            code_of("KV/Txn", look, token, ticket[:24] + "0" * 32 + token)}, {grpc.StatusCode.UNAUTHENTICATED})

        as_root(cluster, "Auth/AuthDisable", b"")
        expect("a look without logins", code_of("KV/Txn", look), grpc.StatusCode.OK)
        with member.client(user=None) as anybody:
            anybody.call("Auth/AuthEnable", b"")
        expect("a look once they are back", code_of("KV/Txn", look),  # Disabling them logs out the simple tokens.
               grpc.StatusCode.UNAUTHENTICATED if kind == "simple" else grpc.StatusCode.OK)
