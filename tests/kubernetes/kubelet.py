"""Starts a Kubernetes for one test with the script `node`, and moves the test into its network."""

import contextlib
import ctypes
import json
import os
import re
import shutil
import ssl
import subprocess
import tempfile
import threading
import urllib.request
from functools import partial
from pathlib import Path

from tests.lib import BUILD, TESTS, Failure, Skip, crashes, expect, options, part, until
from tests.lib.checks import require_awaited
from tests.lib.definition import report_skipped_part
from tests.lib.network import CLONE_NEWNET

SCRIPT = TESTS / "kubernetes/node"
IMAGE = BUILD / "image/conclave.tar"
ADDRESS = "10.77.0.1"
CANNOT_ISOLATE = 77
# The kubelet takes up to 90 s to pass a changed Secret or ConfigMap on, and delays the restarts of containers.
WAIT_S = 360
LAST_PART = "no-daemon-has-crashed"

on_kubelet = partial(options, root=True, needs=["kubelet", "image"], timeout_s=3600)


def wait(what, predicate, despite=()):
    return until(what, predicate, WAIT_S, 0.5, despite)


class Node:
    """Only threads that start after it reach the pods. If the test fails, or with CLUSTER_KEEP, the logs of all
    containers that ever ran stay in `dir`."""

    def __init__(self):
        self.dir = Path(tempfile.mkdtemp(prefix="ct-kube-"))
        self.state, self.kept = self.dir / "state", self.dir / "containers"
        self.environment = {**os.environ, "CONCLAVE_NODE": str(self.state)}
        self.has_failed, self.api_client, self.token = False, None, None
        self.stopping, self.keeper = threading.Event(), threading.Thread(target=self._keep_logs, daemon=True)

    def __enter__(self):
        try:
            self._start()
        except BaseException as e:
            self.__exit__(None if isinstance(e, Skip) else type(e))
            raise
        return self

    def __exit__(self, error, *_):
        keeps = error or self.has_failed or os.environ.get("CLUSTER_KEEP")
        if self.keeper.is_alive():
            self.stopping.set()
            self.keeper.join()
            if keeps:
                print(self.kubectl("get", "pods,pvc", "-A", "-o", "wide", status=None))
                (self.dir / "events.log").write_text(self.kubectl("get", "events", "-A", status=None))
        for log in self.state.glob("*.log"):
            shutil.copy(log, self.dir)
        self._script("down")
        if keeps:
            print(f"the logs are in {self.dir}")
        else:
            shutil.rmtree(self.dir)

    def _script(self, *words, text=""):
        return subprocess.run([SCRIPT, *map(str, words)], env=self.environment, input=text, capture_output=True, text=True,
                              errors="replace", timeout=2 * WAIT_S, check=False)

    def _start(self):
        done = self._script("up")
        if done.returncode == CANNOT_ISOLATE:
            raise Skip(f"this machine cannot run a kubelet: {' '.join(done.stderr.split())}")
        expect(f"the node starts: {done.stderr}", done.returncode, 0)
        done = self._script("load", IMAGE)
        expect(f"containerd imports the image: {done.stderr}", done.returncode, 0)
        with open(f"/proc/{(self.state / 'pid').read_text().strip()}/ns/net", "rb") as network:
            expect("the result of setns", ctypes.CDLL(None).setns(network.fileno(), CLONE_NEWNET), 0)
        self.token = (self.state / "tokens").read_text().split(",")[0]
        context = ssl.create_default_context(cafile=self.state / "certs/apiserver.crt")
        self.api_client = urllib.request.build_opener(urllib.request.HTTPSHandler(context=context))
        self.kept.mkdir()
        self.keeper.start()
        self.run("nft", "add table bridge faults; add set bridge faults cut { type ipv4_addr; }; "
                        "add chain bridge faults pods { type filter hook forward priority 0; }; "
                        "add rule bridge faults pods ip saddr @cut drop; add rule bridge faults pods ip daddr @cut drop")

    def _keep_logs(self):
        """The kubelet deletes a log with its container."""
        while not self.stopping.wait(0.3):
            with contextlib.suppress(FileNotFoundError):
                for log in self.state.glob("log/pods/*/*/*.log"):
                    with contextlib.suppress(FileExistsError):
                        os.link(log, self.kept / "_".join(log.parts[-3:]))

    def _logs(self, pattern):
        return {path.name: re.sub(r"(?m)^\S+ std\w+ \w ", "", path.read_text(errors="replace"))
                for path in sorted(self.kept.glob(pattern))}

    def output(self, pod):
        """What the containers of a pod, as pods() returns it, have printed."""
        require_awaited("the output of a pod")
        return "".join(self._logs(f"*_{pod['metadata']['uid']}_*").values())

    def expect_no_crash(self):
        expect("crashes", [f"{name}: {line}" for name, log in self._logs("*").items() for line in crashes.find(log)], [])

    def run(self, *words, status=0, text=""):
        """Returns the standard output. If the status is not 0, the standard error follows it. None allows any status."""
        done = self._script("run", *words, text=text)
        if status not in (None, done.returncode):
            raise Failure(f"status {done.returncode} of {' '.join(map(str, words))[:300]}:\n{done.stdout}{done.stderr}")
        return done.stdout + (done.stderr if done.returncode else "")

    def spawn(self, *words):
        """It ends with the node."""
        subprocess.Popen([SCRIPT, "run", *words], env=self.environment, stdout=subprocess.DEVNULL)

    def kubectl(self, *words, **settings):
        return self.run("kubectl", *words, **settings)

    def items(self, path):
        """A list from the API. It costs much less than kubectl, so use it to poll."""
        request = urllib.request.Request(f"https://{ADDRESS}:6443{path}", headers={"Authorization": f"Bearer {self.token}"})
        with self.api_client.open(request, timeout=WAIT_S) as response:
            return {item["metadata"]["name"]: item for item in json.load(response)["items"]}

    def cut_off(self, address):
        """Packets between this pod and other pods vanish. The kubelet and the test still reach it."""
        self.run("nft", f"add element bridge faults cut {{ {address} }}")

    def heal(self):
        self.run("nft", "flush set bridge faults cut")


def _name_of(step):
    return step.__name__.replace("_", "-")


def scenario(name, steps):
    """Decorates a test that calls take()."""
    return on_kubelet(name=name, parts=[*map(_name_of, steps), LAST_PART])


def take(steps, node, subject):
    """Each step is a function of the subject, and counts as a part of the test. The first that fails ends the test."""
    for step in steps:
        if node.has_failed:
            report_skipped_part(_name_of(step), "an earlier step has not passed")
            continue
        with part(_name_of(step)) as result:
            result.remark = step(subject)
        node.has_failed = not result.passed
    with part(LAST_PART) as result:
        node.expect_no_crash()
    node.has_failed |= not result.passed
