"""Every CRL of a file counts, and a file that may have lost one, or has a forged one, is refused."""

import base64
import os
import pathlib
import subprocess
import tempfile

from tests.lib import Cluster, Target, expect, options, until
from tests.parity.chains import Case, der, distinguished, integer, seq, signer
from tests.parity.handshakes import Files, admits, check_config, with_tls


def crl(*serials, ca=None, forger=None, version=2):
    """In DER, and outdated. By default it is of the root of Case("own")."""
    ca = ca or Case("own").line[1]
    (algorithm, sign), date = signer((forger or ca).key, "sha256"), der(0x17, b"200101000000Z")
    entries = seq(*(seq(integer(serial), date) for serial in serials)) if serials else b""
    body = seq(integer(1) if version == 2 else b"", algorithm, distinguished(ca.name), date, entries)
    return seq(body, algorithm, der(3, b"\0", sign(body)))


def pem(data, kind=b"X509 CRL"):
    return b"-----BEGIN %s-----\n%s-----END %s-----\n" % (kind, base64.encodebytes(data), kind)


def install(path, data):
    pathlib.Path(f"{path}.new").write_bytes(data)
    os.rename(f"{path}.new", path)


def test_every_crl_counts():
    cases = [Case(f"c{i}") for i in range(3)]
    for number, case in enumerate(cases):
        case.leaf.serial = 100 + number
    first, second = crl(7, 100), crl(101, 8)
    with with_tls(Cluster(1)) as cluster:
        member, path = cluster.members[0], f"{cluster.dir}/crl"
        files, clients = Files(cluster.dir, Case("own"), cases), [Files(cluster.dir, case) for case in cases]

        def admitted():
            return [[admits(port, client) for client in clients] for port in (member.client_port, member.peer_port)]

        install(path, crl())
        member.flags = [*files.flags(), f"--client-crl-file={path}", f"--peer-crl-file={path}"]
        member.launch()
        for number, data in enumerate([
                pem(first) + pem(crl()) + pem(second), first + crl() + second, first + b"\n" + second + b"\r\n",
                pem(first + second), pem(first) + pem(second, b"CRL"), pem(first) + pem(second).replace(b"\n", b"\r\n\r\n"),
                b"0 ----- text\n" + pem(first) + cases[0].trusted_pem().encode() + pem(second).rstrip()]):
            install(path, crl())
            until("all are admitted", lambda: admitted() == [[True] * 3] * 2, 60, pause_s=0.1)
            install(path, data)
            until(f"file {number} revokes two", lambda: admitted() == [[False, False, True]] * 2, 30, pause_s=0.1)
        install(path, first + second[:-1])
        until("the log names the damage", lambda: not admits(member.client_port, clients[0]) and "cut off" in member.log())
        expect("the earlier lists stay in use", admitted(), [[False, False, True]] * 2)


def start_with(cluster, path, cases):
    member, own = cluster.members[0], Files(cluster.dir, Case("own"), cases)
    member.flags = [*own.flags(), f"--client-crl-file={path}"]
    member.launch()
    until("the member serves", lambda: "ready to serve client requests" in member.log())
    return member


def test_forged_list_is_refused():
    revoked, other, forger = Case("revoked"), Case("other"), Case("forger").leaf
    revoked.leaf.serial = 100
    genuine = crl(100, ca=revoked.line[1])
    forged = [crl(ca=revoked.line[1], forger=forger), genuine.replace(integer(100), integer(101), 1)]
    with with_tls(Cluster(1)) as cluster:
        path, clients = f"{cluster.dir}/crl", [Files(cluster.dir, case) for case in (revoked, other)]
        install(path, genuine)
        member = start_with(cluster, path, [revoked, other])
        for number, (data, cause) in enumerate([(forged[0], 'list 1 is not signed by its CA "/CN=revoked 1"'),
                                                (crl() + forged[1], 'list 2 is not signed by its CA "/CN=revoked 1"'),
                                                (crl(ca=forger), "a revocation list that is in use is gone")]):
            install(path, data)
            until(f"the log refuses file {number}", lambda c=cause: admits(member.client_port, clients[1]) and c in member.log())
            expect("the earlier list stays in use", admits(member.client_port, clients[0]), False)
        member.stop()
        install(path, forged[0])
        for flags in ["--check-config"], []:
            result = subprocess.run([*member.args(), *flags], capture_output=True, text=True, timeout=60, check=False)
            expect(f"with {flags}: {result.stderr}", (result.returncode, "is not signed by its CA" in result.stderr), (1, True))


@options(cases=["missing-ca-file", "unknown-ca", "forged-neighbor"])
def test_new_list_revokes_although_the_reload_fails(cause):
    earlier, later, good = cases = [Case("sent", 1) for _ in range(3)]
    earlier.leaf.serial, later.leaf.serial, good.leaf.serial = 100, 101, 102
    with with_tls(Cluster(1)) as cluster:
        path = f"{cluster.dir}/crl"
        install(path, crl(100))
        member = start_with(cluster, path, [good])

        def admitted():
            return [admits(member.client_port, Files(cluster.dir, case)) for case in cases]

        expect("who is admitted at first", admitted(), [False, True, True])
        if cause == "missing-ca-file":
            os.remove(next(flag.partition("=")[2] for flag in member.flags if flag.startswith("--trusted-ca-file=")))
        install(path, {"missing-ca-file": crl(101), "unknown-ca": crl(101, ca=good.line[1]),
                       "forged-neighbor": crl(102, forger=Case("forger", 2).leaf) + crl(101)}[cause])
        until("both lists revoke", lambda: admitted() == [False, False, True], pause_s=0.1)
        if cause != "unknown-ca":
            install(path, crl(102, ca=Case("stranger", 2).leaf))
            until("a stranger's list displaces neither", lambda: admitted() == [False] * 3, pause_s=0.1)


