"""What the Python examples share: a connection with a login, and a wait for a change. Needs python3-etcd3.

ETCDCTL_ENDPOINTS is one URL without TLS, such as that of the local proxy. ETCDCTL_USER is NAME:PASSWORD.

etcd3.client(user=..., password=...) does not work without TLS, and never renews its token. So this module
logs in by itself.
"""

import contextlib
import os
import sys
import time

import etcd3
import grpc
from etcd3 import etcdrpc
from etcd3.watch import Watcher

ERRORS = (etcd3.Etcd3Exception, grpc.RpcError)


def log_in(etcd: etcd3.Etcd3Client) -> None:
    name, _, password = os.environ.get("ETCDCTL_USER", "").partition(":")
    if not name:
        return
    response = etcdrpc.AuthStub(etcd.channel).Authenticate(etcdrpc.AuthenticateRequest(name=name, password=password), 10)
    etcd.metadata = (("token", response.token),)
    etcd.watcher = Watcher(etcdrpc.WatchStub(etcd.channel), timeout=10, metadata=etcd.metadata)  # for new watches


def connect() -> etcd3.Etcd3Client:
    host, port = os.environ.get("ETCDCTL_ENDPOINTS", "127.0.0.1:2379").removeprefix("http://").split(":")
    # The programs repeat failed calls themselves. gRPC 1.51's retries can block a stream forever when the server stops.
    options = [("grpc.max_reconnect_backoff_ms", 1000), ("grpc.enable_retries", 0)]
    etcd = etcd3.client(host, int(port), timeout=2, grpc_options=options)
    try:
        log_in(etcd)
    except grpc.RpcError as error:  # After any other error, recover() logs in.
        if error.code() == grpc.StatusCode.INVALID_ARGUMENT:
            sys.exit(error.details())
    return etcd


def recover(etcd: etcd3.Etcd3Client, error: Exception) -> None:
    """Call this before you repeat a request that has failed."""
    print(f"retrying after {error!r}", file=sys.stderr)
    time.sleep(0.5)
    # The token has expired, is missing, or is a JWT from before a change of users or roles.
    if isinstance(error, grpc.RpcError) and error.code() in (grpc.StatusCode.UNAUTHENTICATED, grpc.StatusCode.INVALID_ARGUMENT):
        with contextlib.suppress(grpc.RpcError):
            log_in(etcd)


def wait_for_change(etcd: etcd3.Etcd3Client, key: bytes, range_end: bytes, revision: int, timeout: float) -> None:
    """Until a change after `revision`, the end of the watch or the timeout. The caller then reads again."""
    # etcd.watch() reconnects in a busy loop while the cluster is unreachable, so this uses the stub.
    create = etcdrpc.WatchCreateRequest(key=key, range_end=range_end, start_revision=revision + 1)
    stream = etcdrpc.WatchStub(etcd.channel).Watch(iter([etcdrpc.WatchRequest(create_request=create)]), timeout,
                                                   metadata=etcd.metadata)
    try:
        for response in stream:
            if response.events or response.canceled:
                return
    except grpc.RpcError as error:
        if error.code() != grpc.StatusCode.DEADLINE_EXCEEDED:
            raise
    finally:
        stream.cancel()
