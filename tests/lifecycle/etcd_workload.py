"""The seeded requests of test_migrations.py, and what a member shows of their effects.

Requests go through the JSON gateway and the v2 API, which etcd and Conclave share. What expires during a run is
below short/, or has a lease ID below LONG_TTL, and is left out of comparisons with etcd.
"""

import http.client
import json
import threading
import urllib.parse

from tests.lib import Failure, until
from tests.lib.harness import HEAL_S, grpc, pb
from tests.lib.wire import b64

LONG_TTL = 100000  # seconds; also the lowest ID of such a lease
PASSWORD = "secret"
READ, WRITE = 1, 2
ACCESS = {"READ": READ, "WRITE": WRITE, "READWRITE": READ | WRITE}


class Unavailable(Exception):
    """The request may or may not take effect."""


def retried(request):
    return until("a member responds", lambda: [request()], HEAL_S, 0.05, despite=Unavailable)[0]


class Api:
    """One connection to one member. It logs in as root when the member asks for that."""

    def __init__(self, member):
        self.connection = http.client.HTTPConnection("127.0.0.1", member.client_port, timeout=2)
        self.member = member
        self.token = None
        self.v2_index = None  # of the last v2 response

    def request(self, method, path, body, headers):
        try:
            self.connection.request(method, path, body, headers)
            response = self.connection.getresponse()
            return response, json.loads(response.read())
        except (OSError, ValueError, http.client.HTTPException) as e:
            self.connection.close()
            raise Unavailable(f"{path}: {e!r}") from None

    def v3(self, path, **fields):
        """The response, which has "error" or "message" if the request was refused."""
        headers = {"Authorization": self.token} if self.token else {}
        response, body = self.request("POST", f"/v3/{path}", json.dumps(fields), headers)
        if any(text in body.get("message", "") for text in ("user name is empty", "invalid auth token")):
            self.token = None
            self.token = self.must("auth/authenticate", name="root", password=PASSWORD)["token"]
            return self.v3(path, **fields)
        if response.status in (408, 503, 504):
            raise Unavailable(f"{path}: {body}")
        return body

    def must(self, path, **fields):
        body = self.v3(path, **fields)
        if "message" in body:
            raise Unavailable(f"{path}: {body}")
        return body

    def maintenance(self, method, request):
        """Over gRPC, because etcd's JSON gateway has one path for Hash and HashKV."""
        try:
            with self.member.client() as client:
                return getattr(client.maintenance, method)(request, timeout=2,
                                                           metadata=[("token", self.token)] if self.token else [])
        except grpc.RpcError as e:
            raise Unavailable(f"{method}: {e}") from None

    def v2(self, method, path, **form):
        response, body = self.request(method, f"/v2/keys{path}", urllib.parse.urlencode(form),
                                      {"Content-Type": "application/x-www-form-urlencoded"})
        # etcd 3.5 reports a refused update of a directory as an internal error.
        if response.status >= 500 and "Not a file" not in body.get("cause", ""):
            raise Unavailable(f"{path}: {body}")
        self.v2_index = response.getheader("X-Etcd-Index", self.v2_index)
        return response.status, body


def flatten(node):
    found = {node.get("key", "/"): (node.get("value"), node.get("createdIndex"), node.get("modifiedIndex"),
                                    node.get("expiration"))}
    for child in node.get("nodes", []):
        if child["key"] != "/short":
            found.update(flatten(child))
    return found


def access(permissions):
    """What a role allows, by range. etcd may list one range several times."""
    found = {}
    for p in permissions:
        span = p.get("key"), p.get("range_end")
        found[span] = found.get(span, 0) | ACCESS[p.get("permType", "READ")]
    return found


