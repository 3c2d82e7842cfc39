"""stored reads, writes and starts differently from 1 GiB of files on. A file that only reserves its blocks gets it there."""

import contextlib
import glob
import os
import random
import subprocess

from tests.lib import Cluster, Skip, expect, until


def test_a_large_store_keeps_its_values():
    rng = random.Random(1)
    values = {}

    def write(client, count, size):
        for _ in range(count):
            key = b"k%03d" % rng.randrange(600)
            values[key] = rng.randbytes(rng.randrange(size))
            revision = client.put(key, values[key]).header.revision
        return revision

    def check(what, wanted, **fields):
        with member.client() as client:
            records = client.range("k", prefix=True, timeout=60, **fields).kvs
        expect(what, [(r.key, r.value) for r in records] == sorted(wanted.items(), reverse="sort_order" in fields))

    def maps_tables():
        with open(f"/proc/{member.pid('stored')}/maps") as f:
            return ".ldb" in f.read()

    def has_large_table():
        with contextlib.suppress(FileNotFoundError):  # A merge has deleted one.
            return any(os.path.getsize(path) > 6 << 20 for path in glob.glob(f"{db}/*.ldb"))

    def restart(end):
        end()
        member.start()

    with Cluster(1, ["--value-cache-bytes=1000000"]).start() as cluster:
        member = cluster.members[0]
        db = f"{member.data_dir}/member/db"
        with member.client() as client:
            revision = write(client, 600, 6000)
        earlier = dict(values)
        restart(member.stop)
        check("a small store", values)
        expect("it maps no tables", not maps_tables())

        if subprocess.run(["fallocate", "--length", "1GiB", f"{db}/ballast"]).returncode != 0:
            raise Skip("the file system cannot reserve 1 GiB")
        restart(member.stop)
        check("a large store", values)
        expect("it maps no tables", not maps_tables())
        with member.client() as client:
            write(client, 100, 400_000)
            write(client, 300, 6000)
        until("a large table", has_large_table)
        restart(member.crash)
        check("after a kill", values)
        check("in descending order", values, sort_order=2)
        check("an earlier revision", earlier, revision=revision)
