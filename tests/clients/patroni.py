#!/usr/bin/python3
"""Patroni with two nodes of PostgreSQL: its leader dies, the other one takes over, and hands back.

patroni.py ENDPOINT

Prints one JSON line per observation, with nothing in it that differs between two clusters. Needs a
server without data.
"""

import contextlib
import functools
import glob
import json
import os
import pwd
import shutil
import signal
import subprocess
import sys
import tempfile
import urllib.error
import urllib.request

import psycopg2

from tests.lib import checks
from tests.lib.harness import reap
from tests.lib.observation import Log
from tests.lib.ports import free_port
from tests.lib.processes import kill_descendants, processes

PATIENCE_S = 180  # A node that returns runs a crash recovery and pg_rewind first.

until = functools.partial(checks.until, pause_s=0.5)  # Each poll costs Patroni a query, or PostgreSQL a process.


def say(what, value=None):
    print(json.dumps([what, value]), flush=True)


def ask(url, body=None):
    """Status and body; 0: nobody answers."""
    try:
        with urllib.request.urlopen(url, body and json.dumps(body).encode(), timeout=30) as r:
            return r.status, r.read().decode()
    except urllib.error.HTTPError as e:
        return e.code, e.read().decode()
    except OSError:
        return 0, ""


class Node(Log):
    """One Patroni and its PostgreSQL, which refuses to run as root."""

    def __init__(self, name, endpoint, directory):
        self.name, self.directory = name, os.path.join(directory, name)
        self.api_port, self.port = free_port(), free_port()
        self.api = f"http://127.0.0.1:{self.api_port}"
        self.config = os.path.join(directory, f"{name}.json")  # which is YAML, too
        self.proc, self.log_path = None, os.path.join(self.directory, "log")
        os.mkdir(self.directory)
        if os.geteuid() == 0:
            shutil.chown(self.directory, "postgres")
        with open(self.config, "w", encoding="utf-8") as f:
            json.dump(self.settings(endpoint), f)

    def settings(self, endpoint):
        local = {"fsync": "off", "jit": "off", "unix_socket_directories": self.directory}
        return {
            "scope": "check", "name": self.name,
            "restapi": {"listen": f"127.0.0.1:{self.api_port}", "connect_address": f"127.0.0.1:{self.api_port}"},
            "etcd": {"url": endpoint},
            "bootstrap": {
                "dcs": {"ttl": 13, "loop_wait": 1, "retry_timeout": 6, "postgresql": {"use_pg_rewind": True}},
                "initdb": ["data-checksums", "no-sync", {"auth": "trust"}, {"encoding": "UTF8"}],
                "pg_hba": ["local all all trust", "host all all 127.0.0.1/32 trust",
                           "host replication all 127.0.0.1/32 trust"]},
            "postgresql": {
                "listen": f"127.0.0.1:{self.port}", "connect_address": f"127.0.0.1:{self.port}",
                "data_dir": os.path.join(self.directory, "data"),
                "bin_dir": max(glob.glob("/usr/lib/postgresql/*/bin")),
                "pgpass": os.path.join(self.directory, "pgpass"), "parameters": local,
                "basebackup": ["no-sync", {"checkpoint": "fast"}],
                "authentication": {"superuser": {"username": "postgres"}, "replication": {"username": "copier"}}}}

    def start(self):
        user = {"user": "postgres", "group": pwd.getpwnam("postgres").pw_gid, "extra_groups": []} \
            if os.geteuid() == 0 else {}
        # Under the runner's prefix, this user would find no bytecode, and could not write any.
        environment = {name: value for name, value in os.environ.items() if name != "PYTHONPYCACHEPREFIX"}
        with open(self.log_path, "ab") as log:
            self.proc = subprocess.Popen(["patroni", self.config], stdout=log, stderr=log, cwd=self.directory,
                                         env=environment, start_new_session=True, **user)

    def is_a(self, role):
        return ask(f"{self.api}/{role}")[0] == 200

    def query(self, text):
        """The first column, or None while there is no such answer."""
        try:
            connection = psycopg2.connect(host="127.0.0.1", port=self.port, user="postgres", dbname="postgres")
        except psycopg2.OperationalError:
            return None
        try:
            connection.autocommit = True
            with connection.cursor() as cursor:
                cursor.execute(text)
                return [row[0] for row in cursor.fetchall()] if cursor.description else []
        except psycopg2.Error:
            return None
        finally:
            connection.close()

    def processes(self):
        """The processes of its PostgreSQL that have lost their parent and so become our children."""
        found = []
        for pid, st in processes().items():
            with contextlib.suppress(OSError):
                if st["parent"] == os.getpid() and os.path.samefile(f"/proc/{pid}/cwd", f"{self.directory}/data"):
                    found.append(pid)
        return found

    def kill(self):
        """Patroni and PostgreSQL at once, as when the machine goes."""
        killed = set()

        def none_left():
            left = self.processes()
            for pid in left:
                with contextlib.suppress(ProcessLookupError):
                    os.kill(pid, signal.SIGKILL)
            killed.update(left)
            return not any(os.path.exists(f"/proc/{pid}") for pid in killed) and not self.processes()

        self.proc.kill()
        self.proc.wait()
        checks.until("PostgreSQL is gone", none_left)


def leads(node):
    until(lambda: f"{node.name} leads:\n{node.log_tail()}", lambda: node.is_a("primary"), PATIENCE_S)


def copies(node, rows):
    until(lambda: f"{node.name} has {rows}:\n{node.log_tail()}",
          lambda: node.is_a("replica") and node.query("SELECT n FROM t ORDER BY n") == rows, PATIENCE_S)


def write(node, text):
    until(lambda: f"{node.name} executes {text}:\n{node.log_tail()}", lambda: node.query(text) is not None)


def keys(endpoint):
    nodes = json.loads(ask(f"{endpoint}/v2/keys/service/check")[1])["node"]["nodes"]
    return sorted(os.path.basename(n["key"]) for n in nodes)


def run(endpoint, a, b):
    a.start()
    leads(a)
    write(a, "CREATE TABLE t (n int)")
    write(a, "INSERT INTO t VALUES (1)")
    b.start()
    copies(b, [1])
    until("the leader has published its position", lambda: "status" in keys(endpoint))
    say("keys", keys(endpoint))
    a.kill()
    leads(b)
    say("b leads")
    write(b, "INSERT INTO t VALUES (2)")
    a.start()
    copies(a, [1, 2])
    say("a is back")
    until("a has registered again", lambda: "running" in ask(f"{endpoint}/v2/keys/service/check/members/a")[1])
    say("switchover", ask(f"{b.api}/switchover", {"leader": "b", "candidate": "a"})[0])
    leads(a)
    write(a, "INSERT INTO t VALUES (3)")
    copies(b, [1, 2, 3])
    say("a leads again")


def main():
    # PostgreSQL outlives whoever started it and becomes a child of this process; dead but not reaped it would
    # look alive to Patroni, which then waits for its end without end
    signal.signal(signal.SIGCHLD, lambda *_: reap())
    with tempfile.TemporaryDirectory(prefix="ct-patroni-", ignore_cleanup_errors=True) as directory:
        os.chmod(directory, 0o755)
        nodes = [Node(name, sys.argv[1], directory) for name in ("a", "b")]
        try:
            run(sys.argv[1], *nodes)
        finally:
            kill_descendants(os.getpid())  # Any program that Patroni has started may still write to the directory.


if __name__ == "__main__":
    main()
