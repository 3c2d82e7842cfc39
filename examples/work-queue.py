#!/usr/bin/python3
"""A FIFO work queue. Needs connection.py.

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
from collections.abc import Callable
from functools import partial
from typing import TypeVar

import etcd3
from connection import ERRORS, connect, recover, wait_for_change
from etcd3 import etcdrpc
from etcd3.utils import increment_last_byte

PREFIX = b"/queue/"
JOBS, CLAIMS, RESULTS = PREFIX + b"jobs/", PREFIX + b"claims/", PREFIX + b"results/"
TTL = 5
T = TypeVar("T")


def retry(etcd: etcd3.Etcd3Client, action: Callable[[], T]) -> T:
    """A request that fails may have been applied, so the action must be safe to repeat."""
    while True:
        try:
            return action()
        except ERRORS as error:
            recover(etcd, error)


def add(etcd: etcd3.Etcd3Client, job: bytes) -> None:
    ops = etcd.transactions
    etcd.transaction(compare=[ops.create(JOBS + job) == 0, ops.create(RESULTS + job) == 0],
                     success=[ops.put(JOBS + job, b"")], failure=[])


class Worker:
    def __init__(self, etcd: etcd3.Etcd3Client) -> None:
        self.etcd = etcd
        self.lease = retry(etcd, partial(etcd.lease, TTL))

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
                sort_target="CREATE", sort_order="ASCEND"), etcd.timeout, metadata=etcd.metadata)
            for kv in oldest.kvs:
                job = kv.key.removeprefix(JOBS)
                if job not in claimed:
                    # The next read of the claims tells whether this worked, even if the response is lost.
                    etcd.transaction(compare=[ops.create(kv.key) == kv.create_revision, ops.create(CLAIMS + job) == 0],
                                     success=[ops.put(CLAIMS + job, b"", self.lease)], failure=[])
                    break
            else:
                wait_for_change(etcd, PREFIX, increment_last_byte(PREFIX), claims.header.revision, timeout=1)

    def run(self, command: list[str], job: bytes) -> bytes | None:
        """The command's exit status and output, or None if the claim has expired."""
        with subprocess.Popen([*command, os.fsdecode(job)], stdout=subprocess.PIPE) as process:
            while True:
                try:
                    output = process.communicate(timeout=1)[0]
                    return b"%d %s" % (process.returncode, output[:65536])
                except subprocess.TimeoutExpired:
                    if not retry(self.etcd, self.renew):
                        process.kill()
                        return None

    def finish(self, job: bytes, claim: int, result: bytes) -> None:
        ops = self.etcd.transactions
        self.etcd.transaction(
            compare=[ops.create(CLAIMS + job) == claim],
            success=[ops.put(RESULTS + job, result), ops.delete(JOBS + job), ops.delete(CLAIMS + job)], failure=[])

    def work(self, command: list[str]) -> None:
        while True:
            job, claim = retry(self.etcd, self.claim)
            print("running", os.fsdecode(job), flush=True)
            result = self.run(command, job)
            if result is not None:
                retry(self.etcd, partial(self.finish, job, claim, result))


if __name__ == "__main__":
    if len(sys.argv) < 3 or sys.argv[1] not in ("add", "work"):
        sys.exit(f"usage: {sys.argv[0]} add JOB... | work COMMAND...")
    if sys.argv[1] == "work" and shutil.which(sys.argv[2]) is None:
        sys.exit(f"{sys.argv[2]}: command not found")
    client = connect()
    if sys.argv[1] == "add":
        for name in sys.argv[2:]:
            retry(client, partial(add, client, os.fsencode(name)))
    else:
        with contextlib.suppress(KeyboardInterrupt):
            Worker(client).work(sys.argv[2:])
