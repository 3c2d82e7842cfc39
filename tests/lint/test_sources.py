"""The layout of the C files, the linters, clang's warnings, and the dependencies between files."""

from tests.lib import TESTS, TOP, options
from tests.lib.commands import succeeds
from tests.lib.places import GCC_BUILD

LINT = TESTS / "lint"
LINTERS = ("packages:lint", "node:lint")


@options(name="layout", needs=["packages:lint"])
def test_layout():
    """`clang-format -i FILE` mends a file."""
    files = [path for folder in TOP.iterdir() if not folder.name.startswith(("build", ".")) for path in folder.rglob("*.[ch]")]
    succeeds("clang-format", "--dry-run", "-Werror", *files)
    return f"{len(files)} files"


@options(name="linters", needs=LINTERS, timeout_s=900)
def test_linters():
    return succeeds(LINT / "run.sh")


@options(name="linters-find-planted-faults", needs=LINTERS)
def test_linters_find_planted_faults():
    succeeds(LINT / "run.sh", "--self-test")


@options(name="clang", needs=["packages:clang"], timeout_s=1800)
def test_clang():
    succeeds(TESTS / "needs.sh", "warnings", "clang", "-O0")


@options(name="unoptimized", needs=(), timeout_s=1800)
def test_unoptimized():
    succeeds(TESTS / "needs.sh", "warnings", "gcc", "-O0")


@options(name="optimized", needs=(), timeout_s=1800)
def test_optimized():
    """The usual build optimizes some folders less than the packages do."""
    succeeds(TESTS / "needs.sh", "warnings", "gcc", "-O2")


@options(name="dependencies", needs=["gcc:all"])
def test_dependencies():
    """No cycles, dead functions or stray names."""
    return succeeds(LINT / "circles.py", GCC_BUILD)


@options(name="dependencies-find-planted-faults", needs=())
def test_dependencies_find_planted_faults():
    succeeds(LINT / "circles.py", "--self-test")
