"""A release of the chart, rendered by the real helm against a stand-in for the API server.

The stand-in only serves the objects that earlier steps have rendered, which is all that the chart's lookups need.
tests/kubernetes has the tests in which pods run.
"""

import base64
import http.server
import json
import os
import subprocess
import tempfile
import threading
import urllib.parse
from pathlib import Path

from tests.lib import TOP, expect
from tests.lib.places import HELM

CHART = TOP / "chart"
NEEDS = ["helm", "packages:chart"]
NAME, NAMESPACE = "store-conclave", "prod"
DOMAIN = f"{NAME}-headless.{NAMESPACE}.svc.cluster.local"
# With these, nothing is generated, which also saves the time for four RSA keys.
OWN_CERTIFICATES = {"tls": {"peer": {"existingSecret": "peer"}, "client": {"existingSecret": "client"}}}
GITOPS = {"auth": {"existingSecret": "root"}, "bootstrap": {"until": "2020-01-01T00:00:00Z"}, **OWN_CERTIFICATES}
KINDS = {
    "v1": {"configmaps": "ConfigMap", "secrets": "Secret", "services": "Service", "serviceaccounts": "ServiceAccount",
           "persistentvolumeclaims": "PersistentVolumeClaim"},
    "apps/v1": {"statefulsets": "StatefulSet", "daemonsets": "DaemonSet"},
    "networking.k8s.io/v1": {"networkpolicies": "NetworkPolicy"},
    "rbac.authorization.k8s.io/v1": {"roles": "Role", "rolebindings": "RoleBinding"},
    "policy/v1": {"poddisruptionbudgets": "PodDisruptionBudget"},
}


def parse(text):
    import yaml  # The runner imports this file before it installs the package.
    return [document for document in yaml.load_all(text, yaml.CSafeLoader) if document]


def helm(*arguments, kubeconfig=os.devnull, values=None):
    """The values are given as a file, whose numbers helm reads as floats. It can reach no server but that of kubeconfig."""
    with tempfile.TemporaryDirectory() as home:
        env = {"HOME": home, "KUBECONFIG": str(kubeconfig), "GOGC": "off"}  # It ends before its garbage matters.
        return subprocess.run([HELM, *arguments, "--namespace", NAMESPACE, "--values", "-"], input=json.dumps(values or {}),
                              env=env, capture_output=True, text=True, check=False)


def annotation(one, name):
    return one["metadata"].get("annotations", {}).get(f"helm.sh/{name}")


class Objects(dict):
    """By (kind, name)."""

    @classmethod
    def of(cls, done):
        expect(f"the status of helm, which says {done.stderr!r}", done.returncode, 0)
        objects = cls()
        for one in parse(done.stdout):
            key = one["kind"], one["metadata"]["name"]
            expect(f"{key} is rendered only once, as Flux demands", key not in objects)
            objects[key] = one
        return objects

    def without_hooks(self):
        return Objects({key: one for key, one in self.items() if not annotation(one, "hook")})

    def file(self, suffix="members"):
        return self["ConfigMap", f"{NAME}-{suffix}"]["data"]["conclave.yml"]

    def settings(self):
        return parse(self.file())[0]

    def listed(self):
        return [member.partition("=")[0] for member in self.settings()["initial-cluster"].split(",")]

    def template(self):
        return self["StatefulSet", NAME]["spec"]["template"]

    def containers(self):
        pod = self.template()["spec"]
        return {container["name"]: container for container in pod["containers"] + pod.get("initContainers", [])}

    def variables(self, name):
        """The value that each container has."""
        return {key: {one["name"]: one.get("value") for one in container["env"]}.get(name) for key, container in self.containers().items()}

    def secrets(self):
        return {name: {key: base64.b64decode(value) for key, value in one["data"].items()}
                for (kind, name), one in self.items() if kind == "Secret"}


def render(*arguments, **values):
    """As Argo CD does it, without lookups."""
    return Objects.of(helm("template", "store", CHART, *arguments, values=GITOPS | values))


def expect_refusal(done, *parts):
    expect(f"helm refuses, with {parts}", done.returncode != 0)
    expect(f"what the error lacks: {done.stderr}", [part for part in parts if part not in done.stderr], [])


