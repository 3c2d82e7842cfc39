"""Builds what the hosts need: the Debian packages, and a root file system that can boot."""

import os
import re
import shutil
import subprocess
from pathlib import Path

TOP = Path(__file__).resolve().parents[2]
WORK = TOP / "build/hosts"
ROOT, DEBS = WORK / "root", WORK / "debs"


class Failure(Exception):
    pass


def run(args, status=0, timeout=300, **options):
    """Returns the output of a command that ends with `status`; None accepts any."""
    p = subprocess.run(args, stdin=subprocess.DEVNULL, stdout=subprocess.PIPE, stderr=subprocess.STDOUT, text=True,
                       errors="replace", timeout=timeout, check=False, **options)
    if status is not None and p.returncode != status:
        raise Failure(f"status {p.returncode} of {args}:\n{p.stdout[-5000:]}")
    return p.stdout


def shell(script, *args, cwd=TOP):
    return run(["bash", "-eo", "pipefail", "-c", script, "bash", *args], cwd=cwd, timeout=3600)


def fresh(directory):
    shutil.rmtree(directory, ignore_errors=True)
    directory.mkdir(parents=True)
    return directory


def build(source, target, ccache=True, zone="UTC"):
    """Runs dpkg-buildpackage without a network, and moves the three packages to `target`."""
    path = ("/usr/lib/ccache:" if ccache else "") + os.environ["PATH"]
    run(["unshare", "--net", "dpkg-buildpackage", "-us", "-uc", "-b"], cwd=source, timeout=3600,
        env={**os.environ, "PATH": path, "TZ": zone, "DEB_BUILD_OPTIONS": "noautodbgsym terse"})
    fresh(target)
    for deb in source.parent.glob("*.deb"):
        deb.rename(target / deb.name)


def build_checkout():
    source = fresh(WORK / "checkout")
    shell('git -c safe.directory="$PWD" ls-files -z --cached --others --exclude-standard |'
          'tar --null --ignore-failed-read -T - -c | tar -x -C "$1"', source)
    build(source, DEBS / "new")
    renumber(DEBS / "new", DEBS / "old")


def renumber(source, target):
    """Copies packages under a lower version."""
    fresh(target)
    for deb in source.glob("*.deb"):
        shell('dpkg-deb -R "$1" tree; sed -i "/^Version:/s/$/~old/" tree/DEBIAN/control;'
              'dpkg-deb -Znone -b tree .; rm -r tree', deb, cwd=target)


def build_revision(revision):
    """A revision without debian/ gets today's, less the files that it does not have. Its unit is its own."""
    source = fresh(WORK / "revision")
    shell('git archive "$1" | tar -x -C "$2"', revision, source)
    if not (source / "debian").exists():
        shutil.copytree(TOP / "debian", source / "debian")
        shell("sed -i '/man8/d; /timer/d; /monitoring/d' conclave.install; sed -i 's/ conclave-proxy.service//' rules;"
              "sed -i 's/conclave.conf.yml/conclave.yml/' ../systemd/conclave.service", cwd=source / "debian")
    build(source, source / "debs")
    renumber(source / "debs", DEBS / "revision")


def clone_and_archive_build_the_same():
    """The two builds differ in source, directory, time and time zone, and share no compiler cache."""
    place = fresh(WORK / "reproducible")
    shell('git clone -q "file://$1" clone; git clone -q "file://$1" dist; mkdir from-archive; cd dist;'
          'autoreconf -fi; ./configure -q; make dist; tar -xf conclave-*.tar.xz --strip-components=1 -C ../from-archive',
          TOP, cwd=place)
    build(place / "clone", place / "a")
    build(place / "from-archive", place / "b", ccache=False, zone="Asia/Tokyo")
    shell("diff -r a b", cwd=place)


def lintian_finds_nothing():
    run(["nice", "lintian", "--fail-on", "error,warning", *(DEBS / "new").glob("*.deb")], timeout=900)


def runtime_libraries():
    """The hosts have no network, so their root needs the libraries behind the build's -dev packages."""
    wanted = re.findall(r"^ (\S+-dev),", (TOP / "debian/control").read_text(), re.M)
    depends = run(["dpkg-query", "-W", "-f", "${Depends}\n", *wanted])
    return sorted(set(re.findall(r"(\S+) \(= ", depends)))


def make_root():
    """Takes the sources and settings of this machine's apt. The root is kept for the next run."""
    include = ",".join(["systemd", "systemd-sysv", "dbus", "procps", "curl", "openssl", *runtime_libraries()])
    stamp = WORK / "root.packages"
    if stamp.exists() and stamp.read_text() == include:
        return
    stamp.unlink(missing_ok=True)
    fresh(ROOT)
    apt = Path("/etc/apt")
    sources = [*apt.glob("sources.list"), *apt.glob("sources.list.d/*.list"), *apt.glob("sources.list.d/*.sources")]
    settings = WORK / "apt.conf"
    settings.write_text(shell("apt-config dump | grep -i '^Acquire::' | grep -v IndexTargets")
                        + 'Acquire::Retries "5";\n')
    run(["unshare", "--mount", "mmdebstrap", "--variant=apt", f"--include={include}", f"--aptopt={settings}",
         "--dpkgopt=force-unsafe-io", "bookworm", ROOT, *sources], timeout=1800)
    stamp.write_text(include)
