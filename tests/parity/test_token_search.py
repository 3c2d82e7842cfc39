"""A seeded search: tokens are used, left idle and revoked while members fail, and a model judges each response.

A seed fixes the faults, but not their timing.
"""

import concurrent.futures
import math
import random
import threading
import time

from tests.lib import Cluster, Failure, hold, until
from tests.parity.tokens import MARGIN_S, SCALE, flags, log_in, log_out, paced, show, verdict

TTL_S = 6
SPREAD_S = 2  # A member that fails may take the uses of this time with it.
SLACK_S = 1   # how late a member may apply a login or a logout
now = time.monotonic


class Model:
    """The times at which a token must be valid, and those at which it must not."""

    def __init__(self, search, node):
        self.search, self.uses = search, [now()]
        self.token = log_in(node)
        self.last_use = now() + SLACK_S
        self.refused, self.revoked = math.inf, math.inf
        self.may_be_revoked = False
        self.history = [(self.uses[0], node, "login")]

    def surely_valid_until(self):
        if self.may_be_revoked or any(self.uses[0] < end for end in self.search.blackouts):
            return -math.inf
        kept = [t for t in self.uses if not any(t < failed < t + self.search.spread_s for failed in self.search.failures)]
        return max(kept, default=-math.inf) + self.search.ttl_s

    def judge(self, node, is_use, start, is_accepted):
        end = now()
        self.history.append((start, node, f"{'use' if is_use else 'look'} for {end - start:.2f} s: {is_accepted}"))
        self.search.counts[is_accepted] += 1
        if is_accepted:
            self.check("an idle token has expired", start < self.last_use + self.search.ttl_s + MARGIN_S)
            # A member that wakes up decides by what it knew, as it does about permissions.
            if start > self.search.awake.get(node, 0):
                self.check("a refused token stays invalid", start < self.refused or self.may_be_revoked)
                self.check("a revoked token is invalid", start < self.revoked + SLACK_S)
        elif is_accepted is False:
            self.check("a token in use is valid", end > self.surely_valid_until())
            self.refused = min(self.refused, end)
        if is_use and is_accepted:
            self.uses.append(start)
        if is_use and is_accepted is not False:
            self.last_use = max(self.last_use, end if is_accepted else math.inf)

    def check(self, rule, holds):
        def lines():
            return "".join(f"\n{t - self.search.began:7.2f} {who} {what}"
                           for t, who, what in sorted(self.history + self.search.history, key=lambda row: row[0]))
        if not holds:
            raise Failure(rule + lines())

    def show(self, node, is_use):
        start = now()
        self.judge(node, is_use, start, show(node, self.token, passive=not is_use))

    def revoke(self, node):
        self.may_be_revoked = True
        self.history.append((now(), node, "logout"))
        if log_out(node, self.token)[0] == 200:
            self.revoked = min(self.revoked, now())


class Search:
    def __init__(self, cluster, seed, scale):
        self.ttl_s, self.spread_s = TTL_S * scale, SPREAD_S * scale
        self.cluster, self.random, self.began = cluster, random.Random(seed), now()
        self.proxy = cluster.add_proxy()
        self.nodes = [*cluster.members, self.proxy]
        self.failures, self.blackouts, self.awake, self.history, self.models = [], [], {}, [], []
        self.counts = {True: 0, False: 0, None: 0}
        self.done = threading.Event()

    def client(self, seed):
        """Each of its tokens is used for a while and then left or revoked, and is watched beyond its end."""
        rng, old = random.Random(seed), []
        while not self.done.is_set():
            model = Model(self, self.proxy)
            self.models.append(model)
            home = rng.choice([None, rng.choice(self.nodes)])
            idle_at, pause_s = now() + rng.uniform(0, 3 * self.ttl_s), rng.uniform(0.2, self.ttl_s / 2)
            revokes = rng.random() < 0.3
            while model.refused == math.inf and not self.done.is_set():
                if now() < idle_at and now() > model.uses[-1] + pause_s:
                    model.show(home or rng.choice(self.nodes), True)
                elif now() > idle_at and revokes:
                    model.revoke(rng.choice(self.nodes))
                model.show(rng.choice(self.nodes), False)
                if old:
                    rng.choice(old).show(rng.choice(self.nodes), False)
                self.done.wait(0.3)
            old.append(model)

    def restart(self, member):
        self.random.choice([member.crash, member.stop])()
        self.failures.append(now())
        hold("it is down", self.random.choice([0, 1, self.ttl_s + 2]))
        member.launch()

    def kill_stored(self, member):
        member.kill("stored")

    def kill_raftd(self, member):
        member.kill("raftd")

    def freeze(self, member):
        self.awake[member] = self.awake[self.proxy] = math.inf
        member.freeze()
        hold("it is paused", self.random.choice([1, self.ttl_s + 2]))
        member.thaw()
        member.wait_healthy()
        self.awake[member] = self.awake[self.proxy] = now()

    def elect(self, member):
        self.cluster.move_leader(member)

    def restart_all(self, _):
        self.blackouts.append(math.inf)
        for member in self.cluster.members:
            member.crash()
        for member in self.cluster.members:
            member.launch()
        self.blackouts[-1] = now()

    def run(self, fault_count):
        faults = [self.restart, self.kill_stored, self.kill_raftd, self.freeze, self.elect] * 2 + [self.restart_all]
        with concurrent.futures.ThreadPoolExecutor(6) as pool:
            clients = [pool.submit(self.client, self.random.random()) for _ in range(6)]
            try:
                for _ in range(fault_count):
                    hold("clients run between faults", self.random.uniform(self.spread_s, 2 * self.spread_s))
                    if any(client.done() for client in clients):
                        break
                    fault, member = self.random.choice(faults), self.random.choice(self.cluster.members)
                    self.history.append((now(), member, fault.__name__))
                    self.failures.append(now())
                    fault(member)
                    self.cluster.wait_healthy()
                    self.history.append((now(), member, "healthy"))
                until("a token has ended", lambda: self.counts[False] or any(client.done() for client in clients), 10 * self.ttl_s, 0.2)
            finally:
                self.done.set()
            for client in clients:
                client.result()
        for model in self.models:
            for node in self.nodes:
                start = now()
                model.judge(node, False, start, verdict(node, model.token, passive=True))
        return f"{len(self.models)} tokens; accepted, refused, undecided: {list(self.counts.values())}"


@paced(seeds=[1], long_seeds=range(1, 4), in_long={"faults": 10}, timeout_s=600)
def test_token_search(seed, scale=SCALE, faults=3):
    with Cluster(3, flags(TTL_S, scale)) as cluster:
        cluster.start().enable_auth()
        return Search(cluster, str(seed), scale).run(faults)
