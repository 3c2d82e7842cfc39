"""The metrics that etcd's dashboards and alerts rely on."""

import http.client
import json
import os
import re
import subprocess
import urllib.request

from tests.lib import Failure, until
from tests.lib.checks import require_awaited
from tests.lib.harness import Cluster

# What the alerts and dashboards of etcd's monitoring mixin ask for, and widespread others.
MIXIN = """etcd_server_has_leader etcd_server_is_leader etcd_server_leader_changes_seen_total
    etcd_server_proposals_applied_total etcd_server_proposals_committed_total
    etcd_server_proposals_failed_total etcd_server_proposals_pending
    etcd_server_quota_backend_bytes etcd_mvcc_db_total_size_in_bytes
    etcd_mvcc_db_total_size_in_use_in_bytes etcd_disk_wal_fsync_duration_seconds_bucket
    etcd_disk_backend_commit_duration_seconds_bucket etcd_network_peer_sent_failures_total
    etcd_network_peer_round_trip_time_seconds_bucket etcd_network_peer_sent_bytes_total
    etcd_network_peer_received_bytes_total etcd_network_client_grpc_received_bytes_total
    etcd_network_client_grpc_sent_bytes_total etcd_debugging_mvcc_watcher_total
    grpc_server_started_total grpc_server_handled_total grpc_server_handling_seconds_bucket
    process_resident_memory_bytes process_start_time_seconds etcd_server_slow_apply_total
    etcd_server_slow_read_indexes_total etcd_server_heartbeat_send_failures_total
    etcd_debugging_mvcc_keys_total etcd_server_client_requests_total os_fd_limit os_fd_used""".split()


def scrape(member):
    """name -> [(labels, value)], each line checked for its form and each family for its TYPE."""
    require_awaited("a metric")
    found, families = {}, set()
    with urllib.request.urlopen(member.client_url + "/metrics", timeout=30) as r:
        for line in r.read().decode().splitlines():
            if line.startswith("# TYPE "):
                name = line.split()[2]
                if name in families:
                    raise Failure(f"{name} comes twice")
                families.add(name)
            elif not line.startswith("#"):
                m = re.fullmatch(r'([a-z0-9_]+)(?:{([^}]*)})? ([0-9.e+-]+|\+Inf|NaN)', line)
                if not m:
                    raise Failure(f"not a sample: {line}")
                if not any(m[1] == f or re.fullmatch(f + "_(bucket|sum|count)", m[1])
                           for f in (m[1], re.sub("_(bucket|sum|count)$", "", m[1]))
                           if f in families):
                    raise Failure(f"{m[1]} has no TYPE before it")
                found.setdefault(m[1], []).append((m[2] or "", float(m[3])))
    return found


def test_metrics_of_3(target):
    with Cluster(target, 3, ["--metrics", "extensive"]).start() as cluster:
        leader = cluster.wait_leader()
        with leader.client() as c:
            for i in range(100):
                c.put(f"key{i}", "x" * 100)
        leader.wait_metric("etcd_mvcc_put_total", 100)
        for name in "etcd_server_proposals_applied_total", "etcd_server_client_requests_total*":
            leader.wait_metric(name, lambda n: n >= 100)
        found = until("round trips were measured", lambda: (
            lambda f: f if f.get("etcd_network_peer_round_trip_time_seconds_count", [("", 0)])[0][1]
            else None)(scrape(leader)))
        missing = [name for name in MIXIN if name not in found]
        if missing:
            raise Failure(f"not there: {missing}")
        value = {name: samples[0][1] for name, samples in found.items()}
        for name, least, most in (("etcd_server_has_leader", 1, 1), ("etcd_server_is_leader", 1, 1),
                                  ("etcd_mvcc_put_total", 100, 100),
                                  ("etcd_disk_wal_fsync_duration_seconds_count", 1, 1 << 40),
                                  ("etcd_server_proposals_applied_total", 100, 1000),
                                  ("etcd_server_client_requests_total", 100, 1000),
                                  ("os_fd_used", 5, value["os_fd_limit"]),
                                  ("process_resident_memory_bytes", 1 << 20, 1 << 30),
                                  ("conclave_gatewayd_process_resident_memory_bytes", 1 << 20,
                                   value["process_resident_memory_bytes"] - (1 << 20))):
            if not least <= value[name] <= most:
                raise Failure(f"{name} is {value[name]}")
        peers = {labels for labels, _ in found["etcd_network_peer_sent_bytes_total"]}
        if len(peers) != 2:
            raise Failure(f"sent bytes to {peers}")
        with urllib.request.urlopen(leader.client_url + "/debug/vars", timeout=30) as r:
            told = json.load(r)
        if told["raft.status"]["raftState"] != "StateLeader" or leader.name not in told["cmdline"]:
            raise Failure(f"/debug/vars of the leader: {told}")
        for path, method, status in (("/health", "HEAD", 405), ("/version", "HEAD", 405),
                                     ("/debug/vars", "POST", 405), ("/metrics", "HEAD", 200),
                                     ("/metrics", "POST", 200)):
            asked = http.client.HTTPConnection("127.0.0.1", leader.client_port, timeout=30)
            asked.request(method, path)
            if asked.getresponse().status != status:
                raise Failure(f"{method} {path} is not answered with {status}, as by etcd")
            asked.close()
        for m in cluster.members:
            until(f"{m.name} has seen a leader", lambda m=m: scrape(m)["etcd_server_leader_changes_seen_total"][0][1] >= 1)
        cluster.stop()
        return f"{len(found)} metrics"


def test_metrics_of_maintenance(target):
    with Cluster(target, 1).start() as cluster:
        member = cluster.members[0]
        env = {k: v for k, v in os.environ.items() if not k.startswith("ETCD")}
        for command, good in ((["put", "a", "b"], True), (["compact", "2"], True),
                              (["compact", "2"], False), (["compact", "99"], False),
                              (["defrag"], True),
                              (["snapshot", "save", os.path.join(cluster.dir, "saved")], True)):
            r = subprocess.run(["etcdctl", "--endpoints", member.address] + command, check=False,
                               env={**env, "ETCDCTL_API": "3"}, capture_output=True, timeout=30)
            if (r.returncode == 0) != good:
                raise Failure(f"{command}: {r}")
        for name in ("defrag", "snapshot"):
            count = f"etcd_disk_backend_{name}_duration_seconds_count"
            until(f"{count} is 1", lambda count=count: scrape(member)[count] == [("", 1)])
        member.wait_metric('etcd_server_client_requests_total{client_api_version="3.4",type="stream"}', 1)
        if not target.is_etcd:  # 3.4, which has no such family
            for op, success, count in (("Put", "true", 1), ("Compaction", "true", 2),
                                       ("Compaction", "false", 1)):
                labels = f'op="{op}",success="{success}",version="v3"'
                member.wait_metric(f"etcd_server_apply_duration_seconds_count{{{labels}}}", count)
        cluster.stop()
        return "one defragmentation, one snapshot"
