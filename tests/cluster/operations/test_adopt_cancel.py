"""The way back with the writes notices a cancellation that comes just before or just after this host's own row.

The member is a stand-in, because only that can put the cancellation at these points.
"""

import http.server
import json
import socketserver
import subprocess
import tempfile
import threading
from pathlib import Path

from tests.lib import Target, expect, expect_in, options

STATE, READY = 0x46520000, 0x46520001  # lib/proto/freeze.h
ACTIVATE, DEACTIVATE = 1, 2
OWN, OTHER = 1, 2


@options(cases=["before", "after"], not_on_etcd="it tests the move from etcd")
def test_cancellation_next_to_the_own_row(moment: str) -> None:
    """The unit joins only while another host is ready, and the operator's command joins in any case, but only once."""
    ready, joins = {OTHER}, []

    def alarm(action: int, row: int) -> list[dict[str, object]]:
        is_first_join = (action, row) == (ACTIVATE, READY) and not joins
        if (action, row) == (DEACTIVATE, STATE) or (is_first_join and moment == "before"):
            ready.clear()
        if (action, row) == (ACTIVATE, READY):
            joins.append(OWN)
            ready.add(OWN)
        rows: list[dict[str, object]] = [{"alarm": READY, "memberID": str(member)} for member in ready]
        if is_first_join and moment == "after":
            ready.clear()
        return [{"alarm": STATE}, *rows]

    class Member(http.server.BaseHTTPRequestHandler):
        def do_POST(self) -> None:
            request = json.loads(self.rfile.read(int(self.headers["Content-Length"])))
            body = json.dumps({"header": {"member_id": str(OWN)}, "leader": str(OTHER),
                               "alarms": alarm(request.get("action", 0), request.get("alarm", STATE))}).encode()
            self.wfile.write(b"HTTP/1.1 200 OK\r\nConnection: close\r\nContent-Length: %d\r\n\r\n%b" % (len(body), body))

    with tempfile.TemporaryDirectory() as root:
        record, socket = Path(root, "etc/conclave/adoption.json"), Path(root, "run/conclave/admin.sock")
        for path in record, socket:
            path.parent.mkdir(parents=True)
        record.write_text(json.dumps({
            "step": "done", "keeping": {}, "unit": "etcd.service", "was_running": True, "is_converted": False, "copies": {},
            "members": {}, **{name: f"{root}/{name}" for name in ("old_data_dir", "old_wal_dir", "data_dir")},
            **dict.fromkeys(("wal_dir", "config", "drop_in", "election_ms", "peer_url", "peer_cert", "peer_key"), "")}))
        Path(root, "etc/conclave/conclave.yml").write_text(f"admin-socket: {socket}\n")
        Path(root, "systemctl").symlink_to("/bin/true")
        words = ["--resume"] if moment == "before" else ["--undo", "--keep-writes", "--yes"]
        with socketserver.UnixStreamServer(str(socket), Member) as server:
            threading.Thread(target=server.serve_forever, daemon=True).start()
            done = subprocess.run([Target.from_environment().program, "adopt", *words], text=True, timeout=60,
                                  env={"PATH": root, "CONCLAVE_ROOT": root}, capture_output=True, check=False)
            server.shutdown()
        expect_in("the way back was canceled by another host", done.stdout + done.stderr)
        expect("the status", done.returncode, 0 if moment == "before" else 1)
        expect("this host's attempts to join, and the hosts that count as ready", (len(joins), ready), (1, set()))
        expect("the record has no way back", "keeping" not in json.loads(record.read_text()))
