"""What the tests share: a cluster with a proxy, programs that run against it, and faults."""

import contextlib
import functools
import os
import pathlib
import random
import select
import signal
import socket
import subprocess
import tempfile
import threading
import uuid

import grpc

from tests.lib import TOP, Failure, checks, expect, harness
from tests.lib.harness import Cluster, pb, stubs
from tests.lib.ports import free_port
from tests.lib.processes import processes, stat

EXAMPLES = TOP / "examples"
APP = 'app:p"w'
WAIT_S = 60
SPAWN_PAUSE_S = 0.3  # between polls that start a program

until = functools.partial(checks.until, timeout_s=WAIT_S, pause_s=0.05)


def is_alive(pid):
    process = stat(pid)
    return process is not None and process["state"] not in "ZX"


def ask(method, request, metadata=()):
    """The response to a request that can be repeated."""
    return until(f"a response to {request}", lambda: [method(request, timeout=10, metadata=metadata)], despite=grpc.RpcError)[0]


class Program:
    """A command in a process group of its own, with its output in a file."""

    def __init__(self, site, command, environment):
        self.command = [str(word) for word in command]
        self.path = site.dir / f"output-{len(site.programs)}"
        with self.path.open("a") as out:
            self.process = subprocess.Popen(self.command, env=site.environment | environment, cwd=site.dir,
                                            stdin=subprocess.DEVNULL, stdout=out, stderr=out, process_group=0)

    def output(self):
        return self.path.read_text(errors="replace")

    def is_running(self):
        return self.process.poll() is None

    def wait_for(self, text, count=1):
        until(f"{self.command} prints {text!r}", lambda: self.output().count(text) >= count or not self.is_running())
        expect(f"{text!r} in the output of {self.command}", self.output().count(text) >= count, True)

    def status(self):
        return self.process.wait(WAIT_S)

    def signal_all(self, signum):
        with contextlib.suppress(ProcessLookupError):
            os.killpg(self.process.pid, signum)

    def pause(self):
        """Returns when no process of the group can run, which is later than the signal."""
        def is_running(process):
            with contextlib.suppress(ProcessLookupError):
                return process["state"] != "T" and os.getpgid(process["pid"]) == self.process.pid
            return False
        self.signal_all(signal.SIGSTOP)
        until(f"{self.command} has stopped", lambda: not any(map(is_running, processes().values())))

    def kill(self):
        self.signal_all(signal.SIGKILL)
        self.status()

    def child(self, name):
        return until(f"{self.command} has a child {name}", lambda: next(
            (p["pid"] for p in processes().values() if p["parent"] == self.process.pid and p["name"] == name), 0))


