"""Hosts without data bootstrap a second cluster only if they cannot know better. Neither members nor proxies mix the two."""

import glob
import re
import shutil
import subprocess
from pathlib import Path

from tests.cluster.shared.advice import follow
from tests.cluster.shared.appliance import Manager
from tests.cluster.shared.bootstrap import ends
from tests.cluster.shared.second_cluster import Balancer, has, wipe, write
from tests.lib import Cluster, expect, options, start_together, throughout, until
from tests.lib.cluster import Member

NOT_ETCD = "etcd mixes them"
ASK_FOR_3_S = "--election-timeout=2000"  # A host without data asks the others for 1.5 election timeouts.


@options(not_on_etcd=NOT_ETCD, cases={"same-ids": [], "other-ids": ["--initial-cluster-token=another"]})
def test_refused_beside_a_member_that_is_still_starting(flags: list[str]) -> None:
    with Cluster(3) as cluster:
        survivor, *wiped = cluster.start().members
        wipe(*wiped)
        stored = survivor.pause(["stored"])
        survivor.kill("raftd")  # Its successor has no member list.
        survivor.wait_log("restarting member")
        for member in wiped:
            member.flags = flags
            manager = Manager(member)
            manager.start()
        manager.wait("READY", "1")
        for member in wiped:
            until(f"{member} decides", lambda m=member: "not bootstrapping" in m.log() or m.log().count("starting member") == 2)
            member.wait_log_exactly("starting member")
        survivor.resume(stored)
        for member in wiped:
            expect(f"the exit status of {member}", member.proc.wait(60), 1)


@options(not_on_etcd="etcd logs other lines")
def test_first_bootstrap_does_not_wait_for_an_empty_member() -> None:
    """The one that has joined gets its first entry only when a third member votes."""
    with Cluster(4) as cluster:
        first, joined, third, _ = cluster.members
        joined.state = "existing"
        for member in first, joined, third:
            member.launch()
            member.wait_log("takes part at term")
        write(third, "key")


def removed_and_wiped(cluster: Cluster) -> Member:
    survivor, removed = cluster.start().members
    removed.own_way = cluster.way()
    cluster.remove_member(removed)
    wipe(removed)
    removed.flags = ["--initial-cluster-token=another"]
    until(f"{survivor} stops dialing it", lambda: f"{removed.id:x}" not in "".join(
        line for line in survivor.http("/metrics")[1].splitlines() if line.startswith("etcd_network_active_peers")))
    return removed


@options(not_on_etcd="etcd logs other lines")
def test_removed_host_founds_no_other_cluster() -> None:
    """A member that has no place for it answers it too, so it does not wait."""
    with Cluster(2, [ASK_FOR_3_S]) as cluster:
        ends(removed_and_wiped(cluster), "instead of bootstrapping another")


@options(not_on_etcd="etcd logs other lines")
def test_slow_disk_does_not_use_up_the_time_to_ask() -> None:
    with Cluster(2, [ASK_FOR_3_S], disks=True) as cluster:
        removed = removed_and_wiped(cluster)
        removed.disk.slow(3.5)
        removed.launch()
        removed.wait_log("instead of bootstrapping another", timeout_s=90)
        removed.disk.heal()
        expect("its status", removed.proc.wait(60), 1)


@options(not_on_etcd=NOT_ETCD)
def test_refused_with_other_ids_or_after_a_removal() -> None:
    with Cluster(3) as cluster:
        survivor, renamed, removed = cluster.start().members
        removed.own_way = renamed.own_way = cluster.way()
        wipe(removed)
        cluster.remove_member(removed)
        wipe(renamed)
        survivor.kill("raftd")  # Its successor knows only the ID of a removed member.
        survivor.wait_log("restarting member")
        renamed.flags = ["--initial-cluster-token=another"]
        ends(renamed, "has run at this host's peer URLs, but has lost its log")
        ends(removed, "was removed from its cluster and has no log")
        for member in renamed, removed:
            expect(f"the WAL of {member}", glob.glob(member.data_dir + "/member/wal/*.wal"), [])


