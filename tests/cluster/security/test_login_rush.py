"""Password hashes are not computed for callers that have left, and a rush does not starve new logins."""

import base64
import contextlib
import json
import socket

from tests.cluster.shared.logins import enable_auth, must, proxy_of, wait_serving
from tests.cluster.shared.proxy import ask
from tests.cluster.shared.v2 import NOBODY
from tests.cluster.shared.watch_load import want_descriptors
from tests.lib import options, until
from tests.lib.harness import Cluster
from tests.lib.wire.calls import auth
from tests.lib.wire.protobuf import msg

CALLERS = 60
WAIT_S = 30
STARTED, DROPPED = (f"conclave_stored_auth_queue_{what}_total" for what in ("started", "dropped"))


def waiting(member, proxy=None):
    """For a hash, or for their turn at the member or the proxy."""
    return (member.metric("conclave_stored_auth_queue_length*") + member.metric("conclave_requests_waiting*") +
            (proxy.metric("conclave_requests_waiting*", "/proxy/metrics") if proxy else 0))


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


def slow_cluster(cluster, cost):
    """Known users have cheap hashes. Unknown users and new passwords have this cost; 12 takes a quarter of a second."""
    m = cluster.members[0]
    cluster.flags = ["--bcrypt-cost=4"]
    cluster.start()
    NOBODY.must(m, "PUT", "auth/users/root", {"user": "root", "password": "pw"})
    NOBODY.must(m, "PUT", "auth/roles/guest", {"role": "guest"})
    NOBODY.must(m, "PUT", "auth/enable")
    enable_auth(m, "--user=root:pw")
    m.stop()
    # The election timeout determines how long a request may wait.
    cluster.flags = [f"--bcrypt-cost={cost}", "--election-timeout=10000"]
    m.launch()
    wait_serving(m)
    return cluster


@options(not_on_etcd="etcd has no queue")
def test_login_rush_drains(target):
    with Cluster(target, 1) as cluster, proxy_of(slow_cluster(cluster, 12)) as proxies:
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
                before = m.metric_mark(STARTED)
                with callers(node):
                    until(f"{name}: a queue", lambda: waiting(m, proxies.members[0]) > CALLERS * 3 // 4)
                until(f"{name}: no queue", lambda: waiting(m, proxies.members[0]) == 0)
                m.expect_metric_at_most(STARTED, before + CALLERS // 2)
        for counter in STARTED, DROPPED:
            m.wait_metric(counter, lambda n: n > 0)
        proxies.stop()
        cluster.stop()
    return ", ".join(kinds)


@options(not_on_etcd="etcd has no queue")
def test_login_overtakes_a_backlog(target):
    """Served in order, the new login would wait for 900 hashes. It does wait for those that stored already has, so they
    must be cheap enough to end before the backlog times out, also on a busy machine."""
    want_descriptors(900 + 300 + 500)
    with Cluster(target, 1) as cluster:
        m = slow_cluster(cluster, 10).members[0]
        with http_callers(m, json_login, 900):
            until("a backlog", lambda: waiting(m) > 800)
            must(m, "--user=root:pw", "--dial-timeout=30s", "get", "k")
            until("a part of the backlog is left after the login", lambda: waiting(m) > 0)
        with http_callers(m, v2_login, 1200):  # These wait in stored.
            until("the log names the limit", lambda: "auth-queue" in m.log())
        cluster.stop()
    return "and the queue is bounded"
