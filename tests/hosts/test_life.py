"""The life of a cluster made with `conclave setup` (docs/deployments.md), and the packages. Each step begins where the one
before has ended."""

import json
import re

from tests.hosts import machines
from tests.hosts.admin import RUNS_INSTALLED_BUILD
from tests.hosts.clients import Load
from tests.hosts.machines import Host, at_once
from tests.hosts.runbook import Runbook
from tests.hosts.scenario import live, scenario
from tests.hosts.workspace import shell
from tests.lib import expect, expect_in

RESTART_IN_TURN = "/usr/libexec/conclave/restart-in-turn"
CERTS = "--certs /etc/conclave/tls"
MEMBERS = "10.0.0.1 10.0.0.2 10.0.0.3"
MAKE_CERTIFICATES = """
new='openssl req -x509 -newkey ec -pkeyopt ec_paramgen_curve:P-256 -nodes'
for pair in ca:host peer-ca:peer; do
    ca=${pair%:*} name=${pair#*:}
    $new -days 3650 -subj /CN=conclave-$ca -keyout $ca.key -out $ca.pem
    for ip in 10.0.0.{1..4}; do
        mkdir -p certs/$ip; cp $ca.pem certs/$ip
        $new -days 365 -subj /O=conclave -CA $ca.pem -CAkey $ca.key -keyout certs/$ip/$name.key -out certs/$ip/$name.pem \\
            -addext basicConstraints=CA:FALSE -addext subjectAltName=IP:$ip,IP:127.0.0.1
    done
done"""


class Site(machines.Site):
    def __init__(self, groups):
        super().__init__(groups, ["n1", "n2", "n3", "app"])
        self.members = self.hosts[:3]
        self.book = Runbook(self.hosts)
        self.book.values[CERTS] = "--insecure"  # until it gets certificates

    def wait_until_whole(self):
        for member in self.members:
            member.wait_for_status(" of 3")
            member.wait(f"conclavectl --endpoints {member.address}:2379 endpoint health")
        for host in self.hosts:
            host.wait("conclavectl endpoint health")


def hosts_boot(s):
    at_once(s.hosts, Host.boot)


def installing_starts_nothing(s):
    at_once(s.hosts, lambda host: host.offer("old"))
    s.book.follow("Install the packages")
    for package in ("conclave", "conclave-client"):
        s.n1.sh(f"if apt-get install --simulate --no-remove /debs/new/{package}_*.deb; then false; fi")
    s.n1.sh("dpkg --no-act --unpack /debs/new/conclave-client_*.deb")  # `dpkg -i *.deb` begins with it.
    s.n1.sh("for unit in conclave conclave-proxy; do systemctl is-enabled $unit; systemctl start $unit; done")
    s.n1.sh("pgrep conclave", status=1)
    s.n1.sh("id conclave; test ! -e /var/lib/conclave")
    complaints = s.n1.sh("systemd-analyze verify --man=no /lib/systemd/system/conclave*")
    expect(str(complaints), not complaints)


def unusable_disks_are_refused(s):
    for limit, cause in ("nr_inodes=8", "too few free inodes"), ("size=1m", "less than 16 MiB free"):
        s.n1.sh(f"umount /mnt || true; mount -t tmpfs -o {limit} small /mnt")
        expect_in(cause, s.n1.sh("conclave init --data-dir /mnt/data", status=1))
    said = s.n1.sh("ln -s /mnt /var/lib/conclave; conclave init", status=1)
    is_debian_12 = "systemd 252" in s.n1.sh("systemctl --version")  # A later systemd may follow the link.
    expect_in("is a symbolic link" if is_debian_12 or "MiB" not in said else "less than 16 MiB free", said)
    s.n1.sh("rm /var/lib/conclave; umount /mnt; systemctl reset-failed; test ! -e /etc/conclave/conclave.yml")


def etcds_unit_works_with_the_path_changed(s):
    for path in ("usr/bin/etcd", "lib/systemd/system/etcd.service"):
        s.app.receive(f"/{path}", f"/{path}")
    s.app.sh("useradd --system etcd; install -d -o etcd /var/lib/etcd; echo ETCD_NAME=veteran >/etc/default/etcd\n"
             "systemctl daemon-reload; systemctl start etcd")
    s.app.wait("conclavectl put from etcd")
    s.app.sh("""systemctl stop etcd
                unit=systemd/system/etcd.service; sed s,/usr/bin/etcd,/usr/bin/conclave, /lib/$unit >/etc/$unit
                systemctl daemon-reload; systemctl start etcd; apt install -y ./conclave-etcdctl_*.deb""")
    s.app.sh(RUNS_INSTALLED_BUILD % "etcd")
    s.app.wait("etcdctl get from | grep -x etcd; etcdctl member list | grep veteran")
    s.app.sh("systemctl stop etcd")


