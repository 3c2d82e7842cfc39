"""The same Watch streams at both sides.

Events are compared as one sequence per watch, because their grouping into responses depends on timing. The journal, a
watch of all keys at etcd, says up to which revision each watch has to be awaited.
"""

import dataclasses

from tests.differential import api, differences
from tests.differential.feed import Feed
from tests.lib import expect

STREAMS_MAX, WATCHES_MAX = 4, 6


@dataclasses.dataclass
class Watch:
    request: object
    next: int  # the first revision that has not been compared
    compacted: int = 0  # its start revision, if that was the compacted one

    def wants(self, event):
        return event.type not in self.request.filters and api.contains(self.request, event.kv.key)


class Pair:
    def __init__(self, search, session, endpoint):
        self.session, self.endpoint, self.watches = session, endpoint, {}
        self.ours = Feed(search.conclave.connection(endpoint, search.step % 3), session.tokens.get(search.conclave))
        self.theirs = Feed(search.etcd.connection(), session.tokens.get(search.etcd))
        self.is_older_than_auth = False  # It has got a watch while authentication was off.
        self.may_break = False  # after a fault. It then gets no more requests.

    @property
    def has_broken(self):
        return self.may_break and self.ours.error and self.ours.error.code == "UNAVAILABLE"


class Watches:
    def __init__(self, search):
        self.search, self.model, self.pairs = search, search.model, []
        self._journal, self._feed = {}, None
        self._has_replayed = False

    # ---- the journal ----

    def open_journal(self):
        self._feed = Feed(self.search.etcd.connection(), self.search.root().tokens.get(self.search.etcd))
        expect("the journal's watch is accepted", self._feed.create(api.WatchCreateRequest(**api.ALL)).canceled, False)

    def close_journal(self):
        self.close()
        self.journal()
        self._feed.close()

    def journal(self):
        """The events of every revision."""
        if self.model.revision > 1 and self.model.revision not in self._journal:
            received = self._feed.watchers[0]
            expect(f"etcd reports revision {self.model.revision}", self._feed.wait(lambda: received.last >= self.model.revision))
            for event in received.events:
                self._journal.setdefault(event.kv.mod_revision, []).append(event)
            received.events.clear()
        return self._journal

    # ---- events ----

    def _check_watch(self, pair, watch_id):
        watch, journal = pair.watches[watch_id], self.journal()
        ours, theirs = pair.ours.watchers[watch_id], pair.theirs.watchers[watch_id]
        last = next((revision for revision in range(self.model.revision, max(watch.next - 1, watch.compacted, 1), -1)
                     if any(map(watch.wants, journal[revision]))), 0)
        for feed, received in ((pair.theirs, theirs), (pair.ours, ours)):
            feed.wait(lambda received=received: received.last >= last or received.end)
        if watch.compacted and not last:
            return  # Nothing shows yet whether all events of the compacted revision have arrived.
        if watch.compacted:
            first = [[event for event in r.events if event.kv.mod_revision == watch.compacted] for r in (ours, theirs)]
            if first[0] != first[1] and differences.is_valid_at_compacted_revision(*first, journal[watch.compacted]):
                self.search.tolerated["compacted_revision"] += 1
                del ours.events[:len(first[0])], theirs.events[:len(first[1])]
        if pair.has_broken:
            del theirs.events[len(ours.events):]
        if ours.events != theirs.events:
            self.search.fail(f"the events of watch {watch_id} at {pair.endpoint} by {pair.session} differ; it has ended with "
                             f"{ours.end or pair.ours.error}", watch.request, ours.events, theirs.events)
        self.search.counts["events"] += len(ours.events)
        ours.events, theirs.events = [], []
        watch.next, watch.compacted = max(watch.next, self.model.revision + 1), 0

    def check(self, until_synced=False):
        """Compares all events so far. A compaction would also cancel a watch that has none to get, but is still behind."""
        for pair in self.pairs:
            for watch_id in pair.watches:
                self._check_watch(pair, watch_id)
                ends = [feed.watchers[watch_id].end for feed in (pair.ours, pair.theirs)]
                if any(ends):
                    self.search.fail(f"watch {watch_id} has ended", pair.watches[watch_id].request, *ends)
            expect(f"the errors of the streams at {pair.endpoint} and etcd",
                   (None if pair.has_broken else pair.ours.error, pair.theirs.error), (None, None))
        if until_synced and self._has_replayed:
            self.search.etcd.await_synced_watchers()
            self.search.conclave.await_synced_watchers()
            self._has_replayed = False

    def check_permissions(self):
        for pair in self.pairs:
            for watch_id, watch in list(pair.watches.items()):
                if reason := differences.lost_permission(self.model, pair.session, watch.request):
                    self.search.tolerated["lost_permission"] += 1
                    end = pair.ours.remove(watch_id)
                    if not pair.has_broken and getattr(end, "cancel_reason", None) != reason:
                        self.search.fail(f"{pair.session} has lost the permission for watch {watch_id}", watch.request, end, None)
                    pair.theirs.forget(watch_id, watch.request)
                    del pair.watches[watch_id]

    # ---- requests ----

    def _compare(self, pair, method, request, ours, theirs):
        x = self.search.plan(method, request, pair.session)
        x.ours, x.theirs = ours, theirs
        self.search.compare(x, pair.endpoint)

    def open(self, session, endpoint=None):
        self.pairs.append(Pair(self.search, session, endpoint or self.search.any_endpoint()))
        return self.pairs[-1]

    def close(self, pairs=None):
        self.check()
        for pair in list(self.pairs if pairs is None else pairs):
            self.pairs.remove(pair)
            pair.ours.close()
            pair.theirs.close()

    def close_older_than_auth(self):
        """`auth enable` ends such a stream at Conclave, but not at etcd (tests/parity/test_watch_permissions.py)."""
        self.close([pair for pair in self.pairs if pair.is_older_than_auth])

    def close_of_user(self, name):
        """A new password ends the user's streams at Conclave, but not at etcd (tests/cluster/security/test_revoked_watches.py).
        So does the user's deletion while authentication is off."""
        self.close([pair for pair in self.pairs if pair.session.name == name])

    def create(self, pair, request):
        x = self.search.plan("Watch", request, pair.session)
        if x.is_omitted:
            return
        self.search.catch_up()
        x.ours, x.theirs = pair.ours.create(request), x.predicted or pair.theirs.create(request)
        self.search.compare(x, pair.endpoint)
        watch_id, start = x.ours.watch_id, request.start_revision
        if x.ours.canceled:
            return
        self.search.counts["watches"] += 1
        pair.is_older_than_auth = pair.is_older_than_auth or not self.model.has_auth
        if 0 < start < self.model.compacted:
            self._compare(pair, "WatchCompacted", request, pair.ours.remove(watch_id), pair.theirs.remove(watch_id))
            pair.theirs.forget(watch_id, request)  # etcd keeps the ID until then.
            return
        self._has_replayed = self._has_replayed or 0 < start <= self.model.revision
        pair.watches[watch_id] = Watch(request, start or self.model.revision + 1, start if start == self.model.compacted else 0)

    def cancel(self, pair, watch_id):
        """An unknown ID gets no response, which the Feed verifies."""
        if watch_id in pair.watches:
            self._check_watch(pair, watch_id)
        self.search.catch_up()
        pair.ours.cancel(watch_id)
        pair.theirs.cancel(watch_id)
        if watch := pair.watches.pop(watch_id, None):
            received = pair.ours.watchers[watch_id]
            self._compare(pair, "WatchCancel", watch.request, pair.ours.remove(watch_id), pair.theirs.remove(watch_id))
            if received.events and not watch.compacted:
                self.search.fail(f"watch {watch_id} has got more events", watch.request, received.events, [])

    def progress(self, pair):
        """The releases of etcd agree on the response only if there are watches, and all are at the current revision."""
        if pair.watches and all(watch.request.start_revision <= self.model.revision for watch in pair.watches.values()):
            self.check(until_synced=True)
            self.search.catch_up()
            self._compare(pair, "WatchProgress", None, pair.ours.progress(), pair.theirs.progress())

    def replay(self, spans, start_revision):
        pair = self.open(self.search.root())
        for span in spans:
            self.create(pair, api.WatchCreateRequest(**span, start_revision=start_revision, prev_kv=self.search.generator.chance(0.3)))
        self.close([pair])

    def random_step(self):
        generator = self.search.generator
        usable = [pair for pair in self.pairs if not pair.may_break]
        if not usable or generator.chance(0.15):
            if len(self.pairs) >= STREAMS_MAX:
                self.close(self.pairs[:1])
            usable = [self.open(self.search.any_session(0.4))]
        pair = generator.one_of(*usable)
        generator.user = pair.session.name
        if generator.chance(0.07):
            self.progress(pair)
        elif len(pair.watches) >= WATCHES_MAX or generator.chance(0.15):
            self.cancel(pair, generator.one_of(generator.watch_id(), *pair.watches))
        else:
            twins = [watch.request for other in self.pairs for watch in other.watches.values()]
            self.create(pair, generator.one_of(*twins) if twins and generator.chance(0.15) else generator.watch())
