#!/usr/bin/python3
"""Runs Kubernetes' load on ten million objects, and judges the results.

    bench/scale.py --conclave PREFIX large      # 16 GB, 13,000 updates a second for an hour
    bench/scale.py --conclave PREFIX fast       # 3 GB, 40,000 updates a second for ten minutes
    bench/scale.py --conclave PREFIX cluster    # three members of 4 GB; the leader is killed and a member repaired
    bench/scale.py --conclave PREFIX join       # a new member of 16 GB, beside 5,000 updates a second

Run it from the build directory. The scenarios need 58, 9, 44 and 42 GB of disk space.
The exit status is 1 if a target is missed. A scenario that is
scaled down with --keys, --rate or --seconds counts as a missed target.

It prints a line every ten seconds. Two controls stand next to each latency: how late a 5 ms timer
wakes up, and how long a write of 4 KB with fdatasync takes on the same disk. A pause of the timer is
the machine's, while a pause of the disk may also come from the member's own files. Disk and memory
count as flat if the peak of the last third is at most 10 % above that of the middle third.

`fast` ends once its p99 can no longer be met, and then repeats at 80 % of the rate that it reached,
up to six times, until all targets hold. --to-the-end keeps the rate instead.
"""

import argparse
import concurrent.futures
import contextlib
import dataclasses
import json
import os
import shutil
import signal
import subprocess
import sys
import tempfile
import time
import urllib.error
import urllib.request
from collections.abc import Callable, Iterator

from comparison import Figures, load, print_head, print_row, program
from control import Control, busy_s, quantile
from servers import Cluster, Server, cpu_ns, disk_mb, free_ports, numbers, signal_all, tree
from size import COUNT_ALL, wait_for_worst_moment

Verdict = tuple[str, str, bool | None]  # target, result, and whether it is met; None: There is no target.


@dataclasses.dataclass
class Plan:
    members: int
    value_size: int
    rate: int
    seconds: float
    compact_every: float
    watchers: int = 10_000
    page_rate: float = 4
    keys: int = 10_000_000


PLANS = {"large": Plan(1, 1600, 13_000, 3600, 300),
         "fast": Plan(1, 300, 40_000, 600, 30, watchers=0, page_rate=0),
         "cluster": Plan(3, 400, 13_000, 900, 300),
         "join": Plan(1, 1600, 5_000, 300, 300)}
FILL_FLAGS = ["--checkpoint-entries", str(1 << 40)]  # The stop after the filling writes one.
RECORD_BYTES = 60  # of key, revisions and framing
BACKUP_AT, KILL_AT, REPAIR_AT, JOIN_AT = 1 / 60, 0.1, 0.2, 0.1  # parts of the run
FLAT = 1.1  # The peak of the last third may exceed that of the middle third by this factor.
STEP, TRIALS_MAX = 0.8, 6  # fast: The next trial takes this part of the rate that was reached.


def check_disk(plan: Plan, scenario: str, free: float) -> None:
    """By an estimate of the most that a run needs."""
    live, per_s = (n * (plan.value_size + RECORD_BYTES) for n in (plan.keys, plan.rate))
    history = per_s * min(2 * plan.compact_every, plan.seconds)
    files = live + min(history + (live + history / 2) / 2, per_s * plan.seconds)
    if scenario == "large":  # The backup is deleted after its verification.
        files = max(files, 2.25 * live + per_s * min(plan.seconds, 900))
    needed = (files + 1e9) * (plan.members + (scenario in ("cluster", "join")))
    if needed > free:
        sys.exit(f"this needs {needed / 1e9:.0f} GB of disk, and {free / 1e9:.0f} GB are free: choose another --dir, or a "
                 "lower --keys or --value-size")


def data_flags(plan: Plan) -> str:
    return f"--key-space {plan.keys} --value-size {plan.value_size} --random-values"


def revision_of(cluster: Cluster, member: int = 0) -> int:
    return int(cluster.call(member, "kv/range", {"key": "AA=="}, 30)["header"]["revision"])


def metric(cluster: Cluster, member: int, name: str) -> float:
    """NaN if an earlier release lacks it."""
    with urllib.request.urlopen(f"http://{cluster.http_endpoints[member]}/metrics", timeout=60) as page:
        return next((float(line.split()[1]) for line in page if line.startswith(name.encode() + b" ")), float("nan"))


