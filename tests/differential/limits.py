"""Episodes for the long run that exceed stored's largest limits. Nested txns carry their data in few requests."""

import contextlib
import itertools
import os
from pathlib import Path

from tests.differential import api, faults
from tests.differential.bursts import BULK, at_once, bulk_key, clean_up, random_read, watch_all
from tests.differential.feed import Feed
from tests.differential.generator import LONG_TTL_S, OPS_MAX
from tests.lib import expect, until

MIB = 1 << 20
WIDTH = OPS_MAX // 2  # A txn and those in it share the limit.
KEYS_AT_ONCE = 2000  # stored deletes more than these in steps.
HUGE_KEYS = 7 * WIDTH * WIDTH  # A piece of a deletion has 16,000 keys, and a replay looks up 16,384 in the index.
HUGE_VALUES = 40  # of one MiB. A sort's window has 32 MiB, and so many may wait for the link to gatewayd.
LEASES = 1100  # A list is made in slices of 1,024.
LARGE_STORE_MIB = 1024
PART_BYTES = 64 << 10  # of a response
USER, OUTSIDE = "bulk", b"c/lease/"  # The user may access all keys but b"c/1".
SPAN = api.prefix(BULK)


def _chunks(items, size):
    return [items[first:first + size] for first in range(0, len(items), size)]


def _nested(requests):
    return api.txn(*(api.txn(*chunk) for chunk in _chunks(requests, WIDTH)))


def _puts(numbers, lease=0):
    return [api.PutRequest(key=bulk_key(number), value=b"%d" % (number % 7), lease=lease) for number in numbers]


def _write(search, puts):
    for chunk in _chunks(puts, WIDTH * WIDTH):
        search.must(_nested(chunk))


def _grant(search, lease):
    """With a key that no deletion of the bulk removes, so that the end of the lease has a revision."""
    search.must(api.LeaseGrantRequest(ID=lease, TTL=LONG_TTL_S))
    search.must(api.PutRequest(key=OUTSIDE + b"%d" % lease, lease=lease))


@contextlib.contextmanager
def _bulk_user(search):
    """No single permission covers a lease that has keys in the bulk and outside, so each of its keys is checked."""
    search.enable_auth()
    search.must(api.AuthUserAddRequest(name=USER, password="one"))
    search.must(api.AuthRoleAddRequest(name=USER))
    search.must(api.AuthUserGrantRoleRequest(user=USER, role=USER))
    for key, end in ((b"\0", b"c/1"), (b"c/1\0", api.OPEN)):
        search.must(api.AuthRoleGrantPermissionRequest(name=USER, perm={"key": key, "range_end": end, "permType": api.READWRITE}))
    search.must(api.DeleteRangeRequest(key=b"c/1"))
    yield search.session(USER)
    search.must(api.AuthUserDeleteRequest(name=USER))
    search.must(api.AuthRoleDeleteRequest(role=USER))


def _gate(span):
    """A write whose compare reads all values. The entries behind it wait, and are then applied in quick succession."""
    return api.txn(api.PutRequest(key=b"c"), compare=[api.Compare(**span, target="VALUE", result="NOT_EQUAL", value=b"none")])


def _feed(search, endpoint=None):
    """A stream to Conclave alone, for watches whose timing etcd cannot be given."""
    return Feed(search.conclave.connection(endpoint or search.any_endpoint()), search.root().tokens.get(search.conclave))


