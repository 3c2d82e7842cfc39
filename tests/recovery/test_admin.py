"""`conclave backup` and `conclave restore` on a host without managed certificates, and what status and doctor report.
tests/hosts/test_offsite.py has the units and the CA."""

import gzip
import json
import os
import pty
import re
import subprocess
import time
from contextlib import contextmanager, suppress
from pathlib import Path

from tests.lib import Cluster, expect, until
from tests.lib.bucket import SECRET_ACCESS_KEY, Bucket
from tests.lib.processes import library_settings
from tests.lib.wire.protobuf import msg

PREFIX = Path(os.environ["CONCLAVE_PREFIX"])
# Stands in for systemctl. Only the unit conclave-archive is ever asked for.
SYSTEMCTL = """#!/bin/sh
cd "$CONCLAVE_ROOT"
case $1 in
start) mkdir -p var/lib/conclave_archive
       setsid env -u AWS_ACCESS_KEY_ID -u AWS_SECRET_ACCESS_KEY {archive} run --period 300ms --admin-socket "$PWD/admin.sock" \\
           --settings "$PWD/var/lib/conclave_trust/authority/offsite.json" --state "$PWD/var/lib/conclave_archive" \\
           >>archive.log 2>&1 & echo $! >pid;;
stop) [ ! -e pid ] || {{ kill "$(cat pid)"; while grep -qs '^State:.[^Z]' "/proc/$(cat pid)/status"; do sleep 0.05; done; rm pid; }};;
kill) kill -USR1 "$(cat pid)";;
esac
"""


class Host:
    def __init__(self, cluster):
        self.cluster, self.member = cluster, cluster.members[0]
        self.root = root = Path(self.member.dir)
        self.status_file = root / "var/lib/conclave_archive/status.json"
        self.settings_file = root / "var/lib/conclave_trust/authority/offsite.json"
        for name in ("etc/conclave", "bin", "tmp", "var/lib/conclave_archive"):
            (root / name).mkdir(parents=True)
        config = root / "etc/conclave/conclave.yml"
        client, peer = self.member.client_url, self.member.peer_url
        config.write_text(f"name: n1\ndata-dir: {self.member.data_dir}\nadmin-socket: {root}/admin.sock\n"
                          f"offsite-status: {self.status_file}\nlisten-client-urls: {client}\nadvertise-client-urls: {client}\n"
                          f"listen-peer-urls: {peer}\ninitial-advertise-peer-urls: {peer}\ninitial-cluster: n1={peer}\n")
        self.member.args = lambda: [cluster.target.program, f"--config-file={config}"]
        (root / "bin/systemctl").write_text(SYSTEMCTL.format(archive=PREFIX / "libexec/conclave/conclave-archive"))
        (root / "bin/systemctl").chmod(0o755)
        self.env = {"CONCLAVE_ROOT": str(root), "PATH": f"{root}/bin:{os.environ['PATH']}", "TMPDIR": str(root / "tmp"),
                    **library_settings()}
        cluster.start()
        subprocess.run(["age-keygen", "-o", root / "key"], check=True, capture_output=True)
        self.recipient = subprocess.check_output(["age-keygen", "-y", root / "key"], text=True).strip()

    def run(self, *words, status=0, env=None, data=b""):
        done = subprocess.run([PREFIX / "bin/conclave", *map(str, words)], input=data, capture_output=True, cwd=self.root,
                              env=self.env | (env or {}), start_new_session=True, timeout=120, check=False)
        said = (done.stdout + done.stderr).decode()
        if status is not None:
            expect(f"the status of {words}, which said {said}", done.returncode, status)
        expect(f"{said!r} has no secret", SECRET_ACCESS_KEY not in said and "AGE-SECRET-KEY-1" not in said)
        return done.stdout.decode() if "json" in words else said

    def refuses(self, status, phrase, *words, **options):
        said = self.run(*words, status=status, **options)
        expect(f"{said!r} has {phrase!r}", phrase in said)

    def json(self, *words):
        return json.loads(self.run(*words, "-w", "json", status=None))

    def value(self):
        self.cluster.start()
        with self.member.client() as client:
            return client.get("key")[0].value


@contextmanager
def host():
    with Cluster(1) as cluster:
        h = Host(cluster)
        try:
            yield h
        finally:
            subprocess.run([h.root / "bin/systemctl", "stop"], env=h.env, check=True)


