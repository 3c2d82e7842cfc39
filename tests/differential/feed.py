"""One Watch stream to one side, sorted by watcher and checked for what holds on any stream."""

import collections
import queue
import threading
import time

from tests.differential import api
from tests.differential.side import TIMEOUT_S
from tests.lib import RpcError, expect


class Received:
    """What one watcher has got."""

    def __init__(self, request):
        self.request, self.events = request, []
        self.complete = 0  # No event up to this revision may follow.
        self.last = 0  # the revision of the last event, unless a fragment of it is missing
        self.end = None  # the response that has canceled it

    def take(self, response):
        if response.events:
            first, last = response.events[0].kv.mod_revision, response.events[-1].kv.mod_revision
            expect(f"{self.request} gets revision {first} after the end of {self.complete}", first > self.complete)
            expect(f"the header's revision {response.header.revision} is at least {last}", response.header.revision >= last)
            expect("fragments were asked for", self.request.fragment or not response.fragment)
            self.events += response.events
            if not response.fragment:
                self.complete = self.last = last
        else:
            expect(f"progress up to {response.header.revision} follows {self.complete}", response.header.revision >= self.complete)
            expect("progress notifications were asked for", self.request.progress_notify)
            self.complete = response.header.revision


class Feed:
    def __init__(self, connection, token):
        self.watchers = {}
        self.replies = collections.deque()  # to create and progress requests
        self.error = None
        self.is_read = threading.Event()  # While it is clear, the watchers fall behind.
        self.is_read.set()
        self._creating = collections.deque()
        self._stream, self._responses = connection.watch(token), queue.SimpleQueue()
        threading.Thread(target=self._read, daemon=True).start()

    def _read(self):
        try:
            for response in self._stream:
                self._responses.put(response)
                self.is_read.wait()
            self._responses.put(api.Error("OK", "the stream has ended"))
        except RpcError as e:
            self._responses.put(api.Error(e.code().name, e.details()))

    def close(self):
        self._stream.close()
        self.is_read.set()

    def _take(self, response):
        if isinstance(response, api.Error):
            self.error = response
        elif response.created:
            request = self._creating.popleft()
            if not response.canceled:
                self.watchers[response.watch_id] = Received(request)
            self.replies.append(response)
        elif response.watch_id == -1:
            self.replies.append(response)
        else:
            expect(lambda: f"this response is for an open watch: {str(response)[:500]}", response.watch_id in self.watchers)
            if response.canceled:
                self.watchers[response.watch_id].end = response
            else:
                self.watchers[response.watch_id].take(response)

    def wait(self, predicate):
        """Returns whether it came true before the stream ended or the time was up."""
        self.is_read.set()
        deadline = time.monotonic() + TIMEOUT_S
        while not self.error and (not self._responses.empty() or not predicate()):
            try:
                self._take(self._responses.get(timeout=max(deadline - time.monotonic(), 0)))
            except queue.Empty:
                self.error = api.Error("DEADLINE_EXCEEDED", f"not within {TIMEOUT_S} s")
        return bool(predicate())

    def _reply(self):
        return self.replies.popleft() if self.wait(lambda: self.replies) else self.error

    def create(self, request):
        self._creating.append(request)
        self._stream.send(api.WatchRequest(create_request=request))
        return self._reply()

    def progress(self):
        self._stream.send(api.WatchRequest(progress_request={}))
        return self._reply()

    def cancel(self, watch_id):
        self._stream.send(api.WatchRequest(cancel_request={"watch_id": watch_id}))

    def remove(self, watch_id):
        """Waits for the end of a watch, and returns the response that reports it."""
        watcher = self.watchers[watch_id]
        self.wait(lambda: watcher.end)
        del self.watchers[watch_id]
        return watcher.end or self.error

    def forget(self, watch_id, request):
        """Cancels a watch whose end is not compared, or has been."""
        self.watchers.setdefault(watch_id, Received(request))
        self.cancel(watch_id)
        end = self.remove(watch_id)
        expect(f"the cancellation is confirmed: {end}", not isinstance(end, api.Error))
