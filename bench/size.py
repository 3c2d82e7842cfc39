#!/usr/bin/python3
"""Measures the memory of a member with many keys, and the time from its start to its first answer.

    bench/size.py --conclave PREFIX --etcd "$(bench/fetch_etcd35.sh)"

The keys have random values of 256 bytes and are written in random order. The first answer is that of
a linearizable count of all keys. The kill comes under a full load of puts, at the worst moment for
Conclave: just before a checkpoint is complete. etcd always reads its whole database at a start.
"""

import base64
import contextlib
import os
import signal
import subprocess
import time

import rounds
from comparison import generator, load, options, print_head, print_row, running, servers_of
from servers import Cluster, Server, cpu_ns, signal_all

COUNT_ALL = {"key": base64.b64encode(b"bench/").decode(), "range_end": base64.b64encode(b"bench0").decode(),
             "count_only": True}


def restart(cluster: Cluster, keys: int) -> tuple[float, float, float]:
    """Returns the seconds of the stop, the seconds to the first answer, and the start's processor time."""
    begin = time.monotonic()
    cluster.processes[0].terminate()
    cluster.processes[0].wait()
    start = time.monotonic()
    cluster.processes[0] = cluster.launch(0, cluster.command_of(0))
    while cluster.processes[0].poll() is None:
        try:
            count = int(cluster.call(0, "kv/range", COUNT_ALL)["count"])
        except OSError:
            time.sleep(0.01)
            continue
        if count != keys:
            raise RuntimeError(f"{cluster.server.name} came back with {count} of {keys} keys")
        return start - begin, time.monotonic() - start, cpu_ns(cluster.pids()) / 1e9
    raise RuntimeError(f"{cluster.server.name} does not start: {cluster.log_tail(0)}")


def wait_for_worst_moment(cluster: Cluster) -> None:
    path = f"{cluster.directory}/m0/member/db/checkpoint"
    if not os.path.exists(path):
        time.sleep(5)
        return
    while cluster.processes[0].poll() is None:
        with contextlib.suppress(FileNotFoundError):
            if os.path.getsize(path + ".tmp") >= os.path.getsize(path):
                return
        time.sleep(0.01)


def measure(cluster: Cluster, keys: int) -> list[float]:
    puts = f"--key-space {keys} --random-values --connections 100 --streams 10"
    load(cluster, f"{puts} --fill --shuffle --total 100000")
    memory = cluster.memory()
    stop, after_stop, _ = restart(cluster, keys)
    with subprocess.Popen(generator(cluster, f"{puts} --seed 2 --duration 3600 --until-eof"), stdin=subprocess.PIPE,
                          stdout=subprocess.DEVNULL):
        wait_for_worst_moment(cluster)
        signal_all(cluster.pids(), signal.SIGKILL)
    _, after_kill, cpu = restart(cluster, keys)
    return [memory["pss_mb"], stop, after_stop, after_kill, cpu]


def main() -> None:
    parser = options(__doc__)
    parser.add_argument("--keys", type=int, default=10_000_000, help="default: %(default)s")
    rounds.add_options(parser, timed=False)
    args = parser.parse_args()

    def one_round(server: Server) -> list[float]:
        with running(server, 1) as cluster:
            return measure(cluster, args.keys)

    results = rounds.alternate(servers_of(args), args.rounds, one_round)
    print(rounds.caption(args.rounds))
    print_head(["server"], ["PSS, MB", "clean stop, s", "start after it, s", "start after a kill, s", "its CPU, s"])
    for server, side in zip(servers_of(args), results):
        print_row(server.name, *map(rounds.figure, zip(*side)))


if __name__ == "__main__":
    main()
