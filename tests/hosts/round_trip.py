"""Three members of etcd with TLS and authentication are adopted and returned under checked load: once undisturbed, with
Patroni and a lock, and then with the commands and their unit killed at seeded points.

ROUND_TRIP_SEEDS=1,2,3 takes other seeds, ROUND_TRIP_MEGABYTES more data, and ROUND_TRIP_ETCD a directory with the
programs of another release of etcd."""

import hashlib
import os
import random
import re
import time
from functools import partial
from pathlib import Path

from tests.hosts import machines
from tests.hosts.etcd_users import (ADDRESSES, APP, PKI, ROOT, Client, LockHolder, Patroni, Watchers, Writers, encode,
                                    key_range)
from tests.hosts.machines import SCRATCH, at_once, wait_for
from tests.hosts.packages import run, shell
from tests.lib import expect

SEEDS = [int(seed) for seed in os.environ.get("ROUND_TRIP_SEEDS", "1").split(",")]
VALUE_BYTES, PUTS_PER_TXN = 1000, 125

# The members' certificate is as Kubernetes' manual makes it. etcd's JSON gateway refuses a client with a common name.
CERTIFICATES = """
    key='-newkey rsa:2048 -nodes'; signed='-CA ca.pem -CAkey ca.key -addext basicConstraints=CA:FALSE'
    openssl req -x509 $key -subj /CN=ca -keyout ca.key -out ca.pem
    openssl req -x509 $key -subj /O=clients -keyout client.key -out client.pem $signed
    openssl req -x509 $key -subj /CN=member -keyout member.key -out member.pem $signed \\
        -addext keyUsage=keyEncipherment,dataEncipherment -addext extendedKeyUsage=serverAuth,clientAuth \\
        -addext subjectAltName=IP:10.0.0.1,IP:10.0.0.2,IP:10.0.0.3"""

DEBIAN_ETCD = """
    ln -s /dev/null /run/systemd/system/etcd.service; dpkg -i /opt/etcd/*.deb; rm /run/systemd/system/etcd.service
    chown -R etcd /etc/pki
    cat >/etc/default/etcd <<EOF
ETCD_LISTEN_CLIENT_URLS=https://{address}:2379
ETCD_ADVERTISE_CLIENT_URLS=https://{address}:2379
ETCD_LISTEN_PEER_URLS=https://{address}:2380
ETCD_INITIAL_ADVERTISE_PEER_URLS=https://{address}:2380
ETCD_INITIAL_CLUSTER=n1=https://10.0.0.1:2380,n2=https://10.0.0.2:2380,n3=https://10.0.0.3:2380
ETCD_QUOTA_BACKEND_BYTES=8589934592
ETCD_BCRYPT_COST=4
EOF
    for port in '' PEER_; do
        for setting in CERT_FILE=/etc/pki/member.pem KEY_FILE=/etc/pki/member.key TRUSTED_CA_FILE=/etc/pki/ca.pem \\
            CLIENT_CERT_AUTH=true; do echo ETCD_$port$setting; done
    done >>/etc/default/etcd
    mkdir -p /etc/systemd/system/conclave-adopt.service.d
    printf '[Service]\\nEnvironmentFile=-/run/kill_at\\nRestart=no\\n' \\
        >/etc/systemd/system/conclave-adopt.service.d/kill_at.conf
    systemctl daemon-reload; systemctl enable etcd"""

ADOPT, RETURN = "adopt --yes", "adopt --undo --keep-writes --yes"
# A unit that is about to start is not active yet.
UNIT_IS_IDLE = "systemctl show -p ActiveState -p Job conclave-adopt | grep -Ecx 'ActiveState=(inactive|failed)|Job=' | grep -x 2"
IS_FINISHED = {
    ADOPT: f"systemctl is-active conclave && {UNIT_IS_IDLE} && ! systemctl is-enabled conclave-adopt",
    RETURN: f"test ! -e /etc/conclave/adoption.json && {UNIT_IS_IDLE} && ! systemctl is-active conclave",
}


