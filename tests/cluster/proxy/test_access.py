"""Certificates on both sides of a proxy, and the rules for its clients."""

import json
import os
import socket

from tests.cluster.shared.auth import add_users, login
from tests.cluster.shared.proxy import before
from tests.lib import expect, until
from tests.lib.certificates import Certs, curl, loaded, run
from tests.lib.harness import Cluster
from tests.lib.wire import http_request, http_response, websocket_request
from tests.lib.wire.calls import KV, Caller, rng


def showing(certs, name):
    return ["--cert", certs.path(f"{name}.pem"), "--key", certs.path(f"{name}.key")]


def test_proxy_tls(target):
    """The proxy's certificate names root, and no client profits from that. Then all certificates change."""
    with Certs() as certs, Cluster(target, 1, [*certs.flags, "--bcrypt-cost=4"], tls=certs) as cluster, \
            Cluster(target, 1, tls=certs) as proxies:
        certs.sign("server", "ca", "root")
        member, proxy = cluster.start().members[0], proxies.members[0]
        files = {"cert-file": certs.path("server.pem"), "key-file": certs.path("server.key"),
                 "trusted-ca-file": certs.path("bundle.pem")}
        config = os.path.join(proxy.dir, "proxy.yaml")
        with open(config, "w", encoding="utf-8") as f:
            json.dump({"proxy": "on", "data-dir": proxy.data_dir, "listen-client-urls": proxy.client_url,
                       "initial-cluster": cluster.way()[1], "peer-transport-security": files,
                       "client-transport-security": {**files, "allowed-cn": ["somebody"]}}, f)
        proxy.args = lambda: [target.program, "--config-file", config]
        proxies.start()
        expect("a name that is not allowed is served",
               curl(certs, proxy.client_url + "/version", *showing(certs, "server")).returncode == 0, False)
        with Caller(proxy, credentials=certs.credentials()) as c:
            add_users(c)
            token = login(c, "root", "pw-root")
            for count in (0, 80):  # more header fields than the proxy passes on
                c.metadata = [(f"field-{i}", "1") for i in range(count)] + [("grpcgateway-accept", "x")]
                expect("a client without a token", c.call(KV + "Range", rng("a"))[0][1],
                       "etcdserver: user name is empty")

        def read(*more):
            return curl(certs, proxy.client_url + "/v3/kv/range", "-d", '{"key":"YQ=="}',
                        *showing(certs, "client"), *more).stdout

        expect("JSON without a token is refused", "user name is empty" in read(), True)
        expect("JSON with a token is served", "revision" in read("-H", f"Authorization: {token}"), True)
        certs.authority("next")
        certs.sign("server", "next", "root")
        certs.sign("client", "next", "somebody")
        certs.bundle("next")
        member.kill("gatewayd")
        until("both sides have the new certificates", lambda: "user name is empty" in read())
        for side in ("client", "member", "peer"):
            loaded(proxy, side, 1)
        proxies.stop()
    return "3 sets of files reloaded"


def test_proxy_auto_tls(target):
    """With peer-auto-tls the list of members is taken unverified, but requests need the explicit setting."""
    flags = ["--auto-tls", "--peer-auto-tls"]
    with Cluster(target, 1, flags, tls=True) as cluster, Cluster(target, 1, flags, tls=True) as proxies:
        member, proxy = cluster.members[0], before(cluster, proxies).members[0]
        member.launch()
        proxy.launch()
        until("the member is known and not trusted", lambda: f"{member.client_url} cannot be reached" in proxy.log())
        proxy.wait_log("auto-tls need proxy-insecure-skip-tls-verify")
        proxy.stop()
        proxies.flags.append("--proxy-insecure-skip-tls-verify")
        proxy.launch()
        health = ["curl", "-s", "--cacert", f"{proxy.data_dir}/fixtures/client/cert.pem", proxy.client_url + "/health"]
        until("the proxy serves with its own certificate", lambda: '"true"' in run(health).stdout)
        proxies.stop()
    return "both sides"


def test_proxy_at_a_wrong_port(target):
    with Cluster(target, 1).start() as plain, Certs() as certs, \
            Cluster(target, 1, certs.flags, tls=certs).start() as secure, Cluster(target, 3) as proxies:
        m = secure.members[0]
        question = "check that this is a client port, and that its scheme is http)"
        mistakes = ((f"--proxy-endpoints={plain.members[0].peer_url}", question),
                    (f"--proxy-endpoints=http://{m.address}", question),
                    (f"--initial-cluster=a=http://127.0.0.1:{m.peer_port}", "Is its scheme http?"))
        for proxy, (flag, _) in zip(proxies.members, mistakes):
            proxy.own_way = ["--proxy=on", flag]
            proxy.launch()
        for proxy, (flag, hint) in zip(proxies.members, mistakes):
            until(f"a hint for {flag}", lambda proxy=proxy, hint=hint: hint in proxy.log())
    return "3 mistakes"


