"""A proxy in front of a proxy follows it to another cluster, also where authentication hides Status."""

import shutil

from tests.lib import Cluster, until
from tests.lib.client import ROOT
from tests.parity.commands import ctl, must
from tests.parity.proxies import Proxy


def test_ordered_reads_continue_in_a_restored_cluster():
    with Cluster(2, ["--bcrypt-cost=4"]) as cluster:
        backup = f"{cluster.dir}/backup"
        must(cluster.start().members[0], "snapshot", "save", backup)
        cluster.enable_auth()
        inner = cluster.add_proxy()
        outer = Proxy(cluster, "outer", "grpc-proxy", "start", "--listen-addr={}", "--endpoints", inner.client_url,
                      "--experimental-serializable-ordering")
        outer.start()
        for _ in range(5):
            must(outer, "--user", ":".join(ROOT), "put", "k", "old")
        for member in cluster.members:
            member.stop()
            shutil.rmtree(member.data_dir)
        for member in cluster.members:
            must(member, "snapshot", "restore", backup, "--data-dir", member.data_dir, "--name", member.name,
                 "--initial-cluster", ",".join(f"{m.name}={m.peer_url}" for m in cluster.members),
                 "--initial-advertise-peer-urls", member.peer_url, "--initial-cluster-token=another")
            member.launch()
        until("the inner proxy follows", lambda: ctl(inner, "put", "k", "new").returncode == 0, 60, pause_s=0.2)
        until("the outer proxy follows", lambda: ctl(outer, "--command-timeout=5s", "get", "k").stdout == b"k\nnew\n", 40,
              pause_s=0.2)
        outer.wait_log("following a restore")
