"""A migration admits no certificate and no token that etcd refused."""

import contextlib
import os
import pathlib
import re
import socket
import ssl
import subprocess

from cryptography.hazmat.primitives import serialization

from tests.cluster.shared.adoption import adopt
from tests.lib import Cluster, Target, expect, expect_in, options, until
from tests.lib.ports import free_port
from tests.parity.chains import HERE, Case, alt_names
from tests.parity.handshakes import Files, admits, with_tls
from tests.parity.test_crl import crl, pem

BOM = "\ufeff"
LAYOUTS = [
    lambda t: BOM + t,
    lambda t: t.replace("-----\n", "-----\f\n", 1),
    lambda t: t.replace("-----\n", "-----\r\r\n", 1),
    lambda t: t.replace("-----\n", "-----\r \n", 1),
    lambda t: t.replace("\n-----END", "\u00a0\n-----END"),
    lambda t: t.replace("\n-----END", "\n\x1a\n-----END"),
    lambda t: t[:-1] + "\0\n",
    lambda t: t.replace("\n", " \t\r\n"),
    lambda t: t.replace("\n-----END", "\r \r\r\n-----END"),
    lambda t: t.replace("-----\n", "-----\nComment: caf\u00e9\n", 1),
    lambda t: f"{BOM}# caf\u00e9\n{t}\x1a\n",
    lambda t: BOM + t + t]


def etcd():
    return with_tls(Cluster(1, ["--heartbeat-interval=30", "--election-timeout=300"], target=Target("etcd")))


def named(label, *names):
    case = Case(label)
    alt_names(*names)(case.leaf)
    return case


def write(path, text):
    pathlib.Path(path).write_bytes(text.encode() if isinstance(text, str) else text)


def start(member, own):
    """Returns None once it serves, or its last line if it exits."""
    member.launch()
    until(f"{member} serves or exits", lambda: member.proc.poll() is not None or admits(member.client_port, own), pause_s=0.05)
    if member.proc.poll() is None:
        return None
    status, member.proc = member.proc.returncode, None
    expect("the exit status", status, 1)
    expect("etcd's database is in place", pathlib.Path(member.data_dir, "member/snap/db").exists())
    return member.log().splitlines()[-1]


def switch(member):
    member.stop()
    member.cluster.target = member.target = Target.from_environment()


def plan(member):
    result = adopt(member, "--dry-run")
    return result.returncode, result.stdout + result.stderr


@options(not_on_etcd="it only opens its own")
def test_adoption_refuses_exactly_the_cas_that_etcd_skips():
    with etcd() as cluster:
        member, case, others = cluster.members[0], named("own", HERE), [Case(f"c{i}") for i in range(len(LAYOUTS))]
        own, blocks = Files(cluster.dir, case), [change(c.trusted_pem()) for change, c in zip(LAYOUTS, others)]
        write(own.ca, "".join(blocks) + case.trusted_pem())
        member.flags = own.flags()
        expect("etcd's failure", start(member, own), None)
        trusted = [admits(member.client_port, Files(cluster.dir, c)) for c in others]
        expect("the CAs that etcd trusts", trusted, [False] * 7 + [True] * 5)
        for number, block in enumerate(blocks):
            write(own.ca, block + case.trusted_pem())
            status, text = plan(member)
            expect(f"layout {number} in {text}", (status, f"etcd skips PEM block 1 of {own.ca}" in text),
                   (0, False) if trusted[number] else (1, True))


@options(not_on_etcd="it only opens its own")
def test_files_that_etcd_reads_differently_are_refused():
    with etcd() as cluster:
        member, case, other = cluster.members[0], named("own", HERE), Case("other")
        own, stranger = Files(cluster.dir, case), Files(cluster.dir, other)
        public, other_public = (c.leaf.key.public_key().public_bytes(
            serialization.Encoding.PEM, serialization.PublicFormat.SubjectPublicKeyInfo).decode() for c in (case, other))
        cas, crls = [case.trusted_pem(), BOM + other.trusted_pem() + case.trusted_pem()], \
            [pem(crl()), BOM.encode() + pem(crl()), b"Issuer: own\n" + pem(crl()), crl() + crl()]
        contents = {"trusted-ca-file": cas, "peer-trusted-ca-file": cas, "client-crl-file": crls, "peer-crl-file": [crl(), crls[1]],
                    "auth-token": [public, BOM + other_public + public]}

        def each_defect():
            for name, (good, *bad) in contents.items():
                for content in bad:
                    write(f"{cluster.dir}/{name}", content)
                    yield name, f"{name}: etcd {'cannot read' if 'crl' in name else 'skips PEM block 1 of'} {cluster.dir}/{name},"
                write(f"{cluster.dir}/{name}", good)

        member.flags = [flag for flag in own.flags() if "trusted" not in flag]
        for name, (good, *_) in contents.items():
            write(f"{cluster.dir}/{name}", good)
            member.flags.append(f"--{name}={'jwt,sign-method=ES256,pub-key=' * (name == 'auth-token')}{cluster.dir}/{name}")
        expect("etcd's failure", start(member, own), None)
        expect("the status with good files", plan(member)[0], 0)
        for name, cause in each_defect():
            if "crl" in name:
                expect(f"etcd admits a client with that {name}", admits(member.peer_port if "peer" in name else member.client_port, own), False)
            status, text = plan(member)
            expect(f"{cause} in {text}", (status, cause in text), (1, True))
        switch(member)
        for _, cause in each_defect():
            expect_in(cause, start(member, own) or "it serves")
        expect("the refusal of good files", start(member, own), None)
        expect("the skipped CA is trusted", admits(member.client_port, stranger), False)
        member.stop()
        write(f"{cluster.dir}/trusted-ca-file", cas[1])
        expect("the refusal of a later start", start(member, own), None)
        expect("the CA is trusted then", admits(member.client_port, stranger), True)