class Site(machines.Site):
    def __init__(self, groups):
        super().__init__(groups, ["n1", "n2", "n3"])
        self.megabytes = int(os.environ.get("ROUND_TRIP_MEGABYTES", "10"))
        self.patience_s = 30  # of Patroni and the lock; its default of 10 s would assert a speed
        self.state = self.writers = self.patroni = self.lock = None
        self.lease, self.changes = 0, 0

    def read_state(self, address):
        """All that the writers do not change, with a digest for the bulk of the keys."""
        client, digest = Client(address), hashlib.sha256()
        for record in client.records("bulk/"):
            digest.update(repr((*record[:2], sorted(record[2].items()))).encode())
        users = client.call("auth/user/list")["users"]
        return {"bulk": digest.hexdigest(), "keys": list(client.records("fixed/")),
                "history": client.call("kv/range", key=encode("fixed/changed"), revision=2)["kvs"],
                "lease": client.call("lease/timetolive", ID=self.lease)["grantedTTL"],
                "users": {user: client.call("auth/user/get", name=user).get("roles") for user in users},
                "permissions": client.call("auth/role/get", role="app")["perm"]}

    def change_state(self):
        """Each server gets changes of every kind, which the next one must have."""
        self.changes += 1
        client, name = Client(ADDRESSES[0]), f"user{self.changes}"
        if self.lease:
            client.call("lease/revoke", ID=self.lease)
        self.lease = client.call("lease/grant", TTL=10000 + self.changes)["ID"]
        client.call("kv/put", key=encode(f"fixed/leased{self.changes}"), lease=self.lease)
        client.call("kv/put", key=encode("fixed/changed"), value=encode(name))
        client.call("auth/user/add", name=name, password=name)
        client.call("auth/user/grant", user=name, role="app")
        self.state = self.read_state(ADDRESSES[0])

    def verify(self):
        self.writers.advance()
        for address in ADDRESSES:
            state = self.read_state(address)
            expect(f"{address} has {state}\ninstead of {self.state}", state == self.state)
            Client(address, (f"user{self.changes}",) * 2).call("kv/range", key=encode("app/a"))
        return self.writers.verify()

    def move(self, action):
        """Calls action(host) on all hosts under load. Returns the pauses, and the time that it all took."""
        self.writers.advance()
        began = time.monotonic()
        at_once(self.hosts, action)
        self.writers.advance()
        return *self.writers.pauses(began), time.monotonic() - began


def holds(host, condition):
    return host.sh(f"if {{ {condition}; }} >/dev/null 2>&1; then echo yes; fi").strip() == "yes"


def complete(command, host):
    """The command's connection drops as soon as it has printed something."""
    host.sh(f"""rm -f out; setsid conclave {command} >out 2>&1 & pid=$!
                while kill -0 $pid 2>/dev/null; do test ! -s out || kill -HUP -- -$pid 2>/dev/null || true; sleep 0.2; done
                cat out >>log; wait $pid || {{ tail -30 log; false; }}""")
    wait_for(f"conclave-adopt on {host.name}", lambda: holds(host, UNIT_IS_IDLE), 600)
    expect(lambda: f"{host.name}: {host.sh('tail log; journalctl -n 20 -u conclave-adopt')}", holds(host, IS_FINISHED[command]))


def complete_despite_kills(command, seed, kills, host):
    """Kills the command and its unit before a seeded step, and then repeats the command or reboots the host."""
    rng, reach = random.Random(f"{seed} {host.name} {command}"), 8
    while not holds(host, IS_FINISHED[command]):
        reach += reach // 3
        expect(f"seed {seed}: `conclave {command}` makes no progress on {host.name}", reach < 100000)
        status = host.sh(f"""
            printf 'LD_PRELOAD=/root/kill_at.so\\nKILL_PARENT=1\\nKILL_AT={rng.randint(1, reach)}\\n' >/run/kill_at
            KILL_AT={rng.randint(1, reach)} KILL_PARENT=$$ LD_PRELOAD=/root/kill_at.so conclave {command} >>log 2>&1 &&
                echo 0 || echo $?""").split()[-1]
        expect(f"seed {seed}, {host.name}: {command}: {host.sh('tail -30 log')}", status in ("0", "137"))
        wait_for(f"conclave-adopt on {host.name}", lambda: holds(host, UNIT_IS_IDLE), 600)
        if status == "137" or holds(host, "systemctl is-failed conclave-adopt"):
            kills.append(host.name)
            if rng.random() < 0.05:
                host.power_off()
                host.boot()
    host.sh("rm -f /run/kill_at")


def describe(pauses):
    return "no write for {:.2f} s, none at one member for {:.2f} s, {:.0f} s in all".format(*pauses)


def fill(s):
    rng, count = random.Random(1), s.megabytes * 1000000 // VALUE_BYTES
    firsts = range(0, count, PUTS_PER_TXN)

    def put_share(index):
        client = Client(ADDRESSES[index], user=None)
        for first in firsts[index::3]:
            puts = [{"request_put": {"key": encode(f"bulk/{i:08}"), "value": encode(rng.randbytes(VALUE_BYTES))}}
                    for i in range(first, first + PUTS_PER_TXN)]
            wait_for("a transaction", partial(client.call, "kv/txn", success=puts))

    at_once(range(3), put_share)


