"""Upgrades under load from the packages of a git revision. Managed hosts upgrade one by one, and their CA, keys, tokens
and revocations last, also while the cluster has both builds. The members of a static cluster upgrade at once."""

import json

from tests.hosts import machines, packages
from tests.hosts.admin import RUNS_INSTALLED_BUILD, TRUST, reaches, trust_file, voters
from tests.hosts.clients import Load
from tests.hosts.machines import Host, at_once, eventually
from tests.hosts.runbook import Runbook
from tests.hosts.scenario import live, scenario
from tests.lib import expect, expect_in

REVISION = "0.4.0"


class Site(machines.Site):
    def __init__(self, groups):
        super().__init__(groups, ["n1", "n2", "n3", "app", "gone", "n4"])
        self.members, self.joined = self.hosts[:3], self.hosts[:4]
        self.book = Runbook(self.hosts)
        self.valid, self.revoked = [], []  # the names of client certificates, whose files are on app
        self.tokens, self.keys, self.registry = {}, {}, {}

    def issue(self, member, name):
        member.sh(f"conclave cert issue {name}")
        self.app.receive(member.root / "root" / name, "/root")
        self.valid.append(name)

    def revoke(self, member, name):
        member.sh(f"conclave cert revoke {name} --yes")
        self.valid.remove(name)
        self.revoked.append(name)

    def accepts(self, member, name):
        return "etcdserver" in self.app.sh(f"cd {name}; curl -sS -m 20 --cacert ca.pem --cert client.pem --key client.key "
                                           f"https://{member.address}:2379/version", status=None)

    def check_access(self):
        def check(member):
            eventually(f"exactly {self.valid} to have access at {member.name}", lambda: self.valid == [
                name for name in self.valid + self.revoked if self.accepts(member, name)])
            expect(f"{member.name} accepts the removed host", not reaches(self.gone, member))

        at_once(self.members, check)


def keys(host):
    return [trust_file(host, name) for name in ("host.key", "ca.pem")]


def registry(member):
    """The hosts, clients and tokens, without the times at which the hosts and a majority were last seen."""
    return [json.loads(member.sh(f"conclave {command} list -w json 2>/dev/null"),
                       object_hook=lambda fields: {key: value for key, value in fields.items() if key not in ("seen", "majority_at")})
            for command in ("cert", "token")]


def is_within(old, new):
    """A later build may add fields and entries."""
    if isinstance(old, dict):
        return isinstance(new, dict) and all(key in new and is_within(value, new[key]) for key, value in old.items())
    if isinstance(old, list):
        return isinstance(new, list) and all(any(is_within(item, other) for other in new) for item in old)
    return old == new


def earlier_revision_forms_a_cluster(s):
    at_once(s.hosts, Host.boot)
    at_once(s.hosts, lambda host: host.install("new" if host is s.n4 else "revision"))
    s.n1.sh("conclave init; conclavectl --admin auth disable")
    for host, role in (s.n2, "member"), (s.n3, "member"), (s.app, "proxy"), (s.gone, "proxy"):
        token = json.loads(s.n1.sh(f"conclave token create --role {role} -w json 2>/dev/null"))["token"]
        host.sh(f"conclave join {'--proxy ' * (role == 'proxy')}{token}")
    s.gone.sh("systemctl stop conclave-trust")
    expect("the host is refused before its removal", reaches(s.gone, s.n1))
    s.n1.sh("conclave remove gone --yes")
    for name in ("kept", "revoked"):
        s.issue(s.n1, name)
    s.revoke(s.n2, "revoked")
    s.tokens = {name: json.loads(s.n3.sh("conclave token create -w json 2>/dev/null")) for name in ("unused", "revoked")}
    s.n3.sh(f"conclave token revoke {s.tokens['revoked']['id']}")
    s.check_access()
    eventually("the tokens on every member", lambda: all(is_within(registry(s.n3)[1], registry(m)[1]) for m in s.members))
    s.keys, s.registry = {host: keys(host) for host in s.joined}, {member: registry(member) for member in s.members}
    s.load = Load(s.app, [], others=[s.n1])


def proxy_has_only_its_own_key(member):
    """With the user, the groups and the mounts of the running proxy."""
    as_proxy = ("p=$(systemctl show --value -p MainPID conclave-proxy); u=$(stat -c %u /proc/$p); "
                "nsenter -t $p -m setpriv --reuid $u --regid $u --groups conclave")
    expect_in("Permission denied", member.sh(f"{as_proxy} cat {TRUST}/host.key 2>&1", status=1))
    expect_in("local proxy is only for the API", member.sh(
        f"{as_proxy} curl -sSk -m 20 --cert {TRUST}/proxy.pem https://{member.address}:2382/v1/refresh -d '{{}}'"))


