"""Cloned hosts and new addresses, in a cluster of three members, a standby and an application host."""

import json

from tests.hosts import base_system, machines
from tests.hosts.admin import CONFIG, TRUST, UNTOUCHED, expect_members, follow, invite, ip, refused, refused_soon, result
from tests.hosts.clients import Load
from tests.hosts.machines import Host, at_once, eventually
from tests.hosts.runbook import Runbook
from tests.hosts.scenario import live, scenario
from tests.hosts.workspace import shell
from tests.lib import expect, expect_in

UNITS = "conclave-trust conclave conclave-proxy"


class Site(machines.Site):
    def __init__(self, groups):
        super().__init__(groups, ["n1", "n2", "n3", "spare", "app", "copy"], base_system.with_conclave())
        self.book = Runbook(self.hosts)
        self.members = [self.n1, self.n2, self.n3]
        self.tokens, self.identity = {}, None


def move(host, address):
    ip(host, f"address delete {host.address}/24 dev eth0", f"address add {address}/24 dev eth0")
    host.address = address
    # As the host's first ARP announcement would, for an address that another host has had.
    shell('for name in $(ls /run/netns); do ip -n "$name" neighbour flush all; done')


def start_clone(s, original, prepare=""):
    """It has the original's host name and machine ID, as a copied disk has."""
    shell('cd "$1"; tar c --warning=none etc/conclave etc/machine-id var/lib/conclave var/lib/conclave_trust '
                   '--ignore-failed-read | tar x -C "$2" || [ $? = 1 ]', original.root, s.copy.root)
    s.copy.sh(f"hostname {original.name}; {prepare}\nsystemctl start --no-block {UNITS}")
    s.copy.wait("systemctl is-active conclave-trust")


def says(host, words, command="status", status=None):
    """Returns the output."""
    def ask():
        output = host.sh(f"conclave {command}", status=None)
        expect_in(words, output)
        return output

    said = eventually(f"{command} on {host.name}", ask, timeout_s=60)
    if status is not None:
        host.sh(f"conclave {command}", status=status)
    return said


def listed(host):
    return {m["name"]: m for m in json.loads(host.sh("conclavectl --admin member list -w json"))["members"]}


def identity(s):
    """What no step may change: the CA, the member IDs, and the keys of the hosts."""
    return (s.n1.sh(f"cat {TRUST}/ca.pem"), {name: m["ID"] for name, m in listed(s.n1).items()},
            [(host.root / TRUST[1:] / "host.key").read_text() for host in (*s.members, s.spare, s.app)])


def expect_whole(s):
    s.n1.wait("conclave status")
    expect(lambda: str(listed(s.n1)),
           {name: m["peerURLs"] for name, m in listed(s.n1).items()} ==
           {m.name: [f"https://{m.address}:2380"] for m in s.members})
    expect("the CA, a member ID or a key has changed", identity(s) == s.identity)


def expect_powerless(s, name, role="", advice="`conclave reset`"):
    for command in ("leave --yes", f"join {role} --name n4 --yes {s.tokens[role]}", "rescue --yes --force",
                    f"join {role} --replace {name} --yes {s.tokens[role]}", "init", "token create",
                    "restore /root/backup.db --yes", f"renumber {'n1=10.0.0.1' if 'proxy' in role else '10.0.0.6'} --yes"):
        refused_soon(s.copy, command, f"copy of the {role[2:] or 'member'} {name}", advice)
    s.copy.sh("! pgrep -x raftd")


def cluster_forms(s):
    at_once(s.hosts, Host.boot)
    s.n1.sh("conclave init --no-auth")
    first = invite(s.n1)
    s.tokens = {"": first["member_token"], "--proxy": first["proxy_token"],
                "--standby": result(s.n1, "token create --role standby --uses 20")["token"]}
    roles = {s.n2: "", s.n3: "", s.app: "--proxy", s.spare: "--standby"}
    at_once(list(roles), lambda host: host.sh(f"conclave join {roles[host]} {s.tokens[roles[host]]}"))
    s.copy.receive(max(s.n1.root.glob("var/lib/conclave-backup/*.db")), "/root/backup.db")
    s.identity = identity(s)
    s.load = Load(s.app, [])
    for host in (s.n1, s.spare, s.app):
        refused(host, "reset --yes", "nothing shows that this machine is a copy")


