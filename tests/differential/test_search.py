"""The seeded search against a real etcd. README.md describes it."""

import collections
import contextlib
import random
import tempfile

from tests.compat.comparison import etcd_target, program_of_35
from tests.differential import api, archive, bursts, faults, leases, limits, maintenance, overlaps, races, transfers
from tests.differential.generator import FEATURES, Generator
from tests.differential.model import Model
from tests.differential.search import Search
from tests.differential.side import Side
from tests.lib import Failure, expect, options

EPISODES = {function.__name__.replace("_", "-"): function for function in (
    bursts.many_keys, bursts.large_values, bursts.long_history, limits.huge_deletions, limits.huge_values, limits.many_leases,
    leases.expiry, maintenance.alarms, maintenance.repeated_hashes, races.permission_races,
    faults.restart, faults.kill_daemon, faults.absence, faults.lag, transfers.snapshot_from_etcd,
    transfers.snapshot_to_etcd, transfers.own_snapshot, transfers.migration, archive.point_in_time, overlaps.overlaps)}
BURSTS = ["large-values", "many-keys", "long-history"]  # They cost the most, so in the usual run each seed has one.
LIMITS = ["many-leases", "huge-deletions", "huge-values"]  # In the long run each seed has one, and nine pair each with each shape.
SHAPES = [(3, True), (1, False), (3, False)]  # by seed: the number of members, and whether clients use a proxy
# etcd's one member waits for an election at each start, and copies its unwritten batch for each prev_kv of an event.
ETCD_FLAGS = ["--heartbeat-interval=40", "--election-timeout=200", "--backend-batch-limit=200"]


def _flags(rng, has_many_keys):
    """Small values bring evictions, checkpoints and snapshots between members into a short run."""
    choices = ["--value-cache-bytes=65536", "--checkpoint-entries=200", f"--compaction-batch-limit={200 if has_many_keys else 10}",
               "--gateway-count=2"]
    return ["--snapshot-count=50", f"--snapshot-catchup-entries={faults.CATCH_UP_ENTRIES}",
            *(flag for flag in choices if rng.random() < 0.5)]


@contextlib.contextmanager
def _token_flags(has_jwt):
    with tempfile.NamedTemporaryFile() as key:
        key.write(b"k" * 32)
        key.flush()
        yield [f"--auth-token=jwt,sign-method=HS256,priv-key={key.name},ttl=24h"] if has_jwt else []


def _run(search, episodes, rounds, steps):
    search.watches.open_journal()
    for _ in range(rounds):
        order = search.rng.sample(episodes, len(episodes))
        for number, name in enumerate(order):
            search.episode = f"random requests before {name}"
            if number == len(order) // 4 and search.model.has_auth:
                search.must(api.AuthDisableRequest())
            elif not search.model.has_auth and search.generator.chance(0.6):
                search.enable_auth()
            search.random_steps(steps)
            search.episode = name
            print(f"step {search.step}, revision {search.model.revision}, {search.seconds():.1f} s: {name}", flush=True)
            EPISODES[name](search)
    search.episode = "the end"
    search.compare_state()
    search.watches.close_journal()


def _search(seed, target, program, rounds, steps, episodes, without):
    without = without.split(",") if without else []
    left_out = {"usual": {*BURSTS, *LIMITS, "overlaps"} - {BURSTS[seed % len(BURSTS)]},
                "long": {*LIMITS} - {LIMITS[seed // len(SHAPES) % len(LIMITS)]}, "all": set()}.get(episodes)
    episodes = episodes.split(",") if left_out is None else [name for name in EPISODES if name not in {*without, *left_out}]
    expect("unknown names", {*episodes} - {*EPISODES} | {*without} - {*EPISODES, *FEATURES}, set())
    has_jwt = seed % 4 == 2
    with _token_flags(has_jwt) as flags, Side("etcd", etcd_target(program), flags + ETCD_FLAGS) as etcd, \
            Side("Conclave", target, flags + _flags(random.Random(seed), bool({*episodes} & {*LIMITS}))) as conclave:
        size, has_proxy = shape = SHAPES[seed % len(SHAPES)]
        etcd.replace(1)
        conclave.replace(size, has_proxy=has_proxy)
        search = Search(seed, etcd, conclave, shape, has_jwt, without)
        try:
            _run(search, episodes, rounds, steps)
        except Failure as e:
            raise Failure(f"seed {seed}, step {search.step}, in {search.episode}: {e}").with_traceback(e.__traceback__) from None
    print("tolerated:", dict(search.tolerated.most_common()))
    return ", ".join(f"{count} {what}" for what, count in sorted(search.counts.items()))


@options(seeds=[1, 2, 3], long_seeds=range(4, 13), in_long={"steps": 200, "episodes": "long"}, timeout_s=900,
         not_on_etcd="it compares with etcd")
def test_search(seed, target, etcd="", rounds=1, steps=60, episodes="usual", without=""):
    return _search(seed, target, etcd, rounds, steps, episodes, without)


@options(seeds=[1, 2, 3], timeout_s=900)
def test_etcd35(seed, target, rounds=1, steps=100, episodes="long", without=""):
    return _search(seed, target, program_of_35("etcd"), rounds, steps, episodes, without)


def _fields(descriptor, seen):
    for field in descriptor.fields:
        if field.full_name not in seen:
            seen.add(field.full_name)
            if field.message_type:
                _fields(field.message_type, seen)
    return seen


def _count_fields(message, counts):
    counts[message.DESCRIPTOR.name] += 1
    for field, value in message.ListFields():
        counts[field.full_name] += 1
        for inner in (value if field.label == field.LABEL_REPEATED else [value]) if field.message_type else ():
            _count_fields(inner, counts)


@options(needs=["packages:build"])
def test_generator_sets_every_field():
    generator, counts = Generator(random.Random(1), Model()), collections.Counter()
    for _ in range(1000):
        for make in (generator.kv_request, generator.compaction, generator.lease_request, generator.watch, generator.auth_request):
            _count_fields(make(), counts)
    requests = [api.WatchCreateRequest.DESCRIPTOR, *(method.input_type for method in api.methods().values()
                                                     if method.containing_service.name in ("KV", "Lease", "Auth"))]
    wanted = {name for request in requests for name in [request.name, *_fields(request, set())]}
    expect("requests and fields that the generator never makes", wanted - set(counts), set())
    return f"{len(wanted)} requests and fields"
