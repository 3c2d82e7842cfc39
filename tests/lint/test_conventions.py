"""Tests use the one library, and every source folder leads to tests."""

import ast

from tests.lib import TESTS, TOP, expect, options
from tests.lib.runner import ranks, selection, storage
from tests.lib.runner.discovery import discover

OF_THE_LIBRARY = {"expect", "until", "throughout", "b64", "Failure", "Skip"}


def departures(source):
    for node in ast.walk(ast.parse(source)):
        if isinstance(node, (ast.FunctionDef, ast.ClassDef)) and node.name in OF_THE_LIBRARY:
            yield node.lineno, f"it defines its own {node.name}"
        elif isinstance(node, ast.Attribute) and node.attr == "path" and ast.unparse(node) == "sys.path":
            yield node.lineno, "it uses sys.path"
        elif (isinstance(node, ast.Call) and getattr(node.func, "id", "") == "expect" and len(node.args) == 2 and
              (isinstance(node.args[1], (ast.JoinedStr, ast.Lambda)) or
               isinstance(node.args[1], ast.Constant) and node.args[1].value)):
            yield node.lineno, "this expect() cannot fail; the description comes first"


@options(needs=())
def test_one_library():
    planted = 'def until(): pass\nsys.path.append("x")\nexpect(found, f"{name} is found")\nexpect("found", found)'
    expect("the planted departures", sorted(line for line, _ in departures(planted)), [1, 2, 3])
    own = {TESTS / name for name in ("run.py", "lib/checks.py", "lib/wire/__init__.py", "lib/test_runner.py")}
    expect("departures", [f"{path.relative_to(TOP)}:{line}: {text}" for path in sorted(set(TESTS.rglob("*.py")) - own)
                          for line, text in departures(path.read_text())], [])


@options(needs=())
def test_sets_name_tests_and_cover_all_sources():
    tests, sets = discover(TESTS), selection.read_sets()
    expect("names that choose no test", [name for names in sets.values() for name in names if not selection.by_name(tests, name)], [])
    expect("folders that do not exist", [key for key in sets if "/" in key and not (TOP / key).exists()], [])
    expect("entries of ON_DISK that match no test",
           [start for start in storage.ON_DISK if not any(test.name.startswith(start) for test in tests)], [])
    folders = {path.parent.relative_to(TOP) for top in TOP.iterdir() if not top.name.startswith(("build", ".", "tests"))
               for path in top.rglob("*") if path.suffix in (".c", ".js")}
    expect("source folders without a line", sorted(str(folder) for folder in folders
                                                   if not any(str(key) in sets for key in (folder, *folder.parents))), [])


@options(needs=())
def test_ranks():
    tests = discover(TESTS)
    expect("patterns of ranks.txt that match no test",
           [pattern for _, pattern in ranks.patterns() if not any(ranks.matches(test.name, pattern) for test in tests)], [])
    expect("tests with two ranks", [test.name for test in tests if len(ranks.stated(test)) > 1], [])
    expect("folders of ranks.txt that do not exist", [folder for folder in ranks.limits() if not (TESTS / folder).is_dir()], [])
    ranks.assign(tests)
    sets = {key: [test for name in names for test, _ in selection.by_name(tests, name)] for key, names in selection.read_sets().items()}
    expect("tests of the README that the usual run omits", [test.name for test in sets["README.md"] if test.rank != "usual"], [])
    expect("source folders without a usual test",
           [key for key, own in sets.items() if own and any((TOP / key).rglob("*.c")) and all(test.rank != "usual" for test in own)], [])
    expect("tests that make the usual run compile the product again; rank them as slow",
           [test.name for test in tests if test.rank == "usual" and ranks.compiles_again(test)], [])
