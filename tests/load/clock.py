"""A clock for daemons that a test can hold back, so that its steps fit into a fixed time of the product on any machine.

libfaketime reads the time from a file, which a thread rewrites. Its own rates would not do: a change of rate makes the time
jump, or makes daemons disagree that compare their timestamps.
"""

import contextlib
import ctypes
import datetime
import math
import os
import tempfile
import threading
import time

from tests.lib import Cluster, expect, until
from tests.recovery.revision_times import FAKETIME

TICK_S = 0.004
STEP_S_MAX = 0.02  # A pause of the machine does not count.
CRAWL = 0.01  # Not zero, because a request may wait for a short timer.

LIBC = ctypes.CDLL(None)
LIBC.sem_open.restype = ctypes.c_void_p


class Clock:
    """It runs within a `with` statement. `environment` makes a process use it."""

    def __init__(self):
        self._now, self._crawls_from = time.time(), math.inf
        self._directory = tempfile.TemporaryDirectory(prefix="clock-", dir="/dev/shm")  # A rename can wait for a disk.
        self._path = f"{self._directory.name}/now"
        self._shared = f"/{os.path.basename(self._directory.name)}.shared"
        self._lock = threading.Lock()
        self._ending, self._thread = threading.Event(), threading.Thread(target=self._run, daemon=True)
        self.environment = {"LD_PRELOAD": FAKETIME, "FAKETIME_TIMESTAMP_FILE": self._path, "FAKETIME_NO_CACHE": "1",
                            "FAKETIME_DONT_FAKE_MONOTONIC": "0", "NO_FAKE_STAT": "1", "TZ": "UTC0",
                            "FAKETIME_SHARED": f"{self._shared} {self._shared}",
                            "ASAN_OPTIONS": os.environ.get("ASAN_OPTIONS", "") + ":verify_asan_link_order=0"}

    def __enter__(self):
        # libfaketime would make its own semaphore and shared memory, which a killed process leaves behind.
        expect("a semaphore", LIBC.sem_open(self._shared.encode(), os.O_CREAT, 0o600, 1))
        with open("/dev/shm" + self._shared, "xb") as file:
            file.truncate(4096)
        self._set(self._now)
        self._thread.start()
        return self

    def __exit__(self, *_):
        self._ending.set()
        self._thread.join()
        self._directory.cleanup()
        LIBC.sem_unlink(self._shared.encode())
        LIBC.shm_unlink(self._shared.encode())

    def _set(self, now):
        with open(self._path + ".new", "w", encoding="ascii") as file:
            file.write(f"{datetime.datetime.fromtimestamp(now, datetime.UTC):%Y-%m-%d %H:%M:%S.%f}\n")
        with self._lock:
            os.replace(self._path + ".new", self._path)
            self._now = now

    def read(self):
        """What the daemons see, in seconds."""
        with self._lock:
            return self._now

    def _run(self):
        last = time.monotonic()
        while not self._ending.wait(TICK_S):
            elapsed = time.monotonic() - last
            last += elapsed
            self._set(self._now + min(elapsed, STEP_S_MAX) * (1 if self._now < self._crawls_from else CRAWL))

    @contextlib.contextmanager
    def within(self, seconds):
        """Once the block has taken this long, the clock crawls until its end. The innermost block decides."""
        outer, self._crawls_from = self._crawls_from, self.read() + seconds
        try:
            yield
        finally:
            self._crawls_from = outer

    def run_for(self, seconds):
        """Returns when this much has passed for the daemons, also where the clock would crawl."""
        with self.within(seconds):
            until(f"{seconds} s pass for the daemons", lambda: self._now >= self._crawls_from)


class ClockedCluster(Cluster):
    """Its members and proxies share `clock`."""

    def __init__(self, *arguments, **settings):
        super().__init__(*arguments, **settings)
        self.clock = Clock().__enter__()  # start() may precede the `with` statement.
        for member in self.members:
            member.environment |= self.clock.environment

    def __exit__(self, *exception):
        try:
            super().__exit__(*exception)
        finally:
            self.clock.__exit__()

    def _new_member(self, letter):
        member = super()._new_member(letter)
        member.environment |= self.clock.environment
        return member


@contextlib.contextmanager
def short_hang(member):
    """The disk hangs for less than the second after which lib/flow/admission/request_class.c admits more requests, and no request times out."""
    with member.cluster.clock.within(0.2):
        member.disk.hang()
        yield
        member.disk.heal()
