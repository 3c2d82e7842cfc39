"""Runs a test against a member and against a proxy of each mode in front of it, with the same expectations.

The documented differences: a read-only proxy refuses writes and keep-alives, and a namespace proxy refuses the v2 API.
"""

import functools
from concurrent.futures import ThreadPoolExecutor

from tests.lib import Failure, Skip, expect, harness, options, wire
from tests.lib.definition import describe
from tests.lib.wire.protobuf import msg
from tests.server.deployment import PROXY_MODES, Deployment

GOOD_ORIGIN, LEASE, STREAMS_MAX = "http://good.example:8080", 77, 4
BULK_KEYS, BULK_VALUE_BYTES = 120, 100000
MODES = (*PROXY_MODES, "member")
COMMON = {"enable-v2": "true", "host-whitelist": "localhost,127.0.0.1", "cors": GOOD_ORIGIN, "unsafe-no-fsync": "true",
          "read-stall-timeout": "10m"}
SETUPS = {"plain": {}, "tls": {},
          "tuned": {"log-level": "debug", "cors": "none", "max-concurrent-streams": STREAMS_MAX},
          "keepalive": {"grpc-keepalive-min-time": "1ms", "grpc-keepalive-interval": "1s", "grpc-keepalive-timeout": "5s"}}


def fill_bulk(deployment):
    deployment.fill("bulk/", BULK_KEYS, BULK_VALUE_BYTES)


def _populate(deployment):
    deployment.put("present", "here")
    for i in range(3):
        deployment.write(wire.GRANT, msg((1, 3600), (2, LEASE + i)))
    deployment.write(wire.LOCK, msg((1, wire.NAMESPACE + "held"), (2, LEASE)))


def _run_at(nodes, body, alone):
    """Fails with the problems of all nodes."""
    with ThreadPoolExecutor(1 if alone else len(nodes)) as pool:
        runs = {node.mode: pool.submit(body, node, node.endpoint) for node in nodes}
    if problems := [f"at {mode}: {describe(run.exception())}" for mode, run in runs.items() if run.exception()]:
        raise Failure("\n".join(problems))


def at_every_node(*setups, v2=False, alone=False, prepare=None, only=MODES):
    """Makes a test for each setup, by default "plain" and "tls", from a function of a node and its endpoint.
    With `v2`, the namespace proxy is left out. With `alone`, the nodes come one at a time, and the member last.
    `prepare` is called once, with the running deployment. `only` names the modes, if the test is not about all."""
    setups = setups or ("plain", "tls")

    def decorate(body):
        def test(setup=setups[0], modes=only, wait_s=60.0):
            expect(f"{modes} are among {MODES}", set(modes) <= set(MODES))
            proxies = [mode for mode in PROXY_MODES if mode in modes and not (v2 and mode == "namespace")]
            if not proxies and "member" not in modes:
                raise Skip("a namespace proxy has no v2 API")
            target = harness.Target.from_environment()
            with Deployment(target, 1, proxies, COMMON | SETUPS[setup], setup == "tls", wait_s) as deployment:
                _populate(deployment.start())
                if prepare:
                    prepare(deployment)
                _run_at([node for node in deployment.proxies + deployment.members if node.mode in modes], body, alone)
                deployment.stop()

        functools.update_wrapper(test, body)
        del test.__wrapped__  # The runner has to see the parameters of test().
        return options(cases=setups)(test) if len(setups) > 1 else test
    return decorate
