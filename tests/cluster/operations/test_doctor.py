"""`conclavectl doctor`: each check is seen content, and is then provoked."""

import contextlib
import glob
import http.server
import json
import os
import re
import shutil
import socket
import subprocess
import threading
import time
import urllib.request

from tests.cluster.shared.backups import ctl, must, put
from tests.cluster.shared.damage import raise_alarm
from tests.lib import expect, until
from tests.lib.certificates import EXTENSIONS, Certs
from tests.lib.cluster import Cluster as FullCluster
from tests.lib.harness import Cluster

HASTY = ["--command-timeout=700ms", "--dial-timeout=700ms"]


def doctor(member, *flags, wrapper=()):
    """Returns "status: text" by check. The verdict and the exit status must follow from the checks."""
    p = subprocess.run([*wrapper, *ctl(member), "doctor", "-w", "json", "--sample=0", "--max-sync=1h", *flags],
                       capture_output=True, text=True, timeout=200, check=False)
    expect("the error output", p.stderr, "")
    report = json.loads(p.stdout)
    grades = ["ok", "warning", "failed"]
    checks = [c for c in report["checks"].values() if c["status"] != "skipped"]
    worst = max(grades.index(c["status"]) for c in checks)
    expect("the verdict", (p.returncode, report["verdict"]), (worst, grades[worst]))
    expect("misplaced advice", [c for c in checks if ("advice" in c) == (c["status"] == "ok")], [])
    return {name.replace("-", "_"): f"{c['status']}: {c['text']}" for name, c in report["checks"].items()}


def finds(member, *flags, wrapper=(), **patterns):
    last = {}

    def look():
        last.clear()
        last.update(doctor(member, *flags, wrapper=wrapper))
        return all(re.match(pattern, last.get(name, "absent")) for name, pattern in patterns.items())

    until(lambda: f"{patterns} in {last}", look, 60, 0.1)


class Front(http.server.BaseHTTPRequestHandler):
    """Stands at a member's client URL and alters its metrics, for faults that one machine cannot have."""

    def handle(self):
        if self.request.recv(1, socket.MSG_PEEK) == b"G":
            super().handle()
            return
        with socket.create_connection(("127.0.0.1", self.server.member.client_port)) as member:
            back = threading.Thread(target=self.copy, args=(member, self.request), daemon=True)
            back.start()
            self.copy(self.request, member)
            back.join()

    @staticmethod
    def copy(source, sink):
        with contextlib.suppress(OSError):
            while data := source.recv(65536):
                sink.sendall(data)
            sink.shutdown(socket.SHUT_RDWR)

    def do_GET(self):
        with urllib.request.urlopen(self.server.member.client_url + self.path, timeout=30) as answer:
            text = answer.read().decode()
        for pattern, value in self.server.edits.items():
            text = re.sub(f"(?m)^({pattern}).*", rf"\g<1>{value}", text)
        self.wfile.write(f"HTTP/1.1 200 OK\r\nContent-Length: {len(text)}\r\n\r\n{text}".encode())