def upgrade(s, host):
    host.offer("new")
    s.book.follow("Upgrade the hosts", 1, only=[host])
    host.sh(RUNS_INSTALLED_BUILD % "conclave-proxy")
    host.sh("test /proc/$(systemctl show --value -p MainPID conclave-trust)/exe -ef /usr/libexec/conclave/conclave-trustd")
    if host in s.members:
        host.sh(RUNS_INSTALLED_BUILD % "conclave")
        proxy_has_only_its_own_key(host)
    nothing_is_lost(s)


def nothing_is_lost(s):
    for host in s.joined:
        host.wait("conclave status")
        expect(f"{host.name} has another key or CA", keys(host) == s.keys[host])
    for member in s.members:
        eventually(f"{member.name} is in contact with a majority", lambda member=member: registry(member)[0]["has_majority"])
        old, new = s.registry[member], registry(member)
        expect(f"{member.name} lists\n{new}\ninstead of\n{old}", is_within(old, new))
    s.check_access()


def first_member_upgrades(s):
    upgrade(s, s.n1)


def each_build_revokes_what_the_other_has_issued(s):
    for issuer, revoker in ((s.n1, s.n3), (s.n3, s.n1)):
        name = f"client-{len(s.revoked)}"
        s.issue(issuer, name)
        s.check_access()
        s.revoke(revoker, name)
        s.check_access()


def second_member_upgrades(s):
    upgrade(s, s.n2)


def each_build_revokes_again(s):
    each_build_revokes_what_the_other_has_issued(s)


def last_member_upgrades(s):
    upgrade(s, s.n3)


def application_host_upgrades(s):
    upgrade(s, s.app)


def member_reboots(s):
    s.n2.power_off()
    s.n2.boot()
    nothing_is_lost(s)


def only_the_unused_token_admits_a_host(s):
    expect_in("revoked", s.n4.sh(f"conclave join {s.tokens['revoked']['token']}", status=1))
    s.n4.sh(f"conclave join {s.tokens['unused']['token']}")
    expect(lambda: f"the voters are {voters(s.n1)}", voters(s.n1) == ["n1", "n2", "n3", "n4"])
    s.members.append(s.n4)
    s.check_access()


def no_write_was_lost(s):
    load, s.load = s.load, None
    return load.finish()


STEPS = [
    earlier_revision_forms_a_cluster,
    first_member_upgrades,
    each_build_revokes_what_the_other_has_issued,
    second_member_upgrades,
    each_build_revokes_again,
    last_member_upgrades,
    application_host_upgrades,
    member_reboots,
    only_the_unused_token_admits_a_host,
    no_write_was_lost,
]


@scenario(STEPS, timeout_s=3600)
def test_managed(revision=REVISION):
    packages.build_revision(revision)
    live("upgrade-managed", Site, STEPS)


class StaticSite(machines.Site):
    def __init__(self, groups):
        super().__init__(groups, ["n1", "n2", "n3", "app"])
        self.members, self.book = self.hosts[:3], Runbook(self.hosts)


def hosts_boot(s):
    at_once(s.hosts, Host.boot)


def earlier_revision_runs(s):
    """The proxy is today's."""
    at_once(s.hosts, lambda host: host.offer("new" if host is s.app else "revision"))
    s.book.follow("Install the packages")
    cluster = ",".join(f"{m.name}=http://{m.address}:2380" for m in s.members)
    at_once(s.members, lambda m: m.sh(f"""cat >/etc/conclave/conclave.yml <<EOF
name: {m.name}
initial-cluster: {cluster}
listen-peer-urls: http://{m.address}:2380
initial-advertise-peer-urls: http://{m.address}:2380
listen-client-urls: http://{m.address}:2379,http://127.0.0.1:2379
advertise-client-urls: http://{m.address}:2379
EOF
systemctl start conclave"""))
    s.app.sh("conclave setup --insecure --encrypt=false 10.0.0.1 10.0.0.2 10.0.0.3; systemctl start conclave-proxy")
    at_once(s.hosts, lambda host: host.wait("conclavectl endpoint health"))
    s.load = Load(s.app, s.members)


def earlier_revision_is_upgraded(s):
    at_once(s.members, lambda host: host.offer("new"))
    at_once(s.members, lambda host: s.book.follow("Upgrade the hosts", 1, only=[host]))
    for member in s.members:
        member.sh(RUNS_INSTALLED_BUILD % "conclave")
        member.wait_for_status(" of 3")
        member.wait("conclavectl endpoint health")
        s.load.check()


STATIC_STEPS = [hosts_boot, earlier_revision_runs, earlier_revision_is_upgraded, no_write_was_lost]


@scenario(STATIC_STEPS, timeout_s=3600)
def test_static(revision=REVISION):
    packages.build_revision(revision)
    live("upgrade-static", StaticSite, STATIC_STEPS)
