"""Runs a real kube-apiserver on three members with client certificates, directly and through a proxy, while the
leader is killed and restarted. A migration begins on Debian's etcd, or on the one in CLUSTER_ETCD.

    ./check tests/kubernetes/test_apiserver.py --with programs=DIRECTORY

The directory has kube-apiserver and kube-controller-manager 1.34. Each mode takes six minutes, most of them idle.
"""

import contextlib
import json
import os
import random
import threading

from tests.kubernetes.control_plane import WAIT_S, ApiError, ControlPlane
from tests.lib import expect, options, throughout, until
from tests.lib.certificates import Certs
from tests.lib.harness import Cluster, Member, Target

CORE = "/api/v1/namespaces/shop"
APPS = "/apis/apps/v1/namespaces/shop"
WIDGETS = "/apis/example.com/v1/namespaces/shop/widgets"
# The old name, which etcd 3.5 knows too. Without it, a quiet watch falls behind the compaction.
PROGRESS = "--experimental-watch-progress-notify-interval=5s"
KILLS, WRITES_PER_PHASE = 3, 40
CRD = {"metadata": {"name": "widgets.example.com"},
       "spec": {"group": "example.com", "scope": "Namespaced", "names": {"plural": "widgets", "kind": "Widget"},
                "versions": [{"name": "v1", "served": True, "storage": True, "schema": {
                    "openAPIV3Schema": {"type": "object", "x-kubernetes-preserve-unknown-fields": True}}}]}}
DEPLOYMENT = {"metadata": {"name": "web"}, "spec": {
    "replicas": 3, "selector": {"matchLabels": {"app": "web"}},
    "template": {"metadata": {"labels": {"app": "web"}}, "spec": {"containers": [
        {"name": "web", "image": "web:1", "ports": [{"containerPort": 8080}], "env": [{"name": "MODE", "value": "test"}],
         "resources": {"limits": {"cpu": "500m", "memory": "128Mi"}}}]}}}}


def wait(what, predicate):
    return until(what, predicate, WAIT_S, 0.2)


def version(item):
    return int(item["metadata"]["resourceVersion"])


def versions(items):
    return {item["metadata"]["name"]: version(item) for item in items}


class Collection:
    """Random writes to the objects of one resource, with a model and a watch that must agree with the store."""

    def __init__(self, api, path, kind):
        self.api, self.path, self.kind = api, path, kind
        self.model, self.acknowledged, self.events, self.retries = {}, set(), [], 0
        self.first_version = version(api.call("GET", path))
        stream = api.open("GET", f"{path}?watch=true&resourceVersion={self.first_version}")
        threading.Thread(target=self._record, args=(stream,), daemon=True).start()

    def _record(self, stream):
        with contextlib.suppress(OSError):  # The stream times out once it is idle. check_watch() notices an early end.
            for line in stream:
                self.events.append(json.loads(line))

    def write(self, rng):
        name, data = f"o{rng.randrange(30)}", {"value": rng.randbytes(rng.randrange(8, 2000)).hex()}
        path, old = f"{self.path}/{name}", self.model.get(name)
        delete = old and rng.random() < 0.25
        body = {**self.kind, "metadata": {"name": name, "resourceVersion": str(old or "")}, "data": data}
        request = ("DELETE", path) if delete else ("PUT", path, body) if old else ("POST", self.path, body)
        for attempt in range(20):
            try:
                self.api.call(*request)
                break
            except ApiError as error:
                if attempt and error.status in (404, 409):  # The attempt before was applied.
                    break
                if error.status < 500:
                    raise
                self.retries += 1
                print(f"     repeating after {str(error)[:300]}", flush=True)
        stored = self.api.find(path)
        expect(path, stored and stored["data"], None if delete else data)
        if delete:
            del self.model[name]
        else:
            self.model[name] = version(stored)
            self.acknowledged.add(version(stored))

    def check_lists(self):
        expect(f"list of {self.path}", versions(self.api.call("GET", self.path)["items"]), self.model)
        items, token = [], ""
        while token is not None:
            page = self.api.call("GET", f"{self.path}?limit=7&continue={token}")
            items, token = items + page["items"], page["metadata"].get("continue") or None
        expect(f"pages of {self.path}", (versions(items), len(items)), (self.model, len(self.model)))

    def check_watch(self):
        def replayed():
            last = {event["object"]["metadata"]["name"]: event for event in list(self.events)}
            return versions(event["object"] for event in last.values() if event["type"] != "DELETED")

        wait(f"the watch of {self.path} agrees with the model", lambda: replayed() == self.model)
        seen = [version(event["object"]) for event in self.events]
        expect("the order of events", seen, sorted(set(seen)))
        expect("writes without an event", self.acknowledged - set(seen), set())

    def is_compacted(self):
        try:
            self.api.call("GET", f"{self.path}?resourceVersionMatch=Exact&resourceVersion={self.first_version}")
            return False
        except ApiError as error:
            expect("the status of an old list", error.status, 410)
            return True


