"""A removal is final, whoever has missed it; and a rescue expels nobody who has a quorum."""

import copy
import json
import re
import select
import socket
import time
from concurrent.futures import ThreadPoolExecutor

from tests.lib import expect, options
from tests.trust.estate import NEEDS, Estate, Host, insist, key_id_in, leads_to, needs_driver, new_public_key, refuses, until
from tests.trust.scenes import HOST_OPERATIONS, CA_HOST_OPERATIONS, PLANTED, split_at, take_over
from tests.trust.stand_ins import serve_readiness


@needs_driver
def test_stale_member_grants_nothing():
    with Estate() as e:
        n1, n2, n3 = e.three()
        n4, spare, key = e.join("n4"), e.join("spare", "standby"), new_public_key()
        n4.member_stays = True
        for host in (n3, n4, spare):
            host.stop()
        expect("a rotation after a sync with two of four", insist(lambda: n1.ask("remove", name="n4"))["rotating"], True)
        removal = insist(lambda: n1.ask("remove", name="spare"))
        expect("the standby's CA key, and who missed it", (removal["rotating"], removal["unreached"]), (False, ["n3"]))
        for host in (n1, n2):
            expect(f"revoked keys at {host}", n4.key_ids() | spare.key_ids(), set(host.read("revoked").split()))
        e.isolate(n3)
        n3.start()
        n1.call(n3, "refresh", renew=True)
        for operation in ("token-create", "issue", "rotate", "lifetime", "finish-securing", "offsite", "remove", "token-list", "add", "promote"):
            refuses("busy", "majority", lambda o=operation: n4.call(n3, o, role="member", ttl_s=60, name="n1"))
        refuses("busy", "majority", lambda: n4.call(n3, "sync", registry=PLANTED))
        refuses("busy", "majority", lambda: spare.call(n3, "become-proxy", public_key=key))
        expect("the CA key in a renewal", "registry" in n4.call(n3, "refresh"), False)
        view = n3.call(n3, "overview")
        expect("n3's view", (sorted(view["unreached"]), view["has_majority"], view["majority_at"]), (["n1", "n2", "n4"], False, 0))
        for kind in ("cert", "token"):
            expect(f"{kind} list",
                   ["may be outdated" in host.conclave(kind, "list", status=None) for host in (n1, n3)], [False, True])
        view = until("n1 misses only n3", lambda: (seen := n1.call(n1, "overview"))["unreached"] == ["n3"] and seen)
        expect("n1's view", (view["has_majority"], view["majority_at"] > 0), (True, True))
        until("n1 logs n3", lambda: f"revocations with port {e.port} of n3" in n1.log())
        e.heal()
        refuses("removed", "n4 was removed", lambda: insist(lambda: n4.call(n3, "token-create", role="member", ttl_s=60)))
        expect("the planted token", "feedf00d" in n3.read("authority/registry.json"), False)
        n2.call(n3, "token-list")
        n3.wait_log(f"n2 (key {n2.key_id()[:16]}) at 127.")
        n3.wait_log("refused token-create from n4 (key")


@needs_driver
def test_member_takes_no_revocation_that_raft_has_not_confirmed():
    with Estate() as e:
        (n1, n2, n3), alice = e.three(), e.client("alice")
        insist(lambda: n3.ask("lifetime", lifetime_s=86400))
        for host in (n2, n3):
            host.stop()
        old, n2.raft, n3.raft = n2.registry(), copy.deepcopy(e.raft), copy.deepcopy(e.raft)
        old["hosts"][alice.key_id()]["removed"] = True
        n2.write_registry(old)
        e.isolate(n1)
        n2.start()
        n3.start()  # Its member has not started, and n2 may have been removed meanwhile.
        expect("revoked keys at the two", (n2.revoked(), n3.revoked()), ({alice.key_id()}, set()))
        n3.stop()
        n3.conclave("cert", "renew")
        n2.stop()
        n3.raft = None
        e.heal()
        n3.start()
        insist(lambda: n3.ask("lifetime", lifetime_s=86401))
        expect("revoked keys in the cluster", n1.revoked() | n3.revoked(), set())


