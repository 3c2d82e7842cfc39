"""A seeded search: a light client next to each flood, at the same member, at another one, or through a shared proxy.

The oracle for order is the flood itself. In a queue that is served in order of arrival, a light request waits for about
all that the flooder has in flight; here it may wait for a quarter of that.
"""

import random
import re
import statistics
import time

from tests.lib import Cluster, expect, options, pb, until
from tests.load import flooder
from tests.load.neighbors import FLAGS, LEASE_TTL_S, PLACES, Flood, LightClient, enable_auth, fill, ways_in

WRITES = ("puts", "large-puts", "txns", "watch-fan-out")
NOT_APPLIED = ("etcdserver: too many requests", "REFUSED_STREAM")
WATCH_CREDIT_BYTES = 512 << 10  # what stored lets a stream have in flight
SAMPLES = 15


def in_flight(flood, share):
    """In the unit of Flood.progress()."""
    calls = flooder.FLOODS[flood]()[0]
    return calls.count * share * (1 if calls.responses is None else calls.responses or WATCH_CREDIT_BYTES)


def check_order(flood, load, way_in, light, limit):
    """Counts what the flood gets done while the light client waits for the same kind of thing."""
    def revisions():
        with way_in.client() as client:
            client.status(10)
            for _ in range(SAMPLES):
                before = client.status(10).header.revision
                yield client.put("light/ordered").header.revision - before

    def progress(request):
        for _ in range(SAMPLES):
            before = load.progress()
            request()
            yield load.progress() - before

    requests = {"lists": light.list, "large-lists": light.list, "large-gets": light.get, "sorting-txns": light.put,
                "logins": light.log_in, "grants": light.grant}
    counts = revisions() if flood in WRITES[:3] else progress(requests.get(flood, light.watch))
    median = statistics.median(counts)
    expect(f"{median} of the flood went first, which is at most {limit}", median <= limit)


def check_writes(client, result, first):
    client.put("light/barrier")
    start = flooder.PREFIX + b"%010d" % first
    keys = client.call("KV/Range", pb.RangeRequest(key=start, range_end=flooder.PREFIX + b":", keys_only=True))
    applied = {int(number) for number in re.findall(re.escape(flooder.PREFIX) + rb"(\d{10})", keys)}
    started = set(range(first, result["started"]))
    expect("acknowledged writes that are missing", sorted(started - applied - {*result["failed"], *result["pending"]})[:5], [])
    expect("refused writes that were applied", sorted(applied & result["failed"].keys())[:5], [])
    expect("writes that nobody sent", sorted(applied - started)[:5], [])


def play(cluster, flood, place, connections, first):
    """Returns the number after the flood's last call."""
    flooded, used = ways_in(cluster, place)
    share = 3 if flood in ("puts", "grants") else 0.5 if flood == "large-puts" else 1
    with LightClient(used) as light, \
            Flood(flood, flooded, connections=connections, share=share, first=first, key_space=10**10) as load:
        outlasted = time.monotonic() + LEASE_TTL_S
        until("the flood makes progress", load.progress)
        check_order(flood, load, used, light, in_flight(flood, share) / 4)
        before = load.progress()
        until("the flood goes on for a whole TTL", lambda: load.progress() > before and time.monotonic() > outlasted)
    expect("the light client's errors", dict(light.errors), {})
    expect("the light client still has its lease", light.has_lease)
    expect("the flooder's errors that leave the outcome open",
           {error for error in load.result["failed"].values() if not error.endswith(NOT_APPLIED)}, set())
    if flood in WRITES:
        with cluster.client() as client:
            check_writes(client, load.result, first)
    return load.result["started"]


@options(seeds=[1], long_seeds=range(1, 6), timeout_s=600)
def test_search(seed):
    rng = random.Random(seed)
    floods = rng.sample(list(flooder.FLOODS), len(flooder.FLOODS))
    places = [place for place in PLACES if "single" not in place]
    places = rng.sample(places * 3, len(floods))
    auth_from, number = min(floods.index("logins"), rng.randrange(len(floods))), 0
    with Cluster(3, [*FLAGS, "--bcrypt-cost", "6"]) as cluster:
        cluster.start()
        fill(cluster)
        cluster.add_proxy()
        term = cluster.wait_leader().status().raftTerm
        for i, (flood, place) in enumerate(zip(floods, places)):
            if i == auth_from:
                enable_auth(cluster)
            connections = rng.choice((1, 1, 8))
            print(f"{flood} at {place} on {connections} connections{', with auth' * (i >= auth_from)}")
            number = play(cluster, flood, place, connections, number)
        expect("the term", cluster.wait_leader().status().raftTerm, term)
    return f"{len(floods)} floods"


def test_watches_through_a_proxy():
    """A proxy serves watches itself, so each of these floods has to meet it, whatever the seed."""
    with Cluster(1, FLAGS) as cluster:
        cluster.start()
        fill(cluster)
        for flood in flooder.FLOODS:
            if flood.startswith("watch"):
                print(flood)
                play(cluster, flood, "single-proxy", 1, 0)
    return "4 floods"