def test_doctor_judges_metrics(target):
    with Cluster(target, 2) as cluster, http.server.ThreadingHTTPServer(("127.0.0.1", 0), Front) as front:
        m, front.member = cluster.members
        front.edits = {}
        front.member.own_way = [*cluster.way(), f"--advertise-client-urls=http://127.0.0.1:{front.server_port}"]
        threading.Thread(target=front.serve_forever, daemon=True).start()
        cluster.start()
        finds(m, quorum="ok", members="ok: 2 of 2", access="absent", alarms="ok", disk_sync="ok", clock="ok",
              quota="ok", versions="ok: Conclave", certificates="skipped")
        trips = r'etcd_network_peer_round_trip_time_seconds_bucket\S*le="'
        syncs = 'etcd_disk_wal_fsync_duration_seconds_bucket{le="'
        front.edits = {trips + r"\S* ": 100, trips + r"0\S* ": 89, syncs + r"\S* ": 100, syncs + r"\d\S* ": 98,
                       "conclave_gateway_time_seconds ": time.time() + 3600, 'conclave_version{version="': '9"} 1',
                       "process_open_fds ": 9000, "process_max_fds ": 10000, r"etcd_network_active_peers\S* ": 0,
                       "etcd_mvcc_db_total_size_in_use_in_bytes ": 1.9e9, r"conclave_raftd_disk_free_bytes\S* ": 3e8}
        finds(m, "--max-sync=1s", round_trip="warning: n2 to n1: 819.2 to", disk_sync="warning: n2",
              clock="warning: n2 .* ahead", versions="warning.*n2 runs Conclave 9", quota="warning: n2 uses 88%",
              open_files="warning: n2 uses 9000", disk_space="warning: n2 has 286", members="warning: n2 cannot reach")
        front.edits = {trips + r"\S* ": 100, trips + r"\d\S* ": 0}
        finds(m, round_trip="warning: n2 to n1: over 3276.8 ms")
        must(1, "has hung at times", *ctl(m), "doctor", "--sample=0")
        front.edits = {"conclave_gateway_time_seconds ": "1\nconclave_raftd_certificate_expiry_seconds 1",
                       'conclave_raftd_disk_free_bytes{dir="wal"} ': 0, trips + r"\S* ": 100}
        finds(m, clock="warning: n2 .* behind", disk_space="failed.*its log", certificates="failed.*expired",
              round_trip="ok")
        front.edits = {r"conclave_raftd_disk_free_bytes\S* ": 4096, "etcd_server_quota_backend_bytes ": 0, "etcd_server_has_leader ": 0}
        finds(m, disk_space="failed: n2 has 0 MiB free: its disk is full", quota="ok")
        said = must(2, "-> Its disk is full", *ctl(m), "doctor", "--sample=0")
        expect(f"the advice for a full disk: {said}", "firewall" in said, False)
        front.edits = {r"conclave_raftd_peer_ignored\S* ": 1, "etcd_server_has_leader ": 0}
        said = must(1, "its data differs from that of n1", *ctl(m), "doctor", "--sample=0")
        expect(f"the advice for a fork: {said}", ("-> Members ignore" in said, "firewall" in said), (True, False))
        front.edits = {"etcd_disk[a-z_]*": "{", "conclave_[a-z_]*": ""}
        finds(m, clock="ok: n1", disk_sync="ok: n1")
    return "every limit is noticed"


def test_doctor_reports_a_kept_keyspace(target):
    flags = ["--strict-reconfig-check=false", "--snapshot-count=10", "--snapshot-catchup-entries=5"]
    with FullCluster(4, flags, target=target).start() as cluster:
        *present, absent, removed = cluster.members
        finds(absent, kept_data="ok")
        absent.stop()
        cluster.remove_member(removed)
        missed = max(m.status().raftIndex for m in present)

        def is_compacted():
            put(present[0], "filler")
            return all(m.raft_log_start() > missed for m in present)

        until("the others have compacted their logs", is_compacted)
        absent.start()
        finds(present[0], kept_data=f"warning: {absent.name} keeps 1 former keyspace in")
        absent.stop()
        absent.start()
        finds(present[0], kept_data=f"warning: {absent.name} keeps 1 former keyspace in")
        kept, = glob.glob(absent.data_dir + "/member/db.kept-*")
        shutil.rmtree(kept)
        finds(absent, kept_data="ok")
        put(absent, "key")


def test_doctor_through_a_proxy(target):
    with Cluster(target, 3).start() as cluster, Cluster(target, 1) as proxies:
        proxy = proxies.members[0]
        proxy.own_way = ["--proxy", "on", *cluster.way()]
        proxies.start()
        finds(proxy, quorum="ok", members="ok: 3 of 3")
        leader = cluster.wait_leader()
        hung, dead = (m for m in cluster.members if m is not leader)
        paused = hung.pause(["supervisor", "gatewayd"])
        finds(leader, *HASTY, quorum="ok", members=f"warning: {hung.name}")
        hung.resume(paused)
        dead.destroy()
        finds(proxy, quorum="ok", members=f"warning: {dead.name}.*refused")
        finds(dead, "--endpoints", leader.address, quorum="ok")
        hung.destroy()
        finds(proxy, *HASTY, quorum="failed", members="warning: n.*refused", clock=f"ok: {leader.name}")
        expect("the first line", must(2, "-> Check --endpoints", *ctl(dead), "doctor").split("\n")[0], "FAILED: quorum")
    return "hung and lost members are named"


