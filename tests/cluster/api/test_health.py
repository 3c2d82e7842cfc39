"""grpc.health.v1.Health as balancers and probes use it: Check, List, and Watch with every change."""

import queue
import signal
import threading

import grpc

from tests.lib import Failure, expect, until
from tests.lib.harness import Cluster, Member
from tests.lib.wire.calls import CLUSTER, KV, MAINT, Caller
from tests.lib.wire.protobuf import fields_of, msg

HEALTH = "/grpc.health.v1.Health/"
SERVING, NOT_SERVING, SERVICE_UNKNOWN = 1, 2, 3
WAIT_S = 60


class Watch:
    """What one Watch is told, in order, and how it ends."""

    def __init__(self, member, service="", timeout=120):
        self.channel = Caller(member).channel
        self.call = self.channel.unary_stream(HEALTH + "Watch")(
            msg((1, service)) if service else b"", timeout=timeout)
        self.told = queue.Queue()
        threading.Thread(target=self._read, daemon=True).start()

    def _read(self):
        try:
            for answer in self.call:
                self.told.put(fields_of(answer).get(1, [0])[0])
            self.told.put("ended")
        except grpc.RpcError as e:
            self.told.put((e.code(), e.details()))

    def next(self):
        try:
            return self.told.get(timeout=WAIT_S)
        except queue.Empty:
            raise Failure("a watch of the health is told nothing") from None

    def expect_next(self, *wanted):
        for want in wanted:
            got = self.next()
            if got != want:
                raise Failure(f"a watch of the health was told {got}, expected {want}")

    def expect_quiet(self):
        """Nothing else was told; calls that came after it have been answered."""
        if not self.told.empty():
            raise Failure(f"a watch of the health was told {self.told.get()}")


def check(caller, service=""):
    outcome, answer = caller.call(HEALTH + "Check", msg((1, service)) if service else b"")
    return fields_of(answer)[1][0] if answer is not None else outcome


def test_health_watched(target):
    with Cluster(target, 1).start() as cluster:
        m = cluster.members[0]
        caller = Caller(m)
        expect("the health", check(caller), SERVING)
        expect("the health", check(caller, "etcdserverpb.KV"), (grpc.StatusCode.NOT_FOUND, "unknown service"))
        known, unknown = Watch(m), Watch(m, "etcdserverpb.KV")
        known.expect_next(SERVING)
        unknown.expect_next(SERVICE_UNKNOWN)
        if not target.is_etcd:
            expect("the health", fields_of(fields_of(caller.must(HEALTH + "List", b""))[1][0])[2],
                   [msg((1, SERVING))])
        caller.must(MAINT + "Defragment", b"")  # without the setting nothing stops
        # a client that leaves, one whose time is over, and one that sends nonsense
        left = Watch(m)
        left.expect_next(SERVING)
        left.call.cancel()
        expect("the error", left.next()[0], grpc.StatusCode.CANCELLED)
        late = Watch(m, timeout=0.3)
        got = late.next()
        if got == SERVING:  # that came in time
            got = late.next()
        expect("the error", got[0], grpc.StatusCode.DEADLINE_EXCEEDED)
        nonsense = caller.channel.unary_stream(HEALTH + "Watch")(b"\xff", timeout=WAIT_S)
        try:
            next(nonsense)
            raise Failure("nonsense is answered")
        except grpc.RpcError as e:
            expect("the error", e.code(), grpc.StatusCode.INTERNAL)
        expect("the health", check(caller), SERVING)
        known.expect_quiet()
        unknown.expect_quiet()
        m.proc.send_signal(signal.SIGTERM)
        expect("the error", known.next()[0], grpc.StatusCode.UNAVAILABLE)
        expect("the error", unknown.next()[0], grpc.StatusCode.UNAVAILABLE)
        m.stop()
        return "told once, and of the end"


def test_health_while_defragmenting(target):
    """With the setting, by each of its names, whoever watches is told of the pause."""
    gates = [["--experimental-stop-grpc-service-on-defrag"]]
    if not target.is_etcd:
        gates += [["--feature-gates", "StopGRPCServiceOnDefrag=true"],
                  ["--feature-gates", "AllAlpha=true"]]
    for flags in gates:
        with Cluster(target, 1, flags).start() as cluster:
            m = cluster.members[0]
            caller = Caller(m)
            watches = [Watch(m) for _ in range(3)]
            unknown = Watch(m, "other")
            unknown.expect_next(SERVICE_UNKNOWN)
            for w in watches:
                w.expect_next(SERVING)
            for _ in range(3):
                caller.must(MAINT + "Defragment", b"")
                for w in watches:
                    w.expect_next(NOT_SERVING, SERVING)
            expect("the health", check(caller), SERVING)
            unknown.expect_quiet()
            # a client that does not wait for the end changes nothing
            hurried = caller.channel.unary_unary(MAINT + "Defragment").future(b"", timeout=WAIT_S)
            hurried.cancel()
            caller.must(MAINT + "Defragment", b"")
            until("it is serving again", lambda: check(caller) == SERVING)
            cluster.stop()
    return f"{len(gates)} names"


def test_health_without_leader(target):
    """Losing the leader, and finding one again, is not told: /health is for that."""
    with Cluster(target, 3).start() as cluster:
        stays = cluster.pick("follower")
        others = [m for m in cluster.members if m is not stays]
        w = Watch(stays)
        w.expect_next(SERVING)
        caller = Caller(stays)
        role = "etcd" if target.is_etcd else "raftd"
        stopped = [(m, m.pause([role])) for m in others]
        caller.metadata = [("hasleader", "true")]
        until("the leader is missed", lambda: caller.call(
            KV + "Range", msg((1, "a"), (7, 1)))[0] ==
            (grpc.StatusCode.UNAVAILABLE, "etcdserver: no leader"))
        caller.metadata = []
        expect("the health", check(caller), SERVING)
        for m, pids in stopped:
            m.resume(pids)
        cluster.wait_healthy()
        expect("the health", check(caller), SERVING)
        w.expect_quiet()
        w.call.cancel()
        cluster.stop()
        return "nothing told"


def test_health_of_a_learner(target):
    with Cluster(target, 1).start() as cluster:
        first = Caller(cluster.members[0])
        m = Member(cluster, "n2")
        first.must(CLUSTER + "MemberAdd", msg((1, m.peer_url), (2, 1)))
        m.state = "existing"
        cluster.members.append(m)
        m.launch()
        caller = Caller(m)

        def knows():
            outcome, answer = caller.call(MAINT + "Status", b"")
            return outcome[0] == grpc.StatusCode.OK and fields_of(answer).get(10) == [1]
        until("the learner has heard that it is one", knows)
        refusal = "etcdserver: rpc not supported for learner"
        expect("the health", check(caller)[1], refusal)
        expect("the error", Watch(m).next()[1], refusal)
        cluster.stop()
        return refusal
