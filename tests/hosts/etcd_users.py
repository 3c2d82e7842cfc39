"""What uses an etcd with TLS and authentication while it is replaced: writers, watchers, the holder of a lock, and
Patroni. They run outside the hosts, and are told nothing of the change."""

import base64
import contextlib
import glob
import http.client
import itertools
import json
import os
import shutil
import signal
import ssl
import subprocess
import threading
import time
import urllib.request

from tests.hosts.machines import eventually
from tests.hosts.workspace import SCRATCH
from tests.lib import Failure, expect, hold, processes, throughout
from tests.lib.observation import Log
from tests.lib.wire import b64

PKI = SCRATCH / "pki"
DEMOTION = "Demoting self ("
ADDRESSES = ["10.0.0.1", "10.0.0.2", "10.0.0.3"]
FAST_PAUSE_S, SLOW_PAUSE_S = 0.02, 0.25  # between two writes to one member
ROOT, APP = ("root", "secret"), ("app", "other secret")


def decode(text):
    return base64.b64decode(text).decode()


def key_range(prefix):
    return {"key": b64(prefix), "range_end": b64(prefix[:-1] + chr(ord(prefix[-1]) + 1))}


class Client:
    """Speaks JSON to one member, and logs in again when its token is refused."""

    def __init__(self, address, user=ROOT, timeout=120):
        context = ssl.create_default_context(cafile=PKI / "ca.pem")
        context.load_cert_chain(PKI / "client.pem", PKI / "client.key")
        self.connection = http.client.HTTPSConnection(address, 2379, timeout=timeout, context=context)
        self.user, self.headers = user, {}

    def post(self, path, request):
        try:
            self.connection.request("POST", f"/v3/{path}", json.dumps(request), self.headers)
            response = self.connection.getresponse()
            return response.status, response.read()
        except (OSError, http.client.HTTPException) as e:
            self.connection.close()
            raise Failure(f"{path} at {self.connection.host}: {e!r}") from e

    def log_in(self):
        self.headers = {}
        status, body = self.post("auth/authenticate", {"name": self.user[0], "password": self.user[1]})
        expect(f"the login at {self.connection.host}: {status} {body}", status == 200)
        self.headers = {"Authorization": json.loads(body)["token"]}

    def call(self, path, **request):
        if self.user and not self.headers:
            self.log_in()
        status, body = self.post(path, request)
        if status == 401 and self.user:
            self.log_in()
            status, body = self.post(path, request)
        expect(f"{path} at {self.connection.host}: {status} {body[:500]}", status == 200)
        return json.loads(body)

    def records(self, prefix):
        """Yields key, value and the other fields of each record, from pages."""
        request = key_range(prefix)
        while True:
            page = self.call("kv/range", limit=20000, **request)
            for record in page.get("kvs", []):
                key = decode(record.pop("key"))
                yield key, record.pop("value", ""), record
            if not page.get("more"):
                return
            request["key"] = b64(key + "\0")


class Writer(threading.Thread):
    """Writes new keys to one member. `acknowledged` has the key, the revision, and when the put began and ended."""

    def __init__(self, address):
        super().__init__(daemon=True)
        self.client, self.address = Client(address, APP, timeout=10), address
        self.acknowledged, self.pause_s = [], SLOW_PAUSE_S
        self.start()

    def run(self):
        for attempt in itertools.count(1):
            hold("the writer pauses", self.pause_s)
            key, began = f"app/load/{self.address}/{attempt}", time.monotonic()
            try:
                header = self.client.call("kv/put", key=b64(key), value=b64(key))["header"]
            except Failure:
                continue  # Its outcome is unknown, so the key may or may not exist.
            self.acknowledged.append((key, int(header["revision"]), began, time.monotonic()))


