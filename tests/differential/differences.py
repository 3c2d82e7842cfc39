"""The table of all differences from etcd that the search tolerates. A row's docstring is its reason.

A row of BEFORE sees an Exchange before it is sent. It may predict Conclave's outcome, so that etcd is not asked, or give
etcd an equivalent request. A row of AFTER sees two outcomes that differ, and removes one narrow difference.
A row returns whether it has applied. "Listed" means docs/reference/etcd-differences.md, or the details that it links to.
"""

import itertools

from tests.differential import api
from tests.differential.api import BAD_TOKEN, DENIED, NO_USER, READ, WRITE, Error
from tests.differential.model import ANONYMOUS, HASHED_PASSWORD

BEFORE, AFTER = [], []
NOBODY = "nobody"  # a user without roles
INVALID_REQUESTS = ("key is not provided", "value is provided", "lease is provided", "too many operations in txn request",
                    "duplicate key given in txn request", "key not found")  # The last is for an empty operation.
OLD_REVISION = Error("INVALID_ARGUMENT", "etcdserver: revision of auth store is old")
INVALID_SORT = Error("INVALID_ARGUMENT", "etcdserver: invalid sort option")
AFTER_ALL_KEYS = b"\xff" * 3  # that the search generates
STABLE_SORT_MAX = 12  # Go sorts so many items by insertion.


def row(table, *methods, only=None, etcd_accepts=False):
    """Without methods, it is for all. `only` is the one release of etcd that differs.
    With `etcd_accepts`, such requests can be in a log to migrate."""
    def add(function):
        function.methods, function.only, function.etcd_accepts = methods, only, etcd_accepts
        table.append(function)
        return function
    return add


def rows(table, method, release):
    return [function for function in table if method in (function.methods or [method]) and function.only in (None, release)]


def predict(x, outcome):
    x.predicted = outcome
    return outcome is not None


def _login_error(x):
    return None if not x.model.has_auth else NO_USER if not x.session.name else None if x.session.is_valid else BAD_TOKEN


def _is_root(x):
    return not x.model.has_auth or (x.session.is_valid and x.model.is_root(x.session.name))


def _lease_error(x, access, leases):
    allowed = _is_root(x) or _login_error(x) or all(
        x.model.may(x.session.name, access, key) for lease in leases for key in x.search.keys_of_lease(lease))
    return None if allowed else DENIED


def _header(x):
    return api.ResponseHeader(cluster_id=1, member_id=1, raft_term=1, revision=x.model.revision)


def _refused(x, reason):
    return api.WatchResponse(header=_header(x), watch_id=-1, created=True, canceled=True, cancel_reason=reason)


def reason_of(error):
    """As the cancel_reason of a watch."""
    return f"rpc error: code = {error.code.title().replace('_', '')} desc = {error.text}"


# ---- requests that etcd does not survive, or that leave it in another state ----
# One that etcd does not survive gets a predicted result, or that of a request which etcd refuses for the same reason.

@row(BEFORE, "Txn")
def put_that_keeps_part_of_a_deleted_key(x):
    """Listed: every release of etcd panics if a txn deletes a key and then puts it with ignore_value or ignore_lease.
    It refuses the txn if the deletion has an end."""
    if not any(api.is_a(delete, "DeleteRangeRequest") and api.is_a(put, "PutRequest") and (put.ignore_value or put.ignore_lease)
               and api.contains(delete, put.key) for delete, put in api.pairs_in_order(x.request)):
        return False
    x.change_for_etcd()
    for part in api.walk(x.for_etcd):
        if api.is_a(part, "DeleteRangeRequest") and part.range_end == api.OPEN:
            part.range_end = AFTER_ALL_KEYS
    return True


def _invalid_sorts(request):
    return [part for part in api.walk(request) if api.is_a(part, "RangeRequest") and part.key and (
        part.sort_order not in range(3) or part.sort_target not in range(5))]


@row(BEFORE, "Range", "RangeStream", "Txn")
def invalid_sort_option(x):
    """etcd 3.4 and 3.5 ignore an unknown sort order and crash on an unknown target. 3.7 refuses both.
    If something else can be wrong too, etcd gets such a range without its key, which it checks at the same point."""
    invalid = _invalid_sorts(x.request)
    if not invalid:
        return False
    if not _login_error(x) and (x.method != "Txn" or x.request == api.txn(invalid[0])):
        return predict(x, INVALID_SORT)
    x.change_for_etcd()
    for part in _invalid_sorts(x.for_etcd):
        part.key = b""
    return True


