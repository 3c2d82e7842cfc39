"""Reads ../../ranks.txt, which alone says in which runs a test takes part."""

import fnmatch
import functools

from ..places import TESTS

ALL = ["usual", "slow", "long", "named"]


@functools.cache
def patterns():
    """Pairs of a rank and a pattern of whole names. A line is `RANK FOLDER NAME...`."""
    rows = [line.partition("#")[0].split() for line in (TESTS / "ranks.txt").read_text().replace("\n ", " ").splitlines()]
    for row in filter(None, rows):
        if row[0] not in ALL[1:] or len(row) < 3:
            raise ValueError(f"tests/ranks.txt: {' '.join(row)!r} is not one of {', '.join(ALL[1:])} with a folder and names")
    return [(row[0], f"{row[1]}/{name}") for row in rows for name in row[2:]]


@functools.cache
def _of_name(name):
    return max((rank for rank, pattern in patterns() if matches(name, pattern)), key=ALL.index, default="usual")


def matches(name, pattern):
    return name == pattern or "*" in pattern and name.count("/") == pattern.count("/") and fnmatch.fnmatchcase(name, pattern)


def of(test):
    return _of_name(test.name)
