"""What join, renumber and cert issue refuse, change or warn of. The local member's responses are given."""

import contextlib
import gzip
import http.server
import ipaddress
import json
import os
import re
import shlex
import shutil
import socketserver
import ssl
import subprocess
import threading
from functools import partial

from tests.lib import expect, expect_in, options
from tests.lib.network import enter_namespaces
from tests.trust.estate import NEEDS, Estate, Host, insist, leads_to, needs_driver, refuses, until
from tests.trust.scenes import BACKUP, clone, entry, expect_refusal, prepare, prepare_proxy, split_at, take_over
from tests.trust.stand_ins import serve_readiness, serves

GONE = "203.0.113.1"  # No machine can bind it.


@contextlib.contextmanager
def member_responds(host, pages):
    class Handler(http.server.BaseHTTPRequestHandler):
        def do_GET(self):
            self.rfile.read(int(self.headers.get("Content-Length", 0)))
            body = json.dumps(pages.get(self.path, {}), default=lambda page: page()).encode()
            self.send_response(200 if self.path in pages else 404)
            self.send_header("Content-Length", str(len(body)))
            self.end_headers()
            self.wfile.write(body)

        do_POST = do_GET

        def log_message(self, *_):
            pass

    path = host.root / "run/conclave/admin.sock"
    path.parent.mkdir(parents=True, exist_ok=True)
    with socketserver.ThreadingUnixStreamServer(str(path), Handler) as server:
        threading.Thread(target=server.serve_forever, args=(0.1,), daemon=True).start()
        try:
            yield pages
        finally:
            server.shutdown()
            path.unlink()


def view_of_n1(connected, leader="1"):
    return {"/conclave/view": {"id": "1", "leader": leader, "members": [
        {"id": str(i), "name": f"n{i}", "connected": i in connected} for i in (1, 2, 3)]}}


@needs_driver
def test_join_spares_a_quorum_that_a_rescue_has_revoked():
    with Estate() as e:
        n1, n2, _ = e.three()
        e.isolate(n2)
        e.force(n2)
        n2.ask("take-over")
        token = e.token(at=n2)
        n1.stop()
        prepare(n1)
        (n1.root / "cuts" / f"{n2.address}:{e.port}").unlink()
        with member_responds(n1, view_of_n1({1, 3})) as pages:
            said = expect_refusal(n1, f"join {token} --timeout=5s", "still has a quorum", "stop its members first")
            expect(f"whether {said!r} spells out a command", "`" in said, False)
            pages |= view_of_n1({1}, leader="")
            expect("whether it asks without a quorum", "They will be deleted" in n1.conclave("join", token, status=1), True)


class QuietFiles(http.server.SimpleHTTPRequestHandler):
    def log_message(self, *_):
        pass


def prepare_restore(host):
    (host.root / "backup.db").write_bytes(gzip.decompress(BACKUP.read_bytes()))


@needs_driver
def test_commands_and_hosts_heed_a_split():
    with Estate() as e:
        (n1, n2, n3), app = e.three(), e.join("app", "proxy")
        token, app_token = e.token(), e.token("proxy")
        app.stop()
        e.isolate(n3)
        take_over(e, n3)
        e.heal()
        until("all members know", lambda: all(split_at(host) for host in (n1, n2, n3)))
        for host, other in ((n3, "n[12]"), (n1, "n3")):
            prepare(host)
            (host.root / "systemctl").write_text("#!/bin/sh\necho active\n")
            said = expect_refusal(host, f"join {token} --timeout=5s", "the cluster is split")
            expect(f"whether {said!r} names the other side", bool(re.search(f"the side of {other}", said)), True)
        prepare_restore(n3)
        expect_refusal(n3, "restore backup.db --timeout=1s", "n2: it is a member of the former cluster", "add --expel")
        app.cut(n3)
        prepare_proxy(app)
        (app.root / "readyz").touch()
        with http.server.HTTPServer((app.address, e.client_port), partial(QuietFiles, directory=app.root)) as proxy:
            threading.Thread(target=proxy.serve_forever, args=(0.1,), daemon=True).start()
            said = app.conclave("join", "--proxy", app_token, "--timeout=20s", status=None)
            proxy.shutdown()
        expect(f"what {said!r} says", ("app is a proxy" in said, "not on the side of n3" in said), (True, True))
        # The restart of one member does not take a host to the other side.
        (app.root / "cuts" / f"{n3.address}:{e.port}").unlink()
        until("the hosts have noted the split", lambda: app.conclave("cert", "renew", status=None) and
              all((host.dir / "split").exists() for host in (app, n1, n2)))
        n1.stop()
        n2.stop()
        expect("whether it stays during an outage", "is split" in app.conclave("cert", "renew", "--timeout=1s", status=1), True)
        app.set_clock(400)
        app.conclave("cert", "renew", "--timeout=1s")
        expect("the side after five minutes",
               (app.read("members"), (app.dir / "split").exists()), (f"n3={n3.address}\n", False))
        n1.start()
        n2.start()
        (app.root / "systemctl").write_text(f'#!/bin/sh\necho "$*" >>{app.root}/calls\n')
        for _ in range(2):
            with http.server.HTTPServer((app.address, e.client_port), partial(QuietFiles, directory=app.root)) as proxy:
                threading.Thread(target=proxy.serve_forever, args=(0.1,), daemon=True).start()
                app.conclave("join", "--proxy", app_token, "--timeout=60s")
                proxy.shutdown()
            expect("how often its proxy has forgotten its cluster",
                   (app.root / "calls").read_text().count("clean --what=state"), 1)
        expect("whether it is back", f"n1={n1.address}" in app.read("members"), True)
        # The members stay the same, as for a host that was off while they joined the other side.
        app.cut(n3)
        (app.dir / "split").touch()
        insist(lambda: n1.ask("rotate"))
        until("a new CA ends the split", lambda: app.conclave("cert", "renew", status=None) and not (app.dir / "split").exists())
        # It knows the only member of the other side, and its proxy still serves.
        e.heal()
        with http.server.HTTPServer((app.address, e.client_port), partial(QuietFiles, directory=app.root)) as proxy:
            threading.Thread(target=proxy.serve_forever, args=(0.1,), daemon=True).start()
            app.conclave("join", "--proxy", e.token("proxy", at=n3), "--timeout=60s")
            proxy.shutdown()
        expect("its members and the resets of its pin",
               (app.read("members"), (app.root / "calls").read_text().count("clean --what=state")), (f"n3={n3.address}\n", 2))


