"""Runs `conclave gateway` and `conclave grpc-proxy`, or those of etcd."""

import os
import re
import signal
import socket
import subprocess

from tests.lib import Failure
from tests.lib.harness import START_S, Member
from tests.lib.observation import Log, Metrics
from tests.lib.ports import free_port
from tests.lib.processes import resident

ETCD = "/usr/bin/etcd"
END_S = 30


class Gateway(Log, Metrics):
    """One that runs; clients use it as if it were a member."""

    endpoint, http = Member.endpoint, Member.http

    def __init__(self, cluster, endpoints, *flags, command="gateway", program=None, cwd=None):
        self.cluster = cluster
        port = free_port()
        self.address = f"127.0.0.1:{port}"
        self.client_url = f"http://{self.address}"
        self.log_path = os.path.join(cluster.dir, f"{command}-{port}.log")
        env = {k: v for k, v in os.environ.items() if k != "NOTIFY_SOCKET"}
        with socket.socket(socket.AF_UNIX, socket.SOCK_DGRAM) as s, open(self.log_path, "wb") as log:
            s.bind(os.path.join(cluster.dir, "notify"))
            s.settimeout(START_S)
            env["NOTIFY_SOCKET"] = s.getsockname()
            self.proc = subprocess.Popen(
                [program or cluster.target.program, command, "start", "--listen-addr", f"localhost:{port}",
                 "--endpoints", ",".join(endpoints), *flags],
                stdin=subprocess.DEVNULL, stdout=log, stderr=log, env=env, cwd=cwd or cluster.dir)
            while b"READY=1" not in s.recv(4096).split(b"\n"):
                pass
        os.unlink(env["NOTIFY_SOCKET"])

    def __repr__(self):
        return os.path.basename(self.log_path).removesuffix(".log")

    def __enter__(self):
        return self

    def __exit__(self, kind, *_):
        self.proc.terminate()
        status = self.proc.wait()
        if status != -signal.SIGTERM and kind is None:
            raise Failure(f"the gateway ended with {status}: {self.log()}")

    def connect(self):
        host, port = self.address.split(":")
        return socket.create_connection((host, int(port)), 10)

    def memory_kb(self):
        return resident(self.proc.pid) // 1024


def outcome(program, args, command="gateway"):
    """The status, standard output, and the first line of the other."""
    p = subprocess.run([program, command, *args], stdin=subprocess.DEVNULL, capture_output=True, text=True,
                       timeout=END_S, check=False)
    ours, theirs = f"conclave {command}", f"etcd {command}"
    return p.returncode, p.stdout.replace(ours, theirs).strip(), p.stderr.replace(ours, theirs).partition("\n")[0]


def agrees(ours, theirs):
    """Whether two outcomes are equal. Help is our own wording, so it only needs etcd's flags, types and defaults."""
    def shape(text):
        flags = re.findall(r"^ +(?:-h, )?(--\S+(?: \w+)?)  .*?(\(default [^()]*\))?$", text, re.M)
        return {*flags, text.partition("Usage:\n")[2].partition("\n")[0]}

    if "Usage:\n" not in theirs[1]:
        return ours == theirs
    return (ours[0], ours[2]) == (theirs[0], theirs[2]) and shape(theirs[1]) <= shape(ours[1])


def proxy(cluster, *flags, **kw):
    """One in front of the members, which clients use as if it were one of them."""
    return Gateway(cluster, [m.client_url for m in cluster.members], *flags, command="grpc-proxy", **kw)
