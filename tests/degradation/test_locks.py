"""A waiter that leaves a member in trouble neither blocks the lock nor makes two clients hold it."""

import contextlib
import os
import signal
from concurrent.futures import ThreadPoolExecutor

from tests.lib import Cluster, error_of, expect, options, until
from tests.lib.wire.protobuf import msg

METHODS = {"lock": "/v3lockpb.Lock/Lock", "campaign": "/v3electionpb.Election/Campaign"}


def take(client, lease, method="lock", timeout=30):
    return client.call(METHODS[method], msg((1, "lock"), (2, lease)), timeout=timeout)


def queue(client):
    return sorted(kv.lease for kv in client.range("lock/", prefix=True).kvs)


@contextlib.contextmanager
def without_stored(member):
    stored = next(p for p in member.processes() if "stored" in p["name"])
    os.kill(stored["parent"], signal.SIGSTOP)
    try:
        os.kill(stored["pid"], signal.SIGKILL)
        yield
    finally:
        os.kill(stored["parent"], signal.SIGCONT)


@contextlib.contextmanager
def cut_off(member):
    member.cluster.links.cut(member)
    yield
    member.cluster.heal()


@options(network=True, cases=("stored-lock-member", "cut-lock-member", "cut-campaign-member", "cut-lock-proxy",
                              "cut-campaign-proxy"))
def test_lock_taken_elsewhere_outlasts_the_first_call(case):
    trouble, method, route = case.split("-")
    with Cluster(3) as cluster:
        cluster.start()
        leader, member = cluster.wait_leader(), cluster.followers()[0]
        elsewhere = cluster.add_proxy() if route == "proxy" else leader
        with elsewhere.client() as client, member.client() as stranded, ThreadPoolExecutor(1) as pool:
            first, second = client.grant(300), client.grant(300)
            take(client, first, method)
            waiter = pool.submit(error_of, take, stranded, second, method, 4)
            until("the second client waits", lambda: len(queue(client)) == 2)
            with (cut_off if trouble == "cut" else without_stored)(member):
                expect("the waiting call fails", waiter.result() is not None)
                client.call("Lease/LeaseRevoke", msg((1, first)))
                take(client, second, method)
            member.wait_state("serving")
            # A put follows whatever the member had held back. One can be lost with a connection from before the cut.
            until("a put succeeds", lambda: error_of(stranded.put, "key", "value") is None)
            expect("the holders", queue(client), [second])


def test_waiter_that_gives_up_leaves_the_queue():
    """With an election timeout of 4 s, the member would end the call itself only after 12 s."""
    with Cluster(3, ["--election-timeout=4000"]) as cluster:
        cluster.start()
        leader, member = cluster.wait_leader(), cluster.followers()[0]
        with leader.client() as client, member.client() as stranded, ThreadPoolExecutor(1) as pool:
            first, second = client.grant(300), client.grant(300)
            take(client, first)
            waiter = pool.submit(error_of, take, stranded, second, "lock", 7)
            until("the second client waits", lambda: len(queue(client)) == 2)
            with without_stored(member):
                expect("the waiting call fails", waiter.result() is not None)
            until("only the holder is left", lambda: queue(client) == [first])
