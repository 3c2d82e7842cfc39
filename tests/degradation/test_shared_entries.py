"""Our own proxies and tools leave a broken member although they know the cluster only by one name or load balancer."""

import contextlib
import http.client
import json
import pathlib
import subprocess
import time
from collections.abc import Iterator
from concurrent.futures import ThreadPoolExecutor

from tests.cluster.security.test_audit_durability import PUT, REASON, full_log
from tests.cluster.shared.gateway import Gateway
from tests.degradation.entries import ENTRIES, PORT, Balancer, Entry, Name, OnePortCluster, refuses
from tests.degradation.test_proxy import FAULTS
from tests.lib import Cluster, error_of, expect, links, options, pb, start_together, throughout, until, wire
from tests.lib.client import ROOT
from tests.lib.cluster import SHARED_NAME, Member
from tests.parity.commands import must
from tests.parity.test_jwt_keys import VERIFY_ONLY, auth_token, make_pair

ONLY_OURS = "etcd has no such proxy, and no states"
URL = f"http://{SHARED_NAME}:{PORT}"
FLAGS = ["--child-watchdog-timeout=10m", "--enable-v2"]
# The entry, the fault, the victim's place in the entry's order, and TLS. The proxy's checks go to the first.
CASES = {
    "name-raftd": ("name", "paused-raftd", 0, False),
    "name-blackhole-tls": ("name", "unreachable", 0, True),
    "balancer-cut-off": ("balancer", "cut-off", 0, False),
    "balancer-frozen-tls": ("balancer", "paused", 1, True),
    "balancer-stored": ("balancer", "paused-stored", 2, False),
}


def with_victim_at(cluster: Cluster, place: int) -> tuple[Member, list[Member]]:
    victim = cluster.followers()[0]
    members = [m for m in cluster.members if m is not victim]
    members.insert(place, victim)
    return victim, members


@contextlib.contextmanager
def served_afterwards(proxy: Member) -> Iterator[None]:
    """Opens a connection of each class to the members, and expects all to work after the fault in the block."""
    with (proxy.client() as client, client.watch("key", timeout=90) as watch,
          client.stream("Lease/LeaseKeepAlive", pb.LeaseKeepAliveResponse, timeout=90) as renewals):
        renewal = pb.LeaseKeepAliveRequest(ID=client.grant(600))
        expect("the watch is created", next(watch).created)
        renewals.send(renewal)
        next(renewals)
        yield
        until("a put succeeds", lambda: error_of(client.put, "other", timeout=2) is None)
        renewals.send(renewal)
        expect("the TTL", next(renewals).TTL, 600)
        until("a read succeeds", lambda: error_of(client.get, "other", timeout=2) is None)
        for _ in range(5):
            revision = client.put("key").header.revision
            expect("the event", [event.kv.mod_revision for event in next(watch).events], [revision])
            expect("the revision of a read", client.get("key")[1], revision)
        expect("the status of a v2 write", proxy.http("/v2/keys/queue", "")[0], 201)


@options(network=True, cases=list(CASES), not_on_etcd=ONLY_OURS)
def test_proxy_leaves(case: str) -> None:
    kind, fault, place, tls = CASES[case]
    with OnePortCluster(3, FLAGS, tls) as cluster:
        victim, members = with_victim_at(cluster.start(), place)
        with contextlib.closing(ENTRIES[kind](cluster, members)) as entry, served_afterwards(entry.add_proxy()):
            FAULTS[fault](cluster, victim)
        victim.thaw()
        cluster.end_faults()


@options(network=True, not_on_etcd=ONLY_OURS)
def test_proxy_leaves_behind_as_many_balancers_as_members() -> None:
    """Each balancer leads the proxy's checks to the victim."""
    with OnePortCluster(3, FLAGS) as cluster, contextlib.ExitStack() as stack:
        victim = cluster.members[0]
        urls = [stack.enter_context(contextlib.closing(Balancer(cluster, cluster.members))).url for _ in cluster.members]
        for member in cluster.members:
            member.flags = ["--advertise-client-urls=" + ",".join(urls)]
        proxy = cluster.start().add_proxy()
        for url in urls:
            proxy.wait_log(f"connected to the member at {url}")
        with served_afterwards(proxy):
            FAULTS["cut-off"](cluster, victim)
            proxy.wait_log("also leads to member")
        cluster.end_faults()


@contextlib.contextmanager
def failing_audit_log(member: Member) -> Iterator[None]:
    with full_log(member), wire.Http2(member.endpoint()) as connection:
        connection.start(PUT, wire.msg((1, "held")), end=True)
        member.wait_log("audit log ./audit.log cannot be written")
        yield


