"""What the audit log and the ordinary log say about each kind of event, and whom they name behind proxies."""

import json
import pathlib
import re
import subprocess

from tests.cluster.shared.admin_socket import admin, give_socket
from tests.cluster.shared.audit_lines import FLAGS, WAIT_S, matches, path_of, read, request, wait_line
from tests.cluster.shared.auth import login
from tests.cluster.shared.console_client import start_proxy
from tests.cluster.shared.logins import enable_auth, proxy_of, wait_serving
from tests.cluster.shared.managed_hosts import Site
from tests.lib import expect, options, until
from tests.lib.certificates import Certs
from tests.lib.harness import Cluster
from tests.lib.wire import b64, basic
from tests.lib.wire.calls import CLUSTER, KV, LEASE, PUT, Caller, auth, op, txn
from tests.lib.wire.protobuf import fields_of, msg

LOCK, ELECTION = "/v3lockpb.Lock/", "/v3electionpb.Election/"
NO_AUDIT_LOG = "etcd has no audit log"


def revision_of(response):
    return fields_of(fields_of(response)[1][0])[3][0]


def check_locks(m, node, root, name):
    """A proxy takes a lock with transactions of its own, which must name the client."""
    who = {"user": "root", "result": "ok", "proxy": None if node is m else "127.0.0.1"}
    holder, waiter = (fields_of(root.must(LEASE + "LeaseGrant", msg((1, 600))))[2][0] for _ in range(2))
    wait_line(m, method="LeaseGrant", lease=f"{holder:x}", **who)
    response = root.must(LOCK + "Lock", msg((1, name), (2, holder)))
    key = f"{name}/{holder:x}"
    wait_line(m, keys=[{"op": "put", "key": key, "lease": f"{holder:x}"}], revision=revision_of(response), **who)

    waiting = root.channel.unary_unary(LOCK + "Lock").future(msg((1, name), (2, waiter)), metadata=root.metadata)
    wait_line(m, key=f"{name}/{waiter:x}", revision=revision_of(response) + 1, **who)
    waiting.cancel()
    wait_line(m, keys=[{"op": "delete", "key": f"{name}/{waiter:x}", "deleted": 1}], **who)
    response = root.must(LOCK + "Unlock", msg((1, key)))
    wait_line(m, method="Unlock", key=key, revision=revision_of(response), **who)

    leader = fields_of(root.must(ELECTION + "Campaign", msg((1, name), (2, holder), (3, "s3cr3t"))))[2][0]
    for method, message in ("Proclaim", msg((1, leader), (2, "s3cr3t"))), ("Resign", msg((1, leader))):
        wait_line(m, method=method, key=key, revision=revision_of(root.must(ELECTION + method, message)), **who)
    root.must(KV + "Put", msg((1, name + "/leased"), (3, holder)))
    response = root.must(LEASE + "LeaseRevoke", msg((1, holder)))
    wait_line(m, method="LeaseRevoke", lease=f"{holder:x}", revision=revision_of(response), **who)


def check_denials(m, node, ann, name):
    who = {"result": "denied", "proxy": None if node is m else "127.0.0.1"}
    ann.first_of_stream("/etcdserverpb.Watch/Watch", msg((1, msg((1, name + "/watch"), (2, "z"), (3, 1)))))
    wait_line(m, kind="read", user="ann", keys=[{"op": "read", "key": name + "/watch", "range_end": "z"}], **who)
    ann.call(KV + "Range", msg((1, name + "/range")))
    wait_line(m, kind="read", method="Range", user="ann", key=name + "/range", error="etcdserver: permission denied", **who)
    ann.call(LOCK + "Lock", msg((1, name + "/denied"), (2, 1)))
    wait_line(m, kind="write", user="ann", key=name + "/denied/1", **who)
    ann.call(auth("UserDelete"), msg((1, name)))
    wait_line(m, kind="admin", user="ann", target_user=name, **who)
    ann.call(auth("Authenticate"), msg((1, name), (2, "s3cr3t")))
    wait_line(m, kind="login", method="Authenticate", user=name, **who)
    request(node, "GET", "/v2/keys/a", headers=basic(f"{name}:s3cr3t"), source="127.0.0.3")
    wait_line(m, kind="login", protocol="v2", user=name, client="127.0.0.3", route="/v2/keys", **who)
    wait_line(m, kind="read", protocol="v2", user="", key="/a", status=401, **who)
    request(node, "POST", "/v3/kv/put", {"key": b64(name + "/anonymous")})
    wait_line(m, kind="write", user="", key=name + "/anonymous", **who)


