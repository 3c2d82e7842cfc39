"""/conclave/activity and /conclave/space against known load."""

import collections
import contextlib
import itertools
import json
import queue
import random

from tests.cluster.shared.activity import ROUTES, WAIT_S, Client, fetch, latin_b64
from tests.cluster.shared.admin_socket import admin, curl, give_socket
from tests.cluster.shared.backups import ctl, must
from tests.cluster.shared.logins import enable_auth, wait_serving
from tests.cluster.shared.v2 import NOBODY
from tests.lib import Failure, expect, options, until
from tests.lib.harness import Cluster
from tests.lib.wire import basic
from tests.lib.wire.calls import KV, MAINT, PUT, Caller, compare, op, rng, txn
from tests.lib.wire.protobuf import fields_of, msg
from tests.load.clock import Clock

CACHE_S = 60
LOAD_S = 7  # Load that is older than ten seconds may have left the window.
COLUMNS = ("requests", "writes", "bytes_in", "bytes_out")

ROOT = basic("root:pw")


def report(node, path, headers=None):
    status, body = fetch(node, path, headers)
    expect(f"{path}: {body}", status, 200)
    return json.loads(body)


def activity(node, headers=None, missing=()):
    def attempt():
        found = report(node, "/conclave/activity", headers)
        return sorted(found["missing"]) == list(missing) and found
    return until(f"activity without {missing}", attempt, WAIT_S)


@contextlib.contextmanager
def cluster_and_proxy(target, size, flags=()):
    with Clock() as clock, Cluster(target, size, flags) as cluster, Cluster(target, 1) as proxies:
        give_socket(cluster.members[0])
        for node in cluster.members + proxies.members:
            node.environment |= clock.environment
        proxies.discovery = ["--proxy=on", *cluster.start().way()]
        proxies.members[0].launch()
        wait_serving(proxies.members[0])
        yield cluster, proxies, clock


def measure(clock, node, load, headers=None):
    """Returns the result of load() and the report that covers it."""
    activity(node, headers)
    with clock.within(LOAD_S):
        began = clock.read()
        result = load()
        took = clock.read() - began
        found = activity(node, headers)
    expect(f"the window covers a load of {took:.3f} s: {found}", found["window_seconds"] + 0.005 >= took)
    return result, found


def row(found, field, name):
    for candidate in found[field]:
        if candidate["name"] == name:
            return candidate
    raise Failure(f"{name} is not among the {field}: {found}")


def expect_row(found, field, name, rates):
    got = row(found, field, name)
    for column, rate in rates.items():
        if abs(got[column] - rate) > 0.01 + rate * 0.005:
            raise Failure(f"{field} {name}: expected {column} {rate:.3f}, got {got} in {found['window_seconds']} s")


def counted(found, field, name, column):
    """Only for one gatewayd, whose window is the report's."""
    return round(row(found, field, name)[column] * max(found["window_seconds"], 1))


def expect_counts(found, field, name, **counts):
    expect(f"{field} {name}", {column: counted(found, field, name, column) for column in counts}, counts)


def random_load(cluster, tokens, seed):
    """Returns what each client has sent: {address: {(list, name): Counter}}."""
    chance, sent = random.Random(seed), {}
    for i, member in enumerate(cluster.members * 2):
        user = chance.choice(sorted(tokens))
        with Client(member, f"127.0.1.{i + 2}", {"Authorization": tokens[user]}) as client:
            mine = sent[client.source] = collections.defaultdict(collections.Counter)
            for _ in range(chance.randrange(8, 16)):
                prefix = f"/load/{chance.choice('abcd')}/"
                key, value = f"{prefix}k/{chance.randrange(99)}", "v" * chance.randrange(1, 3000)
                if is_write := chance.random() < 0.4:
                    client.v3("kv/put", key=latin_b64(key), value=latin_b64(value))
                else:
                    client.v3("kv/range", key=latin_b64(key))
                size = len(msg((1, key), (2, value)) if is_write else msg((1, key)))
                for place in ("clients", client.source), ("users", user), ("prefixes", prefix):
                    mine[place].update(requests=1, writes=int(is_write), bytes_in=size)
    return sent


