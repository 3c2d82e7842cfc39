"""`conclave status`, `doctor` and `reset-password` on hosts whose fixed paths are below CONCLAVE_ROOT. Every finding is
provoked by its real condition. tests/hosts/test_status.py does the same for managed hosts."""

import errno
import json
import os
import re
import shutil
import subprocess
import sysconfig
import time
import urllib.request
from pathlib import Path

from tests.cluster.shared.admin_socket import curl, enable_auth
from tests.cluster.shared.backups import PATIENT, must
from tests.cluster.shared.host_status import Host, idle_systemctl, refusal, site
from tests.cluster.shared.managed_hosts import Authority, Site, new_key
from tests.cluster.shared.terminal import Terminal
from tests.lib import Failure, expect, options, until
from tests.lib.harness import DAEMONS
from tests.lib.ports import free_port

QUICK = ["--sample=0", "--max-sync=1h"]


def report(command):
    p = subprocess.run([*command, "-w", "json"], capture_output=True, text=True, timeout=120, check=False)
    expect(f"the error output of {command}", p.stderr, "")
    return p.returncode, json.loads(p.stdout)


def shows(host, verdict, *flags, states=None, **fields):
    """Waits for a status with this verdict, these "role state" by member, and these fields."""
    last = {}

    def look():
        code, last["status"] = report(host.command("status", *flags))
        status = last["status"]
        expect("the exit status", code, ["healthy", "degraded", "failed"].index(status["verdict"]))
        seen = {m["name"]: f"{m['role']} {m['state']}" for m in status["members"]}
        return (status["verdict"] == verdict and all(status.get(k) == v for k, v in fields.items()) and
                all(re.search(pattern, seen.get(name, "absent")) for name, pattern in (states or {}).items()) and status)

    return until(lambda: f"{verdict} {states} {fields} in {last}", look, 60, 0.1)


def expect_condition(status, name, *wanted):
    expect(f"the condition of {name}", next((m["condition"], m.get("reason")) for m in status["members"] if m["name"] == name), wanted)


def finds(command, **patterns):
    last = {}

    def look():
        code, found = report([*command, *QUICK])
        expect("the exit status", code, ["ok", "warning", "failed"].index(found["verdict"]))
        last.clear()
        last.update({name: "\n".join(f"{f['status']}: {f['text']}" for f in c["findings"] if f["status"] == c["status"]) +
                     " -> " + c.get("advice", "") for name, c in found["checks"].items()})
        return all(re.match(pattern, last.get(name, "absent"), re.S) for name, pattern in patterns.items())

    until(lambda: f"{patterns} in {last}", look, 60, 0.1)


def test_status_through_failures(target):
    """With authentication on, so that only a member's own socket gives a view."""
    with site(target, 3) as cluster:
        voters = list(cluster.members)
        spare, app = Host(cluster, "spare", 51), Host(cluster, "app", 52, is_proxy=True)
        for host in cluster.members:
            host.configure(voters, [spare], "replace-after: 1h\n")
            host.launch()
        for host in voters + [app]:
            host.wait_healthy()
        enable_auth(voters[0].admin())
        for host in (voters[0], spare, app):
            status = shows(host, "healthy", "--timeout=30s", failures_tolerated=1, standby_count=1, alarms=[], auth_enabled=True)
            expect(f"the members at {host.name}",
                   sorted((m["role"], m["state"], m["quota_bytes"], "lag" in m, "version" in m) for m in status["members"]),
                   [(role, "up", 2 << 30, True, True) for role in ("leader", "voter", "voter")])
        finds(app.command("doctor"), quorum="ok", members="ok: 3 of 3", split="ok", redundancy="ok", learners="ok", open="ok",
              config="ok", proxy="ok", access="absent", settings="ok")
        # Three members' pages have to cross a link of 1 Mbit/s within the timeout of `status`, with room to spare.
        with urllib.request.urlopen(voters[0].client_url + "/metrics?brief", timeout=30) as page:
            expect("the size of the page for a survey", 3 * 8 * len(page.read()) < 400_000, True)
        name = until("a leader", lambda: shows(app, "healthy").get("leader"))
        leader = next(h for h in voters if h.name == name)
        hung, other = (h for h in voters if h is not leader)
        paused = hung.pause(("supervisor", *DAEMONS))  # The supervisor would replace gatewayd.
        for i in range(3):
            must(0, "OK", *leader.admin("put", "k", str(i)))
        status = shows(leader, "degraded", states={hung.name: "voter down"}, failures_tolerated=0, quorum=True, standbys=[spare.peer_url])
        if status.get("leader") == leader.name:  # A later leader has never heard from the hung member.
            expect("the lag of a hung member", next(m["lag"] for m in status["members"] if m["name"] == hung.name) >= 3, True)
        shows(app, "degraded", states={hung.name: "voter down"}, failures_tolerated=0)  # by the leader's metrics
        finds(leader.command("doctor", "--timeout=1s"), quorum="ok",
              redundancy="warning: voters: 2 of 3.*can take 0.* -> .*read its journal and keep a copy")
        other.pause(("supervisor", *DAEMONS))
        for host in (leader, app):
            shows(host, "failed", states={leader.name: "no leader", hung.name: "down"}, quorum=False)
        screen = until("a screen", lambda: (text := must(2, "", *leader.command("status"))) and "1 of 3 running; no quorum" in text and text)
        expect(f"what it claims of the silent majority: {screen}", ("within --timeout" in screen, "reads fail" in screen), (True, False))
        expect(f"one screen: {screen}", len(screen.splitlines()) <= 24, True)
        other.destroy()
        hung.resume(paused)
        app.stop()
        status = shows(app, "degraded", states={hung.name: "up", other.name: "down"}, quorum=True)
        expect(f"the proxy in {status}", any("proxy does not respond" in p for p in status["problems"]), True)
        own_id = next(m["id"] for m in status["members"] if m["name"] == leader.name)
        curl(leader, "/v3/maintenance/alarm", "-d", json.dumps({"action": "ACTIVATE", "alarm": "NOSPACE", "memberID": int(own_id, 16)}))
        shows(hung, "failed", alarms=["NOSPACE"])
    return "members, a standby and a proxy host agree"


