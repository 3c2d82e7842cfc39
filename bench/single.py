#!/usr/bin/python3
"""Measures one client that waits for each answer, puts beside Redis, and the cost of an idle member.

    bench/single.py --conclave PREFIX --etcd "$(bench/fetch_etcd35.sh)"

All servers run at once and take turns in short bursts, so that a change of the machine's speed hits
them alike. Each figure is the median of the bursts. The part "redis" needs the package redis-server.
"""

import argparse
import contextlib
import csv
import functools
import glob
import shutil
import socket
import statistics
import subprocess
import sys
import tempfile
import time
from collections.abc import Callable, Iterator, Sequence

from comparison import Figures, load, options, print_head, print_row, running, servers_of
from servers import Certificates, Cluster, cpu_ns, free_ports, numbers

WORKLOADS = {"put": "put", "txn": "txn", "get": "get", "serializable get": "get-serializable",
             "keep-alive": "lease-keepalive"}
KEYS = 10_000
IDLE_S = 10


def in_turns(bursts: Sequence[Callable[[], Figures]], rounds: int) -> list[Figures]:
    results = [[burst() for burst in bursts] for _ in range(rounds)]
    return [{name: statistics.median(figures[name] for figures in column)
             for name in ("rate", "p50_us", "p99_us", "cpu_us")} for column in zip(*results, strict=True)]


def cells(figures: Figures) -> list[str]:
    return [f"{figures[name]:,.0f}" for name in ("p50_us", "p99_us", "cpu_us")]


def compare_at(args: argparse.Namespace, clusters: list[Cluster], place: str, members: list[int]) -> None:
    for title, workload in WORKLOADS.items():
        flags = f"--workload {workload} --key-space {KEYS} --duration 0.1"
        results = in_turns([functools.partial(load, cluster, flags, member)
                            for cluster, member in zip(clusters, members, strict=True)], args.rounds)
        print_row(title, place, *(cell for figures in results for cell in cells(figures)),
                  f"{results[0]['rate'] / results[-1]['rate']:.1f}")


def one_client(args: argparse.Namespace) -> None:
    columns = [column for server in servers_of(args) for column in (f"{server.name} p50", "p99", "CPU")]
    print_head(["request", "at"], [*columns, "rate ratio"])
    for tls, size in (False, 1), (False, 3), (True, 1), (True, 3):
        with contextlib.ExitStack() as stack:
            certificates = Certificates(stack.enter_context(tempfile.TemporaryDirectory())) if tls else None
            clusters = [stack.enter_context(running(server, size, certificates)) for server in servers_of(args)]
            for cluster in clusters:
                load(cluster, f"--key-space {KEYS} --fill --total 1")
            for behind, place in enumerate(["one member"] if size == 1 else ["leader", "follower"]):
                compare_at(args, clusters, place + (", TLS" if tls else ""),
                           [cluster.leader() - behind for cluster in clusters])


@contextlib.contextmanager
def redis_server() -> Iterator[tuple[int, int]]:
    """Yields the port and the process id."""
    port = free_ports(1)[0]
    path = shutil.which("redis-server") or sys.exit("the package redis-server is not installed")
    with tempfile.TemporaryDirectory(dir="/var/tmp") as directory, subprocess.Popen(
            [path, "--bind", "127.0.0.1", "--port", str(port), "--dir", directory, "--save", "",
             "--appendonly", "yes", "--appendfsync", "always"], stdout=subprocess.DEVNULL) as process:
        try:
            while process.poll() is None:
                with contextlib.suppress(OSError), socket.create_connection(("127.0.0.1", port)):
                    break
                time.sleep(0.05)
            yield port, process.pid
        finally:
            process.terminate()


def redis_burst(port: int, pid: int, connections: int, streams: int, total: int) -> Figures:
    before = cpu_ns([pid])
    command = f"redis-benchmark -p {port} -t set -d 256 -r {KEYS} -c {connections} -P {streams} -n {total} --csv"
    row = next(csv.DictReader(subprocess.check_output(command.split(), text=True).splitlines()))
    return {"rate": float(row["rps"]), "p50_us": 1000 * float(row["p50_latency_ms"]),
            "p99_us": 1000 * float(row["p99_latency_ms"]), "cpu_us": (cpu_ns([pid]) - before) / 1000 / total}


def put_burst(cluster: Cluster, flags: str, syncs_us: list[float]) -> Figures:
    """Also appends the mean time of the log's syncs during the burst."""
    before = cluster.wal_syncs(0)
    figures = load(cluster, flags)
    after = cluster.wal_syncs(0)
    syncs_us.append(1e6 * (after["sum"] - before["sum"]) / (after["count"] - before["count"]))
    return figures


def redis(args: argparse.Namespace) -> None:
    print_head(["puts", "server"], ["per second", "p50", "p99", "CPU", "mean sync"])
    conclave = servers_of(args)[0]
    with running(conclave, 1) as plain, running(conclave, 1, flags="--busy-poll 400us") as polling, \
            redis_server() as (port, pid):
        for connections, streams, total in (1, 1, 500), (100, 1, 15_000), (100, 10, 50_000):
            flags = f"--key-space {KEYS} --connections {connections} --streams {streams} --total {total}"
            clusters = {"Conclave": plain, **({"Conclave, `busy-poll: 400us`": polling} if connections == 1 else {})}
            syncs: dict[str, list[float]] = {name: [] for name in clusters}
            bursts = [functools.partial(put_burst, cluster, flags, syncs[name]) for name, cluster in clusters.items()]
            bursts.append(functools.partial(redis_burst, port, pid, connections, streams, total))
            for name, figures in zip([*clusters, "Redis"], in_turns(bursts, args.rounds), strict=True):
                print_row(f"{connections}x{streams}", name, f"{figures['rate']:,.0f}", *cells(figures),
                          f"{statistics.median(syncs[name]):,.0f}" if name in syncs else "")


def idle_cost(cluster: Cluster) -> list[str]:
    """Of the leader, which has the most to do. A thread wakes up once for each time that it slept."""
    pids = cluster.pids(cluster.leader())

    def sleeps() -> int:
        return sum(dict(numbers(path)).get("voluntary_ctxt_switches", 0)
                   for pid in pids for path in glob.glob(f"/proc/{pid}/task/*/status"))

    time.sleep(2)
    slept, used = sleeps(), cpu_ns(pids)
    time.sleep(IDLE_S)
    return [f"{(sleeps() - slept) / IDLE_S:.0f}", f"{(cpu_ns(pids) - used) / 1e7 / IDLE_S:.2f}"]


def idle(args: argparse.Namespace) -> None:
    print_head(["idle", "server"], ["wake-ups/s", "CPU, %", "with a lease: wake-ups/s", "CPU, %"])
    for size, title in (1, "one member"), (3, "leader of three"):
        for server in servers_of(args):
            with running(server, size) as cluster:
                load(cluster, "--workload get --total 1000")
                empty = idle_cost(cluster)
                cluster.call(0, "lease/grant", {"TTL": 3600})
                print_row(title, server.name, *empty, *idle_cost(cluster))


def main() -> None:
    parts = {part.__name__: part for part in (one_client, redis, idle)}
    parser = options(__doc__)
    parser.add_argument("--only", choices=parts, action="append", help="may be repeated; default: all")
    parser.add_argument("--rounds", type=int, default=15, help="default: %(default)s")
    args = parser.parse_args()
    for name in args.only or parts:
        parts[name](args)


if __name__ == "__main__":
    main()
