"""The list of acknowledged writes, as the state after each, and the single writer that extends it.

At most one write is in flight. It is retried until it is acknowledged, and every write is
conditional, so that a retry or a late duplicate changes nothing.
"""

import copy
import dataclasses

import grpc
from etcd3.etcdrpc import kv_pb2
from etcd3.etcdrpc import rpc_pb2 as pb

GUARD = b"guard"  # Every transaction compares and puts this key.
KEYS = [b"key/%02d" % i for i in range(80)]
LEASE_TTL = 1_000_000


class Wrong(Exception):
    """A successful response contradicts the acknowledged writes."""


class Refused(Exception):
    """A request failed, which is allowed until the cluster has to be healthy again."""


@dataclasses.dataclass(frozen=True)
class State:
    revision: int = 1
    compacted: int = 0
    kvs: dict = dataclasses.field(default_factory=dict)
    v2: dict = dataclasses.field(default_factory=dict)
    leases: frozenset = frozenset()
    roles: frozenset = frozenset()


class Oracle:
    def __init__(self):
        self.states = [State()]
        self.acknowledged = 0  # index into states
        self.floor = 0  # Every member has applied this state, so not even a local read may be older.
        self.kvs_at = {1: {}}
        self.events = {1: []}  # revision: [(key, KeyValue or None for a deletion)]
        self.hashes = {}  # (revision, compact revision): (hash, who reported it)
        self.pending = None  # sends the write in flight
        self.attempts = 0
        self.duplicated = set()  # Leases and v2 keys that a late duplicate could create again.

    def fork(self):
        other = copy.copy(self)
        for name in ("states", "kvs_at", "events", "hashes", "duplicated"):
            setattr(other, name, copy.copy(getattr(self, name)))
        return other

    @property
    def last(self):
        return self.states[-1]

    def window(self, linearizable):
        """The states that a read may see, newest first."""
        return self.states[self.acknowledged if linearizable else self.floor:][::-1]

    def flush(self, connection):
        """One attempt at the write in flight. Raises Refused if its outcome is still unknown."""
        if self.pending:
            self.attempts += 1
            self.pending(connection)
            self.pending, self.acknowledged = None, len(self.states) - 1

    def issue(self, send, **changes):
        assert self.pending is None
        self.states.append(dataclasses.replace(self.last, **changes))
        self.pending, self.attempts = send, 0

    def issue_revision(self, send, events, **changes):
        revision, kvs = self.last.revision + 1, dict(self.last.kvs)
        for key, kv in events:
            if kv is None:
                del kvs[key]
            else:
                kvs[key] = kv
        self.events[revision], self.kvs_at[revision] = events, kvs
        self.issue(send, revision=revision, kvs=kvs, **changes)

    def already_applied(self, what):
        if self.attempts == 1:
            raise Wrong(f"the first attempt of a write was rejected: {what}")

    def once(self, method, request, duplicate_error, creates=None):
        """For a write whose duplicate fails with an error."""
        def send(connection):
            if self.attempts > 1:
                self.duplicated.add(creates)
            try:
                method(connection)(request, timeout=connection.timeout)
            except grpc.RpcError as e:
                if duplicate_error not in e.details():
                    raise Refused(e.details()) from None
                self.already_applied(e.details())
        return send

    def txn(self, puts, deletions=()):
        """puts: [(key, value, lease)]"""
        revision, kvs = self.last.revision + 1, self.last.kvs
        events, operations = [], []
        for key, value, lease in [*puts, (GUARD, b"%d" % revision, 0)]:
            old = kvs.get(key)
            events.append((key, kv_pb2.KeyValue(key=key, value=value, lease=lease, mod_revision=revision,
                                                create_revision=old.create_revision if old else revision,
                                                version=old.version + 1 if old else 1)))
            operations.append(pb.RequestOp(request_put=pb.PutRequest(key=key, value=value, lease=lease)))
        for key in deletions:
            events.append((key, None))
            operations.append(pb.RequestOp(request_delete_range=pb.DeleteRangeRequest(key=key)))
        guard = pb.Compare(key=GUARD, target=pb.Compare.MOD, mod_revision=kvs[GUARD].mod_revision if kvs else 0)
        request = pb.TxnRequest(compare=[guard], success=operations,
                                failure=[pb.RequestOp(request_range=pb.RangeRequest(key=GUARD))])

        def send(connection):
            response = connection.call(connection.kv.Txn, request)
            if not response.succeeded:
                self.already_applied("the guard key differs")
                if list(response.responses[0].response_range.kvs) != [self.last.kvs[GUARD]]:
                    raise Wrong(f"{connection.name}: the guard key is neither the old nor the new one")
            if response.header.revision != revision:
                raise Wrong(f"{connection.name}: a write got revision {response.header.revision}, not {revision}")

        self.issue_revision(send, events)

    def compact(self, revision):
        self.issue(self.once(lambda c: c.kv.Compact, pb.CompactionRequest(revision=revision, physical=True),
                             "has been compacted"), compacted=revision)

    def grant(self):
        lease = len(self.states)
        self.issue(self.once(lambda c: c.lease.LeaseGrant, pb.LeaseGrantRequest(ID=lease, TTL=LEASE_TTL),
                             "already exists", lease), leases=self.last.leases | {lease})

    def revoke(self, lease):
        send = self.once(lambda c: c.lease.LeaseRevoke, pb.LeaseRevokeRequest(ID=lease), "lease not found")
        events = [(key, None) for key, kv in sorted(self.last.kvs.items()) if kv.lease == lease]
        if events:
            self.issue_revision(send, events, leases=self.last.leases - {lease})
        else:
            self.issue(send, leases=self.last.leases - {lease})

    def add_role(self, name):
        self.issue(self.once(lambda c: c.auth.RoleAdd, pb.AuthRoleAddRequest(name=name), "already exists"),
                   roles=self.last.roles | {name})

    def v2_write(self, key, value):
        """None deletes the key."""
        v2, old = dict(self.last.v2), self.last.v2.get(key)
        path = f"/v2/keys{key}?" + (f"prevValue={old}" if old else "prevExist=false")
        if value:
            v2[key] = value
        else:
            del v2[key]

        def send(connection):
            if self.attempts > 1:
                self.duplicated.add(key)
            status, body = connection.http("PUT" if value else "DELETE", path, value and f"value={value}")
            if status in (404, 412) and b"errorCode" in body:
                self.already_applied(body)
            elif status not in (200, 201):
                raise Refused(f"v2 write: {status} {body}")

        self.issue(send, v2=v2)

    def issue_random(self, rng):
        state, dice = self.last, rng.random()
        leases = sorted(state.leases - self.duplicated)
        if dice < 0.04:
            self.grant()
        elif dice < 0.06 and len(leases) > 3:
            self.revoke(rng.choice(leases))
        elif dice < 0.08:
            self.add_role(f"role{len(self.states)}")
        elif dice < 0.16 or not state.v2:
            self.v2_write(f"/tree/k{len(self.states)}", rng.randbytes(24).hex())
        elif dice < 0.22:
            key = rng.choice(sorted(state.v2))
            keep = dice < 0.19 or key in self.duplicated or len(state.v2) == 1
            self.v2_write(key, rng.randbytes(24).hex() if keep else None)
        else:
            # The last keys are rarely written, so old tables keep live values.
            keys = sorted({KEYS[int(rng.random() ** 2 * len(KEYS))] for _ in range(rng.randint(1, 3))})
            deletions = [key for key in keys if key in state.kvs and rng.random() < 0.2]
            self.txn([(key, rng.randbytes(rng.choice((10, 100, 300, 1500))),
                       rng.choice(leases) if leases and rng.random() < 0.15 else 0)
                      for key in keys if key not in deletions], deletions)
