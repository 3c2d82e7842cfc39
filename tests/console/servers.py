"""Runs main.js, and starts and stops servers for it.

Python owns the servers, so that the crash detection and the cleanup of tests/lib/harness.py apply. cluster.js sends one
JSON request per line over a socket pair.
"""

import contextlib
import json
import os
import shutil
import socket
import ssl
import subprocess
import traceback
import urllib.request

from tests.lib import BUILD, TESTS, Failure, until
from tests.lib.certificates import Certs
from tests.lib.harness import Cluster, Member, Target

NODE_FLAGS = ["--no-opt", "--min-semi-space-size=32"]  # as for the pages in harness.js


class Servers:
    """Each public method is a request of cluster.js."""

    def __init__(self, certs):
        self.certs = certs
        self.context = ssl.create_default_context(cafile=certs.path("bundle.pem"))
        self.clusters = {}  # by ID: the members, and the proxies in a Cluster of their own
        self.peer_flags = ["--peer-cert-file", certs.path("server.pem"), "--peer-key-file", certs.path("server.key"),
                           "--peer-trusted-ca-file", certs.path("bundle.pem")]

    def _find(self, cluster, name):
        return next(m for group in self.clusters[cluster] for m in group.members if m.name == name)

    @staticmethod
    def _launch(member):
        if os.environ.get("CONCLAVE_CONSOLE_DIR"):
            member.environment["CONCLAVE_CONSOLE_DIR"] = os.path.abspath(os.environ["CONCLAVE_CONSOLE_DIR"])
        member.launch()

    def _healthy(self, member):
        """/health needs no login, unlike the read that Member.healthy() makes."""
        if member.proc.poll() is not None:
            raise Failure(f"{member.name} exited: {member.log_tail()}")
        handler = urllib.request.HTTPSHandler(context=self.context)
        opener = urllib.request.build_opener(urllib.request.ProxyHandler({}), handler)
        try:
            with opener.open(member.client_url + "/health", timeout=3) as response:
                return json.load(response)["health"] == "true"
        except OSError:
            return False

    def _wait(self, members):
        for member in members:
            until(f"{member.name} is healthy", lambda m=member: self._healthy(m), 60)

    def create(self, size, tls, flags):
        # A browser has no client certificate, so only the peers are verified.
        if tls:
            flags = ["--cert-file", self.certs.path("server.pem"), "--key-file", self.certs.path("server.key"),
                     "--peer-client-cert-auth", *self.peer_flags, *flags]
        if size > 1:  # An election that the browser's load causes would fail the request in flight.
            flags = ["--election-timeout", "3000", "--heartbeat-interval", "300", *flags]
        target = Target.from_environment()
        members = Cluster(target, size, ["--bcrypt-cost", "4", *flags], tls=self.certs if tls else None)
        self.clusters[members.dir] = (members, Cluster(target, 0, self.peer_flags if tls else []))
        for member in members.members:
            self._launch(member)
        self._wait(members.members)
        return {"id": members.dir, "members": [{"name": m.name, "url": m.client_url, "peerUrl": m.peer_url,
                                                "log": m.log_path} for m in members.members]}

    def proxy(self, cluster, mode, flags):
        members, proxies = self.clusters[cluster]
        proxy = Member(proxies, f"proxy{len(proxies.members) + 1}")
        proxies.members.append(proxy)
        proxy.own_way = ["--proxy", mode, *members.way(), *flags]
        self._launch(proxy)
        self._wait([proxy])
        return {"name": proxy.name, "url": proxy.client_url, "log": proxy.log_path}

    def kill(self, cluster, name):
        member = self._find(cluster, name)
        member.destroy()
        member.proc = None

    def stop(self, cluster, name):
        self._find(cluster, name).stop()

    def start(self, cluster, name):
        self._launch(self._find(cluster, name))

    def heal(self, cluster):
        """Starts whatever is down and waits until every server is healthy."""
        servers = [m for group in self.clusters[cluster] for m in group.members]
        for server in servers:
            if server.proc is None:
                self._launch(server)
        self._wait(servers)

    def destroy(self, cluster, keep=False):
        members, proxies = self.clusters.pop(cluster)
        members.keep |= keep
        proxies.keep |= keep
        with members, proxies:
            pass


def serve_requests(channel, servers):
    for line in channel:
        request = json.loads(line)
        try:
            response = {"result": getattr(servers, request.pop("method"))(**request)}
        except Failure as error:
            response = {"error": str(error)}
        except Exception:
            response = {"error": traceback.format_exc()}
        channel.write(json.dumps(response) + "\n")
        channel.flush()


def run_node(**settings):
    """Returns the exit status of main.js. The settings become the `options` of cluster.js."""
    ours, theirs = socket.socketpair()
    with Certs() as certs, contextlib.ExitStack() as cleanup:
        servers = Servers(certs)
        settings |= {"channel": theirs.fileno(), "modules": str(BUILD / "console"), "chromium": shutil.which("chromium-headless-shell"),
                     "ca": certs.path("bundle.pem")}
        environment = {**os.environ, "CONSOLE_TEST": json.dumps(settings), "NODE_EXTRA_CA_CERTS": settings["ca"]}
        node = subprocess.Popen(["node", *NODE_FLAGS, TESTS / "console/main.js"], env=environment, pass_fds=[theirs.fileno()])
        theirs.close()
        try:
            serve_requests(ours.makefile("rw"), servers)
            return node.wait()
        finally:
            node.terminate()
            for cluster in servers.clusters:
                cleanup.callback(servers.destroy, cluster)
