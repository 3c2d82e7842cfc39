"""Which exits of a daemon lead to a restart, how soon, and what is logged about them."""

import os
import re
import signal

from tests.lib import expect
from tests.supervisor.member import TIMEOUT, Member, alive


def test_killed_child():
    with Member() as m:
        m.start()
        for name in ("gatewayd0", "stored", "raftd"):
            before = m.starts(name)
            os.kill(before[-1][0], signal.SIGKILL)
            m.wait_event(f"^{name} start", len(before) + 1)
            after = m.starts(name)
            expect("the generation grows", after[-1][1] > before[-1][1])
            expect("no twin", not alive(before[-1][0]))
        m.wait_log_exactly("signal 9 (Killed); starting it again\n", 3)  # The first restart is immediate.


def test_backoff_grows_to_a_ceiling():
    with Member() as m:
        m.mode("stored", "die")
        m.launch("--log-level=debug")
        m.wait_event("^stored start", 7)
        delay = re.compile(r"stored: starting again in (\d+) ms")
        delays = [int(x) for x in delay.findall(m.wait_log(delay))]
        for i, d in enumerate(delays):
            base = min(5000, 100 << i)
            expect(f"delay {i} is {d}, expected about {base}", base * 0.8 <= d <= base * 1.2)
        m.mode("stored", "")
        m.wait_log("ready to serve client requests")


def test_repeated_deaths_are_logged_once():
    with Member() as m:
        def level():
            with open(m.fake + "/stored.conf") as f:
                return re.search("^log-level=(.*)$", f.read(), re.M)[1]

        m.start()
        m.mode("stored", "sick")
        os.kill(m.starts("stored")[0][0], signal.SIGKILL)
        m.wait_event("^stored start", 7)
        told = [x for x in m.wait_log("stored does not stay up").splitlines() if "stored" in x]
        expect(f"up, dead, up, dead, up, and then once what the matter is: {told}", len(told) == 6)
        expect(f"all is in one line: {told[-1]}",
               re.search(r"ended 3 times in \d+ s\. The last time it ended with status 1: the disk is sick\. It is", told[-1]))
        expect("a life of which nothing new is expected logs nothing", level() == "panic")
        m.mode("stored", "")
        m.wait_log("stored stays up again, after it had ended", timeout_s=TIMEOUT)
        m.wait_event("^stored level info")


def test_unready_child_logs_again():
    """What does not end any more, but is not up either, may have the reason to tell."""
    with Member() as m:
        m.start()
        m.mode("stored", "sick")
        os.kill(m.starts("stored")[0][0], signal.SIGKILL)
        m.wait_log("stored does not stay up")
        m.mode("stored", "unready")
        m.wait_event("^stored level info")
        m.expect_not_logged("stays up again")


def test_fatal_before_ready_exits():
    with Member() as m:
        m.mode("raftd", "fatal")
        m.launch()
        expect("status 1", m.end() == 1)
        expect("the text is told", "raftd: the cluster id is another one" in m.log())
        expect("no restart", len(m.starts("raftd")) == 1)


def test_fatal_after_ready_restarts():
    with Member() as m:
        m.start()
        m.mode("raftd", "fatal")
        os.kill(m.starts("raftd")[0][0], signal.SIGKILL)
        m.wait_event("^raftd start", 3)
        m.mode("raftd", "")
        m.wait_event("^raftd start", 4)


def test_removed_member_exits_cleanly():
    with Member() as m:
        m.mode("raftd", "removed")
        m.launch()
        expect("status 0", m.end() == 0)


def test_last_words_survive_a_reset():
    with Member() as m:
        m.mode("raftd", "hasty")
        m.launch()
        expect("status 0", m.end() == 0)
        expect("no restart", len(m.starts("raftd")) == 1)


def test_member_without_a_vote_exits():
    with Member() as m:
        m.mode("raftd", "voteless")
        m.launch()
        expect("status 1", m.end() == 1)
        expect("no restart", len(m.starts("raftd")) == 1)


def test_last_words_decide_nothing():
    with Member() as m:
        m.mode("raftd", "wordy")
        m.launch()
        m.wait_event("^raftd start", 3)


def test_missing_daemon():
    with Member() as m:
        os.unlink(m.libexec + "/stored")
        m.launch()
        expect("status 1", m.end() == 1)
        expect("it says which", "libexec/stored: No such file or directory" in m.log())
