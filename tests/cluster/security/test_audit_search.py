"""A seeded search over protocols, users and servers.

The oracle is what the clients were told: each acknowledged write and each denial has exactly one line in all logs
together, and no log has any other write, a value, a password or a token.
"""

import collections
import contextlib
import json
import random
import urllib.parse

from google.protobuf import json_format

from tests.cluster.shared.audit_lines import FLAGS, key_bytes, parse, path_of, request, wait_line
from tests.cluster.shared.auth import login
from tests.cluster.shared.json_websocket import Socket
from tests.cluster.shared.logins import proxy_of
from tests.lib import Failure, expect, options, until
from tests.lib.harness import Cluster, pb
from tests.lib.wire import basic
from tests.lib.wire.calls import KV, OK, Caller, auth
from tests.lib.wire.protobuf import msg

SECRET = "s3cr3t"  # part of every value and password; its length keeps it recognizable in base64
PASSWORD = SECRET + "-password"
PIECES = [b"a", b"/", b'"', b"\\", b"\\x41", b"\n", b"\x1b[2J", b"\0", b"\xff", b"\xc2\x9b", b"\xe2\x80\xae", b'"}\n{"',
          "é世".encode()]
METHODS = {"Put": ("put", pb.PutResponse), "DeleteRange": ("deleterange", pb.DeleteRangeResponse),
           "Txn": ("txn", pb.TxnResponse)}


class Model:
    """Makes requests, and knows which keys they write. Each user may write below its own name."""

    def __init__(self, rnd):
        self.rnd, self.keys, self.count = rnd, set(), 0

    def new_key(self, owner):
        self.count += 1
        return b"%s/%06d/" % (owner.encode(), self.count) + b"".join(self.rnd.choices(PIECES, k=self.rnd.randrange(4)))

    def put(self, owner, written):
        """`written` is None in a branch that is not executed."""
        key = self.new_key(owner)
        if written is not None:
            written.append(("put", key, b"", None))
        return pb.PutRequest(key=key, value=SECRET.encode() * 2)

    def delete(self, owner, written):
        own = sorted(key for key in self.keys if key.startswith(owner.encode()))
        key = self.rnd.choice(own) if own and self.rnd.random() < 0.8 else self.new_key(owner) + b"-"
        end = self.rnd.choice([b"", *own[-1:]]) if own and key < own[-1] else b""
        if written is not None:
            gone = {k for k in self.keys if k == key or key < k < end}
            self.keys -= gone
            written.append(("delete", key, end, len(gone)))
        return pb.DeleteRangeRequest(key=key, range_end=end, prev_kv=True)

    def op(self, owner, written, depth):
        kind = self.rnd.choice(["put", "put", "delete", "range", "txn" if depth < 3 else "put"])
        if kind == "put":
            return pb.RequestOp(request_put=self.put(owner, written))
        if kind == "delete":
            return pb.RequestOp(request_delete_range=self.delete(owner, written))
        if kind == "txn":
            return pb.RequestOp(request_txn=self.txn(owner, written, depth + 1))
        # The large value makes a response leave in pieces.
        return pb.RequestOp(request_range=pb.RangeRequest(key=b"large" if self.rnd.random() < 0.3 else b"larg"))

    def txn(self, owner, written, depth=0):
        succeeds = self.rnd.random() < 0.5
        compare = pb.Compare(key=b"larg", target=pb.Compare.VERSION, version=0 if succeeds else 1)
        success, failure = ([self.op(owner, written if runs else None, depth) for _ in range(self.rnd.randrange(4))]
                            for runs in (succeeds, not succeeds))
        return pb.TxnRequest(compare=[compare], success=success, failure=failure)


def send_v3(node, caller, way, source, method, message):
    """Returns the revision, or None after a denial."""
    path, response_type = METHODS[method]
    token = caller.metadata[0][1]
    if way == "grpc":
        outcome, answer = caller.call(KV + method, message.SerializeToString(), timeout=60)
        answer = {"header": {"revision": response_type.FromString(answer).header.revision}} if outcome == OK else outcome
    elif way == "websocket":
        with Socket(node, "/v3/kv/" + path, subprotocols=["Bearer", token]) as socket:
            socket.send(json_format.MessageToDict(message, preserving_proto_field_name=True))
            answer = socket.next()
    else:
        answer = json.loads(request(node, "POST", ("/console" if way == "console" else "") + "/v3/kv/" + path,
                                    json_format.MessageToDict(message, preserving_proto_field_name=True),
                                    {"Authorization": token, "Origin": node.client_url}, source)[1])
    if "header" in answer:
        return int(answer["header"]["revision"])
    if "permission denied" not in str(answer):
        raise Failure(f"{method} over {way}: {answer}")
    return None


def step_v3(model, node, caller, user, way, source):
    """Returns the method, the keys and the revision; None if nothing was written."""
    written = []
    if user != "root" and model.rnd.random() < 0.15:
        method, message = "Put", model.put("root", written)
        expect("a write without permission", send_v3(node, caller, way, source, method, message), None)
        return method, written, None
    method = model.rnd.choice(["Put", "DeleteRange", "Txn", "Txn"])
    message = {"Put": model.put, "DeleteRange": model.delete, "Txn": model.txn}[method](user, written)
    revision = send_v3(node, caller, way, source, method, message)
    expect("a permitted write has a revision", revision is None, False)
    model.keys |= {key for op, key, _, _ in written if op == "put"}
    return (method, written, revision) if written else None


