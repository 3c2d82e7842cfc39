"""Members, and proxies of each mode in front of them, on the harness of tests/lib."""

import contextlib
import dataclasses
import http.client
import os
import shlex

from tests.lib import Failure, crashes, until
from tests.lib.certificates import EXTENSIONS, Certs
from tests.lib.harness import DAEMONS, Cluster, Member
from tests.lib.wire import NAMESPACE, PUT, RANGE, TXN, Endpoint, Http2, http_call
from tests.lib.wire.protobuf import msg

PROXY_MODES = ("proxy", "readonly", "grpc-proxy", "namespace")
ALL_DAEMONS = (*DAEMONS, "proxyd")
# The settings that `conclave grpc-proxy` has a flag for. It takes the others from the environment.
GRPC_PROXY_FLAGS = ("max-concurrent-streams", "grpc-keepalive-min-time", "grpc-keepalive-interval",
                    "grpc-keepalive-timeout")
VALGRIND = ["valgrind", "--quiet", "--leak-check=full", "--show-leak-kinds=definite", "--errors-for-leak-kinds=definite",
            f"--error-markers={crashes.VALGRIND_MARKER},", "--fair-sched=yes", "--vgdb=no"]


class Node(Member):
    """A member or a proxy. `settings` apply from its next start."""

    def __init__(self, cluster, name, mode, settings, timeout_s):
        super().__init__(cluster, name)
        self.mode, self.settings, self.timeout_s = mode, dict(settings), timeout_s
        self.upstream = []  # a proxy's members
        cluster.members.append(self)

    @property
    def endpoint(self):
        return Endpoint(self.mode, self.address, self.cluster.tls.dir if self.cluster.tls else "", self.timeout_s)

    def args(self):
        flags = [f"--{name}={value}" for name, value in self.settings.items()]
        if self.mode == "member":
            return super().args() + flags
        if self.mode in ("proxy", "readonly"):
            self.own_way = ["--proxy", "on" if self.mode == "proxy" else "readonly",
                            "--initial-cluster", ",".join(f"{m.name}={m.peer_url}" for m in self.upstream)]
            return super().args() + flags
        words = [self.cluster.target.program, "grpc-proxy", "start", f"--listen-addr={self.address}",
                 f"--data-dir={self.data_dir}", "--endpoints=" + ",".join(m.client_url for m in self.upstream)]
        words += [f"--{name}={value}" for name, value in self.settings.items() if name in GRPC_PROXY_FLAGS]
        if self.mode == "namespace":
            words.append(f"--namespace={NAMESPACE}")
        if tls := self.cluster.tls:
            files = {"cert": "client.pem", "key": "client.key", "cacert": "bundle.pem", "cert-file": "server.pem",
                     "key-file": "server.key", "trusted-ca-file": "bundle.pem"}
            words += [f"--{flag}={tls.path(name)}" for flag, name in files.items()]
        return words

    def launch(self):
        if self.mode in ("grpc-proxy", "namespace"):
            self.environment.update({"CONCLAVE_" + name.upper().replace("-", "_"): str(value)
                                     for name, value in self.settings.items() if name not in GRPC_PROXY_FLAGS})
        super().launch()

    def processes(self):
        """Under valgrind, only the command line names a daemon."""
        found = super().processes()
        for process in found:
            if process["name"].startswith("memcheck"):
                with contextlib.suppress(OSError), open(f"/proc/{process['pid']}/cmdline", encoding="utf-8") as f:
                    names = map(os.path.basename, f.read().split("\0"))
                    process["name"] = next((name for name in names if name in ALL_DAEMONS), process["name"])
        return found

    def examine(self):
        """Only the metrics: a debugger for each of so many processes would take minutes."""
        with contextlib.suppress(OSError, http.client.HTTPException), open(f"{self.dir}/metrics", "wb") as f:
            path = "/metrics" if self.mode in ("member", "proxy", "readonly") else "/proxy/metrics"
            f.write(http_call(dataclasses.replace(self.endpoint, timeout_s=3), "GET", path)[2])

    def daemons(self):
        return {p["name"]: p["pid"] for p in self.processes()
                if p["name"] in ALL_DAEMONS and self.proc and p["parent"] == self.proc.pid}

    def serves(self, log_in=lambda connection: {}):
        """Whether a linearizable read succeeds on a new connection."""
        if self.proc.poll() is not None:
            raise Failure(f"{self.name} exited with status {self.proc.returncode}")
        try:
            with Http2(self.endpoint) as c:
                return c.call(RANGE, msg((1, "health")), {"grpc-timeout": "10S", **log_in(c)}).code == 0
        except OSError:
            return False

    def wait_serving(self, log_in=lambda connection: {}):
        until(f"{self.name} serves", lambda: self.serves(log_in), 2 * self.timeout_s, 0.05)


