"""Packed streams, and snapshots in pipes and compressed files."""

import fcntl
import gzip
import io
import lzma
import os
import pathlib
import pty
import random
import shutil
import stat
import subprocess
import tarfile
import tempfile

from tests.lib import Cluster, expect, options
from tests.recovery.store_tool import WITH_TOOL, Tool


def output(*words, data=b""):
    return subprocess.run(words, input=data, capture_output=True, check=True).stdout


def age_key(path):
    output("age-keygen", "-o", path)
    return output("age-keygen", "-y", path).decode().strip()


def ssh_key(path):
    from cryptography.hazmat.primitives import serialization as s
    from cryptography.hazmat.primitives.asymmetric import ed25519
    key = ed25519.Ed25519PrivateKey.generate()
    pathlib.Path(path).write_bytes(key.private_bytes(s.Encoding.PEM, s.PrivateFormat.OpenSSH, s.NoEncryption()))
    return key.public_key().public_bytes(s.Encoding.OpenSSH, s.PublicFormat.OpenSSH).decode() + " ops@example"


@options(needs=WITH_TOOL)
def test_packing():
    plain = random.Random(2).randbytes(300_000) + bytes(2_000_000)
    with tempfile.TemporaryDirectory() as top:
        os.chdir(top)
        recipients, tool = [age_key("age"), ssh_key("ssh")], Tool()
        both = tool.having("-r", recipients[0], "-r", recipients[1])
        for data in (b"", b"x", plain):
            packed = both("-z", "pack", data=data)
            for key in ("age", "ssh"):
                expect("age and zstd open it", output("zstd", "-d", data=output("age", "-d", "-i", key, data=packed)) == data)
                expect("it unpacks", tool("-i", key, "unpack", data=packed) == data)
        expect("it is compressed", len(packed) < len(plain) / 4)
        expect("without packing", tool("unpack", data=tool("pack", data=plain)) == plain)
        for data in (b"conclave segment 1\n".ljust(257, b"\0") + b"ustar\x0000", b'{"key":"'.ljust(256) + b'mustard"}\n'):
            expect("a user's bytes do not make a tar file", tool("unpack", data=tool("-z", "pack", data=data)), data)

        age_key("other")
        private = pathlib.Path("age").read_text().split()[-1]
        pathlib.Path("broken").write_text(private[:-1])
        tool.fails("denied", "--identity", "unpack", data=packed)
        tool.fails("denied", "no identity matched", "-i", "other", "unpack", data=packed)
        tool.fails("denied", "no such file", "-i", "absent", "unpack", data=packed)
        errors = [tool.fails("denied", "not an age or SSH private key", "-i", "broken", "unpack", data=packed),
                  tool.fails("denied", "the name of a file", "-i", private, "unpack", data=packed)]
        for recipient in recipients:
            tool("check", recipient)
            tool.fails("failed", "age cannot encrypt: malformed", "check", recipient[:40])
        for recipient in (private, private.lower(), f"{recipients[1]} {private}", pathlib.Path("ssh").read_text()):
            errors += [tool.fails("failed", "is a private key", *words) for words in (["check", recipient], ["-r", recipient, "pack"])]
        errors.append(tool.fails("failed", "unknown recipient type", "check", private[15:]))
        expect("no error has the key", [e for e in errors if private[20:40] in e.upper() or "BEGIN" in e], [])
        tool.fails("failed", "unknown recipient type", "check", "--passphrase")
        tool.fails("failed", "must be one public key", "check", f"{recipients[1]}\n{recipients[0]}")
        tool.having(PATH=f"{top}/nowhere").fails("failed", "in the package age", "check", recipients[0])

        rng = random.Random(3)
        forms = packed, both("pack", data=plain), tool("-z", "pack", data=plain), gzip.compress(plain, 1)
        for packed in forms:
            expect("the whole", tool("-i", "age", "unpack", data=packed) == plain)
            at = rng.randrange(1000, 200_000)
            cuts = [30, at, len(packed) - 1]
            if packed.startswith(b"age"):  # between two chunks, where only the missing last one shows it
                cuts.append(packed.index(b"\n", packed.index(b"\n--- ") + 1) + 17 + 65552)
            for damaged in (*(packed[:cut] for cut in cuts), packed[:at] + bytes([packed[at] ^ 1]) + packed[at + 1:],
                            packed + b"trailing"):
                tool.fails("corrupt", "", "-i", "age", "unpack", data=damaged)
        for part in (gzip.compress(b"ab"), tool("-z", "pack", data=b"ab")):
            expect("concatenated files", tool("unpack", data=part * 2), b"abab")

        pathlib.Path(top, "bin").mkdir()
        spy = pathlib.Path(top, "bin/age")
        spy.write_text("#!/bin/sh\n/usr/bin/env; /bin/cat")
        spy.chmod(0o755)
        seen = both.having(PATH=str(spy.parent), AWS_SECRET_ACCESS_KEY="hidden")("pack")
        expect("age's environment", b"PATH=" in seen and b"hidden" not in seen)


