"""What a removed host has forged or rescued keeps no connection and no proxy. The tests play the trust daemon."""

import contextlib
import fcntl
import glob
import http.client
import json
import os
import re
import shutil
import ssl
import threading
import urllib.error
import urllib.request
from collections.abc import Iterator

import grpc
from etcd3.etcdrpc import rpc_pb2 as pb
from etcd3.etcdrpc import rpc_pb2_grpc as stubs

from tests.cluster.shared.managed_hosts import Authority, Host, Site, replace
from tests.lib import expect, options, throughout, until
from tests.lib.harness import WITHOUT_RETRIES, Target


def is_closed(connection: ssl.SSLSocket) -> bool:
    connection.settimeout(0.2)
    try:
        return connection.recv(4096) == b""
    except TimeoutError:
        return False
    except (ConnectionError, ssl.SSLError):
        return True


def test_dropping_a_ca_closes_its_connections(target: Target) -> None:
    with Site(target, 1) as site, contextlib.ExitStack() as stack:
        n1, app, upgraded = site.founders[0], site.add("app", "proxy"), site.add("upgraded", "proxy")
        member, client = site.add("forged", "member"), site.add("root", "client")
        site.list_keys(n1, app, upgraded)
        upgraded.certify("member")
        old, new = site.ca, Authority(site.dir, "second")
        site.ca = new
        n1.certify(chain=old.cross_sign(new))
        renewed = site.add("renewed", "client")
        n1.write("ca.pem", old.pem + new.pem)
        site.run(n1)

        def watch(caller: Host) -> ssl.SSLSocket:
            connection = stack.enter_context(caller.connect(n1, site.client_port))
            connection.sendall(b"GET /v2/keys/never?wait=true HTTP/1.1\r\nHost: localhost\r\n\r\n")
            expect("the start of a watch", connection.recv(4096)[:12], b"HTTP/1.1 200")
            return connection

        def greet(caller: Host) -> ssl.SSLSocket:
            connection = stack.enter_context(caller.connect(n1, site.peer_port))
            connection.sendall(b"CNVP\1\0\0\0" + bytes(36))
            expect("the response to a member's header", connection.recv(4096)[:4], b"CNVP")
            return connection

        kept = {"an enrolled host": watch(app), "a client of the new CA": watch(renewed)}
        closed = {"a client": watch(client), "a forged member": greet(member), "a proxy's key as a member": greet(upgraded)}
        n1.write("ca.pem", new.pem)
        for name, connection in closed.items():
            until(f"the connection of {name} is closed", lambda c=connection: is_closed(c))
        expect("other closed connections", [name for name, connection in kept.items() if is_closed(connection)], [])
        site.stop()


def value_at(proxy: Host) -> str:
    return proxy.ctl("--command-timeout=1s", "get", "side", "--consistency=s", "--print-value-only")[1].strip()


def split(site: Site, proxy: Host) -> tuple[Host, Host, Host]:
    """n2 is removed while it is down, and then rescued. The proxy has missed that, and only n2 runs."""
    n1, n2, n3 = site.founders
    proxy.write("members", "".join(f"{h.name}={h.ip}\n" for h in site.founders).encode())
    site.run(n1, n2, n3, proxy)
    until("a write", lambda: proxy.ctl("put", "side", "real")[0] == 0)
    for host in site.founders:  # Each has applied the write.
        host.wait_healthy()
    listed = json.loads(n1.ctl("member", "list", "-w", "json")[1])["members"]
    for host in proxy, n2:
        host.stop()
    until("n2 is removed", lambda: n1.ctl("member", "remove", next(f"{m['ID']:x}" for m in listed if m["name"] == "n2"))[0] == 0)
    for host in n1, n3:
        host.stop()
    n2.flags = ["--force-new-cluster"]
    site.run(n2)
    until("a write at n2", lambda: n2.ctl("put", "side", "rescued")[0] == 0)
    return n1, n2, n3


