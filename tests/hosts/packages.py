"""Builds the Debian packages and the hosts' roots. This is the need "debs": `python3 -m tests.hosts.packages`, as root,
after the need "install". It writes only below build/hosts, and exits with 77 if this machine cannot boot containers."""

import fcntl
import json
import os
import pwd
import shutil
import signal
import sys

from tests.hosts import base_system
from tests.hosts.isolation import isolated
from tests.hosts.machines import Host, at_once
from tests.hosts.workspace import DEBS, LAYERS, SCRATCH, WORK, fresh, locked, run, shell
from tests.lib import BUILD, TESTS, TOP, Failure
from tests.lib.places import GCC_BUILD, objects_of_usual_build

SKIP_STATUS = 77
CHECKOUT, MANIFEST = WORK / "checkout", WORK / "checkout.json"
OBJECTS = "build/debian"  # the build directory of debian/rules
FAST_COMPRESSION = {"DPKG_DEB_COMPRESSOR_TYPE": "gzip", "DPKG_DEB_COMPRESSOR_LEVEL": "1"}
# An overlay cannot rename a directory of a lower layer, so the trust directory is left to systemd-tmpfiles at the boot.
INSTALL_CONCLAVE = "dpkg -i /debs/new/conclave_*.deb /debs/new/conclave-client_*.deb; rmdir /var/lib/conclave_trust/* /var/lib/conclave_trust"
INSTALL_ETCD = "dpkg -i /opt/etcd/*.deb; rm /etc/systemd/system/multi-user.target.wants/etcd.service"


def build(source, target, *options, ccache=True, zone="UTC", **variables):
    """Runs dpkg-buildpackage without a network, and moves the three packages to `target`."""
    env = {**os.environ, "TZ": zone, "DEB_BUILD_OPTIONS": "noautodbgsym terse", **variables}
    if ccache and shutil.which("ccache"):
        # debhelper gives the build an empty HOME, and its -ffile-prefix-map keeps the directory out of the objects.
        env |= {"PATH": "/usr/lib/ccache:" + env["PATH"], "CCACHE_DIR": run(["ccache", "-k", "cache_dir"]).strip(),
                "CCACHE_BASEDIR": str(source), "CCACHE_NOHASHDIR": "1"}
    run(["unshare", "--net", "dpkg-buildpackage", "-us", "-uc", "-b", *options], cwd=source, timeout=3600, env=env)
    fresh(target)
    for deb in source.parent.glob("*.deb"):
        deb.rename(target / deb.name)


def is_input(name):
    """Of the tests and benchmarks, make reads only the C sources and the rules."""
    return not name.startswith(("tests/", "bench/")) or name.endswith((".am", ".c", ".h"))


def inputs():
    """The sources, and what the usual build has compiled or generated from them, by their names in CHECKOUT."""
    names = shell('git -c safe.directory="$PWD" ls-files -z --cached --others --exclude-standard').split("\0")
    files = {name: TOP / name for name in names if is_input(name) and (TOP / name).is_file()}
    return files | {f"{OBJECTS}/{path.relative_to(GCC_BUILD)}": path for path in objects_of_usual_build()}


def update_checkout(files, times, before):
    """Copies the files that have changed, the oldest first, so that make finds the objects current."""
    changed = {name for name in files if times[name] != before.get(name)}
    if not before or set(before) - set(files) or any(name.startswith("debian/") or name.endswith((".ac", ".am"))
                                                     for name in changed):
        fresh(CHECKOUT)
        changed = files
    for name in sorted(changed, key=times.get):
        (CHECKOUT / name).parent.mkdir(parents=True, exist_ok=True)
        shutil.copy(files[name], CHECKOUT / name)
    # The few objects that contain the prefix depend on this file.
    (CHECKOUT / OBJECTS / "install_dirs.h").unlink(missing_ok=True)


def build_checkout():
    """Packages the objects of the usual build as "new", and again as "old". Does nothing if no input has changed."""
    with open(BUILD / "gcc.lock") as lock:
        fcntl.flock(lock, fcntl.LOCK_SH)  # against a make of another run
        files = inputs()
        times = {name: path.stat().st_mtime_ns for name, path in files.items()}
        before = json.loads(MANIFEST.read_text()) if MANIFEST.exists() and CHECKOUT.exists() else {}
        if times == before and all((DEBS / version).exists() for version in ("new", "old")):
            return
        MANIFEST.unlink(missing_ok=True)
        update_checkout(files, times, before)
    build(CHECKOUT, DEBS / "new", "--no-pre-clean", **FAST_COMPRESSION)
    renumber(DEBS / "new", DEBS / "old")
    MANIFEST.write_text(json.dumps(times))


