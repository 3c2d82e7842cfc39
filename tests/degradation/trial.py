"""Plays one scenario on Conclave or etcd, checks what must hold whatever happens, and measures the rest."""

import contextlib
import time
from dataclasses import dataclass, field

from tests.degradation.entries import ENTRIES, OnePortCluster
from tests.degradation.episodes import EPISODES
from tests.degradation.scenario import Scenario
from tests.degradation.workload import PREFIX, Probe, Service, Visitors, Workload
from tests.lib import Failure, RpcError, Target, error_of, hold, links, pb, until, wire

RECOVERY_S = 60
STEERED_S = 7


@dataclass
class Result:
    scenario: Scenario
    directory: str
    faults: dict = field(default_factory=dict)  # the first of each kind
    requests: list = field(default_factory=list)  # those that started while the conditions lasted
    steered: list = field(default_factory=list)  # those that no lost member may have kept
    start: float = 0
    end: float = 0
    elections: int = 0
    leases_lost: int = 0
    victim_returns: bool = False
    longest_pause_s: float = 0  # of the test's own clients

    def select(self, route, kind):
        return [r for r in self.requests if (r.route, r.kind) == (route, kind)]

    def completed(self, route, kind):
        return sum(r.end <= self.end and not r.error for r in self.select(route, kind))

    def share_served(self, route, kind, within_s):
        """Of the requests that the end of the conditions cannot have helped."""
        first, last = self.start + self.scenario.settle_s, self.end - self.scenario.bound_s
        served = [r.seconds <= within_s for r in self.select(route, kind) if first <= r.start <= last]
        return sum(served) / len(served) if served else 1


class Trial:
    def __init__(self, scenario, cluster):
        self.scenario, self.cluster, self.is_etcd = scenario, cluster, cluster.target.is_etcd
        self.load, self.result = Workload(scenario, cluster), Result(scenario, cluster.dir)
        self.visitors = None

    def prepare(self):
        cluster = self.cluster
        if self.scenario.has_priorities:  # Servers that lack the setting ignore a variable, but would refuse a flag.
            for member, priority in ((cluster.members[0], "2"), (cluster.members[-1], "0")):
                member.environment["ETCD_LEADER_PRIORITY"] = priority
        cluster.start()
        if self.scenario.has_priorities:
            cluster.move_leader(cluster.members[0])
        if self.scenario.auth:
            cluster.enable_auth()
        self.proxy = None if self.is_etcd else cluster.add_proxy()
        self.episode = EPISODES[self.scenario.state](self.scenario, cluster)
        self.episode.prepare()
        self.result.victim_returns = self.episode.returns
        # etcd's proxy hides no failure of a member, so its direct clients are the measure for both routes.
        members = self.episode.endpoints()
        self.services = [Service(self.load, "direct", members), Service(self.load, "proxy", [self.proxy] if self.proxy else members)]
        if self.scenario.entry in ENTRIES and not self.is_etcd:
            entry = ENTRIES[self.scenario.entry](cluster, sorted(members, key=lambda m: m is not self.episode.victim))
            self.load.clients.append(entry)
            self.visitors = Visitors(self.load, entry)
            self.services.append(Service(self.load, "shared proxy", [entry.add_proxy()]))
        self.holder, self.waiter = self.services[:2]
        self.lock_key = self.holder.lock()
        self.waiter.queue_for_lock()
        self.admin = self.load.client(*members)
        self.abandoned = self.admin.grant(self.scenario.ttl_s)
        self.first_term = self.admin.range("any").header.raft_term
        if not self.is_etcd:
            self.start_probes()

    def start_probes(self):
        victim = Probe(self.load, self.episode.victim)
        victim.start_serializable(self.episode.floor)
        if self.scenario.state not in ("paused", "gatewayd-hangs"):
            victim.start_reports()
        if self.scenario.auth:
            victim.start_anonymous()
            Probe(self.load, self.proxy).start_anonymous()

    def degrade(self):
        scenario, cluster, members = self.scenario, self.cluster, self.cluster.members
        slow = {"all": members, "leader": [self.episode.leader], "follower": self.episode.followers[-1:]}
        for member in slow[scenario.slow_disks]:
            member.disk.slow(scenario.fsync_s)
        if scenario.mbit:
            cluster.links.limit(scenario.mbit, members)
        cluster.links.delay(scenario.round_trip_s, members, members)

    def suffer(self, duration_s):
        self.degrade()
        result = self.result
        result.start = time.monotonic()
        for service in self.services:
            service.start()
        if self.visitors:
            self.visitors.start()
        targets = [self.episode.leader] if self.scenario.bulk == "leader" else self.episode.endpoints()
        bulk = self.load.start_bulk(targets) if self.scenario.bulk else None
        try:
            self.episode.play(result.start + duration_s)
            if self.scenario.is_steered and not self.is_etcd:
                self.await_steering()
            hold("the conditions last", max(0, result.start + duration_s - time.monotonic()))
        finally:
            self.episode.faults.close()
            if bulk:
                bulk.set()
        result.end = time.monotonic()
        result.requests = [r for r in self.load.requests if r.start >= result.start]

    def await_steering(self):
        """The member stays lost until the requests have ended, so one that it keeps fails, however slow the machine is."""
        until("the lost member notices", self.episode.is_noticed, RECOVERY_S, pause_s=0.2)
        others = self.load.client(*(m for m in self.cluster.members if m is not self.episode.victim))
        self.eventually("the others have a leader", lambda: others.put("led", timeout=5))
        first = len(self.load.requests)
        hold("clients make requests", STEERED_S)
        self.result.steered = [r for r in self.load.requests[first:] if r.route != "proxy" and r.kind in ("put", "read")]
        until("those requests end", lambda: all(r.end < float("inf") for r in self.result.steered), 2 * RECOVERY_S)

    def eventually(self, what, function):
        """Repeats the function until it returns something true without an error."""
        return until(what, function, RECOVERY_S, pause_s=0.2, despite=RpcError)

    def recover(self):
        cluster = self.cluster
        cluster.end_faults()
        if self.episode.victim.proc is None:
            self.episode.victim.launch()
        self.eventually("a put succeeds", lambda: self.admin.put("recovered", timeout=5))
        self.load.quiet.set()
        # A removal may have succeeded without a response.
        listed = self.eventually("the members are listed", lambda: self.admin.call("Cluster/MemberList", b"", pb.MemberListResponse))
        self.members = [m for m in cluster.members if m.id in {entry.ID for entry in listed.members}]
        if getattr(self.episode, "learner", False):
            self.eventually("the learner is a voter", self.promote)
        for member in self.members:
            member.wait_healthy(RECOVERY_S)
        until("all requests end", lambda: all(r.end < float("inf") for r in self.load.requests if r.kind != "keep-alive"), RECOVERY_S)

    def promote(self):
        error = error_of(self.admin.call, "Cluster/MemberPromote", wire.msg((1, self.episode.victim.id)))
        return error is None or error.endswith("can only promote a learner member")

    def check_writes(self):
        acknowledged = dict(self.load.acknowledged)  # A last put may still begin, and succeed after this read.
        header = self.eventually("a read succeeds", lambda: self.admin.range("any")).header
        self.result.elections = header.raft_term - self.first_term
        contents = None
        for member in self.members:
            client = self.load.client(member)
            kvs = self.eventually(f"{member} serves", lambda c=client: c.range(PREFIX, prefix=True, revision=header.revision)).kvs
            found = {kv.key.decode(): kv.mod_revision for kv in kvs if kv.value == kv.key and kv.version == 1}
            if lost := acknowledged.items() - found.items():
                self.load.fault("lost write", f"{member} lacks {sorted(lost)[:5]}")
            if len(found) != len(kvs) or found.keys() - self.load.attempted:
                self.load.fault("invented write", f"{member} has a key that was not written, or was written twice")
            if contents not in (None, found):
                self.load.fault("divergence", f"{member} differs from {self.members[0]}")
            contents = found
        for service in self.services:
            until(f"the {service.route} watch catches up", lambda s=service: s.watched_revision >= max(contents.values(), default=0), RECOVERY_S)
            if wrong := {event for event in contents.items() ^ dict(service.events).items() if event[1] <= header.revision}:
                self.load.fault("watch", f"{service.route}: missing or invented events {sorted(wrong)[:5]}")

    def check_leases(self):
        self.eventually("the abandoned lease expires", lambda: self.admin.time_to_live(self.abandoned) < 0)
        for service in self.services:
            if self.eventually("a read succeeds", lambda s=service: self.admin.get(s.key))[0] is None:
                self.result.leases_lost += 1
                self.load.fault("lease lost", f"the {service.route} client never stopped sending keep-alives")
        if self.result.leases_lost:
            return
        if self.waiter.has_lock.is_set():
            self.load.fault("lock", "two clients hold it")
        self.eventually("the lock is released", lambda: self.admin.call(wire.UNLOCK, wire.msg((1, self.lock_key))))
        until("the waiter gets the lock", self.waiter.has_lock.is_set, RECOVERY_S)


