"""Makes a member's keyspace differ or lag, and tells what a client then sees of it."""

import glob
import os

from etcd3.etcdrpc import rpc_pb2 as pb

from tests.lib import Failure, RpcError, error_of, until
from tests.lib.cluster import Member
from tests.lib.wire.protobuf import msg

SHORT_LOG = ["--snapshot-count=60", "--snapshot-catchup-entries=50"]
COPIED = "the keyspace is now at index"


def leave_behind(lagging: Member, *others: Member) -> None:
    """Stops it, and writes until it needs a snapshot, whichever of the others leads."""
    if lagging.is_running:
        lagging.stop()
    with others[0].client(wait_for_ready=True) as client:
        def write():
            for _ in range(20):
                client.put("filler")
            return all(member.raft_log_start() > 60 for member in others)

        until("the logs are compacted", write, 60, despite=RpcError)


def has_mark(member: Member, name: str) -> bool:
    return os.path.exists(f"{member.data_dir}/member/{name}")


def refuses_reads(member: Member) -> bool:
    """Judges the first linearizable read that the member either serves or refuses as corrupt."""
    def outcome() -> str | None:
        error = error_of(client.get, "any")
        return "served" if error is None else "refused" if "corrupt cluster" in error else None

    with member.client(wait_for_ready=True) as client:
        return until(f"{member} responds to a read", outcome, 60) == "refused"


# ---- LevelDB's log: blocks of 32 KiB with chunks {masked CRC-32C, length, type, bytes} ----

BLOCK, HEAD = 32768, 7


def masked_crc32c(data):
    crc = 0xffffffff
    for byte in data:
        crc ^= byte
        for _ in range(8):
            crc = crc >> 1 ^ (0x82f63b78 if crc & 1 else 0)
    crc ^= 0xffffffff
    return ((crc >> 15 | crc << 17) + 0xa282ead8) & 0xffffffff


def change_on_disk(member, old, new):
    """Of a member that is stopped: other bytes of the same length, and the checksum that fits."""
    changed = 0
    for path in glob.glob(os.path.join(member.data_dir, "member", "db", "*.log")):
        with open(path, "r+b") as f:
            data = f.read()
            at = 0
            while at + HEAD <= len(data):
                if BLOCK - at % BLOCK < HEAD:
                    at += BLOCK - at % BLOCK
                    continue
                end = at + HEAD + int.from_bytes(data[at + 4:at + 6], "little")
                chunk = data[at + 6:end]
                if old in chunk:
                    chunk = chunk.replace(old, new)
                    f.seek(at)
                    f.write(masked_crc32c(chunk).to_bytes(4, "little") + data[at + 4:at + 6] + chunk)
                    changed += 1
                at = end
    if changed == 0:
        raise Failure(f"{old} is nowhere in {member.name}'s LevelDB")


def make_chains_differ(right, odd) -> None:
    """Returns once both have seen the difference, which nothing compares before."""
    role = msg((1, "the right role"))  # Only a comparison of the contents covers it.
    with right.client(wait_for_ready=True) as client, odd.client(wait_for_ready=True) as other:
        until("a write", lambda: client.put("before"), 60, despite=RpcError)
        client.call("Auth/RoleAdd", role)
        client.put("after")
        until("it has the role", lambda: other.call("KV/Range", pb.RangeRequest(key=b"after", serializable=True), pb.RangeResponse).kvs)
        odd.stop()
        change_on_disk(odd, b"the right role", b"the wrong role")
        odd.launch()
        odd.wait_state("serving", "learner")
        client.call("Auth/RoleDelete", role)
    until("both see the difference", lambda: all("has chain hash" in member.log() for member in (right, odd)))
