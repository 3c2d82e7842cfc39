"""The library refuses to look at a running member without waiting, and its actions are complete when they return."""

from tests.lib import Cluster, Failure, expect, options
from tests.lib.checks import Race

ours = options(not_on_etcd="it tests the library on Conclave's log")


def raises(kind, function, *arguments):
    try:
        function(*arguments)
    except kind:
        return True
    return False


@ours
def test_logs_and_metrics_are_awaited():
    with Cluster(1) as cluster:
        (member,) = cluster.start().members
        expect("a bare read of the log is refused", raises(Race, member.log))
        expect("a bare read of a metric is refused", raises(Race, member.metric, "etcd_server_has_leader"))
        member.wait_metric("etcd_server_has_leader", 1)
        expect("a limit is checked", raises(Failure, member.expect_metric_at_most, "etcd_server_has_leader", 0))
        with open(f"/proc/{member.proc.pid}/fd/2", "w") as pipe:
            for number in range(200):
                print(f"line {number}.", file=pipe, flush=True)
                expect("a line that is still on its way counts", raises(Failure, member.expect_not_logged, f"line {number}."))
        member.expect_not_logged("line 1.", member.log_mark())
        member.stop()
        expect("the log after the end", "line 199." in member.log())


@ours
def test_actions_are_complete():
    with Cluster(3) as cluster:
        follower = cluster.start().followers()[0]
        for fault, action in (follower.crash, follower.start), (follower.freeze, cluster.heal), (lambda: None, cluster.settle):
            fault()
            revision = cluster.wait_leader().client().put("key", "value").header.revision
            action()
            expect(f"its revision after {action.__name__}()", follower.client().get("key", serializable=True)[1], revision)
