#!/usr/bin/env python3
"""Process tests of the supervisor, with fake daemons that speak only the control channel.

usage: run.py <path of conclave> [test name ...]
The last line is "N passed, N failed"."""

import os
import re
import shutil
import signal
import socket
import subprocess
import sys
import tempfile
import time
import traceback

from tests.lib import Failure, crashes, expect, outcomes
from tests.lib.ports import free_port

HERE = os.path.dirname(os.path.abspath(__file__))

NAMES = ("raftd", "stored", "gatewayd")
TIMEOUT = 60


class Member:
    """A supervisor with fake daemons, in a directory of its own."""

    def __init__(self, binary, where=None):
        self.binary = binary
        self.where = where or tempfile.mkdtemp(prefix="suptest-")
        self.port = free_port()
        self.peer_url = f"http://127.0.0.1:{free_port()}"
        self.process = None
        self.libexec = self.where + "/libexec"
        self.fake = self.where + "/fake"
        self.data = self.where + "/data"
        self.run = self.where + "/run"
        os.makedirs(self.libexec, exist_ok=True)
        os.makedirs(self.fake, exist_ok=True)
        os.makedirs(self.run, exist_ok=True)
        for n in NAMES:
            shutil.copy(HERE + "/fake_daemon.py", f"{self.libexec}/{n}")
        self.log_path = self.where + "/log"
        self.config = None
        self.others = []
        self.started = []
        self.plays_failures = False

    def beside(self):
        """Another one in the same directory, which ends with this one."""
        other = Member(self.binary, self.where)
        self.others.append(other)
        return other

    def mode(self, name, words):
        self.plays_failures |= bool({"die", "mute", "close", "stubborn"} & set(words.split()))
        with open(f"{self.fake}/{name}.new", "w") as f:
            f.write(words)
        os.rename(f"{self.fake}/{name}.new", f"{self.fake}/{name}.mode")

    def start(self, *flags, env=None, ready=True, stdin=subprocess.DEVNULL):
        url = f"http://127.0.0.1:{self.port}"
        args = [self.binary, f"--data-dir={self.data}", f"--runtime-dir={self.run}",
                f"--listen-client-urls={url}", f"--advertise-client-urls={url}",
                f"--listen-peer-urls={self.peer_url}", *flags]
        environ = {k: v for k, v in os.environ.items()
                   if not k.startswith(("ETCD_", "CONCLAVE_", "NOTIFY_", "WATCHDOG_"))}
        environ.update(CONCLAVE_LIBEXECDIR=self.libexec, FAKE_DIR=self.fake, **(env or {}))
        self.process = subprocess.Popen(args, env=environ, cwd=self.where,
                                        stdin=stdin, stdout=subprocess.DEVNULL,
                                        stderr=open(self.log_path, "ab"))
        self.started.append(self.process)
        if ready:
            self.wait_log("ready to serve client requests")
        return self

    def log(self):
        with open(self.log_path, errors="replace") as f:
            return f.read()

    def events(self):
        try:
            with open(self.fake + "/events") as f:
                return f.read().splitlines()
        except FileNotFoundError:
            return []

    def wait(self, what, condition):
        end = time.monotonic() + TIMEOUT
        while time.monotonic() < end:
            got = condition()
            if got:
                return got
            time.sleep(0.005)
        raise Failure(f"waited in vain for {what}")

    def wait_log(self, text, count=1):
        return self.wait(f"log line {text!r}", lambda: self.log().count(text) >= count)

    def wait_event(self, pattern, count=1):
        return self.wait(f"event {pattern!r} x{count}", lambda: len(
            [e for e in self.events() if re.search(pattern, e)]) >= count)

    def starts(self, name):
        """(pid, generation) of each start."""
        return [tuple(map(int, e.split()[2:4])) for e in self.events()
                if e.startswith(name + " start ")]

    def end(self, signum=None):
        if signum is not None:
            self.process.send_signal(signum)
        try:
            return self.process.wait(TIMEOUT)
        except subprocess.TimeoutExpired:
            raise Failure("the supervisor does not end")

    def check_no_crash(self):
        """Played failures end a daemon with a status, or make the supervisor kill it."""
        found = crashes.find(self.log()) if os.path.exists(self.log_path) else []
        if self.plays_failures:
            found = [line for line in found if not re.search(r"with status 3\b|by signal 9 ", line)]
        for member in [self, *self.others]:
            found += [line for process in member.started for line in crashes.of_supervisor(process)]
        expect(f"unplanned crash or sanitizer report: {found}", not found)

    def cleanup(self):
        for other in self.others:
            other.cleanup()
        if self.process is not None and self.process.poll() is None:
            self.process.kill()
            self.process.wait()
        for n in ("raftd", "stored", "gatewayd0", "gatewayd1", "gatewayd2"):
            for pid, _ in self.starts(n):
                try:
                    with open(f"/proc/{pid}/cmdline") as f:
                        if self.where in f.read():
                            os.kill(pid, signal.SIGKILL)
                except (OSError, ProcessLookupError):
                    pass


