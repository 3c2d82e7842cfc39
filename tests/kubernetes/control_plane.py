"""A kube-apiserver and a kube-controller-manager on loopback, and a client for their API."""

import json
import os
import re
import ssl
import subprocess
import urllib.error
import urllib.request

from tests.lib import Failure, until
from tests.lib.checks import require_awaited
from tests.lib.observation import Log
from tests.lib.ports import free_port

WAIT_S = 180
TOKEN = "test-token"


class ApiError(Failure):
    def __init__(self, status, text):
        super().__init__(f"{status} {text}")
        self.status = status


class ControlPlane(Log):
    """Its log is that of the apiserver."""

    def __init__(self, programs, directory, certs, store_urls):
        self.programs, self.dir, self.certs, self.store_urls = programs, directory, certs, store_urls
        self.port, self.processes = free_port(), []
        self.proc, self.log_path = None, os.path.join(directory, "kube-apiserver.out")
        self.url = f"https://127.0.0.1:{self.port}"
        handler = urllib.request.HTTPSHandler(context=ssl.create_default_context(cafile=certs.path("bundle.pem")))
        self.opener = urllib.request.build_opener(urllib.request.ProxyHandler({}), handler)

    def __enter__(self):
        return self

    def __exit__(self, *_):
        self.stop()

    def stop(self):
        while self.processes:
            process = self.processes.pop()
            process.kill()
            process.wait()

    def _write(self, name, text):
        with open(os.path.join(self.dir, name), "w", encoding="utf-8") as f:
            f.write(text)
        return f.name

    def _spawn(self, program, *flags):
        with open(os.path.join(self.dir, f"{program}.out"), "ab") as log:
            self.processes.append(subprocess.Popen([os.path.join(self.programs, program), *flags], env={},
                                                   stdin=subprocess.DEVNULL, stdout=log, stderr=log))

    def start_apiserver(self):
        path = self.certs.path
        self._spawn("kube-apiserver", f"--etcd-servers={','.join(self.store_urls)}", f"--etcd-cafile={path('bundle.pem')}",
                    f"--etcd-certfile={path('client.pem')}", f"--etcd-keyfile={path('client.key')}",
                    "--etcd-compaction-interval=20s", "--event-ttl=15s",
                    "--bind-address=127.0.0.1", f"--secure-port={self.port}", "--advertise-address=127.0.0.1",
                    "--endpoint-reconciler-type=none", "--service-cluster-ip-range=10.96.0.0/24",
                    f"--tls-cert-file={path('server.pem')}", f"--tls-private-key-file={path('server.key')}",
                    "--service-account-issuer=https://localhost", f"--service-account-key-file={path('server.pem')}",
                    f"--service-account-signing-key-file={path('server.key')}", "--authorization-mode=RBAC",
                    "--token-auth-file=" + self._write("tokens.csv", f"{TOKEN},admin,1,system:masters\n"))
        self.proc = self.processes[-1]

        def ready():
            if self.proc.poll() is not None:
                raise Failure(f"kube-apiserver exited: {self.log_tail()}")
            try:
                return self.open("GET", "/readyz").read() == b"ok"
            except (ApiError, OSError):
                return False

        until("kube-apiserver is ready", ready, WAIT_S, 0.5)

    def start_controllers(self):
        config = {"apiVersion": "v1", "kind": "Config", "current-context": "test",
                  "clusters": [{"name": "test", "cluster": {"server": self.url,
                                                            "certificate-authority": self.certs.path("bundle.pem")}}],
                  "users": [{"name": "test", "user": {"token": TOKEN}}],
                  "contexts": [{"name": "test", "context": {"cluster": "test", "user": "test"}}]}
        self._spawn("kube-controller-manager", f"--kubeconfig={self._write('kubeconfig', json.dumps(config))}",
                    "--secure-port=0", "--controllers=deployment,replicaset,serviceaccount,garbagecollector,namespace")

    def open(self, method, path, body=None):
        request = urllib.request.Request(self.url + path, body and json.dumps(body).encode(), method=method,
                                         headers={"Authorization": f"Bearer {TOKEN}", "Content-Type": "application/json"})

        def send():
            try:
                return self.opener.open(request, timeout=WAIT_S)
            except urllib.error.HTTPError as error:
                if error.code == 429:  # A watch cache is being filled. Kubernetes' own clients retry too.
                    return None
                raise ApiError(error.code, f"{method} {path}: {error.read().decode()}") from None

        return until(f"{method} {path} is admitted", send, WAIT_S, 0.2)

    def call(self, method, path, body=None):
        with self.open(method, path, body) as response:
            return json.load(response)

    def find(self, path):
        """The object, or None."""
        try:
            return self.call("GET", path)
        except ApiError as error:
            if error.status != 404:
                raise
            return None

    def series_sum(self, name, label=""):
        """Of the series that have this label, in any position."""
        require_awaited("a metric")
        text = self.open("GET", "/metrics").read().decode()
        return sum(float(value) for labels, value in re.findall(rf"^{name}(\{{.*\}})? (\S+)$", text, re.M) if label in labels)
