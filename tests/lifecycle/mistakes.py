"""The steps of the careless operator.

A step begins and ends with a working cluster. What it leaves behind makes the later ones harder: stale settings, a
forgotten force-new-cluster, strays, disk images and backups. A step that does not fit the cluster returns False.
"""

import os
import re

from tests.lib import Failure
from tests.lifecycle.estate import FORCE
from tests.lifecycle.machine import Refused, listing, succeed

STEPS = {}
MEMBERS_MAX = 4
FORCE_THIS = r"so it can be part of no quorum"
POSITION = r"here: term (\d+), entry (\d+)"


def step(weight):
    def register(function):
        STEPS[function.__name__.replace("_", "-")] = function, weight
        return function
    return register


def pick_spare(e):
    spares = [host for host in e.members if e.is_spare(host)]
    return e.rng.choice(spares) if spares else None


def pick_disks(e, host):
    return e.rng.choice([("data", "wal"), ("data", "wal"), ("data",), ("wal",)]) if host.wal_dir else ("data",)


def coin(e, share=0.5):
    return e.rng.random() < share


def grow(e):
    """Back to three voters, on new hosts or on those of strays."""
    while len(e.voters()) < 3:
        learners = [host for host in e.members if host.is_learner]
        if learners:
            e.promote(learners[0])
        else:
            add(e, as_learner=False)


@step(2)
def add(e, as_learner=None):
    if len(e.members) >= MEMBERS_MAX:
        return False
    as_learner = coin(e) if as_learner is None else as_learner
    host = e.rng.choice(e.strays) if e.strays and coin(e, 0.6) else e.new_host()
    has_old_data = host in e.strays and coin(e, 0.4) and not host.is_forced
    e.say(f"add {host}{' as a learner' * as_learner}{' with its old data' * has_old_data}")
    if has_old_data:
        host.halt()
        e.announce(host, as_learner=True)
        host.launch()
        e.keep_writing()
        e.join(host)
        if not as_learner:
            e.promote(host)
    else:
        e.add(host, as_learner)
    return True


@step(2)
def remove(e):
    host = pick_spare(e)
    if host is None:
        return False
    is_down, all_reboot = coin(e, 0.6), coin(e)
    e.say(f"remove {host}{' while it is down' * is_down}{', and reboot all' * (is_down and all_reboot)}")
    if is_down:
        host.halt(coin(e))
    e.remove(host)
    host.removed_from = e.incarnation, e.voters()
    e.write()
    if is_down and all_reboot:
        for other in e.members:
            other.halt()
    for other in [host] * is_down + e.members * (is_down and all_reboot):
        other.launch()
    e.expect_exit(host, "it was removed")
    return True


@step(2)
def wipe(e):
    host = pick_spare(e)
    if host is None:
        return False
    disks = pick_disks(e, host)
    e.say(f"wipe {'+'.join(disks)} of {host}, and start it with state {host.settings['initial-cluster-state']}")
    host.halt(coin(e))
    host.move_aside(disks)
    if "data" in disks or coin(e):
        e.write(without=host)
    if disks == ("wal",):
        host.settings.pop(FORCE, None)  # With a lost WAL, the setting is the documented way to go on alone.
    host.launch()
    e.recover(host)
    return True


def copy_of(e, host):
    image = e.save_image(host)
    clone = e.new_host(has_wal_dir=bool(host.wal_dir))
    clone.load_disks(image.path)
    clone.settings = {k: v for k, v in host.settings.items() if k != FORCE}
    e.strays.append(clone)
    return clone


@step(2)
def copy(e):
    host = e.rng.choice(e.members)
    shares_wal = bool(host.wal_dir) and coin(e, 0.3)
    e.say(f"start a copy of {host} beside it{', with the same wal-dir' * shares_wal}")
    clone = copy_of(e, host)
    if shares_wal:
        clone.settings["wal-dir"] = host.wal_dir
    clone.launch()
    if shares_wal:
        e.expect_exit(clone, "its wal-dir is in use")
        del clone.settings["wal-dir"]
    e.keep_writing()
    return True


@step(2)
def force_copy(e):
    host = e.rng.choice(e.members)
    is_down = e.is_spare(host) and coin(e, 0.7)
    e.say(f"open a copy of {host}{', which is stopped,' * is_down} with {FORCE}")
    if is_down:
        host.halt()
    clone, ledger = copy_of(e, host), e.ledger.copy()
    if host.is_forced:  # The copy remembers that the setting has acted.
        clone.settings[FORCE] = "true"
    e.force(clone)
    e.expect_data(clone, ledger)
    e.keep_writing(without=host if is_down else None)
    e.expect_data(clone, ledger)
    if is_down:
        host.launch()
    return True