def clone_of_a_member_is_powerless(s):
    start_clone(s, s.n3)
    says(s.copy, "copy of the member n3, which is running at 10.0.0.3", status=2)
    expect_in("this-host", says(s.copy, "copy of the member n3", "doctor", status=2))
    expect_powerless(s, "n3")
    refused_soon(s.copy, "renumber 10.0.0.6 --original-is-gone --yes", "which is running")
    says(s.n1, "at 10.0.0.6, or a copy of it")
    says(s.n1, "at 10.0.0.6, or a copy of it", "doctor")
    s.n3.sh("systemctl stop conclave-trust")
    refused_soon(s.copy, "renumber 10.0.0.6 --original-is-gone --yes", "which is running")
    s.n3.sh(f"systemctl stop {UNITS}")
    expect_powerless(s, "n3", advice="--original-is-gone")
    refused(s.copy, "reset --yes", "--this-is-a-copy")
    s.n3.sh(f"systemctl start {UNITS}")
    s.book.follow("Reset a cloned machine")
    s.copy.sh(f"{UNTOUCHED}; test -z \"$(grep -rl 'PRIVATE KEY' {TRUST})\"; ! pgrep 'trustd|proxyd'")
    expect("a second reset has changed something", not result(s.copy, "reset --yes")["changed"])
    expect_whole(s)


def clones_of_other_hosts_are_powerless(s):
    for original, role, advice, flag in ((s.spare, "--standby", "`conclave reset`", ""),
                                         (s.app, "--proxy", "--this-is-a-copy", "--this-is-a-copy")):
        start_clone(s, original)
        expect_powerless(s, original.name, role, advice)
        says(s.n1, f"{original.name} has moved to other hardware at 10.0.0.6, or a copy of it")
        s.copy.sh(f"conclave reset --yes {flag}")
    expect_whole(s)


def clone_resolves_the_name_of_its_original_to_itself(s):
    at_once([s.n1, s.n2, s.spare, s.app], lambda host: host.sh("echo 10.0.0.3 n3 >>/etc/hosts"))
    s.n3.sh("conclave renumber n3 --yes")
    s.n3.address = "n3"
    start_clone(s, s.n3, "echo 127.0.1.1 n3 >>/etc/hosts")
    s.copy.wait_for_status("seems to be a copy of n3")
    expect_powerless(s, "n3")
    s.n3.sh("systemctl stop conclave-trust")
    refused_soon(s.copy, "renumber 10.0.0.6 --original-is-gone --yes", "which is running at 10.0.0.3")
    s.n3.sh("systemctl start conclave-trust")
    follow(s.copy, says(s.copy, "copy of the member n3"), "conclave reset", "--yes")
    expect_whole(s)


def typos_change_nothing(s):
    before = s.n2.sh(f"cat {CONFIG} {TRUST}/host.pem")
    refused(s.n2, "renumber 10.0.0.22 --yes", "not an address of this host")
    refused(s.n2, "renumber 10.0.0.256 --yes", "10.0.0.256", status=2)
    refused(s.n2, "renumber n7=10.0.0.22 --yes", "no member or standby named n7")
    refused(s.app, "renumber 10.0.0.5 --yes", "is a proxy", status=2)
    expect_in("n2 is still at 10.0.0.2", s.n1.sh("conclave renumber n2=10.0.0.22 --yes"))
    expect("n2 has changed", s.n2.sh(f"cat {CONFIG} {TRUST}/host.pem") == before)
    expect_whole(s)


def one_member_moves(s):
    with s.load.outage():  # Requests that were on their way to the old address get no response.
        move(s.n2, "10.0.0.22")
        says(s.n2, "`conclave renumber 10.0.0.22`", status=2)
        refused(s.n2, "leave --yes", "`conclave renumber 10.0.0.22`")
        machines.kill_before(s.n2, "timeout", "*conclave-trust*", "conclave renumber 10.0.0.22 --yes")
        s.book.follow("Change an address")
    process = s.n2.show("MainPID")
    s.book.follow("Change an address")
    expect("the repeated command has restarted the member", s.n2.show("MainPID") == process)
    s.app.wait(f"grep n2=10.0.0.22 {TRUST}/members")
    expect_whole(s)


def update(s, name, address):
    s.n1.wait(f"conclavectl --admin member update {listed(s.n1)[name]['ID']:x} --peer-urls=https://{address}:2380")


def member_update_points_to_the_command(s):
    ip(s.n3, "address add 10.0.0.33/24 dev eth0")
    refused(s.n3, f"join --address 10.0.0.33 {s.tokens['']}", "`conclave renumber 10.0.0.33`")
    update(s, "n3", "10.0.0.33")
    follow(s.n3, says(s.n3, "the member list has n3 at 10.0.0.33"), "conclave renumber", "--yes", ADDRESS="10.0.0.33")
    with s.load.outage():  # The proxy may still have requests on their way to the old address.
        ip(s.n3, "address flush dev eth0", "address add 10.0.0.33/24 dev eth0")
        s.n3.address = "10.0.0.33"
        expect_whole(s)


