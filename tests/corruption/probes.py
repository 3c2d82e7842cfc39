"""Every way to read a member, each compared with the oracle.

A probe raises Wrong for a wrong response and Refused for an error. With `current`, a correct but
stale response counts as Refused too.
"""

import hashlib
import http.client
import json
import struct

import grpc
from etcd3.etcdrpc import kv_pb2
from etcd3.etcdrpc import rpc_pb2 as pb
from etcd3.etcdrpc import rpc_pb2_grpc as stubs

from tests.corruption import bolt
from tests.corruption.oracle import LEASE_TTL, Refused, Wrong
from tests.lib.harness import WITHOUT_RETRIES, Client
from tests.lib.wire.protobuf import fields_of

EVERYTHING = {"key": b"\0", "range_end": b"\0"}
USER, PASSWORD, USER_PREFIX, USER_END = "joe", "joepw", b"key/0", b"key/1"


class Connection(Client):
    """gRPC and HTTP to one member."""

    def __init__(self, member):
        super().__init__(member, WITHOUT_RETRIES)
        self.name, self.timeout, self.secure = member.name, 1.0, bool(member.cluster.tls)
        self.lease, self.auth = stubs.LeaseStub(self.channel), stubs.AuthStub(self.channel)
        self.watch = self.channel.unary_stream("/etcdserverpb.Watch/Watch", pb.WatchRequest.SerializeToString,
                                               pb.WatchResponse.FromString)
        self.web = (http.client.HTTPSConnection(member.address, context=member.cluster.tls.context) if self.secure
                    else http.client.HTTPConnection(member.address))

    def close(self):
        super().close()
        self.web.close()

    def call(self, method, request, token=None):
        try:
            return method(request, timeout=self.timeout, metadata=token and [("token", token)])
        except grpc.RpcError as e:
            raise Refused(f"{type(request).__name__}: {e.details()}") from None

    def stream(self, method, request):
        call = method(request, timeout=self.timeout)
        try:
            yield from call
        except grpc.RpcError as e:
            raise Refused(f"{type(request).__name__}: {e.details()}") from None
        finally:
            call.cancel()

    def http(self, method, path, body=None):
        self.web.timeout = self.timeout
        try:
            self.web.request(method, path, body, {"Content-Type": "application/x-www-form-urlencoded"})
            response = self.web.getresponse()
            return response.status, response.read()
        except (OSError, http.client.HTTPException) as e:
            self.web.close()
            raise Refused(f"{path}: {e!r}") from None


def difference(got, wanted):
    """Of two dictionaries."""
    parts = {"missing": wanted.keys() - got.keys(), "extra": got.keys() - wanted.keys(),
             "changed": {key for key in got.keys() & wanted.keys() if got[key] != wanted[key]}}
    return ", ".join(f"{len(keys)} {name} {sorted(keys)[:3]}" for name, keys in parts.items() if keys)


