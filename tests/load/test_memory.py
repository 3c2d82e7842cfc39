"""Requests about very many keys take little memory, and other requests are served while they run."""

from concurrent.futures import ThreadPoolExecutor

from tests.lib import Client, Cluster, error_of, expect, pb, until, wire
from tests.load import large
from tests.load.large import MIB, Growth, at_once, key

KEYS = 100_000
MOD, VALUE = pb.RangeRequest.MOD, pb.RangeRequest.VALUE
RANGE, TXN = "/etcdserverpb.KV/Range", "/etcdserverpb.KV/Txn"


def within(what, growth, limit_mib):
    """A sanitizer keeps freed memory, and has much of its own."""
    with open(f"/proc/{growth.pids[0]}/maps") as maps:
        is_sanitized = "san.so" in maps.read()
    expect(f"{what}: {growth.bytes // MIB} MiB more memory", is_sanitized or growth.bytes <= limit_mib * MIB)


def keys_of(response):
    return tuple(record.key for record in pb.RangeResponse.FromString(response).kvs)


def test_sorted_reads_and_ranges_of_writes():
    with Cluster(1, large.FLAGS) as cluster:
        member = cluster.start().members[0]
        client = member.client()
        large.fill(client, KEYS)
        with Growth(member) as growth:
            newest = at_once(client, 40, "KV/Range", large.sorted_range(MOD, limit=1), keys_of)
            expect("the first key of the newest revision", newest, {(key(KEYS - 2000),)})
            expect("equal values", at_once(client, 10, "KV/Range", large.sorted_range(VALUE, limit=2), keys_of), {(key(0), key(1))})
        within("sorted reads with a limit", growth, 16)

        # These clients take the first bytes of their responses, and then stop reading.
        with Growth(member) as growth, wire.Http2(wire.Endpoint("member", member.address), window=1024) as stalled:
            requests = [(RANGE, large.sorted_range(MOD))] * 40 + [(TXN, large.txn_of_ranges(100))] * 3
            streams = [stalled.start(path, request.SerializeToString(), end=True) for path, request in requests]
            stalled.wait(lambda: all(stream.data for stream in streams))
            records = client.call("KV/Range", large.sorted_range(MOD), pb.RangeResponse).kvs
            expect("the order", [record.key for record in records] == sorted(map(key, range(KEYS)), key=lambda k: -(int(k[2:]) // 2000)))
        within("unread responses", growth, 140)

        with ThreadPoolExecutor(1) as pool:
            compared = pool.submit(client.call, "KV/Txn", large.txn_of_compares(500), pb.TxnResponse)
            until("the txn is committed and not applied", lambda: large.has_unapplied_entries(client), 20, 0)
            expect("a read during its compares", client.get(key(0), serializable=True)[1] < compared.result().header.revision)


def test_keys_of_a_large_lease():
    with Cluster(1, [*large.FLAGS, "--bcrypt-cost=4"]) as cluster:
        member = cluster.start().members[0]
        client = member.client()
        lease, listing = 7, pb.LeaseTimeToLiveRequest(ID=7, keys=True)
        client.call("Lease/LeaseGrant", pb.LeaseGrantRequest(ID=lease, TTL=3600))
        large.fill(client, KEYS // 2, lease)
        client.put(key(5))
        listed = client.call("Lease/LeaseTimeToLive", listing, pb.LeaseTimeToLiveResponse)
        expect("the keys", listed.grantedTTL == 3600 and listed.keys == [key(n) for n in range(KEYS // 2) if n != 5])
        with wire.Http2(wire.Endpoint("member", member.address), window=1024) as stalled:
            long_keys = [pb.PutRequest(key=key(n) + bytes(50_000), lease=lease) for n in range(200)]
            for first in range(0, 200, 20):
                client.call("KV/Txn", pb.TxnRequest(success=[pb.RequestOp(request_put=put) for put in long_keys[first:first + 20]]))
            with Growth(member) as growth:
                streams = [stalled.start("/etcdserverpb.Lease/LeaseTimeToLive", listing.SerializeToString(), end=True) for _ in range(8)]
                stalled.wait(lambda: all(stream.data for stream in streams))
            within("unread listings", growth, 40)

        # The rights to the keys' common prefix suffice only while all keys have it.
        for method, *fields in [("UserAdd", "u", "p"), ("RoleAdd", "r"), ("UserGrantRole", "u", "r"),
                                ("RoleGrantPermission", "r", wire.msg((1, 2), (2, large.PREFIX), (3, large.END)))]:
            client.call(f"Auth/{method}", wire.msg(*enumerate(fields, 1)))
        cluster.enable_auth()
        root, user = member.client(), member.client(user=("u", "p"))
        user.put(key(5), lease=lease)
        root.put("k0", lease=lease)
        expect("with a foreign key", error_of(user.put, key(5), lease=lease), "etcdserver: permission denied")
        root.put("k0")
        user.put(key(5), lease=lease)


def test_a_namespace_holds_a_response_once():
    with Cluster(1, large.FLAGS) as cluster:
        direct = cluster.start().members[0].client()
        proxy = cluster.add_proxy(["--proxy-namespace", "k"])
        client, value = Client([proxy.address], receive_bytes_max=-1), bytes(range(256)) * 4096
        for n in range(6):
            direct.put(key(n), value)
        ranges = [pb.RequestOp(request_range=pb.RangeRequest(key=b"/", range_end=b"0"))] * 10
        with Growth(proxy) as growth:
            responses = client.call("KV/Txn", pb.TxnRequest(success=ranges), pb.TxnResponse).responses
        records = [(record.key, record.value) for response in responses for record in response.response_range.kvs]
        expect("the records", records == [(key(n)[1:], value) for n in range(6)] * 10)
        within("a response of 60 MiB", growth, 90)


def test_writes_pass_a_large_deletion():
    with Cluster(1, large.FLAGS) as cluster:
        member = cluster.start().members[0]
        client = member.client()
        large.fill(client, 3 * KEYS)
        with client.watch(key(3 * KEYS - 1)) as events:
            next(events)
            with Growth(member) as growth:
                deleted = client.call("KV/DeleteRange", large.DELETE, pb.DeleteRangeResponse)
                revision = client.put(key(3 * KEYS - 1), "again").header.revision
                expect("the keys that are left", client.range(large.PREFIX, prefix=True).count, 1)
                seen = []
                while len(seen) < 2:
                    seen += [(event.type, event.kv.mod_revision, event.kv.version) for event in next(events).events]
            expect("the deletion", (deleted.deleted, deleted.header.revision), (3 * KEYS, revision - 1))
            expect("the events", seen, [(1, revision - 1, 0), (0, revision, 1)])
        within("the deletion", growth, 48)  # The index needs 19 MiB for the deleted versions.

        large.fill(client, KEYS)
        request = pb.DeleteRangeRequest(**large.ALL, prev_kv=True)
        previous = client.call("KV/DeleteRange", request, pb.DeleteRangeResponse).prev_kvs
        expect("prev_kv", [record.key for record in previous] == [*map(key, range(KEYS)), key(3 * KEYS - 1)])
        member.kill_and_recover("stored")
        expect("after a crash", client.range(large.PREFIX, prefix=True).count, 0)
