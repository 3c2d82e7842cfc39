"""What the search has learned from etcd's responses. It steers the generator, and says what a user may do."""

import dataclasses

from tests.differential import api
from tests.differential.api import OPEN, READ, READWRITE, WRITE

HASHED_PASSWORD = "hashed"
HASH = "JDJiJDA0JGUzZWplWDFJTU1ZZXowUGJFeGFyUmVnOHZKNXZuNkhzM1k1WlJmSEd3Sm8uZWFtOUpnN2Nl"  # its bcrypt hash in base64


@dataclasses.dataclass(eq=False)
class Session:
    """A login at both sides. A token that is no longer valid is still sent."""

    name: str
    tokens: dict = dataclasses.field(default_factory=dict, repr=False)  # by side
    is_valid: bool = True
    has_old_password: bool = False  # Its user has got another one, or was deleted.


ANONYMOUS = Session("")


@dataclasses.dataclass
class User:
    password: str | None
    roles: set = dataclasses.field(default_factory=set)


class Model:
    def __init__(self, has_jwt=False):
        self.has_jwt = has_jwt
        self.revision, self.compacted = 1, 0
        self.compactions = set()
        self.leases = {}  # the granted TTL by ID
        self.grants = []  # (revision, ID, TTL) of every grant
        self.has_auth = self.has_alarm = False
        self.users = {}
        self.roles = {}  # by name, the type of each (key, range_end) in the order of the grants
        self.sessions = []

    def is_root(self, name):
        return name in self.users and "root" in self.users[name].roles

    def may(self, name, access, key, range_end=b""):
        """As in etcd, a range without any key needs the permission for its first key."""
        if not self.has_auth or self.is_root(name):
            return True
        roles = self.users[name].roles if name in self.users else ()
        if not range_end or (range_end != OPEN and range_end <= key):
            range_end = key + b"\0"
        for first, end in sorted(span for role in roles for span, kind in self.roles[role].items()
                                 if kind in (access, READWRITE)):
            if first <= key and end == OPEN:
                return True
            if first <= key:
                key = max(key, end or first + b"\0")
        return range_end != OPEN and key >= range_end

    def may_send(self, name, request, keys_of_lease):
        """The rules of etcd 3.7 for a KV request."""
        needs = []
        for part in api.walk(request):
            if api.is_a(part, "TxnRequest"):
                needs += [(READ, compare.key, compare.range_end) for compare in part.compare]
            elif api.is_a(part, "RangeRequest"):
                needs.append((READ, part.key, part.range_end))
            else:
                is_put = api.is_a(part, "PutRequest")
                span = part.key, b"" if is_put else part.range_end
                needs += [(WRITE, *span), *[(READ, *span)] * part.prev_kv]
                needs += [(WRITE, key) for key in keys_of_lease(part.lease)] if is_put else []
        return all(self.may(name, *need) for need in needs)

    def ttl_of(self, kv):
        """The TTL of the lease that had the ID when this version was written."""
        return next(ttl for revision, lease, ttl in reversed(self.grants) if lease == kv.lease and revision < kv.mod_revision)

    def end_sessions(self, name=None):
        for session in self.sessions:
            session.is_valid = session.is_valid and name not in (None, session.name)
            session.has_old_password |= name == session.name

    def note(self, method, request, response):
        """Takes a request that has succeeded."""
        self.revision = max(self.revision, response.header.revision)
        is_repeated = method == "UserGrantRole" and request.role in self.users[request.user].roles
        if self.has_jwt and method.startswith(("User", "Role")) and not method.endswith(("Get", "List")) and not is_repeated:
            self.end_sessions()
        match method:
            case "Compact":
                self.compacted = request.revision
                self.compactions.add(request.revision)
            case "Alarm":
                self.has_alarm = request.action != api.AlarmRequest.DEACTIVATE and bool(response.alarms)
            case "LeaseGrant":
                self.leases[response.ID] = response.TTL
                self.grants.append((self.revision, response.ID, response.TTL))
            case "LeaseRevoke":
                del self.leases[request.ID]
            case "AuthEnable":
                self.has_auth = True
            case "AuthDisable":
                self.has_auth = False
                self.end_sessions()
            case "UserAdd":
                self.users[request.name] = User(None if request.options.no_password else request.password)
            case "UserDelete":
                del self.users[request.name]
                self.end_sessions(request.name)
            case "UserChangePassword":
                if self.users[request.name].password is not None:
                    self.users[request.name].password = HASHED_PASSWORD if request.hashedPassword else request.password
                self.end_sessions(request.name)
            case "UserGrantRole":
                self.users[request.user].roles.add(request.role)
            case "UserRevokeRole":
                self.users[request.name].roles.remove(request.role)
            case "RoleAdd":
                self.roles[request.name] = {}
            case "RoleDelete":
                del self.roles[request.role]
                for user in self.users.values():
                    user.roles.discard(request.role)
            case "RoleGrantPermission":
                self.roles[request.name][request.perm.key, request.perm.range_end] = request.perm.permType
            case "RoleRevokePermission":
                del self.roles[request.role][request.key, request.range_end]
