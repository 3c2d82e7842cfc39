"""What an installed Conclave needs of the programs themselves: the protocol with the service manager, upgrades of
the files under a running member, and one configuration file for all hosts."""

import contextlib
import http.client
import os
import pathlib
import shutil
import subprocess
import tempfile

import websocket

from tests.cluster.shared.appliance import Manager, run
from tests.lib import TOP, Failure, expect, expect_in, options, until
from tests.lib.harness import Cluster
from tests.lib.network import Network
from tests.lib.ports import free_port


def test_manager_ready_without_a_leader(target):
    with Cluster(target, 3) as cluster:
        manager = Manager(cluster.members[0])
        manager.start()
        manager.wait("READY", "1")
        manager.wait("STATUS", "no leader: waiting for n2, n3")
        cluster.members[1].start()
        manager.wait("STATUS", ", cannot reach n3")
        expect("the restart slot without n3", manager.slot(), "none")
        cluster.members[2].start()
        until("the member has a restart slot", lambda: manager.slot() in ("1/3", "2/3", "3/3"))
        if f"member {manager.slot()[0]} of 3;" not in manager.state["STATUS"]:
            raise Failure(f"the slot is not the member's place: {manager.state}")
        cluster.members[2].stop()
        until("the member has lost its restart slot", lambda: manager.slot() == "none")
        cluster.stop()
    return "the missing members are named"


SYSTEMCTL = """#!/bin/sh
case "$*" in
list-units*) echo conclave.service ;;
*StatusText*) echo "$STATUS" ;;
try-restart*) echo restarted ;;
esac
"""


def test_restart_in_turn_reads_the_slot():
    """The field decides where there is one, and a proxy needs none."""
    script = str(TOP / "systemd/restart-in-turn")
    cases = {
        "raftd ready: other words; stored ready; restart-slot=1/1": True,
        "proxyd ready; restart-slot=1/1": True,
        "raftd ready: leader, cannot reach a, member 1 of 1; stored ready; restart-slot=none": False,
        "raftd ready: leader, member 1 of 1; stored ready; gatewayd ready": False,
        "proxyd ready": True,
        "raftd ready: follower, cannot reach proxyd; stored ready; gatewayd ready": False,
    }
    with tempfile.TemporaryDirectory() as folder:
        with open(folder + "/systemctl", "w") as f:
            f.write(SYSTEMCTL)
        os.chmod(f.name, 0o755)
        for status, restarts in cases.items():
            done = subprocess.run([script, "--patience", "1"], capture_output=True, text=True, timeout=60, check=False,
                                  env={"PATH": f"{folder}:{os.environ['PATH']}", "STATUS": status})
            expect(str(status), ("restarted" in done.stdout, done.returncode), (restarts, 0 if restarts else 1))
    return f"{len(cases)} status lines"


def test_package_refuses_to_upgrade_a_running_member_of_an_old_release():
    script = (TOP / "debian/conclave.preinst").read_text().replace("#DATA_FORMAT#", "99")
    member, alone = "raftd ready; restart-slot=2/3", "raftd ready; restart-slot=1/1"
    with tempfile.TemporaryDirectory() as folder:
        for version, status, is_running, refuses in (
                ("0.3.0", member, True, True), ("0.2.0", "raftd ready", True, True), ("0.3.0", member, False, False),
                ("0.3.0", alone, True, False), ("0.2.0", "proxyd ready", True, False), ("0.4.0", member, True, False)):
            with open(folder + "/systemctl", "w") as f:
                f.write(SYSTEMCTL if is_running else SYSTEMCTL.replace("echo conclave.service", ""))
            os.chmod(f.name, 0o755)
            done = subprocess.run(["sh", "-c", script, "preinst", "upgrade", version], capture_output=True, text=True, check=False,
                                  env={"PATH": f"{folder}:{os.environ['PATH']}", "STATUS": status})
            expect(f"{version}, {status}, {is_running}", ("stop all members" in done.stderr, done.returncode), (refuses, int(refuses)))


