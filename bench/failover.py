#!/usr/bin/python3
"""Measures how long a client of a follower waits for a put when the leader goes away.

    bench/failover.py --conclave PREFIX --etcd "$(bench/fetch_etcd35.sh)"

One client puts without a pause. A round's figure is the longest time between two acknowledged puts.
The client gives a put up after 250 ms and tries again, because etcd leaves a put that was forwarded
to a dead leader unanswered for seven seconds. Only answers with an error count as errors.
"""

import argparse
import concurrent.futures
import json
import os
import signal
import statistics
import tempfile
import threading
import time
import urllib.error
import urllib.request
from typing import Any, cast

from servers import Cluster, Server, tree

FAULTS = ["kill", "stop", "move", "hang"]
PUT_TIMEOUT_S = 0.25
ROUND_S_MAX = 60


def call(endpoint: str, method: str, request: dict[str, str], timeout: float = 10) -> Any:
    with urllib.request.urlopen(f"http://{endpoint}/v3/{method}", json.dumps(request).encode(), timeout) as answer:
        return json.load(answer)


def write(endpoint: str, old_term: int, begun: threading.Event) -> tuple[float, int]:
    """Puts until a later term has taken ten puts. Returns the longest wait and the number of errors."""
    longest, errors, left = 0.0, 0, 10
    start = last = time.monotonic()
    while left > 0:
        if time.monotonic() - start > ROUND_S_MAX:
            raise RuntimeError("no other leader took over")
        try:
            answer = call(endpoint, "kv/put", {"key": "aw==", "value": "dg=="}, PUT_TIMEOUT_S)
        except OSError as error:
            errors += isinstance(error, urllib.error.HTTPError)
            continue
        now = time.monotonic()
        longest, last = max(longest, now - last), now
        left -= int(answer["header"]["raft_term"]) > old_term
        begun.set()
    return longest, errors


def signal_all(pids: list[int], signum: int) -> None:
    for pid in pids:
        try:
            os.kill(pid, signum)
        except ProcessLookupError:
            pass  # A daemon dies with its supervisor.


def one_round(cluster: Cluster, fault: str) -> tuple[float, int]:
    time.sleep(1.5)  # Connections that are younger than a second are dialled again more slowly.
    states = [call(endpoint, "maintenance/status", {}) for endpoint in cluster.endpoints]
    ids = [state["header"]["member_id"] for state in states]
    leader = ids.index(states[0]["leader"])
    process = cluster.processes[leader]
    pids = tree([process.pid])
    begun = threading.Event()
    with concurrent.futures.ThreadPoolExecutor() as pool:
        writer = pool.submit(write, cluster.endpoints[leader - 1], int(states[0]["raftTerm"]), begun)
        begun.wait(ROUND_S_MAX)
        if fault == "move":
            call(cluster.endpoints[leader], "maintenance/transfer-leadership", {"targetID": ids[leader - 2]})
        elif fault == "stop":
            process.terminate()
        else:
            signal_all(pids, signal.SIGKILL if fault == "kill" else signal.SIGSTOP)
    if fault == "hang":
        signal_all(pids, signal.SIGCONT)
    elif fault != "move":
        process.wait()
        cluster.processes[leader] = cluster.launch(leader, cast(list[str], process.args))
    cluster.wait_healthy()
    return writer.result()


def measure(server: Server, faults: list[str], rounds: int) -> None:
    cluster = Cluster(server, 3, tempfile.mkdtemp(prefix="failover-"), [])
    try:
        cluster.start()
        for fault in faults:
            results = [one_round(cluster, fault) for _ in range(rounds)]
            waits = [1000 * wait for wait, _ in results]
            print(f"| {server.name} | {fault} | {statistics.median(waits):.0f} | {max(waits):.0f} "
                  f"| {sum(errors for _, errors in results)} |", flush=True)
    finally:
        cluster.stop()


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter)
    parser.add_argument("--conclave", metavar="PREFIX", required=True)
    parser.add_argument("--etcd", metavar="PATH")
    parser.add_argument("--rounds", type=int, default=10, help="per fault; default: %(default)s")
    parser.add_argument("--fault", choices=FAULTS, action="append", help="may be repeated; default: all")
    args = parser.parse_args()
    print("| server | fault | median, ms | worst, ms | errors |\n| --- | --- | --- | --- | --- |")
    for name, path in ("conclave", f"{args.conclave}/bin/conclave"), ("etcd", args.etcd):
        if path:
            measure(Server(name, path), args.fault or FAULTS, args.rounds)


if __name__ == "__main__":
    main()
