"""Decides when each build and test starts.

Most tests wait most of the time, and a few keep a core busy. So no fixed number of them runs at once: two per core always
do, or one beside a build, and more start while the cores have idle time. A crowd would only cost time, because many tests
keep up a load for as long as they run.
"""

import os
import subprocess
import time
import zlib

from .. import processes
from . import needs
from .process import Child

FEWEST_PER_CORE, MOST_PER_CORE = 2, 8
SAMPLE_S = 0.2
IDLE_ENOUGH = 0.1
SUDO_REFRESH_S = 60


class Cores:
    def __init__(self):
        self.names = {f"cpu{number}" for number in os.sched_getaffinity(0)}
        self.restart()

    def _ticks(self):
        with open("/proc/stat", encoding="ascii") as lines:
            rows = [[int(word) for word in line.split()[1:9]] for line in lines if line.split()[0] in self.names]
        return sum(row[3] + row[4] for row in rows), sum(map(sum, rows))

    def restart(self):
        self.since, self.before = time.monotonic(), self._ticks()

    def have_room(self):
        """True at most once per sample."""
        if time.monotonic() - self.since < SAMPLE_S:
            return False
        before = self.before
        self.restart()
        return self.before[0] - before[0] > IDLE_ENOUGH * (self.before[1] - before[1])


class Schedule:
    def __init__(self, tests, jobs, report):
        self.cores, self.report = Cores(), report
        self.fewest, self.most = (jobs or per_core * len(self.cores.names) for per_core in (FEWEST_PER_CORE, MOST_PER_CORE))
        self.builds = needs.builds(tests)
        # No long test starts last. The others are mixed, because whole stages mostly wait or mostly compute.
        self.tests = sorted(tests, key=lambda test: (-test.timeout_s, test.rank == "usual", zlib.crc32(test.name.encode())))
        self.built = {}  # the Child of each build that has ended
        self.running = []
        self.blocked = set()  # the names of jobs that wait for the running build
        self.sudo_at = time.monotonic()

    def _record(self, build, outcome):
        self.built[build.name.removeprefix("build/")] = outcome
        self.blocked.clear()

    def _candidates(self, queue):
        """A scenario on booted hosts alternates between long waits and bursts. Too many would start during the waits, and
        prolong each other's load. So beyond one per core, they start only if nothing else can."""
        is_crowded = sum(child.test.root for child in self.running) >= len(self.cores.names)
        return sorted((job for job in queue if job.name not in self.blocked),
                      key=lambda job: is_crowded and job.root and queue is self.tests)

    def _take(self, queue):
        """The first job whose builds have succeeded. Jobs whose builds have not are reported on the way."""
        for job in self._candidates(queue):
            builds = [self.built.get(name) for name in needs.names(job)]
            if lacking := next((build for build in builds if build and build.status != 0), None):
                queue.remove(job)
                if job.needs is None:
                    self._record(job, lacking)
                else:
                    self.report.add_without(job, lacking)
            elif all(builds):
                queue.remove(job)
                return job
            else:
                self.blocked.add(job.name)
        return None

    def _start(self, queue):
        if job := self._take(queue):
            self.running.append(Child(job))
            self.cores.restart()

    def _keep_sudo(self):
        if os.geteuid() != 0 and time.monotonic() - self.sudo_at > SUDO_REFRESH_S:
            self.sudo_at = time.monotonic()
            if any(job.root for job in self.tests + self.builds):
                subprocess.run(["sudo", "-n", "true"], capture_output=True, check=False)

    def _step(self):
        self._keep_sudo()
        builds = sum(child.test.needs is None for child in self.running)
        tests = len(self.running) - builds
        if not builds:  # Each uses all cores.
            self._start(self.builds)
        fewest = len(self.cores.names) if builds and self.fewest < self.most else self.fewest
        if tests < fewest or (tests < self.most and self.cores.have_room()):
            self._start(self.tests)
        time.sleep(0.05)
        for child in [child for child in self.running if child.has_ended()]:
            self.running.remove(child)
            if child.test.needs is None:
                self._record(child.test, child)
            self.report.add(child)

    def _abandon(self):
        """Gives the jobs a moment to remove their files and control groups."""
        for child in self.running:
            child.interrupt()
        deadline = time.monotonic() + 5
        while self.running and time.monotonic() < deadline:
            time.sleep(0.05)
            self.running = [child for child in self.running if not child.has_ended()]
        for child in self.running:
            child.kill()

    def run(self):
        processes.become_subreaper()
        processes.nearby()  # Every job inherits what this learns.
        try:
            while self.builds or self.tests or self.running:
                self._step()
        finally:
            self._abandon()
            processes.kill_descendants(os.getpid())
