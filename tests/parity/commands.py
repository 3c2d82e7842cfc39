"""Runs conclavectl against one member or proxy."""

import os
import subprocess

from tests.lib import expect

BIN = os.path.join(os.environ["CONCLAVE_PREFIX"], "bin")


def command_line(member, *words):
    return [f"{BIN}/conclavectl", "--endpoints", member.client_url, *words]


def ctl(member, *words, api=3, **settings):
    """`input` is bytes, and so are the outputs."""
    if "stdin" not in settings:
        settings.setdefault("input", b"")
    patience = [] if any("-timeout" in word for word in words) else [
        ["--total-timeout=60s", "--timeout=60s", "--no-sync"], ["--command-timeout=60s", "--dial-timeout=60s"]][api - 2]
    return subprocess.run(command_line(member, *patience, *words), capture_output=True, timeout=90, check=False,
                          env={**os.environ, "ETCDCTL_API": str(api)}, **settings)


def must(member, *words, **settings):
    """Returns the output as text."""
    done = ctl(member, *words, **settings)
    expect(f"the exit status of {words}, with {done.stderr}", done.returncode, 0)
    return done.stdout.decode()


def refused(done, status, text):
    expect(f"{done.args} ends with {status} and {text!r}, not {done.returncode} and {done.stderr}",
           done.returncode == status and text in done.stderr.decode())
