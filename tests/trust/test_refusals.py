"""Each refusal of the threat model in docs/security.md, and the commands token, cert and ca."""

import json
import socket
import ssl
import subprocess
import time
from concurrent.futures import ThreadPoolExecutor

from tests.lib import Failure, expect
from tests.trust.estate import PATIENCE_S, Estate, Host, Refused, handshake, insist, needs_driver, refuses, until
from tests.trust.scenes import HOST_OPERATIONS, CA_HOST_OPERATIONS


def alter(token, field, value):
    fields = token.split("_")
    fields[field] = value
    return "_".join(fields)


def fails_handshake(client, server, address):
    try:
        handshake(client, server, address)
    except ssl.SSLError:
        return True
    return False


@needs_driver
def test_bad_tokens_admit_nobody():
    with Estate() as e:
        x, token = Host(e, "x"), e.token()
        for text in ("", "hello", token[:-1], token + "0", token + "_", alter(token, 1, "client"), alter(token, 3, "0"),
                     alter(token, 2, "a b"), token.replace("_", " ", 2)):
            refuses("invalid", "token", lambda text=text: x.enroll(text))
        refuses("denied", "does not know", lambda: x.enroll(alter(token, 6, "0" * 32)))
        refuses("denied", "does not know", lambda: insist(lambda: x.enroll(alter(token, 5, "0" * 8))))
        refuses("denied", "can only make a proxy", lambda: x.enroll(alter(e.token("proxy"), 1, "member")))
        refuses("denied", "can only make a standby", lambda: x.enroll(alter(e.token("standby"), 1, "member")))
        brief = e.first.ask("token-create", role="member", ttl_s=1)
        until("the token has expired", lambda: time.time() > brief["expires"] + 0.1)
        refuses("denied", "has expired", lambda: x.enroll(brief["token"]))
        asker, (token_id, secret) = Host(e, "asker"), token.split("_")[5:7]

        def terms(**fields):
            request = {"id": token_id, "secret": secret, "role": "member", "name": "asker", "address": asker.address}
            return insist(lambda: asker.call(e.first, "terms", **request | fields))

        expect("the client port in the terms", terms()["client_port"], e.client_port)
        for fields in ({"secret": "0" * 32}, {"id": "0" * 8}, {"id": "", "secret": ""}):
            refuses("denied", "does not know", lambda fields=fields: terms(**fields))
        e.first.conclave("token", "revoke", token)
        refuses("denied", "was revoked", lambda: x.enroll(token))
        refuses("denied", "was revoked", terms)
        expect("hosts", [h["name"] for h in e.first.ask("overview")["hosts"]], ["n1"])
        expect("a secret is stored", secret in e.first.read("authority/registry.json"), False)
        e.first.expect_not_logged(secret)
        x.enroll(e.token() + "\r\n")


@needs_driver
def test_secret_goes_only_to_the_cluster():
    with Estate() as e, Estate() as other:
        x, token = Host(e, "x"), e.token()
        astray = alter(token, 3, str(other.port))
        refuses("unverified", "secret was not sent", lambda: x.enroll(astray))
        # An impostor can show the real CA's certificate, which is public.
        other.first.stop()
        registry = json.loads(other.first.read("authority/registry.json"))
        for key, authority in json.loads(e.first.read("authority/registry.json"))["authorities"].items():
            registry["authorities"][key] = {**authority, "generation": 0}
        (other.first.dir / "authority/registry.json").write_text(json.dumps(registry))
        other.first.start()
        refuses("unverified", "is not a member of the token's cluster", lambda: x.enroll(astray))
        other.first.expect_not_logged("refused join")
        x.enroll(token)
        refuses("foreign", "another cluster", lambda: x.enroll(other.token()))
        x.reaches(e.first)