def check_passwords(m):
    """A login line says what the check of a password found, whatever becomes of the request."""
    for _ in range(2):
        request(m, "GET", "/v2/keys/", headers=basic("root:s3cr3t"), source="127.0.0.4")
    wait_line(m, kind="login", user="root", client="127.0.0.4", method="GET", result="ok")
    request(m, "GET", "/conclave/activity", headers=basic("ann:a"), source="127.0.0.5")
    wait_line(m, kind="login", user="ann", client="127.0.0.5", result="ok")
    wait_line(m, route="/conclave/activity", kind="read", user="ann", result="denied")
    request(m, "POST", "/v3/kv/put", {"key": b64("basic")}, basic("ann:a"), "127.0.0.6")  # v3 takes only tokens
    wait_line(m, kind="write", key="basic", client="127.0.0.6", result="denied")
    m.expect_not_logged(re.compile(r'failed login: user="(?:root|ann)"'))


def check_false_probes(m):
    """The field of a proxy does not hide a denial."""
    for path, body, fields in [("/v3/kv/range", {"key": "AA==", "range_end": "AA=="}, {"key": r"\x00"}),
                               ("/v3/kv/range", {"key": b64("k")}, {"key": "k"}),
                               ("/v3/auth/user/list", {}, {"method": "UserList"})]:
        request(m, "POST", path, body, {"X-Conclave-Proxy": "1"}, "127.0.0.7")
        wait_line(m, client="127.0.0.7", result="denied", **fields)


def check_administration(m, root):
    wait_line(m, kind="admin", method="UserGrantRole", target_user="root", target_role="root", result="ok")
    root.must(auth("UserChangePassword"), msg((1, "ann"), (2, "s3cr3t")))
    wait_line(m, method="UserChangePassword", user="root", target_user="ann")
    root.must(auth("RoleAdd"), msg((1, "r")))
    root.must(auth("RoleGrantPermission"), msg((1, "r"), (2, msg((1, 1), (2, "a"), (3, "b")))))
    wait_line(m, target_role="r", permission="write", permission_key="a", permission_range_end="b")
    root.call(auth("RoleAdd"), msg((1, "r")))
    wait_line(m, target_role="r", result="failed", error="etcdserver: role name already exists")
    root.call(auth("UserAdd"), msg((2, "s3cr3t")))
    wait_line(m, method="UserAdd", result="failed", error="etcdserver: user name is empty")
    added = root.must(CLUSTER + "MemberAdd", msg((1, m.peer_url.replace("127.0.0.1", "127.0.0.2")), (2, 1)))
    learner = fields_of(fields_of(added)[2][0])[1][0]
    root.must(CLUSTER + "MemberRemove", msg((1, learner)))
    for method in "MemberAdd", "MemberRemove":
        wait_line(m, method=method, member=f"{learner:x}", result="ok")
    subprocess.run([*admin(m), "snapshot", "save", m.dir + "/copy.db"], check=True, capture_output=True)
    wait_line(m, kind="admin", method="Snapshot", user="root", client="admin-socket", result="ok")
    request(m, "POST", "/console/snapshot", "token=" + root.metadata[0][1], {"Origin": m.client_url})
    wait_line(m, method="Snapshot", user="root", console=True, result="ok")


def check_bounds(m, root):
    root.must(KV + "Put", msg((1, "k" * 100_000)))
    wait_line(m, keys=[{"op": "put", "key": "k" * 1024, "key_bytes": 100_000}])
    root.must(KV + "Txn", txn(success=[op(PUT, msg((1, f"many/{i}"))) for i in range(200)]))
    expect("the keys shown", len(wait_line(m, key="many/0", keys_omitted=72)["keys"]), 128)


