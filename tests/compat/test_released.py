"""This build opens the data directories of released builds, and serves in one cluster with the last release during an upgrade.

released/VERSION.tar.xz has two directories of one member, `killed` (SIGKILL) and `clean` (stopped),
and in killed.json and killed.lease what both hold: 303 keys with histories, one compaction, a lease
with a key, users and roles with auth enabled. Releases with the v2 API add its tree, in killed.v2.

Only the mixed clusters need released programs, which build_earlier.sh makes.
"""

import base64
import json
import os
import tarfile
import threading
import urllib.error
import urllib.request

import grpc
from etcd3.etcdrpc import rpc_pb2 as pb
from etcd3.etcdrpc import rpc_pb2_grpc as stubs

from tests.lib import Failure, expect, harness, options, released_build, until
from tests.lib.harness import WITHOUT_RETRIES
from tests.lib.wire.protobuf import fields_of, msg

HERE = os.path.dirname(os.path.abspath(__file__))

COMPACTED, REVISION = 150, 308
# HashKV as etcd computes it, of revision 308. The lease's ID differs between the archives.
HASHES = {"0.1.0-early": 1440614467, "0.1.0": 2633389416, "0.2.0": 3704086295, "0.3.0": 3667911945, "0.4.0": 3850908573}
WITHOUT_V2 = {"0.1.0-early"}
MIXED = {"cases": ["0.4.0"], "needs": lambda release: ["install", f"released:{release}"],
         "not_on_etcd": "it is about releases of Conclave"}


class User:
    """Calls to one member with a token."""

    def __init__(self, member, name, password):
        self.client = member.client()
        self.auth = stubs.AuthStub(self.client.channel)
        self.lease = stubs.LeaseStub(self.client.channel)
        token = self.auth.Authenticate(pb.AuthenticateRequest(name=name, password=password),
                                       timeout=30).token
        self.token = (("token", token),)

    def __enter__(self):
        return self

    def __exit__(self, *_):
        self.client.close()

    def call(self, method, request):
        return method(request, metadata=self.token, timeout=10)

    def refused(self, method, request):
        """The text of the error that it has to earn."""
        try:
            self.call(method, request)
        except grpc.RpcError as e:
            return e.details()
        raise Failure(f"{type(request).__name__} was not refused")


def serves(member):
    if member.proc.poll() is not None:
        raise Failure(f"it ended with {member.proc.returncode}: {member.log_tail()}")
    try:
        with User(member, "root", "rootpw"):
            return True
    except grpc.RpcError:
        return False


def number(b64):
    return base64.b64decode(b64 or "")


def check_contents(member, release, wanted, lease):
    everything = pb.RangeRequest(key=b"\0", range_end=b"\0")
    with User(member, "root", "rootpw") as root:
        kv = root.client.kv
        r = root.call(kv.Range, everything)
        expect("revision", r.header.revision, REVISION)
        expect("keys", [(k.key, k.value, k.create_revision, k.mod_revision, k.version, k.lease)
                        for k in r.kvs],
               [(number(k["key"]), number(k.get("value")), k["create_revision"],
                 k["mod_revision"], k["version"], k.get("lease", 0)) for k in wanted["kvs"]])
        r = root.call(root.client.maintenance.HashKV, pb.HashKVRequest(revision=REVISION))
        expect("HashKV", (r.hash, r.compact_revision), (HASHES[release], COMPACTED))

        # history: dir/kN was put as revision N + 1, then k1 twice, and k2 deleted
        for revision in range(COMPACTED, 302, 25):
            r = root.call(kv.Range, pb.RangeRequest(key=b"dir/", range_end=b"dir0",
                                                    revision=revision))
            expect(f"dir/ at {revision}", sorted((k.key, k.value) for k in r.kvs),
                   sorted((b"dir/k%d" % i, b"value-%d" % i) for i in range(1, revision)))
        r = root.call(kv.Range, pb.RangeRequest(key=b"dir/k1", revision=302))
        expect("its second value", r.kvs[0].value, b"second")
        expect("compacted history", root.refused(
            kv.Range, pb.RangeRequest(key=b"dir/k1", revision=COMPACTED - 1)),
            "etcdserver: mvcc: required revision has been compacted")

        r = root.call(root.lease.LeaseTimeToLive, pb.LeaseTimeToLiveRequest(ID=lease, keys=True))
        expect("lease", (r.grantedTTL, list(r.keys)), (900000000, [b"leased"]))
        expect("users", sorted(root.call(root.auth.UserList, pb.AuthUserListRequest()).users),
               ["joe", "root"])
        r = root.call(root.auth.RoleGet, pb.AuthRoleGetRequest(role="r"))
        expect("role", [(p.permType, p.key, p.range_end) for p in r.perm], [(2, b"dir/", b"dir0")])
    with User(member, "joe", "joepw") as joe:
        expect("joe's read", joe.call(joe.client.kv.Range, pb.RangeRequest(key=b"dir/k1"))
               .kvs[0].value, b"third")
        expect("what joe may not", joe.refused(joe.client.kv.Put, pb.PutRequest(key=b"nope")),
               "etcdserver: permission denied")
    if release not in WITHOUT_V2:
        with open(os.path.join(member.dir, "killed.v2"), "rb") as f:
            expect("v2 tree", v2_tree(member), f.read())