def test_doctor_dials_the_peer_ports(target):
    """The connections outlast the update, so the member takes part. The listed URL is the cause, and no firewall."""
    with site(target, 2).start() as cluster:
        n1, n2 = cluster.members
        members = shows(n1, "healthy", "--timeout=30s")["members"]
        update = n1.admin("member", "update", next(m["id"] for m in members if m["name"] == "n2"))
        must(0, "", *update, f"--peer-urls=https://{n2.ip}:{free_port()}")
        finds(n1.command("doctor"), quorum="ok", members="warning: n2 is listed at .*\n"
              "warning: n1 cannot reach the peer port of n2 at .*refused.* -> .*member update")
        must(0, "", *update, f"--peer-urls={n2.peer_url}")
        finds(n1.command("doctor"), members="ok: 2 of 2")
    return "a closed port of a member that takes part"


def test_status_names_a_forked_log(target):
    """tests/cluster/consensus/test_forks.py shows that a fork leaves this file."""
    with site(target, 1).start() as cluster:
        host, = cluster.members
        host.stop()
        Path(host.data_dir, "member/forked").write_text("its log has forked", encoding="ascii")
        finds(host.command("doctor"), data="failed: .* its data differs .* -> Decide which side")
        status = shows(host, "failed")
        expect(f"the fork in {status}", any("its data differs" in p for p in status["problems"]), True)
    return "the stopped member's host says why"


@options(namespaces=True)
def test_status_and_doctor_name_the_same_state(target):
    """The stopped member's full disk is visible only on its own host."""
    with site(target, 3).start() as cluster:
        n1, _, n3 = cluster.members
        expect_condition(shows(n1, "healthy", "--timeout=30s"), "n3", "up", None)
        n3.stop()
        expect_condition(shows(n1, "degraded", states={"n3": "down"}), "n3", "down", "it does not run")
        screen = must(1, "n3: down: it does not run (", *n1.command("status", "--timeout=30s"))
        expect(f"the table in {screen}", bool(re.search(r"REASON\n(.*\n)*n3 .* down .* it does not run\n", screen)))
        finds(n1.command("doctor"), members="warning: n3: down: it does not run")
        subprocess.run(["mount", "-t", "tmpfs", "-o", "size=1m", "none", n3.data_dir], check=True)
        try:
            expect_condition(shows(n3, "degraded", "--timeout=30s", states={"n3": "down"}), "n3", "down", "its disk is full")
            finds(n3.command("doctor"), members="warning: n3: down: its disk is full.* -> .*conclave clean")
        finally:
            subprocess.run(["umount", n3.data_dir], check=True)


def test_doctor_compares_jwt_keys(target):
    with site(target, 2) as cluster:
        for host in cluster.members:
            key = Path(cluster.dir) / f"{host.name}-jwt.key"
            subprocess.run(["openssl", "genpkey", "-algorithm", "ed25519", "-out", key], check=True)
            host.configure(cluster.members, more=f"auth-token: jwt,sign-method=EdDSA,priv-key={key}\n")
        finds(cluster.start().members[0].command("doctor"),
              settings=r"warning: jwt-key is EdDSA:\w+ on n\d, but EdDSA:\w+ on n\d")


def test_status_learner_and_file(target):
    with site(target, 1).start() as cluster:
        first, second = cluster.members[0], Host(cluster, "n2", 42)
        doctor = first.command("doctor")
        finds(doctor, learners="ok", config="ok", redundancy="ok")
        must(0, "", *first.admin("member", "add", "n2", "--learner", "--peer-urls", second.peer_url))
        finds(doctor, learners="warning: .*has never started", config="warning: the file does not list the member")
        second.configure([first, second], more="initial-cluster-state: existing\nauto-compaction-retention: 168h\nmax-txn-ops: 9\n")
        second.launch()
        finds(doctor, learners="warning: n2 has caught up",
              settings="warning: auto-compaction-retention is 0 on n1, but 168h on n2\n.*max-txn-ops is 128 on n1, but 9 on n2 ->")
        finds(second.command("doctor"), quorum="ok", config="ok", learners="warning: n2")
        status = shows(second, "healthy", "--timeout=30s", states={"n2": "learner up"}, voters=1)
        second.back_up()
        until("the promotion", lambda: subprocess.run(first.admin("member", "promote", next(
            m["id"] for m in status["members"] if m["name"] == "n2")), capture_output=True, check=False).returncode == 0)
        first.configure([first, second, Host(cluster, "gone", 43)])
        finds(doctor, learners="ok", redundancy="warning: voters: 2 of 2.*Add members", config="warning: the file lists gone=")
        with_role = first.file.read_text() + f"  role: member\n  address: {first.ip}\n"
        first.file.write_text(with_role)
        finds(doctor, config="warning: .*would start a second cluster")
        first.file.write_text(with_role + "initial-cluster-state: existing\n")
        finds(doctor, config="ok")
        first.file.write_text(first.file.read_text().replace("name: n1", "name: renamed"))
        finds(doctor, config="warning: .*calls this member renamed")
        first.file.write_text(first.file.read_text().replace(f"address: {first.ip}", "address: 127.0.0.49"))
        finds(doctor, config="warning: .*member at .*127.0.0.49")
    return "a learner is reported until its promotion, and a list only when it matters"