def renumber(source, target):
    """Copies packages under a lower version."""
    fresh(target)
    for deb in source.glob("*.deb"):
        shell('dpkg-deb -R "$1" tree; '
              r'sed -Ei "/^Version:/s/$/~old/; s/(conclave[a-z-]* \([<=>]+ [^)]*)/\1~old/g" tree/DEBIAN/control;'
              'dpkg-deb -Znone -b tree .; rm -r tree', deb, cwd=target)


def install_in_layers(groups):
    """An installation costs more than a boot, so the scenarios that are not about it share one."""
    for number, (name, root, script) in enumerate(
            [("conclave", base_system.root(), INSTALL_CONCLAVE), ("etcd", base_system.with_conclave(), INSTALL_ETCD)], 1):
        host = Host(name, number, groups, root)
        host.spawn(f"--bind-ro={DEBS}:/debs", "--console=pipe", "sh", "-ec", script)
        if host.nspawn.wait(600) != 0:
            raise Failure(f"the installation of {name} has failed:\n{host.console()}")
        shell('tar -c -C "$1/upper" --numeric-owner --exclude=./etc/{hostname,hosts,machine-id,resolv.conf} . | tar -x',
              host.root.parent, cwd=fresh(LAYERS / name))


def make_layers():
    stamp, inputs_now = LAYERS / "inputs", f"{base_system.root()} {MANIFEST.stat().st_mtime_ns} {INSTALL_CONCLAVE} {INSTALL_ETCD}"
    if not stamp.exists() or stamp.read_text() != inputs_now:
        stamp.unlink(missing_ok=True)
        isolated(install_in_layers)
        stamp.write_text(inputs_now)


def build_revision(revision):
    """Takes a git revision, or the version of a release. The packages are kept for the next run."""
    with locked(WORK / "revision.lock"):
        _build_revision(shell('top=$PWD; . tests/build.sh; commit_of "$1"', revision).strip())


def _build_revision(revision):
    commit, built = shell('git rev-parse "$1^{commit}"', revision), DEBS / "revision/commit"
    if built.exists() and built.read_text() == commit:
        return
    source = fresh(WORK / "revision")
    shell('git archive "$1" | tar -x -C "$2"', revision, source)
    build(source, source / "debs", **FAST_COMPRESSION)
    renumber(source / "debs", DEBS / "revision")
    built.write_text(commit)


def build_by_hand():
    """For tools that run as root outside ./check. The usual build has to stay with the owner of the checkout."""
    owner = pwd.getpwuid(TOP.stat().st_uid)
    run([TESTS / "needs.sh", "install"], timeout=3600, user=owner.pw_uid, group=owner.pw_gid,
        env={**os.environ, "HOME": owner.pw_dir})
    run([TESTS / "needs.sh", "debs"], timeout=3600)


def start_a_container(groups):
    """It runs on this machine's own /usr, which needs nothing of ours."""
    root = SCRATCH / "empty"
    shell('mkdir -p "$1/usr"; ln -s usr/{bin,lib,lib64} "$1"', root)
    host = Host("probe", 1, groups, root)
    host.spawn("--bind-ro=/usr", "unshare", "--user", "true")
    if host.nspawn.wait(120) != 0:
        raise Failure(host.console().strip() or "systemd-nspawn has failed")


def main():
    signal.signal(signal.SIGTERM, signal.default_int_handler)
    try:
        isolated(start_a_container)
    except (Failure, OSError) as e:
        if "TimeoutExpired" in str(e):  # It can, but is too slow.
            return str(e)
        print(f"{e}\nthis machine cannot boot containers: {str(e).strip().splitlines()[-1]}")
        return SKIP_STATUS
    try:
        at_once([base_system.make_root, build_checkout], lambda make: make())
        make_layers()
    except Failure as e:
        return str(e)
    return 0


if __name__ == "__main__":
    sys.exit(main())
