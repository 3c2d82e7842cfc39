"""The JSON gateway over HTTP: its paths, and its errors as clients of every etcd read them."""

import http.client
import json
import os
import subprocess

from tests.cluster.shared.auth import add_users
from tests.cluster.shared.json_websocket import TEXT, Socket, masked
from tests.lib import expect, options
from tests.lib.harness import Cluster
from tests.lib.wire import b64
from tests.lib.wire.calls import Caller

WAIT_S = 20


class Asker:
    def __init__(self, member):
        self.member = member

    def raw(self, path, body, method="POST", **headers):
        """(status, text)"""
        connection = http.client.HTTPConnection(self.member.address, timeout=WAIT_S)
        try:
            connection.request(method, path, body if isinstance(body, str) else json.dumps(body),
                               headers)
            r = connection.getresponse()
            return r.status, r.read().decode()
        finally:
            connection.close()

    def ask(self, path, body, **more):
        status, text = self.raw(path, body, **more)
        return status, json.loads(text)


def plain(code, text):
    return {"error": text, "code": code, "message": text}


def streamed(code, http_code, http_status, text):
    return {"grpc_code": code, "http_code": http_code, "message": text, "http_status": http_status,
            "code": code}


def plain_errors(asker):
    limit = 4 * (1 << 20) + (1 << 18)
    too_large = "http: request body too large"
    if os.environ.get("CLUSTER_PROXY"):  # it decodes the request, and leaves the limit to the member
        too_large = f"grpc: received message larger than max ({limit // 4 * 3 + 5} vs. 2097152)"
    for what, path, body, more, status, code, text in (
            ("a method that refuses", "/v3/kv/put", {}, {}, 400, 3,
             "etcdserver: key is not provided"),
            ("Patroni's first question", "/v3/auth/authenticate", {"name": "a", "password": "b"},
             {}, 400, 9, "etcdserver: authentication is not enabled"),
            ("half a request", "/v3/kv/put", "{", {}, 400, 3, "unexpected EOF"),
            ("no such path", "/v3/nowhere", {}, {}, 404, 5, "Not Found"),
            ("another method", "/v3/kv/put", "", {"method": "GET"}, 501, 12, "Method Not Allowed"),
            ("too large", "/v3/kv/put", {"value": "A" * limit}, {}, 429, 8, too_large)):
        expect(what, asker.ask(path, body, **more), (status, plain(code, text)))


def early_refusals(member):
    """The refusal leaves before curl has sent the body. A reset of the stream would make curl drop it."""
    command = ["curl", "-sS", "--http2-prior-knowledge", "-d", "{}", "-w", " %{http_code}",
               member.client_url + "/v3/nowhere"]
    for _ in range(20):
        r = subprocess.run(command, capture_output=True, text=True, timeout=WAIT_S, check=False)
        expect("an unknown path over HTTP/2", (r.stdout[-4:], r.stderr), (" 404", ""))


def stream_errors(asker):
    """Before its first message a stream's error has both; the status is HTTP's too."""
    text = "unexpected EOF"
    expect("a stream that did not begin", asker.ask("/v3/watch", "{"),
           (400, {"error": streamed(3, 400, "Bad Request", text), "code": 3, "message": text}))
    status, lines = asker.raw("/v3/lease/keepalive", '{"ID":"7"}{"ID":"x"}')
    last = json.loads(lines.splitlines()[-1])["error"]
    expect("a stream", (status, last["grpc_code"], last["http_code"], last["http_status"]),
           (status, 3, 400, "Bad Request"))


@options(not_on_etcd="each release has its own form")
def test_json_errors(target):
    with Cluster(target, 1, ["--bcrypt-cost", "4"]).start() as cluster:
        member = cluster.members[0]
        asker = Asker(member)
        plain_errors(asker)
        early_refusals(asker.member)
        stream_errors(asker)

        def watch(**headers):
            connection = http.client.HTTPConnection(member.address, timeout=WAIT_S)
            connection.request("POST", "/v3/watch", json.dumps({"create_request": {"key": b64("a")}}), headers)
            lines = connection.getresponse()
            expect("the watch", json.loads(lines.readline())["result"]["created"], True)
            return connection, lines

        # what ends a watch that runs is a line of it
        connection, lines = watch()
        add_users(Caller(member))
        text = ("httpproxy: cannot resume the watch: rpc error: code = InvalidArgument desc = etcdserver: user name is empty"
                if cluster.proxies else "etcdserver: authentication has been enabled; repeat the call as a user")
        expect("the end of an anonymous watch", json.loads(lines.read().splitlines()[-1]),
               {"error": streamed(14, 503, "Service Unavailable", text)})
        connection.close()
        login = asker.ask("/v3/auth/authenticate", {"name": "root", "password": "pw-root"})[1]
        connection, lines = watch(Authorization=login["token"])
        text = "etcdserver: invalid auth token"
        expect("a token that is none", asker.ask("/v3/kv/range", {"key": b64("a")},
                                                 Authorization="x.1"), (401, plain(16, text)))
        text = "etcdserver: user name is empty"
        expect("a stream without a token", asker.ask("/v3/maintenance/snapshot", {}),
               (400, {"error": streamed(3, 400, "Bad Request", text), "code": 3, "message": text}))
        (cluster.proxies or member).stop()
        expect("the end of the watch", json.loads(lines.read().splitlines()[-1]),
               {"error": streamed(14, 503, "Service Unavailable", "etcdserver: server stopped")})
        connection.close()
        return "unary, streams, before and after the first message"


def pieces():
    """A watch's request with much in it that nobody knows, in a thousand pieces."""
    text = json.dumps({"nobody": [{}] * 500_000, "create_request": {"key": b64("a")}}).encode()
    return [text[at:at + 1024] for at in range(0, len(text), 1024)]


def test_json_in_pieces(target):
    """What has come of a request is not read again with every piece: that would take minutes here."""
    with Cluster(target, 1).start() as cluster:
        member = cluster.members[0]
        connection = http.client.HTTPConnection(member.address, timeout=WAIT_S)
        connection.request("POST", "/v3/watch", iter(pieces()), encode_chunked=True,
                           headers={"Transfer-Encoding": "chunked"})
        answer = json.loads(connection.getresponse().readline())
        expect("the watch", answer["result"]["created"], True)
        connection.close()
        with Socket(member, "/v3/watch") as s:
            for piece in pieces():
                s.send(piece)
            expect("the watch by WebSocket", s.result()["created"], True)
        with Socket(member, "/v3/kv/range") as s:
            s.raw(masked(0x80 | TEXT, b"") * 500_000)
            s.send({"key": b64("a")})
            expect("a range behind empty messages", "header" in s.next(), True)
        cluster.stop()
        return f"{len(pieces())} pieces"


@options(not_on_etcd="each release has its own")
def test_json_old_paths(target):
    """Clients ask for what the gateway was called in etcd 3.2 (v3alpha) and 3.3 (v3beta)."""
    with Cluster(target, 1).start() as cluster:
        asker = Asker(cluster.members[0])
        for version in ("v3alpha", "v3beta", "v3"):
            body = {"key": b64("k"), "value": b64(version)}
            expect(version, asker.ask(f"/{version}/kv/put", body)[0], 200)
            kvs = asker.ask(f"/{version}/kv/range", {"key": b64("k")})[1]["kvs"]
            expect(version, kvs[0]["value"], b64(version))
        cluster.stop()
        return "v3alpha, v3beta"
