"""An episode that pauses one daemon of a follower, so that steps which are otherwise apart meet in one turn or one round trip."""

import contextlib
from collections.abc import Callable, Iterator

from tests.differential import api
from tests.differential.feed import Feed
from tests.differential.generator import LONG_TTL_S
from tests.differential.model import ANONYMOUS, Session
from tests.differential.search import Search
from tests.lib import expect
from tests.lib.cluster import Member

USER, LEASE, MISSING_LEASE, KEY = "overlapper", 610, 611, b"overlap"
PERMISSION = {"key": KEY, "permType": api.READWRITE}


@contextlib.contextmanager
def _paused(member: Member, daemon: str) -> Iterator[None]:
    paused = member.pause([daemon])
    try:
        yield
    finally:
        member.resume(paused)


class _Stage:
    """Changes go through the leader, and probes to the follower."""

    def __init__(self, search: Search) -> None:
        self.search, self.leader = search, search.conclave.cluster.wait_leader()
        self.follower = search.rng.choice([member for member in search.conclave.members if member is not self.leader])
        self.probes = []

    def change(self, request: object) -> None:
        self.search.must(request, endpoint=self.leader)

    def session(self, name: str) -> Session:
        """The search would log in at any member, also at the paused one."""
        if self.search.model.has_auth and not any(session.name == name and session.is_valid for session in self.search.model.sessions):
            self.search.must(api.AuthenticateRequest(name=name, password=self.search.model.users[name].password),
                             session=ANONYMOUS, endpoint=self.leader)
        return self.search.session(name)

    def begin(self, session: Session, *requests: object, free: Member | None = None) -> None:
        connection, token = self.search.conclave.connection(self.follower), session.tokens.get(self.search.conclave)
        self.probes += [(request, session, connection.begin(api.method_of(request), request, token)) for request in requests]
        self.round_trips(free)

    def round_trips(self, free: Member | None = None) -> None:
        """Nothing shows when a message has reached a paused daemon. If it comes too late, only the overlap is missed.
        `free` is a member that is not paused, by default the leader."""
        for _ in range(3):
            self.search.must(api.RangeRequest(key=KEY), endpoint=free or self.leader)

    def compare(self, was_right: Callable[[object], bool] = lambda response: False) -> None:
        """etcd gets the probes now. was_right() accepts the response from before a concurrent change."""
        for request, session, call in self.probes:
            outcome = call()
            if not isinstance(outcome, api.Error) and was_right(outcome):
                self.search.counts["probes"] += 1
            elif isinstance(outcome, api.Error) and outcome.code == "UNAVAILABLE":
                self.search.tolerated["long pause"] += 1  # On a slow host, the member may take its daemon for hung.
            else:
                self.search.send(request, session, endpoint=self.follower, ours=outcome)
        self.probes.clear()
        self.follower.wait_healthy()


def _keep_alives_in_one_message(stage: _Stage) -> None:
    """That of a missing lease needs a read index, and the others must not wait for it. Without auth, gatewayd joins them too."""
    root, user = stage.session("root"), stage.session(USER)
    renewal, missing = api.LeaseKeepAliveRequest(ID=LEASE), api.LeaseKeepAliveRequest(ID=MISSING_LEASE)
    for daemon in ("gatewayd", "stored"):
        stage.search.catch_up()
        with _paused(stage.follower, daemon):
            stage.begin(root, renewal, missing, renewal)
            stage.begin(user, missing)
        stage.compare()


def _keep_alive_at_a_member_that_is_behind(stage: _Stage) -> None:
    """The follower admits it, and the leader has to refuse it."""
    user = stage.session(USER)
    stage.search.must(api.LeaseKeepAliveRequest(ID=LEASE), session=user, endpoint=stage.follower)
    with _paused(stage.follower, "raftd"):
        stage.change(api.PutRequest(key=KEY + b"/forbidden", lease=LEASE))
        stage.begin(user, api.LeaseKeepAliveRequest(ID=LEASE))
    stage.compare()
    stage.change(api.DeleteRangeRequest(key=KEY + b"/forbidden"))


