"""A member's disk, whose syncs can be slowed or held. slow_disk.c does the work."""

import ctypes
import mmap
import os
import subprocess

from tests.lib.checks import Skip

HELPER = "slow_disk"  # the name of its process


class _Control(ctypes.Structure):
    _fields_ = [("delay_ms", ctypes.c_uint32), ("delayed_count", ctypes.c_uint32)]


def build(directory):
    """Returns the program. Skips the test if it cannot work here."""
    program = os.path.join(directory, HELPER)
    subprocess.run(["gcc", "-Wall", "-Werror", "-o", program, os.path.join(os.path.dirname(__file__), f"{HELPER}.c")],
                   check=True)
    trial = subprocess.run([*Disk(program, directory).command, "true"], capture_output=True, text=True, check=False)
    if trial.returncode != 0:
        raise Skip(f"slow disks need Linux 5.19 and seccomp: {trial.stderr.strip()}")
    return program


class Disk:
    """Its speed outlasts restarts of the member."""

    def __init__(self, program, directory):
        path = os.path.join(directory, "disk-control")
        with open(path, "w+b") as f:
            f.truncate(ctypes.sizeof(_Control))
            self._control = _Control.from_buffer(mmap.mmap(f.fileno(), 0))
        self.command = [program, path]

    def slow(self, seconds):
        """Each sync takes this much longer, also those that are waiting now."""
        self._control.delay_ms = round(seconds * 1000)

    def hang(self):
        self._control.delay_ms = 0xFFFFFFFF

    def heal(self):
        self.slow(0)

    @property
    def delayed(self):
        """The number of syncs that were slowed or held."""
        return self._control.delayed_count
