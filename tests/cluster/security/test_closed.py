"""What `auth enable` closes: the v2 API, snapshots of protected v2 keys, and the Raft log."""

import base64
import contextlib
import glob
import http.client
import json
import os
import pathlib
import re
import shlex
import shutil
import signal
import socket
import ssl
import tempfile
import urllib.error
import urllib.request

from tests.cluster.shared import auth
from tests.cluster.shared.logins import WAIT_S, ctl, enable_auth, must, proxy_of, wait_serving
from tests.cluster.shared.v2 import NOBODY, ROOT, User
from tests.lib import Failure, expect, options, until
from tests.lib.certificates import Certs
from tests.lib.harness import Cluster, Target
from tests.lib.wire.calls import CLUSTER, MAINT, Caller
from tests.lib.wire.protobuf import fields_of

READS = ["keys/", "keys/a?wait=true&waitIndex=1&quorum=true", "members", "members/leader", "machines", "stats/self",
         "stats/leader", "stats/store", "auth/enable", "auth/users", "auth/roles"]
KEY_WRITES = [("PUT", "keys/a", "1"), ("POST", "keys/queue", "1"), ("DELETE", "keys/a", None)]
OTHER_WRITES = [("PUT", "auth/users/root", {"user": "root", "password": "mine"}), ("PUT", "auth/enable", None),
                ("PUT", "auth/roles/r", {"role": "r"}), ("POST", "members", {"peerURLs": ["http://127.0.0.1:1"]})]
# A running gatewayd would declare the member failed after a few seconds, and the supervisor would replace a paused one.
RAFTD_AND_MONITORS = ["supervisor", "gatewayd", "raftd"]
CHEAP_HASHES = "--bcrypt-cost=4"
WARNING = "anonymous clients can use v2 keys"


def response(user, member, method, path, body=None):
    with user.open(member, method, path, body) as r:
        return r.status, r.read().decode()


def expect_closed(user, member, requests):
    for method, path, body in requests:
        status, text = response(user, member, method, path, body)
        if status != 401 or "v3 authentication is enabled" not in text:
            raise Failure(f"{method} {path} at {member.name}: {status} {text}")


def check_closed(member):
    until(f"{member.name} has applied auth enable", lambda: response(NOBODY, member, "GET", "members")[0] == 401)
    expect_closed(NOBODY, member, [("GET", path, None) for path in READS] + KEY_WRITES + OTHER_WRITES)


def doctor_says(member):
    checks = json.loads(ctl(member, "--user=root:pw", "doctor", "--sample=0", "-w", "json")[1])["checks"]
    return checks["v2-access"]["status"]


@options(not_on_etcd="etcd has no such rule")
def test_closed_v2_api(target):
    """Closed at members and proxies, also after restarts; root opens it without ever admitting a stranger."""
    with Cluster(target, 1, [CHEAP_HASHES]).start() as cluster, proxy_of(cluster) as proxies:
        m, proxy = cluster.members[0], proxies.members[0]
        expect("a failed write", NOBODY.ask(m, "DELETE", "keys/absent"), (404, 100))
        enable_auth(m)
        for node in m, proxy:
            check_closed(node)
            for stranger in User("root", "wrong"), User("nobody", "pw"):
                expect_closed(stranger, node, [("GET", "members", None), *OTHER_WRITES[:1]])
            expect("a v3 user reads", response(User("ann", "a"), node, "GET", "members")[0], 200)
            expect_closed(User("ann", "a"), node, OTHER_WRITES)
            expect_closed(ROOT, node, KEY_WRITES)
        for role in "gatewayd", "stored", "supervisor":
            m.kill(role)
            until("a write is answered", lambda: answered_write(m))
        check_closed(m)
        expect("doctor", doctor_says(proxy), "ok")
        m.wait_log("refused a request from 127.0.0.1")

        advice = re.findall("`(.*?)`", response(NOBODY, m, "GET", "keys/")[1])
        expect("the advice", advice, ["user add root", "auth enable"])
        for line in advice:
            check_closed(m)
            must(m, "--username=root:pw", *line.replace("root", "root:pw").split(), ETCDCTL_API="2")
        ROOT.must(proxy, "PUT", "keys/a", "1")
        expect("members, which v2 clients read before they log in", response(NOBODY, proxy, "GET", "members")[0], 200)
        expect("a guest", NOBODY.ask(m, "PUT", "keys/a", "2"), (401, 110))
        m.expect_not_logged(WARNING)
        must(m, "--username=root:pw", "role", "grant", "guest", "--path=/*", "--rw", ETCDCTL_API="2")
        until("a warning that fits", lambda: f"{WARNING}: revoke the permissions of the role guest" in m.log())
        proxies.stop()
        cluster.stop()
    return f"{len(READS + KEY_WRITES + OTHER_WRITES)} requests"


