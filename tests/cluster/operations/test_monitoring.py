"""The files of docs/monitoring, checked by a real Prometheus."""

import json
import os
import re
import shutil
import subprocess
import urllib.parse
import urllib.request
from pathlib import Path

from tests.cluster.shared.backups import must
from tests.cluster.shared.damage import raise_alarm
from tests.lib import TOP, expect, options, until
from tests.lib.certificates import Certs
from tests.lib.harness import Cluster
from tests.lib.ports import free_port

DOCS = TOP / "docs/monitoring"

# Series, with their values per minute on a healthy and on an ill member, in promtool's notation.
SERIES = [
    ("up", "", "1+0", "0+0"),
    ("etcd_server_has_leader", "", "1+0", "0+0"),
    ("conclave_member_state", 'state="hung"', "0+0", "1+0"),
    ("conclave_raftd_process_start_time_seconds", "", "9+0", "0+60"),
    ("conclave_alarms", 'type="NOSPACE"', "0+0", "1+0"),
    ("conclave_limit_hits_total", 'limit="audit-log"', "9+0", "0+1"),
    ("etcd_server_leader_changes_seen_total", "", "9+0", "0+1"),
    ("etcd_server_proposals_failed_total", "", "9+0", "0+100"),
    ("etcd_disk_wal_fsync_duration_seconds_bucket", 'le="0.008"', "0+9", "0+0"),
    ("etcd_disk_wal_fsync_duration_seconds_bucket", 'le="0.256"', "0+9", "0+9"),
    ("etcd_disk_wal_fsync_duration_seconds_bucket", 'le="+Inf"', "0+9", "0+9"),
    ("etcd_network_peer_round_trip_time_seconds_bucket", 'To="b",le="0.05"', "0+9", "0+9"),
    ("etcd_network_peer_round_trip_time_seconds_bucket", 'To="b",le="+Inf"', "0+9", "0+9"),
    ("conclave_raftd_heartbeat_interval_seconds", "", "0.1+0", "0.01+0"),
    ("etcd_mvcc_db_total_size_in_use_in_bytes", "", "70+0", "90+0"),
    ("etcd_server_quota_backend_bytes", "", "100+0", "100+0"),
    ("conclave_raftd_disk_free_bytes", 'dir="data"', "2000000000+0", "1000+0"),
    ("conclave_stored_kept_keyspaces", "", "0+0", "1+0"),
    ("conclave_raftd_keyspace_unconfirmed", "", "1+0x30 0+0", "1+0"),
    ("process_open_fds", "", "70+0", "90+0"),
    ("process_max_fds", "", "100+0", "100+0"),
    ("conclave_raftd_certificate_expiry_seconds", "", "9000000+0", "90000+0"),
    ("conclave_gateway_time_seconds", "", "0+60", "5+60"),
    ("conclave_version", 'version="1"', "1 _", "1+0"),
    ("conclave_version", 'version="2"', "1+0", "1+0"),
    ("conclave_raftd_spares", "", "0+0", "1 0+0"),
    ("conclave_cluster_info", 'cluster_id="1",incarnation="0"', "1 _", "1+0"),
    ("conclave_cluster_info", 'cluster_id="1",incarnation="7"', "1+0", "1+0"),
    ("conclave_backup_last_timestamp_seconds", "", "0+0", "-200000+0"),
    ("conclave_offsite_backup_timestamp_seconds", "", "0+0", "0+0"),
    ("conclave_offsite_backup_interval_seconds", "", "86400+0", "86400+0"),
    ("conclave_offsite_archive_timestamp_seconds", "", "0+60", "0+0"),
    ("conclave_offsite_failing_seconds", "", "0+0", "0+60"),
    ("conclave_offsite_gap_timestamp_seconds", "", "0+0", "60+0"),
    ("conclave_offsite_expected", "", "1+0", "1+0"),
    ("conclave_offsite_expected", 'member="b"', "1 _", "1+0"),
    ("conclave_offsite_location_checksum", "", "7+0", "7+0"),
    ("conclave_offsite_location_checksum", 'member="c"', "7+0", "8+0"),
    ("conclave_offsite_broken", "", "0+0", "1+0"),
    ("conclave_offsite_restorable_last_revision", "", "9+0", "9+0"),
    ("conclave_offsite_rehearsal_timestamp_seconds", "", "0+60", "0+60"),
    ("conclave_offsite_rival_timeline", "", "0+0", "2+0"),
    ("conclave_gateway_certificate_expiry_seconds", "", "60+60", "60+60"),
    ("conclave_certificate_managed", "", "1+0", "0+0"),
]


