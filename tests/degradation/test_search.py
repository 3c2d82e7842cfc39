"""The degradation search plays the scenario of each seed on Conclave. If clients were served badly, it plays the seed on
etcd too, and fails if etcd served them clearly better. See README.md.
"""

import collections
import functools
import itertools

from tests.degradation.scenario import STATES, STEERING_SEED, STEERING_STATES, Scenario
from tests.degradation.trial import played
from tests.lib import Failure, Skip, Target, options

# Each of those below 1000 has found a fault in release 0.2.0.
SEEDS = [
    58,  # a removal while a repair backs off
    78,  # bulk writes at 20 Mbit/s
    56,  # slow disks on all members
    101,  # a member returns to a leader that was added meanwhile
    79,  # anonymous clients at a joining member
    93,  # a learner that has not caught up
    95,  # a member that receives a snapshot
    83,  # a member under repair
    104,  # a slow disk on the leader
    89,  # a partition that is longer than the TTL
    74,  # a hung disk
    125,  # a member that is cut off
    1114,  # raftd crashes; by list
    1020,  # raftd hangs; by balancer
    1002,  # stored crashes; by balancer
    1079,  # stored hangs; by name
    1061,  # gatewayd crashes; by name
    1081,  # gatewayd hangs; by list
    1052,  # a member that is cut off; by name
]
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


def kept_clients(ours):
    """No time counts here. The margin is for an election on a busy machine."""
    for route, kind in itertools.product(("direct", "shared", "shared proxy"), ("put", "read")):
        requests = [r for r in ours.steered if (r.route, r.kind) == (route, kind)]
        if (count := sum(bool(r.error) for r in requests)) > MILD_MARGIN * len(requests):
            yield f"{route} {kind}: {count} of {len(requests)} failed when the lost member should have got no clients: {errors_of(requests)}"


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
    if result.select("shared", "put"):
        shares += "/" + "/".join(f"{result.share_served('shared', kind, result.scenario.bound_s):.0%}" for kind in ("put", "read"))
    return f"served {shares}, {result.elections} elections"


@options(seeds=SEEDS, network=True, timeout_s=600,
         long_seeds=[*range(1, 3 * len(STATES) + 1), *range(STEERING_SEED, STEERING_SEED + 3 * len(STEERING_STATES))])
def test_search(seed, dry_run=False):
    scenario = Scenario.of_seed(seed)
    if dry_run:
        raise Skip(str(scenario))
    remarks = [str(scenario)]
    print(scenario)

    @functools.cache
    def etcd():
        with played(scenario, Target("etcd")) as result:
            remarks.append(f"etcd {summary(result)}" + "".join(f", {kind}" for kind in result.faults))
            return result

    with played(scenario, Target.from_environment()) as ours:
        remarks.append(summary(ours))
        for kind in ("put", "read") if scenario.entry else ():
            print(f"shared {kind}s:", *(f"{r.start - ours.start:.1f}+{r.seconds:.1f}" for r in ours.select("shared", kind)))
        is_timely = ours.longest_pause_s < PAUSE_MAX_S
        found = [f"{kind}: {text}" for kind, text in ours.faults.items() if is_timely or kind not in DEPEND_ON_TIME]
        found += kept_clients(ours)
        if is_timely:
            found += [*broken_promises(ours), *shortfalls(ours, etcd)]
        if found:
            raise Failure("\n".join([*found, *remarks[1:]]))
    if ours.steered:
        remarks.append(f"{sum(bool(r.error) for r in ours.steered)} of {len(ours.steered)} steered requests failed")
    if not is_timely:
        remarks.append(f"the machine paused the clients for {ours.longest_pause_s:.1f} s, so latencies were not checked")
        if not ours.steered:
            raise Skip(remarks[-1])
    return "; ".join(remarks)
