"""Watches and observers end with a logout or a new password, but not with the expiry of their token."""

import base64
import contextlib
import http.client
import json
import os
import pathlib
import re
import subprocess

import grpc

from tests.lib import Cluster, expect, options, until
from tests.lib.tracing import injecting
from tests.lib.wire import Endpoint, WebSocket
from tests.lib.wire.calls import Caller
from tests.lib.wire.protobuf import fields_of, msg
from tests.lib.wire.watch_stream import WatchStream
from tests.parity.tokens import add_reader, flags, log_in, log_out, show

NOT_ON_ETCD = "etcd checks a watch only when it begins"
KEY, KEY_BASE64 = "e/k", "ZS9r"
ENDED = "ended"


def add_user(root, name):
    user = add_reader(root, name, "k")
    root.call("Auth/RoleGrantPermission", msg((1, name), (2, msg((2, "e/"), (3, "e0")))))
    return user


def watch(stack, node, token):
    """Like the other kinds of stream below, it returns a function that waits for the next value, or for the end."""
    stream = stack.enter_context(WatchStream(node.address, [("token", token)]))
    stream.create(key=KEY.encode())
    expect("the refusal of the watch", stream.next().cancel_reason, "")

    def take():
        response = stream.responses.get(timeout=60)
        if isinstance(response, grpc.RpcError):
            expect("the status", response.code(), grpc.StatusCode.UNAVAILABLE)
            return ENDED
        return response.events[0].kv.value.decode()
    return take


def value_of(message):
    return ENDED if "error" in message else base64.b64decode(message["result"]["events"][0]["kv"]["value"]).decode()


def json_watch(stack, node, token):
    connection = stack.enter_context(contextlib.closing(http.client.HTTPConnection(node.address, timeout=60)))
    connection.request("POST", "/v3/watch", json.dumps({"create_request": {"key": KEY_BASE64}}), {"Authorization": token})
    response = connection.getresponse()
    expect("the watch begins", json.loads(response.readline())["result"]["created"])
    return lambda: value_of(json.loads(response.readline()))


def websocket_watch(stack, node, token):
    socket = stack.enter_context(WebSocket(Endpoint("member", node.address), "/v3/watch", {"Authorization": token}))
    socket.send({"create_request": {"key": KEY_BASE64}})
    expect("the watch begins", socket.message()["result"]["created"])
    return lambda: value_of(socket.message())


def observe(stack, node, token):
    caller = stack.enter_context(Caller(node, token))
    call = caller.channel.unary_stream("/v3electionpb.Election/Observe")(msg((1, "e")), metadata=caller.metadata, timeout=120)
    next(call)

    def take():
        try:
            return fields_of(fields_of(next(call))[2][0])[5][0].decode()
        except grpc.RpcError as error:
            expect(f"the status of {error}", error.code() != grpc.StatusCode.DEADLINE_EXCEEDED)
            return ENDED
    return take


def streams(stack, nodes, token):
    """Returns a function that returns the set of what all kinds of streams get next."""
    takers = [begin(stack, node, token) for node in nodes for begin in (watch, json_watch, websocket_watch, observe)]
    return lambda: {take() for take in takers}


