"""What scripts written for etcd rely on: its log lines, its program names and etcdutl."""

import json
import os
import pathlib
import subprocess

from tests.cluster.shared.logins import proxy_of
from tests.lib import Failure, expect, options, until
from tests.lib.harness import Cluster

READY = "ready to serve client requests"


def wait_for_line(member, text):
    until(f"{member.name} logs {text}", lambda: text in member.log(member.start_mark()), pause_s=0.002)


def call_as(cluster, name, *words, **environment):
    link = os.path.join(cluster.dir, name)
    if not os.path.lexists(link):
        os.symlink(cluster.target.program + ("" if name == "etcd" else "ctl"), link)
    return subprocess.run([link, *words], env=environment, cwd=cluster.dir, capture_output=True, text=True,
                          timeout=60, check=False)


def output_of(cluster, name, *words, **environment):
    r = call_as(cluster, name, *words, **environment)
    if r.returncode != 0:
        raise Failure(f"{r}")
    return r.stdout


@options(not_on_etcd="the wording depends on etcd's release")
def test_automation_log_lines(target):
    """A restarted member logs the ready line once, when it has applied what it missed."""
    with Cluster(target, 3).start() as cluster:
        late = cluster.pick("follower")
        late.stop()
        other = next(m for m in cluster.members if m is not late)
        with other.client() as client:
            for i in range(40):
                client.put(f"key{i}", "x" * 1_000_000, timeout=30)
        missed = other.status()
        late.launch()
        wait_for_line(late, READY)
        if late.status().header.revision < missed.header.revision:
            raise Failure("the ready line came before the member had caught up")
        for text in ("established TCP streaming connection with remote peer", "elected leader",
                     "published local member to cluster through raft",
                     "serving client traffic insecurely; this is strongly discouraged!"):
            wait_for_line(late, text)
        late.wait_log_exactly(READY, since=late.start_mark())
        with proxy_of(cluster, []) as proxies:
            proxy = proxies.members[0]
            wait_for_line(proxy, "started gRPC proxy")
            for text in "member dir = ", "heartbeat = ", "advertise client URLs = ":
                late.wait_log(text)
                proxy.expect_not_logged(text)
            proxies.stop()
        cluster.stop()
    return "ready after 40 MB of missed writes"


@options(not_on_etcd="it is about Conclave's programs")
def test_automation_program_names(target):
    with Cluster(target, 1).start() as cluster:
        version = cluster.members[0].status().version
        for line, name, word, environment in (
                ("etcd Version", "etcd", "--version", {}),
                ("etcdctl version", "etcdctl", "version", {}),
                ("etcdctl version", "etcdctl", "--version", {"ETCDCTL_API": "2"}),
                ("etcdutl version", "etcdutl", "version", {"ETCDCTL_API": "2"})):
            expect(name, output_of(cluster, name, word, **environment).splitlines()[0], f"{line}: {version}")
        own = output_of(cluster, "conclavectl", "version").split()
        if own[0] != "conclavectl" or own[2] == version:
            raise Failure(f"under its own name: {own}")
        cluster.stop()
    return f"all report {version}"


def files_of(directory):
    return {p: p.stat().st_mtime_ns for p in pathlib.Path(directory).rglob("*")}


@options(not_on_etcd="it is about conclavectl")
def test_automation_etcdutl(target):
    with Cluster(target, 1).start() as cluster, Cluster(target, 1) as restored, Cluster(target, 1) as copied:
        member, new = cluster.members[0], restored.members[0]
        with member.client() as client:
            client.put("colour", "green")
        output_of(cluster, "etcdctl", "--endpoints", member.address, "snapshot", "save", "saved")
        # Variables that are meant for etcdctl have no effect on etcdutl.
        stray = {"ETCDCTL_API": "2", "ETCDCTL_WRITE_OUT": "table", "ETCDCTL_CACERT": "/nonexistent"}
        status = json.loads(output_of(cluster, "etcdutl", "--timeout=1s", "-w", "json", "snapshot", "status", "saved", **stray))
        expect("revision", status["revision"], 2)
        expect("hashkv", json.loads(output_of(cluster, "etcdutl", "hashkv", "saved", "-w=json"))["hashRevision"], 2)
        output_of(cluster, "etcdutl", "snapshot", "restore", "saved", "--data-dir", new.data_dir, "--name", new.name,
                  "--initial-cluster", f"{new.name}={new.peer_url}", "--initial-advertise-peer-urls", new.peer_url, **stray)
        migrate = ["migrate", "--data-dir", member.data_dir, "--target-version", "3.5"]
        for words, cause in ((["defrag"], '"data-dir" not set'), (["get", "colour"], "unknown command"),
                             (["defrag", "--data-dir", member.data_dir], "in use"), (migrate, "in use")):
            r = call_as(cluster, "etcdutl", *words)
            if r.returncode == 0 or cause not in r.stderr:
                raise Failure(f"{r}")
        cluster.stop()
        before = files_of(member.data_dir)
        output_of(cluster, "etcdutl", "defrag", "--data-dir", member.data_dir)
        output_of(cluster, "etcdutl", "backup", "--data-dir", member.data_dir, "--backup-dir", copied.members[0].data_dir)
        for name, words, status in (("etcdutl", migrate, 0), ("conclavectl", migrate, 0),
                                    ("etcdctl", ["migrate", "--no-ttl", "--data-dir", member.data_dir], 1)):
            r = call_as(cluster, name, *words)
            if r.returncode != status or "Nothing was changed" not in r.stderr or "snapshot save" not in r.stderr:
                raise Failure(f"{r}")
        expect("the member's files", files_of(member.data_dir), before)
        copied.flags = ["--force-new-cluster"]
        for one in (restored, copied):
            one.start()
            expect("the key", output_of(one, "etcdctl", "--endpoints", one.members[0].address, "get", "colour"), "colour\ngreen\n")
            one.stop()
    return "every command"