def test_status_split(target):
    with site(target, 3).start() as cluster:
        n1, n2, n3 = hosts = list(cluster.members)
        plain = [target.program + "ctl", "--endpoints", n1.client_url, "doctor"]
        finds(plain, split="ok")
        n3.stop()
        n3.configure(hosts, more="force-new-cluster: true\n")
        n3.start()
        finds(plain, split=f"failed: {n3.client_url} belongs to another cluster .*rescue", members="warning.*split",
              redundancy="warning.* -> The cluster is split")
        expect_condition(shows(n1, "failed", states={"n3": "foreign"}, failures_tolerated=0), "n3", "down", "it belongs to another cluster")
        shows(n3, "failed", "--timeout=30s", voters=1, quorum=True)  # Only its file leads to the others.
        finds(n3.command("doctor", "--timeout=30s"), config="warning: force-new-cluster is still set")
        n3.back_up()
        n3.stop()
        shutil.rmtree(n3.data_dir)
        n3.configure([n3], cluster_name="other")
        n3.start()
        finds(n2.command("doctor"), split=f"failed: {n3.client_url} belongs to another cluster .*its ID is.* -> .*keep a copy")
        finds(n3.command("doctor"), backup="warning: none")  # Its files are of the former cluster.
        shows(n1, "failed", "--timeout=30s", states={"n3": "foreign"}, quorum=True)  # Both sides accept writes.
        must(0, "", *n3.admin("member", "add", "n4", "--peer-urls", f"https://127.0.0.44:{cluster.peer_port}"))
        status = shows(n1, "degraded", "--timeout=30s", states={"n3": "foreign"}, voters=3)  # n3 has lost its quorum.
        old_id = next(m["id"] for m in status["members"] if m["name"] == "n3")
        must(0, "", *n1.admin("member", "remove", old_id))
        finds(n1.command("doctor"), split="ok", config="warning: .*in another cluster")
        finds([target.program + "ctl", "--endpoints", f"{n1.client_url},{n3.client_url}", "doctor"], split="failed")
    return "another incarnation and another cluster are named"


def test_invalid_file_hides_no_cluster(target):
    with site(target, 2).start() as cluster:
        host = cluster.members[0]
        shutil.copy(host.file, Path(host.socket).with_name("started.yml"))  # as the unit does
        host.file.write_text(host.file.read_text(encoding="utf-8") + "name: again\n", encoding="utf-8")
        for _ in ("with that copy", "without it"):
            status = shows(host, "degraded", states={"n1": "up", "n2": "up"})
            expect(f"the problems in {status}", any("cannot use" in problem for problem in status["problems"]))
            finds(host.command("doctor"), quorum="ok", config="warning: .*cannot use.* -> Correct")
            Path(host.socket).with_name("started.yml").unlink(missing_ok=True)
    return "the members are shown, and the file is named"


def test_status_blames_no_port_for_its_own_delay(target):
    """The thread that is to ask n2 never gets that far, as on an overloaded host."""
    with site(target, 2).start() as cluster:
        n1, n2 = cluster.members
        subprocess.run(["cc", "-shared", "-fPIC", "-o", cluster.dir + "/late.so", "-xc", "-", "-ldl"], check=True, text=True, input="""
            #define _GNU_SOURCE
            #include <dlfcn.h>
            #include <stdlib.h>
            #include <string.h>
            #include <unistd.h>
            int getaddrinfo(const char *host, const void *service, const void *hints, void *ret) {
                while (host != NULL && strcmp(host, getenv("LATE_IP")) == 0 && gettid() != getpid())
                    pause();
                return ((typeof(getaddrinfo) *)dlsym(RTLD_NEXT, "getaddrinfo"))(host, service, hints, ret);
            }""")
        late = ["env", f"LD_PRELOAD={cluster.dir}/late.so", f"LATE_IP={n2.ip}",
                f"ASAN_OPTIONS={os.environ.get('ASAN_OPTIONS', '')}:verify_asan_link_order=0:detect_leaks=0"]

        def shown():
            code, status = report([*late, *n1.command("status", "--timeout=2s")])
            return code, sorted(m["state"] for m in status["members"])

        until("n2 counts by n1's word alone", lambda: shown() == (0, ["connected", "up"]), 60)
    return "the verdict is healthy"


@options(namespaces=True)
def test_status_without_permission(target):
    """A nested user namespace takes root's privileges away."""
    with site(target, 1) as cluster:
        host = cluster.members[0]
        host.file.chmod(0)
        for command in ("status", "doctor"):
            must(3, "as root", "unshare", "--user", *host.command(command))
    return "the exit status is no verdict"


