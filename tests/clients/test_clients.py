"""Runs client libraries and other clients against Conclave and against Debian's etcd.

Each script prints its observations, which must be the same for both servers, also through a proxy of Conclave.
`./check clients/patroni` runs one.
"""

import concurrent.futures
import itertools
import json
import os
import subprocess
import threading
import urllib.request

from tests.lib import BUILD, Failure, Skip, options, part, until
from tests.lib.harness import Cluster, Target

HERE = os.path.dirname(os.path.abspath(__file__))

TIMEOUT_S = 240
# The script, the number of members, and what the script needs
CLIENTS = {
    "node-etcd3": ("etcd3.js", 1, ["node:clients"]),
    "node-etcd3-three-members": ("etcd3.js", 3, ["node:clients"]),
    "node-etcd3-reconnect": ("reconnect.js", 1, ["node:clients"]),
    # v2 API
    "node-etcd": ("node_etcd.js", 1, ["node:clients"]),
    "python-etcd": ("python_etcd.py", 1, []),
    "etcdctl-v2": ("etcdctl2.sh", 1, []),
    "discovery": ("discovery.py", 1, ["packages:clients"]),
    "patroni": ("patroni.py", 1, ["packages:clients"]),
}
ROUTES = ["direct", "proxy"]


def has_version(member):
    with urllib.request.urlopen(member.client_url + "/version", timeout=30) as answer:
        return json.load(answer)["etcdcluster"] != "not_decided"


def observe(target, size, script, route="direct"):
    """What the script says with a new cluster of that size; it may ask to have a daemon killed."""
    with Cluster(target, size, ["--bcrypt-cost=4"] + ["--enable-v2"] * target.is_etcd).start() as cluster:
        if route == "proxy":
            cluster.start_proxies()
        member = cluster.members[0]
        # Setting it uses up an index of API 2, and scripts print indexes.
        until("the cluster's version is set", lambda: has_version(member))
        path = os.path.join(HERE, script)
        command = ["node", path] if script.endswith(".js") else [path]
        with subprocess.Popen(command + [member.client_url], text=True,
                              stdin=subprocess.PIPE, stdout=subprocess.PIPE,
                              env=dict(os.environ, NODE_PATH=str(BUILD / "clients/node_modules"))) as p:
            timer = threading.Timer(TIMEOUT_S, p.kill)
            timer.start()
            lines = []
            for line in p.stdout:
                lines.append(line.strip())
                if line.startswith('["kill",'):
                    member.kill_and_recover(json.loads(line)[1])
                    print("done", file=p.stdin, flush=True)
            timer.cancel()
        if not target.is_etcd:  # etcd is killed, because its way of stopping is not under test.
            cluster.stop()
    return p.returncode, lines


def compare(ours, theirs):
    if ours[0] != 0 or ours != theirs:
        pairs = itertools.zip_longest(ours[1], theirs[1], fillvalue="(nothing)")
        raise Failure("\n".join([f"status {ours[0]}, with etcd {theirs[0]}",
                                 *(f"conclave {a[:300]}\netcd     {b[:300]}" for a, b in pairs if a != b)]))
    return f"{len(ours[1])} observations"


@options(cases=CLIENTS, name="{}", parts=ROUTES, needs=lambda case: ["install", *case[2]], timeout_s=2 * TIMEOUT_S + 120)
def test_client(case, target, parts=None):
    script, size, _ = case
    with concurrent.futures.ThreadPoolExecutor(1) as pool:
        theirs = pool.submit(observe, Target("etcd"), size, script)
        for route in parts or ROUTES:
            with part(route) as result:
                if route == "proxy" and target.is_etcd:
                    raise Skip("etcd's proxy serves only the v2 API")
                result.remark = compare(observe(target, size, script, route), theirs.result())
