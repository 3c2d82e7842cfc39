"""An episode under the archive. Restores of single revisions must have etcd's keys, history and lease TTLs."""

import contextlib
import shutil

from tests.cluster.shared.snapshots import restore
from tests.differential import api, leases
from tests.differential.feed import Feed
from tests.differential.side import Connection
from tests.lib import Cluster, expect, until
from tests.recovery.archiving import Site

PERIOD_S = 1


@contextlib.contextmanager
def _restored(path):
    """A connection to its admin socket, because the passwords are those of the backup."""
    with Cluster(1) as cluster:
        (member,) = cluster.members
        restore(cluster, path)
        member.launch()
        with contextlib.closing(Connection(f"unix:{member.dir}/admin.sock")) as connection:
            until("the restored member serves", lambda: api.is_a(connection.call("Range", api.RangeRequest(key=b"a")), "RangeResponse"))
            yield connection
        cluster.stop()  # An instrumented member then writes its counts.


def _check_history(search, connection, first, last):
    journal, request = search.watches.journal(), api.WatchCreateRequest(**api.ALL, start_revision=first)
    with contextlib.closing(Feed(connection, None)) as feed:
        feed.create(request)
        received = feed.watchers[0]
        feed.wait(lambda: received.last >= last or received.end)
    written = [event for revision in range(first, last + 1) for event in journal[revision]]
    if received.events != written:
        search.fail(f"the history that is restored at revision {last} differs", request, received.events, written)


def _check_restore(search, site, revision, keys, compacted):
    expect("the fetched revision", site.fetch(revision)["revision"], revision)
    with _restored(site.output) as connection:
        request = api.RangeRequest(**api.ALL)
        response = connection.call("Range", request)
        if response.header.revision != revision or response.kvs != keys.kvs:
            search.fail(f"the keys that are restored at revision {revision} differ", request, response, keys)
        for kv in filter(lambda kv: kv.lease, keys.kvs):
            request, ttl = api.LeaseTimeToLiveRequest(ID=kv.lease, keys=True), search.model.ttl_of(kv)
            lease = connection.call("LeaseTimeToLive", request)
            if kv.key not in lease.keys or lease.grantedTTL != ttl:
                search.fail(f"a lease that is restored at revision {revision} differs", request, lease,
                            api.LeaseTimeToLiveResponse(ID=kv.lease, grantedTTL=ttl, keys=[kv.key]))
        if max(compacted, 1) < revision:
            _check_history(search, connection, max(compacted, 1) + 1, revision)
    search.counts["restores"] += 1


def point_in_time(search, steps=120):
    with Site(search.conclave.cluster, keep=1000) as site:
        archiver = site.archiver(search.rng.choice(search.conclave.members))
        archiver.period_s = PERIOD_S
        site.check(archiver.member)
        archiver.start().reach(search.must(api.PutRequest(key=b"c")).header.revision)
        search.before_compaction = lambda: archiver.reach(search.model.revision)  # It would leave a gap.
        moments = []
        for part in (leases.chosen_again, lambda search: search.random_steps(steps)):  # The first is within one segment.
            part(search)
            moments.append((search.model.revision, search.must(api.RangeRequest(**api.ALL))))
        search.random_steps(steps // 4)
        archiver.reach(search.model.revision)
        archiver.stop()
        search.before_compaction = lambda: None
        for revision, keys in moments:
            _check_restore(search, site, revision, keys, search.model.compacted)
        shutil.rmtree(site.location)
        shutil.rmtree(archiver.state)
