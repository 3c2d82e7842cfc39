"""The console permits exactly what the API permits: every method of methods.def, with every kind of
caller, at every kind of deployment. The oracle is the response of the plain API.

Each pair is compared over HTTP, and a sample that the seed selects also over a WebSocket.
"""

import json
import random
import re

from tests.cluster.shared.console_client import FORM, Page, expect_text, set_flags, start_proxy, wait_connected
from tests.lib import TOP, Failure, expect, options, until
from tests.lib.harness import Cluster
from tests.lib.ports import free_port
from tests.lib.wire import b64

READ_ONLY = (7, "the console is read-only (console: read-only)")
PROXY_READ_ONLY = (12, "httpproxy: this proxy is read-only")
MINE, MISSING = b64("app/k"), "12345"
READ, WRITE = {"request_range": {"key": MINE}}, {"request_put": {"key": MINE}}
LEADER = {"name": b64("app/e"), "key": b64("app/e/none"), "rev": "1", "lease": MISSING}

# Each request has the same result when it is repeated. A method without a row is called with {}.
REQUESTS = {
    "range": [{"key": MINE}, {"key": b64("other")}],
    "put": [{"key": MINE}, {"key": b64("other")}],
    "delete": [{"key": b64("app/gone")}],
    "txn": [{"success": [READ]}, {"success": [WRITE]}, {"failure": [{"request_txn": {"failure": [WRITE]}}]}],
    "compact": [{"revision": "99999999"}],
    "watch": [{"create_request": {"key": MINE}}, {"create_request": {"key": b64("other")}}],
    "lease_grant": [{"TTL": "600"}],
    "member_add": [{"peerURLs": ["not a URL"]}],
    "member_update": [{"ID": MISSING, "peerURLs": ["not a URL"]}],
    "alarm": [{}, {"action": "DEACTIVATE", "memberID": MISSING, "alarm": "NOSPACE"}],
    "move_leader": [{"targetID": MISSING}],
    "authenticate": [{"name": "app", "password": "secret"}],
    "user_add": [{"name": "app", "password": "secret"}],
    "user_get": [{"name": "app"}],
    "user_passwd": [{"name": "missing", "password": "secret"}],
    "role_add": [{"name": "app"}],
    "role_get": [{"role": "app"}],
    "role_grant": [{"name": "missing", "perm": {"key": MINE}}],
    "unlock": [{"key": b64("app/l/none")}],
    **{name: [{"ID": MISSING}] for name in
       ("lease_revoke", "lease_keep_alive", "lease_ttl", "member_remove", "member_promote")},
    **{name: [{"name": "missing", "role": "app"}] for name in ("user_delete", "user_revoke")},
    "user_grant": [{"user": "missing", "role": "app"}],
    **{name: [{"role": "missing"}] for name in ("role_delete", "role_revoke")},
    **{name: [{"name": b64("app/l"), "lease": MISSING}] for name in ("lock", "campaign")},
    **{name: [{"name": b64("app/e")}] for name in ("leader", "observe")},
    **{name: [{"leader": LEADER}] for name in ("proclaim", "resign")},
}
# Its result depends on which member leads, and a proxy retries it for seconds at a follower.
NEEDS_LEADER = "move_leader"


def calls():
    """(method, JSON path, request) for each method that has a JSON path."""
    table = (TOP / "lib/api/methods.def").read_text()
    rows = re.findall(r'^METHOD\((\w+),.*?, "(/[^"]*)"', table, re.M)
    expect("rows for unknown methods", set(REQUESTS) - {name for name, _ in rows}, set())
    return [(name, path, request) for name, path in rows for request in REQUESTS.get(name, [{}])]


def result_of(message):
    """(code, text); a watch reports its refusal in a response."""
    if "error" in message:
        error = message["error"] if isinstance(message["error"], dict) else message
        return error["code"], error["message"]
    return 0, message.get("result", {}).get("cancel_reason", "")


def call(page, root, path, request, token):
    response = page.call(path, request, token, root)
    if root != "/v3" and any(h.lower().startswith(("access-control-", "www-auth")) for h in response.headers):
        raise Failure(f"{path} has the headers {response.headers.keys()}")
    return result_of(json.loads(response.body))


def add_accounts(page):
    """Returns the callers' tokens. Elections have a leader, also in the namespace, so that Observe responds."""
    lease = page.must("/lease/grant", {"TTL": "600"})["ID"]
    page.must("/auth/role/add", {"name": "app"})
    for prefix in ("app", "ns/app"):
        page.must("/election/campaign", {"name": b64(prefix + "/e"), "lease": lease})
        page.must("/auth/role/grant", {"name": "app", "perm": {"permType": "READWRITE", "key": b64(prefix + "/"),
                                                               "range_end": b64(prefix + "0")}})
    page.add_user("app", "app")
    page.enable_auth()
    return {"anonymous": None, "forged": "forged.1", "app": page.login("app"), "root": page.login("root")}