@needs_driver
def test_revocation_fails_unless_a_majority_has_written_it():
    with Estate() as e:
        (n1, n2, n3), alice, _ = e.three(), e.client("alice"), e.client("bob")
        insist(lambda: n1.ask("remove", name="bob", client=True))
        n3.stop()
        before = n2.read("revoked")
        with n2.locked():
            (n2.dir / "revoked").rename(n2.root / "revoked")
            (n2.dir / "revoked").symlink_to(n2.root / "revoked")  # trustd cannot read it now.
        refuses("busy", "not in force", lambda: n1.call(n1, "remove", name="alice", client=True))
        expect("the file that could not be read", ((n2.dir / "revoked").is_symlink(), n2.read("revoked")), (True, before))
        (n2.root / "revoked").rename(n2.dir / "revoked")
        insist(lambda: n1.call(n1, "remove", name="alice", client=True))
        expect("revoked keys", n2.read("revoked"), before + alice.key_id() + "\n")


@needs_driver
def test_removals_during_a_wait_end_the_request():
    with Estate() as e, ThreadPoolExecutor(1) as pool:
        n1, n2, n3 = e.three()
        n4, n5, token = e.join("n4"), e.join("n5"), e.token(at=n1)
        n5.stop()
        with socket.create_server((n5.address, e.client_port)) as port:
            port.settimeout(90)
            joining = pool.submit(Host(e, "new").enroll, token, replace="n5")
            port.accept()[0].close()
            insist(lambda: n2.call(n2, "token-revoke", id=token.split("_")[5]))
            was_waiting = n5.key_id() not in n1.read("revoked")
        if was_waiting:
            refuses("denied", "was revoked", joining.result)
        with socket.create_server((n4.address, e.client_port)) as port:
            port.settimeout(90)
            removing = pool.submit(n3.call, n1, "remove", name="n4")
            port.accept()[0].close()
            insist(lambda: n2.call(n2, "remove", name="n3"))
            was_waiting = n4.key_id() not in n1.read("revoked")
        if was_waiting:
            refuses("removed", "n3 was removed", removing.result)


@needs_driver
def test_local_proxy_has_a_key_of_its_own():
    with Estate() as e:
        n1, n2, spare, app = e.first, e.join("n2"), e.join("spare", "standby"), e.join("app", "proxy")
        for host in (n1, n2, spare):
            proxy = e.proxy_of(host)
            expect(f"names of {proxy}", proxy.reaches(n1)["subjectAltName"], (("URI", f"urn:conclave:proxy:{host}"),))
            readable = [file for file in host.dir.iterdir() if file.is_file() and file.stat().st_mode & 0o077]
            expect(f"keys that the group can read on {host}",
                   [key_id_in(file) == host.key_id() for file in readable if "PRIVATE" in file.read_text()], [False])
            for operation in (*CA_HOST_OPERATIONS, *HOST_OPERATIONS, "join"):
                refuses("denied", "local proxy", lambda p=proxy, o=operation: p.call(n1, o))
        expect("a proxy host's key", (app.key_ids(), app.files[2].stat().st_mode & 0o777), ({app.key_id()}, 0o640))
        view = n1.ask("overview")
        expect("what is listed",
               (sorted(h["name"] for h in view["hosts"]), view["clients"], view["lapsed_clients"]),
               (["app", "n1", "n2", "spare"], [], []))
        keys, first = spare.key_ids(), spare.read("ca.pem")
        (spare.dir / "proxy.pem").unlink()
        insist(lambda: n1.ask("rotate"))
        until("the CA is replaced", lambda: all(first not in h.read("ca.pem") for h in (n1, n2, spare)))
        for host in (n1, n2, spare):
            e.proxy_of(host).reaches(n2)
        insist(lambda: n1.ask("remove", name="spare"))
        expect("revoked keys", set(n2.read("revoked").split()), keys)


