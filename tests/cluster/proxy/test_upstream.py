"""A proxy's side towards members: its connections, the cluster that it pins, and its member list."""

import json
import os
import queue
import resource
import shutil
import socket
from contextlib import ExitStack

from tests.cluster.shared.auth import login
from tests.cluster.shared.gateway import Gateway
from tests.cluster.shared.membership import add_member, ctl, ids
from tests.cluster.shared.proxy import ask, before, endpoints
from tests.cluster.shared.snapshots import ROOT, protect, restore, save
from tests.lib import Skip, expect, options, start_together, throughout, until, wire
from tests.lib.harness import Cluster, Member, Target
from tests.lib.ports import free_port
from tests.lib.wire.calls import KV, LEASE, Caller, auth, rng
from tests.lib.wire.protobuf import fields_of, msg
from tests.lib.wire.watch_stream import WatchStream

RESTORES, FOREIGN = "conclave_proxyd_restores_total", "conclave_proxyd_endpoints_foreign"
CONNECTIONS = "conclave_proxyd_member_connections"
KEEP_ALIVES, RANGES = (f'grpc_server_started_total{{grpc_method="{method}"*' for method in ("LeaseKeepAlive", "Range"))


def put(caller, key, value="v"):
    caller.must(KV + "Put", msg((1, key), (2, value)))


def values(caller, key, end=""):
    found = fields_of(caller.must(KV + "Range", msg((1, key), (2, end))))
    return [fields_of(kv)[5][0] for kv in found.get(2, [])]


def careless(proxy, path, message, count, ends):
    """A connection with `count` calls whose responses are never read."""
    host, port = proxy.address.split(":")
    s = socket.create_connection((host, int(port)), 20)
    s.sendall(wire.PREFACE + wire.frame(wire.SETTINGS, 0, 0) +
              b"".join(wire.grpc_frames(2 * i + 1, path, message, end=ends) for i in range(count)))
    return s


class KeepAlive:
    def __init__(self, caller):
        self.request = msg((1, fields_of(caller.must(LEASE + "LeaseGrant", msg((1, 600))))[2][0]))
        self.requests = queue.Queue()
        self.call = caller.channel.stream_stream(LEASE + "LeaseKeepAlive")(iter(self.requests.get, None), timeout=200)

    def renew(self):
        self.requests.put(self.request)
        expect("the renewed TTL", fields_of(next(self.call))[3], [600])


@options(not_on_etcd="its proxy speaks API 2 alone")
def test_proxy_isolates_careless_clients(target):
    """Mass cancellations end upstream connections with GOAWAY, and paused readers fill their queues."""
    with Cluster(target, 1).start() as cluster, Cluster(target, 1) as proxies, ExitStack() as stack:
        member, proxy = cluster.members[0], before(cluster, proxies).start().members[0]
        c = stack.enter_context(Caller(proxy))
        lease, watch = KeepAlive(c), WatchStream(proxy.address)
        watch.create(key=b"mine")
        expect("the watch is created", watch.next().created, True)

        def orderly(value):
            lease.renew()
            put(c, "mine", value)
            expect("a get", values(c, "mine"), [value])
            expect("the events", [e.kv.value for e in watch.next().events], [value])

        for n in range(2):
            goal = member.metric_mark(KEEP_ALIVES) + 1500
            with careless(proxy, LEASE + "LeaseKeepAlive", lease.request, 1500, 0):
                member.wait_metric(KEEP_ALIVES, lambda count, g=goal: count >= g)
            for i in range(20):
                orderly(b"%d/%d" % (n, i))
        for i in range(10):
            put(c, f"big/{i}", os.urandom(1000000))
        for _ in range(16):
            goal = member.metric_mark(RANGES) + 1
            stack.enter_context(careless(proxy, KV + "Range", rng("big/", "big0"), 1, 1))
            member.wait_metric(RANGES, lambda count, g=goal: count >= g)
            orderly(b"beside paused readers")
        expect("another client's list", len(values(c, "big/", "big0")), 10)
        proxy.expect_not_logged("cannot be reached")
        watch.close()
    return "3,000 cancellations, 16 paused readers"


