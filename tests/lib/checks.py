"""How a test states what it expects, waits for it, or declines to run."""

import contextlib
import resource
import threading
import time

WAIT_S = 30  # enough for a start or an election on a busy machine
FIRST_PAUSE_S, LATER_PAUSE_S, PAUSE_PER_WAIT = 0.02, 0.1, 0.15
PAUSE_PER_CPU, LONGEST_PAUSE_S = 12, 0.3
SHOWN_CHARACTERS = 2000
_TRUE = object()
_awaited = {}  # by thread: the descriptions of its waits, the outermost first


class Failure(Exception):
    """An expectation did not hold."""


class Skip(Exception):
    """The test cannot run here. The argument is the reason."""


class Race(BaseException):
    """The test is written so that it can fail by chance. Not an Exception, so that no handler swallows it."""


@contextlib.contextmanager
def _awaiting(what):
    waits = _awaited.setdefault(threading.get_ident(), [])
    waits.append(what)
    try:
        yield
    finally:
        waits.pop()


def require_awaited(what):
    if not _awaited.get(threading.get_ident()):
        raise Race(f"{what} can only be awaited; see tests/lib/README.md")


def current_waits():
    """What all threads are waiting for."""
    texts = []
    for what in [what for waits in list(_awaited.values()) for what in waits]:
        try:
            texts.append(_text(what))
        except Exception as e:  # It may rely on a first poll, which has not ended.
            texts.append(f"{what.__qualname__} ({e!r})")
    return texts


def _text(what):
    with _awaiting("the description of a failure"):  # It may quote a log.
        return what() if callable(what) else what


def _shown(value):
    text = repr(value)
    return text if len(text) <= SHOWN_CHARACTERS else f"{text[:SHOWN_CHARACTERS]}... ({len(text)} characters)"


def expect(what, got, wanted=_TRUE):
    """Fails unless `got` equals `wanted`, or is true if nothing is wanted. Returns `got`.
    Here and below, `what` is a text, or a function that makes one when it is needed."""
    if wanted is _TRUE:
        if not (isinstance(what, str) or callable(what)):  # Swapped arguments would always pass.
            raise TypeError("the first argument of expect() is the description")
        if callable(got):
            raise TypeError("expect() takes a value, and a function is always true; use until()")
        if not got:
            raise Failure(f"{_text(what)}: got {_shown(got)}")
    elif got != wanted:
        raise Failure(f"{_text(what)}: got {_shown(got)}, wanted {_shown(wanted)}")
    return got


def expect_in(part, text):
    if part not in text:
        raise Failure(f"expected {part!r} in:\n{text}")
    return True


def _cpu_s():
    children = resource.getrusage(resource.RUSAGE_CHILDREN)
    return time.thread_time() + children.ru_utime + children.ru_stime


def until(what, predicate, timeout_s=WAIT_S, pause_s=None, despite=()):
    """Polls until predicate() is true, and returns its value. An exception of the classes `despite` counts as false.
    Without `pause_s`, the pauses grow during a long wait. An expensive predicate, such as one that starts a program, is polled
    less often, unless `pause_s` is 0."""
    start = time.monotonic()
    with _awaiting(what):
        while True:
            error, cpu_s = "", _cpu_s()
            try:
                if value := predicate():
                    return value
            except despite as e:
                error = f": {e}"
            waited_s = time.monotonic() - start
            if waited_s > timeout_s:
                raise Failure(f"not within {timeout_s} s: {_text(what)}{error}")
            least_s = min(max(FIRST_PAUSE_S, PAUSE_PER_WAIT * waited_s), LATER_PAUSE_S) if pause_s is None else pause_s
            time.sleep(least_s and max(least_s, min(PAUSE_PER_CPU * (_cpu_s() - cpu_s), LONGEST_PAUSE_S)))


def throughout(what, predicate, seconds, pause_s=0.1):
    """Fails as soon as predicate() is false. For a condition that has to outlast something, such as a TTL."""
    start = time.monotonic()
    with _awaiting(what):
        while True:
            elapsed = time.monotonic() - start
            if not predicate():
                raise Failure(f"no longer true after {elapsed:.1f} s: {_text(what)}")
            if elapsed >= seconds:
                return
            time.sleep(pause_s)


def hold(reason, seconds):
    """Lets time pass where the duration is the point: a fault lasts, a client is slow, a TTL runs out. The test must
    also pass if this takes much longer, or if nothing else gets to run meanwhile."""
    with _awaiting(f"{seconds:g} s pass: {reason}"):
        time.sleep(seconds)