def etcd_has_data_and_clients(s):
    PKI.mkdir()
    shell(CERTIFICATES, cwd=PKI)
    library = SCRATCH / "kill_at.so"
    run(["cc", "-shared", "-fPIC", "-o", library, Path(__file__).with_name("kill_at.c")])

    def prepare(host):
        host.boot()
        host.install()
        host.receive(PKI, "/etc")
        host.receive(library, "/root/")
        host.sh(DEBIAN_ETCD.format(address=host.address))
        if other := os.environ.get("ROUND_TRIP_ETCD"):
            for program in Path(other).glob("etcd*"):
                host.receive(program, "/usr/bin/")
        host.sh("systemctl start --no-block etcd")

    at_once(s.hosts, prepare)
    client = Client(ADDRESSES[0], user=None)
    wait_for("etcd", lambda: client.call("kv/put", key=encode("fixed/changed"), value=encode("first")))
    fill(s)
    for name, password in (ROOT, APP):
        client.call("auth/user/add", name=name, password=password)
        client.call("auth/role/add", name=name)
        client.call("auth/user/grant", user=name, role=name)
    client.call("auth/user/add", name="member", password="unused")
    client.call("auth/user/grant", user="member", role="app")
    for prefix in ("app/", "/patroni/"):
        client.call("auth/role/grant", name="app", perm={"permType": "READWRITE", **key_range(prefix)})
    client.call("auth/enable")
    s.writers, s.patroni, s.lock = Writers(), Patroni(s.patience_s), LockHolder("lock", s.patience_s)


def move_unnoticed(s, command):
    """The move must not wait for a unit that is bound to the old server, and never finishes its stop."""
    old = "etcd.service" if command == ADOPT else "conclave.service"
    s.n2.sh(f"systemd-run --collect --unit bound -p BindsTo={old} -p After={old} -p TimeoutStopSec=infinity "
            "-p 'ExecStop=/bin/sleep inf' sleep inf")
    s.change_state()
    pauses = s.move(partial(complete, command))
    s.n2.sh("grep 'to Wants= first: bound.service' out")
    expect("the bound unit is not stopping", s.n2.show("ActiveState", "bound") == "deactivating")
    s.n2.sh("systemctl kill --signal=KILL bound")
    s.n2.wait("systemctl show -p LoadState bound | grep not-found")
    s.lock.expect_held()
    s.patroni.await_leading()
    expect(lambda: f"Patroni has demoted:\n{s.patroni.log_until_demotion()}", not s.patroni.demotions())
    return f"{s.verify()} writes; {describe(pauses)}"


def adoption_goes_unnoticed(s):
    watchers = Watchers()
    watchers.expect_event("before the adoption")
    remark = move_unnoticed(s, ADOPT)
    watchers.expect_event("after the adoption")
    watchers.end()
    for host in s.hosts:
        expect(f"{host.name}'s etcd got SIGTERM", not re.search("received (terminated )?signal", host.sh("journalctl -u etcd")))
        expect(f"{host.name} converted during the pause", "the pause grows" not in host.sh("cat log") + host.journal())
    return remark


def return_goes_unnoticed(s):
    s.n1.sh("systemd-run --unit dependent -p Requires=conclave.service -p After=conclave.service sleep inf")
    remark = move_unnoticed(s, RETURN)
    s.n1.sh("systemctl is-active dependent; systemctl stop dependent")
    for host in s.hosts:
        host.sh("! systemctl is-failed conclave")
    return remark


def patroni_and_the_lock_end(s):
    """A killed command can prolong the pause beyond any TTL."""
    s.lock.end()
    s.patroni.end()


def move_despite_kills(command, seed, s):
    kills = []
    s.change_state()
    s.move(partial(complete_despite_kills, command, seed, kills))
    expect("nothing was killed", kills)
    return f"{s.verify()} writes; {len(kills)} kills"


def killed(name, command, seed):
    step = partial(move_despite_kills, command, seed)
    step.__name__ = f"{name}_is_killed_with_seed_{seed}"
    return step


STEPS = [
    etcd_has_data_and_clients,
    adoption_goes_unnoticed,
    return_goes_unnoticed,
    patroni_and_the_lock_end,
    *(killed(name, command, seed) for seed in SEEDS for name, command in (("adoption", ADOPT), ("return", RETURN))),
]