@options(not_on_etcd="its proxy speaks API 2 alone")
def test_proxy_adds_and_closes_connections(target):
    """The member allows few streams and next to no pings, and knows only its own name."""
    flags = ["--max-concurrent-streams=4", "--grpc-keepalive-min-time=1h", "--host-whitelist=localhost"]
    with Cluster(target, 1, flags).start() as cluster:
        member = cluster.members[0]
        with Gateway(cluster, [f"localhost:{member.client_port}"], command="grpc-proxy") as p, Caller(p) as c:
            leases = [KeepAlive(c) for _ in range(20)]
            for lease in leases:
                lease.renew()
            expect("a request under the member's name", ask(p, "/version")[0], 200)
            p.wait_metric(CONNECTIONS, lambda n: n >= 6)
            for lease in leases[1:]:
                lease.call.cancel()
            until("idle connections are closed", lambda: p.metric(CONNECTIONS) == 3, 60, pause_s=0.5)
            leases[0].renew()
            p.wait_metric(KEEP_ALIVES, 20)
    return "20 streams, 4 on a connection"


@options(not_on_etcd="its proxy speaks API 2 alone")
def test_proxy_reserves_descriptors(target):
    with Cluster(target, 1).start() as cluster, Cluster(target, 1) as proxies, ExitStack() as stack:
        member, proxy = cluster.members[0], before(cluster, proxies).members[0]
        args = proxy.args()
        proxy.args = lambda: ["prlimit", "--nofile=256:256", *args]
        proxies.start()
        expect("the limit", resource.prlimit(proxy.pid("proxyd"), resource.RLIMIT_NOFILE), (256, 256))
        c = stack.enter_context(Caller(proxy))
        put(c, "a")
        for _ in range(300):
            stack.enter_context(careless(proxy, "", b"", 0, 0))
        until("clients are kept waiting", lambda: "descriptors" in proxy.log())
        member.stop()
        cluster.start()
        until("the proxy connects again", lambda: proxy.log().count("connected to the member") == 2)
        put(c, "a")
        expect("a list", values(c, "a", "b"), [b"v"])
    return "300 idle clients, 256 descriptors"


def wipe(member, place):
    """Returns a member of a new cluster at the same addresses."""
    member.stop()
    stranger = Member(place, member.name)
    for name in "client_port", "address", "client_url", "peer_url":
        setattr(stranger, name, getattr(member, name))
    place.members.append(stranger)
    place.start()
    return stranger


def stays(target, member_target, is_fixed):
    if target.is_etcd:
        raise Skip("its proxy speaks API 2 alone")
    with Cluster(member_target, 3, ["--bcrypt-cost=4"]).start() as cluster, Cluster(member_target, 0) as place, \
            Cluster(target, 1) as proxies:
        proxy = before(cluster, proxies).members[0]
        if is_fixed:
            proxies.flags = ["--proxy-endpoints", ",".join(m.client_url for m in cluster.members)]
        protect(cluster.members[0])
        with Caller(cluster.members[0]) as anonymous:
            root = login(anonymous, *ROOT.split(":"))
        proxy.launch()
        until("the proxy uses all members", lambda: len(endpoints(proxy, root)) == 3)
        first, others = min(cluster.members, key=lambda m: m.peer_url), cluster.members[:]
        others.remove(first)  # the first peer is the one that a proxy asks first
        stranger = wipe(first, place)
        until("the host is named", lambda: f"refusing the member at {stranger.client_url}" in proxy.log())
        proxy.wait_metric(FOREIGN, 1)
        for step in "running", "restarted", "new":
            until(f"the {step} proxy uses the other two",
                  lambda: set(endpoints(proxy, root)) == {m.client_url for m in others})
            with Caller(proxy) as anonymous:
                request = msg(*enumerate(ROOT.split(":"), 1))
                answer = until("a login", lambda a=anonymous, r=request: a.call(auth("Authenticate"), r)[1])
            token = fields_of(answer)[2][0].decode()
            with Caller(proxy, token) as c:
                for i in range(6):
                    until("a put", lambda c=c, i=i, s=step: c.call(KV + "Put", msg((1, f"{s}{i}")))[1])
            proxy.stop()
            if step == "restarted":
                shutil.rmtree(proxy.data_dir)
            if step == "new":
                for m in others:
                    m.destroy()
            proxy.launch()
        proxy.wait_log("no member is available", proxy.start_mark())
        expect("a put with only the wiped host left", ask(proxy, "/v3/kv/put", "POST", b'{"key":"YQ=="}')[0], 503)
        expect("the wiped host's revision", stranger.status().header.revision, 1)
        for m in others:
            m.expect_not_logged("sent no token")
    return "18 writes, none at the wiped host"


