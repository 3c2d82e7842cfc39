"""`conclavectl lock` with a time limit, and with a command that must not outlive the lock."""

import contextlib
import os
import pty
import re
import select
import signal
import subprocess
import time

from tests.lib import Cluster, expect, options, pb, throughout, until
from tests.parity.commands import command_line, ctl, must, refused

# The leader notes SIGTERM and goes on, and its child ignores it: only SIGKILL for the group ends both.
STUBBORN = "(trap '' TERM; exec sleep 300) & trap 'echo TERM' TERM; echo $$ $!; while :; do wait; done"


def is_alive(pid):
    with contextlib.suppress(FileNotFoundError, ProcessLookupError), open(f"/proc/{pid}/stat", encoding="ascii") as stat:
        return stat.read().rpartition(")")[2].split()[0] != "Z"
    return False


@contextlib.contextmanager
def holder(member, *flags, script=STUBBORN):
    """Yields conclavectl, and the processes that the script has named in its first line."""
    with subprocess.Popen(command_line(member, "lock", *flags, "l", "--", "sh", "-c", script), text=True,
                          stdin=subprocess.DEVNULL, stdout=subprocess.PIPE, stderr=subprocess.PIPE) as process:
        pids = [int(word) for word in process.stdout.readline().split()]
        try:
            expect("the command has started", pids)
            yield process, pids
        finally:
            process.kill()
            for pid in filter(is_alive, pids):
                os.kill(pid, signal.SIGKILL)


def expect_stopped(process, pids, reason):
    output, errors = process.communicate(timeout=60)
    expect(f"the exit status, with {errors}", process.returncode, 76)
    expect(f"{errors!r} has the reason", reason in errors)
    until("the whole group has ended", lambda: not any(map(is_alive, pids)))
    return output


def leases(member):
    return must(member, "lease", "list").split()[3:]


def test_wait_timeout():
    with Cluster(1) as cluster:
        member = cluster.start().members[0]
        expect("a free lock", must(member, "lock", "--wait-timeout=0s", "--command-timeout=60s", "l", "echo", "in"), "in\n")
        with holder(member, "--ttl=60", script="echo $$; exec sleep 300") as (_, pids):
            for limit in (0, 1):
                start = time.monotonic()
                done = ctl(member, "lock", f"--wait-timeout={limit}s", "l", "echo", "in")
                refused(done, 75, "not acquired in time")
                expect("it has waited, and has run nothing", (time.monotonic() - start >= limit, done.stdout), (True, b""))
            until("the waiters have left", lambda: len(leases(member)) == 1)
            with subprocess.Popen(command_line(member, "lock", "--wait-timeout=60s", "l", "true")) as waiter:
                until("it queues", lambda: len(must(member, "get", "--prefix", "--keys-only", "l/").split()) == 2)
                os.kill(pids[0], signal.SIGKILL)
                expect("a waiter that gets the lock in time", waiter.wait(60), 0)
        done = ctl(member, "lock", "--wait-timeout=5s", "l", "--", "sh", "-c", "echo in; sleep 5.1; echo out")
        expect(f"the limit is not the command's, with {done.stderr}", (done.returncode, done.stdout), (0, b"in\nout\n"))
        member.freeze()
        for login in ([], ["--user=a:b"]):
            refused(ctl(member, *login, "lock", "--wait-timeout=300ms", "l", "true"), 75, "deadline exceeded")
        member.thaw()
        for words in (["--wait-timeout=-1s"], ["--stop-grace=1s"], ["--stop-on-loss=false", "--stop-grace=1s", "true"],
                      ["--stop-grace=16s", "true"]):
            refused(ctl(member, "lock", "l", *words), 128, "--")


