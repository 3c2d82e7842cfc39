#!/usr/bin/env python3
"""Tests trustd and lib/trust. Needs CONCLAVE_PREFIX, and the driver of the build beside it or in TRUST_DRIVER.
Ends with the line "N passed, N failed"."""

import argparse
import os
import sys
import time
import traceback
from concurrent.futures import ThreadPoolExecutor
from functools import partial
from pathlib import Path

from tests.lib import outcomes
from tests.trust import search, upgrade
from tests.trust.cases import CASES


def attempt(test):
    name, function = test
    began = time.monotonic()
    try:
        remark = function()
    except Exception:
        print(f"FAIL {name}\n{traceback.format_exc()}", flush=True)
        return False
    print(f"ok   {name} ({time.monotonic() - began:.1f} s){f' {remark}' if remark else ''}", flush=True)
    return True


def main():
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("parts", nargs="*", help="run only the tests whose names contain one of these")
    parser.add_argument("--seeds", type=int, default=2, help="the number of searches")
    parser.add_argument("--first-seed", type=int, default=1)
    parser.add_argument("--steps", type=int, default=10, help="of each search")
    released = os.environ.get("CONCLAVE_RELEASED")
    parser.add_argument("--earlier", type=Path, default=released and Path(released, "a17ae81"),
                        help="what tests/compat/build_earlier.sh has built of a17ae81, for the upgrade")
    parser.add_argument("--search-earlier", action="store_true", help="search in that release, which has to fail")
    options = parser.parse_args()
    if options.search_earlier and not options.earlier:
        parser.error("--search-earlier needs --earlier")
    tests = [(function.__name__, function) for function in CASES]
    tests += [(f"search {seed}", partial(search.run, seed, options.steps, *[options.earlier] * options.search_earlier))
              for seed in range(options.first_seed, options.first_seed + options.seeds)]
    if options.earlier:
        tests.append(("upgrade", partial(upgrade.run, options.earlier)))
    elif not options.parts:
        print("skip upgrade: neither --earlier nor CONCLAVE_RELEASED names the earlier release")
    names = outcomes.select(dict(tests), options.parts)
    with ThreadPoolExecutor(6) as pool:
        results = list(pool.map(attempt, [test for test in tests if test[0] in names]))
    return outcomes.finish(results)


if __name__ == "__main__":
    sys.exit(main())