@options(needs=["install", "packages:prometheus"])
def test_monitoring_rules(target):
    names = re.findall(r"alert: (\w+)", (DOCS / "alerts.yml").read_text())
    expect("the documented alerts", re.findall(r"\| `(Conclave\w+)`", (DOCS / "README.md").read_text()), names)
    series = [{"series": f'{name}{{job="conclave-{job}",instance="a",{labels}}}', "values": values + "x70"}
              for name, labels, well, ill in SERIES for job, values in (("well", well), ("ill", ill))]
    firing = {"expr": 'count by (alertname, job) (ALERTS{alertstate="firing"})', "eval_time": "65m",
              "exp_samples": [{"labels": f'{{alertname="{n}",job="conclave-ill"}}', "value": 1} for n in names]}
    misdated = [{"series": f'conclave_{name}_seconds{{job="conclave"}}', "values": f"{value}+0x70"} for name, value in (
        ("backup_last_timestamp", 30000000), ("offsite_backup_timestamp", 30000000), ("offsite_backup_interval", 86400))]
    stale = {"expr": 'count(ALERTS{alertstate="firing",alertname=~".*Stale"})', "eval_time": "65m",
             "exp_samples": [{"labels": "{}", "value": 2}]}
    with Cluster(target, 0) as scratch:
        path = Path(scratch.dir, "test.yml")
        path.write_text(json.dumps({"rule_files": [str(DOCS / "alerts.yml")], "tests": [
            {"interval": "1m", "input_series": series, "promql_expr_test": [firing]},
            {"interval": "1m", "input_series": misdated, "promql_expr_test": [stale]}]}))
        must(0, "SUCCESS", "promtool", "test", "rules", path)
    return f"{len(names)} rules fire for the ill cluster only"


@options(needs=["install", "packages:prometheus"])
def test_each_alarm_has_its_own_advice(target):
    advice = {"NOSPACE": "Raise quota-backend-bytes, or delete keys that you do not need; `conclavectl top` shows the largest "
                         'prefixes. See "Space quota exceeded" in emergencies.md.',
              "CORRUPT": "Start any missing members, and replace none yet, because one of them may have the right data. "
                         'See "Data differs" in emergencies.md.'}
    tests = [{"interval": "1m",
              "input_series": [{"series": f'conclave_alarms{{job="conclave",instance="a",type="{kind}"}}',
                                "values": f"{int(kind == raised)}+0x3"} for kind in advice],
              "alert_rule_test": [{"alertname": "ConclaveAlarm", "eval_time": "2m", "exp_alerts": [{
                  "exp_labels": {"job": "conclave", "instance": "a", "type": raised, "severity": "critical"},
                  "exp_annotations": {"summary": f"a has the alarm {raised} and refuses writes", "description": text}}]}]}
             for raised, text in advice.items()]
    with Cluster(target, 0) as scratch:
        path = Path(scratch.dir, "test.yml")
        path.write_text(json.dumps({"rule_files": [str(DOCS / "alerts.yml")], "tests": tests}))
        must(0, "SUCCESS", "promtool", "test", "rules", path)


@options(needs=["install", "packages:prometheus"])
def test_alert_for_each_unhealthy_state(target):
    """A unit test compares the manual's table with the one in the code."""
    rows = re.findall(r"^\| `([\w-]+)` \|(?:[^|]*\|){4} (yes|no) \|", (TOP / "docs/reference/status-api.md").read_text(), re.M)
    rules = Path(target.program).parent.parent / "share/conclave/alerts.yml"
    with Cluster(target, 1).start() as cluster, urllib.request.urlopen(f"{cluster.members[0].client_url}/metrics") as page:
        states = re.findall(r'^conclave_member_state{state="(.*)"}', page.read().decode(), re.M)
        expect("the states in the manual", sorted(name for name, _ in rows), sorted(states))
        series = [{"series": f'conclave_member_state{{job="conclave",instance="{now}",state="{state}"}}',
                   "values": f"{int(state == now)}+0x10"} for now in states for state in states]
        firing = {"expr": 'count by (instance) (ALERTS{alertstate="firing"})', "eval_time": "5m",
                  "exp_samples": [{"labels": f'{{instance="{name}"}}', "value": 1} for name, healthy in rows if healthy == "no"]}
        path = Path(cluster.dir, "test.yml")
        path.write_text(json.dumps({"rule_files": [str(rules)], "tests": [
            {"interval": "1m", "input_series": series, "promql_expr_test": [firing]}]}))
        must(0, "SUCCESS", "promtool", "test", "rules", path)
    return f"{len(firing['exp_samples'])} of {len(states)} states raise an alert"


