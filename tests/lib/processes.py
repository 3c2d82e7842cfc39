"""Finds processes in /proc, and ends those below a test."""

import contextlib
import ctypes
import os
import signal
import subprocess
import time

from tests.lib.checks import WAIT_S, until

PR_SET_PDEATHSIG, PR_SET_CHILD_SUBREAPER = 1, 36
DYING_S = 10  # A hung disk can hold a killed process.

_unrelated = {}  # the inode in /proc by pid; a later process with that pid gets another inode


def library_settings():
    """The variables with which the runner configures the sanitizers and OpenSSL, for a program that inherits no others."""
    return {name: value for name, value in os.environ.items() if name.endswith(("SAN_OPTIONS", "OPENSSL_CONF"))}


def become_subreaper():
    """A forked child has to repeat this."""
    ctypes.CDLL(None).prctl(PR_SET_CHILD_SUBREAPER, 1, 0, 0, 0)


def end_with_parent():
    ctypes.CDLL(None).prctl(PR_SET_PDEATHSIG, signal.SIGTERM, 0, 0, 0)


def stat(pid):
    try:
        with open(f"/proc/{pid}/stat", "rb", buffering=0) as f:
            text = f.read(1024)
    except OSError:
        return None
    name = text[text.index(b"(") + 1:text.rindex(b")")].decode(errors="replace")
    rest = text[text.rindex(b")") + 2:].split()
    return {"pid": pid, "name": name, "state": rest[0].decode(), "parent": int(rest[1]),
            "session": int(rest[3]), "threads": int(rest[17]), "started": int(rest[19])}


def wait_helper_threads_idle(pid):
    """Until each thread but the first has been seen waiting. One that serves a pipe has then finished all earlier input,
    because a write wakes the reader before it returns."""
    with contextlib.suppress(FileNotFoundError, ProcessLookupError):
        for thread in set(os.listdir(f"/proc/{pid}/task")) - {str(pid)}:
            until(f"thread {thread} of process {pid} is idle",
                  lambda thread=thread: (stat(f"{pid}/task/{thread}") or {}).get("state") not in ("R", "D"), pause_s=0.001)


def resident(pid):
    """In bytes."""
    with open(f"/proc/{pid}/statm", encoding="ascii") as f:
        return int(f.read().split()[1]) * os.sysconf("SC_PAGE_SIZE")


def pids():
    return [int(entry) for entry in os.listdir("/proc") if entry.isdigit()]


def processes():
    """All processes that are not zombies, by pid."""
    return {st["pid"]: st for st in map(stat, pids()) if st is not None and st["state"] not in "ZX"}


def nearby():
    """The descendants of this process, zombies included, and sometimes a few others. It is much quicker than processes(),
    because it remembers who can never be one."""
    with os.scandir("/proc") as entries:
        inodes = {int(entry.name): entry.inode() for entry in entries if entry.name.isdigit()}
    unrelated, found = {0, *(pid for pid, inode in inodes.items() if _unrelated.get(pid) == inode)}, []
    for st in filter(None, map(stat, sorted(inodes.keys() - unrelated - {os.getpid()}))):
        if st["parent"] in unrelated:
            unrelated.add(st["pid"])
            _unrelated[st["pid"]] = inodes[st["pid"]]
        else:
            found.append(st)
    return found


def end(process, patience_s=WAIT_S):
    """Ends a Popen object of a third-party program, whose way of stopping is not under test: it may hang in its handler."""
    process.terminate()
    try:
        process.wait(patience_s)
    except subprocess.TimeoutExpired:
        process.kill()
        process.wait()


def kill_descendants(root):
    """Of this process, or of one of its descendants."""
    deadline = time.monotonic() + DYING_S
    while time.monotonic() < deadline:
        living, found = [st for st in nearby() if st["state"] not in "ZX"], [root]
        for parent in found:
            found += [st["pid"] for st in living if st["parent"] == parent]
        if found == [root]:
            return
        for pid in found[1:]:
            with contextlib.suppress(ProcessLookupError, PermissionError):
                os.kill(pid, signal.SIGKILL)
        time.sleep(0.02)


def collect_children():
    """Waits for the dead, whose CPU time then counts as this process's."""
    with contextlib.suppress(ChildProcessError):
        while os.waitpid(-1, os.WNOHANG)[0]:
            pass
