"""Drives the members' agreement on a last state (lib/proto/freeze.h) through their admin sockets."""

import hashlib
import json
import socket
from http.client import HTTPException

from tests.lib import pb, until, wire

STATE, READY, FROZEN, EXPORTED, RECEIPT, FINAL, OBSTACLE = range(0x46520000, 0x46520007)
GET, ACTIVATE, DEACTIVATE = range(3)
ALARM, LEARNER, V2_KEYS, V2_AUTH, LONG_NAME = range(1, 6)
REFUSAL = "etcdserver: no leader"


def vote(member, action=GET, row=STATE, number=0):
    """Returns {row: [numbers]}. Requests can be repeated, so this does until one gets a response."""
    def attempt():
        with socket.socket(socket.AF_UNIX) as sock:
            sock.settimeout(10)
            sock.connect(f"{member.dir}/admin.sock")
            sock.sendall(wire.http_request("POST", "/v3/maintenance/alarm", {"action": action, "alarm": row, "memberID": str(number)}))
            response = wire.http_response(sock)
            return response.status == 200 and json.loads(response.read())
    rows = {}
    for alarm in until(f"{member} responds", attempt, despite=(OSError, HTTPException)).get("alarms", []):
        rows.setdefault(alarm["alarm"], []).append(int(alarm.get("memberID", 0)))
    return rows


def freeze(cluster):
    for member in cluster.members:
        vote(member, ACTIVATE, READY)
    index = vote(cluster.members[0], ACTIVATE, FROZEN)[FROZEN][0]
    until("all members are frozen", lambda: all(vote(m).get(FROZEN) == [index] for m in cluster.members))
    return index


def snapshot(member):
    path = f"{member.dir}/snapshot.db"
    with member.client(wait_for_ready=True) as client, open(path, "wb") as file:
        with client.stream("Maintenance/Snapshot", pb.SnapshotResponse, 60) as stream:
            stream.send(b"")
            stream.half_close()
            for response in stream:
                file.write(response.blob)
    return path


def digest(path):
    with open(path, "rb") as file:
        return int.from_bytes(hashlib.sha256(file.read()).digest()[:4], "big")