@contextlib.contextmanager
def filled(args: argparse.Namespace, plan: Plan) -> Iterator[Cluster]:
    """A running cluster with all objects."""
    directory = args.dir or tempfile.mkdtemp(prefix="conclave-bench-", dir="/var/tmp")
    os.makedirs(directory, exist_ok=True)
    note = f"{directory}/filled.json"
    is_filled = os.path.exists(note)
    flags = ["--quota-backend-bytes", str(1 << 40), *args.flags.split()]
    cluster = Cluster(Server("Conclave", f"{args.conclave}/bin/conclave"), plan.members, directory,
                      flags if is_filled else flags + FILL_FLAGS)
    try:
        if is_filled:
            with open(note) as f:
                keys, size, ports = json.load(f)
            if (keys, size, len(ports)) != (plan.keys, plan.value_size, 3 * plan.members):
                sys.exit(f"{directory} has {len(ports) // 3} members with {keys} values of {size} bytes")
        elif os.listdir(directory):
            sys.exit(f"{directory} is neither empty nor completely filled")
        else:
            check_disk(plan, args.scenario, shutil.disk_usage(directory).free)
            size, ports = plan.value_size, free_ports(3 * plan.members)
        print(f"{plan.members} x {plan.keys:,} objects of {size} bytes ({plan.keys * size / 1e9:.1f} GB) in {directory}",
              flush=True)
        cluster.start(ports)
        if not is_filled:
            began = time.monotonic()
            load(cluster, f"{data_flags(plan)} --fill --shuffle --total 1", cluster.leader())
            print(f"filled in {time.monotonic() - began:.0f} s", flush=True)
            with open(note, "w") as f:
                json.dump([plan.keys, size, ports], f)
            cluster.stop(keep=True)  # The load then meets the same state as in a directory that is reused.
            cluster = Cluster(cluster.server, plan.members, directory, flags)
            cluster.start(ports)
        yield cluster
    finally:
        cluster.stop(keep=args.dir is not None)


def has_missed(verdicts: list[Verdict]) -> bool:
    return any(is_met is False for _, _, is_met in verdicts)


