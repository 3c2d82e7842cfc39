#!/usr/bin/python3
"""Measures what clients get from three members with slow disks, slow links or a member that is not well.

    bench/degradation.py --conclave PREFIX --etcd "$(bench/fetch_etcd35.sh)"

The conditions and the clients are those of the degradation search, in tests/degradation. Each condition is played once
on each server, for the same time.
"""

import argparse
import os
import sys
from typing import Any

sys.path.append(os.path.dirname(os.path.dirname(os.path.abspath(__file__))))

from tests.degradation.scenario import Scenario  # noqa: E402
from tests.degradation.trial import measure  # noqa: E402

SECONDS = 15
CONDITIONS = {
    "nothing": Scenario(),
    "leader's fsync 650 ms": Scenario(fsync_s=0.65, slow_disks="leader"),
    "every fsync 1.2 s": Scenario(fsync_s=1.2),
    "every fsync 2 s": Scenario(fsync_s=2),
    "bulk writes at 250 Mbit/s": Scenario(mbit=250, bulk="leader"),
    "bulk writes at 20 Mbit/s": Scenario(mbit=20, bulk="leader"),
    "round trip 600 ms": Scenario(round_trip_s=0.6),
    "partition longer than the TTL": Scenario("partition"),
    "a member joins": Scenario("joining"),
    "a member receives a snapshot": Scenario("behind-snapshot"),
}


def worst(result: Any, kind: str) -> str:
    """A request that failed, or was still waiting when the trial ended, has no latency."""
    seconds = [request.seconds for request in result.select("direct", kind)]
    served = [s for s in seconds if s < float("inf")]
    failed = len(seconds) - len(served)
    return (f"{max(served):.2f}" if served else "none") + (f" ({failed} failed)" if failed else "")


def main() -> int:
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter)
    parser.add_argument("--conclave", required=True, metavar="PREFIX")
    parser.add_argument("--etcd", default="/usr/bin/etcd", metavar="PROGRAM")
    parser.add_argument("--only", default="", metavar="TEXT", help="only the conditions whose name contains this")
    args = parser.parse_args()
    names = [name for name in CONDITIONS if args.only in name]
    if not names:
        parser.error(f"the conditions are: {', '.join(CONDITIONS)}")
    os.environ["CLUSTER_ETCD"] = os.path.abspath(args.etcd)
    print("| condition | server | puts completed | worst read, s | worst keep-alive, s | elections | leases lost |")
    print("| --- | --- | ---: | ---: | ---: | ---: | ---: |")
    status = 0
    for name in names:
        for server in ("Conclave", "etcd"):
            result = measure(CONDITIONS[name], server.lower(), os.path.abspath(args.conclave), SECONDS)
            puts = f"{result.completed('direct', 'put')} of {len(result.select('direct', 'put'))}"
            if result.scenario.bulk:
                puts += f", and {result.completed('direct', 'bulk put')} large"
            print(f"| {name} | {server} | {puts} | {worst(result, 'read')} | {worst(result, 'keep-alive')} | "
                  f"{result.elections} | {result.leases_lost} |", flush=True)
            for kind in result.faults.keys() - {"lease lost"}:
                print(f"{name}, {server}: {kind}: {result.faults[kind]}", file=sys.stderr)
                status = 1
    return status


if __name__ == "__main__":
    sys.exit(main())