@row(AFTER, "Range", "RangeStream", "Txn")
def refusal_in_place_of_an_invalid_sort(x):
    """It is the result of the row above."""
    if x.ours == INVALID_SORT and _invalid_sorts(x.request) and x.theirs == Error("INVALID_ARGUMENT", "etcdserver: key is not provided"):
        x.ours = x.theirs
        return True
    return False


@row(BEFORE, "Txn")
def nested_put_without_space(x):
    """Listed: despite a NOSPACE alarm, etcd 3.4.23 and 3.5.16 accept a put that is in a nested txn. 3.7.1 does not.
    So etcd gets one more put, which is not nested."""
    if not (x.model.has_alarm and len(x.parts["TxnRequest"]) > 1 and x.parts["PutRequest"]):
        return False
    x.change_for_etcd()
    min(x.for_etcd.success, x.for_etcd.failure, key=len).append(api.op(api.PutRequest(key=AFTER_ALL_KEYS)))
    if not _login_error(x) and x.model.may_send(x.session.name, x.request, x.search.keys_of_lease):
        x.etcd_session = x.search.root()
    return True


@row(BEFORE, "Watch")
def negative_start_revision(x):
    """Listed: etcd 3.4.23 and 3.5.16 accept the watch, and can crash. 3.5.30 refuses it."""
    return x.request.start_revision < 0 and predict(x, _refused(x, "etcdserver: mvcc: required revision has been compacted"))


@row(BEFORE, "RoleGrantPermission", only=(3, 4))
def invalid_permission(x):
    """etcd 3.4.23 crashes without a permission, and stores one that covers no key. 3.5.16 refuses both."""
    key, end = x.request.perm.key, x.request.perm.range_end
    if not _is_root(x) or (key and (end in (b"", api.OPEN) or key < end)):
        return False
    return predict(x, Error("INVALID_ARGUMENT", "etcdserver: invalid auth management" if x.request.HasField("perm") else
                            "etcdserver: permission not given"))


@row(BEFORE, "RoleGrantPermission")
def permission_granted_again(x):
    """Listed: a grant replaces the role's permission for that range. etcd adds a second one if another begins at that key."""
    span = x.request.perm.key, x.request.perm.range_end
    x.is_omitted = span in [other for other in x.model.roles.get(x.request.name, ()) if other[0] == span[0]][1:]
    return x.is_omitted


@row(BEFORE, "RoleRevokePermission")
def revocation_of_an_empty_key(x):
    """It stays out of a log to migrate, which would be refused for it: the import drops a permission without a key."""
    x.is_omitted = x.search.is_etcd_alone and not x.request.key
    return x.is_omitted


@row(BEFORE, "UserAdd", "UserChangePassword")
def hashed_password(x):
    """Listed: UserAdd uses hashedPassword. etcd 3.4 lacks the field, so etcd gets the password itself."""
    if not x.request.hashedPassword or (x.method == "UserChangePassword" and x.search.release > (3, 4)):
        return False
    x.change_for_etcd(password=HASHED_PASSWORD, hashedPassword="")
    return True


@row(BEFORE, "UserChangePassword", only=(3, 4))
def change_to_no_password(x):
    """etcd 3.4 then accepts the empty password. 3.5.16 accepts none."""
    x.is_omitted = not x.request.password and not x.request.hashedPassword
    return x.is_omitted


@row(BEFORE, "UserAdd", "UserChangePassword", only=(3, 4))
def long_password(x):
    """etcd 3.4.23 ignores all after 72 bytes of a password. 3.5.16 refuses it."""
    x.is_omitted = len(x.request.password) > 72
    return x.is_omitted


# ---- permissions that etcd checks only in later releases ----

@row(BEFORE, only=(3, 4))
def token_without_auth(x):
    """etcd 3.4.23 refuses a token while authentication is off. 3.5.16 ignores it. A Watch stream keeps its token."""
    if x.model.has_auth or not x.session.name:
        return False
    x.etcd_session, x.is_omitted = ANONYMOUS, x.method == "Watch"
    return True


@row(BEFORE, "Authenticate", only=(3, 4))
def login_with_an_ended_token(x):
    """etcd 3.4.23 refuses a login that carries one. 3.5.16 ignores the token of a login."""
    if x.session.is_valid:
        return False
    x.etcd_session = ANONYMOUS
    return True