@needs_driver
def test_restore_without_the_ca_key_names_the_running_members():
    with Estate() as e:
        app = e.join("app", "proxy")
        app.stop()
        prepare_proxy(app)
        prepare_restore(app)
        said = expect_refusal(app, "restore backup.db", "n1", "a second cluster")
        expect(f"whether {said!r} leads around the guard", "leave --force" in said, False)
        e.first.stop()
        expect_refusal(app, "restore backup.db --expel=n1", "leave --force")


@needs_driver
def test_rescue_starts_both_units_and_shows_whom_it_expels():
    with Estate() as e:
        n1, _, n3 = e.three()
        n1.stop()
        n3.stop()
        prepare(n1)
        (n1.root / "data/member/wal").mkdir(parents=True)
        (n1.root / "data/member/wal/0000000000000000-0000000000000000.wal").touch()
        (n1.root / "systemctl").write_text(f'#!/bin/sh\necho "$*" >>{n1.root}/calls\n')
        said = n1.conclave("rescue", "--expel=n2,n3,n9", status=None)
        phrases = ("n2: does not respond as a member (", "--expel names n9", "start one at a time", "No other member responds")
        expect(said, [phrase in said for phrase in phrases], [True, True, True, False])
        expect("whether it has started conclave-trust", "conclave-trust" in (n1.root / "calls").read_text(), True)


@needs_driver
def test_removed_host_is_refused_before_any_change():
    with Estate() as e:
        n1, _, n3 = e.three()
        n3.stop()
        insist(lambda: n1.ask("remove", name="n3"))
        prepare(n3)
        prepare_restore(n3)
        wal = n3.root / "data/member/wal/0000000000000000-0000000000000000.wal"
        wal.parent.mkdir(parents=True)
        wal.touch()
        for command, phrase in (("rescue --force --expel=n1,n2", "says that n3 was removed"),
                                ("restore backup.db --expel=n1,n2", "says that n3 was removed"),
                                ("leave --keep-proxy", "`conclave join --proxy`")):
            expect_refusal(n3, f"{command} --timeout=10s", phrase)
            expect(f"whether the data is in place after {command}", wal.exists(), True)


@needs_driver
def test_removed_host_is_refused_by_a_standby_after_the_rotation():
    with Estate() as e:
        (n1, n2, n3), spare = e.three(), e.join("spare", "standby")
        until("n3 knows the standby", lambda: spare.key_id() in n3.registry()["hosts"])
        n3.stop()
        insist(lambda: n1.ask("remove", name="n3"))
        until("the standby's chain no longer leads to the first CA", lambda: not leads_to(spare.read("host.pem"), n3.read("ca.pem")))
        for host in (n1, n2):
            host.stop()
        prepare(n3)
        prepare_restore(n3)
        wal = n3.root / "data/member/wal/0000000000000000-0000000000000000.wal"
        wal.parent.mkdir(parents=True)
        wal.touch()
        with serves(spare, {}):
            for command in "rescue --force", "restore backup.db":
                expect_refusal(n3, f"{command} --expel=n1,n2 --timeout=10s", "spare: it has a CA that this host does not know")


@needs_driver
def test_join_tells_a_file_with_only_settings_from_a_cluster():
    with Estate() as e:
        host, token = Host(e, "n2"), e.token()
        file = host.root / "etc/conclave/conclave.yml"
        file.parent.mkdir(parents=True)
        for more, advice in (("", "Move the file aside"), ("initial-cluster: default=http://localhost:2380\n", "`conclave leave`")):
            file.write_text(f"quota-backend-bytes: 900000000\ndata-dir: {host.root}/data\n{more}")
            expect_in(advice, host.conclave("join", token, status=1))


def replace_by_standby(e, member, standby):
    member.stop()
    e.replace_member(member, standby)
    until("the standby has taken its place", lambda: standby.has_authority() and entry(e.first, member.name)["role"] == "standby")
    until("the standby serves", lambda: standby.call(standby, "refresh"))


@needs_driver
def test_rescue_of_a_replaced_member_is_refused_or_reported():
    with Estate(lifetime_s=600) as e:
        (n1, n2, n3), spare = e.three(), e.join("spare", "standby")
        token = e.token()
        n3.stop()
        e.force(n3)
        replace_by_standby(e, n3, spare)
        n3.cut(n1, n2)
        prepare(n3)
        prepare_restore(n3)
        expect_refusal(n3, "restore backup.db --timeout=1s --expel=n1,n2", "spare: it is a member of the former cluster")
        n3.cut(spare)
        member = serve_readiness(spare, e.client_port)
        expect_refusal(n3, "restore backup.db --timeout=1s --expel=n1,n2", "spare: it is a member of the former cluster")
        member.shutdown()
        member.server_close()
        n3.start()
        insist(lambda: n3.ask("take-over"))
        e.heal()
        until("both sides know", lambda: split_at(n1) == {("n3", True)} and ("n1", False) in split_at(n3))
        (n3.root / "systemctl").write_text("#!/bin/sh\necho active\n")
        expect_refusal(n3, f"join {token} --timeout=5s", "the cluster is split")
        n3.stop()
        expect_refusal(n3, f"join {token} --timeout=5s", "the cluster is split")