@options(cases=["simple", "jwt"], not_on_etcd=NOT_ON_ETCD)
def test_streams_end_with_a_revocation_only(kind):
    with Cluster(1, flags(6)) as cluster, contextlib.ExitStack() as stack:
        if kind == "jwt":
            pathlib.Path(cluster.dir, "key").write_bytes(b"k" * 32)
            cluster.flags.append(f"--auth-token=jwt,sign-method=HS256,priv-key={cluster.dir}/key,ttl=6s")
        cluster.start().enable_auth()
        member = cluster.members[0]
        nodes = [member, cluster.add_proxy()]

        def as_root(action):
            with cluster.client() as root:
                return action(root)

        def put(value):
            as_root(lambda root: root.put(KEY, value))

        ann, bob = (as_root(lambda root, n=name: add_user(root, n)) for name in ("ann", "bob"))
        put("first")
        of_ann = streams(stack, nodes, log_in(member, ann))
        of_bob = streams(stack, nodes, token := log_in(member, bob))
        until("the tokens expire", lambda: show(member, token, passive=True) is False, pause_s=0.2)
        as_root(lambda root: add_user(root, "cy"))
        as_root(lambda root: root.call("Auth/UserChangePassword", msg((1, "cy"), (2, "new"))))
        put("public")
        expect("after an expiry and unrelated changes", [of_ann(), of_bob()], [{"public"}] * 2)
        member.kill("stored")
        until("a write", lambda: member.http("/v3/kv/put", json.dumps({"key": KEY_BASE64, "value": "YQ=="}), 30,
                                             {"Authorization": log_in(member)})[0] == 200)
        expect("after a crash of stored", [of_ann(), of_bob()], [{"a"}] * 2)
        if kind == "simple":
            leaver = streams(stack, nodes, token := log_in(member, ann))
            expect("the logout", log_out(member, token)[0], 200)
            put("later")
            expect("after a logout", [leaver(), of_ann(), of_bob()], [{ENDED}, {"later"}, {"later"}])
        recent = streams(stack, nodes, log_in(member, ann))
        as_root(lambda root: root.call("Auth/UserChangePassword", msg((1, "ann"), (2, "new"))))
        put("secret")
        expect("after a new password", [recent(), of_ann(), of_bob()], [{ENDED}, {ENDED}, {"secret"}])


@options(not_on_etcd=NOT_ON_ETCD)
def test_go_client_resumes_if_its_password_is_still_valid():
    with Cluster(1, flags(600)).start() as cluster, contextlib.ExitStack() as stack:
        cluster.enable_auth()
        root = stack.enter_context(cluster.client())
        add_user(root, "ann")
        outputs, clients = [], []
        for node in cluster.members[0], cluster.add_proxy():
            outputs.append(pathlib.Path(cluster.dir, f"watch-{node.name}"))
            clients.append(stack.enter_context(subprocess.Popen(
                ["etcdctl", f"--endpoints={node.address}", "--user=ann:pw", "watch", "--rev=1", KEY], env={"PATH": os.environ["PATH"]},
                stdout=stack.enter_context(outputs[-1].open("w")), stderr=subprocess.DEVNULL)))
            stack.callback(clients[-1].kill)

        def printed():
            return [output.read_text(encoding="utf-8").split()[2::3] for output in outputs]

        values = []
        for number in range(3):
            values.append(f"before-{number}")
            root.put(KEY, values[-1])
            until("the events are printed", lambda: printed() == [values] * 2)
            root.call("Auth/UserChangePassword", msg((1, "ann"), (2, "pw")))
            values.append(f"after-{number}")
            root.put(KEY, values[-1])
        until("the events are printed", lambda: printed() == [values] * 2)
        root.call("Auth/UserChangePassword", msg((1, "ann"), (2, "new")))
        root.put(KEY, "secret")
        until("the clients give up", lambda: all(client.poll() is not None for client in clients))
        expect("the events", printed(), [values] * 2)


def crash_at_activation(stack, member):
    """stored dies before the last rename that activates a snapshot, and its successor completes the activation."""
    member.resume(member.pause(["stored"]))  # The harness takes the death of a signaled daemon for planned.
    stack.enter_context(injecting("?rename,renameat,renameat2", "signal=KILL:when=2", [member.pid("stored")],
                                  "-P", f"{member.data_dir}/member/db", "-P", f"{member.data_dir}/member/db.staged"))


