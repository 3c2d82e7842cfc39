#!/usr/bin/python3
"""Measures how long an idle member takes for a snapshot, a defragmentation and a clean stop.

    bench/maintenance.py --conclave PREFIX --etcd "$(bench/fetch_etcd35.sh)"

Each round has a fresh member, whose keys were written twice. The same conclavectl saves snapshots of both servers to
/dev/shm, one after the other, for --seconds. The defragmentation follows a compaction of all history.
"""

import argparse
import os
import subprocess
import tempfile
import time
from collections.abc import Callable

import rounds
from comparison import Figures, load, options, print_head, print_row, running, servers_of, wait_quiet
from servers import Cluster, Server


def timed(cluster: Cluster, job: Callable[[], object], seconds: float = 0) -> float:
    """The mean time of the job, which is repeated until `seconds` have passed."""
    os.sync()
    wait_quiet(cluster)
    began, count = time.monotonic(), 0
    while count == 0 or time.monotonic() < began + seconds:
        job()
        count += 1
    return (time.monotonic() - began) / count


def measure(args: argparse.Namespace, server: Server) -> Figures:
    with running(server, 1) as cluster, tempfile.TemporaryDirectory(dir="/dev/shm") as directory:
        def snapshot() -> None:
            subprocess.run([f"{args.conclave}/bin/conclavectl", "--endpoints", cluster.endpoints[0], "snapshot", "save",
                            f"{directory}/db"], check=True, capture_output=True)
            os.remove(f"{directory}/db")

        def stop() -> None:
            cluster.processes[0].terminate()
            cluster.processes[0].wait()

        for _ in range(2):
            load(cluster, f"--key-space {args.keys} --value-size {args.value_size} --random-values --fill --total 1")
        figures = {"snapshot": timed(cluster, snapshot, args.seconds)}
        revision = cluster.call(0, "maintenance/status", {})["header"]["revision"]
        cluster.call(0, "kv/compaction", {"revision": revision, "physical": True})
        figures["defragmentation"] = timed(cluster, lambda: cluster.call(0, "maintenance/defragment", {}))
        figures["clean stop"] = timed(cluster, stop)
        return figures


def main() -> None:
    parser = options(__doc__)
    rounds.add_options(parser)
    parser.add_argument("--keys", type=int, default=200_000, help="default: %(default)s")
    parser.add_argument("--value-size", type=int, default=1000, help="default: %(default)s")
    args = parser.parse_args()
    servers = servers_of(args)
    results = rounds.alternate(servers, args.rounds, lambda server: measure(args, server))
    print(f"{args.keys:,} keys with random values of {args.value_size:,} bytes.", rounds.caption(args.rounds, args.seconds))
    print_head(["idle member"], [*(f"{server.name}, s" for server in servers), "speed ratio"])
    for job in results[0][0]:
        times = [[figures[job] for figures in side] for side in results]
        print_row(job, *map(rounds.figure, times), rounds.ratio(times[-1], times[0]))


if __name__ == "__main__":
    main()
