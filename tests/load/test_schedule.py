"""The order in which a member and a proxy pass requests on, while a hung disk keeps their window full."""

import contextlib
import json
import select
import subprocess
import zlib

from tests.lib import Cluster, expect, throughout, until, wire
from tests.load import large
from tests.load.clock import ClockedCluster, short_hang

FLOOD, VALUE = 300, b"v" * 70_000  # The value is too large for the reserve.
DEADLINE_EXCEEDED, RESOURCE_EXHAUSTED = 4, 8
SENT_ELSEWHERE_S = 1.02  # A stopping server keeps its queue for half of DRAIN_MS in lib/server/server.c.
SCAN = wire.msg((1, "a"), (2, "b"))
SCANNING_TXN = wire.msg((2, [wire.msg((1, SCAN)), wire.msg((2, wire.msg((1, "c"))))]))
COMPARING_TXN = wire.msg((1, wire.msg((3, "a"), (64, "b"))), (2, wire.msg((2, wire.msg((1, "c"))))))


def waiting(way_in, kind="write"):
    path = "/metrics" if way_in in way_in.cluster.members else "/proxy/metrics"
    return way_in.metric(f'conclave_requests_waiting{{kind="{kind}"}}', path)


def put(connection, key, headers=()):
    return connection.start(wire.PUT, wire.msg((1, key), (2, VALUE)), headers, end=True)


def revisions(member, prefix):
    with member.client() as client:
        return {kv.key.decode(): kv.mod_revision for kv in client.range(prefix, prefix=True, keys_only=True).kvs}


def top(way_in, *flags):
    return subprocess.run([way_in.target.program + "ctl", "--endpoints", way_in.client_url, "top", "--interval=100ms", *flags],
                          stdout=subprocess.PIPE, text=True, check=True).stdout


