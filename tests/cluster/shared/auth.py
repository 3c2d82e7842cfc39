"""Users and roles for tests of authentication, and the table of what each may call."""

import os
import re
import subprocess

import grpc

from tests.lib import Failure
from tests.lib.harness import Cluster
from tests.lib.wire.calls import CLUSTER, DELETE, KV, LEASE, MAINT, OK, PUT, RANGE, TXN, auth, compare, op, rng, txn
from tests.lib.wire.protobuf import fields_of, msg

EMPTY = (grpc.StatusCode.INVALID_ARGUMENT, "etcdserver: user name is empty")
BAD_TOKEN = (grpc.StatusCode.UNAUTHENTICATED, "etcdserver: invalid auth token")
DENIED = (grpc.StatusCode.PERMISSION_DENIED, "etcdserver: permission denied")
OLD = (grpc.StatusCode.INVALID_ARGUMENT, "etcdserver: revision of auth store is old")
REFUSALS = (EMPTY, BAD_TOKEN, DENIED, OLD)


def login(caller, name, password):
    outcome, answer = caller.call(auth("Authenticate"), msg((1, name), (2, password)))
    if outcome != OK:
        raise Failure(f"logging in as {name}: {outcome}")
    return fields_of(answer)[2][0].decode()


READ, WRITE, READWRITE = 0, 1, 2
ROLES = {"rw": [(READWRITE, "a", "b"), (READ, "x", "")],
         "ro": [(READ, "a", "b")],
         "wo": [(WRITE, "a", "b")],
         "split": [(READWRITE, "a", "am"), (READWRITE, "am", "b"), (READ, "p", "\0")]}
USERS = {"root": ["root"], "nob": [], "rwuser": ["rw"], "rouser": ["ro"], "wouser": ["wo"],
         "union": ["split"], "both": ["ro", "wo"]}


class Setup:
    """What rows refer to: leases, made anew for each caller where a row may end them."""

    def __init__(self, root):
        self.root = root

    def lease(self, *keys):
        answer = self.root.must(LEASE + "LeaseGrant", msg((1, 600)))
        lease = fields_of(answer)[2][0]
        for key in keys:
            self.root.must(KV + "Put", msg((1, key), (2, "v"), (3, lease)))
        return lease


