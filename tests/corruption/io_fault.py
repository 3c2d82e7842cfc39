"""Builds io_fault.c and writes the plans that it follows."""

import functools
import os
import struct
import subprocess

CALLS = ("write", "sync", "rename")
LAYOUT = struct.Struct("6i16s256s256s")


@functools.cache
def build(directory):
    """Returns the path of the library."""
    library = os.path.join(directory, "io_fault.so")
    subprocess.run(["cc", "-shared", "-fPIC", "-O1", "-Wall", "-Werror", "-o", library,
                    os.path.join(os.path.dirname(os.path.abspath(__file__)), "io_fault.c"), "-ldl"], check=True)
    return library


class Plan:
    """From the member's next start, `count` calls of a daemon fail, beginning with the n-th."""

    def __init__(self, library, member, daemon, call, n, count, error, partial):
        self.path = os.path.join(member.dir, "io-plan")
        self.data_dir = os.path.realpath(member.data_dir)
        with open(self.path, "wb") as f:
            f.write(LAYOUT.pack(0, CALLS.index(call), n, count, error, partial, daemon.encode(),
                                self.data_dir.encode(), b""))
        member.environment = {"LD_PRELOAD": library, "IO_FAULT_PLAN": self.path}

    def read(self):
        with open(self.path, "rb") as f:
            return LAYOUT.unpack(f.read())

    def calls_seen(self):
        return self.read()[0]

    def failed_path(self):
        """Relative to the data directory; None while no call has failed."""
        path = self.read()[-1].rstrip(b"\0").decode()
        return os.path.relpath(path, self.data_dir) if path else None
