"""Makes one daemon of a member fail while a `with` block lasts."""

import contextlib
import os
import signal
import threading
from collections.abc import Iterator

from tests.lib.cluster import Member

LIFE_S = 0.3  # Most lives are long enough to take requests.
POLL_S = 0.1


@contextlib.contextmanager
def failing(member: Member, daemon: str, how: str) -> Iterator[None]:
    """It "crashes" after each start, or "hangs" until the supervisor replaces it."""
    end, signaled = threading.Event(), []

    def follow() -> None:
        while not (signaled and how == "hangs") and not end.wait(POLL_S):
            pid = member.pid(daemon)
            if pid and pid not in signaled and not (signaled and end.wait(LIFE_S)):
                signaled.append(pid)
                with contextlib.suppress(ProcessLookupError):
                    os.kill(pid, signal.SIGKILL if how == "crashes" else signal.SIGSTOP)

    thread = threading.Thread(target=follow, daemon=True)
    thread.start()
    try:
        yield
    finally:
        end.set()
        thread.join()
        member.resume(signaled[-1:])
