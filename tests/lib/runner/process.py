"""Runs one job, a test or a build, in a process of its own and with a timeout.

That process adopts all orphans below it, so whatever the job has started is found and killed when it ends.
"""

import contextlib
import faulthandler
import inspect
import json
import os
import random
import resource
import signal
import sys
import threading
import time
import traceback

from .. import network, processes
from ..checks import Failure, Race, Skip, current_waits
from ..definition import describe, lines_of_tests
from ..places import LOGS, TESTS
from . import storage

PASS_STATUS, SKIP_STATUS = 76, 77  # Not 0, which code under test may exit with too early.
STOP_SIGNALS = (signal.SIGINT, signal.SIGTERM, signal.SIGHUP)
CLEANUP_S = 30  # between the timeout, which raises an exception in the test, and SIGKILL
DESCRIPTORS = 1024  # the usual soft limit; a test that needs more raises its own
PROXY_VARIABLES = ("http_proxy", "https_proxy", "all_proxy", "grpc_proxy", "no_proxy")


class Timeout(BaseException):
    """Not an Exception, so that no loop of retries swallows it."""


def _prepare(test):
    """Makes the process the same for every user, shell and run. Returns the test's arguments."""
    if test.needs is not None:
        for name in [name for name in os.environ if name.startswith("ETCD") or name.lower() in PROXY_VARIABLES]:
            del os.environ[name]
        # No test depends on the system's CAs, and loading them is most of what the start of a daemon costs.
        os.environ["SSL_CERT_FILE"] = os.devnull
        os.environ["OPENSSL_CONF"] = str(TESTS / "lib/openssl.cnf")
        storage.choose(test.name)
    os.environ["CONCLAVE_RELEASED"] = " ".join(test.releases)
    hard = resource.getrlimit(resource.RLIMIT_NOFILE)[1]
    resource.setrlimit(resource.RLIMIT_NOFILE, (min(DESCRIPTORS, hard), hard))
    os.umask(0o022)
    random.seed(test.name)
    if test.not_on_etcd and os.environ.get("CLUSTER_TARGET") == "etcd":
        raise Skip(test.not_on_etcd)
    if test.namespaces:
        network.enter_namespaces()
    if test.network:
        from .. import links
        links.isolate()
    if "target" in inspect.signature(test.function).parameters:
        from ..harness import Target
        return {"target": Target.from_environment(), **test.arguments}
    return test.arguments


def _places_of_threads():
    """The traceback shows only the main thread."""
    places = [lines_of_tests(traceback.extract_stack(frame))
              for thread, frame in sys._current_frames().items() if thread != threading.get_ident()]
    return [f"another thread was at {place}" for place in dict.fromkeys(places) if place]


def run_here(test):
    """Returns the exit status."""
    def on_timeout(_signal, _frame):
        raise Timeout("\n".join([f"the test did not end within {test.timeout_s:g} s",
                                 *(f"it was waiting for: {text}" for text in current_waits()), *_places_of_threads()]))

    def on_exception_in_thread(event):
        threading.__excepthook__(event)
        if issubclass(event.exc_type, (Failure, Race, AssertionError)):
            failures_in_threads.append(event.exc_value)

    failures_in_threads, threading.excepthook = [], on_exception_in_thread
    processes.become_subreaper()
    # Linux shares the CPU between sessions, and each member has its own. A leader of a group cannot start one.
    with contextlib.suppress(PermissionError):
        os.setsid()
    for number in (signal.SIGINT, signal.SIGTERM):  # A shell's background job would pass on an ignored SIGINT.
        signal.signal(number, signal.default_int_handler)
    processes.end_with_parent()
    signal.signal(signal.SIGALRM, on_timeout)
    faulthandler.register(signal.SIGALRM, all_threads=False, chain=True)  # A call of a C library may keep the handler from running.
    signal.setitimer(signal.ITIMER_REAL, test.timeout_s)
    try:
        remark = test.function(**_prepare(test))
        if failures_in_threads:
            raise failures_in_threads[0]
        if inspect.isgenerator(remark) or remark is False:
            raise Failure(f"the test returned {remark!r}; it has to raise Failure or Skip")
        print(f"\n{remark or ''}")
        return PASS_STATUS
    except Skip as e:
        print(f"\n{e}")
        return SKIP_STATUS
    except BaseException as e:
        print(describe(e))
        return 1
    finally:
        signal.setitimer(signal.ITIMER_REAL, 0)
        processes.kill_descendants(os.getpid())
        processes.collect_children()
        sys.stdout.flush()