def test_proxy_browsers(target):
    """cors and host-whitelist hold for forwarded requests and for streams that end at the proxy."""
    listed, every, none = ["--cors", "http://ours"], ["--cors", "*"], []
    for of_member, of_proxy in ((listed, every), (every, listed), (none, every), (every, none)):
        rows = [("Origin: http://ours:80", "200", True), ("Origin: http://ours", "200", True),
                ("Origin: http://other", "403", False)]
        with Cluster(target, 1, of_member).start() as cluster, \
                Cluster(target, 1, [*of_proxy, "--host-whitelist", "127.0.0.1,named"]) as proxies:
            proxy = before(cluster, proxies).start().members[0]
            if none in (of_member, of_proxy):
                rows = [("Origin: http://other", "403", False), (f"Origin: {proxy.client_url}", "200", None)]
            for path in ("/v3/lease/leases", "/v3/lease/keepalive"):
                for header, status, may_read in [*rows, ("Host: other", "421", False)]:
                    answer = run(["curl", "-si", "-d", "{}", "-H", header, proxy.client_url + path]).stdout
                    what = f"{path} with {header}, member {of_member}, proxy {of_proxy}"
                    expect(what, answer.split()[1], status)
                    if may_read is not None:
                        expect(what, "Allow-Origin" in answer, may_read)
                own = run(["curl", "-si", "-d", "{}", "-H", "Origin: http://named", "-H", "Host: named", proxy.client_url + path])
                expect(f"{path} from the proxy's own origin", own.stdout.split()[1], "403" if none in (of_member, of_proxy) else "200")
            proxies.stop()
    return "36 requests"


def test_dns_rebinding(target):
    """Unless cors is *, a page is refused whose own name leads to the member, or to a proxy before it."""
    def expect_status(node, headers, status, requests):
        for method, path, body in requests:
            with socket.create_connection(("127.0.0.1", int(node.address.split(":")[1])), 30) as sock:
                sock.sendall(http_request(method, path, body, headers))
                response = http_response(sock)
                what = f"{method} {path} with {headers} at {node.client_url}, member {of_member}, proxy {of_proxy}"
                expect(what, response.status, status)
                if status == 421:
                    expect(f"{what} names the setting", b"host-whitelist" in response.read())

    reads = [("GET", "/v2/keys/", b"")]
    writes = [("POST", "/v3/kv/put", {"key": "YQ=="}), ("DELETE", "/v2/keys/a", b"")]
    listed, names = ["--cors=http://ours:80"], ["--enable-v2", "--host-whitelist=*,named"]
    browser = {"Accept-Language": "en"}
    every = ["--cors=*"]
    for of_member, of_proxy in ((listed, every), (every, listed), ([], every), ([], []), (["--cors="], [])):
        with Cluster(target, 1, [*of_member, *names]).start() as cluster, Cluster(target, 1, [*of_proxy, *names]) as proxies:
            proxy = before(cluster, proxies).start().members[0]
            for node in [proxy, *cluster.members] if of_member != every else [proxy]:
                for page in (browser, {"Accept-Language": ""}, browser | {"X-Conclave-Proxy": "1", "Via": "1.1 squid"},
                             browser | {"X-Forwarded-Host": "named"}, {"User-Agent": "Mozilla/5.0 (KHTML, like Gecko) HeadlessChrome"}):
                    expect_status(node, {"Host": "rebound:1", **page}, 421, reads)
                expect_status(node, browser | {"X-Forwarded-Host": "named:1, rebound"}, 421,
                              [*reads, ("GET", "/console/v2/keys/", b"")])
                for client in ({"Host": "any", "User-Agent": "curl/8"}, browser | {"Host": "named"}, browser | {"Host": "[::1]:1"},
                               browser | {"Host": "any", "Sec-Fetch-Mode": "cors"}):
                    expect_status(node, client, 200, reads)
                for agent, status in ({}, 101), ({"User-Agent": "Mozilla/5.0 Gecko/20100101"}, 421 if listed in (of_member, of_proxy) else 403):
                    with socket.create_connection(("127.0.0.1", int(node.address.split(":")[1])), 30) as sock:
                        sock.sendall(websocket_request("/v3/watch", {"Host": "any", "Origin": "http://any", **agent}))
                        if status == 101 or node is not proxy or of_proxy != every:  # Otherwise only the stream is refused.
                            expect(f"a WebSocket with {agent}, member {of_member}, proxy {of_proxy}", int(sock.recv(4096).split()[1]), status)
                embedded = {"Sec-Fetch-Mode": "no-cors", "Sec-Fetch-Site": "cross-site", "Sec-Fetch-Dest": "script"}
                expect_status(node, embedded, 403, reads)
                expect_status(node, embedded | {"Sec-Fetch-Mode": "navigate", "Sec-Fetch-Dest": "document"}, 200, reads)
                if listed not in (of_member, of_proxy):
                    continue
                for page in {"Host": "rebound"}, {"X-Forwarded-Host": "rebound"}:
                    expect_status(node, {"Origin": "http://rebound", **page}, 421, writes)
                for origin, host in ("http://named", "named"), ("http://ours", "any"), ("https://front", "front"):
                    expect_status(node, browser | {"Origin": origin, "Host": host}, 200, reads + writes[:1])
            if of_member == every:
                expect_status(cluster.members[0], browser | {"Host": "any"}, 200, reads)
            proxies.stop()
    return "unknown names are refused for browsers only"
