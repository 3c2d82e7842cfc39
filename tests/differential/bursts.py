"""Episodes that are large enough for the paths that work in slices: many keys, large values, long histories."""

from tests.differential import api
from tests.differential.generator import LONG_TTL_S
from tests.lib import expect

BULK = b"b/k"
KEYS = 5250  # stored deletes 2,000 keys at once, and walks 4,096.
KEYS_PER_TXN = 125
LEASE = 500


def bulk_key(number):
    return BULK + b"%05d" % number


def _fill(search, count, lease):
    rng = search.rng
    for first in rng.sample(range(0, count, KEYS_PER_TXN), count // KEYS_PER_TXN):
        search.must(api.txn(*(api.PutRequest(key=bulk_key(n), value=b"%030d" % rng.getrandbits(64), lease=lease if n % 2 else 0)
                              for n in range(first, first + KEYS_PER_TXN))))


def _span(search, count):
    first = search.rng.randrange(count // 50)
    return {"key": bulk_key(first), "range_end": search.generator.one_of(b"b/l", bulk_key(count - first))}


def watch_all(search, spans, is_plain=False, **fields):
    """Half of these streams are not read until the next comparison."""
    pair = search.watches.open(search.root())
    for span in spans:
        request = api.WatchCreateRequest(**span) if is_plain else search.generator.watch(span)
        request.start_revision = 0
        request.MergeFrom(api.WatchCreateRequest(**fields))
        search.watches.create(pair, request)
    if search.generator.chance(0.5):
        pair.ours.is_read.clear()


def clean_up(search):
    """Later replays and restores need not carry all this."""
    search.must(api.DeleteRangeRequest(**api.prefix(BULK)))
    search.must(api.CompactionRequest(revision=search.must(api.PutRequest(key=b"c")).header.revision, physical=True))


def _has_written(request, response):
    return any(api.is_a(part, "PutRequest") or getattr(result, "deleted", 0) for part, result in api.executed(request, response))


def at_once(search, requests, session=None, endpoint=None, meanwhile=lambda calls, begin: None):
    """Conclave gets the requests concurrently. etcd then gets them in the order that Conclave's revisions claim.
    None may fail, because an error has no revision. meanwhile() can wait for their calls, and begin further requests."""
    endpoint, session = endpoint or search.any_endpoint(), session or search.root()
    sent, calls = [], []

    def begin(*more):
        sent.extend(more)
        calls.extend(search.conclave.connection(endpoint).begin(api.method_of(request), request, session.tokens.get(search.conclave))
                     for request in more)
    begin(*requests)
    meanwhile(calls, begin)
    outcomes = [call() for call in calls]
    expect("errors of concurrent requests", [outcome for outcome in outcomes if isinstance(outcome, api.Error)], [])

    def place(exchange):
        request, response = exchange
        return response.header.revision, 0 if _has_written(request, response) else 1 if api.is_a(request, "LeaseRevokeRequest") else 2
    for request, response in sorted(zip(sent, outcomes), key=place):
        search.send(request, session, endpoint=endpoint, ours=response)


def random_read(search, count):
    """One that cannot fail, and is linearizable."""
    generator = search.generator
    request = generator.range(generator.one_of(_span(search, count), {"key": bulk_key(search.rng.randrange(count))}))
    request.sort_order, request.sort_target = request.sort_order % 3, request.sort_target % 5
    request.revision, request.serializable = 0, False
    return request


def _concurrent_request(search, count):
    generator, key = search.generator, bulk_key(search.rng.randrange(count))
    put = api.PutRequest(key=key, value=generator.value(), prev_kv=True)
    delete = api.DeleteRangeRequest(**generator.one_of({"key": key}, api.prefix(key[:-1])), prev_kv=generator.chance(0.3))
    compares = [generator.compare(span) for span in search.rng.sample([_span(search, count), _span(search, count), {"key": key}], 2)]
    guarded = api.txn(generator.one_of(put, delete, random_read(search, count)), compare=compares,
                      failure=[api.op(random_read(search, count))])
    return generator.one_of(put, put, delete, random_read(search, count), random_read(search, count), guarded,
                            api.txn(guarded, random_read(search, count)))


def _large_deletion(search, count):
    """Mostly in a txn whose later operations meet the keys that are still being deleted."""
    generator, key = search.generator, bulk_key(count // 2)
    is_twice = "changed-twice" not in generator.without and generator.chance(0.6)
    delete = api.DeleteRangeRequest(**{"key": bulk_key(9), "range_end": api.OPEN} if is_twice else _span(search, count),
                                    prev_kv=generator.chance(0.5))
    later = [random_read(search, count), api.RangeRequest(key=key), api.RangeRequest(**api.prefix(BULK), count_only=True),
             api.DeleteRangeRequest(key=BULK, range_end=api.OPEN if is_twice else b"b/l", prev_kv=True),
             *[api.PutRequest(key=key, value=b"twice", prev_kv=True)] * is_twice]
    return generator.rarely(api.txn(delete, *search.rng.sample(later, len(later))), delete, probability=0.2)


def many_keys(search, count=KEYS):
    generator = search.generator
    search.must(api.LeaseGrantRequest(ID=LEASE, TTL=LONG_TTL_S))
    watch_all(search, [api.prefix(BULK), {"key": bulk_key(count // 2)}])
    _fill(search, count, LEASE)
    filled = search.model.revision
    _fill(search, 4 * KEYS_PER_TXN, generator.one_of(0, LEASE))
    search.must(api.LeaseTimeToLiveRequest(ID=LEASE, keys=True))
    for _ in range(3):
        request = generator.one_of(api.LeaseLeasesRequest(), api.LeaseKeepAliveRequest(ID=LEASE),
                                   api.LeaseTimeToLiveRequest(ID=LEASE, keys=True))
        session = search.any_session(0)
        if search.model.has_jwt and not session.is_valid:  # The predictions for leases know only revoked tokens, as in random_step.
            request = api.RangeRequest(**api.prefix(BULK))
        search.send(request, session)
    for _ in range(10):
        request = generator.range(_span(search, count))
        search.send(request, method=generator.one_of("Range", "Range", "RangeStream"))
    holds = api.Compare(**_span(search, count), target="VERSION", result="GREATER", version=0)
    search.must(api.txn(api.RangeRequest(key=bulk_key(0)), compare=[holds]))
    for _ in range(3):
        inner = api.txn(random_read(search, count), compare=[generator.compare(_span(search, count))])
        search.send(api.txn(generator.one_of(inner, random_read(search, count)), compare=[holds, generator.compare(_span(search, count))],
                            failure=[api.op(generator.one_of(inner, random_read(search, count)))]))
    watch_all(search, [api.prefix(BULK + b"02")] * 3, start_revision=search.model.revision + 3)
    for large in search.rng.sample([api.LeaseRevokeRequest(ID=LEASE), _large_deletion(search, count)], 2):
        at_once(search, [large, *(_concurrent_request(search, count) for _ in range(10))])
    search.must(api.RangeRequest(**api.prefix(BULK), revision=filled, keys_only="keys-only" not in generator.without))
    if generator.chance(0.5):
        search.watches.close()  # The replay then has to read the disk.
    search.watches.replay([api.prefix(BULK), {"key": bulk_key(count // 2)}, api.prefix(BULK + b"025")], filled)
    search.send(api.HashKVRequest())
    clean_up(search)


def large_values(search):
    """A revision of several MiB, which a watch gets in fragments, and requests above the two limits on their size."""
    generator, span, first = search.generator, api.prefix(BULK), search.model.revision + 1
    watch_all(search, [span], prev_kv=True, fragment=True)
    watch_all(search, [span])
    watch_all(search, [span] * 3, is_plain=True, prev_kv=True)
    for number, size in enumerate([1500000, 1600000, 2200000, *search.rng.choices([70000, 300000, 1100000], k=4)]):
        search.send(api.PutRequest(key=bulk_key(number % 5), value=search.rng.randbytes(size), prev_kv=True))
    search.must(api.PutRequest(key=bulk_key(0), ignore_value=True, prev_kv=True))
    for _ in range(4):
        search.send(generator.range(generator.one_of(span, {"key": bulk_key(0)})), method=generator.one_of("Range", "RangeStream"))
    search.send(api.txn(api.RangeRequest(key=bulk_key(0)), api.txn(api.RangeRequest(**span)), compare=[generator.compare(span)]))
    delete = api.DeleteRangeRequest(**span, prev_kv=True)
    search.must(generator.one_of(delete, api.txn(api.txn(delete))))
    search.watches.replay([span, {"key": bulk_key(0)}], first)
    search.watches.close()
    search.watches.replay([span, {"key": bulk_key(0)}], first)
    clean_up(search)


def long_history(search, count=550):
    """Replays use the index for a range only above 512 revisions, and read the versions of a key in batches."""
    generator, first = search.generator, search.model.revision + 1
    search.watches.close()  # Without a watcher, no events stay in memory.
    puts = [api.PutRequest(key=key, value=b"v") for key in (b"c", b"c/1")]
    delete = api.DeleteRangeRequest(key=b"c", range_end=api.OPEN)
    choices = [puts[0], api.txn(*puts), api.DeleteRangeRequest(key=b"c")]
    if "changed-twice" not in generator.without:
        choices += [api.txn(delete, *puts), api.txn(delete, puts[0]), api.txn(puts[0], delete)] * 2
    for _ in range(count // 50 + 1):
        at_once(search, search.rng.choices(choices, k=50))
    for span in ({"key": b"c"}, api.prefix(b"c"), {"key": b"c/1", "range_end": api.OPEN}, api.prefix(b"a")):
        search.watches.replay([span], first + search.rng.randrange(4))
    watch_all(search, [api.prefix(b"c")] * 2, is_plain=True, start_revision=search.model.revision + search.rng.randint(5, 25))
    at_once(search, search.rng.choices(choices, k=50))
