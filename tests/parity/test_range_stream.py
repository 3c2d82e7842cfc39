"""RangeStream's chunks add up to the response of a Range at the header's revision, for every option."""

import contextlib
import random
import threading
import time
from concurrent.futures import ThreadPoolExecutor

import grpc

from tests.lib import Cluster, Failure, RpcError, error_of, expect, options, pb
from tests.lib.wire.protobuf import fields_of, msg

KEYS = 150
REQUESTS = 120  # per seed
COMPACTED = "etcdserver: mvcc: required revision has been compacted"
FILTERS = ("min_mod_revision", "max_mod_revision", "min_create_revision", "max_create_revision")
# With a fixed window, the library does not read far ahead of its caller.
CHANNEL = [("grpc.http2.bdp_probe", 0), ("grpc.max_receive_message_length", -1), ("grpc.enable_http_proxy", 0)]


def chunks_of(channel, request, token=None):
    call = channel.unary_stream("/etcdserverpb.KV/RangeStream")
    for chunk in call(request.SerializeToString(), timeout=120, metadata=[("token", token)] if token else []):
        yield pb.RangeResponse.FromString(fields_of(chunk)[1][0])


def merge(chunks):
    chunks, whole = list(chunks), pb.RangeResponse()
    expect("chunks before the last with header, count or more",
           [i for i, c in enumerate(chunks[:-1]) if c.HasField("header") or c.count or c.more], [])
    for chunk in chunks:
        whole.MergeFrom(chunk)
    return whole


def brief(response):
    return response.count, response.more, len(response.kvs), [(kv.key, kv.mod_revision) for kv in response.kvs[:5]]


def expect_equal(what, got, wanted):
    if (got.kvs, got.count, got.more) != (wanted.kvs, wanted.count, wanted.more):
        raise Failure(f"{what}: the stream has {brief(got)}, and Range {brief(wanted)}")


def random_key(rng):
    return b"k%03d" % rng.randrange(KEYS) + rng.choice([b"", b"", b"", b"\0", b"\xff"])


def write_randomly(rng, client, lease):
    key = random_key(rng)
    if rng.random() < 0.15:
        client.call("KV/DeleteRange", pb.DeleteRangeRequest(key=key))
    else:
        client.put(key, rng.randbytes(rng.choice([0, 1, 1, 30, 30, 2000, 2000, 40_000])), rng.choice([0, lease]))


def random_request(rng, oldest, newest):
    key, end = rng.choice([(b"\0", b"\0"), (b"k", b"l"), (b"k", b"l"), (random_key(rng), b"\0"), (random_key(rng), b""),
                           (random_key(rng), random_key(rng))] * 4 + [(b"", b"\0")])
    choices = {
        "limit": (0.5, [-1, 1, 9, 10, 11, 30, 70, rng.randrange(1, 2 * KEYS), 2**63 - 1]),
        "revision": (0.4, [-1, oldest - 1, oldest, newest, 2**62, *(rng.randint(oldest, newest) for _ in range(20))]),
        "sort_order": (0.3, [1, 2] * 8 + [7]), "sort_target": (0.25, [1, 2, 3, 4]),
        "serializable": (0.3, [True]), "keys_only": (0.3, [True]), "count_only": (0.08, [True]),
        **{name: (0.06, [rng.randint(1, newest)]) for name in FILTERS}}
    return pb.RangeRequest(key=key, range_end=end, **{
        name: rng.choice(values) for name, (chance, values) in choices.items() if rng.random() < chance})


def compare(what, client, request):
    """Returns the number of chunks."""
    before = client.range("k").header
    try:
        chunks = list(chunks_of(client.channel, request))
    except RpcError as e:
        expect(f"{what}: the error", e.details(), error_of(client.call, "KV/Range", request))
        return 0
    got = merge(chunks)
    if request.revision <= 0:
        request.revision = got.header.revision
    wanted = client.call("KV/Range", request, pb.RangeResponse)
    expect_equal(what, got, wanted)
    expect(f"{what}: the header's revision is one of the call",
           before.revision <= got.header.revision <= wanted.header.revision)
    got.header.revision = before.revision
    expect(f"{what}: the header", got.header, before)
    return len(chunks)


@contextlib.contextmanager
def writing(rng, client, lease):
    stop = threading.Event()

    def write():
        while not stop.is_set():
            write_randomly(rng, client, lease)
    with ThreadPoolExecutor(1) as pool:
        writer = pool.submit(write)
        try:
            yield
        finally:
            stop.set()
            writer.result()


@options(seeds=range(1, 4), long_seeds=range(1, 31))
def test_equals_range_during_writes(seeds):
    counts = []
    with Cluster(1, ["--max-request-bytes=150000"]).start() as cluster:
        servers = [cluster.members[0], cluster.add_proxy(),
                   cluster.add_proxy(["--proxy-namespace=ns/", "--proxy-serializable-ordering"])]
        with cluster.client() as direct:
            direct.put("ns.", "before the namespace")
            direct.put("ns0", "after it")
            for seed in seeds:
                rng = random.Random(seed)
                with servers[seed % len(servers)].client() as client:
                    lease = client.grant(3600)
                    for _ in range(2 * KEYS):
                        write_randomly(rng, client, lease)
                    oldest = client.range("k").header.revision - KEYS
                    direct.call("KV/Compact", pb.CompactionRequest(revision=oldest))
                    with writing(random.Random(-seed), client, lease):
                        for i in range(REQUESTS):
                            request = random_request(rng, oldest, oldest + KEYS)
                            counts.append(compare(f"seed {seed}, request {i} ({request})", client, request))
    expect("some responses have many chunks", max(counts) > 3)
    return f"{len(counts)} requests, {counts.count(0)} refused, {sum(n > 1 for n in counts)} in several chunks"