def test_doctor_hot_prefix_and_alarm(target):
    with Cluster(target, 1, [f"--quota-backend-bytes={1 << 60}"]).start() as cluster:
        m = cluster.members[0]
        finds(m, "--sample=50ms", hot_prefixes="ok: no write", disk_space="warning")
        done = threading.Event()

        def write():
            while not done.wait(0.005):
                for key in (b"/app/\xff/a/1", b"/app/\xff/b", b"cold7", b"/app/\xff/c"):
                    put(m, key)

        writer = threading.Thread(target=write, daemon=True)
        writer.start()
        finds(m, "--sample=300ms", "--hot-rate=1", hot_prefixes=r'warning: "/app/\\xff/" gets')
        done.set()
        writer.join()
        raise_alarm(m)
        finds(m, alarms="failed.*NOSPACE")
        advice = json.loads(must(2, "", *ctl(m), "doctor", "-w", "json", "--sample=0"))["checks"]["alarms"]["advice"]
        expect(advice, ("`conclavectl top`" in advice, "CORRUPT" in advice), (True, False))
    return "both are named"


def test_doctor_certificates(target):
    with Certs() as certs, Cluster(target, 1, certs.flags, tls=certs).start() as cluster:
        m = cluster.members[0]
        os.chdir(certs.dir)
        tls = ["--cacert=bundle.pem", "--cert=client.pem", "--key=client.key"]
        finds(m, *tls, members="ok", certificates="warning.*expires in 2.0 days")
        certs.openssl("req", "-x509", "-key", "server.key", "-subj", "/CN=member", "-addext", EXTENSIONS,
                      "-CA", "ca.pem", "-CAkey", "ca.key", "-days", "90", "-out", "new")
        os.rename("new", "server.pem")
        finds(m, *tls, certificates="warning")  # the authority still ends soon
        certs.openssl("x509", "-in", "ca.pem", "-key", "ca.key", "-days", "400", "-out", "renewed.pem")
        certs.bundle("ca", "renewed")
        finds(m, *tls, certificates="ok.*expires in 90.0 days")
        finds(m, *HASTY, quorum="failed", members="warning.*certificate")
    return "a renewal is seen without a restart"


def test_doctor_with_auth(target):
    with Cluster(target, 2, ["--bcrypt-cost=4"]).start() as cluster, Cluster(target, 1) as proxies:
        m, (first, other) = proxies.members[0], cluster.members
        m.own_way = ["--proxy", "on", *cluster.way()]
        proxies.start()
        for words in ("user add root:secret", "user add guest:secret", "auth enable"):
            must(0, "", *ctl(m), *words.split())
        finds(m, "--user=root:secret", "--sample=50ms", members="ok: 2 of 2", access="absent", hot_prefixes="ok")
        finds(m, "--user=guest:secret", "--sample=30s", quorum="ok", alarms="ok", hot_prefixes="skipped.*denied")
        finds(first, "--user=root:wrong", access="warning.*authentication failed", clock="ok")
        finds(m, quorum="ok", members="absent", access="warning.*no member list")
        other.destroy()
        finds(first, *HASTY, quorum="failed", clock="ok")
        finds(m, "--user=root:secret", *HASTY, quorum="failed", members="warning: n2.*refused", clock="ok")
    return "it tells what the user may know"


def test_doctor_local(target):
    with Cluster(target, 1) as cluster:
        m = cluster.members[0]  # never started
        os.chdir(m.dir)
        finds(m, "--local", quorum="absent", local_sync="ok|warning.*in memory", local_space=".*MiB free")
        finds(m, "--local", "--max-sync=0", wrapper=["prlimit", "--nofile=256"], local_sync="warning.*percentile",
              local_files="warning.*256")
        finds(m, "--dir=missing", quorum="failed", local_sync="failed.*No such")
        must(128, "negative", *ctl(m), "doctor", "--sample=-1s")
        expect("files left behind", os.listdir(), [])
    return "no cluster is needed"
