#!/usr/bin/python3
"""The discovery service of etcd on top of a server, and two new members of etcd that meet there.

discovery.py ENDPOINT

Prints one JSON line per observation, with nothing in it that differs between two clusters.
"""

import json
import os
import subprocess
import sys
import tempfile
import urllib.error
import urllib.request

from tests.lib import until
from tests.lib.ports import free_port


def say(what, value=None):
    print(json.dumps([what, value]), flush=True)


def ask(url, method="GET", body=None):
    request = urllib.request.Request(url, body, method=method)
    try:
        with urllib.request.urlopen(request, timeout=10) as r:
            return r.status, r.read().decode()
    except urllib.error.HTTPError as e:
        return e.code, e.read().decode()
    except OSError:
        return 0, ""


def member(name, token_url, directory, ports):
    client, peer = (f"http://127.0.0.1:{port}" for port in ports)
    with open(os.path.join(directory, f"{name}.log"), "wb") as log:
        return subprocess.Popen(
            ["etcd", "--name", name, "--data-dir", os.path.join(directory, name), "--discovery", token_url,
             "--discovery-fallback", "exit", "--listen-client-urls", client,
             "--advertise-client-urls", client, "--listen-peer-urls", peer,
             "--initial-advertise-peer-urls", peer], stdout=log, stderr=log)


def main():
    endpoint, port = sys.argv[1], free_port()
    url = f"http://127.0.0.1:{port}"
    processes = []
    with tempfile.TemporaryDirectory(prefix="ct-discovery-") as directory:
        try:
            processes.append(subprocess.Popen(
                ["discovery.etcd.io", "--etcd", endpoint, "--host", url, "--addr", f"127.0.0.1:{port}"],
                stdout=subprocess.DEVNULL, stderr=subprocess.DEVNULL))
            say("health", until("the service is up", lambda: ask(url + "/health")[0]))
            token_url = ask(url + "/new?size=2", "PUT")[1]
            say("size", json.loads(ask(token_url + "/_config/size")[1])["node"]["value"])
            say("bad size", ask(url + "/new?size=x", "PUT")[0])
            say("no such token", ask(url + "/0123456789abcdef0123456789abcdef")[0])
            clients = [free_port(), free_port()]
            for i, client in enumerate(clients):
                processes.append(member(f"n{i}", token_url, directory, (client, free_port())))
            for client in clients:
                until("the members have met",
                      lambda c=client: "true" in ask(f"http://127.0.0.1:{c}/health")[1])
            nodes = json.loads(ask(token_url)[1])["node"]["nodes"]
            say("members", sorted(node["value"].partition("=")[0] for node in nodes))
            late = member("late", token_url, directory, (free_port(), free_port()))
            processes.append(late)
            say("too late", late.wait(30))
        finally:
            for p in processes:
                p.kill()
            for p in processes:
                p.wait()


if __name__ == "__main__":
    main()
