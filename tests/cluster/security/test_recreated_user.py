"""A user's watches end with the user, also at a member that never applies the deletion."""

import re

from tests.lib import Client, Cluster, expect, options, until
from tests.lib.wire.protobuf import msg
from tests.parity.tokens import add_reader

# A member that is cut off ends its streams after twelve election timeouts.
FLAGS = ["--bcrypt-cost=4", "--election-timeout=3000", "--snapshot-count=10", "--snapshot-catchup-entries=5"]


def recreate_ann(root: Client) -> None:
    root.call("Auth/UserDelete", msg((1, "ann")))
    root.call("Auth/UserAdd", msg((1, "ann"), (2, "another")))
    root.call("Auth/UserGrantRole", msg((1, "ann"), (2, "ann")))
    root.put("k", "secret")


@options(network=True, not_on_etcd="etcd checks a watch only when it begins")
def test_a_snapshot_gives_no_watch_to_a_recreated_user() -> None:
    with Cluster(3, FLAGS).start() as cluster:
        cluster.enable_auth()
        leader, cut_off = cluster.wait_leader(), cluster.followers()[0]
        with cluster.client(leader) as root, \
                cut_off.client(user=add_reader(root, "ann", "k")) as ann, cut_off.client(user=add_reader(root, "bob", "k")) as bob:
            for client in ann, bob:
                client.range("k")  # The member has caught up, and the client has logged in.
            with ann.watch("k", timeout=120) as of_ann, bob.watch("k", timeout=120) as of_bob:
                expect("the watches begin", [next(watch).canceled for watch in (of_ann, of_bob)], [False, False])
                cluster.links.cut(cut_off)
                cut_off.kill("raftd")  # Otherwise TCP delivers the entries after the cut, and no snapshot is needed.
                recreate_ann(root)
                missed = leader.status().raftIndex

                def is_compacted() -> bool:
                    root.put("filler")
                    return all(m.raft_log_start() > missed for m in cluster.members if m is not cut_off)

                until("the others have compacted their logs", is_compacted)
                cluster.heal()
                ended = next(of_ann)
                expect("the former user's watch", (ended.canceled, len(ended.events)), (True, 0))
                expect("another user's watch", [event.kv.value for event in next(of_bob).events], [b"secret"])
                cut_off.wait_log("activated the received state")


@options(not_on_etcd="etcd checks a watch only when it begins")
def test_a_crash_of_stored_gives_no_watch_to_a_recreated_user() -> None:
    """The stored that applies the change never hears of the watches, and its successor only loads the result."""
    with Cluster(3, ["--bcrypt-cost=4", "--checkpoint-interval=100ms", "--log-level=debug",
                     "--child-watchdog-timeout=10m"]).start() as cluster:
        cluster.enable_auth()
        leader, member = cluster.wait_leader(), cluster.followers()[0]
        with cluster.client(leader) as root, \
                member.client(user=add_reader(root, "ann", "k")) as ann, member.client(user=add_reader(root, "bob", "k")) as bob:
            for client in ann, bob:
                client.range("k")
            with ann.watch("k", timeout=120) as of_ann, bob.watch("k", timeout=120) as of_bob:
                expect("the watches begin", [next(watch).canceled for watch in (of_ann, of_bob)], [False, False])
                root.put("k", "public")
                expect("an event", [len(next(watch).events) for watch in (of_ann, of_bob)], [1, 1])
                paused = member.pause(["gatewayd"])
                member.kill("stored")
                recreate_ann(root)
                changed = leader.status().raftIndex
                until("the member has a checkpoint with the change",
                      lambda: any(int(index) >= changed for index in re.findall(r"checkpoint at index (\d+)", member.log())))
                member.kill("stored")
                member.resume(paused)
                ended = next(of_ann)
                expect("the former user's watch", (ended.canceled, len(ended.events)), (True, 0))
                expect("another user's watch", [event.kv.value for event in next(of_bob).events], [b"secret"])
