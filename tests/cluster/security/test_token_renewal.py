"""Streams and long-running conclavectl commands outlive their tokens, at a member and through a proxy."""

import contextlib
import os
import pathlib
import queue
import subprocess
import urllib.request

import grpc

from tests.cluster.shared.auth import BAD_TOKEN, OLD, login
from tests.cluster.shared.logins import WAIT_S, ctl, enable_auth, must, proxy_of, wait_serving
from tests.lib import Skip, expect, options, until
from tests.lib.harness import Cluster
from tests.lib.wire.calls import KV, LEASE, Caller, rng
from tests.lib.wire.protobuf import fields_of, msg

ROOT, ANN = "--user=root:pw", "--user=ann:a"


class Command:
    """A conclavectl in the background. A child that reads its stdin ends with it."""

    def __init__(self, stack, node, *args):
        self.args = args
        self.path = pathlib.Path(node.dir, f"command-{id(self)}")
        env = {k: v for k, v in os.environ.items() if not k.startswith("ETCD")}
        with self.path.open("w") as out:
            self.process = stack.enter_context(subprocess.Popen(
                [node.cluster.target.program + "ctl", f"--endpoints={node.client_url}", *args], env=env,
                stdin=subprocess.PIPE, stdout=out, stderr=out))
        stack.callback(self.process.kill)

    def output(self):
        return self.path.read_text(encoding="utf-8")

    def expect_running(self):
        expect(f"the exit status of {self.args} after {self.output()!r}", self.process.poll(), None)

    def wait_for(self, text, count=1):
        until(f"{self.args} prints {text}", lambda: self.output().count(text) >= count or self.process.poll() is not None)
        self.expect_running()


def admit_ann(member):
    """Not root, whose keep-alives pass with an outdated JWT."""
    for line in "role add all", "role grant-permission all readwrite a z", "user grant-role ann all":
        must(member, ROOT, *line.split())


def grant(node, ttl):
    return must(node, ROOT, "lease", "grant", str(ttl)).split()[1]


class Commands:
    """One of each long-running command, on keys that begin with `name`."""

    def __init__(self, stack, node, name):
        def start(*args):
            return Command(stack, node, ANN, *args)

        self.node, self.name, self.rounds = node, name, []
        self.holder = start("lock", "--stop-on-loss=false", "--ttl=9", f"{name}-lock", "--", "sh", "-c", "echo holding; cat")
        self.leader = start("elect", f"{name}-election", "first")
        self.observer = start("elect", "-l", f"{name}-election")
        self.watch = start("watch", "--rev=1", f"{name}-from/k")
        self.mirror = start("make-mirror", f"--prefix={name}-from/", f"--dest-prefix={name}-to/", "--dest-user=ann:a",
                            node.client_url)
        self.holder.wait_for("holding")
        self.waiter = start("lock", "--ttl=9", f"{name}-lock")
        lease = grant(node, 9)
        must(node, ROOT, "put", f"{name}-leased", "v", f"--lease={lease}")
        self.keep_alive = start("lease", "keep-alive", lease)
        self.observer.wait_for("first")
        until("the waiter is queued", lambda: must(node, ROOT, "get", "--prefix", name + "-lock/").count("-lock/") == 2)

    def check(self, value):
        self.rounds.append(value)
        renewals = self.keep_alive.output().count("keepalived")
        must(self.node, ROOT, "put", f"{self.name}-from/k", value)
        must(self.node, ROOT, "put", "--ignore-lease", self.observer.output().split()[0], value)
        self.watch.wait_for(value)
        self.observer.wait_for(value)
        until("the mirror has the value", lambda: self.mirror.expect_running() or
              value in must(self.node, ROOT, "get", f"{self.name}-to/k"))
        self.keep_alive.wait_for("keepalived", renewals + 1)

    def finish(self):
        expect("the events", self.watch.output().split()[2::3], self.rounds)
        expect("the waiter's output", self.waiter.output(), "")
        self.leader.expect_running()
        self.holder.process.stdin.close()
        expect("the holder", (self.holder.process.wait(WAIT_S), self.holder.output()), (0, "holding\n"))
        self.waiter.wait_for("-lock/")


