"""The log line of a slow request says who sent it, what it was about, and where its time went."""

import contextlib
import http.client
import json
import re
import socket
import time
from concurrent.futures import ThreadPoolExecutor

from tests.lib import Cluster, error_of, expect, hold, pb, until, wire

HOLD_S = 0.9  # for which a fault holds a request; far longer than its other stages take on a busy machine
BLAMED_MS = 210  # the least of that which the member must see, because the request may arrive late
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


def explained(member, stage, attempt, stuck=False):
    """Returns the line of attempt(), which must blame the stage."""
    def blames(line):
        return (line["stages"].get(stage, 0) >= max(sum(line["stages"].values()) * 0.7, BLAMED_MS)
                and line.get("stuck") == (stage if stuck else None))

    since = member.log_mark()
    attempt()
    return until(lambda: f"a line of {member} blames {stage}, among {lines(member.log(since))}",
                 lambda: next(filter(blames, lines(member.log(since))), None))


def held(begin, end, request):
    """An attempt in which a fault holds the request, and then lets it go."""
    def attempt():
        with ThreadPoolExecutor(1) as pool:
            begin()
            done = pool.submit(request)
            hold("the request is slow", HOLD_S)
            end()
            done.result()
    return attempt


def disks(*members):
    return lambda: [m.disk.hang() for m in members], lambda: [m.disk.heal() for m in members]


def paused(member, daemon):
    return lambda: member.pause([daemon]), lambda: member.resume([member.pid(daemon)])


def grpc(member, method, key, **fields):
    """On a new connection, which gets a line of its own."""
    def request():
        with member.client() as client:
            error_of(getattr(client, method), key, **fields)
    return request


def plain(member, verb, path, body=None, source="127.0.0.1", timeout_s=20):
    def request():
        with contextlib.closing(http.client.HTTPConnection(member.address, timeout=timeout_s, source_address=(source, 0))) as c:
            c.request(verb, path, body, {"Content-Type": "application/x-www-form-urlencoded"} if verb == "PUT" else {})
            with contextlib.suppress(TimeoutError):
                c.getresponse().read()
    return request


def json_put(member, key, **settings):
    return plain(member, "POST", "/v3/kv/put", json.dumps({"key": wire.b64(key)}), **settings)


def test_one_member():
    with Cluster(1, [*FLAGS, "--election-timeout=5000", "--bcrypt-cost=4"], disks=True).start() as cluster:
        member = cluster.members[0]
        line = explained(member, "wal", held(*disks(member), json_put(member, b'a "b"\n\xff\\' + b"c" * 300)))
        expect("the stages", list(line["stages"]), WRITE)
        expect("the key", line["key"], r'"a\x20\x22b\x22\x0a\xff\x5c' + "c" * 248 + '"...')
        expect("the rest", (line["what"], line["client"], line["result"]), ("etcdserverpb.KV/Put", "127.0.0.1", "OK"))

        line = explained(member, "apply", held(*paused(member, "stored"), plain(member, "PUT", "/v2/keys/d%20e", "value=hidden")))
        expect("v2", (line["what"], line["key"], line["result"][:2]), ("PUT /v2/keys", r'"/d\x20e"', "20"))
        line = explained(member, "handover", held(*paused(member, "stored"), grpc(member, "range", "f", prefix=True)))
        expect("a read", (line["key"], line["range_end"], list(line["stages"])), ('"f"', '"g"', READ))

        pids = member.pause(["stored"])
        line = explained(member, "apply", grpc(member, "put", "h", timeout=HOLD_S), stuck=True)
        expect("a write that timed out", line["result"] in ("Canceled", "DeadlineExceeded"))
        line = explained(member, "stored", plain(member, "GET", "/v2/keys/i", timeout_s=HOLD_S), stuck=True)
        expect("a read that was given up", (line["key"], line["result"]), ('"/i"', "Canceled"))
        member.resume(pids)

        cluster.enable_auth()
        with member.client() as client:
            client.get("j")

            def put():
                with member.client() as other:
                    other.token = client.token
                    other.call("KV/Txn", pb.TxnRequest(compare=[{"key": b"compared"}],
                                                       success=[{"request_put": {"key": b"j", "value": b"hidden"}}]))
            line = explained(member, "wal", held(*disks(member), put))
            expect("the user and the written key", (line["user"], line["key"]), ('"root"', '"j"'))

            with wire.Http2(member.endpoint()) as flooder:
                def put_large(key):
                    return flooder.start(wire.PUT, wire.msg((1, key), (2, b"hidden" * 12_000)), {"token": client.token}, end=True)

                def give_up():
                    call = put_large("k")
                    flooder.ping()
                    hold("the request waits for its turn", QUEUED_S)
                    flooder.cancel(call)
                member.disk.hang()
                flood = [put_large("flood") for _ in range(100)]
                until("writes wait", lambda: member.metric('conclave_requests_waiting{kind="write"}'))
                line = explained(member, "queued", give_up, stuck=True)
                member.disk.heal()
                flooder.finish(flood[-1])
            expect("a request that never had its turn", (line["user"], line["key"]), ('"root"', '"k"'))
            member.expect_not_logged(re.compile(f"hidden|secret|{re.escape(client.token)}"))


