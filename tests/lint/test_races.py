"""No test sleeps, or looks at a running server in a way that depends on who is faster. lib/README.md has the rules."""

import ast
import re

from tests.lib import TESTS, TOP, expect, options

# These implement the waits, or stand in for the product.
EXEMPT = {"lib/checks.py", "lib/observation.py", "lib/processes.py", "lib/runner/schedule.py", "supervisor/fake_daemon.py"}
OF_THE_LIBRARY = {"hold", "log", "wait_log", "metric", "wait_metric"}
PLANTED = """\
time.sleep(1)
from time import sleep as nap
threading.Event().wait(1)
expect("a line", "x" in member.log_tail())
expect("a count", member.metric_mark("x"), 1)
def metric(): pass
open(member.log_path).read()
member._read_log()
subprocess.run(["sleep", "1"])
host.sh(f"start {unit}; sleep 0.5; look")
host.sh("until look; do sleep 0.5; done")
raise Failure(member.log_tail())
expect(lambda: member.log_tail(), found)
before = member.metric_mark("x")
open(member.log_path, "ab")
"""


def called(node):
    return getattr(node.func, "attr", None) or getattr(node.func, "id", "") if isinstance(node, ast.Call) else ""


def is_sleep(node):
    if isinstance(node, ast.ImportFrom):
        return any(alias.name == "sleep" for alias in node.names)
    return isinstance(node, ast.Attribute) and (node.attr == "sleep" or node.attr == "wait" and called(node.value) == "Event")


def runs_sleep(node):
    """In a command that the test waits for, unless that polls in a loop."""
    if called(node) not in ("run", "call", "check_call", "check_output", "system", "sh", "enter") or not node.args:
        return False
    text = " ".join(str(part.value) for part in ast.walk(node.args[0]) if isinstance(part, ast.Constant))
    return re.search(r"(^|[;&|\n]|-c)\s*sleep\b(?! inf)", re.sub(r"(?s)\bdo\b.*?\bdone\b", "", text))


def reads_log_file(node):
    if called(node) == "open":
        return bool(node.args) and "log_path" in ast.unparse(node.args[0]) and not any(
            set("aw") & set(ast.unparse(mode)) for mode in node.args[1:2])
    return called(node) == "_read_log" or called(node) in ("read_text", "read_bytes") and "log_path" in ast.unparse(node.func)


def conditions(node):
    """The expressions that decide whether a test fails."""
    if called(node) in ("expect", "expect_in"):
        return node.args[1:]
    return [node.test] if isinstance(node, (ast.If, ast.Assert)) else []


def races(source):
    for node in ast.walk(ast.parse(source)):
        if is_sleep(node) or runs_sleep(node):
            yield node.lineno, "a bare sleep; use until() for an event, or hold() for a duration"
        elif isinstance(node, ast.FunctionDef) and node.name in OF_THE_LIBRARY:
            yield node.lineno, f"it defines its own {node.name}; see lib/observation.py"
        elif reads_log_file(node):
            yield node.lineno, "it reads a log past the library"
        for inner in (inner for condition in conditions(node) for inner in ast.walk(condition)):
            if called(inner) in ("log_tail", "metric_mark"):
                yield inner.lineno, f"{called(inner)}() decides a result, but awaits nothing"


@options(needs=())
def test_races():
    expect("the planted races", sorted(line for line, _ in races(PLANTED)), list(range(1, 11)))
    found = [f"{path.relative_to(TOP)}:{line}: {text}" for path in sorted(TESTS.rglob("*.py"))
             if str(path.relative_to(TESTS)) not in EXEMPT for line, text in races(path.read_text())]
    expect("\n".join(["races:", *found, ""]), not found)
