"""A JWT ends with its user's password, for every kind of request, and outlasts other changes for administration."""

import base64
import contextlib
import http.client
import json
import pathlib
import shutil
import signal

import grpc

from tests.cluster.security.test_lagging import FLAGS, lagging, outcome, start, start_stream
from tests.cluster.shared.auth import BAD_TOKEN, login
from tests.cluster.shared.backups import ctl, must
from tests.cluster.shared.snapshots import restore
from tests.lib import Cluster, expect, hold, options, pb, until
from tests.lib.wire.calls import CLUSTER, KV, LEASE, OK, Caller, auth, rng
from tests.lib.wire.protobuf import msg
from tests.parity.test_tokens import jwt

KEY = b"k" * 32
HASH_OF_NEW = base64.b64encode(b"$2b$04$IRPXmbs.h2b/9G8TgMKyD.9C1soe1ntCdhh53gPfrSAtb.jMZTAQO")
MAINTENANCE = "/etcdserverpb.Maintenance/"
USER_LIST = auth("UserList")
ADD = [("UserAdd", (2, "pw")), ("UserGrantRole", (2, "root"))]
CHANGES = {"password": [("UserChangePassword", (2, "new"))], "namesake": [("UserDelete",), *ADD]}
NOT_ON_ETCD = "it accepts such a token for all but keys"
WITH_QUORUM = {auth("RoleAdd"): msg((1, "mine")), auth("AuthDisable"): b"", auth("UserList"): b"",
               LEASE + "LeaseGrant": msg((1, 600)), LEASE + "LeaseLeases": b"", LEASE + "LeaseRevoke": msg((1, 7)),
               LEASE + "LeaseTimeToLive": msg((1, 7)), CLUSTER + "MemberRemove": msg((1, 7)), KV + "Compact": msg((1, 1)),
               MAINTENANCE + "Alarm": msg((1, 2), (2, 7), (3, 1)), KV + "Range": rng("k"), KV + "Put": msg((1, "k")),
               MAINTENANCE + "Defragment": b"", MAINTENANCE + "HashKV": b"",
               KV + "Txn": msg((2, msg((4, msg((2, msg((4, b""))))))))}  # The last one names no key.
LOCAL = {MAINTENANCE + "Status": b"", CLUSTER + "MemberList": b""}


def change(root, changes):
    for method, *fields in changes:
        root.call(f"Auth/{method}", msg((1, "boss"), *fields))


@contextlib.contextmanager
def with_boss(size, *flags):
    """Yields the cluster and root's client at the leader. The user boss has the role root too."""
    with Cluster(size, [*FLAGS, *flags]) as cluster:
        pathlib.Path(cluster.dir, "key").write_bytes(KEY)
        cluster.flags.append(f"--auth-token=jwt,sign-method=HS256,priv-key={cluster.dir}/key")
        cluster.start().enable_auth()
        with cluster.wait_leader().client() as root:
            change(root, ADD)
            yield cluster, root


def token_of(member, password="pw"):
    with Caller(member) as nobody:
        return login(nobody, "boss", password)


def as_of_etcd(token):
    """The same token with only the claims that etcd writes."""
    claims = json.loads(base64.urlsafe_b64decode(token.split(".")[1] + "=="))
    return jwt(KEY, json.dumps({name: claims[name] for name in ("username", "revision", "exp")}))


def ask(member, token, path=USER_LIST, request=b""):
    with Caller(member, token) as caller:
        return caller.call(path, request)[0]


def expect_refused(member, token):
    calls = WITH_QUORUM | LOCAL
    expect("the calls", {path: ask(member, token, path, request) for path, request in calls.items()},
           dict.fromkeys(calls, BAD_TOKEN))
    with Caller(member, token) as caller:
        expect("a keep-alive", outcome(start_stream(caller, LEASE + "LeaseKeepAlive", msg((1, 7)))), BAD_TOKEN)
    for path, body in ("/conclave/activity", None), ("/conclave/status", None), ("/v3/maintenance/snapshot", "{}"):
        status, text = member.http(path, body, 30, {"Authorization": token})
        expect(f"{path} is refused: {status}", status == 401 or "invalid auth token" in text)


