"""A member that cannot serve gets no clients, however they reach the cluster, and one that can keeps them."""

import contextlib
import itertools
import json
import signal
import socket
import subprocess
import time
import types
from collections.abc import Iterator
from concurrent.futures import ThreadPoolExecutor

from tests.degradation.daemons import failing
from tests.degradation.entries import ENTRIES, PORT, Balancer, Entry, Name, OnePortCluster, refuses
from tests.degradation.scenario import DAEMON_STATES, Scenario
from tests.degradation.test_joining import start_and_keep_behind
from tests.degradation.test_search import SEEDS
from tests.lib import Cluster, Failure, error_of, expect, hold, options, pb, throughout, until, wire
from tests.lib.client import Stream
from tests.lib.cluster import SHARED_NAME, Member
from tests.load.clock import ClockedCluster

SERVING, NOT_SERVING = wire.msg((1, 1)), wire.msg((1, 2))
LIKE_GO = {"user-agent": "grpc-go/1", "client-api-version": "3.5"}
ONLY_OURS = "etcd has no daemons or states"
STATES = {"raftd-crashes": ("failed",), "raftd-hangs": ("failed",), "stored-crashes": ("failed",), "cut-off": ("cut-off",),
          "stored-hangs": ("hung",), "large-packets-are-lost": ("hung",)}


@contextlib.contextmanager
def trouble(member: Member, name: str) -> Iterator[None]:
    if name == "cut-off":
        member.cluster.links.cut(member)
        yield
        member.cluster.heal()
    elif name == "large-packets-are-lost":
        # Even the smallest segments of a member are larger. So is a batch of control frames, which has to arrive.
        with member.cluster.wait_leader().client() as client, member.cluster.links.losing_above(570, member, b"\xa5"):
            client.put("large", b"\xa5" * 5000)
            yield
    else:
        with failing(member, *name.split("-")):
            yield


def test_usual_seeds_cover_daemons_and_entries() -> None:
    steered = [scenario for scenario in map(Scenario.of_seed, SEEDS) if scenario.is_steered]
    expect("the failures of daemons without a seed", set(DAEMON_STATES) - {s.state for s in steered}, set())
    expect("the ways in", {s.entry for s in steered}, {"list", *ENTRIES})


def grpc_health(member: Member) -> bytes:
    with member.client() as client:
        return client.call("/grpc.health.v1.Health/Check")


def expect_clients_served(cluster: Cluster, sick: Member) -> None:
    with cluster.client() as client:
        throughout("a client with a list is served", lambda: error_of(client.put, "key") is None, 3)
    for name, kind in ENTRIES.items():
        with contextlib.closing(kind(cluster, [sick, *(m for m in cluster.members if m is not sick)])) as entry:
            for program in ("etcdctl", cluster.target.program + "ctl"):
                for _ in range(1 if name == "name" else 3):
                    expect(f"the error of {program} through the {name}", entry.put("key", program=program)[1], "")
            for _ in range(1 if name == "name" else 3):
                with entry.client() as client:
                    expect(f"the error of grpcio through the {name}", error_of(client.put, "key"), None)


def has_ended(sock: socket.socket) -> bool:
    with contextlib.suppress(ConnectionResetError):
        while sock.recv(4096):
            pass
    return True


@options(network=True, cases=list(STATES), not_on_etcd=ONLY_OURS)
def test_member_gets_no_clients(name: str) -> None:
    with OnePortCluster(3, ["--enable-v2", "--child-watchdog-timeout=10m"]) as cluster:
        member = cluster.start().followers()[0]
        with (member.client() as client, client.watch("quiet", timeout=60) as watch,
              member.endpoint().send(wire.http_request("GET", "/v2/keys/quiet?wait=true")) as v2_watch):
            expect("both watches are open", next(watch).created and b"200" in v2_watch.recv(4096))
            with trouble(member, name):
                expect("the end of the watch", error_of(next, watch), "etcdserver: server stopped")
                expect("the v2 watch ends", has_ended(v2_watch))
                member.wait_state(*STATES[name])
                expect("/health and /readyz", [member.http(path)[0] for path in ("/health", "/readyz")], [503, 503])
                is_alive = name == "cut-off"
                expect("/livez", member.http("/livez")[0], 200 if is_alive else 503)
                expect("gRPC health", grpc_health(member), SERVING if is_alive else NOT_SERVING)
                errors = json.loads(member.http("/v3/maintenance/status", "{}")[1])["errors"]
                expect(f"the status names a state: {errors}", any("state is" in e for e in errors))
                expect_clients_served(cluster, member)
        member.wait_state("serving")
        expect("gRPC health afterwards", grpc_health(member), SERVING)
        member.wait_healthy()


