"""What `conclave setup` refuses, and what it keeps of a file that exists. It runs without a network and name server."""

import json
import os
import shutil
import subprocess
import tempfile
from pathlib import Path

from tests.cluster.shared.appliance import run
from tests.lib import Failure, expect, options, until
from tests.lib.certificates import Certs
from tests.lib.harness import Target
from tests.lib.network import ip

HOSTS = ["10.0.0.1", "10.0.0.2", "10.0.0.3"]
FILE = Path("c.yml")
PATHS = {2379: "version", 2380: "members"}


def must(status, text, *args, answers=""):
    got = run(Target.from_environment().program, *args, answers=answers)
    if got[0] != status or text not in got[1]:
        raise Failure(f"{args}: {got}, not {status} with '{text}'")
    return got[1]


def plain_setup(status, text, *args, answers=""):
    return must(status, text, "setup", "--output", str(FILE), *args, answers=answers)


def setup(status, text, *args, answers=""):
    return plain_setup(status, text, "--insecure", *args, answers=answers)


def settings():
    return json.loads(must(0, "", "--config-file", str(FILE), "--print-config"))["settings"]


def refuses_words():
    for text, *words in (["not a host", "help"], ["not a host", "--encrypt", "false", *HOSTS], ["not a host", *HOSTS, "join"],
                         ["is a setting", "encrypt=false", *HOSTS], ["is a setting", "name=prod", *HOSTS],
                         ["does not resolve", "status"], ["does not resolve", "prod", *HOSTS],
                         ["neither an IP address", "10.0.0.1", "10.O.0.2"], ["neither an IP address", "10.0.0.1", "a..b"],
                         ["not the address of one host", "10.0.0.1", "224.0.0.1"],
                         ["not the address of one host", "10.0.0.1", "255.255.255.255"],
                         ["not the address of one host", "10.0.0.1", "ff02::1"],
                         ["loopback", "localhost", "10.0.0.2"], ["loopback", "127.0.0.1", "10.0.0.2"],
                         ["loopback", "localhost", "two"], ["the same host", "two", "10.0.0.2"]):
        setup(1, text, *words)
    setup(1, "on one line", answers="one\nnode2\nnode3\n")
    expect("files after the refusals", os.listdir(), [])
    setup(0, "  n1  one\n  n2  two\n  n3  three  (this name does not resolve)\n", "one", "two", "three")
    FILE.unlink()
    setup(0, "runs only the proxy", "two", "dead.test")
    must(0, "is valid", "--config-file", str(FILE), "--check-config")
    FILE.write_text("cluster:\n  members:\n    n1: 10.0.0.1\n    encrypt: false\n")
    must(1, "check its indentation", "--config-file", str(FILE), "--check-config")
    FILE.unlink()


def keeps_settings():
    setup(0, "INSECURE", "--name=prod", "--encrypt=false", *HOSTS)
    own = "# why\nquota-backend-bytes: 8000000000  # large\nclient-transport-security:\n  auto-tls: true\n"
    before = FILE.read_text().replace("  members:", "  peer-port: 2480\n  spares: {d: 10.0.0.4}\n  members:") + own
    FILE.write_text(before)
    setup(0, "unchanged", *HOSTS)
    setup(1, "--force", "--join", *HOSTS)
    expect("the files without --force", (os.listdir(), FILE.read_text()), (["c.yml"], before))
    setup(0, "kept as c.yml.~1~", "--force", "--join", "10.0.0.5", "10.0.0.1", "fd00::1")
    expect("the copy and the own lines", (Path("c.yml.~1~").read_text(), own in FILE.read_text()), (before, True))
    expect("a line for each member", "\n  members:\n    n1: 10.0.0.5\n    n2: " in FILE.read_text(), True)
    wanted = {"name": "n2", "initial-cluster-token": "prod", "initial-cluster-state": "existing", "auto-tls": "true",
              "initial-cluster": "n1=http://10.0.0.5:2480,n2=http://10.0.0.1:2480,n3=http://[fd00::1]:2480"}
    expect("the settings", {key: settings()[key] for key in wanted}, wanted)
    setup(0, "initial-cluster-state is removed", "--force", *HOSTS)
    expect("the name and the encryption of a host that starts over",
           [settings()[key] for key in ("initial-cluster-token", "listen-peer-urls")], ["conclave", "https://10.0.0.1:2480"])
    FILE.write_text('{"name": "a", "initial-cluster": "a=http://x:1", "listen-peer-urls": "http://127.0.0.1:1", "pre-vote": false}')
    setup(0, "initial-cluster is removed", "--force", *HOSTS)
    expect("the settings of a file without a block",
           [settings()[key] for key in ("name", "listen-peer-urls", "pre-vote")], ["n1", "https://10.0.0.1:2380", "false"])
    FILE.write_text("nmae: a\n")
    setup(0, "no setting of the old file is kept", "--force", *HOSTS)
    expect("the copy of an invalid file", Path("c.yml.~4~").read_text(), "nmae: a\n")
    FILE.write_text("cluster: {role: proxy, members: {a: 10.0.0.2}}\n")
    setup(1, "a role of its own", "--force", *HOSTS)
    FILE.unlink()


