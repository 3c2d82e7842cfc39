"""The checker of the search accepts valid watch streams, and finds each kind of fault."""

from tests.lib import expect, options
from tests.server.watch_checker import ALL_WATCHES, Created, Events, History, Progress, check


@options(needs=[])
def test_watch_checker():
    history = History([(2, "a", "1"), (3, "b", "2"), (5, "a", "3"), (6, "a", "4")])
    two, three, five, six = history.events
    begin = [Created(0, "a", 2), Events(0, [two])]
    rows = [(None, [*begin, Progress(0, 4), Events(0, [five, six]), Progress(ALL_WATCHES, 9)]),
            (None, [Created(0, "a", 5), Progress(0, 4)]),
            ("events", [*begin, Events(0, [six])]),
            ("events", [*begin, Events(0, [two])]),
            ("events", [*begin, Events(0, [three])]),
            ("events", [*begin, Events(0, [five, six, (7, "a", "5")])]),
            ("events", [*begin, Events(1, [five])]),
            ("progress", [*begin, Progress(0, 5)]),
            ("progress", [*begin, Progress(0, 1)]),
            ("progress", [*begin, Created(1, "b", 1), Progress(ALL_WATCHES, 4)]),
            ("progress", [Created(0, "a", 9), Progress(0, 6)]),
            ("silent-watch", [*begin, Created(0, "a", 3)])]
    for expected, transcript in rows:
        found = check(transcript, history)
        expect(f"the class of {transcript}", found and found[0], expected)
