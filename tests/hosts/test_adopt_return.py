"""`conclave adopt --undo`: its refusals, cancellation, kills and a lost host, on three adopted members.

n2 has a WAL directory of its own. If CLUSTER_ETCD names another etcd, the last return is to that one.
"""

import json
import os
import re
import threading
from pathlib import Path

from tests.hosts import base_system, machines
from tests.hosts.adoption import adopt, waits_for
from tests.hosts.machines import at_once, eventually, kill_before
from tests.hosts.scenario import live, scenario
from tests.hosts.workspace import run
from tests.lib import Failure, expect, expect_in

BACK, DISCARD = "--undo", "--undo --discard-writes"
COMMAND = f"conclave adopt --yes {BACK}"
MEMBER = "/var/lib/etcd/default/member"
ADMIN = "conclavectl --endpoints unix:///run/conclave/admin.sock"
FILES = "find /etc/conclave /etc/systemd /var/lib/etcd /srv /var/lib/conclave/for-etcd* -type f -printf '%p %s %T@\\n' 2>&1 | sort"

DEBIAN_ETCD = """
    install -d -o etcd -g etcd /srv/etcd
    cat >/etc/default/etcd <<EOF
ETCD_LISTEN_CLIENT_URLS=http://{address}:2379
ETCD_ADVERTISE_CLIENT_URLS=http://{address}:2379
ETCD_LISTEN_PEER_URLS=http://{address}:2380
ETCD_INITIAL_ADVERTISE_PEER_URLS=http://{address}:2380
ETCD_INITIAL_CLUSTER=n1=http://10.0.0.1:2380,n2=http://10.0.0.2:2380,n3=http://10.0.0.3:2380
ETCD_ENABLE_V2=true
ETCD_BCRYPT_COST=4
{more}
EOF
    systemctl enable etcd; systemctl start --no-block etcd"""


def ctl(hosts, *words, user="root:secret"):
    output = run(["etcdctl", f"--endpoints={','.join(f'{host.address}:2379' for host in hosts)}", "--command-timeout=5s",
                  *([f"--user={user}"] if user else []), *words])
    return re.sub(r'^{"level":"warn".*\n', "", output, flags=re.M)  # It logs its retries.


class Writer(threading.Thread):
    def __init__(self, site):
        super().__init__(daemon=True)
        self.site, self.ending = site, threading.Event()

    def __enter__(self):
        self.start()
        self.site.await_write()
        return self

    def __exit__(self, *_):
        self.ending.set()
        self.join()

    def run(self):
        while not self.ending.wait(0.1):
            try:
                self.site.write()
            except Failure:
                pass  # Writes pause during the move.


class Site(machines.Site):
    def __init__(self, groups):
        super().__init__(groups, ["n1", "n2", "n3"], base_system.with_etcd())
        self.attempts, self.acknowledged, self.state, self.cluster_ids = 0, [], None, set()

    def write(self):
        self.attempts += 1
        key = f"load/{self.attempts}"
        ctl(self.hosts, "put", key, "x")
        self.acknowledged.append(key)
        return key

    def await_write(self):
        count = len(self.acknowledged)
        eventually("an acknowledged write", lambda: len(self.acknowledged) > count)

    def read_state(self, host):
        return [json.loads(ctl([host], "get", "--prefix", "app/", "-w", "json"))["kvs"],
                ctl([host], "get", "app/a", "--rev=2"), sorted(ctl([host], "lease", "list").split()),
                ctl([host], "user", "list"), ctl([host], "get", "app/a", user="alice:secret")]

    def expect_everything(self, unit, hosts=None):
        def check(host):
            other = "etcd" if unit == "conclave" else "conclave"
            host.wait(f"systemctl is-active {unit} && ! systemctl is-active {other} && "
                      "! systemctl is-active conclave-adopt && ! systemctl is-enabled conclave-adopt")
            eventually(f"the data on {host.name}", lambda: expect("another state", self.read_state(host) == self.state))
            due = set(self.acknowledged)  # A writer may add to them during the read.
            lost = due - set(ctl([host], "get", "--prefix", "load/", "--keys-only").split())
            expect(f"{host.name} has lost acknowledged writes: {sorted(lost)}", not lost)
            host.sh("test -z \"$(find /var/lib/etcd /srv -name returning.tmp)\"")
        at_once(hosts or self.hosts, check)

    def expect_new_cluster(self):
        cluster_id = json.loads(ctl(self.hosts, "get", "app/a", "-w", "json"))["header"]["cluster_id"]
        expect("the cluster ID was used before", cluster_id not in self.cluster_ids)
        self.cluster_ids.add(cluster_id)

    def adopt_all(self):
        at_once(self.hosts, lambda host: adopt(host, "--data-dir /var/lib/conclave"))
        self.expect_everything("conclave")
        self.write()