def all_hosts_move(s):
    """n2 and n3 exchange their addresses, and n1 takes that of the standby."""
    with s.load.outage():
        for host, address in ((s.spare, "10.0.0.44"), (s.n1, "10.0.0.4"), (s.n2, "10.0.0.33"), (s.n3, "10.0.0.22")):
            move(host, address)
        line = "renumber n1=10.0.0.4 n2=10.0.0.33 n3=10.0.0.22 spare=10.0.0.44 --yes"
        refused(s.n2, "renumber 10.0.0.33 --yes", "the cluster has n3 at 10.0.0.33")
        expect("one member of three has a quorum", not result(s.n2, line)["complete"])
        expect("two members of three have no quorum", result(s.n3, line)["complete"])
        result(s.n1, line)
        at_once([s.spare, s.app], lambda host: result(host, line))
        expect_whole(s)
    for host in (s.n2, s.spare, s.app):
        checks = json.loads(host.sh("conclave doctor -w json 2>stderr", status=None))["checks"]
        expect(str(checks["config"]), checks["config"]["status"] == "ok")


def all_hosts_move_back(s):
    with s.load.outage():
        for i, host in enumerate((*s.members, s.spare), 1):
            move(host, f"10.0.0.{i}")
        s.book.follow("Change all addresses")
        expect_whole(s)
    s.book.check_all_followed("addresses")


def member_moves_to_another_machine(s):
    s.n1.sh("conclave cert issue brief --lifetime 30s")  # It expires for the next step.
    with s.load.outage():
        s.n3.power_off()
        start_clone(s, s.n3)
        expect("the move is not complete", result(s.copy, "renumber 10.0.0.6 --original-is-gone --yes")["complete"])
    s.n3.boot()
    follow(s.n3, says(s.n3, "copy of the member n3, which is running at 10.0.0.6"), "conclave reset", "--yes")
    expect("n3 has another ID", listed(s.n1)["n3"]["ID"] == s.identity[1]["n3"])


def remove_tells_the_truth(s):
    n2 = f"{listed(s.n1)['n2']['ID']:x}"
    s.n3.sh(f"conclave join --proxy --name {n2} {s.tokens['--proxy']}")
    s.n1.sh("conclave cert issue lasting")
    update(s, "n3", "10.0.0.66")
    says(s.n1, "the member list has n3 at 10.0.0.66")
    output = s.n1.sh("conclave remove n3 --yes")
    expect(lambda: str(listed(s.n1)), sorted(listed(s.n1)) == ["n1", "n2"])
    expect_in("It had the CA key", output)
    expect_in("the old CA stays trusted", output)
    output = s.n1.sh(f"conclave remove {n2} --yes")
    expect(output, f"{n2} is removed." in output and "CA" not in output)
    expect_members(s.n1, "n1", "n2")
    s.n1.wait("! conclave cert list | grep brief")
    expect("the expired client is not revoked", result(s.n1, "remove brief --yes")["revoked"])


def member_that_is_cut_off_leaves(s):
    s.spare.sh("conclave leave --yes")
    s.spare.sh(f"conclave join {result(s.n1, 'token create')['token']}")
    with s.load.outage():
        ip(s.spare, "rule add ipproto tcp dport 2380 prohibit", "rule add ipproto tcp sport 2380 prohibit")
        s.spare.wait_for_status("no leader")
        eventually("the refusal", lambda: refused(s.spare, "remove n2", "would lose its quorum (unreachable: spare)"))
        s.spare.sh("conclave leave --yes")
    expect_members(s.n1, "n1", "n2")


def no_write_was_lost(s):
    load, s.load = s.load, None
    return load.finish()


def survivor_with_a_new_address_is_rescued(s):
    s.n2.power_off()
    ip(s.n2, "link set eth0 down")
    move(s.n1, "10.0.0.11")
    refused(s.n1, "rescue --yes", "`conclave renumber 10.0.0.11`")
    expect("one member of two has a quorum", not result(s.n1, "renumber 10.0.0.11 --yes")["complete"])
    s.n1.sh("conclave rescue --yes --expel n2")
    s.n1.wait("conclavectl --admin member list | grep https://10.0.0.11:2380")


STEPS = [
    cluster_forms,
    clone_of_a_member_is_powerless,
    clones_of_other_hosts_are_powerless,
    clone_resolves_the_name_of_its_original_to_itself,
    typos_change_nothing,
    one_member_moves,
    member_update_points_to_the_command,
    all_hosts_move,
    all_hosts_move_back,
    member_moves_to_another_machine,
    remove_tells_the_truth,
    member_that_is_cut_off_leaves,
    no_write_was_lost,
    survivor_with_a_new_address_is_rescued,
]


@scenario(STEPS)
def test_addresses():
    live("addresses", Site, STEPS)