@options(cases=["genuine", "forged", "of-a-stranger"])
def test_list_of_a_ca_that_only_peers_send(kind):
    good, revoked, forger = Case("sent", 1), Case("sent", 1), Case("forger", 2).leaf
    revoked.leaf.serial = 100
    data = {"genuine": crl(100, ca=good.line[1]), "forged": crl(ca=good.line[1], forger=forger), "of-a-stranger": crl(ca=forger)}
    with with_tls(Cluster(1)) as cluster:
        path = f"{cluster.dir}/crl"
        install(path, data[kind] + crl())
        member = start_with(cluster, path, [good])
        expect("who is admitted", [admits(member.client_port, Files(cluster.dir, case)) for case in (revoked, good)],
               [False, kind == "genuine"])
        member.wait_log("certificate is revoked" if kind == "genuine" else "certificate may be revoked")
        result = subprocess.run([*member.args(), "--check-config"], capture_output=True, text=True, timeout=60, check=False)
        expect(f"the warning in {result.stderr}", (result.returncode, "cannot be checked" in result.stderr), (0, True))
        expect("a client whose CA has a list", admits(member.client_port, Files(cluster.dir, Case("own"))))


def test_list_that_spells_its_ca_differently():
    """Go's CreateCRL, which cfssl uses, drops parts of the CA's subject."""
    good, revoked, respelled = Case("spelled"), Case("spelled"), Case("respelled").line[1]
    revoked.leaf.serial = 100
    with with_tls(Cluster(1)) as cluster:
        path = f"{cluster.dir}/crl"
        install(path, crl(100, ca=respelled, forger=good.line[1]))
        member = start_with(cluster, path, [good])
        expect("who is admitted", [admits(member.client_port, Files(cluster.dir, case)) for case in (revoked, good)], [False, True])


@options(cases=["peer", "client"])
def test_list_that_would_refuse_everybody_stops_a_migration(side):
    with Cluster(1, target=Target("etcd")).start() as cluster:
        member, path = cluster.members[0], f"{cluster.dir}/crl"
        member.stop()
        install(path, crl(ca=Case("stranger", 2).leaf))
        flags = [*Files(cluster.dir, Case("own")).flags(), f"--{side}-crl-file={path}",
                 "--listen-client-urls=https://127.0.0.1:3", "--advertise-client-urls=https://127.0.0.1:3"]
        # The peer certificate of an only member is not needed yet.
        for more, is_error in ([], side == "peer"), ([f"--data-dir={member.data_dir}"], side == "client"):
            status, text = check_config(cluster.dir, flags + more)
            expect(f"with {more}: {text}", (status, "cannot be checked" in text), (int(is_error), True))


def test_trusted_intermediate_ca_can_be_revoked():
    revoked, colliding = Case("revoked", 1), Case("colliding")
    revoked.trusted, revoked.sent = revoked.line[1:], []
    revoked.line[1].serial = colliding.line[1].serial = 100
    with with_tls(Cluster(1)) as cluster:
        path = f"{cluster.dir}/crl"
        install(path, crl(100, ca=revoked.line[2]) + crl(100, ca=colliding.line[1]))
        member = start_with(cluster, path, [revoked, colliding])
        expect("who is admitted", [admits(member.client_port, Files(cluster.dir, case)) for case in (revoked, colliding)],
               [False, True])


def test_a_damaged_file_is_refused():
    first, second = crl(100), crl(101)
    rows = [(first + second[:size], "list 2 is cut off or malformed") for size in (1, 2, 30, len(second) - 1)]
    rows += [(pem(first) + pem(second)[:size], "cut off") for size in (1, 8, 14, 24, 25, 60, len(pem(second)) - 2)]
    rows += [(before + change(pem(second)) + after, "cut off or")
             for before, after in ((pem(first), b""), (b"", pem(first)))
             for change in (lambda t: b" " + t, lambda t: t[1:], lambda t: t.split(b"\n", 1)[1], lambda t: t[:60] + b"\n",
                            lambda t: t.replace(b"\nM", b"\n!", 1))]
    rows += [(first[:-1], "list 1 is cut off or malformed"), (pem(first) + pem(second[:-1]), "list 2 is cut off or malformed"),
             (pem(first) + pem(second[:-1], b"CRL"), "list 2 is cut off or malformed"),
             (pem(first) + pem(b""), "list 2 is cut off or malformed"), (pem(first).rstrip() + pem(second), "cut off or"),
             (pem(first) + second, "mixes PEM with binary data"), (first + b"\n" + pem(second), "mixes PEM with binary data"),
             (pem(first) + bytes(200), "mixes PEM with binary data"), (b"", "the file is empty"),
             (Case("ca").trusted_pem().encode(), "holds a certificate instead")]
    with tempfile.TemporaryDirectory() as directory:
        path, wrong = f"{directory}/crl", []
        flags = [*Files(directory, Case("own")).flags("peer-"), f"--peer-crl-file={path}"]
        for number, (data, cause) in enumerate(rows):
            install(path, data)
            status, text = check_config(directory, flags)
            if status != 1 or f"{path}: " not in text or cause not in text:
                wrong.append(f"file {number}: {status} and {text!r}, not {cause!r}")
        expect("\n".join([*wrong, "wrong verdicts"]), len(wrong), 0)