def check_unknown(m, root):
    """The write is applied after its client has been told of a timeout."""
    paused = m.pause(["raftd"])
    metadata = {"Authorization": root.metadata[0][1], "Grpc-Timeout": "1S"}
    request(m, "POST", "/v3/kv/put", {"key": b64("late")}, metadata)
    m.resume(paused)
    wait_line(m, key="late", result="unknown", revision=None)


@options(not_on_etcd=NO_AUDIT_LOG)
def test_audit_events(target):
    with Cluster(target, 1, [*FLAGS, "--trusted-proxies=127.0.0.1", "--max-txn-ops=200"]) as cluster:
        m = give_socket(cluster.members[0])
        cluster.start()
        request(m, "PUT", "/v2/auth/roles/v2role", {"role": "v2role"})
        wait_line(m, kind="admin", protocol="v2", method="PUT", route="/v2/auth", target_role="v2role", result="ok")
        request(m, "PUT", "/v2/auth/roles/v2role", {"role": "v2role", "grant": {"kv": {"read": ["/a", "/b*"], "write": ["/a"]}}})
        wait_line(m, target_role="v2role", change="grant read /a, grant read /b*, grant write /a", result="ok")
        request(m, "PUT", "/v2/auth/users/bob", {"user": "bob", "password": "s3cr3t", "roles": ["v2role"]})
        wait_line(m, target_user="bob", change="set password, set role v2role", result="ok")
        request(m, "PUT", "/v2/auth/users/bob", {"user": "bob", "revoke": ["v2role"]})
        wait_line(m, target_user="bob", change="revoke role v2role", result="ok")
        request(m, "POST", "/v3/kv/deleterange", {"key": b64("absent")})
        wait_line(m, keys=[{"op": "delete", "key": "absent", "deleted": 0}], result="ok", revision=None)
        request(m, "PUT", "/v2/keys/dir/a?value=s3cr3t")
        request(m, "DELETE", "/v2/keys/dir")
        wait_line(m, keys=[{"op": "delete", "key": "/dir"}], result="failed", status=403)
        request(m, "PUT", "/v2/auth/users/root", {"user": "root", "password": "s3cr3t"})
        request(m, "PUT", "/v2/auth/roles/guest", {"role": "guest"})
        request(m, "PUT", "/v2/auth/enable")
        wait_line(m, route="/v2/auth/enable", result="ok")
        enable_auth(m, "--user=root:s3cr3t")
        with proxy_of(cluster, FLAGS) as proxies, Caller(m) as nobody:
            for node, name in (m, "direct"), (proxies.members[0], "proxied"):
                with Caller(node, login(nobody, "root", "pw")) as root, Caller(node, login(nobody, "ann", "a")) as ann:
                    check_locks(m, node, root, name)
                    check_denials(m, node, ann, name)
            proxies.stop()
            expect("the proxy's own log", read(path_of(proxies.members[0])), [])
            with Caller(m, login(nobody, "root", "pw")) as root:
                check_passwords(m)
                check_false_probes(m)
                check_bounds(m, root)
                check_administration(m, root)
                check_unknown(m, root)
        cluster.stop()
        lines = read(path_of(m))
        revisions = [line["revision"] for line in lines if "revision" in line and line["protocol"] != "v2"]
        expect("one line for each revision", sorted(revisions), list(range(2, max(revisions) + 1)))
        probe = {"kind": "read", "user": "", "client": "127.0.0.1"}
        expect("a proxy's probes", [line for line in lines if matches(line, probe)], [])
        expect("a secret in a log", "s3cr3t" in str(lines) + m.log(), False)
    return f"{len(lines)} lines"


def put_from(node, protocol, key, source, *forged, options=()):
    """With curl, because a gRPC channel cannot choose its source address."""
    fields = [f"-HX-Forwarded-For: {value}" for value in forged] + [f"-HGrpc-Metadata-X-Forwarded-For: {v}" for v in forged]
    message = msg((1, key))
    path, body, more = {
        "grpc": (KV + "Put", b"\0" + len(message).to_bytes(4, "big") + message,
                 ["--http2-prior-knowledge", "-HContent-Type: application/grpc"]),
        "json": ("/v3/kv/put", b'{"key":"%s"}' % b64(key).encode(), []),
        "lock": ("/v3/lock/lock", b'{"name":"%s"}' % b64(key).encode(), []),
        "v2": ("/v2/keys" + key, b"value=1", ["-XPUT", "-HConnection: x-forwarded-for"]),
    }[protocol]
    subprocess.run(["curl", "-sSf", "--noproxy", "*", "-m", str(WAIT_S), "--interface", source, "--data-binary", "@-",
                    *fields, *more, *options, node.client_url + path], input=body, check=True, capture_output=True)


