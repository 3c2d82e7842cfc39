#!/usr/bin/python3
"""Gateways and proxies under the same load in turn, in front of one member of Conclave and one of etcd.

    bench/gateway.py --conclave PREFIX --etcd "$(bench/fetch_etcd35.sh)"

Prints two Markdown tables. The first has requests per second, the forwarder's processor time per request (without a
forwarder, the whole member's) and the median latency. The second is about many watchers of one key.
"""

from __future__ import annotations

import argparse
import contextlib
import ctypes
import json
import operator
import os
import subprocess
import sys
import tempfile
import time
import urllib.request
from typing import Any

import rounds
from comparison import column, print_head, print_row
from servers import Cluster, Server, find_conclave, find_program, free_ports, tree

SHAPES = ((1, 1), (100, 1), (100, 10))  # connections, and streams on each
KEYS = ["--key-space", "1000"]


class Route:
    """A way to a member. `command` starts the forwarder; without one, clients go straight to the member."""

    def __init__(self, name: str, member: Cluster, command: list[str], bench: str) -> None:
        self.name = f"{member.server.name} | {name}"
        self.member = member
        self.process = None
        address = f"127.0.0.1:{free_ports(1)[0]}" if command else member.endpoints[0]
        self.bench = [bench, "--endpoints", address]
        if command:
            with open(f"{member.directory}/{name}.log", "wb") as log:
                self.process = subprocess.Popen([word.replace("LISTEN", address) for word in command],
                                                stdout=log, stderr=log, cwd=member.directory)

    def close(self) -> None:
        if self.process is not None:
            self.process.terminate()
            self.process.wait()

    def used_s(self) -> float:
        """Reads the processes' CPU clocks, because the ticks in /proc are too coarse for short rounds."""
        total_s, clock = 0.0, ctypes.c_int()
        for pid in tree([self.process.pid]) if self.process else self.member.pids():
            if ctypes.CDLL(None).clock_getcpuclockid(pid, ctypes.byref(clock)) == 0:
                total_s += time.clock_gettime(clock.value)
        return total_s

    def wait_ready(self) -> None:
        for _ in range(300):
            if subprocess.run([*self.bench, "--total", "1"], capture_output=True, check=False).returncode == 0:
                return
            time.sleep(0.1)
        raise RuntimeError(f"{self.name} does not serve")

    def load(self, *options: object) -> dict[str, Any]:
        before = self.used_s()
        out = subprocess.run([*self.bench, "--json", *map(str, options)], stdout=subprocess.PIPE, check=True)
        return {**json.loads(out.stdout), "cpu_s": self.used_s() - before}

    def member_watches(self) -> int:
        with urllib.request.urlopen(f"http://{self.member.endpoints[0]}/metrics", timeout=30) as answer:
            return next(int(float(line.split()[1])) for line in answer
                        if line.startswith(b"etcd_debugging_mvcc_watcher_total "))


def forwarders(conclave: str, etcd: str, member: Cluster) -> dict[str, list[str]]:
    start = ["start", "--listen-addr", "LISTEN", "--endpoints", member.endpoints[0]]
    ours = {"proxyd": [conclave, "--proxy", "on", "--data-dir", "proxy", "--listen-client-urls", "http://LISTEN",
                       "--initial-cluster", "a=http://" + member.peers[0]],
            "conclave gateway": [conclave, "gateway", *start]}
    return {"nothing": [], **(ours if member.server.path == conclave else {}),
            "etcd gateway": [etcd, "gateway", *start], "etcd grpc-proxy": [etcd, "grpc-proxy", *start]}