def cluster_forms(s):
    s.book.follow("Start the members", only=[s.n1])
    s.n1.wait_for_status("no leader: waiting for n2, n3")
    s.book.follow("Start the members")
    s.app.wait("conclavectl put greeting hello")
    s.wait_until_whole()
    expect("the member's unit is not skipped on the application host", s.app.show("ActiveState") == "inactive")
    expect_in("root:conclave 640\nconclave:conclave 700",
              s.n1.sh("stat -c '%U:%G %a' /etc/conclave/conclave.yml /var/lib/conclave"))
    expect("the hosts with daily backups", [host for host in s.hosts if host.show("ActiveState", "conclave-backup.timer") == "active"],
           s.members)
    s.load = Load(s.app, s.members)


def monitoring_answers(s):
    output = s.n1.sh("""conclavectl doctor || [ $? -eq 1 ]; systemctl status conclave conclave-proxy --no-pager
                        conclavectl endpoint status --cluster -w table; curl -fsS 10.0.0.1:2379/{readyz,metrics}""")
    expect_in("quorum", output)
    expect_in("etcd_server_has_leader 1", output)


def wrong_file_fails_reload_and_restarts_nothing(s):
    before = s.n1.show("MainPID")
    s.n1.sh("echo 'nmae: x' >>/etc/conclave/conclave.yml")
    s.n1.sh("systemctl reload conclave", status=1)
    expect_in("its settings are refused", s.n1.sh(RESTART_IN_TURN, status=1))
    s.n1.sh("sed -i /^nmae/d /etc/conclave/conclave.yml; systemctl reload conclave conclave-proxy")
    expect("the member was restarted", s.n1.show("MainPID") == before)


def leader_reboots_and_nobody_takes_a_turn_meanwhile(s):
    *_, other, leader = sorted(s.members, key=lambda member: ": leader" in member.show("StatusText"))
    leader.power_off()
    other.wait_for_status(f"cannot reach {leader.name}")
    before = other.show("MainPID")
    said = other.sh(f"systemctl reset-failed conclave-proxy; {RESTART_IN_TURN} --patience 1", status=1)
    # The two that are left may have another election at any time.
    reason = rf"(cannot reach|no leader: waiting for) [^.]*{leader.name}[^.]*\. Once that is corrected:"
    expect(f"the reason names {leader.name}: {said}", re.search(reason, said))
    expect("the member was restarted", other.show("MainPID") == before)
    # Its address comes only after the boot has ended.
    shell("ip -n $1 address flush dev eth0", leader.name)
    leader.boot()
    leader.wait_for_status(f"does not have {leader.address}")
    shell("ip -n $1 address add $2/24 dev eth0", leader.name, leader.address)
    s.wait_until_whole()


def all_members_reboot(s):
    with s.load.outage():
        at_once(s.members, Host.power_off)
        s.n1.boot()
        s.n1.wait_for_status("no leader: waiting for n2, n3")
        at_once([s.n2, s.n3], Host.boot)
        s.wait_until_whole()


def all_hosts_upgrade_at_once(s):
    at_once(s.hosts, lambda host: host.offer("new"))
    s.book.follow("Upgrade the hosts", 1)
    at_once(s.members, lambda host: host.sh(RUNS_INSTALLED_BUILD % "conclave"))
    at_once(s.hosts, lambda host: host.sh(RUNS_INSTALLED_BUILD % "conclave-proxy"))
    s.wait_until_whole()


def downgrade_is_refused_before_unpacking(s):
    before = s.n1.show("MainPID")
    s.n1.sh("""mkdir '/srv/a b'; echo 'data-dir: "/srv/a b" # moved' >/etc/conclave/b.yml
               cp /var/lib/conclave/format .""")
    for directory in ("/var/lib/conclave", "/srv/a b"):
        s.n1.sh(f"echo 99 >'{directory}/format'")
        expect_in(f"{directory} has format 99", s.n1.sh("dpkg -i /debs/old/conclave_*.deb", status=1))
        s.n1.sh(f"cat format >'{directory}/format'")
    expect_in("install ok installed", s.n1.sh("dpkg -s conclave"))
    s.n1.sh(RUNS_INSTALLED_BUILD % "conclave")
    expect("the member was restarted", s.n1.show("MainPID") == before)


