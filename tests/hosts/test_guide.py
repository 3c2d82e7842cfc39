"""A reader follows docs/guide.md from its first block to its last, and then undoes a deletion, restores and upgrades."""

import re

from tests.hosts import machines
from tests.hosts.admin import PATIENT, RUNS_INSTALLED_BUILD, voters
from tests.hosts.backups import await_archive, give_credentials, own_status, put_file, resumption
from tests.hosts.machines import Host, at_once, eventually
from tests.hosts.runbook import Runbook
from tests.hosts.scenario import live, scenario
from tests.lib import bucket, expect, expect_in

MEMBERS = ["n1", "n2", "n3"]
KEYS = ["/shop/banner", "sale", "/shop/currency", "EUR"]
PASSWORD = "typed-twice"
SECRETS = ("backup.key", "bucket.env")


class Site(machines.Site):
    def __init__(self, groups):
        super().__init__(groups, [*MEMBERS, "app"])
        self.members, self.book = self.hosts[:3], Runbook(self.hosts)
        self.bucket = bucket.Bucket(name="backups", address="10.0.0.254")
        self.safe_place = {}  # the texts of SECRETS

    def as_shop(self, command, status=0):
        return self.app.sh(f"ETCDCTL_USER=shop:{self.book.values['PASSWORD']} conclavectl {PATIENT} {command}", status)

    def expect_keys(self):
        eventually("the keys", lambda: expect("the keys", self.as_shop("get --prefix /shop/").split(), KEYS))

    def expect_healthy(self):
        for host in (self.n1, self.app):
            host.wait("conclave status | grep ': healthy'")
        expect("the voters", voters(self.n1), MEMBERS)

    def expect_logins(self):
        expect_in("user name is empty", self.app.sh("conclavectl get /shop/banner", status=1))
        expect_in("permission denied", self.as_shop("get /other", status=1))

    def install(self, hosts):
        at_once(hosts, Host.boot)
        at_once(hosts, lambda host: host.offer("old"))
        self.book.follow("Install the packages", only=hosts)


def installing_starts_nothing(s):
    s.install(s.hosts)
    s.n1.sh("pgrep conclave", status=1)


def cluster_forms(s):
    said = s.book.follow("Form the cluster")
    for text in ("To add a member, run `conclave join` on its host", "run `conclave join --proxy` on each", "expire in 24 hours",
                 "n2 is a member of the cluster conclave. Applications on this host use http://127.0.0.1:2379."):
        expect_in(text, said)
    s.expect_healthy()


def login_is_required(s):
    expect_in("user name is empty", s.n1.sh("setpriv --reuid nobody conclavectl put k v", status=1))
    s.book.values |= {"PASSWORD": PASSWORD, "user add shop": f"user add shop < <(yes {PASSWORD})"}
    s.book.follow("Add a user")
    s.expect_logins()
    expect_in("shop", s.n2.sh("conclavectl user list"))


def application_writes_and_reads(s):
    expect("the output", s.book.follow("Write and read keys").split(), ["OK", "OK", *KEYS])


def backups_leave_the_hosts(s):
    give_credentials(s, s.n1)
    said = s.book.follow("Keep backups off the hosts")
    for text in ("Location:     s3://backups/prod", "with a continuous archive", "Encrypted to: age1", "CA:           included",
                 "verified"):
        expect_in(text, said)
    s.safe_place = {name: s.n1.sh(f"cat {name}; rm {name}") for name in SECRETS}


def cluster_is_healthy(s):
    # `status` waits only a moment for each host, which a busy machine can miss.
    eventually("the status", lambda: expect_in("3 of 3 available; the cluster can take 1 failure", s.book.follow("Check the cluster")))
    s.app.sh("curl -fsS http://127.0.0.1:2379/console/")


def deletion_is_undone(s):
    s.as_shop("del --prefix /shop/")
    as_shop = {"instead": [s.app], "before": f"export ETCDCTL_USER=shop:{PASSWORD}"}
    said = s.book.follow("Undo a mistake", 0, **as_shop)
    deletions = dict(re.findall(r'UTC +(?=\d+ +delete +"(.*)")(\d+)', said))
    expect(f"the deleted keys in {said}", sorted(deletions), KEYS[::2])
    expect("the keys after the deletion", s.as_shop("get --prefix /shop/"), "")
    s.book.values["MOMENT"] = str(int(deletions[KEYS[0]]) - 1)
    expect_in("Changed 2 of 2 keys.", s.book.follow("Undo a mistake", 1, **as_shop))
    s.expect_keys()


def all_members_are_lost(s):
    await_archive(eventually("an uploader", lambda: next((m for m in s.members if own_status(m)["is_uploader"]), None)))
    at_once(s.members, Host.pull_plug)
    at_once(s.members, Host.wipe)
    s.install(s.members)


def restore_has_the_data(s):
    for name, text in s.safe_place.items():
        put_file(s.n1, name, text)
    said = s.book.follow("Restore the cluster", 0)
    expect_in("n1 serves the backup's data as the only member. The CA is restored, and the former members are revoked.", said)
    expect("the keys", s.n1.sh("conclavectl --admin get --prefix /shop/").split(), KEYS)
    expect_in("CA:           included", s.n1.sh(resumption(said)))
    s.n1.sh(f"rm {' '.join(SECRETS)}")


def members_join_under_their_former_names(s):
    s.book.follow("Restore the cluster", 1)
    s.expect_healthy()
    s.expect_keys()
    s.expect_logins()
    for member in s.members:
        member.wait("systemctl is-active conclave-archive")


def hosts_upgrade(s):
    s.book.follow("Upgrade the hosts", 0)
    at_once(s.hosts, lambda host: host.offer("new"))
    s.book.follow("Upgrade the hosts", 1)
    at_once(s.members, lambda host: host.sh(RUNS_INSTALLED_BUILD % "conclave"))
    at_once(s.hosts, lambda host: host.sh(RUNS_INSTALLED_BUILD % "conclave-proxy"))
    s.expect_healthy()
    s.expect_keys()


def every_block_ran_in_order(s):
    expect("the blocks", s.book.followed, s.book.blocks_of("guide"))


STEPS = [
    installing_starts_nothing,
    cluster_forms,
    login_is_required,
    application_writes_and_reads,
    backups_leave_the_hosts,
    cluster_is_healthy,
    deletion_is_undone,
    all_members_are_lost,
    restore_has_the_data,
    members_join_under_their_former_names,
    hosts_upgrade,
    every_block_ran_in_order,
]


@scenario(STEPS)
def test_guide():
    live("guide", Site, STEPS)