def test_manager_keeps_the_sockets(target):
    """A client that connects between two runs is answered. Sockets of old settings or of a failed start go."""
    with Cluster(target, 1) as cluster:
        m = cluster.members[0]
        manager = Manager(m)
        manager.start()
        manager.wait("READY", "1")
        m.stop()
        with contextlib.closing(http.client.HTTPConnection(m.address, timeout=30)) as early:
            early.request("PUT", "/v2/keys/a?value=1")
            manager.start()
            expect("the request that waited", early.getresponse().status, 201)
        m.stop()
        port = free_port()
        manager.start(f"--listen-client-urls=http://127.0.0.1:{port}")
        wanted = {f"conclave-127.0.0.1-{port}"}  # without the peer port, which has to refuse while the member is down
        until("the store follows the settings", lambda: set(manager.store) == wanted)
        manager.wait("READY", "1")
        m.stop()
        manager.start(f"--listen-client-urls={m.peer_url}")
        expect("one address for clients and peers", m.proc.wait(30), 1)
        until("the store is empty", lambda: not manager.store)
    return "nobody was refused"


def test_daemons_of_one_build(target):
    with Cluster(target, 1) as cluster:
        m = cluster.members[0]
        libexec = shutil.copytree(os.path.dirname(target.program) + "/../libexec/conclave", m.dir + "/libexec")
        args = m.args()
        m.args = lambda: ["env", f"CONCLAVE_LIBEXECDIR={libexec}", *args]
        cluster.start()
        for daemon in ("gatewayd", "stored", "raftd"):
            os.rename(shutil.copy("/bin/false", m.dir), f"{libexec}/{daemon}")
            m.kill_and_recover(daemon)
        cluster.stop()
    return "3 files replaced"


def test_state_directory_and_format(target):
    with Cluster(target, 1) as cluster:
        m = cluster.members[0]
        args = [*m.args(), "--data-dir="]
        m.args = lambda: ["env", f"STATE_DIRECTORY={m.dir}/state:/elsewhere", *args]
        cluster.start()
        with m.client() as c:
            c.put("key", "value")
        m.stop()
        os.rename(m.dir + "/state", m.dir + "/n1.etcd")  # where the first release's unit has its data
        cluster.start()
        expect("keys at the former default place", len(m.contents()[0]), 1)
        m.stop()
        with open(m.dir + "/n1.etcd/format", "r+") as f:
            expect("the format", f.read(), "5\n")
            f.seek(0)
            f.write("6")
        m.launch()
        expect("a start on a newer format", (m.proc.wait(30), "has format 6" in m.log()), (1, True))
    return "both places"


@options(not_on_etcd="etcd leaves its directory")
def test_failed_start_leaves_no_directory(target):
    with Cluster(target, 1).start() as cluster:
        m = cluster.members[0]
        top = pathlib.Path(m.dir, "cwd")
        (top / "empty").mkdir(parents=True)
        ports = f"--listen-client-urls={m.client_url}", f"--advertise-client-urls={m.client_url}", f"--listen-peer-urls={m.peer_url}"
        starts = [subprocess.Popen([target.program, *ports, *flags], cwd=top, stderr=subprocess.PIPE, text=True) for flags in (
            [], ["--data-dir=a/b/", "--wal-dir=c/d"], ["--data-dir=empty/e", "--proxy=on", f"--initial-cluster=a={m.peer_url}"])]
        for start in starts:
            expect_in("address already in use", start.communicate()[1])
        expect("what is left", list(top.rglob("*")), [top / "empty"])


def status_for(address, **headers):
    with contextlib.closing(http.client.HTTPConnection(address, timeout=30)) as c:
        c.request("POST", "/v3/kv/put", '{"key":"YQ=="}', {"Content-Type": "text/plain", **headers})
        return c.getresponse().status


def check_origins(address):
    expect("no origin", status_for(address), 200)
    expect("the own origin", status_for(address, Origin=f"http://{address}"), 200)
    for origin in ("http://evil.example", "null", f"http://{address}0"):
        expect(str(origin), status_for(address, Origin=origin), 403)
    expect("a name that was rebound", status_for(address, Origin="http://evil.example", Host="evil.example"), 403)
    websocket.create_connection(f"ws://{address}/v3/watch", timeout=30, http_no_proxy=["*"]).close()
    try:
        websocket.create_connection(f"ws://{address}/v3/watch", timeout=30, http_no_proxy=["*"], origin="http://evil.example")
        raise Failure("a foreign page got a WebSocket")
    except websocket.WebSocketBadStatusException as e:
        expect("a foreign page's WebSocket", e.status_code, 403)


def test_origins(target):
    with Cluster(target, 1).start() as cluster:
        m = cluster.members[0]
        check_origins(m.address)
        m.stop()
        cluster.flags = ["--cors=*"]
        cluster.start()
        expect("an explicit *", status_for(m.address, Origin="http://evil.example"), 200)
        cluster.stop()
    return "foreign pages are refused"