def test_proxy_refuses_a_wiped_host(target):
    return stays(target, target, False)


def test_proxy_refuses_a_wiped_etcd_among_fixed_endpoints(target):
    return stays(target, Target("etcd"), True)


@options(not_on_etcd="etcd has no incarnations")
def test_proxy_refuses_a_second_bootstrap(target):
    with Cluster(target, 1).start() as cluster, Cluster(target, 1, ["--proxy-failure-wait=200"]) as proxies:
        member, aside = cluster.members[0], os.path.join(cluster.dir, "aside")
        proxy = before(cluster, proxies).start().members[0]
        with Caller(proxy) as c:
            for key in "abc":
                put(c, key)
        member.stop()
        os.rename(member.data_dir, aside)
        refusal = f"refusing the member at {member.client_url}: it has bootstrapped again"
        for count in 1, 2:
            cluster.start()
            until("the member is refused", lambda n=count: proxy.log().count(refusal) >= n)
            expect("the endpoints", endpoints(proxy), [])
            ctl(member, "put", "direct", "v")
            member.stop()
        shutil.rmtree(member.data_dir)
        os.rename(aside, member.data_dir)
        cluster.start()
        proxy.wait_healthy()
        expect("the value", ctl(proxy, "get", "c"), "c\nv")
        proxy.expect_metric_at_most(RESTORES, 0)
    return "refused while empty and after a write, served with its data"


def follows(target, member_target):
    if target.is_etcd:
        raise Skip("its proxy speaks API 2 alone")
    with Cluster(member_target, 1).start() as cluster, Cluster(member_target, 0) as place, \
            Cluster(target, 1, ["--proxy-failure-wait=200"]) as proxies:
        member, backup = cluster.members[0], os.path.join(cluster.dir, "backup")
        ctl(member, "put", "a", "saved")
        save(member, backup)
        proxy = before(cluster, proxies).start().members[0]
        member.stop()
        cluster.start()
        proxy.wait_healthy()
        proxy.expect_metric_at_most(RESTORES, 0)
        with Caller(proxy) as c:
            put(c, "a", "lost")  # too late for a health check to see it
        for count, flags in enumerate([[], ["--initial-cluster-token", "another"]], 1):
            member.stop()
            shutil.rmtree(member.data_dir)
            restore(cluster, backup, *flags)
            cluster.start()
            proxy.wait_metric(RESTORES, count)
            proxy.wait_healthy()
            expect("the restored value", ctl(proxy, "get", "a"), "a\nsaved")
        stranger = wipe(member, place)
        proxy.wait_metric(FOREIGN, 1)
        expect("a put", ask(proxy, "/v3/kv/put", "POST", b'{"key":"YQ=="}')[0], 503)
        expect("the wiped host's revision", stranger.status().header.revision, 1)
    return "with the same ID and with a new one"


