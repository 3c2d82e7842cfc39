"""From Debian's etcd to managed certificates and a fourth member, under checked load. One cluster has its own CAs, CN
users, JWT, host names and unusual ports, and the other one has plain HTTP."""

import http.client
import json
import re
import ssl

from tests.hosts import base_system, machines
from tests.hosts.admin import CONFIG, refuses, secure
from tests.hosts.clients import Client, Load
from tests.hosts.machines import at_once, eventually
from tests.hosts.scenario import live, scenario
from tests.hosts.workspace import SCRATCH, run, shell
from tests.lib import expect, expect_in

PKI = SCRATCH / "pki"
NAMES = "".join(f"10.0.0.{i} db{i}.example\\n" for i in range(1, 5))
ROOT = "--user root:secret"

# etcd's JSON gateway refuses a certificate with a CN, so the load has one without.
CERTIFICATES = """
    issue() { openssl req -x509 -newkey $1 -nodes -subj $2 -keyout $3.key -out $3.pem -CA $4.pem -CAkey $4.key \\
        -addext basicConstraints=CA:FALSE -addext subjectAltName=$5; }
    for ca in ca peer-ca; do openssl req -x509 -newkey rsa:2048 -nodes -subj /CN=$ca -keyout $ca.key -out $ca.pem; done
    issue rsa:2048 /O=etcd server ca IP:10.0.0.1,IP:10.0.0.2,IP:10.0.0.3
    issue rsa:2048 /CN=peer peer peer-ca DNS:db1.example,DNS:db2.example,DNS:db3.example
    issue rsa:2048 /CN=root root ca DNS:root
    issue rsa:2048 /O=load load ca DNS:load
    issue rsa:2048 /CN=root forged peer-ca URI:urn:conclave:member:n1
    openssl ecparam -name prime256v1 -genkey -noout -out jwt.key; chmod 644 *"""

WITH_TLS = """
ETCD_LISTEN_CLIENT_URLS=https://{address}:12379,https://127.0.0.1:12379
ETCD_ADVERTISE_CLIENT_URLS=https://{address}:12379
ETCD_LISTEN_PEER_URLS=https://0.0.0.0:12380
ETCD_INITIAL_ADVERTISE_PEER_URLS=https://db{number}.example:12380
ETCD_INITIAL_CLUSTER=n1=https://db1.example:12380,n2=https://db2.example:12380,n3=https://db3.example:12380
ETCD_INITIAL_CLUSTER_TOKEN=shop
ETCD_CERT_FILE=/etc/pki/server.pem
ETCD_KEY_FILE=/etc/pki/server.key
ETCD_TRUSTED_CA_FILE=/etc/pki/ca.pem
ETCD_CLIENT_CERT_AUTH=true
ETCD_PEER_CERT_FILE=/etc/pki/peer.pem
ETCD_PEER_KEY_FILE=/etc/pki/peer.key
ETCD_PEER_TRUSTED_CA_FILE=/etc/pki/peer-ca.pem
ETCD_PEER_CLIENT_CERT_AUTH=true
ETCD_PEER_CERT_ALLOWED_CN=peer
ETCD_AUTH_TOKEN=jwt,sign-method=ES256,priv-key=/etc/pki/jwt.key
ETCD_BCRYPT_COST=4
"""
PLAIN = """
ETCD_LISTEN_CLIENT_URLS={listen}
ETCD_ADVERTISE_CLIENT_URLS=http://{address}:2379
ETCD_LISTEN_PEER_URLS=http://0.0.0.0:2380
ETCD_INITIAL_ADVERTISE_PEER_URLS=http://{address}:2380
ETCD_INITIAL_CLUSTER=n1=http://10.0.0.1:2380,n2=http://10.0.0.2:2380,n3=http://10.0.0.3:2380
ETCD_AUTO_COMPACTION_RETENTION=168h
ETCD_QUOTA_BACKEND_BYTES=4294967296
"""


class Site(machines.Site):
    def __init__(self, groups):
        super().__init__(groups, ["n1", "n2", "n3", "n4"], base_system.with_etcd(), n4=base_system.with_conclave())
        self.members, self.tokens, self.issued = self.hosts[:3], {}, None


def context(ca, cert, key):
    tls = ssl.SSLContext(ssl.PROTOCOL_TLS_CLIENT)
    tls.load_verify_locations(ca)
    tls.load_cert_chain(cert, key)
    return tls


class MovingClient(Client):
    """Between two requests, it takes up the addresses, port and TLS context in `way`."""

    way = taken = None

    def call(self, method, key):
        if self.taken is not self.way:
            addresses, port, tls = self.taken = self.way
            self.connections = [http.client.HTTPSConnection(address, port, timeout=60, context=tls) if tls else
                                http.client.HTTPConnection(address, port, timeout=60) for address in addresses]
        return super().call(method, key)


