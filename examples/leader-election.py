#!/usr/bin/python3
"""Leader election: one of several candidates does a periodic task. Needs connection.py.

    examples/leader-election.py alice    # and others in further terminals

The leader is the candidate whose lease holds the leader key. The key's create revision is its term.

Guarantees: each term has one leader, and terms increase. The task's write succeeds only during the
writer's term, even if the writer was paused or cut off. A leader that exits is replaced at once, and
one that dies is replaced after the TTL.
Does not guarantee: that a deposed leader knows it yet. For effects outside the cluster, use the term
as a fencing token, as in fenced-lock.sh.
"""

import contextlib
import signal
import sys

import etcd3
from connection import ERRORS, connect, recover, wait_for_change

LEADER_KEY = b"/election/leader"
TASK_KEY = b"/election/last-run"
TTL = 5


def run_task(etcd: etcd3.Etcd3Client, name: str, term: int) -> None:
    ops = etcd.transactions
    etcd.transaction(compare=[ops.create(LEADER_KEY) == term], success=[ops.put(TASK_KEY, f"{term} {name}")], failure=[])


def campaign(etcd: etcd3.Etcd3Client, name: str) -> None:
    ops = etcd.transactions
    lease, known_term = None, 0
    try:
        while True:
            try:
                if lease is None or not any(response.TTL > 0 for response in lease.refresh()):
                    lease = etcd.lease(TTL)
                # Only this read says who leads, so a write with an unknown outcome needs no special care.
                listing = etcd.get_response(LEADER_KEY)
                if not listing.kvs:
                    etcd.transaction(compare=[ops.create(LEADER_KEY) == 0],
                                     success=[ops.put(LEADER_KEY, name, lease)], failure=[])
                    continue
                leader = listing.kvs[0]
                if leader.create_revision != known_term:
                    known_term = leader.create_revision
                    role = "leading" if leader.lease == lease.id else f"following {leader.value.decode()}"
                    print(f"term {known_term}: {role}", flush=True)
                if leader.lease == lease.id:
                    run_task(etcd, name, leader.create_revision)
                wait_for_change(etcd, LEADER_KEY, b"", listing.header.revision, timeout=1)
            except ERRORS as error:
                recover(etcd, error)
    finally:
        if lease is not None:
            with contextlib.suppress(*ERRORS):  # then it expires
                lease.revoke()


if __name__ == "__main__":
    if len(sys.argv) != 2:
        sys.exit(f"usage: {sys.argv[0]} NAME")
    signal.signal(signal.SIGTERM, signal.default_int_handler)
    with contextlib.suppress(KeyboardInterrupt):
        campaign(connect(), sys.argv[1])
