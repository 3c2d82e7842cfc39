"""etcd's watch guarantees through a proxy: order, progress, back-pressure, and streams that cannot resume."""

import contextlib
import http.client
import json
import os
import queue
import random
import shutil
import threading

import grpc

from tests.cluster.shared.auth import login
from tests.cluster.shared.gateway import ETCD, proxy as grpc_proxy
from tests.cluster.shared.limits import USED, hits, settles
from tests.cluster.shared.proxy import ELECTION, LOCK, ask, before, endpoints, queue_up, watchers
from tests.cluster.shared.snapshots import ctl, run
from tests.cluster.shared.v2 import ROOT
from tests.cluster.shared.watch_load import PREFIX, PREFIX_END, Writers, last_change
from tests.lib import Failure, Skip, expect, options, throughout, until
from tests.lib.harness import Cluster, Target, pb
from tests.lib.processes import resident
from tests.lib.wire.calls import KV, LEASE, OK, Caller, auth
from tests.lib.wire.protobuf import msg
from tests.lib.wire.raw_watch import RawWatch
from tests.lib.wire.watch_stream import WatchStream

ALL = {"key": PREFIX, "range_end": PREFIX_END}
# Few, so that clients share them. Nothing is written below "quiet".
RANGES = [ALL, {"key": b"w/1", "range_end": b"w/2"}, {"key": b"w/7"}, {"key": b"quiet"}]


@contextlib.contextmanager
def proxied(target, count, flags=(), proxy_flags=()):
    with Cluster(target, count, flags).start() as cluster, Cluster(target, 1, proxy_flags) as proxies:
        proxy = before(cluster, proxies).start().members[0]
        until("the proxy uses all members", lambda: len(endpoints(proxy)) == count)
        pid = proxy.pid("proxyd")
        yield cluster, proxy
        expect("the proxy's process", proxy.pid("proxyd"), pid)
        proxies.stop()


def events_until(stream, revision):
    events = []
    while not events or events[-1].revision < revision:
        response = stream.next()
        expect("the reason of a cancellation", (response.canceled, response.cancel_reason), (False, ""))
        events += response.events
    return events


# ---- the search ----

class Client:
    """One stream with random requests. check() replays its responses against the history."""

    def __init__(self, address, metadata):
        self.stream = WatchStream(address, metadata)
        self.requests, self.canceled, self.responses = [], set(), []

    def create(self, choice, revision):
        start = choice.choice([0, 0, revision + 1, choice.randint(1, revision), revision + choice.randint(2, 40)])
        request = {**choice.choice(RANGES), "start_revision": start, "progress_notify": choice.random() < 0.5,
                   "watch_id": len(self.requests) + 1}
        self.requests.append((request, revision))
        self.stream.create(**request)

    def cancel(self, choice):
        watch_id = choice.randint(1, len(self.requests))
        self.canceled.add(watch_id)
        self.stream.cancel(watch_id)

    def has_progress_to(self, revision):
        self.stream.progress()
        with contextlib.suppress(queue.Empty):
            while True:
                response = self.stream.responses.get_nowait()
                if response is None or isinstance(response, grpc.RpcError):
                    raise Failure(f"the stream ended: {response!r}")
                self.responses.append(response)
        return any(r.watch_id == -1 and r.revision >= revision for r in self.responses)

    def check(self, history, is_linearizable):
        """Returns the number of events and of progress notifications."""
        due, floor, created, delivered, counts = {}, {}, 0, 0, [0, 0]
        for r in self.responses:
            if r.created:
                request, acknowledged = self.requests[created]
                created += 1
                expect("a created response", (r.watch_id, r.canceled), (created, False))
                start = request["start_revision"] or r.revision + 1
                if is_linearizable and not request["start_revision"] and r.revision < acknowledged:
                    raise Failure(f"a watch created after revision {acknowledged} starts at {start}")
                end = request.get("range_end", request["key"] + b"\0")
                due[created] = [e for e in reversed(history) if e.revision >= start and request["key"] <= e.kv.key < end]
                floor[created] = request["start_revision"] or r.revision
            elif r.canceled:
                expect(f"watch {r.watch_id} was canceled by its client", r.watch_id in self.canceled, True)
                del due[r.watch_id]
            elif r.events:
                left = due[r.watch_id]
                expect(f"events of watch {r.watch_id}", [e.all() for e in r.events],
                       [left.pop().all() for _ in r.events if left])
                floor[r.watch_id] = r.events[-1].revision
                if left and left[-1].revision == floor[r.watch_id]:
                    raise Failure(f"revision {floor[r.watch_id]} was split")
                delivered = max(delivered, floor[r.watch_id])
                counts[0] += len(r.events)
            else:
                if r.watch_id == -1 and r.revision < delivered:
                    raise Failure(f"progress to {r.revision} after an event of {delivered}")
                if r.watch_id != -1 and not self.requests[r.watch_id - 1][0]["progress_notify"]:
                    raise Failure(f"watch {r.watch_id} did not ask for progress notifications")
                for i in due if r.watch_id == -1 else [r.watch_id]:
                    if r.revision < floor[i] or (due[i] and due[i][-1].revision <= r.revision):
                        raise Failure(f"progress to {r.revision} for {self.requests[i - 1][0]}, which is at "
                                      f"{floor[i]} and lacks {[e.revision for e in due[i][-1:]]}")
                    floor[i] = r.revision
                counts[1] += 1
        expect("created responses", created, len(self.requests))
        expect("watches with missing events", [i for i in due if due[i]], [])
        return counts