def cluster_is_adopted_and_changed(s):
    def prepare(host):
        host.boot()
        host.sh(DEBIAN_ETCD.format(address=host.address, more="ETCD_WAL_DIR=/srv/etcd/wal" if host is s.n2 else ""))

    at_once(s.hosts, prepare)
    at_once(s.hosts, lambda host: host.wait("systemctl is-active etcd"))
    eventually("etcd", lambda: "OK" in ctl(s.hosts, "put", "app/a", "1", user=None))
    for words in ("user add root:secret", "user grant-role root root"):  # Each member of 3.4 has its own salt.
        ctl(s.hosts, *words.split(), user=None)
    at_once(s.hosts, lambda host: adopt(host, "--data-dir /var/lib/conclave"))
    at_once(s.hosts, lambda host: host.wait("systemctl is-active conclave"))  # The commands may leave the switch to their units.
    eventually("Conclave", lambda: "is healthy" in ctl(s.hosts, "endpoint", "health", user=None))
    lease = ctl(s.hosts, "lease", "grant", "3600", user=None).split()[1]
    for words in ("put app/a 2", f"put app/b 3 --lease={lease}", "user add alice:secret", "role add app",
                  "user grant-role alice app", "role grant-permission app --prefix readwrite app/", "auth enable"):
        ctl(s.hosts, *words.split(), user=None)
    s.state = s.read_state(s.n1)
    s.expect_everything("conclave")
    s.expect_new_cluster()


def refusals_change_nothing(s):
    def setting(line):
        return f"cp -p /etc/default/etcd /root; echo {line} >>/etc/default/etcd", "cp -p /root/etcd /etc/default"

    def moved(path):
        return f"mv {path} /root/moved", f"mv /root/moved {path}"

    def tool(command):
        """Puts an etcdutl into PATH, and lets etcd print the release that conclavectl prints."""
        return (f"""mv /usr/bin/etcd /usr/bin/etcdctl /root; {command}
                    printf '#!/bin/sh\\necho etcd Version: 3.7.1' >/usr/bin/etcd; chmod +x /usr/bin/etcd""",
                f"mv /root/etcd /root/etcdctl /usr/bin; rm {etcdutl}")

    etcdutl = "/usr/local/bin/etcdutl"
    v2 = "curl -sSf http://10.0.0.1:2379/v2/keys/old -X"
    mark = "curl -sS -u root:secret http://10.0.0.1:2379/v2/auth/roles/conclave-closed -X"  # `auth enable` has set it.
    post = "curl -sSf --unix-socket /run/conclave/admin.sock http://localhost/v3"
    own_id = json.loads(ctl([s.n1], "get", "app/a", "-w", "json"))["header"]["member_id"]
    before = s.n1.sh(FILES)
    for text, (cause, cure) in {
        "of the v2 API": (f"{mark} DELETE; {v2} PUT -d value=x", f"""{v2} DELETE; {mark} PUT --json '{{"role":"conclave-closed"}}'"""),
        "has an alarm": (f"""{post}/maintenance/alarm -d '{{"action":1,"alarm":1,"memberID":1}}'""", f"{ADMIN} alarm disarm"),
        "has joined or changed": tuple(f"{ADMIN} member update {own_id:x} --peer-urls=http://10.0.0.1:2380{more}"
                                       for more in (",http://10.0.0.1:2", "")),
        "no etcdutl or etcdctl of etcd 3.4": moved("/usr/bin/etcdctl"),
        "no etcdutl of etcd 3.7": tool(f"ln -s /usr/bin/conclavectl {etcdutl}"),
        "has not written a database and a WAL for etcd": tool(f"cp /usr/bin/conclavectl {etcdutl}"),
        "install etcd again": moved("/usr/bin/etcd"),
        "mount its disk": moved(MEMBER),
        "no longer kept from starting": moved("/etc/systemd/system/etcd.service.d/zz-conclave-adopted.conf"),
        "of its quota": setting("ETCD_QUOTA_BACKEND_BYTES=10000"),
        "would split the cluster": setting("ETCD_FORCE_NEW_CLUSTER=true"),
        "now has its data in /srv/other": setting("ETCD_DATA_DIR=/srv/other"),
        "not enough disk space": (f"mount -t tmpfs -o size=50m none {MEMBER}", f"umount {MEMBER}"),
    }.items():
        s.n1.wait(cause)
        expect_in(text, s.n1.sh(COMMAND, status=1))
        s.n1.wait(cure)
        expect(f"the refusal {text!r} has changed something", s.n1.sh(FILES) == before)
    expect_in("needs --undo", s.n1.sh("conclave adopt --keep-writes", status=2))
    expect_in("add --yes", s.n1.sh(f"conclave adopt {BACK}", status=1))
    expect_in("no member runs etcd", s.n1.sh(f"{COMMAND} --from /etc/passwd", status=1))
    plan = adopt(s.n1, f"{BACK} --dry-run")
    expect(str(plan), (plan["state"], plan["loses_writes"]) == ("planned", False))
    expect("the dry run has changed something", s.n1.sh(FILES) == before)


