#!/usr/bin/python3
"""Tests the recipes of examples/ and `conclavectl register`: run.py [-j N] [-l] [part of a name ...]

CONCLAVE_PREFIX is where Conclave is installed, and EXAMPLES_SEED varies the random faults. Each test is a
process of its own. The last line is "N passed, N failed".
"""

import argparse
import os
import subprocess
import sys
import time
import traceback
from concurrent.futures import ThreadPoolExecutor

from tests.examples.support import TESTS, Site


def run_here(name):
    status = 0
    try:
        with Site() as site:
            TESTS[name](site)
    except Exception:
        traceback.print_exc(file=sys.stdout)
        status = 1
    sys.stdout.flush()
    os._exit(status)  # not waiting for gRPC's threads


def run_apart(name):
    start = time.monotonic()
    result = subprocess.run([sys.executable, __file__, "--one", name], stdout=subprocess.PIPE, stderr=subprocess.STDOUT,
                            text=True, errors="replace", check=False)
    passed = result.returncode == 0
    print(f"{'ok  ' if passed else 'FAIL'} {name} ({time.monotonic() - start:.1f} s)\n{'' if passed else result.stdout}",
          end="", flush=True)
    return passed


def main():
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter)
    parser.add_argument("-j", type=int, default=3, dest="jobs")
    parser.add_argument("-l", action="store_true", dest="list", help="list the tests")
    parser.add_argument("--one", help=argparse.SUPPRESS)
    parser.add_argument("parts", nargs="*")
    options = parser.parse_args()
    if options.one:
        run_here(options.one)
    for part in options.parts:
        if not any(part in name for name in TESTS):
            parser.error(f"no test is named {part}; -l lists them")
    names = [name for name in TESTS if not options.parts or any(part in name for part in options.parts)]
    if options.list:
        print("\n".join(names))
        return 0
    with ThreadPoolExecutor(options.jobs) as pool:
        results = list(pool.map(run_apart, names))
    print(f"{results.count(True)} passed, {results.count(False)} failed")
    return 0 if all(results) else 1


if __name__ == "__main__":
    sys.exit(main())