@needs_driver
def test_expelled_standby_is_revoked():
    with Estate(lifetime_s=600) as e:
        (n1, n2, n3), spare, idle = e.three(), e.join("spare", "standby"), e.join("idle", "standby")
        replace_by_standby(e, n3, spare)
        until("the rotation waits for the standby n3", lambda: {"name": "n3", "role": "standby"} in n1.ask("overview")["authority"]["behind"])
        for host in (n2, spare):
            host.stop()
        e.force(n1)
        insist(lambda: n1.ask("take-over", expel=["n3"]))
        expect("the revoked hosts", [h for h in (n1, n2, n3, spare, idle) if h.key_ids() <= n1.revoked()], [n2, n3, spare])


@needs_driver
def test_restore_asks_a_standby_that_was_a_member_before():
    with Estate(lifetime_s=600) as e:
        (_, n2, n3), spare = e.three(), e.join("spare", "standby")
        replace_by_standby(e, n3, spare)
        n3.start()
        until("n3 is a standby", lambda: not n3.has_authority())
        until("n2 knows", lambda: entry(n2, "n3")["role"] == "standby" and "n3=" not in n2.read("members"))
        replace_by_standby(e, n2, n3)
        prepare(n2)
        prepare_restore(n2)
        expect_refusal(n2, "restore backup.db --timeout=1s --expel=n1,spare", "n3: it is a member of the former cluster")


@needs_driver
def test_removal_beside_an_absent_member_is_refused():
    with Estate(lifetime_s=600) as e:
        n1, n2, n3, *_ = [*e.three(), e.join("n4"), e.join("n5")]
        insist(lambda: n3.ask("lifetime", lifetime_s=601))
        n3.stop()
        prepare(n1)
        prepare(n2)

        def view(host):
            members = [{"id": f"{int(key):x}", "name": m["name"], "connected": m["name"] != "n3"} for key, m in e.raft.items()]
            ids = {m["name"]: m["id"] for m in members}
            return {"id": ids[host.name], "leader": ids["n1"], "members": members}

        def run(host, *words, **settings):
            with member_responds(host, {"/conclave/view": partial(view, host)}):
                return host.conclave(*words, "--yes", **settings)

        expect_in("n5 is removed", run(n1, "remove", "n5"))
        for host, words in ((n2, ["leave"]), (n1, ["remove", "n4"])):
            said = run(host, *words, status=1)
            expect_in("n3 has missed a removal", said)
        expect("the members", sorted(m["name"] for m in e.raft.values()), ["n1", "n2", "n3", "n4"])
        expect_in("n4 is removed", run(n1, "remove", "n4", "--ignore-absent"))
        expect_in("n3 is removed", run(n1, *re.search(r"`conclave (remove \w+)`", said)[1].split()))


def view_of_all(e):
    members = [{"id": f"{int(key):x}", "name": m["name"], "connected": True} for key, m in e.raft.items()]
    return {"id": members[0]["id"], "leader": members[0]["id"], "members": members}


def incomplete_removal(host):
    return json.JSONDecoder().raw_decode(host.conclave("status", "-w", "json", "--timeout=10s", status=None))[0]["incomplete_removal"]


@needs_driver
def test_removal_names_who_still_trusts_the_member():
    with Estate(lifetime_s=30) as e:  # Hosts then ask every 1.5 s.
        n1, n2, off, lost = e.first, e.join("n2"), e.join("off", "proxy"), e.join("lost", "standby")
        app = e.join("app", "proxy")
        e.client("kube")
        e.client("retired")
        off.stop()
        lost.stop()
        prepare(n1)

        def reports(hosts, clients, is_trusted):
            wanted = {"members": ["n2"], "unrevoked": [], "hosts": hosts, "clients": clients, "ca_trusted": is_trusted}
            until(f"the status has {wanted}", lambda: wanted == {
                key: sorted(value) if isinstance(value, list) else value for key, value in incomplete_removal(n1).items()})

        with member_responds(n1, {"/conclave/view": partial(view_of_all, e)}):
            expect("the report before", incomplete_removal(n1), None)
            said = n1.conclave("remove", "n2", "--yes", "--ignore-absent", "--timeout=4s", status=None)
            names = re.search(r"may still trust that member: (.*?);", said)
            expect(f"whether {said!r} names the host that is off", bool(names) and "off" in names[1], True)
            expect("whether the other knows or is named", n2.key_id() in app.revoked() or "app" in names[1], True)
            for phrase in "new ca.pem", "discard all earlier join tokens", "n2 is removed", "not complete yet":
                expect_in(phrase, said)
            reports(["lost", "off"], ["kube", "retired"], True)
            expect_in("the removal of n2 is incomplete", n1.conclave("ca", "rotate", "--finish", "--yes", "--timeout=2s", status=None))
            n1.stop()
            n1.start()
            reports(["lost", "off"], ["kube", "retired"], False)
            expect_in("Removal:      the removal of n2 is incomplete", n1.conclave("status", "--timeout=10s", status=None))
            said = n1.conclave("doctor", "--sample=0", "--timeout=10s", status=None)
            expect(f"a warning in {said}", bool(re.search(r"warning +removal +the removal of n2 is incomplete", said)), True)
            off.start()
            e.client("kube")
            reports(["lost"], ["retired"], False)
            e.join("n2", "proxy")
            expect_in("the removal of the former n2 is incomplete", n1.conclave("status", "--timeout=10s", status=None))
            n1.conclave("remove", "lost", "--yes")
            n1.conclave("cert", "revoke", "retired", "--yes")
            expect("the report afterwards", incomplete_removal(n1), None)


