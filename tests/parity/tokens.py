"""Logins and requests with a given token, over JSON, which a member in any state takes."""

import json

from tests.lib import expect, options, until
from tests.lib.client import ROOT
from tests.lib.wire.protobuf import msg

PASSIVE = {"X-Conclave-Passive": "1"}
MARGIN_S = 1  # A token may outlast its TTL by this much.
SCALE = 2  # of TTLs and election timeouts. A token rightly expires if a busy machine stalls its client or member for that long.
NO_SHARED_VALIDITY = "etcd's members expire a token each by itself"


def flags(ttl_s, scale=1):
    """A new leader waits two election timeouts for the tokens of the others."""
    return ["--bcrypt-cost=4", f"--auth-token-ttl={ttl_s * scale}", *[f"--election-timeout={1000 * scale}"] * (scale > 1)]


def expect_valid(what, is_accepted):
    return expect(f"{what} is accepted", is_accepted)


def paced(**settings):
    """The options of a test that waits for tokens to expire."""
    return options(**{"timeout_s": 900, "not_on_etcd": NO_SHARED_VALIDITY, **settings})


def log_in(node, user=ROOT):
    def attempt():
        status, text = node.http("/v3/auth/authenticate", json.dumps({"name": user[0], "password": user[1]}))
        return status == 200 and json.loads(text)["token"]
    return until(f"a login at {node}", attempt)


def show(node, token, passive=False, timeout_s=10):
    """True if the node accepts the token, False if it refuses it, and None if it does not tell."""
    status, text = node.http("/v3/kv/range", '{"key": "aw==", "serializable": true}', timeout_s,
                             {"Authorization": token, **(PASSIVE if passive else {})})
    expect(f"the response of {node}: {status} {text}", status in (0, 200, 401, 408, 503, 504))
    return {200: True, 401: False}.get(status)


def verdict(node, token, passive=False):
    return until(f"{node} decides about the token",
                 lambda: [v for v in [show(node, token, passive)] if v is not None])[0]


def log_out(node, token):
    status, text = node.http("/conclave/logout", "", 10, {"Authorization": token})
    return status, json.loads(text) if text.startswith("{") else text


def add_reader(root, name, *keys):
    """A user with the password "pw", whose role of the same name may read these keys."""
    root.call("Auth/UserAdd", msg((1, name), (2, "pw")))
    root.call("Auth/RoleAdd", msg((1, name)))
    for key in keys:
        root.call("Auth/RoleGrantPermission", msg((1, name), (2, msg((2, key)))))
    root.call("Auth/UserGrantRole", msg((1, name), (2, name)))
    return name, "pw"