def print_requests(args: argparse.Namespace, routes: list[Route]) -> None:
    print(rounds.caption(args.rounds, args.seconds), "Gets are linearizable.")
    print("The CPU time is the forwarder's, or that of the whole member where nothing is between.")
    print_head(["request", "member", "between"], ["per second", "p50, us", "CPU, us", "of the member's alone"])
    for workload in ("get",) if args.gets else ("get", "put"):
        for connections, streams in SHAPES[-1:] if args.gets else SHAPES:
            flags = ["--workload", workload, "--duration", args.seconds, *KEYS, "--connections", connections, "--streams", streams]
            results = rounds.alternate(routes, args.rounds, operator.methodcaller("load", *flags))
            alone: list[float] = []
            for route, side in zip(routes, results):
                cpu_us = [figures["cpu_s"] / figures["ok"] * 1e6 for figures in side]
                alone = alone if route.process else cpu_us
                print_row(f"{workload}, {connections}x{streams}", route.name,
                          rounds.figure([figures["ok"] / figures["elapsed_s"] for figures in side]),
                          rounds.figure(column(side, "p50_us")), rounds.figure(cpu_us),
                          rounds.ratio(cpu_us, alone) if route.process else "")


def print_watchers(args: argparse.Namespace, routes: list[Route]) -> None:
    shape = ["--watchers", str(args.watchers), "--connections", "100", "--streams", str(max(args.watchers // 100, 1))]
    print(f"\n{args.watchers:,} watchers of one key, each on a stream of its own, over 100 connections.\n")
    print("| member | between | watches at the member | events/s |\n| --- | --- | ---: | ---: |")
    idle_counts = [route.member_watches() for route in routes]  # etcd's grpc-proxy has watches of its own
    watches = []
    for route, before in zip(routes, idle_counts):
        deadline = time.monotonic() + 10
        while route.member_watches() > before and time.monotonic() < deadline:  # those of the previous route
            time.sleep(0.05)
        with subprocess.Popen([*route.bench, "--workload", "watch-idle", *shape], stdin=subprocess.PIPE,
                              stdout=subprocess.PIPE) as idle:
            if idle.stdout is None or idle.stdout.readline().strip() != b"ready":
                raise RuntimeError(f"{route.name}: the watchers were not created")
            watches.append(route.member_watches() - before)
            idle.communicate()
    results = rounds.alternate(routes, args.rounds,
                               lambda route: route.load("--workload", "watch-fanout", "--duration", args.seconds, *shape))
    for route, count, side in zip(routes, watches, results):
        print_row(route.name, f"{count:,}", rounds.figure(column(side, "event_rate")))


def compare(args: argparse.Namespace, conclave: str, bench: str) -> None:
    with tempfile.TemporaryDirectory(prefix="bench-gateway-", dir="/var/tmp") as directory, \
            contextlib.ExitStack() as stack:
        routes = []
        for server in [Server("Conclave", conclave), Server("etcd", args.etcd)][:1 if args.gets else 2]:
            member = Cluster(server, 1, f"{directory}/{server.name}", [])
            stack.callback(member.stop)
            member.start()
            for name, command in forwarders(conclave, args.etcd, member).items():
                if not command or args.only in name:
                    routes.append(stack.enter_context(contextlib.closing(Route(name, member, command, bench))))
                    routes[-1].wait_ready()
            routes[-1].load("--fill", "--total", 1, "--streams", 100, *KEYS)
        print(Server("etcd", args.etcd).version() + "\n")
        print_requests(args, routes)
        if not args.gets:
            print_watchers(args, [route for route in routes if "gateway" not in route.name])


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter)
    parser.add_argument("--conclave", metavar="PREFIX", help="where Conclave is installed")
    parser.add_argument("--etcd", default="/usr/bin/etcd", help="default: %(default)s")
    parser.add_argument("--only", choices=["gateway", "proxy"], default="")
    parser.add_argument("--gets", action="store_true", help="only gets at 100 x 10, and only from Conclave")
    parser.add_argument("--watchers", type=int, default=10000)
    rounds.add_options(parser)
    args = parser.parse_args()
    args.etcd = os.path.abspath(args.etcd)
    path, load = find_conclave(args.conclave), find_program("conclave-bench")
    if path is None or load is None:
        sys.exit("Conclave is not installed there, or bench/conclave-bench is not built")
    compare(args, os.path.abspath(path), load)


if __name__ == "__main__":
    main()