@needs_driver
def test_only_members_have_power():
    with Estate() as e:
        n1, proxy, standby = e.first, e.join("app", "proxy"), e.join("spare", "standby")
        stranger, client = Host(e, "stranger"), Host(e, "client")
        n1.conclave("cert", "issue", "root", "--out", client.dir)
        client.files = tuple(client.dir / name for name in ("ca.pem", "client.pem", "client.key"))
        for operation in CA_HOST_OPERATIONS + HOST_OPERATIONS:
            for caller in (stranger, client):
                refuses("denied", "knows no host", lambda c=caller, o=operation: c.call(n1, o))
        for caller in (proxy, standby):
            for operation in CA_HOST_OPERATIONS:
                refuses("denied", "only a member", lambda c=caller, o=operation: c.call(n1, o))
            for operation in ("add", "promote"):
                refuses("denied", "member's token", lambda c=caller, o=operation: c.call(n1, o))
            for operation in ("refresh", "overview", "members"):
                expect(f"a key in {operation}", "PRIVATE" in json.dumps(caller.call(n1, operation)), False)
            expect(f"{caller} has the CA key", caller.has_authority(), False)
        for role in ("proxy", "standby"):
            refuses("denied", "cannot replace", lambda r=role: Host(e, "y").enroll(e.token(r), replace="n1"))
        refuses("denied", "does not know", lambda: proxy.call(n1, "join", role="member", name="app", address="10.9.9.9"))
        refuses("invalid", "needs a role", lambda: stranger.call(n1, "join", role="member", name="a,IP:1.2.3.4", address="b"))
        expect("a proxy's certificate is refused as a server's", fails_handshake(n1.files, proxy.files, proxy.address), True)
        seen = proxy.reaches(n1)
        expect("the proxy's names", seen["subjectAltName"], (("URI", "urn:conclave:proxy:app"),))
        expect("a host is a user", "commonName" in str(seen["subject"]), False)
        expect("mode of the registry", (n1.dir / "authority/registry.json").stat().st_mode & 0o777, 0o600)
        expect("a proxy's refusal", "run this command on a member" in proxy.conclave("token", "create", status=1), True)
        refuses("denied", "cannot replace", lambda: Host(e, "y").enroll(e.token("proxy"), replace=standby.name))
        proxy.stop()
        e.join("app", "standby", replace="app")
        expect("whether a standby has replaced the proxy", proxy.key_id() in n1.revoked(), True)


@needs_driver
def test_names_and_addresses_are_unique():
    with Estate() as e:
        members, token = e.three(), e.token("proxy")
        refuses("conflict", "has a member named n2", lambda: Host(e, "N2").enroll(token))
        refuses("conflict", "has the address", lambda: Host(e, "n4").enroll(e.token(), address=members[1].address))
        refuses("not-found", "no host named n9", lambda: Host(e, "n4").enroll(e.token(), replace="n9"))
        refuses("conflict", "has to leave", lambda: members[1].enroll(token))

        def race(pair):
            try:
                insist(lambda: pair[0].enroll(alter(token, 2, pair[1].address)))
            except Refused as refusal:
                return refusal.code
            return "admitted"
        with ThreadPoolExecutor(3) as pool:
            outcomes = sorted(pool.map(race, [(Host(e, "twin"), member) for member in members]))
        expect("three hosts with one name", outcomes, ["admitted", "conflict", "conflict"])


@needs_driver
def test_revocation_needs_and_reaches_a_majority():
    with Estate() as e:
        (n1, n2, n3), x = e.three(), Host(e, "x")
        token = e.token()
        n3.stop()
        expect("members without the revocation", n1.ask("token-revoke", id=token.split("_")[5])["unreached"], ["n3"])
        n1.stop()
        n2.stop()
        n3.start()
        refuses("busy", "half of the 3 members", lambda: x.enroll(token))
        refuses("busy", "majority", lambda: x.enroll(alter(token, 2, n3.address)))
        refuses("busy", "majority", lambda: n3.ask("token-create", role="member", ttl_s=60))
        n2.start()
        refuses("denied", "was revoked", lambda: insist(lambda: x.enroll(alter(token, 2, n3.address))))


@needs_driver
def test_removed_member_loses_the_ca():
    with Estate() as e:
        (n1, n2, n3), proxy = e.three(), e.join("app", "proxy")
        n3.stop()
        old_token = e.token("proxy")
        expect("a rotation begins", n1.ask("remove", name="n3")["rotating"], True)
        refuses("removed", "n3 was removed", lambda: n3.call(n2, "sync"))
        for host in (n1, n2, proxy):
            until(f"{host} refuses n3", lambda h=host: n3.key_id() in h.read("revoked"))
            until(f"{host} distrusts the CA that n3 has", lambda h=host: n3.read("ca.pem") not in h.read("ca.pem"))
        proxy.reaches(n2)
        n3.start()
        until("n3 gives up the CA key", lambda: not n3.has_authority())
        expect("n3 fences itself", n3.key_id() in n3.read("revoked"), True)
        refuses("denied", "is void", lambda: Host(e, "late").enroll(old_token))
        old_key = n3.key_id()
        n3.enroll(e.token())
        e.become_member(n3)
        expect("n3 has its old key", n3.key_id() == old_key, False)
        n3.reaches(n1)


