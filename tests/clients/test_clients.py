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

from tests.lib import BUILD, Failure, Skip, options, until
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
CASES = {f"{name}/{route}": (*client, route) for name, client in CLIENTS.items() for route in ("direct", "proxy")}


def has_version(member):
    with urllib.request.urlopen(member.client_url + "/version", timeout=30) as answer:
        return json.load(answer)["etcdcluster"] != "not_decided"


def observe(target, size, script):
    """What the script says with a new cluster of that size; it may ask to have a daemon killed."""
    with Cluster(target, size, ["--bcrypt-cost=4"] + ["--enable-v2"] * target.is_etcd).start() as cluster:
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


@options(cases=CASES, name="{}", needs=lambda case: ["install", *case[2]], timeout_s=TIMEOUT_S + 120)
def test_client(case, target):
    script, size, _, route = case
    if route == "proxy":
        if target.is_etcd:
            raise Skip("etcd's proxy serves only the v2 API")
        os.environ["CLUSTER_PROXY"] = "1"
    with concurrent.futures.ThreadPoolExecutor(2) as pool:
        ours, theirs = pool.map(lambda server: observe(server, size, script), (target, Target("etcd")))
    if ours[0] != 0 or ours != theirs:
        pairs = itertools.zip_longest(ours[1], theirs[1], fillvalue="(nothing)")
        raise Failure("\n".join([f"{script}: status {ours[0]}, with etcd {theirs[0]}",
                                 *(f"conclave {a[:300]}\netcd     {b[:300]}" for a, b in pairs if a != b)]))
    return f"{len(ours[1])} observations"
