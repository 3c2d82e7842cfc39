"""A seeded search on a managed cluster. Each step causes a condition (conditions.py) on one host, the victim. An
operator then runs `conclave status` and `doctor`, and follows all advice (obedient.py). The other hosts must keep their
members and their access. When the cause is removed the cluster must become whole, with every acknowledged write."""

import json
import random
import re
import threading
import time
from functools import partial

from tests.hosts import machines, packages
from tests.hosts.clients import PREFIX, Client
from tests.hosts.conditions import CONDITIONS, DISK, DISK_SIZE, mount_point
from tests.hosts.isolation import isolated
from tests.hosts.machines import Host, at_once, eventually
from tests.hosts.obedient import Advice, Operator
from tests.hosts.scenario import on_hosts
from tests.hosts.workspace import SCRATCH, WORK, fresh, run, shell
from tests.lib import Failure, crashes, expect, hold

# A wrong clock and clones, with which the advice of release 0.2.0 expels working members.
SEEDS = [90, 20]
STEPS_PER_SEED = 2
# These give up the host's place in the cluster, and with it the writes that only this host acknowledges afterwards.
SECEDES = re.compile(r"conclave (rescue|restore)")


class Site(machines.Site):
    def __init__(self, groups):
        super().__init__(groups, ["n1", "n2", "n3", "app", "clone"])
        self.members, self.joined = self.hosts[:3], self.hosts[:4]
        self.first_addresses = {host: host.address for host in self.hosts}
        self.first_images = {}
        self.lock = threading.Lock()
        self.forget()

    def forget(self):
        self.story, self.began = [], time.monotonic()
        self.writers, self.retired = {}, []  # by host; the keys of each earlier writer
        self.changed, self.may_exit = set(), set()  # hosts that have joined again; that may have had a full disk
        self.begin_step(None)

    def begin_step(self, victim):
        self.victim, self.intent, self.is_lasting, self.is_isolated = victim, None, False, False
        self.processes = {}

    def say(self, text, indent=0):
        stamp = f"{time.monotonic() - self.began:3.0f} s" if not indent else ""
        self.story += [f"{stamp:7}{' ' * indent}{line}" for line in text.splitlines() if line.strip()]

    def add_disk(self, host):
        shell('mkdir -p "$1"; mount -t tmpfs -o "mode=755,$2" none "$1"', host.root / DISK, DISK_SIZE)

    def save(self, host, name):
        image = fresh(SCRATCH / "images" / name)
        shell('cp -a upper/. "$1"; cp -a "root/$2/." "$1/$2"', image, DISK, cwd=host.root.parent)
        return image

    def restore(self, host, image):
        host.address = self.first_addresses[host]
        host.wipe(image)
        self.add_disk(host)
        run(["cp", "-a", f"{image / DISK}/.", host.root / DISK])

    def start_writer(self, host):
        with self.lock:
            writer = self.writers[host] = Client(len(self.writers) + len(self.retired), host, ["127.0.0.1"], None)
        writer.pause_s, writer.connections[0].timeout = 0.3, 3
        writer.start()

    def stop_writer(self, host):
        with self.lock:
            if writer := self.writers.pop(host, None):
                writer.stopping.set()
                self.retired.append(list(writer.written))

    def switch_on(self, host):
        """A unit that cannot start may hold up multi-user.target."""
        host.boot("basic.target")
        if host is not self.clone:
            self.start_writer(host)

    def switch_off(self, host, is_orderly=True):
        self.stop_writer(host)
        host.power_off() if is_orderly else host.pull_plug()

    def bystanders(self):
        return [member for member in self.members if member is not self.victim]

    def token(self, role):
        output = self.bystanders()[0].sh(f"conclave token create -q --role {role} --timeout 10s 2>/dev/null", None)
        return output.strip()

    def voters(self, *hosts, with_learners=False):
        """The read is linearizable. One of the other members has no leader if it is cut off from the victim, which leads."""
        def ask():
            replies = (host.sh("conclavectl --admin --command-timeout 3s member list -w json 2>/dev/null", None)
                       for host in hosts or self.bystanders())
            reply = next(filter(None, replies), None)
            expect("no member responds", reply)
            return json.loads(reply)["members"]

        members = eventually("the member list", ask, timeout_s=30)
        return sorted(member.get("name", "") for member in members if with_learners or not member.get("isLearner"))

    def before_change(self, host, command):
        if not command.startswith("systemctl"):
            self.is_lasting = True
            self.changed.add(self.victim)
        if host is self.victim and SECEDES.match(command):
            self.stop_writer(host)

    def after_change(self, host, command, status):
        cause = f"`{command}` on {host.name}"
        self.check_quorum(cause)
        if status == 0 and SECEDES.match(command):
            is_overridden = all(member.name in command for member in self.bystanders())
            expect(f"seceded: {cause} has succeeded within reach of other members", self.is_isolated or is_overridden)

    def wait_for_writes(self, hosts, what):
        goals = {host: len(self.writers[host].written) + 2 for host in hosts}

        def have_written():
            behind = {host.name: self.writers[host].failures[-1:] for host, goal in goals.items()
                      if len(self.writers[host].written) < goal}
            return expect(str(behind), not behind)

        eventually(what, have_written, timeout_s=60, pause_s=0.1)

    def check_quorum(self, cause):
        """The hosts other than the victim serve, and their members are the voters and processes that they were."""
        def none_has_stopped():
            for member in self.bystanders():
                process = member.show("MainPID")
                expect(f"stopped: the member {member.name}, after {cause}",
                       process == self.processes.setdefault(member, process) != "0")

        try:
            self.wait_for_writes([host for host in self.joined if host is not self.victim], f"writes after {cause}")
            voters = self.voters()
        finally:
            none_has_stopped()
        expect(f"expelled: {voters} vote after {cause}", {member.name for member in self.bystanders()} <= set(voters))

    def check_whole(self):
        def look(host):
            status = json.loads(host.sh("conclave status --timeout 3s -w json 2>/dev/null", status=None) or "{}")
            voters = sorted(member["name"] for member in status.get("members", []) if member["role"] != "learner")
            expect(lambda: f"{host.name} sees {voters}, {status.get('verdict')}: {status.get('problems')}",
                   status.get("verdict") == "healthy" and voters == ["n1", "n2", "n3"])
            return status["cluster_id"], status.get("incarnation")

        # The victim comes first, because it fails most often.
        clusters = {look(host) for host in sorted(self.joined, key=lambda host: host is not self.victim)}
        return expect(f"split: {clusters}", len(clusters) == 1)

    def becomes_whole(self, seconds=0):
        try:
            eventually("a whole cluster", self.check_whole, timeout_s=seconds) if seconds else self.check_whole()
        except Failure:
            return False
        return True

    def wait_until_whole(self):
        eventually("a whole cluster", self.check_whole, timeout_s=90)
        for host in set(self.joined) - set(self.writers):
            self.start_writer(host)
        self.wait_for_writes(self.joined, "writes on every host")

    def check_writes(self):
        due = {key for keys in [*self.retired, *(list(w.written) for w in self.writers.values())] for key in keys}
        for member in self.members:
            lost = due - set(member.sh(f"conclavectl --admin --command-timeout 30s get --prefix --keys-only {PREFIX}").split())
            expect(f"lost: {member.name} lacks {len(lost)} acknowledged writes: {sorted(lost)[:8]}", not lost)
        return len(due)