def test_status_left_behind(target):
    """The other member runs etcd under a new cluster ID, which it names only at its peer port."""
    with site(target, 2).start() as cluster:
        n1, n2 = cluster.members
        enable_auth(n1.admin())
        n2.stop()
        n2.args = lambda: ["etcd", f"--data-dir={n2.dir}/etcd", "--name=n2", "--peer-auto-tls", f"--initial-cluster=n2={n2.peer_url}",
                           f"--listen-peer-urls={n2.peer_url}", f"--initial-advertise-peer-urls={n2.peer_url}",
                           f"--listen-client-urls={n2.client_url}", f"--advertise-client-urls={n2.client_url}"]
        n2.launch()
        finds(n1.command("doctor", "--timeout=1s"), split=f"failed: {n2.client_url} belongs to another cluster .*its ID is",
              open="ok: n1 .* or a login",
              quorum="failed: .* -> The cluster is split")
    return "etcd is not taken for a member"


def test_rescue_needs_evidence(target):
    """n1's member is down, and its systemctl does nothing. No refusal may suggest a command that expels a majority."""
    with site(target, 3) as cluster:
        n1, n2, n3 = members = list(cluster.members)
        ca = Authority(cluster.dir, "ca")

        def certify(host, lifetime_s):
            Path(host.dir, "new").write_bytes(ca.sign(host.dir + "/key", "/O=test", [f"subjectAltName=IP:{host.ip},IP:127.0.0.1"], lifetime_s))
            os.rename(host.dir + "/new", host.dir + "/pem")

        for host in members:
            new_key(host.dir + "/key")
            certify(host, 3600)
            host.configure(members, more="".join(f"{side}cert-file: {host.dir}/pem\n{side}key-file: {host.dir}/key\n"
                                                 f"{side}trusted-ca-file: {ca.dir}/pem\n" for side in ("", "peer-")))
        cluster.start()
        mocked = idle_systemctl(n1)

        def refuses(says, *flags):
            said = refusal(n1, says, "rescue", "--force", *flags)
            expect(said, "`conclave rescue" in said, False)
            return said

        faketime = f"/usr/lib/{sysconfig.get_config_var('MULTIARCH')}/faketime/libfaketimeMT.so.1"
        for offset in ("+365d", "-365d"):
            clock = [*mocked, f"LD_PRELOAD={faketime}", f"FAKETIME={offset}", "FAKETIME_DONT_FAKE_MONOTONIC=1",
                     f"ASAN_OPTIONS={os.environ.get('ASAN_OPTIONS', '')}:verify_asan_link_order=0"]
            finds([*clock, *n1.command("doctor")], members="warning: .* -> A clock is wrong", clock="warning")
            ports = report([*clock, *n1.command("status", "--timeout=30s")])[1]["members"][0]["ports"]
            expect("the client port", ports["client"], {"state": "refuses", "reason": "clock"})
        n1.stop()
        certify(n1, -60)
        said = refuses("n2: its client port is open", "--yes")
        expect(said, "Compare the clocks" in said, True)
        refuses("n3: its client port is open", "--yes", "--expel=n2")
        for host in (n2, n3):
            host.stop()
        refuses("n2: its host refuses connections", "--yes")
        refuses("n1 will become the only member", "--expel=n2,n3")  # Only the confirmation is missing.
    return "refusals and closed ports are signs of life"


def test_rescue_asks_added_members(target):
    """n1's file lists only n1, and its member is down."""
    with site(target, 1) as cluster:
        n1, n2 = cluster.members[0], Host(cluster, "n2", 42)
        n1.configure_as_etcd(f"n1={n1.peer_url}")
        n1.start()
        must(0, "", *n1.admin("member", "add", "n2", "--peer-urls", n2.peer_url))
        n2.configure([n1, n2], more="initial-cluster-state: existing\n")
        n2.start()
        enable_auth(n1.admin())  # No member gives its view.
        peers = Path(n1.data_dir, "member/peers")
        until("n1 has recorded n2", lambda: peers.exists() and n2.peer_url in peers.read_text(encoding="utf-8"))
        until("n2 has applied that", lambda: n2.http("/conclave/view")[0] == 401)
        n1.stop()
        until("n2 has no leader", lambda: report(n2.command("status"))[1]["members"] and
              all(m["state"] in ("no leader", "down") for m in report(n2.command("status"))[1]["members"]))
        refusal(n1, "\n  n2: it responds\n", "rescue", "--force")
        n2.stop()
        refusal(n1, f"nothing was changed:\n  {n2.peer_url}: its host refuses connections, so it is up\nconclave", "rescue", "--force")
    return "by the list in the data directory"


def failing_connect(cluster):
    """Returns a function that gives the variables with which each connection to a host fails with an error."""
    subprocess.run(["cc", "-shared", "-fPIC", "-o", cluster.dir + "/fail.so", "-xc", "-"], check=True, text=True, input="""
        #include <arpa/inet.h>
        #include <errno.h>
        #include <stdlib.h>
        #include <sys/syscall.h>
        #include <unistd.h>
        int connect(int fd, const struct sockaddr *to, socklen_t len) {
            if (to->sa_family != AF_INET || ((const struct sockaddr_in *)to)->sin_addr.s_addr != inet_addr(getenv("FAILING_IP")))
                return syscall(SYS_connect, fd, to, len);
            errno = atoi(getenv("FAILING_ERRNO"));
            return -1;
        }""")
    return lambda host, error: [f"LD_PRELOAD={cluster.dir}/fail.so", f"FAILING_IP={host.ip}", f"FAILING_ERRNO={error}",
                                f"ASAN_OPTIONS={os.environ.get('ASAN_OPTIONS', '')}:verify_asan_link_order=0"]


def lone_half(cluster):
    n1, n2 = cluster.members
    n2.stop()
    expect_condition(shows(n1, "failed", states={"n1": "no leader"}), "n1", "no quorum", "it has no leader")
    return n1, n2


