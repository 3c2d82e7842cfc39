"""A simple token has one validity in the whole cluster; and other rules of authentication."""

import base64
import hmac
import json
import pathlib
import time

from tests.lib import Cluster, expect, hold, options, pb, throughout, until
from tests.lib.wire.protobuf import fields_of, msg
from tests.parity.tokens import MARGIN_S, NO_SHARED_VALIDITY, SCALE, expect_valid, flags, log_in, log_out, paced, show, verdict

TTL_S = 4


def start(cluster):
    cluster.start().enable_auth()
    return cluster


def is_refused(call):
    return call.done() and "invalid auth token" in str(call.exception())


def expect_verdicts(when, node, ended, valid):
    expect(f"the ended tokens {when}", [verdict(node, t) for t in ended], [False] * len(ended))
    expect_valid(f"a valid token {when}", all(verdict(node, t) for t in valid))


@paced()
def test_use_anywhere_keeps_it_and_idleness_ends_it(scale=SCALE):
    """A watch through a proxy, which polls for progress and moves to other members, is no use."""
    with Cluster(3, flags(TTL_S, scale)) as cluster:
        proxy = start(cluster).add_proxy()
        busy, idle = log_in(proxy), log_in(proxy)
        follower = cluster.followers()[0]
        with cluster.client(proxy) as client:
            client.token = idle
            with client.watch("k", timeout=60 * scale) as watch:
                expect_valid("the token of the watch", not next(watch).canceled)
                until("the idle token expires", lambda: expect_valid("the busy token", verdict(follower, busy)) and
                      show(follower, idle, passive=True) is False, 30 * scale, pause_s=0.3)
                throughout("the token in use is valid", lambda: expect_valid("it", verdict(follower, busy)), 2 * MARGIN_S)
                for node in [*cluster.members, proxy]:
                    expect_verdicts(f"at {node}", node, [idle], [busy])
                with cluster.client() as root:
                    root.put("k", "v")
                expect("the watch outlives its token", len(next(watch).events), 1)


@paced()
def test_new_watches_count_and_resumed_ones_do_not(scale=SCALE):
    with Cluster(1, flags(TTL_S, scale)) as cluster:
        proxy, member = start(cluster).add_proxy(), cluster.members[0]
        with cluster.client(proxy) as client, client.watch("k", start_revision=1, timeout=120 * scale) as watch:
            def create():
                watch.send(pb.WatchRequest(create_request=pb.WatchCreateRequest(key=b"k", start_revision=1)))
                return expect_valid("the token of a new watch", not next(watch).canceled)
            next(watch)
            throughout("each new watch renews the token", create, TTL_S * scale + 2 * MARGIN_S, pause_s=0.5)

            def resumed_until_expired():
                member.kill("gatewayd")
                return verdict(member, client.token, passive=True) is False
            until("the token expires", resumed_until_expired, 60 * scale, pause_s=1.5)


@paced()
def test_waiters_behind_a_proxy_outlast_the_ttl(scale=SCALE):
    """Each waiter has a token that nothing else uses. The first of each queue leaves, and the second wins."""
    with Cluster(1, flags(TTL_S, scale)) as cluster:
        proxy, member = start(cluster).add_proxy(), cluster.members[0]
        root, leases, queues, tokens = cluster.client(), iter(range(1, 7)), {}, []

        def contend(method, name):
            lease = next(leases)
            root.call("Lease/LeaseGrant", msg((1, 3600), (2, lease)))
            count = root.range(name, prefix=True).count
            tokens.append(log_in(proxy))
            call = cluster.client(proxy).channel.unary_unary(method).future(
                msg((1, name), (2, lease)), metadata=[("token", tokens[-1])], wait_for_ready=True)
            until("it is in the queue", lambda: expect_valid("a new waiter's token", not is_refused(call)) and
                  root.range(name, prefix=True).count > count)
            return lease, call

        for name, method in ("l", "/v3lockpb.Lock/Lock"), ("e", "/v3electionpb.Election/Campaign"):
            queues[name] = [contend(method, name) for _ in range(3)]
        idle = log_in(proxy)
        until("a younger token expires", lambda: show(member, idle, passive=True) is False, 30 * scale, pause_s=0.2)
        expect_valid("a waiter's token", all(verdict(member, t, passive=True) for t in tokens[1:3] + tokens[4:]))
        for name, ((holder, _), (_, leaver), (_, winner)) in queues.items():
            leaver.cancel()
            until("the waiter is withdrawn", lambda name=name: root.range(name, prefix=True).count == 2)
            root.call("Lease/LeaseRevoke", msg((1, holder)))
            expect("the error of the next waiter", winner.exception(60), None)