@needs_driver
def test_remove_names_the_absent_before_it_asks():
    with Estate() as e:
        n1, _, off, app = e.first, e.join("n2"), e.join("off", "proxy"), e.join("app", "proxy")
        off.stop()
        n1.stop()
        n1.set_clock(0)
        n1.start()
        prepare(n1)
        n1.set_clock(100)
        until("n1 misses only that host", lambda: app.call(n1, "refresh") and n1.ask("overview")["silent"] == ["off"])
        with member_responds(n1, {"/conclave/view": partial(view_of_all, e)}):
            expect_in("These hosts seem to be absent: off.", n1.conclave("remove", "n2", status=1))
            expect("the members without a confirmation", len(e.raft), 2)
            with e.lock:
                e.remove_member(e.member_of(e.hosts[1]))
            until("the status reports the removal through the API", lambda: (incomplete_removal(n1) or {}).get("members") == ["n2"])


@needs_driver
def test_commands_refuse_a_removal_that_a_host_would_miss():
    with Estate(lifetime_s=30) as e:
        n1, n2, _ = e.three()
        e.join("off", "proxy").stop()
        prepare(n1)
        prepare(n2)

        def run(host, *words, status=0):
            with member_responds(host, {"/conclave/view": lambda: {**view_of_all(e), "id": f"{int(e.member_of(host)):x}"}}):
                return host.conclave(*words, "--yes", status=status)

        expect_in("would go on trusting it: off.", run(n1, "remove", "n3", status=1))
        said = run(n2, "leave", "--timeout=1s", status=1)
        expect(f"the remedies in {said!r}", ("--ignore-absent: off" in said, "--force" in said), (True, False))
        expect("the members", len(e.raft), 3)
        expect_in("not complete yet", run(n1, "remove", "n3", "--ignore-absent", "--timeout=3s"))


@needs_driver
def test_remove_ends_with_the_rotation():
    with Estate(lifetime_s=600) as e:
        n1, _ = e.first, e.join("n2")
        prepare(n1)
        with member_responds(n1, {"/conclave/view": partial(view_of_all, e)}):
            result = json.loads(n1.conclave("remove", "n2", "--yes", "-w", "json"))
        expect("whether it is complete", result["complete"], result["incomplete_removal"] is None)
        expect("whether it is complete too early", result["complete"] and n1.authorities() > 1, False)
        until("it is complete", lambda: n1.ask("overview")["incomplete_removal"] is None)


@needs_driver
def test_only_a_saved_certificate_completes_a_removal_and_that_is_for_good():
    enter_namespaces()
    with Estate(lifetime_s=600) as e:
        n1, _, _ = e.three()
        e.client("kube")
        prepare(n1)

        def reported():
            report = n1.ask("overview")["incomplete_removal"]
            return report and (report["members"], report["clients"])

        with member_responds(n1, {"/conclave/view": partial(view_of_all, e)}):
            n1.conclave("remove", "n2", "--yes")
            until("n3 has confirmed", lambda: not n1.ask("overview")["incomplete_removal"]["hosts"])
            n1.conclave("ca", "rotate", "--finish", "--yes")
            (n1.root / "full").mkdir()
            subprocess.run(["mount", "-t", "tmpfs", "-o", "size=4k", "none", n1.root / "full"], check=True)
            expect_in("No space left", n1.conclave("cert", "issue", "kube", "--out=full", status=1))
            subprocess.run(["umount", n1.root / "full"], check=True)
            expect("the report after the failure", reported(), (["n2"], ["kube"]))
            n1.conclave("cert", "issue", "kube")
            until("the removal is complete", lambda: reported() is None)
        with member_responds(n1, {"/conclave/view": partial(view_of_all, e)}):
            n1.conclave("remove", "n3", "--yes")
        expect("the report of the next removal", reported(), (["n3"], ["kube"]))


@options(needs=NEEDS)
def test_report_of_a_removal_depends_on_no_clock():
    with Estate(lifetime_s=600) as e:
        n1, _, _ = e.three()

        def remove_with_clock(name, ahead_s):
            n1.stop()
            n1.set_clock(ahead_s)
            n1.start()
            insist(lambda: n1.ask("remove", name=name))

        remove_with_clock("n2", 100)
        until("n3 has confirmed", lambda: not n1.ask("overview")["incomplete_removal"]["hosts"])
        prepare(n1)
        n1.conclave("ca", "rotate", "--finish", "--yes")
        expect("the report after the rotation", n1.ask("overview")["incomplete_removal"], None)
        e.client("kube")  # It keeps the next report open.
        remove_with_clock("n3", 0)
        expect("the members in the report", n1.ask("overview")["incomplete_removal"]["members"], ["n3"])


@options(needs=NEEDS)
def test_report_of_a_removal_names_whom_a_concurrent_rotation_has_missed():
    with Estate(lifetime_s=600) as e:
        n1, _, _ = e.three()
        for name in "n2", "n3":
            insist(partial(n1.ask, "remove", name=name))
        insist(lambda: n1.ask("rotate", finish=True))
        e.client("kube")
        n1.stop()
        registry = n1.registry()
        *_, first, second = sorted(registry["authorities"].values(), key=lambda authority: authority["generation"])
        second |= {"parent": first["parent"], "excludes": 1}  # as if its maker had not known of the first removal
        (n1.dir / "authority/registry.json").write_text(json.dumps(registry))
        n1.start()
        expect("the members in the report", n1.ask("overview")["incomplete_removal"]["members"], ["n2"])