@needs_driver
def test_limited_token_admits_exactly_its_number():
    with Estate() as e:
        members = n1, n2, n3 = e.three()
        expect("no uses", "at least 1" in n1.conclave("token", "create", "--uses", "0", status=2), True)
        refuses("invalid", "1 to 20000 uses", lambda: n1.ask("token-create", role="proxy", ttl_s=60, uses=-1))
        made = json.loads(n1.conclave("token", "create", "--role", "proxy", "--uses", "2", "-w", "json"))
        refuses("conflict", "has a member named n2", lambda: Host(e, "n2").enroll(made["token"]))
        admitted = e.race([(Host(e, f"app{i}"), members[i % 3]) for i in range(6)], made["token"])
        expect("admitted hosts", len(admitted), 2)
        admitted[0].enroll(made["token"])
        expect("the list", "(2 of 2 uses)" in n2.conclave("token", "list"), True)
        expect("advice to revoke a token that is used up",
               "token" in insist(lambda: n3.ask("remove", name=admitted[1].name)), False)
        refuses("denied", "used up", lambda: admitted[1].enroll(made["token"]))
        # A member that crashed after its claim gives the use back.
        token = e.token("proxy", uses=1)
        n3.stop()
        registry = n3.registry()
        registry["claims"]["crashed"] = {"token": token.split("_")[5], "key": "0" * 64, "by": n3.key_id(), "version": 1}
        n3.write_registry(registry)
        n3.call(n1, "sync", registry=registry)
        late = Host(e, "late")
        refuses("busy", "remaining uses", lambda: late.enroll(token))
        n3.start()
        insist(lambda: late.enroll(token))


@needs_driver
def test_client_is_listed_until_its_last_certificate_expires():
    with Estate() as e:
        n1, key = e.first, new_public_key()
        for lifetime_s in (86400, 30):
            n1.ask("issue", name="ops", public_key=key, lifetime_s=lifetime_s)
        n1.ask("rotate")
        n1.ask("issue", name="ops", public_key=key, lifetime_s=60)
        expect("the longest lifetime", [c["expires"] > time.time() + 80000 for c in n1.ask("overview")["clients"]], [True])


@needs_driver
def test_chains_stay_short():
    with Estate() as e:
        n1, clients = e.first, [e.client("first")]
        for _ in range(12):
            n1.ask("rotate")
        expect("certificates in the chain for one old client", n1.read("host.pem").count("BEGIN"), 2)
        until("the CAs between are dropped", lambda: n1.authorities() == 2)
        for i in range(12):
            clients.append(e.client(f"c{i}"))
            n1.ask("rotate")
        expect("a chain of at most eight for a client of each CA", n1.read("host.pem").count("BEGIN") <= 8, True)
        expect("CAs that the clients trust", [client.authorities() for client in clients], [1] * 6 + [2] * 7)
        for client in clients:
            client.reaches(n1)
        n1.conclave("cert", "revoke", "c2", "--yes")
        until("its CA is dropped", lambda: clients[3].read("ca.pem") not in n1.read("ca.pem"))
        for client in clients[:3] + clients[4:]:
            client.reaches(n1)


@needs_driver
def test_chain_passes_the_first_ca_after_a_departure():
    """A host that has missed later rotations accepts a member that it does not know only by that CA."""
    with Estate() as e:
        (n1, n2, _), app = e.three(), e.join("app", "proxy")
        e.client("keeps-the-first-ca")
        insist(lambda: min(n1, n2, key=Host.key_id).ask("remove", name="n3"))  # At the other, both might rotate.
        until("the host knows of the departure", lambda: "BEGIN" in app.read("admitted"))
        app.stop()
        insist(lambda: n1.ask("rotate"))
        expect("the chain leads to the CA that the host requires", leads_to(e.join("n4").read("host.pem"), app.read("admitted")))


@needs_driver
def test_quorum_outlives_a_mistaken_rescue():
    with Estate() as e:
        (n1, n2, n3), app = e.three(), e.join("app", "proxy")
        # Only Raft tells n1 and n3 of each other, and the proxy host reaches only n2's trust port.
        for host in (n1, n2, n3):
            host.cut(*(other for other in (n1, n2, n3) if other is not host))
        app.cut(n1, n3)
        silent = socket.create_server((n1.address, e.client_port))
        expect("declared lost", sorted(take_over(e, n2)["removed"]), ["n1", "n3"])
        until("the proxy host stays", lambda: "cluster is split" in app.read("host.json"))
        ready = serve_readiness(n3, e.client_port)
        silent.close()
        until("it stays with a ready member", lambda: "is split" in app.conclave("cert", "renew", "--timeout=1s", status=1))
        (n2.root / "cuts" / f"{n1.address}:{e.port}").unlink()
        (n3.root / "cuts" / f"{n2.address}:{e.port}").unlink()
        for host in (n1, n3):
            until(f"{host} reports the split", lambda h=host: split_at(h) == {("n2", True)})
        e.heal()
        until("n2 reports the split", lambda: split_at(n2) == {("n1", False), ("n3", False)})
        e.join("late", "proxy", e.token("proxy", at=n3)).reaches(n1)
        # Not even an outage makes n1 believe it afterwards.
        n3.stop()
        n1.stop()
        n1.start()
        expect("n1 without a quorum", (n1.has_authority(), split_at(n1)), (True, {("n2", True)}))
        n3.start()
        ready.shutdown()
        ready.server_close()
        for _ in range(6):
            app.conclave("cert", "renew")
        expect("revoked keys on the side with the quorum", n1.read("revoked") + n3.read("revoked") + app.read("revoked"), "")
        insist(lambda: n1.ask("remove", name="n2"))
        expect("the split after the removal", split_at(n1), set())


