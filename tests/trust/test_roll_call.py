"""A member is not removed while an application host or standby would go on trusting it, unless the operator overrides that."""

import contextlib
import time
from functools import partial

from tests.lib import expect, options
from tests.trust.estate import NEEDS, Estate, Host, NotYet, Refused, insist, needs_driver, refuses, until

SHORT_LIFETIME_S = 30  # Hosts then ask every 1.5 s.


def members(e):
    return sorted(member["name"] for member in e.raft.values())


def remove(e, member):
    return lambda: insist(lambda: e.first.ask("remove", name=member.name, check_absent=True))


def leave(e, member, keep_proxy=False):
    return lambda: insist(lambda: member.call(e.first, "leave", keep_proxy=keep_proxy, check_absent=True))


def replace(e, member, **limits):
    host, token = Host(e, "successor"), e.token(**limits)
    member.stop()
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


@options(needs=NEEDS, cases={"keep-proxy": partial(leave, keep_proxy=True), "replace": partial(replace, uses=1)})
def test_refused_removal_grants_nothing(route):
    with Estate(lifetime_s=SHORT_LIFETIME_S) as e:
        n1, _, n3 = e.three()
        e.join("app", "proxy").stop()
        refuses("conflict", "would go on trusting it: app.", route(e, n3))
        registry = n1.registry()
        expect("replacers and claims", [name for name in ("replacers", "claims") if registry.get(name)], [])
        expect("whether the member may keep its key", "keeps_key_until" in registry["seats"][n3.key_id()], False)


@options(needs=NEEDS, cases={role: role for role in ("member", "standby", "proxy")})
def test_only_a_lost_host_is_replaced(role):
    with Estate(lifetime_s=SHORT_LIFETIME_S) as e:
        n1, _, n3 = e.three()
        old = n3 if role == "member" else e.join("old", role)
        insist(lambda: old.call(n1, "refresh"))
        new, token = Host(e, "new"), e.token(role, uses=1)
        for target in (n1, old) if role == "member" else (old,):
            refuses("conflict", f"{target.name} was not removed, because it is running",
                    lambda t=target: insist(lambda: new.enroll(token, t.name)))
        expect("the members and the revoked keys", (members(e), n1.revoked()), (["n1", "n2", "n3"], set()))
        old.stop()
        # A member that has heard the host since the last attempt still refuses once.
        until("the replacement", lambda: (insist(lambda: new.enroll(token, old.name)), True), despite=Refused)
        expect("whether the lost host is revoked", old.key_id() in n1.revoked(), True)


@needs_driver
def test_unchecked_member_is_not_replaced():
    with Estate() as e:
        token = e.token(uses=1)  # It names only n1, so n3 is not asked about itself.
        n1, _, n3 = e.three()
        new = Host(e, "new")
        e.view_fails = True
        refuses("busy", "n3 is removed only once it is known to be lost", lambda: new.enroll(token, n3.name))
        expect("the members and the revoked keys", (members(e), n1.revoked()), (["n1", "n2", "n3"], set()))


@needs_driver
def test_roll_call_ends_beside_another():
    with Estate(lifetime_s=SHORT_LIFETIME_S) as e:
        n1, n2, n3 = e.three()
        e.join("app", "proxy").stop()

        def ask_for_both():
            with contextlib.suppress(NotYet):
                n1.ask("remove", name=n2.name, check_absent=True)
            n1.ask("remove", name=n3.name, check_absent=True)

        refuses("conflict", "would go on trusting it: app.", lambda: insist(ask_for_both))


@needs_driver
def test_hung_member_is_replaced():
    """Each request waits for that member, so the host returns to the first one only after more than ten seconds."""
    with Estate() as e:
        e.three()
        _, n5 = e.join("n4"), e.join("n5")
        e.join("app", "proxy")
        successor, token = Host(e, "successor"), e.token()
        n5.hang()
        insist(lambda: successor.enroll(token, n5.name))
        expect("the members", members(e), ["n1", "n2", "n3", "n4"])


@needs_driver
def test_host_that_has_just_joined_does_not_seem_absent():
    with Estate() as e:
        e.first.stop()
        e.first.set_clock(0)
        e.first.start()
        e.first.set_clock(100)
        host, token = Host(e, "app"), e.token("proxy")
        insist(lambda: host.enroll(token))
        expect("the silent hosts", e.first.ask("overview")["silent"], [])


@needs_driver
def test_host_that_reaches_only_the_departing_member_is_absent():
    with Estate(lifetime_s=SHORT_LIFETIME_S) as e:
        n1, n2, n3 = e.three()
        app = e.join("app", "proxy")
        app.cut(n1, n2)
        app.wait_log("certificate is valid until")  # Its first request, which may have passed before the cut, has ended.
        refuses("conflict", "would go on trusting it: app.", remove(e, n3))
        # This member learns of the host only from the other one that stays.
        (app.root / "cuts" / f"{n2.address}:{e.port}").unlink()
        remove(e, n3)()
        expect("the members", members(e), ["n1", "n2"])


