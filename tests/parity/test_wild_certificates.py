"""Conclave accepts no chain of wild_chains.py that etcd refuses, as a server or as a client."""

import contextlib
import socket
import ssl
import tempfile

from tests.lib import Target, expect, options
from tests.parity import chains, wild_chains
from tests.parity.chains import Case, der, seq
from tests.parity.handshakes import Files, admits, check_config, conclavectl, go_minor, server_trusting, trusts
from tests.parity.wild_chains import sloppy

BATCH = 200  # A server names all of its CAs in one handshake message.
NOT_DER = "is not encoded in DER"


def generated(seeds):
    return [case for case in map(wild_chains.generate, seeds) if go_minor() >= 20 or not case.has(wild_chains.CHANGED_IN_GO)]


def compare(verdicts):
    """Takes rows of a case, etcd's verdict and ours."""
    one_way = wild_chains.ONE_WAY | (set() if go_minor() >= 26 else wild_chains.ONE_WAY_IN_OLD_GO)
    wrong = [f"{case}: etcd {'accepts' if theirs else 'refuses'} it" for case, theirs, ours in verdicts
             if ours != theirs and (ours or not case.has(one_way))]
    expect("\n".join([*wrong[:30], "differences"]), len(wrong), 0)
    accepted, by_etcd = (sum(row[column] for row in verdicts) for column in (2, 1))
    if len(verdicts) >= 30:
        expect("both verdicts are common", len(verdicts) / 8 < accepted < len(verdicts) * 7 / 8)
    return f"{len(verdicts)} chains, {accepted} accepted, {by_etcd} by etcd"


@options(seeds=range(2 * BATCH), long_seeds=range(30 * BATCH), timeout_s=400)
def test_client_certificates(seeds):
    seeds, verdicts = list(seeds), []
    for start in range(0, len(seeds), BATCH):
        batch = generated(seeds[start:start + BATCH])
        with server_trusting(Target("etcd"), batch) as etcd, server_trusting(None, batch) as ours:
            for case in batch:
                files = Files(ours.dir, case)
                verdicts.append((case, admits(etcd.client_port, files), admits(ours.client_port, files)))
    return compare(verdicts)


def is_trusted_by(program, files):
    return trusts(lambda url: [program, f"--endpoints={url}", f"--cacert={files.ca}", "--dial-timeout=60s",
                               "--command-timeout=60s", "get", "k"], files)


@options(seeds=range(1000, 1040), long_seeds=range(1000, 1600), timeout_s=400)
def test_server_certificates(seeds):
    verdicts = []
    with tempfile.TemporaryDirectory() as directory:
        for case in generated(seeds):
            files = Files(directory, case)
            with contextlib.suppress(ssl.SSLError):  # Python cannot present what OpenSSL does not decode.
                theirs = is_trusted_by(f"{Target('etcd').program}ctl", files)
                verdicts += [(case, theirs, bool(is_trusted_by(conclavectl(), files)))] * (theirs is not None)
    return compare(verdicts)


def test_host_names():
    names = ["node.example.test", "NODE.Example.TEST", "node.example.test.", "*.example.test", "*.EXAMPLE.test", "*.example.test.",
             "*.test", "*.*.test", "*", "n*.example.test", "*e.example.test", "node.*.test", ".example.test", "example.test",
             "*.node.example.test", "node.example.test\0", "node.example.test\0.other.test", " node.example.test", ""]
    cases = [Case(f"h{number}") for number in range(len(names))]
    for case, name in zip(cases, names):
        chains.alt_names(f"DNS:{name}")(case.leaf)
    flags = ["--client-cert-allowed-hostname=node.example.test"]
    with server_trusting(Target("etcd"), cases, flags) as etcd, server_trusting(None, cases, flags) as ours:
        theirs, own = ([name for name, case in zip(names, cases) if admits(member.client_port, Files(member.dir, case))]
                       for member in (etcd, ours))
    expect("the names that match", own, theirs)
    expect("a wildcard matches", "*.example.test" in own)


def field(index, encoding):
    """Replaces a field of the signed part."""
    return lambda cert: cert.edits.append(
        lambda body: wild_chains.replace(*next(wild_chains.elements(body)), index, lambda *_: encoding))


def excluding(network):
    return lambda cert: (chains.alt_names("IP:::ffff:127.0.0.1")(cert), chains.constraints(exclude=[network])(cert.parent))


def permitting(base, name):
    return lambda cert: (chains.alt_names(chains.HERE, name)(cert), chains.constraints([base])(cert.parent))


