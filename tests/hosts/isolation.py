"""Runs a function in its own network, mount and PID namespaces, with control groups for its hosts. No packet leaves, and
mounts and processes end with it."""

import contextlib
import ctypes
import json
import os
import signal
import sys
import tempfile
import uuid
from pathlib import Path

from tests.hosts.workspace import SCRATCH, run, shell
from tests.lib import Failure, Skip, processes
from tests.lib.definition import describe

CLONE_NEWNS, CLONE_NEWPID, CLONE_NEWNET = 0x20000, 0x20000000, 0x40000000
INTERRUPTS = {signal.SIGINT, signal.SIGTERM, signal.SIGALRM}


def _call(function, *args):
    if getattr(ctypes.CDLL(None, use_errno=True), function)(*args) != 0:
        raise OSError(ctypes.get_errno(), f"{function}: {os.strerror(ctypes.get_errno())}")


@contextlib.contextmanager
def _interrupts(how):
    before = signal.pthread_sigmask(how, INTERRUPTS)
    try:
        yield
    finally:
        signal.pthread_sigmask(signal.SIG_SETMASK, before)


@contextlib.contextmanager
def _control_groups():
    """Yields a new group below ours in each hierarchy that systemd uses. Hosts in one group would take each other's
    processes for those of their own units."""
    base, name, made, mirrors = Path("/sys/fs/cgroup"), f"conclave-hosts-{uuid.uuid4().hex[:8]}", [], []
    mounts = {"name=systemd": base / "systemd", "": base / "unified" if (base / "unified").exists() else base}
    try:
        for line in Path("/proc/self/cgroup").read_text().splitlines():
            _, kind, path = line.split(":", 2)
            if kind in mounts and (mounts[kind] / "cgroup.procs").exists():
                group = mounts[kind] / path.lstrip("/") / name
                group.mkdir()
                made.append(group)
                # If both hierarchies exist, nspawn repeats the path of one in the other.
                mirrors += [mount / path.lstrip("/") / name for mount in mounts.values()]
        yield made
    finally:
        for group in filter(Path.exists, mirrors):
            run(["find", group, "-depth", "-type", "d", "-delete"], status=None)


def _make_network():
    shell("""mount --make-rprivate /; mount -t proc none /proc
             mount -t tmpfs -o mode=755 none /run; mkdir "$1"
             ip link set lo up
             ip link add lan address 02:00:00:00:00:fe up type bridge
             ip address add 10.0.0.254/24 dev lan""", SCRATCH)
    if disk := os.environ.get("CONCLAVE_HOSTS_DISK"):  # an empty directory, for large data and real fsyncs
        run(["mount", "--bind", disk, SCRATCH])


def _work(action, groups):
    try:
        for group in groups:  # so that their CPU time is that of the whole test
            (group / "worker").mkdir()
            (group / "worker/cgroup.procs").write_text("0")
        _call("unshare", CLONE_NEWNS | CLONE_NEWNET)
        _make_network()
        return {"result": action(groups)}
    except Skip as e:
        return {"skip": str(e)}
    except Exception as e:
        return {"failure": describe(e)}


def _be_init(action, groups, outcome):
    """Process 1 only reaps orphans, and exits with the worker. The kernel then kills all other processes."""
    try:
        _call("prctl", processes.PR_SET_PDEATHSIG, signal.SIGKILL, 0, 0, 0)
        if worker := os.fork():
            while os.wait()[0] != worker:
                pass
        else:
            signal.pthread_sigmask(signal.SIG_UNBLOCK, INTERRUPTS)
            print(json.dumps(_work(action, groups)), file=outcome, flush=True)
            sys.stdout.flush()
    finally:
        os._exit(0)


def _fork_init(*args):
    """The caller's later children are in its own PID namespace again."""
    sys.stdout.flush()
    with open("/proc/self/ns/pid") as own:
        _call("unshare", CLONE_NEWPID)
        try:
            return os.fork() or _be_init(*args)
        finally:
            _call("setns", own.fileno(), CLONE_NEWPID)


def isolated(action):
    """Calls action(groups) in a child process, and passes on its result, Skip or Failure. A timeout or an interrupt is
    taken only during the wait, so that the groups are always removed."""
    with _interrupts(signal.SIG_BLOCK), _control_groups() as groups, tempfile.TemporaryFile("w+") as file:
        init = _fork_init(action, groups, file)
        try:
            with _interrupts(signal.SIG_UNBLOCK):
                os.waitid(os.P_PID, init, os.WEXITED | os.WNOWAIT)
        finally:
            os.kill(init, signal.SIGKILL)
            os.waitpid(init, 0)
        file.seek(0)
        outcome = json.loads(file.read() or '{"failure": "the isolated process was killed"}')
    if "skip" in outcome:
        raise Skip(outcome["skip"])
    if "failure" in outcome:
        raise Failure(outcome["failure"])
    return outcome["result"]
