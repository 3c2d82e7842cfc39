"""Hosts without data bootstrap a second cluster with the same IDs. Neither members nor proxies mix the two."""

import shutil

from tests.lib import Cluster, error_of, expect, options, throughout, until
from tests.lib.cluster import Member

NOT_ETCD = "etcd mixes them"


def write(member: Member, key: str) -> None:
    with member.client() as client:
        until(f"{member} takes a write", lambda: error_of(client.put, key, "value", timeout=2) is None)


def has(member: Member, key: str) -> bool:
    """False also if it refuses the read."""
    found = []
    with member.client() as client:
        error_of(lambda: found.append(client.get(key, serializable=True, timeout=2)[0]))
    return any(found)


def wipe(*members: Member) -> None:
    for member in members:
        member.stop()
        shutil.rmtree(member.data_dir)


@options(not_on_etcd=NOT_ETCD)
def test_members_that_have_never_met() -> None:
    """Each of the two has formed a majority with one of the lives of the third."""
    with Cluster(3) as cluster:
        wiped, first, second = cluster.members
        for member, key in (first, "first"), (second, "second"):
            wiped.start()
            member.start()
            write(member, key)
            wiped.crash()
            member.stop()
            shutil.rmtree(wiped.data_dir)
        first.start()
        second.start()
        for member in first, second:
            member.wait_log("has another history than this member")
        throughout("they elect no leader", lambda: all(m.metric("etcd_server_has_leader") != 1 for m in (first, second)), 3)


@options(not_on_etcd=NOT_ETCD, cases={"same-ids": ([], "it has bootstrapped again"),
                                      "other-ids": (["--initial-cluster-token=another"], "it belongs to cluster")})
def test_proxy_refuses_it(case: tuple[list[str], str]) -> None:
    """The second cluster has passed the revision of the first when the proxy returns."""
    flags, cause = case
    with Cluster(2) as cluster:
        proxy = cluster.start().add_proxy()
        write(proxy, "old")
        until("the proxy uses both", lambda: proxy.http("/proxy/metrics")[1].count("endpoints_available 2"))
        proxy.stop()
        wipe(*cluster.members)
        for member in cluster.members:
            member.flags += flags
        cluster.start()
        for _ in range(3):
            write(cluster.members[0], "new")
        proxy.start()
        until("the proxy decides", lambda: cause in proxy.log() or has(proxy, "new"))
        throughout("the proxy refuses the second cluster", lambda: not has(proxy, "new"), 2)
        expect("the advice", f"rm {proxy.data_dir}/proxy/cluster" in proxy.log())
