"""Runs the commands that a member's messages suggest."""

import os
import subprocess

from tests.lib.cluster import Member


def follow(member: Member, command: str) -> None:
    path = f"{os.path.dirname(member.cluster.target.program)}:{os.environ['PATH']}"
    subprocess.run(command, shell=True, check=True, stdin=subprocess.DEVNULL, env=os.environ | {"PATH": path})
