"""What the daemons enforce with managed certificates: roles, revoked keys, and who changes the members."""

import contextlib
import json
import os
import re
import shutil
import ssl
import subprocess
import threading

import grpc

from tests.cluster.shared.managed_hosts import Authority, Site, new_key, replace
from tests.lib import Failure, expect, options, throughout, until
from tests.lib.checks import require_awaited

GATE = "use `conclave join` and `conclave remove`"


def must(result):
    expect(str(result[1]), result[0], 0)
    return result[1]


def refused(result, text, what):
    if result[0] == 0 or text not in result[1]:
        raise Failure(f"{what} was not refused with '{text}': {result}")


def add_learner(member, host):
    return re.search(r"Member +(\w+) added", must(member.ctl("member", "add", host.name, "--learner", "--peer-urls", host.peer_url)))[1]


def started(member):
    return sorted(m["name"] for m in json.loads(must(member.ctl("member", "list", "-w", "json")))["members"] if m.get("clientURLs"))


def test_managed_roles(target):
    with Site(target, 1) as site:
        n1, proxy, client = site.founders[0], site.add("app", "proxy"), site.add("alice", "client")
        standby, joiner = site.add("s1", "standby"), site.add("n2", "member")
        site.run(n1, proxy)
        offer = {"x-conclave-spare": standby.peer_url, "x-conclave-spare-version": "5"}
        for caller in (proxy, client, standby):
            expect(f"{caller.role} at the client port", caller.request(n1, site.client_port, "/version").status, 200)
        expect("a client at the peer port", client.request(n1, site.peer_port, "/members"), None)
        n1.wait_log("its certificate is not a host's")
        response = proxy.request(n1, site.peer_port, "/members", headers=offer)
        expect("a proxy gets the member list", n1.peer_url in response.text, True)
        expect("a proxy's offer",
               response.getheader("x-conclave-spare-refused"), "its certificate is a proxy's, not a standby's")
        expect("a standby's offer",
               standby.request(n1, site.peer_port, "/members", headers=offer).getheader("x-conclave-spare-refused"), None)

        own, site.ca = site.ca, Authority(site.dir, "foreign")
        client.certify("member")
        site.ca = own
        for port in (site.client_port, site.peer_port):
            expect("a member of another authority", client.request(n1, port, "/members"), None)

        # Even with an address and serverAuth, which no real proxy has, only the role decides.
        joiner.certify("proxy", serves=True)
        joiner.flags = ["--initial-cluster-state", "existing"]
        add_learner(n1, joiner)
        joiner.launch()
        n1.wait_log("its certificate is a proxy's, not a member's")
        joiner.destroy()
        shutil.rmtree(joiner.data_dir)
        expect("members after a proxy's attempt", started(n1), ["n1"])
        joiner.certify("standby")
        joiner.launch()
        until("the same host joins with a standby's certificate", lambda: started(n1) == ["n1", "n2"])

        joiner.stop()
        joiner.certify("proxy", serves=True)
        joiner.launch()
        until("the joiner serves", lambda: joiner.ctl("endpoint", "status")[0] == 0)
        proxy.stop()  # It logs only the first failure of each member.
        proxy.start()
        proxy.wait_log("its certificate is not that of a member or standby")
        n1.wait_log("its certificate is not that of a member or standby")
        site.stop()
    return "proxies, clients and strangers are no members"


def test_cluster_flag_asks_for_a_certificate(target):
    with Site(target, 1) as site:
        n1, root = site.founders[0], site.add("root", "client")
        site.run(n1)
        for command in "endpoint hashkv", "endpoint status", "endpoint health", "defrag":
            refused(n1.ctl(*command.split(), "--cluster", "--command-timeout=1s"), "needs a client certificate", command)
        must(n1.ctl("endpoint", "hashkv", "--cluster", caller=root))
        status, said = n1.ctl("endpoint", "hashkv", "--cluster", "--rev=999", caller=root)
        expect(said, (status, "client certificate" in said), (1, False))
        site.stop()


