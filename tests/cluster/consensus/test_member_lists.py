"""After the bootstrap, the list of a `cluster:` block only says where to ask. Host N has the address 127.0.0.(N+1)."""

import json
import os
import shutil
import subprocess
import tempfile
from pathlib import Path

from tests.cluster.shared.advice import follow
from tests.cluster.shared.appliance import Manager, run
from tests.cluster.shared.bootstrap import ends
from tests.cluster.shared.membership import ctl, ids
from tests.lib import Failure, expect, options, start_together, until
from tests.lib.harness import Cluster, Member, Target
from tests.lib.network import Network, ip
from tests.lib.ports import free_port


def address(number):
    return f"127.0.0.{number + 1}"


class Site:
    """Hosts that each have a file with a cluster block."""

    def __init__(self, cluster):
        self.cluster = cluster
        self.ports = {"client-port": free_port(), "peer-port": free_port()}

    def host(self, number):
        m = Member(self.cluster, f"n{number}")
        m.number, m.file = number, m.dir + "/conclave.yml"
        m.address = f"{address(number)}:{self.ports['client-port']}"
        m.client_url, m.peer_url = f"http://{m.address}", f"http://{address(number)}:{self.ports['peer-port']}"
        m.args = lambda: [self.cluster.target.program, "--config-file", m.file]
        self.cluster.members.append(m)
        return m

    def write(self, m, listed, block=None, **keys):
        members = listed if isinstance(listed, dict) else {f"n{n}": address(n) for n in listed}
        with open(m.file, "w") as f:
            json.dump({"cluster": {"members": members, "encrypt": False, **self.ports, **(block or {})},
                       "name": m.name, "data-dir": m.data_dir, "strict-reconfig-check": False, "max-learners": 3,
                       **{key.replace("_", "-"): value for key, value in keys.items()}}, f, indent=1)

    def write_role(self, m, listed, role="member", **keys):
        self.write(m, listed, {"role": role, "address": address(m.number)}, **keys)


def add(to, m):
    ctl(to, "member", "add", m.name, "--learner", "--peer-urls", m.peer_url)


def joins(first, m):
    m.launch()
    until(f"{m.name} has joined", lambda: m.name in ids(first), pause_s=0.1)


@options(not_on_etcd="etcd has no cluster block")
def test_block_join_takes_the_clusters_list(target):
    with Cluster(target, 0) as cluster:
        site = Site(cluster)
        n1, n2, n3 = (site.host(n) for n in (1, 2, 3))
        site.write_role(n1, [1])
        n1.start()
        site.write_role(n2, [1])  # A list without this host cannot bootstrap, whatever initial-cluster-state is.
        ends(n2, "`member add` has not been run for it")
        add(n1, n2)
        joins(n1, n2)
        add(n1, n3)
        site.write(n3, {"gone": "gone.invalid", "n2": address(2), "n3": address(3), "n9": address(9)},
                   initial_cluster_state="existing")
        joins(n1, n3)
        cluster.stop()
    return "by a role, and by a list that differs"


def checks(m, status, text):
    got = run("env", *(f"{k}={v}" for k, v in m.environment.items()), *m.args(), "--check-config")
    if got[0] != status or text not in got[1]:
        raise Failure(f"--check-config of {m.name}: {got}, not {status} with '{text}'")


def put(m, key):
    with m.client() as c:
        c.put(key, "value", timeout=30)


def keys(m):
    return [record[0].decode() for record in m.contents()[0]]


def serve(*members):
    start_together(members)


@options(not_on_etcd="etcd has no cluster block")
def test_block_longer_list_makes_no_second_cluster(target):
    with Cluster(target, 0) as cluster:
        site = Site(cluster)
        n1, n2, n3 = (site.host(n) for n in (1, 2, 3))
        site.write(n1, [1], {"encrypt": True})
        serve(n1)
        put(n1, "precious")
        n1.stop()
        site.write(n1, [1])  # The only member can change its peer URL, and the others will find it there.
        serve(n1)
        until("the member list follows", lambda: names(n1) == {n1.peer_url: "n1"})
        for m in n2, n3:
            site.write(m, [1, 2, 3])
            m.launch()
        for m in n2, n3:
            expect(f"{m.name}'s start", (m.proc.wait(30), "`member add` has not been run for it" in m.log()), (1, True))
        n1.stop()
        n2.launch()
        manager = Manager(n3)
        manager.start()
        manager.wait("READY", "1")
        until("they remember the cluster", lambda: all("not bootstrapping: waiting for n1" in m.log() for m in (n2, n3)))
        n2.stop()
        n3.stop()
        serve(n1)
        add(n1, n2)
        joins(n1, n2)  # with the same file
        until("n2 has the data", lambda: keys(n2) == ["precious"])
        cluster.stop()
    return "refused, remembered, joined"


