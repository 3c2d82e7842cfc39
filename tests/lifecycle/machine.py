"""A harness member as its operator sees it: settings that stay as they were last written, disks, and JSON requests."""

import base64
import glob
import hashlib
import http.client
import json
import os
import signal
import ssl
import subprocess

from tests.lib import Failure, until
from tests.lib.harness import Member
from tests.lib.wire import b64

PASSWORD = "secret"
TIMEOUT_S = 30
FAST = {"election-timeout": 300, "heartbeat-interval": 50, "bcrypt-cost": 4}


class Refused(Exception):
    """A request has failed, or its outcome is unknown."""


def listing(machines):
    return ",".join(f"{m.name}={m.peer_url}" for m in machines)


def copy_tree(source, target):
    subprocess.run(["cp", "-a", "--sparse=always", source, target], check=True)


class Machine(Member):
    def __init__(self, cluster, name, has_wal_dir=False, **settings):
        super().__init__(cluster, name)
        cluster.members.append(self)
        self.wal_dir = os.path.join(self.dir, "wal") if has_wal_dir else None
        self.settings = {"name": name, "initial-cluster": listing([self]), "initial-cluster-state": "new",
                         "initial-cluster-token": os.path.basename(cluster.dir), **FAST, **settings}
        self.token = None
        self.log_start = 0
        self.aside_count = 0
        self.context = None
        if cluster.tls:
            self.context = ssl.create_default_context(cafile=cluster.tls.path("bundle.pem"))
            self.context.load_cert_chain(cluster.tls.path("client.pem"), cluster.tls.path("client.key"))

    # ---- the process ----

    def args(self):
        settings = {"data-dir": self.data_dir, "wal-dir": self.wal_dir,
                    "listen-client-urls": self.client_url, "advertise-client-urls": self.client_url,
                    "listen-peer-urls": self.peer_url, "initial-advertise-peer-urls": self.peer_url, **self.settings}
        return [self.cluster.target.program, *(f"--{k}={v}" for k, v in settings.items() if v is not None),
                *self.cluster.flags]

    def launch(self):
        self.log_start, self.token = self.log_mark(), None
        self.environment.setdefault("RUNTIME_DIRECTORY", self.cluster.dir)
        super().launch()

    def runs(self):
        return self.proc is not None and self.proc.poll() is None

    def halt(self, is_crash=False):
        if self.runs() and not is_crash:
            self.terminate()
            self.proc.wait(TIMEOUT_S)
        self.destroy()

    def said(self):
        """The log since the last start."""
        return self.log(self.log_start)

    def last_words(self):
        lines = self.said().splitlines()
        return next((line for line in reversed(lines) if " E | " in line or " W | conclave" in line), lines[-1])

    # ---- the disks ----

    def disks(self):
        return {"data": self.data_dir, "wal": self.wal_dir} if self.wal_dir else {"data": self.data_dir}

    def save_disks(self, target):
        """As a snapshot of a virtual machine does: all files are of one moment."""
        os.makedirs(target)
        paused = [st["pid"] for st in self.processes()]
        for pid in paused:
            os.kill(pid, signal.SIGSTOP)
        try:
            until(f"the processes of {self} stop", lambda: all(map(is_stopped, paused)), pause_s=0.001)
            for name, path in self.disks().items():
                copy_tree(path, os.path.join(target, name))
        finally:
            self.resume(paused)

    def move_aside(self, names=("data", "wal")):
        self.aside_count += 1
        for name, path in self.disks().items():
            if name in names and os.path.exists(path):
                os.rename(path, f"{path}.{self.aside_count}")

    def load_disks(self, source, names=("data", "wal")):
        self.move_aside(names)
        for name, path in self.disks().items():
            if name in names:
                copy_tree(os.path.join(source, name), path)

    def wal_digests(self):
        digests = {}
        for path in glob.glob(os.path.join(self.wal_dir or f"{self.data_dir}/member/wal", "*.wal")):
            with open(path, "rb") as f:
                digests[path] = hashlib.file_digest(f, "sha1").hexdigest()
        return digests

    # ---- requests ----

    def request(self, path, body, token=None, timeout_s=2):
        if self.context:
            connection = http.client.HTTPSConnection(self.address, timeout=timeout_s, context=self.context)
        else:
            connection = http.client.HTTPConnection(self.address, timeout=timeout_s)
        try:
            connection.request("POST", f"/v3/{path}", json.dumps(body), {"Authorization": token} if token else {})
            response = connection.getresponse()
            text = response.read()
        except (OSError, http.client.HTTPException) as e:
            raise Refused(f"{self.name}: {path}: {e}") from None
        finally:
            connection.close()
        if response.status != 200:
            raise Refused(f"{self.name}: {path}: {text.decode(errors='replace').strip()}")
        return json.loads(text)

    def call(self, path, login_at=None, **body):
        """A learner does not authenticate clients, so `login_at` names a voter."""
        if getattr(self.cluster, "has_auth", False) and self.token is None:
            self.token = (login_at or self).request("auth/authenticate", {"name": "root", "password": PASSWORD})["token"]
        try:
            return self.request(path, body, self.token)
        except Refused:
            self.token = None
            raise

    def versions(self, **more):
        """The version of every key."""
        response = self.call("kv/range", key=b64("\0"), range_end=b64("\0"), keys_only=True, **more)
        return {base64.b64decode(kv["key"]).decode(): int(kv["version"]) for kv in response.get("kvs", [])}

    def members(self):
        """The members by peer URL."""
        return {m["peerURLs"][0]: m for m in self.call("cluster/member/list", linearizable=True)["members"]}

    def tool(self, program, *args):
        env = {k: v for k, v in os.environ.items() if not k.startswith(("ETCD", "CONCLAVE_"))}
        return subprocess.run([os.path.join(os.path.dirname(self.cluster.target.program), program), *args], env=env,
                              cwd=self.dir, stdin=subprocess.DEVNULL, stdout=subprocess.PIPE, stderr=subprocess.STDOUT,
                              text=True, timeout=2 * TIMEOUT_S, check=False)

    def ctl(self, *args):
        flags = [f"--endpoints={self.client_url}"]
        if tls := self.cluster.tls:
            flags += [f"--cacert={tls.path('bundle.pem')}", f"--cert={tls.path('client.pem')}",
                      f"--key={tls.path('client.key')}"]
        if getattr(self.cluster, "has_auth", False):
            flags.append(f"--user=root:{PASSWORD}")
        return self.tool("conclavectl", *flags, *args)


def is_stopped(pid):
    """Every thread has left its system call, or the process is gone."""
    for path in glob.glob(f"/proc/{pid}/task/*/stat"):
        try:
            with open(path, "rb") as f:
                if f.read().rpartition(b") ")[2][:1] not in b"TZX":
                    return False
        except OSError:
            pass
    return True


def succeed(result):
    if result.returncode != 0:
        raise Failure(f"{' '.join(result.args)}: status {result.returncode}: {result.stdout.strip()}")
    return result.stdout
