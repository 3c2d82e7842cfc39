"""Calls with several steps outlast changes of users and roles, and give a user nothing that it has lost."""

import concurrent.futures
import contextlib
import itertools
import json
import pathlib
import threading
from collections.abc import Callable, Iterator

import grpc

from tests.lib import Client, Cluster, error_of, expect, expect_in, options, pb, until, wire
from tests.lib.wire.protobuf import fields_of, msg
from tests.parity.tokens import add_reader, flags, log_out, show

WAITS = {"lock": "/v3lockpb.Lock/Lock", "campaign": "/v3electionpb.Election/Campaign"}
READ, READ_WRITE = 0, 2
WAIT_S = 60


def permit(root: Client, role: str, kind: int) -> None:
    """For the keys below q."""
    root.call("Auth/RoleGrantPermission", msg((1, role), (2, msg((1, kind), (2, "q"), (3, "r")))))


def add_waiter(root: Client, name: str) -> tuple[str, str]:
    user = add_reader(root, name, "k")
    permit(root, name, READ_WRITE)
    return user


def change_auth(root: Client) -> None:
    root.call("Auth/RoleAdd", msg((1, "other")))
    root.call("Auth/RoleDelete", msg((1, "other")))


@contextlib.contextmanager
def constantly(*changes: Callable[[], object]) -> Iterator[None]:
    """Repeats each change in a thread of its own."""
    done = threading.Event()

    def repeat(change: Callable[[], object]) -> None:
        while not done.is_set():
            change()

    with concurrent.futures.ThreadPoolExecutor(len(changes)) as pool:
        runs = [pool.submit(repeat, change) for change in changes]
        try:
            yield
        finally:
            done.set()
    for run in runs:
        run.result()


def metadata_of(client: Client) -> list[tuple[str, str]]:
    if client.user and not client.token:
        client.log_in()
    return [("token", client.token)] if client.token else []


class Queue:
    """A lock or an election that `root` holds."""

    def __init__(self, root: Client, kind: str, name: str = "q") -> None:
        self.root, self.method, self.name = root, WAITS[kind], f"{name}-{kind}"
        self.holder = root.grant(600)
        root.call(self.method, msg((1, self.name), (2, self.holder)))

    def length(self) -> int:
        return self.root.range(f"{self.name}/", prefix=True).count

    def join(self, client: Client) -> grpc.Future:
        before = self.length()
        call = client.channel.unary_unary(self.method).future(
            msg((1, self.name), (2, self.root.grant(600))), timeout=WAIT_S, metadata=metadata_of(client), wait_for_ready=True)
        until("the waiter is queued", lambda: self.length() > before)
        return call

    def release(self) -> None:
        self.root.call("Lease/LeaseRevoke", msg((1, self.holder)))


def failure_of(call: grpc.Future) -> str:
    return call.exception().details() if call.exception() else ""


@contextlib.contextmanager
def with_auth(*more: str, ttl_s: int = 600) -> Iterator[tuple[Cluster, Client]]:
    with Cluster(1, [*flags(ttl_s), *more]) as cluster:
        cluster.start().enable_auth()
        yield cluster, cluster.client()


def test_waiters_and_observers_outlast_a_change() -> None:
    with with_auth() as (cluster, root):
        user = add_waiter(root, "ann")
        for node in cluster.members + ([] if cluster.target.is_etcd else [cluster.add_proxy()]):
            ann = cluster.client(node, user=user)
            for kind in WAITS:
                queue = Queue(root, kind, f"q{node.name}")
                observer = ann.channel.unary_stream("/v3electionpb.Election/Observe")(
                    msg((1, queue.name)), timeout=WAIT_S, metadata=metadata_of(ann), wait_for_ready=True)
                next(observer)
                leaver, winner = queue.join(ann), queue.join(ann)
                change_auth(root)
                leaver.cancel()
                if cluster.target.is_etcd:  # It withdraws a key without the caller's token.
                    root.call("Lease/LeaseRevoke", msg((1, root.range(
                        f"{queue.name}/", prefix=True, sort_target=2, sort_order=1).kvs[1].lease)))
                until("the key of the canceled call is gone", lambda queue=queue: queue.length() == 2)
                change_auth(root)
                queue.release()
                expect(f"the error of the {kind} at {node}", failure_of(winner), "")
                (key,) = root.range(f"{queue.name}/", prefix=True).kvs
                expect("the revision in the header", fields_of(fields_of(winner.result())[1][0])[3][0] >= key.create_revision)
                expect("the next leader", fields_of(fields_of(next(observer))[2][0])[1], [key.key])
                observer.cancel()


