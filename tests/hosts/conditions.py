"""The conditions of the search in careless.py. Each harms one host, the victim, so that the others keep a quorum.

A condition is a generator: it causes the trouble, yields a description, and then removes the cause. It sets
`s.is_lasting` if the cluster cannot recover without a command, and `s.is_isolated` if the victim can get no response
from any member."""

import sysconfig

from tests.hosts.machines import at_once
from tests.hosts.workspace import run, shell

UNITS = ("conclave", "conclave-trust", "conclave-proxy")
FAKETIME = f"/usr/lib/{sysconfig.get_config_var('MULTIARCH')}/faketime/libfaketimeMT.so.1"
DISK = "srv/disk"  # a file system of its own on each member, which fstab binds to the host's mount point
DISK_SIZE = "size=16g"
CONDITIONS = {}


def condition(hosts=("n1", "n2", "n3"), can_accompany=False):
    """One that can accompany another neither boots the victim nor replaces its files."""
    def register(function):
        function.hosts, function.can_accompany = hosts, can_accompany
        CONDITIONS[function.__name__.replace("_", "-")] = function
        return function
    return register


def mount_point(host):
    return "/data" if host.name == "n3" else "/var/lib/conclave"


def restart_units(host):
    host.sh(f"systemctl daemon-reload; systemctl try-restart --no-block {' '.join(UNITS)}")


def firewall(host, table, incoming, outgoing):
    """Returns the command that removes the rules."""
    chains = "".join(f'chain {hook} {{ type filter hook {hook} priority 0; {device} "eth0" {rule}; }}; '
                     for hook, device, rule in (("input", "iifname", incoming), ("output", "oifname", outgoing)) if rule)
    nft = ["ip", "netns", "exec", host.name, "nft"]
    run([*nft, f"table inet {table} {{ {chains} }}"])
    return [*nft, f"delete table inet {table}"]


@condition(hosts=("n1", "n2", "n3", "app"))
def clock(s, rng, victim):
    """A container cannot have a clock of its own, so the units and the operator's shell get libfaketime."""
    offset = rng.choice(["+365d", "-365d", "+365d", "-365d", "+1h", "-1h"])
    variables = f"LD_PRELOAD=/usr/lib/faketime.so FAKETIME={offset} FAKETIME_DONT_FAKE_MONOTONIC=1"
    files = {f"etc/systemd/system/{unit}.service.d/clock.conf": f"[Service]\nEnvironment={variables}\n" for unit in UNITS}
    files["etc/profile.d/clock.sh"] = f"export {variables}\n"
    victim.receive(FAKETIME, "/usr/lib/faketime.so")
    for path, text in files.items():
        (victim.root / path).parent.mkdir(exist_ok=True)
        (victim.root / path).write_text(text)
    restart_units(victim)
    yield f"has a clock that is wrong by {offset}"
    for path in files:
        (victim.root / path).unlink(missing_ok=True)
    restart_units(victim)


@condition(can_accompany=True)
def port(s, rng, victim):
    number, verdict = rng.choice([2379, 2380, 2382]), rng.choice(["drop", "reject with tcp reset"])
    rule, is_mutual = f"tcp dport {number} {verdict}", rng.random() < 0.5
    undo = firewall(victim, "port", rule, is_mutual and rule)
    yield f"has the rule '{rule}' for incoming{' and outgoing' * is_mutual} packets"
    run(undo)


@condition(can_accompany=True)
def one_way(s, rng, victim):
    kind, rules = rng.choice([("accepts no connection", ("tcp dport 2379-2382 drop", None)),
                              ("can open no connection", (None, "tcp dport 2379-2382 drop")),
                              ("receives nothing", ("meta l4proto tcp drop", None))])
    undo = firewall(victim, "one_way", *rules)
    s.is_isolated = kind != "accepts no connection"
    yield kind
    run(undo)


@condition(hosts=("n1", "n2", "n3", "app"), can_accompany=True)
def cut(s, rng, victim):
    others = [host for host in s.joined if host is not victim]
    others = rng.choice([others, [host for host in others if host is not s.app], others[:1]])
    addresses = ",".join(host.address for host in others)
    undo = firewall(victim, "cut", f"ip saddr {{ {addresses} }} drop", f"ip daddr {{ {addresses} }} drop")
    s.is_isolated = len(others) > 1
    yield f"is cut off from {', '.join(host.name for host in others)}"
    run(undo)


