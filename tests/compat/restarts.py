"""Restarts a member with another release, and checks that the members still agree."""

import glob

from tests.lib import Cluster, Target, expect, pb
from tests.lib.cluster import Member


def restart_as(member: Member, target: Target, crash: bool = False) -> None:
    """After a crash, the member replays the end of the log."""
    if crash:
        member.crash()
    else:
        member.stop()
    member.target = target
    member.start()
    member.cluster.wait_healthy()


def expect_agreement(cluster: Cluster) -> None:
    """Equal keys and hashes, which no repair has brought about."""
    def view(member: Member) -> tuple[bytes, int, int]:
        with member.client(wait_for_ready=True) as client:
            keys = client.call("KV/Range", pb.RangeRequest(key=b"\0", range_end=b"\0"), pb.RangeResponse)
            digest = client.call("Maintenance/HashKV", pb.HashKVRequest(), pb.HashKVResponse).hash
        return b"".join(kv.SerializeToString() for kv in keys.kvs), keys.header.revision, digest
    expect("different views", len({view(m) for m in cluster.members}), 1)
    for member in cluster.members:
        member.expect_not_logged("differ")
    expect("repaired members", [m for m in cluster.members if glob.glob(f"{m.data_dir}/member/db.corrupt*")], [])