def instance_runs_and_units_are_confined(s):
    s.n3.sh("""cat >/etc/conclave/b.yml <<EOF
cluster: {members: {b: 10.0.0.3}, client-port: 3379, peer-port: 3380}
log-outputs: [/var/lib/conclave-b/b.log]
enable-log-rotation: true
log-rotation-config-json: '{"maxsize": 1, "compress": true}'
EOF
systemctl enable --now conclave@b; seq 300000 >>/var/lib/conclave-b/b.log""")
    s.n3.wait("conclavectl --endpoints 10.0.0.3:3379 put a b; gzip -t /var/lib/conclave-b/b-*.log.gz")
    scores = {unit: float(re.search(r"Overall exposure level.*: ([\d.]+)",
                                    s.n3.sh(f"systemd-analyze security {unit}"))[1])
              for unit in ("conclave", "conclave@b", "conclave-proxy")}
    expect(f"exposure {scores}", max(scores.values()) <= 1.2)
    return f"exposure {scores}"


def member_is_purged_and_rejoins(s):
    s.n3.sh("""dir=/var/lib/conclave-backup; rm -rf $dir; touch $dir  # A run that cannot begin is a failure.
               if systemctl start conclave-backup; then false; fi; rm $dir""")
    s.n3.sh("systemctl enable --now conclave-backup.timer; systemctl start conclave-backup")
    expect_in("member remove", s.book.follow("Uninstall", 0, instead=[s.n3]))
    s.n3.sh("pgrep 'conclave|raftd|stored|gatewayd|proxyd'", status=1)
    s.n3.sh("ls /etc/conclave/conclave.yml /var/lib/conclave{,-b}/member")
    expect_in("conclave@b.service", s.book.follow("Install the packages", only=[s.n3]))
    s.n3.wait("for unit in conclave conclave@b conclave-proxy conclave-backup.timer; do systemctl is-active $unit; done")
    s.book.follow("Uninstall", 1, instead=[s.n3])
    left = s.n3.sh("find /etc /var/lib -name '*conclave*' ! -path '/var/lib/dpkg/*' -prune; id -un conclave")
    expect(f"after the purge: {left}", left.split() == ["/var/lib/conclave-backup", "conclave"])
    s.book.follow("Install the packages", only=[s.n3])
    s.book.follow("Replace a member by hand")
    s.wait_until_whole()


def cluster_grows_and_shrinks(s):
    s.book.follow("Add a member by hand")
    at_once(s.members, lambda host: host.sh(f"conclave setup --force --join {MEMBERS} 10.0.0.4"))
    s.app.wait("conclavectl member list | grep 'started, n4,.*false'")
    s.app.sh("""id=$(conclavectl member list | grep -F //10.0.0.4: | cut -d, -f1)
                systemctl stop conclave; systemctl disable --now conclave-backup.timer
                until conclavectl member remove "$id"; do sleep 1; done
                conclave reset --data-dir /var/lib/conclave""")
    at_once(s.hosts, lambda host: host.sh(f"conclave setup --force --join {MEMBERS}"))
    s.wait_until_whole()


def no_write_was_lost(s):
    load, s.load = s.load, None
    return load.finish()


def space_alarm_is_cleared(s):
    at_once(s.members, lambda member: member.sh("sed -i /^quota-auto-compaction/d /etc/conclave/conclave.yml\n"
                                                "systemctl restart conclave"))
    s.wait_until_whole()
    s.n1.sh("""curl -fsS 10.0.0.1:2379/v3/maintenance/alarm -d '{"action":"ACTIVATE","alarm":"NOSPACE","memberID":1}'""")
    expect_in("database space exceeded", s.n1.sh("conclavectl put a b", status=1))
    s.book.follow("Space quota exceeded")
    s.n1.wait("conclavectl put a b")


def backup_is_restored(s):
    s.book.follow("Local backups")
    s.app.sh("conclavectl put greeting later")
    for member in s.members:
        member.receive(min(s.n1.root.glob("var/lib/conclave-backup/*.db")), "/root/backup.db")
    s.book.follow("Restore every member")
    s.wait_until_whole()
    expect_in("hello", s.app.sh("conclavectl get greeting"))


