"""Spares take the places of lost members, and the lost hosts come back as spares."""

import glob
import os
import shutil
import signal
import socket
import subprocess

from tests.cluster.shared.membership import HEALING, REPLACE_S, ctl, daemons, ids, make_spare, seats, wait_spare, wait_voters
from tests.cluster.shared.proxy import Watch
from tests.cluster.shared.workload import Counting
from tests.lib import Failure, options, until
from tests.lib.certificates import Certs
from tests.lib.harness import Cluster, Member
from tests.lib.load import Load
from tests.lib.network import Network


def wait_logged(cluster, text):
    until(f"a member logs '{text}'", lambda: any(text in m.log() for m in cluster.members), REPLACE_S, 0.2)


@options(namespaces=True, timeout_s=400)
def test_standby_heals_hosts(target):
    """Three members, two proxies and a spare on hosts of their own: each member is killed, cut off or stopped."""
    network = Network()
    with Cluster(target, 3, HEALING) as cluster, Cluster(target, 2) as proxies:
        voters = list(cluster.members)
        for host in voters + proxies.members:
            network.place(host)
        cluster.start()
        spare = make_spare(cluster)
        network.place(spare)
        spare.start()
        proxies.discovery = ["--proxy", "on", *cluster.way()]
        proxies.start()
        watches = [Watch(p, b"counter") for p in proxies.members]
        counting = Counting(proxies.members, clients=2)
        first = list(voters)
        with Load(proxies.members, clients=2) as load:
            # The leader goes first. In the end, no member is one that the cluster was born with.
            leader = cluster.wait_leader(voters)
            first.sort(key=lambda m: m is not leader)
            faults = [(Member.destroy, Member.launch), (network.cut_off, network.reconnect), (Member.stop, Member.launch)]
            for lost, (lose, bring_back) in zip(first, faults):
                counting.count_more(5)
                lose(lost)
                voters[voters.index(lost)] = spare
                wait_voters(voters)
                load.wait_more(20)
                bring_back(lost)
                wait_spare(lost)
                spare = lost
            counting.count_more(5)
        summary = f"{load.finish(allow_timeouts=True)}; {counting.finish(proxies.members[0])}"
        with spare.client() as c:
            expected = [str(i + 1) for i in range(int(c.get("counter")[0].value))]
        for watch in watches:
            until(lambda w=watch: f"a watch sees each increment once: {w.seen}", lambda w=watch: w.seen == expected)
            watch.end()
        for step in (1, 2, 3):
            wait_logged(cluster, f"step {step} of 3")
        spare.stop()
        cluster.members.remove(spare)
        cluster.check_equal()
        proxies.stop()
        cluster.stop()
    return summary


def test_standby_roles_outlive_restarts(target):
    """With TLS and logs on disks of their own. The lost host returns, restarts, and is a member again later."""
    with Certs() as certs, Cluster(target, 3, certs.flags + HEALING, tls=certs) as cluster:
        a, b, lost = cluster.members
        for m in cluster.members:
            m.own_way = [*cluster.way(), "--wal-dir", os.path.join(m.dir, "wal")]
        cluster.start()
        with a.client() as c:
            c.put("key", "value")
        lost.stop()
        wait_logged(cluster, "no standby is available")
        spare = make_spare(cluster)
        spare.start()
        wait_voters([a, b, spare])
        spare.kill_and_recover("supervisor")
        wait_voters([a, b, spare])
        os.mkdir(lost.data_dir + "/proxy")  # as after a crash in the first step of becoming a spare
        lost.launch()
        wait_spare(lost)
        lost.kill("supervisor")
        wait_spare(lost)
        b.stop()
        wait_voters([a, lost, spare])
        with lost.client() as c:
            if c.get("key")[0].value != b"value":
                raise Failure("the new member lacks the key")
        for kept in ("data/replaced-member/db/CURRENT", "wal/replaced-member/*.wal"):
            if not glob.glob(os.path.join(lost.dir, kept)):
                raise Failure(f"{kept} of the former member was not kept")
        for disk in ("data", "wal"):
            shutil.rmtree(os.path.join(b.dir, disk))
        b.launch()
        wait_spare(b)
        cluster.stop()
    return "2 replacements"


def test_standby_called_off(target):
    """The leader cannot reach the spare. The lost member keeps its seat, and the spare's clients keep their proxy."""
    with Cluster(target, 3, HEALING).start() as cluster, socket.socket() as nowhere:
        voters = list(cluster.members)
        nowhere.bind(("127.0.0.1", 0))
        wrong_url = f"http://127.0.0.1:{nowhere.getsockname()[1]}"
        spare = make_spare(cluster)
        spare.own_way += ["--initial-advertise-peer-urls", wrong_url]
        spare.start()
        proxyd = spare.pid("proxyd")
        voters[2].stop()
        until("the list shows a learner", lambda: seats(spare).get(wrong_url) == "learner", REPLACE_S, 0.2)
        wait_logged(cluster, "the cluster has added this standby")
        voters[2].start()
        wait_logged(cluster, "is canceled: the member is back")
        wait_voters(voters)
        wait_spare(spare)
        if spare.pid("proxyd") != proxyd:
            raise Failure("the proxy was restarted")
        cluster.stop()
    return "the member stays"


