"""`conclave grpc-proxy start` beside etcd's: the same clients get the same answers behind both."""

import base64
import json
import re
import subprocess

import grpc

from tests.cluster.shared.auth import login
from tests.cluster.shared.bootstrap import name_server
from tests.cluster.shared.gateway import ETCD, agrees, outcome, proxy
from tests.cluster.shared.logins import enable_auth, must
from tests.cluster.shared.proxy import ask, left_open
from tests.cluster.shared.snapshots import ctl
from tests.lib import Failure, expect, options, until
from tests.lib.certificates import Certs
from tests.lib.harness import Client, Cluster, pb, stubs
from tests.lib.ports import free_port
from tests.lib.wire.calls import KV, LEASE, MAINT, RANGE, Caller, compare, op, rng, txn
from tests.lib.wire.protobuf import fields_of, msg


class Script:
    """Calls, and their answers as text without what differs between two clusters."""

    def __init__(self, member):
        self.answers = []
        with Client(member) as c:
            self.lease = stubs.LeaseStub(c.channel)
            self.run(c)

    def call(self, method, request):
        try:
            text = str(method(request, timeout=10))
        except grpc.RpcError as e:
            text = e.details()  # etcd's proxy makes UNKNOWN of some codes
        self.answers.append(f"{type(request).__name__}: " +
                            re.sub(r"(cluster_id|member_id|raft_term): \d+\s*", "", text))

    def run(self, c):
        kv = c.kv
        watches = iter(stubs.WatchStub(c.channel).Watch(left_open(pb.WatchRequest(
            create_request=pb.WatchCreateRequest(key=b"a", range_end=b"\0", prev_kv=True))), timeout=20))
        next(watches)
        self.call(self.lease.LeaseGrant, pb.LeaseGrantRequest(TTL=600, ID=77))
        for i, key in enumerate((b"a", b"b", b"b/1", b"b/2", b"\xff")):
            self.call(kv.Put, pb.PutRequest(key=key, value=b"%d" % i, lease=77 if i > 2 else 0))
        self.call(kv.Put, pb.PutRequest(key=b"a", value=b"new", prev_kv=True))
        self.call(kv.Put, pb.PutRequest(value=b"no key"))
        for key, end in ((b"a", b""), (b"b", b"c"), (b"b/", b"b0"), (b"b", b"\0"), (b"\0", b"\0"), (b"b", b"a"),
                         (b"", b""), (b"", b"\0"), (b"none", b"")):
            self.call(kv.Range, pb.RangeRequest(key=key, range_end=end))
        self.call(kv.Range, pb.RangeRequest(key=b"a", range_end=b"\0", limit=2, keys_only=True,
                                            sort_order="DESCEND", sort_target="KEY"))
        self.call(kv.Txn, pb.TxnRequest(
            compare=[pb.Compare(result="EQUAL", target="VERSION", key=b"a", version=2)],
            success=[pb.RequestOp(request_range=pb.RangeRequest(key=b"a")),
                     pb.RequestOp(request_put=pb.PutRequest(key=b"t", value=b"1", prev_kv=True)),
                     pb.RequestOp(request_delete_range=pb.DeleteRangeRequest(key=b"b", prev_kv=True))],
            failure=[pb.RequestOp(request_range=pb.RangeRequest(key=b"b"))]))
        self.call(kv.Txn, pb.TxnRequest(
            compare=[pb.Compare(result="EQUAL", target="CREATE", key=b"a", create_revision=0)],
            failure=[pb.RequestOp(request_range=pb.RangeRequest(key=b"a", range_end=b"\0"))]))
        self.call(self.lease.LeaseTimeToLive, pb.LeaseTimeToLiveRequest(ID=77, keys=True))
        self.call(kv.DeleteRange, pb.DeleteRangeRequest(key=b"b/", range_end=b"b0", prev_kv=True))
        self.call(self.lease.LeaseRevoke, pb.LeaseRevokeRequest(ID=77))
        events = []
        while len(events) < 11:
            events += next(watches).events
        self.answers += [f"event: {e}" for e in events]
        watches.cancel()


def must_be_alike(ours, theirs):
    for a, b in zip(ours, theirs):
        if a != b:
            raise Failure(f"{a}\netcd:\n{b}")
    if len(ours) != len(theirs):
        raise Failure(f"{len(ours)} answers, etcd: {len(theirs)}")


