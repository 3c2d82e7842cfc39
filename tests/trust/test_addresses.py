"""Clones, which have another machine ID here, and members that change their addresses."""

import json

from tests.lib import expect, expect_in
from tests.trust.estate import Estate, insist, needs_driver, refuses, until
from tests.trust.scenes import clone, configure, entry, expect_refusal


@needs_driver
def test_reset_spares_a_member_that_lacks_its_address():
    with Estate() as e:
        n1 = e.first
        clone(e, n1)
        n1.address = "192.0.2.1"
        n1.cut(n1)
        (n1.root / "cuts" / f"{n1.address}:{e.client_port}").touch()
        configure(n1, n1.address)
        # None of this machine's addresses leads to a member, so none may be suggested.
        for command in ("reset", "reset --this-is-a-copy"):
            expect_refusal(n1, command, "nothing shows that this machine is a copy", "`conclave renumber ADDRESS`")


@needs_driver
def test_reset_is_neither_advised_nor_done_where_a_member_may_have_moved():
    with Estate() as e:
        n1, _, n3 = e.three()
        moved = clone(e, n3)
        for host, address in ((moved, n3.address), (n1, n1.address)):
            configure(host, address)
        moved.start()
        said = expect_refusal(moved, "reset", "--original-is-gone", "--this-is-a-copy")
        until("n1 has heard of it", lambda: "copy_at" in entry(n1, "n3"))
        said += until("status names it", lambda: "other hardware at" in (text := n1.conclave("status", status=None)) and text)
        expect(f"whether {said!r} advises a reset", "`conclave reset" in said, False)
        moved.stop()
        moved.conclave("reset", "--this-is-a-copy", "--yes")
        expect("whether the copy has the CA key", moved.has_authority(), False)


@needs_driver
def test_a_forced_leave_of_a_clone_does_not_speak_for_the_original():
    with Estate() as e:
        copy = clone(e, e.first)
        configure(copy, e.first.address)
        said = copy.conclave("leave", "--force", "--yes")
        expect(said, ("has left the cluster" in said, "The original is unchanged" in said), (False, True))
        expect("who has the CA key", (copy.has_authority(), e.first.has_authority()), (False, True))


@needs_driver
def test_clone_that_resolves_the_name_to_itself_finds_the_original():
    with Estate() as e:
        copy = clone(e, e.first)
        (copy.dir / "machine").write_text(json.dumps({**json.loads(copy.read("machine")), "source": e.first.address}))
        name = "0x7f000101"  # The resolver reads it as 127.0.1.1.
        configure(copy, name)
        (copy.dir / "authority/registry.json").write_text(copy.read("authority/registry.json").replace(e.first.address, name))
        e.first.start()
        expect_refusal(copy, f"renumber {copy.address} --original-is-gone", f"which is running at {e.first.address}")
        copy.conclave("reset", "--yes")


@needs_driver
def test_one_machine_whose_mark_returns_is_not_taken_for_two():
    with Estate() as e:
        n1, app = e.first, e.join("app", "proxy")
        app.stop()
        n1.stop()
        n1.set_clock(0)
        n1.start()

        def is_shared_after(marks):
            for mark in marks:
                insist(lambda mark=mark: app.call(n1, "refresh", machine=mark * 64))
            return "shared_at" in entry(app, "app")

        expect("whether interfaces that come and go count", is_shared_after("abaca"), False)
        for minutes, mark in ((2, "c"), (4, "a"), (6, "c")):
            n1.set_clock(60 * minutes)
            expect("whether a slow alternation counts", is_shared_after(mark), False)
        expect("whether a quick alternation counts", is_shared_after("aca"), True)


@needs_driver
def test_clone_of_a_member_serves_nothing_and_is_reported():
    with Estate() as e:
        n1, _, n3 = e.three()
        copy = clone(e, n3)
        copy.start()
        n3.start()  # It could not listen if the copy did.
        expect("the fences", [(host.dir / "copy").exists() for host in (n3, copy)], [False, True])
        for command in (["token", "create"], ["cert", "issue", "root"], ["leave", "--yes"], ["ca", "rotate"]):
            expect(f"advice of {command}", "`conclave reset`" in copy.conclave(*command, status=1), True)
        until("n1 has heard of the copy", lambda: "copy_at" in entry(n1, "n3"))
        n3.conclave("token", "create")
        refuses("conflict", "not at 127.0.22.3", lambda: n3.call(n1, "leave", at="127.0.22.3"))


