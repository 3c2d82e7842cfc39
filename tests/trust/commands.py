"""What join, renumber and cert issue refuse, change or warn of. The local member's responses are given."""

import contextlib
import http.server
import ipaddress
import json
import re
import shutil
import socketserver
import threading

from addresses import clone, configure, entry, expect_refusal
from cases import case
from estate import Estate, Host, expect, insist, refuses, until
from finality import serve_readiness

GONE = "203.0.113.1"  # No machine can bind it.


def prepare(host, more=""):
    configure(host, host.address)
    file = host.root / "etc/conclave/conclave.yml"
    file.write_text(file.read_text() + "  proxy: off\n" + more)
    (host.root / "timeout").unlink(missing_ok=True)
    (host.root / "timeout").symlink_to(shutil.which("timeout"))
    for other in host.estate.hosts:  # A server there would not be this test's.
        (host.root / "cuts" / f"{other.address}:2380").touch()
    return file


@contextlib.contextmanager
def member_responds(host, pages):
    class Handler(http.server.BaseHTTPRequestHandler):
        def do_GET(self):
            self.rfile.read(int(self.headers.get("Content-Length", 0)))
            body = json.dumps(pages.get(self.path, {})).encode()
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


@case
def join_spares_a_quorum_that_a_rescue_has_revoked():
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
            expect("`" in said, False, f"whether {said!r} spells out a command")
            pages |= view_of_n1({1}, leader="")
            expect("They will be deleted" in n1.conclave("join", token, status=1), True, "whether it asks without a quorum")


@case
def running_host_is_not_offered_for_replacement():
    with Estate() as e:
        (n1, _, n3), app, token = e.three(), e.join("app", "proxy"), e.token()
        insist(lambda: app.call(n1, "refresh", machine="a" * 64))

        def join_as(name, address="127.0.22.9"):
            return lambda: insist(lambda: Host(e, name).call(n1, "join", id=token.split("_")[5], secret=token.split("_")[6],
                                                             role="member", name=name, address=address))

        for name, where in (("n1", n1.address), ("n3", n3.address), ("app", "127.")):
            refuses("conflict", f"and {name} is running at {where}", join_as(name))
        refuses("conflict", f"n3 is running at {n3.address}; choose another --address", join_as("n4", n3.address))
        n3.stop()
        refuses("conflict", "Only if n3 is gone for good, take its place with --replace n3", join_as("n3"))


def listeners(file):
    return dict(re.findall(r"(?m)^(\S+-urls): ['\"]?([^'\"\n]*)", file.read_text()))


@case
def renumber_gives_listeners_ip_addresses():
    """The file is as `secure` leaves that of an adopted member, whose name led to GONE."""
    with Estate() as e:
        n1, port = e.first, e.client_port
        n1.stop()
        local, name = f"http://127.0.0.1:{port}", "0x7f001601"  # The resolver reads the name as 127.0.22.1.
        file = prepare(n1, f"listen-client-urls: {local},https://{GONE}:{port}\nadvertise-client-urls: https://{n1.address}:{port}\n")
        (n1.root / "cuts/127.0.22.1:2380").touch()
        n1.conclave("renumber", "127.0.22.1", "--yes", "--timeout=100ms", status=None)  # No trustd completes it.
        expect(listeners(file), {"listen-client-urls": f"{local},https://127.0.22.1:{port}",
                                 "advertise-client-urls": f"https://127.0.22.1:{port}"}, "the URLs")
        said = n1.conclave("renumber", name, "--yes", "--timeout=100ms", status=None)
        expect(listeners(file)["advertise-client-urls"], f"https://{name}:{port}", f"the advertised URL after {said!r}")
        for url in listeners(file)["listen-client-urls"].split(","):
            ipaddress.ip_address(re.fullmatch(r"https?://\[?(.*?)]?:\d+", url)[1])


@case
def renumber_creates_no_data_directory():
    """Its disk may not be mounted yet."""
    with Estate() as e:
        n1 = e.first
        n1.stop()
        file = prepare(n1)
        (n1.root / "cuts/127.0.22.1:2380").touch()
        said = n1.conclave("renumber", "127.0.22.1", "--yes", "--timeout=100ms", status=None)
        expect(("127.0.22.1" in file.read_text(), (n1.root / "data").exists()), (True, False), f"the file and the directory after {said!r}")


@case
def renumber_checks_the_file_before_it_changes_the_certificate():
    with Estate() as e:
        n1, port = e.first, e.client_port
        n1.stop()
        prepare(n1, f"listen-client-urls: https://{n1.address}:{port}\nlisten-console-urls: https://127.0.22.1:{port}\n")
        certificate = n1.read("host.pem")
        expect_refusal(n1, "renumber 127.0.22.1 --timeout=100ms", "listen-console-urls")
        expect(n1.read("host.pem") == certificate, True, "whether the certificate has stayed")


@case
def renumber_spares_a_quorum_that_needs_the_member():
    with Estate() as e:
        n1, _, _ = e.three()
        n1.stop()
        prepare(n1)
        with member_responds(n1, view_of_n1({1, 2})) as pages:
            expect_refusal(n1, "renumber 127.0.22.1 --timeout=100ms", "would lose its quorum", "unreachable: n3")
            for view, others in ((view_of_n1({1, 2}), ["n2=127.0.22.2"]), (view_of_n1({1, 2, 3}), []), (view_of_n1({1}, ""), [])):
                pages |= view
                expect("n1 moves from" in n1.conclave("renumber", "127.0.22.1", *others, status=1), True, f"whether it asks with {view}")


def cut_off_clone(e, original):
    """It reaches every host but its original."""
    copy = clone(e, original)
    address, copy.address = copy.address, original.address
    prepare(copy)
    copy.address = address
    copy.cut(original)
    (copy.root / "cuts" / f"{original.address}:{e.client_port}").touch()
    return copy


@case
def clone_does_not_displace_an_original_that_a_member_sees():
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
        expect((copy.read("host.pem"), entry(n3, "n2")["address"]), (certificate, n2.address), "the certificate and the address")
        n2.member_stays = False
        said = copy.conclave(*command.split(), "--yes", status=1)  # No trustd completes it.
        expect(("keeps its new address" in said, "quorum" in said), (True, False), f"what {said!r} names")


@case
def clone_does_not_displace_a_standby_that_a_member_sees():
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


@case
def clone_that_was_renumbered_in_isolation_cannot_push_its_address():
    with Estate() as e:
        n1, n2, n3 = e.three()
        copy = clone(e, n2)
        n2.start()
        copy.drive("renumber", copy.address)
        for member in (n1, n3):
            refuses("conflict", f"n2 is running at {n2.address}", lambda m=member: copy.call(m, "sync", registry=copy.registry()))
        expect(entry(n1, "n2")["address"], n2.address, "the address of n2")


@case
def cert_issue_warns_of_an_unknown_user():
    with Estate() as e, member_responds(e.first, {"/v3/auth/status": {}, "/v3/auth/user/list": {"users": ["root", "shop"]}}) as pages:
        def warns(name):
            said = e.first.conclave("cert", "issue", name, "--force", status=None)
            expect("Issued a certificate" in said, True, said)
            return f"there is no user {name}" in said

        expect(warns("shpo"), False, "the warning without authentication")
        pages["/v3/auth/status"] = {"enabled": True}
        expect((warns("shpo"), warns("shop")), (True, False), "the warnings with authentication")