def alive(pid):
    try:
        with open(f"/proc/{pid}/stat") as f:
            return f.read().rsplit(")", 1)[1].split()[0] not in "ZX"
    except (FileNotFoundError, ProcessLookupError):
        return False


def position(events, text):
    expect(f"no event {text!r} in {events}", text in events)
    return events.index(text)


def test_stop_order(m):
    m.start()
    expect("ends by the signal it got", m.end(signal.SIGTERM) == -signal.SIGTERM)
    e = m.events()
    order = [position(e, t) for t in
             ("raftd HANDOVER", "gatewayd0 STOP", "stored STOP", "raftd STOP")]
    expect(f"order was {e}", order == sorted(order))
    expect("the run directory is removed", os.listdir(m.run) == [])


def test_interrupt(m):
    m.start()
    expect("ends by the signal it got", m.end(signal.SIGINT) == -signal.SIGINT)


def test_conf_of_each_daemon(m):
    m.start("--name=m1", "--log-level=warn,raftd=debug,supervisor=info", "--heartbeat-interval=50",
            "--gateway-count=2")
    conf = {}
    for n in ("raftd", "stored", "gatewayd0", "gatewayd1"):
        with open(f"{m.fake}/{n}.conf") as f:
            conf[n] = dict(line.split("=", 1) for line in f.read().splitlines())
    for n, c in conf.items():
        expect(f"{n}: name", c["name"] == "m1")
        expect(f"{n}: run-dir", c["run-dir"].startswith(m.run))
        expect(f"{n}: log level", c["log-level"] == ("debug" if n == "raftd" else "warn"))
        expect(f"{n}: data-dir", c["data-dir"] == m.data)
        expect(f"{n}: gateway-count", c["gateway-count"] == "2")
    expect("heartbeat", conf["raftd"]["heartbeat-interval"] == "50")
    expect("initial-cluster", conf["raftd"]["initial-cluster"] == "m1=http://localhost:2380")
    expect("index", conf["gatewayd1"]["gateway-index"] == "1")
    expect("only its part", "initial-cluster" not in conf["gatewayd0"])
    generations = [c["generation"] for c in conf.values()]
    expect("generations are distinct", len(set(generations)) == 4)
    e = m.events()
    expect("gatewayd got the socket", f"gatewayd0 listens http://127.0.0.1:{m.port}" in e)
    expect("raftd got its own", f"raftd listens {m.peer_url}" in e)
    expect("stored got none", not any(x.startswith("stored listens") for x in e))


def test_listeners_are_marked(m):
    http, metrics = free_port(), free_port()
    both = f"http://127.0.0.1:{m.port}"
    m.start(f"--listen-client-http-urls=http://127.0.0.1:{http}",
            f"--listen-metrics-urls=http://127.0.0.1:{metrics}")
    expect("each listener says what it is for",
           f"gatewayd0 listens grpc+{both} http+http://127.0.0.1:{http} "
          f"metrics+http://127.0.0.1:{metrics}" in m.events())
    m.end(signal.SIGTERM)
    m.start(f"--listen-client-http-urls={both}")
    m.wait_event(f"^gatewayd0 listens {re.escape(both)}$")  # what is for both has no mark


def test_auto_tls(m):
    https = [f"--listen-{kind}-urls=https://127.0.0.1:{free_port()}" for kind in ("peer", "client")]
    m.start(*https, "--auto-tls", "--peer-auto-tls")
    for name, side, prefix in (("gatewayd0", "client", ""), ("raftd", "peer", "peer-")):
        with open(f"{m.fake}/{name}.conf") as f:
            conf = dict(line.split("=", 1) for line in f.read().splitlines())
        for what, mode in (("cert", 0o644), ("key", 0o600)):
            path = f"{m.data}/fixtures/{side}/{what}.pem"
            expect(f"{name}: {what}", conf[f"{prefix}{what}-file"] == path)
            expect(f"{path}: mode", os.stat(path).st_mode & 0o777 == mode)
    expect("nothing insecure is told", "serving client requests on 127.0.0.1" in m.log())


