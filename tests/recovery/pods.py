"""The chart's pods as plain processes: the same variables, files and commands, with a folder for each mount."""

import base64
import contextlib
import json
import os
import re
import shutil
import signal
import subprocess
from pathlib import Path

from tests.lib import expect, until
from tests.lib.certificates import Certs
from tests.lib.harness import START_S, Cluster, Member, Target
from tests.lib.observation import Log
from tests.lib.processes import library_settings
from tests.lib.times import in_seconds

PREFIX = Path(os.environ["CONCLAVE_PREFIX"])
CONCLAVE = PREFIX / "bin/conclave"
SNAPSHOT = "restore/0f3a9c.db"  # Relative to each pod's folder, because all members must have the same setting.
OF_HOSTS = re.compile(r"systemctl|journal|sudo|timedatectl|\.service|as root|/etc/conclave|conclave (join|leave|remove)|`(mv|rm) ")


class Sidecar(Log):
    def __init__(self, pod, flags, variables):
        self.log_path = f"{pod.dir}/archive.log"
        with open(self.log_path, "wb") as log:
            self.proc = subprocess.Popen([CONCLAVE, "backup", "--serve", *flags], env=pod.variables("archive") | variables,
                                         cwd=pod.dir, stdin=subprocess.DEVNULL, stdout=log, stderr=log)

    def stop(self):
        expect("the sidecar has never exited", self.proc.poll() is None)
        self.proc.terminate()
        self.proc.wait(60)


class Pod(Member):
    def __init__(self, release, name):
        super().__init__(release, name)
        self.root, self.sidecar = Path(self.dir), None
        self.socket, self.snapshot = self.root / "admin.sock", self.root / SNAPSHOT
        for mount in "data", "restore", "tmp", "archive", "volume":
            (self.root / mount).mkdir()
        self.environment = self.variables("member")

    def variables(self, container):
        """Each container has its own root, so only the sidecar sees its settings."""
        return {"CONCLAVE_CONTAINER": container, "CONCLAVE_CONFIG_FILE": f"{self.cluster.dir}/conclave.yml",
                "CONCLAVE_NAME": self.name, "CONCLAVE_DATA_DIR": self.data_dir, "CONCLAVE_ADMIN_SOCKET": str(self.socket),
                "CONCLAVE_LISTEN_CLIENT_URLS": self.client_url, "CONCLAVE_ADVERTISE_CLIENT_URLS": self.client_url,
                "CONCLAVE_LISTEN_PEER_URLS": self.peer_url, "CONCLAVE_INITIAL_ADVERTISE_PEER_URLS": self.peer_url,
                "CONCLAVE_OFFSITE_STATUS": f"{self.dir}/archive/status.json",
                **({"CONCLAVE_BOOTSTRAP_SNAPSHOT": SNAPSHOT} if self.cluster.restores else {}),
                "CONCLAVE_ROOT": f"{self.dir}/{container}-root", "CONCLAVE_BINDIR": str(PREFIX / "bin"),
                "CONCLAVE_LIBEXECDIR": str(PREFIX / "libexec/conclave"), "TMPDIR": f"{self.dir}/tmp", "PATH": os.environ["PATH"],
                **library_settings()}

    def args(self):
        return [CONCLAVE]

    def exec(self, *words, container="member", status=0, stdin="", variables=None):
        """Returns both outputs, which must never advise what only a host can do."""
        done = subprocess.run([CONCLAVE, *words], env=self.variables(container) | (variables or {}), input=stdin, text=True,
                              cwd=self.dir, stdout=subprocess.PIPE, stderr=subprocess.STDOUT, timeout=200, check=False)
        self.exit_status = done.returncode
        expect(f"{words} exits with {status}, not {done.returncode}: {done.stdout}", status in (None, done.returncode))
        expect(f"the output of {words} fits a pod: {done.stdout}", not OF_HOSTS.search(done.stdout))
        return done.stdout

    def wait_output(self, wanted, *words, **how):
        seen = [""]

        def look():
            seen[0] = self.exec(*words, status=None, **how)
            return re.search(wanted, seen[0])
        until(lambda: f"{words} prints {wanted}: {seen[0]}", look, 120)
        return seen[0]

    def ctl(self, *words):
        done = subprocess.run([PREFIX / "bin/conclavectl", f"--endpoints=unix://{self.socket}", "--command-timeout=30s", "-w", "json",
                               *words], env={}, capture_output=True, text=True, timeout=60, check=False)
        return json.loads(done.stdout) if done.returncode == 0 else None

    def put(self, key):
        return until(f"{self} accepts a put", lambda: self.ctl("put", key, ""), START_S)["header"]["revision"]

    def keys(self):
        found = until(f"{self} serves a read", lambda: self.ctl("get", "", "--prefix"), START_S)
        return [base64.b64decode(kv["key"]).decode() for kv in found.get("kvs", [])]

    def wait_voters(self, count):
        def look():
            members = (self.ctl("member", "list") or {}).get("members", [])
            return [bool(m.get("clientURLs")) and not m.get("isLearner") for m in members] == [True] * count
        until(f"{self} has {count} voters", look, 120)

    def incarnation(self):
        return re.search("incarnation=(.*)", (self.root / "data/member/identity").read_text())[1]

    def run_sidecar(self, *flags, variables=None):
        self.remove_sidecar()
        (self.root / "archive-root/var/lib").mkdir(parents=True)
        (self.root / "archive-root/var/lib/conclave_volume").symlink_to(self.root / "volume")
        self.sidecar = Sidecar(self, flags, variables or {})

    def remove_sidecar(self):
        """Its emptyDirs go with it."""
        if self.sidecar is not None:
            self.sidecar.stop()
        self.sidecar = None
        shutil.rmtree(self.root / "archive")
        (self.root / "archive").mkdir()
        shutil.rmtree(self.root / "archive-root", ignore_errors=True)

    def lose_volume(self):
        self.destroy()
        self.proc = None
        for folder in self.data_dir, self.root / "volume":
            shutil.rmtree(folder)
            os.mkdir(folder)

    def restart_after_exit(self):
        """As the kubelet does."""
        expect("the member's exit status", self.proc.wait(60) in (0, -signal.SIGTERM))
        self.launch()


class Release(Cluster):
    def __init__(self, replicas, restores=False):
        super().__init__(Target.from_environment(), 0, tls=Certs())
        self.restores = restores
        self.members += [Pod(self, f"store-{i}") for i in range(replicas)]
        Path(self.dir, "password").write_text("secret of root", encoding="utf-8")
        self.configure(in_seconds(3600))

    def configure(self, bootstrap_until):
        files = {"cert-file": self.tls.path("server.pem"), "key-file": self.tls.path("server.key"),
                 "trusted-ca-file": self.tls.path("bundle.pem")}
        Path(self.dir, "conclave.yml").write_text(json.dumps({
            "auto-membership": True, "bootstrap-until": bootstrap_until, "root-password-file": f"{self.dir}/password",
            "initial-cluster": ",".join(f"{pod.name}={pod.peer_url}" for pod in self.members),
            "client-transport-security": files, "peer-transport-security": {**files, "client-cert-auth": True}}), encoding="utf-8")

    def install(self):
        for pod in self.members:
            pod.launch()
        for pod in self.members:
            pod.wait_voters(len(self.members))
        return self.members

    def __exit__(self, *details):
        for pod in self.members:
            if pod.sidecar is not None:
                with contextlib.suppress(ProcessLookupError):
                    pod.sidecar.proc.kill()
                pod.sidecar.proc.wait()
        with self.tls:
            return super().__exit__(*details)