def search(cluster, front, roles, seed, steps):
    choice, writers = random.Random(seed), Writers(cluster.members)
    # The first half requests progress; the watches of the others stay shared until the end.
    clients = [Client(front.address, [("hasleader", "true")] if i == 9 and front not in cluster.members else [])
               for i in range(10)]
    with front.client() as c:
        def revision():
            with contextlib.suppress(grpc.RpcError):
                return c.get("any")[1]
        for client in clients:
            client.create(choice, until("a read", revision))
        for step in range(steps):
            client, what = choice.choice(clients), choice.random()
            if what < 0.25:
                client.create(choice, until("a read", revision))
            elif what < 0.45:
                client.cancel(choice)
            elif what < 0.5:
                choice.choice([client.stream.pause, client.stream.resume, client.stream.resume])()
            else:
                choice.choice(clients[:5]).stream.progress()
            if step % 50 == 35:
                choice.choice(cluster.members).kill(choice.choice(roles))
                cluster.wait_healthy()
            writers.wait_more(1)
        writers.finish()
        for client in clients:  # at least one watch remains, and none is left in the future
            client.requests.append(({**ALL, "start_revision": 0, "progress_notify": False}, 0))
            client.stream.create(**ALL, watch_id=len(client.requests))
            client.stream.resume()
        last = 0
        while last < max(request["start_revision"] for client in clients for request, _ in client.requests):
            last = last_change(cluster)
        last = last_change(cluster)
    with WatchStream(cluster.members[0].address) as oracle:
        oracle.create(**ALL, start_revision=1)
        history = events_until(oracle, last)
    totals = []
    for client in clients:
        until(f"seed {seed}: progress to {last}", lambda c=client: c.has_progress_to(last))
        client.stream.close()
        totals.append(client.check(history, front not in cluster.members))
    return "{} events, {} progress notifications".format(*map(sum, zip(*totals)))


PROGRESS_FLAGS = ["--experimental-watch-progress-notify-interval=100ms"]


@options(seeds=[1], long_seeds=range(1, 21))
def test_proxy_watch_search(target, seed, steps=150):
    with proxied(target, 3, PROGRESS_FLAGS) as (cluster, proxy):
        return search(cluster, proxy, ["gatewayd", "stored", "supervisor"], seed, steps)


@options(seeds=[1], long_seeds=range(1, 21))
def test_watch_search(target, seed, steps=150):
    with Cluster(target, 1, PROGRESS_FLAGS).start() as cluster:
        return search(cluster, cluster.members[0], ["stored"], seed, steps)


# ---- back-pressure and isolation ----

