"""Three members of etcd with TLS and authentication are adopted and returned under checked load: once undisturbed, with
Patroni and a lock, and then with the commands and their unit killed at seeded points.

`--with megabytes=N` gives more data, and `--with etcd=DIR` names a directory with the programs of another release."""

import random
from functools import partial

from tests.hosts import moves
from tests.hosts.etcd_users import ADDRESSES, Client, Watchers
from tests.hosts.machines import eventually
from tests.hosts.moves import ADOPT, IS_FINISHED, RETURN, UNIT_IS_IDLE, complete, etcd_has_data_and_clients, holds
from tests.hosts.scenario import live, scenario
from tests.lib import expect


class Site(moves.Site):
    def __init__(self, groups, seed, **settings):
        super().__init__(groups, **settings)
        self.seed = seed


def complete_despite_kills(command, seed, kills, host):
    """Kills the command and its unit before a seeded step, and then repeats the command or reboots the host."""
    rng, reach = random.Random(f"{seed} {host.name} {command}"), 8
    while not holds(host, IS_FINISHED[command]):
        reach += reach // 3
        expect(f"seed {seed}: `conclave {command}` makes no progress on {host.name}", reach < 100000)
        status = host.sh(f"""
            printf 'LD_PRELOAD=/root/kill_at.so\\nKILL_PARENT=1\\nKILL_AT={rng.randint(1, reach)}\\n' >/run/kill_at
            KILL_AT={rng.randint(1, reach)} KILL_PARENT=$$ LD_PRELOAD=/root/kill_at.so conclave {command} >>log 2>&1 &&
                echo 0 || echo $?""").split()[-1]
        expect(lambda: f"seed {seed}, {host.name}: {command}: {host.sh('tail -30 log')}", status in ("0", "137"))
        eventually(f"conclave-adopt on {host.name}", lambda: holds(host, UNIT_IS_IDLE), timeout_s=600, pause_s=0.2)
        if status == "137" or holds(host, "systemctl is-failed conclave-adopt"):
            kills.append(host.name)
            if rng.random() < 0.05:
                host.power_off()
                host.boot()
    host.sh("rm -f /run/kill_at")


def describe(pauses):
    return "no write for {:.2f} s, none at one member for {:.2f} s, {:.0f} s in all".format(*pauses)


def move_unnoticed(s, command):
    """The move must not wait for a unit that is bound to the old server, and never finishes its stop."""
    old = "etcd.service" if command == ADOPT else "conclave.service"
    s.n2.sh(f"systemd-run --collect --unit bound -p BindsTo={old} -p After={old} -p TimeoutStopSec=infinity "
            "-p 'ExecStop=/bin/sleep inf' sleep inf")
    s.change_state()
    pauses = s.move(partial(complete, command))
    s.n2.sh("grep 'to Wants= first: bound.service' out")
    expect("the bound unit is not stopping", s.n2.show("ActiveState", "bound") == "deactivating")
    s.n2.sh("systemctl kill --signal=KILL bound")
    s.n2.wait("systemctl show -p LoadState bound | grep not-found")
    s.lock.expect_held()
    s.patroni.await_leading()
    s.patroni.expect_no_demotion()
    return f"{s.verify()} writes; {describe(pauses)}"


def adoption_goes_unnoticed(s):
    watchers = Watchers()
    watchers.expect_event("before the adoption")
    status, _ = Client(ADDRESSES[0]).post("cluster/member/list", {})
    remark = move_unnoticed(s, ADOPT)
    expect("the member list without a login, for Patroni", Client(ADDRESSES[0]).post("cluster/member/list", {})[0], status)
    watchers.expect_event("after the adoption")
    watchers.end()
    for host in s.hosts:
        host.expect_not_logged("received (terminated )?signal", "-u", "etcd")
        expect(f"{host.name} converted during the pause", "the pause grows" not in host.sh("cat log"))
        host.expect_not_logged("the pause grows")
    return remark


def return_goes_unnoticed(s):
    s.n1.sh("systemd-run --unit dependent -p Requires=conclave.service -p After=conclave.service sleep inf")
    remark = move_unnoticed(s, RETURN)
    s.n1.sh("systemctl is-active dependent; systemctl stop dependent")
    for host in s.hosts:
        host.sh("! systemctl is-failed conclave")
    return remark


def patroni_and_the_lock_end(s):
    """A killed command can prolong the pause beyond any TTL."""
    s.lock.end()
    s.patroni.end()


def move_despite_kills(s, command):
    kills = []
    s.change_state()
    s.move(partial(complete_despite_kills, command, s.seed, kills))
    expect("nothing was killed", kills)
    return f"{s.verify()} writes; {len(kills)} kills"


def adoption_is_killed(s):
    return move_despite_kills(s, ADOPT)


def return_is_killed(s):
    return move_despite_kills(s, RETURN)


UNDISTURBED = [etcd_has_data_and_clients, adoption_goes_unnoticed, return_goes_unnoticed, patroni_and_the_lock_end]
STEPS = [*UNDISTURBED, adoption_is_killed, return_is_killed]


@scenario(UNDISTURBED, name="adoption")
def test_adoption():
    live("adoption", partial(moves.Site, megabytes=1), UNDISTURBED)


@scenario(STEPS, seeds=[1], long_seeds=[2])
def test_round_trip(seed, megabytes=10, etcd=""):
    live(f"round-trip-{seed}", partial(Site, seed=seed, megabytes=megabytes, etcd=etcd), STEPS)