def cluster_forms(s, version):
    def prepare(host):
        s.add_disk(host)
        if host in s.members:
            (host.root / "etc/fstab").write_text(f"/{DISK} {mount_point(host)} none bind\n")
        host.boot()
        host.install(version)

    at_once(s.joined, prepare)
    s.n1.sh("conclave init --no-auth")
    s.n2.sh(f"conclave join {s.token('member')}")
    s.n3.sh(f"conclave join --data-dir /data/c {s.token('member')}")
    s.app.sh(f"conclave join --proxy {s.token('proxy')}")
    at_once(s.joined, Host.power_off)
    s.first_images = {host: s.save(host, host.name) for host in s.joined}


def choose_leader(s, leader):
    members = json.loads(leader.sh("conclave status --timeout 10s -w json"))["members"]
    now = next(member["name"] for member in members if member["role"] == "leader")
    if now != leader.name:
        target = next(member["id"] for member in members if member["name"] == leader.name)
        getattr(s, now).sh(f"conclavectl --admin move-leader {target}")
    return True


def recover(s, rng):
    """After lasting damage the victim's advice comes first, and then the runbook's "Replace a member"."""
    victim = s.victim
    if not s.is_lasting or victim is s.clone or s.becomes_whole(5):
        return
    s.say("the cluster is not whole")
    s.changed.add(victim)
    operator = Operator(s, rng, patience=150)
    operator.follow(operator.consult(victim), until=s.becomes_whole)
    if not s.becomes_whole(5):
        s.say("the advice has not helped")
        operator.run(victim, "conclave leave --force --yes")
        is_known = victim is s.app or victim.name in s.voters(with_learners=True)
        join = operator.fill_in(Advice("conclave join" + " --replace NAME" * is_known, victim))
        expect(f"{s.bystanders()[0].name} creates no token", join)
        operator.run(victim, join)


