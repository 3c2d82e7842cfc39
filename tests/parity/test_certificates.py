"""Conclave accepts the ordinary certificates that etcd accepts, and none that is expired, revoked, wrongly signed or
outside its constraints. It says beforehand where it is stricter."""

import hashlib
import http.server
import os
import pathlib
import ssl
import subprocess
import tempfile
import threading

from tests.cluster.shared.adoption import adopt
from tests.lib import Cluster, Target, expect, options, until
from tests.parity import chains
from tests.parity.chains import Case
from tests.parity.handshakes import Files, admits, check_config, conclavectl, go_minor, server_trusting, trusts, with_tls
from tests.parity.test_crl import crl

BATCH = 100  # A server names all of its CAs in one handshake message.
SAMPLE = 50  # Fewer seeds, as in the replay of one, may all have the same verdict.
UNTRUSTED = "signed by an authority that is not trusted here"
NOT_PERMITTED = "has a name that a CA does not permit"

# The oddities by level, where 0 is the leaf, 1 an intermediate CA and 2 the root; and why a client with them is refused.
KNOWN = [
    ({}, None),
    ({0: "encipherment-only"}, None),
    ({0: "rsa2048 encipherment-only"}, None),
    ({0: "any-usage"}, None),
    ({0: "both-usages netscape-server"}, None),
    ({0: "named-like-its-ca"}, None),
    ({1: "named-like-its-ca key-ids", 2: "key-ids"}, None),
    ({0: "wrong-key-id", 1: "key-ids"}, None),
    ({0: "no-names dotted-name", 2: "permit-domain"}, None),
    ({2: "version-1 sha1"}, None),
    ({0: "policy", 1: "require-policy-0 any-policy"}, None),
    ({0: "server-only"}, "certificate is not made for clients (extendedKeyUsage"),
    ({2: "server-only"}, '2" is not made for clients (extendedKeyUsage'),
    ({1: "signature-only"}, '1" may not sign certificates (keyUsage'),
    ({1: "version-1"}, '1" may not sign certificates (basicConstraints'),
    ({2: "no-basic-constraints cert-sign-only"}, '2" may not sign certificates (basicConstraints'),
    ({2: "pathlen-0"}, '2" has too many CAs below it'),
    ({1: "expired"}, '1" has expired'),
    ({0: "future"}, "certificate is not yet valid"),
    ({0: "forged"}, UNTRUSTED),
    ({1: "forged"}, "a trusted CA has that name, but another key"),
    ({0: "critical-unknown"}, "unhandled critical extension, 1.2.3.4"),
    ({0: "similar-host", 2: "permit-domain"}, NOT_PERMITTED),
    ({0: "wildcard", 1: "exclude-host"}, NOT_PERMITTED),
    ({0: "final-dot", 1: "exclude-host"}, NOT_PERMITTED),
    ({1: "named-ca", 2: "permit-domain"}, f'1" {NOT_PERMITTED}'),
    ({0: "other-policy", 1: "require-policy-0 policy"}, "no policy that its chain allows"),
    ({1: "version-1-with-extensions"}, '1" has extensions, but is not of version 3'),
    ({0: "broken-key-usage"}, "malformed, empty or repeated extension"),
    ({0: "broken-policies"}, "certificate policy extension"),
    # No exception hides a defect.
    ({0: "named-like-its-ca forged"}, UNTRUSTED),
    ({0: "named-like-its-ca expired"}, "expired"),
    ({0: "named-like-its-ca similar-host", 1: "permit-domain"}, NOT_PERMITTED),
    ({0: "named-like-its-ca key-ids", 1: "key-ids require-policy-1 any-policy"}, "no policy that its chain allows"),
    ({0: "wrong-key-id forged", 1: "key-ids"}, UNTRUSTED),
    ({0: "any-usage encipherment-only", 2: "expired"}, '2" has expired'),
    # etcd accepts these.
    ({0: "odd-qualifier"}, "certificate policy extension"),
    ({2: "permit-directory"}, NOT_PERMITTED),
    ({1: "empty-key-usage"}, "malformed, empty or repeated extension"),
    ({2: "rsa1024"}, '2" has a key that is too weak'),
]


