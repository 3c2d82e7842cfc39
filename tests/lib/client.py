"""A gRPC client that treats its endpoints as etcd's Go client does.

It sends requests round robin over the connections that are ready, waits while there is none, and logs in again when its
token is refused. It repeats nothing else, so a test sees every error.
"""

import queue
import time

from tests.lib.harness import CHANNEL_OPTIONS, as_bytes, grpc, pb

RpcError = grpc.RpcError
ROOT = ("root", "secret")
TIMEOUT_S = 20
STALE_TOKEN = ("invalid auth token", "revision of auth store is old")


def error_of(function, *args, **kwargs):
    """The message of the gRPC error that the call raises, or None if it succeeds."""
    try:
        function(*args, **kwargs)
    except RpcError as e:
        return e.details() or str(e.code())
    return None


def _range(key, prefix):
    key = as_bytes(key)
    return {"key": key, "range_end": key[:-1] + bytes([key[-1] + 1]) if prefix else b""}


def _serialize(request):
    return request if isinstance(request, bytes) else request.SerializeToString()


class Stream:
    """A call with many requests and responses. Iterating it yields the responses."""

    def __init__(self, start):
        self._requests = queue.SimpleQueue()
        self._call = start(iter(self._requests.get, None))

    def __enter__(self):
        return self

    def __exit__(self, *_):
        self.close()

    def __iter__(self):
        return self

    def __next__(self):
        return next(self._call)

    def send(self, request):
        self._requests.put(request)

    def half_close(self):
        self._requests.put(None)

    def close(self):
        self._call.cancel()
        self.half_close()


class Client:
    def __init__(self, addresses, certificates=None, user=None, wait_for_ready=True, connect_timeout_s=5, receive_bytes_max=64 << 20,
                 authority="localhost", policy="round_robin"):
        """`user` is a name and a password."""
        target = "ipv4:" + ",".join(addresses)
        settings = [*{**dict(CHANNEL_OPTIONS), "grpc.min_reconnect_backoff_ms": connect_timeout_s * 1000,
                      "grpc.max_receive_message_length": receive_bytes_max,
                      "grpc.lb_policy_name": policy, "grpc.default_authority": authority}.items()]
        self.channel = (grpc.secure_channel(target, certificates.credentials(), settings) if certificates else
                        grpc.insecure_channel(target, settings))
        self.user, self.token, self.wait_for_ready = user, None, wait_for_ready

    def __enter__(self):
        return self

    def __exit__(self, *_):
        self.close()

    def close(self):
        self.channel.close()

    def log_in(self, timeout=TIMEOUT_S):
        request = pb.AuthenticateRequest(name=self.user[0], password=self.user[1])
        self.token = self._method("unary_unary", "Auth/Authenticate", pb.AuthenticateResponse)(
            request, timeout=timeout, wait_for_ready=self.wait_for_ready).token

    def _method(self, kind, name, response):
        path = name if name.startswith("/") else f"/etcdserverpb.{name}"
        return getattr(self.channel, kind)(path, _serialize, response and response.FromString)

    def _arguments(self, timeout):
        if self.user and not self.token:
            self.log_in(timeout or TIMEOUT_S)
        return {"timeout": timeout, "wait_for_ready": self.wait_for_ready,
                "metadata": [("token", self.token)] if self.token else []}

    def _logged_in(self, attempt, timeout):
        """Calls attempt(remaining time), and again after a login if the token is refused."""
        deadline = time.monotonic() + timeout
        while True:
            try:
                return attempt(max(deadline - time.monotonic(), 0.001))
            except RpcError as e:
                if not (self.user and (e.details() or "").endswith(STALE_TOKEN)):
                    raise
                self.log_in(max(deadline - time.monotonic(), 0.001))

    def call(self, name, request=b"", response=None, timeout=TIMEOUT_S):
        """Any unary method, such as "KV/Put". `request` is a message or bytes; without a `response` class, so is the result."""
        method = self._method("unary_unary", name, response)
        return self._logged_in(lambda remaining: method(request, **self._arguments(remaining)), timeout)

    def stream(self, name, response=None, timeout=None):
        arguments = self._arguments(timeout)
        return Stream(lambda requests: self._method("stream_stream", name, response)(requests, **arguments))

    def put(self, key, value="", lease=0, timeout=TIMEOUT_S):
        return self.call("KV/Put", pb.PutRequest(key=as_bytes(key), value=as_bytes(value), lease=lease), pb.PutResponse, timeout)

    def range(self, key, prefix=False, timeout=TIMEOUT_S, **fields):
        return self.call("KV/Range", pb.RangeRequest(**_range(key, prefix), **fields), pb.RangeResponse, timeout)

    def get(self, key, serializable=False, timeout=TIMEOUT_S):
        """The key's record, or None, and the header's revision."""
        response = self.range(key, serializable=serializable, timeout=timeout)
        return (response.kvs[0] if response.kvs else None), response.header.revision

    def watch(self, key, prefix=False, timeout=None, **fields):
        stream = self.stream("Watch/Watch", pb.WatchResponse, timeout)
        stream.send(pb.WatchRequest(create_request=pb.WatchCreateRequest(**_range(key, prefix), **fields)))
        return stream

    def grant(self, ttl, timeout=TIMEOUT_S):
        return self.call("Lease/LeaseGrant", pb.LeaseGrantRequest(TTL=ttl), pb.LeaseGrantResponse, timeout).ID

    def keep_alive(self, lease, timeout=TIMEOUT_S):
        """One keep-alive on a stream of its own. Returns the TTL, which is 0 if the lease has expired."""
        def attempt(remaining):
            with self.stream("Lease/LeaseKeepAlive", pb.LeaseKeepAliveResponse, remaining) as stream:
                stream.send(pb.LeaseKeepAliveRequest(ID=lease))
                return next(stream).TTL
        return self._logged_in(attempt, timeout)

    def time_to_live(self, lease, timeout=TIMEOUT_S):
        """-1 if the lease has expired."""
        return self.call("Lease/LeaseTimeToLive", pb.LeaseTimeToLiveRequest(ID=lease), pb.LeaseTimeToLiveResponse, timeout).TTL

    def status(self, timeout=2):
        return self.call("Maintenance/Status", b"", pb.StatusResponse, timeout)