def _check_feed(search, feed):
    """Each watch has got the events of etcd's journal. One that a compaction has overtaken has got whole revisions up to one
    that is compacted, and ends as etcd's does if it starts there."""
    journal = search.watches.journal()
    for received in feed.watchers.values():
        request = received.request
        wanted = [event for revision in range(request.start_revision, search.model.revision + 1) for event in journal[revision]
                  if api.contains(request, event.kv.key)]
        feed.wait(lambda received=received, wanted=wanted: len(received.events) >= len(wanted) or received.end)
        if received.end and (lost := [event.kv.mod_revision for event in wanted if event.kv.mod_revision > received.last]):
            expect(f"{received.end} names a compaction after revision {lost[0]}",
                   received.end.compact_revision in search.model.compactions and lost[0] < received.end.compact_revision)
            del wanted[-len(lost):]
            search.counts["overtaken watches"] += 1
        if received.events != wanted or feed.error:
            search.fail(f"the events differ from etcd's journal; the watch has ended with {received.end or feed.error}",
                        request, received.events, wanted)
        search.counts["events"] += len(wanted)
    feed.close()


# ---- many keys ----

def _long_txns(search, count):
    """With many compares, with compares of keys that change meanwhile, and with many operations."""
    generator = search.generator
    holding = [api.Compare(key=bulk_key(number), target="VERSION", result="GREATER")
               for number in search.rng.sample(range(count), 40 * WIDTH)]
    holding[search.rng.randrange(len(holding))] = generator.compare({"key": bulk_key(0)})
    inner = [api.txn(api.RangeRequest(key=chunk[0].key), compare=chunk) for chunk in _chunks(holding, WIDTH)]
    search.must(api.txn(*inner, api.PutRequest(key=b"c")))
    slow = [*_gate(SPAN).compare, api.Compare(**SPAN, target="LEASE", result="NOT_EQUAL", lease=9)]
    search.send(api.txn(api.RangeRequest(key=b"c", revision=search.model.revision + 9), compare=slow[1:]))
    at_once(search, [api.txn(api.RangeRequest(key=b"c"), compare=slow), *_puts(range(count - 600, count - 590))])
    missing = _nested([api.DeleteRangeRequest(key=b"b/none")] * 2000)
    ranges = [api.RangeRequest(key=bulk_key(number), range_end=bulk_key(number + 2), revision=search.model.revision - 1)
              for number in range(4000)]
    search.must(api.txn(api.txn(*[missing] * 5), api.RangeRequest(key=b"c", range_end=b"d")))
    search.must(_nested(ranges))