@needs_driver
def test_host_stays_while_a_mistaken_rescue_has_revoked_nothing():
    with Estate() as e:
        (n1, n2, n3), app = e.three(), e.join("app", "proxy")
        known = until("the proxy host knows all", lambda: app.conclave("cert", "renew") and "n3=" in app.read("members")
                      and app.read("members"))
        e.isolate(n2)
        (app.root / "cuts" / f"{n2.address}:{e.port}").unlink()
        app.cut(n1, n3)
        with socket.create_server((n1.address, e.client_port)):
            e.force(n2)
            until("n2 lists only itself", lambda: app.call(n2, "members") and list(app.call(n2, "refresh")["members"]) == ["n2"])
            expect("the refusal", "is split" in app.conclave("cert", "renew", "--timeout=1s", status=1), True)
            expect("the members that the proxy host knows", sorted(app.read("members").split()), sorted(known.split()))


@needs_driver
def test_revocations_of_an_abandoned_rescue_are_undone():
    with Estate() as e:
        (n1, n2, n3), spare, app = e.three(), e.join("spare", "standby"), e.join("app", "proxy")
        n1.conclave("cert", "issue", "keeps-the-first-ca")
        for host in (n1, spare, app):
            host.cut(n2, n3)
        for host in (n2, n3):
            host.cut(n1)
        take_over(e, n1)
        for host in (spare, app):
            until(f"{host} follows n1", lambda h=host: h.conclave("cert", "renew") and n3.key_id() in h.read("revoked"))
            host.stop()
        n1.stop()
        gone = n1.key_ids()
        insist(lambda: n2.ask("remove", name="n1"))
        e.heal()
        n1.raft, token = None, e.token(at=n2)
        insist(lambda: spare.enroll(e.token("standby", at=n2)))
        expect("revoked keys after a join in place", set(spare.read("revoked").split()), gone)
        insist(lambda: n1.enroll(token))
        expect("revoked keys of the rescued host", set(n1.read("revoked").split()), gone)
        n1.start()
        e.become_member(n1)
        until("a refresh undoes them", lambda: app.conclave("cert", "renew") and set(app.read("revoked").split()) == gone)
        # A member without a majority may have missed a revocation.
        n2.stop()
        n3.stop()
        with app.locked():
            (app.dir / "revoked.copy").unlink()
            (app.dir / "revoked").write_text("5" * 64 + "\n")
        app.conclave("cert", "renew")
        expect("revoked keys after a refresh at a minority", set(app.read("revoked").split()), gone | {"5" * 64})


@needs_driver
def test_half_of_a_shrunken_cluster_grants_nothing():
    with Estate() as e:
        n1, n2, n3 = e.three()
        n4, spare, key = e.join("n4"), e.join("spare", "standby"), new_public_key()
        until("n3 knows all hosts", lambda: n3.registry()["hosts"][n4.key_id()].get("keeper") and spare.key_id() in n3.registry()["hosts"])
        e.isolate(n3)
        spare.stop()
        for name in ("n4", "spare"):
            insist(lambda n=name: n1.ask("remove", name=n))
        n1.ask("leave", keep_proxy=True)
        for operation in ("remove", "add", "token-list", "members"):
            refuses("busy", "majority", lambda o=operation: n4.call(n3, o, name="n2"))
        refuses("busy", "majority", lambda: spare.call(n3, "become-proxy", public_key=key))
        expect("members", [m.get("name") for m in e.raft.values()], ["n2", "n3"])
        expect("a successor of the removed standby", "predecessor" in n3.read("authority/registry.json"), False)
        expect("members that a voter is told of", len(n2.call(n3, "members")["members"]), 2)