class DirectLoad(Load):
    """Three clients on n4 that list all members, and one on each of `local` that knows only 127.0.0.1."""

    def __init__(self, s, port, tls=None, login=None, local=()):
        self.host, self.flags, self.excused = s.n1, ROOT if login else "", set()
        self.ring = [member.address for member in s.members] * 2
        self.moving = [MovingClient(i, s.n4, [], login) for i in range(3)]
        self.clients = self.moving + [Client(3 + i, host, ["127.0.0.1"], login) for i, host in enumerate(local)]
        self.move(port, tls)
        for client in self.clients:
            client.start()
        self.check()

    def move(self, port, tls, addresses=None):
        for i, client in enumerate(self.moving):
            client.way = (addresses or self.ring[i:i + 3], port, tls)


def adopt_etcd(s, settings):
    def prepare(host):
        host.boot()
        host.sh(f"printf '{NAMES}' >>/etc/hosts")
        if PKI.exists():
            host.receive(PKI, "/etc")
        if host in s.members:
            # A wildcard, an explicit loopback address, and neither.
            listen = {"n1": "http://0.0.0.0:2379", "n2": "http://10.0.0.2:2379,http://127.0.0.1:2379"}
            text = settings.format(address=host.address, number=host.name[1],
                                   listen=listen.get(host.name, f"http://{host.address}:2379"))
            host.sh(f"echo '{text}' >/etc/default/etcd; systemctl enable etcd; systemctl start etcd")

    at_once(s.hosts, prepare)
    at_once(s.members, lambda host: host.sh("conclave adopt --yes"))
    at_once(s.members, lambda host: host.wait_for_status("/3"))
    at_once(s.members, lambda host: host.wait("! systemctl is-active conclave-adopt"))  # It may hold the commands' lock.


def etcdctl(host, cert, *words):
    return run(["etcdctl", f"--endpoints=https://{host.address}:12379", f"--cacert={PKI}/ca.pem", f"--cert={PKI}/{cert}.pem",
                f"--key={PKI}/{cert}.key", *words])


def curl(host, url, cert=None):
    """Whether a client that does not verify the server gets a response."""
    flags = f"--cert /etc/pki/{cert}.pem --key /etc/pki/{cert}.key" if cert else ""
    return host.sh(f"curl -sfk -m 30 {flags} {url} >/dev/null && echo yes || true").strip() == "yes"


def cluster_with_own_certificates_is_adopted(s):
    PKI.mkdir()
    shell(CERTIFICATES, cwd=PKI)
    adopt_etcd(s, WITH_TLS)
    for words in ("user add root:secret", "user grant-role root root", "auth enable"):
        etcdctl(s.n1, "root", *words.split())
    s.load = DirectLoad(s, 12379, context(PKI / "ca.pem", PKI / "load.pem", PKI / "load.key"),
                        {"name": "root", "password": "secret"})


def plain_cluster_is_adopted(s):
    adopt_etcd(s, PLAIN)
    at_once(s.members, lambda host: host.sh(f"echo 'replace-after: 10s' >>{CONFIG}"))
    s.load = DirectLoad(s, 2379, local=[s.n2])


def members_get_certificates(s):
    s.tokens = secure(s.n1)
    expect_in("is being secured", s.n1.sh("conclave adopt --undo --yes", status=1))
    refuses(s.n1, "--finish --yes", "the member n3 does not run with a certificate")
    at_once(s.members[1:], lambda host: secure(host, s.tokens["member_tokens"].pop()))
    s.n1.sh("conclave cert issue root")
    s.issued = s.n1.root / "root/root"
    s.n3.sh("systemctl start conclave-proxy; if systemctl is-active conclave-proxy; then false; fi")


def ports_admit_nobody_new(s):
    s.n1.receive(s.issued / "client.pem", "/etc/pki/issued.pem")
    s.n1.receive(s.issued / "client.key", "/etc/pki/issued.key")
    clients, peers = "://10.0.0.2:12379/version", "://10.0.0.2:12380/members"
    for url, accepted in ((clients, ["root", "issued"]), (peers, ["peer"])):
        found = [cert for cert in (None, "root", "peer", "forged", "issued") if curl(s.n1, "https" + url, cert)]
        expect(f"{url} accepts {found}", found == accepted)
        expect(f"{url} accepts plain HTTP", not curl(s.n1, "http" + url))
    expect("a peer's certificate counts from another host", not curl(s.n4, "https" + peers, "peer"))
    expect_in("root", etcdctl(s.n2, "root", "user", "list"))


def plain_clients_move(s):
    def idle_s():
        text = s.n2.sh("conclave secure --finish 2>&1", status=1)
        expect_in("no way back to etcd", text)
        return int(re.search(r"- 10\.0\.0\.4, last (\d+) s ago", text)[1])

    idle_s()
    s.load.move(2379, context(s.issued / "ca.pem", s.issued / "client.pem", s.issued / "client.key"))
    eventually("the old clients to be gone", lambda: idle_s() >= 3)