@options(not_on_etcd="it only opens its own")
def test_cas_from_variables_are_not_widened():
    with etcd() as cluster:
        member, case = cluster.members[0], named("own", HERE)
        own = Files(cluster.dir, case)
        write(own.ca, BOM + Case("other").trusted_pem() + case.trusted_pem())
        member.flags = [flag for flag in own.flags() if "trusted" not in flag]
        member.environment = {"SSL_CERT_FILE": own.ca, "SSL_CERT_DIR": f"{cluster.dir}/none"}
        expect("etcd's failure", start(member, own), None)
        status, text = plan(member)
        expect(f"the remedy in {text}", (status, "name it in trusted-ca-file" in text), (1, True))
        switch(member)
        expect_in("SSL_CERT_FILE: etcd skips PEM block 1", start(member, own) or "it serves")
        for kind in "TRUSTED", "X509":
            write(own.ca, case.trusted_pem() + Case("other").trusted_pem().replace("CERTIFICATE", f"{kind} CERTIFICATE"))
            expect_in("SSL_CERT_FILE: etcd skips PEM block 2", start(member, own) or "it serves")
        write(own.ca, case.trusted_pem().replace("CERTIFICATE", "TRUSTED CERTIFICATE") + case.trusted_pem())
        expect("the refusal with the remedy", start(member, own), None)


def check_config(member, *flags):
    result = subprocess.run([*member.args(), *flags, "--check-config"], env={}, text=True, capture_output=True, check=False)
    return result.returncode, result.stderr


@options(not_on_etcd="it only opens its own")
def test_certificates_of_every_public_ca_are_not_admitted():
    with etcd() as cluster:
        member, own = cluster.members[0], Files(cluster.dir, named("own", HERE))
        member.flags = [flag for flag in own.flags() if not flag.startswith("--trusted")]
        member.environment, remedy = {"SSL_CERT_FILE": "", "SSL_CERT_DIR": ""}, "name it in trusted-ca-file"
        member.launch()
        member.wait_log("ready to serve client requests")
        status, text = plan(member)
        expect(f"the remedy in {text}", (status, remedy in text), (1, True))
        switch(member)
        status, text = check_config(member)
        expect(f"the remedy in {text}", (status, remedy in text), (1, True))
        expect_in(remedy, start(member, own) or "it serves")
        for variable, value in ("SSL_CERT_FILE", own.ca), ("SSL_CERT_DIR", cluster.dir):
            member.environment = {"SSL_CERT_FILE": "", "SSL_CERT_DIR": "", variable: value}
            expect_in(remedy, start(member, own) or f"it serves with only {variable}")
        member.flags = own.flags()
        expect("the refusal with the remedy", start(member, own), None)


@options(not_on_etcd="it only opens its own")
def test_variables_that_name_the_systems_cas_are_adopted():
    with etcd() as cluster:
        member, own = cluster.members[0], Files(cluster.dir, named("own", HERE))
        member.flags = [flag for flag in own.flags() if "peer-trusted" not in flag and "peer-client" not in flag]
        bundle = "/etc/ssl/certs/ca-certificates.crt"
        for file, directory, expected in ("", "", 0), (bundle, "/etc/ssl/certs", 0), ("", "/etc/ssl/certs/", 0), (bundle, cluster.dir, 1):
            member.stop()
            member.environment = {"SSL_CERT_FILE": file, "SSL_CERT_DIR": directory}
            expect("etcd's failure", start(member, own), None)
            status, text = plan(member)
            expect(f"the status with {member.environment} in {text}", status, expected)


