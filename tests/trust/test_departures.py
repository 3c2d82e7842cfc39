"""What a host can still do after its member has left Raft by another way than `conclave remove`."""

from functools import partial

from tests.lib import expect
from tests.trust.estate import Estate, Host, insist, needs_driver, new_public_key, refuses, until
from tests.trust.scenes import entry
from tests.trust.test_securing import begin_securing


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
        with e.lock:
            e.remove_member(e.member_of(host))
            e.add_member(host.peer_url, name="n3")
        refuses("removed", "n3", lambda: insist(lambda: host.call(n1, "promote")))
        expect("the members, and whether it is a CA host",
               (names(e), n1.registry()["hosts"][host.key_id()].get("keeper")), (["n1", "n2"], None))


@needs_driver
def test_host_with_an_unknown_cause_needs_a_token_and_is_revoked() -> None:
    with Estate() as e:
        n1, token = e.first, e.token()
        begin_securing(n1)
        for name in ("gone", "app"):
            host = e.join(name, token=token)
            host.stop()
            remove_member(e, host)
            for operation in ("add", "promote"):
                refuses("denied", "join again with a new token", partial(insist, partial(host.call, n1, operation)))
            refuses("denied", "is void", partial(insist, partial(host.enroll, token)))
            token = e.token()
        gone, app = e.hosts[1:]
        insist(lambda: app.drive("become-proxy"))  # Before the end, `leave --keep-proxy` begins with the API.
        advance(n1, 130)
        until("the other is revoked", lambda: gone.key_id() in n1.revoked())
        expect("the hosts", sorted((h["name"], h["role"]) for h in n1.ask("overview")["hosts"]), [("app", "proxy"), ("n1", "member")])


@needs_driver
def test_host_that_awaits_its_revocation_is_reported_and_cannot_return() -> None:
    with Estate() as e:
        n1 = e.first
        begin_securing(n1)
        host = e.join("n2")
        host.stop()
        remove_member(e, host)
        refuses("denied", "new token", lambda: insist(lambda: host.call(n1, "add")))
        report = n1.ask("overview")["incomplete_removal"]
        expect("the report", (report["members"], report["unrevoked"]), (["n2"], ["n2"]))
        with e.lock:  # A trustd of release 0.3.0 does this for any host that has joined as a member.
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