def mapping_by_the_leaf(leaf):
    """Its CA requires a policy and inhibits anyPolicy, and the leaf has only that and a mapping."""
    for name, cert in ("require-policy-0", leaf.parent), ("policy", leaf.parent), ("inhibit-any-policy", leaf.parent), \
            ("any-policy", leaf), ("map-policy", leaf):
        chains.ODDITIES[name](cert)


# What is done to the leaf or to its CA, and why that is refused.
KNOWN = {
    "excluded-in-ipv6-form": (0, excluding("NET:127.0.0.0/8"), "does not permit the name 127.0.0.1"),
    "ipv6-form-of-another-network": (0, excluding("NET:10.0.0.0/8"), None),
    "mailbox-at-the-host": (0, permitting("EMAIL:example.test", "EMAIL:a@EXAMPLE.test"), None),
    "mailbox-below-the-host": (0, permitting("EMAIL:example.test", "EMAIL:a@b.example.test"), "does not permit the name a@b."),
    "uri-of-the-host": (0, permitting("URI:example.test", "URI:spiffe://example.test/a"), None),
    "uri-below-the-host": (0, permitting("URI:example.test", "URI:spiffe://b.example.test/a"), "does not permit the name spiffe:"),
    "long-length": (0, sloppy("long-length", (4,)), NOT_DER),
    "indefinite-length": (0, sloppy("indefinite-length", (5,)), NOT_DER),
    "address-in-pieces": (0, sloppy("in-pieces", (7, 0, 0, 1, 0, 0)), NOT_DER),
    "true-as-1": (1, chains.extension(chains.BC, seq(der(1, b"\1"))), NOT_DER),
    "false-written-out": (0, chains.extension(chains.BC, seq(der(1, b"\0"))), None),
    "sloppy-unknown-extension": (0, chains.extension("1.2.3.4", b"\x30\x80\0\0"), None),
    "data-after-constraints": (1, chains.extension(chains.NC, seq(der(0xa1, seq(chains.general_name("DNS:a")))) + chains.NULL),
                               NOT_DER),
    "zero-offset": (0, field((4, 0), der(0x17, b"200101000000+0000")), "malformed validity period"),
    "no-seconds": (0, field((4, 0), der(0x18, b"202001010000Z")), "malformed validity period"),
    "mapping-by-the-leaf": (0, mapping_by_the_leaf, "no policy that its chain allows"),
    "bracket-in-uri": (0, chains.alt_names(chains.HERE, "URI:https://[a/"), "malformed extension"),
}


def test_known_cases_and_their_reasons():
    cases = {name: Case(name, 1) for name in KNOWN}
    for name, (level, change, _) in KNOWN.items():
        change(cases[name].line[level])
    with server_trusting(None, cases.values()) as ours:
        for name, (_, _, reason) in KNOWN.items():
            files = Files(ours.dir, cases[name])
            expect(f"{name} as a client and as a server", [admits(ours.client_port, files), is_trusted_by(conclavectl(), files)],
                   [reason is None] * 2)
            status, text = check_config(ours.dir, files.flags("peer-"))
            expect(f"--check-config of {name}: {text}", (status, (reason or "") in text), (int(reason is not None), True))


def test_encoding_around_the_signed_part():
    """OpenSSL encodes that part again before it sends it, so the test writes the Certificate message itself."""
    case = Case("frame")
    proper = ssl.PEM_cert_to_DER_cert(case.leaf.pem)
    careless = wild_chains.SLOPPY["long-length"](*next(wild_chains.elements(proper)))

    def vector(width, data):
        return len(data).to_bytes(width, "big") + data
    with server_trusting(None, [case]) as member:
        outgoing, context = ssl.MemoryBIO(), Files(member.dir, case).context(ssl.PROTOCOL_TLS_CLIENT)
        context.maximum_version = ssl.TLSVersion.TLSv1_2
        with contextlib.suppress(ssl.SSLWantReadError):
            context.wrap_bio(ssl.MemoryBIO(), outgoing).do_handshake()
        with socket.create_connection(("127.0.0.1", member.client_port), 60) as plain:
            plain.sendall(outgoing.read() + b"\x16\3\3" + vector(2, b"\x0b" + vector(3, vector(3, vector(3, careless)))))
            member.wait_log(NOT_DER)
    with tempfile.TemporaryDirectory() as directory:
        files = Files(directory, case)
        root = ssl.PEM_cert_to_DER_cert(case.trusted[0].pem)
        with open(files.ca, "w", encoding="ascii") as ca:
            ca.write(ssl.DER_cert_to_PEM_cert(wild_chains.SLOPPY["long-length"](*next(wild_chains.elements(root)))))
        status, text = check_config(directory, files.flags("peer-"))
        expect(f"such a CA: {text}", (status, "malformed" in text), (1, True))
