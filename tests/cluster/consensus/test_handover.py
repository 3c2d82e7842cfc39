"""Clients of other members see no error while leadership moves, and no write is executed twice."""

import threading
import uuid

import grpc
from etcd3.etcdrpc import rpc_pb2 as pb

from tests.lib import Failure, options, until
from tests.lib.harness import Cluster


class Writers:
    """Each writer has a key of its own, so the key's version counts the puts that were executed."""

    def __init__(self, members):
        self.stopping = threading.Event()
        self.errors = []
        self.counts = [0] * (4 * len(members))
        self.threads = [threading.Thread(target=self.write, args=(i, member), daemon=True)
                        for i, member in enumerate(4 * members)]

    def write(self, number, member):
        key = uuid.uuid4().hex
        with member.client() as client:
            try:
                while not self.stopping.is_set():
                    for _ in range(3):
                        client.put(key, "v", timeout=30)
                        self.counts[number] += 1
                    version = client.get(key, timeout=30)[0].version
                    if version != self.counts[number]:
                        raise Failure(f"{self.counts[number]} puts made version {version}")
            except (grpc.RpcError, Failure) as e:
                self.errors.append(f"{member.name}: {e}")

    def wait_more(self):
        goals = [n + 6 for n in self.counts]
        until("all writers go on", lambda: self.errors or all(self.counts[i] >= n for i, n in enumerate(goals)))

    def __enter__(self):
        for thread in self.threads:
            thread.start()
        self.wait_more()
        return self

    def __exit__(self, *_):
        self.wait_more()
        self.stopping.set()
        for thread in self.threads:
            thread.join()
        if self.errors:
            raise Failure(self.errors[0])


def move(leader, successor):
    with leader.client() as client:
        try:
            request = pb.MoveLeaderRequest(targetID=successor.status().header.member_id)
            client.maintenance.MoveLeader(request, timeout=30)
        except grpc.RpcError:
            pass  # A loaded machine may make the leader give up, which must not fail a write either.


def restart(leader, _successor):
    leader.stop()
    leader.start()


def kill(leader, _successor):
    leader.kill("supervisor")


@options(not_on_etcd="etcd fails such requests")
def test_handover_fails_no_request(target):
    with Cluster(target, 3).start() as cluster:
        puts = 0
        for disturb in [move] * 4 + [restart] * 3 + [kill]:
            leader = cluster.wait_leader()
            others = [m for m in cluster.members if m is not leader]
            with Writers(others) as writers:
                disturb(leader, others[0])
            puts += sum(writers.counts)
            cluster.wait_healthy()
        cluster.check_equal()
        cluster.stop()
        return f"{puts} puts, each executed once"


@options(not_on_etcd="etcd waits for its timeout")
def test_handover_ends_when_the_others_are_gone(target):
    with Cluster(target, 3).start() as cluster:
        member, *others = cluster.members
        member.stop()
        cluster.flags.append("--election-timeout=50000")
        member.launch()
        cluster.wait_healthy()
        until("it leads", lambda: (leader := cluster.wait_leader()) is member or move(leader, member))
        for other in others:
            other.pause(["raftd"])
        mark = member.log_mark()
        member.terminate()
        member.wait_log("handing leadership", mark)
        for other in others:
            other.destroy()
        member.stop()
