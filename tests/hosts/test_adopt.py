"""`conclave adopt`: three members of Debian's etcd, with TLS, authentication and both APIs."""

import json
import re
import threading

from tests.hosts import base_system, machines
from tests.hosts.adoption import FILES, adopt, interrupt, waits_for
from tests.hosts.machines import at_once, eventually, kill_before
from tests.hosts.scenario import live, scenario
from tests.hosts.workspace import SCRATCH, run, shell
from tests.lib import Failure, expect, expect_in

PKI = SCRATCH / "pki"
URLS = [f"https://10.0.0.{i}:2379" for i in (1, 2, 3)]
V2_URL = "http://127.0.0.1:4001/v2/keys/old"

CERTIFICATES = """
    key='-newkey ec -pkeyopt ec_paramgen_curve:P-256 -nodes'
    openssl req -x509 $key -subj /CN=ca -keyout ca.key -out ca.pem
    for name in root member; do
        openssl req -x509 $key -subj /CN=$name -keyout $name.key -out $name.pem -CA ca.pem -CAkey ca.key \\
            -addext basicConstraints=CA:FALSE -addext subjectAltName=IP:10.0.0.1,IP:10.0.0.2,IP:10.0.0.3
    done
    openssl ecparam -name prime256v1 -genkey -noout -out jwt.key"""

# One file of each kind: world-readable, shared through a group, owned by etcd, root's in etcd's directory.
DEBIAN_ETCD = """
    groupadd --system tls; usermod -aG tls etcd; cd /etc/pki
    chmod 644 *.pem; chgrp tls member.key; chmod 640 member.key; chown etcd jwt.key
    install -m 644 ca.pem /var/lib/etcd; install -o etcd -m 600 member.key peer.key
    cat >/etc/default/etcd <<EOF
ETCD_LISTEN_CLIENT_URLS="https://{address}:2379,http://127.0.0.1:4001"
ETCD_ADVERTISE_CLIENT_URLS=https://{address}:2379
ETCD_LISTEN_PEER_URLS=https://0.0.0.0:2380
ETCD_INITIAL_ADVERTISE_PEER_URLS=https://{address}:2380
ETCD_INITIAL_CLUSTER=n1=https://10.0.0.1:2380,n2=https://10.0.0.2:2380,n3=https://10.0.0.3:2380
ETCD_AUTH_TOKEN=jwt,sign-method=ES256,priv-key=/etc/pki/jwt.key
ETCD_ENABLE_V2=true
DAEMON_ARGS="--cert-file /etc/pki/member.pem --key-file /etc/pki/member.key \\\\
  --trusted-ca-file=/etc/pki/ca.pem --client-cert-auth --bcrypt-cost 4"
EOF
    mkdir -p /etc/systemd/system/etcd.service.d
    cat >/etc/systemd/system/etcd.service.d/peers.conf <<EOF
[Service]
Environment=ETCD_PEER_CERT_FILE=/etc/pki/member.pem "ETCD_PEER_KEY_FILE=/etc/pki/peer.key"
Environment=ETCD_PEER_TRUSTED_CA_FILE=/var/lib/etcd/ca.pem ETCD_PEER_CLIENT_CERT_AUTH=true
EOF
    systemctl enable etcd; systemctl start --no-block etcd"""

DISCARD = "--undo --discard-writes"
ETCD_DATA = "cd /var/lib/etcd/default; find . -type f | sort | xargs sha256sum"


def ctl(*words, urls=URLS, status=0):
    output = run(["etcdctl", f"--endpoints={','.join(urls)}", f"--cacert={PKI}/ca.pem", f"--cert={PKI}/root.pem",
                  f"--key={PKI}/root.key", "--command-timeout=3s", *words], status)
    return re.sub(r'^{"level":"warn".*\n', "", output, flags=re.M)  # It logs its retries.


