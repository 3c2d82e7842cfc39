"""What init, join, leave, remove, rescue and restore refuse, and their paths that docs/operations.md does not take."""

import json
import re

from tests.hosts import base_system, machines
from tests.hosts.admin import CONFIG, TRUST, UNTOUCHED, expect_members, follow, invite, ip, refused, refused_soon, result
from tests.hosts.clients import Load
from tests.hosts.machines import Host, at_once, eventually, kill_before
from tests.hosts.scenario import live, scenario
from tests.hosts.workspace import run
from tests.lib import expect, expect_in


class Site(machines.Site):
    def __init__(self, groups):
        super().__init__(groups, ["n1", "n2", "n3"], base_system.with_conclave())
        self.tokens = {}


def hosts_boot(s):
    at_once(s.hosts, Host.boot)
    for i, host in enumerate(s.hosts, 1):
        ip(host, f"address add fd00::{i}/64 dev eth0 nodad")
        host.sh("echo 10.0.0.2 n2 >>/etc/hosts" if host is not s.n2 else "grep '127.0.1.1 n2' /etc/hosts")


# ---- managed clusters ----

def init_refuses_and_changes_nothing(s):
    ip(s.n1, "address add 10.0.1.1/24 dev eth0")
    refused(s.n1, "init", "10.0.0.1", "10.0.1.1", "--address")
    ip(s.n1, "address delete 10.0.1.1/24 dev eth0")
    refused(s.n1, "init --address 10.0.0.2", "not an address of this host")
    refused(s.n1, "init --address 127.0.0.1", "cannot reach")
    refused(s.n1, "init --address 10.0.0.1:2380", "without scheme", status=2)
    refused(s.n1, "init --name 'a b'", "--name", status=2)
    refused(s.n1, "init --cert-lifetime 1s", "30s", status=2)
    refused(s.n1, "init --data-dir /usr", "a directory of its own")
    refused(s.n1, "init --data-dir /var", "a directory of its own")
    refused(s.n1, "init stray", "too many", status=2)
    expect_in("as root", s.n1.sh("setpriv --reuid nobody conclave init", status=1))
    expect_in("another conclave command", s.n1.sh("flock /run/conclave-admin.lock conclave init", status=1))
    s.n1.sh("systemd-run -u other --service-type notify -p WorkingDirectory=/root conclave --data-dir /var/lib/conclave")
    refused(s.n1, "init", "port 2379")
    s.n1.sh("systemctl stop other; chown -R conclave: /var/lib/conclave")
    advice = refused(s.n1, "init", "/var/lib/conclave holds the data")
    s.n1.sh(UNTOUCHED)
    follow(s.n1, advice, "conclave reset")


def init_takes_the_default_route(s):
    ip(s.n1, "link add other up type veth peer name other2", "address add 192.168.7.1/24 dev other",
       "route add default via 10.0.0.254")
    expect("not the default route's address", result(s.n1, "init --data-dir /srv/store")["address"] == "10.0.0.1")
    expect("a repeated init", result(s.n1, "init")["changed"], False)
    s.tokens = invite(s.n1)
    s.n1.sh("test -d /srv/store/member; ls /var/lib/conclave-backup/*.db; conclavectl put greeting hello")
    advice = refused(s.n1, "init --name other", "already the member n1")
    expect_in("only voting member", s.n1.sh(re.search("`(.*)`", advice)[1] + " --yes", status=1))


def abandoned_join_is_named_and_removed(s):
    join = f"join {s.tokens['member_token']}"
    s.n3.sh("""mkdir /etc/systemd/system/conclave.service.d; cd $_
               printf '[Service]\\nExecStartPre=false\\nRestart=no\\n' >no.conf; systemctl daemon-reload""")
    follow(s.n3, refused(s.n3, join, "may remain a learner"), "conclave leave", "--yes")
    expect_members(s.n1, "n1")
    refused(s.n3, join, "may remain a learner")
    s.n2.sh(f"conclave {join} --address n2 >joining 2>&1 &")
    s.n2.wait("grep 'n3 at 10.0.0.3 is still joining' joining")
    refused(s.n1, "remove n3", "--yes")
    advice = follow(s.n1, s.n2.sh("cat joining"), "conclave remove", "--yes")
    s.n2.wait("grep 'n2 is a member' joining; flock /run/conclave-admin.lock true")
    expect_members(s.n1, "n1", "n2")
    expect_in("with which n3 joined, is revoked too", advice)
    refused(s.n3, f"{join} --yes", "was revoked")
    s.n2.sh(f"conclave {join}")
    s.tokens = invite(s.n1)
    s.n3.sh("rm /etc/systemd/system/conclave.service.d/no.conf; systemctl daemon-reload")


