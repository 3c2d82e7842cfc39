"""Nine clients on the application host, each writing new keys and reading them back over JSON. Five use the host's
proxy and never repeat a request. Four use the members, and go to the next one when a request fails."""

import base64
import contextlib
import ctypes
import http.client
import json
import threading
import time

from machines import expect, wait_for


class Client(threading.Thread):
    def __init__(self, number, host, addresses):
        super().__init__(daemon=True)
        self.number, self.host = number, host
        self.connections = [http.client.HTTPConnection(address, 2379, timeout=60) for address in addresses]
        self.stopping = threading.Event()
        self.written, self.failures, self.stale = [], [], []
        self.requests = self.repeated = 0

    def call(self, method, key):
        self.requests += 1
        errors, began = [], time.strftime("%X")
        for _ in range(len(self.connections)):
            connection = self.connections[0]
            try:
                connection.request("POST", f"/v3/kv/{method}", b'{"key":"%s"}' % base64.b64encode(key.encode()))
                answer = connection.getresponse()
                body = answer.read()
                if answer.status == 200:
                    self.repeated += bool(errors)
                    return json.loads(body)
                errors.append(f"{connection.host}: {answer.status} {body}")
            except (OSError, http.client.HTTPException) as e:
                errors.append(f"{connection.host}: {e!r}")
            connection.close()
            self.connections.append(self.connections.pop(0))
        self.failures.append(f"{began} to {time.strftime('%X')}, {method} {key}: {errors}")
        return None

    def run(self):
        with open(self.host.network) as network:
            expect(ctypes.CDLL(None).setns(network.fileno(), 0) == 0, "cannot enter the host's network")
        while not self.stopping.wait(0.04):
            key = f"load/{self.number}/{self.requests}"
            if self.call("put", key):
                answer = self.call("range", key)
                if answer and not answer.get("kvs"):
                    self.stale.append(key)
                self.written.append(key)


class Load:
    def __init__(self, host, members):
        self.host = host
        ring = [member.address for member in members] * 2
        self.clients = [Client(i, host, ring[i:i + 3] if i < 4 else ["127.0.0.1"]) for i in range(9)]
        for client in self.clients:
            client.start()
        self.check()

    def advance(self):
        goals = [(client, len(client.written) + 6) for client in self.clients]
        wait_for("writes of every client", lambda: all(len(client.written) >= goal for client, goal in goals))

    def take_failures(self):
        self.advance()
        return [c.failures.pop(0) for c in self.clients for _ in range(len(c.failures))]

    def check(self):
        failures = self.take_failures()
        expect(not failures, f"{len(failures)} requests failed:\n" + "\n".join(failures[:20]))

    @contextlib.contextmanager
    def outage(self):
        """Requests may fail in here, but acknowledged writes still have to last."""
        self.check()
        yield
        self.advance()
        self.take_failures()

    def finish(self):
        self.check()
        for client in self.clients:
            client.stopping.set()
            client.join()
        kept = set(self.host.sh("conclavectl get --prefix --keys-only --command-timeout 60s load/").split())
        lost = [key for c in self.clients for key in c.written if key not in kept or key in c.stale]
        expect(not lost, f"acknowledged writes were not read: {lost[:20]}")
        return (f"{sum(c.requests for c in self.clients)} requests, "
                f"{sum(c.repeated for c in self.clients)} of the direct ones needed another member")
