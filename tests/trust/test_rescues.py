"""After a rightful rescue or restore, all hosts follow the survivor, and no revocation is lost."""

import gzip
import http.server
import itertools
import json
import shutil
import socket
import threading
import time

from tests.lib import expect, expect_in, options, throughout
from tests.trust.estate import NEEDS, Estate, Host, insist, needs_driver, refuses, until
from tests.trust.scenes import BACKUP, PLANTED, configure, entry, expect_refusal, prepare, prepare_proxy, split_at, take_over
from tests.trust.stand_ins import serve_readiness


@needs_driver
def test_second_survivor_of_five_gives_way():
    with Estate() as e:
        n1, n2, n3 = e.three()
        for host in (n3, e.join("n4"), e.join("n5"), n2):
            host.stop()
        take_over(e, n1)
        n2.set_clock(0)
        n2.start()
        until("n2 knows of the rescue", lambda: split_at(n2) == {("n1", True)})
        expect("whether n2 claims to go on", n1.call(n2, "sync", took_over=True)["split"], False)
        ahead_s = itertools.count(1)
        until("n2 gives way", lambda: n2.set_clock(next(ahead_s)) or not n2.has_authority())
        expect("whether n2 has fenced itself", n2.key_id() in n2.read("revoked"), True)


@needs_driver
def test_displaced_member_does_not_believe_a_mistaken_rescue():
    with Estate() as e:
        n1, n2, n3 = e.three()
        n1.stop()
        n2.cut(n3)
        take_over(e, n2)
        configure(n1, "192.0.2.1")
        n1.start()
        for _ in range(2):  # Between two announcements to n3, it has made one to n2.
            n1.call(n3, "announce", standing="settled")
            until("n3 hears of n1", lambda: "displaced_at" in entry(n3, "n1") or not n1.has_authority())
        expect("n1's CA key and revoked keys", (n1.has_authority(), n1.read("revoked")), (True, ""))


@needs_driver
def test_displaced_member_learns_of_its_removal():
    with Estate() as e:
        n1, n2, _ = e.three()
        n1.stop()
        insist(lambda: n2.ask("remove", name="n1"))
        configure(n1, "192.0.2.1")
        n1.start()
        until("n1 gives way", lambda: not n1.has_authority())


def interrupt_after_the_stop(host, command, keys):
    """The member has `keys` from its peers. systemd stops it, and does not start it again."""
    configure(host, host.address)
    run_dir = host.root / "run/conclave/conclave-run-abcdef"
    run_dir.mkdir(parents=True)
    (host.root / "data/wal").mkdir(parents=True, exist_ok=True)
    (host.root / "data/member/wal").mkdir(parents=True, exist_ok=True)
    (host.root / "data/member/wal/0000000000000000-0000000000000000.wal").touch()
    (host.root / "data/member/revoked-keys").write_text("".join(f"{key}\n" for key in keys))
    (host.root / "systemctl").write_text(f'#!/bin/sh\ncase "$*" in *stop*|*restart*) /bin/rm -r {run_dir}; exit 1;; esac\n')
    (host.root / "timeout").unlink(missing_ok=True)
    (host.root / "timeout").symlink_to(shutil.which("timeout"))
    said = host.conclave(*command, "--expel=n2,n3", "--yes", status=1)
    expect(f"whether the run directory is left after {said}", run_dir.exists(), False)


