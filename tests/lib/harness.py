"""Starts clusters of installed binaries, finds their processes, hurts them, and cleans up.

A Cluster is n members on free loopback ports with directories of their own. A Member is one
supervisor and its daemons; the harness finds the daemons in /proc as descendants of the process it
started (it makes itself the subreaper, so they stay findable when the supervisor is killed).

The same class starts Debian's etcd (Target "etcd"), which is how the harness and the checkers are
themselves tried out: there a "daemon" is the etcd process, and the harness restarts it.

A Cluster that ends with an unplanned crash in a log fails its test; see crashes.py.

Waiting is always for something that can be seen, with a deadline; see until().
"""

import copy
import glob
import http.client
import os
import re
import shutil
import signal
import subprocess
import sys
import tempfile
import time
import urllib.request

import grpc
from etcd3.etcdrpc import rpc_pb2 as pb
from etcd3.etcdrpc import rpc_pb2_grpc as stubs

from tests.lib import crashes, wire
from tests.lib.checks import Failure, hold, until
from tests.lib.observation import START_LINE, Log, Metrics
from tests.lib.ports import free_port
from tests.lib.processes import become_subreaper, nearby, stat
from tests.lib.wire.protobuf import fields_of

DAEMONS = ("raftd", "stored", "gatewayd")
START_S = 60  # a member is up within this, on a busy machine too
HEAL_S = 30   # and back within this after a kill
CALL_S = 20   # for a call that has to succeed

become_subreaper()


# ---- processes ----

def _await_release(killed):
    """A dying process loses its environment, by which it is found, before its last thread closes its ports and locks.
    The wait is bounded, because a hung disk can hold that thread."""
    deadline = time.monotonic() + 10
    for st in killed:
        while (now := stat(st["pid"])) and now["started"] == st["started"] and \
                (now["state"] not in "ZX" or now["threads"] > 1) and time.monotonic() < deadline:
            hold("killed processes end", 0.005)


def _marked(pid, mark):
    try:
        with open(f"/proc/{pid}/environ", "rb") as f:
            return mark.encode() in f.read().split(b"\0")
    except OSError:
        return False


def reap():
    """Collects orphans that became ours. Members, and commands in our own session, belong to a Popen object,
    which would report status 0 for a child that was collected here."""
    known = {m.proc.pid for c in Cluster.live for m in c.members if m.proc is not None}
    for st in nearby():
        if st["state"] == "Z" and st["parent"] == os.getpid() and st["pid"] not in known and \
                st["session"] != os.getsid(0):
            try:
                os.waitpid(st["pid"], os.WNOHANG)
            except OSError:
                pass


# ---- what is started ----

class Target:
    def __init__(self, kind, prefix=None):
        self.kind = kind
        self.program = (os.environ.get("CLUSTER_ETCD", "/usr/bin/etcd") if kind == "etcd" else
                        os.path.join(prefix, "bin/conclave"))
        if not os.access(self.program, os.X_OK):
            sys.exit(f"{self.program} is not there; set CONCLAVE_PREFIX to where it was installed")

    @staticmethod
    def from_environment():
        if os.environ.get("CLUSTER_TARGET") == "etcd":
            return Target("etcd")
        prefix = os.environ.get("CONCLAVE_PREFIX")
        if not prefix:
            sys.exit("set CONCLAVE_PREFIX to the prefix of an installed Conclave "
                     "(or CLUSTER_TARGET=etcd to try the tests on Debian's etcd)")
        return Target("conclave", prefix)

    @property
    def is_etcd(self):
        return self.kind == "etcd"


CHANNEL_OPTIONS = [
    ("grpc.initial_reconnect_backoff_ms", 50),
    ("grpc.min_reconnect_backoff_ms", 5000),  # how long a connection attempt may take
    ("grpc.max_reconnect_backoff_ms", 200),
    ("grpc.max_receive_message_length", 64 << 20),
    ("grpc.use_local_subchannel_pool", 1),
    ("grpc.enable_http_proxy", 0),
]
# For streams that are opened while their server may stop. gRPC 1.51 repeats a call that the server has declined. If it
# then cannot connect, the stream's reader waits forever, past any deadline. It also drops a message that is sent while
# it replays earlier ones.
WITHOUT_RETRIES = [*CHANNEL_OPTIONS, ("grpc.enable_retries", 0)]