def test_snapshots():
    with tempfile.TemporaryDirectory() as top, Cluster(1) as cluster:
        os.chdir(top)
        os.mkdir("tmp")
        recipient = age_key("key")
        member = cluster.start().members[0]
        for i in range(6):
            member.client().put(f"key{i}", random.Random(i).randbytes(900_000))
        command = [f"{os.environ['CONCLAVE_PREFIX']}/bin/conclavectl", f"--endpoints={member.address}", "snapshot"]
        os.environ["TMPDIR"] = f"{top}/tmp"

        def run(*words, status=0, text="", **settings):
            done = subprocess.run([*command, *words], check=False,
                                  **{"stdout": subprocess.PIPE, "stderr": subprocess.PIPE, **settings})
            expect(f"{words}: {done.stderr}", (done.returncode, text.encode() in (done.stderr or b"")), (status, True))
            return done.stdout

        expect("a file's message", run("save", "file.db").startswith(b"Snapshot saved at file.db\n"))
        summary = run("status", "file.db").split(b",")[1:3]

        def check(what, data):
            pathlib.Path("got").write_bytes(data)
            expect(what, run("status", "got").split(b",")[1:3], summary)
            expect(f"{what} ends with its checksum", len(data) % 512, 32)

        os.symlink("/proc/self/fd/1", "link")
        saved = run("save", "-", text="Snapshot written")
        check("standard output", saved)
        with open("redirected", "wb") as file:
            run("save", "link", stdout=file)
        check("a link to standard output", pathlib.Path("redirected").read_bytes())
        os.mkfifo("fifo")
        with subprocess.Popen([*command, "save", "fifo"], stderr=subprocess.DEVNULL) as process:
            check("a FIFO", pathlib.Path("fifo").read_bytes())
        expect("the targets", (process.returncode, stat.S_ISFIFO(os.stat("fifo").st_mode), os.path.islink("link")),
               (0, True, True))
        reader, writer = os.pipe()
        fcntl.fcntl(writer, fcntl.F_SETFL, os.O_NONBLOCK)
        with subprocess.Popen([*command, "save", f"/dev/fd/{writer}"], pass_fds=[writer], stderr=subprocess.DEVNULL):
            os.close(writer)
            with open(reader, "rb") as file:
                check("a non-blocking descriptor", file.read())

        with subprocess.Popen([*command, "save", "-"], stdout=subprocess.PIPE, stderr=subprocess.DEVNULL) as process:
            os.set_blocking(process.stdout.fileno(), False)
            expect("a non-blocking input", run("status", "-", stdin=process.stdout).split(b",")[1:3], summary)

        with subprocess.Popen([*command, "save", "-"], stdout=subprocess.PIPE, stderr=subprocess.PIPE) as process:
            process.stdout.read(1)
            process.stdout.close()
            expect("a reader that leaves", (b"incomplete" in process.stderr.read(), process.wait()), (True, 5))
        terminal = pty.openpty()[1]
        run("save", "-", stdout=terminal, status=128, text="terminal")
        run("status", "-", stdin=terminal, status=1, text="terminal")
        expect("merged streams", b"2>&1" in run("save", "-", stderr=subprocess.STDOUT, status=128))

        zipped, squeezed = gzip.compress(saved, 1), output("zstd", data=saved)
        for i, data in enumerate((saved, zipped, squeezed)):
            pathlib.Path("input").write_bytes(data)
            for j, name in enumerate(("-", "/dev/stdin", "input")):
                expect("the status", run("status", name, input=data).split(b",")[1:3], summary)
                if i == j:
                    run("restore", name, f"--data-dir=new/{i}", input=data)
        tar = io.BytesIO()
        with tarfile.open(fileobj=tar, mode="w:gz", compresslevel=1) as file:
            file.add("file.db")
        for data, text in ((zipped[:-1], "gzip data is truncated"), (squeezed[:-9], "zstd data is truncated"),
                           (b"", "empty"), (saved[:len(saved) // 2], ""), (lzma.compress(b"x"), "`xz -dc FILE`"),
                           (b"BZh91AY&SY\n", "`bzip2 -dc FILE`"), (tar.getvalue(), "`tar -xOf FILE`"),
                           (output("age", "-r", recipient, data=saved), "`age -d")):
            run("status", "-", input=data, status=1, text=text)
            run("restore", "-", "--data-dir=new/refused", input=data, status=1, text=text)
            if text.startswith(("`tar", "`age")):
                pathlib.Path("FILE").write_bytes(data)
                advice = subprocess.run([*command, "status", "FILE"], capture_output=True, text=True, check=False).stderr
                check(f"the advice {advice}", output(*advice.split("`")[1].replace("KEY", "key").split()))
        expect("what is left", (sorted(os.listdir("new")), os.listdir("tmp"), os.path.exists("-")),
               (["0", "1", "2"], [], False))

        member.stop()
        shutil.rmtree(member.data_dir)
        run("restore", "-", f"--data-dir={member.data_dir}", f"--name={member.name}",
            f"--initial-cluster={member.name}={member.peer_url}", f"--initial-advertise-peer-urls={member.peer_url}",
            input=squeezed)
        cluster.start()
        expect("a restored value", member.client().get("key5")[0].value == random.Random(5).randbytes(900_000))
