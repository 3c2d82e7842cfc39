"""Runs the simulator. A seed that fails is printed, and replays exactly."""

import itertools

from tests.lib import options
from tests.lib.commands import succeeds
from tests.lib.places import ASAN_BUILD, GCC_BUILD

PROGRAM = "tests/sim/conclave-sim"


def simulate(build, seeds):
    runs = [[seed for _, seed in run] for _, run in itertools.groupby(enumerate(seeds), lambda pair: pair[1] - pair[0])]
    for run in runs:
        succeeds(build / PROGRAM, "--seeds", f"{run[0]}..{run[-1]}", "--quiet")
    return f"{len(seeds)} seeds"


@options(seeds=range(1, 101), long_seeds=range(1, 501), name="search", needs=[f"gcc:{PROGRAM}"], timeout_s=900)
def test_search(seeds):
    return simulate(GCC_BUILD, seeds)


@options(seeds=range(1, 11), long_seeds=range(1, 51), name="sanitized", needs=[f"asan:{PROGRAM}"], timeout_s=900)
def test_sanitized(seeds):
    return simulate(ASAN_BUILD, seeds)


@options(name="finds-planted-bugs", needs=[f"gcc:{PROGRAM}-bugs"], timeout_s=900)
def test_finds_planted_bugs():
    return succeeds(GCC_BUILD / f"{PROGRAM}-bugs", "--self-test")
