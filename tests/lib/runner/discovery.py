"""Finds every function test_NAME in the files test_FILE.py below a folder, and names it FOLDER/FILE/NAME.

Whatever would keep a test from running unnoticed becomes a failing test: a file that cannot be imported or has no test,
a test in a file of another name, and a name that stands twice.
"""

import collections
import functools
import importlib
import inspect
import re

from ..checks import Failure
from ..definition import Test, describe

DEFINITION = re.compile(r"^(?:async )?def (test_\w+)\(", re.M)


def name_of(path):
    """Of a file or folder, given relative to tests/."""
    stem = path.name.partition(".")[0].removeprefix("test_")
    return "/".join([*path.parent.parts, stem]).replace("_", "-")


def _failing(name, text):
    def fail():
        raise Failure(text)
    return Test(name, fail, needs=(), is_broken=True)


def _instances(file_name, key, function, long, seeds):
    settings = dict(getattr(function, "settings", {}))
    own = key.removeprefix("test_").replace("_", "-")
    folder, _, file = file_name.rpartition("/")
    cases, usual_seeds, long_seeds = (settings.pop(option, None) for option in ("cases", "seeds", "long_seeds"))
    base = file_name if own == file else f"{file_name}/{own}"
    pattern = settings.pop("name", None)
    if inspect.iscoroutinefunction(function):
        raise Failure(f"{key} is asynchronous")
    if usual_seeds is not None and not usual_seeds:
        raise Failure(f"{key} has no seeds")
    if cases is None:
        named = {f"{folder}/{pattern}" if pattern else base: ()}
    else:
        labels = cases.items() if isinstance(cases, dict) else [(case, case) for case in cases]
        named = {f"{folder}/{pattern.format(label)}" if pattern else f"{base}-{label}": (case,) for label, case in labels}
        if not named or len(named) < len(labels):
            raise Failure(f"{key} has no cases, or two of one name")
    for name, case in named.items():
        fields = {option: value(*case) if callable(value) else value for option, value in settings.items()}
        bound = functools.partial(function, *case)
        if usual_seeds is None:
            yield Test(name, bound, **fields)
            continue
        chosen = seeds or list(dict.fromkeys([*usual_seeds, *(long_seeds or () if long else ())]))
        if "seeds" in inspect.signature(function).parameters:
            yield Test(name, bound, {"seeds": chosen}, is_seeded=True, **fields)
            continue
        for seed in chosen:
            yield Test(f"{name}-{seed}", bound, {"seed": seed}, is_seeded=True, **fields)


def _tests_of(root, path, long, seeds):
    relative = path.relative_to(root)
    name, defined = name_of(relative), DEFINITION.findall(path.read_text())
    if not path.name.startswith("test_"):
        return [_failing(name, f"{relative} defines {defined[0]}, but is not named test_*.py")] if defined else []
    try:
        if classes := re.findall(r"^class (Test[A-Z]\w*)", path.read_text(), re.M):
            raise Failure(f"{relative} defines {classes[0]}, but only functions are tests")
        if twice := [function for function, count in collections.Counter(defined).items() if count > 1]:
            raise Failure(f"{relative} defines {twice[0]} twice")
        module = importlib.import_module(".".join([root.name, *relative.with_suffix("").parts]))
        functions = {key: function for key, function in vars(module).items()
                     if key.startswith("test_") and inspect.isfunction(function) and function.__module__ == module.__name__}
        if hidden := [key for key in defined if key not in functions]:
            raise Failure(f"a decorator hides {hidden[0]}; it has to use functools.wraps and return a function")
        tests = [test for key, function in functions.items() for test in _instances(name, key, function, long, seeds)]
        for test in tests:
            test.file = str(relative)
        return tests or [_failing(name, f"{relative} has no function test_NAME")]
    except (Exception, SystemExit) as e:
        return [_failing(name, describe(e))]


def discover(root, long=False, seeds=None):
    """The parent of `root` must be on the module path. `seeds` replaces those of every search."""
    tests = [test for path in sorted(root.rglob("*.py")) if "node_modules" not in path.parts
             for test in _tests_of(root, path, long, seeds)]
    counts = collections.Counter(test.name for test in tests)
    return [test if counts[test.name] == 1 else _failing(test.name, "two tests have this name") for test in tests]