def check_sums(sent, found):
    """Each gatewayd has a window of its own. A client's request rate reveals it, and all else must agree."""
    wanted = collections.defaultdict(collections.Counter)
    for address, places in sent.items():
        scale = row(found, "clients", address)["requests"] / places["clients", address]["requests"]
        if scale > 1.005 / max(found["window_seconds"], 1):
            raise Failure(f"{address} is counted too often: {found}")
        for place, counts in places.items():
            wanted[place].update({column: count * scale for column, count in counts.items()})
    for (field, name), rates in wanted.items():
        expect_row(found, field, name, rates)
    for column in COLUMNS:
        if abs(sum(r[column] for r in found["clients"]) - found["total"][column]) > 0.1:
            raise Failure(f"the clients' {column} do not add up: {found}")


def add_writers(member):
    """Returns tokens by name. Call it before the counting starts, or the logins count too."""
    names = "web", "job"
    with Client(member) as client:
        def login(name, password):
            return client.v3("auth/authenticate", name=name, password=password)["token"]

        client.headers = {"Authorization": login("root", "pw")}
        for name in names:
            client.v3("auth/user/add", name=name, password="p")
            client.v3("auth/user/grant", user=name, role="root")
        return {name: login(name, "p") for name in names}


def check_refusals(nodes):
    for node, path in itertools.product(nodes, ROUTES):
        for headers, status in ({}, 401), (basic("root:x"), 401), (basic("ann:a"), 403), (ROOT, 200):
            got, body = fetch(node, path, headers)
            expect(f"{path} with {headers}", (got, b"/load" in body and got != 200), (status, False))


@options(not_on_etcd="etcd has no such route", seeds=[1], long_seeds=range(1, 6))
def test_activity_of_a_cluster(target, seed):
    with cluster_and_proxy(target, 3, ["--bcrypt-cost=4", "--gateway-count=2"]) as (cluster, proxies, clock):
        first, proxy = cluster.members[0], proxies.members[0]
        enable_auth(first)
        for member in cluster.members:
            until("auth is enabled", lambda m=member: fetch(m, ROUTES[1])[0] == 401, WAIT_S)
        tokens = add_writers(first)
        sent, found = measure(clock, proxy, lambda: random_load(cluster, tokens, seed), ROOT)
        expect("the members", sorted(found["members"]), ["n1", "n2", "n3"])
        check_sums(sent, found)
        check_refusals([first, proxy])
        proxies.stop()
        cluster.members[2].stop()
        expect("the members", sorted(activity(first, ROOT, ["n3"])["members"]), ["n1", "n2"])
        cluster.members[1].stop()
        with Client(first, headers=ROOT) as client:
            status, body = client.ask("GET", "/conclave/activity")
        expect("a password without a quorum", (status, b"there is no quorum" in body), (503, True))

        def own_report():
            status, body = curl(first, "/conclave/activity")
            return status == 200 and sorted(json.loads(body)["missing"]) == ["n2", "n3"] and json.loads(body)
        expect("the members without a quorum", until("activity at the admin socket", own_report, WAIT_S)["members"], ["n1"])
        must(0, "; missing: n", *admin(first), "top", "--interval=1s")
        cluster.stop()


class Streams:
    """A v3 watch and a v2 watch, which are opened before the counting starts and stay open."""

    def __init__(self, member, caller):
        self.requests = queue.Queue()
        self.v3 = caller.channel.stream_stream("/etcdserverpb.Watch/Watch")(iter(self.requests.get, None))
        self.client = Client(member, "127.0.0.3")
        self.v2 = self.client.open("GET", "/v2/keys/old/events?wait=true&recursive=true&stream=true")

    def watch(self, prefix):
        self.requests.put(msg((1, rng(prefix, prefix[:-1] + "0"))))
        next(self.v3)

    def close(self):
        self.requests.put(None)
        self.v3.cancel()
        self.client.http.close()


def v3_load(caller, streams):
    """Returns the counts that each prefix should have."""
    wanted = collections.defaultdict(collections.Counter)

    def call(prefix, path, request, writes):
        size = len(caller.must(path, request))
        wanted[prefix].update(requests=1, writes=writes, bytes_in=len(request), bytes_out=size)

    for i in range(5):
        call("/big/", KV + "Put", msg((1, f"/big/{i}"), (2, "x" * 500_000)), 1)
    call("/big/", KV + "Range", rng("/big/", "/big0"), 0)
    call("/txn/", KV + "Txn", txn([compare("/guard/k")], [op(PUT, msg((1, "/txn/k")))]), 1)
    call("/guard/", KV + "Txn", txn([compare("/guard/k")]), 0)
    call("/locks/l/", "/v3lockpb.Lock/Lock", msg((1, "/locks/l")), 1)
    call("/\\x1b[1m\\xff\\\\/", KV + "Put", msg((1, "/\x1b[1m\xff\\/k".encode("latin-1"))), 1)
    refused = msg((1, "/refused/k"), (3, 77))
    caller.call(KV + "Put", refused)
    wanted["/refused/"].update(requests=1, writes=1, bytes_in=len(refused), bytes_out=0)

    streams.watch("/w/")
    caller.must(KV + "Put", msg((1, "/w/deep/k"), (2, "x" * 40_000)))
    events = msg((11, fields_of(next(streams.v3))[11]))
    wanted["/w/"].update(requests=1, writes=0, bytes_out=len(events))
    return wanted


