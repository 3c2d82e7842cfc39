"""Settings that disagree with a member's data are refused, corrected or reported, also as etcd's plain flags."""

import json
import os
import re
import shlex
import subprocess

from tests.cluster.shared.advice import follow
from tests.cluster.shared.bootstrap import ends
from tests.cluster.shared.membership import ctl
from tests.cluster.shared.second_cluster import has, wipe, write
from tests.lib import Cluster, expect, options, start_together, until
from tests.lib.harness import Target
from tests.lib.network import ip
from tests.lib.ports import free_port

NOT_ETCD = "etcd ignores them"


def alone(member):
    return [f"--initial-cluster={member.name}={member.peer_url}"]


def listed_urls(member):
    return [line.split(", ")[3] for line in ctl(member, "member", "list").splitlines()]


def restore_plainly(cluster):
    """Gives each member the same backup of one key, restored with --data-dir alone."""
    first, backup = cluster.members[0], cluster.dir + "/backup.db"
    first.own_way = alone(first)
    first.start()
    write(first, "saved")
    ctl(first, "snapshot", "save", backup)
    wipe(first)
    first.own_way = None
    for member in cluster.members:
        subprocess.run([cluster.target.program + "ctl", "snapshot", "restore", backup, "--data-dir", member.data_dir],
                       capture_output=True, check=True)


def await_finding(members, check, text):
    """Returns the doctor's whole report."""
    def look():
        said = subprocess.run([members[0].cluster.target.program + "ctl", "--endpoints", ",".join(m.client_url for m in members),
                               "doctor", "-w", "json", "--sample=0"], capture_output=True, text=True, check=False).stdout
        found = json.loads(said)["checks"]
        return text in json.dumps(found[check]) and said
    return until(f"the check {check} says {text!r}", look, 120)


@options(not_on_etcd=NOT_ETCD)
def test_plain_restore_serves_only_alone():
    with Cluster(2) as cluster:
        restore_plainly(cluster)
        for member in cluster.members:
            ends(member, "would serve a cluster of its own")
        for member in cluster.members:
            member.own_way = alone(member)
            member.start()
            until("it is listed as it is configured", lambda m=member: listed_urls(m) == [m.peer_url])
        await_finding(cluster.members, "split", "have the same cluster ID, but separate leaders")
        first = cluster.members[0]
        first.stop()
        first.own_way = None  # A cluster that has served keeps starting.
        first.start()
        first.wait_log("initial-cluster lists hosts that are not members")
        expect("the restored key", has(first, "saved"))


@options(not_on_etcd=NOT_ETCD)
def test_longer_list_makes_no_second_cluster():
    with Cluster(2) as cluster:
        first, second = cluster.members
        first.own_way = alone(first)
        first.start()
        write(first, "precious")
        second.flags = ["--election-timeout=5000"]  # It waits longer for the first response.
        ends(second, "`member add` has not been run for it")
        first.stop()
        second.flags = []
        second.launch()
        second.wait_log(f"not bootstrapping: waiting for {first.name}")
        second.stop()
        first.own_way = None
        first.start()
        first.wait_log("a longer list adds none")
        ctl(first, "member", "add", second.name, "--peer-urls", second.peer_url)
        second.start()
        expect("the key at the new member", has(second, "precious"))


@options(not_on_etcd=NOT_ETCD)
def test_changed_peer_url_names_member_update():
    with Cluster(3) as cluster:
        moved, other, _ = cluster.start().members
        moved.stop()
        moved.peer_url = f"http://127.0.0.1:{free_port()}"
        moved.launch()
        moved.wait_log("To move it there")
        expect("the advice", "member update" in await_finding([other], "members", "its settings name another peer URL"))
        command = until("the command", lambda: re.search(r"To move it there, run `conclavectl (.*?)`", moved.log()))[1]
        ctl(other, *shlex.split(command))
        moved.wait_healthy()
        until("the member agrees", lambda: moved.metric("conclave_raftd_peer_url_differs") == 0)


@options(not_on_etcd=NOT_ETCD)
def test_shared_client_url_is_no_split():
    with Cluster(2) as cluster:
        first, second = cluster.members
        second.flags = [f"--advertise-client-urls={first.client_url}"]
        cluster.start()
        expect("whether it is called split", "is split" in await_finding([first], "members", "advertise-client-urls"), False)


@options(not_on_etcd=NOT_ETCD)
def test_connections_that_end_at_once_are_logged_rarely():
    """The host of a member returns as a cluster of its own."""
    with Cluster(2) as cluster:
        first, second = cluster.start().members
        wipe(second)
        second.own_way = alone(second)
        second.start()
        first.wait_log("ends at once")


@options(not_on_etcd=NOT_ETCD)
def test_packaged_host_bootstraps_once():
    """The state directories are the data directories, and both disks are missing."""
    with Cluster(2) as cluster:
        cluster.start()
        write(cluster.members[0], "precious")
        for member in cluster.members:  # The units of a cluster that exists get the directory with an upgrade.
            member.stop()
            member.environment["STATE_DIRECTORY"] = member.data_dir
            os.mkdir(member.dir + "/conclave_bootstrap")
        cluster.start()
        for member in cluster.members:
            member.wait_log("ready to serve client requests", member.start_mark())
            member.wait_log_exactly("set initial-cluster-state to existing", 0, member.start_mark())
        wipe(*cluster.members)
        for member in cluster.members:
            ends(member, f"had its data in {member.data_dir}")
            command = re.findall(r"empty cluster instead, run `(.*?)`", member.log())[-1]
            follow(member, command.removesuffix(" --new-cluster"))
            ends(member, f"had its data in {member.data_dir}")
            follow(member, command)
        cluster.start()
        expect("the key in the cluster that was asked for", has(cluster.members[0], "precious"), False)


@options(not_on_etcd="it tests the move from etcd")
def test_migration_waits_while_peers_run_etcd():
    with Cluster(2, target=Target("etcd")) as cluster:
        first, second = cluster.start().members
        write(first, "precious")
        conclave, etcd = Target.from_environment(), cluster.target
        for rolls_back in True, False:
            first.stop()
            first.target, first.flags = conclave, ["--election-timeout=3000"]  # It waits as long for a response.
            first.launch()
            first.wait_log(f"etcd still runs at {second.peer_url}", first.start_mark())
            if rolls_back:
                first.stop()
                first.target, first.flags = etcd, []
                first.start()
        second.stop()
        second.target = conclave
        start_together([second])
        until("the key is migrated", lambda: has(first, "precious"))


@options(not_on_etcd="it tests the move from etcd", namespaces=True)
def test_migration_waits_until_it_reaches_a_peer():
    address = "10.99.0.2"  # The test's own network has no route there at first.
    with Cluster(2, target=Target("etcd")) as cluster:
        first, second = cluster.start().members
        write(first, "precious")
        ctl(first, "member", "update", f"{second.status().header.member_id:x}", f"--peer-urls=http://{address}:2380")
        cluster.stop(settle=False)
        first.target = Target.from_environment()
        first.launch()
        first.wait_log(f"no other member's host can be reached, so etcd may still run there (http://{address}:2380", first.start_mark())
        first.expect_not_logged("took over etcd's data")
        ip(f"address add {address}/32 dev lo")
        first.wait_log("took over etcd's data", first.start_mark())
