"""Where the sources and the builds are."""

import os
from pathlib import Path

from .checks import Failure

TOP = Path(__file__).resolve().parents[2]
TESTS = TOP / "tests"
BUILD = TOP / "build"
GCC_BUILD, ASAN_BUILD = BUILD / "check-gcc", BUILD / "check-asan"
OWN_PREFIX, ASAN_PREFIX = BUILD / "check-root", BUILD / "check-asan-root"
LOGS = BUILD / "check"


def released_build(commit):
    """The prefix of an earlier release."""
    if commit not in os.environ.get("CONCLAVE_RELEASED", "").split():
        raise Failure(f'the test lacks the need "released:{commit}"')
    return str(BUILD / "released" / commit)