def rows(s):
    """(path, request or what makes one for a caller, need); need None: anyone."""
    a_lease, z_lease, bare = s.lease("a/lease"), s.lease("a/lz", "z/lease"), s.lease()
    r, w = "r", "w"
    yield from [
        (KV + "Range", rng("a1"), [(r, "a1", "")]),
        (KV + "Range", rng("a", "b"), [(r, "a", "b")]),
        (KV + "Range", rng("a", "bb"), [(r, "a", "bb")]),
        (KV + "Range", rng("a5", "an"), [(r, "a5", "an")]),
        (KV + "Range", rng("x"), [(r, "x", "")]),
        (KV + "Range", rng("p", "\0"), [(r, "p", "\0")]),
        (KV + "Range", rng("\0", "\0"), [(r, "\0", "\0")]),
        (KV + "Range", msg((1, "z"), (7, 1)), [(r, "z", "")]),  # serializable
        (KV + "RangeStream", rng("z"), [(r, "z", "")]),
        (KV + "Put", msg((1, "a1"), (2, "v")), [(w, "a1", "")]),
        (KV + "Put", msg((1, "a1"), (2, "v"), (4, 1)), [(w, "a1", ""), (r, "a1", "")]),
        (KV + "Put", msg((1, "x"), (2, "v")), [(w, "x", "")]),
        (KV + "Put", msg((1, "a2"), (2, "v"), (3, a_lease)), [(w, "a2", ""), (w, "a/lease", "")]),
        (KV + "Put", msg((1, "a2"), (2, "v"), (3, z_lease)), [(w, "a2", ""), (w, "z/lease", "")]),
        (KV + "DeleteRange", rng("a9"), [(w, "a9", "")]),
        (KV + "DeleteRange", rng("a9", "aa"), [(w, "a9", "aa")]),
        (KV + "DeleteRange", rng("a9", "c"), [(w, "a9", "c")]),
        (KV + "DeleteRange", msg((1, "a9"), (3, 1)), [(w, "a9", ""), (r, "a9", "")]),
        (KV + "Txn", txn(), "user"),
        (KV + "Txn", txn([compare("z")]), [(r, "z", "")]),
        (KV + "Txn", txn([compare("a", "c")]), [(r, "a", "c")]),
        (KV + "Txn", txn([compare("a1")], [op(PUT, msg((1, "a3")))], [op(RANGE, rng("x"))]),
         [(r, "a1", ""), (w, "a3", ""), (r, "x", "")]),
        (KV + "Txn", txn([], [op(PUT, msg((1, "a3")))]), [(w, "a3", "")]),
        (KV + "Txn", txn([], [op(PUT, msg((1, "a3"), (4, 1)))]), [(w, "a3", ""), (r, "a3", "")]),
        (KV + "Txn", txn([], [op(PUT, msg((1, "a3"), (3, z_lease)))]),
         [(w, "a3", ""), (w, "z/lease", "")]),
        (KV + "Txn", txn([], [op(DELETE, msg((1, "a8"), (3, 1)))]), [(w, "a8", ""), (r, "a8", "")]),
        (KV + "Txn", txn([], [], [op(TXN, txn([], [], [op(RANGE, rng("z"))]))]), [(r, "z", "")]),
        (KV + "Txn", txn([], [op(TXN, txn([compare("z")]))]), [(r, "z", "")]),
        (KV + "Txn", txn([], [], [op(TXN, txn([], [op(PUT, msg((1, "x")))]))]), [(w, "x", "")]),
        (KV + "Compact", msg((1, 1)), "root"),

        ("/etcdserverpb.Watch/Watch", msg((1, rng("a", "b"))), [(r, "a", "b")]),
        ("/etcdserverpb.Watch/Watch", msg((1, rng("a", "c"))), [(r, "a", "c")]),
        ("/etcdserverpb.Watch/Watch", msg((1, msg((1, "a1"), (6, 1)))), [(r, "a1", "")]),

        (LEASE + "LeaseGrant", msg((1, 600)), "user"),
        (LEASE + "LeaseRevoke", lambda: msg((1, s.lease("a/r"))), [(w, "a/r", "")]),
        (LEASE + "LeaseRevoke", lambda: msg((1, s.lease("a/r", "z/r"))),
         [(w, "a/r", ""), (w, "z/r", "")]),
        (LEASE + "LeaseKeepAlive", msg((1, bare)), "user"),
        (LEASE + "LeaseKeepAlive", msg((1, a_lease)), [(w, "a/lease", "")]),
        (LEASE + "LeaseKeepAlive", msg((1, z_lease)), [(w, "a/lz", ""), (w, "z/lease", "")]),
        (LEASE + "LeaseTimeToLive", msg((1, z_lease)), "user"),
        (LEASE + "LeaseTimeToLive", msg((1, a_lease), (2, 1)), [(r, "a/lease", "")]),
        (LEASE + "LeaseTimeToLive", msg((1, z_lease), (2, 1)), [(r, "a/lz", ""), (r, "z/lease", "")]),
        (LEASE + "LeaseLeases", b"", [(r, "a/lease", ""), (r, "z/lease", "")]),

        (CLUSTER + "MemberList", b"", "user"),
        (CLUSTER + "MemberAdd", msg((1, "not a URL")), "root"),
        (CLUSTER + "MemberRemove", msg((1, 12345)), "root"),
        (CLUSTER + "MemberUpdate", msg((1, 12345), (2, "http://127.0.0.1:1")), "root"),
        (CLUSTER + "MemberPromote", msg((1, 12345)), "root"),

        (MAINT + "Alarm", b"", "user"),
        (MAINT + "Alarm", msg((1, 2), (2, 12345), (3, 2)), "root"),
        (MAINT + "Status", b"", "user"),
        (MAINT + "Defragment", b"", "root"),
        (MAINT + "Hash", b"", "root"),
        (MAINT + "HashKV", b"", "root"),
        (MAINT + "Snapshot", b"", "root"),
        (MAINT + "MoveLeader", msg((1, 12345)), "root"),
        (MAINT + "Downgrade", msg((1, 9), (2, "1.0")), "root"),

        (auth("Authenticate"), msg((1, "nobody"), (2, "x")), None),
        (auth("AuthStatus"), b"", "anyone"),
        (auth("AuthEnable"), b"", "root"),
        (auth("UserAdd"), msg((1, "new"), (2, "pw")), "root"),
        (auth("UserGet"), msg((1, "rouser")), ("self", "rouser")),
        (auth("UserGet"), msg((1, "root")), ("self", "root")),
        (auth("UserList"), b"", "root"),
        (auth("UserDelete"), msg((1, "missing")), "root"),
        (auth("UserChangePassword"), msg((1, "missing"), (2, "pw")), "root"),
        (auth("UserGrantRole"), msg((1, "missing"), (2, "rw")), "root"),
        (auth("UserRevokeRole"), msg((1, "missing"), (2, "rw")), "root"),
        (auth("RoleAdd"), msg((1, "rw")), "root"),
        (auth("RoleGet"), msg((1, "rw")), ("role", "rw")),
        (auth("RoleGet"), msg((1, "ro")), ("role", "ro")),
        (auth("RoleList"), b"", "root"),
        (auth("RoleDelete"), msg((1, "missing")), "root"),
        (auth("RoleGrantPermission"), msg((1, "missing"), (2, msg((2, "a")))), "root"),
        (auth("RoleRevokePermission"), msg((1, "missing"), (2, "a")), "root"),
        (auth("AuthDisable"), b"", "last"),

        ("/v3lockpb.Lock/Lock", lambda: msg((1, "z/lock"), (2, s.lease())), [(w, "z/lock", "")]),
        ("/v3lockpb.Lock/Unlock", msg((1, "z/lock/1")), [(w, "z/lock/1", "")]),
        ("/v3electionpb.Election/Campaign", lambda: msg((1, "z/e"), (2, s.lease()), (3, "v")),
         [(w, "z/e", "")]),
        ("/v3electionpb.Election/Proclaim", msg((1, msg((1, "z/e"), (2, "z/e/1"), (3, 1))), (2, "v")),
         [(w, "z/e/1", "")]),
        ("/v3electionpb.Election/Leader", msg((1, "z/e")), [(r, "z/e/", "z/e0")]),
        ("/v3electionpb.Election/Observe", msg((1, "z/e")), [(r, "z/e/", "z/e0")]),
        ("/v3electionpb.Election/Resign", msg((1, msg((1, "z/e"), (2, "z/e/1"), (3, 1)))),
         [(w, "z/e/1", "")]),
        ("/conclavepb.History/Times", b"", "user"),
        ("/conclavepb.History/Leases", b"", "root"),
        ("/grpc.health.v1.Health/Check", b"", None),
        ("/grpc.health.v1.Health/List", b"", None),
        ("/grpc.health.v1.Health/Watch", b"", None),
    ]


