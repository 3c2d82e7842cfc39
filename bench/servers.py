"""Servers that are compared: started with etcd's flags and fresh directories, and what they cost."""

from __future__ import annotations

import ctypes
import json
import os
import re
import shutil
import signal
import socket
import ssl
import subprocess
import time
import urllib.request
from typing import Any, cast

HERE = os.path.dirname(os.path.abspath(__file__))
TICKS = os.sysconf("SC_CLK_TCK")
HEALTH_S = 60


class Server:
    """One kind of server: a name, a binary with etcd's flags."""

    def __init__(self, name: str, path: str) -> None:
        self.name = name
        self.path = path

    def version(self) -> str:
        out = subprocess.run([self.path, "--version"], capture_output=True, text=True, timeout=20)
        first = (out.stdout or out.stderr).strip().splitlines()
        return first[0] if first else "?"


def free_ports(count: int) -> list[int]:
    """Ports that were free a moment ago."""
    sockets = []
    for _ in range(count):
        s = socket.socket()
        s.bind(("127.0.0.1", 0))
        sockets.append(s)
    ports = [s.getsockname()[1] for s in sockets]
    for s in sockets:
        s.close()
    return ports


class Certificates:
    """An authority and a certificate of 127.0.0.1, for servers and their peers."""

    CONFIG = """
[req]
distinguished_name = name
prompt = no
x509_extensions = authority
[name]
CN = conclave-bench
[authority]
basicConstraints = critical, CA:TRUE
keyUsage = critical, keyCertSign, cRLSign
subjectKeyIdentifier = hash
[member]
basicConstraints = CA:FALSE
keyUsage = critical, digitalSignature
extendedKeyUsage = serverAuth, clientAuth
subjectAltName = IP:127.0.0.1, DNS:localhost
"""

    def __init__(self, directory: str) -> None:
        os.makedirs(directory, exist_ok=True)
        self.ca, self.cert, self.key = (os.path.join(directory, n) for n in ("ca.pem", "cert.pem", "key.pem"))
        config, ca_key, request = (os.path.join(directory, n) for n in ("openssl.cnf", "ca.key", "cert.csr"))
        with open(config, "w") as f:
            f.write(self.CONFIG)
        new = ["req", "-config", config, "-newkey", "ec", "-pkeyopt", "ec_paramgen_curve:P-256", "-nodes"]
        for command in (new + ["-x509", "-days", "7", "-keyout", ca_key, "-out", self.ca],
                        new + ["-subj", "/CN=member", "-keyout", self.key, "-out", request],
                        ["x509", "-req", "-in", request, "-CA", self.ca, "-CAkey", ca_key, "-CAcreateserial",
                         "-days", "7", "-extfile", config, "-extensions", "member", "-out", self.cert]):
            out = subprocess.run(["openssl"] + command, capture_output=True, text=True)
            if out.returncode != 0:
                raise RuntimeError(f"openssl {' '.join(command)}: {out.stderr.strip()}")

    def flags(self) -> list[str]:
        return ["--cert-file", self.cert, "--key-file", self.key, "--peer-cert-file", self.cert,
                "--peer-key-file", self.key, "--peer-trusted-ca-file", self.ca]


