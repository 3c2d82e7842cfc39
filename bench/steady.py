#!/usr/bin/python3
"""Measures the latency of puts while a member does long jobs.

    bench/steady.py --conclave PREFIX --etcd "$(bench/fetch_etcd35.sh)"

Puts are due at a fixed rate, and a latency counts from that moment, so a pause counts once for every
put that it delays. A job's "usual" p99 is that of the seconds before it. The snapshot's client and
the new follower stand for other hosts: they write to /dev/shm and have the lowest priority.
Latencies are in milliseconds.
"""

import argparse
import base64
import contextlib
import subprocess
import tempfile
import time
from collections.abc import Callable, Iterator

import rounds
from comparison import Figures, generator, load, load_beside, options, print_head, print_row, running, servers_of
from servers import Cluster, Server, free_ports

# Where the kernel groups processes by session, a nice value counts only if the session has it too.
ELSEWHERE = ["sh", "-c", 'echo 19 >/proc/self/autogroup; exec nice -n 19 "$@"', "sh"]
TXN_PUTS = 125
RESTART_S = 900  # etcd reads its whole history before it answers.


def encoded(text: str) -> str:
    return base64.b64encode(text.encode()).decode()


def slowest_sync(before: dict[str, float], after: dict[str, float]) -> float:
    """The upper bound of its bucket of the histogram, in ms. It shows whether the slowest put waited for the disk."""
    added = {name: after[name] - before[name] for name in after if name != "sum"}
    count = added.pop("count")
    return 1000 * min(float(name) for name in added if added[name] == count)


class Jobs:
    """One member with a large history, and the jobs that are measured on it."""

    def __init__(self, args: argparse.Namespace, cluster: Cluster) -> None:
        self.args = args
        self.cluster = cluster
        self.rows: dict[str, list[float]] = {}
        self.keys = f"--key-space {max(1, self.scaled(args.keys))} --random-values"
        self.puts = f"{self.keys} --workload put --connections 10 --streams 100 --rate {args.rate}"

    def scaled(self, count: int) -> int:
        return int(count * self.args.scale)

    def fill(self, old_versions: int) -> None:
        rounds = 0 if self.args.single_puts else old_versions // self.args.keys
        for _ in range(1 + rounds):
            load(self.cluster, f"{self.keys} --fill --shuffle --total 1")
        if self.args.single_puts and old_versions > 0:
            load(self.cluster, f"{self.keys} --connections 100 --streams 10 --total {self.scaled(old_versions)}")
        time.sleep(self.args.settle)

    def usual(self) -> Figures:
        return load(self.cluster, f"{self.puts} --duration {self.args.seconds}")

    @contextlib.contextmanager
    def measured(self, title: str, usual: Figures) -> Iterator[None]:
        syncs = self.cluster.wal_syncs(0)
        watcher = generator(self.cluster, "--workload watch-idle --watchers 1")
        with subprocess.Popen(watcher, stdin=subprocess.PIPE, stdout=subprocess.DEVNULL), \
                load_beside(self.cluster, f"{self.puts} --duration 3600 --until-eof") as beside:
            time.sleep(0.2)
            start = time.monotonic()
            yield
            took = time.monotonic() - start
            time.sleep(max(1.0, self.args.seconds - took))  # A server may go on working after its answer.
        self.rows[title] = [took, *(us / 1000 for us in (usual["p99_us"], beside["p99_us"], beside["max_us"])),
                            slowest_sync(syncs, self.cluster.wal_syncs(0)), beside["cpu_us"], sum(beside["errors"].values())]

    def restart(self, command: list[str]) -> None:
        self.cluster.processes[0].terminate()
        self.cluster.processes[0].wait()
        self.cluster.processes[0] = self.cluster.launch(0, command)
        self.cluster.wait_healthy(RESTART_S)

    def attach(self, prefix: str, leases: list[str]) -> None:
        """Puts one key for each item of `leases`."""
        puts = [{"requestPut": {"key": encoded(f"{prefix}/{i}"), "lease": lease}} for i, lease in enumerate(leases)]
        for at in range(0, len(puts), TXN_PUTS):
            self.cluster.call(0, "kv/txn", {"success": puts[at:at + TXN_PUTS]})

    def wait_gone(self, prefix: str) -> None:
        count = {"key": encoded(prefix + "/"), "range_end": encoded(prefix + "0"), "count_only": True}
        while "count" in self.cluster.call(0, "kv/range", count):
            time.sleep(0.5)

    def nothing(self) -> None:
        with self.measured("nothing", self.usual()):
            time.sleep(4 * self.args.seconds)

    def compaction(self) -> None:
        revision = self.cluster.call(0, "maintenance/status", {})["header"]["revision"]
        with self.measured("compaction", self.usual()):
            self.cluster.call(0, "kv/compaction", {"revision": revision, "physical": True})

    def hash(self) -> None:
        with self.measured("hash", self.usual()):
            self.cluster.call(0, "maintenance/hash", {})

    def defragment(self) -> None:
        with self.measured("defragmentation", self.usual()):
            self.cluster.call(0, "maintenance/defragment", {})

    def snapshot(self) -> None:
        with tempfile.TemporaryDirectory(dir="/dev/shm") as directory, self.measured("snapshot", self.usual()):
            subprocess.run([*ELSEWHERE, f"{self.args.conclave}/bin/conclavectl", "--endpoints",
                            self.cluster.endpoints[0], "snapshot", "save", f"{directory}/db"],
                           check=True, capture_output=True, start_new_session=True)

    def leases(self) -> None:
        usual = self.usual()
        due = time.monotonic() + self.args.lease_ttl
        load(self.cluster, f"--workload lease-grant --lease-ttl {self.args.lease_ttl} --connections 100 --streams 10 "
                           f"--total {self.scaled(100_000)}")
        self.attach("many", [lease["ID"] for lease in self.cluster.call(0, "lease/leases", {})["leases"]])
        time.sleep(max(0.0, due - time.monotonic() - 0.3))
        with self.measured("many leases", usual):
            self.wait_gone("many")

    def large_lease(self) -> None:
        usual = self.usual()
        lease = self.cluster.call(0, "lease/grant", {"TTL": 3600})["ID"]
        self.attach("large", [lease] * self.scaled(500_000))
        time.sleep(self.args.settle)
        with self.measured("large lease", usual):
            self.cluster.call(0, "lease/revoke", {"ID": lease})
            self.wait_gone("large")

    def checkpoint(self) -> None:
        """etcd has no checkpoint of its index. Its nearest job is the snapshot of its Raft log."""
        usual, command = self.usual(), self.cluster.command_of(0)
        self.restart(command + (["--snapshot-count", str(self.args.rate)] if self.cluster.server.name == "etcd"
                                else ["--checkpoint-interval", "1s"]))
        with self.measured("checkpoints", usual):
            time.sleep(2 * self.args.seconds)
        self.restart(command)

    def follower(self) -> None:
        usual = self.usual()
        client, peer = (f"127.0.0.1:{port}" for port in free_ports(2))
        self.cluster.call(0, "cluster/member/add", {"peerURLs": [f"http://{peer}"], "isLearner": True})
        self.cluster.http_endpoints.append(client)
        with tempfile.TemporaryDirectory(dir="/dev/shm") as directory, contextlib.ExitStack() as stack:
            command = [*ELSEWHERE, self.cluster.server.path, "--name", "m1", "--data-dir", directory,
                       "--listen-client-urls", f"http://{client}", "--advertise-client-urls", f"http://{client}",
                       "--listen-peer-urls", f"http://{peer}", "--initial-advertise-peer-urls", f"http://{peer}",
                       "--initial-cluster", f"m0=http://{self.cluster.peers[0]},m1=http://{peer}",
                       "--initial-cluster-state", "existing", "--quota-backend-bytes", str(8 << 30)]
            with self.measured("new follower", usual):
                process = stack.enter_context(self.cluster.launch(1, command))
                stack.callback(process.terminate)
                while self.applied(0) > self.applied(1) + 100:
                    if process.poll() is not None:
                        raise RuntimeError("the follower ended: " + self.cluster.log_tail(1))
                    time.sleep(0.5)

    def applied(self, member: int) -> int:
        try:
            return int(self.cluster.call(member, "maintenance/status", {}).get("raftAppliedIndex", 0))
        except OSError:
            return 0


