"""A member serves nothing from a state that is older than its admission, or than one that it has served."""

import json
import pathlib
import shutil
from concurrent.futures import ThreadPoolExecutor

from tests.lib import Cluster, Failure, error_of, expect, options, pb, start_together, throughout, until
from tests.lib.wire.protobuf import msg

SECRET = '{"key": "c2VjcmV0", "serializable": true}'
COUNT = '{"key": "AA==", "range_end": "AA==", "count_only": true, "serializable": true}'
AUTH_ENABLED = "etcdserver: authentication has been enabled; repeat the call as a user"
CHEAP_LOGINS = ["--bcrypt-cost=4"]


def fill(member, count):
    with member.client() as client:
        for i in range(count):
            client.put(f"key{i}", "x" * 1000)


def first_response(member, body):
    """The first one that is not a timeout or a refused connection."""
    def ask():
        status, text = member.http("/v3/kv/range", body)
        return json.loads(text) if status not in (0, 503) else None
    return until(f"{member} responds", ask, pause_s=0.002)


def test_new_member_knows_of_auth():
    with Cluster(1, CHEAP_LOGINS) as cluster:
        first = cluster.start().members[0]
        with first.client() as client:
            client.put("secret", "value")
        fill(first, 2000)
        cluster.enable_auth()
        member = cluster.add_member()
        member.launch()
        expect("an anonymous read", first_response(member, SECRET).get("message"), "etcdserver: user name is empty")


def test_late_initial_member_has_all_keys():
    with Cluster(3) as cluster:
        *early, late = cluster.members
        start_together(early)
        fill(early[0], 2000)
        late.launch()
        expect("the keys of the first response", first_response(late, COUNT).get("count"), "2000")


def test_returning_member_knows_of_auth():
    with Cluster(3, CHEAP_LOGINS) as cluster:
        cluster.start()
        member, other = cluster.followers()
        with member.client() as client:
            client.put("secret", "value")
        member.stop()
        fill(other, 2000)
        cluster.members.remove(member)
        cluster.enable_auth()
        cluster.members.append(member)
        member.launch()
        expect("an anonymous read", first_response(member, SECRET).get("message"), "etcdserver: user name is empty")


def test_crash_without_quorum_serves_nothing_older():
    """The last write's commit is not in the WAL, and the keyspace has lost the write."""
    with Cluster(3) as cluster:
        cluster.start()
        member = cluster.followers()[0]
        with member.client() as client:
            client.put("secret", "value")
        for each in [member, *(m for m in cluster.members if m is not member)]:
            each.crash()
        shutil.rmtree(f"{member.data_dir}/member/db")
        member.launch()
        status, text = until("a response", lambda: (r := member.http("/v3/kv/range", SECRET, 30))[0] and r)
        if status == 200 and "kvs" not in json.loads(text):
            raise Failure(f"the member has served the key, and now says: {text}")
        for other in cluster.members:
            if other is not member:
                other.launch()
        expect("the keys with a quorum", first_response(member, SECRET).get("count"), "1")


def test_member_in_doubt_refuses_a_snapshot():
    """With an election timeout of 4 s, the leader still counts on its followers when it crashes."""
    with Cluster(3, ["--election-timeout=4000", "--enable-v2"]) as cluster:
        cluster.start()
        leader, followers = cluster.wait_leader(), cluster.followers()
        with leader.client() as client:
            client.put("secret", "value")
            for follower in followers:
                follower.crash()
            expect("a put without a quorum fails", error_of(client.put, "other", "value", timeout=0.5) is not None)
        leader.crash()
        leader.flags.append("--election-timeout=1000")
        leader.launch()
        leader.wait_state("in-doubt")
        with leader.client() as client:
            expect("the members", len(client.call("Cluster/MemberList", b"", pb.MemberListResponse).members), 3)
            with client.stream("Maintenance/Snapshot", pb.SnapshotResponse, 30) as stream:
                stream.send(b"")
                stream.half_close()
                error = error_of(next, stream) or ""
                expect(f"the snapshot is refused with advice: {error}", "in-doubt" in error and "conclave rescue" in error)
            expect("a read fails", error_of(client.get, "secret", serializable=True, timeout=1) is not None)
        expect("/livez", leader.http("/livez")[0], 200)
        expect("/v2/members", leader.http("/v2/members")[0], 200)
        expect("a guarded route waits", leader.http("/conclave/activity", timeout_s=1)[0] in (0, 503))
        for follower in followers:
            follower.launch()
        expect("the keys with a quorum", first_response(leader, SECRET).get("count"), "1")


def start_with_jwts(cluster):
    """A simple token would be lost with a restart. The election timeout makes a member wait 8 s for a leader."""
    key = pathlib.Path(cluster.dir, "jwt.key")
    key.write_text("k" * 64)
    cluster.flags += [*CHEAP_LOGINS, "--election-timeout=4000", f"--auth-token=jwt,priv-key={key},sign-method=HS256"]
    cluster.start()
    return cluster.wait_leader(), cluster.followers()[0]


def start_and_keep_behind(cluster, member):
    cluster.links.cut(member)
    member.launch()
    member.wait_state("catching-up")
    member.disk.hang()
    cluster.links.heal()