class Client:
    """One gRPC channel to one member."""

    def __init__(self, member, options=CHANNEL_OPTIONS):
        if member.cluster.tls:
            self.channel = grpc.secure_channel(member.address, member.cluster.tls.credentials(), options)
        else:
            self.channel = grpc.insecure_channel(member.address, options)
        self.kv = stubs.KVStub(self.channel)
        self.maintenance = stubs.MaintenanceStub(self.channel)
        self.cluster = stubs.ClusterStub(self.channel)

    def close(self):
        self.channel.close()

    def __enter__(self):
        return self

    def __exit__(self, *_):
        self.close()

    def put(self, key, value, timeout=CALL_S):
        return self.kv.Put(pb.PutRequest(key=as_bytes(key), value=as_bytes(value)), timeout=timeout)

    def get(self, key, serializable=False, timeout=CALL_S):
        """The key's record, or None, and the header's revision."""
        r = self.kv.Range(pb.RangeRequest(key=as_bytes(key), serializable=serializable), timeout=timeout)
        return (r.kvs[0] if r.kvs else None), r.header.revision

    def status(self, timeout=2):
        return self.maintenance.Status(pb.StatusRequest(), timeout=timeout)


def as_bytes(text):
    return text.encode() if isinstance(text, str) else text


class Member(Log, Metrics):
    def __init__(self, cluster, name):
        self.cluster = cluster
        self.name = name
        self.dir = os.path.join(cluster.dir, name)
        os.makedirs(self.dir)
        self.data_dir = os.path.join(self.dir, "data")
        self.log_path = os.path.join(self.dir, "log")
        self.client_port = free_port()
        self.peer_port = free_port()
        self.address = f"127.0.0.1:{self.client_port}"
        scheme = "https" if cluster.tls else "http"
        self.client_url = f"{scheme}://{self.address}"
        self.own_way = None  # flags instead of the cluster's way()
        self.own_url = None  # where it serves, while clients use a proxy's client_url
        self.peer_url = f"{scheme}://127.0.0.1:{self.peer_port}"
        self.mark = f"CLUSTER_TEST_MEMBER={os.path.basename(cluster.dir)}-{name}"
        self.environment = {}  # more variables for its next start
        self.proc = None
        self.state = "new"
        self.terminated = None  # the process that has been sent SIGTERM
        self.supervisor_crashes = []
        self.is_paused = False

    def __repr__(self):
        return self.name

    @property
    def is_running(self):
        return self.proc is not None and self.proc.poll() is None and not self.is_paused

    def args(self):
        c = self.cluster
        return [c.target.program, "--name", self.name, "--data-dir", self.data_dir,
                "--listen-client-urls", self.own_url or self.client_url,
                "--advertise-client-urls", self.own_url or self.client_url,
                "--listen-peer-urls", self.peer_url,
                "--initial-advertise-peer-urls", self.peer_url,
                "--initial-cluster-token", os.path.basename(c.dir),
                "--initial-cluster-state", self.state] + (self.own_way or c.way()) + c.flags

    def start(self):
        """Returns when it serves. Members that need each other for that take start_together()."""
        start_together([self])

    def launch(self):
        """Starts its process and waits for nothing: for a member that is not meant to serve, or a test of the time before."""
        self.supervisor_crashes += crashes.of_supervisor(self.proc)
        env = {k: v for k, v in os.environ.items() if not k.startswith(("ETCD_", "CONCLAVE_"))}
        key, value = self.mark.split("=")
        env[key] = value
        env.update(self.environment)
        with open(self.log_path, "ab") as log:
            log.write(f"{START_LINE} {time.time():.3f}\n".encode())
            log.flush()
            self.proc = subprocess.Popen(self.args(), stdin=subprocess.DEVNULL, stdout=log,
                                         stderr=log, env=env, cwd=self.dir,
                                         start_new_session=True)

    # -- its processes --

    def processes(self):
        """Every live process of this member, the supervisor included. That has no environment during an exec."""
        own = self.proc.pid if self.proc is not None and self.proc.returncode is None else 0
        return [st for st in nearby() if st["state"] not in "ZX" and (st["pid"] == own or _marked(st["pid"], self.mark))]

    def pid(self, role):
        """The pid of a daemon, 0 while there is none."""
        if role == "supervisor" or self.cluster.target.is_etcd:
            return self.proc.pid if self.proc is not None and self.proc.poll() is None else 0
        for st in self.processes():
            if st["name"] == role and st["parent"] == self.proc.pid:
                return st["pid"]
        return 0

    def signal(self, role, signum):
        pid = until(f"{self.name} has a {role}", lambda: self.pid(role))
        os.kill(pid, signum)
        return pid

    def kill(self, role):
        """SIGKILL; what a supervisor would restart is restarted, also where there is none."""
        pid = self.signal(role, signal.SIGKILL)
        if role == "supervisor" or self.cluster.target.is_etcd:
            self.proc.wait()
            # a supervisor's children notice and go by themselves
            until(f"no process of {self.name} is left after its supervisor died",
                  lambda: reap() or not self.processes(), 10)
            self.launch()
        else:
            until(f"{self.name}: a new {role}", lambda: self.pid(role) not in (0, pid))
        return pid

    def kill_and_recover(self, role):
        self.kill(role)
        self.wait_healthy()

    def pause(self, roles):
        return [self.signal(role, signal.SIGSTOP) for role in roles]

    def resume(self, paused):
        for pid in paused:
            try:
                os.kill(pid, signal.SIGCONT)
            except ProcessLookupError:
                pass

    def terminate(self):
        """Sends SIGTERM once: a second one would make the supervisor kill its daemons."""
        if self.proc is not None and self.proc is not self.terminated and self.proc.poll() is None:
            self.proc.send_signal(signal.SIGTERM)
            self.terminated = self.proc

    def stop(self, timeout_s=20):
        """SIGTERM and an orderly end."""
        if self.proc is None:
            return
        self.terminate()
        try:
            code = self.proc.wait(timeout_s)
        except subprocess.TimeoutExpired:
            if not self.cluster.target.is_etcd:
                raise Failure(f"{self.name} did not stop within {timeout_s} s of SIGTERM") from None
            self.destroy()  # etcd's way of stopping is not under test.
            self.proc = None
            return
        left = lambda: reap() or self.processes()
        until(f"{self.name}: processes left behind: {left()}", lambda: not left(), 5)
        self.proc = None
        if code not in (0, -signal.SIGTERM):  # as etcd, it re-raises the signal
            raise Failure(f"{self.name}: exit status {code} after SIGTERM")

    def destroy(self):
        """Whatever it takes, for the end of a test."""
        self.flush_log()
        killed = []
        for _ in range(100):
            left = self.processes()
            for st in left:
                try:
                    os.kill(st["pid"], signal.SIGKILL)
                except ProcessLookupError:
                    pass
            killed += left
            if not left:
                _await_release(killed)
            if self.proc is not None:
                self.proc.poll()
            reap()
            if not left:
                return
            hold("killed processes end", 0.02)
        raise Failure(f"{self.name}: processes survive SIGKILL: {self.processes()}")

    def examine(self):
        """What its processes are doing, into files beside the log: a test has failed."""
        for st in self.processes():
            with open(os.path.join(self.dir, f"{st['name']}.{st['pid']}"), "w",
                      encoding="utf-8") as f:
                print(st, file=f, flush=True)
                if shutil.which("gdb") and st["state"] != "T":
                    try:
                        subprocess.run(["gdb", "-p", str(st["pid"]), "-batch", "-nx", "-ex",
                                        "thread apply all bt"], stdout=f, stderr=f,
                                       stdin=subprocess.DEVNULL, timeout=30, check=False)
                    except subprocess.TimeoutExpired:
                        print("gdb did not end", file=f)
        try:
            text = urllib.request.urlopen(self.client_url + "/metrics", timeout=3).read()
            with open(os.path.join(self.dir, "metrics"), "wb") as f:
                f.write(text)
        except (OSError, http.client.HTTPException) as e:
            print(f"{self.name}: no metrics: {e}")

    # -- what it says --

    def client(self, options=CHANNEL_OPTIONS):
        return Client(self, options)

    def endpoint(self, timeout_s=60):
        """For the clients of wire.py."""
        return wire.Endpoint("member", self.address, self.cluster.tls.dir if self.cluster.tls else "", timeout_s)

    def http(self, path, body=None, timeout_s=10, headers=None):
        """The status and text of a GET, or of a POST if there is a body. The status is 0 if there is no response."""
        connection = http.client.HTTPConnection(self.address)
        try:
            connection.sock = self.endpoint(timeout_s).connect()
            connection.request("GET" if body is None else "POST", path, body, headers or {})
            response = connection.getresponse()
            return response.status, response.read().decode()
        except (OSError, http.client.HTTPException) as e:
            return 0, repr(e)
        finally:
            connection.close()

    def _scrape(self, path):
        """Its own metrics, even if its clients use a proxy."""
        direct = copy.copy(self)
        direct.address = self.own_url.partition("://")[2] if self.own_url else self.address
        return direct.http(path)

    def healthy(self):
        """Serves a linearizable read on a new connection."""
        try:
            with Client(self) as c:
                c.get("health", timeout=2)
            return True
        except grpc.RpcError:
            return False

    def wait_healthy(self, timeout_s=HEAL_S):
        def look():
            if self.proc is None or self.proc.poll() is not None:
                raise Failure(f"{self.name} ended with {self.proc and self.proc.returncode}")
            return self.healthy()
        until(f"{self.name} is healthy", look, timeout_s)

    def wait_published(self):
        """A member that restarts may serve before the member list has its new name or client URLs."""
        def look():
            said = self.log(self.start_mark())
            return "raftd: restarting member" not in said or "raftd: published name" in said
        if os.path.isfile(self.log_path):  # Reading a pipe would block.
            until(f"{self.name} has published its name", look, START_S)

    def status(self):
        try:
            with Client(self) as c:
                return c.status()
        except grpc.RpcError:
            return None

    def contents(self, revision=0):
        """Everything this member itself has, at a revision: a hashable value and the revision."""
        with Client(self) as c:
            r = c.kv.Range(pb.RangeRequest(key=b"\0", range_end=b"\0", serializable=True,
                                           revision=revision), timeout=30)
        return tuple((kv.key, kv.value, kv.create_revision, kv.mod_revision, kv.version)
                     for kv in r.kvs), r.header.revision


