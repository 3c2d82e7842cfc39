"""The root file systems that hosts boot from: a minimal Debian of this machine's release, and bare ones of any release."""

import functools
import hashlib
import os
import platform
import re
from pathlib import Path

from tests.hosts.workspace import LAYERS, WORK, fresh, locked, run, shell
from tests.lib import TOP

# Runs in the new root. The scenarios reload systemd more than a thousand times, which runs every generator and parses every
# wanted unit. The timers of apt would compete with a test for its lock, and each run of apt would start debconf and logind.
SLIM = """
    for deb in opt/etcd/*.deb; do dpkg-deb -R $deb tree; dpkg-deb -Znone -b tree $deb; rm -r tree; done
    rm -f etc/apt/apt.conf.d/70debconf usr/share/dbus-1/system-services/org.freedesktop.login1.service
    rm -rf etc/systemd/system/{getty,sysinit,timers}.target.wants
    cd lib/systemd
    find system-generators -type f ! -name systemd-fstab-generator -delete
    find system/{sysinit,multi-user,sockets,timers}.target.wants -type l \\
        ! -name '*journal*' ! -name '*tmpfiles-setup*' ! -name '*sysusers*' ! -name '*user-sessions*' ! -name 'dbus*' -delete
"""
BARE_PACKAGES = "systemd,systemd-sysv,dbus"


@functools.cache
def root_packages():
    """The hosts have no network, so their root needs the libraries behind the build's -dev packages."""
    wanted = re.findall(r"^ (\S+-dev),", (TOP / "debian/control").read_text(), re.M)
    depends = run(["dpkg-query", "-W", "-f", "${Depends}\n", *wanted])
    libraries = sorted(set(re.findall(r"(\S+) \(= ", depends)))
    return ",".join(["systemd", "systemd-sysv", "dbus", "procps", "curl", "openssl", "iproute2", "adduser", "age",
                     *libraries])


def _place(name, recipe):
    """A root is named after its contents, so that checkouts can share the directory CONCLAVE_HOSTS_ROOTS."""
    return Path(os.environ.get("CONCLAVE_HOSTS_ROOTS", WORK)) / f"{name}-{hashlib.sha256(recipe.encode()).hexdigest()[:8]}"


def root():
    return _place("root", root_packages() + SLIM)


def with_conclave():
    """The root with the packages "new" installed, as a list of the overlay's lower directories."""
    return f"{LAYERS}/conclave:{root()}"


def with_etcd():
    """The same with Debian's etcd too, which is not enabled and has never run."""
    return f"{LAYERS}/etcd:{with_conclave()}"


def _bootstrap(target, release, sources, script, *options):
    """Takes the settings of this machine's apt. The root is kept for the next run."""
    with locked(target.with_suffix(".lock")):
        if target.exists():
            return
        partial, settings = fresh(target.with_suffix(".partial")), target.with_suffix(".conf")
        settings.write_text(shell("apt-config dump | grep -i '^Acquire::' | grep -v IndexTargets")
                            + 'Acquire::Retries "5";\n')
        run(["unshare", "--mount", "mmdebstrap", "--variant=apt", f"--aptopt={settings}", "--dpkgopt=force-unsafe-io",
             *options, release, partial, *sources], timeout=1800)
        shell(script, cwd=partial)
        partial.rename(target)


def make_root():
    """Takes the sources of this machine's apt. Debian's etcd packages are in the root's /opt/etcd."""
    apt = Path("/etc/apt")
    sources = [*apt.glob("sources.list"), *apt.glob("sources.list.d/*.list"), *apt.glob("sources.list.d/*.sources")]
    fetch_etcd = ('mkdir "$1/opt/etcd" && cd "$1/opt/etcd" && '
                  'APT_CONFIG=$MMDEBSTRAP_APT_CONFIG apt-get download etcd-server etcd-client')
    _bootstrap(root(), platform.freedesktop_os_release()["VERSION_CODENAME"], sources, SLIM,
               f"--include={root_packages()}", f"--customize-hook={fetch_etcd}")


def bare_root(release):
    """Makes a root of a Debian release with nothing that Conclave's packages depend on, beyond what systemd needs."""
    target = _place(release, BARE_PACKAGES)
    _bootstrap(target, release, ["http://deb.debian.org/debian"], "true", f"--include={BARE_PACKAGES}")
    return target
