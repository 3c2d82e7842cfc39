"""Asks members, clients and --check-config what they make of the certificates of chains.py."""

import contextlib
import functools
import os
import pathlib
import re
import signal
import socket
import ssl
import subprocess

from tests.lib import Cluster, Target, until
from tests.parity.chains import HERE, Case, alt_names


class Files:
    """A case as files. The CAs of `others` are trusted too."""

    def __init__(self, directory, case, others=()):
        self.cert, self.key, self.ca = (f"{directory}/{case.label}.{suffix}" for suffix in ("pem", "key", "ca"))
        self.context = functools.cache(self._new_context)
        pathlib.Path(self.cert).write_text(case.chain_pem())
        pathlib.Path(self.key).write_text(case.key_pem())
        pathlib.Path(self.ca).write_text("".join(c.trusted_pem() for c in (case, *others)))

    def flags(self, *sides):
        return [f"--{side}{name}" for side in sides or ("", "peer-") for name in (
            f"cert-file={self.cert}", f"key-file={self.key}", f"trusted-ca-file={self.ca}", "client-cert-auth")]

    def _new_context(self, protocol):
        """Presents the chain, however weak, and verifies nothing."""
        context = ssl.SSLContext(protocol)
        context.check_hostname, context.verify_mode = False, ssl.CERT_NONE
        context.set_ciphers("DEFAULT:@SECLEVEL=0")
        context.load_cert_chain(self.cert, self.key)
        return context


def with_tls(cluster):
    for member in cluster.members:
        member.client_url, member.peer_url = (url.replace("http:", "https:") for url in (member.client_url, member.peer_url))
    return cluster


def admits(port, files):
    with contextlib.suppress(ssl.SSLError, ConnectionError), socket.create_connection(("127.0.0.1", port), 60) as plain, \
            files.context(ssl.PROTOCOL_TLS_CLIENT).wrap_socket(plain) as secure:
        secure.sendall(b"GET /version HTTP/1.1\r\nHost: 127.0.0.1\r\nConnection: close\r\n\r\n")
        return secure.recv(100).startswith(b"HTTP/1.")
    return False


@contextlib.contextmanager
def server_trusting(target, cases, flags=()):
    with with_tls(Cluster(1, flags, target=target)) as cluster:
        member, case = cluster.members[0], Case("own")
        alt_names(HERE, "DNS:node.example.test")(case.leaf)
        own = Files(cluster.dir, case, cases)
        member.flags = own.flags()
        member.launch()
        until("the member serves", lambda: admits(member.client_port, own) and admits(member.peer_port, own), 90, pause_s=0.1)
        yield member


@functools.cache
def go_minor():
    """Of the Go that etcd is built with."""
    version = subprocess.check_output([Target("etcd").program, "--version"], text=True)
    return int(re.search(r"Go Version: go1\.(\d+)", version)[1])


def trusts(command, files):
    """Whether the client that command(url) starts sends anything to a server with these files."""
    environment = {"PATH": os.environ["PATH"], "SSL_CERT_FILE": files.ca, "SSL_CERT_DIR": f"{files.ca}.none"}
    context = files.context(ssl.PROTOCOL_TLS_SERVER)
    context.set_alpn_protocols(["http/1.1", "h2"])
    context.num_tickets = 0
    with socket.create_server(("127.0.0.1", 0)) as listener, subprocess.Popen(
            command(f"https://127.0.0.1:{listener.getsockname()[1]}"), env=environment, start_new_session=True,
            stdin=subprocess.DEVNULL, stdout=subprocess.DEVNULL, stderr=subprocess.DEVNULL) as client:
        try:
            listener.settimeout(60)
            with listener.accept()[0] as plain:
                plain.settimeout(60)
                with context.wrap_socket(plain, server_side=True) as secure:
                    return secure.recv(1) != b""
        except (ssl.SSLError, ConnectionError) as error:
            return None if getattr(error, "reason", "") == "NO_SHARED_CIPHER" else False
        finally:
            os.killpg(client.pid, signal.SIGKILL)


def conclavectl():
    return f"{os.path.dirname(Target.from_environment().program)}/conclavectl"


def check_config(directory, flags, peers="n1=https://127.0.0.1:1,n2=https://127.0.0.1:2"):
    result = subprocess.run(
        [Target.from_environment().program, "--check-config", "--name=n1", f"--data-dir={directory}/data",
         f"--initial-cluster={peers}", "--listen-peer-urls=https://127.0.0.1:1",
         "--initial-advertise-peer-urls=https://127.0.0.1:1", *flags],
        env={"PATH": os.environ["PATH"]}, capture_output=True, text=True, timeout=60, check=False)
    return result.returncode, result.stderr
