"""The log line of a slow request says who sent it, what it was about, and where its time went."""

import contextlib
import re
import socket
import time

from tests.lib import Cluster, disk, expect, hold, pb, processes, until, wire
from tests.load.clock import ClockedCluster, short_hang

HOLD_S = 0.9  # for which a fault holds a request
BLAMED = 0.7  # the least share of that, and of the total, which the line must give to the stage
DEADLINE = {"grpc-timeout": f"{round(HOLD_S * 1000)}m"}
SLACK_S = 0.15  # for its other stages, after which the clock crawls
QUEUED_S = 0.3  # short, because a stall of a few seconds empties the queue
FLAGS = ["--warning-unary-request-duration=100ms", "--enable-v2"]
WRITE = ["prepare", "queued", "handover", "wal", "replication", "apply", "respond"]
READ = ["prepare", "queued", "handover", "read_index", "execute", "respond"]
LINE = re.compile(r"request took too long: (.*) of \S+ took (\d+) ms, expected at most \d+ ms "
                  r"\(\d+ bytes; (\d+) others since the last such line\): (.*)")


def lines(text):
    found = []
    for what, total, others, rest in LINE.findall(text):
        fields = dict(word.split("=", 1) for word in rest.split(" "))
        stages = {name: int(value[:-2]) for name, value in fields.items() if re.fullmatch(r"\d+ms", value)}
        expect(f"the sum of {rest}", sum(stages.values()), int(total))
        found.append({**fields, "what": what, "others": int(others), "stages": stages})
    return found


def explained(member, stage, attempt, stuck=False, held_s=HOLD_S):
    """Returns the line of attempt(), which must blame the stage."""
    def blames(line):
        return (line["stages"].get(stage, 0) >= BLAMED * max(sum(line["stages"].values()), held_s * 1000)
                and line.get("stuck") == (stage if stuck else None))

    since = member.log_mark()
    attempt()
    return until(lambda: f"a line of {member} blames {stage}, among {lines(member.log(since))}",
                 lambda: next(filter(blames, lines(member.log(since))), None))


def held(begin, end, request):
    """An attempt in which a fault holds the request from its arrival on, and then lets it go."""
    def attempt():
        begin()
        with request as clock:
            clock.run_for(HOLD_S)
            end()
    return attempt


def given_up(begin, request):
    """An attempt in which the fault outlasts the request. The caller ends it."""
    def attempt():
        begin()
        with request as clock:
            clock.run_for(HOLD_S)
    return attempt


def disks(*members):
    return lambda: [m.disk.hang() for m in members], lambda: [m.disk.heal() for m in members]


def paused(member, daemon):
    return lambda: member.pause([daemon]), lambda: member.resume([member.pid(daemon)])


def wait_at_fault(member):
    """Follows a request that has arrived to the leader and back, until each thread on its way has been seen waiting.
    The metrics would not do, because they wait for a paused daemon."""
    for each in member, *member.cluster.members, member:
        pids = {process["name"]: process["pid"] for process in each.processes()}
        for pid in filter(None, map(pids.get, ("gatewayd", "stored", "raftd", disk.HELPER))):
            until(f"process {pid} of {each} is idle", lambda pid=pid: processes.stat(pid)["state"] not in "RD", pause_s=0.001)
            processes.wait_helper_threads_idle(pid)


@contextlib.contextmanager
def grpc(member, path, message, headers=()):
    """On a new connection, which gets a line of its own. The block runs between the arrival and the response."""
    with member.cluster.clock.within(HOLD_S + SLACK_S), wire.Http2(member.endpoint()) as connection:
        with member.cluster.clock.within(0):
            call = connection.start(path, message, headers, end=True)
            connection.ping()
            wait_at_fault(member)
        yield member.cluster.clock
        connection.finish(call)


def put(member, key, headers=()):
    return grpc(member, wire.PUT, wire.msg((1, key)), headers)


def get(member, key, headers=()):
    return grpc(member, wire.RANGE, wire.msg((1, key)), headers)