def keys_of(member):
    with Client(member) as c:
        return [kv.key for kv in c.kv.Range(pb.RangeRequest(key=b"\0", range_end=b"\0")).kvs]


@options(not_on_etcd="this compares with it")
def test_grpc_proxy_namespace(target):
    """The same script in a namespace of two new clusters, where others have keys on both sides of it."""
    answers = []
    others = [b"a", b"b", b"ns", b"ns/0", b"ns0", b"\xff"]  # the fourth is in it
    for program in (None, ETCD):
        with Cluster(target, 1).start() as cluster, \
                proxy(cluster, "--namespace", "ns/", program=program) as p:
            with Client(cluster.members[0]) as c:
                for key in others:
                    c.put(key, "of somebody else")
            answers.append(Script(p).answers + keys_of(cluster.members[0]))
            if program is None:
                if set(others) - set(answers[0]):
                    raise Failure(f"a key of others is gone: {answers[0]}")
                within(cluster.members[0], p)
    must_be_alike(*answers)
    return f"{len(answers[0])} answers"


@options(not_on_etcd="its proxy shows all leases")
def test_grpc_proxy_namespace_leases(target):
    """A lease belongs to a namespace by its keys, or because the proxy has granted it."""
    with Cluster(target, 1).start() as cluster, proxy(cluster, "--namespace", "ns/") as p, \
            Caller(p) as inside, Caller(cluster.members[0]) as outside:
        def listed(caller):
            return sorted(fields_of(s)[1][0] for s in fields_of(caller.must(LEASE + "LeaseLeases", b"")).get(2, []))

        def time_to_live(lease):
            found = fields_of(inside.must(LEASE + "LeaseTimeToLive", msg((1, lease), (2, 1))))
            return found.get(4), found.get(5)

        def revoke(lease):
            return inside.call(LEASE + "LeaseRevoke", msg((1, lease)))[0][0].name
        expect("no leases", listed(inside), [])
        new, foreign, foreign_new, mixed, own = 1, 2, 3, 4, list(range(5, 45))
        inside.must(LEASE + "LeaseGrant", msg((1, 600), (2, new)))
        for lease in (foreign, foreign_new, mixed, *own):
            outside.must(LEASE + "LeaseGrant", msg((1, 600), (2, lease)))
        for key, lease in (("ns", foreign), ("other", mixed), ("ns/m", mixed), *((f"ns/{i}", i) for i in own)):
            outside.must(KV + "Put", msg((1, key), (3, lease)))
        expect("the list", listed(inside), [new, mixed, *own])
        expect("the times to live", [time_to_live(lease) for lease in (new, foreign, mixed, 99)],
               [([600], None), (None, None), ([600], [b"m"]), (None, None)])
        expect("the revocations", [revoke(lease) for lease in (new, foreign, mixed, own[0], 99)],
               ["OK", "NOT_FOUND", "PERMISSION_DENIED", "OK", "NOT_FOUND"])
        expect("the leases that are left", listed(outside), [foreign, foreign_new, mixed, *own[1:]])
    return "5 kinds of leases"


@options(not_on_etcd="its proxy checks nothing")
def test_grpc_proxy_namespace_revocation_without_read_permission(target):
    """The proxy cannot see the keys, so the member's permission check decides alone."""
    with Cluster(target, 1, ["--bcrypt-cost=4"]).start() as cluster, proxy(cluster, "--namespace", "ns/") as p:
        member, root = cluster.members[0], "--user=root:pw"
        enable_auth(member)
        for command in ("role add ann", "role grant-permission ann write ns/ --prefix", "user grant-role ann ann"):
            must(member, root, *command.split())
        with Caller(p) as nobody, Caller(p, login(nobody, "ann", "a")) as ann:
            for lease in 1, 2:
                ann.must(LEASE + "LeaseGrant", msg((1, 600), (2, lease)))
                ann.must(KV + "Put", msg((1, str(lease)), (3, lease)))
            must(member, root, "put", "outside", "v", "--lease=2")
            expect("the revocations", [ann.call(LEASE + "LeaseRevoke", msg((1, lease)))[0][0].name for lease in (1, 2)],
                   ["OK", "PERMISSION_DENIED"])
        expect("the keys", must(member, root, "get", "", "--prefix", "--keys-only").split(), ["ns/2", "outside"])