@needs_driver
def test_removal_extends_to_an_unknown_successor():
    with Estate() as e:
        (n1, _, n3), spare = e.three(), e.join("spare", "standby")
        spare.stop()
        n3.stop()
        # What n3 has on disk if it loses the others in the middle of become-proxy.
        registry, successor, now = n3.registry(), "5" * 64, int(time.time())
        registry["hosts"][successor] = {"name": "spare", "role": "proxy", "address": "", "public_key": new_public_key(),
                                        "predecessor": spare.key_id(), "created": now, "version": now}
        registry["hosts"][spare.key_id()].update(leaves=now + 3600, version=now + 3600)
        n3.write_registry(registry)
        insist(lambda: n1.ask("remove", name="spare"))
        n3.start()
        insist(lambda: n3.ask("lifetime", lifetime_s=86400))
        for host in (n1, n3):
            expect(f"revoked keys at {host}", set(host.read("revoked").split()), spare.key_ids() | {successor})


@needs_driver
def test_brief_loss_of_quorum_expels_nobody():
    with Estate() as e:
        n1, n2, n3 = e.three()
        n2.stop()
        n3.stop()
        take_over(e, n1)
        n2.start()
        expect("n2 after a read without a quorum", (n2.has_authority(), n2.read("revoked")), (True, ""))
        n3.member_stays = True
        until("Raft contradicts n1", lambda: n1.key_id() in n2.registry().get("splits", {}))


@needs_driver
def test_proxy_key_is_used_only_after_a_majority_has_it():
    with Estate() as e:
        members = n1, _, n3 = e.three()
        (proxy_key,) = n3.key_ids() - {n3.key_id()}
        for host in members:
            host.stop()
        for host in members:  # As before the upgrade of n3.
            registry = host.registry()
            registry["hosts"].pop(proxy_key, None)
            host.write_registry(registry)
        (n3.dir / "proxy.pem").unlink()
        n3.start()
        n3.conclave("cert", "renew")
        expect("keys in use without a majority", n3.key_ids(), {n3.key_id()})
        n1.start()
        until("the proxy has its own key", lambda: proxy_key in n3.key_ids())
        expect("n1 knows the key", proxy_key in n1.registry()["hosts"], True)


@needs_driver
def test_member_that_missed_a_finished_rotation_returns_to_a_minority():
    with Estate() as e:
        n1, n2, n3 = e.three()
        n4 = e.join("n4")
        until("n3 counts n4", lambda: n3.registry()["hosts"][n4.key_id()].get("keeper"))
        n4.member_stays, n3.raft = True, copy.deepcopy(e.raft)
        n3.stop()
        n4.stop()
        insist(lambda: n1.ask("remove", name="n4"))
        insist(lambda: n1.ask("rotate", finish=True))
        n1.stop()
        n3.start()
        # Only now can Raft connect the two.
        n3.reaches(n2)
        n2.reaches(n3)
        expect("the CAs that n3 trusts", n3.read("ca.pem"), n2.read("ca.pem"))
        expect("CAs that n3 passes on before it believes n2", len(n2.call(n3, "sync")["registry"]["authorities"]), 1)
        refuses("busy", "majority", lambda: n3.ask("token-create", role="proxy", ttl_s=60))
        n3.raft = None
        e.join("app", "proxy", e.token("proxy", at=n3)).reaches(n3)


@needs_driver
def test_removal_extends_to_the_successor_of_an_earlier_key():
    with Estate() as e:
        (n1, _, n3), spare = e.three(), e.join("spare", "standby")
        spare.stop()
        n3.stop()
        # The standby's first become-proxy has reached only n3.
        registry, successor = n3.registry(), "5" * 64
        registry["hosts"][successor] = {"name": "spare", "role": "proxy", "address": "", "public_key": new_public_key(),
                                        "predecessor": spare.key_id(), "created": int(time.time()), "version": 1}
        n3.write_registry(registry)
        old_key = spare.key_id()
        insist(lambda: spare.drive("become-proxy"))
        n1.stop()
        n1.set_clock(20)
        n1.start()
        until("the handover has ended", lambda: old_key in n1.read("revoked"))
        insist(lambda: n1.ask("remove", name="spare"))
        n3.start()
        expect("whether the first successor is revoked", successor in n3.read("revoked"), True)


@needs_driver
def test_change_after_a_failure_is_logged_with_its_caller():
    with Estate() as e:
        n1, _ = e.first, e.client("alice")
        for _ in range(2):
            refuses("not-found", "bob", lambda: n1.ask("remove", name="bob", client=True))
        n1.ask("remove", name="alice", client=True)
        n1.wait_log("revoked the key of the client alice")
        n1.wait_log("requests remove", count=2)  # one for each name


