#!/usr/bin/python3
"""What the continuous archive costs the puts, and how long a restore from it takes: archive.py --conclave PREFIX

One member archives to a directory, compressed, and encrypted if age is installed. Bursts of puts go in turn to it and to
a cluster without an archive. Then archives of --puts revisions and of ten times as many are rehearsed, fetched and restored,
and likewise those of --leases grants.
"""

from __future__ import annotations

import argparse
import contextlib
import hashlib
import json
import os
import shutil
import statistics
import subprocess
import tempfile
import time
from collections.abc import Iterator
from pathlib import Path

import rounds
from servers import Cluster, Server, find_program


class Setup:
    def __init__(self, args: argparse.Namespace, cluster: Cluster) -> None:
        self.args, self.cluster, self.dir = args, cluster, cluster.directory
        self.program = f"{args.conclave}/libexec/conclave/conclave-archive"
        self.member = ["--settings", f"{self.dir}/settings.json", "--endpoints", f"http://{cluster.endpoints[0]}"]
        self.identity: list[str] = []
        self.recipients: list[str] = []
        if shutil.which("age-keygen"):
            self.identity = ["--identity", f"{self.dir}/key"]
            subprocess.run(["age-keygen", "-o", self.identity[1]], check=True, capture_output=True)
            self.recipients = [subprocess.check_output(["age-keygen", "-y", self.identity[1]], text=True).strip()]

    def puts(self, *limit: str) -> float:
        """Returns the rate."""
        return float(json.loads(subprocess.check_output(
            [self.args.bench, "--endpoints", ",".join(self.cluster.endpoints), "--workload", "put", "--connections", "8",
             "--streams", str(self.args.streams), "--key-space", "100000", "--value-size", "256", "--json", *limit]))["rate"])

    def catch_up(self) -> float:
        """Returns how long that took."""
        revision, began = int(self.cluster.call(0, "kv/range", {"key": "AA=="})["header"]["revision"]), time.monotonic()
        while time.monotonic() < began + 600:
            with contextlib.suppress(FileNotFoundError), open(f"{self.dir}/state/status.json", encoding="utf-8") as file:
                if json.load(file)["archive_revision"] >= revision:
                    return time.monotonic() - began
            time.sleep(0.1)
        raise SystemExit("the archive does not catch up")

    @contextlib.contextmanager
    def archiving(self) -> Iterator[None]:
        """To an empty location, after its first backup, and with the priority that the unit gives it."""
        for name in ("location", "state"):
            shutil.rmtree(f"{self.dir}/{name}", ignore_errors=True)
        with open(self.member[1], "w", encoding="utf-8") as file:
            json.dump({"location": f"{self.dir}/location", "compress": True, "archive": True,
                       "recipients": self.recipients}, file)
        subprocess.run([self.program, "check", *self.member], check=True)
        with subprocess.Popen(["nice", "-n10", self.program, "run", "--state", f"{self.dir}/state", *self.member],
                              stderr=subprocess.DEVNULL,
                              env={**os.environ, "CONCLAVE_BINDIR": f"{self.args.conclave}/bin"}) as process:
            try:
                self.catch_up()
                yield
            finally:
                process.terminate()


@contextlib.contextmanager
def fresh(args: argparse.Namespace) -> Iterator[Setup]:
    cluster = Cluster(Server("conclave", f"{args.conclave}/bin/conclave"), args.members,
                      tempfile.mkdtemp(prefix="archive-bench-", dir=args.dir), [])
    try:
        cluster.start()
        yield Setup(args, cluster)
    finally:
        cluster.stop()


def timed(*command: str) -> float:
    began = time.monotonic()
    subprocess.run(command, check=True, capture_output=True)
    return time.monotonic() - began


def rehearse(setup: Setup) -> float:
    timeline = os.listdir(f"{setup.dir}/location/timelines")[0]
    return timed(setup.program, "rehearse", f"{setup.dir}/location", *setup.member[:2], "--state", setup.dir,
                 "--timeline", f"{timeline}/{time.time_ns() // 1000000}/1")