def populate(api):
    api.call("POST", "/api/v1/namespaces", {"metadata": {"name": "shop"}})
    api.call("POST", "/apis/apiextensions.k8s.io/v1/customresourcedefinitions", CRD)
    api.call("POST", f"{CORE}/secrets", {"metadata": {"name": "database"}, "stringData": {"password": "example"}})
    api.call("POST", f"{APPS}/deployments", DEPLOYMENT)
    wait("the custom resource is served", lambda: api.find(WIDGETS))
    wait("the controllers create three pods", lambda: len(api.call("GET", f"{CORE}/pods")["items"]) == 3)


def write_through_kills(cluster, collections):
    rng = random.Random(1)

    def write():
        for _ in range(WRITES_PER_PHASE):
            rng.choice(collections).write(rng)
        for collection in collections:
            collection.check_lists()

    for _ in range(KILLS):
        write()
        leader = cluster.wait_leader()
        killer = threading.Timer(rng.random() / 5, leader.destroy)  # while requests are in flight
        killer.start()
        write()
        killer.join()
        write()
        leader.proc = None
        leader.start()


def migrate(cluster, collections):
    """The apiserver and its watches keep running while etcd is replaced."""
    rng = random.Random(2)
    for _ in range(WRITES_PER_PHASE):
        rng.choice(collections).write(rng)
    cluster.stop()
    cluster.target = Target.from_environment()
    cluster.start()
    for collection in collections:
        collection.check_lists()


def exercise(cluster, api):
    api.start_apiserver()
    api.start_controllers()
    populate(api)
    collections = [Collection(api, f"{CORE}/configmaps", {"apiVersion": "v1", "kind": "ConfigMap"}),
                   Collection(api, WIDGETS, {"apiVersion": "example.com/v1", "kind": "Widget"})]
    api.call("POST", f"{CORE}/events", {"metadata": {"name": "expires"}, "involvedObject": {"namespace": "shop"}})
    if cluster.target.is_etcd:
        migrate(cluster, collections)
        api.start_controllers()  # The first one exits if the outage outlasts its leader lease.
    write_through_kills(cluster, collections)
    for collection in collections:
        collection.check_watch()
        wait("the apiserver compacts the history", collection.is_compacted)
    wait("the event's lease expires", lambda: not api.find(f"{CORE}/events/expires"))
    api.call("DELETE", f"{APPS}/deployments/web")
    wait("the garbage collector deletes the pods", lambda: not api.call("GET", f"{CORE}/pods")["items"])

    checks, reads = "apiserver_storage_consistency_checks_total", "apiserver_watch_cache_consistent_read_total"
    until("the apiserver compares its cache with the store, as it does every five minutes",
          lambda: api.series_sum(checks, 'resource="configmaps"') and api.series_sum(checks, 'resource="widgets"'), 700, 10)
    for resource in ("configmaps", "widgets"):
        until(f"{resource} were compared", lambda r=resource: api.series_sum(checks, f'resource="{r}",status="success"'))
    compared = until("caches equal the store", lambda: api.series_sum(checks, 'status="success"'))
    throughout("no cache differs from the store", lambda: api.series_sum(checks, 'status="failure"') == 0, 1, 0.5)
    cached, fallbacks = until("lists are served from the cache", lambda: (
        count := api.series_sum(reads, 'success="true"')) and (count, api.series_sum(reads, 'fallback="true"')))
    until("the database size is known", lambda: api.series_sum("apiserver_storage_size_bytes") > 0)

    api.stop()
    api.start_apiserver()
    for collection in collections:
        collection.check_lists()
    api.stop()
    cluster.check_equal()
    return (f"{KILLS * 3 * WRITES_PER_PHASE} writes around kills, {sum(c.retries for c in collections)} repeated; "
            f"{cached:.0f} consistent lists from the cache, {fallbacks:.0f} from the store; {compared:.0f} caches equal the store")


@options(cases=["direct", "proxy", "migration"], name="{}", timeout_s=1800)
def test_apiserver(mode, programs=""):
    expect("--with programs=DIRECTORY names the directory of kube-apiserver",
           programs and os.access(f"{programs}/kube-apiserver", os.X_OK))
    target = Target("etcd") if mode == "migration" else Target.from_environment()
    with Certs() as certs, Cluster(target, 3, [*certs.flags, PROGRESS], tls=certs) as cluster, \
            Cluster(target, 0, certs.flags, tls=certs) as proxies:
        cluster.start()
        if mode == "proxy":
            proxies.members.append(Member(proxies, "proxy"))
            proxies.members[0].own_way = ["--proxy", "on", *cluster.way()]
            proxies.start()
        with ControlPlane(programs, cluster.dir, certs, [m.client_url for m in proxies.members or cluster.members]) as api:
            return exercise(cluster, api)
