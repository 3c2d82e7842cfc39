#!/usr/bin/python3
"""Measures Kubernetes' workload: 6 KB random values, shuffled keys and steady compaction.

    bench/kubernetes.py --server conclave=PREFIX/bin/conclave --server "etcd=$(bench/fetch_etcd35.sh)"

Every server gets the same number of requests and the same compactions, so bytes written can be
compared. As in Kubernetes, each compaction goes up to the revision at which the previous one was
requested. `put` rows send puts, and `update` rows send Kubernetes' transaction. Sizes are in MB.

CPU        of all members per request, including the erasing of history after the load
peak       the largest size of the first member's keyspace files without the WAL, and of its dbSizeInUse
final      the same after a last compaction, once nothing has been written for --quiet seconds
device     bytes written to the block device until then, by all processes of the machine
processes  bytes written by the members in the same time
"""

import argparse
import concurrent.futures
import functools
import os
import threading
import time

import rounds
from comparison import Figures, column, load, print_head, print_row, running
from servers import Cluster, Server, cpu_ns, disk_mb, numbers

KEYS, REQUESTS = 10_000, 250_000
RECLAIM_S = 180  # The longest wait for a server to stop writing.
COLUMNS = {"rate": "requests/s", "p99_ms": "p99, ms", "cpu_us": "CPU, us", "peak_files": "peak files",
           "peak_in_use": "peak in use", "files": "final files", "in_use": "final in use", "device": "device",
           "processes": "processes"}


def device_written_mb(directory: str) -> float:
    """Flushes first, so that dirty pages count. NaN if the file system has no block device."""
    os.sync()
    device = os.stat(directory).st_dev
    try:
        with open(f"/sys/dev/block/{os.major(device)}:{os.minor(device)}/stat") as f:
            return int(f.read().split()[6]) * 512 / 1e6
    except FileNotFoundError:
        return float("nan")


def processes_written_mb(pids: list[int]) -> float:
    counters = [dict(numbers(f"/proc/{pid}/io")) for pid in pids]
    return sum(c["write_bytes"] - c["cancelled_write_bytes"] for c in counters) / 1e6


class Compactor:
    """Compacts as Kubernetes does, but by revisions instead of time, and records peak sizes."""

    def __init__(self, cluster: Cluster, interval: int) -> None:
        self.cluster = cluster
        self.interval = interval
        self.stop = threading.Event()
        self.sizes = {"peak_files": 0.0, "peak_in_use": 0.0}

    def sample(self) -> int:
        """Returns the current revision."""
        status = self.cluster.call(0, "maintenance/status", {})
        member = f"{self.cluster.directory}/m0/member"
        files = sum(disk_mb(f"{member}/{name}") for name in os.listdir(member) if name != "wal")
        for name, mb in (("files", files), ("in_use", int(status["dbSizeInUse"]) / 1e6)):
            self.sizes[name] = mb
            self.sizes[f"peak_{name}"] = max(self.sizes[f"peak_{name}"], mb)
        return int(status["header"]["revision"])

    def run(self) -> None:
        target = self.sample()
        while not self.stop.wait(0.1):
            due = (self.sample() - target) // self.interval
            if due > 0:
                target += due * self.interval
                self.cluster.call(0, "kv/compaction", {"revision": target - self.interval})

    def finish(self, quiet_s: float) -> None:
        """Compacts all history and waits until the members have stopped writing."""
        self.cluster.call(0, "kv/compaction", {"revision": self.sample(), "physical": True})
        pids = self.cluster.pids()
        start = changed = time.monotonic()
        written = processes_written_mb(pids)
        while time.monotonic() < changed + quiet_s:
            if time.monotonic() > start + RECLAIM_S:
                raise RuntimeError(f"{self.cluster.server.name} still writes {RECLAIM_S} s after the last compaction")
            time.sleep(0.25)
            self.sample()
            if abs(processes_written_mb(pids) - written) > 1:
                changed, written = time.monotonic(), processes_written_mb(pids)


def measure(args: argparse.Namespace, members: int, workload: str, server: Server) -> Figures:
    keys, requests = max(1, int(KEYS * args.scale)), max(1, int(REQUESTS * args.scale))
    data = f"--key-space {keys} --value-size {args.value_size} --random-values"
    with running(server, members, flags=args.flags) as cluster:
        leader = cluster.leader()
        load(cluster, f"{data} --fill --shuffle --total 1", leader)
        compactor, pids = Compactor(cluster, keys), cluster.pids()
        device, processes, cpu = device_written_mb(cluster.directory), processes_written_mb(pids), cpu_ns(pids)
        with concurrent.futures.ThreadPoolExecutor(1) as pool:
            compacting = pool.submit(compactor.run)
            try:
                result = load(cluster, f"{data} --workload {workload} --total {requests} --seed 2 "
                                       f"--connections {args.connections} --streams {args.streams}", leader)
            finally:
                compactor.stop.set()
            compacting.result()
        compactor.finish(args.quiet)
        return {**compactor.sizes, "rate": result["rate"], "elapsed_s": result["elapsed_s"],
                "p99_ms": result["p99_us"] / 1000,
                "cpu_us": (cpu_ns(pids) - cpu) / 1000 / requests,
                "device": device_written_mb(cluster.directory) - device,
                "processes": processes_written_mb(pids) - processes}


def server_option(text: str) -> Server:
    name, _, path = text.partition("=")
    if not os.access(path, os.X_OK):
        raise argparse.ArgumentTypeError(f"expected NAME=PATH of an executable, got {text}")
    return Server(name, path)


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter)
    parser.add_argument("--server", type=server_option, action="append", required=True, metavar="NAME=PATH",
                        help="may be repeated; ratios are of the first to each other one")
    parser.add_argument("--only", choices=("put", "update"), action="append", help="default: both")
    parser.add_argument("--members", type=int, action="append", help="may be repeated; default: 1 and 3")
    parser.add_argument("--scale", type=float, default=1, help=f"multiplies {KEYS} keys and {REQUESTS} requests")
    rounds.add_options(parser, timed=False)
    parser.add_argument("--value-size", type=int, default=6000, help="default: %(default)s")
    parser.add_argument("--connections", type=int, default=10, help="default: %(default)s")
    parser.add_argument("--streams", type=int, default=10, help="per connection; default: %(default)s")
    parser.add_argument("--quiet", type=float, default=15,
                        help="seconds without writes that end a row; default: %(default)s")
    parser.add_argument("--flags", default="", help="more flags for every server")
    args = parser.parse_args()
    print_head(["workload", "members", "server"], list(COLUMNS.values()))
    lengths = []
    for members in args.members or (1, 3):
        for workload in args.only or ("put", "update"):
            results = rounds.alternate(args.server, args.rounds, functools.partial(measure, args, members, workload))
            for server, side in zip(args.server, results):
                print_row(workload, str(members), server.name, *(rounds.figure(column(side, name)) for name in COLUMNS))
                lengths += column(side, "elapsed_s")
            for server, side in zip(args.server[1:], results[1:]):
                print_row(workload, str(members), f"{args.server[0].name} / {server.name}",
                          *(rounds.ratio(column(results[0], name), column(side, name)) for name in COLUMNS))
    print(f"\n{rounds.caption(args.rounds, min(lengths))} The longest took {max(lengths):.0f} s.")


if __name__ == "__main__":
    main()