class Run:
    """The load generator, the compactions, and a line of figures for each interval."""

    def __init__(self, args: argparse.Namespace, plan: Plan, cluster: Cluster) -> None:
        self.args, self.plan, self.cluster = args, plan, cluster
        self.lines: list[Figures] = []
        self.pool = concurrent.futures.ThreadPoolExecutor()
        self.compactions: list[concurrent.futures.Future[bool]] = []
        self.compact_to = revision_of(cluster)
        self.cpu_ns: dict[int, int] = {}
        self.busy_s = 0.0
        self.sampled = 0  # the member whose files are reported
        self.control = Control(cluster.directory)
        self.verdicts: list[Verdict] = []
        flags = (f"{data_flags(plan)} --workload apiserver --rate {plan.rate} --watchers {plan.watchers} "
                 f"--page-rate {plan.page_rate} --range-limit 500 --connections 6 --streams 250 --json "
                 f"--interval {args.interval} --duration 1e6 --until-eof --seed {self.compact_to}")
        self.generator = subprocess.Popen(
            [program("conclave-bench"), "--endpoints", ",".join(cluster.endpoints), *flags.split(),
             *(["--prev-kv"] if args.prev_kv else [])], stdin=subprocess.PIPE, stdout=subprocess.PIPE, text=True,
            start_new_session=True)

    def close(self) -> None:
        if self.generator.poll() is None:
            os.killpg(self.generator.pid, signal.SIGKILL)
        self.pool.shutdown(wait=False)
        self.control.close()

    def compact(self, revision: int) -> bool:
        for attempt in range(30):
            try:
                self.cluster.call((self.sampled + attempt) % self.plan.members, "kv/compaction", {"revision": revision}, 30)
                return True
            except OSError as error:
                if isinstance(error, urllib.error.HTTPError) and b"has been compacted" in error.read():
                    return True  # by an earlier attempt
            time.sleep(1)
        return False

    def sample(self, line: Figures) -> None:
        """Reads nothing that would take a lock or much CPU from the members."""
        members = [self.cluster.pids(i) for i in range(len(self.cluster.processes))]
        line["anon_mb"] = max(sum(dict(numbers(f"/proc/{pid}/status")).get("RssAnon", 0) for pid in pids)
                              for pids in members) * 1024 / 1e6
        before, self.cpu_ns = self.cpu_ns, {pid: cpu_ns([pid]) for pid in tree([os.getpid()])[1:]}
        spent = {pid: max(ns - before.get(pid, 0), 0) / 1e9 for pid, ns in self.cpu_ns.items()}
        busy_before, self.busy_s = self.busy_s, busy_s()
        line["cpu"] = sum(spent.get(pid, 0) for pids in members for pid in pids) / self.args.interval
        line["other_cpu"] = max(self.busy_s - busy_before - sum(spent.values()), 0) / self.args.interval
        line["timer_ms"], line["disk_ms"] = self.control.timer.take(), self.control.disk.take()
        line["files_mb"] = line["in_use_mb"] = 0.0
        with contextlib.suppress(OSError, KeyError):  # The member is down or starting.
            status = self.cluster.call(self.sampled, "maintenance/status", {}, 2)
            wal = f"{self.cluster.directory}/m{self.sampled}/member/wal"
            line["files_mb"] = int(status["dbSize"]) / 1e6 + disk_mb(wal)
            line["in_use_mb"] = int(status["dbSizeInUse"]) / 1e6

    def until(self, seconds: float = 0, done: Callable[[], bool] = lambda: True) -> Figures:
        """Follows the load for at least one interval, and returns its last line."""
        assert self.generator.stdout
        for text in self.generator.stdout:
            line: Figures = json.loads(text)
            self.sample(line)
            if line["elapsed_s"] < self.args.interval / 2:  # The load begins.
                continue
            self.lines.append(line)
            now = line["interval"]
            print(f"{line['elapsed_s']:5.0f} s {now['count'] / self.args.interval:7.0f}/s  p50 {now['p50_ms']:5.1f}  "
                  f"p99 {now['p99_ms']:6.1f}  p99.9 {now['p999_ms']:6.1f}  max {now['max_ms']:6.1f} ms  "
                  f"errors {line['errors']}  CPU {line['cpu']:.2f}  anonymous {line['anon_mb']:.0f}  "
                  f"in use {line['in_use_mb']:.0f}  files {line['files_mb']:.0f} MB  |  "
                  f"machine: other CPU {line['other_cpu']:.2f}  max of timer {quantile(line['timer_ms'], 1):.0f}, "
                  f"of fsync {quantile(line['disk_ms'], 1):.0f} ms", flush=True)
            if line["elapsed_s"] >= (len(self.compactions) + 1) * self.plan.compact_every:
                self.compactions.append(self.pool.submit(self.compact, self.compact_to))
                self.compact_to = line["revision"]
            if line["elapsed_s"] >= seconds and done():
                return line
        raise RuntimeError("the load generator has failed")

    def judge(self, target: str, result: str, is_met: bool | None) -> None:
        self.verdicts.append((target, result, is_met))

    def judge_below(self, name: str, value: float, bound: float, unit: str) -> None:
        self.judge(f"{name} below {bound:,g} {unit}", f"{value:,.1f}", value < bound)

    def control_at(self, share: float) -> str:
        timer, disk = (quantile([ms for x in self.lines for ms in x[key]], share) for key in ("timer_ms", "disk_ms"))
        return f"timer {timer:,.1f}, fsync {disk:,.1f}"

    def judge_latency(self, line: Figures, name: str, bound: float | None) -> None:
        value = line["all"][name.replace(".", "") + "_ms"]
        self.judge(name + (f" below {bound:g} ms" if bound else ", ms"),
                   f"{value:,.1f} (control: {self.control_at(float(name[1:]) / 100)})", value < bound if bound else None)

    def judge_plan(self) -> None:
        """A run that was scaled down must not pass for the scenario."""
        full = dataclasses.asdict(PLANS[self.args.scenario])
        changes = [f"{name} {getattr(self.plan, name):,}" for name in full if getattr(self.plan, name) != full[name]]
        changes += [name for name in ("no_backup", "kill_at_once", "flags") if getattr(self.args, name)]
        self.judge("the whole scenario, with default settings",
                   "; ".join([f"{self.plan.keys * self.plan.value_size / 1e9:.1f} GB", *changes]), not changes)

    def judge_load(self, line: Figures) -> None:
        rate = line["all"]["count"] / line["elapsed_s"]
        self.judge(f"{self.plan.rate:,} updates a second", f"{rate:,.0f} for {line['elapsed_s']:,.0f} s",
                   rate > 0.995 * self.plan.rate)
        if self.plan.page_rate:
            pages = line["pages"]["count"] / line["elapsed_s"]
            self.judge(f"{self.plan.page_rate:g} pages a second", f"{pages:.1f}, p99 {line['pages']['p99_ms']:,.0f} ms",
                       pages > 0.98 * self.plan.page_rate)
        if self.plan.watchers:
            lag = max(0, *(x["all"]["count"] - x["events"] for x in self.lines)) / self.plan.rate
            self.judge(f"{self.plan.watchers:,} watchers", f"at most {lag:.1f} s behind", None)
        others = [x["other_cpu"] for x in self.lines]
        self.judge("cores used by the kernel's threads, other programs and the hypervisor",
                   f"{sum(others) / len(others):.2f} on average, at most {max(others):.2f}", None)
        throttled_s = metric(self.cluster, self.sampled, "conclave_stored_reclaim_throttled_seconds_total")
        self.judge("erasing throttles no write", f"for {throttled_s:.1f} s", throttled_s == 0)
        if self.plan.members == 1:
            self.judge("no errors", f"{line['errors']:,}", line["errors"] == 0)

    def finish(self) -> None:
        """Has the generator compare all keys with what was acknowledged. It reads only one member."""
        output, _ = self.generator.communicate()
        is_right = self.generator.returncode == 0
        total = json.loads(output.splitlines()[-1]) if is_right else {}
        self.judge("every acknowledged write is there" + (", and was watched" if self.plan.watchers else ""),
                   f"{total['ok']:,} writes" if is_right else "no", is_right)
        done = sum(compaction.result() for compaction in self.compactions)
        self.judge(f"a compaction every {self.plan.compact_every:g} s", f"{done} of {len(self.compactions)}",
                   done == len(self.compactions))
        if len(self.cluster.processes) > 1:
            hashes = set(self.pool.map(self.hash_of, range(len(self.cluster.processes))))
            self.judge("the members have equal contents", ", ".join(map(str, hashes)), len(hashes) == 1)

    def hash_of(self, member: int) -> int:
        request = {"revision": revision_of(self.cluster, member)}
        return int(self.cluster.call(member, "maintenance/hashkv", request)["hash"])

    def print_verdicts(self) -> None:
        print_head(["target", "result", "verdict"], [])
        for target, result, is_met in self.verdicts:
            print_row(target, result, {True: "met", False: "MISSED", None: "no target"}[is_met])


