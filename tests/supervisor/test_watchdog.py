"""The supervisor deals with daemons that hang or misuse the control channel."""

import os
import signal

from tests.lib import expect
from tests.supervisor.member import Member, alive


def test_nonsense_is_survived():
    with Member() as m:
        m.mode("stored", "nonsense")
        m.start()
        m.wait_event("^stored said nonsense")
        expect("nonsense is not logged without end", m.log().count("unknown control message") <= 12)
        expect("still stops in order", m.end(signal.SIGTERM) == -signal.SIGTERM)


def test_closed_channel():
    with Member() as m:
        m.start()
        m.mode("gatewayd0", "close")
        os.kill(m.starts("gatewayd0")[0][0], signal.SIGKILL)
        m.wait_event("^gatewayd0 start", 2)
        m.mode("gatewayd0", "")
        m.wait_event("^gatewayd0 start", 3)
        expect("it is told", "closed its control channel" in m.log())


def test_mute_child_is_killed():
    with Member() as m:
        m.mode("stored", "mute")
        m.start("--child-watchdog-timeout=2s")
        m.mode("stored", "")
        m.wait_log("has not responded")
        m.wait_event("^stored start", 2)


def test_busy_child_is_spared_until_it_responds():
    with Member() as m:
        m.mode("stored", "busy")
        m.mode("gatewayd0", "mute")
        m.start("--child-watchdog-timeout=1s")
        m.wait_event("^gatewayd0 start", 3)
        expect("stored has outlasted two timeouts", len(m.starts("stored")) == 1)
        m.mode("gatewayd0", "")
        m.mode("stored", "mute")
        m.wait_event("^stored start", 2)


def test_stopped_child_has_no_twin():
    with Member() as m:
        m.start("--child-watchdog-timeout=2s")
        pid = m.starts("raftd")[0][0]
        os.kill(pid, signal.SIGSTOP)
        m.wait_event("^raftd start", 2)
        expect("the old one is dead", not alive(pid))