@options(needs=NEEDS, cases={"rescue": ("rescue", "--force"), "restore": ("restore", "backup.db")})
def test_resumed_command_remembers_the_expelled(command):
    with Estate() as e:
        n1, spare, idle = e.first, e.join("spare", "standby"), e.join("idle", "standby")
        spare.stop()
        prepare(n1)
        prepare_restore(n1)
        (n1.root / "data/member/wal").mkdir(parents=True)
        (n1.root / "data/member/wal/0000000000000000-0000000000000000.wal").touch()
        (n1.root / "systemctl").write_text("#!/bin/sh\necho active\n")
        pages = {"/conclave/view": {}}
        with member_responds(n1, pages):
            expect_in("timed out", n1.conclave(*command, "--expel=spare", "--yes", "--timeout=1s", status=1))
            expect("the keys that are revoked too early", n1.revoked(), set())
            pages["/v3/cluster/member/list"] = {"members": [{}]}
            if command[0] == "rescue":
                pages["/conclave/view"] = view_of_all(e)
            said = n1.conclave(*command, "--yes", status=None)
        expect(f"the revoked hosts after {said}", [h for h in (spare, idle) if h.key_id() in n1.revoked()], [spare])
        expect_in("has named spare in --expel", said)


@needs_driver
def test_recovery_refuses_a_corrupt_list_of_revoked_keys():
    with Estate() as e:
        n1 = e.first
        prepare(n1)
        prepare_restore(n1)
        (n1.root / "data/member/wal").mkdir(parents=True)
        (n1.root / "data/member/wal/0000000000000000-0000000000000000.wal").touch()
        (n1.root / "systemctl").write_text("#!/bin/sh\necho active\n")
        for path, more in (n1.root / "data/member/revoked-keys", []), (n1.dir / "revoked", [("renumber", "127.0.22.1")]):
            with n1.locked():
                path.write_text("cut")
            with member_responds(n1, {"/conclave/view": {}}):
                for command in ("rescue", "--force"), ("restore", "backup.db"), *more:
                    expect_in(f"{path.name} is corrupt", n1.conclave(*command, "--yes", "--timeout=1s", status=1))
            expect(f"the file {path.name}", path.read_text(), "cut")
            path.unlink()


@needs_driver
def test_replaced_member_gets_advice_that_works():
    with Estate(lifetime_s=600) as e:
        (n1, _, n3), spare = e.three(), e.join("spare", "standby")
        replace_by_standby(e, n3, spare)
        until("the report names it", lambda: (r := n1.ask("overview")["incomplete_removal"]) and r["members"] == r["hosts"] == ["n3"])
        n3.start()
        until("n3 is a standby", lambda: not n3.has_authority())
        prepare(n3)
        prepare_restore(n3)
        said = expect_refusal(n3, "restore backup.db", "This host is no member", "Run it on a member")
        expect(f"whether {said!r} advises to stop the cluster first", "there first" in said, False)
        token = e.token("standby")
        expect_refusal(n3, f"join --standby {token}", "it is a standby already")
        n3.stop()
        again = Host(e, "n3")  # as after `leave --force`
        refuses("conflict", "the cluster has a standby named n3", lambda: insist(lambda: again.enroll(token)))
        insist(lambda: again.enroll(token, replace="n3"))
        expect("whether its former key is revoked", n3.key_id() in n1.revoked(), True)
        n2 = e.hosts[1]
        n2.stop()
        refuses("conflict", "take it out first", lambda: insist(lambda: Host(e, "n2").enroll(token)))


@needs_driver
def test_replaced_member_moves_as_a_standby_and_is_not_taken_for_another():
    with Estate(lifetime_s=600) as e:
        (n1, n2, n3), spare = e.three(), e.join("spare", "standby")
        replace_by_standby(e, n3, spare)
        prepare(n3)
        for port in (2380, e.client_port):
            (n3.root / "cuts" / f"127.0.22.3:{port}").touch()
        n3.conclave("renumber", "127.0.22.3", "--yes")
        expect("the CA key and the address",
               (n3.has_authority(), json.loads(n3.read("host.json"))["address"]), (False, "127.0.22.3"))
        expect("the record",
               {key: entry(n1, "n3")[key] for key in ("role", "address")}, {"role": "standby", "address": "127.0.22.3"})
        # The member list now has n2 at the address of n3's record.
        n2.peer_url = "https://127.0.22.3:2380"
        next(m for m in e.raft.values() if m["name"] == "n2")["peerURLs"] = [n2.peer_url]
        prepare(n1)
        members = [{"id": f"{int(key):x}", "name": m["name"], "connected": m["name"] != "spare"} for key, m in e.raft.items()]
        members += [{"id": name[1:], "name": name, "connected": True} for name in ("n8", "n9")]
        view = {"id": members[0]["id"], "leader": members[0]["id"], "members": members}
        with member_responds(n1, {"/conclave/view": view}):
            expect_in("4 voting members, and survive 0 failures besides that of spare.", n1.conclave("remove", "n2", status=None))
            expect_in("n3 is removed", n1.conclave("remove", "n3", "--yes"))
        expect("the hosts", sorted(host["name"] for host in n1.ask("overview")["hosts"]), ["n1", "n2", "spare"])


@needs_driver
def test_running_host_is_not_offered_for_replacement():
    with Estate() as e:
        (n1, _, n3), app, token = e.three(), e.join("app", "proxy"), e.token()
        insist(lambda: app.call(n1, "refresh", machine="a" * 64))

        def join_as(name, address="127.0.22.9"):
            return lambda: insist(lambda: Host(e, name).call(n1, "join", id=token.split("_")[5], secret=token.split("_")[6],
                                                             role="member", name=name, address=address))

        for name, where in (("n1", n1.address), ("n3", n3.address), ("app", "127.")):
            refuses("conflict", f"and {name} is running at {where}", join_as(name))
        refuses("conflict", f"n3 is running at {n3.address}; choose another --address", join_as("n4", n3.address))
        refuses("conflict", "If it was lost only a moment ago, add --replace", join_as("app"))
        # The requests of all hosts come from this address, so this one is made on app's machine.
        refuses("conflict", "take its place with --replace app", join_as("app", "127.0.0.1"))
        n3.stop()
        refuses("conflict", "Only if n3 is gone for good, take its place with --replace n3", join_as("n3"))