@options(not_on_etcd="etcd has no cluster block")
def test_block_only_member_keeps_an_updated_url(target):
    with Cluster(target, 0) as cluster:
        site = Site(cluster)
        n1, elsewhere = site.host(1), f"http://{address(9)}:{site.ports['peer-port']}"
        site.write(n1, [1])
        serve(n1)
        put(n1, "key")
        ctl(n1, "member", "update", ids(n1)["n1"], "--peer-urls", elsewhere)
        n1.stop()
        serve(n1)
        put(n1, "key")
        n1.wait_log("ready to serve", n1.start_mark())
        expect("the members", names(n1), {elsewhere: "n1"})
        cluster.stop()
    return "after a restart"


@options(not_on_etcd="etcd has no cluster block")
def test_block_restore_refuses_an_outdated_list(target):
    with Cluster(target, 0) as cluster:
        site, backup = Site(cluster), cluster.dir + "/backup.db"
        n1, n2 = site.host(1), site.host(2)

        def restore(m, status, text, *flags):
            got = run(target.program, "restore", backup, "--config-file", m.file, *flags)
            expect(f"the restore of {m.name}, which said {got[1]}", (got[0], text in got[1]), (status, True))

        site.write(n1, [1])
        site.write(n2, [1, 2])
        serve(n1)
        put(n1, "precious")
        add(n1, n2)
        joins(n1, n2)
        ctl(n1, "snapshot", "save", backup)
        cluster.stop()
        restore(n1, 1, n2.peer_url)
        expect("what the refusals have moved", list(Path(n1.data_dir).glob("before-restore-*")), [])
        for number, flag in enumerate(("--yes", f"--initial-cluster=n1={n1.peer_url}")):
            copy = shutil.copytree(n1.data_dir, f"{cluster.dir}/copy{number}")
            restore(n1, 0, f"on every host: n1={n1.peer_url}\n", flag, "--data-dir", copy)
        site.write(n1, [2, 1])
        for m in n1, n2:
            restore(m, 0, "is restored")
        serve(n1, n2)
        expect("the restored cluster", (sorted(ids(n1)), keys(n2)), (["n1", "n2"], ["precious"]))
        cluster.stop()
    return "refused, confirmed, corrected"


@options(not_on_etcd="etcd has no cluster block")
def test_block_bootstrap_waits_for_a_host_that_differs(target):
    """Two hosts cannot talk to a member without TLS. Two others lack a host that is down, and say so."""
    with Cluster(target, 0) as cluster:
        site = Site(cluster)
        n1, n2, n3, n4, n5 = (site.host(n) for n in range(1, 6))
        site.write(n1, [1])
        serve(n1)
        for m in n2, n3:
            site.write(m, [1, 2, 3], {"encrypt": True})
            m.launch()
        for m in n4, n5:
            site.write(m, [4, 5, 6])
        serve(n4, n5)
        n4.wait_log("bootstrapping a new cluster without a response from n6")
        until("they wait", lambda: all("waiting for n1; n1 is running, but the connection fails" in m.log() for m in (n2, n3)))
        cluster.stop(settle=False)
    return "only the absent host is passed over"


@options(not_on_etcd="etcd has no cluster block")
def test_block_member_outlives_its_list(target):
    with Cluster(target, 0) as cluster:
        site = Site(cluster)
        n1, n2 = site.host(1), site.host(2)
        for m in n1, n2:
            site.write(m, [1, 2])
        serve(n1, n2)
        until("n2 is ready", lambda: "ready to serve" in n2.log())
        before = ids(n1)
        for listed in {"n1": address(1)}, {"n1": address(2), "n2": address(1)}, {"gone": "gone.invalid"}:
            n2.stop()
            site.write(n2, listed, name=None)
            expect(f"--is-member with {listed}", run(*n2.args(), "--is-member")[0], 0)
            serve(n2)
            expect(f"the members with {listed}", ids(n2), before)
        n2.stop()
        for change in {"encrypt": True}, {"peer-port": free_port()}:
            site.write(n2, [1, 2], change)
            checks(n2, 1, "would cut it off")
            ends(n2, "would cut it off")
        site.write(n2, [1, 2])
        serve(n2)
        moved = f"http://{address(2)}:{change['peer-port']}"
        ctl(n2, "member", "update", before["n2"], "--peer-urls", moved)
        until("n2 has heard of its new URL", lambda: f"lists this member at {moved}" in n2.log())
        n2.stop()
        site.write(n2, [1, 2], change)
        serve(n2)
        cluster.stop()
    return "dropped, renumbered, dead; other URLs only after member update"


