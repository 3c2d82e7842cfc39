"""A member that has missed its removal serves nothing once a peer has reported it."""

from tests.lib import Cluster, error_of, expect, options, until


@options(not_on_etcd="it reads the member's state")
def test_serves_no_read_before_it_exits() -> None:
    with Cluster(3) as cluster:
        removed = cluster.start().followers()[0]
        removed.stop()
        cluster.remove_member(removed)
        logged, served = len(removed.log()), []
        removed.start()

        def has_exited() -> bool:
            with removed.client() as client:
                served.append(error_of(client.get, "key", serializable=True, timeout=0.3) is None)
            return removed.proc.poll() is not None

        until("it exits", has_exited)
        expect("whether it served a read", any(served), False)
        expect("whether it was in a state that serves", "member state: no-quorum" in removed.log()[logged:], False)
        removed.wait_log("permanently removed")