@contextlib.contextmanager
def plain(member, *request, leaves=False):
    with member.cluster.clock.within(HOLD_S + SLACK_S), member.endpoint().send(wire.http_request(*request)) as sock:
        with member.cluster.clock.within(0):
            until("the request is read", lambda: member.unread_bytes() == 0)
            wait_at_fault(member)
        yield member.cluster.clock
        if not leaves:
            wire.http_response(sock).read()


def json_put(member, key):
    return plain(member, "POST", "/v3/kv/put", {"key": wire.b64(key)})


def test_one_member():
    with ClockedCluster(1, [*FLAGS, "--election-timeout=5000", "--bcrypt-cost=4"], disks=True).start() as cluster:
        member = cluster.members[0]
        line = explained(member, "wal", held(*disks(member), json_put(member, b'a "b"\n\xff\\' + b"c" * 300)))
        expect("the stages", list(line["stages"]), WRITE)
        expect("the key", line["key"], r'"a\x20\x22b\x22\x0a\xff\x5c' + "c" * 248 + '"...')
        expect("the rest", (line["what"], line["client"], line["result"]), ("etcdserverpb.KV/Put", "127.0.0.1", "OK"))

        line = explained(member, "apply", held(*paused(member, "stored"), plain(member, "PUT", "/v2/keys/d%20e", b"value=hidden")))
        expect("v2", (line["what"], line["key"], line["result"][:2]), ("PUT /v2/keys", r'"/d\x20e"', "20"))
        line = explained(member, "handover", held(*paused(member, "stored"), grpc(member, wire.RANGE, wire.msg((1, "f"), (2, "g")))))
        expect("a read", (line["key"], line["range_end"], list(line["stages"])), ('"f"', '"g"', READ))

        pause, resume = paused(member, "stored")
        line = explained(member, "apply", given_up(pause, put(member, "h", DEADLINE)), stuck=True)
        expect("a write that timed out", line["result"] in ("Canceled", "DeadlineExceeded"))
        line = explained(member, "stored", given_up(pause, plain(member, "GET", "/v2/keys/i", leaves=True)), stuck=True)
        expect("a read that was given up", (line["key"], line["result"]), ('"/i"', "Canceled"))
        resume()

        cluster.enable_auth()
        with member.client() as client:
            client.get("j")

            txn = pb.TxnRequest(compare=[{"key": b"compared"}], success=[{"request_put": {"key": b"j", "value": b"hidden"}}])
            line = explained(member, "wal", held(*disks(member), grpc(member, wire.TXN, txn.SerializeToString(), {"token": client.token})))
            expect("the user and the written key", (line["user"], line["key"]), ('"root"', '"j"'))

            with wire.Http2(member.endpoint()) as flooder:
                def put_large(key):
                    return flooder.start(wire.PUT, wire.msg((1, key), (2, b"hidden" * 12_000)), {"token": client.token}, end=True)

                def give_up():
                    call = put_large("k")
                    flooder.ping()
                    cluster.clock.run_for(QUEUED_S)
                    flooder.cancel(call)
                with short_hang(member):
                    flood = [put_large("flood") for _ in range(100)]
                    until("writes wait", lambda: member.metric('conclave_requests_waiting{kind="write"}'))
                    line = explained(member, "queued", give_up, stuck=True, held_s=QUEUED_S)
                flooder.finish(flood[-1])
            expect("a request that never had its turn", (line["user"], line["key"]), ('"root"', '"k"'))
            member.expect_not_logged(re.compile(f"hidden|secret|{re.escape(client.token)}"))