@paced()
def test_progress_behind_a_proxy_needs_no_token(scale=SCALE):
    """Followers whose disks hang do not apply the write, and the streams are spread over the members."""
    with Cluster(3, flags(TTL_S, scale), disks=True) as cluster:
        proxy, leader = start(cluster).add_proxy(), cluster.wait_leader()
        client = cluster.client(proxy)
        watches = [client.watch("quiet", timeout=120 * scale) for _ in range(6)]
        expect_valid("the token of the watches", not any(next(watch).canceled for watch in watches))
        until("it expires", lambda: all(show(m, client.token, passive=True) is False for m in cluster.members),
              30 * scale, pause_s=0.2)
        for follower in cluster.followers():
            follower.disk.hang()
            with cluster.client(leader) as root:
                revision = [root.put("k").header.revision for _ in range(3)][-1]
            for watch in watches:
                watch.send(msg((3, b"")))  # a progress request
            hold("a response could come too early", 0.5)
            follower.disk.heal()
            expect("the progress", [next(watch).header.revision for watch in watches], [revision] * 6)


@paced()
def test_reads_make_no_entries(scale=SCALE):
    with Cluster(3, flags(8, scale)) as cluster:
        leader = start(cluster).wait_leader()
        with cluster.client(leader) as client:
            client.call("Auth/AuthDisable")  # This ends the tokens of the setup, whose expiry is an entry.
        with cluster.client(leader, user=None) as client:
            client.call("Auth/AuthEnable")
        with cluster.client(leader) as client:
            before = client.status(timeout=60)
            throughout("the token is valid", lambda: all(expect_valid("it", verdict(m, client.token)) for m in cluster.members), 2)
            for made_up in "a.1", f"a.{before.raftIndex}", "a.999999", "a":
                expect(f"a logout with {made_up}", log_out(leader, made_up)[0], 401)
            after = client.status(timeout=60)
        expect("no entries besides those of elections", after.raftTerm != before.raftTerm or
               after.raftIndex == before.raftIndex)


@paced()
def test_members_that_were_away_agree(scale=SCALE):
    """One replays its log, and a new one gets a snapshot."""
    with Cluster(3, [*flags(600, scale), "--snapshot-count=20", "--snapshot-catchup-entries=5"]) as cluster:
        leader, away = start(cluster).wait_leader(), cluster.followers()[0]
        kept, revoked = log_in(away), log_in(away)
        away.crash()
        later = log_in(leader)
        expect("the logout", log_out(leader, revoked), (200, {"revoked": True}))
        expect("the token, at once", show(leader, revoked), False)
        away.launch()
        expect_verdicts("after a replay", away, [revoked], [kept, later])
        with cluster.client() as root:
            for i in range(60):
                root.put("k", str(i))
        new = cluster.add_member()
        new.launch()
        expect_verdicts("at a new member", new, [revoked], [kept, later])
        cluster.move_leader(new)
        for member in cluster.members:
            member.kill("stored")
            expect_verdicts(f"after a restart of {member}'s stored", member, [revoked], [kept, later])

        for member in cluster.members:
            member.crash()
        for member in cluster.members:
            member.launch()
        for member in cluster.members:
            expect(f"{member} after a restart of all", [verdict(member, t) for t in (revoked, kept, later)], [False] * 3)


@paced()
def test_refused_token_does_not_return_with_the_only_member_that_knew_it(scale=SCALE):
    with Cluster(3, flags(600, scale)) as cluster:
        keeper = start(cluster).followers()[0]
        others = [m for m in cluster.members if m is not keeper]
        token = log_in(keeper)
        expect_valid("the token", verdict(keeper, token))
        keeper.freeze()
        for member in others:
            member.stop()
        for member in others:
            member.launch()
        expect("without that member", verdict(others[0], token), False)
        keeper.thaw()
        cluster.move_leader(keeper)
        expect("with it", [verdict(m, token) for m in cluster.members], [False] * 3)