@needs_driver
def test_request_to_the_departing_member_does_not_count():
    with Estate() as e:
        n1, _, n3 = e.three()
        app, token = Host(e, "app"), e.token("proxy")
        insist(lambda: app.enroll(token))  # It runs no trustd, which would ask the others.
        until("n3 knows the host", lambda: app.call(n3, "refresh"))
        n1.cut(n3)  # So n3 does not decline yet.
        until("the roll call begins", lambda: refuses(
            "busy", "have been in contact", lambda: n1.ask("remove", name="n3", check_absent=True)) or True)
        insist(lambda: app.call(n3, "refresh"))
        e.heal()
        refuses("conflict", "would go on trusting it: app.", remove(e, n3))


@needs_driver
def test_request_that_another_roll_call_has_seen_does_not_count():
    def expect_refusal(member):
        try:
            n1.call(n1, "remove", name=member.name, check_absent=True)
        except Refused as refusal:  # On a slow machine, the wait is over and the refusal is final.
            expect(f"whether the host is named in {refusal}", ": app" in str(refusal), True)
        expect("the members", members(e), ["n1", "n2", "n3"])

    with Estate() as e:
        n1, n2, n3 = e.three()
        app, token = Host(e, "app"), e.token("proxy")
        insist(lambda: app.enroll(token))  # It runs no trustd, which would ask the others.
        until("n3 knows the host", lambda: app.key_id() in n3.registry()["hosts"])
        n1.cut(n3)  # So n3 does not decline yet.
        expect_refusal(n3)
        app.call(n3, "refresh")
        e.heal()
        until("n1 reaches n3", lambda: not n1.call(n1, "overview")["unreached"])
        expect_refusal(n2)
        expect_refusal(n3)


def cpu_s_of(host, operation):
    """The least CPU time that trustd spends on the operation in three calls. The machine's load hardly changes that."""
    clock = (~host.proc.pid << 3) | 2  # as clock_getcpuclockid(3) makes it

    def once():
        before = time.clock_gettime(clock)
        host.call(host, operation)
        return time.clock_gettime(clock) - before
    return min(once() for _ in range(3))


@needs_driver
def test_overview_of_many_hosts_costs_about_as_much_as_a_refresh():
    """Both hold trustd's lock. A refresh reads each host a few times, and an overview must not read all for each."""
    with Estate() as e:
        n1, now = e.first, int(time.time())
        n1.stop()
        registry = n1.registry()
        for i in range(3000):
            registry["hosts"][f"{i:064x}"] = {"name": f"app{i}", "role": "proxy", "address": "", "created": now, "version": now}
        n1.write_registry(registry)
        n1.start()
        expect("the hosts", len(n1.call(n1, "overview")["hosts"]), 3001)
        refresh_s, overview_s = (cpu_s_of(n1, operation) for operation in ("refresh", "overview"))
        expect(f"whether {overview_s:.3f} s of CPU time are within 15 times {refresh_s:.3f} s", overview_s < 15 * refresh_s, True)
        return f"{overview_s / refresh_s:.1f} times"


@needs_driver
def test_list_of_many_tokens_costs_about_as_much_as_a_sync():
    """Both hold trustd's lock. A sync reads each record a few times, and the list must not read all for each token."""
    with Estate() as e:
        n1, now, count = e.first, int(time.time()), 1500
        model = e.token("proxy", uses=3).split("_")[5]
        n1.stop()
        registry, own = n1.registry(), n1.key_id()
        for i in range(count):
            token, key = f"{i:08x}", f"{i:064x}"
            registry["tokens"][token] = registry["tokens"][model]
            registry["hosts"][key] = {"name": f"app{i}", "role": "proxy", "address": "", "token": token, "removed": i == 0,
                                      "created": now, "version": now}
            # A repeated claim counts once, and a withdrawn one not at all.
            for name, fields in {"first": {}, "repeated": {}, "withdrawn": {"key": "other", "revoked": True}}.items():
                registry.setdefault("claims", {})[f"{name}{i}"] = {"token": token, "key": key, "by": own, "settled": True,
                                                                   "version": now, **fields}
        n1.write_registry(registry)
        n1.start()
        listed = {token["id"]: (token["hosts"], token["used"]) for token in n1.call(n1, "token-list")["tokens"]}
        used = {f"{i:08x}": ([f"app{i}"] if i else [], 1) for i in range(count)}
        expect("the hosts and uses", listed, {model: ([], 0), **used})
        sync_s, list_s = (cpu_s_of(n1, operation) for operation in ("sync", "token-list"))
        expect(f"whether {list_s:.3f} s of CPU time are within 5 times {sync_s:.3f} s", list_s < 5 * sync_s, True)
        return f"{list_s / sync_s:.1f} times"
