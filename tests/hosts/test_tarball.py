"""The tarball's installer, on the usual hosts without the packages that Conclave's depend on."""

from tests.hosts import machines, tarballs
from tests.hosts.admin import PATIENT, TRUST, result
from tests.hosts.machines import at_once, eventually, kill_before
from tests.hosts.scenario import live, scenario
from tests.hosts.tarballs import HOME, directory, expect_running
from tests.hosts.workspace import SCRATCH, shell
from tests.lib import expect, expect_in

DEPENDENCIES = "age procps libnng1 libuv1 libjansson4 libyaml-0-2 libsnappy1v5 libprotobuf-c1 libcurl4 libnghttp2-14"
FILES = "find /opt /usr/bin /usr/libexec /usr/lib/systemd /usr/lib/*.d /usr/share ! -type d | sort"
PACKAGES = "dpkg --force-depends -i /debs/new/conclave_*.deb /debs/new/conclave-client_*.deb"

FOREIGN = f"{HOME}/releases/foreign"

# As with the real one, the installation of packages replaces the trap.
FAILED_BUILD = """
    mkdir -p "$1"/{tests,tmp}; cp -r tarball "$1"; cd "$1"
    echo 'install_packages() { trap : EXIT; ls "$TMPDIR" >seen; exit 9; }' >tests/build.sh
    TMPDIR=$PWD/tmp tarball/make-tarball out.tar || [ $? = 9 ]
    test -s seen; ls -A tmp"""

SYSTEMD_245 = """
    mkdir old-systemd; printf '#!/bin/sh\\necho systemd 245\\n' >old-systemd/systemctl; chmod +x old-systemd/systemctl
    PATH=$PWD/old-systemd:$PATH new/install"""

AUTOMATIC_AGE = """
    mkdir -p age/{DEBIAN,usr/bin}; touch age/usr/bin/age
    printf 'Package: age\\nVersion: 1\\nArchitecture: all\\nMaintainer: none\\nDescription: none\\n' >age/DEBIAN/control
    dpkg-deb -b age age.deb; dpkg -i age.deb; apt-mark auto age; apt-mark showauto age | grep -x age"""

# Only the installed files are there, and the kernel's.
IN_EMPTY_ROOT = f"""
    mkdir -p empty/{{proc,dev,tmp}}; (cd /; cp -a --parents {HOME[1:]} $(sed 's,^[a-z]* ,usr/,' {HOME}/installed-files) ~/empty)
    unshare --mount --net --pid --fork bash -ec '
        ip link set lo up; mount -t proc none empty/proc; mount --rbind /dev empty/dev
        chroot empty conclave --data-dir /data >member.log 2>&1 &
        until chroot empty conclavectl put greeting alone; do kill -0 $! || {{ cat member.log; false; }}; sleep 0.5; done
        chroot empty age-keygen -o /key
        chroot empty conclavectl {PATIENT} snapshot save /saved.db
        chroot empty age -e -i /key /saved.db | chroot empty age -d -i /key -o /decrypted.db
        chroot empty conclavectl snapshot restore /decrypted.db --data-dir /restored
        kill $!; wait $! || [ $? = 143 ]
        chroot empty conclave --data-dir /restored >member.log 2>&1 &
        until chroot empty conclavectl get greeting; do kill -0 $! || {{ cat member.log; false; }}; sleep 0.5; done'
    rm -r empty"""


class Site(machines.Site):
    def __init__(self, groups):
        super().__init__(groups, ["n1", "app"])
        self.files = None


def expect_greeting(host):
    eventually("the key", lambda: expect_in("hello", host.sh("conclavectl get greeting")))


def failed_build_leaves_nothing(s):
    expect("the temporary files", shell(FAILED_BUILD, SCRATCH / "failed-build").split(), [])


def hosts_lack_the_dependencies(s):
    tarballs.make()

    def prepare(host):
        host.boot()
        host.sh(f"dpkg --force-depends --purge {DEPENDENCIES}")
        tarballs.offer(host)

    at_once(s.hosts, prepare)
    s.files = s.n1.sh(FILES)


def refusals_change_nothing(s):
    s.n1.sh("cp -r new /srv/copy; chmod -R a+rX /srv/copy")
    for command, text in [
            ("setpriv --reuid=nobody /srv/copy/install", "as root"),
            ("setarch linux32 new/install", "this host is"),
            ("flock /run/conclave-install.lock new/install", "another installation is running"),
            ("new/install --uninstall", "not installed"),
            (SYSTEMD_245, "version 246 is needed"),
            ("trap 'chmod 755 /opt' EXIT; chmod 1777 /opt; new/install", "/opt must be"),
            ("trap 'chgrp root /opt' EXIT; chgrp users /opt; chmod 775 /opt; new/install", "/opt must be"),
            (f"trap 'rmdir {HOME}' EXIT; install -d -o nobody {HOME}; new/install", f"{HOME} must be"),
            (f"trap 'rmdir {HOME}' EXIT; install -d -o nobody {HOME}; new/install --uninstall", f"{HOME} must be"),
            (f"trap 'rm -r {HOME}' EXIT; install -d -m 775 {HOME}/releases; new/install", f"{HOME}/releases must be"),
            ("unshare --mount sh -c 'mount --bind -o ro /usr /usr; new/install'", "read-only"),
            ("unshare --mount sh -c 'mount -t tmpfs -o size=4m,mode=755 none /opt; new/install'", "MiB of free space"),
            ("trap 'rm /usr/bin/conclave' EXIT; touch /usr/bin/conclave; new/install", "from another installation"),
            ("trap 'rm -r /var/lib/conclave' EXIT; mkdir /var/lib/conclave; echo 99 >/var/lib/conclave/format; new/install",
             "has format 99"),
            ("truncate -s 4096 /srv/copy/lib/libc.so.6; /srv/copy/install", "incomplete or damaged"),
            ("rm /srv/copy/SHA256SUMS; /srv/copy/install", "incomplete or damaged")]:
        expect_in(text, s.n1.sh(command, status=1))
    expect("the files", s.n1.sh(FILES) == s.files)


