"""A proxy in front of three members: what clients see of their deaths, and what it refuses."""

import grpc

from tests.cluster.shared.auth import login
from tests.cluster.shared.membership import add_member, ctl as ctl_member, ids
from tests.cluster.shared.proxy import END_S, Watch, ask, before, endpoints, left_open, watchers
from tests.cluster.shared.snapshots import ctl
from tests.lib import Failure, options, until
from tests.lib.harness import Cluster, pb, stubs
from tests.lib.load import Load
from tests.lib.wire.calls import KV, OK, Caller, auth
from tests.lib.wire.protobuf import fields_of, msg
from tests.lib.wire.watch_stream import WatchStream

WATCH_REQUESTS = 'grpc_server_msg_received_total{grpc_method="Watch",grpc_service="etcdserverpb.Watch"*'


@options(not_on_etcd="its proxy speaks API 2 alone")
def test_proxy_members_come_and_go(target):
    """Behind a proxy a member's stop or death fails nothing that only reads, and loses no write."""
    with Cluster(target, 3) as cluster, Cluster(target, 1) as proxies:
        proxy = before(cluster, proxies).members[0]
        proxy.launch()  # first, as on most hosts
        cluster.start()

        def all_known():
            until("the proxy knows all members", lambda: len(endpoints(proxy)) == 3)

        all_known()
        load = Load([proxy], clients=8)
        with load:
            for m in cluster.members:
                m.stop()
                m.start()
                all_known()
            if load.failed_reads:
                raise Failure(f"while members were stopped in order: {dict(load.errors)}")
            for m in cluster.members:
                m.kill("supervisor")  # and it is started again
                m.wait_healthy()
                all_known()
        if load.failed_reads:
            raise Failure(f"{load.failed_reads} reads failed: {dict(load.errors)}")
        summary = load.finish()
        proxies.stop()
        cluster.stop()
    return summary


@options(not_on_etcd="its proxy speaks API 2 alone")
def test_proxy_members_removed(target):
    """Removing a running member, leader or not, fails no request at a proxy, down to a single member."""
    with Cluster(target, 5).start() as cluster, Cluster(target, 1) as proxies:
        proxy = before(cluster, proxies).members[0]
        proxy.start()
        until("the proxy knows all members", lambda: len(endpoints(proxy)) == 5)
        with Load([proxy], clients=8) as load:
            for takes_leader in (False, True, False, True):
                leader = cluster.wait_leader()
                leaving = next(m for m in cluster.members if (m is leader) == takes_leader)
                cluster.members.remove(leaving)
                try:
                    load.wait_more(50)
                    ctl_member(cluster.members[0], "member", "remove", ids(leaving)[leaving.name])
                    leaving.proc.wait(END_S)
                finally:
                    leaving.destroy()
            load.wait_more(50)
        if load.errors:
            raise Failure(f"requests failed: {dict(load.errors)}")
        summary = load.finish()
        proxies.stop()
        cluster.stop()
    return summary


@options(not_on_etcd="its proxy speaks API 2 alone")
def test_proxy_members_replaced(target):
    """Every member gives way to another one elsewhere: clients behind the proxy do not notice, and its list
    at the end has none that it began with."""
    with Cluster(target, 3) as cluster, Cluster(target, 1) as proxies:
        cluster.start()
        proxy = before(cluster, proxies).members[0]
        proxy.start()
        until("the proxy knows all members", lambda: len(endpoints(proxy)) == 3)
        first = list(cluster.members)
        watch = Watch(proxy, b"beside")
        with proxy.client() as c, Load([proxy], clients=6) as load:
            for i, old in enumerate(first):
                new = add_member(cluster, old, f"later{i}")
                new.start()
                ctl_member(new, "member", "remove", ids(new)[old.name])
                until("the old one ends", lambda old=old: old.proc.poll() is not None)
                old.proc = None
                cluster.members.remove(old)
                until("the put is done", lambda i=i: put_once(c, "beside", str(i)))
                load.wait_more(50)
            expected = {m.client_url for m in cluster.members}
            until("the proxy knows who they are", lambda: set(endpoints(proxy)) == expected)
        if load.failed_reads:
            raise Failure(f"{load.failed_reads} reads failed: {dict(load.errors)}")
        until("all events have come", lambda: watch.seen == ["0", "1", "2"])
        watch.end()
        summary = load.finish()
        proxies.stop()
        proxies.members[0].start()  # by what it has kept: the settings name nobody that is there
        until("it finds them again", lambda: set(endpoints(proxy)) == expected)
        proxies.stop()
        cluster.stop()
    return summary