def test_tls_that_cannot_be(m):
    junk = m.where + "/junk"
    with open(junk, "w") as f:
        f.write("junk")
    https = f"--listen-client-urls=https://127.0.0.1:{free_port()}"
    peer = f"--listen-peer-urls=https://127.0.0.1:{free_port()}"
    pair = ["--cert-file=" + junk, "--key-file=" + junk]
    for flags, text in (
            ([https], "TLS key/cert (--cert-file, --key-file) must be provided for client url"),
            ([https, "--cert-file=/none", "--key-file=/none"],
             "TLS for clients: open /none: no such file or directory"),
            ([https] + pair, f"{junk}: tls: failed to find any PEM data in certificate input"),
            ([https, "--auto-tls", "--trusted-ca-file=" + junk],
             f"TLS for clients: {junk}: there is no certificate in it"),
            ([https, "--auto-tls", "--client-crl-file=" + junk],
             f"TLS for clients: {junk}: there is no revocation list in it"),
            ([https, "--auto-tls", "--self-signed-cert-validity=0"],
             "selfSignedCertValidity is invalid,it should be greater than 0"),
            ([peer, "--peer-cert-file=/none", "--peer-key-file=/none"],
             "TLS for peers: open /none: no such file or directory"),
            ([peer, "--peer-auto-tls", "--peer-client-cert-file=/none",
              "--peer-client-key-file=/none"], "TLS for peers: open /none:")):
        before = m.log() if os.path.exists(m.log_path) else ""
        m.start(*flags, ready=False)
        expect(f"{flags}: status 1", m.end() == 1)
        expect(lambda: f"{flags} is told as {m.log()[len(before):]}", text in m.log()[len(before):])
    expect("no daemon was started", m.events() == [])
    m.start("--cert-file=/none", "--key-file=/none")  # not used by http:// URLs
    expect("etcd's warning", "Ignored key/cert files." in m.log())
    expect("no peer files are set", "peer key/cert" not in m.log())


def test_auth_token_that_cannot_be(m):
    """Before anything starts: stored alone would come and go for ever."""
    for value, text in (("token", "the kind of tokens is simple, or jwt"),
                        ("jwt,priv-key=nofile,sign-method=RS256", "cannot read the JWT key file that priv-key names"),
                        ("jwt,pub-key=nofile,sign-method=RS256", "cannot read the JWT key nofile")):
        m.start("--auth-token=" + value, ready=False)
        expect("status 1", m.end() == 1)
        expect("it says why", text in m.log())
    expect("no daemon was started", m.events() == [])


def test_killed_child_restarts(m):
    m.start()
    for name in ("gatewayd0", "stored", "raftd"):
        before = m.starts(name)
        os.kill(before[-1][0], signal.SIGKILL)
        m.wait_event(f"^{name} start", len(before) + 1)
        after = m.starts(name)
        expect("the generation grows", after[-1][1] > before[-1][1])
        expect("no twin", not alive(before[-1][0]))
    expect("each is told in one line, and the first restart is immediate",
           m.log().count("signal 9 (Killed); starting it again\n") == 3)


def test_socket_outlives_gatewayd(m):
    m.start()
    m.mode("gatewayd0", "die")
    os.kill(m.starts("gatewayd0")[-1][0], signal.SIGKILL)
    m.wait_event("^gatewayd0 start", 2)
    for _ in range(20):
        socket.create_connection(("127.0.0.1", m.port), timeout=5).close()


def test_backoff_grows_to_a_ceiling(m):
    m.mode("stored", "die")
    m.start("--log-level=debug", ready=False)
    m.wait_event("^stored start", 7)
    delays = [int(x) for x in re.findall(r"stored: starting again in (\d+) ms", m.log())]
    for i, d in enumerate(delays):
        base = min(5000, 100 << i)
        expect(f"delay {i} is {d}, expected about {base}", base * 0.8 <= d <= base * 1.2)
    m.mode("stored", "")
    m.wait_log("ready to serve client requests")


