"""The parts that the latency benchmarks share: options, running clusters, load, and Markdown tables."""

import argparse
import contextlib
import json
import subprocess
import sys
import tempfile
import time
from collections.abc import Iterator, Sequence
from typing import Any

from servers import Certificates, Cluster, Server, cpu_ns, find_program

Figures = dict[str, Any]


def column(results: Sequence[Figures], name: str, scale: float = 1) -> list[float]:
    return [figures[name] * scale for figures in results]


def options(description: str | None) -> argparse.ArgumentParser:
    parser = argparse.ArgumentParser(description=description, formatter_class=argparse.RawDescriptionHelpFormatter)
    parser.add_argument("--conclave", metavar="PREFIX", required=True, help="where Conclave is installed")
    parser.add_argument("--etcd", metavar="PATH", help="the server to compare with")
    return parser


def servers_of(args: argparse.Namespace) -> list[Server]:
    return [Server("Conclave", f"{args.conclave}/bin/conclave")] + ([Server("etcd", args.etcd)] if args.etcd else [])


def program(name: str) -> str:
    return find_program(name) or sys.exit(f"bench/{name} is missing: run this in the build directory, after make")


@contextlib.contextmanager
def running(server: Server, members: int, certificates: Certificates | None = None,
            flags: str = "") -> Iterator[Cluster]:
    """A fresh cluster. With TLS, HTTP gets its own port, because etcd's gRPC is much slower on a shared one."""
    directory = tempfile.mkdtemp(prefix="conclave-bench-", dir="/var/tmp")
    cluster = Cluster(server, members, directory, flags.split(), certificates, split_http=certificates is not None)
    try:
        cluster.start()
        yield cluster
    finally:
        cluster.stop()


def wait_quiet(*clusters: Cluster) -> None:
    """Lets background work end, for at most five seconds, so that it does not fall into another server's turn."""
    pids = [pid for cluster in clusters for pid in cluster.pids()]
    for _ in range(200):
        before = cpu_ns(pids)
        time.sleep(0.025)
        if cpu_ns(pids) - before < 4e6:
            return


def generator(cluster: Cluster, flags: str, member: int = 0) -> list[str]:
    tls = ["--cacert", cluster.certificates.ca] if cluster.certificates else []
    return [program("conclave-bench"), "--json", "--endpoints", cluster.endpoints[member], *tls, *flags.split()]


@contextlib.contextmanager
def load_beside(cluster: Cluster, flags: str, member: int = 0) -> Iterator[Figures]:
    """Runs conclave-bench and closes its input after the block. The figures are filled in then."""
    figures: Figures = {}
    pids = cluster.pids()
    before = cpu_ns(pids)
    with subprocess.Popen(generator(cluster, flags, member), stdin=subprocess.PIPE, stdout=subprocess.PIPE) as process:
        yield figures
        output, _ = process.communicate()
    if process.returncode != 0:
        raise RuntimeError(f"conclave-bench {flags} failed at {cluster.server.name}: {output.decode()}")
    figures.update(json.loads(output))
    figures["cpu_us"] = (cpu_ns(pids) - before) / 1000 / figures["requests"]


def load(cluster: Cluster, flags: str, member: int = 0) -> Figures:
    with load_beside(cluster, flags, member) as figures:
        pass
    if figures["errors"]:
        raise RuntimeError(f"conclave-bench {flags} got errors from {cluster.server.name}: {figures['errors']}")
    return figures


def print_row(*cells: str) -> None:
    print("| " + " | ".join(cells) + " |", flush=True)


def print_head(labels: list[str], figures: list[str]) -> None:
    print()
    print_row(*labels, *figures)
    print_row(*["---"] * len(labels), *["---:"] * len(figures))
