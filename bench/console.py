#!/usr/bin/python3
"""What the console and the audit log cost one member: its put rate with each, against the rate without.

The differences are smaller than a machine's drift. All members therefore run at once and take turns at short
bursts, and each burst is compared with the reference's burst of the same round. etcd takes no part, because
its background work would disturb the others' bursts.
"""

import contextlib
import random
import re
import statistics
import tempfile
import threading
import urllib.request
from collections.abc import Iterator

import rounds
from comparison import Figures, column, load, options, print_head, print_row, running
from servers import Cluster, Server

PUTS = "--workload put --connections 100 --streams 10 --key-space 10000 --duration {}"
AUDITED = "audit log in a file"

# The routes that each screen polls. The page asks every 2 to 5 seconds. This asks during each burst, which is more.
SCREENS = {"Overview": ["status", "samples?since=0"], "Activity": ["activity"]}


@contextlib.contextmanager
def viewer(cluster: Cluster, routes: list[str]) -> Iterator[None]:
    done = threading.Event()
    errors: list[OSError] = []

    def poll() -> None:
        try:
            while True:
                for route in routes:
                    url = f"http://{cluster.http_endpoints[0]}/console/conclave/{route}"
                    with urllib.request.urlopen(url, timeout=30) as response:
                        response.read()
                if done.wait(2):
                    return
        except OSError as error:
            errors.append(error)

    thread = threading.Thread(target=poll)
    thread.start()
    try:
        yield
    finally:
        done.set()
        thread.join()
    if errors:
        raise errors[0]


def main() -> None:
    parser = options(__doc__)
    parser.add_argument("--without", metavar="PREFIX", required=True, help="a build that has no console")
    parser.add_argument("--rounds", type=int, default=80)
    parser.add_argument("--seconds", type=float, default=0.2)
    args = parser.parse_args()
    ours = Server("Conclave", f"{args.conclave}/bin/conclave")

    with contextlib.ExitStack() as stack:
        directory = stack.enter_context(tempfile.TemporaryDirectory(dir="/var/tmp"))
        cases: dict[str, tuple[Server, str, list[str]]] = {
            "a build without the console": (Server("without", f"{args.without}/bin/conclave"), "", []),
            "nobody looking": (ours, "", []),
            **{f"one viewer of {screen}": (ours, "", routes) for screen, routes in SCREENS.items()},
            AUDITED: (ours, f"--audit-log {directory}/audit.log --audit-log-best-effort", []),
        }
        clusters = {name: stack.enter_context(running(server, 1, flags=flags))
                    for name, (server, flags, _) in cases.items()}
        bursts: dict[str, list[Figures]] = {name: [] for name in cases}
        for seed in range(args.rounds):
            for name in random.Random(seed).sample(list(cases), len(cases)):
                with viewer(clusters[name], cases[name][2]):
                    bursts[name].append(load(clusters[name], PUTS.format(args.seconds)))
        metrics = f"http://{clusters[AUDITED].http_endpoints[0]}/metrics"
        with urllib.request.urlopen(metrics, timeout=30) as response:
            counters = re.findall(r"^conclave_audit_\w+_total \S+", response.read().decode(), re.M)

    reference = next(iter(bursts.values()))
    print_head(["case"], ["puts/s", "CPU, us", "change of rate", "standard error"])
    for name, figures in bursts.items():
        change, error = rounds.change(column(figures, "rate"), column(reference, "rate"))
        print_row(name, f"{statistics.mean(burst['rate'] for burst in figures):,.0f}",
                  f"{statistics.mean(burst['cpu_us'] for burst in figures):.1f}",
                  f"{change:+.1%}", f"{error:.1%}")
    print("", *counters, sep="\n")


if __name__ == "__main__":
    main()