class Site(contextlib.ExitStack):
    """One test's directory, servers and programs. A failure prints the programs' output."""

    def __init__(self):
        super().__init__()
        self.target = harness.Target.from_environment()
        self.dir = pathlib.Path(self.enter_context(tempfile.TemporaryDirectory(prefix="examples-")))
        self.environment = dict(os.environ)
        self.environment["PATH"] = f"{os.path.dirname(os.path.abspath(self.target.program))}:/usr/bin:/bin"
        self.programs = []
        self.root = ""  # the login of the test's own commands
        self.cluster = self.proxy = self.client = None
        self.metadata = ()  # of the test's own requests

    def __exit__(self, kind, value, trace):
        for program in self.programs:
            program.kill()
            if kind is not None:
                print(f"---- {program.command}\n" + "\n".join(program.output().splitlines()[-15:]))
        return super().__exit__(kind, value, trace)

    def plan(self, members, flags=(), tls=None):
        """A cluster that is not started yet. Programs will use its first member."""
        self.cluster = self.enter_context(Cluster(self.target, members, ["--bcrypt-cost=4", *flags], tls))
        self.use(self.cluster.members[0])
        return self.cluster.members[0]

    def use(self, node):
        self.environment["ETCDCTL_ENDPOINTS"] = node.client_url
        self.client = self.enter_context(node.client())

    def start_proxy(self, mode="on"):
        proxies = self.enter_context(Cluster(self.target, 1))
        proxies.discovery = ["--proxy", mode, *self.cluster.way()]
        self.proxy = proxies.start().members[0]
        self.use(self.proxy)

    def start_cluster_and_proxy(self):
        self.plan(3)
        self.cluster.start()
        self.start_proxy()

    def enable_logins(self, prefix):
        """Programs will log in as a user who may use only these keys."""
        for command in ("user add root:pw", "user grant-role root root", f"user add {APP}", "role add app",
                        f"role grant-permission app readwrite --prefix {prefix}", "user grant-role app app", "auth enable"):
            self.ctl(*command.split())
        self.root, self.environment["ETCDCTL_USER"] = "root:pw", APP
        token = ask(stubs.AuthStub(self.client.channel).Authenticate, pb.AuthenticateRequest(name="root", password="pw")).token
        self.metadata = (("token", token),)
        if self.proxy is not None:  # The harness checks it with a read, which would now need a login.
            self.proxy.healthy = lambda: self.proxy.http("/health")[0] == 200

    def enable_v2_logins(self):
        """The v2 API has users of its own. Its user root is enough here."""
        self.enable_logins("/")
        for command in "user add root:pw", "auth enable":
            status, output = self.run("conclavectl", "--no-sync", "--timeout=30s", "--total-timeout=30s", "--username=root:pw",
                                      *command.split(), ETCDCTL_API="2")
            expect(f"the status of {command} after {output!r}", status, 0)
        self.environment["ETCDCTL_USER"] = self.root

    def start(self, *command, **environment):
        self.programs.append(Program(self, command, environment))
        return self.programs[-1]

    def run(self, *command, **environment):
        """The exit status and the output."""
        result = subprocess.run(command, env=self.environment | environment, cwd=self.dir, stdin=subprocess.DEVNULL, text=True,
                                stdout=subprocess.PIPE, stderr=subprocess.STDOUT, timeout=WAIT_S, check=False)
        return result.returncode, result.stdout

    def ctl(self, *args):
        status, output = self.run("conclavectl", "--command-timeout=30s", "--dial-timeout=30s", *args)
        expect(f"the status of conclavectl {args} after {output!r}", status, 0)
        return output

    # -- keys --

    def keys(self, prefix):
        listing = ask(self.client.kv.Range, pb.RangeRequest(key=prefix.encode(), range_end=prefix.encode() + b"\xff"),
                      self.metadata)
        return {kv.key.decode().removeprefix(prefix): kv for kv in listing.kvs}

    def put(self, key, value=""):
        return ask(self.client.kv.Put, pb.PutRequest(key=key.encode(), value=value.encode()), self.metadata).header.revision

    def history(self):
        """Every event so far, as (key, kv); kv is None for a deletion."""
        end, events = str(uuid.uuid4()), []
        self.put(end)
        request = pb.WatchRequest(create_request=pb.WatchCreateRequest(key=b"\0", range_end=b"\0", start_revision=1))
        for response in stubs.WatchStub(self.client.channel).Watch(iter([request]), timeout=WAIT_S, metadata=self.metadata):
            for event in response.events:
                if event.kv.key.decode() == end:
                    return events
                events.append((event.kv.key.decode(), None if event.type == event.DELETE else event.kv))
        raise Failure("the watch of the history ended early")

    # -- faults --

    def kill_leader(self):
        """Unlike the status, a metric needs no login."""
        kill(until("a leader", lambda: next((m for m in self.cluster.members if m.metric("etcd_server_is_leader") == 1), None)))

    def compact(self):
        self.put("filler")
        # Each attempt has a new revision, because one that fails may have been applied.
        until("a compaction", lambda: self.run("conclavectl", "compaction", str(self.put("filler")), ETCDCTL_USER=self.root)[0] == 0)

    def lossy_endpoint(self, share, seed):
        """A relay to the proxy that closes the connection in place of this share of responses."""
        listener = self.enter_context(socket.create_server(("127.0.0.1", free_port())))
        chance = random.Random(seed)

        def relay(client):
            with contextlib.suppress(OSError), client, socket.create_connection(("127.0.0.1", self.proxy.client_port)) as server:
                while True:
                    source = select.select([client, server], [], [])[0][0]
                    data = source.recv(65536)
                    if not data or (source is server and chance.random() < share):
                        return
                    (client if source is server else server).sendall(data)

        def accept():
            with contextlib.suppress(OSError):
                while True:
                    threading.Thread(target=relay, args=[listener.accept()[0]], daemon=True).start()

        threading.Thread(target=accept, daemon=True).start()
        return f"http://127.0.0.1:{listener.getsockname()[1]}"


def kill(node):
    """A member or proxy stays down until its start()."""
    node.signal("supervisor", signal.SIGKILL)
    node.proc.wait()
    until(f"the daemons of {node.name} are gone", lambda: harness.reap() or not node.processes())
