"""Password hashes are not computed for callers that have left, and a rush does not starve new logins."""

import base64
import contextlib
import json
import socket

from tests.cluster.shared.logins import enable_auth, must, proxy_of, wait_serving
from tests.cluster.shared.proxy import ask
from tests.cluster.shared.v2 import NOBODY
from tests.cluster.shared.watch_load import want_descriptors
from tests.lib import Failure, options, until
from tests.lib.harness import Cluster
from tests.lib.wire.calls import auth
from tests.lib.wire.protobuf import msg

CALLERS = 60
WAIT_S = 30


def metric(member, name):
    return next(int(line.split()[-1]) for line in ask(member, "/metrics")[1].splitlines() if line.startswith(name))


def waiting(member, proxy=None):
    """For a hash, or for their turn at the member or the proxy."""
    text = ask(member, "/metrics")[1] + (ask(proxy, "/proxy/metrics")[1] if proxy else "")
    return sum(int(line.split()[-1]) for line in text.splitlines()
               if line.startswith(("conclave_stored_auth_queue_length", "conclave_requests_waiting")))


@contextlib.contextmanager
def http_callers(node, request, count=CALLERS):
    with contextlib.ExitStack() as stack:
        sockets = [stack.enter_context(socket.create_connection(("127.0.0.1", node.client_port), WAIT_S))
                   for _ in range(count)]
        for i, s in enumerate(sockets):
            s.sendall(request(i).encode())
        yield sockets


@contextlib.contextmanager
def grpc_callers(node, method, request, metadata=()):
    with node.client() as client:
        calls = [client.channel.unary_unary(auth(method)).future(request(i), metadata=metadata) for i in range(CALLERS)]
        yield
        for call in calls:
            call.cancel()


def json_login(_):
    body = json.dumps({"name": "nobody", "password": "x"})
    return f"POST /v3/auth/authenticate HTTP/1.1\r\nHost: localhost\r\nContent-Length: {len(body)}\r\n\r\n{body}"


def v2_login(i):
    pair = base64.b64encode(f"nobody:{i}".encode()).decode()
    return f"GET /v2/keys/a HTTP/1.1\r\nHost: localhost\r\nAuthorization: Basic {pair}\r\n\r\n"


def slow_cluster(cluster):
    """Known users have cheap hashes. Unknown users and new passwords take about a quarter of a second."""
    m = cluster.members[0]
    cluster.flags = ["--bcrypt-cost=4"]
    cluster.start()
    NOBODY.must(m, "PUT", "auth/users/root", {"user": "root", "password": "pw"})
    NOBODY.must(m, "PUT", "auth/enable")
    enable_auth(m, "--user=root:pw")
    m.stop()
    cluster.flags = ["--bcrypt-cost=12"]
    m.start()
    wait_serving(m)
    return cluster


@options(not_on_etcd="etcd has no queue")
def test_login_rush_drains(target):
    with Cluster(target, 1) as cluster, proxy_of(slow_cluster(cluster)) as proxies:
        m = cluster.members[0]
        token = json.loads(ask(m, "/v3/auth/authenticate", "POST", b'{"name":"root","password":"pw"}')[1])["token"]
        kinds = {
            "Authenticate": lambda node: grpc_callers(node, "Authenticate", lambda _: msg((1, "nobody"), (2, "x"))),
            "UserAdd": lambda node: grpc_callers(node, "UserAdd", lambda i: msg((1, f"u{i}"), (2, "x")),
                                                 [("token", token)]),
            "JSON": lambda node: http_callers(node, json_login),
            "v2": lambda node: http_callers(node, v2_login),
        }
        for node in m, proxies.members[0]:
            for name, callers in kinds.items():
                before = metric(m, "conclave_stored_auth_queue_started_total")
                with callers(node):
                    until(f"{name}: a queue", lambda: waiting(m, proxies.members[0]) > CALLERS * 3 // 4)
                until(f"{name}: no queue", lambda: waiting(m, proxies.members[0]) == 0)
                hashed = metric(m, "conclave_stored_auth_queue_started_total") - before
                if hashed > CALLERS // 2:
                    raise Failure(f"{name} at {node.client_url}: {hashed} of {CALLERS} passwords were hashed")
        for what in "started", "dropped":
            if metric(m, f"conclave_stored_auth_queue_{what}_total") == 0:
                raise Failure(f"stored has {what} none of the passwords that waited for its workers")
        proxies.stop()
        cluster.stop()
    return ", ".join(kinds)


@options(not_on_etcd="etcd has no queue")
def test_login_overtakes_a_backlog(target):
    """Served in order, the new login would wait for 900 hashes and time out."""
    want_descriptors(900 + 300 + 500)
    with Cluster(target, 1) as cluster:
        m = slow_cluster(cluster).members[0]
        with http_callers(m, json_login, 900):
            until("a backlog", lambda: waiting(m) > 800)
            must(m, "--user=root:pw", "--dial-timeout=30s", "get", "k")
            if waiting(m) == 0:
                raise Failure("the login waited for the whole backlog")
        with http_callers(m, v2_login, 1200):  # These wait in stored.
            until("the log names the limit", lambda: "auth-queue" in m.log())
        cluster.stop()
    return "and the queue is bounded"
