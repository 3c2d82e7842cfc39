"""A live client keeps its lease through the cluster's trouble, and an abandoned lease still expires."""

import concurrent.futures
import contextlib
import json
import pathlib
import threading
import time

import grpc

from tests.cluster.shared.auth import login
from tests.lib import Cluster, RpcError, error_of, expect, hold, options, pb, throughout, until
from tests.lib.client import ROOT
from tests.lib.wire.calls import LEASE, Caller
from tests.lib.wire.protobuf import msg
from tests.parity.tokens import log_out

OUTAGE_S = 8


@contextlib.contextmanager
def repeating(action, pause_s):
    """Runs the action in the background, whatever its calls come to."""
    stopping = threading.Event()

    def run():
        while not stopping.is_set():
            error_of(action)
            stopping.wait(pause_s)

    thread = threading.Thread(target=run, daemon=True)
    thread.start()
    try:
        yield
    finally:
        stopping.set()
        thread.join()


def ttl_of(client, lease):
    return until("the remaining TTL is known", lambda: [client.time_to_live(lease)], despite=RpcError)[0]


def wait_recorded(client, lease):
    """Waits until the deadline of a lease with a TTL of 600 s is in the log."""
    until("its deadline is recorded", lambda: ttl_of(client, lease) < 598, pause_s=0.1)


@contextlib.contextmanager
def partition(cluster):
    cluster.links.cut(cluster.members, cluster.members)
    yield
    cluster.end_faults()


@contextlib.contextmanager
def all_down(cluster):
    for member in cluster.members:
        member.crash()
    yield
    cluster.start()


@contextlib.contextmanager
def stalled(cluster):
    pids = [pid for member in cluster.members for pid in member.pause(["stored"])]
    yield
    cluster.members[0].resume(pids)


@contextlib.contextmanager
def hung_disks(cluster):
    for member in cluster.members:
        member.disk.hang()
    yield
    cluster.end_faults()


OUTAGES = {outage.__name__: outage for outage in (partition, all_down, stalled, hung_disks)}


@options(network=True, cases=list(OUTAGES), timeout_s=400)
def test_outage(name):
    with Cluster(3, disks=name == "hung_disks") as cluster:
        member, client = cluster.start().members[0], cluster.client()
        long, live = client.grant(600), client.grant(6)
        with repeating(lambda: client.keep_alive(live, timeout=2), 0.5):
            wait_recorded(client, long)
            abandoned = client.grant(4)
            key = json.loads(member.http("/v2/keys/queue?value=v&ttl=7", "")[1])["node"]["key"]
            until("the v2 deadline is recorded", lambda: ttl_of(client, abandoned) < 3)
            began, before = time.monotonic(), ttl_of(client, long)
            with OUTAGES[name](cluster):
                hold("the outage lasts", OUTAGE_S)
            counted, elapsed = before - ttl_of(client, long), time.monotonic() - began
            # Hung disks show only at the next clock entry, and TTLs are rounded.
            expect(f"{counted} of {elapsed:.1f} s have counted", counted <= elapsed - OUTAGE_S + 2.5)
            until("the v2 key expires", lambda: member.http(f"/v2/keys{key}")[0] == 404)
            expect("the abandoned lease outlives the v2 key", ttl_of(client, abandoned) >= 0)
            until("the abandoned lease expires", lambda: ttl_of(client, abandoned) < 0, 60, pause_s=0.1)
            expect("the live client's lease exists", ttl_of(client, live) >= 0)


def test_leader_changes_do_not_keep_an_abandoned_lease():
    with Cluster(3) as cluster:
        client = cluster.start().client()
        abandoned, live = client.grant(3), client.grant(5)
        client.keep_alive(abandoned)

        def change_and_check():
            cluster.move_leader(cluster.followers()[0])
            return ttl_of(client, abandoned) < 0

        with repeating(lambda: client.keep_alive(live), 0.5):
            until("the abandoned lease expires", change_and_check, 90)
            expect("the live client's lease exists", ttl_of(client, live) >= 0)


def start_with(cluster, tokens):
    """`tokens` is "simple", "jwt", or "none" for a cluster without authentication."""
    cluster.flags.append("--bcrypt-cost=4")
    if tokens == "jwt":
        pathlib.Path(cluster.dir, "secret").write_text("s" * 32, encoding="ascii")
        cluster.flags.append(f"--auth-token=jwt,sign-method=HS256,priv-key={cluster.dir}/secret,ttl=10m")
    cluster.start()
    if tokens != "none":
        cluster.enable_auth()
    return cluster