def v2_load(member, streams):
    wanted = collections.defaultdict(collections.Counter)
    form = {"Content-Type": "application/x-www-form-urlencoded"}
    with Client(member, headers=form) as client:
        for method, key, body in [("PUT", f"k{i}", "value=" + "x" * 100_000) for i in range(3)] + [("GET", "", "")]:
            path = f"/v2/keys/two/%61/{key}"
            size = len(client.ask(method, path, body)[1])
            wanted["/two/a/ (v2)"].update(requests=1, writes=int(method == "PUT"), bytes_in=len(path + body), bytes_out=size)
        client.ask("PUT", "/v2/keys/old/events/k", "value=" + "x" * 9000)
    return wanted, len(streams.v2.readline())


def proxied_load(member, proxy):
    claim = {"X-Forwarded-For": "192.0.2.1"}
    with Client(proxy, "127.0.1.7", claim) as behind, Client(member, "127.0.1.8", claim) as direct:
        for client in behind, behind, direct:
            client.v3("kv/put", key=latin_b64("p"))
            client.ask("GET", "/v2/keys/p")


def probe_load(caller):
    """What a proxy sends to check a member, at times that a test cannot choose."""
    caller.first_of_stream("/etcdserverpb.Watch/Watch", msg((1, rng("b", "a"))), WAIT_S)
    caller.must(KV + "Range", rng("\0"))


def keep_alive_load(member):
    """One write, and three messages to one stream."""
    with Client(member, "127.0.1.9") as client:
        message = json.dumps({"ID": client.v3("lease/grant", TTL=600)["ID"]})
        status, body = client.ask("POST", "/v3/lease/keepalive", message * 3)
    expect(f"keep-alives: {body}", (status, body.count(b'"TTL"')), (200, 3))


@options(not_on_etcd="etcd has no such route")
def test_activity_of_all_protocols(target):
    with cluster_and_proxy(target, 1, ["--trusted-proxies=127.0.0.1"]) as (cluster, proxies, clock):
        member = cluster.members[0]
        with Caller(member) as caller:
            streams = Streams(member, caller)
            expect("before anybody has asked", activity(member)["prefixes"], [])

            def load():
                proxied_load(member, proxies.members[0])
                probe_load(caller)
                keep_alive_load(member)
                v2, event_bytes = v2_load(member, streams)
                return event_bytes, {**v3_load(caller, streams), **v2}
            (event_bytes, wanted), found = measure(clock, member, load)
            streams.close()
        for prefix, counts in wanted.items():
            expect_counts(found, "prefixes", prefix, **counts)
        expect_counts(found, "clients", "127.0.1.7", requests=4, writes=2)
        expect_counts(found, "clients", "127.0.1.8", requests=2, writes=1)
        expect_counts(found, "clients", "127.0.1.9", requests=4, writes=1)
        expect_counts(found, "clients", "127.0.0.3", requests=0)
        expect("the prefixes of probes", {r["name"] for r in found["prefixes"]} & {"b", "\\x00"}, set())
        if not event_bytes <= counted(found, "clients", "127.0.0.3", "bytes_out") <= event_bytes + 9500:
            raise Failure(f"a v2 event has {event_bytes} bytes: {found['clients']}")
        expect("the users", found["users"], [])
        proxies.stop()
        cluster.stop()
    return f"{len(wanted)} prefixes are exact"


