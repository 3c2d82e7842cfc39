"""A member that lags behind a change of permissions, a logout or a new key of a lease grants nothing by its old state."""

import base64
import contextlib
import functools
import http.client
import json
import os
import queue
import signal
from concurrent.futures import ThreadPoolExecutor

import grpc

from tests.cluster.shared.admin_socket import admin, give_socket
from tests.cluster.shared.auth import BAD_TOKEN, DENIED, EMPTY, READWRITE, login
from tests.cluster.shared.backups import must
from tests.cluster.shared.v2 import NOBODY, User
from tests.lib import Cluster, expect, hold, options, pb, until
from tests.lib.client import ROOT
from tests.lib.wire.calls import CLUSTER, KV, LEASE, MAINT, OK, Caller, auth, outcome_of, rng
from tests.lib.wire.protobuf import fields_of, msg
from tests.parity.tokens import log_out

FLAGS = ["--bcrypt-cost=4", "--election-timeout=3000"]


def add_app(root):
    root.call("Auth/UserAdd", msg((1, "app"), (2, "pw")))
    root.call("Auth/RoleAdd", msg((1, "app")))
    root.call("Auth/RoleGrantPermission", msg((1, "app"), (2, msg((1, READWRITE), (2, "app/"), (3, "app0")))))
    root.call("Auth/UserGrantRole", msg((1, "app"), (2, "app")))


@contextlib.contextmanager
def secured():
    """Yields a follower, root's client at the leader, and a caller at the follower who may use app/."""
    with Cluster(3, FLAGS) as cluster:
        cluster.start().enable_auth()
        follower = cluster.followers()[0]
        with cluster.wait_leader().client() as root, Caller(follower) as app:
            add_app(root)
            app.metadata = [("token", login(app, "app", "pw"))]
            app.must(KV + "Range", rng("app/k"))
            yield follower, root, app


@contextlib.contextmanager
def lagging(member, caller):
    """The member's stored gets no entries. What the caller has started meanwhile arrives there before they do."""
    member.signal("raftd", signal.SIGSTOP)
    try:
        yield
        for _ in range(3):  # Each request passes between gatewayd and stored at most that often.
            caller.call(KV + "Range", msg((1, "app/k"), (7, 1)))
    finally:
        member.signal("raftd", signal.SIGCONT)


def start(caller, path, request):
    return caller.channel.unary_unary(path).future(request, metadata=caller.metadata, timeout=30)


def start_stream(caller, path, request):
    return caller.channel.stream_stream(path)(iter([request]), metadata=caller.metadata, timeout=30)


def outcome(future):
    return outcome_of(future.exception()) if future.exception() else OK


def test_keys_of_a_lease_need_the_permission_when_they_are_listed():
    with secured() as (follower, root, app):
        lease = root.grant(600)
        app.must(LEASE + "LeaseTimeToLive", msg((1, lease), (2, 1)))
        with lagging(follower, app):
            root.put("secret", "v", lease)
            listing = start(app, LEASE + "LeaseTimeToLive", msg((1, lease), (2, 1)))
        expect("the listing", outcome(listing), DENIED)


def test_member_list_needs_a_login_once_auth_is_enabled():
    with Cluster(3, FLAGS) as cluster:
        follower = cluster.start().followers()[0]
        with cluster.wait_leader().client() as client, Caller(follower) as stranger:
            client.call("Auth/UserAdd", msg((1, ROOT[0]), (2, ROOT[1])))
            client.call("Auth/UserGrantRole", msg((1, ROOT[0]), (2, "root")))
            with lagging(follower, stranger):
                client.call("Auth/AuthEnable")
                cluster.user = ROOT
                members = start(stranger, CLUSTER + "MemberList", msg((1, 1)))
            expect("the linearizable list", outcome(members), EMPTY)


