"""A proxy knows its cluster by the marks that all members report, whichever members it has met."""

import contextlib
import http.client
import pathlib
import shutil

from tests.cluster.shared.proxy import ask
from tests.cluster.shared.second_cluster import Balancer, has, wipe, write
from tests.cluster.shared.snapshots import restore, save
from tests.lib import Cluster, expect, options, until
from tests.lib.cluster import Member
from tests.lib.harness import Target
from tests.parity.proxies import Proxy

NOT_ETCD = "etcd has no marks"
QUICK = ["--proxy-failure-wait=200"]


def replace(cluster: Cluster, member: Member) -> Member:
    successor = cluster.add_member()
    successor.start()
    cluster.move_leader(successor)
    member.own_way = member.own_way or ["--initial-cluster", f"{member.name}={member.peer_url}"]
    cluster.remove_member(member)
    member.stop()
    write(successor, "replaced")
    return successor


def expect_refusal(proxy: Member, founder: Member) -> None:
    """The second cluster passes the revision of the first before the stopped proxy returns."""
    for _ in range(8):
        write(founder, "new")
    proxy.launch()
    until("the proxy decides", lambda: "it has bootstrapped again" in proxy.log() or has(proxy, "new"))
    expect("the key of the second cluster", has(proxy, "new"), False)


@options(not_on_etcd=NOT_ETCD)
def test_founder_that_had_left_before_the_proxy_came() -> None:
    with Cluster(1) as cluster, Balancer(cluster.members[0]) as entry:
        founder, = cluster.start().members
        successor = replace(cluster, founder)
        entry.lead_to(successor)
        proxy = cluster.add_proxy(way=[f"--proxy-endpoints={entry.url}"])
        proxy.stop()
        successor.stop()
        wipe(founder)
        founder.start()
        entry.lead_to(founder)
        expect_refusal(proxy, founder)


@options(not_on_etcd=NOT_ETCD)
def test_configured_url_after_all_members_were_replaced() -> None:
    """One proxy is stopped meanwhile, and one, which syncs its endpoints, is paused."""
    with Cluster(1) as cluster, Balancer(cluster.members[0], for_peers=True) as peers, Balancer(cluster.members[0]) as clients:
        founder, = cluster.start().members
        stopped = cluster.add_proxy(way=["--initial-cluster", f"any={peers.url}"])
        paused = Proxy(cluster, "paused", "grpc-proxy", "start", "--listen-addr={}", "--endpoints", clients.url,
                       "--endpoints-auto-sync-interval=200ms")
        paused.start()
        paused.wait_log("removed endpoint")
        stopped.stop()
        paused.freeze()
        successor = replace(cluster, founder)
        for entry in peers, clients:
            entry.lead_to(successor)
        stopped.launch()
        paused.thaw()
        for proxy in stopped, paused:
            until(f"{proxy} finds {successor}", lambda p=proxy: has(p, "replaced"), pause_s=0.2)


@options(not_on_etcd=NOT_ETCD)
def test_second_migration_after_a_return_to_etcd() -> None:
    with Cluster(1) as cluster:
        member, = cluster.members
        member.target = Target("etcd")
        cluster.start()
        inner = cluster.add_proxy(QUICK)
        outer = cluster.add_proxy(QUICK, way=[f"--proxy-endpoints={inner.client_url}"])
        pins = [pathlib.Path(proxy.data_dir, "proxy/cluster") for proxy in (inner, outer)]
        write(member, "before")
        member.stop()
        shutil.copytree(member.data_dir, f"{cluster.dir}/of-etcd")
        for turn, target in enumerate((cluster.target, Target("etcd"), cluster.target)):
            wipe(member)
            shutil.copytree(f"{cluster.dir}/of-etcd", member.data_dir)
            member.target = target
            member.start()
            write(member, f"turn{turn}")
            until(f"turn {turn}: both proxies serve", lambda t=turn: has(outer, f"turn{t}"), pause_s=0.2)
            until(f"turn {turn}: both have marks only for Conclave",
                  lambda t=target: all(('"Marks"' in pin.read_text(encoding="ascii")) != t.is_etcd for pin in pins))