@step(3)
def roll_back(e):
    host = pick_spare(e)
    if host is None:
        return False
    if not host.images or coin(e, 0.3):
        host.images.append(e.save_image(host))
        e.write(3)
        e.check()
    image, disks = e.rng.choice(host.images), pick_disks(e, host)
    e.say(f"roll {'+'.join(disks)} of {host} back to {os.path.basename(image.path)}")
    host.halt(coin(e))
    host.load_disks(image.path, disks)
    if "data" in disks:
        host.settings = dict(image.settings)
    if len(disks) < len(host.disks()):
        host.settings.pop(FORCE, None)
    host.launch()
    e.recover(host)
    return True


@step(2)
def roll_back_all(e):
    order, images = e.rng.sample(e.members, len(e.members)), {}
    is_staggered = coin(e, 0.7)
    e.say(f"roll all disks back to images of {order}{', with restarts between them' * is_staggered}")
    for host in order:  # Unconfirmed copies outvote nobody, so they would end in a dispute (cluster/storage/copies).
        e.insist(f"the keyspace of {host} is confirmed", lambda host=host: not os.path.exists(f"{host.data_dir}/member/copied"))
    for host in order:
        if is_staggered:  # An orderly stop saves what a member knows of the others, as ten seconds of uptime do.
            host.halt()
        images[host] = e.save_image(host)
        if is_staggered:
            host.launch()
        e.write()
        e.check()
    e.ledger.forgive_since(images[order[0]].ledger)
    for host in order:
        host.halt(is_crash=True)
    for host in order:
        host.load_disks(images[host].path)
        host.launch()

    def outcome():
        for host in e.voters():
            try:
                return host.members() and (host, True)
            except Refused:
                pass
        return (host := advised_survivor(order)) and (host, False)
    result, serves = e.insist("silent: the cluster serves, or a log names a recovery", outcome)
    if serves:
        e.say(f"  {result} serves")
        repair_all(e, result)
    else:
        e.say(f"  the log says to force {result}")
        e.force(result)
        e.regroup([result])
        e.check()
        grow(e)
    return True


def advised_survivor(hosts):
    """The host that the logs tell the operator to force, or None."""
    positions = {host: (int(found[1]), int(found[2])) for host in hosts if (found := re.search(POSITION, host.said()))}
    if positions and all(host in positions or not host.runs() for host in hosts):
        return max(positions, key=positions.get)
    return None


def repair_all(e, server):
    """Waits for members that repair themselves, and replaces those that exit, refuse the quorum or are refused by it."""
    listed = e.insist(f"{server} lists the members", server.members)
    e.write(2, at=server)  # Without it, a learner of another history would seem to have caught up.

    def outcome(host):
        forked = f"the logs of member {int(listed[host.peer_url]['ID']):016x} and of this member have forked"
        if not host.runs() or re.search(f"{FORCE_THIS}|may have the last copy", host.said()) or forked in server.said():
            return "is out"
        return e.has_caught_up(host, login_at=server)
    out = [host for host in e.members if e.insist(f"silent: {host} catches up or exits", lambda host=host: outcome(host)) == "is out"]
    e.replace(*out)


def take_backup(e):
    """A backup is restored once: two restores of one file are one incarnation."""
    if not e.backups or coin(e, 0.3):
        e.save_backup()
        e.write(5)
    return e.backups.pop(e.rng.randrange(len(e.backups)))


def restore_over_stale_wal(e, host, backup, members):
    """The data directory is restored, and the old WAL is still in wal-dir. Returns with the member running."""
    host.move_aside(["data"])
    succeed(e.restore(host, backup, members, "conclavectl", with_wal_dir=False))
    before = host.wal_digests()
    host.launch()
    e.insist(f"{host} starts or exits", lambda: e.has_opened_its_files(host))
    return before