def test_a_v2_request_that_never_had_its_turn():
    with Cluster(1, [*FLAGS, "--bcrypt-cost=4"], disks=True).start() as cluster, contextlib.ExitStack() as stack:
        member = cluster.members[0]
        endpoint, login = member.endpoint(), {"Authorization": "Basic " + wire.b64("root:secret")}
        for path, body in (("auth/users/root", {"user": "root", "password": "secret"}), ("auth/enable", b""), ("keys/a", b"")):
            expect(path, wire.http_call(endpoint, "PUT", "/v2/" + path, body, login)[0] // 100, 2)
        put = wire.http_request("PUT", "/v2/keys/a", b"value=" + b"v" * 100_000, login)

        def enqueue(count):
            socks = [stack.enter_context(endpoint.send(put)) for _ in range(count)]
            until("the requests are read", lambda: member.unread_bytes() == 0, pause_s=0)
            return socks

        def give_up():
            sock, = enqueue(1)  # Alone, it is read quickly.
            enqueue(30)  # The newest may get the next turns too.
            hold("the request waits for its turn", QUEUED_S)
            wire.reset(sock)
        member.disk.hang()
        enqueue(60)
        member.wait_metric('conclave_requests_waiting{kind="v2-user"}', bool)
        expect("the user", explained(member, "queued", give_up, stuck=True).get("user"), '"root"')
        member.disk.heal()


def test_three_members_and_a_proxy():
    """With this election timeout, a leader keeps its role through its pauses on a busy machine too."""
    with Cluster(3, [*FLAGS, "--election-timeout=5000"], disks=True).start() as cluster:
        proxy = cluster.add_proxy()
        leader, (follower, other) = cluster.wait_leader(), cluster.followers()
        explained(leader, "replication", held(*disks(follower, other), grpc(leader, "put", "a")))
        explained(follower, "wal", held(*disks(follower, other), grpc(follower, "put", "b")))
        explained(follower, "replication", held(*paused(leader, "raftd"), grpc(follower, "put", "c")))
        explained(follower, "read_index", held(*paused(leader, "raftd"), grpc(follower, "get", "d")))
        explained(follower, "handover", held(*paused(follower, "raftd"), grpc(follower, "put", "e")))

        def given_up(fault, member, method):
            return held(*fault, grpc(member, method, "f", timeout=HOLD_S * 0.85))
        explained(follower, "read_index", given_up(paused(leader, "raftd"), follower, "get"), stuck=True)
        explained(leader, "replication", given_up(disks(follower, other), leader, "put"), stuck=True)
        explained(leader, "wal", given_up(disks(*cluster.members), leader, "put"), stuck=True)

        line = explained(proxy, "member", held(*disks(*cluster.members), grpc(proxy, "put", "g")))
        expect("the proxy's line", (line["key"], line["endpoint"] in [m.client_url for m in cluster.members]), ('"g"', True))
        explained(leader, "wal", held(*disks(leader, other), grpc(leader, "put", "h")))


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
            with member.client() as client:
                error_of(client.call, "Auth/UserAdd", pb.AuthUserAddRequest(name="u", password="hidden"), timeout=HOLD_S)
        explained(member, "execute", add_user, stuck=True)  # It waits for the hash.
        member.expect_not_logged("hidden")
