"""Searches for faults of members and proxies, one round for each seed.

A seed decides a round's TLS, auth, proxies and steps, but not the scheduling of processes, so a replay may need several
attempts.
"""

from tests.lib import Failure, expect, harness, options
from tests.lib.places import ASAN_PREFIX
from tests.server.careless import ACTIONS
from tests.server.faults import FAULTS
from tests.server.round import Round

KINDS = [*ACTIONS, *FAULTS]
ALL_STEPS = len(KINDS)


def search(name, target, seed, steps, seconds, only, valgrind=False):
    expect(f"{only} are among {KINDS}", set(only) <= set(KINDS))
    one = Round(target, seed, only, valgrind)
    try:
        return one.run(steps, seconds)
    except Failure as e:
        more = f" --with only={','.join(only)}" * bool(only) + " --with valgrind" * valgrind
        raise Failure(f"{e}\nreplay with: ./check server/search/{name} --seeds {seed} "
                      f"--with steps={max(one.steps, 1)}{more}") from None


# Four seeds in a row have each combination of TLS and auth. Unless told otherwise, they divide the kinds of step.
@options(seeds=[6, 7], long_seeds=range(1, 9), in_long={"steps": ALL_STEPS}, needs=["asan:install-servers"],
         namespaces=True, timeout_s=600)
def test_sanitized(seed, steps=0, seconds=0.0, only=()):
    if not (steps or seconds):
        only = only or KINDS[seed % 4::4]
        steps = len(only)
    return search("sanitized", harness.Target("conclave", ASAN_PREFIX), seed, steps, seconds, only)


@options(seeds=[7, 10], namespaces=True, timeout_s=600)
def test_installed(target, seed, steps=ALL_STEPS, seconds=0.0, only=(), valgrind=False):
    """Without sanitizers, the daemons' memory is checked too."""
    return search("installed", target, seed, steps, seconds, only, valgrind)
