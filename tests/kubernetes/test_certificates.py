"""Certificates change in their Secrets, and the members present the new ones without a restart."""

import ssl

from tests.kubernetes.kubelet import Node, on_kubelet, wait
from tests.kubernetes.release import NAME, Release, member
from tests.kubernetes.writer import Writer
from tests.lib import expect
from tests.lib.certificates import Certs

PORTS = {"client": 2379, "peer": 2380}


def issue(release, certs, kind):
    """As cert-manager does."""
    certs.sign(kind, f"{kind}-ca", kind, f"subjectAltName=DNS:*.{NAME}-headless.{release.namespace}.svc.cluster.local,DNS:localhost\n"
                                         "extendedKeyUsage=serverAuth,clientAuth")
    files = {"tls.crt": f"{kind}.pem", "tls.key": f"{kind}.key", "ca.crt": f"{kind}-ca.pem"}
    release.put_secret(f"own-{kind}-tls", {key: certs.read(name).decode() for key, name in files.items()})


def wait_presented(release, prefix):
    """Returns the certificates of the Secrets, when all members present them."""
    wanted = {port: release.secrets()[f"{prefix}-{kind}-tls"]["tls.crt"].decode() for kind, port in PORTS.items()}
    for pod, address in release.addresses().items():
        for port, certificate in wanted.items():
            wait(f"{pod} presents the Secret's certificate at {port}", lambda at=(address, port), certificate=certificate:
                 ssl.get_server_certificate(at, timeout=10).split() == certificate.split(), OSError)
    return set(wanted.values())


@on_kubelet(cases=["generated", "own"], name="certificates-{}")
def test_certificates(origin):
    with Node() as node, Release(node) as release, Certs() as certs:
        release.create_namespace()
        if is_own := origin == "own":
            for kind in PORTS:
                certs.authority(f"{kind}-ca")
                issue(release, certs, kind)
        release.install({f"tls.{kind}.existingSecret": f"own-{kind}-tls" for kind in PORTS if is_own})
        release.wait_whole(3)
        release.writer = Writer(release)
        prefix = "own" if is_own else NAME
        runs, before = release.runs(), wait_presented(release, prefix)

        if is_own:
            for kind in PORTS:
                issue(release, certs, kind)
        else:
            release.upgrade({"tls.generation": 2})
        expect("certificates that have stayed", wait_presented(release, prefix) & before, set())
        expect("the containers", release.runs(), runs)

        release.change_volumes({member(1): None})  # Its successor's connections are all new.
        remark = release.writer.check(release.wait_whole(3))
        node.expect_no_crash()
        return remark
