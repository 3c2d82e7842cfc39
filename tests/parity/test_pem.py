"""PEM files are read as etcd reads them, however they were pasted together."""

import os
import pathlib
import random
import subprocess
import tempfile

from chains import Case
from test_certificates import Files, admits, check_config, conclavectl, trusts, with_tls

from lib import Cluster, Target, expect, until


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


def test_members_and_clients_read_any_layout():
    for seed in range(3):
        for target in Target("etcd"), None:
            rng = random.Random(seed)
            with with_tls(Cluster(1, target=target)) as cluster:
                member, case, others = cluster.members[0], Case("own", 1), [Case(f"other{i}") for i in range(8)]
                files, clients = Files(cluster.dir, case, others), [Files(member.dir, c) for c in (case, *others)]
                for path in files.cert, files.key, files.ca:
                    rewrite(path, lambda text, r=rng: mangle(r, text))
                member.flags = files.flags()
                member.start()
                command = [f"{target.program}ctl" if target else conclavectl(), f"--endpoints={member.client_url}",
                           f"--cacert={files.ca}", f"--cert={files.cert}", f"--key={files.key}", "put", "k", "v"]
                until(f"seed {seed}: {command}", lambda c=command: subprocess.run(c, capture_output=True, check=False).returncode == 0, 60)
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


def test_reload_refuses_a_half_written_ca_file():
    with with_tls(Cluster(1)) as cluster:
        member, first, second = cluster.members[0], Case("first"), Case("second")
        files, client = Files(cluster.dir, first, [second]), Files(cluster.dir, second)
        member.flags = files.flags()
        member.start()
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