@options(cases=["none", "simple", "jwt"])
def test_keep_alives_need_no_disk(tokens):
    with Cluster(3, ["--election-timeout", "10000"], disks=True) as cluster:
        client = start_with(cluster, tokens).client()
        lease = client.grant(60)
        client.keep_alive(lease)
        with hung_disks(cluster):
            expect("a put fails", error_of(client.put, "key", timeout=0.5))
            throughout("keep-alives succeed", lambda: client.keep_alive(lease) == 60, 3, 0.5)


def renews(stream, lease):
    stream.send(pb.LeaseKeepAliveRequest(ID=lease))
    return next(stream).TTL > 0


@options(cases={f"{role}-{tokens}": (role, tokens) for role in ("follower", "leader") for tokens in ("none", "simple", "jwt")})
def test_keep_alives_pass_a_hung_disk(case):
    """The client knows only that member, and the others go on committing."""
    role, tokens = case
    with Cluster(3, ["--election-timeout", "10000"], disks=True) as cluster:
        follower, other = start_with(cluster, tokens).followers()
        member = follower if role == "follower" else cluster.leader()
        client, writer = member.client(), other.client()
        writer.put("key")
        lease = client.grant(60)
        with client.stream("Lease/LeaseKeepAlive", pb.LeaseKeepAliveResponse, 30) as stream:
            expect("the first keep-alive", renews(stream, lease))
            term = client.status().raftTerm
            member.disk.hang()
            with repeating(lambda: writer.put("key", timeout=0.5), 0.1):
                until("a sync hangs", lambda: member.disk.delayed)
                throughout("keep-alives succeed", lambda: renews(stream, lease), 2, 0.2)
            expect("the term, which changes once a hung leader gives up", writer.status().raftTerm, term)
            member.disk.heal()


@options(cases=["logout", "password"])
def test_hung_leader_acknowledges_no_revoked_token(change):
    """The followers commit and acknowledge the revocation, which the leader cannot apply."""
    with Cluster(3, ["--election-timeout", "10000"], disks=True) as cluster, concurrent.futures.ThreadPoolExecutor() as pool:
        follower = start_with(cluster, "simple").followers()[0]
        leader, root = cluster.leader(), follower.client()
        lease = root.grant(60)
        with Caller(leader) as caller:
            token = login(caller, *ROOT)

            def keep_alive():
                call = caller.channel.stream_stream(LEASE + "LeaseKeepAlive")
                with contextlib.suppress(grpc.RpcError):
                    return list(call(iter([msg((1, lease))]), metadata=[("token", token)], timeout=30))
                return []

            expect("the keep-alive before", keep_alive())
            leader.disk.hang()
            if change == "logout":
                log_out(follower, token)
            else:
                root.call("Auth/UserChangePassword", msg((1, "root"), (2, "new")))
            responses = pool.submit(keep_alive)
            hold("the leader could respond", 1)
            leader.disk.heal()
            expect("the responses", responses.result(), [])


@options(cases=["none", "other-token"])
def test_lease_outlasts_a_hung_follower(logout):
    """After the logout of another token of the same user, the response has to wait for the follower's disk."""
    with Cluster(3, disks=True) as cluster:
        member = start_with(cluster, "simple").followers()[0]
        leader = cluster.leader()
        client, writer = member.client(), leader.client()
        with Caller(leader) as caller:
            other_token = login(caller, *ROOT)
        writer.put("key")
        lease = client.grant(3)
        with client.stream("Lease/LeaseKeepAlive", pb.LeaseKeepAliveResponse, 30) as stream:
            expect("the first keep-alive", renews(stream, lease))
            member.disk.hang()
            writer.put("key", lease=lease)
            if logout == "other-token":
                log_out(leader, other_token)
            with repeating(lambda: stream.send(pb.LeaseKeepAliveRequest(ID=lease)), 0.5):
                throughout("the lease exists", lambda: writer.range("key").kvs, 4, 0.2)
                member.disk.heal()
                expect("the TTLs", {next(stream).TTL for _ in range(10)}, {3})


def revoke(client, lease):
    """Returns the error, or None. A lease that is not found counts as revoked."""
    error = error_of(client.call, "Lease/LeaseRevoke", msg((1, lease)), timeout=60)
    return None if "lease not found" in str(error) else error


