"""Runs an arm64 build, whose prefix is the argument, in one cluster with the native build. See arm64.sh."""

import pathlib
import re
import subprocess
import sys

from tests.lib import Failure, until
from tests.lib.harness import Cluster, Target

# The instruction in qemu's log of translated code: by name, or as little-endian bytes without a disassembler.
CRC32CX = re.compile(r"IN: crc32c\n[^-]*(crc32cx|5[c-f][cd].9a)")
SLOW = ["--heartbeat-interval=500", "--election-timeout=5000", "--bcrypt-cost=4"]
# Lengths and bytes that exercise both CRC loops, and an unsigned char.
VALUES = {b"key\xff%d" % n: bytes(range(255, -1, -1)) * (n // 9 * 40) + b"\x80" * n for n in range(24)}


def ctl(arm, member, *words):
    p = subprocess.run([arm.program + "ctl", "--endpoints", member.address, "--dial-timeout=30s",
                        "--command-timeout=60s", *words], capture_output=True, text=True, check=False)
    if p.returncode != 0:
        raise Failure(f"{words}: {p.stderr}")
    return p.stdout


def start(cluster, targets):
    for member, target in zip(cluster.members, targets):
        cluster.target = target
        member.launch()
    cluster.wait_healthy(120)


def check_values(member):
    if {row[0]: row[1] for row in member.contents()[0]} != VALUES:
        raise Failure(f"{member.name} has other values")


def mixed_cluster(arm):
    """Each member then opens its files on the other architecture, which compares the CRC implementations."""
    native = Target.from_environment()
    with Cluster(arm, 3, SLOW) as cluster:
        first = cluster.members[0]
        first.environment = {"QEMU_LOG": "in_asm", "QEMU_LOG_FILENAME": f"{cluster.dir}/%d.asm"}
        start(cluster, [arm, arm, native])
        with first.client() as c:
            for key, value in VALUES.items():
                c.put(key, value, timeout=30)
        ctl(arm, first, "put", "leased", "x", "--lease", ctl(arm, first, "lease", "grant", "8").split()[1])
        until("the lease expires", lambda: not ctl(arm, first, "get", "leased"), 60)
        cluster.check_equal()
        if len({ctl(arm, m, "endpoint", "hashkv").split(", ")[1] for m in cluster.members}) != 1:
            raise Failure("the hashes differ")
        cluster.stop()
        if not any(CRC32CX.search(path.read_text()) for path in pathlib.Path(cluster.dir).glob("*.asm")):
            raise Failure("no daemon has executed a CRC instruction")
        first.environment = {}
        start(cluster, [native, native, arm])
        for member in cluster.members:
            check_values(member)
            member.expect_not_logged("corrupt")
        cluster.stop()


def migration_and_restore(arm):
    with Cluster(Target("etcd"), 1, SLOW).start() as cluster:
        member = cluster.members[0]
        with member.client() as c:
            for key, value in VALUES.items():
                c.put(key, value)
        cluster.stop()
        start(cluster, [arm])
        check_values(member)
        ctl(arm, member, "snapshot", "save", f"{cluster.dir}/snapshot")
        cluster.stop()
        member.data_dir += "-restored"
        ctl(arm, member, "snapshot", "restore", f"{cluster.dir}/snapshot", "--data-dir", member.data_dir, "--name", member.name,
            "--initial-advertise-peer-urls", member.peer_url, *cluster.way())
        start(cluster, [arm])
        check_values(member)
        cluster.stop()


if __name__ == "__main__":
    for step in (mixed_cluster, migration_and_restore):
        step(Target("conclave", sys.argv[1]))
        print("ok", step.__name__, flush=True)