def origin_of(m, key):
    line = until(f"a line about {key}", lambda: next(
        (line for line in read(path_of(m)) if re.fullmatch(rf"{key}(/\w+)?", line.get("keys", [{}])[0].get("key", ""))), None))
    return line["client"], line.get("proxy")


@options(not_on_etcd=NO_AUDIT_LOG)
def test_audit_command(target):
    with Cluster(target, 1, FLAGS).start() as cluster:
        m = cluster.members[0]
        for key in "/config/db", "/config/other", "/conf/db":
            request(m, "PUT", "/v2/keys" + key)
            request(m, "POST", "/v3/kv/put", {"key": b64(key)})
        for directory in "/config", "/conf?recursive=true", "/config/?recursive=1":
            request(m, "DELETE", "/v2/keys" + directory)
        request(m, "POST", "/v3/kv/deleterange", {"key": b64("/config/"), "range_end": b64("/config0")})
        cluster.stop()
        for api, methods in ("v2", ["PUT", "DELETE"]), ("v3", ["Put", "DeleteRange"]):
            found = subprocess.run([pathlib.Path(target.program).with_name("conclavectl"), "audit", f"--v2={api == 'v2'}", "-w", "json",
                                    "--log", path_of(m), "/config/db"], capture_output=True, check=True).stdout
            expect(f"the {api} writes", [change["line"]["method"] for change in json.loads(found)["changes"]], methods)
    return "keys, ranges and directories of each API"


@options(not_on_etcd=NO_AUDIT_LOG)
def test_audit_client_addresses(target):
    """Proxies connect from 127.0.0.1, and clients from 127.0.0.9."""
    with Cluster(target, 1, [*FLAGS, "--trusted-proxies=127.0.0.0/30,2001:db8::/32"]).start() as cluster, \
            Cluster(target, 0, FLAGS) as proxies:
        m = cluster.members[0]
        inner, read_only = start_proxy(proxies, m), start_proxy(proxies, m, mode="readonly")
        wait_serving(inner)
        outer = start_proxy(proxies, inner)
        wait_serving(outer)
        wait_serving(read_only)
        for node in m, inner, outer:
            for protocol in "grpc", "json", "lock", "v2":
                key = f"/{node.name}-{protocol}"
                put_from(node, protocol, key, "127.0.0.9", "192.0.2.1", "192.0.2.2, 127.0.0.1")
                expect(key, origin_of(m, key), ("127.0.0.9", None if node is m else "127.0.0.1"))
        # What a listed proxy says is believed, as far as it is an address.
        for i, (fields, client) in enumerate([(["192.0.2.1, 192.0.2.2"], "192.0.2.2"), (["192.0.2.1:80"], "192.0.2.1"),
                                              (["192.0.2.1", "[2001:db8::1]"], "192.0.2.1"), (["2001:db9::1"], "2001:db9::1"),
                                              (['192.0.2.1, x","user":"root'], "127.0.0.3"),
                                              (["192.0.2.1, 127.0.0.1, 2001:db8::1"], "2001:db8::1")]):
            put_from(m, "json", f"/listed{i}", "127.0.0.3", *fields)
            expect(fields, origin_of(m, f"/listed{i}"), (client, "127.0.0.3"))

        request(read_only, "POST", "/v3/kv/put", {"key": b64("/refused")}, {"X-Forwarded-For": "192.0.2.1"}, "127.0.0.9")
        request(read_only, "PUT", "/v2/keys/refused", "value=1", source="127.0.0.9")
        for protocol in "json", "v2":
            wait_line(read_only, server=read_only.name, kind="write", protocol=protocol, key="/refused", client="127.0.0.9",
                      result="denied")
        request(m, "POST", "/console/v3/kv/put", {}, {"Origin": "http://other.example"})
        wait_line(m, console=True, result="denied", status=403)
        proxies.stop(settle=False)
        cluster.stop()
        expect("the member's lines about /refused", "/refused" in str(read(path_of(m))), False)
    return "direct, through a proxy and through two"