def step_v2(model, node, user, source):
    """Only root has v2 permissions: the other users have no role."""
    key = b"/" + model.new_key("v2").replace(b"/", b"_")
    method = model.rnd.choice(["PUT", "POST"])
    status, body = request(node, method, "/v2/keys" + urllib.parse.quote(key), "value=" + SECRET, basic(f"{user}:{PASSWORD}"),
                           source)
    expect(f"the status of {body}", status, 201 if user == "root" else 401)
    index = json.loads(body)["node"]["modifiedIndex"] if status == 201 else None
    return method, [("put", key + (b"/%020d" % index if index and method == "POST" else b""), b"", None)], index


def set_up(m):
    with Caller(m) as c:
        c.must(KV + "Put", msg((1, "large"), (2, SECRET * 200_000)))
        for user in "root", "ann", "bob":
            c.must(auth("UserAdd"), msg((1, user), (2, PASSWORD)))
            c.must(auth("RoleAdd"), msg((1, user)))
            c.must(auth("UserGrantRole"), msg((1, user), (2, user)))
            c.must(auth("RoleGrantPermission"), msg((1, user), (2, msg((1, 2), (2, user + "/"), (3, user + "0")))))
            c.must(auth("RoleGrantPermission"), msg((1, user), (2, msg((2, "l"), (3, "m")))))
            expect("a v2 user", request(m, "PUT", "/v2/auth/users/" + user, {"user": user, "password": PASSWORD})[0], 201)
        request(m, "PUT", "/v2/auth/roles/guest", {"role": "guest"})
        expect("v2 auth", request(m, "PUT", "/v2/auth/enable")[0], 200)
    with Caller(m, basic("root:" + PASSWORD)["Authorization"]) as root:
        root.must(auth("AuthEnable"), b"")


def view_of(line):
    keys = tuple((k["op"], key_bytes(k["key"]), key_bytes(k.get("range_end", "")), k.get("deleted")) for k in line["keys"])
    return (line["user"], line["client"], line.get("proxy"), line["protocol"], line.get("console", False), line["method"],
            keys, line.get("revision"), line["result"])


@options(not_on_etcd="etcd has no audit log", seeds=[1], long_seeds=range(1, 11))
def test_audit_search(target, seed, steps=300):
    model, wanted = Model(random.Random(seed)), collections.Counter()
    flags = [*FLAGS, "--trusted-proxies=127.0.0.1", "--gateway-count=2", "--election-timeout=5000"]
    with Cluster(target, 2, flags).start() as cluster, proxy_of(cluster, FLAGS) as proxies, contextlib.ExitStack() as stack:
        proxy, first = proxies.members[0], cluster.members[0]
        nodes = [*cluster.members, proxy]
        set_up(first)
        with Caller(first) as c:
            tokens = {user: login(c, user, PASSWORD) for user in ("root", "ann", "bob")}
        callers = {(node, user): stack.enter_context(Caller(node, token)) for node in nodes for user, token in tokens.items()}
        for m in cluster.members:  # A linearizable read makes each member catch up.
            until("the member knows the logins", lambda m=m: callers[m, "bob"].call(KV + "Range", msg((1, "l")))[0] == OK)
        wanted["", "127.0.0.1", None, "grpc", False, "Put", (("put", b"large", b"", None),), 2, "ok"] += 1
        for _ in range(steps):
            node, user = model.rnd.choice(nodes), model.rnd.choice(sorted(tokens))
            way = model.rnd.choice(["grpc", "json", "websocket", "console", "v2"])
            source = "127.0.0.1" if way in ("grpc", "websocket") else f"127.0.0.{model.rnd.randrange(2, 9)}"
            done = step_v2(model, node, user, source) if way == "v2" else \
                step_v3(model, node, callers[node, user], user, way, source)
            protocol = "grpc" if node is proxy and way != "v2" else "json" if way == "console" else way
            if done is not None:
                changes = any(deleted != 0 for _, _, _, deleted in done[1])
                wanted[user, source, "127.0.0.1" if node is proxy else None, protocol, way == "console", done[0],
                       tuple(done[1]), done[2] if changes else None, "ok" if done[2] else "denied"] += 1
        wait_line(first, kind="login", user="bob", result="ok")
        proxies.stop()
        cluster.stop(settle=False)  # which must write the queues
        found = collections.Counter()
        for node in nodes:
            with open(path_of(node), "rb") as f:
                data = f.read()
            found.update(view_of(line) for line in parse(data) if line["kind"] == "write")
            for secret in SECRET, "czNjcjN0", "$2a$", "$2b$", *tokens.values():
                expect(f"seed {seed}: {secret} in a log", secret.encode() in data or secret in node.log(), False)
        expect(f"seed {seed}: missing and surplus lines", (list(wanted - found)[:2], list(found - wanted)[:2]), ([], []))
    return f"seed {seed}: {sum(wanted.values())} lines"