class Deployment(contextlib.ExitStack):
    """Leaving it fails if a daemon has crashed, and keeps the logs after any failure."""

    def __init__(self, target, size, modes, settings, tls=False, timeout_s=60):
        super().__init__()
        self.certs = self.enter_context(Certs()) if tls else None
        if tls:
            hosts = "".join(f",IP:10.77.0.{number}" for number in (*range(1, size + 1), 254))  # of network.py
            self.certs.sign("server", "ca", "member", EXTENSIONS + hosts)
            # No common name: it would be taken for a user, and grpc-proxy refuses one.
            self.certs.sign("client", "ca", "/O=clients")
        self.cluster, self.front = (
            self.enter_context(Cluster(target, 0, self.certs.flags if tls else [], self.certs)) for _ in range(2))
        self.cluster.strict = self.front.strict = True
        self.members = [Node(self.cluster, f"n{i + 1}", "member", settings, timeout_s) for i in range(size)]
        self.proxies = [Node(self.front, mode, mode, settings, timeout_s) for mode in modes]
        self.nodes = self.members + self.proxies
        for node in self.nodes:
            node.environment["RUNTIME_DIRECTORY"] = node.dir
        for proxy in self.proxies:
            proxy.upstream = self.members

    def use_valgrind(self):
        """The supervisors start wrapper scripts instead of the daemons."""
        installed = os.path.join(os.path.dirname(self.cluster.target.program), "../libexec/conclave")
        wrappers = os.path.join(self.cluster.dir, "libexec")
        os.mkdir(wrappers)
        for name in os.listdir(installed):
            program, wrapper = os.path.abspath(f"{installed}/{name}"), f"{wrappers}/{name}"
            if name in ALL_DAEMONS:
                with open(wrapper, "w", encoding="utf-8") as f:
                    f.write(f'#!/bin/sh\nexec {shlex.join([*VALGRIND, program])} "$@"\n')
                os.chmod(wrapper, 0o755)
            else:
                os.symlink(program, wrapper)
        for node in self.nodes:
            node.environment["CONCLAVE_LIBEXECDIR"] = wrappers

    def start(self):
        for nodes in (self.members, self.proxies):
            for node in nodes:
                node.launch()
            for node in nodes:
                node.wait_serving()
        return self

    def stop(self):
        """In order, so that the leak checks run."""
        for node in self.proxies + self.members:
            node.stop(node.timeout_s)

    def write(self, path, request):
        """For the set-up, which may meet an election. The request must be idempotent."""
        member = self.members[0]

        def attempt():
            with Http2(member.endpoint) as c:
                return c.call(path, request).code == 0
        until(f"{path} succeeds", attempt, member.timeout_s)

    def put(self, name, value):
        self.write(PUT, msg((1, NAMESPACE + name), (2, value)))

    def fill(self, prefix, count, size):
        step = min(100, 1000000 // size)
        for first in range(0, count, step):
            self.write(TXN, msg((2, [msg((2, msg((1, f"{NAMESPACE}{prefix}{i:05}"), (2, os.urandom(size)))))
                                     for i in range(first, min(count, first + step))])))
