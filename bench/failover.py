#!/usr/bin/python3
"""Measures how long a client of a follower waits for a put when the leader goes away.

    bench/failover.py --conclave PREFIX --etcd "$(bench/fetch_etcd35.sh)"

One client puts without a pause. A round's figure is the longest time between two acknowledged puts.
The client gives a put up after 250 ms and tries again, because etcd leaves a put that was forwarded
to a dead leader unanswered for seven seconds. Only answers with an error count as errors.
The fault "disk" delays the leader's syncs with strace.
"""

import concurrent.futures
import contextlib
import random
import signal
import statistics
import subprocess
import threading
import time
import urllib.error
from collections.abc import Iterator

from comparison import options, print_head, print_row, running, servers_of
from servers import Cluster, signal_all

FAULTS = ["kill", "stop", "move", "hang", "disk"]
DISK_HANGS_S = 3
SYNC_CALLS = "fsync,fdatasync,pwritev2"
PUT_TIMEOUT_S = 0.25
ROUND_S_MAX = 60


def write(cluster: Cluster, member: int, old_term: int, begun: threading.Event) -> tuple[float, int]:
    """Puts until a later term has taken ten puts. Returns the longest wait and the number of errors."""
    longest, errors, left = 0.0, 0, 10
    start = last = time.monotonic()
    while left > 0:
        if time.monotonic() - start > ROUND_S_MAX:
            raise RuntimeError("no other leader took over")
        try:
            answer = cluster.call(member, "kv/put", {"key": "aw==", "value": "dg=="}, PUT_TIMEOUT_S)
        except OSError as error:
            errors += isinstance(error, urllib.error.HTTPError)
            continue
        now = time.monotonic()
        longest, last = max(longest, now - last), now
        left -= int(answer["header"]["raft_term"]) > old_term
        begun.set()
    return longest, errors


@contextlib.contextmanager
def suffering(cluster: Cluster, leader: int, fault: str) -> Iterator[None]:
    process, pids = cluster.processes[leader], cluster.pids(leader)
    with contextlib.ExitStack() as healing:
        if fault == "move":
            target = cluster.call(leader - 2, "maintenance/status", {})["header"]["member_id"]
            cluster.call(leader, "maintenance/transfer-leadership", {"targetID": target})
        elif fault == "stop":
            process.terminate()
        elif fault == "kill":
            signal_all(pids, signal.SIGKILL)
        elif fault == "hang":
            signal_all(pids, signal.SIGSTOP)
            healing.callback(signal_all, pids, signal.SIGCONT)
        else:
            tracer = healing.enter_context(subprocess.Popen(
                ["strace", "-fqq", "-o", "/dev/null", f"--trace={SYNC_CALLS}",
                 f"--inject={SYNC_CALLS}:delay_enter={DISK_HANGS_S}s", *(f"-p{pid}" for pid in pids)]))
            healing.callback(tracer.kill)
        yield
    if fault in ("stop", "kill"):
        process.wait()
        cluster.processes[leader] = cluster.launch(leader, cluster.command_of(leader))
    cluster.wait_healthy()


def one_round(cluster: Cluster, fault: str) -> tuple[float, int]:
    # Connections that are younger than a second are dialled again more slowly. The random part
    # spreads the faults over the interval of the heartbeats.
    time.sleep(1.1 + random.random() / 10)
    leader = cluster.leader()
    term = int(cluster.call(leader, "maintenance/status", {})["raftTerm"])
    begun = threading.Event()
    with concurrent.futures.ThreadPoolExecutor() as pool:
        writer = pool.submit(write, cluster, leader - 1, term, begun)
        begun.wait(ROUND_S_MAX)
        with suffering(cluster, leader, fault):
            return writer.result()


def main() -> None:
    parser = options(__doc__)
    parser.add_argument("--rounds", type=int, default=10, help="per fault; default: %(default)s")
    parser.add_argument("--fault", choices=FAULTS, action="append", help="may be repeated; default: all")
    args = parser.parse_args()
    print_head(["fault", "server"], ["median, ms", "worst, ms", "errors"])
    for server in servers_of(args):
        with running(server, 3) as cluster:
            for fault in args.fault or FAULTS:
                results = [one_round(cluster, fault) for _ in range(args.rounds)]
                waits = [1000 * wait for wait, _ in results]
                print_row(fault, server.name, f"{statistics.median(waits):,.0f}", f"{max(waits):,.0f}",
                          str(sum(errors for _, errors in results)))


if __name__ == "__main__":
    main()