@options(not_on_etcd="its proxy speaks API 2 alone")
def test_proxy_read_only(target):
    """Reads pass, writes are refused by what a client understands; the directory keeps it a proxy."""
    with Cluster(target, 1) as cluster, Cluster(target, 1) as proxies:
        cluster.start()
        ctl(cluster.members[0], "put", "a", "1")
        ask(cluster.members[0], "/v2/keys/a", "PUT", b"value=1")
        proxy = before(cluster, proxies, "readonly").members[0]
        proxy.start()
        until("the proxy knows the member", lambda: endpoints(proxy))
        if ctl(proxy, "get", "a") != "a\n1\n" or ask(proxy, "/v2/keys/a")[0] != 200 or \
                ask(proxy, "/v3/kv/range", "POST", b'{"key":"YQ=="}')[0] != 200:
            raise Failure("a read did not pass")
        for path, body, status in (("kv/txn", b'{"success":[{"request_range":{"key":"YQ=="}}]}', 200),
                                   ("kv/txn", b'{"failure":[{"request_put":{"key":"YQ=="}}]}', 501),
                                   ("maintenance/alarm", b"{}", 200), ("maintenance/alarm", b'{"action":1}', 501),
                                   ("kv/lease/leases", b"{}", 200), ("lock/lock", b"{}", 501)):
            if ask(proxy, "/v3/" + path, "POST", body)[0] != status:
                raise Failure(f"{path} with {body} does not get status {status}")
        with proxy.client() as c:
            try:
                c.put("a", "2")
                raise Failure("a write passed")
            except grpc.RpcError as e:
                if e.code() != grpc.StatusCode.UNIMPLEMENTED or "read-only" not in e.details():
                    raise Failure(f"a write: {e.code()} {e.details()}") from e
            renewals = stubs.LeaseStub(c.channel).LeaseKeepAlive(left_open(pb.LeaseKeepAliveRequest(ID=1)))
            try:
                next(renewals)
                raise Failure("a renewal passed")
            except grpc.RpcError as e:
                if e.code() != grpc.StatusCode.UNIMPLEMENTED:
                    raise Failure(f"a renewal: {e.code()} {e.details()}") from e
        for path, body in (("/v2/keys/a", b"value=2"), ("/v3/kv/put", b'{"key":"YQ==","value":"Yg=="}')):
            status = ask(proxy, path, "PUT" if "v2" in path else "POST", body)[0]
            if status != 501:
                raise Failure(f"a write to {path}: status {status}")
        proxies.stop()
        proxies.discovery = None  # no flag says proxy now, and no member is reached by the list
        proxy.start()
        until("it is one again", lambda: "is a proxy's data directory" in proxy.log() and endpoints(proxy))
        if ask(proxy, "/v2/keys/a")[0] != 200:
            raise Failure("it forgot the members")
        proxies.stop()
        cluster.stop()
    return "7 reads, 7 writes"


@options(not_on_etcd="its proxy speaks API 2 alone")
def test_proxy_of_itself(target):
    """A member that tells the proxy's address as its own is told about, and other members serve."""
    with Cluster(target, 2) as cluster, Cluster(target, 1) as proxies:
        proxy = before(cluster, proxies).members[0]
        liar = cluster.members[1]
        honest, liar.client_url = liar.client_url, proxy.client_url
        args = liar.args()
        args[args.index("--listen-client-urls") + 1] = honest
        liar.args = lambda: args
        proxy.launch()
        for m in cluster.members:
            m.launch()
        cluster.members[0].wait_healthy()
        until("the loop is told", lambda: "leads back to this proxy" in proxy.log())
        proxy.wait_healthy()
        for i in range(10):
            ctl(proxy, "put", f"k{i}", "1")
        proxies.stop()
        cluster.stop()
    return "10 writes"


