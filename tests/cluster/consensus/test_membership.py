"""Membership, alarms and upkeep as an operator does them, with Debian's etcdctl."""

import os
import shutil
import subprocess

import grpc
from etcd3.etcdrpc import rpc_pb2 as pb

from tests.cluster.shared.membership import add_member, ctl, etcdctl, ids
from tests.cluster.shared.workload import finish
from tests.lib import Failure, options, until
from tests.lib.harness import Cluster
from tests.lib.load import Load
from tests.lib.ports import free_port


def refused(member, text, *args):
    code, said = etcdctl(member, *args)
    if code == 0 or text not in said:
        raise Failure(f"etcdctl {' '.join(args)} was to be refused with '{text}': {said}")


def test_members_grow_1_to_3(target):
    """One member becomes three under load; each new one starts with what etcdctl printed."""
    with Cluster(target, 1).start() as cluster:
        first = cluster.members[0]
        with Load(list(cluster.members)) as load:
            load.wait_more(50)
            for name in ("n2", "n3"):
                m = add_member(cluster, first, name)
                if name == "n2":
                    # half of two has not started: another one is refused
                    refused(first, "not enough started members", "member", "add", "x",
                            "--peer-urls", "http://127.0.0.1:1")
                m.start()
                load.wait_more(50)
            refused(first, "member not found", "member", "remove", "77")
            refused(first, "can only promote a learner", "member", "promote", ids(first)["n2"])
            cluster.wait_healthy()
            return finish(cluster, load)


def test_members_named_when_they_answer(target):
    """Who gets an answer from a new member finds its name and its client URLs in the list."""
    answers = 0
    for size in (1, 1, 1, 3):
        with Cluster(target, size) as cluster:
            for m in cluster.members:
                m.launch()
            waiting = list(cluster.members)
            while waiting:
                for m in list(waiting):
                    try:
                        with m.client() as c:
                            c.get("x")
                            listed = c.cluster.MemberList(pb.MemberListRequest(), timeout=1).members
                    except grpc.RpcError:
                        continue
                    own = [x for x in listed if m.peer_url in x.peerURLs]
                    if len(own) != 1 or own[0].name != m.name or list(own[0].clientURLs) != [m.client_url]:
                        raise Failure(f"{m.name}: {listed}")
                    answers += 1
                    waiting.remove(m)
            cluster.stop()
    return f"{answers} members"


def test_members_learner_promoted(target):
    """A learner joins under load, serves nothing but local reads, and is promoted."""
    with Cluster(target, 1).start() as cluster:
        first = cluster.members[0]
        with Load(list(cluster.members)) as load:
            load.wait_more(50)
            m = add_member(cluster, first, "n2", "--learner")
            refused(first, "too many learner", "member", "add", "x", "--learner", "--peer-urls",
                    "http://127.0.0.1:1")
            m.launch()

            def local_read():
                try:
                    with m.client() as c:
                        return c.get("health", serializable=True)[1] > 1
                except grpc.RpcError:
                    return False
            until("the learner answers local reads", local_read)
            with m.client() as c:
                for call in (lambda: c.get("health"), lambda: c.put("x", "y")):
                    try:
                        call()
                        raise Failure("a learner answered more than local reads")
                    except grpc.RpcError as e:
                        if "rpc not supported for learner" not in e.details():
                            raise Failure(e.details()) from None
            ctl(first, "member", "promote", ids(first)["n2"])
            m.wait_healthy()
            load.wait_more(50)
            return finish(cluster, load)


def test_members_leader_removed(target):
    """The leader is removed under load: it ends, the others go on, and it does not come back."""
    with Cluster(target, 3).start() as cluster:
        leader = cluster.wait_leader()
        rest = [m for m in cluster.members if m is not leader]
        with Load(rest) as load:
            load.wait_more(50)
            ctl(rest[0], "member", "remove", ids(rest[0])[leader.name])
            code = leader.proc.wait(20)
            if code != 0 or "permanently removed from the cluster" not in leader.log():
                raise Failure(f"the removed member ended with {code}")
            cluster.members = rest
            cluster.wait_leader()
            load.wait_more(50)
            if leader.name in ids(rest[0]):
                raise Failure("it is still listed")
            leader.launch()  # its data directory is refused
            code = leader.proc.wait(20)
            if code != 0 or leader.log().count("permanently removed from the cluster") < 2:
                raise Failure(f"started again, the removed member ended with {code}")
            leader.proc = None
            return finish(cluster, load)


