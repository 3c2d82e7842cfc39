"""`conclave status` and `doctor` name the host that a move from or to etcd still needs."""

import json
import subprocess
from pathlib import Path
from typing import Any

from tests.cluster.shared.host_status import Host, site
from tests.lib import Target, expect, expect_in, options, start_together, until

FREEZE_READY = 0x46520001  # stored/kv/apply/kv_freeze.h


def report(host: Host, *words: str) -> Any:
    return json.loads(subprocess.run(host.command(*words, "--timeout=2s", "-w", "json"), capture_output=True, timeout=120,
                                     check=False).stdout)


def await_problem(host: Host, text: str) -> None:
    problems: list[str] = []

    def look() -> bool:
        problems[:] = report(host, "status")["problems"]
        return any(text in problem for problem in problems)
    until(lambda: f"{text!r} in {problems}", look)


def await_checks(host: Host, name: str, text: str) -> Any:
    def look() -> Any:
        checks = report(host, "doctor", "--sample=0")["checks"]
        return text in json.dumps(checks.get(name)) and checks
    return until(f"the check {name} says {text!r}", look)


@options(not_on_etcd="it tests the move from etcd")
def test_member_that_still_runs_etcd(target: Target) -> None:
    """Both programs derive the same cluster ID from one list. Without a quorum, etcd's client port stays silent."""
    with site(target, 3) as cluster:
        n1, n2, n3 = hosts = list(cluster.members)
        for host in hosts:
            host.configure_as_etcd(",".join(f"{h.name}={h.peer_url}" for h in hosts))
        start_together(hosts)
        n3.stop()
        n3.args = lambda: ["etcd", f"--data-dir={n3.dir}/etcd", "--name=n3", "--peer-auto-tls",
                           "--initial-cluster=" + ",".join(f"{h.name}={h.peer_url}" for h in hosts),
                           f"--listen-peer-urls={n3.peer_url}", f"--initial-advertise-peer-urls={n3.peer_url}",
                           f"--listen-client-urls={n3.client_url}", f"--advertise-client-urls={n3.client_url}"]
        for host in (n1, n2):  # They would tell etcd that its member has bootstrapped already.
            host.stop()
        n3.launch()
        n3.wait_log("starting member", n3.start_mark())
        start_together([n1, n2])
        await_problem(n1, "n3: down: it still runs etcd. Run `conclave adopt` there")
        checks = await_checks(n1, "members", "n3: down: it still runs etcd")
        for name in ("members", "redundancy"):
            expect_in("Run `conclave adopt`", checks[name]["advice"])


@options(not_on_etcd="it tests the move to etcd")
def test_host_that_the_way_back_waits_for(target: Target) -> None:
    with site(target, 3).start() as cluster:
        n1, n2, _ = cluster.members
        texts = ("unit", "old_data_dir", "old_wal_dir", "data_dir", "wal_dir", "config", "drop_in", "election_ms", "peer_url",
                 "peer_cert", "peer_key")
        Path(n1.dir, "etc/conclave/adoption.json").write_text(json.dumps(
            {"step": "done", "keeping": {}, "was_running": True, "is_converted": False, "copies": {}, "members": {},
             **dict.fromkeys(texts, "")}))
        expect("whether it waits before it is ready", "This host is ready" in json.dumps(report(n1, "status")), False)
        for host in (n1, n2):
            subprocess.run(["curl", "-fsS", "--unix-socket", host.socket, "http://localhost/v3/maintenance/alarm",
                            "-d", json.dumps({"action": 1, "alarm": FREEZE_READY})], check=True, timeout=60)
        awaited = "waits for n3: run `conclave adopt --undo` there"
        await_problem(n1, awaited)
        await_checks(n1, "unfinished", awaited)
