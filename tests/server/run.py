#!/usr/bin/python3
"""Runs the connection and protocol cases against a member and each proxy mode: run.py [part of a name ...]

CONCLAVE_PREFIX is where Conclave is installed. A name is SETUP/CASE@MODE. The cases of a setup share one member and its
proxies. The last line is "N passed, N failed".
"""

import argparse
import os
import time
import traceback
from concurrent.futures import ThreadPoolExecutor

from tests.lib import Failure, harness, outcomes, wire
from tests.lib.wire.protobuf import msg
from tests.server import cases
from tests.server.deployment import PROXY_MODES, Deployment

COMMON = {"enable-v2": "true", "host-whitelist": "localhost,127.0.0.1", "cors": cases.GOOD_ORIGIN, "unsafe-no-fsync": "true",
          "read-stall-timeout": "10m"}
SETUPS = {"plain": {}, "tls": {},
          "tuned": {"log-level": "debug", "cors": "none", "max-concurrent-streams": cases.STREAMS_MAX},
          "keepalive": {"grpc-keepalive-min-time": "1ms", "grpc-keepalive-interval": "1s", "grpc-keepalive-timeout": "5s"}}


def prepare(d, setup):
    if d.certs:
        d.certs.authority("other-ca")
        d.certs.sign("stranger", "other-ca", "stranger")
    d.start()
    d.put("present", "here")
    if setup in ("plain", "tls"):
        d.fill("bulk/", cases.BULK_KEYS, cases.BULK_VALUE_BYTES)
    for i in range(3):
        d.write(wire.GRANT, msg((1, 3600), (2, cases.LEASE + i)))
    d.write(wire.LOCK, msg((1, wire.NAMESPACE + "held"), (2, cases.LEASE)))


def run_case(name, case, node):
    start, problem = time.monotonic(), ""
    try:
        case.run(node, node.endpoint)
    except Failure as e:
        problem = f": {e}"
    except TimeoutError as e:
        step = [f for f in traceback.extract_tb(e.__traceback__) if f.filename == cases.__file__][-1]
        problem = f": no response in line {step.lineno}: {step.line}"
    except Exception:
        problem = "\n" + traceback.format_exc()
    print(f"{'FAIL' if problem else 'ok  '} {name} ({time.monotonic() - start:.1f} s){problem}\n", end="", flush=True)
    return not problem


def jobs_of(setup):
    """Each case with its runs, as (name, mode)."""
    return [(case, [(f"{setup}/{case.name}@{mode}", mode) for mode in (*PROXY_MODES, "member")
                    if mode != "namespace" or not case.needs_v2]) for case in cases.CASES if setup in case.setups]


def run_setup(setup, names, timeout_s):
    """The results of its cases, and one more if the deployment itself has failed."""
    jobs = [(case, [run for run in runs if run[0] in names]) for case, runs in jobs_of(setup)]
    results = []
    if not any(runs for _, runs in jobs):
        return results
    try:
        with Deployment(harness.Target.from_environment(), 1, PROXY_MODES, COMMON | SETUPS[setup], setup == "tls",
                        timeout_s) as d:
            prepare(d, setup)
            nodes = {node.mode: node for node in d.nodes}
            for case, runs in jobs:
                with ThreadPoolExecutor(1 if case.alone else len(nodes)) as pool:
                    results += [f.result() for f in [pool.submit(run_case, name, case, nodes[mode]) for name, mode in runs]]
            d.stop()
            if not all(results):
                d.keep()
    except Failure as e:
        print(f"FAIL {setup}: {e}", flush=True)
        results.append(False)
    return results


def main():
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter)
    parser.add_argument("--timeout", type=float, default=60, help="seconds to wait for any event; default: %(default)s")
    parser.add_argument("parts", nargs="*")
    options = parser.parse_args()
    names = outcomes.select([name for setup in SETUPS for _, runs in jobs_of(setup) for name, _ in runs], options.parts)
    os._exit(outcomes.finish([passed for setup in SETUPS for passed in run_setup(setup, names, options.timeout)]))


if __name__ == "__main__":
    main()