@options(cases=CHANGES, not_on_etcd=NOT_ON_ETCD)
def test_jwt_ends_with_the_password(changes):
    with with_boss(1) as (cluster, root):
        member = cluster.members[0]
        token = token_of(member)
        tokens = [token, as_of_etcd(token)]
        for i, token in enumerate(tokens * 2):
            expect("one of a series of changes", ask(member, token, auth("RoleAdd"), msg((1, f"role{i}"))), OK)
        change(root, changes)
        for token in tokens:
            expect_refused(member, token)
        kept = token_of(member, "new" if len(changes) == 1 else "pw")
        root.call("Auth/RoleAdd", msg((1, "later")))
        current = as_of_etcd(token_of(member, "new" if len(changes) == 1 else "pw"))
        member.stop()
        cluster.start()
        for token in tokens:
            expect_refused(member, token)
        expect("tokens of the new password after the restart", [ask(member, kept), ask(member, current)], [OK, OK])


@options(not_on_etcd=NOT_ON_ETCD)
def test_jwt_of_another_history_is_refused():
    """A token of another cluster with the same key can have an auth revision that this cluster has not reached."""
    with with_boss(1) as (cluster, root):
        member = cluster.members[0]
        claims = json.loads(base64.urlsafe_b64decode(token_of(member).split(".")[1] + "=="))
        token = jwt(KEY, json.dumps(claims | {"revision": 1000}))
        expect_refused(member, token)
        expect_refused(member, as_of_etcd(token))
        expect_refused(member, jwt(KEY, json.dumps(claims | {"revision": 1000, "username": "absent"})))
        change(root, CHANGES["password"])
        expect_refused(member, token)
        expect_refused(member, as_of_etcd(token))


@options(not_on_etcd=NOT_ON_ETCD)
def test_jwt_from_after_the_backup_stays_refused():
    """The restored cluster makes as many changes as the token has seen, one of which is a new password."""
    with with_boss(1) as (cluster, root):
        member, backup = cluster.members[0], f"{cluster.dir}/backup.db"
        must(0, "", *ctl(member), "--user=boss:pw", "snapshot", "save", backup)
        root.call("Auth/RoleAdd", msg((1, "later")))
        token = as_of_etcd(token_of(member))
        member.stop()
        shutil.rmtree(member.data_dir)
        restore(cluster, backup)
        cluster.start()
        expect("the new password", ask(member, token_of(member), auth("UserChangePassword"), msg((1, "boss"), (2, "new"))), OK)
        expect_refused(member, token)
        expect("a token of the restored cluster", ask(member, as_of_etcd(token_of(member, "new"))), OK)


@options(cases=CHANGES, not_on_etcd=NOT_ON_ETCD)
def test_member_that_lags_refuses_the_old_jwt_and_accepts_the_new(changes):
    with with_boss(3) as (cluster, root):
        follower, leader = cluster.followers()[0], cluster.wait_leader()
        with Caller(follower, token_of(follower)) as old:
            old.must(auth("UserList"), b"")
            with lagging(follower, old):
                change(root, changes)
                root.put("k", "later")
                new = Caller(follower, token_of(leader, "new" if len(changes) == 1 else "pw"))
                calls = {path: start(old, path, request) for path, request in WITH_QUORUM.items()}
                watch = start_stream(old, "/etcdserverpb.Watch/Watch", msg((1, rng("k"))))
                accepted = start(new, auth("UserList"), b"")
            with new:
                expect("the new token", outcome(accepted), OK)
            expect("the outcomes", {path: outcome(call) for path, call in calls.items()}, dict.fromkeys(calls, BAD_TOKEN))
            with contextlib.suppress(grpc.RpcError):
                for response in map(pb.WatchResponse.FromString, watch):
                    expect("the watch's events", list(response.events), [])
                    if response.canceled:
                        break


@options(cases={"password": ([], CHANGES["password"]), "deleted": ([("UserDelete",)], ADD)},
         not_on_etcd="it has no v2 API that v3 users protect")