def test_no_activity_is_reported_to_a_member_that_has_missed_auth():
    with Cluster(3, FLAGS) as cluster:
        follower, leader = cluster.start().followers()[0], cluster.wait_leader()

        def reports():
            status, text = follower.http("/conclave/activity")
            return status == 200 and leader.name in json.loads(text)["members"]
        until("the leader reports", reports)
        with leader.client() as client:
            client.call("Auth/UserAdd", msg((1, ROOT[0]), (2, ROOT[1])))
            client.call("Auth/UserGrantRole", msg((1, ROOT[0]), (2, "root")))
            follower.signal("stored", signal.SIGSTOP)
            try:
                client.call("Auth/AuthEnable")
                cluster.user = ROOT
                until("the leader wants a login", lambda: leader.http("/conclave/activity")[0] == 401)
                expect("the leader's report", reports(), False)
            finally:
                follower.signal("stored", signal.SIGCONT)


def test_a_token_is_refused_after_its_logout():
    with secured() as (follower, root, app):
        with lagging(follower, app):
            expect("the logout", log_out(follower.cluster.wait_leader(), app.metadata[0][1]), (200, {"revoked": True}))
            root.put("app/k", "later")
            calls = {path: start(app, path, request) for path, request in (
                (KV + "Range", rng("app/k")), (KV + "Put", msg((1, "app/other"))), (LEASE + "LeaseGrant", msg((1, 600))),
                (auth("UserGet"), msg((1, "app"))))}
            watch = start_stream(app, "/etcdserverpb.Watch/Watch", msg((1, rng("app/k"))))
        expect("the outcomes", {path: outcome(call) for path, call in calls.items()}, dict.fromkeys(calls, BAD_TOKEN))
        with contextlib.suppress(grpc.RpcError):
            for response in map(pb.WatchResponse.FromString, watch):
                expect("the watch's events", list(response.events), [])
                if response.canceled:
                    break
        expect("the write", root.get("app/other")[0], None)


@options(cases={"password": [("UserChangePassword", (2, "new"))],
                "namesake": [("UserDelete",), ("UserAdd", (2, "pw")), ("UserGrantRole", (2, "app"))]})
def test_a_watch_shows_nothing_after_its_user_has_lost_the_token(changes):
    with secured() as (follower, root, app):
        with lagging(follower, app):
            for method, *fields in changes:
                root.call(f"Auth/{method}", msg((1, "app"), *fields))
            root.put("app/k", "later")
            watch = start_stream(app, "/etcdserverpb.Watch/Watch", msg((1, rng("app/k"))))
        with contextlib.suppress(grpc.RpcError):
            for response in map(pb.WatchResponse.FromString, watch):
                expect("the watch's events", list(response.events), [])
                if response.canceled:
                    return
        expect("the end of the stream", watch.code(), grpc.StatusCode.UNAVAILABLE)


def test_a_serializable_read_shows_nothing_after_the_logout():
    """gatewayd admits the read from its cache, and the next stored applies the logout and a write before it serves it."""
    body = json.dumps({"key": base64.b64encode(b"app/k").decode(), "serializable": True})
    with secured() as (follower, root, app), contextlib.closing(http.client.HTTPConnection(follower.address, timeout=30)) as c:
        leader, stored, token = follower.cluster.wait_leader(), follower.pid("stored"), login(app, "app", "pw")
        c.request("POST", "/v3/kv/range", body, {"Authorization": token})
        expect("the read before the logout", "header" in json.load(c.getresponse()))
        os.kill(stored, signal.SIGSTOP)
        expect("the logout", log_out(leader, token), (200, {"revoked": True}))
        c.request("POST", "/v3/kv/range", body, {"Authorization": token})
        for _ in range(3):  # The later ones give the first time to reach the follower.
            root.put("app/k", "later")
        follower.kill("stored")
        expect("the keys that the read returns", json.load(c.getresponse()).get("kvs", []), [])


