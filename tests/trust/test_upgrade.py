"""Trust directories of earlier releases open, a cluster of 0.4.0 is upgraded host by host, and older hosts are refused.

directories.tar.xz has the hosts of one cluster for each release, which that release has written: three members, a
standby, an application host and a client, after the removal of a standby and of a client, and a rotation of the CA.
Never make them again. The hosts' clocks go back to that day, so nothing in them expires.
"""

import contextlib
import json
import re
import shutil
import subprocess
import tarfile
import time
from pathlib import Path

from tests.lib import expect, expect_in, options, released_build
from tests.trust.estate import NEEDS, PREFIX, Estate, Host, insist, needs_driver, refuses, until
from tests.trust.returns import at
from tests.trust.stand_ins import serves
from tests.trust.test_members import Members, has_quorum

ADVICE = "upgrade the cluster to 0.4.0 first, or stop all members and upgrade them together"


class StoredEstate(Estate):
    def __init__(self, release):
        self.release = release
        super().__init__()

    def bootstrap(self, _):
        with tarfile.open(Path(__file__).with_name("directories.tar.xz")) as tar:
            tar.extractall(self.dir / "stored")
        stored = self.dir / "stored" / self.release
        facts = json.loads((stored / "facts.json").read_text())
        self.raft, self.behind_s = facts["raft"], int(time.time()) - facts["time"] - 60
        self.stored_token, self.revoked_token = (
            facts[name].replace(f"_{facts['port']}_", f"_{self.port}_") for name in ("token", "revoked_token"))
        for host in (self.first, *(Host(self, name) for name in facts["hosts"][1:])):
            shutil.copytree(stored / host.name, host.dir)
            host.set_clock(-self.behind_s)
            for path in host.dir.rglob("*.json"):  # The ports of that day may be in use.
                ports = {str(facts["port"]): str(self.port), str(facts["client_port"]): str(self.client_port)}
                path.write_text(re.sub(r"(?<=[: ])\d+\b", lambda number, new=ports: new.get(number[0], number[0]), path.read_text()))

    def new_host(self, name):
        host = Host(self, name)
        host.set_clock(-self.behind_s)
        return host

    def accepts(self, server, certificate):
        return subprocess.run(["openssl", "verify", "-attime", str(int(time.time()) - self.behind_s), "-CAfile", server.files[0],
                               "-untrusted", certificate, certificate], capture_output=True, check=False).returncode == 0


@options(needs=NEEDS, cases=["0.2.0", "0.3.0", "0.4.0"])
def test_stored_directories_open(case):
    with StoredEstate(case) as e:
        n1, n2, n3, spare, app, gone, kube, _ = e.hosts
        members, hosts, revoked = (n1, n2, n3), (n1, n2, n3, spare, app), n1.revoked()
        keys = [host.key_id() for host in hosts]
        # 0.4.0 has left these beside a member of 0.3.0.
        n1.write_registry(n1.registry() | {"old_releases": {n2.key_id(): {"lacks_memberships": True, "version": 1}}})
        (n1.dir / "mixed-releases").touch()
        for host in hosts:
            host.start()
        view = insist(lambda: n2.ask("overview"))
        expect("the hosts and clients", sorted(h["name"] for h in view["hosts"] + view["clients"]),
               ["app", "kube", "n1", "n2", "n3", "spare"])
        refuses("removed", "gone", lambda: gone.call(n3, "refresh"))
        refuses("denied", "was revoked", lambda: insist(lambda: e.new_host("x").enroll(e.revoked_token)))
        late = e.new_host("late")
        insist(lambda: late.enroll(e.stored_token))

        insist(lambda: n3.ask("rotate"))
        for host in (*hosts, late):
            old = host.read("host.pem")
            until(f"{host} is renewed", lambda h=host, o=old: h.conclave("cert", "renew") and h.read("host.pem") != o)
        for host in (*members, spare):
            until(f"{host} has a key for its proxy", lambda h=host: h.conclave("cert", "renew") and len(h.key_ids()) == 2)
            expect(f"the mode of the key of {host}", host.files[2].stat().st_mode & 0o777, 0o600)
        for member in members:
            for certificate in (kube.dir / "client.pem", *(host.files[1] for host in (*hosts, late))):
                until(f"{member} accepts {certificate}", lambda m=member, c=certificate: e.accepts(m, c))
            expect(f"the revoked keys of {member}", (member.revoked(), gone.key_id() in revoked), (revoked, True))
        expect("the hosts' keys", [host.key_id() for host in hosts], keys)

        with e.lock:
            e.remove_member(e.member_of(n3))
        e.token()
        expect_in(n3.key_id(), n1.revoked())


