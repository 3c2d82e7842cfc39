"""What a snapshot download has sent can be freed, and its progress shows."""

import hashlib
import json
import os
import subprocess

from tests.cluster.shared.host_status import site
from tests.lib import expect, options, pb, until
from tests.lib.client import Client

MB, KEYS = 1 << 20, 160
DONE, SIZE = (f'conclave_stored_transfer_{name}_bytes{{kind="snapshot"}}' for name in ("done", "size"))


def replace_all(client, size):
    for i in range(KEYS):
        revision = client.put(f"k{i}", os.urandom(size)).header.revision
    client.call("KV/Compact", pb.CompactionRequest(revision=revision, physical=True), timeout=60)


@options(not_on_etcd="about LevelDB", timeout_s=300)
def test_sent_part_is_freed_and_shown(target):
    with site(target, 1) as cluster:
        host = cluster.members[0]
        host.configure([host], more="read-stall-timeout: 0s\n")
        host.start()
        with Client([host.address]) as client:
            replace_all(client, MB)
            save = subprocess.Popen(host.admin("snapshot", "save", "-"), stdout=subprocess.PIPE)
            file = save.stdout.read(KEYS * MB * 3 // 4)
            replace_all(client, 10)
            until("the sent part is freed", lambda: host.metric("conclave_stored_disk_bytes") < KEYS * MB // 2, 120)
            until("the metrics have the progress", lambda: len(file) <= host.metric(DONE) < host.metric(SIZE))
            status = json.loads(subprocess.run(host.command("status", "-w", "json"), capture_output=True, check=False).stdout)
            expect("the transfers of the status", [t["kind"] for t in status["members"][0]["transfers"]], ["snapshot"])
            text = subprocess.run(host.command("status"), capture_output=True, text=True, check=False).stdout
            expect(f"the progress in {text}", "Transfers:    n1 sends a snapshot to a client: " in text)
            host.wait_log("sending a snapshot to a client: ")
            file += save.communicate()[0]
            expect("the file has all values and its hash",
                   (save.returncode, len(file) > KEYS * MB, hashlib.sha256(file[:-32]).digest()), (0, True, file[-32:]))
            host.wait_metric(SIZE, 0)
