"""A member is not removed while an application host or standby would go on trusting it, unless the operator overrides that."""

from pathlib import Path

from tests.lib import expect, options, released_build
from tests.trust.estate import NEEDS, Estate, Host, insist, needs_driver, refuses, until

SHORT_LIFETIME_S = 30  # Hosts then ask every 1.5 s.


def members(e):
    return sorted(member["name"] for member in e.raft.values())


def remove(e, member):
    return lambda: insist(lambda: e.first.ask("remove", name=member.name, check_absent=True))


def leave(e, member):
    return lambda: insist(lambda: member.call(e.first, "leave", check_absent=True))


def replace(e, member):
    host, token = Host(e, "successor"), e.token()
    return lambda: insist(lambda: host.enroll(token, member.name))


@options(needs=NEEDS, cases={"remove": remove, "leave": leave, "replace": replace})
def test_removal_waits_for_a_host_that_has_just_gone_off(route):
    with Estate(lifetime_s=SHORT_LIFETIME_S) as e:
        _, _, n3 = e.three()
        app, spare, _ = e.join("app", "proxy"), e.join("spare", "standby"), e.join("running", "proxy")
        attempt, key = route(e, n3), n3.key_id()
        app.stop()
        spare.stop()
        refuses("conflict", "n3 was not removed, because these hosts are absent and would go on trusting it: app, spare.", attempt)
        expect("the members after the refusal", (members(e), key in e.first.revoked()), (["n1", "n2", "n3"], False))
        insist(lambda: e.first.ask("remove", name="spare", check_absent=True))
        app.start()
        attempt()
        expect("the members", members(e), ["n1", "n2"])
        until("the host knows", lambda: key in app.revoked())


@needs_driver
def test_host_that_reaches_only_the_departing_member_is_absent():
    with Estate(lifetime_s=SHORT_LIFETIME_S) as e:
        n1, n2, n3 = e.three()
        app = e.join("app", "proxy")
        app.cut(n1, n2)
        refuses("conflict", "would go on trusting it: app.", remove(e, n3))
        # This member learns of the host only from the other one that stays.
        (app.root / "cuts" / f"{n2.address}:{e.port}").unlink()
        remove(e, n3)()
        expect("the members", members(e), ["n1", "n2"])


@options(needs=[*NEEDS, "released:a17ae81"])
def test_host_that_asks_a_member_of_an_earlier_release_is_not_absent():
    with Estate(prefix=Path(released_build("a17ae81")).resolve()) as e:
        n1, _, n3 = e.three()
        app = e.join("app", "proxy")
        n1.stop()
        n1.prefix = Estate.CURRENT
        app.cut(n1)
        n1.start()
        remove(e, n3)()
        expect("the members", members(e), ["n1", "n2"])