def outlive(target, uses_jwt):
    if target.is_etcd:
        raise Skip("it tests conclavectl")
    with Cluster(target, 1, ["--bcrypt-cost=4"]) as cluster, contextlib.ExitStack() as stack:
        m = cluster.members[0]
        if uses_jwt:
            pathlib.Path(cluster.dir, "secret").write_text("s" * 32, encoding="ascii")
            cluster.flags.append(f"--auth-token=jwt,sign-method=HS256,priv-key={cluster.dir}/secret,ttl=10m")
        cluster.start()
        proxy = stack.enter_context(proxy_of(cluster)).members[0]
        enable_auth(m)
        admit_ann(m)
        groups = [Commands(stack, m, "member"), Commands(stack, proxy, "proxy")]

        def check(value):
            for group in groups:
                group.check(value)

        check("at-the-start")
        if uses_jwt:
            must(m, ROOT, "user", "add", "bob:b")
            check("after-an-auth-change")
        m.stop()
        m.launch()
        wait_serving(m)
        wait_serving(proxy)
        check("after-a-restart")
        for group in groups:
            group.finish()
    return "lock, elect, watch, keep-alive and make-mirror"


def test_commands_outlive_a_simple_token(target):
    return outlive(target, False)


def test_commands_outlive_a_jwt(target):
    return outlive(target, True)


@options(not_on_etcd="it tests conclavectl")
def test_commands_report_a_lost_lease(target):
    with Cluster(target, 1, ["--bcrypt-cost=4"]).start() as cluster, contextlib.ExitStack() as stack:
        m = cluster.members[0]
        for ttl in 3, 600:  # The next renewal notices the loss, or only the release does.
            holder = Command(stack, m, "lock", "--stop-on-loss=false", f"--ttl={ttl}", "l", "--",
                             "sh", "-c", "echo $ETCD_LOCK_KEY; cat")
            holder.wait_for("l/")
            must(m, "lease", "revoke", holder.output().split()[0][2:])
            if ttl == 3:
                holder.wait_for("the lock was lost")
            holder.process.stdin.close()
            expect("the exit status", holder.process.wait(WAIT_S), 1)
            expect("reports", holder.output().count("the lock was lost"), 1)

        lease = grant(m, 6)
        keep_alive = Command(stack, m, ROOT, "lease", "keep-alive", lease)
        keep_alive.wait_for("keepalived")
        enable_auth(m)
        keep_alive.wait_for("keepalived", keep_alive.output().count("keepalived") + 1)
        must(m, ROOT, "put", "k", "v", f"--lease={lease}")
        expect("a refused renewal", ctl(m, ANN, "lease", "keep-alive", "--once", lease),
               (2, "Error: etcdserver: permission denied\n"))
    return "a lost lock, and a refused renewal"


@options(not_on_etcd="it tests conclavectl")
def test_lock_command_succeeds_although_the_release_fails(target):
    with Cluster(target, 1, ["--child-watchdog-timeout=10m"]).start() as cluster, contextlib.ExitStack() as stack:
        m = cluster.members[0]
        holder = Command(stack, m, "lock", "--stop-on-loss=false", "--ttl=3", "l", "--", "sh", "-c", "echo holding; cat")
        holder.wait_for("holding")
        stack.callback(m.resume, m.pause(["gatewayd"]))
        holder.process.stdin.close()
        expect("the exit status", holder.process.wait(WAIT_S), 0)
        expect("reports", holder.output().count("the lock was lost"), 0)
    return "the lock was held until the command ended"


@options(not_on_etcd="it tests conclavectl")
def test_watch_reports_a_refused_login(target):
    with Cluster(target, 1, ["--bcrypt-cost=4"]).start() as cluster, contextlib.ExitStack() as stack:
        m = cluster.members[0]
        enable_auth(m)
        admit_ann(m)
        must(m, ROOT, "put", "k", "first")
        watch = Command(stack, m, ANN, "watch", "--rev=1", "k")
        watch.wait_for("first")
        must(m, ROOT, "user", "delete", "ann")
        m.stop()
        m.launch()
        expect("the exit status", watch.process.wait(WAIT_S), 5)
        expect(f"the cause in {watch.output()!r}", watch.output().count("watch was canceled"), 1)
    return "with its cause"


def keep_alive_stream(stack, node, token, lease):
    """A function that renews the lease on one stream, and returns the TTL or the error."""
    caller, requests = stack.enter_context(Caller(node, token)), queue.Queue()
    stack.callback(requests.put, None)
    responses = caller.channel.stream_stream(LEASE + "LeaseKeepAlive")(
        iter(requests.get, None), metadata=caller.metadata, timeout=2 * WAIT_S)

    def renew():
        requests.put(msg((1, int(lease, 16))))
        try:
            return fields_of(next(responses))[3][0]
        except grpc.RpcError as e:
            return e.code(), e.details()
    return renew