@needs_driver
def test_survivor_keeps_the_revocations_that_it_had_from_its_peers():
    with Estate() as e:
        (n1, n2, n3), app, alice = e.three(), e.join("app", "proxy"), e.client("alice")
        n1.stop()
        app.stop()
        bob = e.client("bob", at=n2)
        for host in (app, alice, bob):
            insist(lambda h=host: n2.ask("remove", name=h.name, client=h is not app))
        n2.stop()
        n3.stop()
        (n1.root / "backup.db").write_bytes(gzip.decompress(BACKUP.read_bytes()))
        interrupt_after_the_stop(n1, ("rescue", "--force"), [app.key_id(), bob.key_id()])
        interrupt_after_the_stop(n1, ("restore", "backup.db"), [alice.key_id()])
        n1.start()
        take_over(e, n1)
        refuses("removed", "app was removed", lambda: app.call(n1, "refresh"))
        late = e.join("late", "proxy")
        expect("keys that a new host accepts",
               [host for host in (app, alice, bob) if host.key_id() not in late.read("revoked")], [])
        view = n1.ask("overview")
        expect("clients", view["clients"] + view["lapsed_clients"], [])


@needs_driver
def test_survivor_hears_of_a_removal_from_a_former_member():
    with Estate() as e:
        n1, n2, n3 = e.three()
        n4 = e.join("n4")
        for host in (n1, n4):
            host.member_stays = True
            host.stop()
        insist(lambda: n2.ask("remove", name="n4"))
        n1.member_stays = False
        n3.stop()
        n4.write_registry(n4.registry() | PLANTED)
        n4.cut(n1, n2)
        n2.cut(n1)
        n4.start()
        e.force(n1)
        n1.start()
        expect("declared lost", sorted(take_over(e, n1)["removed"]), ["n2", "n3"])
        expect("the token of the removed n4", "feedf00d" in n1.read("authority/registry.json"), False)


@needs_driver
def test_hosts_do_not_stay_with_lost_members():
    with Estate() as e:
        (n1, n2, n3), app, other = e.three(), e.join("app", "proxy"), e.join("other", "proxy")
        for host in (n2, n3, app, other):
            host.stop()
        take_over(e, n1)
        standby = serve_readiness(n2, e.client_port, ("/readyz", "/proxy/health"))

        def passes_the_standby():
            (other.dir / "split").unlink(missing_ok=True)  # A probe that a stall has outlasted leaves it.
            return other.conclave("cert", "renew", "--timeout=1s")

        def waits():
            return "is split" in app.conclave("cert", "renew", "--timeout=1s", status=1)

        until("it does not wait for a standby", passes_the_standby)
        standby.shutdown()
        standby.server_close()
        with socket.create_server((n3.address, e.client_port)):
            until("it waits for a silent member", waits)
            app.set_clock(7200)
            until("it waits anew after a gap", waits)
            app.set_clock(7600)
            until("it follows", lambda: app.conclave("cert", "renew", "--timeout=1s"))
        for host in (app, other):
            expect(f"the members of {host}", host.read("members"), f"n1={n1.address}\n")


@needs_driver
def test_hosts_do_not_return_to_a_rescue_of_the_expelled():
    with Estate() as e:
        (n1, n2, n3), app = e.three(), e.join("app", "proxy")
        until("it knows all members", lambda: len(app.read("members").split()) == 3)
        for host in (n2, n3):
            host.stop()
        take_over(e, n1)
        until("it follows the rescue", lambda: app.read("members") == f"n1={n1.address}\n")
        until("it keeps a way back", lambda: json.loads(app.read("authority/former.json")).get("open"))
        n1.stop()
        n2.start()
        take_over(e, n2)
        throughout("it stays", lambda: app.read("members") == f"n1={n1.address}\n", 7)


@needs_driver
def test_hosts_return_from_the_rescue_of_a_removed_member():
    with Estate() as e:
        (n1, n2, n3), app = e.three(), e.join("app", "proxy")
        expect("whether the hosts' keys are listed", [f"{h.key_id()} " in n1.read("host-keys") for h in (n2, app)], [True, True])
        e.client("keeps-the-first-ca", at=n2)
        for host in (n2, app):
            host.stop()
        e.force(n2)  # while the member list that it knows still has it
        insist(lambda: n1.ask("remove", name="n2"))
        for host in (n1, n3):
            host.stop()
        n2.start()
        insist(lambda: n2.ask("take-over"))
        app.start()
        until("it follows the only side that runs", lambda: app.read("members") == f"n2={n2.address}\n")
        for host in (n1, n3):
            host.start()
        until("it returns", lambda: sorted(app.read("members").split()) == [f"n1={n1.address}", f"n3={n3.address}"])
        expect("the revoked members", [h for h in (n1, n2, n3) if h.key_id() in app.read("revoked")], [n2])