def test_member_that_lags_refuses_the_old_jwt_for_v2_users(changes):
    applied, missed = changes
    with with_boss(3) as (cluster, root), contextlib.ExitStack() as stack:
        follower = cluster.followers()[0]
        token = token_of(follower)
        until("the token is accepted", lambda: follower.http("/v2/auth/users", None, 30, {"Authorization": token})[0] == 200)
        old = stack.enter_context(Caller(follower, token))
        connection = stack.enter_context(contextlib.closing(http.client.HTTPConnection(follower.address, timeout=30)))
        change(root, applied)
        ask(follower, token)  # It waits for a read index.
        with lagging(follower, old):
            change(root, missed)
            connection.request("PUT", "/v2/auth/users/root", '{"user": "root", "password": "mine"}',
                               {"Authorization": token, "Content-Type": "application/json"})
        expect("the new v2 user", connection.getresponse().status, 401)


@options(not_on_etcd=NOT_ON_ETCD)
def test_jwt_ends_with_a_password_that_arrives_in_a_snapshot():
    with with_boss(3, "--snapshot-count=10", "--snapshot-catchup-entries=5") as (cluster, root):
        follower, leader = cluster.followers()[0], cluster.wait_leader()
        token = token_of(follower)
        tokens = [token, as_of_etcd(token)]
        expect("before the change", [ask(follower, token) for token in tokens], [OK, OK])
        follower.stop()
        change(root, CHANGES["password"])
        kept, index = token_of(leader, "new"), leader.status().raftIndex

        def has_dropped_the_change():
            root.put("k", "v")
            return leader.raft_log_start() > index
        until("the leader has shortened its log", has_dropped_the_change)
        cluster.start()
        until("the snapshot has arrived", lambda: "received the state at index" in follower.log())
        until("the new token is accepted", lambda: ask(follower, kept) == OK)
        for token in tokens:
            expect_refused(follower, token)


@options(network=True, not_on_etcd=NOT_ON_ETCD)
def test_jwt_renews_no_lease_while_its_password_arrives_in_a_snapshot():
    """gatewayd finds the keep-alive before the news of the snapshot, so it takes the caller from its cache."""
    with with_boss(3, "--snapshot-count=10", "--snapshot-catchup-entries=5") as (cluster, root):
        follower, leader = cluster.followers()[0], cluster.wait_leader()
        body, headers = json.dumps({"ID": root.grant(600)}), {"Authorization": token_of(follower)}
        with contextlib.closing(http.client.HTTPConnection(follower.address, timeout=30)) as c:
            c.request("POST", "/v3/lease/keepalive", body, headers)
            expect("the keep-alive before", b'"TTL"' in c.getresponse().read())
            cluster.links.cut(follower)
            follower.kill("raftd")  # Otherwise TCP delivers the entries after the cut, and no snapshot is needed.
            change(root, CHANGES["password"])
            index = leader.status().raftIndex

            def has_dropped_the_change():
                root.put("k", "v")
                return leader.raft_log_start() > index
            until("the leader has shortened its log", has_dropped_the_change)
            follower.signal("gatewayd", signal.SIGSTOP)
            try:
                c.request("POST", "/v3/lease/keepalive", body, headers)
                cluster.links.heal()
                until("the snapshot has arrived", lambda: "received the state at index" in follower.log())
                hold("stored activates the snapshot", 0.5)
            finally:
                follower.signal("gatewayd", signal.SIGCONT)
            response = c.getresponse().read()
            expect(f"the keep-alive is refused: {response}", b"invalid auth token" in response)


@options(not_on_etcd=NOT_ON_ETCD)
def test_jwt_that_ends_during_a_slow_hash_sets_no_password():
    """Whichever request is first, root's password must be the one that remains."""
    with with_boss(1, "--bcrypt-cost=13") as (cluster, root), Caller(cluster.members[0], token_of(cluster.members[0])) as old:
        call = start(old, auth("UserChangePassword"), msg((1, "boss"), (2, "mine")))
        for _ in range(3):  # These give the call time to reach the hash.
            old.call(auth("UserList"), b"")
        change(root, [("UserChangePassword", (3, HASH_OF_NEW))])
        expect(f"the outcome {outcome(call)}", outcome(call) in (OK, BAD_TOKEN))
        expect("a login with root's password", ask(cluster.members[0], token_of(cluster.members[0], "new")), OK)