REJECTIONS = {"icmp": "reject", "reset": "reject with tcp reset"}


@options(network=True, cases=list(REJECTIONS), not_on_etcd=ONLY_OURS)
def test_firewall_that_rejects(how: str) -> None:
    """To connect(), it looks like members that are down. ICMP gives it away even to a member that has never heard them."""
    with OnePortCluster(3) as cluster:
        member = cluster.start().followers()[0]
        others = [m for m in cluster.members if m is not member]
        for host, sources in ((member, others), *((other, [member]) for other in others)):
            rule = f"ip saddr {{ {', '.join(m.host.ip for m in sources)} }} meta l4proto tcp tcp flags & rst == 0 {REJECTIONS[how]}"
            subprocess.run([*host.host.command, "nft", f"table ip cut {{ chain in {{ type filter hook input priority 0; {rule}; }}; }}"],
                           check=True)
            if how == "icmp":
                host.host.sysctl("net.ipv4.icmp_ratelimit=0")
        if how == "icmp":
            member.stop()
            member.launch()
        member.wait_state("cut-off")
        throughout("it stays cut off", lambda: member.state_name() == "cut-off", 2)
        with contextlib.closing(Name(cluster, [member, *others])) as name:
            expect("the error of a put", name.put("key")[1], "")
        for each in cluster.members:
            subprocess.run([*each.host.command, "nft", "delete table ip cut"], check=True)
        member.wait_healthy()


@options(cases=("stop", "crash"), not_on_etcd=ONLY_OURS)
def test_members_that_end_under_tls_are_no_firewall(how: str) -> None:
    with Cluster(3, ["--peer-auto-tls"]) as cluster:
        for each in cluster.members:
            each.peer_url = each.peer_url.replace("http:", "https:")
        member, *rest = cluster.start().members
        for other in rest:
            getattr(other, how)()
        member.wait_state("no-quorum")
        throughout("it takes connections", lambda: member.state_name() == "no-quorum", 3)


@options(not_on_etcd=ONLY_OURS)
def test_watch_that_requires_a_leader_moves_without_raftd() -> None:
    """Go's client gives up after "no leader". Three of these election timeouts pass before the member has failed."""
    with Cluster(3, ["--election-timeout=500", "--heartbeat-interval=50"]) as cluster:
        member = cluster.start().followers()[0]
        with member.client() as client, Stream(lambda requests: client.channel.stream_stream("/etcdserverpb.Watch/Watch")(
                requests, timeout=60, metadata=[("hasleader", "true")])) as watch:
            watch.send(wire.msg((1, wire.msg((1, "key")))))
            expect("the watch is created", pb.WatchResponse.FromString(next(watch)).created)
            supervisor = member.pause(["supervisor"])
            try:
                member.signal("raftd", signal.SIGKILL)
                expect("the end of the watch", error_of(next, watch), "etcdserver: server stopped")
            finally:
                member.resume(supervisor)
        member.wait_healthy()