def test_proxy_follows_a_restore(target):
    return follows(target, target)


def test_proxy_follows_a_restore_of_etcd(target):
    return follows(target, Target("etcd"))


@options(not_on_etcd="etcd has no incarnations")
def test_proxy_serves_one_incarnation(target):
    """One proxy reads the member list from the peers, and one has fixed endpoints."""
    with Cluster(target, 3).start() as cluster, Cluster(target, 1) as listing, Cluster(target, 1) as fixed:
        *majority, forced = cluster.members
        fixed.flags = ["--proxy-endpoints", ",".join(m.client_url for m in cluster.members)]
        proxies = [before(cluster, c).start().members[0] for c in (listing, fixed)]

        def only_at(members, step):
            urls = {m.client_url for m in members}
            for n, proxy in enumerate(proxies):
                until(f"{step}: the proxy uses {urls}", lambda p=proxy: set(endpoints(p)) == urls)
                with Caller(proxy) as c:
                    for key in (f"{step}/{n}/{i}" for i in range(6)):
                        until("a put", lambda c=c, k=key: c.call(KV + "Put", msg((1, k), (2, "v")))[1])
            with Caller(members[0]) as c:
                expect(f"{step}: the writes", len(values(c, f"{step}/", f"{step}0")), 12)

        only_at(cluster.members, "whole")
        cluster.settle()
        forced.stop()
        forced.own_way = [*cluster.way(), "--force-new-cluster"]
        forced.start()
        for proxy in proxies:
            until("the forced member is named",
                  lambda p=proxy: f"ignoring the member at {forced.client_url}" in p.log())
        only_at(majority, "split")
        for m in majority:
            m.stop()
        only_at([forced], "rescued")
        for proxy in proxies:
            proxy.wait_metric(RESTORES, 1)
            proxy.stop()
        start_together(majority)
        forced.wait_healthy()
        start_together(proxies)
        proxies[1].wait_metric(FOREIGN, 2)
        only_at([forced], "restarted")
    return "48 writes, each in the pinned incarnation"


@options(not_on_etcd="etcd has no incarnations")
def test_proxy_finds_a_second_rescue(target):
    with Cluster(target, 2).start() as cluster, Cluster(target, 1, ["--proxy-failure-wait=200"]) as proxies:
        second, first = sorted(cluster.members, key=lambda m: m.peer_url)

        def rescue(member):
            member.own_way = [*cluster.way(), "--force-new-cluster"]
            member.start()

        def stored_peers():
            with open(os.path.join(proxy.data_dir, "proxy/cluster"), encoding="utf-8") as f:
                return json.load(f)["PeerURLs"]

        for m in cluster.members:
            m.stop()
        rescue(first)
        proxy = before(cluster, proxies).start().members[0]
        until("the proxy knows only the first", lambda: stored_peers() == [first.peer_url])
        first.stop()
        rescue(second)
        until("the proxy uses the second", lambda: endpoints(proxy) == [second.client_url])
        until("the proxy stores its list", lambda: stored_peers() == [second.peer_url])
    return "at a host that only initial-cluster names"


