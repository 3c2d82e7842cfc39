#!/usr/bin/python3
"""Searches for lost writes and stopped quorums with seeded sequences of an operator's mistakes (mistakes.py).

CONCLAVE_PREFIX is where Conclave is installed. A seed decides the steps, but not the scheduling of processes, so a
replay may need several attempts. The last line is "N passed, N failed", and counts seeds.
"""

import argparse
import concurrent.futures
import contextlib
import random
import subprocess
import sys
import time
import traceback

from tests.lib import Failure
from tests.lib.certificates import Certs
from tests.lib.harness import Cluster, Target
from tests.lifecycle.estate import Estate
from tests.lifecycle.mistakes import STEPS, grow

# On release 6b6ebc0 these find the forced copy, the replayed wal-dir and the forgotten force-new-cluster.
DEFAULT_SEEDS = "6,7,18"
STRAYS_RUNNING_MAX = 2


def take_step(estate, names):
    rng = estate.rng
    if rng.random() < 0.5:
        host = rng.choice(estate.members)
        host.images.append(estate.save_image(host))
    if rng.random() < 0.15:
        estate.save_backup()
    for _ in range(20):
        if STEPS[rng.choices(names, [STEPS[name][1] for name in names])[0]][0](estate):
            break
        if rng.random() < 0.5:
            grow(estate)
            estate.check()
    estate.check()
    estate.write()
    estate.check()
    for host in estate.strays[:-STRAYS_RUNNING_MAX]:
        if host.runs():
            host.halt(is_crash=True)


def run_seed(seed, options):
    has_tls, has_auth = seed % 4 == 3, seed % 3 == 0
    began = time.monotonic()

    def say(text):
        print(f"     {time.strftime('%H:%M:%S')} {text}", flush=True)

    try:
        with Certs() if has_tls else contextlib.nullcontext() as certs, \
                Cluster(Target.from_environment(), 0, certs.flags if certs else [], certs) as cluster:
            if certs:  # With auth, the JSON gateway refuses a certificate that has a common name.
                certs.openssl("req", "-x509", "-newkey", "ec", "-pkeyopt", "ec_paramgen_curve:P-256", "-nodes", "-subj",
                              "/O=operator", "-CA", "ca.pem", "-CAkey", "ca.key", "-keyout", "client.key", "-out",
                              "client.pem")
            estate = Estate(cluster, random.Random(seed), say)
            estate.bootstrap(estate.rng.choice([1, 3, 3, 3]), has_auth)
            say(f"bootstrap {estate.members}{' with TLS' * has_tls}{' with auth' * has_auth}")
            for number in range(options.steps):
                estate.rng = random.Random(f"{seed}/{number}")
                take_step(estate, options.only or list(STEPS))
    except Exception as e:
        if not isinstance(e, Failure):
            traceback.print_exc(file=sys.stdout)
        print(f"FAIL seed {seed}: {e}")
        return False
    print(f"ok   seed {seed} ({time.monotonic() - began:.0f} s)")
    return True


def parse_seeds(text):
    return [seed for part in text.split(",") for seed in range(int(part.split("-")[0]), int(part.split("-")[-1]) + 1)]


def main():
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("--seeds", type=parse_seeds, default=DEFAULT_SEEDS, help="for example 1-300 or 4,9")
    parser.add_argument("--steps", type=int, default=6, help="per seed")
    parser.add_argument("--only", action="append", choices=STEPS, help="take only these steps")
    parser.add_argument("--jobs", type=int, default=3, help="seeds at a time")
    parser.add_argument("--seconds", type=float, default=float("inf"), help="begin no seed after this time")
    parser.add_argument("--verbose", action="store_true", help="print the steps of seeds that pass too")
    parser.add_argument("--child", type=int, help=argparse.SUPPRESS)
    options = parser.parse_args()
    if options.child is not None:
        return not run_seed(options.child, options)
    deadline = time.monotonic() + options.seconds

    def run_child(seed):
        """The harness reaps orphans and reserves ports per process."""
        if time.monotonic() > deadline:
            return None
        child = subprocess.run([sys.executable, *sys.argv, f"--child={seed}"], stdout=subprocess.PIPE,
                               stderr=subprocess.STDOUT, text=True, check=False)
        lines = child.stdout.splitlines()
        print("\n".join(lines if child.returncode or options.verbose else lines[-1:]), flush=True)
        return child.returncode == 0

    with concurrent.futures.ThreadPoolExecutor(options.jobs) as pool:
        results = list(pool.map(run_child, options.seeds))
    print(f"{results.count(True)} passed, {results.count(False)} failed")
    return False in results


if __name__ == "__main__":
    sys.exit(main())