class Writer(threading.Thread):
    """Writes to all members for as long as the block lasts, and remembers what was acknowledged."""

    def __init__(self):
        super().__init__(daemon=True)
        self.keys, self.ending = [], threading.Event()

    def __enter__(self):
        self.start()
        return self

    def __exit__(self, *_):
        self.ending.set()
        self.join()

    def run(self):
        attempt = 0
        while not self.ending.wait(0.1):
            attempt += 1
            try:
                ctl("put", f"load/{attempt}", "x")
                self.keys.append(f"load/{attempt}")
            except Failure:
                pass  # The cluster is unavailable during the move.

    def await_more(self):
        count = len(self.keys)
        eventually("acknowledged writes", lambda: len(self.keys) >= count + 3)


class Site(machines.Site):
    def __init__(self, groups):
        super().__init__(groups, ["n1", "n2", "n3"], base_system.with_etcd())
        self.state, self.acknowledged = None, []

    def read_state(self, host):
        url = [f"https://{host.address}:2379"]
        keys = json.loads(ctl("get", "--prefix", "app/", "-w", "json", urls=url))
        return [keys["header"]["cluster_id"], keys["kvs"], ctl("member", "list", urls=url),
                ctl("get", "app/a", "--rev=2", urls=url), ctl("lease", "list", urls=url), ctl("user", "list", urls=url),
                ctl("--user=alice:secret", "get", "app/a", urls=url), host.sh(f"curl -sSf {V2_URL}")]

    def expect_everything(self, unit):
        def check(host):
            other = "etcd" if unit == "conclave" else "conclave"
            host.wait(f"systemctl is-active {unit} && ! systemctl is-active {other} && "
                      "! systemctl is-active conclave-adopt && ! systemctl is-enabled conclave-adopt")
            eventually(f"the data on {host.name}", lambda: expect("another state", self.read_state(host) == self.state))
            keys = ctl("get", "--prefix", "load/", "--keys-only", urls=[f"https://{host.address}:2379"]).split()
            expect(f"{host.name} has lost acknowledged writes", set(self.acknowledged) <= set(keys))
        at_once(self.hosts, check)
        expect_in("permission denied", ctl("--user=alice:secret", "get", "other", status=1))


def etcd_has_data(s):
    PKI.mkdir()
    shell(CERTIFICATES, cwd=PKI)

    def prepare(host):
        host.boot()
        host.receive(PKI, "/etc")
        host.sh(DEBIAN_ETCD.format(address=host.address))

    at_once(s.hosts, prepare)
    eventually("etcd", lambda: "is healthy" in ctl("endpoint", "health"))
    lease = ctl("lease", "grant", "3600").split()[1]
    for words in ("put app/a 1", "put app/a 2", f"put app/b 3 --lease={lease}", "user add root:secret",
                  "user grant-role root root", "user add alice:secret", "role add app", "user grant-role alice app",
                  "role grant-permission app --prefix readwrite app/", "auth enable"):
        ctl(*words.split())
    s.n1.sh(f"curl -sSf -X PUT {V2_URL} -d value=v2")
    s.state = s.read_state(s.n1)


def dry_run_changes_nothing(s):
    before, pid = s.n1.sh(FILES), s.n1.show("MainPID", "etcd")
    text = s.n1.sh("conclave adopt --dry-run")
    for part in ("name: n1\n", "cert-file: /etc/pki/member.pem\n", "\nkey-file: /etc/pki/member.key\n",
                 "SupplementaryGroups=tls", "peer-key-file: /etc/conclave/adopted/", "priv-key=/etc/conclave/adopted/",
                 "peer-trusted-ca-file: /etc/conclave/adopted/", "n3 (https://10.0.0.3:2380)"):
        expect_in(part, text)
    expect_in("add --yes", s.n1.sh("conclave adopt", status=1))
    expect("something has changed", (before, pid) == (s.n1.sh(FILES), s.n1.show("MainPID", "etcd")))
    running = adopt(s.n1, "--dry-run")
    s.n1.sh("systemctl stop etcd")
    stopped = adopt(s.n1, "--dry-run")
    expect(f"stopped: {stopped}\nrunning: {running}", stopped == running)


def all_are_adopted_at_once(s):
    """n3's unit has commands for its stop that never end."""
    hooks = "/run/systemd/system/etcd.service.d/hooks.conf"
    s.n3.sh(f"""mkdir -p $(dirname {hooks})
                printf '[Service]\\nTimeoutStopSec=infinity\\nExecStop=sleep inf\\nExecStopPost=sleep inf\\n' >{hooks}
                systemctl daemon-reload""")
    at_once(s.hosts, adopt)
    s.n3.wait("systemctl is-active conclave")
    s.n3.sh(f"rm {hooks}; systemctl daemon-reload")
    s.expect_everything("conclave")
    ctl("put", "after", "the adoption")