@row(BEFORE, "Txn", etcd_accepts=True)
def unchecked_parts_of_a_txn(x):
    """etcd 3.4.23 and 3.5.16 check neither nested txns nor the lease and prev_kv of a put, nor the user of a txn without
    keys. 3.7 does. etcd gets the txn from a user whom it must deny, so that it still reports any other fault first."""
    if _is_root(x) or not x.session.is_valid:
        return False
    top = [api.content(op) for op in [*x.request.success, *x.request.failure]]
    checked = api.txn(*(api.PutRequest(key=part.key) if api.is_a(part, "PutRequest") else part for part in top
                        if part is not None and not api.is_a(part, "TxnRequest")), compare=x.request.compare)

    def may(request):
        return x.model.may_send(x.session.name, request, x.search.keys_of_lease)
    if not may(checked) or (x.session.name and may(x.request)):
        return False
    x.change_for_etcd()
    if not x.for_etcd.compare:
        x.for_etcd.compare.add(key=b"a")
    x.etcd_session = x.search.session(NOBODY) if x.session.name else x.session
    return True


@row(BEFORE, "Range", "RangeStream", "DeleteRange", "Txn", "Watch")
def inverted_range(x):
    """Listed: a range that ends before its key needs the permission for that key. If another of the user's begins inside
    it, etcd may not find that permission in its interval tree. So etcd gets such a request from root, if the user may send it.
    Otherwise it stays out of a log to migrate, which would be refused for it."""
    spans = [x.request] if x.method == "Watch" else [
        *x.parts["RangeRequest"], *x.parts["DeleteRangeRequest"], *(c for txn in x.parts["TxnRequest"] for c in txn.compare)]
    if _is_root(x) or _login_error(x) or not any(api.OPEN < span.range_end <= first < span.key for span in spans
                                                 for role in x.model.users[x.session.name].roles - {"root"}
                                                 for first, _ in x.model.roles[role]):
        return False
    if x.method == "Watch":
        return x.model.may(x.session.name, READ, x.request.key) and predict(x, _refused(x, "mvcc: watcher range is empty"))
    if not x.model.may_send(x.session.name, x.request, x.search.keys_of_lease):
        x.is_omitted = x.search.is_etcd_alone
        return x.is_omitted
    x.etcd_session = x.search.root()
    return True


@row(BEFORE, "Compact", etcd_accepts=True)
def compaction_needs_root(x):
    """etcd 3.4.23 and 3.5.16 let anybody compact. 3.7 does not."""
    return not _is_root(x) and predict(x, _login_error(x) or DENIED)


@row(BEFORE, "LeaseGrant", "LeaseRevoke", "LeaseTimeToLive", "LeaseLeases", "LeaseKeepAlive", etcd_accepts=True)
def leases_need_a_login(x):
    """etcd 3.4.23 and 3.5.16 serve anonymous lease requests. 3.7 does not."""
    return predict(x, _login_error(x))


@row(BEFORE, "LeaseTimeToLive", only=(3, 4))
def keys_of_a_lease_need_permission(x):
    """etcd 3.4.23 shows them to anybody. 3.5.16 does not."""
    return x.request.keys and predict(x, _lease_error(x, READ, [x.request.ID]))


@row(BEFORE, "LeaseLeases")
def list_of_leases_needs_permission(x):
    """etcd 3.7 requires read permission for the keys of all leases. 3.4.23 and 3.5.16 do not."""
    return predict(x, _lease_error(x, READ, x.model.leases))


@row(BEFORE, "LeaseKeepAlive")
def keep_alive_needs_permission(x):
    """Listed: a keep-alive needs write permission for all keys of the lease."""
    return predict(x, _lease_error(x, WRITE, [x.request.ID]))


@row(BEFORE, "Watch")
def open_ended_watch(x):
    """etcd 3.4.23 and 3.5.16 check only the first key of an open-ended watch. 3.7 checks the range."""
    return (x.request.range_end == api.OPEN and not _login_error(x) and
            not x.model.may(x.session.name, READ, x.request.key or b"\0", api.OPEN) and predict(x, _refused(x, reason_of(DENIED))))


# ---- methods of later releases ----

@row(BEFORE, "RangeStream")
def range_stream(x):
    """It is new in etcd 3.7, and its parts together are the response of a Range."""
    x.etcd_method = "Range"
    return True


