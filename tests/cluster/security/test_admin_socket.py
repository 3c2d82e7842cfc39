"""The admin socket: who is root there, on which members, and who is kept out."""

import json
import os
import subprocess

from tests.cluster.shared.admin_socket import admin, curl, enable_auth, give_socket
from tests.cluster.shared.backups import ctl, must
from tests.cluster.shared.membership import add_member, ids, make_spare, wait_spare, wait_voters
from tests.lib import expect, until
from tests.lib.certificates import Certs
from tests.lib.harness import Cluster

REFUSAL = "the admin socket serves only root"


def test_admin_socket_is_root(target):
    """With everything else closed: mutual TLS, both kinds of authentication, no JSON, no foreign host or origin."""
    closed = ["--bcrypt-cost=4", "--enable-grpc-gateway=false", "--host-whitelist=example.org", "--cors=http://example.org:80"]
    with Certs() as certs, Cluster(target, 1, certs.flags + closed, tls=certs) as cluster:
        m = give_socket(cluster.members[0])
        cluster.start()
        expect("the mode", os.stat(m.socket).st_mode & 0o777, 0o600)
        enable_auth(admin(m))
        must(0, "OK", *admin(m), "put", "k", "v")
        must(0, "", *admin(m), "user", "add", "guest:secret")
        must(1, "permission denied", *admin(m), "--user=guest:secret", "get", "k")
        expect("advertised", "admin.sock" in must(0, m.client_url, *admin(m), "member", "list"), False)
        status, body = curl(m, "/v3/auth/user/list", "-d{}", "-HOrigin: http://elsewhere")
        expect("JSON", (status, json.loads(body)["users"]), (200, ["guest", "root"]))
        for path in ("/health", "/metrics", "/version", "/v2/members"):
            expect(path, curl(m, path)[0], 200)
        expect("the v2 role", curl(m, "/v2/auth/roles/guest", "-XPUT", '-d{"role":"guest"}')[0], 201)
        expect("the v2 user", curl(m, "/v2/auth/users/root", "-XPUT", '-d{"user":"root","password":"two"}')[0], 201)
        expect("v2 auth", curl(m, "/v2/auth/enable", "-XPUT")[0], 200)
        expect("a v2 write", curl(m, "/v2/keys/a", "-XPUT", "-dvalue=1")[0], 201)
        expect("a wrong v2 password", curl(m, "/v2/keys/a", "-uroot:wrong")[0], 401)
        must(0, "", *admin(m), "auth", "disable")
        must(0, "", *admin(m), "snapshot", "save", os.path.join(m.dir, "under-v2-auth.db"))
        m.kill_and_recover("supervisor")
        must(0, "v", *admin(m), "get", "k")
        cluster.stop()
        expect("the socket after a stop", os.path.exists(m.socket), False)
    return "gRPC, JSON, v2 and the status routes"


def test_admin_socket_refuses(target):
    with Cluster(target, 1, ["--bcrypt-cost=4"]) as cluster, Cluster(target, 1) as proxies:
        m, proxy = give_socket(cluster.members[0]), give_socket(proxies.members[0])
        must(1, "No such file or directory (--admin-socket)", *m.args(), "--admin-socket", m.dir + "/missing/a")
        cluster.start()
        proxy.own_way = ["--proxy", "on", *cluster.way()]
        proxies.start()
        expect("a proxy's socket", os.path.exists(proxy.socket), False)
        enable_auth(admin(m))
        must(1, "user name is empty", *ctl(proxy), "get", "k")
        for field in ("x-conclave-proxy: 1", "x-forwarded-for: 127.0.0.1"):
            status, body = curl(m, "/v3/auth/user/list", "-d{}", "-H" + field)
            expect(str(field), (status, REFUSAL in body), (403, True))
        if os.geteuid() == 0:
            nobody = ["setpriv", "--reuid=65534", "--regid=65534", "--clear-groups"]
            os.chmod(cluster.dir, 0o755)
            expect("another user", curl(m, "/version", wrapper=nobody)[0], 0)
            os.chmod(m.socket, 0o666)
            expect("another user after a chmod", curl(m, "/version", wrapper=nobody)[0], 403)
            expect("the same by gRPC",
                   REFUSAL in curl(m, "/etcdserverpb.KV/Range", "--http2-prior-knowledge", "-i", "-d", "", "-Hte: trailers",
                                   "-Hcontent-type: application/grpc", wrapper=nobody)[1], True)
        m.stop()
        cluster.flags.append("--admin-socket=none")
        m.launch()
        until("the member is back", lambda: subprocess.run([*ctl(m), "--user=root:secret", "get", "k"],
                                                           capture_output=True, check=False).returncode == 0)
        expect("the socket with admin-socket: none", os.path.exists(m.socket), False)
    return "other users and proxies"


def test_admin_socket_in_every_role(target):
    with Cluster(target, 1, ["--bcrypt-cost=4"]).start() as cluster:
        first = cluster.members[0]
        learner = give_socket(add_member(cluster, first, "n2", "--learner"))
        learner.launch()
        until("the learner has joined", lambda: "n2" in ids(first), pause_s=0.2)
        own_id = ids(first)["n2"]
        must(0, "n2", *admin(learner), "member", "list")
        enable_auth(admin(learner))
        must(0, "OK", *admin(learner), "put", "k", "by root")
        must(0, "by root", *ctl(first), "--user=root:secret", "get", "k")
        must(0, "", *admin(learner), "auth", "disable")
        must(0, "", *ctl(first), "member", "remove", own_id)
        learner.proc.wait(30)
        cluster.members.remove(learner)
    with Cluster(target, 1).start() as cluster:
        first, spare = cluster.members[0], give_socket(make_spare(cluster))
        spare.start()
        wait_spare(spare)
        expect("a standby's socket", os.path.exists(spare.socket), False)
        must(0, "", *ctl(first), "member", "add", "spare", "--learner", "--peer-urls", spare.peer_url)
        until("the standby has joined", lambda: "spare" in ids(first), pause_s=0.2)
        until("it is promoted", lambda: subprocess.run([*ctl(first), "member", "promote", ids(first)["spare"]],
                                                       capture_output=True, check=False).returncode == 0, pause_s=0.2)
        wait_voters([first, spare])
        must(0, "spare", *admin(spare), "member", "list")
        until("it is removed", lambda: "spare" not in ids(first) or subprocess.run(
            [*ctl(first), "member", "remove", ids(first)["spare"]], capture_output=True, check=False).returncode == 0, pause_s=0.2)
        wait_spare(spare)
        expect("the socket of a former member", os.path.exists(spare.socket), False)
    return "a learner, and a standby while it is a member"
