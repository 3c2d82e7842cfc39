"""Runs the supervisor with fake daemons, which speak only the control channel."""

import functools
import os
import re
import shutil
import signal
import subprocess
import tempfile

from tests.lib import TESTS, Failure, crashes, expect, processes, until
from tests.lib.observation import Log
from tests.lib.ports import free_port

NAMES = ("raftd", "stored", "gatewayd")
TIMEOUT = 60

wait = functools.partial(until, timeout_s=TIMEOUT)


class Member(Log):
    """A supervisor with fake daemons, in a directory of its own. Leaving it fails after an unplanned crash, and keeps
    the directory after any failure."""

    def __init__(self, where=None):
        self.binary = os.path.join(os.environ["CONCLAVE_PREFIX"], "bin/conclave")
        self.where = where or tempfile.mkdtemp(prefix="suptest-")
        self.port = free_port()
        self.peer_url = f"http://127.0.0.1:{free_port()}"
        self.proc = None
        self.libexec = self.where + "/libexec"
        self.fake = self.where + "/fake"
        self.data = self.where + "/data"
        self.run = self.where + "/run"
        os.makedirs(self.libexec, exist_ok=True)
        os.makedirs(self.fake, exist_ok=True)
        os.makedirs(self.run, exist_ok=True)
        for n in NAMES:
            shutil.copy(TESTS / "supervisor/fake_daemon.py", f"{self.libexec}/{n}")
        self.log_path = self.where + "/log"
        self.others = []
        self.started = []
        self.plays_failures = False

    def __repr__(self):
        return "the supervisor"

    def __enter__(self):
        return self

    def __exit__(self, kind, value, trace):
        passed = False
        try:
            if kind is None:
                self.check_no_crash()
                passed = True
        finally:
            processes.kill_descendants(os.getpid())
            if passed:
                shutil.rmtree(self.where, ignore_errors=True)
            else:
                print("--- log", self.log_tail(), "--- events", *self.events(),
                      f"--- the files are kept in {self.where}", sep="\n")

    def beside(self):
        """Another one in the same directory, which ends with this one."""
        other = Member(self.where)
        self.others.append(other)
        return other

    def mode(self, name, words):
        self.plays_failures |= bool({"die", "mute", "close", "stubborn", "stuck", "stuck-busy"} & set(words.split()))
        with open(f"{self.fake}/{name}.new", "w") as f:
            f.write(words)
        os.rename(f"{self.fake}/{name}.new", f"{self.fake}/{name}.mode")

    def start(self, *flags, **settings):
        mark = self.log_mark()
        self.launch(*flags, **settings)
        self.wait_log("ready to serve client requests", mark, timeout_s=TIMEOUT)

    def launch(self, *flags, env=None, stdin=subprocess.DEVNULL):
        url = f"http://127.0.0.1:{self.port}"
        args = [self.binary, f"--data-dir={self.data}", f"--runtime-dir={self.run}",
                f"--listen-client-urls={url}", f"--advertise-client-urls={url}",
                f"--listen-peer-urls={self.peer_url}", *flags]
        environ = {k: v for k, v in os.environ.items()
                   if not k.startswith(("ETCD_", "CONCLAVE_", "NOTIFY_", "WATCHDOG_"))}
        environ.update(CONCLAVE_LIBEXECDIR=self.libexec, FAKE_DIR=self.fake, **(env or {}))
        with open(self.log_path, "ab") as log:
            self.proc = subprocess.Popen(args, env=environ, cwd=self.where, stdin=stdin, stdout=subprocess.DEVNULL, stderr=log)
        self.started.append(self.proc)

    def events(self):
        try:
            with open(self.fake + "/events") as f:
                return f.read().splitlines()
        except FileNotFoundError:
            return []

    def wait_event(self, pattern, count=1):
        return wait(f"event {pattern!r} x{count}", lambda: len(
            [e for e in self.events() if re.search(pattern, e)]) >= count)

    def starts(self, name):
        """(pid, generation) of each start."""
        return [tuple(map(int, e.split()[2:4])) for e in self.events()
                if e.startswith(name + " start ")]

    def end(self, signum=None):
        if signum == signal.SIGKILL:
            self.flush_log()
        if signum is not None:
            self.proc.send_signal(signum)
        try:
            return self.proc.wait(TIMEOUT)
        except subprocess.TimeoutExpired:
            raise Failure("the supervisor does not end") from None

    def check_no_crash(self):
        """Kills the supervisor. Played failures end a daemon with a status, or make the supervisor kill it."""
        self.end(signal.SIGKILL)
        found = crashes.find(self.log())
        if self.plays_failures:
            found = [line for line in found if not re.search(r"with status 3\b|by signal 9 ", line)]
        for member in [self, *self.others]:
            found += [line for process in member.started for line in crashes.of_supervisor(process)]
        expect(f"unplanned crash or sanitizer report: {found}", not found)


def alive(pid):
    process = processes.stat(pid)
    return process is not None and process["state"] not in "ZX"


def position(events, text):
    expect(f"no event {text!r} in {events}", text in events)
    return events.index(text)
