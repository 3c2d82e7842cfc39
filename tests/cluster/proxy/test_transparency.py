"""Tests of a member again, with clients that do not notice the proxy in front of it."""

import os

from tests.cluster.api import test_compression, test_json_gateway, test_json_websocket, test_watches
from tests.cluster.security import test_auth, test_passwords
from tests.lib import options

REPEATED = [test_auth.test_auth_table, test_passwords.test_passwords_in_memory, test_compression.test_compressed_requests,
            test_json_gateway.test_json_errors, test_json_gateway.test_json_in_pieces,
            test_json_websocket.test_websocket_streams, test_json_websocket.test_websocket_malformed,
            test_json_websocket.test_websocket_tokens, test_watches.test_watch_fragments]
ETCD = "its proxy speaks the v2 API alone"


@options(cases={test.__name__.removeprefix("test_").replace("_", "-"): test for test in REPEATED}, not_on_etcd=ETCD)
def test_behind_a_proxy(test, target):
    os.environ["CLUSTER_PROXY"] = "1"
    return test(target)


@options(seeds=[2], long_seeds=range(12, 16), not_on_etcd=ETCD)
def test_behind_a_proxy_watch_through_chaos(seed, target):
    os.environ["CLUSTER_PROXY"] = "1"
    return test_watches.test_watch_through_chaos(target, seed)
