"""`conclave adopt` on a host that goes or has gone back to etcd without the writes."""

import http.server
import json
import subprocess
import threading
from pathlib import Path
from typing import cast

from tests.cluster.shared.adoption import adopt
from tests.lib import Cluster, Target, expect, options, throughout, until
from tests.lib.ports import free_port


@options(cases=["unreachable", "stopped"], namespaces=True, not_on_etcd="it tests the move from etcd")
def test_a_host_that_may_have_missed_the_rollback_stops_it(state: str) -> None:
    """This namespace has only its loopback interface."""
    url = "http://192.0.2.1:2380" if state == "unreachable" else "http://127.0.0.1:1"
    with Cluster(1, target=Target("etcd")).start() as cluster:
        member = cluster.members[0]
        subprocess.run(["etcdctl", f"--endpoints={member.client_url}", "member", "add", "n2", "--learner",
                        f"--peer-urls={url}"], check=True, capture_output=True)
        expect("a first adoption", "could make the cluster" in adopt(member, "--dry-run").stderr, False)
        marker = Path(member.dir, "root/etc/conclave/adoption-undone")
        marker.parent.mkdir(parents=True, exist_ok=True)
        marker.touch()
        again = adopt(member, "--dry-run")
        expect(again.stderr, again.returncode == 1 and f"{url}, {state}" in again.stderr)


class PeerPort(http.server.BaseHTTPRequestHandler):
    """Responds as an etcd of the cluster whose ID is the server's name."""

    def do_GET(self) -> None:
        self.send_response(200)
        self.send_header("X-Etcd-Cluster-Id", cast(http.server.HTTPServer, self.server).server_name)
        self.send_header("Content-Length", "2")
        self.end_headers()
        self.wfile.write(b"[]")


@options(cases=["kept", "discarded"], not_on_etcd="it tests the move from etcd")
def test_waiting_host_starts_etcd_only_if_the_others_discard_the_writes(way: str) -> None:
    """The others are stopped at first, as they are for a moment on both ways."""
    with Cluster(1).start() as cluster:
        member, ports = cluster.members[0], [free_port(), free_port()]
        cluster_id = member.client().put("key", "value").header.cluster_id
        member.stop()
        root = Path(member.dir, "root")
        for file in ("etcd/member/snap/db", "etcd/member/wal/0000000000000000-0000000000000000.wal", "etc/conclave/calls"):
            (root / file).parent.mkdir(parents=True, exist_ok=True)
            (root / file).write_text("-\n")
        (root / "systemctl").write_text(f'#!/bin/sh\necho "$*" >>{root}/etc/conclave/calls\n')
        (root / "systemctl").chmod(0o755)
        record = dict.fromkeys(("wal_dir", "config", "drop_in", "election_ms", "peer_cert", "peer_key"), "") | {
            "step": "await-conclave", "unit": "etcd.service", "was_running": True, "is_converted": False, "copies": {},
            "old_data_dir": f"{root}/etcd", "old_wal_dir": f"{root}/etcd/member/wal", "data_dir": str(member.data_dir),
            "peer_url": member.peer_url, "members": {member.peer_url: "n1"} | {f"http://127.0.0.1:{p}": f"at{p}" for p in ports}}
        (root / "etc/conclave/adoption.json").write_text(json.dumps(record))
        command, calls = [Target.from_environment().program, "adopt"], root / "etc/conclave/calls"
        environment = {"PATH": str(root), "CONCLAVE_ROOT": str(root)}
        with subprocess.Popen([*command, "--resume"], env=environment, stderr=subprocess.PIPE, text=True) as unit:
            until("it has stopped Conclave", lambda: "stop conclave-backup.timer" in calls.read_text())
            throughout("it waits", lambda: unit.poll() is None, 1)
            with http.server.HTTPServer(("127.0.0.1", ports[0]), PeerPort) as other:
                other.server_name = f"{cluster_id ^ (way == 'kept'):x}"
                threading.Thread(target=other.serve_forever, daemon=True).start()
                said = unit.communicate(timeout=60)[1]
                expect(f"the status, the start of etcd and the advice in {said!r}",
                       (unit.returncode, "start --no-block etcd.service" in calls.read_text(), "add --from FILE" in said),
                       (1, False, True) if way == "kept" else (0, True, False))
                other.shutdown()
                if way == "discarded":
                    again = subprocess.check_output([*command, "--undo", "-w", "json"], env=environment)
                    expect("a repetition", json.loads(again), {"state": "undone", "changed": False})


@options(not_on_etcd="it tests the move from etcd")
def test_host_that_was_never_adopted_is_not_undone() -> None:
    with Cluster(1).start() as cluster:
        done = adopt(cluster.members[0], "--undo", "-w", "json")
        expect(done.stderr, (done.returncode, json.loads(done.stdout)), (0, {"state": "not-adopted", "changed": False}))