def test_members_mostly_lost(target):
    """Two of three are gone with their disks: the third goes on alone with all it has, becomes five under
    load, and three again."""
    with Cluster(target, 3).start() as cluster:
        last, *lost = cluster.members
        with last.client() as c:
            for i in range(50):
                c.put(f"before/{i}", str(i))
        for m in lost:
            m.destroy()
            shutil.rmtree(m.data_dir)
        cluster.members = [last]
        last.stop()
        cluster.flags = ["--force-new-cluster"]
        last.start()
        cluster.flags = []
        if list(ids(last)) != [last.name]:
            raise Failure(f"it is not alone: {ids(last)}")
        last.stop()  # the flag is for one start
        last.start()
        with Load([last]) as load:
            for name in ("n4", "n5", "n6", "n7"):
                m = add_member(cluster, last, name)
                m.start()
            load.wait_more(50)
            for m in cluster.members[-2:]:
                ctl(last, "member", "remove", ids(last)[m.name])
                until("it ends", lambda m=m: m.proc.poll() is not None)
                m.proc = None
                cluster.members.remove(m)
            load.wait_more(50)
            with cluster.members[-1].client() as c:
                count = c.kv.Range(pb.RangeRequest(key=b"before/", range_end=b"before0", count_only=True)).count
            if count != 50:
                raise Failure(f"{count} of 50 keys are left")
            return finish(cluster, load)


def force_alone(cluster, survivor):
    """All members crash; the survivor goes on alone with the last acknowledged write, also after a restart."""
    for m in cluster.members:
        m.destroy()
    cluster.members = [survivor]
    for flags in (["--force-new-cluster"], []):
        cluster.flags = flags
        cluster.start()
        if ctl(survivor, "get", "last") != "last\nwrite" or list(ids(survivor)) != [survivor.name]:
            raise Failure(f"it has {survivor.contents()} and the members {ids(survivor)}")
        cluster.stop()


@options(not_on_etcd="etcd drops the last writes")
def test_members_forced_after_a_crash(target):
    """The survivor's keyspace is ahead of the commit index on its disk, behind its log, or ahead of its log.
    With two members, an acknowledged write is in both logs."""
    with Cluster(target, 2).start() as cluster:
        survivor = cluster.members[0]
        ctl(survivor, "put", "last", "write")
        force_alone(cluster, survivor)
    with Cluster(target, 2).start() as cluster:
        survivor = cluster.pick("follower")
        survivor.pause(["stored"])
        ctl(next(m for m in cluster.members if m is not survivor), "put", "last", "write")
        force_alone(cluster, survivor)
    with Cluster(target, 2).start() as cluster:
        survivor = cluster.members[0]
        log, shorter = os.path.join(survivor.data_dir, "member/wal"), os.path.join(survivor.dir, "wal")
        cluster.stop()
        subprocess.run(["cp", "-a", "--sparse=always", log, shorter], check=True)
        cluster.start()
        ctl(survivor, "put", "last", "write")
        cluster.stop()
        shutil.rmtree(log)
        os.rename(shorter, log)
        force_alone(cluster, survivor)
    return "3 crashes"


def test_members_removed_while_down(target):
    """A member that was away when it was removed ends when it comes back, and can be replaced."""
    with Cluster(target, 3).start() as cluster:
        leader = cluster.wait_leader()
        away = next(m for m in cluster.members if m is not leader)
        away.stop()
        ctl(leader, "member", "remove", ids(leader)[away.name])
        away.launch()
        code = away.proc.wait(20)
        if code != 0:
            raise Failure(f"it ended with {code}")
        away.proc = None
        cluster.members.remove(away)
        m = add_member(cluster, leader, "n4")
        m.start()
        cluster.check_equal()
        cluster.stop()
        return "it ended, and n4 took its place"


def test_members_removed_while_behind(target):
    """A member stays connected and misses the news of its removal: nobody sends it entries any more."""
    with Cluster(target, 3).start() as cluster:
        leader = cluster.wait_leader()
        behind = next(m for m in cluster.members if m is not leader)
        ident = ids(leader)[behind.name]
        pids = behind.pause(["etcd" if target.is_etcd else "raftd"])
        ctl(leader, "member", "remove", ident)
        behind.resume(pids)
        if behind.proc.wait(30) != 0:
            raise Failure(f"it ended with {behind.proc.returncode}")
        behind.proc = None
        cluster.members.remove(behind)
        cluster.stop()
        return "it ended"


def test_members_new_address(target):
    """A member moves to another peer URL: member update, then a restart there, under load."""
    with Cluster(target, 3).start() as cluster:
        leader = cluster.wait_leader()
        m = next(m for m in cluster.members if m is not leader)
        rest = [o for o in cluster.members if o is not m]
        with Load(rest) as load:
            load.wait_more(50)
            m.peer_port = free_port()
            m.peer_url = f"http://127.0.0.1:{m.peer_port}"
            refused(leader, "Peer URLs already exists", "member", "update", ids(leader)[m.name],
                    f"--peer-urls={leader.peer_url}")
            ctl(leader, "member", "update", ids(leader)[m.name], f"--peer-urls={m.peer_url}")
            m.stop()
            m.start()
            load.wait_more(50)
            if m.peer_url not in ctl(m, "member", "list"):
                raise Failure(ctl(m, "member", "list"))
            return finish(cluster, load)


