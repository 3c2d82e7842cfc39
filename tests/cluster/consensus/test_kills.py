"""SIGKILL of each process and of all, rolling restarts, and seeded chaos, under checked load."""

import contextlib
import os
import random
import signal
import socket
import time

from tests.cluster.shared.workload import finish
from tests.lib import Failure, hold, options
from tests.lib.harness import DAEMONS, Cluster
from tests.lib.load import Load


def kill_under_load(target, n, which, role):
    with Cluster(target, n).start() as cluster:
        victim = cluster.pick(which)
        others = [m for m in cluster.members if m is not victim]
        with Load(cluster.members) as load:
            load.press(victim)
            load.wait_more(60)
            for _ in range(2):
                victim.kill(role)
                if others:
                    load.wait_more(20, others)  # the others go on, or go on again
                victim.wait_healthy()
                load.wait_more(40)
            return finish(cluster, load)


@options(cases={f"{role}-{which}-of-{n}": (n, which, role) for n, which in ((1, "leader"), (3, "leader"), (3, "follower"))
                for role in ("supervisor", *DAEMONS)})
def test_kill(case, target):
    return kill_under_load(target, *case)


def test_kill_everything_of_3(target):
    """All processes of all members at once: what was acknowledged is there afterwards."""
    with Cluster(target, 3).start() as cluster:
        with Load(cluster.members) as load:
            load.wait_more(60)
            for m in cluster.members:
                for st in m.processes():
                    try:
                        os.kill(st["pid"], signal.SIGKILL)
                    except ProcessLookupError:
                        pass
            for m in cluster.members:
                m.destroy()
                m.launch()
            cluster.wait_healthy()
            load.wait_more(40)
            return finish(cluster, load)


def test_rolling_restart_of_3(target):
    with Cluster(target, 3).start() as cluster:
        with Load(cluster.members) as load:
            load.wait_more(40)
            for m in cluster.members:
                m.stop()
                load.wait_more(20, [o for o in cluster.members if o is not m])
                m.start()
            load.wait_more(20)
            return finish(cluster, load)


@options(seeds=[1], long_seeds=range(1, 11))
def test_chaos_of_3(target, seed, seconds=12.0):
    """Kills and pauses at random, several at a time."""
    rng = random.Random(seed)
    with Cluster(target, 3, ["--snapshot-count", "2000"]).start() as cluster:
        with Load(cluster.members, clients=9, keys=9) as load:
            for m in cluster.members:
                load.press(m)
            load.wait_more(20)
            end = time.monotonic() + seconds
            paused = []  # (when to resume, member, pids)
            while time.monotonic() < end:
                m = rng.choice(cluster.members)
                role = rng.choice(DAEMONS + ("supervisor",))
                if rng.random() < 0.3 and not any(p[1] is m for p in paused):
                    roles = [role] if rng.random() < 0.7 else ["supervisor"] + list(DAEMONS)
                    pids = [pid for pid in map(m.pid, roles) if pid]
                    for pid in pids:
                        with contextlib.suppress(ProcessLookupError):  # it was killed a moment ago
                            os.kill(pid, signal.SIGSTOP)
                    paused.append((time.monotonic() + rng.random() * 3, m, pids))
                elif any(p[1] is m for p in paused):
                    pass  # its supervisor may be unable to notice
                elif role == "supervisor":
                    m.kill(role)
                elif pid := m.pid(role):  # asked once: pid 0 would mean our own process group
                    with contextlib.suppress(ProcessLookupError):
                        os.kill(pid, signal.SIGKILL)
                hold("the faults so far last", rng.random() * 0.6)
                for entry in [p for p in paused if p[0] < time.monotonic()]:
                    entry[1].resume(entry[2])
                    paused.remove(entry)
            for _, m, pids in paused:
                m.resume(pids)
            cluster.wait_healthy()
            load.wait_more(20)
            return f"seed {seed}: " + finish(cluster, load, allow_timeouts=True)


@options(not_on_etcd="etcd has one process")
def test_gatewayd_restart_refuses_no_connection(target):
    request = b"GET /version HTTP/1.1\r\nHost: x\r\nConnection: close\r\n\r\n"
    with Cluster(target, 1).start() as cluster:
        m = cluster.members[0]
        served = 0
        for _ in range(5):
            old = m.signal("gatewayd", signal.SIGKILL)
            waiting = []
            # connect without pause until the new one is there, then some more
            while len(waiting) < 20 or m.pid("gatewayd") in (0, old):
                s = socket.create_connection(("127.0.0.1", m.client_port), timeout=20)
                s.sendall(request)
                waiting.append(s)
                if len(waiting) > 3000:
                    raise Failure("no new gatewayd during 3000 connections")
                hold("the connections are spread over the restart", 0.002)
            reset = 0
            for s in waiting:
                try:
                    answer = b""
                    while chunk := s.recv(4096):
                        answer += chunk
                except ConnectionResetError:
                    answer = b""
                s.close()
                if b"etcdserver" in answer:
                    served += 1
                else:
                    reset += 1
            # one that the old process had accepted in its last moment may be lost, no other
            if reset > 1:
                raise Failure(f"{reset} of {len(waiting)} connections were not served")
        m.wait_healthy()
        cluster.stop()
        return f"{served} connections served over 5 restarts"