def at_terminal(h, script, answers):
    """Types each answer after its prompt. Returns the exit status and the screen."""
    master, slave = pty.openpty()
    screen = b""
    with subprocess.Popen(["setsid", "-wc", "sh", "-c", script, PREFIX / "bin/conclave"], stdin=slave, stdout=slave, stderr=slave,
                          cwd=h.root, env=h.env) as process:
        os.close(slave)
        with suppress(OSError):  # The terminal has closed.
            while chunk := os.read(master, 4096):
                screen += chunk
                if answers and screen.endswith(answers[0][0].encode()):
                    os.write(master, answers.pop(0)[1].encode() + b"\n")
    os.close(master)
    expect(f"the open questions after {screen}", answers, [])
    return process.returncode, screen.decode()


def refusals_change_nothing(h, bucket):
    env, url = bucket.environment(), bucket.url()
    (h.root / "two").write_text("[a]\naws_access_key_id = a\n[b]\naws_access_key_id = b\n")
    h.refuses(1, "give a location", "backup", "--now")
    h.refuses(1, "needs credentials", "backup", "--to", url, env={"AWS_ENDPOINT_URL": bucket.endpoint})
    h.refuses(1, "one profile", "backup", "--to", url, "--credentials-file=two")
    h.refuses(1, "Nothing was changed", "backup", "--to", url, env=env | {"AWS_SECRET_ACCESS_KEY": "wrong"})
    h.refuses(2, "malformed recipient", "backup", "--to", url, "--encrypt-to=age1nonsense", env=env)
    h.refuses(2, "public key", "backup", "--to", url, "--encrypt-to", (h.root / "key").read_text().split()[-1], env=env)
    h.refuses(2, "credentials", "backup", "--to", f"s3://id:{SECRET_ACCESS_KEY}@backups/prod", env=env)
    h.refuses(2, "or --no-encryption", "backup", "--to", url, env=env)
    h.refuses(2, "absolute", "backup", "--to", "backups")
    h.refuses(2, "at least one", "backup", "--to", url, "--keep=0", env=env)
    expect("the settings", h.json("backup"), {"enabled": False})


def killed_restore_leaves_nothing(h, bucket):
    def scratch():
        """The arguments of the fetch name it. Other tests have such directories in the same place."""
        arguments = b"".join(Path(f"/proc/{pid}/cmdline").read_bytes() for pid in children())
        found = re.search(rb"/[^\0]*conclave-restore-[^/\0]+", arguments)
        return found and Path(os.fsdecode(found[0]))

    def children():
        return Path(f"/proc/{process.pid}/task/{process.pid}/children").read_text().split()

    bucket.inject("hang", "^GET ")
    with subprocess.Popen([PREFIX / "bin/conclave", "restore", bucket.url(), "--identity=key"], cwd=h.root, env=h.env,
                          stdin=subprocess.DEVNULL, stderr=subprocess.DEVNULL, start_new_session=True) as process:
        mine = until("the restore fetches", scratch, despite=OSError)
        expect("the mode of its directory", mine.stat().st_mode & 0o777, 0o700)
        until("the janitor runs", lambda: len(children()) == 2)
        os.killpg(process.pid, 9)
    until("the directory is gone", lambda: not mine.exists())
    bucket.heal()


