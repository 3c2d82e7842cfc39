"""Hosts that systemd-nspawn boots, each in its own network namespace on the bridge of isolation.py."""

import functools
import os
import re
import signal
import subprocess
from concurrent.futures import ThreadPoolExecutor

from tests.hosts import base_system
from tests.hosts.workspace import DEBS, SCRATCH, run, shell
from tests.lib import Failure, expect, expect_in, processes, until
from tests.lib.checks import require_awaited

ENVIRONMENT = {"PATH": "/usr/local/sbin:/usr/local/bin:/usr/sbin:/usr/bin:/sbin:/bin", "HOME": "/root",
               "DEBIAN_FRONTEND": "noninteractive"}

# Most probes start programs on a host, so they are repeated slowly. One that fails counts as false.
eventually = functools.partial(until, timeout_s=120, pause_s=0.5, despite=(Failure, OSError))


def at_once(items, action):
    with ThreadPoolExecutor(len(items)) as pool:
        return list(pool.map(action, items))


def kill_before(host, program, pattern, command, condition="true"):
    """Kills the command when it runs the program with arguments that match, if the shell's condition holds."""
    host.sh(f"""mkdir -p /opt/{program}; cd /opt/{program}
        echo '#!/bin/sh
              case "$*" in {pattern}) if {condition}; then kill -KILL $PPID; exit; fi;; esac
              exec /usr/bin/{program} "$@"' >{program}
        chmod +x {program}; PATH=$PWD:$PATH {command} || [ $? = 137 ]""")


