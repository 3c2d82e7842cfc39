"""Fields, metrics and behavior of the v3 API that etcd 3.4, the release that other tests compare with, lacks or hides."""

import json
import re
import socket
import time

from tests.lib import Cluster, error_of, expect, options, pb, until, wire
from tests.lib.wire.protobuf import fields_of, msg

COMPACTED = "etcdserver: mvcc: required revision has been compacted"


def post(server, path, body=None):
    status, text = server.http(f"/v3/{path}", json.dumps(body or {}))
    expect(f"the status of {path} ({text})", status, 200)
    return json.loads(text)


def whole_status(server):
    """It lacks the storage version until the leader has set that, and all of stored's part if stored is slow."""
    return until("a storage version", lambda: "storageVersion" in (status := post(server, "maintenance/status")) and status)


def test_remaining_ttl_is_rounded_down_right_after_a_grant():
    with Cluster(1).start() as cluster, cluster.client() as client:
        remaining = {client.time_to_live(client.grant(600)) for _ in range(300)}
        expect(f"{remaining} is below the TTL", 0 < min(remaining) <= max(remaining) < 600)


def test_hash_outlasts_its_compaction():
    with Cluster(1).start() as cluster, cluster.client() as client:
        member = cluster.members[0]

        def hash_at(revision):
            response = post(member, "maintenance/hashkv", {"revision": revision})
            return response["hash"], int(response["compact_revision"]), int(response["hash_revision"])

        noted = {}
        for i in range(12):
            revision = [client.put("key", f"{i}.{n}").header.revision for n in range(3)][-1]
            hash_at(revision - 1)
            noted[revision] = hash_at(revision if i % 2 else 0)
            client.call("KV/Compact", pb.CompactionRequest(revision=revision, physical=i % 3 == 0 or cluster.target.is_etcd))
            expect(f"the hash after compacting at {revision}", hash_at(revision), noted[revision])
        for at in list(noted)[-10:]:
            expect(f"the hash at {at}, after later compactions", hash_at(at), noted[at])
        for at in min(noted), revision - 1:
            expect(f"the hash at {at}", error_of(client.call, "Maintenance/HashKV", msg((1, at))), COMPACTED)
        expect("the compact revision of the current hash", hash_at(0)[1], revision)
        if not cluster.target.is_etcd:
            compared = json.loads(member.http("/conclave/hashes")[1])["members"][0]
            expect("a comparison of members hashes again", (compared["hash"], int(compared["compact_revision"])), hash_at(0)[:2])


def test_watch_outside_the_history():
    """As in etcd 3.5.30 and 3.7.1. The third watch shows that the others were due for a notification."""
    with Cluster(1, ["--watch-progress-notify-interval=100ms"]).start() as cluster, cluster.client() as client:
        for node in [*cluster.members, cluster.add_proxy()]:
            with cluster.client(node).watch("k", timeout=60, start_revision=-1) as stream:
                refusal, future = next(stream), client.put("other").header.revision + 1
                expect("a negative start", (refusal.watch_id, refusal.created, refusal.canceled, refusal.cancel_reason),
                       (-1, True, True, COMPACTED))
                for start in (future, 0):
                    stream.send(pb.WatchRequest(create_request={"key": b"k", "start_revision": start, "progress_notify": True}))
                    expect("the watch is created", next(stream).created)
                expect("the notified watches", {next(stream).watch_id for _ in range(3)}, {1})
                client.put("other")
                expect("the first notification of the future watch", next(r for r in stream if r.watch_id == 0).header.revision, future)


def test_nested_put_needs_space():
    """As in etcd 3.7.1."""
    with Cluster(1).start() as cluster, cluster.client() as client:
        def nest(op):
            return cluster.members[0].http("/v3/kv/txn", json.dumps({"success": [{"request_txn": {"success": [op]}}]}))
        post(cluster.members[0], "maintenance/alarm", {"action": "ACTIVATE", "memberID": 7, "alarm": "NOSPACE"})
        expect("the put is refused", "database space exceeded" in nest({"request_put": {"key": "aw=="}})[1])
        expect("the key", client.get("k")[0], None)
        expect("a deletion", nest({"request_delete_range": {"key": "aw=="}})[0], 200)


