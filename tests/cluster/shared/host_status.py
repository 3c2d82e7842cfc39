"""Hosts whose fixed paths are below CONCLAVE_ROOT, for the commands of `conclave`."""

import os
import subprocess
from pathlib import Path

from tests.cluster.shared.backups import PATIENT, must
from tests.lib import expect
from tests.lib.harness import Cluster, Member
from tests.lib.ports import free_port


class Host(Member):
    """A host with a `cluster:` block, as `conclave setup` writes it. It runs a member, or else a local proxy."""

    def __init__(self, cluster, name, number, is_proxy=False):
        super().__init__(cluster, name)
        cluster.members.append(self)
        self.ip, self.is_proxy = f"127.0.0.{number}", is_proxy
        self.address = f"{self.ip}:{cluster.client_port}"
        self.client_url, self.peer_url = f"http://{self.address}", f"https://{self.ip}:{cluster.peer_port}"
        self.file, self.socket = Path(self.dir, "etc/conclave/conclave.yml"), self.dir + "/run/conclave/admin.sock"
        self.record, self.backups = Path(self.dir, "record"), Path(self.dir, "var/lib/conclave-backup")
        self.file.parent.mkdir(parents=True)
        os.makedirs(os.path.dirname(self.socket))
        self.environment["RUNTIME_DIRECTORY"] = os.path.dirname(self.socket)

    def configure(self, members, spares=(), more="", cluster_name="test"):
        def listed(hosts):
            return "{" + ", ".join(f"{h.name}: {h.ip}" for h in hosts) + "}"

        block = f"  role: proxy\n  proxy: {self.client_url}\n" if self.is_proxy else "  proxy: off\n"
        block += f"  spares: {listed(spares)}\n" if spares else ""
        self.file.write_text(
            f"name: {self.name}\ndata-dir: {self.data_dir}\nbackup-record: {self.record}\nbcrypt-cost: 4\n"
            f"strict-reconfig-check: false\n{more}cluster:\n  name: {cluster_name}\n  members: {listed(members)}\n{block}"
            f"  client-port: {self.cluster.client_port}\n  peer-port: {self.cluster.peer_port}\n", encoding="utf-8")

    def configure_as_etcd(self, initial_cluster):
        """Without a block, as after an adoption."""
        self.file.write_text(
            f"name: {self.name}\ndata-dir: {self.data_dir}\nbcrypt-cost: 4\npeer-auto-tls: true\ninitial-cluster: {initial_cluster}\n"
            f"listen-client-urls: {self.client_url}\nadvertise-client-urls: {self.client_url}\n"
            f"listen-peer-urls: {self.peer_url}\ninitial-advertise-peer-urls: {self.peer_url}\n", encoding="utf-8")

    def args(self):
        return [self.cluster.target.program, f"--config-file={self.file}",
                *(["--local-proxy", "--data-dir", self.data_dir] if self.is_proxy else [])]

    def command(self, *words, suffix=""):
        return ["env", f"CONCLAVE_ROOT={self.dir}", self.cluster.target.program + suffix, *words]

    def admin(self, *words):
        return self.command("--admin", *PATIENT, *words, suffix="ctl")

    def healthy(self):
        return subprocess.run(self.admin("get", "k") if not self.is_proxy else ["curl", "-fsm5", self.client_url + "/health"],
                              capture_output=True, check=False).returncode == 0

    def back_up(self):
        """As conclave-backup.service does."""
        must(0, "saved and verified", *self.command("snapshot", "backup", str(self.backups), "--min-free-mib=1", *PATIENT,
                                                    f"--admin-socket={self.socket}", f"--record={self.record}", suffix="ctl"))


def site(target, count):
    cluster = Cluster(target, 0)
    cluster.client_port, cluster.peer_port = free_port(), free_port()
    hosts = [Host(cluster, f"n{i + 1}", 41 + i) for i in range(count)]
    for host in hosts:
        host.configure(hosts)
    return cluster


def idle_systemctl(host):
    """Returns the prefix of a command whose systemctl only records its calls."""
    systemctl = Path(host.dir, "systemctl")
    systemctl.write_text(f'#!/bin/sh\necho "$1" >>{host.dir}/calls; echo active\n', encoding="utf-8")
    systemctl.chmod(0o755)
    return ["env", f"PATH={host.dir}:{os.environ['PATH']}", f"CONCLAVE_ROOT={host.dir}"]


def refusal(host, says, *words, environment=()):
    """Returns the error output of a command that has changed no unit."""
    p = subprocess.run([*idle_systemctl(host), *environment, host.cluster.target.program, *words], stdin=subprocess.DEVNULL,
                       capture_output=True, text=True, timeout=120, check=False)
    calls = Path(host.dir, "calls")
    expect(str(p.stderr),
           (p.returncode, says in p.stderr, set(calls.read_text(encoding="utf-8").split()) if calls.exists() else None),
           (1, True, {"show"}))
    return p.stderr
