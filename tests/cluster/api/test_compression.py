"""Clients that compress what they send (grpc-encoding), as many do by an option of their channel."""

import grpc
from etcd3.etcdrpc import rpc_pb2 as pb
from etcd3.etcdrpc import rpc_pb2_grpc as stubs

from tests.lib import expect
from tests.lib.harness import CHANNEL_OPTIONS, Cluster
from tests.lib.wire.calls import outcome_of

LIMIT = (1536 + 512) << 10  # max-request-bytes and what gRPC's own limit has beyond it


def refusal(call, request):
    try:
        return call(request, timeout=30)
    except grpc.RpcError as e:
        return outcome_of(e)


def test_compressed_requests(target):
    """gzip is what etcd knows since 3.5; CLUSTER_TARGET=etcd needs such a one in CLUSTER_ETCD."""
    with Cluster(target, 1).start() as cluster:
        address = cluster.members[0].address
        with grpc.insecure_channel(address, CHANNEL_OPTIONS, grpc.Compression.Gzip) as channel:
            kv = stubs.KVStub(channel)
            value = b"v" * 1_000_000
            for key in (b"a", b"a" * 1000):
                kv.Put(pb.PutRequest(key=key, value=value), timeout=30)
                expect("value", kv.Range(pb.RangeRequest(key=key), timeout=30).kvs[0].value, value)
            # a stream: two messages that are compressed and one too short for it
            creates = [pb.WatchRequest(create_request=pb.WatchCreateRequest(
                key=key, start_revision=1)) for key in (b"a" * 1000, b"none" * 1000, b"a")]
            answers = stubs.WatchStub(channel).Watch(iter(creates), timeout=30)
            seen = set()
            while len(seen) < 2:
                seen |= {e.kv.key for e in next(answers).events}
            expect("keys watched", seen, {b"a", b"a" * 1000})
            answers.cancel()
            request = pb.PutRequest(key=b"a", value=bytes(3 << 20))
            expect("too large", refusal(kv.Put, request), (
                grpc.StatusCode.RESOURCE_EXHAUSTED, "grpc: received message after decompression "
                f"larger than max ({request.ByteSize()} vs. {LIMIT})"))
        with grpc.insecure_channel(address, CHANNEL_OPTIONS, grpc.Compression.Deflate) as channel:
            expect("deflate", refusal(stubs.KVStub(channel).Put, pb.PutRequest(key=b"a" * 1000)), (
                grpc.StatusCode.UNIMPLEMENTED,
                'grpc: Decompressor is not installed for grpc-encoding "deflate"'))
        cluster.stop()
    return "gzip is understood"