def test_wait_timeout_in_an_outage():
    with Cluster(1) as cluster:
        member = cluster.start().members[0]
        with holder(member, "--ttl=600", script="echo $$; exec sleep 300"), subprocess.Popen(
                command_line(member, "lock", "--ttl=8", "--wait-timeout=600s", "l", "true"), stderr=subprocess.PIPE) as waiter:
            try:
                until("it queues", lambda: len(must(member, "get", "--prefix", "--keys-only", "l/").split()) == 2)
                member.stop()
                errors = waiter.communicate(timeout=60)[1]
                expect(f"the exit status, with {errors}", waiter.returncode, 75)
            finally:
                waiter.kill()


def test_wait_timeout_without_a_quorum():
    with Cluster(2) as cluster:
        member, other = cluster.start().members
        other.stop()
        refused(ctl(member, "lock", "--wait-timeout=600s", "l", "true"), 75, "etcdserver: ")


def test_holder_notices_that_its_key_is_gone():
    with Cluster(1) as cluster:
        member = cluster.start().members[0]
        takes = {"its key was deleted": lambda: ["del", "--prefix", "l/"],
                 "session expired": lambda: ["lease", "revoke", *leases(member)]}
        for words in (["lock", "--ttl=600", "l"], ["elect", "l", "me"]):
            for reason, take in takes.items():
                with subprocess.Popen(command_line(member, *words), text=True, stdout=subprocess.PIPE,
                                      stderr=subprocess.PIPE) as process:
                    try:
                        expect("it holds the key", process.stdout.readline().startswith("l/"))
                        must(member, *take())
                        errors = process.communicate(timeout=60)[1]
                    finally:
                        process.kill()
                expect(f"{words[0]} fails, with {errors!r}", (process.returncode, reason in errors), (1, True))
                expect("no lease is left", leases(member), [])
        done = ctl(member, "lock", "l", "--", *command_line(member, "del", "--prefix", "l/"))
        expect(f"a deletion, with {done.stderr}", (done.returncode, b"key was deleted" in done.stderr), (76, True))
        expect("an ordinary release is silent", ctl(member, "lock", "l", "true").stderr, b"")


def test_restored_key_does_not_hide_a_deletion():
    with Cluster(1) as cluster:
        member = cluster.start().members[0]
        done = ctl(member, "lock", "--stop-on-loss=false", "l", "--", "sh", "-c",
                   '"$@" del $ETCD_LOCK_KEY && "$@" put $ETCD_LOCK_KEY v', "sh", *command_line(member))
        refused(done, 1, "key was deleted")


def test_waiter_notices_that_its_key_is_gone():
    with Cluster(1) as cluster:
        member = cluster.start().members[0]

        def queue():
            return set(must(member, "get", "--prefix", "--keys-only", "l/").split())

        takes = {"its key was deleted": lambda key: ["del", key], "session expired": lambda key: ["lease", "revoke", key[2:]]}
        with holder(member, "--ttl=600", script="echo $$; exec sleep 300"):
            held = queue()
            for words, status in ((["lock", "--ttl=600", "l", "echo", "in"], 1), (["elect", "l", "me"], 1),
                                  (["lock", "--ttl=600", "--wait-timeout=600s", "l"], 75)):
                for reason, take in takes.items():
                    with subprocess.Popen(command_line(member, *words), text=True, stdout=subprocess.PIPE,
                                          stderr=subprocess.PIPE) as waiter:
                        try:
                            must(member, *take(until("it queues", lambda: queue() - held).pop()))
                            output, errors = waiter.communicate(timeout=30)
                        finally:
                            waiter.kill()
                    expect(f"{words} fails, with {errors!r}", (waiter.returncode, output, reason in errors), (status, "", True))
                    until("its lease is gone", lambda: len(leases(member)) == 1)