def renewal_is_refused_behind_a_script(s):
    s.n1.sh("""echo renewed >>/etc/conclave/adopted/peer-key-file; mkdir -p /run/systemd/system/etcd.service.d
               printf '[Service]\\nExecStart=\\nExecStart=/bin/sh -c etcd' >/run/systemd/system/etcd.service.d/script.conf
               systemctl daemon-reload""")
    expect_in("etcd would use /etc/pki/peer.key", s.n1.sh("conclave adopt --undo --yes", status=1))
    s.n1.sh("mv /etc/pki/peer.key /root")
    expect_in("/etc/pki/peer.key, which is gone", s.n1.sh("conclave adopt --undo --yes", status=1))
    s.n1.sh("mv /root/peer.key /etc/pki; rm /run/systemd/system/etcd.service.d/script.conf; systemctl daemon-reload")


def undo_returns_to_etcd(s):
    expect_in("all writes since then are lost", s.n1.sh(f"conclave adopt {DISCARD}", status=1))
    expect("the members to wait for", waits_for(adopt(s.n1, DISCARD)) == ["n2", "n3"])
    expect("a change of mind", adopt(s.n1)["state"] == "adopted")
    expect_in("the adoption", ctl("get", "after", urls=URLS[:1]))
    adopt(s.n1, f"{DISCARD} --skip-wait")
    s.n1.wait("readlink /proc/$(systemctl show --value -p MainPID etcd)/exe | grep etcd")
    refusal = s.n1.sh("conclave adopt --yes --data-dir /var/lib/other", status=1)
    expect_in("n2 (https://10.0.0.2:2380, runs Conclave)", refusal)
    s.n1.sh("test ! -e /etc/conclave/adoption.json")
    adopt(s.n2, DISCARD)
    # etcd's data disappears during the last step.
    interrupt(s.n3, "systemctl", "daemon-reload", f"conclave adopt {DISCARD} --yes --skip-wait")
    expect_in(f"not finished. Run `conclave adopt {DISCARD}`", s.n3.sh("conclave doctor", status=2))
    s.n3.sh("mv /var/lib/etcd/default /var/lib/etcd/gone")
    expect("the result", adopt(s.n3, "--undo")["state"] == "abandoned")
    s.n3.sh("mv /var/lib/etcd/gone /var/lib/etcd/default; systemctl daemon-reload; systemctl start --no-block etcd")
    s.expect_everything("etcd")
    expect("etcd has a write of Conclave", ctl("get", "after") == "")
    s.n1.sh("grep -x renewed /etc/conclave/adopted-*/peer-key-file")
    for host in s.hosts:
        host.sh("ls -d /var/lib/conclave/set-aside-*/member/db; test ! -e /etc/conclave/conclave.yml")


def majority_can_leave_a_host_behind(s):
    for host in s.hosts[:2]:  # With --skip-wait, one may run Conclave before the other has begun.
        host.sh("mv /etc/conclave/adoption-undone /root")
    for result in at_once(s.hosts[:2], lambda host: adopt(host, "--skip-wait")):
        expect(str(result), ("n3", "runs etcd") in [(m["name"], m["state"]) for m in result["waiting_for"]])
    eventually("a write", lambda: "OK" in ctl("put", "after", "the adoption", urls=URLS[:2]))
    s.n1.wait("journalctl -u conclave | grep 'from 10.0.0.3: it runs etcd'")
    ctl("put", "split", "brain", urls=URLS[2:], status=1)
    at_once(s.hosts[:2], lambda host: adopt(host, DISCARD))
    s.expect_everything("etcd")


