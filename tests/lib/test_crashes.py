"""The harness fails a test in which a daemon has crashed, although the supervisor has restarted it."""

import contextlib
import io
import shutil
import signal
import subprocess

from tests.lib import Failure, options, until
from tests.lib.harness import Cluster


def verdict(target, action):
    """The failure of a test that does `action` to a member, or an empty text."""
    cluster = Cluster(target, 1)
    try:
        with contextlib.redirect_stdout(io.StringIO()), cluster:
            action(cluster.start().members[0])
    except Failure as e:
        return str(e)
    finally:
        shutil.rmtree(cluster.dir, ignore_errors=True)
    return ""


def signal_from_outside(role, signum):
    def action(member):
        pid = member.pid(role)
        subprocess.run(["kill", f"-{signum}", str(pid)], check=True)
        until(f"{role} is gone", lambda: member.pid(role) != pid)
        if role != "supervisor":
            member.wait_healthy()
            member.stop()
    return action


def report(line):
    def action(member):
        with open(member.log_path, "a", encoding="ascii") as log:
            print(line, file=log)
    return action


def planned_kills(member):
    for role in ("gatewayd", "stored", "supervisor"):
        member.kill_and_recover(role)
    member.stop()


@options(not_on_etcd="etcd has no supervisor")
def test_harness_notices_crashes(target):
    rows = [(signal_from_outside("gatewayd", signal.SIGSEGV), "gatewayd"),
            (signal_from_outside("raftd", signal.SIGABRT), "raftd"),
            (signal_from_outside("stored", signal.SIGKILL), "stored"),  # as the OOM killer would
            (signal_from_outside("supervisor", signal.SIGSEGV), "supervisor"),
            (signal_from_outside("supervisor", signal.SIGABRT), "supervisor"),  # as systemd's watchdog would
            (report("==7==ERROR: LeakSanitizer: detected memory leaks"), "LeakSanitizer"),
            (report("a.c:1:2: runtime error: shift exponent 64 is too large"), "runtime error"),
            (report("==7== VALGRIND-REPORT"), "VALGRIND")]
    for action, expected in rows:
        failure = verdict(target, action)
        if "unplanned" not in failure or expected not in failure:
            raise Failure(f"expected a failure that names {expected}, got {failure!r}")
    if failure := verdict(target, planned_kills):
        raise Failure(f"planned kills fail a test: {failure}")
    return f"{len(rows)} kinds of crash"
