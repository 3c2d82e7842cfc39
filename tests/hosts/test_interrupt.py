"""Kills init, join, leave, restore and rescue at seeded points, and runs each again until it completes. The result must
be that of an undisturbed run. `--with stride=1` kills more often."""

import json
import random
from functools import partial
from pathlib import Path

from tests.hosts import base_system, machines
from tests.hosts.admin import TRUST, result
from tests.hosts.machines import Host, at_once, eventually
from tests.hosts.scenario import live, scenario
from tests.hosts.workspace import SCRATCH, run
from tests.lib import expect


class Site(machines.Site):
    def __init__(self, groups, seed, stride):
        super().__init__(groups, ["n1", "n2", "n3"], base_system.with_conclave())
        self.seed, self.stride, self.kills, self.tokens = seed, stride, 0, {}

    def survive(self, host, command, done_if=None):
        """Returns the result of the first run that is not killed. `done_if` is in the refusal of a command whose work
        was complete when it was killed."""
        rng, step = random.Random(f"{self.seed} {host.name} {command.split()[0]}"), 0
        while True:
            step += rng.randint(1, self.stride)
            expect(f"seed {self.seed}: `conclave {command}` makes no progress on {host.name}", step < 100000)
            *_, output, status = ["", *host.sh(
                f"KILL_AT={step} KILL_PARENT=$$ LD_PRELOAD=/root/kill_at.so conclave {command} -w json 2>log && "
                "echo 0 || echo $?").splitlines()]
            if status == "0" or (done_if and done_if in output):
                return json.loads(output)
            expect(lambda: f"seed {self.seed}, {host.name}: {command}: {host.sh('cat log')}", status == "137")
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
    library = SCRATCH / "kill_at.so"
    run(["cc", "-shared", "-fPIC", "-o", library, Path(__file__).with_name("kill_at.c")])
    at_once(s.hosts, Host.boot)
    for host in s.hosts:
        host.receive(library, "/root/")
    at_once(s.hosts, lambda host: host.sh("conclave leave --force --yes"))  # It also succeeds with nothing to leave.


def init_is_interrupted(s):
    expect("whether logins are on", s.survive(s.n1, "init")["auth"], True)
    s.n1.sh(f"conclavectl auth disable; conclavectl put seed {s.seed}; ls /var/lib/conclave-backup/*.db")
    return s.check([s.n1])


def concurrent_joins_are_interrupted(s):
    s.survive(s.n3, f"join --proxy {result(s.n1, 'token create --role proxy')['token']}")
    tokens = {host: result(s.n1, "token create")["token"] for host in (s.n2, s.n3)}
    at_once(list(tokens), lambda host: s.survive(host, f"join {tokens[host]}"))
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
    eventually("the proxy", lambda: s.n3.sh("conclavectl get --print-value-only seed").strip() == str(s.seed))
    s.survive(s.n3, "leave --yes")
    s.n3.sh(f"test ! -e {TRUST}/host.key; test ! -e /etc/conclave/conclave.yml")
    return s.check([s.n1, s.n2])


STEPS = [hosts_boot, init_is_interrupted, concurrent_joins_are_interrupted, leave_is_interrupted, rescue_is_interrupted,
         restore_and_return_are_interrupted]


@scenario(STEPS, seeds=[1], long_seeds=[2])
def test_interrupt(seed, stride=8):
    live(f"interrupt-{seed}", partial(Site, seed=seed, stride=stride), STEPS)