def test_rescue_without_a_route(target):
    with site(target, 2).start() as cluster:
        (n1, n2), failing = lone_half(cluster), failing_connect(cluster)
        for error in (errno.ENETUNREACH, errno.EACCES, errno.EPERM, errno.EADDRNOTAVAIL):
            said = refusal(n1, "n2: it could not be asked", "rescue", environment=failing(n2, error))
            expect(said, (os.strerror(error).lower() in said, "rescue only one side" in said), (True, True))
        refusal(n1, "n1 will become the only member", "rescue", "--expel=n2", environment=failing(n2, errno.ENETUNREACH))
        refusal(n1, "n2: it does not respond, but may be running behind a firewall", "rescue", environment=failing(n2, errno.EHOSTUNREACH))
        refusal(n1, "n1 will become the only member", "rescue", "--expel=n2", environment=failing(n2, errno.EHOSTUNREACH))
    return "a request that has not left this host is no silence"


def test_doctor_of_one_half(target):
    with site(target, 2).start() as cluster:
        n1, n2 = lone_half(cluster)
        finds(["env", *failing_connect(cluster)(n2, errno.EHOSTUNREACH), *n1.command("doctor", "--timeout=1s")],
              quorum="failed: (?!.*conclave rescue).*The other half may be running")
    return "neither side of a partition is told to rescue"


def test_remove_and_leave_follow_the_survey(target):
    """The others stay connected to a member whose stored hangs."""
    with site(target, 3).start() as cluster:
        name = until("a leader", lambda: shows(cluster.members[0], "healthy").get("leader"))
        leader, other, hung = sorted(cluster.members, key=lambda host: host.name != name)
        paused = hung.pause(["stored"])
        must(0, "OK", *leader.admin("put", "k", "v"))
        status = shows(other, "degraded", states={hung.name: "stalled"})
        without = f"the cluster would lose its quorum (unreachable: {hung.name})"
        must(1, without, *other.command("remove", leader.name))
        must(1, without, *idle_systemctl(other), target.program, "leave")
        hung.resume(paused)
        shows(other, "healthy")
        hung.stop()
        must(1, "running member", *hung.command("remove", leader.name))
        must(0, f"{hung.name} is removed", *other.command("remove", "--yes", next(m["id"] for m in status["members"] if m["name"] == hung.name)))
        shows(other, "healthy", voters=2)
        must(1, "will have 1 voting member", *idle_systemctl(other), target.program, "leave")
        other.file.unlink()
        must(1, "will have 1 voting member", *other.command("remove", leader.name))
    return "a stalled member is not counted on"


def test_ignore_absent_needs_no_managed_certificates(target):
    with site(target, 5) as cluster:
        for host in cluster.members:
            host.file.write_text(host.file.read_text().replace("strict-reconfig-check: false\n", ""))
        via, _, absent, first, second = cluster.start().members
        shows(via, "healthy")
        absent.stop()
        shows(via, "degraded")
        must(0, f"{first.name} is removed", *via.command("remove", "--yes", first.name))

        def is_refused():
            must(1, "--ignore-absent accepts the risk", *via.command("remove", "--yes", "--timeout=2s", second.name))
            return any("could then form a second cluster" in host.log() for host in cluster.members)

        until("the leader refuses the second removal", is_refused)
        must(0, f"{second.name} is removed", *via.command("remove", "--yes", "--ignore-absent", second.name))
    return "the flag reaches the leader"


def test_leave_beside_a_stalled_half(target):
    with site(target, 2).start() as cluster:
        name = until("a leader", lambda: shows(cluster.members[0], "healthy").get("leader"))
        leader, hung = sorted(cluster.members, key=lambda host: host.name != name)
        paused = hung.pause(["stored"])
        must(0, "OK", *leader.admin("put", "k", "v"))
        shows(leader, "failed", states={hung.name: "stalled"})
        must(1, f"would lose its quorum (unreachable: {hung.name})", *idle_systemctl(leader), target.program, "leave")
        must(1, "will have 1 voting member", *leader.command("remove", hung.name))
        hung.resume(paused)
    return "the stalled member can be removed, but not left alone"


def test_restore_under_a_majority_that_refuses(target):
    with Site(target, 3) as managed:
        n1 = managed.founders[0]
        managed.run(*managed.founders)
        saved = managed.dir + "/backup.db"
        expect("the backup", n1.ctl("snapshot", "save", saved)[0], 0)
        n1.stop()
        os.makedirs(n1.dir + "/etc/conclave")
        shutil.copy(n1.dir + "/conclave.yml", n1.dir + "/etc/conclave")
        os.mkdir(n1.trust + "/authority")
        n1.write("authority/registry.json", b"{}")
        n1.write("host.json", json.dumps({"name": "n1", "cluster": "test", "role": "member", "address": n1.ip}).encode())
        n1.certify(lifetime_s=-60)
        for flags in ([], ["--expel=n2,n3"]):
            said = refusal(n1, "n2, n3 still run", "restore", saved, *flags)
            expect(said, ("Compare the clocks" in said, "--expel" in said), (True, False))
        with open(n1.dir + "/etc/conclave/conclave.yml", "a", encoding="utf-8") as file:
            file.write(f"data-dir: {n1.data_dir}\n")
        by_file = [target.program, "restore", saved, "--config-file", n1.dir + "/conclave.yml", "--data-dir", n1.data_dir]
        must(1, "n2, n3 still run", *by_file)
        must(1, "n2, n3 still run", *idle_systemctl(n1), *by_file[:3], "--config-file=", "--data-dir", n1.data_dir)
        with open(n1.dir + "/conclave.yml", "a", encoding="utf-8") as file:
            file.write(f"data-dir: {n1.data_dir}\n")
        drill = [*idle_systemctl(n1), *by_file[:-1], n1.dir + "/drill"]
        must(0, "n1 is restored", *drill)
        with open(n1.dir + "/etc/conclave/conclave.yml", "a", encoding="utf-8") as file:
            file.write(f"wal-dir: {n1.dir}/wal\n")
        must(1, "n2, n3 still run", *drill, "--wal-dir", n1.dir + "/wal")
        managed.founders[2].stop()
        expect("the cause, with a minority", "Compare the clocks" in refusal(n1, "add --expel n2", "restore", saved), True)
        must(1, "add --expel n2", *by_file)
        must(0, "n1 is restored. When all hosts are done: systemctl start conclave conclave-trust\n", *by_file, "--expel", "n2")
    return "--expel does not override it, and the cause is named"


