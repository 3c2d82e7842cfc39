"""Soaks three members and a proxy, and checks that what they use stays flat.

Runs shorter than ten minutes check only the sizes on disk.
"""

import csv
import itertools
import os
import random
import statistics
import time

from etcd3.etcdrpc import rpc_pb2 as pb

from tests.lib import Failure, expect, harness, hold, options
from tests.lib.places import LOGS
from tests.soak import usage
from tests.soak.clients import WRITERS, Clients

TURNOVERS = 200
LONG_MINUTES = 10
STALL_S = 60
# How much the mean of the last quarter may exceed that of the third: (share, amount).
# A WAL grows and shrinks by segments of 64 MiB.
LONG_GROWTH = {"keyspace_mb": (0.1, 8), "wal_mb": (0.1, 34), "memory_mb": (0.05, 2), "descriptors": (0.05, 3),
               "cpu_us": (0.2, 0)}
SHORT_GROWTH = {"keyspace_mb": (0.1, 64), "wal_mb": (0.1, 135)}


class Soak:
    """The first member and the proxy are never restarted, because a restart would hide their leaks."""

    def __init__(self, cluster, proxy, seed, minutes, rate, keys):
        self.members, self.proxy = cluster.members, proxy
        self.seconds = minutes * 60
        self.keys = max(WRITERS, min(keys, int(rate * self.seconds / (2 * TURNOVERS))))
        self.steady_pids = self.pids()
        self.clients = Clients(self.members, proxy, self.keys, rate, seed)
        self.rng, self.start = random.Random(seed), time.monotonic()
        self.samples, self.restarts = [], 0

    def pids(self):
        return {process["pid"] for member in (self.members[0], self.proxy) for process in member.processes()}

    def sample(self):
        row = {"seconds": time.monotonic() - self.start, "puts": sum(self.clients.puts),
               "cpu_s": sum(os.times()[2:4])}  # of members that were restarted
        for member in [*self.members, self.proxy]:
            figures = usage.process_usage(member)
            row["cpu_s"] += figures.pop("cpu_s")
            if member is not self.proxy:
                with member.client() as client:
                    figures |= {"keyspace_mb": usage.keyspace_mb(member), "in_use_mb": usage.in_use_mb(client),
                                "wal_mb": usage.wal_mb(member)}
            row |= {f"{member.name} {name}": value for name, value in figures.items()}
        return row

    def restart(self):
        """Some stops last long enough that the member needs a snapshot."""
        member, how = self.rng.choice(self.members[1:]), self.rng.choice(("stop", "stop", "supervisor", *harness.DAEMONS))
        if how == "stop":
            member.stop()
            hold("the member is down", self.rng.uniform(0, min(20, self.seconds / 12)))
            member.start()
        else:
            member.kill(how)
        member.wait_healthy(STALL_S)
        self.restarts += 1

    def run(self, file):
        sample_s, restart_s = min(5, self.seconds / 60), min(60, self.seconds / 6)
        writer, progress = None, (0, self.start)
        while time.monotonic() < self.start + self.seconds or progress[0] < TURNOVERS * self.keys:
            hold("the interval between samples", sample_s)
            self.clients.check()
            if sum(self.clients.puts) > progress[0]:
                progress = sum(self.clients.puts), time.monotonic()
            elif time.monotonic() > progress[1] + STALL_S:
                raise Failure(f"no put was acknowledged for {STALL_S} s")
            self.samples.append(self.sample())
            if writer is None:
                writer = csv.DictWriter(file, self.samples[0])
                writer.writeheader()
            writer.writerow({name: round(value, 2) for name, value in self.samples[-1].items()})
            if time.monotonic() > self.start + (self.restarts + 1) * restart_s:
                self.restart()

    def finish(self):
        clients = self.clients
        revision = clients.finish()
        self.members[0].cluster.settle()
        hashes = set()
        for member in self.members:
            with member.client() as client:
                hashes.add(client.maintenance.HashKV(pb.HashKVRequest(revision=revision), timeout=30).hash)
                alarms = client.maintenance.Alarm(pb.AlarmRequest(), timeout=10).alarms
            expect(f"the alarms of {member.name}, on a healthy disk", list(alarms), [])
            member.expect_metric_at_most("conclave_repairs_total*", 0)
            member.expect_metric_at_most("conclave_repair_retries_total*", 0)
        if len(hashes) != 1:
            raise Failure(f"the members' hashes differ: {hashes}")
        if self.pids() != self.steady_pids:
            raise Failure(f"a daemon of {self.members[0].name} or of the proxy died")
        return (f"{sum(clients.puts)} puts turned {self.keys} keys over {sum(clients.puts) // self.keys} times, "
                f"{sum(clients.errors)} failed; {self.restarts} restarts, {sum(clients.reconnections)} watches")

    def verdicts(self):
        """(passed, text) for each curve."""
        end = self.samples[-1]["seconds"]
        quarters = [[row for row in self.samples if end * at / 4 < row["seconds"] <= end * (at + 1) / 4]
                    for at in (2, 3)]
        curves = {name: [statistics.mean(row[name] for row in rows) for rows in quarters] for name in self.samples[0]}
        # The median leaves out the intervals with a restart.
        curves["all cpu_us"] = [statistics.median((b["cpu_s"] - a["cpu_s"]) * 1e6 / max(1, b["puts"] - a["puts"])
                                                  for a, b in itertools.pairwise(rows)) if len(rows) > 1 else 0
                                for rows in quarters]
        growth = LONG_GROWTH if self.seconds >= 60 * LONG_MINUTES else SHORT_GROWTH
        for name, (third, fourth) in curves.items():
            if limit := growth.get(name.split()[-1]):
                yield (fourth <= third * (1 + limit[0]) + limit[1],
                       f"{name}: {third:.1f} in the third quarter, {fourth:.1f} in the fourth")
        for member in self.members:
            margin, files = min((self.allowed_mb(member, row["seconds"]) - row[f"{member.name} keyspace_mb"],
                                 row[f"{member.name} keyspace_mb"]) for row in self.samples)
            yield margin >= 0, f"{member.name}: closest to its bound with {files:.0f} of {files + margin:.0f} MB"

    def allowed_mb(self, member, seconds):
        return usage.allowed_mb(max(row[f"{member.name} in_use_mb"] for row in self.samples
                                    if seconds - usage.RECLAIM_S <= row["seconds"] <= seconds))