@row(BEFORE, "AuthStatus")
def auth_status(x):
    """It is new in etcd 3.5, which requires root. 3.7 does not. etcd 3.4 has the revision as a metric."""
    if not x.session.is_valid and x.model.has_auth:
        return predict(x, BAD_TOKEN)
    x.etcd_session = x.search.root()
    return x.search.release > (3, 4) or predict(x, api.AuthStatusResponse(
        header=_header(x), enabled=x.model.has_auth,
        authRevision=int(x.search.etcd.members[0].metric_mark("etcd_debugging_auth_revision"))))


@row(BEFORE, "HashKV")
def hash_of_a_compaction(x):
    """Listed: etcd repeats the hashes of its last compactions."""
    x.is_omitted = (x.request.revision if x.request.revision > 0 else x.model.revision) in x.model.compactions
    return x.is_omitted


@row(BEFORE, "HashKV")
def hash_at_a_negative_revision(x):
    """Listed: it is that of the current revision, as for a Range. etcd hashes no key."""
    x.change_for_etcd(revision=max(x.request.revision, 0))
    return x.request.revision < 0


@row(BEFORE, "HashKV")
def hash_without_keys_after_an_export(x):
    """Listed: if no key exists, etcd hashes all that its file has. Conclave's snapshot has the whole compact revision."""
    if not x.model.compacted or x.model.compacted != x.search.exported_compaction:
        return False
    request = api.RangeRequest(**api.ALL, revision=max(x.request.revision, 0), count_only=True)
    outcome = x.search.etcd.connection().call("Range", request, x.search.root().tokens.get(x.search.etcd))
    x.is_omitted = not isinstance(outcome, Error) and outcome.count == 0
    return x.is_omitted


@row(AFTER, "HashKV")
def hash_revision(x):
    """The field is new in etcd 3.6."""
    if x.has_responses and x.ours.hash_revision == (x.request.revision if x.request.revision > 0 else x.ours.header.revision):
        x.ours.hash_revision = 0
        return True
    return False


# ---- responses ----

@row(AFTER, "HashKV")
def internal_form_of_a_refusal(x):
    """etcd 3.4.23 and 3.5.16 do not translate it into a gRPC status. 3.7 does."""
    if x.ours in (DENIED, NO_USER, BAD_TOKEN) and x.theirs == Error("UNKNOWN", x.ours.text.replace("etcdserver:", "auth:")):
        x.theirs = x.ours
        return True
    return False


@row(AFTER)
def login_before_validation(x):
    """Listed: an invalid request without a login may be refused for that, before it is read."""
    if isinstance(x.theirs, Error) and x.ours == _login_error(x) and x.theirs.text.endswith(INVALID_REQUESTS):
        x.ours = x.theirs
        return True
    return False


@row(AFTER, "UserAdd", "UserChangePassword")
def root_before_hashing(x):
    """Listed: only root learns that a password is too long. etcd hashes it before it checks the caller."""
    if (not _is_root(x) and x.ours == (_login_error(x) or DENIED) and
            x.theirs == Error("UNKNOWN", "bcrypt: password length exceeds 72 bytes")):
        x.ours = x.theirs
        return True
    return False


@row(AFTER, "AuthStatus")
def auth_revision_after_a_restore(x):
    """Listed: Conclave's restore raises it by a multiple of 2^24."""
    if x.has_responses and x.ours.authRevision > x.theirs.authRevision and (
            (x.ours.authRevision - x.theirs.authRevision) % 2**24 == 0):
        x.ours.authRevision = x.theirs.authRevision
        return True
    return False


@row(AFTER)
def jwt_of_an_old_password(x):
    """Listed: it is invalid. etcd refuses it only for keys, like any JWT from before a change of users or roles."""
    if not (x.model.has_jwt and x.session.has_old_password and x.session.name in x.model.users):
        return False
    if x.ours == BAD_TOKEN and x.theirs == OLD_REVISION:
        x.ours = x.theirs
        return True
    if getattr(x.ours, "cancel_reason", None) == reason_of(BAD_TOKEN) and getattr(x.theirs, "canceled", False):
        x.ours.cancel_reason = x.theirs.cancel_reason
        return True
    return False


@row(AFTER)
def jwt_of_a_deleted_user(x):
    """Listed: it is denied what needs root. etcd reports that the user is not found."""
    if x.ours == DENIED and x.model.has_jwt and x.session.name not in ("", *x.model.users) and (
            x.theirs == Error("FAILED_PRECONDITION", "etcdserver: user name not found")):
        x.ours = x.theirs
        return True
    return False