@options(cases=["password", "jwt", "expiry"], not_on_etcd="etcd fails these calls too, but leaves their keys")
def test_waiter_with_a_void_token_leaves_the_queue(cause: str) -> None:
    with Cluster(1, flags(3 if cause == "expiry" else 600)) as cluster:
        if cause == "jwt":
            pathlib.Path(cluster.dir, "key").write_bytes(b"k" * 32)
            cluster.flags.append(f"--auth-token=jwt,sign-method=HS256,priv-key={cluster.dir}/key")
        cluster.start().enable_auth()
        root = cluster.client()
        user = add_waiter(root, "ann")
        queues, clients = [Queue(root, kind) for kind in WAITS], [cluster.client(user=user) for _ in WAITS]
        calls = [queue.join(client) for queue, client in zip(queues, clients)]
        if cause == "expiry":
            until("the tokens expire", lambda: all(show(cluster.members[0], c.token, passive=True) is False for c in clients), pause_s=0.2)
        root.call("Auth/UserChangePassword", msg((1, "ann" if cause == "password" else "root"), (2, root.user[1])))
        for queue, call in zip(queues, calls):
            queue.release()
            expect_in("revision of auth store is old" if cause == "jwt" else "invalid auth token", failure_of(call))
            until("the queue is empty", lambda queue=queue: queue.length() == 0)


@options(not_on_etcd="etcd has no logout")
def test_waiter_does_not_win_after_its_logout() -> None:
    """A paused gatewayd hears of the logout and of the release at once."""
    with Cluster(3, [*flags(600), "--child-watchdog-timeout=10m"]) as cluster:
        cluster.start().enable_auth()
        member, other = cluster.members[:2]
        root = cluster.client(other)
        user = add_waiter(root, "ann")
        for is_paused, kind in itertools.product((False, True), WAITS):
            queue, clients = Queue(root, kind, f"q{is_paused}"), [cluster.client(member, user=user) for _ in range(2)]
            leaver, winner = (queue.join(client) for client in clients)
            paused = member.pause(["gatewayd"] * is_paused)
            expect("the logout", log_out(other, clients[0].token)[0], 200)
            queue.release()
            member.resume(paused)
            expect_in("invalid auth token", failure_of(leaver))
            expect("the error of the user's other session", failure_of(winner), "")
            expect("the keys in the queue", queue.length(), 1)


@options(not_on_etcd="etcd lets a user win who may only read")
def test_waiter_without_the_permission_does_not_win() -> None:
    with with_auth() as (cluster, root):
        losses = {"read-only": lambda name: permit(root, name, READ),
                  "roleless": lambda name: root.call("Auth/UserRevokeRole", msg((1, name), (2, name))),
                  "deleted": lambda name: root.call("Auth/UserDelete", msg((1, name)))}
        for name, lose in losses.items():
            client = cluster.client(user=add_waiter(root, name))
            queues = [Queue(root, kind, f"q{name}") for kind in WAITS]
            calls = [queue.join(client) for queue in queues]
            lose(name)
            for queue, call in zip(queues, calls):
                queue.release()
                expect(f"the {name} user fails", failure_of(call).endswith(("permission denied", "invalid auth token")))
        cluster.members[0].wait_log("cannot withdraw a lock or election waiter")