def end_with_input():
    """The runner may not signal a job under sudo. It holds the other end of the job's standard input instead."""
    line = os.dup(0)
    os.dup2(os.open(os.devnull, os.O_RDONLY), 0)
    job = os.getpid()
    if os.fork() == 0:
        os.read(line, 1)
        os.kill(job, signal.SIGTERM)
        os._exit(0)


def _become_root(test):
    """sudo drops the environment, so the test is described in an argument. It stays in the runner's session, to which
    sudo's password belongs."""
    variables = {name: value for name, value in os.environ.items() if name.startswith(("CONCLAVE_", "CLUSTER_"))}
    job = {"name": test.name, "arguments": test.arguments, "timeout_s": test.timeout_s, "environment": variables}
    os.execvp("sudo", ["sudo", "-n", sys.executable, "-B", str(TESTS / "run.py"), "--job", json.dumps(job)])


class Child:
    """A running job. Its output goes to build/check/NAME.log."""

    lines_held = set()  # see end_with_input

    def __init__(self, test):
        assert len(os.listdir("/proc/self/task")) == 1, "gRPC does not survive a fork once it has started its threads"
        self.test, self.start, self.seconds, self.cpu_s, self.status = test, time.monotonic(), 0.0, 0.0, None
        self.log = LOGS / f"{test.name}.log"
        self.log.parent.mkdir(parents=True, exist_ok=True)
        self.log.unlink(missing_ok=True)
        self.output = open(self.log, "a+", errors="replace")
        self.lines = []
        self.is_under_sudo = test.root and os.geteuid() != 0
        source, self.line = os.pipe() if self.is_under_sudo else (os.open(os.devnull, os.O_RDONLY), None)
        if self.is_under_sudo:
            Child.lines_held.add(self.line)
        sys.stdout.flush()
        signal.pthread_sigmask(signal.SIG_BLOCK, STOP_SIGNALS)  # Python drops an exception in its hooks of a fork.
        self.pid = os.fork()
        if self.pid == 0:
            status = 1
            try:
                signal.pthread_sigmask(signal.SIG_UNBLOCK, STOP_SIGNALS)
                os.dup2(source, 0)
                os.dup2(self.output.fileno(), 1)
                os.dup2(self.output.fileno(), 2)
                for line in Child.lines_held:
                    os.close(line)
                sys.stdout.reconfigure(line_buffering=True)
                if self.is_under_sudo:
                    _become_root(test)
                status = run_here(test)
            finally:
                os._exit(status)  # without waiting for gRPC's threads
        os.close(source)
        signal.pthread_sigmask(signal.SIG_UNBLOCK, STOP_SIGNALS)

    def _hang_up(self):
        if self.line is not None:
            Child.lines_held.remove(self.line)
            os.close(self.line)
            self.line = None

    def interrupt(self):
        self._hang_up()
        if not self.is_under_sudo:
            os.kill(self.pid, signal.SIGTERM)

    def kill(self):
        self._hang_up()
        if not self.is_under_sudo:
            os.kill(self.pid, signal.SIGSTOP)
            processes.kill_descendants(self.pid)
            os.kill(self.pid, signal.SIGKILL)

    def has_ended(self):
        self.seconds = time.monotonic() - self.start
        is_overdue = self.seconds > self.test.timeout_s + CLEANUP_S
        if is_overdue:
            self.kill()
        pid, status, usage = os.wait4(self.pid, os.WNOHANG)
        if pid == 0:
            return False
        self._hang_up()
        self.status, self.cpu_s = os.waitstatus_to_exitcode(status), usage.ru_utime + usage.ru_stime
        with self.output:
            self.output.seek(0)
            self.lines = self.output.read().splitlines() or [""]
        if self.status == 0:
            self.lines.append("the test's process exited before the test had returned")
        self.status = {PASS_STATUS: 0, 0: 1}.get(self.status, self.status)
        if self.status < 0:
            self.lines.append(f"the test did not end within {self.test.timeout_s:g} s" if is_overdue else
                              f"the test was ended by {signal.Signals(-self.status).name}")
        return True