@paced()
def test_elections_keep_no_token_alive(scale=SCALE):
    with Cluster(3, flags(TTL_S, scale)) as cluster:
        token = log_in(start(cluster).members[0])
        due = time.monotonic() + TTL_S * scale + 2 * MARGIN_S
        while time.monotonic() < due:
            cluster.move_leader(cluster.followers()[0])
        expect("the token", [verdict(m, token) for m in cluster.members], [False] * 3)


@paced(network=True)
def test_cut_off_member_stops_accepting(scale=SCALE):
    with Cluster(3, flags(TTL_S, scale)) as cluster:
        leader, alone = start(cluster).wait_leader(), cluster.followers()[0]
        token = log_in(alone)
        expect_valid("the token", verdict(alone, token))
        cluster.links.cut(alone)
        until("the others refuse it", lambda: show(alone, token, timeout_s=0.5) is not False and
              show(leader, token, passive=True) is False, 30 * scale, pause_s=0.2)
        expect("the member that is cut off", show(alone, token, timeout_s=1), None)
        cluster.end_faults()
        expect("when it is back", verdict(alone, token), False)


@paced()
def test_use_counts_while_nothing_commits(scale=SCALE):
    with Cluster(3, flags(TTL_S, scale), disks=True) as cluster:
        followers = start(cluster).followers()
        token = log_in(followers[0])
        expect_valid("the token", all(verdict(m, token) for m in followers))
        for member in followers:
            member.disk.hang()
        followers[0].http("/v3/kv/put", '{"key": "aw=="}', 0.5, {"Authorization": token})
        throughout("the token is valid", lambda: all(expect_valid("it", verdict(m, token)) for m in followers),
                   TTL_S * scale + 2 * MARGIN_S)
        cluster.end_faults()


@options(not_on_etcd=NO_SHARED_VALIDITY)
def test_logout_through_restricted_proxies():
    with Cluster(1, flags(600)) as cluster:
        member = start(cluster).members[0]
        for setting in "--proxy=readonly", "--proxy-namespace=/shop/":
            proxy = cluster.add_proxy([setting])
            token, other = log_in(proxy), log_in(proxy)
            expect("the list of members, without a login", proxy.http("/v2/config/local/proxy")[0], 401)
            expect("with one", member.client_url in proxy.http("/v2/config/local/proxy", headers={"Authorization": token})[1])
            expect("the logout", log_out(proxy, token), (200, {"revoked": True}))
            expect("the user's tokens", (show(member, token), show(member, other)), (False, True))
            expect("a second logout", log_out(proxy, token)[0], 401)
        for node in member, proxy:
            for call in "lock/lock", "election/campaign":
                expect(f"{call} at {node}", node.http(f"/v3/{call}", '{"name": "bA=="}', headers={"Authorization": token})[0], 401)
        expect("a GET", member.http("/conclave/logout", headers={"Authorization": other})[0], 405)
        expect("without a token", member.http("/conclave/logout", "")[0], 401)
        with cluster.client(user=None) as nobody:
            expect("AuthStatus without a login", fields_of(nobody.call("Auth/AuthStatus"))[2], [1])


def jwt(key, claims):
    def part(data):
        return base64.urlsafe_b64encode(data).rstrip(b"=")
    text = part(b'{"alg":"HS256"}') + b"." + part(claims.encode())
    return (text + b"." + part(hmac.digest(key, text, "sha256"))).decode()


@options(not_on_etcd=NO_SHARED_VALIDITY)
def test_jwts():
    with Cluster(1, ["--bcrypt-cost=4"]) as cluster:
        key = pathlib.Path(cluster.dir, "key")
        key.write_bytes(b"k" * 32)
        cluster.flags.append(f"--auth-token=jwt,sign-method=HS256,priv-key={key}")
        member = start(cluster).members[0]
        token = log_in(member)
        status, result = log_out(member, token)
        expect("the logout", (status, result["revoked"], "JWT" in result["reason"]), (200, False, True))
        expect("the JWT afterwards", show(member, token))
        with cluster.client() as root:
            root.call("Auth/RoleAdd", msg((1, "any")))
        with cluster.client() as root:
            (current,) = fields_of(root.call("Auth/AuthStatus"))[3]
        for number in 2**53, 2**63 - 1, 2**64 - 1, "1e30":
            for revision in current, number:
                claims = f'{{"username": "root", "revision": {revision}, "exp": {number}}}'
                expect(claims, show(member, jwt(key.read_bytes(), claims)), revision == current)
        expect("a negative revision", show(member, jwt(key.read_bytes(), json.dumps({"username": "root", "revision": -1}))), False)