def test_a_v2_request_that_never_had_its_turn():
    with ClockedCluster(1, [*FLAGS, "--bcrypt-cost=4"], disks=True).start() as cluster, contextlib.ExitStack() as stack:
        member = cluster.members[0]
        endpoint, login = member.endpoint(), {"Authorization": "Basic " + wire.b64("root:secret")}
        for path, body in (("auth/users/root", {"user": "root", "password": "secret"}), ("auth/enable", b""), ("keys/a", b"")):
            expect(path, wire.http_call(endpoint, "PUT", "/v2/" + path, body, login)[0] // 100, 2)
        request = wire.http_request("PUT", "/v2/keys/a", b"value=" + b"v" * 100_000, login)

        def enqueue(count):
            socks = [stack.enter_context(endpoint.send(request)) for _ in range(count)]
            until("the requests are read", lambda: member.unread_bytes() == 0)
            return socks

        def give_up():
            sock, = enqueue(1)  # Alone, it is read quickly.
            enqueue(30)  # The newest may get the next turns too.
            cluster.clock.run_for(QUEUED_S)
            wire.reset(sock)
        with short_hang(member):
            enqueue(60)
            member.wait_metric('conclave_requests_waiting{kind="v2-user"}', bool)
            expect("the user", explained(member, "queued", give_up, stuck=True, held_s=QUEUED_S).get("user"), '"root"')


def test_three_members_and_a_proxy():
    """With this election timeout, a leader keeps its role through its pauses on a busy machine too."""
    with ClockedCluster(3, [*FLAGS, "--election-timeout=5000"], disks=True).start() as cluster:
        proxy = cluster.add_proxy()
        leader, (follower, other) = cluster.wait_leader(), cluster.followers()
        explained(leader, "replication", held(*disks(follower, other), put(leader, "a")))
        explained(follower, "wal", held(*disks(follower, other), put(follower, "b")))
        explained(follower, "replication", held(*paused(leader, "raftd"), put(follower, "c")))
        explained(follower, "read_index", held(*paused(leader, "raftd"), get(follower, "d")))
        explained(follower, "handover", held(*paused(follower, "raftd"), put(follower, "e")))

        for member, stage, (begin, end), request in ((follower, "read_index", paused(leader, "raftd"), get),
                                                     (leader, "replication", disks(follower, other), put),
                                                     (leader, "wal", disks(*cluster.members), put)):
            explained(member, stage, given_up(begin, request(member, "f", DEADLINE)), stuck=True)
            end()

        line = explained(proxy, "member", held(*disks(*cluster.members), put(proxy, "g")))
        expect("the proxy's line", (line["key"], line["endpoint"] in [m.client_url for m in cluster.members]), ('"g"', True))
        explained(leader, "wal", held(*disks(leader, other), put(leader, "h")))


def test_flooder_hides_nobody():
    """The requests end together, and the light client's is the last."""
    body = b'{"key":"YQ=="}'
    request = b"POST /v3/kv/put HTTP/1.1\r\nHost: localhost\r\nContent-Length: %d\r\n\r\n%s" % (len(body), body)
    flags = [*FLAGS, "--election-timeout=5000", "--bcrypt-cost=16"]
    with Cluster(1, flags, disks=True).start() as cluster, contextlib.ExitStack() as stack:
        member = cluster.members[0]
        host, _, port = member.address.rpartition(":")
        member.disk.hang()
        sources = ["127.0.0.2"] * 100 + ["127.0.0.3"]
        connections = [stack.enter_context(socket.create_connection((host, int(port)), 20, (s, 0))) for s in sources]
        for group in connections[:-1], connections[-1:]:
            for connection in group:
                connection.sendall(request)
            until("the requests are read", lambda: member.unread_bytes() == 0)
        hold("the request is slow", HOLD_S)
        began = time.monotonic()
        member.disk.heal()
        for connection in connections:
            expect("the status", connection.recv(12), b"HTTP/1.1 200")
        seconds = 1 + int(time.monotonic() - began)
        logged = lines(member.wait_log("client=127.0.0.3"))
        flooder = [line for line in logged if line["client"] == "127.0.0.2"]
        expect(f"{len(flooder)} lines of the flooder in {seconds} s", 1 <= len(flooder) <= 3 * seconds)
        expect("the others are counted", any(line["others"] for line in logged))

        def add_user():
            with wire.Http2(member.endpoint()) as connection:
                connection.call("/etcdserverpb.Auth/UserAdd", wire.msg((1, "u"), (2, "hidden")), DEADLINE)
        explained(member, "execute", add_user, stuck=True)  # It waits for the hash.
        member.expect_not_logged("hidden")