def tarball_and_packages_exclude_each_other(s):
    s.app.sh(PACKAGES)
    expect_in("Debian package conclave is installed", s.app.sh("old/install", status=1))
    s.app.sh("dpkg --remove conclave conclave-client; sed -i s,/opt/conclave,/nowhere, /var/lib/dpkg/info/conclave.postrm")
    expect_in("Upgrade the package before you remove it", s.app.sh("old/install", status=1))
    s.app.sh(f"{PACKAGES}; dpkg --remove conclave conclave-client")
    s.app.sh(AUTOMATIC_AGE)
    s.app.sh("old/install")
    expect("age among the packages that apt keeps", s.app.sh("apt-mark showmanual age").split(), ["age"])
    expect("the refusals of both packages", s.app.sh(PACKAGES, status=1).count("the tarball is installed"), 2)
    s.app.sh("touch /etc/conclave/kept; dpkg --purge conclave conclave-client; rm /etc/conclave/kept")


def cluster_forms(s):
    s.n1.sh(f"chmod 775 /opt; old/install; systemctl is-enabled conclave; test $(stat -c %a {TRUST}) = 755")
    s.app.sh(f"conclave join --proxy {result(s.n1, 'init --no-auth')['proxy_token']}")
    s.app.wait("conclavectl put greeting hello")
    expect_running(s.n1, "old", "conclave", "conclave-proxy", "conclave-trust")


def interrupted_upgrade_leaves_the_old_release(s):
    for program, pattern in [("mv", "*.draft*"), ("mv", "*current.new*")]:
        kill_before(s.n1, program, pattern, "~/new/install")
        expect("the installed release", s.n1.sh(f"realpath {HOME}/current").strip(), directory(s.n1, "old"))
    s.n1.sh("rm -r /opt/mv; systemctl restart conclave")
    expect_greeting(s.app)
    expect_running(s.n1, "old", "conclave")


def member_that_is_not_restarted_keeps_its_files(s):
    s.n1.sh("printf '#!/bin/sh\\nexit 101\\n' >/usr/sbin/policy-rc.d; chmod +x /usr/sbin/policy-rc.d; new/install; rm /usr/sbin/policy-rc.d")
    expect("the installed release", s.n1.sh(f"realpath {HOME}/current").strip(), directory(s.n1, "new"))
    supervisor = s.n1.show("MainPID")
    stored = s.n1.sh("pidof stored").strip()
    s.n1.sh(f"kill -KILL {stored}")
    s.planned_exits += eventually("the death of stored", lambda: [
        line.strip() for line in s.n1.journal().splitlines() if f"(pid {stored}) was ended by signal 9" in line])
    expect_greeting(s.app)
    expect("the supervisor", s.n1.show("MainPID"), supervisor)
    expect_running(s.n1, "old", "conclave")


def upgrade_restarts_the_units(s):
    mode = s.n1.sh(f"stat -c %a {TRUST}")
    s.n1.wait_for_status("restart-slot=1/1")
    s.n1.sh(f"mkdir {FOREIGN}; new/install; rmdir {FOREIGN}")
    expect_running(s.n1, "new", "conclave", "conclave-proxy", "conclave-trust")
    expect("the releases", s.n1.sh(f"ls -Ad {HOME}/releases/*").split(), [directory(s.n1, "new")])
    expect(f"the mode of {TRUST}", s.n1.sh(f"stat -c %a {TRUST}"), mode)
    expect_greeting(s.app)


def same_release_restarts_nothing(s):
    def pids():
        return [s.n1.show("MainPID", unit) for unit in ("conclave", "conclave-proxy", "conclave-trust")]

    before = pids()
    s.n1.sh("new/install")
    expect("the units' processes", pids(), before)


def programs_run_in_a_root_without_libraries(s):
    expect_in("greeting\nalone", s.n1.sh(IN_EMPTY_ROOT))


def uninstalling_keeps_the_data(s):
    s.n1.sh(f"mkdir {FOREIGN}; {HOME}/current/install --uninstall; rmdir {FOREIGN}; ! pidof conclave conclave-trustd")
    expect("the files", s.n1.sh(FILES).splitlines(), s.files.splitlines())
    expect("the units' links", s.n1.sh("find /etc/systemd/system -name 'conclave*' -type l").split(), [])
    s.n1.sh("new/install; for unit in conclave conclave-proxy conclave-backup.timer; do systemctl is-enabled $unit; done")
    expect_greeting(s.app)


STEPS = [failed_build_leaves_nothing, hosts_lack_the_dependencies, refusals_change_nothing,
         tarball_and_packages_exclude_each_other, cluster_forms, interrupted_upgrade_leaves_the_old_release,
         member_that_is_not_restarted_keeps_its_files, upgrade_restarts_the_units, same_release_restarts_nothing,
         programs_run_in_a_root_without_libraries, uninstalling_keeps_the_data]


@scenario(STEPS)
def test_tarball():
    live("tarball", Site, STEPS)
