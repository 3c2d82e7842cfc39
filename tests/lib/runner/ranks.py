"""Reads ../../ranks.txt, which alone says in which runs a test takes part."""

import collections
import fnmatch
import functools
from collections.abc import Iterator

from ..definition import Test
from ..places import TESTS

ALL = ["usual", "slow", "long", "named"]
FIRST = "first"
OTHER_BUILDS = ("released", "asan", "libfuzzer")  # needs that compile the product again


@functools.cache
def _rows() -> list[list[str]]:
    lines = (TESTS / "ranks.txt").read_text().replace("\n ", " ").splitlines()
    rows = [row for line in lines if (row := line.partition("#")[0].split())]
    for row in rows:
        if len(row) < 3 or not (row[0] in ALL or row[0] == FIRST and row[1].isdigit()):
            raise ValueError(f"tests/ranks.txt: {' '.join(row)!r} is not one of {', '.join(ALL)} with a folder and names, "
                             f"or {FIRST} with a number and folders")
    return rows


@functools.cache
def patterns() -> list[tuple[str, str]]:
    """Pairs of a rank and a pattern of whole names."""
    return [(row[0], f"{row[1]}/{name}") for row in _rows() if row[0] != FIRST for name in row[2:]]


@functools.cache
def limits() -> dict[str, int]:
    """How many functions of each file are usual, by folder."""
    return {folder: int(row[1]) for row in _rows() if row[0] == FIRST for folder in row[2:]}


def matches(name: str, pattern: str) -> bool:
    return name == pattern or "*" in pattern and name.count("/") == pattern.count("/") and fnmatch.fnmatchcase(name, pattern)


def compiles_again(test: Test) -> bool:
    return any(need.startswith(OTHER_BUILDS) for need in test.needs)


@functools.cache
def _patterns_of(stage: str) -> list[tuple[str, str]]:
    return [(rank, pattern) for rank, pattern in patterns() if pattern.startswith(f"{stage}/")]


def stated(test: Test) -> set[str]:
    """The ranks of the lines that name the test."""
    return {rank for rank, pattern in _patterns_of(test.name.partition("/")[0]) if matches(test.name, pattern)}


def _of_file(file: str, tests: list[Test]) -> Iterator[str]:
    named = [max(stated(test), key=ALL.index, default="") for test in tests]
    limit = 0 if "usual" in named else limits().get(file.rpartition("/")[0])
    taken: set[object] = set()
    for test, rank in zip(tests, named, strict=True):
        function = getattr(test.function, "func", None)  # Cases and seeds are partial applications of it.
        if rank or limit is None:
            yield rank or "usual"
        elif len(taken) < limit and function not in taken and not compiles_again(test):
            taken.add(function)
            yield "usual"
        else:
            yield "slow"


def assign(tests: list[Test]) -> None:
    """Takes all tests, in the order of their definitions."""
    files = collections.defaultdict(list)
    for test in tests:
        files[test.file].append(test)
    for file, own in files.items():
        for test, rank in zip(own, _of_file(file, own), strict=True):
            test.rank = rank
