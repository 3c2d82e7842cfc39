"""What `conclave join` says when it cannot continue. No unit starts here."""

from tests.lib import expect, expect_in
from tests.trust.estate import Estate, Host, insist, needs_driver, until
from tests.trust.scenes import expect_refusal, prepare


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