class Probes:
    def __init__(self, oracle, connection, rng, current):
        self.oracle, self.connection, self.rng, self.current = oracle, connection, rng, current

    def run(self):
        """In random order, so that each kind of read gets to be the first to meet the corruption."""
        probes = [self.linearizable_range, self.serializable_range, self.old_range, self.single_key, self.watch,
                  self.hash, self.backup, self.v2_local, self.v2_quorum, self.leases, self.roles]
        for probe in self.rng.sample(probes, len(probes)):
            try:
                probe()
            except Wrong as e:
                raise Wrong(f"{self.connection.name}, {probe.__name__}: {e}") from None
        if self.connection.secure:
            self.permissions()

    def match(self, field, got, linearizable=False):
        """`got` must be that field of a state that the read may see."""
        wanted = getattr(self.oracle.last, field)
        if not any(getattr(state, field) == got for state in self.oracle.window(linearizable)):
            if field == "revision":
                raise Wrong(f"revision {got}, but the last write has {wanted}")
            got, wanted = (x if isinstance(x, dict) else dict.fromkeys(x) for x in (got, wanted))
            raise Wrong(f"{field}: {difference(got, wanted)}")
        if self.current and got != wanted:
            raise Refused(f"{field}: stale")

    def range(self, key=None, revision=0, serializable=False):
        request = pb.RangeRequest(revision=revision, serializable=serializable, **{"key": key} if key else EVERYTHING)
        response = self.connection.call(self.connection.kv.Range, request)
        self.match("revision", response.header.revision, not serializable)
        revision = revision or response.header.revision
        wanted = self.oracle.kvs_at[revision]
        if key:
            wanted = {key: wanted[key]} if key in wanted else {}
        if list(response.kvs) != [wanted[k] for k in sorted(wanted)] or response.count != len(wanted):
            raise Wrong(f"at revision {revision}: count {response.count} of {len(wanted)}, "
                        + difference({kv.key: kv for kv in response.kvs}, wanted))

    def linearizable_range(self):
        self.range()

    def serializable_range(self):
        self.range(serializable=True)

    def old_range(self):
        oldest, newest = max(1, self.oracle.last.compacted), self.oracle.states[self.oracle.acknowledged].revision
        self.range(revision=self.rng.choice((oldest, self.rng.randint(oldest, newest))), serializable=True)

    def single_key(self):
        self.range(self.rng.choice(sorted(self.oracle.last.kvs)), serializable=self.rng.random() < 0.5)

    def watch(self):
        oracle = self.oracle
        first, last = oracle.last.compacted + 1, oracle.states[oracle.acknowledged].revision
        wanted = ((revision, key, kv) for revision in range(first, oracle.last.revision + 1)
                  for key, kv in oracle.events[revision])
        create = pb.WatchCreateRequest(start_revision=first, prev_kv=True, **EVERYTHING)
        for response in self.connection.stream(self.connection.watch, pb.WatchRequest(create_request=create)):
            if response.canceled:
                raise Refused(f"watch canceled: {response.cancel_reason} {response.compact_revision}")
            for event in response.events:
                revision, key, kv = next(wanted, (0, None, None))
                if (event.kv.mod_revision, event.kv.key) != (revision, key):
                    raise Wrong(f"got {event.kv.key} at {event.kv.mod_revision}, expected {key} at {revision}")
                if (None if event.type == kv_pb2.Event.DELETE else event.kv) != kv:
                    raise Wrong(f"the event of {key} at {revision} differs")
                if (event.prev_kv if event.HasField("prev_kv") else None) != oracle.kvs_at[revision - 1].get(key):
                    raise Wrong(f"prev_kv of {key} at {revision} differs")
            if response.events and response.events[-1].kv.mod_revision >= last:
                return
        raise Refused("the watch stream was closed")

    def hash(self):
        """All members must agree, also with what they reported before the corruption."""
        oracle = self.oracle
        known = [revision for revision, _ in oracle.hashes if revision > oracle.last.compacted][-3:]
        for revision in {*self.rng.sample(known, min(1, len(known))), oracle.states[oracle.acknowledged].revision}:
            response = self.connection.call(self.connection.maintenance.HashKV, pb.HashKVRequest(revision=revision))
            self.match_compacted(response.compact_revision)
            first, who = oracle.hashes.setdefault((revision, response.compact_revision),
                                                  (response.hash, self.connection.name))
            if response.hash != first:
                raise Wrong(f"{response.hash} at revision {revision}, but {who} reported {first}")

    def match_compacted(self, revision):
        if max(revision, 0) not in {state.compacted for state in self.oracle.window(False)}:
            raise Wrong(f"compact revision {revision}, expected {self.oracle.last.compacted}")
        if self.current and max(revision, 0) != self.oracle.last.compacted:
            raise Refused("compact revision: stale")

    def backup(self):
        data = b"".join(r.blob for r in self.connection.stream(self.connection.maintenance.Snapshot,
                                                               pb.SnapshotRequest()))
        if hashlib.sha256(data[:-32]).digest() != data[-32:]:
            raise Wrong("the stream succeeded, but its SHA-256 does not match")
        buckets = bolt.buckets(data)
        got = {}
        for name, value in buckets[b"key"]:
            kv = kv_pb2.KeyValue.FromString(value)
            got[struct.unpack_from(">q", name)[0], kv.key] = None if name[17:] == b"t" else kv
        revision = max(got, default=(1,))[0]
        self.match("revision", revision)
        compacted = struct.unpack_from(">q", dict(buckets[b"meta"]).get(b"finishedCompactRev", bytes(8)))[0]
        self.match_compacted(compacted)
        self.backup_history(got, compacted, revision)
        self.match("leases", {struct.unpack(">q", name)[0] for name, _ in buckets[b"lease"]})
        self.match("roles", {name.decode() for name, _ in buckets[b"authRoles"]})
        rest = b"".join(value for name, items in buckets.items() if name != b"key" for _, value in items)
        if not any(all(value.encode() in rest for value in state.v2.values()) for state in self.oracle.window(False)):
            raise Wrong("v2 values are missing")

    def backup_history(self, got, compacted, revision):
        """Compacted versions may remain, as long as they are true and revive no key."""
        history = {(r, key): kv for r in range(1, revision + 1) for key, kv in self.oracle.events[r]}
        base = self.oracle.kvs_at[max(1, compacted)]
        wanted = {(r, key): kv for (r, key), kv in history.items()
                  if r > compacted or (r, key) in got or (kv is not None and base.get(key) is kv)}
        if got != wanted:
            raise Wrong(f"records: {difference(got, wanted)}")
        restored = {key: kv for (r, key), kv in got.items() if r <= compacted}
        if {key for key, kv in restored.items() if kv is not None} != base.keys():
            raise Wrong("a deleted key is back")

    def v2(self, quorum):
        status, body = self.connection.http("GET", "/v2/keys/tree?recursive=true" + "&quorum=true" * quorum)
        if status == 200:
            self.match("v2", {node["key"]: node["value"] for node in json.loads(body)["node"].get("nodes", [])}, quorum)
        elif status == 404 and b"errorCode" in body:
            self.match("v2", {}, quorum)
        else:
            raise Refused(f"v2 read: {status} {body}")

    def v2_local(self):
        self.v2(False)

    def v2_quorum(self):
        self.v2(True)

    def leases(self):
        connection = self.connection
        listed = connection.call(connection.channel.unary_unary("/etcdserverpb.Lease/LeaseLeases"), b"")
        self.match("leases", {fields_of(status)[1][0] for status in fields_of(listed).get(2, [])})
        lease = self.rng.choice(sorted(self.oracle.last.leases))
        response = connection.call(connection.lease.LeaseTimeToLive, pb.LeaseTimeToLiveRequest(ID=lease, keys=True))
        got = (response.grantedTTL, set(response.keys))
        if not any(got == (LEASE_TTL * (lease in state.leases), {k for k, kv in state.kvs.items() if kv.lease == lease})
                   for state in self.oracle.window(False)):
            raise Wrong(f"lease {lease} has TTL and keys {got}")

    def roles(self):
        self.match("roles", set(self.connection.call(self.connection.auth.RoleList, pb.AuthRoleListRequest()).roles))

    def permissions(self):
        connection = self.connection
        token = connection.call(connection.auth.Authenticate, pb.AuthenticateRequest(name=USER, password=PASSWORD)).token
        connection.call(connection.kv.Range, pb.RangeRequest(key=USER_PREFIX, range_end=USER_END), token)
        for method, request in ((connection.kv.Range, pb.RangeRequest(serializable=True, **EVERYTHING)),
                                (connection.auth.Authenticate, pb.AuthenticateRequest(name=USER, password="wrong"))):
            try:
                connection.call(method, request, token)
            except Refused as e:
                if "permission denied" in str(e) or "authentication failed" in str(e):
                    continue
                raise
            raise Wrong(f"{connection.name}: a {type(request).__name__} without permission succeeded")