@options(cases=("member", "application"))
def test_captured_proxy_returns(case: str, target: Target) -> None:
    with Site(target, 3) as site:
        proxy = site.add("app", "proxy")
        n1, n2, n3 = split(site, proxy)
        if case == "member":
            proxy.write("host.json", json.dumps({"role": "member", "address": n3.ip}).encode())
        proxy.launch()
        until("the proxy follows the only side that runs", lambda: value_at(proxy) == "rescued")
        if case == "member":
            n3.launch()
            until("the proxy returns to its member, which has no quorum", lambda: value_at(proxy) == "real")
            throughout("it stays there", lambda: value_at(proxy) != "rescued", 7)
        else:
            site.run(n1, n3)
            proxy.write("members", f"n1={n1.ip}\nn3={n3.ip}\n".encode())
            proxy.revoke(n2)
            until("the proxy returns", lambda: value_at(proxy) == "real")
        site.stop()


@options(cases=("pinned", "reset"))
def test_proxy_does_not_follow_a_member_that_its_host_no_longer_lists(case: str, target: Target) -> None:
    """As after a replacement, the host's key is not revoked. The proxy's own list still has it."""
    with Site(target, 3) as site:
        proxy = site.add("app", "proxy")
        n1, n2, n3 = split(site, proxy)
        proxy.write("members", f"n1={n1.ip}\nn3={n3.ip}\n".encode())
        if case == "reset":
            (pin,) = glob.glob(f"{proxy.dir}/**/proxy/cluster", recursive=True)
            os.unlink(pin)
        proxy.launch()
        proxy.wait_log("incarnation")
        throughout("it does not follow", lambda: value_at(proxy) != "rescued", 8)  # An outage lasts five seconds.
        site.run(n1, n3)
        until("it serves the others", lambda: value_at(proxy) == "real")
        site.stop()


def test_contested_proxy_serves_nothing(target: Target) -> None:
    remedy, done = "run `conclave join`", threading.Event()

    def stay_open(request: object) -> Iterator[object]:
        yield request
        done.wait()

    def expect_refusal(what: str, call: grpc.Future) -> None:
        expect(what, (call.code(), remedy in call.details()), (grpc.StatusCode.UNAVAILABLE, True))

    with Site(target, 1) as site, contextlib.ExitStack() as stack:
        n1, app = site.founders[0], site.add("app", "proxy")
        site.run(n1, app)
        stack.callback(done.set)
        client = stack.enter_context(app.client(WITHOUT_RETRIES))
        leases = stubs.LeaseStub(client.channel)
        leases.LeaseGrant(pb.LeaseGrantRequest(ID=1, TTL=600), timeout=30)
        create = pb.WatchRequest(create_request=pb.WatchCreateRequest(key=b"a"))
        streams = [stubs.WatchStub(client.channel).Watch(stay_open(create), timeout=30),
                   leases.LeaseKeepAlive(stay_open(pb.LeaseKeepAliveRequest(ID=1)), timeout=30)]
        for stream in streams:
            next(stream)
        wait = stack.enter_context(urllib.request.urlopen(f"http://{app.address}/v2/keys/a?wait=true", timeout=30))
        app.write("contested", b"")
        for stream in streams:
            with contextlib.suppress(grpc.RpcError):
                next(stream)
            expect_refusal("an open stream", stream)
        with contextlib.suppress(ConnectionError, http.client.IncompleteRead):
            expect("the rest of a v2 wait", wait.read(), b"")
        app.wait_log(remedy)
        app.stop()
        app.launch()
        until("it refuses after a restart", lambda: remedy in app.ctl("put", "a", "b", "--command-timeout=1s")[1])
        for path in ("/readyz", "/v2/keys/a"):
            try:
                status, text = urllib.request.urlopen(f"http://{app.address}{path}", timeout=30).status, ""
            except urllib.error.HTTPError as error:
                status, text = error.code, error.read().decode()
            expect(path, (status, remedy in text), (503, True))
        expect("what was written", n1.ctl("get", "a"), (0, ""))
        os.unlink(app.trust + "/contested")
        app.wait_healthy()
        site.stop()


def test_contested_standby_is_not_promoted(target: Target) -> None:
    with Site(target, 1) as site:
        n1, standby = site.founders[0], site.add("s1", "standby")
        site.run(n1)
        standby.write("contested", b"")
        standby.launch()
        standby.wait_log("connected to the member")
        throughout("it does not offer itself", lambda: "a standby is available" not in n1.log(), 2)
        os.unlink(standby.trust + "/contested")
        n1.wait_log("a standby is available")
        standby.write("contested", b"")
        expect("the addition", n1.ctl("member", "add", "s1", "--learner", "--peer-urls", standby.peer_url)[0], 0)
        throughout("it does not follow the call", lambda: "has added this standby" not in standby.log(), 4)
        os.unlink(standby.trust + "/contested")
        standby.wait_log("has added this standby")
        site.stop()