def tokens_come_from_a_file_or_variable(s):
    s.n2.sh(f"echo {s.tokens['member_token']} >token; conclave join --token-file token")
    s.n3.sh(f"CONCLAVE_JOIN_TOKEN={s.tokens['proxy_token']} conclave join --proxy --yes")
    s.n1.sh("echo secret | conclave reset-password")
    s.load = Load(s.n3, [], others=[s.n1], user="root", password="secret")


def join_refuses(s):
    member, proxy = s.tokens["member_token"], s.tokens["proxy_token"]
    refused(s.n3, "join </dev/null", "a token is required", status=2)
    refused(s.n3, f"join {member[:-3]}", "token", status=2)
    refused(s.n3, f"join {member[:30]} {member[30:]}", "one word", status=2)
    refused(s.n3, f"join --replace n1 {member}", "--yes")
    refused(s.n3, f"join --replace n1 --yes {member}", "n1 was not removed, because it is running")
    refused(s.n3, f"join {proxy}", "for a proxy", status=2)
    refused(s.n3, f"join {member[:-8]}00000000", "does not know this token")
    refused(s.n3, f"join --timeout 1s {member.replace('_2382_', '_2383_')}", ":2383", "a new token")
    refused(s.n2, f"join --proxy {proxy}", "already the member n2")
    refused(s.n2, "init", "has joined")
    refused(s.n2, f"join --yes {member.replace(member.split('_')[4], '0' * 64)}", "does not have the CA")
    s.n2.sh("test -d /var/lib/conclave/member")
    s.n3.sh("grep 'role: proxy' " + CONFIG)


def proxy_becomes_a_member(s):
    s.n3.sh(f"echo 'snapshot-count: 7777 # mine' >>{CONFIG}")
    s.n3.sh(f"conclave join --address fd00::3 {s.tokens['member_token']}")
    s.n3.sh(f"grep -x 'snapshot-count: 7777 # mine' {CONFIG}; ls /var/lib/conclave-backup/*.db")
    expect_members(s.n1, "n1", "n2", "n3")
    for unit in ("conclave", "conclave-proxy"):
        s.n3.sh(f"test -e {TRUST}/authority/registry.json; "
                f"test ! -e /proc/$(systemctl show --value -p MainPID {unit})/root{TRUST}/authority/registry.json")


def rescue_finds_the_quorum_if_the_member_does_not_start(s):
    drop_in = "/etc/systemd/system/conclave.service.d/no.conf"
    s.n2.sh(f"systemctl stop conclave; mkdir -p $(dirname {drop_in}); "
            f"printf '[Service]\\nExecStartPre=false\\nRestart=no\\n' >{drop_in}; systemctl daemon-reload")
    refused(s.n2, "rescue --yes --force --timeout 10s", "has a quorum")
    s.n2.sh(f"rm {drop_in}; systemctl daemon-reload; systemctl reset-failed conclave; systemctl start conclave")
    expect_members(s.n2, "n1", "n2", "n3")


def lost_data_is_replaced_as_the_log_says(s):
    s.n2.sh("systemctl stop conclave; rm -r /var/lib/conclave/member")
    advice = refused(s.n1, "leave --yes", "would lose its quorum", "n2", "back first")
    expect(str(advice), "--force" not in advice)
    refused(s.n1, "remove n3 --yes", "would lose its quorum", "n2")
    refused(s.n1, "remove n1 --yes", "this host")
    refused(s.n1, "remove n9 --yes", "n9", "n3")
    refused(s.n1, "rescue --yes", "has a quorum")
    refused(s.n2, f"join {s.tokens['member_token']}", "--replace n2")
    s.n2.sh("systemctl start --no-block conclave")
    s.n2.wait("journalctl -u conclave | grep 'To join again'")
    advice = s.n2.sh("journalctl -u conclave | grep -m1 'To join again'")
    token = re.search(r"conclave1_\S+", follow(s.n1, advice, "conclave token"))[0]
    follow(s.n2, advice, "conclave join", "--yes", token=token)
    expect_members(s.n1, "n1", "n2", "n3")
    s.planned_exits += s.n2.exits()