def history(fault: str, spans: list[tuple[int, int]]) -> list[dict[str, str]]:
    """20 minutes of a member, scraped every 5 s. A daemon is out for each span of seconds, and then restarts."""
    daemons = ("raftd", "stored", "gatewayd") if fault == "member" else (fault,)
    values: dict[str, list[str]] = {}
    for now in range(0, 1200, 5):
        out = daemons if any(begin <= now < end for begin, end in spans) else ()
        started = max([end for _, end in spans if end <= now], default=-1000)
        page = {'conclave_member_state{state="hung",': int(bool(out)), "etcd_server_has_leader{": int("raftd" not in out)}
        for daemon in ("raftd", "stored", "gatewayd"):
            jitter = now % 3 / 1000
            start = f"{10000 + (started if daemon in daemons else -1000) + jitter}"
            page[f"conclave_{daemon}_process_start_time_seconds{{"] = "stale" if daemon in out else start
        if fault == "two gatewayds":
            page["conclave_gatewayd_process_start_time_seconds{"] = 9000 + now // 60 % 2 * 500
        values.setdefault("up{", []).append(str(int("gatewayd" not in out)))
        for name, value in page.items():
            values.setdefault(name, []).append("stale" if "gatewayd" in out else str(value))
    return [{"series": name + 'job="conclave",instance="a"}', "values": " ".join(row)} for name, row in values.items()]


@options(needs=["install", "packages:prometheus"])
def test_alerts_for_faults_that_come_back(target) -> None:
    def loop(works_s: int, out_s: int) -> list[tuple[int, int]]:
        return [(begin, begin + out_s) for begin in range(301, 1200, works_s + out_s)]

    cases = [  # The member is the only one of its job, so the quorum goes with it.
        ("gatewayd", loop(3, 11), ["MemberDown", "NoQuorum", "DaemonRestarts"]),
        ("stored", loop(4, 30), ["MemberUnhealthy", "DaemonRestarts"]),
        ("raftd", loop(4, 30), ["MemberUnhealthy", "NoLeader", "DaemonRestarts"]),
        ("raftd", loop(12, 0), ["DaemonRestarts"]),
        ("member", [(600, 650)], []),
        ("member", [(500, 540), (600, 640)], []),
        ("stored", [(600, 770)], []),
        ("stored", [(0, 170)], []),
        ("two gatewayds", [], []),
    ]
    tests = []
    for fault, spans, names in cases:
        firing = 'ALERTS{alertstate="firing"}'
        query = f"count_over_time({firing}[3m]) >= 12" if names else f"count_over_time({firing}[20m])"
        tests.append({"interval": "5s", "input_series": history(fault, spans), "promql_expr_test": [
            {"expr": f"count by (alertname) ({query})", "eval_time": "19m30s",
             "exp_samples": [{"labels": f'{{alertname="Conclave{name}"}}', "value": 1} for name in names]}]})
    with Cluster(target, 0) as scratch:
        path = Path(scratch.dir, "test.yml")
        rules = Path(scratch.dir, "rules.yml")  # The later ones have no data here, and only take time.
        rules.write_text((DOCS / "alerts.yml").read_text().split("  - alert: ConclaveAlarm")[0])
        path.write_text(json.dumps({"rule_files": [str(rules)], "evaluation_interval": "15s", "tests": tests}))
        must(0, "SUCCESS", "promtool", "test", "rules", path)