def open_waits(user, nodes, key):
    waits = [user.open(node, "GET", f"keys/{key}?wait=true&stream={stream}")
             for node in nodes for stream in ("true", "false")]
    expect("the waits' statuses", {wait.status for wait in waits}, {200})
    return waits


def expect_ended(waits):
    for wait in waits:
        with wait, contextlib.suppress(ConnectionError, http.client.IncompleteRead):
            expect(f"what {wait.url} delivers", wait.read(1), b"")


def expect_event(waits, value):
    for wait in waits:
        expect(f"the event of {wait.url}", json.loads(wait.readline())["node"]["value"], value)


@options(not_on_etcd="etcd checks a wait only when it begins")
def test_anonymous_v2_waits_end_with_their_access(target):
    with Cluster(target, 1, [CHEAP_HASHES]).start() as cluster, proxy_of(cluster) as proxies:
        m = cluster.members[0]
        nodes = m, proxies.members[0]
        anonymous = open_waits(NOBODY, nodes, "a")
        enable_auth(m)
        expect_ended(anonymous)

        of_v3_user = open_waits(User("ann", "a"), nodes, "open")
        guests = open_waits(User("ann", "a"), nodes, "a")  # v2 authentication does not know her.
        ROOT.must(m, "PUT", "auth/roles/guest", {"role": "guest", "permissions": {"kv": {"read": ["/open", "/b"]}}})
        ROOT.must(m, "PUT", "auth/users/root", {"user": "root", "password": "pw"})
        ROOT.must(m, "PUT", "auth/enable")
        ROOT.must(m, "PUT", "keys/a", "secret")
        expect_ended(guests)
        ROOT.must(m, "PUT", "keys/open", "1")
        expect_event(of_v3_user, "1")

        revoked, kept = open_waits(NOBODY, nodes, "b"), open_waits(NOBODY, nodes, "open")
        of_root = open_waits(ROOT, nodes, "b")
        ROOT.must(m, "PUT", "auth/roles/guest", {"role": "guest", "revoke": {"kv": {"read": ["/b"]}}})
        ROOT.must(m, "PUT", "keys/b", "secret")
        ROOT.must(m, "PUT", "keys/open", "2")
        expect_ended(revoked)
        expect_event(of_root, "secret")
        expect_event(kept + of_v3_user[::2], "2")

        ROOT.must(m, "PUT", "auth/roles/b", {"role": "b", "permissions": {"kv": {"read": ["/b"]}}})
        for method, change in ("PUT", {"user": "bob", "revoke": ["b"]}), ("DELETE", None):
            ROOT.must(m, "PUT", "auth/users/bob", {"user": "bob", "grant": ["b"]} if change is None else
                      {"user": "bob", "password": "b", "roles": ["b"]})
            of_bob = open_waits(User("bob", "b"), nodes, "b")
            ROOT.must(m, method, "auth/users/bob", change)
            ROOT.must(m, "PUT", "keys/b", method)
            expect_ended(of_bob)
            expect_event(of_root[::2], method)
        for wait in of_v3_user + kept + of_root:
            wait.close()
        proxies.stop()
        cluster.stop()
    return "at a member and through a proxy; permitted waits continue"


@options(not_on_etcd="etcd gives no such advice")
def test_a_proxy_causes_no_advice_to_open_cluster_info(target):
    with Cluster(target, 1, [CHEAP_HASHES]).start() as cluster:
        m, advice = cluster.members[0], "auth-open-cluster-info"
        enable_auth(m)
        with proxy_of(cluster) as proxies, Caller(proxies.members[0]) as nobody:
            must(proxies.members[0], "--user=root:pw", "get", "k")
            expect("MemberList", nobody.call(CLUSTER + "MemberList", b"")[0], auth.EMPTY)
            expect("what caused it", re.findall(r"(\w+) was refused to", m.wait_log(advice)), ["MemberList"])
            proxies.stop()
        cluster.stop()
    return "only its clients do"


