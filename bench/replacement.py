#!/usr/bin/python3
"""Measures how long a cluster of three takes to replace a follower that has lost its data.

    bench/replacement.py --conclave PREFIX --etcd "$(bench/fetch_etcd35.sh)"

Conclave has auto-membership, and is only started. For etcd, the script removes the member, adds a learner, starts it
and promotes it, and repeats a refused step every 50 ms. The time ends when the new member votes and serves.
"""

import contextlib
import shutil
import signal
import tempfile
import time
from collections.abc import Callable
from typing import Any

import rounds
from comparison import options, print_head, print_row, running, servers_of
from revert import RANGE, fill
from servers import Certificates, Cluster, Server, numbers, signal_all

AUTOMATIC = "--auto-membership --bootstrap-until 2100-01-01T00:00:00Z"
STEADY_S = 6  # Both servers refuse changes until the members have been connected for five seconds.


def repeat(attempt: Callable[[], Any]) -> Any:
    end = time.monotonic() + 600
    while time.monotonic() < end:
        with contextlib.suppress(OSError):
            if result := attempt():
                return result
        time.sleep(0.05)
    raise RuntimeError("the member was not replaced within ten minutes")


def replace(cluster: Cluster, leader: int, lost: int, former: str) -> None:
    command = cluster.command_of(lost)
    if cluster.server.name == "Conclave":
        cluster.processes[lost] = cluster.launch(lost, command)
        return
    repeat(lambda: cluster.call(leader, "cluster/member/remove", {"ID": former}))
    learner = {"peerURLs": [f"https://{cluster.peers[lost]}"], "isLearner": True}
    added = repeat(lambda: cluster.call(leader, "cluster/member/add", learner))["member"]["ID"]
    cluster.processes[lost] = cluster.launch(lost, [*command, "--initial-cluster-state", "existing"])
    repeat(lambda: cluster.call(leader, "cluster/member/promote", {"ID": added}))


def is_complete(cluster: Cluster, leader: int, former: str) -> bool:
    members = cluster.call(leader, "cluster/member/list", {})["members"]
    return len([m for m in members if m["ID"] != former and not m.get("isLearner")]) == 3


def measure(server: Server, keys: int, certificates: Certificates) -> tuple[float, float]:
    """Seconds, and the new member's anonymous memory in MB."""
    with running(server, 3, certificates, "--peer-client-cert-auth " + AUTOMATIC * (server.name == "Conclave")) as cluster:
        fill(cluster, keys, 1000)
        time.sleep(STEADY_S)
        leader = cluster.leader()
        lost = (leader + 1) % 3
        former = cluster.call(lost, "maintenance/status", {})["header"]["member_id"]
        signal_all(cluster.pids(lost), signal.SIGKILL)
        cluster.processes[lost].wait()
        shutil.rmtree(f"{cluster.directory}/m{lost}")
        start = time.monotonic()
        replace(cluster, leader, lost, former)
        repeat(lambda: is_complete(cluster, leader, former))
        assert int(repeat(lambda: cluster.call(lost, "kv/range", {**RANGE, "count_only": True}))["count"]) == keys
        seconds = time.monotonic() - start
        return seconds, sum(dict(numbers(f"/proc/{pid}/status"))["RssAnon"] for pid in cluster.pids(lost)) / 1000


def main() -> None:
    parser = options(__doc__)
    parser.add_argument("--keys", type=int, nargs="+", default=[10_000, 100_000], help="of 1,000 bytes; default: %(default)s")
    rounds.add_options(parser, timed=False)
    args = parser.parse_args()
    print_head(["keys", "server"], ["seconds", "anonymous memory, MB"])
    with tempfile.TemporaryDirectory() as directory:
        certificates, servers = Certificates(directory), servers_of(args)
        for keys in args.keys:
            def side(server: Server, count: int = keys) -> tuple[float, float]:
                return measure(server, count, certificates)
            for server, results in zip(servers, rounds.alternate(servers, args.rounds, side), strict=True):
                print_row(f"{keys:,}", server.name, *(rounds.figure([result[i] for result in results]) for i in range(2)))


if __name__ == "__main__":
    main()
