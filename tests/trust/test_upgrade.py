"""Hosts of earlier releases are upgraded one by one, with their certificates, tokens and registry."""

import json
import time
from pathlib import Path

from tests.lib import expect, options, released_build
from tests.trust.estate import DRIVER, NEEDS, Estate, Host, insist, refuses, until
from tests.trust.returns import at


def upgrade(host):
    host.stop()
    host.prefix = Estate.CURRENT
    host.start()


@options(needs=[*NEEDS, "released:0.2.0"])
def test_upgrade(earlier=""):
    """`earlier` is another prefix that tests/compat/build_earlier.sh has built."""
    with Estate(prefix=Path(earlier or released_build("0.2.0")).resolve()) as e:
        members = n1, n2, n3 = e.three()
        spare, app, gone = e.join("spare", "standby"), e.join("app", "proxy"), e.join("gone", "standby")
        clients, token, revoked_token = [e.client("kube"), e.client("thief")], e.token("proxy"), e.token("proxy")
        n1.ask("token-revoke", id=revoked_token.split("_")[5])
        n1.ask("remove", name="thief", client=True)
        revoked = {clients.pop().key_id()}
        n1.ask("rotate")
        hosts = [*members, spare, app, gone]
        keys = {host: host.key_id() for host in hosts}

        def works(new, old):
            for server in members:
                for client in hosts + clients + [e.proxy_of(h) for h in hosts if h.prefix == Estate.CURRENT]:
                    client.reaches(server)
                until(f"{server} has the revocations", lambda s=server: set(s.read("revoked").split()) == revoked)
                view = server.call(server, "overview")
                expect(f"what {server} lists",
                       sorted(h["name"] for h in view["hosts"] + view["clients"]), sorted(h.name for h in hosts + clients))
            for member in (new, old):
                refuses("denied", "was revoked", lambda m=member: insist(lambda: Host(e, "x").enroll(at(revoked_token, m))))

        # A standby needs a member of this release for its proxy's key.
        upgrade(spare)
        upgrade(gone)
        expect("the standby's keys", (spare.key_ids(), spare.files[2].stat().st_mode & 0o777), ({keys[spare]}, 0o600))
        upgrade(n1)
        expect("the member's keys when it is ready", (len(n1.key_ids()), n1.files[2].stat().st_mode & 0o777), (2, 0o600))
        for host in (spare, gone):
            until(f"{host} has a key for its proxy", lambda h=host: h.conclave("cert", "renew") and len(h.key_ids()) == 2)
        works(n1, n2)
        refuses("denied", "knows no host", lambda: e.proxy_of(n1).call(n2, "refresh"))

        limited = e.token("proxy", at=n1, uses=1)
        refuses("denied", "does not know", lambda: Host(e, "x").enroll(at(limited, n2)))
        for name, text in (("one", at(limited, n1)), ("two", at(token, n1)), ("three", at(token, n2))):
            hosts.append(e.join(name, "proxy", text))
        listed = {t["id"]: t["used"] for t in json.loads(n1.conclave("token", "list", "-w", "json"))["tokens"]}
        expect("uses that were counted", (listed[token.split("_")[5]], listed[limited.split("_")[5]]), (0, 1))
        revoked |= gone.key_ids()
        hosts.remove(gone)
        n2.ask("remove", name="gone")
        gone.stop()
        for member in (n1, n2, n1):
            insist(lambda m=member: m.ask("rotate"))
            clients.append(e.client(f"client{len(clients)}", member))
        works(n1, n3)

        for host in (n2, app, n3):
            upgrade(host)
        for _ in range(10):
            n3.ask("rotate")
        works(n2, n3)
        expect("a short chain", n3.read("host.pem").count("BEGIN") <= 7, True)
        expect("the hosts' keys", {host: host.key_id() for host in keys}, keys)


@options(needs=[*NEEDS, "released:0.3.0"], timeout_s=900)
def test_removals_during_an_upgrade():
    with Estate(prefix=Path(released_build("0.3.0")).resolve(), driver=DRIVER) as e:
        n1, n2, n3, n4, n5 = *e.three(), e.join("n4"), e.join("n5")
        kube, before = e.client("kube"), e.token("proxy")
        until("the clock has passed the token's second", lambda: all(t["created"] < int(time.time()) for t in n1.ask("token-list")["tokens"]))
        insist(lambda: n1.ask("remove", name="n5"))
        n5.stop()
        after = e.token("proxy")
        upgrade(n1)
        refuses("denied", "is void", lambda: insist(lambda: Host(e, "x").enroll(at(before, n1))))
        app = e.join("app", "proxy", at(after, n1))
        # The earlier release drops a key that no member has revoked, but not from the copy.
        app.stop()
        (app.dir / "revoked").write_text(app.read("revoked") + "5" * 64 + "\n")
        (app.dir / "revoked.copy").write_text(app.read("revoked"))
        expect("whether the copy counts", "keeps_revoked_copy" in n1.read("host.json"), True)
        (app.dir / "host.json").write_text(json.dumps(json.loads(app.read("host.json")) | {"keeps_revoked_copy": True}))
        until("the list is shorter", lambda: app.conclave("cert", "renew") and "5" * 64 not in app.revoked())
        expect("whether the copy is stale", "5" * 64 in app.read("revoked.copy"), True)
        app.prefix = Estate.CURRENT
        app.conclave("cert", "renew")
        expect("the copy after the upgrade", app.read("revoked.copy"), app.read("revoked"))
        app.prefix = e.prefix
        app.start()
        # A member of each release misses a removal.
        for absent, removed in ((n3, n4), (n1, e.join("n6"))):
            if absent is n1:
                upgrade(n2)
                e.join("n7")
            absent.stop()
            insist(lambda r=removed, a=absent: (n2 if a is n1 else n1).ask("remove", name=r.name))
            removed.stop()
            absent.start()
            token = e.token("proxy", at=absent)
            e.join(f"after-{removed}", "proxy", at(token, absent))
            for member in (n1, n2, n3):
                until(f"{member} has it", lambda m=member, t=token, r=removed:
                      t.split("_")[5] in m.registry()["tokens"] and r.key_id() in m.revoked() and kube.reaches(m))