def stopped_member_is_replaced_with_its_data(s):
    # The last step has replaced a member, which can void the earlier tokens.
    join = "join --yes " + re.search(r"conclave1_\S+", s.n1.sh("conclave token create"))[0]
    refused(s.n2, f"{join} --replace n3", "cannot replace n3")
    refused(s.n2, "restore /var/lib/conclave-backup/$(ls /var/lib/conclave-backup | tail -1) --yes", "still run")
    s.n2.sh(f"systemctl stop conclave; conclave {join} --replace n2; ls -d /var/lib/conclave/set-aside-*/member/db")
    expect_members(s.n1, "n1", "n2", "n3")


def leader_leaves_and_keeps_its_proxy(s):
    own = s.n3.sh("conclavectl --admin member list | grep ', n3,' | cut -d, -f1").strip()
    eventually("the move", lambda: [host.sh(f"conclavectl --admin move-leader {own}", status=None) for host in s.hosts]
               and ": leader" in s.n3.show("StatusText"))
    s.n3.sh(f"conclave leave --keep-proxy --yes; test ! -e {TRUST}/authority/registry.json")
    s.n3.sh("ls -d /var/lib/conclave/set-aside-*/member; ! systemctl is-active conclave-backup.timer")
    expect_members(s.n1, "n1", "n2")


def restore_fences_a_running_member(s):
    s.n2.sh("conclavectl --admin snapshot save backup.db; head -c 5000 backup.db >short.db")
    refused(s.n2, "restore short.db --yes", "cannot be restored")
    refused(s.n2, "restore backup.db --yes", "n1: it responds", "--expel n1")
    refused(s.n2, "restore backup.db --expel n1", "--yes")
    refused(s.n3, "restore /etc/hostname --yes", "This host is no member", "Run it on a member")
    load, s.load = s.load, None
    remark = load.finish()
    restored = result(s.n2, "restore backup.db --yes --expel n1 --bump-revision 1000000")
    s.n2.sh("test -d " + re.search(r"kept in (\S+/before-restore-\w+)", s.n2.sh("cat stderr"))[1])
    s.n2.sh("find /var/lib/conclave-backup -name '*.db' -newer backup.db | grep .")
    expect(str(restored), "n1" in restored["removed"] and restored["revision"] > 1000000)
    eventually("the end of n1's quorum", lambda: refused(s.n1, f"join {restored['member_token']}", "--yes"))
    s.n1.sh(f"conclave join --yes {restored['member_token']}; ls -d /srv/store/set-aside-*/member")
    get = "conclavectl --user root:secret get greeting -w json"
    for host in s.hosts:
        eventually("the restored data", lambda h=host: json.loads(h.sh(get))["header"]["revision"] > 1000000)
    return remark


def working_member_does_not_join_another_cluster(s):
    s.n3.sh("conclave leave --force --yes")
    refused(s.n2, f"join --yes {result(s.n3, 'init')['member_token']}", "another cluster, which is working")
    expect_members(s.n2, "n1", "n2")


def leave_needs_no_configuration(s):
    s.n3.sh(f"rm {CONFIG}")
    follow(s.n3, refused(s.n3, "leave --yes", "n3 is the only voting member"), "conclave leave", "--yes")
    s.n3.sh(f"{UNTOUCHED}; test ! -e /var/lib/conclave/member")


def restore_names_its_other_form(s):
    s.n3.receive(s.n2.root / "root/backup.db", "/root/backup.db")
    advice = s.n3.sh("conclave restore backup.db --data-dir /srv/plain 2>&1 >/dev/null")
    follow(s.n3, advice, "conclave restore", FILE="backup.db", ADDRESS="10.0.0.3", NEW_DIR="/srv/managed")
    expect_members(s.n3, "n3")