@needs_driver
def test_leave_does_not_believe_a_revoked_member():
    with Estate() as e:
        app = e.join("app", "proxy")
        app.stop()
        (app.dir / "revoked").write_text(e.first.key_id() + "\n")
        said = app.conclave("leave", "--yes", "--timeout=1s", status=1)
        expect(f"after {said}", ("timed out waiting for the cluster" in said, app.files[2].exists()), (True, True))


@needs_driver
def test_becoming_a_proxy_resumes_between_the_key_and_its_files():
    with Estate() as e:
        spare = e.join("spare", "standby")
        spare.stop()
        earlier = {name: spare.read(name) for name in ("host.pem", "host.json")}
        insist(lambda: spare.drive("become-proxy"))
        key = spare.read("host.key")
        for left in (earlier, {}):  # The host's trustd may have replaced the earlier files meanwhile.
            for name, text in {**left, "authority/next.key": key}.items():
                (spare.dir / name).write_text(text)
            insist(lambda: spare.ask("leave", keep_proxy=True, at=spare.address))
            insist(lambda: spare.drive("become-proxy"))
            expect("the role, the key, and whether a next key is left",
                   (json.loads(spare.read("host.json"))["role"], spare.read("host.key"),
                    (spare.dir / "authority/next.key").exists()), ("proxy", key, False))
            spare.reaches(e.first)


@needs_driver
def test_member_becomes_a_proxy_and_the_last_one_stays():
    with Estate() as e:
        n1, n2 = e.first, e.join("n2")
        old_key = n1.key_id()
        n1.ask("leave", keep_proxy=True)
        insist(lambda: n1.drive("become-proxy"))
        expect("CA key and members", (n1.has_authority(), [m["name"] for m in e.raft.values()]), (False, ["n2"]))
        until("the old key is revoked", lambda: old_key in n2.read("revoked"))
        until("the rotation ends", lambda: n2.ask("overview")["authority"]["generation"] == 2 and n1.authorities() == 1
              and n1.read("ca.pem") == n2.read("ca.pem") and n1.reaches(n2))
        refuses("conflict", "last member", lambda: n2.ask("leave"))
        n1.enroll(e.token(at=n2))
        e.become_member(n1)


@needs_driver
def test_expired_hosts_come_back():
    with Estate(lifetime_s=30) as e:
        (n1, n2, n3), proxy = e.three(), e.join("app", "proxy")
        proxy.stop()
        n3.stop()
        first = n1.read("host.pem")
        n1.ask("rotate")

        def has_outlived_the_proxy():
            n2.reaches(n1)
            return any(h["name"] == "app" and h["expires"] < time.time() - 1 for h in n1.ask("overview")["hosts"])
        until("the proxy's certificate expires, and the rotation ends",
              lambda: has_outlived_the_proxy() and n1.authorities() <= 1, timeout_s=2 * PATIENCE_S, pause_s=0.3, despite=())
        expect("n1 has its first certificate", n1.read("host.pem") == first, False)
        expect("the expired proxy is refused", fails_handshake(proxy.files, n1.files, n1.address), True)
        for host in (proxy, n3):
            host.start()
            until(f"{host} is back", lambda h=host: h.reaches(n1))


