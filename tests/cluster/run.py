#!/usr/bin/python3
"""Runs the process tests: run.py [-j N] [-l] [name or part of it ...]

CONCLAVE_PREFIX is where Conclave is installed; CLUSTER_TARGET=etcd runs them on Debian's etcd.
One line per test; the last line is "N passed, M failed", and the status is 1 if any failed.
A test that returns "skipped: REASON" or raises outcomes.Skip counts as skipped.
Each test is a process of its own, -j of them at a time (2). CLUSTER_KEEP=1 keeps all logs and data.
"""

import argparse
import importlib
import os
import resource
import signal
import sys
import tempfile
import time
import traceback

import outcomes

HERE = os.path.dirname(os.path.abspath(__file__))
TEST_TIMEOUT_S = 240
DESCRIPTORS = 1024  # the usual soft limit; a test that needs more calls want_descriptors
SKIP_PREFIX, SKIP_STATUS = "skipped: ", 77


MODULES = """handover failover auth backups doctor monitoring compression corruption discovery_proxy disks errors grpc_requests health json_gateway
    quota backup_checks automation
    name_waits member_lists leader_removal setup_command
    admin_socket host_status cluster_reports
    managed
    births json_websocket leases logs membership passwords processes proxy snapshots takeover terminal tls v2 v2_auth
    sandbox v2_backup v2_import standby appliance gateway grpc_proxy proxy_access proxy_choices proxy_forwarding proxy_streams
    proxy_watches proxy_upstream
    limits
    console_guards console_permissions console_snapshot
    container activity top
    audit_events audit_files audit_search
    listeners closed login_rush request_users secrets_masked token_renewal
    identity test_crashes displaced repair stalls wal_files""".split()


def load():
    """The module whose table of tests the others fill as they are imported."""
    sys.path.insert(0, HERE)
    import tests
    for name in MODULES:
        importlib.import_module(name)
    return tests


def run_one(test):
    """Runs in the test's process, and returns its exit status."""
    import harness
    harness.become_subreaper()
    hard = resource.getrlimit(resource.RLIMIT_NOFILE)[1]
    resource.setrlimit(resource.RLIMIT_NOFILE, (min(DESCRIPTORS, hard), hard))
    try:
        remark = str(test(harness.Target.from_environment()))
    except outcomes.Skip as e:
        remark = f"{SKIP_PREFIX}{e}"
    except harness.Failure as e:
        print(e)
        return 1
    except BaseException:  # pylint: disable=broad-except
        traceback.print_exc(file=sys.stdout)
        return 1
    print(remark.removeprefix(SKIP_PREFIX))
    return SKIP_STATUS if remark.startswith(SKIP_PREFIX) else 0


class Child:
    """A test in a fork of the runner, which saves importing all modules again."""

    def __init__(self, name, test):
        assert len(os.listdir("/proc/self/task")) == 1, "gRPC does not survive a fork once it has started its threads"
        self.name, self.start = name, time.monotonic()
        self.output = tempfile.TemporaryFile("a+", errors="replace")
        sys.stdout.flush()
        self.pid = os.fork()
        if self.pid == 0:
            status = 1
            try:
                for fd in (1, 2):
                    os.dup2(self.output.fileno(), fd)
                status = run_one(test)
                sys.stdout.flush()
            finally:
                os._exit(status)  # not waiting for gRPC's threads

    def result(self):
        """Reports the test if it has ended, and is None before."""
        took = time.monotonic() - self.start
        if took > TEST_TIMEOUT_S:
            os.kill(self.pid, signal.SIGKILL)
        pid, status = os.waitpid(self.pid, os.WNOHANG)
        if pid == 0:
            return None
        status = os.waitstatus_to_exitcode(status)
        with self.output:
            self.output.seek(0)
            lines = self.output.read().strip().splitlines() or [""]
        if status == SKIP_STATUS:
            return outcomes.skip(self.name, lines[-1])
        if status == 0:
            print(f"ok   {self.name} ({took:.1f} s): {lines[-1]}", flush=True)
            return True
        if took > TEST_TIMEOUT_S:
            lines.append("the test itself did not end")
        print(f"FAIL {self.name} ({took:.1f} s): ", *lines, sep="\n     ", flush=True)
        return False


def run_all(tests, names, jobs):
    queue, running, results = list(names), [], []
    while queue or running:
        while queue and len(running) < jobs:
            name = queue.pop(0)
            running.append(Child(name, tests[name]))
        time.sleep(0.02)
        for child in list(running):
            if (result := child.result()) is not None:
                running.remove(child)
                results.append(result)
    return outcomes.finish(results)


def main():
    parser = argparse.ArgumentParser(description=__doc__,
                                     formatter_class=argparse.RawDescriptionHelpFormatter)
    parser.add_argument("-j", type=int, default=2, dest="jobs")
    parser.add_argument("-l", action="store_true", dest="list", help="list the tests")
    parser.add_argument("names", nargs="*")
    args = parser.parse_args()
    if args.jobs < 1:
        parser.error("-j must be at least 1")
    tests = load()
    import harness
    import test_checker
    harness.Target.from_environment()
    if test_checker.main() != 0:
        sys.exit("the checker does not see what it should")
    names = outcomes.select(sorted(tests.TESTS, key=lambda n: -tests.WEIGHT[n]), args.names)
    if args.list:
        print("\n".join(names))
        return 0
    return run_all(tests.TESTS, names, args.jobs)


if __name__ == "__main__":
    sys.exit(main())