@options(not_on_etcd="etcd gives no such advice")
def test_the_doctor_causes_no_advice_to_open_cluster_info(target):
    with Cluster(target, 1, [CHEAP_HASHES]).start() as cluster:
        m = cluster.members[0]
        enable_auth(m)
        ctl(m, "doctor", "--sample=0")
        m.expect_not_logged("sent no token")
        ctl(m, "member", "list")
        m.wait_log("MemberList was refused")


def answered_write(member):
    try:
        status, text = response(NOBODY, member, "PUT", "keys/a", "1")
    except OSError:
        return False
    if status not in (401, 500):
        raise Failure(f"an anonymous write at {member.name}: {status} {text}")
    return status == 401


@options(not_on_etcd="etcd has no such rule")
def test_member_change_at_a_member_without_a_leader(target):
    """raftd holds a proposal until it finds a leader, who may have enabled auth long before."""
    with Cluster(target, 3, ["--strict-reconfig-check=false", CHEAP_HASHES]).start() as cluster:
        m = cluster.pick("follower")
        others = [(other, other.pause(["raftd"])) for other in cluster.members if other is not m]

        m.wait_metric("etcd_server_has_leader", 0)
        paused = m.pause(RAFTD_AND_MONITORS)
        for other, stopped in others:
            other.resume(stopped)
        until("the others serve again", lambda: ctl(others[0][0], "get", "k")[0] == 0)
        enable_auth(others[0][0])
        m.signal("gatewayd", signal.SIGCONT)
        with socket_to(m) as s:
            body = b'{"peerURLs":["http://127.0.0.1:1"],"isLearner":true}'
            s.sendall(b"POST /v3/cluster/member/add HTTP/1.0\r\nContent-Length: %d\r\n\r\n%s" % (len(body), body))
            expect("what the member knows", response(NOBODY, m, "GET", "stats/store")[0], 200)
            m.resume(paused)
            text = s.makefile("rb").read()
        expect(f"{text} is a refusal or a timeout", b"user name is empty" in text or b"timed out" in text, True)
        expect("members", len(must(others[0][0], "--user=root:pw", "member", "list").splitlines()), 3)
        cluster.stop(settle=False)
    return "refused"


@options(not_on_etcd="etcd has no such rule")
def test_closed_v2_api_at_a_lagging_member(target):
    """A member that has not applied `auth enable` must propose neither the write that would open the cluster
    nor a new member."""
    with Cluster(target, 3, [CHEAP_HASHES]).start() as cluster:
        leader, follower = cluster.pick("leader"), cluster.pick("follower")
        paused = follower.pause(RAFTD_AND_MONITORS)
        enable_auth(leader)
        follower.signal("gatewayd", signal.SIGCONT)
        with socket_to(follower) as s, socket_to(follower) as change:
            body = b'{"peerURLs":["http://127.0.0.1:1"],"isLearner":true}'
            change.sendall(b"POST /v3/cluster/member/add HTTP/1.0\r\nContent-Length: %d\r\n\r\n%s" % (len(body), body))
            s.sendall(b"PUT /v2/keys/a?value=1 HTTP/1.0\r\n\r\n")
            expect("what the follower knows", response(NOBODY, follower, "GET", "stats/store")[0], 200)
            follower.resume(paused)
            status = s.recv(4096).split()[1]
            text = change.makefile("rb").read()
        expect(f"{text} is a refusal or a timeout", b"user name is empty" in text or b"timed out" in text, True)
        expect(f"status {status} is a refusal or a timeout", status in (b"401", b"500"), True)
        for m in cluster.members:
            check_closed(m)
        cluster.stop(settle=False)
    return "the write waited for the read index"


@options(not_on_etcd="etcd has no such rule")
def test_root_is_known_at_a_lagging_member(target):
    """The member looks at the password before it has applied `auth enable`, and checks the role afterwards."""
    with Cluster(target, 3, [CHEAP_HASHES]).start() as cluster:
        leader, follower = cluster.pick("leader"), cluster.pick("follower")
        paused = follower.pause(RAFTD_AND_MONITORS)
        enable_auth(leader)
        follower.signal("gatewayd", signal.SIGCONT)
        with socket_to(follower) as s:
            s.sendall(b'PUT /v2/auth/roles/r HTTP/1.0\r\nAuthorization: Basic %s\r\nContent-Length: 12\r\n\r\n{"role":"r"}'
                      % base64.b64encode(b"root:pw"))
            expect("what the follower knows", response(NOBODY, follower, "GET", "stats/store")[0], 200)
            follower.resume(paused)
            status = s.recv(4096).split()[1]
        expect(f"status {status} is a success or a timeout", status in (b"201", b"500"))
        cluster.stop(settle=False)
    return f"status {status.decode()}"


