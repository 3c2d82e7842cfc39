"""What a seed means: one combination of disks, links, a member's state and load, and the times that follow from it."""

import random
from dataclasses import dataclass, replace

# Consecutive seeds take these in turn. episodes.py has a class for each.
STATES = ("steady", "joining", "learner", "behind-log", "behind-snapshot", "repair", "removal-during-repair", "paused",
          "cut-off", "hung-disk", "down-during-change", "partition", "power-failure")
DAEMON_STATES = tuple(f"{daemon}-{how}" for daemon in ("raftd", "stored", "gatewayd") for how in ("crashes", "hangs"))
# From this seed on, daemons fail too, and the three ways into a cluster take turns. entries.py has the last two.
STEERING_SEED, STEERING_STATES, ENTRIES = 1000, DAEMON_STATES + STATES, ("list", "name", "balancer")


@dataclass(frozen=True)
class Scenario:
    state: str = "steady"
    victim: str = "follower"  # or the leader; only for a member that is paused, cut off or hung
    size: int = 3
    auth: bool = False
    tls: bool = False
    fsync_s: float = 0
    slow_disks: str = "all"  # or that of the leader, or of a follower
    mbit: int = 0
    round_trip_s: float = 0
    bulk: str = ""  # large puts go to the leader, or to all members
    has_priorities: bool = False  # The first leader is preferred, and the last member is a tie-breaker.
    entry: str = ""  # by which further clients come; with one, the scenario lasts until all must have left the victim

    @staticmethod
    def of_seed(seed):
        rng = random.Random(seed)
        state, entry = STATES[seed % len(STATES)], ""
        if (turn := seed - STEERING_SEED) >= 0:
            state, entry = STEERING_STATES[turn % len(STEERING_STATES)], ENTRIES[turn % len(ENTRIES)]
        scenario = Scenario(
            state=state, entry=entry, victim=rng.choice(("follower", "leader")), size=rng.choice((3, 3, 5)),
            auth=rng.random() < 0.5, tls=rng.random() < 0.4, fsync_s=rng.choice((0, 0, 0, 0, 0.1, 0.65, 1.2, 2)),
            slow_disks=rng.choice(("leader", "follower", "all")), mbit=rng.choice((0, 0, 0, 20, 100, 250)),
            round_trip_s=rng.choice((0, 0, 0, 0, 0.1, 0.6)), bulk=rng.choice(("", "", "", "", "leader", "all")),
            has_priorities=rng.random() < 0.3 and state != "down-during-change")  # That needs another leader.
        # Only mild conditions show whether clients are steered, and they are rare otherwise.
        return replace(scenario, fsync_s=0, mbit=0, round_trip_s=0, bulk="") if entry and rng.random() < 0.6 else scenario

    def __str__(self):
        parts = [f"{self.state} {self.victim}" if self.loses_a_member else self.state, f"{self.size} members",
                 self.auth and "auth", self.tls and "TLS", self.fsync_s and f"fsync {self.fsync_s} s ({self.slow_disks})",
                 self.mbit and f"{self.mbit} Mbit/s", self.round_trip_s and f"round trip {self.round_trip_s} s",
                 self.bulk and f"bulk ({self.bulk})", self.has_priorities and "priorities", self.entry and f"by {self.entry}"]
        return ", ".join(filter(None, parts))

    @property
    def loses_a_member(self):
        return self.state in ("paused", "cut-off", "hung-disk", *DAEMON_STATES)

    @property
    def is_outage(self):
        return self.state in ("partition", "power-failure")

    @property
    def is_mild(self):
        """Nothing but the member's state gives a request a reason to fail or to queue."""
        return not self.bulk and self.fsync_s <= 0.1 and self.mbit != 20 and self.state != "removal-during-repair"

    @property
    def election_s(self):
        """As docs/sizing.md asks for the round trip."""
        return max(1, 10 * self.round_trip_s)

    @property
    def ttl_s(self):
        return round(4 + 2 * self.election_s)

    @property
    def bound_s(self):
        """A request that takes longer counts as not served. The constant part is for a busy machine."""
        return 3 + 4 * self.fsync_s + 6 * self.round_trip_s

    @property
    def settle_s(self):
        """The time to notice that a member is lost. Requests that start within it are not counted."""
        return 1 + 2 * self.election_s if self.loses_a_member else 0

    @property
    def is_steered(self):
        """A paused host can do nothing for its clients."""
        return bool(self.entry) and self.loses_a_member and self.state != "paused" and self.is_mild and not self.round_trip_s

    @property
    def duration_s(self):
        return self.ttl_s + 6 if self.is_outage else max(self.ttl_s + 4, self.settle_s + self.bound_s + 7)
