"""auto-membership with the units, as docs/reference/settings.md describes it: the loss of a majority, and an old disk."""

from tests.hosts import base_system, machines
from tests.hosts.admin import CONFIG, voters
from tests.hosts.machines import Host, at_once, eventually
from tests.hosts.scenario import live, scenario
from tests.lib import expect_in
from tests.lib.certificates import Certs

DATA = "/var/lib/conclave"
SETTINGS = """
name: {name}
data-dir: /var/lib/conclave
listen-client-urls: http://0.0.0.0:2379
advertise-client-urls: http://10.0.0.{number}:2379
listen-peer-urls: https://10.0.0.{number}:2380
initial-advertise-peer-urls: https://10.0.0.{number}:2380
auto-membership: true
initial-cluster: n1=https://10.0.0.1:2380,n2=https://10.0.0.2:2380,n3=https://10.0.0.3:2380
bootstrap-until: 2100-01-01T00:00:00Z
peer-transport-security:
  client-cert-auth: true
  trusted-ca-file: /etc/conclave/ca.pem
  cert-file: /etc/conclave/peer.pem
  key-file: /etc/conclave/peer.key
"""


class Site(machines.Site):
    def __init__(self, groups):
        super().__init__(groups, ["n1", "n2", "n3"], base_system.with_conclave())


def expect_whole(s):
    eventually("three voters", lambda: voters(s.n1) == ["n1", "n2", "n3"])
    for host in s.hosts:
        host.wait("conclavectl get greeting | grep hello")


def cluster_forms(s):
    at_once(s.hosts, Host.boot)
    with Certs() as certificates:
        certificates.sign("peer", "ca", "member", "subjectAltName=IP:10.0.0.1,IP:10.0.0.2,IP:10.0.0.3")
        for number, host in enumerate(s.hosts, 1):
            for name in ("ca.pem", "peer.pem", "peer.key"):
                host.receive(certificates.path(name), f"/etc/conclave/{name}")
            host.sh(f"chgrp conclave /etc/conclave/peer.key; chmod 640 /etc/conclave/peer.key; "
                    f"echo '{SETTINGS.format(name=host.name, number=number)}' >{CONFIG}; systemctl start --no-block conclave")
    s.n1.wait("conclavectl put greeting hello")
    expect_whole(s)


def empty_members_join_a_rescue(s):
    lost = [s.n2, s.n3]
    at_once(lost, lambda host: host.sh("systemctl stop conclave"))
    at_once(lost, lambda host: host.sh(f"mv {DATA}/member /srv/old; systemctl start conclave"))
    s.n2.wait("journalctl -u conclave | grep 'conclave rescue --help'")
    expect_in("join by themselves", s.n1.sh("conclave rescue --yes"))
    s.n1.sh(f"! grep force {CONFIG}")
    expect_whole(s)


def disk_from_before_the_rescue_is_reported(s):
    s.n2.sh(f"systemctl stop conclave; rm -r {DATA}/member; mv /srv/old {DATA}/member; systemctl start --no-block conclave")
    s.n2.wait("conclave status | grep 'has stopped, because its data differs'")
    s.n2.sh(f"systemctl stop conclave; mv {DATA}/member /srv/old; systemctl start conclave")
    expect_whole(s)


STEPS = [cluster_forms, empty_members_join_a_rescue, disk_from_before_the_rescue_is_reported]


@scenario(STEPS)
def test_automatic():
    live("automatic", Site, STEPS)
