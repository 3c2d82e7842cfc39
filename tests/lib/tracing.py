"""Injects faults into the system calls of a running process, with strace."""

import contextlib
import subprocess
from collections.abc import Iterable, Iterator

from tests.lib import processes
from tests.lib.checks import Failure, Skip


@contextlib.contextmanager
def injecting(calls: str, fault: str, pids: Iterable[int], *options: str) -> Iterator[None]:
    """The fault lasts for the block. Skips the test where a process may trace only its descendants, or none."""
    targets = [f"-p{pid}" for pid in pids]
    with subprocess.Popen(["strace", "-o", "/dev/null", f"--trace={calls}", f"--inject={calls}:{fault}", *options, *targets],
                          stderr=subprocess.PIPE, text=True) as tracer:
        try:
            assert tracer.stderr is not None
            for _ in targets:
                if "attached" not in (line := tracer.stderr.readline()):
                    is_forbidden = "not permitted" in line or "ptrace_scope" in line
                    raise (Skip if is_forbidden else Failure)(f"strace cannot attach here: {line.strip()}")
            yield
        finally:
            if fault.startswith("delay"):  # strace would wait for the delayed call before it detaches.
                tracer.kill()
            else:
                processes.end(tracer)