def within(member, p):
    """What etcd's proxy lets out: locks, elections, a snapshot."""
    with Caller(p) as c, Caller(member) as outside:
        lease = fields_of(c.must(LEASE + "LeaseGrant", msg((1, 600))))[2][0]
        key = fields_of(c.must("/v3lockpb.Lock/Lock", msg((1, "lock"), (2, lease))))[2][0]
        leader = fields_of(c.must("/v3electionpb.Election/Campaign", msg((1, "vote"), (2, lease), (3, "me"))))[2][0]
        if not key.startswith(b"lock/") or fields_of(leader)[1] != [b"vote"]:
            raise Failure(f"{key} {leader}")
        c.must("/v3electionpb.Election/Proclaim", msg((1, leader), (2, "I")))
        path = "/v3electionpb.Election/"
        for found in (c.must(path + "Leader", msg((1, "vote"))), c.first_of_stream(path + "Observe", msg((1, "vote")))[1]):
            kv = fields_of(fields_of(found)[2][0])
            if kv[5] != [b"I"] or kv[1] != fields_of(leader)[2]:
                raise Failure(f"another leader: {kv}")
        found = sorted(fields_of(outside.must(LEASE + "LeaseTimeToLive", msg((1, lease), (2, 1))))[5])
        if found != [b"ns/" + key, b"ns/" + fields_of(leader)[2][0]]:
            raise Failure(f"the members have {found}")
        c.must(path + "Resign", msg((1, leader)))
        c.must("/v3lockpb.Lock/Unlock", msg((1, key)))
        if 5 in fields_of(outside.must(LEASE + "LeaseTimeToLive", msg((1, lease), (2, 1)))):
            raise Failure("unlocked and resigned, and yet there is a key")
        for path, request, code in ((MAINT + "Snapshot", b"", "UNIMPLEMENTED"), (KV + "Put", b"\x0a", "INTERNAL")):
            answer = c.first_of_stream(path, request)[0]
            if answer[0].name != code:
                raise Failure(f"{path}: {answer}")
        for request in (txn(success=[op(RANGE, rng("", "z"))]), txn([compare("", "z")])):
            answer = c.call(KV + "Txn", request)[0]
            if "key is not provided" not in answer[1]:  # in etcd's proxy that is everything up to there
                raise Failure(f"a transaction without a key: {answer}")
        if c.call(KV + "Range", rng("a" * 1000), compression=grpc.Compression.Gzip)[0][0].name != "OK":
            raise Failure("a compressed request")
        everything = c.must(KV + "Range", rng("\0", "\0"), compression=grpc.Compression.Gzip)
        if everything != c.must(KV + "Range", rng("\0", "\0")):
            raise Failure("a compressed range has other keys")
    keys = json.loads(ask(p, "/v3/kv/range", "POST", b'{"key":"AA==","range_end":"AA=="}')[1])["kvs"]
    if [base64.b64decode(kv["key"]) for kv in keys] != [fields_of(kv)[1][0] for kv in fields_of(everything)[2]]:
        raise Failure(f"JSON has other keys than gRPC: {keys}")
    if ask(p, "/etcdserverpb.KV/Range", "POST", b"")[0] != 505:
        raise Failure("gRPC over HTTP/1.1 is not refused")
    for path, method, body in (("/v2/keys/", "GET", None), ("/v3/maintenance/snapshot", "POST", b"{}")):
        status, text = ask(p, path, method, body)
        if status != 501 or "namespace" not in text:
            raise Failure(f"{path}: {status} {text}")


@options(not_on_etcd="this compares with it")
def test_grpc_proxy_beside_etcds(target):
    """The same script on two new clusters, one behind each program, and what its clients say of health."""
    answers = []
    for program in (None, ETCD):
        metrics = f"http://127.0.0.1:{free_port()}"
        with Cluster(target, 1).start() as cluster, \
                proxy(cluster, "--metrics-addr", metrics, program=program) as p:
            answers.append(Script(p).answers)
            for url in (p.client_url, metrics):
                p.client_url = url
                status, text = ask(p, "/health")
                if status != 200 or '"health":"true"' not in text or "etcd_server_has_leader 1" not in ask(p, "/metrics")[1]:
                    raise Failure(f"{url}: {status} {text}")
                if program is None:  # etcd has these two from 3.5 on
                    own = ask(p, "/proxy/metrics")[1]
                    if ask(p, "/proxy/health") != (status, text) or 'handled_total{code="200",method="GET"}' not in own:
                        raise Failure(f"{url}: {own}")
            if program is None and ctl(cluster.members[0], "get", "t") != "t\n1\n":
                raise Failure("the member has something else")
    must_be_alike(*answers)
    return f"{len(answers[0])} answers"


