#!/usr/bin/python3
"""Measures one client that waits for each answer, puts beside Redis, and the cost of an idle member.

    bench/single.py --conclave PREFIX --etcd "$(bench/fetch_etcd35.sh)"

All servers run at once and take turns, so that a change of the machine's speed hits them alike.
The part "redis" needs the package redis-server.
"""

import argparse
import contextlib
import csv
import functools
import glob
import shutil
import socket
import subprocess
import sys
import tempfile
import time
from collections.abc import Callable, Iterator, Sequence

import rounds
from comparison import Figures, column, load, options, print_head, print_row, running, servers_of, wait_quiet
from servers import Certificates, Cluster, cpu_ns, free_ports, numbers

WORKLOADS = {"put": "put", "txn": "txn", "get": "get", "serializable get": "get-serializable",
             "keep-alive": "lease-keepalive"}
KEYS = 10_000


def cells(results: list[Figures]) -> list[str]:
    return [rounds.figure(column(results, name)) for name in ("p50_us", "p99_us", "cpu_us")]


def compare_at(args: argparse.Namespace, clusters: list[Cluster], place: str, members: list[int]) -> None:
    def measure(workload: str, i: int) -> Figures:
        wait_quiet(*clusters)
        return load(clusters[i], f"--workload {workload} --key-space {KEYS} --duration {args.seconds}", members[i])

    for title in args.request or WORKLOADS:
        results = rounds.alternate(range(len(clusters)), args.rounds, functools.partial(measure, WORKLOADS[title]))
        print_row(title, place, *(cell for side in results for cell in cells(side)),
                  rounds.ratio(column(results[0], "rate"), column(results[-1], "rate")))


def one_client(args: argparse.Namespace) -> None:
    columns = [title for server in servers_of(args) for title in (f"{server.name} p50", "p99", "CPU")]
    print_head(["request", "at"], [*columns, "rate ratio"])
    for tls, size in (False, 1), (False, 3), (True, 1), (True, 3):
        if args.tls not in (None, "yes" if tls else "no"):
            continue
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


def redis_round(port: int, pid: int, connections: int, streams: int, seconds: float) -> Figures:
    """redis-benchmark takes only a number of requests, so it is repeated with more until it lasts long enough."""
    total = 100 * connections * streams
    while True:
        before = cpu_ns([pid])
        command = f"redis-benchmark -p {port} -t set -d 256 -r {KEYS} -c {connections} -P {streams} -n {total} --csv"
        row = next(csv.DictReader(subprocess.check_output(command.split(), text=True).splitlines()))
        rate = float(row["rps"])
        if total / rate >= seconds:
            return {"rate": rate, "p50_us": 1000 * float(row["p50_latency_ms"]),
                    "p99_us": 1000 * float(row["p99_latency_ms"]), "cpu_us": (cpu_ns([pid]) - before) / 1000 / total}
        total = int(rate * seconds * 1.3) + connections * streams


def put_round(cluster: Cluster, flags: str) -> Figures:
    """Adds the mean time of the log's syncs."""
    before = cluster.wal_syncs(0)
    figures = load(cluster, flags)
    after = cluster.wal_syncs(0)
    wait_quiet(cluster)
    return {**figures, "sync_us": 1e6 * (after["sum"] - before["sum"]) / (after["count"] - before["count"])}


def redis(args: argparse.Namespace) -> None:
    print_head(["puts", "server"], ["per second", "p50", "p99", "CPU", "mean sync", "rate ratio", "CPU ratio"])
    conclave = servers_of(args)[0]
    with running(conclave, 1) as plain, running(conclave, 1, flags="--busy-poll 400us") as polling, \
            redis_server() as (port, pid):
        for connections, streams in (1, 1), (100, 1), (100, 10):
            flags = f"--key-space {KEYS} --connections {connections} --streams {streams} --duration {args.seconds}"
            clusters = {"Conclave": plain, **({"Conclave, `busy-poll: 400us`": polling} if connections == 1 else {})}
            sides: list[Callable[[], Figures]] = [functools.partial(put_round, c, flags) for c in clusters.values()]
            sides.append(functools.partial(redis_round, port, pid, connections, streams, args.seconds))
            results = rounds.alternate(sides, args.rounds, lambda side: side())
            for name, side in zip([*clusters, "Redis"], results, strict=True):
                ours = [rounds.figure(column(side, "sync_us")),
                        *(rounds.ratio(column(side, f), column(results[-1], f)) for f in ("rate", "cpu_us"))
                        ] if name in clusters else [""] * 3
                print_row(f"{connections}x{streams}", name, rounds.figure(column(side, "rate")), *cells(side), *ours)


def idle_costs(args: argparse.Namespace, clusters: Sequence[Cluster]) -> list[list[str]]:
    """Of the leaders, which have the most to do, all at once. A thread wakes up once for each time that it slept."""
    leaders = [cluster.pids(cluster.leader()) for cluster in clusters]

    def totals(pids: list[int]) -> tuple[float, float]:
        return sum(dict(numbers(path)).get("voluntary_ctxt_switches", 0)
                   for pid in pids for path in glob.glob(f"/proc/{pid}/task/*/status")), cpu_ns(pids) / 1e7

    samples = []
    for pause in 2, *[args.seconds] * args.rounds:
        time.sleep(pause)
        samples.append([totals(pids) for pids in leaders])
    return [[rounds.figure([(b[k] - a[k]) / args.seconds for a, b in zip(series, series[1:])]) for k in (0, 1)]
            for series in zip(*samples)]


def idle(args: argparse.Namespace) -> None:
    print_head(["idle", "server"], ["wake-ups/s", "CPU, %", "with a lease: wake-ups/s", "CPU, %"])
    with contextlib.ExitStack() as stack:
        clusters = [stack.enter_context(running(server, size)) for size in (1, 3) for server in servers_of(args)]
        for cluster in clusters:
            load(cluster, "--workload get --total 1000")
        empty = idle_costs(args, clusters)
        for cluster in clusters:
            cluster.call(0, "lease/grant", {"TTL": 3600})
        for cluster, without, with_lease in zip(clusters, empty, idle_costs(args, clusters), strict=True):
            print_row("one member" if cluster.members == 1 else "leader of three", cluster.server.name, *without, *with_lease)


def main() -> None:
    parts = {part.__name__: part for part in (one_client, redis, idle)}
    parser = options(__doc__)
    parser.add_argument("--only", choices=parts, action="append", help="may be repeated; default: all")
    parser.add_argument("--request", choices=WORKLOADS, action="append", help="of one client; may be repeated; default: all")
    parser.add_argument("--tls", choices=("no", "yes"), help="of one client; default: both")
    rounds.add_options(parser)
    args = parser.parse_args()
    print(rounds.caption(args.rounds, args.seconds))
    for name in args.only or parts:
        parts[name](args)


if __name__ == "__main__":
    main()