def test_status_missed_change(target):
    """A member that was away during a change, and can reach nobody afterwards."""
    with site(target, 3).start() as cluster:
        n1, n2, n3 = hosts = list(cluster.members)
        n3.stop()
        n1.wait_healthy()
        must(0, "", *n1.admin("member", "add", "n4", "--learner", "--peer-urls", f"https://127.0.0.44:{cluster.peer_port}"))
        n3.configure(hosts, more=f"listen-peer-urls: https://{n3.ip}:{free_port()}\n")
        n3.launch()
        finds(n2.command("doctor", "--timeout=1s"), split="warning: .* another member list and no leader.*missed a change")
    return "it is not called a second cluster"


def test_status_before_the_members_are_read(target):
    """raftd restarts while stored is down, as on a full disk. The member then shows its ID, but no peers."""
    with site(target, 3).start() as cluster:
        n1, _, n3 = cluster.members
        paused = n3.pause(("stored",))
        n3.kill("raftd")
        until("it shows no peers", lambda: "etcd_server_id{" in (page := n3.http("/metrics")[1]) and "_active_peers" not in page)
        finds(n1.command("doctor"), redundancy="warning: voters: 2 of 3", split="ok")
        n3.resume(paused)
        n3.wait_healthy()
    return "it is not said to have another member list"


def test_status_backup(target):
    with site(target, 2).start() as cluster:
        n1, n2 = cluster.members
        enable_auth(n1.admin())
        finds(n1.command("doctor"), backup="warning: none")
        finds(n1.admin("doctor"), backup="skipped")
        n1.back_up()
        for host in (n1, n2):
            finds(host.command("doctor"), backup="ok: .* on n1")
        must(0, "ago) on n1", *n2.command("status", "--timeout=30s"))
        for path in (n1.record, *n1.backups.iterdir()):
            os.utime(path, (time.time() - 48 * 3600,) * 2)
        for command in (n1.command("doctor"), n2.admin("doctor")):
            finds(command, backup="warning: .* 48.0 h ago on n1")
        finds(n2.command("doctor", "--max-backup-age=72h"), backup="ok")
        os.utime(n1.record, (time.time() + 48 * 3600,) * 2)
        finds(n2.command("doctor"), backup="warning: one on n1 is dated 48.0 h in the future")
        n1.back_up()
        shutil.rmtree(n1.backups)
        finds(n1.command("doctor"), backup="warning: none")
        # An existing backup.env: its endpoints win, and its user is not sent to the socket.
        given = n1.command("snapshot", "backup", str(n1.backups), "--min-free-mib=1", f"--admin-socket={n1.socket}", *PATIENT, suffix="ctl")
        must(5, "user name is empty", "env", f"ETCDCTL_ENDPOINTS={n2.client_url}", *given)
        must(0, "saved", "env", f"ETCDCTL_ENDPOINTS={n2.client_url}", "ETCDCTL_USER=root:secret", *given)
        must(0, "saved", "env", "ETCDCTL_USER=root:outdated", *given)
    return "every host sees the last backup"


def test_status_open_cluster(target):
    with site(target, 1) as cluster:
        host = cluster.members[0]
        host.configure([host], more=f"listen-client-urls: http://0.0.0.0:{cluster.client_port}\n")
        cluster.start()
        finds(host.admin("doctor"), open="warning: .* the client port of n1")
        enable_auth(host.admin())
        finds(host.admin("doctor"), open="ok")
        host.stop()
        host.configure([host], more=f"listen-peer-urls: https://0.0.0.0:{cluster.peer_port}\n")
        cluster.start()
        finds(host.command("doctor"), open="warning: .* the peer port of n1")
    return "users close the client port, but not the peer port"