def test_setup_and_check_config(target):
    def must(status, text, *args, answers=""):
        got = run(target.program, *args, answers=answers)
        if got[0] != status or text not in got[1]:
            raise Failure(f"{args}: {got}, not {status} with '{text}'")

    with Cluster(target, 0) as cluster:
        os.chdir(cluster.dir)
        setup, config = ["setup", "--output", "c.yml"], "--config-file=c.yml"
        for text, *hosts in (["no host"], ["same address", "::1", "::1"], ["not the IP address", "127.0.0.300"],
                             ["same address", "::1", "0::1"], ["link-local", "fe80::1"],
                             ["without scheme", "127.0.0.1:2379"], ["given twice", "a=::1", "a=127.0.0.2"]):
            must(1, text, *setup, *hosts)
        must(0, "member n2, with the peer URL http://", *setup, "--encrypt=false", answers="127.0.0.2, 127.0.0.1 127.0.0.3\r\n")
        must(0, "member n2", *setup, "--encrypt=false", "127.0.0.2", "127.0.0.1", "127.0.0.3")
        must(0, "is valid", config, "--check-config")
        with open("c.yml", "r+") as f:  # as a release without automatic compaction wrote it
            text = f.read()
            if not text.endswith("auto-compaction-retention: 24h\nquota-auto-compaction: true\n"):
                raise Failure(f"setup does not bound the history: {text}")
            expect("setup repeats the default of cors", "cors" in text, False)
            f.truncate(text.index("# Keep a day"))
        must(0, "keeps all history", *setup, "--encrypt=false", "127.0.0.2", "127.0.0.1", "127.0.0.3")
        must(0, "gets no compaction", *setup, "--force", "--join", "127.0.0.2", "127.0.0.1", "127.0.0.3")
        with open("c.yml") as f:
            expect("a replaced member compacts the history of its cluster", "compaction" in f.read(), False)
        must(0, "", config, "--is-member")
        must(1, "", config, "--has-local-proxy")  # the member has that address
        must(1, "--force", *setup, "127.0.0.2")
        must(0, "only the proxy", *setup, "--force", "--name", "a: b", "127.0.0.2")
        must(1, "", config, "--is-member")
        must(0, "", config, "--has-local-proxy")
        must(1, "none of the members' addresses", config)
        for text, content in (("no member is named", "cluster: {members: {}}"),
                              ("no member is named", "cluster:"),
                              ("no member is named", "cluster: {members: ''}"),
                              ("expected an address", "cluster: {members: {a: 127.0.0.1, b: ~}}"),
                              ("has no members", "cluster: {name: a}"),
                              ("names with addresses", "cluster: {members: [127.0.0.1]}"),
                              ("must differ", "cluster: {members: {a: 127.0.0.1}, peer-port: 2379}"),
                              ("not among the members", "cluster: {members: {a: 127.0.0.1}}\nname: b"),
                              ("no.pem", "cluster: {members: {a: 127.0.0.1}}\ncert-file: no.pem\nkey-file: no.key"),
                              ("couldn't find local name", "initial-cluster: a=http://127.0.0.1:1")):
            with open("c.yml", "w") as f:
                f.write(content)
            must(1, text, config, "--check-config")
            must(0, "", config, "--is-member")
        with open("c.yml", "w") as f:
            f.write("cluster: {members: 'a=127.0.0.1, b=127.0.0.2', spares: [], proxy: false}")
        must(0, "is valid", config, "--check-config")
        expect("files", sorted(os.listdir()), ["c.yml", "c.yml.~1~", "c.yml.~2~"])
    return "mistakes are named"


@options(namespaces=True)
def test_one_file_for_all_hosts(target):
    network = Network()
    with Cluster(target, 5) as cluster:
        path = cluster.dir + "/conclave.yml"
        with open(path, "w") as f:
            f.write("cluster:\n  members: {a: 10.77.0.1, b: 10.77.0.2, c: 10.77.0.3}\n  spares: {d: 10.77.0.4}\n"
                    "replace-after: 5s\ncors: []\n")
        *hosts, proxy = cluster.members
        for m in hosts:
            m.args = lambda: [target.program, "--config-file", path]
            network.place(m)
        proxy.args = lambda: [target.program, "--config-file", path, "--local-proxy"]
        proxy.address = "127.0.0.1:2379"
        cluster.start()
        check_origins(proxy.address)
        hosts[0].stop()
        until("the spare votes", lambda: "is a voting member now" in hosts[3].log(), 90)
        hosts[1].stop()
        proxy.wait_healthy()
        cluster.stop(settle=False)
    return "3 members, a spare and a proxy"
