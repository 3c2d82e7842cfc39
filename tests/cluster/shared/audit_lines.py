"""Reads audit logs strictly, and sends requests from a chosen address."""

import codecs
import http.client
import json
import os
import re

from tests.lib import Failure, until

WAIT_S = 60
FLAGS = ["--audit-log=./audit.log", "--bcrypt-cost=4"]


def path_of(node):
    return os.path.join(node.dir, "audit.log")


def parse(data, omitted=("start", "stop")):
    """Every line must be whole, JSON, and free of control characters, also after decoding."""
    if data and not data.endswith(b"\n"):
        raise Failure(f"a partial line: {data[-200:]!r}")
    lines = [json.loads(line) for line in data.decode().split("\n")[:-1]]
    if found := re.search(r"[\x00-\x09\x0b-\x1f\x7f-\x9f\u2028\u202e]|(?<!\\)(\\\\)*\\[bfnrtu]", data.decode()):
        raise Failure(f"a control character: {found[0]!r}")
    return [line for line in lines if line["kind"] not in omitted]


def read(path):
    """The complete lines so far, because a write may be in progress."""
    with open(path, "rb") as f:
        data = f.read()
    return parse(data[:data.rfind(b"\n") + 1])


def key_bytes(text):
    return codecs.escape_decode(text.encode())[0]


def matches(line, fields):
    """A field that is given as None must be absent; `key` stands for the first key."""
    view = {**line, "key": line.get("keys", [{}])[0].get("key")}
    return all(view.get(name) == value for name, value in fields.items())


def wait_line(node, **fields):
    path = node if isinstance(node, str) else path_of(node)
    return until(lambda: f"a line with {fields}; the last ones: {read(path)[-3:]}",
                 lambda: next((line for line in read(path) if matches(line, fields)), None), WAIT_S)


def request(node, method, path, body=None, headers=(), source="127.0.0.1"):
    """Returns the status and the body. `headers` is a dict, or pairs if a name repeats."""
    connection = http.client.HTTPConnection(node.address, timeout=WAIT_S, source_address=(source, 0))
    data = (json.dumps(body) if isinstance(body, dict) else body or "").encode()
    kind = "application/json" if isinstance(body, dict) else "application/x-www-form-urlencoded"
    try:
        connection.putrequest(method, path)
        for name, value in [*(headers.items() if isinstance(headers, dict) else headers),
                            ("Content-Type", kind), ("Content-Length", len(data))]:
            connection.putheader(name, value)
        connection.endheaders(data)
        response = connection.getresponse()
        return response.status, response.read()
    finally:
        connection.close()
