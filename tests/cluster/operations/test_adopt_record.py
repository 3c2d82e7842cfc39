"""What `conclave adopt` and the doctor make of an adoption's record, which the tests write themselves."""

import json
import os
import subprocess
import tempfile
from pathlib import Path

from tests.lib import Target, expect, options
from tests.lib.certificates import Certs
from tests.lib.ports import free_port

DECIDED = {"aside": "set-aside-7", "cluster_id": "7", "receipt": "7"}


def record_in(root: str) -> dict[str, object]:
    return {"unit": "etcd.service", "was_running": True, "is_converted": False, "copies": {}, "members": {},
            **{name: f"{root}/{name}" for name in ("old_data_dir", "old_wal_dir", "data_dir")},
            **dict.fromkeys(("wal_dir", "config", "drop_in", "election_ms", "peer_url", "peer_cert", "peer_key"), "")}


def refusal(words: list[str], first: dict[str, object], later: dict[str, object], files: tuple[str, ...] = ()) -> str:
    """The record has the fields of `first`, and those of `later` once the command has called systemctl."""
    with tempfile.TemporaryDirectory() as root:
        record, systemctl = Path(root, "etc/conclave/adoption.json"), Path(root, "systemctl")
        common = record_in(root)
        record.parent.mkdir(parents=True)
        Path(root, "run").mkdir()
        for file in files:
            Path(root, file).parent.mkdir(parents=True, exist_ok=True)
            Path(root, file).write_text("{}\n")
        record.write_text(json.dumps(common | first))
        systemctl.write_text(f"#!/bin/sh\necho '{json.dumps(common | later)}' >{record}\necho loaded\n")
        systemctl.chmod(0o755)
        done = subprocess.run([Target.from_environment().program, "adopt", *words], env={"PATH": root, "CONCLAVE_ROOT": root},
                              capture_output=True, text=True, timeout=60, check=False)
        expect(f"the status after {done.stderr!r}", done.returncode, 1)
        return done.stderr


@options(not_on_etcd="it tests the move from etcd")
def test_edited_adoption_record() -> None:
    for step, keeping in [("start", {}), ("await-conclave", DECIDED), ("return", {}), ("done", None),
                          ("done", {"aside": "set-aside-7"}), ("done", {"receipt": "7"})]:
        fields: dict[str, object] = {"step": step, "keeping": keeping}
        said = refusal(["--resume"], fields, fields)
        expect(f"the reason for {fields} in {said!r}", "is inconsistent" in said)


@options(not_on_etcd="it tests the move from etcd")
def test_return_that_is_decided_before_the_lock() -> None:
    for words in ([], ["--undo", "--yes"]):
        said = refusal(words, {"step": "copy"}, {"step": "done", "keeping": DECIDED})
        expect(f"the reason for {words} in {said!r}", "is returning to etcd with its writes" in said)


@options(not_on_etcd="it tests the move from etcd")
def test_undo_discards_writes_only_when_told() -> None:
    files = ("data_dir/lock", "etc/conclave/conclave.yml", "old_data_dir/member/snap/db",
             "old_wal_dir/0000000000000000-0000000000000000.wal")
    for step, words, text in [("done", ["--undo"], "with all writes"), ("done", ["--undo", "--keep-writes"], "with all writes"),
                              ("start", ["--undo", "--yes"], "keeping the writes needs"),
                              ("await-conclave", ["--undo", "--yes"], "repeat this command to keep them"),
                              ("done", ["--undo", "--discard-writes", "--skip-wait"], "all writes since then are lost")]:
        said = refusal(words, {"step": step}, {"step": step}, files)
        expect(f"{words} at {step} said {said!r}", text in said)


@options(not_on_etcd="it tests the move from etcd")
def test_doctor_notices_a_renewed_original() -> None:
    with tempfile.TemporaryDirectory() as root, Certs() as certs:
        original, copy = Path(root, "original.pem"), Path(certs.path("server.pem"))
        Path(root, "etc/conclave").mkdir(parents=True)
        Path(root, "etc/conclave/adoption.json").write_text(json.dumps(record_in(root) | {"step": "done", "copies": {str(original): str(copy)}}))
        Path(root, "etc/conclave/conclave.yml").write_text(json.dumps({
            "data-dir": f"{root}/data_dir", "cert-file": str(copy), "key-file": certs.path("server.key"),
            **dict.fromkeys(("listen-client-urls", "advertise-client-urls"), f"https://127.0.0.1:{free_port()}")}))
        for text, age_s, warns in (copy.read_text(), -60, False), ("earlier", 60, False), ("renewed", -60, True):
            original.write_text(text)
            os.utime(original, (copy.stat().st_mtime - age_s,) * 2)
            said = subprocess.run([Target.from_environment().program, "doctor", "--sample=0", "--timeout=1s", "-w", "json"],
                                  env={"PATH": root, "CONCLAVE_ROOT": root}, capture_output=True, text=True, timeout=60, check=False)
            expect(f"the warning in {said}", "Conclave reads its older copy" in said.stdout, warns)