def compare(name, console, oracle, callers, rng, refuses=lambda *_: None):
    """`refuses` returns the console's own refusal of a call, if it has one. Returns the expected results."""
    results = {}
    for caller, token in callers.items():
        for method, path, request in calls():
            if caller == "root" and method in ("auth_disable", NEEDS_LEADER):
                continue
            key = caller, path, json.dumps(request)
            want = results[key] = refuses(method, key) or call(oracle, "/v3", path, request, token)
            expect(f"{name}: {key}", call(console, "/console/v3", path, request, token), want)
            if "password" not in request and rng.random() < (1 if want == READ_ONLY else 0.2):
                got = result_of(console.first_message("/console/v3" + path, request, token))
                expect(f"{name}: {key} over a WebSocket", got, want)
    return results


def compare_http(name, console, oracle, callers):
    """The routes that are not v3 calls. The v2 API is closed, because v3 authentication is enabled."""
    requests = [("GET", "/v2/keys/"), ("PUT", "/v2/keys/k"), ("DELETE", "/v2/keys/k"), ("GET", "/v2/members"),
                ("DELETE", "/v2/members/3039"), ("GET", "/v2/auth/users"), ("GET", "/v2/stats/self"),
                ("GET", "/conclave/view"), ("GET", "/conclave/samples"), ("GET", "/conclave/activity")]
    for caller, token in callers.items():
        for verb, path in requests:
            headers = {"Authorization": token, **FORM}
            expect(f"{name}: {caller} {verb} {path}", console.status(verb, "/console" + path, headers),
                   oracle.status(verb, path, headers))
        got = console.request("POST", "/console/snapshot", f"token={token or ''}", FORM).status
        expect(f"{name}: the snapshot of {caller}", got, oracle.call("/maintenance/snapshot", {}, token, "/v3").status)


@options(not_on_etcd="etcd has no console", seeds=[1], long_seeds=range(1, 6))
def test_console_permits_what_the_api_permits(target, seed):
    rng = random.Random(seed)
    no_json = "--enable-grpc-gateway=false"
    with Cluster(target, 3, ["--bcrypt-cost=4", "--election-timeout=3000"]) as cluster, Cluster(target, 0) as proxies:
        first, closed, locked = cluster.members
        set_flags(closed, no_json)
        set_flags(locked, "--console=read-only")
        cluster.start()
        own_port = f"127.0.0.1:{free_port()}"
        started = {
            "proxy": start_proxy(proxies, first),
            "read-only proxy": start_proxy(proxies, first, mode="readonly"),
            "namespace": start_proxy(proxies, first, "--proxy-namespace=ns/"),
            "proxy without JSON": start_proxy(proxies, first, no_json),
            "proxy of a member without JSON": start_proxy(proxies, closed),
            "read-only console at a proxy": start_proxy(proxies, first, "--console=read-only"),
            "own port": start_proxy(proxies, first, "--client-cert-auth", f"--listen-console-urls=http://{own_port}"),
        }
        wait_connected(*started.values())
        at = {name: Page(node.address) for name, node in
              {**started, "member": first, "member without JSON": closed, "read-only console": locked}.items()}
        callers = add_accounts(at["member"])
        for m in cluster.members:
            until(f"{m.name} knows the tokens",
                  lambda m=m: Page(m.address).call("/auth/status", {}, callers["root"]).status == 200)

        results = {}
        for name in ("member", "proxy", "read-only proxy", "namespace"):
            results[name] = compare(name, at[name], at[name], callers, rng)
            compare_http(name, at[name], at[name], callers)
        for name, oracle in (("member without JSON", "member"), ("proxy without JSON", "proxy"),
                             ("proxy of a member without JSON", "proxy")):
            compare(name, at[name], None, callers, rng, lambda _, key, known=results[oracle]: known[key])
            compare_http(name, at[name], at[oracle], callers)
            expect_text(f"{name}: /v3", at[name].call("/kv/range", {"key": MINE}, callers["root"], "/v3"), 404, "")
        # A read-only proxy is the oracle for what counts as a write.
        writes = {key for key, result in results["read-only proxy"].items() if result == PROXY_READ_ONLY}
        for name in ("read-only console", "read-only console at a proxy"):
            compare(name, at[name], at[name], callers, rng, lambda _, key: key in writes and READ_ONLY)
            for verb in ("PUT", "POST", "DELETE"):
                expect_text(f"{name}: v2 {verb}", at[name].request(verb, "/console/v2/keys/k", "value=1", FORM), 403,
                            READ_ONLY[1])
        strangers = {"anonymous": (3, "etcdserver: user name is empty"), "forged": (16, "etcdserver: invalid auth token")}
        compare("own port", Page(own_port), None, callers, rng,
                lambda method, key: method != "authenticate" and strangers.get(key[0]) or results["proxy"][key])

        permitted = sum(result == (0, "") for result in results["member"].values())
        if permitted < 30 or len(writes) < 100:
            raise Failure(f"the requests prove little: {permitted} are permitted, {len(writes)} are writes")
        proxies.stop(settle=False)
        cluster.stop(settle=False)
    return f"seed {seed}: {len(results['member'])} calls at 10 deployments; a member permits {permitted}"