@options(not_on_etcd="its proxy speaks API 2 alone")
def test_proxy_watches(target):
    """Equal watches cost the members one; it outlives its member, and nobody misses or sees twice."""
    with Cluster(target, 3) as cluster, Cluster(target, 1) as proxies:
        cluster.start()
        proxy = before(cluster, proxies).members[0]
        proxy.start()
        until("the proxy knows all members", lambda: len(endpoints(proxy)) == 3)
        with proxy.client() as c:
            first = c.put("w", "before").header.revision
            values = [f"{i}" for i in range(300)]
            clients = [Watch(proxy, b"w") for _ in range(40)] + \
                [Watch(proxy, b"w", first + 1) for _ in range(40)]
            until("the members have one watch", lambda: watchers(cluster) == 1)
            for i, value in enumerate(values):
                until("the put is done", lambda v=value: put_once(c, "w", v))
                if i % 100 == 50:
                    cluster.members[i // 100].kill("supervisor")
            late = Watch(proxy, b"w", first)
        for w in clients:
            until(lambda w=w: f"all has come; {len(w.seen)}", lambda w=w: len(w.seen) >= len(values))
            if w.seen != values:
                raise Failure(f"{len(w.seen)} events, the first wrong one at "
                              f"{next(i for i, v in enumerate(w.seen) if v != values[i])}")
        until("the past has come", lambda: len(late.seen) > len(values))
        for w in clients + [late]:
            w.end()
        until("no watch is left", lambda: watchers(cluster) == 0)
        cluster.wait_healthy()
        proxies.stop()
        cluster.stop()
    return f"{len(clients)} clients, {len(values)} events, 3 deaths"


@options(not_on_etcd="its proxy speaks API 2 alone")
def test_proxy_watches_apart(target):
    """Watches for the same that cannot be one: another one begins later, and a quiet one outlasts a compaction."""
    with Cluster(target, 1) as cluster, Cluster(target, 1) as proxies:
        cluster.start()
        proxy = before(cluster, proxies).members[0]
        proxy.start()
        until("the proxy knows the member", lambda: endpoints(proxy))
        with proxy.client() as c, WatchStream(proxy.address) as first, WatchStream(proxy.address) as second, \
                WatchStream(proxy.address) as late:
            first.create(key=b"a", start_revision=1000)
            first.next()
            second.create(key=b"a")
            second.next()
            revision = c.put("a", "1").header.revision
            if [e.revision for e in second.next().events] != [revision]:
                raise Failure("a watch from now on waits for that of the future")
            second.create(key=b"b")
            second.next()
            second.progress()
            second.cancel(1)
            if {(second.next().watch_id) for _ in range(2)} != {-1, 1}:
                raise Failure("a canceled watch was to tell of its progress")
            second.progress()
            if second.next().watch_id != -1:
                raise Failure("nobody tells of progress any more")
            first.create(key=b"quiet")
            first.next()
            for _ in range(20):
                revision = c.put("noisy", "1").header.revision
            late.create(key=b"quiet")
            late.next()
            c.kv.Compact(pb.CompactionRequest(revision=revision, physical=True), timeout=10)
            asked = cluster.members[0].metric_mark(WATCH_REQUESTS)
            until("the proxy asks for the progress of quiet watches",
                  lambda: cluster.members[0].metric(WATCH_REQUESTS) > asked + watchers(cluster))
            late.progress()  # with this answer, the proxy has had those to its own questions
            late.next()
            cluster.members[0].kill("gatewayd")
            cluster.wait_healthy()
            revision = c.put("quiet", "1").header.revision
            if any([e.revision for e in stream.next().events] != [revision] for stream in (first, late)):
                raise Failure("a quiet watch was lost to the compaction")
        proxies.stop()
        cluster.stop()
    return "4 kinds"


@options(not_on_etcd="its proxy speaks API 2 alone")
def test_proxy_watch_of_an_old_token(target):
    """A token that has ended is refused as at a member."""
    with Cluster(target, 1, ["--bcrypt-cost=4"]) as cluster, Cluster(target, 1) as proxies:
        cluster.start()
        proxy = before(cluster, proxies).members[0]
        proxy.start()
        until("the proxy knows the member", lambda: endpoints(proxy))
        admin = Caller(proxy)
        for user, role in (("root", "root"), ("u", "r")):
            admin.must(auth("RoleAdd"), msg((1, role)))
            admin.must(auth("UserAdd"), msg((1, user), (2, "pw")))
            admin.must(auth("UserGrantRole"), msg((1, user), (2, role)))
        admin.must(auth("RoleGrantPermission"), msg((1, "r"), (2, msg((1, 2), (2, "w")))))
        admin.must(auth("AuthEnable"), b"")
        root, token = Caller(proxy, login(admin, "root", "pw")), login(admin, "u", "pw")
        seen = Watch(proxy, b"w", token=token)
        root.must(KV + "Put", msg((1, "w"), (2, "1")))
        until("the event has come", lambda: seen.seen == ["1"])
        seen.end()
        root.must(auth("UserChangePassword"), msg((1, "u"), (2, "other")))  # ends the token, not the permission
        for start in (0, 99):  # now; or after nothing that has happened
            request = msg((1, msg((1, "w"), (3, start))))
            here, there = (Caller(m, token).first_of_stream("/etcdserverpb.Watch/Watch", request)
                           for m in (proxy, cluster.members[0]))
            here, there = (fields_of(answer) for outcome, answer in (here, there) if outcome == OK)
            if here == there and b"invalid auth token" in here[6][0]:
                continue
            raise Failure(f"a watch with an old token: {here}, at the member: {there}")
        proxies.stop()
        cluster.stop()
    return "1 served, then refused"


def put_once(client, key, value):
    """One version for each value, also when the answer was lost."""
    try:
        client.put(key, value)
        return True
    except grpc.RpcError:
        found = client.get(key)[0]
        return found is not None and found.value.decode() == value