def waiting_host_that_is_cut_off_keeps_etcd(s):
    expect("the members to wait for", waits_for(adopt(s.n1)) == ["n2", "n3"])
    pid = s.n1.show("MainPID", "etcd")
    s.n1.wait("journalctl -b -u conclave-adopt | grep 'Waiting for n2 .*runs etcd'")
    shell("ip link set n1 nomaster")
    s.n1.wait("systemctl is-active conclave || journalctl -b -u conclave-adopt | grep 'Waiting for a majority'")
    expect("the host has switched alone", s.n1.show("MainPID", "etcd") == pid)
    shell("ip link set n1 master lan")
    expect_in("calls the adoption off on this host", s.n1.sh("conclave adopt --undo", status=1))
    adopt(s.n1, "--undo")
    s.expect_everything("etcd")
    expect("etcd was interrupted", s.n1.show("MainPID", "etcd") == pid)


def host_keeps_etcd_while_the_others_are_stopped(s):
    pid = s.n1.show("MainPID", "etcd")
    at_once(s.hosts[1:], lambda host: host.sh("systemctl stop etcd"))
    at_once(s.hosts, lambda host: host.sh("rm -f /etc/conclave/adoption-undone"))  # They have not missed the rollback.
    expect("the members to wait for", waits_for(adopt(s.n1)) == ["n2", "n3"])
    expect("the host has switched alone", s.n1.show("MainPID", "etcd") == pid)
    adopt(s.n1, "--undo")
    expect("a stopped member waits for the running one", waits_for(adopt(s.n2)) == ["n1"])
    record = json.loads(s.n2.sh("cat /etc/conclave/adoption.json"))
    expect(str(record), f"etcd Version: {record['etcd_version']}" in s.n2.sh("etcd --version").splitlines())
    adopt(s.n2, "--undo")
    at_once(s.hosts[1:], lambda host: host.sh("systemctl start --no-block etcd"))
    s.expect_everything("etcd")


def host_that_missed_the_switch_follows_interrupted_ones(s):
    for host in s.hosts[:2]:
        host.sh("rm -f /etc/conclave/adoption-undone")
        interrupt(host, "chown", "*", "conclave adopt --yes --skip-wait")
    expect("the members to wait for", waits_for(adopt(s.n3)) == ["n1", "n2"])
    at_once(s.hosts[:2], adopt)
    s.expect_everything("conclave")
    at_once(s.hosts, lambda host: adopt(host, DISCARD))
    s.expect_everything("etcd")


def unit_completes_what_a_killed_command_leaves(s):
    """n1's unit does so while `--undo` is asking, and the answer must not count for the writes since."""
    def kill(host, pattern, flags):
        kill_before(host, "systemctl", pattern, f"conclave adopt --yes {flags}", "touch /run/killed")
        host.sh("rm /run/killed")

    at_once(s.hosts, lambda host: host.sh("rm -f /etc/conclave/adoption-undone"))
    interrupt(s.n1, "systemctl", "kill*", "conclave adopt --yes --skip-wait")
    at_once(s.hosts[1:], lambda host: kill(host, "kill*", "--skip-wait"))
    s.n1.sh("""(until [ -e answer ]; do sleep 0.1; done; echo y; sleep inf) 2>/dev/null </dev/null |
                   script -qfc 'conclave adopt --undo' asked >/dev/null 2>&1 &""")
    s.n1.wait("grep 'This calls the adoption off' asked")
    s.n1.sh("systemctl start conclave-adopt")
    s.expect_everything("conclave")
    s.n1.wait("touch answer; grep 'nothing was undone' asked")
    at_once(s.hosts, lambda host: kill(host, "stop*conclave.service", DISCARD))
    s.expect_everything("etcd")


def waiting_host_gives_up_when_etcds_data_moves(s):
    expect("the members to wait for", waits_for(adopt(s.n1)) == ["n2", "n3"])
    s.n1.sh("""systemctl stop etcd; cp -a /var/lib/etcd/default /var/lib/etcd/moved
               echo ETCD_DATA_DIR=/var/lib/etcd/moved >>/etc/default/etcd; systemctl start etcd""")
    s.n1.wait("journalctl -b -u conclave-adopt | grep 'was its data moved' && ! systemctl is-active conclave-adopt")
    s.n1.sh("""test ! -e /etc/conclave/adoption.json; systemctl stop etcd; sed -i /ETCD_DATA_DIR/d /etc/default/etcd
               cd /var/lib/etcd; rm -r default; mv moved default; systemctl start etcd""")
    s.expect_everything("etcd")