def test_waiter_with_a_certificate_outlasts_enable_and_disable() -> None:
    with Cluster(1, flags(600), tls=True) as cluster:
        somebody = cluster.start().client()
        add_waiter(somebody, "somebody")
        queues = [Queue(somebody, kind) for kind in WAITS]
        calls = [queue.join(somebody) for queue in queues]
        cluster.enable_auth()
        root = cluster.client()
        queues[0].release()
        expect("the error after auth enable", failure_of(calls[0]), "")
        root.call("Auth/AuthDisable")
        queues[1].release()
        expect("the error after auth disable", failure_of(calls[1]), "")


@options(not_on_etcd="etcd fails a request that meets a change")
def test_requests_during_constant_changes() -> None:
    with with_auth() as (cluster, root):
        ann = cluster.client(user=add_waiter(root, "ann"))
        lease = ann.grant(600)

        def once(path: str, request: bytes) -> bytes:
            return ann.channel.unary_unary(path)(request, timeout=WAIT_S, metadata=metadata_of(ann))

        ann.put("q", "v", lease)
        with constantly(lambda: change_auth(root)), ann.stream("Lease/LeaseKeepAlive", pb.LeaseKeepAliveResponse, WAIT_S) as stream:
            for _ in range(20):
                key = fields_of(once(WAITS["lock"], msg((1, "q"), (2, lease))))[2][0]
                once("/v3lockpb.Lock/Unlock", msg((1, key)))
                once("/etcdserverpb.KV/Put", msg((1, "q2")))
                for _ in range(20):
                    stream.send(pb.LeaseKeepAliveRequest(ID=lease))
                    expect("the renewed TTL", next(stream).TTL, 600)


@options(cases=["roles", "passwords", "certificate"], not_on_etcd="etcd fails a request that meets a change")
def test_watches_begin_during_constant_changes(case: str) -> None:
    with Cluster(1, flags(600), tls=case == "certificate") as cluster:
        cluster.start().enable_auth()
        root = cluster.client()
        user = add_waiter(root, "somebody")
        add_reader(root, "other-user")
        changes = itertools.count()

        def change() -> None:
            if case == "passwords":
                root.call("Auth/UserChangePassword", msg((1, "other-user"), (2, "pw")))
            else:
                change_auth(root)
            next(changes)

        for node in cluster.members if case == "certificate" else [*cluster.members, cluster.add_proxy()]:
            client = cluster.client(node, user=user)
            client.user = None if case == "certificate" else user
            with client.stream("Watch/Watch", pb.WatchResponse, WAIT_S) as stream, constantly(change):
                for _ in range(4):
                    keys = [b"q", b"z", b"q"] * 100
                    for key in keys:
                        stream.send(pb.WatchRequest(create_request=pb.WatchCreateRequest(key=key)))
                    for key in keys:
                        expect(f"the refusal of {key} at {node}", next(stream).cancel_reason.rpartition(": ")[2],
                               "permission denied" if key == b"z" else "")
        expect("there were changes", next(changes) > 0)


@options(not_on_etcd="its snapshots have no v2 keys")
def test_v2_root_during_constant_changes() -> None:
    login, roles = wire.basic("root:pw"), itertools.count()
    with Cluster(1, flags(600)) as cluster:
        member = cluster.start().members[0]
        client = member.client()

        def must(method: str, path: str, body: dict | bytes = b"") -> None:
            status, _, text = wire.http_call(member.endpoint(WAIT_S), method, path, body, login)
            expect(f"{method} {path}: {status} {text}", status in (200, 201))

        def add_role() -> None:
            name = f"r{next(roles)}"
            must("PUT", f"/v2/auth/roles/{name}", {"role": name})

        must("PUT", "/v2/auth/users/root", {"user": "root", "password": "pw"})
        must("PUT", "/v2/auth/roles/guest", {"role": "guest"})
        must("PUT", "/v2/auth/enable")
        metadata = [("authorization", login["Authorization"])]
        with constantly(add_role, add_role, add_role):
            for _ in range(20):
                must("PUT", "/v2/keys/k", b"value=v")
                must("GET", "/v2/keys/k?quorum=true")
                expect("a snapshot", list(client.channel.unary_stream("/etcdserverpb.Maintenance/Snapshot")(b"", WAIT_S, metadata)) != [])
                expect_in("root user does not exist",
                          failure_of(client.channel.unary_unary("/etcdserverpb.Auth/AuthEnable").future(b"", WAIT_S, metadata)))


