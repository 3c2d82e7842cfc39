"""How a test declares what it needs, and how a group of tests reports its parts."""

import contextlib
import os
import time
import traceback
from dataclasses import dataclass, field
from typing import Callable

from .checks import Failure, Skip

# The needs that are built, in their order: first what lets the most waiting begin.
BUILDS = ["helm", "install", "node", "kubelet", "image", "debs", "released", "gcc", "asan", "libfuzzer"]


@dataclass
class Test:
    """All fields after `arguments` are options. README.md explains them."""

    name: str
    function: Callable
    arguments: dict = field(default_factory=dict)
    timeout_s: float = 300
    needs: tuple = ("install",)
    long_needs: tuple = ()
    in_long: dict = field(default_factory=dict)
    not_on_etcd: str = ""
    namespaces: bool = False
    network: bool = False
    root: bool = False
    parts: list | None = None
    covers: tuple = ()
    is_seeded: bool = False
    file: str = ""  # relative to tests/
    rank: str = "usual"  # from ranks.txt
    is_broken: bool = False  # it stands for tests that cannot be found

    def __post_init__(self):
        if unknown := {need.partition(":")[0] for need in [*(self.needs or ()), *self.long_needs]} - {*BUILDS, "packages"}:
            raise Failure(f"{self.name}: there is no need {unknown.pop()!r}")

    @property
    def releases(self):
        return {need.partition(":")[2] for need in self.needs or () if need.startswith("released:")}


def options(**settings):
    """Decorates a test. It may be applied more than once."""
    def decorate(function):
        function.settings = {**getattr(function, "settings", {}), **settings}
        return function
    return decorate


def lines_of_tests(frames):
    return " ".join(f"{os.path.basename(frame.filename)}:{frame.lineno}:" for frame in frames
                    if "/tests/" in frame.filename and "/tests/lib/" not in frame.filename)


def describe(error):
    """A Failure with the lines of the test that led to it, or the traceback of anything else."""
    if not isinstance(error, Failure):
        return "".join(traceback.format_exception(error)).rstrip()
    return f"{lines_of_tests(traceback.extract_tb(error.__traceback__))} {error}".lstrip()


def report_part(name, passed, seconds, text=""):
    """The lines of a failure's text are indented, so that none is taken for another result."""
    title = f"{'ok  ' if passed else 'FAIL'} {name} ({seconds:.1f} s)"
    print(f"{title}: {text}".removesuffix(": ").replace("\n", "\n     ") + "\n", end="", flush=True)


def report_skipped_part(name, reason):
    print(f"skip {name}: {reason}\n", end="", flush=True)


@dataclass
class Part:
    passed: bool = False
    remark: str = ""


@contextlib.contextmanager
def part(name):
    """Runs one test of a group. Its failure is reported and not raised, so the group continues."""
    start, result = time.monotonic(), Part()
    try:
        yield result
    except Skip as e:
        report_skipped_part(name, e)
    except Exception as e:
        report_part(name, False, time.monotonic() - start, describe(e))
    else:
        result.passed = True
        report_part(name, True, time.monotonic() - start, result.remark or "")