@options(network=True, not_on_etcd=ONLY_OURS)
def test_name_that_all_members_advertise() -> None:
    """The v2 client does not ask for the members here. The tools get the member's status while its port refuses at times."""
    url = f"http://{SHARED_NAME}:{PORT}"
    with OnePortCluster(3, ["--enable-v2", f"--advertise-client-urls={url}"]) as cluster, ThreadPoolExecutor(1) as pool:
        member = cluster.start().followers()[0]
        until("it knows the others' URLs", lambda: member.http("/conclave/view")[1].count(url) == 3)

        def error_from(api: str, *words: str) -> str:
            done = subprocess.run(words, capture_output=True, text=True, check=False, env={"ETCDCTL_API": api, "PATH": "/usr/bin"})
            return done.stderr if done.returncode else ""
        with trouble(member, "cut-off"), contextlib.closing(Name(cluster, sorted(cluster.members, key=lambda m: m is not member))) as name:
            member.wait_state("cut-off")
            expect("the error of the v2 client",
                   error_from("2", "etcdctl", "--no-sync", "--timeout=20s", "--total-timeout=20s", f"--endpoints={url}", "set", "key", "value"), "")
            puts = pool.submit(lambda: [name.put("key")[1] for _ in range(3)])
            for program in itertools.cycle(("etcdctl", cluster.target.program + "ctl")):
                expect(f"the error of {program}'s status", error_from("3", program, f"--endpoints={member.address}", "--dial-timeout=20s",
                                                                      "--command-timeout=20s", "endpoint", "status"), "")
                if puts.done():
                    break
            expect("the errors of the v3 client", puts.result(), ["", "", ""])

            def status_with(headers: dict[str, str]) -> int:
                like_v2 = {"Host": f"{SHARED_NAME}:{PORT}", "User-Agent": "Go-http-client/1.1", **headers}
                return until("a response", lambda: member.http("/v2/keys/queue", "", 30, like_v2)[0])
            expect("the redirects without and with an HTTP proxy",
                   [status_with(headers) == 307 for headers in ({}, {"X-Forwarded-For": "192.0.2.1"})], [True, False])


@options(network=True, not_on_etcd=ONLY_OURS)
def test_keep_alives_leave_a_hung_stored() -> None:
    """Each tool prints a line per renewal, and exits once a TTL has passed without one."""
    with OnePortCluster(3, ["--child-watchdog-timeout=10m"]) as cluster, contextlib.ExitStack() as stack:
        member = cluster.start().followers()[0]
        members = sorted(cluster.members, key=lambda m: m is not member)
        other = stack.enter_context(members[1].client())
        name = stack.enter_context(contextlib.closing(Name(cluster, members)))
        tools = {}
        for program in ("etcdctl", cluster.target.program + "ctl"):
            for entry in (name, stack.enter_context(contextlib.closing(Balancer(cluster, members)))):
                words = [program, f"--endpoints=http://{entry.authority}", "lease", "keep-alive", f"{other.grant(15):x}"]
                tool = stack.enter_context(subprocess.Popen(words, stdout=subprocess.PIPE, text=True, env={"ETCDCTL_API": "3", "PATH": "/usr/bin"}))
                stack.callback(tool.kill)
                tools[f"{program} at {entry.authority}"] = tool

        def expect_renewals(when: str) -> None:
            for who, tool in tools.items():
                line = tool.stdout.readline()
                expect(f"{who} renews {when}: {line}", "keepalived" in line)
        expect_renewals("at first")
        started = 'grpc_server_started_total{grpc_method="LeaseKeepAlive",grpc_service="etcdserverpb.Lease",grpc_type="bidi_stream"}'
        member.wait_metric(started, lambda count: count >= len(tools))
        stack.callback(member.resume, member.pause(["stored"]))
        expect_renewals("elsewhere")
        member.wait_state("lagging", "hung")
        lease = other.grant(600)
        with name.client() as client:
            until("a new stream goes elsewhere", lambda: error_of(client.keep_alive, lease) is None)


@options(network=True, cases=("crashes", "hangs"), not_on_etcd=ONLY_OURS)
def test_port_refuses_without_a_gatewayd(how: str) -> None:
    with OnePortCluster(1, ["--child-watchdog-timeout=10m"]) as cluster:
        member = cluster.start().members[0]
        with failing(member, "gatewayd", how):
            until("the port refuses", lambda: refuses(member.host.ip, PORT), pause_s=0.1)
        member.wait_healthy()


