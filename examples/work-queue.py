#!/usr/bin/python3
"""A FIFO work queue. Needs python3-etcd3.

    examples/work-queue.py add job1 job2 job3
    examples/work-queue.py work echo processed    # runs "echo processed JOB"; start any number
    build/root/bin/conclavectl get --prefix /queue/results/

A job is a key, ordered by its create revision. A worker claims it with a key on a lease, and
exchanges both for a result in one transaction.

Guarantees: jobs are first claimed in the order in which they were added. No job is lost: that of a
dead worker is claimed again after the TTL. Each job gets exactly one result. Adding a job that is queued
or has a result does nothing, so a producer can repeat itself after any failure.
Does not guarantee: that a job runs only once, so make jobs idempotent. With several workers, jobs
may finish in any order. Results stay until you delete them. For each claim the server sorts all
queued jobs, so this suits short queues.
"""

import contextlib
import os
import shutil
import subprocess
import sys
import time
from collections.abc import Callable
from functools import partial
from typing import TypeVar

import etcd3
import grpc
from etcd3 import etcdrpc
from etcd3.utils import increment_last_byte

PREFIX = b"/queue/"
JOBS, CLAIMS, RESULTS = PREFIX + b"jobs/", PREFIX + b"claims/", PREFIX + b"results/"
TTL = 5
T = TypeVar("T")


def connect() -> etcd3.Etcd3Client:
    host, port = os.environ.get("ETCDCTL_ENDPOINTS", "127.0.0.1:2379").removeprefix("http://").split(":")
    # This program repeats failed calls itself. gRPC 1.51's retries can block a stream forever when the server stops.
    options = [("grpc.max_reconnect_backoff_ms", 1000), ("grpc.enable_retries", 0)]
    return etcd3.client(host, int(port), timeout=2, grpc_options=options)


def wait_for_change(etcd: etcd3.Etcd3Client, revision: int, timeout: float) -> None:
    """Until a change after `revision`, a compaction or the timeout. The caller then reads again."""
    # etcd.watch() reconnects in a busy loop while the cluster is unreachable, so this uses the stub.
    create = etcdrpc.WatchCreateRequest(key=PREFIX, range_end=increment_last_byte(PREFIX), start_revision=revision + 1)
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


def retry(action: Callable[[], T]) -> T:
    """A request that fails may have been applied, so the action must be safe to repeat."""
    while True:
        try:
            return action()
        except (etcd3.Etcd3Exception, grpc.RpcError) as error:
            print(f"retrying after {error!r}", file=sys.stderr)
            time.sleep(0.5)


def add(etcd: etcd3.Etcd3Client, job: bytes) -> None:
    ops = etcd.transactions
    etcd.transaction(compare=[ops.create(JOBS + job) == 0, ops.create(RESULTS + job) == 0],
                     success=[ops.put(JOBS + job, b"")], failure=[])


class Worker:
    def __init__(self, etcd: etcd3.Etcd3Client) -> None:
        self.etcd = etcd
        self.lease = retry(partial(etcd.lease, TTL))

    def renew(self) -> bool:
        return any(response.TTL > 0 for response in self.lease.refresh())

    def claim(self) -> tuple[bytes, int]:
        """Waits for a job. Returns it with the revision of our claim."""
        etcd, ops = self.etcd, self.etcd.transactions
        while True:
            if not self.renew():
                self.lease = etcd.lease(TTL)
            claims = etcd.get_prefix_response(CLAIMS)
            for kv in claims.kvs:
                if kv.lease == self.lease.id:
                    return kv.key.removeprefix(CLAIMS), kv.create_revision
            claimed = {kv.key.removeprefix(CLAIMS) for kv in claims.kvs}
            # etcd.get_prefix() ignores its limit, so this uses the stub too.
            oldest = etcd.kvstub.Range(etcdrpc.RangeRequest(
                key=JOBS, range_end=increment_last_byte(JOBS), limit=len(claimed) + 1,
                sort_target="CREATE", sort_order="ASCEND"), etcd.timeout)
            for kv in oldest.kvs:
                job = kv.key.removeprefix(JOBS)
                if job not in claimed:
                    # The next read of the claims tells whether this worked, even if the response is lost.
                    etcd.transaction(compare=[ops.create(kv.key) == kv.create_revision, ops.create(CLAIMS + job) == 0],
                                     success=[ops.put(CLAIMS + job, b"", self.lease)], failure=[])
                    break
            else:
                wait_for_change(etcd, claims.header.revision, timeout=1)

    def run(self, command: list[str], job: bytes) -> bytes | None:
        """The command's exit status and output, or None if the claim has expired."""
        with subprocess.Popen([*command, os.fsdecode(job)], stdout=subprocess.PIPE) as process:
            while True:
                try:
                    output = process.communicate(timeout=1)[0]
                    return b"%d %s" % (process.returncode, output[:65536])
                except subprocess.TimeoutExpired:
                    if not retry(self.renew):
                        process.kill()
                        return None

    def finish(self, job: bytes, claim: int, result: bytes) -> None:
        ops = self.etcd.transactions
        self.etcd.transaction(
            compare=[ops.create(CLAIMS + job) == claim],
            success=[ops.put(RESULTS + job, result), ops.delete(JOBS + job), ops.delete(CLAIMS + job)], failure=[])

    def work(self, command: list[str]) -> None:
        while True:
            job, claim = retry(self.claim)
            print("running", os.fsdecode(job), flush=True)
            result = self.run(command, job)
            if result is not None:
                retry(partial(self.finish, job, claim, result))


if __name__ == "__main__":
    if len(sys.argv) < 3 or sys.argv[1] not in ("add", "work"):
        sys.exit(f"usage: {sys.argv[0]} add JOB... | work COMMAND...")
    if sys.argv[1] == "work" and shutil.which(sys.argv[2]) is None:
        sys.exit(f"{sys.argv[2]}: command not found")
    client = connect()
    if sys.argv[1] == "add":
        for name in sys.argv[2:]:
            retry(partial(add, client, os.fsencode(name)))
    else:
        with contextlib.suppress(KeyboardInterrupt):
            Worker(client).work(sys.argv[2:])
