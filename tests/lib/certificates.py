"""CAs and certificates that openssl(1) makes on the spot, and clients that use them."""

import os
import shutil
import subprocess
import tempfile

import grpc

from tests.lib.checks import Failure, until

EXTENSIONS = "subjectAltName=IP:127.0.0.1,DNS:localhost"


class Certs:
    """Authorities and what they sign, as <name>.pem and <name>.key in a directory."""

    def __init__(self):
        self.dir = tempfile.mkdtemp(prefix="ct-tls-", dir=os.environ.get("CLUSTER_TEST_DIR"))
        self.ca = "ca"
        self.client = "client"
        self.flags = []
        for side, ca in (("", "trusted-ca-file"), ("peer-", "peer-trusted-ca-file")):
            self.flags += [f"--{side}cert-file", self.path("server.pem"),
                           f"--{side}key-file", self.path("server.key"),
                           f"--{ca}", self.path("bundle.pem"),
                           "--peer-client-cert-auth" if side else "--client-cert-auth"]
        self.authority("ca")
        self.sign("server", "ca", "member")
        self.sign("client", "ca", "somebody")
        self.bundle("ca")

    def __enter__(self):
        return self

    def __exit__(self, *_):
        shutil.rmtree(self.dir, ignore_errors=True)

    def path(self, name):
        return os.path.join(self.dir, name)

    def read(self, name):
        with open(self.path(name), "rb") as f:
            return f.read()

    def openssl(self, *args, text=None):
        r = subprocess.run(["openssl"] + list(args), cwd=self.dir, input=text, text=True,
                           capture_output=True, timeout=30, check=False)
        if r.returncode != 0:
            raise Failure(f"openssl {' '.join(args)}: {r.stderr}")

    def authority(self, name):
        self.openssl("req", "-x509", "-newkey", "ec", "-pkeyopt", "ec_paramgen_curve:P-256", "-nodes",
                     "-keyout", f"{name}.key", "-out", f"{name}.pem", "-days", "2", "-subj",
                     f"/CN={name}")

    def sign(self, name, ca, common_name, extensions=EXTENSIONS):
        """Key and certificate appear one after the other under their names, as tools do it."""
        self.openssl("req", "-newkey", "ec", "-pkeyopt", "ec_paramgen_curve:P-256", "-nodes",
                     "-keyout", "new.key", "-out", "new.csr", "-subj", f"/CN={common_name}")
        with open(self.path("new.ext"), "w", encoding="ascii") as f:
            f.write(extensions)
        self.openssl("x509", "-req", "-in", "new.csr", "-CA", f"{ca}.pem", "-CAkey", f"{ca}.key",
                     "-CAcreateserial", "-days", "2", "-out", "new.pem", "-extfile", "new.ext")
        os.rename(self.path("new.key"), self.path(f"{name}.key"))
        os.rename(self.path("new.pem"), self.path(f"{name}.pem"))

    def bundle(self, *names):
        with open(self.path("bundle.new"), "wb") as f:
            for name in names:
                f.write(self.read(f"{name}.pem"))
        os.rename(self.path("bundle.new"), self.path("bundle.pem"))

    def credentials(self):
        """Of a new client, for gRPC: what the files hold now."""
        return grpc.ssl_channel_credentials(self.read("bundle.pem"),
                                            self.read(f"{self.client}.key"),
                                            self.read(f"{self.client}.pem"))


def run(command):
    env = {k: v for k, v in os.environ.items() if not k.startswith("ETCD")}
    env["ETCDCTL_API"] = "3"
    return subprocess.run(command, env=env, stdin=subprocess.DEVNULL, capture_output=True, text=True,
                          timeout=30, check=False)


def etcdctl(certs, member, *args, client=None):
    client = client or certs.client
    return run(["etcdctl", "--endpoints", member.client_url, "--command-timeout", "3s", "--cacert",
                certs.path("bundle.pem"), "--cert", certs.path(f"{client}.pem"), "--key",
                certs.path(f"{client}.key")] + list(args))


def curl(certs, url, *args):
    return run(["curl", "-s", "--cacert", certs.path("bundle.pem"), "-w", " HTTP/%{http_version}"]
               + list(args) + [url])


def loaded(member, what, count):
    return until(f"{member.name} has loaded its {what} files {count} times",
                 lambda: member.log().count(f"{what} TLS files changed and were loaded") >= count)
