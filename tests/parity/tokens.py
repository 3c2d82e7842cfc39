"""Logins and requests with a given token, over JSON, which a member in any state takes."""

import functools
import json
import os
import tempfile
import threading
import time

from tests.lib import Failure, expect, options, until
from tests.lib.client import ROOT
from tests.lib.wire.protobuf import msg

PASSIVE = {"X-Conclave-Passive": "1"}
MARGIN_S = 1  # A token may outlast its TTL by this much.
SCALES = 1, 3, 9
STALL_S = 0.3
NO_SHARED_VALIDITY = "etcd's members expire a token each by itself"


def flags(ttl_s, scale=1):
    """A new leader waits two election timeouts for the tokens of the others."""
    return ["--bcrypt-cost=4", f"--auth-token-ttl={ttl_s * scale}", *[f"--election-timeout={1000 * scale}"] * (scale > 1)]


class Lapsed(Failure):
    """A token that should be valid was refused: the only failure that a stall can excuse."""


def expect_valid(what, is_accepted):
    if not is_accepted:
        raise Lapsed(f"{what} is refused")
    return True


class StallProbe(threading.Thread):
    """Notices when processes have to wait for a processor or for the disk."""

    def __init__(self):
        super().__init__(daemon=True)
        self.done, self.has_stalled = threading.Event(), False

    def run(self):
        with tempfile.TemporaryFile(buffering=0) as file:
            while not self.done.is_set() and not self.has_stalled:
                began = time.monotonic()
                self.done.wait(0.1)
                file.write(b"x")
                os.fsync(file.fileno())
                self.has_stalled = (time.monotonic() - began > 0.1 + STALL_S or
                                    os.getloadavg()[0] > 2 * len(os.sched_getaffinity(0)))


def paced(**settings):
    """A token rightly expires if its client or member stalls for long enough. So test(scale) is repeated with longer
    times if it raises Lapsed while the machine stalls. Any other failure, and one at the last scale, is final."""
    def decorate(test):
        @options(**{"timeout_s": 900, "not_on_etcd": NO_SHARED_VALIDITY, **settings})
        @functools.wraps(test)
        def run(**arguments):
            for scale in SCALES:
                probe = StallProbe()
                probe.start()
                try:
                    return test(scale=scale, **arguments)
                except Lapsed as e:
                    probe.done.set()
                    probe.join()
                    if scale == SCALES[-1] or not probe.has_stalled:
                        raise
                    print(f"on a stalling machine, at scale {scale}: {e}", flush=True)
                finally:
                    probe.done.set()
            return None
        return run
    return decorate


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