def _response_that_a_change_follows(stage: _Stage, probe: object, change: object, ttl_before: int) -> None:
    """The follower's stored gets the leader's response together with the entry that outdates it."""
    stage.search.catch_up()
    with contextlib.ExitStack() as stored:
        with _paused(stage.leader, "stored"):
            stage.begin(stage.session("root"), probe, free=stage.follower)
            stored.enter_context(_paused(stage.follower, "stored"))
        stage.round_trips()
        stage.change(change)
        stage.round_trips()
    stage.compare(lambda response: (response.ID, response.TTL) == (probe.ID, ttl_before) and not getattr(response, "keys", ()))


def _user_that_is_added_again(stage: _Stage) -> None:
    """The follower gets both entries at once, and has to check its watches between them."""
    search, watch = stage.search, api.WatchCreateRequest(key=KEY)
    token = stage.session(USER).tokens[search.conclave]
    search.catch_up()
    feed = Feed(search.conclave.connection(stage.follower), token)
    expect("the watch is accepted", feed.create(watch).canceled, False)
    with _paused(stage.follower, "raftd"):
        for request in (api.AuthUserDeleteRequest(name=USER), api.AuthUserAddRequest(name=USER, password="two"),
                        api.AuthUserGrantRoleRequest(user=USER, role=USER), api.PutRequest(key=KEY)):
            stage.change(request)
            stage.session("root")
    received, end = feed.watchers[0], feed.remove(0)
    feed.close()
    if received.events or getattr(end, "code", None) == "DEADLINE_EXCEEDED":
        search.fail("a watch outlives its user", watch, [*received.events, end], None)
    stage.follower.wait_healthy()


def _logins_around(stage: _Stage, change: object) -> None:
    """A password is checked before its token is proposed, and the change may come in between."""
    search, login, calls = stage.search, api.AuthenticateRequest(name=USER, password="two"), []
    connection = search.conclave.connection(stage.follower)
    search.must(change, endpoint=stage.leader, meanwhile=lambda: calls.extend(connection.begin("Authenticate", login) for _ in range(8)))
    for outcome in [call() for call in calls]:
        if isinstance(outcome, api.Error):
            search.send(login, ANONYMOUS, endpoint=stage.follower, ours=outcome)


def overlaps(search: Search, rounds: int = 4) -> None:
    if len(search.conclave.members) < 3:
        return
    search.watches.close()  # They could not be compared while their member is paused.
    search.enable_auth()
    stage, grant = _Stage(search), api.LeaseGrantRequest(ID=LEASE, TTL=LONG_TTL_S)
    for request in (api.AuthUserAddRequest(name=USER, password="one"), api.AuthRoleAddRequest(name=USER),
                    api.AuthUserGrantRoleRequest(user=USER, role=USER), api.AuthRoleGrantPermissionRequest(name=USER, perm=PERMISSION)):
        stage.change(request)
    for _ in range(rounds):
        _response_that_a_change_follows(stage, api.LeaseTimeToLiveRequest(ID=LEASE, keys=True), grant, -1)
        _keep_alives_in_one_message(stage)
        _keep_alive_at_a_member_that_is_behind(stage)
        _response_that_a_change_follows(stage, api.LeaseKeepAliveRequest(ID=LEASE), api.LeaseRevokeRequest(ID=LEASE), LONG_TTL_S)
        _user_that_is_added_again(stage)
        _logins_around(stage, api.AuthRoleGrantPermissionRequest(name=USER, perm=PERMISSION))
    _logins_around(stage, api.AuthDisableRequest())
    stage.change(grant)
    for _ in range(rounds):
        _keep_alives_in_one_message(stage)
    for request in (api.LeaseRevokeRequest(ID=LEASE), api.AuthUserDeleteRequest(name=USER), api.AuthRoleDeleteRequest(role=USER)):
        stage.change(request)