@options(seeds=[1], long_seeds=[2, 3], timeout_s=1200)
def test_churn(target, seed, minutes=1.0, rate=0.0, keys=2000, samples=""):
    """`rate` is in puts per second: by default 1000, or 300 in a long run. A short run uses fewer keys."""
    expect("minutes and rate are positive", minutes > 0 and rate >= 0)
    rate = rate or (300 if minutes >= LONG_MINUTES else 1000)
    samples = samples or LOGS / f"soak/churn-{seed}.csv"
    print(f"the samples are in {samples}")
    usage.keep_data_on_disk()
    with harness.Cluster(target, 3, ["--snapshot-count=2000", "--snapshot-catchup-entries=1000"]) as cluster, \
            harness.Cluster(target, 0) as proxies, open(samples, "w", buffering=1, encoding="ascii", newline="") as file:
        cluster.start()
        proxy = harness.Member(proxies, "proxy")
        proxy.own_way = ["--proxy", "on", *cluster.way()]
        proxies.members.append(proxy)
        proxy.start()
        run = Soak(cluster, proxy, seed, minutes, rate, keys)
        run.run(file)
        remark, verdicts = run.finish(), list(run.verdicts())
        print(*(text for _, text in verdicts), sep="\n")
        expect("curves that grow or exceed their bound", [text for passed, text in verdicts if not passed], [])
    return remark