def waiting_hosts_serve_and_can_cancel(s):
    expect("the members to wait for", waits_for(adopt(s.n1, BACK)) == ["n2", "n3"])
    s.n1.sh("grep 'The rehearsal took [0-9.]* s' log")
    expect("the member to wait for", waits_for(adopt(s.n2, BACK)) == ["n3"])
    s.write()
    s.n1.sh("conclavectl --endpoints 10.0.0.1:2379 --user root:secret endpoint health")
    for command, status in (("status --timeout=30s", 1), ("doctor --sample=0", None)):
        expect_in("--undo` again", s.n1.sh(f"conclave {command}", status=status))
    expect_in("cancel with `conclave adopt`", s.n1.sh(f"conclave adopt {DISCARD} --yes", status=1))
    expect("the cancellation", adopt(s.n2)["state"] == "adopted")
    s.expect_everything("conclave")
    s.n2.sh("grep Canceling log")
    s.n1.sh("! systemctl is-failed conclave-adopt")


def freeze_that_no_host_remembers_is_canceled(s):
    def activate(host, row):
        response = host.sh("curl -sSf --unix-socket /run/conclave/admin.sock http://localhost/v3/maintenance/alarm "
                           f"""-d '{{"action":1,"alarm":{row}}}'""")
        return {found["alarm"] for found in json.loads(response)["alarms"]}

    state, ready, frozen = 0x46520000, 0x46520001, 0x46520002  # lib/proto/freeze.h
    expect("the host counts as ready", ready in activate(s.n3, ready))
    expect("the cancellation", adopt(s.n3)["state"] == "adopted")
    expect("the others would pause writes for a host that takes no part", ready not in activate(s.n3, state))
    for host, row in (*((host, ready) for host in s.hosts), (s.n1, frozen)):
        activate(host, row)
    expect_in("no leader", s.n1.sh(f"{ADMIN} put frozen x", status=1))
    for command, status in (("status", 2), ("doctor --sample=0", 2)):
        expect_in("writes are paused", s.n1.sh(f"conclave {command}", status=status))
    expect("the cancellation", adopt(s.n1)["state"] == "adopted")
    s.write()


def discarding_is_called_off(s):
    advice = "`conclave adopt` starts Conclave again"
    expect_in(advice, s.n3.sh(f"conclave adopt {DISCARD} --yes"))
    expect_in(advice, s.n3.sh(COMMAND, status=1))
    adopt(s.n3)
    s.expect_everything("conclave")


def failed_restore_cancels_for_all(s):
    s.n1.sh("""cp /usr/bin/etcdctl /root/etcdctl
               printf '#!/bin/sh\\ntest -e /root/broken && { echo out of order >&2; exit 1; }\\nexec /root/etcdctl "$@"' \\
                   >/usr/bin/etcdctl""")
    at_once(s.hosts[:2], lambda host: adopt(host, BACK))
    s.n1.sh("touch /root/broken")
    expect_in("canceled by another host", s.n3.sh(COMMAND, status=1))
    s.n1.wait("journalctl -u conclave-adopt | grep 'out of order'")
    s.n1.sh("mv /root/etcdctl /usr/bin")
    s.expect_everything("conclave")
    s.write()


