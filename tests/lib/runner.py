"""Finds tests and runs each in a process of its own, with a timeout.

A test is a function test_NAME in a file test_FILE.py, and is called FILE/NAME. Its process adopts all orphans below it,
so whatever the test has started can be found and killed when it ends.
"""

import argparse
import contextlib
import functools
import importlib
import inspect
import os
import pathlib
import signal
import sys
import tempfile
import time
import traceback
from dataclasses import dataclass
from typing import Callable

import harness
import outcomes

from . import TESTS, links

SKIP_STATUS = 77
CLEANUP_S = 30  # between the timeout, which raises a Failure in the test, and SIGKILL


@dataclass
class Test:
    name: str
    function: Callable
    timeout_s: float = 180
    network: bool = False


def options(cases=None, **settings):
    """Decorates a test. `timeout_s` and `network` are those of Test. With `cases`, it runs once with each as argument."""
    def decorate(function):
        function.cases, function.settings = cases, settings
        return function
    return decorate


def discover(folder):
    sys.path.insert(0, str(folder))
    for path in sorted(folder.glob("test_*.py")):
        module = importlib.import_module(path.stem)
        for name, function in vars(module).items():
            if not (name.startswith("test_") and inspect.isfunction(function) and function.__module__ == path.stem):
                continue
            name = f"{path.stem.removeprefix('test_')}/{name.removeprefix('test_')}".replace("_", "-")
            cases, settings = getattr(function, "cases", None), getattr(function, "settings", {})
            if cases is None:
                yield Test(name, function, **settings)
            for case in cases or ():
                yield Test(f"{name}-{case}", functools.partial(function, case), **settings)


def kill_descendants(root):
    while True:
        everyone, found = harness.processes(), [root]
        for parent in found:
            found += [pid for pid, process in everyone.items() if process["parent"] == parent]
        if found == [root]:
            return
        for pid in found[1:]:
            with contextlib.suppress(ProcessLookupError):
                os.kill(pid, signal.SIGKILL)
        time.sleep(0.02)


def _run_here(test):
    """Runs in the test's process, and returns its exit status."""
    def on_timeout(_signal, frame):
        traceback.print_stack(frame, limit=8, file=sys.stdout)
        raise harness.Failure(f"the test did not end within {test.timeout_s} s")

    harness.become_subreaper()
    os.setsid()  # Linux shares the CPU between sessions, and each member has its own.
    signal.signal(signal.SIGALRM, on_timeout)
    signal.setitimer(signal.ITIMER_REAL, test.timeout_s)
    try:
        if test.network:
            links.isolate()
        print(test.function() or "")
        return 0
    except outcomes.Skip as e:
        print(e)
        return SKIP_STATUS
    except harness.Failure as e:
        places = [f for f in traceback.extract_tb(e.__traceback__) if os.path.basename(f.filename).startswith("test_")]
        print(*(f"{os.path.basename(f.filename)}:{f.lineno}:" for f in places), e)
        return 1
    except BaseException:
        traceback.print_exc(file=sys.stdout)
        return 1
    finally:
        signal.setitimer(signal.ITIMER_REAL, 0)
        kill_descendants(os.getpid())


class Child:
    """A running test."""

    def __init__(self, test):
        assert len(os.listdir("/proc/self/task")) == 1, "gRPC does not survive a fork once it has started its threads"
        self.test, self.start, self.seconds = test, time.monotonic(), 0.0
        self.output = tempfile.TemporaryFile("a+", errors="replace")
        self.status, self.lines = None, []
        sys.stdout.flush()
        self.pid = os.fork()
        if self.pid == 0:
            status = 1
            try:
                for fd in (1, 2):
                    os.dup2(self.output.fileno(), fd)
                sys.stdout.reconfigure(line_buffering=True)
                status = _run_here(test)
                sys.stdout.flush()
            finally:
                os._exit(status)  # without waiting for gRPC's threads

    def kill(self):
        os.kill(self.pid, signal.SIGSTOP)
        kill_descendants(self.pid)
        os.kill(self.pid, signal.SIGKILL)

    def has_ended(self):
        self.seconds = time.monotonic() - self.start
        if self.seconds > self.test.timeout_s + CLEANUP_S:
            self.kill()
        pid, status = os.waitpid(self.pid, os.WNOHANG)
        if pid == 0:
            return False
        self.status = os.waitstatus_to_exitcode(status)
        with self.output:
            self.output.seek(0)
            self.lines = self.output.read().splitlines() or [""]
        if self.status < 0:
            self.lines.append(f"the test was ended by {signal.Signals(-self.status).name}")
        return True

    def report(self):
        """Prints the result, and returns it as outcomes.finish() takes it."""
        title = f"{self.test.name} ({self.seconds:.1f} s)"
        if self.status == SKIP_STATUS:
            return outcomes.skip(self.test.name, self.lines[-1])
        if self.status == 0:
            print(f"ok   {title}: {self.lines[-1]}".removesuffix(": "), flush=True)
        else:
            print(f"FAIL {title}:", *self.lines, sep="\n     ", flush=True)
        return self.status == 0


def execute(tests, jobs):
    """Yields each Child when it has ended."""
    queue, running = list(tests), []
    try:
        while queue or running:
            while queue and len(running) < jobs:
                running.append(Child(queue.pop(0)))
            time.sleep(0.05)
            for child in list(running):
                if child.has_ended():
                    running.remove(child)
                    yield child
    finally:
        for child in running:
            child.kill()
        kill_descendants(os.getpid())


def run(tests, jobs):
    """Prints the results and their totals, and returns the exit status."""
    signal.signal(signal.SIGTERM, lambda *_: sys.exit(1))
    return outcomes.finish([child.report() for child in execute(tests, jobs)])


def main(description):
    parser = argparse.ArgumentParser(description=description, formatter_class=argparse.RawDescriptionHelpFormatter)
    parser.add_argument("folder", help="a path, or the name of a folder in tests/")
    parser.add_argument("-j", type=int, default=2, dest="jobs", help="number of tests at a time (default: 2)")
    parser.add_argument("-l", action="store_true", dest="list", help="list the tests")
    parser.add_argument("names", nargs="*")
    args = parser.parse_intermixed_args()
    if args.jobs < 1:
        parser.error("-j must be at least 1")
    folder = pathlib.Path(TESTS, args.folder)
    tests = list(discover(folder if folder.is_dir() else pathlib.Path(args.folder).resolve()))
    if not tests:
        parser.error(f"{args.folder} has no tests")
    names = outcomes.select([test.name for test in tests], args.names)
    if args.list:
        print("\n".join(names))
        return 0
    return run([test for test in tests if test.name in names], args.jobs)
