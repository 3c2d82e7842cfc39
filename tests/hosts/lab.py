#!/usr/bin/env python3
"""Boots hosts n1, n2, ... at 10.0.0.1 and up with this tree's packages installed, for trying things by hand. Needs
root. Each checkout has a lab of its own, on a network of its own.

usage: lab.py up N [--bare]      --bare installs nothing; the packages are in /debs/new, /debs/old and /opt/etcd
       lab.py sh HOSTS COMMAND   HOSTS is n1, n1,n3 or all; they run it at the same time
       lab.py update             builds, replaces the installed files, and restarts nothing
       lab.py reboot|off|on HOSTS
       lab.py reset HOSTS        replaces them with newly installed hosts
       lab.py copy HOST:FILE HOST:FILE
       lab.py down
"""

import contextlib
import json
import os
import socket
import subprocess
import sys
import threading
from pathlib import Path

from tests.hosts import machines, packages
from tests.hosts.machines import Host, at_once
from tests.hosts.packages import WORK
from tests.lib import Failure, expect

SOCKET = "lab.sock"  # relative to WORK, because the length of a socket's path is limited


class Lab:
    def __init__(self, count, is_bare, groups):
        self.is_bare = is_bare
        self.hosts = {f"n{i}": Host(f"n{i}", i, groups) for i in range(1, count + 1)}
        at_once(self.select("all"), self.prepare)

    def select(self, names):
        return list(self.hosts.values()) if names == "all" else [self.hosts[name] for name in names.split(",")]

    def prepare(self, host):
        host.boot()
        if not self.is_bare:
            host.install()

    def update(self, host):
        if host.nspawn.poll() is None:
            host.sh("""printf '#!/bin/sh\\nexit 101\\n' >/usr/sbin/policy-rc.d; chmod +x /usr/sbin/policy-rc.d""")
            host.install()
            host.sh("rm /usr/sbin/policy-rc.d")

    def obey(self, verb, names="all", *words):
        """Returns the status and the output for each host."""
        if verb == "copy":
            (source, origin), (target, path) = names.split(":"), words[0].split(":")
            self.hosts[target].receive(f"{self.hosts[source].root}{origin}", path)
            return {}
        hosts = self.select(names)
        if verb == "sh":
            done = at_once(hosts, lambda host: subprocess.run(
                host.command(" ".join(words)), stdin=subprocess.DEVNULL, stdout=subprocess.PIPE,
                stderr=subprocess.STDOUT, text=True, errors="replace", env=machines.ENVIRONMENT, check=False))
            return {host.name: (p.returncode, p.stdout) for host, p in zip(hosts, done, strict=True)}
        for action in {"off": [Host.power_off], "on": [Host.boot], "reboot": [Host.power_off, Host.boot],
                       "reset": [Host.wipe, self.prepare], "update": [self.update]}[verb]:
            at_once(hosts, action)
        return {}

    def respond(self, connection, words):
        with connection:
            try:
                results = self.obey(*words)
            except (Failure, OSError, LookupError, ValueError) as e:
                results = {"lab": (1, f"{type(e).__name__}: {e}\n")}
            connection.sendall(json.dumps(results).encode())


def serve(count, is_bare, groups):
    machines.make_network()
    lab = Lab(count, is_bare, groups)
    with socket.create_server(SOCKET, family=socket.AF_UNIX) as server:
        while True:
            connection = server.accept()[0]
            words = json.loads(connection.makefile().readline())
            if words == ["down"]:
                os.unlink(SOCKET)
                os._exit(0)  # the hosts end with the namespace
            threading.Thread(target=lab.respond, args=(connection, words)).start()


def ask(*words):
    with socket.socket(socket.AF_UNIX) as connection:
        connection.connect(SOCKET)
        connection.sendall(json.dumps(words).encode() + b"\n")
        results = json.loads(connection.makefile().read() or "{}")
    for name, (_, output) in results.items():
        print("".join(f"{name}: {line}" for line in output.splitlines(True)) if len(results) > 1 else output, end="")
    return max((status for status, _ in results.values()), default=0)


def up(arguments):
    with contextlib.suppress(OSError):
        ask("down")
    Path(SOCKET).unlink(missing_ok=True)
    packages.make_root()
    packages.build_quickly()
    with open("lab.log", "w") as log:
        keeper = subprocess.Popen([sys.executable, "-B", __file__, "keep", *arguments], stdin=subprocess.DEVNULL,
                                  stdout=log, stderr=log, start_new_session=True)
    machines.wait_for("the lab", lambda: keeper.poll() is not None or os.path.exists(SOCKET), 600)
    expect(lambda: Path("lab.log").read_text(), keeper.poll() is None)


def main(verb="help", *arguments):
    WORK.mkdir(parents=True, exist_ok=True)
    os.chdir(WORK)
    if verb == "up" and arguments and arguments[0].isdigit():
        return up(arguments)
    if verb == "keep":
        return machines.isolate(__file__, "serve", *arguments)
    if verb == "serve":
        groups = [Path(group) for group in arguments[arguments.index("--groups") + 1:]]
        return serve(int(arguments[0]), "--bare" in arguments, groups)
    if verb not in ("sh", "update", "reboot", "off", "on", "reset", "copy", "down"):
        return __doc__
    if not os.path.exists(SOCKET):
        return "no lab is up"
    if verb == "update":
        packages.build_quickly()
    return ask(verb, *arguments)


if __name__ == "__main__":
    try:
        sys.exit(main(*sys.argv[1:]))
    except Failure as failure:
        sys.exit(str(failure))
