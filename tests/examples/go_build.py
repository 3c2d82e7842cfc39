"""Builds a Go example with Debian's copy of etcd's Go client, without a network."""

import os
import pathlib

from tests.lib import BUILD
from tests.lib.commands import succeeds

GOPATH = pathlib.Path("/usr/share/gocode")
CLIENT, CLIENT_3_4 = "go.etcd.io/etcd/client/v3", "go.etcd.io/etcd/clientv3"  # Debian 12 has only the second.


def build(source, program):
    """Optimization and debug information would take most of the time. The standard library may be precompiled."""
    folder = BUILD / "go" / program.name
    folder.mkdir(parents=True, exist_ok=True)
    client = CLIENT if (GOPATH / "src" / CLIENT).is_dir() else CLIENT_3_4
    (folder / "main.go").write_text(source.read_text().replace(f'"{CLIENT}', f'"{client}'))
    environment = {"PATH": os.environ["PATH"], "GOENV": "off", "GO111MODULE": "off", "GOPROXY": "off",
                   "GOPATH": str(GOPATH), "GOCACHE": str(BUILD / "go/cache"), "GOGC": "400"}
    succeeds("go", "build", "-gcflags=all=-N -l -dwarf=false", "-gcflags=std=", "-ldflags=-s -w", "-o", program, "main.go",
             cwd=folder, env=environment)
    return program
