"""The manual: its links, its index, and its generated pages."""

import difflib
import os
import subprocess
import sys

from tests.lib import TESTS, TOP, expect, options
from tests.lib.commands import succeeds
from tests.lint.docs import is_installed


@options(needs=())
def test_links():
    return succeeds(TESTS / "lint/docs.py")


@options(needs=())
def test_link_check_finds_planted_faults():
    succeeds(TESTS / "lint/docs.py", "--self-test")


@options(needs=())
def test_has_a_whole_index():
    pages = [page.relative_to(TOP / "docs") for page in sorted(TOP.glob("docs/**/*.md")) if is_installed(str(page.relative_to(TOP)))]
    index = (TOP / "docs/README.md").read_text()
    expect("pages that the index lacks", [str(page) for page in pages if str(page) != "README.md" and f"]({page}" not in index], [])
    return f"{len(pages)} pages"


def expect_current(page, *arguments):
    made = subprocess.check_output([sys.executable, "-B", "-m", "docgen", *arguments], cwd=TOP, text=True)
    changes = difflib.unified_diff((TOP / "docs" / page).read_text().splitlines(), made.splitlines(), n=0, lineterm="")
    expect(f"{page} is stale. What `make -C build/check-gcc docs` would change", list(changes), [])


def test_commands_are_those_of_the_help():
    expect_current("commands.md", "commands", os.path.abspath(os.environ["CONCLAVE_PREFIX"]))


@options(needs=(), cases=["metrics", "limits", "doctor-checks"])
def test_table_is_that_of_the_code(name):
    expect_current(f"reference/{name}.md", name)
