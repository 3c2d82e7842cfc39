"""Clones, which have another machine ID here, and members that change their addresses."""

import json
import shutil

from cases import case
from estate import Estate, Host, expect, insist, refuses, until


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


def entry(asker, name):
    return next(host for host in asker.ask("overview")["hosts"] if host["name"] == name)


@case
def clone_of_a_member_serves_nothing_and_is_reported():
    with Estate() as e:
        n1, _, n3 = e.three()
        copy = clone(e, n3)
        copy.start()
        n3.start()  # It could not listen if the copy did.
        expect([(host.dir / "copy").exists() for host in (n3, copy)], [False, True], "the fences")
        for command in (["token", "create"], ["cert", "issue", "root"], ["leave", "--yes"], ["ca", "rotate"]):
            expect("`conclave reset`" in copy.conclave(*command, status=1), True, f"advice of {command}")
        until("n1 has heard of the copy", lambda: "copy_at" in entry(n1, "n3"))
        n3.conclave("token", "create")
        refuses("conflict", "not at 127.0.22.3", lambda: n3.call(n1, "leave", at="127.0.22.3"))


@case
def proxy_that_was_cloned_before_its_record_cannot_leave():
    with Estate(lifetime_s=30) as e:
        app = e.join("app", "proxy")
        copy = clone(e, app, has_record=False)
        app.start()
        copy.start()
        until("n1 has seen both", lambda: "shared_at" in entry(e.first, "app"))
        refuses("conflict", "both use the key of app", lambda: copy.ask("leave"))
        copy.stop()
        copy.ask("announce", standing="settled")
        insist(lambda: app.ask("leave"))


@case
def five_members_move_at_once_and_two_exchange_their_addresses():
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
            expect(met["majority"], hosts.index(host) >= 2, f"whether {host} has met a majority")
        until("Raft has the addresses", lambda: {m["name"]: m["peerURLs"] for m in e.raft.values()} ==
              {name: [f"https://{address}:2380"] for name, address in plan.items()})
        for host in hosts:
            until(f"{host} has them", lambda host=host: dict(line.split("=") for line in host.read("members").split()) == plan)
            until(f"{host} has finished", lambda host=host: "moving" not in entry(e.first, host.name))
            e.first.reaches(host)
            expect((host.read("ca.pem"), host.has_authority()), (authority, True), f"the CA of {host}")


@case
def member_update_neither_dismisses_a_member_nor_hides_it_from_remove():
    with Estate(lifetime_s=30) as e:
        n1, _, n3 = e.three()
        member = next(m for m in e.raft.values() if m["name"] == "n3")
        member["peerURLs"] = ["https://127.0.22.3:2380"]
        n3.peer_url = member["peerURLs"][0]
        until("n1 has read the list", lambda: entry(n1, "n3").get("listed_at") == "127.0.22.3")
        expect((entry(n1, "n3")["role"], n1.authorities()), ("member", 1), "the role and the authorities")
        insist(lambda: n1.ask("remove", name="n3"))
        expect(sorted(m["name"] for m in e.raft.values()), ["n1", "n2"], "the members")