def test_held_key_is_refused_before_stored_applies_the_removal(target: Target) -> None:
    with Site(target, 3) as site:
        n1, n2, n3 = site.founders
        n1.flags = ["--child-watchdog-timeout=1h"]
        site.list_keys(n1, n2, n3)
        site.run(n1, n2, n3)

        def is_served(caller: Host) -> bool:
            return caller.request(n1, site.peer_port, "/members") is not None

        until("n1 knows all names", lambda: "unstarted" not in n1.ctl("member", "list")[1])
        ids = {m["name"]: f"{m['ID']:x}" for m in json.loads(n1.ctl("member", "list", "-w", "json")[1])["members"]}
        until("n3 leads", lambda: any(host.ctl("move-leader", ids["n3"])[0] == 0 for host in site.founders))
        n3.revoke(n2)
        n1.wait_log("reports the key of n2 as revoked")
        expect("n1 serves n2's key", is_served(n2))
        n2.stop()
        stored = n1.pause(["stored"])
        until("n2 is removed", lambda: n3.ctl("member", "remove", ids["n2"])[0] == 0)
        until("n1 refuses n2's key", lambda: not is_served(n2))
        expect("n1 still lists n2", n2.ip in n3.request(n1, site.peer_port, "/members").text)
        n1.resume(stored)
        site.stop()


def test_relayed_key_of_a_member_waits_for_its_removal(target: Target) -> None:
    with Site(target, 3) as site:
        n1, n2, n3 = site.founders
        client = site.add("alice", "client")
        site.list_keys(n1, n2, n3)
        site.run(n1, n2, n3)

        def is_served(caller: Host) -> bool:
            return caller.request(n1, site.client_port, "/version") is not None

        until("n1 knows all names", lambda: "unstarted" not in n1.ctl("member", "list")[1])
        listed = json.loads(n1.ctl("member", "list", "-w", "json")[1])["members"]
        ids = {m["name"]: f"{m['ID']:x}" for m in listed}
        # Keys travel through the leader, which cannot be the member that n3 refuses.
        until("n3 leads", lambda: any(host.ctl("move-leader", ids["n3"])[0] == 0 for host in site.founders))
        n3.revoke(n2, client)
        until("n1 has the keys", lambda: not is_served(client))
        expect("n1 serves n2's key", is_served(n2))
        n2.stop()
        until("n2 is removed", lambda: n1.ctl("member", "remove", ids["n2"])[0] == 0)
        until("n1 refuses n2's key", lambda: not is_served(n2))
        site.stop()


def serves(site: Site, member: Host, caller: Host) -> bool:
    return caller.request(member, site.client_port, "/version") is not None


def remove(asked: Host, name: str) -> None:
    def find() -> str:
        listed = json.loads(asked.ctl("member", "list", "-w", "json")[1])["members"]
        return next((f"{m['ID']:x}" for m in listed if m.get("name") == name), "")

    member_id = until(f"{asked.name} knows {name}", find)
    until(f"{name} is removed", lambda: asked.ctl("member", "remove", member_id)[0] == 0 or not find())


@options(cases=("sent", "taken"))
def test_revocations_of_a_removed_member_neither_last_nor_spread(case: str, target: Target) -> None:
    """In the case `taken`, the absent member has the key already, as from a removed member that passed for its leader."""
    with Site(target, 4) as site:
        n1, n2, absent, removed = site.founders
        alice, bob = site.add("alice", "client"), site.add("bob", "client")
        site.run(*site.founders)
        for host in absent, removed:
            host.stop()
        shutil.copytree(removed.data_dir, removed.dir + "/old")
        site.run(removed)
        remove(n1, removed.name)
        for host in n1, n2:
            host.stop()
        removed.stop()
        shutil.rmtree(removed.data_dir)
        shutil.move(removed.dir + "/old", removed.data_dir)
        if case == "taken":
            replace(absent.data_dir + "/member/revoked-keys", alice.key_id.encode() + b"\n")
            with open(absent.data_dir + "/member/raftd.lock") as lock:
                fcntl.flock(lock, fcntl.LOCK_EX)  # raftd waits for it.
                absent.launch()
                until("the absent member runs", lambda: serves(site, absent, bob))
                expect("whether it serves alice before raftd runs", serves(site, absent, alice), False)
        else:
            removed.revoke(alice)
            removed.launch()
            absent.launch()
            until("the absent member has had a Raft message", lambda: serves(site, absent, bob) and re.search(
                r"^etcd_network_peer_received_bytes_total\S* [1-9]", bob.request(absent, site.client_port, "/metrics").text, re.M))
            removed.stop()
        site.run(n1, n2)
        until("the absent member has the removal", lambda: absent.healthy() and removed.name not in absent.ctl("member", "list")[1])
        for member in n1, n2, absent:
            until(f"{member.name} serves alice", lambda m=member: serves(site, m, alice))
        site.stop()


