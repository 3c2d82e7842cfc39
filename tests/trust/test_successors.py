"""A new host has restored the CA, and the former members, which do not know its key, start again."""

import json

from tests.lib import expect, expect_in, options
from tests.trust.estate import NEEDS, Estate, Host, insist, needs_driver, refuses, until
from tests.trust.scenes import prepare, split_at


def restore(e: Estate, source: Host, address: str = "") -> Host:
    """Its trustd is left stopped, so that it calls the former members as soon as it starts."""
    host = Host(e, "m1")
    host.address = address or host.address
    host.peer_url = f"https://{host.address}:2380"
    host.drive("restore", host.name, host.address, source.dir / "authority/registry.json")
    host.raft = {"1": {"ID": "1", "name": host.name, "peerURLs": [host.peer_url]}}
    host.cut(*e.hosts[:-1] if not address else e.hosts[1:-1])
    host.start()
    insist(lambda: host.ask("take-over"))
    insist(lambda: host.ask("rotate", finish=True))
    host.stop()
    e.heal()
    return host


def expect_report(host: Host, text: str) -> None:
    prepare(host)
    status = json.loads(host.conclave("status", "--timeout=30s", "-w", "json", status=None))
    expect_in(f"the cluster is split: {text}", "\n".join(status["problems"]))
    checks = json.loads(host.conclave("doctor", "--timeout=30s", "--sample=0", "-w", "json", status=None))["checks"]
    expect("the check", checks["split"]["status"], "failed")
    expect_in("Decide which one has the right data", checks["split"]["advice"])
    expect_in("resolve that first", checks["quorum"]["advice"])


def join(host: Host, token: str, *flags: str) -> None:
    """No unit starts here, so the command fails once the host has its new key."""
    key = host.key_id()
    host.stop()
    (host.root / "systemctl").write_text('#!/bin/sh\n[ "$1" != enable ]\n')
    said = host.conclave("join", token, "--yes", *flags, status=1)
    expect(f"whether it has a new key after {said!r}", host.key_id() != key)


@options(needs=NEEDS, cases=("new-address", "former-address"))
def test_both_sides_report_the_split(case: str) -> None:
    """In the end, the first case keeps the restored side, and the second the former one."""
    with Estate(lifetime_s=600) as e:
        n1, n2, n3 = e.three()
        for host in (n1, n2, n3):
            host.stop()
        m1 = restore(e, n1, n1.address if case == "former-address" else "")
        n2.start()
        m1.start()
        until("n2 knows of the restore", lambda: split_at(n2) == {("m1", True)})
        expect("the split while n2 has no quorum", split_at(m1), set())
        n3.start()
        until("m1 knows of both", lambda: split_at(m1) == {("n2", False), ("n3", False)})
        expect_report(m1, f"n2 ({n2.address}) still serves")
        for host in (n2, n3):
            expect_report(host, f"m1 ({m1.address}) has declared this cluster lost")
        refuses("denied", "knows no host", lambda: m1.call(n2, "sync"))
        if case == "new-address":
            for host in (n2, n3):
                join(host, e.token(at=m1))
            until("the split is over", lambda: not split_at(m1))
            return
        insist(lambda: n2.ask("remove", name="n1"))
        n2.stop()
        n2.start()
        until("the report outlasts the common CA", lambda: split_at(n2) == {("m1", True)})
        join(m1, e.token(at=n2))
        expect("the split after the join", split_at(n2), set())


@needs_driver
def test_rotation_voids_the_proof() -> None:
    with Estate(lifetime_s=600) as e:
        n1, n2, n3 = e.three()
        n1.stop()  # It keeps the rotation from ending, so that m1 proves itself in the middle of it.
        m1 = restore(e, n1)
        insist(lambda: n2.ask("rotate"))
        m1.start()
        until("both remember the proof", lambda: all(m1.key_id() in host.registry().get("splits", {}) for host in (n2, n3)))
        until("both report it", lambda: split_at(n2) == split_at(n3) == {("m1", True)})
        insist(lambda: n2.ask("remove", name="n1"))
        until("both ignore m1", lambda: not split_at(n2) | split_at(n3))
        until("m1 still knows of both", lambda: split_at(m1) == {("n2", False), ("n3", False)})


@needs_driver
def test_former_cluster_that_has_shrunk_is_reported() -> None:
    with Estate(lifetime_s=600) as e:
        n1, n2, n3 = e.three()
        n1.stop()
        for host in (n1, n3):
            insist(lambda name=host.name: n2.ask("remove", name=name))
        n3.stop()
        m1 = restore(e, n1)
        m1.start()
        until("m1 knows of n2", lambda: split_at(m1) == {("n2", False)})


@needs_driver
def test_ca_of_a_removed_member_raises_no_alarm() -> None:
    """The restored side gets only refusals, which say whether the members have a majority."""
    with Estate() as e:
        n1, n2, n3 = e.three()
        n1.stop()
        insist(lambda: n2.ask("remove", name="n1"))
        m1 = restore(e, n1)
        m1.start()
        until("m1 knows of both", lambda: split_at(m1) == {("n2", False), ("n3", False)})
        refuses("denied", "not signed", lambda: Host(e, "x").call(n2, "declare-lost", name="x", address=m1.address))
        refuses("invalid", "name and address", lambda: m1.call(n2, "declare-lost"))
        refuses("invalid", "not enrolled", lambda: n3.call(n2, "declare-lost", name="n3", address=n3.address))
        expect("the split at the members", split_at(n2) | split_at(n3), set())
        n3.stop()
        until("a minority is no split", lambda: not split_at(m1))
