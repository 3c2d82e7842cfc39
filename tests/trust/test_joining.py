"""What `conclave join` says when it cannot continue. No unit starts here."""

import hashlib
import os
import shutil
import socket
import subprocess

from cryptography.hazmat.primitives.serialization import load_pem_public_key

from tests.lib import expect, expect_in
from tests.trust.estate import Estate, Host, insist, needs_driver, new_public_key, until
from tests.trust.scenes import expect_refusal, prepare, take_over
from tests.trust.stand_ins import serves

SERVICE_USER_SOURCE = """
    #include <pwd.h>
    struct passwd *getpwnam(const char *name) {
        static struct passwd user = {.pw_name = "conclave", .pw_uid = 65534, .pw_gid = 65534};
        return &user;
    }"""


@needs_driver
def test_removed_host_is_told_how_to_change_its_data_dir() -> None:
    with Estate() as e:
        n2 = e.join("n2")
        insist(lambda: e.first.ask("remove", name="n2"))
        n2.stop()
        n2.start()
        until("n2 knows of its removal", lambda: not n2.has_authority())
        n2.stop()
        file = prepare(n2)
        (n2.root / "data/member/wal").mkdir(parents=True)
        (n2.root / "data/member/wal/0000000000000000-0000000000000000.wal").touch()
        command = f"join {e.token()} --name=n2 --address={n2.address} --data-dir={n2.root}/other"
        expect_refusal(n2, command, "cannot name another directory", "run `conclave leave` first")
        n2.conclave("leave", "--yes")
        expect("the WALs that were set aside", len(list(n2.root.glob("data/set-aside-*/member/wal/*.wal"))), 1)
        (n2.root / "systemctl").write_text('#!/bin/sh\necho active\n[ "$1" != enable ]\n')
        said = n2.conclave(*command.split(), status=1)
        expect(f"the new directory after {said!r}", file.exists() and f"{n2.root}/other" in file.read_text())


@needs_driver
def test_short_wait_for_another_join_raises_no_alarm() -> None:
    with Estate() as e:
        token, n2, n3 = e.token(), Host(e, "n2"), Host(e, "n3")
        for host in (n2, n3):
            insist(lambda h=host: h.enroll(token))
        insist(lambda: n2.ask("add"))
        n3.start()
        prepare(n3)
        (n3.root / "systemctl").write_text('#!/bin/sh\n[ "$1" != show ] || echo active\n')
        waits, _, failure = n3.conclave("join", token, "--timeout=3s", status=1).partition("timed out")
        expect(f"whether {waits!r} advises a removal", "conclave remove" in waits, False)
        expect_in("If it has given up, run `conclave remove n2`", failure)


@needs_driver
def test_standby_that_the_other_side_promoted_is_told_the_way_back() -> None:
    with Estate() as e:
        (n1, n2, n3), n4 = e.three(), e.join("n4", "standby")
        e.isolate(n1)
        take_over(e, n1)
        e.replace_member(n1, n4)
        until("n4 has taken the place of n1", n4.has_authority)
        for host in (n2, n3, n4):
            host.stop()
        e.heal()
        prepare(n4)
        (n4.root / "systemctl").write_text('#!/bin/sh\necho active\n[ "$1" != enable ]\n')
        token, key = e.token(), n4.key_id()
        for flags in ("", "--replace=n4"):
            said = expect_refusal(n4, f"join {token} {flags}", "run `conclave remove n4` on a member", "a new token")
            expect(f"whether {said!r} advises to leave, which needs the stopped members", "conclave leave" in said, False)
        insist(lambda: n1.ask("remove", name="n4"))
        said = n4.conclave("join", e.token(), "--yes", status=1)
        expect(f"whether it has a new key after {said!r}", n4.key_id() != key)
        expect_in("id", insist(lambda: n4.ask("add")))


def newcomer(e: Estate, name: str) -> Host:
    """Its join ends where it would start the first unit."""
    new = Host(e, name)
    (new.root / "cuts/127.0.0.1:2379").touch()  # A local proxy there would not be this host's.
    (new.root / "systemctl").write_text('#!/bin/sh\necho active\n[ "$1" != enable ]\n')
    (new.root / "systemctl").chmod(0o755)
    return new


def add_service_user(host: Host) -> None:
    subprocess.run(["cc", "-shared", "-fPIC", "-o", host.root / "user.so", "-xc", "-"], check=True, text=True,
                   input=SERVICE_USER_SOURCE)
    host.environment["LD_PRELOAD"] += f" {host.root}/user.so"
    for path in (host.estate.dir, host.root):
        path.chmod(0o755)


