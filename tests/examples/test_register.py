"""conclavectl register. Most tests use a TTL longer than they last, so that expiry cannot stand in for removal."""

import json
import os
import pathlib
import random
import re
import shlex
import shutil
import signal
import subprocess

from tests.cluster.shared import snapshots
from tests.examples.support import SPAWN_PAUSE_S, WAIT_S, Site, is_alive, kill, until
from tests.lib import expect, options
from tests.lib.certificates import Certs

REGISTERED = ": registered"
# Reports each signal, and exits with the status in the file `exit` once that exists.
PROGRAM = ["python3", "-c", """if True:
    import os, signal, sys, time
    for name in "TERM", "INT", "HUP", "QUIT", "USR1", "USR2":
        signal.signal(getattr(signal, "SIG" + name), lambda *_, name=name: os.write(1, f"got {name}\\n".encode()))
    os.write(1, b"started\\n")
    while not os.path.exists("exit"):
        time.sleep(0.05)
    sys.exit(int(os.readlink("exit")[1:]))"""]


def register(site, value, *args, ttl=600):
    """The timeout also limits the removal of the key at exit."""
    return site.start("conclavectl", "register", "k", value, f"--ttl={ttl}", "--command-timeout=30s", *args)


def let_exit(site, status):
    (site.dir / f"_{status}").touch()
    (site.dir / "exit").symlink_to(f"_{status}")


def record(site):
    return site.keys("k").get("")


def wait_value(site, *values):
    """None stands for an absent key."""
    def has_value():
        kv = record(site)
        return (kv and kv.value.decode()) in values and [kv]
    return until(f"the key is one of {values}", has_value)[0]


def test_recovers():
    with Site() as site:
        member = site.plan(1)
        first = register(site, "v", "--user=nobody:yet", "--command-timeout=2s", "--", *PROGRAM, ttl=2)
        first.wait_for("started")
        first.wait_for("retrying")
        site.cluster.start()
        empty, early = str(site.dir / "empty.db"), str(site.dir / "early.db")
        wait_value(site, "v")
        site.ctl("snapshot", "save", early)

        first.process.send_signal(signal.SIGSTOP)
        wait_value(site, None)
        site.ctl("snapshot", "save", empty)
        first.process.send_signal(signal.SIGCONT)
        wait_value(site, "v")

        for snapshot in early, empty:
            for _ in range(50):  # The watch is then far ahead of the restored cluster.
                site.put("filler")
            site.ctl("del", "k")
            wait_value(site, "v")
            kill(member)
            shutil.rmtree(member.data_dir)
            snapshots.restore(site.cluster, snapshot)
            site.cluster.start()
            wait_value(site, "v")
            site.ctl("del", "k")
            wait_value(site, "v")
        expect("the program was left alone", (first.is_running(), "got " in first.output()), (True, False))

        kill(member)
        let_exit(site, 3)
        expect("the status without a cluster", first.status(), 3)
        first.wait_for("it expires with its lease")


