"""Kills init, join, leave, restore and rescue at seeded points, and runs each again until it completes. The result must
be that of an undisturbed run. INTERRUPT_SEEDS=1,2,3 takes other seeds, and INTERRUPT_STRIDE=1 kills more often."""

import json
import os
import random
from functools import partial
from pathlib import Path

from tests.hosts import machines
from tests.hosts.machines import Host, at_once, wait_for
from tests.hosts.packages import run
from tests.lib import expect

SEEDS = [int(seed) for seed in os.environ.get("INTERRUPT_SEEDS", "1").split(",")]
STRIDE = int(os.environ.get("INTERRUPT_STRIDE", "8"))
TRUST = "/var/lib/conclave_trust"


class Site(machines.Site):
    def __init__(self, groups):
        super().__init__(groups, ["n1", "n2", "n3"])
        self.seed, self.kills, self.tokens = 0, 0, {}

    def survive(self, host, command, done_if=None):
        """Returns the result of the first run that is not killed. `done_if` is in the refusal of a command whose work
        was complete when it was killed."""
        rng, step = random.Random(f"{self.seed} {host.name} {command.split()[0]}"), 0
        while True:
            step += rng.randint(1, STRIDE)
            *_, result, status = ["", *host.sh(
                f"KILL_AT={step} KILL_PARENT=$$ LD_PRELOAD=/root/kill_at.so conclave {command} -w json 2>log && "
                "echo 0 || echo $?").splitlines()]
            if status == "0" or (done_if and done_if in result):
                return json.loads(result)
            expect(f"seed {self.seed}, {host.name}: {command}: {host.sh('cat log')}", status == "137")
            self.kills += 1

    def check(self, members, proxies=()):
        names = sorted(member.name for member in members)
        listed = json.loads(self.n1.sh("conclavectl --admin member list -w json"))["members"]
        expect(str(listed), sorted(m.get("name", "") for m in listed if not m.get("isLearner")) == names)
        expect(str(listed), len(listed) == len(names))
        for host in [*members, *proxies]:
            expect("the key is lost", host.sh("conclavectl get --print-value-only seed").strip() == str(self.seed))
            host.sh(f"""grep -x 'initial-cluster-state: existing' /etc/conclave/conclave.yml
                        grep force-new /etc/conclave/conclave.yml && exit 1
                        test ! -e {TRUST}.new; systemctl is-active conclave-trust""")
        for member in members:
            member.sh(f"test -e {TRUST}/authority/registry.json; systemctl is-active conclave-backup.timer")
        kills, self.kills = self.kills, 0
        expect("nothing was killed", kills > 0)
        return f"{kills} kills"


def hosts_boot(s):
    library = machines.SCRATCH / "kill_at.so"
    run(["cc", "-shared", "-fPIC", "-o", library, Path(__file__).with_name("kill_at.c")])
    at_once(s.hosts, Host.boot)
    at_once(s.hosts, Host.install)
    for host in s.hosts:
        host.receive(library, "/root/")


def take_seed(seed, s):
    s.seed = seed
    at_once(s.hosts, lambda host: host.sh("conclave leave --force --yes; rm -rf /var/lib/conclave-backup/*"))


def init_is_interrupted(s):
    s.tokens = s.survive(s.n1, "init")
    s.n1.sh(f"conclavectl put seed {s.seed}; ls /var/lib/conclave-backup/*.db")
    return s.check([s.n1])


def concurrent_joins_are_interrupted(s):
    s.survive(s.n3, f"join --proxy {s.tokens['proxy_token']}")
    at_once([s.n2, s.n3], lambda host: s.survive(host, f"join {s.tokens['member_token']}"))
    return s.check(s.hosts)


def leave_is_interrupted(s):
    s.survive(s.n3, "leave --yes --keep-proxy")
    s.n3.sh(f"test ! -e {TRUST}/authority/registry.json; ls -d /var/lib/conclave/set-aside-*/member")
    return s.check([s.n1, s.n2], [s.n3])


def rescue_is_interrupted(s):
    s.n2.sh("systemctl stop conclave")
    s.survive(s.n1, "rescue --yes --expel n2", done_if="has a quorum")
    s.n3.wait("conclavectl get seed")
    # Until its trustd gives way, n2 responds as a former member, which stops a restore.
    s.n2.wait_for_status("removed from the cluster", "conclave-trust")
    s.n2.sh(f"test ! -e {TRUST}/authority/registry.json")
    return s.check([s.n1], [s.n3])


def restore_and_return_are_interrupted(s):
    s.n1.sh("conclavectl snapshot save backup.db; conclavectl put seed later")
    s.tokens = s.survive(s.n1, "restore backup.db --yes")
    s.survive(s.n2, f"join --yes {s.tokens['member_token']}")
    wait_for("the proxy", lambda: s.n3.sh("conclavectl get --print-value-only seed").strip() == str(s.seed))
    s.survive(s.n3, "leave --yes")
    s.n3.sh(f"test ! -e {TRUST}/host.key; test ! -e /etc/conclave/conclave.yml")
    return s.check([s.n1, s.n2])


def steps_of(seed):
    first = partial(take_seed, seed)
    first.__name__ = f"seed_{seed}"
    return [first, init_is_interrupted, concurrent_joins_are_interrupted, leave_is_interrupted, rescue_is_interrupted,
            restore_and_return_are_interrupted]


STEPS = [hosts_boot, *(step for seed in SEEDS for step in steps_of(seed))]
