"""Sends each request to Conclave and to etcd, and compares the outcomes."""

import collections
import contextlib
import dataclasses
import functools
import os
import random
import time

from google.protobuf import text_format

from tests.differential import api, differences
from tests.differential.generator import ROLES, USERS, Generator
from tests.differential.model import ANONYMOUS, Model, Session
from tests.differential.watches import Watches
from tests.lib import Failure, expect

SHOWN_CHARACTERS = 1500
READS = {"Range", "RangeStream", "Txn", "HashKV", "LeaseTimeToLive", "LeaseLeases", "LeaseKeepAlive", "UserGet", "RoleGet"}
AUTH_CHANGES = {"AuthEnable", "AuthDisable", "UserDelete", "UserRevokeRole", "RoleDelete", "RoleGrantPermission",
                "RoleRevokePermission"}  # that can take a permission away


def text_of(outcome):
    if isinstance(outcome, list):
        return "\n      ".join(map(text_of, outcome))
    return str(outcome) if outcome is None or isinstance(outcome, api.Error) else text_format.MessageToString(outcome, as_one_line=True)


def without_ids(outcome):
    """Only whether a header has the IDs and the term is comparable."""
    if not isinstance(outcome, api.Error) and outcome.HasField("header"):
        header = outcome.header
        header.cluster_id, header.member_id, header.raft_term = (min(n, 1) for n in (header.cluster_id, header.member_id, header.raft_term))
    return outcome


@dataclasses.dataclass
class Exchange:
    """One request on its way. differences.py may change what etcd gets."""

    search: "Search"
    method: str
    request: object
    session: Session
    is_omitted: bool = False
    predicted: object = None
    ours: object = None
    theirs: object = None

    def __post_init__(self):
        self.model = self.search.model
        self.etcd_method, self.for_etcd, self.etcd_session = self.method, self.request, self.session

    def change_for_etcd(self, **fields):
        self.for_etcd = type(self.request).FromString(self.for_etcd.SerializeToString())
        for name, value in fields.items():
            setattr(self.for_etcd, name, value)

    @functools.cached_property
    def parts(self):
        """The request and those in it, by the name of their type."""
        parts = collections.defaultdict(list)
        for part in api.walk(self.request):
            parts[part.DESCRIPTOR.name].append(part)
        return parts

    @property
    def writes(self):
        return self.method not in READS or self.parts["PutRequest"] or self.parts["DeleteRangeRequest"]

    @property
    def has_responses(self):
        return not isinstance(self.ours, api.Error) and not isinstance(self.theirs, api.Error)


