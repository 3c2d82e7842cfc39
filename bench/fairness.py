#!/usr/bin/python3
"""Measures a light client next to a flooding one, and the rate of a lone client.

    bench/fairness.py --conclave PREFIX --etcd "$(bench/fetch_etcd35.sh)"
    bench/fairness.py --conclave PREFIX --conclave OLD_PREFIX --flood puts --place single --rounds 1 --seconds 2
    bench/fairness.py --conclave PREFIX --conclave OLD_PREFIX --lone

The clients are those of tests/load. A place names the flooder's member and then the light client's. Each round has a
fresh cluster. Latencies are in ms, as p50 / p99 / maximum of the requests of all rounds.
"""

import argparse
import collections
import concurrent.futures
import contextlib
import functools
import json
import os
import shlex
import signal
import subprocess
import sys
import threading
import time
from typing import Any, Iterator

sys.path.append(os.path.dirname(os.path.dirname(os.path.abspath(__file__))))

import rounds  # noqa: E402
from servers import find_program  # noqa: E402
from tests.lib import Cluster, Target, links, until  # noqa: E402
from tests.load import neighbors  # noqa: E402
from tests.load.flooder import FLOODS  # noqa: E402

KINDS = ("put", "get", "list", "event", "watch", "keep-alive", "expiry", "login")
# conclave-bench's workload, connections, streams and value size
LONE = {"put-1x1": ("put", 1, 1, 256), "put-1x1000": ("put", 1, 1000, 256), "put-100x10": ("put", 100, 10, 256),
        "put-1x4000": ("put", 1, 4000, 256), "large-put-1x32": ("put", 1, 32, 1_000_000), "get-1x1000": ("get", 1, 1000, 256)}
DELAYS = {"none": (0, 0), "fsync": (20, 0), "network": (0, 20)}  # ms of each fsync, and of a round trip
# The flags that make a job repeat by itself; the others are repeated by a client.
JOBS: dict[str, list[str]] = {"snapshot": [], "hash": [], "transfer": [], "checkpoint": ["--checkpoint-interval=1s"],
                              "scrub": ["--scrub-interval=1s"]}
JOB_MB = 400  # More than the WAL keeps, so that a new member needs a transfer.


def run_job(job: str, cluster: Any, member: Any) -> None:
    with member.client() as client:
        if job == "snapshot":
            with client.stream("Maintenance/Snapshot") as stream:
                stream.send(b"")
                stream.half_close()
                collections.deque(stream, 0)
        elif job == "hash":
            client.call("Maintenance/Hash", timeout=600)
        else:
            learner = cluster.add_member(learner=True)
            learner.launch()
            until("it has caught up", lambda: learner.state_name() == "learner", 600)
            cluster.remove_member(learner)


@contextlib.contextmanager
def beside_job(job: str | None, cluster: Any) -> Iterator[None]:
    done = threading.Event()

    def repeat(name: str, member: Any) -> None:
        while not done.is_set():
            run_job(name, cluster, member)

    with cluster.client() as client:
        for i in range(JOB_MB if job else 0):
            client.put(f"ballast/{i}", os.urandom(1_000_000))
    with concurrent.futures.ThreadPoolExecutor() as pool:
        repeating = pool.submit(repeat, job, cluster.wait_leader()) if job and not JOBS[job] else None
        try:
            yield
        finally:
            done.set()
        if repeating:
            repeating.result()


@contextlib.contextmanager
def running(target: Any, size: int, fsync_ms: float, round_trip_ms: float, mbit: float, job: str | None = None) -> Iterator[Any]:
    with Cluster(size, neighbors.FLAGS + JOBS.get(job or "", []), disks=fsync_ms > 0, target=target) as cluster:
        if round_trip_ms:
            cluster.links.delay(round_trip_ms / 1000)
        cluster.start()
        neighbors.fill(cluster)
        for member in cluster.members if fsync_ms else ():
            member.disk.slow(fsync_ms / 1000)
        if mbit:
            cluster.links.limit(mbit)
        yield cluster


def latencies(seconds: list[float]) -> str:
    ordered = sorted(seconds)
    return " / ".join(f"{ordered[int(q * (len(ordered) - 1) + 0.5)] * 1000:.0f}" for q in (0.5, 0.99, 1)) if seconds else ""


def errors(counts: collections.Counter[str]) -> str:
    return "; ".join(f"{count} x {error}" for error, count in counts.most_common(3)) or "0"


def measure_flood(args: argparse.Namespace, flood: str, place: str, target: Any) -> tuple[Any, Any]:
    with contextlib.ExitStack() as stack:
        ways = []
        for _ in range(2 if args.apart else 1):
            cluster = stack.enter_context(running(target, 1 if "single" in place else 3, args.fsync_ms, args.round_trip_ms, args.mbit,
                                                  args.job))
            if flood == "logins" or args.auth:
                neighbors.enable_auth(cluster)
            ways.append(neighbors.ways_in(cluster, place))
        flooded, used = ways[0][0], ways[-1][1]
        with beside_job(args.job, cluster), neighbors.LightClient(used) as light, \
                neighbors.Flood(flood, flooded, connections=args.connections, share=args.share) as load:
            pids = ",".join(str(process["pid"]) for process in flooded.processes())
            with subprocess.Popen(shlex.split(args.during.replace("PIDS", pids))):
                time.sleep(args.seconds)
    return light, load.result