def second_rescue_gives_way(s):
    """The members cannot reach each other's peer port, and n2 does not hear of n1's rescue."""
    pair, rule = (s.n1, s.n2), "ipproto tcp dport 2380 prohibit"
    for host in pair:
        host.sh("systemctl stop conclave")
        ip(host, f"rule add {rule}")
    for host in pair:
        host.sh("systemctl start --no-block conclave")
    for host in pair:
        host.wait("conclavectl --admin endpoint status")
    errors = [refused(host, "rescue --yes") for host in pair]
    expect(str(errors), sum("run this command there" in error for error in errors) == 1)
    s.n2.sh("systemctl stop conclave-trust")
    said = s.n1.sh("conclave rescue --yes --force --expel n2 2>/dev/null")
    expect_in("Keep the former members off", said)
    refused(s.n2, "rescue --yes --force --expel n1", "n1 says that n2 was removed", "nothing was changed")
    # It hears of that only once its member is a cluster of its own.
    ip(s.n2, "rule add to 10.0.0.1 prohibit")
    kill_before(s.n2, "systemctl", "reset-failed*", "conclave rescue --yes --force --expel n1",
                "grep -qs force /run/conclave/started.yml")
    ip(s.n2, "rule delete to 10.0.0.1 prohibit")
    kill_before(s.n2, "systemctl", "disable*", "conclave rescue --yes --force --expel n1")
    s.n2.wait("conclave status | grep 'was removed'")
    advice = refused(s.n2, "rescue --yes --force", "was removed")
    s.n2.sh(f"test $(systemctl is-active conclave) = inactive; grep -c force-new {CONFIG} | grep -x 0")
    for host in pair:
        ip(host, f"rule delete {rule}")
    follow(s.n2, advice, "conclave join", "--yes", token=re.search(r"conclave1_member\S+", said)[0])
    s.n2.sh("systemctl is-enabled conclave")
    expect_members(s.n1, "n1", "n2")


# ---- clusters of conclave setup ----

def setup_cluster_is_not_overwritten(s):
    at_once(s.hosts, lambda host: host.sh("conclave setup --insecure 10.0.0.1 10.0.0.2 10.0.0.3; "
                                          "systemctl start conclave conclave-proxy"))
    for host in s.hosts:
        host.wait("conclavectl put greeting hello")
    s.n1.wait("conclave status")
    s.n1.sh("conclavectl user add root:secret; conclavectl user grant-role root root; conclavectl auth enable")
    refused(s.n1, "init", CONFIG, "conclave secure")
    s.load = Load(s.n1, [], others=[s.n3], user="root", password="secret")


def rescue_finds_the_quorum_without_a_keyspace(s):
    """The member is cut off, and its keyspace, which has the others' client URLs, is corrupt."""
    rules = [f"ipproto tcp {port} 2380 prohibit" for port in ("dport", "sport")]
    s.n2.sh("systemctl stop conclave; echo rubbish >/var/lib/conclave/member/db/CURRENT")
    ip(s.n2, *(f"rule add {rule}" for rule in rules))
    s.n2.sh("systemctl start --no-block conclave")
    s.n2.wait("journalctl -u conclave | grep 'member state: repairing-keyspace'")
    refused(s.n2, "rescue --yes --force --timeout 10s", "has a quorum")
    ip(s.n2, *(f"rule delete {rule}" for rule in rules))
    s.n2.wait("journalctl -u conclave | grep 'of this member is complete'")
    s.n2.wait("conclave status")


def setup_cluster_shrinks(s):
    refused(s.n1, "rescue --yes", "has a quorum")
    s.n3.sh("conclave leave --keep-proxy --yes; systemctl start conclave; ! systemctl is-active conclave")
    s.n1.sh("conclave remove n2 --yes")
    expect_members(s.n1, "n1")
    s.n2.wait("! systemctl is-active conclave")
    s.n2.wait("conclave status | grep 'was removed from the cluster'")
    s.n2.wait("conclave doctor | grep '`conclave leave`'")
    s.n2.wait("conclave leave --yes")
    s.n2.sh(f"{UNTOUCHED}; ls {CONFIG}.~1~ /var/lib/conclave/set-aside-*/member")
    load, s.load = s.load, None
    return load.finish()


def set_up_with_a_write_that_n3_misses(s):
    at_once(s.hosts, lambda host: host.sh("conclave leave --force --yes"))
    at_once(s.hosts, lambda host: host.sh("conclave setup --insecure 10.0.0.1 10.0.0.2 10.0.0.3; "
                                          "systemctl start conclave conclave-proxy"))
    s.n3.wait("conclavectl --admin member list | grep -c //10.0.0.*:2379 | grep -x 3")
    s.n3.sh("systemctl stop conclave")
    s.n2.wait("conclavectl --admin put greeting hello")


def rescue_counts_a_keyspace_without_its_wal(s):
    set_up_with_a_write_that_n3_misses(s)
    s.n2.sh("systemctl stop conclave; rm /var/lib/conclave/member/wal/*.wal")
    s.n1.sh("systemctl stop conclave")
    s.n2.sh("systemctl start --no-block conclave")
    s.n2.wait_for_status("the WAL is corrupt; waiting")
    refused_soon(s.n3, "rescue --yes", "n2 has the newest data", undo="systemctl stop conclave; systemctl reset-failed")
    refused(s.n2, "rescue --yes", "n1: its host refuses connections", "n3: it responds")
    s.n2.sh("conclave rescue --yes --expel n1,n3")
    expect_in("hello", s.n2.sh("conclavectl get greeting"))