def make(label, oddities, depth=1):
    case = Case(label, depth)
    for level, names in oddities.items():
        for name in names.split():
            case.apply(name, case.line[level])
    return case


def is_comparable(case):
    """False where etcd may fail a handshake although the chain is valid."""
    # Python's OpenSSL withholds a leaf whose signature Go does not ask for, although Go would accept it as trusted.
    if case.leaf in case.trusted and case.has({"sha1"}):
        return False
    # RFC 5280 exempts such a CA from path lengths and name constraints, and Go does not.
    if case.has_self_issued_ca() and case.has({"pathlen-0", "pathlen-1", "named-ca"}):
        return False
    # Go takes the loop between two such CAs for many valid chains, which then overflow its session ticket.
    return not any(a.name == b.name and a.key is b.key and (chains.SAN in a.extensions) != (chains.SAN in b.extensions)
                   for a in case.sent for b in case.sent)


def too_new():
    return {oddity for oddity, minor in chains.SINCE_GO.items() if go_minor() < minor}


def generated(seeds, avoid=()):
    cases = (chains.generate(seed, {*avoid, *too_new()}) for seed in seeds)
    return [case for case in cases if is_comparable(case)]


def compare(verdicts, seeds):
    """Takes rows of a case, a place, etcd's verdict and ours. The search has no oddity that Go refuses only for its form,
    so every refusal by etcd is binding, but an acceptance only for an ordinary chain."""
    wrong = [f"{case} {place}: etcd {'accepts' if theirs else 'refuses'} it" for case, place, theirs, ours in verdicts
             if ours != theirs and (ours or case.is_ordinary())]
    expect("\n".join([*wrong[:30], "differences"]), len(wrong), 0)
    accepted = sum(row[3] for row in verdicts)
    if len(seeds) >= SAMPLE:
        expect("both verdicts are common", len(verdicts) / 5 < accepted < len(verdicts) * 4 / 5)
    return f"{len(verdicts)} handshakes, {accepted} accepted, {sum(row[2] for row in verdicts)} by etcd"


@options(seeds=range(BATCH), long_seeds=range(20 * BATCH), timeout_s=400)
def test_ports_agree_with_etcd(seeds):
    cases, verdicts, revoker = generated(seeds), [], Case("revoker")
    with tempfile.TemporaryDirectory() as directory:
        pathlib.Path(directory, "crl").write_bytes(crl(chains.REVOKED_SERIAL, ca=revoker.line[1]))
        flags = [f"--{side}-crl-file={directory}/crl" for side in ("client", "peer")]
        for batch in (cases[i:i + BATCH] for i in range(0, len(cases), BATCH)):
            with server_trusting(Target("etcd"), [revoker, *batch], flags) as etcd, \
                    server_trusting(None, [revoker, *batch], flags) as ours:
                for case in batch:
                    files = Files(ours.dir, case)
                    verdicts += [(case, port, *(admits(getattr(member, port), files) for member in (etcd, ours)))
                                 for port in ("client_port", "peer_port")]
    return compare(verdicts, seeds)


@options(seeds=range(30), long_seeds=range(300), timeout_s=400)
def test_clients_agree_with_etcd(seeds):
    """conclavectl stands for the clients of lib/tls, and discovery for those of libcurl."""
    etcdctl, verdicts = f"{Target('etcd').program}ctl", []
    with Cluster(1) as cluster:
        member = cluster.members[0]

        def discovery(url):
            member.own_way = [f"--discovery={url}/token", f"--runtime-dir={member.dir}"]
            return member.args()
        for case in generated(seeds, {"revoked"}):
            files = Files(cluster.dir, case)
            words = [f"--cacert={files.ca}", "--dial-timeout=60s", "--command-timeout=60s", "get", "k"]
            theirs, ours = (trusts(lambda url, p=program, w=words: [p, f"--endpoints={url}", *w], files)
                            for program in (etcdctl, conclavectl()))
            if theirs is not None:  # Python cannot present every certificate to a client that has only TLS 1.2.
                verdicts += [(case, "conclavectl", theirs, ours), (case, "discovery", theirs, trusts(discovery, files))]
    return compare(verdicts, seeds)