@options(not_on_etcd=ONLY_OURS)
def test_port_that_refuses_cannot_be_taken() -> None:
    with Cluster(1, ["--child-watchdog-timeout=10m"]) as cluster:
        member = cluster.start().members[0]
        ip, port = member.address.split(":")
        with member.client() as client, socket.socket() as other:
            client.put("key")  # An open connection must not keep the socket from listening again.
            with failing(member, "gatewayd", "hangs"):
                until("the port refuses", lambda: refuses(ip, int(port)), pause_s=0.1)
                other.setsockopt(socket.SOL_SOCKET, socket.SO_REUSEADDR, 1)
                with contextlib.suppress(OSError):
                    other.bind((ip, int(port)))
                expect("the port that another program got", other.getsockname()[1], 0)
            member.wait_healthy()


@options(not_on_etcd=ONLY_OURS)
def test_port_refuses_during_the_lives_of_a_crash_loop() -> None:
    with Cluster(1) as cluster:
        member = cluster.start().members[0]

        def lives_without_clients() -> bool:
            member.kill("gatewayd")
            throughout("nothing responds", lambda: member.http("/version")[0] == 0, 1.5)
            return True
        until("the loop is noticed", lives_without_clients, 60, despite=Failure)
        member.wait_healthy()


@options(not_on_etcd=ONLY_OURS)
def test_member_stays_failed_while_stored_hangs_in_a_loop() -> None:
    with Cluster(3, ["--child-watchdog-timeout=10m"]) as cluster:
        member = cluster.start().members[0]
        for _ in range(2):
            member.wait_state("serving")
            member.pause(["stored"])
            member.wait_state("lagging", "hung")
            member.kill("stored")
        member.wait_log("member state: failed; stored does not stay up")
        member.wait_state("serving")


@options(network=True, not_on_etcd=ONLY_OURS)
def test_one_of_two_gatewayds_hangs() -> None:
    with OnePortCluster(1, ["--gateway-count=2"]) as cluster:
        member = cluster.start().members[0]
        member.pause(["gatewayd"])

        def is_replaced() -> bool:
            expect("the other one takes connections", member.http("/version")[0], 200)
            return "killing it" in member.log()
        until("the supervisor ends it, and with it its connections", is_replaced, pause_s=0.2)
        member.wait_log("has not responded for 3 s")


class PatientPut(wire.Http2):
    """A put without a deadline is recognized if it follows the handshake at once, so both go in one write."""

    def __init__(self, member: Member) -> None:
        self.unsent: bytes | None = b""
        super().__init__(member.endpoint(120))
        self.put = self.start(wire.PUT, wire.msg((1, "patient")), {":authority": member.address}, end=True)
        super().send(self.unsent)
        self.unsent = None

    def send(self, data: bytes) -> None:
        if self.unsent is None:
            super().send(data)
        else:
            self.unsent += data

    def error(self) -> str | None:
        with self:
            return None if self.finish(self.put).code == 0 else repr(self.put)


def put_without_deadline(member: Member) -> PatientPut:
    """Like gRPC, it comes back once after it was sent away."""
    with PatientPut(member) as first:
        first.wait(lambda: first.goaway)
        expect(f"the put is sent away without a response: {first.put}", first.goaway and not first.put.headers)
    return PatientPut(member)


@options(network=True, not_on_etcd=ONLY_OURS)
def test_puts_wait_while_the_only_endpoint_catches_up() -> None:
    """They outlast several reconnections, and the request timeout of 13 s. Keep-alives pass them."""
    with OnePortCluster(3, ["--election-timeout=4000"], disks=True) as cluster, ThreadPoolExecutor(6) as pool:
        member = cluster.start().followers()[0]
        with cluster.wait_leader().client() as other:
            lease = other.grant(600)
            member.wait_healthy()
            member.stop()
            other.put("missed")
        start_and_keep_behind(cluster, member)
        patient = put_without_deadline(member)  # First, or another connection of this host could be taken for its return.
        with member.client() as client:
            puts = [pool.submit(error_of, client.put, f"key{i}", timeout=90) for i in range(3)]
            puts.append(pool.submit(patient.error))
            tool_puts = [pool.submit(Entry(cluster, member.address, []).put, "key", 90, program)
                         for program in ("etcdctl", cluster.target.program + "ctl")]
            try:
                throughout("the puts wait", lambda: not any(put.done() for put in (*puts, *tool_puts)), 17)
                expect("a keep-alive", client.keep_alive(lease), 600)
            finally:
                cluster.end_faults()
            expect("the errors", [*(put.result() for put in puts), *(put.result()[1] for put in tool_puts)], [None, None, None, None, "", ""])