@options(needs=NEEDS, cases=("rotating", "finished", "backdated", "untimed"))
def test_former_members_do_not_take_hosts_back(case: str) -> None:
    """After the end of the rotation, they do not even by claiming that the removal came first."""
    with Estate(lifetime_s=600) as e:
        (n1, n2, n3), app = e.three(), e.join("app", "proxy")
        e.client("keeps-the-first-ca")
        for host in (n2, n3):
            host.stop()
        take_over(e, n1)
        if case != "rotating":
            insist(lambda: n1.ask("rotate", finish=True))
        until("it follows the rescue", lambda: app.conclave("cert", "renew") and app.read("ca.pem") == n1.read("ca.pem"))
        app.stop()
        n1.stop()
        left_at = int(time.time())
        for host in (n2, n3):
            host.start()
        until("the order can be told", lambda: time.time() > left_at + 3)
        insist(lambda: n2.ask("remove", name="n1"))
        for host in (n2, n3) if case in ("backdated", "untimed") else ():
            host.stop()
            registry = host.registry()
            registry["removals"] = {n1.key_id(): {"version": left_at - 3600}} if case == "backdated" else {}
            host.write_registry(registry)
        for host in (n2, n3):
            if not host.proc:
                host.start()
        files = [app.read(name) for name in ("members", "ca.pem", "revoked")]
        app.start()
        until("it decides", lambda: "say that they have removed n1" in app.log() or app.read("members") != files[0])
        expect("its files", [app.read(name) for name in ("members", "ca.pem", "revoked")], files)
        app.stop()
        prepare_proxy(app)
        report = json.loads(app.conclave("doctor", "--timeout=1s", "--sample=0", "-w", "json", status=None))
        expect("whether its proxy is stopped", (app.dir / "contested").exists(), case == "backdated")
        expect_in("Decide which side" if case == "backdated" else "stop those members for good", report["checks"]["former-side"]["advice"])
        # No proxy responds, as when it is pinned to the other side, so even a repeated join resets it.
        (app.root / "systemctl").write_text(f'#!/bin/sh\necho "$*" >>{app.root}/calls\n')
        token = e.token("proxy", at=n2)
        for _ in range(2):
            (app.root / "calls").write_text("")
            app.conclave("join", "--proxy", token, "--timeout=2s", status=None)
            expect_in("clean --what=state", (app.root / "calls").read_text())
        expect("the side after a join", (n1.key_id() in app.revoked(), (app.dir / "authority/former.json").exists()), (True, False))


def capture(e: Estate, host: Host, n1: Host, n2: Host, n3: Host) -> None:
    """The host misses the removal of n2, and follows its rescue. n1 and n3 are left stopped."""
    for each in (n2, host):
        each.stop()
    e.force(n2)
    insist(lambda: n1.ask("remove", name="n2"))
    removed_at = time.time()
    for each in (n1, n3):
        each.stop()
    n2.start()
    insist(lambda: n2.ask("take-over"))
    until("the order can be told", lambda: time.time() > removed_at + 2)
    until("it follows", lambda: host.conclave("cert", "renew", status=None) and host.read("members") == f"n2={n2.address}\n")


