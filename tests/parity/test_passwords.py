"""A command takes a password as one whole line, or refuses it, and leaves the rest of its input alone."""

import contextlib
import json
import os
import pty
import random
import subprocess

from tests.lib import Cluster, expect
from tests.parity.commands import BIN, ctl, must, refused

BAD_LINES = [(b"x" * 73, "exceeds 72 bytes"), ("é".encode() * 37, "exceeds 72 bytes"), (b"ab\0cd", "NUL"),
             (b"x" * 5000, "longer than")]


@contextlib.contextmanager
def open_pipe(data):
    """Its writer never closes it."""
    reader, writer = os.pipe()
    os.write(writer, data)
    try:
        yield reader
    finally:
        os.close(reader)
        os.close(writer)


def logs_in(member, name, password):
    return member.http("/v3/auth/authenticate", json.dumps({"name": name, "password": password}))[0] == 200


def test_v3():
    rng = random.Random(1)
    passwords = [" two words ", "x" * 72, "a\rb"] + [
        "".join(rng.choices("ab :\t\ré\"\\", k=rng.randrange(30))) + rng.choice("z \t") for _ in range(8)]
    root = ["--user", "root"]
    with Cluster(1, ["--bcrypt-cost", "4"]) as cluster:
        member = cluster.start().members[0]
        must(member, "user", "add", "root", "--interactive=false", input=b"root word")
        must(member, "auth", "enable")
        must(member, *root, "user", "add", "u", "--interactive=false", input=b"root word\nfirst\n")
        for password in passwords:
            line = password.encode() + rng.choice([b"\n", b"\r\n"])
            is_prompted = rng.random() < 0.5
            with open_pipe(line * (1 + is_prompted) + b"root word\nrest") as pipe:
                must(member, *root, "user", "passwd", "u", f"--interactive={is_prompted}", stdin=pipe)
                expect("the input after the passwords", os.read(pipe, 100), b"rest")
            expect(f"{password!r} logs in", logs_in(member, "u", password))
            expect(f"{password[:-1]!r} does not", not logs_in(member, "u", password[:-1]))
        for line, text in BAD_LINES:
            for words in (["add", "v"], ["passwd", "u"]):
                refused(ctl(member, "--user", "root:root word", "user", *words, "--interactive=false",
                            input=line + b"\n"), 1, text)
        expect("the last password still logs in", logs_in(member, "u", passwords[-1]))
        refused(ctl(member, *root, "get", "k", input=b"root word\0more\n"), 1, "NUL")
        refused(ctl(member, *root, "user", "add", "e", "--interactive=false", input=b"root word\n\n"), 0, "is empty")
        refused(ctl(member, "--user=root:root word", "user", "passwd", "e", "--interactive=false", input=b"\n"), 0,
                "is empty, so no password will log in")

        must(member, *root, "put", "k", input=b"root word\nthe value")
        expect("the value after the password", must(member, *root, "get", "k", input=b"root word\n"),
               "Password: \nk\nthe value\n")
        expect("a command's input", must(member, *root, "lock", "l", "cat", input=b"root word\nrest"), "Password: \nrest")

        terminal, device = pty.openpty()
        os.write(terminal, b"typed words\n")
        must(member, "--user", "root:root word", "user", "passwd", "u", "--interactive=false", stdin=device)
        expect("a terminal's line logs in", logs_in(member, "u", "typed words"))


def test_the_end_of_the_input_is_no_password():
    with Cluster(1, ["--bcrypt-cost", "4", "--enable-v2"]) as cluster:
        member = cluster.start().members[0]
        for api in 3, 2:
            must(member, "user", "add", "root:pw", api=api)
        for words in ["add", "u"], ["passwd", "root"]:
            refused(ctl(member, "user", *words, "--interactive=false"), 1, "no password on standard input")
            refused(ctl(member, "user", *words), 128, "EOF")
            refused(ctl(member, "user", *words, input=b"not confirmed\n"), 128, "EOF")
            refused(ctl(member, "user", *words, api=2), 1, "EOF")
        must(member, "auth", "enable")
        for api in 3, 2:
            refused(ctl(member, "--user=root" if api == 3 else "--username=root", "user", "list", api=api), 1,
                    "no password on standard input")
        for words in ["add", "u"], ["passwd", "root"]:
            refused(ctl(member, "--user=root", "user", *words, "--interactive=false", input=b"pw\n"), 1,
                    "no password on standard input")
        expect("the users", must(member, "--user=root:pw", "user", "list"), "root\n")


def test_v2():
    with Cluster(1, ["--bcrypt-cost", "4", "--enable-v2"]) as cluster:
        member = cluster.start().members[0]
        for line, text in [*BAD_LINES, (b"caf\xe9", "UTF-8")]:
            refused(ctl(member, "user", "add", "root", api=2, input=line + b"\n"), 1, text)
        with open_pipe(b" two words \r\n") as pipe:
            must(member, "user", "add", "root", api=2, stdin=pipe)
        must(member, "auth", "enable", api=2)
        must(member, "-u", "root: two words ", "user", "list", api=2)
        expect("the value", must(member, "-u", "root", "set", "k", api=2, input=b" two words \nv"), "Password: \nv\n")


def test_reset_password():
    with Cluster(1, ["--bcrypt-cost", "4"]) as cluster:
        member = cluster.members[0]
        os.makedirs(f"{cluster.dir}/run/conclave")
        member.flags += ["--admin-socket", f"{cluster.dir}/run/conclave/admin.sock"]
        cluster.start().enable_auth()

        def reset(data):
            with open_pipe(data) as pipe:
                return subprocess.run([f"{BIN}/conclave", "reset-password"], stdin=pipe, capture_output=True, timeout=90,
                                      check=False, env={**os.environ, "CONCLAVE_ROOT": cluster.dir})
        refused(reset(b" a\rb c\r\nrest"), 0, "")
        for line, text in BAD_LINES:
            refused(reset(line + b"\n"), 1, text)
        expect("the whole line logs in", logs_in(member, "root", " a\rb c"))
