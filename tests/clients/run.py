#!/usr/bin/python3
"""Runs client libraries and other clients against Conclave and against Debian's etcd.

run.py NODE_MODULES [SCRIPT ...]

CONCLAVE_PREFIX is where Conclave is installed; NODE_MODULES where npm put what package-lock.json
names. Both servers must give each client the same; the last line is "N passed, N failed".
"""

import concurrent.futures
import json
import os
import subprocess
import sys
import threading
import urllib.request

from tests.lib import outcomes, until
from tests.lib.harness import Cluster, Target

HERE = os.path.dirname(os.path.abspath(__file__))

TIMEOUT_S = 240
# each with the number of members
SCRIPTS = [("etcd3.js", 1), ("etcd3.js", 3), ("reconnect.js", 1),
           # API 2
           ("node_etcd.js", 1), ("python_etcd.py", 1), ("etcdctl2.sh", 1), ("discovery.py", 1), ("patroni.py", 1)]


def has_version(member):
    with urllib.request.urlopen(member.client_url + "/version", timeout=30) as answer:
        return json.load(answer)["etcdcluster"] != "not_decided"


def observe(target, size, script, modules):
    """What the script says with a new cluster of that size; it may ask to have a daemon killed."""
    with Cluster(target, size, ["--enable-v2"] if target.is_etcd else []).start() as cluster:
        member = cluster.members[0]
        # Setting it uses up an index of API 2, and scripts print indexes.
        until("the cluster's version is set", lambda: has_version(member))
        path = os.path.join(HERE, script)
        command = ["node", path] if script.endswith(".js") else [path]
        with subprocess.Popen(command + [member.client_url], text=True,
                              stdin=subprocess.PIPE, stdout=subprocess.PIPE,
                              env=dict(os.environ, NODE_PATH=modules)) as p:
            timer = threading.Timer(TIMEOUT_S, p.kill)
            timer.start()
            lines = []
            for line in p.stdout:
                lines.append(line.strip())
                if line.startswith('["kill",'):
                    member.kill_and_recover(json.loads(line)[1])
                    print("done", file=p.stdin, flush=True)
            timer.cancel()
        cluster.stop()
    return p.returncode, lines


def compare(script, size, modules):
    with concurrent.futures.ThreadPoolExecutor(2) as pool:
        ours, theirs = pool.map(lambda target: observe(target, size, script, modules),
                                (Target.from_environment(), Target("etcd")))
    if ours[0] == 0 and ours == theirs:
        print(f"ok   {script} with {size}: {len(ours[1])} observations alike")
        return True
    print(f"FAIL {script} with {size}: status {ours[0]}, etcd's {theirs[0]}")
    for i in range(max(len(ours[1]), len(theirs[1]))):
        a, b = (lines[i] if i < len(lines) else "(nothing)" for lines in (ours[1], theirs[1]))
        if a != b:
            print(f"     conclave {a[:300]}\n     etcd     {b[:300]}")
    return False


def main():
    if len(sys.argv) < 2:
        sys.exit(__doc__)
    if not os.path.isdir(sys.argv[1]):
        sys.exit(f"the first argument must be the directory node_modules, not {sys.argv[1]}")
    wanted = outcomes.select(dict(SCRIPTS), sys.argv[2:], exact=True)
    return outcomes.finish([compare(script, size, sys.argv[1]) for script, size in SCRIPTS if script in wanted])


if __name__ == "__main__":
    sys.exit(main())