def waiting_host_keeps_its_copy_when_etcds_data_disappears(s):
    expect("the members to wait for", waits_for(adopt(s.n1, "--data-dir /var/lib/last")) == ["n2", "n3"])
    s.n1.sh("mv /var/lib/etcd/default /var/lib/etcd/gone")
    s.n1.wait("journalctl -b -u conclave-adopt | grep 'may be the last copy' && ! systemctl is-active conclave-adopt")
    expect("the result", adopt(s.n1, "--undo")["state"] == "abandoned")
    s.n1.sh("ls /var/lib/last/set-aside-*/member/db/CURRENT")
    drop_ins = s.n1.show("DropInPaths")
    expect(str(drop_ins), "adopt" not in drop_ins)
    s.n1.sh("mv /var/lib/etcd/gone /var/lib/etcd/default; systemctl restart etcd")
    s.expect_everything("etcd")


def waiting_host_withdraws_when_its_disk_fills(s):
    s.n1.sh("mkdir /var/lib/small; mount -t tmpfs -o size=400m none /var/lib/small")
    adopt(s.n1, "--data-dir /var/lib/small")
    adopt(s.n2)
    s.n1.sh("fallocate -l $(($(df --output=avail -B1 /var/lib/small | tail -1) - 1000000)) /var/lib/small/filler.tmp")
    expect("the member to wait for", waits_for(adopt(s.n3)) == ["n1"])
    s.n1.wait("journalctl -b -u conclave-adopt | grep 'not enough disk space' && ! systemctl is-active conclave-adopt")
    s.n1.sh("umount /var/lib/small")
    ctl("put", "still", "etcd", urls=URLS[:1])


def host_that_fails_at_the_switch_is_told_how_to_follow(s):
    s.n1.sh("test -e /etc/conclave/adoption-undone; mkdir /opt/broken; ln -s /bin/false /opt/broken/chown")
    s.n3.sh("systemctl mask --runtime conclave")
    text = s.n1.sh("PATH=/opt/broken:$PATH conclave adopt --yes", status=1)
    expect_in("other hosts have switched to Conclave", text)
    s.n3.wait("journalctl -b -u conclave-adopt | grep 'Remove the cause, and run' && ! systemctl is-active conclave-adopt")
    s.n3.sh("systemctl unmask --runtime conclave")
    adopt(s.n3)
    at_once(s.hosts[1:], lambda host: host.wait("systemctl is-active conclave"))
    interrupt(s.n1, "chown", "*", re.search("run `(.*)`", text)[1] + " --yes")
    text = s.n1.sh("conclave adopt --undo --yes")
    expect_in("other hosts have switched to Conclave, and this etcd cannot rejoin", text)
    s.n1.sh(re.search("run `(.*)`", text)[1] + " --yes")
    s.expect_everything("conclave")
    at_once(s.hosts, lambda host: adopt(host, DISCARD))
    s.expect_everything("etcd")


def hosts_are_adopted_one_by_one_under_load(s):
    at_once(s.hosts, lambda host: host.sh("rm -f /etc/conclave/adoption-undone"))  # n1's etcd may be late after its boot.
    with Writer() as writer:
        writer.await_more()
        expect("the members to wait for", waits_for(adopt(s.n1)) == ["n2", "n3"])
        expect_in("the move from etcd is not finished", s.n1.sh("conclave doctor --timeout=1s", status=2))
        s.n1.power_off()
        s.n1.boot()
        writer.await_more()
        expect("the forgotten member", waits_for(adopt(s.n2)) == ["n3"])
        s.n1.wait("journalctl -b -u conclave-adopt | grep 'Waiting for n3 (https://10.0.0.3:2380, runs etcd)'")
        writer.await_more()  # Both copies have to follow these.
        for host in (s.n1, s.n2):
            host.sh("! systemctl is-active conclave && systemctl is-active etcd")
        adopt(s.n3)
        for host in s.hosts:
            host.wait("systemctl is-active conclave")
        untouched = s.n1.sh(ETCD_DATA)
        writer.await_more()
    s.acknowledged = writer.keys
    s.expect_everything("conclave")
    expect("etcd's data has changed", s.n1.sh(ETCD_DATA) == untouched)
    for host in s.hosts:
        host.sh("journalctl --sync; ! journalctl -b -u conclave-adopt | cat - log | grep 'the pause grows' && ! systemctl is-failed etcd")
    pid = s.n1.show("MainPID")
    expect("a repetition", {"state": "adopted", "changed": False}.items() <= adopt(s.n1).items() and s.n1.show("MainPID") == pid)
    return f"{len(writer.keys)} writes"