def members_of(p):
    """(name, client URLs) of each, as a client is told."""
    with Client(p) as c:
        return sorted((m.name, *m.clientURLs) for m in c.cluster.MemberList(pb.MemberListRequest(), timeout=10).members)


@options(not_on_etcd="this compares with it")
def test_grpc_proxy_registration(target):
    """It registers beside etcd's, in the same form, and again when its lease is gone; clients see all proxies."""
    flags = ["--resolver-prefix", "proxies", "--resolver-ttl", "60", "--namespace", "ns/", "--advertise-client-url"]
    with Cluster(target, 1).start() as cluster, proxy(cluster, *flags, "ours:1") as ours, \
            proxy(cluster, *flags, "theirs:1", program=ETCD) as theirs, Client(cluster.members[0]) as c:
        def registered():
            return c.kv.Range(pb.RangeRequest(key=b"ns/proxies/", range_end=b"ns/proxies0")).kvs

        until("both are registered", lambda: len(registered()) == 2)
        own, other = registered()
        if own.key != b"ns/proxies/ours:1" or other.value != own.value.replace(b"ours", b"theirs"):
            raise Failure(f"{own}\netcd: {other}")
        for p in (ours, theirs):
            until("both are told of", lambda p=p: [m[1] for m in members_of(p)] == ["ours:1", "theirs:1"])
        if members_of(ours) != members_of(theirs):
            raise Failure(f"{members_of(ours)}\netcd: {members_of(theirs)}")
        if stubs.LeaseStub(c.channel).LeaseTimeToLive(pb.LeaseTimeToLiveRequest(ID=own.lease)).grantedTTL != 60:
            raise Failure("another TTL")
    with Cluster(target, 1).start() as cluster, Client(cluster.members[0]) as c, \
            proxy(cluster, "--resolver-prefix", "p", "--resolver-ttl", "1", "--advertise-client-url", "x:1"):
        leases = []
        for _ in range(2):
            until("it is registered", lambda: c.get("p/x:1")[0])
            leases.append(c.get("p/x:1")[0].lease)
            stubs.LeaseStub(c.channel).LeaseRevoke(pb.LeaseRevokeRequest(ID=leases[-1]))
        if leases[0] == leases[1]:
            raise Failure("the old lease came back")
    with Cluster(target, 1).start() as cluster, proxy(cluster, "--advertise-client-url", "x:1") as ours, \
            proxy(cluster, "--advertise-client-url", "x:1", program=ETCD) as theirs, \
            proxy(cluster, "--advertise-client-url=") as open_one, proxy(cluster) as usual:
        if [m[1] for m in members_of(usual)] != [usual.address.replace("127.0.0.1", "localhost")]:
            raise Failure(f"by default: {members_of(usual)}")
        if members_of(ours) != members_of(theirs) or members_of(open_one) != members_of(cluster.members[0]):
            raise Failure(f"{members_of(ours)} {members_of(theirs)} {members_of(open_one)}")
    return "6 proxies, 3 leases"


@options(not_on_etcd="this is about Conclave's")
def test_grpc_proxy_registration_with_auth(target):
    with Cluster(target, 1, ["--bcrypt-cost=4"]).start() as cluster:
        enable_auth(cluster.members[0])
        with proxy(cluster, "--resolver-prefix", "p", "--resolver-ttl", "60") as p:
            until("the log names the remedy", lambda: "remove --resolver-prefix" in p.log())
    return "the log names the remedy"