@options(needs=[*NEEDS, "released:0.4.0"], timeout_s=600)
def test_rolling_upgrade():
    earlier = Path(released_build("0.4.0")).resolve()
    with Estate(prefix=earlier) as e, contextlib.ExitStack() as stack:
        site, n1 = Members(e), e.first
        stack.callback(lambda: site.halt(*site.running))
        site.boot(n1)
        members = n1, n2, n3 = n1, site.join("n2"), site.join("n3")
        n4, app, token = site.join("n4"), e.join("app", "proxy"), e.token("proxy")

        def upgrade(member):
            site.halt(member)
            member.prefix = PREFIX
            site.boot(member)
            until(f"{member} is back", lambda: has_quorum(member))

        def ctl(member, *words):
            return subprocess.run([member.prefix / "bin/conclavectl", f"--endpoints=unix://{member.root}/admin.sock", *words],
                                  stdout=subprocess.PIPE, stderr=subprocess.STDOUT, text=True, check=False).stdout

        def revokes(issuer, revoker):
            client = e.client(f"client{len(e.hosts)}", issuer)
            until(f"{client} is accepted", lambda: all(client.reaches(member) for member in members))
            insist(lambda: revoker.ask("remove", name=client.name, client=True))
            until(f"{client} is revoked", lambda: all(client.key_id() in member.revoked() for member in members))

        until("a write", lambda: "OK" in ctl(n1, "put", "key", "kept"))
        upgrade(n1)
        for issuer, revoker in (n1, n2), (n2, n1):
            insist(lambda m=issuer: m.ask("rotate"))
            revokes(issuer, revoker)
        for name, member, prefix in ("one", n1, earlier), ("two", n2, PREFIX):
            host = Host(e, name)
            host.prefix = prefix
            insist(lambda h=host, m=member: h.enroll(at(token, m)))
            host.conclave("cert", "renew")
        # 0.4.0 must not take the upgraded member for an old one, or it refuses this.
        removed = next(m["id"] for m in insist(lambda: n2.ask("members"))["members"] if m["name"] == "n4")
        expect("what 0.4.0 has noted", (n2.registry().get("old_releases"), "notes_memberships" in n2.call(n1, "refresh")), (None, True))
        until("a member of 0.4.0 removes another", lambda: re.search("removed from|not found", ctl(n2, "member", "remove", removed)))
        until("its key is revoked", lambda: e.token() and all(n4.key_id() in member.revoked() for member in members))
        site.halt(n4)

        upgrade(n2)
        upgrade(n3)
        revokes(n3, n1)
        until("a host of 0.4.0 is still served", lambda: app.conclave("cert", "renew") and app.reaches(n3))
        until("the write is there", lambda: "kept" in ctl(n3, "get", "key"))


@needs_driver
def test_older_trustd_is_refused():
    with Estate() as e:
        n1, n2, _ = e.three()
        token, (authority,) = e.token("proxy"), n1.registry()["authorities"]
        claims = n1.call(n1, "ca", authority=authority)
        del claims["takes_former_key"]
        n2.member_stays = True
        n2.stop()
        with serves(n2, {"/v1/ca": json.dumps(claims), "/v1/sync": json.dumps({"now": int(time.time()), "links": True})}, port=e.port):
            refuses("unverified", ADVICE, lambda: Host(e, "app").enroll(at(token, n2)))
            expect("who has missed a change", insist(lambda: n1.ask("lifetime", lifetime_s=86400))["unreached"], ["n2"])
            n1.wait_log(f"n2 runs Conclave 0.3.0 or earlier: {ADVICE}")
