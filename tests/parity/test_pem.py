"""PEM files are read as etcd reads them, however they were pasted together."""

import base64
import os
import pathlib
import random
import subprocess
import tempfile

from cryptography.hazmat.primitives import serialization

from tests.lib import Cluster, Target, expect, options, until
from tests.parity.chains import Case
from tests.parity.handshakes import Files, admits, check_config, conclavectl, trusts, with_tls


def mangle(rng, text):
    """Changes the layout of each block, and none of its content."""
    out = []
    for begin, *body, end in (block.splitlines() for block in text.replace("-\n-", "-\0-").split("\0")):
        data, width = "".join(body), rng.choice([1, 7, 64, 76, 300, 9999])
        lines = [data[i:i + width] for i in range(0, len(data), width)]
        for _ in range(rng.randrange(1, 4)):
            lines.insert(rng.randrange(1, len(lines) + 1), rng.choice(["", " ", "\t"]))
        out += rng.choice([[], ["# a comment"], [begin, body[0]], [begin, "not base64!", end]])
        out += [begin, *rng.choice([[], ["Comment: a header", ""]]), *(rng.choice(["", "  "]) + line for line in lines), end]
        out += rng.choice([[], [begin, body[0]]])
    return "".join(line + rng.choice(["\n", "\r\n", " \n"]) for line in out)


def rewrite(path, change):
    pathlib.Path(f"{path}.new").write_bytes(change(pathlib.Path(path).read_text()).encode())
    os.rename(f"{path}.new", path)


def cut(text):
    return "".join(text.splitlines(keepends=True)[:3])


@options(seeds=range(3), long_seeds=range(20))
def test_members_and_clients_read_any_layout(seeds):
    for seed in seeds:
        for target in Target("etcd"), None:
            rng = random.Random(seed)
            with with_tls(Cluster(1, target=target)) as cluster:
                member, case, others = cluster.members[0], Case("own", 1), [Case(f"other{i}") for i in range(8)]
                files, clients = Files(cluster.dir, case, others), [Files(member.dir, c) for c in (case, *others)]
                for path in files.cert, files.key, files.ca:
                    rewrite(path, lambda text, r=rng: mangle(r, text))
                member.flags = files.flags()
                member.launch()
                command = [f"{target.program}ctl" if target else conclavectl(), f"--endpoints={member.client_url}",
                           f"--cacert={files.ca}", f"--cert={files.cert}", f"--key={files.key}", "put", "k", "v"]
                until(f"seed {seed}: {command}", lambda c=command: subprocess.run(c, capture_output=True, check=False).returncode == 0,
                      60, pause_s=0.2)
                expect(f"seed {seed}: each CA is trusted", [admits(member.peer_port, c) for c in clients], [True] * 9)


def test_corrupt_blocks_are_not_trusted():
    changes = [
        (lambda t: t.replace("CERTIFICATE", "TRUSTED CERTIFICATE"), True),
        (lambda t: t.rstrip(), True),
        (lambda t: t.replace("END CERTIFICATE", "END OTHER"), False),
        (lambda t: t.replace("END CERTIFICATE-----", "END CERTIFICATE----- x"), False),
        (lambda t: t.replace("\nMI", "\nM!I", 1), False),
        (lambda t: t.replace("\nMI", "\n-I", 1), False),
        (lambda t: t.replace("\n-----END", "A\n-----END"), False),
        (lambda t: " " + t, False),
        (cut, False)]
    with tempfile.TemporaryDirectory() as directory:
        for number, (change, wanted) in enumerate(changes):
            files = Files(directory, Case(f"c{number}"))
            rewrite(files.ca, lambda text, c=change: Case("other").trusted_pem() + c(text))
            for program in f"{Target('etcd').program}ctl", conclavectl():
                words = [f"--cacert={files.ca}", "--dial-timeout=60s", "--command-timeout=60s", "get", "k"]
                expect(f"{program} trusts change {number}",
                       trusts(lambda url, p=program, w=words: [p, f"--endpoints={url}", *w], files), wanted)


def test_check_config_reports_a_skipped_block_and_keeps_what_openssl_read():
    with tempfile.TemporaryDirectory() as directory:
        case = Case("own")
        for change, status, reason in [(lambda t: t + cut(t), 0, "cut off or corrupt"), (cut, 1, "malformed"),
                                       (lambda t: "\ufeff" + t, 0, ""), (lambda t: case.key_pem() + t, 0, ""),
                                       (lambda t: t.replace("\n", "\u00a0\n"), 0, "")]:
            files = Files(directory, case)
            rewrite(files.ca, change)
            got, text = check_config(directory, files.flags("peer-"))
            expect(f"{reason!r} in {text!r}", (got, reason in text if reason else text == ""), (status, True))


