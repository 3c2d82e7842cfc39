"""Gives each fuzz target its fixed inputs, under the sanitizers, and in a long run also in the optimized build."""

import re

from tests.lib import TESTS, options
from tests.lib.commands import succeeds
from tests.lib.places import ASAN_BUILD, GCC_BUILD

PROGRAM = "tests/fuzz/fuzz"
SOURCES = {name: text for text in (path.read_text() for path in sorted(TESTS.glob("fuzz/fuzz_*.c")))
           for name in re.findall(r"^const struct fuzz_target fuzz_(\w+) =", text, re.M)}


@options(cases=list(SOURCES), name="{}", needs=[f"asan:{PROGRAM}"], long_needs=[f"gcc:{PROGRAM}"], in_long={"in_both": True},
         covers=lambda name: re.findall(r'^#include "(.*)"', SOURCES[name], re.M))
def test_target(name, *, in_both=False):
    if in_both:
        succeeds(GCC_BUILD / PROGRAM, name)
    return succeeds(ASAN_BUILD / PROGRAM, name)