@options(not_on_etcd="it only opens its own")
def test_cas_from_a_directory_are_not_widened():
    with etcd() as cluster:
        member, case, other = cluster.members[0], named("own", HERE), Case("other")
        own, stranger, directory = Files(cluster.dir, case), Files(cluster.dir, other), pathlib.Path(cluster.dir, "cas")
        directory.mkdir()

        def hashed(ca):
            name = subprocess.run(["openssl", "x509", "-noout", "-hash"], input=ca, text=True, capture_output=True, check=True)
            return directory / f"{name.stdout.strip()}.0"

        ca = other.trusted_pem()
        path, skipped = hashed(ca), [BOM + ca, ca.replace("CERTIFICATE", "TRUSTED CERTIFICATE"), ssl.PEM_cert_to_DER_cert(ca)]
        write(hashed(case.trusted_pem()), case.trusted_pem())
        write(directory / "other.pem", skipped[0])  # Neither of them trusts a file of this name.
        member.flags = [flag for flag in own.flags() if "trusted" not in flag]
        member.environment = {"SSL_CERT_FILE": os.devnull, "SSL_CERT_DIR": f"{cluster.dir}/none:{directory}"}
        for content in skipped:
            member.stop()
            write(path, content)
            expect("etcd's failure", start(member, own), None)
            expect("etcd trusts that CA", admits(member.client_port, stranger), False)
        status, text = plan(member)
        expect(f"the remedy in {text}", (status, "name it in trusted-ca-file" in text), (1, True))
        switch(member)
        for content in skipped:
            write(path, content)
            refusal = start(member, own) or "it serves"
            expect(f"the cause in {refusal}", "SSL_CERT_DIR: etcd skips" in refusal and str(path) in refusal)
        path.unlink()
        expect("the refusal with the remedy", start(member, own), None)
        expect("the skipped CA is trusted", admits(member.client_port, stranger), False)


@options(cases=["by-its-data", "by-setting"], not_on_etcd="it only opens its own")
def test_crls_that_etcd_3_6_cannot_read_are_refused(case):
    """An older etcd stands in for it."""
    with etcd() as cluster:
        member, path = cluster.members[0], f"{cluster.dir}/crl"
        own, db = Files(cluster.dir, named("own", HERE)), pathlib.Path(member.data_dir, "member/snap/db")
        cause = f"etcd cannot read {path}, and then refuses every certificate, which Conclave would not. Save it as a CRL of version 2 in DER"
        write(path, pem(crl()))
        member.flags = [*own.flags(), f"--client-crl-file={path}"]
        expect("etcd's failure", start(member, own), None)
        versions = until("the cluster's version is stored", lambda: list(re.finditer(rb"clusterVersion3\.[45]", db.read_bytes())))
        if case == "by-its-data":
            with db.open("r+b") as file:
                for version in versions:
                    file.seek(version.end() - 1)
                    file.write(b"6")
            status, text = plan(member)
            expect(f"the cause in {text}", (status, cause in text), (1, True))
        switch(member)
        member.flags += ["--migrate-from-version=3.7.1"] * (case == "by-setting")
        for content in pem(crl()), crl(version=1):
            write(path, content)
            expect_in(cause, start(member, own) or "it serves")
        write(path, crl())
        expect("the refusal with the remedy", start(member, own), None)


def scrapes(port, files):
    with contextlib.suppress(ssl.SSLError, ConnectionError), socket.create_connection(("127.0.0.1", port), 60) as plain, \
            files.context(ssl.PROTOCOL_TLS_CLIENT).wrap_socket(plain) as secure:
        secure.sendall(b"GET /metrics HTTP/1.1\r\nHost: 127.0.0.1\r\nConnection: close\r\n\r\n")
        return secure.recv(100).startswith(b"HTTP/1.1 200")
    return False


@options(cases=["at-the-client-address", "at-more-addresses"], not_on_etcd="it only opens its own")
def test_scrapers_that_etcd_refused(case):
    setting, port = "metrics-client-san-verification", free_port()
    cases = [named("own", HERE), named("by-name", "IP:192.0.2.1", "DNS:localhost"), Case("nameless"), named("elsewhere", "IP:192.0.2.1")]
    with etcd() as cluster:
        member, own = cluster.members[0], Files(cluster.dir, cases[0], cases[1:])
        scrapers, as_etcd = [own, *(Files(cluster.dir, c) for c in cases[1:])], [True, True, True, False]
        flags = [*own.flags(), f"--listen-metrics-urls=https://{'0.0.0.0' if case == 'at-more-addresses' else '127.0.0.1'}:{port}"]

        def admitted():
            until("metrics are served", lambda: scrapes(port, own))
            return [[scrapes(at, scraper) for scraper in scrapers] for at in (port, member.client_port)]

        member.flags = flags
        expect("etcd's failure", start(member, own), None)
        expect("etcd's scrapers", admitted(), [as_etcd, [True] * 4])
        expect_in(f"{setting}: true", plan(member)[1])
        switch(member)
        expect_in(f"Set {setting} to true", check_config(member)[1])
        expect_in(f"Set {setting} to true", start(member, own) or "it serves")
        member.flags = [*flags, f"--{setting}"]
        expect("the refusal with the remedy", start(member, own), None)
        expect("the scrapers", admitted(), [as_etcd, [True] * 4])
        member.stop()
        member.flags = flags
        expect("the refusal without the setting", start(member, own), None)
        expect("the scrapers without it", admitted(), [[True] * 4] * 2)