def test_repeated_deaths_are_told_once(m):
    def level():
        with open(m.fake + "/stored.conf") as f:
            return re.search("^log-level=(.*)$", f.read(), re.M)[1]

    m.start()
    m.mode("stored", "sick")
    os.kill(m.starts("stored")[0][0], signal.SIGKILL)
    m.wait_event("^stored start", 7)
    told = [x for x in m.log().splitlines() if "stored" in x]
    expect(f"up, dead, up, dead, up, and then once what the matter is: {told}", len(told) == 6)
    expect(f"all is in one line: {told[-1]}",
           re.search(r"ended 3 times in \d+ s\. The last time it ended with status 1: the disk is sick\. It is", told[-1]))
    expect("a life of which nothing new is expected logs nothing", level() == "panic")
    m.mode("stored", "")
    m.wait_log("stored stays up again, after it had ended")
    m.wait_event("^stored level info")


def test_who_lives_is_heard(m):
    """What does not end any more, but is not up either, may have the reason to tell."""
    m.start()
    m.mode("stored", "sick")
    os.kill(m.starts("stored")[0][0], signal.SIGKILL)
    m.wait_log("stored does not stay up")
    m.mode("stored", "unready")
    m.wait_event("^stored level info")
    expect("it is not up", "stays up again" not in m.log())


def test_fatal_before_ready_ends(m):
    m.mode("raftd", "fatal")
    m.start(ready=False)
    expect("status 1", m.end() == 1)
    expect("the text is told", "raftd: the cluster id is another one" in m.log())
    expect("no restart", len(m.starts("raftd")) == 1)


def test_fatal_after_ready_restarts(m):
    m.start()
    m.mode("raftd", "fatal")
    os.kill(m.starts("raftd")[0][0], signal.SIGKILL)
    m.wait_event("^raftd start", 3)
    m.mode("raftd", "")
    m.wait_event("^raftd start", 4)


def test_removed_ends_well(m):
    m.mode("raftd", "removed")
    m.start(ready=False)
    expect("status 0", m.end() == 0)


def test_last_words_survive_a_reset(m):
    m.mode("raftd", "hasty")
    m.start(ready=False)
    expect("status 0", m.end() == 0)
    expect("no restart", len(m.starts("raftd")) == 1)


def test_member_without_a_vote_ends(m):
    m.mode("raftd", "voteless")
    m.start(ready=False)
    expect("status 1", m.end() == 1)
    expect("no restart", len(m.starts("raftd")) == 1)


def test_last_words_decide_nothing(m):
    m.mode("raftd", "wordy")
    m.start(ready=False)
    m.wait_event("^raftd start", 3)


def test_nonsense_is_survived(m):
    m.mode("stored", "nonsense")
    m.start()
    m.wait_event("^stored said nonsense")
    expect("nonsense is not logged without end", m.log().count("unknown control message") <= 12)
    expect("still stops in order", m.end(signal.SIGTERM) == -signal.SIGTERM)


def test_closed_channel(m):
    m.start()
    m.mode("gatewayd0", "close")
    os.kill(m.starts("gatewayd0")[0][0], signal.SIGKILL)
    m.wait_event("^gatewayd0 start", 2)
    m.mode("gatewayd0", "")
    m.wait_event("^gatewayd0 start", 3)
    expect("it is told", "closed its control channel" in m.log())


def test_mute_child_is_killed(m):
    m.mode("stored", "mute")
    m.start("--child-watchdog-timeout=2s")
    m.mode("stored", "")
    m.wait_log("has not responded")
    m.wait_event("^stored start", 2)


def test_busy_child_is_spared_until_it_responds(m):
    m.mode("stored", "busy")
    m.mode("gatewayd0", "mute")
    m.start("--child-watchdog-timeout=1s")
    m.wait_event("^gatewayd0 start", 3)
    expect("stored has outlasted two timeouts", len(m.starts("stored")) == 1)
    m.mode("gatewayd0", "")
    m.mode("stored", "mute")
    m.wait_event("^stored start", 2)


def test_stopped_child_has_no_twin(m):
    m.start("--child-watchdog-timeout=2s")
    pid = m.starts("raftd")[0][0]
    os.kill(pid, signal.SIGSTOP)
    m.wait_event("^raftd start", 2)
    expect("the old one is dead", not alive(pid))