@needs_driver
def test_client_certificates_hold_a_rotation_open():
    with Estate() as e:
        n1 = e.first
        made = json.loads(n1.conclave("cert", "issue", "kube", "-w", "json"))
        files = [n1.root / made[name] for name in ("ca", "certificate", "key")]
        expect("the user is kube", (("commonName", "kube"),) in handshake(files, n1.files, n1.address)["subject"], True)
        expect("mode of the key", files[2].stat().st_mode & 0o777, 0o600)
        expect("files are kept", "exists" in n1.conclave("cert", "issue", "kube", status=1), True)
        subprocess.run("openssl req -new -key kube/client.key -subj /CN=x -out same.csr", shell=True, cwd=n1.root, check=True)
        said = n1.conclave("ca", "rotate")
        n1.conclave("cert", "issue", "kube", "--csr", "same.csr", "--out", "same")
        expect("authorities that a new client trusts", (n1.root / "same/ca.pem").read_text().count("BEGIN"), 1)
        expect("who may need the old CA", n1.ask("overview")["authority"]["behind"], [{"name": "kube", "role": "client"}])
        expect(f"advice in {said}", "`conclave cert issue NAME`" in said and "kube" in said, True)
        until("n1 has the new CA", lambda: n1.authorities() == 2)
        handshake(files, n1.files, n1.address)
        subprocess.run("openssl req -new -newkey rsa:2048 -nodes -subj /CN=root -keyout own.key -out own.csr;"
                       "openssl req -new -newkey rsa:1024 -nodes -subj /CN=x -keyout weak.key -out weak.csr",
                       shell=True, cwd=n1.root, check=True, capture_output=True)
        expect("a weak key", "too weak" in n1.conclave("cert", "issue", "weak", "--csr", "weak.csr", status=1), True)
        n1.conclave("cert", "issue", "kube", "--csr", "own.csr", "--out", "new")
        new = [n1.root / name for name in ("new/ca.pem", "new/client.pem", "own.key")]
        expect("--finish asks", "kube" in n1.conclave("ca", "rotate", "--finish", status=1), True)
        n1.conclave("ca", "rotate", "--finish", "--yes")
        until("the old certificate is refused", lambda: fails_handshake([new[0], *files[1:]], n1.files, n1.address))
        expect("the request's CN is ignored",
               (("commonName", "kube"),) in handshake(new, n1.files, n1.address)["subject"], True)
        n1.conclave("cert", "revoke", "kube", "--yes")
        until("both keys are revoked", lambda: len(n1.read("revoked").split()) == 2)
        expect("a revoked key",
               "was revoked" in n1.conclave("cert", "issue", "kube", "--csr", "own.csr", "--out", "again", status=1), True)
        n1.conclave("cert", "lifetime", "2d")
        n1.conclave("cert", "renew")
        host = json.loads(n1.conclave("cert", "renew", "-w", "json"))
        expect("the new lifetime", 0 < host["expires"] - time.time() <= 2 * 86400, True)
        token = n1.conclave("token", "create", "--role", "proxy", "--ttl", "2d", "-q").strip()
        e.join("app", "proxy", token)
        expect("tokens",
               [(t["role"], t["hosts"]) for t in json.loads(n1.conclave("token", "list", "-w", "json"))["tokens"]],
               [("proxy", ["app"])])
        expect("cert list",
               [line.split()[:3] for line in n1.conclave("cert", "list").splitlines()[1:3]],
               [["n1", "member", "2"], ["app", "proxy", "2"]])


@needs_driver
def test_corrupt_files_are_replaced():
    with Estate() as e:
        (n1, n2, _), proxy = e.three(), e.join("app", "proxy")
        n2.stop()
        (n2.dir / "authority/registry.json").write_text("{")
        (n2.dir / "host.pem").write_text("")
        (proxy.dir / "host.pem").unlink()
        n2.start()
        until("both have certificates", lambda: proxy.reaches(n2))
        until("n2 has saved the registry", lambda: "PRIVATE KEY" in n2.read("authority/registry.json"))
        n1.stop()
        e.join("other", "proxy", e.token("proxy", at=n2)).reaches(n2)


@needs_driver
def test_survivor_takes_over():
    with Estate() as e:
        (n1, n2, n3), proxy = e.three(), e.join("app", "proxy")
        refuses("conflict", "not the only member", lambda: n2.ask("take-over"))
        n1.stop()
        n3.stop()
        with e.lock:
            n1.raft, e.raft = e.raft, {key: m for key, m in e.raft.items() if m["name"] == "n2"}
        expect("removed", sorted(n2.ask("take-over")["removed"]), ["n1", "n3"])
        expect("removed by a repetition", n2.ask("take-over")["removed"], [])
        until("the proxy follows", lambda: proxy.read("members") == f"n2={n2.address}\n" and proxy.reaches(n2))
        n1.start()
        until("n1 fences itself", lambda: n1.key_id() in n1.read("revoked"))
        if n2.key_id() in n1.read("revoked") + n2.read("revoked"):
            raise Failure("the survivor is revoked")