def kill(cluster: Cluster, member: int) -> None:
    signal_all(cluster.pids(member), signal.SIGKILL)
    cluster.processes[member].wait()


def start(cluster: Cluster, member: int) -> float:
    """Returns the seconds until the member responds to a linearizable count."""
    began = time.monotonic()
    cluster.processes[member] = cluster.launch(member, cluster.command_of(member))
    while cluster.processes[member].poll() is None and time.monotonic() < began + 3600:
        with contextlib.suppress(OSError):
            cluster.call(member, "kv/range", COUNT_ALL, 10)
            return time.monotonic() - began
        time.sleep(0.02 + (time.monotonic() - began) / 100)
    raise RuntimeError(f"m{member} does not start: {cluster.log_tail(member)}")


def shrink_files(directory: str) -> None:
    """As the next backup would when it prunes this one (lib/util/fs/gentle_io.h)."""
    for entry in os.scandir(directory):
        for size in range(entry.stat().st_size, 0, -(512 << 10)):
            os.truncate(entry.path, size)
            time.sleep(0.002)


def take_backup(run: Run) -> None:
    """As conclave-backup.service runs it. A file is needed, because its verification seeks."""
    began = run.until(run.plan.seconds * BACKUP_AT)["elapsed_s"]
    with tempfile.TemporaryDirectory(dir=run.cluster.directory) as directory, subprocess.Popen(
            ["nice", "-n", "10", f"{run.args.conclave}/bin/conclavectl", "--endpoints", run.cluster.endpoints[0],
             "snapshot", "backup", directory], stderr=subprocess.PIPE, text=True, start_new_session=True) as process:
        try:
            # If the kernel groups processes by session, only the session's own nice value counts, like a unit's CPUWeight.
            with contextlib.suppress(FileNotFoundError), open(f"/proc/{process.pid}/autogroup", "w") as group:
                group.write("10")
            took = run.until(done=lambda: process.poll() is not None)["elapsed_s"] - began
        finally:
            process.kill()
        result = f"{disk_mb(directory):,.0f} MB, status {process.returncode} after {took:,.0f} s"
        # A check that was left out is only a warning.
        warnings = [text for text in process.communicate()[1].splitlines() if not text.endswith(" left")]
        run.judge("a verified backup within 20 minutes", "; ".join([result, *warnings]),
                  process.returncode == 0 and not warnings and took < 1200)
        run.until(done=run.pool.submit(shrink_files, directory).done)