def cells(results: list[tuple[Any, Any]]) -> list[str]:
    lights, loads = zip(*results)
    return [*(latencies([s for light in lights for s in light.seconds[kind]]) for kind in KINDS),
            errors(collections.Counter(error for light in lights for error in light.errors.elements())),
            str(sum(not light.has_lease for light in lights)),
            *(rounds.figure([load[name] for load in loads]) for name in ("rate", "received_mb_per_s")),
            errors(collections.Counter(error for load in loads for error in load["failed"].values()))]


def floods(args: argparse.Namespace, targets: dict[str, Any]) -> None:
    columns = ["flood", "place", "server", *KINDS, "errors", "leases lost", "flood /s", "flood's MB/s in", "flood's errors"]
    print(rounds.caption(args.rounds, args.seconds), end="\n\n")
    print("|", " | ".join(columns), "|\n|" + " --- |" * len(columns))
    for flood in args.flood or FLOODS:
        for place in args.place or neighbors.PLACES:
            able = {name: target for name, target in targets.items() if not (target.is_etcd and "proxy" in place)}
            results = rounds.alternate(list(able.values()), args.rounds, functools.partial(measure_flood, args, flood, place))
            for name, each in zip(able, results):
                print("|", " | ".join([flood, place, name, *cells(each)]), "|", flush=True)


def lone_rate(args: argparse.Namespace, load: str, way_in: Any) -> float:
    workload, connections, streams, value_bytes = LONE[load]
    output = subprocess.run([args.bench, "--json", "--endpoints", way_in.address, "--workload", workload, "--connections",
                             str(connections), "--streams", str(streams), "--value-size", str(value_bytes),
                             "--duration", str(args.seconds)], stdout=subprocess.PIPE, check=True).stdout
    return float(json.loads(output)["rate"])


def lone(args: argparse.Namespace, targets: dict[str, Any]) -> None:
    """All servers run at once and get their bursts alternately, because the machine's speed drifts."""
    print(rounds.caption(args.rounds, args.seconds), end="\n\n")
    print("| load | delay | place |", " | ".join(f"{name}, /s" for name in targets), "| first / second |")
    print("|" + " --- |" * (4 + len(targets)))
    for delay in args.delay or DELAYS:
        for place in args.place or ("single", "leader", "follower", "proxy"):
            if delay == "network" and place == "single":
                continue
            with contextlib.ExitStack() as stack:
                ways = [neighbors.ways_in(stack.enter_context(running(target, 1 if "single" in place else 3, *DELAYS[delay], 0)),
                                          "leader" if target.is_etcd and "proxy" in place else place)[0]
                        for target in targets.values()]
                for load in args.lone or LONE:
                    rates = rounds.alternate(ways, args.rounds, functools.partial(lone_rate, args, load))
                    ratio = rounds.ratio(rates[0], rates[1]) if len(rates) > 1 else ""
                    print("|", " | ".join([load, delay, place, *map(rounds.figure, rates), ratio]), "|", flush=True)


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter)
    parser.add_argument("--conclave", action="append", default=[], metavar="PREFIX", help="may be repeated")
    parser.add_argument("--etcd", metavar="PROGRAM")
    parser.add_argument("--flood", nargs="+", choices=FLOODS, help="default: all")
    parser.add_argument("--place", nargs="+", choices=neighbors.PLACES, help="default: all")
    rounds.add_options(parser)
    parser.add_argument("--connections", type=int, default=1, help="of the flooder (default: 1)")
    parser.add_argument("--share", type=float, default=1, help="scales the flood's requests in flight")
    parser.add_argument("--apart", action="store_true",
                        help="the light client has a cluster of its own, which shows the delays of the shared machine")
    parser.add_argument("--auth", action="store_true", help="the clients are different users")
    parser.add_argument("--fsync-ms", type=float, default=0, help="added to each fsync during floods")
    parser.add_argument("--round-trip-ms", type=float, default=0, help="between hosts during floods")
    parser.add_argument("--mbit", type=float, default=0, help="the rate of each member's link during floods")
    parser.add_argument("--job", choices=JOBS, help=f"is repeated on {JOB_MB} MB of data during each flood")
    parser.add_argument("--during", default="true", metavar="COMMAND",
                        help="runs during each flood; PIDS stands for the flooded processes")
    parser.add_argument("--lone", nargs="*", choices=LONE, help="measure a lone client instead, with these loads or all")
    parser.add_argument("--delay", nargs="+", choices=DELAYS, help="of --lone: 20 ms of what (default: all)")
    parser.add_argument("--bench", default=find_program("conclave-bench"), metavar="PROGRAM", help="conclave-bench, for --lone")
    args = parser.parse_args()
    targets = {prefix if len(args.conclave) > 1 else "Conclave": Target("conclave", os.path.abspath(prefix))
               for prefix in args.conclave}
    if args.etcd:
        os.environ["CLUSTER_ETCD"] = os.path.abspath(args.etcd)
        targets["etcd"] = Target("etcd")
    if not targets:
        parser.error("name a server with --conclave or --etcd")
    if args.lone is not None and not args.bench:
        parser.error("conclave-bench was not found: run this in the build directory, or use --bench")
    signal.signal(signal.SIGTERM, lambda *_: sys.exit(1))
    if args.round_trip_ms or args.mbit or (args.lone is not None and "network" in (args.delay or DELAYS)):
        links.isolate()
    (floods if args.lone is None else lone)(args, targets)


if __name__ == "__main__":
    main()