def test_with_auth_and_tls():
    with Site() as site:
        certs = site.enter_context(Certs())
        member = site.plan(1, [*certs.flags, f"--audit-log={site.dir}/audit.log"], certs)
        (site.dir / "secret").write_text("0123456789abcdef" * 2)
        site.cluster.flags.append(f"--auth-token=jwt,sign-method=HS256,priv-key={site.dir}/secret,ttl=3s")
        site.cluster.start()
        site.environment |= {"ETCDCTL_CACERT": certs.path("ca.pem"), "ETCDCTL_CERT": certs.path("client.pem"),
                             "ETCDCTL_KEY": certs.path("client.key")}
        for line in ("user add root:pw", "user grant-role root root", "user add ann:a", "role add r", "user grant-role ann r",
                     "role grant-permission r readwrite k", "role grant-permission r read readable", "auth enable"):
            site.ctl(*line.split())
        # Root by certificate has no token that could expire under the test.
        certs.sign("root", "ca", "root")

        def as_root(*args):
            result = subprocess.run(["conclavectl", "--command-timeout=30s", "--dial-timeout=30s", *args],
                                    capture_output=True, text=True, timeout=WAIT_S,
                                    env=site.environment | {"ETCDCTL_CERT": certs.path("root.pem"), "ETCDCTL_KEY": certs.path("root.key")},
                                    check=True)
            return result.stdout

        def wait_present():
            until("the key is present", lambda: as_root("get", "k") == "k\nv\n", pause_s=SPAWN_PAUSE_S)

        for key, flags, error in (("readable", ["--user=ann:a"], "permission denied"),
                                  ("other", ["--user=ann:a", "--check=false"], "permission denied"),
                                  ("k", ["--user=ann:wrong"], "authentication failed"), ("k", [], "permission denied")):
            status, output = site.run("conclavectl", "register", key, "v", *flags, "--", "sleep", "600")
            expect(f"the refusal of {flags} in {output!r}", (status, f"Error: cannot register {key}: etcdserver: {error}" in output), (1, True))

        # The program outlasts its SIGTERM, and the refused write is not repeated meanwhile.
        status, _ = site.run("conclavectl", "register", "secret", "v", "--user=ann:a",
                             "--command-timeout=30s", "--", "sh", "-c", "trap 'sleep 1; exit' TERM; while :; do sleep 0.05; done")
        as_root("put", "marker", "")
        until("the audit log is written", lambda: re.search(r'"marker".*\n', (site.dir / "audit.log").read_text()))
        lines = [json.loads(line) for line in (site.dir / "audit.log").read_text().splitlines() if '"secret"' in line]
        expect("the attempts", (status, [line["result"] for line in lines]), (1, ["denied"]))

        service = register(site, "v", "--user=ann:a", "--", *PROGRAM)
        wait_present()
        lease = as_root("lease", "grant", "4").split()[1]
        until("a lease has expired that outlives the service's token", lambda: lease not in as_root("lease", "list"),
              pause_s=SPAWN_PAUSE_S)
        as_root("del", "k")
        wait_present()
        as_root("role", "revoke-permission", "r", "k")
        as_root("del", "k")
        service.wait_for("permission denied; retrying")
        member.kill("supervisor")
        as_root("get", "k")
        as_root("role", "grant-permission", "r", "readwrite", "k")
        wait_present()
        let_exit(site, 0)
        expect("the end", (service.status(), as_root("get", "k"), "got " in service.output()), (0, "", False))


@options(seeds=[1], long_seeds=range(1, 11))
def test_search(seed, steps=25):
    """After any step, the key comes to name a healthy instance, or is absent if there is none."""
    with Site() as site:
        site.plan(1).cluster.start()
        site.start_proxy()
        chance, running, healthy = random.Random(seed), {}, set()
        for _ in range(steps):
            name, kv = chance.choice("ab"), record(site)
            step = chance.choice(["start or stop", "start or stop", "health", "delete", "overwrite", "revoke", "restart proxy"])
            print(f"seed {seed}: {step} {name}")
            if step == "start or stop" and name in running:
                running[name].process.terminate()
                expect("the status", running.pop(name).status(), 0)
            elif step == "start or stop" or not running:
                ran = site.dir / f"ran-{len(site.programs)}"
                running[name] = register(site, name, f"--check=: >{ran}; test ! -e ill-{name}", "--check-interval=100ms")
                until("it handles signals", ran.exists)
            elif step == "health":
                marker = site.dir / f"ill-{name}"
                marker.unlink() if marker.exists() else marker.touch()
            elif step == "delete":
                site.ctl("del", "k")
            elif step == "overwrite" and healthy and all(REGISTERED in instance.output() for instance in running.values()):
                site.put("k", "foreign")
            elif step == "revoke" and kv:
                site.run("conclavectl", "lease", "revoke", f"{kv.lease:x}")
            elif step == "restart proxy":
                site.compact()
                site.proxy.kill_and_recover("supervisor")
            healthy = {name for name in running if not (site.dir / f"ill-{name}").exists()}
            wait_value(site, *(healthy or [None]))


