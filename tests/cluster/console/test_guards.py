"""The console's files, addresses and guards, at a member and at a proxy."""

import gzip
import json
import ssl
import subprocess
from pathlib import Path

import websocket

from tests.cluster.shared.admin_socket import curl, give_socket
from tests.cluster.shared.console_client import FORM, Page, expect_text, set_flags, start_proxy, wait_connected
from tests.cluster.shared.managed_hosts import Site
from tests.lib import TOP, Failure, expect, options
from tests.lib.certificates import Certs
from tests.lib.harness import Cluster
from tests.lib.ports import free_port
from tests.lib.wire import b64

SOURCES = TOP / "console"
PUT = {"key": b64("forbidden"), "value": b64("x")}
RANGE = {"key": b64("forbidden")}
WATCH = {"create_request": RANGE}
FOREIGN = "http://other.example"
HTML = {"Accept": "text/html,*/*"}
HEADERS = {
    "content-security-policy": "default-src 'none'; script-src 'self'; style-src 'self'; img-src 'self'; "
                               "connect-src 'self'; form-action 'self'; frame-src 'self'; frame-ancestors 'none'; "
                               "base-uri 'none'",
    "x-content-type-options": "nosniff",
    "referrer-policy": "same-origin",
    "cross-origin-resource-policy": "same-origin",
}


def handshake_status(page, path, **options):
    try:
        page.socket(path, **options).shutdown()
        return 101
    except websocket.WebSocketBadStatusException as e:
        return e.status_code


def check_files(page):
    for path in filter(Path.is_file, SOURCES.rglob("*")):
        name = str(path.relative_to(SOURCES))
        plain = page.get(f"/console/{name}")
        if path.suffix not in (".html", ".js", ".css", ".svg") or ".config." in name or "node_modules" in name:
            expect(name, plain.status, 404)
            continue
        packed = page.get(f"/console/{name}", {"Accept-Encoding": "br, gzip"})
        expect(name, (plain.body, plain.headers["content-encoding"]), (path.read_bytes(), None))
        expect(f"{name} with gzip", gzip.decompress(packed.body), plain.body)
        expect(f"{name} again", page.get(f"/console/{name}", {"If-None-Match": packed.headers["etag"]}).status, 304)
    index = page.get("/console/?x=1", {"Accept-Encoding": "gzip;q=0", "If-None-Match": '"older"'})
    expect("the page", (index.body, index.headers["content-type"]),
           ((SOURCES / "index.html").read_bytes(), "text/html; charset=utf-8"))
    for path, headers in (("/", HTML), ("/console", None)):
        response = page.get(path, headers)
        expect(path, (response.status, response.headers["location"]), (302, "console/"))
    expect("/ for a program", page.get("/").status, 404)


def check_headers(page):
    responses = {
        "file": page.get("/console/"), "missing file": page.get("/console/missing.js"),
        "config": page.get("/console/config"), "v3": page.call("/kv/range", RANGE),
        "v3 error": page.call("/kv/range", {}), "stream": page.call("/watch", WATCH),
        "v2": page.get("/console/v2/keys/"), "v2 error": page.get("/console/v2/keys/missing"),
        "view": page.get("/console/conclave/view"), "unknown route": page.get("/console/conclave/missing"),
        "snapshot": page.request("POST", "/console/snapshot", "", FORM),
        "refusal": page.get("/console/config", {"Origin": FOREIGN}),
    }
    for what, response in responses.items():
        wanted = {**HEADERS, "cache-control": "no-cache" if what == "file" else "no-store"}
        if what == "snapshot":
            wanted["content-security-policy"] = "default-src 'none'; frame-ancestors 'self'"
        for name, value in wanted.items():
            expect(f"{what}: {name}", response.headers.get_all(name), [value])
        expect(f"{what}: CORS", [h for h in response.headers if h.lower().startswith("access-control")], [])