def test_standby_by_hand(target):
    """A spare follows member add, promote and remove, and is killed as a learner in between."""
    with Cluster(target, 1).start() as cluster:
        first = cluster.members[0]
        spare = make_spare(cluster)
        os.makedirs(spare.data_dir + "/member")  # as after a refused start without --proxy
        spare.start()
        wait_logged(cluster, "replace-after is not set here")
        ctl(first, "member", "add", "spare", "--learner", "--peer-urls", spare.peer_url)
        until("the spare has joined", lambda: "spare" in ids(first), pause_s=0.2)
        spare.kill_and_recover("supervisor")
        until("it is a learner again", lambda: daemons(spare) == {"proxyd", "raftd", "stored"})
        ctl(first, "member", "promote", ids(first)["spare"])
        wait_voters([first, spare])
        for repaired in "member/db.kept-7", "replaced-member/wal/corrupt":
            os.makedirs(f"{spare.data_dir}/{repaired}")
        ctl(first, "member", "remove", ids(first)["spare"])
        wait_spare(spare)
        for kept in "replaced-member/db.kept-7", "replaced-member.2/wal/corrupt":
            if not os.path.isdir(f"{spare.data_dir}/{kept}"):
                raise Failure(f"{kept}, which a repair has left, was not kept")
        cluster.stop()
    return "spare, learner, voter, spare"


def test_standby_called_anew(target):
    """A learner is removed while it is down and before it has received anything. It follows the next call, keeps the
    data of the host's former member, and takes a reload without complaint."""
    with Cluster(target, 1).start() as cluster:
        first = cluster.members[0]
        spare = make_spare(cluster)
        kept = spare.data_dir + "/replaced-member/db"
        os.makedirs(kept)
        libexec = shutil.copytree(os.path.dirname(target.program) + "/../libexec/conclave", spare.dir + "/libexec")
        with open(libexec + "/stored", "w") as f:
            f.write("#!/bin/sh\nexec sleep 240\n")  # raftd takes no entries without stored
        args = spare.args
        spare.args = lambda: ["env", f"CONCLAVE_LIBEXECDIR={libexec}", *args()]
        spare.start()
        add = ["member", "add", "spare", "--learner", "--peer-urls", spare.peer_url]
        ctl(first, *add)
        until("the learner has a log", lambda: "starting member" in spare.log(), REPLACE_S)
        spare.destroy()
        ctl(first, "member", "remove", ids(first)[spare.peer_url])
        first.stop()  # it would go on dialling the removed learner for a while
        first.start()
        ctl(first, *add)
        spare.args = args
        spare.launch()
        until("the spare has joined", lambda: "spare" in ids(first), REPLACE_S, 0.2)
        if not os.path.exists(kept):
            raise Failure("an empty learner has displaced the data of the former member")
        spare.signal("supervisor", signal.SIGHUP)
        wait_logged(cluster, "conclave: settings reloaded")
        cluster.stop()
        if "a restart" in spare.log():
            raise Failure("a reload of unchanged settings asks for a restart")
    return "the second call is followed"


def test_standby_refused(target):
    """One standby names another cluster, and `spares` omits the other until the member reloads its file."""
    with Cluster(target, 3) as cluster:
        member, stranger, unlisted = cluster.members

        def write_file(host, name, spares):
            with open(host.dir + "/c.yml", "w") as f:
                f.write(f"cluster: {{name: {name}, members: {{n1: 127.0.0.1}}, spares: {{{spares}}}, encrypt: false,\n"
                        f"          client-port: {host.client_port}, peer-port: {member.peer_port}}}\n")
            host.args = lambda: [target.program, "--config-file=c.yml", "--name", host.name]

        write_file(member, "prod", "n2: 127.0.0.2")
        write_file(stranger, "staging", "n2: 127.0.0.2")
        write_file(unlisted, "prod", "n3: 127.0.0.3")
        for host in cluster.members:
            host.launch()
        member.wait_healthy()
        for host, text in (stranger, 'another cluster, "staging"'), (unlisted, "does not list the host of"):
            until(f"both sides log '{text}'", lambda h=host, t=text: t in h.log() and t in member.log())
        member.expect_metric_at_most("conclave_raftd_spares", 0)
        for spares, count in ("n3: 127.0.0.3", 1), ("", 0):
            write_file(member, "prod", spares)
            member.signal("supervisor", signal.SIGHUP)
            member.wait_metric("conclave_raftd_spares", count)
        cluster.stop(settle=False)
    return "by name and by list"


def test_standby_mistakes(target):
    with Cluster(target, 1) as cluster:
        whole = cluster.members[0].args()
        cases = [([*whole, "--standby"], "needs --proxy=on"),
                 ([*whole, "--standby", "--proxy=readonly"], "needs --proxy=on"),
                 ([*whole[:7], "--standby", "--proxy=on"], "needs --listen-peer-urls"),
                 ([*whole, "--standby", "--proxy=on", "--proxy-namespace=a"], "cannot be combined"),
                 ([*whole[:-2], "--standby", "--proxy=on"], "needs --initial-cluster"),
                 ([*whole, "--replace-after=30ms"], "at least the election timeout")]
        for args, text in cases:
            p = subprocess.run(args, capture_output=True, text=True, timeout=30, check=False)
            if p.returncode != 1 or text not in p.stderr:
                raise Failure(f"{args}: status {p.returncode}, {p.stderr}")
    return f"{len(cases)} mistakes"
