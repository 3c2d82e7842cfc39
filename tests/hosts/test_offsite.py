"""Recovery by the manual, with authentication on: a deleted prefix comes back, and after the loss of all members, new
ones are restored from a bucket to a chosen second. The application host keeps its certificate."""

import json
import time

from tests.hosts import base_system, machines
from tests.hosts.admin import PATIENT, TRUST
from tests.hosts.backups import await_archive, give_credentials, own_status, put_file, resumption
from tests.hosts.machines import Host, at_once, eventually
from tests.hosts.runbook import Runbook
from tests.hosts.scenario import live, scenario
from tests.lib import bucket, expect, expect_in


class Site(machines.Site):
    def __init__(self, groups):
        super().__init__(groups, ["n1", "n2", "n3", "n4", "n5", "app"], base_system.with_conclave())
        self.book = Runbook(self.hosts)
        self.bucket = bucket.Bucket(name="backups", address="10.0.0.254")
        self.shop = self.key = self.chosen = self.kept = self.old_member = self.resumption = None


def shop_keys(s):
    return json.loads(s.app.sh(f"{s.shop} get --prefix /shop/ -w json")).get("kvs", [])


def mark_second():
    """Returns a whole second that lies well between the writes before and after this call."""
    second = int(time.time()) + 2
    eventually("the second", lambda: time.time() > second + 1, pause_s=0.05)
    return time.strftime("%Y-%m-%d %H:%M:%S UTC", time.gmtime(second))


def offsite_status(host):
    return json.loads(host.sh("conclave status -w json 2>/dev/null", status=None)).get("offsite", {})


def cluster_forms_with_a_login(s):
    at_once(s.hosts, Host.boot)
    s.book.follow("Form the cluster")
    s.book.follow("Create a user for the application")
    s.shop = f"conclavectl {PATIENT} --user shop:{s.n1.sh('cat shop.password').strip()}"
    s.app.sh(f"{s.shop} put /shop/open yes")
    s.n1.sh("conclave cert issue shop; conclave cert issue thief; conclave backup | grep 'are off'")
    s.n1.sh("pgrep -f conclave-archiv[e]", status=1)


def backups_reach_the_bucket_although_a_member_is_down(s):
    s.n3.power_off()
    give_credentials(s, s.n1)
    expect_in("CA:           included", s.book.follow("Off-host backups"))
    s.book.follow("Test the backups")
    s.key = s.n1.sh("cat backup.key")
    s.n3.boot()
    for member in (s.n2, s.n3):
        member.wait("systemctl is-active conclave-archive; curl -sS --unix-socket /run/conclave/admin.sock http://x/metrics |"
                    "grep '^conclave_offsite_backup_timestamp_seconds [1-9]'")
    s.app.wait("conclave status | grep 'Off-host: *backup of'")
    expect_in("run this command on one", s.app.sh("conclave backup", status=1))


def deleted_prefix_comes_back(s):
    s.app.sh(f"for i in $(seq 20); do {s.shop} put /shop/item/$i value-$i; done")
    before = {kv["key"]: kv["value"] for kv in shop_keys(s)}
    s.book.values["MOMENT"] = mark_second()
    for section in "Undo a mistake", "Revert from a backup":
        expect("the deletion", s.app.sh(f"{s.shop} del --prefix /shop/").strip() == "21")
        await_archive(s.n1)
        s.book.follow(section)
        expect(f"the keys after {section!r}", {kv["key"]: kv["value"] for kv in shop_keys(s)}, before)
    s.book.follow("Export and import")
    expect("the exported keys", len(json.loads(s.n1.sh("cat shop.json; rm backup.key bucket.env"))["keys"]), 21)


def archive_outlives_the_uploader(s):
    uploader = next(m for m in (s.n1, s.n2, s.n3) if own_status(m)["is_uploader"])
    for name in ("shop", "thief"):
        s.app.receive(s.n1.root / "root" / name, "/root")
    uploader.pull_plug()
    survivor = next(m for m in (s.n1, s.n2) if m is not uploader)
    s.app.wait(f"{s.shop} put /shop/late kept")
    s.kept, s.chosen = shop_keys(s), mark_second()
    s.app.sh(f"{s.shop} del --prefix /shop/item/; {s.shop} put /shop/late lost")
    survivor.sh("conclave remove --client thief --yes")  # after the chosen second
    await_archive(survivor)


def restore_refuses_while_members_run(s):
    give_credentials(s, s.n4)
    put_file(s.n4, "backup.key", s.key)
    command = "conclave restore s3://backups/prod --credentials-file bucket.env --yes"
    expect_in("--identity", s.n4.sh(command, status=1))
    expect_in("still run", s.n4.sh(f"{command} --identity backup.key --name n1", status=1))
    s.n4.sh(f"test ! -e {TRUST}/host.json; test -z \"$(ls /var/tmp | grep conclave-restore)\"")


def new_members_are_restored_to_the_chosen_second(s):
    s.app.sh(f"cp {TRUST}/host.pem {TRUST}/host.key .")
    s.old_member = (s.n1.root / TRUST[1:] / "host.pem").read_text() + (s.n1.root / TRUST[1:] / "host.key").read_text()
    at_once([member for member in (s.n1, s.n2, s.n3) if member.is_up()], Host.pull_plug)
    at_once([s.n1, s.n2, s.n3], Host.wipe)
    s.book.values["BACKUP"] = f"s3://backups/prod --credentials-file bucket.env --identity backup.key --to '{s.chosen}'"
    said = s.book.follow("Restore a backup", 1, instead=[s.n4])
    expect_in("The CA is restored", said)
    s.resumption = resumption(said)
    s.book.follow("Restore a backup", 2, instead=[s.n5])


