"""Requests as the console's page sends them, and the deployments that the console tests share."""

import http.client
import json
from collections import namedtuple

import websocket

from tests.lib import Failure, until
from tests.lib.harness import Member

WAIT_S = 60
FORM = {"Content-Type": "application/x-www-form-urlencoded"}
Response = namedtuple("Response", "status headers body")


def expect_text(what, response, status, text):
    if response.status != status or text.encode() not in response.body:
        raise Failure(f"{what}: {response.status} {response.body[:300]!r}, expected {status} with {text!r}")


class Page:
    """A browser tab at one address. A header that is given as None is left out."""

    def __init__(self, address, context=None):
        self.address, self.context = address, context
        self.origin = f"{'https' if context else 'http'}://{address}"

    def connect(self):
        if self.context:
            return http.client.HTTPSConnection(self.address, timeout=WAIT_S, context=self.context)
        return http.client.HTTPConnection(self.address, timeout=WAIT_S)

    def send(self, connection, method, path, body=None, headers=None):
        fields = {} if method in ("GET", "HEAD") else {"Origin": self.origin, "Content-Type": "application/json"}
        fields.update(headers or {})
        connection.request(method, path, body, {k: v for k, v in fields.items() if v is not None})
        return connection.getresponse()

    def request(self, method, path, body=None, headers=None, first_line=False):
        connection = self.connect()
        try:
            response = self.send(connection, method, path, body, headers)
            return Response(response.status, response.headers, response.readline() if first_line else response.read())
        finally:
            connection.close()

    def get(self, path, headers=None):
        return self.request("GET", path, headers=headers)

    def status(self, method, path, headers=None):
        """Repeats the request while it is unavailable: the /conclave routes give a busy daemon only a second."""
        return until(f"{path} is available", lambda: (s := self.request(method, path, None, headers).status) != 503 and s)

    def call(self, path, message, token=None, root="/console/v3", headers=None):
        """A v3 call; of a stream, the first message."""
        return self.request("POST", root + path, json.dumps(message), {"Authorization": token, **(headers or {})}, True)

    def must(self, path, message, token=None, root="/console/v3"):
        response = self.call(path, message, token, root)
        expect_text(path, response, 200, "")
        return json.loads(response.body)

    def socket(self, path, token=None, **options):
        options.setdefault("origin", self.origin)
        if token:
            options["subprotocols"] = ["Bearer", token]
        return websocket.create_connection(self.origin.replace("http", "ws", 1) + path, timeout=WAIT_S,
                                           sslopt={"context": self.context}, **options)

    def first_message(self, path, message, token=None, **options):
        """The first message that a WebSocket receives after it has sent one."""
        ws = self.socket(path, token, **options)
        try:
            try:
                ws.send(json.dumps(message))
            except OSError:
                pass  # A refusal needs no request, so the server may have closed already.
            return json.loads(ws.recv_frame().data)
        finally:
            ws.shutdown()

    def login(self, name, root="/console/v3"):
        return self.must("/auth/authenticate", {"name": name, "password": "secret"}, root=root)["token"]

    def add_user(self, name, *roles):
        self.must("/auth/user/add", {"name": name, "password": "secret"})
        for role in roles:
            self.must("/auth/user/grant", {"user": name, "role": role})

    def enable_auth(self):
        self.must("/auth/role/add", {"name": "root"})
        self.add_user("root", "root")
        self.must("/auth/enable", {})


def set_flags(member, *flags):
    member.own_way = [*member.cluster.way(), *flags]
    return member


def start_proxy(proxies, member, *flags, mode="on"):
    """Adds a proxy of one member to `proxies`, a Cluster of no members, without waiting for it."""
    proxy = Member(proxies, f"p{len(proxies.members) + 1}")
    proxies.members.append(proxy)
    proxy.own_way = ["--proxy", mode, "--proxy-endpoints", member.client_url, *flags]
    proxy.launch()
    return proxy


def wait_connected(*proxies):
    for proxy in proxies:
        proxy.wait_log("serving cluster")
