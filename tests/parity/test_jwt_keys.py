"""A member whose JWT keys cannot issue a usable token says so, and a proxy logs its clients in elsewhere."""

import json
import pathlib
import re
import tempfile

from cryptography.hazmat.primitives.asymmetric import ec, ed25519, rsa
from cryptography.hazmat.primitives.serialization import Encoding, NoEncryption, PrivateFormat, PublicFormat

from tests.lib import Cluster, Target, expect, until
from tests.lib.client import ROOT
from tests.parity.commands import ctl, must
from tests.parity.handshakes import check_config
from tests.parity.tokens import log_in, verdict

GENERATORS = {"RS256": lambda: rsa.generate_private_key(65537, 2048), "PS256": lambda: rsa.generate_private_key(65537, 2048),
              "ES256": lambda: ec.generate_private_key(ec.SECP256R1()), "EdDSA": ed25519.Ed25519PrivateKey.generate}
MISMATCH = "public and private keys don't match"
VERIFY_ONLY = "auth: token signing attempted with verify-only key"
AS_ROOT = f"--user={':'.join(ROOT)}"


def make_pair(path, method="ES256"):
    """Returns the options priv-key and pub-key."""
    key = GENERATORS[method]()
    pathlib.Path(f"{path}.key").write_bytes(key.private_bytes(Encoding.PEM, PrivateFormat.PKCS8, NoEncryption()))
    pathlib.Path(f"{path}.pub").write_bytes(key.public_key().public_bytes(Encoding.PEM, PublicFormat.SubjectPublicKeyInfo))
    return f"priv-key={path}.key", f"pub-key={path}.pub"


def auth_token(*keys, method="ES256"):
    return f"--auth-token=jwt,sign-method={method},{','.join(keys)}"


def test_check_config_warns_of_a_mismatch():
    with tempfile.TemporaryDirectory() as directory:
        for method in GENERATORS:
            (private, public), (_, other) = (make_pair(f"{directory}/{name}", method) for name in "ab")
            for keys in [private, public], [private], [other], [private, other]:
                status, text = check_config(directory, ["--peer-auto-tls", auth_token(*keys, method=method)])
                is_named = all(part in text for part in (MISMATCH, f"{directory}/a.key", f"{directory}/b.pub"))
                expect(f"{method} with {keys}: {text}", (status, MISMATCH in text, is_named),
                       (0, *[keys == [private, other]] * 2))


def test_a_member_starts_with_a_mismatch_and_warns():
    with Cluster(1, ["--bcrypt-cost=4"]) as cluster:
        cluster.flags.append(auth_token(make_pair(f"{cluster.dir}/a")[0], make_pair(f"{cluster.dir}/b")[1]))
        member = cluster.start().members[0]
        until("the log names the mismatch", lambda: MISMATCH in member.log())


def test_fingerprints_tell_key_pairs_apart_and_hide_secrets():
    with Cluster(3, ["--bcrypt-cost=4"]) as cluster:
        def fingerprints(method, *keys):
            for member, key in zip(cluster.members, keys):
                member.flags = [auth_token(key, method=method)]
            cluster.start()
            found = [until("the fingerprint", lambda m=m: re.search('name="jwt-key",value="(.*)"', m.http("/metrics")[1]))[1]
                     for m in cluster.members]
            cluster.stop()
            return found

        for method in "RS256", "ES256", "EdDSA":
            (private, public), (other, _) = (make_pair(f"{cluster.dir}/{name}", method) for name in "ab")
            a, same, b = fingerprints(method, private, public, other)
            expect(f"{a} beside {same} and {b}", (a == same, a == b), (True, False))
        expect("what anybody sees of secrets", fingerprints("HS256", private, private, other), ["HS256"] * 3)


def test_a_verify_only_member_names_the_reason_as_etcd_does():
    for target in Target("etcd"), None:
        with Cluster(1, ["--bcrypt-cost=4"], target=target) as cluster:
            cluster.flags.append(auth_token(make_pair(f"{cluster.dir}/a")[1]))
            member = cluster.start().members[0]
            must(member, "user", "add", ":".join(ROOT))
            must(member, "auth", "enable")
            status, text = member.http("/v3/auth/authenticate", json.dumps({"name": ROOT[0], "password": ROOT[1]}))
            expect(f"the login at {cluster.target.program}", (status, json.loads(text)["message"]), (500, VERIFY_ONLY))


def test_a_proxy_logs_in_at_a_member_that_can_sign():
    with Cluster(3, ["--bcrypt-cost=4"]) as cluster:
        private, public = make_pair(f"{cluster.dir}/a")
        signer = cluster.members[1]
        for member in cluster.members:
            member.flags = [auth_token(private, public) if member is signer else auth_token(public)]
        proxy = cluster.start().add_proxy()
        must(signer, "user", "add", ":".join(ROOT))
        must(signer, "auth", "enable")
        expect("the token is valid everywhere", [verdict(m, log_in(signer)) for m in cluster.members], [True] * 3)
        login = json.dumps({"name": ROOT[0], "password": ROOT[1]})
        # The proxy takes the members in turn, but leaves out one that stalls.
        until("six logins in a row over JSON", lambda: all(proxy.http("/v3/auth/authenticate", login)[0] == 200 for _ in range(6)))
        until("six over gRPC", lambda: all(ctl(proxy, AS_ROOT, "put", "k", "v").returncode == 0 for _ in range(6)))
        until("a wrong password is named", lambda: b"invalid user ID or password" in ctl(proxy, "--user=root:x", "get", "k").stderr)
        signer.stop()
        until("the proxy passes the reason on", lambda: VERIFY_ONLY in ctl(proxy, AS_ROOT, "get", "k").stderr.decode())
