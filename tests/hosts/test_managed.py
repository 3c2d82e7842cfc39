"""One cluster made with `conclave init` lives through the manual's routine tasks and emergencies, with logins and under
load through the proxies. Only a restore and a rescue may fail requests."""

import ssl
import time

from tests.hosts import machines
from tests.hosts.admin import PATIENT, RUNS_INSTALLED_BUILD, TRUST, reaches, trust_file, voters
from tests.hosts.clients import Load
from tests.hosts.machines import Host, at_once, eventually
from tests.hosts.runbook import Runbook
from tests.hosts.scenario import live, scenario
from tests.hosts.workspace import run, shell
from tests.lib import expect, expect_in


class Site(machines.Site):
    def __init__(self, groups):
        super().__init__(groups, ["n1", "n2", "n3", "n4", "n5", "app", "spare"])
        self.book = Runbook(self.hosts)
        self.members, self.others = [self.n1, self.n2, self.n3], [self.app]  # the hosts that have joined
        self.shop = ""  # flags of conclavectl
        self.backed_up = set()  # keys

    def joined(self):
        return self.members + self.others

    def wait_until_whole(self):
        """Exactly `members` are the voters, and the proxy of every host serves."""
        names = sorted(member.name for member in self.members)

        def check(host):
            if host in self.members:
                host.wait_for_status(f" of {len(names)}")
                eventually(f"the members {names} on {host.name}", lambda: expect("the voters", voters(host), names))
            host.wait(f"conclavectl {PATIENT} {self.shop} get /shop/open")

        at_once(self.joined(), check)


def processes(hosts):
    return {host.name: host.sh("pgrep 'conclave$|raftd|stored|gatewayd|proxyd|conclave-gatew'") for host in hosts}


def as_client(s, directory, command, status=0):
    return s.n1.sh(f"cd {directory}; conclavectl --endpoints https://10.0.0.2:2379 --cacert ca.pem --cert client.pem "
                   f"--key client.key {command}", status)


def packages_are_installed(s):
    at_once(s.hosts, Host.boot)
    at_once(s.hosts, lambda host: host.offer("old"))
    s.book.follow("Install the packages")


def cluster_forms(s):
    began = time.monotonic()
    s.book.follow("Form the cluster", 0)
    s.book.follow("Form the cluster", 1)
    took = time.monotonic() - began
    expect(lambda: f"join has returned, and the voters are {voters(s.n1)}", voters(s.n1) == ["n1", "n2", "n3"])
    s.book.follow("Form the cluster", 2)
    for url in (f"{scheme}://10.0.0.1:{port}/version" for scheme in ("http", "https") for port in (2379, 2380)):
        s.n4.sh(f"! curl -fsSk -m 20 {url}")
    expect("the application host is refused", reaches(s.app, s.n1))
    expect("a member runs on the application host", s.app.show("ActiveState") == "inactive")
    return f"three secured members after {took:.1f} s"


def login_is_required(s):
    s.book.follow("Create a user for the application")
    expect_in("user name is empty", s.app.sh("conclavectl get greeting", status=1))
    password = s.n1.sh("cat shop.password").strip()
    s.shop = f"--user shop:{password}"
    s.n1.sh(f"conclavectl {PATIENT} {s.shop} put /shop/open yes")
    s.load = Load(s.app, [], others=[s.n1], user="shop", password=password)


def cluster_grows_to_five(s):
    s.book.follow("Add members")
    s.members += [s.n4, s.n5]
    s.wait_until_whole()


def standby_joins(s):
    s.book.follow("Add a standby")
    s.others.append(s.spare)
    s.wait_until_whole()


def status_and_doctor_see_the_cluster(s):
    s.n1.wait("conclave status | grep -w spare")

    def look():  # `status` waits only a moment for each host, which a busy machine can miss.
        output = s.n1.sh("conclave status; conclave doctor || [ $? -eq 1 ]")
        for word in ("n1", "n2", "n3", "n4", "n5", "leader", "quorum"):
            expect_in(word, output)
        return True

    eventually("the status", look)


def lifetime_becomes_a_minute(s):
    s.n1.sh("conclave cert lifetime 1m; conclave cert list")
    at_once(s.joined(), lambda host: host.wait(f"! openssl x509 -in {TRUST}/host.pem -noout -checkend 61"))


def client_certificate_is_its_user(s):
    s.book.follow("Connect directly")
    expect_in("yes", as_client(s, "shop", "get /shop/open"))
    expect_in("permission denied", as_client(s, "shop", "get greeting", status=1))