@needs_driver
def test_machine_that_a_member_has_left_is_a_copy_without_a_quorum():
    with Estate() as e:
        n1, n2, n3 = e.three()
        moved = clone(e, n3)
        (moved.dir / "machine").unlink()
        moved.drive("renumber", moved.address)
        moved.peer_url = n3.peer_url
        moved.start()
        n3.raft = json.loads(json.dumps(e.raft))  # The others ignore a second process of a member.
        until("the move is complete", lambda: moved.drive("meet", "{}") and moved.peer_url != n3.peer_url and all(
            host.registry()["hosts"][n3.key_id()]["address"] == moved.address for host in (n1, n2)))
        n3.cut(moved)
        n3.start()
        expect("whether the others' word is enough", moved.address in n3.read("authority/registry.json"), False)
        n3.stop()
        e.heal()
        n3.start()
        expect("the fences", [(host.dir / "copy").exists() for host in (moved, n3)], [False, True])
        expect_in(f"copy of the member n3, which is running at {moved.address}", n3.conclave("token", "create", status=1))
        until("n1 has heard of the copy", lambda: "copy_at" in entry(n1, "n3"))


@needs_driver
def test_proxy_that_was_cloned_before_its_record_cannot_leave():
    with Estate(lifetime_s=30) as e:
        app = e.join("app", "proxy")
        copy = clone(e, app, has_record=False)
        app.start()
        copy.start()
        until("n1 has seen both", lambda: "shared_at" in entry(e.first, "app"))
        refuses("conflict", "both use the key of app", lambda: copy.ask("leave"))
        copy.stop()
        expect("whether reset refuses", "may be the original" in app.conclave("reset", "--yes", status=1), True)
        copy.ask("announce", standing="settled")
        insist(lambda: app.ask("leave"))


@needs_driver
def test_five_members_move_at_once_and_two_exchange_their_addresses():
    with Estate() as e:
        hosts = [*e.three(), e.join("n4"), e.join("n5")]
        authority = e.first.read("ca.pem")
        plan = {host.name: host.address.replace(".21.", ".22.") for host in hosts}
        plan["n1"], plan["n2"] = hosts[1].address, hosts[0].address
        for host in hosts:
            host.stop()
        for host in hosts:
            host.address = plan[host.name]
            host.drive("renumber", host.address)
            host.start()
            met = host.drive("meet", json.dumps({**plan, "n1": "127.0.22.99"} if host is hosts[4] else plan))
            expect(f"whether {host} has met a majority", met["majority"], hosts.index(host) >= 2)
        until("Raft has the addresses", lambda: {m["name"]: m["peerURLs"] for m in e.raft.values()} ==
              {name: [f"https://{address}:2380"] for name, address in plan.items()})
        for host in hosts:
            until(f"{host} has them", lambda host=host: dict(line.split("=") for line in host.read("members").split()) == plan)
            until(f"{host} has finished", lambda host=host: "moving" not in entry(e.first, host.name))
            e.first.reaches(host)
            expect(f"the CA of {host}", (host.read("ca.pem"), host.has_authority()), (authority, True))


@needs_driver
def test_member_update_neither_dismisses_a_member_nor_hides_it_from_remove():
    with Estate(lifetime_s=30) as e:
        n1, _, n3 = e.three()
        member = next(m for m in e.raft.values() if m["name"] == "n3")
        member["peerURLs"] = ["https://127.0.22.3:2380"]
        n3.peer_url = member["peerURLs"][0]
        until("n1 has read the list", lambda: entry(n1, "n3").get("listed_at") == "127.0.22.3")
        expect("the role and the authorities", (entry(n1, "n3")["role"], n1.authorities()), ("member", 1))
        insist(lambda: n1.ask("remove", name="n3"))
        expect("the members", sorted(m["name"] for m in e.raft.values()), ["n1", "n2"])


@needs_driver
def test_removed_host_does_not_join_at_an_address_that_it_has_lost():
    with Estate() as e:
        spare, token = e.join("spare", "standby"), e.token("standby")
        spare.stop()
        configure(spare, "203.0.113.1")
        (spare.dir / "host.json").write_text(json.dumps({**json.loads(spare.read("host.json")), "removed": True}))
        # Only loopback leads to the members here, so the choice of another address ends in advice.
        said = expect_refusal(spare, f"join --standby {token}", "spare no longer has its former address 203.0.113.1", "--address")
        expect(f"whether {said!r} insists on the former one", "is not an address of this host" in said, False)


@needs_driver
def test_renumber_records_a_removal_so_that_join_can_follow():
    with Estate() as e:
        n1, _, n3 = e.three()
        n3.stop()
        insist(lambda: n1.ask("remove", name="n3"))
        configure(n3, "203.0.113.1")
        for port in (e.port, e.client_port, 2380):
            (n3.root / "cuts" / f"203.0.113.1:{port}").touch()
        until("renumber has recorded the removal", lambda: "n3 was removed" in n3.conclave("renumber", n3.address, "--yes", status=1)
              and json.loads(n3.read("host.json")).get("removed"))
        expect_refusal(n3, f"join {e.token()}", "n3 no longer has its former address")