def test_versions_and_sizes():
    with Cluster(1).start() as cluster:
        member = cluster.members[0]
        version = whole_status(member)["storageVersion"]
        label = f'etcd_cluster_version{{cluster_version="{version.rpartition(".")[0]}"}}'
        expect("the label", until(label, lambda: member.metric(label)), 1)  # A scrape leaves out a daemon that is slow.
        for server in member, cluster.add_proxy():
            status = whole_status(server)
            expect(f"the sizes of an empty store in {status}", 0 < int(status.get("dbSizeInUse", 0)) <= int(status["dbSize"]))
            lines = server.http("/v3/maintenance/snapshot", "{}")[1].splitlines()
            expect("the snapshot's versions", {json.loads(line)["result"].get("version") for line in lines}, {version})
            with server.client() as client:
                parts = client.channel.unary_stream(wire.SNAPSHOT)(b"", timeout=60)
                expect("those over gRPC", {fields_of(part)[4][0].decode() for part in parts}, {version})


def test_password_is_changed_by_its_hash():
    hashed = wire.b64("$2a$04$abcdefghijklmnopqrstuu369LYjJlegQeGD0CWsjs58fASePKjWq")  # of "hashed"
    with Cluster(1, ["--bcrypt-cost=4"]).start() as cluster:
        cluster.enable_auth()
        with cluster.client() as root, cluster.client(user=None) as anyone:
            def working(name):
                return [word for word in ("", "old", "hashed")
                        if not error_of(anyone.call, "Auth/Authenticate", msg((1, name), (2, word)))]

            root.call("Auth/UserAdd", msg((1, "ann"), (2, "old")))
            change = msg((1, "ann"), (3, hashed))
            expect("an anonymous change fails", error_of(anyone.call, "Auth/UserChangePassword", change))
            expect("what is not base64 is refused", error_of(root.call, "Auth/UserChangePassword", msg((1, "ann"), (3, "!"))))
            expect("the passwords after those", working("ann"), ["old"])
            root.call("Auth/UserChangePassword", change)
            expect("the passwords after a change by hash", working("ann"), ["hashed"])
            root.call("Auth/UserChangePassword", msg((1, "ann")))
            expect("the passwords after a change to nothing", working("ann"), [])
            if not cluster.target.is_etcd:  # It ignores the hash, and sets the empty password.
                expect("a DES hash is refused", error_of(root.call, "Auth/UserAdd", msg((1, "bob"), (4, wire.b64("abJnggxhB/yWI")))))
                for start, reason in (("$2b$31$a", "cost"), ("$2b$03$a", "cost"), ("$2b$1x$a", "not a bcrypt"),
                                      ("$2q$10$a", "not a bcrypt"), ("$2b$10$!", "not a bcrypt")):
                    error = error_of(root.call, "Auth/UserAdd", msg((1, "bob"), (4, wire.b64(start.ljust(60, "a")))))
                    expect(f"{start} is refused: {error}", reason in str(error))
                root.call("Auth/UserAdd", msg((1, "bob"), (4, hashed)))
                expect("the passwords of a user added by hash", working("bob"), ["hashed"])


def test_namespace_proxy_passes_single_checks():
    with Cluster(1).start() as cluster:
        proxy = cluster.add_proxy(["--proxy-namespace=ns/"])
        for kind in "livez", "readyz":
            for name in expect(f"the checks of {kind}", re.findall(r"\[\+](\w+) ok", proxy.http(f"/{kind}?verbose")[1])):
                expect(f"/{kind}/{name}", proxy.http(f"/{kind}/{name}"), (200, "ok\n"))


