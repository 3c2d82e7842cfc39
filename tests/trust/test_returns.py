"""Nothing that a removed host makes or knows gives access, even next to a member that has missed its removal."""

import copy
import itertools
import json
import shutil
import threading
import time

from tests.lib import expect, expect_in
from tests.trust.estate import AdminSocket, Estate, Host, certificates_in, insist, needs_driver, refuses, until
from tests.trust.returns import Return, at, records
from tests.trust.scenes import PLANTED


def two_members_return(with_old_logs: bool) -> Return:
    with Estate() as e:
        m1, app, n3, *removed = [*e.three(), e.join("n4"), e.join("n5")]
        insist(lambda: n3.ask("lifetime", lifetime_s=86400))
        comeback = Return(e, n3, removed)
        n3.stop()
        for host in removed:
            insist(lambda h=host: m1.ask("remove", name=h.name))
        insist(lambda: m1.ask("rotate", finish=True))
        comeback.begin(with_old_logs)
        comeback.make(victim=app)
        comeback.end([m1, app, n3])
        until("all members trust the same CA", lambda: m1.read("ca.pem") == app.read("ca.pem") == n3.read("ca.pem"))
        return comeback


@needs_driver
def test_removed_members_with_old_files_make_nothing() -> None:
    expect("tokens that they got", two_members_return(with_old_logs=False).tokens, [])


@needs_driver
def test_what_a_quorum_of_old_logs_makes_is_discarded() -> None:
    expect("tokens that they got", len(two_members_return(with_old_logs=True).tokens), 2)


@needs_driver
def test_removed_member_is_not_taken_for_its_successor() -> None:
    with Estate() as e:
        n1, n2, n3 = e.three()
        insist(lambda: n3.ask("lifetime", lifetime_s=86400))
        e.client("keeps-the-first-ca")
        e.isolate(n3)
        n4 = Host(e, "n4")
        n4.cut(n3)
        n3.cut(n4)
        insist(lambda: n4.enroll(e.token()))
        n4.start()
        e.become_member(n4)
        old = Host(e, "old")
        with n2.locked():
            shutil.copytree(n2.dir, old.dir)
        insist(lambda: n1.ask("remove", name="n2"))
        n2.stop()
        insist(lambda: n2.enroll(e.token()))
        n2.start()
        e.become_member(n2)
        refuses("busy", "revoked", lambda: old.call(n3, "sync", registry=old.registry() | PLANTED))
        for operation in ("refresh", "overview", "sync"):
            refuses("busy", "revoked", lambda o=operation: old.call(n3, o))
        expect("planted records", records(n3) & set(PLANTED["tokens"]), set())


@needs_driver
def test_tokens_end_with_a_member_or_their_ca() -> None:
    with Estate() as e:
        n1, n2, n3 = e.three()
        under_first_ca = e.token("proxy")
        insist(lambda: n1.ask("rotate"))
        insist(lambda: n1.ask("rotate", finish=True))
        refuses("denied", "CA that it names was replaced", lambda: Host(e, "x").enroll(under_first_ca))
        e.client("keeps-the-ca")
        tokens, for_app = [e.token(at=n3), e.token("proxy", at=n2)], e.token("proxy")
        expect("who has made them",
               sorted(t["created_by"] for t in json.loads(n1.conclave("token", "list", "-w", "json"))["tokens"]), ["n1", "n2", "n3"])
        expect_in("CREATED BY", n1.conclave("token", "list"))
        app = e.join("app", "proxy", for_app)
        expect("the token of a removed host", insist(lambda: n1.ask("remove", name="app"))["revoked_token"], for_app.split("_")[5])
        refuses("denied", "was revoked", lambda: app.enroll(for_app))
        n3.stop()
        e.join("n4", token=tokens[0], replace="n3")
        for token in tokens:
            refuses("denied", "is void, because a member", lambda t=token: insist(lambda: n3.enroll(at(t, n2))))
        expect("valid tokens", n2.ask("token-list")["tokens"], [])
        outsider, (authority, token_id) = Host(e, "outsider"), tokens[1].split("_")[4:6]
        for named in (token_id, "", None):
            said = outsider.call(n2, "ca", authority=authority, id=named)
            expect(f"what an unknown host hears for the token {named!r}", (said.get("void"), said.get("members")), (True, None))