@contextlib.contextmanager
def _large_store(search):
    """stored takes the files in its directory for the size of the store, and counts each hard link."""
    links = []
    for member in search.conclave.members:
        (current,) = Path(member.data_dir).glob("**/CURRENT")
        links += [current.with_name(f"padding-{number}") for number in range(LARGE_STORE_MIB // 4)]
        links[-1].write_bytes(os.urandom(4 * MIB))
        for link in links[-LARGE_STORE_MIB // 4:-1]:
            os.link(links[-1], link)
    faults.halt_and_start(search)  # This also empties the caches.
    yield
    for link in links:
        link.unlink()


def _read_large_store(search, count):
    with _large_store(search):
        at_once(search, [api.RangeRequest(key=bulk_key(first), range_end=bulk_key(count)) for first in (count // 2, count // 2 + 9)])
        search.must(api.RangeRequest(**SPAN, sort_order="DESCEND", limit=6000, keys_only=True))
        search.must(api.RangeRequest(**SPAN, revision=search.model.revision - 1, keys_only=True), method="RangeStream")


def _replay_from_index(search, first):
    """Ranges with too many keys for the index, with too many changes, and with neither. One key has exactly a batch of versions,
    and one revision is sent in parts."""
    start = search.must(api.txn(*(api.PutRequest(key=b"b/m%d" % number, value=b"v" * size)
                                  for number, size in enumerate([600000, 600000, 1])))).header.revision
    for key in [b"c/64"] + [b"c"] * 8:
        at_once(search, [api.PutRequest(key=key)] * 64)
    search.watches.replay([{"key": bulk_key(0), "range_end": bulk_key(size)} for size in (5000, 300)] + [{"key": b"b/none"}], first)
    search.watches.replay([{"key": BULK, "range_end": b"d"}, api.prefix(b"b/m"), api.prefix(b"c/6")], start)
    search.must(api.DeleteRangeRequest(**api.prefix(b"b/m")))


def _delete_amid_requests(search, session, count, leases):
    """A deletion lasts so long that other requests, and new watches, arrive meanwhile."""
    endpoint, last, old = search.rng.choice(search.conclave.members), count - 1000, search.model.revision
    late, quiet, new = (_feed(search, endpoint) for _ in range(3))
    search.must(api.PutRequest(key=bulk_key(last + 901)))
    search.catch_up()
    quiet.create(api.WatchCreateRequest(key=b"b/none", start_revision=old + 2))
    for _ in range(12):  # The messages to gatewayd may grow with each.
        start = search.must(api.PutRequest(key=b"c")).header.revision + 1
    search.catch_up()
    for number in range(150):  # Each matches all later puts, which is more matches than one message may have.
        late.create(api.WatchCreateRequest(key=b"b/j%d" % number, range_end=b"b/l", start_revision=2**40))
    for number in range(10):
        late.create(api.WatchCreateRequest(**api.prefix(bulk_key(last)[:-2]), start_revision=start + number))

    def deletion(first, end, **fields):
        return api.DeleteRangeRequest(key=bulk_key(first), range_end=bulk_key(end), **fields)
    requests = [
        _gate(SPAN), api.txn(deletion(0, last - 4000), deletion(last - 4000, count)),
        api.LeaseTimeToLiveRequest(ID=leases[0], keys=True), api.PutRequest(key=bulk_key(last + 900), lease=leases[0]),
        api.txn(*_puts([last + 901, last - 5000, last - 3000])), api.PutRequest(key=bulk_key(last + 901)),
        api.LeaseRevokeRequest(ID=leases[1]),
        api.txn(deletion(last - 3500, last - 3400), deletion(last, last + 990, prev_kv=True),
                api.DeleteRangeRequest(key=bulk_key(last - 9))),
        *(_nested(_puts(range(last + first, last + first + 400))) for first in (0, 50, 100, 150)),
        api.txn(api.txn(*_puts([last - 8])), api.txn(deletion(last - 8, last - 7)), deletion(last - 99, last - 9)),
        api.PutRequest(key=b"c"), deletion(last - 3000, count), deletion(last, count),
        *(random_read(search, count) for _ in range(4)), api.LeaseRevokeRequest(ID=leases[2])]

    def meanwhile(calls, _):
        calls[1]()
        for span, revision in (({"key": bulk_key(last + 901)}, old), ({"key": bulk_key(0)}, old), ({"key": b"c"}, start - 3),
                               (api.prefix(b"c"), old), (api.prefix(bulk_key(last)[:-1]), start)):
            new.create(api.WatchCreateRequest(**span, start_revision=revision))
        expect("a progress response", api.is_a(quiet.progress(), "WatchResponse"))
    at_once(search, requests, session, endpoint, meanwhile)
    for feed in (late, quiet, new):
        _check_feed(search, feed)


def _delete_amid_a_revocation(search, lease, small_lease):
    """Long keys fill a piece by their bytes. Other deletions have to count around the keys of a lease that is ending."""
    _write(search, [api.PutRequest(key=bulk_key(number) + b"/" * 300, lease=lease) for number in range(8000)] + _puts(range(3000)))
    watch_all(search, [api.prefix(BULK + b"059")], is_plain=True)
    others = [api.DeleteRangeRequest(key=b"\xff" * 3, range_end=api.OPEN),
              *(api.DeleteRangeRequest(key=bulk_key(number), range_end=bulk_key(8000)) for number in (2990, 2980, 100)),
              *[api.DeleteRangeRequest(key=bulk_key(9000), range_end=b"b/l")] * 3]  # Each walks over the deleted keys.
    at_once(search, [_gate(SPAN), api.LeaseRevokeRequest(ID=lease), api.LeaseRevokeRequest(ID=small_lease), api.txn(*others)],
            endpoint=search.rng.choice(search.conclave.members))


def _poll_amid_a_deletion(search, lease):
    """Reads, and replays from the disk, follow each other from the moment at which a deletion in pieces is sent."""
    _grant(search, lease)
    _write(search, [api.PutRequest(key=bulk_key(number) + b"/" * 300, lease=lease * (number > 7990)) for number in range(8000)])
    start, endpoint = search.must(api.PutRequest(key=b"c")).header.revision, search.rng.choice(search.conclave.members)
    feed = _feed(search, endpoint)
    search.catch_up()

    def meanwhile(calls, begin):
        for number in range(15):
            begin(*[api.HashKVRequest()] * (number % 3 == 0), api.LeaseTimeToLiveRequest(ID=lease, keys=True))
            calls[-1]()
            feed.create(api.WatchCreateRequest(**api.prefix(b"c"), start_revision=start))
    at_once(search, [api.PutRequest(key=b"c"), api.DeleteRangeRequest(**SPAN)], endpoint=endpoint, meanwhile=meanwhile)
    _check_feed(search, feed)
    search.must(api.LeaseRevokeRequest(ID=lease))


def huge_deletions(search, count=HUGE_KEYS):
    leases = [510, 511, 512, 513]
    search.watches.close()
    for lease in leases:
        _grant(search, lease)
    first, owned = search.model.revision + 1, count - 3000
    _write(search, _puts(range(owned - 5000)) + _puts(range(owned - 5000, owned), leases[2]) + _puts(range(owned, count - 105)) +
           _puts(range(count - 105, count - 5), leases[1]) + _puts(range(count - 5, count), leases[0]))
    search.must(api.LeaseTimeToLiveRequest(ID=leases[1], keys=True))
    _long_txns(search, count)
    _read_large_store(search, count)
    _replay_from_index(search, first)
    with _bulk_user(search) as session:
        search.must(api.LeaseLeasesRequest(), session=session)
        _delete_amid_requests(search, session, count, leases)
    _delete_amid_a_revocation(search, leases[3], leases[0])
    search.watches.close()
    _poll_amid_a_deletion(search, leases[0])
    # More deletions than may be under way.
    _write(search, _puts(range(KEYS_AT_ONCE + 600)))
    ends = [0, *range(KEYS_AT_ONCE, KEYS_AT_ONCE + 600, 2)]
    deletions = _nested([api.DeleteRangeRequest(key=bulk_key(first), range_end=bulk_key(end)) for first, end in itertools.pairwise(ends)])
    at_once(search, [_gate(SPAN), deletions, api.PutRequest(key=b"c")])
    # The second large revision finds a watcher that is still behind the first, and a compaction has to wait for it.
    _write(search, _puts(range(4 * KEYS_AT_ONCE)))
    search.catch_up()
    feed, puts = _feed(search), api.txn(*(_nested(_puts(range(first, first + 2100))) for first in (0, 2100)))
    feed.create(api.WatchCreateRequest(**api.prefix(BULK + b"020"), start_revision=search.model.revision + 1))
    at_once(search, [_gate(SPAN), puts, api.DeleteRangeRequest(**SPAN), api.CompactionRequest(revision=search.model.revision)])
    _check_feed(search, feed)
    clean_up(search)


# ---- many bytes ----

def _stalled_feed(search, watches):
    search.catch_up()
    feed = _feed(search)
    for _ in range(watches):
        feed.create(api.WatchCreateRequest(**SPAN, start_revision=search.model.revision + 1))
    feed.is_read.clear()
    return feed


def _fill_behind_watchers(search, count):
    """Streams that are not read fall behind at different revisions. A compaction overtakes the first ones at once, and the later
    ones when their events leave the memory. The last is read before that."""
    feeds = []
    for number in range(count):
        if number in (0, count - 24, count - 18, count - 17):
            feeds.append(_stalled_feed(search, 1 if number < count - 18 else 4))
        search.must(api.PutRequest(key=bulk_key(number), value=search.rng.randbytes(MIB)))
        if number == count - 12:
            search.must(api.CompactionRequest(revision=search.model.revision, physical=True))
            _check_feed(search, feeds.pop())
    for feed in feeds:
        _check_feed(search, feed)


def _sort_values(search, count):
    """These sorts need more memory than all may have. The last one outlasts the compaction of its revision."""
    sorts = [api.RangeRequest(**SPAN, sort_target="VALUE", sort_order=order, limit=limit, keys_only=True)
             for order, limit in (("ASCEND", 0), ("DESCEND", count - 2))]

    def meanwhile(calls, begin):
        calls[-1]()
        begin(sorts[0])
    at_once(search, [*sorts, api.txn(sorts[0]), api.txn(sorts[1]), api.PutRequest(key=b"c")], meanwhile=meanwhile)
    x = search.exchange(api.RangeRequest(**SPAN, sort_target="VALUE", sort_order="ASCEND", limit=count - 5))
    endpoint = search.any_endpoint()
    x.theirs = search.etcd.connection().call(x.method, x.request, x.session.tokens.get(search.etcd))
    call = search.conclave.connection(endpoint).begin(x.method, x.request, x.session.tokens.get(search.conclave))
    search.must(api.CompactionRequest(revision=search.must(api.PutRequest(key=b"c")).header.revision, physical=True))
    x.ours = call()
    if api.is_a(x.ours, "RangeResponse") and x.ours.header.revision == search.model.revision:  # The put was first.
        x.theirs.header.revision += 1
    search.compare(x, endpoint)


def _flood_link(search, count):
    """A deletion in steps holds the later revisions back, so that they meet a link that the first of them has filled."""
    _write(search, [api.PutRequest(key=b"b/j%05d" % number) for number in range(3 * WIDTH * WIDTH)])
    endpoint = search.rng.choice(search.conclave.members)
    feeds = [_feed(search, endpoint) for _ in range(7)]
    search.catch_up()
    for number, feed in enumerate(feeds):
        feed.create(api.WatchCreateRequest(key=bulk_key(number), start_revision=search.model.revision + 1))
    rewrites = [api.txn(*(api.PutRequest(key=bulk_key(number), ignore_value=True) for number in range(size))) for size in (7, count - 12)]
    put = api.PutRequest(key=b"c")
    at_once(search, [_gate(SPAN), api.DeleteRangeRequest(**api.prefix(b"b/j")), rewrites[0], put, put, rewrites[1]], endpoint=endpoint)
    for feed in feeds:
        _check_feed(search, feed)


def _end_parts_everywhere(search):
    """The first part of a response ends at each byte of the operation that follows a large one."""
    last = api.PutRequest(key=b"b/m2", value=b"v" * 1000, prev_kv=True)
    for size in range(PART_BYTES - 120, PART_BYTES - 20):
        search.must(api.txn(api.PutRequest(key=b"b/m1", value=b"v" * size), api.RangeRequest(key=b"b/m1"), last))
    search.must(api.DeleteRangeRequest(**api.prefix(b"b/m")))


def _split_watchers(search):
    """With its previous value, an event is so large that equal watchers get it one at a time."""
    watch_all(search, [{"key": b"b/m"}] * 2, is_plain=True, prev_kv=True)
    for _ in range(2):
        search.must(api.PutRequest(key=b"b/m", value=b"v" * (MIB + MIB // 8)))
    search.watches.close()
    search.must(api.DeleteRangeRequest(key=b"b/m"))


def huge_values(search, count=HUGE_VALUES):
    search.watches.close()
    search.watches.check(until_synced=True)
    _fill_behind_watchers(search, count)
    _sort_values(search, count)
    _end_parts_everywhere(search)
    _flood_link(search, count)
    _split_watchers(search)
    # With the previous values, the last deletion is more than one message.
    for size, watches, fields in ((10, 1, {}), (10, 1, {"prev_kv": True, "fragment": True}), (3, 3, {"prev_kv": True})):
        watch_all(search, [{"key": bulk_key(0), "range_end": bulk_key(size)}] * watches, is_plain=True, **fields)
    clean_up(search)
    search.watches.close()


# ---- many leases ----

def _expire_around_a_deletion(search, leases):
    """Large leases expire one after the other at Conclave, and the first expiry starts the deletion of all their keys.
    etcd then gets the same in the order of Conclave's revisions, with a revocation for each expiry."""
    endpoint, token, size = search.any_endpoint(), search.root().tokens.get(search.conclave), KEYS_AT_ONCE + 200
    connection, feed = search.conclave.connection(endpoint), _feed(search, endpoint)
    search.catch_up()
    feed.create(api.WatchCreateRequest(**api.prefix(OUTSIDE), filters=[api.PUT]))
    writes = [_nested([api.PutRequest(key=OUTSIDE + b"%d" % lease, lease=lease), *_puts(range(number * size, (number + 1) * size), lease)])
              for number, lease in enumerate(leases)]
    empty = [connection.begin("LeaseGrant", api.LeaseGrantRequest(TTL=2), token) for _ in range(250)]  # Their expiry has no revision.
    empty, history = {call().ID for call in empty}, []
    for lease, write in zip(leases, writes):
        expect("the granted TTL", connection.call("LeaseGrant", api.LeaseGrantRequest(ID=lease, TTL=4), token).TTL, 4)
        if (written := connection.call("Txn", write, token)) != api.LEASE_NOT_FOUND:  # On a slow host it may have expired.
            history.append((written.header.revision, 0, write, written))
    count, expired = len(history), feed.watchers[0].events
    expect("a lease expires", feed.wait(lambda: len(expired) >= min(count, 1)))
    deletion = api.DeleteRangeRequest(**SPAN)
    deleted = connection.call("DeleteRange", deletion, token)
    history.append((deleted.header.revision, not deleted.deleted, deletion, deleted))
    expect("all leases expire", feed.wait(lambda: len(expired) == count))
    feed.close()
    until("the leases without keys expire", lambda: empty.isdisjoint(
        lease.ID for lease in connection.call("LeaseLeases", api.LeaseLeasesRequest(), token).leases))
    history += [(event.kv.mod_revision, 0, api.LeaseRevokeRequest(ID=int(event.kv.key[len(OUTSIDE):])), None) for event in expired]
    with search.etcd_alone():
        for lease in leases:
            search.must(api.LeaseGrantRequest(ID=lease, TTL=LONG_TTL_S))
    for _, _, request, response in sorted(history, key=lambda item: item[:2]):
        with search.etcd_alone() if response is None else contextlib.nullcontext():
            search.must(request, endpoint=endpoint, ours=response)
    with search.etcd_alone():
        for lease in {*leases} & {*search.model.leases}:
            search.must(api.LeaseRevokeRequest(ID=lease))


def many_leases(search, count=LEASES):
    leases = range(10000, 10000 + count)
    for chunk in _chunks(leases, 100):
        at_once(search, [api.LeaseGrantRequest(ID=lease, TTL=LONG_TTL_S + search.rng.randrange(1000)) for lease in chunk])
    faults.halt_and_start(search)
    for endpoint in search.conclave.members:
        at_once(search, [api.LeaseLeasesRequest()] * 3, endpoint=endpoint)
        some = [*search.rng.sample(leases, 20), 9999]
        at_once(search, [make(ID=lease) for lease in some for make in (api.LeaseKeepAliveRequest, api.LeaseTimeToLiveRequest)],
                endpoint=endpoint)
    for chunk in _chunks(search.rng.sample(leases, count), 100):
        at_once(search, [api.LeaseRevokeRequest(ID=lease) for lease in chunk])
    search.watches.close()
    watch_all(search, [api.prefix(BULK + b"10")], is_plain=True)
    _expire_around_a_deletion(search, range(520, 528))
    search.must(api.RangeRequest(**api.ALL))
    search.must(api.LeaseLeasesRequest())
    clean_up(search)
