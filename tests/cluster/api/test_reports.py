"""What one member reports about all: /conclave/status, /conclave/samples and /conclave/hashes."""

import base64
import contextlib
import json
import queue
import signal
import ssl
import subprocess
import time
from concurrent.futures import ThreadPoolExecutor

from etcd3.etcdrpc import rpc_pb2 as pb
from etcd3.etcdrpc import rpc_pb2_grpc as stubs

from tests.cluster.shared.backups import ctl
from tests.cluster.shared.console_client import Page, expect_text, start_proxy, wait_connected
from tests.cluster.shared.reports import by_name, check_hashes, findings, wait_for
from tests.lib import Failure, expect, options, until
from tests.lib.certificates import Certs
from tests.lib.harness import Cluster

LEVELS = ["ok", "warning", "failure"]
SERIES = """puts ranges txns deletes fsync_p50 fsync_p99 peer_rtt db_bytes db_bytes_in_use quota_bytes disk_free_bytes
    memory_bytes watchers leases keys connections bytes_in bytes_out""".split()
# Their levels depend on the load of the machine.
MEASURED = {"disk-sync", "round-trip", "clock"}
SKIPPED = "etcd has no such routes"


def get(page, path, token=None):
    """On a busy machine a daemon can miss its deadline, which gives 503."""
    return until(f"{path} is available", lambda: (r := page.get(path, {"Authorization": token})).status != 503 and r, 60, 0.1)


def read(page, route, token=None):
    response = get(page, f"/conclave/{route}", token)
    expect_text(route, response, 200, "")
    return json.loads(response.body)


def wait_states(page, verdict, states, token=None):
    def fits(status):
        return status["verdict"] == verdict and {m["name"]: m["state"] for m in status["members"]} == states

    return wait_for(page, "status", f"{verdict} with {states}", fits, token)


def check_agrees_with_doctor(page, token, member, certs):
    """Both report the same checks at the same levels, and the same texts where no figure can change."""
    differences = []

    def agree():
        flags = ["--cacert", certs.path("ca.pem"), "--cert", certs.path("client.pem"), "--key", certs.path("client.key")]
        done = subprocess.run([*ctl(member), *flags, "--user=root:secret", "doctor", "--sample=0", "-w", "json"],
                              capture_output=True, text=True, timeout=120, check=False)
        checks = {name: c for name, c in json.loads(done.stdout)["checks"].items()
                  if c["status"] != "skipped" and name not in MEASURED}
        ours = [f for f in read(page, "status", token)["findings"] if f["check"] not in MEASURED]
        levels = {f["check"]: max((g["level"] for g in ours if g["check"] == f["check"]), key=LEVELS.index) for f in ours}
        theirs = {name: c["status"].replace("failed", "failure") for name, c in checks.items()}
        differences[:] = set(levels.items()) ^ set(theirs.items())
        for name in {"split", "redundancy", "learners", "open", "v2-access", "repairs", "quota", "versions"} & set(checks):
            differences.extend({f["text"] for f in ours if f["check"] == name} ^ {f["text"] for f in checks[name]["findings"]})
        return not differences

    until(lambda: f"the doctor and /conclave/status agree: {differences}", agree, 90, 0.2)


def check_permissions(pages, tokens):
    """The proxy's certificate names a user with the root role, which must not help its clients."""
    password = "Basic " + base64.b64encode(b"reader:secret").decode()
    for page in pages:
        for route, for_reader in (("status", 200), ("samples", 200), ("view", 200), ("hashes", 403)):
            got = [get(page, f"{root}/conclave/{route}", login).status
                   for root in ("", "/console") for login in (None, "forged.1", tokens["reader"], password, tokens["root"])]
            anonymous = 403 if route == "hashes" and page is pages[0] else 401  # The certificate names no user.
            expect(f"{route} at {page.address}", got, [anonymous, 401, for_reader, for_reader, 200] * 2)