@options(cases=["crash", "snapshot", "crash-in-snapshot"], network=True, not_on_etcd=NOT_ON_ETCD)
def test_streams_end_with_a_revocation_that_their_member_has_missed(cause):
    with Cluster(3, ["--bcrypt-cost=4", "--election-timeout=3000", "--snapshot-count=10", "--snapshot-catchup-entries=5",
                     "--checkpoint-interval=100ms", "--log-level=debug", "--child-watchdog-timeout=10m"]).start() as cluster, \
            contextlib.ExitStack() as stack:
        cluster.enable_auth()
        leader, member = cluster.wait_leader(), cluster.followers()[0]
        root = stack.enter_context(cluster.client(leader))
        ann, bob = add_user(root, "ann"), add_user(root, "bob")
        root.put(KEY, "first")
        tokens = [log_in(member, user) for user in (ann, bob, bob)]
        of_ann, leaver, of_bob = (streams(stack, [member], token) for token in tokens)
        stored = member.pid("stored")
        if cause == "crash":
            paused = member.pause(["gatewayd"])
            member.kill("stored")
        else:
            cluster.links.cut(member)
            member.kill("raftd")  # Otherwise TCP delivers the entries after the cut, and no snapshot is needed.
        if cause == "crash-in-snapshot":
            crash_at_activation(stack, member)
        root.call("Auth/UserChangePassword", msg((1, "ann"), (2, "new")))
        expect("the logout", log_out(leader, tokens[1])[0], 200)
        root.put(KEY, "secret")
        missed = leader.status().raftIndex

        def have_passed(indexes):
            root.put("filler")
            return min(indexes) > missed

        def checkpoint():
            return max(map(int, re.findall(r"checkpoint at index (\d+)", member.log())), default=0)

        if cause == "crash":
            until("a checkpoint has the changes", lambda: have_passed([checkpoint()]), pause_s=0.1)
            member.kill("stored")
            member.resume(paused)
        else:
            until("the logs are compacted",
                  lambda: have_passed(m.raft_log_start() for m in cluster.members if m is not member))
            cluster.heal()
        expect("what the streams get", [of_ann(), leaver(), of_bob()], [{ENDED}, {ENDED}, {"secret"}])
        expect("stored has crashed", member.pid("stored") != stored, cause != "snapshot")
        if cause != "crash":
            member.wait_log("received the state")


@options(not_on_etcd=NOT_ON_ETCD)
def test_first_entry_after_a_restart_ends_only_the_streams_that_it_revokes():
    with Cluster(3, [*flags(6), "--checkpoint-interval=100ms", "--log-level=debug"]).start() as cluster, \
            contextlib.ExitStack() as stack:
        cluster.enable_auth()
        leader, member = cluster.wait_leader(), cluster.followers()[0]
        root = stack.enter_context(cluster.client(leader))
        ann, _ = add_user(root, "ann"), add_user(root, "bob")
        root.put(KEY, "first")
        of_ann = streams(stack, [member], token := log_in(member, ann))
        until("the token expires", lambda: root.range(KEY) and show(member, token, passive=True) is False, pause_s=0.2)
        last = leader.status().raftIndex
        until("a checkpoint has all entries", lambda: root.range(KEY) and
              any(int(index) >= last for index in re.findall(r"checkpoint at index (\d+)", member.log())), pause_s=0.1)
        member.kill("stored")
        until("the member serves", lambda: root.range(KEY) and show(member, root.token), pause_s=0.1)
        root.call("Auth/UserChangePassword", msg((1, "bob"), (2, "new")))
        root.put(KEY, "public")
        expect("after another user's new password", of_ann(), {"public"})


@options(not_on_etcd=NOT_ON_ETCD)
def test_watch_with_a_certificate_outlasts_a_new_password():
    with Cluster(1, flags(600), tls=True).start() as cluster:
        somebody = cluster.client()
        add_user(somebody, "somebody")
        cluster.enable_auth()
        root = cluster.client()
        with somebody.watch(KEY, timeout=120) as events:
            expect("the watch is refused", next(events).canceled, False)
            root.call("Auth/UserChangePassword", msg((1, "somebody"), (2, "new")))
            root.put(KEY, "changed")
            expect("after the change", [event.kv.value for event in next(events).events], [b"changed"])
            cluster.members[0].kill_and_recover("stored")
            root.put(KEY, "restarted")
            expect("after a crash of stored", [event.kv.value for event in next(events).events], [b"restarted"])
