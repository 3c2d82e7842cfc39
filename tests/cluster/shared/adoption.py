"""`conclave adopt` on an etcd member of the harness, as far as it gets without systemd."""

import pathlib
import subprocess

from tests.lib.harness import Member, Target


def adopt(member: Member, *flags: str) -> subprocess.CompletedProcess[str]:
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