def test_instances():
    with Site() as site:
        site.plan(1).cluster.start()
        oldest = register(site, "oldest")
        oldest.wait_for(REGISTERED)
        old = register(site, "old")
        oldest.wait_for("another instance holds the key")
        new = register(site, "new")
        old.wait_for("another instance holds the key")
        oldest.process.terminate()
        expect("the status", oldest.status(), 0)
        new.process.terminate()
        wait_value(site, "old")
        expect("the key's history", [kv and kv.value.decode() for key, kv in site.history() if key == "k"],
               ["oldest", "old", "new", None, "old"])

        # The deletion is compacted before the watch resumes.
        old.wait_for(REGISTERED, 2)
        old.process.send_signal(signal.SIGSTOP)
        site.cluster.members[0].kill_and_recover("supervisor")
        site.ctl("del", "k")
        site.compact()
        old.process.send_signal(signal.SIGCONT)
        wait_value(site, "old")


def test_check():
    with Site() as site:
        site.plan(1).cluster.start()
        check = site.dir / "check"

        def set_check(text):
            (site.dir / "next").write_text(text)
            (site.dir / "next").rename(check)

        set_check("exit 7")
        service = register(site, "v", "--check=. ./check", "--check-interval=100ms", "--check-timeout=1s", "--", *PROGRAM)
        service.wait_for("the check failed")
        expect("the key before the first success", record(site), None)
        for failure in "false", "kill -9 $$", "sleep 600 & echo $! >>pids; wait":
            set_check("echo chatter")
            wait_value(site, "v")
            set_check(failure)
            wait_value(site, None)
        until("a check has hung", lambda: (site.dir / "pids").exists() and (site.dir / "pids").read_text())
        expect("the program was left alone", (service.is_running(), "got " in service.output()), (True, False))
        let_exit(site, 0)
        expect("the end", (service.status(), "chatter" in service.output()), (0, False))
        until("no check is left", lambda: not any(is_alive(int(pid)) for pid in (site.dir / "pids").read_text().split()))


def test_program():
    with Site() as site:
        site.plan(1).cluster.start()
        for stop, status in (None, 5), ("TERM", 0), ("INT", 9):
            service = register(site, "v", "--", *PROGRAM)
            service.wait_for("started")
            for name in "HUP", "QUIT", "USR1", "USR2":
                service.process.send_signal(getattr(signal, "SIG" + name))
                service.wait_for(f"got {name}")
            wait_value(site, "v")
            if stop:
                service.process.send_signal(getattr(signal, "SIG" + stop))
                service.wait_for(f"got {stop}")
                wait_value(site, None)
                expect("it waits for the program", service.is_running(), True)
            let_exit(site, status)
            expect("the end", (service.status(), record(site)), (status, None))
            (site.dir / "exit").unlink()

        service = register(site, "v", "--", *PROGRAM)
        service.wait_for("started")
        program = service.child("python3")
        service.process.kill()
        until("the program dies with conclavectl", lambda: not is_alive(program))


def test_at_a_terminal():
    """Ctrl-C reaches the program once."""
    with Site() as site:
        site.plan(1).cluster.start()
        keyboard, terminal = os.openpty()
        service = site.start("sh", "-c", 'exec setsid --wait --ctty "$@" <"$0"', os.ttyname(terminal),
                             "conclavectl", "register", "k", "v", "--ttl=600", "--", *PROGRAM)
        site.callback(os.close, keyboard)
        service.wait_for("started")
        wait_value(site, "v")
        pid = service.child("conclavectl")
        try:
            os.kill(pid, signal.SIGSTOP)  # Otherwise two signals could merge into one.
            os.write(keyboard, b"\x03")
            service.wait_for("got INT")
            os.kill(pid, signal.SIGCONT)
            wait_value(site, None)
            os.kill(pid, signal.SIGUSR2)
            service.wait_for("got USR2")
            expect("interrupts", service.output().count("got INT"), 1)
        finally:
            os.kill(pid, signal.SIGKILL)


