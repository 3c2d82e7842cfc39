"""Random requests, valid and invalid, about so few keys, leases and users that they meet."""

from tests.differential import api
from tests.differential.api import OPEN, READ, WRITE
from tests.differential.model import HASH

KEYS = [b"\0", b"a", b"a/1", b"a/2", b"a0", b"b", b"b\0", b"b/1", b"b/2", b"b/" + b"long" * 33, b"c", b"c/1", b"\xff", b"\xff\xff"]
PREFIXES = [b"a", b"a/", b"b", b"b/", b"c"]
LEASES = [1, 2, 77, -1, -77, 2**63 - 1, -2**63]
RESERVED_LEASES = [0xcd3e800000000001 - 2**64, 0xcd3e812345678901 - 2**64]  # 0.3.0 kept these for the v2 API.
LONG_TTL_S, TTL_MAX_S = 100000, 9000000000
USERS, ROLES = ["u1", "u2", "ü3"], ["r1", "r2", "r3"]
PERMISSIONS_MAX = 8  # of a role. etcd's order of more than 12 is not stable.
OPS_MAX = 128
FEATURES = ["keys-only", "empty-ranges", "reserved-leases", "changed-twice", "v2", "laxer-log", "negative-starts"]


class Generator:
    def __init__(self, rng, model, without=()):
        self.rng, self.model, self.without = rng, model, without
        self.user = None  # whose permissions most keys are to fit
        self.count = 0

    def chance(self, probability):
        return self.rng.random() < probability

    def one_of(self, *choices):
        return self.rng.choice(choices)

    def rarely(self, usual, *others, probability=0.04):
        return self.one_of(*others) if self.chance(probability) else usual

    def weighted(self, weights):
        return self.rng.choices(list(weights), weights.values())[0]

    # ---- fields ----

    def _any_span(self):
        key, other = self.rng.choices(KEYS, k=2)
        kind = self.weighted({"key": 8, "prefix": 4, "range": 3, "open": 2, "all": 1, "empty": 2})
        if kind == "empty" and "empty-ranges" not in self.without:
            return {"key": max(key, other), "range_end": self.one_of(key, other)}
        if kind == "range" and key != other:
            return {"key": min(key, other), "range_end": max(key, other)}
        return {"prefix": api.prefix(self.one_of(*PREFIXES)), "open": {"key": key, "range_end": OPEN},
                "all": api.ALL}.get(kind, {"key": key})

    def _fitting(self, make, access):
        for _ in range(8 if self.user and self.chance(0.9) else 0):
            if self.model.may(self.user, access, **(span := make())):
                return span
        return make()

    def span(self, access=READ):
        return self._fitting(self._any_span, access) | self.rarely({}, {"key": b""}, probability=0.01)

    def key(self):
        return self.rarely(self._fitting(lambda: {"key": self.one_of(*KEYS)}, WRITE)["key"], b"", probability=0.01)

    def value(self):
        self.count += 1
        return self.rarely(b"%d-%d" % (self.rng.randrange(10), self.count), b"", b"5", b"\0\xff", b"5" * 3000, probability=0.3)

    def revision(self):
        now, first = self.model.revision, self.model.compacted
        return self.one_of(now, now - 1, max(now - self.rng.randrange(20), 1), self.rng.randint(first, now),
                           self.rng.randint(first, now), first, self.one_of(first - 1, first + 1, now + 1, now + 5, 1, -1, -7))

    def any_lease(self):
        return self.one_of(*LEASES, *[] if "reserved-leases" in self.without else RESERVED_LEASES)

    def lease(self):
        return self.one_of(*self.model.leases) if self.model.leases and self.chance(0.9) else self.rarely(self.any_lease(), 0)

    # ---- KV ----

    def range(self, span=None):
        request = api.RangeRequest(**span or self.span(), limit=self.rarely(0, 1, 2, 3, 200, -1, 2**63 - 1, probability=0.4),
                                   serializable=self.chance(0.3), count_only=self.chance(0.1),
                                   keys_only=self.chance(0.2) and "keys-only" not in self.without)
        if self.chance(0.3):
            request.revision = self.revision()
        if self.chance(0.4):
            request.sort_order = self.rarely(self.rng.randrange(3), 3, -1, probability=0.02)
            request.sort_target = self.rarely(self.rng.randrange(5), 5, -1, probability=0.02)
        for name in ("min_mod_revision", "max_mod_revision", "min_create_revision", "max_create_revision"):
            if self.chance(0.08):
                setattr(request, name, self.revision())
        return request

    def put(self):
        request = api.PutRequest(key=self.key(), prev_kv=self.chance(0.4), ignore_value=self.chance(0.08),
                                 ignore_lease=self.chance(0.08))
        if not request.ignore_value or self.chance(0.1):
            request.value = self.value()
        if self.chance(0.05 if request.ignore_lease else 0.35):
            request.lease = self.lease()
        return request

    def delete(self):
        return api.DeleteRangeRequest(**self.span(WRITE), prev_kv=self.chance(0.5))

    def compare(self, span=None):
        operands = [("version", self.rng.randrange(4)), ("create_revision", self.one_of(0, self.revision())),
                    ("mod_revision", self.one_of(0, self.revision())), ("value", self.value()),
                    ("lease", self.one_of(0, self.lease()))]
        target = self.rng.randrange(5)
        operand = self.rarely([operands[target]], [], [self.one_of(*operands)])
        return api.Compare(**span or self.span(), result=self.rarely(self.rng.randrange(4), 9), target=self.rarely(target, 9),
                           **dict(operand))

    def _ops(self, depth, is_read_only):
        kinds = {self.range: 1} if is_read_only else {self.range: 3, self.put: 5, self.delete: 2,
                                                      lambda: self.txn(depth + 1): 2 * (depth < 3)}
        return [self.rarely(api.op(self.weighted(kinds)()), api.RequestOp(), probability=0.003)
                for _ in range(self.one_of(0, 1, 1, 2, 2, 4))]

    def txn(self, depth=0):
        is_read_only = self.chance(0.2)
        return api.TxnRequest(compare=[self.compare() for _ in range(self.one_of(0, 0, 1, 1, 3))],
                              success=self._ops(depth, is_read_only), failure=self._ops(depth, is_read_only))

    def changed_twice(self):
        """The overlap check misses open-ended deletions, and those in a later nested txn."""
        put = api.PutRequest(key=self.key(), value=self.value(), prev_kv=self.chance(0.5), lease=self.one_of(0, self.lease()))
        if self.chance(0.3):
            put = api.PutRequest(key=put.key, **self.one_of({"ignore_value": True}, {"ignore_lease": True}))
        delete = api.DeleteRangeRequest(key=self.one_of(put.key, b"\0"), range_end=OPEN, prev_kv=self.chance(0.5))
        nested = [api.txn(put), api.txn(api.DeleteRangeRequest(key=put.key, prev_kv=True))]
        requests = self.one_of([delete, put], [delete, put], [put, delete], [delete, put, delete], nested,
                               [api.txn(delete), put], [api.txn(delete, failure=[api.op(put)])])
        requests.insert(self.rng.randint(0, len(requests)), api.RangeRequest(key=put.key))
        return api.txn(*requests)

    def long_txn(self):
        """At the limit of operations, or just above it."""
        count, get = OPS_MAX + self.one_of(-1, 0, 1), self.range()
        return self.one_of(api.txn(*[get] * count), api.txn(api.txn(*[get] * count)),
                           api.TxnRequest(failure=[api.op(get)] * count), api.TxnRequest(compare=[self.compare()] * count))

    def kv_request(self):
        return self.weighted({self.range: 25, self.put: 35, self.delete: 6, self.txn: 30, self.long_txn: 0.5,
                              self.changed_twice: 3 * ("changed-twice" not in self.without)})()

    def compaction(self):
        first = self.model.compacted
        return api.CompactionRequest(revision=self.one_of(self.revision(), first + self.rng.randrange(20)),
                                     physical=self.chance(0.5))

    def hash(self):
        return api.HashKVRequest(revision=self.one_of(0, self.revision()))

    # ---- leases ----

    def grant(self):
        """No lease of these expires during a search."""
        return api.LeaseGrantRequest(ID=self.rarely(self.any_lease(), 0, probability=0.1),
                                     TTL=self.rarely(LONG_TTL_S + self.rng.randrange(1000), TTL_MAX_S, TTL_MAX_S + 1, probability=0.1))

    def lease_request(self):
        return self.one_of(self.grant(), self.grant(), api.LeaseRevokeRequest(ID=self.lease()), api.LeaseLeasesRequest(),
                           api.LeaseKeepAliveRequest(ID=self.lease()), api.LeaseTimeToLiveRequest(ID=self.lease(), keys=True),
                           api.LeaseTimeToLiveRequest(ID=self.lease(), keys=self.chance(0.5)))

    # ---- watches ----

    def watch_id(self):
        return self.one_of(0, 1, 2, 5, -3, 2**63 - 1)

    def watch(self, span=None):
        request = api.WatchCreateRequest(
            **span or self.span(), start_revision=self.one_of(0, self.revision()), progress_notify=self.chance(0.2),
            filters=self.rarely([], [api.PUT], [api.DELETE], [api.DELETE, api.PUT], [7, api.PUT], probability=0.3),
            prev_kv=self.chance(0.5), watch_id=self.one_of(0, self.watch_id()), fragment=self.chance(0.3))
        if "negative-starts" in self.without:
            request.start_revision = max(request.start_revision, 0)
        return request

    # ---- users and roles ----

    def _user(self):
        return self.rarely(self.one_of(*USERS), "root", "", "unknown", probability=0.12)

    def _role(self):
        return self.rarely(self.one_of(*ROLES), "root", "", "unknown", probability=0.08)

    def _credentials(self):
        """The search must be able to log in as root."""
        name = self._user()
        usual = {"password": self.one_of("one", "zwölf")}
        return {"name": name, **(usual if name == "root" else self.rarely(
            usual, {}, {"hashedPassword": HASH}, {"password": "p" * 72}, {"password": "p" * 73}, probability=0.3))}

    def _add_user(self):
        fields = self._credentials()
        return api.AuthUserAddRequest(**fields, options=self.rarely(None, {}, {"no_password": fields["name"] != "root"},
                                                                    probability=0.3))

    def grant_permission(self):
        role = self._role()
        if len(self.model.roles.get(role, ())) >= PERMISSIONS_MAX:
            return self._revoke_permission(role)
        permission = {**self._granted_span(role, 0.2), "permType": self.rarely(self.one_of(0, 1, 2, 2, 2), 5)}
        return api.AuthRoleGrantPermissionRequest(name=role, perm=self.rarely(permission, None, {}))

    def _granted_span(self, role, probability):
        if self.model.roles.get(role) and self.chance(probability):
            return dict(zip(("key", "range_end"), self.one_of(*self.model.roles[role])))
        return self.span()

    def _revoke_permission(self, role):
        return api.AuthRoleRevokePermissionRequest(role=role, **self._granted_span(role, 0.8))

    def login(self):
        name = self._user()
        password = self.model.users[name].password if name in self.model.users else None
        return api.AuthenticateRequest(name=name, password=self.rarely(password or "", "wrong", "", probability=0.4))

    def auth_request(self):
        user, role = self._user(), self._role()
        return self.weighted({
            self._add_user: 4, self.grant_permission: 10, self.login: 3,
            lambda: self._revoke_permission(role): 3,
            lambda: api.AuthUserDeleteRequest(name=user): 1,
            lambda: api.AuthUserChangePasswordRequest(**self._credentials()): 2,
            lambda: api.AuthUserGrantRoleRequest(user=user, role=role): 5,
            lambda: api.AuthUserRevokeRoleRequest(name=user, role=role): 2,
            lambda: api.AuthRoleAddRequest(name=role): 3,
            lambda: api.AuthRoleDeleteRequest(role=role): 0.7,
            lambda: api.AuthUserGetRequest(name=user): 3,
            lambda: api.AuthRoleGetRequest(role=role): 3,
            api.AuthUserListRequest: 1, api.AuthRoleListRequest: 1, api.AuthStatusRequest: 1,
            api.AuthEnableRequest: 1, api.AuthDisableRequest: 0.3})()