@options(not_on_etcd=SKIPPED)
def test_reports_through_failures(target):
    with Certs() as certs, Cluster(target, 3, [*certs.flags, "--bcrypt-cost=4"], certs).start() as cluster, \
            Cluster(target, 0, certs.flags, certs) as proxies:
        leader = cluster.wait_leader()
        follower, lost = (m for m in cluster.members if m is not leader)
        proxy = start_proxy(proxies, follower)
        wait_connected(proxy)
        context = ssl.create_default_context(cafile=certs.path("ca.pem"))
        context.load_cert_chain(certs.path("client.pem"), certs.path("client.key"))
        direct, proxied = Page(follower.address, context), Page(proxy.address, context)
        direct.must("/kv/put", {"key": "YQ==", "value": "Yg=="})
        direct.must("/auth/role/add", {"name": "root"})
        for user in (["root", "root"], ["member", "root"], ["reader"]):
            direct.add_user(*user)
        direct.must("/auth/enable", {})
        tokens = {name: direct.login(name) for name in ("root", "reader")}
        token, states = tokens["reader"], {m.name: "up" for m in cluster.members}

        check_permissions([direct, proxied], tokens)
        # A daemon that misses its deadline leaves fields out.
        summary = {"quorum": True, "voters": 3, "failures_tolerated": 1, "auth_enabled": True, "alarms": [], "problems": []}
        wait_for(proxied, "status", "the summary", lambda s: {name: s.get(name) for name in summary} == summary, token)
        wait_states(proxied, "healthy", states, token)
        wait_for(proxied, "status", "each lag and size, and the followers' round trips", lambda s: all(
            m.get("lag") == 0 and m.get("db_bytes", 0) > 0 and (m.get("rtt_seconds", 0) > 0) == (m["role"] == "voter")
            for m in s["members"]), token)
        wait_for(proxied, "status", "each member has a certificate that expires in two days",
                 lambda s: {f["subject"] for f in findings(s, "certificates", "warning") if f["advice"]} == set(states), token)
        check_agrees_with_doctor(proxied, token, follower, certs)
        check_hashes(proxied, tokens["root"], cluster.members)

        lost.stop()
        for _ in range(3):
            direct.must("/kv/put", {"key": "YQ=="}, tokens["root"])
        states[lost.name] = "down"
        status = wait_states(proxied, "degraded", states, token)
        expect("a finding names it", lost.name in [f["subject"] for f in findings(status, "members", "warning")], True)
        expect("tolerated failures", status["failures_tolerated"], 0)
        wait_for(proxied, "samples", "only the others", lambda s: set(by_name(s)) == {leader.name, follower.name}, token)
        check_agrees_with_doctor(proxied, token, follower, certs)
        check_hashes(direct, tokens["root"], cluster.members, [lost])

        leader.destroy()
        for page in (direct, proxied):
            status = wait_states(page, "failed", {**states, leader.name: "down", follower.name: "no leader"}, token)
            expect("the quorum", (status["quorum"], len(findings(status, "quorum", "failure"))), (False, 1))
            wait_for(page, "samples", "only its own", lambda s: list(by_name(s)) == [follower.name], token)
            expect_text("no login", get(page, "/conclave/status"), 401, "Authentication is enabled")
        proxies.stop()
        follower.stop()
    return "status agrees with the doctor, and needs a login but no quorum"


@options(not_on_etcd=SKIPPED)
def test_reports_hung_member(target):
    with Cluster(target, 3, ["--election-timeout=3000"]).start() as cluster:
        leader = cluster.wait_leader()
        follower, hung = (m for m in cluster.members if m is not leader)
        page, states = Page(follower.address), {m.name: "up" for m in cluster.members}

        paused = hung.pause(["supervisor", "gatewayd"])  # The supervisor would close the ports and replace gatewayd.
        wait_for(page, "status", "the timeout", lambda s: by_name(s)[hung.name].get("error") == "no response in time")
        for route in ("status", "samples", "hashes"):  # These clients leave before the response.
            with contextlib.closing(page.connect()) as connection:
                connection.request("GET", f"/conclave/{route}")
                get(page, "/version")
        with ThreadPoolExecutor(40) as pool:
            viewers = list(pool.map(lambda _: read(page, "status"), range(40)))
        hung.resume(paused)
        expect("details of the hung member", [v for v in viewers if "version" in by_name(v)[hung.name]], [])
        expect("the verdicts", {v["verdict"] for v in viewers} & {"healthy"}, set())

        paused = hung.pause(["raftd"])
        for i in range(5):
            page.must("/kv/put", {"key": base64.b64encode(bytes([i + 1])).decode()})
        wait_for(page, "status", "the lag of the hung member", lambda s: by_name(s)[hung.name].get("lag", 0) >= 5)
        expect_text("its own response", Page(hung.address).get("/conclave/status"), 503, "raftd of this member does not respond")
        hung.resume(paused)
        wait_states(page, "healthy", states)
        cluster.stop()
    return "the others are reported without it"


def check_bad_requests(page):
    for query in ("since=", "since=abc", "since=-1", "since=1e3", "since=nan", "since=1.2.3", "since=%31", "since=" + "9" * 400,
                  f"since={int(time.time() * 1000)}"):
        expect_text(query[:30], page.get(f"/conclave/samples?{query}"), 400, "since must be a Unix time in seconds")
    for query in ("sinse=1", "since=1&since=2", "since"):
        expect_text(query, page.get(f"/conclave/samples?{query}"), 400, "only parameter")
    for route in ("status", "samples", "hashes"):
        expect(f"POST {route}", page.request("POST", f"/conclave/{route}", "{}").status, 405)


