"""No acknowledged change lacks its line in the audit log, whatever happens to the log or to gatewayd."""

import contextlib
import os
import resource
import select
import subprocess
from collections.abc import Iterator

from tests.cluster.shared.audit_lines import FLAGS, parse, path_of, read, wait_line
from tests.cluster.shared.damage import hanging_syncs
from tests.lib import Cluster, RpcError, error_of, expect, options, until, wire
from tests.lib.harness import Client, Member
from tests.lib.tracing import injecting
from tests.lib.wire.calls import PUT as PUT_OP, op, txn

NO_AUDIT_LOG = "etcd has no audit log"
PUT, RANGE = "/etcdserverpb.KV/Put", "/etcdserverpb.KV/Range"
INTERNAL_ERROR, REFUSED_STREAM = 2, 7
REASON = "the audit log cannot be written, or is too slow"
MIB = 1 << 20
DROPPED = "conclave_audit_dropped_lines_total"
LONG_TXN = txn(success=[op(PUT_OP, wire.msg((1, b"%d" % i + b"\xff" * 1000))) for i in range(8)])  # Its line has over 32 kB.


@contextlib.contextmanager
def full_log(m: Member) -> Iterator[None]:
    pid = m.pid("gatewayd")
    before = resource.prlimit(pid, resource.RLIMIT_FSIZE)
    resource.prlimit(pid, resource.RLIMIT_FSIZE, (os.path.getsize(path_of(m)), before[1]))
    yield
    resource.prlimit(pid, resource.RLIMIT_FSIZE, before)


def keys_in(m: Member) -> list[str]:
    return [key["key"] for line in read(path_of(m)) for key in line.get("keys", [])]


@options(not_on_etcd=NO_AUDIT_LOG)
def test_responses_wait_for_their_lines() -> None:
    """With the disk hung, the writes pass the log's admission together, and each is applied before its line fails."""
    with Cluster(1, FLAGS, disks=True).start() as cluster, cluster.client() as client, contextlib.ExitStack() as stack:
        m = cluster.members[0]
        lease, endpoint = client.grant(600), m.endpoint()
        connection = stack.enter_context(wire.Http2(endpoint))
        with full_log(m):
            m.disk.hang()
            calls = [connection.start(path, message, end=True) for path, message in
                     ((PUT, wire.msg((1, "grpc"))), ("/v3lockpb.Lock/Lock", wire.msg((1, "lock"), (2, lease))))]
            socks = [stack.enter_context(endpoint.send(wire.http_request(*request))) for request in
                     (("POST", "/v3/kv/put", b'{"key":"anNvbg=="}'), ("PUT", "/v2/keys/v2", b"value=1"))]
            until("all are proposed", lambda: m.metric("etcd_server_proposals_pending") == len(calls + socks))
            m.disk.heal()
            until("all are applied", lambda: m.metric("conclave_audit_lines_total") == 1 + len(calls + socks))
            m.wait_log("audit log ./audit.log cannot be written")

            expect("a read on the same connection", connection.call(RANGE, wire.msg((1, "grpc"))).code, 0)
            client.keep_alive(lease)
            expect("acknowledgements", ([call.ended for call in calls], select.select(socks, [], [], 0)[0]), ([False, False], []))
            expect("a further write is sent away", connection.call(PUT, wire.msg((1, "refused"))).reset, REFUSED_STREAM)
            expect("a further v2 write", wire.http_call(endpoint, "PUT", "/v2/keys/refused", b"value=1")[0], 429)
        expect("the responses", [connection.finish(call).code for call in calls] + [wire.http_response(s).status for s in socks],
               [0, 0, 200, 201])
        expect("their lines", sorted(keys_in(m)), ["/v2", "grpc", "json", f"lock/{lease:x}"])
        expect("what was refused", client.range("refused").count, 0)
        expect("a write after the recovery", succeeds(client, "later"))


@options(not_on_etcd=NO_AUDIT_LOG)
def test_a_proxy_avoids_a_failing_log_and_a_wait_ends() -> None:
    with Cluster(2, FLAGS).start() as cluster, wire.Http2(cluster.members[0].endpoint()) as connection:
        failing, other = cluster.members
        proxy = cluster.add_proxy()
        with full_log(failing), proxy.client() as client:
            call = connection.start(PUT, wire.msg((1, "unknown")), end=True)
            failing.wait_log("audit log ./audit.log cannot be written")
            for key in "abcd":
                client.put(key)
            expect("the other member's lines", keys_in(other), list("abcd"))
            expect("the end of the wait", connection.finish(call).reset, INTERNAL_ERROR)
        wait_line(failing, key="unknown", result="ok")