@options(not_on_etcd="its releases differ")
def test_keep_alive_stream_outlives_its_token(target):
    with Cluster(target, 1, ["--bcrypt-cost=4"]) as cluster, contextlib.ExitStack() as stack:
        m = cluster.members[0]
        pathlib.Path(cluster.dir, "secret").write_text("s" * 32, encoding="ascii")
        cluster.flags.append(f"--auth-token=jwt,sign-method=HS256,priv-key={cluster.dir}/secret,ttl=4s")
        cluster.start()
        proxy = stack.enter_context(proxy_of(cluster)).members[0]
        enable_auth(m)
        admit_ann(m)
        lease = grant(m, 600)
        must(m, ROOT, "put", "k", "v", f"--lease={lease}")
        nobody, streams = stack.enter_context(Caller(m)), []
        token = login(nobody, "root", "pw")
        before, after = (keep_alive_stream(stack, m, token, lease) for _ in range(2))
        expect("a renewal before a new password", before(), 600)
        stack.enter_context(Caller(m, token)).must("/etcdserverpb.Auth/UserChangePassword", msg((1, "root"), (2, "pw")))
        expect("the renewals after it", [before(), after()], [BAD_TOKEN] * 2)
        for name, password in ("ann", "a"), ("root", "pw"):
            for node in m, proxy:
                token = login(nobody, name, password)
                streams.append(keep_alive_stream(stack, node, token, lease))
                expect("a renewal", streams[-1](), 600)
        last = stack.enter_context(Caller(m, token))
        until("the tokens have expired", lambda: last.call(KV + "Range", rng("k"))[0] == BAD_TOKEN, pause_s=0.2)
        expect("open streams", [renew() for renew in streams], [600] * 4)
        expect("a new stream", keep_alive_stream(stack, m, token, lease)(), BAD_TOKEN)
        must(m, ROOT, "user", "revoke-role", "ann", "all")
        denied = (grpc.StatusCode.PERMISSION_DENIED, "etcdserver: permission denied")  # The proxy has a ticket.
        expect("after ann has lost her role", [renew() for renew in streams], [OLD, denied, 600, 600])
    return "until its user's permissions may have changed"


@options(not_on_etcd="it has no logout")
def test_keep_alive_stream_ends_with_a_revoked_token(target):
    """Only the streams of that token or user end, also if the token has expired before."""
    with Cluster(target, 1, ["--bcrypt-cost=4", "--auth-token-ttl=4"]) as cluster, contextlib.ExitStack() as stack:
        m = cluster.start().members[0]
        proxy = stack.enter_context(proxy_of(cluster)).members[0]
        enable_auth(m)
        admit_ann(m)
        lease, nobody = grant(m, 600), stack.enter_context(Caller(m))

        def change_password(name):
            with Caller(m, login(nobody, "root", "pw")) as admin:
                admin.must("/etcdserverpb.Auth/UserChangePassword", msg((1, name), (2, "new")))

        def opened(name, password):
            token = login(nobody, name, password)
            streams = [keep_alive_stream(stack, node, token, lease) for node in (m, proxy)]
            expect("the first renewals", [renew() for renew in streams], [600] * 2)
            return token, lambda: [renew() for renew in streams]
        _, ann = opened("ann", "a")
        token, root = opened("root", "pw")
        last = stack.enter_context(Caller(m, token))
        last.metadata.append(("x-conclave-passive", "1"))
        until("the tokens have expired", lambda: last.call(KV + "Range", rng("k"))[0] == BAD_TOKEN, pause_s=0.2)
        token, leaver = opened("ann", "a")
        logout = urllib.request.Request(m.client_url + "/conclave/logout", b"", {"Authorization": token})
        urllib.request.urlopen(logout, timeout=WAIT_S).close()
        expect("after a logout", [leaver(), ann(), root()], [[BAD_TOKEN] * 2, [600] * 2, [600] * 2])
        _, recent = opened("ann", "a")
        change_password("ann")
        expect("after a new password", [recent(), ann(), root()], [[BAD_TOKEN] * 2, [BAD_TOKEN] * 2, [600] * 2])
        change_password("root")
        expect("after a new password for root", root(), [BAD_TOKEN] * 2)