@needs_driver
def test_token_of_an_earlier_release_outlives_a_concurrent_ca() -> None:
    with Estate() as e:
        n1, token = e.first, e.token("proxy")
        n1.stop()
        registry = n1.registry()
        signer = registry["tokens"][token.split("_")[5]].pop("authority")
        registry["authorities"] = {"0" * 64: registry["authorities"][signer] | {"retired": True}, **registry["authorities"]}
        n1.write_registry(registry)
        n1.start()
        e.join("app", "proxy", token)


@needs_driver
def test_exposed_ca_vouches_only_for_known_keys() -> None:
    with Estate() as e:
        (n1, n2, n3), n4, app, kube = e.three(), e.join("n4"), e.join("app", "proxy"), e.client("kube")
        first = n1.read("ca.pem")
        n3.member_stays = True
        n3.stop()
        # The member with the lowest key rotates by itself, so a removal at the other one can make two CAs.
        insist(lambda: min(n1, n2, key=Host.key_id).ask("remove", name="n4"))
        for host in (n1, n2):
            admitted = host.read("admitted")
            expect(f"whom {host} admits", [h for h in (n1, n2, n3, n4, app, kube) if h.key_id() in admitted], [n1, n2, app, kube])
            expect(f"the CAs that {host} admits", (admitted.count("BEGIN"), first in admitted), (1, False))
            expect_in(f"{n3.key_id()} absent n3", host.read("host-keys"))
        until("the application host has the members' keys", lambda: n2.key_id() in app.read("admitted"))
        n3.member_stays = False
        n3.start()
        until("n3 has caught up", lambda: n3.ask("token-create", role="proxy", ttl_s=60) and n3.key_id() in n1.read("admitted"))
        insist(lambda: n1.ask("rotate", finish=True))
        expect("whether the list outlasts the CA", (n1.dir / "admitted").exists(), False)


@needs_driver
def test_concurrent_successors_of_an_exposed_ca_are_both_admitted() -> None:
    with Estate() as e:
        n1, n2, kube = e.first, e.join("n2"), e.client("kube")
        e.join("absent", "proxy").stop()  # It keeps the CA that loses the tie from being dropped as unused.
        first, before = certificates_in(n1.read("ca.pem")), n1.root / "before"
        with n1.locked():
            shutil.copytree(n1.dir, before)
        insist(lambda: n1.ask("remove", name="n2"))
        for host in (n1, n2):
            host.stop()
        registry, successors = n1.read("authority/registry.json"), set(certificates_in(n1.read("admitted")))
        shutil.rmtree(n1.dir)
        before.rename(n1.dir)
        n1.start()
        successors |= set(until("n1 has made another successor", lambda: certificates_in(n1.read("admitted"))))
        expect("the successors", len(successors - set(first)), 2)
        with n1.locked():
            (n1.dir / "authority/received.json").write_text(registry)
        e.token("proxy")
        admitted = n1.read("admitted")
        expect("the CAs that n1 admits", set(certificates_in(admitted)), successors)
        expect("whom n1 admits", [h for h in (n1, n2, kube) if h.key_id() in admitted], [n1, kube])
        insist(lambda: n1.ask("rotate", finish=True))
        expect("whether the list outlasts the CA", (n1.dir / "admitted").exists(), False)


@needs_driver
def test_removal_spreads_an_absence_that_arrives_during_its_push() -> None:
    with Estate() as e:
        (n1, n2, n3), n4 = e.three(), e.join("n4")
        once, arrived = threading.Lock(), threading.Event()
        absence = {"a" * 32: {"host": n3.key_id(), "former_keepers": 1, "version": int(time.time())}}

        class Interrupted(AdminSocket):
            """trustd reads the member list between a push and the counting of its responses."""

            def do_POST(self) -> None:
                if n4.key_id() in n2.revoked() and once.acquire(blocking=False):
                    insist(lambda: n2.call(n1, "sync", registry=n2.registry() | {"absences": absence}))
                    arrived.set()
                super().do_POST()

        n1.server.RequestHandlerClass = Interrupted
        n3.member_stays = True
        n3.stop()
        insist(lambda: n1.ask("remove", name="n4"))
        expect_in(f"{n3.key_id()} absent n3", n2.read("host-keys"))
        until("n1 has taken the absence", arrived.is_set)