def test_status_expired_certificates(target):
    with site(target, 2) as cluster:
        n1, n2 = members = list(cluster.members)
        app, ca = Host(cluster, "app", 52, is_proxy=True), Authority(cluster.dir, "ca")

        def certify(host, lifetime_s):
            Path(host.dir, "new").write_bytes(ca.sign(host.dir + "/key", "/O=test", [f"subjectAltName=IP:{host.ip},IP:127.0.0.1"], lifetime_s))
            os.rename(host.dir + "/new", host.dir + "/pem")

        for host in cluster.members:
            new_key(host.dir + "/key")
            certify(host, 3600)
            host.configure(members, more="".join(f"{side}cert-file: {host.dir}/pem\n{side}key-file: {host.dir}/key\n"
                                                 f"{side}trusted-ca-file: {ca.dir}/pem\n" for side in ("", "peer-")))
        cluster.start()
        enable_auth(n1.admin())
        n1.back_up()
        shows(app, "healthy", voters_available=2)
        must(0, "pem expires on", *n2.args(), "--check-config")
        certify(n2, -60)
        finds([target.program + "ctl", "doctor", f"--endpoints=https://{n1.address}", f"--cacert={ca.dir}/pem", "--user=root:secret",
               f"--cert={n1.dir}/pem", f"--key={n1.dir}/key"], certificates="failed: n2 has been expired", members="warning.*renew it")
        expect("the status", "n2: the certificate has expired" in shows(n1, "degraded", "--timeout=30s")["problems"], True)
        must(1, "pem expired on", *n2.args(), "--check-config")
        must(0, "pem expired on", "env", f"MAINPID={n2.proc.pid}", *n2.args(), "--check-config")
        pem = Path(n2.dir, "pem")
        expired = pem.read_bytes()
        certify(n2, 3600)
        Path(n2.dir, "chain").write_bytes(pem.read_bytes() + expired)
        Path(n2.dir, "chain.yml").write_text(n2.file.read_text().replace(str(pem), n2.dir + "/chain"))
        must(0, "a CA of the certificate", target.program, f"--config-file={n2.dir}/chain.yml", "--check-config")
        certify(app, -60)
        finds(app.command("doctor", "--timeout=1s"), certificates="failed: .*the proxy at .* expired.*peer-cert-file of app")
        finds([target.program + "ctl", "doctor", "--endpoints", app.client_url, "--command-timeout=1s"], certificates="failed: the proxy at")
        for command in (app.args(), app.args()[:2]):
            must(1, "pem expired on", *command, "--check-config")
    return "a member's and a proxy's"


def test_status_says_that_a_member_with_another_ca_runs(target):
    with site(target, 3) as cluster:
        n1, *_ = members = list(cluster.members)

        def certify(host, ca):
            new_key(host.dir + "/key")
            Path(host.dir, "pem").write_bytes(ca.sign(host.dir + "/key", "/O=test", [f"subjectAltName=IP:{host.ip},IP:127.0.0.1"], 3600))
            host.configure(members, more="".join(f"{side}cert-file: {host.dir}/pem\n{side}key-file: {host.dir}/key\n"
                                                 f"{side}trusted-ca-file: {ca.dir}/pem\n" for side in ("", "peer-")))

        ca = Authority(cluster.dir, "ca")
        for host in members:
            certify(host, ca)
        cluster.start()
        n1.stop()
        certify(n1, Authority(cluster.dir, "other"))
        n1.launch()
        finds(n1.command("doctor"), members=".*n2: down: it runs, but with another CA.* join again")


def test_status_view_permissions(target):
    with Site(target, 1) as managed:
        member, proxy, client = managed.founders[0], managed.add("app", "proxy"), managed.add("shop", "client")
        managed.run(member, proxy)

        def through_proxy(*flags):
            return must(0, "", "curl", "-sm30", "-o/dev/null", "-w%{http_code}", *flags, f"http://{proxy.address}/conclave/view")

        view = json.loads(client.request(member, managed.client_port, "/conclave/view").text)
        expect("the view",
               [(m["name"], m["id"], m["connected"], m["lag"]) for m in view["members"]], [("n1", view["leader"], True, 0)])
        expect("without authentication", through_proxy(), "200")
        member.ctl("user", "add", "root:secret")
        member.ctl("auth", "enable")
        expect("through a proxy",
               [through_proxy(), through_proxy("-uroot:wrong"), through_proxy("-uroot:secret")], ["401", "401", "200"])
        expect("by certificate",
               [host.request(member, managed.client_port, "/conclave/view").status for host in (client, proxy, member)],
               [401, 200, 200])
        member.ctl("user", "add", "shop", "--no-password")
        expect("a user's certificate", client.request(member, managed.client_port, "/conclave/view").status, 200)
        finds([target.program + "ctl", "doctor", f"--endpoints=http://{proxy.address}", "--user=root:secret",
               f"--cacert={proxy.trust}/ca.pem", f"--cert={proxy.trust}/host.pem", f"--key={proxy.trust}/host.key"],
              certificates=r"ok: .*expires in \d+ min; it renews itself")
    return "hosts and users may read it"


