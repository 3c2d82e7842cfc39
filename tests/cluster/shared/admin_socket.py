"""Gives a member an admin socket, and sends requests to it."""

import os
import subprocess

from tests.cluster.shared.backups import PATIENT, must


def give_socket(member):
    """As systemd does."""
    member.environment["RUNTIME_DIRECTORY"] = member.dir
    member.socket = os.path.join(member.dir, "admin.sock")
    return member


def admin(member):
    return [member.cluster.target.program + "ctl", "--endpoints", "unix://" + member.socket, *PATIENT]


def curl(member, path, *args, wrapper=()):
    """Returns the HTTP status, 0 without a connection, and the body."""
    out = subprocess.run([*wrapper, "curl", "-s", "-m30", "-w", "\n%{http_code}", "--unix-socket", member.socket,
                          "http://localhost" + path, *args], capture_output=True, text=True, check=False).stdout
    body, _, status = out.rpartition("\n")
    return int(status), body


def enable_auth(command):
    must(0, "", *command, "user", "add", "root:secret")
    must(0, "", *command, "auth", "enable")
