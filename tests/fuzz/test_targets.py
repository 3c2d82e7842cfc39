"""Runs each fuzz target on its fixed inputs, and in a long run also in a search that is guided by coverage."""

import os
import re

from tests.lib import TESTS, options
from tests.lib.commands import succeeds
from tests.lib.places import ASAN_BUILD, BUILD, GCC_BUILD

PROGRAM, SEARCH = "tests/fuzz/fuzz", "tests/fuzz/fuzz_long"
LIBFUZZER_BUILD = BUILD / "check-libfuzzer"
SOURCES = {name: text for text in (path.read_text() for path in sorted(TESTS.glob("fuzz/fuzz_*.c")))
           for name in re.findall(r"^const struct fuzz_target fuzz_(\w+) =", text, re.M)}


def includes(name):
    return re.findall(r'^#include "(.*)"', SOURCES[name], re.M)


@options(cases=list(SOURCES), name="{}", needs=[f"asan:{PROGRAM}"], long_needs=[f"gcc:{PROGRAM}"], in_long={"is_long": True},
         covers=includes)
def test_target(name, *, is_long=False):
    if not is_long:
        return succeeds(ASAN_BUILD / PROGRAM, name)
    succeeds(GCC_BUILD / PROGRAM, "--long", name)
    return succeeds(ASAN_BUILD / PROGRAM, "--long", name)


@options(cases=list(SOURCES), name="guided/{}", timeout_s=600, covers=includes,
         needs=["packages:clang", f"libfuzzer:{PROGRAM}", f"libfuzzer:{SEARCH}"])
def test_guided(name, seconds=30):
    """`seconds` is CPU time. The corpus stays, so each search continues the previous one."""
    corpus, found = BUILD / "fuzz/corpus" / name, BUILD / "fuzz/found" / name
    for folder in corpus, found:
        folder.mkdir(parents=True, exist_ok=True)
    succeeds(LIBFUZZER_BUILD / PROGRAM, "--corpus", name, corpus)
    succeeds(LIBFUZZER_BUILD / SEARCH, "-verbosity=0", "-max_len=65536", "-timeout=60", f"-artifact_prefix={found}/", corpus,
             env={**os.environ, "FUZZ_TARGET": name, "FUZZ_SECONDS": str(seconds)})
    return f"{len(os.listdir(corpus))} inputs in the corpus"
