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
HELM = BUILD / "helm/bin/helm"  # with the need "helm"


def released_build(version):
    """The prefix of an earlier release, by its version in tests/compat/releases.txt."""
    if version not in os.environ.get("CONCLAVE_RELEASED", "").split():
        raise Failure(f'the test lacks the need "released:{version}"')
    return str(BUILD / "released" / version)


def objects_of_usual_build():
    """What it has compiled or generated for the product. Another build takes copies if they are made in the order of
    their age. An object that is older than its folder's .dirstamp would be compiled again."""
    return [path for path in GCC_BUILD.glob("*/**/*")
            if (path.suffix in (".o", ".c", ".h") or path.name == ".dirstamp") and not path.is_relative_to(GCC_BUILD / "tests")]
