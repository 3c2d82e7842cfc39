"""conclavectl (or etcdctl) at a terminal that asks for passwords."""

import os

from tests.cluster.shared.terminal import Terminal
from tests.lib import Failure, until
from tests.lib.harness import Cluster


def test_passwords_at_a_terminal(target):
    program = "etcdctl" if target.is_etcd else \
        os.path.join(os.path.dirname(target.program), "conclavectl")
    with Cluster(target, 1).start() as cluster:
        ctl = [program, "--endpoints", cluster.members[0].address, "user", "add"]
        # as expect scripts do: all answers before the questions
        with Terminal(["sh", "-c", 'read go; exec "$@"', "sh", *ctl, "early"]) as t:
            t.type(b"go\npassword\npassword\n")
            if t.end() != 0 or b"User early created" not in t.read():
                raise Failure(f"answers typed ahead: {t.shown}")
        for keys, what in ((b"\x03", "interrupt"), (b"\x1c", "quit")):
            with Terminal([*ctl, "never"]) as t:
                until("it asks without echo", lambda t=t: b"Password of" in t.read() and
                      not t.echoes())
                t.type(keys)
                if t.end() == 0 or not t.echoes():
                    raise Failure(f"{what}: the terminal is left without echo")
        cluster.stop()
    return "as etcdctl"