def socket_to(member):
    return socket.create_connection(("127.0.0.1", member.client_port), WAIT_S)


@options(not_on_etcd="etcd has no such rule")
def test_auth_enable_closes_a_used_v2_api(target):
    """Also after a restart and a restore. The keys stay, for v2's own users."""
    for flags in [], ["--enable-v2"]:
        with Cluster(target, 1, [*flags, CHEAP_HASHES]).start() as cluster:
            m = cluster.members[0]
            NOBODY.must(m, "PUT", "keys/kept", "1")
            enable_auth(m)
            check_closed(m)
            expect_closed(User("ann", "a"), m, [("GET", "keys/kept", None), ("GET", "auth/users", None)])
            expect("doctor", doctor_says(m), "ok")
            must(m, "--user=root:pw", "snapshot", "save", f"{cluster.dir}/s.db")
            m.kill("stored")
            wait_serving(m)
            check_closed(m)
            m.stop()
            shutil.rmtree(m.data_dir)
            must(m, "snapshot", "restore", f"{cluster.dir}/s.db", f"--data-dir={m.data_dir}", f"--name={m.name}",
                 f"--initial-advertise-peer-urls={m.peer_url}", *cluster.way())
            m.launch()
            wait_serving(m)
            check_closed(m)
            ROOT.must(m, "PUT", "auth/users/root", {"user": "root", "password": "pw"})
            ROOT.must(m, "PUT", "auth/enable")
            expect("a guest", NOBODY.ask(m, "GET", "keys/kept"), (401, 110))
            ROOT.must(m, "PUT", "keys/kept?prevValue=1", "2")
            ROOT.must(m, "DELETE", "auth/enable")
            check_closed(m)
            ROOT.must(m, "DELETE", "auth/roles/guest")
            check_closed(m)
            m.expect_not_logged(WARNING)
            cluster.stop()
    return "in use, and set explicitly"


@options(not_on_etcd="etcd has no such rule")
def test_enable_v2_does_not_open_a_cluster_with_logins(target):
    with Cluster(target, 1, [CHEAP_HASHES]).start() as cluster:
        m = cluster.members[0]
        enable_auth(m)
        m.stop()
        cluster.flags = [CHEAP_HASHES, "--enable-v2"]
        m.launch()
        wait_serving(m)
        check_closed(m)
        cluster.stop()
    return "it stays closed"


@options(not_on_etcd="etcd has no such rule")
def test_anonymous_v2_clients_beside_older_logins_keep_their_access(target):
    """Earlier releases and etcd enabled logins without the mark, and a role guest meant nothing without v2 logins."""
    with Cluster(target, 1, [CHEAP_HASHES]).start() as cluster:
        m = cluster.members[0]
        NOBODY.must(m, "PUT", "keys/lock", "1")
        NOBODY.must(m, "PUT", "auth/roles/guest", {"role": "guest"})
        enable_auth(m)
        ROOT.must(m, "DELETE", "auth/roles/conclave-closed")
        m.wait_log(WARNING)
        expect("doctor", doctor_says(m), "warning")
        must(m, "--user=root:pw", "auth", "enable")
        NOBODY.must(m, "PUT", "keys/lock", "2")
        must(m, "role", "add", "conclave-closed", ETCDCTL_API="2")
        check_closed(m)
        cluster.stop()
    return "until the mark is added"


@options(not_on_etcd="etcd has no such rule")
def test_v2_auth_disable_leaves_the_api_closed(target):
    with Cluster(target, 1, [CHEAP_HASHES]).start() as cluster:
        m = cluster.members[0]
        NOBODY.must(m, "PUT", "auth/users/root", {"user": "root", "password": "pw"})
        NOBODY.must(m, "PUT", "auth/enable")
        ROOT.must(m, "PUT", "keys/kept", "1")
        ROOT.must(m, "DELETE", "auth/roles/guest")
        enable_auth(m, "--user=root:pw")
        ROOT.must(m, "DELETE", "auth/enable")
        check_closed(m)
        m.expect_not_logged(WARNING)
        cluster.stop()
    return "also without a role guest"


