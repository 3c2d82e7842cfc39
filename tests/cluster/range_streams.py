"""RangeStream's chunks add up to the response of a Range at the start of the call, whatever is written meanwhile."""

import grpc

from calls import KV
from grpc_proxy import proxy as grpc_proxy
from harness import Client, Cluster, Failure, pb
from protobuf_wire import fields_of
from tests import test

KEYS, VALUE = 240, "x" * 100_000  # more than the windows and socket buffers on the way hold
# With a fixed window, the library does not read far ahead of its caller.
OPTIONS = [("grpc.http2.bdp_probe", 0), ("grpc.max_receive_message_length", -1)]


def summary(response):
    return (response.header.revision, response.count, response.more,
            [(kv.key, kv.mod_revision, len(kv.value)) for kv in response.kvs])


def compare(server, **options):
    request = pb.RangeRequest(**{"key": b"k", "range_end": b"l", **options})
    with Client(server) as writer, grpc.insecure_channel(server.address, OPTIONS) as channel:
        want, got = writer.kv.Range(request, timeout=60), pb.RangeResponse()
        chunks = channel.unary_stream(KV + "RangeStream")(request.SerializeToString(), timeout=120)
        for i, chunk in enumerate(chunks):
            got.MergeFromString(fields_of(chunk)[1][0])
            if i == 0:
                writer.put("k000", "changed", timeout=30)
                writer.put(f"knew{want.header.revision}", "", timeout=30)
    if summary(got) != summary(want):
        raise Failure(f"{options} at {server.address}: revision, count and more are {summary(got)[:3]}, "
                      f"not {summary(want)[:3]}; {len(got.kvs)} of {len(want.kvs)} keys")


@test("range-stream-while-keys-change", 8)
def while_keys_change(target):
    if target.is_etcd:
        return "skipped: etcd 3.4 has no RangeStream"
    with Cluster(target, 1).start() as cluster, grpc_proxy(cluster) as proxy:
        member = cluster.members[0]
        with member.client() as client:
            revision = max(client.put(f"k{i:03}", VALUE, timeout=30).header.revision for i in range(KEYS))
        rows = [{}, {"revision": revision - 1}, {"revision": -1}, {"limit": KEYS - 1}, {"serializable": True},
                {"sort_order": "ASCEND"}, {"count_only": True}, {"revision": 1}]
        for server in member, proxy:
            for options in rows:
                compare(server, **options)
    return f"{len(rows)} requests, at a member and through a proxy"