def test_the_leader_checks_a_keep_alive():
    with secured() as (follower, root, app):
        lease = root.grant(600)
        with lagging(follower, app):
            root.put("secret", "v", lease)
            renewal = start_stream(app, LEASE + "LeaseKeepAlive", msg((1, lease)))
        with contextlib.suppress(grpc.RpcError):
            expect("the responses", list(renewal), [])
        expect("the keep-alive", outcome_of(renewal), DENIED)


@options(cases={"logout": [], "password": [("UserChangePassword", (2, "new"))],
                "namesake": [("UserDelete",), ("UserAdd", (2, "pw")), ("UserGrantRole", (2, "app"))]})
def test_a_revoked_token_renews_no_lease(changes):
    """The stream is open before the revocation, and the leader responds before the follower has caught up."""
    with secured() as (follower, root, app):
        lease, requests = root.grant(600), queue.Queue()
        stream = app.channel.stream_stream(LEASE + "LeaseKeepAlive")(iter(requests.get, None), metadata=app.metadata, timeout=60)
        requests.put(msg((1, lease)))
        expect("the TTL before", fields_of(next(stream))[3], [600])
        with lagging(follower, app):
            for method, *fields in changes:
                root.call(f"Auth/{method}", msg((1, "app"), *fields))
            if not changes:
                log_out(follower.cluster.wait_leader(), app.metadata[0][1])
            requests.put(msg((1, lease)))
            requests.put(None)
        with contextlib.suppress(grpc.RpcError):
            expect("the responses", list(stream), [])
        expect("the keep-alive", outcome_of(stream), BAD_TOKEN)


def test_a_token_from_before_auth_was_disabled_renews_no_lease():
    with secured() as (follower, root, app):
        lease = root.grant(600)
        app.must(LEASE + "LeaseTimeToLive", msg((1, lease)))
        with lagging(follower, app), Caller(follower.cluster.wait_leader()) as nobody:
            root.call("Auth/AuthDisable")
            nobody.must(auth("AuthEnable"), b"")
            renewal = start_stream(app, LEASE + "LeaseKeepAlive", msg((1, lease)))
        with contextlib.suppress(grpc.RpcError):
            expect("the responses", list(renewal), [])
        expect(f"the outcome {outcome_of(renewal)}", outcome_of(renewal) in (BAD_TOKEN, EMPTY))


def test_a_keep_alive_stream_outlasts_auth_disable():
    with secured() as (_, root, app):
        lease, requests = root.grant(600), queue.Queue()
        stream = app.channel.stream_stream(LEASE + "LeaseKeepAlive")(iter(requests.get, None), metadata=app.metadata, timeout=60)
        requests.put(msg((1, lease)))
        next(stream)
        root.call("Auth/AuthDisable")
        requests.put(msg((1, lease)))
        requests.put(None)
        expect("the TTLs", [fields_of(response)[3] for response in stream], [[600]])


@options(cases=["leader", "follower"])
def test_a_member_that_cannot_write_auth_enable_serves_no_anonymous_caller(role):
    """The member has the entry in memory, and the other two commit it."""
    with Cluster(3, ["--bcrypt-cost=4", "--election-timeout=10000"], disks=True) as cluster:
        follower, other = cluster.start().followers()
        member = follower if role == "follower" else cluster.leader()
        with other.client() as client, Caller(member) as nobody:
            client.call("Auth/UserAdd", msg((1, ROOT[0]), (2, ROOT[1])))
            client.call("Auth/UserGrantRole", msg((1, ROOT[0]), (2, "root")))
            lease = client.grant(600)
            nobody.must(KV + "Range", rng("k"))
            nobody.first_of_stream(LEASE + "LeaseKeepAlive", msg((1, lease)))
            member.disk.hang()
            client.call("Auth/AuthEnable")
            cluster.user = ROOT
            until("a sync hangs", lambda: member.disk.delayed)
            calls = {"keep-alive": start_stream(nobody, LEASE + "LeaseKeepAlive", msg((1, lease))),
                     "snapshot": start_stream(nobody, MAINT + "Snapshot", b""),
                     "hash": start(nobody, MAINT + "HashKV", b""),
                     "defragmentation": start(nobody, MAINT + "Defragment", b"")}
            hold("the member could respond", 1)
            member.disk.heal()
            for name in "keep-alive", "snapshot":
                with contextlib.suppress(grpc.RpcError):
                    expect(f"the responses to the {name}", len(list(calls[name])), 0)
            expect("the outcomes", {name: outcome(call) for name, call in calls.items()}, dict.fromkeys(calls, EMPTY))