def set_unit_properties(host: Host, **values: str) -> None:
    """They apply after a reload, like those of a new drop-in."""
    reloaded = host.root / "reloaded"
    reloaded.unlink(missing_ok=True)
    cases = "".join(f"*{name}*) [ ! -e {reloaded} ] || echo '{value}';; " for name, value in values.items())
    (host.root / "systemctl").write_text(
        f'#!/bin/sh\ncase "$*" in daemon-reload) : >{reloaded};; {cases}*) echo active; esac\n[ "$1" != enable ]\n')


def replace_with_jwt_keys(e: Estate, old: Host, name: str) -> None:
    n1, new, e.auth_token = e.first, newcomer(e, name), "jwt"
    old.stop()
    command = f"join {e.token(uses=1)} --name={name} --address={new.address} --replace={old.name} --yes".split()
    flag = f"--auth-token=jwt,sign-method=ES256,priv-key={new.root}/jwt.key"
    with serves(n1, {"/metrics": e.metrics()}):
        for flags, reason in (((), "JWT keys"), ((flag,), "cannot read the JWT key file")):
            expect_in(reason, new.conclave(*command, *flags, status=1))
            expect("the revoked keys and the members", (n1.revoked(), len(e.raft)), (set(), 3))
        shutil.copy(old.files[2], new.root / "jwt.key")
        expect_in("systemctl enable", new.conclave(*command, flag, status=1))
    expect_in(old.key_id(), n1.revoked())
    expect_in("jwt.key", (new.root / "etc/conclave/conclave.yml").read_text())


@needs_driver
def test_jwt_keys_are_checked_before_the_replacement() -> None:
    with Estate() as e:
        replace_with_jwt_keys(e, e.three()[1], "n2")


@needs_driver
def test_another_jwt_key_is_refused_before_any_change() -> None:
    with Estate() as e:
        n1, n2, _ = e.three()
        n2.stop()
        right = new_public_key()
        digest = hashlib.sha256(load_pem_public_key(right.encode()).public_numbers().x.to_bytes(2048, "big")).digest()
        e.auth_token, e.jwt_key = "jwt", f"ES256:{int.from_bytes(digest[:8], 'little'):016x}"
        with serves(n1, {"/metrics": e.metrics()}):
            for name, flags in ("new", []), ("n2", ["--replace=n2"]):
                new = newcomer(e, name)
                key = new.root / "jwt.pem"
                command = ["join", e.token(uses=1), f"--name={name}", f"--address={new.address}", "--yes", *flags]
                key.write_text(new_public_key())
                for keys in f"ES256,pub-key={key}", f"HS256,priv-key={key}":
                    expect_in("Copy the key files", new.conclave(*command, f"--auth-token=jwt,sign-method={keys}", status=1))
                    expect("the revoked keys and the members", (n1.revoked(), len(e.raft)), (set(), 3))
                    expect("whether it is enrolled or configured",
                           (new.files[1].exists(), (new.root / "etc/conclave/conclave.yml").exists()), (False, False))
                key.write_text(right)
                expect_in("systemctl enable",
                          new.conclave(*command, f"--auth-token=jwt,sign-method=ES256,pub-key={key}", status=1))


@needs_driver
def test_jwt_keys_must_be_readable_for_the_member() -> None:
    with Estate() as e:
        (n1, n2, _), new = e.three(), newcomer(e, "new")
        n2.stop()
        command = f"join {e.token()} --name=new --address={new.address} --replace=n2 --yes".split()
        key, hidden = new.root / "jwt.key", new.root / "root/jwt.pub"
        shutil.copy(n2.files[2], key)
        hidden.parent.mkdir()
        hidden.write_text(new_public_key())
        (new.root / "link").symlink_to(hidden)

        def expect_stop(keys: str, reason: str) -> None:
            expect_in(reason, new.conclave(*command, f"--auth-token=jwt,sign-method=ES256,{keys}", status=1))

        expect_stop("priv-key=jwt.key", "needs an absolute path")
        expect_stop(f"priv-key={key},pub-key={hidden}", "cannot see the directory")
        expect_stop(f"pub-key={new.root}/link", "cannot see the directory")
        (new.root / "other.pub").write_text(new_public_key())
        expect_stop(f"priv-key={key},pub-key={new.root}/other.pub", "keys don't match")
        if os.geteuid() == 0:  # Otherwise the command takes its own user for the member's.
            add_service_user(new)
            key.chmod(0o640)
            expect_stop(f"priv-key={key}", "the user conclave, who cannot read")
        expect("the revoked keys and the members", (n1.revoked(), len(e.raft)), (set(), 3))
        (new.root / "systemctl").write_text(
            '#!/bin/sh\ncase "$*" in *SupplementaryGroups*) echo root;; *) echo active; esac\n[ "$1" != enable ]\n')
        expect_stop(f"priv-key={key}", "systemctl enable")