def rescue_names_the_newest_survivor(s):
    """n1 is lost, and the others cannot reach each other's peer port."""
    set_up_with_a_write_that_n3_misses(s)
    refused(s.n3, "leave --yes", "does not respond")
    s.n1.power_off()
    for host in (s.n2, s.n3):
        ip(host, "rule add ipproto tcp dport 2380 prohibit")
    refused_soon(s.n3, "rescue --yes", "n2 has the newest data", undo="systemctl stop conclave; systemctl reset-failed")
    s.n2.sh(f"echo 'force-new-cluster: true' >>{CONFIG}")
    refused(s.n2, "rescue --yes", "may still elect a leader")
    s.n2.sh(f"! grep force {CONFIG}")
    refused(s.n2, "remove n1 --yes", "no quorum", "`conclave doctor`")
    expect_in("peer port is blocked", result(s.n2, "doctor --timeout=2s", status=2)["checks"]["quorum"]["advice"])
    advice = refused(s.n2, "rescue --yes --force", "n3: it responds")
    said = follow(s.n2, advice, "conclave rescue", "--yes")
    for text in ("This host has the newest data", "n1: does not respond", "are lost"):
        expect_in(text, said)
    expect_members(s.n2, "n2")
    expect_in("hello", s.n2.sh(f"conclavectl get greeting; grep -c force {CONFIG} | grep -x 0"))


def killed_rescue_is_named_and_finished(s):
    run(["ip", "link", "set", s.n1.name, "down"])  # The namespace of a host that is off refuses connections.
    # A member that this host's own rule keeps it from asking would need --expel.
    ip(s.n2, "rule delete ipproto tcp dport 2380 prohibit", "rule add to 10.0.0.3 ipproto tcp dport 2380 prohibit")
    s.n2.sh("conclavectl --admin member add n1 --peer-urls https://10.0.0.1:2380")
    s.n2.wait_for_status("no leader")
    kill_before(s.n2, "systemctl", "reset-failed*", "conclave rescue --yes")
    s.n2.sh("systemctl stop conclave conclave-proxy")
    advice = result(s.n2, "doctor --timeout=1s", status=2)["checks"]["config"]["text"]
    expect_in("force-new-cluster is still set", advice)
    # The file is clean again, but the member still runs with the setting.
    # A member that is stopped knows the others only by its file, which still lists n3.
    kill_before(s.n2, "systemctl", "reset-failed*", "conclave rescue --yes --expel n1,n3",
                f"! grep -q force {CONFIG} && grep -qs force /run/conclave/started.yml")
    forced = s.n2.show("InvocationID")
    follow(s.n2, advice, "conclave rescue")
    expect("the member was not restarted", s.n2.show("InvocationID") != forced)
    expect_members(s.n2, "n2")
    expect_in("hello", s.n2.sh(f"conclavectl get greeting; grep -c force {CONFIG} | grep -x 0"))


STEPS = [
    hosts_boot,
    init_refuses_and_changes_nothing,
    init_takes_the_default_route,
    abandoned_join_is_named_and_removed,
    tokens_come_from_a_file_or_variable,
    join_refuses,
    proxy_becomes_a_member,
    rescue_finds_the_quorum_if_the_member_does_not_start,
    lost_data_is_replaced_as_the_log_says,
    stopped_member_is_replaced_with_its_data,
    leader_leaves_and_keeps_its_proxy,
    restore_fences_a_running_member,
    working_member_does_not_join_another_cluster,
    leave_needs_no_configuration,
    restore_names_its_other_form,
    second_rescue_gives_way,
]

STEPS_AFTER_SETUP = [
    hosts_boot,
    setup_cluster_is_not_overwritten,
    rescue_finds_the_quorum_without_a_keyspace,
    setup_cluster_shrinks,
    rescue_counts_a_keyspace_without_its_wal,
    rescue_names_the_newest_survivor,
    killed_rescue_is_named_and_finished,
]


@scenario(STEPS)
def test_commands():
    live("commands", Site, STEPS)


@scenario(STEPS_AFTER_SETUP, name="commands-after-setup")
def test_after_setup():
    live("commands-after-setup", Site, STEPS_AFTER_SETUP)
