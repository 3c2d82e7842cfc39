"""What a proxy adds to a request or leaves out, and which member gets it."""

import hashlib
import http.client
import json
import os

import grpc

from tests.cluster.shared.gateway import proxy as grpc_proxy
from tests.cluster.shared.json_websocket import TEXT, Socket, masked
from tests.cluster.shared.membership import ids
from tests.cluster.shared.proxy import ask, before, endpoints
from tests.cluster.shared.snapshots import ctl, run
from tests.lib import Skip, expect, options, until
from tests.lib.harness import Cluster, Target, pb, stubs

FORM = ("Content-Type", "application/x-www-form-urlencoded")
SKIPPED = "its proxy speaks the v2 API alone"


def send(member, method, path, body, fields):
    """Sends exactly these fields, in this order. Returns the status and the body."""
    connection = http.client.HTTPConnection(member.address, timeout=30)
    try:
        connection.putrequest(method, path, skip_accept_encoding=True)
        for name, value in [("Content-Length", len(body)), *fields]:
            connection.putheader(name, value)
        connection.endheaders(body)
        response = connection.getresponse()
        return response.status, response.read().decode()
    finally:
        connection.close()


def start_proxy(cluster, proxies):
    proxy = before(cluster.start(), proxies).start().members[0]
    until("the proxy has all members", lambda: len(endpoints(proxy)) == len(cluster.members))
    return proxy


@options(not_on_etcd=SKIPPED)
def test_proxy_forwards_fields(target):
    """A member ignores a form without its content type, which shows whether that field arrived."""
    with Cluster(target, 1) as cluster, Cluster(target, 1) as proxies:
        proxy = start_proxy(cluster, proxies)

        def stored(*more):
            return json.loads(send(proxy, "PUT", "/v2/keys/k", b"value=v", [*more, FORM])[1])["node"]["value"]

        expect("the last of many fields", stored(*[(f"X-{i}", "1") for i in range(1000)]), "v")
        expect("a field that Connection names", stored(("Connection", "keep-alive"), ("Connection", "x, CONTENT-type")), "")
        expect("a field that it does not name", stored(("Connection", "content-typed")), "v")
        # Near the limit the proxy's own fields make the difference, and the member refuses.
        for path, method, body, name in (("/v2/keys/k", "PUT", b"value=v", "X-Pad"),
                                         ("/v3/kv/put", "POST", b'{"key":"YQ=="}', "Grpc-Metadata-Pad")):
            statuses = [send(proxy, method, path, body, [(name, "x" * size), FORM])[0]
                        for size in range(64500, 65700, 50)]
            expect(f"{path} around the limit", (set(statuses), statuses == sorted(statuses)), ({200, 431}, True))
    return "1,000 fields pass, hop-by-hop ones do not, 431 at the limit"


@options(not_on_etcd=SKIPPED)
def test_proxy_move_leader(target):
    """Both clients ask for the status first, and go on only if that came from the leader."""
    with Cluster(target, 3) as cluster, Cluster(target, 1) as proxies:
        proxy = start_proxy(cluster, proxies)
        conclavectl = [os.path.join(os.path.dirname(target.program), "conclavectl"), "--endpoints", proxy.address]
        by_name = ids(cluster.members[0])
        for turn in range(6):
            # A check that meets an election makes the proxy pass over that member until the next one.
            proxy.wait_metric("conclave_proxyd_endpoints_available", 3)
            follower = cluster.pick("follower")
            args = ["move-leader", by_name[follower.name]]
            if turn % 2:
                ctl(proxy, *args)
            else:
                run(conclavectl + args)
            until("the follower leads", lambda f=follower: cluster.pick("leader") is f)
    return "6 transfers"


@options(not_on_etcd=SKIPPED)
def test_proxy_obeys_members_json_setting(target):
    with Cluster(target, 1, ["--enable-grpc-gateway=false"]) as cluster, Cluster(target, 1) as proxies:
        proxy = start_proxy(cluster, proxies)
        for path in ("/v3/kv/put", "/v3/kv/range", "/v3/watch", "/v3/lock/lock"):
            expect(path, ask(proxy, path, "POST", b'{"key":"YQ=="}'), ask(cluster.members[0], path, "POST", b"{}"))
        socket = Socket(proxy, "/v3/kv/put")
        socket.send({"key": "YQ=="})
        expect("a put over a WebSocket", socket.next()["code"], 5)
        expect("what was written", ctl(proxy, "get", "a"), "")
    return "404, as at the member"


@options(not_on_etcd=SKIPPED)
def test_proxy_finishes_a_transfer(target):
    """Reads leave a member that has become unfit, but one whose response has begun cannot."""
    started = 'grpc_server_started_total{grpc_method="Snapshot",grpc_service="etcdserverpb.Maintenance",' \
              'grpc_type="server_stream"}'
    with Cluster(target, 3) as cluster, Cluster(target, 1) as proxies:
        proxy = start_proxy(cluster, proxies)
        with proxy.client() as client:
            for i in range(40):
                client.put(f"k{i}", os.urandom(1 << 20), timeout=30)
        cluster.settle()
        # Without a fixed window, the client's library would take the whole snapshot at once.
        with grpc.insecure_channel(proxy.address, [("grpc.http2.bdp_probe", 0)]) as channel:
            chunks = stubs.MaintenanceStub(channel).Snapshot(pb.SnapshotRequest(), timeout=120)
            snapshot = next(chunks).blob
            source = until("a member counts the call", lambda: next((m for m in cluster.members if m.metric(started)), None))
            paused = source.pause(["raftd"])
            reads = [stubs.KVStub(channel).Range.future(pb.RangeRequest(key=b"a"), timeout=60) for _ in range(6)]
            for read in reads:  # some went to that member, and end when the proxy takes its reads away
                read.result()
            until("the proxy avoids that member", lambda: source.client_url not in endpoints(proxy))
            source.resume(paused)
            snapshot += b"".join(chunk.blob for chunk in chunks)
        expect("the hash at the snapshot's end", snapshot[-32:], hashlib.sha256(snapshot[:-32]).digest())
        expect("the snapshot is whole", len(snapshot) > 40 << 20, True)
    return f"{len(snapshot) >> 20} MiB"


@options(not_on_etcd=SKIPPED)
def test_proxy_limits_websocket_frames(target):
    with Cluster(target, 1) as cluster, Cluster(target, 1) as proxies:
        for server in (start_proxy(cluster, proxies), cluster.members[0]):
            socket = Socket(server, "/v3/kv/range")
            socket.raw(masked(0x80 | TEXT, b"", b"\xff" + (5 << 20).to_bytes(8, "big")))
            expect("the close code", socket.ended(), 1009)
    return "a frame of 5 MiB is refused at its header"


def test_proxy_serves_json_before_etcd(target):
    """etcd answers the proxy's question about JSON with a reset."""
    with Cluster(Target("etcd"), 1).start() as cluster, grpc_proxy(cluster, program=target.program) as proxy:
        if target.is_etcd:
            raise Skip(SKIPPED)
        expect("a put", ask(proxy, "/v3/kv/put", "POST", b'{"key":"YQ==","value":"Yg=="}')[0], 200)
        expect("what was written", ctl(cluster.members[0], "get", "a").split(), ["a", "b"])
    return "a put"
