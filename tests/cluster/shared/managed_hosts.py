"""Hosts with `cluster.trust-dir`, whose certificates are made by openssl. The test plays the trust daemon."""

import datetime
import hashlib
import http.client
import itertools
import os
import socket
import ssl
import subprocess

from tests.lib.harness import Cluster, Member, start_together
from tests.lib.ports import free_port

CA_CONF = """[ca]
default_ca = own
[own]
database = {0}/index
new_certs_dir = {0}
rand_serial = yes
unique_subject = no
default_md = sha256
policy = any
[any]
commonName = optional
organizationName = optional
"""


def openssl(*args):
    return subprocess.run(["openssl", *args], capture_output=True, check=True, timeout=30).stdout


def replace(path, data):
    with open(path + ".new", "wb") as f:
        f.write(data)
    os.rename(f.name, path)


def new_key(path):
    openssl("genpkey", "-algorithm", "EC", "-pkeyopt", "ec_paramgen_curve:P-256", "-out", path)
    return path


class Authority:
    def __init__(self, folder, name):
        self.dir, self.subject = f"{folder}/{name}", f"/CN={name}"
        os.mkdir(self.dir)
        self.key = new_key(self.dir + "/key")
        self.pem = openssl("req", "-x509", "-key", self.key, "-subj", self.subject, "-days", "1")
        for file, data in (("pem", self.pem), ("index", b""), ("conf", CA_CONF.format(self.dir).encode())):
            replace(f"{self.dir}/{file}", data)

    def sign(self, key, subject, extensions, lifetime_s=3600):
        end = datetime.datetime.now(datetime.timezone.utc) + datetime.timedelta(seconds=lifetime_s)
        replace(self.dir + "/request", openssl("req", "-new", "-key", key, "-subj", subject))
        replace(self.dir + "/extensions", "\n".join(extensions).encode())
        return openssl("ca", "-batch", "-notext", "-config", self.dir + "/conf", "-cert", self.dir + "/pem", "-keyfile",
                       self.key, "-in", self.dir + "/request", "-extfile", self.dir + "/extensions",
                       "-enddate", end.strftime("%Y%m%d%H%M%SZ"))

    def cross_sign(self, other):
        return self.sign(other.key, other.subject, ["basicConstraints=critical,CA:true"])


class Host(Member):
    """A member, a standby or a local proxy. A host of the role client is never started."""

    def __init__(self, site, name, role):
        super().__init__(site, name)
        self.role, self.ip = role, f"127.0.0.{next(site.numbers)}"
        self.trust = self.dir + "/trust"
        self.flags, self.members = [], None
        if role != "proxy":
            self.client_port = site.client_port
            self.address = f"{self.ip}:{site.client_port}"
        self.peer_url = f"https://{self.ip}:{site.peer_port}"
        os.mkdir(self.trust)
        new_key(self.trust + "/host.key")
        self.key_id = hashlib.sha256(openssl("pkey", "-in", self.trust + "/host.key", "-pubout", "-outform", "DER")).hexdigest()
        self.write("ca.pem", site.ca.pem)
        self.revoke()
        self.certify()

    def write(self, name, data):
        replace(f"{self.trust}/{name}", data)

    def revoke(self, *hosts):
        self.write("revoked", "".join(h.key_id + "\n" for h in hosts).encode())

    def certify(self, role=None, serves=None, user=None, chain=b"", lifetime_s=3600):
        role = role or self.role
        serves = serves or role in ("member", "standby")
        user = user or (self.name if role == "client" else None)
        extensions = [f"subjectAltName=URI:urn:conclave:{role}:{self.name}" + (f",IP:{self.ip}" if serves else ""),
                      "extendedKeyUsage=clientAuth" + (",serverAuth" if serves else "")]
        self.write("host.pem", self.cluster.ca.sign(self.trust + "/host.key", f"/CN={user}" if user else "/O=host",
                                                    extensions, lifetime_s) + chain)

    def args(self):
        site = self.cluster
        members = ", ".join(f"{h.name}: {h.ip}" for h in self.members or site.founders)
        address = "" if self.role == "proxy" else f"  address: {self.ip}\n"
        proxy = f"http://{self.address}" if self.role == "proxy" else "off"
        replace(self.dir + "/conclave.yml",
                f"name: {self.name}\ncluster:\n  name: {os.path.basename(site.dir)}\n  role: {self.role}\n{address}"
                f"  members: {{{members}}}\n  client-port: {site.client_port}\n  peer-port: {site.peer_port}\n"
                f"  proxy: {proxy}\n  trust-dir: {self.trust}\nbcrypt-cost: 4\n".encode())
        own = ["--local-proxy"] if self.role == "proxy" else ["--admin-socket", self.dir + "/admin.sock"]
        return [site.target.program, "--config-file", self.dir + "/conclave.yml", "--data-dir", self.data_dir, *own, *self.flags]

    def ctl(self, *args, caller=None):
        """Status and output of conclavectl: with the certificate of `caller`, else locally."""
        if caller is not None:
            way = [f"https://{self.address}", "--cacert", caller.trust + "/ca.pem", "--cert", caller.trust + "/host.pem",
                   "--key", caller.trust + "/host.key"]
        else:
            way = [f"http://{self.address}" if self.role == "proxy" else f"unix://{self.dir}/admin.sock"]
        done = subprocess.run([self.cluster.target.program + "ctl", "--endpoints", *way, *args], stdout=subprocess.PIPE,
                              stderr=subprocess.STDOUT, stdin=subprocess.DEVNULL, text=True, timeout=60, check=False)
        return done.returncode, done.stdout

    def healthy(self):
        return super().healthy() if self.role == "proxy" else self.ctl("get", "health")[0] == 0

    def connect(self, host, port):
        """A TLS connection to `host` with this one's certificate."""
        context = ssl.create_default_context(cafile=self.trust + "/ca.pem")
        context.verify_flags &= ~ssl.VERIFY_X509_STRICT
        context.load_cert_chain(self.trust + "/host.pem", self.trust + "/host.key")
        return context.wrap_socket(socket.create_connection((host.ip, port), 30), server_hostname=host.ip)

    def request(self, host, port, path, method="GET", body=None, headers=None):
        """The response, with its body in `text`; None if the connection is refused or closed."""
        connection = http.client.HTTPConnection(host.ip, port)
        try:
            connection.sock = self.connect(host, port)
            connection.request(method, path, body, headers or {})
            response = connection.getresponse()
            response.text = response.read().decode()
            return response
        except (ConnectionError, ssl.SSLError):
            return None
        finally:
            connection.close()


class Site(Cluster):
    def __init__(self, target, founders):
        super().__init__(target, 0)
        self.client_port, self.peer_port = free_port(), free_port()
        self.numbers = itertools.count(21)
        self.ca = Authority(self.dir, "first")
        self.founders = [self.add(f"n{i + 1}", "member") for i in range(founders)]

    def add(self, name, role):
        self.members.append(Host(self, name, role))
        return self.members[-1]

    def list_keys(self, *hosts):
        """Tells all hosts that these are the enrolled ones."""
        for reader in self.members:
            reader.write("host-keys", "".join(f"{h.key_id} {h.role} {h.name}\n" for h in hosts).encode())

    def stop(self, settle=False):
        """The library's client has no certificate with which to ask for a status."""
        super().stop(settle)

    @staticmethod
    def run(*hosts):
        start_together(hosts)