@options(not_on_etcd="this is about Conclave's")
def test_grpc_proxy_tls(target):
    """Certificates towards clients and members are two things; one with a name is nobody's to lend."""
    with Certs() as certs:
        certs.sign("nameless", "ca", "")
        towards = ["--cacert", certs.path("ca.pem"), "--cert", certs.path("nameless.pem"),
                   "--key", certs.path("nameless.key")]
        serving = ["--cert-file", certs.path("server.pem"), "--key-file", certs.path("server.key")]
        with Cluster(target, 1, certs.flags, tls=certs).start() as cluster:
            with proxy(cluster, *towards, *serving) as p, Client(p) as c:
                c.put("a", "1")
                if c.get("a")[0].value != b"1":
                    raise Failure("something else came back")
            args = ["grpc-proxy", "start", "--endpoints", cluster.members[0].address, "--cacert", certs.path("ca.pem"),
                    "--cert", certs.path("client.pem"), "--key", certs.path("client.key"),
                    "--listen-addr", f"127.0.0.1:{free_port()}"]
            for program in (target.program, ETCD):
                end = subprocess.run([program, *args], stdin=subprocess.DEVNULL, capture_output=True, text=True,
                                     timeout=30, check=False, cwd=cluster.dir)
                said = end.stderr.replace(f": {certs.path('client.pem')}", "") if program == ETCD else end.stderr  # 3.5
                if end.returncode != 1 or "cert has non empty Common Name (somebody)\n" not in said:
                    raise Failure(f"{program}: {end}")
    return "1 certificate served, 1 refused"


@options(namespaces=True, not_on_etcd="this is about Conclave's")
def test_grpc_proxy_by_dns(target):
    """Members of SRV records, over TLS where the record says so; and a start where nothing can be written."""
    with name_server() as tell, Certs() as certs:
        certs.sign("server", "ca", "member", "subjectAltName=IP:127.0.0.1,DNS:localhost,DNS:n1.example.org,DNS:example.org")
        certs.sign("nameless", "ca", "")
        secure = ["--cacert", certs.path("ca.pem"), "--cert", certs.path("nameless.pem"),
                  "--key", certs.path("nameless.key")]
        for kind, flags, cluster_flags in (("etcd-client", ["--insecure-discovery"], {}),
                                           ("etcd-client-ssl", secure, {"flags": certs.flags, "tls": certs})):
            with Cluster(target, 1, **cluster_flags).start() as cluster:
                port = cluster.members[0].address.split(":")[1]
                tell("127.0.0.1", f"--srv-host=_{kind}._tcp.example.org,n1.example.org,{port}")
                cluster.tls = None  # the proxy's clients have none
                with proxy(cluster, "--discovery-srv", "example.org", *flags, cwd="/proc") as p, Client(p) as c:
                    c.put("a", "1")
                    p.wait_log(f"//n1.example.org:{port}")
    return "2 kinds of records"


REFUSALS = """start --resolver-prefix x
start --resolver-ttl 5
start --resolver-prefix x --resolver-ttl 5 --advertise-client-url=
start --resolver-ttl x
start --max-recv-bytes
start --bogus
start --help
-x
help
--help"""


@options(not_on_etcd="this compares with it")
def test_grpc_proxy_refusals(target):
    """What is wrong with the flags is told in etcd's words, where it tells them, and with its status."""
    for line in REFUSALS.splitlines():
        ours, theirs = (outcome(program, line.split(), "grpc-proxy") for program in (target.program, ETCD))
        if not agrees(ours, theirs):
            raise Failure(f"grpc-proxy {line}:\n{ours}\netcd:\n{theirs}")
    for line, text in (("start --endpoints foo", 'error parsing endpoint "foo"'),  # etcd would try for ever
                       ("start --endpoints unix:///a", 'error parsing endpoint "unix:///a"'),
                       ("start --listen-addr foo", "--listen-addr foo: an address is host:port"),
                       ("start --metrics-addr 127.0.0.1:1", "begins with http:// or https://"),
                       ("start --cert x", "KeyFile and CertFile must both be present[key: , cert: x]"),
                       ("start --cacert /nonexistent", "open /nonexistent: no such file or directory"),
                       ("start --experimental-leasing-prefix x", "is not available")):
        status, _, error = outcome(target.program, line.split(), "grpc-proxy")
        if status != 1 or text not in error:
            raise Failure(f"grpc-proxy {line}: {status} {error}")
    return f"{len(REFUSALS.splitlines()) + 7} command lines"