@options(network=True, cases=("open", "auth"))
def test_member_that_catches_up_takes_only_keep_alives(access):
    with Cluster(3, disks=True) as cluster:
        leader, member = start_with_jwts(cluster)
        if access == "auth":
            cluster.enable_auth()
        with cluster.client(member) as client, leader.client() as other:
            client.put("secret", "value")
            known = client.grant(300)
            member.stop()
            missed = other.grant(200)
            start_and_keep_behind(cluster, member)
            for lease, ttl in ((known, 300), (missed, 200)):
                until("a keep-alive succeeds", lambda lease=lease: error_of(client.keep_alive, lease) is None)
                expect("the TTL", client.keep_alive(lease), ttl)
            expect("a read fails", error_of(client.get, "secret", serializable=True, timeout=1) is not None)
            for path, body in (("/v3/kv/range", SECRET), ("/v3/maintenance/snapshot", "{}"), ("/v2/members", None)):
                expect(f"{path} waits", member.http(path, body, 1)[0], 0)
            throughout("its state stays", lambda: member.state_name() == "catching-up", 0.1)
            cluster.heal()
            member.wait_state("serving")


@options(network=True)
def test_member_that_catches_up_refuses_nobody_by_old_permissions():
    with Cluster(3, disks=True) as cluster:
        leader, member = start_with_jwts(cluster)
        cluster.enable_auth()
        member.stop()
        with leader.client() as root:
            root.call("Auth/UserAdd", msg((1, "new"), (2, "secret")))
            root.call("Auth/UserGrantRole", msg((1, "new"), (2, "root")))
            lease = root.grant(300)
        token = json.loads(leader.http("/v3/auth/authenticate", '{"name": "new", "password": "secret"}')[1])["token"]
        start_and_keep_behind(cluster, member)
        with ThreadPoolExecutor(1) as pool:
            grant = pool.submit(member.http, "/v3/lease/grant", '{"TTL": 30}', 30, {"Authorization": token})
            text = member.http("/v3/lease/keepalive", json.dumps({"ID": lease}), 30, {"Authorization": token})[1]
            expect(f"the keep-alive succeeds or is to be repeated: {text}", '"TTL"' in text or "request timed out" in text)
            throughout("the grant waits", lambda: not grant.done(), 1)
            cluster.heal()
            expect(f"the grant: {grant.result()}", grant.result()[0], 200)


@options(cases=("stop", "crash"))
def test_restart_without_quorum_serves(how):
    """The log ends with an entry that no quorum has seen."""
    with Cluster(3) as cluster:
        cluster.start()
        leader, followers = cluster.wait_leader(), cluster.followers()
        with leader.client() as client:
            client.put("secret", "value")
            for follower in followers:
                follower.freeze()
            expect("a put without a quorum fails", error_of(client.put, "other", "value", timeout=1) is not None)
        for follower in followers:
            follower.crash()
        until("the leader has no quorum", lambda: "no leader for" in leader.log())
        getattr(leader, how)()
        leader.launch()
        expect("the keys", first_response(leader, SECRET).get("count"), "1")


@options(network=True)
def test_commit_that_arrives_with_the_stop_leaves_no_doubt():
    """raftd is paused, so that it finds the commit of its last entry and the order to stop in one turn of its loop."""
    def has_entry():
        return any(b"last-entry" in path.read_bytes() for path in pathlib.Path(member.data_dir, "member/wal").glob("*.wal"))

    with Cluster(3, ["--election-timeout=4000"], disks=True) as cluster, ThreadPoolExecutor(1) as pool:
        leader, (member, other) = cluster.start().wait_leader(), cluster.followers()
        with leader.client() as client:
            client.put("first")
            cluster.check_equal()
            for each in leader, other:
                each.disk.hang()
            put = pool.submit(client.put, "secret", "last-entry")
            until(f"{member} has the entry", has_entry)
            paused = member.pause(["raftd"])
            for each in leader, other:
                each.disk.heal()
            put.result()
        with other.client() as client:
            client.get("secret")  # The leader tells both followers of the commit at once.
        cluster.links.cut(member)
        member.terminate()
        until("raftd is the next to stop", lambda: "stored stopped" in member.log())
        throughout("the supervisor waits for it", lambda: member.is_running, 0.2)
        member.resume(paused)
        member.stop()
        member.launch()
        member.wait_state("catching-up", "in-doubt")
        member.expect_not_logged("in-doubt")


@options(network=True)
def test_watch_at_a_cut_off_member_ends_with_auth():
    with Cluster(3, CHEAP_LOGINS) as cluster:
        cluster.start()
        member = cluster.followers()[0]
        cluster.links.cut(member)
        until(f"{member} has no quorum", lambda: member.http("/health")[0] == 503)
        cluster.members.remove(member)
        cluster.enable_auth()
        with cluster.client() as root:
            root.put("secret", "value")
        cluster.members.append(member)
        with member.client(user=None) as client, client.watch("secret") as watch:
            expect("the watch is created", next(watch).created)
            cluster.heal()
            expect("the watch ends without an event", error_of(next, watch), AUTH_ENABLED)


def test_watch_at_a_member_that_is_behind_ends_with_auth():
    with Cluster(3, CHEAP_LOGINS, disks=True) as cluster:
        cluster.start()
        member = cluster.followers()[0]
        with member.client(user=None) as client, client.watch("secret") as older, client.watch("other") as late:
            expect("both streams are open", next(older).created and next(late).created)
            member.disk.hang()
            cluster.members.remove(member)
            cluster.enable_auth()
            with cluster.client() as root:
                root.put("secret", "value")
            cluster.members.append(member)
            late.send(pb.WatchRequest(create_request=pb.WatchCreateRequest(key=b"secret")))
            expect("the member does not know of auth yet", next(late).canceled, False)
            cluster.heal()
            expect("both streams end without an event", [error_of(next, late), error_of(next, older)], [AUTH_ENABLED] * 2)
