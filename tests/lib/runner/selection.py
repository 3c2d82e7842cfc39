"""Chooses tests by a source folder, a test folder, a file, or a name."""

import difflib
import inspect
import os
import re
from pathlib import Path

from ..places import TESTS, TOP
from . import ranks
from .discovery import name_of

SETS = TESTS / "sets.txt"


class UsageError(Exception):
    pass


def read_sets():
    """The names of tests, by source folder or name of a set."""
    text = SETS.read_text().replace("\n ", " ")
    rows = [line.split() for line in text.splitlines() if line.strip() and not line.startswith("#")]
    return {row[0].removesuffix(":"): row[1:] for row in rows}


def _is_below(name, prefix):
    return name == prefix or name.startswith(f"{prefix}/")


def _matching(tests, accepts):
    """Pairs of a test and its chosen parts, or None for all of them."""
    found = []
    for test in tests:
        if accepts(test.name):
            found.append((test, None))
        elif parts := [part for part in test.parts or () if accepts(f"{test.name}/{part}")]:
            found.append((test, parts))
    return found


def by_name(tests, word):
    """A whole name, perhaps without its seed, or its folder, else its end, else any piece of it."""
    word = word.replace("_", "-").replace("::", "/")
    bare = word.removeprefix("test-")
    tests = [test for test in tests if bare in test.name.replace("_", "-") or test.parts]  # Most are ruled out cheaply.
    for accepts in (lambda name: _is_below(name, word) or word == re.sub(r"-\d+$", "", name),
                    lambda name: name.endswith((f"/{word}", f"/{bare}")), lambda name: bare in name):
        if found := _matching(tests, lambda name, accepts=accepts: accepts(name.replace("_", "-"))):
            return found
    return []


def _by_source(tests, path, sets):
    """The tests that sets.txt names for the path, its parents and its subfolders, and those that include its headers."""
    folder = str(path if (TOP / path).is_dir() else path.parent)
    words = [word for key, words in sets.items() if _is_below(str(path), key) or _is_below(key, str(path)) for word in words]
    return ([pair for word in words for pair in by_name(tests, word)] +
            [(test, None) for test in tests if any(_is_below(source, folder) for source in test.covers)])


def _by_test_path(tests, path):
    """A helper file stands for the tests that cover it, or else for the nearest folder that has tests."""
    if users := [(test, None) for test in tests if test.file == str(path) or f"tests/{path}" in test.covers]:
        return users
    for place in (path, *path.parents[:-1]):
        prefix = name_of(place)
        if found := _matching(tests, lambda name, prefix=prefix: _is_below(name, prefix)):
            return found
    return []


def _by_word(tests, word, sets):
    for base in (Path.cwd(), TOP):
        place = Path(os.path.normpath(base / word))
        if place.exists() and place.is_relative_to(TOP):
            if place in (TOP, TESTS):
                return [(test, None) for test in tests]
            if place.is_relative_to(TESTS):
                return _by_test_path(tests, place.relative_to(TESTS))
            if found := _by_source(tests, place.relative_to(TOP), sets):
                return found
    if word == "slow":
        return [(test, None) for test in tests if test.rank == word]
    if word in sets:
        return [pair for name in sets[word] for pair in by_name(tests, name)]
    return by_name(tests, word.removeprefix("tests/").rstrip("/"))


def _unknown(tests, word, sets):
    names = {*sets, *(name for test in tests for name in (test.name, *test.name.split("/")))}
    close = difflib.get_close_matches(word, names, 3)
    hint = f"did you mean {' or '.join(close)}?" if close else "./check --list shows the names"
    search, _, seed = word.rpartition("-")
    if search and seed.isdigit() and any(test.is_seeded for test, _ in by_name(tests, search)):
        hint = f"did you mean {search} --seeds {seed}?"
    return UsageError(f"{word!r} is neither a folder with tests nor part of a test's name; {hint}")


def select(tests, words, long=False):
    """The chosen tests in their order. A word that matches only tests of the ranks long or named chooses them anyway.
    A broken file is always chosen, because nobody knows the names of its tests."""
    ranks.assign(tests)
    sets, chosen = read_sets(), {test.name: None for test in tests if test.is_broken}
    tiers = [ranks.ALL[:3 if long else 2 if words else 1], ["slow"], ["long"], ["named"]]
    for word in words or [str(TOP)]:
        found = _by_word(tests, word, sets) if word.strip() else []
        if not found and any(test.is_broken for test in tests):
            continue
        if not found:
            raise _unknown(tests, word, sets)
        tier = next(tier for tier in tiers if any(test.rank in tier for test, _ in found))
        for test, parts in found:
            if test.rank in tier:
                before = chosen.get(test.name, [])
                chosen[test.name] = None if parts is None or before is None else [*before, *parts]
    tests = [test for test in tests if test.name in chosen]
    for test in tests:
        if "parts" in inspect.signature(test.function).parameters and chosen[test.name]:
            test.parts = test.arguments["parts"] = [part for part in test.parts if part in chosen[test.name]]
        if long:
            test.arguments |= test.in_long
            test.needs = [*test.needs, *test.long_needs]
    return tests


def _convert(text, default):
    if isinstance(default, bool):
        return {"true": True, "false": False}[text]
    if isinstance(default, (tuple, list)):
        return text.split(",")
    return text if default is None else type(default)(text)


def _is_settable(parameter):
    """A keyword-only parameter is left to `in_long`."""
    return parameter and parameter.default is not parameter.empty and parameter.kind is not parameter.KEYWORD_ONLY


def set_parameter(tests, assignment):
    """Gives NAME=VALUE to each test that has such a parameter. The value takes the type of the default."""
    name, is_assigned, text = assignment.partition("=")
    name, takers = name.replace("-", "_"), 0
    for test in tests:
        parameter = inspect.signature(test.function).parameters.get(name)
        if _is_settable(parameter):
            try:
                test.arguments[name] = _convert(text if is_assigned else "true", parameter.default)
            except (KeyError, ValueError):
                raise UsageError(f"--with {assignment}: {name} takes a value like {parameter.default!r}") from None
            takers += 1
    if not takers:
        known = sorted({key for test in tests for key, parameter in inspect.signature(test.function).parameters.items()
                        if _is_settable(parameter) and key != "parts"})
        raise UsageError(f"--with {assignment}: the chosen tests take {', '.join(known) or 'no parameters'}")
