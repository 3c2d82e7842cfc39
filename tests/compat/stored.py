"""Unpacks the data directories in released/, which earlier releases have written."""

import subprocess
from pathlib import Path

from tests.lib.harness import Member


def unpack(archive: str, folder: str, member: Member) -> None:
    """Makes a folder of released/ARCHIVE.tar.xz the data directory of a member that is down."""
    subprocess.run(["tar", "-xof", Path(__file__).with_name("released") / f"{archive}.tar.xz", "-C", member.dir, folder], check=True)
    Path(member.dir, folder).rename(member.data_dir)