def full_disk_cancels_for_all(s):
    """n1's restore fills the disk of its member, and fails when writes have stalled that."""
    s.n1.sh(f"""systemctl stop conclave; cp -a /var/lib/conclave /root/data; mount -t tmpfs -o size=500m none /var/lib/conclave
                cp -a /root/data/. /var/lib/conclave; rm -r /root/data; systemctl start conclave
                cp /usr/bin/etcdctl /root/etcdctl; cat >/usr/bin/etcdctl <<'END'
#!/bin/sh
test -e /root/full || exec /root/etcdctl "$@"
cat /dev/zero >>/var/lib/conclave/for-etcd.db
while {ADMIN} --command-timeout=2s get app/a; do yes | head -c 1000000 | {ADMIN} --command-timeout=2s put large; done >/dev/null 2>&1
touch /root/stalled; exit 1
END""")
    s.n1.wait(f"{ADMIN} get app/a")
    earlier = s.n1.exits(1)
    with Writer(s):
        at_once(s.hosts[:2], lambda host: adopt(host, BACK))
        s.n1.sh("touch /root/full")
        s.n3.sh(COMMAND, status=None)
        s.expect_everything("conclave")
        s.await_write()
    # A daemon that cannot start on the full disk exits, and is started again.
    s.planned_exits += s.n1.exits(1) - earlier
    s.n1.sh("""test -e /root/stalled; mv /root/etcdctl /usr/bin; systemctl stop conclave; cp -a /var/lib/conclave /root/data
               umount /var/lib/conclave; rm -r /var/lib/conclave; mv /root/data /var/lib/conclave; systemctl start conclave""")
    s.n1.wait(f"{ADMIN} get app/a")


def export_that_cannot_be_recorded_cancels_for_all(s):
    at_once(s.hosts[:2], lambda host: adopt(host, BACK))
    s.n1.sh("mkdir /etc/conclave/adoption.json.tmp")
    expect_in("canceled by another host", s.n3.sh(COMMAND, status=1))
    s.n1.wait("journalctl -u conclave-adopt | grep 'remove the cause, and run `conclave adopt`'")
    s.n1.sh("rmdir /etc/conclave/adoption.json.tmp; conclave adopt")
    s.expect_everything("conclave")
    s.write()


def export_that_disappears_cancels_for_all(s):
    at_once(s.hosts[:2], lambda host: adopt(host, BACK))
    s.n1.sh("""printf '#!/bin/sh\\nrm /var/lib/etcd/default/member/returning.tmp/member/snap/db\\n' >/usr/local/bin/chown
               chmod +x /usr/local/bin/chown""")
    expect_in("canceled by another host", s.n3.sh(COMMAND, status=1))
    s.n1.sh("rm /usr/local/bin/chown")
    s.n1.wait("journalctl -u conclave-adopt | grep 'the restored data is not in'")
    s.expect_everything("conclave")
    s.write()


def cancellation_outlasts_a_reboot(s):
    """n1's member stops in step 2, so its host cannot tell the others."""
    at_once(s.hosts[:2], lambda host: adopt(host, BACK))
    s.n1.sh("""cp /usr/bin/etcdctl /root/etcdctl; cat >/usr/bin/etcdctl <<'END'
#!/bin/sh
test -e /root/failed-2 && systemctl stop conclave
test -e /root/failed-1 && touch /root/failed-2
touch /root/failed-1; exit 1
END""")
    s.n3.sh(COMMAND, status=None)
    s.n1.wait("grep gives_up /etc/conclave/adoption.json")
    s.n1.sh("mv /root/etcdctl /usr/bin; sync")
    s.n1.power_off()
    s.n1.boot()
    s.expect_everything("conclave")
    s.write()


def host_that_is_always_late_cancels_for_all(s):
    """n3's restore ends only when writes continue."""
    s.n3.sh(f"""cp /usr/bin/etcdctl /root/etcdctl
                printf '#!/bin/sh\\nuntil {ADMIN} put late x >&2; do sleep .2; done\\nexec /root/etcdctl "$@"' >/usr/bin/etcdctl""")
    for host in s.hosts[:2]:
        adopt(host, BACK)
        host.sh("""systemctl stop conclave-adopt; sed -i '/export_timeout_ms/s/[0-9]\\+/1000/' /etc/conclave/adoption.json
                   systemctl start conclave-adopt""")
    s.n3.sh(f"timeout 200 {COMMAND}", status=None)
    s.expect_everything("conclave")
    for text in ("may be 8 s longer", "writes were paused 4 times"):
        eventually(f"a host logs {text!r}", lambda t=text: any(t in host.journal("-u", "conclave-adopt") for host in s.hosts[:2]))
    s.n3.sh("mv /root/etcdctl /usr/bin")
    s.write()


