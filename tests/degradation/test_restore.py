"""A restore that fails leaves nothing that takes space or stops the next one."""

import os
import pathlib
import signal
import subprocess

from tests.lib import Cluster, expect, options, until


@options(namespaces=True, not_on_etcd="it is about conclavectl")
def test_failure_leaves_nothing():
    with Cluster(1, disks=True) as cluster:
        member, = cluster.start().members
        client = member.client()
        for i in range(8):
            client.put(f"key{i}", os.urandom(1 << 20))
        program = cluster.target.program + "ctl"
        snapshot, small, large = (pathlib.Path(cluster.dir, name) for name in ("snapshot", "small", "large"))
        subprocess.run([program, "--endpoints", member.address, "snapshot", "save", snapshot], capture_output=True, check=True)
        restore = [program, "snapshot", "restore", snapshot]

        def fails(what, *command):
            expect(f"{what}: it failed", subprocess.run(command, capture_output=True, timeout=60, check=False).returncode != 0)
            expect(f"{what}: left behind", os.listdir(small) + os.listdir(large), [])

        small.mkdir()
        large.mkdir()
        subprocess.run(["mount", "-t", "tmpfs", "-o", "size=2m", "tmpfs", small], check=True)
        try:
            fails("a full disk", *restore, "--data-dir", small / "data")
            fails("a full volume", *restore, "--data-dir", small)
            fails("a full disk for the WAL", *restore, "--data-dir", large / "data", "--wal-dir", small / "wal")
            fails("a fatal signal", "prlimit", "--fsize=1000000", "--core=0", *restore, "--data-dir", large / "data")
            member.stop()
            member.disk.hang()
            with subprocess.Popen([*member.disk.command, *restore, "--data-dir", large / "data"], process_group=0) as process:
                until("it waits for the disk", lambda: member.disk.delayed)
                os.killpg(process.pid, signal.SIGTERM)
                member.disk.heal()
            until("an interrupted restore has cleaned up", lambda: not os.listdir(large))
        finally:
            subprocess.run(["umount", "--lazy", small], check=True)