@options(not_on_etcd=NOT_ETCD)
def test_removal_is_named_although_the_log_is_known() -> None:
    """A crash just after the removal leaves the survivor's note on that member's log, until its next periodic check."""
    with Cluster(2) as cluster:
        survivor, removed = cluster.start().members
        removed.own_way = cluster.way()
        write(survivor, "key")
        survivor.stop()
        notes = Path(survivor.data_dir, "member/known-logs")
        earlier = notes.read_bytes()
        survivor.start()
        cluster.remove_member(removed)
        wipe(removed)
        survivor.stop()
        notes.write_bytes(earlier)
        survivor.launch()
        survivor.wait_log("restarting member", survivor.start_mark())
        ends(removed, "was removed from its cluster and has no log")


@options(not_on_etcd=NOT_ETCD)
def test_refused_on_a_host_with_an_identity() -> None:
    with Cluster(1) as cluster:
        member, = cluster.start().members
        member.stop()
        subprocess.run("rm -r member/wal member/snap member/db*", shell=True, cwd=member.data_dir, check=True)
        ends(member, "shows that this host has been a member")
        follow(member, re.findall(r"To bootstrap an empty cluster instead, run `(.*?)`", member.log())[-1])
        member.start()
        write(member, "new")


@options(not_on_etcd=NOT_ETCD)
def test_members_that_have_never_met() -> None:
    """Each of the two has formed a majority with one of the lives of the third."""
    with Cluster(3) as cluster:
        wiped, first, second = cluster.members
        for member, key in (first, "first"), (second, "second"):
            start_together([wiped, member])
            write(member, key)
            wiped.crash()
            member.stop()
            shutil.rmtree(wiped.data_dir)
        first.launch()
        second.launch()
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
        proxy.wait_metric("conclave_proxyd_endpoints_available", 2)
        proxy.stop()
        wipe(*cluster.members)
        for member in cluster.members:
            member.flags += flags
        cluster.start()
        for _ in range(3):
            write(cluster.members[0], "new")
        proxy.launch()
        until("the proxy decides", lambda: cause in proxy.log() or has(proxy, "new"))
        throughout("the proxy refuses the second cluster", lambda: not has(proxy, "new"), 2)
        proxy.wait_log(f"conclave reset --data-dir={proxy.data_dir}")


@options(not_on_etcd=NOT_ETCD)
def test_proxy_refuses_it_behind_a_balancer() -> None:
    """The proxy has met none of its members. It has passed the revision of the first cluster."""
    with Cluster(3) as cluster, Balancer(cluster.members[0]) as entry:
        survivor, *unmet = cluster.start().members
        proxy = cluster.add_proxy(["--proxy-failure-wait=200"], way=[f"--proxy-endpoints={entry.url}"])
        write(proxy, "old")
        until("the survivor has the key", lambda: has(survivor, "old"))
        proxy.stop()
        survivor.stop()
        wipe(*unmet)
        start_together(unmet)
        for _ in range(3):
            write(unmet[0], "new")
        survivor.launch()
        until("the survivor serves", lambda: has(survivor, "old"))
        proxy.launch()
        proxy.wait_log("connected to the member", proxy.start_mark())
        entry.lead_to(unmet[0])
        until("the proxy opens another connection", lambda: has(proxy, "new") or entry.count > 0)
        throughout("the proxy refuses that connection", lambda: not has(proxy, "new"), 2)
        survivor.stop()
        until("the proxy decides", lambda: "it has bootstrapped again" in proxy.log() or has(proxy, "new"))
        expect("the key of the second cluster", has(proxy, "new"), False)
        entry.lead_to(survivor)
        survivor.launch()
        until("the proxy finds the survivor", lambda: has(proxy, "old"))


@options(cases={"three": 3, "single": 1}, not_on_etcd="etcd does not warn")
def test_start_warns_while_the_state_is_new(size: int) -> None:
    warning = "set initial-cluster-state to existing on every member"
    with Cluster(size) as cluster:
        member = cluster.start().members[0]
        for state in "new", "existing":
            member.stop()
            member.state = state
            member.start()
            member.wait_log("ready to serve client requests", member.start_mark())
            member.wait_log_exactly(warning, int(size > 1 and state == "new"), member.start_mark())
