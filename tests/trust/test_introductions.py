"""Members that are a majority work together, whatever one of them has missed, and nobody else gains by that."""

import copy
import json
import shutil

from cryptography.hazmat.primitives import hashes, serialization
from cryptography.hazmat.primitives.asymmetric import ec

from tests.lib import expect, options
from tests.trust.estate import NEEDS, Estate, Host, insist, needs_driver, refuses, until
from tests.trust.returns import records
from tests.trust.scenes import PLANTED


def change_at(*members: Host) -> None:
    for member in members:
        insist(lambda m=member: m.call(m, "token-create", role="proxy", ttl_s=60))


def replace_in_raft(e: Estate, lost: Host, standby: Host) -> None:
    lost.stop()
    e.replace_member(lost, standby)


@options(needs=NEEDS, cases=("joins", "joins-and-rotations", "replacement", "same-name", "promotion"))
def test_member_works_with_those_that_came_in_its_absence(case: str) -> None:
    """All members that it knows are away. In all cases but the first, Raft has no quorum until it has the new CA."""
    with Estate(lifetime_s=600) as e:
        n1, n2, stale = e.three()
        spare = e.join("spare", "standby") if case == "promotion" else None
        change_at(stale)
        stale.stop()
        if spare:
            replace_in_raft(e, n2, spare)
            until("the standby serves", lambda: spare.has_authority() and spare.call(spare, "refresh"))
            new = [spare]
        elif case.startswith("joins"):
            new = [e.join("n4"), e.join("n5")]
        else:
            new = [e.join("n4")]
            insist(lambda: n1.ask("remove", name="n2"))
            n2.stop()
            if case == "same-name":
                new.append(e.join("n2"))
        if case == "joins-and-rotations":
            for _ in range(2):
                insist(lambda: n1.ask("rotate"))
                insist(lambda: n1.ask("rotate", finish=True))
        alice = e.client("alice")
        insist(lambda: n1.ask("remove", name="alice", client=True))
        for host in (n1, n2):
            host.stop()
        stale.start()
        change_at(stale, *new)
        expect("whether it has a revocation that it has missed", alice.key_id() in stale.revoked(), True)


@needs_driver
def test_member_finds_one_that_has_moved_in_its_absence() -> None:
    with Estate(lifetime_s=600) as e:
        n1, moved, stale = e.three()
        for host in (stale, moved):
            host.stop()
        moved.address = moved.address.replace(".21.", ".22.")
        moved.drive("renumber", moved.address)
        moved.start()
        until("the move is complete", lambda: moved.drive("meet", "{}") and moved.address in moved.peer_url
              and "moving" not in moved.registry()["hosts"][moved.key_id()])
        change_at(moved)
        n1.stop()
        stale.start()
        change_at(stale, moved)


def introduce(host: Host, target: Host, name: str, key: str, chain: str) -> None:
    text = f"conclave CA host\n{host.key_id()}\n{name}\n{host.address}\n"
    signature = serialization.load_pem_private_key(key.encode(), None).sign(text.encode(), ec.ECDSA(hashes.SHA256()))
    host.call(target, "introduce", name=name, address=host.address, chain=chain, signature=signature.hex())


def forge(e: Estate, member: Host) -> Host:
    """A host with a new key and a CA of its own, and with the member's name and registry."""
    forger, registry = Host(e, "forger"), member.registry()
    forger.drive("create", member.name, forger.address, e.port, 0, e.client_port)
    registry["hosts"] |= forger.registry()["hosts"]
    forger.write_registry(registry | PLANTED)
    (forger.dir / "host.json").write_text(json.dumps(json.loads(member.read("host.json")) | {"address": forger.address}))
    shutil.copyfile(member.dir / "ca.pem", forger.dir / "ca.pem")
    forger.raft = copy.deepcopy(e.raft)
    return forger


@needs_driver
def test_removed_member_lends_no_ca_under_a_new_key() -> None:
    """Together with the cluster's CA, its own would open a member that can write."""
    with Estate(lifetime_s=600) as e:
        n1, stale, n3 = e.three()
        e.join("n4")
        e.join("n5")
        change_at(stale)
        first_ca, (first_key,) = n1.read("ca.pem"), (record["key"] for record in n1.registry()["keys"].values())
        stale.stop()
        stale.raft, forger, other = copy.deepcopy(e.raft), forge(e, n3), Host(e, "other")
        other.drive("create", "other", other.address, e.port, 0, e.client_port)
        registry, own = forger.registry(), other.registry()
        registry["authorities"] |= {key: ca | {"generation": 9, "excludes": 9} for key, ca in own["authorities"].items()}
        registry["keys"] |= own["keys"]
        forger.write_registry(registry | {"absences": {"made-up": {"host": stale.key_id(), "version": 1}}})
        insist(lambda: n1.ask("remove", name="n3"))
        insist(lambda: n1.ask("rotate", finish=True))
        n3.stop()
        stale.cut(*(host for host in e.hosts if host is not forger))
        forger.start()
        stale.start()

        def trusts(ca: str) -> bool:
            introduce(forger, stale, "n3", first_key, first_ca)
            return ca in stale.read("ca.pem")
        until("the member that reaches nobody else is misled", lambda: trusts(other.read("ca.pem")))
        e.heal()
        until("it has the cluster's CA", lambda: trusts(n1.read("ca.pem")))
        expect("its CAs", stale.read("ca.pem"), n1.read("ca.pem"))


@needs_driver
def test_introduction_needs_the_ca_key_and_a_vote() -> None:
    with Estate(lifetime_s=600) as e:
        (n1, n2, n3), spare = e.three(), e.join("spare", "standby")
        e.client("keeps-the-first-ca")
        first_ca, (first_key,) = n1.read("ca.pem"), (record["key"] for record in n1.registry()["keys"].values())
        for chain in (spare.read("host.pem"), first_ca, spare.read("host.pem") + first_ca, ""):
            refuses("denied", "not signed", lambda c=chain: introduce(spare, n1, "spare", spare.read("host.key"), c))
        refuses("invalid", "name and address", lambda: spare.call(n1, "introduce"))

        # It has the CA key and a voter's name, but is not at that voter's address.
        forger = forge(e, n3)
        forger.start()
        until("n1 has the introduction", lambda: f"n3 at {forger.address} has the CA key" in n1.log())
        change_at(n1)
        expect("the forger's records", records(n1) & {forger.key_id(), *PLANTED["tokens"]}, set())
        refuses("denied", "knows no host", lambda: forger.call(n1, "sync"))

        introduce(forger, n2, "n3", first_key, first_ca)
        insist(lambda: n1.ask("remove", name="n3"))
        refuses("denied", "not signed", lambda: introduce(forger, n2, "n3", first_key, first_ca))
        refuses("removed", "was removed", lambda: introduce(n3, n2, "n3", first_key, first_ca))


@needs_driver
def test_dismissed_member_gives_up_the_ca_key_while_its_member_knows_nothing() -> None:
    with Estate(lifetime_s=600) as e:
        (n1, _, n3), spare = e.three(), e.join("spare", "standby")
        n3.raft, before = copy.deepcopy(e.raft), e.token()
        replace_in_raft(e, n3, spare)
        refuses("denied", "is void", lambda: insist(lambda: Host(e, "early").enroll(before)))
        insist(lambda: n1.ask("rotate", finish=True))
        e.isolate(n3)
        n3.start()
        e.heal()
        until("n3 has the files of a standby", lambda: not n3.has_authority() and n3.read("ca.pem") == n1.read("ca.pem"))
