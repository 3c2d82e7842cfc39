"""Clients that write new keys and read them back over JSON. Those of a host's proxy never repeat a request. Those of
the members go to the next one when a request fails."""

import contextlib
import ctypes
import http.client
import json
import random
import select
import threading
import time

from tests.hosts.admin import PATIENT
from tests.hosts.machines import eventually
from tests.lib import expect
from tests.lib.wire import b64

PREFIX = "/shop/load/"
# The average pause between two writes through one proxy, of which a shorter outage can go unnoticed, and of a direct client.
PROXY_PAUSE_S, DIRECT_PAUSE_S = 0.05, 0.2
SHORTEST_PAUSE_S = 0.02


class Client(threading.Thread):
    def __init__(self, number, host, addresses, login, pause_s=DIRECT_PAUSE_S):
        super().__init__(daemon=True)
        self.number, self.host, self.login, self.headers = number, host, login, {}
        self.connections = [http.client.HTTPConnection(address, 2379, timeout=60) for address in addresses]
        self.stopping, self.waking = threading.Event(), threading.Event()
        self.pause_s, self.goal = pause_s, 0  # It hurries until it has written `goal` keys.
        self.written, self.failures, self.stale = [], [], []
        self.requests = self.repeated = 0

    def post(self, path, request, headers):
        # As Go, curl and urllib3 do, it does not send on a connection that the server has closed while it was idle.
        if self.connections[0].sock and select.select([self.connections[0].sock], [], [], 0)[0]:
            self.connections[0].close()
        self.connections[0].request("POST", f"/v3/{path}", json.dumps(request), headers)
        response = self.connections[0].getresponse()
        return response.status, response.read()

    def post_as_user(self, path, request):
        """Logs in again when the token is refused, as etcd's clients do."""
        if self.headers or not self.login:
            status, body = self.post(path, request, self.headers)
            if status != 401 or not self.login:
                return status, body
        status, body = self.post("auth/authenticate", self.login, {})
        if status != 200:
            return status, body
        self.headers = {"Authorization": json.loads(body)["token"]}
        return self.post(path, request, self.headers)

    def call(self, method, key):
        self.requests += 1
        errors, began = [], time.strftime("%X")
        for _ in range(len(self.connections)):
            connection = self.connections[0]
            try:
                status, body = self.post_as_user(f"kv/{method}", {"key": b64(key)})
                if status == 200:
                    self.repeated += bool(errors)
                    return json.loads(body)
                errors.append(f"{connection.host}: {status} {body}")
            except (OSError, http.client.HTTPException) as e:
                errors.append(f"{connection.host}: {e!r}")
            connection.close()
            self.connections.append(self.connections.pop(0))
        self.failures.append(f"{began} to {time.strftime('%X')} on {self.host.name}, {method} {key}: {errors}")
        return None

    def run(self):
        with open(self.host.network) as network:
            expect("cannot enter the host's network", ctypes.CDLL(None).setns(network.fileno(), 0) == 0)
        while not self.stopping.is_set():
            key = f"{PREFIX}{self.number}/{self.requests}"
            if self.call("put", key):
                answer = self.call("range", key)
                if answer and not answer.get("kvs"):
                    self.stale.append(key)
                self.written.append(key)
            self.waking.wait(SHORTEST_PAUSE_S if len(self.written) < self.goal else self.pause_s * random.uniform(0.5, 1.5))
            self.waking.clear()

    def stop(self):
        self.stopping.set()
        self.waking.set()
        self.join()


class Load:
    """Four clients of `members`, if there are any, and five of the proxies of `host` and `others`."""

    def __init__(self, host, members, others=(), user=None, password=None):
        self.host, self.flags = host, f"--user {user}:{password}" if user else ""
        ring, proxies = [member.address for member in members] * 3, ([host, *others] * 5)[:5]
        login = user and {"name": user, "password": password}
        self.clients = [Client(i, host, ring[i:i + 3], login) for i in range(4) if members]
        for proxy in proxies:
            self.clients.append(Client(len(self.clients), proxy, ["127.0.0.1"], login, PROXY_PAUSE_S * proxies.count(proxy)))
        self.excused = set()
        for client in self.clients:
            client.start()
        self.check()

    def running(self):
        return [client for client in self.clients if not client.stopping.is_set()]

    def advance(self):
        clients = self.running()
        for client in clients:
            client.goal = len(client.written) + 6
            client.waking.set()
        eventually("writes of every client", lambda: all(len(client.written) >= client.goal for client in clients), pause_s=0.05)

    def take_failures(self):
        self.advance()
        return [c.failures.pop(0) for c in self.clients for _ in range(len(c.failures))]

    def check(self):
        failures = self.take_failures()
        expect(f"{len(failures)} requests failed:\n" + "\n".join(failures[:20]), not failures)

    def leave(self, host):
        """Ends the clients on a host that is about to go down."""
        for client in self.running():
            if client.host is host:
                client.stop()

    @contextlib.contextmanager
    def without(self, host):
        paused = [client for client in self.running() if client.host is host]
        self.leave(host)
        yield
        for client in paused:
            self.clients.append(Client(len(self.clients), host, ["127.0.0.1"], client.login, client.pause_s))
            self.clients[-1].start()

    def acknowledged(self):
        return {key for client in self.clients for key in list(client.written)}

    @contextlib.contextmanager
    def outage(self, lasting=None):
        """Requests may fail in here. All acknowledged writes have to last, or only the keys in `lasting`."""
        self.check()
        yield
        self.advance()
        self.take_failures()
        if lasting is not None:
            self.excused |= self.acknowledged() - lasting

    def verify(self):
        """Returns the keys that it has found."""
        due = self.acknowledged() - self.excused
        get = f"conclavectl {PATIENT} {self.flags} get --prefix --keys-only --command-timeout 60s {PREFIX}"
        kept = set(self.host.sh(get).split())
        lost = due - (kept - {key for client in self.clients for key in client.stale})
        expect(f"{len(lost)} acknowledged writes were not read: {sorted(lost)[:20]}", not lost)
        return due

    def finish(self):
        self.check()
        for client in self.clients:
            client.stop()
        self.verify()
        return (f"{sum(c.requests for c in self.clients)} requests, "
                f"{sum(c.repeated for c in self.clients)} of the direct ones needed another member")