def keeps_data():
    old, new = os.path.abspath("old"), os.path.abspath("new")
    setup(0, "", "--name=prod", "--encrypt=false", "--data-dir", old, "10.0.0.1")
    os.makedirs("old/member")
    Path("old/member/db.id").touch()
    setup(1, "would start empty", "--force", "--data-dir", new, "10.0.0.1")
    setup(0, "a list does not change its cluster", "--force", *HOSTS)
    expect("a member's settings without their flags",
           [settings()[key] for key in ("data-dir", "initial-cluster-token", "listen-peer-urls")],
           [old, "prod", "http://10.0.0.1:2380"])
    os.rename(old, new)
    setup(0, "", "--force", "--data-dir", new, *HOSTS)


def opens_nothing_unasked():
    for words in (HOSTS, ["10.0.0.2"], ["--encrypt=false", *HOSTS], ["--force", "--join", *HOSTS]):
        plain_setup(2, "--insecure", *words)
    expect("files after the refusals", os.listdir(), [])
    plain_setup(0, "only to this machine", "127.0.0.1")
    plain_setup(2, "--insecure", "--force", "--join", *HOSTS)
    FILE.write_text(FILE.read_text() + "listen-client-urls: http://0.0.0.0:2379\n")
    plain_setup(0, "INSECURE", "127.0.0.1")
    FILE.unlink()
    expect("the claim of TLS", "TLS" in setup(0, "INSECURE", *HOSTS), False)
    plain_setup(0, "unchanged", *HOSTS)
    plain_setup(2, "--insecure", "--force", "10.0.0.1")  # That is another cluster.
    plain_setup(0, "INSECURE", "--force", "--join", *HOSTS, "10.0.0.4")


def enables_backups():
    """On members only, and once: this timer is always disabled again."""
    ip("route add 10.0.0.2 dev lo")  # Without a route, this host might still be waiting for that address.
    for folder in "etc/conclave", "bin":
        os.makedirs(folder)
    Path("bin/systemctl").write_text('#!/bin/sh\ncase $1 in show) echo disabled;; *) echo "$*" >>calls;; esac\n')
    Path("bin/systemctl").chmod(0o755)
    enabling = ["enable --now conclave-backup.timer"]
    for host, calls, changed in ("10.0.0.2", [], True), ("10.0.0.1", enabling, True), ("10.0.0.1", enabling, False):
        said = subprocess.check_output([Target.from_environment().program, "setup", "--force", "--insecure", "-w", "json", host],
                                       env={"PATH": os.path.abspath("bin"), "CONCLAVE_ROOT": os.getcwd()})
        expect("the result", json.loads(said), {"is_member": bool(calls), "insecure": True, "changed": changed})
        expect("the calls of systemctl", Path("calls").read_text().splitlines() if Path("calls").exists() else [], calls)


@options(namespaces=True, not_on_etcd="etcd has no such command")
def test_setup_with_certificates_admits_no_stranger():
    def status_of(port, name):
        identity = ["--cert", f"{name}.pem", "--key", f"{name}.key"] if name else []
        return run("curl", "-fsk", "--noproxy", "*", *identity, f"https://10.0.0.1:{port}/{PATHS[port]}")[0]

    ip("address add 10.0.0.1/32 dev lo")
    with Certs() as certs:
        os.chdir(certs.dir)
        words = ["--certs", certs.dir, "--data-dir", certs.path("data"), "10.0.0.1"]
        plain_setup(1, "host.pem", *words)
        for name in "host", "peer":
            certs.sign(name, "ca", name, "subjectAltName=IP:10.0.0.1,IP:127.0.0.1")
        shutil.copy("ca.pem", "peer-ca.pem")
        plain_setup(1, "a CA of their own", *words)
        certs.authority("peer-ca")
        certs.sign("peer", "peer-ca", "peer", "subjectAltName=IP:10.0.0.1")
        setup(2, "neither --insecure", *words)
        plain_setup(0, "requires certificates", *words)
        plain_setup(0, "unchanged", *words)
        fresh = settings()
        FILE.unlink()
        setup(0, "INSECURE", *words[2:])
        plain_setup(0, "requires certificates", "--force", *words)
        expect("the settings when the certificates come later", settings(), fresh)
        with subprocess.Popen([Target.from_environment().program, "--config-file", str(FILE)]) as member:
            try:
                for port, own, other in (2379, "host", "peer"), (2380, "peer", "host"):
                    until(f"port {port} admits {own}", lambda p=port, n=own: status_of(p, n) == 0)
                    expect(f"whom else port {port} admits", [name for name in (other, "") if status_of(port, name) == 0], [])
            finally:
                member.terminate()


@options(namespaces=True, not_on_etcd="etcd has no such command")
def test_setup_refuses_and_keeps():
    ip("address add 10.0.0.1/32 dev lo")
    with tempfile.TemporaryDirectory() as folder:
        for name, text in ("hosts", "127.0.0.1 localhost\n10.0.0.1 one\n10.0.0.2 two\n"), ("nsswitch.conf", "hosts: files\n"):
            Path(folder, name).write_text(text)
            subprocess.run(["mount", "--bind", f"{folder}/{name}", f"/etc/{name}"], check=True)
        for part in refuses_words, keeps_settings, keeps_data, opens_nothing_unasked, enables_backups:
            os.chdir(tempfile.mkdtemp(dir=folder))
            part()
    return "stray words, impossible hosts, settings and data"