def certificates_are_required(s):
    s.n1.sh(MAKE_CERTIFICATES)
    for host in s.hosts:
        host.receive(s.n1.root / "root/certs" / host.address, "/root/tls")
    s.book.follow("Install the certificates")
    at_once(s.hosts, lambda host: host.sh(f"""conclave setup --force {CERTS} {MEMBERS}; systemctl restart conclave conclave-proxy
                                              until conclavectl endpoint health; do sleep 1; done"""))
    s.app.wait("conclavectl get greeting | grep hello")
    for address in ("127.0.0.1", s.n1.address):
        curl = f"curl -fsS --cacert tls/ca.pem https://{address}:2379/version"
        s.app.wait(f"{curl} --cert tls/host.pem --key tls/host.key")
        s.app.sh(f"! {curl}")
    peers = f"curl -fsSk https://{s.n1.address}:2380/members"
    s.app.wait(f"{peers} --cert tls/peer.pem --key tls/peer.key")
    s.app.sh(f"! {peers} --cert tls/host.pem --key tls/host.key")


def survivor_goes_on_alone(s):
    at_once([s.n2, s.n3], Host.power_off)
    s.book.follow("No quorum")
    s.n1.wait_for_status("member 1 of 1")
    s.app.wait("conclavectl put alone yes; conclavectl get greeting | grep hello")


def setting_changes(s):
    before = s.n1.show("MainPID")
    edit = "sed -i 's/^auto-compaction-retention:.*/auto-compaction-retention: 8h/' /etc/conclave/conclave.yml"
    at_once([s.n1, s.app], lambda host: host.sh(f"{edit}; {RESTART_IN_TURN}"))
    expect("the member was not restarted", s.n1.show("MainPID") != before)
    at_once([s.n1, s.app], lambda host: host.wait("conclavectl endpoint health"))


def login_is_required(s):
    s.book.follow("Create a user for the application")
    s.n1.sh("conclavectl user add root:secret; conclavectl user grant-role root root; conclavectl auth enable")
    expect_in("user name is empty", s.app.sh("conclavectl get greeting", status=1))


def own_certificates_give_way_to_managed_ones(s):
    token = json.loads(s.n1.sh("conclave secure -w json 2>log || { cat log; false; }"))["proxy_token"]
    expect_in("no longer serves https://127.0.0.1:2379", s.app.sh(f"conclave secure {token}"))
    s.app.wait("curl -fsS --cacert tls/ca.pem --cert tls/host.pem --key tls/host.key https://127.0.0.1:2379/readyz")
    s.n1.sh("conclave secure --finish --yes")
    at_once([s.n1, s.app], lambda host: host.wait("curl -fsS http://127.0.0.1:2379/readyz"))
    s.app.wait("test $(systemctl is-enabled conclave-secure.path) = disabled")
    s.app.sh("conclave leave --yes")


def data_lives_on_another_disk(s):
    s.app.sh("conclave setup --insecure --force --data-dir /srv/data 10.0.0.4; systemctl daemon-reload; systemctl start conclave")
    s.app.wait_for_status("member 1 of 1")
    s.app.sh("systemctl stop conclave; mv /srv/data /srv/late; if systemctl start conclave; then false; fi; mv /srv/late /srv/data")
    s.app.wait("systemctl is-active conclave")
    s.app.sh("dpkg --purge conclave; ls /srv/data/member; test ! -e /etc/systemd/system/conclave.service.d")


def every_block_of_the_runbook_ran(s):
    s.book.check_all_followed("life")


STEPS = [
    hosts_boot,
    installing_starts_nothing,
    unusable_disks_are_refused,
    etcds_unit_works_with_the_path_changed,
    cluster_forms,
    monitoring_answers,
    wrong_file_fails_reload_and_restarts_nothing,
    leader_reboots_and_nobody_takes_a_turn_meanwhile,
    all_members_reboot,
    all_hosts_upgrade_at_once,
    downgrade_is_refused_before_unpacking,
    instance_runs_and_units_are_confined,
    member_is_purged_and_rejoins,
    cluster_grows_and_shrinks,
    no_write_was_lost,
    space_alarm_is_cleared,
    backup_is_restored,
    certificates_are_required,
    survivor_goes_on_alone,
    setting_changes,
    login_is_required,
    own_certificates_give_way_to_managed_ones,
    data_lives_on_another_disk,
    every_block_of_the_runbook_ran,
]


@scenario(STEPS)
def test_life():
    live("life", Site, STEPS)