def test_proxy_watch_slow_clients(target):
    """Stalled clients cost little and delay nobody. They miss nothing, not even a revision of 24 MB."""
    with proxied(target, 1, ["--watch-stall-timeout=2s"]) as (cluster, proxy), proxy.client() as c, \
            WatchStream(proxy.address) as fast:
        spec = {**ALL, "prev_kv": True}
        stalled = [RawWatch(proxy, 1 << 16, **spec) for _ in range(3)]
        fast.create(**spec)
        for stream in stalled + [fast]:
            stream.next()
        until("the watches are shared", lambda: watchers(cluster) == 1)
        memory, revisions = resident(proxy.pid("proxyd")), []
        for i in range(240):
            revisions.append(c.put(b"w/%03d" % i, bytes(100_000)).header.revision)
            expect("the fast client's event", [e.revision for e in fast.next().events], revisions[-1:])
        late = RawWatch(proxy, 1 << 16, **spec, start_revision=1)  # it stalls in the history
        late.next()
        until("the member cancels the proxy's stalled watch", lambda: watchers(cluster) == 1)
        growth = resident(proxy.pid("proxyd")) - memory
        with open(f"/proc/{proxy.pid('proxyd')}/maps", encoding="utf-8") as maps:
            if growth > 12 << 20 and "asan" not in maps.read():  # ASan keeps freed memory
                raise Failure(f"the proxy grew by {growth >> 20} MB for four stalled clients")
        revisions += [c.kv.DeleteRange(pb.DeleteRangeRequest(**ALL)).header.revision] * 240
        expect("the fast client's deletions", len(fast.next().events), 240)
        for stream in stalled[0], late:
            stream.open_window(1 << 30)
            expect("a stalled client's events", [e.revision for e in events_until(stream, revisions[-1])], revisions)
        for stream in stalled[1:]:
            stream.close()
        until("the watches are shared again", lambda: watchers(cluster) == 1)
    return f"48 MB of events, {growth >> 20} MB of memory"


def test_proxy_watch_waits_for_the_budget(target):
    """Stalled clients fill the budget until they are evicted. The watches that wait for that must not block each other."""
    with proxied(target, 1, proxy_flags=["--response-budget-bytes=8388608"]) as (cluster, proxy), \
            proxy.client() as c, contextlib.ExitStack() as stack:
        for key in [b"s/%d" % i for i in range(9)] + [b"w/0", b"w/1"]:
            c.put(key, bytes(1_000_000))
        stalled = [RawWatch(proxy, 1 << 16, key=b"s/", range_end=b"s0", prev_kv=True) for _ in range(2)]
        streams = [stack.enter_context(WatchStream(proxy.address)) for _ in range(40)]
        for i, s in enumerate(streams):  # different, so that they are not shared
            s.create(key=PREFIX, range_end=b"x%d" % i, prev_kv=True)
        for s in stalled + streams:
            s.next()
        until("the stalled clients share a watch", lambda: watchers(cluster) == len(streams) + 1)
        c.kv.DeleteRange(pb.DeleteRangeRequest(key=b"s/", range_end=b"s0"))
        until("their response is charged",
              lambda: proxy.metric(USED, "/proxy/metrics") > 9_000_000 or "limit response-budget" in proxy.log())
        c.kv.DeleteRange(pb.DeleteRangeRequest(**ALL))
        expect("the deletions", [len(s.next(60).events) for s in streams], [2] * len(streams))
    return f"{len(streams)} watches waited"


def test_proxy_watch_evicted_by_the_member(target):
    """The proxy does not request a large revision again until its client reads."""
    with proxied(target, 1, ["--response-budget-bytes=8388608"]) as (cluster, proxy), proxy.client() as c:
        member = cluster.members[0]
        for i in range(9):
            c.put(b"w/%d" % i, bytes(1_000_000))
        stalled = RawWatch(proxy, 1 << 16, **ALL, prev_kv=True)
        stalled.next()
        revisions = [c.put(b"w/9", bytes(300_000)).header.revision]
        revisions += [c.kv.DeleteRange(pb.DeleteRangeRequest(**ALL)).header.revision] * 10
        until("the member evicts the proxy's stream", lambda: member.metric(hits("response-budget")))
        settles(member)
        until("the member has no watch", lambda: watchers(cluster) == 0)
        throughout("the proxy does not watch again", lambda: watchers(cluster) == 0, 0.2)
        member.expect_metric_at_most(hits("response-budget"), 1)
        stalled.open_window(1 << 30)
        expect("the events", [e.revision for e in events_until(stalled, revisions[-1])], revisions)
        stalled.close()
    return "9 MB were sent again once"