def take_step(s, rng, names):
    first = CONDITIONS[rng.choice(names)]
    victim = getattr(s, rng.choice(first.hosts))
    leader = rng.choice(s.members)
    eventually("the leader", lambda: choose_leader(s, leader))
    s.begin_step(victim)
    troubles = [first]
    if rng.random() < 0.25 and not first.can_accompany:
        troubles.append(rng.choice([c for c in CONDITIONS.values() if c.can_accompany]))
    causes = []
    for trouble in troubles:
        causes.append(trouble(s, rng, s.victim))
        description = next(causes[-1])
        s.say(f"== {s.victim.name} {description}; {leader.name} was the leader")
    hold("the operator comes at once, or when the timeouts have passed", rng.choice([0, 2, 6]))

    operator = Operator(s, rng, patience=20)
    is_up = [host for host in s.hosts if host.is_up()]
    host = s.victim if s.victim in is_up and rng.random() < 0.7 else rng.choice(is_up)
    advice = operator.consult(host, is_hasty=True)
    s.check_quorum("the condition")
    if rng.random() < 0.5:
        rng.shuffle(advice)
    operator.follow([Advice(s.intent, s.victim)] * bool(s.intent) + advice)

    s.say("== the cause is removed")
    for cause in reversed(causes):
        next(cause, None)
    s.check_quorum("the removal of the cause")
    recover(s, rng)
    s.wait_until_whole()
    s.check_quorum("the recovery")
    return s.check_writes()


def run_seed(s, seed, names):
    s.forget()
    try:
        for host, image in s.first_images.items():
            s.restore(host, image)
        s.clone.wipe()
        for host in s.hosts:
            host.earlier_logs = ""
        at_once(s.joined, s.switch_on)
        s.wait_until_whole()
        for step in range(STEPS_PER_SEED):
            count = take_step(s, random.Random(f"{seed}/{step}"), names or list(CONDITIONS))
    finally:
        for host in s.hosts:
            if host.is_up():
                s.switch_off(host, is_orderly=False)
    return f"{count} writes"


def search(seed, names, version, groups):
    """Keeps the steps of every seed, and the journals of one that fails."""
    s = Site(groups)
    try:
        cluster_forms(s, version)
        remark = run_seed(s, seed, names)
        found = [line for host in s.hosts for line in crashes.find(host.logs())
                 if host not in s.may_exit or "ended with status 1" not in line]
        expect("\n".join(found), not found)
        return remark
    except Exception:
        for host in s.hosts:
            (WORK / f"careless-{seed}-{host.name}.log").write_text(host.logs())
        print(*s.story, sep="\n")
        raise
    finally:
        (WORK / f"careless-{seed}.log").write_text("\n".join(s.story) + "\n")


@on_hosts(seeds=SEEDS, long_seeds=[1, 2])
def test_careless(seed, only=(), revision=""):
    """Each step begins with one of the conditions in `only`. `revision` replaces the packages with those of a commit."""
    expect(f"the conditions are {', '.join(CONDITIONS)}", set(only) <= set(CONDITIONS))
    if revision:
        packages.build_revision(revision)
    return isolated(partial(search, seed, list(only), "revision" if revision else "new"))