def v2_tree(member):
    with urllib.request.urlopen(f"http://{member.address}/v2/keys/?recursive=true&sorted=true",
                                timeout=10) as response:
        return response.read()


def v2_expiration(member, key):
    with urllib.request.urlopen(f"http://{member.address}/v2/keys/{key}", timeout=10) as response:
        return json.load(response)["node"]["expiration"]


@options(cases={f"{release}-{name}": (release, name) for release in HASHES for name in ("killed", "clean")},
         not_on_etcd=MIXED["not_on_etcd"])
def test_opens_directory(case, target):
    """With everything, twice: what the new build makes of it has to open too; then it is written to."""
    release, name = case
    with harness.Cluster(target, 1) as cluster:
        member = cluster.members[0]
        with tarfile.open(os.path.join(HERE, f"released/{release}.tar.xz")) as tar:
            tar.extractall(member.dir)
        with open(os.path.join(member.dir, "killed.json"), encoding="utf-8") as f:
            wanted = json.load(f)
        with open(os.path.join(member.dir, "killed.lease"), encoding="utf-8") as f:
            lease = int(f.read(), 16)
        member.data_dir = os.path.join(member.dir, name)
        for _ in range(2):
            member.launch()
            until("it serves", lambda: serves(member), harness.START_S)
            check_contents(member, release, wanted, lease)
            member.stop()
        member.launch()
        until("it serves", lambda: serves(member), harness.START_S)
        with User(member, "root", "rootpw") as root:
            r = root.call(root.client.kv.Put, pb.PutRequest(key=b"new", value=b"write"))
            expect("revision of a new write", r.header.revision, REVISION + 1)
            root.call(root.client.kv.Compact, pb.CompactionRequest(revision=REVISION,
                                                                   physical=True))
        member.stop()