def test_stubborn_child_is_killed_at_stop(m):
    m.mode("gatewayd0", "stubborn")
    m.start()
    expect("it ends", m.end(signal.SIGTERM) == -signal.SIGTERM)
    expect("it is told", "gatewayd (pid" in m.log() and "did not exit in time; killing it" in m.log())
    e = m.events()
    expect("the order stays", position(e, "stored STOP") < position(e, "raftd STOP"))


def test_handover_is_bounded(m):
    m.mode("raftd", "keep")
    m.start("--election-timeout=500")
    expect("it ends", m.end(signal.SIGTERM) == -signal.SIGTERM)
    expect("it is told", "not handed over in time" in m.log())


def test_second_signal_kills(m):
    for n in ("raftd", "stored", "gatewayd0"):
        m.mode(n, "stubborn keep")
    m.start("--election-timeout=50000")
    m.process.send_signal(signal.SIGTERM)
    m.wait_event("^raftd HANDOVER")

    def ended():
        m.process.send_signal(signal.SIGTERM)
        return m.process.poll() is not None

    m.wait("the end", ended)
    expect("it ends by the signal", m.end() == -signal.SIGTERM)
    expect("nobody is restarted", len(m.starts("stored")) == 1 and len(m.starts("raftd")) == 1)


def test_doubled_signal_is_one(m):
    m.start()
    m.process.send_signal(signal.SIGTERM)
    expect("it ends by the signal", m.end(signal.SIGTERM) == -signal.SIGTERM)
    e = m.events()
    expect("in order", position(e, "stored STOP") < position(e, "raftd STOP"))


def test_crash_while_stopping(m):
    m.mode("gatewayd0", "stubborn")
    m.start()
    m.process.send_signal(signal.SIGTERM)
    m.wait_event("^gatewayd0 STOP")
    os.kill(m.starts("stored")[0][0], signal.SIGKILL)
    expect("it ends by the signal", m.end() == -signal.SIGTERM)
    expect("the one that crashed is not restarted", len(m.starts("stored")) == 1)


def test_stop_while_starting(m):
    m.mode("stored", "slow")
    m.start(ready=False)
    m.wait_event("^stored start")
    m.wait_log("raftd is ready")
    m.process.send_signal(signal.SIGTERM)
    m.wait_event("^gatewayd0 STOP")
    m.mode("stored", "")
    expect("it ends", m.end() == -signal.SIGTERM)
    expect("it never was ready", "ready to serve" not in m.log())


def test_killed_supervisor(m):
    m.start()
    old = {n: m.starts(n)[0] for n in ("raftd", "stored", "gatewayd0")}
    stale = os.listdir(m.run)
    m.end(signal.SIGKILL)
    m.start(ready=False)
    m.wait_log("ready to serve client requests", 2)
    for n, (pid, generation) in old.items():
        expect(f"old {n} is gone", not alive(pid))
        expect("generations of the first are not reused", m.starts(n)[-1][1] > generation + 1000)
    expect("the old run directory is removed", not set(stale) & set(os.listdir(m.run)))
    expect("children see the end of the channel", m.events().count("raftd end-of-file") == 1)


def test_run_directory_of_another(m):
    """Only what nobody holds is removed, whatever a copied data directory says."""
    left = m.run + "/conclave-run-killed"
    os.mkdir(left, 0o700)
    m.start()
    expect("what was left behind is removed", not os.path.exists(left))
    mine = m.run + "/" + os.listdir(m.run)[0]
    with open(m.data + "/lock", "a") as f:
        f.write(f"run-dir={mine}\n")  # as older builds wrote it
    other = m.beside()
    other.data = m.where + "/copy"
    other.log_path = m.where + "/log2"
    shutil.copytree(m.data, other.data)
    other.start()
    expect("the copy leaves it alone", os.path.isdir(mine))
    other.end(signal.SIGTERM)
    expect("also when it ends", os.path.isdir(mine))
    os.rmdir(mine)
    m.wait_log("has been recreated")
    expect("and private", os.stat(mine).st_mode & 0o777 == 0o700)


def test_wal_of_another(m):
    """A copy of a data directory whose WAL is elsewhere, or behind a link, would write to that."""
    wal = m.where + "/wal"
    m.start("--wal-dir=" + wal)
    other = m.beside()
    other.data = m.where + "/copy"
    other.log_path = m.where + "/log2"
    for flags in (["--wal-dir=" + wal], []):
        other.start(*flags, ready=False)
        expect("status 1", other.end() == 1)
        expect("it says why",
               f"{wal} is in use by another member" in other.log() or
              "/member/wal is in use by another member" in other.log())
        os.unlink(other.log_path)
        shutil.rmtree(other.data)
        os.makedirs(other.data + "/member")
        os.symlink(wal, other.data + "/member/wal")
    m.end(signal.SIGKILL)
    other.start()


