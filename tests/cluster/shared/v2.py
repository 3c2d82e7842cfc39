"""Clients and test data of the v2 API."""

import base64
import http.client
import json
import os
import re
import subprocess
import urllib.error
import urllib.parse
import urllib.request

from tests.lib import Failure
from tests.lib.harness import Member

WAIT_S = 30
FORM = {"Content-Type": "application/x-www-form-urlencoded"}


class Unknown(Exception):
    """No answer, or one that says that the outcome is unknown: it may happen yet."""


class Keys:
    """/v2/keys of one member, a connection per request."""

    def __init__(self, member):
        self.member = member

    def open(self, method, path, form=None, timeout=WAIT_S):
        """A response whose header has come."""
        connection = http.client.HTTPConnection(self.member.address, timeout=timeout)
        body = urllib.parse.urlencode(form) if form is not None else None
        connection.request(method, "/v2/keys" + path, body, FORM if body is not None else {})
        response = connection.getresponse()
        response.connection = connection  # lives as long
        return response

    def ask(self, method, path, form=None):
        """(status, X-Etcd-Index, text)"""
        response = self.open(method, path, form)
        try:
            return response.status, int(response.headers["X-Etcd-Index"]), response.read().decode()
        finally:
            response.connection.close()

    def do(self, method, path, form=None):
        """(status, JSON), or Unknown."""
        try:
            status, _, text = self.ask(method, path, form)
        except (OSError, http.client.HTTPException) as e:
            raise Unknown(repr(e)) from e
        if status >= 500:
            raise Unknown(text)
        return status, json.loads(text)


class User:
    """Asks as somebody; user None: as nobody."""

    def __init__(self, user, password=None, context=None):
        self.headers = {}
        self.context = context
        if user is not None:
            text = base64.b64encode(f"{user}:{password}".encode()).decode()
            self.headers["Authorization"] = "Basic " + text

    def open(self, member, method, path, body=None):
        """The response; a refusal is one, too."""
        data, headers = None, dict(self.headers)
        if isinstance(body, dict):
            data = json.dumps(body).encode()
            headers["Content-Type"] = "application/json"
        elif body is not None:
            data = urllib.parse.urlencode({"value": body}).encode()
        request = urllib.request.Request(f"{member.client_url}/v2/{path}", data, headers, method=method)
        try:
            return urllib.request.urlopen(request, timeout=WAIT_S, context=self.context)
        except urllib.error.HTTPError as e:
            return e

    def ask(self, member, method, path, body=None):
        """(status, errorCode or value)"""
        with self.open(member, method, path, body) as r:
            text = r.read()
            answer = json.loads(text) if text else {}
            return r.status, answer.get("errorCode", answer.get("node", {}).get("value"))

    def must(self, member, method, path, body=None):
        status, _ = self.ask(member, method, path, body)
        if status not in (200, 201):
            raise Failure(f"{method} {path}: status {status}")


NOBODY = User(None)
ROOT = User("root", "pw")


def backup(member: Member, where: str, *more: str) -> subprocess.CompletedProcess[str]:
    program = os.path.join(os.path.dirname(member.cluster.target.program), "conclavectl")
    return subprocess.run([program, "backup", "--data-dir", member.data_dir, "--backup-dir", where, *more],
                          env={"ETCDCTL_API": "2", "PATH": os.environ["PATH"]}, capture_output=True,
                          text=True, timeout=60, check=False)


def everything(member: Member) -> tuple[str, str]:
    """The tree but for its times, and the hidden part of it."""
    keys = Keys(member)
    return (re.sub(r'"(expiration|ttl)":[^,]*,', "", keys.ask("GET", "/?recursive=true&sorted=true")[2]),
            keys.ask("GET", "/_hidden?recursive=true&sorted=true")[2])


def fill(member: Member) -> None:
    keys = Keys(member)
    for i in range(300):
        keys.do("PUT", f"/dir{i % 7}/sub/{i}", {"value": "x" * i})
    for i in range(20):
        keys.do("POST", "/queue", {"value": str(i)})
    keys.do("PUT", "/_hidden/key", {"value": "not listed"})
    keys.do("PUT", "/timed", {"value": "t", "ttl": 1000})
    keys.do("PUT", "/lasting", {"dir": "true", "ttl": 1000})
    keys.do("PUT", "/lasting/key", {"value": "stays with it"})
    keys.do("PUT", "/empty", {"dir": "true"})