def clients_with_certificates_move(s):
    """The members' own certificates lack the names, and the managed ones have nothing else. So the clients go to a proxy."""
    s.n4.sh(f"conclave join --proxy {s.tokens['proxy_token']}")
    refuses(s.n2, "--finish", "- 10.0.0.4, last ")
    s.load.move(2379, None, ["127.0.0.1"])


def cluster_finishes(s):
    expect("the members", sorted(secure(s.n2, "--finish --yes")["members"]) == ["n1", "n2", "n3"])
    for host in s.members:
        host.wait("test $(systemctl is-enabled conclave-secure.path) = disabled")
        if PKI.exists():
            expect(f"{host.name} admits programs without a certificate", not curl(host, "http://127.0.0.1:2379/version"))
            host.sh(f"""grep 'proxy: "off"' {CONFIG}; sed -i '/proxy: "off"/d' {CONFIG}; systemctl start conclave-proxy""")
        text = host.sh(f"cat {CONFIG}")
        expect(text, not re.search("cors|securing|encrypt|proxy|-file|peer-urls|advertise|allowed-cn|until conclave", text))
        expect(text, ("listen-client-urls" in text) == (host is s.n2 and not PKI.exists()))
        host.wait(f"conclavectl {s.load.flags} put secured {host.name}")
    expect("a member has a plain URL", "http://" not in s.n1.sh(f"conclavectl {s.load.flags} member list"))
    expect_in("is final", s.n1.sh("conclave adopt --undo --keep-writes --yes", status=1))


def old_certificates_are_refused(s):
    for host in s.members:
        expect(f"{host.name} takes the old CA", not curl(s.n1, f"https://{host.address}:12379/version", "root"))
        expect(f"{host.name} takes the old peer CA", not curl(s.n1, f"https://{host.address}:12380/members", "peer"))
    s.n1.sh("cd root; conclavectl --endpoints https://db2.example:12379 --cacert ca.pem --cert client.pem --key client.key user list")


def member_joins_with_the_jwt_key(s):
    join = f"conclave join --address db4.example {create_token(s, 'member')}"
    expect_in("JWT keys", s.n4.sh(join, status=1))
    s.n4.sh(f"echo 'auth-token: jwt,sign-method=ES256,priv-key=/etc/pki/jwt.key' >>{CONFIG}; {join}")
    expect_in("started, n4, https://db4.example:12380, https://db4.example:12379, false",
              s.n4.sh(f"conclavectl {ROOT} member list"))


def create_token(s, role):
    return json.loads(s.n3.sh(f"conclave token create --role {role} -w json 2>/dev/null"))["token"]


def member_joins_with_the_clusters_settings(s):
    expect("a plain port is left", not any(curl(s.n4, f"http://{host.address}:2379/version") for host in s.members))
    s.n4.sh(f"conclave join --data-dir /data/c {create_token(s, 'member')}")
    text = s.n4.sh(f"cat {CONFIG}")
    for line in ("auto-compaction-retention: 168h", "quota-backend-bytes: 4294967296", "enable-v2: false", "replace-after: 10s"):
        expect_in(line + "\n", text)
    expect(text, "quota-auto-compaction" not in text)


def disk_is_replaced(s):
    s.n4.sh(f"""systemctl stop conclave; rm -r /data/c
                conclave join --replace n4 --yes --data-dir /data/c {create_token(s, 'member')}""")
    expect_in("started, n4, https://10.0.0.4:2380, https://10.0.0.4:2379, false", s.n1.sh("conclavectl member list"))


def promoted_standby_makes_a_backup(s):
    s.n4.sh("conclave leave --yes; rm -r /var/lib/conclave-backup")
    s.n4.sh(f"conclave join --standby {create_token(s, 'standby')}")
    s.n3.power_off()
    s.n4.wait("ls /var/lib/conclave-backup/*.db")


def no_write_was_lost(s):
    load, s.load = s.load, None
    return load.finish()


STEPS = [cluster_with_own_certificates_is_adopted, members_get_certificates, ports_admit_nobody_new,
         clients_with_certificates_move, cluster_finishes, old_certificates_are_refused, member_joins_with_the_jwt_key,
         no_write_was_lost]
STEPS_PLAIN = [plain_cluster_is_adopted, members_get_certificates, plain_clients_move, cluster_finishes,
               member_joins_with_the_clusters_settings, disk_is_replaced, no_write_was_lost, promoted_standby_makes_a_backup]


@scenario(STEPS)
def test_secure_adopted():
    live("secure-adopted", Site, STEPS)


@scenario(STEPS_PLAIN, name="secure-adopted-plain")
def test_plain():
    live("secure-adopted-plain", Site, STEPS_PLAIN)