def test_revocation_waits_for_a_slow_leader():
    """Its stored would renew the lease until it has applied the entry. A repeated request must not say more than the first."""
    with Cluster(3, ["--election-timeout", "10000"]) as cluster, concurrent.futures.ThreadPoolExecutor() as pool:
        follower = cluster.start().followers()[0]
        leader, client = cluster.leader(), follower.client()
        lease = client.grant(600)
        client.put("key", lease=lease)
        pids = leader.pause(["stored"])
        revocations = [pool.submit(revoke, client, lease) for _ in range(2)]
        until("the follower has applied it", lambda: not client.range("key", serializable=True).kvs)
        client.put("other")
        throughout("no revocation is acknowledged", lambda: not any(r.done() for r in revocations), 1, 0.1)
        leader.resume(pids)
        expect("their errors", [r.result() for r in revocations], [None, None])
        expect("keep-alives", [member.client().keep_alive(lease) for member in cluster.members], [0] * 3)
        expect("remaining TTLs", [ttl_of(member.client(), lease) for member in cluster.members], [-1] * 3)


def revoke_behind_the_leader(leader, old, other):
    lease = until("a grant", lambda: other.grant(600), despite=RpcError)
    until("a keep-alive", lambda: old.keep_alive(lease), despite=RpcError)
    pids = leader.pause(["raftd"])
    until("the lease is revoked", lambda: revoke(other, lease) is None)
    with contextlib.suppress(RpcError):
        expect("the TTL from the old leader", old.keep_alive(lease, timeout=0.3), 0)
    leader.resume(pids)
    expect("the TTL once it follows", until("it responds", lambda: [old.keep_alive(lease)], despite=RpcError), [0])


def test_deposed_leader_renews_no_revoked_lease():
    """The election is over before the last read index of the old leader has run out."""
    with Cluster(3, ["--heartbeat-interval", "20", "--election-timeout", "200"]) as cluster:
        clients = {member: member.client() for member in cluster.start().members}
        for _ in range(3):
            leader = cluster.wait_leader()
            other = next(client for member, client in clients.items() if member is not leader)
            revoke_behind_the_leader(leader, clients[leader], other)


def test_lease_does_not_expire_behind_a_slow_keep_alive():
    """The first keep-alive of `slow` needs an entry, and those of `short` queue behind it in one stream."""
    with Cluster(1, disks=True) as cluster:
        member = cluster.start().members[0]
        client = cluster.client()
        slow = client.grant(600)
        wait_recorded(client, slow)
        short = client.grant(2)
        with client.stream("Lease/LeaseKeepAlive", pb.LeaseKeepAliveResponse, 120) as stream, \
                repeating(lambda: stream.send(pb.LeaseKeepAliveRequest(ID=short)), 0.3):
            expect("the first keep-alive", next(stream).TTL, 2)
            member.disk.slow(2.5)  # One sync outlasts the TTL, and two stay well within the request timeout.
            until("a sync is slow", lambda: member.disk.delayed)
            stream.send(pb.LeaseKeepAliveRequest(ID=slow))
            until("the slow keep-alive ends", lambda: next(stream).ID == slow, pause_s=0)
            member.disk.heal()
            expect("the later keep-alives", {next(stream).TTL for _ in range(20)}, {2})


def test_reminders_do_not_pile_up():
    """stored completes every call that it has kept once the disk is back, and counts each as a renewal."""
    sent, renewed = 8, "etcd_debugging_lease_renewed_total"
    with Cluster(1, ["--election-timeout", "10000"], disks=True) as cluster:
        member = cluster.start().members[0]
        client = cluster.client()
        lease = client.grant(600)
        wait_recorded(client, lease)
        with client.stream("Lease/LeaseKeepAlive", pb.LeaseKeepAliveResponse, 120) as stream:
            with hung_disks(cluster):
                for _ in range(sent):
                    stream.send(pb.LeaseKeepAliveRequest(ID=lease))
                    hold("a reminder becomes due", 0.4)
            expect("the keep-alives", {next(stream).TTL for _ in range(sent)}, {600})
        reminders = member.wait_metric(renewed, lambda count: count >= sent) - sent
        expect(f"{reminders} reminders were kept", reminders <= 3)


