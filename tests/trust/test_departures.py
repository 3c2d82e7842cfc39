"""What a host can still do after its member has left Raft by another way than `conclave remove`."""

import json
import shutil
from functools import partial

from tests.lib import expect
from tests.trust.estate import Estate, Host, insist, needs_driver, new_public_key, refuses, until
from tests.trust.scenes import entry, prepare
from tests.trust.stand_ins import serves
from tests.trust.test_securing import begin_securing, configure


def remove_member(e: Estate, host: Host, cause: str = "requested") -> None:
    with e.lock:
        e.remove_member(e.member_of(host), cause)


def add_learner(e: Estate, name: str, token: str) -> Host:
    host = Host(e, name)
    insist(lambda: host.enroll(token))
    insist(lambda: host.ask("add"))
    e.raft[e.member_of(host)]["name"] = name
    return host


def names(e: Estate) -> list[str]:
    return sorted(m.get("name", "") for m in e.raft.values())


def is_revoked(host: Host) -> bool:
    return host.key_id() in host.estate.first.revoked()


def advance(host: Host, seconds: int) -> None:
    host.stop()
    host.set_clock(seconds)
    host.start()


def remove_and_add(e: Estate, host: Host) -> None:
    """No trustd sees the member list in between."""
    with e.lock:
        e.remove_member(e.member_of(host))
        e.add_member(host.peer_url, name=host.name)


@needs_driver
def test_first_request_after_member_remove_is_refused() -> None:
    with Estate() as e:
        n1 = e.first
        requests: dict[str, dict[str, object]] = {"add": {}, "become-proxy": {"public_key": new_public_key()}, "join": {}}
        for is_learner in (True, False):
            for operation, request in requests.items():
                name, token = f"{operation}-{int(is_learner)}", e.token()
                host = add_learner(e, name, token) if is_learner else e.join(name, token=token)
                host.stop()
                remove_member(e, host)
                if operation == "join":
                    refuses("denied", "the token", partial(insist, partial(Host(e, "again").enroll, token)))
                else:
                    refuses("removed", name, partial(insist, partial(host.call, n1, operation, **request)))
                until(f"{host} is revoked", partial(is_revoked, host))
        expect("the members", names(e), ["n1"])


@needs_driver
def test_removed_host_that_returns_as_a_standby_is_removed_again() -> None:
    with Estate() as e:
        n1, _ = e.first, e.join("n2")
        host = add_learner(e, "n3", e.token())
        remove_and_add(e, host)
        refuses("removed", "n3", lambda: insist(lambda: host.call(n1, "promote")))
        expect("the members, and whether it is a CA host",
               (names(e), n1.registry()["hosts"][host.key_id()].get("keeper")), (["n1", "n2"], None))


@needs_driver
def test_member_that_is_added_again_returns_as_the_log_says() -> None:
    with Estate() as e:
        n1, n2, n3 = e.three()
        key = n3.key_id()
        remove_and_add(e, n3)
        e.token()
        until("the advice is logged", lambda: any("`conclave join` on it with a new token" in h.log() for h in (n1, n2)))
        until("n3 is revoked", partial(is_revoked, n3))
        n3.stop()
        prepare(n3)
        (n3.root / "systemctl").write_text('#!/bin/sh\necho active\n[ "$1" != enable ]\n')  # The command ends there.
        said = n3.conclave("join", e.token(), "--yes", status=1)
        expect(f"whether it has a new key after {said!r}", n3.key_id() != key)
        expect("whether it becomes a learner", "id" in insist(lambda: n3.ask("add")))


@needs_driver
def test_member_that_is_added_again_while_securing_is_revoked() -> None:
    with Estate() as e:
        n1, n2, n3 = e.three()
        begin_securing(n1)
        until("n2 is being secured too", lambda: not n2.ask("overview")["secured"])
        remove_and_add(e, n3)
        e.token()
        expect("the members, and whether n3 is revoked", (names(e), is_revoked(n3)), (["n1", "n2"], True))


