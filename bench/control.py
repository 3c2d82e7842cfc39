"""Measures the machine during a benchmark, so that its pauses can be told from those of the server."""

import os
import resource
import tempfile
import threading
import time
from collections.abc import Callable

from servers import TICKS

TIMER_S, DISK_S = 0.005, 0.02  # between two operations of each probe


class Probe:
    """Repeats an operation at a fixed rate. As in the load generator, a latency counts from when it was due."""

    def __init__(self, period_s: float, operation: Callable[[], object]) -> None:
        self.latencies_ms: list[float] = []
        self.taken = 0
        self.is_closed = False
        self.thread = threading.Thread(target=self.run, args=(period_s, operation), daemon=True)
        self.thread.start()

    def run(self, period_s: float, operation: Callable[[], object]) -> None:
        due = time.monotonic()
        while not self.is_closed:
            due += period_s
            time.sleep(max(due - time.monotonic(), 0))
            operation()
            self.latencies_ms.append((time.monotonic() - due) * 1e3)

    def take(self) -> list[float]:
        """The latencies since the last call."""
        latencies = self.latencies_ms[self.taken:]
        self.taken += len(latencies)
        return latencies

    def close(self) -> None:
        self.is_closed = True
        self.thread.join()


def quantile(values: list[float], share: float) -> float:
    return sorted(values)[min(int(share * len(values)), len(values) - 1)] if values else float("nan")


def busy_s() -> float:
    """The CPU time of everything but this process, including what the hypervisor has taken."""
    with open("/proc/stat") as f:
        user, nice, system, _, _, irq, softirq, steal = map(int, f.readline().split()[1:9])
    own = resource.getrusage(resource.RUSAGE_SELF)
    return (user + nice + system + irq + softirq + steal) / TICKS - own.ru_utime - own.ru_stime


class Control:
    """A timer, and a write of one block with fdatasync in `directory`."""

    def __init__(self, directory: str) -> None:
        self.file = tempfile.TemporaryFile(dir=directory, buffering=0)
        self.timer = Probe(TIMER_S, lambda: None)
        self.disk = Probe(DISK_S, self.sync)

    def sync(self) -> None:
        os.pwrite(self.file.fileno(), bytes(4096), 0)
        os.fdatasync(self.file.fileno())

    def close(self) -> None:
        self.timer.close()
        self.disk.close()
        self.file.close()
