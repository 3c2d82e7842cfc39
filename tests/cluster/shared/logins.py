"""Enables authentication, and runs etcdctl and proxies against such a cluster."""

import contextlib
import os
import subprocess
import urllib.request

from tests.lib import Failure, until
from tests.lib.harness import Cluster

WAIT_S = 30


def ctl(member, *args, program=None, **environment):
    """(exit status, output)"""
    program = program or member.cluster.target.program
    env = {k: v for k, v in os.environ.items() if not k.startswith("ETCD")}
    r = subprocess.run([program + "ctl", f"--endpoints={member.client_url}", *args], env={**env, **environment},
                       stdin=subprocess.DEVNULL, capture_output=True, text=True, timeout=WAIT_S, check=False)
    return r.returncode, r.stdout + r.stderr


def must(member, *args, **options):
    status, text = ctl(member, *args, **options)
    if status != 0:
        raise Failure(f"{args}: {text}")
    return text


def wait_serving(member):
    """The harness's health check reads a key, which needs a login here."""
    def serves():
        with contextlib.suppress(OSError), urllib.request.urlopen(member.client_url + "/health", timeout=WAIT_S):
            return True
        return False
    until(f"{member.name} is healthy", serves)


def enable_auth(member, *flags, **options):
    for line in "user add root:pw", "user grant-role root root", "user add ann:a", "auth enable":
        must(member, *flags, *line.split(), **options)


@contextlib.contextmanager
def proxy_of(cluster, flags=()):
    with Cluster(cluster.target, 1, flags) as proxies:
        proxies.discovery = ["--proxy=on", *cluster.way()]
        proxies.members[0].launch()
        wait_serving(proxies.members[0])
        yield proxies
