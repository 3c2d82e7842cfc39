"""How a member gets into each state of a scenario.

prepare() runs on a healthy cluster before the clients start. play() runs while disks and links are slow, and returns by
the deadline or soon after. Whatever it leaves paused, cut off or down is healed afterwards.
"""

import contextlib
import os
import time
from concurrent.futures import ThreadPoolExecutor

from tests.degradation.daemons import failing
from tests.degradation.entries import PORT, refuses
from tests.degradation.scenario import DAEMON_STATES
from tests.lib import Failure, hold, until

BALLAST_KEYS, BALLAST_VALUE_BYTES = 160, 100_000
TRANSFER_MBIT = 20  # The ballast then takes over six seconds, and so does the state.
ETCD_CATCHUP_ENTRIES = 5000  # not a setting before 3.6


class Steady:
    flags = ()
    returns = False  # The victim joins or comes back, and no client may notice.

    def __init__(self, scenario, cluster):
        self.scenario, self.cluster = scenario, cluster
        self.leader, self.followers = cluster.wait_leader(), cluster.followers()
        self.victim = self.leader if scenario.loses_a_member and scenario.victim == "leader" else self.followers[0]
        self.floor = 0  # The victim may serve no revision below this.
        self.faults = contextlib.ExitStack()  # those that cluster.heal() does not end

    def prepare(self):
        pass

    def play(self, deadline):
        pass

    def endpoints(self):
        return self.cluster.members

    def is_noticed(self):
        """Whether a lost victim has found out, so that it may get no more clients."""
        return self.victim.state_name() in ("failed", "cut-off", "lagging", "hung")

    def write(self, count, value_bytes):
        with self.cluster.client(self.leader) as client, ThreadPoolExecutor(16) as pool:
            client.get("log in")
            return max(pool.map(lambda n: client.put(f"ballast/{value_bytes}/{n}", os.urandom(value_bytes)).header.revision,
                                range(count)))

    def write_ballast(self):
        return self.write(BALLAST_KEYS, BALLAST_VALUE_BYTES)

    def stop_victim(self):
        with self.victim.client() as client:
            self.floor = client.get("any")[1]
        self.victim.stop()

    def start_victim(self):
        self.cluster.links.limit(TRANSFER_MBIT, self.victim)
        self.victim.launch()


class Joining(Steady):
    returns, learner = True, False

    def prepare(self):
        self.floor = self.write_ballast()
        self.victim = self.cluster.add_member(self.learner)

    def play(self, deadline):
        self.start_victim()


class Learner(Joining):
    learner = True

    def endpoints(self):
        """etcd's learners refuse most requests, so clients do not list them."""
        return [m for m in self.cluster.members if m is not self.victim]

    def play(self, deadline):
        self.start_victim()
        with contextlib.suppress(Failure):  # It is refused until the learner has caught up.
            self.cluster.promote(self.victim, deadline - time.monotonic())
            self.learner = False


class BehindLog(Steady):
    returns = True

    def prepare(self):
        self.stop_victim()
        self.write_ballast()

    def play(self, deadline):
        self.start_victim()


class BehindSnapshot(BehindLog):
    flags = ("--snapshot-count", "100")

    def prepare(self):
        self.stop_victim()
        self.write(ETCD_CATCHUP_ENTRIES + 200 if self.cluster.target.is_etcd else 200, 1)
        self.write_ballast()
        if not self.cluster.target.is_etcd:
            until("the leader compacts its log", lambda: self.write(20, 1) and "compacted the Raft log" in self.leader.log(),
                  60, pause_s=0.2)


class Repair(Steady):
    """etcd cannot repair a member, so there it stays down."""
    returns = True

    def prepare(self):
        self.write_ballast()
        self.break_victim()

    def break_victim(self):
        self.stop_victim()
        if not self.cluster.target.is_etcd:
            self.victim.lose_wal()

    def play(self, deadline):
        if not self.cluster.target.is_etcd:
            self.start_victim()


class RemovalDuringRepair(Repair):
    """While a repair backs off, an operator removes as many healthy followers as the cluster allows."""
    returns = False
    REPAIRS_BEFORE_BACKOFF = 4  # The next one waits for 10 s.

    def prepare(self):
        for _ in range(0 if self.cluster.target.is_etcd else self.REPAIRS_BEFORE_BACKOFF):
            self.break_victim()
            self.victim.start()
        self.break_victim()

    def play(self, deadline):
        super().play(deadline)
        with contextlib.suppress(Failure):
            for member in self.followers[1:]:
                self.cluster.remove_member(member, deadline - time.monotonic())


class Paused(Steady):
    def play(self, deadline):
        self.victim.freeze()


class CutOff(Steady):
    def play(self, deadline):
        self.cluster.links.cut(self.victim)


class HungDisk(Steady):
    def play(self, deadline):
        self.victim.disk.hang()


class FailingDaemon(Steady):
    """etcd is one process, which stays down or paused."""

    def play(self, deadline):
        daemon, how = self.scenario.state.split("-")
        if self.cluster.target.is_etcd:
            (self.victim.crash if how == "crashes" else self.victim.freeze)()
            return
        self.faults.enter_context(failing(self.victim, daemon, how))

    def is_noticed(self):
        if self.scenario.state == "gatewayd-hangs":  # It keeps its open connections until then.
            return "killing it" in self.victim.log()
        return refuses(self.victim.host.ip, PORT) if self.scenario.state == "gatewayd-crashes" else super().is_noticed()


class DownDuringChange(Steady):
    """The victim comes back, on a busy host, to a leader that it has never heard of."""
    flags = ("--strict-reconfig-check=false",)
    returns = True

    def prepare(self):
        self.write_ballast()
        self.stop_victim()
        self.leader = self.cluster.add_member()
        self.leader.start()
        self.cluster.move_leader(self.leader)

    def play(self, deadline):
        self.victim.launch()
        for _ in range(12):
            self.victim.freeze()
            hold("the busy host does not run it", 0.2)
            self.victim.thaw()


class Partition(Steady):
    def play(self, deadline):
        members = self.cluster.members
        self.cluster.links.cut(members, members)
        hold("the outage outlasts the TTL", self.scenario.ttl_s + 2)
        self.cluster.links.delay(self.scenario.round_trip_s, members, members)


class PowerFailure(Steady):
    def play(self, deadline):
        for member in self.cluster.members:
            member.freeze()
        for member in self.cluster.members:
            member.crash()
        hold("the outage outlasts the TTL", self.scenario.ttl_s + 2)
        for member in self.cluster.members:
            member.launch()


EPISODES = {"steady": Steady, "joining": Joining, "learner": Learner, "behind-log": BehindLog,
            "behind-snapshot": BehindSnapshot, "repair": Repair, "removal-during-repair": RemovalDuringRepair,
            "paused": Paused, "cut-off": CutOff, "hung-disk": HungDisk, "down-during-change": DownDuringChange,
            "partition": Partition, "power-failure": PowerFailure, **dict.fromkeys(DAEMON_STATES, FailingDaemon)}
