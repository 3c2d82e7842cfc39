"""Large values cross the links in shared memory. They arrive exactly or not at all, whichever daemon dies."""

import random
import re
import signal
import threading
from concurrent.futures import ThreadPoolExecutor

from tests.lib import Cluster, RpcError, expect, until

SIZES = [5000, 6000, 60_000, 70_000, 300_000, 1_000_000, 1_000_000, 1_400_000]


def rings(member, daemon):
    """The permissions and the resident kB of each ring that the daemon has mapped."""
    with open(f"/proc/{member.pid(daemon)}/smaps") as f:
        found = re.findall(r"^\S+ (\S+) [^\n]*conclave-link.*?^Rss: +(\d+)", f.read(), re.M | re.S)
    return sorted((permissions, int(kb)) for permissions, kb in found)


def test_daemons_die_during_large_gets():
    rng = random.Random(1)
    values = {f"k{i}": rng.randbytes(size) for i, size in enumerate(SIZES)}
    stop, read = threading.Event(), []

    def keep_reading(client):
        while not stop.is_set():
            for key, value in values.items():
                try:
                    record, _ = client.get(key)
                except RpcError:
                    continue
                read.append(record is not None and record.value == value)

    with Cluster(1, ["--value-cache-bytes=1000000"]).start() as cluster, cluster.client() as client:
        member = cluster.members[0]
        for key, value in values.items():
            client.put(key, value)
        with ThreadPoolExecutor(6) as pool:
            readers = [pool.submit(keep_reading, client) for _ in range(6)]
            try:
                for daemon in ("stored", "gatewayd", "raftd", None):
                    wanted = len(read) + 60
                    until("more gets", lambda wanted=wanted: len(read) > wanted)
                    until("a ring in use", lambda: any(kb > 500 for _, kb in rings(member, "gatewayd")))
                    if daemon:
                        pid = member.pid(daemon)
                        member.signal(daemon, signal.SIGKILL)
                        until(f"a new {daemon}", lambda daemon=daemon, pid=pid: member.pid(daemon) not in (0, pid))
            finally:
                stop.set()
        for reader in readers:
            reader.result()
        expect("wrong values", read.count(False), 0)
        until("one empty ring for each link", lambda: [rings(member, name) for name in ("gatewayd", "stored", "raftd")]
              == [[("r--s", 0)] * 2, [("r--s", 0), ("rw-s", 0)], [("rw-s", 0)] * 2])
