#!/usr/bin/python3
"""Measures what requests about very many keys cost in memory, and how long they hold up a light client.

    bench/memory.py --conclave PREFIX [--conclave OLD_PREFIX] [--etcd PROGRAM] [--row NAME ...]

Each row has a fresh member. Times are in ms; those of the light client are its longest.
"""

import argparse
import os
import signal
import sys
import time
from typing import Any

sys.path.append(os.path.dirname(os.path.dirname(os.path.abspath(__file__))))

from tests.lib import Client, Cluster, RpcError, Target, pb  # noqa: E402
from tests.load import large, neighbors  # noqa: E402

LEASE = 7
MOD, VALUE = pb.RangeRequest.MOD, pb.RangeRequest.VALUE
# The number of keys, how many calls are made at once, and the call
ROWS = {
    "sorted-limit": (100_000, 200, "KV/Range", large.sorted_range(MOD, limit=1)),
    "sorted": (100_000, 100, "KV/Range", large.sorted_range(MOD)),
    "sorted-by-value": (100_000, 20, "KV/Range", large.sorted_range(VALUE)),
    "filtered": (100_000, 100, "KV/Range", pb.RangeRequest(**large.ALL, min_mod_revision=2, keys_only=True)),
    "txn-ranges": (100_000, 1, "KV/Txn", large.txn_of_ranges(100)),
    "txn-compares": (1_000_000, 1, "KV/Txn", large.txn_of_compares(10)),
    "delete": (3_000_000, 1, "KV/DeleteRange", large.DELETE),
    "delete-prev-kv": (1_000_000, 1, "KV/DeleteRange", pb.DeleteRangeRequest(**large.ALL, prev_kv=True)),
    "lease-keys": (1_000_000, 5, "Lease/LeaseTimeToLive", pb.LeaseTimeToLiveRequest(ID=LEASE, keys=True)),
    "revoke": (1_000_000, 1, "Lease/LeaseRevoke", pb.LeaseRevokeRequest(ID=LEASE)),
}


def measure(target: Any, row: str, share: float) -> list[str]:
    keys, count, method, request = ROWS[row]
    with Cluster(1, large.FLAGS, target=target) as cluster:
        member = cluster.start().members[0]
        client = Client([member.address], receive_bytes_max=-1)
        client.call("Lease/LeaseGrant", pb.LeaseGrantRequest(ID=LEASE, TTL=3600))
        large.fill(client, int(keys * share), LEASE if method.startswith("Lease/") else 0)
        # The light client's last watch event comes only when a deletion is complete.
        with large.Growth(member) as growth, neighbors.LightClient(member) as light:
            start = time.monotonic()
            try:
                large.at_once(client, count, method, request)
                took = f"{(time.monotonic() - start) * 1000:.0f}"
            except RpcError as e:
                took = e.details()
    return [f"{int(keys * share):,}", str(count), took, f"{growth.before >> 20} + {growth.bytes >> 20}",
            *(f"{max(light.seconds[kind]) * 1000:.0f}" for kind in ("put", "get", "event")),
            str(light.errors.total() + (not light.has_lease))]


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter)
    parser.add_argument("--conclave", action="append", default=[], metavar="PREFIX", help="may be repeated")
    parser.add_argument("--etcd", metavar="PROGRAM")
    parser.add_argument("--row", nargs="+", choices=ROWS, help="default: all")
    parser.add_argument("--share", type=float, default=1, help="scales the number of keys")
    args = parser.parse_args()
    targets = {prefix: Target("conclave", os.path.abspath(prefix)) for prefix in args.conclave}
    if args.etcd:
        os.environ["CLUSTER_ETCD"] = os.path.abspath(args.etcd)
        targets["etcd"] = Target("etcd")
    if not targets:
        parser.error("name a server with --conclave or --etcd")
    signal.signal(signal.SIGTERM, lambda *_: sys.exit(1))
    print("| row | server | keys | calls | time | memory, MiB | light put | get | event | errors |\n|" + " --- |" * 10)
    for row in args.row or ROWS:
        for name, target in targets.items():
            print("|", " | ".join([row, name, *measure(target, row, args.share)]), "|", flush=True)


if __name__ == "__main__":
    main()