def test_bucket_is_set_up_changed_and_restored_from():
    with host() as h, Bucket() as bucket, h.member.client() as client:
        refusals_change_nothing(h, bucket)
        access = bucket.settings()
        status, screen = at_terminal(h, f'AWS_ENDPOINT_URL={bucket.endpoint} "$0" backup --to {bucket.url()}/ --encrypt-to {h.recipient}',
                                     [("key ID: ", access["access_key_id"]), ("access key: ", SECRET_ACCESS_KEY)])
        expect(screen, (status, "on each other member" in screen, SECRET_ACCESS_KEY in screen), (0, True, False))
        expect("the mode of the settings", h.settings_file.stat().st_mode & 0o777, 0o600)
        first = client.put("key", "first").header.revision
        h.run("backup", "--keep=3", "--now", env={"AWS_ACCESS_KEY_ID": "unrelated", "AWS_SECRET_ACCESS_KEY": "unrelated"})
        shown = h.json("backup")
        expect("what stays and what changes", (shown["settings"]["recipients"], shown["settings"]["keep"], shown["ca_included"],
                                               shown["status"]["backup_revision"]), ([h.recipient], 3, False, first))
        second = client.put("key", "second").header.revision
        last = client.put("key", "third").header.revision
        client.grant(600)
        granted_ms = time.time() * 1000 + 50
        until("the archive has it", lambda: json.loads(h.status_file.read_text())["archive_ms"] > granted_ms
              and any("/leases/" in name for name in bucket.keys()))
        h.member.stop()
        killed_restore_leaves_nothing(h, bucket)
        h.refuses(1, "--identity", "restore", bucket.url())
        h.refuses(1, "nothing was restored", "restore", bucket.url(), "--identity=key", "--to", last + 1)
        end_ms = json.loads(h.status_file.read_text())["archive_ms"]
        moment = time.strftime("%F %T", time.gmtime(end_ms // 1000)) + f".{end_ms % 1000:03} UTC".replace(".000", "")
        h.refuses(0, f'other members with --to "{moment}" ', "restore", bucket.url(), "--identity=key", "--to", moment, env={"TZ": "UTC"})
        h.refuses(0, f"other members with --to {last}@", "restore", bucket.url(), "--identity=key", "--guess-leases")
        h.refuses(0, f"other members with --to {second}", "restore", bucket.url(), "--identity=key", "--to", second)
        expect("the value", h.value(), b"second")
        until("the restored cluster uploads", lambda: sum(bool(t["backups"]) for t in h.json("backup")["contents"]["timelines"]) == 2,
              pause_s=0.2)
        h.run("backup", "--off")
        until("the reports end", lambda: "offsite" not in h.json("status"), pause_s=0.2)
        h.refuses(1, "--no-encryption", "backup", "--to", bucket.url(), env=bucket.environment())
        expect("files with the secret", subprocess.run(["grep", "-rlF", SECRET_ACCESS_KEY, h.root], capture_output=True).stdout, b"")


def test_restore_with_older_users_needs_a_flag():
    with host() as h, Bucket() as bucket, h.member.client() as client:
        client.put("key", "first")
        h.run("backup", "--no-encryption", "--to", bucket.url(), env=bucket.environment())
        bucket.inject("deny", r"^PUT .*\.db\.zst$")
        client.put("key", "second")
        client.call("Auth/RoleAdd", msg((1, "role")))
        until("a trial succeeds with a warning", lambda: "roles were changed" in (said := h.run("backup", "--verify"))
              and "restore of revision 3 " in said, pause_s=0.2)
        h.member.stop()
        said = h.run("restore", bucket.url(), status=1)
        expect(said, "--allow-older-users" in said)
        h.refuses(0, "data at revision 2 ", "restore", bucket.url(), *re.search(r"use (--to) (\d+)", said).groups())
        h.refuses(0, " --allow-older-users.", "restore", bucket.url(), "--allow-older-users")
        expect("the value", h.value(), b"second")


def test_restore_reads_pipes_and_packed_files():
    with host() as h, h.member.client() as client:
        client.put("key", "saved")
        subprocess.run([PREFIX / "bin/conclavectl", "--endpoints", h.member.client_url, "snapshot", "save", h.root / "saved"],
                       check=True, capture_output=True)
        packed = gzip.compress((h.root / "saved").read_bytes())
        sealed = subprocess.check_output(["age", "-r", h.recipient], input=packed)
        (h.root / "saved.gz").write_bytes(packed)
        for words, data in ((["-"], packed), (["saved.gz"], b""), (["-", "--identity", "key"], sealed)):
            with h.member.client() as fresh:  # The first one may not have reconnected yet.
                fresh.put("key", "later")
            h.member.stop()
            h.refuses(1, "-: ", "restore", "-", data=packed[:-9])
            h.run("restore", *words, data=data)
            expect(f"the value after {words}", h.value(), b"saved")
        h.refuses(1, "age", "restore", "-", data=sealed)
        (h.root / "saved.age").write_bytes(packed)
        h.refuses(1, "not encrypted", "restore", "saved.age", "--identity=key")
        h.refuses(2, "needs a location", "restore", "-", "--to=2", data=packed)
        (h.root / "place").mkdir()
        h.refuses(1, "nor a location", "restore", "place")
        (h.root / "place/conclave-archive.json").write_text('{"format":1}')
        said = h.run("restore", "place", status=1)
        expect(f"only the cause in {said}", "has no backup" in said and "nor a location" not in said)


def test_status_and_doctor_judge_the_reports():
    with host() as h:
        def judged(**changes):
            now = int(time.time() * 1000)
            h.status_file.write_text(json.dumps({"interval_s": 3600, "archive": True} | {
                name: now - 1000 * age_s if name.endswith("_ms") and age_s is not None else age_s
                for name, age_s in ({"updated_ms": 0, "backup_ms": 3000, "archive_ms": 5} | changes).items()}))
            check = h.json("doctor", "--sample=0", "--timeout=30s")["checks"].get("offsite", {})
            return h.json("status", "--timeout=30s")["problems"], check.get("status")

        expect("without off-host backups", (h.json("status", "--timeout=30s")["verdict"], "Off-host" in h.run("status", status=None)),
               ("healthy", False))
        expect("a current archive", judged(), ([], "ok"))
        expect("the screen has it", "archive up to" in h.run("status", "--timeout=30s"))
        expect("a short failure", judged(failing_since_ms=1), ([], "ok"))
        expect("an old gap", judged(gap_ms=90000), ([], "ok"))
        expect("a new gap", judged(gap_ms=60), ([], "warning"))
        expect("another cluster's file", judged(cluster_id="1", backup_ms=9000), ([], None))
        for phrase, changes in (("failing for 10 min", {"failing_since_ms": 600}), ("failing for 10 min", {"updated_ms": 600}),
                                ("2.0 h old", {"backup_ms": 7200}), ("ends 10 min ago", {"archive_ms": 600}),
                                ("no verified", {"backup_ms": None, "archive_ms": None})):
            problems, grade = judged(**changes)
            expect(f"{problems} for {changes}", ([phrase in problem for problem in problems], grade), ([True], "warning"))
        expect("the console's findings", [f["level"] for f in json.loads(h.member.http("/conclave/status")[1])["findings"]
                                          if f["check"] == "offsite"], ["warning"])


def test_replaced_key_is_pointed_out():
    with host() as h, Bucket() as bucket:
        subprocess.run(["age-keygen", "-o", h.root / "new-key"], check=True, capture_output=True)
        old, new = h.recipient, subprocess.check_output(["age-keygen", "-y", h.root / "new-key"], text=True).strip()
        for recipients, dropped in ([old], []), ([old], []), ([old, new], []), ([new], [old]):
            said = h.run("backup", "--to", bucket.url(), *(f"--encrypt-to={key}" for key in recipients), env=bucket.environment())
            expect(f"the keys that {said!r} warns of", re.findall(r"no longer encrypted to (\w+)", said), dropped)


def test_only_existing_backups_stay_unencrypted_unasked():
    with host() as h:
        first, second = h.root / "first", h.root / "second"
        expect("whether two runs change something", [h.json("backup", "--to", first, "--no-encryption")["changed"] for _ in "12"],
               [True, False])
        h.refuses(2, "or --no-encryption", "backup", "--to", second)
        expect("the same for --off", [h.json("backup", "--off")["changed"] for _ in "12"], [True, False])
        h.run("backup", "--to", first)
        h.run("backup", "--keep=3")
        h.run("backup", "--encrypt-to", h.recipient)
        h.run("backup", "--to", second)
        expect("the key follows to a new location", any(second.rglob("*.age")))


def test_a_copy_of_the_backup_keeps_its_name():
    with host() as h:
        h.run("backup", "--no-encryption", "--to", location := h.root / "location")
        (h.root / "junk.gz").write_bytes(gzip.compress(b"junk" * 4096))
        (h.root / "short.gz").write_bytes(gzip.compress(b"junk"))
        h.member.stop()
        for command in ["backup", "--verify"], ["restore"]:
            for name, status, phrase in (location, 0, f"restored {location} into"), ("junk.gz", 1, "is cut off"), ("short.gz", 1, "short.gz is not"):
                said = h.run(*command, name, status=status)
                expect(said, (phrase in said, "/proc/" in said), (True, False))


def test_directory_on_the_root_file_system_is_noticed_beside_a_data_disk():
    """Below a CONCLAVE_ROOT, a warning stands in for the refusal. The bad ID stops the command after the check."""
    with host() as h:
        config = h.root / "etc/conclave/conclave.yml"
        config.write_text(config.read_text().replace(f"data-dir: {h.member.data_dir}", "data-dir: /dev/shm"))
        h.refuses(2, "do not leave the host", "backup", "--to", h.root / "mnt/unmounted", "--continue=xyz")