@needs_driver
def test_restart_beside_an_absent_member_does_not_delay_a_revocation() -> None:
    with Estate() as e:
        n1, n2, n3 = e.three()
        n1.member_stays = n3.member_stays = True
        n3.stop()
        n1.stop()
        remove_and_add(e, n2)
        n1.start()
        refuses("removed", "n2", lambda: insist(lambda: n2.call(n1, "members")))


@needs_driver
def test_interrupted_leave_is_finished_after_most_members_have_gone() -> None:
    with Estate() as e:
        n1, n2, n3 = e.three()
        until("n3 knows all members", lambda: len(n3.read("members").split()) == 3)
        n3.member_stays = True
        n3.stop()
        before = n3.dir.with_name("before")
        shutil.copytree(n3.dir, before)
        insist(lambda: n3.drive("become-proxy"))
        # The cluster has taken the new key, but its response was lost.
        shutil.copy(n3.dir / "host.key", before / "authority/next.key")
        shutil.rmtree(n3.dir)
        before.rename(n3.dir)
        insist(lambda: n1.ask("remove", name="n2"))
        n2.stop()
        advance(n1, 600)
        until("the old key is revoked", partial(is_revoked, n3))
        (n3.dir / "authority/registry.json").unlink()
        n3.start()
        until("n3 has recorded its removal", lambda: json.loads(n3.read("host.json")).get("removed"))
        n3.stop()
        n3.drive("become-proxy")
        expect("its role", json.loads(n3.read("host.json"))["role"], "proxy")


@needs_driver
def test_member_that_is_removed_while_securing_cannot_become_a_proxy() -> None:
    with Estate() as e:
        n1, n2 = e.first, e.join("n2")
        n2.stop()
        begin_securing(n1)
        remove_member(e, n2)
        refuses("removed", "n2", lambda: insist(lambda: n2.call(n1, "become-proxy", public_key=new_public_key())))


@needs_driver
def test_leave_keeps_the_proxy_while_securing() -> None:
    with Estate() as e:
        n1, n2 = e.first, e.join("n2")
        begin_securing(n1)
        until("n2 is being secured too", lambda: not n2.call(n2, "overview")["secured"])
        (n2.dir / "secured").unlink()
        configure(n2, "", f"  role: member\n  address: {n2.address}\n  trust-dir: {n2.dir}\n  securing: true\n")
        own = f"{int(e.member_of(n2)):x}"
        members = [{"id": f"{int(key):x}", "name": m["name"], "connected": True} for key, m in e.raft.items()]
        with serves(n2, {"/conclave/view": json.dumps({"id": own, "leader": own, "members": members})}, is_admin=True):
            said = n2.conclave("leave", "--keep-proxy", "--yes", "--timeout=20s", status=None)
        expect(f"the members and the role of n2 after {said!r}", (names(e), entry(n1, "n2")["role"]), (["n1"], "proxy"))


@needs_driver
def test_host_that_awaits_its_revocation_is_reported_and_cannot_return() -> None:
    with Estate() as e:
        n1, host = e.first, e.join("n2")
        insist(lambda: host.call(n1, "leave", keep_proxy=True))
        host.stop()
        refuses("denied", "new token", lambda: insist(lambda: host.call(n1, "add")))
        report = n1.ask("overview")["incomplete_removal"]
        expect("the report", (report["members"], report["unrevoked"]), (["n2"], ["n2"]))
        with e.lock:  # as by `member add`
            e.add_member(host.peer_url, name="n2", isLearner=True)
        refuses("removed", "n2", lambda: insist(lambda: host.call(n1, "promote")))
        expect("the members", names(e), ["n1"])
        until("the removal is complete", lambda: n1.ask("overview")["incomplete_removal"] is None)