def test_only_the_admin_socket_is_root_without_a_quorum():
    """The member cannot know whether the others have revoked the token."""
    calls = {MAINT + "Defragment": b"", MAINT + "Hash": b"", MAINT + "HashKV": b"", "/conclavepb.History/Leases": b""}
    with Cluster(2, ["--bcrypt-cost=4"]) as cluster:
        member, other = give_socket(cluster.members[0]), cluster.members[1]
        cluster.start().enable_auth()
        with Caller(member) as root, ThreadPoolExecutor() as pool:
            token = login(root, *ROOT)
            root.metadata = [("token", token)]
            root.must(MAINT + "HashKV", b"")
            other.stop()
            routes = {path: pool.submit(member.http, path, body, 30, {"Authorization": token})
                      for path, body in (("/v3/maintenance/snapshot", "{}"), ("/conclave/space", None))}
            started = {path: start(root, path, request) for path, request in calls.items()}
            expect("the calls", {path: outcome(call)[0] for path, call in started.items()},
                   dict.fromkeys(calls, grpc.StatusCode.UNAVAILABLE))
            expect("the routes", {path: route.result()[0] for path, route in routes.items()}, dict.fromkeys(routes, 503))
        must(0, "", *admin(member), "snapshot", "save", os.path.join(member.dir, "saved.db"))
        must(0, "", *admin(member), "defrag")


def test_a_certificate_loses_the_root_role_at_a_member_that_lags():
    with Cluster(3, FLAGS, tls=True) as cluster:
        cluster.start().enable_auth()
        follower = cluster.followers()[0]
        with cluster.wait_leader().client() as root, Caller(follower, credentials=cluster.tls.credentials()) as somebody:
            root.call("Auth/UserAdd", msg((1, "somebody"), (2, "pw")))
            root.call("Auth/UserGrantRole", msg((1, "somebody"), (2, "root")))
            somebody.must(KV + "Range", rng("app/k"))
            with lagging(follower, somebody):
                root.call("Auth/UserRevokeRole", msg((1, "somebody"), (2, "root")))
                call = start(somebody, MAINT + "HashKV", b"")
            expect("the hash", outcome(call), DENIED)


def test_an_old_v2_password_gets_no_snapshot_from_a_member_that_lags():
    with Cluster(3, FLAGS).start() as cluster:
        follower, leader, root = cluster.followers()[0], cluster.wait_leader(), User("root", "old")
        NOBODY.must(follower, "PUT", "auth/users/root", {"user": "root", "password": "old"})
        NOBODY.must(follower, "PUT", "auth/enable")
        with Caller(follower) as caller:
            metadata = [(name.lower(), value) for name, value in root.headers.items()]
            take = functools.partial(caller.channel.unary_stream(MAINT + "Snapshot"), b"", metadata=metadata, timeout=30)
            expect("a snapshot before the change", len(list(take())) > 1)
            with lagging(follower, caller):
                root.must(leader, "PUT", "auth/users/root", {"user": "root", "password": "new"})
                snapshot = take()
                for _ in range(10):  # These give the request time for all its steps.
                    caller.call(KV + "Range", msg((1, "k"), (7, 1)))
            with contextlib.suppress(grpc.RpcError):
                expect("the parts of the snapshot", len(list(snapshot)), 0)
            expect("the snapshot", snapshot.code(), grpc.StatusCode.PERMISSION_DENIED)
