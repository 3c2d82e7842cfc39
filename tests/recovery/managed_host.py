"""A host with managed certificates and all its real daemons, in a network namespace and below a CONCLAVE_ROOT."""

import contextlib
import json
import os
import signal
import subprocess
from dataclasses import dataclass
from pathlib import Path

from tests.lib import expect, until
from tests.lib.processes import library_settings

PREFIX = Path(os.environ["CONCLAVE_PREFIX"])
SYSTEMCTL = """#!/bin/bash
R=$CONCLAVE_ROOT; cd "$R"
trust=$R/var/lib/conclave_trust; socket=--admin-socket=$R/run/conclave/admin.sock; config=--config-file=$R/etc/conclave/conclave.yml
runs() { [ -e $unit.pid ] && grep -qs '^State:.[^Z]' /proc/$(<$unit.pid)/status; }
stop() { ! runs || kill $(<$unit.pid); while runs; do sleep 0.02; done; rm -f $unit.pid; }
start() {
    runs && return
    export STATE_DIRECTORY=$R/var/lib/${unit/-/_} RUNTIME_DIRECTORY=$R/run/${unit/-/_}
    mkdir -p -m 700 $STATE_DIRECTORY $RUNTIME_DIRECTORY
    setsid "${command[@]}" >>$unit.log 2>&1 & echo $! >$unit.pid
}
for unit in "${@%.service}"; do
    case $unit in
    conclave) command=($CONCLAVE_BINDIR/conclave $config);;
    conclave-proxy) command=($CONCLAVE_BINDIR/conclave $config --local-proxy);;
    conclave-trust) command=($CONCLAVE_LIBEXECDIR/conclave-trustd --dir $trust $socket);;
    conclave-archive) command=($CONCLAVE_LIBEXECDIR/conclave-archive run --period 200ms $socket
                               --settings $trust/authority/offsite.json --state $R/var/lib/conclave_archive);;
    *) continue;;
    esac
    case $* in
    start*|enable*--now*) start;;
    stop*|disable*--now*) stop;;
    restart*) stop; start;;
    kill*) kill -USR1 $(<$unit.pid);;
    clean*) rm -rf var/lib/${unit/-/_};;
    show*ActiveState*) runs && echo active || echo inactive;;
    esac
done
"""


@dataclass(frozen=True)
class Ca:
    """What matters of a registry. The sets have key IDs."""

    domain: str
    signers: frozenset
    retired: frozenset
    hosts: frozenset
    clients: frozenset
    revoked: frozenset

    @classmethod
    def of(cls, text):
        registry = json.loads(text)

        def ids(table, predicate=bool):
            return frozenset(key for key, record in registry[table].items() if predicate(record))
        return cls(registry["settings"]["domain"]["value"], ids("authorities"), ids("authorities", lambda r: r.get("retired")),
                   ids("hosts"), ids("hosts", lambda r: r["role"] == "client" and "owner" not in r),
                   ids("hosts", lambda r: r.get("removed")))

    def includes(self, other):
        return all(getattr(self, name) >= getattr(other, name) for name in ("signers", "retired", "hosts", "revoked"))


class ManagedHost:
    """Hosts that share a `place`, which is a result of Network.add_host, run one at a time."""

    def __init__(self, root, place, env):
        self.root, (self.namespace, self.address) = root, place
        (root / "bin").mkdir(parents=True)
        (root / "bin/systemctl").write_text(SYSTEMCTL)
        (root / "bin/systemctl").chmod(0o755)
        self.env = {"CONCLAVE_ROOT": str(root), "PATH": f"{root}/bin:{os.environ['PATH']}",
                    "CONCLAVE_BINDIR": str(PREFIX / "bin"), "CONCLAVE_LIBEXECDIR": str(PREFIX / "libexec/conclave"), **env,
                    **library_settings()}

    def execute(self, *words, status=0):
        """Returns both outputs, as a terminal shows them. `exit_status` has the status."""
        done = subprocess.run(["nsenter", f"--net=/run/netns/{self.namespace}", *map(str, words)], cwd=self.root, env=self.env,
                              stdin=subprocess.DEVNULL, stdout=subprocess.PIPE, stderr=subprocess.STDOUT, text=True, timeout=120,
                              check=False)
        self.exit_status = done.returncode
        expect(f"{words} exits with {status}, not {done.returncode}: {done.stdout}", status in (None, done.returncode))
        return done.stdout

    def conclave(self, *words, status=0):
        return self.execute(PREFIX / "bin/conclave", *words, status=status)

    def ctl(self, *words):
        return json.loads(self.execute(PREFIX / "bin/conclavectl", "--command-timeout=30s", "-w", "json", *words))

    def ca(self):
        return Ca.of((self.root / "var/lib/conclave_trust/authority/registry.json").read_text())

    def status(self):
        return json.loads((self.root / "var/lib/conclave_archive/status.json").read_text())

    def boot(self):
        self.execute("systemctl", "start", "conclave-trust", "conclave", "conclave-proxy", "conclave-archive")

    def power_off(self):
        def is_off():
            pids = subprocess.check_output(["ip", "netns", "pids", self.namespace]).split()
            for pid in pids:
                with contextlib.suppress(ProcessLookupError):
                    os.kill(int(pid), signal.SIGKILL)
            return not pids
        until(f"{self.root.name} is off", is_off)
        for path in self.root.glob("*.pid"):
            path.unlink()
