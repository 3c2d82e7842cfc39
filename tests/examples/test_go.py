"""Builds examples/go with Debian's copy of etcd's Go client, without a network, and runs it."""

import os
import pathlib
import subprocess

from tests.examples.support import Site
from tests.lib import BUILD, TOP, expect, options
from tests.lib.commands import succeeds

SOURCE = TOP / "examples/go/main.go"
GOPATH = pathlib.Path("/usr/share/gocode")
CLIENT, CLIENT_3_4 = "go.etcd.io/etcd/client/v3", "go.etcd.io/etcd/clientv3"  # Debian 12 has only the second.
OUTPUT = """\
put: /example/color
get: /example/color = red
compare-and-swap succeeded: true
put with a lease: /example/alive
revoked the lease
watch: PUT /example/color
watch: PUT /example/alive
watch: DELETE /example/alive
"""


def build(program):
    """Optimization and debug information would take most of the time. The standard library may be precompiled."""
    folder = BUILD / "go/example"
    folder.mkdir(parents=True, exist_ok=True)
    client = CLIENT if (GOPATH / "src" / CLIENT).is_dir() else CLIENT_3_4
    (folder / "main.go").write_text(SOURCE.read_text().replace(f'"{CLIENT}"', f'"{client}"'))
    environment = {"PATH": os.environ["PATH"], "GOENV": "off", "GO111MODULE": "off", "GOPROXY": "off",
                   "GOPATH": str(GOPATH), "GOCACHE": str(BUILD / "go/cache"), "GOGC": "400"}
    succeeds("go", "build", "-gcflags=all=-N -l -dwarf=false", "-gcflags=std=", "-ldflags=-s -w", "-o", program, "main.go",
             cwd=folder, env=environment)


@options(needs=["install", "packages:go"], timeout_s=900)
def test_runs():
    with Site() as site:
        build(site.dir / "example")
        member = site.plan(1)
        site.cluster.start()
        expect("the status and the output", site.run(site.dir / "example", member.address), (0, OUTPUT))
        expect("the keys", {key: (kv.value, kv.version, kv.lease) for key, kv in site.keys("/").items()},
               {"example/color": (b"green", 2, 0)})
        expect("the history", [(key, kv and (kv.value, kv.lease != 0)) for key, kv in site.history()],
               [("/example/color", (b"red", False)), ("/example/color", (b"green", False)),
                ("/example/alive", (b"yes", True)), ("/example/alive", None)])


@options(needs=["packages:go"])
def test_is_formatted():
    done = subprocess.run(["gofmt", "-d", SOURCE], capture_output=True, text=True, check=False)
    expect("the status and the differences of gofmt", (done.returncode, done.stdout + done.stderr), (0, ""))
