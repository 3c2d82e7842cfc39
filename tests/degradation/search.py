#!/usr/bin/python3
"""The degradation search: search.py [-j N] [-l] [SEED or FIRST..LAST ...]

Plays the scenario of each seed on the Conclave in CONCLAVE_PREFIX. If clients were served badly, it plays the seed on
etcd too, and fails if etcd served them clearly better. See README.md.
"""

import argparse
import collections
import functools
import itertools
import sys

from tests.degradation.scenario import Scenario
from tests.degradation.trial import played
from tests.lib import Failure, Skip, Target, runner

TIMEOUT_S = 480
ROUTES, KINDS = ("direct", "proxy"), ("put", "read", "keep-alive")
# By this much the share of served requests may be below etcd's. A lost member takes up to a third from both.
MILD_MARGIN, MARGIN, LOST_MEMBER_MARGIN = 0.15, 0.3, 0.45
PROGRESS = 5  # requests that etcd must complete before none of ours is a fault
SPARE_ELECTIONS = 4
PAUSE_MAX_S, DEPEND_ON_TIME = 1.5, ("lease lost", "no report")


def errors_of(requests):
    return dict(collections.Counter(r.error for r in requests if r.error).most_common(3))


def broken_promises(ours):
    """What Conclave promises whatever etcd does."""
    scenario = ours.scenario
    if not scenario.is_mild:
        return
    # On a busy machine an election can happen at any time, and may fail the requests in flight.
    if ours.victim_returns and not ours.elections and (errors := errors_of(ours.requests)):
        yield f"errors while a member joined or came back: {errors}"
    if scenario.loses_a_member and (share := ours.share_served("proxy", "put", scenario.bound_s)) < 1 - MILD_MARGIN:
        yield f"the proxy served {share:.0%} of the puts after it could have noticed the lost member"


def shortfalls(ours, etcd):
    """Where etcd did clearly better. etcd() plays the seed, and is called only if the answer depends on it."""
    scenario, bound_s = ours.scenario, ours.scenario.bound_s
    if scenario.is_outage:
        return  # When TCP resumes is a matter of luck. Leases and recovery have been checked.
    margin = LOST_MEMBER_MARGIN if scenario.loses_a_member else MILD_MARGIN if scenario.is_mild else MARGIN
    for route, kind in [*itertools.product(ROUTES, KINDS), ("direct", "bulk put")]:
        requests = ours.select(route, kind)
        if requests and not ours.completed(route, kind) and (count := etcd().completed(route, kind)) >= PROGRESS:
            yield f"no {route} {kind} completed, but {count} on etcd; errors: {errors_of(requests)}"
        elif kind in KINDS and (share := ours.share_served(route, kind, bound_s)) < 1 - margin:
            # etcd gets half the time, so that two latencies near the bound are no finding.
            if share < (theirs := etcd().share_served(route, kind, bound_s / 2)) - margin:
                yield (f"{route} {kind}: {share:.0%} served within {bound_s:.1f} s, but {theirs:.0%} in half of that on "
                       f"etcd; errors: {errors_of(requests)}")
    if ours.elections > SPARE_ELECTIONS and ours.elections > 2 * etcd().elections + SPARE_ELECTIONS:
        yield f"{ours.elections} elections, but {etcd().elections} on etcd"


def summary(result):
    shares = "/".join(f"{result.share_served(route, kind, result.scenario.bound_s):.0%}" for route in ROUTES for kind in KINDS)
    return f"served {shares}, {result.elections} elections"


def play(seed):
    scenario = Scenario.of_seed(seed)
    remarks = [str(scenario)]
    print(scenario)

    @functools.cache
    def etcd():
        with played(scenario, Target("etcd")) as result:
            remarks.append(f"etcd {summary(result)}" + "".join(f", {kind}" for kind in result.faults))
            return result

    with played(scenario, Target.from_environment()) as ours:
        remarks.append(summary(ours))
        is_timely = ours.longest_pause_s < PAUSE_MAX_S
        found = [f"{kind}: {text}" for kind, text in ours.faults.items() if is_timely or kind not in DEPEND_ON_TIME]
        if is_timely:
            found += [*broken_promises(ours), *shortfalls(ours, etcd)]
        if found:
            raise Failure("\n".join([*found, *remarks[1:]]))
    if not is_timely:
        raise Skip(f"the machine paused the clients for {ours.longest_pause_s:.1f} s, so availability was not checked")
    return "; ".join(remarks)


def seeds_of(text):
    first, _, last = text.partition("..")
    seeds = range(int(first), int(last or first) + 1)
    if not seeds:
        raise ValueError(text)
    return seeds


def main():
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter)
    parser.add_argument("-j", type=int, default=4, dest="jobs", help="number of seeds at a time (default: 4)")
    parser.add_argument("-l", action="store_true", dest="list", help="print the scenario of each seed")
    parser.add_argument("seeds", nargs="*", type=seeds_of, default=[range(1, 301)], help="default: 1..300")
    args = parser.parse_args()
    if args.jobs < 1:
        parser.error("-j must be at least 1")
    seeds = list(itertools.chain(*args.seeds))
    if args.list:
        print("\n".join(f"{seed}: {Scenario.of_seed(seed)}" for seed in seeds))
        return 0
    Target.from_environment()
    return runner.run([runner.Test(f"seed {seed}", functools.partial(play, seed), TIMEOUT_S, network=True) for seed in seeds],
                      args.jobs)


if __name__ == "__main__":
    sys.exit(main())