class Workload:
    def __init__(self, rng, nodes, has_v2=True):
        self.has_v2 = has_v2
        self.rng = rng
        self.nodes = nodes
        self.uses_v3 = rng.random() < 0.8 or not has_v2  # etcd 3.4 records its applied index only with a v3 write
        self.has_auth = self.uses_v3 and rng.random() < 0.4
        self.turn = 0
        self.short_leases = 0
        self.granted = set()
        self.revision = 0  # every revision up to this one is committed
        self.noise = []    # acknowledged keys of the Noise

    def api(self):
        self.turn += 1
        running = [node for node in self.nodes if node.proc is not None]
        return running[self.turn % len(running)].api

    def call(self, path, **fields):
        return retried(lambda: self.api().v3(path, **fields))

    def must(self, path, **fields):
        return retried(lambda: self.api().must(path, **fields))

    def v2(self, method, path, **form):
        return retried(lambda: self.api().v2(method, path, **form))

    # ---- requests ----

    def prepare(self):
        if not self.uses_v3:
            return
        for name in ("root", "r0", "r1"):
            self.call("auth/role/add", name=name)
        # etcd before 3.4.26 and 3.5.8 stores an empty range. A log entry does not tell whether it was stored, so
        # the hash makes every member write its database first.
        if self.rng.random() < 0.3:
            self.call("auth/role/grant", name="r0", perm={"key": b64("z/"), "range_end": b64("z")})
            for node in self.nodes:
                retried(lambda n=node: n.api.must("kv/range", key=b64("k")) and n.api.maintenance("Hash", pb.HashRequest()))
        if self.has_auth:
            self.call("auth/user/add", name="root", password=PASSWORD)
            self.must("auth/user/grant", user="root", role="root")
            self.must("auth/enable")

    def value(self):
        return self.rng.choice([b"", b"plain", b"gr\xfcn", "grün".encode(), b"\xe2\x82<\0", self.rng.randbytes(20)])

    def lease(self):
        return LONG_TTL + self.rng.randrange(4)

    def step_keys(self):
        rng = self.rng
        put = {"key": b64(f"k{rng.randrange(8)}"), "value": b64(self.value()), "lease": rng.choice([0, self.lease()])}
        # etcd 3.4 can store a grant ahead of its applied index. A restart then repeats an earlier put that named the
        # lease, and the put succeeds this time. etcd is no oracle for that.
        if put["lease"] not in self.granted:
            put["lease"] = 0
        span = {"key": put["key"], "range_end": rng.choice(["", "", b64("k5")])}
        compare = {"key": put["key"], "target": "VERSION", "result": "GREATER", "version": 1}
        path, fields = rng.choice([("kv/put", put)] * 4 + [
            ("kv/deleterange", span),
            ("kv/txn", {"compare": [compare], "success": [{"request_delete_range": span}],
                        "failure": [{"request_put": put}]})])
        revision = int(self.call(path, **fields).get("header", {}).get("revision", 0))
        if rng.random() < 0.05 and revision > 3:
            self.call("kv/compaction", revision=revision - 2)

    def step_leases(self):
        grants, lease = self.rng.random() < 0.65, self.lease()
        if grants:
            self.call("lease/grant", ID=lease, TTL=LONG_TTL)
            self.granted.add(lease)
        else:
            self.call("lease/revoke", ID=lease)
            self.granted.discard(lease)

    def step_auth(self):
        rng = self.rng
        user, role = f"u{rng.randrange(3)}", f"r{rng.randrange(2)}"
        key = rng.choice("ab")
        span = {"key": b64(key), "range_end": b64(key + rng.choice("xy"))}
        if rng.random() < 0.3:
            del span["range_end"]
        path, fields = rng.choice([("role/grant", {"name": role, "perm": {**span, "permType": rng.choice(list(ACCESS))}})] * 5 + [
            ("role/revoke", {"role": role, **span}),
            ("user/add", {"name": user, "password": PASSWORD}),
            ("user/add", {"name": user, "password": PASSWORD}),
            ("user/grant", {"user": user, "role": role}),
            ("user/revoke", {"name": user, "role": role}),
            ("user/delete", {"name": user})])
        self.call(f"auth/{path}", **fields)

    def step_v2(self):
        rng = self.rng
        directory = f"/d{rng.randrange(3)}"
        path = f"{directory}/{rng.choice(['a', 'b', 'c'])}"
        form = {"value": self.value(), **rng.choice([{}, {"ttl": LONG_TTL}, {"ttl": LONG_TTL}])}
        method, path, form = rng.choice([("PUT", path, form)] * 5 + [
            ("PUT", f"{path}?prevExist=false", form),
            ("PUT", f"{path}?prevValue=plain", form),
            ("PUT", f"{path}?prevExist=true", {"refresh": "true", "ttl": LONG_TTL}),
            ("PUT", f"{directory}?prevExist=true", {"dir": "true", "ttl": LONG_TTL}),
            ("POST", directory, form),
            ("DELETE", path, {}),
            ("DELETE", f"{directory}?recursive=true", {})])
        self.v2(method, path, **form)

    def write_short_lived(self, ttl, uses_v3=True):
        self.short_leases += 1
        if self.has_v2:
            self.v2("PUT", f"/short/{self.short_leases}", value="v", ttl=ttl)
        if uses_v3:
            self.call("lease/grant", ID=self.short_leases, TTL=ttl)
            self.call("kv/put", key=b64(f"short/{self.short_leases}"), lease=self.short_leases)

    def step_short_lived(self):
        self.write_short_lived(self.rng.choice([1, 2]), self.uses_v3)

    def steps(self, count):
        kinds = [self.step_v2] * (5 * self.has_v2) + [self.step_short_lived]
        if self.uses_v3:
            kinds += [self.step_keys] * 5 + [self.step_leases] * 3 + [self.step_auth] * 4
        for _ in range(count):
            self.rng.choice(kinds)()

    def settle(self):
        """Commits one more entry, which decides the requests that timed out, and notes the revision."""
        if self.has_v2:
            self.v2("GET", "/?quorum=true")
        else:
            self.must("maintenance/alarm")
        self.revision = int(self.must("kv/range", key=b64("k"))["header"]["revision"])

    # ---- their effects ----

    def observe(self, node):
        return retried(lambda: self.observe_once(node.api))

    def observe_once(self, api):
        keys = api.must("kv/range", key=b64("\0"), range_end=b64("\0"), revision=self.revision)
        leases = [lease["ID"] for lease in api.must("lease/leases").get("leases", []) if int(lease["ID"]) >= LONG_TTL]
        lives = {ident: api.must("lease/timetolive", ID=ident, keys=True) for ident in leases}
        hashed = api.maintenance("HashKV", pb.HashKVRequest(revision=self.revision))
        return {
            "cluster ID": keys["header"]["cluster_id"],
            "keys": keys.get("kvs", []),
            "HashKV": (hashed.hash, hashed.compact_revision),
            "leases": {ident: (life["grantedTTL"], sorted(life.get("keys", []))) for ident, life in lives.items()},
            "users": {name: api.must("auth/user/get", name=name).get("roles", [])
                      for name in api.must("auth/user/list").get("users", [])},
            "roles": {name: access(api.must("auth/role/get", role=name).get("perm", []))
                      for name in api.must("auth/role/list").get("roles", []) if name != "root"},
            "auth": api.token is not None,
            "members": sorted((m["ID"], m.get("name"), m["peerURLs"], m.get("clientURLs"), m.get("isLearner", False))
                              for m in api.must("cluster/member/list")["members"]),
            "alarms": api.must("maintenance/alarm").get("alarms", []),
            "v2 keys": flatten(api.v2("GET", "/?recursive=true&quorum=true")[1]["node"]) if self.has_v2 else None,
        }

    def check_noise(self, node):
        found = retried(lambda: node.api.must("kv/range", key=b64("noise/"), range_end=b64("noise0")))
        lost = set(self.noise) - {kv["key"] for kv in found.get("kvs", [])}
        if lost:
            raise Failure(f"{node.name} has lost acknowledged writes: {sorted(lost)}")


class Noise:
    """Keeps a write in flight at each member while they stop, so that their logs end in uncommitted entries."""

    def __init__(self, work):
        self.stopped = threading.Event()
        self.threads = [threading.Thread(target=self.write, args=(work, node), daemon=True) for node in work.nodes]
        for thread in self.threads:
            thread.start()

    def write(self, work, node):
        api, count = Api(node), 0
        while not self.stopped.wait(0.005) and node.proc is not None:
            count += 1
            key = b64(f"noise/{node.name}/{count}")
            try:
                api.must("kv/put", key=key)
                work.noise.append(key)
            except Unavailable:
                pass

    def stop(self):
        self.stopped.set()
        for thread in self.threads:
            thread.join()