@options(not_on_etcd="etcd has no such rule")
def test_closed_v2_api_after_a_migration(target):
    for uses_v2 in False, True:
        with Cluster(Target("etcd"), 1, ["--enable-v2"] if uses_v2 else []).start() as cluster:
            m = cluster.members[0]
            if uses_v2:
                NOBODY.must(m, "PUT", "keys/lock", "1")
                NOBODY.must(m, "DELETE", "keys/lock")
            enable_auth(m, program=target.program)
            m.stop()
            cluster.target, cluster.flags = target, []
            m.launch()
            wait_serving(m)
            for method, path, body in [("GET", path, None) for path in READS] + KEY_WRITES + OTHER_WRITES:
                expect(f"{method} {path}", [response(user, m, method, path, body)[0] for user in (NOBODY, ROOT)], [404, 404])
            cluster.stop()
    return "off, as in etcd without enable-v2"


@options(not_on_etcd="etcd has no such rule")
def test_closed_v2_api_and_certificates(target):
    with Certs() as certs, Cluster(target, 1, [*certs.flags, CHEAP_HASHES], tls=certs).start() as cluster:
        m = cluster.members[0]
        certs.sign("ann", "ca", "ann")
        enable_auth(m, f"--cacert={certs.path('bundle.pem')}", f"--cert={certs.path('client.pem')}",
                    f"--key={certs.path('client.key')}")
        for name, status in ("ann", 200), ("client", 401):
            context = ssl.create_default_context(cafile=certs.path("bundle.pem"))
            context.load_cert_chain(certs.path(f"{name}.pem"), certs.path(f"{name}.key"))
            expect(f"the certificate of {name}", response(User(None, context=context), m, "GET", "stats/self")[0], status)
        cluster.stop()
    return "the name of a v3 user counts"


class WithoutLeases:
    """The clock of a lease makes entries, and one may still follow the lease's revocation."""

    def lease(self, *_keys):
        return 1


@options(not_on_etcd="etcd proposes them")
def test_anonymous_requests_stay_out_of_the_log(target):
    """Refused only when applied, they would still cost every member a write and an fsync."""
    with Cluster(target, 1, [CHEAP_HASHES]).start() as cluster, Caller(cluster.members[0]) as nobody:
        m = cluster.members[0]
        auth.add_users(nobody)
        with Caller(m, auth.login(nobody, "root", "pw-root")) as root:
            rows = [(path, request() if callable(request) else request)
                    for path, request, _ in auth.rows(WithoutLeases()) if not path.endswith("/Authenticate")]
            m.wait_log("managing the expiry of 0 leases")

            def raft_index():
                return fields_of(root.must(MAINT + "Status", b""))[5][0]

            before = raft_index()
            for path, request in rows:
                auth.ask(nobody, path, request)
            check_closed(m)
            expect("new entries", raft_index() - before, 0)

            for path, body in (("roles/guest", {"role": "guest"}), ("users/root", {"user": "root", "password": "v2"}),
                               ("enable", None)):
                User("root", "pw-root").must(m, "PUT", f"auth/{path}", body)
            before = raft_index()
            for request in KEY_WRITES + OTHER_WRITES:
                expect(f"a v2 guest's {request}", response(NOBODY, m, *request)[0], 401)
            expect("entries of v2 guests", raft_index() - before, 0)

            User("root", "v2").must(m, "PUT", "auth/roles/guest", {"role": "guest", "grant": {"kv": {"read": ["/*"]}}})
            before = raft_index()
            NOBODY.must(m, "GET", "keys/")
            for request in KEY_WRITES:
                expect(f"a reading guest's {request}", response(NOBODY, m, *request)[0], 401)
            expect("entries of guests who may only read", raft_index() - before, 0)
        cluster.stop()
    return f"{len(rows)} requests"