def listeners(file):
    return dict(re.findall(r"(?m)^(\S+-urls): ['\"]?([^'\"\n]*)", file.read_text()))


@needs_driver
def test_renumber_gives_listeners_ip_addresses():
    """The file is as `secure` leaves that of an adopted member, whose name led to GONE."""
    with Estate() as e:
        n1, port = e.first, e.client_port
        n1.stop()
        local, name = f"http://127.0.0.1:{port}", "0x7f001601"  # The resolver reads the name as 127.0.22.1.
        file = prepare(n1, f"listen-client-urls: {local},https://{GONE}:{port}\nadvertise-client-urls: https://{n1.address}:{port}\n")
        (n1.root / "cuts/127.0.22.1:2380").touch()
        n1.conclave("renumber", "127.0.22.1", "--yes", "--timeout=100ms", status=None)  # No trustd completes it.
        expect("the URLs",
               listeners(file), {"listen-client-urls": f"{local},https://127.0.22.1:{port}",
                                 "advertise-client-urls": f"https://127.0.22.1:{port}"})
        said = n1.conclave("renumber", name, "--yes", "--timeout=100ms", status=None)
        expect(f"the advertised URL after {said!r}", listeners(file)["advertise-client-urls"], f"https://{name}:{port}")
        for url in listeners(file)["listen-client-urls"].split(","):
            ipaddress.ip_address(re.fullmatch(r"https?://\[?(.*?)]?:\d+", url)[1])


@needs_driver
def test_renumber_creates_no_data_directory():
    """Its disk may not be mounted yet."""
    with Estate() as e:
        n1 = e.first
        n1.stop()
        file = prepare(n1)
        (n1.root / "cuts/127.0.22.1:2380").touch()
        said = n1.conclave("renumber", "127.0.22.1", "--yes", "--timeout=100ms", status=None)
        expect(f"the file and the directory after {said!r}",
               ("127.0.22.1" in file.read_text(), (n1.root / "data").exists()), (True, False))


@needs_driver
def test_renumber_takes_an_address_that_the_members_file_still_gives_to_another():
    """The hosts that the configuration lists have moved, so it gets a new list."""
    with Estate() as e:
        n1, n2, n3 = e.three()
        for host in (n1, n2, n3):
            host.stop()
        file = prepare(n1)
        file.write_text(file.read_text().replace(f"members: {{n1: '{n1.address}'}}", "members: {n2: '127.0.22.2'}"))
        (n1.root / "systemctl").write_text(f'#!/bin/sh\necho "$*" >>{n1.root}/calls\n')
        said = n1.conclave("renumber", f"n1={n3.address}", f"n3={n1.address}", "--yes", "--timeout=100ms", status=None)
        expect(f"whether the member restarts after {said!r}",
               "restart --no-block conclave" in (n1.root / "calls").read_text(), True)


@needs_driver
def test_renumber_checks_the_file_before_it_changes_the_certificate():
    with Estate() as e:
        n1, port = e.first, e.client_port
        n1.stop()
        prepare(n1, f"listen-client-urls: https://{n1.address}:{port}\nlisten-console-urls: https://127.0.22.1:{port}\n")
        certificate = n1.read("host.pem")
        expect_refusal(n1, "renumber 127.0.22.1 --timeout=100ms", "listen-console-urls")
        expect_refusal(n1, "renumber 127.255.255.255 --timeout=100ms", "not an address of this host")
        expect("whether the certificate has stayed", n1.read("host.pem") == certificate, True)


@needs_driver
def test_renumber_spares_a_quorum_that_needs_the_member():
    with Estate() as e:
        n1, _, _ = e.three()
        n1.stop()
        prepare(n1)
        with member_responds(n1, view_of_n1({1, 2})) as pages:
            expect_refusal(n1, "renumber 127.0.22.1 --timeout=100ms", "would lose its quorum", "unreachable: n3")
            for view, others in ((view_of_n1({1, 2}), ["n2=127.0.22.2"]), (view_of_n1({1, 2, 3}), []), (view_of_n1({1}, ""), [])):
                pages |= view
                expect(f"whether it asks with {view}",
                       "n1 moves from" in n1.conclave("renumber", "127.0.22.1", *others, status=1), True)


def cut_off_clone(e, original):
    """It reaches every host but its original."""
    copy = clone(e, original)
    address, copy.address = copy.address, original.address
    prepare(copy)
    copy.address = address
    copy.cut(original)
    (copy.root / "cuts" / f"{original.address}:{e.client_port}").touch()
    return copy


@needs_driver
def test_clone_does_not_displace_an_original_that_a_member_sees():
    with Estate() as e:
        n1, n2, n3 = e.three()
        copy = cut_off_clone(e, n2)
        command, certificate = f"renumber {copy.address} --original-is-gone --timeout=100ms", copy.read("host.pem")
        n2.start()
        n1.stop()
        expect_refusal(copy, command, f"n3 sees n2 running at {n2.address}")
        n2.stop()
        n2.member_stays = True
        expect_refusal(copy, command, "n3 is connected to it", f"n3 sees n2 running at {n2.address}")
        expect("the certificate and the address",
               (copy.read("host.pem"), entry(n3, "n2")["address"]), (certificate, n2.address))
        n2.member_stays = False
        said = copy.conclave(*command.split(), "--yes", status=1)  # No trustd completes it.
        expect(f"what {said!r} names", ("keeps its new address" in said, "quorum" in said), (True, False))


