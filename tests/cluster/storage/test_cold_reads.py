"""A read that misses the page cache delays only its own request."""

import concurrent.futures
import glob
import os
import random
import subprocess
from pathlib import Path

from tests.lib import Cluster, expect, options, pb, until

KEYS, MISSES = 400, "conclave_stored_cache_misses_total"
NOT_ETCD = "about LevelDB"


def key_of(i):
    return b"cold/%03d" % i


def value_of(i):
    return random.Random(i).randbytes(200_000 if i == 9 else 6000)


def start_with_tables(cluster):
    """Returns the member, all of whose values are in tables, and the revision of the first."""
    member = cluster.start().members[0]
    with member.client() as client:
        first, *_ = [client.put(key_of(i), value_of(i)).header.revision for i in range(KEYS)]
    member.stop()
    member.start()
    return member, first


def get(i):
    return pb.RequestOp(request_range=pb.RangeRequest(key=key_of(i)))


def holds(i):
    return pb.Compare(key=key_of(i), target="VALUE", result="EQUAL", value=value_of(i))


def first_event(watch):
    with watch:
        return next(response.events[0] for response in watch if response.events)


def replace_watched(client, i):
    watch = client.watch(key_of(i), prev_kv=True, timeout=60)
    expect("the watch is created", next(watch).created)
    client.put(key_of(i), "new")
    return first_event(watch).prev_kv.value


def txn(client, **fields):
    return client.call("KV/Txn", pb.TxnRequest(**fields), pb.TxnResponse, 60)


# Each returns the value of key 9 or 10.
READS = {
    "get": lambda c, _: c.range(key_of(10), timeout=60).kvs[0].value,
    "large-get": lambda c, _: c.range(key_of(9), timeout=60).kvs[0].value,
    "small-range": lambda c, _: c.range(b"cold/01", prefix=True, limit=2, timeout=60).kvs[0].value,
    "sorted-by-value": lambda c, _: c.range(b"cold/010", prefix=True, sort_target="VALUE", timeout=60).kvs[0].value,
    "txn": lambda c, _: txn(c, compare=[holds(11)], success=[get(10)]).responses[0].response_range.kvs[0].value,
    "get-in-a-write": lambda c, _: txn(c, success=[get(10), pb.RequestOp(request_put=pb.PutRequest(key=b"other"))]
                                       ).responses[0].response_range.kvs[0].value,
    "put-prev-kv": lambda c, _: c.call("KV/Put", pb.PutRequest(key=key_of(10), prev_kv=True), pb.PutResponse, 60).prev_kv.value,
    "delete-prev-kv": lambda c, _: c.call("KV/DeleteRange", pb.DeleteRangeRequest(key=key_of(10), prev_kv=True),
                                          pb.DeleteRangeResponse, 60).prev_kvs[0].value,
    "watch-prev-kv": lambda c, _: replace_watched(c, 10),
    "history-of-a-key": lambda c, first: first_event(c.watch(key_of(10), start_revision=first, timeout=60)).kv.value,
    "history-of-a-range": lambda c, first: first_event(c.watch(b"cold/", prefix=True, start_revision=first + 10,
                                                               timeout=60)).kv.value,
}


def hanging_disk(cluster):
    """Returns the file that makes the reads of tables hang."""
    library, control = Path(cluster.dir, "held_reads.so"), Path(cluster.members[0].data_dir, "hang")
    subprocess.run(["gcc", "-Wall", "-Werror", "-shared", "-fPIC", "-o", library, Path(__file__).with_name("held_reads.c")],
                   check=True)
    cluster.members[0].environment |= {"LD_PRELOAD": str(library), "HELD_READS": str(control)}
    return control


@options(cases=READS, not_on_etcd=NOT_ETCD)
def test_others_go_on_beside(read):
    with Cluster(1, ["--scrub-interval=0"]) as cluster, concurrent.futures.ThreadPoolExecutor() as pool:
        hang = hanging_disk(cluster)
        member, first = start_with_tables(cluster)
        with member.client() as client, client.watch("hot", prev_kv=True) as hot:
            expect("the watch is created", next(hot).created)
            hang.touch()
            try:
                waiting = pool.submit(read, client, first)
                for i in range(200):
                    client.put("hot", str(i))
                    expect("a cached value", client.get("hot")[0].value, b"%d" % i)
                    expect("another watch's event", next(r for r in hot if r.events).events[0].kv.value, b"%d" % i)
                expect("the cold read still waits", not waiting.done())
            finally:
                hang.unlink()
            expect("its value", waiting.result() in (value_of(9), value_of(10)))


@options(cases=("compare", "ignore-value"), not_on_etcd=NOT_ETCD)
def test_reads_go_on_while_an_entry_needs_a_value(case):
    put = pb.PutRequest(key=key_of(10), ignore_value=True) if case == "ignore-value" else pb.PutRequest(key=b"other")
    with Cluster(1, ["--scrub-interval=0"]) as cluster, concurrent.futures.ThreadPoolExecutor() as pool:
        hang = hanging_disk(cluster)
        member, _ = start_with_tables(cluster)
        with member.client() as client:
            client.put("hot", "value")
            before = member.metric_mark(MISSES)
            hang.touch()
            try:
                waiting = pool.submit(txn, client, compare=[holds(10)] if case == "compare" else [],
                                      success=[pb.RequestOp(request_put=put)])
                until("the entry has missed its value", lambda: member.metric(MISSES) > before)
                expect("a cached value", client.get("hot", serializable=True)[0].value, b"value")
                expect("the entry still waits", not waiting.done())
            finally:
                hang.unlink()
            expect("the txn succeeds", waiting.result().succeeded)
            expect("the value", client.get(key_of(10))[0].value == value_of(10))


@options(cases=("hash", "hashkv"), not_on_etcd=NOT_ETCD)
def test_hash_without_a_deadline_outlasts_the_request_timeout(method):
    with Cluster(1, ["--scrub-interval=0"]) as cluster, concurrent.futures.ThreadPoolExecutor() as pool:
        hang = hanging_disk(cluster)
        member, _ = start_with_tables(cluster)
        hang.touch()
        try:
            hashing = pool.submit(member.http, f"/v3/maintenance/{method}", "{}", 60)
            for _ in range(2):  # The second one has certainly begun after the hash.
                status, text = member.http("/v3/kv/txn", '{"compare": [{"key": "Y29sZC8wMTA=", "target": "VALUE", "value": ""}]}', 60)
                expect("a compare of key 10", (status, "timed out" in text), (503, True))
        finally:
            hang.unlink()
        expect("the hash's status", hashing.result()[0], 200)


@options(not_on_etcd=NOT_ETCD)
def test_values_that_the_kernel_has_dropped():
    with Cluster(1, ["--value-cache-bytes=100000"]) as cluster:
        member, _ = start_with_tables(cluster)
        with member.client() as client:
            for i in random.Random(1).sample(range(KEYS), 100):
                for path in glob.glob(f"{member.data_dir}/member/db/*.ldb"):
                    with open(path, "rb") as f:
                        os.posix_fadvise(f.fileno(), i % 2 * 4096 * i, 0, os.POSIX_FADV_DONTNEED)
                expect(f"value {i}", client.get(key_of(i))[0].value == value_of(i))
