"""How a test states what it expects. To wait for something, it uses until()."""

import time

from harness import Failure

_TRUE = object()


def expect(what, got, wanted=_TRUE):
    """Fails unless `got` equals `wanted`, or is true if nothing is wanted. Returns `got`."""
    if not isinstance(what, str):
        raise TypeError("the first argument of expect() is the description")
    if wanted is _TRUE:
        if not got:
            raise Failure(f"{what}: got {got!r}")
    elif got != wanted:
        raise Failure(f"{what}: got {got!r}, wanted {wanted!r}")
    return got


def throughout(what, predicate, seconds, pause_s=0.1):
    """Fails as soon as predicate() is false. For a condition that has to outlast something, such as a TTL."""
    start = time.monotonic()
    while True:
        elapsed = time.monotonic() - start
        if not predicate():
            raise Failure(f"no longer true after {elapsed:.1f} s: {what}")
        if elapsed >= seconds:
            return
        time.sleep(pause_s)
