"""Runs conclavectl, or `conclave adopt`, against one member or proxy."""

import os
import pathlib
import subprocess

from tests.lib import Target, expect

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


def adopt(member, *flags):
    """Runs `conclave adopt` in a private root, with a systemctl that knows only etcd's unit and fails every change."""
    root = pathlib.Path(member.dir, "root")
    root.mkdir(exist_ok=True)
    (root / "systemctl").write_text(f"""#!/bin/sh
case "$*" in
    *"LoadState etcd.service") echo loaded ;;
    *"Id etcd.service") echo etcd.service ;;
    *"MainPID etcd.service") echo {member.proc.pid} ;;
    show*) ;;
    *) exit 1 ;;
esac
""")
    (root / "systemctl").chmod(0o755)
    return subprocess.run([Target.from_environment().program, "adopt", "--unit=etcd.service", *flags], text=True, timeout=60,
                          env={"PATH": str(root), "CONCLAVE_ROOT": str(root)}, capture_output=True, check=False)