class Host:
    """Its files are an overlay in memory over the common root, and outlive its reboots."""

    def __init__(self, name, number, groups, root=None):
        self.name, self.address, self.groups = name, f"10.0.0.{number}", groups
        self.network, self.root = f"/run/netns/{name}", SCRATCH / name / "root"
        self.nspawn, self.systemd, self.boots, self.earlier_logs = None, None, 0, ""
        self.base, self.mac = root or base_system.root(), f"02:00:00:00:00:{number:02x}"
        self.create()

    def create(self, image=""):
        self.root.mkdir(parents=True)
        shell("""mkdir upper work; [ -z "$5" ] || cp -a "$5/." upper
                 mount -t overlay -o "lowerdir=$3,upperdir=upper,workdir=work" none root
                 if [ -z "$5" ]; then
                     mkdir -p root/etc; echo $1 >root/etc/hostname; systemd-id128 new >root/etc/machine-id
                     printf '127.0.0.1 localhost\\n127.0.1.1 %s\\n' $1 >root/etc/hosts; rm -f root/etc/resolv.conf
                 fi
                 ip netns add $1
                 # As systemd does outside a container; with the default of 10, bursts of log lines are dropped.
                 ip netns exec $1 sh -c 'echo 512 >/proc/sys/net/unix/max_dgram_qlen'
                 ip link add $1 up master lan type veth peer name eth0 address $4 netns $1
                 ip -n $1 address add $2/24 dev eth0; ip -n $1 link set eth0 up; ip -n $1 link set lo up""",
              self.name, self.address, self.base, self.mac, image, cwd=self.root.parent)

    def wipe(self, image=""):
        """Replaces the host with a new one of the same name and address, which is not booted yet. `image` is a copy of
        the upper directory of a host's overlay."""
        if self.is_up():
            self.power_off()
        self.earlier_logs = self.logs()
        shell('ip link delete $1; ip netns delete $1; umount -l "$2/root"; rm -rf "$2"',
              self.name, self.root.parent)
        self.create(image)

    def renumber(self, address):
        shell("ip -n $1 address del $2/24 dev eth0; ip -n $1 address add $3/24 dev eth0", self.name, self.address, address)
        self.address = address

    def is_up(self):
        return self.nspawn is not None and self.nspawn.poll() is None

    def spawn(self, *args):
        self.boots += 1
        enter = "".join(f"mkdir '{g}'; echo $$ >'{g}/cgroup.procs'; "
                        for g in (group / f"{self.name}-{self.boots}" for group in self.groups))
        with open(self.root.parent / "console", "a") as console:
            self.nspawn = subprocess.Popen(
                ["sh", "-ec", enter + 'exec "$@"', "sh", "systemd-nspawn", "-D", self.root, f"--machine={self.name}",
                 "--register=no", "--keep-unit", "--link-journal=no", "--resolv-conf=off",
                 "--system-call-filter=landlock_create_ruleset landlock_add_rule landlock_restrict_self",
                 f"--network-namespace-path={self.network}", *args],
                stdin=subprocess.DEVNULL, stdout=console, stderr=console, env=ENVIRONMENT)

    def console(self):
        path = self.root.parent / "console"
        return path.read_text(errors="replace") if path.exists() else ""

    def boot(self, target="multi-user.target"):
        self.spawn(f"--bind-ro={DEBS}:/debs", "--boot")
        self.wait(f"systemctl is-active {target}")

    def power_off(self):
        self.nspawn.terminate()  # nspawn turns it into an orderly shutdown
        self.nspawn.wait(180)

    def pull_plug(self):
        os.kill(self.init(), signal.SIGKILL)
        self.nspawn.wait(180)

    def init(self):
        """Only the child that has become systemd is certain to have left this machine's root."""
        if not (self.systemd and self.is_up() and self._is_init(self.systemd)):
            self.systemd = next(filter(self._is_init, processes.pids()), None)
        return expect(f"systemd runs on {self.name}", self.systemd)

    def _is_init(self, pid):
        process = processes.stat(pid)
        return process and (process["name"], process["parent"]) == ("systemd", self.nspawn.pid)

    def command(self, script):
        return ["nsenter", "-t", str(self.init()), "-a", "timeout", "300", "bash", "-lc", f"cd; set -e\n{script}"]

    def sh(self, script, status=0):
        return run(self.command(script), status, timeout=330, env=ENVIRONMENT)

    def wait(self, script):
        def succeeds():
            self.sh(script)
            return True

        eventually(f"{script} on {self.name}", succeeds)

    def show(self, field, unit="conclave"):
        return self.sh(f"systemctl show --value -p {field} {unit}").strip()

    def wait_for_status(self, text, unit="conclave"):
        eventually(f"the status of {self.name}", lambda: expect_in(text, self.show("StatusText", unit)))

    def offer(self, version):
        """Puts the packages where the runbook expects them."""
        self.sh(f"rm -f ./*.deb; cp /debs/{version}/*.deb .")

    def install(self, version="new"):
        self.sh(f"dpkg -i /debs/{version}/conclave_*.deb /debs/{version}/conclave-client_*.deb")

    def _flushed_journal(self, *flags):
        self.sh("journalctl --sync", status=None)
        return self._read_journal(*flags).splitlines()

    def _read_journal(self, *flags):
        return run(["journalctl", "-D", self.root / "var/log/journal", "-o", "short-precise", *flags], status=None)

    def journal(self, *flags):
        require_awaited("a journal")
        return self._read_journal(*flags)

    def expect_not_logged(self, pattern, *flags):
        expect(f"{pattern!r} in the journal of {self.name}", [line for line in self._flushed_journal(*flags) if re.search(pattern, line)], [])

    def exits(self, status=""):
        """The lines about exits of daemons so far, for Site.planned_exits."""
        return {line.strip() for line in self._flushed_journal() if f"ended with status {status}" in line}

    def logs(self):
        """For the end of a test or of the host."""
        return self.earlier_logs + self.console() + self._read_journal()

    def receive(self, source, path):
        run(["cp", "-r", source, f"{self.root}{path}"])


class Site:
    """The hosts of one scenario, at 10.0.0.1 and up, and what its steps share. `other_roots` is by the names of hosts."""

    def __init__(self, groups, names, root=None, **other_roots):
        self.hosts = [Host(name, i + 1, groups, other_roots.get(name, root)) for i, name in enumerate(names)]
        vars(self).update({host.name: host for host in self.hosts})
        self.load = None  # a clients.Load; it is checked after every step
        self.planned_exits = []  # log lines