# The size of the cluster, and the faults at the first addresses of the name.
BROKEN = {"two-of-3": (3, ("audit", "audit")), "three-of-5": (5, ("audit", "cut-off", "audit"))}


@options(network=True, cases=list(BROKEN), not_on_etcd=ONLY_OURS)
def test_go_client_passes_broken_members(case: str) -> None:
    """Its dialer starts at the first address each time, so all of them have to refuse connections at once."""
    size, faults = BROKEN[case]
    with OnePortCluster(size, [*FLAGS, "--audit-log=./audit.log"]) as cluster, contextlib.ExitStack() as stack:
        members = cluster.start().members
        name = stack.enter_context(contextlib.closing(Name(cluster, members)))
        for member, fault in zip(members, faults, strict=False):
            if fault == "audit":
                stack.enter_context(failing_audit_log(member))
            else:
                FAULTS[fault](cluster, member)
                member.wait_state(fault)
        with members[-1].client() as client:
            until("a quorum serves", lambda: error_of(client.put, "key") is None)
        expect("the error of a put", name.put("key", 60)[1], "")
        cluster.end_faults()
        if "cut-off" not in faults:
            stack.enter_context(failing_audit_log(members[-1]))
            error = name.put("key", 60)[1]
            expect(f"the error if all refuse names the cause: {error}", REASON in error)


# The entry, and the victim's place in its order. Behind the balancer, the second member gets the first write.
REFUSERS = {"name": ("name", 0), "balancer-checked": ("balancer", 0), "balancer-other": ("balancer", 1)}


@options(network=True, cases=list(REFUSERS), not_on_etcd=ONLY_OURS)
def test_proxy_leaves_a_failing_audit_log(case: str) -> None:
    kind, place = REFUSERS[case]
    with OnePortCluster(3, [*FLAGS, "--audit-log=./audit.log"]) as cluster, contextlib.ExitStack() as stack:
        victim, members = with_victim_at(cluster.start(), place)
        proxy = stack.enter_context(contextlib.closing(ENTRIES[kind](cluster, members))).add_proxy()
        client = stack.enter_context(proxy.client())
        lock = json.dumps({"name": "bG9jaw==", "lease": client.grant(600)})
        writes = {"/v3/kv/put": '{"key":"aw=="}', "/v2/keys/queue": "", "/v3/lock/lock": lock}

        stack.enter_context(failing_audit_log(victim))
        until("a put succeeds", lambda: error_of(client.put, "key") is None)
        expect("the statuses", [proxy.http(path, body)[0] for path, body in writes.items()], [200, 201, 200])

        for member in members:
            if member is not victim:
                stack.enter_context(failing_audit_log(member))
        expect("the error if all refuse", error_of(client.put, "key"), "etcdserver: too many requests: " + REASON)
        responses = [proxy.http(path, body) for path, body in writes.items()]
        # The lock service reports any failed step as UNKNOWN.
        expect(f"the refusals {responses}", [(status, REASON in text) for status, text in responses],
               [(429, True), (429, True), (500, True)])
        expect("a read", client.range("key").count, 1)
        proxy.wait_log(REASON)


@options(network=True, cases=list(ENTRIES), not_on_etcd=ONLY_OURS)
def test_proxy_finds_the_member_that_can_sign(kind: str) -> None:
    with OnePortCluster(3, ["--bcrypt-cost=4"]) as cluster:
        private, public = make_pair(f"{cluster.dir}/a")
        signer = cluster.members[2]
        for member in cluster.members:
            member.flags = [auth_token(private, public) if member is signer else auth_token(public)]
        with contextlib.closing(ENTRIES[kind](cluster.start(), cluster.members)) as entry:
            proxy = entry.add_proxy()
            must(signer, "user", "add", ":".join(ROOT))
            must(signer, "auth", "enable")
            login = json.dumps({"name": ROOT[0], "password": ROOT[1]})
            until("six logins in a row", lambda: all(proxy.http("/v3/auth/authenticate", login)[0] == 200 for _ in range(6)))
            signer.stop()
            until("the proxy passes the reason on", lambda: VERIFY_ONLY in proxy.http("/v3/auth/authenticate", login)[1])


@options(network=True, cases=list(ENTRIES), not_on_etcd=ONLY_OURS)
def test_proxy_passes_a_learner_and_a_member_that_stops(kind: str) -> None:
    with OnePortCluster(3, FLAGS) as cluster:
        victim, voters = with_victim_at(cluster.start(), 0)
        learner = cluster.add_member(learner=True)
        learner.launch()
        learner.wait_state("learner")
        with contextlib.closing(ENTRIES[kind](cluster, [learner, *voters])) as entry, served_afterwards(entry.add_proxy()):
            victim.stop()
        victim.start()