def check_other_origins(page):
    writes = [("POST", "/console/v3/kv/put", json.dumps(PUT), {}), ("POST", "/console/v2/keys/forbidden", "value=x", FORM),
              ("POST", "/console/snapshot", "", FORM), ("OPTIONS", "/console/v3/kv/put", None, {})]
    for origin in (FOREIGN, "null", "*", "none", None, page.origin + "0", "http://127.0.0.1"):
        for verb, path, body, headers in writes:
            expect_text(f"{verb} {path} from {origin}", page.request(verb, path, body, {**headers, "Origin": origin}),
                        403, "only from its own page")
        options = {"origin": origin} if origin else {"suppress_origin": True}
        expect(f"a WebSocket from {origin}", handshake_status(page, "/console/v3/kv/put", **options), 403)
    for kind in ("text/plain", "text/plain; application/json", "application/jsonp", "application/grpc", None):
        expect_text(f"the type {kind}", page.call("/kv/put", PUT, headers={"Content-Type": kind}), 403, "application/json")
    for headers in ({"Origin": FOREIGN}, {"Sec-Fetch-Site": "cross-site"}, {"Sec-Fetch-Site": "same-site"}):
        expect(f"a read with {headers}", page.get("/console/v2/keys/", headers).status, 403)
    expect("a link from another site", page.get("/console/", {"Sec-Fetch-Site": "cross-site"}).status, 200)