@needs_driver
def test_host_that_knows_of_a_removal_is_not_deceived() -> None:
    with Estate() as e:
        n1, n2, app = e.first, e.join("n2"), e.join("app", "proxy")
        e.client("keeps-the-first-ca")
        token, registry = e.token("proxy"), n2.registry()
        n2.stop()
        n2.member_stays = True
        insist(lambda: n1.ask("remove", name="n2"))
        until("app knows of the removal", lambda: "exposed" in app.read("host.json"))  # That file is written last.
        app.stop()
        # The removed member's CA, with a key that nobody has revoked.
        forger = Host(e, "forger")
        forger.drive("create", "n1", forger.address, e.port, 0, e.client_port)
        registry["hosts"] = {app.key_id(): n1.registry()["hosts"][app.key_id()], **forger.registry()["hosts"]}
        forger.write_registry(registry)
        (forger.dir / "host.json").write_text(json.dumps(json.loads(forger.read("host.json")) | {
            "domain": json.loads(app.read("host.json"))["domain"]}))
        forger.raft = {"1": {"ID": "1", "name": "n1", "peerURLs": [forger.peer_url]}}
        forger.start()
        until("the forger has the first CA", lambda: forger.read("ca.pem") == n2.read("ca.pem"))
        app.reaches(forger)
        members = app.read("members")
        (app.dir / "members").write_text(f"n1={forger.address}\n")
        refuses("unverified", "", lambda: app.ask("overview"))
        (app.dir / "members").write_text(members)
        for is_finished in (False, True):
            if is_finished:
                insist(lambda: n1.ask("rotate", finish=True))
            insist(lambda: app.enroll(at(token, n1)))
            expect("whether app has the list", (app.dir / "admitted").exists(), not is_finished)
            refuses("unverified", "secret was not sent", lambda: app.enroll(at(token, forger)))


@needs_driver
def test_listed_member_is_asked_if_the_later_ca_is_lost() -> None:
    with Estate() as e:
        n1, app, other = e.first, e.join("app", "proxy"), Host(e, "other")
        app.stop()
        other.drive("create", "n1", other.address, e.port, 0, e.client_port)
        identity = json.loads(app.read("host.json"))
        (app.dir / "host.json").write_text(json.dumps(identity | {"exposed": {identity["domain"]: True}}))
        listed = f"{other.key_id()} member n0\n"
        (app.dir / "admitted").write_text(listed + other.read("ca.pem"))
        refuses("unverified", "", lambda: app.ask("overview"))
        (app.dir / "admitted").write_text(f"{listed}{n1.key_id()} member n1\n{other.read('ca.pem')}")
        expect("the hosts", sorted(host["name"] for host in app.ask("overview")["hosts"]), ["app", "n1"])


@needs_driver
def test_false_word_of_a_removal_destroys_nothing() -> None:
    with Estate() as e:
        n1, n2 = e.first, e.join("n2")
        keys = n1.registry()["keys"]
        for host in (n1, n2):
            host.stop()
        honest, forged = n2.registry(), n2.registry()
        forged["hosts"][n1.key_id()]["removed"] = True
        n2.write_registry(forged)
        e.force(n2)
        n2.cut(n1)
        n2.start()
        n1.start()
        until("n1 gives way", lambda: json.loads(n1.read("host.json")).get("removed"))
        for host in (n1, n2):
            host.stop()
        expect("n1's keys", (n1.has_authority(), json.loads(n1.read("authority/registry.json.aside"))["keys"]), (False, keys))
        for name in ("revoked", "host.json", "authority/registry.json"):
            shutil.copyfile(n1.dir / f"authority/{name.rpartition('/')[2]}.aside", n1.dir / name)
        shutil.copyfile(n1.dir / "authority/revoked.aside.copy", n1.dir / "revoked.copy")
        n2.write_registry(honest)
        (n2.dir / "revoked").write_text("")
        (n2.dir / "revoked.copy").unlink()
        n2.raft = None
        e.heal()
        n2.start()
        n1.start()
        e.join("app", "proxy", at(e.token("proxy"), n1))


@needs_driver
def test_member_returns_from_the_word_of_a_removed_one() -> None:
    with Estate() as e:
        n1, n2, n3, n4 = *e.three(), e.join("n4")
        insist(lambda: n3.ask("lifetime", lifetime_s=86400))
        n4.member_stays = True
        for host in (n3, n4):
            host.stop()
        old_list, forged = copy.deepcopy(e.raft), n4.registry()
        insist(lambda: n1.ask("remove", name="n4"))
        forged["hosts"][n3.key_id()]["removed"] = True
        n4.write_registry(forged)
        n3.raft, n4.raft = old_list, copy.deepcopy(old_list)
        for host in (n3, n4):
            host.cut(n1, n2)
        n4.start()
        n3.start()
        until("n3 gives way", lambda: json.loads(n3.read("host.json")).get("removed"))
        n3.stop()
        n3.raft = None
        e.heal()
        n4.stop()
        n3.start()
        until("n3 is back", lambda: n3.has_authority() and n3.call(n3, "token-create", role="proxy", ttl_s=60))
        expect("the revoked keys", [host.revoked() for host in (n1, n2, n3)], [n4.key_ids()] * 3)