def etcd_is_upgraded_and_purged(s):
    s.n1.sh("dpkg -i /opt/etcd/etcd-server*.deb; systemctl start etcd; ! systemctl is-active etcd")

    def purge(host):
        host.sh("apt-get purge -y etcd-server; test ! -e /var/lib/etcd; ! id etcd")
        expect_in("etcd's data in /var/lib/etcd/default is gone", host.sh(f"conclave adopt {DISCARD} --yes", status=1))
        host.power_off()
        host.boot()

    at_once(s.hosts, purge)
    s.expect_everything("conclave")
    for host in s.hosts:  # A repair would hide data that did not survive the reboot.
        host.sh("test ! -e /var/lib/conclave/member/db.corrupt")


def adopted_cluster_is_looked_after(s):
    s.n2.sh("systemctl is-active conclave-backup.timer; systemctl start conclave-backup; ls /var/lib/conclave-backup/*")
    s.n2.wait("conclave status")
    status = s.n2.sh("conclave status --timeout=30s")
    for host in s.hosts:
        expect_in(host.name, status)
        host.wait_for_status("/3")  # It has a slot for restart-in-turn.
    s.n1.sh("systemctl reload conclave")
    checks = json.loads(s.n1.sh("conclave doctor --sample=0 -w json", status=None))["checks"]
    expect(str(checks), not {"restart", "unfinished"} & set(checks))


def removed_host_knows_it(s):
    s.n1.sh("conclave remove n3 --yes")
    s.n3.wait("conclave status | grep 'was removed from the cluster'")
    s.n3.wait("conclave leave --yes")


def backup_leads_to_the_clusters_own_ca(s):
    s.n1.sh("conclavectl --endpoints unix:///run/conclave/admin.sock snapshot save /root/backup.db")
    at_once(s.hosts, lambda host: host.sh("conclave leave --force --yes"))
    token = json.loads(s.n1.sh("conclave restore /root/backup.db --yes -w json 2>log || { cat log; false; }"))
    s.n2.sh(f"conclave join --yes {token['member_token']}")
    s.n2.sh("conclavectl --user alice:secret get app/a | grep -x 2")


def drop_in_that_outlasts_its_record_is_named(s):
    block = "/etc/systemd/system/etcd.service.d/zz-conclave-adopted.conf"
    s.n3.sh("mv /etc/conclave/adoption.json /root")
    for flags in ("", "--undo"):
        expect_in(block, s.n3.sh(f"conclave adopt --yes {flags}", status=1))
    expect_in(f"{block} stays", s.n3.sh("apt-get purge -y conclave"))


STEPS = [
    etcd_has_data,
    dry_run_changes_nothing,
    all_are_adopted_at_once,
    renewal_is_refused_behind_a_script,
    undo_returns_to_etcd,
    majority_can_leave_a_host_behind,
    waiting_host_that_is_cut_off_keeps_etcd,
    host_keeps_etcd_while_the_others_are_stopped,
    host_that_missed_the_switch_follows_interrupted_ones,
    unit_completes_what_a_killed_command_leaves,
    waiting_host_gives_up_when_etcds_data_moves,
    waiting_host_keeps_its_copy_when_etcds_data_disappears,
    waiting_host_withdraws_when_its_disk_fills,
    host_that_fails_at_the_switch_is_told_how_to_follow,
    hosts_are_adopted_one_by_one_under_load,
    etcd_is_upgraded_and_purged,
    adopted_cluster_is_looked_after,
    removed_host_knows_it,
    backup_leads_to_the_clusters_own_ca,
    drop_in_that_outlasts_its_record_is_named,
]


@scenario(STEPS)
def test_adopt():
    live("adopt", Site, STEPS)
