"""Runs each NAME.test.js as a group, whose tests share a browser and a seeded cluster."""

import os
import re

from tests.console.servers import run_node
from tests.lib import TESTS, expect, options
from tests.lib.places import LOGS

FOLDER = TESTS / "console"
SCRIPTS = {str(path.relative_to(FOLDER)).removesuffix(".test.js").replace("_", "-"): path
           for path in sorted(FOLDER.rglob("*.test.js")) if "node_modules" not in path.parts}
SEARCHES = {name: path for name, path in SCRIPTS.items() if "/random.js'" in path.read_text()}


def declared(script):
    """A test whose name is computed is missing here, and runs only with the whole file."""
    return re.findall(r"^(?:test|unit)\('([^']+)'", script.read_text(), re.M)


def needs(script):
    uses_browser = re.search(r"(?<![.\w])test\(", script.read_text())
    return ["install", "node:console", "packages:console"] if uses_browser else ["packages:npm"]


def run(script, parts, screenshots, **settings):
    expect("the status of node", run_node(script=str(script), parts=parts, failures=str(LOGS / "console/failed"),
                                          screenshots=screenshots and os.path.abspath(screenshots), **settings), 0)


group = options(name="{}", parts=declared, needs=needs, timeout_s=900)


@group
@options(cases={name: path for name, path in SCRIPTS.items() if name not in SEARCHES})
def test_script(script, parts=None, screenshots="", undo_keys=2500):
    run(script, parts, screenshots, undoKeys=undo_keys)


@group
@options(cases=SEARCHES, seeds=[1], long_seeds=range(1, 11))
def test_script_with_searches(script, seeds, parts=None, screenshots=""):
    run(script, parts, screenshots, seeds=seeds)
