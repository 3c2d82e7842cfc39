"""Clients that do not read cost little memory, and lose their responses before anybody else is affected."""

import base64
import contextlib
import hashlib
import http.client
import json
import socket
import threading
from concurrent.futures import ThreadPoolExecutor

import websocket

from tests.cluster.shared.gateway import proxy
from tests.cluster.shared.limits import RECEIVE_BUFFER, USED, WAIT_S, begin, connect, hits, own_page, settles
from tests.lib import Failure, expect, options, until, wire
from tests.lib.harness import Client, Cluster, pb
from tests.lib.wire import b64

MIB = 1 << 20
INTERNAL_ERROR, REFUSED_STREAM = 2, 7
WAITS, EVICTIONS = hits("response-budget-wait"), hits("response-budget")
RANGE, TXN = "/etcdserverpb.KV/Range", "/etcdserverpb.KV/Txn"
KEYS = {"key": b"big/", "range_end": b"big0"}


def fill(member, count):
    """Values of 100 KB that differ from each other."""
    values = [hashlib.shake_128(bytes([i])).digest(100_000) for i in range(count)]
    with member.client() as client:
        for i, value in enumerate(values):
            client.put(f"big/{i:03}", value, timeout=WAIT_S)
    return values


class Call(wire.Http2):
    """A gRPC call that takes no more than HTTP/2's first window until it is told to read."""

    def __init__(self, server, path, request):
        super().__init__(wire.Endpoint("member", server.address, timeout_s=WAIT_S), wire.DEFAULT_WINDOW, RECEIVE_BUFFER)
        self.stream = self.start(path, request.SerializeToString(), end=True)

    def _wait_for(self, condition):
        self.wait(condition)
        expect("the connection stays open", condition())

    def more(self):
        size = len(self.stream.data)
        self._wait_for(lambda: len(self.stream.data) > size or self.stream.ended)

    def begun(self):
        self._wait_for(lambda: len(self.stream.data))
        return self

    def end(self):
        """Returns the message, or the code of the reset."""
        with self:
            self._wait_for(lambda: self.stream.ended)
        return bytes(self.stream.data[5:]) if self.stream.reset is None else self.stream.reset

    def read(self):
        self.grant(self.stream, 1 << 30)
        return self.end()


def trickle(call, stop):
    """Reads 16 KiB ten times a second."""
    while not stop.wait(0.1):
        call.grant(call.stream, 16384)
        call.more()


def values_of(records):
    return [base64.b64decode(record["value"]) for record in records]


def costs_a_window_each(member, what, count, shared_bytes=0):
    used = member.wait_metric(USED, lambda n: n > 0)
    if used > shared_bytes + count * 1.5 * MIB:
        raise Failure(f"{what}: {count} unread responses take {used / MIB:.0f} MiB")


def unread_reads(member, values):
    request = {name: b64(key) for name, key in KEYS.items()}
    txn = pb.TxnRequest(success=[pb.RequestOp(request_range=pb.RangeRequest(**KEYS))])
    calls = [Call(member, TXN, txn).begun() for _ in range(3)]
    posts = [begin(member, "POST", "/v3/kv/range", json.dumps(request)) for _ in range(3)]
    ws = websocket.create_connection(
        f"ws://{member.address}/v3/kv/range", socket=connect(member), skip_utf8_validation=True
    )
    ws.send(json.dumps(request))
    ws.sock.recv(1, socket.MSG_PEEK)
    costs_a_window_each(member, "reads", 7)
    with member.client() as client:
        client.put("big/zzz", "later")  # none of them may see it
        client.kv.DeleteRange(pb.DeleteRangeRequest(key=b"big/zzz"))
    for call in calls:
        records = pb.TxnResponse.FromString(call.read()).responses[0].response_range.kvs
        expect("txn", [record.value for record in records], values)
    for post in posts:
        expect("JSON", values_of(json.load(post)["kvs"]), values)
    expect("WebSocket", values_of(json.loads(ws.recv())["kvs"]), values)
    ws.shutdown()