def flags_of(scenario, target):
    flags = ["--bcrypt-cost", "4", "--pre-vote=true", "--election-timeout", str(round(scenario.election_s * 1000)),
             "--heartbeat-interval", str(round(scenario.election_s * 100)), *EPISODES[scenario.state].flags]
    if scenario.state == "behind-snapshot" and not target.is_etcd:
        flags += ["--snapshot-catchup-entries", "10"]
    # The next daemon would serve the requests that the member has kept, just before they time out.
    if scenario.state in ("raftd-hangs", "stored-hangs") and not target.is_etcd:
        flags += ["--child-watchdog-timeout", "10m"]
    return flags


@contextlib.contextmanager
def played(scenario, target, duration_s=None):
    """Yields the Result once the processes have ended. Logs and data are kept if the body raises an exception."""
    with OnePortCluster(scenario.size, flags_of(scenario, target), scenario.tls, disks=True, target=target) as cluster:
        trial = Trial(scenario, cluster)
        with contextlib.closing(trial.load):
            trial.prepare()
            trial.suffer(duration_s or scenario.duration_s)
            try:
                trial.recover()
                trial.check_writes()
                trial.check_leases()
            except Failure as e:
                trial.load.fault("no recovery", str(e))
        for member in cluster.members + cluster.others:
            member.crash()
        trial.result.faults, trial.result.longest_pause_s = trial.load.faults, trial.load.longest_pause_s
        yield trial.result


def measure(scenario, kind, prefix, duration_s):
    """For the benchmark, which runs outside the test runner."""
    if not links.is_isolated():
        links.isolate()
    with played(scenario, Target(kind, prefix), duration_s) as result:
        return result