def marks(member: Member) -> set[str]:
    with contextlib.closing(http.client.HTTPConnection(member.address, timeout=60)) as connection:
        connection.request("GET", "/version", headers={"x-conclave-incarnation": "?"})
        return set(connection.getresponse().headers["x-conclave-incarnation"].partition(";")[2].split(",")) - {"0"}


@options(not_on_etcd=NOT_ETCD)
def test_joining_members_add_no_marks() -> None:
    """After a restore, a member ignores most notes until it has a leader."""
    with Cluster(1) as cluster:
        member, = cluster.start().members
        save(member, f"{cluster.dir}/backup")
        wipe(member)
        restore(cluster, f"{cluster.dir}/backup")
        cluster.start()
        first = until("the restored member has marks", lambda: marks(member))
        for _ in range(3):
            joiner = cluster.add_member()
            joiner.start()
            expect(f"the marks of {joiner}", until(f"{joiner} has marks", lambda j=joiner: marks(j)), first)
            cluster.move_leader(joiner)


@options(not_on_etcd=NOT_ETCD)
def test_watches_end_with_each_restore_of_one_snapshot() -> None:
    """The restored member passes their revision while the inner proxy is paused. Both restores have one incarnation."""
    with Cluster(1, ["--enable-v2"]) as cluster:
        member, = cluster.start().members
        backup = f"{cluster.dir}/backup"
        save(member, backup)
        inner = cluster.add_proxy(QUICK)
        outer = cluster.add_proxy(QUICK, way=[f"--proxy-endpoints={inner.client_url}"])
        for turn in range(2):
            with inner.client() as near, outer.client() as far, near.watch("key", timeout=60) as at_inner, \
                    far.watch("key", timeout=60) as at_outer, \
                    contextlib.closing(http.client.HTTPConnection(outer.address, timeout=60)) as v2:
                v2.request("GET", "/v2/keys/key?wait=true")
                wait = v2.getresponse()
                watches = {inner: at_inner, outer: at_outer}
                for watch in watches.values():
                    expect("the watch is created", next(watch).created)
                write(member, "key")
                for watch in watches.values():
                    expect("the events", len(next(watch).events), 1)
                inner.freeze()
                wipe(member)
                restore(cluster, backup)
                member.start()
                for _ in range(4 + 4 * turn):
                    write(member, "key")
                    ask(member, "/v2/keys/key", "PUT", b"value=restored")
                inner.thaw()
                for proxy, watch in watches.items():
                    response = next(watch)
                    expect(f"restore {turn}: the watch at {proxy}", (len(response.events), response.compact_revision > 0), (0, True))
                with contextlib.suppress(http.client.IncompleteRead, ConnectionError):
                    expect(f"restore {turn}: the v2 wait", wait.read(), b"")
            for proxy in inner, outer:
                proxy.wait_healthy()


@options(not_on_etcd=NOT_ETCD)
def test_forced_member_is_not_all_members_behind_a_balancer() -> None:
    """The proxy loses its connection, and the balancer leads the next one to a member that has left the others."""
    with Cluster(3) as cluster, Balancer(cluster.members[0]) as entry:
        first, other, forced = cluster.start().members
        proxy = cluster.add_proxy(QUICK, way=[f"--proxy-endpoints={entry.url}"])
        entry.lead_to(other)
        write(proxy, "old")
        cluster.settle()
        forced.stop()
        forced.own_way = [*cluster.way(), "--force-new-cluster"]
        forced.start()
        write(forced, "forced")
        entry.lead_to(forced)
        first.kill("gatewayd")
        until("the proxy decides", lambda: "ignoring the member" in proxy.log() or "following a restore" in proxy.log())
        entry.lead_to(other)
        write(other, "later")
        until("the proxy serves", lambda: has(proxy, "later") or has(proxy, "forced"))
        expect("the keys", (has(proxy, "later"), has(proxy, "forced")), (True, False))
        proxy.expect_metric_at_most("conclave_proxyd_restores_total", 0)