class Api(http.server.BaseHTTPRequestHandler):
    def do_GET(self):
        body = self.find(urllib.parse.urlsplit(self.path).path)
        text = json.dumps(body or {"kind": "Status", "apiVersion": "v1", "status": "Failure", "reason": "NotFound", "code": 404})
        self.send_response(200 if body else 404)
        self.send_header("Content-Type", "application/json")
        self.send_header("Content-Length", str(len(text)))
        self.end_headers()
        self.wfile.write(text.encode())

    def find(self, path):
        if path == "/version":
            return {"major": "1", "minor": "34", "gitVersion": "v1.34.0"}
        if path == "/api":
            return {"kind": "APIVersions", "versions": ["v1"]}
        if path == "/apis":
            return {"kind": "APIGroupList", "groups": [
                {"name": version.split("/")[0], "versions": [{"groupVersion": version, "version": "v1"}]}
                for version in KINDS if "/" in version]}
        version, _, rest = path.removeprefix("/apis/").removeprefix("/api/").partition(f"/namespaces/{NAMESPACE}/")
        if version not in KINDS:
            return None
        if not rest:
            return {"kind": "APIResourceList", "groupVersion": version, "resources": [
                {"name": plural, "kind": kind, "namespaced": True, "verbs": ["get", "list"]} for plural, kind in KINDS[version].items()]}
        plural, _, name = rest.partition("/")
        kind, objects = KINDS[version][plural], self.server.objects
        if name:
            return objects.get((kind, name))
        return {"apiVersion": version, "kind": f"{kind}List", "items": [one for key, one in objects.items() if key[0] == kind]}

    def log_message(self, *_):
        pass


class Release:
    """`objects` is what the namespace has. Each step gets `values` and its own, so none is reused from an earlier one."""

    def __init__(self, values=None):
        self.values, self.objects, self.is_installed = values or {}, Objects(), False
        self.server = http.server.ThreadingHTTPServer(("127.0.0.1", 0), Api)
        self.server.objects = self.objects
        threading.Thread(target=self.server.serve_forever, daemon=True).start()
        self.kubeconfig = Path(tempfile.mkdtemp()) / "kubeconfig"
        self.kubeconfig.touch(0o600)
        self.kubeconfig.write_text(json.dumps({
            "current-context": "c", "contexts": [{"name": "c", "context": {"cluster": "c"}}],
            "clusters": [{"name": "c", "cluster": {"server": f"http://127.0.0.1:{self.server.server_port}"}}]}))

    def __enter__(self):
        return self

    def __exit__(self, *_):
        self.server.shutdown()
        self.kubeconfig.unlink()
        self.kubeconfig.parent.rmdir()

    def attempt(self, *sets, **values):
        """Installs, or upgrades if it is installed, but changes nothing."""
        return helm("template", "store", CHART, "--dry-run=server", "--disable-openapi-validation", "--take-ownership",
                    f"--is-upgrade={self.is_installed}", *(f"--set={one}" for one in sets),
                    kubeconfig=self.kubeconfig, values=self.values | values)

    def notes(self):
        """Those of an installation, which does not take place."""
        done = helm("install", "store", CHART, "--dry-run=server", "--disable-openapi-validation", "--take-ownership",
                    kubeconfig=self.kubeconfig, values=self.values)
        expect(f"the status of helm, which says {done.stderr!r}", done.returncode, 0)
        return " ".join(done.stdout.partition("NOTES:")[2].split())

    def apply(self, *sets, **values):
        rendered = Objects.of(self.attempt(*sets, **values))
        self.put(rendered)
        return rendered

    def put(self, rendered):
        self.objects.update(rendered)
        self.is_installed = True
        for ordinal in range(rendered["StatefulSet", NAME]["spec"]["replicas"]):
            name = f"data-{NAME}-{ordinal}"
            self.objects["PersistentVolumeClaim", name] = {"apiVersion": "v1", "kind": "PersistentVolumeClaim", "metadata": {"name": name}}

    def uninstall(self):
        self.is_installed = False
        for key, one in list(self.objects.items()):
            if key[0] != "PersistentVolumeClaim" and annotation(one, "resource-policy") != "keep" and not annotation(one, "hook"):
                del self.objects[key]