def unread_revision(member, values):
    create = {"create_request": {**{name: b64(key) for name, key in KEYS.items()}, "prev_kv": True}}
    watches = [begin(member, "POST", "/v3/watch", json.dumps(create)) for _ in range(4)]
    for watch in watches:
        watch.readline()
    with member.client() as client:
        client.kv.DeleteRange(pb.DeleteRangeRequest(**KEYS), timeout=WAIT_S)
        for watch in watches:
            watch.peek(1)
        costs_a_window_each(member, "watches", 4, sum(map(len, values)))
        client.put("big/next", "small")
    for watch in watches:
        events = json.loads(watch.readline())["result"]["events"]
        expect("watch", values_of(event["prev_kv"] for event in events), values)
        expect("next event", values_of([json.loads(watch.readline())["result"]["events"][0]["kv"]]), [b"small"])
        watch.close()


@options(not_on_etcd="etcd holds them whole")
def test_limits_unread_responses_are_streamed(target):
    with Cluster(target, 1).start() as cluster:
        member = cluster.members[0]
        values = fill(member, 160)
        unread_reads(member, values)
        unread_revision(member, values)
        settles(member)
        return "txn, JSON, WebSocket and a large revision"


@options(not_on_etcd="etcd holds them whole")
def test_limits_v2_events_are_paced(target):
    with Cluster(target, 1, ["--enable-v2"]).start() as cluster:
        member = cluster.members[0]

        def put(i):
            with begin(member, "PUT", "/v2/keys/k", f"value={i:07}" + "x" * 1_000_000) as response:
                return json.load(response)["node"]["modifiedIndex"]

        indexes = [put(i) for i in range(12)]
        stream = begin(member, "GET", f"/v2/keys/k?wait=true&stream=true&waitIndex={indexes[0]}")
        polls = [begin(member, "GET", "/v2/keys/k?wait=true") for _ in range(30)]
        indexes += [put(12), put(13)]
        costs_a_window_each(member, "a stream and 30 polls", 6)
        for poll in polls:
            node = json.load(poll)["node"]
            expect("poll", (node["modifiedIndex"], len(node["value"])), (indexes[12], 1_000_007))
        expect("stream", [json.loads(stream.readline())["node"]["modifiedIndex"] for _ in indexes], indexes)
        index = put(14)
        expect("live event", json.loads(stream.readline())["node"]["modifiedIndex"], index)
        stream.close()
        with proxy(cluster, f"--response-budget-bytes={8 * MIB}") as p, ThreadPoolExecutor(30) as pool:
            polls = [begin(p, "GET", "/v2/keys/k?wait=true") for _ in range(30)]
            index = put(15)
            nodes = [event["node"] for event in pool.map(json.load, polls)]
            expect("polls of a proxy", {(n["modifiedIndex"], len(n["value"])) for n in nodes}, {(index, 1_000_007)})
            p.wait_metric(WAITS, lambda n: n > 0, own_page(p))
            settles(p)
        settles(member)
        return "history and long polls"


def serves_small_requests(server):
    waits = server.metric_mark(WAITS, own_page(server))
    with Client(server) as client:
        client.put("small", "value", timeout=WAIT_S)
        expect("small read", client.get("small", timeout=WAIT_S)[0].value, b"value")
    server.expect_metric_at_most(WAITS, waits, own_page(server))


def names_the_limit(server, limit):
    server.wait_log(f"(limit {limit}, client 127.0.0.1:")