def test_managed_membership_gate(target):
    with Site(target, 1) as site:
        n1, proxy, absent = site.founders[0], site.add("app", "proxy"), site.add("n2", "member")
        root, alice = site.add("root", "client"), site.add("alice", "client")
        site.run(n1, proxy)
        member = add_learner(n1, absent)
        update = ("member", "update", member, "--peer-urls", absent.peer_url)
        for change in (("member", "add", "x", "--learner", "--peer-urls", alice.peer_url), update,
                       ("member", "promote", member), ("member", "remove", member)):
            refused(proxy.ctl(*change), GATE, f"{change[1]} through the proxy")
            refused(n1.ctl(*change, caller=root), GATE, f"{change[1]} with auth off")
        body = json.dumps({"peerURLs": [alice.peer_url]})
        for method, path in (("POST", "/v2/members"), ("PUT", f"/v2/members/{member}"), ("DELETE", f"/v2/members/{member}")):
            response = proxy.request(n1, site.client_port, path, method, body, {"content-type": "application/json"})
            expect(f"{method} {path}", (response.status, GATE in response.text), (403, True))
        must(proxy.ctl("member", "list"))

        for command in ("user add root:secret", "user add alice:secret", "user grant-role root root", "auth enable"):
            must(n1.ctl(*command.split()))
        refused(proxy.ctl(*update), "user name is empty", "an anonymous change")
        refused(n1.ctl(*update, caller=alice), "permission denied", "a change by another user")
        absent.certify(user="root")
        refused(n1.ctl(*update, caller=absent), "user name is empty", "a host whose certificate has a common name")
        must(n1.ctl(*update, caller=root))

        def post(caller, path, body="{}", **headers):
            return caller.request(n1, site.client_port, "/v3/auth/" + path, "POST", body, headers)

        root_token, alice_token = (json.loads(post(alice, "authenticate", json.dumps({"name": name, "password": "secret"})).text)["token"]
                                   for name in ("root", "alice"))
        for caller, headers, says in ((root, {}, '"users"'), (alice, {}, "permission denied"), (proxy, {}, "user name is empty"),
                                      (alice, {"authorization": root_token}, '"users"'),
                                      (root, {"authorization": alice_token}, "permission denied"),
                                      (root, {"origin": "https://other.example"}, "foreign Origin")):
            text = post(caller, "user/list", **headers).text
            expect(f"JSON as {caller.name} with {headers}: {text}", says in text, True)
        must(proxy.ctl("--user", "root:secret", *update))
        must(n1.ctl("member", "remove", member))
        site.stop()
    return "only the admin socket and root change the members"


def wait_closed(connection):
    try:
        while connection.recv(4096):
            pass
    except (ConnectionError, ssl.SSLError):
        pass


def open_watch(site, caller, member):
    connection = caller.connect(member, site.client_port)
    connection.sendall(b"GET /v2/keys/never?wait=true HTTP/1.1\r\nHost: localhost\r\n\r\n")
    expect("the start of a watch", connection.recv(4096)[:12], b"HTTP/1.1 200")
    return connection


def has_peer(site, caller, member):
    require_awaited("a metric")
    return re.search(r"^etcd_network_active_peers\S* 1$", caller.request(member, site.client_port, "/metrics").text, re.M)


def test_managed_revocation(target):
    with Site(target, 2) as site:
        n1, n2 = site.founders
        proxy, alice, bob = site.add("app", "proxy"), site.add("alice", "client"), site.add("bob", "client")
        site.run(n1, n2, proxy)
        with open_watch(site, alice, n1) as of_alice, open_watch(site, bob, n1) as of_bob:
            n1.revoke(alice)
            proxy.revoke(n2)
            wait_closed(of_alice)
            alice.certify()
            expect("a revoked key with a new certificate", alice.request(n1, site.client_port, "/version"), None)
            n1.write("revoked", b"nonsense\n")
            n1.wait_log("revoked:1: expected a key ID")
            expect("a revoked key after a damaged file", alice.request(n1, site.client_port, "/version"), None)
            bob.request(n1, site.client_port, "/v2/keys/never?value=still-open", "PUT")
            expect("the watch of another client", b"still-open" in of_bob.recv(4096), True)
        proxy.wait_log(f"member at https://{n2.address} cannot be reached")
        must(proxy.ctl("put", "a", "1"))

        # n2 does not know, so n1 alone has to end the connections of both directions.
        n1.revoke(n2)
        until("both members lose each other", lambda: not has_peer(site, bob, n1) and not has_peer(site, bob, n2))
        n1.wait_log("its key is revoked")
        n1.revoke()
        until("the members find each other", lambda: has_peer(site, bob, n1) and has_peer(site, bob, n2))

        with open_watch(site, bob, n2) as of_bob:
            n2.revoke(n2)
            proxy.revoke(proxy)
            wait_closed(of_bob)
        until("n1 loses the fenced member", lambda: not has_peer(site, bob, n1))
        for port in (site.client_port, site.peer_port):
            until("the fenced member refuses a member", lambda port=port: n1.request(n2, port, "/members") is None)
        proxy.wait_log(f"member at https://{n1.address} cannot be reached")
        site.stop()
    return "open connections end, and a revoked host fences itself"