def unusable(good, case):
    """Rows of what may be given in place of the one block `good`, and the cause that the error has to name."""
    begin, *body, end = good.splitlines()
    public = case.leaf.key.public_key().public_bytes(serialization.Encoding.PEM, serialization.PublicFormat.SubjectPublicKeyInfo)
    is_key = "PRIVATE" in begin
    rows = [("", "the file is empty"), (" \r\n", "the file is empty"), (base64.b64decode("".join(body)), "DER"),
            (cut(good), "cut off"), (good[:15], "cut off"), (f"{begin}\nAAAA\n{end}\n", "malformed"),
            ((case.trusted_pem() if is_key else case.key_pem()) + cut(good), "cut off"),
            (good.replace("\n", "\\n"), "line breaks"), (good.replace("\n", " "), "line breaks"),
            ("  " + good.replace("\n", "\n  "), "indented"), (good.encode("utf-16"), "UTF-16"),
            (base64.b64encode(good.encode()), "base64"), ("text\n", "not in PEM form"),
            ("-----BEGIN PKCS7-----\nAAAA\n-----END PKCS7-----\n", "PKCS7"),
            (case.trusted_pem(), "a certificate") if is_key else (case.key_pem(), "a private key")]
    return [(data.encode() if isinstance(data, str) else data, cause) for data, cause in rows], public


def test_errors_name_the_file_and_the_cause():
    with tempfile.TemporaryDirectory() as directory:
        case, path, wrong = Case("own"), f"{directory}/given", []
        files = Files(directory, case)

        def member(flag):
            return lambda: check_config(directory, [*files.flags("peer-"), flag])

        def client(flag):
            done = subprocess.run([conclavectl(), "--endpoints=https://127.0.0.1:1", f"--cacert={files.ca}", f"--cert={files.cert}",
                                   f"--key={files.key}", flag, "get", "k"], capture_output=True, text=True, timeout=60, check=False)
            return done.returncode, done.stderr

        (for_certificate, public), (for_key, _) = unusable(case.trusted_pem(), case), unusable(case.key_pem(), case)
        locked = case.leaf.key.private_bytes(serialization.Encoding.PEM, serialization.PrivateFormat.PKCS8,
                                             serialization.BestAvailableEncryption(b"pw"))
        for_key += [(public, "holds a public key instead"), (locked, "is encrypted")]
        no_key = [*for_certificate, (public, "holds a public key instead")]
        leaf_is_cut = (cut(case.chain_pem()) + case.trusted_pem()).encode(), "cut off"
        jwt = "--auth-token=jwt,sign-method=ES256"
        for run, rows in [(member(f"--peer-cert-file={path}"), [*no_key, leaf_is_cut]), (member(f"--peer-key-file={path}"), for_key),
                          (member(f"--peer-trusted-ca-file={path}"), no_key), (member(f"{jwt},priv-key={path}"), for_key),
                          (member(f"{jwt},pub-key={path}"), for_certificate),
                          (member(f"{jwt.replace('ES256', 'RS256')},pub-key={path}"), [(public, "256-bit EC key")]),
                          (lambda: client(f"--cacert={path}"), no_key), (lambda: client(f"--cert={path}"), no_key),
                          (lambda: client(f"--key={path}"), for_key)]:
            for data, cause in rows:
                pathlib.Path(path).write_bytes(data)
                status, text = run()
                if status == 0 or path not in text or cause not in text or "switched" in text and cause == "cut off":
                    wrong.append(f"{data[:30]}: {status} and {text!r}, not {cause!r}")
        expect("\n".join([*wrong, "wrong errors"]), len(wrong), 0)


def test_reload_refuses_a_half_written_ca_file():
    with with_tls(Cluster(1)) as cluster:
        member, first, second = cluster.members[0], Case("first"), Case("second")
        files, client = Files(cluster.dir, first, [second]), Files(cluster.dir, second)
        member.flags = files.flags()
        member.launch()
        until("the member serves", lambda: admits(member.client_port, client), 60)
        rewrite(files.ca, lambda _: first.trusted_pem() + cut(second.trusted_pem()))
        expect("the second CA is still trusted", admits(member.client_port, client))
        until("the log says why", lambda: "one of its certificates is malformed" in member.log())


def test_jwt_keys():
    rng = random.Random(1)
    with Cluster(1, ["--bcrypt-cost=4"]) as cluster:
        files = Files(cluster.dir, Case("jwt"))
        for path in files.cert, files.key:
            rewrite(path, lambda text: mangle(rng, text))
        cluster.flags.append(f"--auth-token=jwt,sign-method=ES256,priv-key={files.key},pub-key={files.cert}")
        cluster.start().enable_auth()
        with cluster.client() as root:
            root.put("k", "v")
            expect("the token is a JWT", root.token.count("."), 2)
