"""What `conclave join` says when it cannot continue. No unit starts here."""

from tests.lib import expect, expect_in
from tests.trust.estate import Estate, Host, insist, needs_driver, until
from tests.trust.scenes import expect_refusal, prepare, take_over
from tests.trust.stand_ins import serves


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


@needs_driver
def test_stop_for_jwt_keys_reports_the_replacement() -> None:
    with Estate() as e:
        (n1, n2, _), new = e.three(), Host(e, "new")
        n2.stop()
        (new.root / "cuts/127.0.0.1:2379").touch()  # A local proxy there would not be this host's.
        (new.root / "systemctl").write_text('#!/bin/sh\necho active\n[ "$1" != enable ]\n')
        (new.root / "systemctl").chmod(0o755)
        command = f"join {e.token()} --name=new --address={new.address} --replace=n2 --yes".split()
        with serves(n1, {"/metrics": '\nconclave_stored_setting_info{name="auth-token",value="jwt"} 1\n'}):
            said = new.conclave(*command, status=1)
            expect_in("JWT keys", said)
            expect_in("the former host n2 has already been removed", said)
            expect_in(n2.key_id(), n1.revoked())
            with open(new.root / "etc/conclave/conclave.yml", "a") as file:
                file.write(f"auth-token: jwt,sign-method=ES256,priv-key={new.files[2]}\n")
            expect_in("systemctl enable", new.conclave(*command, status=1))