@options(not_on_etcd="etcd has no budget")
def test_limits_budget_of_a_member(target):
    with Cluster(target, 1, [f"--response-budget-bytes={8 * MIB}"]).start() as cluster, proxy(cluster) as p:
        member = cluster.members[0]
        values = fill(member, 200)
        read = pb.RangeRequest(**KEYS)
        write = pb.TxnRequest(
            success=[pb.RequestOp(request_put=pb.PutRequest(key=b"k")), pb.RequestOp(request_range=read)]
        )
        slow_at_proxy = Call(p, RANGE, read).begun()
        idle_read = Call(member, RANGE, read).begun()
        idle_json = begin(member, "POST", "/v3/kv/range", json.dumps({name: b64(key) for name, key in KEYS.items()}))
        idle_write = Call(member, TXN, write).begun()
        hurry = threading.Event()

        def read_slowly(call):
            trickle(call, hurry)
            return call.read()

        with ThreadPoolExecutor(16) as pool:
            try:
                reads = {"slow reader at a proxy": pool.submit(read_slowly, slow_at_proxy)}
                writes = [pool.submit(read_slowly, Call(member, TXN, write)) for _ in range(10)]  # more than the budget
                member.wait_metric("etcd_mvcc_put_total", len(values) + 11)
                member.wait_metric(WAITS, lambda n: n > 0)
                costs_a_window_each(member, "reads and writes", 7)
                waits = member.metric_mark(WAITS)
                delayed = [Call(member, RANGE, read) for _ in range(4)]
                for i, call in enumerate(delayed):
                    reads[f"delayed read {i}"] = pool.submit(read_slowly, call)
                # If an idle client is evicted first, a new connection may take the last eighth. All others wait.
                member.wait_metric(WAITS, lambda n: n - waits >= max(sum(not call.stream.data for call in delayed), 1))
                serves_small_requests(member)
                expect("idle read", idle_read.end(), REFUSED_STREAM)
                expect("idle write", idle_write.end(), INTERNAL_ERROR)
                member.wait_metric(EVICTIONS, lambda n: n >= 3)  # The third is the idle JSON client.
            finally:
                hurry.set()
        for response in writes:
            records = pb.TxnResponse.FromString(response.result()).responses[1].response_range.kvs
            expect("slow reader", [record.value for record in records], values)
        for what, response in reads.items():
            expect(what, [record.value for record in pb.RangeResponse.FromString(response.result()).kvs], values)
        member.wait_metric(EVICTIONS, 3)
        member.expect_metric_at_most(hits("write-response"), 0)
        with contextlib.suppress(http.client.IncompleteRead, ConnectionError):
            idle_json.read()
            raise Failure("an evicted JSON response looks complete")
        names_the_limit(member, "response-budget")
        settles(member)
        return "idle clients lost their responses, the others did not"


@options(not_on_etcd="etcd has no budget")
def test_limits_budget_of_a_namespace(target):
    with Cluster(target, 1).start() as cluster:
        values = fill(cluster.members[0], 100)
        with proxy(cluster, "--namespace=big", f"--response-budget-bytes={8 * MIB}") as p:
            read = pb.RangeRequest(key=b"/", range_end=b"0")
            idle = Call(p, RANGE, read).begun()
            waiting = [Call(p, RANGE, read) for _ in range(5)]
            p.wait_metric(WAITS, 5, own_page(p))
            serves_small_requests(p)
            p.expect_metric_at_most(USED, 22 * MIB, own_page(p))  # Reads that wait take no memory.
            with ThreadPoolExecutor(5) as pool:
                for result in pool.map(Call.read, waiting):
                    expect("delayed read", [record.value for record in pb.RangeResponse.FromString(result).kvs], values)
            expect("idle read", idle.end(), REFUSED_STREAM)
            names_the_limit(p, "response-budget")
            settles(p)
        return "one response at a time"


@options(not_on_etcd="etcd does not name them")
def test_limits_are_named(target):
    with Cluster(target, 1, ["--enable-v2", "--max-request-bytes=1000", "--max-txn-ops=2"]).start() as cluster:
        member = cluster.members[0]
        put = {"key": "aw==", "value": b64(bytes(2000))}
        rows = (
            ("request-bytes", "POST", "/v3/kv/put", json.dumps(put)),
            ("request-bytes", "PUT", "/v2/keys/k", "value=" + "x" * 2000),
            ("txn-ops", "POST", "/v3/kv/txn", json.dumps({"success": [{"request_range": {"key": "aw=="}}] * 3})),
            ("header-bytes", "GET", "/version?" + "x" * 70_000, None),
        )
        for limit, *request in rows:
            before = member.metric_mark(hits(limit))
            with begin(member, *request) as response:
                expect(f"{limit} refuses", response.status >= 400, True)
            member.wait_metric(hits(limit), before + 1)
            names_the_limit(member, limit)
        return f"{len(rows)} refusals are counted and logged"


def refuses_the_fifth_connection(server):
    def served():
        with contextlib.suppress(ConnectionError):
            sock = connect(server)
            sock.sendall(b"GET /version HTTP/1.1\r\nHost: localhost\r\n\r\n")
            return sock if sock.recv(1000) else None

    held = [until("a connection is served", served) for _ in range(4)]
    expect("fifth connection", served(), None)
    names_the_limit(server, "connections")
    for sock in held:
        sock.close()
    until("a connection is served again", served).close()


@options(not_on_etcd="etcd has no such setting")
def test_limits_max_connections(target):
    with Cluster(target, 1, ["--max-connections=4"]).start() as cluster:
        member = cluster.members[0]
        refuses_the_fifth_connection(member)
        with proxy(cluster, "--max-connections=4") as p:
            refuses_the_fifth_connection(p)
        return "member and proxy"
