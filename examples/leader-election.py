#!/usr/bin/python3
"""Leader election: one of several candidates does a periodic task. Needs python3-etcd3.

    examples/leader-election.py alice    # and others in further terminals

The leader is the candidate whose lease holds the leader key. The key's create revision is its term.

Guarantees: each term has one leader, and terms increase. The task's write succeeds only during the
writer's term, even if the writer was paused or cut off. A leader that exits is replaced at once, and
one that dies is replaced after the TTL.
Does not guarantee: that a deposed leader knows it yet. For effects outside the cluster, use the term
as a fencing token, as in fenced-lock.sh.
"""

import contextlib
import os
import signal
import sys
import time

import etcd3
import grpc
from etcd3 import etcdrpc

LEADER_KEY = b"/election/leader"
TASK_KEY = b"/election/last-run"
TTL = 5


def connect() -> etcd3.Etcd3Client:
    host, port = os.environ.get("ETCDCTL_ENDPOINTS", "127.0.0.1:2379").removeprefix("http://").split(":")
    # This program repeats failed calls itself. gRPC 1.51's retries can block a stream forever when the server stops.
    options = [("grpc.max_reconnect_backoff_ms", 1000), ("grpc.enable_retries", 0)]
    return etcd3.client(host, int(port), timeout=2, grpc_options=options)


def wait_for_change(etcd: etcd3.Etcd3Client, revision: int, timeout: float) -> None:
    """Until a change after `revision`, a compaction or the timeout. The caller then reads again."""
    # etcd.watch() reconnects in a busy loop while the cluster is unreachable, so this uses the stub.
    create = etcdrpc.WatchCreateRequest(key=LEADER_KEY, start_revision=revision + 1)
    stream = etcdrpc.WatchStub(etcd.channel).Watch(iter([etcdrpc.WatchRequest(create_request=create)]), timeout)
    try:
        for response in stream:
            if response.events or response.compact_revision:
                return
    except grpc.RpcError as error:
        if error.code() != grpc.StatusCode.DEADLINE_EXCEEDED:
            raise
    finally:
        stream.cancel()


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
                wait_for_change(etcd, listing.header.revision, timeout=1)
            except (etcd3.Etcd3Exception, grpc.RpcError) as error:
                print(f"retrying after {error!r}", file=sys.stderr)
                time.sleep(0.5)
    finally:
        if lease is not None:
            with contextlib.suppress(etcd3.Etcd3Exception, grpc.RpcError):  # then it expires
                lease.revoke()


if __name__ == "__main__":
    if len(sys.argv) != 2:
        sys.exit(f"usage: {sys.argv[0]} NAME")
    signal.signal(signal.SIGTERM, signal.default_int_handler)
    with contextlib.suppress(KeyboardInterrupt):
        campaign(connect(), sys.argv[1])