@step(3)
def restore_all(e):
    backup, tool = take_backup(e), e.rng.choice(["conclave", "conclavectl", "conclavectl"])
    listed = e.rng.sample(e.members, e.rng.choice([len(e.members)] * 3 + [1]))
    listed.sort(key=e.members.index)
    forgotten = [e.rng.choice(listed)] if len(listed) > 2 and coin(e, 0.3) else []
    restored = [host for host in listed if host not in forgotten]
    stale = [host for host in restored if host.wal_dir and tool == "conclavectl" and coin(e, 0.7)]
    e.say(f"restore {restored} as the cluster {listed} with {tool}" + f"; {stale} keep their wal-dir" * bool(stale))
    for host in restored:
        host.halt(coin(e, 0.2))
        host.settings.pop(FORCE, None)  # Nothing in a new directory can tell that the setting is old.
        host.settings["initial-cluster"] = listing(listed)
    digests = {}
    for host in restored:
        if host in stale:
            digests[host] = restore_over_stale_wal(e, host, backup, listed)
        else:
            e.restore_properly(host, backup, listed, tool)
            host.launch()
    e.regroup(listed)
    e.ledger = backup.ledger.copy()
    for host in stale:
        e.insist(f"{host} serves or exits", lambda host=host: not host.runs() or host.versions(serializable=True) or 1)
        if host.runs():
            e.expect_data(host, e.ledger)
            continue
        if host.wal_digests() != digests[host]:
            raise Failure(f"data: {host} has changed the WAL that it refused")
        e.restore_properly(host, backup, listed, tool)
        host.launch()
    for host in forgotten:
        if not host.runs():
            host.launch()
        e.recover(host)
    e.check()
    grow(e)
    return True


@step(2)
def restore_one(e):
    host = pick_spare(e)
    if host is None:
        return False
    backup, tool = take_backup(e), e.rng.choice(["conclave", "conclavectl"])
    listed = e.members if coin(e, 0.7) else [host]
    e.say(f"restore only {host}, as a member of {listed}, with {tool}")
    host.halt()
    e.restore_properly(host, backup, listed, tool)
    host.launch()
    if listed == [host]:
        e.expect_data(host, backup.ledger)
        e.keep_writing(without=host)
        e.expect_data(host, backup.ledger)
        e.replace(host)
    else:
        e.recover(host)
    return True


@step(1)
def restore_live(e):
    host, backup = e.rng.choice(e.members), take_backup(e)
    e.say(f"restore under the running {host}")
    for tool in ("conclave", "conclavectl"):
        if e.restore(host, backup, e.members, tool).returncode == 0:
            raise Failure(f"data: {tool} has restored into the directory of the running {host}")
    e.backups.append(backup)
    return True


@step(3)
def force(e):
    """The others are believed lost. Some come back, and the setting is usually forgotten."""
    host = e.rng.choice(e.members)
    others = [other for other in e.members if other is not host]
    returning = [other for other in others if coin(e)]
    is_forgotten = coin(e, 0.8)
    e.say(f"lose {others}, force {host}{' and forget the setting' * is_forgotten}; {returning} come back")
    for other in e.members:
        other.halt(is_crash=True)
    e.force(host)
    e.regroup([host])
    e.check()
    for other in returning:
        other.launch()
    e.keep_writing()
    e.expect_running(returning)
    if not is_forgotten:
        host.halt()
        del host.settings[FORCE]
        host.launch()
    grow(e)
    if coin(e):
        restart(e, [host])
    return True


@step(2)
def force_live(e):
    """The others have a quorum, and stay the cluster."""
    host = pick_spare(e)
    if host is None:
        return False
    e.say(f"force {host} while the others run")
    e.force(host)
    ledger = e.ledger.copy()
    e.expect_data(host, ledger)
    e.keep_writing(without=host)
    e.expect_data(host, ledger)
    e.replace(host)
    return True


@step(3)
def restart(e, hosts=None):
    forced = [host for host in e.members if host.is_forced]
    hosts = hosts or (list(e.members) if coin(e, 0.3) else [e.rng.choice(forced or e.members)])
    is_crash = coin(e)
    e.say(f"{'kill' if is_crash else 'stop'} and start {hosts} with stale settings")
    for host in hosts:
        host.halt(is_crash)
        host.settings.update(e.rng.choice([
            {}, {"initial-cluster-state": "new"}, {"initial-cluster-state": "existing"},
            {"initial-cluster-state": "new", "initial-cluster": listing([host])}]))
    if len(hosts) == 1 and e.is_spare(hosts[0]):
        e.write(without=hosts[0])
    for host in hosts:
        host.launch()
    return True


@step(2)
def revive(e):
    """A host that nobody thought of boots."""
    stopped = [host for host in e.strays if not host.runs()]
    if not stopped:
        return False
    host = e.rng.choice(stopped)
    e.say(f"start the stray {host}")
    host.launch()
    if host.removed_from and host.removed_from[0] == e.incarnation:
        known = host.removed_from[1]
        reporters = len(set(known) & set(e.members))
        if reporters and 2 * (reporters + 1) > len(known) + (not host.is_learner):
            e.expect_exit(host, "it was removed")
    e.keep_writing()
    return True