def test_stops_when_taken_away():
    with Cluster(1) as cluster:
        member = cluster.start().members[0]
        for take in (lambda: ["del", "--prefix", "l/"], lambda: ["lease", "revoke", *leases(member)]):
            with holder(member, "--ttl=600", "--stop-grace=1s") as (process, pids):
                must(member, *take())
                expect("SIGTERM came first", expect_stopped(process, pids, "was deleted"), "TERM\n")
            until("the lease is gone", lambda: not leases(member))
        with holder(member, "--ttl=600", script="echo $$; exec sleep 300") as (process, pids):
            process.send_signal(signal.SIGSTOP)
            member.stop()
            member.start()
            with member.client() as client:
                must(member, "del", "--prefix", "l/")
                client.call("KV/Compact", pb.CompactionRequest(revision=client.put("k", "v").header.revision))
            process.send_signal(signal.SIGCONT)
            expect_stopped(process, pids, "was deleted")
        with holder(member, "--stop-on-loss=false", "--ttl=9") as (process, pids):
            must(member, "lease", "revoke", *leases(member))
            expect("it reports the loss", "session expired" in process.stderr.readline())
            throughout("it leaves the command running", lambda: all(map(is_alive, pids)), 1)


def test_command_outlasts_an_election():
    with Cluster(3) as cluster:
        leader = cluster.start().wait_leader()
        follower = cluster.followers()[0]
        with holder(follower, script="echo $$; exec sleep 300") as (process, pids):
            lease, = leases(follower)
            leader.crash()
            remaining = []

            def is_renewed():
                found = re.search(r"remaining\((\d+)s", ctl(follower, "lease", "timetolive", lease).stdout.decode())
                remaining.extend([int(found[1])] if found else [])
                return remaining and remaining[-1] > min(remaining)

            until("a renewal under the new leader", is_renewed, 60, 0.5)
            expect("the command runs", (process.poll(), is_alive(pids[0])), (None, True))


def test_stops_before_the_next_holder():
    with Cluster(1) as cluster:
        member = cluster.start().members[0]
        with holder(member, "--ttl=12", "--stop-grace=1s") as (process, pids):
            throughout("a renewed lock keeps its command", lambda: all(map(is_alive, pids)), 12)
            member.freeze()
            expect_stopped(process, pids, "not renewed in time")
            member.thaw()


@options(cases=["SIGSTOP", "SIGKILL"])
def test_stops_without_conclavectl(name):
    with Cluster(1) as cluster:
        member = cluster.start().members[0]
        with holder(member, "--ttl=15") as (process, pids):
            process.send_signal(signal.Signals[name])
            states = must(member, "lock", "l", "--", "sh", "-c", f"ps -o stat= -p {pids[0]},{pids[1]}; true")
            expect("what the next holder finds running", [s for s in states.split() if s[0] != "Z"], [])
            if name == "SIGSTOP":
                process.send_signal(signal.SIGCONT)
                expect_stopped(process, pids, "not renewed in time")


def test_signals_status_and_terminal():
    with Cluster(1) as cluster:
        member = cluster.start().members[0]
        refused(ctl(member, "lock", "--stop-on-loss", "l", "--", "sh", "-c", "exit 7"), 7, "exit status 7")
        refused(ctl(member, "lock", "--stop-on-loss", "l", "no-such-program"), 1, "not found")
        with holder(member, "--stop-on-loss", script="echo $$; exec sleep 300") as (process, _):
            process.terminate()
            expect("a forwarded signal", process.wait(60), 128 + signal.SIGTERM)
        expect("the leases that are left", leases(member), [])

        terminal, device = pty.openpty()
        line = command_line(member, "lock", "--stop-on-loss", "l", "--", "sh", "-c", "read a; echo got-$a")
        os.write(terminal, b"one\ntwo\n")
        subprocess.run(["setsid", "--ctty", "--wait", "sh", "-c", '"$@" && read b && echo got-$b', "sh", *line],
                       stdin=device, stdout=device, timeout=60, check=True)
        screen = b""
        while b"got-two" not in screen and select.select([terminal], [], [], 30)[0]:
            screen += os.read(terminal, 1000)
        expect("the command and then its caller read the terminal", screen.split()[-2:], [b"got-one", b"got-two"])