@options(needs=["install", "packages:prometheus"])
def test_alerts_for_offsite_backups(target) -> None:
    rehearsed = {"timeline": 2, "restorable_first_revision": 5, "restorable_last_revision": 12345678, "rehearsal_timestamp_seconds": -2000,
                 "restorable_first_timestamp_seconds": 60, "restorable_last_timestamp_seconds": 120}
    cut_off = {"broken": 1, "restorable_last_timestamp_seconds": 0, "rehearsal_timestamp_seconds": -3000}
    cases = [([{"expected": 1}], []), ([{"expected": 0}], []), ([{"expected": 1}], ["Stopped"]),
             ([{"expected": 0}, {"expected": 0, "backup_timestamp_seconds": 1}], ["Stopped"]),
             ([{"restorable_last_revision": 0}], ["NotRestorable"]), ([{"broken": 0, "rehearsal_timestamp_seconds": 9}, cut_off], []),
             ([{"broken": 0, "rehearsal_timestamp_seconds": 9999}, {"broken": 1, "rehearsal_timestamp_seconds": 9}], ["NotRestorable"]),
             ([rehearsed, cut_off], ["NotRestorable"])]
    tests = [{"interval": "1m",
              "input_series": [{"series": f'conclave_offsite_{name}{{job="conclave",instance="{i}"}}', "values": f"{value}+0x12"}
                               for i, page in enumerate(pages) for name, value in page.items()],
              "promql_expr_test": [{"expr": 'count by (alertname) (ALERTS{alertstate="firing"})', "eval_time": "11m",
                                    "exp_samples": [{"labels": f'{{alertname="ConclaveOffsite{name}"}}', "value": 1} for name in names]}]}
             for pages, names in cases]
    tests[0]["input_series"].append({"series": 'etcd_server_is_learner{job="conclave",instance="0"}', "values": "1+0x12"})
    tests[-1]["alert_rule_test"] = [{"alertname": "ConclaveOffsiteNotRestorable", "eval_time": "11m", "exp_alerts": [{
        "exp_labels": {"job": "conclave", "severity": "warning"},
        "exp_annotations": {"summary": "No recent rehearsal could restore the newest state of conclave",
                            "description": "Run `conclave doctor`. The rehearsed range (0: none) is from revision 5 at 1970-01-01 00:01:00 "
                                           "+0000 UTC to revision 12345678 at 1970-01-01 00:02:00 +0000 UTC of timeline 2."}}]}]
    with Cluster(target, 0) as scratch:
        path = Path(scratch.dir, "test.yml")
        path.write_text(json.dumps({"rule_files": [str(DOCS / "alerts.yml")], "tests": tests}))
        must(0, "SUCCESS", "promtool", "test", "rules", path)


def write_configuration(cluster):
    text = re.search(r"```yaml\n(.*?)```", (DOCS / "README.md").read_text(), re.S)[1]
    text = re.sub(r"targets: .*", f"targets: {[m.address for m in cluster.members]}", text)
    Path("prometheus.yml").write_text(text + "global: {scrape_interval: 1s, evaluation_interval: 1s}\n")
    shutil.copy(DOCS / "alerts.yml", ".")


def wait_for_data(address, query):
    url = f"http://{address}/api/v1/query?" + urllib.parse.urlencode({"query": query})

    def look():
        try:
            with urllib.request.urlopen(url, timeout=30) as answer:
                return json.load(answer)["data"]["result"]
        except OSError:  # Prometheus is still starting
            return None

    until(f"data for {query}", look, 90, 0.1)


@options(needs=["install", "packages:prometheus"])
def test_monitoring_prometheus(target):
    panels = json.loads((DOCS / "dashboard.json").read_text())["panels"]
    queries = [t["expr"].replace("$job", "conclave").replace("$__rate_interval", "1m")
               for panel in panels for t in panel["targets"]]
    selectors = set(re.findall(r"\w+\{job.*?\}", (DOCS / "alerts.yml").read_text().replace("%s", "conclave")))
    address = f"127.0.0.1:{free_port()}"
    with Certs() as certs, Cluster(target, 3, [*certs.flags, "--backup-record", certs.path("record"),
                                               "--offsite-status", certs.path("offsite")], tls=certs) as cluster:
        os.chdir(certs.dir)
        Path("offsite").write_text(json.dumps({"archive": True, "location": "/mnt", "timeline": "0001-1-0"} | {
            f"{name}_ms": 1000 for name in ("backup", "rehearsed", "restorable_last", "trial")}))
        write_configuration(cluster)
        with subprocess.Popen(["prometheus", "--config.file=prometheus.yml", "--storage.tsdb.path=tsdb",
                               f"--web.listen-address={address}", "--log.level=error"]) as server:
            try:
                cluster.start()
                must(0, "saved", target.program + "ctl", "--endpoints", cluster.members[0].client_url, "--cacert=ca.pem",
                     "--cert=client.pem", "--key=client.key", "--command-timeout=30s", "snapshot", "backup", "saved",
                     "--min-free-mib=1", "--record=record")
                raise_alarm(cluster.members[0])
                for query in [*queries, *selectors, 'ALERTS{alertname="ConclaveAlarm",alertstate="firing"}',
                              'ALERTS{alertname="ConclaveCertificateEnds"}']:
                    wait_for_data(address, query)
            finally:
                server.kill()
    return f"{len(queries)} queries and {len(selectors)} metrics have data, and the alarm fires"