def check_turns(member, way_in):
    endpoint, prefix = way_in.endpoint(), way_in.name + "/"
    with contextlib.ExitStack() as stack:
        flooder, light = (stack.enter_context(wire.Http2(endpoint)) for _ in range(2))
        websocket = stack.enter_context(wire.WebSocket(endpoint, "/v3/kv/put"))
        body = {kind: {"key": wire.b64(prefix + kind), "value": wire.b64(VALUE)} for kind in ("json", "websocket")}
        with short_hang(member):
            flood = [put(flooder, f"{prefix}{number:03}") for number in range(FLOOD)]
            flooder.cancel(put(flooder, prefix + "canceled"))
            late = put(flooder, prefix + "late", {"grpc-timeout": "20m"})
            flooder.ping()
            expiring = stack.enter_context(endpoint.send(wire.http_request(
                "POST", "/v3/kv/put", {"key": wire.b64(prefix + "late"), "value": wire.b64(VALUE)}, {"grpc-timeout": "50m"})))
            until("the late calls have arrived", lambda: way_in.unread_bytes() == 0)
            member.cluster.clock.run_for(0.06)
            expired = wire.http_response(expiring)
            call = put(light, prefix + "grpc")
            websocket.send(body["websocket"])
            posts = [stack.enter_context(endpoint.send(request)) for request in (
                wire.http_request("POST", "/v3/kv/put", body["json"]), wire.http_request("PUT", "/v2/keys/a", b"value=" + VALUE))]
            until("all have arrived", lambda: way_in.unread_bytes() == 0)
            until("the backlog waits", lambda: waiting(way_in) > FLOOD // 2)
        expect("the errors", {flooder.finish(each).code for each in flood} | {light.finish(call).code}, {0})
        expect("the late call", (flooder.finish(late).code, expired.status), (DEADLINE_EXCEEDED, 504))
        expect("the WebSocket", "header" in websocket.message())
        expect("JSON and v2", [wire.http_response(sock).status // 100 for sock in posts], [2, 2])
    written = revisions(member, prefix)
    light_revisions = [written.pop(prefix + kind) for kind in ("grpc", "json", "websocket")]
    expect("neither the canceled nor the late call was applied", len(written), FLOOD)
    expect("the others went before half of the flood", max(light_revisions) < sorted(written.values())[FLOOD // 2])
    if way_in is member:  # A proxy has several connections to a member.
        expect("the order of one connection", list(written.values()), sorted(written.values()))


def check_v2_and_locks_wait(member):
    """Locks that wait for a holder, and long polls, keep no place in a window."""
    endpoint = member.endpoint()
    with contextlib.ExitStack() as stack, member.client() as client, wire.Http2(endpoint) as waiters:
        for _ in range(30):
            stack.enter_context(endpoint.send(wire.http_request("GET", "/v2/keys/b?wait=true&recursive=true")))
            waiters.start("/v3lockpb.Lock/Lock", wire.msg((1, "lock"), (2, client.grant(600)), (15, VALUE)), end=True)
        until("all have asked for the lock", lambda: client.range("lock/", prefix=True, count_only=True).count == 30)
        with short_hang(member):
            for _ in range(30):
                stack.enter_context(endpoint.send(wire.http_request("PUT", "/v2/keys/a", b"value=" + VALUE * 5)))
            until("v2 writes wait", lambda: waiting(member) > 0)


def check_expensive_writes_wait(member):
    """They are small, but a window takes far fewer of them than of puts."""
    for what, kind, admitted_max, path, message in [
            ("puts that keep a value", "write", FLOOD // 2, wire.PUT, wire.msg((1, "a"), (5, 1))),
            ("deletions of a range", "write", FLOOD // 2, "/etcdserverpb.KV/DeleteRange", SCAN),
            ("txns that compare a range", "comparing-write", 2, wire.TXN, COMPARING_TXN),
            ("txns with a scan", "scanning-write", FLOOD // 2, wire.TXN, SCANNING_TXN)]:
        with wire.Http2(member.endpoint()) as flooder:
            calls = [flooder.start(path, message, end=True) for _ in range(FLOOD)]
            flooder.ping()
            until(f"most {what} wait", lambda kind=kind, most=FLOOD - admitted_max: waiting(member, kind) > most)
            for each in reversed(calls):
                flooder.cancel(each)
            flooder.ping()


def check_locks_count_until_they_wait(member):
    with wire.Http2(member.endpoint()) as flooder:
        for _ in range(60):
            flooder.start("/v3lockpb.Lock/Lock", wire.msg((1, "lock"), (15, VALUE)), end=True)
        flooder.ping()
        member.cluster.clock.run_for(0.2)
        throughout("locks wait for the window", lambda: waiting(member) > 0, 0.2)


def test_a_window_holds_few_expensive_writes():
    with ClockedCluster(1, disks=True).start() as cluster:
        with short_hang(cluster.members[0]):
            check_expensive_writes_wait(cluster.members[0])
            check_locks_count_until_they_wait(cluster.members[0])
        cluster.heal()


def test_a_stall_admits_no_more_txns_that_compare_a_range():
    with ClockedCluster(1, disks=True).start() as cluster, wire.Http2(cluster.members[0].endpoint()) as flooder:
        member = cluster.members[0]
        member.disk.hang()
        with cluster.clock.within(0.2):
            calls = [flooder.start(wire.TXN, COMPARING_TXN, end=True) for _ in range(50)]
            for _ in range(FLOOD // 2):
                put(flooder, "put")
            until("puts wait", lambda: waiting(member) > 0)
        with cluster.clock.within(5):  # longer than a stall, and shorter than the request timeout
            until("the stall has let all puts through", lambda: waiting(member) == 0)
            throughout("the txns still wait", lambda: waiting(member, "comparing-write") > 40, 0.1)
            member.disk.heal()
        expect("the errors of those", {flooder.finish(each).code for each in calls[-40:]}, {0})


def test_a_canceled_txn_keeps_its_place_while_it_compares():
    with Cluster(1, large.FLAGS).start() as cluster, wire.Http2(cluster.members[0].endpoint()) as flooder:
        member = cluster.members[0]
        client = member.client()
        large.fill(client, 100_000)
        slow = flooder.start(wire.TXN, large.txn_of_compares(1000).SerializeToString(), end=True)
        flooder.ping()
        until("the txn is committed and not applied", lambda: large.has_unapplied_entries(client), 20, 0)
        calls = [flooder.start(wire.TXN, COMPARING_TXN, end=True) for _ in range(10)]
        flooder.cancel(slow)
        flooder.ping()
        counts = []

        def is_applied():
            if client.range("other", serializable=True).count:
                return True
            counts.append(waiting(member, "comparing-write"))
            return False
        until("the canceled txn is applied", is_applied, 120, pause_s=0)
        expect("txns that wait until the canceled one is applied", set(counts[:-1]), {len(calls)})
        expect("their errors", {flooder.finish(each).code for each in calls}, {0})


def test_light_clients_go_before_a_backlog():
    with ClockedCluster(1, ["--enable-v2"], disks=True) as cluster:
        cluster.start()
        member, proxy = cluster.members[0], cluster.add_proxy()
        member.http("/conclave/activity")  # It begins to count.
        with cluster.clock.within(8):  # top reports the last ten seconds.
            check_turns(member, proxy)
            held_back, = json.loads(top(proxy, "-w", "json"))["activity"]["held_back"]
            expect("top knows of the proxy's queue", held_back["name"] == "127.0.0.1" and held_back["waiting"] > 0)
            expect("top's table", "HELD BACK" in top(member))
        check_turns(member, member)
        check_v2_and_locks_wait(member)


def test_a_large_put_passes_txns_that_scan():
    with ClockedCluster(1, disks=True).start() as cluster, contextlib.ExitStack() as stack:
        member = cluster.members[0]
        flooder, light = (stack.enter_context(wire.Http2(member.endpoint())) for _ in range(2))
        with short_hang(member):
            calls = [flooder.start(wire.TXN, SCANNING_TXN, end=True) for _ in range(FLOOD)]
            flooder.ping()
            delayed = member.wait_metric("conclave_requests_delayed_total*", lambda count: count > FLOOD // 2)
            call = put(light, "large")
            light.ping()
        expect("the errors", {flooder.finish(each).code for each in calls} | {light.finish(call).code}, {0})
        member.wait_metric("conclave_requests_delayed_total*", delayed)


def write_through_a_busy_proxy():
    """Another flood fills the member's window, so the proxy's first window waits there."""
    with ClockedCluster(1, disks=True).start() as cluster, contextlib.ExitStack() as stack:
        member, proxy = cluster.members[0], cluster.add_proxy()
        direct, flooder, light = (stack.enter_context(wire.Http2(way_in.endpoint())) for way_in in (member, proxy, proxy))
        expect("a first put", light.call(wire.PUT, wire.msg((1, "first"))).code, 0)
        with short_hang(member):
            for _ in range(FLOOD // 2):
                put(direct, "direct")
            direct.ping()
            # Larger puts would go over another connection than the light one. A window takes about 300 of these.
            flood = [flooder.start(wire.PUT, wire.msg((1, f"k/{number}"), (2, VALUE[:4000])), end=True) for number in range(500)]
            flooder.ping()
            call = light.start(wire.PUT, wire.msg((1, "k/light")), end=True)
            received = 'grpc_server_msg_received_total{grpc_method="Put"*'
            until("the member has the light put", lambda: member.metric(received) > 1 + FLOOD // 2 + len(flood) - waiting(proxy))
        expect("the errors", {flooder.finish(each).code for each in flood} | {light.finish(call).code}, {0})
        return revisions(member, "k/")


def test_a_member_tells_the_clients_of_a_busy_proxy_apart():
    written = write_through_a_busy_proxy()
    ahead = sum(revision < written["k/light"] for revision in written.values())
    expect(f"{ahead} puts of the flood went first, which is less than a window", ahead < 200)


def test_only_the_longest_queue_is_refused():
    """Compressed requests take more memory than flow control has admitted. These are txns that compare a range, because
    after a canceled one they wait for the disk, while a stall of a few seconds lets other requests through."""
    count, room, value = 12, 8, bytes(30 << 20)
    patient = "--election-timeout=30000"  # The request timeout follows it, and would end that wait.
    with ClockedCluster(1, ["--max-request-bytes", str(32 << 20), patient], disks=True) as cluster:
        cluster.start()
        member = cluster.members[0]
        padded = zlib.compressobj(1, wbits=31)
        padding = padded.compress(wire.msg((15, value), (1, wire.msg((3, "a"), (64, "b")))))
        with wire.Http2(member.endpoint()) as flooder, wire.Http2(member.endpoint()) as light:
            def start(connection, key):
                stream = connection.open(wire.TXN, {"grpc-encoding": "gzip"})
                rest = padded.copy()
                message = padding + rest.compress(wire.msg((2, wire.msg((2, wire.msg((1, key))))))) + rest.flush()
                connection.write(stream, wire.framed(message, 1), end=True)
                return stream

            def refusals(wanted):
                flooder.wait(lambda: sum(each.ended for each in flood) >= wanted)
                return [(each.code, each.text) for each in flood if each.ended]

            refusal = (RESOURCE_EXHAUSTED, "etcdserver: too many requests")
            with short_hang(member):
                first = flooder.start(wire.TXN, COMPARING_TXN, end=True)
                flooder.ping()
                flooder.cancel(first)
                flooder.ping()
                flood = [start(flooder, f"k/{number:02}") for number in range(count)]
                expect("the refusals", refusals(count - room), [refusal] * (count - room))
                other = start(light, "k/light")
                expect("the refusals with the light client", refusals(count - room + 1), [refusal] * (count - room + 1))
                cluster.clock.run_for(0.1)
                throughout(f"{room} requests wait", lambda: waiting(member, "comparing-write") == room, 0.1)
                for each in flood:
                    flooder.cancel(each)
                flooder.ping()
            expect("the light client's txn", light.finish(other).code, 0)
        expect("what was applied", set(revisions(member, "k/")), {"k/light"})
        member.wait_log("waiting-bytes")


def test_what_needs_no_quorum_does_not_wait_for_one():
    with Cluster(2, ["--enable-v2"]).start() as cluster, contextlib.ExitStack() as stack:
        member, other = cluster.members
        endpoint, delayed = member.endpoint(), "conclave_requests_delayed_total"
        get = {"key": wire.b64(VALUE)}
        scan = {**get, "range_end": wire.b64("w")}
        other.crash()
        until("it has no leader", lambda: member.metric("etcd_server_has_leader") == 0)

        def flood(count, *request):
            for _ in range(count):
                stack.enter_context(endpoint.send(wire.http_request(*request)))

        flood(10, "GET", "/v2/keys/a?quorum=1&wait=0&wait=1", VALUE)
        flood(10, "GET", "/v2/keys/a?quorum=1&wait=False&recursive=True", VALUE)
        for kind in ("get", "scan"):
            until(f"a v2 {kind} that is no wait takes turns", lambda name=f'{delayed}{{kind="{kind}"}}': member.metric(name))

        received = 'grpc_server_msg_received_total{grpc_method="Range"*'
        before = member.metric_mark(received)
        for body in (get, scan):
            flood(10, "POST", "/v3/kv/range", body)
        until("all have arrived", lambda: member.metric(received) == before + 20)
        before = member.metric_mark(delayed + "*")
        for body in (get, scan):
            local = {**body, "serializable": True}
            expect("a serializable read", wire.http_call(endpoint, "POST", "/v3/kv/range", local)[0], 200)
            expect("such a txn", wire.http_call(endpoint, "POST", "/v3/kv/txn", {"success": [{"request_range": local}]})[0], 200)
            expect("hasleader", wire.http_call(endpoint, "POST", "/v3/kv/range", body, {"grpc-metadata-hasleader": "true"})[0], 503)
        expect("a v2 read", wire.http_call(endpoint, "GET", "/v2/keys/", VALUE)[0], 200)
        member.wait_metric(delayed + "*", before)


def test_a_stop_sends_the_queue_elsewhere():
    with ClockedCluster(1, disks=True).start() as cluster, contextlib.ExitStack() as stack:
        member, proxy = cluster.members[0], cluster.add_proxy()
        flooder = stack.enter_context(wire.Http2(proxy.endpoint()))
        with short_hang(member):
            flood = [put(flooder, f"k/{number}") for number in range(FLOOD)]
            post = wire.http_request("POST", "/v3/kv/put", {"key": wire.b64("json"), "value": wire.b64(VALUE)})
            posts = [stack.enter_context(proxy.endpoint().send(post)) for _ in range(80)]
            until("all have arrived", lambda: proxy.unread_bytes() == 0)
            proxy.terminate()
            flooder.wait(lambda: flooder.goaway)
            cluster.clock.run_for(SENT_ELSEWHERE_S)
            expect("the last put", flooder.finish(flood[-1]).reset, wire.REFUSED_STREAM)
            expect("JSON", wire.http_response(until("a response", lambda: select.select(posts, [], [], 1)[0])[0]).status, 503)
        proxy.stop()
        refused = {f"k/{number}" for number, each in enumerate(flood) if each.reset == wire.REFUSED_STREAM}
        expect("refused puts that were applied", refused & set(revisions(member, "k/")), set())

        with member.client() as client:
            holder, waiter = (wire.msg((1, "lock"), (2, client.grant(600))) for _ in range(2))
        flooder = stack.enter_context(wire.Http2(member.endpoint()))
        expect("the first lock", flooder.call("/v3lockpb.Lock/Lock", holder).code, 0)
        with short_hang(member):
            for _ in range(100):
                put(flooder, "k")
            lock = flooder.start("/v3lockpb.Lock/Lock", waiter, end=True)
            flooder.ping()
            member.terminate()
            flooder.wait(lambda: flooder.goaway)
        expect("a lock whose turn comes during the stop", flooder.finish(lock).reset, wire.REFUSED_STREAM)
        member.stop()