def test_orphan_keeps_the_lock(m):
    m.mode("stored", "cling")
    m.start()
    pid = m.starts("stored")[0][0]
    m.end(signal.SIGKILL)
    m.wait_event("^stored end-of-file")
    m.wait_event("^gatewayd0 end-of-file")
    m.start(ready=False)
    m.wait_log("in use by another process")
    expect("no twin beside the one that clings", len(m.starts("stored")) == 1)
    m.mode("stored", "")
    m.wait_log("ready to serve client requests", 2)
    expect("the old one is gone", not alive(pid))


def test_second_member_is_refused(m):
    m.start()
    other = m.beside()
    other.port = m.port
    other.log_path = m.where + "/log2"
    other.start(ready=False)
    expect("status 1", other.end() == 1)
    expect("it says why", "bind: address already in use" in other.log())


def test_port_in_use(m):
    with socket.socket() as s:
        s.bind(("127.0.0.1", m.port))
        s.listen()
        m.start(ready=False)
        expect("status 1", m.end() == 1)
    expect("it says why", f"listen tcp 127.0.0.1:{m.port}: bind: address already in use" in m.log())
    expect("nothing was started", m.events() == [])


def test_port_in_use_for_a_moment(m):
    """As after kill -9 of a member with another data directory: its children end a little later."""
    with socket.socket() as s:
        s.bind(("127.0.0.1", m.port))
        s.listen()
        m.start(ready=False)
        m.wait_log("address already in use")
    m.wait_log("ready to serve client requests")


def test_peer_port_in_use(m):
    port = int(m.peer_url.rsplit(":", 1)[1])
    with socket.socket() as s:
        s.bind(("127.0.0.1", port))
        s.listen()
        m.start(ready=False)
        expect("status 1", m.end() == 1)
    expect("it says why", f"listen tcp 127.0.0.1:{port}: bind: address already in use" in m.log())


def test_unix_socket(m):
    path = m.where + "/client.sock"
    url = f"unix://{path}"
    dead = socket.socket(socket.AF_UNIX)
    dead.bind(path)  # as one that was killed leaves it behind
    dead.close()
    m.start(f"--listen-client-urls={url}")
    expect("gatewayd got the socket", f"gatewayd0 listens {url}" in m.events())
    with socket.socket(socket.AF_UNIX) as s:
        s.connect(path)
    other = m.beside()
    other.log_path = m.where + "/log2"
    other.start(f"--listen-client-urls={url}", ready=False)
    expect("status 1 for who wants the same", other.end() == 1)
    expect("it says why", f"listen unix {path}: bind: address already in use" in other.log())
    expect("the socket of the first stays", os.path.exists(path))
    m.end(signal.SIGTERM)
    expect("the socket goes with its owner", not os.path.exists(path))
    with open(path, "w"):
        pass
    m.start(f"--listen-client-urls={url}", ready=False)
    expect("status 1", m.end() == 1)
    expect("nothing but a socket is removed", os.path.exists(path))
    m.start(f"--listen-client-urls=unix://{m.where}/{'x' * 120}", ready=False)
    expect("status 1 for a path that is too long", m.end() == 1)
    expect("it says why", "bind: invalid argument" in m.log())


def test_missing_daemon(m):
    os.unlink(m.libexec + "/stored")
    m.start(ready=False)
    expect("status 1", m.end() == 1)
    expect("it says which", "libexec/stored: No such file or directory" in m.log())


def test_notify(m):
    path = m.where + "/notify"
    with socket.socket(socket.AF_UNIX, socket.SOCK_DGRAM) as s:
        s.bind(path)
        s.settimeout(TIMEOUT)
        m.mode("stored", "slow")
        m.start(env={"NOTIFY_SOCKET": path, "WATCHDOG_USEC": "400000"}, ready=False)
        m.wait_log("raftd is ready")
        m.wait_log("gatewayd is ready")
        got = []

        def receive(text):
            while text not in got:
                got.extend(s.recv(4096).decode().splitlines())

        receive("WATCHDOG=1")
        expect("not ready before every child is", "READY=1" not in got)
        m.mode("stored", "")
        receive("READY=1")
        expect("status", any(g.startswith("STATUS=") and "stored ready" in g for g in got))
        m.process.send_signal(signal.SIGTERM)
        receive("STOPPING=1")
    m.end()
    expect("children get no manager variables", not any(" has " in e for e in m.events()))