def measure_segments(args: argparse.Namespace, count: int) -> None:
    """Uploading so many would take days. A rehearsal cannot decrypt them, so random bytes with receipts stand in."""
    with fresh(args) as setup:
        with setup.archiving():
            setup.puts("--total", str(count))
            setup.catch_up()
        location = Path(setup.dir, "location")
        wal = next(location.glob("timelines/*/*"))
        timeline, time_ms = location / wal.parent.name, time.time_ns() // 1000000
        for real in timeline.glob("segments/*"):
            real.unlink()
        for revision in range(2, count + 2):
            name, content = f"{timeline.name}/segments/{revision:018}-{revision:018}-{time_ms}.seg.zst.age", os.urandom(1000)
            key = int.from_bytes(hashlib.sha256(name.encode()).digest()[:8], "little")
            checksum = int.from_bytes(hashlib.sha256(content).digest()[:8], "big")
            (location / name).write_bytes(content)
            (timeline / f"receipts/{key:016x}-{len(content)}-{checksum:x}-{wal.name}-0-0-0").touch()
        first_s, later_s = rehearse(setup), rehearse(setup)
        found = json.loads(next(timeline.glob("backups/rehearsal-*")).read_text())["findings"]
        print(f"{count:,} segments: rehearsal {first_s:.2f} s and then {later_s:.2f} s, up to revision {found['last_revision']:,}")


def measure_cost(args: argparse.Namespace) -> None:
    """In short pairs, because the machine's speed drifts. An unfinished segment waits for its member's next burst."""
    for values, flags in (("text", ()), ("random", ("--random-values",))):
        with fresh(args) as alone, fresh(args) as archived, archived.archiving():
            rates: dict[Setup, list[float]] = {alone: [], archived: []}
            for pair in range(args.rounds):
                for setup in rounds.in_turn((archived, alone), pair):
                    rates[setup].append(setup.puts("--duration", str(args.seconds), *flags))
            lag = archived.catch_up()
        change, error = rounds.change(rates[archived], rates[alone])
        print(f"{values} values: {statistics.median(rates[alone]):,.0f} puts/s alone, "
              f"{change:+.1%} with the archive, standard error "
              f"{error:.1%}; the last put was archived after {lag:.1f} s")


def measure_restore(args: argparse.Namespace, count: int, of_leases: bool = False) -> None:
    with fresh(args) as setup:
        with setup.archiving():
            if of_leases:
                setup.puts("--workload", "lease-grant", "--total", str(count))
            setup.puts("--total", "1" if of_leases else str(count))
            setup.catch_up()
        first_s, later_s = rehearse(setup), rehearse(setup)
        file = f"{setup.dir}/fetched.db"
        fetch_s = timed(setup.program, "fetch", f"{setup.dir}/location", "--output", file, *setup.identity)
        restore_s = timed(f"{args.conclave}/bin/conclavectl", "snapshot", "restore", file, "--data-dir", f"{setup.dir}/new")
        print(f"{count:,} {'leases' if of_leases else 'revisions'}, {os.path.getsize(file) / 1e6:,.0f} MB: "
              f"fetch {fetch_s:.1f} s, restore {restore_s:.1f} s, rehearsal {first_s:.2f} s and then {later_s:.2f} s")


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter)
    parser.add_argument("--conclave", required=True, metavar="PREFIX")
    parser.add_argument("--bench", default=find_program("conclave-bench"), help="the path of conclave-bench")
    parser.add_argument("--dir", default=tempfile.gettempdir(), help="where the data and the archive go")
    parser.add_argument("--rounds", type=int, default=60, help="pairs of bursts; 0 measures only restores")
    parser.add_argument("--seconds", type=float, default=0.5, help="of a burst")
    parser.add_argument("--members", type=int, default=1, help="only the first one archives")
    parser.add_argument("--streams", type=int, default=32, help="puts in flight on each of 8 connections")
    parser.add_argument("--puts", type=int, default=300000, help="0 measures only the cost")
    parser.add_argument("--leases", type=int, default=0, help="also restores so many grants")
    parser.add_argument("--segments", type=int, default=0, help="also rehearses an archive of so many; a busy day has 10,800")
    args = parser.parse_args()
    if args.bench is None:
        parser.error("conclave-bench was not found; give --bench")
    if args.rounds:
        measure_cost(args)
    for count in (args.puts, 10 * args.puts) if args.puts else ():
        measure_restore(args, count)
    for count in (args.leases, 10 * args.leases) if args.leases else ():
        measure_restore(args, count, of_leases=True)
    for count in (args.segments, 10 * args.segments) if args.segments else ():
        measure_segments(args, count)


if __name__ == "__main__":
    main()
