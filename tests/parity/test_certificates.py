"""Conclave accepts the certificates that etcd accepts and no others, and says beforehand where it is stricter."""

import hashlib
import http.server
import os
import pathlib
import resource
import ssl
import subprocess
import tempfile
import threading

from tests.cluster.shared.adoption import adopt
from tests.lib import Cluster, Target, expect, expect_in, options, until
from tests.parity import chains
from tests.parity.chains import Case
from tests.parity.handshakes import Files, admits, check_config, conclavectl, go_minor, server_trusting, trusts, with_tls

BATCH = 100  # A server names all of its CAs in one handshake message.
SAMPLE = 50  # Fewer seeds, as in the replay of one, may all have the same verdict.
UNTRUSTED = "signed by an authority that is not trusted here"

# The oddities by level, where 0 is the leaf, 1 an intermediate CA and 2 the root; and why a client with them is refused.
KNOWN = [
    ({}, None),
    ({0: "encipherment-only"}, None),
    ({0: "rsa2048 encipherment-only"}, None),
    ({0: "any-usage"}, None),
    ({0: "both-usages netscape-server"}, None),
    ({1: "named-like-its-ca", 0: "named-like-its-ca"}, None),
    ({0: "wrong-key-id", 1: "key-ids"}, None),
    ({0: "no-names dotted-name", 2: "permit-domain"}, None),
    ({2: "version-1 sha1"}, None),
    ({0: "policy", 1: "require-policy-0 any-policy"}, None),
    ({0: "policy named-like-its-ca", 1: "require-policy-1 any-policy"}, None),
    ({2: "version-1-with-extensions not-a-ca critical-unknown"}, None),
    ({0: "no-names version-1-with-extensions server-only"}, None),
    ({0: "odd-qualifier odd-location", 2: "odd-qualifier odd-location"}, None),
    ({0: "odd-qualifier", 1: "require-policy-0 odd-qualifier"}, None),
    ({0: "server-only"}, "certificate is not made for clients (extendedKeyUsage"),
    ({2: "server-only"}, '2" is not made for clients (extendedKeyUsage'),
    ({1: "signature-only"}, '1" may not sign certificates (keyUsage'),
    ({1: "version-1"}, '1" may not sign certificates (basicConstraints'),
    ({2: "no-basic-constraints cert-sign-only"}, '2" may not sign certificates (basicConstraints'),
    ({2: "pathlen-0"}, '2" has too many CAs below it'),
    ({1: "expired"}, '1" has expired'),
    ({0: "future"}, "certificate is not yet valid"),
    ({0: "sha224"}, "insecure or unsupported algorithm, ecdsa-with-SHA224"),
    ({0: "critical-netscape"}, "unhandled critical extension, Netscape Cert Type"),
    ({0: "printable-issuer"}, "differs from a CA's subject in case, blanks or string type"),
    ({0: "similar-host", 2: "permit-domain"}, "does not permit the name badexample.test"),
    ({0: "wildcard", 1: "exclude-host"}, "does not permit the name *.example.test"),
    ({1: "named-ca", 2: "permit-domain"}, "does not permit the name ca.other.test"),
    ({0: "negative-serial"}, "negative serial number"),
    ({0: "critical-key-id"}, "must not mark X509v3 Subject Key Identifier as critical"),
    ({0: "other-policy", 1: "require-policy-0 policy"}, "no policy that its chain allows"),
    ({0: "named-like-its-ca", 1: "require-policy-1"}, "no policy that its chain allows"),
    ({0: "version-1-with-extensions policy", 1: "require-policy-0 policy"}, "no policy that its chain allows"),
    ({1: "version-1-with-extensions"}, '1" may not sign certificates (basicConstraints'),
    ({0: "broken-policies"}, "malformed extension X509v3 Certificate Policies"),
    ({0: "fraction"}, "a fraction of a second"),
    ({2: "rsa1024"}, '2" has a key that is too weak'),
]


def make(label, oddities, depth=1):
    case = Case(label, depth)
    for level, names in oddities.items():
        for name in names.split():
            case.apply(name, case.line[level])
    return case


