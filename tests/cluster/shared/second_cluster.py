"""Empties members, leads a proxy to a chosen one, and shows by a key which cluster responds."""

import shutil
import socketserver
import threading

from tests.degradation import balancer
from tests.lib import error_of, until
from tests.lib.cluster import Member


def write(member: Member, key: str) -> None:
    with member.client() as client:
        until(f"{member} takes a write", lambda: error_of(client.put, key, "value", timeout=2) is None)


def has(member: Member, key: str) -> bool:
    """False also if it refuses the read."""
    found = []
    with member.client() as client:
        error_of(lambda: found.append(client.get(key, serializable=True, timeout=2)[0]))
    return any(found)


class Balancer(socketserver.ThreadingTCPServer):
    """Leads each new connection to the client or peer port of `member`, and counts those since `lead_to`."""

    daemon_threads = True

    def __init__(self, member: Member, for_peers: bool = False) -> None:
        super().__init__(("127.0.0.1", 0), socketserver.BaseRequestHandler)
        self.for_peers, self.url = for_peers, f"http://127.0.0.1:{self.server_address[1]}"
        self.lead_to(member)
        threading.Thread(target=self.serve_forever, daemon=True).start()

    def lead_to(self, member: Member) -> None:
        self.member, self.count = member, 0

    def finish_request(self, request, client_address) -> None:
        host, port = (self.member.peer_url.partition("//")[2] if self.for_peers else self.member.address).split(":")
        self.count += 1
        balancer.serve(request, [(host, int(port))], 0)

    def __exit__(self, *exception: object) -> None:
        self.shutdown()
        self.server_close()


def wipe(*members: Member) -> None:
    for member in members:
        member.stop()
        shutil.rmtree(member.data_dir)
