"""The states of hosts that several test files set up, and what they ask of the hosts."""

import json
import shutil

from tests.lib import TESTS, expect
from tests.lib.ports import free_port
from tests.trust.estate import Host, insist

BACKUP = TESTS / "compat/etcd/3.5-raised-revision.db.gz"
CA_HOST_OPERATIONS = ("sync", "remove", "take-over", "token-create", "token-list", "token-revoke", "issue", "rotate",
                     "lifetime", "finish-securing", "offsite")
HOST_OPERATIONS = ("refresh", "overview", "members", "add", "promote", "leave", "become-proxy")
PLANTED = {"tokens": {"feedf00d": {"role": "member", "hash": "0" * 64, "expires": 2**40, "version": 1}}}


def on_machine(host, machine_id):
    (host.root / "etc").mkdir(exist_ok=True)
    (host.root / "etc/machine-id").write_text(machine_id)
    host.environment = {**host.environment, "CONCLAVE_ROOT": str(host.root)}


def clone(e, original, has_record=True):
    original.stop()
    (original.dir / "machine").unlink(missing_ok=True)
    on_machine(original, "1")
    copy = Host(e, original.name)
    on_machine(copy, "2")
    if not has_record:
        shutil.copytree(original.dir, copy.dir)
    original.start()
    original.stop()
    if has_record:
        shutil.copytree(original.dir, copy.dir)
    return copy


def configure(host, address):
    """As `join` leaves a member at the address, with a systemctl that does nothing."""
    for name in ("host.json", "machine"):
        (host.root / "new.json").write_text(json.dumps({**json.loads(host.read(name)), "address": address}))
        shutil.copymode(host.dir / name, host.root / "new.json")
        (host.root / "new.json").rename(host.dir / name)  # A running trustd must not see an empty file.
    (host.root / "etc/conclave").mkdir(parents=True, exist_ok=True)
    (host.root / "etc/conclave/conclave.yml").write_text(
        f"name: {host.name}\ndata-dir: {host.root}/data\n"
        f"cluster:\n  name: test\n  role: member\n  address: '{address}'\n  trust-dir: {host.dir}\n"
        f"  members: {{{host.name}: '{address}'}}\n  client-port: {host.estate.client_port}\n  peer-port: {free_port()}\n")
    (host.root / "cuts/127.0.0.1:2379").touch()  # A local proxy there would not be this host's.
    (host.root / "systemctl").write_text("#!/bin/sh\n")
    (host.root / "systemctl").chmod(0o755)


def prepare(host, more=""):
    configure(host, host.address)
    file = host.root / "etc/conclave/conclave.yml"
    file.write_text(file.read_text() + "  proxy: off\n" + more)
    (host.root / "timeout").unlink(missing_ok=True)
    (host.root / "timeout").symlink_to(shutil.which("timeout"))
    for other in host.estate.hosts:  # A server there would not be this test's.
        (host.root / "cuts" / f"{other.address}:2380").touch()
    return file


def prepare_proxy(host):
    identity = host.read("host.json")
    file = prepare(host)
    (host.dir / "host.json").write_text(identity)
    (host.dir / "machine").unlink()
    first = host.estate.first
    file.write_text(f"name: {host.name}\ncluster:\n  name: test\n  role: proxy\n  trust-dir: {host.dir}\n"
                    f"  members: {{n1: '{first.address}'}}\n  client-port: {host.estate.client_port}\n  proxy: http://{host.address}:{host.estate.client_port}\n")


def take_over(e, survivor):
    e.force(survivor)
    return insist(lambda: survivor.ask("take-over"))


def entry(asker, name):
    return next(host for host in asker.ask("overview")["hosts"] if host["name"] == name)


def split_at(host):
    return {(side["name"], side["took_over"]) for side in host.call(host, "overview")["split"]}


def expect_refusal(host, command, *phrases):
    key = host.read("host.key")
    said = host.conclave(*command.split(), "--yes", status=1)
    expect(f"what {said!r} lacks", [phrase for phrase in phrases if phrase not in said], [])
    expect("what is left", (host.read("host.key"), (host.root / "etc/conclave/conclave.yml").exists()), (key, True))
    return said