@options(not_on_etcd="etcd has no such route")
def test_activity_of_health_checks(target):
    with cluster_and_proxy(target, 1) as (cluster, proxies, clock):
        member, asked = cluster.members[0], itertools.count(1)

        def has_checks_of_proxy():
            """The proxy has the address of this test, whose own requests are all that may count for it."""
            now = activity(member)
            counts = collections.Counter({r["name"]: counted(now, "clients", r["name"], "requests") for r in now["clients"]})
            expect(f"the clients {counts}", counts["127.0.0.1"] <= next(asked), True)
            return counts["(health checks)"] >= 16
        until("the proxy's checks are counted", has_checks_of_proxy, WAIT_S, pause_s=0.5)

        def load():
            with Client(member, "127.0.1.2") as monitor, Client(member, "127.0.1.3") as flood:
                for path in "/health", "/livez", "/readyz/linearizable_read", "/version", "/health?" + "x" * 300:
                    monitor.ask("GET", path)
                with clock.within(1):  # It then spans at most two periods, of which one may pass for routine.
                    for _ in range(400):
                        flood.ask("GET", "/livez")

        _, found = measure(clock, member, load)
        expect_counts(found, "clients", "127.0.1.2", requests=2)
        expect(f"the flood in {found}", counted(found, "clients", "127.0.1.3 (health checks)", "requests") >= 280, True)
        expect("a row for routine checks", "127.0.1.2 (health checks)" in str(found), False)
        must(0, "(health checks)", *ctl(member), "top", "--interval=1s")
        proxies.stop()
        cluster.stop()
    return "a proxy, a monitor and a flood"


def check_space(member, caller, model):
    """model: {prefix: ({key: bytes}, bytes of history)}"""
    wanted = {prefix: {"name": prefix, "keys": len(live), "bytes": sum(live.values()) + history[0],
                       "history_bytes": history[0]} for prefix, (live, history) in model.items() if live or history[0]}
    last = {}

    def agrees():
        last.update(report(member, "/conclave/space"))
        return {r["name"]: r for r in last["prefixes"] if "v2" not in r["name"]} == wanted
    until(lambda: f"{last} becomes {wanted}", agrees, CACHE_S + WAIT_S)
    sizes = [r["bytes"] for r in last["prefixes"]]
    expect("the order", sizes, sorted(sizes, reverse=True))
    in_use = fields_of(caller.must(MAINT + "Status", b""))[9][0]
    expect("the total", (last["bytes"], sum(sizes), last["exact"]), (in_use, in_use, True))
    expect("the v2 keys", row(last, "prefixes", "/old/dir/ (v2)")["keys"], 2)
    return int(last["revision"])


def outlast_stored(member):
    """Requests wait for a stored that hangs and then dies. Most of their clients leave first."""
    member.pause(["stored"])
    with Client(member) as patient:
        patient.http.request("GET", "/conclave/space")
        for _ in range(5):
            with Client(member) as leaving:
                leaving.http.request("GET", "/conclave/space")
                with Client(member) as later:
                    later.ask("GET", "/version")
        member.kill_and_recover("stored")
        expect("a request that waited for stored", patient.http.getresponse().status, 200)


@options(not_on_etcd="etcd has no such route", seeds=[1], long_seeds=range(1, 6))
def test_space_by_prefix(target, seed):
    chance = random.Random(seed)
    forms = {"/registry/pods/": "/registry/pods/ns/{}", "/app/": "/app/{}", "job": "job{}", "/users/": "/users/900{}/a"}
    model = {prefix: ({}, [0]) for prefix in forms}
    with Cluster(target, 1).start() as cluster, Caller(cluster.members[0]) as caller:
        member = cluster.members[0]
        expect("an empty keyspace", report(member, "/conclave/space")["prefixes"], [])
        for key in "a", "sub/b", "a":
            NOBODY.must(member, "PUT", "keys/old/dir/" + key, "value")
        for _ in range(150):
            prefix = chance.choice(sorted(forms))
            key, (live, history) = forms[prefix].format(chance.randrange(8)), model[prefix]
            history[0] += live.pop(key, 0)
            if chance.random() < 0.2:
                caller.must(KV + "DeleteRange", rng(key))
            else:
                caller.must(KV + "Put", msg((1, key), (2, "v" * chance.randrange(1, 2000))))
                live[key] = len(fields_of(caller.must(KV + "Range", rng(key)))[2][0])
        check_space(member, caller, model)
        outlast_stored(member)
        revision = check_space(member, caller, model)
        caller.must(KV + "Compact", msg((1, revision), (2, 1)))
        check_space(member, caller, {prefix: (live, [0]) for prefix, (live, _) in model.items()})
        cluster.stop()
