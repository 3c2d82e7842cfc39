"""The manual: its links, its index, its words and its generated pages."""

import difflib
import os
import re
import subprocess
import sys
from unittest import mock

from docgen import figures
from docgen.source import Row, SourceError
from tests.lib import TESTS, TOP, expect, options
from tests.lib.commands import succeeds
from tests.lint.docs import CODE_SPAN, FENCED, blank_out, is_installed

# Words that have a meaning of their own in the code, and that a user would not understand.
PRIVATE_WORDS = re.compile(r"(?<![\w-])((its|their|each|every|per) turn|takes? turns|(lane|stamp|keeper|contest|contender|spare|roster|"
                           r"barrier|stranger|rival|errand|twin)s?|upkeep|birth|born|gentle|wall(?! clock)|API [23])(?![\w-])", re.I)


def installed_pages():
    names = [str(page.relative_to(TOP)) for page in sorted(TOP.glob("docs/**/*.md"))]
    return [name.removeprefix("docs/") for name in names if is_installed(name)]


@options(needs=())
def test_links():
    return succeeds(TESTS / "lint/docs.py")


@options(needs=())
def test_link_check_finds_planted_faults():
    succeeds(TESTS / "lint/docs.py", "--self-test")


@options(needs=())
def test_has_a_whole_index():
    pages = installed_pages()
    index = (TOP / "docs/README.md").read_text()
    expect("pages that the index lacks", [page for page in pages if page != "README.md" and f"]({page}" not in index], [])
    return f"{len(pages)} pages"


@options(needs=())
def test_names_no_earlier_release():
    """Only the page on upgrading may. The release that is being prepared is not in the list yet."""
    releases = re.findall(r"^\d\S*", (TESTS / "compat/releases.txt").read_text(), re.M)
    named = re.compile(rf"(?<![\d.])({'|'.join(map(re.escape, releases))})(?!\.?\d)")
    expect("the planted releases", named.findall("10.0.3.0/24, 0.1.0.7 and 0.3.0."), ["0.3.0"])
    expect("earlier releases", [f"docs/{page}: {release}" for page in installed_pages() if page != "upgrading.md"
                                for release in named.findall((TOP / "docs" / page).read_text())], [])


@options(needs=())
def test_can_be_read_in_a_sitting():
    words = sum(len((TOP / "docs" / page).read_text().split()) for page in installed_pages() if not page.startswith("reference/"))
    expect(f"the pages outside the reference have {words} words, and may have 20,000", words <= 20_000)
    return f"{words} words"


def expect_current(page, *arguments):
    made = subprocess.check_output([sys.executable, "-B", "-m", "docgen", *arguments], cwd=TOP, text=True)
    changes = difflib.unified_diff((TOP / "docs" / page).read_text().splitlines(), made.splitlines(), n=0, lineterm="")
    expect(f"{page} is stale. What `make -C build/check-gcc docs` would change", list(changes), [])


def test_commands_are_those_of_the_help():
    expect_current("reference/commands.md", "commands", os.path.abspath(os.environ["CONCLAVE_PREFIX"]))


@options(needs=(), cases=["metrics", "limits", "doctor-checks"])
def test_table_is_that_of_the_code(name):
    expect_current(f"reference/{name}.md", name)


@options(needs=())
def test_figures_are_those_of_the_constants():
    files = {"a/one.c": "enum { WAIT_MS = 2 * MINUTE_MS, SIZE = 3 << 19 }; /* SIZE */\n#define MINUTE_MS 60000 /* 1 */\n",
             "a/none.c": "enum { SIZE = 65536, ODD = sizeof(int) };",
             "lib/conf/settings_table.c": '{.name = "pause", .type = SETTING_DURATION, .def = "1m30s"}'}

    def text_of(comment):
        try:
            with mock.patch.object(figures, "sources", lambda: files):
                return figures.description(Row(comment, "KEY", []))
        except SourceError:
            return None

    expect("figures", text_of('{WAIT_MS ms}, {one.c: SIZE bytes}, {none.c: SIZE / 2}, {"pause" s}, status 503, `1h`'),
           "2 minutes, 1.5 MiB, 32,768, 90 s, status 503, `1h`")
    expect("accepted faults", [text for text in ("At most 16 wait.", "{SIZE}", "{GONE}", "{ODD}", '{"gone"}') if text_of(text)], [])


def private_words(text):
    """Literal names are exempt: code, the targets of links, and words with a hyphen such as cluster-spares. So is a word in
    bold, which the glossary defines."""
    prose = blank_out(re.compile(r"\]\([^)]*\)|\*\*\w+\*\*"), blank_out(CODE_SPAN, blank_out(FENCED, text)))
    return [(prose.count("\n", 0, found.start()) + 1, found[0]) for found in PRIVATE_WORDS.finditer(prose)]


@options(needs=())
def test_uses_no_private_words():
    planted = "The Keeper turns it off.\n`lane`, cluster-spares, a [wall clock](a.md#birth)\nEach waits for its turn."
    expect("the planted words", private_words(planted), [(1, "Keeper"), (3, "its turn")])
    expect("words of the code, for which the manual uses the standard terms in ARCHITECTURE.md",
           [f"docs/{page}:{line}: {word}" for page in installed_pages() for line, word in private_words((TOP / "docs" / page).read_text())], [])