@options(needs=NEEDS, cases=("former", "rescued"))
def test_host_that_cannot_return_serves_neither_side(case: str) -> None:
    """The case is the side that it joins in the end."""
    with Estate(lifetime_s=600) as e:
        (n1, n2, n3), app = e.three(), e.join("app", "proxy")
        capture(e, app, n1, n2, n3)
        insist(lambda: n2.ask("rotate", finish=True))
        until("it sees the end of the rotation", lambda: app.conclave("cert", "renew") and app.read("ca.pem") == n2.read("ca.pem"))
        n2.cut(n1, n3)
        if case == "former":  # The rescued member has left its side, and has joined it with another key.
            n2.stop()
            (app.dir / "host-keys").write_text(app.read("host-keys").replace(n2.key_id(), "0" * 64))
        for host in (n1, n3, app):
            host.start()
        remedy = "run `conclave join` here with a token of the rightful one"
        until("it gives up", lambda: remedy in app.log())
        app.stop()
        for host in (n1, n3):
            host.stop()
        if not n2.proc:
            n2.start()
        app.conclave("cert", "renew")
        expect("its side, and whether it still refuses", (app.read("members"), (app.dir / "contested").exists()), (f"n2={n2.address}\n", True))
        prepare_proxy(app)
        expect_in(remedy, " ".join(app.conclave("status", "--timeout=1s", status=None).split()))
        expect_in(remedy, app.conclave("doctor", "--timeout=1s", "--sample=0", "-w", "json", status=None))
        for host in (n1, n3):
            host.start()
        (app.root / "systemctl").write_text("#!/bin/sh\n")
        token = e.token("proxy", at=n1 if case == "former" else n2)
        expect_in("Stopping the proxy, which serves neither side", app.conclave("join", "--proxy", token, "--timeout=3s", status=None))
        expect("the revoked members", [h for h in (n1, n2, n3) if h.key_id() in app.revoked()], [n2] if case == "former" else [n1, n3])
        expect("what is left of the conflict", [name for name in ("contested", "authority/former.json") if (app.dir / name).exists()], [])


def join_side(e: Estate, host: Host, member: Host) -> None:
    host.raft = member.raft
    with e.lock:
        e.add_member(host.peer_url, member.raft, name=host.name)
    host.start()
    until(f"{host} has the CA key", host.has_authority)


@options(needs=NEEDS, cases=("second", "list-is-full"))
def test_further_rescues_do_not_hide_the_first_members(case: str) -> None:
    with Estate(lifetime_s=600) as e:
        (n1, n2, n3), app = e.three(), e.join("app", "proxy")
        capture(e, app, n1, n2, n3)
        heir, other = Host(e, "heir"), Host(e, "other")
        for host in (heir, other):
            insist(lambda h=host: h.enroll(e.token("standby", at=n2)))
            join_side(e, host, n2)
        until("it knows all three", lambda: app.conclave("cert", "renew") and len(app.read("members").split()) == 3)
        for host in (n2, other):
            host.stop()
        heir.raft = {key: m for key, m in heir.raft.items() if m["peerURLs"] == [heir.peer_url]}
        insist(lambda: heir.ask("take-over"))
        if case == "list-is-full":
            first = json.loads(app.read("authority/former.json"))
            sides = [first] + [first | {"members": {f"gone{i}": n2.address}} for i in range(15)]
            (app.dir / "authority/former.json").write_text(json.dumps(sides[-1] | {"earlier": sides[:-1]}))
        until("it follows again", lambda: app.conclave("cert", "renew") and app.read("members") == f"heir={heir.address}\n")
        heir.cut(n1, n3)
        for host in (n1, n3, app):
            host.start()
        until("it leaves that side", lambda: (app.dir / "contested").exists() or "n1=" in app.read("members"))


@needs_driver
def test_standby_that_has_joined_a_removed_member_reports_it() -> None:
    with Estate(lifetime_s=600) as e:
        (n1, n2, n3), standby = e.three(), e.join("s1", "standby")
        capture(e, standby, n1, n2, n3)
        n2.cut(n1, n3)
        join_side(e, standby, n2)
        for host in (n1, n3):
            host.start()
        claim = "have removed n2 before this host followed its rescue or restore and became a member there"
        until("it hears of the removal", lambda: claim in standby.log())
        expect("its CA key, and whether its proxy is stopped", (standby.has_authority(), (standby.dir / "contested").exists()), (True, True))
        prepare(standby)
        expect_in(claim, " ".join(standby.conclave("status", "--timeout=1s", status=None).split()))
        report = json.loads(standby.conclave("doctor", "--timeout=1s", "--sample=0", "-w", "json", status=None))
        expect_in("run `conclave leave` here", report["checks"]["former-side"]["advice"])
        insist(lambda: standby.enroll(e.token("standby", at=n2)))
        expect("what is left of the conflict", [name for name in ("contested", "authority/former.json") if (standby.dir / name).exists()], [])


