"""Fixed seeds of the degradation search. Each has found a fault in release 0.2.0."""

from tests.degradation import search
from tests.lib import options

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
]


@options(cases=SEEDS, network=True, timeout_s=search.TIMEOUT_S)
def test_seed(seed):
    return search.play(seed)