@needs_driver
def test_clone_does_not_displace_a_standby_that_a_member_sees():
    with Estate() as e:
        spare = e.join("spare", "standby")
        copy = cut_off_clone(e, spare)
        server = serve_readiness(spare, e.client_port, ("/version",))
        command = f"renumber {copy.address} --original-is-gone --timeout=100ms"
        expect_refusal(copy, command, f"n1 sees spare running at {spare.address}")
        server.shutdown()
        server.server_close()
        until("the standby has moved", lambda: copy.conclave(*command.split(), "--yes", status=None) and
              entry(e.first, "spare")["address"] == copy.address)


@needs_driver
def test_clone_that_was_renumbered_in_isolation_cannot_push_its_address():
    with Estate() as e:
        n1, n2, n3 = e.three()
        copy = clone(e, n2)
        n2.start()
        copy.drive("renumber", copy.address)
        for member in (n1, n3):
            refuses("conflict", f"n2 is running at {n2.address}", lambda m=member: copy.call(m, "sync", registry=copy.registry()))
        expect("the address of n2", entry(n1, "n2")["address"], n2.address)


@needs_driver
def test_cert_issue_warns_of_an_unknown_user():
    with Estate() as e, member_responds(e.first, {"/v3/auth/status": {}, "/v3/auth/user/list": {"users": ["root", "shop"]}}) as pages:
        def warns(name):
            said = e.first.conclave("cert", "issue", name, "--force", status=None)
            expect(said, "Issued a certificate" in said, True)
            return f"there is no user {name}" in said

        expect("the warning without authentication", warns("shpo"), False)
        pages["/v3/auth/status"] = {"enabled": True}
        expect("the warnings with authentication", (warns("shpo"), warns("shop")), (True, False))


@needs_driver
def test_offsite_settings_reach_all_members_and_no_other_host():
    def keep_at(host):
        with contextlib.suppress(FileNotFoundError):
            return json.loads(host.read("authority/offsite.json"))["keep"]

    def settings(keep):  # A system's CA bundle is larger than other requests may be.
        return {"location": "s3://b/p", "secret_access_key": "s3cr3t", "keep": keep, "ca_bundle": "x" * (70000 if keep == 2 else 1)}

    def configure_at(host, keep, **more):
        insist(lambda: host.ask("offsite", settings=settings(keep), **more))

    with Estate() as e:
        (n1, n2, n3), others = e.three(), [e.join("app", "proxy"), e.join("spare", "standby")]
        refuses("invalid", "at least one", lambda: configure_at(n1, 0))
        n1.set_clock(3600)
        n1.stop()
        n1.start()
        n3.stop()
        configure_at(n1, 1)
        for _ in range(2):  # Its clock is an hour behind that of the first change.
            configure_at(n2, 2, previous=settings(1))
        for stale in (None, settings(1)):
            refuses("conflict", "changed on another member", partial(configure_at, n3, 3, previous=stale))
        n3.start()
        n1.set_clock(0)
        n4 = e.join("n4", token=e.token(at=n2))
        until("all members have them", lambda: [keep_at(host) for host in (n1, n2, n3, n4)] == [2] * 4)
        n4.stop()
        insist(lambda: n2.ask("remove", name="n4"))
        n4.start()
        until("the removed member has dropped them", lambda: keep_at(n4) is None and not n4.has_authority())
        others.append(reused := Host(e, "reused"))  # Its former cluster was deleted by hand.
        (reused.dir / "authority").mkdir(parents=True, exist_ok=True)
        (reused.dir / "authority/offsite.json").write_text(json.dumps(settings(1)))
        (reused.root / "systemctl").write_text('#!/bin/sh\necho active\n[ "$1" != enable ]\n')
        (reused.root / "systemctl").chmod(0o755)
        said = reused.conclave("join", "--proxy", e.token("proxy", at=n2), "--name=reused", status=1)
        expect(f"whether it is configured after {said!r}", (reused.root / "etc/conclave/conclave.yml").exists(), True)
        for host in (*others, n4):
            with host.locked():
                expect("files with the secret",
                       [path for path in host.dir.rglob("*") if path.is_file() and "s3cr3t" in path.read_text()], [])
        insist(lambda: n3.ask("offsite", settings=None))
        until("they are off", lambda: [keep_at(host) for host in (n1, n2, n3)] == [None] * 3)
        for host in e.hosts:
            host.expect_not_logged("s3cr3t")


@needs_driver
def test_backups_change_their_destination_only_with_all_members():
    with Estate() as e:
        n1, _, n3 = e.three()
        first = {"location": "s3://b/p", "recipients": ["age1a"]}

        def change_to(settings):
            insist(lambda: n1.ask("offsite", settings=settings, check_absent=True))
            return json.loads(n1.read("authority/offsite.json"))["location"]

        n3.stop()
        change_to(first)
        for change in (first | {"location": "s3://b/q"}, first | {"recipients": ["age1b"]}, first | {"endpoint": "https://x"}, None):
            refuses("conflict", "of n3 does not respond", partial(change_to, change))
        expect("the location after another change", change_to(first | {"keep": 3}), "s3://b/p")
        prepare(n1)
        said = n1.conclave("backup", "--off", status=1)
        expect(f"whether {said!r} names the override", "--ignore-absent" in said, True)
        n1.conclave("backup", "--off", "--ignore-absent")
        expect("whether the settings are left", (n1.dir / "authority/offsite.json").exists(), False)