@needs_driver
def test_informed_member_without_a_quorum_keeps_a_host() -> None:
    with Estate() as e:
        (n1, n2, n3), app = e.three(), e.join("app", "proxy")
        for host in (n2, app):
            host.stop()
        e.force(n2)
        insist(lambda: n1.ask("remove", name="n2"))
        n3.stop()
        n2.cut(n1)
        n2.start()
        insist(lambda: n2.ask("take-over"))
        shutil.copytree(app.dir, app.root / "uninformed")
        for _ in range(12):  # It begins with a random member.
            shutil.copytree(app.root / "uninformed", app.dir, dirs_exist_ok=True)
            app.conclave("cert", "renew")
            expect("the revoked members", [h for h in (n1, n2, n3) if h.key_id() in app.revoked()], [n2])


def split_off(e: Estate, rescued: Host, *hosts: Host, takes_over: bool = True) -> None:
    """The hosts know all three members, and their trustds are stopped before they can hear of the rescue."""
    for host in hosts:
        until(f"{host} knows all members", lambda h=host: len(h.read("members").split()) == 3)
        host.stop()
    e.isolate(rescued)
    e.force(rescued)
    if takes_over:
        take_over(e, rescued)
    for host in hosts:
        (host.root / "cuts" / f"{rescued.address}:{e.port}").unlink()


@options(needs=NEEDS, cases=("proxy", "standby"))
def test_commands_stay_on_their_side_of_a_split(case: str) -> None:
    with Estate() as e:
        (n1, n2, n3), app = e.three(), e.join("app", case)
        split_off(e, n1, app)
        # Each request begins with a random member.
        expect("whether n1 responds", "n1" in {app.ask("overview")["responder"] for _ in range(30)}, False)
        expect("the numbers of members", {len(insist(lambda: app.ask("members"))["members"]) for _ in range(30)}, {3})
        app.drive("find-members", json.dumps({host.name: host.address for host in (n1, n2, n3)}))
        expect("its members after the search of `renumber`", len(app.read("members").split()), 3)
        app.cut(n2, n3)
        refuses("unreachable", "no member on this host's side responds", lambda: app.ask("overview"))
        until("it notes the split", lambda: note_split(e, app, n2))
        for operation in ("overview", "leave"):
            refuses("unreachable", "no member on this host's side responds", lambda o=operation: app.ask(o))
        expect("whether the rescued side has revoked it", app.key_id() in n1.revoked(), False)


def note_split(e: Estate, host: Host, member: Host) -> bool:
    """Lets the host reach the member for one renewal."""
    (host.root / "cuts" / f"{member.address}:{e.port}").unlink()
    host.conclave("cert", "renew", status=None)
    host.cut(member)
    return (host.dir / "split").exists()


@needs_driver
def test_member_does_not_take_the_other_side_for_its_cluster() -> None:
    """`leave` would take the code `removed` for its success."""
    with Estate() as e:
        n1, n2, _ = e.three()
        n2.member_stays = True
        split_off(e, n1, n2)
        expect("the responders", {n2.ask("overview")["responder"] for _ in range(30)}, {"n3"})