@options(cases=("member", "proxy"))
def test_waiter_that_hangs_up_loses_its_turn(way):
    with Cluster(1).start() as cluster, cluster.client() as client:
        server = cluster.members[0] if way == "member" else cluster.add_proxy()
        for path in "lock/lock", "election/campaign":
            def contend(name, path=path):
                body = {"name": wire.b64(name), "lease": client.grant(600)}
                return server.endpoint().send(wire.http_request("POST", f"/v3/{path}", body))

            def hold_half_closed(path=path):
                """Returns the name. The server waits a second for such a client's response, which a slow disk can exceed."""
                name = f"{path}{time.monotonic_ns()}"
                with contend(name) as holder:
                    began = time.monotonic()
                    holder.shutdown(socket.SHUT_WR)
                    try:
                        expect(f"{path}: a half-closed client that need not wait", wire.http_response(holder).status, 200)
                    except ConnectionError:
                        expect(f"{path}: it is given its second", time.monotonic() - began > 0.9)
                        return None
                return name
            name = until(f"{path}: a half-closed client wins", hold_half_closed)

            def queue(name=name):
                return client.range(name, prefix=True, sort_target="CREATE").kvs

            with contend(name):
                until("the waiter is in the queue", lambda: len(queue()) == 2)
                held = queue()[0].key
            server.http("/version")  # The server has seen the hang-up by the time that it responds.
            client.call("KV/DeleteRange", pb.DeleteRangeRequest(key=held))
            until(f"{path}: the waiter's key is withdrawn", lambda: not queue())


def test_metrics_count_events():
    with Cluster(1).start() as cluster, cluster.client() as client:
        member = cluster.members[0]

        def expect_rise(name, action):
            before = member.metric_mark(name + "*")  # A sample with labels may not exist yet.
            action()
            member.wait_metric(name, before + 1)

        def send_garbage(method):
            with client.stream(method, timeout=20) as stream:
                stream.send(b"\xff")
                expect("garbage ends the stream", error_of(next, stream))

        def timed(kind, success="true"):
            return f'etcd_server_request_duration_seconds_count{{success="{success}",type="{kind}"}}'

        expect_rise(timed("Put"), lambda: client.put("key"))
        expect_rise(timed("Put"), lambda: error_of(client.put, "key", lease=1))
        expect_rise(timed("Range", "false"), lambda: error_of(client.range, "key", revision=99))
        expect_rise(timed("Txn"), lambda: client.call("KV/Txn", msg((2, msg((2, msg((1, "key"))))))))
        expect_rise(timed("ReadonlyTxn"), lambda: client.call("KV/Txn", msg((2, msg((1, msg((1, "key"))))))))
        expect_rise('etcd_server_range_duration_seconds_count{success="false"}',
                    lambda: error_of(client.range, "key", revision=99))
        for api, method in ("watch", "Watch/Watch"), ("lease-keepalive", "Lease/LeaseKeepAlive"):
            expect_rise(f'etcd_network_server_stream_failures_total{{API="{api}",Type="receive"}}',
                        lambda method=method: send_garbage(method))

        learner = cluster.add_member(learner=True)
        cluster.members.remove(learner)  # It never starts.
        known = until("a scrape with raftd's part", lambda: re.findall(
            r'^etcd_network_known_peers{Local="\w+",Remote="(\w+)"} 1$', member.http("/metrics")[1], re.MULTILINE))
        expect("the known peers", {int(text, 16) for text in known}, {member.id, learner.id})
        reason = "etcdserver: can only promote a learner member which is in sync with leader"
        expect_rise(f'etcd_server_learner_promote_failures{{Reason="{reason}"}}',
                    lambda: error_of(client.call, "Cluster/MemberPromote", msg((1, learner.id))))
        expect_rise(f'etcd_debugging_server_alarms{{alarm_type="NOSPACE",server_id="{learner.id:x}"}}',
                    lambda: client.call("Maintenance/Alarm", msg((1, 1), (2, learner.id), (3, 1))))
