"""`conclave adopt` on a host that has gone back to etcd without the writes."""

import subprocess
from pathlib import Path

from tests.cluster.shared.adoption import adopt
from tests.lib import Cluster, Target, expect, options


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
