"""Builds a Go example with Debian's copy of etcd's Go client, without a network."""

import fcntl
import os
import pathlib

from tests.lib import BUILD
from tests.lib.commands import succeeds

GOPATH = pathlib.Path("/usr/share/gocode")
# Debian 12 has these packages only at their paths in etcd 3.4.
PATHS_3_4 = {"go.etcd.io/etcd/client/v3": "go.etcd.io/etcd/clientv3", "go.etcd.io/etcd/client/pkg/v3": "go.etcd.io/etcd/pkg"}


def build(source, program):
    """Optimization and debug information would take most of the time. The standard library may be precompiled."""
    folder = BUILD / "go" / program.name
    folder.mkdir(parents=True, exist_ok=True)
    text = source.read_text()
    for path, older in PATHS_3_4.items():
        if not (GOPATH / "src" / path).is_dir():
            text = text.replace(f'"{path}', f'"{older}')
    (folder / "main.go").write_text(text)
    environment = {"PATH": os.environ["PATH"], "GOENV": "off", "GO111MODULE": "off", "GOPROXY": "off",
                   "GOPATH": str(GOPATH), "GOCACHE": str(BUILD / "go/cache"), "GOGC": "400"}
    with (BUILD / "go/lock").open("w") as lock:  # Concurrent builds would each compile the packages that they share.
        fcntl.flock(lock, fcntl.LOCK_EX)
        succeeds("go", "build", "-gcflags=all=-N -l -dwarf=false", "-gcflags=std=", "-ldflags=-s -w", "-o", program, "main.go",
                 cwd=folder, env=environment)
    return program