@needs_driver
def test_repeated_failure_of_another_host_is_logged_once():
    with Estate() as e:
        n1, app = e.first, e.join("app", "proxy")
        for _ in range(3):
            refuses("denied", "member's token", lambda: app.ask("add"))
        e.token()
        n1.wait_log("requests token-create", count=2)
        n1.wait_log_exactly("requests add")


@needs_driver
def test_hosts_do_not_queue_because_one_member_is_behind():
    with Estate() as e:
        (n1, n2, n3), app, alice = e.three(), e.join("app", "proxy"), e.client("alice")
        e.isolate(n3)
        app.cut(n3)
        n1.conclave("cert", "revoke", "alice", "--yes")
        app.conclave("cert", "renew")
        app.stop()
        until("n3 has no majority", lambda: not n3.call(n3, "overview")["has_majority"])
        expect("whether n3 confirms", app.call(n3, "refresh", confirm=True)["confirmed"], False)
        (app.root / "cuts" / f"{n3.address}:{e.port}").unlink()
        for _ in range(12):  # Each begins at a random member.
            app.conclave("cert", "renew")
        expect("revoked keys", app.read("revoked").split(), [alice.key_id()])
        for host in (n1, n2, n3):  # None has given it a turn.
            host.expect_not_logged(re.compile("app .* requests refresh"))


@needs_driver
def test_member_that_stays_down_is_tried_less_often():
    with Estate() as e:
        n1, n2, n3 = e.three()
        for host in (n1, n3):
            host.stop()
        n2.cut(n3)
        mark = n1.log_mark()
        n1.set_clock(0)
        n1.start()
        until("n1 misses n3", lambda: f"port {e.port} of n3" in n1.log(mark))
        n1.set_clock(40)
        with socket.create_server((n3.address, e.port)) as port:
            def is_left_alone():
                if not select.select([port], [], [], 4)[0]:
                    return True
                port.accept()[0].close()
                return False
            until("n1 pauses for longer than during a change", is_left_alone)


@needs_driver
def test_revoked_key_outlasts_a_zeroed_part_of_its_file():
    with Estate() as e:
        key, path = "ab" * 32, e.first.dir / "revoked"
        with e.first.locked():
            path.write_text(f"\n\0{key}\n")
        e.token()
        expect("the keys after the next save", path.read_text().split(), [key])
        with e.first.locked():
            path.write_text(f"{key}\0")
        e.token()
        expect("the file whose line end was zeroed", path.read_text(), f"{key}\n")


@options(needs=NEEDS, cases={"zeroed": "\0" * 64 + "\n", "cut": "ab" * 20, "garbled": "ab" * 31 + "a?\n", "missing": None,
                             "emptied": ""})
def test_list_that_has_lost_a_key_is_not_rewritten(text):
    with Estate() as e:
        n1, app, key = e.first, e.join("app", "proxy"), "ab" * 32
        app.stop()
        alice = e.client("alice")
        n1.ask("remove", name="alice", client=True)
        app.conclave("cert", "renew")
        reason = "revoked is missing" if text is None else "revoked is corrupt"
        for host, request in (app, lambda: app.ask("overview")), (n1, e.token):
            path = host.dir / "revoked"
            with host.locked():
                path.unlink()
                if text is not None:
                    path.write_text(text)
            refuses("failed", reason, request)
            expect(f"whether {host} refuses to renew", reason in host.conclave("cert", "renew", status=1), True)
            expect(f"the file of {host}", path.read_text() if path.exists() else None, text)
            with host.locked():
                path.write_text(f"{key}\n")
                (host.dir / "revoked.copy").unlink()
            request()
        expect("the keys of the file and of the registry", n1.revoked(), {key, alice.key_id()})


@needs_driver
def test_removed_member_with_a_corrupt_list_gives_up_the_ca():
    with Estate() as e:
        n1, _, n3 = e.three()
        n3.stop()
        insist(lambda: n1.ask("remove", name="n3"))
        (n3.dir / "revoked").write_text("cut")
        n3.start()
        n3.wait_log("revoked is corrupt")
        until("n3 gives way", lambda: not n3.has_authority())
        expect("its list", n3.read("revoked"), "cut")