@options(not_on_etcd="etcd before 3.5.28 checks no keep-alive")
def test_keep_alives_before_the_end_of_their_stream_get_responses() -> None:
    with Cluster(3, flags(600)) as cluster:
        cluster.start().enable_auth()
        root = cluster.client()
        user, permitted, forbidden = add_waiter(root, "ann"), [root.grant(600) for _ in range(3)], root.grant(600)
        root.put("q", "v", permitted[0])
        root.put("secret", "v", forbidden)
        for node, count in itertools.product([cluster.wait_leader(), cluster.followers()[0], cluster.add_proxy()], (0, 1, 5, 1500)):
            ann, leases = cluster.client(node, user=user), [permitted[i % 3] for i in range(count)]
            for last, error in (msg((1, forbidden)), "permission denied"), (b"\x08", "unmarshal"):
                requests = [*(msg((1, lease)) for lease in leases), last, msg((1, permitted[0]))]
                call = ann.channel.stream_stream("/etcdserverpb.Lease/LeaseKeepAlive")(iter(requests), WAIT_S, metadata_of(ann))
                renewed = []
                with contextlib.suppress(grpc.RpcError):
                    renewed.extend(pb.LeaseKeepAliveResponse.FromString(response).ID for response in call)
                expect(f"the responses at {node} before {call.details()}", renewed, leases)
                expect_in(error, call.details())
            body = "".join(json.dumps({"ID": lease}) for lease in [*leases, forbidden, permitted[0]])
            *results, end = node.http("/v3/lease/keepalive", body, WAIT_S, {"Authorization": ann.token})[1].splitlines()
            expect(f"the JSON responses at {node}", [int(json.loads(line)["result"]["ID"]) for line in results], leases)
            expect_in("permission denied", end)


@options(not_on_etcd="etcd before 3.5.28 lists all leases for anybody")
def test_list_of_leases_is_checked_as_it_is_shown() -> None:
    """The list takes several steps, during which the forbidden key or its lease goes."""
    forbidden, others = 2**62, 6000
    with with_auth() as (cluster, root):
        ann = cluster.client(user=add_waiter(root, "ann"))

        def start(client: Client, method: str, request: bytes) -> grpc.Future:
            return client.channel.unary_unary(f"/etcdserverpb.{method}").future(request, timeout=WAIT_S, metadata=metadata_of(client))

        for first in range(1, others, 500):
            for call in [start(root, "Lease/LeaseGrant", msg((1, 600), (2, first + i))) for i in range(500)]:
                call.result()
        for attempt in range(60):
            error_of(root.call, "Lease/LeaseGrant", msg((1, 600), (2, forbidden)))
            revision = root.put("secret", "v", forbidden).header.revision
            removal = ("Lease/LeaseRevoke", msg((1, forbidden))) if attempt % 2 else ("KV/DeleteRange", msg((1, "secret")))
            calls = [start(ann, "Lease/LeaseLeases", b""), start(root, *removal), start(ann, "Lease/LeaseLeases", b"")]
            for call in calls[::2]:
                if failure_of(call):
                    expect_in("permission denied", failure_of(call))
                else:
                    expect("the list is of a revision without the key",
                           pb.LeaseLeasesResponse.FromString(call.result()).header.revision > revision)
            calls[1].result()
        expect("the leases in the end", len(ann.call("Lease/LeaseLeases", b"", pb.LeaseLeasesResponse).leases), others)