@contextlib.contextmanager
def catching_up(kind: type[Cluster] = Cluster) -> Iterator[Member]:
    with kind(3, disks=True) as cluster:
        member = cluster.start().followers()[0]
        member.stop()
        with cluster.wait_leader().client() as other:
            other.put("missed")
        start_and_keep_behind(cluster, member)
        yield member
        cluster.heal()


@options(network=True, not_on_etcd=ONLY_OURS)
def test_calls_give_up_in_a_queue_at_the_only_endpoint() -> None:
    """Only one write that compares a range runs at a time, and the first here waits for the member."""
    first = json.dumps({"compare": [{"key": "YQ==", "range_end": "eg=="}], "success": [{"request_put": {"key": "YQ=="}}]})
    later = wire.msg((1, wire.msg((3, "a"), (64, "z"))), (2, wire.msg((2, wire.msg((1, "later"))))))
    with catching_up() as member:
        with member.endpoint().send(wire.http_request("POST", "/v3/kv/txn", first.encode())), member.client() as client:
            expect("the call gives up", error_of(client.call, "KV/Txn", later, timeout=4) is not None)
        with member.client() as client, ThreadPoolExecutor(1) as pool:
            put = pool.submit(error_of, client.put, "key", timeout=60)
            throughout("a put waits", lambda: not put.done(), 3)
            member.cluster.end_faults()
            expect("its error", put.result(), None)
            expect("the key of the abandoned call", client.get("later")[0], None)


@options(network=True, not_on_etcd=ONLY_OURS)
def test_read_without_a_deadline_waits_at_the_only_endpoint() -> None:
    with catching_up() as member, member.client(connect_timeout_s=20) as client, ThreadPoolExecutor(1) as pool:
        read = pool.submit(error_of, client.channel.unary_unary("/etcdserverpb.KV/Range"), wire.msg((1, "missed")))
        try:
            throughout("the read waits", lambda: not read.done(), 4)
        finally:
            member.cluster.end_faults()
        expect("its error", read.result(), None)


class LateAcknowledger(wire.Http2):
    """Like grpc-go on a busy machine, it sends its first call before it acknowledges the server's SETTINGS."""

    def send(self, data: bytes) -> None:
        if data != wire.frame(wire.SETTINGS, 1, 0):
            super().send(data)


@options(network=True, not_on_etcd=ONLY_OURS)
def test_go_call_that_overtakes_the_settings_is_sent_away() -> None:
    with catching_up() as member, LateAcknowledger(member.endpoint()) as go:
        expect("the error", go.call("/etcdserverpb.KV/Put", wire.msg((1, "key")), LIKE_GO).text, "there is no connection available")


@options(network=True, not_on_etcd=ONLY_OURS)
def test_port_refuses_whenever_go_is_stuck_at_a_name() -> None:
    """A client that misses the first refusals gets more, but no other client causes one."""
    with catching_up() as member:
        ip, port = member.address.split(":")
        deadline = time.monotonic() + 600

        def causes_refusal(authority: str, key: str) -> bool:
            with until("a connection opens", lambda: wire.Http2(member.endpoint()), despite=OSError) as go:
                go.answers_pings = False
                timeout = f"{round((deadline - time.monotonic()) * 1000)}m"
                go.call("/etcdserverpb.KV/Put", wire.msg((1, key)), {**LIKE_GO, ":authority": authority, "grpc-timeout": timeout})
                return refuses(ip, int(port))
        expect("a refusal for a call that has not come back", causes_refusal(SHARED_NAME, "once"), False)
        expect("refusals for the member's own address", [causes_refusal(member.address, "own") for _ in range(2)], [False, False])
        refusals = itertools.accumulate(causes_refusal(SHARED_NAME, "again") for _ in itertools.count())
        until("the fourth refusal", lambda: next(refusals) >= 4, 60)


