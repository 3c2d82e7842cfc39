#!/usr/bin/python3
"""Measures the latency of puts beside reads that miss the page cache.

    bench/cold_reads.py --conclave PREFIX --etcd "$(bench/fetch_etcd35.sh)"

Puts and reads are due at fixed rates. The member's files are dropped from the page cache all the time, also while the
puts run alone. The kernel keeps the pages that etcd has mapped, so etcd is restarted before each phase.
With --iops, a control group limits the member's reads from the disk, which needs root. Latencies are in milliseconds.
"""

import argparse
import contextlib
import glob
import os
import threading
from collections.abc import Iterator
from pathlib import Path

import rounds
from comparison import Figures, load, load_beside, options, print_head, print_row, running, servers_of
from servers import Cluster, Server

READS = {"gets": "--workload get", "ranges of 10": "--workload range --range-limit 10"}


@contextlib.contextmanager
def evicting(cluster: Cluster) -> Iterator[None]:
    done = threading.Event()

    def run() -> None:
        while not done.wait(0.5):
            for path in (p for name in ("db/*.ldb", "snap/db") for p in glob.glob(f"{cluster.directory}/m0/member/{name}")):
                with contextlib.suppress(FileNotFoundError), open(path, "rb") as f:
                    os.posix_fadvise(f.fileno(), 0, 0, os.POSIX_FADV_DONTNEED)

    thread = threading.Thread(target=run)
    thread.start()
    try:
        yield
    finally:
        done.set()
        thread.join()


@contextlib.contextmanager
def slow_reads(cluster: Cluster, iops: int) -> Iterator[None]:
    if not iops:
        yield
        return
    device = os.stat(cluster.directory).st_dev
    limit = f"{os.major(device)}:{os.minor(device)}"
    is_v1 = os.path.isdir("/sys/fs/cgroup/blkio")
    group = Path("/sys/fs/cgroup", "blkio" if is_v1 else "", f"conclave-bench-{os.getpid()}")
    group.mkdir()
    try:
        (group / ("blkio.throttle.read_iops_device" if is_v1 else "io.max")).write_text(
            f"{limit} {iops}" if is_v1 else f"{limit} riops={iops}")
        for pid in cluster.pids():
            (group / "cgroup.procs").write_text(str(pid))
        yield
    finally:
        for pid_text in (group / "cgroup.procs").read_text().split():
            (group.parent / "cgroup.procs").write_text(pid_text)
        group.rmdir()


def phase(args: argparse.Namespace, cluster: Cluster, reads: str | None) -> tuple[Figures, Figures]:
    keys = f"--key-space {args.keys} --value-size {args.value_size} --random-values --connections 4 --streams 100"
    if cluster.server.name == "etcd":
        cluster.processes[0].terminate()
        cluster.processes[0].wait()
        cluster.processes[0] = cluster.launch(0, cluster.command_of(0))
        cluster.wait_healthy(900)
    with evicting(cluster), slow_reads(cluster, args.iops), contextlib.ExitStack() as stack:
        beside = {} if reads is None else stack.enter_context(
            load_beside(cluster, f"{keys} {reads} --rate {args.read_rate} --duration 3600 --until-eof"))
        with load_beside(cluster, f"{keys} --workload put --rate {args.rate} --duration {args.seconds}") as puts:
            pass  # Unlike load(), this leaves failed requests to the table.
    return puts, beside


def main() -> None:
    parser = options(__doc__)
    parser.add_argument("--keys", type=int, default=1_000_000, help="default: %(default)s")
    parser.add_argument("--value-size", type=int, default=1600, help="default: %(default)s")
    parser.add_argument("--rate", type=int, default=1000, help="puts per second; default: %(default)s")
    parser.add_argument("--read-rate", type=int, default=1000, help="reads per second; default: %(default)s")
    parser.add_argument("--iops", type=int, default=0, help="limits the member's reads; default: no limit")
    rounds.add_options(parser)
    args = parser.parse_args()

    def measure(server: Server) -> dict[str, list[float]]:
        rows = {}
        with running(server, 1, flags="--scrub-interval 0" if server.name != "etcd" else "") as cluster:
            load(cluster, f"--key-space {args.keys} --value-size {args.value_size} --random-values --fill --shuffle --total 1")
            phase(args, cluster, None)  # What the filling leaves to be written would slow the first puts, and lower the ratio.
            for name, reads in READS.items():
                alone, _ = phase(args, cluster, None)
                puts, beside = phase(args, cluster, reads)
                rows[name] = [alone["p99_us"] / 1000, puts["p99_us"] / 1000, puts["p99_us"] / alone["p99_us"], beside["p99_us"] / 1000,
                              sum(sum(figures["errors"].values()) for figures in (alone, puts, beside))]
        return rows

    results = rounds.alternate(servers_of(args), args.rounds, measure)
    print(rounds.caption(args.rounds, args.seconds))
    print_head(["reads", "server"], ["p99 of puts alone", "beside the reads", "ratio", "p99 of the reads", "failed requests"])
    for name in READS:
        for server, side in zip(servers_of(args), results):
            *latencies, failed = zip(*(rows[name] for rows in side))
            print_row(name, server.name, *map(rounds.figure, latencies), str(sum(failed)))


if __name__ == "__main__":
    main()
