"""The disk zeroes the end of the WAL after it was synced, which looks like a write that a power failure has torn."""

import pathlib

from tests.cluster.shared.damage import exits
from tests.cluster.shared.identity import FORCE, holds, write
from tests.lib import Cluster, options
from tests.lib.cluster import Member

NOT_ETCD = "about files of ours"
KEY = "last-write"
TRUNCATED = "truncated a torn tail"


def zero_from_last_write(member: Member) -> None:
    """The start of the record stays. No later record stays, because it would prove that the write was durable."""
    segment, = pathlib.Path(member.data_dir).glob("member/wal/*.wal")
    content = segment.read_bytes()
    segment.write_bytes(content[:content.index(KEY.encode())].ljust(len(content), b"\0"))


@options(not_on_etcd=NOT_ETCD)
def test_keyspace_of_the_only_voter_shows_the_loss() -> None:
    with Cluster(1) as cluster:
        cluster.start()
        member, = cluster.members
        write(member, KEY)
        member.stop()
        zero_from_last_write(member)
        exits(member, TRUNCATED, "but the keyspace has applied")
        exits(member, "but the keyspace has applied")
        member.flags = FORCE
        member.start()
        holds(member, KEY)


@options(not_on_etcd=NOT_ETCD)
def test_notes_of_the_others_show_the_loss() -> None:
    with Cluster(3) as cluster:
        cluster.start()
        leader, (member, absent) = cluster.leader(), cluster.followers()
        absent.stop()  # The write then needs the member's acknowledgement.
        write(leader, KEY)
        member.crash()
        zero_from_last_write(member)
        member.launch()
        member.wait_log(TRUNCATED)
        member.wait_log("it is an older copy or has lost its end")
        absent.launch()
        member.wait_log("repair 1 of this member is complete")
        holds(member, KEY)