@options(not_on_etcd="etcd has no cluster block")
def test_block_other_data_dir_makes_no_empty_cluster(target):
    with Cluster(target, 0) as cluster:
        site = Site(cluster)
        m = site.host(1)
        state, disk = m.dir + "/state", m.dir + "/it's a disk"
        m.environment["STATE_DIRECTORY"] = state
        site.write(m, [1], data_dir=None)
        serve(m)
        put(m, "precious")
        m.stop()
        site.write(m, [1], data_dir=disk)
        checks(m, 1, f"had its data in {state}, and")
        ends(m, f"had its data in {state}, and")
        subprocess.run(["cp", "-a", state + "/member", disk], check=True)
        for data_dir in disk, None, disk:
            site.write(m, [1], data_dir=data_dir)
            serve(m)
            expect("the copied data", keys(m), ["precious"])
            until("the place is noted", lambda data_dir=data_dir: os.path.exists(state + "/.data-dir") == bool(data_dir))
            m.stop()
        expect("warnings of the older copy", m.log().count(f"last ran on {disk}, which still has data"), 1)
        os.rename(state + "/member", m.dir + "/old")
        os.rename(disk, disk + ".unmounted")
        for data_dir in None, disk:
            site.write(m, [1], data_dir=data_dir)
            checks(m, 1, f"had its data in {disk}, and")
            ends(m, f"had its data in {disk}, and {data_dir or state} has none")
        follow(m, m.log().rpartition("instead, run `")[2].partition("`")[0])
        serve(m)
        expect("the cluster that was asked for", keys(m), [])
        cluster.stop()
    return "changed, moved, unmounted"


def names(m):
    """By peer URL."""
    return {line.split(", ")[3]: line.split(", ")[2] for line in ctl(m, "member", "list").splitlines()}


@options(not_on_etcd="etcd allows it")
def test_members_never_share_a_name(target):
    with Cluster(target, 0) as cluster:
        site = Site(cluster)
        n1, n2, n3, n4 = (site.host(n) for n in (1, 2, 3, 4))
        site.write(n1, [1])
        serve(n1)
        for m, name in (n2, "n1"), (n3, "twin"), (n4, "twin"):
            add(n1, m)
            site.write_role(m, [1], name=name)
        for m in n2, n3, n4:
            m.launch()
        found = until(lambda: f"each has a name, and one is twin: {names(n1)}", lambda: (
            len(set((now := names(n1)).values()) - {""}) == 4 and "twin" in now.values() and now))
        expect("the first member's name", found[n1.peer_url], "n1")
        until("n2 says why", lambda: "another member is named n1" in n2.log())
        ctl(n1, "member", "remove", ids(n1)["twin"])
        until("the other one takes the name", lambda: len(now := names(n1)) == 3 and "twin" in now.values())
        for m in cluster.members:
            if found[m.peer_url] == "twin":
                m.destroy()
    return "a taken name, and two that claim one at once"


@options(not_on_etcd="it moves from etcd")
def test_members_keep_the_name_that_they_shared_in_etcd(target):
    with Cluster(Target("etcd"), 2).start() as cluster:
        cluster.flags = ["--name=default"]
        for program in Target("etcd"), target:
            cluster.stop()
            cluster.target = program
            cluster.start()
            until("both are ready", lambda: all("ready to serve" in m.log(m.start_mark()) for m in cluster.members))
            until("both have the name", lambda: list(names(cluster.members[0]).values()) == ["default"] * 2)
        cluster.stop()
    return "default, twice"


@options(namespaces=True, not_on_etcd="etcd has no cluster block")
def test_block_late_address_and_debians_hosts_line(target):
    """n1 gets its address late and knows its own name as 127.0.1.1, as on Debian. A host that is not listed learns
    that only when it has a route."""
    network = Network()
    with Cluster(target, 3) as cluster, tempfile.TemporaryDirectory() as folder:
        n1, n2, app = cluster.members
        for name, text in (("hosts", "10.77.0.1 one.test\n"), ("own", "127.0.1.1 one.test\n"), ("nsswitch.conf", "hosts: files\n"),
                           ("c.yml", "cluster: {members: {n1: one.test, n2: 10.77.0.2}}\n")):
            with open(f"{folder}/{name}", "w") as f:
                f.write(text)
        for name in "hosts", "nsswitch.conf":
            subprocess.run(["mount", "--bind", f"{folder}/{name}", f"/etc/{name}"], check=True)
        own = ["unshare", "--mount", "sh", "-c", f'mount --bind {folder}/own /etc/hosts && exec "$@"', "sh"]
        managers = []
        for m, text in (n1, "has no address yet"), (n2, "no route to any listed host"), (app, "no route to any listed host"):
            m.args = lambda m=m: [*own * (m is n1), target.program, f"--config-file={folder}/c.yml", "--data-dir", m.data_dir]
            network.place(m)
            ip(f"-n {network.hosts[m]} address flush dev eth0")
            expect(f"--is-member of {m.name} without an address", run(*m.args(), "--is-member")[0], 0)
            manager = Manager(m)
            manager.args = lambda args=m.args: ["/usr/bin/env", *args()]  # The manager does not search PATH.
            manager.start()
            manager.wait("STATUS", text)
            managers.append(manager)
        for number, m in enumerate(cluster.members, 1):
            ip(f"-n {network.hosts[m]} address add 10.77.0.{number}/24 dev eth0")
        expect("the exit of the host that is not listed", app.proc.wait(30), 0)
        expect("--is-member with an address", run(*managers[2].args(), "--is-member")[0], 1)
        n1.wait_healthy()
        n2.wait_healthy()
        cluster.stop()
    return "three hosts wait"
