#!/usr/bin/python3
"""Measures conclavectl history and revert after the deletion of a large prefix.

    bench/revert.py --conclave PREFIX --etcd "$(bench/fetch_etcd35.sh)"

The same conclavectl works on each server. Memory is its own, sampled every 10 ms. A snapshot's mapped
pages are the kernel's cache, and count as resident but not as anonymous.
"""

import base64
import concurrent.futures
import random
import subprocess
import tempfile
import time
from typing import Any

from comparison import options, print_head, print_row, running, servers_of
from servers import Cluster, numbers

TXN_KEYS = 128
DELETION_KEYS = 50_000


def encoded(data: bytes) -> str:
    return base64.b64encode(data).decode()


RANGE = {"key": encoded(b"/shop/"), "range_end": encoded(b"/shop0")}


def fill(cluster: Cluster, keys: int, value_bytes: int) -> None:
    """In shuffled order, so that neighboring keys are not neighbors on the disk."""
    order = random.Random(1).sample(range(keys), keys)

    def put(first: int) -> Any:
        return cluster.call(0, "kv/txn", {"success": [
            {"request_put": {"key": encoded(b"/shop/%09d" % i), "value": encoded(random.randbytes(value_bytes))}}
            for i in order[first:first + TXN_KEYS]]})["succeeded"]
    with concurrent.futures.ThreadPoolExecutor(8) as pool:
        assert all(pool.map(put, range(0, keys, TXN_KEYS)))


def delete_all(cluster: Cluster, keys: int) -> int:
    """In parts, since etcd times out on a million keys at once. Returns the revision of the first."""
    return min(int(cluster.call(0, "kv/deleterange", {
        "key": encoded(b"/shop/%09d" % first), "range_end": encoded(b"/shop/%09d" % (first + DELETION_KEYS)),
    })["header"]["revision"]) for first in range(0, keys, DELETION_KEYS))


def measure(command: list[str]) -> list[str]:
    """Seconds, and the peaks of anonymous and resident memory."""
    peaks = {"RssAnon": 0, "VmHWM": 0}
    start = time.monotonic()
    with tempfile.TemporaryFile() as errors, subprocess.Popen(command, stdout=subprocess.DEVNULL, stderr=errors) as process:
        while process.poll() is None:
            peaks.update({name: max(kb, peaks[name]) for name, kb in numbers(f"/proc/{process.pid}/status") if name in peaks})
            time.sleep(0.01)
        errors.seek(0)
        if process.returncode != 0:
            raise RuntimeError(f"{' '.join(command)}: {errors.read().decode()}")
    return [f"{time.monotonic() - start:.1f}", *(f"{kb / 1024:.0f}" for kb in peaks.values())]


def compare(cluster: Cluster, program: str, keys: int, snapshot: str) -> None:
    ctl = [program, "--endpoints", ",".join(cluster.endpoints), "--command-timeout", "60s"]
    subprocess.run([program, "--endpoints", cluster.endpoints[0], "snapshot", "save", snapshot], check=True,
                   capture_output=True)
    for source in ("history", "a snapshot"):
        deletion = delete_all(cluster, keys)
        if source == "history":
            print_row("list the deletion", cluster.server.name,
                      *measure([*ctl, "history", "--prefix", "/shop/", "--since", str(deletion), "--full"]))
        flags = ["--to", str(deletion - 1)] if source == "history" else ["--from", snapshot]
        figures = measure([*ctl, "revert", "--prefix", "/shop/", "--yes", *flags])
        assert int(cluster.call(0, "kv/range", {**RANGE, "count_only": True})["count"]) == keys
        print_row(f"revert from {source}", cluster.server.name, *figures)


def main() -> None:
    parser = options(__doc__)
    parser.add_argument("--keys", type=int, default=1_000_000, help="default: %(default)s")
    parser.add_argument("--value-bytes", type=int, default=256, help="default: %(default)s")
    parser.add_argument("--members", type=int, default=3, help="default: %(default)s")
    args = parser.parse_args()
    print_head(["task", "server"], ["seconds", "anonymous, MiB", "resident, MiB"])
    for server in servers_of(args):
        with running(server, args.members) as cluster:
            fill(cluster, args.keys, args.value_bytes)
            compare(cluster, f"{args.conclave}/bin/conclavectl", args.keys, f"{cluster.directory}/snapshot.db")


if __name__ == "__main__":
    main()
