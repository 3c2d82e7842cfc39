"""Where the hosts' tests keep their files, and how they run programs on this machine."""

import contextlib
import fcntl
import shutil
import subprocess
from pathlib import Path

from tests.lib import BUILD, TOP, Failure

WORK = BUILD / "hosts"
DEBS = WORK / "debs"
LAYERS = WORK / "layers"  # the files that the installation of packages adds to the hosts' root
SCRATCH = Path("/run/hosts")  # in the mount namespace of one scenario


def run(args, status=0, timeout=300, **options):
    """Returns the output of a command that ends with `status`; None accepts any."""
    p = subprocess.run(args, stdin=subprocess.DEVNULL, stdout=subprocess.PIPE, stderr=subprocess.STDOUT, text=True,
                       errors="replace", timeout=timeout, check=False, **options)
    if status is not None and p.returncode != status:
        raise Failure(f"status {p.returncode} of {args}:\n{p.stdout[-5000:]}")
    return p.stdout


def shell(script, *args, cwd=TOP):
    return run(["bash", "-eo", "pipefail", "-c", script, "bash", *args], cwd=cwd, timeout=3600)


def fresh(directory):
    shutil.rmtree(directory, ignore_errors=True)
    directory.mkdir(parents=True)
    return directory


@contextlib.contextmanager
def locked(path):
    path.parent.mkdir(parents=True, exist_ok=True)
    with open(path, "a") as lock:
        fcntl.flock(lock, fcntl.LOCK_EX)
        yield
