"""Which member a proxy chooses for a request, and which requests it sends a second time."""

import json
from concurrent.futures import ThreadPoolExecutor

import grpc

from tests.cluster.shared.gateway import Gateway
from tests.cluster.shared.membership import add_member
from tests.cluster.shared.proxy import ask, before, endpoints
from tests.lib import expect, until
from tests.lib.harness import Cluster
from tests.lib.ports import free_port
from tests.lib.wire.calls import KV, OK, PUT, RANGE, Caller, op, rng, txn
from tests.lib.wire.protobuf import fields_of, msg


class Scripted(grpc.GenericRpcHandler):
    """A member at a fixed revision. It refuses KV requests with the texts in `refusals` until none is left."""

    def __init__(self, revision, refusals):
        self.revision, self.refusals, self.metadata = revision, refusals, {}
        self.server = grpc.server(ThreadPoolExecutor(2), [self])
        self.address = f"127.0.0.1:{free_port()}"
        self.server.add_insecure_port(self.address)
        self.server.start()

    def service(self, details):
        return grpc.unary_unary_rpc_method_handler(self.answer) if details.method.startswith(KV) else None

    def answer(self, _request, context):
        self.metadata = dict(context.invocation_metadata())
        if self.refusals:
            context.abort(grpc.StatusCode.UNAVAILABLE, "etcdserver: " + self.refusals.pop())
        return msg((1, msg((3, self.revision))))


def revision_read(caller):
    return fields_of(fields_of(caller.must(KV + "Range", msg((1, "a"), (7, 1))))[1][0])[3][0]


def test_proxy_repeats_and_order(target):
    refusals = []
    members = [Scripted(5, refusals), Scripted(9, refusals)]
    addresses, put = [m.address for m in members], msg((1, "a"))
    with Cluster(target, 0) as place:
        with Gateway(place, addresses, command="grpc-proxy") as p, Caller(p) as c:
            for revision in (9, 5):
                until(f"a read at revision {revision}", lambda r=revision: revision_read(c) == r)
            expect("X-Forwarded-For", members[0].metadata["x-forwarded-for"], "127.0.0.1")
            for method, request, refusal, is_repeated in (
                    ("Put", put, "leader changed", True), ("Put", put, "no leader", True),
                    ("Put", put, "rpc not supported for learner", True),
                    ("Put", put, "request timed out", False), ("Put", put, "server stopped", False),
                    ("Range", rng("a"), "request timed out", True),
                    ("Txn", txn(success=[op(RANGE, rng("a"))]), "request timed out", True),
                    ("Txn", txn(failure=[op(PUT, put)]), "request timed out", False)):
                refusals.append(refusal)
                expect(f"{method} is repeated after '{refusal}'", c.call(KV + method, request)[0] == OK, is_repeated)
        with Gateway(place, addresses, "--experimental-serializable-ordering", command="grpc-proxy") as p, \
                Caller(p) as c:
            until("a read at revision 9", lambda: revision_read(c) == 9)
            expect("later reads", {revision_read(c) for _ in range(20)}, {9})
    return "8 refusals, 20 reads in order"


def test_proxy_spares_learners(target):
    with Cluster(target, 1).start() as cluster, Cluster(target, 1) as proxies:
        voter = cluster.members[0]
        learner = add_member(cluster, voter, "learner", "--learner")
        learner.launch()
        proxy = before(cluster, proxies).start().members[0]
        until("the proxy knows the learner", lambda: f"{learner.client_url} is a learner" in proxy.log())
        expect("the members in use", endpoints(proxy), [voter.client_url])
        for _ in range(4):
            expect("a put", ask(proxy, "/v3/kv/put", "POST", b'{"key":"YQ=="}')[0], 200)
        promotion = msg((1, until("the learner's status", learner.status).header.member_id))
        with Caller(proxy) as c:
            until("it is promoted", lambda: c.call("/etcdserverpb.Cluster/MemberPromote", promotion)[0] == OK)
        until("the proxy uses both", lambda: len(endpoints(proxy)) == 2)
        until("requests of API 2 stay with one member",
              lambda: len({json.loads(ask(proxy, "/v2/stats/self")[1])["name"] for _ in range(4)}) == 1)
    return "used after its promotion"
