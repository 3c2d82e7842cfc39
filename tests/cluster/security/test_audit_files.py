"""The audit log's file: blocked, full, rotated, shared, and unusable."""

import glob
import json
import os
import resource
import signal
import subprocess
from concurrent.futures import ThreadPoolExecutor

from tests.cluster.shared.audit_lines import FLAGS, WAIT_S, parse, path_of, read, request, wait_line
from tests.cluster.shared.console_client import start_proxy
from tests.cluster.shared.logins import wait_serving
from tests.lib import Failure, expect, options, until
from tests.lib.harness import Cluster
from tests.lib.wire.calls import KV, PUT, Caller, op, txn
from tests.lib.wire.protobuf import msg

NO_AUDIT_LOG = "etcd has no audit log"
DROPPED = "conclave_audit_dropped_lines_total"


def put(m, key):
    with Caller(m) as c:
        c.must(KV + "Put", msg((1, key)))


def write_long_lines(c, count):
    """Each has more than 32 kB."""
    for _ in range(count):
        c.must(KV + "Txn", txn(success=[op(PUT, msg((1, b"%d" % i + b"\xff" * 1000))) for i in range(8)]))


@options(not_on_etcd=NO_AUDIT_LOG)
def test_audit_blocked_log(target):
    with Cluster(target, 1, [*FLAGS, "--audit-log-best-effort"]) as cluster:
        m = cluster.members[0]
        os.mkfifo(path_of(m))
        cluster.start()
        sent, dropped, data = 0, 0, bytearray()
        with Caller(m) as c:
            while dropped == 0:
                if sent > 1000:
                    raise Failure("the queue is not bounded")
                write_long_lines(c, 20)
                sent += 20
                m.wait_metric("conclave_audit_lines_total", sent)
                dropped = int(m.metric_mark(DROPPED))  # It is final, because all lines are counted.
        with open(path_of(m), "rb", buffering=0) as pipe:
            while b'"kind":"dropped"' not in data[-200:]:
                data += pipe.read(1 << 20)
            put(m, "recovered")
            m.terminate()
            data += pipe.readall()
        lines = parse(data)
        expect("the reported gap", sum(line["lines"] for line in lines if line["kind"] == "dropped"), dropped)
        expect("the lines written", sum(line["kind"] == "write" for line in lines), sent - dropped + 1)
        expect("the last line", lines[-1]["keys"][0]["key"], "recovered")
        cluster.stop()
        expect("a warning", "lines are being dropped" in m.log(), True)

        cluster.start()  # A log that nobody reads must not prevent a stop.
        with Caller(m) as c:
            write_long_lines(c, 40)
        cluster.stop()
        expect("the loss is reported", "lines were not written before the stop" in m.log(), True)
    return f"{dropped} of {sent} lines dropped"


def check_full_disk(m):
    """A limit on file size makes a write end in the middle, as a full disk does."""
    pid, size = m.pid("gatewayd"), os.path.getsize(path_of(m))
    before = resource.prlimit(pid, resource.RLIMIT_FSIZE)
    resource.prlimit(pid, resource.RLIMIT_FSIZE, (size + 50, before[1]))
    with ThreadPoolExecutor(1) as pool:
        pool.submit(put, m, "while-full")
        until("the error in the ordinary log", lambda: "audit log ./audit.log cannot be written" in m.log())
        resource.prlimit(pid, resource.RLIMIT_FSIZE, before)
    wait_line(m, key="while-full")  # which also parses every line


def check_reopening(m):
    path = path_of(m)
    os.rename(path, path + ".1")
    m.signal("supervisor", signal.SIGHUP)
    until("a new file", lambda: os.path.exists(path))
    put(m, "after-sighup")
    wait_line(m, key="after-sighup")
    os.remove(path)
    put(m, "after-removal")
    until("a new file", lambda: os.path.exists(path))
    wait_line(m, key="after-removal")
    expect("the mode of a file that a daemon has made", os.stat(path).st_mode & 0o777, 0o600)


def check_rotation(m):
    with Caller(m) as c:
        write_long_lines(c, 40)
    backups = until("a rotated file", lambda: glob.glob(m.dir + "/audit-*.log"))
    until("a new file", lambda: os.path.exists(path_of(m)))
    put(m, "after-rotation")
    wait_line(m, key="after-rotation")
    expect("the long lines", sum(line["method"] == "Txn" for path in (*backups, path_of(m)) for line in read(path)), 40)
    expect("the mode after rotation", os.stat(path_of(m)).st_mode & 0o777, 0o600)