@options(needs=NEEDS, cases=("after-take-over", "before-take-over", "grown"))
def test_member_does_not_leave_through_the_rescued_member(case: str) -> None:
    """If the old cluster has grown, the rescued member has revoked only a minority of its members."""
    with Estate() as e:
        n1, n2, n3 = e.three()
        n2.member_stays = True
        split_off(e, n1, n2, takes_over=case != "before-take-over")
        others = [n3]
        if case == "grown":
            n2.start()
            others.append(e.join("n4", token=e.token(at=n3)))
            until("n2 knows n4", lambda: "n4=" in n2.read("members"))
            n2.stop()
        n2.cut(*others)
        prepare(n2)
        expect_refusal(n2, "leave --timeout=1s", "on this host's side", "conclave leave --force")
        expect("whether n1 has revoked it", n2.key_id() in n1.revoked(), case != "before-take-over")


@needs_driver
def test_member_moves_during_a_split() -> None:
    with Estate() as e:
        n1, n2, n3 = e.three()
        n2.member_stays = True
        split_off(e, n1, n2)
        expect("the meeting", n2.drive("meet", "{}"), {"majority": True})
        n2.cut(n3)
        refuses("unreachable", "on this host's side", lambda: n2.drive("meet", "{}"))


class Proxy(http.server.BaseHTTPRequestHandler):
    def do_GET(self) -> None:
        self.send_response(self.server.status)
        self.end_headers()
        self.wfile.write(b'{"message":"no member responds"}\n')

    def log_message(self, *_) -> None:
        pass


@options(needs=NEEDS, cases=("after-take-over", "before-take-over"))
def test_renumber_does_not_leave_working_members(case: str) -> None:
    with Estate() as e:
        (n1, n2, n3), app = e.three(), e.join("app", "proxy")
        split_off(e, n1, app, takes_over=case == "after-take-over")
        until("n1 lists only itself", lambda: n1.read("members") == f"n1={n1.address}\n")
        prepare_proxy(app)
        with http.server.HTTPServer((app.address, e.client_port), Proxy) as proxy:
            proxy.status = 503
            threading.Thread(target=proxy.serve_forever, args=(0.1,), daemon=True).start()
            said = app.conclave("renumber", f"n1={n1.address}", "--timeout=1s", status=1)
            proxy.status = 200
            result = app.conclave("renumber", f"n1={n1.address}", status=None)
            proxy.shutdown()
        expect_in("waiting for the local proxy: no member responds", said)
        expect_in("app reaches the cluster", result)
        expect(f"whether {result!r} reports a split", "the cluster is split" in result, case == "after-take-over")
        expect("its members, and their revoked keys", (len(app.read("members").split()), app.revoked() & {n2.key_id(), n3.key_id()}), (3, set()))


@needs_driver
def test_renumber_finds_the_rescued_member_after_a_split() -> None:
    with Estate() as e:
        (n1, n2, n3), app = e.three(), e.join("app", "proxy")
        split_off(e, n1, app)
        for host in (n2, n3):
            host.stop()
        (app.dir / "split").touch()
        (app.dir / "members").write_text(app.read("members").replace(f"n1={n1.address}", "n1=127.0.22.9"))  # n1 has moved since.
        plan = json.dumps({"n1": n1.address})
        for remedy in ("five minutes", "conclave join"):
            refuses("unreachable", remedy, lambda: app.drive("find-members", plan))
        app.set_clock(400)
        app.drive("find-members", plan)
        expect("its members", app.read("members"), f"n1={n1.address}\n")


@needs_driver
def test_command_follows_a_rightful_rescue_once() -> None:
    """Later commands then do not wait for the lost members."""
    with Estate() as e:
        (n1, n2, n3), app = e.three(), e.join("app", "proxy")
        split_off(e, n1, app)
        for host in (n2, n3):
            host.stop()
        refuses("unreachable", "follows the rescued member by itself", lambda: app.ask("overview"))
        expect("its members after a report", len(app.read("members").split()), 3)
        expect("the members", [m["name"] for m in insist(lambda: app.ask("members"))["members"]], ["n1"])
        expect("its members", app.read("members"), f"n1={n1.address}\n")