JOBS: dict[str, Callable[[Jobs], None]] = {job.__name__: job for job in (
    Jobs.nothing, Jobs.checkpoint, Jobs.compaction, Jobs.hash, Jobs.defragment, Jobs.snapshot, Jobs.leases,
    Jobs.large_lease, Jobs.follower)}


def main() -> None:
    parser = options(__doc__)
    parser.add_argument("--only", choices=JOBS, action="append",
                        help="may be repeated; default: all. Only 'compaction' brings the long history")
    parser.add_argument("--keys", type=int, default=1_000_000, help="that share the history; default: %(default)s")
    parser.add_argument("--single-puts", action="store_true", help="make the history; default: transactions of 100")
    parser.add_argument("--scale", type=float, default=1, help="multiplies all sizes")
    parser.add_argument("--rate", type=int, default=1000, help="puts per second; default: %(default)s")
    parser.add_argument("--seconds", type=float, default=5, help="of the shortest measurement; default: %(default)s")
    parser.add_argument("--settle", type=float, default=10, help="seconds of rest after filling; default: %(default)s")
    parser.add_argument("--lease-ttl", type=int, default=70, help="must outlast the granting; default: %(default)s")
    parser.add_argument("--wal-in", metavar="DIR", help="keeps the log away from the keyspace's disk")
    rounds.add_options(parser, timed=False)
    args = parser.parse_args()
    if args.keys < 10_000 and not args.single_puts:
        parser.error("fewer than 10,000 keys need --single-puts")
    wanted = [name for name in JOBS if not args.only or name in args.only]

    def measure(server: Server) -> dict[str, list[float]]:
        with tempfile.TemporaryDirectory(dir=args.wal_in) as directory, \
                running(server, 1, flags=f"--wal-dir {directory}/wal" if args.wal_in else "") as cluster:
            jobs = Jobs(args, cluster)
            jobs.fill(10_000_000 if "compaction" in wanted else 0)
            for name in wanted:
                JOBS[name](jobs)
            return jobs.rows

    results = rounds.alternate(servers_of(args), args.rounds, measure)
    print(rounds.caption(args.rounds))
    print_head(["job", "server"], ["takes, s", "usual p99", "p99", "slowest", "syncs below", "CPU, us", "errors"])
    for title in results[0][0]:
        for server, side in zip(servers_of(args), results):
            print_row(title, server.name, *map(rounds.figure, zip(*(rows[title] for rows in side))))


if __name__ == "__main__":
    main()