def test_the_systems_store_can_distrust_a_ca():
    with tempfile.TemporaryDirectory() as directory:
        for marks, is_trusted in (([], True), (["-addreject", "serverAuth"], False), (["-addreject", "clientAuth"], True),
                                  (["-addtrust", "emailProtection"], False)):
            files = Files(directory, Case("plain"))
            if marks:
                subprocess.run(["openssl", "x509", "-in", files.ca, "-out", files.ca, *marks], check=True)
            expect(f"a CA with {marks} is trusted", trusts(
                lambda url: [conclavectl(), f"--endpoints={url}", "--dial-timeout=60s", "--command-timeout=60s", "get", "k"],
                files), is_trusted)


def with_several_cas():
    """Cases in which OpenSSL's first choice of an issuer is wrong or missing, and why they are refused all the same."""
    for defect, reason in ("", None), ("expired", "expired"), ("forged", UNTRUSTED), ("server-only", "not made for clients"):
        def new(label, oddities, defect=defect):
            return make(f"{label}-{defect}", {**oddities, 0: f"{oddities.get(0, '')} {defect}"})
        case = new("trusted-intermediate", {2: "expired"})
        case.trusted, case.sent = [case.line[1]], []
        yield case, reason
        if defect != "forged":  # No signature of a trusted certificate matters.
            case = new("trusted-leaf", {1: "expired"})
            case.trusted.append(case.leaf)
            yield case, reason
        case = new("new-key", {})
        case.add_twin(2, False, "trusted")
        case.add_twin(1, False, "sent")
        yield case, reason
        case = new("expired-copy", {})
        case.apply("expired", case.add_twin(1, True, "trusted"))
        yield case, '1" has expired' if defect == "forged" else reason
        case = new("cross-signed", {})
        case.add_twin(1, True, "sent", case.new_cert("another root", None))
        yield case, reason
        case = new("renewed", {1: "issuer-and-serial", 2: "expired"})
        case.add_twin(2, True, "trusted")
        yield case, '2" has expired' if defect == "forged" else reason


def test_known_cases_and_their_reasons():
    rows = [*((make(f"k{i}", oddities), reason) for i, (oddities, reason) in enumerate(KNOWN)), *with_several_cas()]
    cases = [case for case, _ in rows]
    with server_trusting(Target("etcd"), cases) as etcd, server_trusting(None, cases) as ours:
        for case, reason in rows:
            files = Files(ours.dir, case)
            expect(f"{case} is admitted", admits(ours.client_port, files), reason is None)
            if not case.has(too_new()):
                expect(f"etcd admits {case}", admits(etcd.client_port, files),
                       reason is None or case.has(chains.EXOTIC - {"version-1-with-extensions"}))
            status, text = check_config(ours.dir, files.flags("peer-"))
            if reason is None and not case.has({"no-names"}):
                expect(f"--check-config of {case}", (status, "verify failed" in text), (0, False))
            elif reason is not None:
                expect(f"--check-config says {reason!r} of {case}: {text}", reason in text)
                is_certain = not case.has({"forged", "future"}) and '" has expired' not in reason
                expect(f"the status of --check-config for {case}", status, int(is_certain))


def test_the_search_for_a_chain_is_bounded():
    """The certificates that come first have the name and key of the leaf's issuer, and lead nowhere."""
    def with_dead_ends(count):
        case = Case(f"dead-ends-{count}", 1)
        for _ in range(count):
            case.add_twin(1, True, "sent", case.new_cert("nowhere", None))
        return case
    cases = [with_dead_ends(7), with_dead_ends(8)]
    with server_trusting(None, cases) as member:
        expect("admitted", [admits(member.client_port, Files(member.dir, case)) for case in cases], [True, False])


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