class Search:
    def __init__(self, seed, etcd, conclave, shape, has_jwt, without):
        self.etcd, self.conclave, self.shape = etcd, conclave, shape
        self.release = tuple(map(int, etcd.version().split(".")[:2]))
        self.rng, self.model = random.Random(seed), Model(has_jwt)
        self.generator = Generator(self.rng, self.model, without)
        self._began, self.step, self.episode = time.monotonic(), 0, "start"
        self.counts, self.tolerated = collections.Counter(), collections.Counter()
        self.is_etcd_alone = False
        self.exported_compaction = None  # the compact revision of the last snapshot that etcd got from Conclave
        self.before_compaction = lambda: None
        self._caught_up = set()  # the members that have applied every acknowledged request
        self.watches = Watches(self)

    def seconds(self):
        return time.monotonic() - self._began

    @contextlib.contextmanager
    def etcd_alone(self):
        self.is_etcd_alone = True
        yield
        self.is_etcd_alone = False

    # ---- one request ----

    def fail(self, what, request, ours, theirs):
        ours, theirs = text_of(ours), text_of(theirs)
        start = max(len(os.path.commonprefix([ours, theirs])) - SHOWN_CHARACTERS // 2, 0)
        ours, theirs = ("..." * bool(start) + text[start:start + SHOWN_CHARACTERS] for text in (ours, theirs))
        raise Failure(f"{what}\n  request:  {text_of(request)[:2 * SHOWN_CHARACTERS]}\n  Conclave: {ours}\n  etcd:     {theirs}")

    def any_endpoint(self):
        return self.conclave.proxy or self.rng.choice(self.conclave.members)

    def catch_up(self):
        """A member that lags would rightly give an older response to a request that is not linearizable."""
        members = self.conclave.members
        token = self.root().tokens.get(self.conclave)
        for member in members if len(members) > 1 else ():
            if member not in self._caught_up:
                outcome = self.conclave.connection(member).call("Range", api.RangeRequest(key=b"a", count_only=True), token)
                expect(f"a read at {member}: {outcome}", not isinstance(outcome, api.Error))
                self._caught_up.add(member)

    def exchange(self, request):
        """Of root, and without the table's changes."""
        return Exchange(self, api.method_of(request), request, self.root())

    def plan(self, method, request, session):
        x = Exchange(self, method, request, session)
        is_lax = self.is_etcd_alone and "laxer-log" not in self.generator.without
        for row in differences.rows(differences.BEFORE, method, self.release):
            if not (is_lax and row.etcd_accepts) and row(x):
                self.tolerated[row.__name__] += 1
                if x.is_omitted or x.predicted is not None:
                    break
        x.is_omitted = x.is_omitted or (self.is_etcd_alone and x.predicted is not None)
        return x

    def compare(self, x, endpoint):
        self.step += 1
        self.counts["errors" if isinstance(x.theirs, api.Error) else "responses"] += 1
        x.ours, x.theirs = without_ids(x.ours), without_ids(x.theirs)
        for row in differences.rows(differences.AFTER, x.method, self.release):
            if x.ours != x.theirs and row(x):
                self.tolerated[row.__name__] += 1
        if x.ours != x.theirs:
            self.fail(f"{x.method} at {endpoint} by {x.session} differs" + " from the predicted outcome" * (x.predicted is not None),
                      x.request, x.ours, x.theirs)

    def _ask_conclave(self, x, endpoint, meanwhile):
        if not x.writes and x.method in ("HashKV", "Txn", "Range", "RangeStream") and all(
                part.serializable for part in x.parts["RangeRequest"]):
            self.catch_up()
        if x.method in ("LeaseKeepAlive", "LeaseLeases"):  # As in etcd, the header and the list are those of the member that is asked.
            self.catch_up()
        outcome = self.conclave.connection(endpoint).begin(x.method, x.request, x.session.tokens.get(self.conclave), bool(meanwhile))
        if meanwhile:
            meanwhile()
        return outcome()

    def send(self, request, session=None, *, method=None, endpoint=None, meanwhile=None, ours=None):
        """Returns etcd's outcome, or None if the request was omitted. Without a session, it is sent as root.
        meanwhile() runs while Conclave has the request. `ours` is Conclave's outcome, if it has had the request already."""
        x = self.plan(method or api.method_of(request), request, session or self.root())
        if x.is_omitted:
            return None
        if x.method == "Compact":
            self.before_compaction()
        if x.method == "AuthEnable" and not self.model.has_auth:
            self.watches.close_older_than_auth()
        if x.method == "UserChangePassword" or (x.method == "UserDelete" and not self.model.has_auth):
            self.watches.close_of_user(request.name)
        if x.method == "Compact" or x.method in AUTH_CHANGES:
            self.watches.check(until_synced=x.method == "Compact")
        if not self.is_etcd_alone:
            endpoint = endpoint or self.any_endpoint()
            x.ours = self._ask_conclave(x, endpoint, meanwhile) if ours is None else ours
        if x.writes:
            self._caught_up.clear()
        if x.method == "LeaseGrant" and not request.ID and api.is_a(x.ours, "LeaseGrantResponse"):
            expect("the ID that Conclave has chosen is positive", x.ours.ID > 0)
            x.change_for_etcd(ID=x.ours.ID)
        x.theirs = x.predicted or self.etcd.connection().call(x.etcd_method, x.for_etcd, x.etcd_session.tokens.get(self.etcd))
        if x.method == "Authenticate" and x.has_responses:
            self._take_tokens(x)
        if not self.is_etcd_alone:
            self.compare(x, endpoint)
        if not isinstance(x.theirs, api.Error):
            self._note(x)
        return x.theirs

    def must(self, request, **settings):
        outcome = self.send(request, **settings)
        expect(lambda: f"{text_of(request)} succeeds: {outcome}", outcome is not None and not isinstance(outcome, api.Error))
        return outcome

    def _take_tokens(self, x):
        session = Session(x.request.name)
        for side, response in ((self.etcd, x.theirs), (self.conclave, x.ours)):
            if response is not None:
                session.tokens[side], response.token = response.token, "token" * bool(response.token)
        self.model.sessions.append(session)

    def _note(self, x):
        self.model.note(x.method, x.for_etcd, x.theirs)
        self.etcd.cluster.user = self.conclave.cluster.user = self.credentials()
        if x.method in AUTH_CHANGES:
            self.watches.check_permissions()
        if x.method == "Compact" and not x.request.physical:
            # The repetition fails, but waits until the first has finished.
            self.send(api.CompactionRequest(revision=x.request.revision, physical=True))

    def keys_of_lease(self, lease):
        if lease not in self.model.leases:
            return []
        request = api.LeaseTimeToLiveRequest(ID=lease, keys=True)
        return self.etcd.connection().call("LeaseTimeToLive", request, self.root().tokens.get(self.etcd)).keys

    # ---- callers ----

    def session(self, name):
        """A valid one, or ANONYMOUS if that user cannot log in."""
        def find():
            return next((s for s in reversed(self.model.sessions) if s.name == name and s.is_valid), None)
        user = self.model.users.get(name)
        if self.model.has_auth and user and user.password is not None and not find():
            self.send(api.AuthenticateRequest(name=name, password=user.password), ANONYMOUS)
        return find() or ANONYMOUS

    def root(self):
        return self.session("root")

    def forget_sessions(self):
        """After a restart or a restore, the sides need not agree on which tokens are left."""
        self.model.sessions.clear()
        self._caught_up.clear()
        for pair in self.watches.pairs:
            pair.may_break = True

    def credentials(self):
        return ("root", self.model.users["root"].password) if self.model.has_auth else None

    def any_session(self, root_share):
        """The generator then prefers keys that it may use."""
        ended = [session for session in self.model.sessions if not session.is_valid]
        if self.generator.chance(root_share):
            session = self.root()
        elif self.generator.chance(0.1):
            session = self.rng.choice([ANONYMOUS, *ended[-1:]])
        else:
            session = self.session(self.rng.choice(USERS))
        self.generator.user = session.name
        return session

    def enable_auth(self):
        """Also restores users, roles and permissions, of which random requests may have left too few."""
        for name, role in [("root", "root"), *zip(USERS, ROLES)]:
            self.send(api.AuthUserAddRequest(name=name, password="one"))
            self.send(api.AuthRoleAddRequest(name=role))
            self.send(api.AuthUserGrantRoleRequest(user=name, role=role))
        self.send(api.AuthUserAddRequest(name=differences.NOBODY, password="one"))
        self.generator.user = None
        for _ in range(9):
            self.send(self.generator.grant_permission())
        self.must(api.AuthEnableRequest())

    # ---- many requests ----

    def random_step(self):
        generator = self.generator
        kind = generator.weighted({generator.kv_request: 64, generator.lease_request: 13, generator.auth_request: 9,
                                   generator.compaction: 1, generator.hash: 1.5, None: 12 * (not self.is_etcd_alone)})
        if kind is None:
            self.watches.random_step()
            return
        session = self.any_session(0.35 if kind in (generator.kv_request, generator.lease_request) else 0.75)
        is_outdated = self.model.has_jwt and not session.is_valid  # At etcd, such a token passes for all but keys.
        request = generator.one_of(generator.range, generator.put, generator.delete)() if is_outdated else kind()
        self.send(request, session, method="RangeStream" if api.is_a(request, "RangeRequest") and generator.chance(0.15) else None)

    def random_steps(self, count):
        for _ in range(count):
            self.random_step()

    def compare_state(self):
        """All that each member has: keys, history, leases, users and roles."""
        model = self.model
        for member in self.conclave.members:
            for revision in (0, self.rng.randint(model.compacted, model.revision)):
                self.must(api.RangeRequest(**api.ALL, revision=revision), endpoint=member)
            self.send(api.HashKVRequest(), endpoint=member)
        for request in [api.LeaseLeasesRequest(), api.AuthStatusRequest(), api.AuthUserListRequest(), api.AuthRoleListRequest(),
                        *(api.LeaseTimeToLiveRequest(ID=lease, keys=True) for lease in model.leases),
                        *(api.AuthUserGetRequest(name=name) for name in model.users),
                        *(api.AuthRoleGetRequest(role=name) for name in model.roles)]:
            self.must(request)
        self.watches.replay([api.ALL, *(self.generator.span() for _ in range(3))], max(model.compacted, 1))