@options(network=True, not_on_etcd=ONLY_OURS)
def test_chain_of_proxies_follows_a_name_that_moves() -> None:
    with OnePortCluster(3, FLAGS) as cluster:
        victim, members = with_victim_at(cluster.start(), 0)
        with contextlib.closing(Name(cluster, [victim])) as name:
            outer = cluster.add_proxy(way=[f"--proxy-endpoints={name.add_proxy().client_url}"])
            with served_afterwards(outer):
                cluster.links.cut(victim, members)
                pathlib.Path(cluster.dir, "hosts").write_text(f"{members[1].host.ip} {SHARED_NAME}\n")
        cluster.end_faults()


@options(network=True, not_on_etcd=ONLY_OURS)
def test_proxy_opens_few_connections_during_an_outage() -> None:
    with OnePortCluster(3, FLAGS) as cluster:
        survivor, members = with_victim_at(cluster.start(), 0)
        with contextlib.closing(Balancer(cluster, [survivor])) as balancer:
            proxy = balancer.add_proxy()
            before, start = balancer.connections_total(), time.monotonic()
            for member in members[1:]:
                member.crash()
            proxy.wait_log("has no leader")
            until("it looks for another member", lambda: balancer.connections_total() > before)
            throughout("it opens six connections, and then less than one in 2 s",
                       lambda: balancer.connections_total() - before <= 6 + (time.monotonic() - start) / 2, 9)
        start_together(members[1:])


@options(network=True, not_on_etcd=ONLY_OURS)
def test_gateway_and_tool_pass_the_first_address() -> None:
    with OnePortCluster(3) as cluster:
        victim, members = with_victim_at(cluster.start(), 0)
        program = cluster.target.program + "ctl"
        cluster.links.cut(victim)
        victim.wait_state("cut-off")
        with contextlib.closing(Name(cluster, members)) as name:
            with Gateway(cluster, [name.authority]) as gateway:
                expect("the error through the gateway", Entry(cluster, gateway.address, []).put("key")[1], "")
            subprocess.run(f"ip neighbor replace {victim.host.ip} lladdr {links.NOWHERE} dev lan nud permanent".split(), check=True)
            expect("the error of the tool", name.put("key", program=program)[1], "")
        cluster.end_faults()


@options(network=True, not_on_etcd=ONLY_OURS)
def test_first_failure_closes_an_http_connection() -> None:
    """The requests arrive before the member has noticed the cut."""
    with OnePortCluster(3, ["--enable-v2", f"--advertise-client-urls={URL}"]) as cluster, ThreadPoolExecutor(4) as pool:
        victim = cluster.start().followers()[0]
        until("it knows the others' URLs", lambda: victim.http("/conclave/view")[1].count(URL) == 3)

        def failure(path: str, body: str, host: str) -> tuple[bool, bool]:
            with contextlib.closing(http.client.HTTPConnection(victim.address, timeout=60)) as connection:
                connection.request("POST", path, body, {"Host": host})
                response = connection.getresponse()
                return response.status >= 500, response.will_close
        cluster.links.cut(victim)
        failures = [pool.submit(failure, path, body, host) for host in (f"{SHARED_NAME}:{PORT}", victim.address)
                    for path, body in (("/v3/kv/put", '{"key":"aw=="}'), ("/v2/keys/queue", ""))]
        expect("failed and closed, by the shared name and by the member's address", [f.result() for f in failures],
               [(True, True)] * 2 + [(True, False)] * 2)

        # Connections that are open already could keep the port refusing for as long as they send writes.
        like_v2 = {"Host": f"{SHARED_NAME}:{PORT}", "User-Agent": "Go-http-client/1.1"}
        until("the port is open", lambda: not refuses(victim.host.ip, PORT))
        writers = [http.client.HTTPConnection(victim.address, timeout=60) for _ in range(60)]
        for writer in writers:
            writer.connect()
        idle, was_open = list(writers), []

        def write_and_probe() -> bool:
            if idle:
                idle.pop().request("POST", "/v2/keys/queue", "", like_v2)
                was_open.append(not refuses(victim.host.ip, PORT))
            return not idle
        until("all have written", write_and_probe, pause_s=0.03)
        expect("the statuses", {writer.getresponse().status for writer in writers}, {307})
        expect("the port has refused, and was open afterwards", True in was_open[was_open.index(False):])
        cluster.end_faults()