@options(cases=["leader", "follower"])
def test_keep_alive_does_not_wait_for_another_clients(role):
    """gatewayd is paused while the requests arrive, so it passes them on together."""
    with Cluster(3, ["--election-timeout", "10000"], disks=True) as cluster, contextlib.ExitStack() as stack:
        follower = cluster.start().followers()[0]
        member = follower if role == "follower" else cluster.leader()
        client = stack.enter_context(member.client())
        slow, ready = client.grant(600), client.grant(600)
        wait_recorded(client, ready)
        streams = [stack.enter_context(client.stream("Lease/LeaseKeepAlive", pb.LeaseKeepAliveResponse, 120))
                   for _ in range(4)]
        for stream in streams:
            stream.send(pb.LeaseKeepAliveRequest(ID=ready))
            next(stream)
        with hung_disks(cluster):
            pids = member.pause(["gatewayd"])
            for stream, lease in zip(streams, (ready, slow, ready, ready)):
                stream.send(pb.LeaseKeepAliveRequest(ID=lease))
            frame_bytes = 9 + 5 + pb.LeaseKeepAliveRequest(ID=ready).ByteSize()  # with the headers of HTTP/2 and gRPC
            until("all have arrived", lambda: member.unread_bytes() >= len(streams) * frame_bytes)
            member.resume(pids)
            expect("the keep-alives that need no entry", [next(streams[i]).TTL for i in (0, 2, 3)], [600] * 3)
        expect("the one that needs an entry", next(streams[1]).TTL, 600)


def test_pipelined_keep_alives_while_auth_changes():
    """Each change makes gatewayd check the token again, while responses and further keep-alives arrive.
    A busy machine serves few keep-alives between two changes, so after 400 the changes keep pace with them."""
    with Cluster(3, ["--bcrypt-cost=4"]) as cluster:
        cluster.start()
        cluster.enable_auth()
        with cluster.followers()[0].client() as client, cluster.client() as admin:
            request, roles, ttls = pb.LeaseKeepAliveRequest(ID=client.grant(600)), [], []

            def add_role():
                if len(roles) < 400 + len(ttls) // 25:
                    roles.append(admin.call("Auth/RoleAdd", msg((1, f"role{len(roles)}"))))

            def renew():
                stream.send(request)
                ttls.append(expect("the TTL", next(stream).TTL, 600))
                return len(ttls)

            with client.stream("Lease/LeaseKeepAlive", pb.LeaseKeepAliveResponse) as stream:
                for _ in range(50):
                    stream.send(request)
                with repeating(add_role, 0.01):
                    for goal in range(10, 401, 10):
                        until(f"keep-alives are served until change {goal}", lambda goal=goal: renew() and len(roles) >= goal, pause_s=0)
                    for goal in range(100, 10_001, 100):
                        until(f"{goal} keep-alives are served", lambda goal=goal: renew() >= goal, pause_s=0)
                expect("the last TTLs", {next(stream).TTL for _ in range(50)}, {600})


def test_queued_keep_alive_outlasts_a_change_of_roles():
    """Permissions are checked for a lease with keys, unless the user is root."""
    with Cluster(3, ["--bcrypt-cost=4", "--election-timeout=5000"]) as cluster:
        cluster.start()
        cluster.enable_auth()
        leader, member = cluster.wait_leader(), cluster.followers()[0]
        with member.client() as admin, member.client(user=("user", "secret")) as client:
            admin.call("Auth/UserAdd", msg((1, "user"), (2, "secret")))
            admin.call("Auth/RoleAdd", msg((1, "writer")))
            admin.call("Auth/RoleGrantPermission", msg((1, "writer"), (2, msg((1, 2), (2, "key")))))
            admin.call("Auth/UserGrantRole", msg((1, "user"), (2, "writer")))
            empty, lease = client.grant(600), client.grant(600)
            client.put("key", "value", lease=lease)
            with client.stream("Lease/LeaseKeepAlive", pb.LeaseKeepAliveResponse, 30) as stream:
                stream.send(pb.LeaseKeepAliveRequest(ID=lease))
                expect("the TTL", next(stream).TTL, 600)
                paused = leader.pause(["stored"])
                stream.send(pb.LeaseKeepAliveRequest(ID=empty))
                stream.send(pb.LeaseKeepAliveRequest(ID=lease))
                received = 'grpc_server_msg_received_total{grpc_method="LeaseKeepAlive",' \
                           'grpc_service="etcdserverpb.Lease",grpc_type="bidi_stream"}'
                until("both have arrived", lambda: member.metric(received) == 3)
                admin.call("Auth/RoleAdd", msg((1, "other")))
                leader.resume(paused)
                expect("the responses", [(r.ID, r.TTL) for r in (next(stream), next(stream))], [(empty, 600), (lease, 600)])