@needs_driver
def test_minority_does_not_rotate():
    with Estate() as e:
        n1, n2, n3 = e.three()
        spare = e.join("n4")
        with e.lock:
            e.raft = {key: m for key, m in e.raft.items() if m["name"] != "n4"}
        for host in (n1, n2, n3, spare):
            host.stop()
        registry = json.loads(n1.read("authority/registry.json"))
        registry["hosts"][spare.key_id()].update(keeper=True, leaves=1, version=2**40)
        (n1.dir / "authority/registry.json").write_text(json.dumps(registry))
        n1.start()
        until("n1 has revoked the key", lambda: spare.key_id() in n1.read("revoked"))
        expect("authorities at a member without a majority", n1.authorities(), 1)
        n2.start()
        until("the majority rotates", lambda: n2.authorities() == 2)


@needs_driver
def test_keeper_that_knows_no_other_joins_again():
    with Estate() as e:
        n1, old = e.first, e.first.read("authority/registry.json")
        n2 = e.join("n2")
        e.join("n3")
        n1.stop()
        (n1.dir / "authority/registry.json").write_text(old)
        n1.start()
        insist(lambda: n1.enroll(alter(e.token(at=n2), 2, n2.address)))
        until("n1 knows the others", lambda: len(n1.call(n1, "overview")["hosts"]) == 3)


@needs_driver
def test_root_follows_no_link_and_no_revoked_member():
    with Estate() as e:
        n1, standby = e.first, e.join("spare", "standby")
        standby.stop()
        (standby.dir / "authority").rmdir()
        (standby.root / "elsewhere").mkdir()
        (standby.dir / "authority").symlink_to(standby.root / "elsewhere")
        refuses("failed", "next.key", lambda: standby.drive("become-proxy"))
        expect("files behind the link", list((standby.root / "elsewhere").iterdir()), [])
        standby.ask("overview")
        (standby.dir / "revoked").write_text(n1.key_id() + "\n")
        refuses("unreachable", "was removed", lambda: standby.ask("overview"))


@needs_driver
def test_replaced_member_gives_up_the_ca():
    with Estate(lifetime_s=600) as e:
        # The member with the lowest key ID would be the one to dismiss others.
        n3, n2, n1 = sorted(e.three(), key=Host.key_id)
        spare = e.join("spare", "standby")
        first = n3.read("ca.pem")

        def exchange(old, new):
            e.replace_member(old, new)
            until(f"{new} has the CA key, and {old} has not", lambda: new.has_authority() and not old.has_authority())
        exchange(n3, spare)
        until("the CA is replaced", lambda: all(first not in h.read("ca.pem") for h in (n1, n2, n3, spare)) and n3.reaches(spare))
        refuses("denied", "only a member", lambda: n3.call(n1, "token-list"))
        roles = {h["name"]: h["role"] for h in n1.ask("overview")["hosts"]}
        expect("roles", (roles[n3.name], roles["spare"]), ("standby", "member"))
        exchange(n2, n3)
        until("n3 serves", lambda: n3.call(n3, "token-list"))


@needs_driver
def test_certificate_of_a_lost_ca_is_replaced():
    with Estate() as e:
        n1, proxy = e.first, e.join("app", "proxy")
        before, first = n1.read("authority/registry.json"), proxy.read("host.pem")
        n1.conclave("cert", "issue", "keeps-the-first-ca")
        n1.ask("rotate")
        until("the proxy has changed over", lambda: proxy.read("host.pem") != first)
        n1.stop()
        (n1.dir / "authority/registry.json").write_text(before)
        n1.start()
        until("both are back at the first CA", lambda: proxy.authorities() == n1.authorities() == 1 and proxy.reaches(n1))


@needs_driver
def test_removed_member_drains_before_its_key_is_revoked():
    with Estate() as e, ThreadPoolExecutor(1) as pool:
        n1, _, n3 = e.three()
        with socket.create_server((n3.address, e.client_port)) as port:
            port.settimeout(90)
            removal = pool.submit(insist, lambda: n1.ask("remove", name="n3"))
            port.accept()[0].close()
            expect("members and revoked keys while n3 serves", (len(e.raft), n1.read("revoked")), (2, ""))
        removal.result()
        expect("revoked keys", set(n1.read("revoked").split()), n3.key_ids())