@options(not_on_etcd=NO_AUDIT_LOG)
def test_audit_file_life(target):
    rotation = ["--enable-log-rotation", '--log-rotation-config-json={"maxsize": 1}']
    with Cluster(target, 1, FLAGS + rotation).start() as cluster, Cluster(target, 0) as proxies:
        m = cluster.members[0]
        expect("the mode", os.stat(path_of(m)).st_mode & 0o777, 0o600)
        put(m, "first")
        wait_line(m, server="n1", key="first")
        m.kill_and_recover("gatewayd")
        put(m, "after-restart")
        wait_line(m, key="after-restart")
        expect("the keys", [line["keys"][0]["key"] for line in read(path_of(m))], ["first", "after-restart"])
        check_full_disk(m)

        proxy = start_proxy(proxies, m, "--audit-log", path_of(m), mode="readonly")
        wait_serving(proxy)
        request(proxy, "PUT", "/v2/keys/shared")
        wait_line(m, server=proxy.name, key="/shared")
        check_reopening(m)
        check_rotation(m)
        request(proxy, "PUT", "/v2/keys/shared-again")
        wait_line(m, server=proxy.name, key="/shared-again")
        proxies.stop()
        cluster.stop()
    return "restarted, full, shared, renamed, removed and rotated"


@options(not_on_etcd=NO_AUDIT_LOG)
def test_audit_bad_settings(target):
    with Cluster(target, 1) as cluster:
        m = cluster.members[0]
        for flag, cause in [(f"--audit-log={m.dir}/none/audit.log", "none/audit.log (--audit-log): No such file or directory"),
                            (f"--audit-log={m.dir}", "Is a directory"), ("--audit-log=on", '"on" is not off, journal, or a path'),
                            ("--trusted-proxies=10.0.0.1,proxy.example", '"proxy.example" is not an IP address'),
                            ("--trusted-proxies=10.0.0.0/33", '"10.0.0.0/33" is not'), ("--trusted-proxies=CN=", '"CN=" is not')]:
            for flags in [flag], [flag, "--check-config"]:
                done = subprocess.run([*m.args(), *flags], cwd=m.dir, capture_output=True, text=True, timeout=WAIT_S, check=False)
                if done.returncode != 1 or cause not in done.stderr:
                    raise Failure(f"{flags}: status {done.returncode}: {done.stderr}")
        for directory in m.dir, "/var/log/conclave", "/var/log/conclave-n1":
            subprocess.run([*m.args(), f"--audit-log={directory}/audit.log", "--check-config"], cwd=m.dir,
                           capture_output=True, timeout=WAIT_S, check=True)
        expect("a file after --check-config", os.path.exists(path_of(m)), False)
        expect("a data directory", os.path.exists(m.data_dir), False)
    return "refused with the cause"


@options(not_on_etcd=NO_AUDIT_LOG)
def test_audit_local_proxy_setting(target):
    """As a service, the local proxy cannot open the file that the shared configuration names."""
    with Cluster(target, 0) as cluster, open(cluster.dir + "/stderr", "w", encoding="utf-8") as stderr:
        path, stream = cluster.dir + "/audit.log", os.fstat(stderr.fileno())
        service = {"JOURNAL_STREAM": f"{stream.st_dev}:{stream.st_ino}"}
        for value, flags, environment, want in [(path, ["--local-proxy"], service, "journal"), (path, [], service, path),
                                                (path, ["--local-proxy"], {}, path), ("off", ["--local-proxy"], service, "off")]:
            with open(cluster.dir + "/conclave.yml", "w", encoding="utf-8") as f:
                f.write(f"name: n1\ncluster: {{members: {{n1: 127.0.0.2}}}}\naudit-log: {value}\n")
            printed = subprocess.run([target.program, "--config-file", f.name, "--print-config", *flags], env=environment,
                                     stdout=subprocess.PIPE, stderr=stderr, timeout=WAIT_S, check=True).stdout
            expect((value, flags, environment), json.loads(printed)["settings"]["audit-log"], want)
    return "the journal under systemd, else the file"
