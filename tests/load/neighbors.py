"""A flood and a light client next to each other, for the tests here and for bench/fairness.py."""

import collections
import concurrent.futures
import json
import mmap
import os
import subprocess
import sys
import threading
import time

from tests.lib import TOP, Client, Failure, RpcError, wire
from tests.load import flooder

FLAGS = ["--quota-backend-bytes", str(16 << 30)]
LEASE_TTL_S = 2
PAUSE_S = 0.02  # between the light client's requests of one kind
TIMEOUT_S = 10
# Where the flooder and the light client connect. The members are the leader and then its followers.
PLACES = {"single": (0, 0), "leader": (0, 0), "follower": (1, 1), "leader-follower": (0, 1), "follower-leader": (1, 0),
          "follower-follower": (1, 2), "proxy": None, "single-proxy": None}


def ways_in(cluster, place):
    """The flooder's member or proxy, and the light client's."""
    if PLACES[place] is None:
        return [cluster.others[0] if cluster.others else cluster.add_proxy()] * 2
    members = [cluster.wait_leader(), *cluster.followers()]
    return [members[i] for i in PLACES[place]]


def fill(cluster):
    """Writes the keys that floods list and watch."""
    def write(first):
        client.call("KV/Txn", wire.msg((2, [wire.msg((2, flooder.put(256, flooder.FILLED + b"%08d" % number)))
                                            for number in range(first, first + 100)])))

    with cluster.client() as client, concurrent.futures.ThreadPoolExecutor(8) as pool:
        list(pool.map(write, range(0, flooder.FILLED_KEYS, 100)))
        client.call("KV/Put", flooder.put(1_000_000, flooder.LARGE))


def enable_auth(cluster):
    """Adds the flooder's user too."""
    name, password = flooder.LOGIN
    with cluster.client() as client:
        client.call("Auth/UserAdd", wire.msg((1, name), (2, password)))
    cluster.enable_auth()
    with cluster.client() as client:
        client.call("Auth/UserGrantRole", wire.msg((1, name), (2, "root")))


class Flood:
    """Runs flooder.py during a `with` block, after which `result` has its counts. `settings` are those of its main()."""

    def __init__(self, flood, way_in, **settings):
        if way_in.cluster.user and flood != "logins":
            with way_in.client(user=flooder.LOGIN) as client:
                client.log_in()
                settings["token"] = client.token
        self.result = None
        shared = settings["progress_fd"] = os.memfd_create("progress")
        os.ftruncate(shared, 8)
        self._progress = memoryview(mmap.mmap(shared, 8)).cast("Q")
        # Linux shares the CPU between sessions, and each member has its own.
        self.process = subprocess.Popen(
            [sys.executable, "-m", flooder.__name__, json.dumps({"flood": flood, "address": way_in.address, **settings})],
            stdin=subprocess.PIPE, stdout=subprocess.PIPE, start_new_session=True, pass_fds=[shared], cwd=TOP)
        os.close(shared)
        if self.process.stdout.readline() != b"ready\n":
            raise Failure("the flooder did not start")

    def progress(self):
        return self._progress[0]

    def __enter__(self):
        return self

    def __exit__(self, kind, *_):
        if kind is not None:
            self.process.kill()
        output = self.process.communicate()[0]
        if kind is None:
            self.result = json.loads(output)
            self.result["failed"] = {int(number): error for number, error in self.result["failed"].items()}


class LightClient:
    """Has one connection, and one request of each kind in flight during a `with` block. It holds a short lease."""

    def __init__(self, way_in):
        self.client = way_in.client(wait_for_ready=True)
        self.seconds = collections.defaultdict(list)  # the latencies, by kind
        self.errors = collections.Counter()
        self.has_lease, self.ended = True, threading.Event()
        self.client.put("light/watched")
        self.events = self.client.watch("light/watched")
        next(self.events)
        self.long_lease = self.client.grant(600)
        self.lease = self.client.grant(LEASE_TTL_S)
        self.client.put("light/leased", lease=self.lease)
        # The short lease is kept alive as rarely as etcd's client does it.
        work = [("put", self.put, PAUSE_S), ("get", self.get, PAUSE_S), ("list", self.list, PAUSE_S),
                ("event", self.event, PAUSE_S),
                ("watch", self.watch, PAUSE_S), ("keep-alive", lambda: self.keep_alive(self.long_lease), PAUSE_S),
                ("keep-alive", lambda: self.keep_alive(self.lease), LEASE_TTL_S / 3)]
        self.abandon_lease()
        work.append(("lease check", self.check_expiry, PAUSE_S))
        if self.client.user:
            self.other = Client([way_in.address], user=self.client.user)
            work.append(("login", self.log_in, 10 * PAUSE_S))
        self.threads = [threading.Thread(target=self.repeat, args=each, daemon=True) for each in work]

    def __enter__(self):
        for thread in self.threads:
            thread.start()
        return self

    def __exit__(self, *_):
        self.ended.set()
        for thread in self.threads:
            thread.join(TIMEOUT_S + 1)
            if thread.is_alive():
                self.errors["event: it did not arrive"] += 1
        self.events.close()
        self.client.close()
        if self.client.user:
            self.other.close()

    def repeat(self, kind, function, pause_s):
        """The last request begins after the end, so that a lease which has expired by then is noticed."""
        is_last = False
        while not is_last:
            is_last = self.ended.wait(pause_s)
            start = time.monotonic()
            try:
                function()
            except RpcError as e:
                self.errors[f"{kind}: {e.details() or e.code()}"] += 1
            except StopIteration:
                self.errors[f"{kind}: the stream ended"] += 1
            self.seconds[kind].append(time.monotonic() - start)

    def abandon_lease(self):
        self.client.put("light/abandoned", lease=self.client.grant(LEASE_TTL_S))
        self.expires_at = time.monotonic() + LEASE_TTL_S

    def check_expiry(self):
        """Records how late the abandoned lease expires, or how late it is at the end."""
        late_s = time.monotonic() - self.expires_at
        if late_s > 0 and (self.ended.is_set() or self.client.get("light/abandoned", timeout=TIMEOUT_S)[0] is None):
            self.seconds["expiry"].append(late_s)
            self.abandon_lease()

    def put(self):
        self.client.put("light/key", "value", timeout=TIMEOUT_S)

    def get(self):
        self.client.get("light/key", timeout=TIMEOUT_S)

    def list(self):
        self.client.range("light/", prefix=True, timeout=TIMEOUT_S)

    def grant(self):
        self.client.grant(LEASE_TTL_S, TIMEOUT_S)

    def log_in(self):
        self.other.log_in(TIMEOUT_S)

    def event(self):
        """A put, and its event."""
        revision = self.client.put("light/watched", timeout=TIMEOUT_S).header.revision
        while not any(event.kv.mod_revision >= revision for event in next(self.events).events):
            pass

    def watch(self):
        """A new watch, and its first event, which is from the history."""
        revision = self.client.get("light/watched", serializable=True, timeout=TIMEOUT_S)[0].mod_revision
        with self.client.watch("light/watched", start_revision=revision, timeout=TIMEOUT_S) as stream:
            while not (response := next(stream)).events:
                if response.canceled:
                    raise StopIteration

    def keep_alive(self, lease):
        if self.client.keep_alive(lease, TIMEOUT_S) <= 0:
            self.has_lease = False