@options(not_on_etcd=NO_AUDIT_LOG)
def test_clients_leave_a_failing_log() -> None:
    def run(program: str, *members: Member) -> subprocess.CompletedProcess[str]:
        return subprocess.run([program, "--endpoints=" + ",".join(m.client_url for m in members), "--dial-timeout=30s",
                               "--command-timeout=30s", "put", "k", "v"], capture_output=True, text=True, check=False)

    with Cluster(2, FLAGS).start() as cluster, wire.Http2(cluster.members[0].endpoint()) as connection, cluster.client() as both:
        failing, other = cluster.members
        programs = "etcdctl", cluster.target.program + "ctl"
        for _ in range(4):
            both.put("k")
        with full_log(failing):
            connection.start(PUT, wire.msg((1, "held")), end=True)
            failing.wait_log("audit log ./audit.log cannot be written")
            for path in "/health", "/readyz":
                status, body = failing.http(path)
                expect(f"{path} says {body!r}", (status, REASON in str(body)), (503, True))
            expect("/livez", failing.http("/livez")[0], 200)
            failing.wait_metric("conclave_audit_refusing", 1)
            for _ in range(4):
                both.put("k")
            for program in programs * 2:
                expect(f"the error of {program} with another member", run(program, failing, other).stderr, "")
            for program in programs:
                error = run(program, failing).stderr
                expect(f"{program} alone names the cause in {error!r}", REASON in error)
            with failing.client() as alone:
                expect("the refusal", error_of(alone.put, "k"), "etcdserver: too many requests: " + REASON)
                expect("a read", alone.range("k").count, 1)
        failing.wait_healthy()
        with failing.client() as alone:
            alone.put("later")
        expect("the lines since the failure", keys_in(failing)[-2:], ["held", "later"])


@options(not_on_etcd=NO_AUDIT_LOG)
def test_a_crash_is_marked() -> None:
    with Cluster(1, FLAGS).start() as cluster:
        m = cluster.members[0]
        crashed = m.pid("gatewayd")
        with m.client() as client:
            client.put("acknowledged")
        m.kill_and_recover("gatewayd")
        restarted = m.pid("gatewayd")
        m.stop()
        with open(path_of(m), "rb") as f:
            expect("the lines", [(line["kind"], line.get("pid")) for line in parse(f.read(), omitted=())],
                   [("start", crashed), ("write", None), ("start", restarted), ("stop", restarted)])


@options(not_on_etcd=NO_AUDIT_LOG)
def test_a_line_is_written_once_after_a_failed_sync() -> None:
    with Cluster(1, FLAGS).start() as cluster, wire.Http2(cluster.members[0].endpoint()) as connection:
        m = cluster.members[0]
        expect("a write before", connection.call(PUT, wire.msg((1, "before"))).code, 0)
        with injecting("fdatasync", "error=EIO", [m.pid("gatewayd")], "-f"):
            call = connection.start(PUT, wire.msg((1, "held")), end=True)
            m.wait_log("cannot be written: Input/output error")
            expect("a further write is sent away", connection.call(PUT, wire.msg((1, "refused"))).reset, REFUSED_STREAM)
            expect("the acknowledgement", call.ended, False)
        expect("the response", connection.finish(call).code, 0)
        expect("the lines", keys_in(m), ["before", "held"])


def flood_anonymously(m: Member, count: int, leaves: bool) -> None:
    """A call that is canceled has an unknown result, and the others are denied."""
    with wire.Http2(m.endpoint()) as connection:
        for _ in range(count):
            call = connection.start("/etcdserverpb.KV/Txn", LONG_TXN, end=True)
            if leaves:
                connection.cancel(call)
            else:
                connection.finish(call)
        connection.ping()


@options(not_on_etcd=NO_AUDIT_LOG)
def test_anonymous_requests_leave_room_in_the_queue() -> None:
    """Their lines would take 10 MiB while the log is stuck."""
    with Cluster(1, FLAGS).start() as cluster:
        m = cluster.members[0]
        cluster.enable_auth()
        with hanging_syncs(m.pid("gatewayd")):
            flood_anonymously(m, 150, leaves=False)
            flood_anonymously(m, 150, leaves=True)
        with cluster.client() as client:
            until("a write", lambda: succeeds(client, "after"))
        expect("what the flood has queued is far below the 8 MiB at which writes are refused", os.path.getsize(path_of(m)) < 4.2 * MIB)


@options(not_on_etcd=NO_AUDIT_LOG, namespaces=True)
def test_anonymous_requests_leave_room_on_the_disk() -> None:
    with Cluster(1, ["--audit-log=./small/audit.log", "--bcrypt-cost=4"]) as cluster:
        m = cluster.members[0]
        small = os.path.join(m.dir, "small")
        os.mkdir(small)
        subprocess.run(["mount", "-t", "tmpfs", "-o", "size=8m", "none", small], check=True)
        try:
            cluster.start().enable_auth()
            with cluster.client() as client:
                for _ in range(30):  # Each write waits until the queue is empty.
                    flood_anonymously(m, 10, leaves=False)
                    client.put("k")
            m.wait_metric(DROPPED, lambda n: n > 0)
            wait_line(os.path.join(small, "audit.log"), kind="dropped")
        finally:
            subprocess.run(["umount", "--lazy", small], check=True)


def succeeds(client: Client, key: str) -> bool:
    with contextlib.suppress(RpcError):
        return bool(client.put(key))
    return False