@options(not_on_etcd="its snapshots have no v2 keys")
def test_snapshot_of_protected_v2_keys(target):
    with Cluster(target, 1, [CHEAP_HASHES]).start() as cluster, proxy_of(cluster) as proxies:
        m, path = cluster.members[0], f"{cluster.dir}/s.db"
        NOBODY.must(m, "PUT", "keys/password", "sesame42")
        NOBODY.must(m, "PUT", "auth/users/root", {"user": "root", "password": "v2"})
        NOBODY.must(m, "PUT", "auth/users/ann", {"user": "ann", "password": "a"})
        NOBODY.must(m, "PUT", "auth/enable")

        def saves(node, user):
            must(node, f"--user={user}", "snapshot", "save", path)
            with open(path, "rb") as f:
                expect("the file has the v2 key", b"sesame42" in f.read(), True)
            os.remove(path)
            must(node, "snapshot", "backup", f"{cluster.dir}/backups", "--min-free-mib=0", ETCDCTL_USER=user)

        for node in m, proxies.members[0]:
            for flags in [], ["--user=root:wrong"], ["--user=ann:a"]:
                status, text = ctl(node, *flags, "snapshot", "save", path)
                if status == 0 or "v2 authentication protects this snapshot" not in text or os.path.exists(path):
                    raise Failure(f"snapshot save {flags}: {status} {text}")
                expect(f"the advice in {text}", ("password is wrong" if flags else "etcdctl cannot send one") in text, True)
            saves(node, "root:v2")
            request = urllib.request.Request(f"{node.client_url}/v3/maintenance/snapshot", b"{}",
                                             User("root", "v2").headers)
            with urllib.request.urlopen(request, timeout=WAIT_S) as r:
                blobs = b"".join(base64.b64decode(json.loads(line)["result"]["blob"]) for line in r)
            expect("JSON has the v2 key", b"sesame42" in blobs, True)
        status, text = ctl(m, "--user=root:v2", "auth", "enable")
        expect(f"the default role guest is refused: {text}", status != 0 and "could still use the v2 API" in text)
        must(m, "--username=root:v2", *shlex.split(re.findall("`(.*?)`", text)[0]), ETCDCTL_API="2")
        enable_auth(m, "--user=root:v2")
        saves(m, "root:pw")
        proxies.stop()
        cluster.stop()
    return "v2 root, or v3 root once there is one"


@options(not_on_etcd="its snapshots have no v2 keys")
def test_backup_of_protected_v2_keys_without_a_password(target):
    with tempfile.TemporaryDirectory() as run, Cluster(target, 2, [CHEAP_HASHES, f"--runtime-dir={run}"]).start() as cluster, \
            proxy_of(cluster) as proxies:
        m = cluster.members[0]
        backup = ["snapshot", "backup", f"{cluster.dir}/backups", "--min-free-mib=0"]

        def files():
            return glob.glob(f"{run}/*/snapshot-token")

        def shared_token(other_than=None):
            texts = [pathlib.Path(path).read_text(encoding="ascii") for path in files()]
            return len(texts) == 2 and texts[0] == texts[1] != other_than and texts[0]

        def status(token, path="v3/maintenance/snapshot", body=b"{}"):
            request = urllib.request.Request(f"{m.client_url}/{path}", body, {"Authorization": token})
            try:
                with urllib.request.urlopen(request, timeout=WAIT_S) as r:
                    return 403 if b"permission denied" in r.read() else r.status
            except urllib.error.HTTPError as e:
                return e.code

        NOBODY.must(m, "PUT", "auth/users/root", {"user": "root", "password": "v2"})
        expect("tokens without auth", files(), [])
        NOBODY.must(m, "PUT", "auth/enable")
        token = until("both members have the token", shared_token)
        expect("the mode", os.stat(files()[0]).st_mode & 0o777, 0o600)
        for node in *cluster.members, proxies.members[0]:
            must(node, *backup, f"--runtime-dir={run}")
        with tempfile.TemporaryDirectory(prefix="conclave-run-!", dir=run) as fifo, \
                tempfile.TemporaryDirectory(prefix="conclave-run-!", dir=run) as foreign:
            os.mkfifo(f"{fifo}/snapshot-token")
            pathlib.Path(foreign, "snapshot-token").write_text(token + "0", encoding="ascii")
            os.chmod(foreign, 0o755)
            must(m, *backup, f"--runtime-dir={run}")
        expect("a backup on another host", "v2 authentication protects" in ctl(m, *backup, f"--runtime-dir={m.dir}")[1], True)
        expect("the token", status(token), 200)
        for wrong in token[:-1], token[:-1] + "x", token + "0":
            expect("a wrong token", status(wrong), 403)
        expect("the token at another route", status(token, "v2/auth/users", None), 401)

        User("root", "v2").must(m, "PUT", "auth/users/root", {"user": "root", "password": "new"})
        renewed = until("a new token", lambda: shared_token(token))
        expect("the old token", status(token), 403)
        proxies.stop()
        cluster.stop()
        expect("what is left after a stop", os.listdir(run), [])
        cluster.start()
        expect("the token after a restart", until("a token", shared_token), renewed)
        User("root", "new").must(m, "DELETE", "auth/roles/guest")
        enable_auth(m, "--user=root:new")
        until("v3 authentication removes the token", lambda: not files())
        expect("the token with v3 authentication", status(renewed), 401)
        cluster.stop(settle=False)
    return "at members and through a proxy"