@options(cases=["127.0.0.1", "localhost"])
def test_discovery_verifies_the_host_of_a_redirect(host):
    class Redirect(http.server.BaseHTTPRequestHandler):
        def do_GET(self):
            self.send_response(307)
            self.send_header("Location", target)
            self.end_headers()

    def discovery(url):
        nonlocal target
        target = url.replace("127.0.0.1", host)
        member.own_way = [f"--discovery=https://127.0.0.1:{server.server_port}/token", f"--runtime-dir={member.dir}"]
        return member.args()
    with Cluster(1) as cluster, http.server.HTTPServer(("127.0.0.1", 0), Redirect) as server:
        member, files, target = cluster.members[0], Files(cluster.dir, Case("plain")), ""
        server.socket = files.context(ssl.PROTOCOL_TLS_SERVER).wrap_socket(server.socket, server_side=True)
        threading.Thread(target=server.serve_forever, daemon=True).start()
        expect("the second server is trusted", trusts(discovery, files), host == "127.0.0.1")
        server.shutdown()


def test_discovery_verifies_its_proxy():
    def discovery(url):
        member.own_way = ["--discovery=https://127.0.0.2:1/token", f"--discovery-proxy={url}", f"--runtime-dir={member.dir}"]
        return member.args()
    with Cluster(1) as cluster:
        member = cluster.members[0]
        for oddities, wanted in [("encipherment-only", True), ("other-address", False), ("no-names address-as-name", False)]:
            expect(f"a proxy with {oddities}", trusts(discovery, Files(cluster.dir, make("proxy", {0: oddities}))), wanted)


@options(cases=["TLS1.2", "TLS1.3"])
def test_cluster_with_odd_certificates(version):
    """An ECDSA leaf may not sign, has its CA's name, and that CA follows another of the name in the bundle."""
    case = make("odd", {0: "encipherment-only named-like-its-ca any-usage"}, depth=0)
    case.add_twin(1, False, "trusted")
    with with_tls(Cluster(2, [f"--tls-max-version={version}"])) as cluster:
        files = Files(cluster.dir, case)
        cluster.flags += files.flags()
        proxy = cluster._new_member("p")
        proxy.client_url, proxy.own_way = proxy.client_url.replace("http:", "https:"), ["--proxy=on", *cluster.way()]
        for member in (*cluster.members, proxy):
            member.launch()
        for program in (conclavectl(), f"{Target('etcd').program}ctl")[:2 if version == "TLS1.2" else 1]:
            for member in (cluster.members[0], proxy):
                command = [program, f"--endpoints={member.client_url}", f"--cacert={files.ca}", f"--cert={files.cert}",
                           f"--key={files.key}", "put", "k", "v"]
                until(f"{program} writes at {member}",
                      lambda c=command: subprocess.run(c, capture_output=True, check=False).returncode == 0, 60, pause_s=0.2)


def test_log_names_the_reason():
    """It is not the expired copy of the CA, which OpenSSL tries first."""
    case = make("client", {0: "future"})
    case.apply("expired", case.add_twin(1, True, "trusted"))
    with server_trusting(None, [case]) as member:
        expect("admitted", admits(member.client_port, Files(member.dir, case)), False)
        until("the log has the reason", lambda: "certificate is not yet valid (common name client 0)" in member.log())


