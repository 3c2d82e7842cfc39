#!/usr/bin/python3
"""Runs the corruption matrix: run.py [options] [CASE ...]

A case is a seed, a range of seeds such as 1..3000, or DAEMON:CALL:N such as stored:sync:7.
CONCLAVE_PREFIX is where Conclave is installed. The last line is "N passed, M failed".
"""

import argparse
import collections
import concurrent.futures
import contextlib
import faulthandler
import multiprocessing.connection
import os
import re
import shutil
import signal
import sys
import tempfile
import time
import traceback

import grpc

from tests.corruption import io_fault
from tests.corruption.cases import IO_CALLS, SHAPES, Case, Changed
from tests.corruption.fixture import Fixture, Stuck, scrub_flags
from tests.corruption.oracle import Wrong
from tests.lib import harness

Result = collections.namedtuple("Result", "name passed outcome text kinds calls_seen")
CASE_PATIENCES = 10  # after which a worker shows where it hangs, and ends the run
fixtures = {}  # of this worker
idle_channels = []  # gRPC shuts down with its last channel, and can hang or crash if it does so after every case.


def start_worker():
    def end(*_):
        for fixture in fixtures.values():
            fixture.kill(*fixture.members)
        os._exit(0)

    faulthandler.enable()
    idle_channels.append(grpc.insecure_channel("unix:/dev/null"))
    signal.signal(signal.SIGINT, signal.SIG_IGN)
    signal.signal(signal.SIGTERM, end)


@contextlib.contextmanager
def workers(count):
    """Unlike multiprocessing.Pool, it reports a worker that has died, and it relies on no worker to exit."""
    pool = concurrent.futures.ProcessPoolExecutor(count, multiprocessing.get_context("spawn"), start_worker)
    try:
        yield pool
    finally:
        children, deadline = multiprocessing.active_children(), time.monotonic() + 10
        for child in children:
            child.terminate()
        for child in children:  # Its handler does not run while it blocks in gRPC or on a lock.
            multiprocessing.connection.wait([child.sentinel], max(0, deadline - time.monotonic()))
            child.kill()
        pool.shutdown()


def run_case(job):
    args, library, name = job
    faulthandler.dump_traceback_later(CASE_PATIENCES * args.patience, exit=True)
    case, start = Case(name, args.file), time.monotonic()
    key, passed, detail = (case.size, case.variant), False, ""
    if key not in fixtures:
        fixtures[key] = Fixture(harness.Target.from_environment(), *key, args.patience)
    fixture = fixtures[key]
    try:
        if not fixture.prepared:
            fixture.prepare()
        outcome, passed = case.run(fixture, library), True
    except (Wrong, Changed) as e:
        outcome, detail = type(e).__name__.upper(), f"\n     {e}"
    except Stuck as e:
        outcome, detail = "STUCK", f"\n     {e}"
    except Exception:
        outcome, detail = "ERROR", "\n" + traceback.format_exc()
    fixture.kill(*fixture.members)
    # A daemon that meets the injected fault while it starts logs the cause and exits.
    if crashed := fixture.cluster.crash_report(planned=r"ended with status 1\b"):
        outcome, passed, detail = "CRASH", False, f"{detail}\n     {crashed}"
    if not passed:
        detail += f"\n     kept in {keep(args, fixture, name)}"
    if not fixture.prepared:
        del fixtures[key]
    text = f"{outcome} ({time.monotonic() - start:.1f} s): {'; '.join(case.notes)}{detail}"
    faulthandler.cancel_dump_traceback_later()
    return Result(name, passed, outcome, text, case.kinds, case.calls_seen)


def keep(args, fixture, name):
    """Only the logs by default: thousands of failures must not fill the disk."""
    os.makedirs(args.failures, exist_ok=True)
    directory = tempfile.mkdtemp(prefix=f"{name}-", dir=args.failures)
    for member in fixture.members:
        with open(os.path.join(directory, f"{member.name}.log"), "w", encoding="utf-8") as f:
            f.write(member.log())
        if args.keep_data and os.path.isdir(member.data_dir):
            shutil.copytree(member.data_dir, os.path.join(directory, member.name))
    return directory


