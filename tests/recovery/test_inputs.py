"""Settings and keys as people have them, through the commands. unit/test_bucket_settings.c has the forms of the files."""

import base64
import json
import re
import socket
import socketserver
import subprocess
import threading
from collections.abc import Iterator
from contextlib import contextmanager, suppress

from tests.lib import TOP, expect, options, until
from tests.lib.bucket import ACCESS_KEY_ID, SECRET_ACCESS_KEY, Bucket
from tests.recovery.test_admin import PREFIX, host
from tests.recovery.test_pipes import age_key, ssh_key

ARCHIVE = PREFIX / "libexec/conclave/conclave-archive"


@contextmanager
def proxy_to(bucket: Bucket, login: bytes) -> Iterator[int]:
    """Yields its port. It passes on only requests for the bucket's virtual host that have the login."""
    class Handler(socketserver.StreamRequestHandler):
        def handle(self):
            head = b""
            while (line := self.rfile.readline()).strip():
                head += line
            if base64.b64encode(login) not in head or b" http://backups.s3.invalid/" not in head:
                self.wfile.write(b"HTTP/1.1 407 No\r\nContent-Length: 0\r\n\r\n")
                return
            size = re.search(rb"Content-Length: (\d+)", head)
            with suppress(OSError), socket.create_connection((bucket.address, bucket.port)) as server:
                server.sendall(head.replace(b"http://backups.s3.invalid", b"", 1) + b"Connection: close\r\n\r\n" +
                               self.rfile.read(int(size[1]) if size else 0))
                server.shutdown(socket.SHUT_WR)
                self.wfile.write(server.makefile("rb").read().replace(b"\r\n", b"\r\nConnection: close\r\n", 1))

    with socketserver.ThreadingTCPServer(("127.0.0.1", 0), Handler) as proxy:
        threading.Thread(target=proxy.serve_forever, args=(0.05,)).start()
        try:
            yield proxy.server_address[1]
        finally:
            proxy.shutdown()


@options(namespaces=True)  # There is no route, so a wrong default reaches nobody.
def test_all_commands_take_the_way_of_a_profile():
    with host() as h, Bucket(region="eu-west-3", page_size=100) as bucket, proxy_to(bucket, b"me:proxy@word") as port:
        (h.root / "keys").write_text(f"[default]\naws_access_key_id = other\n[prod]\naws_access_key_id = {ACCESS_KEY_ID}\n"
                                     f"aws_secret_access_key = {SECRET_ACCESS_KEY}\n", encoding="utf-8-sig", newline="\r\n")
        (h.root / "way").write_text(f"http_proxy=http://me:proxy%40word@127.0.0.1:{port}\n[profile prod]\nregion = eu-west-3\n"
                                    "endpoint_url = http://s3.invalid\ns3 =\n  addressing_style = virtual\n")
        files = "--credentials-file=way", "--credentials-file=keys"
        h.env |= {"AWS_PROFILE": "prod"}
        h.refuses(1, "would go to Amazon", "backup", "--to", bucket.url(), files[1], env={"AWS_ENDPOINT_URL": ""})
        with h.member.client() as client:
            client.put("key", "value")
        said = h.run("backup", "--no-encryption", "--to", bucket.url(), *files) + h.run("backup", "-w", "json", env={"no_proxy": "*"})
        expect(said, (f"http://127.0.0.1:{port}" in said, "word" in said + (h.root / "archive.log").read_text()), (True, False))
        h.run("backup", "--off")
        subprocess.run([ARCHIVE, "list", bucket.url(), *files], cwd=h.root, env=h.env, check=True)
        h.member.stop()
        h.run("restore", bucket.url(), *files)
        expect("the value", h.value(), b"value")


def test_age_judges_the_keys():
    with host() as h:
        location = h.root / "location"
        a, b, c, d = ssh_key(h.root / "a"), ssh_key(h.root / "b"), h.recipient, age_key(h.root / "d")
        withdrawn = ssh_key(h.root / "other")
        ssh, age, other = ((h.root / name).read_text() for name in ("a", "key", "other"))
        for text, cause in ((f"# {c}", "takes a public key"), (c[:-1], "malformed recipient"), (f"{c},{d}", "age cannot encrypt"), (age, "is a private key"),
                            (ssh, "is a private key"), (f"{a} {age.split()[-1]}", "is a private key"), (age[-50:], "unknown recipient type"),
                            (f"{a} {c}", "one key on a line"), (f"{a} {b}", "one key on a line")):
            said = h.run("backup", "--to", location, f"--encrypt-to={text}", status=2)
            expect(said, (cause in said, age[-30:-10] in said, h.settings_file.exists(), location.exists()), (True, False, False, False))
        h.run("backup", "--to", location, "--encrypt-to", f"\ufeff# {withdrawn}\r\n\r\n{a}\r\n{c}\n{b}\n{a}", "--encrypt-to", d)
        expect("the recipients", json.loads(h.settings_file.read_text())["recipients"], [a, c, b, d])

        def fetch(*contents):
            (h.root / "out").unlink(missing_ok=True)
            for i, content in enumerate(contents):
                (h.root / f"id{i}").write_bytes(content.encode() if isinstance(content, str) else content)
            done = subprocess.run([ARCHIVE, "fetch", location, "--output=out", *(f"--identity=id{i}" for i in range(len(contents)))],
                                  cwd=h.root, env=h.env, capture_output=True, text=True, check=False)
            expect("no key is quoted", age[-30:-10] not in done.stderr)
            return done.returncode, done.stderr

        for key in ssh, age:
            for i, contents in enumerate(([key, other], ["\ufeff" + key.replace("\n", "\r\n")])):
                status, said = fetch(*contents)
                expect(f"form {i}: {said}", status, 0)
        for content, text in ((age[:-3] + "\n" + ssh, "line 3"), (ssh[:200], "(age: ssh: no key found)"), (c, "unknown identity type"),
                              (age.encode("utf-16"), "UTF-16"), (age.encode("utf-16-le"), "UTF-16"), (other, "no identity matched")):
            status, said = fetch(content)
            expect(said, (status, text in said), (4, True))
        h.member.stop()
        h.run("restore", location, "--identity=b", "--identity", "other")