def run_large(run: Run) -> None:
    if not run.args.no_backup:
        take_backup(run)
    line = run.until(run.plan.seconds)
    run.judge_load(line)
    run.judge_latency(line, "p99", 250)
    run.judge_latency(line, "p99.9", None)
    run.judge_below("files and WAL", max(x["files_mb"] for x in run.lines) / 1000, 48, "GB")
    run.judge("anonymous memory", f"{max(x['anon_mb'] for x in run.lines):,.0f} MB", None)

    def crash() -> float:
        if not run.args.kill_at_once:
            wait_for_worst_moment(run.cluster)
        kill(run.cluster, 0)
        return start(run.cluster, 0)

    restart = run.pool.submit(crash)
    run.until(done=restart.done)
    run.judge("the start after a kill", f"{restart.result():.1f} s", None)


def run_fast(run: Run) -> None:
    def is_over() -> bool:
        """Also once so many updates were slow that the rest of the run cannot save the p99."""
        line = run.lines[-1]
        return bool(line["elapsed_s"] >= run.plan.seconds or
                    line["all"]["over_50_ms"] > run.plan.rate * run.plan.seconds / 100 and not run.args.to_the_end)

    line = run.until(done=is_over)
    run.judge_load(line)
    run.judge_latency(line, "p99", 50)
    if line["elapsed_s"] < run.plan.seconds:
        return
    third = max(len(run.lines) // 3, 1)
    for name, key in (("disk", "files_mb"), ("memory", "anon_mb")):
        middle, last = (max(x[key] for x in part or run.lines) for part in (run.lines[third:-third], run.lines[-third:]))
        run.judge(f"flat {name}", f"peaks of {middle:,.0f} and {last:,.0f} MB in the last two thirds", last <= FLAT * middle)


def count_transfers(cluster: Cluster, member: int) -> int:
    with open(f"{cluster.directory}/m{member}.log", "rb") as log:
        return sum(b"receiving the keyspace at index" in line for line in log)


def join(cluster: Cluster) -> float:
    """Adds a learner, and returns the seconds until it has been promoted."""
    began = time.monotonic()
    client, peer = (f"127.0.0.1:{port}" for port in free_ports(2))
    added = cluster.call(0, "cluster/member/add", {"peerURLs": [f"http://{peer}"], "isLearner": True})
    cluster.http_endpoints.append(client)
    cluster.processes.append(cluster.launch(1, [
        cluster.server.path, "--name", "m1", "--data-dir", f"{cluster.directory}/m1", "--listen-client-urls", f"http://{client}",
        "--advertise-client-urls", f"http://{client}", "--listen-peer-urls", f"http://{peer}", "--initial-advertise-peer-urls",
        f"http://{peer}", "--initial-cluster", f"m0=http://{cluster.peers[0]},m1=http://{peer}", "--initial-cluster-state",
        "existing", *cluster.extra]))
    while cluster.processes[1].poll() is None and time.monotonic() < began + 3600:
        with contextlib.suppress(OSError):
            if int(cluster.call(1, "maintenance/status", {}, 2).get("raftAppliedIndex", 0)) + 10_000 > int(
                    cluster.call(0, "maintenance/status", {}, 2)["raftIndex"]):
                cluster.call(0, "cluster/member/promote", {"ID": added["member"]["ID"]}, 10)
                return time.monotonic() - began
        time.sleep(1)
    raise RuntimeError(f"m1 does not join: {cluster.log_tail(1)}")


def run_join(run: Run) -> None:
    run.until(run.plan.seconds * JOIN_AT)
    os.remove(f"{run.cluster.directory}/filled.json")  # No other run can use a cluster of two.
    joining = run.pool.submit(join, run.cluster)
    line = run.until(run.plan.seconds, joining.done)
    transfers = count_transfers(run.cluster, 1)
    run.judge("the new member votes, with one transfer", f"after {joining.result():.0f} s, with {transfers}", transfers == 1)
    run.judge_load(line)
    run.judge_latency(line, "p99", None)


def run_cluster(run: Run) -> None:
    cluster = run.cluster
    run.until(run.plan.seconds * KILL_AT)
    member = cluster.leader()
    print(f"killing the leader, m{member}", flush=True)
    run.sampled = (member + 1) % run.plan.members
    kill(cluster, member)
    run.until()
    back = run.pool.submit(start, cluster, member)
    run.until(run.plan.seconds * REPAIR_AT, back.done)
    run.judge("the killed leader returns", f"after {back.result():.1f} s", True)

    member = (cluster.leader() + 1) % run.plan.members
    print(f"corrupting the keyspace of a follower, m{member}", flush=True)
    run.sampled = (member + 1) % run.plan.members
    kill(cluster, member)
    files = f"{cluster.directory}/m{member}/member"
    shutil.rmtree(f"{files}/db.corrupt", ignore_errors=True)
    os.remove(f"{files}/db/CURRENT")
    transfers = count_transfers(cluster, member)
    repair = run.pool.submit(start, cluster, member)
    line = run.until(run.plan.seconds, repair.done)
    run.judge("the member is repaired within 6 minutes", f"after {repair.result():.0f} s",
              os.path.isdir(f"{files}/db.corrupt") and repair.result() < 360)
    transfers = count_transfers(cluster, member) - transfers
    run.judge("with one transfer", str(transfers), transfers == 1)
    run.judge_load(line)
    run.judge_latency(line, "p99", None)
    run.judge_latency(line, "p99.9", None)
    run.judge("repeated requests", f"{line['errors']:,}", None)


def run_scenario(args: argparse.Namespace, plan: Plan, cluster: Cluster, is_first: bool = True) -> Run:
    with contextlib.closing(Run(args, plan, cluster)) as run:
        if is_first:
            run.judge_plan()
        try:
            {"large": run_large, "fast": run_fast, "cluster": run_cluster, "join": run_join}[args.scenario](run)
            run.finish()
        except BaseException as error:
            run.judge("the run reaches its end", type(error).__name__, False)
            raise
        finally:
            run.print_verdicts()
        return run


def find_rate(run: Run) -> None:
    """Repeats a run that has missed a target, at ever lower rates."""
    for _ in range(TRIALS_MAX):
        reached = min(run.lines[-1]["all"]["count"] / run.lines[-1]["elapsed_s"], run.plan.rate)
        plan = dataclasses.replace(run.plan, rate=int(float(f"{STEP * reached:.2g}")))
        print(f"\ntrying {plan.rate:,} updates a second", flush=True)
        run = run_scenario(run.args, plan, run.cluster, is_first=False)
        if not has_missed(run.verdicts):
            print(f"\nThe highest rate that held is {plan.rate:,} updates a second.")
            return
    print("\nNo rate has held.")


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter)
    parser.add_argument("scenario", choices=PLANS)
    parser.add_argument("--conclave", metavar="PREFIX", required=True, help="where Conclave is installed")
    parser.add_argument("--dir", help="keep the data and logs here, and reuse them; default: a temporary directory")
    overrides = (("keys", int), ("value_size", int), ("rate", int), ("seconds", float), ("compact_every", float),
                 ("watchers", int), ("page_rate", float))
    for name, kind in overrides:
        parser.add_argument("--" + name.replace("_", "-"), type=kind, help="default: the scenario's")
    parser.add_argument("--interval", type=float, default=10, help="seconds between lines; default: %(default)s")
    parser.add_argument("--prev-kv", action="store_true", help="the watchers get previous values")
    parser.add_argument("--no-backup", action="store_true", help="for a short run of large")
    parser.add_argument("--kill-at-once", action="store_true", help="large: do not wait for the worst moment")
    parser.add_argument("--to-the-end", action="store_true", help="fast: keep the rate, also if it does not hold")
    parser.add_argument("--flags", default="", help="more flags for the members")
    args = parser.parse_args()
    plan = dataclasses.replace(PLANS[args.scenario],
                               **{name: value for name, _ in overrides if (value := getattr(args, name)) is not None})
    if plan.compact_every < args.interval:
        parser.error("--compact-every must not be below --interval, because there is at most one compaction per line")
    signal.signal(signal.SIGTERM, lambda *_: sys.exit(1))
    with filled(args, plan) as cluster:
        run = run_scenario(args, plan, cluster)
        if args.scenario == "fast" and has_missed(run.verdicts[1:]) and not args.to_the_end:
            find_rate(run)
        sys.exit(has_missed(run.verdicts))


if __name__ == "__main__":
    main()