@needs_driver
def test_host_returns_from_the_word_of_a_removed_member() -> None:
    with Estate() as e:
        n1, n2, n3 = e.three()
        app, gone = e.join("app", "proxy"), e.join("gone", "proxy")
        insist(lambda: n3.ask("lifetime", lifetime_s=86400))
        for host in (n3, app, gone):
            host.stop()
        forged = n3.registry()
        for name in ("gone", "n3"):
            insist(lambda n=name: n1.ask("remove", name=n))
        for host in (app, gone):
            forged["hosts"][host.key_id()]["removed"] = True
            host.cut(n1, n2)
        n3.write_registry(forged)
        e.force(n3)
        n3.cut(n1, n2)
        n3.start()
        for host in (app, gone):
            host.start()
            until(f"{host} believes n3", lambda h=host: json.loads(h.read("host.json")).get("removed"))
            host.stop()
        n3.stop()
        e.heal()
        gone.start()
        app.start()
        until("app is back", lambda: not json.loads(app.read("host.json")).get("removed"))
        expect("its revoked keys", app.revoked(), n3.key_ids() | gone.key_ids())
        app.reaches(n1)
        expect("whether the other stays removed", json.loads(gone.read("host.json")).get("removed"), True)


@needs_driver
def test_removed_member_does_not_pose_to_a_new_host() -> None:
    with Estate() as e:
        n1, n2, n3 = e.three()
        token, new = e.token("proxy", at=n3), Host(e, "new")  # It names n3 first.
        n2.stop()
        early = e.join("early", "proxy", token)
        early.stop()
        n2.start()
        n3.stop()
        insist(lambda: n1.ask("remove", name="n3"))
        # As a cluster of its own, with its old CA and tokens.
        registry = n3.registry()
        registry["hosts"] = {host.key_id(): registry["hosts"][host.key_id()] for host in (n3, early)}
        n3.write_registry(registry)
        n3.raft = {"1": {"ID": "1", "name": "n3", "peerURLs": [n3.peer_url]}}
        n3.start()
        insist(lambda: Host(e, "deceived").enroll(at(token, n3)))
        insist(lambda: early.enroll(token))
        expect("whether a repeated join has gone to the cluster", n3.key_id() in early.revoked(), True)
        new.cut(n1)
        refuses("denied", "is void", lambda: new.enroll(token))
        new.cut(n2)
        refuses("unreachable", "still valid, but only 1 does", lambda: new.enroll(token))
        expect("whether the new host has a certificate", new.files[1].exists(), False)


@needs_driver
def test_proxy_host_gets_a_new_key_for_a_higher_role() -> None:
    with Estate() as e:
        n1, app, thief = e.first, e.join("app", "proxy"), Host(e, "thief")
        app.stop()
        n1.stop()
        n1.set_clock(0)
        n1.start()
        shutil.copytree(app.dir, thief.dir)
        old_key, token = app.key_id(), e.token("standby")
        fields = token.split("_")
        refuses("invalid", "0.3.0 or earlier", lambda: thief.call(
            n1, "join", id=fields[5], secret=fields[6], role="standby", name="app", address=app.address, former_key=None))
        app.enroll(token)
        new_key = app.read("host.key")
        expect("whether the old key is still in use", old_key in app.key_ids(), False)
        # The response was lost, so the proxy goes on with the old key until the command is repeated.
        shutil.rmtree(app.dir)
        shutil.copytree(thief.dir, app.dir)
        (app.dir / "authority/next.key").write_text(new_key)
        expect("the role of the old key", thief.call(n1, "refresh")["host"]["role"], "proxy")
        app.enroll(token)
        expect("the key and the role", (app.read("host.key"), json.loads(app.read("host.json"))["role"]), (new_key, "standby"))
        app.enroll(token)  # The command was interrupted again, before the new key was used.
        app.start()
        until("the old key is leaving", lambda: [h["role"] for h in app.ask("overview")["hosts"] if h["name"] == "app"] == ["standby"])
        ahead_s = itertools.count(1)
        until("the old key is revoked", lambda: n1.set_clock(next(ahead_s)) or old_key in n1.revoked())
        expect("the revoked keys", n1.revoked(), {old_key})