def test_empty_values_are_refused():
    with host() as h:
        for root in h.root, h.root / "tmp":  # Without a configuration, restore has other flags and another parser.
            env = {"CONCLAVE_ROOT": str(root)}
            h.refuses(2, "argument 1 is empty", "restore", "", env=env)
            h.refuses(2, "argument 1 is empty", "backup", "--verify", "", env=env)
            for command, flags in ((["restore", "absent"], ["to", "timeline", "credentials-file", "data-dir"]),
                                   (["backup"], ["credentials-file", "continue", "prune"]), (["backup", "--verify"], ["to", "timeline"]),
                                   (["adopt", "--undo", "--keep-writes"], ["from"]), (["cert", "issue", "app"], ["out"])):
                for flag in flags:
                    for words in [f"--{flag}="], [f"--{flag}", " ", f"--{flag}=1"]:
                        h.refuses(2, f"--{flag} is empty", *command, *words, env=env)
        with h.member.client() as client:
            client.put("key", "value")
        h.run("backup", "--no-encryption", "--to", h.root / "location")
        h.refuses(0, "Warning: TMPDIR", "backup", "--verify", env={"TMPDIR": str(h.root / "missing")})
        h.member.stop()
        h.run("restore", h.root / "location", "--expel", "", "--wal-dir=", "--identity", "")  # These mean "none".
        expect("the value", h.value(), b"value")


@options(namespaces=True)
def test_credentials_are_stored_only_where_the_member_cannot_see_them():
    hidden = "/var/lib/conclave_trust/authority"
    expect("the units that see the credentials", sorted(unit.stem for unit in TOP.glob("systemd/*.service")
                                                        if f"\nInaccessiblePaths=-{hidden}" not in unit.read_text()),
           ["conclave-archive", "conclave-trust"])
    with host() as h, Bucket() as bucket:
        with (h.root / "bin/systemctl").open("a") as script:
            script.write(f'case $* in *MainPID*) cat main;; *InaccessiblePaths*) echo -{hidden};; esac\n')
        (h.root / "main").write_text(str(h.member.proc.pid))
        h.refuses(1, "Restart that unit", "backup", "--to", bucket.url(), env=bucket.environment())
        expect("nothing is stored", not h.settings_file.exists())
        with subprocess.Popen(["unshare", "-m", "sh", "-ec", 'mount -t tmpfs none "$0"; echo $$ >main; exec cat', h.settings_file.parent],
                              cwd=h.root, stdin=subprocess.PIPE) as unit:
            until("the directory is hidden", lambda: (h.root / "main").read_text() == f"{unit.pid}\n")
            keys = f"AWS_ACCESS_KEY_ID={ACCESS_KEY_ID}\nAWS_SECRET_ACCESS_KEY={SECRET_ACCESS_KEY}\n"
            profile = f"[default]\n{keys}"
            (h.root / ".aws").mkdir()
            (h.root / "config").write_text("[default]\noutput = json\n")
            (h.root / "pointer").write_text("AWS_SHARED_CREDENTIALS_FILE=copy\n")
            for name, text, given, env in (
                    ("etc/conclave/backup.env", keys, None, {}),
                    ("copy", keys, "copy", {}),
                    ("copy", "AWS_SESSION_TOKEN=t\n", "copy", {"AWS_SESSION_TOKEN": "t"}),
                    ("copy", f"http_proxy=http://me:word@{bucket.address}:{bucket.port}\n", "copy", {}),
                    ("copy", profile, None, {"AWS_CONFIG_FILE": "copy"}),
                    ("copy", profile, None, {"AWS_SHARED_CREDENTIALS_FILE": "copy"}),
                    ("copy", profile, "pointer", {}),
                    ("credentials", profile, "config", {}),
                    (".aws/credentials", profile, None, {"AWS_PROFILE": "default", "HOME": str(h.root)})):
                (h.root / name).write_text(text)
                flags = [f"--credentials-file={given}"] if given else []
                h.refuses(1, f"credentials in {h.root / name}", "backup", "--to", bucket.url(), *flags, env=bucket.environment() | env)
                (h.root / name).write_text("no_proxy=*\n")
            h.run("backup", "--no-encryption", "--to", bucket.url(), "--credentials-file=copy", env=bucket.environment())
