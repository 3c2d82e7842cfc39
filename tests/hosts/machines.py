"""Hosts that systemd-nspawn boots, each in its own network namespace on one bridge. The caller runs in fresh
namespaces itself, so no packet leaves, and mounts and processes end with it."""

import contextlib
import os
import signal
import subprocess
import sys
import time
import uuid
from concurrent.futures import ThreadPoolExecutor
from pathlib import Path

from tests.hosts import packages
from tests.hosts.packages import DEBS, run, shell
from tests.lib import Failure, expect_in

SCRATCH = Path("/run/hosts")
ENVIRONMENT = {"PATH": "/usr/sbin:/usr/bin:/sbin:/bin", "HOME": "/root", "DEBIAN_FRONTEND": "noninteractive"}


def wait_for(what, probe, seconds=120):
    """Repeats `probe` while it fails or returns False."""
    deadline, last = time.monotonic() + seconds, ""
    while time.monotonic() < deadline:
        try:
            if probe() is not False:
                return
        except (Failure, OSError) as e:
            last = e
        time.sleep(0.2)
    raise Failure(f"waited in vain for {what}: {last}")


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


@contextlib.contextmanager
def control_groups():
    """Yields a new group below ours in each hierarchy that systemd uses. Hosts in one group would take each other's
    processes for those of their own units."""
    base, made = Path("/sys/fs/cgroup"), []
    mounts = {"name=systemd": base / "systemd", "": base / "unified" if (base / "unified").exists() else base}
    try:
        for line in Path("/proc/self/cgroup").read_text().splitlines():
            _, kind, path = line.split(":", 2)
            if kind in mounts and (mounts[kind] / "cgroup.procs").exists():
                group = mounts[kind] / path.lstrip("/") / f"conclave-hosts-{uuid.uuid4().hex[:8]}"
                group.mkdir()
                made.append(group)
        yield made
    finally:
        for group in made:
            run(["find", group, "-depth", "-type", "d", "-delete"], status=None)


def why_no_control_groups():
    try:
        with control_groups():
            return None
    except OSError as e:
        return f"cannot create a control group in {Path(e.filename).parent}: {e.strerror}"


def isolate(*args, **options):
    """Runs a Python program in namespaces of its own, and appends "--groups" with the control groups for its hosts."""
    with control_groups() as groups:
        # The shell is process 1 and reaps orphans.
        return subprocess.call(["unshare", "--net", "--pid", "--mount-proc", "--kill-child", "sh", "-c", '"$@"; exit',
                                "sh", sys.executable, "-B", *args, "--groups", *groups], **options)


def make_network():
    shell("""mount -t tmpfs -o mode=755 none /run; mkdir "$1"
             ip link set lo up
             ip link add lan address 02:00:00:00:00:fe up type bridge
             ip address add 10.0.0.254/24 dev lan""", SCRATCH)
    if disk := os.environ.get("CONCLAVE_HOSTS_DISK"):  # an empty directory, for large data and real fsyncs
        run(["mount", "--bind", disk, SCRATCH])


class Host:
    """Its files are an overlay in memory over the common root, and outlive its reboots."""

    def __init__(self, name, number, groups, root=None):
        self.name, self.address, self.groups = name, f"10.0.0.{number}", groups
        self.network, self.root = f"/run/netns/{name}", SCRATCH / name / "root"
        self.nspawn, self.boots, self.earlier_logs = None, 0, ""
        self.base, self.mac = root or packages.root(), f"02:00:00:00:00:{number:02x}"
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
        # The timers of apt would compete with the test for its lock.
        self.spawn(f"--bind-ro={DEBS}:/debs", "--boot", "systemd.mask=apt-daily.timer",
                   "systemd.mask=apt-daily-upgrade.timer", "systemd.mask=console-getty.service")
        self.wait(f"systemctl is-active {target}")

    def power_off(self):
        self.nspawn.terminate()  # nspawn turns it into an orderly shutdown
        self.nspawn.wait(180)

    def pull_plug(self):
        os.kill(int(self.init()), signal.SIGKILL)
        self.nspawn.wait(180)

    def init(self):
        """Only the child that has become systemd is certain to have left this machine's root."""
        return run(["pgrep", "-x", "-P", str(self.nspawn.pid), "systemd"]).strip()

    def command(self, script):
        return ["nsenter", "-t", self.init(), "-a", "timeout", "300", "bash", "-lc", f"cd; set -e\n{script}"]

    def sh(self, script, status=0):
        return run(self.command(script), status, timeout=330, env=ENVIRONMENT)

    def wait(self, script):
        wait_for(f"{script} on {self.name}", lambda: self.sh(script))

    def show(self, field, unit="conclave"):
        return self.sh(f"systemctl show --value -p {field} {unit}").strip()

    def wait_for_status(self, text, unit="conclave"):
        wait_for(f"the status of {self.name}", lambda: expect_in(text, self.show("StatusText", unit)))

    def offer(self, version):
        """Puts the packages where the runbook expects them."""
        self.sh(f"rm -f ./*.deb; cp /debs/{version}/*.deb .")

    def install(self, version="new"):
        self.sh(f"dpkg -i /debs/{version}/conclave_*.deb /debs/{version}/conclave-client_*.deb")

    def journal(self):
        return run(["journalctl", "-D", self.root / "var/log/journal", "-o", "short-precise"], status=None)

    def logs(self):
        return self.earlier_logs + self.console() + self.journal()

    def receive(self, source, path):
        run(["cp", "-r", source, f"{self.root}{path}"])


class Site:
    """The hosts of one scenario, at 10.0.0.1 and up, and what its steps share."""

    def __init__(self, groups, names):
        self.hosts = [Host(name, i + 1, groups) for i, name in enumerate(names)]
        vars(self).update({host.name: host for host in self.hosts})
        self.load = None  # a clients.Load; it is checked after every step
        self.planned_exits = []  # log lines