class Writers:
    """One writer for each member."""

    def __init__(self):
        self.writers = [Writer(address) for address in ADDRESSES]

    @contextlib.contextmanager
    def hurry(self):
        """The writers are fast in here, and make some writes at its beginning and its end."""
        for writer in self.writers:
            writer.pause_s = FAST_PAUSE_S
        self.advance()
        yield
        self.advance()
        for writer in self.writers:
            writer.pause_s = SLOW_PAUSE_S

    def advance(self):
        goals = [(writer, len(writer.acknowledged) + 20) for writer in self.writers]
        eventually("writes at every member", lambda: all(len(w.acknowledged) >= goal for w, goal in goals),
                   timeout_s=300, pause_s=0.1)

    def acknowledged(self):
        return [write for writer in self.writers for write in list(writer.acknowledged)]

    def pauses(self, since):
        """The longest time in which no member acknowledged a write, and the longest in which one member did not."""
        def longest(writes):
            times = [since, *sorted(ended for *_, ended in writes if ended > since)]
            return max(later - earlier for earlier, later in zip(times, times[1:], strict=False))
        return longest(self.acknowledged()), max(longest(list(writer.acknowledged)) for writer in self.writers)

    def verify(self):
        """Every member has each acknowledged write at its revision, and the revisions follow the order in time."""
        writes = self.acknowledged()
        for address in ADDRESSES:
            kept = {key: (decode(value), int(fields["mod_revision"]))
                    for key, value, fields in Client(address).records("app/load/")}
            lost = [(key, revision, kept.get(key)) for key, revision, *_ in writes if kept.get(key) != (key, revision)]
            expect(f"{address} lacks {len(lost)} acknowledged writes: {lost[:10]}", not lost)
        writes.sort(key=lambda write: write[1])
        latest_start = 0.0
        for key, _, began, ended in writes:
            expect(f"{key} has a higher revision than a write that began after it had ended", ended >= latest_start)
            latest_start = max(latest_start, began)
        return len(writes)


class LockHolder:
    """`etcdctl lock`, which is etcd's Go client with a password."""

    def __init__(self, name, ttl):
        self.name, self.output = f"app/{name}", SCRATCH / f"{name}.log"
        endpoints = ",".join(f"https://{address}:2379" for address in ADDRESSES)
        with open(self.output, "w") as output:
            self.process = subprocess.Popen(
                ["etcdctl", f"--endpoints={endpoints}", f"--cacert={PKI}/ca.pem", f"--cert={PKI}/client.pem",
                 f"--key={PKI}/client.key", f"--user={':'.join(APP)}", "--dial-timeout=60s", "lock", f"--ttl={ttl}",
                 self.name], stdin=subprocess.DEVNULL, stdout=output, stderr=output)
        eventually("the lock", lambda: self.name in self.output.read_text() and bool(self.holders()))
        self.held = self.holders()

    def holders(self):
        return list(Client(ADDRESSES[0]).records(f"{self.name}/"))

    def expect_held(self):
        """Waits for a renewal, since a lease that nobody renews outlasts the change too."""
        client, remaining = Client(ADDRESSES[0]), []

        def is_renewed():
            remaining.append(int(client.call("lease/timetolive", ID=self.held[0][2]["lease"]).get("TTL", 0)))
            return remaining[-1] < 0 or remaining[-1] > min(remaining)

        eventually("a renewal of the lock's lease", is_renewed, pause_s=0.2)
        expect(lambda: f"the lock is lost:\n{self.output.read_text()[-3000:]}",
               self.process.poll() is None and self.holders() == self.held)

    def end(self):
        self.process.kill()
        self.process.wait()