@options(not_on_etcd="its proxy speaks API 2 alone")
def test_proxy_prefers_changed_settings(target):
    with Cluster(target, 1).start() as old, Cluster(target, 1).start() as new, Cluster(target, 1) as proxies, \
            socket.socket(socket.AF_UNIX, socket.SOCK_DGRAM) as manager:
        proxy = proxies.members[0]

        def uses(configured, expected, old_cache=None):
            proxy.stop()
            if old_cache:
                with open(os.path.join(proxy.data_dir, "proxy/cluster"), "w", encoding="utf-8") as f:
                    json.dump({"PeerURLs": [old_cache.members[0].peer_url]}, f)
            before(configured, proxies).start()
            expect("the endpoints", endpoints(proxy), [expected.members[0].client_url])

        uses(old, old)
        uses(new, new)
        uses(new, new, old_cache=old)
        new.stop()
        uses(new, old, old_cache=old)  # all members may have been replaced since the list was written
        proxy.stop()
        shutil.rmtree(proxy.data_dir)
        manager.bind(os.path.join(proxy.dir, "notify"))
        manager.settimeout(60)
        proxy.environment = {"NOTIFY_SOCKET": manager.getsockname()}
        proxy.launch()
        outage = f"no member is available; peer {new.members[0].peer_url}: Connection refused"
        while outage.encode() not in manager.recv(4096):
            pass
        until("the log has the cause", lambda: outage in proxy.log())
        throughout("no endpoint is available", lambda: proxy.metric("conclave_proxyd_endpoints_available") == 0, 0.1)
        new.start()
        while b"1 of 1 endpoints" not in manager.recv(4096):
            pass
    return "2 clusters, 2 old caches, 1 outage"


@options(not_on_etcd="its proxy speaks API 2 alone")
def test_proxy_repeats_changed_discovery(target):
    with Cluster(target, 1, ["--enable-v2"]).start() as old, Cluster(target, 1).start() as new, \
            Cluster(target, 1) as proxies:
        service, proxy = old.members[0], proxies.members[0]
        for name, cluster in ("old", old), ("new", new):
            ask(service, f"/v2/keys/{name}/_config/size", "PUT", b"value=1")
            ask(service, f"/v2/keys/{name}/1", "PUT", f"value=n1%3D{cluster.members[0].peer_url}".encode())
        for step, (name, cluster) in enumerate([("old", old), ("new", new), ("new", new)]):
            proxies.discovery = ["--proxy", "on", "--discovery", f"{service.client_url}/v2/keys/{name}"]
            if step == 2:
                service.stop()  # unchanged settings need no discovery
            expect("the endpoints", endpoints(proxies.start().members[0]), [cluster.members[0].client_url])
            proxy.stop()
    return "2 discovery URLs"


@options(not_on_etcd="its proxy speaks API 2 alone")
def test_proxy_verifies_http_ports_and_proxies(target):
    """With authentication on, an HTTP-only port and another proxy report the cluster ID too."""
    address = f"127.0.0.1:{free_port()}"
    with Cluster(target, 1, ["--bcrypt-cost=4", "--listen-client-http-urls", f"http://{address}"]).start() as cluster:
        member = cluster.members[0]
        pinned = f"serving cluster {member.status().header.cluster_id:x}"
        protect(member)
        with Caller(member) as anonymous:
            root = login(anonymous, *ROOT.split(":"))
        with Gateway(cluster, [member.address], "--namespace=x", command="grpc-proxy") as inner:
            for endpoint in address, inner.address:
                with Gateway(cluster, [endpoint], command="grpc-proxy") as p:
                    until("the endpoint is used", lambda p=p: endpoints(p, root))
                    p.wait_log(pinned)
                    if endpoint == address:  # A grpc-proxy gives anybody a member list that names only itself.
                        expect("the list, without a login", ask(p, "/v2/config/local/proxy")[0], 401)
    return "2 kinds of endpoints"


@options(not_on_etcd="Debian's has no such flag")
def test_grpc_proxy_syncs_endpoints(target):
    with Cluster(target, 1).start() as cluster:
        first = cluster.members[0]
        with Gateway(cluster, [first.address], "--endpoints-auto-sync-interval=200ms", command="grpc-proxy") as p, \
                Caller(p) as c:
            second = add_member(cluster, first, "second")
            second.start()
            until("the proxy uses the new member", lambda: second.client_url in endpoints(p))
            ctl(second, "member", "remove", ids(second)[first.name])
            p.wait_metric("conclave_proxyd_endpoints", 1)
            second.wait_healthy()
            put(c, "a")
    return "1 member replaced"
