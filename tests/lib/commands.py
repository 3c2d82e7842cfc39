"""Runs a program that is a test by itself."""

import subprocess

from .checks import Failure


def succeeds(*command, **settings):
    """Returns the last line of the output, or fails with all of it."""
    done = subprocess.run(command, stdout=subprocess.PIPE, stderr=subprocess.STDOUT, text=True, errors="replace",
                          check=False, **settings)
    if done.returncode != 0:
        raise Failure(f"status {done.returncode} of {' '.join(map(str, command))[:300]}:\n{done.stdout}")
    return done.stdout.strip().rpartition("\n")[2]