def test_proxy_watch_crowd_leaves(target):
    """Thousands of watches come and go. Other clients notice nothing, and the member is left with none."""
    count = 3000
    with proxied(target, 1) as (cluster, proxy), proxy.client() as c, WatchStream(proxy.address) as stays:
        stays.create(key=b"mine")
        stays.next()
        for copies, cancels in ((1, False), (2, True)):
            with WatchStream(proxy.address) as crowd:
                for i in range(count):
                    crowd.create(key=b"theirs/%d" % (i // copies))
                expect("the IDs", [crowd.next().watch_id for _ in range(count)], list(range(count)))
                until("equal watches are shared", lambda n=count // copies + 1: watchers(cluster) == n)
                if cancels:
                    for i in range(count):
                        crowd.cancel(i)
                    expect("the cancellations", [crowd.next().watch_id for _ in range(count)], list(range(count)))
            revision = c.put("mine", "1").header.revision
            expect("the other client's event", [e.revision for e in stays.next().events], [revision])
            until("the member has one watch", lambda: watchers(cluster) == 1)
    return f"{count} watches, twice"


def test_proxy_watch_at_the_compacted_revision(target):
    with proxied(target, 1) as (_, proxy), proxy.client() as c, WatchStream(proxy.address) as s:
        revisions = [c.put("k", "1").header.revision for _ in range(5)]
        c.kv.Compact(pb.CompactionRequest(revision=revisions[2], physical=True))
        s.create(key=b"k", start_revision=revisions[2])
        expect("a watch from there is created", s.next().created, True)
        expect("its events", [e.revision for e in events_until(s, revisions[-1])], revisions[2:])
        s.create(key=b"k", start_revision=revisions[1])
        expect("a watch from before", [(r.created, r.compact_revision) for r in (s.next(), s.next())],
               [(True, 0), (False, revisions[2])])
    return "2 watches"


def test_proxy_watch_at_an_old_etcd(target):
    """Before 3.4.25, etcd responds to a progress request while a watch is still catching up."""
    if not os.access(ETCD, os.X_OK):
        raise Skip("etcd is not installed")
    with Cluster(Target("etcd"), 1).start() as cluster, cluster.members[0].client() as c, \
            grpc_proxy(cluster, program=target.program) as proxy:
        revisions = [c.put("k", "1").header.revision for _ in range(3)]
        for _ in range(5):
            with WatchStream(proxy.address) as s:
                s.create(key=b"k", start_revision=revisions[0])
                s.next()
                s.progress()
                events = list(s.next().events)
                revisions.append(c.put("k", "1").header.revision)
                events += events_until(s, revisions[-1])
                expect("the events", [e.revision for e in events], revisions)
    return "5 watches"


# ---- streams that cannot resume ----

def enable_auth(front):
    with Caller(front) as admin:
        admin.must(auth("UserAdd"), msg((1, "root"), (2, "pw")))
        admin.must(auth("UserGrantRole"), msg((1, "root"), (2, "root")))
        admin.must(auth("AuthEnable"), b"")
        return login(admin, "root", "pw")


def test_proxy_watch_after_its_token_ends(target):
    """Go's client logs in again and resumes after UNAVAILABLE. It would ignore a second `created`."""
    with proxied(target, 1, ["--bcrypt-cost=4"]) as (cluster, proxy):
        token = enable_auth(proxy)
        with Caller(proxy, token) as root, WatchStream(proxy.address, [("token", token)]) as s:
            for lease in (1, 2):
                root.must(LEASE + "LeaseGrant", msg((1, 600), (2, lease)))
            root.must(LOCK + "Lock", msg((1, "l"), (2, 1)))
            waiter = root.channel.unary_unary(LOCK + "Lock").future(msg((1, "l"), (2, 2)), metadata=root.metadata)
            until("the waiter watches", lambda: watchers(cluster) == 1)
            s.create(key=b"k")
            s.next()
            observer = root.channel.unary_stream(ELECTION + "Observe")(msg((1, "l")), metadata=root.metadata, timeout=60)
            next(observer)
            root.must(auth("UserChangePassword"), msg((1, "root"), (2, "other")))  # revokes the token
            cluster.members[0].kill("gatewayd")
            end = s.responses.get(timeout=30)
            expect("what follows `created`", isinstance(end, grpc.RpcError) and end.code(), grpc.StatusCode.UNAVAILABLE)
            expect(f"the cause in '{end.details()}'", "invalid auth token" in end.details(), True)
            expect("the waiter's error", waiter.exception(30).details(), "etcdserver: invalid auth token")
            try:
                raise Failure(f"the observer continues: {next(observer, None)}")
            except grpc.RpcError as e:
                expect("the observer's error", e.details(), "etcdserver: invalid auth token")
    return "a watch, a lock waiter and an observer"


def v2_wait_ends(proxy):
    """Returns an event that is set when a v2 wait, which has begun, breaks off."""
    connection, ended = http.client.HTTPConnection("127.0.0.1", proxy.client_port, timeout=100), threading.Event()
    connection.request("GET", "/v2/keys/k?wait=true")
    response = connection.getresponse()

    def read():
        try:
            response.read()
        except (http.client.IncompleteRead, ConnectionError):
            ended.set()
    threading.Thread(target=read, daemon=True).start()
    return ended


def rolled_back(target, keeps_id, with_auth):
    with proxied(target, 1, ["--bcrypt-cost=4", "--enable-v2"]) as (cluster, proxy), contextlib.ExitStack() as stack:
        member, backup = cluster.members[0], os.path.join(cluster.dir, "backup")
        ask(proxy, "/v3/kv/put", "POST", b'{"key":"YQ=="}')  # an empty store would count as a wiped host
        if with_auth:
            ask(proxy, "/v2/keys/other?value=1", "PUT")
            enable_auth(proxy)
            ROOT.must(member, "DELETE", "auth/roles/conclave-closed")  # The v2 wait is anonymous.
        if keeps_id:
            member.stop()
            shutil.copytree(member.data_dir, backup, ignore=shutil.ignore_patterns("*.sock"))
            member.launch()
        else:
            ctl(member, "snapshot", "save", backup, user="root:pw" if with_auth else None)
        caller = stack.enter_context(Caller(proxy))

        def log_in():
            until("the cluster serves", lambda: caller.call(auth("Authenticate"), msg((1, "root"), (2, "pw")))[0][0] !=
                  grpc.StatusCode.UNAVAILABLE)
            caller.metadata = [("token", login(caller, "root", "pw"))] if with_auth else []
        log_in()
        streams = [stack.enter_context(WatchStream(proxy.address, caller.metadata)) for _ in range(3)]
        for s, key in zip(streams, (b"k", b"k", b"alone")):
            s.create(key=key)
            s.next()
        for _ in range(20):
            caller.must(KV + "Put", msg((1, "k")))
            ask(proxy, "/v2/keys/other?value=1", "PUT")
        caller.must(KV + "Put", msg((1, "alone")))
        for s, count in zip(streams, (20, 20, 1)):
            while count > 0:
                count -= len(s.next().events)
        v2_ended = v2_wait_ends(proxy)
        if not with_auth:
            for lease in (1, 2):
                caller.must(LEASE + "LeaseGrant", msg((1, 600), (2, lease)))
            waiter = [queue_up(caller, LOCK + "Lock", "l", lease) for lease in (1, 2)][1]
        member.stop()
        shutil.rmtree(member.data_dir)
        if keeps_id:
            shutil.copytree(backup, member.data_dir)
        else:
            with open(os.path.join(cluster.dir, "conf.yml"), "w", encoding="utf-8") as f:
                json.dump({"name": member.name, "data-dir": member.data_dir, "initial-cluster": cluster.way()[1],
                           "initial-advertise-peer-urls": member.peer_url}, f)
            run([target.program, "restore", backup, "--config-file", f.name])
        member.launch()
        for s in streams:
            r = s.next(60)
            expect(f"a watch is canceled as compacted: {r.all()}", (r.created, r.canceled, r.compact_revision > 0),
                   (False, True, True))
        expect("the v2 wait has ended", v2_ended.wait(30), True)
        if not with_auth:
            expect("the waiter's error", waiter.exception(30).details(), "mutex: session is expired")
        caller.metadata = []
        log_in()
        s = stack.enter_context(WatchStream(proxy.address, caller.metadata))
        s.create(key=b"k")
        s.next()
        until("a put", lambda: caller.call(KV + "Put", msg((1, "k"), (2, "new")))[0] == OK)
        expect("a new watch", [e.kv.value for e in s.next().events], [b"new"])


def test_proxy_watch_after_a_restore(target):
    for keeps_id, with_auth in ((False, False), (True, False), (True, True)):
        rolled_back(target, keeps_id, with_auth)
    return "a new cluster ID, the same one, and with a token that is gone"