def test_status_host_without_access(target):
    """The cause is named, and the members are not blamed."""
    with Site(target, 1) as managed:
        app = managed.add("app", "proxy")
        start = app.args()
        file = Path(app.dir, "etc/conclave/conclave.yml")
        file.parent.mkdir(parents=True)
        shutil.copy(app.dir + "/conclave.yml", file)
        conclave = ["env", f"CONCLAVE_ROOT={app.dir}", target.program]

        def both_say(cause, advice):
            status, doctor = (must(2, advice, *conclave, command).splitlines() for command in ("status", "doctor"))
            expect(f"{status} and {doctor}",
                   (cause in status[0], doctor[0], cause in doctor[2], len(doctor)), (True, "FAILED: this-host", True, 4))

        record = {"name": "app", "cluster": "test", "role": "proxy"}
        app.write("host.json", json.dumps(record).encode())
        finds([*conclave, "doctor"], quorum="failed: .* -> Start a majority[^`]*`conclave status` there[^`]*$",
              members="warning: .* -> That is this host's proxy")
        for name, advice in (("ca.pem", "`conclave join`"), ("host.pem", "`conclave join`"), ("host.key", "--replace NAME")):
            os.rename(f"{app.trust}/{name}", app.dir + "/aside")
            both_say(name, advice)
            must(1, name, *start)
            os.rename(app.dir + "/aside", f"{app.trust}/{name}")
        app.write("host.json", json.dumps({**record, "removed": True}).encode())
        both_say("this host was removed", "`conclave leave`")
        app.write("host.json", json.dumps({**record, "address": "no..name"}).encode())  # The resolver sends no query for it.
        app.write("machine", json.dumps({"key_id": app.key_id, "address": app.ip}).encode())
        both_say("this machine may be a copy", "see --original-is-gone")
        os.unlink(app.trust + "/machine")
        app.write("host.json", json.dumps(record).encode())
        shutil.copytree(app.trust, app.dir + "/var/lib/conclave_trust")
        file.unlink()
        must(2, "is missing. To write it again", *conclave, "status")
    return "a removed host, a copy, and one that has lost a file"


def test_reset_password(target):
    with site(target, 1).start() as cluster:
        host = cluster.members[0]
        reset = host.command("reset-password")

        def logs_in(password):
            return (subprocess.run(host.admin(f"--user=root:{password}", "get", "k"), capture_output=True, check=False).returncode == 0,
                    curl(host, "/v2/auth/users", f"-uroot:{password}")[0] == 200)

        def piped(status, says, text, *words):
            must(status, says, "sh", "-c", 'printf "$0" | "$@"', text, *reset, *words)

        piped(1, "there is no user root", "new")
        enable_auth(host.admin())
        piped(0, "for the v3 API", r'a "b\r\nrest\n')
        expect("the new and the old password", (logs_in('a "b')[0], logs_in("secret")[0]), (True, False))
        curl(host, "/v2/auth/users/root", "-XPUT", '-d{"user":"root","password":"two"}')
        curl(host, "/v2/auth/enable", "-XPUT")
        Path(host.dir, "password").write_text("filed\n", encoding="utf-8")
        must(0, "v3 and v2", *reset, "--password-file", host.dir + "/password")
        expect("both APIs", (logs_in("filed"), logs_in("two")), ((True, True), (False, False)))
        piped(0, "for the v2 API", "only", "--api=v2")
        for text, says in ((r"\n", "empty"), ("", "no password"), ("x" * 73, "72")):
            piped(1, says, text)
        for again, status in ((b"other\n", 1), (b"typed\n", 0)):
            expect("after refusals", logs_in("filed"), (True, False))
            with Terminal(reset) as terminal:
                for prompt, keys in ((b"New password: ", b"typed\n"), (b"Repeat it: ", again)):
                    until("the prompt", lambda t=terminal, p=prompt: p in t.read())
                    terminal.type(keys)
                expect("the status, and any echo", (terminal.end(), b"typed" in terminal.shown), (status, False))
        expect("after typing", logs_in("typed"), (True, True))
        must(128, "excludes --endpoints", *host.admin("--endpoints=127.0.0.1:1", "get", "k"))
        host.stop()
        piped(1, "needs root on a host whose member is running", "new")
        must(2, "needs root and a running member", *host.admin("get", "k"))
        shows(host, "failed", members=[])
        finds(host.command("doctor"), quorum="failed: .* -> Start a majority")
        # The resolver rejects an empty label without a query.
        finds([target.program + "ctl", "doctor", "--endpoints=http://no..name:2379", "--command-timeout=1s"],
              members="warning: .* -> The name does not resolve")
        host.file.write_text("nmae: n1\ncluster: 3\n", encoding="utf-8")
        must(2, "cannot use", *host.command("doctor"))
        host.file.unlink()
        must(2, "not part of a cluster", *host.command("status"))
    return "from a pipe, a file and a terminal"


def test_config_errors_have_priority(target):
    """journald takes a line's priority from its prefix, if JOURNAL_STREAM names the stream."""
    with site(target, 1) as cluster:
        host = cluster.members[0]

        def journal(*flags):
            with open(host.dir + "/stream", "w+", encoding="utf-8") as stream:
                st = os.fstat(stream.fileno())
                subprocess.run([*host.args(), *flags], stderr=stream, stdout=subprocess.DEVNULL, timeout=60, check=False,
                               env={**os.environ, "JOURNAL_STREAM": f"{st.st_dev}:{st.st_ino}"})
            return Path(stream.name).read_text(encoding="utf-8")

        must(0, f"Checked {host.file}", *host.args(), "--check-config")
        must(0, "Checked no file", target.program, "--check-config")
        for flags, says in ((["--log-outputs", host.dir + "/missing/log"], "cannot log"),
                            (["--log-outputs", host.dir + "/own", "--data-dir", str(host.file)], "conclave.yml")):
            if not re.search(f"(?m)^<3>.*{says}", journal(*flags)):
                raise Failure(f"{flags}: {journal(*flags)}")
        for more in ("heartbeat-interval: soon\n", "heartbeat-interval: 900\n"):
            host.configure([host], more=more)
            for flags in ([], ["--local-proxy"], ["--is-member"], ["--has-local-proxy"], ["--check-config"]):
                expect(f"{more} with {flags}", journal(*flags)[:12], "<3>conclave:")
        expect("elsewhere", "<3>" in subprocess.run(host.args(), capture_output=True, text=True, check=False).stderr, False)
    return "from the member, the proxy and the conditions"