def check_hosts(page, known, unknown):
    for host in known + unknown:
        headers = {"Host": host, "Origin": page.origin.replace(page.address, host)}
        want = 200 if host in known else 421
        expect(f"the page at {host}", page.get("/console/", headers).status, want)
        expect(f"v3 at {host}", page.call("/kv/range", RANGE, headers=headers).status, want)
        expect(f"v2 at {host}", page.request("PUT", "/console/v2/keys/a", "value=1", {**headers, **FORM}).status // 2,
               want // 2)


def check_odd_paths(page):
    """The JSON gateway is off, so only a path that passes the guards may write."""
    for path in ("/console/../v3/kv/put", "/console/%2e%2e/v3/kv/put", "/console//v3/kv/put", "/console/./v3/kv/put",
                 "/console/v2/../v3/kv/put", "/console/v2/..%2fv3/kv/put", "/console/conclave/%2E%2E/v3/kv/put",
                 "/console/v3/%", "/console/%763/kv/put", "/%63onsole/v3/kv/put", "/console%2fv3/kv/put",
                 "//console/v3/kv/put", "/console/console/v3/kv/put", "/console/v3beta/kv/put", "/Console/v3/kv/put",
                 "/console/etcdserverpb.KV/Put", "/v3/kv/put", "/v3/kv/put?/console/"):
        status = page.request("POST", path, json.dumps(PUT), {"X-Conclave-Console": "1"}).status
        if status not in (400, 404) and not (status == 301 and path.startswith("//")):
            raise Failure(f"POST {path}: {status}")
    for path in ("/console/metrics", "/console/health", "/console/debug/vars", "/console/version"):
        expect(path, page.get(path).status, 404)


@options(not_on_etcd="etcd has no console")
def test_console_guards(target):
    metrics, proxy_metrics = f"127.0.0.1:{free_port()}", f"127.0.0.1:{free_port()}"
    flags = ["--enable-grpc-gateway=false", "--host-whitelist=*,listed.example", "--console-label=a \"b\" <c>"]
    with Cluster(target, 1, flags) as cluster, Cluster(target, 0, flags) as proxies:
        member = give_socket(set_flags(cluster.members[0], "--cors=none", f"--listen-metrics-urls=http://{metrics}"))
        cluster.start()
        proxy = start_proxy(proxies, member, "--advertise-client-urls=http://advertised.example:1",
                            f"--listen-metrics-urls=http://{proxy_metrics}")
        wait_connected(proxy)
        for node, kind in ((member, "member"), (proxy, "proxy")):
            page = Page(node.address)
            config = json.loads(page.get("/console/config").body)
            expect("the config", {**config, "version": "." in config["version"]},
                   {"version": True, "label": 'a "b" <c>', "server": kind, "name": node.name, "read_only": "",
                    "certificate_user": "", "namespace": False})
            node.wait_log(f"web console: {page.origin}/console/\n")
            check_files(page)
            check_headers(page)
            check_other_origins(page)
            check_odd_paths(page)
            check_hosts(page, ["localhost:1", "[::1]:1", "listed.example"] + ["Advertised.example:1"] * (node is proxy),
                        ["other.example", "localhost.example", "127.0.0.1.example:1", "*"])
            expect("a watch", page.first_message("/console/v3/watch", WATCH)["result"]["created"], True)
            expect("the v3 key", "kvs" in page.must("/kv/range", RANGE), False)
            expect("the v2 key", page.get("/console/v2/keys/forbidden").status, 404)
        page = Page(member.address)
        expect_text("forwarded by a proxy", page.call("/kv/put", PUT, headers={"X-Conclave-Proxy": "1"}), 404, "through this proxy")
        for path in ("/console/", "/console/config", "/console/v2/keys/"):
            expect(f"{path} at the metrics port", Page(metrics).get(path).status, 404)
            expect(f"{path} at the admin socket", curl(member, path)[0], 404)
        for address in (metrics, proxy_metrics):
            expect(f"another name at the metrics port {address}, for a browser and for a scraper",
                   [Page(address).get("/health", headers={"Host": "other.example", **browser}).status
                    for browser in ({"Accept-Language": "en"}, {})], [421, 200])
        proxies.stop()
        cluster.stop()
    return "files, headers, origins, hosts and paths"


@options(not_on_etcd="etcd has no console")
def test_console_settings(target):
    own, local, wide = f"127.0.0.1:{free_port()}", f"127.0.0.1:{free_port()}", free_port()
    with Cluster(target, 1) as cluster, Cluster(target, 0) as proxies:
        member = cluster.members[0]
        files = Path(member.dir) / "page"
        (files / "lib").mkdir(parents=True)
        for name in ("lib/a.js", "README.md", "eslint.config.js", ".hidden.js", "../outside.js"):
            (files / name).write_text("first")
        member.environment["CONCLAVE_CONSOLE_DIR"] = str(files)
        cluster.flags = ["--cors=https://front.example"]
        cluster.start()
        off = start_proxy(proxies, member, "--console=off")
        apart = start_proxy(proxies, member, f"--listen-console-urls=http://{own}", "--cors=https://front.example:443")
        exposed = start_proxy(proxies, member, f"--listen-console-urls=http://0.0.0.0:{wide}")
        strict = start_proxy(proxies, member, "--host-whitelist=only.example", "--proxy-namespace=a/", mode="readonly")
        private = start_proxy(proxies, member, "--listen-client-urls=unix://private:0", f"--listen-console-urls=http://{local}")
        wait_connected(off, apart, exposed, strict, private)

        page = Page(member.address)
        for text in ("first", "second" * 20000):
            (files / "lib/a.js").write_text(text)
            expect("a file from disk", page.get("/console/lib/a.js").body, text.encode())
        for name in ("README.md", "eslint.config.js", ".hidden.js", "../outside.js", "%2e%2e/outside.js"):
            expect(name, page.get(f"/console/{name}").status in (400, 404), True)
        expect_text("a missing page", page.get("/console/"), 404, "CONCLAVE_CONSOLE_DIR")
        member.expect_not_logged("unrecognized environment")

        for node, why in ((off, "console: off"), (apart, "listen-console-urls")):
            expect_text("the page", Page(node.address).get("/console/"), 404, why)
            expect_text("the API", Page(node.address).call("/kv/put", PUT), 404, why)
            expect("/", Page(node.address).get("/", HTML).status, 404)
        off.expect_not_logged("web console")
        apart.wait_log(f"web console: http://{own}/console/\n")
        exposed.wait_log_exactly(f"web console: http://127.0.0.1:{wide}/console/\n")
        expect("its API", Page(own).call("/kv/range", RANGE).status, 200)
        expect("a reverse proxy in cors", Page(own).call("/kv/range", RANGE, headers={"Origin": "https://front.example"}).status, 200)
        for path in ("/v3/kv/range", "/v2/keys/", "/metrics", "/version"):
            expect_text(f"{path} there", Page(own).get(path), 404, "serves only /console/")
        for what, address in (("loopback", f"127.0.0.1:{wide}"), ("a unix socket", local)):
            expect_text(f"a console that is wider than {what}", Page(address).call("/kv/range", RANGE),
                        403, "authentication is disabled")

        expect("a host that the API refuses", Page(strict.address).get("/console/").status, 421)
        config = json.loads(Page(strict.address).get("/console/config", {"Host": "only.example"}).body)
        expect("a restricted proxy", (config["read_only"], config["namespace"]), ("proxy", True))
        for flag, text in (("--console=yes", "read-only"), (f"--listen-console-urls={member.client_url}", "port of its own")):
            check = subprocess.run([*member.args(), flag, "--check-config"], capture_output=True, text=True, check=False)
            expect(f"{flag}: {check.stderr}", check.returncode != 0 and text in check.stderr, True)
        proxies.stop(settle=False)
        cluster.stop()
    return "off, a port of its own, files from disk"


def check_own_port_is_closed(page, token, status, text):
    expect("the page", (page.get("/console/").status, page.get("/console/config").status), (200, 200))
    expect_text("a write", page.call("/kv/put", PUT, token), status, text)
    expect_text("the members", page.call("/cluster/member/list", {}, token), status, text)
    expect_text("a stream", page.call("/watch", WATCH, token), status, text)
    expect("a WebSocket", text in json.dumps(page.first_message("/console/v3/watch", WATCH, token)), True)
    silent = page.socket("/console/v3/watch", token)
    expect("a WebSocket that sends nothing", text.encode() in silent.recv_frame().data, True)
    silent.shutdown()
    expect("a WebSocket of no method", page.first_message("/console/v3/missing", {}, token)["code"], 5)
    status = 401 if status == 400 else status
    expect_text("the view", page.get("/console/conclave/view", {"Authorization": token}), status, text)
    expect_text("a snapshot", page.request("POST", "/console/snapshot", f"token={token or ''}", FORM), status, text)
    expect_text("v2", page.get("/console/v2/keys/", {"Authorization": token}), 403, "v2 API is not served")


def certificate_user(page):
    return json.loads(page.get("/console/config").body)["certificate_user"]


def leave_during_login(member, pages, token):
    """Clients leave while stored cannot confirm their tokens. A request for a file shows that the server has seen them."""
    paused = member.pause(["stored"])
    try:
        for page in pages:
            clients = [page.socket("/console/v3/watch", token), page.socket("/console/v3/kv/range", token)]
            clients[0].send(json.dumps(WATCH))
            for path, body, headers in (("v3/kv/range", json.dumps(RANGE), {}), ("v3/watch", json.dumps(WATCH), {}),
                                        ("snapshot", f"token={token}", FORM)):
                clients.append(page.connect())
                clients[-1].request("POST", f"/console/{path}", body, {
                    "Origin": page.origin, "Content-Type": "application/json", "Authorization": token, **headers})
            page.get("/console/")
            for client in clients:
                client.sock.close()
            page.get("/console/")
    finally:
        member.resume(paused)


def check_own_port_serves(page, token):
    page.must("/kv/put", {"key": b64("permitted")}, token)
    created = page.first_message("/console/v3/watch", WATCH, token, cookie="token=of-another-program")["result"]
    expect("a watch", (created["created"], created.get("canceled")), (True, None))
    expect("the view", page.status("GET", "/console/conclave/view", {"Authorization": token}), 200)
    expect("a snapshot", page.request("POST", "/console/snapshot", f"token={token}", FORM).status, 200)


@options(not_on_etcd="etcd has no console")
def test_console_with_client_certificates(target):
    """Client certificates protect the store; the v2 API and cluster information are open behind them."""
    ports = [f"127.0.0.1:{free_port()}" for _ in range(2)]
    flags = ["--bcrypt-cost=4", "--enable-v2=true", "--auth-open-cluster-info", "--cors=*"]
    with Certs() as certs, Cluster(target, 1, certs.flags + flags, certs) as cluster, \
            Cluster(target, 0, certs.flags, certs) as proxies:
        certs.sign("server", "ca", "member", "subjectAltName=IP:127.0.0.1,DNS:*.certified.example")
        certs.sign("client", "ca", "root")
        member = set_flags(cluster.members[0], f"--listen-console-urls=https://{ports[0]}")
        cluster.start()
        proxy = start_proxy(proxies, member)
        wait_connected(proxy, start_proxy(proxies, member, f"--listen-console-urls=https://{ports[1]}"))
        stranger, holder = (ssl.create_default_context(cafile=certs.path("ca.pem")) for _ in range(2))
        holder.load_cert_chain(certs.path("client.pem"), certs.path("client.key"))
        pages, inside = [Page(port, stranger) for port in ports], Page(proxy.address, holder)

        check_hosts(inside, ["n1.certified.example"], ["other.example"])
        expect("an http page", inside.call("/kv/put", PUT, headers={"Origin": f"http://{proxy.address}"}).status, 403)
        for page in pages:
            check_own_port_is_closed(page, None, 403, "authentication is disabled")
            check_own_port_is_closed(page, "forged.1", 403, "authentication is disabled")
        inside.enable_auth()
        token = pages[0].login("root")
        leave_during_login(member, pages, token)
        for page in pages:
            check_own_port_is_closed(page, None, 400, "user name is empty")
            check_own_port_is_closed(page, "forged.1", 401, "invalid auth token")
            check_own_port_serves(page, token)
        inside.must("/auth/disable", {}, token)
        for page in pages:
            check_own_port_is_closed(page, token, 403, "authentication is disabled")
        expect("the key", "kvs" in inside.must("/kv/range", RANGE), False)

        inside.must("/auth/enable", {})
        proxies.stop(settle=False)
        member.stop()
        set_flags(member).start()
        page = Page(member.address, holder)
        expect("the user of an unmanaged certificate", certificate_user(page), "")
        expect_text("the certificate of root", page.call("/kv/put", PUT), 400, "user name is empty")
        page.must("/kv/range", RANGE, page.login("root"))
        login = {"Authorization": page.login("root")}
        for path, body in (("users/root", '{"user":"root","password":"secret"}'), ("enable", "")):
            expect_text(f"v2 {path}", page.request("PUT", f"/console/v2/auth/{path}", body, login), 201 if body else 200, "")
        for origin, status in ((page.origin, 200), (FOREIGN, 401)):
            expect(f"the certificate's v2 user, from {origin}", page.get("/v2/auth/users", {"Origin": origin}).status, status)
        cluster.stop()
    return "the console's own port needs a login; another origin cannot use a certificate"


@options(not_on_etcd="etcd has no console")
def test_console_on_managed_hosts(target):
    """Managed hosts have `cors: []`, and their client certificates name users over JSON too."""
    with Site(target, 1) as site:
        member, proxy, root = site.founders[0], site.add("app", "proxy"), site.add("root", "client")
        own = f"{member.ip}:{free_port()}"
        member.flags = [f"--listen-console-urls=https://{own}"]
        site.run(member, proxy)
        stranger, holder = (ssl.create_default_context(cafile=member.trust + "/ca.pem") for _ in range(2))
        holder.load_cert_chain(root.trust + "/host.pem", root.trust + "/host.key")
        local = Page(proxy.address)
        check_own_port_is_closed(Page(own, stranger), None, 403, "authentication is disabled")
        local.enable_auth()
        check_own_port_is_closed(Page(own, holder), None, 400, "user name is empty")
        for page in (Page(own, stranger), local):
            check_own_port_serves(page, page.login("root"))
        expect_text("the proxy's certificate", local.call("/kv/put", PUT), 400, "user name is empty")

        member.stop()
        member.flags = []
        site.run(member)
        page = Page(member.address, holder)
        check_other_origins(page)
        expect("the users of certificates", (certificate_user(page), certificate_user(local)), ("root", ""))
        expect("the key, as the certificate's user", "kvs" in page.must("/kv/range", RANGE), False)
        site.stop()
    return "the local proxy, a port of its own, and a certificate's user"
