"""The command line of ./check. Its help is at the top of that script."""

import argparse
import gc
import json
import os
import signal
import sys

from ..definition import BUILDS
from ..places import LOGS, OWN_PREFIX, TESTS, TOP
from . import needs, ranks, selection
from .discovery import discover
from .process import end_with_input, run_here
from .progress import Progress
from .report import Report
from .schedule import Schedule
from .selection import UsageError

LONG_FACTOR = 6  # of all timeouts in a long run


def seed_list(text):
    seeds = []
    for piece in text.split(","):
        first, _, last = piece.replace("..", "-").partition("-")
        if not (first.isdigit() and (last or first).isdigit() and int(first) <= int(last or first) < int(first) + 100_000):
            raise argparse.ArgumentTypeError(f"{piece!r} is neither a number nor FIRST..LAST of at most 100,000 seeds")
        seeds += range(int(first), int(last or first) + 1)
    return list(dict.fromkeys(seeds))


def positive(text):
    if not text.isdigit() or int(text) < 1:
        raise argparse.ArgumentTypeError(f"{text!r} is not a positive number")
    return int(text)


class Parser(argparse.ArgumentParser):
    def error(self, message):
        raise UsageError(message)


def parse_arguments():
    parser = Parser(prog="./check", add_help=False)
    parser.add_argument("words", nargs="*")
    parser.add_argument("-l", "--list", action="store_true")
    parser.add_argument("-j", "--jobs", type=positive)
    parser.add_argument("--seeds", type=seed_list)
    parser.add_argument("--with", action="append", default=[], dest="assignments")
    parser.add_argument("--timeout", type=positive)
    parser.add_argument("--resume", action="store_true")
    parser.add_argument("--job", type=json.loads)
    return parser.parse_intermixed_args()


def choose(args):
    try:
        ranks.patterns()
    except ValueError as e:
        raise UsageError(e) from None
    long, words = "long" in args.words, [word for word in args.words if word != "long"]
    tests = selection.select(discover(TESTS, long, args.seeds), words, long)
    if args.seeds and not (tests := [test for test in tests if test.is_seeded or test.is_broken]):
        raise UsageError("--seeds: none of the chosen tests takes a seed")
    for assignment in args.assignments:
        selection.set_parameter(tests, assignment)
    for test in tests:
        test.timeout_s = args.timeout or test.timeout_s * (LONG_FACTOR if long else 1)
    return tests


def run_job(job):
    """The other side of process._become_root."""
    os.environ.update(job["environment"])
    seeds = [job["arguments"]["seed"]] if "seed" in job["arguments"] else None
    builds = [needs.build_of(name) for name in BUILDS]
    test = next(test for test in builds + discover(TESTS, True, seeds) if test.name == job["name"])
    test.arguments, test.timeout_s = job["arguments"], job["timeout_s"]
    sys.stdout.reconfigure(line_buffering=True)
    end_with_input()
    os._exit(run_here(test))


def run(tests, jobs, resumes):
    LOGS.mkdir(parents=True, exist_ok=True)
    report = Report(Progress())
    if resumes:
        if not report.progress.sources or os.environ["CONCLAVE_PREFIX"] != str(OWN_PREFIX):
            raise UsageError("--resume can only tell that nothing has changed in a git checkout, and without CONCLAVE_PREFIX")
        tests = report.resume(tests)
    if os.environ["CONCLAVE_PREFIX"] != str(OWN_PREFIX):
        if not os.access(f"{os.environ['CONCLAVE_PREFIX']}/bin/conclave", os.X_OK):
            raise UsageError(f"CONCLAVE_PREFIX is {os.environ['CONCLAVE_PREFIX']}, which has no bin/conclave")
        print(f"testing the installation in {os.environ['CONCLAVE_PREFIX']}, because CONCLAVE_PREFIX is set")
    if any(test.root for test in tests) and not needs.can_become_root():
        for test in tests:
            if test.root:
                report.skip(test, "it needs root, and sudo does not work here")
        tests = [test for test in tests if not test.root]
    if not needs.prepare(tests):
        print("0 passed, 1 failed")
        return 1
    os.chdir(TOP)
    gc.freeze()  # Else the collector of each test would walk through all modules, and copy their pages.
    Schedule(tests, jobs, report).run()
    return report.finish()


def main():
    os.environ["CONCLAVE_PREFIX"] = os.path.abspath(os.environ.get("CONCLAVE_PREFIX") or OWN_PREFIX)
    os.environ["PYTHONPATH"] = str(TOP)  # for the programs that tests start
    os.environ["PATH"] += ":/usr/sbin:/sbin"
    os.environ |= {"ASAN_OPTIONS": "detect_stack_use_after_return=1:strict_string_checks=1",
                   "UBSAN_OPTIONS": "print_stacktrace=1"}
    for number in (signal.SIGTERM, signal.SIGHUP):
        if signal.getsignal(number) != signal.SIG_IGN:  # as under nohup
            signal.signal(number, signal.default_int_handler)
    try:
        args = parse_arguments()
        if args.job:
            run_job(args.job)
        tests = choose(args)
        if not args.list:
            return run(tests, args.jobs, args.resume)
        signal.signal(signal.SIGPIPE, signal.SIG_DFL)
        for test in tests:
            print(*([f"{test.name}/{part}" for part in test.parts or ()] or [test.name]), sep="\n")
        return 0
    except UsageError as e:
        print(f"check: {e}", file=sys.stderr)
        print("0 passed, 1 failed")
        return 2
    except KeyboardInterrupt:
        print("check: interrupted", file=sys.stderr)
        return 130
