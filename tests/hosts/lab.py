"""Boots hosts n1, n2, ... at 10.0.0.1 and up with this tree's packages installed, for trying things by hand. Needs
root. Each checkout has a lab of its own, on a network of its own.

usage: python3 -B -m tests.hosts.lab VERB, from the top of the checkout
  up N [--bare]             --bare installs nothing; the packages are in /debs/new, with a lower version in /debs/old,
                            and etcd's in /opt/etcd
  sh HOSTS COMMAND          HOSTS is n1, n1,n3 or all; they run it at the same time, with `set -e` and without input
  update                    builds, replaces the installed files, and restarts nothing
  reboot|off|on HOSTS
  reset HOSTS               replaces them with newly installed hosts
  copy HOST:FILE HOST:FILE
  down
"""

import contextlib
import json
import os
import signal
import socket
import subprocess
import sys
import threading
from functools import partial
from pathlib import Path

from tests.hosts import machines, packages
from tests.hosts.isolation import isolated
from tests.hosts.machines import Host, at_once
from tests.hosts.workspace import WORK
from tests.lib import TOP, Failure, expect, until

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
    lab = Lab(count, is_bare, groups)
    with socket.create_server(SOCKET, family=socket.AF_UNIX) as server:
        while True:
            connection = server.accept()[0]
            words = json.loads(connection.makefile().readline())
            if words == ["down"]:
                os.unlink(SOCKET)
                return  # The hosts end with the namespace.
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
    packages.build_by_hand()
    with open("lab.log", "w") as log:
        keeper = subprocess.Popen([sys.executable, "-B", "-m", "tests.hosts.lab", "keep", *arguments], cwd=TOP,
                                  stdin=subprocess.DEVNULL, stdout=log, stderr=log, start_new_session=True)
    until("the lab", lambda: keeper.poll() is not None or os.path.exists(SOCKET), timeout_s=600)
    expect(lambda: Path("lab.log").read_text(), keeper.poll() is None)


def main(verb="help", *arguments):
    WORK.mkdir(parents=True, exist_ok=True)
    os.chdir(WORK)
    if verb == "up" and arguments and arguments[0].isdigit():
        return up(arguments)
    if verb == "keep":
        signal.signal(signal.SIGTERM, signal.default_int_handler)
        return isolated(partial(serve, int(arguments[0]), "--bare" in arguments))
    if verb not in ("sh", "update", "reboot", "off", "on", "reset", "copy", "down"):
        return __doc__
    if not os.path.exists(SOCKET):
        return "no lab is up"
    if verb == "update":
        packages.build_by_hand()
    return ask(verb, *arguments)


if __name__ == "__main__":
    try:
        sys.exit(main(*sys.argv[1:]))
    except Failure as failure:
        sys.exit(str(failure))