@row(AFTER, "Txn")
def first_of_two_errors(x):
    """etcd 3.4 and 3.5 check all puts of a txn before its ranges. 3.7 checks them in their order."""
    if (isinstance(x.ours, Error) and isinstance(x.theirs, Error) and "required revision" in x.ours.text and
            x.theirs.text in ("etcdserver: key not found", "etcdserver: requested lease not found")):
        x.ours = x.theirs
        return True
    return False


@row(AFTER, "Range", "RangeStream", "Txn")
def order_of_ties(x):
    """etcd's sort is not stable, so the order of ties is unspecified, and so is which of them a limit cuts off."""
    applied = False
    for (request, ours), (_, theirs) in zip(*(api.executed(x.request, r) for r in (x.ours, x.theirs))) if x.has_responses else ():
        if api.is_a(ours, "RangeResponse") and request.sort_target and ours.count > STABLE_SORT_MAX and ours != theirs:
            field = [None, "version", "create_revision", "mod_revision", "value"][request.sort_target]
            for response in (ours, theirs):
                ties = [sorted(tie, key=lambda kv: kv.key) for _, tie in
                        itertools.groupby(response.kvs, lambda kv, field=field: getattr(kv, field))]
                if response.more:
                    ties[-1] = [{field: getattr(kv, field)} for kv in ties[-1]]
                kvs = api.RangeResponse(kvs=itertools.chain(*ties))
                response.ClearField("kvs")
                response.MergeFrom(kvs)
            applied = True
    return applied


@row(AFTER, "LeaseTimeToLive")
def remaining_ttl(x):
    """Listed: the remaining TTL survives restarts. It depends on the clock anyway."""
    if x.has_responses and 0 <= x.ours.grantedTTL - x.ours.TTL <= x.search.seconds() + 1 and x.theirs.TTL > 0:
        x.ours.TTL = x.theirs.TTL
        return True
    return False


@row(AFTER, "LeaseTimeToLive")
def order_of_a_leases_keys(x):
    """etcd lists them in the random order of a Go map."""
    for response in (x.ours, x.theirs) if x.has_responses else ():
        response.keys.sort()
    return x.has_responses


@row(AFTER, "LeaseLeases")
def order_of_leases(x):
    """Listed: the remaining TTL survives restarts. The list is in the order of expiry."""
    for response in (x.ours, x.theirs) if x.has_responses else ():
        response.leases.sort(key=lambda lease: lease.ID)
    return x.has_responses


@row(AFTER, "RoleGet", only=(3, 5))
def permissions_of_root(x):
    """Listed: RoleGet of root lists the granted permissions, as in etcd 3.4."""
    if x.has_responses and x.request.role == "root" and {(p.key, p.range_end): p.permType for p in x.ours.perm} == x.model.roles["root"]:
        for response in (x.ours, x.theirs):
            response.ClearField("perm")
        return True
    return False


@row(AFTER, "Alarm", only=(3, 4))
def header_of_an_alarm(x):
    """etcd 3.4.23 leaves out the IDs and the term. 3.5.16 does not."""
    if x.has_responses:
        x.theirs.header.MergeFrom(_header(x))
    return x.has_responses


# ---- watches ----

@row(AFTER, "Watch", "WatchCancel")
def header_at_a_proxy(x):
    """Listed: a proxy confirms a cancellation, or refuses a watch ID, with the last header that the stream has had."""
    if x.search.conclave.proxy and x.has_responses and x.ours.canceled and x.ours.header.revision < x.theirs.header.revision and (
            x.method == "WatchCancel" or "duplicate watch ID" in x.ours.cancel_reason):
        x.ours.header.revision = x.theirs.header.revision
        return True
    return False


# watches.py consults the last two rows itself.

def lost_permission(model, session, request):
    """Listed: a watch is canceled when its user loses the permission. Returns the reason, or None.
    An anonymous one is closed before `auth enable`."""
    if not session.name or model.may(session.name, READ, request.key or b"\0", request.range_end):
        return None
    return reason_of(DENIED)


def is_valid_at_compacted_revision(ours, theirs, written):
    """etcd 3.4.23 drops the deletions of the compacted revision itself, and all releases drop a version that this revision
    has replaced. Conclave may still have them, in memory or from etcd's files."""
    def is_subsequence(part, whole):
        rest = iter(whole)
        return all(any(event.type == other.type and event.kv == other.kv for other in rest) for event in part)
    return is_subsequence(theirs, ours) and is_subsequence(ours, written)