def is_comparable(case):
    """False where a handshake of Python with etcd fails for another reason than Go's verdict."""
    # Python's OpenSSL withholds a leaf whose signature Go does not ask for, although Go would accept it as trusted.
    if case.leaf in case.trusted and case.has({"ed448", "sha224", "sha1", "pss64"}):
        return False
    # Go takes the loop between two such CAs for many valid chains, which then overflow its session ticket.
    return not any(a.name == b.name and a.key is b.key and (chains.SAN in a.extensions) != (chains.SAN in b.extensions)
                   for a in case.sent for b in case.sent)


def generated(seeds):
    avoid = () if go_minor() >= 26 else chains.CHANGED_IN_GO
    cases = (chains.generate(seed, avoid) for seed in seeds)
    return [case for case in cases if is_comparable(case)]


def compare(verdicts, seeds):
    """Takes rows of a case, a place, etcd's verdict and ours."""
    wrong = [f"{case} {place}: etcd {'accepts' if theirs else 'refuses'} it" for case, place, theirs, ours in verdicts
             if ours != theirs and not (theirs and case.has({"rsa1024"}))]
    expect("\n".join([*wrong[:30], "differences"]), len(wrong), 0)
    accepted = sum(row[3] for row in verdicts)
    if len(seeds) >= SAMPLE:
        expect("both verdicts are common", len(verdicts) / 5 < accepted < len(verdicts) * 4 / 5)
    return f"{len(verdicts)} handshakes, {accepted} accepted"


@options(seeds=range(2 * BATCH), long_seeds=range(20 * BATCH), timeout_s=400)
def test_ports_agree_with_etcd(seeds):
    cases, verdicts = generated(seeds), []
    for batch in (cases[i:i + BATCH] for i in range(0, len(cases), BATCH)):
        with server_trusting(Target("etcd"), batch) as etcd, server_trusting(None, batch) as ours:
            for case in batch:
                files = Files(ours.dir, case)
                verdicts += [(case, port, *(admits(getattr(member, port), files) for member in (etcd, ours)))
                             for port in ("client_port", "peer_port")]
    return compare(verdicts, seeds)


@options(seeds=range(60), long_seeds=range(300), timeout_s=400)
def test_clients_agree_with_etcd(seeds):
    """conclavectl stands for the clients of lib/tls, and discovery for those of libcurl."""
    etcdctl, verdicts = f"{Target('etcd').program}ctl", []
    with Cluster(1) as cluster:
        member = cluster.members[0]

        def discovery(url):
            member.own_way = [f"--discovery={url}/token", f"--runtime-dir={member.dir}"]
            return member.args()
        for case in generated(seeds):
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


def test_known_cases_and_their_reasons():
    cases = [make(f"k{i}", oddities) for i, (oddities, _) in enumerate(KNOWN)]
    is_current = go_minor() >= 26
    with server_trusting(Target("etcd"), cases) as etcd, server_trusting(None, cases) as ours:
        for case, (_, reason) in zip(cases, KNOWN):
            files = Files(ours.dir, case)
            expect(f"{case} is admitted", admits(ours.client_port, files), reason is None)
            if is_current or not case.has(chains.CHANGED_IN_GO):
                expect(f"etcd admits {case}", admits(etcd.client_port, files), reason is None or case.has({"rsa1024"}))
            status, text = check_config(ours.dir, files.flags("peer-"))
            if reason is not None:
                expect(f"--check-config says {reason!r} of {case}: {text}", reason in text)
                is_certain = not case.has({"expired", "future", "printable-issuer"})
                expect(f"the status of --check-config for {case}", status, int(is_certain))
            elif not case.has({"no-names"}):
                expect(f"--check-config of {case}", (status, text), (0, ""))


