"""The supervisor notifies a service manager, and never waits for it."""

import os
import signal
import socket

from tests.lib import expect
from tests.supervisor.member import TIMEOUT, Member, wait


def test_notify():
    with Member() as m:
        path = m.where + "/notify"
        with socket.socket(socket.AF_UNIX, socket.SOCK_DGRAM) as s:
            s.bind(path)
            s.settimeout(TIMEOUT)
            m.mode("stored", "slow")
            m.launch(env={"NOTIFY_SOCKET": path, "WATCHDOG_USEC": "400000"})
            m.wait_log("raftd is ready")
            m.wait_log("gatewayd is ready")
            got = []

            def receive(text):
                def has_arrived():
                    if text not in got:
                        got.extend(s.recv(4096).decode().splitlines())
                    return text in got
                wait(lambda: f"{text} among {got}", has_arrived)

            receive("WATCHDOG=1")
            expect("not ready before every child is", "READY=1" not in got)
            m.mode("stored", "")
            receive("READY=1")
            expect("status", any(g.startswith("STATUS=") and "stored ready" in g for g in got))
            m.proc.send_signal(signal.SIGTERM)
            receive("STOPPING=1")
        m.end()
        expect("children get no manager variables", not any(" has " in e for e in m.events()))


def test_manager_that_does_not_read():
    with Member() as m:
        path = m.where + "/notify"
        with socket.socket(socket.AF_UNIX, socket.SOCK_DGRAM) as s, \
                socket.socket(socket.AF_UNIX, socket.SOCK_DGRAM) as filler:
            s.bind(path)
            s.settimeout(TIMEOUT)
            filler.setblocking(False)
            filler.connect(path)
            try:
                while True:
                    filler.send(b"X=1")
            except BlockingIOError:
                pass
            m.start(env={"NOTIFY_SOCKET": path})
            os.kill(m.starts("stored")[0][0], signal.SIGKILL)
            m.wait_event("^stored start", 2)
            wait("READY=1 arrives", lambda: s.recv(4096) == b"READY=1", pause_s=0)
            expect("it ends", m.end(signal.SIGTERM) == -signal.SIGTERM)