def get_as(s, files):
    return s.app.sh(f"curl -sSk -m 20 {files} https://10.0.0.4:2379/version", status=None)


def certificates_are_as_before(s):
    expect_in("kept", s.app.sh("cd shop; conclavectl --endpoints https://10.0.0.5:2379 --cacert ca.pem --cert client.pem "
                               "--key client.key get /shop/late"))
    expect_in("etcdserver", get_as(s, "--cert host.pem --key host.key"))
    put_file(s.app, "member.pem", s.old_member)
    for files in ("--cert thief/client.pem --key thief/client.key", "--cert member.pem"):
        expect(f"{files} is accepted", "etcdserver" not in get_as(s, files))


def application_host_works_again(s):
    s.app.sh("conclave renumber n4=10.0.0.4 --yes")
    expect("the keys or their revisions differ from those of the chosen second", shop_keys(s) == s.kept)
    s.app.sh(f"{s.shop} put /shop/again yes; cmp host.key {TRUST}/host.key; conclave cert renew")
    expect_in("user name is empty", s.app.sh("conclavectl get /shop/late", status=1))


def backups_resume(s):
    expect_in("off-host backups have stopped", s.n5.sh("conclave status --timeout=30s", status=1))
    expect_in("--continue", s.n4.sh("conclave backup --to s3://backups/prod --credentials-file bucket.env", status=1))
    expect_in("CA:           included", s.n4.sh(s.resumption))
    s.n5.wait("systemctl is-active conclave-archive")
    s.book.check_all_followed("offsite")


def secret_is_only_on_members(s):
    s.n5.sh("conclave leave --yes --keep-proxy")
    for host in (s.n5, s.app):
        host.sh(f"grep -rlF '{bucket.SECRET_ACCESS_KEY}' /etc /run/conclave* /var/lib/conclave* /var/tmp", status=1)
    for host in s.hosts:
        expect(f"the log of {host.name} has the secret", bucket.SECRET_ACCESS_KEY not in host.logs())


def host_at_a_former_address_is_followed_without_a_command(s):
    """Without its trustd, the application host cannot even renew."""
    s.app.sh(f"systemctl stop conclave-trust; cp {TRUST}/host.pem .; {s.shop} put /shop/again newest")
    await_archive(s.n4)
    s.n4.pull_plug()
    s.n4.wipe()
    s.n4.boot()
    give_credentials(s, s.n4)
    put_file(s.n4, "backup.key", s.key)
    said = s.n4.sh("conclave restore s3://backups/prod --credentials-file bucket.env --identity backup.key --yes")
    expect_in("follow by themselves", said)
    s.app.wait(f"{s.shop} get /shop/again | grep newest; cmp host.pem {TRUST}/host.pem")
    s.app.sh("systemctl start conclave-trust; conclave cert renew")
    s.n4.sh(resumption(said))


def member_restores_from_a_pipe_and_its_backups_continue(s):
    expect_in("Off-host backups continue", s.n4.sh(
        "echo y | script -qec 'gzip <$(ls /var/lib/conclave-backup/*.db | tail -1) | conclave restore -' /dev/null"))
    await_archive(s.n4)


def mounted_directory_needs_no_drop_in(s):
    expect_in("--allow-local", s.n4.sh("install -d -o conclave /var/lib/unmounted; conclave backup --to /var/lib/unmounted/prod", status=1))
    # The bad ID stops the command after the directory is accepted.
    expect_in("in hexadecimal", s.n4.sh("conclave backup --to /var/lib/unmounted/prod --continue xyz", status=None))
    s.n4.sh("mkdir /mnt/backups; mount -t tmpfs -o mode=755 none /mnt/backups")
    expect_in("user conclave must be able to write", s.n4.sh("conclave backup --to /mnt/backups/prod", status=1))
    s.n4.sh("chown conclave /mnt/backups; conclave backup --to /mnt/backups/prod; find /mnt/backups -name '*.age' | grep .")
    s.n4.sh(f"! grep -rF '{bucket.SECRET_ACCESS_KEY}' {TRUST}")
    s.n4.sh("conclave backup --off")
    eventually("the end of the reports", lambda: not offsite_status(s.n4))
    expect("backups are still expected", "have stopped" not in s.n4.sh("conclave status --timeout=30s", status=None))


STEPS = [
    cluster_forms_with_a_login,
    backups_reach_the_bucket_although_a_member_is_down,
    deleted_prefix_comes_back,
    archive_outlives_the_uploader,
    restore_refuses_while_members_run,
    new_members_are_restored_to_the_chosen_second,
    certificates_are_as_before,
    application_host_works_again,
    backups_resume,
    secret_is_only_on_members,
    host_at_a_former_address_is_followed_without_a_command,
    member_restores_from_a_pipe_and_its_backups_continue,
    mounted_directory_needs_no_drop_in,
]


@scenario(STEPS)
def test_offsite():
    live("offsite", Site, STEPS)