def test_member_that_is_elected_before_it_applies_a_removal_spreads_no_key(target: Target) -> None:
    """It has the key from the removed member, as after a stall in which it still led."""
    with Site(target, 4) as site:
        n1, n2, stalled, removed = site.founders
        alice, bob = site.add("alice", "client"), site.add("bob", "client")
        stalled.flags = ["--child-watchdog-timeout=1h"]
        site.run(*site.founders)
        own_id = json.loads(n1.ctl("endpoint", "status", "-w", "json")[1])[0]["Status"]["header"]["member_id"]
        until("n1 leads", lambda: any(host.ctl("move-leader", f"{own_id:x}")[0] == 0 for host in site.founders))
        until("n1 knows all names", lambda: "unstarted" not in n1.ctl("member", "list")[1])
        removed.stop()  # So the removal is not committed without the stalled member.
        stalled.pause(["stored"])
        remove(n1, removed.name)
        for host in n1, n2, stalled:
            host.destroy()
        replace(stalled.data_dir + "/member/revoked-keys", f"{alice.key_id}\n{bob.key_id}\n".encode())
        n2.revoke(bob)
        n2.flags = ["--election-timeout=50000"]
        n1.flags = n2.flags
        site.run(n1, n2, stalled)
        for member in n1, n2, stalled:
            until(f"{member.name} refuses bob", lambda m=member: not serves(site, m, bob))
            until(f"{member.name} serves alice", lambda m=member: serves(site, m, alice))
        site.stop()


def test_leader_passes_a_key_on_only_with_a_quorum(target: Target) -> None:
    """Without one, it may be deposed, and the sender removed."""
    with Site(target, 6) as site:
        leader, sender, follower, *others = site.founders
        alice = site.add("alice", "client")
        leader.flags = ["--election-timeout=50000"]
        site.run(*site.founders)
        own_id = json.loads(leader.ctl("endpoint", "status", "-w", "json")[1])[0]["Status"]["header"]["member_id"]
        until("n1 leads", lambda: any(host.ctl("move-leader", f"{own_id:x}")[0] == 0 for host in site.founders))
        paused = [(host, host.pause(["raftd"])) for host in others]
        sender.revoke(alice)
        until("the leader refuses the key", lambda: not serves(site, leader, alice))
        throughout("the follower serves it", lambda: serves(site, follower, alice), 1)
        for host, pids in paused:
            host.resume(pids)
        until("the follower refuses it", lambda: not serves(site, follower, alice))
        leader.stop()  # It would wait for its long election timeout if its successor stopped too.
        site.stop()


def test_member_that_missed_a_removal_loses_its_connections(target: Target) -> None:
    with Site(target, 3) as site:
        n1, n2, n3 = site.founders
        site.list_keys(n1, n2, n3)
        site.run(n1, n2, n3)
        old, new = site.ca, Authority(site.dir, "second")
        for host in n1, n2:
            host.write("admitted", "".join(f"{h.key_id} member {h.name}\n" for h in (n1, n2)).encode() + new.pem)
            host.write("host-keys", f"{n1.key_id} member n1\n{n2.key_id} member n2\n{n3.key_id} absent n3\n".encode())
        until("n3 passes no write on", lambda: n3.ctl("--command-timeout=1s", "put", "a", "1")[0] != 0)
        until("the others serve", lambda: n1.ctl("put", "a", "2")[0] == 0)
        expect("a write at n3 meanwhile", n3.ctl("--command-timeout=1s", "put", "a", "3")[0] != 0)
        site.ca = new
        for host in site.founders:
            host.write("ca.pem", old.pem + new.pem)
        n3.certify(chain=old.cross_sign(new))
        until("n3 takes part with a certificate of the new CA", n3.healthy)
        site.stop()
