"""Turns what tests need into packages to install and builds to run. ../../needs.sh does the work.

A need is a function of that script, or NAME:ARGUMENT. All arguments of one name are given to one call.
"""

import os
import subprocess

from ..checks import Failure, Skip
from ..definition import BUILDS, Test
from ..places import OWN_PREFIX, TESTS
from .process import SKIP_STATUS

SCRIPT = TESTS / "needs.sh"
BUILD_TIMEOUT_S = 3600
AFTER = {"debs": ["install"], "kubelet": ["helm"], "image": ["install"]}
AS_ROOT = {"debs"}
PACKAGES = {"debs": "hosts", "node": "npm", "kubelet": "kubelet", "image": "bundle"}


def names(test):
    """The builds that must have ended before the test or build starts."""
    own = AFTER.get(test.name.removeprefix("build/"), []) if test.needs is None else test.needs
    is_given = os.environ["CONCLAVE_PREFIX"] != str(OWN_PREFIX) and test.needs is not None
    return {need.partition(":")[0] for need in own} - {"packages", *["install"] * is_given}


def _arguments(tests, name):
    return sorted({need.partition(":")[2] for test in tests for need in test.needs if need.startswith(f"{name}:")})


def _call(name, arguments):
    done = subprocess.run([SCRIPT, name, *arguments], stdout=subprocess.PIPE, stderr=subprocess.STDOUT, text=True,
                          errors="replace", check=False)
    if done.returncode == SKIP_STATUS:
        raise Skip(done.stdout.strip().splitlines()[-1])
    if done.returncode != 0:
        raise Failure(f"tests/needs.sh {name} has failed:\n{done.stdout}")


def build_of(name, arguments=()):
    """A build is a job like a test, but its `needs` are None."""
    return Test(f"build/{name}", _call, {"name": name, "arguments": list(arguments)}, BUILD_TIMEOUT_S, None,
                root=name in AS_ROOT)


def builds(tests):
    wanted = {name for test in tests for name in names(test)}
    wanted |= {earlier for name in wanted for earlier in AFTER.get(name, [])}
    return [build_of(name, _arguments(tests, name)) for name in BUILDS if name in wanted]


def prepare(tests):
    """Installs all packages before anything is built, so that no library changes under a running compiler."""
    kinds = {PACKAGES.get(name) for test in tests for name in names(test)} - {None}
    return subprocess.call([SCRIPT, "packages", *sorted(kinds), *_arguments(tests, "packages")]) == 0


def can_become_root():
    """May ask for the password."""
    return subprocess.call([SCRIPT, "root"]) == 0
