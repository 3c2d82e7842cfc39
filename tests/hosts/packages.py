"""Builds what the hosts need: the Debian packages, and a root file system that can boot."""

import fcntl
import functools
import hashlib
import os
import platform
import re
import shutil
import subprocess
from pathlib import Path

from tests.lib import Failure

TOP = Path(__file__).resolve().parents[2]
WORK = TOP / "build/hosts"
DEBS = WORK / "debs"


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


def build(source, target, *options, ccache=True, zone="UTC"):
    """Runs dpkg-buildpackage without a network, and moves the three packages to `target`."""
    env = {**os.environ, "TZ": zone, "DEB_BUILD_OPTIONS": "noautodbgsym terse"}
    if ccache and shutil.which("ccache"):
        # debhelper gives the build an empty HOME, and its -ffile-prefix-map keeps the directory out of the objects.
        env |= {"PATH": "/usr/lib/ccache:" + env["PATH"], "CCACHE_DIR": run(["ccache", "-k", "cache_dir"]).strip(),
                "CCACHE_BASEDIR": str(source), "CCACHE_NOHASHDIR": "1"}
    run(["unshare", "--net", "dpkg-buildpackage", "-us", "-uc", "-b", *options], cwd=source, timeout=3600, env=env)
    collect(source, target)


def collect(source, target):
    fresh(target)
    for deb in source.parent.glob("*.deb"):
        deb.rename(target / deb.name)


def build_checkout(objects=None):
    """`objects` is a current, optimized build of this checkout. What depends on the prefix is compiled again."""
    source = fresh(WORK / "checkout")
    shell('git -c safe.directory="$PWD" ls-files -z --cached --others --exclude-standard |'
          'tar --null --ignore-failed-read -T - -c | tar -x -C "$1"', source)
    if objects:
        # An object that is older than its folder's .dirstamp would be compiled again.
        shell('find . -path ./tests -prune -o "(" -name "*.o" -o -name .dirstamp ")" -print0 |'
              'xargs -0 cp -p --parents -t "$1"', fresh(source / "build/debian"), cwd=objects)
    build(source, DEBS / "new", *["--no-pre-clean"] * bool(objects))
    renumber(DEBS / "new", DEBS / "old")


def build_quickly():
    """Runs debian/rules around an incremental build with the usual flags, which ccache knows already."""
    objects, source = WORK / "quick", fresh(WORK / "quick-source")
    shell("""top=$PWD; . tests/build.sh; configure_in "$1" "$(compiler gcc)" "-O2 -g" --enable-werror --prefix=/usr
             make -s -C "$1" -j"$(nproc)"; cp -r --parents debian systemd docs supervisor/datadir.h "$2" """,
          objects, source)
    (fresh(source / "build/debian") / "Makefile").write_text(
        f"all:\ninstall:\n\t$(MAKE) -s -C {objects} install-strip DESTDIR=$(DESTDIR)\n")
    shell("DEB_BUILD_OPTIONS='nostrip terse' DPKG_DEB_COMPRESSOR_TYPE=gzip DPKG_DEB_COMPRESSOR_LEVEL=1 "
          "DEB_RULES_REQUIRES_ROOT=no debian/rules binary", cwd=source)
    collect(source, DEBS / "new")
    renumber(DEBS / "new", DEBS / "old")


def renumber(source, target):
    """Copies packages under a lower version."""
    fresh(target)
    for deb in source.glob("*.deb"):
        shell('dpkg-deb -R "$1" tree; '
              r'sed -Ei "/^Version:/s/$/~old/; s/(conclave[a-z-]* \([<=>]+ [^)]*)/\1~old/g" tree/DEBIAN/control;'
              'dpkg-deb -Znone -b tree .; rm -r tree', deb, cwd=target)


def build_revision(revision):
    """A revision without debian/ gets today's, less the files that it does not have. Its unit is its own. The packages
    are kept for the next run."""
    commit, built = shell('git rev-parse "$1^{commit}"', revision), DEBS / "revision/commit"
    if built.exists() and built.read_text() == commit:
        return
    source = fresh(WORK / "revision")
    shell('git archive "$1" | tar -x -C "$2"', revision, source)
    if not (source / "debian").exists():
        shutil.copytree(TOP / "debian", source / "debian")
        shell("sed -i '/man8/d; /timer/d; /monitoring/d' conclave.install; sed -i 's/ conclave-proxy.service//' rules;"
              "sed -i /register/d conclave-client.install;"
              "sed -i 's/conclave.conf.yml/conclave.yml/' ../systemd/conclave.service", cwd=source / "debian")
    build(source, source / "debs")
    renumber(source / "debs", DEBS / "revision")
    built.write_text(commit)


def revision_has_trustd():
    return "conclave-trustd" in shell('dpkg-deb -c "$1"/conclave_*.deb', DEBS / "revision")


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
    debs = list((DEBS / "new").glob("*.deb"))
    if not debs:
        raise Failure(f"there are no packages in {DEBS / 'new'}")
    run(["nice", "lintian", "--fail-on", "error,warning", *debs], timeout=900)


@functools.cache
def root_packages():
    """The hosts have no network, so their root needs the libraries behind the build's -dev packages."""
    wanted = re.findall(r"^ (\S+-dev),", (TOP / "debian/control").read_text(), re.M)
    depends = run(["dpkg-query", "-W", "-f", "${Depends}\n", *wanted])
    libraries = sorted(set(re.findall(r"(\S+) \(= ", depends)))
    return ",".join(["systemd", "systemd-sysv", "dbus", "procps", "curl", "openssl", "iproute2", "adduser", "age",
                     *libraries])


def root():
    """Is named after its packages, so that checkouts can share the directory CONCLAVE_HOSTS_ROOTS."""
    digest = hashlib.sha256(root_packages().encode()).hexdigest()[:8]
    return Path(os.environ.get("CONCLAVE_HOSTS_ROOTS", WORK)) / f"root-{digest}"


def make_root():
    """Takes the sources and settings of this machine's apt. The root is kept for the next run. Debian's etcd packages
    are in its /opt/etcd."""
    target = root()
    target.parent.mkdir(parents=True, exist_ok=True)
    with open(target.with_suffix(".lock"), "w") as lock:
        fcntl.flock(lock, fcntl.LOCK_EX)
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
        partial.rename(target)
