#!/usr/bin/env python3
"""Tests trustd and lib/trust. Needs CONCLAVE_PREFIX, and the driver of the build beside it or in TRUST_DRIVER.
Ends with the line "N passed, N failed"."""

import argparse
import sys
import time
import traceback
from concurrent.futures import ThreadPoolExecutor
from functools import partial

import addresses  # noqa: F401, for its cases
import search
from cases import CASES

import outcomes  # estate.py has extended the path


def attempt(test):
    name, function = test
    began = time.monotonic()
    try:
        function()
    except Exception:
        print(f"FAIL {name}\n{traceback.format_exc()}", flush=True)
        return False
    print(f"ok   {name} ({time.monotonic() - began:.1f} s)", flush=True)
    return True


def main():
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("parts", nargs="*", help="run only the tests whose names contain one of these")
    parser.add_argument("--seeds", type=int, default=2, help="the number of searches")
    parser.add_argument("--first-seed", type=int, default=1)
    parser.add_argument("--steps", type=int, default=20, help="of each search")
    options = parser.parse_args()
    tests = [(function.__name__, function) for function in CASES]
    tests += [(f"search {seed}", partial(search.run, seed, options.steps))
              for seed in range(options.first_seed, options.first_seed + options.seeds)]
    names = outcomes.select(dict(tests), options.parts)
    with ThreadPoolExecutor(6) as pool:
        results = list(pool.map(attempt, [test for test in tests if test[0] in names]))
    return outcomes.finish(results)


if __name__ == "__main__":
    sys.exit(main())
