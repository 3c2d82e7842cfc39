"""Probes of a restricted user that race with writes. Only Conclave gets them, and no response may show a secret key.

In each round, the user may read a new prefix. It loses that permission for good before the secret is written there and
attached to a lease that it could list until then. So there is no state in which it may see the secret.
"""

from tests.differential import api
from tests.differential.feed import Feed
from tests.differential.generator import LONG_TTL_S

USER, LEASE, SECRET = "prober", 600, b"secret"


def _probes(span):
    get = api.RangeRequest(**span)
    return [("LeaseTimeToLive", api.LeaseTimeToLiveRequest(ID=LEASE, keys=True)), ("Range", get), ("RangeStream", get),
            ("Range", api.RangeRequest(**span, serializable=True)), ("Txn", api.txn(get)), ("Txn", api.txn(api.txn(get)))]


def _round(search, leader, span):
    search.must(api.AuthRoleGrantPermissionRequest(name=USER, perm={**span, "permType": api.READ}))
    conclave, token = search.conclave, search.session(USER).tokens[search.conclave]
    search.must(api.LeaseGrantRequest(ID=LEASE, TTL=LONG_TTL_S))
    if search.generator.chance(0.5):
        search.must(api.PutRequest(key=span["key"] + b"public", lease=LEASE))
    search.catch_up()
    endpoint, calls = search.any_endpoint(), []
    connection = conclave.connection(endpoint)
    feed, watch = Feed(connection, token), api.WatchCreateRequest(**span)
    feed.create(watch)

    def probe():
        calls.extend((request, connection.begin(method, request, token)) for method, request in _probes(span))
    lags = endpoint in conclave.members and endpoint is not leader and search.generator.chance(0.5)
    search.watches.check()
    revoke = api.AuthRoleRevokePermissionRequest(role=USER, **span)
    search.must(revoke, endpoint=leader, meanwhile=probe)
    token = search.session(USER).tokens[conclave]  # The change has outdated a JWT.
    search.root()
    paused = endpoint.pause(["raftd"]) if lags else []
    search.must(api.PutRequest(key=span["key"] + SECRET, lease=LEASE), endpoint=leader, meanwhile=probe)
    probe()
    endpoint.resume(paused)
    received = feed.watchers[0]
    end = feed.remove(0)
    feed.close()
    for request, outcome in [*((request, call()) for request, call in calls), *((watch, event) for event in received.events)]:
        search.counts["probes"] += 1
        if not isinstance(outcome, api.Error) and SECRET in outcome.SerializeToString():
            search.fail(f"{endpoint} has shown a key that the user may not read", request, outcome, None)
    if isinstance(end, api.Error):
        search.fail("a watch outlives its permission", watch, end, None)
    search.must(api.LeaseRevokeRequest(ID=LEASE))


def permission_races(search, rounds=12):
    search.enable_auth()
    search.must(api.AuthUserAddRequest(name=USER, password="one"))
    search.must(api.AuthRoleAddRequest(name=USER))
    search.must(api.AuthUserGrantRoleRequest(user=USER, role=USER))
    leader = search.conclave.cluster.wait_leader()
    for _ in range(rounds):
        _round(search, leader, api.prefix(b"race/%d/" % search.step))
    session = search.session(USER)
    search.must(api.AuthUserChangePasswordRequest(name=USER, password="two"))
    search.catch_up()
    search.send(api.RangeRequest(key=b"race/"), session)
    pair = search.watches.open(session)
    search.watches.create(pair, api.WatchCreateRequest(key=b"race/"))
    search.watches.close([pair])
    session = search.session(USER)
    search.must(api.AuthUserDeleteRequest(name=USER))
    for request in (api.AuthUserGetRequest(name=USER), api.AuthUserGetRequest(name="root"), api.AuthRoleGetRequest(role=USER),
                    api.AuthUserListRequest()):
        search.send(request, session)  # A JWT outlives its user.
    search.must(api.AuthRoleDeleteRequest(role=USER))
