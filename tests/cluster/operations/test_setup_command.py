"""What `conclave setup` refuses, and what it keeps of a file that exists. It runs without a network and name server."""

import json
import os
import subprocess
import tempfile
from pathlib import Path

from tests.cluster.shared.appliance import run
from tests.lib import Failure, expect, options
from tests.lib.harness import Target
from tests.lib.network import ip

HOSTS = ["10.0.0.1", "10.0.0.2", "10.0.0.3"]
FILE = Path("c.yml")


def must(status, text, *args, answers=""):
    got = run(Target.from_environment().program, *args, answers=answers)
    if got[0] != status or text not in got[1]:
        raise Failure(f"{args}: {got}, not {status} with '{text}'")
    return got[1]


def setup(status, text, *args, answers=""):
    return must(status, text, "setup", "--output", str(FILE), *args, answers=answers)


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
    setup(1, "on one line", "--encrypt", answers="one\ntwo\n")
    expect("files after the refusals", os.listdir(), [])
    setup(0, "  n1  one\n  n2  two\n  n3  three  (this name does not resolve)\n", "one", "two", "three")
    FILE.unlink()
    setup(0, "runs only the proxy", "two", "dead.test")
    must(0, "is valid", "--config-file", str(FILE), "--check-config")
    FILE.write_text("cluster:\n  members:\n    n1: 10.0.0.1\n    encrypt: false\n")
    must(1, "check its indentation", "--config-file", str(FILE), "--check-config")
    FILE.unlink()


def keeps_settings():
    setup(0, "WITHOUT TLS", "--name=prod", "--encrypt=false", *HOSTS)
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


@options(namespaces=True, not_on_etcd="etcd has no such command")
def test_setup_refuses_and_keeps():
    ip("address add 10.0.0.1/32 dev lo")
    with tempfile.TemporaryDirectory() as folder:
        for name, text in ("hosts", "127.0.0.1 localhost\n10.0.0.1 one\n10.0.0.2 two\n"), ("nsswitch.conf", "hosts: files\n"):
            Path(folder, name).write_text(text)
            subprocess.run(["mount", "--bind", f"{folder}/{name}", f"/etc/{name}"], check=True)
        for part in refuses_words, keeps_settings, keeps_data:
            os.chdir(tempfile.mkdtemp(dir=folder))
            part()
    return "stray words, impossible hosts, settings and data"
