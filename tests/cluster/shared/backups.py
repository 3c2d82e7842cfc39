"""Runs conclavectl for backups, and inspects or corrupts the files that it writes."""

import subprocess
from pathlib import Path

from tests.lib import Failure
from tests.lib.bucket import flipped

PATIENT = ["--dial-timeout=30s", "--command-timeout=30s"]


def must(status, text, *command):
    p = subprocess.run(command, capture_output=True, text=True, timeout=120, check=False)
    if p.returncode != status or text not in p.stdout + p.stderr:
        raise Failure(f"{command}: not status {status} with {text!r}: {p.returncode}: {p.stdout}{p.stderr}")
    return p.stdout


def ctl(member):
    return [member.cluster.target.program + "ctl", "--endpoints", member.client_url, *PATIENT]


def put(member, key, value="value"):
    with member.client() as c:
        c.put(key, value, timeout=30)


def backup(member, *flags, says=""):
    out = must(0, says, *ctl(member), "snapshot", "backup", "saved", "--min-free-mib=1", *flags)
    return Path(out.splitlines()[0].split()[-1])


def restore(member, path, *flags, status=0, says="is restored"):
    must(status, says, member.cluster.target.program, "restore", path, "--config-file=", *member.args()[1:], *flags)


def numbers():
    return sorted(int(p.name.split("-")[1]) for p in Path("saved").glob("conclave-*Z.db") if p.is_file())


def damage(path):
    path.write_bytes(flipped(path.read_bytes()))
