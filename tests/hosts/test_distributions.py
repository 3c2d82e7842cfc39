"""The tarball on bare hosts of several Debian releases, or of any root: a managed cluster, its upgrade, and an adoption."""

from functools import partial
from pathlib import Path

from tests.hosts import base_system, machines, tarballs
from tests.hosts.admin import expect_members, result
from tests.hosts.adoption import adopt
from tests.hosts.backups import await_archive, give_credentials
from tests.hosts.clients import Load
from tests.hosts.machines import Host, at_once, eventually
from tests.hosts.scenario import live, scenario
from tests.hosts.tarballs import expect_running
from tests.hosts.workspace import SCRATCH, shell
from tests.lib import bucket, expect, expect_in

UNITS = ["conclave", "conclave-proxy", "conclave-trust"]

# The CAs are where RHEL has them, the users are looked up as on SUSE, and our OpenSSL could not start with this configuration.
FOREIGN_SETTINGS = """
    rm -rf /etc/ssl/certs; mkdir -p /etc/pki/ca-trust/extracted/pem /usr/lib/ssl
    cp bucket.pem /etc/pki/ca-trust/extracted/pem/tls-ca-bundle.pem
    printf 'passwd: compat systemd\\ngroup: compat systemd\\nhosts: mymachines resolve [!UNAVAIL=return] files dns\\n' >/etc/nsswitch.conf
    echo 10.0.0.254 bucket.test >>/etc/hosts
    printf 'config_diagnostics = 1\\nopenssl_conf = init\\n[init]\\nforeign = directive\\n' >/usr/lib/ssl/openssl.cnf"""

# An older release could not run this machine's etcd without its C library.
PORTABLE_ETCD = """
    mkdir etcd; cd etcd; loader=$(patchelf --print-interpreter /usr/bin/etcd)
    cp -L /usr/bin/etcd "$loader" "$(cc -print-file-name=libc.so.6)" .
    patchelf --set-interpreter "/srv/etcd/${loader##*/}" etcd"""

ETCD_UNIT = """
    echo u etcd | systemd-sysusers -
    cat >/etc/systemd/system/etcd.service <<END
[Service]
User=etcd
StateDirectory=etcd
IPAddressDeny=192.0.2.0/24 2001:db8::/32
Environment=LD_LIBRARY_PATH=/srv/etcd
ExecStart=/srv/etcd/etcd --name {name} --data-dir /var/lib/etcd --initial-cluster {cluster} \\\\
    --listen-client-urls http://0.0.0.0:2379 --advertise-client-urls http://{address}:2379 \\\\
    --listen-peer-urls http://0.0.0.0:2380 --initial-advertise-peer-urls http://{address}:2380
[Install]
WantedBy=multi-user.target
END
    systemctl enable --now etcd"""


class Site(machines.Site):
    def __init__(self, root, groups):
        super().__init__(groups, ["n1", "n2", "n3", "app"], root)
        self.members = self.hosts[:3]
        shell("openssl req -x509 -newkey ed25519 -nodes -subj /CN=bucket -addext subjectAltName=DNS:bucket.test "
              "-out bucket.pem -keyout bucket.key", cwd=SCRATCH)
        self.bucket = bucket.Bucket(address="10.0.0.254", tls=(SCRATCH / "bucket.pem", SCRATCH / "bucket.key"))


def install(host, version):
    host.boot()
    host.receive(SCRATCH / "bucket.pem", "/root")
    tarballs.offer(host)
    host.sh(f"{FOREIGN_SETTINGS}\n{version}/install")


def bare_hosts_install(s):
    tarballs.make()
    at_once(s.hosts, lambda host: install(host, "old"))
    return s.n1.sh(". /etc/os-release; echo $PRETTY_NAME, $(systemctl --version | sed -n 1p)").strip()


def cluster_forms(s):
    tokens = result(s.n1, "init --no-auth")
    for member, token in zip((s.n2, s.n3), tokens["member_tokens"], strict=True):
        member.sh(f"conclave join {token}")
    s.app.sh(f"conclave join --proxy {tokens['proxy_token']}")
    expect_members(s.n1, "n1", "n2", "n3")
    expect_running(s.n2, "old", *UNITS)
    s.n2.wait("systemctl is-active conclave-backup.timer && test -s /var/cache/conclave-backup/last")
    s.n2.sh("systemctl start conclave-first-backup")


def encrypted_backups_reach_a_bucket_that_the_host_trusts(s):
    give_credentials(s, s.n1)
    s.n1.sh("""sed -i s/10.0.0.254/bucket.test/ bucket.env; age-keygen -o backup.key
               conclave backup --to s3://backups/prod --credentials-file bucket.env --encrypt-to "$(age-keygen -y backup.key)" """)
    await_archive(s.n1)
    s.n1.sh("conclave backup --verify s3://backups/prod --credentials-file bucket.env --identity backup.key")


def all_members_upgrade_at_once_under_load(s):
    s.load = Load(s.app, [])
    outputs = at_once(s.members, lambda member: member.sh("new/install"))
    for member, output in zip(s.members, outputs, strict=True):
        expect(output, "may still run" not in output)
        expect_running(member, "new", *UNITS, "conclave-archive")
    load, s.load = s.load, None
    return load.finish()


def member_returns_after_a_reboot(s):
    s.n3.power_off()
    s.n3.boot()
    s.n3.wait_for_status("/3")
    s.n3.wait("conclavectl put after reboot")


def host_that_leaves_forgets_the_cluster(s):
    s.app.sh("test -e /var/lib/conclave_proxy/proxy; conclave leave --yes; test ! -e /var/lib/conclave_proxy/proxy")


def etcd_is_adopted(s):
    shell(PORTABLE_ETCD, cwd=SCRATCH)
    cluster = ",".join(f"{member.name}=http://{member.address}:2380" for member in s.members)

    def start_etcd(member):
        install(member, "new")
        member.receive(SCRATCH / "etcd", "/srv")
        member.sh(ETCD_UNIT.format(name=member.name, address=member.address, cluster=cluster))

    at_once(s.members, Host.wipe)
    at_once(s.members, start_etcd)
    s.n1.wait("conclavectl put from etcd")
    at_once(s.members, adopt)
    for member in s.members:
        member.wait("systemctl is-active conclave && ! systemctl is-active etcd")
        eventually("etcd's key", lambda member=member: expect_in("from\netcd", member.sh("conclavectl get from")))
        expect_running(member, "new", "conclave")
        expect("the address filters", sorted(member.sh("grep IPAddress /etc/systemd/system/conclave.service.d/adopted.conf").split()),
               ["IPAddressDeny=192.0.2.0/24", "IPAddressDeny=2001:db8::/32"])


STEPS = [bare_hosts_install, cluster_forms, encrypted_backups_reach_a_bucket_that_the_host_trusts,
         all_members_upgrade_at_once_under_load, member_returns_after_a_reboot, host_that_leaves_forgets_the_cluster,
         etcd_is_adopted]


@scenario(STEPS, name="tarball-on-debian-11")
def test_debian_11(root=""):
    """`root` is a directory with any other system that systemd-nspawn can boot."""
    live("tarball-on-debian-11", partial(Site, Path(root) if root else base_system.bare_root("bullseye")), STEPS)


@scenario(STEPS, name="tarball-on-debian-13")
def test_debian_13():
    live("tarball-on-debian-13", partial(Site, base_system.bare_root("trixie")), STEPS)
