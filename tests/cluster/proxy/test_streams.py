"""Streams and waits behind a proxy outlive their member, however it is lost."""

import contextlib
import json
import queue
import urllib.request

import grpc

from tests.cluster.shared.json_websocket import Socket, create
from tests.cluster.shared.proxy import ELECTION, LOCK, WAIT_S, ask, before, endpoints, has_key, queue_up, watchers
from tests.lib import expect, options, until
from tests.lib.harness import Cluster
from tests.lib.network import Network, ip
from tests.lib.wire import b64
from tests.lib.wire.calls import KV, LEASE, OK, PUT, Caller, op, rng, txn
from tests.lib.wire.protobuf import fields_of, msg
from tests.lib.wire.watch_stream import WatchStream

KEY = "vote/0"  # the first key below "vote", so it leads that election


def lines(proxy, path, request=None):
    body = json.dumps(request).encode() if request else None
    return map(json.loads, urllib.request.urlopen(proxy.client_url + path, body, timeout=WAIT_S))


# Each client yields once when its stream stands, and then gives the value of each round.

def json_watch(proxy, _caller):
    for line in lines(proxy, "/v3/watch", create(KEY)):
        yield [e["kv"]["value"] for e in line["result"].get("events", [])]


def websocket_watch(proxy, _caller):
    with Socket(proxy, "/v3/watch") as s:
        s.send(create(KEY))
        while True:
            yield [e["kv"]["value"] for e in s.result().get("events", [])]


def grpc_watch(proxy, _caller):
    with WatchStream(proxy.address) as s:
        s.create(key=KEY.encode())
        while True:
            yield [b64(e.kv.value.decode()) for e in s.next(WAIT_S).events]


def json_observer(proxy, _caller):
    for line in lines(proxy, "/v3/election/observe", {"name": b64("vote")}):
        yield [line["result"]["kv"]["value"]]


def grpc_observer(_proxy, caller):
    for answer in caller.channel.unary_stream(ELECTION + "Observe")(msg((1, "vote")), timeout=WAIT_S):
        yield [b64(fields_of(fields_of(answer)[2][0])[5][0].decode())]


def v2_stream(proxy, _caller):
    events = lines(proxy, "/v2/keys/k?wait=true&stream=true")
    yield
    for event in events:
        yield [b64(event["node"]["value"])]


def grpc_renewals(caller):
    requests = queue.Queue()
    answers = caller.channel.stream_stream(LEASE + "LeaseKeepAlive")(iter(requests.get, None), timeout=WAIT_S)
    while True:
        for lease in (1, 2):
            requests.put(msg((1, lease)))
        yield [fields_of(next(answers))[2][0] for _ in (1, 2)]


def write_round(member, number):
    """Each write has a condition, so that it happens once however often it is sent."""
    once = txn([msg((3, KEY), (4, number))], [op(PUT, msg((1, KEY), (2, str(number))))])
    condition = f"prevValue={number - 1}" if number else "prevExist=false"
    with Caller(member) as c:
        until("the put is done", lambda: c.call(KV + "Txn", once)[0] == OK)
    until("the set is done", lambda: ask(member, f"/v2/keys/k?{condition}&value={number}", "PUT")[0] < 500)


@contextlib.contextmanager
def lost(fault, member, network):
    if fault in ("stopped", "killed"):
        (member.stop if fault == "stopped" else member.destroy)()
        yield
        member.start()
    elif fault.endswith("hangs"):
        pids = member.pause(fault.split()[:1])
        yield
        member.resume(pids)
    elif fault == "cut off":
        network.cut_off(member)
        yield
        network.reconnect(member)
    else:  # the proxy reaches it, and the other members do not
        ip(f"-n {network.hosts[member]} route add blackhole 10.77.0.0/30")
        yield
        ip(f"-n {network.hosts[member]} route del blackhole 10.77.0.0/30")


