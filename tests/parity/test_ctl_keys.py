"""The conveniences for keys that etcdctl lacks: a TTL, a count and a listing."""

import random

from tests.lib import Cluster, expect, options
from tests.parity.commands import ctl, must, refused
from tests.recovery.reverting import fill


def test_ttl_and_count():
    with Cluster(1) as cluster:
        member = cluster.start().members[0]
        must(member, "put", "--ttl=600", "a/leased", "v")
        must(member, "put", "a/lasting", "v")
        expect("the remaining time", 0 < int(must(member, "ttl", "a/leased")) <= 600)
        expect("without a lease", must(member, "ttl", "a/lasting"), "-1\n")
        refused(ctl(member, "ttl", "a/absent"), 1, "does not exist")
        for flags in (["--ttl=0"], ["--ttl=5", "--lease=1"], ["--ttl=5", "--ignore-lease"]):
            refused(ctl(member, "put", *flags, "a/refused", "v"), 128, "--ttl")
        refused(ctl(member, "txn", input=b"\nput --ttl=5 a/refused v\n\n\n"), 128, "--ttl")
        for words, count in ((["--prefix", "a/"], 2), (["--prefix", "--stream", "a/"], 2), (["b"], 0)):
            expect(f"the count of {words}", must(member, "get", "--count-only", *words), f"{count}\n")


@options(seeds=[1])
def test_ls_shows_one_level(seed):
    """One directory has more entries than a page, and another more keys."""
    rng = random.Random(seed)
    keys = {"".join(rng.choices("a0./", k=rng.randint(1, 7))) for _ in range(3000)}
    keys |= {f"wide/{i}" for i in range(2100)} | {f"a/deep/{i}" for i in range(1100)}
    with Cluster(1) as cluster:
        member = cluster.start().members[0]
        with member.client() as client:
            fill(client, {key.encode(): b"" for key in keys})
        for words, directory in (([], ""), (["/"], "/"), (["a"], "a/"), (["a/"], "a/"), (["wide"], "wide/"), (["none"], "none/")):
            wanted = {directory + "".join(key[len(directory):].partition("/")[:2]) for key in keys if key.startswith(directory)}
            expect(f"ls {words}", must(member, "ls", *words).splitlines(), sorted(wanted))