def certificates_renew_and_expire_on_a_host_that_is_off(s):
    s.n5.power_off()
    running = [host for host in s.joined() if host is not s.n5]
    before, first = processes(running), {host: trust_file(host, "host.pem") for host in running}
    last = run(["openssl", "x509", "-in", s.n5.root / TRUST[1:] / "host.pem", "-noout", "-enddate"])
    expiry = ssl.cert_time_to_seconds(last.strip().removeprefix("notAfter="))
    eventually("the expiry", lambda: time.time() > expiry + 1)
    for host in running:
        host.sh(f"openssl x509 -in {TRUST}/host.pem -noout -checkend 0")
    for host in running:
        eventually(f"a renewal on {host.name}", lambda host=host: trust_file(host, "host.pem") != first[host])
    expect("a daemon was restarted", processes(running) == before)
    s.n5.boot()
    s.wait_until_whole()
    earlier = trust_file(s.n2, "host.pem")
    s.book.follow("Expired certificates")
    expect("n2 has kept its certificate", trust_file(s.n2, "host.pem") != earlier)


def wait_for_new_authority(s, old):
    """No host trusts the authorities in `old` any more."""
    certificates = [text for text in old.split("-----") if len(text) > 100]
    eventually("the end of the rotation",
               lambda: not any(text in trust_file(host, "ca.pem") for host in s.joined() for text in certificates))


def authority_is_rotated(s):
    before, old = processes(s.joined()), trust_file(s.n1, "ca.pem")
    s.n1.sh("cp -r shop earlier")
    s.book.follow("Rotate the CA", 0)
    as_client(s, "earlier", "get /shop/open")
    s.book.follow("Rotate the CA", 1)
    wait_for_new_authority(s, old)
    as_client(s, "shop", "get /shop/open")
    s.n1.sh("cp shop/ca.pem earlier")
    eventually("the refusal", lambda: "Error" in as_client(s, "earlier", "--command-timeout 1s get /shop/open", status=1))
    expect("a daemon was restarted", processes(s.joined()) == before)
    s.wait_until_whole()


def setting_changes(s):
    s.book.follow("Change a setting")


def member_leaves(s):
    s.book.follow("Remove a host", 0)
    s.members.remove(s.n5)
    s.wait_until_whole()
    s.n5.sh("pgrep 'raftd|proxyd|trustd'", status=1)


def removed_member_loses_access(s):
    old = trust_file(s.n1, "ca.pem")
    eventually("access before the removal", lambda: reaches(s.n4, s.n1))
    s.book.follow("Remove a host", 1)
    s.members.remove(s.n4)
    eventually("the refusal", lambda: not any(reaches(s.n4, member) for member in s.members))
    s.n4.wait(f"! conclavectl {s.shop} --command-timeout 2s get /shop/open")
    s.book.follow("Rotate the CA", 1)
    wait_for_new_authority(s, old)
    s.wait_until_whole()


def lifetime_becomes_long_again(s):
    """From here on, a certificate that is refused has not simply expired."""
    s.n1.sh("conclave cert lifetime 90d")
    at_once(s.joined(), lambda host: host.wait(f"conclave cert renew; openssl x509 -in {TRUST}/host.pem -noout -checkend 86400"))


def all_hosts_upgrade_at_once(s):
    at_once(s.hosts, lambda host: host.offer("new"))
    s.book.follow("Upgrade the hosts", 1)
    at_once([*s.members, s.spare], lambda host: host.sh(RUNS_INSTALLED_BUILD % "conclave"))
    at_once(s.joined(), lambda host: host.sh(RUNS_INSTALLED_BUILD % "conclave-proxy"))
    at_once(s.joined(), lambda host: host.sh("test /proc/$(systemctl show --value -p MainPID conclave-trust)/exe "
                                             "-ef /usr/libexec/conclave/conclave-trustd"))
    s.wait_until_whole()


def leader_reboots(s):
    leader = max(s.members, key=lambda member: ": leader" in member.show("StatusText"))
    with s.load.without(leader):
        leader.power_off()
        s.load.advance()
        leader.boot()
        s.wait_until_whole()


def backup_is_made(s):
    for member in s.members:
        member.sh("systemctl is-active conclave-backup.timer")
    s.backed_up = s.load.verify()
    s.book.follow("Local backups")
    for host in (s.n1, s.n4):
        host.receive(max(s.n1.root.glob("var/lib/conclave-backup/*.db")), "/root/backup.db")
    s.app.sh(f"conclavectl {PATIENT} {s.shop} put /shop/open later")


def root_password_is_reset(s):
    s.book.follow("Lost root password", before="systemd-id128 new >root.password; exec <root.password")
    get = f'conclavectl {PATIENT} --user "root:$(cat root.password)" get greeting'
    expect_in("hello", s.n2.sh(get))
    expect_in("authentication failed", s.n1.sh(get, status=2))