def test_managed_forgeries_of_a_former_member(target):
    with Site(target, 1) as site:
        n1, app = site.founders[0], site.add("app", "proxy")
        alice, forger = site.add("alice", "client"), site.add("root", "client")
        site.run(n1)
        old, new = site.ca, Authority(site.dir, "second")

        def is_accepted(host):
            return host.request(n1, site.client_port, "/version") is not None

        expect("a key that is not listed, before a removal", is_accepted(forger), True)
        with open_watch(site, alice, n1) as of_alice, open_watch(site, forger, n1) as of_forger:
            n1.write("admitted", "".join(f"{h.key_id} {h.role} {h.name}\n" for h in (n1, app, alice)).encode() + new.pem)
            n1.write("ca.pem", old.pem + new.pem)
            wait_closed(of_forger)
            alice.request(n1, site.client_port, "/v2/keys/never?value=still-open", "PUT")
            expect("the watch of a listed client", b"still-open" in of_alice.recv(4096), True)
        expect("certificates of the old CA", [is_accepted(host) for host in (app, alice, forger)], [True, True, False])
        for host, claim in ((alice, {"user": "root"}), (alice, {"role": "member"}), (app, {"role": "standby"}),
                            (app, {"role": "client"})):
            host.certify(**claim)
            expect(f"the key of {host.name} with {claim}", is_accepted(host), False)
        site.ca = Authority(site.dir, "forged")
        forger.certify(chain=old.cross_sign(site.ca))
        expect("a CA that the old one has signed", is_accepted(forger), False)
        site.ca = new
        forger.certify(chain=old.cross_sign(new))
        expect("a certificate of the new CA", is_accepted(forger), True)
        site.ca = Authority(site.dir, "third")
        forger.certify(chain=new.cross_sign(site.ca))
        expect("a CA that the new one has signed", is_accepted(forger), True)
        site.stop()
    return "the old CA vouches only for the listed keys, in their roles"


def received(connection):
    """Everything up to the end of the connection, or up to the value `secret`."""
    data = b""
    try:
        while b"secret" not in data and (part := connection.recv(4096)):
            data += part
    except (ConnectionError, ssl.SSLError):
        pass
    return data


class StaleMember:
    """Three members, of which `stale` never gets a revoked key into its trust directory."""

    def __init__(self, site):
        self.site, self.revoked = site, []
        self.informed, self.stale = site.founders[:2], site.founders[2]
        self.bob = site.add("bob", "client")
        site.run(*site.founders)

    def lead(self, host):
        status = json.loads(must(host.ctl("endpoint", "status", "-w", "json")))[0]["Status"]
        target = f"{status['header']['member_id']:x}"
        until(f"{host.name} leads", lambda: any(h.ctl("move-leader", target)[0] == 0 for h in self.site.founders))

    def revoke(self, client):
        """As trustd does it: a majority of the files, then a round trip to the leader."""
        self.revoked.append(client)
        for host in self.informed:
            host.revoke(*self.revoked)
        self.informed[0].wait_healthy()

    def expect_refused(self, client):
        expect(f"a new connection of {client.name}", client.request(self.stale, self.site.client_port, "/version"), None)
        # This write follows any that the member has forwarded.
        expect("a write of another client",
               self.bob.request(self.stale, self.site.client_port, "/v2/keys/bob?value=1", "PUT").status in (200, 201), True)
        expect(f"the key that {client.name} tried to write",
               self.bob.request(self.stale, self.site.client_port, f"/v2/keys/{client.name}").status, 404)


def put_request(client):
    return f"PUT /v2/keys/{client.name}?value=secret HTTP/1.1\r\nHost: localhost\r\nContent-Length: 0\r\n\r\n".encode()


