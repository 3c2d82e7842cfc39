"""Three members of etcd with TLS, authentication and checked load, which move to Conclave and back."""

import hashlib
import random
import time
from pathlib import Path

from tests.hosts import base_system, machines
from tests.hosts.etcd_users import ADDRESSES, APP, PKI, ROOT, Client, LockHolder, Patroni, Writers, key_range
from tests.hosts.machines import at_once, eventually
from tests.hosts.workspace import SCRATCH, run, shell
from tests.lib import expect
from tests.lib.wire import b64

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
    systemctl enable etcd"""

ADOPT, RETURN = "adopt --yes", "adopt --undo --yes"
# A unit that is about to start is not active yet.
UNIT_IS_IDLE = "systemctl show -p ActiveState -p Job conclave-adopt | grep -Ecx 'ActiveState=(inactive|failed)|Job=' | grep -x 2"
IS_FINISHED = {
    ADOPT: f"systemctl is-active conclave && {UNIT_IS_IDLE} && ! systemctl is-enabled conclave-adopt",
    RETURN: f"test ! -e /etc/conclave/adoption.json && {UNIT_IS_IDLE} && ! systemctl is-active conclave",
}


class Site(machines.Site):
    """`etcd` is a directory with the programs of another release. `patience_s` is the timeout of Patroni and the lock,
    for which Patroni's default of 10 s would assert a speed."""

    def __init__(self, groups, megabytes, etcd="", patience_s=30):
        super().__init__(groups, ["n1", "n2", "n3"], base_system.with_etcd())
        self.megabytes, self.etcd, self.patience_s = megabytes, etcd, patience_s
        self.state = self.writers = self.patroni = self.lock = None
        self.lease, self.changes = 0, 0

    def read_state(self, address):
        """All that the writers do not change, with a digest for the bulk of the keys."""
        client, digest = Client(address), hashlib.sha256()
        for record in client.records("bulk/"):
            digest.update(repr((*record[:2], sorted(record[2].items()))).encode())
        users = client.call("auth/user/list")["users"]
        return {"bulk": digest.hexdigest(), "keys": list(client.records("fixed/")),
                "history": client.call("kv/range", key=b64("fixed/changed"), revision=2)["kvs"],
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
        client.call("kv/put", key=b64(f"fixed/leased{self.changes}"), lease=self.lease)
        client.call("kv/put", key=b64("fixed/changed"), value=b64(name))
        client.call("auth/user/add", name=name, password=name)
        client.call("auth/user/grant", user=name, role="app")
        self.state = self.read_state(ADDRESSES[0])

    def verify(self):
        self.writers.advance()
        for address in ADDRESSES:
            state = self.read_state(address)
            expect(f"{address} has {state}\ninstead of {self.state}", state == self.state)
            Client(address, (f"user{self.changes}",) * 2).call("kv/range", key=b64("app/a"))
        return self.writers.verify()

    def move(self, action):
        """Calls action(host) on all hosts under load. Returns the pauses, and the time that it all took."""
        with self.writers.hurry():
            began = time.monotonic()
            at_once(self.hosts, action)
        return *self.writers.pauses(began), time.monotonic() - began


def holds(host, condition):
    return host.sh(f"if {{ {condition}; }} >/dev/null 2>&1; then echo yes; fi").strip() == "yes"


def complete(command, host):
    """The command's connection drops as soon as it has printed something."""
    host.sh(f"""rm -f out; setsid conclave {command} >out 2>&1 & pid=$!
                while kill -0 $pid 2>/dev/null; do test ! -s out || kill -HUP -- -$pid 2>/dev/null || true; sleep 0.2; done
                cat out >>log; wait $pid || {{ tail -30 log; false; }}""")
    eventually(f"conclave-adopt on {host.name}", lambda: holds(host, UNIT_IS_IDLE), timeout_s=600, pause_s=0.2)
    expect(lambda: f"{host.name}: {host.sh('tail log; journalctl -n 20 -u conclave-adopt')}", holds(host, IS_FINISHED[command]))


def fill(s):
    rng, count = random.Random(1), s.megabytes * 1000000 // VALUE_BYTES
    firsts = range(0, count, PUTS_PER_TXN)

    def put_share(index):
        client = Client(ADDRESSES[index], user=None)
        for first in firsts[index::3]:
            puts = [{"request_put": {"key": b64(f"bulk/{i:08}"), "value": b64(rng.randbytes(VALUE_BYTES))}}
                    for i in range(first, first + PUTS_PER_TXN)]
            eventually("a transaction", lambda puts=puts: client.call("kv/txn", success=puts)["succeeded"])

    at_once(range(3), put_share)


def etcd_has_data_and_clients(s):
    PKI.mkdir()
    shell(CERTIFICATES, cwd=PKI)
    library = SCRATCH / "kill_at.so"
    run(["cc", "-shared", "-fPIC", "-o", library, Path(__file__).with_name("kill_at.c")])

    def prepare(host):
        host.boot()
        host.receive(PKI, "/etc")
        host.receive(library, "/root/")
        host.sh(DEBIAN_ETCD.format(address=host.address))
        if s.etcd:
            for program in Path(s.etcd).glob("etcd*"):
                host.receive(program, "/usr/bin/")
        host.sh("systemctl start --no-block etcd")

    at_once(s.hosts, prepare)
    client = Client(ADDRESSES[0], user=None)
    eventually("etcd", lambda: "header" in client.call("kv/put", key=b64("fixed/changed"), value=b64("first")))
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