def kill_while_frozen(host):
    """The first restore is the rehearsal."""
    kill_before(host, "chown", "*member/returning.tmp", COMMAND, "! mkdir /run/rehearsed")


def return_survives_kills_and_reboots(s):
    old = f"cd {MEMBER}; sha256sum <$(ls -d snap/db set-aside-*/snap/db 2>/dev/null | head -1)"
    before = s.n1.sh(old)
    with Writer(s):
        at_once(s.hosts[:2], lambda host: adopt(host, BACK))
        s.n1.power_off()
        s.n1.boot()
        # Until its reboot, n3 has no unit to continue for the killed command. The others resume writes without it.
        s.n3.sh("""cd /run/systemd/system; mkdir conclave-adopt.service.d
                   printf '[Unit]\\nConditionPathExists=/absent' >conclave-adopt.service.d/off.conf; systemctl daemon-reload""")
        count_freezes = "journalctl -u conclave | grep 'refusing writes' | wc -l"
        earlier = int(s.n3.sh(f"journalctl --sync; {count_freezes}"))
        kill_while_frozen(s.n3)
        s.n1.wait("journalctl -b -u conclave-adopt | grep 'Writes are paused'")
        s.n3.wait(f"{count_freezes} | grep -x {earlier + 1}")
        ctl(s.hosts, "get", "app/a")
        s.await_write()
        kill_before(s.n3, "systemctl", "stop*conclave.service", COMMAND)
        expect_in("for good", s.n3.sh("conclave adopt --yes", status=1))
        s.n3.sh(f"mount -t tmpfs none {MEMBER}")  # This looks like the mount point of a disk that is late.
        expect_in("is a disk not mounted", s.n3.sh(COMMAND, status=1))
        s.n3.sh(f"umount {MEMBER}")
        kill_before(s.n3, "systemctl", "daemon-reload", COMMAND)
        s.n3.power_off()
        s.n3.boot()
        s.await_write()
    s.expect_everything("etcd")
    s.expect_new_cluster()
    expect("a repetition", adopt(s.n3, BACK)["state"] == "undone")
    expect("etcd's old database is not kept", s.n1.sh(old) == before)
    s.n2.sh("ls /srv/etcd/wal/*.wal /srv/etcd/wal/set-aside-*/*.wal /var/lib/conclave/set-aside-*/member/db")
    for host in s.hosts:
        wrong = host.sh(f"find {MEMBER} /srv/etcd/* -name 'set-aside-*' -prune -o \\( ! -user etcd -o -perm /077 \\) -print "
                        "2>/dev/null | grep -v '\\.snap$' || true")
        expect(f"owners or modes: {wrong}", wrong == "")
    return f"{len(s.acknowledged)} writes"


def return_without_n3(s):
    s.write()
    for host in s.hosts[:2]:
        expect_in("n3", waits_for(adopt(host, BACK)))
    eventually("a write", s.write)
    expect("the result", adopt(s.n1, f"{BACK} --skip-wait")["state"] == "undone")
    s.expect_everything("etcd", s.hosts[:2])
    s.expect_new_cluster()
    s.write()


def leave_n3_behind(s):
    s.n3.power_off()
    return_without_n3(s)
    s.n3.boot()
    s.n3.wait(f"{COMMAND} 2>&1 | grep 'add --from FILE'")


def host_that_began_to_discard_follows_too(s):
    s.adopt_all()
    expect("the members to wait for", waits_for(adopt(s.n3, DISCARD)) == ["n1", "n2"])
    return_without_n3(s)
    s.n3.wait("systemctl is-failed conclave-adopt")
    expect_in("add --from FILE", s.n3.sh(f"conclave adopt {DISCARD} --yes", status=1))
    s.n3.sh("! systemctl is-active etcd")
    s.n3.receive(max((s.n1.root / "var/lib/conclave").glob("set-aside-*/for-etcd.db"), key=os.path.getmtime), "/root")
    expect("the result", adopt(s.n3, f"{BACK} --from for-etcd.db")["state"] == "undone")
    s.expect_everything("etcd")


