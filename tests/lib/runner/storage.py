"""Decides whether a test's members keep their data in memory or on a disk.

A disk's writes and syncs cost CPU time, and stall when many tests share it. Only the tests about storage need them, because
disk.py can slow or hold the syncs of any file system. CLUSTER_TEST_DIR overrides the choice.
"""

import os

MEMORY = "/dev/shm"
FREE_BYTES_MIN = 8 << 30
# The beginnings of the names of tests that depend on the page cache, on direct I/O, on the kind of the file system, or on
# /dev/shm being something else, or that write gigabytes.
ON_DISK = ("cluster/storage/", "cluster/operations/container/", "corruption/", "degradation/catch-up/", "degradation/disks/",
           "load/", "recovery/admin/directory-on-the-root-file-system", "soak/")


def _is_usable(directory: str) -> bool:
    """Tests put programs next to their data."""
    if not os.access(directory, os.W_OK):
        return False
    usage = os.statvfs(directory)
    return not usage.f_flag & os.ST_NOEXEC and usage.f_bavail * usage.f_frsize >= FREE_BYTES_MIN


def choose(test_name: str) -> None:
    if not test_name.startswith(ON_DISK) and _is_usable(MEMORY):
        os.environ.setdefault("CLUSTER_TEST_DIR", MEMORY)
