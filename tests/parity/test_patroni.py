"""Patroni's own client in a migration, in which its token ends and no member listens for a moment."""

import inspect
import logging
from concurrent.futures import ThreadPoolExecutor

from tests.lib import Cluster, expect, options, until
from tests.lib.client import ROOT
from tests.parity.agreement import ACTIVATE, EXPORTED, FINAL, REFUSAL, digest, freeze, snapshot, vote
from tests.parity.tokens import flags, log_in, log_out

WITH_PATRONI = ["install", "packages:clients"]
NO_LOGOUT = "etcd has no logout"


def start(cluster):
    cluster.flags.append("--auth-open-cluster-info")
    cluster.start().enable_auth()
    return cluster.members[0], cluster.add_proxy()


def elect(scope, retry_timeout, **etcd3):
    """Returns Patroni's client, and a function that waits for the leader key and returns the arguments of its update."""
    from patroni.dcs import get_dcs  # The runner installs it after it has imported this file.
    logging.disable()
    dcs = get_dcs({"scope": scope, "name": "a", "ttl": 300, "loop_wait": 10, "retry_timeout": retry_timeout, "etcd3": etcd3})
    wants_cluster = "cluster" in inspect.signature(dcs.update_leader).parameters

    def holds_key():
        leader = dcs.get_cluster().leader
        return leader is not None and leader.session == dcs._lease

    def await_key():
        until("the leader key has Patroni's lease", holds_key)
        return [dcs.get_cluster()] * wants_cluster + [None]

    expect("the election", dcs.attempt_to_acquire_leader())
    return dcs, await_key


def check_primary(node, scope):
    dcs, await_key = elect(scope, 30, host=node.address, use_proxies=True, username=ROOT[0], password=ROOT[1])
    for what in "was revoked", "is missing":
        arguments = await_key()
        expect("the logout", log_out(node, dcs._client._token)[0], 200)
        if what == "is missing":  # as while another thread logs in
            dcs._client._token = None
        expect(f"the update of the leader key when the token {what}", dcs.update_leader(*arguments))
    await_key()


@options(needs=WITH_PATRONI, not_on_etcd=NO_LOGOUT)
def test_patroni_stays_primary_when_its_token_ends():
    with Cluster(1, flags(300)) as cluster:
        for scope, node in zip(("member", "proxy"), start(cluster), strict=True):
            check_primary(node, scope)


@options(needs=WITH_PATRONI, not_on_etcd="etcd has no admin socket")
def test_patroni_keeps_trying_when_the_last_state_is_no_longer_served():
    with Cluster(1) as cluster, ThreadPoolExecutor() as pool:
        member, = cluster.start().members
        dcs, await_key = elect("db", 12, host=member.address)
        arguments, index = await_key(), freeze(cluster)
        expect("the state is final", FINAL in vote(member, ACTIVATE, EXPORTED, index << 32 | digest(snapshot(member))))
        keep_alive = "/v3/lease/keepalive", f'{{"ID": {dcs._lease}}}'
        waiting = pool.submit(member.http, *keep_alive, 60)
        for status, text in member.http(*keep_alive, 60, {"Grpc-Metadata-Hasleader": "true"}), waiting.result():
            expect("the response to a keep-alive", (status, REFUSAL in text), (503, True))

        update = pool.submit(dcs.update_leader, *arguments)
        expect("the response to a keep-alive that waits for a second", member.http(*keep_alive, 1)[0], 0)
        member.crash()
        # It returns False when it demotes at once, and raises this when its retry_timeout is over.
        expect("the end of the update", type(update.exception()).__name__, "Etcd3Error")


@options(not_on_etcd=NO_LOGOUT)
def test_only_older_patroni_gets_a_refusal_with_status_200():
    with Cluster(1, flags(300)) as cluster:
        for node in start(cluster):
            headers = {"Authorization": log_in(node)}
            node.http("/v3/lease/grant", '{"ID": 7, "TTL": 300}', 10, headers)
            log_out(node, headers["Authorization"])
            older, newer = "2.1.7 3.0.2 3.3.8 4.0.7 4.1.0".split(), "3.3.9 3.3.10 4.0.8 4.1.1 4.2.0 5.0.0 x".split()
            cases = [(f"Patroni/{v} Python/3.13.5 Linux", "keepalive", 200 if v in older else 401) for v in older + newer]
            for agent, path, wanted in (*cases, ("Patroni/4.0.6", "grant", 401), ("curl/8", "keepalive", 401)):
                status, text = node.http(f"/v3/lease/{path}", '{"ID": 7}', 10, headers | {"User-Agent": agent})
                expect(f"{path} by {agent}", (status, "invalid auth token" in text, "TTL" in text), (wanted, True, False))
