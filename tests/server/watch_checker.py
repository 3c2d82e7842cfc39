"""Checks what a client has received on one watch stream against the cluster's history.

A transcript is the list of Created, Events and Progress in the order of their arrival. The history is the list of all
events, each (revision, key, value), in order.
"""

import bisect
from typing import NamedTuple

ALL_WATCHES = -1  # the ID of a response to a progress request


class Created(NamedTuple):
    watch: int
    prefix: str
    start: int


class Events(NamedTuple):
    watch: int
    events: list


class Progress(NamedTuple):
    watch: int
    revision: int


class History:
    def __init__(self, events):
        self.events, self.by_prefix = events, {}

    def of(self, prefix):
        if prefix not in self.by_prefix:
            self.by_prefix[prefix] = [event for event in self.events if event[1].startswith(prefix)]
        return self.by_prefix[prefix]


class Cursor:
    def __init__(self, history, created):
        self.events, self.start = history.of(created.prefix), created.start
        self.position = bisect.bisect_left(self.events, (created.start,))
        self.delivered = 0

    def upcoming(self, count):
        return self.events[self.position:self.position + count]


def check(transcript, history):
    """The first problem as (class, text), or None."""
    cursors = {}
    for entry in transcript:
        if isinstance(entry, Created):
            if entry.watch in cursors:
                return "silent-watch", f"watch {entry.watch} was created twice, which makes Go's client wait forever"
            cursors[entry.watch] = Cursor(history, entry)
        elif entry.watch not in cursors and (entry.watch != ALL_WATCHES or isinstance(entry, Events)):
            return "events", f"a response for watch {entry.watch}, which was not created"
        elif isinstance(entry, Events):
            cursor = cursors[entry.watch]
            expected = cursor.upcoming(len(entry.events))
            if entry.events != expected:
                got, due = next((a, b) for a, b in zip(entry.events, [*expected, None]) if a != b)
                return "events", f"watch {entry.watch} from {cursor.start} got {got!s:.80} instead of {due!s:.80}"
            cursor.position += len(expected)
            cursor.delivered = expected[-1][0]
        else:
            for watch in cursors if entry.watch == ALL_WATCHES else [entry.watch]:
                if text := check_progress(cursors[watch], entry.revision):
                    kind = "requested" if entry.watch == ALL_WATCHES else "periodic"
                    return "progress", f"{kind} progress to {entry.revision} {text} of watch {watch}"
    return None


def check_progress(cursor, revision):
    """A client resumes at revision + 1, and must neither miss nor repeat an event."""
    if revision < cursor.delivered:
        return f"is below the delivered event {cursor.delivered}"
    if revision + 1 < cursor.start:
        return f"is below the start {cursor.start}"
    if (due := cursor.upcoming(1)) and due[0][0] <= revision:
        return f"is ahead of the undelivered event {due[0][0]}"
    return None
