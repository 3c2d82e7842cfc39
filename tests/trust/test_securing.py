"""What `conclave secure` refuses and writes on one host, below CONCLAVE_ROOT. tests/hosts secures whole clusters."""

import json
import re

from tests.lib import expect, until
from tests.trust.estate import Estate, Host, insist, needs_driver
from tests.trust.stand_ins import serves


def configure(host, settings, block=""):
    """With a systemctl that does nothing, and says that every unit is newer than the file."""
    file = host.root / "etc/conclave/conclave.yml"
    file.parent.mkdir(parents=True, exist_ok=True)
    file.write_text(f"name: {host.name}\ndata-dir: {host.root}/data\n{settings}\n"
                    f"cluster:\n  name: test\n  members: {{{host.name}: {host.address}}}\n{block}")
    (host.root / "systemctl").write_text("#!/bin/sh\n[ $1 != show ] || echo 999999999999999\n")
    (host.root / "systemctl").chmod(0o755)
    return file


@needs_driver
def test_secure_adds_no_listener_that_is_open_or_at_a_foreign_port():
    passed = "does not respond at its admin socket"  # The next thing after the checks.
    with Estate() as e:
        host = Host(e, "n2")
        ca, cert, key = e.first.files
        own, local = f"cert-file: {cert}\nkey-file: {key}\n", "listen-client-urls: https://127.0.0.1:2379"
        for settings, phrase in (
                (own + local, "admit them without a certificate"),
                ("auto-tls: true\n" + local, "admit them without a certificate"),
                (f"{own}trusted-ca-file: {ca}\n{local}", passed),
                (f"{own}{local},https://{host.address}:2379", passed),
                ("listen-client-urls: http://127.0.0.1:2379", passed),
                ("", passed),
                ("advertise-client-urls: http://127.0.0.1:443", "the port 443, but listen-client-urls does not"),
                (f"listen-peer-urls: https://{host.address}:2381", "the port 2380, but listen-peer-urls does not")):
            file = configure(host, settings)
            before, said = file.read_text(), host.conclave("secure", status=1)
            expect(f"{said!r} for {settings!r}", (phrase in said, file.read_text()), (True, before))
        file = configure(host, "", f"  encrypt: false\n  spares: {{n2: {host.address}}}\n")
        file.write_text(file.read_text().replace(f"members: {{n2: {host.address}", f"members: {{n1: {e.first.address}"))
        said = host.conclave("secure", status=1)
        expect(f"{said!r} for a standby", "a standby, so it needs a token" in said, True)


@needs_driver
def test_secured_host_keeps_its_local_clients_and_its_backup():
    with Estate() as e:
        host = e.first
        (host.dir / "secured").touch()
        file = configure(host, "listen-client-urls: http://0.0.0.0:2379,http://0.0.0.0:4001,https://0.0.0.0:4002",
                         f"  role: member\n  address: {host.address}\n  trust-dir: {host.dir}\n  securing: true\n")
        kept = ["BACKUP_KEEP=3", "ETCDCTL_USER=root:secret"]
        old = ["ETCDCTL_ENDPOINTS=https://127.0.0.1:4002", "ETCDCTL_CACERT=/a", "ETCDCTL_CERT=/b", " ETCDCTL_KEY=/c"]
        environment = file.with_name("backup.env")
        environment.write_text("\n".join(kept + old) + "\n")
        host.conclave("secure", "--end")
        expect("the listeners",
               re.findall(r"https?://[\d.:]+", file.read_text()), ["http://127.0.0.1:4001", f"https://{host.address}:2379"])
        expect("backup.env", environment.read_text().splitlines(), kept + ["# Before conclave secure: " + line for line in old])


@needs_driver
def test_secured_host_serves_tls_where_its_own_name_leads():
    name = "0x7f000101"  # The resolver reads it as 127.0.1.1, which Debian gives to the host's name.
    with Estate() as e:
        host = e.first
        (host.dir / "secured").touch()
        host.stop()
        for given, wanted in (("", []), ("http://127.0.0.1:2379", ["http://127.0.0.1:2379", "https://127.0.1.1:2379"]),
                              ("http://127.0.1.1:2379", [])):
            file = configure(host, given and f"listen-client-urls: {given}",
                             f"  role: member\n  address: '{name}'\n  trust-dir: {host.dir}\n  securing: true\n  proxy: off\n")
            file.write_text(file.read_text().replace(f": {host.address}}}", f": '{name}'}}"))
            host.conclave("secure", "--end")
            expect(f"the local listeners for {given!r}", re.findall(r"https?://127\.[\d.:]+", file.read_text()), wanted)


def begin_securing(host):
    host.stop()
    registry = host.registry()
    registry["settings"]["secured"]["value"] = False
    registry["settings"]["secured"]["version"] += 1  # So the other members take it.
    host.write_registry(registry)
    (host.dir / "secured").unlink()
    host.start()


@needs_driver
def test_no_member_or_standby_joins_before_the_end():
    with Estate() as e:
        n1 = e.first
        begin_securing(n1)
        for role, flags in (("member", []), ("standby", ["--standby"])):
            host = Host(e, role)
            (host.root / "cuts/127.0.0.1:2379").touch()  # A local proxy there would not be this host's.
            (host.root / "systemctl").write_text("#!/bin/sh\n[ $1 != show ] || echo active\n")
            (host.root / "systemctl").chmod(0o755)
            token = e.token(role)
            said = host.conclave("join", token, "--name", role, "--address", host.address, "--timeout=20s", *flags, status=1)
            expect(f"whether {said!r} names the command", "`conclave secure --finish`" in said, True)
            expect("the hosts, and whether there is a file",
                   ([h["name"] for h in n1.ask("overview")["hosts"]], (host.root / "etc/conclave/conclave.yml").exists()),
                   (["n1"], False))
        insist(lambda: host.enroll(token))  # As `conclave secure TOKEN` does.


@needs_driver
def test_finish_says_which_uncertified_address_is_a_members():
    with Estate() as e:
        n1, idle = e.first, "conclave_uncertified_client_idle_seconds"
        begin_securing(n1)
        configure(n1, "", f"  role: member\n  address: {n1.address}\n  trust-dir: {n1.dir}\n  securing: true\n"
                          f"  client-port: {e.client_port}\n")
        pages = {"/v3/cluster/member/list": json.dumps({"members": list(e.raft.values())}), "/version": "{}",
                 "/metrics": f'\n{idle}{{address="{n1.address}"}} 32\n{idle}{{address="203.0.113.1"}} 0\n'}
        with serves(n1, pages, is_admin=True), serves(n1, pages):
            said = n1.conclave("secure", "--finish", status=1)
        for line in (f"- {n1.address}, last 32 s ago (the host n1, where", "- 203.0.113.1, last 0 s ago\n"):
            expect(f"whether {said!r} has {line!r}", line in said, True)


@needs_driver
def test_offsite_settings_of_one_member_reach_all():
    with Estate() as e:
        n1, n2 = e.first, e.join("n2")
        until("n2 has the registry", n2.registry, despite=OSError)
        settings = {"location": "s3://b/p", "keep": 3}
        (n2.dir / "authority/offsite.json").write_text(json.dumps(settings))
        configure(n2, "", f"  role: member\n  address: {n2.address}\n  trust-dir: {n2.dir}\n  securing: true\n")
        n2.conclave("secure", "--end")
        until("n1 has the settings", lambda: json.loads(n1.read("authority/offsite.json")) == settings, despite=OSError)
