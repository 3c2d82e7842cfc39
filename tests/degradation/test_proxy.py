"""A proxy leaves a sick member, and keeps using members that are merely all slow or without a quorum."""

import json
import os
import time
from concurrent.futures import ThreadPoolExecutor

from tests.lib import Cluster, error_of, expect, options, pb, throughout, until

FAULTS = {
    "cut-off": lambda cluster, member: cluster.links.cut(member, cluster.members),
    "unreachable": lambda cluster, member: cluster.links.cut(member),
    "paused": lambda _, member: member.freeze(),
    "paused-raftd": lambda _, member: member.pause(["raftd"]),
    "paused-stored": lambda _, member: member.pause(["stored"]),
    "hung-disk": lambda _, member: member.disk.hang(),
    "slow-disk": lambda _, member: member.disk.slow(0.5),
}


def used(proxy):
    return set(json.loads(proxy.http("/v2/config/local/proxy")[1])["endpoints"])


def urls(members):
    return {member.client_url for member in members}


def start_proxy(cluster):
    proxy = cluster.start().add_proxy()
    until("the proxy uses all members", lambda: used(proxy) == urls(cluster.members))
    return proxy


@options(network=True, cases=tuple(FAULTS))
def test_leaves(fault):
    """The streams are opened in turn, so each member has some."""
    with Cluster(3, disks=True) as cluster:
        proxy = start_proxy(cluster)
        client, leader, sick = proxy.client(), cluster.wait_leader().client(), cluster.followers()[0]
        lease = client.grant(600)
        watches, renewals = [], []
        for i in range(3):
            watches.append(client.watch(f"key{i}", timeout=60))
            expect("the watch is created", next(watches[-1]).created)
        for _ in range(3):
            renewals.append(client.stream("Lease/LeaseKeepAlive", pb.LeaseKeepAliveResponse, timeout=60))
            renewals[-1].send(pb.LeaseKeepAliveRequest(ID=lease))
            next(renewals[-1])

        FAULTS[fault](cluster, sick)
        start = time.monotonic()
        until("the proxy avoids it", lambda: leader.put("load") and sick.client_url not in used(proxy))
        took = time.monotonic() - start
        for i, (watch, renewal) in enumerate(zip(watches, renewals, strict=True)):
            revision = client.put(f"key{i}").header.revision
            expect("the event", [event.kv.mod_revision for event in next(watch).events], [revision])
            renewal.send(pb.LeaseKeepAliveRequest(ID=lease))
            expect("the TTL", next(renewal).TTL, 600)

        sick.thaw()
        cluster.heal()
        until("the proxy uses it again", lambda: leader.put("load") and used(proxy) == urls(cluster.members))
        return f"after {took:.1f} s"


def test_judges_silence_by_the_election_timeout():
    """No test can demand that a busy machine reacts within a second, but it can that none reacts too early."""
    with Cluster(3, ["--election-timeout=10000"]) as cluster:
        proxy = start_proxy(cluster)
        sick = cluster.followers()[0]
        sick.freeze()
        throughout("the proxy still uses it", lambda: sick.client_url in used(proxy), 3)
        until("the proxy avoids it", lambda: sick.client_url not in used(proxy), pause_s=0.2)


@options(network=True, cases=("disks", "round-trips"))
def test_uses_slow(what):
    flags = ["--heartbeat-interval=600", "--election-timeout=6000"] if what == "round-trips" else []
    with Cluster(3, flags, disks=True) as cluster:
        proxy = start_proxy(cluster)
        client = proxy.client()
        if what == "round-trips":
            cluster.links.delay(0.6)
        else:
            for member in cluster.members:
                member.disk.slow(2)
        for i in range(3):
            revision = client.put("key", str(i)).header.revision
            expect("the revision of a read", client.get("key")[1], revision)


@options(network=True)
def test_uses_a_saturated_link():
    """Large puts and reads fill the proxy's link in both directions. A read that is moved would start again."""
    with Cluster(3) as cluster, ThreadPoolExecutor(16) as pool:
        proxy = start_proxy(cluster)
        client, value = proxy.client(), os.urandom(1_000_000)
        client.put("bulk", value)
        cluster.links.limit(20, proxy)
        calls = [pool.submit(error_of, *call, timeout=60)
                 for call in [(client.put, "bulk", value), (client.get, "bulk")] * 8]
        expect("errors", [call.result() for call in calls], [None] * len(calls))


@options(network=True)
def test_serves_without_a_quorum():
    with Cluster(3) as cluster:
        proxy = start_proxy(cluster)
        client = proxy.client()
        client.put("key", "value")
        cluster.check_equal()
        cluster.links.cut(cluster.members, cluster.members)
        until("no member serves", lambda: proxy.metric("conclave_proxyd_endpoints_available") == 0)
        throughout("serializable reads succeed", lambda: client.get("key", serializable=True)[0].value == b"value", 2)


@options(network=True)
def test_avoids_a_member_under_repair():
    """It reaches only the other follower, so its repair waits."""
    with Cluster(3) as cluster:
        proxy = start_proxy(cluster)
        client, leader, sick = proxy.client(), cluster.wait_leader(), cluster.followers()[0]
        sick.stop()
        sick.lose_wal()
        cluster.links.cut(sick, leader)
        sick.launch()
        until("the repair waits", lambda: "waiting for a quorum of the other voters" in sick.log())
        throughout("puts succeed", lambda: error_of(client.put, "key") is None and sick.client_url not in used(proxy), 3)
        cluster.heal()
        until("the proxy uses it again", lambda: used(proxy) == urls(cluster.members), 60, pause_s=0.2)


def test_own_hung_disk_does_not_stop_it():
    """The proxy saves the member list whenever that changes."""
    with Cluster(3, disks=True) as cluster:
        proxy = cluster.start().add_proxy(["--proxy-refresh-interval=200"])

        def saved_peers():
            with open(os.path.join(proxy.data_dir, "proxy/cluster"), encoding="utf-8") as file:
                return json.load(file)["PeerURLs"]

        proxy.disk.hang()
        learner = cluster.add_member(learner=True)
        until("the proxy waits for its disk", lambda: proxy.disk.delayed)
        with proxy.client() as client:
            client.put("key", "value")
        proxy.disk.heal()
        until("the list is saved", lambda: learner.peer_url in saved_peers())
