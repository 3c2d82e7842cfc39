"""How tests look at the log and the metrics of a server.

Both trail the event that they report: a thread writes the log, and a daemon may respond before it counts. So while the
server runs, they can only be read inside until() and throughout(), or through the methods here.
"""

import re
from pathlib import Path

from tests.lib import processes
from tests.lib.checks import WAIT_S, Failure, expect, require_awaited, until

TAIL_CHARACTERS = 3000
START_LINE = "==== start"  # A member's log gets it before each start.


def _count(wanted, text):
    return len(wanted.findall(text)) if isinstance(wanted, re.Pattern) else text.count(wanted)


class Log:
    """For a class with `log_path` and `proc`, the Popen object that writes there or None.
    `wanted` is a text or a compiled pattern, and `since` a value of log_mark() or start_mark()."""

    def _is_logging(self):
        return self.proc is not None and self.proc.poll() is None

    def _read_log(self):
        try:
            return Path(self.log_path).read_text(errors="replace")
        except FileNotFoundError:
            return ""

    def flush_log(self):
        """Returns when the file has all that was logged so far, unless the process is paused."""
        if self._is_logging():
            processes.wait_helper_threads_idle(self.proc.pid)

    def log(self, since=0):
        if self._is_logging():
            require_awaited("the log of a running process")
        return self._read_log()[since:]

    def log_tail(self):
        """For the message of a failure."""
        self.flush_log()
        return self._read_log()[-TAIL_CHARACTERS:]

    def log_mark(self):
        self.flush_log()
        return len(self._read_log())

    def start_mark(self):
        return max(self._read_log().rfind(START_LINE), 0)

    def raft_log_start(self):
        """The first index of the Raft log, as of the furthest compaction that is logged; 0 if none is."""
        return max(map(int, re.findall(r"the log begins at (\d+)", self.log())), default=0)

    def wait_log(self, wanted, since=0, count=1, timeout_s=WAIT_S):
        """Returns the log since the mark."""
        until(lambda: f"{self} logs {wanted!r}{f' {count} times' * (count > 1)}:\n{self.log_tail()}",
              lambda: _count(wanted, self.log(since)) >= count, timeout_s)
        self.flush_log()
        return self._read_log()[since:]

    def expect_not_logged(self, wanted, since=0, more_than=0):
        """Delay cannot make this fail, and the flush keeps it from passing too early."""
        expect(f"{self} has a log", Path(self.log_path).exists())
        self.flush_log()
        text = self._read_log()[since:]
        if (count := _count(wanted, text)) > more_than:
            lines = "\n".join(line for line in text.splitlines() if _count(wanted, line))
            raise Failure(f"{self} has logged {wanted!r} {count} times, but may {more_than} times:\n{lines[-TAIL_CHARACTERS:]}")

    def wait_log_exactly(self, wanted, count=1, since=0):
        self.wait_log(wanted, since, count)
        self.expect_not_logged(wanted, since, count)


class Metrics:
    """For a class with `http(path)`, which returns a status and a text. `name` includes the labels. If it ends with `*`, it
    stands for the sum of all samples that begin like it, which may be none. A grpc-proxy has its own at the `path` /proxy/metrics."""

    def _scrape(self, path):
        return self.http(path)

    def metric(self, name, path=None):
        """None if the server does not respond or lacks it."""
        require_awaited("a metric")
        usual_path = "/proxy/metrics" if name.startswith("conclave_proxyd_") else "/metrics"
        status, text = self._scrape(path or usual_path)
        samples = [line.rpartition(" ") for line in text.splitlines()]
        if status == 200 and name.endswith("*"):
            return sum(float(value) for key, _, value in samples if key.startswith(name[:-1]))
        return next((float(value) for key, _, value in samples if key == name), None)

    def wait_metric(self, name, wanted, path=None, timeout_s=WAIT_S):
        """`wanted` is a number, or a function that accepts one. Returns the value."""
        value = None

        def is_reached():
            nonlocal value
            value = self.metric(name, path)
            return value is not None and (wanted(value) if callable(wanted) else value == wanted)
        until(lambda: f"{name} of {self} becomes {'as wanted' if callable(wanted) else wanted} (last value: {value})",
              is_reached, timeout_s)
        return value

    def metric_mark(self, name, path=None):
        """The value from which to measure a change."""
        return self.wait_metric(name, lambda _: True, path)

    def expect_metric_at_most(self, name, limit, path=None):
        """For a counter, which delay only lowers, and for a gauge that must never exceed the limit."""
        value = self.metric_mark(name, path)
        expect(f"{name} of {self} is {value:g}, and may be {limit:g}", value <= limit)
