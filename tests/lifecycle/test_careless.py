"""Searches for lost writes and stopped quorums with seeded sequences of an operator's mistakes (mistakes.py).

A seed decides the steps, but not the scheduling of processes, so a replay may need several attempts.
"""

import contextlib
import os
import random
import time

from tests.lib import Skip, expect, options, processes
from tests.lib.certificates import Certs
from tests.lib.harness import Cluster
from tests.lifecycle.estate import Estate
from tests.lifecycle.mistakes import STEPS, grow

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


def say(text):
    print(time.strftime("%H:%M:%S"), text)


def age_of_the_run_s():
    return time.clock_gettime(time.CLOCK_BOOTTIME) - processes.stat(os.getppid())["started"] / os.sysconf("SC_CLK_TCK")


# On release 0.1.0 the usual seeds find the forced copy, the replayed wal-dir and the forgotten force-new-cluster.
@options(seeds=[6, 7, 18], long_seeds=range(1, 21), timeout_s=600)
def test_careless(target, seed, steps=6, only=(), seconds=float("inf")):
    """`only` names the steps to take. No seed begins later than `seconds` after ./check."""
    if age_of_the_run_s() > seconds:
        raise Skip(f"the run has taken {seconds:g} s")
    expect(f"steps that are not among {list(STEPS)}", set(only) - STEPS.keys(), set())
    has_tls, has_auth = seed % 4 == 3, seed % 3 == 0
    with Certs() if has_tls else contextlib.nullcontext() as certs, \
            Cluster(target, 0, certs.flags if certs else [], certs) as cluster:
        if certs:  # With auth, the JSON gateway refuses a certificate that has a common name.
            certs.openssl("req", "-x509", "-newkey", "ec", "-pkeyopt", "ec_paramgen_curve:P-256", "-nodes", "-subj",
                          "/O=operator", "-CA", "ca.pem", "-CAkey", "ca.key", "-keyout", "client.key", "-out", "client.pem")
        estate = Estate(cluster, random.Random(seed), say)
        estate.bootstrap(estate.rng.choice([1, 3, 3, 3]), has_auth)
        say(f"bootstrap {estate.members}{' with TLS' * has_tls}{' with auth' * has_auth}")
        for number in range(steps):
            estate.rng = random.Random(f"{seed}/{number}")
            take_step(estate, list(only or STEPS))
