#!/usr/bin/python3
"""A service that logs in, registers itself, follows its configuration and campaigns. Needs python3-etcd3.

    ETCDCTL_USER=shop:PASSWORD examples/service.py web1

It exits when it loses its lease or its watch, so run it under a supervisor that restarts it.
"""

import contextlib
import queue
import signal
import sys

import etcd3
from connection import ERRORS, connect, recover

CONFIG, INSTANCES, ELECTION = "/shop/config", "/shop/instances/", "/shop/election/web/"
TTL = 10


def serve(etcd: etcd3.Etcd3Client, name: str, lease: etcd3.Lease) -> None:
    etcd.put(INSTANCES + name, name, lease)
    print("registered", flush=True)
    # This client has no Campaign call. As in that call, the candidate with the oldest key leads.
    etcd.put(f"{ELECTION}{lease.id:x}", name, lease)

    config = etcd.get_response(CONFIG)
    print("config:", config.kvs[0].value.decode() if config.kvs else "", flush=True)
    responses: queue.Queue[etcd3.watch.WatchResponse | Exception] = queue.Queue()
    etcd.add_watch_callback(CONFIG, responses.put, start_revision=config.header.revision + 1)

    is_leading = False
    while True:
        try:
            if not any(response.TTL > 0 for response in lease.refresh()):
                sys.exit("the lease has expired")
            if not is_leading:
                candidates = etcd.get_prefix_response(ELECTION, sort_target="create", sort_order="ascend").kvs
                is_leading = bool(candidates) and candidates[0].lease == lease.id
                if is_leading:
                    print("leading", flush=True)
        except ERRORS as error:
            recover(etcd, error)
        with contextlib.suppress(queue.Empty):
            response = responses.get(timeout=1)
            if isinstance(response, Exception):
                sys.exit(f"the watch has ended: {response!r}")
            for event in response.events:
                print("config:", event.value.decode(), flush=True)


if __name__ == "__main__":
    if len(sys.argv) != 2:
        sys.exit(f"usage: {sys.argv[0]} NAME")
    signal.signal(signal.SIGTERM, signal.default_int_handler)
    client = connect()
    own_lease = client.lease(TTL)
    try:
        with contextlib.suppress(KeyboardInterrupt):
            serve(client, sys.argv[1], own_lease)
    finally:
        with contextlib.suppress(*ERRORS):  # then it expires
            own_lease.revoke()