@needs_driver
def test_unfinished_leave_ends_in_a_revocation() -> None:
    with Estate() as e:
        n1, n2 = e.first, e.join("n2")
        insist(lambda: n2.call(n1, "leave", keep_proxy=True))
        n2.stop()
        refuses("denied", "new token", lambda: insist(lambda: n2.call(n1, "add", replace=True)))
        advance(n1, 600)
        insist(lambda: n2.call(n1, "leave", keep_proxy=True))
        advance(n1, 3700)
        until("n2 is revoked", lambda: n2.key_id() in n1.revoked())


@needs_driver
def test_leave_keeps_the_proxy_at_a_member_whose_clock_is_ahead() -> None:
    with Estate() as e:
        n1, n2, n3 = e.three()
        advance(n1, 365 * 86400)
        insist(lambda: n3.call(n2, "leave", keep_proxy=True))
        n3.stop()
        insist(lambda: n3.call(n1, "become-proxy", public_key=new_public_key()))
        expect("its role", entry(n2, "n3")["role"], "proxy")


@needs_driver
def test_replaced_member_joins_again_only_with_a_new_token() -> None:
    with Estate(lifetime_s=600) as e:
        n1, token = e.first, e.token()
        n2, _ = e.join("n2", token=token), e.join("n3", token=token)
        spare = e.join("spare", "standby")
        e.replace_member(n2, spare)
        refuses("denied", "new token", lambda: insist(lambda: n2.call(n1, "add")))
        until("the parts are exchanged", lambda: spare.has_authority() and not n2.has_authority())
        refuses("denied", "is void", lambda: insist(lambda: n2.enroll(token)))
        # The leader begins a replacement with it, and cancels that.
        with e.lock:
            e.add_member(n2.peer_url, name="n2", isLearner=True)
        refuses("denied", "new token", lambda: insist(lambda: n2.call(n1, "promote")))
        remove_member(e, n2)
        token = e.token()
        expect("its role", entry(n1, "n2")["role"], "standby")
        insist(lambda: n2.enroll(token))
        e.become_member(n2)


@needs_driver
def test_join_is_repeated_and_replaces_its_own_member() -> None:
    with Estate() as e:
        n1, _ = e.first, e.join("n2")
        token = e.token(uses=1)
        host = add_learner(e, "n3", token)
        insist(lambda: host.enroll(token))
        expect("whether the repetition finds the learner", insist(lambda: host.ask("add"))["existed"], True)
        for _ in ("learner", "voter"):
            before = e.member_of(host)
            insist(lambda: host.enroll(token, replace="n3"))
            insist(lambda: host.call(n1, "add", replace=True))
            expect("whether it has a new member", e.member_of(host) != before, True)
            if not host.proc:
                host.start()
            e.become_member(host)
        expect("the revoked keys", n1.revoked(), set())


@needs_driver
def test_member_without_a_quorum_renews_no_server_certificate_of_a_standby() -> None:
    with Estate() as e:
        (n1, n2, n3), app = e.three(), e.join("app", "proxy")
        gone, kept = e.join("gone", "standby"), e.join("kept", "standby")
        insist(lambda: n1.ask("lifetime", lifetime_s=3600))
        until("n3 knows every host", lambda: kept.key_id() in n3.registry()["hosts"])
        for host in (n3, app, gone, kept):
            host.stop()
        insist(lambda: n1.ask("remove", name="gone"))
        n3.raft = dict(e.raft)
        e.isolate(n3)
        n3.set_clock(45 * 86400)  # Every certificate is due.
        n3.start()

        def is_renewed(host: Host) -> bool:
            old = host.read("host.pem")
            return insist(lambda: host.call(n3, "refresh", certificate=old, has_registry=True))["certificate"] != old

        expect("who is renewed", [host for host in (n2, app, gone, kept) if is_renewed(host)], [n2, app])
        expect("what a standby gets that shows none", gone.call(n3, "refresh")["certificate"], "")
        refuses("busy", "no quorum", lambda: gone.call(n3, "refresh", certificate=gone.read("host.pem"), renew=True))
        n3.raft = None  # Only the trust port stays cut.
        until("a quorum is enough", lambda: is_renewed(kept))
        refuses("busy", "as revoked", lambda: gone.call(n3, "refresh"))