class Mixed:
    """A cluster of three whose members run an earlier build, each until it is upgraded."""

    def __init__(self, cluster, released):
        self.cluster = cluster
        self.released = released
        self.count = 0
        self.compacted = 0
        for m in cluster.members:
            self.downgrade(m)

    def downgrade(self, member):
        program = os.path.join(self.released, "bin/conclave")
        member.args = lambda new=member.args: [program] + new()[1:]

    def lead(self, member):
        """Makes a member the leader."""
        wanted = member.status().header.member_id

        def try_once():
            status = member.status()
            leaders = [m for m in self.cluster.members
                       if m.status() and m.status().header.member_id == status.leader]
            if status.leader == wanted or not leaders:
                return status.leader == wanted
            try:
                with leaders[0].client() as c:
                    c.maintenance.MoveLeader(pb.MoveLeaderRequest(targetID=wanted), timeout=10)
            except grpc.RpcError:
                pass
            return False

        until(f"{member.name} leads", try_once)

    def use(self, member):
        """Entries of several kinds."""
        with member.client() as c:
            lease = stubs.LeaseStub(c.channel).LeaseGrant(pb.LeaseGrantRequest(TTL=600),
                                                          timeout=10).ID
            key = b"k%d" % self.count
            c.kv.Put(pb.PutRequest(key=key, value=b"x" * self.count, lease=lease), timeout=10)
            c.kv.Txn(pb.TxnRequest(success=[
                pb.RequestOp(request_put=pb.PutRequest(key=b"t", value=key)),
                pb.RequestOp(request_delete_range=pb.DeleteRangeRequest(
                    key=b"k%d" % (self.count // 2)))]), timeout=10)
            self.count += 1
        expect("a v2 write", v2_put(member, f"n{self.count}"), 201)
        # The tree does not list it, since the members count its TTL down.
        expect("a v2 write with a TTL", v2_put(member, f"_timed{self.count}?ttl=3600"), 201)

    def view(self, member):
        """The keys now and at the compact revision, the hash of the history, and the v2 tree."""
        try:
            now = member.contents()
            with member.client() as c:
                r = c.maintenance.HashKV(pb.HashKVRequest(revision=now[1]), timeout=10)
            return (now, member.contents(self.compacted), r.hash, r.compact_revision,
                    v2_tree(member), v2_expiration(member, f"_timed{self.count}"))
        except grpc.RpcError as e:
            return member.name, e.details()
        except urllib.error.HTTPError as e:
            return member.name, e.code

    def wait_equal(self):
        until("all have the same", lambda: len({self.view(m) for m in self.cluster.members}) == 1)

    def churn(self, member):
        """Leaves deletions on both sides of a compaction, some of keys that every member has."""
        with member.client() as c:
            for step in range(2):
                for i in range(20):
                    c.put(f"churn/{self.count}/{i}", f"{step}" * 1000)
                for key in (b"churn/%d/1" % self.count, b"k%d" % (self.count - 1 - step)):
                    r = c.kv.DeleteRange(pb.DeleteRangeRequest(key=key, range_end=key + b"~"), timeout=10)
                if step == 0:
                    self.compacted = r.header.revision - 1
                    c.kv.Compact(pb.CompactionRequest(revision=self.compacted, physical=True), timeout=30)

    def check(self):
        """Every member leads and is used; all have the same, and none accuses another."""
        for m in self.cluster.members:
            self.lead(m)
            for n in self.cluster.members:
                self.use(n)
        self.wait_equal()
        with m.client() as c:
            expect("alarms", list(c.maintenance.Alarm(pb.AlarmRequest(), timeout=10).alarms), [])

    def send_state(self, leader, member, change=lambda: None):
        """The member misses so much that the leader has to send all of its state."""
        self.lead(leader)
        self.churn(leader)
        member.stop()
        mark = leader.log_mark()
        with leader.client() as c:
            for i in range(100):
                c.put(f"large{i % 3}", "v" * 1000000)
        self.use(leader)
        self.churn(leader)
        leader.wait_log("the log begins at", mark)
        self.lead(leader)  # It gives up the leadership if those writes stall its disk.
        change()
        member.start()
        self.cluster.wait_healthy()
        self.wait_equal()
        leader.wait_log("sending the state at index", mark)
        member.stop()  # What it received has to open again.
        member.start()
        self.cluster.wait_healthy()
        self.wait_equal()


def v2_put(member, key):
    """Returns the status."""
    request = urllib.request.Request(f"http://{member.address}/v2/keys/{key}", b"value=v",
                                     {"Content-Type": "application/x-www-form-urlencoded"}, method="PUT")
    with urllib.request.urlopen(request, timeout=10) as answer:
        return answer.status


@options(timeout_s=600, **MIXED)
def test_upgrade_from(release, target):
    """Old and new members serve one cluster, whoever leads, and agree about all of it."""
    flags = ["--experimental-corrupt-check-time", "1s", "--snapshot-count", "50",
             "--experimental-snapshot-catchup-entries", "10"]
    with harness.Cluster(target, 3, flags) as cluster:
        mixed = Mixed(cluster, released_build(release))
        cluster.start()
        one, two, three = cluster.members
        mixed.check()
        mixed.send_state(two, one, lambda: delattr(one, "args"))  # from old to new
        mixed.check()
        mixed.send_state(one, two)  # from new to old
        mixed.check()
        mixed.send_state(two, one)  # the same state back, to a member that is already new
        kept = [name for name in os.listdir(f"{one.data_dir}/member") if name.startswith("db.kept-")]
        expect("kept keyspaces", kept, [])
        mixed.check()
        one.stop()
        mixed.downgrade(one)  # This is possible only while a member still runs the earlier release.
        one.start()
        cluster.wait_healthy()
        mixed.check()
        for m in cluster.members:
            m.stop()
            del m.args
            m.start()
            cluster.wait_healthy()
            mixed.check()
        for m in cluster.members:
            m.stop()


class Session(threading.Thread):
    """Renews a lease at whichever member responds, and queues for a lock with it."""
    TTL_S = 10

    def __init__(self, members):
        super().__init__(daemon=True)
        self.members, self.renewals, self.stopping = members, 0, threading.Event()
        with members[0].client() as c:
            self.lease = stubs.LeaseStub(c.channel).LeaseGrant(pb.LeaseGrantRequest(TTL=self.TTL_S), timeout=10).ID
        self.start()

    def run(self):
        while not self.stopping.wait(0.3):
            for member in self.members:
                try:
                    with member.client(WITHOUT_RETRIES) as c:
                        requests = iter([pb.LeaseKeepAliveRequest(ID=self.lease)])
                        self.renewals += next(stubs.LeaseStub(c.channel).LeaseKeepAlive(requests, timeout=2)).TTL > 0
                except grpc.RpcError:
                    pass

    def lock(self, member, timeout):
        """The lock's key, or None if another session still holds it."""
        with member.client() as c:
            try:
                call = c.channel.unary_unary("/v3lockpb.Lock/Lock")
                return fields_of(call(msg((1, b"mutex"), (2, self.lease)), timeout=timeout))[2][0]
            except grpc.RpcError as e:
                if e.code() != grpc.StatusCode.DEADLINE_EXCEEDED:
                    raise
                return None


@options(**MIXED)
def test_leases_survive_upgrade_from(release, target):
    """One client holds a lock and another wants it, while each mix of releases is led by each member."""
    with harness.Cluster(target, 3) as cluster:
        mixed = Mixed(cluster, released_build(release))
        cluster.start()
        first = cluster.members[0]
        holder, rival = Session(cluster.members), Session(cluster.members)
        key = holder.lock(first, 30)
        with first.client() as c:
            record = c.get(key)[0]
            idle = stubs.LeaseStub(c.channel).LeaseGrant(pb.LeaseGrantRequest(TTL=3600), timeout=10).ID
        left = 3600
        for upgraded in cluster.members:
            upgraded.stop()
            del upgraded.args
            upgraded.start()
            cluster.wait_healthy()
            for leader in cluster.members:
                mixed.lead(leader)
                wanted = holder.renewals + 3
                until("the holder renews its lease", lambda n=wanted: holder.renewals >= n)
                expect("the rival's lock", rival.lock(leader, 0.5), None)
                with leader.client() as c:
                    expect("the holder's key", c.get(key)[0], record)
                    before, left = left, stubs.LeaseStub(c.channel).LeaseTimeToLive(
                        pb.LeaseTimeToLiveRequest(ID=idle), timeout=10).TTL
                # A leader change may drop the last second.
                expect(f"an idle lease runs down from {before} s to {left} s", 0 < left <= before + 2, True)
        expect("the idle lease has not started again", left < 3598, True)
        holder.stopping.set()
        expect("the rival gets the lock once its holder is gone", rival.lock(first, 60) is not None, True)
        rival.stopping.set()
        cluster.check_equal()
        cluster.stop()
