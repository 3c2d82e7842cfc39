"""Puts proxies in front of a cluster, and queries or uses them."""

import json
import queue
import threading
import urllib.error
import urllib.request

import grpc

from tests.lib import until
from tests.lib.checks import require_awaited
from tests.lib.harness import pb, stubs
from tests.lib.wire.calls import KV, rng
from tests.lib.wire.protobuf import fields_of, msg

END_S = 30


def before(cluster, proxies, mode="on"):
    """Makes proxies of a cluster's members."""
    proxies.discovery = ["--proxy", mode, *cluster.way()]
    return proxies


def ask(member, path, method="GET", body=None):
    """(status, text)"""
    request = urllib.request.Request(member.client_url + path, body, method=method)
    try:
        with urllib.request.urlopen(request, timeout=END_S) as r:
            return r.status, r.read().decode()
    except urllib.error.HTTPError as e:
        return e.code, e.read().decode()


def endpoints(proxy, token=None):
    """The members it is connected to; none while it starts."""
    try:
        request = urllib.request.Request(proxy.client_url + "/v2/config/local/proxy",
                                         headers={"Authorization": token} if token else {})
        with urllib.request.urlopen(request, timeout=END_S) as r:
            return json.load(r)["endpoints"]
    except OSError:
        return []


def left_open(request):
    """The requests of a stream that its client never ends."""
    requests = queue.SimpleQueue()
    requests.put(request)
    return iter(requests.get, None)


class Watch(threading.Thread):
    """A watch from now on, or from a revision; `seen` are the values that it was told."""

    def __init__(self, proxy, key, revision=0, token=None):
        super().__init__(daemon=True)
        self.channel = grpc.insecure_channel(proxy.address, [("grpc.use_local_subchannel_pool", 1)])
        create = pb.WatchCreateRequest(key=key, start_revision=revision)
        self.done = threading.Event()
        self.answers = stubs.WatchStub(self.channel).Watch(
            self.requests(create), metadata=[("token", token)] if token else None)
        self.created = next(self.answers)
        self.seen = []
        self.start()

    def requests(self, create):
        yield pb.WatchRequest(create_request=create)
        self.done.wait()

    def run(self):
        try:
            for answer in self.answers:
                self.seen += [e.kv.value.decode() for e in answer.events]
        except grpc.RpcError as e:
            self.seen.append(f"the stream ended: {e.code()}")

    def end(self):
        self.done.set()
        self.answers.cancel()
        self.join()
        self.channel.close()


def watchers(cluster):
    """How many watches the members have, all together."""
    require_awaited("the number of watches")
    return sum(m.metric_mark("etcd_debugging_mvcc_watcher_total") for m in cluster.members)


WAIT_S = 200
LOCK, ELECTION = "/v3lockpb.Lock/", "/v3electionpb.Election/"


def has_key(caller, key):
    return 2 in fields_of(caller.must(KV + "Range", rng(key)))


def queue_up(caller, method, name, lease):
    call = caller.channel.unary_unary(method).future(msg((1, name), (2, lease)), timeout=WAIT_S)
    until(f"{name}/{lease} is in the queue", lambda: has_key(caller, f"{name}/{lease}"))
    return call