@needs_driver
def test_interrupted_restore_of_a_ca_is_repeated():
    def restore(host, *flags, status=1):
        """Fails when it is about to start the member, unless it is expected to succeed."""
        (host.root / "systemctl").write_text('#!/bin/sh\necho active\n' + '[ "$1" != stop ]\n' * (status != 0))
        (host.root / "systemctl").chmod(0o755)
        host.environment |= {"CONCLAVE_LIBEXECDIR": str(helpers), "PATH": f"{host.root}:{os.environ['PATH']}"}
        done = subprocess.run([host.prefix / "bin/conclave", "restore", helpers, "--yes", f"--name={host.name}",
                               f"--address={host.address}", *flags], capture_output=True, text=True, timeout=120,
                              env=host.environment | {"CONCLAVE_ROOT": str(host.root)}, check=False)
        expect(f"the status after {done.stderr}", done.returncode, status)
        return done.stdout + done.stderr

    with Estate() as e:
        n1, helpers, new, copy = e.first, e.dir / "helpers", Host(e, "new"), Host(e, "copy")
        shutil.copytree(e.prefix / "libexec/conclave", helpers, copy_function=os.symlink, ignore=lambda *_: ["conclave-archive"])
        (helpers / "conclave-archive").write_text(
            f'#!/bin/sh\ncp {BACKUP} "$5"\n[ "$6" != --authority-output ] || cp {e.dir}/ca "$7"\n'
            f"cat {e.dir}/report\n")
        (e.dir / "report").write_text(json.dumps({"revision": 1, "cluster_id": "7", "authority": True, "location": "/mnt/it's",
                                                  "own_recipients": ["ssh-ed25519 A Jo's"]}))
        (helpers / "conclave-archive").chmod(0o755)
        (e.dir / "ca").write_text("{}")
        expect("the refusal of an empty CA", "stored CA is corrupt" in restore(new), True)
        insist(lambda: n1.ask("offsite", settings={"location": "/mnt/planted", "recipients": ["ssh-ed25519 A Jo's", "age1planted"]}))
        (e.dir / "ca").write_text(stored := n1.read("authority/registry.json"))
        n1.stop()
        for flags in (["--new-ca"], ["--new-ca"], []):
            said = restore(copy, *flags)
            expect(f"{flags} said {said!r}", ("Restoring." in said, "NOT restored" in said), (True, not flags))
        # The same CA from before this host's time is not one that it has restored.
        (e.dir / "ca").write_text(copy.read("authority/registry.json").replace(copy.key_id(), n1.key_id()))
        expect("whether a later member's restore begins", "Restoring." in restore(copy, "--cluster-name=conclave"), True)
        (e.dir / "ca").write_text(stored)
        restore(new)
        restore(new, "--new-ca", status=2)
        e.add_member(new.peer_url, name="new")
        e.force(new)
        new.start()
        config = new.root / "etc/conclave/conclave.yml"
        config.write_text(config.read_text().replace("cluster:\n", f"admin-socket: {new.root}/admin.sock\ncluster:\n  proxy: 'off'\n"))
        said = restore(new, status=0)
        expect(f"whether {said!r} warns of one key", "you do not know: --encrypt-to 'age1planted'\n" in said, True)
        lines = [shlex.split(line) for line in said.splitlines() if line.startswith("    conclave ")]
        expect("the advice",
               lines[:2], [["conclave", "renumber", f"new={new.address}"],
                           ["conclave", "backup", "--to", "/mnt/it's", "--continue", "7", "--encrypt-to", "ssh-ed25519 A Jo's",
                            "--encrypt-to", "age1planted"]])
        expect("whether the former member is revoked", n1.key_id() in new.read("revoked"), True)


@needs_driver
def test_join_copies_the_v2_setting_of_a_migrated_cluster():
    class Metrics(QuietFiles):
        def do_GET(self):
            self.send_response(200)
            self.end_headers()
            self.wfile.write(self.server.text.encode())

    with Estate() as e, http.server.HTTPServer((e.first.address, e.client_port), Metrics) as member:
        context = ssl.SSLContext(ssl.PROTOCOL_TLS_SERVER)
        context.load_cert_chain(*e.first.files[1:])
        member.socket = context.wrap_socket(member.socket, server_side=True)
        threading.Thread(target=member.serve_forever, args=(0.1,), daemon=True).start()
        for is_migrated, shown, written in (1, "true", ["true"]), (1, "false", ["false"]), (0, "true", []):
            member.text = (f'\nconclave_gateway_v2_migrated {is_migrated}\nconclave_stored_setting_info{{name="none",value=""}} 1\n'
                           f'conclave_gateway_setting_info{{name="enable-v2",value="{shown}"}} 1\n'
                           f'conclave_gateway_json_off_by_default {is_migrated}\n'
                           f'conclave_gateway_setting_info{{name="enable-grpc-gateway",value="{shown}"}} 1\n')
            host = Host(e, f"new{len(e.hosts)}")
            (host.root / "cuts/127.0.0.1:2379").touch()  # A local proxy there would not be this host's.
            (host.root / "systemctl").write_text("#!/bin/sh\n[ $1 != show ] || echo active\n")
            (host.root / "systemctl").chmod(0o755)
            # No unit can start here, so the command fails after it has written the file.
            said = host.conclave("join", e.token("standby"), "--standby", "--name", host.name, "--address", host.address, status=1)
            expect(f"whether {said!r} lacks the settings", "no member has shown" in said, False)
            expect(f"enable-v2 after {said!r}",
                   re.findall(r"(?m)^enable-v2: \W?(\w+)", (host.root / "etc/conclave/conclave.yml").read_text()), written)
            expect(f"enable-grpc-gateway after {said!r}",
                   re.findall(r"(?m)^enable-grpc-gateway: \W?(\w+)", (host.root / "etc/conclave/conclave.yml").read_text()), written)
        member.shutdown()