def case_names(text):
    if match := re.fullmatch(r"(\d+)\.\.(\d+)", text):
        return [str(seed) for seed in range(int(match[1]), int(match[2]) + 1)]
    if re.fullmatch(r"\d+|(raftd|stored):(write|sync|rename):\d+", text):
        return [text]
    raise argparse.ArgumentTypeError(f"{text} is not SEED, FIRST..LAST or DAEMON:CALL:N")


def parse_arguments():
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter)
    parser.add_argument("cases", nargs="*", type=case_names, help="default: 1..100")
    parser.add_argument("-j", type=int, default=4 * len(os.sched_getaffinity(0)), dest="jobs",
                        help="cases at a time; default: four per core")
    parser.add_argument("--shape", choices=SHAPES, action="append", help="skip the seeds of other shapes")
    parser.add_argument("--file", default="", help="hit only a kind of file that contains this text, such as .ldb")
    parser.add_argument("--sweep", action="store_true", help="instead of seeds, fail every write, sync and rename")
    parser.add_argument("--repeat", type=int, default=1, help="run each case so many times")
    parser.add_argument("--patience", type=float, default=40, help="seconds until a cluster counts as stuck")
    parser.add_argument("--dir", default="/dev/shm" if has_room("/dev/shm") else tempfile.gettempdir(),
                        help="for data directories; default: %(default)s")
    parser.add_argument("--failures", default=os.path.join(tempfile.gettempdir(), "conclave-corruption"),
                        help="for the logs of failed cases; default: %(default)s")
    parser.add_argument("--keep-data", action="store_true", help="keep their data directories too")
    return parser.parse_args()


def has_room(directory):
    return os.access(directory, os.W_OK) and shutil.disk_usage(directory).free > 4 << 30


def grouped(names):
    """Each hundred by fixture, so that few workers have to prepare the rare ones."""
    return [name for at in range(0, len(names), 100)
            for name in sorted(names[at:at + 100], key=lambda n: (Case(n).size, Case(n).variant == "plain",
                                                                  Case(n).variant))]


def print_summary(results):
    by_kind = collections.defaultdict(collections.Counter)
    for result in results:
        for kind in [*result.kinds, "all cases"]:
            by_kind[kind][result.outcome] += 1
    for kind, outcomes in sorted(by_kind.items(), key=lambda item: (item[0] == "all cases", item[0])):
        print(f"{kind:28}", ", ".join(f"{count} {outcome}" for outcome, count in outcomes.most_common()))
    failed = [result.name for result in results if not result.passed]
    if failed:
        print("replay with: tests/corruption/run.py", *dict.fromkeys(failed))
    print(f"{len(results) - len(failed)} passed, {len(failed)} failed")
    return 1 if failed else 0


def main():
    args = parse_arguments()
    if not scrub_flags(harness.Target.from_environment()):
        print("note: this build has no scrub-interval")
    signal.signal(signal.SIGTERM, lambda *_: sys.exit(1))
    results = []
    # /dev/shm may be mounted noexec, so the library lives elsewhere.
    with tempfile.TemporaryDirectory(prefix="cm-", dir=args.dir) as directory, tempfile.TemporaryDirectory() as build:
        os.environ["CLUSTER_TEST_DIR"] = directory
        library = io_fault.build(build)
        with workers(args.jobs) as pool:
            def run(names):
                jobs = [(args, library, name) for name in grouped(list(names))]
                for result in pool.map(run_case, jobs, chunksize=max(1, min(4, len(jobs) // args.jobs // 3))):
                    print(f"{'ok  ' if result.passed else 'FAIL'} {result.name} {result.text}", flush=True)
                    results.append(result)

            if args.sweep:
                run(f"{daemon}:{call}:1000000" for daemon, call in IO_CALLS)  # only counts the calls
                run([f"{r.name.rpartition(':')[0]}:{n}" for r in results for n in range(1, r.calls_seen + 1)])
            else:
                names = [name for names in args.cases or [case_names("1..100")] for name in names]
                run(name for name in names * args.repeat if Case(name).shape in (args.shape or SHAPES))
    return print_summary(results)


if __name__ == "__main__":
    sys.exit(main())