@condition()
def full_disk(s, rng, victim):
    disk = victim.root / DISK
    shell("""mount -o remount,size=$(($(df -m --output=used . | tail -1) + 8))m "$PWD"
             ! cat /dev/zero >ballast""", cwd=disk)
    s.may_exit.add(victim)
    if is_restarted := rng.random() < 0.5:
        restart_units(victim)
    yield "has a full data disk" + ", and restarts" * is_restarted
    shell('mount -o "remount,$1" "$PWD"; rm -f ballast', DISK_SIZE, cwd=disk)


@condition()
def emptied_disk(s, rng, victim):
    s.switch_off(victim)
    shell("find . -mindepth 1 -delete; chown root: .; chmod 755 .", cwd=victim.root / DISK)
    s.switch_on(victim)
    s.is_lasting = True
    yield "boots with an empty data disk"


@condition()
def late_disk(s, rng, victim):
    fstab = victim.root / "etc/fstab"
    s.switch_off(victim)
    line = fstab.read_text()
    fstab.write_text("")
    s.switch_on(victim)
    yield "boots without its data disk"
    fstab.write_text(line)
    victim.sh(f"mount {mount_point(victim)}")


@condition()
def older_disk(s, rng, victim):
    part = rng.choice([DISK, "var/lib/conclave_trust"])
    s.switch_off(victim)
    shell('find . -mindepth 1 -delete; cp -a "$1/." .', s.first_images[victim] / part, cwd=victim.root / part)
    s.switch_on(victim)
    s.is_lasting |= victim in s.changed
    yield f"boots with the first copy of /{part}"


@condition(hosts=("n1", "n2", "n3", "app"))
def new_address(s, rng, victim):
    s.switch_off(victim)
    victim.renumber(f"10.0.0.{int(victim.address.split('.')[3]) + 10}")
    s.switch_on(victim)
    s.is_lasting = True
    yield f"boots at {victim.address}"


@condition(hosts=("n1", "n2", "n3", "app"))
def clone(s, rng, victim):
    """The clone becomes the victim, and the original has to go on as the others do."""
    s.switch_off(victim)
    s.restore(s.clone, s.save(victim, "clone"))
    if has_new_id := rng.random() < 0.5:
        (s.clone.root / "etc/machine-id").write_text(f"{rng.getrandbits(128):032x}\n")
    s.switch_on(victim)
    s.wait_until_whole()
    s.switch_on(s.clone)
    s.victim = s.clone
    s.intent = f"conclave join --name n4 {'--proxy' if victim is s.app else f'--address {s.clone.address}'}"
    yield f"is a clone of {victim.name}" + " with a new machine ID" * has_new_id
    has_joined = "n4" in s.voters(victim if victim is not s.app else s.n1)
    if has_joined:
        s.clone.sh("conclave leave --yes")
    s.clone.sh("conclave reset --yes --this-is-a-copy", status=None)  # No message advises this.
    s.switch_off(s.clone)
    s.bystanders()[0].sh("conclave remove n4 --yes", status=None)  # a learner, or a proxy host


@condition()
def down(s, rng, victim):
    is_orderly = rng.random() < 0.5
    s.switch_off(victim, is_orderly)
    yield "is shut down" if is_orderly else "has lost power"
    s.switch_on(victim)


@condition()
def stopped_unit(s, rng, victim):
    unit = rng.choice(UNITS)
    victim.sh(f"systemctl stop {unit}")
    yield f"has stopped {unit}"
    victim.sh(f"systemctl start --no-block {unit}")


@condition()
def reboot(s, rng, victim):
    """A host that has booted is a sign of life, even before its member is ready."""
    hosts = rng.choice([[victim], s.joined])
    at_once(hosts, lambda host: s.switch_off(host, is_orderly=False))
    at_once(hosts, s.switch_on)
    yield "has lost power and boots" + ", as all others" * (len(hosts) > 1)


@condition(hosts=("n1", "n2", "n3", "app"))
def removed_while_down(s, rng, victim):
    s.switch_off(victim)
    s.bystanders()[0].sh(f"conclave remove {victim.name} --yes")
    s.switch_on(victim)
    s.is_lasting = True
    yield "was removed while it was down, and boots"