@needs_driver
def test_ports_are_checked_before_the_replacement() -> None:
    with Estate() as e:
        (n1, n2, _), new = e.three(), Host(e, "new")
        n2.stop()
        (new.root / "cuts/127.0.0.1:2379").touch()
        (new.root / "systemctl").write_text('#!/bin/sh\ncase "$*" in *conclave.service*) exit 3; esac\necho active\n')
        (new.root / "systemctl").chmod(0o755)
        with socket.create_server((new.address, e.client_port)):
            said = new.conclave("join", e.token(), "--name=new", f"--address={new.address}", "--replace=n2", "--yes", status=1)
        expect_in(str(e.client_port), said)
        expect("the revoked keys and the members", (n1.revoked(), len(e.raft)), (set(), 3))


@needs_driver
def test_host_is_checked_before_the_replacement() -> None:
    with Estate() as e:
        (n1, n2, _), new = e.three(), newcomer(e, "new")
        n2.stop()
        root, where = new.root, ("--name=new", f"--address={new.address}")
        join = ("join", e.token(), *where, "--replace=n2", "--yes")

        def expect_stop(directory: str, reason: str) -> None:
            for command in (join, ("init", *where)):
                expect_in(reason, new.conclave(*command, f"--data-dir={root}/{directory}", status=1))
                expect("the revoked keys and the members", (n1.revoked(), len(e.raft)), (set(), 3))
                expect("whether the host has a key", (new.dir / "host.key").exists(), False)

        (root / "file").touch()
        (root / "home").mkdir()
        (root / "link").symlink_to(root / "home")
        (root / "dangling").symlink_to(root / "nowhere")
        for directory, reason in (("file", "Not a directory"), ("file/d", "Not a directory"), ("dangling", "File exists"),
                                  ("x" * 300, "too long"), ("srv/../d", "contains .."), ("root/d", "cannot see"),
                                  ("home/conclave", "cannot see"), ("link/d", "cannot see"), ("tmp/d", "cannot see")):
            expect_stop(directory, reason)
        set_unit_properties(new, LoadState="masked")
        expect_stop("srv/d", "is masked")
        expect("whether a directory was left behind", (root / "srv").exists(), False)
        set_unit_properties(new, ProtectHome="no", SupplementaryGroups="")
        if os.geteuid() == 0:
            add_service_user(new)
            (root / "home").chmod(0o750)
            expect_stop("home/d", "the user conclave, who cannot reach")
            set_unit_properties(new, ProtectHome="no", SupplementaryGroups="root")
        said = new.conclave(*join, f"--data-dir={root}/home/d", status=1)
        for phrase in ("systemctl enable", "n2 has already been removed"):
            expect_in(phrase, said)
        expect_in(n2.key_id(), n1.revoked())


@needs_driver
def test_configured_directories_are_checked_before_the_replacement() -> None:
    with Estate() as e:
        n1, n2, _ = e.three()
        n2.stop()
        file = prepare(n2, f"wal-dir: {n2.root}/wal\n")
        command = f"join {e.token()} --replace=n2"
        (n2.root / "wal").touch()
        set_unit_properties(n2)
        expect_refusal(n2, command, f"{n2.root}/wal: Not a directory")
        file.write_text(file.read_text().replace(f"{n2.root}/wal", "/dev/null/wal"))
        set_unit_properties(n2, ProtectSystem="strict", ReadWritePaths=f"{n2.root}/data")
        expect_refusal(n2, command, "/dev/null/wal is read-only", "ReadWritePaths=")
        file.write_text(file.read_text().replace("/dev/null/wal", "/home/" + "x" * 300))
        set_unit_properties(n2, ProtectSystem="strict", ProtectHome="no", ReadWritePaths=f"{n2.root}/data")
        expect_refusal(n2, command, "too long")  # The unit may write there, so the next check is reached.
        expect("the revoked keys and the members", (n1.revoked(), len(e.raft)), (set(), 3))


@needs_driver
def test_refusal_to_replace_does_not_suggest_a_removal() -> None:
    with Estate(lifetime_s=30) as e:
        (_, n2, _), app, new = e.three(), e.join("app", "proxy"), newcomer(e, "new")
        app.stop()
        n2.stop()
        said = new.conclave("join", e.token(), "--name=new", f"--address={new.address}", "--replace=n2", "--yes", status=1)
        expect_in("n2 was not removed", said)
        expect(f"whether {said!r} contradicts itself", "already" in said, False)