@options(namespaces=True)
def test_proxy_streams_outlive_members(target):
    network = Network()
    faults = ("stopped", "killed", "gatewayd hangs", "stored hangs", "cut off", "leaderless")
    with (Cluster(target, 3, ["--child-watchdog-timeout=10m"]) as cluster,
          Cluster(target, 1, ["--proxy-failure-wait", "200"]) as proxies):
        for member in cluster.members:
            network.place(member)
        proxy = before(cluster.start(), proxies).start().members[0]
        until("the proxy uses all members", lambda: len(endpoints(proxy)) == 3)
        caller = Caller(proxy)
        write_round(proxy, 0)
        cluster.wait_healthy()
        for lease in (1, 2, 3):
            caller.must(LEASE + "LeaseGrant", msg((1, 600), (2, lease)))
        waiters = [(f"{name}/{lease}", queue_up(caller, method, name, lease))
                   for method, name in ((LOCK + "Lock", "lock"), (ELECTION + "Campaign", "office"))
                   for lease in (1, 2, 3)]
        polls = [lines(proxy, "/v2/keys/end?wait=true") for _ in range(3)]
        clients, renewals = [], []
        for number, fault in enumerate(faults, 1):
            # Members take turns with API 3, so three new clients of a kind include one at the victim.
            for kind in (json_watch, websocket_watch, grpc_watch, json_observer, grpc_observer, v2_stream):
                for _ in range(3):
                    clients.append(kind(proxy, caller))
                    next(clients[-1])
            for _ in range(3):
                renewals.append(grpc_renewals(caller))
                next(renewals[-1])
            # While the leader's stored hangs, no member can renew a lease.
            victim = cluster.pick("follower") if fault == "stored hangs" else cluster.members[number % 3]
            with lost(fault, victim, network):
                write_round(next(m for m in cluster.members if m is not victim), number)
                for _ in range(3):
                    expect(f"a read, {fault}", ask(proxy, "/v3/kv/txn", "POST", b"{}")[0], 200)
                for client in clients:
                    expect(f"{client.__name__}, {fault}", next(client), [b64(str(number))])
                for client in renewals:
                    expect(f"renewals, {fault}", next(client), [1, 2])
                until("the proxy avoids the victim", lambda v=victim: v.client_url not in endpoints(proxy))
            until("the proxy uses all members again", lambda: len(endpoints(proxy)) == 3, 60)
            cluster.wait_healthy()
        until("the set is done", lambda: ask(proxy, "/v2/keys/end?value=now", "PUT")[0] < 300)
        for poll in polls:
            expect("a long poll", [event["node"]["value"] for event in poll], ["now"])
        expect("calls that have their turn", [key for key, call in waiters if call.done()], ["lock/1", "office/1"])
        for key, call in waiters:
            expect(f"{key} has kept its place", key.encode() in call.result(), True)
            until("the key is deleted", lambda k=key: caller.call(KV + "DeleteRange", rng(k))[0] == OK)
    return f"{len(clients) + len(renewals) + len(polls) + len(waiters)} clients, {len(faults)} faults"


def test_proxy_watches_merge(target):
    """Watches that begin in the past, or by another protocol, end up as one watch at the member."""
    with Cluster(target, 1).start() as cluster, Cluster(target, 1) as proxies:
        proxy = before(cluster, proxies).start().members[0]
        with proxy.client() as c, contextlib.ExitStack() as stack:
            revisions = [c.put(KEY, "old").header.revision for _ in range(5)]
            streams = [stack.enter_context(WatchStream(proxy.address)) for _ in revisions]
            for stream, start in zip(streams, revisions):
                stream.create(key=KEY.encode(), start_revision=start)
                stream.next()
            others = [json_watch(proxy, None), websocket_watch(proxy, None)]
            expect("the other watches stand", [next(client) for client in others], [[], []])
            until("the member has one watch", lambda: watchers(cluster) == 1)
            revisions.append(c.put(KEY, "new").header.revision)
            expect("their events", [next(client) for client in others], [[b64("new")]] * 2)
            for i, stream in enumerate(streams):
                seen = []
                while revisions[-1] not in seen:
                    seen += [e.revision for e in stream.next().events]
                expect("the revisions of a merged watch", seen, revisions[i:])
        proxies.stop()
    return "7 watches as one"


def test_proxy_waiters_leave(target):
    """A waiter's key leaves the queue when the client cancels, its time is over, or the proxy stops."""
    with Cluster(target, 1).start() as cluster, Cluster(target, 1) as proxies:
        proxy = before(cluster, proxies).start().members[0]
        caller, direct = Caller(proxy), Caller(cluster.members[0])
        for lease in range(1, 6):
            caller.must(LEASE + "LeaseGrant", msg((1, 600), (2, lease)))
        calls = {lease: queue_up(caller, LOCK + "Lock", "l", lease) for lease in range(1, 5)}
        caller.must(LEASE + "LeaseRevoke", msg((1, 3)))
        calls[2].cancel()
        expect("a waiter without its lease", calls[3].exception().details(), "mutex: session is expired")
        outcome = caller.call(LOCK + "Lock", msg((1, "l"), (2, 5)), timeout=0.2)[0]
        expect("a waiter out of time", outcome[0], grpc.StatusCode.DEADLINE_EXCEEDED)
        until("their keys are gone", lambda: not has_key(direct, "l/2") and not has_key(direct, "l/5"))
        proxies.stop()
        expect("a waiter of a proxy that stops", calls[4].code(), grpc.StatusCode.UNAVAILABLE)
        until("its key is gone", lambda: not has_key(direct, "l/4"))
        expect("the holder's key stays", has_key(direct, "l/1"), True)
    return "4 ways"