def test_managed_revocation_reaches_a_stale_member(target):
    with Site(target, 3) as site:
        three = StaleMember(site)
        stale, port = three.stale, site.client_port
        for leader in (three.informed[1], stale):
            three.lead(leader)
            alice = site.add(f"alice-{leader.name}", "client")
            with open_watch(site, alice, stale) as watch, alice.connect(stale, port) as writer:
                three.revoke(alice)
                with contextlib.suppress(OSError):
                    writer.sendall(put_request(alice))
                three.bob.request(three.informed[0], port, "/v2/keys/never?value=secret", "PUT")
                expect(f"data after the revocation, under {leader.name}",
                       b"secret" in received(watch) + received(writer), False)
            three.expect_refused(alice)

        # gatewayd takes the request before its raftd can know.
        three.lead(three.informed[0])
        carol = site.add("carol", "client")
        with carol.connect(stale, port) as writer:
            paused = stale.pause(["raftd"])
            three.revoke(carol)
            writer.sendall(put_request(carol))
            expect("a member that cannot know yet", carol.request(stale, port, "/version").status, 200)
            stale.resume(paused)
            expect("the response to a write that waited for raftd", b"secret" in received(writer), False)
        three.expect_refused(carol)
        stale.kill("gatewayd")
        stale.wait_healthy()
        three.expect_refused(carol)

        stale.stop()
        dave = site.add("dave", "client")
        three.revoke(dave)
        stale.launch()
        until("the member that was down serves", lambda: dave.request(stale, port, "/v2/keys/dave?value=1", "PUT") is None
              and three.bob.request(stale, port, "/version") and stale.healthy())
        for client in three.revoked:
            three.expect_refused(client)

        site.stop()
        stale.launch()
        until("the member serves its own data", lambda: getattr(three.bob.request(stale, port, "/v2/keys/bob"), "status", 0) == 200)
        for client in three.revoked:
            expect(f"a read of {client.name} after a restart without peers", client.request(stale, port, "/v2/keys/bob"), None)
        stale.stop()
    return "as a follower, as the leader, while paused, after it was down, and after a restart"


def test_managed_renewal_and_rotation(target):
    """Each host takes each step at another time, and new connections are made between the steps."""
    with Site(target, 2) as site:
        proxy, alice = site.add("app", "proxy"), site.add("alice", "client")
        hosts = [*site.founders, proxy]
        proxy.flags = ["--proxy-refresh-interval", "100"]
        for host in hosts:
            host.certify(lifetime_s=600)
        site.run(*hosts)
        done, errors, written = threading.Event(), [], []

        def write():
            with proxy.client() as c:
                while not done.wait(0.01):
                    try:
                        written.append(c.put("a", "1", timeout=30))
                    except grpc.RpcError as e:
                        errors.append(e)

        def check(host, what):
            count, other = len(written), next(m for m in site.founders if m is not host)
            for caller, member in [(host, other)] + [(other, host)] * (host is not proxy):
                for port, path in ((site.client_port, "/version"), (site.peer_port, "/members")):
                    expect(f"{caller.name} at {member.name} after {what}", caller.request(member, port, path) is not None, True)
            until("a write", lambda: len(written) > count or errors)

        def renew(host, chain=b""):
            host.certify(chain=chain, lifetime_s=600)
            check(host, f"the renewal of {host.name}")

        threading.Thread(target=write, daemon=True).start()
        check(proxy, "the start")
        logged = [h.log_mark() for h in hosts]
        site.list_keys(*hosts)
        old, new = site.ca, Authority(site.dir, "second")
        site.ca = new
        for host in hosts:
            renew(host, old.cross_sign(new))
        for bundle in (old.pem + new.pem, new.pem):
            for host in hosts:
                host.write("ca.pem", bundle)
                check(host, f"new authorities at {host.name}")
        for host in hosts:
            renew(host)
        alice.write("ca.pem", new.pem)
        done.set()
        expect("failed writes", errors, [])
        for host, mark in zip(hosts, logged):
            host.expect_not_logged(re.compile("TLS|certificate"), mark)
            host.expect_not_logged("expires on")
        expect("a client of the former authority", alice.request(site.founders[0], site.client_port, "/version"), None)
        site.stop()
    return f"{len(written)} writes, none failed"


def follow_survivor(target, recover, checks_split=False):
    """The survivor joined after the proxy had read the member list, so only the file `members` leads to it."""
    with Site(target, 1) as site:
        n1, n2, proxy = site.founders[0], site.add("n2", "member"), site.add("app", "proxy")
        proxy.flags = ["--proxy-refresh-interval", "600000"]
        site.run(n1, proxy)
        must(proxy.ctl("put", "a", "kept"))
        proxy.stop()
        add_learner(n1, n2)
        n2.flags = ["--initial-cluster-state", "existing"]
        n2.launch()
        until("n2 has the key", lambda: "kept" in n2.ctl("get", "a", "--consistency", "s")[1])
        member = re.search(r"(\w+), \w+, n2,", until("n2 is listed", lambda: started(n1) == ["n1", "n2"] and must(n1.ctl("member", "list"))))[1]
        until("n2 is promoted", lambda: n1.ctl("member", "promote", member)[0] == 0)
        n2.wait_healthy()  # It has applied its promotion.
        must(n2.ctl("snapshot", "save", site.dir + "/backup"))
        n2.stop()
        n1.stop()
        recover(site, n2)
        site.run(n2)
        proxy.launch()
        proxy.wait_log("no member is available")
        proxy.write("split", b"")
        proxy.write("members", f"n2={n2.ip}\n".encode())
        if checks_split:  # An outage lasts five seconds before a proxy leaves its cluster.
            throughout("it does not follow during a split", lambda: not proxy.healthy(), 8, pause_s=0.5)
        os.unlink(proxy.trust + "/split")
        proxy.wait_healthy()
        expect("the key", must(proxy.ctl("get", "a", "--print-value-only")), "kept\n")
        proxy.wait_log("following a restore")
        must(proxy.ctl("put", "a", "new"))
        site.stop()
    return "the proxy follows one member"