def lost_host_follows_later(s):
    """The others are adopted again before it does."""
    s.adopt_all()
    s.n3.sh(f"{ADMIN} snapshot save /root/older.db")
    leave_n3_behind(s)
    for command, status in (("adopt --yes", 1), (f"adopt {DISCARD} --yes", 1), ("status", 2), ("doctor --sample=0", 2)):
        text = s.n3.sh(f"conclave {command}", status=status)
        expect(text, re.search("stop conclave.service here, .* add --from FILE", text))
    expect_in("FAILED: way-back", text)
    at_once(s.hosts[:2], lambda host: adopt(host, "--data-dir /var/lib/conclave"))
    s.expect_everything("conclave", s.hosts[:2])
    absent = [(member["name"], member["state"]) for member in adopt(s.n1)["waiting_for"]]
    expect(str(absent), [state for _, state in absent] == ["in another cluster"])
    expect_in("add --from FILE", s.n3.sh(COMMAND, status=1))
    s.n3.sh("systemctl stop conclave")
    expect_in("no member runs an etcd that was restored from", s.n3.sh(f"{COMMAND} --from older.db", status=1))
    last = max((s.n1.root / "var/lib/conclave").glob("set-aside-*/for-etcd.db"), key=os.path.getmtime)
    s.n3.receive(last, "/root")
    expect("the result", adopt(s.n3, f"{BACK} --from for-etcd.db")["state"] == "undone")
    s.n3.wait(f"curl -sSf -m 5 http://{s.n3.address}:2380/version")
    adopt(s.n3, "--data-dir /var/lib/conclave")
    s.expect_everything("conclave")


def lost_host_is_replaced(s):
    leave_n3_behind(s)
    expect("the result", adopt(s.n3, f"{DISCARD} --skip-wait")["state"] == "undone")
    expect_in("replace its member with etcdctl", s.n3.sh(f"{COMMAND} --from for-etcd.db", status=1))
    s.n3.wait(f"curl -sSf -m 5 http://{s.n3.address}:2380/version")
    text = s.n3.sh("conclave adopt --yes --data-dir /var/lib/conclave", status=1)
    expect(text, re.search("in another cluster.*replace its member with etcdctl(?s:.*)nothing was adopted", text))
    s.n3.sh("""systemctl stop etcd; mv /var/lib/etcd/default /var/lib/etcd/old
               echo ETCD_INITIAL_CLUSTER_STATE=existing >>/etc/default/etcd""")
    peer_url = f"http://{s.n3.address}:2380"
    member_id = next(line for line in ctl(s.hosts[:2], "member", "list").splitlines() if peer_url in line).split(",")[0]
    ctl(s.hosts[:2], "member", "remove", member_id)
    eventually("the new member", lambda: "added to cluster" in ctl(s.hosts[:2], "member", "add", "n3", f"--peer-urls={peer_url}"))
    s.n3.sh("systemctl start etcd; mv /etc/conclave/adoption-undone /root")
    s.expect_everything("etcd")


def all_return_at_once_and_lose_their_commands(s):
    s.adopt_all()
    if "CLUSTER_ETCD" in os.environ:
        for host in s.hosts:
            for name in ("etcd", "etcdutl"):
                host.receive(Path(os.environ["CLUSTER_ETCD"]).with_name(name), "/usr/bin")
            host.sh("sed -i /ENABLE_V2/d /etc/default/etcd")
    with Writer(s):
        at_once(s.hosts, kill_while_frozen)
        at_once(s.hosts, lambda host: host.wait("systemctl is-active etcd"))
        s.await_write()
    s.expect_everything("etcd")
    s.expect_new_cluster()
    return s.n1.sh("etcd --version").splitlines()[0]


STEPS = [
    cluster_is_adopted_and_changed,
    refusals_change_nothing,
    waiting_hosts_serve_and_can_cancel,
    freeze_that_no_host_remembers_is_canceled,
    discarding_is_called_off,
    failed_restore_cancels_for_all,
    full_disk_cancels_for_all,
    export_that_cannot_be_recorded_cancels_for_all,
    export_that_disappears_cancels_for_all,
    cancellation_outlasts_a_reboot,
    host_that_is_always_late_cancels_for_all,
    return_survives_kills_and_reboots,
    host_that_began_to_discard_follows_too,
    lost_host_follows_later,
    lost_host_is_replaced,
    all_return_at_once_and_lose_their_commands,
]


@scenario(STEPS)
def test_adopt_return():
    live("adopt-return", Site, STEPS)
