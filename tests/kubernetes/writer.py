"""Writes new keys at every member's pod, and later checks all that was acknowledged.

A second cluster would acknowledge writes too, because it has the same password and certificates. It shows as another
cluster ID, as a revision that is given twice, or as missing keys.
"""

import collections
import itertools
import threading
import time

from tests.kubernetes.kubelet import wait
from tests.lib import RpcError, expect

PREFIX = "written/"
PAUSE_S, PUT_S = 0.05, 10

Write = collections.namedtuple("Write", "key pod revision cluster began")


def value_of(key):
    return key[::-1] * 4


class Writer:
    def __init__(self, release):
        self.release, self.writes, self.failures = release, [], 0
        self.numbers, self.addresses = itertools.count(), {}
        self.stopping, self.threads = threading.Event(), {}
        self.start()

    def start(self):
        self.stopping.clear()
        self._spawn("pods", self._follow_pods)

    def stop(self):
        self.stopping.set()
        while self.threads:
            self.threads.pop(next(iter(self.threads))).join()

    def _spawn(self, name, function, *arguments):
        self.threads[name] = threading.Thread(target=function, args=arguments, daemon=True)
        self.threads[name].start()

    def _follow_pods(self):
        while not self.stopping.wait(0.5):
            self.addresses = self.release.addresses()
            for pod in self.addresses.keys() - self.threads.keys():
                self._spawn(pod, self._write_at, pod)

    def _write_at(self, pod):
        while not self.stopping.wait(0.5):
            if address := self.addresses.get(pod):
                with self.release.client(address) as client:
                    while self.addresses.get(pod) == address and not self.stopping.wait(PAUSE_S) and self._put(client, pod):
                        pass

    def _put(self, client, pod):
        key, began = f"{PREFIX}{next(self.numbers)}", time.monotonic()
        try:
            header = client.put(key, value_of(key), timeout=PUT_S).header
        except RpcError:
            self.failures += 1
            return False
        self.writes.append(Write(key, pod, header.revision, header.cluster_id, began))
        return True

    def since(self, moment):
        """The acknowledged writes that began after this time.monotonic()."""
        return [write for write in list(self.writes) if write.began > moment]

    def wait_more(self, pods, count=10):
        now = time.monotonic()
        wait(f"{count} more writes at each of {sorted(pods)}",
             lambda: all(sum(write.pod == pod for write in self.since(now)) >= count for pod in pods))

    def stored(self, pod):
        """The revisions of the keys with a correct value."""
        def read():
            with self.release.client_of(pod) as client:
                return client.range(PREFIX, prefix=True)

        return {kv.key.decode(): kv.mod_revision for kv in wait(f"{pod} is read", read, (RpcError, KeyError)).kvs
                if kv.value.decode() == value_of(kv.key.decode())}

    def expect_kept(self, pods):
        writes = list(self.writes)
        for pod in pods:
            stored = self.stored(pod)
            expect(f"acknowledged writes that {pod} lacks", [w for w in writes if stored.get(w.key) != w.revision], [])

    def check(self, pods, clusters=1):
        """A rescue or a restore may add a cluster ID."""
        if self.threads:
            self.wait_more(pods)
        writes = list(self.writes)
        ids = {write.cluster for write in writes}
        expect(f"at most {clusters} of the cluster IDs {ids}", 1 <= len(ids) <= clusters)
        expect("revisions that were given twice",
               [revision for revision, count in collections.Counter(w.revision for w in writes).items() if count > 1], [])
        self.expect_kept(pods)
        return f"{len(writes)} acknowledged writes are kept, {self.failures} attempts failed"