def test_managed_proxy_follows_rescue(target):
    return follow_survivor(target, lambda _, host: host.flags.append("--force-new-cluster"), checks_split=True)


def test_managed_proxy_follows_restore(target):
    def restore(site, host):
        shutil.rmtree(host.data_dir)
        must(host.ctl("snapshot", "restore", site.dir + "/backup", "--data-dir", host.data_dir, "--name", host.name,
                      "--initial-cluster", f"{host.name}={host.peer_url}", "--initial-advertise-peer-urls", host.peer_url))
    return follow_survivor(target, restore)


def test_managed_settings(target):
    with Site(target, 1) as site:
        n1 = site.founders[0]

        def check(*flags):
            done = subprocess.run([*n1.args(), *flags, "--check-config"], capture_output=True, text=True, timeout=30, check=False)
            return done.returncode, done.stdout + done.stderr

        must(check())
        for flag, text in (("--cert-file=own.pem", "cannot be combined"), ("--peer-auto-tls", "cannot be combined"),
                           ("--cluster-encrypt=false", "always encrypts"), ("--cluster-trust-dir=here", "absolute path"),
                           (f"--listen-peer-urls=http://{n1.ip}:{site.peer_port}", "must begin with https://")):
            refused(check(flag), text, flag)
        refused(check("--cluster-trust-dir=", "--cluster-securing"), "needs cluster.trust-dir", "securing alone")
        n1.write("revoked", n1.key_id.upper().encode())
        refused(check(), "revoked:1: expected a key ID", "a damaged list")
    return "contradictions are refused"


def auto_tls(site):
    return ["--auto-tls", "--proxy-insecure-skip-tls-verify"]


def own_certificates(site):
    ca, key, cert = Authority(site.dir, "own"), new_key(site.dir + "/own.key"), site.dir + "/own.pem"
    replace(cert, ca.sign(key, "/CN=etcd", ["subjectAltName=IP:127.0.0.1," + ",".join(f"IP:{h.ip}" for h in site.founders)]))
    return [f"--{side}{flag}" for side in ("", "peer-")
            for flag in (f"cert-file={cert}", f"key-file={key}", f"trusted-ca-file={ca.dir}/pem")]


def securing(target, encrypt, own=lambda site: []):
    """The steps of `conclave secure`. Two members have a quorum only while they reach each other."""
    with Site(target, 2) as site:
        n1, n2 = site.founders
        proxy = site.add("app", "proxy")
        plain = [f"--cluster-encrypt={encrypt}", *own(site)]
        site.ca = Authority(site.dir, "Conclave CA 1")  # Clients name such a CA in their handshake.
        for host in site.members:
            host.write("ca.pem", site.ca.pem)
            host.certify()
            host.flags = [*plain, "--cluster-trust-dir="]
        site.run(*site.members)

        def restart(host, flags):
            host.stop()
            host.flags = flags
            site.run(host)
            for each in site.members:
                until(f"a write at {each.name}", lambda each=each: each.ctl("put", "a", "1")[0] == 0)

        for host in (n1, proxy, n2):
            restart(host, [*plain, "--cluster-securing"])
        for host in (n1, proxy, n2):
            # For n1 the change is left out, as if n2 had been off meanwhile.
            if host is n2 and encrypt == "false":
                member = re.search(rf"(\w+), \w+, {host.name},", must(host.ctl("member", "list")))[1]
                until("the new peer URL", lambda h=host, m=member: h.ctl("member", "update", m, "--peer-urls", h.peer_url)[0] == 0)
                restart(host, host.flags)  # A reboot before the file is written.
            restart(host, [])
        site.stop()
    return "each state works with the next"


@options(cases={"plain": ("false",), "encrypted": ("true",), "auto-tls": ("true", auto_tls),
                "own-certificates": ("true", own_certificates)})
def test_managed_securing(case, target):
    return securing(target, *case)