def test_leadership_moved(target):
    with Cluster(target, 3).start() as cluster:
        with Load(cluster.members) as load:
            load.wait_more(50)
            leader = cluster.wait_leader()
            other = next(m for m in cluster.members if m is not leader)
            all_ids = ids(leader)
            refused(other, "no leader endpoint given", "move-leader", all_ids[other.name])
            refused(leader, "bad leader transferee", "move-leader", "77")
            said = ctl(leader, "move-leader", all_ids[other.name])
            if said != f"Leadership transferred from {all_ids[leader.name]} to " \
                       f"{all_ids[other.name]}":
                raise Failure(said)
            until("the other one leads", lambda: cluster.leader() is other)
            load.wait_more(50)
            return finish(cluster, load)


def test_quota_reached_and_disarmed(target):
    """Filled up, writes are refused everywhere; deleted, compacted and disarmed they go on."""
    with Cluster(target, 3, ["--quota-backend-bytes", str(4 << 20)]).start() as cluster:
        one, other = cluster.members[:2]
        value = b"x" * 100000
        with one.client() as c, other.client() as d:
            def put(i):
                try:
                    c.put(f"fill/{i}", value)
                    return False
                except grpc.RpcError as e:
                    if e.code() != grpc.StatusCode.RESOURCE_EXHAUSTED or \
                            e.details() != "etcdserver: mvcc: database space exceeded":
                        raise
                    return True
            filled = next(i for i in range(100) if put(i))
            until("every member refuses", lambda: refuses(d))
            if "alarm:NOSPACE" not in ctl(other, "alarm", "list"):
                raise Failure(ctl(other, "alarm", "list"))
            status = d.status()
            if not any("NOSPACE" in e for e in getattr(status, "errors", ["NOSPACE"])):
                raise Failure(f"{status}")
            if d.get("fill/0")[0].value != value:
                raise Failure("it does not read")
            r = d.kv.DeleteRange(pb.DeleteRangeRequest(key=b"fill/", range_end=b"fill0"))
            d.kv.Compact(pb.CompactionRequest(revision=r.header.revision, physical=True))
            for m in cluster.members:
                ctl(m, "defrag")
            ctl(one, "alarm", "disarm")
            if ctl(one, "alarm", "list") != "":
                raise Failure("it is still armed")
            for i in range(filled // 2):
                if put(i):
                    raise Failure("there is room, and it is refused")
        cluster.check_equal()
        cluster.stop()
        return f"{filled} values of 100 kB, disarmed, and on"


def refuses(client):
    try:
        client.put("small", "value")
        return False
    except grpc.RpcError as e:
        return e.code() == grpc.StatusCode.RESOURCE_EXHAUSTED


def test_auto_compaction(target):
    """History older than the period goes by itself, on every member, and what is current stays."""
    with Cluster(target, 3, ["--auto-compaction-retention", "3s"]).start() as cluster:
        with cluster.members[0].client() as c:
            for i in range(50):
                c.put("key", str(i))
            _, revision = c.get("key")

            def gone(m):
                try:
                    with m.client() as d:
                        d.kv.Range(pb.RangeRequest(key=b"key", revision=revision - 10,
                                                   serializable=True), timeout=5)
                    return False
                except grpc.RpcError as e:
                    return "required revision has been compacted" in e.details()
            for m in cluster.members:
                until(f"{m.name} has compacted", lambda m=m: gone(m))
            if c.get("key")[0].value != b"49":
                raise Failure("the current value is gone")
        cluster.check_equal()
        cluster.stop()
        return "compacted by itself"


def test_hashes_are_equal(target):
    """etcdctl endpoint hashkv of all members, at the same revision."""
    with Cluster(target, 3).start() as cluster:
        with Load(cluster.members) as load:
            load.wait_more(200)
            load.finish()
        cluster.check_equal()
        said = {ctl(m, "endpoint", "hashkv").split(", ")[1] for m in cluster.members}
        if len(said) != 1:
            raise Failure(f"{said}")
        for m in cluster.members:
            ctl(m, "defrag")
        again = {ctl(m, "endpoint", "hashkv").split(", ")[1] for m in cluster.members}
        if again != said:
            raise Failure("defragmentation changed it")
        cluster.stop()
        return f"hash {said.pop()}"


def test_members_stay_after_a_forced_start(target):
    """force-new-cluster counts for the start that an operator makes, not for each restart of raftd."""
    with Cluster(target, 1).start() as cluster:
        first = cluster.members[0]
        first.stop()
        first.own_way = [*cluster.way(), "--force-new-cluster"]
        first.start()
        until("the member is ready again", lambda: first.log(first.start_mark()).count("ready to serve"))
        second = add_member(cluster, first, "second")
        second.start()
        first.kill_and_recover("raftd")
        if "second" not in ids(first):
            raise Failure("the restart of raftd removed the new member")
        cluster.stop()
    return "2 members"