STREAMS = ("Watch", "LeaseKeepAlive", "Snapshot", "Observe", "RangeStream")
WAITS = ("/v3lockpb.", "/v3electionpb.")  # somebody else may hold it: waiting means allowed


def refusal_in(answer):
    """A watch that is refused is answered, not ended: created, canceled and why."""
    text = (fields_of(answer).get(6) or [b""])[0].decode()
    found = re.fullmatch(r"rpc error: code = (\w+) desc = (.*)", text)
    if not found:
        return OK
    code = re.sub(r"(?<!^)(?=[A-Z])", "_", found.group(1)).upper()
    return grpc.StatusCode[code], found.group(2)


def ask(caller, path, request):
    waits = path.startswith(WAITS)
    if path.rsplit("/", 1)[1] in STREAMS:
        outcome, answer = caller.first_of_stream(path, request, 2 if waits else 10)
        if outcome == OK and path.endswith("Watch/Watch"):
            outcome = refusal_in(answer)
    else:
        outcome, _ = caller.call(path, request, 2 if waits else 10)
    if waits:  # these services are clients of their own in etcd: the text is what counts
        for refusal in REFUSALS:
            if outcome[1] == refusal[1]:
                return refusal
    return outcome


def add_users(root):
    for role, permissions in ROLES.items():
        root.must(auth("RoleAdd"), msg((1, role)))
        for kind, key, end in permissions:
            root.must(auth("RoleGrantPermission"),
                      msg((1, role), (2, msg((1, kind), (2, key), (3, end)))))
    for user, roles in USERS.items():
        root.must(auth("UserAdd"), msg((1, user), (2, "pw-" + user)))
        for role in roles:
            root.must(auth("UserGrantRole"), msg((1, user), (2, role)))
    root.must(auth("AuthEnable"), b"")


def jwt_cluster(target, method, n=2, can_sign=True):
    """Keys are made where the members' directories are."""
    cluster = Cluster(target, n, [] if target.is_etcd else ["--bcrypt-cost", "4"])
    private, public = os.path.join(cluster.dir, "jwt.key"), os.path.join(cluster.dir, "jwt.pub")
    curve = ["ec_paramgen_curve:P-256"] if method.startswith("ES") else ["rsa_keygen_bits:2048"]
    subprocess.run(["openssl", "genpkey", "-algorithm", "EC" if method.startswith("ES") else "RSA",
                    "-pkeyopt", *curve, "-out", private], check=True, capture_output=True)
    subprocess.run(["openssl", "pkey", "-in", private, "-pubout", "-out", public], check=True,
                   capture_output=True)
    keys = f"pub-key={public},priv-key={private}" if can_sign else f"pub-key={public}"
    cluster.flags += ["--auth-token", f"jwt,{keys},sign-method={method},ttl=10m"]
    return cluster
