"""The completion hook names the verified user of each request, on a member and on a proxy."""

import json
import re
import ssl
import urllib.request

from tests.cluster.shared.auth import login
from tests.cluster.shared.logins import enable_auth, proxy_of
from tests.cluster.shared.v2 import NOBODY, User
from tests.lib import Failure, options
from tests.lib.certificates import Certs
from tests.lib.harness import Cluster
from tests.lib.wire.calls import KV, LEASE, Caller, auth, rng
from tests.lib.wire.protobuf import fields_of, msg

WAIT_S = 30
DEBUG = ["--log-level=debug", "--bcrypt-cost=4"]


def expect_user(nodes, user, method, action):
    """Runs the action; on each node, the next finished request of that method must be this user's."""
    offsets = [node.log_mark() for node in nodes]
    action()
    pattern = re.compile(rf"request finished: client=\S+ user=(\S+) protocol=\S+ method=\S*{method} ")
    for node, offset in zip(nodes, offsets, strict=True):
        found = pattern.search(node.wait_log(pattern, offset))
        if found[1] != user:
            raise Failure(f"at {node.client_url}, expected the user {user}: {found[0]}")


def check_tokens(nodes):
    node = nodes[0]
    tokens = []
    with Caller(node) as nobody:
        expect_user(nodes, "ann", "Authenticate", lambda: tokens.append(login(nobody, "ann", "a")))
        expect_user(nodes, "-", "Authenticate", lambda: nobody.call(auth("Authenticate"), msg((1, "ann"), (2, "x"))))
        expect_user(nodes, "-", "Put", lambda: nobody.call(KV + "Put", msg((1, "k"))))
        root_token = login(nobody, "root", "pw")
    with Caller(node, tokens[0]) as ann, Caller(node, "invalid.1") as stranger, Caller(node, root_token) as root:
        expect_user(nodes, "ann", "Txn", lambda: ann.call(KV + "Txn", b""))
        expect_user(nodes, "ann", "DeleteRange", lambda: ann.call(KV + "DeleteRange", rng("denied")))
        expect_user(nodes, "-", "Compact", lambda: stranger.call(KV + "Compact", b""))
        # A proxy has watches of its own at the member.
        expect_user(nodes[:1], "root", "Watch",
                    lambda: root.first_of_stream("/etcdserverpb.Watch/Watch", msg((1, msg((1, "k"))))))
        lease = fields_of(root.must(LEASE + "LeaseGrant", msg((1, 60))))[2][0]
        expect_user(nodes, "root", "LeaseKeepAlive",
                    lambda: root.first_of_stream(LEASE + "LeaseKeepAlive", msg((1, lease))))
        expect_user(nodes[:1], "root", "Lock",
                    lambda: root.must("/v3lockpb.Lock/Lock", msg((1, node.address), (2, lease))))
    request = urllib.request.Request(f"{node.client_url}/v3/auth/role/list", b"{}", {"Authorization": root_token})
    expect_user(nodes, "root", "RoleList", lambda: json.load(urllib.request.urlopen(request, timeout=WAIT_S)))


@options(not_on_etcd="etcd has no such log")
def test_request_users(target):
    with Cluster(target, 1, DEBUG).start() as cluster, proxy_of(cluster, DEBUG) as proxies:
        m, proxy = cluster.members[0], proxies.members[0]
        NOBODY.must(m, "PUT", "auth/users/root", {"user": "root", "password": "v2"})
        NOBODY.must(m, "PUT", "auth/roles/guest", {"role": "guest"})
        NOBODY.must(m, "PUT", "auth/enable")
        enable_auth(m, "--user=root:v2")
        for nodes in [m], [proxy, m]:
            check_tokens(nodes)
            for user, name, verb in ((User("root", "v2"), "root", "PUT"), (User("root", "x"), "-", "POST"),
                                     (NOBODY, "-", "DELETE")):
                expect_user(nodes, name, f"{verb}:/v2/keys",
                            lambda u=user, n=nodes[0], v=verb: u.ask(n, v, "keys/k", "1"))
        proxies.stop()
        cluster.stop()
    return "logins, tokens and v2 passwords"


@options(not_on_etcd="etcd has no such log")
def test_request_users_by_certificate(target):
    with Certs() as certs, Cluster(target, 1, certs.flags + DEBUG, tls=certs).start() as cluster:
        m = cluster.members[0]
        certs.sign("client", "ca", "ann")
        enable_auth(m, f"--cacert={certs.path('bundle.pem')}", f"--cert={certs.path('client.pem')}",
                    f"--key={certs.path('client.key')}")
        with Caller(m, credentials=certs.credentials()) as ann:
            expect_user([m], "ann", "Txn", lambda: ann.call(KV + "Txn", b""))
            with Caller(m, login(ann, "root", "pw"), certs.credentials()) as root:
                expect_user([m], "root", "Put", lambda: root.must(KV + "Put", msg((1, "k"))))
        context = ssl.create_default_context(cafile=certs.path("bundle.pem"))
        context.load_cert_chain(certs.path("client.pem"), certs.path("client.key"))
        expect_user([m], "ann", "GET:/v2/members", lambda: User(None, context=context).must(m, "GET", "members"))
        cluster.stop()
    return "a token goes before a certificate"
