"""The supervisor stops its daemons in order, and in bounded time."""

import os
import signal

from tests.lib import expect
from tests.supervisor.member import Member, position, wait


def test_order():
    with Member() as m:
        m.start()
        expect("ends by the signal it got", m.end(signal.SIGTERM) == -signal.SIGTERM)
        e = m.events()
        order = [position(e, t) for t in
                 ("raftd HANDOVER", "gatewayd0 STOP", "stored STOP", "raftd STOP")]
        expect(f"order was {e}", order == sorted(order))
        expect("the run directory is removed", os.listdir(m.run) == [])


def test_interrupt():
    with Member() as m:
        m.start()
        expect("ends by the signal it got", m.end(signal.SIGINT) == -signal.SIGINT)


def test_stubborn_child_is_killed():
    with Member() as m:
        m.mode("gatewayd0", "stubborn")
        m.start()
        expect("it ends", m.end(signal.SIGTERM) == -signal.SIGTERM)
        expect("it is told", "gatewayd (pid" in m.log() and "did not exit in time; killing it" in m.log())
        e = m.events()
        expect("the order stays", position(e, "stored STOP") < position(e, "raftd STOP"))


def test_handover_is_bounded():
    with Member() as m:
        m.mode("raftd", "keep")
        m.start("--election-timeout=500")
        expect("it ends", m.end(signal.SIGTERM) == -signal.SIGTERM)
        expect("it is told", "not handed over in time" in m.log())


def test_second_signal_kills():
    with Member() as m:
        for n in ("raftd", "stored", "gatewayd0"):
            m.mode(n, "stubborn keep")
        m.start("--election-timeout=50000")
        m.proc.send_signal(signal.SIGTERM)
        m.wait_event("^raftd HANDOVER")

        def ended():
            m.proc.send_signal(signal.SIGTERM)
            return m.proc.poll() is not None

        wait("the supervisor exits", ended)
        expect("it ends by the signal", m.end() == -signal.SIGTERM)
        expect("nobody is restarted", len(m.starts("stored")) == 1 and len(m.starts("raftd")) == 1)


def test_doubled_signal_is_one():
    with Member() as m:
        m.start()
        m.proc.send_signal(signal.SIGTERM)
        expect("it ends by the signal", m.end(signal.SIGTERM) == -signal.SIGTERM)
        e = m.events()
        expect("in order", position(e, "stored STOP") < position(e, "raftd STOP"))


def test_crash_while_stopping():
    with Member() as m:
        m.mode("gatewayd0", "stubborn")
        m.start()
        m.proc.send_signal(signal.SIGTERM)
        m.wait_event("^gatewayd0 STOP")
        os.kill(m.starts("stored")[0][0], signal.SIGKILL)
        expect("it ends by the signal", m.end() == -signal.SIGTERM)
        expect("the one that crashed is not restarted", len(m.starts("stored")) == 1)


def test_stop_while_starting():
    with Member() as m:
        m.mode("stored", "slow")
        m.launch()
        m.wait_event("^stored start")
        m.wait_log("raftd is ready")
        m.proc.send_signal(signal.SIGTERM)
        m.wait_event("^gatewayd0 STOP")
        m.mode("stored", "")
        expect("it ends", m.end() == -signal.SIGTERM)
        expect("it never was ready", "ready to serve" not in m.log())


def test_closed_terminal():
    with Member() as m:
        outer, inner = os.openpty()
        m.start(stdin=inner)
        os.close(inner)
        m.proc.send_signal(signal.SIGHUP)
        m.wait_log("settings reloaded")
        os.close(outer)
        expect("a member whose terminal was closed ends", m.end(signal.SIGHUP) == -signal.SIGHUP)
        e = m.events()
        expect("in order", position(e, "stored STOP") < position(e, "raftd STOP"))