def disk_fills_and_is_freed(s):
    s.n2.sh("""systemctl stop conclave; mv /var/lib/conclave data; mkdir /var/lib/conclave
               mount -t tmpfs -o size=300m none /var/lib/conclave; cp -a data/. /var/lib/conclave; rm -r data
               systemctl start conclave""")
    s.wait_until_whole()
    s.n2.sh("cd /var/lib/conclave; fallocate -l $(($(df -m --output=avail . | tail -1) - 100))M ballast")
    for host in (s.app, s.n1):
        host.wait("journalctl -u conclave-proxy | grep '10.0.0.2:2379 is low on disk space'")
    s.load.check()
    earlier = s.n2.exits(1)
    s.n2.wait("cat /dev/zero >>/var/lib/conclave/ballast || journalctl -u conclave | grep 'No space left'")
    s.load.advance()
    expect_in("ballast", s.book.follow("Full disk"))
    s.n2.sh("rm /var/lib/conclave/ballast; mount -o remount,size=2g /var/lib/conclave")
    s.wait_until_whole()
    # A daemon that cannot start on the full disk exits, and is started again.
    s.planned_exits += s.n2.exits(1) - earlier


def member_is_replaced(s):
    s.book.follow("A member does not start")
    s.n3.wipe()
    s.n3.boot()
    s.n3.install()
    s.book.follow("Replace a member")
    s.wait_until_whole()


def backup_is_restored(s):
    s.load.verify()
    with s.load.outage(lasting=s.backed_up):
        s.book.values["BACKUP"] = "/root/backup.db --allow-older-users"  # The root password has been reset since.
        s.book.follow("Restore a backup")
        s.wait_until_whole()
    expect_in("yes", s.app.sh(f"conclavectl {PATIENT} {s.shop} get /shop/open"))
    expect_in("before-restore-1", s.book.follow("Delete old data"))
    s.load.verify()


def survivor_goes_on_alone(s):
    lasting = s.load.verify()
    s.n1.sh("conclavectl --admin get greeting")  # A linearizable read shows that it has those writes.
    with s.load.outage(lasting):
        at_once([s.n2, s.n3], Host.power_off)
        shell("ip link set n2 down; ip link set n3 down")  # The namespace of a host that is off refuses connections.
        s.n1.wait_for_status("no leader")
        expect_in("n2", s.n1.sh("conclave status", status=None))
        expect_in("n1 serves as the only member", s.book.follow("No quorum"))
        s.members = [s.n1]
        s.wait_until_whole()
    s.load.verify()


def former_peers_come_back(s):
    shell("ip link set n2 up; ip link set n3 up")
    at_once([s.n2, s.n3], Host.boot)
    eventually("the refusal", lambda: not any(reaches(host, s.n1) for host in (s.n2, s.n3)))
    s.book.follow("Return to three members")
    s.members += [s.n2, s.n3]
    s.wait_until_whole()


def backup_is_restored_on_a_new_host(s):
    s.load.verify()
    backup = (s.n4.root / "root/backup.db").read_bytes()
    s.n4.wipe()
    s.n4.boot()
    s.n4.install()
    (s.n4.root / "root/backup.db").write_bytes(backup)
    with s.load.outage(lasting=s.backed_up):
        s.load.leave(s.n1)
        at_once([*s.members, s.spare], Host.power_off)
        s.book.values["BACKUP"] = "/root/backup.db"
        s.book.follow("Restore a backup", 1, instead=[s.n4])
        s.book.follow("Form the cluster", 2)
        s.members, s.others = [s.n4], [s.app]
        s.wait_until_whole()


def no_write_was_lost(s):
    load, s.load = s.load, None
    return load.finish()


def packages_are_purged(s):
    s.book.follow("Uninstall", 0)
    s.n4.sh("pgrep 'conclave|raftd|stored|gatewayd|proxyd'", status=1)
    s.book.follow("Uninstall", 1)
    left = s.n4.sh("find /etc /var/lib -name '*conclave*' ! -path '/var/lib/dpkg/*' -prune")
    expect(f"after the purge: {left}", left.split() == ["/var/lib/conclave-backup"])


def every_block_ran(s):
    s.book.check_all_followed("managed")


STEPS = [
    packages_are_installed,
    cluster_forms,
    login_is_required,
    cluster_grows_to_five,
    standby_joins,
    status_and_doctor_see_the_cluster,
    lifetime_becomes_a_minute,
    client_certificate_is_its_user,
    certificates_renew_and_expire_on_a_host_that_is_off,
    authority_is_rotated,
    setting_changes,
    member_leaves,
    removed_member_loses_access,
    lifetime_becomes_long_again,
    all_hosts_upgrade_at_once,
    leader_reboots,
    backup_is_made,
    root_password_is_reset,
    disk_fills_and_is_freed,
    member_is_replaced,
    backup_is_restored,
    survivor_goes_on_alone,
    former_peers_come_back,
    backup_is_restored_on_a_new_host,
    no_write_was_lost,
    packages_are_purged,
    every_block_ran,
]


@scenario(STEPS)
def test_managed():
    live("managed", Site, STEPS)