class Cluster:
    """Running members of one server; certificates: with TLS for clients and peers."""

    def __init__(self, server: Server, members: int, directory: str, extra: list[str],
                 certificates: Certificates | None = None, split_http: bool = False) -> None:
        self.certificates = certificates
        self.split_http = split_http
        self.scheme = "https" if certificates else "http"
        self.server = server
        self.members = members
        self.directory = directory
        self.extra = extra
        self.processes: list[subprocess.Popen[bytes]] = []
        self.endpoints: list[str] = []
        self.peers: list[str] = []
        self.http_endpoints: list[str] = []  # where /health is

    def start(self, ports: list[int] | None = None) -> None:
        """A directory that was used before needs the same ports, three for each member."""
        ports = ports or free_ports(3 * self.members)
        clients, peers, http = (ports[i * self.members:(i + 1) * self.members] for i in range(3))
        initial = ",".join(f"m{i}={self.scheme}://127.0.0.1:{p}" for i, p in enumerate(peers))
        os.makedirs(self.directory, exist_ok=True)
        for i in range(self.members):
            client, peer = f"{self.scheme}://127.0.0.1:{clients[i]}", f"{self.scheme}://127.0.0.1:{peers[i]}"
            command = [
                self.server.path, "--name", f"m{i}", "--data-dir", f"{self.directory}/m{i}",
                "--listen-client-urls", client, "--advertise-client-urls", client,
                "--listen-peer-urls", peer, "--initial-advertise-peer-urls", peer,
                "--initial-cluster", initial, "--initial-cluster-state", "new",
                "--quota-backend-bytes", str(8 << 30),
            ] + (self.certificates.flags() if self.certificates else []) + self.extra
            if self.split_http:
                command += ["--listen-client-http-urls", f"{self.scheme}://127.0.0.1:{http[i]}"]
            self.processes.append(self.launch(i, command))
            self.endpoints.append(f"127.0.0.1:{clients[i]}")
            self.peers.append(f"127.0.0.1:{peers[i]}")
            self.http_endpoints.append(f"127.0.0.1:{http[i] if self.split_http else clients[i]}")
        self.wait_healthy()

    def launch(self, i: int, command: list[str]) -> subprocess.Popen[bytes]:
        with open(f"{self.directory}/m{i}.log", "ab") as log:
            return subprocess.Popen(command, stdout=log, stderr=log, start_new_session=True)

    def command_of(self, i: int) -> list[str]:
        return cast(list[str], self.processes[i].args)

    def call(self, i: int, method: str, request: dict[str, Any], timeout: float = 3600) -> Any:
        """Calls a method of member i's JSON gateway."""
        context = ssl.create_default_context(cafile=self.certificates.ca) if self.certificates else None
        post = urllib.request.Request(f"{self.scheme}://{self.http_endpoints[i]}/v3/{method}", json.dumps(request).encode(),
                                      {"Grpc-Timeout": f"{round(timeout * 1000)}m"})
        with urllib.request.urlopen(post, None, timeout, context=context) as answer:
            return json.load(answer)

    def wal_syncs(self, i: int) -> dict[str, float]:
        """The histogram of the log's syncs: "sum", "count", and a count for each bound in seconds."""
        line = r'^etcd_disk_wal_fsync_duration_seconds_(?:bucket\{le=")?([^" ]+)\S* (\S+)'
        with urllib.request.urlopen(f"http://{self.http_endpoints[i]}/metrics", timeout=60) as answer:
            return {name: float(value) for name, value in re.findall(line, answer.read().decode(), re.M)}

    def leader(self) -> int:
        states = [self.call(i, "maintenance/status", {}) for i in range(self.members)]
        return [state["header"]["member_id"] for state in states].index(states[0]["leader"])

    def wait_healthy(self, timeout_s: float = HEALTH_S) -> None:
        end = time.monotonic() + timeout_s
        context = ssl.create_default_context(cafile=self.certificates.ca) if self.certificates else None
        for endpoint in self.http_endpoints:
            while True:
                for i, p in enumerate(self.processes):
                    if p.poll() is not None:
                        raise RuntimeError(f"{self.server.name} m{i} ended with status {p.returncode}: "
                                           + self.log_tail(i))
                try:
                    with urllib.request.urlopen(f"{self.scheme}://{endpoint}/health", timeout=2, context=context) as r:
                        if b"true" in r.read():
                            break
                except OSError:
                    pass
                if time.monotonic() > end:
                    raise RuntimeError(f"{self.server.name} is not healthy after {timeout_s} s: "
                                       + self.log_tail(0))
                time.sleep(0.05)

    def log_tail(self, i: int) -> str:
        with open(f"{self.directory}/m{i}.log", "rb") as f:
            return f.read()[-2000:].decode(errors="replace")

    def stop(self, keep: bool = False) -> None:
        for p in self.processes:
            if p.poll() is None:
                p.send_signal(signal.SIGTERM)
        for p in self.processes:
            try:
                p.wait(20)
            except subprocess.TimeoutExpired:
                signal_all(tree([p.pid]), signal.SIGKILL)
                p.wait()
        if not keep:
            shutil.rmtree(self.directory, ignore_errors=True)

    def pids(self, member: int | None = None) -> list[int]:
        return tree([p.pid for i, p in enumerate(self.processes) if member in (None, i)])

    def cpu_s(self) -> float:
        """User and system time so far, of living processes and of children already waited for."""
        total = 0
        for pid in self.pids():
            try:
                fields = stat_fields(pid)
            except OSError:
                continue
            total += sum(int(x) for x in fields[11:15])
        return total / TICKS

    def memory(self) -> dict[str, float]:
        sums = {"Pss": 0, "Pss_Anon": 0, "Rss": 0}
        for pid in self.pids():
            for name, kb in numbers(f"/proc/{pid}/smaps_rollup"):
                if name in sums:
                    sums[name] += kb
        return {"pss_mb": sums["Pss"] / 1024, "anon_mb": sums["Pss_Anon"] / 1024, "rss_mb": sums["Rss"] / 1024}


