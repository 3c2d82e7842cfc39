"""A client for /conclave/activity and /conclave/space, and for the load that they report."""

import base64
import http.client
import json

from tests.lib import expect, until

WAIT_S = 60
ROUTES = ("/conclave/activity", "/conclave/space")
LATE = (b"of this member does not respond.\n", b"No member has reported in time.\n")


def latin_b64(text):
    return base64.b64encode(text.encode("latin-1")).decode()


class Client:
    """One HTTP connection from an address of its own."""

    def __init__(self, node, source="127.0.0.1", headers=None):
        self.source = source
        self.headers = dict(headers or {})
        self.http = http.client.HTTPConnection("127.0.0.1", node.client_port, WAIT_S, (source, 0))

    def __enter__(self):
        return self

    def __exit__(self, *_):
        self.http.close()

    def open(self, method, path, body=None):
        self.http.request(method, path, body, self.headers)
        return self.http.getresponse()

    def ask(self, method, path, body=None):
        response = self.open(method, path, body)
        return response.status, response.read()

    def v3(self, path, **request):
        status, body = self.ask("POST", "/v3/" + path, json.dumps(request))
        expect(f"{path}: {body}", status, 200)
        return json.loads(body)


def fetch(node, path, headers=None):
    """Returns the status and the body. gatewayd waits at most a second for a daemon, and this waits longer."""
    def attempt():
        with Client(node, headers=headers) as client:
            status, body = client.ask("GET", path)
        return not (status == 503 and body.endswith(LATE)) and (status, body)
    return until(f"a response to {path}", attempt, WAIT_S)