class Watchers:
    """`etcdctl watch` at each member, as the user of the members' certificate. A simple token would end with etcd."""

    def __init__(self):
        self.outputs = [SCRATCH / f"watch-{address}.log" for address in ADDRESSES]
        self.processes = []
        for address, path in zip(ADDRESSES, self.outputs, strict=True):
            with open(path, "w") as output:
                self.processes.append(subprocess.Popen(
                    ["etcdctl", f"--endpoints=https://{address}:2379", f"--cacert={PKI}/ca.pem", f"--cert={PKI}/member.pem",
                     f"--key={PKI}/member.key", "--dial-timeout=60s", "watch", "--rev=1", "app/watched"],
                    stdin=subprocess.DEVNULL, stdout=output, stderr=output))

    def expect_event(self, value):
        """etcdctl requires a leader, so a slow election may end it, as with etcd."""
        Client(ADDRESSES[0]).call("kv/put", key=b64("app/watched"), value=b64(value))
        for process, path in zip(self.processes, self.outputs, strict=True):
            eventually(f"an event in {path}", lambda p=process, f=path: value in f.read_text() or p.poll() is not None)
            text = path.read_text()
            expect(f"a watch has ended:\n{text[-1000:]}", value in text or "etcdserver: no leader" in text)

    def end(self):
        for process in self.processes:
            process.kill()
            process.wait()


class Patroni(Log):
    """A primary, which looks at its leader key every second. Without `use_proxies`, it ignores `retry_timeout` if another
    of its threads has just found no member to ask for the member list."""

    def __init__(self, retry_timeout):
        self.directory = SCRATCH / "patroni"
        shutil.copytree(PKI, self.directory)
        api, database = "127.0.0.1:8008", "127.0.0.1:5432"
        (self.directory / "patroni.yml").write_text(json.dumps({
            "scope": "db", "name": "a", "namespace": "/patroni/", "restapi": {"listen": api, "connect_address": api},
            "etcd3": {"hosts": [f"{address}:2379" for address in ADDRESSES], "protocol": "https", "cacert": "ca.pem",
                      "cert": "client.pem", "key": "client.key", "username": APP[0], "password": APP[1], "use_proxies": True},
            "bootstrap": {"dcs": {"ttl": 3 * retry_timeout, "loop_wait": 1, "retry_timeout": retry_timeout},
                          "initdb": ["no-sync", {"auth": "trust"}]},
            "postgresql": {"listen": database, "connect_address": database, "data_dir": f"{self.directory}/data",
                           "bin_dir": max(glob.glob("/usr/lib/postgresql/*/bin")), "pgpass": f"{self.directory}/pgpass",
                           "parameters": {"unix_socket_directories": str(self.directory)},
                           "authentication": {"superuser": {"username": "postgres"},
                                              "replication": {"username": "copier"}}}}))
        for path in (self.directory, *self.directory.iterdir()):
            shutil.chown(path, "postgres")
        self.log_path = self.directory / "log"
        with open(self.log_path, "w") as log:
            self.proc = subprocess.Popen(["patroni", "patroni.yml"], stdin=subprocess.DEVNULL, stdout=log, stderr=log,
                                         cwd=self.directory, user="postgres", extra_groups=[])
        self.url = f"http://{api}/primary"
        self.await_leading()

    def __repr__(self):
        return "Patroni"

    def await_leading(self):
        """Waits for two more cycles in which it has renewed its leader key."""
        self.wait_log("the leader with the lock", self.log_mark(), count=2, timeout_s=120)
        urllib.request.urlopen(self.url, timeout=30).close()

    def demotions(self):
        """For bench/migration.py."""
        return self.wait_log(DEMOTION, count=0).count(DEMOTION)

    def expect_no_demotion(self):
        self.flush_log()
        throughout(lambda: f"Patroni has not demoted:\n{self.log().partition(DEMOTION)[0][-5000:]}", lambda: DEMOTION not in self.log(), 0)

    def end(self):
        """A Patroni that had to be killed leaves its PostgreSQL running."""
        processes.end(self.proc)
        with contextlib.suppress(FileNotFoundError, ProcessLookupError):
            if words := (self.directory / "data/postmaster.pid").read_text().split():
                os.kill(int(words[0]), signal.SIGQUIT)
