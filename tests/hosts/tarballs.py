"""Makes tarballs of the packages, and installs them on hosts."""

from tests.hosts.machines import at_once, eventually
from tests.hosts.workspace import DEBS, SCRATCH, shell
from tests.lib import expect

HOME = "/opt/conclave"


def make():
    at_once(["old", "new"], lambda version: shell('tarball/make-tarball "$1" "$2"/conclave_*.deb "$2"/conclave-client_*.deb',
                                                  SCRATCH / f"{version}.tar", DEBS / version))


def offer(host):
    """Unpacks them to old/ and new/, in the way of a user with a strict umask."""
    for version in ("old", "new"):
        host.receive(SCRATCH / f"{version}.tar", "/root")
        host.sh(f"umask 077; mkdir {version}; tar --no-same-permissions --strip-components=1 -C {version} -xf {version}.tar;"
                f"rm {version}.tar")


def directory(host, version):
    return f"{HOME}/releases/{(host.root / 'root' / version / 'release').read_text().strip()}"


def origins(host, unit):
    """The releases from which the processes of a unit have mapped programs and libraries, and all such files from elsewhere."""
    maps = host.sh(f"for own in $(grep -ls '/{unit}.service$' /proc/[0-9]*/cgroup); do cat ${{own%/*}}/maps || true; done 2>/dev/null")
    files = {fields[5] for fields in (line.split(maxsplit=5) for line in maps.splitlines()) if "x" in fields[1] and len(fields) == 6}
    return {"/".join(file.split("/")[:5]) + " (deleted)" * file.endswith("(deleted)") for file in files if file.startswith("/")}


def expect_running(host, version, *units):
    for unit in units:
        eventually(f"{unit} of the {version} release on {host.name}",
                   lambda unit=unit: expect("its files", origins(host, unit), {directory(host, version)}))