def signal_all(pids: list[int], signum: int) -> None:
    for pid in pids:
        try:
            os.kill(pid, signum)
        except ProcessLookupError:
            pass  # A daemon dies with its supervisor.


def cpu_ns(pids: list[int]) -> int:
    """The processor time of living processes. /proc/PID/stat is too coarse for short runs."""
    clock = ctypes.c_int()
    find_clock = ctypes.CDLL(None).clock_getcpuclockid
    return sum(time.clock_gettime_ns(clock.value) for pid in pids if find_clock(pid, ctypes.byref(clock)) == 0)


def numbers(path: str) -> list[tuple[str, int]]:
    """Of a file of lines like "Name:  123 kB"; none if its process has ended."""
    try:
        with open(path) as f:
            return [(name, int(value)) for name, value in re.findall(r"^(\w+):\s+(\d+)", f.read(), re.M)]
    except OSError:
        return []


def stat_fields(pid: int | str) -> list[str]:
    """Of /proc/PID/stat, from the state on: the name may hold blanks."""
    with open(f"/proc/{pid}/stat") as f:
        return f.read().rsplit(")", 1)[1].split()


def tree(roots: list[int]) -> list[int]:
    children: dict[int, list[int]] = {}
    for name in os.listdir("/proc"):
        if not name.isdigit():
            continue
        try:
            children.setdefault(int(stat_fields(name)[1]), []).append(int(name))
        except OSError:
            continue
    found, todo = [], list(roots)
    while todo:
        pid = todo.pop()
        found.append(pid)
        todo += children.get(pid, [])
    return found


def disk_mb(directory: str) -> float:
    total = 0
    for base, _, files in os.walk(directory):
        for name in files:
            try:
                total += os.stat(os.path.join(base, name)).st_blocks * 512
            except OSError:
                pass
    return total / 1e6


def find_program(name: str) -> str | None:
    """One of the programs that `make` builds."""
    for path in (os.path.join(os.getcwd(), "bench", name),
                 os.path.join(HERE, name),
                 os.path.join(HERE, "../build/run/bench", name)):
        if os.access(path, os.X_OK):
            return os.path.abspath(path)
    return None


def find_conclave(prefix: str | None) -> str | None:
    candidates = [os.path.join(prefix, "bin/conclave")] if prefix else []
    if not prefix:
        candidates = [p for p in [shutil.which("conclave"), "/usr/local/bin/conclave"] if p]
    for path in candidates:
        if os.access(path, os.X_OK):
            return path
    return None
