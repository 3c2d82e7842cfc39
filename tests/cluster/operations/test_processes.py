"""A member as one who starts, copies and kills it sees it: its processes, directories and log."""

import os
import re
import shutil
import signal
import socket

from tests.lib import Failure, options, until
from tests.lib.harness import DAEMONS, HEAL_S, Cluster, reap


def is_free(port):
    with socket.socket() as s:
        s.setsockopt(socket.SOL_SOCKET, socket.SO_REUSEADDR, 1)
        try:
            s.bind(("127.0.0.1", port))
        except OSError:
            return False
    return True


def test_killed_as_one_process(target):
    """kill -9 of conclave ends the daemons too, whatever they are doing: here they are stopped."""
    with Cluster(target, 1).start() as cluster:
        m = cluster.members[0]
        if not target.is_etcd:
            m.pause(DAEMONS)
        m.signal("supervisor", signal.SIGKILL)
        m.proc.wait()
        until(lambda: f"left: {m.processes()}", lambda: reap() or not m.processes(), 10)
        # A dying process loses its environment, by which it is found, before it closes its sockets.
        until("the ports are free", lambda: is_free(m.client_port) and is_free(m.peer_port), 10)
        shutil.rmtree(m.data_dir)
        m.start()
        with m.client() as c:
            if c.get("a")[1] != 1:
                raise Failure("it is not a new member")
        cluster.stop()
        return "ports and data directory are free"


def test_copy_of_a_data_directory(target):
    """A backup tried out on other ports beside its running original, which goes on as before."""
    with Cluster(target, 1).start() as cluster, Cluster(target, 1) as copies:
        original, copy = cluster.members[0], copies.members[0]
        shutil.copytree(original.data_dir, copy.data_dir, copy_function=copy_while_it_changes)
        copy.start()
        for role in DAEMONS:
            original.kill_and_recover(role)
        copy.wait_healthy()
        copies.stop()
        with original.client() as c:
            c.put("a", "b")
        cluster.stop()
        return "the original goes on"


def copy_while_it_changes(source, target):
    try:
        shutil.copy2(source, target)
    except FileNotFoundError:
        pass


@options(not_on_etcd="it has none")
def test_run_directory_removed(target):
    """By who cleans up /tmp: daemons that are started again find each other all the same."""
    with Cluster(target, 1) as cluster:
        m = cluster.members[0]
        run = os.path.join(m.dir, "run")
        os.mkdir(run)
        cluster.flags += ["--runtime-dir", run]
        cluster.start()
        for role in DAEMONS:
            for name in os.listdir(run):
                shutil.rmtree(os.path.join(run, name))
            m.kill_and_recover(role)
        cluster.stop()
        if os.listdir(run):
            raise Failure(f"left behind: {os.listdir(run)}")
        return "it is made again"


@options(not_on_etcd="it waits for ever")
def test_log_that_nobody_reads(target):
    """A log shipper behind a pipe gets stuck: daemons are served and restarted, and the end comes."""
    with Cluster(target, 1) as cluster:
        m = cluster.members[0]
        fifo = m.log_path  # The test plays the shipper, and reads it only inside until().
        os.mkfifo(fifo)
        pipe = os.open(fifo, os.O_RDWR | os.O_NONBLOCK)
        seen = bytearray()

        def fill():
            try:
                while True:
                    os.write(pipe, b"x" * 4096)
            except BlockingIOError:
                pass

        def told():
            try:
                seen.extend(os.read(pipe, 65536))
            except BlockingIOError:
                pass
            return seen.count(b"was ended by signal 9") == len(DAEMONS)

        cluster.start()
        fill()
        for role in DAEMONS:
            m.kill_and_recover(role)
        until("what happened meanwhile is told when somebody reads again", told)
        fill()
        cluster.stop()
        os.close(pipe)
        os.unlink(fifo)
        return "nobody waits for it"


def log_files_of(member):
    """Who has which of them open."""
    found = set()
    for st in member.processes():
        for fd in os.listdir(f"/proc/{st['pid']}/fd"):
            try:
                path = os.readlink(f"/proc/{st['pid']}/fd/{fd}")
            except OSError:
                continue
            if "/etcd" in path and ".log" in path:
                found.add((st["name"], os.path.basename(path)))
    return found


@options(not_on_etcd="etcd's own")
def test_log_files_renamed(target):
    """By logrotate and SIGHUP, and by the member itself: every process goes on with the new file."""
    with Cluster(target, 1) as cluster:
        m = cluster.members[0]
        path = os.path.join(m.dir, "logs", "etcd.log")
        cluster.flags += ["--log-outputs", path, "--enable-log-rotation",
                          "--log-rotation-config-json", '{"maxsize": 1, "compress": true}']
        cluster.start()
        everybody = {(name, "etcd.log") for name in ("conclave",) + DAEMONS}

        def all_follow():
            return log_files_of(m) == everybody

        until(lambda: f"all write etcd.log, not {log_files_of(m)}", all_follow)
        os.rename(path, path + ".1")
        m.signal("supervisor", signal.SIGHUP)
        until(lambda: f"all follow the signal, not {log_files_of(m)}",
              lambda: os.path.exists(path) and all_follow(), HEAL_S)
        with open(path, "a", encoding="ascii") as f:
            f.write("x\n" * (1 << 19))
        until(lambda: f"a renamed file is compressed: {os.listdir(os.path.dirname(path))}",
              lambda: any(re.fullmatch(r"etcd-[0-9T.-]+\.log\.gz", name)
                          for name in os.listdir(os.path.dirname(path))))
        until(lambda: f"all follow the member, not {log_files_of(m)}", all_follow)
        cluster.stop()
        return "every process follows"