def check_shape(report):
    expect("the interval", report["interval"], 5)
    for m in report["members"]:
        times = m["times"]
        expect("the times", times, list(range(times[0], times[0] + 5 * len(times), 5)))
        expect("the series", {name: len(values) for name, values in m["series"].items()}, dict.fromkeys(SERIES, len(times)))
        if abs(times[-1] - time.time()) > 120:
            raise Failure(f"{times[-1]} is not the time now")


def latest(member, name):
    return (member["series"][name] or [None])[-1]


def watch(stack, member):
    """Opens a connection with one watcher."""
    client = stack.enter_context(member.client())
    requests = queue.SimpleQueue()
    requests.put(pb.WatchRequest(create_request=pb.WatchCreateRequest(key=b"watched")))
    stack.callback(requests.put, None)
    responses = stubs.WatchStub(client.channel).Watch(iter(requests.get, None), timeout=200)
    expect("a watch is created", next(responses).created, True)
    stack.callback(responses.cancel)


@options(not_on_etcd=SKIPPED)
def test_reports_samples(target):
    with Cluster(target, 3, ["--gateway-count=2"]).start() as cluster, Cluster(target, 0) as proxies, \
            contextlib.ExitStack() as stack:
        first, restarted, _ = cluster.members
        proxy = start_proxy(proxies, first, "--proxy-namespace=/app/")
        page = Page(first.address)
        for _ in range(8):
            watch(stack, first)
        page.must("/lease/grant", {"TTL": 600})
        check_bad_requests(page)
        check_hashes(page, "", cluster.members)

        def is_full(report):
            page.call("/kv/put", {"key": "YQ=="})
            rates = ("puts", "fsync_p50", "fsync_p99", "peer_rtt", "db_bytes", "quota_bytes", "disk_free_bytes", "memory_bytes")
            own = by_name(report).get(first.name)
            return len(report["members"]) == 3 and latest(own, "watchers") == 8 and latest(own, "bytes_in") and all(
                all(latest(m, name) for name in rates) and latest(m, "keys") == latest(m, "leases") == 1 for m in report["members"])

        report = wait_for(page, "samples", "every series, with the watchers of both gatewayds", is_full)
        check_shape(report)
        times = by_name(report)[restarted.name]["times"]
        restarted.kill("stored")
        wait_for(page, f"samples?since={times[-2]}.5", "only the later samples",
                 lambda r: by_name(r).get(restarted.name, {}).get("times", [])[:1] == times[-1:])
        expect("samples from the future", {len(m["times"]) for m in read(page, f"samples?since={times[-1] + 9000}")["members"]}, {0})

        wait_connected(proxy)
        expect("behind a namespace", [get(Page(proxy.address), f"/conclave/{route}").status for route in ("status", "samples", "hashes")],
               [200, 200, 501])
        wait_for(page, f"samples?since={times[-1]}", "a gap where stored's counters restart",
                 lambda r: None in by_name(r).get(restarted.name, {"series": {"puts": []}})["series"]["puts"])
        stack.close()
        proxies.stop()
        cluster.stop()
    return "every series is sampled, and a restart leaves a gap"


@options(not_on_etcd=SKIPPED)
def test_reports_v2_root(target):
    with Cluster(target, 1, ["--enable-v2=true", "--bcrypt-cost=4"]).start() as cluster:
        page = Page(cluster.members[0].address)
        for name in ("root", "other"):
            body = json.dumps({"user": name, "password": "secret"})
            expect(f"adding {name}", page.request("PUT", f"/v2/auth/users/{name}", body).status, 201)
        expect("enabling v2 authentication", page.request("PUT", "/v2/auth/enable").status, 200)
        until("the route is closed", lambda: page.get("/conclave/activity").status == 403)
        logins = ["Basic " + base64.b64encode(text).decode() for text in (b"other:secret", b"root:wrong", b"root:secret")]
        expect("v2 users", [get(page, "/conclave/activity", login).status for login in logins], [403, 403, 200])
        expect("routes that name no key", [get(page, f"/conclave/{route}").status for route in ("status", "hashes")], [200, 200])

        member = cluster.members[0]
        paused = member.pause(["supervisor"])
        member.signal("stored", signal.SIGKILL)
        until("gatewayd has lost stored", lambda: page.get("/conclave/view").status == 503)
        with contextlib.closing(page.connect()) as connection:
            connection.request("GET", "/conclave/space")
            get(page, "/version")
            member.resume(paused)
            expect("a request that waited for stored is refused", connection.getresponse().status in (403, 503), True)
        member.wait_healthy()
        cluster.stop()
    return "only v2's root sees what names v2 keys"
