"""The root file system that all hosts boot from: a minimal Debian of this machine's release."""

import functools
import hashlib
import os
import platform
import re
from pathlib import Path

from tests.hosts.workspace import WORK, fresh, locked, run, shell
from tests.lib import TOP

# Runs in the new root. The scenarios install etcd often, and reload systemd more than a thousand times, which runs every
# generator and parses every wanted unit. The timers of apt would also compete with a test for its lock.
SLIM = """
    for deb in opt/etcd/*.deb; do dpkg-deb -R $deb tree; dpkg-deb -Znone -b tree $deb; rm -r tree; done
    rm -rf etc/systemd/system/{getty,sysinit,timers}.target.wants
    cd lib/systemd
    find system-generators -type f ! -name systemd-fstab-generator -delete
    find system/{sysinit,multi-user,sockets,timers}.target.wants -type l \\
        ! -name '*journal*' ! -name '*tmpfiles-setup*' ! -name '*sysusers*' ! -name '*user-sessions*' ! -name 'dbus*' -delete
"""


@functools.cache
def root_packages():
    """The hosts have no network, so their root needs the libraries behind the build's -dev packages."""
    wanted = re.findall(r"^ (\S+-dev),", (TOP / "debian/control").read_text(), re.M)
    depends = run(["dpkg-query", "-W", "-f", "${Depends}\n", *wanted])
    libraries = sorted(set(re.findall(r"(\S+) \(= ", depends)))
    return ",".join(["systemd", "systemd-sysv", "dbus", "procps", "curl", "openssl", "iproute2", "adduser", "age",
                     *libraries])


def root():
    """Is named after its contents, so that checkouts can share the directory CONCLAVE_HOSTS_ROOTS."""
    digest = hashlib.sha256((root_packages() + SLIM).encode()).hexdigest()[:8]
    return Path(os.environ.get("CONCLAVE_HOSTS_ROOTS", WORK)) / f"root-{digest}"


def make_root():
    """Takes the sources and settings of this machine's apt. The root is kept for the next run. Debian's etcd packages
    are in its /opt/etcd."""
    target = root()
    with locked(target.with_suffix(".lock")):
        if target.exists():
            return
        apt, partial, settings = Path("/etc/apt"), fresh(target.with_suffix(".partial")), target.with_suffix(".conf")
        sources = [*apt.glob("sources.list"), *apt.glob("sources.list.d/*.list"),
                   *apt.glob("sources.list.d/*.sources")]
        settings.write_text(shell("apt-config dump | grep -i '^Acquire::' | grep -v IndexTargets")
                            + 'Acquire::Retries "5";\n')
        release = platform.freedesktop_os_release()["VERSION_CODENAME"]
        fetch_etcd = ('mkdir "$1/opt/etcd" && cd "$1/opt/etcd" && '
                      'APT_CONFIG=$MMDEBSTRAP_APT_CONFIG apt-get download etcd-server etcd-client')
        run(["unshare", "--mount", "mmdebstrap", "--variant=apt", f"--include={root_packages()}",
             f"--aptopt={settings}", f"--customize-hook={fetch_etcd}", "--dpkgopt=force-unsafe-io", release,
             partial, *sources], timeout=1800)
        shell(SLIM, cwd=partial)
        partial.rename(target)