@options(cases=["policies", "extensions"])
def test_long_lists_are_not_compared_in_pairs(kind):
    """A list of 16 times the length takes up to 16 times the CPU time, and comparing all pairs would take up to 256 times."""
    def cpu_s_for(numbers, reason=""):
        case, names = Case("long"), [f"1.2.{number}" for number in numbers]
        if kind == "policies":
            chains.policies(*names)(case.leaf)
        else:
            case.leaf.extra = [(name, (False, b"")) for name in names]
        before = sum(resource.getrusage(resource.RUSAGE_CHILDREN)[:2])
        status, text = check_config(directory, Files(directory, case).flags("peer-"))
        expect(f"the verdict on {len(names)} {kind}: {text}", (status, reason in text), (int(reason != ""), True))
        return sum(resource.getrusage(resource.RUSAGE_CHILDREN)[:2]) - before
    with tempfile.TemporaryDirectory() as directory:
        cpu_s_for([*range(1000), 500], "malformed" if kind == "policies" else "twice")
        growth = cpu_s_for(range(40000)) / cpu_s_for(range(2500))
        expect(f"the work grows like the list, not {growth:.0f} times", growth < 48)
        return f"{growth:.0f} times"


def test_limits_of_a_chain():
    def constrained(label, count, oddities):
        case, hosts = make(label, oddities, depth=2), [f"DNS:n{number}.example.test" for number in range(count)]
        chains.alt_names(chains.HERE, *hosts)(case.leaf)
        chains.constraints(hosts)(case.line[1])
        return case

    def with_policies(label, count):
        case = make(label, {1: "require-policy-0 any-policy"})
        chains.policies(*(f"1.2.{number}" for number in range(count)))(case.leaf)
        return case

    def with_huge_key(label, level):
        case = Case(label, 1)
        case.line[level].kind = "huge"
        return case
    rows = [(constrained("names", 150, {}), None),
            (constrained("more-names", 1500, {}), "too many constraints"),
            (constrained("no-ca", 1500, {2: "not-a-ca"}), '2" may not sign certificates'),
            (with_policies("policies", 300), None),
            (with_policies("more-policies", 3000), "too many policies"),
            (with_huge_key("huge-root", 2), None),
            (with_huge_key("huge-sent", 1), "more than 8192 bits")]
    with server_trusting(None, [case for case, _ in rows]) as member:
        for case, reason in rows:
            expect(f"{case} is admitted", admits(member.client_port, Files(member.dir, case)), reason is None)
            if reason is not None:
                status, text = check_config(member.dir, Files(member.dir, case).flags("peer-"))
                expect(f"--check-config of {case}: {text}", (status, reason in text), (1, True))


def test_no_chain_is_found_where_go_gives_up():
    """Certificates for the key of the leaf's issuer come first, and each leads Go to the same dead ends."""
    def with_detours(label, count):
        case = Case(label, 1)
        nowhere = case.new_cert(f"{label} nowhere", None)
        dead_ends = [case.new_cert(f"{label} detour", nowhere) for _ in range(count)]
        for _ in range(count):
            case.add_twin(1, True, "sent", dead_ends[0])
        case.sent += dead_ends
        return case

    few, many, same_name = with_detours("few", 8), with_detours("many", 11), Case("same-name", 5)
    for cert in same_name.line:
        cert.name = "same-name"
    rows = [(few, True), (many, False), (same_name, True)]
    for target in Target("etcd"), None:
        with server_trusting(target, [case for case, _ in rows]) as member:
            for case, is_admitted in rows:
                expect(f"{case.label} at {target or 'Conclave'}", admits(member.client_port, Files(member.dir, case)), is_admitted)
            if target is None:
                expect_in("too many CAs of one name", check_config(member.dir, Files(member.dir, many).flags("peer-"))[1])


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
    case = make("client", {1: "signature-only"})
    with server_trusting(None, [case]) as member:
        expect("admitted", admits(member.client_port, Files(member.dir, case)), False)
        until("the log has the reason", lambda: '"/CN=client 1" may not sign certificates (keyUsage' in member.log())


def test_check_config_passes_what_may_work():
    with tempfile.TemporaryDirectory() as directory:
        good, other = Files(directory, Case("good")), Files(directory, Case("other"))
        server_only = Files(directory, make("server", {0: "server-only"}), [Case("good")])
        weak, dns = make("weak", {2: "rsa1024"}), Case("dns")
        chains.alt_names("DNS:127.0.0.1")(dns.leaf)
        as_host = Files(directory, dns)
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
            ("no names", Files(directory, make("bare", {0: "no-names"})).flags("peer-"), 1, "subjectAltName"),
            ("names in version 1", Files(directory, make("old", {0: "version-1-with-extensions"})).flags("peer-"), 1,
             "subjectAltName"),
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