def test_errors():
    with Site() as site:
        site.plan(1, ["--max-request-bytes=2048"]).cluster.start()

        def expect_error(line, status, text):
            found, output = site.run("conclavectl", "register", *shlex.split(line))
            expect(f"{line[:60]} with {output[-200:]!r}", (found, text in output), (status, True))

        for line, text in (("", "a key and a value"), ("k", "a key and a value"), ("k v true", "after --"),
                           ("k -- true", "a key and a value"), ("-- k true", "a key and a value"),
                           ("k v --ttl=1500ms", "whole seconds"), ("k v --ttl=x", "--ttl"),
                           ("k v --check=true --check=false", "more than once"),
                           ("k -- true x", "after --"), ("k v --", "no program"), ("'' v", "key is empty"),
                           ("k v --ttl=0", "--ttl"), ("k v --ttl=9000000001", "--ttl"), ("k v --check=", "--check is empty"),
                           ("k v --check=true --check-interval=0s", "must be positive"), ("k v --check-timeout=1s", "needs --check"),
                           ("k v --cacert=absent", "absent")):
            expect_error(line, 128, text)
        expect_error("k v -- absent-program", 1, "not found")
        expect_error("k " + "v" * 4096, 1, "too large")
        site.start_proxy("readonly")
        expect_error("k v -- sleep 600", 1, "Error: cannot register k")
        expect("the key", record(site), None)
        expect("the completion", site.run("conclavectl", "__completeNoDesc", "reg")[1].split()[0], "register")


def test_permanent_key():
    with Site() as site:
        site.plan(1).cluster.start()
        late = register(site, "v", "--check=test -e healthy", "--check-interval=100ms")
        late.wait_for("the check failed")
        site.put("k", "precious")
        (site.dir / "healthy").touch()
        for service in late, register(site, "v", "--", "sleep", "600"), register(site, "v", "--check=false"):
            expect(f"the refusal of {service.command}", (service.status(), "has no lease" in service.output()), (1, True))
        expect("the key's history", [kv and kv.value for key, kv in site.history() if key == "k"], [b"precious"])


def test_ttl():
    with Site() as site:
        site.plan(1, ["--election-timeout=2000"]).cluster.start()
        site.start("conclavectl", "register", "k", "--ttl=10m", "--", "-1")
        expect("the TTL", "TTL(600s)" in site.ctl("lease", "timetolive", f"{wait_value(site, '-1').lease:x}"), True)
        register(site, "v", ttl=1).wait_for("the TTL is raised to the cluster's minimum of 3s")


def test_sample_unit():
    """The installed unit's command line works, and systemd has no complaint about the unit."""
    with Site() as site:
        site.plan(1).cluster.start()
        prefix = pathlib.Path(site.target.program).resolve().parents[1]
        unit = (prefix / "share/conclave/conclave-register@.service").read_text().replace("/usr/bin/", f"{prefix}/bin/")
        settings = dict(re.findall(r"^(\w+)=(.*)$", unit.replace("%i", "web").replace("%H", "host1"), re.M))
        service = site.start("sh", "-c", f"{settings['Environment']}; exec {settings['ExecStart']}",
                             ETCDCTL_COMMAND_TIMEOUT="30s")
        until("the key is present", lambda: "host1" in site.keys("/services/web/"))
        service.process.terminate()
        expect("the end", (service.status(), site.keys("/services/")), (0, {}))
        if shutil.which("systemd-analyze"):
            (site.dir / "conclave-register@.service").write_text(unit)
            (site.dir / "web.service").write_text("[Service]\nExecStart=/bin/true\n")
            status, output = site.run("systemd-analyze", "verify", "--man=no", f"{site.dir}/conclave-register@web.service")
            expect(f"systemd-analyze: {output}", (status, "conclave-register" in output), (0, False))