@options(network=True, not_on_etcd=ONLY_OURS)
def test_libraries_behind_one_balancer_are_told_apart() -> None:
    """Neither Go's client nor any number of neighbors may end the closing that gets another library to the next member."""
    shared, put = {":authority": "192.0.2.1:2379"}, wire.msg((1, "key"))
    with catching_up(ClockedCluster) as member, contextlib.ExitStack() as stack:
        endpoint, clock = member.endpoint(), member.cluster.clock
        like_go = types.SimpleNamespace(send=lambda *_: endpoint.send(wire.PREFACE + wire.frame(wire.SETTINGS, 0, 0)))
        go, first, second, direct = (stack.enter_context(wire.Http2(each)) for each in (like_go, endpoint, endpoint, endpoint))
        with clock.within(0):  # The closing lasts for 10 s.
            first.call("/etcdserverpb.KV/Put", put, {**shared, "grpc-timeout": "60S"})  # The timeout makes each call a new one.
            second.call("/etcdserverpb.KV/Put", put, {**shared, "grpc-timeout": "120S"})
            direct.call("/etcdserverpb.KV/Put", put, {"grpc-timeout": "180S"})
            declined = go.call("/etcdserverpb.KV/Put", put, {**shared, **LIKE_GO})
            expect("Go's error", declined.text, "there is no connection available")
            for number in range(40):
                with endpoint.send(wire.h2_preface()) as sock, clock.within(0.15), contextlib.suppress(ConnectionResetError):
                    expect(f"what connection {number} gets before it is closed", sock.recv(1), b"")


@options(cases=("quick-restarts", "paused-machine"), not_on_etcd=ONLY_OURS)
def test_watch_outlasts(what: str) -> None:
    """The election timeouts leave a slow machine over 10 s for a restart, and 6 s to pause or resume all members."""
    with Cluster(3, [f"--election-timeout={5000 if what == 'quick-restarts' else 2000}"]) as cluster:
        member = cluster.start().followers()[0]
        with member.client() as client, client.watch("key", timeout=120) as watch:
            expect("the watch is created", next(watch).created)
            if what == "quick-restarts":
                for daemon in ("raftd", "stored"):
                    member.kill_and_recover(daemon)
            else:
                for each in cluster.members:
                    each.freeze()
                hold("all are paused for longer than a daemon may hang", 8)
                cluster.heal()
            cluster.wait_healthy()
            client.put("key", "value")
            expect("the event", next(watch).events[0].kv.value, b"value")
        for each in cluster.members:
            each.expect_not_logged("state: failed")
            each.expect_not_logged("state: cut-off")


@options(network=True, cases=("down", "silent"), not_on_etcd=ONLY_OURS)
def test_last_member_serves_what_it_has(others: str) -> None:
    """Closed ports prove that there is no quorum. Silent members may have one."""
    with Cluster(3) as cluster:
        member, *rest = cluster.start().members
        with member.client() as client:
            revision = client.put("key", "value").header.revision
        for other in rest:
            other.crash() if others == "down" else other.freeze()
        member.wait_state("no-quorum" if others == "down" else "cut-off")
        if others == "down":
            throughout("it takes connections", lambda: member.state_name() == "no-quorum", 3)
        with member.client() as client:
            expect("a serializable read", client.get("key", serializable=True)[0].value, b"value")
            expect("the members", len(client.call("Cluster/MemberList", b"", pb.MemberListResponse).members), 3)
            with client.stream("Maintenance/Snapshot", pb.SnapshotResponse, 30) as stream:
                stream.send(b"")
                stream.half_close()
                expect("the snapshot has the value", b"value" in b"".join(part.blob for part in stream))
            with client.watch("key", start_revision=revision, timeout=30) as watch:
                expect("the history", next(watch).created and next(watch).events[0].kv.value, b"value")
        cluster.end_faults()