def test_manager_that_does_not_read(m):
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
        while s.recv(4096) != b"READY=1":
            pass
        expect("it ends", m.end(signal.SIGTERM) == -signal.SIGTERM)


def test_reload(m):
    config = m.where + "/conf.yml"

    def write(level, heartbeat):
        with open(config, "w") as f:
            f.write(f"log-level: {level}\nheartbeat-interval: {heartbeat}\n")

    write("info", 100)
    m.start(f"--config-file={config}")
    write("warn,supervisor=info", 120)
    m.process.send_signal(signal.SIGHUP)
    for n in ("raftd", "stored", "gatewayd0"):
        m.wait_event(f"^{n} level warn generation True")
    m.wait_log("need a restart: heartbeat-interval")
    with open(config, "w") as f:
        f.write("log-levle: info\n")
    m.process.send_signal(signal.SIGHUP)
    m.wait_log("reload refused")
    expect("the place is told", f'{config}:1:1: unknown key "log-levle"' in m.log())


def test_closed_terminal(m):
    outer, inner = os.openpty()
    m.start(stdin=inner)
    os.close(inner)
    m.process.send_signal(signal.SIGHUP)
    m.wait_log("settings reloaded")
    os.close(outer)
    expect("a member whose terminal was closed ends", m.end(signal.SIGHUP) == -signal.SIGHUP)
    e = m.events()
    expect("in order", position(e, "stored STOP") < position(e, "raftd STOP"))


def test_both_dirs_are_refused(m):
    os.makedirs(m.data + "/member")
    os.makedirs(m.data + "/proxy")
    os.makedirs(m.data + "/stranger")
    m.start(ready=False)
    expect("status 1", m.end() == 1)
    log = m.log()
    expect("etcd's words", "invalid datadir. Both member and proxy directories exist." in log)
    expect("strangers are told", "found invalid file/dir stranger under data dir" in log)
    expect("the mode is told", "check file permission: directory" in log and "drwx" in log)


def test_data_of_etcd_is_refused(m):
    os.makedirs(m.data + "/member/snap")
    with open(m.data + "/member/snap/db", "w") as f:  # an empty one would be ignored
        f.write("corrupt")
    m.start(ready=False)
    expect("status 1", m.end() == 1)
    expect("it says why", "holds data of etcd" in m.log())
    expect("it says what to do", "`conclave restore FILE" in m.log())


def test_birth_is_checked_once(m):
    m.start("--initial-cluster=other=http://localhost:2380", ready=False)
    expect("status 1", m.end() == 1)
    expect("etcd's words", 'couldn\'t find local name "default" in the initial cluster' in m.log())
    os.makedirs(m.data + "/member/wal", exist_ok=True)
    open(m.data + "/member/wal/x.wal", "w").close()
    m.start("--initial-cluster=other=http://localhost:2380")


def test_modes(m):
    m.start()
    for path in (m.data, m.data + "/member", m.run + "/" + os.listdir(m.run)[0]):
        expect(f"{path} is private", os.stat(path).st_mode & 0o777 == 0o700)


def main():
    if len(sys.argv) < 2:
        sys.exit(__doc__)
    binary = os.path.abspath(sys.argv[1])
    passed = failed = 0
    for name in outcomes.select([name for name in globals() if name.startswith("test_")], sys.argv[2:], exact=True):
        m = Member(binary)
        try:
            globals()[name](m)
            m.check_no_crash()
            passed += 1
            print(f"ok   {name}", flush=True)
        except Exception:
            failed += 1
            print(f"FAIL {name}: {traceback.format_exc()}", flush=True)
            print("--- log", m.log() if os.path.exists(m.log_path) else "", "--- events",
                  "\n".join(m.events()), "---", sep="\n", flush=True)
        finally:
            m.cleanup()
            shutil.rmtree(m.where, ignore_errors=True)
    print(f"{passed} passed, {failed} failed")
    return 1 if failed else 0


if __name__ == "__main__":
    sys.exit(main())