def test_check_config_passes_what_may_work():
    with tempfile.TemporaryDirectory() as directory:
        good, other = Files(directory, Case("good")), Files(directory, Case("other"))
        server_only = Files(directory, make("server", {0: "server-only"}), [Case("good")])
        weak, dns = make("weak", {2: "rsa1024"}), Case("dns")
        chains.alt_names("DNS:127.0.0.1")(dns.leaf)
        as_host, open_ca = Files(directory, dns), make("open", {2: "rsa2048"})
        open_ca.line[2].edits.append(lambda body: body.replace(chains.integer(65537), chains.der(2, b"\0\0\1")))
        clients = ["--listen-client-urls=https://127.0.0.1:3", "--advertise-client-urls=https://127.0.0.1:3",
                   *good.flags()]
        for what, flags, status, reason in [
            ("a server certificate of another CA", [*clients, f"--trusted-ca-file={other.ca}"], 0, UNTRUSTED),
            ("a peer certificate of another CA", [*clients, f"--peer-trusted-ca-file={other.ca}"], 0, UNTRUSTED),
            ("another address", [*clients, "--advertise-client-urls=https://127.0.0.2:3"], 0, "not for 127.0.0.2"),
            ("an address as a DNS name", as_host.flags("peer-"), 0, "needs it as an IP address"),
            ("another CN", [*good.flags("peer-"), "--peer-cert-allowed-cn=a,b"], 0, "allowed common names (a,b)"),
            ("its CN", [*good.flags("peer-"), "--peer-cert-allowed-cn=a,good 0"], 0, ""),
            ("another host", [*good.flags("peer-"), "--peer-cert-allowed-hostname=a"], 0, "allowed host names (a)"),
            ("its host", [*good.flags("peer-"), "--peer-cert-allowed-hostname=a,127.0.0.1"], 0, ""),
            ("one weak CA", [*clients, f"--trusted-ca-file={Files(directory, Case('mix'), [weak]).ca}"], 0, "too weak"),
            ("only a weak CA", [*clients, f"--trusted-ca-file={Files(directory, weak).ca}"], 1, "too weak"),
            ("an RSA exponent of 1", [*clients, f"--trusted-ca-file={Files(directory, open_ca).ca}"], 1, "unsupported key"),
            ("no names", Files(directory, make("bare", {0: "no-names"})).flags("peer-"), 1, "subjectAltName"),
            ("names in version 1", Files(directory, make("old", {0: "version-1-with-extensions"})).flags("peer-"), 1,
             "version 3"),
            ("a certificate for dialing", [*server_only.flags("peer-"), f"--peer-client-cert-file={good.cert}",
                                           f"--peer-client-key-file={good.key}"], 0, ""),
            ("an only member", [*server_only.flags("peer-"), "--initial-cluster=n1=https://127.0.0.1:1"], 0, "clientAuth"),
        ]:
            got, text = check_config(directory, flags)
            expect(f"the status for {what}: {text}", got, status)
            expect(f"the message for {what}: {text}", reason in text if reason else text == "")


@options(cases=["weak-ca", "weak-key"])
def test_migration_refuses_before_it_converts(kind):
    def contents(member):
        return {path: hashlib.sha256(path.read_bytes()).digest()
                for path in pathlib.Path(member.data_dir, "member").rglob("*") if path.is_file()}
    with Cluster(2, target=Target("etcd")) as cluster:
        files = Files(cluster.dir, make("weak", {2 if kind == "weak-ca" else 0: "rsa1024"}))
        cluster.flags += files.flags("peer-")
        for member in cluster.members:
            member.peer_url = member.peer_url.replace("http:", "https:")
        cluster.start()
        member = cluster.members[0]
        for flag in ("--dry-run", "--yes"):
            result = adopt(member, flag)
            expect(f"adopt {flag} refuses: {result.stderr}", result.returncode == 1 and "too weak" in result.stderr)
        expect("what adopt has made besides its lock", set(os.listdir(f"{member.dir}/root")) - {"run"}, {"systemctl"})
        member.stop()
        before = contents(member)
        member.target, member.own_way = Target.from_environment(), [f"--initial-cluster=n1={member.peer_url}"]
        for flags in (["--check-config"], []):
            result = subprocess.run([*member.args(), *flags], capture_output=True, text=True, timeout=60, check=False)
            expect(f"the status with {flags}", result.returncode, 1)
            expect(f"the reason in {result.stderr}", "too weak" in result.stderr)
        expect("etcd's files", contents(member), before)
        member.target = cluster.target
        member.start()