def fill(client):
    """More than the windows and socket buffers on the way hold."""
    return max(client.put(f"k{i:03}", "x" * 100_000).header.revision for i in range(240))


def interrupted(member, request, action, token=None):
    """The merged response, with `action` after its first chunk."""
    with grpc.insecure_channel(member.address, CHANNEL) as channel:
        chunks = chunks_of(channel, request, token)
        first = next(chunks)
        action()
        return merge([first, *chunks])


def test_events_between_chunks():
    with Cluster(1, ["--bcrypt-cost=4"]).start() as cluster:
        member = cluster.members[0]
        cluster.enable_auth()
        with member.client() as client:
            def compact():
                revision = client.put("k239", "changed").header.revision
                client.call("KV/Compact", pb.CompactionRequest(revision=revision))

            fill(client)
            in_pages, at_once = (pb.RangeRequest(key=b"k", range_end=b"l", sort_order=order) for order in (0, 2))
            for what, request, action in (
                    ("a write", in_pages, lambda: client.put("k239", "new")),
                    ("a new role", in_pages, lambda: client.call("Auth/RoleAdd", msg((1, "other")))),
                    ("a compaction, in descending order", at_once, compact)):
                wanted = client.call("KV/Range", request, pb.RangeResponse)
                got = interrupted(member, request, action, client.token)
                expect_equal(what, got, wanted)
                expect(f"{what}: the header", got.header, wanted.header)
            expect("a compaction, in key order", error_of(interrupted, member, in_pages, compact, client.token), COMPACTED)


def test_chunks_stay_small_where_values_grow():
    with Cluster(1).start() as cluster, cluster.client() as client:
        for at in range(0, 700, 100):
            client.call("KV/Txn", msg((2, [msg((2, msg((1, f"a{i:03}")))) for i in range(at, at + 100)])))
        fill(client)
        request = pb.RangeRequest(key=b"a", range_end=b"l")
        chunks = list(chunks_of(client.channel, request))
        expect_equal("all keys", merge(chunks), client.call("KV/Range", request, pb.RangeResponse))
        expect("chunks above gRPC's default limit", [c.ByteSize() for c in chunks if c.ByteSize() > 4 << 20], [])


def test_values_that_span_several_parts():
    rng = random.Random(1)
    sizes = [65_500, 65_536, 10, 262_100, 262_144, 1_400_000, 1_400_000, 0, 700_000, 30_000, 524_288, 1_000_000] * 2
    values = {f"k{i:02}".encode(): rng.randbytes(size) if i % 2 else b"x" * size for i, size in enumerate(sizes)}
    with Cluster(1, ["--value-cache-bytes=4000000"]).start() as cluster, cluster.client() as client:
        for key, value in values.items():
            client.put(key, value)
        requests = [pb.RangeRequest(key=key, range_end=end, limit=2) for key in values for end in (b"", b"l")]
        for request in requests + [pb.RangeRequest(key=b"k", range_end=b"l", sort_order=order) for order in (0, 2)]:
            keys = sorted((key for key in values if key == request.key or request.key < key < request.range_end),
                          reverse=request.sort_order == 2)[:request.limit or None]
            responses = [merge(list(chunks_of(client.channel, request)))]
            if request.limit:
                responses.append(client.call("KV/Range", request, pb.RangeResponse))
            for response in responses:
                expect("keys", [kv.key for kv in response.kvs], keys)
                expect("keys with wrong values", [kv.key for kv in response.kvs if kv.value != values[kv.key]], [])


def test_a_later_page_ends_its_walk_at_the_limit():
    """The count shows how far stored has walked. Field 1000 is what the gateway adds to such a page."""
    with Cluster(1).start() as cluster, cluster.client() as client:
        revision = [client.put(f"k{i:02}").header.revision for i in range(30)][-1]
        client.put("other")
        request = pb.RangeRequest(key=b"k", range_end=b"l", limit=5, revision=revision).SerializeToString()
        whole, page = (client.call("KV/Range", request + extra, pb.RangeResponse) for extra in (b"", msg((1000, 1))))
        expect("the page", (page.kvs, page.more), (whole.kvs, True))
        expect("the keys that were visited", (whole.count, page.count), (30, 6))


def test_a_stream_walks_the_keys_beyond_its_limit_once():
    """Each of its 200 pages has one key. The unit of work is the processor time that stored needs for one such walk."""
    flags = ["--max-request-bytes=16384", "--max-txn-ops=1000", "--busy-poll=0s"]
    with Cluster(1, flags).start() as cluster, cluster.client() as client:
        for at in range(0, 50000, 1000):
            client.call("KV/Txn", msg((2, [msg((2, msg((1, f"b{i:05}")))) for i in range(at, at + 1000)])))
        revision = [client.put(f"a{i:03}", "v" * 9000).header.revision for i in range(200)][-1]
        client.put("other")
        pid, = (p["pid"] for p in cluster.members[0].processes() if p["name"] == "stored")
        clock = ~pid << 3 | 2  # as clock_getcpuclockid(3) makes it

        def cost(**fields):
            def once():
                before = time.clock_gettime(clock)
                merge(chunks_of(client.channel, pb.RangeRequest(key=b"a", revision=revision, **fields)))
                return time.clock_gettime(clock) - before
            return min(once() for _ in range(3))
        walks = (cost(range_end=b"c", limit=200) - cost(range_end=b"b", limit=200)) / cost(range_end=b"c", limit=1)
        expect(f"{walks:.1f} walks are far fewer than the pages", walks < 40)
        return f"{walks:.1f} walks"