@options(not_on_etcd=NO_AUDIT_LOG)
def test_audit_proxy_certificates(target):
    with Site(target, 1) as site:
        m, proxy, client = site.founders[0], site.add("p", "proxy"), site.add("c", "client")
        m.flags = FLAGS
        site.run(m, proxy)
        put_from(proxy, "json", "/managed", "127.0.0.9", "192.0.2.1")
        expect("behind a managed proxy", origin_of(m, "/managed"), ("127.0.0.9", "127.0.0.1"))
        client.request(m, site.client_port, "/v2/keys/client", "PUT", headers={"X-Forwarded-For": "192.0.2.1"})
        expect("with a client's certificate", origin_of(m, "/client"), ("127.0.0.1", None))
        wait_line(m, key="/client", user="", certificate="c")
        wait_line(m, key="/managed", certificate=None)
        site.stop()
    with Certs() as certs, Cluster(target, 1, [*certs.flags, *FLAGS, "--trusted-proxies=CN=edge"], tls=certs).start() as cluster:
        m = cluster.members[0]
        certs.sign("edge", "ca", "edge")
        for name, origin in ("edge", ("192.0.2.1", "127.0.0.1")), ("client", ("127.0.0.1", None)):
            put_from(m, "v2", "/" + name, "127.0.0.1", "192.0.2.1",
                     options=["--cacert", certs.path("bundle.pem"), "--cert", certs.path(name + ".pem"),
                              "--key", certs.path(name + ".key")])
            expect(name, origin_of(m, "/" + name), origin)
        cluster.stop()
    return "managed, and listed by name"


def abandon_requests(m, count):
    """Anonymous administrative requests whose deadline passes before they can be denied."""
    paused = m.pause(["stored"])
    for _ in range(count):
        request(m, "POST", "/v3/auth/disable", {}, {"Grpc-Timeout": "10m"})
    m.resume(paused)


@options(not_on_etcd=NO_AUDIT_LOG)
def test_audit_ordinary_log(target):
    """With the audit log off."""
    with Cluster(target, 1, ["--bcrypt-cost=4"]).start() as cluster, proxy_of(cluster) as proxies:
        m, proxy = cluster.members[0], proxies.members[0]
        for node, name in (m, "direct"), (proxy, "proxied"):
            for root in "/v3", "/console/v3":
                request(node, "POST", root + "/kv/put", {"key": b64(f"{name}{root}\n"), "value": b64("s3cr3t")},
                        {"Origin": node.client_url}, "127.0.0.9")
        request(m, "DELETE", "/console/v2/keys/none", headers={"Origin": m.client_url})
        enable_auth(m)
        with Caller(m) as nobody:
            for _ in range(40):
                nobody.call(auth("Authenticate"), msg((1, "ann"), (2, "s3cr3t")))
            with Caller(m, login(nobody, "root", "pw")) as root:
                abandon_requests(m, 60)
                root.must(auth("UserDelete"), msg((1, "ann")))
        proxies.stop()
        cluster.stop()
        log = m.log() + proxy.log()
        expect("console changes", re.findall(r'console change: user="" client="(\S+)" .* key="(\S+)" revision', log),
               [("127.0.0.9", r"direct/console/v3\x0a"), ("127.0.0.1", r"proxied/console/v3\x0a")])
        expect("all console changes", log.count("console change:"), 2)
        expect("the deletion", len(re.findall(r'administrative request: user="root" .*"UserDelete" target_user="ann"', log)), 1)
        shown = log.count('failed login: user="ann" client="127.0.0.1"')
        counted = sum(map(int, re.findall(r"(\d+) more failed logins were not logged", log)))
        expect("failed logins, shown or counted", (shown + counted, counted > 0), (40, True))
        expect("a secret in the log", "s3cr3t" in log, False)
    return f"{shown} of 40 failed logins shown"