def start_together(members):
    """Returns when all of them serve, and are listed as they are configured."""
    members = list(members)
    for m in members:
        m.launch()
    for m in members:
        m.wait_healthy(START_S)
    for m in members:
        m.wait_published()


class Cluster:
    live = []

    def __init__(self, target, n, flags=(), tls=None):
        """tls: https:// everywhere; its credentials() are what clients connect with."""
        base = os.environ.get("CLUSTER_TEST_DIR") or tempfile.gettempdir()
        self.target = target
        self.dir = tempfile.mkdtemp(prefix="ct-", dir=base)
        self.flags = list(flags)
        self.discovery = None  # flags that tell members where to ask for each other
        self.tls = tls
        self.proxies = None
        self.keep = bool(os.environ.get("CLUSTER_KEEP"))  # its logs and data, even if nothing fails
        self.strict = False  # even a daemon's exit with a stated reason is a crash
        self.members = []
        for i in range(n):
            self.members.append(Member(self, f"n{i + 1}"))
        Cluster.live.append(self)

    def __enter__(self):
        return self

    def __exit__(self, kind, value, trace):
        crashed, passed = "", False
        try:
            if kind is not None and os.environ.get("CLUSTER_STACKS"):  # gdb may provoke the watchdog.
                for m in self.members:
                    m.examine()
            for m in self.members:
                m.destroy()
            crashed = self.crash_report()
            if self.proxies is not None:
                self.proxies.__exit__(kind, value, trace)
            passed = kind is None and not crashed
        finally:
            Cluster.live.remove(self)
            if passed and not self.keep:
                shutil.rmtree(self.dir, ignore_errors=True)
            else:
                print(f"logs and data are kept in {self.dir}", flush=True)
        if crashed and kind is None:
            raise Failure(crashed)
        if crashed:
            print(crashed, flush=True)

    def crash_report(self, planned=None):
        """Unplanned crashes in the logs of its members, gateways and grpc-proxies; empty if there is none.
        Lines that match the pattern `planned` do not count."""
        if self.target.is_etcd:
            return ""
        found = [f"{m.name}: {line}" for m in self.members
                 for line in m.supervisor_crashes + crashes.of_supervisor(m.proc)]
        paths = [m.log_path for m in self.members] + glob.glob(f"{self.dir}/*.log") + glob.glob(f"{self.dir}/*/logs/*")
        for path in filter(os.path.isfile, paths):
            with open(path, errors="replace") as f:
                found += [f"{os.path.relpath(path, self.dir)}: {line}" for line in crashes.find(f.read(), self.strict)]
        found = [line for line in found if not (planned and re.search(planned, line))]
        return "\n".join(["unplanned crash or sanitizer report:", *found[:20]]) if found else ""

    def way(self):
        return self.discovery or ["--initial-cluster",
                                  ",".join(f"{m.name}={m.peer_url}" for m in self.members)]

    def start(self):
        start_together(self.members)
        if os.environ.get("CLUSTER_PROXY") and not self.target.is_etcd:
            self.start_proxies()
        return self

    def start_proxies(self):
        """From now on clients of a member use a proxy that finds the cluster by it alone."""
        flags = [flag for flag in self.flags if self.tls or flag.startswith("--cors=")]
        self.proxies = Cluster(self.target, len(self.members), flags, tls=self.tls)
        for m, p in zip(self.members, self.proxies.members):
            p.own_way = ["--proxy", "on", "--initial-cluster", f"{m.name}={m.peer_url}"]
            p.launch()
            m.own_url, m.client_url, m.address = m.client_url, p.client_url, p.address
        self.wait_healthy(START_S)

    def wait_healthy(self, timeout_s=HEAL_S):
        for m in self.members:
            m.wait_healthy(timeout_s)

    def leader(self, among=None):
        """The member that those asked agree is the leader, or None."""
        asked = [(m, m.status()) for m in (among or self.members)]
        asked = [(m, st) for m, st in asked if st is not None]
        leaders = {st.leader for _, st in asked}
        if len(leaders) != 1 or 0 in leaders:
            return None
        for m, st in asked:
            if st.leader == st.header.member_id:
                return m
        return None

    def wait_leader(self, among=None, timeout_s=HEAL_S):
        return until("one leader", lambda: self.leader(among), timeout_s)

    def pick(self, which):
        leader = self.wait_leader()
        if which == "leader":
            return leader
        return next(m for m in self.members if m is not leader)

    def check_equal(self):
        """All members come to hold the same, every revision number included."""
        revision = max(m.contents()[1] for m in self.members)
        until("all members reach the same revision",
              lambda: all(m.contents()[1] >= revision for m in self.members))
        first = self.members[0].contents(revision)[0]
        for m in self.members[1:]:
            other = m.contents(revision)[0]
            if other != first:
                a, b = set(first), set(other)
                raise Failure(f"{m.name} and {self.members[0].name} differ at revision {revision}: "
                              f"{sorted(a ^ b)[:6]}")

    def settle(self, among=None):
        """Returns when these members, or all that run, have applied what any of them knew to be committed."""
        def applied(member):
            status = member.status()  # The generated class is older than the field raftAppliedIndex.
            return fields_of(status.SerializeToString()).get(7, [0])[0] if status else -1

        members = among or [m for m in self.members if m.is_running]
        if len(members) > 1:
            committed = max(until(f"{m} reports its status", m.status).raftIndex for m in members)
            for m in members:
                until(f"{m} has applied entry {committed}", lambda: applied(m) >= committed)

    def stop(self, settle=True):
        """An orderly end of all; nothing may be left."""
        if settle:
            self.settle()
        if self.proxies is not None:
            self.proxies.stop()
        for m in self.members:
            m.terminate()
        for m in self.members:
            m.stop()
