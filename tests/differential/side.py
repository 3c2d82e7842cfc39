"""One side of the comparison: a cluster of etcd or of Conclave, which can be replaced, and the connections to it."""

import contextlib
import json
import os

from tests.differential import api
from tests.lib import Cluster, RpcError, until
from tests.lib.client import Stream
from tests.lib.harness import WITHOUT_RETRIES, grpc

TIMEOUT_S = 40
FLAGS = ["--bcrypt-cost=4", "--auth-token-ttl=100000", "--experimental-watch-progress-notify-interval=300ms"]


class Connection:
    def __init__(self, address):
        self.channel = grpc.insecure_channel(address, [*WITHOUT_RETRIES, ("grpc.default_authority", "localhost")])

    def close(self):
        self.channel.close()

    def _invoke(self, method, argument, token, timeout):
        descriptor = api.methods()[method]
        kind = {"Watch": "stream_stream", "LeaseKeepAlive": "stream_stream", "RangeStream": "unary_stream"}.get(method)
        stub = getattr(self.channel, kind or "unary_unary")(
            f"/{descriptor.containing_service.full_name}/{method}", lambda request: request.SerializeToString(),
            getattr(api, descriptor.output_type.name).FromString)
        return stub, (argument,), {"metadata": [("token", token)] if token else [], "timeout": timeout, "wait_for_ready": True}

    def watch(self, token):
        def start(requests):
            stub, arguments, settings = self._invoke("Watch", requests, token, None)
            return stub(*arguments, **settings)
        return Stream(start)

    def begin(self, method, request, token=None, in_background=True):
        """Returns a function that waits for the response or the Error. The parts of a RangeStream are merged."""
        is_keep_alive = method == "LeaseKeepAlive"
        stub, arguments, settings = self._invoke(method, iter([request]) if is_keep_alive else request, token, TIMEOUT_S)
        if is_keep_alive or method == "RangeStream":
            call = stub(*arguments, **settings)
            result = (lambda: next(call)) if is_keep_alive else lambda: api.RangeResponse.FromString(
                b"".join(part.range_response.SerializeToString() for part in call))
        else:
            result = stub.future(*arguments, **settings).result if in_background else lambda: stub(*arguments, **settings)

        def outcome():
            try:
                return result()
            except RpcError as e:
                return api.Error(e.code().name, e.details())
        return outcome

    def call(self, method, request, token=None):
        return self.begin(method, request, token, in_background=False)()


class Side:
    def __init__(self, name, target, flags):
        self.name, self.target, self.flags = name, target, [*FLAGS, *flags]
        self.cluster = self.proxy = None
        self._connections, self._resources = {}, contextlib.ExitStack()

    def __enter__(self):
        return self

    def __exit__(self, kind, *details):
        self.disconnect()
        if kind is None:
            self.close()
        return self._resources.__exit__(kind, *details)

    def close(self):
        """Stops the members in order, so that an instrumented one writes its counts."""
        self.disconnect()
        if self.cluster:
            self.cluster.stop(settle=False)  # The search may have changed the password that a status needs.
        self._resources.close()
        self.cluster = self.proxy = None

    def replace(self, size, user=None, prepare=lambda cluster: None, has_proxy=False):
        """Starts a new cluster on the data that prepare() gives it."""
        self.close()
        self.cluster = self._resources.enter_context(Cluster(size, self.flags, target=self.target))
        self.cluster.user = user
        for member in self.cluster.members:
            # A copy of an installation would otherwise run the daemons at its original prefix.
            member.environment["CONCLAVE_LIBEXECDIR"] = os.path.join(os.path.dirname(self.target.program), "../libexec/conclave")
        prepare(self.cluster)
        self.cluster.start()
        self.proxy = self.cluster.add_proxy() if has_proxy else None

    @property
    def members(self):
        return [member for member in self.cluster.members if member.is_running]

    def connection(self, member=None, number=0):
        """Those with different numbers may be served by different gatewayd."""
        key = member or self.members[0], number
        if key not in self._connections:
            self._connections[key] = Connection(key[0].address)
        return self._connections[key]

    def disconnect(self, *members):
        for key in [key for key in self._connections if key[0] in members or not members]:
            self._connections.pop(key).close()

    def version(self):
        return json.loads(self.members[0].http("/version")[1])["etcdserver"]

    def await_synced_watchers(self):
        for member in self.members:
            until(f"all watchers of {self.name} {member} have caught up",
                  lambda member=member: member.metric("etcd_debugging_mvcc_slow_watcher_total") == 0)
