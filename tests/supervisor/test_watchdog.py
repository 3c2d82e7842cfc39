"""The supervisor deals with daemons that hang or misuse the control channel."""

import os
import re
import signal
import socket

from tests.lib import expect
from tests.supervisor.member import Member, alive, wait


def accepts(m: Member) -> bool:
    with socket.socket() as s:
        return s.connect_ex(("127.0.0.1", m.port)) == 0


def test_nonsense_is_survived():
    with Member() as m:
        m.mode("stored", "nonsense")
        m.start()
        m.wait_event("^stored said nonsense")
        m.expect_not_logged("unknown control message", more_than=12)
        expect("still stops in order", m.end(signal.SIGTERM) == -signal.SIGTERM)


def test_closed_channel():
    with Member() as m:
        m.start()
        m.mode("gatewayd0", "close")
        os.kill(m.starts("gatewayd0")[0][0], signal.SIGKILL)
        m.wait_event("^gatewayd0 start", 2)
        m.mode("gatewayd0", "")
        m.wait_event("^gatewayd0 start", 3)
        m.wait_log("closed its control channel")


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


def test_stuck_start_is_killed() -> None:
    with Member() as m:
        names = ("raftd", "stored", "gatewayd0")
        for name in names:
            m.mode(name, "stuck")
        m.launch("--child-watchdog-timeout=1s")
        wait("each gets twice the time", lambda: len(set(re.findall(r"(\w+) \(pid .* for 2 s while starting", m.log()))) == 3)
        for name in names:
            m.mode(name, "")
        m.wait_log("ready to serve client requests")


def test_slow_start_is_spared() -> None:
    with Member() as m:
        m.mode("raftd", "slow")
        m.mode("stored", "slow")
        m.mode("gatewayd0", "mute")
        m.launch("--child-watchdog-timeout=1s")
        m.wait_event("^gatewayd0 start", 3)
        m.expect_not_logged(re.compile(r"(?:raftd|stored) .*killing it"))


def test_busy_child_that_stands_still_is_killed() -> None:
    with Member() as m:
        m.mode("stored", "stuck-busy")
        m.start("--child-watchdog-timeout=1s")
        m.wait_event("^stored start", 2)


def test_gatewayd_is_killed_early_only_if_it_stands_still() -> None:
    with Member() as m:
        m.mode("gatewayd0", "mute")
        m.mode("gatewayd1", "working")
        m.start("--gateway-count=2")
        m.wait_event("^gatewayd1 start", 2)
        log = m.wait_log(re.compile(r"gatewayd 1 \(pid \d+\) has not responded"))
        kills = set(re.findall(r"(gatewayd(?: 1)?) \(pid \d+\) has not responded for (\d+) s", log))
        # A busy host makes the mute one wait for a processor, and those seconds do not count.
        expect("which of them got the whole 10 s", {(name, int(seconds) >= 10) for name, seconds in kills},
               {("gatewayd", False), ("gatewayd 1", True)})


def test_port_refuses_while_a_restart_is_stuck() -> None:
    with Member() as m:
        m.start("--child-watchdog-timeout=5s")
        m.mode("gatewayd0", "stuck")
        os.kill(m.starts("gatewayd0")[-1][0], signal.SIGKILL)
        wait("the port refuses", lambda: not accepts(m), pause_s=0.1)
        m.wait_event("^gatewayd0 start", 3)
        expect("the next one that is stuck gets no clients", not accepts(m))
        m.mode("gatewayd0", "")
        os.kill(m.starts("gatewayd0")[-1][0], signal.SIGKILL)
        wait("the port accepts", lambda: accepts(m))


def test_port_refuses_during_the_lives_of_a_hang_loop() -> None:
    with Member() as m:
        m.mode("gatewayd0", "mute")
        m.start("--child-watchdog-timeout=2s")
        wait("two hangs", lambda: len(re.findall(r"gatewayd .* s; killing it", m.log())) >= 2)
        wait("the port refuses", lambda: not accepts(m))

        def is_told() -> bool:
            expect("a life of the loop gets no clients", not accepts(m))
            return "It was killed because it did not respond" in m.log()
        wait("the loop is logged", is_told, pause_s=0.05)
        m.mode("gatewayd0", "")
        wait("the port accepts", lambda: accepts(m), pause_s=0.1)
