"""The manual: its links, its index, and its generated page."""

import difflib
import os
import subprocess

from tests.lib import TESTS, TOP, expect, options
from tests.lib.commands import succeeds


@options(needs=())
def test_links():
    return succeeds(TESTS / "lint/docs.py")


@options(needs=())
def test_link_check_finds_planted_faults():
    succeeds(TESTS / "lint/docs.py", "--self-test")


@options(needs=())
def test_has_a_whole_index():
    docs = TOP / "docs"
    pages, index = sorted(docs.rglob("*.md")), (docs / "README.md").read_text()
    expect("pages that the index lacks",
           [page.name for page in pages if page != docs / "README.md" and f"]({page.relative_to(docs)}" not in index], [])
    return f"{len(pages)} pages"


def test_commands_are_those_of_the_help():
    made = subprocess.check_output(["python3", "-B", TOP / "lib/cli/reference.py", os.environ["CONCLAVE_PREFIX"]], text=True)
    changes = difflib.unified_diff((TOP / "docs/commands.md").read_text().splitlines(), made.splitlines(), n=0, lineterm="")
    expect("what `make -C build/check-gcc commands-docs` would change", list(changes), [])
